//! A copy's interface to its environment: two topics, a file, and time. `cluster` and `balsa::simulation` implement it.

use crate::{Chunk, ClientError};
use balsa_common::ids::{Offset, TimestampMs};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use std::io;
use std::ops::Range;
use std::time::Duration;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Topic {
    Log,
    Snapshots,
}

/// What does not change while a copy runs.
#[derive(Clone, Debug)]
pub struct Setting {
    /// Tells the copy's reports from those of others.
    pub copy: String,
    /// Differs from start to start.
    pub life: u32,
    /// The id of the log's topic.
    pub topic_id: String,
    /// Bytes up to which records share a batch, and bytes of a snapshot's piece. Both topics take twice as many.
    pub batch_bytes: usize,
    pub command_bytes_max: usize,
    /// How long a call or a query may take.
    pub timeout: Duration,
}

pub trait Surroundings: Send + Sync + 'static {
    fn setting(&self) -> &Setting;

    /// Appends a batch and tells its offset. It tries again only what did not happen.
    fn append(&self, topic: Topic, batch: Bytes) -> BoxFuture<'_, Result<Offset, ClientError>>;
    /// The start and the last stable offset, linearizable.
    fn span(&self, topic: Topic) -> BoxFuture<'_, Result<Range<Offset>, ClientError>>;
    /// Records from an offset on, without end. Nothing follows an error.
    fn follow(&self, topic: Topic, from: Offset) -> BoxStream<'_, Result<Chunk, ClientError>>;
    /// The last gap of compaction that `follow` has found in the log. All offsets below its end count as trimmed from then on.
    fn gap(&self) -> Option<Range<Offset>> {
        None
    }
    fn trim(&self, topic: Topic, offset: Offset) -> BoxFuture<'_, Result<(), ClientError>>;

    /// What the copy's file holds, if it has one.
    fn load(&self) -> BoxFuture<'_, io::Result<Option<Bytes>>>;
    /// Replaces the file, all or nothing, and syncs it. False if the copy keeps no files.
    fn store(&self, file: Vec<u8>) -> BoxFuture<'_, io::Result<bool>>;
    /// Keeps `evidence` for people, and removes the file: the next start must not begin from it.
    fn set_aside(&self, offset: u64, evidence: Vec<u8>) -> BoxFuture<'_, io::Result<()>>;

    /// Runs what may take long, without holding up other tasks.
    fn aside(&self, work: Box<dyn FnOnce() + Send>);
    /// A steady clock.
    fn now(&self) -> Duration;
    /// For the timestamps of records, which no machine reads.
    fn time_of_day(&self) -> TimestampMs;
    fn sleep(&self, time: Duration) -> BoxFuture<'_, ()>;
}
