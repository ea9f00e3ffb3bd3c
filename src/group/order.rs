//! Executes a replica's effects in the right order. Messages that promise nothing are sent immediately, and the write
//! joins a group commit. Messages that promise durability are sent once that group commit and all earlier ones are
//! synced.
//!
//! The node and the simulator run this code inside a [`Host`](super::host::Host), and the text scenarios run it
//! directly. An [`EffectSink`] determines where the effects go.

use super::effects::{Answer, Effects, Fetch, Token};
use super::machine::StateMachine;
use super::observe::Observed;
use super::replica::Replica;
use balsa_storage::journal::GroupWrite;
use balsa_storage::segments::Frame;
use raft::eraftpb::Message;
use std::collections::VecDeque;

/// The destination of a replica's effects.
pub trait EffectSink {
    /// Reports a step to the observer, if there is one.
    fn observe(&mut self, what: Observed<'_>);
    /// Adds a write to the next group commit, and returns that group commit's number. Numbers increase.
    fn persist(&mut self, write: GroupWrite) -> u64;
    /// Sends a message to the node of its receiver.
    fn send(&mut self, message: Message);
    /// Adds an applied entry to the segments.
    fn append(&mut self, frame: Frame);
    /// Starts a read from the segments. The result is returned to the replica.
    fn fetch(&mut self, fetch: Fetch);
    /// Responds to the waiting callers.
    fn answer(&mut self, answers: Vec<(Token, Answer)>);
}

/// Effects whose write is not durable yet, or that are queued after such effects.
struct Pending {
    number: u64,
    /// The last group commit with a write of this replica, as of these effects. `None` means that there is nothing to
    /// wait for.
    group_commit: Option<u64>,
    after_sync: Vec<Message>,
}

/// One replica's pending effects.
#[derive(Default)]
pub struct EffectOrder {
    /// Invariant: effect numbers increase, and group commit numbers never decrease.
    pending: VecDeque<Pending>,
    /// The last group commit that contains a write of this replica and has not been reported as synced.
    unsynced: Option<u64>,
}

impl EffectOrder {
    /// Executes the effects that do not depend on the disk, and keeps the rest until [`EffectOrder::synced`].
    pub fn execute<S: StateMachine>(&mut self, replica: &mut Replica<S>, effects: Effects, sink: &mut impl EffectSink) {
        for message in effects.send_now {
            sink.observe(Observed::Sent { message: &message });
            sink.send(message);
        }
        if !is_empty(&effects.write) {
            self.unsynced = Some(sink.persist(effects.write));
        }
        effects.frames.into_iter().for_each(|frame| sink.append(frame));
        effects.fetch.into_iter().for_each(|fetch| sink.fetch(fetch));
        sink.answer(effects.answers);
        let (number, after_sync) = (effects.number, effects.send_after_sync);
        self.pending.push_back(Pending { number, group_commit: self.unsynced, after_sync });
        self.release(replica, None, sink);
    }

    /// Reports that all group commits up to and including `through` are durable.
    pub fn synced<S: StateMachine>(&mut self, replica: &mut Replica<S>, through: u64, sink: &mut impl EffectSink) {
        self.release(replica, Some(through), sink);
    }

    /// Sends the messages that waited only for these group commits, and notifies the replica, in order of effect
    /// number.
    fn release<S: StateMachine>(&mut self, replica: &mut Replica<S>, through: Option<u64>, sink: &mut impl EffectSink) {
        if self.unsynced <= through {
            self.unsynced = None;
        }
        while let Some(pending) = self.pending.pop_front_if(|pending| pending.group_commit <= through) {
            sink.observe(Observed::Persisted { number: pending.number });
            for message in pending.after_sync {
                sink.observe(Observed::Sent { message: &message });
                sink.send(message);
            }
            replica.persisted(pending.number);
        }
    }
}

/// Whether a write contains nothing to sync.
fn is_empty(write: &GroupWrite) -> bool {
    write.hard_state.is_none() && write.entries.is_empty() && write.base.is_none() && !write.removed
}
