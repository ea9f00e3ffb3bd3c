//! What a replica makes of what its journal recovered.

use super::lone::*;
use crate::replica::{ReplicaError, Role};
use crate::terms::TermRuns;
use balsa_common::ids::{LogIndex, Term, TimestampMs};
use balsa_common::level::Level;
use balsa_common::limits::NODES_MAX;
use balsa_storage::journal::RecoveredGroup;
use raft::eraftpb::MessageType::{MsgRequestVote, MsgRequestVoteResponse};
use raft::eraftpb::{ConfState, Entry, Message};

fn opened(change: impl FnOnce(&mut RecoveredGroup)) -> Result<Lone, ReplicaError> {
    let mut recovered = recovered(voters(&[1, 2, 3]));
    change(&mut recovered);
    Lone::open(options(), recovered)
}

#[test]
fn a_replica_does_not_start_from_what_contradicts_itself() {
    let refused = |change: fn(&mut RecoveredGroup)| opened(change).err().expect("it is refused").to_string();
    assert!(refused(|it| it.base.term = Term(TERM - 1)).ends_with("unusable: base"));
    assert!(refused(|it| it.base.index = LogIndex::ZERO).ends_with("unusable: base"));
    assert!(refused(|it| it.base.conf_state.voters.clear()).ends_with("configuration"));
    assert_eq!(refused(|it| it.hard_state.commit += 1), "commit is 6, but the log ends at 5");
    assert_eq!(refused(|it| it.entries = vec![command(7, "trim 0")]), "entry 7 follows entry 5");
    assert!(refused(|it| it.entries = vec![Entry { term: 6, ..command(6, "trim 0") }]).ends_with("terms of entries"));
    assert!(refused(|it| it.entries = vec![Entry { term: 8, ..command(6, "trim 0") }]).ends_with("a vote may be lost"));
}

#[test]
fn kept_terms_ascend_with_their_indexes() {
    let is_sound = |runs: &[(u64, u64)]| {
        TermRuns::from_runs(&Vec::from_iter(runs.iter().map(|run| (LogIndex(run.0), Term(run.1)))), LogIndex(9))
            .is_some()
    };
    assert!(is_sound(&[(2, 1), (4, 1), (6, 2)]));
    assert!(!is_sound(&[(2, 1), (2, 2)]) && !is_sound(&[(4, 1), (2, 2)]) && !is_sound(&[(2, 2), (4, 1)]));
}

#[test]
fn a_vote_in_the_term_of_the_base_is_not_given_again() {
    let mut lone = opened(|it| it.hard_state.vote = id(2).0).unwrap();
    lone.step(Message { index: BASE, log_term: TERM, ..message(MsgRequestVote, 3, TERM) });
    assert!(lone.sent_to(3, MsgRequestVoteResponse)[0].reject);
}

#[test]
fn the_logs_time_goes_on_from_its_newest_stamp_whether_that_was_applied_or_not() {
    for (of_base, of_entry) in [(90_000, 5), (5, 90_000)] {
        let lone = opened(|it| {
            it.base.timestamp = TimestampMs(of_base);
            it.entries = vec![Entry { index: 6, ..command(of_entry, "trim 0") }];
        });
        assert_eq!(lone.unwrap().replica.time.stamp(), TimestampMs(90_000));
    }
}

#[test]
fn only_a_voter_that_is_alone_campaigns_at_once() {
    let leaving = ConfState { voters_outgoing: ids(&[1, 2]), ..voters(&[1]) };
    for (conf_state, role) in [(voters(&[1]), Role::Leader), (leaving, Role::Follower)] {
        let mut lone = Lone::open(options(), recovered(conf_state)).unwrap();
        lone.ticks(1);
        assert_eq!(lone.replica.role(), role);
        assert_eq!(lone.replica.commits_told(), None, "there is nobody to tell");
    }
}

#[test]
fn a_leader_may_hang_for_five_ticks_before_a_heartbeat_and_lead_on() {
    let timing = |ticks| {
        let mut options = options();
        options.set_election_ticks(ticks);
        (options.election_ticks, options.heartbeat_ticks)
    };
    assert_eq!([4, 7, 20].map(timing), [(4, 1), (7, 2), (20, 3)]);
}

#[test]
fn a_state_that_must_not_go_back_has_each_commit_written_once() {
    for (text, written) in [("keep 0", BASE), ("keep 1", 7)] {
        let mut lone = Lone::follower();
        lone.step(append(vec![command(6, text), command(7, "trim 0")], BASE));
        lone.is_slow = true;
        lone.step(heartbeat(7));
        assert_eq!(lone.written_commit(), Some(written));
        let turns = lone.effects.len();
        lone.sync();
        assert_eq!(lone.replica.durable_commit(), written);
        assert_eq!(lone.effects[turns..].iter().any(|it| it.view_changed), written > BASE, "others learn of it");
        lone.effects.clear();
        lone.step(heartbeat(7));
        assert_eq!((lone.written_commit(), lone.replica.durable_commit()), (None, written));
    }
}

#[test]
fn the_usual_timing_and_bounds_are_those_of_the_manual_and_raft_is_told_them() {
    let usual = options();
    assert_eq!((usual.tick_ms, usual.election_ticks, usual.heartbeat_ticks), (50, 10, 2));
    assert_eq!(
        [usual.inflight_bytes, usual.pipeline_bytes, usual.log_cache_bytes_max as u64],
        [16 << 20, 4 << 20, 2 << 20]
    );
    assert_eq!((usual.members_max, usual.level), (NODES_MAX, Level::NEWEST));
    let raft = usual.raft_config(LogIndex(9));
    assert_eq!((raft.id, raft.applied, raft.election_tick, raft.heartbeat_tick), (id(1).0, 9, 10, 9));
    assert_eq!((raft.max_size_per_msg, raft.max_inflight_msgs), (1 << 20, 256));
    assert_eq!((raft.max_uncommitted_size, raft.max_committed_size_per_ready), (32 << 20, 4 << 20));
    assert!(raft.check_quorum && raft.pre_vote && raft.skip_bcast_commit && raft.batch_append);
    assert_eq!(raft.read_only_option, raft::ReadOnlyOption::Safe, "no read relies on a lease");
}

#[test]
fn a_commit_is_durable_with_its_own_write_and_not_with_an_earlier_one() {
    let mut replica = Lone::follower().replica;
    let numbers = [6, 7, 8].map(|index| {
        replica.step(append(vec![command(index, "trim 0")], index - 1)).unwrap();
        replica.take_effects().unwrap().number
    });
    let durable = numbers.map(|number| {
        replica.persisted(number);
        replica.durable_commit()
    });
    assert_eq!(durable, [5, 6, 7]);
}
