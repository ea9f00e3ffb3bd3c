//! Attributes each HTTP and gRPC call to its connection, and counts its response until the socket has taken it.
//!
//! The transport buffers whatever it is given, and tells nobody whether the client reads. So it gets a response in
//! slices, and each request for the next one counts as progress.

use super::errors::CallError;
use super::lost_responses::Write;
use super::transport::{header, Answer, Failure, Request, Routes};
use super::Entrance;
use crate::arrival::Arrival;
use crate::service::Traffic;
use balsa_budget::{Account, Awaited, ClientWait, OpenCall, Reservation};
use balsa_client::connections::CLIENT_ID_HEADER;
use balsa_common::limits::HTTP2_FRAME_BYTES_MAX;
use bytes::Bytes;
use futures::FutureExt;
use http::header::{CONNECTION, RETRY_AFTER};
use http_body::{Body as HttpBody, Frame, SizeHint};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{ready, Context, Poll};
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service};
use tonic::Status;

/// Smaller frames are not counted. The transport stops asking for them once its buffer is full.
const COUNTED_BYTES_MIN: usize = 16 << 10;
const PEER_CALLS: &str = "/balsa.peers.";
const RECORD_CALLS: [&str; 6] = [
    "/balsa.v1.Log/",
    "/balsa.v1.Records/",
    "/balsa.v1.Queues/",
    "/balsa.v1.Producers/",
    "/balsa.v1.Cluster/CopyLog",
    "/topics/",
];
const ETCD_CALLS: [&str; 2] = ["/etcdserverpb.", "/v3"];

/// Among a response's extensions: memory that was reserved for all of it.
#[derive(Clone)]
pub struct ReservedResponse(pub Arc<Reservation>);

#[derive(Clone)]
pub struct Metering {
    pub routes: Routes,
    pub entrance: Entrance,
}

impl Service<Request> for Metering {
    type Response = Answer;
    type Error = Failure;
    type Future = BoxFuture<Answer, Failure>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Failure>> {
        self.routes.poll_ready(context)
    }

    fn call(&mut self, request: Request) -> Self::Future {
        let account = request.extensions().get::<Arrival>().map(|it| it.account().clone()).unwrap_or_default();
        let is_any = |prefixes: &[&str]| prefixes.iter().any(|prefix| request.uri().path().starts_with(prefix));
        let is_grpc = header(&request, "content-type").is_some_and(|kind| kind.starts_with("application/grpc"));
        let (is_etcd, has_records) = (is_any(&ETCD_CALLS), is_any(&RECORD_CALLS));
        let protocol = if is_etcd {
            "etcd"
        } else if is_grpc {
            "grpc"
        } else {
            "http"
        };
        let call = account.begin_call(protocol, header(&request, CLIENT_ID_HEADER).unwrap_or_default());
        if account.is_excess() && (is_etcd || has_records) {
            return Box::pin(std::future::ready(Ok(refusal(is_grpc))));
        }
        let traffic =
            (!is_any(&[PEER_CALLS])).then_some(if has_records { Traffic::Records } else { Traffic::Coordination });
        let entrance = self.entrance.clone();
        let answer = match Write::of(&request) {
            Some(write) => write.unless_lost(self.routes.call(request), account.clone()).boxed(),
            None => self.routes.call(request),
        };
        Box::pin(answer.map(move |Ok(mut answer)| {
            let reserved = answer.extensions_mut().remove::<ReservedResponse>().map(|it| it.0);
            let (rest, wait) = Default::default();
            Ok(answer.map(|body| {
                Body::new(MeteredBody { body, account, entrance, traffic, reserved, rest, wait, _call: call })
            }))
        }))
    }
}

fn refusal(is_grpc: bool) -> Answer {
    if is_grpc {
        return Status::from(CallError::TooManyConnections).into_http();
    }
    let head = http::Response::builder().status(503).header(RETRY_AFTER, "1").header(CONNECTION, "close");
    head.body(Body::new(format!("{}\n", CallError::TooManyConnections))).expect("the headers are valid")
}

struct MeteredBody {
    body: Body,
    account: Account,
    entrance: Entrance,
    /// `None` for Raft's own streams, which are never counted or closed.
    traffic: Option<Traffic>,
    reserved: Option<Arc<Reservation>>,
    /// What the transport has yet to take of the current frame.
    rest: Bytes,
    wait: Option<Arc<ClientWait>>,
    _call: OpenCall,
}

/// A frame, until the transport has dropped its last slice.
struct Unsent {
    bytes: Bytes,
    _memory: Option<Arc<Reservation>>,
    wait: Arc<ClientWait>,
}

impl Drop for Unsent {
    fn drop(&mut self) {
        self.wait.note_progress();
    }
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl MeteredBody {
    fn begin_frame(&mut self, bytes: Bytes) -> Bytes {
        let Some(traffic) = self.traffic else { return bytes };
        let wait = self.wait.insert(Arc::new(self.account.await_client(Awaited::Response)));
        if bytes.len() < COUNTED_BYTES_MIN {
            return bytes;
        }
        let budget = self.entrance.service().map(|service| service.budgets().of_response(traffic, bytes.len()));
        let memory = self.reserved.clone().or_else(|| Some(Arc::new(budget?.charge(&self.account, bytes.len()))));
        self.rest = Bytes::from_owner(Unsent { bytes, _memory: memory, wait: wait.clone() });
        self.next_slice()
    }

    fn next_slice(&mut self) -> Bytes {
        match self.rest.len() > HTTP2_FRAME_BYTES_MAX as usize {
            true => self.rest.split_to(HTTP2_FRAME_BYTES_MAX as usize),
            false => std::mem::take(&mut self.rest),
        }
    }
}

impl HttpBody for MeteredBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if !self.rest.is_empty() {
            self.wait.iter().for_each(|wait| wait.note_progress());
            return Poll::Ready(Some(Ok(Frame::data(self.next_slice()))));
        }
        self.wait = None;
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context)?);
        Poll::Ready(frame.map(|frame| Ok(frame.map_data(|bytes| self.begin_frame(bytes)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let exact = self.body.size_hint().exact();
        exact.map_or_else(SizeHint::default, |bytes| SizeHint::with_exact(bytes + self.rest.len() as u64))
    }
}
