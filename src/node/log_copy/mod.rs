//! Copies a log for new replicas or into a backup, and verifies each entry.
//!
//! A running node needs this to recover one partition (`tasks::partition_recovery`). `balsa-backup` does the rest.
//!
//! | file | what it does |
//! |---|---|
//! | `copy` | rewrites a log, verifies each entry, and assigns the log to new replicas |
//! | `archiving` | uploads a restored log to the new cluster's archive |
//! | `from_bucket` | continues a partition from its archived objects |
//! | `state` | loads and verifies large states |
//! | `boundary` | says where a restored log must end, so that transactions stay whole |

pub mod archiving;
mod boundary;
pub mod copy;
mod from_bucket;
pub mod state;

pub use boundary::Boundary;
pub use copy::{Copier, CopySizes, StoredLog};
pub use state::StoredState;

use balsa_client::ClientError;
use balsa_storage::journal::JournalError;
use balsa_storage::segments::SegmentsError;
use std::io;
use std::path::{Path, PathBuf};

/// Why a backup, a restore or a recovery failed. What it started from is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    #[error("{}: {what}", path.display())]
    Damaged { path: PathBuf, what: String },
    #[error("{} cannot be {action}", path.display())]
    Disk { path: PathBuf, action: &'static str, source: io::Error },
    /// The backups in a folder have entries that the cluster does not have.
    #[error("the backups in {} and the cluster have different histories of {name}", folder.display())]
    OtherHistory { folder: PathBuf, name: String },
    #[error("{0}")]
    NotFound(String),
    /// Something else has to be done first.
    #[error("{0}")]
    Refused(String),
    #[error("{what}")]
    Cluster { what: String, source: ClientError },
    #[error(transparent)]
    Journal(#[from] JournalError),
    #[error(transparent)]
    Identity(#[from] super::identity::IdentityError),
}

impl RecoveryError {
    /// Whether a disk is full.
    #[must_use]
    pub fn is_no_room(&self) -> bool {
        matches!(self, RecoveryError::Disk { source, .. } if balsa_storage::disk::is_no_room(source))
    }

    pub fn damaged(path: &Path, what: impl Into<String>) -> RecoveryError {
        RecoveryError::Damaged { path: path.to_owned(), what: what.into() }
    }

    pub fn disk(path: &Path, action: &'static str) -> impl FnOnce(io::Error) -> RecoveryError {
        let path = path.to_owned();
        move |source| RecoveryError::Disk { path, action, source }
    }
}

/// Without the advice that these give to a node.
impl From<SegmentsError> for RecoveryError {
    fn from(error: SegmentsError) -> RecoveryError {
        let path = error.file().to_owned();
        let what = match error {
            SegmentsError::NoSpace { source, .. }
            | SegmentsError::SyncFailed { source, .. }
            | SegmentsError::WriteFailed { source, .. } => {
                return RecoveryError::Disk { path, action: "written", source }
            }
            SegmentsError::ReadFailed { source, .. } => return RecoveryError::Disk { path, action: "read", source },
            SegmentsError::Unavailable { reason } => {
                return RecoveryError::Disk { path, action: "written", source: io::Error::other(reason) }
            }
            SegmentsError::Removed { .. } => "the file is missing".to_owned(),
            SegmentsError::Corrupt { position, what, .. } => format!("damaged at position {position}: {what}"),
            SegmentsError::InvalidState { reason, .. } => reason,
            SegmentsError::Missing { from, .. } => format!("the log is missing from entry {from} on"),
            SegmentsError::OtherGroup { found, wanted, .. } => {
                format!("it belongs to group {found}, not to group {wanted}")
            }
        };
        RecoveryError::Damaged { path, what }
    }
}
