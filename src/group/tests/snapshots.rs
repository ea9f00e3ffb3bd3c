//! Which snapshots a replica takes, and what is different behind one.

use super::lone::*;
use super::notes::Notes;
use crate::effects::Fetch;
use crate::machine::StateMachine;
use balsa_common::ids::{LogIndex, Term};
use balsa_storage::journal::base::Base;
use raft::eraftpb::MessageType::*;
use raft::eraftpb::{ConfState, Message, SnapshotMetadata};

fn sound() -> Base {
    base(9, voters(&[1, 2, 3]))
}

fn with_outside(base: &Base, change: impl FnOnce(&mut SnapshotMetadata)) -> Message {
    let mut message = snapshot(base);
    change(message.mut_snapshot().mut_metadata());
    message
}

fn refusal(message: Message) -> String {
    let mut lone = Lone::follower();
    let refusal = lone.replica.step(message).err().map(|refused| refused.to_string());
    lone.settle();
    assert!(refusal.is_none() || lone.replica.applied_index() == LogIndex(BASE));
    refusal.unwrap_or_default()
}

#[test]
fn a_snapshot_that_no_sound_leader_sends_is_refused() {
    let later = Notes { level: 9, ..Notes::default() }.snapshot();
    for (message, why) in [
        (with_outside(&sound(), |outside| outside.index += 1), "contents do not match its metadata"),
        (with_outside(&sound(), |outside| outside.term -= 1), "contents do not match its metadata"),
        (snapshot(&Base { term: Term::ZERO, ..sound() }), "contents do not match its metadata"),
        (with_outside(&sound(), |outside| outside.set_conf_state(voters(&[1, 2]))), "configuration"),
        (snapshot(&base(9, ConfState::default())), "configuration"),
        (snapshot(&Base { term: Term(TERM + 1), ..sound() }), "its term is higher than its sender's"),
        (snapshot(&Base { state: later, ..sound() }), "its state needs feature level 9"),
        (snapshot(&Base { state: "x".into(), ..sound() }), "it is too short"),
        (
            snapshot(&Base { index: LogIndex(BASE), term: Term(TERM - 1), ..sound() }),
            "conflicts with committed entries",
        ),
    ] {
        let refusal = refusal(message);
        assert!(refusal.contains(why), "{why}: {refusal:?}");
    }
}

#[test]
fn a_late_snapshot_is_not_looked_into() {
    let unreadable = |index| snapshot(&Base { state: "x".into(), ..base(index, voters(&[1, 2, 3])) });
    for message in [unreadable(BASE), unreadable(BASE - 1), Message { term: TERM - 1, ..unreadable(9) }] {
        assert_eq!(refusal(message), "");
    }
}

#[test]
fn a_snapshot_of_entries_that_the_log_has_only_moves_the_commit() {
    let mut lone = Lone::follower();
    lone.step(append(vec![command(6, "append x"), command(7, "append x")], BASE));
    lone.step(snapshot(&base(6, voters(&[1, 2, 3]))));
    assert_eq!((lone.replica.machine().tail, lone.last(), lone.replica.incoming.is_some()), (1, 7, false));
}

#[test]
fn a_state_that_was_read_aside_is_taken_for_its_own_snapshot_alone() {
    for (index, tail) in [(9, 77), (8, 0)] {
        let mut lone = Lone::follower();
        let aside = snapshot(&base(index, voters(&[1, 2, 3])));
        lone.replica.hold_restored(Some((&aside, Some(Notes { tail: 77, ..Notes::default() }))));
        assert_eq!(lone.replica.has_restored(&snapshot(&sound())), tail > 0);
        lone.step(snapshot(&sound()));
        assert_eq!(lone.replica.machine().tail, tail);
    }
}

#[test]
fn behind_a_snapshot_a_replica_knows_its_members_and_goes_on_with_the_log() {
    let mut lone = Lone::follower();
    lone.step(append(vec![command(6, "append x")], BASE));
    lone.step(snapshot(&base(9, voters(&[1, 2, 4]))));
    assert!(lone.effects.last().unwrap().view_changed);
    assert_eq!(lone.replica.raw_node.raft.raft_log.applied, 9);
    lone.step(append(vec![command(10, "append x")], 10));
    assert_eq!((lone.replica.machine().tail, lone.replica.held().applied_bytes), (1, 0));
    let mut lone = lone.elected();
    lone.acknowledges_through(2, 8);
    assert_eq!([3, 4].map(|node| lone.replica.is_heard(id(node))), [false, true]);
    assert_eq!(lone.replica.membership().unwrap().current, [id(1)], "nobody is known to have what the snapshot covers");
}

#[test]
fn a_snapshot_that_is_not_acknowledged_is_sent_again_after_two_election_timeouts() {
    let mut lone = Lone::leader();
    lone.step(Message { index: BASE, reject: true, reject_hint: 2, ..lone.answer(MsgAppendResponse, 3) });
    lone.heard_ticks(&[2, 3], 3);
    assert_eq!(lone.fetches(), [Fetch::Base], "it asks once");
    lone.replica.base_fetched(base(BASE, voters(&[1, 2, 3])));
    lone.while_heard(&[2, 3], |lone| lone.sent_to(3, MsgSnapshot).len() == 1);
    assert_eq!(lone.while_heard(&[2, 3], |lone| lone.sent_to(3, MsgSnapshot).len() == 2), 2 * ELECTION_TICKS);
}
