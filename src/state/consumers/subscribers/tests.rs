//! Rules of ownership and commits for subscribers, and their formats.

use super::*;
use crate::consumers::{ConsumersCommand, ConsumersMachine, CoordinatorCommand, Generation, Holder, Member};
use crate::histories;
use crate::stepped::SteppedSnapshot;
use balsa_common::ids::{LogIndex, Offset, ProducerId, Term, TimestampMs};
use balsa_common::results::CommandResult;
use balsa_group::machine::{EntryStamp, StateMachine};
use bytes::Bytes;

const TOPIC: TopicId = TopicId([7; 16]);
type Outcome = Result<(), Rejection>;

/// A member that received these partitions in its current epoch.
fn owner(epoch: u32, partitions: &[u32]) -> Subscriber {
    let held = Ownership { since: epoch, is_revoking: false };
    Subscriber { epoch, partitions: partitions.iter().map(|it| ((TOPIC, *it), held)).collect(), ..Default::default() }
}

fn set(id: &str, replaces: &str, member: Subscriber) -> ConsumersCommand {
    let change = SubscriberChange::Set { id: id.into(), replaces: replaces.into(), member: member.into() };
    ConsumersCommand::Subscriber { group: "g".into(), change }
}

fn remove(id: &str, version: u64) -> ConsumersCommand {
    ConsumersCommand::Subscriber { group: "g".into(), change: SubscriberChange::Remove { id: id.into(), version } }
}

fn classic(members: usize) -> ConsumersCommand {
    let generation = Generation { members: vec![Member::default(); members], ..Generation::default() };
    ConsumersCommand::SetGeneration { group: "g".into(), generation }
}

fn offsets(partitions: &[u32]) -> Vec<OffsetCommit> {
    let one = |partition| OffsetCommit { topic: TOPIC, partition, offset: Offset(5), epoch: 1, text: "".into() };
    partitions.iter().copied().map(one).collect()
}

fn commit(id: &str, generation: Option<u32>, partitions: &[u32]) -> ConsumersCommand {
    ConsumersCommand::Commit { group: "g".into(), generation, member: id.into(), offsets: offsets(partitions) }
}

fn conflict(wanted: u64, actual: u64) -> Outcome {
    Err(Rejection::Conflict { wanted, actual })
}

#[derive(Default)]
struct Story(ConsumersMachine);

impl Story {
    /// Also checks that a rejection leaves the group unchanged, and that a snapshot restores the state.
    fn run(&mut self, command: ConsumersCommand) -> Outcome {
        let place = EntryStamp { index: LogIndex(1), term: Term(1), timestamp: TimestampMs(2) };
        let (before, result) = (self.0.view(), self.0.apply(place, &command.encode()).result);
        let after = self.0.view();
        assert_eq!(histories::loaded_from_chunks(&*after, None), *after);
        let CommandResult::Rejected(rejection) = result else { return Ok(()) };
        assert_eq!(after.group("g"), before.group("g"));
        Err(rejection)
    }

    fn group(&self) -> Arc<ConsumerGroup> {
        self.0.view().group("g").cloned().unwrap_or_default()
    }

    fn version(&self, id: &str) -> u64 {
        self.group().subscribers.get(id).map_or(0, |member| member.version)
    }

    fn put(&mut self, id: &str, member: Subscriber) -> Outcome {
        self.run(set(id, id, Subscriber { version: self.version(id), ..member }))
    }

    fn leave(&mut self, id: &str) {
        self.run(remove(id, self.version(id))).unwrap();
    }
}

#[test]
fn a_partition_is_free_only_after_its_owner_released_it_or_left() {
    let (mut story, mut a) = (Story::default(), owner(3, &[0, 1]));
    assert!(!a.is_revoking());
    a.partitions.insert((TOPIC, 1), Ownership { since: 1, is_revoking: true });
    assert!(a.is_revoking() && a.assigned().eq([(TOPIC, 0)]));
    story.put("a", a).unwrap();
    assert_eq!(story.put("b", owner(2, &[1, 2])), Err(TAKEN));
    story.put("a", owner(3, &[0])).unwrap();
    assert_eq!(story.put("b", owner(2, &[1, 2])), Ok(()));
    assert_eq!(story.put("b", owner(2, &[0])), Err(TAKEN));
    story.leave("a");
    assert_eq!(story.put("b", owner(2, &[0])), Ok(()));
    assert_eq!(story.group().subscribers.epoch, 3, "the group's epoch never falls");
}

#[test]
fn a_change_applies_only_to_the_version_that_was_read() {
    let mut story = Story::default();
    assert_eq!(story.run(remove("a", 0)), Err(Rejection::NotFound));
    (1..=2).for_each(|epoch| story.put("a", owner(epoch, &[])).unwrap());
    for version in [0, 1, 3] {
        assert_eq!(story.run(remove("a", version)), conflict(version, 2));
        assert_eq!(story.run(set("a", "a", Subscriber { version, ..owner(3, &[]) })), conflict(version, 2));
    }
    story.leave("a");
    assert_eq!(story.run(set("a", "a", Subscriber { version: 2, ..owner(3, &[]) })), conflict(2, 0));
}

#[test]
fn a_static_member_has_one_record_and_only_membership_and_selections_outdate_the_target() {
    let mut story = Story::default();
    let fixed = |version| Subscriber { version, instance: "i".into(), ..owner(1, &[]) };
    let selection = TopicSelection { pattern: "t".into(), ..Default::default() };
    for (command, outcome, changed) in [
        (set("a", "a", fixed(0)), Ok(()), 1),
        (set("b", "b", fixed(0)), Err(TAKEN), 1),
        (set("b", "b", owner(1, &[])), Ok(()), 2),
        (set("b", "a", fixed(1)), Err(TAKEN), 2),
        (set("c", "a", fixed(1)), Ok(()), 3),
        (set("b", "b", Subscriber { version: 2, ..owner(2, &[0]) }), Ok(()), 3),
        (set("c", "c", Subscriber { selection, ..fixed(3) }), Ok(()), 5),
        (remove("b", 4), Ok(()), 6),
    ] {
        assert_eq!((story.run(command.clone()), story.group().subscribers.changed), (outcome, changed), "{command:?}");
    }
    assert_eq!((story.version("a"), story.version("c")), (0, 5));
}

#[test]
fn one_protocol_has_the_partitions_and_members_of_both_keep_the_group() {
    let (mut story, delete) = (Story::default(), || ConsumersCommand::DeleteGroup { group: "g".into() });
    story.put("a", owner(1, &[])).unwrap();
    story.run(classic(1)).unwrap();
    assert_eq!(story.put("a", owner(2, &[0])), Err(TAKEN));
    assert_eq!(story.put("a", owner(2, &[])), Ok(()));
    assert_eq!((story.run(delete()), story.group().is_classic()), (conflict(0, 2), true));
    assert_eq!((story.run(classic(0)), story.group().is_classic()), (Ok(()), false));
    assert_eq!(story.put("a", owner(3, &[0])), Ok(()));
    assert_eq!([1, 0].map(|members| story.run(classic(members))), [Err(TAKEN), Ok(())]);
    assert_eq!(story.run(ConsumersCommand::DeleteUnused { group: "g".into() }), conflict(0, 1));
    assert_eq!(story.run(commit("", None, &[0])), Err(Rejection::NotFound));
    assert_eq!(story.0.view().subscribed_groups().count(), 1);
    story.leave("a");
    assert_eq!((story.0.view().subscribed_groups().count(), story.group().is_classic()), (0, false));
    assert_eq!([1, 0].map(|members| story.run(classic(members))), [Ok(()), Ok(())]);
    assert!(story.group().is_classic());
    assert_eq!((story.run(delete()), story.0.view().bytes, story.0.snapshot()[0]), (Ok(()), 0, 1));
}

#[test]
fn an_older_epoch_commits_only_partitions_owned_since_then_also_in_a_transaction() {
    let (mut story, mut a, producer) = (Story::default(), owner(5, &[1]), ProducerId(1));
    a.partitions.insert((TOPIC, 0), Ownership { since: 3, is_revoking: true });
    story.put("a", a).unwrap();
    story.put("away", Subscriber { is_away: true, ..owner(4, &[3]) }).unwrap();
    let holder = || Holder { id: "x".into(), producer, epoch: 0, seen: Some(u64::MAX) };
    let init = CoordinatorCommand::Init { id: "x".into(), timeout_ms: 9, current: None, unused: producer };
    for command in [init, CoordinatorCommand::Add { holder: holder(), partitions: vec![], group: Some("g".into()) }] {
        story.run(ConsumersCommand::Transaction(command)).unwrap();
    }
    let in_transaction = |id: &str, epoch, partitions: &[u32]| {
        let (group, member, offsets) = ("g".into(), Some((epoch, id.into())), offsets(partitions));
        ConsumersCommand::Transaction(CoordinatorCommand::Offsets { holder: holder(), group, member, offsets })
    };
    for (id, epoch, partitions, outcome) in [
        ("a", 5, &[0, 1, 2][..], Ok(())),
        ("a", 3, &[0], Ok(())),
        ("a", 2, &[0], conflict(2, 5)),
        ("a", 4, &[0, 1], conflict(4, 5)),
        ("a", 4, &[2], conflict(4, 5)),
        ("a", 6, &[0], conflict(6, 5)),
        ("away", 4, &[3], Err(Rejection::NotFound)),
    ] {
        for command in [commit(id, Some(epoch), partitions), in_transaction(id, epoch, partitions)] {
            assert_eq!(story.run(command.clone()), outcome, "{command:?}");
        }
    }
    assert_eq!(story.group().offsets().count(), 3);
    story.leave("a");
    assert!(story.run(commit("a", Some(5), &[1])).is_err());
    assert_eq!(story.run(in_transaction("a", 5, &[1])), Err(Rejection::NotFound));
}

#[test]
fn a_restore_removes_subscribers_and_skips_the_epochs_that_may_have_been_lost() {
    let mut story = Story::default();
    story.put("a", owner(3, &[0])).unwrap();
    let mut restored = Consumers::clone(&story.0.view());
    restored.end_generations();
    let expected = Subscribers { epoch: 1_003, changed: 1, are_latest: true, ..Default::default() };
    assert_eq!(restored.group("g").unwrap().subscribers, expected);
    assert_eq!(histories::loaded_from_chunks(&restored, None), restored);
    assert_eq!(Subscribers::default().fenced(9), Subscribers::default(), "classic groups keep their format");
}

#[test]
fn commands_and_snapshots_have_these_bytes() {
    let [instance, rack, client, host, assignor, pattern, t, u] =
        ["i", "r", "c", "h", "s", "p", "t", "u"].map(Arc::<str>::from);
    let selection = TopicSelection { names: [t, u].into(), pattern, matched: [TopicId([8; 16])].into(), assignor };
    let member = Subscriber { instance, rack, client, host, selection, ..owner(3, &[6]) };
    let member = Subscriber { rebalance_ms: 258, epoch: 5, previous_epoch: 4, is_away: true, ..member };
    let command = set("a", "b", Subscriber { topics_below: GroupId(9), ..member });
    let record = |version: u8, names: &[u8]| {
        let texts = b"\x09\0\0\0\0\0\0\0\x01\0i\x01\0r\x01\0c\x01\0h\x01\0s\x01\0p";
        let numbers = b"\x02\x01\0\0\x05\0\0\0\x04\0\0\0\x01\x02\0\0\0";
        let (one, held) = (b"\x01\0\0\0", b"\x06\0\0\0\x03\0\0\0\0");
        [&[version][..], &[0; 7], texts, numbers, names, one, &[8; 16], one, &[7; 16], held].concat()
    };
    let golden = |names: &[u8]| Bytes::from([&b"\xd1\x01\0g\x01\0a\x01\x01\0b"[..], &record(0, names)].concat());
    let names = b"\x01\0t\x01\0u";
    assert_eq!(command.encode(), golden(names));
    assert_eq!(ConsumersCommand::decode(&golden(names)), Ok(command.clone()));
    for unordered in [b"\x01\0t\x01\0t", b"\x01\0u\x01\0t"] {
        assert!(ConsumersCommand::decode(&golden(unordered)).is_err());
    }
    assert_eq!(remove("a", 3).encode(), Bytes::from_static(b"\xd1\x01\0g\x01\0a\0\x03\0\0\0\0\0\0\0"));

    let mut story = Story::default();
    story.run(command).unwrap();
    let header = b"\x05\0\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x01\0\0\0";
    let subscribers = b"\x05\0\0\0\x01\0\0\0\0\0\0\0\x01\x01\0\0\0\x01\0a";
    let group = [&b"\x01\0g\x02\0\0\0\0\0\0\0"[..], &[0; 26], subscribers, &record(1, names)].concat();
    assert_eq!(story.0.snapshot(), [&header[..], &group, &[0; 4]].concat());
    assert_eq!(story.0.view().bytes, group.len());
    story.run(ConsumersCommand::RaiseLimit).unwrap();
    assert_eq!(story.0.snapshot()[..2], [5, 1]);
}

#[test]
fn a_snapshot_that_breaks_an_invariant_is_refused() {
    let mut story = Story::default();
    story.put("b", Subscriber { instance: "i".into(), ..owner(1, &[0]) }).unwrap();
    story.put("c", owner(2, &[])).unwrap();
    let mut items = Vec::from_iter(story.0.view().chunks(1));
    for (id, member, is_valid) in [
        ("c", owner(2, &[1]), true),
        ("a", owner(2, &[]), false),
        ("c", owner(3, &[]), false),
        ("c", owner(0, &[]), false),
        ("c", owner(2, &[0]), false),
        ("c", Subscriber { instance: "i".into(), ..owner(2, &[]) }, false),
    ] {
        let (mut item, member) = (bytes::BytesMut::new(), Subscriber { version: 2, ..member });
        Subscribers::encode_member(&mut item, id, &member);
        items[3] = item.freeze();
        assert_eq!(ConsumersMachine::restore(&items.concat().into()).is_ok(), is_valid, "{id}: {member:?}");
    }
}

fn share(member: Option<(&str, Subscriber)>) -> ConsumersCommand {
    let change = member.map(|(id, it)| SubscriberChange::Set { id: id.into(), replaces: id.into(), member: it.into() });
    ConsumersCommand::Share { group: "g".into(), change }
}

#[test]
fn a_name_belongs_to_a_share_group_or_to_a_consumer_group() {
    let holder = || Holder { id: "x".into(), producer: ProducerId(1), epoch: 0, seen: Some(u64::MAX) };
    let init = CoordinatorCommand::Init { id: "x".into(), timeout_ms: 9, current: None, unused: ProducerId(1) };
    let add = CoordinatorCommand::Add { holder: holder(), partitions: vec![], group: Some("g".into()) };
    let hold =
        CoordinatorCommand::Offsets { holder: holder(), group: "g".into(), member: None, offsets: offsets(&[0]) };
    let [init, add, hold] = [init, add, hold].map(ConsumersCommand::Transaction);
    for consumer in [classic(1), commit("", None, &[0]), set("b", "b", owner(1, &[])), hold] {
        for shared in [share(None), share(Some(("a", owner(2, &[]))))] {
            for (first, second) in [(&consumer, &shared), (&shared, &consumer)] {
                let mut story = Story::default();
                let outcomes = [&init, &add, first, second].map(|command| story.run(command.clone()));
                assert_eq!(outcomes, [Ok(()), Ok(()), Ok(()), Err(Rejection::Exists)], "{first:?}, then {second:?}");
            }
        }
    }
}

#[test]
fn a_share_group_owns_nothing_and_stays_until_it_is_deleted() {
    let (mut story, delete) = (Story::default(), || ConsumersCommand::DeleteGroup { group: "g".into() });
    story.run(share(None)).unwrap();
    assert_eq!(story.run(ConsumersCommand::DeleteUnused { group: "g".into() }), conflict(0, 0));
    assert_eq!((story.run(delete()), story.0.view().bytes), (Ok(()), 0));
    assert_eq!(story.run(share(Some(("a", owner(2, &[0]))))), Err(Rejection::Malformed));
    story.run(share(Some(("a", owner(2, &[]))))).unwrap();
    story.run(share(None)).unwrap();
    assert_eq!((story.run(delete()), story.group().share_members()), (conflict(0, 1), 1));

    let mut restored = Consumers::clone(&story.0.view());
    restored.end_generations();
    restored.timestamp = TimestampMs(u64::MAX);
    assert!(restored.unused(restored.timestamp).is_empty());
    assert!(restored.make_room(1, "").is_err(), "it is not evicted");
    assert!(restored.is_share_group("g") && restored.subscribed_groups().next().is_none());
    assert_eq!(histories::loaded_from_chunks(&restored, None), restored);
}

#[test]
fn a_share_group_has_these_bytes() {
    let change = Some(SubscriberChange::Remove { id: "a".into(), version: 3 });
    for (command, golden) in [
        (share(None), &b"\xd2\x01\0g\0"[..]),
        (ConsumersCommand::Share { group: "g".into(), change }, b"\xd2\x01\0g\x01\x01\0a\0\x03\0\0\0\0\0\0\0"),
    ] {
        assert_eq!(command.encode(), golden);
        assert_eq!(ConsumersCommand::decode(&Bytes::from_static(golden)), Ok(command));
    }
    let snapshot = |version: u8, protocol: u8| {
        let head = b"\0\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x01\0\0\0\x01\0g\x02\0\0\0\0\0\0\0";
        Bytes::from([&[version][..], head, &[0; 26], b"\x01\0\0\0", &[0; 8], &[protocol], &[0; 8]].concat())
    };
    let mut story = Story::default();
    story.run(share(None)).unwrap();
    assert_eq!(story.0.snapshot(), snapshot(6, 2));
    for (version, protocol) in [(5, 2), (6, 1), (5, 3)] {
        assert!(ConsumersMachine::restore(&snapshot(version, protocol)).is_err(), "{version}, {protocol}");
    }
}
