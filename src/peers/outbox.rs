//! The send queue of one peer. Heartbeats, votes and reads go first, and Raft groups take turns with their entries.
//!
//! Turns follow self-clocked fair queueing (Golestani 1994): a Raft group's next message is due after a number of bytes
//! equal to its own size. A small append therefore passes the large ones of other groups.
//!
//! Invariant: one Raft group's appends, and its responses to appends, keep their order.
//!
//! `Peer::queue` enforces the size limit before messages get here.

use super::parts::{self, append_of, Part};
use super::wire::GroupMessage;
use balsa_common::ids::GroupId;
use balsa_common::limits::PEER_BATCH_BYTES_MAX;
use prost::Message;
use raft::eraftpb::{Entry, MessageType};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The cluster metadata and each internal topic get the bandwidth of this many partitions.
const COORDINATION_WEIGHT: usize = 16;
const SMALL_APPEND_BYTES_MAX: usize = 4 << 10;

/// What a link can send now.
#[derive(Clone, Copy)]
pub(crate) struct Allowance {
    /// Bytes of entries in the next frame. Zero while the window is full.
    pub frame_bytes: usize,
    /// A longer append is split.
    pub append_bytes: usize,
}

/// The contents of one frame.
pub(crate) enum Outgoing {
    Batch(Vec<GroupMessage>),
    Part(Part),
}

#[derive(Debug, Default)]
pub(crate) struct Outbox {
    pub coordination: Vec<GroupId>,
    /// Messages that are sent even if the window is full. While the link keeps up, these are all.
    first: VecDeque<GroupMessage>,
    /// Invariant: no queue is empty, and each Raft group with a queue is in either `turns` or `waiting_for_parts`.
    queues: BTreeMap<u64, VecDeque<GroupMessage>>,
    /// When each Raft group is due, by `clock`.
    turns: BTreeSet<(u64, u64)>,
    clock: u64,
    /// The Raft group whose entry is being sent in parts, and the bytes sent. A peer joins one entry at a time.
    in_parts: Option<(u64, usize)>,
    waiting_for_parts: VecDeque<u64>,
    /// The weight of all messages.
    bytes: usize,
    /// The peer is to hear from us, be it with an empty batch.
    beat: bool,
}

impl Outbox {
    /// Queues the messages of one turn. None at all are a sign of life. Returns the bytes of dropped duplicates.
    pub fn push(&mut self, messages: Vec<GroupMessage>, allowance: Allowance) -> usize {
        self.beat |= messages.is_empty();
        let mut dropped = 0;
        for message in messages {
            let (group, bytes) = (message.group, weight(&message));
            let keeps_up = self.queues.is_empty()
                && self.bytes + bytes <= allowance.frame_bytes
                && !parts::needs_parts(&message, allowance.append_bytes);
            match self.queues.get_mut(&group) {
                _ if keeps_up || may_overtake(&message) => self.first.push_back(message),
                Some(queue) if repeats(queue, &message) => {
                    dropped += bytes;
                    continue;
                }
                Some(queue) => queue.push_back(message),
                None if !has_data(&message) => self.first.push_back(message),
                None => {
                    self.queues.insert(group, [message].into());
                    self.schedule(group, allowance.append_bytes);
                }
            }
            self.bytes += bytes;
        }
        dropped
    }

    pub fn can_send(&self, allowance: Allowance) -> bool {
        self.beat || !self.first.is_empty() || (allowance.frame_bytes > 0 && !self.turns.is_empty())
    }

    /// The next frame, and the bytes that it frees in the queue.
    pub fn take(&mut self, allowance: Allowance) -> (Outgoing, usize) {
        let (mut batch, bytes_before) = (Vec::new(), self.bytes);
        self.beat = false;
        while let Some(bytes) = self.first.front().map(weight) {
            if bytes_before - self.bytes + bytes > PEER_BATCH_BYTES_MAX && !batch.is_empty() {
                return (Outgoing::Batch(batch), bytes_before - self.bytes);
            }
            self.bytes -= bytes;
            batch.extend(self.first.pop_front());
        }
        let frame_bytes = allowance.frame_bytes.min(PEER_BATCH_BYTES_MAX.saturating_sub(bytes_before - self.bytes));
        let part = self.take_turns(&mut batch, Allowance { frame_bytes, ..allowance });
        (part.map_or(Outgoing::Batch(batch), Outgoing::Part), bytes_before - self.bytes)
    }

    /// Adds the messages that are due to `batch`. If it is empty and a part is due, returns that instead.
    fn take_turns(&mut self, batch: &mut Vec<GroupMessage>, allowance: Allowance) -> Option<Part> {
        let mut room = allowance.frame_bytes;
        while let Some(&(due, group)) = self.turns.first().filter(|_| room > 0) {
            let queue = self.queues.get_mut(&group)?;
            let (bytes, sending) = (weight(&queue[0]), self.in_parts.map(|(group, _)| group));
            let needs_parts = sending == Some(group) || parts::needs_parts(&queue[0], allowance.append_bytes);
            if (needs_parts || bytes > room) && !batch.is_empty() {
                break;
            }
            self.turns.pop_first();
            self.clock = due;
            if !needs_parts {
                batch.extend(self.pop(group, allowance.append_bytes));
                room = room.saturating_sub(bytes);
            } else if sending.is_none_or(|sending| sending == group) {
                return self.take_part(group, allowance);
            } else if self.coordination.contains(&GroupId(group)) {
                self.waiting_for_parts.push_front(group);
            } else {
                self.waiting_for_parts.push_back(group);
            }
        }
        None
    }

    fn take_part(&mut self, group: u64, allowance: Allowance) -> Option<Part> {
        let sent = self.in_parts.take().map_or(0, |(_, sent)| sent);
        let part = Part::of(self.queues.get(&group)?.front()?, sent, allowance.frame_bytes)?;
        let sent = sent + part.data.len();
        if sent < part.entry_bytes as usize {
            self.in_parts = Some((group, sent));
            self.schedule(group, part.data.len());
            return Some(part);
        }
        if let Some(next) = self.waiting_for_parts.pop_front() {
            self.in_parts = Some((next, 0));
            self.schedule(next, part.data.len());
        }
        Some(part.with_last(self.pop(group, allowance.append_bytes)?))
    }

    /// Takes a Raft group's next message, or the beginning of it, and schedules the rest.
    fn pop(&mut self, group: u64, bytes_max: usize) -> Option<GroupMessage> {
        let queue = self.queues.get_mut(&group)?;
        let mut message = queue.pop_front()?;
        self.bytes -= weight(&message);
        if let Some(rest) = parts::split(&mut message, bytes_max) {
            self.bytes += weight(&rest);
            queue.push_front(rest);
        }
        self.schedule(group, bytes_max);
        Some(message)
    }

    fn schedule(&mut self, group: u64, bytes_max: usize) {
        let Some(next) = self.queues.get(&group).and_then(VecDeque::front) else {
            self.queues.remove(&group);
            return;
        };
        let share = if self.coordination.contains(&GroupId(group)) { COORDINATION_WEIGHT } else { 1 };
        self.turns.insert((self.clock + (weight(next).min(bytes_max) / share) as u64, group));
    }

    /// A new connection cannot continue an entry of which parts were sent.
    pub fn restart_parts(&mut self) {
        self.in_parts = None;
        std::mem::take(&mut self.waiting_for_parts).into_iter().for_each(|group| self.schedule(group, 0));
    }

    /// Removes all messages.
    pub fn drain(&mut self) -> Vec<GroupMessage> {
        let Outbox { first, queues, .. } = std::mem::take(self);
        first.into_iter().chain(queues.into_values().flatten()).collect()
    }
}

/// Whether a message is independent of the appends before it. A heartbeat commits only what its receiver has acknowledged.
fn may_overtake(message: &GroupMessage) -> bool {
    use MessageType::*;
    message.message.as_ref().is_some_and(|message| {
        let kind = message.msg_type();
        matches!(kind, MsgHeartbeat | MsgHeartbeatResponse | MsgReadIndex | MsgReadIndexResp)
            || matches!(kind, MsgRequestVote | MsgRequestVoteResponse | MsgRequestPreVote | MsgRequestPreVoteResponse)
    })
}

fn has_data(message: &GroupMessage) -> bool {
    weight(message) > size_of::<raft::eraftpb::Message>()
}

/// Whether somebody probably waits for it alone, as for a put.
pub(crate) fn is_small_append(message: &GroupMessage) -> bool {
    let is_append = message.message.as_ref().is_some_and(|it| it.msg_type() == MessageType::MsgAppend);
    is_append && has_data(message) && weight(message) <= SMALL_APPEND_BYTES_MAX
}

/// A leader repeats a probe or a snapshot that got no response, even if it has not left yet.
fn repeats(queue: &VecDeque<GroupMessage>, message: &GroupMessage) -> bool {
    let identity = |it: &GroupMessage| {
        let snapshot = it.message.as_ref().and_then(|it| Some((it, it.snapshot.as_ref()?.get_metadata().index)));
        let snapshot = snapshot.map(|(it, index)| (it.to, it.term, index, 0));
        let append = append_of(it).filter(|it| !it.entries.is_empty());
        append.map(|it| (it.to, it.term, it.index, it.entries.len())).or(snapshot)
    };
    identity(message).is_some_and(|new| queue.iter().any(|queued| identity(queued) == Some(new)))
}

/// Bytes that messages count for: what they take in memory, which is never less than their length on the wire.
#[must_use]
pub(crate) fn weight_of(messages: &[GroupMessage]) -> usize {
    messages.iter().map(weight).sum()
}

pub(super) fn weight(message: &GroupMessage) -> usize {
    let carried = message.message.as_ref().map_or(0, |message| {
        let entry = |entry: &Entry| size_of::<Entry>() + entry.data.len() + entry.context.len();
        let entries: usize = message.entries.iter().map(entry).sum();
        entries + message.snapshot.as_ref().map_or(0, |snapshot| snapshot.encoded_len()) + message.context.len()
    });
    size_of::<raft::eraftpb::Message>() + carried
}

#[cfg(test)]
mod tests;
