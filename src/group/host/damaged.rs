//! Groups of which this node has files, and no running replica.
//!
//! A replica that could not be opened stays in the journal, and is silent. So nothing can start under its id, and it continues
//! at the next start if its files are back by then. It goes like any other replica, once the catalog says that it has left.

use super::Host;
use crate::common::ids::{GroupId, ReplicaId};
use crate::group::machine::StateMachine;
use crate::group::rebuild::LogEnd;
use crate::storage::segments::SegmentsError;
use std::future::Future;

/// A replica that could not be opened.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DamagedReplica {
    pub group: GroupId,
    pub replica: ReplicaId,
    pub reason: String,
}

impl<S: StateMachine> Host<S> {
    /// Takes note of one, in place of [`Host::recover`].
    pub fn keep_damaged(&mut self, damaged: DamagedReplica) {
        self.node.damaged.insert(damaged.group, damaged);
    }

    #[must_use]
    pub fn damaged(&self) -> Vec<DamagedReplica> {
        self.node.damaged.values().cloned().collect()
    }

    /// Where the log ends in the files that this node has of a group that it does not host.
    pub fn leftover_end(
        &mut self,
        group: GroupId,
    ) -> impl Future<Output = Result<Option<LogEnd>, SegmentsError>> + use<S> {
        let (disk, dir, node) = (self.node.disk.clone(), self.node.options.groups_dir.clone(), self.node.options.node);
        self.node.leftover_ends.of::<S>(disk, dir, group, node)
    }
}
