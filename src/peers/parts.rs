//! Sends large entries in parts, so that heartbeats and other groups' messages go between them. In one piece, 16 MiB would
//! silence a link of 100 Mbit/s for longer than an election timeout.
//!
//! Invariant: the appends of one group keep their order. Raft tolerates that any other message overtakes them.

use super::outbox::weight_of;
use super::wire::{self, GroupMessage};
use balsa_common::limits::{ENTRY_BYTES_MAX, SMALL_BYTES_MAX};
use bytes::{Bytes, BytesMut};
use raft::eraftpb::{Message, MessageType};
use std::collections::VecDeque;

/// A longer entry is sent in parts. Both sizes are tiny in the simulator, so that its ordinary workloads take this path.
const WHOLE_BYTES_MAX: usize = if cfg!(madsim) { 1 << 10 } else { SMALL_BYTES_MAX };
const PART_BYTES: usize = if cfg!(madsim) { 768 } else { 256 << 10 };

fn append_of(message: &GroupMessage) -> Option<&Message> {
    message.message.as_deref().filter(|message| message.msg_type() == MessageType::MsgAppend)
}

/// Raft puts a large entry into a message of its own.
pub(super) fn is_large(message: &GroupMessage) -> bool {
    append_of(message).and_then(|append| append.entries.first()).is_some_and(|entry| entry.data.len() > WHOLE_BYTES_MAX)
}

fn data_of(message: &mut GroupMessage) -> Option<&mut Bytes> {
    Some(&mut message.message.as_mut()?.entries.first_mut()?.data)
}

#[derive(Debug)]
struct LargeAppend {
    message: GroupMessage,
    /// The small appends of its group that must not overtake it.
    later: Vec<GroupMessage>,
}

/// The large appends that wait for one peer, oldest first.
#[derive(Debug, Default)]
pub(super) struct LargeQueue {
    appends: VecDeque<LargeAppend>,
    /// Bytes of the first one's entry that were sent on this connection.
    sent: usize,
}

pub(super) struct Part {
    pub entry_bytes: u32,
    pub data: Bytes,
    /// With the last part: the append without the data, and the bytes that it counted for in the queue.
    pub last: Option<(GroupMessage, usize)>,
}

impl LargeQueue {
    pub fn is_empty(&self) -> bool {
        self.appends.is_empty()
    }

    /// Whether this large append is queued already. A leader that probes a follower repeats it at each heartbeat.
    pub fn contains(&self, message: &GroupMessage) -> bool {
        let identity = |it: &GroupMessage| append_of(it).map(|append| (it.group, append.to, append.term, append.index));
        is_large(message) && self.appends.iter().any(|queued| identity(&queued.message) == identity(message))
    }

    /// Keeps a large append, or one that must follow it. Returns any other message.
    pub fn offer(&mut self, message: GroupMessage) -> Option<GroupMessage> {
        if is_large(&message) {
            self.appends.push_back(LargeAppend { message, later: Vec::new() });
            return None;
        }
        match self.appends.iter_mut().rfind(|queued| queued.message.group == message.group) {
            Some(queued) if append_of(&message).is_some() => queued.later.push(message),
            _ => return Some(message),
        }
        None
    }

    /// The next part, unless an earlier append of its group is still in `small`. The last part moves the later ones there.
    pub fn take(&mut self, small: &mut VecDeque<GroupMessage>) -> Option<Part> {
        let first = &mut self.appends.front_mut()?.message;
        if self.sent == 0 && small.iter().any(|earlier| earlier.group == first.group && append_of(earlier).is_some()) {
            return None;
        }
        let entry = data_of(first)?;
        let (entry_bytes, data) = (entry.len() as u32, entry.slice(self.sent..entry.len().min(self.sent + PART_BYTES)));
        self.sent += data.len();
        if self.sent < entry_bytes as usize {
            return Some(Part { entry_bytes, data, last: None });
        }
        self.sent = 0;
        let LargeAppend { mut message, later } = self.appends.pop_front()?;
        small.extend(later);
        let weight = weight_of(std::slice::from_ref(&message));
        *data_of(&mut message)? = Bytes::new();
        Some(Part { entry_bytes, data, last: Some((message, weight)) })
    }

    /// Removes all messages.
    pub fn drain(&mut self) -> Vec<GroupMessage> {
        let appends = std::mem::take(self).appends;
        appends.into_iter().flat_map(|append| std::iter::once(append.message).chain(append.later)).collect()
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
    use crate::outbox::Outbox;
    use raft::eraftpb::Entry;

    fn message(kind: MessageType, group: u64, index: u64, bytes: usize) -> GroupMessage {
        let entries = vec![Entry { data: b"abc".repeat(bytes / 3).into(), ..Entry::default() }];
        let message = Message { msg_type: kind as i32, index, entries, ..Message::default() };
        GroupMessage { group, message: Some(Box::new(message)), digest: None }
    }

    #[test]
    fn everything_overtakes_a_large_append_except_the_appends_of_its_group() {
        let append = |group, index, bytes| message(MessageType::MsgAppend, group, index, bytes);
        let (earlier, large, later) = (append(1, 1, 9), append(1, 2, 3_000_000), append(1, 3, 9));
        let others = vec![message(MessageType::MsgHeartbeat, 1, 0, 0), append(2, 2, 9)];
        let mut outbox = Outbox::default();
        let repeated = outbox.push(vec![earlier.clone(), large.clone(), later.clone(), large.clone()]);
        assert!(outbox.take_part().is_none());
        assert_eq!(outbox.take(usize::MAX).0, [earlier]);

        let (mut assembly, mut arrived) = (Assembly::default(), Vec::new());
        while outbox.has_parts() {
            outbox.push(others.clone());
            assert_eq!(outbox.take(usize::MAX).0, others);
            let Part { entry_bytes, data, last } = outbox.take_part().unwrap();
            assert!(data.len() <= PART_BYTES && last.as_ref().is_none_or(|(_, weight)| *weight == repeated));
            let batch = last.map(|(last, _)| wire::Batch { messages: vec![last], ..Default::default() });
            arrived.extend(assembly.add(wire::EntryPart { entry_bytes, data, batch }).unwrap().map(|it| it.messages));
        }
        assert!(arrived == [[large]], "it arrives once, and unchanged");
        assert_eq!(outbox.take(usize::MAX).0, [later]);
    }

    #[test]
    fn parts_must_add_up_to_an_entry_within_the_limit() {
        let last = wire::Batch { messages: vec![message(MessageType::MsgAppend, 1, 1, 0)], ..Default::default() };
        for (entry_bytes, batch) in
            [(ENTRY_BYTES_MAX as u32 + 1, None), (2, None), (3, None), (4, Some(last)), (3, Some(Default::default()))]
        {
            assert!(Assembly::default().add(wire::EntryPart { entry_bytes, data: "abc".into(), batch }).is_err());
        }
    }
}
