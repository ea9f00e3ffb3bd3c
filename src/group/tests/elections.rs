//! When a replica campaigns, and when it must not.

use super::lone::*;
use crate::inbound::StepRejection;
use crate::log_time::ClockTrust;
use crate::replica::{ReplicaOptions, Role};
use balsa_common::ids::{GroupId, NodeId};
use raft::eraftpb::Message;
use raft::eraftpb::MessageType::*;
use std::collections::BTreeSet;

/// In which of so many ticks it asks for votes, counted from one.
fn campaigns(lone: &mut Lone, ticks: u64) -> Vec<u64> {
    let asks = |_: &u64| {
        lone.sent.clear();
        lone.ticks(1);
        !lone.sent_to(3, MsgRequestPreVote).is_empty()
    };
    (1..=ticks).filter(asks).collect()
}

#[test]
fn each_campaign_that_gets_no_answer_is_followed_by_another_timeout() {
    let ticks = campaigns(&mut Lone::new(), 300);
    let pauses: BTreeSet<u64> = ticks.windows(2).map(|pair| pair[1] - pair[0]).collect();
    assert!(pauses.len() > 3 && pauses.iter().all(|pause| (10..20).contains(pause)), "{pauses:?}");
    assert!(pauses.last() > Some(&16), "a timeout is drawn once, and not until a short one comes: {pauses:?}");
}

#[test]
fn after_a_lost_leader_it_campaigns_in_its_turn_four_times_and_then_as_usual() {
    let mut lone = Lone::follower();
    lone.ticks(8);
    lone.replica.leader_lost(NodeId(2));
    assert!(lone.replica.take_effects().is_some_and(|effects| effects.view_changed));
    let ticks = campaigns(&mut lone, 45);
    assert_eq!(ticks[..4], [4, 10, 16, 22]);
    assert!(ticks[4] >= 22 + ELECTION_TICKS);
}

#[test]
fn a_hurry_ends_when_somebody_leads_or_a_term_begins() {
    let asks_for_vote = Message { index: BASE, log_term: TERM, ..message(MsgRequestVote, 3, TERM + 1) };
    for news in [heartbeat(BASE), asks_for_vote] {
        let mut lone = Lone::follower();
        lone.replica.leader_lost(NodeId(2));
        lone.step(news);
        assert_eq!(campaigns(&mut lone, ELECTION_TICKS - 1), [0; 0]);
    }
}

#[test]
fn of_two_simultaneous_pre_votes_only_that_of_the_lower_id_leads_to_an_election() {
    for (rival, rivals_log, role) in
        [(1, BASE, Role::Follower), (3, BASE, Role::Candidate), (1, BASE - 1, Role::Candidate)]
    {
        let mut lone = Lone::open(ReplicaOptions { id: id(2), ..options() }, recovered(voters(&[1, 2, 3]))).unwrap();
        lone.until(|lone| lone.replica.role() == Role::PreCandidate);
        let from_rival = |kind| Message { to: id(2).0, ..message(kind, rival, TERM + 1) };
        lone.step(Message { index: rivals_log, log_term: TERM, ..from_rival(MsgRequestPreVote) });
        lone.step(from_rival(MsgRequestPreVoteResponse));
        assert_eq!(lone.replica.role(), role, "beside node {rival}");
        lone.until(|lone| lone.replica.role() == Role::PreCandidate);
    }
}

#[test]
fn only_the_loss_of_its_leaders_node_hurries_a_follower() {
    let mut leader = Lone::leader();
    leader.replica.leader_lost(NodeId(1));
    assert!(leader.replica.is_leader());
    let mut follower = Lone::follower();
    follower.replica.leader_lost(NodeId(3));
    assert_eq!(campaigns(&mut follower, ELECTION_TICKS - 1), [0; 0]);
}

#[test]
fn nobody_campaigns_before_its_entries_or_its_snapshot_are_durable() {
    for news in [append(vec![command(6, "trim 0")], BASE), snapshot(&base(9, voters(&[1, 2, 3])))] {
        let mut lone = Lone::follower();
        lone.ticks(5);
        lone.is_slow = true;
        lone.step(news.clone());
        assert_eq!(lone.replica.step(message(MsgTimeoutNow, 2, TERM)), Err(StepRejection::MayNotCampaign));
        lone.ticks(5 * ELECTION_TICKS);
        assert_eq!(lone.replica.role(), Role::Follower);
        lone.sync();
        assert!(lone.until(|lone| lone.replica.role() == Role::PreCandidate) <= 1);

        let mut lone = Lone::follower();
        lone.replica.step(news).unwrap();
        (0..5 * ELECTION_TICKS).for_each(|_| lone.replica.tick(lone.time, ClockTrust::Trusted));
        assert_eq!(lone.replica.role(), Role::Follower, "nor before they were handed to the disk");
    }
}

#[test]
fn the_successor_of_a_removed_leader_campaigns_as_soon_as_its_entries_are_durable() {
    let mut lone = Lone::open(options(), recovered(voters(&[1, 3, 4]))).unwrap();
    lone.step(heartbeat(BASE));
    lone.is_slow = true;
    lone.step(append(vec![command(6, "trim 0")], BASE));
    lone.step(message(MsgTimeoutNow, 2, TERM));
    lone.ticks(2);
    assert_eq!(lone.replica.role(), Role::Follower);
    lone.sync();
    lone.ticks(1);
    assert_eq!(lone.replica.role(), Role::Candidate);
}

#[test]
fn a_replica_that_may_not_lead_never_campaigns() {
    let mut lone = Lone::follower();
    lone.replica.set_may_lead(false);
    assert_eq!(campaigns(&mut lone, 10 * ELECTION_TICKS), [0; 0]);
}

#[test]
fn a_condemned_replica_campaigns_after_all_others_had_their_chance_and_hands_over_at_once() {
    let mut lone = Lone::follower();
    lone.replica.never_lead();
    lone.replica.set_may_lead(true);
    lone.ticks(3 * ELECTION_TICKS);
    lone.step(heartbeat(BASE));
    assert_eq!(campaigns(&mut lone, 5 * ELECTION_TICKS), [4 * ELECTION_TICKS - 1]);
    let mut lone = lone.elected();
    assert_eq!(lone.replica.status().transferring_to, Some(id(3)));
    lone.acknowledges(3);
    assert_eq!(lone.sent_to(3, MsgTimeoutNow).len(), 1);

    let mut slow = Lone::follower();
    slow.replica.never_lead();
    slow.is_slow = true;
    slow.step(append(vec![command(6, "trim 0")], BASE));
    slow.ticks(10 * ELECTION_TICKS);
    assert_eq!(slow.replica.role(), Role::Follower);
}

#[test]
fn nothing_leaves_while_a_new_term_or_a_vote_is_not_durable() {
    let mut lone = Lone::new();
    lone.is_slow = true;
    lone.step(Message { index: BASE, log_term: TERM, ..message(MsgRequestVote, 3, TERM) });
    assert!(lone.sent.is_empty() && lone.replica.term_and_vote.unsynced.is_some());
    lone.sync();
    lone.is_slow = true;
    lone.step(Message { reject: true, ..message(MsgRequestPreVoteResponse, 2, TERM + 1) });
    lone.sync();
    lone.is_slow = true;
    lone.step(Message { reject: true, ..message(MsgRequestPreVoteResponse, 2, TERM + 2) });
    assert!(lone.replica.term_and_vote.unsynced.is_some() && lone.effects.last().unwrap().view_changed);
}

#[test]
fn a_hurry_of_an_earlier_term_gives_way_to_a_new_one() {
    let mut lone = Lone::follower();
    lone.replica.leader_lost(NodeId(2));
    lone.step(Message { index: BASE, log_term: TERM, ..message(MsgRequestVote, 3, TERM + 1) });
    lone.replica.campaign_soon();
    assert_eq!(campaigns(&mut lone, 1), [1]);
}

#[test]
fn the_groups_of_a_lost_node_take_turns_among_the_other_voters() {
    let first_campaign = |group| {
        let options = ReplicaOptions { group: GroupId(group), ..options() };
        let mut lone = Lone::open(options, recovered(voters(&[1, 2, 3]))).unwrap();
        lone.step(heartbeat(BASE));
        lone.replica.leader_lost(NodeId(2));
        campaigns(&mut lone, 9)[0]
    };
    assert_eq!([2, 3, 4].map(first_campaign), [1, 4, 1]);
}

#[test]
fn after_the_leaders_loss_a_follower_campaigns_at_once_if_the_first_candidate_lacks_entries() {
    for (is_lost, last_of_rival, campaigns) in [(true, 5, true), (true, 6, false), (false, 5, false)] {
        let mut lone = Lone::follower();
        lone.step(append(vec![command(6, "append x")], 6));
        if is_lost {
            lone.replica.leader_lost(id(2).node());
        }
        lone.step(Message { index: last_of_rival, log_term: TERM, ..message(MsgRequestPreVote, 3, TERM + 1) });
        assert_eq!(!lone.sent_to(3, MsgRequestPreVote).is_empty(), campaigns, "{is_lost} {last_of_rival}");
    }
}
