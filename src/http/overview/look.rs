//! Polls the cluster once, and encodes the result as JSON for the web page.

use balsa_access::{Kind, Operation};
use balsa_client::{NodeState, NodeStatus, PartitionStatus};
use balsa_common::clock::Clock;
use balsa_common::ids::NodeId;
use balsa_common::level::Program;
use balsa_common::metrics::Durations;
use balsa_common::wire;
use balsa_monitoring::events::{EventKind, RecentEvent};
use balsa_monitoring::figures::{ClusterFigures, TopicFigures};
use balsa_monitoring::problem::{Problem, ProblemKind, Severity};
use balsa_server::service::{Service, TopicPlacement};
use balsa_server::survey::{self, Survey};
use balsa_state::catalog::NodeMark;
use serde_json::{json, Value};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::timeout;
use tonic::Status;

/// How long the coordinator may take to describe a group.
const GROUP_TIMEOUT: Duration = Duration::from_millis(500);

/// What the page shows in detail.
pub(super) struct Focus {
    pub topic: Option<String>,
    pub group: Option<String>,
    pub subject: Option<String>,
}

impl Focus {
    /// Which of the page's actions the user may take, at least on some name.
    pub fn permitted_actions(&self, service: &Service) -> Value {
        let access = service.access();
        let may = |operation, kind, name: &Option<String>| match name {
            Some(name) => access.may(operation, kind, name),
            None => access.may_some(operation, kind),
        };
        json!({
            "create": access.may_on_cluster(Operation::Create) || access.may_some(Operation::Create, Kind::Topic),
            "read": may(Operation::Read, Kind::Topic, &self.topic),
            "append": may(Operation::Write, Kind::Topic, &self.topic),
            "configure": may(Operation::AlterConfigs, Kind::Topic, &self.topic),
            "reset": may(Operation::Read, Kind::Group, &self.group),
            "requeue": may(Operation::Read, Kind::Group, &self.group),
            "register": may(Operation::Write, Kind::Subject, &self.subject),
            "put": access.may_some(Operation::Write, Kind::Keys),
        })
    }
}

pub(super) struct Look {
    /// Whether the caller may describe the cluster. Otherwise the survey has the nodes alone.
    is_whole: bool,
    survey: Survey,
    figures: ClusterFigures,
    placement: Vec<TopicPlacement>,
    group: Option<wire::ConsumerGroup>,
}

/// Figures of topics, and how long before this look they were taken.
type Earlier<'a> = Option<(Duration, &'a [TopicFigures])>;

/// What a group has committed in a partition, and which of its members reads it.
type OffsetAndClient<'a> = (Option<u64>, Option<&'a str>);

impl Look {
    pub async fn take(service: &Service, focus: &Focus) -> Result<Look, Status> {
        let is_whole = service.access().may_describe_cluster();
        let asked = wire::StatusRequest { local_only: false, nodes_only: !is_whole, with_work: true };
        let (survey, figures) =
            futures::join!(survey::survey(service, asked, false), service.monitoring().cluster_figures());
        let mut look =
            Look { is_whole, survey: survey?, figures, placement: service.monitoring().placement(), group: None };
        let is_focus = |group: &str| focus.group.as_deref() == Some(group);
        look.figures.lags.retain(|lag| is_focus(&lag.group) || !service.queues().is_requeue_progress(&lag.group));
        // Asking for a group that is not there would make the topic of consumers.
        if let Some(name) = focus.group.as_ref().filter(|name| look.figures.lags.iter().any(|lag| *lag.group == **name))
        {
            let described = timeout(GROUP_TIMEOUT, survey::consumer_group(service, name.clone(), false)).await;
            look.group = described.ok().and_then(Result::ok).flatten();
        }
        // The status has what all nodes know of leaders, and its problems count by that.
        for TopicPlacement { topic, partitions, .. } in &mut look.placement {
            for (placement, status) in partitions.iter_mut().zip(partitions_of(&look.survey, &topic.name)) {
                placement.leader = status.leader.as_ref().map(|leader| leader.node);
            }
        }
        Ok(look)
    }

    pub fn into_figures(self) -> Vec<TopicFigures> {
        self.figures.topics
    }

    pub fn to_json(&self, service: &Service, focus: &Focus, earlier: Earlier<'_>) -> Value {
        let Survey { status, problems, notes, .. } = &self.survey;
        let problems = problems.iter().filter(|problem| self.is_whole || problem.kind.definition().is_public);
        let lags = self.figures.lags.iter().map(|lag| {
            json!({
                "group": *lag.group, "topic": *lag.topic, "members": lag.members, "records": lag.records,
                "silent_partitions": lag.silent_partitions, "is_share": lag.queue.is_some(),
            })
        });
        let partitions = focus.topic.iter().flat_map(|topic| partitions_of(&self.survey, topic));
        json!({
            "time_ms": Clock::default().now().0,
            "cluster": status.cluster_id,
            "node": status.answered_by.0,
            "user": service.access().user().as_deref(),
            "has_rights": service.access().rights_are_on(Kind::Cluster) || service.access().rights_are_on(Kind::Keys),
            "access_revision": service.access().access_revision().0,
            "is_whole": self.is_whole,
            "problems": list(problems.map(problem)),
            "notes": if self.is_whole { &notes[..] } else { &[] },
            "events": list(service.monitoring().recent_events().iter().map(event)),
            "bounds_us": Durations::BOUNDS_US,
            "nodes": list(status.nodes.iter().map(|node| self.node(service, node))),
            "topics": list(self.placement.iter().map(|placement| self.topic(placement, earlier))),
            "lags": list(lags),
            "has_all_groups": self.figures.has_all_groups && self.stale_ms().is_none(),
            "stale_ms": self.stale_ms(),
            "starting": self.starting_count(service),
            "keys": {"exist": service.monitoring().has_keys(), "prefixes": service.monitoring().readable_prefixes()},
            "keys_size": self.survey.keys.map(|it| json!({"live_bytes": it.live_bytes, "quota_bytes": it.quota_bytes})),
            "partitions": list(partitions.map(partition)),
            "group": self.group.as_ref().map(|group| self.group(service, group)),
        })
    }

    /// How old the figures are at least, if this node reaches no majority.
    fn stale_ms(&self) -> Option<u64> {
        self.survey.problems.iter().find(|problem| problem.kind == ProblemKind::NodeInMinority)?.age_ms
    }

    /// The partitions that have no leader only because they are new.
    fn starting_count(&self, service: &Service) -> usize {
        // Only the status knows which of them have had one.
        if self.survey.problems.iter().any(|problem| problem.kind == ProblemKind::PartitionsLeaderless) {
            return 0;
        }
        let starting = service.monitoring().starting_partitions();
        let partitions = self.placement.iter().flat_map(|it| it.topic.groups.iter().zip(&it.partitions));
        partitions.filter(|(group, partition)| partition.leader.is_none() && starting.contains(group)).count()
    }

    fn is_down(&self, id: NodeId) -> bool {
        self.survey.status.nodes.iter().any(|node| node.id == id && node.state == NodeState::Down)
    }

    fn node(&self, service: &Service, node: &NodeStatus) -> Value {
        let partitions = || self.placement.iter().flat_map(|placement| &placement.partitions);
        let work = self.survey.work.iter().find(|work| work.node == node.id.0).map(|work| {
            let usage = node.usage.unwrap_or_default();
            json!({
                "appended_records": work.appended_records, "appended_bytes": work.appended_bytes,
                "failed_appends": work.failed_appends, "read_records": work.read_records, "read_bytes": work.read_bytes,
                "appends": work.append_durations, "syncs": work.sync_durations,
                "free_bytes": work.free_bytes, "reserve_bytes": work.reserve_bytes,
                "cpu_us": usage.cpu_us, "resident_bytes": usage.resident_bytes,
            })
        });
        let is_cut = service.health().is_cut(service.node(), node.id);
        let may_be_running = node.state == NodeState::Down && (is_cut || self.stale_ms().is_some());
        let leads = partitions().filter(|partition| partition.leader == Some(node.id)).count();
        let mark = match service.monitoring().mark_of(node.id) {
            NodeMark::None => None,
            NodeMark::Draining => Some("draining"),
            NodeMark::Leaving => Some("leaving"),
            NodeMark::Lost => Some("lost"),
        };
        json!({
            "id": node.id.0, "address": node.address, "state": node.state.name(), "mark": mark.filter(|_| self.is_whole),
            "version": Program::registered(&node.version).version, "work": work,
            "zone": service.monitoring().registered_zone(node.id),
            "down": service.monitoring().outage_of(node.id).map(|it| json!({"since_ms": it.since.0, "is_exact": it.is_exact})),
            "may_be_running": may_be_running, "leads": (!may_be_running).then_some(leads),
            "replicas": partitions().filter(|partition| partition.replicas.contains(&node.id)).count(),
        })
    }

    /// Of each partition only its leader, where 0 is nobody; there may be 20,000.
    fn topic(
        &self,
        TopicPlacement { topic, policy, is_mirrored, partitions }: &TopicPlacement,
        earlier: Earlier<'_>,
    ) -> Value {
        // Figures that leave partitions out would look like a loss.
        let figures = figures_of(&self.figures.topics, &topic.name).filter(|it| it.silent_partitions == 0);
        let rates =
            figures.zip(earlier).filter(|_| self.stale_ms().is_none()).and_then(|(figures, (since, earlier))| {
                let appended = figures.appended_since(figures_of(earlier, &topic.name)?);
                Some([appended.records, appended.bytes].map(|amount| amount as f64 / since.as_secs_f64()))
            });
        let is_down = |node: &NodeId| self.is_down(*node);
        let short = (0..partitions.len()).filter(|number| partitions[*number].replicas.iter().any(is_down));
        let moves = partitions.iter().enumerate().filter_map(|(number, partition)| {
            Some(json!({"partition": number, "to": numbers(partition.moves_to.as_ref()?)}))
        });
        json!({
            "name": *topic.name, "id": topic.id.to_string(),
            "replication": topic.replication, "compacted": policy.compacts, "mirrored": is_mirrored,
            "retention_ms": policy.retention.age_ms, "retention_bytes": policy.retention.bytes,
            "records": figures.map(|it| it.records), "bytes": figures.map(|it| it.bytes),
            "disk_bytes": figures.map(|it| it.disk_bytes), "archived_bytes": figures.map(|it| it.archived_bytes),
            "records_second": rates.map(|rates| rates[0]), "bytes_second": rates.map(|rates| rates[1]),
            "leaders": list(partitions.iter().map(|partition| partition.leader.map_or(0, |node| node.0))),
            "short": list(short), "moves": list(moves.filter(|_| self.is_whole)),
        })
    }

    fn group(&self, service: &Service, group: &wire::ConsumerGroup) -> Value {
        let mut places: BTreeMap<(&str, u32), OffsetAndClient<'_>> = BTreeMap::new();
        for position in &group.positions {
            places.entry((&position.topic, position.partition)).or_default().0 = Some(position.offset);
        }
        for (member, given) in group.members.iter().flat_map(|one| one.partitions.iter().map(move |given| (one, given)))
        {
            places.entry((&given.topic, given.partition)).or_default().1 = Some(&member.client);
        }
        places.retain(|(topic, _), _| service.access().may(Operation::Describe, Kind::Topic, topic));
        let positions = places.into_iter().map(|((topic, number), (offset, client))| {
            let status = partitions_of(&self.survey, topic).get(number as usize);
            let behind = status.and_then(|it| Some(it.tail?.0.saturating_sub(offset.unwrap_or(0).max(it.start.0))));
            json!({"topic": topic, "partition": number, "offset": offset, "behind": behind, "client": client})
        });
        let members = group.members.iter().map(|member| {
            json!({"id": member.id, "client": member.client, "host": member.host, "partitions": member.partitions.len()})
        });
        if group.is_share_group {
            return json!({
                "state": group.state, "members": list(members), "queues": list(group.queues.iter().map(queue)),
                "unreachable_topics": group.unreachable_topics,
            });
        }
        json!({"state": group.state, "members": list(members), "positions": list(positions)})
    }
}

fn queue(queue: &wire::QueueStatus) -> Value {
    json!({
        "topic": queue.topic, "partition": queue.partition, "start": queue.start,
        "waiting": queue.waiting, "locked": queue.locked, "failed": queue.failed,
        "rejected": queue.rejected, "out_of_deliveries": queue.out_of_deliveries,
        "trimmed": queue.trimmed, "compacted": queue.compacted, "skipped": queue.skipped,
    })
}

fn problem(problem: &Problem) -> Value {
    let kind = problem.kind.definition();
    let is_grave = kind.severity == Severity::Critical;
    json!({"kind": kind.name, "text": problem.to_string(), "advice": problem.advice(), "is_grave": is_grave})
}

fn event(event: &RecentEvent) -> Value {
    let tone = match event.kind {
        EventKind::NodeDown(_) => "grave",
        EventKind::FaultBegan(_) => "warn",
        EventKind::NodeUp(_) | EventKind::FaultEnded(_) => "well",
        _ => "",
    };
    json!({"time_ms": event.time.0, "text": event.text, "tone": tone})
}

fn partition(status: &PartitionStatus) -> Value {
    let behind = status.lag.iter().filter(|(_, entries)| *entries > 0).map(|(node, entries)| json!([node.0, entries]));
    json!({
        "partition": status.partition, "term": status.leader.as_ref().map(|leader| leader.term.0),
        "replicas": numbers(&status.replicas), "start": status.tail.map(|_| status.start.0), "tail": status.tail.map(|tail| tail.0),
        "behind": list(behind),
    })
}

/// A status has them sorted by topic and number.
fn partitions_of<'a>(survey: &'a Survey, topic: &str) -> &'a [PartitionStatus] {
    let all = &survey.status.partitions;
    &all[all.partition_point(|it| *it.topic < *topic)..all.partition_point(|it| *it.topic <= *topic)]
}

fn figures_of<'a>(all: &'a [TopicFigures], topic: &str) -> Option<&'a TopicFigures> {
    all.binary_search_by(|figures| (*figures.name).cmp(topic)).ok().map(|place| &all[place])
}

fn numbers(nodes: &[NodeId]) -> Value {
    list(nodes.iter().map(|node| node.0))
}

fn list(items: impl Iterator<Item = impl Into<Value>>) -> Value {
    items.collect()
}

#[cfg(test)]
mod tests;
