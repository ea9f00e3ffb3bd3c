//! The rules of idempotency keys.

use super::*;
use crate::partition::tests::{batch, Story};
use crate::partition::PartitionCommand;
use balsa_common::ids::{LogIndex, Term};
use balsa_group::machine::{Command, EntryStamp, StateMachine};
use rand::{rngs::StdRng, Rng};

fn key(number: usize) -> IdempotencyKey {
    IdempotencyKey((number as u128).to_le_bytes())
}

fn append(number: usize, count: u32) -> PartitionCommand {
    PartitionCommand::Idempotent(IdempotentCommand::Append(key(number), batch(None, count)))
}

fn claim(number: usize, fingerprint: u64, partitions: u32) -> PartitionCommand {
    PartitionCommand::Idempotent(IdempotentCommand::Claim(key(number), Claim { fingerprint, partitions }))
}

pub fn random_command(rng: &mut StdRng) -> PartitionCommand {
    match rng.gen() {
        true => append(rng.gen_range(0..8), rng.gen_range(0..4)),
        false => claim(rng.gen_range(0..8), rng.gen(), rng.gen_range(0..4)),
    }
}

/// A partition with key 0 in both tables.
fn with_one_request() -> Story {
    let mut story = Story::new();
    assert_eq!(story.run(claim(0, 7, 4)), CommandResult::Done { value: 7, extra: 4 });
    assert_eq!(story.run(append(0, 3)), CommandResult::Appended { offset: Offset(0), count: 3 });
    story
}

fn assert_remembered(story: &mut Story, is_remembered: bool) {
    story.run(PartitionCommand::TrimTo { offset: Offset(3) });
    story.partition = PartitionMachine::restore(&story.partition.snapshot()).unwrap();
    assert_eq!(story.run(claim(0, 8, 9)) == CommandResult::Done { value: 7, extra: 4 }, is_remembered);
    assert_eq!(story.run(append(0, 1)) == CommandResult::Repeated { offset: Offset(0), count: 3 }, is_remembered);
}

#[test]
fn a_key_outlasts_restarts_and_trims_until_its_time_is_over() {
    let mut story = with_one_request();
    story.wait(IDEMPOTENCY_KEY_KEPT_MS);
    assert_remembered(&mut story, true);
    assert_eq!(story.partition.tail, Offset(3));
    story.wait(1);
    assert_remembered(&mut story, false);
}

#[test]
fn the_oldest_key_makes_room_for_a_new_one() {
    let mut story = with_one_request();
    for number in 1..=IDEMPOTENCY_KEYS_MAX {
        if number == IDEMPOTENCY_KEYS_MAX {
            assert_remembered(&mut story, true);
        }
        story.run(claim(number, 0, 1));
        story.run(append(number, 1));
    }
    let keys_len = story.partition.snapshot().len() - Story::new().partition.snapshot().len() - 1;
    assert_eq!((keys_len, story.partition.snapshot_bytes()), (LEN_MAX, LEN_MAX - 8));
    assert_remembered(&mut story, false);
}

#[test]
fn a_clock_jump_expires_no_key() {
    let mut story = with_one_request();
    story.wait(10 * IDEMPOTENCY_KEY_KEPT_MS);
    story.run(PartitionCommand::Jump { from: story.partition.timestamp });
    assert_remembered(&mut story, true);
}

#[test]
fn malformed_commands_leave_no_key() {
    let mut story = Story::new();
    let with_session = PartitionCommand::Idempotent(IdempotentCommand::Append(key(0), batch(Some((1, 0, 0)), 1)));
    for command in [claim(0, 1, 0), append(0, 0), with_session] {
        assert_eq!(story.run(command), CommandResult::Rejected(Rejection::Malformed));
    }
    assert_eq!(PartitionMachine::level_of_snapshot(&story.partition.snapshot()), Level::FIRST);
}

#[test]
fn the_formats_are_fixed_and_need_level_5() {
    let (claim, append) = (claim(1, 7, 4).encode(), append(1, 3).encode());
    assert_eq!(claim, [&[27][..], &key(1).0, &7_u64.to_le_bytes(), &[4, 0, 0, 0]].concat());
    assert_eq!(append, [&[28][..], &key(1).0, &batch(None, 3)].concat());
    for command in [claim, append] {
        assert!(PartitionCommand::level_of(&command) == Some(Level(5)) && PartitionCommand::adds_data(&command));
    }
    let table = |number: u64, count| {
        [&[1, 0, 0, 0][..], &[0; 16], &50_u64.to_le_bytes(), &number.to_le_bytes(), &[count, 0, 0, 0]].concat()
    };
    let snapshot = with_one_request().partition.snapshot();
    assert!(snapshot.starts_with(&[9, 1]) && snapshot.ends_with(&[table(7, 4), table(0, 3)].concat()));
    assert_eq!(PartitionMachine::level_of_snapshot(&snapshot), Level(5));
    let hash = blake3::hash(b"\x02\0\0\0\0\0\0\0ab\x01\0\0\0\0\0\0\0c");
    assert_eq!(IdempotencyKey::of([&b"ab"[..], b"c"]).to_number().to_le_bytes(), hash.as_bytes()[..8]);
}

#[test]
fn impossible_keys_in_a_snapshot_are_refused() {
    let mut story = with_one_request();
    story.run(append(1, 1));
    let snapshot = story.partition.snapshot();
    for (fault, at, byte) in
        [("repeated", 0, 0), ("older", 16, 49), ("future", 16, 51), ("offset", 24, 4), ("count", 32, 0)]
    {
        let mut damaged = snapshot.to_vec();
        damaged[snapshot.len() - ENTRY_LEN + at] = byte;
        assert!(PartitionMachine::restore(&damaged.into()).is_err(), "{fault}");
    }
    assert!(
        PartitionMachine::restore(&[&[9][..], &Story::new().partition.snapshot(), &[0; 8]].concat().into()).is_err()
    );
}

#[test]
fn only_an_accepted_command_expires_keys_and_no_restart_is_needed() {
    let mut story = with_one_request();
    story.wait(IDEMPOTENCY_KEY_KEPT_MS + 1);
    story.run(append(1, 0));
    assert_eq!(story.partition.snapshot_bytes(), 2 * ENTRY_LEN);
    story.run(claim(1, 0, 1));
    assert_eq!(story.run(append(0, 1)), CommandResult::Appended { offset: Offset(3), count: 1 });
}

#[test]
fn readers_find_the_batch_of_an_append_and_none_in_a_claim() {
    for (command, expected) in [(append(0, 3).encode(), Some(batch(None, 3))), (claim(0, 1, 1).encode(), None)] {
        let place = EntryStamp { index: LogIndex(9), term: Term(1), timestamp: TimestampMs::ZERO };
        let batch_at = Story::new().partition.apply(place, &command).batch_at;
        assert_eq!(batch_at.map(|at| command.slice(at as usize..)), expected);
    }
}
