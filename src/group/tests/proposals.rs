//! The bounds on commands, how they share entries, and what their proposers are told.

use super::lone::*;
use crate::effects::{Answer, ProposeError, UnknownCommand};
use crate::entry::{self, Commands, CommandsBuilder, COMMAND_HEADER_LEN, HEADER_LEN};
use crate::proposals::{Proposals, TokenWaiter};
use crate::replica::ReplicaOptions;
use balsa_common::ids::{LogIndex, Term, TimestampMs};
use balsa_common::limits::{COMMAND_BYTES_MAX, ENTRY_COALESCED_BYTES_MAX, ENTRY_COMMANDS_MAX, PROPOSALS_WAITING_MAX};
use bytes::{BufMut, Bytes};
use raft::eraftpb::Message;
use raft::eraftpb::MessageType::*;

fn of_len(len: usize) -> String {
    format!("append {}", "x".repeat(len - 7))
}

fn empty_commands(count: usize) -> Commands {
    let mut builder = CommandsBuilder::default();
    (0..count).for_each(|_| builder.push(|_| ()));
    builder.take().unwrap()
}

fn leader_with(options: ReplicaOptions) -> Lone {
    Lone::open(options, recovered(voters(&[1, 2, 3]))).unwrap().elected().serving()
}

#[test]
fn a_command_beyond_its_bound_is_refused_and_the_next_one_is_not() {
    let mut lone = Lone::leader();
    lone.replica.propose(Bytes::from(of_len(COMMAND_BYTES_MAX + 1)), 1);
    lone.propose(&of_len(COMMAND_BYTES_MAX), 2);
    assert!(matches!((lone.error(1), lone.error(2)), (Some(ProposeError::CommandTooLarge { .. }), None)));
}

#[test]
fn so_many_commands_wait_and_no_more() {
    let (mut lone, full) = (Lone::leader(), empty_commands(ENTRY_COMMANDS_MAX));
    (0..PROPOSALS_WAITING_MAX / ENTRY_COMMANDS_MAX).for_each(|_| lone.replica.propose(full.clone(), 1));
    lone.propose("trim 0", 2);
    assert!(matches!((lone.error(1), lone.error(2)), (None, Some(ProposeError::TooManyWaiting { .. }))));
}

#[test]
fn behind_a_command_without_room_all_of_its_turn_are_refused_and_the_next_turn_begins_anew() {
    let mut lone = leader_with(ReplicaOptions { uncommitted_bytes_max: 200, message_bytes_max: 100, ..options() });
    for (token, len) in [(1, 96), (2, 101), (3, 8)] {
        lone.replica.propose(Bytes::from(of_len(len)), token);
    }
    assert!(lone.replica.has_effects());
    lone.settle();
    assert_eq!([1, 2, 3].map(|token| lone.error(token).is_some()), [false, true, true]);
    lone.acknowledges(2);
    lone.propose(&of_len(300), 4);
    assert_eq!(lone.error(4), None, "one alone may be larger");
    lone.acknowledges(2);
    lone.replica.propose(Bytes::from(of_len(96)), 5);
    lone.propose(&of_len(100), 6);
    assert_eq!(lone.error(6), None);
}

#[test]
fn a_command_that_raft_has_no_room_for_is_answered() {
    let mut lone = leader_with(ReplicaOptions { uncommitted_bytes_max: 200, message_bytes_max: 100, ..options() });
    lone.propose(&of_len(80), 1);
    lone.propose(&of_len(95), 2);
    assert!(matches!(lone.error(2), Some(ProposeError::UncommittedFull { .. })), "it fits, and its entry does not");
}

#[test]
fn commands_wait_while_the_pipeline_is_full_and_are_refused_if_the_leadership_ends() {
    let mut lone = leader_with(ReplicaOptions { pipeline_bytes: 100, ..options() });
    lone.propose(&of_len(100 - HEADER_LEN - COMMAND_HEADER_LEN), 1);
    lone.propose("trim 0", 2);
    assert_eq!((lone.last(), lone.replica.held().queued_bytes), (7, 10));
    assert!(lone.replica.has_effects(), "each turn looks whether there is room");
    lone.step(Message { term: TERM + 2, ..heartbeat(BASE) });
    assert!(lone.error(2).is_some_and(|error| error.is_not_leader()));
    assert_eq!(lone.until(|lone| lone.error(1).is_some_and(|error| error.may_have_happened())), 21);
    assert_eq!((lone.replica.held().proposals, lone.replica.held().queued_bytes), (0, 0));
}

#[test]
fn whoever_waits_at_a_replica_that_goes_learns_whether_it_may_have_happened() {
    let mut lone = Lone::leader();
    lone.propose("trim 0", 1);
    lone.replica.propose(Bytes::from("trim 0"), 2);
    let may_have = |(token, answer)| (token, matches!(answer, Answer::Failed(error) if error.may_have_happened()));
    assert_eq!(Vec::from_iter(lone.replica.abandon().into_iter().map(may_have)), [(2, false), (1, true)]);
    lone.propose("trim 0", 3);
    assert_eq!(lone.error(3), Some(ProposeError::Removed));
}

#[test]
fn a_command_that_a_snapshot_covers_may_have_happened() {
    let mut lone = Lone::leader();
    lone.propose("trim 0", 1);
    let later = balsa_storage::journal::base::Base { term: (TERM + 2).into(), ..base(9, voters(&[1, 2, 3])) };
    lone.step(Message { term: TERM + 2, ..snapshot(&later) });
    assert!(lone.error(1).is_some_and(|error| error.may_have_happened()));
}

#[test]
fn each_command_of_an_entry_gets_its_own_answer() {
    let mut lone = Lone::leader();
    for (token, text) in (1..).zip(["trim 0", "say b", "trim 0", "say d", "trim 0"]) {
        lone.replica.propose(Bytes::from(text), token);
    }
    lone.settle();
    lone.step(Message { index: 7, ..lone.answer(MsgAppendResponse, 2) });
    let said = |token| match lone.answered(token) {
        Some(Answer::Applied { answer, .. }) => answer.clone(),
        other => panic!("{other:?}"),
    };
    assert_eq!([1, 2, 3, 4, 5].map(said), ["", "b", "", "d", ""]);
}

#[test]
fn an_entry_takes_commands_up_to_its_bounds() {
    let sharing = |all: Vec<Commands>| {
        let mut proposals = Proposals::default();
        all.into_iter().for_each(|commands| proposals.enqueue(commands, 1));
        proposals.next_batch().unwrap().commands.len()
    };
    let (one, room) = (Commands::from(Bytes::new()), ENTRY_COALESCED_BYTES_MAX - HEADER_LEN - 2 * COMMAND_HEADER_LEN);
    assert_eq!([0, 1].map(|more| sharing(vec![Bytes::from(vec![0; room + more]).into(), one.clone()])), [2, 1]);
    assert_eq!([1, 0].map(|less| sharing(vec![empty_commands(ENTRY_COMMANDS_MAX - less), one.clone()])), [2, 1]);
    let mut builder = CommandsBuilder::default();
    builder.push(|_| ());
    assert!(builder.has_room(room) && !builder.has_room(room + 1));
}

#[test]
fn commands_take_in_an_entry_what_they_say_and_one_alone_is_never_taken_apart() {
    let like_two = Commands::from(Bytes::from_static(b"\0\0\0\0"));
    assert_eq!(like_two.iter().count(), 1);
    for commands in [like_two, empty_commands(3)] {
        let data = entry::encode(TimestampMs(1), std::slice::from_ref(&commands));
        assert_eq!(data.len(), HEADER_LEN + commands.entry_len());
        assert_eq!(entry::decode(&data).unwrap().commands.len(), commands.count() as usize);
    }
}

#[test]
fn a_payload_of_another_version_or_with_too_many_commands_does_not_decode() {
    let empty = entry::encode(TimestampMs(1), &[]);
    assert!(entry::decode(&empty).is_some());
    for at in [0, 2] {
        let mut data = empty.to_vec();
        data[at] += 1;
        assert_eq!(entry::decode(&data.into()), None);
    }
    let mut data = entry::encode(TimestampMs(1), &[empty_commands(ENTRY_COMMANDS_MAX)]).to_vec();
    data.put_u32_le(0);
    data[12] += 1;
    assert_eq!(entry::decode(&data.into()), None);
}

#[test]
fn a_command_of_a_lost_leadership_is_given_up_and_one_of_the_present_one_is_not() {
    let (mut proposals, mut answers, leader) = (Proposals::default(), Vec::new(), Some(id(1)));
    for (token, term) in [(1, 3), (2, 5)] {
        proposals.wait(LogIndex(6 + token), Term(term), vec![TokenWaiter { token, commands: 1 }], 0);
    }
    proposals.leadership_lost(1);
    proposals.expire(100, 20, Some(Term(5)), leader, &mut answers);
    assert_eq!(
        answers,
        [(1, Answer::Failed(ProposeError::LostLeadership { index: LogIndex(7), term: Term(3), leader }))]
    );
    assert_eq!(proposals.count(), 1);
}

#[test]
fn a_replica_stops_at_an_entry_of_a_later_version_and_applies_nothing_from_there_on() {
    let mut later = command(7, "append x");
    later.data = [&[2], &later.data[1..]].concat().into();
    let mut lone = Lone::follower();
    lone.step(append(vec![command(6, "append x"), later, command(8, "append x")], BASE));
    lone.replica.step(heartbeat(8)).unwrap();
    let unknown = lone.replica.take_effects().unwrap().unknown;
    assert_eq!((unknown, lone.replica.machine().tail), (Some(UnknownCommand { index: LogIndex(7), kind: 2 }), 1));
}
