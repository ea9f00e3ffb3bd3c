//! Which messages are refused, and which are merely late.

use super::lone::*;
use crate::inbound::{self, StepRejection};
use crate::replica::Role;
use balsa_common::ids::{NodeId, ReplicaId};
use balsa_common::limits::{ENTRY_BYTES_MAX, RAFT_MESSAGE_BYTES_MAX};
use raft::eraftpb::MessageType::*;
use raft::eraftpb::{Entry, EntryType, Message};

/// Why a message is refused, in words; empty if it is taken.
fn refusal(lone: &Lone, message: Message) -> String {
    inbound::check(&lone.replica.raw_node.raft, &message).err().map(|refused| refused.to_string()).unwrap_or_default()
}

#[track_caller]
fn assert_refused(lone: &Lone, message: Message, why: &str) {
    let refusal = refusal(lone, message);
    assert!(refusal.contains(why), "{refusal:?}");
}

#[test]
fn a_second_leader_of_a_term_is_refused_and_one_of_another_term_is_not() {
    let (follower, leader) = (Lone::follower(), Lone::leader());
    for message in [append(Vec::new(), BASE), heartbeat(BASE), snapshot(&base(9, voters(&[1, 2, 3])))] {
        let from_third = |term| Message { from: id(3).0, term, ..message.clone() };
        assert_refused(&follower, from_third(TERM), "claims to lead term 7, which replica 2.1 leads");
        assert_refused(&leader, from_third(TERM + 1), "claims to lead term 8, which replica 1.1 leads");
        assert_eq!([TERM - 1, TERM + 1].map(|term| refusal(&follower, from_third(term))), ["", ""]);
    }
}

#[test]
fn nobody_of_this_term_speaks_of_entries_as_agreed_that_this_log_lacks() {
    let (follower, leader) = (Lone::follower(), Lone::leader());
    assert_refused(&follower, heartbeat(BASE + 1), "the log ends at 5");
    assert_eq!(refusal(&follower, Message { term: TERM - 1, ..heartbeat(99) }), "", "a deposed leader had more");
    for beyond in [Message { index: 7, ..Message::default() }, Message { commit: 7, ..Message::default() }] {
        let answer =
            |term| Message { index: beyond.index, commit: beyond.commit, ..message(MsgAppendResponse, 2, term) };
        assert_refused(&leader, answer(TERM + 1), "the log ends at 6");
        assert_eq!(
            [refusal(&leader, answer(TERM)), refusal(&follower, answer(TERM))],
            ["", ""],
            "to another leadership"
        );
    }
    assert_eq!(refusal(&leader, Message { index: 7, reject: true, ..leader.answer(MsgAppendResponse, 2) }), "");
}

#[test]
fn a_leader_that_lacks_a_committed_entry_is_refused_unless_it_is_deposed() {
    let follower = Lone::follower();
    let of_another_history = |term| Message { from: id(3).0, term, log_term: TERM - 1, ..append(Vec::new(), BASE) };
    assert_refused(&follower, of_another_history(TERM + 1), "entry 5 differs from the one");
    assert_eq!(refusal(&follower, of_another_history(TERM - 1)), "");
    assert_eq!(refusal(&follower, Message { index: BASE + 1, ..of_another_history(TERM + 1) }), "", "not committed");
}

#[test]
fn fields_that_no_peer_sets_are_refused() {
    let (lone, sound) = (Lone::follower(), heartbeat(BASE));
    assert_refused(&lone, Message { from: 0, ..sound.clone() }, "reached replica 1.1");
    assert_refused(&lone, Message { request_snapshot: 1, ..sound.clone() }, "snapshot requests are not supported");
    assert_refused(&lone, Message { entries: vec![Entry::default()], ..sound.clone() }, "entries");
    assert_refused(&lone, Message { context: vec![0; 25].into(), ..sound.clone() }, "context");
    assert_refused(
        &lone,
        Message { entries: vec![Entry::default()], ..lone.answer(MsgReadIndexResp, 2) },
        "one context",
    );
    assert_refused(&lone, Message { term: TERM + (1 << 32) + 1, ..sound.clone() }, "implausibly far ahead");
    assert_eq!(refusal(&lone, Message { term: TERM + (1 << 32), index: 1 << 62, ..sound }), "");
    let at = |index| snapshot(&base(index, voters(&[1, 2, 3])));
    assert_eq!([1 << 62, (1 << 62) + 1].map(|index| refusal(&lone, at(index)).is_empty()), [true, false]);
    assert_eq!(refusal(&lone, message(MsgTimeoutNow, 3, TERM - 1)), "", "it is late, and Raft drops it");
}

#[test]
fn entries_are_refused_beyond_their_bounds_and_of_kinds_that_no_leader_makes() {
    let (lone, sound) = (Lone::follower(), command(6, "trim 0"));
    let of_size = |sizes: &[usize]| {
        let entry = |(index, size): (u64, &usize)| Entry { index, data: vec![0; *size].into(), ..sound.clone() };
        append((6..).zip(sizes).map(entry).collect(), BASE)
    };
    assert_eq!(refusal(&lone, of_size(&[RAFT_MESSAGE_BYTES_MAX as usize, ENTRY_BYTES_MAX])), "");
    assert_refused(&lone, of_size(&[RAFT_MESSAGE_BYTES_MAX as usize, ENTRY_BYTES_MAX, 1]), "the limit is");
    assert_refused(&lone, of_size(&[ENTRY_BYTES_MAX + 1]), "entry");
    assert_refused(&lone, append(vec![Entry { context: vec![1].into(), ..sound.clone() }], BASE), "entry");
    let no_change = Entry { entry_type: EntryType::EntryConfChangeV2.into(), data: vec![0xff].into(), ..sound };
    assert_refused(&lone, append(vec![no_change], BASE), "invalid entry type");
    assert!(!inbound::brings_entries(&append(Vec::new(), BASE)), "it tells of a commit also on a full disk");
}

#[test]
fn a_message_for_another_replica_is_ordinary_only_if_that_one_was_on_this_node() {
    let earlier = ReplicaId::new(NodeId(1), 9);
    let is_ordinary = |(from, to)| StepRejection::Misdirected { from, to, me: id(1) }.is_ordinary();
    assert_eq!([(id(2), earlier), (id(2), id(3)), (earlier, id(1))].map(is_ordinary), [true, false, false]);
}

#[test]
fn a_pre_vote_counts_only_for_the_term_that_it_was_granted_for() {
    let mut lone = Lone::new();
    lone.until(|lone| lone.replica.role() == Role::PreCandidate);
    lone.step(message(MsgRequestPreVoteResponse, 2, TERM));
    assert_eq!(lone.replica.role(), Role::PreCandidate);
    lone.step(Message { reject: true, ..message(MsgRequestPreVoteResponse, 2, TERM + 5) });
    assert_eq!(
        (lone.replica.role(), lone.replica.term().0),
        (Role::Follower, TERM + 5),
        "a refusal tells of a later one"
    );
}

#[test]
fn a_late_rejection_never_leads_below_what_a_follower_has_acknowledged() {
    let mut lone = Lone::leader();
    (1..=3).for_each(|token| lone.propose("trim 0", token));
    lone.acknowledges_through(2, 7);
    let raft = &lone.replica.raw_node.raft;
    let rejection = |from, term, index, reject_hint| Message {
        index,
        reject_hint,
        reject: true,
        log_term: TERM,
        ..message(MsgAppendResponse, from, term)
    };
    let repaired = |message| inbound::repair(raft, message).map(|message| (message.reject_hint, message.log_term));
    assert_eq!(repaired(rejection(2, TERM + 1, 7, 3)), None);
    assert_eq!(repaired(rejection(2, TERM + 1, 8, 3)), Some((7, 0)));
    assert_eq!(repaired(rejection(2, TERM + 1, 8, 7)), Some((7, TERM)));
    assert_eq!(repaired(rejection(3, TERM + 1, 0, 0)), Some((0, TERM)), "it has acknowledged nothing");
    assert_eq!(repaired(rejection(2, TERM + 2, 7, 3)), Some((3, TERM)), "it tells of a later term");
    assert_eq!(repaired(Message { reject: false, ..rejection(2, TERM + 1, 7, 3) }), Some((3, TERM)));
}

#[test]
fn each_number_of_a_message_is_refused_beyond_any_log() {
    let (lone, sound, far) = (Lone::follower(), message(MsgRequestVote, 3, TERM), (1 << 62) + 1);
    for message in [
        Message { term: far, ..sound.clone() },
        Message { log_term: far, ..sound.clone() },
        Message { index: far, ..sound.clone() },
        Message { commit: far, ..sound.clone() },
        Message { reject_hint: far, ..sound.clone() },
        Message { commit_term: far, ..sound },
    ] {
        assert_refused(&lone, message, "an index or term is out of range");
    }
}
