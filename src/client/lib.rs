//! The Rust client. It finds leaders, retries when that is safe, and reports for every other failure whether the
//! operation may have happened.
//!
//! A [`Client`] is a cheap handle. It sends requests directly to a partition's leader if it knows one, updates its
//! routes from each response, and falls back to the other servers. Every operation has a deadline. An operation that
//! *did not happen* is retried until then. One that *may have happened* is retried only if that is harmless: a read, or
//! an append in a producer session, which the log deduplicates. A [`Producer`] appends many records through pipelined
//! streams. A [`Subscription`] reads and follows a topic across reconnects, and returns each record once.
//! A [`LogTransaction`] appends to several partitions, all or nothing. A [`Worker`] takes jobs from a queue.
//!
//! The client decodes as little as possible: readers get batches as slices of the network buffer. It imports no
//! server code.

#![warn(missing_docs)]

#[cfg(not(madsim))]
mod access;
#[cfg(feature = "server")]
mod archives;
mod backlogs;
mod bookmark;
mod by_key;
mod calls;
mod catalog;
mod channel;
mod compaction;
#[doc(hidden)]
pub mod connections;
mod consumers;
mod discovery;
mod error;
mod fences;
#[cfg(not(madsim))]
mod greeting;
#[cfg(not(madsim))]
mod identity;
#[cfg(all(feature = "server", not(madsim)))]
#[doc(hidden)]
pub mod json_record;
mod keys;
// Users know it as `balsa::machine`. It is in this crate because `Client` has a method that opens one.
#[cfg(not(madsim))]
#[doc(hidden)]
pub mod machine;
mod maintenance;
mod mirrors;
mod nodes;
mod producer;
mod queues;
mod quotas;
#[cfg(not(madsim))]
mod receipts;
mod recovery;
#[cfg(all(feature = "server", not(madsim)))]
mod requeue;
mod retry;
#[cfg(all(feature = "server", not(madsim)))]
mod schemas;
mod silence;
mod subscription;
#[cfg(all(test, not(madsim)))]
mod tests;
#[cfg(not(madsim))]
mod tls;
mod topics;
mod transaction;
mod types;
mod verify;
#[cfg(all(feature = "views", not(madsim)))]
pub mod views;

pub use balsa_batch::{partition_of_key, Partitioner};
pub use bookmark::{Bookmark, BookmarkError};
pub use by_key::{IndexStatus, KeyConditions, KeyHistory, KeyReceipt, KeyRecord};
pub use catalog::{CatalogChange, CatalogWatch};
pub use compaction::{CompactionPass, CompactionSettings, CompactionStatus};
pub use consumers::{ConsumerGroup, GroupMember, GroupPosition, QueueStatus};
#[doc(hidden)]
pub use error::check_partition;
pub use error::{ClientError, Outcome, Reason};
pub use keys::{
    Campaign, Condition, Is, KeyEntry, KeyEvent, KeyPages, KeyRange, KeyWatch, Keys, KeysQuota, KeysRead, Lease, Lock,
    LockOptions, Operation, Outcome as KeyOutcome, Transacted, Transaction,
};
#[doc(hidden)]
pub use nodes::{JoinAnswer, JoinRequest};
pub use nodes::{Layout, NodeEntry, NodeMark, PlannedMove, PlannedMoves};
pub use producer::{Deliveries, Delivery, Outgoing, Producer, ProducerOptions, SessionChoice};
#[doc(hidden)]
pub use queues::Polled;
pub use queues::{Acknowledged, Job, Worker};
pub use quotas::{ClientQuota, QuotaEntity, QuotaKind, QuotaName};
#[cfg(not(madsim))]
pub use receipts::ReceiptState;
#[doc(hidden)]
pub use recovery::LogPiece;
#[cfg(all(feature = "server", not(madsim)))]
#[doc(hidden)]
pub use schemas::RegistryVerb;
pub use subscription::{Chunk, ReadFrom, Subscription, SubscriptionOptions};
#[cfg(not(madsim))]
pub use tls::{Tls, TlsError};
pub use topics::{NewTopic, Partition, Retention, Topic, TopicChange, TopicDefaults};
pub use transaction::{LogTransaction, TransactionStatus, TransactionalProducer};
pub use types::{
    AppendConditions, ClusterStatus, Leader, NodeState, NodeStatus, PartitionStatus, Receipt, Session, Tail,
};
pub use verify::{
    Finding, Verification, VerifiedPartition, VerifiedReplica, VerifyFinding, VerifyProgress, VerifyStep,
};

use balsa_batch as batch;
use balsa_common::ids::{Digest, Offset, Term, TimestampMs};
use balsa_common::limits::RECORDS_MESSAGE_BYTES_MAX;
use balsa_common::wire::{cluster_client::ClusterClient, log_client::LogClient, producers_client::ProducersClient};
use balsa_common::wire::{
    AppendRequest, CloseSessionRequest, Fence, OffsetForTimeRequest, OpenSessionRequest, StatusRequest, StatusResponse,
    TransferLeaderRequest, TrimRequest,
};
use balsa_net::tls::Connector;
use bytes::Bytes;
use calls::Repeat;
use channel::Channel;
use connections::Connections;
use retry::Jitter;
use std::sync::Arc;
use std::time::Duration;

/// How a client behaves.
#[derive(Clone, Debug)]
pub struct ClientOptions {
    /// Each operation ends after so long.
    pub timeout: Duration,
    /// Making one connection ends after so long.
    pub connect_timeout: Duration,
    /// While no server can be reached, or none of those that can serves and sees a majority, a single operation gives
    /// up after so long, if that is sooner.
    pub unreachable_timeout: Duration,
    /// An idempotent request that gets no response for this long is sent to another server, and the timeout triples. A
    /// request that cannot be retried keeps waiting, while the client asks the other servers for the current leader.
    pub attempt_timeout: Duration,
    /// Seed of the jitter in retries.
    pub seed: u64,
}

impl Default for ClientOptions {
    fn default() -> ClientOptions {
        ClientOptions {
            timeout: Duration::from_secs(30),
            connect_timeout: Duration::from_secs(2),
            unreachable_timeout: Duration::from_secs(3),
            attempt_timeout: Duration::from_secs(1),
            seed: rand::random(),
        }
    }
}

/// A handle to a cluster. Clones share connections and what was learned.
#[derive(Clone, Debug)]
pub struct Client {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    connections: Connections,
    options: ClientOptions,
    jitter: Jitter,
    idle_ids: transaction::IdleIds,
    idle_sessions: by_key::IdleSessions,
}

impl Client {
    /// A client of the cluster that `servers` (host:port each) belong to. Connections are made when first needed.
    ///
    /// # Errors
    /// If no server is given or an address cannot be used.
    pub fn connect(servers: Vec<String>, options: ClientOptions) -> Result<Client, ClientError> {
        Client::through(servers, options, None)
    }

    /// The same by TLS, with all servers.
    ///
    /// # Errors
    /// As [`Client::connect`].
    #[cfg(not(madsim))]
    pub fn connect_by_tls(servers: Vec<String>, options: ClientOptions, tls: &Tls) -> Result<Client, ClientError> {
        let connections = Connections::new(servers, options.connect_timeout, Some(tls.connector.clone()))?;
        Ok(Client::over(connections.authorized(tls.authorization.clone()), options))
    }

    /// The same, as nodes ask each other.
    #[doc(hidden)]
    pub fn through(
        servers: Vec<String>,
        options: ClientOptions,
        tls: Option<Connector>,
    ) -> Result<Client, ClientError> {
        Ok(Client::over(Connections::new(servers, options.connect_timeout, tls)?, options))
    }

    fn over(connections: Connections, options: ClientOptions) -> Client {
        let jitter = Jitter::new(options.seed);
        Client {
            shared: Arc::new(Shared {
                connections,
                options,
                jitter,
                idle_ids: Default::default(),
                idle_sessions: Default::default(),
            }),
        }
    }

    /// What this client was told to do.
    #[must_use]
    pub fn options(&self) -> &ClientOptions {
        &self.shared.options
    }

    /// Appends one batch, as [`batch::BatchBuilder`] makes it. If the batch belongs to a session it is tried again
    /// whatever happens; otherwise only while it is known not to have happened.
    ///
    /// # Errors
    /// Whatever the server refuses; an outcome of *may have happened* if the answer was lost.
    pub async fn append(
        &self,
        topic: &str,
        partition: u32,
        batch: Bytes,
        conditions: &AppendConditions,
    ) -> Result<Receipt, ClientError> {
        let in_session = batch::peek(&batch).is_some_and(|summary| summary.producer().is_some());
        let unconditional = conditions.expected_offset.is_none();
        let repeat = if in_session && unconditional { Repeat::Harmless } else { Repeat::Harmful };
        let request = AppendRequest {
            topic: topic.to_string(),
            partition,
            batch,
            expected_offset: conditions.expected_offset.map(|offset| offset.0),
            fence: conditions.fence.clone().map(|(name, token)| Fence { name, token }),
            input_digest: None,
        };
        let call = |channel, request| async move { log_client(channel).append(request).await };
        // Repeating it was harmless; whether it was done at all still matters to the caller.
        let receipt = self.call(Some((topic, partition)), repeat, request, call).await?;
        self.learn(topic, partition, receipt.leader.as_ref());
        Receipt::from_wire(receipt, topic, partition)
    }

    /// Start and tail of a partition. Linearizable, unless `stale` asks for what the answering node knows by itself.
    ///
    /// # Errors
    /// Whatever the server refuses; never *may have happened*.
    pub async fn tail(&self, topic: &str, partition: u32, stale: bool) -> Result<Tail, ClientError> {
        Ok(Tail::from(&self.ask_tail((topic, partition), stale, None).await?))
    }

    /// The first offset whose log timestamp is at or after `time`; the tail if nothing is that young.
    ///
    /// # Errors
    /// Whatever the server refuses; never *may have happened*.
    pub async fn offset_for_time(&self, topic: &str, partition: u32, time: TimestampMs) -> Result<Offset, ClientError> {
        let request = OffsetForTimeRequest { topic: topic.to_string(), partition, time_ms: time.0 };
        let call = |channel, request| async move { log_client(channel).offset_for_time(request).await };
        let answer = self.ask(Some((topic, partition)), request, call).await?;
        Ok(Offset(answer.offset))
    }

    /// Advances the start of a partition to `offset`; earlier records can no longer be read. Returns the start offset,
    /// which is higher if the partition was already trimmed further.
    ///
    /// # Errors
    /// If the server refuses, in particular if the partition ends below `offset`.
    pub async fn trim(&self, topic: &str, partition: u32, offset: Offset) -> Result<Offset, ClientError> {
        let request = TrimRequest { topic: topic.to_string(), partition, offset: offset.0 };
        let call = |channel, request| async move { log_client(channel).trim(request).await };
        let answer = self.call(Some((topic, partition)), Repeat::Harmless, request, call).await?;
        Ok(Offset(answer.start))
    }

    /// Like [`Client::trim`]. It also closes the named producer sessions that have no record left, so that
    /// their names start over.
    ///
    /// # Errors
    /// As for [`Client::trim`].
    pub async fn purge(&self, topic: &str, partition: u32, offset: Offset) -> Result<Offset, ClientError> {
        self.trim_with(connections::PURGE_HEADER, topic, partition, offset).await
    }

    /// Like [`Client::trim`], but refused if a replica's disk is full and only a larger trim would free space there.
    #[doc(hidden)]
    pub async fn trim_unless_futile(&self, topic: &str, partition: u32, offset: Offset) -> Result<Offset, ClientError> {
        self.trim_with(connections::FREE_SPACE_HEADER, topic, partition, offset).await
    }

    async fn trim_with(
        &self,
        header: &'static str,
        topic: &str,
        partition: u32,
        offset: Offset,
    ) -> Result<Offset, ClientError> {
        let request = TrimRequest { topic: topic.to_string(), partition, offset: offset.0 };
        let call = |channel, request| async move {
            let mut request = tonic::Request::new(request);
            request.metadata_mut().insert(header, tonic::metadata::MetadataValue::from_static("1"));
            log_client(channel).trim(request).await
        };
        let answer = self.call(Some((topic, partition)), Repeat::Harmless, request, call).await?;
        Ok(Offset(answer.start))
    }

    /// Opens a producer session in one partition. Reopening a name raises its epoch, which fences off the previous
    /// holder, and keeps its sequence numbers. An empty name opens a new session each time.
    ///
    /// # Errors
    /// If the server refuses. An open that may have happened leaves at most a session that expires unused.
    pub async fn open_session(&self, topic: &str, partition: u32, name: &str) -> Result<Session, ClientError> {
        let request = OpenSessionRequest { topic: topic.to_string(), partition, name: name.to_string() };
        let call = |channel, request| async move { ProducersClient::new(channel).open_session(request).await };
        let answer = self.call(Some((topic, partition)), Repeat::Harmless, request, call).await?;
        let epoch = u16::try_from(answer.epoch).ok().filter(|epoch| *epoch <= i16::MAX as u16);
        let Some(epoch) = epoch else {
            let what =
                format!("producer session {name:?} has epoch {}; the maximum in a batch is {}", answer.epoch, i16::MAX);
            return Err(ClientError::BadAnswer { address: topic.to_string(), what, outcome: Outcome::MayHaveHappened });
        };
        Ok(Session {
            producer_id: answer.producer_id,
            epoch,
            next_sequence: answer.next_sequence,
            records: answer.records,
            window_batches: answer.window_batches.max(1),
            expires_after_ms: answer.expires_after_ms,
            input_digest: answer.input_digest,
        })
    }

    /// Forgets a session, so that its place in the partition is free at once. Late repetitions of its batches are
    /// refused.
    ///
    /// # Errors
    /// Whatever the server refuses. A session that stays open expires by itself.
    pub async fn close_session(&self, topic: &str, partition: u32, session: &Session) -> Result<(), ClientError> {
        let (producer_id, epoch) = (session.producer_id, u32::from(session.epoch));
        let request = CloseSessionRequest { topic: topic.to_string(), partition, producer_id, epoch };
        let call = |channel, request| async move { ProducersClient::new(channel).close_session(request).await };
        self.call(Some((topic, partition)), Repeat::Harmless, request, call).await.map(|_| ())
    }

    /// Nodes, partitions, leaders and tails, as any node that answers sees them.
    ///
    /// # Errors
    /// If no server answers.
    pub async fn status(&self, local_only: bool) -> Result<ClusterStatus, ClientError> {
        Ok(self.ask_status(StatusRequest { local_only, ..Default::default() }).await?.into())
    }

    /// What one node sees without asking others; only the nodes, if the caller wants or may see no more.
    #[cfg(all(feature = "server", not(madsim)))]
    #[doc(hidden)]
    pub async fn own_view(&self, nodes_only: bool) -> Result<ClusterStatus, ClientError> {
        if !nodes_only {
            match self.status(true).await {
                Err(error) if error.is_denied() => {}
                status => return status,
            }
        }
        Ok(self.ask_status(StatusRequest { local_only: true, nodes_only: true, ..Default::default() }).await?.into())
    }

    /// The nodes, and what they have used; of partitions nothing, not even how many each leads.
    ///
    /// # Errors
    /// If no server answers.
    pub async fn nodes(&self) -> Result<Vec<NodeStatus>, ClientError> {
        Ok(ClusterStatus::from(self.ask_status(StatusRequest { nodes_only: true, ..Default::default() }).await?).nodes)
    }

    /// Each node, and what it says of its TLS if it answers.
    #[cfg(not(madsim))]
    #[doc(hidden)]
    pub async fn tls_of_nodes(&self) -> Result<Vec<(u32, Option<balsa_common::wire::NodeTls>)>, ClientError> {
        let answer = self.whole_status(StatusRequest::default()).await?;
        let of = |node: u32| answer.tls.iter().find(|told| told.node == node).cloned();
        Ok(answer.nodes.iter().map(|node| (node.id, of(node.id))).collect())
    }

    async fn whole_status(&self, request: StatusRequest) -> Result<StatusResponse, ClientError> {
        let call = |channel, request| async move {
            ClusterClient::new(channel).max_decoding_message_size(STATUS_BYTES_MAX).status(request).await
        };
        self.ask(None, request, call).await
    }

    /// The full response. The client remembers the addresses in it.
    #[doc(hidden)]
    pub async fn ask_status(&self, request: StatusRequest) -> Result<StatusResponse, ClientError> {
        let status = self.whole_status(request).await?;
        for node in &status.nodes {
            self.shared.connections.learn_server(&node.address);
        }
        Ok(status)
    }

    /// Asks a partition's leader to hand over to the replica on another node.
    ///
    /// # Errors
    /// Whatever the server refuses.
    pub async fn transfer_leader(&self, topic: &str, partition: u32, to_node: u32) -> Result<(), ClientError> {
        let request = TransferLeaderRequest { topic: topic.to_string(), partition, to_node };
        let call = |channel, request| async move { ClusterClient::new(channel).transfer_leader(request).await };
        self.call(Some((topic, partition)), Repeat::Harmless, request, call).await.map(|_| ())
    }

    fn learn(&self, topic: &str, partition: u32, leader: Option<&balsa_common::wire::Leader>) {
        if let Some(leader) = leader.and_then(Leader::from_wire) {
            self.shared.connections.learn_leader(topic, partition, &leader);
        }
    }
}

/// Room for the status of a cluster with as many partitions as there may be.
const STATUS_BYTES_MAX: usize = 64 << 20;

impl Receipt {
    fn from_wire(receipt: balsa_common::wire::Receipt, topic: &str, partition: u32) -> Result<Receipt, ClientError> {
        let Some(hash) = Digest::from_slice(&receipt.hash) else {
            let what = format!("receipt for {topic}/{partition} has a hash of {} bytes, not 32", receipt.hash.len());
            let (address, outcome) = (topic.to_string(), Outcome::MayHaveHappened);
            return Err(ClientError::BadAnswer { address, what, outcome });
        };
        Ok(Receipt {
            partition,
            offset: Offset(receipt.offset),
            count: receipt.count,
            term: Term(receipt.term),
            hash,
            timestamp: TimestampMs(receipt.timestamp_ms),
            repeated: receipt.repeated_append,
        })
    }
}

/// The client of the service that holds records, with room for its batches.
/// Two clients may have the same seed, but must never share a session.
fn unseeded_id() -> u128 {
    rand::random()
}

fn log_client(channel: Channel) -> LogClient<Channel> {
    LogClient::new(channel)
        .max_decoding_message_size(RECORDS_MESSAGE_BYTES_MAX)
        .max_encoding_message_size(RECORDS_MESSAGE_BYTES_MAX)
}

#[cfg(all(test, not(madsim)))]
#[path = "../../tests/support/stand_in/mod.rs"]
mod stand_in;
