//! Handles a peer's notice that this directory must not serve: the node records it on disk, so that a restart does not
//! undo it, and exits.

use super::identity::DataDir;
use super::{retired, rollback, NodeError};
use balsa_peers::Dismissal;
use balsa_storage::disk::Disk;

/// Records a dismissal, and returns the error with which the node exits.
pub(super) async fn record(disk: &dyn Disk, dir: &DataDir, dismissal: &Dismissal) -> NodeError {
    match dismissal {
        // Its own request for a new place may have been granted. The next start finds out.
        Dismissal::Replaced(_) if dir.next().is_some() => NodeError::MustRejoin,
        Dismissal::Replaced(reason) | Dismissal::GivenUp(reason) => give_up(disk, dir, reason.clone()).await,
        Dismissal::RolledBack(reason) => match rollback::mark(disk, &dir.journal_path(), reason).await {
            Ok(()) => NodeError::MustRestart(reason.clone()),
            Err(_) => NodeError::RolledBack(reason.clone()),
        },
    }
}

pub(super) async fn give_up(disk: &dyn Disk, dir: &DataDir, reason: String) -> NodeError {
    let _ = retired::write(disk, dir.path(), &reason).await; // otherwise a peer says it again at the next start
    NodeError::GivenUp(reason)
}
