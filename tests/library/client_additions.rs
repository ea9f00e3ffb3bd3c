//! What releases 0.2.0 to 0.5.0 added to `balsa::client`, without `views`. It is only compiled.

use balsa::client::*;
use balsa::ids::{GroupId, LogIndex, NodeId, Offset, TimestampMs};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::ops::Range;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

type Result<T> = std::result::Result<T, ClientError>;

// ---- connections and errors ------------------------------------------------------------------------------------------

implement! {
    Tls: Clone Debug;
    TlsError: Clone Debug Display Error;
}
const _: fn(&[u8]) -> std::result::Result<Tls, TlsError> = Tls::trusting;
const _: fn(&[u8], &[u8], &[u8]) -> std::result::Result<Tls, TlsError> = Tls::with_certificate;
const _: fn(Tls, &str, &str) -> std::result::Result<Tls, TlsError> = Tls::with_password;
const _: fn(Tls, &str) -> std::result::Result<Tls, TlsError> = Tls::with_token;
const _: fn(Tls, fn(bool) -> std::result::Result<std::sync::Arc<str>, String>) -> Tls = Tls::with_token_source;
const _: fn(Vec<String>, ClientOptions, &Tls) -> Result<Client> = Client::connect_by_tls;
const _: fn(&Client, &str) -> Result<Client> = Client::with_client_id;
const _: fn(&ClientError) -> bool = ClientError::is_unauthenticated;
const _: fn(&ClientError) -> bool = ClientError::is_denied;

// ---- topics, retention and compaction --------------------------------------------------------------------------------

open_structs! {
    Retention: Clone Copy PartialEq Eq Debug Default { age_ms: Option<u64>, bytes: Option<u64> }
    TopicDefaults: Clone Copy PartialEq Eq Debug Default { create_topics: Option<bool>, topic_partitions: Option<u32> }
    CompactionSettings: Clone Copy PartialEq Debug Default {
        enabled: Option<bool>, tombstone_retention_ms: Option<u64>, lag_ms_min: Option<u64>, lag_ms_max: Option<u64>,
        dirty_ratio_min: Option<f64>,
    }
    CompactionStatus: Clone PartialEq Eq Debug {
        enabled: bool, group: GroupId, start: Offset, tail: Offset, cleaned_up_to: Offset,
        remaining: Option<Range<Offset>>, last_pass: Option<CompactionPass>, saved_bytes: u64, requested: u64,
        served: u64, stuck: Option<String>,
    }
    CompactionPass: Clone Copy PartialEq Eq Debug { through: Offset, finished: TimestampMs, took_ms: u64 }
}
const _: u64 = CompactionSettings::UNLIMITED_MS;
const _: fn(bool) -> CompactionSettings = CompactionSettings::enabled;
futures! {
    Client::topic_defaults(&Client, TopicDefaults) -> Result<TopicDefaults>;
    Client::create_topic_kept(&Client, &str, &NewTopic, Retention) -> Result<Topic>;
    Client::retention(&Client, &str) -> Result<Retention>;
    Client::set_retention(&Client, &str, Retention) -> Result<()>;
    Client::force_delete_topic(&Client, &str) -> Result<()>;
    Client::trim(&Client, &str, u32, Offset) -> Result<Offset>;
    Client::create_topic_with_compaction(&Client, &str, &NewTopic, CompactionSettings, Retention) -> Result<Topic>;
    Client::compaction_settings(&Client, &str) -> Result<Option<CompactionSettings>>;
    Client::set_compaction(&Client, &str, CompactionSettings, Option<Retention>) -> Result<()>;
    Client::request_compaction(&Client, &str, u32) -> Result<u64>;
    Client::compaction_status(&Client, &str, u32) -> Result<CompactionStatus>;
}

// ---- producers, subscriptions and bookmarks --------------------------------------------------------------------------

implement! {
    Bookmark: Clone Copy PartialEq Eq Debug Default Display;
    BookmarkError: Clone PartialEq Eq Debug Display Error;
}
const _: fn(Offset) -> Bookmark = Bookmark::at;
const _: fn(&Bookmark) -> Offset = Bookmark::offset;
const _: fn(&str) -> std::result::Result<Bookmark, BookmarkError> = Bookmark::from_str;
const _: fn(&Subscription, u32) -> Option<Bookmark> = Subscription::bookmark;
const _: fn(&Producer) -> u64 = Producer::throttle_notices;
futures! {
    Producer::open_fenced(&Client, &str, ProducerOptions, Option<(String, u64)>) -> Result<(Producer, Deliveries)>;
    Subscription::open_sparse(&Client, &str, SubscriptionOptions) -> Result<Subscription>;
    Subscription::resume(&Client, &str, SubscriptionOptions, BTreeMap<u32, Bookmark>) -> Result<Subscription>;
}

// ---- transactions ----------------------------------------------------------------------------------------------------

open_structs! {
    TransactionStatus: Clone PartialEq Eq Debug {
        id: String, state: String, producer_id: u64, epoch: u32, timeout: Duration, age: Option<Duration>,
        partitions: Vec<(String, u32)>, consumer_groups: Vec<String>,
    }
}
implement! {
    LogTransaction: Debug;
    TransactionalProducer: Debug;
}
const _: fn(&LogTransaction) -> &str = LogTransaction::id;
futures! {
    Client::transaction(&Client) -> Result<LogTransaction>;
    Client::transaction_with_timeout(&Client, Duration) -> Result<LogTransaction>;
    Client::transactional_producer(&Client, &str, Duration) -> Result<TransactionalProducer>;
    Client::list_transactions(&Client, bool) -> Result<Vec<TransactionStatus>>;
    Client::describe_transaction(&Client, &str) -> Result<Option<TransactionStatus>>;
    Client::abort_transaction(&Client, &str) -> Result<bool>;
    Client::stable_offset(&Client, &str, u32, bool) -> Result<Offset>;
    TransactionalProducer::transaction(&mut TransactionalProducer) -> Result<LogTransaction>;
    LogTransaction::append(&mut LogTransaction, &str, Outgoing<'_>) -> Result<()>;
    LogTransaction::append_batch(&mut LogTransaction, &str, u32, Bytes) -> Result<Receipt>;
    LogTransaction::flush(&mut LogTransaction) -> Result<()>;
    LogTransaction::commit_offsets(&mut LogTransaction, &str, &[GroupPosition]) -> Result<()>;
    LogTransaction::commit(LogTransaction) -> Result<()>;
    LogTransaction::abort(LogTransaction) -> Result<()>;
}

// ---- consumer groups and queues --------------------------------------------------------------------------------------

structs! {
    GroupPosition: Clone PartialEq Eq Debug { topic: String, partition: u32, offset: Offset }
}
open_structs! {
    ConsumerGroup: Clone PartialEq Eq Debug {
        name: String, state: String, members: Vec<GroupMember>, positions: Vec<GroupPosition>, is_share_group: bool,
        queues: Vec<QueueStatus>, unreachable_topics: Vec<String>,
    }
    GroupMember: Clone PartialEq Eq Debug { id: String, client: String, host: String, partitions: Vec<(String, u32)> }
    QueueStatus: Clone PartialEq Eq Debug {
        topic: String, partition: u32, start: Offset, waiting: u64, locked: u64, failed: u64,
        rejected: u64, out_of_deliveries: u64, trimmed: u64, compacted: u64, skipped: u64,
    }
    Job: Debug {
        partition: u32, offset: Offset, key: Option<Bytes>, value: Option<Bytes>, headers: Vec<(String, Option<Bytes>)>,
        timestamp: TimestampMs, delivery_count: u32, delivery_limit: u32,
    }
}
open_enums! {
    Acknowledged: Clone Copy PartialEq Eq Debug { Applied, AlreadyFinished, LockLost }
}
implement! { Worker: Debug; }
const _: fn(&QueueStatus) -> u64 = QueueStatus::lag;
const _: fn(&mut Job, &str) = Job::set_reason;
const _: fn(&Job) -> Duration = Job::lock_remaining;
futures! {
    Client::consumer_groups(&Client) -> Result<Vec<ConsumerGroup>>;
    Client::consumer_group(&Client, &str) -> Result<Option<ConsumerGroup>>;
    Client::set_positions(&Client, &str, &[GroupPosition]) -> Result<()>;
    Client::delete_consumer_group(&Client, &str) -> Result<()>;
    Client::group_settings(&Client, &str) -> Result<BTreeMap<String, String>>;
    Client::configure_group(&Client, &str, &[(&str, Option<&str>)]) -> Result<()>;
    Client::worker(&Client, &str, &str) -> Result<Worker>;
    Worker::acquire(&Worker, u32, Duration) -> Result<Vec<Job>>;
    Worker::close(Worker) -> ();
    Job::accept(&Job) -> Result<Acknowledged>;
    Job::release(&Job) -> Result<Acknowledged>;
    Job::reject(&Job) -> Result<Acknowledged>;
    Job::give_back(&Job) -> Result<Acknowledged>;
    Job::renew(&mut Job) -> Result<Acknowledged>;
}

// ---- keys, leases, locks and elections -------------------------------------------------------------------------------

open_structs! {
    KeyEntry: Clone PartialEq Eq Debug {
        key: Bytes, value: Bytes, created: i64, modified: i64, version: i64, lease: i64,
    }
    KeysRead: Clone PartialEq Eq Debug { keys: Vec<KeyEntry>, count: u64, revision: i64 }
    KeysQuota: Clone Copy PartialEq Eq Debug { quota_bytes: u64, used_bytes: u64, live_bytes: u64 }
    LockOptions: Clone Debug Default { lease: Duration, wait: Option<Duration> }
    Transacted: Clone PartialEq Eq Debug { succeeded: bool, outcomes: Vec<KeyOutcome>, revision: i64 }
}
enums! {
    Is: Clone Copy PartialEq Eq Debug { Equal, NotEqual, Greater, Less }
}
open_enums! {
    Condition: Clone PartialEq Eq Debug { Value(Bytes), Version(i64), Created(i64), Modified(i64), Lease(i64) }
    Operation: Clone PartialEq Eq Debug {
        Get(KeyRange), Put { key: Bytes, value: Bytes, lease: i64 }, Delete(KeyRange),
    }
    KeyOutcome: Clone PartialEq Eq Debug {
        Got(Vec<KeyEntry>), Put { previous: Option<KeyEntry> }, Deleted(Vec<KeyEntry>),
    }
    KeyEvent: Clone PartialEq Eq Debug {
        Put { key: KeyEntry, previous: Option<KeyEntry> }, Deleted { key: KeyEntry, previous: Option<KeyEntry> },
    }
}
implement! {
    Campaign: Debug;
    KeyPages: Debug;
    KeyRange: Clone PartialEq Eq Debug;
    KeyWatch: Debug;
    Keys: Clone Debug;
    Lease: Debug;
    Lock: Debug;
    Transaction: Clone PartialEq Debug Default;
}
// Keys and values are anything that converts to `Bytes`, so these name several such types.
const _: fn(&'static str) -> KeyRange = KeyRange::one;
const _: fn(String) -> KeyRange = KeyRange::prefix;
const _: fn(Bytes, Vec<u8>) -> KeyRange = KeyRange::between;
const _: fn() -> Transaction = Transaction::new;
const _: fn(Transaction, String, Is, Condition) -> Transaction = Transaction::when;
const _: fn(Transaction, Operation) -> Transaction = Transaction::then;
const _: fn(Transaction, Operation) -> Transaction = Transaction::otherwise;
const _: fn(&Client) -> Keys = Client::keys;
const _: fn(&Keys, KeyRange, Option<i64>, Option<u32>) -> KeyPages = Keys::pages;
const _: fn(&Keys, KeyRange, Option<i64>) -> KeyWatch = Keys::watch;
const _: fn(&Lease) -> i64 = Lease::id;
const _: fn(&Lease) -> bool = Lease::is_lost;
const _: fn(&Lock) -> u64 = Lock::token;
const _: fn(&Lock) -> bool = Lock::is_lost;
const _: fn(&Campaign) -> u64 = Campaign::token;
const _: fn(&Campaign) -> bool = Campaign::is_lost;
futures! {
    Keys::get(&Keys, String) -> Result<Option<KeyEntry>>;
    Keys::read(&Keys, &KeyRange, Option<i64>, Option<u32>) -> Result<KeysRead>;
    Keys::put(&Keys, &'static str, Vec<u8>, i64) -> Result<Option<KeyEntry>>;
    Keys::delete(&Keys, &KeyRange) -> Result<u64>;
    Keys::delete_in_parts(&Keys, &KeyRange) -> Result<u64>;
    Keys::transact(&Keys, &Transaction) -> Result<Transacted>;
    Keys::quota(&Keys) -> Result<KeysQuota>;
    Keys::set_quota(&Keys, u64, bool) -> Result<KeysQuota>;
    Keys::lease(&Keys, Duration) -> Result<Lease>;
    Keys::lock(&Keys, &str, &LockOptions) -> Result<Lock>;
    Keys::elect(&Keys, &str, String, &LockOptions) -> Result<Campaign>;
    Keys::leader(&Keys, &str) -> Result<Option<KeyEntry>>;
    KeyPages::next(&mut KeyPages) -> Result<Option<Vec<KeyEntry>>>;
    KeyWatch::next(&mut KeyWatch) -> Result<Vec<KeyEvent>>;
    Lease::lost(&Lease) -> ();
    Lease::revoke(Lease) -> Result<()>;
    Lock::lost(&Lock) -> ();
    Lock::release(Lock) -> Result<()>;
    Campaign::lost(&Campaign) -> ();
    Campaign::proclaim(&Campaign, String) -> Result<()>;
    Campaign::resign(Campaign) -> Result<()>;
}

// ---- quotas ----------------------------------------------------------------------------------------------------------

open_structs! {
    ClientQuota: Clone PartialEq Eq Debug {
        entity: QuotaEntity, produce_bytes_per_second: Option<u64>, consume_bytes_per_second: Option<u64>,
    }
    QuotaEntity: Clone PartialEq Eq Debug Default Display { user: Option<QuotaName>, client_id: Option<QuotaName> }
}
open_enums! {
    QuotaKind: Clone Copy PartialEq Eq PartialOrd Ord Hash Debug { Produce, Consume }
    QuotaName: Clone PartialEq Eq Debug { Default, Named(Arc<str>) }
}
const _: fn(Option<QuotaName>, Option<QuotaName>) -> QuotaEntity = QuotaEntity::new;
const _: fn(&QuotaName) -> Option<&str> = QuotaName::name;
futures! {
    Client::list_quotas(&Client) -> Result<Vec<ClientQuota>>;
    Client::set_quotas(&Client, &QuotaEntity, &[(QuotaKind, Option<u64>)]) -> Result<()>;
}

// ---- nodes and moves -------------------------------------------------------------------------------------------------

open_structs! {
    Layout: Clone Debug { nodes: Vec<NodeEntry>, moves: Vec<PlannedMove>, moving: u32 }
    NodeEntry: Clone Debug {
        id: NodeId, address: String, peer_address: String, state: NodeState, mark: NodeMark, replicas: u32, leads: u32,
        coming: u32, going: u32, votes: bool, zone: Option<String>,
    }
    PlannedMove: Clone PartialEq Eq Debug { topic: String, partition: u32, from: Vec<NodeId>, to: Vec<NodeId> }
    PlannedMoves: Clone PartialEq Eq Debug Default { moves: Vec<PlannedMove>, moving: u32, warnings: Vec<String> }
}
open_enums! {
    NodeMark: Clone Copy PartialEq Eq Debug Default { None, Draining, Leaving, Lost }
}
futures! {
    Client::layout(&Client) -> Result<Layout>;
    Client::mark_node(&Client, NodeId, NodeMark, bool, bool) -> Result<PlannedMoves>;
    Client::move_partition(&Client, &str, u32, &[NodeId], bool) -> Result<PlannedMoves>;
    Client::set_replication(&Client, &str, u32, bool) -> Result<PlannedMoves>;
}

// ---- comparing replicas ----------------------------------------------------------------------------------------------

open_structs! {
    VerifyProgress: Clone Debug {
        topic: String, partition: u32, offset: Offset, done: usize, partitions: usize, bytes: u64,
    }
    VerifiedPartition: Clone Debug { topic: String, partition: u32, replicas: Vec<VerifiedReplica> }
    VerifiedReplica: Clone Debug {
        node: NodeId, offsets: Option<Range<Offset>>, is_compacted: bool, findings: Vec<VerifyFinding>,
        skipped: Option<String>,
    }
    VerifyFinding: Clone Debug { offset: Offset, index: LogIndex, what: Finding }
}
open_enums! {
    VerifyStep: Clone Debug { Progress(VerifyProgress), Partition(VerifiedPartition) }
    Finding: Clone Debug PartialEq Eq {
        Damaged { reason: String }, Differs { others: Vec<NodeId> }, Missing { end: Offset }, StateDiffers,
        MissingCompacted { end: LogIndex },
    }
}
const _: fn(&Verification) -> Option<&ClientError> = Verification::denial;
futures! {
    Client::verify(&Client, Option<&str>) -> Result<Verification>;
    Verification::next(&mut Verification) -> Option<VerifyStep>;
}
