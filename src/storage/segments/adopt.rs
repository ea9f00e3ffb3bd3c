//! What an earlier replica of this node left of a group's log becomes the beginning of the next one's.
//!
//! Segments hold committed entries alone, which stay what they are whoever holds them. So a node that lost its journal
//! need not be sent them again, nor one to which a group comes back. The new replica starts from the newest header that can
//! be read: a segment is synced before the next one begins. It learns what follows. Frames before it are verified whenever
//! they are read, and what is damaged is mended.
//!
//! Files are moved one by one: a crash on the way leaves some in each directory, and the next attempt takes all of them.
//! Where one is missing between others, a crash cut a removal short: the rest goes as well.

use super::header::{first_index_of, open_segment};
use super::{Segments, SegmentsError, SegmentsOptions};
use crate::storage::disk::Disk;
use crate::storage::journal::base::Base;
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

    /// Opens in `dir` what lies in the directories `left`, which are removed. `None` if there is nothing of use.
    ///
    /// # Errors
    /// Those of the disk. What is there then can be adopted later.
    pub async fn adopt(
        disk: Arc<dyn Disk>,
        left: &[PathBuf],
        dir: &Path,
        options: SegmentsOptions,
    ) -> Result<Option<(Base, Segments)>, SegmentsError> {
        let mut files = BTreeMap::new();
        for from in left {
            let names = disk.list(from).await.map_err(|error| SegmentsError::read(from, error))?;
            // With their indexes, or all of it would be read to make them anew.
            let is_log = |path: &PathBuf| first_index_of(&path.with_extension("seg")).is_some();
            let is_wanted = |path: &PathBuf| path.extension().is_some_and(|kind| kind == "seg" || kind == "idx");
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

/// The base of the newest segment whose header can be read, unless it is the founding one.
async fn newest_base(disk: &dyn Disk, files: &BTreeMap<OsString, PathBuf>, options: SegmentsOptions) -> Option<Base> {
    for path in files.values().rev().filter(|path| first_index_of(path).is_some()) {
        let Ok((_, header, _)) = open_segment(disk, path).await else { continue };
        if header.group == options.group {
            return Some(header.base).filter(Segments::has_files);
        }
    }
    None
}
