//! The errors that stop a driver, and therefore the node.

use crate::host::HostError;
use balsa_storage::journal::JournalError;
use balsa_storage::segments::SegmentsError;
use std::sync::Arc;

/// Why a driver ended. Each ends the node.
#[derive(Debug, thiserror::Error)]
pub enum DriverError {
    /// The journal could not be written or synced; nothing was promised since.
    #[error("the WAL failed; the node is stopping because it cannot make writes durable")]
    Journal(#[source] Arc<JournalError>),
    /// The journal's writer is gone.
    #[error("the WAL writer exited")]
    JournalGone,
    /// The driver is gone without a word: a bug, told in the log.
    #[error("the Raft event loop exited unexpectedly; see the node's log for the cause")]
    Gone,
    /// There is no place for segments.
    #[error("cannot create the `groups` directory")]
    GroupsDir(#[source] SegmentsError),
    /// The groups cannot continue.
    #[error(transparent)]
    Host(#[from] HostError),
}

impl DriverError {
    /// Whether stored data is damaged or gone.
    #[must_use]
    pub fn is_corruption(&self) -> bool {
        match self {
            DriverError::Journal(error) => error.is_corruption(),
            DriverError::Host(error) => error.is_corruption(),
            DriverError::JournalGone | DriverError::Gone | DriverError::GroupsDir(_) => false,
        }
    }
}
