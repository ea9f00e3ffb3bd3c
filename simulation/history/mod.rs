//! Records what clients observed, and checks whether a correct replicated log could have produced it.
//!
//! The worlds record every operation with its invocation and return times and, after all faults end, each node's entire
//! log. [`History::check`] checks these against [`ON_HISTORY`](crate::rule::ON_HISTORY). It uses only the recorded
//! data, knows nothing of nodes or Raft, and takes O(n log n) for n records. The worlds check liveness themselves.
//!
//! Invariant: a payload number permanently identifies a record. An append of `count` records carries the numbers
//! `payload`, `payload + 1`, and so on. Two appends share a number only if they are attempts at the same batch of the
//! same session.
//!
//! `tests/pure` also compiles this module to test it, so it imports only from itself, `holders` and `rule`.

mod by_time;
mod check;
mod fences;
mod key_model;
mod key_mutations;
mod keys;
mod leaders;
mod leases;
pub mod model;
pub mod mutations;
mod placed;
mod positions;
pub mod proof;
mod readers;
mod sessions;
mod shared;
mod sweep;
#[cfg(test)]
mod tests;
mod topics;
mod watches;

pub use crate::holders::Held;
use crate::rule::Rule;
use std::fmt;

/// A log: a partition of a topic, or a bare group.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct PartitionKey {
    /// The topic's UUID; zero for a bare group.
    pub topic: u128,
    /// The partition's number, or the group's.
    pub partition: u64,
}

impl fmt::Display for PartitionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.topic {
            0 => write!(f, "group {}", self.partition),
            topic => write!(f, "partition {} of {:08x}", self.partition, topic >> 96),
        }
    }
}

/// How an operation ended, as its client was told.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome<T> {
    /// It happened.
    Ok(T),
    /// It definitely did not happen.
    Failed,
    /// It may have happened, or may still happen.
    Unknown,
}

/// What an acknowledged append was told.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Receipt {
    /// Of its first record.
    pub offset: u64,
    /// Of the entry that holds it; 0 if the answer did not tell, or tells of a repeated append.
    pub term: u64,
}

/// A batch's place in its producer's session.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SessionPlace {
    pub producer: u64,
    pub epoch: u32,
    /// Of the batch's first record; counts on over epochs.
    pub sequence: u64,
}

/// An append, or one attempt at it.
#[derive(Clone, PartialEq, Debug)]
pub struct Append {
    pub client: u32,
    pub partition: PartitionKey,
    /// The number that its first record carries; the next ones carry the following.
    pub payload: u64,
    pub count: u32,
    pub invoked_us: u64,
    pub returned_us: u64,
    pub outcome: Outcome<Receipt>,
    pub expected_offset: Option<u64>,
    pub session: Option<SessionPlace>,
}

/// A read, stale or not: the records it gave.
#[derive(Clone, PartialEq, Debug)]
pub struct Read {
    pub client: u32,
    pub partition: PartitionKey,
    pub invoked_us: u64,
    pub returned_us: u64,
    /// The first offset asked for.
    pub from: u64,
    /// Offsets and payload numbers, as they came.
    pub records: Vec<(u64, u64)>,
    pub through_node: u32,
}

/// Where a subscription was asked to begin.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Start {
    /// At the first record there is.
    Earliest,
    /// At the first record appended from then on.
    Latest,
    /// There.
    Offset(u64),
    /// At the first record of a time, for which [`ByTime`] has the question, or wherever a node that may lag takes the
    /// end to be.
    Elsewhere,
}

/// What one subscription gave of one partition, over all its connections.
#[derive(Clone, PartialEq, Debug)]
pub struct Followed {
    pub client: u32,
    pub partition: PartitionKey,
    pub start: Start,
    pub invoked_us: u64,
    /// When it gave its first chunk.
    pub first_us: u64,
    /// The offsets of each chunk: its first, and the one after its last.
    pub chunks: Vec<(u64, u64)>,
}

/// A read that was to end after so many records.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Counted {
    pub client: u32,
    pub partition: PartitionKey,
    pub wanted: u64,
    /// Records from the offset on that was asked for.
    pub given: u64,
    /// So many of these came in the last batch: batches are given whole.
    pub in_last_batch: u64,
    /// It was to wait for records yet to come, and ended by itself.
    pub ended_following: bool,
}

/// The largest answer of a read, of those with more than one batch.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Answer {
    pub client: u32,
    pub partition: PartitionKey,
    /// No more was wanted in one answer.
    pub bytes_max: u64,
    pub bytes: u64,
}

/// Somebody asked for a log to begin at an offset; it may have happened.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Trim {
    pub partition: PartitionKey,
    pub invoked_us: u64,
    pub offset: u64,
}

/// A linearizable tail. A read that is not stale and ran to the tail is one too: record both.
#[derive(Clone, PartialEq, Debug)]
pub struct Tail {
    pub client: u32,
    pub partition: PartitionKey,
    pub invoked_us: u64,
    pub returned_us: u64,
    /// The first absent offset.
    pub tail: u64,
}

/// A node's whole log, read after everything was healed.
#[derive(Clone, PartialEq, Debug)]
pub struct FinalLog {
    pub node: u32,
    pub partition: PartitionKey,
    /// The first offset that can be read; above zero if it was trimmed.
    pub start: u64,
    /// Where it was trimmed at: inside the batch at `start`, which is read whole, or right there.
    pub trimmed_at: u64,
    /// Offsets and payload numbers.
    pub records: Vec<(u64, u64)>,
}

/// What a watcher was told, over all its resumptions.
#[derive(Clone, PartialEq, Debug)]
pub struct Watch {
    pub client: u32,
    /// What is watched: watchers of the same subject must be told the same.
    pub subject: u64,
    /// Everything after this revision was to be told.
    pub after: u64,
    /// Revisions, and a number for what changed. Only of changes that every watcher must be told.
    pub changes: Vec<(u64, u64)>,
}

/// A group's leader, as the catalog had it at a revision.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LeaderTold {
    /// Who was told.
    pub client: u32,
    pub revision: u64,
    pub group: u64,
    pub term: u64,
    pub node: u32,
}

/// A fence and the token that its holder shows. A name is a number here.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Fence {
    pub name: u64,
    pub token: u64,
}

/// An append that stands behind a fence, known by its payload number.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Fenced {
    pub partition: PartitionKey,
    pub payload: u64,
    pub fence: Fence,
}

/// A fence that was raised, as its holder was told.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Raise {
    pub client: u32,
    pub partition: PartitionKey,
    pub fence: Fence,
    pub returned_us: u64,
}

/// A record, and the log's time of it: from a receipt or a read.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Stamp {
    pub partition: PartitionKey,
    pub offset: u64,
    pub timestamp_ms: u64,
    pub returned_us: u64,
}

/// A question for the first offset at or after a time, and its answer.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct ByTime {
    pub client: u32,
    pub partition: PartitionKey,
    pub invoked_us: u64,
    pub time_ms: u64,
    pub offset: u64,
}

/// A named session that was opened, for the first time or again. One client alone opens a name.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Opened {
    pub client: u32,
    pub partition: PartitionKey,
    pub session: SessionPlace,
    pub invoked_us: u64,
    /// It need not be what the one before was: that was closed, or not used for as long as sessions are kept.
    pub may_be_new: bool,
}

/// A topic as somebody wants it, or as the catalog has it. One client alone alters it.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct TopicShape {
    pub partitions: u32,
    pub batch_bytes_max: u32,
}

/// A topic that was altered, or looked at in a catalog as new as everything acknowledged.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct TopicSeen {
    pub client: u32,
    pub topic: u128,
    pub shape: TopicShape,
    /// What became of the change; `None` if it was looked at.
    pub change: Option<Outcome<()>>,
}

/// A position of a group of consumers that one client alone uses: committed, or looked up.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct PositionSeen {
    pub client: u32,
    /// `None` if there was none, or is to be none any more.
    pub offset: Option<u64>,
    /// What became of the commit; `None` if it was looked up.
    pub change: Option<Outcome<()>>,
}

/// What somebody did with a key, and was told of it. A key holds a number, and zero if it is not there; no number is
/// written twice.
#[derive(Clone, PartialEq, Debug)]
pub struct KeyOperation {
    pub client: u32,
    pub key: u64,
    pub invoked_us: u64,
    pub returned_us: u64,
    /// What it held right before, if the client was told, or made that a condition.
    pub before: Option<u64>,
    /// What it was to hold; `None` if the client only looked.
    pub after: Option<u64>,
    /// The revision of the answer; zero if none came.
    pub revision: u64,
    /// If not, it may have happened, or may still happen.
    pub happened: bool,
}

/// What somebody was told of a lease that nobody revokes.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct LeaseTold {
    pub client: u32,
    pub lease: u64,
    /// When it was asked to last longer; or when the answer came that it is gone.
    pub at_us: u64,
    /// How long it has from then on; `None` if it is gone.
    pub left_us: Option<u64>,
}

/// A member of a group looked up how far a partition was read, or committed it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SharedPosition {
    pub partition: PartitionKey,
    pub generation: u32,
    pub invoked_us: u64,
    pub returned_us: u64,
    pub offset: Option<u64>,
    /// What became of a commit; `None` if it was looked up.
    pub change: Option<Outcome<()>>,
}

/// A rule that does not hold.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Broken {
    /// One of [`ON_HISTORY`](crate::rule::ON_HISTORY).
    pub rule: Rule,
    pub what: String,
}

/// See the module's text.
#[derive(Clone, Default, PartialEq, Debug)]
pub struct History {
    pub appends: Vec<Append>,
    pub reads: Vec<Read>,
    pub tails: Vec<Tail>,
    pub final_logs: Vec<FinalLog>,
    pub watches: Vec<Watch>,
    pub leaders: Vec<LeaderTold>,
    pub fenced: Vec<Fenced>,
    pub raises: Vec<Raise>,
    pub stamps: Vec<Stamp>,
    pub by_time: Vec<ByTime>,
    pub followed: Vec<Followed>,
    pub counted: Vec<Counted>,
    pub answers: Vec<Answer>,
    pub trims: Vec<Trim>,
    /// Payload numbers of batches that the log itself refused in one attempt, for what it held by then: no attempt at
    /// them can have been in it, or can come to be.
    pub refused: Vec<(PartitionKey, u64)>,
    pub opened: Vec<Opened>,
    pub topics: Vec<TopicSeen>,
    pub positions: Vec<PositionSeen>,
    pub shared: Vec<SharedPosition>,
    pub keys: Vec<KeyOperation>,
    pub leases: Vec<LeaseTold>,
    pub held: Vec<Held>,
}

impl History {
    pub fn append(&mut self, append: Append) {
        self.appends.push(append);
    }

    pub fn read(&mut self, read: Read) {
        self.reads.push(read);
    }

    pub fn tail(&mut self, tail: Tail) {
        self.tails.push(tail);
    }

    pub fn final_log(&mut self, log: FinalLog) {
        self.final_logs.push(log);
    }

    pub fn watch(&mut self, watch: Watch) {
        self.watches.push(watch);
    }

    /// Whether every rule holds.
    ///
    /// # Errors
    /// The first rule found broken, and what was seen.
    pub fn check(&self) -> Result<(), Broken> {
        check::check(self)
    }
}
