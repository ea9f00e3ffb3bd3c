//! Decides when a replica hashes its state, where it sends the digest, and what happens if the
//! [digests](crate::digests) differ.
//!
//! Besides its milestones, a replica hashes once when its log becomes idle and once after a restart, because all
//! replicas of an idle group are at the same entry. After that an idle group costs nothing.
//!
//! A replica with a digest mismatch is *fenced*: it accepts no commands, serves no reads, and sends no snapshots. It
//! keeps voting and acknowledging, because its log is still correct. A replica that diverged from the majority leads
//! only to transfer leadership, and its node has it removed from the group (`node::tasks::moves`). If no majority
//! agrees, the replicas still elect a leader: only then do they reach the same entry again, where a later comparison
//! can resolve the mismatch.
//!
//! A replica is *in doubt* if it knows of a voter with a different state and the deciding voters have not responded. It
//! serves, but sends no snapshots, because a copy of its state would count as independent confirmation.

use super::{Common, Host, HostError, Hosted, Shell};
use crate::digests::{Finding, Milestone, Round, Rounds, StateDigest};
use crate::jobs::{self, JobDone};
use crate::machine::StateMachine;
use crate::observe::Observed;
use crate::quarantine::{DivergenceKind, DivergenceMarker, DivergenceMarkers, Quarantine};
use balsa_common::ids::{GroupId, LogIndex, NodeId, ReplicaId};
use balsa_common::limits::LARGE_SNAPSHOT_BYTES;
use slog::{error, info, warn};
use std::collections::{BTreeMap, BTreeSet};
use std::io;

/// A log that has not moved for so many ticks has come to rest.
const REST_TICKS: u64 = if cfg!(madsim) { 20 } else { 100 };
/// Groups that are looked at in one tick: after a start all come to rest together.
const GROUPS_PER_TICK: usize = 32;

/// A verdict on a replica of this node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Differing {
    pub group: GroupId,
    pub replica: ReplicaId,
    pub verdict: DivergenceMarker,
    /// The replica is still here. Otherwise only the evidence is.
    pub is_hosted: bool,
    /// The replica is hosted here, and its divergence marker is durable. If it were removed earlier, it might leave its
    /// segments without a marker.
    pub is_to_go: bool,
}

/// What a host knows of comparisons.
#[derive(Default)]
pub(super) struct Comparing {
    /// All nodes of the cluster understand digests.
    is_on: bool,
    /// At which tick groups are looked at: all whose `is_due` is set.
    due: BTreeSet<(u64, GroupId)>,
    /// Also on replicas that have gone, as long as their files are there.
    verdicts: DivergenceMarkers,
    /// The replicas in doubt, each with the voter that contradicts it and the first entry at which it did.
    doubts: BTreeMap<(GroupId, u32), (ReplicaId, LogIndex)>,
    /// Milestones since the start at which a replica had the digest of a majority.
    agreed: u64,
}

/// What one replica knows of them.
#[derive(Default)]
pub(super) struct Compared {
    rounds: Rounds,
    /// The applied index, and the tick since which it is that.
    applied: (LogIndex, u64),
    is_due: bool,
    /// A large state is being hashed.
    is_hashing: bool,
    /// The newest entry at which something was found. What is found of an earlier one neither begins nor ends a dispute.
    judged: LogIndex,
    pub verdict: Option<DivergenceKind>,
    /// The verdict that a restart would find.
    pub recorded: Option<DivergenceKind>,
    is_recording: bool,
}

impl Common {
    fn evidence(&self) -> Quarantine {
        Quarantine::beside(&self.disk, &self.options.groups_dir)
    }
}

impl<S: StateMachine> Hosted<S> {
    /// Whether it serves nobody, because its state may be wrong.
    #[must_use]
    pub fn is_fenced(&self) -> bool {
        self.compared.verdict.is_some()
    }

    /// Whether its state is known to be wrong.
    #[must_use]
    pub fn is_diverged(&self) -> bool {
        self.compared.verdict == Some(DivergenceKind::Condemned)
    }

    /// Whether it gives nobody its state. An operator ends a doubt by stopping the node that is not to be trusted.
    pub(super) fn withholds_state(&self, node: &Common) -> bool {
        self.is_fenced() || self.contradicted_by(node).is_some()
    }

    fn contradicted_by(&self, node: &Common) -> Option<NodeId> {
        let (other, _) = *node.comparing.doubts.get(&self.place())?;
        (node.connected.contains(&other.node()) && self.members().any(|member| member == other)).then_some(other.node())
    }

    fn place(&self) -> (GroupId, u32) {
        (self.group, self.id.generation())
    }

    /// A replica that comes up is fenced if it was before.
    pub(super) fn recall_verdict(&mut self, node: &Common) {
        if let Some(verdict) = node.comparing.verdicts.get(&self.place()) {
            self.fence(verdict, node);
            self.compared.recorded = Some(verdict.kind);
        }
    }

    /// The replica may have applied entries.
    pub(super) fn note_applied(&mut self, node: &mut Common, shell: &mut impl Shell<Machine = S>) {
        let applied = self.replica.applied_index();
        if self.compared.applied.0 == applied {
            return;
        }
        self.compared.applied = (applied, node.tick);
        self.look_at(node.tick + REST_TICKS, node);
        if let Some(milestone) = self.replica.milestone.take().filter(|_| node.comparing.is_on) {
            self.hash(*milestone, node, shell);
        }
    }

    fn look_at(&mut self, tick: u64, node: &mut Common) {
        if !std::mem::replace(&mut self.compared.is_due, true) {
            node.comparing.due.insert((tick, self.group));
        }
    }

    /// What was on its way to a node, or from it, may be lost.
    pub(super) fn ask_again_of(&mut self, peer: NodeId, node: &mut Common) {
        if self.compared.rounds.newest().is_some_and(|round| round.silent().any(|voter| voter.node() == peer)) {
            self.look_at(node.tick + 1, node);
        }
    }

    /// Its tick has come.
    fn look(&mut self, node: &mut Common, shell: &mut impl Shell<Machine = S>) {
        self.compared.is_due = false;
        self.record_verdict(node, shell);
        let (applied, since) = self.compared.applied;
        let rests_at = since + REST_TICKS * self.replica.hash_spacing();
        if node.tick < rests_at || self.compared.is_hashing {
            return self.look_at(rests_at.max(node.tick + 1), node);
        }
        match self.compared.rounds.newest().filter(|round| round.index == applied) {
            Some(round) => {
                self.tell(round, round.silent(), true, shell);
                if self.tell_of_doubt(node) {
                    self.look_at(node.tick + REST_TICKS, node);
                }
            }
            None => self.replica.milestone_now().into_iter().for_each(|at_rest| self.hash(at_rest, node, shell)),
        }
    }

    fn hash(&mut self, milestone: Milestone<S>, node: &mut Common, shell: &mut impl Shell<Machine = S>) {
        let Milestone { index, voters, machine } = milestone;
        let owner = self.owner();
        let is_large = machine.snapshot_bytes() >= LARGE_SNAPSHOT_BYTES;
        let hashed = move || Round::new(owner.replica, index, machine.digest(), &voters);
        if !is_large {
            self.begin(hashed(), node, shell);
        } else if !std::mem::replace(&mut self.compared.is_hashing, true) {
            shell.run_aside(Box::pin(async move { JobDone::Hashed { owner, round: Box::new(hashed()) } }));
        }
    }

    /// A large state is hashed.
    pub(super) fn hashed(&mut self, round: Round, node: &mut Common, shell: &mut impl Shell<Machine = S>) {
        self.compared.is_hashing = false;
        self.begin(round, node, shell);
    }

    /// A replica that reaches a milestone late requests the digests that it received too early, so none is stored in
    /// advance.
    fn begin(&mut self, round: Round, node: &mut Common, shell: &mut impl Shell<Machine = S>) {
        if self.is_diverged() {
            return; // it is no witness: as one of two voters it would put the right replica into a dispute
        }
        self.tell_of_doubt(node);
        let votes = round.votes(self.id);
        let learners: BTreeSet<ReplicaId> = self.members().filter(|member| votes && !round.votes(*member)).collect();
        self.tell(&round, round.silent(), true, shell);
        self.tell(&round, learners, false, shell);
        self.compared.rounds.add(round);
    }

    fn tell(
        &self,
        round: &Round,
        whom: impl IntoIterator<Item = ReplicaId>,
        asks: bool,
        shell: &mut impl Shell<Machine = S>,
    ) {
        for to in whom {
            shell.send_digest(
                self.group,
                StateDigest { from: self.id, to, index: round.index, digest: round.own, asks },
            );
        }
    }

    /// Whether the last milestone showed a difference that nobody can decide.
    fn tell_of_doubt(&self, node: &Common) -> bool {
        let in_doubt = self.compared.rounds.newest().filter(|round| round.is_in_doubt() && !self.is_diverged());
        let Some(round) = in_doubt else { return false };
        warn!(node.log, "replica states have diverged; waiting for the digests of the remaining replicas to find the majority";
            "group" => %self.group, "entry" => %round.index, "digests" => round.describe(self.id),
            "advice" => "start the nodes that are down; see `balsa manual troubleshooting/states-that-differ`");
        true
    }

    fn hear(&mut self, told: StateDigest, node: &mut Common, shell: &mut impl Shell<Machine = S>) {
        let StateDigest { from, index, digest, asks, .. } = told;
        let Some(round) = self.compared.rounds.at(index) else { return };
        if asks {
            shell.send_digest(
                self.group,
                StateDigest { from: self.id, to: from, digest: round.own, asks: false, index },
            );
        }
        let before = round.finding();
        round.hear(from, digest);
        let (finding, is_in_doubt) = (round.finding(), round.is_in_doubt());
        let doubts = &mut node.comparing.doubts;
        let place = (self.group, self.id.generation());
        // A voter that comes back tells of entries from before the difference.
        let is_settled = |(other, since): &(_, _)| index >= *since && (finding != Finding::Open || *other == from);
        if is_in_doubt && digest != round.own && round.votes(from) {
            doubts.entry(place).or_insert((from, index)).0 = from;
        } else if doubts.get(&place).is_some_and(is_settled) {
            doubts.remove(&place);
        }
        let kind = match finding {
            Finding::Open if is_in_doubt => return self.look_at(node.tick + REST_TICKS, node),
            Finding::Open => return,
            Finding::Agreed => None,
            Finding::Condemned => Some(DivergenceKind::Condemned),
            Finding::Disputed => Some(DivergenceKind::Disputed),
        };
        if finding == Finding::Agreed && before != finding {
            node.comparing.agreed += 1;
        }
        let verdict = kind.map(|kind| DivergenceMarker { kind, index, digests: round.describe(self.id) });
        if self.is_diverged() || (index < self.compared.judged && finding != Finding::Condemned) {
            return;
        }
        self.compared.judged = index;
        if kind != self.compared.verdict {
            self.judge(verdict, node, shell);
        }
    }

    /// The verdict on this replica changes.
    fn judge(&mut self, verdict: Option<DivergenceMarker>, node: &mut Common, shell: &mut impl Shell<Machine = S>) {
        match verdict {
            Some(verdict) => {
                shell.observe(self.group, Observed::Fenced { replica: self.id, verdict: &verdict });
                self.fence(&verdict, node);
                node.comparing.verdicts.insert(self.place(), verdict);
            }
            None => {
                info!(node.log, "this replica's state matches the majority again; it resumes serving"; "group" => %self.group);
                self.compared.verdict = None;
                node.comparing.verdicts.remove(&self.place());
            }
        }
        self.record_verdict(node, shell);
        shell.changed(self);
        node.dirty.push(self.group);
    }

    fn fence(&mut self, verdict: &DivergenceMarker, node: &Common) {
        let (group, DivergenceMarker { kind, index, digests }) = (self.group, verdict);
        (self.compared.verdict, self.compared.judged) = (Some(*kind), *index);
        self.catch_up(node);
        self.replica.give_up_waiting();
        match kind {
            DivergenceKind::Condemned => {
                self.replica.never_lead();
                error!(node.log, "this replica's state diverged from the majority; it stops serving and will be rebuilt";
                    "group" => %group, "entry" => %index, "digests" => digests,
                    "advice" => "test this machine's memory, and please report the incident; see \
                     `balsa manual troubleshooting/states-that-differ`");
            }
            DivergenceKind::Disputed => {
                error!(node.log, "replica states have diverged and no majority agrees; the Raft group stops serving, and all \
                 copies are kept"; "group" => %group, "entry" => %index, "digests" => digests,
                    "advice" => "restart their nodes one at a time; \
                                 see `balsa manual troubleshooting/states-that-differ`");
            }
        }
    }

    /// Has the disk say what the verdict is, one write at a time.
    fn record_verdict(&mut self, node: &Common, shell: &mut impl Shell<Machine = S>) {
        let kind = self.compared.verdict;
        if kind == self.compared.recorded || std::mem::replace(&mut self.compared.is_recording, true) {
            return;
        }
        let verdict = node.comparing.verdicts.get(&self.place()).cloned();
        shell.run(jobs::record_verdict(self.owner(), node.evidence(), verdict));
    }

    pub(super) fn verdict_recorded(
        &mut self,
        done: io::Result<Option<DivergenceKind>>,
        node: &mut Common,
        shell: &mut impl Shell<Machine = S>,
    ) {
        self.compared.is_recording = false;
        match done {
            Ok(kind) => {
                self.compared.recorded = kind;
                self.record_verdict(node, shell);
            }
            Err(error) => {
                warn!(node.log, "cannot save a replica's divergence marker; retrying"; "group" => %self.group, "reason" => %error,
                    "advice" => "check the free space and the permissions of data_dir");
                self.look_at(node.tick + REST_TICKS, node);
            }
        }
        // A node judges rights and drops replicas by its catalog: it can't do anything with a wrong one.
        if self.group == GroupId::CATALOG && self.is_diverged() && !self.compared.is_recording {
            node.fail(HostError::CatalogDiffers { index: self.compared.judged });
        }
    }
}

impl<S: StateMachine> Host<S> {
    /// Takes up the verdicts that the disk holds. To be called before a group is brought up.
    pub(crate) fn recall(&mut self, verdicts: DivergenceMarkers) {
        self.node.comparing.verdicts = verdicts;
    }

    /// Hashes the states that have come to rest. To be called in each tick, once all nodes understand digests.
    pub fn compare(&mut self, shell: &mut impl Shell<Machine = S>) {
        let node = &mut self.node;
        node.comparing.is_on = true;
        for _ in 0..GROUPS_PER_TICK {
            let Some(&(tick, group)) = node.comparing.due.first().filter(|(tick, _)| *tick <= node.tick) else { break };
            node.comparing.due.remove(&(tick, group));
            if let Some(hosted) = self.groups.get_mut(&group) {
                hosted.look(node, shell);
            }
        }
        if node.tick.is_multiple_of(REST_TICKS) && !node.comparing.verdicts.is_empty() {
            shell.run(jobs::list_verdicts(node.evidence()));
        }
    }

    /// Forgets the verdicts on replicas that have gone, if an operator has removed them.
    pub(super) fn verdicts_listed(&mut self, listed: &DivergenceMarkers) {
        let is_hosted = |place: &(GroupId, u32)| self.groups.get(&place.0).is_some_and(|it| it.place() == *place);
        self.node.comparing.verdicts.retain(|place, _| listed.contains_key(place) || is_hosted(place));
    }

    /// A replica on another node tells its digest.
    pub(crate) fn hear_digest(&mut self, group: GroupId, told: StateDigest, shell: &mut impl Shell<Machine = S>) {
        if let Some(hosted) = self.groups.get_mut(&group).filter(|hosted| hosted.id == told.to) {
            hosted.hear(told, &mut self.node, shell);
        }
    }

    /// A group that is hosted here and is not fenced.
    #[must_use]
    pub fn serving(&self, group: GroupId) -> Option<&Hosted<S>> {
        self.get(group).filter(|hosted| !hosted.is_fenced())
    }

    /// The verdicts on replicas that are here, or have left evidence.
    #[must_use]
    pub fn differing(&self) -> Vec<Differing> {
        let one = |(&(group, generation), verdict): (&(GroupId, u32), &DivergenceMarker)| {
            let replica = ReplicaId::new(self.node.options.node, generation);
            let hosted = self.get(group).filter(|hosted| hosted.id == replica);
            let is_to_go = hosted.is_some_and(|hosted| hosted.compared.recorded == Some(DivergenceKind::Condemned));
            Differing { group, replica, verdict: verdict.clone(), is_hosted: hosted.is_some(), is_to_go }
        };
        self.node.comparing.verdicts.iter().map(one).collect()
    }

    /// The groups whose replica here is in doubt, each with the node that has another state.
    #[must_use]
    pub fn doubts(&self) -> Vec<(GroupId, NodeId)> {
        let groups = self.node.comparing.doubts.keys().filter_map(|(group, _)| self.serving(*group));
        groups.filter_map(|hosted| Some((hosted.group, hosted.contradicted_by(&self.node)?))).collect()
    }

    /// The groups whose leader lacks an entry that is committed here, each with that node.
    #[must_use]
    pub fn forks(&self) -> Vec<(GroupId, NodeId)> {
        self.hosted().filter_map(|hosted| Some((hosted.group, hosted.forked_from?))).collect()
    }

    /// Milestones since the start at which a replica here had the digest of a majority.
    #[must_use]
    pub fn agreed(&self) -> u64 {
        self.node.comparing.agreed
    }
}
