//! Decides whether a partition needs a pass, and how far it reaches.

use super::Stop;
use balsa_common::ids::{GroupId, LogIndex, Offset, TimestampMs, TopicId};
use balsa_server::router::Router;
use balsa_state::catalog::{Catalog, Cleanup};
use balsa_state::partition::{Begin, Compaction, PartitionView};
use balsa_storage::segments::Erasure;

/// Fewer uncompacted bytes are not worth a pass, unless the topic has small or short-lived segments.
const DIRTY_BYTES_MIN: u64 = 16 << 20;
/// Before a pass that only time has made due, a partition rests this many times as long as its last pass took. Otherwise a
/// large table that hardly changes would be rewritten without pause.
const REST_FACTOR: u64 = 10;
/// A partition with new records gets a pass for its tombstones alone at most this often.
const TOMBSTONE_PASS_MS: u64 = 24 * 60 * 60 * 1_000;

pub(super) enum Plan {
    Resume,
    Begin(Begin),
}

struct Planner<'a> {
    router: &'a Router,
    group: GroupId,
    view: &'a PartitionView,
    state: &'a Compaction,
    cleanup: Cleanup,
    /// The first offset that is not compacted.
    clean: Offset,
    now: TimestampMs,
}

pub(super) async fn plan(
    router: &Router,
    group: GroupId,
    catalog: &Catalog,
    topic: TopicId,
    now: TimestampMs,
) -> Result<Option<Plan>, Stop> {
    let seen = router.driver().look(group, |view| Some((view.applied, view.machine.partition()?)));
    let ((planned_at, view), cleanup) = (seen.flatten().ok_or(Stop::Interrupted)?, catalog.cleanup(topic));
    let state = view.compaction.clone().unwrap_or_default();
    if !cleanup.compacts {
        return Ok(None);
    }
    if state.pass.is_some_and(|pass| pass.planned_at >= state.requested) {
        return Ok(Some(Plan::Resume));
    }
    let planner = Planner { router, group, view: &view, state: &state, cleanup, clean: view.needed().offset, now };
    let through = planner.older_than(cleanup.lag_ms_min).await?;
    // The old pieces can be deleted only together with the records that were appended before them.
    let frees_pieces = through >= state.written_at || state.pieces().is_empty();
    let finishes_erasure = state.pending_erasure().is_some_and(|offset| offset <= through);
    let erasure = if state.requested > state.served
        || (frees_pieces && (finishes_erasure || planner.is_overdue().await?))
    {
        let newest_piece = state.pieces().iter().map(|piece| piece.index).max().unwrap_or_default();
        match frees_pieces {
            // Another pass follows once the open transaction has ended.
            _ if view.barrier() == Some(through) && state.requested > state.served => {
                Erasure { below: view.tail, through: if frees_pieces { newest_piece } else { LogIndex::ZERO } }
            }
            true => Erasure { below: through, through: if through == view.tail { planned_at } else { newest_piece } },
            false => Erasure { below: state.written_at, through: LogIndex::ZERO },
        }
    } else if frees_pieces && planner.is_dirty(through).await? {
        Erasure::default()
    } else {
        return Ok(None);
    };
    let (as_of, delete_retention_ms) = (catalog.revision(), cleanup.delete_retention_ms);
    Ok(Some(Plan::Begin(Begin { as_of, planned_at, through, delete_retention_ms, erasure })))
}

impl Planner<'_> {
    /// The end of the uncompacted records that are stable, and have at least this age.
    async fn older_than(&self, age_ms: u64) -> Result<Offset, Stop> {
        if age_ms == 0 || self.clean == self.view.tail {
            return Ok(self.view.stable());
        }
        let found = self.router.driver().offset_for_time(self.group, self.view.jumps.ago(self.now, age_ms));
        Ok(found.await??.clamp(self.clean, self.view.stable()))
    }

    fn has_rested(&self, ms: u64) -> bool {
        self.state.last.is_none_or(|last| last.time <= self.view.jumps.ago(self.now, ms))
    }

    /// Whether a record has reached the maximum lag, or tombstones have expired.
    async fn is_overdue(&self) -> Result<bool, Stop> {
        if !self.has_rested(self.state.last.map_or(0, |last| last.took_ms.saturating_mul(REST_FACTOR))) {
            return Ok(false);
        }
        let is_idle = self.view.tail == self.state.written_at;
        let expiry_ms = self.cleanup.delete_retention_ms.max(if is_idle { 0 } else { TOMBSTONE_PASS_MS });
        if self.has_rested(expiry_ms) && self.state.pieces().iter().any(|piece| piece.has_tombstones) {
            return Ok(true);
        }
        let Some(lag_ms) = self.cleanup.lag_ms_max else { return Ok(false) };
        Ok(self.older_than(lag_ms.max(self.cleanup.lag_ms_min)).await? > self.clean)
    }

    /// Whether the uncompacted records below an offset are worth a pass.
    async fn is_dirty(&self, through: Offset) -> Result<bool, Stop> {
        if through == self.clean {
            return Ok(false);
        }
        let dirty = (through.0 - self.clean.0) as f64 * self.record_bytes().await?;
        if dirty < self.cleanup.dirty_ratio_min * (dirty + self.state.bytes() as f64) {
            return Ok(false);
        }
        Ok(dirty as u64 >= DIRTY_BYTES_MIN.min(self.cleanup.segment_bytes)
            || self.older_than(self.cleanup.segment_ms).await? > self.clean)
    }

    /// The average size of an uncompacted record, from the newest sample that there is.
    async fn record_bytes(&self) -> Result<f64, Stop> {
        let Planner { state, view, .. } = self;
        let (bytes, records) = if state.appended_bytes > 0 {
            (state.appended_bytes, view.tail.0 - state.written_at.0)
        } else if state.pieces().is_empty() {
            (self.router.driver().stored_bytes(self.group).await?, view.tail.0 - self.clean.0)
        } else {
            (state.bytes(), state.records())
        };
        Ok(bytes as f64 / records.max(1) as f64)
    }
}
