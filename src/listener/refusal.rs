//! Refuses plaintext clients on a TLS-only port, with an error in their own protocol. They never get a TLS alert: the
//! Java Kafka client would read it as a length and run out of memory.
//!
//! The Kafka protocol cannot carry an error message before version negotiation. The node reads the ApiVersions request
//! and then closes, so that the client sees EOF instead of a reset. librdkafka then suggests the cause itself.

use super::stream::Stream;
use super::trials::Connection;
use axum::extract::Request;
use axum::http::header::{CONNECTION, CONTENT_TYPE};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::Router;
use balsa_budget::Port;
use balsa_common::limits::HTTP1_REQUEST_BYTES_MAX;
use std::io;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::Status;

const TOLD_CLIENTS: &str =
    "this node requires TLS for clients: connect to https:// and trust the node's CA (balsa: --tls-ca FILE)";
const TOLD_NODES: &str = "this peer port requires TLS: set tls_nodes and use a node certificate";

/// For the log.
pub(super) fn without_tls(port: Port) -> String {
    let whom = if port == Port::Nodes { "other nodes" } else { "clients" };
    format!("the connection is plaintext, but this node requires TLS for {whom}")
}

/// Answers all requests of HTTP that come without TLS.
pub(super) fn of_http(port: Port) -> mpsc::Sender<io::Result<Connection<Stream>>> {
    let (refused, refused_end) = mpsc::channel(1);
    let told = if port == Port::Nodes { TOLD_NODES } else { TOLD_CLIENTS };
    let routes = Routes::from(Router::new().fallback(move |request: Request| refuse(request, told)));
    let mut server = Server::builder().accept_http1(true);
    tokio::spawn(server.add_routes(routes).serve_with_incoming(ReceiverStream::new(refused_end)));
    refused
}

async fn refuse(request: Request, told: &'static str) -> Response {
    let kind = request.headers().get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
    if kind.is_some_and(|kind| kind.starts_with("application/grpc")) {
        return Status::failed_precondition(told).into_http();
    }
    (StatusCode::BAD_REQUEST, [(CONNECTION, "close")], format!("{told}\n")).into_response()
}

/// Closes the connection of a client of Kafka.
pub(super) async fn of_kafka(mut connection: Connection<Stream>) -> io::Result<()> {
    let len = connection.read_u32().await? as usize;
    let mut request = (&mut connection).take(len.min(HTTP1_REQUEST_BYTES_MAX) as u64);
    tokio::io::copy(&mut request, &mut tokio::io::sink()).await?;
    connection.shutdown().await
}
