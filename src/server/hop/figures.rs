//! Requests between nodes that collect cluster-wide metrics.

use super::Hop;
use balsa_common::ids::{GroupId, LogIndex, Offset, ReplicaId, TimestampMs};
use balsa_common::wire::measure_replicas_response::{Consumers, Position, Queue, Replica};
use balsa_common::wire::{
    cluster_client::ClusterClient, MeasureReplicasRequest, MeasureReplicasResponse, PingRequest, QueueStatus,
};
use balsa_group::host::{ReplicaMetrics, Volume};
use balsa_state::partition::{QueueCounts, Unaccepted};
use std::collections::BTreeMap;
use std::sync::Arc;

/// All replicas that a node can have, and all positions of consumers.
const HOLDINGS_BYTES_MAX: usize = 32 << 20;

/// What one node holds.
#[derive(Default)]
pub struct Holdings {
    pub replicas: Vec<ReplicaMetrics>,
    /// How many offsets of each replica have no record because of compaction.
    pub gaps: BTreeMap<(GroupId, ReplicaId), u64>,
    pub archived_bytes: BTreeMap<GroupId, u64>,
    /// Empty unless they were asked for, and the node has a replica of their log.
    pub consumers: Vec<GroupOffsets>,
    pub queues: BTreeMap<GroupId, ReplicaQueues>,
}

/// The queues in one replica of a partition.
#[derive(Default)]
pub struct ReplicaQueues {
    pub applied: LogIndex,
    pub is_leader: bool,
    pub by_group: BTreeMap<Arc<str>, QueueProgress>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct QueueProgress {
    /// All earlier records are finished.
    pub start: Offset,
    pub counts: QueueCounts,
    pub unaccepted: Unaccepted,
    /// When the queue was created; zero if that is unknown.
    pub topic_partitions: u32,
    pub has_safe_defaults: bool,
}

impl QueueProgress {
    #[must_use]
    pub(crate) fn to_wire(self, topic: String, partition: u32) -> QueueStatus {
        let (start, QueueCounts { waiting, locked, failed }) = (self.start.0, self.counts);
        let Unaccepted { rejected, out_of_deliveries, trimmed, compacted, skipped } = self.unaccepted;
        QueueStatus {
            topic,
            partition,
            start,
            waiting,
            locked,
            failed,
            rejected,
            out_of_deliveries,
            trimmed,
            compacted,
            skipped,
        }
    }
}

impl ReplicaQueues {
    /// At least one row, so that the receiver also learns that a queue is absent.
    fn to_wire(&self, group: GroupId) -> Vec<Queue> {
        let empty = Queue { group: group.0, applied: self.applied.0, is_leader: self.is_leader, ..Queue::default() };
        if self.by_group.is_empty() {
            return vec![empty];
        }
        let rows = self.by_group.iter().map(|(name, queue)| Queue {
            name: name.to_string(),
            status: Some(queue.to_wire(String::new(), 0)),
            topic_partitions: queue.topic_partitions,
            has_safe_defaults: queue.has_safe_defaults,
            ..empty.clone()
        });
        rows.collect()
    }

    fn add(&mut self, row: Queue) {
        (self.applied, self.is_leader) = (LogIndex(row.applied), row.is_leader);
        let Some(status) = row.status else { return };
        let QueueStatus { waiting, locked, failed, rejected, out_of_deliveries, trimmed, compacted, skipped, .. } =
            status;
        let progress = QueueProgress {
            start: Offset(status.start),
            counts: QueueCounts { waiting, locked, failed },
            unaccepted: Unaccepted { rejected, out_of_deliveries, trimmed, compacted, skipped },
            topic_partitions: row.topic_partitions,
            has_safe_defaults: row.has_safe_defaults,
        };
        self.by_group.insert(row.name.into(), progress);
    }
}

/// How far a consumer group has come.
pub struct GroupOffsets {
    pub name: Arc<str>,
    pub members: u32,
    /// By the Raft group of each partition that it reads; `None` where it has committed nothing.
    pub offsets: BTreeMap<GroupId, Option<Offset>>,
}

/// The response to a ping.
pub struct Pong {
    pub clock: TimestampMs,
    /// Zero if the node knows of no backup.
    pub last_backup: TimestampMs,
    pub memory_bytes: Option<u64>,
}

impl Hop {
    /// `None` if the request fails.
    pub async fn ping(&self) -> Option<Pong> {
        let call = |channel, request| async move { ClusterClient::new(channel).ping(request).await };
        let response = self.call(PingRequest {}, call).await.ok()?.ok()?.into_inner();
        let (clock, last_backup) = (TimestampMs(response.clock_ms), TimestampMs(response.last_backup_ms));
        Some(Pong { clock, last_backup, memory_bytes: response.memory_bytes })
    }

    /// What the other node holds; `None` if it does not answer, or its program is older than this question.
    pub async fn holdings(self, with_consumers: bool) -> Option<Holdings> {
        self.measure(MeasureReplicasRequest { with_consumers, share_group: None }).await
    }

    /// The queues of one share group, or of all.
    pub async fn queues(self, group: Option<&str>) -> Option<Holdings> {
        self.measure(MeasureReplicasRequest { with_consumers: false, share_group: group.map(str::to_owned) }).await
    }

    async fn measure(self, request: MeasureReplicasRequest) -> Option<Holdings> {
        let call = |channel, asked| async move {
            ClusterClient::new(channel).max_decoding_message_size(HOLDINGS_BYTES_MAX).measure_replicas(asked).await
        };
        Some(self.call(request, call).await.ok()?.ok()?.into_inner().into())
    }
}

impl From<Holdings> for MeasureReplicasResponse {
    fn from(holdings: Holdings) -> MeasureReplicasResponse {
        let replicas = holdings.replicas.into_iter().map(|replica| Replica {
            group: replica.group.0,
            id: replica.id.0,
            start: replica.start.0,
            tail: replica.tail.0,
            bytes: replica.bytes,
            led_records: replica.led.records,
            led_bytes: replica.led.bytes,
            archived_bytes: holdings.archived_bytes.get(&replica.group).copied().unwrap_or_default(),
            gaps: holdings.gaps.get(&(replica.group, replica.id)).copied().unwrap_or_default(),
        });
        let consumers = holdings.consumers.into_iter().map(|group| Consumers {
            name: group.name.to_string(),
            members: group.members,
            offsets: group
                .offsets
                .into_iter()
                .map(|(group, offset)| Position {
                    group: group.0,
                    offset: offset.unwrap_or_default().0,
                    is_committed: offset.is_some(),
                })
                .collect(),
        });
        let queues = holdings.queues.iter().flat_map(|(group, replica)| replica.to_wire(*group)).collect();
        MeasureReplicasResponse { replicas: replicas.collect(), queues, consumers: consumers.collect() }
    }
}

impl From<MeasureReplicasResponse> for Holdings {
    fn from(answer: MeasureReplicasResponse) -> Holdings {
        let archived = answer.replicas.iter().filter(|replica| replica.archived_bytes > 0);
        let archived_bytes = archived.map(|replica| (GroupId(replica.group), replica.archived_bytes)).collect();
        let compacted = answer.replicas.iter().filter(|replica| replica.gaps > 0);
        let gaps = compacted.map(|replica| ((GroupId(replica.group), ReplicaId(replica.id)), replica.gaps)).collect();
        let replicas = answer.replicas.into_iter().map(|replica| ReplicaMetrics {
            group: GroupId(replica.group),
            id: ReplicaId(replica.id),
            start: Offset(replica.start),
            tail: Offset(replica.tail),
            bytes: replica.bytes,
            led: Volume { records: replica.led_records, bytes: replica.led_bytes },
        });
        let committed = |one: &Position| (one.is_committed || one.offset > 0).then_some(Offset(one.offset));
        let consumers = answer.consumers.into_iter().map(|group| GroupOffsets {
            name: group.name.into(),
            members: group.members,
            offsets: group.offsets.into_iter().map(|one| (GroupId(one.group), committed(&one))).collect(),
        });
        let mut queues = BTreeMap::<GroupId, ReplicaQueues>::new();
        answer.queues.into_iter().for_each(|row| queues.entry(GroupId(row.group)).or_default().add(row));
        Holdings { replicas: replicas.collect(), gaps, archived_bytes, consumers: consumers.collect(), queues }
    }
}
