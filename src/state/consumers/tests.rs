//! What groups of consumers are promised, and random histories of them.

mod model;
mod snapshots;

use super::*;
use crate::form::Form;
use crate::histories::{self, History, Step};
use crate::sections::HEAD_LEN;
use balsa_common::ids::{GroupId, LogIndex, Offset, ProducerId, Term, TimestampMs, TopicId};
use balsa_common::limits::{CONSUMERS_BYTES_MAX, CONSUMERS_KEPT_MS, CONSUMERS_UNUSED_MS};
use balsa_common::results::{CommandResult, Rejection};
use balsa_group::machine::{EntryStamp, StateMachine};
use bytes::Bytes;
use rand::{rngs::StdRng, Rng};

struct Story {
    machine: ConsumersMachine,
    now: u64,
}

impl Story {
    fn new() -> Story {
        Story { machine: ConsumersMachine::default(), now: 1 }
    }

    fn run(&mut self, command: &ConsumersCommand) -> Result<(), Rejection> {
        let place = EntryStamp { index: LogIndex(1), term: Term(1), timestamp: TimestampMs(self.now) };
        match self.machine.apply(place, &command.encode()).result {
            CommandResult::Stepped { .. } => Ok(()),
            CommandResult::Rejected(rejection) => Err(rejection),
            other => panic!("{other}"),
        }
    }

    fn begin(&mut self, number: u32, members: &[&str]) -> Result<(), Rejection> {
        let member = |id: &&str| Member { id: (*id).into(), assignment: "all".into(), ..Member::default() };
        let members = members.iter().map(member).collect();
        let generation = Generation { number, topics_below: GroupId(9), members, ..Generation::default() };
        self.run(&ConsumersCommand::SetGeneration { group: "readers".into(), generation })
    }

    fn commit(&mut self, generation: Option<u32>, member: &str, offset: u64) -> Result<(), Rejection> {
        self.run(&ConsumersCommand::Commit {
            group: "readers".into(),
            generation,
            member: member.into(),
            offsets: vec![entry(7, 0, offset)],
        })
    }

    fn offset(&self) -> Option<u64> {
        let consumers = self.machine.view();
        let entry = consumers.group("readers")?.committed_offset(TopicId([7; 16]), 0)?;
        Some(entry.offset.0)
    }
}

fn init(id: &str) -> ConsumersCommand {
    let unused = ProducerId(1);
    ConsumersCommand::Transaction(CoordinatorCommand::Init { id: id.into(), timeout_ms: 1, current: None, unused })
}

fn entry(topic: u8, partition: u32, offset: u64) -> OffsetCommit {
    OffsetCommit { topic: TopicId([topic; 16]), partition, offset: Offset(offset), epoch: 3, text: "here".into() }
}

#[test]
fn an_offset_beyond_a_cut_is_set_to_it_and_no_other_one() {
    let mut story = Story::new();
    assert_eq!(story.commit(None, "", 9), Ok(()));
    for (topic, partition, end, left) in [(8, 0, 1, 9), (7, 1, 1, 9), (7, 0, 12, 9), (7, 0, 9, 9), (7, 0, 8, 8)] {
        let cut = ConsumersCommand::CutOffsets { topic: TopicId([topic; 16]), partition, end: Offset(end) };
        assert_eq!((story.run(&cut), story.offset()), (Ok(()), Some(left)), "{cut:?}");
    }
}

#[test]
fn deleting_offsets_leaves_those_of_other_partitions_and_topics() {
    for (partition, left) in [(Some(1), vec![0, 2, 3]), (None, vec![3])] {
        let (mut story, offsets) = (Story::new(), vec![entry(7, 0, 0), entry(7, 1, 1), entry(7, 2, 2), entry(8, 0, 3)]);
        story
            .run(&ConsumersCommand::Commit { group: "g".into(), generation: None, member: "".into(), offsets })
            .unwrap();
        let offsets = vec![(TopicId([7; 16]), partition)];
        story.run(&ConsumersCommand::DeleteOffsets { group: None, offsets }).unwrap();
        let consumers = story.machine.view();
        assert_eq!(Vec::from_iter(consumers.group("g").unwrap().offsets.values().map(|it| it.offset.0)), left);
    }
}

/// It would cut the offsets of all other groups too.
#[test]
fn a_cut_that_names_a_group_is_no_command() {
    let cut = ConsumersCommand::CutOffsets { topic: TopicId([7; 16]), partition: 0, end: Offset(1) }.encode();
    let nameless = ConsumersCommand::DeleteGroup { group: "".into() }.encode().len();
    let named = ConsumersCommand::DeleteGroup { group: "g".into() }.encode();
    assert!(ConsumersCommand::decode(&cut).is_ok());
    assert!(ConsumersCommand::decode(&[&cut[..1], &named[1..], &cut[nameless..]].concat().into()).is_err());
}

#[test]
fn offsets_are_those_of_the_present_generations_members() {
    let mut story = Story::new();
    assert_eq!(story.commit(None, "", 5), Ok(()), "nobody shares the group");
    assert_eq!(story.begin(1, &["a", "b"]), Ok(()));
    assert_eq!(story.commit(Some(1), "a", 7), Ok(()));
    assert_eq!(story.commit(None, "", 8), Err(Rejection::NotFound));
    assert_eq!(story.commit(Some(1), "c", 8), Err(Rejection::NotFound));
    assert_eq!(story.begin(2, &["b"]), Ok(()));
    assert_eq!(story.commit(Some(1), "a", 8), Err(Rejection::Conflict { wanted: 1, actual: 2 }));
    assert_eq!(story.begin(1, &["a"]), Err(Rejection::Conflict { wanted: 1, actual: 2 }));
    assert_eq!(story.offset(), Some(7));
    let delete = ConsumersCommand::DeleteGroup { group: "readers".into() };
    assert_eq!(story.run(&delete), Err(Rejection::Conflict { wanted: 0, actual: 1 }));
    assert_eq!(story.begin(3, &[]), Ok(()));
    assert_eq!(story.commit(None, "", 9), Ok(()), "all have left");
    assert_eq!(story.run(&delete), Ok(()));
    assert_eq!((story.offset(), story.machine.view().bytes), (None, 0));
}

#[test]
fn offsets_go_with_their_topic_or_one_by_one() {
    let mut story = Story::new();
    let offsets = vec![entry(7, 0, 1), entry(7, 1, 2), entry(8, 0, 3)];
    for group in ["a", "b"] {
        let (group, member) = (group.into(), "".into());
        let commit = ConsumersCommand::Commit { group, generation: None, member, offsets: offsets.clone() };
        story.run(&commit).expect("there is room");
    }
    let delete = |group: Option<&str>, topic: u8, partition| ConsumersCommand::DeleteOffsets {
        group: group.map(Into::into),
        offsets: vec![(TopicId([topic; 16]), partition)],
    };
    story.run(&delete(Some("a"), 7, Some(1))).expect("it is there");
    story.run(&delete(None, 8, None)).expect("it is there");
    let left = |group: &str| {
        let consumers = story.machine.view();
        let group = consumers.group(group).expect("it stays").clone();
        group.offsets().map(|((topic, partition), _)| (topic.0[0], *partition)).collect::<Vec<_>>()
    };
    assert_eq!((left("a"), left("b")), (vec![(7, 0)], vec![(7, 0), (7, 1)]));
    assert_eq!(story.run(&delete(Some("c"), 8, None)), Err(Rejection::NotFound));
}

#[test]
fn when_there_is_no_room_the_group_goes_that_was_unused_longest_and_none_within_a_week() {
    let mut story = Story::new();
    let text = "x".repeat(4_000);
    let put = |story: &mut Story, number: usize| {
        let offsets = vec![OffsetCommit { text: text.as_str().into(), ..entry(7, 0, 1) }];
        let (group, member) = (format!("{number:08}").into(), "".into());
        story.run(&ConsumersCommand::Commit { group, generation: None, member, offsets })
    };
    let mut count = 0;
    while put(&mut story, count).is_ok() {
        (count, story.now) = (count + 1, story.now + 1);
    }
    assert!(count > CONSUMERS_BYTES_MAX / 5_000 && story.machine.view().bytes <= CONSUMERS_BYTES_MAX);
    assert!(matches!(put(&mut story, count), Err(Rejection::LimitReached { .. })));
    story.now = 1 + CONSUMERS_KEPT_MS;
    assert_eq!(put(&mut story, count), Ok(()));
    let consumers = story.machine.view();
    assert!(consumers.group("00000000").is_none() && consumers.group("00000001").is_some());
}

#[test]
fn groups_that_hold_nothing_go_and_no_others() {
    let mut story = Story::new();
    let delete = ConsumersCommand::DeleteUnused { group: "readers".into() };
    assert_eq!(story.begin(1, &["a"]), Ok(()));
    assert_eq!(story.run(&delete), Err(Rejection::Conflict { wanted: 0, actual: 1 }));
    assert_eq!(story.begin(2, &[]), Ok(()));
    let unused = |story: &Story, now| story.machine.view().unused(TimestampMs(now)).len();
    assert_eq!((unused(&story, CONSUMERS_UNUSED_MS), unused(&story, 1 + CONSUMERS_UNUSED_MS)), (0, 1));
    assert_eq!(story.commit(None, "", 5), Ok(()));
    assert_eq!(unused(&story, 9 * CONSUMERS_UNUSED_MS), 0);
    assert_eq!(story.run(&delete), Err(Rejection::Conflict { wanted: 0, actual: 1 }));
    let offsets = vec![(TopicId([7; 16]), None)];
    assert_eq!(story.run(&ConsumersCommand::DeleteOffsets { group: None, offsets }), Ok(()));
    assert_eq!(story.run(&delete), Ok(()));
    assert!(story.machine.view().group("readers").is_none());
}

#[test]
fn a_snapshot_has_these_bytes() {
    let snapshot = |brought: &'static [u8]| {
        let mut story = Story::new();
        let (client, host, assignment) = ("c".into(), "h".into(), "all".into());
        let member = Member { id: "a".into(), client, host, session_ms: 6_000, assignment, ..Member::default() };
        let members = vec![Member { rebalance_ms: 60_000, brought: brought.into(), ..member }];
        let (kind, protocol, leader) = ("consumer".into(), "range".into(), "a".into());
        let generation = Generation { number: 3, kind, protocol, leader, topics_below: GroupId(9), members };
        assert_eq!(story.run(&ConsumersCommand::SetGeneration { group: "readers".into(), generation }), Ok(()));
        story.now = 258;
        assert_eq!(story.commit(Some(3), "a", 5), Ok(()));
        story.machine.snapshot()
    };
    let golden = |version: u8, brought: &[u8]| {
        let head = b"\x02\0\0\0\0\0\0\0\x02\x01\0\0\0\0\0\0\x01\0\0\0";
        let group = b"\x07\0readers\x02\x01\0\0\0\0\0\0\x03\0\0\0\x08\0consumer\x05\0range\x01\0a\x09\0\0\0\0\0\0\0";
        let member = b"\x01\0\0\0\x01\0a\0\0\x01\0c\x01\0h\x70\x17\0\0\x60\xea\0\0\x03\0\0\0all";
        let place = [&b"\x01\0\0\0"[..], &[7; 16], b"\0\0\0\0"].concat();
        let entry = b"\x05\0\0\0\0\0\0\0\x03\0\0\0\x04\0here\x02\x01\0\0\0\0\0\0";
        [&[version], &head[..], group, member, brought, &place, entry].concat()
    };
    assert_eq!(snapshot(b""), golden(1, b""));
    assert_eq!(snapshot(b"topics"), golden(2, b"\x06\0\0\0topics"));
}

fn any_change(rng: &mut StdRng, group: Option<&Subscribers>) -> SubscriberChange {
    let [id, other] = [(); 2].map(|()| std::sync::Arc::<str>::from(format!("m{}", rng.gen_range(0..3))));
    let replaces = if rng.gen_bool(0.8) { id.clone() } else { other };
    let version = group.and_then(|group| group.get(&replaces)).map_or(0, |member| member.version);
    if rng.gen_bool(0.5) {
        return SubscriberChange::Remove { id, version };
    }
    let (epoch, instance) = (rng.gen_range(1..20), "i".repeat(rng.gen_range(0..2)).into());
    let held = Ownership { since: rng.gen_range(1..=epoch), is_revoking: rng.gen() };
    let partitions = (0..3).filter(|_| rng.gen_bool(0.3)).map(|number| ((TopicId([0; 16]), number), held)).collect();
    let member = Box::new(Subscriber { version, epoch, instance, partitions, ..Subscriber::default() });
    SubscriberChange::Set { id, replaces, member }
}

fn any_command(rng: &mut StdRng, consumers: &Consumers) -> Bytes {
    let group: std::sync::Arc<str> = format!("g{}", rng.gen_range(0..4)).into();
    let member = |rng: &mut StdRng| -> std::sync::Arc<str> { format!("m{}", rng.gen_range(0..3)).into() };
    let command = match rng.gen_range(0..16) {
        0..=3 => {
            let any = |rng: &mut StdRng| {
                let brought = if rng.gen_bool(0.3) { Bytes::from_static(b"topics") } else { Bytes::new() };
                Member { id: member(rng), brought, ..Member::default() }
            };
            let members = (0..rng.gen_range(0..3)).map(|_| any(rng)).collect();
            let number = rng.gen_range(0..20);
            let generation = Generation { number, members, ..Generation::default() };
            ConsumersCommand::SetGeneration { group, generation }
        }
        4..=8 => {
            let offsets = (0..rng.gen_range(0..4))
                .map(|_| entry(rng.gen_range(0..3), rng.gen_range(0..3), rng.gen_range(0..99)))
                .collect();
            let generation = rng.gen_bool(0.8).then(|| rng.gen_range(0..20));
            ConsumersCommand::Commit { group, generation, member: member(rng), offsets }
        }
        9 if rng.gen_bool(0.05) => ConsumersCommand::RaiseLimit,
        9 if rng.gen_bool(0.5) => ConsumersCommand::DeleteUnused { group },
        9 => ConsumersCommand::DeleteGroup { group },
        10 if rng.gen_bool(0.5) => ConsumersCommand::CutOffsets {
            topic: TopicId([rng.gen_range(0..3); 16]),
            partition: rng.gen_range(0..3),
            end: Offset(rng.gen_range(0..99)),
        },
        10 => ConsumersCommand::DeleteOffsets {
            group: rng.gen_bool(0.5).then_some(group),
            offsets: vec![(TopicId([rng.gen_range(0..3); 16]), rng.gen_bool(0.5).then_some(1))],
        },
        14 if consumers.steps > 40 => {
            // Consumer groups soon have all the other names.
            let group = if rng.gen() { group } else { "shared".into() };
            let members = consumers.group(&group).map(|group| &group.subscribers);
            ConsumersCommand::Share { group, change: rng.gen_bool(0.8).then(|| any_change(rng, members)) }
        }
        // The first steps have no subscribers, so that older snapshot versions occur too.
        11..=14 if consumers.steps > 20 => {
            let change = any_change(rng, consumers.group(&group).map(|group| &group.subscribers));
            ConsumersCommand::Subscriber { group, change }
        }
        _ => {
            let mut bytes = ConsumersCommand::DeleteGroup { group }.encode().to_vec();
            let at = rng.gen_range(0..bytes.len());
            bytes[at] = rng.gen();
            return bytes.into();
        }
    };
    assert_eq!(ConsumersCommand::decode(&command.encode()), Ok(command.clone()));
    command.encode()
}

#[derive(Default)]
struct ConsumersHistory;

impl History for ConsumersHistory {
    type Machine = ConsumersMachine;

    const PAUSE_MS: u64 = 2_000;

    fn machine() -> ConsumersMachine {
        ConsumersMachine::default()
    }

    fn command(&mut self, rng: &mut StdRng, machine: &ConsumersMachine) -> Bytes {
        any_command(rng, &machine.view())
    }

    fn check(&mut self, step: &Step<'_, ConsumersMachine>) {
        let (consumers, snapshot) = (step.after.view(), step.after.snapshot());
        let members = consumers.groups().flat_map(|(_, group)| &group.generation.members);
        let uncounted = members.filter(|member| snapshot[0] >= 2 && member.brought.is_empty()).count() * 4;
        for (_, group) in consumers.groups() {
            let mut owned = std::collections::BTreeSet::new();
            let mut all = group.subscribers.iter().flat_map(|(_, member)| member.partitions.keys());
            assert!(all.all(|it| owned.insert(it) && group.generation.members.is_empty()), "{}: two owners", step.at);
        }
        let zero_epochs = consumers.groups().filter(|(_, group)| group.subscribers.epoch == 0).count();
        let uncounted = uncounted + if snapshot[0] >= 5 { 1 + 4 * zero_epochs } else { 0 };
        let items = consumers.groups_in_items().count();
        let framing = match consumers.form {
            Form::Versioned => 1 + 8 + 8 + 4 + 4 * usize::from(snapshot[0] >= 3),
            Form::Sections => 2 + 8 + 8 + (1 + items) * HEAD_LEN,
        };
        let whole = framing + consumers.bytes + uncounted;
        assert_eq!(snapshot.len(), whole, "{}: what is counted is what is written", step.at);
        if consumers.steps.is_multiple_of(8) {
            histories::loaded_from_chunks(&*consumers, Some(step.before.view()));
        }
        assert_eq!(ConsumersMachine::restore(&snapshot).map(|it| it.view()), Ok(consumers), "{}", step.at);
    }
}

#[test]
fn replicas_agree() {
    histories::replicas_agree::<ConsumersHistory>();
}

#[test]
fn damaged_snapshots_are_refused() {
    histories::damaged_snapshots_are_refused::<ConsumersHistory>();
}
