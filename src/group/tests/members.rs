//! Which changes of members a leader proposes, and what it reports of them.

use super::lone::*;
use crate::effects::ProposeError;
use crate::membership::MemberChange::{self, AddLearner, Demote, Promote, Remove};
use crate::membership::{self, ChangeRejection};
use crate::moving::{next_step, Step};
use crate::replica::ReplicaOptions;
use balsa_common::ids::{NodeId, ReplicaId, Term, TimestampMs};
use balsa_common::limits::{NODES_MAX, REPLICAS_MAX};
use raft::eraftpb::MessageType::*;
use raft::eraftpb::{ConfState, Message};

/// Leads the voters 1 to 3 and learner 4, in a group of five members at most.
fn with_learner() -> Lone {
    let conf_state = ConfState { learners: ids(&[4]), ..voters(&[1, 2, 3]) };
    Lone::open(ReplicaOptions { members_max: 5, ..options() }, recovered(conf_state)).unwrap().elected().serving()
}

fn refusal(mut lone: Lone, changes: &[MemberChange]) -> Option<ChangeRejection> {
    lone.change(changes).map(|error| match error {
        ProposeError::Change(refusal) => refusal,
        other => panic!("{other}"),
    })
}

fn joint(incoming: &[u32], outgoing: &[u32]) -> ConfState {
    ConfState { voters_outgoing: ids(outgoing), ..voters(incoming) }
}

#[test]
fn a_configuration_is_sound_if_each_member_has_one_part() {
    let many = |count| voters(&Vec::from_iter(1..=count as u32));
    let most = 4 * REPLICAS_MAX.max(NODES_MAX);
    let leaving = || ConfState { learners_next: ids(&[3]), auto_leave: true, ..joint(&[1, 2], &[1, 3]) };
    assert!([leaving(), many(most)].iter().all(membership::is_sound));
    for unsound in [
        ConfState::default(),
        many(most + 1),
        voters(&[1, 1]),
        ConfState { learners: vec![0], ..leaving() },
        ConfState { learners: ids(&[2]), ..leaving() },
        ConfState { learners: ids(&[3]), learners_next: Vec::new(), ..leaving() },
        ConfState { learners_next: ids(&[1]), ..leaving() },
        ConfState { learners_next: ids(&[4]), ..leaving() },
        ConfState { auto_leave: true, ..voters(&[1]) },
    ] {
        assert!(!membership::is_sound(&unsound), "{unsound:?}");
        assert_eq!(membership::behind_change(&unsound, &change(6, &[AddLearner(id(9))]).data), unsound);
    }
}

#[test]
fn equal_configurations_are_equal_bytes() {
    let added = membership::behind_change(&voters(&[9, 3, 7, 1, 5, 8]), &change(6, &[Promote(id(2))]).data);
    assert_eq!(added, voters(&[1, 2, 3, 5, 7, 8, 9]));
    let lone = Lone::open(options(), recovered(voters(&[3, 1, 2]))).unwrap();
    assert_eq!(lone.replica.voters(), [1, 2, 3].map(id));
}

#[test]
fn a_change_is_held_against_the_members_that_there_are() {
    use ChangeRejection::{AlreadyMember, Malformed, TooMany};
    for (changes, refused) in [
        (vec![], Some(Malformed)),
        (vec![AddLearner(ReplicaId(0))], Some(Malformed)),
        (vec![AddLearner(id(4))], Some(AlreadyMember(id(4)))),
        (vec![Remove(id(4))], None),
        (vec![AddLearner(id(5))], None),
        (vec![AddLearner(id(5)), AddLearner(id(6)), Demote(id(3))], Some(TooMany { members: 6, limit: 5 })),
    ] {
        assert_eq!(refusal(with_learner(), &changes), refused, "{changes:?}");
    }
}

#[test]
fn a_voter_goes_only_if_a_majority_of_those_that_stay_has_answered_this_leader() {
    assert!(matches!(refusal(Lone::leader(), &[Remove(id(2))]), Some(ChangeRejection::NoMajority { heard: 1, .. })));
    let mut lone = with_learner();
    lone.acknowledges(4);
    assert_eq!(refusal(lone, &[Remove(id(2)), Promote(id(4))]), None);
    let mut lone = Lone::leader();
    lone.heard_ticks(&[3], ELECTION_TICKS + 1);
    assert_eq!(refusal(lone, &[Remove(id(2))]), None, "one that is gone may always go");
}

#[test]
fn a_leader_that_is_to_go_hands_over_to_a_voter_that_stays() {
    for changes in [[Demote(id(1)), Remove(id(2))], [Remove(id(1)), Demote(id(2))]] {
        let mut lone = Lone::leader();
        lone.acknowledges(3);
        assert_eq!(refusal(lone, &changes), Some(ChangeRejection::LeaderMovesFirst { to: id(3) }));
    }
}

#[test]
fn a_leader_leaves_a_joint_configuration_that_it_finds_once_its_term_has_a_commit() {
    let mut lone = Lone::open(options(), recovered(joint(&[1, 2], &[1, 2, 3]))).unwrap().elected();
    lone.heard_ticks(&[2], 2);
    assert_eq!(lone.last(), 6);
    lone.acknowledges(2);
    lone.acknowledges(2);
    assert!(!lone.replica.status().settled);
    assert_eq!(lone.change(&[AddLearner(id(4))]), Some(ChangeRejection::UnderWay.into()));
    lone.heard_ticks(&[2], 3);
    assert_eq!(lone.last(), 7, "once");
    lone.acknowledges(2);
    assert_eq!(lone.replica.conf_state(), &voters(&[1, 2]));
}

#[test]
fn a_change_is_settled_once_a_majority_has_its_commit_on_disk() {
    let mut lone = Lone::leader();
    lone.acknowledges(3);
    lone.ticks(1);
    assert!(lone.replica.status().settled);
    assert_eq!(lone.change(&[AddLearner(id(4))]), None);
    assert!(!lone.replica.status().settled, "it is proposed");
    lone.acknowledges(2);
    assert!(!lone.replica.status().settled, "only the leader knows the commit");
    assert_eq!(lone.replica.timestamp(), lone.time);
    assert_eq!(lone.replica.membership().unwrap().current, [id(1), id(2)]);
    lone.acknowledges(2);
    assert!(lone.replica.status().settled);
    assert!(!Lone::open(options(), recovered(voters(&[1]))).unwrap().replica.status().settled, "only a leader knows");
}

#[test]
fn a_removed_replica_says_so_once_and_one_that_is_yet_to_be_added_never() {
    let told = |conf_state, changes: [MemberChange; 2]| {
        let mut lone = Lone::open(options(), recovered(conf_state)).unwrap();
        for (index, one) in (6..).zip(changes) {
            lone.step(append(vec![change(index, &[one])], index));
        }
        lone.propose("trim 0", 1);
        assert_eq!(lone.replica.timestamp(), TimestampMs(7));
        (lone.effects.iter().filter(|effects| effects.left).count(), lone.error(1) == Some(ProposeError::Removed))
    };
    assert_eq!(told(voters(&[1, 2, 3]), [Remove(id(1)), AddLearner(id(4))]), (1, true));
    assert_eq!(told(voters(&[2, 3]), [AddLearner(id(4)), AddLearner(id(1))]), (0, false));
}

#[test]
fn a_leader_that_an_earlier_one_took_out_leads_until_the_change_is_complete() {
    let entries = vec![change(6, &[Remove(id(1)), Promote(id(4))])];
    let recovered = balsa_storage::journal::RecoveredGroup { entries, ..recovered(voters(&[1, 2, 3])) };
    let mut lone = Lone::open(options(), recovered).unwrap().elected().serving();
    assert!(lone.replica.status().joint && lone.replica.is_leader());
    lone.heard_ticks(&[2, 3], 1);
    [2, 3].into_iter().for_each(|node| lone.acknowledges(node));
    assert!(!lone.replica.status().joint && !lone.replica.is_leader());
}

#[test]
fn a_learner_is_level_if_its_last_round_took_less_than_an_election_timeout_and_this_one_has_not() {
    for (round_ticks, since, is_level) in [(9, 9, true), (10, 0, false), (9, 10, false)] {
        let mut lone = with_learner();
        lone.propose("trim 0", 1);
        lone.acknowledges_through(4, 6);
        lone.heard_ticks(&[2, 4], round_ticks);
        lone.propose("trim 0", 2);
        lone.acknowledges_through(4, 7);
        lone.heard_ticks(&[2, 4], since);
        lone.propose("trim 0", 3);
        let level = lone.replica.membership().unwrap().level;
        assert_eq!((level.contains(&id(1)), level.contains(&id(4))), (true, is_level), "{round_ticks} {since}");
    }
}

#[test]
fn a_quiet_time_is_no_time_that_a_member_took() {
    let mut lone = with_learner();
    lone.acknowledges(4);
    lone.heard_ticks(&[2, 4], 50);
    lone.propose("trim 0", 1);
    assert!(lone.replica.is_level(id(4)));
    lone.heard_ticks(&[2, 4], 39);
    assert_eq!(Vec::from_iter(lone.replica.fed_nodes()), [NodeId(3)], "it is told of after two seconds");
    lone.heard_ticks(&[2, 4], 1);
    assert_eq!(Vec::from_iter(lone.replica.fed_nodes()), [2, 3, 4].map(NodeId));
    assert_eq!(lone.replica.membership().unwrap().lags, [(id(1), 0), (id(2), 1), (id(4), 1)], "replica 3 is silent");
}

#[test]
fn learners_come_and_go_whoever_is_there_and_one_that_is_not_wanted_goes_first() {
    let mut lone = with_learner();
    lone.step(Message { index: 6, commit: 6, ..lone.answer(MsgAppendResponse, 2) });
    let (now, voters, nobody) = (lone.replica.membership().unwrap(), [1, 2, 3].map(id), [].into());
    assert_eq!(next_step(&now, &voters, &[id(4)], &nobody), Step::Done);
    assert_eq!(next_step(&now, &voters, &[id(5)], &nobody), Step::Change(vec![Remove(id(4))]));
}

#[test]
fn further_entries_do_not_begin_the_round_of_a_learner_anew() {
    let mut lone = with_learner();
    lone.acknowledges(4);
    lone.propose("trim 0", 1);
    lone.heard_ticks(&[2, 4], ELECTION_TICKS);
    lone.propose("trim 0", 2);
    assert!(!lone.replica.is_level(id(4)));
}

#[test]
fn a_leader_keeps_what_it_knows_of_the_members_that_stay() {
    let mut lone = with_learner();
    lone.heard_ticks(&[2, 4], 2);
    lone.heard_ticks(&[2], 3);
    assert_eq!(lone.change(&[AddLearner(id(5))]), None);
    lone.acknowledges(2);
    let silent = lone.replica.status().members.into_iter().map(|member| member.silent_ticks);
    assert_eq!(Vec::from_iter(silent), [None, Some(0), Some(5), Some(3), None]);
}

#[test]
fn only_a_leader_changes_members_and_it_promotes_no_learner_that_is_silent_or_being_probed() {
    let not_leader = ProposeError::NotLeader { leader: Some(id(2)), term: Term(TERM) };
    assert_eq!(Lone::follower().change(&[AddLearner(id(4))]), Some(not_leader));

    let (mut silent, mut probed) = (with_learner(), with_learner());
    silent.acknowledges(4);
    silent.heard_ticks(&[2], ELECTION_TICKS + 1);
    probed.acknowledges(4);
    probed.propose("trim 0", 1);
    probed.replica.report_unreachable(id(4));
    for lone in [silent, probed] {
        assert_eq!(refusal(lone, &[Promote(id(4))]), Some(ChangeRejection::NotFollowing(id(4))));
    }
}
