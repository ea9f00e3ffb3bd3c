//! Detects whether the replicas of a group have computed the same state from its log. Pure.
//!
//! All replicas hash their state at the same entries, the *milestones*, and exchange the digests. Each replica
//! evaluates only itself, and only against voters, because a learner may have copied its state from the faulty replica.
//! None of this enters the log or wakes a group. `host::comparing` acts on the result;
//! `docs/decisions/0036-states-are-compared.md` gives the reasons.

use super::machine::StateMachine;
use super::replica::Replica;
use balsa_common::ids::{Digest, GroupId, LogIndex, ReplicaId, TimestampMs};
use balsa_peers::wire;
use balsa_storage::segments::Segments;
use bytes::Bytes;
use std::collections::VecDeque;

/// Each entry whose index is a multiple of this is a milestone. Programs that differ here compare less often, no more.
const MILESTONE_ENTRIES: u64 = if cfg!(madsim) { 64 } else { 1 << 18 };
/// So is the first entry in each such stretch of the log's time.
const MILESTONE_LOG_MS: u64 = if cfg!(madsim) { 1_000 } else { 10_000 };
/// Above this size, a state is hashed half as often with each doubling.
const HASHED_OFTEN_BYTES_MAX: usize = if cfg!(madsim) { 16 << 10 } else { 64 << 20 };
/// Milestones that a replica remembers, for those that lag.
const ROUNDS_KEPT: usize = 4;

/// Whether an entry is a milestone. It took the log's time from `before` to `now`.
pub(super) fn is_milestone(group: GroupId, index: LogIndex, before: TimestampMs, now: TimestampMs) -> bool {
    // The stretches of groups begin at different times, or a node would hash all its states at once.
    let shift = (group.0 % MILESTONE_LOG_MS) * 7_919;
    let stretch = |time: TimestampMs| time.0.saturating_add(shift) / MILESTONE_LOG_MS;
    index.0.is_multiple_of(MILESTONE_ENTRIES) || stretch(before) != stretch(now)
}

/// A replica's state as of an entry, yet to be hashed.
pub(super) struct Milestone<S> {
    pub index: LogIndex,
    /// As of that entry.
    pub voters: Vec<ReplicaId>,
    pub machine: S,
}

impl<S: StateMachine> Replica<S> {
    /// The factor by which the intervals between hashes grow. It depends only on the state, so that all replicas choose the
    /// same milestones.
    pub(super) fn hash_spacing(&self) -> u64 {
        match self.machine.is_large() {
            true => self.machine.snapshot_bytes().div_ceil(HASHED_OFTEN_BYTES_MAX).next_power_of_two() as u64,
            false => 1,
        }
    }

    /// Whether the applied entry is a milestone. `before` is the log's time at the previous one.
    pub(super) fn is_at_milestone(&self, before: TimestampMs) -> bool {
        let (shift, index) = (self.hash_spacing().trailing_zeros(), self.applied.index.0);
        let slowed = |time: TimestampMs| TimestampMs(time.0 >> shift);
        let index = LogIndex(if index.trailing_zeros() >= shift { index >> shift } else { 1 });
        is_milestone(self.options.group, index, slowed(before), slowed(self.applied.timestamp))
    }

    /// The applied state. `None` if there is no replica to compare it with, or if it is the initial state: a replica
    /// added to a group that took over a log starts with a state that the group never had.
    pub(super) fn milestone_now(&self) -> Option<Milestone<S>> {
        let is_compared = self.applied.conf_state.voters.len() > 1 && Segments::has_files(&self.applied);
        let (index, machine) = (self.applied.index, &self.machine);
        is_compared.then(|| Milestone { index, voters: self.voters(), machine: machine.clone() })
    }
}

/// What one replica tells another of its state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StateDigest {
    pub from: ReplicaId,
    pub to: ReplicaId,
    /// The state had the log applied through this entry.
    pub index: LogIndex,
    pub digest: Digest,
    /// The sender wants the receiver's digest of the same entry.
    pub asks: bool,
}

impl StateDigest {
    #[must_use]
    pub fn to_wire(self) -> wire::StateDigest {
        let StateDigest { from, to, index, digest, asks } = self;
        wire::StateDigest { from: from.0, to: to.0, index: index.0, digest: Bytes::copy_from_slice(&digest.0), asks }
    }

    /// `None` if it has no digest of the form that this program makes.
    #[must_use]
    pub fn from_wire(told: &wire::StateDigest) -> Option<StateDigest> {
        let (from, to, index) = (ReplicaId(told.from), ReplicaId(told.to), LogIndex(told.index));
        Some(StateDigest { from, to, index, digest: Digest::from_slice(&told.digest)?, asks: told.asks })
    }
}

/// What the digests of one milestone say of this replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Finding {
    /// Voters have yet to tell.
    Open,
    /// A majority of the voters has its digest.
    Agreed,
    /// A majority of the voters has another one.
    Condemned,
    /// All voters have told, and no majority has one digest.
    Disputed,
}

/// The digests of one milestone.
pub struct Round {
    pub index: LogIndex,
    pub own: Digest,
    /// This replica is among them if it votes.
    voters: Vec<(ReplicaId, Option<Digest>)>,
}

impl Round {
    pub(super) fn new(me: ReplicaId, index: LogIndex, own: Digest, voters: &[ReplicaId]) -> Round {
        Round { index, own, voters: voters.iter().map(|voter| (*voter, (*voter == me).then_some(own))).collect() }
    }

    pub(super) fn finding(&self) -> Finding {
        let has_majority = |digest: &Digest| self.heard().filter(|told| told == digest).count() > self.voters.len() / 2;
        match self.heard().find(has_majority) {
            Some(digest) if digest == self.own => Finding::Agreed,
            Some(_) => Finding::Condemned,
            None if self.silent().next().is_none() => Finding::Disputed,
            None => Finding::Open,
        }
    }

    /// Whether a voter has another digest, and those that would decide have not told.
    pub(super) fn is_in_doubt(&self) -> bool {
        self.finding() == Finding::Open && self.heard().any(|told| told != self.own)
    }

    pub(super) fn votes(&self, replica: ReplicaId) -> bool {
        self.voters.iter().any(|(voter, _)| *voter == replica)
    }

    /// The voters that have not told.
    pub(super) fn silent(&self) -> impl Iterator<Item = ReplicaId> + '_ {
        self.voters.iter().filter(|(_, told)| told.is_none()).map(|(voter, _)| *voter)
    }

    /// A voter that was started again may tell another digest than before.
    pub(super) fn hear(&mut self, from: ReplicaId, digest: Digest) {
        self.voters.iter_mut().filter(|(voter, _)| *voter == from).for_each(|(_, told)| *told = Some(digest));
    }

    fn heard(&self) -> impl Iterator<Item = Digest> + '_ {
        self.voters.iter().filter_map(|(_, told)| *told)
    }

    /// Who has which digest, by its first bytes.
    pub(super) fn describe(&self, me: ReplicaId) -> String {
        let others = self.voters.iter().filter_map(|(voter, told)| Some((*voter, (*told)?)));
        let all = [(me, self.own)].into_iter().chain(others.filter(|(voter, _)| *voter != me));
        let one = |(replica, digest): (ReplicaId, Digest)| {
            let start: String = digest.0[..6].iter().map(|byte| format!("{byte:02x}")).collect();
            format!("{start} on node {}", replica.node())
        };
        all.map(one).collect::<Vec<_>>().join(", ")
    }
}

/// The last milestones of a replica, oldest first.
#[derive(Default)]
pub(super) struct Rounds(VecDeque<Round>);

impl Rounds {
    pub fn add(&mut self, round: Round) {
        if self.0.len() == ROUNDS_KEPT {
            self.0.pop_front();
        }
        self.0.reserve_exact(1); // most groups of a large cluster have one
        self.0.push_back(round);
    }

    pub fn newest(&self) -> Option<&Round> {
        self.0.back()
    }

    pub fn at(&mut self, index: LogIndex) -> Option<&mut Round> {
        self.0.iter_mut().find(|round| round.index == index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_common::ids::NodeId;

    fn replica(node: usize) -> ReplicaId {
        ReplicaId::founding(NodeId(node as u32))
    }

    /// What the replica of a node finds. Voters are nodes 1, 2, ... with a letter for each digest; `.` has not told.
    fn found_by(node: usize, own: u8, voters: &str) -> Finding {
        let ids: Vec<ReplicaId> = (1..=voters.len()).map(replica).collect();
        let mut round = Round::new(replica(node), LogIndex(9), Digest([own; 32]), &ids);
        for (voter, letter) in ids.iter().zip(voters.bytes()).filter(|(_, letter)| *letter != b'.') {
            round.hear(*voter, Digest([letter; 32]));
        }
        round.hear(replica(8), Digest([own; 32])); // learners don't count
        round.hear(replica(9), Digest([b'b'; 32]));
        round.finding()
    }

    #[test]
    fn a_majority_of_equal_digests_condemns_and_nothing_less() {
        use Finding::{Agreed, Condemned, Disputed, Open};
        for (voters, finding) in [
            ("a..", Open),
            ("ab.", Open),
            ("aa.", Agreed),
            ("aba", Agreed),
            ("abb", Condemned),
            ("abc", Disputed),
            ("a.", Open),
            ("aa", Agreed),
            ("ab", Disputed),
            ("aabb", Disputed),
            ("abb..", Open),
            ("abbaa", Agreed),
            ("abbb.", Condemned),
        ] {
            assert_eq!(found_by(1, b'a', voters), finding, "{voters}");
        }
        assert_eq!(
            [found_by(7, b'a', "b.."), found_by(7, b'a', "bb."), found_by(7, b'a', "aab")],
            [Open, Condemned, Agreed]
        );
    }

    #[test]
    fn a_log_in_use_has_a_milestone_in_each_stretch_of_its_time_and_groups_have_theirs_apart() {
        let milestones = |group| {
            let is_one = |ms: &u64| is_milestone(GroupId(group), LogIndex(3), TimestampMs(*ms - 1), TimestampMs(*ms));
            (1..=3 * MILESTONE_LOG_MS).filter(is_one).collect::<Vec<_>>()
        };
        assert!((0..5).all(|group| milestones(group).len() == 3 && milestones(group) != milestones(group + 1)));
        let still = TimestampMs(5);
        assert!(is_milestone(GroupId(1), LogIndex(MILESTONE_ENTRIES), still, still), "though its time stands still");
    }
}
