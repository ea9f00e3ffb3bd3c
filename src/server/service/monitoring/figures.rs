//! A node's metrics that are computed at scrape time, and its readiness check.
//!
//! There are no per-partition metrics, because a cluster may have 20,000 partitions; the status lists them instead.
//! Metrics for topics and consumer groups are in `named_figures`.

use super::Monitoring;
use crate::service::archives::ArchiveFigures;
use crate::service::mirrors::MirrorFigures;
use crate::service::{KeysSize, PeerTiming};
use balsa_budget::ResourceUsage;
use balsa_common::ids::{ClusterId, GroupId, NodeId, ReplicaId};
use balsa_common::level::Level;
use balsa_group::driver::{DiskSpace, DriverStatus};
use balsa_group::replica::Role;
use balsa_monitoring::figures::NamedFigures;
use balsa_monitoring::zones;
use balsa_peers::health::HealthTable;
use balsa_peers::PeerStatus;
use balsa_state::catalog::{Catalog, CatalogPartition};
use balsa_state::stepped::SteppedSnapshot;
use balsa_state::MachineView;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Partitions that are looked at before others have a turn: appends would wait for all of 20,000.
const PARTITIONS_PER_TURN: usize = 512;
/// How long the loops that do a node's work may take to say how they stand.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// A node in numbers.
pub struct Figures {
    pub node: NodeId,
    /// `None` before the cluster is bootstrapped.
    pub cluster: Option<ClusterId>,
    /// The cluster's.
    pub level: Level,
    /// Whether the catalog has a leader that can be reached from here.
    pub catalog_led: bool,
    pub partitions: PartitionFigures,
    pub named: NamedFigures,
    /// What groups of consumers take of the room for them; nothing if this node has no replica of their log.
    pub consumers_bytes: u64,
    pub keys: KeysSize,
    pub resources: Vec<ResourceUsage>,
    /// In seconds, and infinite without a backup. `None` until the node has loaded it.
    pub backup_age: Option<f64>,
    pub timings: Vec<PeerTiming>,
    /// The links to the other nodes.
    pub peers: Vec<PeerStatus>,
    pub health: Arc<HealthTable>,
    /// By how many entries each other node is behind where it is furthest behind, in the groups that are led here.
    pub behind: BTreeMap<NodeId, u64>,
    /// Disk, damage and comparisons; `None` if the node's loops did not say.
    pub status: Option<DriverStatus>,
}

/// Partitions as a node sees them.
#[derive(Default)]
pub struct PartitionFigures {
    /// In the catalog.
    pub all: u64,
    /// Without a leader that can be reached from here.
    pub without_leader: u64,
    /// With so many replicas out of reach that they can't elect one.
    pub without_majority: u64,
    /// That take no appends: without a leader, or without a majority that can be reached and has room.
    pub unwritable: u64,
    /// With a replica out of reach.
    pub short: u64,
    /// Whose replicas are to change.
    pub moving: u64,
    /// With a replica here.
    pub hosted: u64,
    /// Led here.
    pub led: u64,
    /// Producer sessions in those that are led here.
    pub sessions: u64,
    /// Led here, with a compaction pass that cannot continue.
    pub compaction_stuck: u64,
    /// The age of the oldest transaction that holds back readers of one that is led here.
    pub oldest_transaction_ms: u64,
    pub mirrors: MirrorFigures,
    pub archive: ArchiveFigures,
    /// For each zone, those that have no majority without it. The catalog counts as one.
    pub zone_dependents: Vec<(String, u64)>,
    /// How many more nodes may fail before one of them, or the catalog, has no majority.
    pub tolerated_failures: u64,
}

/// Partitions of a topic that have a replica on this node, with their bytes on its disk.
pub struct StoredTopic {
    pub name: String,
    pub partitions: Vec<(u32, u64)>,
}

impl Monitoring<'_> {
    /// What this node has stored, of the topics that are wanted.
    pub async fn stored_here(self, is_wanted: impl Fn(&str) -> bool) -> Vec<StoredTopic> {
        let (catalog, mut stored) = (self.router.catalog(), Vec::new());
        for topic in catalog.topics().filter(|topic| is_wanted(&topic.name)) {
            let mut partitions = Vec::new();
            for partition in catalog.partitions_of(topic) {
                let bytes = self.router.driver().stored_bytes(partition.group).await;
                partitions.extend(bytes.ok().map(|bytes| (partition.number, bytes)));
            }
            stored.push(StoredTopic { name: topic.name.to_string(), partitions });
        }
        stored
    }

    /// The space of this node's disk and its reserve, unless the driver fails to answer in time.
    pub async fn disk_space(self) -> Option<DiskSpace> {
        Some(timeout(ANSWER_TIMEOUT, self.router.driver().status()).await.ok()?.ok()?.disk)
    }

    /// This node in numbers.
    pub async fn figures(self) -> Figures {
        let (catalog, peers) = (self.router.catalog(), self.router.peers().status());
        let status = timeout(ANSWER_TIMEOUT, self.router.driver().status()).await.ok().and_then(Result::ok);
        let mut behind: BTreeMap<NodeId, u64> = peers.iter().map(|peer| (peer.node, 0)).collect();
        for (node, lag) in status.iter().flat_map(|status| status.lags.values().flatten()) {
            behind.entry(*node).and_modify(|most| *most = (*most).max(*lag));
        }
        let reachable = self.service.up();
        let is_full = |node: &NodeId| status.as_ref().is_some_and(|status| status.full.contains(node));
        let with_room = reachable.iter().copied().filter(|node| !is_full(node)).collect();
        let (timings, named) = futures::join!(self.ping_peers(), self.named_figures());
        Figures {
            node: self.service.node(),
            cluster: catalog.cluster().map(|cluster| cluster.id),
            level: catalog.level(),
            catalog_led: self.is_led(GroupId::CATALOG, &reachable),
            partitions: self.partition_figures(&catalog, &reachable, &with_room).await,
            named,
            timings,
            health: self.service.health(),
            resources: self.service.clients().usage(),
            keys: self.service.keys().keys_size().unwrap_or_default(),
            backup_age: self.service.backups().backup_age(),
            consumers_bytes: self
                .service
                .consumer_groups()
                .applied_consumers()
                .map_or(0, |consumers| consumers.bytes() as u64),
            peers,
            behind,
            status,
        }
    }

    /// Why this node does not serve as it should, in words; nothing if it does.
    pub async fn complaints(self) -> Vec<String> {
        let mut complaints = Vec::new();
        if !self.is_led(GroupId::CATALOG, &self.service.up()) {
            complaints.push(self.service.no_leader("the cluster metadata".into(), GroupId::CATALOG).to_string());
        }
        match timeout(ANSWER_TIMEOUT, self.router.driver().status()).await {
            Ok(Ok(DriverStatus { retired: true, .. })) => {
                complaints.push("a WAL sync is taking too long; other nodes lead where they can".into());
            }
            Ok(Ok(_)) => {}
            Ok(Err(error)) => complaints.push(error.to_string()),
            Err(_) => complaints.push("the node is too busy to report its status".into()),
        }
        complaints
    }

    async fn partition_figures(
        self,
        catalog: &Catalog,
        reachable: &BTreeSet<NodeId>,
        with_room: &BTreeSet<NodeId>,
    ) -> PartitionFigures {
        let dependents = zones::dependents(catalog).await;
        let mut figures = PartitionFigures {
            zone_dependents: dependents.iter().map(|(zone, all)| (zone.to_string(), all.len() as u64)).collect(),
            tolerated_failures: self.tolerance(reachable).await.node_failures.into(),
            moving: catalog.moving().count() as u64,
            mirrors: self.service.mirrors().figures(catalog),
            archive: self.service.archives().figures(),
            compaction_stuck: self.raised_count(balsa_monitoring::problem::ProblemKind::CompactionStuck) as u64,
            ..PartitionFigures::default()
        };
        for partition in catalog.partitions() {
            figures.count(partition, reachable);
            let is_led = self.is_led(partition.group, reachable);
            figures.without_leader += u64::from(!is_led);
            figures.unwritable += u64::from(!is_led || !has_majority(partition, with_room));
            self.router.driver().look(partition.group, |view| {
                figures.hosted += 1;
                if let (Role::Leader, MachineView::Partition(partition)) = (view.role, &view.machine) {
                    figures.led += 1;
                    figures.sessions += u64::from(partition.sessions);
                    let age_ms = self.oldest_blocker(partition).map_or(0, |blocker| blocker.age_ms);
                    figures.oldest_transaction_ms = figures.oldest_transaction_ms.max(age_ms);
                }
            });
            if figures.all.is_multiple_of(PARTITIONS_PER_TURN as u64) {
                tokio::task::yield_now().await;
            }
        }
        figures
    }

    /// Whether a group has a leader that can be reached from here.
    fn is_led(self, group: GroupId, reachable: &BTreeSet<NodeId>) -> bool {
        self.router.leader_node(group).is_some_and(|node| reachable.contains(&node))
    }
}

impl PartitionFigures {
    fn count(&mut self, partition: &CatalogPartition, reachable: &BTreeSet<NodeId>) {
        self.all += 1;
        self.short += u64::from(!partition.members.replicas().all(|replica| reachable.contains(&replica.node())));
        self.without_majority += u64::from(!has_majority(partition, reachable));
    }
}

/// Whether these nodes have a majority of a partition's voters, and of the outgoing ones.
fn has_majority(partition: &CatalogPartition, nodes: &BTreeSet<NodeId>) -> bool {
    let is_majority = |voters: &[ReplicaId]| {
        voters.is_empty() || 2 * voters.iter().filter(|voter| nodes.contains(&voter.node())).count() > voters.len()
    };
    is_majority(&partition.members.voters) && is_majority(&partition.members.outgoing)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::consumers::PartitionOffset;
    use crate::service::tests::turns_given;
    use crate::stub::replica;
    use crate::stub::serving::{small, ServingNode};
    use balsa_common::ids::TopicId;
    use balsa_group::driver::DriverRequest;
    use balsa_state::catalog::{Members, TopicKind};
    use balsa_state::partition::PartitionCommand;
    use std::sync::Arc;

    #[test]
    fn a_partition_needs_a_majority_of_its_voters_and_of_the_outgoing_ones() {
        let replicas = |nodes: &[u32]| nodes.iter().map(|node| ReplicaId::founding(NodeId(*node))).collect();
        let figures = |voters: &[u32], outgoing: &[u32], learners: &[u32], reachable: &[u32]| {
            let (voters, outgoing, learners) = (replicas(voters), replicas(outgoing), replicas(learners));
            let partition = CatalogPartition {
                group: GroupId(1),
                topic: TopicId::default(),
                topic_name: "t".into(),
                number: 0,
                founding: Arc::default(),
                members: Arc::new(Members { voters, outgoing, learners, ..Members::default() }),
                plan: Default::default(),
                leader: None,
            };
            let mut figures = PartitionFigures::default();
            figures.count(&partition, &reachable.iter().map(|node| NodeId(*node)).collect());
            (figures.short, figures.without_majority)
        };
        assert_eq!(figures(&[1, 2, 3], &[], &[], &[1, 2, 3]), (0, 0));
        assert_eq!(figures(&[1, 2, 3], &[], &[], &[1, 2]), (1, 0));
        assert_eq!(figures(&[1, 2, 3], &[], &[], &[1]), (1, 1));
        assert_eq!(figures(&[1, 2], &[], &[], &[1]), (1, 1), "half is no majority");
        assert_eq!(figures(&[1, 2, 3], &[], &[4], &[1, 2, 3]), (1, 0), "a learner has no vote");
        assert_eq!(figures(&[1, 2, 3], &[1, 4, 5], &[], &[1, 2, 3]), (1, 1));
    }

    #[tokio::test]
    async fn partitions_are_counted_by_leader_majority_and_room() {
        let stub = ServingNode::among(3).await;
        let node = &stub.node;
        let [alone, led, followed] =
            [("alone", 1), ("led", 3), ("followed", 3)].map(|(name, replicas)| node.create_topic(name, replicas));
        node.create_topic("not-here", 3);
        [alone, led, followed].into_iter().for_each(|group| node.host(group, TopicKind::Records));
        node.driver().group(followed).elect(Some(replica(2, 1)));
        let counted = async || {
            let PartitionFigures { all, hosted, without_leader, without_majority, unwritable, short, moving, .. } =
                stub.service.monitoring().figures().await.partitions;
            [all, hosted, without_leader, without_majority, unwritable, short, moving]
        };
        assert_eq!(node.catalog().partition(alone).unwrap().members.nodes(), [NodeId(1)]);
        assert_eq!(counted().await, [4, 3, 2, 3, 3, 3, 0]);
        node.driver().status.full = vec![NodeId(1)];
        node.place(led, &[1]);
        assert_eq!(counted().await, [4, 3, 2, 3, 4, 3, 1]);
    }

    #[tokio::test]
    async fn a_node_is_not_ready_while_its_journal_hangs_or_the_catalogs_leader_is_out_of_reach() {
        let stub = ServingNode::among(3).await;
        assert_eq!(
            (stub.service.monitoring().complaints().await.len(), stub.service.monitoring().figures().await.catalog_led),
            (0, true)
        );
        stub.node.driver().status.retired = true;
        stub.node.driver().group(GroupId::CATALOG).elect(Some(replica(2, 1)));
        let complaints = [
            "the cluster metadata has no leader: without nodes 2, 3 there is no majority",
            "a WAL sync is taking too long; other nodes lead where they can",
        ];
        assert_eq!(stub.service.monitoring().complaints().await, complaints);
        assert!(!stub.service.monitoring().figures().await.catalog_led);
    }

    #[tokio::test]
    async fn sessions_count_at_their_leader_and_a_partition_without_one_is_unwritable() {
        let stub = ServingNode::among(3).await;
        stub.reach(&[2, 3]);
        let groups = stub.topic("t", 4, 3);
        for group in groups.iter().chain(&groups[..1]) {
            stub.agree(*group, &PartitionCommand::OpenSession { name: None }.encode());
            stub.append(*group, small(1));
        }
        stub.driver().group(groups[2]).step_down(Some(replica(2, 1)));
        stub.driver().group(groups[3]).step_down(None);
        let it = stub.service.monitoring().figures().await.partitions;
        assert_eq!([it.led, it.sessions, it.unwritable, it.without_majority], [2, 3, 1, 0]);
    }

    #[tokio::test]
    async fn a_node_is_as_far_behind_as_its_worst_replica_and_consumers_take_room_where_they_are_kept() {
        let stub = ServingNode::at(4, Level::FLOOR).await;
        let lags = |second, third| vec![(NodeId(1), 0), (NodeId(2), second), (NodeId(3), third)];
        stub.driver().status.lags = [(GroupId(1), lags(9, 1)), (GroupId(2), lags(4, 7))].into();
        let figures = stub.service.monitoring().figures().await;
        assert_eq!(figures.behind, [(NodeId(2), 9), (NodeId(3), 7), (NodeId(4), 0)].into());
        assert_eq!(
            (figures.cluster, figures.level, figures.consumers_bytes),
            (Some(ClusterId([7; 16])), Level::FLOOR, 0)
        );

        stub.topic("t", 1, 1);
        stub.coordinate();
        let text = "x".repeat(4_000).into();
        let at = PartitionOffset { topic: "t".into(), partition: 0, offset: None, epoch: 0, text };
        stub.service.consumer_groups().commit_offsets("g", None, vec![at]).await.unwrap();
        assert!((4_000..5_000).contains(&stub.service.monitoring().figures().await.consumers_bytes));
    }

    #[tokio::test]
    async fn a_node_is_not_ready_while_its_driver_does_not_answer() {
        let stub = ServingNode::among(1).await;
        let mut held = stub.hold(|request| matches!(request, DriverRequest::Status { .. }));
        let (ended, ()) = tokio::join!(stub.service.monitoring().complaints(), async { drop(held.recv().await) });
        assert_eq!(ended.len(), 1);
        assert_eq!(stub.service.monitoring().complaints().await, ["the node is too busy to report its status"]);
    }

    #[tokio::test]
    async fn appends_have_a_turn_behind_each_512_partitions_that_are_counted() {
        let stub = ServingNode::among(1).await;
        stub.leaderless_topic("t", 2 * 512 - 1, 1);
        let (catalog, up) = (stub.catalog(), stub.service.up());
        // One while they are counted, and one while the tolerated failures are.
        assert_eq!(turns_given(stub.service.monitoring().partition_figures(&catalog, &up, &up)), 2);
    }
}
