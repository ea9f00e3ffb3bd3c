//! Receives the requests that carry records, applies the produce quota, and reserves memory for a large message before it arrives.
//!
//! The transport's decoder cannot do that. It also keeps the buffer of a stream's largest message until the stream closes,
//! so 100 idle producers would keep 1.6 GB. Simulated messages are values, and do not come through here.

use balsa_budget::{Awaited, Port, Reservation};
use balsa_client::connections::THROTTLE_NOTICES_HEADER;
use balsa_common::limits::{RECORDS_MESSAGE_BYTES_MAX, SMALL_BYTES_MAX};
use balsa_common::wire::AppendStreamRequest;
use balsa_server::arrival::Arrival;
use balsa_server::rpc::elements::RequestType;
use balsa_server::rpc::request_size::{message_len, NOT_COMPRESSED, PREFIX_LEN};
use balsa_server::rpc::transport::{self, Answer, Failure, Request};
use balsa_server::rpc::Handler;
use balsa_server::service::{Cause, QuotaShare, Service, ServiceError, Traffic};
use balsa_state::catalog::QuotaKind;
use bytes::{Bytes, BytesMut};
use futures::stream::{self, BoxStream, StreamExt};
use http_body_util::{BodyExt, Full};
use parking_lot::Mutex;
use prost::Message;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{sleep_until, Instant};
use tonic::body::Body;
use tonic::Status;

const APPEND_STREAM: &str = "/balsa.v1.Log/AppendStream";
pub(super) const PATHS: [&str; 6] = [
    APPEND_STREAM,
    "/balsa.v1.Records/AppendRecords",
    "/balsa.v1.Records/AppendToKey",
    "/balsa.v1.Log/Append",
    "/balsa.v1.Transactions/AddBatch",
    "/balsa.internal.Mirrors/Copy",
];

/// A client that stops in the middle of a large message must not keep its reservation.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// Well below the second after which a producer takes its leader for stalled.
const NOTICE_INTERVAL: Duration = Duration::from_millis(250);

/// Answers a request for one of [`PATHS`].
pub(super) async fn call(service: Service, mut handler: impl Handler, mut request: Request) -> Result<Answer, Failure> {
    let arrival = transport::arrival(&mut request, Port::Clients);
    let (mut head, body) = request.into_parts();
    let is_stream = head.uri.path() == APPEND_STREAM;
    let incoming = Incoming::new(body, service, arrival, is_stream);
    if is_stream {
        head.extensions.insert(Diverted(Arc::new(Mutex::new(Some(incoming)))));
        return handler.call(Request::from_parts(head, Body::empty())).await;
    }
    let (framed, _room) = match incoming.only(RequestType::with_lists(head.uri.path())).await {
        Ok(Received { framed, room }) => (framed, room),
        Err(status) => return transport::refused(status),
    };
    handler.call(Request::from_parts(head, Body::new(Full::new(framed)))).await
}

/// Carries the body of an `AppendStream` past the generated code.
#[derive(Clone)]
struct Diverted(Arc<Mutex<Option<Incoming>>>);

/// The messages of an `AppendStream` that came through [`call`]. If the client asks for them, `notices` gets an item
/// at intervals while the stream waits for its quota. It closes when the client has gone.
pub(super) fn diverted<T>(
    request: &tonic::Request<T>,
    notices: mpsc::Sender<()>,
) -> Option<BoxStream<'static, Result<AppendStreamRequest, Status>>> {
    let mut incoming = request.extensions().get::<Diverted>()?.0.lock().take()?;
    let gone = notices.clone();
    incoming.notices = request.metadata().contains_key(THROTTLE_NOTICES_HEADER).then(|| (notices, Instant::now()));
    Some(incoming.appends_until(async move { gone.closed().await }))
}

/// One message with its prefix.
#[derive(Default)]
struct Received {
    framed: Bytes,
    room: Option<Reservation>,
}

impl AsRef<[u8]> for Received {
    fn as_ref(&self) -> &[u8] {
        &self.framed
    }
}

struct Incoming {
    body: Body,
    /// Bytes that have arrived, from the next prefix on.
    unread: Bytes,
    service: Service,
    arrival: Arrival,
    /// A unary call has none.
    share: Option<QuotaShare>,
    /// With the time at which the next one is due.
    notices: Option<(mpsc::Sender<()>, Instant)>,
}

impl Incoming {
    fn new(body: Body, service: Service, arrival: Arrival, is_stream: bool) -> Incoming {
        let share = is_stream.then(QuotaShare::default);
        Incoming { body, unread: Bytes::new(), service, arrival, share, notices: None }
    }

    /// A message that still waits when the client has gone is dropped: the client may have sent it again on another stream.
    fn appends_until(
        self,
        gone: impl Future<Output = ()> + Send + 'static,
    ) -> BoxStream<'static, Result<AppendStreamRequest, Status>> {
        stream::try_unfold(self, Incoming::next_append).take_until(gone).boxed()
    }

    /// The message of a unary call. Anything after it is dropped.
    async fn only(mut self, with_lists: Option<RequestType>) -> Result<Received, Status> {
        let received = self.next().await?.unwrap_or_default();
        while received.room.is_none() && self.data().await?.is_some() {}
        if let Some(request_type) = with_lists.filter(|_| received.framed.first() == Some(&NOT_COMPRESSED)) {
            request_type.check(&received.framed[PREFIX_LEN..])?;
        }
        Ok(received)
    }

    /// The reservation of a large request lasts until its batch is dropped.
    async fn next_append(mut self) -> Result<Option<(AppendStreamRequest, Incoming)>, Status> {
        let Some(received) = self.next().await? else { return Ok(None) };
        let framed = if received.room.is_some() { Bytes::from_owner(received) } else { received.framed };
        match AppendStreamRequest::decode(framed.slice(PREFIX_LEN..)) {
            Ok(request) if framed[0] == NOT_COMPRESSED => Ok(Some((request, self))),
            _ => Err(Status::internal("the message is not a valid AppendStreamRequest")),
        }
    }

    async fn next(&mut self) -> Result<Option<Received>, Status> {
        let len = loop {
            if let Some(prefix) = self.unread.first_chunk() {
                break PREFIX_LEN + message_len(*prefix, RECORDS_MESSAGE_BYTES_MAX)?;
            }
            self.unread = match self.data().await? {
                Some(data) if self.unread.is_empty() => data,
                Some(data) => [&self.unread[..], &data[..]].concat().into(),
                None if self.unread.is_empty() => return Ok(None),
                None => return Err(truncated()),
            };
        };
        let is_allowed = match &self.share {
            Some(share) => self.service.quotas().try_share(share, len),
            None => self.service.quotas().try_quota(QuotaKind::Produce, len),
        };
        if !is_allowed {
            if self.share.is_none() && len <= SMALL_BYTES_MAX {
                // Unread calls would fill the connection's window, and block its lease renewals.
                let framed = self.take(len).await?;
                self.service.quotas().await_quota_briefly(QuotaKind::Produce, len).await?;
                return Ok(Some(Received { framed, room: None }));
            }
            Box::pin(self.throttle(len)).await?;
        }
        if len > SMALL_BYTES_MAX {
            return Box::pin(self.take_large(len)).await.map(Some);
        }
        Ok(Some(Received { framed: self.take(len).await?, room: None }))
    }

    /// Leaves a message unread until the quota allows it. A stream waits without a limit: after a refusal, the client would
    /// have to resend all later batches too.
    async fn throttle(&mut self, len: usize) -> Result<(), ServiceError> {
        let service = &self.service;
        let _waiting = self.arrival.permit_to_wait().ok_or_else(|| service.quotas().over_quota(QuotaKind::Produce))?;
        let Some(share) = &self.share else {
            return service.quotas().await_quota_briefly(QuotaKind::Produce, len).await;
        };
        let mut allowed = std::pin::pin!(service.quotas().await_share(share, len));
        while let Some((notices, due)) = &mut self.notices {
            tokio::select! {
                biased;
                () = sleep_until(*due) => {}
                () = &mut allowed => return Ok(()),
            }
            let _ = notices.try_send(());
            *due = Instant::now() + NOTICE_INTERVAL;
        }
        allowed.await;
        Ok(())
    }

    async fn take_large(&mut self, len: usize) -> Result<Received, Status> {
        let room = match self.arrival.permit_to_wait() {
            Some(_waiting) => self.service.memory().room_for(Traffic::Records, len).await?,
            None => self.service.memory().room_now(Traffic::Records, len)?,
        };
        let Ok(framed) = tokio::time::timeout(BODY_TIMEOUT, self.take(len)).await else {
            let why = format!("a request of {len} bytes did not arrive within {} s", BODY_TIMEOUT.as_secs());
            return Err(ServiceError::from(Cause::Overloaded(why)).into());
        };
        Ok(Received { framed: framed?, room: Some(room) })
    }

    async fn take(&mut self, len: usize) -> Result<Bytes, Status> {
        if self.unread.len() >= len {
            return Ok(self.unread.split_to(len));
        }
        let mut taken = BytesMut::with_capacity(len);
        loop {
            let wanted = self.unread.len().min(len - taken.len());
            taken.extend_from_slice(&self.unread.split_to(wanted));
            if taken.len() == len {
                return Ok(taken.freeze());
            }
            let _wait = (len > SMALL_BYTES_MAX).then(|| self.service.account().await_client(Awaited::Request));
            self.unread = self.data().await?.ok_or_else(truncated)?;
        }
    }

    async fn data(&mut self) -> Result<Option<Bytes>, Status> {
        Ok(self.body.frame().await.transpose()?.and_then(|frame| frame.into_data().ok()))
    }
}

fn truncated() -> Status {
    Status::internal("the request ends in the middle of a message")
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_common::limits::LARGE_REQUESTS_HELD_BYTES_MAX;
    use balsa_server::arrival::Proof;
    use balsa_server::stub::serving::ServingNode;
    use balsa_state::catalog::{QuotaEntity, QuotaName};
    use futures::FutureExt;
    use http_body::Frame;

    fn message(len: usize) -> Vec<u8> {
        [&[0], (len as u32).to_be_bytes().as_slice(), &vec![0xff; len]].concat()
    }

    fn incoming(node: &ServingNode, arrival: &Arrival, bytes: &[u8], piece: usize) -> Incoming {
        let frames = bytes.chunks(piece).map(|piece| Ok::<_, Status>(Frame::data(Bytes::copy_from_slice(piece))));
        let body = Body::new(http_body_util::StreamBody::new(stream::iter(Vec::from_iter(frames))));
        Incoming::new(body, node.service.clone(), arrival.clone(), false)
    }

    #[tokio::test]
    async fn a_message_that_waits_for_its_quota_is_dropped_when_the_client_has_gone() {
        let (node, arrival) = (ServingNode::among(1).await, Arrival::new(String::new(), Port::Clients, Proof::Plain));
        let entity = QuotaEntity::new(None, Some(QuotaName::Default));
        node.service.quotas().set_quotas(entity, &[(QuotaKind::Produce, Some(1))], false).await.unwrap();
        let service = node.service.clone().metered(None);
        assert!(service.quotas().try_quota(QuotaKind::Produce, 1 << 20));
        let body = incoming(&node, &arrival, &message(10_000), 1 << 20).body;
        let mut request = tonic::Request::new(());
        let diverted_body = Arc::new(Mutex::new(Some(Incoming::new(body, service, arrival, true))));
        request.extensions_mut().insert(Diverted(diverted_body));
        let (notices, client) = mpsc::channel(1);
        let mut appends = diverted(&request, notices).unwrap();
        assert!(appends.next().now_or_never().is_none());
        drop(client);
        assert!(matches!(appends.next().now_or_never(), Some(None)));
    }

    #[tokio::test]
    async fn messages_are_found_whatever_pieces_they_come_in() {
        let (node, arrival) = (ServingNode::among(1).await, Arrival::new(String::new(), Port::Clients, Proof::Plain));
        let messages = [20, 0, 3].map(message);
        for piece in [1, 2, 4, 5, 6, 24, 25, 26, 99] {
            let mut whole = incoming(&node, &arrival, &messages.concat(), piece);
            for expected in &messages {
                assert_eq!(whole.next().await.unwrap().unwrap().framed, *expected, "in pieces of {piece}");
            }
            assert!(whole.next().await.unwrap().is_none());
            for len in [3, 24] {
                assert!(incoming(&node, &arrival, &messages[0][..len], piece).next().await.is_err());
            }
        }
    }

    #[tokio::test]
    async fn without_memory_two_large_messages_of_a_connection_wait_and_small_ones_pass() {
        let (node, arrival) = (ServingNode::among(1).await, Arrival::new(String::new(), Port::Clients, Proof::Plain));
        let all = node.service.memory().room_now(Traffic::Records, LARGE_REQUESTS_HELD_BYTES_MAX).unwrap();
        let receive = |len| incoming(&node, &arrival, &message(len), 1 << 20).only(None).boxed();
        let mut waiting = [SMALL_BYTES_MAX; 2].map(receive);
        assert!(waiting.iter_mut().all(|one| one.now_or_never().is_none()));
        assert!(matches!(receive(SMALL_BYTES_MAX).now_or_never(), Some(Err(_))));
        assert!(matches!(receive(1 << 20).now_or_never(), Some(Ok(_))));
        drop(all);
        for one in waiting {
            assert!(one.await.unwrap().room.is_some());
        }
    }
}
