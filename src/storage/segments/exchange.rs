//! Replaces a damaged segment with its repaired copy.
//!
//! This order survives a crash at any point:
//!
//! 1. The new file is written and synced under a temporary name (`repair`).
//! 2. The damaged file gets a second name, under which it is kept for diagnosis.
//! 3. The new file atomically takes the original name, so a crash leaves one of the two there.
//! 4. The index is rewritten. Until then the old one is either still correct or rebuilt when needed.
//!
//! A copy that starts later than the damaged segment has its own name. Its header marks the start of the log, so
//! opening treats the damaged file as a leftover; that file is deleted last.
//!
//! As while a segment is shortened, no file is deleted and no snapshot replaces the log during the exchange.

use super::index;
use super::repair::Repaired;
use super::scan::write_index;
use super::trim::remove;
use super::{Segment, Segments, SegmentsError};
use crate::disk::Disk;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// How a damaged file that was replaced is called.
pub(super) const DAMAGED: &str = "damaged";
/// Damaged files that a group keeps; the oldest segment's goes first.
const DAMAGED_KEPT_MAX: usize = 2;

/// Exchanges the files.
#[must_use = "a job that is not run blocks all removals"]
pub struct ExchangeJob {
    disk: Arc<dyn Disk>,
    dir: Arc<super::dir::LogDir>,
    repaired: Box<Repaired>,
    /// Its segment is still part of the log, and nothing else is under way with the files.
    has_place: bool,
}

/// The outcome of an exchange; goes to [`Segments::finish_exchange`].
pub struct Exchanged {
    repaired: Box<Repaired>,
    has_place: bool,
    result: Result<(), SegmentsError>,
}

impl Segments {
    /// The job that puts a segment in its place; or removes it, if that is gone or can't be had now.
    pub fn begin_exchange(&mut self, repaired: Box<Repaired>) -> ExchangeJob {
        let is_busy = self.failed || self.exchanging || self.resetting.is_some();
        let has_place = !is_busy && self.segments.iter().any(|segment| segment.path == repaired.replaces);
        self.exchanging |= has_place;
        ExchangeJob { disk: self.disk.clone(), dir: self.dir.clone(), repaired, has_place }
    }

    /// Applies a job's result. Returns whether the segment is intact again.
    ///
    /// # Errors
    /// `WriteFailed`, `SyncFailed`: the node stops. `NoSpace`: the repair must be repeated.
    pub fn finish_exchange(&mut self, done: Exchanged) -> Result<bool, SegmentsError> {
        let Exchanged { repaired, has_place, result } = done;
        if !has_place {
            return result.map(|()| false);
        }
        self.exchanging = false;
        self.failed |= result.as_ref().is_err_and(SegmentsError::must_stop);
        result?;
        let Some(segment) = self.segments.iter_mut().find(|segment| segment.path == repaired.replaces) else {
            if let Some(reset) = &mut self.resetting {
                reset.old.push(repaired.path);
            }
            return Ok(false);
        };
        self.shelf.put(repaired.summary.first_index(), Arc::new(repaired.index));
        *segment = Segment::written(repaired.path, repaired.summary, None);
        Ok(true)
    }
}

impl ExchangeJob {
    /// Exchanges the files. Never fails by itself: the result goes to [`Segments::finish_exchange`].
    pub async fn run(self) -> Exchanged {
        let result = match self.has_place {
            true => self.exchange().await,
            false => remove(&*self.disk, &self.repaired.at).await,
        };
        Exchanged { repaired: self.repaired, has_place: self.has_place, result }
    }

    async fn exchange(&self) -> Result<(), SegmentsError> {
        let (disk, Repaired { path, replaces, at, summary, index }) = (&*self.disk, &*self.repaired);
        self.keep_damaged().await;
        disk.rename(at, path).await.map_err(|error| SegmentsError::write(path, error))?;
        disk.sync_dir(&self.dir).await.map_err(|error| SegmentsError::sync(&self.dir, error))?;
        match write_index(disk, path, index::encode(summary, index)).await {
            Err(error) if error.is_no_space() => {} // it is built when it is needed
            written => written?,
        }
        if path != replaces {
            for file in [&replaces.with_extension("idx"), &**replaces] {
                remove(disk, file).await?;
                disk.sync_dir(&self.dir).await.map_err(|error| SegmentsError::sync(&self.dir, error))?;
            }
        }
        Ok(())
    }

    /// Gives the damaged file its second name. Where that can't be, the log does without.
    async fn keep_damaged(&self) {
        let disk = &*self.disk;
        let is_damaged = |path: &PathBuf| path.extension().is_some_and(|extension| extension == DAMAGED);
        let kept: Vec<PathBuf> =
            disk.list(&self.dir).await.unwrap_or_default().into_iter().filter(is_damaged).collect();
        let name = self.repaired.path.with_extension(DAMAGED);
        let others: Vec<&PathBuf> = kept.iter().filter(|path| **path != name).collect();
        let surplus = (others.len() + 1).saturating_sub(DAMAGED_KEPT_MAX);
        for path in others.into_iter().take(surplus).chain(kept.iter().filter(|path| **path == name)) {
            let _ = disk.remove(path).await;
        }
        let _ = disk.link(&self.repaired.replaces, &name).await;
    }
}

/// Whether a file is what was kept of a damaged segment, and which one's it is.
pub(super) fn damaged_of(path: &Path) -> Option<PathBuf> {
    path.extension().is_some_and(|extension| extension == DAMAGED).then(|| path.with_extension("seg"))
}
