//! Compacted topics: checks their settings and records, and takes requests for a pass.

use super::Topics;
use crate::service::{Cause, ServiceError, Target};
use balsa_access::Operation;
use balsa_batch::OpenBatch;
use balsa_common::ids::{GroupId, LogIndex, Offset};
use balsa_state::catalog::{Cleanup, ConfigureTopic, KeptSettings};
use balsa_state::partition::{Compaction, CompactionCommand, PartitionCommand};
use balsa_state::proposal::Proposal;
use bytes::Bytes;
use parking_lot::MutexGuard;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Tells a reader that keeps a table whether it may have missed a tombstone. Both are zero without compaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CompactionMarks {
    /// Compaction has left no gaps from here on.
    pub clean: Offset,
    /// The end of the last finished pass. A tombstone below it has no older value.
    pub through: Offset,
    /// Tombstones below it may be gone.
    pub horizon: Offset,
}

impl Target {
    /// Refuses a valid batch if the topic is compacted and a record has no key.
    pub(in crate::service) fn check_keys(&self, batch: &Bytes) -> Result<(), Cause> {
        if !self.is_compacted {
            return Ok(());
        }
        let open = OpenBatch::of(batch)?;
        let keyless = (0..).zip(open.records()?).filter(|(_, record)| record.key.is_none());
        match Vec::from_iter(keyless.map(|(number, _)| number)) {
            records if records.is_empty() => Ok(()),
            records => Err(Cause::KeyMissing { topic: self.topic.name.to_string(), records }),
        }
    }
}

fn request() -> Proposal<LogIndex> {
    let command = PartitionCommand::Compaction(CompactionCommand::Request).encode();
    Proposal { command, read: |index, _, _| Some(LogIndex(index)) }
}

impl Topics<'_> {
    /// A topic's cleanup settings, as this node knows them.
    #[must_use]
    pub fn cleanup_of(self, name: &str) -> Cleanup {
        Cleanup::of(&self.kept_settings(name))
    }

    /// Checks the cleanup settings that a change of `present` would result in.
    ///
    /// # Errors
    /// `Invalid` if a value is out of range.
    pub async fn check_cleanup(self, present: &KeptSettings, change: &ConfigureTopic) -> Result<(), ServiceError> {
        let mut unchanged = present.clone();
        unchanged.retain(|name, _| !change.kept.contains_key(name));
        let mut cleanup = Cleanup::of(&unchanged);
        for (name, value) in &change.kept {
            value.iter().try_for_each(|value| cleanup.set(name, value)).map_err(Cause::Invalid)?;
        }
        if cleanup.compacts && cleanup.lag_ms_max.is_some_and(|lag| lag < cleanup.lag_ms_min) {
            return Err(Cause::Invalid("max.compaction.lag.ms cannot be below min.compaction.lag.ms".into()).into());
        }
        Ok(Box::pin(self.service.archives().check_settings(present, change, cleanup.compacts)).await?)
    }

    /// Asks for a pass. It is done once [`Compaction::served`] reaches the returned index.
    ///
    /// # Errors
    /// If the topic is not compacted, or as for an append.
    pub async fn request_compaction(self, target: &Target) -> Result<LogIndex, ServiceError> {
        self.service.access().permit_at(Operation::Delete, target)?;
        if !self.service.newest_catalog().await?.cleanup(target.topic.id).compacts {
            let name = &target.topic.name;
            let what = format!("topic {name:?} is not compacted; enable that with: balsa topic alter {name} --compact");
            return Err(Cause::Invalid(what).into());
        }
        let what = target.to_string();
        let agreed = self.service.replicate(&what, target.group(), request());
        Ok(self.service.access().audited(format!("compact {target}"), agreed).await?.reply)
    }

    /// The compaction state of the local replica.
    #[must_use]
    pub fn compaction_of(self, target: &Target) -> Option<Arc<Compaction>> {
        self.router.partition(target.group())?.compaction
    }

    #[must_use]
    pub fn compaction_marks(self, target: &Target) -> CompactionMarks {
        let Some(compaction) = self.compaction_of(target) else { return CompactionMarks::default() };
        CompactionMarks {
            clean: compaction.clean,
            through: compaction.last.map_or(Offset::ZERO, |last| last.through),
            horizon: compaction.horizon,
        }
    }

    /// The bytes that this node's passes have added to a partition.
    #[must_use]
    pub(crate) fn compaction_growth(self, group: GroupId) -> u64 {
        self.grown_bytes().get(&group).copied().unwrap_or_default()
    }

    pub fn add_compaction_growth(self, group: GroupId, bytes: u64) {
        *self.grown_bytes().entry(group).or_default() += bytes;
    }

    fn grown_bytes(&self) -> MutexGuard<'_, BTreeMap<GroupId, u64>> {
        self.state.compaction_growth.lock()
    }
}
