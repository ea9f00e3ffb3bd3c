//! The registry at one offset of its log: the encoding of changes, the size limit and the next id. Pure.

use crate::hop::SchemaChanges;
use crate::service::error::at_most;
use crate::service::schemas::state::{Change, Registry, NUMBER_MAX};
use crate::service::{Cause, ServiceError};
use balsa_batch::{BatchBuilder, RecordRef};
use balsa_common::ids::{GroupId, Offset, TimestampMs};
use balsa_common::shared_map::SharedMap;
use balsa_state::catalog::{schema_id_at, SCHEMA_ID_GAP};
use bytes::Bytes;
use std::sync::Arc;

/// All changes ever made to the schema registry, each counted as its size plus 1 KiB, and 256 bytes per reference.
/// Further schemas are refused, and deleting schemas frees no space.
///
/// It bounds both the log and each node's memory.
pub const REGISTRY_BYTES_MAX: usize = 128 << 20;
/// The reserve with which a full registry can still delete schemas and change settings. After that, these changes are
/// refused too.
pub const REGISTRY_RESERVE_BYTES: usize = 16 << 20;
const COMMIT_BYTES_MAX: usize = 8 << 20;
/// What a change, and each of its references, counts in addition to its JSON, for the indexes in memory.
const CHANGE_BYTES: usize = 1 << 10;
const REFERENCE_BYTES: usize = 256;

const _: () = assert!(REGISTRY_BYTES_MAX / CHANGE_BYTES < SCHEMA_ID_GAP as usize);

/// Cheap to clone.
#[derive(Clone, Default)]
pub struct RegistrySnapshot {
    pub registry: Arc<Registry>,
    /// The log's Raft group, which changes when the log is recovered or recreated. The catalog's while there is no log.
    pub history: GroupId,
    pub(super) end: Offset,
    bytes: usize,
    /// New ids are higher. Invariant: the next one is not in `ids_ahead`.
    last_id: u32,
    /// Imported ids that were ahead of the clock. Counting on from them would overtake the ids of a later restore.
    ids_ahead: SharedMap<u32, ()>,
}

impl RegistrySnapshot {
    pub(super) fn empty(history: GroupId, first_id: u32) -> RegistrySnapshot {
        RegistrySnapshot { history, last_id: first_id - 1, ..RegistrySnapshot::default() }
    }

    /// The id for a new schema.
    ///
    /// # Errors
    /// `Invalid` if none is left.
    pub fn next_id(&self) -> Result<u32, ServiceError> {
        match self.last_id < NUMBER_MAX {
            true => Ok(self.last_id + 1),
            false => Err(Cause::Invalid("all schema ids are used".into()).into()),
        }
    }

    /// The snapshot after the chunk that follows it.
    pub(super) fn fold(mut self, chunk: &SchemaChanges) -> Result<RegistrySnapshot, Cause> {
        for (json, time) in &chunk.changes {
            // Skipping it could assign an id twice.
            let change: Change = serde_json::from_slice(json).map_err(|_| {
                Cause::Invalid("the schema registry has a change that this version of Balsa cannot read".into())
            })?;
            self.bytes += counted_bytes(&change, json);
            if let Some(id) = id_of(&change) {
                self.use_id(id, *time);
            }
            Arc::make_mut(&mut self.registry).apply(change);
        }
        self.end = chunk.next;
        Ok(self)
    }

    fn use_id(&mut self, id: u32, time: TimestampMs) {
        if id <= schema_id_at(time) {
            self.last_id = self.last_id.max(id);
        } else {
            self.ids_ahead.insert(id, ());
        }
        while self.ids_ahead.remove(&self.last_id.saturating_add(1)).is_some() {
            self.last_id = self.last_id.saturating_add(1);
        }
    }

    /// One record for each change, if they fit in the registry.
    pub(super) fn batch_of(&self, changes: &[Change], timestamp: TimestampMs) -> Result<Bytes, Cause> {
        let (mut batch, mut added) = (BatchBuilder::new(), 0);
        for change in changes {
            let json = serde_json::to_vec(change).expect("a change has only strings, numbers and lists");
            added += counted_bytes(change, &json);
            at_most("the size in bytes of a change to the schema registry", added, COMMIT_BYTES_MAX)?;
            let limit = REGISTRY_BYTES_MAX + if id_of(change).is_some() { 0 } else { REGISTRY_RESERVE_BYTES };
            at_most(
                "the schema registry is full: its size in bytes, with deleted schemas,",
                self.bytes + added,
                limit,
            )?;
            batch.push(RecordRef { key: None, value: Some(&json), headers: &[], timestamp })?;
        }
        Ok(batch.build())
    }
}

pub(super) fn id_of(change: &Change) -> Option<u32> {
    match change {
        Change::Register { id, .. } | Change::Reserve { id, .. } => Some(*id),
        _ => None,
    }
}

fn counted_bytes(change: &Change, json: &[u8]) -> usize {
    let references = if let Change::Register { definition, .. } = change { definition.references.len() } else { 0 };
    json.len() + CHANGE_BYTES + references * REFERENCE_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::schemas::state::Definition;
    use balsa_schema::Format;

    const NOW: TimestampMs = TimestampMs(1_800_000_000_000);

    fn register(id: u32) -> Change {
        let definition = Definition { format: Format::Avro, text: id.to_string(), references: Vec::new() };
        Change::Register { subject: "s".into(), version: id, id, definition, guid: None }
    }

    fn chunk(json: Bytes) -> SchemaChanges {
        SchemaChanges { changes: vec![(json, NOW)], next: Offset(1), tail: Offset(1) }
    }

    fn after(snapshot: RegistrySnapshot, change: Change) -> RegistrySnapshot {
        let batch = snapshot.batch_of(&[change], NOW).unwrap();
        let record = balsa_batch::records(&batch).next().unwrap();
        snapshot.fold(&chunk(record.value.unwrap())).unwrap()
    }

    #[test]
    fn new_ids_follow_imported_ones_unless_those_are_ahead_of_the_clock() {
        let (mut snapshot, clock) = (RegistrySnapshot::empty(GroupId(1), 1), schema_id_at(NOW));
        assert_eq!(snapshot.next_id().unwrap(), 1);
        for (id, next) in [(100, 101), (7, 101), (NUMBER_MAX, 101), (clock + 1, 101), (clock, clock + 2)] {
            snapshot = after(snapshot, register(id));
            assert_eq!(snapshot.next_id().unwrap(), next, "after {id}");
        }
        assert!(RegistrySnapshot::empty(GroupId(1), 1 << 31).next_id().is_err());
    }

    #[test]
    fn a_full_registry_refuses_schemas_and_accepts_deletions() {
        let nearly_full = RegistrySnapshot { bytes: REGISTRY_BYTES_MAX - 2 * CHANGE_BYTES, ..Default::default() };
        let full = after(nearly_full, register(1));
        assert!(matches!(full.batch_of(&[register(2)], NOW), Err(Cause::TooLarge { .. })));
        let deleted = after(full, Change::Delete { subject: "s".into(), versions: vec![1], permanent: true });
        assert!(deleted.registry.definition(1).is_none());
    }

    #[test]
    fn an_unknown_change_is_never_skipped() {
        assert!(RegistrySnapshot::default().fold(&chunk(r#"{"change":"new"}"#.into())).is_err());
    }
}
