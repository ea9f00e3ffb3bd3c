//! The state machine of a partition: offsets, exactly-once producer sessions, fences, and the log start offset.
//!
//! Pure: the next state depends only on the current state, the command and its log position. Replicas that applied the
//! same entries have byte-identical states. Segments store the records, and the Raft group maintains the hash chain,
//! leaders and members.
//!
//! - [`command`]: its commands and their encoding.
//! - `proposals`: typed results of session commands.
//! - [`session`]: deduplicates retries.
//! - `expired_sessions`: how far named sessions got before they expired.
//! - `producers`: deduplicates the retries of Kafka's idempotent producers, which open no session.
//! - `idempotency`: the same by a key, for dead letters, and for HTTP below feature level 7.
//! - `requests`: the same for requests with an id, which may have a condition on a key.
//! - `conditional`: a fence for Kafka's producers.
//! - `rules`: what the topic's settings demand of appends and trims.
//! - `written_keys`: whether a lookup by key is still current.
//! - `fences`: raises, lists and removes fences.
//! - [`state`]: the state, with its sessions and trims; `dispatch`: applies commands.
//! - `bound`: the limits at which it rejects one.
//! - `compaction`: which entries hold the compacted records.
//! - `transactions`: which are open, and which were aborted.
//! - `queues`: which records each share group has locked or finished.
//! - `mirror`: whether it is a read-only copy of another log.
//! - `archive`: which objects in a bucket contain its older entries.
//! - `jumps`: clock jumps, which retention ignores.
//! - `timestamp_types`: which records have `LogAppendTime`.
//! - [`snapshot`]: the sections of its snapshot.
//! - `versioned`: its snapshot below feature level 7.

mod archive;
mod bound;
pub mod command;
mod compaction;
mod conditional;
mod dispatch;
mod expired_sessions;
mod fences;
mod idempotency;
pub(crate) mod jumps;
mod mirror;
mod producers;
mod proposals;
mod queues;
mod requests;
mod rules;
pub(crate) mod session;
pub(crate) mod snapshot;
pub mod state;
mod timestamp_types;
mod transactions;
mod versioned;
mod written_keys;

#[cfg(test)]
mod histories;
#[cfg(test)]
mod tests;

pub use archive::{Archive, ArchiveCommand, Block, Extent, Mark, Row, Upload, BLOCK_LEN, LEVEL_OF_ARCHIVES};
pub use bound::Bound;
pub use command::{
    AppendCommand, Fence, PartitionCommand, LEVEL_OF_INPUT_DIGESTS, LEVEL_OF_PRODUCE_ON, LEVEL_OF_PURGES,
};
pub use compaction::{
    Begin, Compaction, CompactionCommand, FinishedPass, Keep, Pass, Piece, LEVEL_OF_COMPACTION, LEVEL_OF_PAUSED_PASSES,
};
pub use conditional::{ConditionalCommand, LEVEL_OF_CONDITIONS};
pub use idempotency::{Claim, IdempotencyKey, IdempotentCommand, LEVEL_OF_IDEMPOTENCY};
pub use jumps::Jumps;
pub use mirror::{
    GuardSource, Guards, LastBatch, Mirror, MirrorCommand, MirrorPhase, MirrorReport, MirrorSource, MirroredBatch,
    LEVEL_OF_GUARDS, LEVEL_OF_MIRRORS, MIRROR_TEXT_BYTES_MAX,
};
pub use queues::{
    Ack, AckType, Acquire, Delivery, Holder, Lock, Offered, Queue, QueueChange, QueueCommand, QueueCounts, Queues,
    RecordSizes, RecordState, Run, Settled, Settlement, Span, Tally, Unaccepted, LEVEL_OF_QUEUES, LEVEL_OF_REQUEUES,
    LEVEL_OF_TALLIES, RANGES_MAX,
};
pub use requests::{
    Action, Effect, KeyLookup, Outcome, OutcomePage, OutcomePages, Request, RequestId, SavePage, Saved, Verdict,
    LEVEL_OF_REQUESTS,
};
pub use rules::{HeldRules, IndexRule, Rules, LEVEL_OF_RULES};
pub use session::SEQUENCE_MODULUS;
pub use state::{PartitionMachine, PartitionSettings, PartitionView};
pub use timestamp_types::{TimestampTypes, LEVEL_OF_TIMESTAMP_TYPES};
pub use transactions::{
    Abort, AbortPage, Decision, Marker, OpenTransaction, TransactionCommand, Transactions, LEVEL_OF_TRANSACTIONS,
};
