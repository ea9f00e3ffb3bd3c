//! Writes a large state to a snapshot file, and rebuilds it from such a file and the log after it.
//!
//! `host::snapshots` decides when a running replica writes one, and `transfer` fetches one from another node.

use super::jobs::{Job, JobDone, Owner};
use super::machine::StateMachine;
use super::rebuild::Rebuilding;
use balsa_common::ids::{GroupId, LogIndex};
use balsa_storage::disk::Disk;
use balsa_storage::journal::base::Base;
use balsa_storage::segments::inspect::segments_in;
use balsa_storage::segments::{
    encode_snapshot, segment_path, snapshot_path, NewSnapshot, SegmentSource, Segments, SegmentsError, SnapshotReader,
    SnapshotWriter,
};
use futures::future::join;
use std::any::Any;
use std::path::{Path, PathBuf};

/// A replica's segments, and its state machine if the base does not contain that.
pub struct OpenedLog {
    pub segments: Segments,
    pub(super) machine: Option<Box<dyn Any + Send + Sync>>,
}

/// For a base that has its state.
impl From<Segments> for OpenedLog {
    fn from(segments: Segments) -> OpenedLog {
        OpenedLog { segments, machine: None }
    }
}

impl OpenedLog {
    /// A log that ends at `base`, whose snapshot file has just been written from `machine`.
    #[must_use]
    pub fn of_written<S: StateMachine>(mut segments: Segments, base: &Base, machine: S) -> OpenedLog {
        segments.advance_snapshot_index(base.index);
        OpenedLog { segments, machine: Some(Box::new(machine)) }
    }

    /// Rebuilds the state of `base` if it is large. The segments in `dir` end at that base.
    ///
    /// # Errors
    /// As [`load_log`].
    pub async fn load<S: StateMachine>(
        disk: &dyn Disk,
        dir: &Path,
        group: GroupId,
        base: &Base,
        mut segments: Segments,
    ) -> Result<OpenedLog, SegmentsError> {
        if base.has_state() {
            return Ok(segments.into());
        }
        let (machine, index) = load_log::<S>(disk, dir, group, base).await.map_err(|error| match error {
            // As with a bad checksum, only this replica stays closed.
            SegmentsError::ReadFailed { file, source } => invalid(&file)(source.to_string()),
            error => error,
        })?;
        if index > segments.active_base() {
            segments.roll(base.clone()); // the snapshot file's segment was empty, and is lost
        }
        segments.advance_snapshot_index(index);
        Ok(OpenedLog { segments, machine: Some(Box::new(machine)) })
    }
}

/// Writes `machine`, the state of `base`, to the snapshot file `path`, and makes it durable. Returns its size.
///
/// # Errors
/// Those of the disk.
pub async fn write<S: StateMachine>(
    disk: &dyn Disk,
    path: &Path,
    base: &Base,
    machine: &S,
) -> Result<u64, SegmentsError> {
    let mut writer = SnapshotWriter::create(disk, &path.with_extension("part")).await?;
    for parts in encode_snapshot(base, machine.chunks()) {
        writer.add(parts).await?;
    }
    writer.finish_as(disk, path).await
}

/// The same for a running replica.
pub(super) fn write_job<S: StateMachine>(owner: Owner, file: NewSnapshot, base: Base, machine: S) -> Job {
    Box::pin(async move {
        let writing = async {
            let mut writer = file.begin().await?;
            for parts in encode_snapshot(&base, machine.chunks()) {
                file.add(&mut writer, parts).await?;
            }
            file.finish(writer).await
        };
        let done = writing.await;
        if done.is_err() {
            file.abandon().await;
        }
        JobDone::SnapshotWritten { owner, index: base.index, done }
    })
}

/// The state of `base`: from the base itself, or else from the snapshot file of the segment that it begins.
///
/// # Errors
/// `Removed` if the segment has no snapshot file; those of reading.
pub async fn load<S: StateMachine>(disk: &dyn Disk, segment: &Path, base: &Base) -> Result<S, SegmentsError> {
    let Some(mut loader) = (!base.has_state()).then(|| S::loader(None)).flatten() else {
        return S::restore(&base.state).map_err(invalid(segment));
    };
    let path = snapshot_path(segment);
    let mut reader = SnapshotReader::new(disk, &path, base);
    while let Some(chunks) = reader.next().await? {
        chunks.iter().try_for_each(|chunk| loader.feed(chunk)).map_err(invalid(&path))?;
    }
    loader.finish().map_err(invalid(&path))
}

/// The state of `base`, which is part of the log in `dir`, and the base index of the segment that it was rebuilt from.
/// Changes no file.
///
/// # Errors
/// If there is no intact snapshot, or the log from there to `base` is damaged; those of reading.
pub async fn load_log<S: StateMachine>(
    disk: &dyn Disk,
    dir: &Path,
    group: GroupId,
    base: &Base,
) -> Result<(S, LogIndex), SegmentsError> {
    // The journal's base can stand in for the header of an empty segment.
    if !base.has_state() {
        if let Ok(machine) = load(disk, &segment_path(dir, base.index.next()), base).await {
            return Ok((machine, base.index));
        }
    }
    let mut files = segments_in(disk, dir).await?;
    // Later files are ahead of the journal, whose entries would then be applied twice.
    files.retain(|(first, _)| *first <= base.index.next());
    files.sort();
    let mut log = newest_snapshot::<S>(disk, dir, group, &files).await?;
    let from = log.at().index;
    files.retain(|(first, _)| from < *first && *first <= base.index);
    for (at, (_, path)) in files.iter().enumerate() {
        let through = files.get(at + 1).map_or(base.index, |(next, _)| LogIndex(next.0 - 1));
        let mut source = SegmentSource::open(disk, path, group).await?;
        let mut frames = source.next(through).await?;
        while !frames.is_empty() {
            let applying = async { frames.iter().try_for_each(|stored| log.follow(&stored.frame())) };
            let (next, applied) = join(source.next(through), applying).await;
            applied.map_err(invalid(path))?;
            frames = next?;
        }
    }
    if (log.at().index, log.at().chain) != (base.index, base.chain) {
        return Err(invalid(dir)(format!("the log does not lead to entry {} of the WAL", base.index)));
    }
    Ok((log.machine().clone(), from))
}

async fn newest_snapshot<S: StateMachine>(
    disk: &dyn Disk,
    dir: &Path,
    group: GroupId,
    files: &[(LogIndex, PathBuf)],
) -> Result<Rebuilding<S>, SegmentsError> {
    let mut damage = None;
    for (_, path) in files.iter().rev() {
        let opened = async { Rebuilding::open(disk, &SegmentSource::open(disk, path, group).await?).await };
        match opened.await {
            Err(SegmentsError::Removed { .. }) => {}
            Err(error) if error.is_unreadable() => damage = damage.or(Some(error)),
            opened => return opened,
        }
    }
    Err(damage.unwrap_or_else(|| invalid(dir)("its snapshot file (*.snap) is missing".into())))
}

impl<S: StateMachine> Rebuilding<S> {
    /// Begins at the header of a segment.
    ///
    /// # Errors
    /// As [`load`].
    pub async fn open(disk: &dyn Disk, source: &SegmentSource) -> Result<Rebuilding<S>, SegmentsError> {
        Ok(Rebuilding::of(load(disk, &source.path, &source.base).await?, &source.base))
    }
}

pub(super) fn invalid(file: &Path) -> impl Fn(String) -> SegmentsError + '_ {
    |reason| SegmentsError::InvalidState { file: file.to_owned(), reason }
}
