//! The catalog's rules, each told as a story.

mod moves;
mod nodes;
mod snapshots;
mod topics;

use super::command::{Bootstrap, CatalogCommand, NodeRegistration};
use super::defaults::TopicDefaults;
use super::settings::{SettingsChange, TopicSettings};
use super::state::{Bound, CatalogMachine};
use super::view::{CatalogEvent, Change, Compacted, GroupStanding, Leader, Members, NodeMark};
use balsa_common::ids::{
    ClusterId, GroupId, Incarnation, LogIndex, NodeId, ReplicaId, Revision, Term, TimestampMs, TopicId,
};
use balsa_common::level::Level;
use balsa_common::limits::{BATCH_BYTES_MAX, CATALOG_EVENTS_MAX, NODES_MAX, PARTITIONS_MAX, TOPIC_PARTITIONS_MAX};
use balsa_common::results::{CommandResult, Rejection};
use balsa_group::machine::{EntryStamp, StateMachine};
use bytes::Bytes;
use raft::eraftpb::ConfState;
use std::sync::Arc;

const DEFAULTS: TopicDefaults = TopicDefaults { create_topics: Some(true), topic_partitions: Some(4) };

pub(super) fn node(id: u32) -> NodeRegistration {
    NodeRegistration {
        id: NodeId(id),
        incarnation: Incarnation([id as u8; 16]),
        client_address: format!("10.0.0.{id}:7400").into(),
        peer_address: format!("10.0.0.{id}:7401").into(),
        version: "0.1.0".into(),
    }
}

/// The same on a directory of level 3.
pub(super) fn newest(node: NodeRegistration) -> NodeRegistration {
    NodeRegistration { version: "0.3.0 level 3/3".into(), ..node }
}

pub(super) fn of_level_7(node: NodeRegistration) -> NodeRegistration {
    NodeRegistration { version: "0.7.0 level 7/7".into(), ..node }
}

pub(super) fn genesis(nodes: u32) -> CatalogCommand {
    let founders = (1..=nodes).map(node).collect();
    CatalogCommand::Bootstrap(Bootstrap { cluster_id: ClusterId([7; 16]), founders })
}

pub(super) fn topic_id(number: u32) -> TopicId {
    TopicId(u128::from(number).to_be_bytes())
}

pub(super) fn create(name: &str, partitions: u32, replication: u32) -> CatalogCommand {
    let topic = TopicId(blake3::hash(name.as_bytes()).as_bytes()[..16].try_into().unwrap());
    CatalogCommand::CreateTopic {
        topic,
        name: name.into(),
        partitions,
        replication,
        batch_bytes_max: 0,
        settings: TopicSettings::default(),
    }
}

pub(super) fn alter(name: &str, partitions: Option<u32>, batch_bytes_max: Option<u32>) -> CatalogCommand {
    CatalogCommand::AlterTopic { name: name.into(), partitions, batch_bytes_max }
}

fn delete(name: &str) -> CatalogCommand {
    CatalogCommand::DeleteTopic { name: name.into() }
}

fn lead(group: u64, node: u32, term: u64) -> CatalogCommand {
    CatalogCommand::ReportLeader { group: GroupId(group), node: NodeId(node), term: Term(term) }
}

fn members(group: u64, index: u64, voters: &[u32]) -> CatalogCommand {
    let voters = voters.iter().map(|node| ReplicaId::founding(NodeId(*node))).collect();
    let members = Members { index: LogIndex(index), voters, ..Members::default() };
    CatalogCommand::ReportMembers { group: GroupId(group), members, as_of: None }
}

/// The catalog's state and the log it applies.
pub(super) struct Story {
    pub(super) machine: CatalogMachine,
    pub(super) index: u64,
}

impl Story {
    /// The same, once all of them have come to level 3.
    pub(super) fn of_level_3(nodes: u32) -> Story {
        let mut story = Story::of(nodes);
        for id in 1..=nodes {
            story.done(CatalogCommand::RegisterNode(newest(node(id))));
        }
        story
    }

    /// A cluster of that many founders.
    pub(super) fn of_level_5(nodes: u32) -> Story {
        let mut story = Story::of(nodes);
        for id in 1..=nodes {
            story
                .done(CatalogCommand::RegisterNode(NodeRegistration { version: "0.5.0 level 5/5".into(), ..node(id) }));
        }
        story
    }

    pub(super) fn of(nodes: u32) -> Story {
        let mut story = Story { machine: CatalogMachine::new(), index: 1 };
        story.done(genesis(nodes));
        story
    }

    pub(super) fn apply(&mut self, command: &Bytes) -> CommandResult {
        self.index += 1;
        let timestamp = TimestampMs(1_000 + self.index);
        self.machine.apply(EntryStamp { index: LogIndex(self.index), term: Term(1), timestamp }, command).result
    }

    /// Applies a command that must be done, and returns the result's extra. Each state of a short story must come back from
    /// its snapshot.
    pub(super) fn done(&mut self, command: CatalogCommand) -> u64 {
        match self.apply(&command.encode()) {
            CommandResult::Done { value, extra } => {
                assert_eq!(value, self.machine.tail().0);
                if self.index <= 50 {
                    self.assert_restored();
                }
                extra
            }
            other => panic!("{command:?}: {other:?}"),
        }
    }

    /// Applies a command that must be done without changing anything.
    pub(super) fn known(&mut self, command: CatalogCommand) -> u64 {
        let before = self.machine.catalog().revision();
        let extra = self.done(command);
        assert_eq!(self.machine.catalog().revision(), before);
        extra
    }

    pub(super) fn refused(&mut self, command: CatalogCommand) -> Rejection {
        let before = CatalogMachine::clone(&self.machine);
        let result = self.apply(&command.encode());
        let mut after = CatalogMachine::clone(&self.machine);
        Arc::make_mut(&mut after.catalog).timestamp = before.catalog.timestamp;
        assert_eq!(before.snapshot(), after.snapshot(), "a refused command changed something");
        match result {
            CommandResult::Rejected(rejection) => rejection,
            other => panic!("{command:?} was not refused: {other:?}"),
        }
    }
}

#[test]
fn a_cluster_is_founded_once() {
    let mut story = Story { machine: CatalogMachine::new(), index: 1 };
    assert_eq!(story.refused(create("a", 1, 1)), Rejection::NotFound, "there is no cluster yet");
    story.done(genesis(3));
    story.known(genesis(3));
    let catalog = story.machine.view();
    assert_eq!(catalog.cluster().unwrap().id, ClusterId([7; 16]));
    assert_eq!(catalog.nodes().map(|node| node.id.0).collect::<Vec<_>>(), [1, 2, 3]);
    assert_eq!(catalog.catalog_group().members, Members::founding(&[NodeId(3), NodeId(1), NodeId(2)]));

    assert!(matches!(story.refused(genesis(2)), Rejection::Conflict { .. }));
    let founders: Vec<NodeRegistration> = (1..=3).rev().map(node).collect();
    let again = |cluster_id, founders| CatalogCommand::Bootstrap(Bootstrap { cluster_id, founders });
    story.known(again(ClusterId([7; 16]), founders.clone()));
    assert!(matches!(story.refused(again(ClusterId([8; 16]), founders)), Rejection::Conflict { .. }));
    assert_eq!(story.refused(again(ClusterId([7; 16]), vec![])), Rejection::Malformed);
    assert_eq!(story.refused(again(ClusterId([7; 16]), vec![node(1), node(1)])), Rejection::Malformed);
}

#[test]
fn at_most_five_founders_vote_in_group_zero() {
    let story = Story::of(7);
    let members = &story.machine.catalog().catalog_group().members;
    let nodes = |list: &[ReplicaId]| list.iter().map(|replica| replica.node().0).collect::<Vec<_>>();
    assert_eq!(nodes(&members.voters), [1, 2, 3, 4, 5]);
    assert_eq!(nodes(&members.learners), [6, 7]);
}

#[test]
fn a_wiped_node_is_a_new_node() {
    let mut story = Story::of(3);
    story.known(CatalogCommand::RegisterNode(node(2)));
    let moved = NodeRegistration { client_address: "elsewhere:1".into(), ..node(2) };
    story.done(CatalogCommand::RegisterNode(moved.clone()));
    assert_eq!(&*story.machine.catalog().node(NodeId(2)).unwrap().client_address, "elsewhere:1");

    let wiped = NodeRegistration { incarnation: Incarnation([99; 16]), ..moved.clone() };
    assert!(matches!(story.refused(CatalogCommand::RegisterNode(wiped)), Rejection::Conflict { .. }));
    let copied = NodeRegistration { id: NodeId(9), ..moved };
    let twice = story.refused(CatalogCommand::RegisterNode(copied));
    assert_eq!(twice, Rejection::Conflict { wanted: 9, actual: 2 }, "a copied directory is not another node");
    let nobody = NodeRegistration { id: NodeId(0), ..node(50) };
    assert_eq!(story.refused(CatalogCommand::RegisterNode(nobody)), Rejection::Malformed);

    for id in 4..=NODES_MAX as u32 {
        story.done(CatalogCommand::RegisterNode(node(id)));
    }
    let full = Rejection::LimitReached { which: Bound::Nodes as u64, limit: NODES_MAX as u64 };
    assert_eq!(story.refused(CatalogCommand::RegisterNode(node(NODES_MAX as u32 + 1))), full);
    story.known(CatalogCommand::RegisterNode(node(NODES_MAX as u32)));
}

#[test]
fn the_cluster_has_the_lowest_level_that_a_node_has_written_and_never_a_lower_one_again() {
    let mut story = Story::of(3);
    let registered =
        |id, version: &str| CatalogCommand::RegisterNode(NodeRegistration { version: version.into(), ..node(id) });
    let levels = |story: &Story| (story.machine.catalog().level(), story.machine.catalog().level_known());
    for (id, version, expected) in [
        (1, "0.3.0 level 1/2", (1, 1)),
        (2, "0.3.0 level 1/2", (1, 1)),
        (3, "0.3.0 level 1/2", (1, 2)),
        (1, "0.3.0 level 2/2", (1, 2)),
        (2, "0.3.0 level 2/2", (1, 2)),
        (3, "0.2.0", (1, 1)), // went back before it had written anything
        (3, "0.3.0 level 2/2", (2, 2)),
    ] {
        story.done(registered(id, version));
        assert_eq!(levels(&story), (Level(expected.0), Level(expected.1)), "node {id} with {version}");
    }
    assert_eq!(story.refused(registered(3, "0.2.0")), Rejection::Conflict { wanted: 1, actual: 2 });
    assert_eq!(story.refused(registered(4, "0.3.0 level 1/2")), Rejection::Conflict { wanted: 1, actual: 2 });
    story.done(registered(4, "0.4.0 level 2/3"));
}

#[test]
fn a_topic_gets_groups_of_its_own_spread_over_the_nodes() {
    let mut story = Story::of(3);
    assert_eq!(story.done(create("access", 4, 0)), 1);
    assert_eq!(story.known(create("access", 4, 0)), 1, "a retry finds it");
    assert_eq!(story.done(create("solo", 0, 1)), 5);
    let catalog = story.machine.view();
    let topic = catalog.topic("access").unwrap();
    assert_eq!(catalog.topic_by_id(topic.id), Some(topic));
    assert_eq!((topic.replication, topic.batch_bytes_max), (3, 1 << 20));
    assert_eq!(topic.created, TimestampMs(1_003));
    assert_eq!(**topic.groups, [1, 2, 3, 4].map(GroupId));
    let preferred: Vec<u32> = catalog.partitions_of(topic).map(|partition| partition.founding[0].0).collect();
    assert_eq!(preferred, [1, 2, 3, 1]);
    assert!(catalog.partitions_of(topic).all(|partition| partition.members.voters.len() == 3));
    let solo = catalog.partition_of("solo", 0).unwrap();
    assert_eq!((solo.group, solo.number, &*solo.topic_name), (GroupId(5), 0, "solo"));
    assert_eq!(*solo.founding, [NodeId(2)], "the least loaded");
    assert_eq!(catalog.partition_of("solo", 1), None);
    assert_eq!(catalog.partitions_on(NodeId(2)).count(), 5);
    assert_eq!(catalog.partitions_on(NodeId(3)).count(), 4);
}

#[test]
fn a_topic_that_the_rules_forbid_is_refused() {
    let mut story = Story::of(3);
    story.done(create("access", 1, 3));
    let limit = |bound: Bound, limit: usize| Rejection::LimitReached { which: bound as u64, limit: limit as u64 };
    let with = |topic, name: &str, batch_bytes_max| CatalogCommand::CreateTopic {
        topic,
        name: name.into(),
        partitions: 1,
        replication: 1,
        batch_bytes_max,
        settings: TopicSettings::default(),
    };
    assert_eq!(story.refused(with(topic_id(5), "access", 0)), Rejection::Exists);
    let taken = story.machine.catalog().topic("access").unwrap().id;
    assert_eq!(story.refused(with(taken, "other", 0)), Rejection::Exists, "an id is another topic's");
    for name in ["", ".", "..", "a b", "a/b"] {
        assert_eq!(story.refused(create(name, 1, 1)), Rejection::Malformed, "{name:?}");
    }
    assert_eq!(story.refused(create("b", 1, 4)), Rejection::Conflict { wanted: 4, actual: 3 });
    assert_eq!(story.refused(create("b", 1, 10)), limit(Bound::Replicas, 9));
    let many = TOPIC_PARTITIONS_MAX as u32 + 1;
    assert_eq!(story.refused(create("b", many, 3)), limit(Bound::TopicPartitions, TOPIC_PARTITIONS_MAX));
    let large = BATCH_BYTES_MAX as u32 + 1;
    assert_eq!(story.refused(with(topic_id(5), "b", large)), limit(Bound::BatchBytes, BATCH_BYTES_MAX));
}

#[test]
fn partitions_of_the_cluster_are_bounded() {
    let mut story = Story::of(3);
    let half = PARTITIONS_MAX as u32 / 2;
    story.done(create("a", half, 3));
    story.done(create("b", half - 1, 3));
    let full = Rejection::LimitReached { which: Bound::Partitions as u64, limit: PARTITIONS_MAX as u64 };
    assert_eq!(story.refused(create("c", 2, 1)), full);
    story.done(create("c", 1, 1));
    assert_eq!(CatalogMachine::restore(&story.machine.snapshot()).err(), None);
    assert_eq!(story.refused(alter("c", Some(2), None)), full);
    story.done(delete("b"));
    assert_eq!(story.machine.catalog().partition_count(), PARTITIONS_MAX / 2 + 1);
    story.done(alter("c", Some(2), None));
}

#[test]
fn partitions_are_added_and_never_taken_away() {
    let mut story = Story::of(3);
    story.done(create("a", 2, 3));
    story.done(create("b", 1, 3));
    story.done(alter("a", Some(4), Some(1_000)));
    story.known(alter("a", Some(4), Some(1_000)));
    story.known(alter("a", None, None));
    assert_eq!(story.refused(alter("a", Some(3), None)), Rejection::Conflict { wanted: 3, actual: 4 });
    assert_eq!(story.refused(alter("c", Some(3), None)), Rejection::NotFound);
    let catalog = story.machine.view();
    let topic = catalog.topic("a").unwrap();
    assert_eq!((topic.batch_bytes_max, &**topic.groups), (1_000, &[1, 2, 4, 5].map(GroupId)[..]));
    assert_eq!(catalog.partition(GroupId(5)).unwrap().number, 3);
    story.done(alter("a", None, Some(0)));
    assert_eq!(story.machine.catalog().topic("a").unwrap().batch_bytes_max, 1 << 20);
}

#[test]
fn the_groups_of_a_deleted_topic_are_never_used_again() {
    let mut story = Story::of(3);
    story.done(create("a", 2, 3));
    let before = story.machine.view();
    story.done(delete("a"));
    assert_eq!(story.refused(delete("a")), Rejection::NotFound);
    assert_eq!(story.refused(lead(1, 1, 9)), Rejection::NotFound);
    assert_eq!(story.done(create("a", 1, 3)), 3);
    let standings = [0, 1, 2, 3, 4].map(|group| story.machine.catalog().standing(GroupId(group)));
    use GroupStanding::{NotYet, Present, Removed};
    assert_eq!(standings, [Present, Removed, Removed, Present, NotYet]);
    assert_eq!(before.standing(GroupId(1)), Present, "a view that is out never changes");
    assert_eq!(before.topics().count(), 1);
}

#[test]
fn leaders_only_move_to_a_higher_term() {
    let mut story = Story::of(3);
    story.done(create("a", 1, 3));
    for group in [0, 1] {
        assert_eq!(story.machine.catalog().leader(GroupId(group)), None);
        story.done(lead(group, 1, 2));
        story.known(lead(group, 1, 2));
        story.done(lead(group, 2, 5));
        assert_eq!(story.refused(lead(group, 1, 4)), Rejection::Conflict { wanted: 4, actual: 5 });
        assert_eq!(story.refused(lead(group, 3, 5)), Rejection::Conflict { wanted: 5, actual: 5 });
        assert_eq!(story.refused(lead(group, 9, 6)), Rejection::NotFound, "a node that nobody knows");
        assert_eq!(story.refused(lead(group, 1, 0)), Rejection::Malformed);
        let leader = Leader { node: NodeId(2), term: Term(5) };
        assert_eq!(story.machine.catalog().leader(GroupId(group)), Some(leader));
    }
    assert_eq!(story.refused(lead(7, 1, 1)), Rejection::NotFound);
}

#[test]
fn members_only_move_to_a_later_index() {
    let mut story = Story::of(4);
    story.done(create("a", 1, 3));
    story.done(members(1, 10, &[1, 2, 4]));
    story.known(members(1, 10, &[1, 2, 4]));
    assert_eq!(story.refused(members(1, 10, &[1, 2, 3])), Rejection::Conflict { wanted: 10, actual: 10 });
    assert_eq!(story.refused(members(1, 9, &[1, 2, 3])), Rejection::Conflict { wanted: 9, actual: 10 });
    assert_eq!(story.refused(members(2, 9, &[1])), Rejection::NotFound);
    assert_eq!(story.refused(members(1, 11, &[1, 8])), Rejection::NotFound, "a node that nobody knows");
    assert_eq!(story.refused(members(1, 11, &[])), Rejection::Malformed);
    let catalog = story.machine.view();
    assert_eq!(catalog.partition(GroupId(1)).unwrap().members.nodes(), [1, 2, 4].map(NodeId));
    assert_eq!(catalog.partitions_on(NodeId(3)).count(), 0);
    story.done(create("b", 1, 1));
    let solo = story.machine.view().partition_of("b", 0).unwrap().founding.clone();
    assert_eq!(*solo, [NodeId(3)], "the load has moved with the replica");
    story.done(members(0, 3, &[1, 2]));
    assert_eq!(story.machine.catalog().catalog_group().members.voters.len(), 2);
}

#[test]
fn a_joint_configuration_is_told_as_raft_holds_it() {
    let conf = ConfState {
        voters: vec![3, 1],
        voters_outgoing: vec![2, 1],
        learners: vec![5],
        learners_next: vec![2],
        ..ConfState::default()
    };
    let replicas = |ids: &[u64]| ids.iter().map(|id| ReplicaId(*id)).collect::<Vec<_>>();
    let members = Members::from_conf_state(LogIndex(8), &conf);
    assert_eq!(members.voters, replicas(&[1, 3]));
    assert_eq!(members.outgoing, replicas(&[1, 2]));
    assert_eq!(members.learners, replicas(&[2, 5]));
    assert_eq!(members.nodes(), [1, 2, 3, 5].map(NodeId));
}

#[test]
fn a_watcher_resumes_from_a_revision() {
    let mut story = Story::of(1);
    story.done(create("a", 1, 1));
    let seen = story.machine.catalog().revision();
    story.done(lead(1, 1, 3));
    story.done(lead(0, 1, 4));
    story.done(alter("a", Some(2), None));
    story.done(delete("a"));
    let name: Arc<str> = "a".into();
    let topic = TopicId(blake3::hash(b"a").as_bytes()[..16].try_into().unwrap());
    let leader = |term| Leader { node: NodeId(1), term: Term(term) };
    let changes = [
        Change::LeaderChanged { group: GroupId(1), topic: name.clone(), partition: 0, leader: leader(3) },
        Change::LeaderChanged { group: GroupId(0), topic: "".into(), partition: 0, leader: leader(4) },
        Change::TopicSet { topic, name: name.clone() },
        Change::TopicDeleted { topic, name },
    ];
    let expected: Vec<CatalogEvent> = (seen.0 + 1..)
        .zip(changes)
        .map(|(revision, change)| CatalogEvent { revision: Revision(revision), change })
        .collect();
    let catalog = story.machine.view();
    assert_eq!(catalog.events_after(seen), Ok(expected));
    assert_eq!(catalog.events_after(catalog.revision()), Ok(vec![]));
    assert_eq!(catalog.events_after(Revision(999)), Ok(vec![]), "this node is behind the watcher");
    assert_eq!(catalog.events_after(Revision(0)).unwrap().len() as u64, catalog.revision().0);
}

#[test]
fn leaders_that_changed_are_told_from_all_other_changes() {
    let mut story = Story::of(1);
    story.done(create("a", 1, 1));
    let created = story.machine.catalog().revision();
    assert!(!story.machine.catalog().changed_but_for_leaders(created));
    story.done(lead(1, 1, 3));
    let led = story.machine.catalog().revision();
    assert!(!story.machine.catalog().changed_but_for_leaders(created));
    story.done(create("b", 1, 1));
    story.done(lead(2, 1, 3));
    assert!(story.machine.catalog().changed_but_for_leaders(created));
    assert!(story.machine.catalog().changed_but_for_leaders(led), "a topic came before the last leader");
    for term in 4..4 + CATALOG_EVENTS_MAX as u64 {
        story.done(lead(1, 1, term));
    }
    assert!(story.machine.catalog().changed_but_for_leaders(led), "what is forgotten may have been anything");
}

#[test]
fn a_watcher_that_is_too_far_behind_is_told_so() {
    let mut story = Story::of(1);
    story.done(create("a", 1, 1));
    let early = story.machine.catalog().revision();
    for term in 1..=CATALOG_EVENTS_MAX as u64 {
        story.done(lead(1, 1, term));
    }
    let catalog = story.machine.view();
    assert_eq!(catalog.events_after(early).map(|events| events.len()), Ok(CATALOG_EVENTS_MAX));
    story.done(lead(1, 1, u64::MAX));
    let compacted = Compacted { wanted: early, oldest: early.next() };
    assert_eq!(story.machine.catalog().events_after(early), Err(compacted));
    assert!(compacted.to_string().contains("start again from revision 0"));
    assert_eq!(catalog.events_after(early).map(|events| events.len()), Ok(CATALOG_EVENTS_MAX), "a view never changes");
    let restored = CatalogMachine::restore(&story.machine.snapshot()).unwrap();
    assert_eq!(restored.catalog().events_after(early), Err(compacted), "a restored replica remembers as much");
}

/// One of each kind, and of each shape.
pub(super) fn commands() -> Vec<CatalogCommand> {
    let joint = Members {
        index: LogIndex(9),
        voters: vec![ReplicaId::new(NodeId(1), 1), ReplicaId::new(NodeId(2), 3)],
        outgoing: vec![ReplicaId::new(NodeId(1), 1)],
        learners: vec![ReplicaId::new(NodeId(3), 1)],
    };
    vec![
        genesis(3),
        CatalogCommand::RegisterNode(node(4)),
        create("access", 4, 3),
        alter("access", None, None),
        alter("access", Some(5), None),
        alter("access", None, Some(9)),
        alter("access", Some(5), Some(9)),
        delete("access"),
        lead(3, 1, 8),
        CatalogCommand::ReportMembers { group: GroupId(3), members: joint, as_of: None },
        place(3, &[1, 2]),
        CatalogCommand::PlaceReplicas {
            group: GroupId(3),
            voters: vec![NodeId(1)],
            learners: vec![NodeId(2)],
            as_of: Some(Revision(2)),
        },
        report(3, 9, &[1, 2], 3),
        CatalogCommand::BeginAnew { node: node(2), former: Incarnation([2; 16]) },
        give_up(2, true),
        CatalogCommand::SetDefaults { node: NodeId(2), said: DEFAULTS },
    ]
}

#[test]
fn every_command_survives_encoding() {
    for command in commands() {
        let encoded = command.encode();
        assert_eq!(CatalogCommand::decode(&encoded), Ok(command));
        assert!((0..encoded.len()).all(|len| CatalogCommand::decode(&encoded.slice(..len)).is_err()));
        let longer = Bytes::from([&encoded[..], &[0]].concat());
        assert!(CatalogCommand::decode(&longer).unwrap_err().to_string().contains("1 bytes follow"));
    }
}

#[test]
fn commands_have_these_bytes() {
    assert_eq!(delete("ab").encode(), b"\x45\x02\0ab"[..]);
    assert_eq!(lead(3, 1, 8).encode(), b"\x46\x03\0\0\0\0\0\0\0\x01\0\0\0\x08\0\0\0\0\0\0\0"[..]);
    assert_eq!(alter("ab", Some(5), Some(9)).encode(), b"\x44\x02\0ab\x03\x05\0\0\0\x09\0\0\0"[..]);
    assert_eq!(mark(5, NodeMark::Lost).encode(), [&b"\x49\x05\0\0\0"[..], &[0; 16], &[3]].concat());
    let change = SettingsChange { retention_bytes: Some(Some(258)), has_log_time: Some(true), ..Default::default() };
    let set = CatalogCommand::SetTopic { name: "ab".into(), change };
    assert_eq!(set.encode(), b"\x4f\x02\0ab\x06\x06\0\0\0\0\0\0\0\0\x02\x01\0\0\0\0\0\0"[..]);
    assert_eq!(CatalogCommand::GiveProducers { count: 9 }.encode(), b"\x50\x09\0\0\0"[..]);
    assert_eq!(
        place_as_of(3, &[7], Revision(2)).encode(),
        b"\x51\x02\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0\x01\0\0\0\x07\0\0\0\0\0\0\0"[..]
    );
    assert_eq!(
        report(3, 8, &[7], 2).encode(),
        b"\x52\x02\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0\x08\0\0\0\0\0\0\0\x01\0\0\0\x07\0\0\0\x01\0\0\0\0\0\0\0"[..]
    );
    assert_eq!(
        CatalogCommand::SetDefaults { node: NodeId(2), said: DEFAULTS }.encode(),
        b"\x55\x02\0\0\0\x03\x01\x04\0\0\0"[..]
    );
    assert_eq!(place(3, &[7]).encode(), b"\x4b\x03\0\0\0\0\0\0\0\x01\0\0\0\x07\0\0\0\0\0\0\0"[..]);
}

#[test]
fn a_snapshot_restores_the_whole_catalog_and_nothing_shorter_or_longer_does() {
    let mut story = Story::of(3);
    story.done(create("a", 2, 3));
    story.done(lead(2, 3, 4));
    story.done(members(1, 7, &[2, 3]));
    story.done(create("b", 1, 1));
    story.done(delete("b"));
    let snapshot = story.machine.snapshot();
    let restored = CatalogMachine::restore(&snapshot).unwrap();
    assert_eq!(restored.snapshot(), snapshot);
    assert_eq!(restored.catalog().topic("a"), story.machine.catalog().topic("a"));
    assert!(restored.catalog().partitions().eq(story.machine.catalog().partitions()));
    assert_eq!(restored.catalog().loads, story.machine.catalog().loads);
    for len in 0..snapshot.len() {
        assert!(CatalogMachine::restore(&snapshot.slice(..len)).is_err(), "{len} bytes");
    }
    let longer = Bytes::from([&snapshot[..], &[0]].concat());
    assert!(CatalogMachine::restore(&longer).unwrap_err().contains("1 bytes follow"));
    let mut newer = snapshot.to_vec();
    newer[0] = 4;
    let error = CatalogMachine::restore(&newer.into()).unwrap_err();
    assert_eq!(
        error,
        "snapshot of the cluster metadata: version 4 is not supported; the newest supported version is 3"
    );
}

fn join(node: NodeRegistration, former: u8) -> CatalogCommand {
    CatalogCommand::Join { node, former: Incarnation([former; 16]) }
}

fn mark(node: u32, mark: NodeMark) -> CatalogCommand {
    CatalogCommand::MarkNode { node: NodeId(node), incarnation: Incarnation::default(), mark }
}

fn give_up(node: u32, forced: bool) -> CatalogCommand {
    CatalogCommand::GiveUpNode { node: NodeId(node), incarnation: Incarnation::default(), forced }
}

fn place(group: u64, voters: &[u32]) -> CatalogCommand {
    let voters = voters.iter().copied().map(NodeId).collect();
    CatalogCommand::PlaceReplicas { group: GroupId(group), voters, learners: Vec::new(), as_of: None }
}

/// The same by a catalog of this revision.
fn place_as_of(group: u64, voters: &[u32], as_of: Revision) -> CatalogCommand {
    let voters = voters.iter().copied().map(NodeId).collect();
    CatalogCommand::PlaceReplicas { group: GroupId(group), voters, learners: Vec::new(), as_of: Some(as_of) }
}

/// Founding replicas on these nodes are the members, as their leader says that knows this revision.
fn report(group: u64, index: u64, voters: &[u32], as_of: u64) -> CatalogCommand {
    match members(group, index, voters) {
        CatalogCommand::ReportMembers { group, members, .. } => {
            CatalogCommand::ReportMembers { group, members, as_of: Some(Revision(as_of)) }
        }
        other => other,
    }
}

/// A directory without a number, with this byte for its incarnation.
fn stranger(byte: u8) -> NodeRegistration {
    NodeRegistration { id: NodeId(0), incarnation: Incarnation([byte; 16]), ..node(9) }
}

#[test]
fn a_node_that_joins_is_given_a_number_that_nobody_had_and_may_ask_twice() {
    let mut story = Story::of(3);
    assert_eq!(CatalogMachine::level_of_snapshot(&story.machine.snapshot()), Level::FIRST);
    let replica = ReplicaId(story.done(join(stranger(40), 0)));
    assert_eq!((replica.node(), replica.generation()), (NodeId(4), 2));
    assert_eq!(story.known(join(stranger(40), 0)), replica.0, "the answer was lost");
    assert_eq!(ReplicaId(story.done(join(stranger(50), 0))).node(), NodeId(5));
    let catalog = story.machine.view();
    let group = catalog.catalog_group();
    assert_eq!(group.plan.nodes(&group.members), [1, 2, 3, 4, 5].map(NodeId), "all learn the catalog's log");
    assert_eq!(group.plan.voters(&group.members), [1, 2, 3].map(NodeId));

    let seven = NodeRegistration { id: NodeId(7), ..stranger(70) };
    assert_eq!(ReplicaId(story.done(join(seven, 0))).node(), NodeId(7), "an operator numbers nodes, too");
    let six = NodeRegistration { id: NodeId(6), ..stranger(60) };
    assert_eq!(story.refused(join(six, 0)), Rejection::Conflict { wanted: 6, actual: 8 });
    let other = NodeRegistration { id: NodeId(3), ..stranger(70) };
    assert_eq!(story.refused(join(other, 0)), Rejection::Conflict { wanted: 3, actual: 7 }, "it is node 7");
    assert_eq!(CatalogMachine::level_of_snapshot(&story.machine.snapshot()), Level(2));
}

#[test]
fn a_directory_takes_a_nodes_place_if_that_one_is_lost_or_it_knew_its_incarnation() {
    let mut story = Story::of(3);
    story.done(create("a", 2, 3));
    let anew = |byte| NodeRegistration { id: NodeId(2), ..stranger(byte) };
    assert!(matches!(story.refused(join(anew(80), 0)), Rejection::Conflict { .. }), "nobody gave node 2 up");
    assert!(matches!(story.refused(join(anew(80), 3)), Rejection::Conflict { .. }), "that is another node's");
    assert!(matches!(story.refused(join(anew(0), 0)), Rejection::Conflict { .. }), "no former one is no proof");
    story.done(mark(2, NodeMark::Lost));
    story.known(mark(2, NodeMark::Lost));
    let replica = ReplicaId(story.done(join(anew(80), 0)));
    assert_eq!((replica.node(), replica.generation()), (NodeId(2), 2));
    story.done(join(anew(81), 80));
    let catalog = story.machine.view();
    assert_eq!(catalog.node(NodeId(2)).unwrap().mark, NodeMark::None);
    assert_eq!(catalog.moving().count(), 2);
    for partition in catalog.partitions() {
        let replica = partition.replica_on(NodeId(2)).unwrap();
        assert_eq!(replica, ReplicaId::new(NodeId(2), 3), "no earlier life's");
        assert_eq!(partition.plan.lost, [ReplicaId::new(NodeId(2), 2)]);
        assert_eq!(partition.replica_on(NodeId(1)), Some(ReplicaId::founding(NodeId(1))));
    }
    let restored = CatalogMachine::restore(&story.machine.snapshot()).unwrap();
    assert!(restored.catalog().partitions().eq(catalog.partitions()));
    assert_eq!((restored.catalog().moving().count(), restored.snapshot()), (2, story.machine.snapshot()));
}

#[test]
fn a_partition_moves_until_its_leader_reports_the_members_that_were_wanted() {
    let mut story = Story::of(4);
    story.done(create("a", 1, 3));
    assert_eq!(story.refused(place(1, &[1, 1])), Rejection::Malformed);
    assert_eq!(story.refused(place(1, &[1, 9])), Rejection::NotFound);
    story.done(place(1, &[4, 1, 2]));
    story.known(place(1, &[4, 1, 2]));
    let new = ReplicaId::new(NodeId(4), 2);
    let partition = story.machine.catalog().partition(GroupId(1)).unwrap().clone();
    assert_eq!((partition.nodes(), partition.preferred()), (vec![NodeId(1), NodeId(2), NodeId(4)], Some(NodeId(4))));
    assert_eq!(
        story.refused(CatalogCommand::RemoveNode { node: NodeId(3) }),
        Rejection::Conflict { wanted: 0, actual: 2 }
    );

    let report = |index, voters: &[ReplicaId]| {
        let members = Members { index: LogIndex(index), voters: voters.to_vec(), ..Members::default() };
        CatalogCommand::ReportMembers { group: GroupId(1), members, as_of: None }
    };
    let [one, two, three] = [1, 2, 3].map(|node| ReplicaId::founding(NodeId(node)));
    story.done(report(8, &[one, two, three]));
    assert_eq!(story.machine.catalog().moving().count(), 1);
    story.done(report(12, &[one, two, new]));
    assert_eq!(story.machine.catalog().moving().count(), 0);
    assert_eq!(story.machine.catalog().partition(GroupId(1)).unwrap().replica_on(NodeId(3)), None);

    story.done(CatalogCommand::PlaceReplicas {
        group: GroupId::CATALOG,
        voters: [1, 2, 4].map(NodeId).to_vec(),
        learners: Vec::new(),
        as_of: None,
    });
    let voters = vec![one, two, ReplicaId::founding(NodeId(4))];
    let members = Members { index: LogIndex(30), voters, ..Members::default() };
    story.done(CatalogCommand::ReportMembers { group: GroupId::CATALOG, members, as_of: None });
    story.apply(&super::SetDemoted { node: NodeId(3), is_demoted: true }.encode());
    let (incarnation, listeners) = (node(3).incarnation, [("a".into(), "b:1".into())].into());
    story.apply(&super::SetListeners { node: NodeId(3), incarnation, listeners }.encode());
    assert_eq!(story.machine.catalog().listeners_of(NodeId(3)).len(), 1);
    story.done(CatalogCommand::RemoveNode { node: NodeId(3) });
    assert!(story.machine.catalog().node(NodeId(3)).is_none() && story.machine.catalog().demoted().is_empty());
    assert!(story.machine.catalog().listeners_of(NodeId(3)).is_empty());
    assert_eq!(ReplicaId(story.done(join(stranger(99), 0))).node(), NodeId(5));
}

#[test]
fn a_plan_that_is_given_up_before_it_began_ends_though_the_members_are_no_news() {
    let mut story = Story::of(4);
    story.done(create("a", 1, 3));
    story.done(members(1, 8, &[1, 2, 3]));
    story.done(place(1, &[1, 2, 4]));
    story.known(members(1, 8, &[1, 2, 3]));
    story.done(place(1, &[1, 2, 3]));
    assert_eq!(story.machine.catalog().moving().count(), 1, "the leader may have begun");
    story.done(members(1, 8, &[1, 2, 3]));
    assert_eq!(story.machine.catalog().moving().count(), 0);
    story.known(members(1, 8, &[1, 2, 3]));
}

#[test]
fn a_node_that_leaves_and_begins_anew_never_votes_as_who_it_was() {
    let mut story = Story::of(4);
    story.done(mark(3, NodeMark::Leaving));
    story.done(place(0, &[1, 2, 4]));
    let anew = NodeRegistration { id: NodeId(3), ..stranger(70) };
    let replica = ReplicaId(story.done(join(anew.clone(), 3)));
    assert_eq!(replica.node(), NodeId(3));
    assert!(replica.generation() > 1, "{replica} has forgotten its votes");
    assert_eq!(story.known(join(anew.clone(), 3)), replica.0);
    assert_eq!(story.machine.catalog().node(NodeId(3)).unwrap().mark, NodeMark::Leaving, "an operator's word stands");

    story.done(place(0, &[1, 2, 4]));
    assert_eq!(story.refused(mark(3, NodeMark::None)), Rejection::NotFound, "it is out already");
    story.done(members(0, 9, &[1, 2, 4]));
    assert_eq!(story.refused(join(anew.clone(), 3)), Rejection::NotFound);
    story.done(CatalogCommand::RemoveNode { node: NodeId(3) });
    let late = CatalogCommand::RegisterNode(anew);
    assert_eq!(story.refused(late), Rejection::Conflict { wanted: 3, actual: 5 });
}

#[test]
fn a_topic_gets_more_replicas_where_there_are_nodes_for_them() {
    let mut story = Story::of(3);
    story.done(create("a", 1, 1));
    let replicas = |replication| CatalogCommand::SetReplication { name: "a".into(), replication };
    assert_eq!(story.refused(replicas(4)), Rejection::Conflict { wanted: 4, actual: 3 });
    assert_eq!(story.refused(replicas(0)), Rejection::Malformed);
    story.done(replicas(3));
    story.known(replicas(3));
    story.done(mark(3, NodeMark::Draining));
    assert_eq!(story.refused(create("b", 1, 3)), Rejection::Conflict { wanted: 3, actual: 2 }, "one takes none");
    story.done(create("b", 4, 2));
    let catalog = story.machine.catalog();
    assert!(catalog.partitions_of(catalog.topic("b").unwrap()).all(|partition| !partition.members.on(NodeId(3))));
    let restored = CatalogMachine::restore(&story.machine.snapshot()).unwrap();
    assert_eq!(restored.catalog().topic("a").unwrap().replication, 3);
}

#[test]
fn a_list_that_was_made_before_somebody_joined_takes_back_nothing() {
    let mut story = Story::of_level_3(3);
    let before = story.machine.view();
    let joined = ReplicaId(story.done(join(newest(stranger(40)), 0)));
    let late = story.refused(place_as_of(0, &[1, 2, 3], before.revision()));
    let since = story.machine.catalog().catalog_group().plan.since;
    assert_eq!(late, Rejection::Conflict { wanted: before.revision().0, actual: since.0 });
    let group = story.machine.catalog().catalog_group();
    assert_eq!(group.plan.replica_on(&group.members, NodeId(4)), Some(joined));
    let now = story.machine.catalog().revision();
    story.done(place_as_of(0, &[1, 2, 3], now));
    assert_eq!(story.refused(place_as_of(0, &[1, 2, 3], now.next().next())), Rejection::Malformed, "nobody knew that");
}

#[test]
fn a_move_that_was_taken_back_lets_the_newcomer_go_only_by_a_report_that_knows_of_it() {
    let mut story = Story::of_level_3(2);
    story.done(create("a", 1, 1));
    let home = story.machine.catalog().partitions().next().unwrap().founding[0];
    let away = NodeId(3 - home.0);
    let revision = |story: &Story| story.machine.catalog().revision();
    let newcomer = ReplicaId::new(away, 2);
    let left = |story: &Story| {
        let partition = story.machine.catalog().partition(GroupId(1)).unwrap();
        partition.plan.has_left(&partition.members, newcomer)
    };
    let created = revision(&story);
    story.done(place_as_of(1, &[away.0], created));
    let moved = revision(&story);
    story.done(place_as_of(1, &[home.0], moved));
    assert!(!left(&story), "it may have begun to vote");
    let late = story.refused(report(1, 7, &[home.0], moved.0));
    assert_eq!(late, Rejection::Conflict { wanted: moved.0, actual: moved.next().0 });
    let restored = CatalogMachine::restore(&story.machine.snapshot()).unwrap();
    assert_eq!(restored.snapshot(), story.machine.snapshot());
    assert_eq!(CatalogMachine::level_of_snapshot(&story.machine.snapshot()), Level(3));
    let taken_back = revision(&story);
    story.done(report(1, 7, &[home.0], taken_back.0));
    assert!(left(&story));
    story.known(report(1, 7, &[home.0], taken_back.0));
    story.done(place_as_of(1, &[away.0], taken_back));
    let partition = story.machine.catalog().partition(GroupId(1)).unwrap();
    assert_eq!(partition.replica_on(away), Some(ReplicaId::new(away, 3)), "whoever comes back has another id");
}

#[test]
fn of_several_damaged_nodes_one_begins_anew_and_the_next_once_that_one_votes_again() {
    let mut story = Story::of_level_3(5);
    story.done(create("a", 1, 3));
    let founding = story.machine.catalog().partition(GroupId(1)).unwrap().founding.clone();
    let [one, two, three] = founding[..] else { panic!("it has three replicas") };
    let anew = |node: NodeId, byte: u8, former: u8| CatalogCommand::BeginAnew {
        node: newest(NodeRegistration { id: node, ..stranger(byte) }),
        former: Incarnation([former; 16]),
    };
    story.done(anew(one, 70, one.0 as u8));
    story.known(anew(one, 70, one.0 as u8));
    let lost = Rejection::Conflict { wanted: 0, actual: 1 };
    assert_eq!(story.refused(anew(two, 80, two.0 as u8)), lost, "two of three would have forgotten everything");
    assert_eq!(story.machine.catalog().lost_without(two), [GroupId(1)]);
    assert_eq!(story.refused(give_up(two.0, false)), lost);

    let partition = story.machine.catalog().partition(GroupId(1)).unwrap().clone();
    let wanted = partition.plan.wanted.clone().unwrap();
    let members = Members { index: LogIndex(9), voters: wanted.voters, ..Members::default() };
    let as_of = Some(story.machine.catalog().revision());
    story.done(CatalogCommand::ReportMembers { group: GroupId(1), members, as_of });
    story.done(anew(two, 80, two.0 as u8));
    let with_the_catalog = Rejection::Conflict { wanted: 0, actual: 2 };
    assert_eq!(story.refused(give_up(three.0, false)), with_the_catalog);
    story.done(give_up(three.0, true));
    story.done(anew(three, 90, 0));
}
