//! Requests between nodes that collect cluster-wide metrics.

use super::Hop;
use crate::common::ids::{GroupId, Offset, ReplicaId, TimestampMs};
use crate::common::wire::measure_replicas_response::{Consumers, Position, Replica};
use crate::common::wire::{
    cluster_client::ClusterClient, MeasureReplicasRequest, MeasureReplicasResponse, PingRequest,
};
use crate::group::host::{ReplicaMetrics, Volume};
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
    /// Empty unless they were asked for, and the node has a replica of their log.
    pub consumers: Vec<GroupOffsets>,
}

/// How far a consumer group has come.
pub struct GroupOffsets {
    pub name: Arc<str>,
    pub members: u32,
    /// By the Raft group of each partition that it reads; zero where it has committed nothing.
    pub offsets: BTreeMap<GroupId, Offset>,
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
        let call = |channel, asked| async move {
            ClusterClient::new(channel).max_decoding_message_size(HOLDINGS_BYTES_MAX).measure_replicas(asked).await
        };
        Some(self.call(MeasureReplicasRequest { with_consumers }, call).await.ok()?.ok()?.into_inner().into())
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
            gaps: holdings.gaps.get(&(replica.group, replica.id)).copied().unwrap_or_default(),
        });
        let consumers = holdings.consumers.into_iter().map(|group| Consumers {
            name: group.name.to_string(),
            members: group.members,
            offsets: group
                .offsets
                .into_iter()
                .map(|(group, offset)| Position { group: group.0, offset: offset.0 })
                .collect(),
        });
        MeasureReplicasResponse { replicas: replicas.collect(), consumers: consumers.collect() }
    }
}

impl From<MeasureReplicasResponse> for Holdings {
    fn from(answer: MeasureReplicasResponse) -> Holdings {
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
        let consumers = answer.consumers.into_iter().map(|group| GroupOffsets {
            name: group.name.into(),
            members: group.members,
            offsets: group.offsets.into_iter().map(|one| (GroupId(one.group), Offset(one.offset))).collect(),
        });
        Holdings { replicas: replicas.collect(), gaps, consumers: consumers.collect() }
    }
}
