//! A replica rests only with nothing left to do, and whatever concerns it wakes it.

use super::lone::*;
use crate::membership::MemberChange;
use balsa_common::ids::NodeId;
use raft::eraftpb::Message;
use raft::eraftpb::MessageType::*;

/// Both followers have all there is, and know that it is committed.
fn idle() -> Lone {
    let mut lone = Lone::leader();
    [2, 3].into_iter().for_each(|node| lone.acknowledges(node));
    assert!(lone.replica.is_idle());
    lone
}

fn resting() -> Lone {
    let mut lone = idle();
    lone.heard_ticks(&[2, 3], 3);
    lone.ticks(3);
    lone.replica.quiesce();
    lone.settle();
    lone
}

fn go_to_rest(commit: u64) -> Message {
    Message { context: b"sleep".as_slice().into(), ..heartbeat(commit) }
}

#[test]
fn a_leader_is_not_idle_while_anything_is_open() {
    let events: [fn(&mut Lone); 5] = [
        |lone| lone.read(1),
        |lone| lone.replica.propose(bytes::Bytes::from("trim 0"), 1),
        |lone| lone.replica.transfer_leader(NodeId(2)).unwrap(),
        |lone| lone.replica.may_lead = false,
        |lone| lone.replica.step_down(),
    ];
    for (number, event) in events.into_iter().enumerate() {
        let mut lone = idle();
        event(&mut lone);
        assert!(!lone.replica.is_idle(), "event {number}");
    }
    let mut lone = Lone::leader();
    lone.acknowledges(3);
    assert!(!lone.replica.is_idle(), "replica 2 does not know the commit");
    assert!(!resting().replica.may_quiesce(0));
}

#[test]
fn whatever_concerns_a_leader_wakes_it() {
    let events: [fn(&mut Lone); 8] = [
        |lone| lone.read(1),
        |lone| lone.propose("trim 0", 1),
        |lone| lone.replica.transfer_leader(NodeId(2)).unwrap(),
        |lone| lone.replica.set_may_lead(false),
        |lone| lone.replica.campaign_soon(),
        |lone| _ = lone.change(&[MemberChange::AddLearner(id(4))]),
        |lone| lone.step(lone.answer(MsgAppendResponse, 2)),
        |lone| lone.step(message(MsgRequestPreVote, 2, TERM + 2)),
    ];
    for (number, event) in events.into_iter().enumerate() {
        let mut lone = resting();
        event(&mut lone);
        assert!(!lone.replica.is_quiescent(), "event {number}");
    }
}

#[test]
fn a_quiet_time_is_nobodys_silence_and_ends_with_a_heartbeat_to_all() {
    let mut lone = resting();
    assert_eq!(lone.replica.silent_ticks(id(3).0), Some(0));
    lone.replica.wake();
    assert_eq!(lone.replica.silent_ticks(id(3).0), Some(0));
    let mut lone = idle();
    lone.heard_ticks(&[2, 3], 2);
    lone.replica.quiesce();
    lone.settle();
    lone.replica.wake();
    lone.sent.clear();
    lone.ticks(1);
    assert_eq!([2, 3].map(|node| lone.sent_to(node, MsgHeartbeat).len()), [1, 1]);
}

#[test]
fn a_follower_that_asks_for_a_heartbeat_does_not_keep_its_group_awake() {
    let mut lone = idle();
    lone.heard_ticks(&[2, 3], 5);
    lone.step(lone.answer(MsgAppendResponse, 2));
    assert!(lone.replica.may_quiesce(5));
    lone.step(Message { reject: true, ..lone.answer(MsgAppendResponse, 2) });
    assert!(!lone.replica.may_quiesce(1));
}

#[test]
fn a_follower_asks_a_silent_leader_after_half_an_election_timeout() {
    let mut lone = Lone::follower();
    assert_eq!(lone.until(|lone| !lone.sent_to(2, MsgAppendResponse).is_empty()), ELECTION_TICKS / 2);
}

#[test]
fn a_follower_rests_with_its_own_leader_if_nothing_is_left_to_do() {
    let rests = |before: fn(&mut Lone), last: Message| {
        let mut lone = Lone::follower();
        before(&mut lone);
        lone.step(last);
        lone.replica.is_quiescent()
    };
    assert!(rests(|_| (), go_to_rest(BASE)));
    assert!(!rests(|_| (), Message { term: TERM - 1, ..go_to_rest(BASE) }), "a deposed leader says it");
    assert!(!rests(|lone| lone.read(1), go_to_rest(BASE)));
    let unsynced_entry = |lone: &mut Lone| {
        lone.is_slow = true;
        lone.step(append(vec![command(6, "trim 0")], BASE));
    };
    assert!(!rests(unsynced_entry, go_to_rest(6)));
    let unsynced_snapshot = |lone: &mut Lone| {
        lone.is_slow = true;
        lone.step(snapshot(&base(9, voters(&[1, 2, 3]))));
    };
    assert!(!rests(unsynced_snapshot, go_to_rest(9)));
    let unsynced_term = |lone: &mut Lone| {
        lone.is_slow = true;
        lone.step(Message { term: TERM + 1, ..heartbeat(BASE) });
    };
    assert!(!rests(unsynced_term, Message { term: TERM + 1, ..go_to_rest(BASE) }));
    assert!(!rests(|lone| lone.step(append(vec![command(6, "trim 0")], BASE)), go_to_rest(6)), "it is not applied");
    assert!(!rests(|lone| lone.step(append(vec![change(6, &[MemberChange::Remove(id(1))])], 6)), go_to_rest(6)));
}

#[test]
fn a_resting_leader_that_is_answered_from_a_later_term_leads_no_more() {
    let mut lone = resting();
    lone.step(lone.answer(MsgHeartbeatResponse, 2));
    assert!(lone.replica.is_quiescent() && lone.replica.is_leader());
    lone.step(message(MsgHeartbeatResponse, 2, TERM + 2));
    assert!(!lone.replica.is_leader());
}
