//! The service for the cluster itself: status, the watch of catalog and leaders, and the transfer of a leader.

use super::AdminService;
use balsa_access::Operation;
use balsa_client::{CatalogChange, NodeStatus, PartitionStatus};
use balsa_common::ids::{Digest, GroupId, LogIndex, NodeId, Offset, Revision, TimestampMs};
use balsa_common::telemetry::chain;
use balsa_common::wire::{self, cluster_client::ClusterClient};
use balsa_grpc::encode;
use balsa_monitoring::problem::Problem;
use balsa_server::hop::is_passed_on;
use balsa_server::rpc::Reply;
use balsa_server::service::{Cause, KeysAt, ServiceError, VerifyAnswer, VerifyRequest};
use balsa_server::survey::{survey, Survey};
use futures::stream::BoxStream;
use futures::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};
use wire::catalog_event::Event;

impl wire::cluster_server::Cluster for AdminService {
    type WatchCatalogStream = BoxStream<'static, Result<wire::CatalogEvent, Status>>;

    async fn status(&self, request: Request<wire::StatusRequest>) -> Reply<wire::StatusResponse> {
        let request = request.into_inner();
        let mut response = status(survey(&self.service, request, true).await?);
        response
            .nodes
            .iter_mut()
            .for_each(|node| node.zone = self.service.monitoring().registered_zone(NodeId(node.id)));
        Ok(Response::new(response))
    }

    async fn watch_catalog(&self, request: Request<wire::WatchCatalogRequest>) -> Reply<Self::WatchCatalogStream> {
        let changes = self.service.topics().watch_catalog(Revision(request.into_inner().after_revision));
        let events = ReceiverStream::new(changes).map(|changed| {
            let (revision, change) = changed?;
            Ok(wire::CatalogEvent { revision: revision.0, event: event(change) })
        });
        Ok(Response::new(events.boxed()))
    }

    async fn transfer_leader(
        &self,
        request: Request<wire::TransferLeaderRequest>,
    ) -> Reply<wire::TransferLeaderResponse> {
        let wire::TransferLeaderRequest { topic, partition, to_node } = request.into_inner();
        let target = self.service.target_in_cluster(Operation::Alter, &topic, partition).await?;
        self.service.nodes().transfer_leader(&target, NodeId(to_node)).await?;
        Ok(Response::new(wire::TransferLeaderResponse {}))
    }

    async fn measure_replicas(
        &self,
        request: Request<wire::MeasureReplicasRequest>,
    ) -> Reply<wire::MeasureReplicasResponse> {
        let wire::MeasureReplicasRequest { with_consumers, share_group } = request.into_inner();
        let holdings = match share_group {
            Some(group) => self.service.queues().queue_holdings(Some(group.as_str())).await?,
            None => self.service.monitoring().holdings(with_consumers).await?,
        };
        Ok(Response::new(holdings.into()))
    }

    async fn ping(&self, _: Request<wire::PingRequest>) -> Reply<wire::PingResponse> {
        let pong = self.service.monitoring().pong()?;
        let (clock_ms, last_backup_ms) = (pong.clock.0, pong.last_backup.0);
        Ok(Response::new(wire::PingResponse { clock_ms, last_backup_ms, memory_bytes: pong.memory_bytes }))
    }

    async fn keys_quota(&self, request: Request<wire::KeysQuotaRequest>) -> Reply<wire::KeysUsage> {
        let (is_forwarded, request) = (is_passed_on(&request), request.into_inner());
        let keys = match self.service.keys().locate_keys(is_forwarded).await? {
            KeysAt::Here(keys) => keys,
            KeysAt::There(hop) => {
                let call = |channel, request| async move { ClusterClient::new(channel).keys_quota(request).await };
                return hop.call(request, call).await?;
            }
        };
        let size = match (request.bytes, request.retention_ms) {
            (Some(bytes), None) => keys.set_quota(bytes, request.force).await?,
            (None, Some(ms)) => keys.set_retention(ms).await?,
            (None, None) => keys.size().await?,
            (Some(_), Some(_)) => {
                let both = Cause::Invalid("set the quota and the retention in separate requests".into());
                return Err(ServiceError::from(both).into());
            }
        };
        Ok(Response::new(wire::KeysUsage { retention_ms: Some(keys.retention_ms()), ..wire::KeysUsage::from(size) }))
    }

    async fn verify(&self, request: Request<wire::VerifyRequest>) -> Reply<wire::VerifyResponse> {
        let request = request.into_inner();
        let wire::VerifyRequest { topic, partition, after_index, through_index, .. } = request;
        let group = self.service.verification().group_to_verify(&topic, partition).await?;
        if let Some(wire::SnapshotPosition { index, position }) = request.snapshot {
            let range = self.service.verification().verify_snapshot(group, (LogIndex(index), position)).await?;
            return Ok(Response::new(wire::VerifyResponse {
                bytes: range.bytes,
                damage: range.damage.map(|reason| wire::VerifyDamage { reason, next_after_index: 0 }),
                snapshot: range.next.map(|(index, position)| wire::SnapshotPosition { index: index.0, position }),
                ..Default::default()
            }));
        }
        let known = Digest::from_slice(&request.after_hash).map(|chain| (Offset(request.after_tail), chain));
        // No log is that long; the entry behind it must have an index.
        let after = LogIndex(after_index.min(u64::MAX - 1));
        let wanted = VerifyRequest { after, through: LogIndex(through_index), known };
        let answer = verified(self.service.verification().verify(group, wanted).await?);
        let state_differs_at =
            self.service.verification().verdict_on(group).await.map_or(0, |verdict| verdict.index.0.max(1));
        let large_states = if topic.is_empty() { self.service.verification().large_states() } else { Vec::new() };
        Ok(Response::new(wire::VerifyResponse { state_differs_at, large_states, ..answer }))
    }

    async fn copy_log(&self, request: Request<wire::CopyLogRequest>) -> Reply<wire::CopyLogResponse> {
        let request = request.into_inner();
        if request.completed_ms > 0 {
            self.service.backups().report_backup(TimestampMs(request.completed_ms)).await?;
        }
        if request.time {
            let (time, uptime) = self.service.backups().cluster_time().await?;
            let (time_ms, uptime_ms) = (time.0, uptime.as_millis() as u64);
            return Ok(Response::new(wire::CopyLogResponse { time_ms, uptime_ms, ..Default::default() }));
        }
        let piece = self.service.backups().copy_log(GroupId(request.group), (&request).into()).await?;
        Ok(Response::new(wire::CopyLogResponse { piece, ..Default::default() }))
    }

    async fn list_accounts(&self, request: Request<wire::ListAccountsRequest>) -> Reply<wire::ListAccountsResponse> {
        let accounts =
            self.service.recovery().accounts(request.into_inner().read_through).await?.into_iter().map(|account| {
                let (number, time_ms, text) = (account.number, account.at.0, account.text.to_string());
                wire::Account { number, time_ms, text, read: account.is_read }
            });
        Ok(Response::new(wire::ListAccountsResponse { accounts: accounts.collect() }))
    }
}

fn status(survey: Survey) -> wire::StatusResponse {
    let Survey { status, problems, notes, tls, work, keys, tolerance, .. } = survey;
    wire::StatusResponse {
        cluster_id: status.cluster_id,
        nodes: status.nodes.into_iter().map(node_status).collect(),
        partitions: status.partitions.into_iter().map(partition_status).collect(),
        revision: status.revision.0,
        problems: problems.iter().map(Problem::to_string).collect(),
        problem_details: problems.into_iter().map(Into::into).collect(),
        answered_by: status.answered_by.0,
        notes,
        tls,
        work,
        keys,
        tolerance,
    }
}

fn node_status(node: NodeStatus) -> wire::NodeStatus {
    let usage = node.usage.map(|usage| wire::ProcessUsage {
        cpu_us: usage.cpu_us,
        resident_bytes: usage.resident_bytes,
        written_bytes: usage.written_bytes,
    });
    wire::NodeStatus {
        id: node.id.0,
        address: node.address,
        state: node.state.to_wire() as i32,
        version: node.version,
        leads: node.leads,
        zone: None,
        usage,
    }
}

fn partition_status(partition: PartitionStatus) -> wire::PartitionStatus {
    let lag = partition.lag.into_iter().map(|(node, entries)| wire::ReplicaLag { node: node.0, entries });
    wire::PartitionStatus {
        topic: partition.topic,
        partition: partition.partition,
        leader: partition.leader.map(encode::leader),
        replicas: partition.replicas.into_iter().map(|node| node.0).collect(),
        tail: partition.tail.unwrap_or_default().0,
        start: partition.start.0,
        lag: lag.collect(),
        tail_known: partition.tail.is_some(),
    }
}

fn verified(answer: VerifyAnswer) -> wire::VerifyResponse {
    let VerifyAnswer { kept, first, start, needed_index, sum, bytes, damage } = answer;
    let damage = damage.map(|damage| wire::VerifyDamage {
        reason: chain(&damage.error),
        next_after_index: damage.next_start.unwrap_or_default().0,
    });
    wire::VerifyResponse {
        first_index: kept.start.0,
        end_index: kept.end.0,
        through_index: sum.through.0,
        from_offset: sum.from.0,
        tail: sum.tail.0,
        hash: encode::digest(sum.chain),
        results: encode::digest(sum.results),
        bytes,
        damage,
        records: sum.records,
        first_offset: Some(first.0),
        agreed_start: start.map(|start| start.0),
        needed_index: needed_index.map(|index| index.0),
        ..Default::default()
    }
}

/// `None` for a change that the protocol has no event for.
fn event(change: CatalogChange) -> Option<Event> {
    Some(match change {
        CatalogChange::TopicSet(topic) => Event::TopicSet(encode::topic(topic)),
        CatalogChange::TopicDeleted(name) => Event::TopicDeleted(name),
        CatalogChange::LeaderChanged { topic, partition, group, leader } => {
            let leader = leader.map(encode::leader);
            Event::LeaderChanged(wire::LeaderChanged { topic, partition, group: group.0, leader })
        }
        CatalogChange::NodeSet { node, address } => Event::NodeSet(wire::NodeSet { id: node.0, address }),
        CatalogChange::Synced => Event::Synced(true),
        _ => return None,
    })
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;
    use balsa_client::NodeState;
    use balsa_common::usage::Usage;

    #[test]
    fn a_node_is_told_with_what_its_process_uses() {
        let usage = Some(Usage { cpu_us: 1, resident_bytes: 2, written_bytes: 3 });
        let (address, version) = Default::default();
        let node = NodeStatus::new(NodeId(1), address, NodeState::Up, version, usage);
        assert_eq!(
            node_status(node).usage,
            Some(wire::ProcessUsage { cpu_us: 1, resident_bytes: 2, written_bytes: 3 })
        );
    }
}
