//! Conditions and lookups by key, retries, and the fences of a topic.

mod conditions;
mod fences;
mod index;
mod retries;

use crate::recovery::{done, run};
use crate::support::{http, Cluster};
use serde_json::Value;
use std::net::{SocketAddr, TcpStream};

#[derive(Debug)]
struct Response {
    status: u16,
    etag: Option<String>,
    body: String,
}

impl Response {
    fn json(&self) -> Value {
        serde_json::from_str(&self.body).expect(&self.body)
    }
}

/// `None` if the node is down. The path follows `/topics/`.
fn try_send(node: SocketAddr, method: &str, path: &str, headers: &[&str], body: &str) -> Option<Response> {
    let headers = String::from_iter(headers.iter().map(|header| format!("{header}\r\n")));
    let headers = format!("{headers}connection: close\r\ncontent-length: {}\r\n", body.len());
    let (status, head, body) =
        http::answer_on(TcpStream::connect(node).ok()?, method, &format!("/topics/{path}"), &headers, body)?;
    let etag = head.lines().find_map(|line| line.strip_prefix("etag: ")).map(str::to_owned);
    Some(Response { status, etag, body })
}

/// The values in the history of a key of `t`.
fn history(cluster: &Cluster, key: &str) -> Vec<String> {
    let listed = done(cluster, &format!("key history t {key}"));
    listed.lines().map(|line| line.rsplit('\t').next().unwrap().to_owned()).collect()
}

/// To the first node.
fn send(cluster: &Cluster, method: &str, path: &str, headers: &[&str], body: &str) -> Response {
    try_send(cluster.nodes[0].client, method, path, headers, body).expect("a response")
}
