//! The resources that a node's clients share, with their limits. Programs depend on the names.
//!
//! `docs/reference/limits.md` is generated from the comments, which follow the rules in `src/common/limits.rs`.

use super::Awaited;
use balsa_common::limits::*;
use bytesize::ByteSize;
use std::time::Duration;

#[derive(Clone, Copy, Debug)]
pub struct Resource {
    pub name: &'static str,
    /// Otherwise amounts are counts.
    pub is_bytes: bool,
    pub limit: usize,
    /// In addition to the limit, for small claims alone.
    pub reserve: usize,
    /// How long a claim waits. Another node may have capacity.
    pub timeout: Duration,
    /// What a client must do before this resource is released. Without that, no holder is ever closed.
    pub awaits: Option<Awaited>,
    /// How long a holder may fail to do so while others wait.
    pub stall_max: Duration,
}

/// Requests and responses up to this size need no reservation in advance.
pub const SMALL_CLAIM_BYTES: usize = 64 << 10;

const TIMEOUT: Duration = Duration::from_secs(10);
/// For queues in which a gigabyte may be ahead. Kafka's clients give up after 30 s.
const LONG_TIMEOUT: Duration = Duration::from_secs(25);
/// Simulated computations take far longer than real ones.
const THREADS: usize = if cfg!(madsim) { 16 } else { 2 };

const fn count(name: &'static str, limit: usize, awaits: Option<Awaited>) -> Resource {
    let stall_max = Duration::from_millis(CLIENT_STALL_MS_MAX);
    Resource { name, is_bytes: false, limit, reserve: 0, timeout: TIMEOUT, awaits, stall_max }
}

const fn bytes(name: &'static str, limit: usize, awaits: Option<Awaited>) -> Resource {
    Resource { is_bytes: true, ..count(name, limit, awaits) }
}

impl Resource {
    const fn with_reserve(self) -> Resource {
        Resource { reserve: self.limit.div_ceil(8), ..self }
    }

    const fn waiting(self, timeout: Duration) -> Resource {
        Resource { timeout, ..self }
    }

    /// An amount with its unit.
    #[must_use]
    pub fn text(&self, amount: usize) -> String {
        match self.is_bytes {
            true => ByteSize(amount as u64).display().iec().to_string(),
            false => amount.to_string(),
        }
    }
}

const REQUEST: Option<Awaited> = Some(Awaited::Request);
const RESPONSE: Option<Awaited> = Some(Awaited::Response);

/// Memory for appends in progress. An append waits for up to 25 s.
pub const APPENDS: Resource =
    bytes("append_memory", APPENDS_HELD_BYTES_MAX, REQUEST).with_reserve().waiting(LONG_TIMEOUT);
/// Batches from gRPC and HTTP that have arrived, and wait for `append_memory`. Further appends fail.
pub const WAITING_APPENDS: Resource = bytes("waiting_append_memory", APPENDS_HELD_BYTES_MAX / 2, None).with_reserve();
/// What gRPC buffers for streams that wait for `append_memory` or `partition_memory`. Further streams fail.
pub const PAUSED_STREAMS: Resource = bytes("paused_stream_memory", 4 * APPENDS_HELD_BYTES_MAX, None).with_reserve();
/// Memory for requests without records: writes of keys, requests to the schema registry, and Kafka requests other than
/// Produce. A request waits for up to 10 s, but a write of keys fails.
pub const COORDINATION: Resource = bytes("coordination_memory", COORDINATION_HELD_BYTES_MAX, REQUEST).with_reserve();
/// Memory for large requests that a node receives or holds. A request waits for up to 25 s, and at most two wait on one
/// gRPC connection.
pub const LARGE_REQUESTS: Resource =
    bytes("large_request_memory", LARGE_REQUESTS_HELD_BYTES_MAX, REQUEST).waiting(LONG_TIMEOUT);
/// Large batches that are being replicated. An append waits for up to 10 s.
pub const LARGE_APPENDS: Resource = bytes("large_append_memory", LARGE_APPENDS_INFLIGHT_BYTES, None);
/// Uncommitted appends, for each partition. Kafka producers and streams wait for up to 25 s.
///
/// Raft refuses proposals beyond twice this amount.
pub const PARTITION_APPENDS: Resource =
    bytes("partition_memory", RAFT_UNCOMMITTED_BYTES_MAX as usize / 2, None).with_reserve().waiting(LONG_TIMEOUT);
/// Memory for responses with records. Kafka Fetches shrink to 1 MiB, and a read waits for up to 10 s.
pub const READS: Resource = bytes("read_memory", READS_HELD_BYTES_MAX, RESPONSE).with_reserve();
/// Memory for large responses, and for reads of topics that allow large batches. Kafka Fetches shrink to 1 MiB, and a
/// read waits for up to 10 s.
pub const LARGE_READS: Resource = bytes("large_read_memory", LARGE_READS_HELD_BYTES_MAX, RESPONSE).with_reserve();
/// What gRPC buffers from another node while a client has yet to take a response. Further forwarded reads fail.
pub const FORWARDED_READS: Resource = bytes("forwarded_read_memory", READS_HELD_BYTES_MAX, RESPONSE).with_reserve();
/// Reads of records that have waited for a disk for over a second. The node reports them, and they keep waiting.
///
/// Disks and the archive's downloads have queues of about these widths, which the node's own tasks share, so this
/// resource and the next only count.
pub const DISK_READS: Resource = count("delayed_disk_reads", 6, None);
/// Reads of records that have waited for the archive for over a second. The node reports them, and they keep waiting.
pub const ARCHIVE_READS: Resource = count("delayed_archive_reads", 64, None);
/// Memory for reads of keys that build large responses. A read waits for up to 25 s.
pub const KEY_SCANS: Resource =
    bytes("key_scan_memory", KEYS_HELD_BYTES_MAX, None).with_reserve().waiting(LONG_TIMEOUT);
/// Memory for responses without records, such as those with keys. A request waits for up to 25 s.
pub const KEY_RESPONSES: Resource =
    bytes("key_response_memory", KEYS_HELD_BYTES_MAX, RESPONSE).with_reserve().waiting(LONG_TIMEOUT);
/// Memory for etcd watches, which take 1 KiB each, and more for long keys. A new watch is cancelled.
///
/// It does not wait, since the others may last for days.
pub const WATCHES: Resource = bytes("watch_memory", 256 << 20, None).with_reserve();
/// Memory for Kafka requests while they are handled or wait, which is at least 512 bytes per partition, and at most 128
/// MiB for one request. The node closes the connection.
///
/// Neither these requests nor group members can wait.
pub const KAFKA_REQUESTS: Resource = bytes("kafka_request_memory", 512 << 20, None).with_reserve();
/// The metadata and assignments of the members of classic consumer groups. Further members fail with
/// `GROUP_MAX_SIZE_REACHED`.
pub const GROUP_MEMBERS: Resource = bytes("group_member_memory", 256 << 20, None).with_reserve();
/// Kafka requests that were read and wait for their turn, with at most 2 MiB per connection. Further requests stay in
/// the socket.
///
/// Nobody waits for this resource or the next, and clients work without them.
pub const READ_AHEAD: Resource = bytes("read_ahead_memory", 64 << 20, None);
/// Kafka's fetch sessions (about 200,000 partitions). Further consumers name all their partitions in each Fetch.
pub const FETCH_SESSIONS: Resource = bytes("fetch_session_memory", FETCH_SESSIONS_BYTES_MAX, None);

/// Threads for the computations of requests. A request waits.
pub const WORKERS: Resource = count("request_threads", THREADS, None).with_reserve().waiting(Duration::MAX);
/// Threads for the long computations of requests. A request waits.
pub const SLOW_WORKERS: Resource = count("slow_request_threads", 1, None).waiting(Duration::MAX);
/// Passwords that are being checked. A login waits for up to 5 s.
pub const PASSWORD_CHECKS: Resource = count("password_checks", 1, None).waiting(Duration::from_secs(5));
/// Requests of more than 16 KiB to the schema registry. A request waits for up to 25 s.
///
/// Parsing cannot be interrupted, so a crowd of large requests would delay the small ones.
pub const LARGE_SCHEMAS: Resource = count("large_schema_requests", 4, None).waiting(LONG_TIMEOUT);
/// Threads for the schema registry's work. A request waits, and times out after 30 s.
pub const SCHEMA_WORKERS: Resource = count("schema_threads", 1, None).waiting(Duration::MAX);
/// Threads for the schema registry's work that takes over 50 ms. A request waits, and times out after 30 s.
pub const SLOW_SCHEMA_WORKERS: Resource = count("slow_schema_threads", 1, None).waiting(Duration::MAX);
/// Work queues that are being created, with as many again for small requests. A request waits for up to 10 s.
///
/// All workers of a new group ask for the same ones.
pub const NEW_QUEUES: Resource = Resource { reserve: 1_024, ..count("new_queues", 1_024, None) };
/// HTTP streams, of which each open web console has one. A further stream gets status 429, or the event `failure`.
pub const HTTP_STREAMS: Resource = count("http_streams", HTTP_STREAMS_MAX, RESPONSE);
/// TLS handshakes in progress. A connection waits for up to 60 s.
pub const HANDSHAKES: Resource = Resource {
    stall_max: Duration::from_secs(3),
    ..count("tls_handshakes", HANDSHAKES_MAX, REQUEST).waiting(Duration::from_secs(60))
};
/// TLS handshakes that compute at a time, for each network thread. A handshake waits.
///
/// A step of a handshake takes milliseconds of CPU.
pub const HANDSHAKE_STEPS: Resource = count("tls_handshake_steps", 2, None).waiting(Duration::MAX);
/// Connections and open files, up to the process's limit of file descriptors, less a quarter of it or 4,096, whichever
/// is smaller. The node closes the idle connections of the client that has the most, and refuses its new ones.
pub const CONNECTIONS: Resource = count("connections", 0, None);
