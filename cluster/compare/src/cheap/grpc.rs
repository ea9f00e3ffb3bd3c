//! gRPC calls directly on `h2`, without tonic's channel, its buffer task or hyper.

use crate::failure::Failure;
use bytes::{Buf, BufMut, Bytes};
use h2::client::SendRequest;
use h2::{RecvStream, SendStream};
use prost::Message;
use tokio::net::TcpStream;
use tonic::codegen::http::header::{CONTENT_TYPE, TE};
use tonic::codegen::http::{HeaderMap, HeaderValue, Method, Request, Uri};

/// Before each message: a compression flag, and the length.
const PREFIX_BYTES: usize = 5;
/// Large, so that flow control never delays a response and window updates are rare.
const WINDOW_BYTES: u32 = 16 << 20;

/// A request that is encoded once and sent many times.
#[derive(Clone, Debug)]
pub struct Prepared {
    uri: Uri,
    body: Bytes,
}

impl Prepared {
    /// # Errors
    /// `Failed` if `url` and `path` do not form a URI.
    pub fn new(url: &str, path: &str, message: &impl Message) -> Result<Prepared, Failure> {
        let uri = format!("{url}{path}").parse().map_err(|error| Failure::of(url, error))?;
        let mut body = vec![0];
        body.put_u32(message.encoded_len() as u32);
        body.extend(message.encode_to_vec());
        Ok(Prepared { uri, body: body.into() })
    }
}

/// One HTTP/2 connection, for any number of concurrent calls.
#[derive(Clone, Debug)]
pub struct Connection(SendRequest<Bytes>);

impl Connection {
    /// # Errors
    /// `Io` or `Failed` if no HTTP/2 server listens there.
    pub async fn open(url: &str) -> Result<Connection, Failure> {
        let socket = TcpStream::connect(url.trim_start_matches("http://")).await;
        let socket = socket.map_err(Failure::io(format!("connect to {url}")))?;
        socket.set_nodelay(true).map_err(Failure::io("set TCP_NODELAY"))?;
        let mut builder = h2::client::Builder::new();
        builder.initial_window_size(WINDOW_BYTES).initial_connection_window_size(WINDOW_BYTES);
        let (sender, driver) = builder.handshake(socket).await?;
        // If the connection fails, its calls report the error.
        tokio::spawn(driver);
        Ok(Connection(sender))
    }

    /// # Errors
    /// As for `open`.
    pub async fn open_many(url: &str, count: usize) -> Result<Vec<Connection>, Failure> {
        let mut connections = Vec::new();
        for _ in 0..count {
            connections.push(Connection::open(url).await?);
        }
        Ok(connections)
    }

    /// Makes a unary call, and returns the encoded response.
    ///
    /// # Errors
    /// `Failed` unless the server sends one message and the status OK.
    pub async fn call(&self, request: &Prepared) -> Result<Bytes, Failure> {
        let mut responses = self.send(request, true).await?;
        match (responses.next().await?, responses.next().await?) {
            (Some(response), None) => Ok(response),
            _ => Err(Failure::of(request.uri.path(), "expected exactly one response")),
        }
    }

    /// Starts a streaming call with one request. The call stays open until the result is dropped.
    ///
    /// # Errors
    /// `Failed` if the server refuses the call.
    pub async fn stream(&self, request: &Prepared) -> Result<Responses, Failure> {
        self.send(request, false).await
    }

    async fn send(&self, request: &Prepared, is_last: bool) -> Result<Responses, Failure> {
        let mut head = Request::new(());
        *head.method_mut() = Method::POST;
        *head.uri_mut() = request.uri.clone();
        head.headers_mut().insert(CONTENT_TYPE, const { HeaderValue::from_static("application/grpc") });
        head.headers_mut().insert(TE, const { HeaderValue::from_static("trailers") });
        let (response, mut requests) = self.0.clone().ready().await?.send_request(head, false)?;
        requests.send_data(request.body.clone(), is_last)?;
        let (head, body) = response.await?.into_parts();
        // A call that fails before its first message has the status in its headers.
        if head.headers.contains_key("grpc-status") {
            check_status(&head.headers)?;
        }
        Ok(Responses { body, unread: Bytes::new(), _requests: requests })
    }
}

/// The messages that a server sends in one call.
pub struct Responses {
    body: RecvStream,
    unread: Bytes,
    _requests: SendStream<Bytes>,
}

impl Responses {
    /// The next message, still encoded, or `None` after the status OK.
    ///
    /// # Errors
    /// `Failed` if the call ends in any other way.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Failure> {
        loop {
            if let Some(message) = take_message(&mut self.unread) {
                return Ok(Some(message));
            }
            let Some(chunk) = self.body.data().await.transpose()? else { break };
            self.body.flow_control().release_capacity(chunk.len())?;
            self.unread = if self.unread.is_empty() { chunk } else { [&self.unread[..], &chunk].concat().into() };
        }
        check_status(&self.body.trailers().await?.unwrap_or_default())?;
        Ok(None)
    }
}

/// Decodes the fields that `M` names, and skips the rest.
///
/// # Errors
/// `Failed` if the message is malformed.
pub fn decode<M: Message + Default>(message: &[u8]) -> Result<M, Failure> {
    M::decode(message).map_err(|error| Failure::of("a gRPC response", error))
}

impl From<h2::Error> for Failure {
    fn from(error: h2::Error) -> Failure {
        Failure::of("HTTP/2", error)
    }
}

/// Removes the first message, if all of it has arrived.
fn take_message(unread: &mut Bytes) -> Option<Bytes> {
    let length = unread.get(1..PREFIX_BYTES)?.get_u32() as usize;
    if unread.len() < PREFIX_BYTES + length {
        return None;
    }
    unread.advance(PREFIX_BYTES);
    Some(unread.split_to(length))
}

fn check_status(headers: &HeaderMap) -> Result<(), Failure> {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    match text("grpc-status") {
        Some("0") => Ok(()),
        Some(code) => Err(Failure::Failed(format!("gRPC status {code}: {}", text("grpc-message").unwrap_or_default()))),
        None => Err(Failure::Failed("a gRPC call ended without a status".to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_messages_are_taken() {
        let mut unread = Bytes::from_static(b"\0\0\0\0\x02ab\0\0\0\0\0\0\0\0\0\x02c");
        assert_eq!(take_message(&mut unread).as_deref(), Some(&b"ab"[..]));
        assert_eq!(take_message(&mut unread).as_deref(), Some(&b""[..]));
        assert_eq!(take_message(&mut unread), None);
        assert_eq!(unread.len(), PREFIX_BYTES + 1);
    }

    #[test]
    fn only_the_status_ok_is_a_success() {
        let mut headers = HeaderMap::new();
        assert!(check_status(&headers).is_err(), "the status is missing");
        headers.insert("grpc-status", HeaderValue::from_static("14"));
        assert!(check_status(&headers).is_err());
        headers.insert("grpc-status", HeaderValue::from_static("0"));
        assert!(check_status(&headers).is_ok());
    }
}
