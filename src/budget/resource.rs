//! The resources that a node's clients share, with their limits. Programs depend on the names.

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

pub const APPENDS: Resource =
    bytes("append_memory", APPENDS_HELD_BYTES_MAX, REQUEST).with_reserve().waiting(LONG_TIMEOUT);
/// gRPC and HTTP batches that have arrived, and wait for `APPENDS`.
pub const WAITING_APPENDS: Resource = bytes("waiting_append_memory", APPENDS_HELD_BYTES_MAX / 2, None).with_reserve();
/// What the transport buffers for gRPC streams that have paused for `APPENDS` or `PARTITION_APPENDS`.
pub const PAUSED_STREAMS: Resource = bytes("paused_stream_memory", 4 * APPENDS_HELD_BYTES_MAX, None).with_reserve();
pub const COORDINATION: Resource = bytes("coordination_memory", COORDINATION_HELD_BYTES_MAX, REQUEST).with_reserve();
pub const LARGE_REQUESTS: Resource =
    bytes("large_request_memory", LARGE_REQUESTS_HELD_BYTES_MAX, REQUEST).waiting(LONG_TIMEOUT);
pub const LARGE_APPENDS: Resource = bytes("large_append_memory", LARGE_APPENDS_INFLIGHT_BYTES, None);
/// One for each partition. Raft refuses proposals beyond twice this amount.
pub const PARTITION_APPENDS: Resource =
    bytes("partition_memory", RAFT_UNCOMMITTED_BYTES_MAX as usize / 2, None).with_reserve().waiting(LONG_TIMEOUT);
pub const READS: Resource = bytes("read_memory", READS_HELD_BYTES_MAX, RESPONSE).with_reserve();
pub const LARGE_READS: Resource = bytes("large_read_memory", LARGE_READS_HELD_BYTES_MAX, RESPONSE).with_reserve();
/// What the transport buffers from another node while a client has yet to take a response.
pub const FORWARDED_READS: Resource = bytes("forwarded_read_memory", READS_HELD_BYTES_MAX, RESPONSE).with_reserve();
/// Reads that have waited long for a disk, or for the archive's downloads. Those have queues of about these widths, which
/// the node's own tasks share, so these two only count.
pub const DISK_READS: Resource = count("delayed_disk_reads", 6, None);
pub const ARCHIVE_READS: Resource = count("delayed_archive_reads", 64, None);
pub const KEY_SCANS: Resource =
    bytes("key_scan_memory", KEYS_HELD_BYTES_MAX, None).with_reserve().waiting(LONG_TIMEOUT);
pub const KEY_RESPONSES: Resource =
    bytes("key_response_memory", KEYS_HELD_BYTES_MAX, RESPONSE).with_reserve().waiting(LONG_TIMEOUT);
/// The watches on keys. A watch that does not fit is refused, since the others may last for days.
pub const WATCHES: Resource = bytes("watch_memory", 256 << 20, None).with_reserve();
/// What Kafka's requests become while they are handled, and the metadata of classic group members. Neither can wait.
pub const KAFKA_REQUESTS: Resource = bytes("kafka_request_memory", 512 << 20, None).with_reserve();
pub const GROUP_MEMBERS: Resource = bytes("group_member_memory", 256 << 20, None).with_reserve();
/// Nobody waits for these two, and clients work without them.
pub const READ_AHEAD: Resource = bytes("read_ahead_memory", 64 << 20, None);
pub const FETCH_SESSIONS: Resource = bytes("fetch_session_memory", FETCH_SESSIONS_BYTES_MAX, None);

pub const WORKERS: Resource = count("request_threads", THREADS, None).with_reserve().waiting(Duration::MAX);
pub const SLOW_WORKERS: Resource = count("slow_request_threads", 1, None).waiting(Duration::MAX);
pub const PASSWORD_CHECKS: Resource = count("password_checks", 1, None).waiting(Duration::from_secs(5));
/// Parsing cannot be interrupted, so a crowd of large requests would delay the small ones.
pub const LARGE_SCHEMAS: Resource = count("large_schema_requests", 4, None).waiting(LONG_TIMEOUT);
/// The registry's computations, and those of them that were not quick.
pub const SCHEMA_WORKERS: Resource = count("schema_threads", 1, None).waiting(Duration::MAX);
pub const SLOW_SCHEMA_WORKERS: Resource = count("slow_schema_threads", 1, None).waiting(Duration::MAX);
/// Work queues that are being created. All workers of a new group ask for the same ones.
pub const NEW_QUEUES: Resource = Resource { reserve: 1_024, ..count("new_queues", 1_024, None) };
pub const HTTP_STREAMS: Resource = count("http_streams", HTTP_STREAMS_MAX, RESPONSE);
pub const HANDSHAKES: Resource = Resource {
    stall_max: Duration::from_secs(3),
    ..count("tls_handshakes", HANDSHAKES_MAX, REQUEST).waiting(Duration::from_secs(60))
};
/// A step of a handshake takes milliseconds of CPU. The limit is for each network thread.
pub const HANDSHAKE_STEPS: Resource = count("tls_handshake_steps", 2, None).waiting(Duration::MAX);
/// The process's limit of descriptors decides this one.
pub const CONNECTIONS: Resource = count("connections", 0, None);
