//! The JSON gateway over WebSocket.

use super::*;
use crate::Gateway;
use balsa_access::AccessChange;
use balsa_common::limits::REQUEST_BYTES_MAX;
use tokio::io::{duplex, AsyncReadExt, AsyncWriteExt, DuplexStream};

/// The first bytes of frames.
const TEXT: u8 = 0x81;
const CLOSE: u8 = 0x88;
const PING: u8 = 0x89;
const PONG: u8 = 0x8a;
const WATCH: &str = r#"{"create_request": {"key": "YQ=="}}"#;

/// A client's end of a connection.
struct WebSocket(DuplexStream);

impl WebSocket {
    /// The key and its hash are the example of RFC 6455.
    async fn open(etcd: &Client, path: &str, protocols: &str) -> WebSocket {
        let request = http::Request::get(path)
            .extension(etcd.arrival.clone())
            .header("connection", "keep-alive, Upgrade")
            .header("upgrade", "websocket")
            .header("sec-websocket-version", "13")
            .header("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ==")
            .header("sec-websocket-protocol", protocols);
        let mut router = Gateway::new(etcd.entrance.clone(), etcd.routes.clone()).router();
        let response = router.call(request.body(axum::body::Body::empty()).unwrap()).await.unwrap();
        assert_eq!(response.status().as_u16(), 101);
        assert_eq!(response.headers()["sec-websocket-accept"], "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
        assert_eq!(response.headers().contains_key("sec-websocket-protocol"), protocols.starts_with("Bearer"));
        let (near, far) = duplex(1 << 10);
        etcd.arrival.finish_upgrade(Box::new(far));
        WebSocket(near)
    }

    /// A short frame, whose mask is zero.
    async fn send(&mut self, kind: u8, text: &str) {
        self.0.write_all(&[kind, 0x80 | text.len() as u8, 0, 0, 0, 0]).await.unwrap();
        self.0.write_all(text.as_bytes()).await.unwrap();
    }

    async fn receive(&mut self, kind: u8) -> Vec<u8> {
        assert_eq!(self.0.read_u8().await.unwrap(), kind);
        let len = match self.0.read_u8().await.unwrap() {
            126 => usize::from(self.0.read_u16().await.unwrap()),
            127 => self.0.read_u64().await.unwrap() as usize,
            len => usize::from(len),
        };
        let mut payload = vec![0; len];
        self.0.read_exact(&mut payload).await.unwrap();
        payload
    }

    async fn object(&mut self) -> Value {
        serde_json::from_slice(&self.receive(TEXT).await).unwrap()
    }
}

#[tokio::test]
async fn a_watch_takes_requests_at_any_time_and_ends_with_its_error() {
    let (stub, etcd) = start().await;
    let mut socket = WebSocket::open(&etcd, "/v3/watch", "").await;
    socket.send(TEXT, WATCH).await;
    assert_eq!(socket.object().await["result"]["created"], true);
    etcd.put("a", "").await;
    assert_eq!(socket.object().await["result"]["events"][0]["kv"]["key"], "YQ==");
    socket.send(PING, "there?").await;
    assert_eq!(socket.receive(PONG).await, b"there?");
    socket.send(TEXT, r#"{"cancel_request": {"watch_id": 0}}"#).await;
    assert_eq!(socket.object().await["result"]["canceled"], true);
    stub.stop();
    assert_eq!(socket.object().await, json!({"error": {"code": 14, "message": "etcdserver: server stopped"}}));
    socket.receive(CLOSE).await;
}

#[tokio::test]
async fn a_call_with_one_request_is_answered_and_closed() {
    let (_stub, etcd) = start().await;
    let mut socket = WebSocket::open(&etcd, "/v3beta/kv/put", "").await;
    socket.send(TEXT, r#"{"key": "YQ=="}"#).await;
    assert_eq!(socket.object().await["header"]["revision"], "2");
    socket.receive(CLOSE).await;
}

#[tokio::test]
async fn a_call_ends_when_its_client_has_gone() {
    let (_stub, etcd) = start().await;
    for sends_close in [true, false] {
        let etcd = etcd.proving(Proof::Plain);
        let mut socket = WebSocket::open(&etcd, "/v3/watch", "").await;
        socket.send(TEXT, WATCH).await;
        socket.object().await;
        assert!(etcd.arrival.stays() && etcd.arrival.account().has_open_calls());
        match sends_close {
            true => socket.send(CLOSE, "").await,
            false => socket.0.shutdown().await.unwrap(),
        }
        socket.0.read_to_end(&mut Vec::new()).await.unwrap();
        assert!(!etcd.arrival.account().has_open_calls());
    }
}

#[tokio::test]
async fn a_message_that_is_malformed_or_too_large_ends_the_call() {
    let (_stub, etcd) = start().await;
    let mut socket = WebSocket::open(&etcd.proving(Proof::Plain), "/v3/watch", "").await;
    socket.send(TEXT, "{").await;
    assert_eq!(socket.object().await["error"]["code"], 3);
    socket.receive(CLOSE).await;

    let mut socket = WebSocket::open(&etcd.proving(Proof::Plain), "/v3/watch", "").await;
    socket.0.write_all(&[TEXT, 0x80 | 127]).await.unwrap();
    socket.0.write_u64(REQUEST_BYTES_MAX as u64 + 1).await.unwrap();
    assert!(socket.receive(CLOSE).await.starts_with(&1009_u16.to_be_bytes()));
}

#[tokio::test]
async fn a_call_has_the_certificate_and_the_token_of_its_handshake() {
    let (stub, etcd) = start().await;
    stub.administer([AccessChange::SwitchKeys(true)]).await;
    let mut socket = WebSocket::open(&etcd.named("admin"), "/v3/watch", "").await;
    socket.send(TEXT, WATCH).await;
    let created = socket.object().await;
    assert_eq!([&created["result"]["created"], &created["result"]["canceled"]], [&json!(true), &Value::Null]);

    let mut socket = WebSocket::open(&etcd.named("admin"), "/v3/kv/put", "Bearer, no-token").await;
    socket.send(TEXT, r#"{"key": "YQ=="}"#).await;
    assert_eq!(socket.object().await["code"], 16);
}
