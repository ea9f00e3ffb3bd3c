//! Who is away or gone, what is planned where there is room, which groups take a step, and when members are reported.

use super::*;
use balsa_common::ids::{Incarnation, LogIndex, Term};
use balsa_common::level::Level;
use balsa_group::quarantine::{DivergenceKind, DivergenceMarker};
use balsa_server::stub::{at_once, registration, replica, StubNode, ME};
use balsa_state::catalog::NodeMark;
use balsa_state::catalog::{NodeRegistration, TopicKind};
use raft::eraftpb::ConfState;

const CATALOG: GroupId = GroupId::CATALOG;
/// The one partition of topic `t`.
const T: GroupId = GroupId(1);
const LEADER: Leadership = Leadership { group: T, term: Term(1) };

struct Story {
    node: StubNode,
    moves: Moves,
}

impl Story {
    /// The first of so many nodes, which leads the catalog and topic `t`. It reaches no other.
    async fn among(nodes: u32, replication: u32, level: Level) -> Story {
        let node = StubNode::among(nodes, level).await;
        let story = Story { moves: Moves::new(node.router.clone(), node.log.clone()), node };
        story.create_topic("t", replication);
        story
    }

    fn create_topic(&self, name: &str, replication: u32) -> GroupId {
        let group = self.node.create_topic(name, replication);
        self.node.host(group, TopicKind::Records);
        group
    }

    fn set_replication(&self, name: &str, replication: u32) {
        self.node.change(CatalogCommand::SetReplication { name: name.into(), replication });
    }

    fn now(&self) -> Tick {
        Tick::now(&self.node.router)
    }

    /// The longest that it waits after a tick.
    async fn tick(&mut self) -> Duration {
        let tick = self.now();
        match at_once(self.moves.tick(&tick)).await {
            Next::Now => Duration::ZERO,
            Next::After(latest) | Next::OnChange { latest, .. } => latest,
        }
    }

    /// The partitions that it would move if these nodes were up, with their new nodes.
    async fn changes(&mut self, up: &[u32]) -> Vec<(u64, Vec<u32>)> {
        let changes = self.moves.changes(&self.node.catalog(), &standing(up)).await;
        let placed = |change| match change {
            CatalogCommand::PlaceReplicas { group, voters, .. } if group != CATALOG => {
                Some((group.0, voters.iter().map(|node| node.0).collect()))
            }
            _ => None,
        };
        changes.into_iter().filter_map(placed).collect()
    }

    async fn take_steps(&mut self, up: &[u32]) -> (bool, bool) {
        let tick = self.now();
        self.moves.take_steps(&tick, &nodes(up)).await
    }

    /// What the group's leader says of its members, at one question after the other.
    fn set_members(&self, group: GroupId, answers: &[&Membership]) {
        self.node.driver().group(group).memberships = answers.iter().copied().cloned().collect();
    }

    fn partition(&self) -> Arc<CatalogPartition> {
        self.node.catalog().partition(T).unwrap().clone()
    }

    fn action(&self, now: &Membership) -> Action {
        let catalog = self.node.catalog();
        next_action(&catalog, plan_of(&catalog, T).unwrap(), now, nodes(&[1, 2, 3]))
    }

    fn reported(&self, now: &Membership) {
        let (members, as_of) = (Members::from_conf_state(now.index, &now.conf), self.node.catalog().as_of());
        self.node.change(CatalogCommand::ReportMembers { group: T, members, as_of });
    }
}

fn nodes(ids: &[u32]) -> BTreeSet<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

fn standing(up: &[u32]) -> Standing {
    Standing { up: nodes(up), ..Standing::default() }
}

/// Settled members that all answer and have the whole log. The more there are, the later it is.
fn members(voters: &[(u32, u32)], learners: &[(u32, u32)]) -> Membership {
    let ids = |list: &[(u32, u32)]| Vec::from_iter(list.iter().map(|&(node, generation)| replica(node, generation).0));
    let all: Vec<ReplicaId> = [ids(voters), ids(learners)].concat().into_iter().map(ReplicaId).collect();
    Membership {
        conf: ConfState::from((ids(voters), ids(learners))),
        index: LogIndex((2 * voters.len() + learners.len()) as u64),
        term: LEADER.term,
        settled: true,
        lags: all.iter().map(|member| (*member, 0)).collect(),
        level: all.clone(),
        current: all,
    }
}

#[tokio::test]
async fn a_node_that_is_silent_or_full_is_away_after_a_minute_and_gone_after_ten() {
    let Story { node, mut moves } = Story::among(2, 1, Level::NEWEST).await;
    node.change(CatalogCommand::RegisterNode(registration(3, Level::NEWEST)));
    let mut after = |time: Duration, full: &[NodeId]| {
        moves.missed.values_mut().for_each(|since| *since -= time);
        let Standing { up, away, gone, .. } = moves.look_at_nodes(&node.catalog(), full);
        [up, away, gone]
    };
    assert_eq!(after(Duration::ZERO, &[ME]), [nodes(&[]), nodes(&[]), nodes(&[])]);
    let seconds = Duration::from_secs;
    assert_eq!(after(seconds(45), &[ME]), [nodes(&[]), nodes(&[]), nodes(&[])]);
    assert_eq!(after(seconds(15), &[ME]), [nodes(&[]), nodes(&[1, 2, 3]), nodes(&[])]);
    assert_eq!(after(seconds(510), &[]), [nodes(&[1]), nodes(&[2, 3]), nodes(&[])]);
    assert_eq!(after(seconds(30), &[]), [nodes(&[1]), nodes(&[2, 3]), nodes(&[2, 3])]);
    node.change(CatalogCommand::RemoveNode { node: NodeId(3) });
    assert_eq!(after(Duration::ZERO, &[ME]), [nodes(&[]), nodes(&[2]), nodes(&[2])], "its time begins anew");
}

#[tokio::test]
async fn a_condemned_replica_is_taken_out_once_its_verdict_is_on_the_disk() {
    let mut story = Story::among(3, 3, Level::NEWEST).await;
    for (is_to_go, left) in [(false, &[1, 2, 3][..]), (true, &[2, 3])] {
        let verdict = DivergenceMarker { kind: DivergenceKind::Condemned, index: LogIndex(5), digests: String::new() };
        let condemned = Differing { group: T, replica: replica(1, 1), verdict, is_hosted: true, is_to_go };
        story.node.driver().status.differing = vec![condemned];
        story.tick().await;
        assert_eq!(BTreeSet::from_iter(story.partition().nodes()), nodes(left));
    }
}

#[tokio::test]
async fn a_move_is_planned_carried_out_and_reported_without_long_pauses() {
    let mut story = Story::among(2, 2, Level::NEWEST).await;
    assert_eq!(story.tick().await, LOOK_WHEN_QUIET);
    story.set_replication("t", 1);
    assert_eq!((story.tick().await, story.partition().nodes()), (LOOK_AGAIN, vec![ME]));

    story.set_members(T, &[&members(&[(1, 1), (2, 1)], &[])]);
    story.node.set_majority(T, false);
    assert_eq!(story.tick().await, LOOK_AGAIN, "a step that fails is not repeated at once");
    story.node.set_majority(T, true);
    assert_eq!(story.tick().await, Duration::ZERO);
    assert_eq!(story.node.orders().await, ["1: node 2 leaves"; 2]);
    assert_eq!(story.node.logged("members"), ["changing Raft membership changes=node 2 leaves group=1"]);

    story.set_members(T, &[&members(&[(1, 1)], &[])]);
    assert_eq!((story.tick().await, story.partition().members.nodes()), (Duration::ZERO, vec![ME]));
    assert_eq!(story.tick().await, LOOK_WHEN_QUIET);
}

#[tokio::test]
async fn only_the_catalogs_leader_plans_and_a_plan_from_an_old_catalog_counts_for_nothing() {
    let mut story = Story::among(3, 1, Level::NEWEST).await;
    story.set_replication("t", 2);
    let before = story.now();
    story.node.driver().group(CATALOG).elect(None);
    assert!(!story.moves.plan(&before, &standing(&[1, 2])).await);
    story.node.driver().group(CATALOG).elect(Some(replica(1, 1)));
    story.node.place(T, &[1, 3]);
    assert!(!story.moves.plan(&before, &standing(&[1, 2])).await);
    assert_eq!(story.partition().nodes(), [ME, NodeId(3)]);
}

#[tokio::test]
async fn a_partition_goes_only_where_it_has_room_and_is_measured_again_after_a_minute() {
    let mut story = Story::among(3, 1, Level::NEWEST).await;
    story.set_replication("t", 2);
    story.node.driver().status.free = [(NodeId(2), 5_000), (NodeId(3), 20_000)].into();
    story.node.driver().group(T).stored_bytes = 10_000;
    assert_eq!(story.changes(&[1, 2, 3]).await, [(1, vec![1, 3])]);
    story.node.driver().group(T).stored_bytes = 1_000;
    assert_eq!(story.changes(&[1, 2]).await, []);
    story.moves.sizes.values_mut().for_each(|(_, since)| *since -= Duration::from_secs(60));
    assert_eq!(story.changes(&[1, 2]).await, [(1, vec![1, 2])]);
}

#[tokio::test]
async fn no_partition_moves_unmeasured_however_many_are_too_large() {
    let mut story = Story::among(1, 1, Level::NEWEST).await;
    let groups: Vec<GroupId> = (0..CHOICES).map(|number| story.create_topic(&format!("t{number}"), 1)).collect();
    for group in [T].iter().chain(&groups) {
        story.node.driver().group(*group).stored_bytes = 10_000;
    }
    let small = story.create_topic("small", 1);
    story.node.change(CatalogCommand::RegisterNode(registration(2, Level::NEWEST)));
    story.node.driver().status.free = [(NodeId(2), 5_000)].into();
    assert_eq!(story.changes(&[1, 2]).await, []);
    assert_eq!(story.changes(&[1, 2]).await, [(small.0, vec![2])]);
}

#[tokio::test]
async fn a_group_takes_no_step_while_a_voter_that_is_to_come_is_not_up() {
    for (group, voters) in [(T, &[1, 3][..]), (CATALOG, &[1, 2, 3])] {
        let mut story = Story::among(2, 1, Level::NEWEST).await;
        story.node.change(CatalogCommand::RegisterNode(registration(3, Level::NEWEST)));
        story.node.place(group, voters);
        story.reported(&members(&[(1, 1)], &[]));
        story.set_members(T, &[&members(&[(1, 1)], &[])]);
        story.set_members(CATALOG, &[&members(&[(1, 1), (2, 1)], &[])]);
        assert_eq!(story.take_steps(&[1, 2]).await, (false, false));
        assert_eq!(story.take_steps(&[1, 3]).await, (true, true));
        assert_eq!(story.node.orders().await, [format!("{group}: node 3 joins as a learner")]);
    }
}

#[tokio::test]
async fn groups_that_do_not_get_on_keep_no_other_from_its_turn() {
    let mut story = Story::among(2, 2, Level::NEWEST).await;
    let others: Vec<GroupId> = (0..AT_ONCE).map(|number| story.create_topic(&format!("t{number}"), 2)).collect();
    [T].iter().chain(&others).for_each(|group| story.node.place(*group, &[1]));
    story.set_members(others[AT_ONCE - 1], &[&members(&[(1, 1), (2, 1)], &[])]);
    assert_eq!([story.take_steps(&[1]).await, story.take_steps(&[1]).await], [(true, false), (true, true)]);
}

/// Until then the replica that went out keeps its files.
#[tokio::test]
async fn members_that_were_reported_at_an_earlier_level_are_reported_again_when_nothing_moves() {
    let mut story = Story::among(2, 1, Level(2)).await;
    let both = members(&[(1, 1), (2, 2)], &[]);
    story.node.place(T, &[1, 2]);
    story.reported(&both);
    story.set_members(T, &[&both]);

    [1, 2]
        .into_iter()
        .for_each(|node| story.node.change(CatalogCommand::RegisterNode(registration(node, Level::NEWEST))));
    let moving = story.create_topic("moving", 2);
    story.node.place(moving, &[1]);
    assert_eq!(story.take_steps(&[1, 2]).await, (true, false));
    story.node.change(CatalogCommand::DeleteTopic { name: "moving".into() });
    assert_eq!(story.take_steps(&[1, 2]).await, (true, true));
    assert!(story.partition().plan.is_reported());
}

#[tokio::test]
async fn nobody_gets_a_vote_before_the_catalog_has_heard_of_it_under_the_present_plan() {
    let (alone, learning) = (members(&[(1, 1)], &[]), members(&[(1, 1)], &[(2, 2)]));
    let behind = Membership { level: vec![replica(1, 1)], ..learning.clone() };
    let promotes = Action::Change(vec![MemberChange::Promote(replica(2, 2))]);
    let story = Story::among(3, 1, Level::NEWEST).await;
    story.node.place(T, &[1, 2]);
    assert_eq!(story.action(&alone), Action::Change(vec![MemberChange::AddLearner(replica(2, 2))]));
    story.reported(&alone);
    assert_eq!([story.action(&behind), story.action(&learning)], [Action::Report, Action::Report]);
    story.reported(&learning);
    assert_eq!((story.action(&behind), &story.action(&learning)), (Action::Wait, &promotes));

    story.node.place(T, &[2]);
    assert_eq!(story.action(&learning), Action::Report);
}

#[tokio::test]
async fn a_node_that_was_given_up_gets_no_vote_though_it_still_answers() {
    let story = Story::among(2, 1, Level::NEWEST).await;
    let learning = members(&[(1, 1)], &[(2, 2)]);
    story.node.place(T, &[1, 2]);
    story.reported(&learning);
    let (node, incarnation) = (NodeId(2), Incarnation::default());
    story.node.change(CatalogCommand::MarkNode { node, incarnation, mark: NodeMark::Lost });
    assert_eq!(story.action(&learning), Action::Wait);
}

/// Whoever went out drops its files on the strength of the report.
#[tokio::test]
async fn members_are_reported_only_if_they_are_settled_and_their_leader_is_confirmed() {
    let story = Story::among(2, 1, Level::NEWEST).await;
    story.node.place(T, &[1, 2]);
    let done = members(&[(1, 1), (2, 2)], &[]);
    let unsettled = Membership { settled: false, ..done.clone() };
    let reelected = Membership { term: Term(2), ..done.clone() };
    for answers in [[&unsettled, &done], [&done, &unsettled], [&done, &reelected]] {
        story.set_members(T, &answers);
        assert!(!story.moves.take_step(LEADER).await);
    }
    story.set_members(T, &[&done]);
    story.node.set_majority(T, false);
    assert!(!story.moves.take_step(LEADER).await && story.node.proposed(CATALOG).is_empty());
    story.node.set_majority(T, true);
    assert!(story.moves.take_step(LEADER).await && story.partition().plan.wanted.is_none());
}

#[tokio::test]
async fn members_are_reported_once_each_new_voter_has_the_whole_log_or_is_lost() {
    let story = Story::among(3, 1, Level::NEWEST).await;
    story.node.place(T, &[1, 2]);
    let lagging = |now| Membership { current: vec![replica(1, 1)], ..now };
    story.set_members(T, &[&lagging(members(&[(1, 1), (2, 2)], &[]))]);
    assert!(!story.moves.take_step(LEADER).await);

    let anew = NodeRegistration { incarnation: Incarnation([9; 16]), ..registration(2, Level::NEWEST) };
    story.node.change(CatalogCommand::Join { node: anew, former: Incarnation([2; 16]) });
    story.set_members(T, &[&lagging(members(&[(1, 1), (2, 2)], &[(2, 3)]))]);
    assert!(story.moves.take_step(LEADER).await);
    assert_eq!(story.partition().members.voters, [replica(1, 1), replica(2, 2)]);
}

#[tokio::test]
async fn a_step_that_changes_nothing_does_not_count_as_one() {
    let mut story = Story::among(2, 1, Level::NEWEST).await;
    let behind = Membership { level: vec![replica(1, 1)], ..members(&[(1, 1)], &[(2, 2)]) };
    story.node.place(T, &[1, 2]);
    story.reported(&behind);
    story.set_members(T, &[&behind]);
    assert!(!story.moves.take_step(LEADER).await, "the learner has to catch up");

    story.set_members(T, &[&members(&[(1, 1), (2, 2)], &[])]);
    story.node.set_majority(CATALOG, false);
    assert!(!story.moves.take_step(LEADER).await);
    assert!(!story.moves.propose(None, CatalogCommand::GiveProducers { count: 1 }).await);
    story.node.set_majority(CATALOG, true);
    story.node.change(CatalogCommand::DeleteTopic { name: "t".into() });
    assert_eq!(story.take_steps(&[1, 2]).await, (false, false));
    assert!(!story.moves.take_step(LEADER).await);
}

#[tokio::test]
async fn a_voter_that_lags_holds_up_no_report_if_the_catalog_knows_it() {
    let story = Story::among(3, 2, Level::NEWEST).await;
    story.node.place(T, &[1, 2, 3]);
    let all = members(&[(1, 1), (2, 1), (3, 2)], &[]);
    story.set_members(T, &[&Membership { current: vec![replica(1, 1), replica(3, 2)], ..all }]);
    assert!(story.moves.take_step(LEADER).await && story.partition().plan.wanted.is_none());
}

#[tokio::test]
async fn only_a_partition_that_comes_to_another_node_needs_room() {
    let catalog = Story::among(3, 2, Level::NEWEST).await.node.catalog();
    let comes = |(group, voters): (GroupId, &[u32])| {
        let voters = voters.iter().copied().map(NodeId).collect();
        has_newcomer(&catalog, &CatalogCommand::PlaceReplicas { group, voters, learners: Vec::new(), as_of: None })
    };
    assert_eq!([(T, &[2, 1][..]), (T, &[1]), (T, &[1, 3]), (CATALOG, &[4])].map(comes), [None, None, Some(T), None]);
}

#[tokio::test]
async fn what_needs_no_room_is_planned_while_partitions_are_still_measured() {
    let mut story = Story::among(1, 1, Level::NEWEST).await;
    let groups: Vec<GroupId> = (0..=CHOICES).map(|number| story.create_topic(&format!("t{number}"), 1)).collect();
    [T].iter().chain(&groups).for_each(|group| story.node.driver().group(*group).stored_bytes = 10_000);
    story.node.change(CatalogCommand::RegisterNode(registration(2, Level::NEWEST)));
    story.node.driver().status.free = [(NodeId(2), 5_000)].into();
    let changes = story.moves.changes(&story.node.catalog(), &standing(&[1, 2])).await;
    assert!(matches!(changes[..], [CatalogCommand::PlaceReplicas { group: CATALOG, .. }]), "{changes:?}");
}
