//! The send queue of one peer. It keeps messages in order, and assembles a batch whenever the link can send one. Large
//! appends go through `parts` instead.
//!
//! `Peer::queue` enforces the size limit before messages get here.

use super::parts::{LargeQueue, Part};
use super::wire::GroupMessage;
use prost::Message;
use raft::eraftpb::Entry;
use std::collections::VecDeque;

/// What waits for a link.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    messages: VecDeque<GroupMessage>,
    /// The peer is to hear from us, be it with an empty batch.
    beat: bool,
    large: LargeQueue,
}

impl Outbox {
    /// Queues the messages of one turn. None at all are a sign of life. Returns the bytes of dropped duplicates.
    pub fn push(&mut self, messages: Vec<GroupMessage>) -> usize {
        self.beat |= messages.is_empty();
        let mut dropped = 0;
        for message in messages {
            match self.large.contains(&message) {
                true => dropped += weight(&message),
                false => self.messages.extend(self.large.offer(message)),
            }
        }
        dropped
    }

    pub(super) fn has_parts(&self) -> bool {
        !self.large.is_empty()
    }

    /// `None` if there is none, or a batch must go first.
    pub(super) fn take_part(&mut self) -> Option<Part> {
        self.large.take(&mut self.messages)
    }

    /// Removes the large appends, and those that wait for them.
    pub(super) fn drain_large(&mut self) -> Vec<GroupMessage> {
        self.large.drain()
    }

    /// Whether there is no batch to send.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.messages.is_empty() && !self.beat
    }

    /// The next batch: as many of the oldest messages as fit into `bytes_max`, at least one if any waits. With the
    /// bytes that they count for.
    pub fn take(&mut self, bytes_max: usize) -> (Vec<GroupMessage>, usize) {
        self.beat = false;
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while let Some(next) = self.messages.front() {
            let more = weight(next);
            if bytes + more > bytes_max && !batch.is_empty() {
                break;
            }
            bytes += more;
            batch.extend(self.messages.pop_front());
        }
        (batch, bytes)
    }
}

/// Bytes that messages count for: what they take in memory, which is never less than their length on the wire.
#[must_use]
pub(crate) fn weight_of(messages: &[GroupMessage]) -> usize {
    messages.iter().map(weight).sum()
}

fn weight(message: &GroupMessage) -> usize {
    let carried = message.message.as_ref().map_or(0, |message| {
        let entry = |entry: &Entry| size_of::<Entry>() + entry.data.len() + entry.context.len();
        let entries: usize = message.entries.iter().map(entry).sum();
        entries + message.snapshot.as_ref().map_or(0, |snapshot| snapshot.encoded_len()) + message.context.len()
    });
    size_of::<raft::eraftpb::Message>() + carried
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::eraftpb;

    fn turn(groups: &[u64]) -> Vec<GroupMessage> {
        let message = eraftpb::Message { context: vec![7u8; 100].into(), ..Default::default() };
        groups
            .iter()
            .map(|&group| GroupMessage { group, message: Some(Box::new(message.clone())), digest: None })
            .collect()
    }

    #[test]
    fn no_message_is_longer_on_the_wire_than_it_counts_for() {
        let data = || vec![7; 300].into();
        let (term, index) = (u64::MAX, u64::MAX);
        let entry = Entry { entry_type: 2, term, index, data: data(), context: data(), sync_log: true };
        let message = eraftpb::Message {
            msg_type: i32::MAX,
            to: u64::MAX,
            from: u64::MAX,
            term,
            log_term: term,
            index,
            entries: vec![entry; 3],
            commit: index,
            commit_term: term,
            snapshot: Some(Box::new(eraftpb::Snapshot { data: data(), ..Default::default() })),
            request_snapshot: index,
            reject: true,
            reject_hint: index,
            context: data(),
            deprecated_priority: u64::MAX,
            priority: i64::MIN,
        };
        let largest = GroupMessage { group: u64::MAX, message: Some(Box::new(message)), digest: None };
        for message in [largest, GroupMessage::default()] {
            let counts = weight(&message);
            let length = super::super::wire::Batch { messages: vec![message], ..Default::default() }.encoded_len();
            assert!(length <= counts, "{length} bytes count for {counts}");
        }
    }

    /// The groups of the next batch.
    fn take(outbox: &mut Outbox, bytes_max: usize) -> Vec<u64> {
        let (batch, bytes) = outbox.take(bytes_max);
        assert_eq!(bytes, weight_of(&batch));
        batch.iter().map(|message| message.group).collect()
    }

    #[test]
    fn messages_are_sent_in_order_in_batches_up_to_the_bound() {
        let mut outbox = Outbox::default();
        for group in [1, 3, 5] {
            outbox.push(turn(&[group, group + 1]));
        }
        assert!(!outbox.is_empty());
        let three = weight_of(&turn(&[1, 2, 3]));
        assert_eq!(take(&mut outbox, three), [1, 2, 3]);
        assert_eq!(take(&mut outbox, three - 1), [4, 5]);
        assert_eq!(take(&mut outbox, 1), [6], "one that is too large goes alone");
        assert!(outbox.is_empty() && take(&mut outbox, three).is_empty());
    }

    #[test]
    fn a_sign_of_life_is_sent_once_and_not_beside_messages() {
        let mut outbox = Outbox::default();
        outbox.push(Vec::new());
        assert!(!outbox.is_empty() && take(&mut outbox, 1000).is_empty() && outbox.is_empty());
        outbox.push(turn(&[1]));
        outbox.push(Vec::new());
        assert_eq!(take(&mut outbox, 1000), [1]);
        assert!(outbox.is_empty());
    }

    #[test]
    fn each_part_of_a_message_counts_with_its_bytes() {
        let data = || bytes::Bytes::from(vec![7; 10_000]);
        let entries = |entry| eraftpb::Message { entries: vec![Entry::default(), entry], ..Default::default() };
        let snapshot = Some(Box::new(eraftpb::Snapshot { data: data(), ..Default::default() }));
        for message in [
            entries(Entry { data: data(), ..Entry::default() }),
            entries(Entry { context: data(), ..Entry::default() }),
            eraftpb::Message { snapshot, ..Default::default() },
            eraftpb::Message { context: data(), ..Default::default() },
        ] {
            let counts = weight(&GroupMessage { group: 1, message: Some(Box::new(message)), digest: None });
            assert!((10_000..11_000).contains(&counts), "{counts}");
        }
    }
}
