//! The gateway's calls over WebSocket, as etcd serves them. One connection carries one call.
//!
//! The client's messages are the requests, and each line of the HTTP response becomes a text message. The handshake is an
//! HTTP request, so it has passed the checks of its origin. The connection keeps the listener's limits.

use super::{line, parse, respond, to_json, Gateway};
use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use balsa_budget::{Account, Awaited};
use balsa_common::limits::REQUEST_BYTES_MAX;
use balsa_server::arrival::{Arrival, Duplex};
use balsa_server::service::Traffic;
use base64::prelude::{Engine, BASE64_STANDARD};
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt};
use futures::SinkExt;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::request::Parts;
use http::{Method, StatusCode, Version};
use prost_reflect::MethodDescriptor;
use ring::digest::{digest, SHA1_FOR_LEGACY_USE_ONLY};
use std::future::poll_fn;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_websockets::{Error, Limits, Message, ServerBuilder, WebSocketStream};
use tonic::Status;

/// RFC 6455, 4.2.2.
const KEY_SUFFIX: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
/// A browser cannot set headers, so it offers this subprotocol, and its token as the next one.
const BEARER: &str = "Bearer";
/// Messages that the call has not taken yet. While there are this many, the socket is not read.
const QUEUED_MAX: usize = 2;
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

type Socket = WebSocketStream<Box<dyn Duplex>>;

pub(super) fn is_requested(request: &Request) -> bool {
    let lists = |name: HeaderName, wanted: &str| {
        items(request.headers(), name, ',').any(|item| item.eq_ignore_ascii_case(wanted))
    };
    request.method() == Method::GET
        && request.version() == Version::HTTP_11
        && lists(header::CONNECTION, "upgrade")
        && lists(header::UPGRADE, "websocket")
}

/// Answers the handshake, and starts the task that serves the call afterwards.
pub(super) fn accept(gateway: Gateway, method: MethodDescriptor, mut head: Parts) -> Result<Response, Status> {
    let is_supported = head.headers.get(header::SEC_WEBSOCKET_VERSION).is_some_and(|version| version == "13");
    let Some(key) = head.headers.get(header::SEC_WEBSOCKET_KEY).filter(|_| is_supported) else {
        return Err(Status::invalid_argument("a WebSocket needs Sec-WebSocket-Version 13 and a Sec-WebSocket-Key"));
    };
    let Some(arrival) = head.extensions.get::<Arrival>().cloned() else {
        return Err(Status::internal("the request has no connection"));
    };
    let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, &[key.as_bytes(), KEY_SUFFIX].concat());
    let mut response = http::Response::builder()
        .status(StatusCode::SWITCHING_PROTOCOLS)
        .header(header::CONNECTION, "Upgrade")
        .header(header::UPGRADE, "websocket")
        .header(header::SEC_WEBSOCKET_ACCEPT, BASE64_STANDARD.encode(hash));
    if items(&head.headers, header::SEC_WEBSOCKET_PROTOCOL, ',').next() == Some(BEARER) {
        response = response.header(header::SEC_WEBSOCKET_PROTOCOL, BEARER);
    }
    let response = response.body(Body::empty()).map_err(|error| Status::internal(error.to_string()))?;
    if let Some(authorization) = authorization(&head.headers) {
        head.headers.insert(header::AUTHORIZATION, authorization);
    }
    arrival.stay();
    let call = Call { gateway, method, head, account: arrival.account().clone() };
    tokio::spawn(call.serve(arrival.upgrade()));
    Ok(response)
}

/// The cookie counts last, because a browser also sends those of other programs on the same host.
fn authorization(headers: &HeaderMap) -> Option<HeaderValue> {
    let bearer = |token: &str| HeaderValue::from_str(&format!("{BEARER} {token}")).ok();
    let mut protocols = items(headers, header::SEC_WEBSOCKET_PROTOCOL, ',');
    if let (Some(BEARER), Some(token)) = (protocols.next(), protocols.next()) {
        return bearer(token);
    }
    let cookie = items(headers, header::COOKIE, ';').find_map(|cookie| cookie.strip_prefix("token="));
    headers.get(header::AUTHORIZATION).cloned().or_else(|| bearer(cookie?.trim_matches('"')))
}

/// The items of a header that is a list.
fn items(headers: &HeaderMap, name: HeaderName, separator: char) -> impl Iterator<Item = &str> {
    let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(move |value| value.split(separator)).map(str::trim)
}

struct Call {
    gateway: Gateway,
    method: MethodDescriptor,
    /// Of the handshake.
    head: Parts,
    account: Account,
}

impl Call {
    async fn serve(self, mut upgraded: mpsc::Receiver<Box<dyn Duplex>>) {
        let Some(connection) = upgraded.recv().await else { return };
        let _open = self.account.begin_call("etcd", &self.account.name().client_id);
        let limits = Limits::default().max_payload_len(Some(REQUEST_BYTES_MAX));
        let mut socket = ServerBuilder::new().limits(limits).serve(connection);
        // After a client's mistake, the library's closing frame names it.
        let _ = self.relay(&mut socket).await;
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, socket.close()).await;
    }

    /// Returns when the call has finished or the client has gone, which cancels the call.
    async fn relay(&self, socket: &mut Socket) -> Result<(), Error> {
        let (requests, queued) = mpsc::channel(QUEUED_MAX);
        let mut lines = self.start(queued);
        loop {
            let received = tokio::select! {
                biased;
                received = receive(socket, &requests) => received?,
                line = lines.next() => {
                    let Some(Ok(line)) = line else { return Ok(()) };
                    self.send(socket, line).await?;
                    continue;
                }
            };
            let Some(message) = received.filter(|message| !message.is_close()) else { return Ok(()) };
            if message.is_ping() {
                // Pongs would pile up for a client that does not read.
                self.flush(socket).await?;
            } else if !message.is_pong() && !message.as_payload().trim_ascii().is_empty() {
                let text = Bytes::from(message.into_payload());
                match parse(&self.gateway.entrance, &self.head, &self.method, text).await {
                    // This fails only if the call takes no more requests.
                    Ok(messages) => drop(requests.try_send(messages)),
                    Err(status) => return self.send(socket, self.error_line(&status)).await,
                }
            }
        }
    }

    /// The lines of the response. The call runs while they are awaited.
    fn start(&self, queued: mpsc::Receiver<Vec<Bytes>>) -> BoxStream<'_, Result<Bytes, axum::Error>> {
        let count = if self.method.is_client_streaming() { usize::MAX } else { 1 };
        let messages = ReceiverStream::new(queued).flat_map(stream::iter).take(count).boxed();
        let body = async move {
            match respond(self.gateway.services.clone(), &self.head, &self.method, messages).await {
                Ok(response) => response.into_body(),
                Err(status) => Body::from(self.error_line(&status)),
            }
        };
        stream::once(body).flat_map(Body::into_data_stream).boxed()
    }

    fn error_line(&self, status: &Status) -> Bytes {
        let error = to_json(status).to_string();
        Bytes::from(if self.method.is_server_streaming() { line("error", &error) } else { error })
    }

    /// Like an HTTP response, a line counts against the budget until the socket has taken it.
    async fn send(&self, socket: &mut Socket, line: Bytes) -> Result<(), Error> {
        let _memory = self.gateway.entrance.service().map(|service| {
            service.budgets().of_response(Traffic::Coordination, line.len()).charge(&self.account, line.len())
        });
        socket.feed(Message::text(line.slice_ref(line.trim_ascii_end()))).await?;
        self.flush(socket).await
    }

    async fn flush(&self, socket: &mut Socket) -> Result<(), Error> {
        let wait = self.account.await_client(Awaited::Response);
        poll_fn(|context| {
            // The socket wakes this task whenever the client has read more.
            wait.note_progress();
            socket.poll_flush_unpin(context)
        })
        .await
    }
}

/// The client's next message, once the queue has space for it.
async fn receive(socket: &mut Socket, requests: &mpsc::Sender<Vec<Bytes>>) -> Result<Option<Message>, Error> {
    let _space = requests.reserve().await;
    socket.next().await.transpose()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_comes_from_the_subprotocols_the_header_or_a_cookie() {
        for (protocols, given, cookies, expected) in [
            ("Bearer, a", Some("b"), "token=c", Some("Bearer a")),
            ("Bearer,a", None, "", Some("Bearer a")),
            ("Bearer", Some("b"), "token=c", Some("b")),
            ("chat, a", None, "my_token=x; token=c", Some("Bearer c")),
            ("", None, "my_token=x", None),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(header::SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(protocols));
            headers.insert(header::COOKIE, HeaderValue::from_static(cookies));
            if let Some(given) = given {
                headers.insert(header::AUTHORIZATION, HeaderValue::from_static(given));
            }
            assert_eq!(authorization(&headers), expected.map(HeaderValue::from_static), "{protocols} {cookies}");
        }
    }
}
