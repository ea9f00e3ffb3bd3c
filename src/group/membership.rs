//! Validates membership changes and converts them to Raft configuration changes.
//!
//! A new replica starts as a learner and votes only once it has caught up, so that no commit waits for it. Changes are
//! proposed one at a time and only after the term's first commit (the bug found in single-server changes in 2015:
//! Ongaro, raft-dev). Changes of several voters use joint consensus (Ongaro 2014, 4.3). The catalog decides who should
//! be a member; this module never promotes a learner on its own. A removed replica keeps voting until the change is
//! settled, see [`ReplicaStatus::settled`](super::status::ReplicaStatus::settled).

use balsa_common::ids::{ReplicaId, TimestampMs};
use balsa_common::limits::REPLICAS_MAX;
use bytes::Bytes;
use prost::Message;
use raft::eraftpb::{ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState};
use raft::storage::MemStorage;
use raft::RawNode;
use slog::{o, Discard, Logger};
use std::collections::BTreeSet;

/// One step of a change; the steps of one change take effect together.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MemberChange {
    /// A replica that is no member begins to learn the log.
    AddLearner(ReplicaId),
    /// A learner that has caught up becomes a voter.
    Promote(ReplicaId),
    /// A voter becomes a learner.
    Demote(ReplicaId),
    /// A member leaves for good.
    Remove(ReplicaId),
}

impl std::fmt::Display for MemberChange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let what = match self {
            MemberChange::AddLearner(_) => "joins as a learner",
            MemberChange::Promote(_) => "is promoted to voter",
            MemberChange::Demote(_) => "is demoted to learner",
            MemberChange::Remove(_) => "leaves",
        };
        write!(f, "node {} {what}", self.replica().node())
    }
}

impl MemberChange {
    /// Whom it concerns.
    #[must_use]
    pub fn replica(self) -> ReplicaId {
        match self {
            MemberChange::AddLearner(id)
            | MemberChange::Promote(id)
            | MemberChange::Demote(id)
            | MemberChange::Remove(id) => id,
        }
    }
}

/// Why a change was not proposed. Nothing happened.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ChangeRejection {
    /// It changes nothing, or one member twice.
    #[error("a membership change must list at least one replica, and none twice")]
    Malformed,
    /// The leader has not committed an entry of its own term yet.
    #[error("the leader has not committed an entry in its term yet")]
    TermNotCommitted,
    /// The change before it is not complete.
    #[error("another membership change is in progress")]
    UnderWay,
    /// It is a member already.
    #[error("replica {0} is already a member")]
    AlreadyMember(ReplicaId),
    /// It is not what the change takes it for.
    #[error("replica {0} is not a learner of this group")]
    NotLearner(ReplicaId),
    /// It is not what the change takes it for.
    #[error("replica {0} is not a voter of this group")]
    NotVoter(ReplicaId),
    /// It is no member.
    #[error("replica {0} is not a member of this group")]
    NotMember(ReplicaId),
    /// The leader does not feed it from the log yet, or has not heard it for an election timeout.
    #[error("replica {0} is not replicating the log now")]
    NotFollowing(ReplicaId),
    /// The group would wait for what the learner lacks.
    #[error("replica {replica} is {lag} entries behind; catching up would take an election timeout or more")]
    NotCaughtUp {
        /// Which learner.
        replica: ReplicaId,
        /// How far behind.
        lag: u64,
    },
    /// Nobody could vote any more.
    #[error("no voter would remain")]
    NoVoter,
    /// Too few of the voters that would remain are there: nothing could be agreed on any more, not even to take the
    /// others out.
    #[error("of the {voters} voters that would remain, {heard} responded recently, but a majority needs {majority}")]
    NoMajority {
        /// How many would vote.
        voters: usize,
        /// How many of them were heard lately.
        heard: usize,
        /// How many it takes.
        majority: usize,
    },
    /// Too many members.
    #[error("the group would have {members} members; the limit is {limit}")]
    TooMany {
        /// How many it would have.
        members: usize,
        /// The bound.
        limit: usize,
    },
    /// The leader itself would stop voting: leadership is being handed over first; ask the next leader.
    #[error("the leader would stop voting; transferring leadership to {to} first")]
    LeaderMovesFirst {
        /// To whom.
        to: ReplicaId,
    },
}

/// Whether replica `id` has any part in the configuration.
pub(super) fn is_member(conf: &ConfState, id: ReplicaId) -> bool {
    [&conf.voters, &conf.learners, &conf.voters_outgoing, &conf.learners_next].iter().any(|ids| ids.contains(&id.0))
}

/// Whether a change is half way: two majorities count.
pub(super) fn is_joint(conf: &ConfState) -> bool {
    !conf.voters_outgoing.is_empty()
}

/// Whether Raft can take this configuration up without aborting: voters there, no replica twice, outgoing ones
/// consistent.
pub(super) fn is_sound(conf: &ConfState) -> bool {
    let unique = |ids: &[u64]| ids.iter().collect::<BTreeSet<_>>().len() == ids.len() && !ids.contains(&0);
    let disjoint = |a: &[u64], b: &[u64]| a.iter().all(|id| !b.contains(id));
    let ConfState { voters, learners, voters_outgoing, learners_next, auto_leave } = conf;
    !voters.is_empty()
        && [voters, learners, voters_outgoing, learners_next].into_iter().all(|ids| unique(ids))
        && disjoint(learners, voters)
        && disjoint(learners, voters_outgoing)
        && disjoint(learners_next, voters)
        && disjoint(learners_next, learners)
        && learners_next.iter().all(|id| voters_outgoing.contains(id))
        && (!auto_leave || !voters_outgoing.is_empty())
        && voters.len() + learners.len() + voters_outgoing.len()
            <= 4 * REPLICAS_MAX.max(balsa_common::limits::NODES_MAX)
}

/// What the rules need to know of the leader.
pub(super) struct Situation<'a> {
    pub(super) conf: &'a ConfState,
    pub(super) term_committed: bool,
    pub(super) change_pending: bool,
    pub(super) members_max: usize,
    /// Whether a member was heard lately, or may have been: a leader begins by taking all for heard. It itself is.
    pub(super) is_heard: &'a dyn Fn(ReplicaId) -> bool,
    /// Whether one that was heard has acknowledged something to this leader.
    pub(super) answers: &'a dyn Fn(ReplicaId) -> bool,
    /// How many entries a member is behind the leader's last, if it follows the log.
    pub(super) lag_of: &'a dyn Fn(ReplicaId) -> Option<u64>,
    /// Whether a learner can catch up within an election timeout.
    pub(super) is_level: &'a dyn Fn(ReplicaId) -> bool,
}

/// Holds a change against the rules.
///
/// # Errors
/// The first rule it breaks. That the leader must not demote itself is the caller's to see.
pub(super) fn check(changes: &[MemberChange], situation: &Situation<'_>) -> Result<(), ChangeRejection> {
    let conf = situation.conf;
    let named: BTreeSet<u64> = changes.iter().map(|change| change.replica().0).collect();
    if changes.is_empty() || named.len() < changes.len() || named.contains(&0) {
        return Err(ChangeRejection::Malformed);
    }
    if !situation.term_committed {
        return Err(ChangeRejection::TermNotCommitted);
    }
    if situation.change_pending || is_joint(conf) {
        return Err(ChangeRejection::UnderWay);
    }
    let mut voters: BTreeSet<u64> = conf.voters.iter().copied().collect();
    let mut learners: BTreeSet<u64> = conf.learners.iter().copied().collect();
    for change in changes {
        let id = change.replica();
        match change {
            MemberChange::AddLearner(_) => {
                if voters.contains(&id.0) || !learners.insert(id.0) {
                    return Err(ChangeRejection::AlreadyMember(id));
                }
            }
            MemberChange::Promote(_) => {
                if !learners.remove(&id.0) {
                    return Err(ChangeRejection::NotLearner(id));
                }
                let lag = (situation.lag_of)(id).ok_or(ChangeRejection::NotFollowing(id))?;
                if !(situation.is_level)(id) {
                    return Err(ChangeRejection::NotCaughtUp { replica: id, lag });
                }
                voters.insert(id.0);
            }
            MemberChange::Demote(_) => {
                if !voters.remove(&id.0) {
                    return Err(ChangeRejection::NotVoter(id));
                }
                learners.insert(id.0);
            }
            MemberChange::Remove(_) => {
                if !voters.remove(&id.0) && !learners.remove(&id.0) {
                    return Err(ChangeRejection::NotMember(id));
                }
            }
        }
    }
    let members = voters.len() + learners.len();
    if voters.is_empty() {
        return Err(ChangeRejection::NoVoter);
    }
    check_majority(conf, &voters, situation)?;
    if members > situation.members_max {
        return Err(ChangeRejection::TooMany { members, limit: situation.members_max });
    }
    Ok(())
}

/// Removing a live voter must leave a majority that is known to be live. Unreachable voters may always be removed, and
/// go first.
fn check_majority(conf: &ConfState, voters: &BTreeSet<u64>, situation: &Situation<'_>) -> Result<(), ChangeRejection> {
    let is_heard = |id: &&u64| (situation.is_heard)(ReplicaId(**id));
    let leaves = conf.voters.iter().filter(|id| !voters.contains(*id)).any(|id| is_heard(&id));
    let answers = |id: &&u64| is_heard(id) && (situation.answers)(ReplicaId(**id));
    let (heard, majority) = (voters.iter().filter(answers).count(), voters.len() / 2 + 1);
    match leaves && heard < majority {
        true => Err(ChangeRejection::NoMajority { voters: voters.len(), heard, majority }),
        false => Ok(()),
    }
}

/// The Raft change for these steps. Of several voters it goes through a joint configuration, which Raft leaves by
/// itself.
pub(super) fn to_raft(changes: &[MemberChange], context: Vec<u8>) -> ConfChangeV2 {
    let single = |change: &MemberChange| {
        let kind = match change {
            MemberChange::AddLearner(_) | MemberChange::Demote(_) => ConfChangeType::AddLearnerNode,
            MemberChange::Promote(_) => ConfChangeType::AddNode,
            MemberChange::Remove(_) => ConfChangeType::RemoveNode,
        };
        ConfChangeSingle { change_type: kind.into(), node_id: change.replica().0 }
    };
    ConfChangeV2 {
        transition: ConfChangeTransition::Auto.into(),
        changes: changes.iter().map(single).collect(),
        context: context.into(),
    }
}

/// The configuration behind a committed change, from the one before it: what Raft makes of it on each replica. One that
/// it finds impossible changes nothing.
pub(super) fn behind_change(conf: &ConfState, change: &Bytes) -> ConfState {
    let Ok(change) = ConfChangeV2::decode(change.clone()) else { return conf.clone() };
    if !is_sound(conf) {
        return conf.clone();
    }
    let storage = MemStorage::new_with_conf_state(conf.clone());
    let nobody = raft::Config { id: u64::MAX, ..raft::Config::default() };
    let node = RawNode::new(&nobody, storage, &Logger::root(Discard, o!()));
    node.ok().and_then(|mut node| node.apply_conf_change(&change).ok()).map_or_else(|| conf.clone(), sorted)
}

/// The log's time that the leader gave a change.
pub(super) fn stamp_of(change: &ConfChangeV2) -> Option<TimestampMs> {
    Some(TimestampMs(u64::from_le_bytes(change.context[..].try_into().ok()?)))
}

/// Raft gives its sets in the order of hash maps; equal configurations should be equal bytes.
pub(super) fn sorted(mut conf: ConfState) -> ConfState {
    for ids in [&mut conf.voters, &mut conf.learners, &mut conf.voters_outgoing, &mut conf.learners_next] {
        ids.sort_unstable();
    }
    conf
}
