//! Decides when a replica with a large state writes a snapshot file, and when it fetches the leader's.
//!
//! To write one, the replica begins a segment and clones its state. Once that segment is durable, a background job writes the
//! clone beside it. Only then may the previous snapshot and its segments be deleted.
//!
//! Raft receives a leader's snapshot message only when the file is durable here and its state is loaded. Otherwise the
//! replica would give up its log for a state that it cannot restore.

use super::{Common, Host, HostError, Hosted, Shell};
use crate::jobs::Owner;
use crate::machine::StateMachine;
use crate::snapshot_file::write_job;
use crate::transfer::{until_dropped, Outcome, Transfer, Transferred};
use balsa_common::ids::{GroupId, LogIndex, NodeId};
use balsa_common::telemetry;
use balsa_storage::journal::base::Base;
use balsa_storage::segments::SegmentsError;
use futures::channel::oneshot;
use raft::eraftpb::Message;
use slog::{debug, info, warn};
use std::any::Any;
use std::collections::BTreeMap;

/// A shorter log is not worth a snapshot, however small the state is.
const LOG_BYTES_MIN: u64 = if cfg!(madsim) { 2 << 10 } else { 4 << 20 };
/// The log that is kept for a follower is at most this many times the state, or `HELD_LOGS_MIN` of the shortest logs.
const HELD_STATES_MAX: u64 = 4;
const HELD_LOGS_MIN: u64 = 64;

pub(super) struct Snapshots<S> {
    writing: Writing<S>,
    is_fetching: bool,
    /// The term of the offer that is being fetched. Dropping this interrupts the transfer.
    offer: Option<(u64, oneshot::Sender<()>)>,
    /// The base indexes of the files that were requested recently, each with the tick until which it is kept.
    pub sent: BTreeMap<LogIndex, u64>,
    interrupted: Option<Box<Transfer<S>>>,
    /// A file that a restart needs is damaged.
    pub is_damaged: bool,
    /// The state's largest size since the last snapshot began. A restart passes through that size.
    peak_bytes: u64,
    /// After a failure, nothing begins before this tick.
    retry_at: u64,
}

enum Writing<S> {
    Idle,
    /// Waits until the segment with this base is durable.
    Prepared(Box<(Base, S)>),
    Running,
}

impl<S> Snapshots<S> {
    pub fn new() -> Snapshots<S> {
        let writing = Writing::Idle;
        Snapshots {
            writing,
            is_fetching: false,
            offer: None,
            sent: BTreeMap::new(),
            interrupted: None,
            is_damaged: false,
            peak_bytes: 0,
            retry_at: 0,
        }
    }

    /// Whether a job may create files.
    pub fn is_busy(&self) -> bool {
        self.is_fetching || matches!(self.writing, Writing::Running)
    }
}

fn log_bytes_min(node: &Common) -> u64 {
    node.options.base_move_bytes.min(LOG_BYTES_MIN)
}

impl<S: StateMachine> Hosted<S> {
    /// Takes the next step towards a snapshot file, if one is due.
    pub(super) fn advance_snapshot(&mut self, node: &mut Common, shell: &mut impl Shell<Machine = S>) {
        let applied = self.replica.applied_index();
        if let Some(overtaken) = self.snapshots.interrupted.take_if(|transfer| transfer.index() <= applied) {
            shell.run_aside(overtaken.abandon(self.owner()));
        }
        if !self.replica.machine().is_large() || self.held.is_some() || self.resetting.is_some() {
            return;
        }
        if matches!(self.snapshots.writing, Writing::Idle) && self.is_snapshot_due(node) {
            self.prepare_snapshot(node);
        }
        self.snapshots.writing = match std::mem::replace(&mut self.snapshots.writing, Writing::Idle) {
            // The clone would keep replaced values in memory for as long as the disk is full.
            Writing::Prepared(_) if self.no_space => Writing::Idle,
            // An installed snapshot has overtaken it.
            Writing::Prepared(prepared) if Some(prepared.0.index) < self.segments.snapshot_index() => Writing::Idle,
            Writing::Prepared(prepared) if self.segments.is_durable_at(prepared.0.index) => {
                let (base, machine) = *prepared;
                let file = self.segments.new_snapshot(base.index, "part", node.options.reserve_bytes / 2);
                shell.run_aside(write_job(self.owner(), file, base, machine));
                Writing::Running
            }
            Writing::Prepared(prepared) if !self.is_moving() => {
                self.sync_segments(node, shell);
                Writing::Prepared(prepared)
            }
            unchanged => unchanged,
        };
    }

    fn is_snapshot_due(&mut self, node: &Common) -> bool {
        let (bytes, least) = (self.replica.machine().snapshot_bytes() as u64, log_bytes_min(node));
        self.snapshots.peak_bytes = self.snapshots.peak_bytes.max(bytes);
        let has_shrunk = self.snapshots.peak_bytes / 4 >= bytes.max(least);
        let has_long_log = self.segments.replayed_bytes() >= least.max(bytes / 2);
        has_long_log || has_shrunk || self.snapshots.is_damaged || self.segments.snapshot_index().is_none()
    }

    fn prepare_snapshot(&mut self, node: &mut Common) {
        node.trimmed.insert(self.group); // an idle group is visited again, in case it has to wait
        let is_blocked = self.no_space || self.capturing.is_some() || self.snapshots.is_fetching;
        if is_blocked || self.is_fenced() || node.tick < self.snapshots.retry_at {
            return;
        }
        let bytes = self.replica.machine().snapshot_bytes() as u64;
        if node.free_bytes < bytes + node.options.reserve_bytes / 2 {
            return self.postpone_snapshot(&format!("not enough disk space for {bytes} bytes"), node);
        }
        let base = self.replica.base();
        if base.index > self.segments.active_base() {
            self.segments.roll(base.clone());
        }
        self.snapshots.peak_bytes = bytes;
        self.snapshots.writing = Writing::Prepared(Box::new((base, self.replica.machine().clone())));
    }

    pub(super) fn snapshot_written(
        &mut self,
        index: LogIndex,
        done: Result<(), SegmentsError>,
        node: &mut Common,
        shell: &mut impl Shell<Machine = S>,
    ) {
        self.snapshots.writing = Writing::Idle;
        if let Err(error) = done {
            return self.snapshot_failed(error, node);
        }
        debug!(node.log, "snapshot file written"; "group" => %self.group, "index" => index.0);
        self.snapshots.is_damaged =
            index < self.replica.applied_index() && self.segments.damaged().any(|first| first > index);
        self.snapshots.sent.retain(|_, until| node.tick < *until);
        self.segments.add_snapshot_file(index);
        self.segments.advance_snapshot_index(index);
        self.replica.forget_snapshot();
        self.trim(shell);
    }

    /// Whether a follower that lags may delay trimming. One that never catches up, for example because its disk is full,
    /// must not fill this disk too.
    pub(super) fn may_hold_for_follower(&self, node: &Common) -> bool {
        let state_bytes = self.replica.machine().snapshot_bytes() as u64;
        let log_bytes_max = (HELD_STATES_MAX * state_bytes).max(HELD_LOGS_MIN * log_bytes_min(node));
        self.segments.bytes() <= log_bytes_max && node.free_bytes >= state_bytes + 2 * node.options.reserve_bytes
    }

    fn snapshot_failed(&mut self, source: SegmentsError, node: &mut Common) {
        match source.must_stop() {
            true => node.fail(HostError::Segments { group: self.group, source }),
            false => self.postpone_snapshot(&telemetry::chain(&source), node),
        }
    }

    fn postpone_snapshot(&mut self, reason: &str, node: &Common) {
        self.snapshots.retry_at = node.tick + node.options.reclaim_ticks;
        warn!(node.log, "cannot store a snapshot file; retrying"; "group" => %self.group, "reason" => reason,
            "advice" => "the disk needs three times the size of the state; \
                         see `balsa manual troubleshooting/a-full-disk`");
    }

    /// Starts or resumes fetching the state of `base`, which `message` offers. The leader repeats an ignored offer.
    pub(super) fn fetch_snapshot(
        &mut self,
        (from, message, base): (NodeId, Message, Base),
        node: &Common,
        shell: &mut impl Shell<Machine = S>,
    ) {
        // The earlier leader may be dead, and the group without a majority until this replica catches up.
        self.snapshots.offer.take_if(|(term, _)| *term < message.term);
        if self.snapshots.is_fetching || node.tick < self.snapshots.retry_at {
            return;
        }
        let resumed = self.snapshots.interrupted.take_if(|transfer| transfer.index() == base.index);
        let Some(transfer) = resumed.or_else(|| {
            info!(node.log, "fetching a snapshot file"; "group" => %self.group, "peer" => %from, "index" => base.index.0);
            // Its size is unknown. If it does not fit, it must fail before other groups are refused appends.
            let file = self.segments.new_snapshot(base.index, "fetched", node.options.reserve_bytes / 8 * 9);
            Some(Transfer::new(&base, file, S::loader(Some(self.replica.machine()))?))
        }) else {
            return;
        };
        let earlier = self.snapshots.interrupted.take().map(|earlier| earlier.abandon(self.owner()));
        let (guard, ask) = until_dropped(shell.ask());
        (self.snapshots.is_fetching, self.snapshots.offer) = (true, Some((message.term, guard)));
        shell.run_aside(transfer.job(earlier, self.owner(), ask, from, message));
    }
}

impl<S: StateMachine> Host<S> {
    /// Keeps a snapshot file, by default the newest, and the log after it for a while.
    pub(crate) fn hold_snapshot(&mut self, group: GroupId, index: Option<LogIndex>) {
        let Some(hosted) = self.groups.get_mut(&group) else { return };
        if let Some(index) = index.or(hosted.segments.snapshot_index()) {
            hosted.hold_files(&mut self.node);
            hosted.snapshots.sent.extend(hosted.files_held_until.map(|until| (index, until)));
        }
    }

    pub(super) fn transferred(&mut self, owner: Owner, done: Box<dyn Any + Send>, shell: &mut impl Shell<Machine = S>) {
        let (Some(hosted), Ok(done)) = (self.groups.get_mut(&owner.group), done.downcast::<Transferred<S>>()) else {
            return;
        };
        hosted.snapshots.is_fetching = false;
        self.node.dirty.push(owner.group);
        let Transferred { from, message, outcome } = *done;
        match outcome {
            Ok(Outcome::Complete(machine)) => {
                hosted.segments.add_snapshot_file(LogIndex(message.get_snapshot().get_metadata().index));
                self.step_restored(from, owner.group, message, Some(machine), shell);
            }
            Ok(Outcome::Interrupted(transfer)) => hosted.snapshots.interrupted = Some(transfer),
            Err(error) => hosted.snapshot_failed(error, &mut self.node),
        }
    }
}
