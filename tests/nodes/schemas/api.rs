//! The REST API's transport and concurrency. The rules are tested in `src/registry`.

use super::{call, get, register};
use crate::support::http::whole_answer;
use crate::support::{wait_for, Cluster};
use serde_json::{json, Value};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::thread;
use tonic::codegen::http::Request;

/// No two sizes are compatible.
fn fixed(size: usize) -> String {
    json!({"type": "fixed", "name": "F", "size": size + 1}).to_string()
}

/// Waits until the registry accepts writes.
async fn start(name: &str, nodes: u32) -> Cluster {
    let (cluster, config) = (Cluster::start(name, nodes).await, json!({"compatibility": "BACKWARD"}));
    wait_for("the registry", || (call(cluster.nodes[0].client, "PUT", "/config", &config).0 == 200).then_some(()));
    cluster
}

fn concurrently<T: Send>(count: usize, work: impl Fn(usize) -> T + Send + Copy) -> Vec<T> {
    thread::scope(|scope| {
        let threads: Vec<_> = (0..count).map(|number| scope.spawn(move || work(number))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    })
}

async fn status_over_http2(node: SocketAddr, method: &str, path: &str, body: String) -> u16 {
    let (sender, connection) =
        h2::client::handshake(tokio::net::TcpStream::connect(node).await.unwrap()).await.unwrap();
    tokio::spawn(connection);
    let mut sender = sender.ready().await.unwrap();
    let head = Request::builder().method(method).uri(format!("http://{node}{path}")).body(()).unwrap();
    let (response, mut stream) = sender.send_request(head, false).unwrap();
    stream.send_data(body.into(), true).unwrap();
    response.await.unwrap().status().as_u16()
}

#[tokio::test]
async fn concurrent_writers_agree_and_known_ids_outlast_the_quorum() {
    let mut cluster = start("schemas-concurrent", 3).await;
    let nodes: Vec<SocketAddr> = cluster.nodes.iter().map(|node| node.client).collect();
    let ids = concurrently(24, |writer| {
        let id = register(nodes[writer % 3], &format!("s{writer}"), "AVRO", &fixed(writer));
        assert_eq!(get(nodes[(writer + 1) % 3], &format!("/schemas/ids/{id}")).0, 200, "no stale 404");
        id
    });
    assert_eq!(BTreeSet::from_iter(&ids).len(), ids.len());

    let mut statuses = concurrently(6, |writer| {
        call(nodes[writer % 3], "POST", "/subjects/contested/versions", &json!({"schema": fixed(writer)})).0
    });
    statuses.sort_unstable();
    assert_eq!(statuses, [200, 409, 409, 409, 409, 409]);

    cluster.nodes[1].kill();
    cluster.nodes[2].kill();
    assert_eq!(get(nodes[0], "/schemas/ids/999").0, 500, "a minority cannot know that an id is unused");
    assert_eq!(get(nodes[0], &format!("/schemas/ids/{}", ids[0])).0, 200);
}

#[tokio::test]
async fn writes_arrive_over_both_http_versions_unless_they_are_oversized_or_cross_origin() {
    let cluster = start("schemas-http", 1).await;
    let node = cluster.nodes[0].client;
    let ask = |method: &str, path: &str, header: &str| {
        whole_answer(node, method, path, &format!("connection: close\r\n{header}\r\n"), "").expect("a response")
    };
    // Larger than what other HTTP/1 connections may carry.
    register(node, "large", "JSON", &json!({"description": "x".repeat(200_000)}).to_string());
    for (method, path, body) in [
        ("POST", "/subjects/a/versions", json!({"schema": fixed(0)})),
        ("PUT", "/config/a", json!({"compatibility": "FULL"})),
        ("DELETE", "/subjects/a", Value::Null),
    ] {
        assert_eq!(ask(method, path, "origin: https://example.org").0, 403, "{method}");
        assert_eq!(status_over_http2(node, method, path, body.to_string()).await, 200, "{method}");
    }
    assert_eq!(ask("POST", "/subjects/a/versions", "content-length: 5000000").0, 413, "before the body is sent");
    for (accepted, expected) in
        [("*/*", "application/vnd.schemaregistry.v1+json"), ("application/json", "application/json")]
    {
        let (_, head, body) = ask("GET", "/subjects/", &format!("accept: {accepted}"));
        assert!(head.contains(&format!("content-type: {expected}")), "{head}");
        assert_eq!(body, r#"["large"]"#);
    }
    let (status, error) = get(node, "/subjects/a/versions");
    assert_eq!((status, &error["error_code"]), (404, &json!(40401)));
}
