//! One Kafka request: parses its header, passes it to the handler for its API key, and encodes the response.

use super::{Answer, Caller, End};
use crate::apis::{self, Api};
use crate::client_side::Asked;
use crate::codec::{Field, Malformed, Reader, Writer};
use crate::delayed::Age;
use crate::errors::{is_clients_fault, UNSUPPORTED_VERSION};
use crate::memory::RequestMemory;
use crate::messages::{ApiVersionsResponse, FetchRequest, ProduceRequest, ProduceResponse, ShareFetchRequest};
use crate::produce::{self, NO_ACKS};
use crate::Handlers;
use balsa_budget::{OpenCall, Reservation};
use balsa_common::ids::{GroupId, Term};
use balsa_common::injected;
use balsa_server::service::CatalogRead;
use bytes::{Buf, Bytes};
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use tokio::time::Instant;

/// So much of the name that a client gives itself goes into the log.
const CLIENT_TOLD_CHARS: usize = 100;

/// What stands before every request.
pub struct Header {
    pub api: &'static Api,
    pub version: i16,
    /// The client id, without its fence.
    pub client: String,
    /// The whole client id, if it has a fence.
    pub(crate) fenced_id: Option<String>,
    correlation: i32,
    pub(crate) caller: Arc<Caller>,
    pub(crate) age: Age,
    pub(crate) memory: Mutex<RequestMemory>,
    pub(crate) catalog_read: CatalogRead,
    _call: OpenCall,
}

/// A request of a kind or in a version that is not offered.
#[derive(Debug)]
pub(crate) struct NotServed {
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

impl Header {
    pub(crate) fn read(request: &mut Bytes, caller: &Arc<Caller>) -> Result<Result<Header, NotServed>, Malformed> {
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
        let (client, fenced_id) = match crate::client_id::split(&id) {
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

    pub(crate) fn body<T: Field>(&self, body: Bytes) -> Result<T, End> {
        self.measured_body(body).map(|(request, _)| request)
    }

    /// The same, with [`Reader::element_bytes`].
    pub(crate) fn measured_body<T: Field>(&self, body: Bytes) -> Result<(T, usize), End> {
        let mut fields = Reader::new(body, self.version, self.api.is_flexible(self.version));
        let request = T::read(&mut fields).map_err(|why| End::Unreadable { request: self.request_name(), why })?;
        Ok((request, fields.element_bytes()))
    }

    pub(crate) fn request_name(&self) -> String {
        format!("{} version {}", apis::name(self.api.key), self.version)
    }

    /// For another request of this kind and version, and its answer.
    pub fn asked(&self) -> Asked<'_> {
        let client = self.fenced_id.as_ref().unwrap_or(&self.client);
        Asked { api: self.api, version: self.version, correlation: self.correlation, client }
    }

    pub(crate) fn leader_terms(&self) -> MutexGuard<'_, BTreeMap<GroupId, Term>> {
        self.caller.leader_terms.lock()
    }

    pub(crate) fn answer(&self, message: &impl Field, rooms: Vec<Reservation>) -> Answer {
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
    pub(crate) fn produced(&self, mut response: ProduceResponse, wants_answer: bool) -> Answer {
        self.caller.retries.lock().correct(&mut response);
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
    /// Returns `code`, and logs `reason` if the client has to change: most answers have no room for it, and few clients show it.
    pub(crate) fn refuse(&self, header: &Header, code: i16, reason: &dyn fmt::Display) -> i16 {
        if is_clients_fault(code) {
            self.log_refusal(header, reason);
        }
        code
    }

    pub(crate) fn log_refusal(&self, header: &Header, reason: &dyn fmt::Display) {
        let client: String = header.client.chars().take(CLIENT_TOLD_CHARS).collect();
        self.service.monitoring().log_refusal((&header.caller.host, &client), &header.request_name(), reason);
    }

    /// Takes a request. What is to be in order with the next one is done now, the rest by the returned future.
    pub(crate) async fn begin<'a>(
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
