//! Compacted topics: their settings, requests for a pass, and each partition's status.

use super::topics::topics;
use super::{Client, ClientError, Repeat};
use balsa_common::ids::{GroupId, Offset, TimestampMs};
use balsa_common::wire;
use std::ops::Range;

/// How a topic is compacted. In a change, `None` leaves a setting as it is; a server's response sets every field.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
#[non_exhaustive]
pub struct CompactionSettings {
    /// Whether a record is removed once a newer one has the same key.
    pub enabled: Option<bool>,
    /// How long a tombstone stays after its first pass: Kafka's `delete.retention.ms`.
    pub tombstone_retention_ms: Option<u64>,
    /// Younger records are never compacted: `min.compaction.lag.ms`.
    pub lag_ms_min: Option<u64>,
    /// An uncompacted record of this age starts a pass: `max.compaction.lag.ms`.
    pub lag_ms_max: Option<u64>,
    /// The share of uncompacted bytes, from 0 to 1, that starts a pass: `min.cleanable.dirty.ratio`.
    pub dirty_ratio_min: Option<f64>,
}

impl CompactionSettings {
    /// The value of `lag_ms_max` that sets no limit.
    pub const UNLIMITED_MS: u64 = i64::MAX as u64;

    /// Turns compaction on or off, and changes nothing else.
    #[must_use]
    pub fn enabled(enabled: bool) -> CompactionSettings {
        CompactionSettings { enabled: Some(enabled), ..CompactionSettings::default() }
    }
}

impl From<wire::CompactionSettings> for CompactionSettings {
    fn from(settings: wire::CompactionSettings) -> CompactionSettings {
        let wire::CompactionSettings { enabled, tombstone_retention_ms, lag_ms_min, lag_ms_max, dirty_ratio_min } =
            settings;
        CompactionSettings { enabled, tombstone_retention_ms, lag_ms_min, lag_ms_max, dirty_ratio_min }
    }
}

impl From<CompactionSettings> for wire::CompactionSettings {
    fn from(settings: CompactionSettings) -> wire::CompactionSettings {
        let CompactionSettings { enabled, tombstone_retention_ms, lag_ms_min, lag_ms_max, dirty_ratio_min } = settings;
        wire::CompactionSettings { enabled, tombstone_retention_ms, lag_ms_min, lag_ms_max, dirty_ratio_min }
    }
}

/// How far a partition is compacted, according to its leader.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct CompactionStatus {
    /// Whether the topic is compacted.
    pub enabled: bool,
    /// The partition's Raft group. If it changes, the topic was recreated or recovered, and requests must be repeated.
    pub group: GroupId,
    /// The start offset.
    pub start: Offset,
    /// The end offset.
    pub tail: Offset,
    /// Lower offsets have been compacted.
    pub cleaned_up_to: Offset,
    /// The offsets that the running pass has yet to compact.
    pub remaining: Option<Range<Offset>>,
    /// The last pass that finished.
    pub last_pass: Option<CompactionPass>,
    /// Bytes that all passes have removed from one replica.
    pub saved_bytes: u64,
    /// Bytes that the passes of the current leader have added, because they compressed less well than the producer.
    pub grown_bytes: u64,
    /// The newest request, as [`Client::request_compaction`] numbers it.
    pub requested: u64,
    /// The requests up to this one have been served.
    pub served: u64,
    /// Why the pass cannot continue.
    pub stuck: Option<String>,
}

/// A finished compaction pass.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct CompactionPass {
    /// The offset at which it ended, exclusive.
    pub through: Offset,
    /// When it finished, by the log's time.
    pub finished: TimestampMs,
    /// Its duration.
    pub took_ms: u64,
}

impl From<wire::CompactionStatus> for CompactionStatus {
    fn from(status: wire::CompactionStatus) -> CompactionStatus {
        CompactionStatus {
            enabled: status.enabled,
            group: GroupId(status.group),
            start: Offset(status.start),
            tail: Offset(status.tail),
            cleaned_up_to: Offset(status.cleaned_up_to),
            remaining: status.pass.map(|pass| Offset(pass.cursor)..Offset(pass.through)),
            last_pass: status.last_pass.map(|pass| CompactionPass {
                through: Offset(pass.through),
                finished: TimestampMs(pass.time_ms),
                took_ms: pass.took_ms,
            }),
            saved_bytes: status.saved_bytes,
            grown_bytes: status.grown_bytes,
            requested: status.requested,
            served: status.served,
            stuck: Some(status.stuck).filter(|reason| !reason.is_empty()),
        }
    }
}

impl Client {
    /// Requests a pass over a partition, and returns the request's number. The pass has finished once
    /// [`CompactionStatus::served`] reaches that number. The request survives restarts and elections.
    ///
    /// # Errors
    /// If the topic is not compacted, the caller may not delete it, or the outcome is unknown.
    pub async fn request_compaction(&self, topic: &str, partition: u32) -> Result<u64, ClientError> {
        let request = wire::CompactPartitionRequest { topic: topic.to_string(), partition };
        let call = |channel, request| async move { topics(channel).compact_partition(request).await };
        Ok(self.call(Some((topic, partition)), Repeat::Harmless, request, call).await?.request)
    }

    /// How far a partition is compacted.
    ///
    /// # Errors
    /// If there is no such partition, or it has no leader.
    pub async fn compaction_status(&self, topic: &str, partition: u32) -> Result<CompactionStatus, ClientError> {
        let request = wire::DescribeCompactionRequest { topic: topic.to_string(), partition };
        let call = |channel, request| async move { topics(channel).describe_compaction(request).await };
        Ok(self.ask(Some((topic, partition)), request, call).await?.into())
    }
}
