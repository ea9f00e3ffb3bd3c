//! When a leader hands a group over to the node that should lead it, and when it keeps it.

use super::*;
use balsa_common::ids::{LogIndex, Term};
use balsa_common::level::Level;
use balsa_group::driver::DriverRequest;
use balsa_group::moving::Membership;
use balsa_server::stub::{at_once, replica, StubNode};
use balsa_state::catalog::TopicKind;
use std::sync::mpsc;

const ALL: &[u32] = &[1, 2, 3];

struct Story {
    node: StubNode,
    leaders: Leaders,
    began: Instant,
    health: HealthTable,
    transfers: mpsc::Receiver<(u64, u32)>,
}

impl Story {
    /// The first of three nodes leads groups 1 to 3. Each should be led by the node of its number.
    async fn at(level: Level) -> Story {
        let (node, (transferred, transfers)) = (StubNode::among(3, level).await, mpsc::channel());
        node.driver().script = Some(Box::new(move |request| {
            let DriverRequest::Transfer { group, term: Some(Term(1)), to, reply } = request else {
                return Some(request);
            };
            transferred.send((group.0, to.0)).unwrap();
            reply.send(Ok(())).unwrap();
            None
        }));
        let leaders = Leaders::new(node.router.clone(), node.log.clone());
        let story = Story { node, leaders, began: Instant::now(), health: HealthTable::default(), transfers };
        for name in ["a", "b", "c"] {
            let group = story.node.create_topic(name, 3);
            assert_eq!(story.node.catalog().partition(group).unwrap().preferred(), Some(NodeId(group.0 as u32)));
            story.node.host(group, TopicKind::Records);
            story.set_lags(group.0, [0; 3]);
        }
        story
    }

    fn set_lags(&self, group: u64, lags: [u64; 3]) {
        let (lags, (conf, level, current)) =
            ((1..).map(|node| replica(node, 1)).zip(lags).collect(), Default::default());
        let mut members = Membership { conf, index: LogIndex(1), term: Term(1), settled: true, lags, level, current };
        members.conf.voters = members.lags.iter().map(|(id, _)| id.0).collect();
        self.node.driver().group(GroupId(group)).memberships = [members].into();
    }

    /// The groups that are handed over at this second, each with its new leader.
    async fn handed(&mut self, second: u64, up: &[u32]) -> Vec<(u64, u32)> {
        let (tick, now) = (Tick::now(&self.node.router), self.began + Duration::from_secs(second));
        self.leaders.compare_ranks(now, &self.health, &up.iter().copied().map(NodeId).collect());
        at_once(self.leaders.transfer_misplaced(&tick, now, &self.health, true)).await;
        self.transfers.try_iter().collect()
    }
}

#[tokio::test]
async fn groups_go_one_at_a_time_and_one_that_comes_back_stays_for_five_minutes() {
    let mut story = Story::at(Level::NEWEST).await;
    for (second, handed) in [(0, None), (9, None), (10, Some(2)), (15, Some(3)), (309, None), (310, Some(2))] {
        let expected = Vec::from_iter(handed.map(|node: u32| (node.into(), node)));
        assert_eq!(story.handed(second, ALL).await, expected, "at {second}");
    }
}

#[tokio::test]
async fn a_node_that_leads_many_groups_transfers_a_tenth_of_them_at_a_time() {
    let mut story = Story::at(Level::NEWEST).await;
    for number in 3..35 {
        let group = story.node.create_topic(&format!("t{number}"), 3);
        story.node.host(group, TopicKind::Records);
        story.set_lags(group.0, [0; 3]);
    }
    for (second, count) in [(0, 0), (10, 3), (15, 3)] {
        assert_eq!(story.handed(second, ALL).await.len(), count, "at {second}");
    }
}

#[tokio::test]
async fn a_node_must_have_been_there_for_ten_seconds_without_a_break() {
    let mut story = Story::at(Level::NEWEST).await;
    for (second, up) in [(0, &[1, 2][..]), (10, &[1]), (12, &[1, 2]), (21, &[1, 2])] {
        assert_eq!(story.handed(second, up).await, [], "at {second}");
    }
    assert_eq!(story.handed(22, ALL).await, [(2, 2)]);
}

#[tokio::test]
async fn a_node_that_lags_is_passed_over_until_it_has_caught_up() {
    let mut story = Story::at(Level::NEWEST).await;
    story.set_lags(2, [0, 65, 0]);
    story.handed(0, ALL).await;
    assert_eq!(story.handed(10, ALL).await, [(3, 3)]);
    story.set_lags(2, [0, 64, 999]);
    assert_eq!(story.handed(15, ALL).await, [(2, 2)]);
}

#[tokio::test]
async fn nothing_is_handed_over_that_moves_or_is_led_elsewhere() {
    let mut story = Story::at(Level::NEWEST).await;
    story.node.place(GroupId(2), &[2, 1]);
    story.node.driver().group(GroupId(3)).elect(Some(replica(2, 1)));
    for second in [0, 10] {
        assert_eq!(story.handed(second, ALL).await, []);
    }
}

#[tokio::test]
async fn a_group_whose_handover_fails_is_tried_again() {
    let mut story = Story::at(Level::NEWEST).await;
    story.handed(0, ALL).await;
    let script = story.node.driver().script.take();
    (2..=3).for_each(|group| story.node.set_majority(GroupId(group), false));
    assert_eq!(story.handed(10, ALL).await, []);
    assert_eq!(story.node.orders().await, ["hand 2 to 2", "hand 3 to 3"]);
    story.node.driver().script = script;
    assert_eq!(story.handed(12, ALL).await, [(2, 2)]);
}

#[tokio::test]
async fn a_group_that_does_not_tell_of_its_members_is_passed_over() {
    let mut story = Story::at(Level::NEWEST).await;
    story.node.driver().group(GroupId(2)).memberships.clear();
    story.handed(0, ALL).await;
    assert_eq!(story.handed(10, ALL).await, [(3, 3)]);
}

#[tokio::test]
async fn a_demoted_node_gets_no_leaders_until_ten_seconds_after_that_ends() {
    let mut story = Story::at(Level::NEWEST).await;
    for (second, is_demoted, count) in
        [(0, false, 0), (10, false, 1), (20, true, 0), (40, true, 0), (41, false, 0), (51, false, 1)]
    {
        story.health.demoted = BTreeSet::from_iter(is_demoted.then_some(NodeId(2)));
        assert_eq!(story.handed(second, &[1, 2]).await.len(), count, "at {second}");
    }
}

#[tokio::test]
async fn leaders_leave_together_for_a_voter_that_stays_better_and_keeps_up() {
    let mut story = Story::at(Level::NEWEST).await;
    story.set_lags(1, [0, 0, 999]);
    story.health.demoted = [NodeId(1), NodeId(2)].into();
    for (second, expected) in [(0, vec![]), (2, vec![(2, 3), (3, 3)]), (3, vec![])] {
        assert_eq!(story.handed(second, ALL).await, expected);
    }
}

#[tokio::test]
async fn a_partition_whose_producer_waits_for_no_acknowledgement_leaves_but_does_not_return() {
    let mut story = Story::at(Level::NEWEST).await;
    story.node.router.peers().record_unacknowledged(GroupId(2));
    story.handed(0, ALL).await;
    assert_eq!(story.handed(10, ALL).await, [(3, 3)]);
    assert_eq!(story.handed(15, ALL).await, []);
    story.health.demoted = [NodeId(1)].into();
    story.handed(16, ALL).await;
    assert!(story.handed(18, ALL).await.contains(&(2, 2)));
}
