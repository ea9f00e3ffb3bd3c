//! Tracks damaged segments, schedules their repair, and reports those that cannot be repaired.
//!
//! The replica keeps running meanwhile: its state is in memory, and everything in the journal was applied. Readers that
//! need the damaged range wait briefly. One segment is repaired at a time, in the background. If no node has some of
//! its data, the repair is retried with a growing backoff, and soon after another node returns. An active segment is
//! sealed first.

use super::{Common, Host, Hosted, Shell};
use crate::host::HostError;
use crate::jobs::JobDone;
use crate::leftover;
use crate::machine::StateMachine;
use crate::repair::{self, Helpers, RepairOutcome};
use balsa_common::ids::{GroupId, LogIndex, Offset};
use balsa_common::telemetry;
use balsa_peers::{Asked, Piece};
use balsa_storage::segments::{Exchanged, LocatedFrames, SegmentsError};
use futures::channel::oneshot;
use slog::{info, warn};
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

/// Bytes of frames that another node gets at a time.
const PIECE_BYTES: usize = 2 << 20;
/// Ticks until the first attempt is repeated; each further pause is twice as long, up to the last.
const PAUSE_TICKS: u64 = 10;
const PAUSES_MAX: u32 = 9;

/// What a replica has lost, and nobody has who can be reached.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LostRange {
    pub group: GroupId,
    /// The offsets of the damaged segment. Most of them may be there.
    pub offsets: Range<Offset>,
    /// What exactly is lost, and why.
    pub reason: String,
}

/// Damaged segments in numbers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct HealingCounts {
    /// Segments that are waiting for repair.
    pub damaged: u64,
    /// Segments repaired since startup.
    pub repaired: u64,
    /// Bytes that were read in the background since the start, to find damage.
    pub scrubbed_bytes: u64,
}

impl HealingCounts {
    /// Adds those of another loop.
    pub fn add(&mut self, other: HealingCounts) {
        self.damaged += other.damaged;
        self.repaired += other.repaired;
        self.scrubbed_bytes += other.scrubbed_bytes;
    }
}

/// The damaged segments of a host.
#[derive(Default)]
pub(super) struct Healing {
    damaged: BTreeMap<(GroupId, LogIndex), Damaged>,
    /// The segment that is being repaired.
    under_way: Option<(GroupId, LogIndex)>,
    /// Segments repaired since startup.
    repaired: u64,
}

#[derive(Default)]
struct Damaged {
    /// The tick of the next attempt.
    next: u64,
    attempts: u32,
    /// Why the last one failed.
    lost: Option<LostRange>,
    /// Readers that need it.
    waiting: Vec<oneshot::Sender<()>>,
}

impl Healing {
    fn note(&mut self, group: GroupId, first: LogIndex) -> &mut Damaged {
        self.damaged.entry((group, first)).or_default()
    }

    /// Whether a segment of this group is being rewritten.
    pub fn repairs(&self, group: GroupId) -> bool {
        self.under_way.is_some_and(|(of, _)| of == group)
    }

    /// A node is there that was not: it may have what is lost.
    pub(crate) fn try_again(&mut self) {
        for damaged in self.damaged.values_mut() {
            (damaged.next, damaged.attempts, damaged.lost) = (0, 0, None);
        }
    }

    fn is_healed(&mut self, place: (GroupId, LogIndex)) {
        let damaged = self.damaged.remove(&place);
        for reader in damaged.into_iter().flat_map(|damaged| damaged.waiting) {
            let _ = reader.send(());
        }
    }

    /// Nothing came of it. Who waits for it is refused.
    fn failed(&mut self, place: (GroupId, LogIndex), tick: u64, lost: Option<LostRange>) {
        let damaged = self.note(place.0, place.1);
        damaged.next = tick + (PAUSE_TICKS << damaged.attempts.min(PAUSES_MAX));
        damaged.attempts += 1;
        damaged.lost = lost;
        damaged.waiting.clear();
    }
}

impl<S: StateMachine> Hosted<S> {
    /// A file of this group can't be read. One that is no part of its log any more is nobody's loss. Whether it is one.
    pub(super) fn suspect(&mut self, file: &Path, waiting: Option<oneshot::Sender<()>>, node: &mut Common) -> bool {
        let is_needed = self.segments.restarts_from(file);
        if is_needed {
            self.snapshots.is_damaged = true;
            node.dirty.push(self.group);
        }
        let Some(first) = self.segments.suspect(file) else { return is_needed };
        let damaged = node.healing.note(self.group, first);
        damaged.waiting.retain(|reader| !reader.is_canceled());
        // What can't be had now is refused at once.
        damaged.waiting.extend(waiting.filter(|_| damaged.lost.is_none()));
        true
    }

    /// What opening found.
    pub(super) fn note_damage(&self, node: &mut Common) {
        for first in self.segments.damaged() {
            node.healing.note(self.group, first);
        }
    }

    /// Starts repairing a segment if that is possible now, and returns whether it did.
    ///
    /// # Errors
    /// If there is not enough disk space.
    fn repair(
        &mut self,
        first: LogIndex,
        node: &mut Common,
        shell: &mut impl Shell<Machine = S>,
    ) -> Result<bool, LostRange> {
        if self.segments.is_active(first) && !self.is_moving() {
            self.roll(node, shell);
            self.sync_segments(node, shell);
            return Ok(false);
        }
        let Some(job) = self.segments.repair(first) else {
            if !self.is_moving() {
                self.sync_segments(node, shell); // what follows has yet to be written
            }
            return Ok(false);
        };
        let room = node.free_bytes.saturating_sub(node.options.reserve_bytes / 2);
        if job.bytes() > room {
            let reason = format!("not enough disk space to rewrite {} bytes", job.bytes());
            return Err(self.lost(first, reason));
        }
        let mut nodes: Vec<_> = self.members().map(|member| member.node()).collect();
        nodes.sort_unstable();
        nodes.dedup();
        nodes.retain(|member| *member != self.id.node());
        if !nodes.is_empty() && !nodes.iter().any(|member| node.connected.contains(member)) {
            return Ok(false);
        }
        let before = self.segments.history_to(LogIndex(first.0 - 1));
        let helpers = Helpers { owner: self.owner(), nodes, ask: shell.ask(), before };
        shell.run_aside(repair::repair::<S>(first, job, helpers));
        Ok(true)
    }

    fn lost(&self, first: LogIndex, reason: String) -> LostRange {
        LostRange { group: self.group, offsets: self.segments.offsets_of(first).unwrap_or_default(), reason }
    }

    pub(super) fn repaired(
        &mut self,
        first: LogIndex,
        done: Result<RepairOutcome, SegmentsError>,
        node: &mut Common,
        shell: &mut impl Shell<Machine = S>,
    ) {
        let place = (self.group, first);
        match done {
            Ok(RepairOutcome::Repaired(repaired)) => {
                node.healing.under_way = Some(place);
                let job = self.segments.begin_exchange(repaired);
                shell.run(repair::exchange(self.owner(), first, job));
            }
            Ok(RepairOutcome::Whole) => {
                self.segments.is_whole(first);
                node.healing.is_healed(place);
            }
            Ok(RepairOutcome::Lacking { lost, reason }) => {
                let (from, end) = (lost.start, lost.end);
                warn!(node.log, "cannot repair a damaged segment now"; "group" => %self.group,
                    "from_entry" => %from, "before_entry" => %end, "reason" => &reason,
                    "advice" => "bring back a node that has a replica of the partition; \
                                 see `balsa manual troubleshooting/damage`");
                node.healing.failed(place, node.tick, Some(self.lost(first, reason)));
                let is_oldest = first == self.segments.first_index();
                let (now, durable) = (self.replica.needed(), self.durable_start);
                if is_oldest && (now.offset > durable.offset || now.index > durable.index) && !self.is_moving() {
                    self.sync_segments(node, shell); // what is trimmed need not be had again, once that is durable
                }
            }
            Err(source) if source.must_stop() => node.fail(HostError::Segments { group: self.group, source }),
            Err(error) => {
                warn!(node.log, "a damaged segment is not repaired yet"; "group" => %self.group,
                    "reason" => telemetry::chain(&error),
                    "advice" => "the node keeps retrying; see `balsa manual troubleshooting/damage`");
                node.healing.failed(place, node.tick, None);
                if error.is_unreadable() {
                    self.suspect(error.file(), None, node);
                }
            }
        }
    }

    pub(super) fn exchanged(
        &mut self,
        first: LogIndex,
        done: Exchanged,
        node: &mut Common,
        shell: &mut impl Shell<Machine = S>,
    ) {
        let place = (self.group, first);
        match self.segments.finish_exchange(done) {
            Ok(true) => {
                info!(node.log, "a damaged segment was repaired"; "group" => %self.group, "first_entry" => %first);
                self.replica.log_trimmed(self.segments.first_index()); // it may begin later than it did
                node.healing.repaired += 1;
                node.healing.is_healed(place);
            }
            Err(source) if source.must_stop() => {
                return node.fail(HostError::Segments { group: self.group, source });
            }
            Ok(false) | Err(_) => node.healing.failed(place, node.tick, None),
        }
        self.begin_reset(shell); // these had to wait
        self.trim(shell);
    }
}

impl<S: StateMachine> Host<S> {
    /// Starts repairing a damaged segment, if one is due and no repair is running. Call it on every tick.
    pub fn heal(&mut self, shell: &mut impl Shell<Machine = S>) {
        let (tick, healing) = (self.node.tick, &mut self.node.healing);
        if healing.under_way.is_some() {
            return;
        }
        // The group that has waited longest, so that one without help holds up no other. Of neighbours the last one first:
        // what it begins with proves the one before.
        let due = healing.damaged.iter().filter(|(_, damaged)| damaged.next <= tick);
        let Some(((group, _), _)) = due.clone().min_by_key(|(_, damaged)| damaged.next) else { return };
        let Some((&place, _)) = due.clone().rfind(|(place, _)| place.0 == *group) else { return };
        let hosted = self.groups.get_mut(&place.0).filter(|hosted| hosted.segments.damaged().any(|at| at == place.1));
        let Some(hosted) = hosted else {
            return healing.is_healed(place); // trimmed, or replaced by a snapshot
        };
        match hosted.repair(place.1, &mut self.node, shell) {
            Ok(true) => self.node.healing.under_way = Some(place),
            Ok(false) => self.node.healing.note(place.0, place.1).next = tick + PAUSE_TICKS,
            Err(lost) => self.node.healing.failed(place, tick, Some(lost)),
        }
    }

    /// Somebody could not read a file of a group.
    pub(super) fn suspect(&mut self, group: GroupId, file: &Path, waiting: Option<oneshot::Sender<()>>) {
        if let Some(hosted) = self.groups.get_mut(&group) {
            hosted.suspect(file, waiting, &mut self.node);
        }
    }

    /// Records that a segment's repair has finished, whatever its outcome.
    pub(super) fn repair_finished(&mut self, done: &JobDone) {
        if matches!(done, JobDone::Repaired { .. } | JobDone::Exchanged { .. }) {
            self.node.healing.under_way = None;
        }
    }

    /// Another node has lost a piece of a group's log: it gets what is here of it.
    pub fn help(&mut self, asked: Asked, shell: &mut impl Shell<Machine = S>) {
        let Some(hosted) = self.groups.get_mut(&asked.group) else {
            if asked.piece == Piece::End {
                let end = self.leftover_end(asked.group);
                shell.run_aside(Box::pin(leftover::answer(asked, end)));
            }
            return;
        };
        match asked.piece {
            // The chain proves neither states nor results. An operator may still have a disputed log taken over.
            Piece::Frames { .. } | Piece::Base { .. } if hosted.is_fenced() => {}
            Piece::Base { .. } | Piece::Snapshot { .. } if hosted.withholds_state(&self.node) => {}
            Piece::End if hosted.is_diverged() => {}
            Piece::End => {
                shell.run_aside(repair::answer_end(asked, hosted.replica.remains(), hosted.segments.begins_after()))
            }
            Piece::PreviousEnd => {
                let end = self.previous_end(asked.group);
                shell.run_aside(Box::pin(leftover::answer(asked, end)));
            }
            Piece::Frames { from, end } => match hosted.segments.frames(from..end, PIECE_BYTES) {
                LocatedFrames::Cached(frames) => asked.answer(frames),
                LocatedFrames::Cold(read) => shell.run(repair::answer_read(asked, Box::pin(read.run()))),
                LocatedFrames::Absent => {}
            },
            Piece::Snapshot { index, position } => {
                if let Some(read) = hosted.segments.snapshot_range(index, position) {
                    if hosted.may_hold_for_follower(&self.node) {
                        self.hold_snapshot(asked.group, Some(index));
                    }
                    shell.run(repair::answer_read(asked, read));
                }
            }
            Piece::Size => asked.answer(hosted.segments.bytes().to_le_bytes().to_vec().into()),
            Piece::Base { index } => {
                // A node that lacks data which is trimmed here may start where this log starts.
                let begins = LogIndex(hosted.segments.first_index().0 - 1);
                if let Some(history) = hosted.segments.history_to(index.max(begins)) {
                    shell.run_aside(repair::answer_base::<S>(asked, history));
                }
            }
        }
    }

    /// What replicas here have lost, and nobody has who can be reached.
    #[must_use]
    pub fn lost(&self) -> Vec<LostRange> {
        self.node.healing.damaged.values().filter_map(|damaged| damaged.lost.clone()).collect()
    }

    /// How much damage there is, and was.
    #[must_use]
    pub(crate) fn healing_counts(&self) -> HealingCounts {
        let (healing, scrubbed_bytes) = (&self.node.healing, self.node.scrub.bytes);
        HealingCounts { damaged: healing.damaged.len() as u64, repaired: healing.repaired, scrubbed_bytes }
    }
}
