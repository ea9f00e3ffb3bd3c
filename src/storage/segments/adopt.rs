//! Adopts the segments of an earlier replica on this node as the start of a new replica's log.
//!
//! Segments contain only committed entries, which are the same on every replica. So they need not be copied again to a
//! node that lost its journal, or to which a group returns. The new replica starts at the newest readable header, since
//! a segment is synced before the next one begins, and receives the rest from the leader. Earlier frames are verified
//! whenever they are read, and repaired if damaged.
//!
//! Files are moved one by one. A crash leaves some in each directory, and the next attempt collects them all. A gap
//! between files means that a crash interrupted a removal, so the rest is removed too.

use super::header::{first_index_of, open_segment};
use super::{Segments, SegmentsError, SegmentsOptions};
use crate::disk::Disk;
use crate::journal::base::Base;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;

impl Segments {
    /// Whether nothing is being written here.
    #[must_use]
    pub fn rest(&self) -> bool {
        !(self.flushing || self.exchanging || self.resetting.is_some() || self.failed)
    }

    /// Whether all segments are written down, and all but the last one sealed.
    #[must_use]
    pub fn is_written(&self) -> bool {
        self.segments.iter().all(|segment| segment.header.is_none() && segment.sealed == segment.seal_written)
    }

    /// Whether each segment that counts as damaged is there with its index. Without an index, a whole segment before a
    /// missing one looks like one that was cut short.
    fn are_among(&self, names: &BTreeSet<OsString>) -> bool {
        let is_there = |path: &Path| path.file_name().is_some_and(|name| names.contains(name));
        let mut damaged = self.segments.iter().filter(|segment| segment.is_damaged);
        damaged.all(|segment| is_there(&segment.path) && is_there(&segment.path.with_extension("idx")))
    }

    /// Moves the segments in the directories `left` to `dir`, opens them, and removes those directories. `None` if
    /// nothing is usable.
    ///
    /// # Errors
    /// Disk errors. The remaining files can be adopted later.
    pub async fn adopt(
        disk: Arc<dyn Disk>,
        left: &[PathBuf],
        dir: &Path,
        options: SegmentsOptions,
    ) -> Result<Option<(Base, Segments)>, SegmentsError> {
        let mut files = BTreeMap::new();
        for from in left {
            let names = disk.list(from).await.map_err(|error| SegmentsError::read(from, error))?;
            // Include the index files; rebuilding them would read every segment.
            let is_log = |path: &PathBuf| first_index_of(&path.with_extension("seg")).is_some();
            let is_wanted =
                |path: &PathBuf| path.extension().is_some_and(|kind| kind == "seg" || kind == "idx" || kind == "snap");
            let found = names.into_iter().filter(|path| is_wanted(path) && is_log(path));
            files.extend(found.filter_map(|path| Some((path.file_name()?.to_owned(), path))));
        }
        let mut adopted = None;
        if let Some(base) = newest_base(&*disk, &files, options).await {
            disk.create_dir_all(dir).await.map_err(|error| SegmentsError::write(dir, error))?;
            let names: BTreeSet<OsString> = files.keys().cloned().collect();
            for (name, path) in files.into_iter().filter(|(_, path)| path.parent() != Some(dir)) {
                let moved = disk.rename(&path, &dir.join(name)).await;
                moved.map_err(|error| SegmentsError::write(&path, error))?;
            }
            disk.sync_dir(dir).await.map_err(|error| SegmentsError::sync(dir, error))?;
            adopted = match Segments::open(disk.clone(), dir.to_owned(), options, &base).await {
                Ok(segments) if segments.are_among(&names) => Some((base, segments)),
                Ok(_) => None, // left by a removal that was cut short
                Err(SegmentsError::Corrupt { .. } | SegmentsError::Missing { .. }) => None,
                Err(error) => return Err(error),
            };
        }
        let kept = adopted.as_ref().map(|_| dir);
        for path in left.iter().map(PathBuf::as_path).chain([dir]).filter(|path| Some(*path) != kept) {
            disk.remove_dir_all(path).await.map_err(|error| SegmentsError::write(path, error))?;
        }
        Ok(adopted)
    }
}

/// The base of the newest segment with a readable header, unless it is the initial base.
async fn newest_base(disk: &dyn Disk, files: &BTreeMap<OsString, PathBuf>, options: SegmentsOptions) -> Option<Base> {
    for path in files.values().rev().filter(|path| first_index_of(path).is_some()) {
        let Ok((_, header, _)) = open_segment(disk, path).await else { continue };
        if header.group == options.group {
            return Some(header.base).filter(Segments::has_files);
        }
    }
    None
}
