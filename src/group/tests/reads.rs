//! A read is answered by its own confirmation alone, or fails within a bound.

use super::lone::*;
use crate::effects::{Answer, ProposeError};
use balsa_common::ids::{LogIndex, Offset};
use balsa_common::limits::READS_WAITING_MAX;
use raft::eraftpb::MessageType::*;
use raft::eraftpb::{Entry, Message};

/// The context under which a follower asked its leader last.
fn asked(lone: &Lone) -> Vec<u8> {
    lone.sent_to(2, MsgReadIndex).last().unwrap().entries[0].data.to_vec()
}

fn confirm(lone: &mut Lone, context: Vec<u8>, index: u64) {
    let entries = vec![Entry { data: context.into(), ..Entry::default() }];
    lone.step(Message { entries, index, ..lone.answer(MsgReadIndexResp, 2) });
}

#[test]
fn a_confirmation_for_another_replica_another_start_or_an_earlier_read_serves_nobody() {
    let mut lone = Lone::follower();
    lone.read(1);
    let earlier = asked(&lone);
    confirm(&mut lone, earlier.clone(), BASE);
    assert!(matches!(lone.answered(1), Some(Answer::ReadAt { .. })));
    lone.read(2);
    confirm(&mut lone, earlier, BASE);
    for at in [0, 8] {
        let mut context = asked(&lone);
        context[at] ^= 1;
        confirm(&mut lone, context, BASE);
    }
    assert_eq!(lone.answered(2), None);
}

#[test]
fn reads_that_were_asked_for_together_fail_when_the_oldest_has_waited_long_enough() {
    let mut lone = Lone::new();
    lone.read(1);
    assert!(lone.replica.has_effects(), "each turn looks whether somebody leads");
    lone.ticks(5);
    lone.read(2);
    lone.step(heartbeat(BASE));
    assert_eq!(lone.until(|lone| lone.error(1).is_some()), 2 * ELECTION_TICKS - 5);
    assert_eq!(lone.replica.held().reads, 0);
}

#[test]
fn a_read_without_a_majority_names_the_silent_members() {
    let mut lone = Lone::leader();
    lone.read(1);
    lone.heard_ticks(&[2], ELECTION_TICKS);
    lone.until(|lone| lone.error(1).is_some());
    assert!(matches!(lone.error(1), Some(ProposeError::NoQuorum { silent, .. }) if silent == [id(2), id(3)]));
}

#[test]
fn a_leader_asks_for_a_read_again_in_each_tick() {
    let mut lone = Lone::leader();
    lone.heard_ticks(&[2, 3], 1);
    lone.propose("trim 0", 1);
    [2, 3].into_iter().for_each(|node| lone.acknowledges(node));
    lone.read(2);
    lone.sent.clear();
    lone.ticks(1);
    assert!(lone.sent_to(2, MsgHeartbeat).iter().any(|beat| !beat.context.is_empty()));
}

#[test]
fn so_many_reads_wait_and_no_more() {
    let mut lone = Lone::new();
    (0..READS_WAITING_MAX).for_each(|_| lone.replica.read_index(1));
    lone.read(2);
    assert!(matches!((lone.error(1), lone.error(2)), (None, Some(ProposeError::TooManyWaiting { .. }))));
}

#[test]
fn all_reads_fail_at_a_replica_that_goes() {
    let mut lone = Lone::follower();
    lone.read(1);
    let context = asked(&lone);
    confirm(&mut lone, context, 9);
    lone.read(2);
    lone.replica.read_index(3);
    let removed = [3, 2, 1].map(|token| (token, Answer::Failed(ProposeError::Removed)));
    assert_eq!((lone.replica.abandon(), lone.replica.held().reads), (removed.into(), 0));
}

#[test]
fn a_follower_asks_again_every_four_ticks_and_an_answer_to_any_of_its_questions_serves() {
    let mut lone = Lone::follower();
    lone.step(append(vec![command(6, "append x")], 6));
    lone.read(1);
    let first = asked(&lone);
    let pauses = [2, 3].map(|times| lone.until(|lone| lone.sent_to(2, MsgReadIndex).len() == times));
    assert_eq!((pauses, asked(&lone) == first), ([4, 4], false));
    confirm(&mut lone, first, BASE);
    assert_eq!(lone.answered(1), Some(&Answer::ReadAt { index: LogIndex(6), tail: Offset(1) }));
}

#[test]
fn a_confirmed_read_waits_for_its_entry_for_two_election_timeouts() {
    let unanswered = Answer::Failed(ProposeError::NoQuorum { leader: Some(id(2)), silent: Vec::new() });
    for (ticks, expected) in [(19, Answer::ReadAt { index: LogIndex(6), tail: Offset(1) }), (20, unanswered)] {
        let mut lone = Lone::follower();
        lone.read(1);
        let context = asked(&lone);
        confirm(&mut lone, context, 6);
        for _ in 0..ticks {
            lone.step(heartbeat(BASE));
            lone.ticks(1);
        }
        lone.step(append(vec![command(6, "append x")], 6));
        assert_eq!((lone.answered(1), lone.replica.held().reads), (Some(&expected), 0));
    }
}

#[test]
fn a_read_that_has_failed_is_asked_for_no_more() {
    let mut lone = Lone::follower();
    let heard_ticks = |lone: &mut Lone, token, ticks| {
        lone.sent.clear();
        lone.read(token);
        for _ in 0..ticks {
            lone.step(heartbeat(BASE));
            lone.ticks(1);
        }
        lone.sent_to(2, MsgReadIndex).len()
    };
    assert_eq!([heard_ticks(&mut lone, 1, 20), heard_ticks(&mut lone, 2, 4)], [5, 2]);
}

#[test]
fn a_read_that_came_during_a_campaign_is_asked_for_as_soon_as_a_leader_is_known() {
    let mut lone = Lone::new();
    lone.until(|lone| !lone.sent.is_empty());
    lone.read(1);
    lone.step(heartbeat(BASE));
    assert_eq!(lone.sent_to(2, MsgReadIndex).len(), 1);
}
