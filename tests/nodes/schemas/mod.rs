//! The schema registry on real processes.

mod api;
mod cli;
mod durability;
mod isolation;
mod migration;
mod page;
mod permissions;
mod restore;

use crate::support::http::whole_answer;
use serde_json::{json, Value};
use std::net::SocketAddr;

/// The status and body of a REST call. A `null` body is not sent.
pub fn call(node: SocketAddr, method: &str, path: &str, body: &Value) -> (u16, Value) {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let headers = format!("connection: close\r\ncontent-length: {}\r\n", body.len());
    let (status, _, body) = whole_answer(node, method, path, &headers, &body).expect("a response");
    (status, serde_json::from_str(&body).unwrap_or(Value::String(body)))
}

fn get(node: SocketAddr, path: &str) -> (u16, Value) {
    call(node, "GET", path, &Value::Null)
}

/// Returns the schema's id. `format` is `AVRO`, `PROTOBUF` or `JSON`.
fn register(node: SocketAddr, subject: &str, format: &str, schema: &str) -> u32 {
    let request = json!({"schemaType": format, "schema": schema});
    let (status, body) = call(node, "POST", &format!("/subjects/{subject}/versions"), &request);
    assert_eq!(status, 200, "{body}");
    body["id"].as_u64().expect("an id") as u32
}
