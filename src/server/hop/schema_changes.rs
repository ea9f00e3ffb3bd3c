//! A chunk of the schema registry's log, and the request with which a node gets it from another.

use super::Hop;
use balsa_client::LogPiece;
use balsa_common::ids::{GroupId, Offset, TimestampMs};
use balsa_common::wire::{self, schema_changes::Change};
use bytes::Bytes;
use prost::Message;

#[derive(Debug, Default)]
pub struct SchemaChanges {
    /// Each change as JSON, with the time at which it was made.
    pub changes: Vec<(Bytes, TimestampMs)>,
    /// The offset after them.
    pub next: Offset,
    /// The log's end offset, read linearizably.
    pub tail: Offset,
}

impl SchemaChanges {
    #[must_use]
    pub fn encode(self) -> Bytes {
        let changes = self.changes.into_iter().map(|(json, time)| Change { json, time_ms: time.0 }).collect();
        wire::SchemaChanges { changes, next: self.next.0, tail: self.tail.0 }.encode_to_vec().into()
    }
}

impl Hop {
    /// A chunk of the other node's replica; `None` if the request fails.
    pub(crate) async fn schema_changes(self, group: GroupId, from: Offset) -> Option<SchemaChanges> {
        let sent = wire::SchemaChanges::decode(self.log_piece(group, LogPiece::Schemas { from }).await?).ok()?;
        let changes = sent.changes.into_iter().map(|change| (change.json, TimestampMs(change.time_ms))).collect();
        Some(SchemaChanges { changes, next: Offset(sent.next), tail: Offset(sent.tail) })
    }
}
