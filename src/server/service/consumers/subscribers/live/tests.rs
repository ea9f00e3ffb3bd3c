//! The session timeout and the rebalance timeout of a subscriber.

use super::{Event, LiveGroup};
use balsa_common::ids::{LogIndex, Term, TimestampMs, TopicId};
use balsa_group::machine::{EntryStamp, StateMachine};
use balsa_state::consumers::{
    ConsumersCommand, ConsumersMachine, Ownership, Subscriber, SubscriberChange, Subscribers,
};

/// A group whose only member, `a`, has a rebalance timeout of 30 ms.
fn group(epoch: u32, is_revoking: bool) -> Subscribers {
    let partitions = [((TopicId([7; 16]), 0), Ownership { since: 1, is_revoking })].into();
    let member = Box::new(Subscriber { epoch, rebalance_ms: 30, partitions, ..Default::default() });
    let change = SubscriberChange::Set { id: "a".into(), replaces: "a".into(), member };
    let mut machine = ConsumersMachine::default();
    let place = EntryStamp { index: LogIndex(1), term: Term(1), timestamp: TimestampMs(1) };
    machine.apply(place, &ConsumersCommand::Subscriber { group: "g".into(), change }.encode());
    let consumers = machine.view();
    consumers.group("g").unwrap().subscribers.clone()
}

#[test]
fn a_silent_member_expires_after_a_full_session_and_its_removal_recurs() {
    let (mut live, group) = (LiveGroup::default(), group(1, false));
    assert!(live.expire(&group, 100, 500).is_empty(), "a new coordinator restarts the session");
    assert!(live.expire(&group, 100, 600).is_empty());
    live.session(&"a".into(), 600).heard_ms = 600;
    assert!(live.expire(&group, 100, 700).is_empty());
    for now in [701, 702] {
        let removals = live.expire(&group, 100, now);
        assert!(matches!(removals[..], [(SubscriberChange::Remove { version: 1, .. }, Event::FellSilent(_, 100))]));
    }
    assert_eq!(live.sessions["a"].expired, Some(1));
    live.restart_session(&"a".into(), 703);
    assert!(live.expire(&group, 100, 703).is_empty());
    assert!(live.expire(&Subscribers::default(), 100, 704).is_empty() && live.sessions.is_empty());
}

#[test]
fn each_revocation_has_its_own_rebalance_timeout() {
    let mut live = LiveGroup::default();
    for (now, epoch, is_revoking) in [(10, 2, true), (50, 2, false), (60, 3, true), (99, 4, true), (129, 4, true)] {
        assert!(live.expire(&group(epoch, is_revoking), 1_000, now).is_empty(), "at {now} ms");
    }
    assert!(matches!(live.expire(&group(4, true), 1_000, 130)[..], [(_, Event::WasLate(_))]));
}

#[test]
fn a_lowered_timeout_expires_no_member_before_its_heartbeat_is_due() {
    let (mut live, group) = (LiveGroup::default(), group(1, false));
    live.session(group.iter().next().unwrap().0, 0).interval_ms = 300;
    assert!(live.expire(&group, 100, 400).is_empty());
    assert_eq!(live.expire(&group, 100, 401).len(), 1);
}

#[test]
fn a_member_that_has_not_arrived_is_not_late_with_a_revocation_that_it_may_not_know_of() {
    let (mut live, group) = (LiveGroup::default(), group(2, true));
    assert!(live.expire(&group, 1_000, 0).is_empty());
    live.excuse_until(500);
    assert!(live.expire(&group, 1_000, 530).is_empty());
    assert!(matches!(live.expire(&group, 1_000, 531)[..], [(_, Event::WasLate(_))]));
}
