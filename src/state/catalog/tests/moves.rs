//! Which replica is to go where next, one decision at a time.

use super::*;
use crate::catalog::balance::{is_stuck, needed_changes, next_changes, stuck_on, without, DiskSpace, Standing};
use crate::catalog::TopicKind;
use std::collections::BTreeSet;

fn set(nodes: &[u32]) -> BTreeSet<NodeId> {
    nodes.iter().copied().map(NodeId).collect()
}

fn replication(name: &str, replication: u32) -> CatalogCommand {
    CatalogCommand::SetReplication { name: name.into(), replication }
}

impl Story {
    /// Topics `t1`, `t2`, ... of one partition each, which are the groups 1, 2, ... The first node of each is to lead.
    pub(super) fn with_replicas(nodes: u32, layout: &[&[u32]]) -> Story {
        let mut story = Story::of(nodes);
        for (group, voters) in (1..).zip(layout) {
            story.done(create(&format!("t{group}"), 1, voters.len() as u32));
            story.done(place(group, voters));
            story.carry_out(group);
        }
        story
    }

    /// The group's leader reports the members that are wanted.
    pub(super) fn carry_out(&mut self, group: u64) {
        let (catalog, group) = (self.machine.view(), GroupId(group));
        let plan = catalog.partition(group).map_or(&catalog.catalog_group().plan, |partition| &partition.plan);
        let Some(wanted) = plan.wanted.clone() else { return };
        let (index, voters, learners) = (LogIndex(self.index), wanted.voters, wanted.learners);
        let members = Members { index, voters, learners, ..Members::default() };
        self.done(CatalogCommand::ReportMembers { group, members, as_of: None });
    }

    fn share_a_machine(&mut self, nodes: &[u32]) {
        for id in nodes {
            let peer_address = format!("shared:{id}").into();
            self.done(CatalogCommand::RegisterNode(NodeRegistration { peer_address, ..node(*id) }));
        }
    }

    /// What is proposed while these nodes are up, and all others gone.
    fn proposed(&self, up: &[u32]) -> Vec<CatalogCommand> {
        let gone = &self.machine.catalog().nodes().map(|node| node.id).collect::<BTreeSet<_>>() - &set(up);
        next_changes(self.machine.catalog(), &Standing { up: set(up), gone, ..Standing::default() }, 8)
    }

    /// The same without the catalog's own group.
    fn moves(&self, up: &[u32]) -> Vec<CatalogCommand> {
        let mut moves = self.proposed(up);
        moves.retain(|it| !matches!(it, CatalogCommand::PlaceReplicas { group: GroupId::CATALOG, .. }));
        moves
    }
}

fn place_catalog(voters: &[u32], learners: &[u32]) -> CatalogCommand {
    let [voters, learners] = [voters, learners].map(|nodes| nodes.iter().copied().map(NodeId).collect());
    CatalogCommand::PlaceReplicas { group: GroupId::CATALOG, voters, learners, as_of: None }
}

#[test]
fn of_too_many_replicas_one_goes_that_is_away_or_shares_a_machine_or_is_on_the_fullest_node() {
    let mut story = Story::with_replicas(3, &[&[3, 1, 2], &[1], &[3], &[3]]);
    story.done(replication("t1", 2));
    assert_eq!(story.moves(&[1, 2, 3]), [place(1, &[3, 2])], "the leader stays, however full it is");
    assert_eq!(story.moves(&[1, 2]), [place(1, &[2, 1])]);
    story.share_a_machine(&[2, 3]);
    assert_eq!(story.moves(&[1, 2, 3]), [place(1, &[3, 1])]);
}

#[test]
fn a_partition_gets_as_many_replicas_as_there_are_nodes_up() {
    let mut story = Story::with_replicas(3, &[&[1]]);
    story.done(replication("t1", 3));
    assert_eq!(story.moves(&[1, 3]), [place(1, &[1, 3])]);
}

#[test]
fn what_leaves_a_node_at_once_is_spread_and_an_operator_can_see_that_before() {
    let mut story = Story::with_replicas(3, &[&[1], &[1]]);
    let foreseen = needed_changes(&story.machine.catalog().with_mark(NodeId(1), NodeMark::Draining), &set(&[1, 2, 3]));
    assert_eq!(foreseen, [(GroupId(1), vec![NodeId(2)]), (GroupId(2), vec![NodeId(3)])]);
    story.done(mark(1, NodeMark::Draining));
    assert_eq!(story.moves(&[1, 2, 3]), [place(1, &[2]), place(2, &[3])]);
}

#[test]
fn nodes_are_evened_by_two_partitions_at_a_time_and_only_while_nothing_must_move() {
    let mut story = Story::with_replicas(3, &[&[1][..]; 6]);
    story.done(replication("t6", 2));
    assert_eq!(story.moves(&[1, 2, 3]), [place(6, &[1, 2])]);
    story.done(replication("t6", 1));
    for next in [place(1, &[2]), place(2, &[3])] {
        assert_eq!(story.moves(&[1, 2, 3]), std::slice::from_ref(&next));
        story.done(next);
    }
    assert_eq!(story.moves(&[1, 2, 3]), []);
}

#[test]
fn evening_takes_a_partition_at_rest_and_brings_no_replicas_together() {
    let mut story = Story::with_replicas(3, &[&[1, 3], &[1, 2], &[1, 2], &[1, 2]]);
    story.share_a_machine(&[1, 2, 3]);
    assert_eq!(story.moves(&[1, 2, 3]), [place(2, &[2, 3])], "they share a machine as it is");
    let mut story = Story::with_replicas(4, &[&[1, 2], &[1, 3], &[1], &[1]]);
    story.share_a_machine(&[2, 4]);
    assert_eq!(story.moves(&[1, 2, 3, 4]), [place(2, &[3, 4])]);
    let mut story = Story::with_replicas(2, &[&[2], &[1], &[1]]);
    story.done(place(1, &[1]));
    assert_eq!(story.moves(&[1, 2]), [place(2, &[2])]);
}

#[test]
fn the_machine_that_leads_most_hands_over_to_one_that_leads_two_less() {
    assert_eq!(Story::with_replicas(2, &[&[1, 2], &[1, 2]]).moves(&[1, 2]), [place(1, &[2, 1])]);
    let story = Story::with_replicas(3, &[&[2, 3, 1], &[2, 3, 1], &[1, 2, 3], &[1, 2, 3], &[1, 2, 3]]);
    assert_eq!(story.moves(&[1, 2, 3]), [place(3, &[3, 1, 2])]);
}

#[test]
fn a_plan_is_stuck_without_a_majority_or_its_newcomer() {
    let mut story = Story::with_replicas(5, &[&[1, 2, 3]]);
    story.done(place(1, &[1, 2, 4]));
    let partition = story.machine.catalog().partition(GroupId(1)).unwrap();
    let away: [&[u32]; 4] = [&[5], &[1], &[1, 2], &[4]];
    assert_eq!(away.map(|away| is_stuck(partition, &set(away))), [false, false, true, true]);

    let mut story = Story::with_replicas(4, &[&[1, 2, 3, 4]]);
    story.done(place(1, &[1, 2]));
    let partition = story.machine.catalog().partition(GroupId(1)).unwrap();
    assert_eq!([&[4][..], &[3, 4]].map(|away| is_stuck(partition, &set(away))), [false, true], "they still vote");
}

#[test]
fn a_condemned_replica_is_taken_out_once_and_its_node_gets_another_only_when_it_has_gone() {
    let mut story = Story::with_replicas(3, &[&[3, 1, 2]]);
    let take_out =
        |story: &Story, generation| without(story.machine.catalog(), GroupId(1), ReplicaId::new(NodeId(1), generation));
    assert_eq!(take_out(&story, 1), Some(place(1, &[3, 2])), "the leader stays");
    story.done(place(1, &[3, 2]));
    assert_eq!((take_out(&story, 1), story.moves(&[1, 2, 3])), (None, Vec::new()));
    story.carry_out(1);
    assert_eq!(story.moves(&[1, 2, 3]), [place(1, &[3, 1, 2])]);
    story.done(place(1, &[3, 1, 2]));
    assert_eq!(take_out(&story, 1), None, "the verdict was not on the new one");
}

#[test]
fn a_replica_stays_where_it_was_if_the_node_that_it_was_to_go_to_is_gone() {
    let mut story = Story::with_replicas(4, &[&[1, 2, 3]]);
    story.done(place(1, &[1, 2, 4]));
    assert_eq!(story.moves(&[1, 2, 3]), [place(1, &[1, 2, 3])]);
}

#[test]
fn a_member_that_is_away_for_long_keeps_its_replicas_and_its_vote() {
    let mut story = Story::with_replicas(6, &[&[1, 2, 3]]);
    assert_eq!(story.proposed(&[2, 3, 4, 5, 6]), []);
    story.done(mark(1, NodeMark::Lost));
    assert_eq!(story.proposed(&[2, 3, 4, 5, 6]), [], "another directory is to take its place");
}

#[test]
fn a_vote_on_the_catalog_goes_to_another_machine_and_does_not_wait_for_a_node_that_is_gone() {
    let mut story = Story::of(7);
    story.done(place_catalog(&[1, 2, 3, 4, 6], &[5, 7]));
    assert_eq!(story.proposed(&[1, 2, 3, 4, 5, 6, 7]), []);
    assert_eq!(story.proposed(&[1, 2, 3, 4, 5, 7]), [place_catalog(&[1, 2, 3, 4, 5], &[6, 7])]);
    story.share_a_machine(&[4, 5]);
    assert_eq!(story.proposed(&[1, 2, 3, 4, 5, 7]), [place_catalog(&[1, 2, 3, 4, 7], &[5, 6])]);
}

#[test]
fn a_node_is_forgotten_once_it_is_empty_and_the_catalogs_group_has_settled_without_it() {
    let mut story = Story::with_replicas(6, &[&[6]]);
    story.done(mark(6, NodeMark::Leaving));
    assert_eq!(story.proposed(&[6]), [], "its partition has nowhere to go");
    story.done(place(1, &[1]));
    story.carry_out(1);
    let all = [1, 2, 3, 4, 5, 6];
    assert_eq!(story.proposed(&all), [place_catalog(&[1, 2, 3, 4, 5], &[])]);
    story.done(place_catalog(&[1, 2, 3, 4, 5], &[]));
    story.carry_out(0);
    story.done(place(1, &[2]));
    assert_eq!(story.proposed(&all), [CatalogCommand::RemoveNode { node: NodeId(6) }], "whatever moves since");
    story.done(place_catalog(&[1, 2, 3], &[4, 5]));
    assert!(!story.proposed(&all).contains(&CatalogCommand::RemoveNode { node: NodeId(6) }));
}

#[test]
fn from_level_3_on_an_empty_node_leaves_while_partitions_move() {
    let mut story = Story::with_replicas(6, &[&[1]]);
    (1..=6).for_each(|id| _ = story.done(CatalogCommand::RegisterNode(newest(node(id)))));
    story.done(place(1, &[2]));
    story.done(mark(6, NodeMark::Leaving));
    let now = story.machine.catalog().revision();
    assert_eq!(story.proposed(&[1, 2, 3, 4, 5, 6]), [place_as_of(0, &[1, 2, 3, 4, 5], now)]);
}

#[test]
fn a_node_can_not_be_emptied_of_what_no_open_node_could_take() {
    let mut story = Story::with_replicas(3, &[&[1, 2], &[2, 3]]);
    let (topic, kind) = (topic_id(9), TopicKind::Keys);
    story.done(CatalogCommand::CreateInternalTopic { topic, kind, replication: 3, is_counted: false });
    let stuck =
        |story: &Story| Vec::from_iter(stuck_on(story.machine.catalog(), NodeId(1)).iter().map(|it| it.group.0));
    assert_eq!(stuck(&story), [0; 0], "the keys do with fewer replicas");
    story.done(mark(3, NodeMark::Draining));
    assert_eq!(stuck(&story), [1]);
    story.done(mark(2, NodeMark::Draining));
    assert_eq!(stuck(&story), [1, 3]);
}

#[test]
fn a_new_partition_avoids_nodes_that_drain_and_if_it_can_those_that_have_yet_to_come_up() {
    let mut story = Story::of_level_3(3);
    story.done(create("full", 3, 3));
    story.done(join(newest(stranger(44)), 0));
    story.done(mark(1, NodeMark::Draining));
    for (name, replication, nodes) in [("a", 2, &[2, 3][..]), ("b", 3, &[2, 3, 4])] {
        let group = GroupId(story.done(create(name, 1, replication)));
        assert_eq!(BTreeSet::from_iter(story.machine.catalog().partition(group).unwrap().nodes()), set(nodes));
    }
}

#[test]
fn what_is_on_its_way_to_a_disk_takes_room_there() {
    let mut story = Story::with_replicas(2, &[&[1], &[1]]);
    story.done(place(1, &[2]));
    story.done(mark(1, NodeMark::Draining));
    for (free, moves) in [(119, vec![]), (120, vec![place(2, &[2])])] {
        let room = DiskSpace { free: [(NodeId(2), free)].into(), sizes: [(GroupId(1), 60), (GroupId(2), 60)].into() };
        let standing = Standing { up: set(&[1, 2]), room, ..Standing::default() };
        assert_eq!(next_changes(story.machine.catalog(), &standing, 8), moves);
    }
}

#[test]
fn only_a_node_that_leaves_is_forgotten_and_the_catalog_never_loses_its_last_voter() {
    let mut story = Story::of(2);
    story.done(place(0, &[1]));
    story.carry_out(0);
    assert_eq!(story.proposed(&[1, 2]), [place_catalog(&[1], &[2])]);
    story.done(place(0, &[2]));
    assert_eq!(story.proposed(&[]), [], "the one that is to vote is gone, and no other is up");
}

#[test]
fn the_keys_follow_the_number_of_nodes_that_take_replicas() {
    let mut story = Story::of(3);
    let (topic, kind) = (topic_id(9), TopicKind::Keys);
    story.done(CatalogCommand::CreateInternalTopic { topic, kind, replication: 1, is_counted: false });
    assert_eq!(story.moves(&[1, 2, 3]), [place(1, &[1, 2, 3])]);
    story.done(mark(3, NodeMark::Draining));
    assert_eq!(story.moves(&[1, 2, 3]), []);
}

#[test]
fn groups_and_schemas_that_were_stored_with_three_replicas_get_five() {
    for kind in [TopicKind::Consumers, TopicKind::Schemas] {
        let (mut story, topic) = (Story::of(5), topic_id(9));
        story.done(CatalogCommand::CreateInternalTopic { topic, kind, replication: 3, is_counted: false });
        let changes = needed_changes(story.machine.catalog(), &set(&[1, 2, 3, 4, 5]));
        assert_eq!(Vec::from_iter(changes.iter().map(|(_, voters)| voters.len())), [5], "{kind:?}");
    }
}

#[test]
fn internal_topics_keep_two_replicas_when_one_of_three_nodes_is_emptied() {
    for kind in [TopicKind::Keys, TopicKind::Consumers] {
        for emptied in [NodeMark::Draining, NodeMark::Leaving] {
            let (mut story, topic) = (Story::of(3), topic_id(9));
            story.done(CatalogCommand::CreateInternalTopic { topic, kind, replication: 3, is_counted: false });
            story.done(mark(3, emptied));
            assert_eq!(story.moves(&[1, 2, 3]), [place(1, &[1, 2])]);
            story.done(place(1, &[1, 2]));
            assert_eq!(story.moves(&[1, 2, 3]), []);
            story.done(mark(2, emptied));
            assert_eq!(story.moves(&[1, 2, 3]), [place(1, &[1])], "the last node takes over");
        }
    }
}

#[test]
fn a_cluster_whose_nodes_all_go_stays_as_it_is() {
    let mut story = Story::with_replicas(6, &[&[1]]);
    (1..=6).for_each(|node| _ = story.done(mark(node, NodeMark::Leaving)));
    assert_eq!(story.proposed(&[1, 2, 3, 4, 5, 6]), []);
}

#[test]
fn a_condemned_newcomer_gives_way_to_the_present_voters_and_an_only_voter_stays() {
    let mut story = Story::with_replicas(2, &[&[1]]);
    assert_eq!(without(story.machine.catalog(), GroupId(1), ReplicaId::founding(NodeId(1))), None);
    story.done(place(1, &[2]));
    assert_eq!(without(story.machine.catalog(), GroupId(1), ReplicaId::new(NodeId(2), 2)), Some(place(1, &[1])));
}

#[test]
fn a_member_that_is_gone_keeps_its_replica_while_another_one_moves() {
    let mut story = Story::with_replicas(4, &[&[1, 2, 3]]);
    story.done(place(1, &[1, 2, 4]));
    assert_eq!(story.moves(&[2, 3, 4]), []);
}

#[test]
fn a_partition_that_is_under_way_gets_no_other_leader() {
    let mut story = Story::with_replicas(2, &[&[1, 2], &[1, 2]]);
    story.done(place(1, &[1]));
    story.done(place(1, &[1, 2]));
    assert_eq!(story.moves(&[1, 2]), [place(2, &[2, 1])]);
}

#[test]
fn a_replica_that_stays_takes_no_more_room() {
    let mut story = Story::with_replicas(3, &[&[1, 2], &[1, 3]]);
    story.done(mark(1, NodeMark::Draining));
    let (free, sizes) = ([2, 3].map(|node| (NodeId(node), 60)), [1, 2].map(|group| (GroupId(group), 60)));
    let standing =
        Standing { up: set(&[1, 2, 3]), room: DiskSpace { free: free.into(), sizes: sizes.into() }, ..<_>::default() };
    assert_eq!(next_changes(story.machine.catalog(), &standing, 8), [place(1, &[2, 3]), place(2, &[2, 3])]);
}

#[test]
fn a_node_that_drains_before_it_came_up_is_counted_once_among_those_to_avoid() {
    let mut story = Story::of_level_3(3);
    story.done(create("full", 3, 3));
    let _ = [44, 55].map(|byte| story.done(join(newest(stranger(byte)), 0)));
    story.done(mark(4, NodeMark::Draining));
    let group = GroupId(story.done(create("a", 1, 3)));
    assert_eq!(story.machine.catalog().partition(group).unwrap().nodes(), [1, 2, 3].map(NodeId));
}
