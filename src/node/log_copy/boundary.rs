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
//! A queue that was created later is kept, at the earliest offset at which it was created or to which it was reset.

use balsa_common::ids::{LogIndex, Offset};
use balsa_group::entry::{self, Commands, Payload};
use balsa_group::machine::StateMachine;
use balsa_state::partition::{
    CompactionCommand, Decision, MirrorCommand, PartitionCommand, QueueChange, QueueCommand, TransactionCommand,
};
use balsa_state::Machine;
use balsa_storage::segments::{EntryKind, Frame};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Clone, Copy, Debug)]
pub struct Boundary {
    /// The last entry of the restored `:consumers`; zero if it did not exist.
    pub decided: Decision,
    /// The partition's entries through this one are restored unchanged.
    pub settled: LogIndex,
    pub undoes_trims: bool,
}

/// Where the queues start that were created after the settled entry, by share group.
#[derive(Default)]
pub(super) struct NewQueues(BTreeMap<Arc<str>, Offset>);

impl Boundary {
    /// Whether the log must end before this entry.
    pub(super) fn excludes(&self, frame: &Frame) -> bool {
        let is_later_commit = |command: &entry::Command| match PartitionCommand::decode(&command.bytes) {
            Ok(PartitionCommand::Transaction(TransactionCommand::Marker(marker))) => marker.commit > Some(self.decided),
            _ => false,
        };
        self.unsettled(frame).is_some_and(|payload| payload.commands.iter().any(is_later_commit))
    }

    /// The entry's data, if it has commands to undo. `restored` is the state before it.
    pub(super) fn undone(
        &self,
        frame: &Frame,
        has_undone_trim: bool,
        (restored, new_queues): (&Machine, &mut NewQueues),
    ) -> Option<Bytes> {
        let payload = self.unsettled(frame)?;
        let replace = |command: &entry::Command| match PartitionCommand::decode(&command.bytes) {
            Ok(PartitionCommand::Queue(queue)) => new_queues.replace(queue, restored),
            // A pass omits trimmed records, so its piece would delete them again.
            Ok(PartitionCommand::Compaction(CompactionCommand::Keep(_))) => has_undone_trim.then(no_op),
            Ok(PartitionCommand::TrimTo { .. } | PartitionCommand::Mirror(MirrorCommand::Trim { .. })) => {
                self.undoes_trims.then(no_op)
            }
            _ => None,
        };
        let replacements = Vec::from_iter(payload.commands.iter().map(replace));
        if replacements.iter().all(Option::is_none) {
            return None;
        }
        let undone = replacements.into_iter().zip(&payload.commands);
        let undone = undone.map(|(replacement, command)| replacement.unwrap_or_else(|| command.bytes.clone()));
        Some(entry::encode(payload.timestamp, &Vec::from_iter(undone.map(Commands::from))))
    }

    fn unsettled(&self, frame: &Frame) -> Option<Payload> {
        (frame.index > self.settled && frame.kind == EntryKind::Commands).then(|| entry::decode(&frame.data))?
    }
}

impl NewQueues {
    /// What takes the place of a command after the settled entry; `None` if it stays.
    fn replace(&mut self, QueueCommand { group, change }: QueueCommand, restored: &Machine) -> Option<Bytes> {
        // The restored `:consumers` may list its dead letter as sent. At worst, the job runs twice.
        if matches!(change, QueueChange::Offer { .. }) {
            return None;
        }
        let Some(start) = change.opens_at() else { return Some(no_op()) };
        let view = restored.view().partition()?;
        let (is_reset, next) = (matches!(change, QueueChange::Reset { .. }), start.min(view.tail));
        match self.0.get_mut(&group) {
            // Any other reset could skip records whose results are not restored.
            Some(earlier) if is_reset && next < *earlier => {
                *earlier = next;
                return None;
            }
            None if view.queue(&group).is_none() => drop(self.0.insert(group.clone(), next)),
            _ => {}
        }
        // A missing queue would be opened at the latest offset, and skip records. An existing one ignores this.
        is_reset.then(|| QueueCommand { group, change: QueueChange::Open { start } }.encode())
    }
}

/// A trim that deletes nothing.
fn no_op() -> Bytes {
    PartitionCommand::TrimTo { offset: Offset::ZERO }.encode()
}
