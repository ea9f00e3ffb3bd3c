//! Segment errors, classified by how the caller must handle them.

use crate::disk;
use balsa_common::ids::LogIndex;
use std::io;
use std::path::{Path, PathBuf};

/// Why segments could not be opened, written or read.
#[derive(Debug, thiserror::Error)]
pub enum SegmentsError {
    /// There is no room. Nothing was lost: what was to be written stays in memory and goes out with a later flush. The
    /// caller refuses appends meanwhile.
    #[error("not enough disk space to write {}", file.display())]
    NoSpace { file: PathBuf, source: io::Error },
    /// A sync failed: what the disk holds is unknown from here on. Never retried, the node stops.
    #[error("sync of {} failed; the node must stop", file.display())]
    SyncFailed { file: PathBuf, source: io::Error },
    /// A write, creation or removal failed for another reason than a full disk. The node stops.
    #[error("write of {} failed; the node must stop", file.display())]
    WriteFailed { file: PathBuf, source: io::Error },
    /// A read failed. Nothing changed.
    #[error("read of {} failed", file.display())]
    ReadFailed { file: PathBuf, source: io::Error },
    /// The object store did not answer. A later attempt may succeed.
    #[error("the archive is unavailable: {reason}")]
    Unavailable { reason: String },
    /// The file was removed (trimmed, or replaced by a snapshot) after the read was located. Locate again.
    #[error("{} was removed before it could be read", file.display())]
    Removed { file: PathBuf },
    /// Bytes that were synced are not what was written. Nothing of them was served or dropped.
    #[error("{} is damaged at position {position}: {what}", file.display())]
    Corrupt { file: PathBuf, position: u64, what: &'static str },
    /// The checksums match, but no state can be rebuilt from the file or directory.
    #[error("cannot rebuild the state from {}: {reason}", file.display())]
    InvalidState { file: PathBuf, reason: String },
    /// Files that must exist are gone, or end too early between two frames, which looks the same.
    #[error("{} lacks the log from index {from} on; it was synced there through {base}", dir.display())]
    Missing {
        dir: PathBuf,
        /// First index that is not there.
        from: LogIndex,
        /// Through which index the log must be there at least.
        base: LogIndex,
    },
    /// The directory contains a file of another group.
    #[error("{} belongs to group {found}, not to group {wanted}", file.display())]
    OtherGroup { file: PathBuf, found: balsa_common::ids::GroupId, wanted: balsa_common::ids::GroupId },
}

impl SegmentsError {
    /// Whether the node must stop because the contents of the disk are unknown.
    #[must_use]
    pub fn must_stop(&self) -> bool {
        matches!(self, SegmentsError::SyncFailed { .. } | SegmentsError::WriteFailed { .. })
    }

    /// Whether stored data is damaged or gone.
    #[must_use]
    pub fn is_corruption(&self) -> bool {
        use SegmentsError::{Corrupt, InvalidState, Missing, OtherGroup};
        matches!(self, Corrupt { .. } | InvalidState { .. } | Missing { .. } | OtherGroup { .. })
    }

    /// Whether a file does not hold, or does not give, what was written to it.
    #[must_use]
    pub fn is_unreadable(&self) -> bool {
        self.is_corruption() || matches!(self, SegmentsError::ReadFailed { .. } | SegmentsError::Removed { .. })
    }

    /// The file concerned; of what is missing, the directory.
    #[must_use]
    pub fn file(&self) -> &Path {
        match self {
            SegmentsError::NoSpace { file, .. }
            | SegmentsError::SyncFailed { file, .. }
            | SegmentsError::WriteFailed { file, .. }
            | SegmentsError::ReadFailed { file, .. }
            | SegmentsError::Removed { file }
            | SegmentsError::Corrupt { file, .. }
            | SegmentsError::InvalidState { file, .. }
            | SegmentsError::OtherGroup { file, .. } => file,
            SegmentsError::Missing { dir, .. } => dir,
            SegmentsError::Unavailable { .. } => Path::new("the archive"),
        }
    }

    /// Whether there is just no room, which passes.
    #[must_use]
    pub fn is_no_space(&self) -> bool {
        matches!(self, SegmentsError::NoSpace { .. })
    }

    pub fn write(file: &Path, source: io::Error) -> SegmentsError {
        let file = file.to_path_buf();
        match disk::is_no_room(&source) {
            true => SegmentsError::NoSpace { file, source },
            false => SegmentsError::WriteFailed { file, source },
        }
    }

    pub(super) fn sync(file: &Path, source: io::Error) -> SegmentsError {
        SegmentsError::SyncFailed { file: file.to_path_buf(), source }
    }

    pub(super) fn read(file: &Path, source: io::Error) -> SegmentsError {
        let file = file.to_path_buf();
        match source.kind() {
            io::ErrorKind::NotFound => SegmentsError::Removed { file },
            _ => SegmentsError::ReadFailed { file, source },
        }
    }

    /// The file ends cleanly before an entry that must be there: what follows it lay in another file, or was cut off.
    pub(super) fn ends_early(file: &Path, from: LogIndex, through: LogIndex) -> SegmentsError {
        let dir = file.parent().unwrap_or_else(|| Path::new(".")).to_path_buf();
        SegmentsError::Missing { dir, from, base: through }
    }

    pub(super) fn corrupt(file: &Path, position: u64, what: &'static str) -> SegmentsError {
        SegmentsError::Corrupt { file: file.to_path_buf(), position, what }
    }
}
