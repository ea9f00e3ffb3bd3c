//! Limits that users can reach or that several modules share. Their relations are asserted at compile time. A limit
//! that only one file needs is defined in that file.
//!
//! Every size, count, depth or rate from outside is checked against a limit before memory is allocated for it.
//!
//! Some limits are sized for months of use, and a simulated minute would never reach them. The simulator's build lowers
//! them, equally on all nodes, because replicas must make the same decisions. Values that may differ between nodes are
//! options; see `node::Sizes`.
//!
//! `docs/reference/limits.md` is generated from this file. Each line `// == TITLE` begins one of its tables, except for
//! the last, which is internal. The first paragraph of a comment is for users: its first sentence names what is limited,
//! and the others say what happens at the limit. The unit follows from `BYTES` or `MS` in the name.

/// A bound, and what it is in the simulator's build.
const fn bound(real: usize, simulated: usize) -> usize {
    if cfg!(madsim) {
        simulated
    } else {
        real
    }
}

// == Records and requests

/// A batch of records as it is sent, unless its topic has another limit. A larger batch fails with `TOO_LARGE`.
///
/// Batches that the server builds exceed it only for a single record.
pub const BATCH_BYTES_DEFAULT: usize = 1 << 20;
/// The highest batch limit that a topic can have. A higher setting is lowered to this.
pub const BATCH_BYTES_MAX: usize = 16 << 20;
/// The records of a compressed batch, after decompression. A larger batch fails with `TOO_LARGE`, as does one with a
/// record of more than 16,776,960 bytes.
pub const UNPACKED_BYTES_MAX: usize = 64 << 20;
/// Records in a batch. A batch with more fails with `INVALID_ARGUMENT`.
pub const BATCH_RECORDS_MAX: usize = 100_000;
/// Headers of a record. A record with more fails with `TOO_LARGE`.
pub const RECORD_HEADERS_MAX: usize = 100_000;
/// The key of a record. A longer key fails with `TOO_LARGE`.
pub const RECORD_KEY_BYTES_MAX: usize = 1 << 20;
/// A small request, batch or response. A larger one counts as large, and uses separate memory and queues.
///
/// So small ones never wait behind many large ones. The same applies to log entries.
pub const SMALL_BYTES_MAX: usize = 2 << 20;
/// A gRPC request or response without records, or the body of an HTTP request. A larger request fails with `TOO_LARGE`.
pub const REQUEST_BYTES_MAX: usize = 4 << 20;
/// A gRPC request or response with records. A larger request fails with `TOO_LARGE`.
pub const RECORDS_MESSAGE_BYTES_MAX: usize = BATCH_BYTES_MAX + (2 << 20);
/// Elements in all lists of a gRPC request, such as records plus their headers, or values in a JSON request to etcd's
/// gateway or the schema registry. A gRPC request with more fails with `TOO_LARGE`, and a JSON request with status 400
/// or 413.
///
/// In memory each element takes a hundred bytes and more, however short it is.
pub const REQUEST_ELEMENTS_MAX: usize = 100_000;
/// A Kafka request. The node closes the connection of a larger request.
///
/// The first byte of the length identifies the protocol.
pub const KAFKA_REQUEST_BYTES_MAX: usize = (16 << 20) - 1;
/// A Kafka Produce request, unless it is the first request on its connection. The node closes the connection of a
/// larger request.
///
/// It is Kafka's own limit.
pub const KAFKA_PRODUCE_BYTES_MAX: usize = 100 << 20;
/// Concurrent calls and streams on one connection. Further calls wait.
pub const CONNECTION_STREAMS_MAX: u32 = 4_096;
/// Batches in one request of an `AppendStream`. A request with more fails with `TOO_LARGE`.
pub const REQUEST_BATCHES_MAX: usize = 1_024;
/// Batches in flight on one `AppendStream`. The node stops reading the stream until it has answered some.
pub const STREAM_APPENDS_INFLIGHT_MAX: usize = 4_096;
/// The time that `ReadRecords` waits for a record. It then returns an empty response.
pub const PLAIN_READ_WAIT_MS_MAX: u32 = 60_000;
/// The batches in one response to a read. The rest follows in further responses, but a single larger batch is sent
/// whole. A Kafka Fetch returns up to 8 MiB, or up to 16 MiB if it asks that much of one partition.
pub const READ_RESPONSE_BYTES_MAX: usize = 1 << 20;
/// An error message. A longer one is truncated.
///
/// It goes into headers, of which clients take 8 KiB: percent-encoded, which makes it three times as long at worst, and
/// once more within the details.
pub const ERROR_TEXT_BYTES_MAX: usize = 1 << 10;

// == HTTP

/// Records in one HTTP append. A request with more fails with status 413.
pub const HTTP_RECORDS_MAX: usize = 10_000;
/// Partitions in one HTTP stream. A request for more fails with status 400.
///
/// The id of an event names an offset of each partition, and comes back in a header.
pub const EVENT_PARTITIONS_MAX: usize = 4_096;
/// The parameters `first` and `last` of an HTTP stream. A higher value fails with status 400.
pub const PICKED_RECORDS_MAX: u64 = 1_000;
/// The lifetime of a connection that is silent, or carries only HTTP/1 requests outside the APIs. The node then closes
/// it.
///
/// It is Kafka's idle time.
pub const HTTP1_CONNECTION_MS_MAX: u64 = 600_000;
/// The bytes that a node receives on a connection with only HTTP/1 requests outside the APIs. The node then closes it.
///
/// Such requests have no bodies, and the id of an event is the longest header.
pub const HTTP1_REQUEST_BYTES_MAX: usize = 64 << 10;

// == Retries

/// Outcomes of requests in one page. The next page then begins.
pub const OUTCOME_PAGE_LEN: usize = bound(4_096, 4);
/// Pages of outcomes in a partition, which make about 4.2 million outcomes. Further requests fail with `LIMIT_REACHED`,
/// or with status 429.
pub const OUTCOME_PAGES_MAX: usize = bound(1_024, 64);
/// A topic's default and longest retry period. An outcome is forgotten after the retry period.
///
/// It is measured in log time.
pub const IDEMPOTENCY_KEY_KEPT_MS: u64 = 24 * 60 * 60 * 1_000;
/// A topic's shortest retry period. A shorter one fails with `INVALID_ARGUMENT`.
pub const RETRY_PERIOD_MS_MIN: u64 = 1_000;
/// Requeued dead letters that a partition remembers. The oldest is then forgotten.
///
/// Idempotency keys from below feature level 7 count too.
pub const IDEMPOTENCY_KEYS_MAX: usize = bound(20_000, 16);

// == Compaction

/// Log entries with the compacted records of a partition, each of up to 1 MiB or one batch. A pass that needs more is
/// stuck.
pub const COMPACTED_PIECES_MAX: usize = 32_768;
/// Keys that a compaction pass indexes at a time, in about 64 MiB of memory. With more keys, the pass rereads the older
/// records.
pub const COMPACTION_KEYS_MAX: usize = bound(1_300_000, 8);
/// The size to which a requested compaction may grow a partition while it cannot free any space. Beyond that, the
/// request is deferred.
pub const COMPACTION_SMALL_BYTES: u64 = bound(16 << 20, 4 << 10) as u64;
/// What compaction writes per second on a node while clients append, in addition to twice what they append. Compaction
/// is throttled to that rate.
pub const COMPACTION_SECOND_BYTES: u64 = 16 << 20;

// == Transactions

/// The timeout of a transaction. A longer one is rejected.
///
/// It is Flink's default.
pub const TRANSACTION_TIMEOUT_MS_MAX: u32 = 60 * 60 * 1_000;
/// All transactional ids (about 60,000 ids of 40 bytes), as part of the limit of consumer groups. New ids evict those
/// that have been idle longest. Ids that were used within the last hour may take up to 128 MiB.
pub const TRANSACTIONAL_IDS_BYTES_MAX: usize = bound(8 << 20, 4 << 10);
/// The time for which an idle transactional id is safe from eviction. If no id can be evicted, new ids fail with
/// `LIMIT_REACHED`.
///
/// It is measured in log time.
pub const TRANSACTIONAL_ID_KEPT_MS: u64 = 60 * 60 * 1_000;
/// The list of partitions and offsets of one transaction. More are rejected.
///
/// A chunk of a snapshot file must contain them all.
pub const TRANSACTION_STATE_BYTES_MAX: usize = 14 << 20;
/// Open transactions in a partition. Further ones fail with `LIMIT_REACHED`.
pub const OPEN_TRANSACTIONS_MAX: usize = 8_192;
/// Open and recently aborted transactions in a partition. Further ones fail with `LIMIT_REACHED` for a few seconds,
/// until the leader has moved older aborts into the log.
pub const ABORTS_MAX: usize = bound(32_768, 32);
/// Log entries with 1,024 older aborts each, in a partition. Further aborts count as recent until their records are
/// trimmed or compacted.
pub const ABORT_PAGES_MAX: usize = 32_768;

// == Topics and the cluster

/// Nodes in a cluster. Further nodes are rejected.
pub const NODES_MAX: usize = 64;
/// Nodes that vote on the cluster metadata. The other nodes are learners, which receive it without voting.
pub const CATALOG_VOTERS_MAX: usize = 5;
/// The name of a zone. With a longer one, the node does not start.
///
/// It is as long as a Kubernetes label value.
pub const ZONE_BYTES_MAX: usize = 63;
/// The host name or address of a node. A longer one is rejected.
pub const ADDRESS_BYTES_MAX: usize = 300;
/// Named listeners of a node. With more, the node does not start.
pub const LISTENERS_MAX: usize = 8;
/// The names and advertised addresses of a node's named listeners together. With more, the node does not start.
pub const LISTENERS_BYTES_MAX: usize = 512;
/// Topics in a cluster. Creating another fails with `LIMIT_REACHED`.
pub const TOPICS_MAX: usize = 10_000;
/// Partitions in a cluster. Creating more fails with `LIMIT_REACHED`.
pub const PARTITIONS_MAX: usize = 20_000;
/// Partitions of a topic. A request for more fails with `TOO_LARGE`.
pub const TOPIC_PARTITIONS_MAX: usize = 10_000;
/// Replicas of a partition. A request for more fails with `TOO_LARGE`.
pub const REPLICAS_MAX: usize = 9;
/// The name of a topic, which consists of `a-z A-Z 0-9 . _ -`. Any other name fails with `INVALID_ARGUMENT`.
pub const TOPIC_NAME_BYTES_MAX: usize = 249;
/// The compaction settings and the ignored Kafka settings of all topics. Further settings fail with `LIMIT_REACHED`.
///
/// These are the settings that are stored under Kafka's names.
pub const KEPT_SETTINGS_BYTES_MAX: usize = 512 << 10;
/// What all mirrors store in the cluster metadata, which is about 60 bytes per copied schema version or ACL. A mirror
/// reports it when that is full.
pub const MIRROR_NOTES_BYTES_MAX: usize = 2 << 20;
/// Changes of the cluster metadata that are kept for watchers. A watcher that resumes from an older change fails with
/// `REVISION_COMPACTED`.
pub const CATALOG_EVENTS_MAX: usize = bound(16_384, 24);
/// Topics, and pairs of a consumer group and a topic, that have their own labels in a node's metrics. The smaller ones
/// are summed.
pub const METRICS_NAMED_MAX: usize = 200;
/// The data-loss report of a restore or recovery. It lists certain losses first, and only counts those that do not fit.
pub const ACCOUNT_BYTES_MAX: usize = 60 << 10;
/// All data-loss reports. The oldest are dropped.
pub const ACCOUNTS_BYTES_MAX: usize = 256 << 10;
/// Replaced clusters and data directories that a cluster remembers. Nodes from older ones are still rejected, but are
/// not told to exit.
pub const GIVEN_UP_MAX: usize = 256;
/// Partitions that are being recovered at a time. Further recoveries fail with `LIMIT_REACHED`.
///
/// Each waits for a new Raft group in the place of a lost one.
pub const SUCCESSIONS_MAX: usize = 4_096;

// == Users and permissions

/// All users, names of removed users, roles and ACL rules (about 3,000 users or 20,000 rules). Further ones fail with
/// `LIMIT_REACHED`.
///
/// It is their size in the catalog's snapshot.
pub const ACCESS_BYTES_MAX: usize = 1 << 20;
/// The name of a user or role. A longer one fails with `INVALID_ARGUMENT`.
pub const USER_NAME_BYTES_MAX: usize = 255;
/// A resource name, prefix or range bound in an ACL rule. A longer one fails with `INVALID_ARGUMENT`.
pub const RIGHT_NAME_BYTES_MAX: usize = 1 << 10;
/// A password. A longer one is rejected.
pub const PASSWORD_BYTES_MAX: usize = 1 << 10;
/// A token of an identity provider (about 600 UUIDs as groups). A longer one is rejected.
///
/// As a password in base64, it must still fit the headers of a request.
pub const JWT_BYTES_MAX: usize = 32 << 10;
/// Issuers of tokens. Adding another fails with `INVALID_ARGUMENT`.
pub const ISSUERS_MAX: usize = 16;
/// The names of an issuer's groups that have roles. More fail with `INVALID_ARGUMENT`.
///
/// Each counts with a separator. They travel with forwarded requests.
pub const ISSUER_GROUPS_BYTES_MAX: usize = 16 << 10;
/// The default lifetime of a login token. After that, requests with the token fail with `UNAUTHENTICATED`.
pub const TOKEN_MS: u64 = 24 * 3_600_000;
/// The longest lifetime of a login token. A request for more fails with `TOO_LARGE`.
pub const TOKEN_MS_MAX: u64 = 366 * TOKEN_MS;
/// Logouts whose tokens have not expired yet. After a further logout, the token stays valid.
pub const LOGOUTS_MAX: usize = 2_048;
/// Logouts of one user whose tokens have not expired yet. After a further logout, the token stays valid.
pub const USER_LOGOUTS_MAX: usize = 128;
/// Distinct denials that a node keeps for `balsa rights on --dry-run`. Further ones are only counted.
pub const REFUSALS_MAX: usize = 4_000;
/// The time from a connection's first request to its login, after `balsa rights on`. The node then closes the
/// connection. This does not apply after `etcdctl auth enable` alone.
pub const STRANGER_MS_MAX: u64 = 30_000;

// == Client quotas

/// All client quotas (about 2,000 with short names). Further ones fail with `LIMIT_REACHED`, or Kafka's
/// `POLICY_VIOLATION`. Quotas outlive their user, so delete unused ones.
pub const CLIENT_QUOTAS_BYTES_MAX: usize = 64 << 10;
/// A user name or client id in a quota. A longer one fails with `INVALID_ARGUMENT`.
pub const QUOTA_NAME_BYTES_MAX: usize = USER_NAME_BYTES_MAX;
/// Active users and client ids with a quota, per node and direction. Further clients that have the same rate share one
/// quota.
///
/// Each has a token bucket.
pub const QUOTA_BUCKETS_MAX: usize = 10_000;

// == Sessions, producers and fences

/// Open producer sessions in a partition. Opening another fails with `LIMIT_REACHED`.
pub const SESSIONS_MAX: usize = bound(1_024, 12);
/// Unnamed sessions that can be open in a partition however many named ones it has. Beyond these, the limit of all
/// sessions applies.
///
/// Named sessions last for days.
pub const UNNAMED_SESSIONS_RESERVED: usize = bound(256, 2);
/// Batches that a session remembers, and so may have in flight. The retry of an older batch fails with `SEQUENCE_OLD`.
pub const SESSION_WINDOW_BATCHES: usize = bound(256, 16);
/// The idle time of an unnamed session. After that, its appends fail with `SESSION_UNKNOWN`.
///
/// It is measured in log time. Only the process that opened the session can use it: an hour outlasts any retry that
/// still has somebody waiting for it, and frees the places of processes that died.
pub const SESSION_EXPIRY_MS: u64 = 60 * 60 * 1_000;
/// The idle time of a named session. After that, its appends fail with `SESSION_UNKNOWN`.
///
/// Such a session outlives its process, and work that broke off on a Friday can resume after the weekend.
pub const NAMED_SESSION_EXPIRY_MS: u64 = 7 * 24 * SESSION_EXPIRY_MS;
/// Expired sessions of `balsa append --session` that a partition remembers. The oldest is then forgotten, and its name
/// starts over.
///
/// These are the named sessions that have a digest of their input.
pub const EXPIRED_SESSIONS_MAX: usize = bound(16_384, 4);
/// Idempotent Kafka producers of a partition. A new one evicts the producer that has been idle longest.
pub const PRODUCERS_MAX: usize = bound(256 << 10, 12);
/// Kafka producers of a partition whose last five batches are remembered with their offsets. The duplicates of other
/// producers are acknowledged without an offset.
pub const PRODUCERS_REMEMBERED_MAX: usize = bound(4_096, 4);
/// The idle time of an idempotent Kafka producer. Its state then expires.
///
/// It is measured in log time.
pub const PRODUCER_EXPIRY_MS: u64 = NAMED_SESSION_EXPIRY_MS;
/// The time for which an idle Kafka producer is safe from eviction. If no producer can be evicted, new ones must retry.
pub const PRODUCER_KEPT_MS: u64 = SESSION_EXPIRY_MS;
/// Names of fencing tokens in a partition. They are never evicted, and a further one fails with `LIMIT_REACHED`.
pub const FENCES_MAX: usize = bound(1_024, 4);
/// The name of a producer session or fencing token. A longer one fails with `TOO_LARGE`.
pub const NAME_BYTES_MAX: usize = 128;

// == Keys

/// The default quota of all keys, their history and leases, which is lower on machines with little memory. At the
/// quota, the history is compacted, and then puts fail with `NOSPACE`.
pub const KEYS_QUOTA_BYTES_DEFAULT: u64 = bound(2 << 20, 36) as u64 * 1_024;
/// The smallest quota of keys. A smaller one is rejected.
pub const KEYS_QUOTA_BYTES_MIN: u64 = bound(1 << 10, 24) as u64 * 1_024;
/// The largest quota of keys. A larger one is rejected.
pub const KEYS_QUOTA_BYTES_MAX: u64 = bound(8 << 20, 96) as u64 * 1_024;
/// What each lease counts against the quota, and each version in addition to its key and value. This is not a limit.
pub const KEYS_OVERHEAD_BYTES: usize = bound(256, 48);
/// An etcd put, transaction or other request. A larger one fails with `request is too large`.
///
/// It is etcd's own limit.
pub const KEYS_REQUEST_BYTES_MAX: usize = 3 << 19;
/// Operations in one branch of a transaction, not counting those of nested transactions. More fail with `too many
/// operations in txn request`.
///
/// Each branch of a nested transaction has the same limit.
pub const KEYS_OPERATIONS_MAX: usize = 128;
/// Keys that one request deletes, and keys of one lease. More fail with `request is too large`, but the transaction
/// that fills a lease may exceed the limit.
///
/// `KEYS_BYTES_MAX` allows fewer.
pub const KEYS_DELETED_MAX: usize = bound(420_000, 620);
/// The response to a read of keys, counted like the quota. A larger read fails with `request is too large`.
pub const KEYS_READ_BYTES_MAX: usize = 512 << 20;
/// The response to a transaction that writes. With a larger one, the transaction fails with `request is too large`.
pub const KEYS_ANSWER_BYTES_MAX: usize = 2 << 20;
/// The time for which a client may stop reading a range stream, a snapshot, or a watch on more than 16 MiB of keys. The
/// stream then fails with `UNAVAILABLE`.
///
/// Such a stream keeps old versions of keys in memory.
pub const KEYS_STALL_MS_MAX: u64 = 60_000;

// == Groups of consumers

/// All consumer groups, committed offsets and transactional ids. Empty groups are evicted, beginning with the one that
/// has been idle longest. If that frees too little, requests that need space fail with `LIMIT_REACHED`.
///
/// It replaces `CONSUMERS_BYTES_MAX` once they are stored in snapshot files. Transactional ids may take half of it.
pub const CONSUMERS_LARGE_BYTES_MAX: usize = bound(256 << 20, 10 << 10);
/// The time for which the unused offsets of a group without members are safe from eviction. After that, they are
/// evicted if the space is needed.
///
/// It is measured in log time.
pub const CONSUMERS_KEPT_MS: u64 = NAMED_SESSION_EXPIRY_MS;
/// The idle time of a group without members or offsets. The group is then deleted.
pub const CONSUMERS_UNUSED_MS: u64 = 10 * 60 * 1_000;
/// A group name, member name or transactional id. A longer one fails with `TOO_LARGE`.
pub const CONSUMER_NAME_BYTES_MAX: usize = 512;
/// The regular expression of a subscription. A longer one fails with `INVALID_REGULAR_EXPRESSION`.
pub const TOPIC_PATTERN_BYTES_MAX: usize = 16 << 10;
/// The settings of all groups (about 2,000 groups with two each). Further ones fail with `POLICY_VIOLATION`. Settings
/// outlive their group, so delete unused ones.
///
/// It is their size in the catalog's snapshot.
pub const GROUP_SETTINGS_BYTES_MAX: usize = 192 << 10;
/// Characters in the metadata of a committed offset, as Java counts them. Longer metadata is rejected.
///
/// These are UTF-16 code units, as in Kafka. Below feature level 7 the limit is in bytes.
pub const OFFSET_METADATA_CHARS_MAX: usize = 4_096;

// == Queues

/// Share groups of a partition. A further one fails with `LIMIT_REACHED`, so delete unused groups.
pub const QUEUES_MAX: usize = 64;
/// One group's records in flight in a partition: those that `share.partition.max.record.locks` allows (2,000 by
/// default), plus the failed records that it keeps. New records wait.
pub const QUEUE_RECORDS_MAX: usize = 10_000;
/// All groups' records in flight in a partition. New records wait, except within a group's reserve.
pub const QUEUES_SHARED_RECORDS: usize = 49_152;
/// Each group's reserve of records in flight in a partition. Beyond it, the limit of all groups applies.
pub const QUEUE_RESERVED_RECORDS: usize = 256;
/// A worker's reason for a failure. Of a longer one, the end is kept.
pub const QUEUE_REASON_BYTES_MAX: usize = 1_024;
/// Reasons that wait for their dead letters in a partition. Further dead letters have no reason.
pub const QUEUE_REASONS_MAX: usize = 256;

// == Stalled clients

/// The time for which a client may make no progress while others wait for a resource that it holds; in a TLS handshake
/// it is 3 s. The node closes the connection that has stalled longest.
pub const CLIENT_STALL_MS_MAX: u64 = 5_000;

// == Memory and disk of a node

/// Uncommitted writes of a partition, including those that are queued. Further writes fail with `OVERLOADED`. From half
/// of this amount on, Kafka producers and streams wait for up to 25 s.
pub const RAFT_UNCOMMITTED_BYTES_MAX: u64 = 32 << 20;
/// Writes of a partition that are being replicated. Further writes are queued.
///
/// This bounds one partition's share of a journal's round, of a link's window and of a follower's disk, so that others
/// get by. With less than a link's window, one partition could not fill a distant link.
pub const RAFT_PIPELINE_BYTES: u64 = 4 << 20;
/// Writes that wait for their commit in a partition. Further writes fail with `OVERLOADED`.
pub const PROPOSALS_WAITING_MAX: usize = 65_536;
/// Linearizable reads that wait in a partition. Further reads fail with `OVERLOADED`.
pub const READS_WAITING_MAX: usize = 16_384;
/// Writes in flight that a node has forwarded to one other node, with half as much again for coordination. Further
/// writes fail with `OVERLOADED`.
pub const FORWARD_HELD_BYTES_MAX: usize = bound(APPENDS_HELD_BYTES_MAX / 8, 128 << 10);
/// Messages that are queued for one other node. Further messages are dropped, and sent again later. From 8 MiB on, bulk
/// appends wait.
pub const PEER_OUTBOX_BYTES_MAX: usize = bound(64 << 20, 256 << 10);
/// Log entries that wait in a follower's memory for its disk. Further entries are dropped, and the leader sends them
/// again.
pub const JOURNAL_UNSYNCED_BYTES_MAX: u64 = 32 << 20;
/// Entries in the journal that are not yet safe in segments. Appends to busy partitions wait for up to 5 s and then
/// fail with `OVERLOADED`, and followers lag.
pub const JOURNAL_RESTATED_BYTES_MAX: u64 = 48 << 20;
/// The size below which a batch is written twice, to the journal and to a segment. A larger batch is written only to
/// its segment, unless syncs are slow.
///
/// Smaller ones would not pay for the sync.
pub const IN_PLACE_BYTES_MIN: usize = 120 << 10;
/// The cache of a partition's newest records, for readers and followers. Older records are read from files.
pub const TAIL_CACHE_BYTES: usize = 2 << 20;
/// The record and entry caches of all partitions on a node. With many partitions each has less, and older records are
/// read from files.
///
/// What is cached longer is cold when it is dropped, and fresh memory costs more than a read of the page cache.
pub const TAIL_CACHES_BYTES: usize = 32 << 20;
/// The first journal files of a node. A new file then begins.
///
/// They are small, so that a new node is ready at once.
pub const JOURNAL_FIRST_FILE_BYTES: u64 = 8 << 20;
/// Later journal files, or a multiple of this with very many partitions. A new file then begins.
pub const JOURNAL_FILE_BYTES: u64 = 64 << 20;
/// A segment, by default. A new file then begins.
pub const SEGMENT_BYTES: u64 = 128 << 20;
/// An archived object. A new object then begins.
///
/// An object is in memory while it is uploaded.
pub const ARCHIVE_OBJECT_BYTES: u64 = 16 << 20;
/// Archived records in a node's memory, where they stay until they were idle for a minute, with half as much again for
/// their indexes. Further readers wait.
pub const ARCHIVE_CACHE_BYTES: u64 = 64 << 20;

// == Internal

// The sizes of shared resources. The manual lists them by the names in `src/budget/resource.rs`.

/// Bytes of appends one node holds for clients at a time; beyond this they are refused.
pub const APPENDS_HELD_BYTES_MAX: usize = 256 << 20;
/// The same for writes of keys, requests to the registry, and Kafka requests other than Produce.
pub const COORDINATION_HELD_BYTES_MAX: usize = 64 << 20;
/// Bytes of large requests that a node receives or holds at a time, in addition.
pub const LARGE_REQUESTS_HELD_BYTES_MAX: usize = 128 << 20;
/// Bytes of large batches that a node replicates at a time. More would fill the journals, and stop all appends.
pub const LARGE_APPENDS_INFLIGHT_BYTES: usize = BATCH_BYTES_MAX;
/// Bytes of answers to reads one node holds for clients at a time; beyond this readers wait for room, a while.
pub const READS_HELD_BYTES_MAX: usize = bound(256 << 20, 64 << 10);
/// The same, in addition, for reads that may return a large batch.
pub const LARGE_READS_HELD_BYTES_MAX: usize = 256 << 20;
/// A node's memory for large responses with keys. The reads that build them have as much again.
pub const KEYS_HELD_BYTES_MAX: usize = 256 << 20;
/// The memory of all Kafka fetch sessions on a node.
pub const FETCH_SESSIONS_BYTES_MAX: usize = 32 << 20;
/// Streams that a node sends over plain HTTP at a time. Each holds one answer of a read at most.
pub const HTTP_STREAMS_MAX: usize = 256;
/// TLS handshakes in progress on one port. Further connections wait.
pub const HANDSHAKES_MAX: usize = 512;

// Limits that no user meets.

/// Largest entry that coalescing builds from several proposals, in bytes. A single command may be larger than this,
/// never larger than `ENTRY_BYTES_MAX`.
pub const ENTRY_COALESCED_BYTES_MAX: usize = 256 << 10;
/// Most commands in one entry.
pub const ENTRY_COMMANDS_MAX: usize = 4_096;
/// Largest command that a state machine is given, in bytes: a batch of the default size and its envelope.
pub const COMMAND_BYTES_MAX: usize = BATCH_BYTES_DEFAULT + (64 << 10);
/// The same of a transaction on keys.
pub const KEYS_COMMAND_BYTES_MAX: usize = KEYS_REQUEST_BYTES_MAX + (64 << 10);
/// The same of a partition's command.
pub const PARTITION_COMMAND_BYTES_MAX: usize = BATCH_BYTES_MAX + (64 << 10);
/// Largest entry that the journal, the segments and the peers take, in bytes.
pub const ENTRY_BYTES_MAX: usize = PARTITION_COMMAND_BYTES_MAX + (64 << 10);

/// Bytes of entries a leader sends in one Raft message.
pub const RAFT_MESSAGE_BYTES_MAX: u64 = bound(1 << 20, 32 << 10) as u64;
/// Append messages in flight to one follower of one group.
pub const RAFT_INFLIGHT_MESSAGES_MAX: usize = 256;
/// Bytes of appends in flight to one follower of one group: of large ones there are fewer. It keeps them in memory
/// until its disk has them.
pub const RAFT_INFLIGHT_BYTES: u64 = 16 << 20;

/// Largest snapshot of a state machine, in bytes. State machines bound what they hold so that they stay below.
pub const SNAPSHOT_BYTES_MAX: usize = 23 << 20;
/// A state machine's snapshot is made aside if it is larger, in bytes: it takes milliseconds.
pub const LARGE_SNAPSHOT_BYTES: usize = bound(256 << 10, 512);
/// Keys and consumer groups move to snapshot files once they reach this size.
pub const SNAPSHOT_FILE_BYTES_MIN: usize = bound(4 << 20, 0);
/// A chunk of a snapshot file ends with the item that reaches this size.
pub const SNAPSHOT_CHUNK_BYTES: usize = bound(1 << 20, 256);
/// The largest state stored inline in a journal base, in bytes. A larger one gets its own file.
pub const BASE_INLINE_BYTES_MAX: usize = 16 << 10;

/// Largest message between nodes, in bytes.
pub const PEER_MESSAGE_BYTES_MAX: usize = 24 << 20;
/// Bytes of one batch of messages that a link puts together while the last one is on its way.
pub const PEER_BATCH_BYTES_MAX: usize = 1 << 20;
/// Batches a link may have on the way before the other side says that it took some.
pub const LINK_WINDOW_BATCHES: usize = bound(64, 8);
/// Bytes a link may have on the way before the other side says that it took some; one batch may exceed it.
pub const LINK_WINDOW_BYTES: usize = bound(4 << 20, 256 << 10);
/// Longest frame of data that a connection takes, in bytes: each costs its sender a call to the kernel, and holds up
/// what comes behind it.
pub const HTTP2_FRAME_BYTES_MAX: u32 = 256 << 10;

/// Outcomes of requests that a partition's state has besides those in pages.
pub const OUTCOMES_IN_STATE_MAX: usize = 4 * OUTCOME_PAGE_LEN;
/// An indexed partition's state has the key hashes of so many newest records, and watches so many other keys.
pub const WRITTEN_KEYS_MAX: usize = bound(4_096, 4);
pub const WATCHED_KEYS_MAX: usize = bound(1_024, 4);

/// Longest name of a software version that a node registers with, in bytes.
pub const VERSION_BYTES_MAX: usize = 64;
/// The size of an entry with compacted records. In a large partition it grows to `BATCH_BYTES_DEFAULT`.
pub const COMPACTED_PIECE_BYTES_MIN: usize = bound(128 << 10, 256);
/// Aborted transactions in one page.
pub const ABORT_PAGE_LEN: usize = bound(1_024, 2);
/// The size of all keys, their retained history and leases in a snapshot, until a quota is set.
pub const KEYS_BYTES_MAX: usize = bound((16 << 20) - (64 << 10), 24 << 10);
/// The size of all consumer groups and their committed offsets in a snapshot.
pub const CONSUMERS_BYTES_MAX: usize = bound((16 << 20) - (64 << 10), 8 << 10);
/// A read that visits more keys and changes runs on a background thread.
pub const KEYS_INLINE_VISITS_MAX: usize = bound(1_000, 16);

/// Unsynced bytes of one group's segments that are worth a sync and a new base.
pub const BASE_MOVE_BYTES: u64 = 4 << 20;
/// Segments that are written in place at a time.
pub const IN_PLACE_WRITES_MAX: usize = 4;
/// Bytes of a segment between two entries of its sparse index.
pub const SEGMENT_INDEX_STRIDE_BYTES: u64 = 16 << 10;

/// Bytes of sealed segments that a node reads in the background in a second, to find damage where nobody reads.
pub const SCRUB_SECOND_BYTES: u64 = 4 << 20;
/// Bytes of segments that a node reads in a second for replicas that come to a group, while clients append.
pub const CATCH_UP_SECOND_BYTES: u64 = 16 << 20;
/// Time between the beginnings of two rounds of scrubbing, in milliseconds: a week.
pub const SCRUB_ROUND_MS: u64 = bound(7 * 24 * 60 * 60 * 1_000, 8_000) as u64;

const _: () = assert!(BATCH_BYTES_DEFAULT < COMMAND_BYTES_MAX && COMMAND_BYTES_MAX < KEYS_COMMAND_BYTES_MAX);
const _: () = assert!(KEYS_COMMAND_BYTES_MAX < ENTRY_BYTES_MAX && KEYS_REQUEST_BYTES_MAX < KEYS_ANSWER_BYTES_MAX);
const _: () = assert!(ENTRY_COALESCED_BYTES_MAX <= ENTRY_BYTES_MAX);
// raft refuses every proposal if the limit on uncommitted bytes is smaller than one message.
const _: () = assert!(RAFT_UNCOMMITTED_BYTES_MAX > RAFT_MESSAGE_BYTES_MAX);
const _: () = assert!(RAFT_UNCOMMITTED_BYTES_MAX > RAFT_PIPELINE_BYTES + ENTRY_BYTES_MAX as u64);
const _: () = assert!(SNAPSHOT_BYTES_MAX < PEER_MESSAGE_BYTES_MAX);
const _: () = assert!(PEER_BATCH_BYTES_MAX + PARTITION_COMMAND_BYTES_MAX < PEER_MESSAGE_BYTES_MAX);
// Simulated clients send no command that is near the largest.
const _: () = assert!((ENTRY_BYTES_MAX < FORWARD_HELD_BYTES_MAX || cfg!(madsim)) && LINK_WINDOW_BATCHES >= 4);
const _: () = assert!(RAFT_MESSAGE_BYTES_MAX as usize + ENTRY_BYTES_MAX < PEER_MESSAGE_BYTES_MAX);
const _: () = assert!(SMALL_BYTES_MAX + (1 << 20) <= REQUEST_BYTES_MAX);
// Only a partition's entries are large, and sent in parts.
const _: () = assert!(KEYS_COMMAND_BYTES_MAX + (64 << 10) <= SMALL_BYTES_MAX);
// The details have a leader's address as well, and are four thirds as long in a header.
const _: () = assert!(3 * ERROR_TEXT_BYTES_MAX + (ERROR_TEXT_BYTES_MAX + ADDRESS_BYTES_MAX + 256) * 4 / 3 < 8 << 10);
const _: () = assert!(READ_RESPONSE_BYTES_MAX + BATCH_BYTES_DEFAULT <= READS_HELD_BYTES_MAX / 64 || cfg!(madsim));
const _: () = assert!((SMALL_BYTES_MAX as u64) * 2 < JOURNAL_FIRST_FILE_BYTES);
const _: () = assert!((ENTRY_BYTES_MAX as u64) * 2 < JOURNAL_RESTATED_BYTES_MAX);
const _: () = assert!(JOURNAL_RESTATED_BYTES_MAX < JOURNAL_FILE_BYTES);
const _: () = assert!((ENTRY_BYTES_MAX as u64) < SEGMENT_BYTES);
