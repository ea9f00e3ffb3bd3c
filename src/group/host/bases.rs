//! Manages the files of one group: advances its base, trims its log, and replaces its segments with an installed
//! snapshot.
//!
//! A base is a snapshot of the group's state at an index. First the segments are synced through that index. Then the
//! journal records the base, and may drop the entries before it. Last, the data below the base's log start offset is
//! deleted.

use super::{Common, HostError, Hosted, Shell};
use crate::jobs;
use crate::machine::StateMachine;
use crate::observe::Observed;
use crate::previous_log::Saving;
use balsa_common::ids::LogIndex;
use balsa_common::limits::LARGE_SNAPSHOT_BYTES;
use balsa_common::telemetry;
use balsa_storage::journal::base::Base;
use balsa_storage::journal::{GroupWrite, JournalError, StateFile};
use balsa_storage::segments::{DropJob, FlushDone, Needed, ResetDone, SegmentsError, Shortened};
use bytes::Bytes;
use slog::warn;

impl<S: StateMachine> Hosted<S> {
    pub(super) fn move_base_if_worth_it(&mut self, node: &mut Common, shell: &mut impl Shell<Machine = S>) {
        if self.flushing || self.no_space || self.replica.applied_index() <= self.recorded_base {
            return;
        }
        // A trim waits for no more appends: on a full disk there are none, and it is there to make room.
        let trims = || self.unsynced_bases.is_empty() && self.trimmed_bytes() > 0;
        // Each base rewrites a large state in full, which pays off only after an equal amount of log.
        let worth_it = |unsynced| unsynced >= node.options.base_move_bytes.max(self.snapshot_bytes());
        if self.base_wanted || worth_it(self.segments.unsynced_bytes()) || trims() {
            self.move_base(node, shell);
        }
    }

    /// The size of the state in a base.
    fn snapshot_bytes(&self) -> u64 {
        let machine = self.replica.machine();
        if machine.is_large() {
            0
        } else {
            machine.snapshot_bytes() as u64
        }
    }

    /// Captures the group's state as of now; once the segments are synced through it, it becomes the group's base.
    pub(super) fn move_base(&mut self, node: &mut Common, shell: &mut impl Shell<Machine = S>) {
        if self.capturing.is_some() {
            return;
        }
        let nothing_new = self.replica.applied_index() <= self.recorded_base && !self.roll_wanted;
        if self.flushing || self.held.is_some() || self.resetting.is_some() || nothing_new {
            self.base_wanted = true;
            return;
        }
        if node.leaves_rest_to_journal() && !self.trim_makes_room() {
            self.base_wanted = true;
            self.no_space = true;
            node.lacks_space = true;
            return;
        }
        self.base_wanted = false;
        self.moving_start = self.replica.needed();
        let (machine, base) = (self.replica.machine(), self.replica.base_but_state());
        self.capturing = Some(base.index);
        if self.snapshot_bytes() < LARGE_SNAPSHOT_BYTES as u64 {
            let state = machine.base_state();
            self.captured(Box::new(Base { state, ..base }), node, shell);
        } else {
            shell.run_aside(jobs::capture(self.owner(), machine.clone(), base, node.options.states.clone()));
        }
    }

    /// A large state is written down. The journal takes it from its file, or writes one by itself and says what is wrong.
    pub(super) fn captured_aside(
        &mut self,
        base: Box<Base>,
        state: Result<StateFile, JournalError>,
        node: &mut Common,
        shell: &mut impl Shell<Machine = S>,
    ) {
        let is_wanted = self.capturing == Some(base.index);
        match state {
            Ok(file) if is_wanted && base.index > self.recorded_base => self.moving_state = Some(file),
            Ok(file) => shell.run(jobs::forget(self.owner(), node.options.states.clone(), file)),
            Err(error) if is_wanted && error.is_no_room() => {
                (self.capturing, self.base_wanted, self.no_space) = (None, true, true);
                node.lacks_space = true;
                return;
            }
            Err(_) => {}
        }
        if is_wanted {
            self.captured(base, node, shell);
        }
    }

    /// What the log amounted to when [`Hosted::move_base`] was called is written down.
    fn captured(&mut self, base: Box<Base>, node: &mut Common, shell: &mut impl Shell<Machine = S>) {
        self.capturing = None;
        if self.roll_wanted && !self.may_seal_after(base.index) {
            self.base_wanted = true;
        } else if std::mem::take(&mut self.roll_wanted) && base.index > self.segments.active_base() {
            self.segments.roll(Base::clone(&base));
        }
        if base.index > self.recorded_base {
            self.moving_base = Some(base);
        }
        if !self.flush(shell) {
            self.record_base(node, shell);
        }
    }

    /// Seals the active segment: where the log ends now or, if the state is large, where it will have ended when that
    /// is written down. It also waits while the journal refers to later entries there.
    pub(super) fn roll(&mut self, node: &mut Common, shell: &mut impl Shell<Machine = S>) {
        self.withdraw_from_segment(node);
        let is_small = self.snapshot_bytes() < LARGE_SNAPSHOT_BYTES as u64;
        if is_small && self.capturing.is_none() && self.may_seal_after(self.replica.applied_index()) {
            self.roll_wanted = false;
            self.segments.roll(self.replica.base());
        } else if !std::mem::replace(&mut self.roll_wanted, true) {
            self.move_base(node, shell);
        }
    }

    /// Syncs the segments with their names, and moves the base to their end.
    pub(super) fn sync_segments(&mut self, node: &mut Common, shell: &mut impl Shell<Machine = S>) {
        match self.replica.applied_index() > self.recorded_base || self.capturing.is_some() {
            true => self.move_base(node, shell),
            false => _ = self.flush(shell),
        }
    }

    /// Whether there is anything to flush.
    fn flush(&mut self, shell: &mut impl Shell<Machine = S>) -> bool {
        let Some(job) = self.segments.begin_flush(true) else { return false };
        self.flushing = true;
        shell.run(jobs::flush(self.owner(), job));
        true
    }

    fn record_base(&mut self, node: &mut Common, shell: &mut impl Shell<Machine = S>) {
        let Some(base) = self.moving_base.take() else { return };
        shell.observe(self.group, Observed::BaseMoved { index: base.index });
        self.recorded_base = base.index;
        let state = self.moving_state.take();
        let base = if state.is_some() { Base { state: Bytes::new(), ..*base } } else { *base };
        let group_commit = node.commits.add(GroupWrite { state, ..GroupWrite::of_base(self.group, base) });
        self.unsynced_bases.push_back((group_commit, self.recorded_base, self.moving_start));
    }

    pub(super) fn flushed(&mut self, done: FlushDone, node: &mut Common, shell: &mut impl Shell<Machine = S>) {
        self.flushing = false;
        match self.segments.finish_flush(done) {
            Ok(_) => {
                node.refused_room.remove(&self.group);
                self.begin_reset(shell);
                self.record_base(node, shell);
                self.trim(shell); // of a segment that waited for the next one's name
                if self.base_wanted {
                    self.move_base(node, shell);
                }
            }
            Err(error) => self.write_failed(error, node, shell),
        }
    }

    /// All group commits through `through` are durable, and so may be a base, or the snapshot that replaced the
    /// segments.
    pub(super) fn bases_synced(&mut self, through: u64, shell: &mut impl Shell<Machine = S>) {
        while let Some((_, index, start)) = self.unsynced_bases.pop_front_if(|(number, ..)| *number <= through) {
            self.segments.base_moved(index);
            self.durable_start = start;
        }
        if let Some((_, done)) = self.resetting.take_if(|(group_commit, _)| *group_commit <= through) {
            let dropped = self.segments.finish_reset(done);
            self.drop_files(dropped, shell);
        }
        self.trim(shell);
    }

    /// Drops whole segments below the agreed start of the log.
    pub(super) fn trim(&mut self, shell: &mut impl Shell<Machine = S>) {
        let dropped = self.segments.drop_before(self.unless_held(self.durable_start));
        self.trimmed(dropped, shell);
        if self.files_held_until.is_none() {
            self.snapshots.sent.clear();
        }
        if let Some(job) = self.segments.drop_old_snapshots(|index| self.snapshots.sent.contains_key(index)) {
            shell.run(jobs::drop_snapshots(self.owner(), job));
        }
    }

    fn trimmed(&mut self, dropped: Option<DropJob>, shell: &mut impl Shell<Machine = S>) {
        if dropped.is_some() {
            self.replica.log_trimmed(self.segments.first_index());
        }
        self.drop_files(dropped, shell);
    }

    fn drop_files(&mut self, dropped: Option<DropJob>, shell: &mut impl Shell<Machine = S>) {
        if let Some(job) = dropped {
            shell.run(jobs::drop_files(self.owner(), job));
        }
    }

    /// Bytes of files that would go if the newest state were the durable base.
    fn trimmed_bytes(&self) -> u64 {
        self.segments.could_drop_before(self.unless_held(self.replica.needed()))
    }

    /// A backup needs all entries while it runs.
    fn unless_held(&self, start: Needed) -> Needed {
        self.files_held_until.map_or(start, |_| Needed { index: LogIndex::ZERO, ..start })
    }

    /// Whether a trim makes more room than the flush before it takes.
    pub(super) fn trim_makes_room(&self) -> bool {
        let trimmed = self.trimmed_bytes();
        trimmed > 0 && trimmed >= self.segments.unsynced_bytes()
    }

    /// Whether the log has all its records, and there is space for it beside a new one.
    pub(super) fn is_worth_keeping(&self, node: &Common) -> bool {
        let (machine, (index, tail)) = (self.replica.machine(), self.segments.begins_after());
        let has_space = node.free_bytes / 2 >= node.options.reserve_bytes;
        node.options.keeps_previous_logs
            && has_space
            && machine.has_readers()
            && machine.lacking(index, tail).is_empty()
    }

    /// The snapshot at this index is about to replace the segments.
    pub(super) fn keep_previous_log(&mut self, index: LogIndex, node: &Common) {
        let Some(log) = self.unapplied.take().and_then(|rest| Some((self.segments.replaced_files()?, rest))) else {
            return;
        };
        let replica = (self.group, self.id.generation(), index);
        self.saving = Some(Box::new(Saving::new(node.disk.clone(), &node.options.groups_dir, replica, log)));
    }

    /// Puts an installed snapshot's first segment in place, if one waits for that and nothing stands in its way.
    pub(super) fn begin_reset(&mut self, shell: &mut impl Shell<Machine = S>) {
        if self.held.is_none() || self.reset_running {
            return;
        }
        let Some(job) = self.segments.begin_reset() else { return };
        self.reset_running = true;
        shell.run(jobs::reset(self.owner(), self.saving.take(), job));
    }

    /// Called once the segments are reset after an installed snapshot. Resumes the replica's pending effects.
    pub(super) fn reset_done(
        &mut self,
        done: Result<ResetDone, SegmentsError>,
        node: &mut Common,
        shell: &mut impl Shell<Machine = S>,
    ) {
        match done {
            Ok(done) => {
                node.refused_room.remove(&self.group);
                self.reset_running = false;
                let Some(effects) = self.held.take() else { return };
                self.resetting = Some((node.commits.next(), done));
                self.recorded_base = self.replica.applied_index();
                self.durable_start = Needed { offset: self.segments.start_offset(), ..self.replica.needed() };
                self.execute(*effects, node, shell);
                shell.changed(self);
            }
            Err(error) => self.write_failed(error, node, shell),
        }
    }

    fn write_failed(&mut self, source: SegmentsError, node: &mut Common, shell: &mut impl Shell<Machine = S>) {
        if !source.is_no_space() {
            return node.fail(HostError::Segments { group: self.group, source });
        }
        if !node.reserve_reached {
            warn!(node.log, "the disk or its quota is full; appends are refused until space is freed"; "group" => %self.group,
                "advice" => "free disk space, or trim topics; see `balsa manual troubleshooting/a-full-disk`");
        }
        node.reserve_reached = true;
        node.refused_room.insert(self.group);
        node.lacks_space = true;
        self.no_space = true;
        self.reset_running = false;
        self.forget_moving_base(node, shell);
        self.base_wanted = true;
    }

    /// The base that was to be recorded next is none any more.
    pub(super) fn forget_moving_base(&mut self, node: &mut Common, shell: &mut impl Shell<Machine = S>) {
        self.moving_base = None;
        if let Some(file) = self.moving_state.take() {
            shell.run(jobs::forget(self.owner(), node.options.states.clone(), file));
        }
    }

    /// Seals the active segment, so that a later replica can reuse all local data. Returns whether that is done and no
    /// write is in progress.
    pub(super) fn comes_to_rest(&mut self, node: &mut Common, shell: &mut impl Shell<Machine = S>) -> bool {
        if !self.segments.rest() || self.is_moving() || self.reset_running || self.snapshots.is_busy() {
            return false;
        }
        if self.segments.last_index() > self.segments.active_base() {
            self.roll(node, shell);
        } else if self.segments.is_written() {
            return true;
        }
        self.sync_segments(node, shell);
        false
    }

    /// Whether its segments or their base are about to change: a flush, a base that is not durable yet, a snapshot.
    pub(super) fn is_moving(&self) -> bool {
        let base = !self.unsynced_bases.is_empty();
        let segments = self.flushing || self.capturing.is_some() || self.held.is_some() || self.resetting.is_some();
        segments || self.no_space || base
    }

    pub(super) fn shortened(
        &mut self,
        done: Result<Option<Shortened>, SegmentsError>,
        node: &mut Common,
        shell: &mut impl Shell<Machine = S>,
    ) {
        let dropped = match self.segments.finish_shorten(done) {
            Ok(dropped) => dropped,
            Err(source) if source.must_stop() => {
                return node.fail(HostError::Segments { group: self.group, source });
            }
            Err(error) => {
                if error.is_unreadable() {
                    _ = self.suspect(error.file(), None, node);
                }
                warn!(node.log, "cannot free the disk space of trimmed records yet"; "group" => %self.group, "reason" => telemetry::chain(&error),
                    "advice" => "the node retries; if that fails too, see `balsa manual troubleshooting/a-full-disk`");
                None
            }
        };
        self.trimmed(dropped, shell);
        self.begin_reset(shell);
        self.trim(shell); // what had to wait for this
    }
}
