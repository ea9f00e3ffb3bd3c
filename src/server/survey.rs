//! Gathers the status of the cluster and of consumer groups from all nodes, for both gRPC and the web page.

use super::hop::{Hop, LISTING_BYTES_MAX};
use super::service::consumers::{assigned, check_name, GroupDescription, GroupError, PartitionOffset};
use super::service::queues::{GroupQueues, QueueStatus};
use super::service::{KeysSize, Scope, Service, ServiceError, StatusReport};
use super::tls;
use balsa_access::Operation;
use balsa_client::{ClusterStatus, NodeState, NodeStatus};
use balsa_common::ids::NodeId;
use balsa_common::metrics::Failure;
use balsa_common::wire::{self, cluster_client::ClusterClient, consumers_client::ConsumersClient};
use balsa_monitoring::problem::{of_peer, Problem, Severity};
use balsa_state::consumers::AT_LOG_START;
use parking_lot::Mutex;
use std::sync::Arc;
use tonic::Status;

/// A status, with all that `balsa status` adds to it.
pub struct Survey {
    pub status: ClusterStatus,
    pub problems: Vec<Problem>,
    pub notes: Vec<String>,
    /// By node.
    pub tls: Vec<wire::NodeTls>,
    pub work: Vec<wire::NodeWork>,
    pub keys: Option<wire::KeysUsage>,
    pub tolerance: Option<wire::FailureTolerance>,
    /// Each peer with the nodes that it does not reach.
    pub unreached: Vec<(NodeId, NodeId)>,
}

/// What the nodes add to their statuses.
#[derive(Default)]
pub struct Reports {
    tls: Vec<wire::NodeTls>,
    work: Vec<wire::NodeWork>,
    keys: Option<wire::KeysUsage>,
    unreached: Vec<(NodeId, NodeId)>,
}

impl From<KeysSize> for wire::KeysUsage {
    fn from(size: KeysSize) -> wire::KeysUsage {
        wire::KeysUsage {
            quota_bytes: size.limit_bytes,
            used_bytes: size.bytes,
            live_bytes: size.live_bytes,
            retention_ms: None,
        }
    }
}

/// How the cluster stands. Unless it `waits` for the newest catalog, the answer comes at once also during an election.
///
/// # Errors
/// If the caller may not see that much.
pub async fn survey(service: &Service, asked: wire::StatusRequest, waits: bool) -> Result<Survey, ServiceError> {
    let wire::StatusRequest { local_only, nodes_only, with_work } = asked;
    if !nodes_only {
        service.access().permit_cluster(Operation::Describe)?;
    }
    let tls = Vec::from_iter((!nodes_only).then(|| service.monitoring().tls().report(service.node())));
    let work = if with_work && !nodes_only { vec![work_here(service).await] } else { Vec::new() };
    let keys = service.keys().keys_size().filter(|_| !nodes_only).map(Into::into);
    let reports = Mutex::new(Reports { tls, work, keys, unreached: Vec::new() });
    let scope = match (local_only, waits) {
        (true, _) => Scope::Here,
        (false, true) => Scope::Newest,
        (false, false) => Scope::Now,
    };
    let StatusReport { status, mut problems } =
        service.monitoring().status(scope, nodes_only, |hop| status_there(hop, asked, &reports)).await;
    let Reports { mut tls, work, keys, unreached } = reports.into_inner();
    tls.sort_by_key(|report| report.node);
    problems.extend(tls::problems(&tls));
    // A peer collects notes along with the problems, so they are separated only in a merged status.
    let is_note = |problem: &mut Problem| !local_only && problem.kind.definition().severity == Severity::Note;
    let gathered = problems.extract_if(.., is_note).map(|note| note.to_string()).collect();
    let is_silent = |node: &&NodeStatus| node.state == NodeState::Up && tls.iter().all(|it| it.node != node.id.0);
    let silent = status.nodes.iter().filter(|_| !local_only && !nodes_only).filter(is_silent);
    let silent = silent.map(|it| format!("node {} did not respond in time, so its own problems are unknown", it.id));
    let notes = [service.topics().notes(), gathered, tls::notes(&tls), silent.collect()].concat();
    let up = status.nodes.iter().filter(|node| node.state == NodeState::Up).map(|node| node.id).collect();
    let tolerance = match nodes_only || status.nodes.is_empty() {
        true => None,
        false => {
            let tolerance = service.monitoring().tolerance(&up).await;
            let (node_failures, limits) = (tolerance.node_failures, tolerance.described_limits().into_iter());
            let limits =
                limits.map(|(kind, text, topics)| wire::ToleranceLimit { kind: kind.to_owned(), text, topics });
            Some(wire::FailureTolerance { node_failures, limits: limits.collect() })
        }
    };
    Ok(Survey { status, problems, notes, tls, work, keys, tolerance, unreached })
}

/// What another node sees; `None` if it does not answer. What it says of its TLS and its work is added to `reports`.
pub async fn status_there(hop: Hop, asked: wire::StatusRequest, reports: &Mutex<Reports>) -> Option<StatusReport> {
    let status = hop
        .call(wire::StatusRequest { local_only: true, ..asked }, |channel, asked| async move {
            ClusterClient::new(channel).max_decoding_message_size(LISTING_BYTES_MAX).status(asked).await
        })
        .await;
    let mut status = status.ok()?.ok()?.into_inner();
    let mut reports = reports.lock();
    reports.tls.append(&mut status.tls);
    reports.keys = reports.keys.or(status.keys);
    reports.work.append(&mut status.work);
    let report = StatusReport { problems: of_peer(&status), status: status.into() };
    let unreached = report.status.nodes.iter().filter(|node| node.state != NodeState::Up);
    reports.unreached.extend(unreached.map(|node| (hop.node(), node.id)));
    Some(report)
}

async fn work_here(service: &Service) -> wire::NodeWork {
    let (metrics, disk) = (service.metrics(), service.monitoring().disk_space().await);
    let failures = Failure::ALL.into_iter().filter(|(failure, _)| *failure != Failure::Refused);
    wire::NodeWork {
        node: service.node().0,
        appended_records: metrics.appends.records.get(),
        appended_bytes: metrics.appends.bytes.get(),
        failed_appends: failures.map(|(failure, _)| metrics.appends.failures[failure as usize].get()).sum(),
        read_records: metrics.reads.records.get(),
        read_bytes: metrics.reads.bytes.get(),
        append_durations: metrics.appends.durations.get().1.to_vec(),
        sync_durations: metrics.journal_syncs.get().1.to_vec(),
        free_bytes: disk.map(|disk| disk.free_bytes),
        reserve_bytes: disk.map(|disk| disk.reserve_bytes),
    }
}

/// A consumer group as its coordinator has it; `None` if there is none of that name.
///
/// # Errors
/// If the caller may not describe it, or nobody coordinates.
pub async fn consumer_group(
    service: &Service,
    name: String,
    is_passed_on: bool,
) -> Result<Option<wire::ConsumerGroup>, Status> {
    check_name(&name)?;
    if let Some(hop) = if is_passed_on { None } else { service.consumer_groups().coordinator_elsewhere().await? } {
        let call = |channel, asked| async move {
            ConsumersClient::new(channel).max_decoding_message_size(LISTING_BYTES_MAX).describe_group(asked).await
        };
        return Ok(hop.for_read().call(wire::DescribeGroupRequest { name }, call).await??.into_inner().group);
    }
    // First what a majority confirms: a deposed coordinator would say that there is no group which its successor has made.
    let offsets = service.consumer_groups().committed_offsets(&name).await?;
    let group = match service.consumer_groups().consumer_group(&name).await? {
        Some(group) => group,
        None if service.queues().has_queues(&name).await => unlisted_share_group(name.as_str().into()),
        None => return Ok(None),
    };
    Ok(Some(match group.is_share {
        true => share_group_to_wire(group, service.queues().group_queues(&name).await?),
        false => group_to_wire(group, offsets),
    }))
}

/// The groups that the caller may describe, by name. Call it on the coordinator.
///
/// # Errors
/// If this node cannot coordinate now.
pub async fn consumer_groups(service: &Service) -> Result<Vec<wire::ConsumerGroup>, Status> {
    let (mut described, mut groups) = (service.consumer_groups().list_groups().await?, Vec::new());
    let (mut queues, unreachable_topics) = service.queues().queue_statuses_by_group().await;
    let unlisted = queues.keys().filter(|name| described.binary_search_by_key(name, |it| &it.name).is_err());
    described.extend(Vec::from_iter(unlisted.cloned().map(unlisted_share_group)));
    described.sort_by(|one, other| one.name.cmp(&other.name));
    let names = Vec::from_iter(described.iter().filter(|group| !group.is_share).map(|group| group.name.clone()));
    let mut offsets = service.consumer_groups().committed_offsets_of_all(&names).await?.into_iter();
    for group in described {
        if group.is_share {
            let (queues, unreachable_topics) =
                (queues.remove(&group.name).unwrap_or_default(), unreachable_topics.clone());
            groups.push(share_group_to_wire(group, GroupQueues { queues, unreachable_topics }));
        } else {
            groups.push(group_to_wire(group, offsets.next().unwrap_or_default()));
        }
    }
    Ok(groups)
}

/// A share group that has queues, but that `:consumers` has lost in a restore or a recovery.
fn unlisted_share_group(name: Arc<str>) -> GroupDescription {
    GroupDescription { name, state: "Empty", is_classic: false, is_share: true, generation: Default::default() }
}

impl From<GroupError> for Status {
    fn from(error: GroupError) -> Status {
        ServiceError::from(error).into()
    }
}

fn group_to_wire(group: GroupDescription, positions: Vec<PartitionOffset>) -> wire::ConsumerGroup {
    let members = group.generation.members.iter().map(|member| wire::GroupMember {
        id: member.id.to_string(),
        client: member.client.to_string(),
        host: member.host.to_string(),
        partitions: assigned(&member.assignment)
            .into_iter()
            .map(|(topic, partition)| wire::GroupPosition { topic, partition, offset: 0 })
            .collect(),
    });
    let position = |one: PartitionOffset| {
        let offset = one.offset.map(|it| it.0).or((one.epoch == AT_LOG_START).then_some(0))?;
        let (topic, partition) = (one.topic, one.partition);
        Some(wire::GroupPosition { topic, partition, offset })
    };
    wire::ConsumerGroup {
        name: group.name.to_string(),
        state: group.state.to_owned(),
        members: members.collect(),
        positions: positions.into_iter().filter_map(position).collect(),
        is_share_group: group.is_share,
        ..Default::default()
    }
}

fn share_group_to_wire(group: GroupDescription, known: GroupQueues) -> wire::ConsumerGroup {
    let mut group = group_to_wire(group, Vec::new());
    for QueueStatus { topic, partition, progress, .. } in known.queues {
        group.positions.push(wire::GroupPosition { topic: topic.to_string(), partition, offset: progress.start.0 });
        group.queues.push(progress.to_wire(topic.to_string(), partition));
    }
    group.unreachable_topics = known.unreachable_topics.iter().map(ToString::to_string).collect();
    group
}

#[cfg(all(test, not(madsim)))]
mod tests;
