//! What a status says of nodes and partitions, and when it reports each problem.

use super::*;
use crate::service::tests::turns_given;
use crate::stub::callers::KEYS;
use crate::stub::serving::{small, ServingNode};
use crate::stub::{at_once, registration, replica, StubNode};
use balsa_common::ids::ReplicaId;
use balsa_common::ids::{ClusterId, Incarnation, LogIndex, Offset, Term};
use balsa_common::level::{Level, Program};
use balsa_group::driver::DriverStatus;
use balsa_group::host::{Differing, LostRange};
use balsa_group::quarantine::{DivergenceKind, DivergenceMarker};
use balsa_monitoring::problem::ProblemKind::*;
use balsa_monitoring::problem::{AffectedLog, ProblemKind};
use balsa_state::catalog::NodeMark;
use balsa_state::catalog::{CatalogCommand, Members, NodeRegistration};
use balsa_state::consumers::{ConsumersCommand, Generation, Member};
use std::future::ready;

/// The report of a node whose peers answer with `others`. Each peer also has a problem that is not local.
async fn report(node: &ServingNode, scope: Scope, others: &[ClusterStatus]) -> StatusReport {
    let answer = |status: &ClusterStatus| StatusReport {
        problems: vec![Problem::sample(NodeUnreachable)],
        status: status.clone(),
    };
    let ask = |hop: Hop| ready(others.iter().find(|other| other.answered_by == hop.node()).map(answer));
    at_once(node.service.monitoring().status(scope, false, ask)).await
}

async fn status(node: &ServingNode, scope: Scope, others: &[ClusterStatus]) -> ClusterStatus {
    let StatusReport { mut status, problems } = report(node, scope, others).await;
    status.problems = problems.iter().map(|it| it.kind.definition().name.into()).collect();
    status
}

async fn problems(node: &ServingNode) -> Vec<Problem> {
    report(node, Scope::Now, &[]).await.problems
}

async fn of_kind(node: &ServingNode, kind: ProblemKind) -> Vec<Problem> {
    problems(node).await.into_iter().filter(|problem| problem.kind == kind).collect()
}

/// A problem of a partition of `t`.
fn of_t(kind: ProblemKind, partition: u32) -> Problem {
    Problem { log: Some(AffectedLog::Partition { topic: "t".into(), partition }), ..Problem::new(kind) }
}

fn blocked(kind: ProblemKind, partition: u32, node: u32) -> Problem {
    Problem { node: Some(NodeId(node)), ..of_t(kind, partition) }
}

fn no_majority(partition: u32, without: u32) -> Problem {
    Problem { nodes: vec![NodeId(without)], ..of_t(NoMajority, partition) }
}

fn doubtful(problem: Problem) -> Problem {
    Problem { is_doubtful: true, ..problem }
}

/// Name, leader, offsets and lags of each.
fn partitions(status: &ClusterStatus) -> Vec<String> {
    let line = |it: &PartitionStatus| {
        let (leader, tail) = (it.leader.as_ref().map(|leader| leader.node.0), it.tail.map(|tail| tail.0));
        let lag: Vec<_> = it.lag.iter().map(|(node, entries)| (node.0, entries)).collect();
        format!("{}/{} {leader:?} {}..{tail:?} {lag:?}", it.topic, it.partition, it.start)
    };
    status.partitions.iter().map(line).collect()
}

/// What a node says of one partition of `t`.
fn word_of(node: u32, partition: u32, leader: (u32, u64), tail: Option<u64>) -> ClusterStatus {
    let lag = Vec::from_iter((leader.0 == node).then_some((NodeId(1), 4)));
    let leader = Some(Leader { node: NodeId(leader.0), term: Term(leader.1), address: String::new() });
    let mut partition = PartitionStatus::new("t".into(), partition, leader, Vec::new());
    partition.start = Offset(node.into());
    partition.tail = tail.map(Offset);
    partition.lag = lag;
    ClusterStatus::new(String::new(), Vec::new(), vec![partition], Default::default(), NodeId(node))
}

fn set_mark(node: &ServingNode, of: u32, mark: NodeMark) {
    node.change(CatalogCommand::MarkNode { node: NodeId(of), incarnation: Incarnation([of as u8; 16]), mark });
}

#[tokio::test]
async fn partitions_are_sorted_and_have_what_this_node_knows_of_them() {
    let node = ServingNode::among(3).await;
    let (t, a) = (node.topic("t", 3, 3), node.topic("a", 1, 3));
    node.reach(&[2, 3]);
    node.append(a[0], small(5));
    node.trim(a[0], 2);
    node.driver().group(t[1]).step_down(Some(replica(2, 1)));
    node.give_away(t[2], 3);
    node.driver().status.lags = [t[0], t[1]].map(|group| (group, vec![(NodeId(2), 9)])).into();
    let here = status(&node, Scope::Here, &[]).await;
    let expected = [
        "a/0 Some(1) 2..Some(5) [(1, 0), (2, 0), (3, 0)]",
        "t/0 Some(1) 0..Some(0) [(2, 9)]",
        "t/1 Some(2) 0..Some(0) []",
        "t/2 Some(3) 0..None []",
    ];
    assert_eq!(partitions(&here), expected);
    let nodes: Vec<_> = here.nodes.iter().map(|it| (it.id.0, &*it.address, it.state, it.leads)).collect();
    assert_eq!(
        nodes,
        [
            (1, "127.0.0.1:1", NodeState::Up, 2),
            (2, "127.0.0.2:1", NodeState::Up, 1),
            (3, "127.0.0.3:1", NodeState::Up, 1)
        ]
    );
    assert!(here.nodes[1..].iter().all(|other| other.usage.is_none()));
    assert_eq!((here.problems, here.revision, here.answered_by), (vec![], node.catalog().revision(), NodeId(1)));

    node.create_topic_elsewhere("new", 1);
    assert_eq!(status(&node, Scope::Now, &[]).await.partitions.len(), 4);
    assert_eq!(status(&node, Scope::Newest, &[]).await.partitions.len(), 5);
}

#[tokio::test]
async fn the_longest_log_and_the_latest_leader_of_a_node_with_a_replica_count() {
    let node = ServingNode::among(3).await;
    let group = node.topic("t", 1, 3)[0];
    node.reach(&[2, 3]);
    node.give_away(group, 2);
    for (second, third, expected) in [
        (word_of(2, 1, (2, 7), Some(5)), word_of(3, 0, (2, 7), None), "t/0 None 0..None []"),
        (word_of(2, 0, (2, 7), Some(5)), word_of(3, 0, (2, 7), Some(4)), "t/0 Some(2) 2..Some(5) [(1, 4)]"),
        (word_of(2, 0, (1, 7), Some(5)), word_of(3, 0, (3, 8), Some(6)), "t/0 Some(3) 3..Some(6) [(1, 4)]"),
        (word_of(2, 0, (2, 8), Some(5)), word_of(3, 0, (1, 7), Some(6)), "t/0 Some(2) 3..Some(6) [(1, 4)]"),
    ] {
        let others = [second, third];
        let merged = status(&node, Scope::Now, &others).await;
        assert_eq!(partitions(&merged), [expected]);
        let leading = merged.nodes.iter().find(|node| node.leads == 1).map(|node| node.id);
        assert_eq!(leading, merged.partitions[0].leader.as_ref().map(|leader| leader.node));
        assert_eq!(partitions(&status(&node, Scope::Here, &others).await), ["t/0 Some(2) 0..None []"]);
    }
}

#[tokio::test]
async fn nodes_that_are_down_or_full_are_named_with_what_follows_from_it() {
    let node = ServingNode::among(3).await;
    let groups = [node.topic("t", 3, 1), node.topic("u", 1, 3)].concat();
    node.reach(&[2]);
    node.driver().group(groups[3]).step_down(Some(replica(3, 1)));
    node.driver().group(GroupId::CATALOG).step_down(None);
    node.driver().drop_replica(groups[2]);
    node.driver().status.full = vec![NodeId(2)];
    let expected = [
        Problem { peer: Some(NodeId(1)), ..Problem::of_node(NodeUnreachable, NodeId(3)) },
        Problem::of_node(DiskFull, NodeId(2)),
        Problem::new(MetadataLeaderless),
        Problem::counted(PartitionsLeaderless, 2, 4).unwrap(),
        Problem::counted(UnderReplicated, 2, 4).unwrap(),
        no_majority(2, 3),
    ];
    assert_eq!(report(&node, Scope::Here, &[]).await.problems, expected);
    let nodes_only = node.service.monitoring().status(Scope::Now, true, |_| ready(None)).await;
    assert_eq!((&nodes_only.problems[..], nodes_only.status.partitions.len()), (&expected[..3], 0));
}

#[tokio::test]
async fn half_of_the_voters_are_no_majority_and_three_partitions_are_named() {
    let node = ServingNode::among(2).await;
    node.topic("t", 4, 2);
    assert_eq!(of_kind(&node, NoMajority).await, [0, 1, 2].map(|partition| doubtful(no_majority(partition, 2))));
}

#[tokio::test]
async fn a_move_that_waits_says_for_which_node_and_why() {
    let node = ServingNode::among(3).await;
    let group = node.topic("t", 1, 1)[0];
    node.reach(&[2, 3]);
    node.place(group, &[2]);
    let moving = || Problem::counted(PartitionsMoving, 1, 1).unwrap();
    assert_eq!(problems(&node).await, [moving()]);
    node.driver().status.full = vec![NodeId(2)];
    assert_eq!(problems(&node).await[1..], [moving(), blocked(MoveTargetFull, 0, 2)]);
    node.router.peers().set_link(NodeId(2), None);
    assert_eq!(problems(&node).await[3..], [blocked(MoveTargetUnreachable, 0, 2)]);
    node.place(GroupId::CATALOG, &[1, 3]);
    set_mark(&node, 2, NodeMark::Lost);
    let expected = [Problem::new(MetadataMoving), blocked(MoveTargetLost, 0, 2)];
    assert_eq!(problems(&node).await[3..], expected);
}

#[tokio::test]
async fn a_partition_that_has_to_leave_and_finds_no_node_or_no_room_is_named() {
    let node = ServingNode::among(2).await;
    let group = node.topic("t", 1, 1)[0];
    set_mark(&node, 1, NodeMark::Draining);
    assert_eq!(of_kind(&node, NoNodeForReplica).await, [of_t(NoNodeForReplica, 0)]);
    node.reach(&[2]);
    assert_eq!(problems(&node).await.len(), 0, "a node that has not told of its disk may have room");
    let size = node.router.driver().stored_bytes(group).await.unwrap();
    node.driver().status.free = [(NodeId(2), size)].into();
    assert_eq!(problems(&node).await.len(), 0);
    node.driver().status.disk.reserve_bytes = 1;
    assert_eq!(problems(&node).await, [Problem { bytes: Some(size), ..of_t(NoSpaceForReplica, 0) }]);
    set_mark(&node, 1, NodeMark::None);
    assert_eq!(problems(&node).await.len(), 0);
}

#[tokio::test]
async fn what_one_node_alone_knows_reaches_every_status_once_also_in_the_sentences_of_0_3() {
    let node = ServingNode::among(3).await;
    let group = node.topic("t", 1, 3)[0];
    node.reach(&[2, 3]);
    let differing = |kind, is_hosted| {
        let verdict = DivergenceMarker { kind, index: LogIndex(8), digests: "digests".into() };
        Differing { group, replica: replica(1, 1), verdict, is_hosted, is_to_go: false }
    };
    node.driver().status = DriverStatus {
        lost: [group, GroupId::CATALOG]
            .map(|group| LostRange { group, offsets: Offset(3)..Offset(5), reason: "rot".into() })
            .into(),
        differing: vec![
            differing(DivergenceKind::Condemned, true),
            differing(DivergenceKind::Disputed, true),
            differing(DivergenceKind::Condemned, false),
        ],
        doubts: vec![(GroupId::CATALOG, NodeId(2))],
        fed: Vec::from_iter((1..=6).map(|it| (NodeId(2), GroupId(it))).chain([(NodeId(4), group)])),
        ..DriverStatus::default()
    };
    let own = problems(&node).await;
    let of_t = Some(AffectedLog::Partition { topic: "t".into(), partition: 0 });
    let expected = [
        (RecordsLost, of_t.clone()),
        (MetadataEntriesLost, None),
        (ReplicaDiverged, of_t.clone()),
        (NoAgreedState, of_t.clone()),
        (FilesQuarantined, of_t),
        (StateMismatch, Some(AffectedLog::Metadata)),
        (CatchingUp, None),
    ];
    assert_eq!(Vec::from_iter(own.iter().map(|problem| (problem.kind, problem.log.clone()))), expected);
    assert_eq!((own[0].start, own[0].end, own[2].index), (Some(Offset(3)), Some(Offset(5)), Some(LogIndex(8))));
    assert_eq!((own[6].node, own[6].peer, own[6].count), (Some(NodeId(2)), Some(NodeId(1)), Some(6)));

    node.driver().status = DriverStatus::default();
    let local = [own, vec![Problem::new(ConsumerGroupsNearlyFull)]].concat();
    let theirs = [local.clone(), vec![Problem::sample(NodeUnreachable)]].concat();
    let ask = |hop: Hop| {
        let status = word_of(hop.node().0, 0, (1, 1), None);
        ready(Some(StatusReport { problems: theirs.clone(), status }))
    };
    assert_eq!(at_once(node.service.monitoring().status(Scope::Now, false, ask)).await.problems, local);
}

#[tokio::test]
async fn a_partition_with_too_few_replicas_is_named_until_a_node_is_there_for_it() {
    let node = ServingNode::among(2).await;
    node.topic("t", 1, 1);
    node.change(CatalogCommand::SetReplication { name: "t".into(), replication: 2 });
    assert_eq!(of_kind(&node, NoNodeForReplica).await, [of_t(NoNodeForReplica, 0)]);
    assert_eq!(status(&node, Scope::Here, &[]).await.problems.len(), 2, "the node that gathers says it");
    node.reach(&[2]);
    assert_eq!(problems(&node).await.len(), 0);
}

#[tokio::test]
async fn each_node_tells_its_own_usage() {
    let node = ServingNode::among(3).await;
    node.reach(&[2, 3]);
    let mut nodes = status(&node, Scope::Here, &[]).await.nodes;
    for (cpu_us, node) in (1..).zip(&mut nodes) {
        node.usage = Some(Usage { cpu_us, resident_bytes: 0, written_bytes: 0 });
    }
    let mut word = word_of(3, 0, (1, 1), None);
    word.nodes = nodes;
    let merged = status(&node, Scope::Now, &[word]).await;
    assert_eq!([1, 2].map(|at| merged.nodes[at].usage.map(|usage| usage.cpu_us)), [None, Some(3)]);
}

#[tokio::test]
async fn a_move_waits_also_for_a_node_that_stays_and_without_which_there_is_no_majority() {
    let node = ServingNode::among(3).await;
    node.place(node.topic("t", 1, 2)[0], &[2, 3]);
    let waits =
        async || Vec::from_iter(problems(&node).await.into_iter().filter(|it| it.log.is_some() && it.node.is_some()));
    node.reach(&[3]);
    assert_eq!(waits().await, [blocked(MoveTargetUnreachable, 0, 2)]);
    node.reach(&[2]);
    assert_eq!(waits().await, []);
    set_mark(&node, 2, NodeMark::Lost);
    assert_eq!(waits().await, [blocked(MoveTargetLost, 0, 2)]);
}

#[tokio::test]
async fn older_data_names_the_nodes_that_have_yet_to_start_with_this_release() {
    let node = ServingNode::at(3, Level(4)).await;
    let register = |id, written| {
        let version = Program { version: "1.0.0", written, known: Level::NEWEST }.to_string().into();
        node.change(CatalogCommand::RegisterNode(NodeRegistration { version, ..registration(id, written) }));
    };
    let awaited = async || {
        let incomplete = problems(&node).await.into_iter().filter(|problem| problem.kind == UpgradeIncomplete);
        Vec::from_iter(incomplete.flat_map(|problem| problem.nodes).map(|node| node.0))
    };
    for (id, written, expected) in [
        (1, Level(4), vec![2, 3]),
        (2, Level(4), vec![3]),
        (3, Level::NEWEST, vec![1, 2]),
        (1, Level::NEWEST, vec![2]),
        (2, Level::NEWEST, vec![]),
    ] {
        register(id, written);
        assert_eq!(awaited().await, expected);
    }
}

#[tokio::test]
async fn a_status_of_the_nodes_alone_names_no_state_that_differs_and_nothing_that_moves() {
    let node = ServingNode::among(2).await;
    let group = node.topic("t", 2, 1)[0];
    node.reach(&[2]);
    node.place(group, &[2]);
    node.change(CatalogCommand::SetReplication { name: "t".into(), replication: 2 });
    let verdict = DivergenceMarker { kind: DivergenceKind::Condemned, index: LogIndex(8), digests: "".into() };
    node.driver().status = DriverStatus {
        differing: vec![Differing { group, replica: replica(1, 1), verdict, is_hosted: true, is_to_go: false }],
        doubts: vec![(GroupId(99), NodeId(2))],
        fed: vec![(NodeId(2), group)],
        free: [(NodeId(2), 0)].into(),
        ..DriverStatus::default()
    };
    assert!(problems(&node).await.iter().any(|problem| problem.kind == StateMismatch && problem.log.is_none()));
    assert_eq!(node.service.monitoring().status(Scope::Now, true, |_| ready(None)).await.problems, []);
}

#[tokio::test]
async fn a_replica_that_is_no_member_any_more_says_nothing_of_its_partition() {
    let node = ServingNode::among(2).await;
    let groups = node.topic("t", 2, 1);
    groups.iter().for_each(|group| node.append(*group, small(5)));
    let tails: Vec<_> = status(&node, Scope::Here, &[]).await.partitions.iter().map(|it| it.tail).collect();
    assert_eq!(tails, [Some(Offset(5)), None], "the second one lies on node 2");
}

#[tokio::test]
async fn a_voter_whose_directory_is_gone_is_missing_though_its_node_is_up() {
    let node = ServingNode::among(3).await;
    node.topic("t", 1, 2);
    node.reach(&[2, 3]);
    node.change(CatalogCommand::GiveUpNode { node: NodeId(2), incarnation: Incarnation([2; 16]), forced: true });
    let anew = NodeRegistration { incarnation: Incarnation([99; 16]), ..registration(2, Level::NEWEST) };
    node.change(CatalogCommand::BeginAnew { node: anew, former: Incarnation::default() });
    assert_eq!(of_kind(&node, NoMajority).await, [no_majority(0, 2)]);
}

#[tokio::test]
async fn three_partitions_are_named_that_find_no_node_and_three_that_wait() {
    let node = ServingNode::among(2).await;
    let groups = node.topic("t", 4, 2);
    set_mark(&node, 2, NodeMark::Leaving);
    assert_eq!(of_kind(&node, NoNodeForReplica).await, [0, 1, 2].map(|partition| of_t(NoNodeForReplica, partition)));
    groups.iter().for_each(|group| node.place(*group, &[1]));
    assert_eq!(of_kind(&node, NoNodeForReplica).await, [], "they are on their way");
    set_mark(&node, 2, NodeMark::None);
    groups.iter().for_each(|group| node.place(*group, &[2]));
    assert_eq!(
        of_kind(&node, MoveTargetUnreachable).await,
        [0, 1, 2].map(|it| doubtful(blocked(MoveTargetUnreachable, it, 2)))
    );
}

#[tokio::test]
async fn a_node_with_the_committed_offsets_says_when_they_take_nine_tenths_of_their_room() {
    let node = ServingNode::among(1).await;
    let (offsets, mut groups) = (node.coordinate(), 0..);
    let mut fill = |mebibytes: usize| {
        for group in groups.by_ref().take(mebibytes) {
            let members = vec![Member { id: "m".into(), assignment: vec![0; 1 << 20].into(), ..Member::default() }];
            let (group, generation) = (group.to_string().into(), Generation { members, ..Generation::default() });
            node.agree(offsets, &ConsumersCommand::SetGeneration { group, generation }.encode());
        }
    };
    fill(14);
    assert_eq!(problems(&node).await, []);
    fill(1);
    assert_eq!(problems(&node).await, [Problem::new(ConsumerGroupsNearlyFull)]);
}

#[tokio::test]
async fn appends_have_a_turn_behind_each_128_partitions_of_a_status() {
    let node = ServingNode::among(1).await;
    node.leaderless_topic("t", 3 * 128 - 1, 1);
    let (catalog, up) = (node.catalog(), BTreeMap::new());
    assert_eq!(turns_given(node.service.monitoring().partition_statuses(&catalog, &up, BTreeMap::new())), 2);
}

#[tokio::test]
async fn a_node_tells_the_clusters_id_all_versions_and_its_own_usage_and_asks_only_who_is_up() {
    let node = ServingNode::among(2).await;
    let told = status(&node, Scope::Now, &[word_of(2, 0, (2, 1), None)]).await;
    assert_eq!(told.cluster_id, ClusterId([7; 16]).to_string());
    assert_eq!(told.problems, ["node_in_minority", "node_unreachable"]);
    let (version, has_usage) = (registration(1, Level::NEWEST).version, Usage::of_this_process().is_some());
    let nodes = Vec::from_iter(told.nodes.iter().map(|it| (it.state, &*it.version, it.usage.is_some())));
    assert_eq!(nodes, [(NodeState::Up, &*version, has_usage), (NodeState::Down, &*version, false)]);
}

#[tokio::test]
async fn a_node_to_which_no_link_was_tried_is_neither_down_nor_a_leader() {
    let node = ServingNode::of(StubNode::among(2, Level::NEWEST).await);
    node.give_away(node.topic("t", 1, 2)[0], 2);
    let told = status(&node, Scope::Here, &[]).await;
    assert_eq!(told.nodes[1].state, NodeState::Unknown);
    assert_eq!(told.problems, ["partitions_leaderless"]);
}

#[tokio::test]
async fn the_catalog_moves_also_without_topics_and_a_partition_waits_for_a_newcomer_that_is_down() {
    let node = ServingNode::among(4).await;
    node.reach(&[2, 3]);
    node.place(GroupId::CATALOG, &[1, 2, 3]);
    assert_eq!(problems(&node).await[1..], [Problem::new(MetadataMoving)]);
    node.place(node.topic("t", 1, 3)[0], &[1, 2, 4]);
    assert_eq!(problems(&node).await[3..], [blocked(MoveTargetUnreachable, 0, 4)]);
}

/// Their number follows from that of the nodes, and `balsa topic alter` does not change it.
#[tokio::test]
async fn the_keys_are_not_said_to_need_another_replica() {
    let node = ServingNode::among(3).await;
    node.create_keys(3);
    node.place(KEYS, &[1]);
    let members = Members { index: LogIndex(5), voters: vec![ReplicaId::founding(NodeId(1))], ..Members::default() };
    node.change(CatalogCommand::ReportMembers { group: KEYS, members, as_of: node.catalog().as_of() });
    assert_eq!(node.catalog().moving().count(), 0);
    assert_eq!(node.service.nodes().unplaceable(&node.catalog()).await, []);
}

#[tokio::test]
async fn a_node_without_a_majority_says_since_when_and_advises_starting_or_recovering_nothing() {
    let node = ServingNode::among(3).await;
    node.topic("t", 1, 3);
    node.reach(&[2]);
    node.service.monitoring().poll_events();
    node.clock.set_skew_ms(3_600_000);
    node.router.peers().set_link(NodeId(2), None);
    node.service.monitoring().poll_events();
    node.clock.set_skew_ms(3_660_000);
    let all = problems(&node).await;
    assert_eq!((all[0].kind, all[0].age_ms.map(|ms| ms / 60_000)), (NodeInMinority, Some(1)));
    assert!(all.iter().any(|problem| problem.kind == NoMajority));
    for problem in &all {
        assert_eq!(problem.advice(), all[0].advice(), "{problem}");
        assert!(!problem.to_string().contains("recover"), "{problem}");
    }
}

#[tokio::test]
async fn a_node_that_another_one_reaches_is_not_called_dead() {
    let node = ServingNode::among(3).await;
    node.reach(&[2]);
    for (state, is_doubtful) in [(NodeState::Up, true), (NodeState::Down, false)] {
        let mut word = word_of(2, 0, (1, 1), None);
        word.nodes = vec![NodeStatus::new(NodeId(3), String::new(), state, String::new(), None)];
        let all = report(&node, Scope::Now, &[word]).await.problems;
        assert_eq!(Vec::from_iter(all.iter().map(|it| (it.kind, it.is_doubtful))), [(NodeUnreachable, is_doubtful)]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_partition_is_a_problem_only_if_its_first_election_takes_long_or_it_loses_its_leader() {
    let node = ServingNode::among(3).await;
    node.reach(&[2, 3]);
    node.service.monitoring().poll_events();
    let group = node.leaderless_topic("t", 1, 3)[0];
    node.driver().status.fed = vec![(NodeId(2), group)];
    assert_eq!(problems(&node).await, []);
    let deposed = node.leaderless_topic("u", 1, 3)[0];
    node.change(CatalogCommand::ReportLeader { group: deposed, node: NodeId(2), term: Term(1) });
    assert_eq!(problems(&node).await, [Problem::counted(PartitionsLeaderless, 1, 2).unwrap()]);
    tokio::time::advance(Duration::from_secs(10)).await;
    assert_eq!(status(&node, Scope::Now, &[]).await.problems, ["partitions_leaderless", "catching_up"]);
}

#[tokio::test(start_paused = true)]
async fn a_status_waits_neither_for_a_catalog_nor_for_nodes_that_hang() {
    let node = ServingNode::among(3).await;
    node.reach(&[2, 3]);
    let _unanswered = node.hold(|request| matches!(request, balsa_group::driver::DriverRequest::Tail { .. }));
    let began = Instant::now();
    let report = node.service.monitoring().status(Scope::Newest, false, |_| std::future::pending()).await;
    assert_eq!((report.status.nodes.len(), began.elapsed() < Duration::from_secs(2)), (3, true));
}

#[tokio::test]
async fn only_the_voters_of_the_cluster_metadata_decide_whether_a_node_is_in_a_minority() {
    for (reached, is_in_minority) in [(2, false), (4, true)] {
        let node = ServingNode::among(4).await;
        node.place(GroupId::CATALOG, &[1, 2, 3]);
        let (voters, learners) = (Vec::from([1, 2, 3].map(|it| replica(it, 1))), vec![replica(4, 1)]);
        let members = Members { index: LogIndex(5), voters, learners, ..Members::default() };
        node.change(CatalogCommand::ReportMembers { group: GroupId::CATALOG, members, as_of: node.catalog().as_of() });
        assert_eq!(node.catalog().catalog_group().members.voters.len(), 3);
        node.reach(&[reached]);
        assert_eq!(of_kind(&node, NodeInMinority).await.len(), usize::from(is_in_minority));
    }
}
