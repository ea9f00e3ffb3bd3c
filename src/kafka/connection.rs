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
//! `gone` says what still happens after the client has closed the connection.

use super::apis::{self, Api};
use super::client_side::Asked;
use super::codec::{Field, Malformed, Reader, Writer};
use super::delayed::{Age, DelayGuard};
use super::errors::{is_clients_fault, UNSUPPORTED_VERSION};
use super::fetch_session::FetchSession;
use super::inbox::Inbox;
use super::memory::RequestMemory;
use super::messages::{ApiVersionsResponse, FetchRequest, ProduceRequest, ProduceResponse, ShareFetchRequest};
use super::one_address::{self, Others};
use super::produce::{self, NO_ACKS};
use super::renewal::Renewal;
use super::retries::{FirstBatches, Retries};
use super::stuck_offsets::AwaitedOffsets;
use super::{ConnectionSessions, Handlers, Kafka, KafkaOptions};
use balsa_common::access::Kind;
use balsa_common::ids::{GroupId, Term};
use balsa_common::limits::{KAFKA_PRODUCE_BYTES_MAX, KAFKA_REQUEST_BYTES_MAX};
use balsa_common::{injected, watch};
use balsa_server::arrival::Arrival;
use balsa_server::budget::{Account, Awaited, OpenCall, SMALL_CLAIM_BYTES};
use balsa_server::service::{CatalogRead, QuotaShare, ReadRoutes, Reservation, Service, ServiceError, Traffic};
use bytes::{Buf, Bytes, BytesMut};
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::io::{self, IoSlice};
use std::pin::pin;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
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

/// So much of the name that a client gives itself goes into the log.
const CLIENT_TOLD_CHARS: usize = 100;

/// What stands before every request.
pub struct Header {
    pub api: &'static Api,
    pub version: i16,
    /// The client id, without its fence.
    pub client: String,
    /// The whole client id, if it has a fence.
    pub(super) fenced_id: Option<String>,
    correlation: i32,
    pub(super) caller: Arc<Caller>,
    pub(super) age: Age,
    pub(super) memory: Mutex<RequestMemory>,
    pub(super) catalog_read: CatalogRead,
    _call: OpenCall,
}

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

/// A request of a kind or in a version that is not offered.
#[derive(Debug)]
pub(super) struct NotServed {
    key: i16,
    version: i16,
    correlation: i32,
    /// What the client's program calls itself; empty if it does not say.
    client: String,
}

impl fmt::Display for NotServed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} version {} is not supported", apis::name(self.key), self.version)?;
        if let Some(Api { versions, .. }) = Api::of(self.key) {
            write!(f, " (supported: {} to {})", versions.start(), versions.end())?;
        }
        match self.client.is_empty() {
            true => Ok(()),
            false => write!(f, "; client id {:?}", self.client),
        }
    }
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

impl Header {
    pub(super) fn read(request: &mut Bytes, caller: &Arc<Caller>) -> Result<Result<Header, NotServed>, Malformed> {
        if request.len() < 8 {
            return Err(Malformed("it is too short"));
        }
        let (key, version, correlation) = (request.get_i16(), request.get_i16(), request.get_i32());
        // The client's name has a length of two bytes in all versions.
        let mut fields = Reader::new(std::mem::take(request), version, false);
        let client = Option::<String>::read(&mut fields).map(Option::unwrap_or_default);
        let Some(api) = Api::of(key).filter(|api| api.versions.contains(&version)) else {
            let client = client.unwrap_or_default().chars().take(CLIENT_TOLD_CHARS).collect();
            return Ok(Err(NotServed { key, version, correlation, client }));
        };
        let id = client?;
        let (client, fenced_id) = match super::client_id::split(&id) {
            Some((name, _)) => (name.to_owned(), Some(id)),
            None => (id, None),
        };
        let mut tagged = Reader::new(fields.rest(), version, api.is_flexible(version));
        tagged.skip_tagged()?;
        *request = tagged.rest();
        let _call = caller.account.begin_call("kafka", &client);
        if caller.account.is_excess() {
            caller.account.close(); // Kafka has no error for this, and its clients try another node
        }
        Ok(Ok(Header {
            _call,
            api,
            version,
            client,
            fenced_id,
            correlation,
            caller: caller.clone(),
            age: caller.delays.arrived(key, version),
            memory: Mutex::default(),
            catalog_read: CatalogRead::default(),
        }))
    }

    pub(super) fn body<T: Field>(&self, body: Bytes) -> Result<T, End> {
        self.measured_body(body).map(|(request, _)| request)
    }

    /// The same, with [`Reader::element_bytes`].
    pub(super) fn measured_body<T: Field>(&self, body: Bytes) -> Result<(T, usize), End> {
        let mut fields = Reader::new(body, self.version, self.api.is_flexible(self.version));
        let request = T::read(&mut fields).map_err(|why| End::Unreadable { request: self.request_name(), why })?;
        Ok((request, fields.element_bytes()))
    }

    pub(super) fn request_name(&self) -> String {
        format!("{} version {}", apis::name(self.api.key), self.version)
    }

    /// For another request of this kind and version, and its answer.
    pub fn asked(&self) -> Asked<'_> {
        let client = self.fenced_id.as_ref().unwrap_or(&self.client);
        Asked { api: self.api, version: self.version, correlation: self.correlation, client }
    }

    pub(crate) fn leader_terms(&self) -> MutexGuard<'_, BTreeMap<GroupId, Term>> {
        self.caller.leader_terms.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn answer(&self, message: &impl Field, rooms: Vec<Reservation>) -> Answer {
        let is_flexible = self.api.is_flexible(self.version);
        let mut into = Writer::new(self.version, is_flexible);
        self.correlation.write(&mut into);
        // A client that knows no version yet must be able to read it.
        if self.api.key != apis::API_VERSIONS {
            into.no_tagged();
        }
        message.write(&mut into);
        Ok(Some((into.finish(), rooms)))
    }

    /// The answer to a request to produce, if one is wanted.
    pub(super) fn produced(&self, mut response: ProduceResponse, wants_answer: bool) -> Answer {
        self.caller.retries.lock().unwrap_or_else(PoisonError::into_inner).correct(&mut response);
        response.throttle_time_ms = self.produce_throttle_ms();
        let is_committed = || !self.caller.others.is_forwarded() && produce::refusal(&response).is_none();
        if injected::is_losing_responses() && wants_answer && is_committed() && injected::takes_response() {
            return Err(End::ResponseLost);
        }
        match produce::refusal(&response).filter(|_| !wants_answer) {
            Some(refused) => Err(End::Unheard(refused.error_message.clone().unwrap_or_default())),
            None if wants_answer => self.answer(&response, Vec::new()),
            None => Ok(None),
        }
    }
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

    /// Returns `code`, and logs `reason` if the client has to change: most answers have no room for it, and few clients show it.
    pub(super) fn refuse(&self, header: &Header, code: i16, reason: &dyn fmt::Display) -> i16 {
        if is_clients_fault(code) {
            self.log_refusal(header, reason);
        }
        code
    }

    pub(super) fn log_refusal(&self, header: &Header, reason: &dyn fmt::Display) {
        let client: String = header.client.chars().take(CLIENT_TOLD_CHARS).collect();
        self.service.monitoring().log_refusal((&header.caller.host, &client), &header.request_name(), reason);
    }

    /// Takes a request. What is to be in order with the next one is done now, the rest by the returned future.
    pub(super) async fn begin<'a>(
        &'a self,
        mut request: Bytes,
        client: &Arc<Caller>,
        room: Option<Reservation>,
        deadline: Option<Instant>,
    ) -> Result<BoxFuture<'a, Answer>, End> {
        let whole = request.clone();
        let header = match Header::read(&mut request, client)? {
            Ok(header) => header,
            Err(NotServed { key: apis::API_VERSIONS, correlation, .. }) => {
                let api = Api::of(apis::API_VERSIONS).expect("it is served");
                let api_keys = vec![api.to_wire()];
                let refused = ApiVersionsResponse { error_code: UNSUPPORTED_VERSION, api_keys, throttle_time_ms: 0 };
                let header = Header {
                    api,
                    version: 0,
                    client: String::new(),
                    fenced_id: None,
                    correlation,
                    caller: client.clone(),
                    age: Age::Unknown,
                    memory: Mutex::default(),
                    catalog_read: CatalogRead::default(),
                    _call: client.account.begin_call("kafka", ""),
                };
                return Ok(Box::pin(std::future::ready(header.answer(&refused, Vec::new()))));
            }
            Err(not_served) => return Err(End::NotServed(not_served)),
        };
        if header.api.key == apis::PRODUCE {
            let request: ProduceRequest = header.body(request)?;
            let wants_answer = request.acks != NO_ACKS;
            let outcome = self.produce(&header, request, deadline).await?;
            return Ok(Box::pin(async move {
                let answer = outcome.await;
                drop(room);
                header.produced(answer, wants_answer)
            }));
        }
        Ok(Box::pin(async move {
            let answering = pin!(async {
                match self.forwarded_answer(&header, whole, &request).await {
                    Some(answer) => Ok(Some((vec![answer], Vec::new()))),
                    None => self.answer(&header, request.clone()).await,
                }
            });
            let answer: Answer = tokio::select! {
                biased;
                answer = answering => answer,
                () = header.abandoned() => Ok(None),
            };
            if apis::OF_TRANSACTIONS.contains(&header.api.key) {
                header.caller.delays.order.responding(&self.service);
                self.track_offsets(&header, &request);
            }
            drop(room);
            answer
        }))
    }

    async fn answer(&self, header: &Header, body: Bytes) -> Answer {
        macro_rules! answer {
            ($handler:ident) => {
                header.answer(&self.$handler(header, self.decode(header, body)?).await, Vec::new())
            };
            ($handler:ident?) => {{
                let response = self.$handler(header, self.decode(header, body)?).await?;
                header.answer(&response, Vec::new())
            }};
            (lookup $handler:ident) => {{
                let response = self.$handler(header, self.decode(header, body)?).await;
                header.answer(&self.unless_isolated(header, response)?, Vec::new())
            }};
        }
        match header.api.key {
            apis::FETCH => {
                let mut request: FetchRequest = self.decode(header, body)?;
                self.limit_wait(&mut request.max_wait_ms);
                let (fetched, rooms) = self.fetch_in_session(header, request).await;
                header.answer(&fetched, rooms)
            }
            apis::SHARE_FETCH => {
                let mut request: ShareFetchRequest = self.decode(header, body)?;
                self.limit_wait(&mut request.max_wait_ms);
                let (fetched, rooms) = self.share_fetch(header, request).await;
                header.answer(&fetched, rooms)
            }
            apis::LIST_OFFSETS => answer!(list_offsets?),
            apis::METADATA => answer!(lookup metadata),
            apis::OFFSET_COMMIT => answer!(offset_commit),
            apis::OFFSET_FETCH => answer!(offset_fetch?),
            apis::FIND_COORDINATOR => answer!(lookup find_coordinator),
            apis::JOIN_GROUP => answer!(join_group),
            apis::HEARTBEAT => answer!(heartbeat),
            apis::LEAVE_GROUP => answer!(leave_group),
            apis::SYNC_GROUP => answer!(sync_group),
            apis::DESCRIBE_GROUPS => answer!(describe_groups?),
            apis::CONSUMER_GROUP_HEARTBEAT => answer!(consumer_group_heartbeat),
            apis::CONSUMER_GROUP_DESCRIBE => answer!(consumer_group_describe?),
            apis::LIST_CONFIG_RESOURCES => answer!(list_config_resources),
            apis::DESCRIBE_TOPIC_PARTITIONS => answer!(describe_topic_partitions),
            apis::SHARE_GROUP_HEARTBEAT => answer!(share_group_heartbeat),
            apis::SHARE_GROUP_DESCRIBE => answer!(share_group_describe?),
            apis::SHARE_ACKNOWLEDGE => answer!(share_acknowledge),
            apis::DESCRIBE_SHARE_GROUP_OFFSETS => answer!(describe_share_group_offsets?),
            apis::ALTER_SHARE_GROUP_OFFSETS => answer!(alter_share_group_offsets),
            apis::DELETE_SHARE_GROUP_OFFSETS => answer!(delete_share_group_offsets),
            apis::LIST_GROUPS => answer!(list_groups),
            apis::API_VERSIONS => answer!(api_versions),
            apis::CREATE_TOPICS => answer!(create_topics?),
            apis::DELETE_TOPICS => answer!(delete_topics),
            apis::DELETE_RECORDS => answer!(delete_records?),
            apis::INIT_PRODUCER_ID => answer!(init_producer_id),
            apis::OFFSET_FOR_LEADER_EPOCH => answer!(epoch_ends?),
            apis::ADD_PARTITIONS_TO_TXN => answer!(add_partitions_to_txn?),
            apis::ADD_OFFSETS_TO_TXN => answer!(add_offsets_to_txn?),
            apis::END_TXN => answer!(end_txn?),
            apis::TXN_OFFSET_COMMIT => answer!(txn_offset_commit?),
            apis::WRITE_TXN_MARKERS => answer!(write_txn_markers),
            apis::DESCRIBE_PRODUCERS => answer!(describe_producers?),
            apis::DESCRIBE_TRANSACTIONS => answer!(describe_transactions?),
            apis::LIST_TRANSACTIONS => answer!(list_transactions),
            apis::DESCRIBE_CONFIGS => answer!(describe_configs?),
            apis::ALTER_CONFIGS => answer!(alter_configs),
            apis::ALTER_REPLICA_LOG_DIRS => answer!(alter_log_dirs),
            apis::DESCRIBE_LOG_DIRS => answer!(describe_log_dirs),
            apis::ELECT_LEADERS => answer!(elect_leaders),
            apis::ALTER_PARTITION_REASSIGNMENTS => answer!(alter_reassignments),
            apis::LIST_PARTITION_REASSIGNMENTS => answer!(list_reassignments),
            apis::DESCRIBE_QUORUM => answer!(describe_quorum),
            apis::CREATE_PARTITIONS => answer!(create_partitions),
            apis::DELETE_GROUPS => answer!(delete_groups),
            apis::INCREMENTAL_ALTER_CONFIGS => answer!(incremental_alter_configs),
            apis::OFFSET_DELETE => answer!(offset_delete),
            apis::DESCRIBE_CLUSTER => answer!(describe_cluster),
            apis::SASL_HANDSHAKE => answer!(late_handshake),
            apis::SASL_AUTHENTICATE => answer!(late_authenticate?),
            apis::DESCRIBE_ACLS => answer!(describe_acls),
            apis::CREATE_ACLS => answer!(create_acls),
            apis::DELETE_ACLS => answer!(delete_acls),
            apis::DESCRIBE_CLIENT_QUOTAS => answer!(describe_quotas),
            apis::ALTER_CLIENT_QUOTAS => answer!(alter_quotas),
            apis::DESCRIBE_USER_SCRAM_CREDENTIALS => answer!(describe_credentials),
            apis::ALTER_USER_SCRAM_CREDENTIALS => answer!(alter_credentials),
            _ => Err(Malformed("its API key is not supported").into()),
        }
    }
}
