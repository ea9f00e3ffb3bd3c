//! Aligns a restored partition with the restored `:consumers`, which a backup copies earlier. Pure.
//!
//! The log ends before the first entry with a commit that `:consumers` has not decided. Otherwise a transaction's records
//! would survive without its offsets, or in some partitions only. That entry was proposed after `:consumers` was copied, so it
//! follows all records of earlier commits. If it also has a marker of one of those, the coordinator writes that again.
//!
//! A consumer may trim what it has committed, as Kafka Streams does. The restore takes later commits back, so it must also
//! undo later trims. It cannot end the log at one: the trim may have preceded the copy of `:consumers`.
//!
//! Queues go back to the settled entry, which precedes every copy and every cut. So a finished record has its dead letter
//! and its worker's output. No order of copying could ensure that, because workers may write to each other's topics.

use balsa_common::ids::{LogIndex, Offset};
use balsa_group::entry::{self, Commands, Payload};
use balsa_state::partition::{CompactionCommand, Decision, PartitionCommand, QueueChange, TransactionCommand};
use balsa_storage::segments::{EntryKind, Frame};
use bytes::Bytes;

#[derive(Clone, Copy, Debug)]
pub struct Boundary {
    /// The last entry of the restored `:consumers`; zero if it did not exist.
    pub decided: Decision,
    /// The partition's entries through this one are restored unchanged.
    pub settled: LogIndex,
    pub undoes_trims: bool,
}

impl Boundary {
    /// Whether the log must end before this entry.
    pub(super) fn excludes(&self, frame: &Frame) -> bool {
        let is_later_commit = |command: &entry::Command| match PartitionCommand::decode(&command.bytes) {
            Ok(PartitionCommand::Transaction(TransactionCommand::Marker(marker))) => marker.commit > Some(self.decided),
            _ => false,
        };
        self.unsettled(frame).is_some_and(|payload| payload.commands.iter().any(is_later_commit))
    }

    /// The entry's data, if it has commands to undo. A trim that deletes nothing replaces each of them.
    pub(super) fn undone(&self, frame: &Frame, has_undone_trim: bool) -> Option<Bytes> {
        let is_undone = |command: &entry::Command| match PartitionCommand::decode(&command.bytes) {
            // A queue that is opened again at the latest offset would skip records.
            Ok(PartitionCommand::Queue(queue)) => !matches!(queue.change, QueueChange::Open { .. }),
            // A pass omits trimmed records, so its piece would delete them again.
            Ok(PartitionCommand::Compaction(CompactionCommand::Keep(_))) => has_undone_trim,
            other => self.undoes_trims && matches!(other, Ok(PartitionCommand::TrimTo { .. })),
        };
        let payload = self.unsettled(frame).filter(|it| it.commands.iter().any(is_undone))?;
        let undone = payload.commands.iter().map(|command| match is_undone(command) {
            true => PartitionCommand::TrimTo { offset: Offset::ZERO }.encode(),
            false => command.bytes.clone(),
        });
        Some(entry::encode(payload.timestamp, &Vec::from_iter(undone.map(Commands::from))))
    }

    fn unsettled(&self, frame: &Frame) -> Option<Payload> {
        (frame.index > self.settled && frame.kind == EntryKind::Commands).then(|| entry::decode(&frame.data))?
    }
}
