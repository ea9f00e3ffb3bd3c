//! Groups for which this node has files but no running replica.
//!
//! A replica that could not be opened stays in the journal and sends no messages. So nothing else can start under its
//! id, and it resumes at the next start if its files have been restored. It is removed like any other replica once the
//! catalog no longer lists it.

use super::Host;
use crate::machine::StateMachine;
use crate::previous_log::PreviousLog;
use crate::rebuild::LogEnd;
use balsa_common::ids::{GroupId, ReplicaId};
use balsa_storage::segments::SegmentsError;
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

    /// Where the previous log of a hosted replica ends.
    pub fn previous_end(&self, group: GroupId) -> impl Future<Output = Result<Option<LogEnd>, SegmentsError>> + use<S> {
        let (disk, dir, node) = (self.node.disk.clone(), self.node.options.groups_dir.clone(), self.node.options.node);
        let generation = self.groups.get(&group).map_or(0, |hosted| hosted.id.generation());
        PreviousLog::end::<S>(disk, dir, (group, generation), node)
    }
}
