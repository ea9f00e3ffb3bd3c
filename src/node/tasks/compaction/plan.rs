//! Decides whether a partition needs a pass, and how far it reaches.
//!
//! Only the beginning of a log can be deleted. So the old pieces stay on disk until all records that were appended before them are
//! compacted too. A pass that cannot reach that far would add a copy of the table and free nothing, and is not started.

use super::space::Outlook;
use super::Stop;
use balsa_common::ids::{GroupId, LogIndex, Offset, TimestampMs, TopicId};
use balsa_common::limits::COMPACTION_SMALL_BYTES;
use balsa_server::router::Router;
use balsa_state::catalog::{Catalog, Cleanup};
use balsa_state::partition::{Begin, Compaction, CompactionCommand, PartitionView, Pass};
use balsa_storage::segments::Erasure;
use std::sync::Arc;

/// Fewer uncompacted bytes are not worth a pass, unless the topic has small or short-lived segments.
const DIRTY_BYTES_MIN: u64 = 16 << 20;
/// Before a pass that only time has made due, a partition rests this many times as long as its last pass took. Otherwise a
/// large table that hardly changes would be rewritten without pause.
const REST_FACTOR: u64 = 10;
/// A partition with new records gets a pass for its tombstones alone at most this often.
const TOMBSTONE_PASS_MS: u64 = 24 * 60 * 60 * 1_000;
/// The time to notice that a pass is due, and to erase what it has replaced.
const ERASURE_LEAD_MS: u64 = 10_000;
/// An idle partition gets this many entries while it waits for an age, so that a restart loses little of that time.
const ENTRIES_IN_AGE: u64 = 8;

pub(super) enum Plan {
    Begin(Begin),
    /// Continues the open pass, after this command if it is paused.
    Resume(Option<CompactionCommand>),
    /// Serves the requests with this command, and without a pass.
    Defer(CompactionCommand),
    /// Only records the log's time.
    NoteTime,
}

pub(super) struct Planner<'a> {
    router: &'a Router,
    catalog: &'a Catalog,
    group: GroupId,
    pub view: PartitionView,
    pub state: Arc<Compaction>,
    /// The last entry that `view` shows.
    planned_at: LogIndex,
    cleanup: Cleanup,
    /// The first offset that is not compacted.
    pub clean: Offset,
    now: TimestampMs,
}

impl<'a> Planner<'a> {
    pub fn new(
        router: &'a Router,
        catalog: &'a Catalog,
        (topic, group): (TopicId, GroupId),
        now: TimestampMs,
    ) -> Result<Planner<'a>, Stop> {
        let seen = router.driver().look(group, |view| Some((view.applied, view.machine.partition()?)));
        let ((planned_at, view), cleanup) = (seen.flatten().ok_or(Stop::Interrupted)?, catalog.cleanup(topic));
        let (state, clean) = (view.compaction.clone().unwrap_or_default(), view.needed().offset);
        Ok(Planner { router, catalog, group, view, state, planned_at, cleanup, clean, now })
    }

    /// An open pass comes first, even if there are newer requests: starting again would leave its pieces behind.
    pub async fn plan(&self, outlook: &Outlook) -> Result<Option<Plan>, Stop> {
        match self.state.pass {
            _ if !self.cleanup.compacts => Ok(None),
            Some(pass) if pass.is_paused() => self.plan_paused(pass, outlook).await,
            Some(_) => Ok(Some(Plan::Resume(None))),
            None => self.plan_new(outlook).await,
        }
    }

    async fn plan_paused(&self, pass: Pass, outlook: &Outlook) -> Result<Option<Plan>, Stop> {
        if self.older_than(self.cleanup.lag_ms_min).await? >= pass.through {
            let (as_of, delete_retention_ms) = (self.catalog.revision(), self.cleanup.delete_retention_ms);
            return Ok(Some(Plan::Resume(Some(CompactionCommand::Resume { as_of, delete_retention_ms }))));
        }
        match self.is_requested() {
            true if self.is_small(outlook) => self.plan_new(outlook).await,
            true => Ok(Some(self.defer())),
            false => self.note_time().await,
        }
    }

    /// Plans as if no pass were open.
    pub(crate) async fn plan_new(&self, outlook: &Outlook) -> Result<Option<Plan>, Stop> {
        let allowed = self.older_than(self.cleanup.lag_ms_min).await?;
        if self.is_requested() {
            // If this pass cannot reach the end, another one follows when it can.
            let below = self.view.tail;
            let erasure = match self.frees_pieces(allowed) {
                true => Erasure { below, ..self.erasure(allowed) },
                false if self.is_small(outlook) => Erasure { below, through: LogIndex::ZERO },
                false => return Ok(Some(self.defer())),
            };
            return Ok(Some(self.begin(allowed, erasure)));
        }
        if !self.frees_pieces(allowed) {
            return self.note_time().await;
        }
        if self.state.pending_erasure().is_some_and(|below| below <= allowed) || self.nears_lag_max(allowed).await? {
            return Ok(Some(self.begin(allowed, self.erasure(allowed))));
        }
        let has_expired = self.has_expired_tombstones();
        if has_expired || self.is_dirty(allowed, outlook).await? {
            let through = if outlook.is_low { allowed } else { allowed.min(self.newest_records().await?) };
            if self.frees_pieces(through) && (has_expired || self.is_dirty(through, outlook).await?) {
                // The maximum lag cannot start a pass for records that this one has compacted.
                let erases = has_expired || self.cleanup.lag_ms_max.is_some();
                return Ok(Some(self.begin(through, if erases { self.erasure(through) } else { Erasure::default() })));
            }
        }
        self.note_time().await
    }

    /// The offset below which a pass that begins now removes tombstones.
    pub fn horizon(&self) -> Offset {
        self.state.horizon_at(&self.view.jumps, self.now, self.cleanup.delete_retention_ms)
    }

    fn begin(&self, through: Offset, erasure: Erasure) -> Plan {
        let (as_of, delete_retention_ms) = (self.catalog.revision(), self.cleanup.delete_retention_ms);
        Plan::Begin(Begin { as_of, planned_at: self.planned_at, through, delete_retention_ms, erasure })
    }

    fn defer(&self) -> Plan {
        Plan::Defer(CompactionCommand::Defer { planned_at: self.planned_at, below: self.view.tail })
    }

    /// Everything that a pass to this offset replaces.
    fn erasure(&self, below: Offset) -> Erasure {
        let newest_piece = self.state.pieces().iter().map(|piece| piece.index).max().unwrap_or_default();
        Erasure { below, through: if below == self.view.tail { self.planned_at } else { newest_piece } }
    }

    fn is_requested(&self) -> bool {
        self.state.requested > self.state.served
    }

    fn is_small(&self, outlook: &Outlook) -> bool {
        outlook.stored_bytes + self.state.bytes() <= COMPACTION_SMALL_BYTES
    }

    fn frees_pieces(&self, through: Offset) -> bool {
        through >= self.state.written_at || self.state.pieces().is_empty()
    }

    /// The end of the uncompacted records that are stable, and have at least this age.
    async fn older_than(&self, age_ms: u64) -> Result<Offset, Stop> {
        match age_ms {
            0 => Ok(self.view.stable()),
            _ => self.appended_before(self.view.jumps.ago(self.now, age_ms)).await,
        }
    }

    async fn appended_before(&self, time: TimestampMs) -> Result<Offset, Stop> {
        if self.clean == self.view.stable() {
            return Ok(self.clean);
        }
        Ok(self.router.driver().offset_for_time(self.group, time).await??.clamp(self.clean, self.view.stable()))
    }

    /// Where the records begin that Kafka's active segment could hold. A consumer that reads up to an end offset that it has
    /// noted would miss the keys that they replace.
    async fn newest_records(&self) -> Result<Offset, Stop> {
        let (Planner { state, .. }, bytes) = (self, self.cleanup.segment_bytes);
        let by_size = match !state.pieces().is_empty() && state.appended_bytes <= bytes {
            true => self.clean,
            false => self.router.driver().look_at_segments(self.group, move |it| it.offset_before_last(bytes)).await?,
        };
        Ok(by_size.max(self.older_than(self.cleanup.segment_ms).await?))
    }

    fn took_ms(&self) -> u64 {
        self.state.last.map_or(0, |last| last.took_ms)
    }

    /// Clock jumps count, because resting too little does no harm.
    fn has_rested(&self, ms: u64) -> bool {
        self.state.last.is_none_or(|last| self.now.0.saturating_sub(last.time.0) >= ms)
    }

    /// Whether a pass must start now to erase in time. Clock jumps count here, and so does the time before a restart: an early
    /// pass breaks no promise.
    async fn nears_lag_max(&self, allowed: Offset) -> Result<bool, Stop> {
        let (Some(lag_ms), took_ms) = (self.cleanup.lag_ms_max, self.took_ms()) else { return Ok(false) };
        if allowed == self.clean || !self.has_rested((lag_ms / 2).clamp(took_ms, took_ms.saturating_mul(REST_FACTOR))) {
            return Ok(false);
        }
        let age_ms = lag_ms - (lag_ms / 2).min(took_ms.saturating_mul(2).saturating_add(ERASURE_LEAD_MS));
        Ok(self.appended_before(TimestampMs(self.now.0.saturating_sub(age_ms))).await? > self.clean)
    }

    /// How long the tombstones wait after the last pass, if there are any.
    fn tombstone_wait_ms(&self) -> Option<u64> {
        let is_idle = self.view.tail == self.state.written_at;
        let wait_ms = self.cleanup.delete_retention_ms.max(if is_idle { 0 } else { TOMBSTONE_PASS_MS });
        self.state.pieces().iter().any(|piece| piece.has_tombstones).then_some(wait_ms)
    }

    fn has_expired_tombstones(&self) -> bool {
        let is_over = |wait_ms| self.state.last.is_none_or(|last| last.time <= self.view.jumps.ago(self.now, wait_ms));
        self.has_rested(self.took_ms().saturating_mul(REST_FACTOR)) && self.tombstone_wait_ms().is_some_and(is_over)
    }

    /// To a restarted node, all the time since the last entry looks like a clock jump, by which nothing ages.
    async fn note_time(&self) -> Result<Option<Plan>, Stop> {
        let is_silent = |age_ms| self.now.0.saturating_sub(self.view.timestamp.0) > age_ms / ENTRIES_IN_AGE;
        for age_ms in [self.cleanup.lag_ms_min, self.cleanup.segment_ms] {
            if is_silent(age_ms) && self.older_than(age_ms).await? < self.view.stable() {
                return Ok(Some(Plan::NoteTime));
            }
        }
        let awaits_tombstones = self.tombstone_wait_ms().is_some_and(is_silent) && !self.has_expired_tombstones();
        Ok(awaits_tombstones.then_some(Plan::NoteTime))
    }

    /// Whether the uncompacted records below an offset are worth a pass. The ratio does not hold one back until it no longer fits.
    async fn is_dirty(&self, through: Offset, outlook: &Outlook) -> Result<bool, Stop> {
        if through == self.clean {
            return Ok(false);
        }
        let dirty = (through.0 - self.clean.0) as f64 * self.record_bytes(outlook);
        let is_urgent = outlook.is_low && self.has_rested(self.took_ms().saturating_mul(REST_FACTOR));
        if !is_urgent && dirty < self.cleanup.dirty_ratio_min * (dirty + self.state.bytes() as f64) {
            return Ok(false);
        }
        Ok(dirty as u64 >= DIRTY_BYTES_MIN.min(self.cleanup.segment_bytes)
            || (is_urgent && outlook.is_full)
            || self.older_than(self.cleanup.segment_ms).await? > self.clean)
    }

    /// The average size of an uncompacted record, from the newest sample that there is.
    fn record_bytes(&self, outlook: &Outlook) -> f64 {
        let Planner { state, view, .. } = self;
        let (bytes, records) = if state.appended_bytes > 0 {
            (state.appended_bytes, view.tail.0 - state.written_at.0)
        } else if state.pieces().is_empty() {
            (outlook.stored_bytes, view.tail.0 - self.clean.0)
        } else {
            (state.bytes(), state.records())
        };
        bytes as f64 / records.max(1) as f64
    }
}

#[cfg(test)]
mod tests;
