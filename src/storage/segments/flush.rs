//! Writes appended frames to disk, seals segments, and creates new ones.
//!
//! [`Segments::begin_flush`] collects all pending work into a job with fixed file positions. So a job that failed for
//! lack of space can simply be repeated: it writes the same bytes to the same positions. A failed sync is never
//! repeated.
//!
//! A seal (exact length, sync, index file) is always synced; other writes only on request. Pages that are already
//! [in place](super::in_place) are skipped.

use super::dir::LogDir;
use super::index;
use super::scan::write_index;
use super::{Segment, Segments, SegmentsError};
use crate::disk::{Disk, DiskFile, Lane, OpenMode};
use balsa_common::ids::LogIndex;
use bytes::Bytes;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

/// A segment file grows by as much as it holds, within these bounds. The room is taken ahead of the frames, whose
/// writes then can't fail for want of it.
const ALLOCATE_BYTES: std::ops::RangeInclusive<u64> = (64 << 10)..=(1 << 20);

/// The active segment's index file is rewritten whenever the segment has grown by a fraction of its size, clamped to
/// this range of index entries. The trade-off: opening scans each group's unindexed part, but every rewrite writes the
/// whole index.
const INDEX_EVERY_STRIDES: std::ops::RangeInclusive<u64> = 16..=64;
const INDEX_EVERY_PART: u64 = 64;

/// The length to which a file is preallocated when its frames reach `end`.
pub(super) fn allocation_for(end: u64) -> u64 {
    end + end.clamp(*ALLOCATE_BYTES.start(), *ALLOCATE_BYTES.end())
}

/// What is to be written to one file.
struct Part {
    first_index: LogIndex,
    path: Arc<Path>,
    handle: Option<Arc<dyn DiskFile>>,
    /// The file does not exist yet: its header has not been written.
    create: bool,
    position: u64,
    bytes: Vec<Bytes>,
    /// The positions among them that are synced already, ascending.
    in_place: Vec<Range<u64>>,
    /// Position behind the last of `bytes`.
    end: u64,
    allocated: u64,
    /// The index file's content, if the segment is to be sealed.
    seal: Option<Bytes>,
    /// The same for a segment that stays active, written once the frames it describes are synced. It is not synced
    /// itself, since it only saves a scan.
    index_so_far: Option<Bytes>,
    /// `index_so_far` was written.
    indexed: bool,
}

/// Writes what was pending when it was made. One per group at a time.
#[must_use = "a flush that is not run blocks all later ones"]
pub struct FlushJob {
    disk: Arc<dyn Disk>,
    dir: Arc<LogDir>,
    parts: Vec<Part>,
    sync: bool,
    sync_dir: bool,
    through: LogIndex,
    appended_bytes: u64,
    life: u64,
}

/// The outcome of a flush; goes to [`Segments::finish_flush`].
pub struct FlushDone {
    job: FlushJob,
    result: Result<(), SegmentsError>,
}

impl Segments {
    /// Collects everything appended so far into a job; with `sync`, all of it is durable once the job is done. `None`
    /// if there is nothing to do, or a flush or reset is under way, or one failed for good.
    pub fn begin_flush(&mut self, sync: bool) -> Option<FlushJob> {
        if self.flushing || self.resetting.is_some() || self.failed {
            return None;
        }
        let through = self.last_index();
        let mut parts = self.pending_parts();
        if parts.is_empty() && !(sync && (self.synced_through < through || self.names_unsynced)) {
            return None;
        }
        if sync && parts.last().is_none_or(|part| part.first_index != self.active().summary.first_index()) {
            parts.push(self.active().part(Vec::new()));
        }
        if let (true, Some(last)) = (sync, parts.last_mut()) {
            last.index_so_far = self.active().index_so_far(self.options.index_stride_bytes);
        }
        self.flushing = true;
        Some(FlushJob {
            disk: self.disk.clone(),
            dir: self.dir.clone(),
            parts,
            sync,
            sync_dir: sync && self.names_unsynced,
            through,
            appended_bytes: self.appended_bytes,
            life: self.life,
        })
    }

    fn pending_parts(&self) -> Vec<Part> {
        let mut frames = self.cache.after(self.written_through).peekable();
        let mut parts = Vec::new();
        for segment in self.segments.iter().filter(|segment| segment.is_pending()) {
            let last = segment.summary.last_index;
            let mut bytes: Vec<Bytes> = segment.header.iter().cloned().collect();
            while let Some(frame) = frames.next_if(|frame| frame.view.index <= last) {
                bytes.push(frame.view.bytes.clone());
            }
            let in_place = self.synced_in_place(self.written_through.max(segment.summary.base_index), last);
            parts.push(Part { in_place, ..segment.part(bytes) });
        }
        parts
    }

    /// Takes a job's result. Returns the index through which everything is now durable (if the job was to sync) or
    /// written.
    ///
    /// # Errors
    /// `NoSpace`: nothing is lost, flush again later, refuse appends meanwhile. `SyncFailed`, `WriteFailed`: the node
    /// stops; no further flush begins.
    pub fn finish_flush(&mut self, done: FlushDone) -> Result<LogIndex, SegmentsError> {
        let FlushDone { job, result } = done;
        self.flushing = false;
        self.failed |= result.as_ref().is_err_and(SegmentsError::must_stop);
        if job.life != self.life {
            // A snapshot replaces these segments. What matters of it is only whether the disk failed for good.
            return match result {
                Err(error) if error.must_stop() => Err(error),
                _ => Ok(self.synced_through),
            };
        }
        let succeeded = result.is_ok();
        let newest = job.parts.last().map(|part| part.first_index);
        for part in job.parts {
            let Ok(at) = self.segments.binary_search_by_key(&part.first_index, |s| s.summary.first_index()) else {
                continue; // trimmed meanwhile
            };
            if let Some(index) = self.segments[at].take_outcome(part, succeeded) {
                self.shelf.put(self.segments[at].summary.first_index(), Arc::new(index));
            }
        }
        result?;
        self.written_through = self.written_through.max(job.through);
        if job.sync {
            self.synced_through = self.synced_through.max(job.through);
            self.synced_bytes = self.synced_bytes.max(job.appended_bytes);
            if job.sync_dir || !self.names_unsynced {
                self.named_through = self.named_through.max(newest.unwrap_or_default());
            }
        }
        if job.sync_dir && self.segments.iter().all(|segment| segment.header.is_none()) {
            self.names_unsynced = false;
        }
        self.cache.shrink(self.options.tail_cache_bytes, self.written_through);
        self.cache.give_back_room();
        Ok(job.through)
    }
}

impl Segment {
    fn is_pending(&self) -> bool {
        self.written < self.summary.end || self.sealed && !self.seal_written
    }

    /// What a flush has to do to this segment, given the bytes from the first one that is not written.
    fn part(&self, bytes: Vec<Bytes>) -> Part {
        let seal = (self.sealed && !self.seal_written).then(|| {
            let index = self.index.as_ref().expect("the index is kept until the seal is written");
            index::encode(&self.summary, index)
        });
        Part {
            first_index: self.summary.first_index(),
            path: self.path.clone(),
            handle: self.handle.clone(),
            create: self.header.is_some(),
            position: self.written,
            bytes,
            in_place: Vec::new(),
            end: self.summary.end,
            allocated: self.allocated,
            seal,
            index_so_far: None,
            indexed: false,
        }
    }

    /// The active segment's index as it stands, if much was added since it was last written.
    fn index_so_far(&self, stride: u64) -> Option<Bytes> {
        let (least, most) = (INDEX_EVERY_STRIDES.start() * stride, INDEX_EVERY_STRIDES.end() * stride);
        let growth = (self.summary.end / INDEX_EVERY_PART).clamp(least, most);
        let due = !self.sealed && self.summary.end - self.indexed >= growth;
        self.index.as_ref().filter(|_| due).map(|index| index::encode(&self.summary, index))
    }

    /// Takes note of what a flush did here. Returns the index once the seal that holds it is on disk.
    fn take_outcome(&mut self, part: Part, succeeded: bool) -> Option<super::SparseIndex> {
        self.handle = part.handle;
        self.allocated = self.allocated.max(part.allocated);
        if !succeeded {
            return None;
        }
        self.written = part.end;
        self.header = None;
        if part.indexed {
            self.indexed = part.end;
        }
        part.seal?;
        self.seal_written = true;
        self.handle = None;
        self.index.take()
    }
}

impl FlushJob {
    /// Writes, and syncs if it was to. Never fails by itself: the result goes to [`Segments::finish_flush`].
    pub async fn run(mut self) -> FlushDone {
        let result = self.write_all().await;
        FlushDone { job: self, result }
    }

    async fn write_all(&mut self) -> Result<(), SegmentsError> {
        self.dir.make(&*self.disk).await?;
        for part in &mut self.parts {
            part.write(&*self.disk, self.sync).await?;
        }
        if self.sync_dir {
            self.disk.sync_dir(&self.dir).await.map_err(|error| SegmentsError::sync(&self.dir, error))?;
        }
        Ok(())
    }
}

impl Part {
    async fn write(&mut self, disk: &dyn Disk, sync: bool) -> Result<(), SegmentsError> {
        let path = self.path.clone();
        // A file is synced before it is closed, because the kernel may forget a failed write of a file that nobody has open.
        let closes = disk.is_short_of_descriptors();
        let file = self.open(disk).await?;
        if self.seal.is_none() && self.end > self.allocated {
            let len = allocation_for(self.end) - self.allocated;
            file.allocate(self.allocated, len).await.map_err(|error| SegmentsError::write(&path, error))?;
            self.allocated += len;
        }
        let runs = runs_around(self.position, std::mem::take(&mut self.bytes), &self.in_place);
        // All are queued at once, and none may outlive the job.
        let mut written = Ok(());
        for write in Vec::from_iter(runs.into_iter().map(|(position, bytes)| file.write_at(position, bytes))) {
            written = written.and(write.await.map_err(|error| SegmentsError::write(&path, error)));
        }
        written?;
        if let Some(index) = self.seal.clone() {
            file.set_len(self.end).await.map_err(|error| SegmentsError::write(&path, error))?;
            file.sync().await.map_err(|error| SegmentsError::sync(&path, error))?;
            write_index(disk, &path, index).await?;
        } else if sync || closes {
            file.sync().await.map_err(|error| SegmentsError::sync(&path, error))?;
            if let Some(index) = self.index_so_far.take() {
                self.indexed = write_index_so_far(disk, &path.with_extension("idx"), index).await?;
            }
        }
        self.handle.take_if(|_| closes);
        Ok(())
    }

    async fn open(&mut self, disk: &dyn Disk) -> Result<Arc<dyn DiskFile>, SegmentsError> {
        if let Some(file) = &self.handle {
            return Ok(file.clone());
        }
        let mode = if self.create { OpenMode::CreateNew } else { OpenMode::Existing };
        let opened = match disk.open(&self.path, mode, Lane::Bulk).await {
            // A crash, or an open that failed after creating the file, leaves a meaningless file, which is overwritten.
            // (The simulator never gets here: opening segments removes crash leftovers, and no simulated disk fails
            // halfway through an open.)
            Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {
                disk.open(&self.path, OpenMode::Existing, Lane::Bulk).await
            }
            opened => opened,
        };
        let file = opened.map_err(|error| SegmentsError::write(&self.path, error))?;
        self.handle = Some(file.clone());
        Ok(file)
    }
}

/// Divides the bytes that begin at `position` into the contiguous runs outside of `skipped`, each with its position. Every skipped
/// range lies within one element of `bytes`.
fn runs_around(mut position: u64, bytes: Vec<Bytes>, skipped: &[Range<u64>]) -> Vec<(u64, Vec<Bytes>)> {
    let mut skipped = skipped.iter().peekable();
    let mut runs = Vec::new();
    let mut run = (position, Vec::new());
    for mut rest in bytes {
        let end = position + rest.len() as u64;
        while let Some(range) = skipped.next_if(|range| range.end <= end) {
            run.1.push(rest.slice(..(range.start - position) as usize));
            rest = rest.slice((range.end - position) as usize..);
            position = range.end;
            runs.push(std::mem::replace(&mut run, (position, Vec::new())));
        }
        run.1.extend((!rest.is_empty()).then_some(rest));
        position = end;
    }
    runs.extend((!run.1.is_empty()).then_some(run));
    runs
}

/// Overwrites the index that is there; if that is torn, its checksums tell. Returns false if there is no room: it is
/// left for the next time.
///
/// The index is filled up to whole pages. A long one goes past the page cache, but only in whole pages: a power failure
/// would take the rest, and with it the index.
async fn write_index_so_far(disk: &dyn Disk, path: &Path, index: Bytes) -> Result<bool, SegmentsError> {
    static PAGE: [u8; 4_096] = [0; 4_096];
    let rest = Bytes::from_static(&PAGE[..index.len().next_multiple_of(PAGE.len()) - index.len()]);
    let file = match disk.open(path, OpenMode::Existing, Lane::Bulk).await {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            disk.open(path, OpenMode::CreateNew, Lane::Bulk).await
        }
        file => file,
    };
    let written = match file {
        Ok(file) => file.write_at(0, vec![index, rest]).await,
        Err(error) => Err(error),
    };
    match written.map_err(|error| SegmentsError::write(path, error)) {
        Err(error) if error.is_no_space() => Ok(false),
        written => written.map(|()| true),
    }
}
