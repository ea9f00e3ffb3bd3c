//! Limits that users can reach or that several modules share. Their relations are asserted at compile time. A limit
//! that only one file needs is defined in that file.
//!
//! Every size, count, depth or rate from outside is checked against a limit before memory is allocated for it.
//!
//! Some limits are sized for months of use, and a simulated minute would never reach them. The simulator's build lowers
//! them, equally on all nodes, because replicas must make the same decisions. Values that may differ between nodes are
//! options; see `node::Sizes`.

/// A bound, and what it is in the simulator's build.
const fn bound(real: usize, simulated: usize) -> usize {
    if cfg!(madsim) {
        simulated
    } else {
        real
    }
}

/// Largest batch a client may append, in bytes as it is sent, unless its topic has another limit. Batches that the server
/// builds exceed it only for a single record.
pub const BATCH_BYTES_DEFAULT: usize = 1 << 20;
/// The highest limit that a topic can have.
pub const BATCH_BYTES_MAX: usize = 16 << 20;
/// Batches, requests and entries above this size are *large*. They have their own memory budgets and queues, so that
/// small ones never wait behind many of them.
pub const SMALL_BYTES_MAX: usize = 2 << 20;
/// Most records one batch may hold.
pub const BATCH_RECORDS_MAX: usize = 100_000;
/// Most bytes that the records of a compressed batch may have before they are compressed.
pub const UNPACKED_BYTES_MAX: usize = 64 << 20;
/// Most headers one record may hold.
pub const RECORD_HEADERS_MAX: usize = 100_000;
/// Largest key of one record, in bytes.
pub const RECORD_KEY_BYTES_MAX: usize = 1 << 20;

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
/// Bytes of one group's commands that wait for their turn, or are proposed and not yet committed; beyond this they are
/// refused.
pub const RAFT_UNCOMMITTED_BYTES_MAX: u64 = 32 << 20;
/// Bytes of one group proposed and not yet committed beyond which its commands wait for their turn: whatever is
/// appended to one partition, its share of a journal's round, of a link's window and of a follower's disk stays
/// bounded, and others get by. With less than a link's window, one partition could not fill a distant link.
pub const RAFT_PIPELINE_BYTES: u64 = 4 << 20;
/// Proposals waiting in one group for their commit; beyond this proposals are refused.
pub const PROPOSALS_WAITING_MAX: usize = 65_536;
/// Reads waiting in one group for their index; beyond this reads are refused.
pub const READS_WAITING_MAX: usize = 16_384;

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
/// Bytes queued towards one peer; beyond this messages are dropped (Raft sends again).
pub const PEER_OUTBOX_BYTES_MAX: usize = bound(64 << 20, 256 << 10);
/// Bytes of one batch of messages that a link puts together while the last one is on its way.
pub const PEER_BATCH_BYTES_MAX: usize = 1 << 20;
/// Batches a link may have on the way before the other side says that it took some.
pub const LINK_WINDOW_BATCHES: usize = bound(64, 8);
/// Bytes a link may have on the way before the other side says that it took some; one batch may exceed it.
pub const LINK_WINDOW_BYTES: usize = bound(4 << 20, 256 << 10);
/// Bytes of commands forwarded to one node and still in flight. Further commands are refused.
pub const FORWARD_HELD_BYTES_MAX: usize = bound(APPENDS_HELD_BYTES_MAX / 8, 128 << 10);
/// Longest frame of data that a connection takes, in bytes: each costs its sender a call to the kernel, and holds up
/// what comes behind it.
pub const HTTP2_FRAME_BYTES_MAX: u32 = 256 << 10;
/// Calls and streams that one connection of a client may have open.
pub const CONNECTION_STREAMS_MAX: u32 = 4_096;
/// TLS handshakes in progress on one port. Further connections wait.
pub const HANDSHAKES_MAX: usize = 512;
/// How long a client may make no progress while others wait for what it holds.
pub const CLIENT_STALL_MS_MAX: u64 = 5_000;
/// The lifetime of a connection that is silent, or carries only HTTP/1 requests outside the APIs. It is Kafka's idle time.
pub const HTTP1_CONNECTION_MS_MAX: u64 = 600_000;
/// How much may come over such a connection, in bytes. Its requests have no bodies; the id of an event is the longest header.
pub const HTTP1_REQUEST_BYTES_MAX: usize = 64 << 10;
/// Streams that a node sends over plain HTTP at a time. Each holds one answer of a read at most.
pub const HTTP_STREAMS_MAX: usize = 256;
/// Records that one HTTP request appends.
pub const HTTP_RECORDS_MAX: usize = 10_000;
/// A partition remembers the keys of requeued dead letters, and idempotency keys from below feature level 7, up to this number.
pub const IDEMPOTENCY_KEYS_MAX: usize = bound(20_000, 16);
/// A topic's default and longest retry period, in log time, and its shortest.
pub const IDEMPOTENCY_KEY_KEPT_MS: u64 = 24 * 60 * 60 * 1_000;
pub const RETRY_PERIOD_MS_MIN: u64 = 1_000;
/// Outcomes of requests in one page, the pages of a partition, and the outcomes that its state has besides.
pub const OUTCOME_PAGE_LEN: usize = bound(4_096, 4);
pub const OUTCOME_PAGES_MAX: usize = bound(1_024, 64);
pub const OUTCOMES_IN_STATE_MAX: usize = 4 * OUTCOME_PAGE_LEN;
/// An indexed partition's state has the key hashes of so many newest records, and watches so many other keys.
pub const WRITTEN_KEYS_MAX: usize = bound(4_096, 4);
pub const WATCHED_KEYS_MAX: usize = bound(1_024, 4);
/// Token buckets of one node, for each kind of client quota.
pub const QUOTA_BUCKETS_MAX: usize = 10_000;
/// Partitions in a stream of events: the id of an event names an offset of each, and comes back in a header.
pub const EVENT_PARTITIONS_MAX: usize = 4_096;
/// The most that such a stream finds as the first or the last records of a topic.
pub const PICKED_RECORDS_MAX: u64 = 1_000;
/// Longest request of Kafka's protocol, in bytes: the first byte of its length tells that it is one.
pub const KAFKA_REQUEST_BYTES_MAX: usize = (16 << 20) - 1;
/// The same for batches to be appended, unless it is a connection's first: as Kafka takes them.
pub const KAFKA_PRODUCE_BYTES_MAX: usize = 100 << 20;
/// The memory of all Kafka fetch sessions on a node.
pub const FETCH_SESSIONS_BYTES_MAX: usize = 32 << 20;
/// Largest request or answer between client and server, in bytes.
pub const REQUEST_BYTES_MAX: usize = 4 << 20;
/// The same if it carries records.
pub const RECORDS_MESSAGE_BYTES_MAX: usize = BATCH_BYTES_MAX + (2 << 20);
/// Longest text of an error, in bytes. It goes into headers, of which clients take 8 KiB: percent-encoded, which makes
/// it three times as long at worst, and once more within the details.
pub const ERROR_TEXT_BYTES_MAX: usize = 1 << 10;
/// Bytes of appends one node holds for clients at a time; beyond this they are refused.
pub const APPENDS_HELD_BYTES_MAX: usize = 256 << 20;
/// The same for writes of keys, requests to the registry, and Kafka requests other than Produce.
pub const COORDINATION_HELD_BYTES_MAX: usize = 64 << 20;
/// Bytes of large requests that a node receives or holds at a time, in addition.
pub const LARGE_REQUESTS_HELD_BYTES_MAX: usize = 128 << 20;
/// Bytes of large batches that a node replicates at a time. More would fill the journals, and stop all appends.
pub const LARGE_APPENDS_INFLIGHT_BYTES: usize = BATCH_BYTES_MAX;
/// Batches in flight on one client stream; beyond this the server stops reading the stream.
pub const STREAM_APPENDS_INFLIGHT_MAX: usize = 4_096;
/// Most batches in one request of a stream.
pub const REQUEST_BATCHES_MAX: usize = 1_024;
/// Bytes of batches in one answer of a read stream.
pub const READ_RESPONSE_BYTES_MAX: usize = 1 << 20;
/// Elements in all lists of one gRPC request or JSON body, such as records and their headers. In memory each takes a
/// hundred bytes and more, however short it is.
pub const REQUEST_ELEMENTS_MAX: usize = 100_000;
/// Longest that a read of plain records waits for one, in milliseconds.
pub const PLAIN_READ_WAIT_MS_MAX: u32 = 60_000;
/// Bytes of answers to reads one node holds for clients at a time; beyond this readers wait for room, a while.
pub const READS_HELD_BYTES_MAX: usize = bound(256 << 20, 64 << 10);
/// The same, in addition, for reads that may return a large batch.
pub const LARGE_READS_HELD_BYTES_MAX: usize = 256 << 20;

/// Longest topic name, in bytes.
pub const TOPIC_NAME_BYTES_MAX: usize = 249;
/// Topics in a cluster.
pub const TOPICS_MAX: usize = 10_000;
/// Partitions in a cluster, over all topics.
pub const PARTITIONS_MAX: usize = 20_000;
/// Partitions one topic may have.
pub const TOPIC_PARTITIONS_MAX: usize = 10_000;
/// Replicas one partition may have.
pub const REPLICAS_MAX: usize = 9;
/// Nodes in a cluster.
pub const NODES_MAX: usize = 64;
/// Nodes that vote in the catalog's group; the others learn its log.
pub const CATALOG_VOTERS_MAX: usize = 5;
/// Longest host name or address, in bytes.
pub const ADDRESS_BYTES_MAX: usize = 300;
/// The named listeners of one node.
pub const LISTENERS_MAX: usize = 8;
/// Their names and advertised addresses together.
pub const LISTENERS_BYTES_MAX: usize = 512;
/// Longest name of a software version that a node registers with, in bytes.
pub const VERSION_BYTES_MAX: usize = 64;
/// Catalog changes remembered for watchers that resume.
pub const CATALOG_EVENTS_MAX: usize = bound(16_384, 24);
/// Topics that a node's metrics name, and pairs of a consumer group and a topic. The others are summed.
pub const METRICS_NAMED_MAX: usize = 200;

/// The size of all topics' settings that are stored under Kafka's names.
pub const KEPT_SETTINGS_BYTES_MAX: usize = 512 << 10;
/// What all mirrors remember in the cluster metadata.
pub const MIRROR_NOTES_BYTES_MAX: usize = 2 << 20;

/// The account of one restore or recovery, in bytes.
pub const ACCOUNT_BYTES_MAX: usize = 60 << 10;
/// All of them together; the oldest give way.
pub const ACCOUNTS_BYTES_MAX: usize = 256 << 10;
/// Retired clusters and nodes that the catalog remembers. The oldest are evicted.
pub const GIVEN_UP_MAX: usize = 256;
/// Partitions that wait for a new group in the place of a lost one, at a time.
pub const SUCCESSIONS_MAX: usize = 4_096;

/// The size of all users, roles and permissions in the catalog's snapshot.
pub const ACCESS_BYTES_MAX: usize = 1 << 20;
/// The name of a user or a role.
pub const USER_NAME_BYTES_MAX: usize = 255;
/// A name, a prefix or a bound of a range in a right.
pub const RIGHT_NAME_BYTES_MAX: usize = 1 << 10;
pub const PASSWORD_BYTES_MAX: usize = 1 << 10;
/// A token of an identity provider. As a password in base64, it must still fit the headers of a request.
pub const JWT_BYTES_MAX: usize = 32 << 10;
pub const ISSUERS_MAX: usize = 16;
/// The names of an issuer's groups that have roles, with a separator each. They travel with forwarded requests.
pub const ISSUER_GROUPS_BYTES_MAX: usize = 16 << 10;
/// How long a token counts unless another time is asked for, and at most.
pub const TOKEN_MS: u64 = 24 * 3_600_000;
pub const TOKEN_MS_MAX: u64 = 366 * TOKEN_MS;
/// Logouts whose tokens have not expired: of all users, and of one.
pub const LOGOUTS_MAX: usize = 2_048;
pub const USER_LOGOUTS_MAX: usize = 128;
/// Different refusals that a node keeps for `balsa rights on --dry-run`.
pub const REFUSALS_MAX: usize = 4_000;
/// The time from a connection's first request to its login, while permissions are on.
pub const STRANGER_MS_MAX: u64 = 30_000;

/// Producer sessions open in one partition.
pub const SESSIONS_MAX: usize = bound(1_024, 12);
/// This many sessions without a name can be open however many have one. Named ones last for days.
pub const UNNAMED_SESSIONS_RESERVED: usize = bound(256, 2);
/// Named sessions with a digest of their input that a partition remembers after they have expired.
pub const EXPIRED_SESSIONS_MAX: usize = bound(16_384, 4);
/// Batches that a producer session remembers, hence how many it may have in flight; a retry of an older one is answered
/// with a typed error.
pub const SESSION_WINDOW_BATCHES: usize = bound(256, 16);
/// How long, in the log's time, a producer session without a name may stay unused before it is forgotten, in
/// milliseconds. Only the process that opened it can use it: an hour outlasts any retry that still has somebody waiting
/// for it, and frees the places of processes that died.
pub const SESSION_EXPIRY_MS: u64 = 60 * 60 * 1_000;
/// The same for a session with a name, which outlives the process: a week, so that work that broke off on a Friday can
/// be taken up again after the weekend.
pub const NAMED_SESSION_EXPIRY_MS: u64 = 7 * 24 * SESSION_EXPIRY_MS;
/// Producers without a session that one partition knows, as Kafka's are.
pub const PRODUCERS_MAX: usize = bound(256 << 10, 12);
/// Those of them whose newest batches are remembered with their offsets.
pub const PRODUCERS_REMEMBERED_MAX: usize = bound(4_096, 4);
/// How long, in the log's time, such a producer may stay unused before it is forgotten, in milliseconds.
pub const PRODUCER_EXPIRY_MS: u64 = NAMED_SESSION_EXPIRY_MS;
/// How long it is remembered in any case: new ones wait if there is no room for them.
pub const PRODUCER_KEPT_MS: u64 = SESSION_EXPIRY_MS;
/// Fences one partition may hold; they are never evicted.
pub const FENCES_MAX: usize = bound(1_024, 4);
/// Longest name of a fence or of a producer's session, in bytes.
pub const NAME_BYTES_MAX: usize = 128;

/// Entries that hold the compacted records of one partition.
pub const COMPACTED_PIECES_MAX: usize = 32_768;
/// The size of such an entry. In a large partition it grows to `BATCH_BYTES_DEFAULT`.
pub const COMPACTED_PIECE_BYTES_MIN: usize = bound(128 << 10, 256);
/// A partition may be compacted on request although that frees nothing yet, as long as it stays below this size.
pub const COMPACTION_SMALL_BYTES: u64 = bound(16 << 20, 4 << 10) as u64;
/// Keys that a compaction pass indexes at a time, at about 50 bytes each.
pub const COMPACTION_KEYS_MAX: usize = bound(1_300_000, 8);
/// Bytes that compaction writes in a second on one node while clients append, in addition to twice what they append.
pub const COMPACTION_SECOND_BYTES: u64 = 16 << 20;

/// The longest timeout of a transaction. It is Flink's default.
pub const TRANSACTION_TIMEOUT_MS_MAX: u32 = 60 * 60 * 1_000;
/// New transactional ids evict idle ones beyond this size, which is part of `CONSUMERS_BYTES_MAX`.
pub const TRANSACTIONAL_IDS_BYTES_MAX: usize = bound(8 << 20, 4 << 10);
/// An idle transactional id is kept at least this long, in log time.
pub const TRANSACTIONAL_ID_KEPT_MS: u64 = 60 * 60 * 1_000;
/// Transactions that are open in one partition at a time.
pub const OPEN_TRANSACTIONS_MAX: usize = 8_192;
/// Aborted transactions in a partition's state. The leader moves older ones into pages.
pub const ABORTS_MAX: usize = bound(32_768, 32);
/// Aborts in one page, and the pages of one partition.
pub const ABORT_PAGE_LEN: usize = bound(1_024, 2);
pub const ABORT_PAGES_MAX: usize = 32_768;

/// Share groups of one partition.
pub const QUEUES_MAX: usize = 64;
/// Records that one share group has in flight in a partition: delivered at least once, and not finished.
pub const QUEUE_RECORDS_MAX: usize = 10_000;
/// Once all groups of a partition together have this many in flight, each is limited to its reserve.
pub const QUEUES_SHARED_RECORDS: usize = 49_152;
pub const QUEUE_RESERVED_RECORDS: usize = 256;
/// A worker's reason for a failure.
pub const QUEUE_REASON_BYTES_MAX: usize = 1_024;
/// Reasons that wait for their dead letters in one partition.
pub const QUEUE_REASONS_MAX: usize = 256;

/// The size of all keys, their retained history and leases in a snapshot, until a quota is set.
pub const KEYS_BYTES_MAX: usize = bound((16 << 20) - (64 << 10), 24 << 10);
/// The quota of keys, history and leases, unless a node has too little memory for it.
pub const KEYS_QUOTA_BYTES_DEFAULT: u64 = bound(2 << 20, 36) as u64 * 1_024;
/// The smallest quota that an operator can set.
pub const KEYS_QUOTA_BYTES_MIN: u64 = bound(1 << 10, 24) as u64 * 1_024;
/// The largest quota.
pub const KEYS_QUOTA_BYTES_MAX: u64 = bound(8 << 20, 96) as u64 * 1_024;
/// What each lease, and each version in addition to its key and value, counts against the quota.
pub const KEYS_OVERHEAD_BYTES: usize = bound(256, 48);
/// Keys that one transaction deletes, and keys of one lease. `KEYS_BYTES_MAX` allows fewer.
pub const KEYS_DELETED_MAX: usize = bound(420_000, 620);
/// The largest response to a read of keys, counted like the quota.
pub const KEYS_READ_BYTES_MAX: usize = 512 << 20;
/// The size of all consumer groups and their committed offsets in a snapshot.
pub const CONSUMERS_BYTES_MAX: usize = bound((16 << 20) - (64 << 10), 8 << 10);
/// The same once they are stored in snapshot files. Transactional ids may take half of it.
pub const CONSUMERS_LARGE_BYTES_MAX: usize = bound(256 << 20, 10 << 10);
/// The partitions and offsets of one transaction. A chunk of a snapshot file must contain them all.
pub const TRANSACTION_STATE_BYTES_MAX: usize = 14 << 20;
/// Longest name of a group of consumers, and of a member, in bytes.
pub const CONSUMER_NAME_BYTES_MAX: usize = 512;
/// The settings of all consumer groups, in the catalog's snapshot.
pub const GROUP_SETTINGS_BYTES_MAX: usize = 192 << 10;
/// All client quotas, as the catalog stores them.
pub const CLIENT_QUOTAS_BYTES_MAX: usize = 64 << 10;
/// A user name or client id in a quota.
pub const QUOTA_NAME_BYTES_MAX: usize = USER_NAME_BYTES_MAX;
/// The name of a zone, which is as long as a Kubernetes label value.
pub const ZONE_BYTES_MAX: usize = 63;
/// Longest regular expression that a consumer may subscribe to, in bytes.
pub const TOPIC_PATTERN_BYTES_MAX: usize = 16 << 10;
/// Longest metadata of a committed offset, in UTF-16 code units, as Kafka counts it. Below feature level 7 it is in bytes.
pub const OFFSET_METADATA_CHARS_MAX: usize = 4_096;
/// How long, in the log's time, the positions of a group without members are kept in any case, in milliseconds: after
/// that they go if there is no room for others.
pub const CONSUMERS_KEPT_MS: u64 = NAMED_SESSION_EXPIRY_MS;
/// How long a group of consumers that holds nothing is kept, in milliseconds.
pub const CONSUMERS_UNUSED_MS: u64 = 10 * 60 * 1_000;
/// Largest request that changes keys, in bytes: etcd's own bound.
pub const KEYS_REQUEST_BYTES_MAX: usize = 3 << 19;
/// Largest answer of a transaction on keys, in bytes.
pub const KEYS_ANSWER_BYTES_MAX: usize = 2 << 20;
/// A read that visits more keys and changes runs on a background thread.
pub const KEYS_INLINE_VISITS_MAX: usize = bound(1_000, 16);
/// A node's memory for large responses with keys. The reads that build them have as much again.
pub const KEYS_HELD_BYTES_MAX: usize = 256 << 20;
/// How long a client may stop reading a stream that keeps old versions of keys in memory.
pub const KEYS_STALL_MS_MAX: u64 = 60_000;
/// Operations in each branch of a transaction on keys, and in one nested in it.
pub const KEYS_OPERATIONS_MAX: usize = 128;

/// Journal files are prepared in multiples of this, in bytes, once the node has grown out of its first one.
pub const JOURNAL_FILE_BYTES: u64 = 64 << 20;
/// Size of the first journal files, in bytes: small, so that a new node is ready at once.
pub const JOURNAL_FIRST_FILE_BYTES: u64 = 8 << 20;
/// Bytes of entries the journal may hold that are not yet safe in segments; beyond this appends wait.
pub const JOURNAL_RESTATED_BYTES_MAX: u64 = 48 << 20;
/// Bytes of entries that wait for the journal's disk, in memory, beyond which a follower takes in no more.
pub const JOURNAL_UNSYNCED_BYTES_MAX: u64 = 32 << 20;
/// Unsynced bytes of one group's segments that are worth a sync and a new base.
pub const BASE_MOVE_BYTES: u64 = 4 << 20;

/// Batches of this many bytes or more are written once, in place in their segment. Smaller ones would not pay for the sync.
pub const IN_PLACE_BYTES_MIN: usize = 120 << 10;
/// Segments that are written in place at a time.
pub const IN_PLACE_WRITES_MAX: usize = 4;

/// Size at which a segment is sealed, in bytes.
pub const SEGMENT_BYTES: u64 = 128 << 20;
/// The size at which an archived object ends. It is in memory while it is uploaded.
pub const ARCHIVE_OBJECT_BYTES: u64 = 16 << 20;
/// Archived entries that a node keeps in memory for all its readers.
pub const ARCHIVE_CACHE_BYTES: u64 = 64 << 20;
/// Bytes of a segment between two entries of its sparse index.
pub const SEGMENT_INDEX_STRIDE_BYTES: u64 = 16 << 10;
/// Bytes of a group's newest frames kept in memory for readers and followers.
pub const TAIL_CACHE_BYTES: usize = 2 << 20;
/// The same for all groups of a node: with many of them each has less. What is cached longer is cold when it is
/// dropped, and fresh memory costs more than a read of the page cache.
pub const TAIL_CACHES_BYTES: usize = 32 << 20;

/// Bytes of sealed segments that a node reads in the background in a second, to find damage where nobody reads.
pub const SCRUB_SECOND_BYTES: u64 = 4 << 20;
/// Bytes of segments that a node reads in a second for replicas that come to a group, while clients append.
pub const CATCH_UP_SECOND_BYTES: u64 = 16 << 20;
/// Time between the beginnings of two rounds of that, in milliseconds: a week.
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
