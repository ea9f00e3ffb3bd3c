//! One Kafka client connection. Responses are sent in request order.
//!
//! A produced batch is submitted as soon as its request is read, and only the response waits for its turn. Appends on
//! one connection can therefore share group commits. All other requests execute in turn.
//!
//! Both directions have a small buffer, because librdkafka sends a separate request for each partition. Responses that are
//! ready together share one write; none waits for a later one.
//!
//! A request is read once memory is reserved for it; very large ones are streamed (`parts`). `memory` counts what it takes
//! beyond its size. A malformed request closes only its own connection. `patience` limits how long a Produce waits.
//! `gone` says what still happens after the client has closed the connection. `request` passes each request to its handler.

mod request;

pub use request::Header;

use super::codec::Malformed;
use super::delayed::DelayGuard;
use super::fetch_session::FetchSession;
use super::inbox::Inbox;
use super::one_address::{self, Others};
use super::renewal::Renewal;
use super::retries::{FirstBatches, Retries};
use super::stuck_offsets::AwaitedOffsets;
use super::{ConnectionSessions, Handlers, Kafka, KafkaOptions};
use balsa_access::Kind;
use balsa_budget::{Account, Awaited, Reservation, SMALL_CLAIM_BYTES};
use balsa_common::ids::{GroupId, Term};
use balsa_common::limits::{KAFKA_PRODUCE_BYTES_MAX, KAFKA_REQUEST_BYTES_MAX};
use balsa_common::watch;
use balsa_server::arrival::Arrival;
use balsa_server::service::{QuotaShare, ReadRoutes, Service, ServiceError, Traffic};
use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use request::NotServed;
use std::collections::BTreeMap;
use std::future::Future;
use std::io::{self, IoSlice};
use std::pin::pin;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, BufWriter};
use tokio::sync::mpsc;
use tokio::time::{timeout, Instant};

/// Requests whose answers are under way or wait for their turn.
const UNDER_WAY_MAX: usize = 64;
/// Room for several small requests or responses. No budget counts it, so it must be small beside a socket's own buffers.
const BUFFER_BYTES: usize = 2 << 10;
/// A connection that says nothing for so long is closed, as Kafka does.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// How long a request, or a part of a very long one, may take to arrive.
pub(super) const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// The client of a connection, and what it was told.
#[derive(Default)]
pub(super) struct Caller {
    pub host: String,
    account: Account,
    pub is_gone: watch::Sender<bool>,
    /// For each partition that the last Fetch left out, how many in a row have done so.
    pub left_out: Mutex<BTreeMap<GroupId, u32>>,
    /// The connections on which its requests are forwarded.
    pub others: Others,
    /// The partitions in which it knows where the log ends, and who led them then.
    leader_terms: Mutex<BTreeMap<GroupId, Term>>,
    retries: Mutex<Retries>,
    pub first_batches: Mutex<FirstBatches>,
    pub delays: DelayGuard,
    pub read_routes: ReadRoutes,
    pub fetch_session: Mutex<Option<FetchSession>>,
    pub is_librdkafka: AtomicBool,
    /// It has asked for topics, or for the coordinator of a transaction.
    pub may_be_producer: AtomicBool,
    pub awaited_offsets: watch::Sender<Option<AwaitedOffsets>>,
    /// When this node, while isolated, first failed to name a leader.
    pub leaderless_since: Mutex<Option<Instant>>,
    /// Identifies the user whose quotas apply. Unset on the peer port.
    pub charged: OnceLock<Service>,
    pub share: QuotaShare,
    /// Its part of the consume quota.
    pub reads: Arc<QuotaShare>,
}

impl Caller {
    /// Must precede every response. On a forwarded connection, only responses to `apis::OF_TRANSACTIONS` count: the client may
    /// never get the others, or may have sent its next request long before.
    pub fn responding(&self, service: &Service) {
        if !self.others.is_forwarded() {
            self.delays.order.responding(service);
        }
    }
}

/// An answer in pieces, and the room that it takes until they are written; `None` if the client wants none.
pub(super) type Answer = Result<Option<(Vec<Bytes>, Vec<Reservation>)>, End>;

/// Why a connection is ended by this side.
#[derive(Debug, thiserror::Error)]
pub(super) enum End {
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// What it is: a request and its version.
    #[error("cannot parse {request}: {why}")]
    Unreadable { request: String, why: Malformed },
    #[error("{request} needs more than {bytes_max} bytes of memory; the client must ask for less at a time")]
    TooLarge { request: String, bytes_max: usize },
    #[error("{0}")]
    NotServed(NotServed),
    /// The client uses `acks=0`. Closing the connection makes it look up the leader again.
    #[error("a batch sent with acks=0 was refused: {0}")]
    Unheard(String),
    #[error(transparent)]
    Refused(#[from] ServiceError),
    #[error("the client requested an unsupported SASL mechanism: use SCRAM-SHA-256, SCRAM-SHA-512, or PLAIN over TLS. OAUTHBEARER needs TLS and an issuer")]
    NoMechanism,
    #[error("the client sent another request during SASL authentication")]
    LoginBrokenOff,
    #[error("the token has expired, or its groups or issuer have changed; the client must log in again")]
    LoginEnded,
    /// The client is not at fault, so this is not logged.
    #[error("this node reaches no majority and knows no leader, so the client has to ask another")]
    Isolated,
    /// This is routine, and is not logged.
    #[error("another connection has used the transactional id since this one did")]
    Overtaken,
    #[error("`balsa fault` has taken the response")]
    ResponseLost,
}

impl Kafka {
    /// Serves a connection until the client closes it, or says something that makes no sense.
    ///
    /// # Errors
    /// If the connection fails.
    pub async fn serve<S: AsyncRead + AsyncWrite + Unpin>(&self, mut stream: S, arrival: Arrival) -> io::Result<()> {
        let Some(service) = self.entrance.service() else { return Ok(()) };
        let on_behalf_of = if arrival.is_from_node() { one_address::read_caller(&mut stream).await? } else { None };
        let service = service.access().enter(&arrival, on_behalf_of.as_deref(), None).await.map_err(to_io)?;
        let options = KafkaOptions { one_address: self.options.one_address && !arrival.is_from_node(), ..self.options };
        let (others, delays) = (Others::new(arrival.is_from_node()), DelayGuard::new(arrival.is_from_node()));
        let caller = &Arc::new(Caller {
            host: arrival.host().to_string(),
            account: arrival.account().clone(),
            others,
            delays,
            ..Caller::default()
        });
        let sessions = ConnectionSessions::new(self.sessions.clone());
        let mut handlers = Handlers {
            service,
            options,
            sessions,
            renewal: None,
            fetch_sessions_opened: self.fetch_sessions_opened.clone(),
            unrecorded_terms: self.unrecorded_terms.clone(),
        };
        let Some(begun) = handlers.log_in(&mut stream, caller).await? else { return Ok(()) };
        handlers.renewal = Renewal::of(&handlers.service);
        if handlers.service.access().user().is_some() {
            arrival.mark_as_named();
        }
        if !arrival.is_from_node() {
            caller.charged.get_or_init(|| handlers.service.clone());
        }
        let (incoming, outgoing) = tokio::io::split(stream);
        let incoming = BufReader::with_capacity(BUFFER_BYTES, incoming);
        let mut outgoing = BufWriter::with_capacity(BUFFER_BYTES, caller.account.watch(outgoing, Awaited::Pipeline));
        let handlers = &handlers;
        let mut inbox = Inbox::new(AsyncReadExt::chain(&begun[..], incoming), handlers.service.clone());
        let (answers, mut answers_end) = mpsc::channel::<BoxFuture<'_, Answer>>(UNDER_WAY_MAX);
        let mut read = io::Result::Ok(());
        let reading = async {
            read = async {
                while let Some(len) = inbox.next_len().await? {
                    // As in Kafka: its clients know what it means that a connection ends here.
                    handlers.service.access().admit(Kind::Cluster).map_err(to_io)?;
                    handlers.require_login(&mut inbox, len).await?;
                    let Some(answer) = handlers.take_request(&mut inbox, len, caller).await? else { break };
                    if inbox.during(answers.send(answer)).await.is_err() {
                        break;
                    }
                }
                io::Result::Ok(())
            }
            .await;
            caller.mark_gone();
            // `writing` ends once it has run the requests that were read.
            drop(answers);
            std::future::pending::<()>().await;
        };
        let writing = async {
            while let Some(answer) = caller.flush_during(&mut outgoing, answers_end.recv()).await {
                let answer = caller.flush_during(&mut outgoing, answer).await;
                if answer.is_err() {
                    caller.send(outgoing.flush()).await;
                }
                let answer = match answer {
                    Err(End::Overtaken | End::Isolated | End::ResponseLost) => break,
                    answer => answer.map_err(to_io)?,
                };
                if let Some((parts, mut rooms)) = answer {
                    let bytes = parts.iter().map(Bytes::len).sum();
                    if rooms.is_empty() && bytes > SMALL_CLAIM_BYTES {
                        rooms.push(handlers.service.budgets().key_responses.charge(&caller.account, bytes));
                    }
                    caller.responding(&handlers.service);
                    caller.send(write_unflushed(&mut outgoing, parts)).await;
                    drop(rooms);
                }
            }
            io::Result::Ok(())
        };
        tokio::select! {
            biased;
            ended = writing => ended?,
            () = reading => {}
            () = std::future::poll_fn(|context| caller.account.poll_closed(context)) => {}
            () = handlers.not_renewed() => {}
            () = handlers.offsets_overdue(caller) => {}
            () = handlers.service.stopped() => {}
        }
        read
    }
}

/// Awaits `next`, and sends the buffered responses unless it is ready at once.
pub(super) async fn flush_while_waiting<S: AsyncWrite + Unpin, T>(
    outgoing: &mut S,
    next: impl Future<Output = T>,
) -> io::Result<T> {
    let mut next = pin!(next);
    tokio::select! {
        biased;
        ready = &mut next => return Ok(ready),
        flushed = outgoing.flush() => flushed?,
    }
    Ok(next.await)
}

pub(super) fn to_io(end: impl Into<End>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, end.into())
}

/// The length of the next request; `None` if there is none.
pub(super) async fn next_len<S: AsyncRead + Unpin>(incoming: &mut S) -> io::Result<Option<usize>> {
    match timeout(IDLE_TIMEOUT, incoming.read_u32()).await {
        Ok(Ok(len)) if len as usize > KAFKA_PRODUCE_BYTES_MAX => Err(to_io(Malformed("it is too long"))),
        Ok(Ok(len)) => Ok(Some(len as usize)),
        Ok(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
        Ok(Err(error)) => Err(error),
        Err(_) => Ok(None),
    }
}

/// So many bytes.
pub(super) async fn read_whole<S: AsyncRead + Unpin>(incoming: &mut S, len: usize) -> io::Result<Bytes> {
    let mut whole = BytesMut::with_capacity(len);
    let mut incoming = incoming.take(len as u64);
    while whole.len() < len {
        if incoming.read_buf(&mut whole).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(whole.freeze())
}

/// Writes an answer behind its length. Its batches are not copied for that.
pub async fn write_parts<S: AsyncWrite + Unpin>(outgoing: &mut S, parts: Vec<Bytes>) -> io::Result<()> {
    write_unflushed(outgoing, parts).await?;
    outgoing.flush().await
}

async fn write_unflushed<S: AsyncWrite + Unpin>(outgoing: &mut S, parts: Vec<Bytes>) -> io::Result<()> {
    let len = (parts.iter().map(Bytes::len).sum::<usize>() as u32).to_be_bytes();
    let mut slices = vec![IoSlice::new(&len)];
    slices.extend(parts.iter().filter(|part| !part.is_empty()).map(|part| IoSlice::new(part)));
    let mut left = &mut slices[..];
    while !left.is_empty() {
        match outgoing.write_vectored(left).await? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            written => IoSlice::advance_slices(&mut left, written),
        }
    }
    Ok(())
}

impl Handlers {
    /// Reads and begins the next request. `None` if the client has gone while a Produce waited for its quota or memory.
    async fn take_request<'a, S: AsyncRead + Unpin>(
        &'a self,
        inbox: &mut Inbox<S>,
        len: usize,
        caller: &Arc<Caller>,
    ) -> io::Result<Option<BoxFuture<'a, Answer>>> {
        let mut patience = inbox.patience_of_next(len, caller).await?;
        let Some(allowed) = patience.await_quota(inbox, len).await else { return Ok(None) };
        if allowed.is_err() || len > KAFKA_REQUEST_BYTES_MAX {
            return self.begin_in_parts(inbox, len, caller, &mut patience).await;
        }
        let room = match patience.wait(inbox, self.room_for(patience.traffic(), len)).await {
            Some(Ok(room)) => room?,
            Some(Err(_)) => return self.begin_in_parts(inbox, len, caller, &mut patience).await,
            None => return Ok(None),
        };
        let request =
            timeout(BODY_TIMEOUT, read_whole(&mut caller.account.watch(&mut *inbox, Awaited::Request), len)).await??;
        let begun = self.begin(request, caller, Some(room), patience.deadline_to_submit(inbox));
        inbox.during(begun).await.map(Some).map_err(to_io)
    }

    /// Room for so much of a request, once there is some.
    pub(super) async fn room_for(&self, traffic: Traffic, len: usize) -> io::Result<Reservation> {
        let room = self.service.memory().room_for(traffic, len).await;
        room.map_err(|error| io::Error::new(io::ErrorKind::OutOfMemory, error.to_string()))
    }
}
