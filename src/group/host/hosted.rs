//! One hosted group: its replica, its segments, and its pending effects.

use super::comparing::Compared;
use super::figures::Tally;
use super::snapshots::Snapshots;
use super::spares::Spares;
use super::throttle::Copying;
use super::{Common, HostError, ReplicaMetrics, Shell, Volume};
use crate::effects::{Answer, Effects, Fetch, Token};
use crate::inbound::{brings_entries, StepRejection};
use crate::jobs::{self, JobDone, Owner};
use crate::machine::StateMachine;
use crate::observe::Observed;
use crate::order::{EffectOrder, EffectSink};
use crate::previous_log::Saving;
use crate::replica::Replica;
use balsa_common::ids::{GroupId, LogIndex, NodeId, Offset, ReplicaId, Term};
use balsa_storage::journal::base::Base;
use balsa_storage::journal::{GroupWrite, StateFile};
use balsa_storage::segments::{Erasure, Frame, Needed, ResetDone, Segments};
use raft::eraftpb::{Entry, Message, MessageType};
use slog::{info, warn};
use std::collections::VecDeque;

/// A group that was idle for so many election timeouts is quiescent.
const QUIESCENT_AFTER_ELECTIONS: u64 = 3;

/// See the module's text.
pub struct Hosted<S: StateMachine> {
    /// The group.
    pub group: GroupId,
    /// This node's replica.
    pub id: ReplicaId,
    /// What decides.
    pub replica: Replica<S>,
    /// Its committed log.
    pub segments: Segments,
    order: EffectOrder,
    pub(super) spares: Spares,
    /// Effects that wait until the segments are reset after an installed snapshot.
    pub(super) held: Option<Box<Effects>>,
    /// The entries that the segments lacked when a snapshot was offered, if the log is worth keeping.
    pub(super) unapplied: Option<Vec<Entry>>,
    /// Runs before the segments are reset.
    pub(super) saving: Option<Box<Saving>>,
    /// The index at which a large state is being written down; no flush begins meanwhile.
    pub(super) capturing: Option<LogIndex>,
    /// A snapshot that came is being read.
    pub(super) restoring: bool,
    /// The active segment is to be sealed where that ends.
    pub(super) roll_wanted: bool,
    /// The group commit that ends the journal's references to places that were given up.
    pub(super) places_free_at: Option<u64>,
    /// The base to record once the flush under way is synced.
    pub(super) moving_base: Option<Box<Base>>,
    /// The file that has its state, if that is large.
    pub(super) moving_state: Option<StateFile>,
    /// The log's agreed start as of it.
    pub(super) moving_start: Needed,
    pub(super) flushing: bool,
    /// A base move was asked for while it could not be.
    pub(super) base_wanted: bool,
    /// Index of the last base handed to the journal.
    pub(super) recorded_base: LogIndex,
    /// Bases handed to the journal: group commit, index, and the log's agreed start as of it.
    pub(super) unsynced_bases: VecDeque<(u64, LogIndex, Needed)>,
    /// The log's agreed start as of the last durable base. Files are dropped by this one: after a crash the log starts
    /// there.
    pub(super) durable_start: Needed,
    /// What the journal was last told to erase, since this node started.
    pub(super) journal_erasure: Erasure,
    /// A backup or a follower is copying the log: no file is dropped before this tick, unless the disk is low.
    pub(super) files_held_until: Option<u64>,
    /// The job that resets the segments is running.
    pub(super) reset_running: bool,
    /// The segments are reset; the older ones are deleted once this group commit is durable.
    pub(super) resetting: Option<(u64, ResetDone)>,
    /// The file system had no room at the last flush.
    pub(super) no_space: bool,
    /// This follower drops new entries, because its disk is full and the majority does not need it.
    pub is_paused: bool,
    /// Not among those awake since this tick, which was the last that it was told of.
    quiescent_since: Option<u64>,
    /// The term led here, as last told.
    led: Option<Term>,
    led_tally: Tally,
    /// The log's start, as last looked at for trims.
    start_seen: Needed,
    /// The tick since which a trim left room to give back.
    pub(super) reclaim_since: Option<u64>,
    pub(super) compared: Compared,
    pub(super) snapshots: Snapshots<S>,
    /// The leader whose log lacks an entry that is committed here.
    pub(super) forked_from: Option<NodeId>,
}

impl<S: StateMachine> Hosted<S> {
    pub(super) fn new(group: GroupId, id: ReplicaId, replica: Replica<S>, segments: Segments, tick: u64) -> Hosted<S> {
        Hosted {
            group,
            id,
            order: EffectOrder::default(),
            spares: Spares::default(),
            held: None,
            unapplied: None,
            saving: None,
            forked_from: None,
            capturing: None,
            restoring: false,
            roll_wanted: false,
            places_free_at: None,
            moving_base: None,
            moving_state: None,
            moving_start: Offset::ZERO.into(),
            flushing: false,
            base_wanted: false,
            recorded_base: replica.applied_index(),
            unsynced_bases: VecDeque::new(),
            durable_start: replica.needed(),
            journal_erasure: Erasure::default(),
            files_held_until: None,
            reset_running: false,
            resetting: None,
            no_space: false,
            is_paused: false,
            quiescent_since: Some(tick),
            led: None,
            led_tally: Tally::default(),
            start_seen: Offset::ZERO.into(),
            reclaim_since: None,
            compared: Compared::default(),
            snapshots: Snapshots::new(),
            replica,
            segments,
        }
    }

    /// Whose jobs its jobs are.
    pub(super) fn owner(&self) -> Owner {
        Owner { group: self.group, replica: self.id }
    }

    /// The first offset that can be read: what was agreed to go is gone, even while its file is still there.
    #[must_use]
    pub fn start(&self) -> Offset {
        self.replica.machine().readable_from(self.uncompacted_start())
    }

    /// The first offset that can be read from its original entry.
    #[must_use]
    pub(crate) fn uncompacted_start(&self) -> Offset {
        self.segments.start_offset().max(self.replica.machine().log_start())
    }

    #[must_use]
    pub fn figures(&self) -> ReplicaMetrics {
        let (start, tail, bytes) = (self.start(), self.segments.tail(), self.segments.bytes());
        ReplicaMetrics { group: self.group, id: self.id, start, tail, bytes, led: self.led_tally.volume }
    }

    /// Whether effects are waiting for the segments to be reset.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.held.is_some()
    }

    /// Whether a visit would find something to do: most answers of followers, and most syncs, leave nothing.
    pub(super) fn has_work(&self) -> bool {
        self.replica.has_effects() || (self.quiescent_since.is_some() && !self.replica.is_quiescent())
    }

    /// Bounds what it keeps in memory of its log, as entries and as frames.
    pub(super) fn set_cache_bytes(&mut self, entries: usize, frames: usize) {
        self.segments.set_tail_cache_bytes(frames);
        self.replica.set_log_cache_bytes(entries);
    }

    /// Whether a majority of this group's voters is on nodes other than these.
    pub(super) fn majority_outside(&self, nodes: &[NodeId]) -> bool {
        let voters = self.replica.voters();
        let outside = voters.iter().filter(|voter| !nodes.contains(&voter.node())).count();
        outside > voters.len() / 2
    }

    /// Whether a majority of this group's voters is on other nodes that are connected and have disk space.
    pub(super) fn can_spare(&self, node: &Common) -> bool {
        let voters = self.replica.voters();
        let is_there = |other: &NodeId| node.connected.contains(other) && !node.full.contains(other);
        voters.iter().map(|voter| voter.node()).filter(is_there).count() > voters.len() / 2
    }

    /// Whether a member of this group lives on that node.
    pub(super) fn has_member_on(&self, node: NodeId) -> bool {
        self.members().any(|member| member.node() == node)
    }

    pub(super) fn members(&self) -> impl Iterator<Item = ReplicaId> + '_ {
        let conf = self.replica.conf_state();
        let ids = [&conf.voters, &conf.voters_outgoing, &conf.learners, &conf.learners_next];
        ids.into_iter().flatten().map(|id| ReplicaId(*id))
    }

    /// The answers for all who still wait: it is removed.
    pub(super) fn abandon(mut self) -> Vec<(Token, Answer)> {
        let mut answers = self.held.take().map(|effects| effects.answers).unwrap_or_default();
        answers.extend(self.replica.abandon());
        answers
    }

    /// Nobody tells a quiescent replica of ticks: it has to know how late it is before it stamps anything.
    pub(super) fn catch_up(&mut self, node: &Common) {
        if let Some(since) = &mut self.quiescent_since {
            let missed = node.tick - std::mem::replace(since, node.tick);
            self.replica.woke_after(missed, node.present.time, node.present.trust);
        }
    }

    /// Takes the replica's effects until it has no more.
    pub(super) fn perform(&mut self, node: &mut Common, shell: &mut impl Shell<Machine = S>) {
        if self.quiescent_since.is_some() && !self.replica.is_quiescent() {
            self.catch_up(node);
            self.quiescent_since = None;
            node.awake.insert(self.group);
            node.quiesced_without_member.remove(&self.group);
        }
        let mut changed = false;
        while self.held.is_none() {
            let Some(effects) = self.replica.take_effects() else { break };
            if let Some(source) = effects.unknown {
                return node.fail(HostError::UnknownCommand { group: self.group, source });
            }
            changed |= effects.view_changed;
            let (term, leads) = (self.replica.term(), self.replica.is_leader());
            let digest = || self.replica.machine().digest();
            shell.observe(self.group, Observed::Taken { effects: &effects, term, leads, digest: &digest });
            if let Some(base) = effects.installed_base() {
                self.keep_previous_log(base.index, node);
                self.segments.reset(base.clone());
                self.held = Some(Box::new(effects));
                self.forget_moving_base(node, shell);
                self.capturing = None;
                self.begin_reset(shell);
                break;
            }
            self.execute(effects, node, shell);
        }
        self.unapplied = None;
        self.spares.send_due(|message| shell.send(self.group, message));
        if node.delayed.note(self.group, self.replica.commits_told(), self.spares.has_waiting()) {
            shell.send_delayed_soon();
        }
        if changed {
            shell.changed(self);
            if self.led != self.replica.led {
                node.roles.changed(self.group, std::mem::replace(&mut self.led, self.replica.led), self.replica.led);
            }
            let start = self.replica.needed();
            if std::mem::replace(&mut self.start_seen, start) != start {
                node.trimmed.insert(self.group);
                node.is_erasing |= self.segments.must_erase(start);
            }
        }
        self.note_applied(node, shell);
        self.advance_snapshot(node, shell);
        self.move_base_if_worth_it(node, shell);
    }

    /// Gives the replica a message of a peer, and logs what no sound peer would send.
    pub(super) fn step(&mut self, from: NodeId, message: Message, node: &Common) {
        if message.msg_type() == MessageType::MsgSnapshot && self.unapplied.is_none() && self.is_worth_keeping(node) {
            self.unapplied = Some(self.replica.remains().rest);
        }
        if self.replica.is_leader() {
            self.replica.set_links(|peer| node.link_to(peer));
        }
        let is_of_other_leader = brings_entries(&message) && self.forked_from != Some(from);
        match self.replica.step(message) {
            Ok(()) if is_of_other_leader => self.forked_from = None,
            Err(StepRejection::Forked { .. }) if self.forked_from == Some(from) => {}
            Err(rejection @ StepRejection::Forked { .. }) => {
                self.forked_from = Some(from);
                warn!(node.log, "the log has forked"; "peer" => %from, "group" => %self.group, "reason" => %rejection,
                    "advice" => "see `balsa manual troubleshooting/an-undetected-older-copy`");
            }
            Err(rejection) if !rejection.is_ordinary() => {
                warn!(node.log, "Raft message rejected"; "peer" => %from, "group" => %self.group, "reason" => %rejection,
                    "advice" => "compare the versions of the two nodes in `balsa status`; if this continues, please report it");
            }
            _ => {}
        }
    }

    pub(super) fn execute(&mut self, mut effects: Effects, node: &mut Common, shell: &mut impl Shell<Machine = S>) {
        if effects.left {
            // It stays and votes until the catalog drops it: the group may need its vote to settle the change.
            info!(node.log, "replica is no longer a member"; "group" => %self.group);
        }
        self.choose_places(&mut effects, node);
        let mut answers = Vec::new();
        self.with_order(node, shell, &mut answers, |order, replica, sink| order.execute(replica, effects, sink));
        if self.segments.wants_roll() {
            self.roll(node, shell);
        }
        for (token, answer) in answers {
            shell.answer(token, answer, Some(self));
        }
    }

    /// All group commits through `through` are durable.
    pub(super) fn synced(&mut self, through: u64, node: &mut Common, shell: &mut impl Shell<Machine = S>) {
        self.with_order(node, shell, &mut Vec::new(), |order, replica, sink| order.synced(replica, through, sink));
        if !self.unsynced_bases.is_empty() || self.resetting.is_some() || self.has_work() {
            node.dirty.push(self.group);
        }
        self.bases_synced(through, shell);
        self.places_synced(through, node, shell);
    }

    fn with_order<T: Shell<Machine = S>>(
        &mut self,
        node: &mut Common,
        shell: &mut T,
        answers: &mut Vec<(Token, Answer)>,
        act: impl FnOnce(&mut EffectOrder, &mut Replica<S>, &mut Sink<'_, T>),
    ) {
        let leads = self.replica.is_leader();
        let owner = self.owner();
        let (copying, withholds_state) = (self.copying(), self.withholds_state(node));
        if leads {
            self.led_tally.term = Some(self.replica.term());
        }
        self.spares.ids.clear();
        self.spares.ids.extend(self.replica.contacts.spares().filter(|_| !node.writers.are_many()));
        let (segments, led_tally, spares) = (&mut self.segments, &mut self.led_tally, &mut self.spares);
        let sink =
            &mut Sink { owner, leads, copying, withholds_state, segments, led_tally, spares, node, shell, answers };
        act(&mut self.order, &mut self.replica, sink);
    }

    /// A tick of one that is awake. Whether it still is.
    pub(super) fn tick(&mut self, node: &mut Common) -> bool {
        self.adapt(node);
        self.replica.tick(node.present.time, node.present.trust);
        let quiescent_after = QUIESCENT_AFTER_ELECTIONS * node.options.replica.election_ticks as u64;
        if self.replica.may_quiesce(quiescent_after) {
            self.replica.quiesce();
            node.quiesced_without_member.extend(self.replica.has_absent().then_some(self.group));
        }
        if self.replica.has_effects() {
            node.dirty.push(self.group);
        }
        if self.replica.is_quiescent() {
            self.quiescent_since = Some(node.tick);
        }
        self.quiescent_since.is_none()
    }

    /// A job of this group came back.
    pub(super) fn job_done(&mut self, done: JobDone, node: &mut Common, shell: &mut impl Shell<Machine = S>) {
        match done {
            JobDone::Captured { base, state, .. } => self.captured_aside(base, state, node, shell),
            JobDone::SnapshotWritten { index, done, .. } => self.snapshot_written(index, done, node, shell),
            JobDone::Flushed { done, .. } => self.flushed(done, node, shell),
            JobDone::Reset { done, .. } => self.reset_done(done, node, shell),
            JobDone::Shortened { done, .. } => self.shortened(done, node, shell),
            JobDone::Dropped { done, .. } => {
                if let Err(source) = done {
                    node.fail(HostError::Segments { group: self.group, source });
                }
            }
            JobDone::FetchedEntries { fetch, entries, .. } => match entries {
                Ok(entries) => {
                    // A follower that makes progress must not be overtaken by the next snapshot.
                    let is_behind = |index: LogIndex| entries.first().is_some_and(|entry| entry.index <= index.0);
                    if self.segments.snapshot_index().is_some_and(is_behind) && self.may_hold_for_follower(node) {
                        self.hold_files(node);
                    }
                    if self.copying().is_some_and(|it| it.throttles(fetch)) {
                        node.note_caught_up(&entries);
                    }
                    self.replica.entries_fetched(fetch, entries);
                }
                Err(error) => {
                    warn!(node.log, "cannot read entries for a follower"; "group" => %self.group, "reason" => %error,
                        "advice" => "damaged data is repaired from other nodes automatically; see \
                         `balsa manual troubleshooting/damage`");
                    _ = self.suspect(error.file(), None, node);
                    self.replica.entries_unavailable(fetch);
                }
            },
            JobDone::FetchedBase { base, .. } => match base {
                // Its snapshot file was replaced during the read.
                Ok(base) if Some(base.index) < self.segments.snapshot_index() => self.replica.base_unavailable(),
                Ok(base) => self.replica.base_fetched(base),
                Err(error) => {
                    warn!(node.log, "snapshot unavailable"; "group" => %self.group, "reason" => %error,
                        "advice" => "damaged data is repaired from other nodes automatically; see \
                         `balsa manual troubleshooting/damage`");
                    _ = self.suspect(error.file(), None, node);
                    self.replica.base_unavailable();
                }
            },
            JobDone::Repaired { first, done, .. } => self.repaired(first, done, node, shell),
            JobDone::Exchanged { first, done, .. } => self.exchanged(first, done, node, shell),
            JobDone::Hashed { round, .. } => return self.hashed(*round, node, shell),
            JobDone::VerdictRecorded { done, .. } => return self.verdict_recorded(done, node, shell),
            JobDone::Restored { .. }
            | JobDone::Transferred { .. }
            | JobDone::VerdictsListed { .. }
            | JobDone::Scrubbed { .. }
            | JobDone::Unreadable { .. }
            | JobDone::Answered { .. }
            | JobDone::DirRemoved { .. } => return, // the host's own
        }
        node.dirty.push(self.group);
    }
}

/// Where the effects of one group go.
struct Sink<'a, T> {
    owner: Owner,
    leads: bool,
    copying: Option<Copying>,
    withholds_state: bool,
    segments: &'a mut Segments,
    led_tally: &'a mut Tally,
    spares: &'a mut Spares,
    node: &'a mut Common,
    shell: &'a mut T,
    answers: &'a mut Vec<(Token, Answer)>,
}

impl<T: Shell> EffectSink for Sink<'_, T> {
    fn observe(&mut self, what: Observed<'_>) {
        self.shell.observe(self.owner.group, what);
    }

    fn persist(&mut self, write: GroupWrite) -> u64 {
        self.node.writers.note(write.group);
        self.node.cap.adds(&write, self.leads);
        self.node.commits.add(write)
    }

    fn send(&mut self, message: Message) {
        if self.withholds_state && message.msg_type() == MessageType::MsgSnapshot {
            return; // a second replica with a wrong state would condemn the right one
        }
        self.spares.offer(message, |message| self.shell.send(self.owner.group, message));
    }

    fn append(&mut self, frame: Frame) {
        let (tail, term, bytes) = (self.segments.tail(), frame.term, frame.data.len() as u64);
        self.segments.append(frame);
        let records = self.segments.tail().0.saturating_sub(tail.0);
        if self.led_tally.term == Some(term) && records > 0 {
            self.led_tally.volume += Volume { records, bytes };
        }
    }

    fn fetch(&mut self, fetch: Fetch) {
        let is_throttled = self.copying.as_ref().is_some_and(|it| it.throttles(fetch));
        let now = if is_throttled { self.node.may_catch_up_now(self.owner, fetch) } else { Some(fetch) };
        if let Some(fetch) = now {
            self.shell.run(jobs::fetch(self.owner, self.segments, fetch));
        }
    }

    fn answer(&mut self, answers: Vec<(Token, Answer)>) {
        *self.answers = answers;
    }
}
