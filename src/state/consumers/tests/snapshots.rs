//! Groups come back whole from their snapshot: with one thing alone in it, and with everything at its limit.

use super::*;
use crate::stepped::SteppedSnapshot;
use balsa_common::limits::{CONSUMER_NAME_BYTES_MAX, OFFSET_METADATA_CHARS_MAX};

impl Story {
    #[track_caller]
    fn assert_restored(&self) {
        let restored = ConsumersMachine::restore(&self.machine.snapshot()).expect("it is read");
        assert!(restored.view() == self.machine.view(), "the groups are others behind their snapshot");
    }
}

fn begin(group: &str, members: Vec<Member>) -> ConsumersCommand {
    ConsumersCommand::SetGeneration { group: group.into(), generation: Generation { members, ..Generation::default() } }
}

fn commit(group: &str, offsets: Vec<OffsetCommit>) -> ConsumersCommand {
    ConsumersCommand::Commit { group: group.into(), generation: None, member: "".into(), offsets }
}

#[test]
fn each_thing_comes_back_if_it_is_the_only_one() {
    let (plain, bringing) = (Member::default, || Member { brought: "b".into(), ..Member::default() });
    let unknown = OffsetCommit { epoch: -1, text: "".into(), ..entry(0, 0, NO_OFFSET.0) };
    for (version, commands) in [
        (1, vec![]),
        (1, vec![begin("g", vec![])]),
        (1, vec![begin("g", vec![]), ConsumersCommand::DeleteUnused { group: "g".into() }]),
        (1, vec![begin("g", vec![plain()])]),
        (1, vec![commit("g", vec![unknown])]),
        (2, vec![begin("g", vec![plain(), bringing(), plain()])]),
        (2, vec![begin("a", vec![plain()]), begin("b", vec![bringing()]), begin("c", vec![plain()])]),
        (1, vec![begin("g", vec![bringing()]), begin("g", vec![plain()])]),
    ] {
        let mut story = Story::new();
        commands.iter().for_each(|command| story.run(command).expect("it is done"));
        story.assert_restored();
        assert_eq!(story.machine.snapshot()[0], version, "{commands:?}");
    }
}

/// A generation and a commit whose texts are the longest, but for one that has a byte more.
fn longest(too_long: Option<char>) -> [ConsumersCommand; 2] {
    let of =
        |letter: char, bytes: usize| letter.to_string().repeat(bytes + usize::from(too_long == Some(letter))).into();
    let text = |letter| -> std::sync::Arc<str> { of(letter, CONSUMER_NAME_BYTES_MAX) };
    let [group, kind, protocol, leader, id, instance, client, host] =
        ['g', 'k', 'p', 'l', 'm', 'i', 'c', 'h'].map(text);
    let (assignment, brought) = (vec![1; 500 << 10].into(), vec![2; 500 << 10].into());
    let members =
        vec![Member { id, instance, client, host, session_ms: 5, rebalance_ms: u32::MAX, assignment, brought }];
    let generation = Generation { number: u32::MAX - 1, kind, protocol, leader, topics_below: GroupId(9), members };
    let offsets = vec![OffsetCommit { text: of('t', OFFSET_METADATA_CHARS_MAX), ..entry(7, u32::MAX - 1, 4) }];
    [
        ConsumersCommand::SetGeneration { group: group.clone(), generation },
        ConsumersCommand::Commit { group, generation: Some(u32::MAX - 1), member: text('m'), offsets },
    ]
}

#[test]
fn the_longest_texts_come_back_and_a_longer_one_is_malformed() {
    let mut story = Story::new();
    for command in longest(None) {
        assert!(ConsumersCommand::decode(&command.encode()).as_ref() == Ok(&command));
        assert_eq!(story.run(&command), Ok(()));
    }
    story.assert_restored();
    for letter in "gkplmicht".chars() {
        assert!(
            longest(Some(letter)).map(|command| story.run(&command)).contains(&Err(Rejection::Malformed)),
            "{letter}"
        );
    }
}

#[test]
fn many_groups_members_and_offsets_come_back() {
    let mut story = Story::new();
    assert_eq!(story.run(&begin("crowd", vec![Member::default(); 21_000])), Ok(()));
    assert_eq!(story.run(&commit("wide", Vec::from_iter((0..21_000).map(|number| entry(7, number, 1))))), Ok(()));
    (0..21_000).for_each(|number| story.run(&begin(&number.to_string(), vec![])).expect("there is room"));
    story.assert_restored();
}

#[test]
fn a_loss_takes_an_offsets_epoch_and_a_groups_members_and_leaves_the_rest() {
    let mut story = Story::new();
    let (kind, protocol, leader, members) = ("connect".into(), "range".into(), "".into(), vec![Member::default()]);
    let generation = Generation { number: 3, kind, protocol, leader, topics_below: GroupId(9), members };
    assert_eq!(story.commit(None, "", 9), Ok(()));
    assert_eq!(story.run(&ConsumersCommand::SetGeneration { group: "readers".into(), generation }), Ok(()));
    let mut consumers = Consumers::clone(&story.machine.view());
    consumers.cut(|_, _| Some(Offset(5)));
    consumers.end_generations();
    let group = consumers.group("readers").expect("it stays");
    let cut = CommittedOffset { offset: Offset(5), epoch: -1, text: "here".into(), committed: TimestampMs(1) };
    assert_eq!(group.committed_offset(TopicId([7; 16]), 0).map(|it| &**it), Some(&cut));
    assert_eq!(*group.generation, Generation { number: 1_003, kind: "connect".into(), ..Generation::default() });
}

#[test]
fn a_snapshot_that_no_replica_writes_is_refused() {
    let mut story = Story::new();
    let needlessly_new = [&[2], &story.machine.snapshot()[1..]].concat();
    assert!(ConsumersMachine::restore(&needlessly_new.into()).is_err());

    let offsets = vec![entry(7, 0, 1), entry(7, 1, 1)];
    for command in [commit("a", offsets), begin("b", vec![]), begin("c", vec![]), init("x"), init("y")] {
        story.run(&command).unwrap();
    }
    story.assert_restored();
    let items = Vec::from_iter(story.machine.view().chunks(1));
    for (fault, at, item) in [
        ("a group used in the future", 0, Bytes::from([&items[0][..9], &[0; 8], &items[0][17..]].concat())),
        ("an offset twice", 3, items[2].clone()),
        ("a group twice", 5, items[4].clone()),
        ("more ids than announced", 6, Bytes::from_static(&[1, 0, 0, 0])),
        ("an id twice", 8, items[7].clone()),
    ] {
        let mut damaged = items.clone();
        damaged[at] = item;
        assert!(ConsumersMachine::restore(&damaged.concat().into()).is_err(), "{fault}");
    }
}

#[test]
fn a_loaded_state_shares_unchanged_groups_with_the_one_it_replaces() {
    let mut story = Story::new();
    story.run(&begin("g", vec![])).unwrap();
    let older = story.machine.view();
    let loaded = histories::loaded_from_chunks(&*older, Some(older.clone()));
    assert!(std::sync::Arc::ptr_eq(&loaded.group("g").unwrap().generation, &older.group("g").unwrap().generation));
}

#[test]
fn metadata_is_counted_as_in_java_and_needs_level_7_beyond_the_old_limit_in_bytes() {
    let level_of =
        |command: &ConsumersCommand| <ConsumersCommand as balsa_group::machine::Command>::level_of(&command.encode());
    let offsets =
        |letter: &str, count: usize| vec![OffsetCommit { text: letter.repeat(count).into(), ..entry(7, 0, 4) }];
    let commit = |offsets| ConsumersCommand::Commit { group: "g".into(), generation: None, member: "".into(), offsets };
    for (letter, count, level) in [("a", 4_096, 2), ("é", 2_048, 2), ("é", 2_049, 7), ("€", 4_096, 7), ("𝄞", 2_048, 7)]
    {
        let (mut story, command) = (Story::new(), commit(offsets(letter, count)));
        assert_eq!(level_of(&command).map(|level| level.0), Some(level), "{count} x {letter}");
        assert_eq!(story.run(&command), Ok(()));
        story.assert_restored();
    }
    for (letter, count) in [("é", 4_097), ("𝄞", 2_049)] {
        assert_eq!(Story::new().run(&commit(offsets(letter, count))), Err(Rejection::Malformed));
    }

    let holder = crate::consumers::Holder { id: "tx".into(), producer: Default::default(), epoch: 0, seen: None };
    let wide = || offsets("é", 4_096);
    let held =
        crate::consumers::CoordinatorCommand::Offsets { holder, group: "g".into(), member: None, offsets: wide() };
    for command in [
        ConsumersCommand::Transaction(held),
        ConsumersCommand::CopyOffsets { group: "g".into(), is_final: false, offsets: wide() },
        ConsumersCommand::Superseding(Box::new(commit(wide()))),
    ] {
        assert_eq!(level_of(&command).map(|level| level.0), Some(7));
    }
}
