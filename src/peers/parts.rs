//! Splits appends, and sends long entries in parts, so that heartbeats and other groups' messages go between them. In one
//! piece, 16 MiB would silence a link of 100 Mbit/s for longer than an election timeout.

use super::wire::{self, GroupMessage};
use balsa_common::limits::{ENTRY_BYTES_MAX, SMALL_BYTES_MAX};
use bytes::{Bytes, BytesMut};
use raft::eraftpb::{Message, MessageType};

/// A longer entry is sent in parts on any link. Both sizes are tiny in the simulator, so that its ordinary workloads take
/// this path.
const WHOLE_BYTES_MAX: usize = if cfg!(madsim) { 1 << 10 } else { SMALL_BYTES_MAX };
const PART_BYTES_MAX: usize = if cfg!(madsim) { 768 } else { 256 << 10 };

pub(super) fn append_of(message: &GroupMessage) -> Option<&Message> {
    message.message.as_deref().filter(|message| message.msg_type() == MessageType::MsgAppend)
}

pub(super) fn needs_parts(message: &GroupMessage, bytes_max: usize) -> bool {
    let first = append_of(message).and_then(|append| append.entries.first());
    first.is_some_and(|entry| entry.data.len() > bytes_max.min(WHOLE_BYTES_MAX))
}

fn data_of(message: &mut GroupMessage) -> Option<&mut Bytes> {
    Some(&mut message.message.as_mut()?.entries.first_mut()?.data)
}

/// Leaves an append the entries that fit, and at least one. Returns the append that continues it.
pub(super) fn split(message: &mut GroupMessage, bytes_max: usize) -> Option<GroupMessage> {
    let mut bytes = 0;
    let count = append_of(message)?.entries.iter().enumerate().position(|(at, entry)| {
        bytes += entry.data.len();
        at > 0 && bytes > bytes_max
    })?;
    let append = message.message.as_deref_mut()?;
    let (entries, before) = (append.entries.split_off(count), append.entries.last()?);
    let rest = Message { index: before.index, log_term: before.term, entries, ..append.clone() };
    Some(GroupMessage { group: message.group, message: Some(Box::new(rest)), digest: None })
}

/// A range of an append's first entry.
pub(crate) struct Part {
    pub entry_bytes: u32,
    pub data: Bytes,
    /// With the last part: the append without that entry's data.
    pub last: Option<GroupMessage>,
}

impl Part {
    pub(super) fn of(message: &GroupMessage, from: usize, bytes_max: usize) -> Option<Part> {
        let entry = &append_of(message)?.entries.first()?.data;
        let data = entry.slice(from..entry.len().min(from + bytes_max.min(PART_BYTES_MAX)));
        Some(Part { entry_bytes: entry.len() as u32, data, last: None })
    }

    pub(super) fn with_last(self, mut message: GroupMessage) -> Part {
        data_of(&mut message).into_iter().for_each(Bytes::clear);
        Part { last: Some(message), ..self }
    }
}

/// Joins the parts that arrive on one connection.
#[derive(Default)]
pub(super) struct Assembly(BytesMut);

impl Assembly {
    /// Returns the complete batch after the last part.
    pub fn add(&mut self, part: wire::EntryPart) -> Result<Option<wire::Batch>, &'static str> {
        const INVALID: &str = "received an invalid part of an entry";
        let (total, received) = (part.entry_bytes as usize, self.0.len() + part.data.len());
        if total > ENTRY_BYTES_MAX || received > total || (received == total) != part.batch.is_some() {
            return Err(INVALID);
        }
        self.0.reserve(total - self.0.len());
        self.0.extend_from_slice(&part.data);
        let Some(mut batch) = part.batch else { return Ok(None) };
        *batch.messages.first_mut().and_then(data_of).ok_or(INVALID)? = std::mem::take(&mut self.0).freeze();
        Ok(Some(batch))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::eraftpb::Entry;

    fn message(kind: MessageType, group: u64, index: u64, bytes: usize) -> GroupMessage {
        let entries = vec![Entry { data: b"abc".repeat(bytes / 3).into(), ..Entry::default() }];
        let message = Message { msg_type: kind as i32, index, entries, ..Message::default() };
        GroupMessage { group, message: Some(Box::new(message)), digest: None }
    }

    #[test]
    fn parts_must_add_up_to_an_entry_within_the_limit() {
        let last = wire::Batch { messages: vec![message(MessageType::MsgAppend, 1, 1, 0)], ..Default::default() };
        for (entry_bytes, batch) in
            [(ENTRY_BYTES_MAX as u32 + 1, None), (2, None), (3, None), (4, Some(last)), (3, Some(Default::default()))]
        {
            assert!(Assembly::default()
                .add(wire::EntryPart { entry_bytes, data: "abc".into(), batch, acknowledge: false })
                .is_err());
        }
    }
}
