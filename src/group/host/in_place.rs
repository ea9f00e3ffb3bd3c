//! Decides which entries of a partition are written in place, and keeps the journal's references to them valid.
//!
//! A reference ends when the base passes its entry. Two events need the place earlier: a new leader replaces the entry, or the
//! segment is sealed before it. Then a write to the journal replaces the reference. Until that write is durable, a restart may still
//! follow the reference, so no entry gets a place and the segment is not sealed.

use super::{Common, Host, Hosted, Shell};
use crate::effects::Effects;
use crate::entry;
use crate::machine::{Command, StateMachine};
use balsa_common::ids::LogIndex;
use balsa_common::level::Level;
use balsa_storage::journal::GroupWrite;
use balsa_storage::segments::{Frame, FrameShape};
use raft::eraftpb::{Entry, EntryType};

/// The feature level from which a journal may contain references.
const LEVEL_OF_REFERENCES: Level = Level(7);

impl<S: StateMachine> Host<S> {
    /// The feature level whose formats this node may write, if it is known.
    pub fn set_cluster_level(&mut self, level: Option<Level>) {
        self.node.cluster_level = level;
    }
}

impl<S: StateMachine> Hosted<S> {
    /// Gives places to the large entries of a write that is about to join the next group commit.
    pub(super) fn choose_places(&mut self, effects: &mut Effects, node: &Common) {
        let entries = &effects.write.entries;
        let Some(first) = entries.first().map(|entry| LogIndex(entry.index)) else { return };
        if !self.segments.give_up_places(first).is_empty() {
            self.places_free_at = Some(node.commits.next());
        }
        let bytes_min = self.segments.in_place_bytes_min();
        if entries.iter().all(|entry| entry.data.len() < bytes_min) || !self.may_write_in_place(node) {
            return;
        }
        let new = Vec::from_iter(entries.iter().map(|entry| shape_of::<S>(entry, bytes_min)));
        if new.iter().all(|shape| shape.records.is_empty()) {
            return;
        }
        if !self.segments.has_durable_file() {
            self.base_wanted |= !self.is_moving();
            return;
        }
        let after = self.segments.laid_out_through();
        let applied = effects.frames.iter().filter(|frame| frame.index > after).map(shape_of_frame);
        let waiting = self.replica.unapplied(after.next()..first);
        let waiting = waiting.iter().map(|entry| shape_of::<S>(entry, usize::MAX));
        effects.write.in_place = self.segments.choose_places(applied.chain(waiting).chain(new));
    }

    fn may_write_in_place(&self, node: &Common) -> bool {
        let has_space = !node.reserve_reached && !node.lacks_space;
        node.cluster_level >= Some(LEVEL_OF_REFERENCES)
            && has_space
            && self.replica.machine().has_readers()
            && self.places_free_at.is_none()
            && self.resetting.is_none()
            && !self.roll_wanted
    }

    /// Copies the entries that are in place but not applied into the journal, so that the segment can be sealed before them. Waiting
    /// for their commit would not do: this replica may never hear of it.
    pub(super) fn withdraw_from_segment(&mut self, node: &mut Common) {
        let indexes = self.segments.give_up_places(self.replica.applied_index().next());
        let Some((first, last)) = indexes.first().zip(indexes.last()) else { return };
        let mut entries = self.replica.unapplied(*first..last.next());
        entries.retain(|entry| indexes.binary_search(&LogIndex(entry.index)).is_ok());
        let write = GroupWrite { group: self.group, entries, inlines: true, ..GroupWrite::default() };
        self.places_free_at = Some(node.commits.add(write));
    }

    /// Whether the journal refers to nothing in the active segment after this entry.
    pub(super) fn may_seal_after(&self, index: LogIndex) -> bool {
        self.places_free_at.is_none() && self.segments.last_placed() <= Some(index)
    }

    /// All group commits through `through` are durable.
    pub(super) fn places_synced(&mut self, through: u64, node: &mut Common, shell: &mut impl Shell<Machine = S>) {
        if self.places_free_at.take_if(|number| *number <= through).is_some() && self.roll_wanted {
            self.move_base(node, shell);
        }
    }
}

/// The frame that an entry will get. Its batches of at least `bytes_min` may be written in place, except for their headers.
fn shape_of<S: StateMachine>(entry: &Entry, bytes_min: usize) -> FrameShape {
    let payload = (entry.entry_type() == EntryType::EntryNormal).then(|| entry::decode(&entry.data)).flatten();
    let commands = payload.map(|payload| payload.commands).unwrap_or_default();
    let large = commands.iter().filter(|command| command.bytes.len() >= bytes_min);
    let records = large.filter_map(|command| {
        let start = S::Command::batch_at(&command.bytes)? as usize + balsa_batch::HEADER_LEN;
        Some(command.at as usize + start..command.at as usize + command.bytes.len())
    });
    FrameShape {
        index: LogIndex(entry.index),
        commands: commands.len(),
        data_len: entry.data.len(),
        records: records.collect(),
    }
}

fn shape_of_frame(frame: &Frame) -> FrameShape {
    FrameShape { index: frame.index, commands: frame.items.len(), data_len: frame.data.len(), records: Vec::new() }
}
