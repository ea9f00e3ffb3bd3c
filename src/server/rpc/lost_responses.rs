//! `balsa fault lose-responses` for HTTP and gRPC: closes the connection in place of the response to a successful write.

use super::transport::{header, Answer, Failure, Request};
use crate::arrival::Arrival;
use balsa_budget::Account;
use balsa_common::injected;
use balsa_common::wire::{append_stream_response::Outcome, AppendStreamResponse};
use bytes::Bytes;
use http_body::{Body as HttpBody, Frame};
use prost::Message;
use std::future::Future;
use std::pin::Pin;
use std::task::{ready, Context, Poll};
use tonic::body::Body;
use tonic::Status;

const APPEND_STREAM: &str = "/balsa.v1.Log/AppendStream";
const GRPC_WRITES: [&str; 6] = [
    "/balsa.v1.Log/Append",
    "/balsa.v1.Records/AppendRecords",
    "/balsa.v1.Records/AppendToKey",
    "/etcdserverpb.KV/Put",
    "/etcdserverpb.KV/Txn",
    "/etcdserverpb.KV/DeleteRange",
];
const HTTP_WRITES: [&str; 4] = ["/records", "/kv/put", "/kv/txn", "/kv/deleterange"];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Write {
    Http,
    Grpc,
    Stream,
}

impl Write {
    /// A stream may outlast the moment at which the fault is requested, so it is always watched.
    pub(super) fn of(request: &Request) -> Option<Write> {
        let path = request.uri().path();
        let write = match path {
            APPEND_STREAM => Write::Stream,
            _ if !injected::is_losing_responses() => return None,
            _ if path.contains("/keys/") && matches!(request.method().as_str(), "PUT" | "DELETE") => Write::Http,
            _ if request.method() != http::Method::POST => return None,
            _ if GRPC_WRITES.contains(&path) && header(request, "content-type")?.starts_with("application/grpc") => {
                Write::Grpc
            }
            _ if HTTP_WRITES.iter().any(|end| path.ends_with(end)) => Write::Http,
            _ => return None,
        };
        request.extensions().get::<Arrival>().filter(|arrival| !arrival.is_from_node()).map(|_| write)
    }

    pub(super) async fn unless_lost(
        self,
        answer: impl Future<Output = Result<Answer, Failure>>,
        account: Account,
    ) -> Result<Answer, Failure> {
        let answer = answer.await?;
        if self != Write::Http {
            return Ok(answer.map(|body| Body::new(LosingBody { body, account, write: self })));
        }
        if answer.status().is_success() && injected::takes_response() {
            account.close();
            std::future::pending::<()>().await;
        }
        Ok(answer)
    }
}

/// A failed gRPC call has no message, but a stream reports its failures in messages.
struct LosingBody {
    body: Body,
    account: Account,
    write: Write,
}

fn has_receipt(mut messages: &[u8]) -> bool {
    while let Some((&[_, a, b, c, d], rest)) = messages.split_first_chunk() {
        let Some((message, rest)) = rest.split_at_checked(u32::from_be_bytes([a, b, c, d]) as usize) else { break };
        if AppendStreamResponse::decode(message).is_ok_and(|it| matches!(it.outcome, Some(Outcome::Receipt(_)))) {
            return true;
        }
        messages = rest;
    }
    false
}

impl HttpBody for LosingBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.account.is_closed() {
            return Poll::Pending; // the body is dropped with its connection
        }
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context)?);
        let messages = frame.as_ref().and_then(Frame::data_ref).filter(|_| injected::is_losing_responses());
        if messages.is_some_and(|it| self.write == Write::Grpc || has_receipt(it)) && injected::takes_response() {
            self.account.close();
            return Poll::Pending;
        }
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        !self.account.is_closed() && self.body.is_end_stream()
    }
}
