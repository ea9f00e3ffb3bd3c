//! Which nodes may come, go, be given up or be forgotten.

use super::*;
use crate::access::AccessCommand;
use crate::catalog::{RecoveryCommand, TopicKind, LEAP};
use balsa_access::{AccessChange, ROOT};
use balsa_common::limits::{CATALOG_VOTERS_MAX, REPLICAS_MAX};
use balsa_net::tls::TlsMode;

fn remove(node: u32) -> CatalogCommand {
    CatalogCommand::RemoveNode { node: NodeId(node) }
}

fn numbered(id: u32, incarnation: u8) -> NodeRegistration {
    NodeRegistration { id: NodeId(id), ..stranger(incarnation) }
}

fn is_bound(rejection: Rejection, bound: Bound, limit: usize) -> bool {
    rejection == Rejection::LimitReached { which: bound as u64, limit: limit as u64 }
}

impl Story {
    fn joins(&mut self, node: NodeRegistration) -> u32 {
        ReplicaId(self.done(join(node, 0))).node().0
    }

    fn mark_of(&self, node: u32) -> NodeMark {
        self.machine.catalog().node(NodeId(node)).unwrap().mark
    }

    fn lost_without(&self, node: u32) -> Vec<u64> {
        self.machine.catalog().lost_without(NodeId(node)).iter().map(|group| group.0).collect()
    }
}

#[test]
fn founders_share_neither_a_number_nor_a_directory() {
    for second in [numbered(1, 2), numbered(2, 1)] {
        let mut story = Story { machine: CatalogMachine::new(), index: 1 };
        let genesis = Bootstrap { cluster_id: ClusterId([7; 16]), founders: vec![node(1), second] };
        assert_eq!(story.refused(CatalogCommand::Bootstrap(genesis)), Rejection::Malformed);
    }
    let founders = (1..=6).rev().map(node).collect();
    let members = Bootstrap { cluster_id: ClusterId([7; 16]), founders }.catalog_members();
    assert_eq!(members.learners, [ReplicaId::founding(NodeId(6))], "in whatever order they are named");
}

#[test]
fn the_number_of_a_founder_that_left_is_not_given_again() {
    let mut story = Story::of(4);
    story.done(place(0, &[1, 2, 3]));
    story.carry_out(0);
    story.done(remove(4));
    assert_eq!(story.refused(remove(4)), Rejection::NotFound);
    assert_eq!(story.joins(stranger(99)), 5);
}

#[test]
fn numbers_that_a_newcomer_passed_over_are_closed() {
    let mut story = Story::of(1);
    assert_eq!(story.joins(numbered(5, 55)), 5);
    story.refused(CatalogCommand::RegisterNode(node(3)));
    story.done(CatalogCommand::RegisterNode(node(6)));
}

#[test]
fn nobody_joins_a_full_cluster_or_one_of_a_higher_level() {
    let mut story = Story::of(NODES_MAX as u32 - 1);
    story.joins(stranger(200));
    assert!(is_bound(story.refused(join(stranger(201), 0)), Bound::Nodes, NODES_MAX));
    assert_eq!(Story::of_level_3(1).refused(join(stranger(9), 0)), Rejection::Conflict { wanted: 1, actual: 3 });
}

#[test]
fn giving_up_an_earlier_life_of_a_node_leaves_the_present_one_alone() {
    let mut story = Story::of(3);
    let of_life = |life, mark| CatalogCommand::MarkNode { node: NodeId(3), incarnation: Incarnation([life; 16]), mark };
    story.known(of_life(9, NodeMark::Lost));
    story.done(of_life(9, NodeMark::Draining));
    assert_eq!(story.mark_of(3), NodeMark::Draining);
    story.done(of_life(3, NodeMark::Lost));
    assert_eq!(story.mark_of(3), NodeMark::Lost);
}

#[test]
fn a_node_that_leaves_can_stay_until_it_is_out_of_the_catalogs_group() {
    let mut story = Story::of(4);
    story.done(mark(4, NodeMark::Leaving));
    story.done(mark(4, NodeMark::None));
    story.done(place(0, &[1, 2, 3]));
    story.done(mark(4, NodeMark::Leaving));
    assert_eq!(story.refused(mark(4, NodeMark::None)), Rejection::NotFound);
}

#[test]
fn a_node_stays_known_while_a_group_has_it_wants_it_or_was_last_led_by_it() {
    let mut story = Story::with_replicas(2, &[&[2]]);
    let named = |story: &Story| Vec::from_iter(story.machine.catalog().groups_with(NodeId(2)).iter().map(|it| it.0));
    story.done(join(numbered(2, 22), 2));
    for group in [0, 1] {
        story.done(place(group, &[1]));
    }
    assert_eq!(named(&story), [0, 1], "its lost replicas are members still");
    for group in [0, 1] {
        story.done(lead(group, 2, 1));
        story.carry_out(group);
    }
    assert_eq!(story.refused(remove(2)), Rejection::Conflict { wanted: 0, actual: 2 });
    for group in [0, 1] {
        story.done(lead(group, 1, 2));
    }
    assert_eq!(named(&story), [0; 0]);
    for group in [0, 1] {
        story.done(place(group, &[1, 2]));
    }
    assert_eq!(named(&story), [0, 1]);
}

#[test]
fn nothing_of_a_node_stays_that_is_forgotten() {
    let mut story = Story::of_level_3(1);
    let (node, incarnation) = (NodeId(2), Incarnation([22; 16]));
    story.joins(newest(stranger(22)));
    story.done(CatalogCommand::SetDefaults { node, said: DEFAULTS });
    story.done(CatalogCommand::RegisterTls { node, incarnation, mode: TlsMode::Only });
    story.joins(newest(stranger(33)));
    story.done(place(0, &[1]));
    story.carry_out(0);
    for node in [2, 3] {
        story.done(remove(node));
    }
    let restored = CatalogMachine::restore(&story.machine.snapshot()).expect("it names no node that is gone");
    assert_eq!(restored.catalog().loads, story.machine.catalog().loads);
}

#[test]
fn a_node_is_given_up_only_by_force_if_a_group_would_have_no_majority() {
    let mut story = Story::with_replicas(5, &[&[1, 2, 3], &[1, 2], &[4]]);
    assert_eq!([1, 3, 4, 5].map(|node| story.lost_without(node)), [vec![2], vec![], vec![3], vec![]]);
    story.done(place(1, &[3, 2, 5]));
    assert_eq!(story.lost_without(3), [1], "the members may be those that are wanted by now");
    assert_eq!(story.refused(give_up(3, false)), Rejection::Conflict { wanted: 0, actual: 1 });
    story.done(give_up(3, true));
    story.known(give_up(3, false));
    assert_eq!((story.lost_without(3), story.lost_without(1)), (vec![], vec![1, 2]));
}

#[test]
fn a_partition_is_lost_with_half_of_its_voters() {
    let mut story = Story::with_replicas(4, &[&[1, 2, 3], &[1, 4], &[4]]);
    let lost =
        |story: &Story| Vec::from_iter(story.machine.catalog().partitions().map(|partition| partition.is_lost()));
    story.done(join(numbered(1, 11), 1));
    assert_eq!(lost(&story), [false, true, false]);
    story.done(join(numbered(2, 22), 2));
    assert_eq!(lost(&story), [true, true, false]);
}

#[test]
fn a_replica_that_a_plan_once_named_is_lost_with_its_directory() {
    let mut story = Story::with_replicas(3, &[&[1], &[1]]);
    story.done(place(1, &[2]));
    let planned = story.machine.catalog().partition(GroupId(1)).unwrap().replica_on(NodeId(2)).unwrap();
    story.done(place(1, &[3]));
    let before = story.machine.view();
    story.done(join(numbered(2, 22), 2));
    let catalog = story.machine.view();
    assert!(catalog.partition(GroupId(1)).unwrap().plan.is_lost(planned), "it may vote by now");
    assert_eq!(catalog.partition(GroupId(2)), before.partition(GroupId(2)));
}

#[test]
fn a_plan_remembers_the_losses_of_members_however_many_others_there_are() {
    let mut story = Story::with_replicas(3 * REPLICAS_MAX as u32 + 2, &[&[1, 2, 3]]);
    for id in 1..=3 * REPLICAS_MAX as u8 + 2 {
        story.done(join(numbered(id.into(), 100 + id), id));
        let restored = CatalogMachine::restore(&story.machine.snapshot()).expect("it holds no more than can be read");
        let partition = restored.catalog().partition(GroupId(1)).unwrap();
        assert!(partition.plan.is_lost(partition.members.voters[0]), "{id}");
        assert!(partition.plan.lost.len() <= REPLICAS_MAX, "{id}");
    }
}

#[test]
fn a_plan_is_not_carried_out_while_the_members_are_joint() {
    let mut story = Story::of(2);
    story.done(place(0, &[1]));
    let [voters, outgoing] = [1, 2].map(|node| vec![ReplicaId::founding(NodeId(node))]);
    let conf = ConfState { voters: vec![voters[0].0], voters_outgoing: vec![outgoing[0].0], ..ConfState::default() };
    let members = Members { index: LogIndex(9), voters, outgoing, learners: Vec::new() };
    story.done(CatalogCommand::ReportMembers { group: GroupId::CATALOG, members: members.clone(), as_of: None });
    assert!(story.machine.catalog().catalog_group().plan.wanted.is_some());
    let settled = ConfState { voters_outgoing: Vec::new(), ..conf.clone() };
    assert!(!members.has_same(&settled));
    let members = Members { outgoing: Vec::new(), ..members };
    let other = ConfState { learners: conf.voters_outgoing.clone(), ..settled.clone() };
    assert_eq!([settled, conf, other].map(|conf| members.has_same(&conf)), [true, false, false]);
}

#[test]
fn a_group_has_some_voters_and_no_more_replicas_than_a_snapshot_holds() {
    let mut story = Story::with_replicas(10, &[&[1]]);
    let ten = Vec::from_iter(1..=10);
    assert_eq!(story.refused(place(1, &[])), Rejection::Malformed);
    assert!(is_bound(story.refused(place(0, &ten[..6])), Bound::Replicas, CATALOG_VOTERS_MAX));
    let replicated = CatalogCommand::SetReplication { name: "t1".into(), replication: 10 };
    for command in [place(1, &ten), members(1, 99, &ten), replicated] {
        assert!(is_bound(story.refused(command), Bound::Replicas, REPLICAS_MAX));
    }
    story.done(members(1, 99, &ten[..9]));
    story.done(members(0, 99, &ten));
    assert_eq!(CatalogMachine::restore(&story.machine.snapshot()).err(), None);
}

#[test]
fn members_are_reported_in_order_and_each_once() {
    for voters in [&[2, 1][..], &[1, 1], &[0]] {
        assert_eq!(Story::of(2).refused(members(0, 9, voters)), Rejection::Malformed, "{voters:?}");
    }
}

#[test]
fn a_cluster_that_follows_another_keeps_its_topics_and_nothing_of_its_nodes() {
    let mut story = Story::of_level_3(3);
    story.done(create("kept", 2, 2));
    story.done(create("left", 1, 1));
    let (topic, kind) = (topic_id(9), TopicKind::Keys);
    story.done(CatalogCommand::CreateInternalTopic { topic, kind, replication: 1, is_counted: true });
    story.done(CatalogCommand::SetDefaults { node: NodeId(1), said: DEFAULTS });
    let (group, node, term, given_up) = (GroupId(1), NodeId(1), Term(1), Vec::new());
    story.apply(&RecoveryCommand::Replace { group, source: None, node, term, given_up, account: "a".into() }.encode());
    let producer = story.done(CatalogCommand::GiveProducers { count: 1 });
    let old = story.machine.view();
    assert_eq!(old.first_successor(), NodeId(1_001));

    let founders = [3, 1, 2].map(|number| newest(numbered(1_000 + number, 100 + number as u8))).into();
    let restart = super::super::Restart { since: TimestampMs(4), now: TimestampMs(5), random: [11, 12] };
    let mut new = old.for_new_cluster(&Bootstrap { cluster_id: ClusterId([8; 16]), founders }, &restart, 70);
    assert!(new.is_restored() && !old.is_restored());
    assert_eq!(
        (new.revision().0, new.keys_floor(), new.next_group.0),
        (5_000, 5_000, old.next_group.0 + (1 << 32) + 12)
    );
    assert_eq!([4_999, 5_000].map(|known| new.keys_recovered_at(known)), [5_000, 5_000 + LEAP]);
    new.leave_out("left");
    new.require_tls_of(NodeId(1_001));
    new.note_founding((restart.now, "b"), Some(ClusterId([7; 16])));
    story.machine = CatalogMachine::restore(&CatalogMachine::from(new.clone()).snapshot()).expect("it is whole");
    assert_eq!(story.machine.catalog().loads, new.loads);
    assert_eq!(Vec::from_iter(new.partitions().map(|it| (it.group.0, it.nodes().len()))), [(2, 2), (4, 3), (5, 2)]);
    let has_log = |it: &Arc<super::super::CatalogPartition>| it.members.replicas().all(|one| it.members.took_over(one));
    assert!(new.partitions().all(has_log) && new.successions().next().is_none() && new.timestamp() == old.timestamp());
    assert!(!new.partition(GroupId(2)).unwrap().members.took_over(ReplicaId::founding(NodeId(1))));
    assert!(!new.catalog_group().members.took_over(ReplicaId::founding(NodeId(1_001))));
    assert_eq!(Vec::from_iter(new.accounts().map(|account| &*account.text)), ["a", "b"]);
    assert_eq!((Vec::from_iter(new.given_up()), new.keys_recreated()), (vec![[7; 16]], 1));
    assert_eq!((new.tls_of(NodeId(1_001)), new.first_successor()), (TlsMode::Only, NodeId(2_001)));
    story.refused(CatalogCommand::RegisterNode(newest(numbered(1, 1))));
    assert!(story.done(CatalogCommand::GiveProducers { count: 1 }) > producer + LEAP);
}

#[test]
fn a_node_that_was_given_up_while_it_joined_has_its_place_once_it_comes_up() {
    let mut story = Story::of_level_3(3);
    story.joins(newest(stranger(44)));
    story.joins(newest(stranger(55)));
    for (node, before, after) in [(4, NodeMark::Lost, NodeMark::None), (5, NodeMark::Draining, NodeMark::Draining)] {
        story.done(mark(node, before));
        story.done(CatalogCommand::SetDefaults { node: NodeId(node), said: DEFAULTS });
        assert_eq!(story.mark_of(node), after);
    }
    story.done(mark(4, NodeMark::Lost));
    story.known(CatalogCommand::SetDefaults { node: NodeId(4), said: DEFAULTS });
    assert_eq!(story.mark_of(4), NodeMark::Lost, "it had come up before");
}

#[test]
fn a_node_is_asked_for_its_file_from_level_3_on_and_again_in_each_life() {
    let asks = |story: &Story, node| story.machine.catalog().asks_for_defaults(NodeId(node), DEFAULTS);
    let mut story = Story::of_level_3(3);
    assert_eq!([asks(&story, 1), asks(&story, 9), asks(&Story::of(3), 1)], [true, false, false]);
    let told = || CatalogCommand::SetDefaults { node: NodeId(1), said: DEFAULTS };
    story.done(told());
    story.done(join(newest(numbered(1, 11)), 1));
    assert!(asks(&story, 1));
    let before = story.machine.catalog().revision();
    story.done(told());
    assert!(!asks(&story, 1) && story.machine.catalog().revision() > before, "it may host partitions now");
}

#[test]
fn a_lost_replica_makes_no_majority_and_a_node_that_was_given_up_may_begin_anew_all_the_same() {
    let mut story = Story::with_replicas(5, &[&[1, 2, 3]]);
    let anew = |id: u8, former| CatalogCommand::BeginAnew {
        node: numbered(id.into(), 100 + id),
        former: Incarnation([former; 16]),
    };
    story.done(anew(1, 1));
    story.done(place(1, &[2, 3, 4, 5]));
    story.done(place(1, &[2, 3]));
    story.refused(anew(2, 2));
    story.done(give_up(2, true));
    story.done(anew(2, 2));
    story.carry_out(1);
    story.known(anew(2, 2));

    let mut story = Story::with_replicas(5, &[&[1, 2, 3]]);
    story.done(anew(1, 1));
    story.done(place(1, &[3]));
    assert_eq!(story.lost_without(2), [1]);
}

#[test]
fn a_replica_that_went_out_waits_for_a_report_that_names_a_revision() {
    let mut story = Story::with_replicas(2, &[&[1]]);
    let (old, stranger) = (ReplicaId::founding(NodeId(1)), ReplicaId::new(NodeId(1), 9));
    let standing = |story: &Story| {
        let partition = story.machine.catalog().partition(GroupId(1)).unwrap();
        (
            partition.plan.lacks_report(),
            [old, stranger].map(|replica| partition.plan.has_left(&partition.members, replica)),
        )
    };
    assert_eq!(standing(&story), (false, [false, false]));
    story.done(place(1, &[2]));
    story.carry_out(1);
    assert_eq!(standing(&story), (true, [false, false]));
    let catalog = story.machine.view();
    let members = Members::clone(&catalog.partition(GroupId(1)).unwrap().members);
    story.done(CatalogCommand::ReportMembers { group: GroupId(1), members, as_of: Some(catalog.revision()) });
    assert_eq!(standing(&story), (false, [true, false]), "a later catalog may know the other");
}

#[test]
fn a_partitions_list_that_was_made_before_its_plan_changed_takes_back_nothing() {
    let mut story = Story::of_level_3(3);
    story.done(create("a", 1, 1));
    let before = story.machine.catalog().revision();
    assert_eq!(story.refused(place_as_of(1, &[2], Revision::ZERO)), Rejection::Malformed);
    story.done(place_as_of(1, &[2], before));
    assert!(matches!(story.refused(place_as_of(1, &[3], before)), Rejection::Conflict { .. }));
    story.done(place(0, &[1, 2, 3]));
    story.known(place(0, &[1, 2, 3]));
}

#[test]
fn the_replica_that_takes_a_lost_ones_place_is_not_lost() {
    let mut story = Story::with_replicas(3, &[&[1, 2, 3]]);
    story.done(join(numbered(2, 22), 2));
    story.done(join(numbered(1, 11), 1));
    let partition = story.machine.catalog().partition(GroupId(1)).unwrap();
    assert_eq!(partition.newcomers().filter(|replica| !partition.plan.is_lost(*replica)).count(), 2);
}

#[test]
fn nodes_of_a_cluster_that_follows_have_higher_numbers_than_any_before() {
    for (founders, next_node) in [([1, 1_200], 0), ([1, 2], 1_200)] {
        let mut story = Story { machine: CatalogMachine::new(), index: 1 };
        let founders = founders.map(node).into();
        story.done(CatalogCommand::Bootstrap(Bootstrap { cluster_id: ClusterId([7; 16]), founders }));
        Arc::make_mut(&mut story.machine.catalog).next_node = NodeId(next_node);
        assert_eq!(story.machine.catalog().first_successor(), NodeId(2_001));
    }
}

#[test]
fn while_rights_are_on_a_node_that_has_yet_to_register_its_tls_holds_up_no_change_of_them() {
    let mut story = Story::of_level_3(1);
    let change = |story: &mut Story, changes| {
        let result = story.apply(&AccessCommand { secret: [1; 32], changes }.change().command);
        assert!(matches!(result, CommandResult::Done { .. }), "{result}");
    };
    let root = AccessChange::Assign { user: "ann".into(), role: ROOT.into() };
    change(&mut story, vec![AccessChange::AddUser("ann".into()), root]);
    let tls =
        |id| CatalogCommand::RegisterTls { node: NodeId(id), incarnation: node(id).incarnation, mode: TlsMode::Only };
    story.done(tls(1));
    change(&mut story, vec![AccessChange::SwitchRest(true)]);
    story.joins(newest(node(2)));
    change(&mut story, vec![AccessChange::AddUser("bob".into())]);
    story.done(tls(2));
    story.done(CatalogCommand::RegisterNode(NodeRegistration { client_address: "moved:1".into(), ..newest(node(2)) }));
    assert_eq!(story.machine.catalog().nodes_without_tls(), []);
}

#[test]
fn numbers_that_were_given_stay_given_in_a_snapshot_that_has_nothing_else_to_tell() {
    let restored = |story: Story| CatalogMachine::restore(&story.machine.snapshot()).unwrap().catalog;
    let mut story = Story::of(3);
    Arc::make_mut(&mut story.machine.catalog).next_node = NodeId(7);
    assert_eq!(restored(story).next_node, NodeId(7));
    let mut story = Story::of(3);
    Arc::make_mut(&mut Arc::make_mut(&mut story.machine.catalog).catalog_group).plan.generation = 4;
    assert_eq!(restored(story).catalog_group.plan.generation, 4);
}

#[test]
fn there_are_no_users_before_there_is_a_cluster() {
    let mut story = Story { machine: CatalogMachine::new(), index: 1 };
    let command = AccessCommand { secret: [1; 32], changes: vec![AccessChange::AddUser("ann".into())] };
    assert_eq!(story.apply(&command.change().command), CommandResult::Rejected(Rejection::NotFound));
}

#[test]
fn a_lost_node_that_is_drained_or_removed_stays_lost_until_that_is_taken_back() {
    let empty = |node, mark| RecoveryCommand::EmptyLost { node: NodeId(node), mark }.encode();
    assert_eq!(empty(3, NodeMark::Draining), [107, 3, 0, 0, 0, NodeMark::Draining as u8][..]);
    assert_eq!(
        <CatalogCommand as balsa_group::machine::Command>::level_of(&empty(3, NodeMark::Draining)),
        Some(Level(4))
    );
    let mut story = Story::of_level_3(5);
    story.done(create("t", 1, 2));
    let host = story.machine.catalog().partition(GroupId(1)).unwrap().nodes()[0];
    let other =
        (1..=5).find(|node| !story.machine.catalog().partition(GroupId(1)).unwrap().nodes().contains(&NodeId(*node)));
    let is_lost = |story: &Story| {
        let catalog = story.machine.catalog();
        assert_eq!(catalog.needs_recovery(catalog.partition(GroupId(1)).unwrap()), catalog.is_lost(host));
        catalog.is_lost(host)
    };
    assert!(!is_lost(&story) && story.machine.catalog().is_lost(NodeId(6)));
    story.done(give_up(host.0, true));
    for mark in [NodeMark::Draining, NodeMark::Leaving] {
        story.apply(&empty(host.0, mark));
        assert_eq!((story.mark_of(host.0), is_lost(&story)), (mark, true));
    }
    assert_eq!(story.apply(&empty(host.0, NodeMark::None)), CommandResult::Rejected(Rejection::Malformed));
    story.apply(&empty(other.unwrap(), NodeMark::Draining));
    assert!(!story.machine.catalog().is_lost(NodeId(other.unwrap())), "nobody has declared that one lost");
    story.done(mark(host.0, NodeMark::None));
    assert!(!is_lost(&story));
}

#[test]
fn keys_that_are_recovered_in_a_restored_cluster_continue_at_the_time_of_that() {
    let mut story = Story::of_level_3(1);
    let (topic, kind) = (topic_id(9), TopicKind::Keys);
    story.done(CatalogCommand::CreateInternalTopic { topic, kind, replication: 1, is_counted: true });
    let of_level_4 = NodeRegistration { version: "0.4.0 level 4/4".into(), ..numbered(1_001, 101) };
    let genesis = Bootstrap { cluster_id: ClusterId([8; 16]), founders: vec![of_level_4] };
    let restart = super::super::Restart { since: TimestampMs(4), now: TimestampMs(5), random: [0; 2] };
    story.machine = story.machine.view().for_new_cluster(&genesis, &restart, 70).into();
    assert_eq!(story.machine.catalog().keys_floor(), 5_000);

    let (group, node, term, given_up) = (GroupId(1), NodeId(1_001), Term(1), Vec::new());
    assert!(!story.machine.catalog().was_recovered(group));
    story.apply(&RecoveryCommand::Replace { group, source: None, node, term, given_up, account: "a".into() }.encode());
    let catalog = story.machine.catalog();
    assert_eq!((catalog.keys_recovered_at(6_000), catalog.was_recovered(group)), (catalog.timestamp().0 * 1_000, true));
}

#[test]
fn fencing_tokens_never_repeat_when_a_restored_cluster_recreates_its_keys_or_is_restored_again() {
    let node = NodeRegistration { version: "0.4.0 level 4/4".into(), ..numbered(1_001, 101) };
    let genesis = Bootstrap { cluster_id: ClusterId([8; 16]), founders: vec![node] };
    let restart = super::super::Restart { since: TimestampMs(4), now: TimestampMs(5), random: [0; 2] };
    let mut story = Story::of_level_3(1);
    story.machine = story.machine.view().for_new_cluster(&genesis, &restart, 0).into();
    let floors = [1, 2].map(|number| {
        let (topic, kind) = (topic_id(number), TopicKind::Keys);
        story.done(CatalogCommand::CreateInternalTopic { topic, kind, replication: 1, is_counted: true });
        let floor = story.machine.catalog().keys_floor();
        story.done(delete(":keys"));
        floor
    });
    assert_eq!(floors[0], 5_000, "the first keys begin at the time of the restore");
    assert!(floors[1] > floors[0]);
    assert!(story.machine.view().for_new_cluster(&genesis, &restart, 0).keys_floor() > floors[1]);
}

#[test]
fn a_lost_node_that_is_being_drained_is_no_longer_lost_once_it_is_replaced() {
    let mut story = Story::of_level_3(3);
    story.done(give_up(3, true));
    story.apply(&RecoveryCommand::EmptyLost { node: NodeId(3), mark: NodeMark::Draining }.encode());
    assert!(story.machine.catalog().is_lost(NodeId(3)));
    story.done(CatalogCommand::BeginAnew { node: newest(numbered(3, 99)), former: node(3).incarnation });
    assert!(!story.machine.catalog().is_lost(NodeId(3)));
}

#[test]
fn a_snapshot_that_records_the_newer_of_two_passwords_is_of_level_4() {
    let snapshot = Bytes::from_static(&[crate::access::KIND_WITH_ORDER]);
    assert_eq!(CatalogMachine::level_of_snapshot(&snapshot), Level(4));
}

#[test]
fn internal_topics_keep_their_replicas_while_a_node_awaits_its_replacement() {
    for (kind, nodes) in [(TopicKind::Keys, 3), (TopicKind::Consumers, 3), (TopicKind::Keys, 5)] {
        let mut story = Story::of_level_3(nodes);
        story.done(CatalogCommand::CreateInternalTopic {
            topic: topic_id(9),
            kind,
            replication: nodes,
            is_counted: true,
        });
        story.done(mark(nodes, NodeMark::Lost));
        let up = (1..nodes).map(NodeId).collect();
        assert_eq!(crate::catalog::balance::needed_changes(story.machine.catalog(), &up), [], "{kind:?} on {nodes}");
    }
}

#[test]
fn internal_topics_shrink_when_a_node_is_drained() {
    let (mut story, topic) = (Story::of_level_3(5), topic_id(9));
    story.done(CatalogCommand::CreateInternalTopic { topic, kind: TopicKind::Keys, replication: 5, is_counted: true });
    story.done(mark(5, NodeMark::Draining));
    let up = (1..=5).map(NodeId).collect();
    let changes = crate::catalog::balance::needed_changes(story.machine.catalog(), &up);
    assert_eq!(Vec::from_iter(changes.iter().map(|(_, voters)| voters.len())), [3]);
}
