//! Connections that switch from HTTP to WebSocket.

use super::*;

async fn handshake(it: &Listening, by_tls: bool, origin: &str) -> (Stream, String) {
    let mut stream = it.connect(Clients, by_tls).await.unwrap();
    let request = format!(
        "GET /v3/auth/status HTTP/1.1\r\nHost: 127.0.0.1\r\nOrigin: {origin}\r\nConnection: Upgrade\r\n\
         Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(char::from(stream.read_u8().await.unwrap()));
    }
    (stream, head)
}

#[tokio::test]
async fn a_websocket_takes_its_connection_over_unless_another_site_opens_it() {
    let it = listening(Also, Off).await;
    for (by_tls, origin) in [(PLAIN, "http://127.0.0.1"), (BY_TLS, "https://127.0.0.1")] {
        let (mut stream, head) = handshake(&it, by_tls, origin).await;
        assert!(head.starts_with("HTTP/1.1 101"), "{head}");
        // An empty ping, and its pong.
        stream.write_all(b"\x89\x80\0\0\0\0").await.unwrap();
        assert_eq!(stream.read_u16().await.unwrap(), 0x8a00);
        let (_, head) = handshake(&it, by_tls, "https://other.example.org").await;
        assert!(head.starts_with("HTTP/1.1 403"), "{head}");
    }
}
