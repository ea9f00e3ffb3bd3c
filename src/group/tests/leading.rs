//! What a leader tells its members and when, and how it gives up.

use super::lone::*;
use crate::effects::Answer;
use crate::log_time::{ClockTrust, JumpNotices};
use crate::replica::ReplicaOptions;
use balsa_common::ids::{LogIndex, NodeId, TimestampMs};
use balsa_common::level::Level;
use raft::eraftpb::Message;
use raft::eraftpb::MessageType::*;

fn stamp(lone: &mut Lone, token: u64) -> u64 {
    lone.propose("trim 0", token);
    lone.acknowledges(2);
    match lone.answered(token) {
        Some(Answer::Applied { timestamp, .. }) => timestamp.0,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_leader_serves_once_its_term_has_a_commit() {
    let mut follower = Lone::follower();
    follower.step(append(vec![command(6, "trim 0")], 6));
    assert_eq!((follower.replica.serving_term(), follower.replica.commits_told()), (None, None));
    assert_eq!(Lone::new().elected().replica.serving_term(), None);
}

#[test]
fn a_commit_is_told_by_itself_only_if_no_append_has_told_it() {
    let mut lone = Lone::leader();
    lone.acknowledges(3);
    lone.propose("trim 0", 1);
    lone.acknowledges(2);
    assert_eq!(lone.replica.commits_told(), Some(LogIndex(6)));
    lone.propose("trim 0", 2);
    lone.acknowledges(2);
    lone.sent.clear();
    lone.replica.send_commit_notices(LogIndex(6));
    lone.settle();
    assert!(lone.sent.is_empty(), "the moment began before the last append");
    lone.replica.send_commit_notices(LogIndex(7));
    lone.settle();
    assert_eq!((lone.sent_to(2, MsgAppend)[0].commit, lone.replica.commits_told()), (8, None));
}

#[test]
fn of_large_appends_fewer_are_in_flight_and_of_small_ones_more_again() {
    let options = ReplicaOptions { inflight_bytes: 60_000, ..options() };
    let mut lone = Lone::open(options, recovered(voters(&[1, 2, 3]))).unwrap().elected().serving();
    let mut in_flight = |text: &str| {
        (0..20).for_each(|token| lone.propose(text, token));
        let count = lone.replica.held().inflight_messages;
        (0..3).for_each(|_| lone.acknowledges(2));
        count
    };
    assert_eq!(in_flight(&format!("append {}", "x".repeat(9_900))), 6);
    assert!((7..=20).contains(&in_flight("trim 0")));
    assert_eq!([(); 3].map(|()| in_flight("trim 0"))[2], 20);
}

#[test]
fn a_leader_that_may_not_lead_hands_over_to_a_member_that_it_hears_and_stops_in_any_case() {
    let mut lone = Lone::leader();
    lone.heard_ticks(&[3], ELECTION_TICKS + 1);
    lone.replica.set_may_lead(false);
    assert_eq!(lone.replica.status().transferring_to, Some(id(3)), "replica 2 has more, and is silent");
    lone.heard_ticks(&[3], 5);
    lone.replica.set_may_lead(false);
    assert_eq!(lone.while_heard(&[3], |lone| !lone.replica.is_leader()), ELECTION_TICKS - 5);
    assert!(lone.effects.last().unwrap().view_changed);
}

#[test]
fn a_leader_that_may_lead_again_in_time_leads_on() {
    let mut lone = Lone::leader();
    lone.replica.set_may_lead(false);
    lone.heard_ticks(&[2], 5);
    lone.replica.set_may_lead(true);
    assert_eq!(lone.replica.status().transferring_to, None, "it takes commands at once");
    lone.heard_ticks(&[2], 3 * ELECTION_TICKS);
    assert!(lone.replica.is_leader());
}

#[test]
fn a_follower_that_may_not_lead_stays_with_its_leader() {
    let mut lone = Lone::open(options(), recovered(voters(&[1]))).unwrap();
    lone.step(heartbeat(BASE));
    lone.replica.set_may_lead(false);
    assert_eq!(lone.replica.leader(), Some(id(2)));
}

#[test]
fn a_leader_counts_silence_from_its_election_and_a_follower_minds_its_leader_alone() {
    let mut lone = Lone::leader();
    lone.heard_ticks(&[2], ELECTION_TICKS);
    let silences = |lone: &Lone| [2, 3].map(|node| lone.replica.silent_ticks(id(node).0));
    assert!(silences(&lone) == [Some(0), Some(ELECTION_TICKS)] && lone.replica.is_heard(id(3)));
    lone.ticks(1);
    assert!(!lone.replica.is_heard(id(3)));
    lone.step(Message { term: TERM + 2, ..heartbeat(BASE) });
    assert_eq!(silences(&lone), [Some(0), None]);
    lone.replica.leader_lost(NodeId(2));
    assert_eq!(silences(&lone), [Some(0), None], "it still knows when it heard it last");
}

#[test]
fn each_leadership_may_catch_up_with_the_clock_once() {
    let mut lone = Lone::leader();
    let first = stamp(&mut lone, 1);
    lone.time = TimestampMs(90_000);
    lone.heard_ticks(&[2], 1);
    assert!(stamp(&mut lone, 2) < first + 1_000);
    lone.step(Message { term: TERM + 2, ..heartbeat(BASE) });
    let mut lone = lone.elected().serving();
    assert_eq!(stamp(&mut lone, 3), lone.time.0);
}

#[test]
fn a_leader_whose_clock_is_behind_stamps_no_earlier_than_what_it_applied_or_installed() {
    let late = raft::eraftpb::Entry { index: 6, ..command(90_000, "trim 0") };
    let base = balsa_storage::journal::base::Base { timestamp: TimestampMs(90_000), ..base(9, voters(&[1, 2, 3])) };
    for news in [append(vec![late], 6), snapshot(&base)] {
        let mut lone = Lone::follower();
        lone.step(news);
        assert_eq!(lone.replica.time.stamp(), TimestampMs(90_000));
    }
}

#[test]
fn a_jump_is_told_once_and_only_where_all_programs_understand_it() {
    for (jumps, told) in [(JumpNotices::Yes(balsa_common::level::Level::NEWEST), 1), (JumpNotices::No, 0)] {
        let mut lone = Lone::leader();
        lone.replica.set_jumps(jumps);
        stamp(&mut lone, 1);
        lone.replica.check_clock(TimestampMs(90_000), ClockTrust::Steady);
        assert_eq!([stamp(&mut lone, 2), stamp(&mut lone, 3)], [90_000; 2]);
        assert_eq!((lone.replica.machine().jumps, lone.last()), (told, 9 + told));
    }
}

#[test]
fn an_upgrade_is_proposed_once_ahead_of_other_commands_and_only_at_its_level() {
    let mut lone = Lone::leader();
    lone.propose("level 2", 1);
    lone.acknowledges(2);
    for notices in [JumpNotices::Unclear, JumpNotices::Yes(Level(Level::NEWEST.0 - 1))] {
        lone.replica.set_jumps(notices);
        stamp(&mut lone, 2);
        assert_eq!(lone.replica.machine().level, 2);
    }

    let before = lone.last();
    lone.replica.set_jumps(JumpNotices::Yes(Level::NEWEST));
    lone.heard_ticks(&[2], 3);
    assert_eq!(lone.last(), before, "an idle group writes nothing");
    lone.propose("trim 0", 3);
    lone.propose("trim 0", 4);
    assert_eq!(lone.last(), before + 3);
    lone.acknowledges_through(2, before + 1);
    assert_eq!(lone.replica.machine().level, 3);
    assert!(lone.answered(3).is_none());
}

#[test]
fn while_it_is_unclear_who_understands_jumps_the_logs_time_follows_a_sound_clock() {
    let mut lone = Lone::leader();
    lone.replica.set_jumps(JumpNotices::Unclear);
    assert_eq!(stamp(&mut lone, 1), lone.time.0);
    lone.heard_ticks(&[2], 1);
    assert_eq!(stamp(&mut lone, 2), lone.time.0);
}

#[test]
fn lags_are_told_in_the_order_of_the_nodes() {
    let members = raft::eraftpb::ConfState::from((ids(&[1, 2, 3]), ids(&[4, 5, 6, 7])));
    let lone = Lone::open(options(), recovered(members)).unwrap().elected().serving();
    assert!(lone.replica.lags().unwrap().iter().map(|(node, _)| node.0).eq(1..=7));
}

#[test]
fn a_leader_that_retires_and_hears_nobody_does_not_choose_itself() {
    let mut lone = Lone::leader();
    lone.propose("trim 0", 1);
    lone.until(|lone| !lone.replica.is_heard(id(2)) && !lone.replica.is_heard(id(3)) || !lone.replica.is_leader());
    assert_eq!(lone.replica.best_successor().filter(|successor| *successor == id(1)), None);
}

#[test]
fn four_appends_are_in_flight_however_large_they_are() {
    let options = ReplicaOptions { inflight_bytes: 1, ..options() };
    let mut lone = Lone::open(options, recovered(voters(&[1, 2, 3]))).unwrap().elected().serving();
    (0..9).for_each(|token| lone.propose("trim 0", token));
    assert_eq!(lone.replica.held().inflight_messages, 4);
}

#[test]
fn a_status_tells_each_index_of_the_log_and_how_far_each_member_is() {
    let mut lone = Lone::leader();
    lone.heard_ticks(&[2], 3);
    lone.propose("trim 0", 1);
    lone.acknowledges(2);
    lone.propose("trim 0", 2);
    lone.is_slow = true;
    lone.propose("trim 0", 3);
    lone.read(4);
    let status = lone.replica.status();
    assert_eq!((status.id, status.leader, status.term.0), (id(1), Some(id(1)), TERM + 1));
    assert_eq!(
        [status.first, status.applied, status.commit, status.durable, status.last].map(|it| it.0),
        [6, 7, 7, 8, 9]
    );
    assert_eq!((status.proposals_waiting, status.reads_waiting, status.uncommitted_bytes), (2, 1, 2 * 26));
    assert!(status.committed_in_term && status.may_lead && !status.joint && status.transferring_to.is_none());
    let members = status.members.iter().map(|it| (it.id, it.voter, it.matched.unwrap().0, it.silent_ticks));
    assert_eq!(Vec::from_iter(members), [(id(1), true, 8, None), (id(2), true, 7, Some(0)), (id(3), true, 0, Some(3))]);
}

/// Raft 0.7 adds entries to an empty append that waits to be sent, whatever stands before them.
#[test]
fn the_first_entry_of_a_term_goes_out_behind_a_rejection_with_the_term_of_the_entry_before() {
    let mut lone = Lone::leader();
    lone.acknowledges_through(3, BASE);
    lone.sent.clear();
    lone.replica.step(lone.answer(MsgHeartbeatResponse, 3)).unwrap();
    lone.step(Message {
        reject: true,
        index: 6,
        reject_hint: BASE,
        log_term: TERM,
        ..lone.answer(MsgAppendResponse, 3)
    });
    let sent = lone.sent_to(3, MsgAppend).into_iter().map(|sent| (sent.index, sent.log_term, sent.entries.len()));
    assert_eq!(Vec::from_iter(sent), [(BASE, TERM, 1)]);
}

#[test]
fn a_follower_knows_nothing_of_how_far_the_others_are() {
    let follower = Lone::follower().replica;
    assert_eq!((follower.lags(), follower.fed_nodes().count(), follower.membership()), (None, 0, None));
    assert!(follower.status().members.iter().all(|it| (it.matched, it.next, it.needs_snapshot) == (None, None, false)));
    assert!(Lone::leader().replica.status().members.iter().all(|it| it.next.is_some() && !it.needs_snapshot));
}

#[test]
fn a_heartbeat_that_is_due_goes_out_beside_an_append_to_another_member() {
    let mut lone = Lone::leader();
    lone.heard_ticks(&[2], 1);
    lone.replica.step(lone.answer(MsgHeartbeatResponse, 3)).unwrap();
    lone.sent.clear();
    lone.ticks(1);
    assert_eq!([lone.sent_to(3, MsgAppend).len(), lone.sent_to(2, MsgHeartbeat).len()], [1, 1]);
}

#[test]
fn a_member_that_asks_for_votes_gets_a_heartbeat_with_the_next_tick() {
    for asks in [false, true] {
        let mut lone = Lone::leader();
        lone.acknowledges(3);
        if asks {
            lone.step(Message { index: 6, log_term: TERM + 1, ..message(MsgRequestPreVote, 2, TERM + 2) });
        }
        lone.ticks(1);
        assert_eq!(lone.sent_to(2, MsgHeartbeat).len(), usize::from(asks));
    }
}

#[test]
fn a_follower_is_spare_from_a_commit_or_read_without_it_until_one_with_it_or_the_next_tick() {
    let mut lone = Lone::leader();
    for (needed, spare) in [(3, 2), (2, 3)] {
        lone.propose("append x", needed.into());
        lone.acknowledges(needed);
        lone.acknowledges(spare);
        assert_eq!(Vec::from_iter(lone.replica.contacts.spares()), ids(&[spare]));
    }
    lone.read(9);
    let context = lone.sent_to(3, MsgHeartbeat).last().unwrap().context.clone();
    lone.step(Message { context, ..lone.answer(MsgHeartbeatResponse, 3) });
    assert_eq!(Vec::from_iter(lone.replica.contacts.spares()), ids(&[2]));
    lone.ticks(1);
    assert_eq!(Vec::from_iter(lone.replica.contacts.spares()), ids(&[]));
}

#[test]
fn lost_appends_are_probed_for_at_the_next_heartbeat_although_a_large_one_has_shrunk_the_window() {
    let mut lone = Lone::leader();
    (0..50).for_each(|token| lone.propose("append x", token));
    lone.propose(&format!("append {}", "x".repeat(1_000_000)), 50);
    lone.sent.clear();
    lone.step(lone.answer(MsgHeartbeatResponse, 2));
    assert_eq!(lone.sent_to(2, MsgAppend).len(), 1);
}
