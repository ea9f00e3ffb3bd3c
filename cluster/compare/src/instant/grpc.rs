//! The calls of etcd and Balsa that the rows make, on tonic's server, which Balsa also uses.
//!
//! Every condition holds and every key exists. The only state is a revision, and the watchers, who get every put.

use crate::by_key::balsa::Appended;
use crate::by_key::{APPEND_TO_KEY, RANGE, READ_KEY};
use crate::failure::Failure;
use crate::keys::messages::{Header, Nothing, Put, PutDone, TxnDone};
use crate::keys::{PUT, TXN, WATCH};
use crate::load::Load;
use bytes::Bytes;
use prost::Message;
use std::convert::Infallible;
use std::future::ready;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::Arc;
use tokio::sync::broadcast;
use tokio_stream::wrappers::BroadcastStream;
use tokio_stream::StreamExt;
use tonic::body::Body;
use tonic::codegen::http;
use tonic::server::Grpc;
use tonic::transport::Server;
use tonic::{Request, Response, Status, Streaming};
use tonic_prost::ProstCodec;
use tower::service_fn;

/// A watcher that lags by more events gets an error.
const WATCH_LAG_MAX: usize = 64;

/// # Errors
/// `Failed` if it cannot listen.
pub async fn serve(address: SocketAddr) -> Result<(), Failure> {
    let found = KeyValue { key: b"client-0".to_vec(), mod_revision: 1, value: Load::single().record() };
    let service = Arc::new(Service {
        revision: AtomicI64::new(1),
        watchers: broadcast::Sender::new(WATCH_LAG_MAX),
        found: Found { record: found.encode_to_vec().into() },
    });
    let routes = service_fn(move |request| {
        let service = service.clone();
        async move { Ok::<_, Infallible>(service.route(request).await) }
    });
    Server::builder().serve(address, routes).await.map_err(|error| Failure::of("the gRPC server", error))
}

struct Service {
    revision: AtomicI64,
    watchers: broadcast::Sender<WatchResponse>,
    /// The response to every lookup.
    found: Found,
}

impl Service {
    async fn route(&self, request: http::Request<Body>) -> http::Response<Body> {
        match request.uri().path() {
            PUT => unary(request, |put| self.put(put)).await,
            TXN => unary(request, |_: Nothing| TxnDone { header: Some(self.next_header()), succeeded: true }).await,
            RANGE | READ_KEY => unary(request, |_: Nothing| self.found.clone()).await,
            APPEND_TO_KEY => unary(request, |_: Nothing| self.append()).await,
            WATCH => self.watch(request).await,
            path => Status::unimplemented(path).into_http(),
        }
    }

    fn next_header(&self) -> Header {
        Header { member_id: 1, revision: self.revision.fetch_add(1, Ordering::Relaxed) }
    }

    fn put(&self, Put { key, value }: Put) -> PutDone {
        let header = self.next_header();
        if self.watchers.receiver_count() > 0 {
            let event = Event { pair: Some(KeyValue { key, mod_revision: header.revision, value }) };
            // This fails only if the last watcher has just left.
            let _ = self.watchers.send(WatchResponse { created: false, event: event.encode_to_vec().into() });
        }
        PutDone { header: Some(header) }
    }

    fn append(&self) -> Appended {
        Appended { version: Some(self.next_header().revision.to_string()) }
    }

    /// Treats each call as one watch of all keys.
    async fn watch(&self, request: http::Request<Body>) -> http::Response<Body> {
        let watch = service_fn(|_: Request<Streaming<Nothing>>| {
            let created = tokio_stream::once(Ok(WatchResponse { created: true, event: Bytes::new() }));
            let events = BroadcastStream::new(self.watchers.subscribe());
            let events = events.map(|event| event.map_err(|lag| Status::data_loss(lag.to_string())));
            ready(Ok(Response::new(created.chain(events))))
        });
        Grpc::new(ProstCodec::default()).streaming(watch, request).await
    }
}

async fn unary<Q, A>(request: http::Request<Body>, respond: impl Fn(Q) -> A) -> http::Response<Body>
where
    Q: Message + Default + 'static,
    A: Message + 'static,
{
    let call = service_fn(|request: Request<Q>| ready(Ok(Response::new(respond(request.into_inner())))));
    Grpc::new(ProstCodec::<A, Q>::default()).unary(call, request).await
}

/// etcd's message with at most one event, which is encoded once for all watchers.
#[derive(Clone, PartialEq, Message)]
struct WatchResponse {
    #[prost(bool, tag = "3")]
    created: bool,
    #[prost(bytes = "bytes", tag = "11")]
    event: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct Event {
    #[prost(message, optional, tag = "2")]
    pair: Option<KeyValue>,
}

#[derive(Clone, PartialEq, Message)]
struct KeyValue {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(int64, tag = "3")]
    mod_revision: i64,
    #[prost(bytes = "vec", tag = "5")]
    value: Vec<u8>,
}

/// A `RangeResponse` with one record. It also serves as a `ReadKeyResponse`, because the clients only count records.
#[derive(Clone, PartialEq, Message)]
struct Found {
    #[prost(bytes = "bytes", tag = "2")]
    record: Bytes,
}
