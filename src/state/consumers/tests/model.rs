//! Groups with little room, over weeks: what must stay does, and what goes is what was unused longest.

use super::*;
use crate::catalog::SMALL_LEAP;
use balsa_common::level::Level;
use balsa_group::machine::Command;
use rand::SeedableRng;
use std::collections::BTreeMap;

/// For some four groups. The rest is counted as taken.
const ROOM_BYTES: usize = 400;
const DAY_MS: u64 = CONSUMERS_KEPT_MS / 7;

fn with_room(bytes: usize) -> Story {
    let mut consumers = Consumers::default();
    consumers.bytes = CONSUMERS_BYTES_MAX - bytes;
    Story { machine: consumers.into(), now: 1 }
}

#[derive(Clone, Copy, Default, PartialEq, Debug)]
struct Group {
    has_member: bool,
    /// With the length of its text.
    offset: Option<(u64, usize)>,
    used: u64,
}

impl Group {
    fn of(group: &ConsumerGroup) -> Group {
        let offset = group.offsets().next().map(|(_, entry)| (entry.offset.0, entry.text.len()));
        Group { has_member: group.member("m").is_some(), offset, used: group.used.0 }
    }

    /// In a snapshot, with a name of one letter.
    fn bytes(&self) -> usize {
        37 + usize::from(self.has_member) * 21 + self.offset.map_or(0, |(_, text)| 42 + text)
    }

    /// Makes up a command, and does what it says.
    fn any_command(&mut self, name: &str, rng: &mut StdRng) -> ConsumersCommand {
        if rng.gen_bool(0.3) {
            self.has_member = rng.gen_bool(0.4);
            let members = Vec::from_iter(self.has_member.then(|| Member { id: "m".into(), ..Member::default() }));
            let generation = Generation { members, ..Generation::default() };
            return ConsumersCommand::SetGeneration { group: name.into(), generation };
        }
        let (offset, text) = *self.offset.insert((rng.gen_range(0..99), rng.gen_range(0..40)));
        let offsets = vec![OffsetCommit { text: "x".repeat(text).into(), ..entry(7, 0, offset) }];
        let generation = self.has_member.then_some(0);
        ConsumersCommand::Commit { group: name.into(), generation, member: "m".into(), offsets }
    }
}

#[test]
fn a_group_goes_only_for_want_of_room_and_after_a_week_without_members() {
    let (mut refused, mut gone) = (0, 0);
    for seed in 0..30 {
        let (mut rng, mut story) = (StdRng::seed_from_u64(seed), with_room(ROOM_BYTES));
        let mut model = BTreeMap::<String, Group>::new();
        for step in 0..200 {
            story.now += rng.gen_range(0..4) * DAY_MS;
            let (name, mut next, now) = (rng.gen_range(0..8).to_string(), model.clone(), story.now);
            let group = next.entry(name.clone()).or_default();
            group.used = now;
            let command = group.any_command(&name, &mut rng);
            let fits =
                |groups: &BTreeMap<String, Group>| groups.values().map(Group::bytes).sum::<usize>() <= ROOM_BYTES;
            while !fits(&next) {
                let idle = next.iter().filter(|(_, group)| !group.has_member && group.used + 7 * DAY_MS <= now);
                let Some((oldest, _)) = idle.min_by_key(|(_, group)| group.used) else { break };
                next.remove(&oldest.clone());
                gone += 1;
            }
            assert_eq!(story.run(&command).is_ok(), fits(&next), "seed {seed} step {step}");
            match fits(&next) {
                true => model = next,
                false => refused += 1,
            }
            let consumers = story.machine.view();
            let groups = consumers.groups().map(|(name, group)| (name.to_string(), Group::of(group)));
            assert_eq!(BTreeMap::from_iter(groups), model, "seed {seed} step {step}");
        }
    }
    assert!(refused > 100 && gone > 100, "the room is rarely full: {refused} refused, {gone} gone");
}

#[test]
fn only_groups_that_must_stay_make_the_room_nearly_full() {
    let mut story = with_room(CONSUMERS_BYTES_MAX - CONSUMERS_BYTES_MAX / 10 * 9);
    assert!(!story.machine.view().is_nearly_full());
    assert_eq!(story.commit(None, "", 5), Ok(()));
    assert!(story.machine.view().is_nearly_full());
    story.now += CONSUMERS_KEPT_MS;
    assert_eq!(story.run(&ConsumersCommand::DeleteOffsets { group: None, offsets: Vec::new() }), Ok(()));
    assert!(!story.machine.view().is_nearly_full());
}

#[test]
fn behind_a_loss_no_member_commits_and_whoever_had_read_further_is_set_back() {
    let mut story = Story::new();
    assert_eq!(story.begin(3, &["a"]), Ok(()));
    let offsets = vec![entry(7, 0, 9), entry(7, 1, 5), entry(7, 2, NO_OFFSET.0)];
    let commit = ConsumersCommand::Commit { group: "readers".into(), generation: Some(3), member: "a".into(), offsets };
    assert_eq!(story.run(&commit), Ok(()));
    let mut consumers = Consumers::clone(&story.machine.view());
    let set_back = consumers.cut(|_, _| Some(Offset(5)));
    assert_eq!(set_back, [SetBack { group: "readers".into(), topic: TopicId([7; 16]), partition: 0, was: Offset(9) }]);
    consumers.end_generations();
    story.machine = consumers.into();
    assert_eq!(story.commit(Some(3), "a", 6), Err(Rejection::Conflict { wanted: 3, actual: 3 + SMALL_LEAP }));
    let restored = ConsumersMachine::restore(&story.machine.snapshot()).expect("it is a snapshot");
    assert_eq!((story.offset(), story.machine.snapshot_bytes()), (Some(5), restored.snapshot_bytes()));
}

#[test]
fn groups_that_fill_the_room_to_the_last_byte_are_restored() {
    let mut story = Story::new();
    assert!(!story.machine.view().needs_higher_limit());
    for name in 'a'..='p' {
        let left = CONSUMERS_BYTES_MAX - story.machine.snapshot_bytes();
        let bytes = (left - Group { has_member: true, ..Group::default() }.bytes()).min(1 << 20);
        let members = vec![Member { id: "m".into(), assignment: vec![0; bytes].into(), ..Member::default() }];
        let (group, generation) = (name.to_string().into(), Generation { members, ..Generation::default() });
        assert_eq!(story.run(&ConsumersCommand::SetGeneration { group, generation }), Ok(()));
    }
    let restored = ConsumersMachine::restore(&story.machine.snapshot());
    assert_eq!(restored.map(|machine| machine.snapshot_bytes()), Ok(CONSUMERS_BYTES_MAX));

    assert!(story.commit(None, "", 5).is_err() && story.machine.view().needs_higher_limit());
    assert_eq!(story.run(&ConsumersCommand::RaiseLimit), Ok(()));
    assert_eq!(story.commit(None, "", 5), Ok(()));
    let loaded = histories::loaded_from_chunks(&*story.machine.view(), None);
    assert!(loaded.is_large && !loaded.needs_higher_limit());

    assert_eq!(story.run(&init("a")), Ok(()));
    let not_raised = [&[3], &story.machine.snapshot()[1..]].concat();
    let refusal = ConsumersMachine::restore(&not_raised.into()).map(drop).unwrap_err();
    assert!(refusal.contains(&format!("at most {CONSUMERS_BYTES_MAX}")), "{refusal}");
}

#[test]
fn older_programs_get_a_generation_that_they_can_read_and_no_group_is_without_a_name() {
    let members = vec![Member { brought: "topics".into(), ..Member::default() }];
    let generation = Generation { members, ..Generation::default() };
    let mut command = ConsumersCommand::SetGeneration { group: "g".into(), generation: generation.clone() };
    command.leave_out_brought();
    assert_eq!(ConsumersCommand::level_of(&command.encode()), Some(Level(2)));
    let nameless = ConsumersCommand::SetGeneration { group: "".into(), generation };
    assert_eq!(Story::new().run(&nameless), Err(Rejection::Malformed));
}
