//! Reads a topic from any position, to its end or indefinitely, across reconnects and without losing or repeating a record.
//!
//! Each partition has one reader. It resolves the start position to an offset once, and after any failure resumes at
//! the next offset. Compaction and transactions leave gaps, which the server declares through a response's `next_offset`. Any other
//! gap is a server bug and is reported as an error. A reader resumes with a [`Bookmark`], so it fails instead of
//! continuing in a different log history. Read-ahead is limited to [`ANSWERS_AHEAD`] responses.

use super::backlogs::Backlogs;
use super::{check_partition, log_client, Bookmark, Client, ClientError, Outcome, Reason};
use balsa_batch::{self as batch, Record};
use balsa_common::backoff::Backoff;
use balsa_common::ids::{Offset, TimestampMs};
use balsa_common::wire;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tonic::Streaming;

/// Answers read ahead over all partitions; each holds at most `limits::READ_RESPONSE_BYTES_MAX` bytes of batches, or
/// up to `limits::BATCH_BYTES_MAX` of one large batch.
const ANSWERS_AHEAD: usize = 8;

/// Where a subscription starts in each of its partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadFrom {
    /// The first record there is.
    Earliest,
    /// The first record that becomes visible from now on: the last stable offset.
    Latest,
    /// This offset.
    Offset(Offset),
    /// The first record whose log time is at or after this.
    Time(TimestampMs),
}

/// What to read.
#[derive(Clone, Debug)]
pub struct SubscriptionOptions {
    /// These partitions; `None`: all there are now.
    pub partitions: Option<Vec<u32>>,
    /// Where to start.
    pub from: ReadFrom,
    /// Keep reading new records after reaching the end of the log.
    pub follow: bool,
    /// End after so many records, over all partitions.
    pub count_max: Option<u64>,
    /// Take the tail as the answering node knows it, without asking a majority.
    pub stale: bool,
    /// Open the stream again when nothing came for so long, or for longer while other partitions receive backlogs.
    pub silence: Duration,
}

impl Default for SubscriptionOptions {
    fn default() -> SubscriptionOptions {
        SubscriptionOptions {
            partitions: None,
            from: ReadFrom::Earliest,
            follow: false,
            count_max: None,
            stale: false,
            silence: Duration::from_secs(10),
        }
    }
}

/// A batch, or what was asked for of it. Its offsets are consecutive; compaction and transactions leave gaps between chunks.
/// Only [`Subscription::open_sparse`] returns chunks with gaps inside.
#[derive(Clone, Debug)]
pub struct Chunk {
    /// The partition it comes from.
    pub partition: u32,
    /// Offset of the first record wanted.
    pub first: Offset,
    /// How many records are wanted from there.
    pub count: u64,
    /// The log's time, the same for the whole batch.
    pub timestamp: TimestampMs,
    /// The batch as stored in the log. It may begin before `first` and end after the last requested record.
    pub batch: Bytes,
}

impl Chunk {
    /// The records wanted, as slices of the batch.
    pub fn records(&self) -> impl Iterator<Item = Record> {
        let first = self.first;
        batch::records(&self.batch).skip_while(move |record| record.offset < first).take(self.count as usize)
    }
}

/// A chunk, with what the server said about its place in the log.
#[derive(Debug)]
#[cfg_attr(any(madsim, not(feature = "views")), allow(dead_code))]
pub struct Received {
    pub chunk: Chunk,
    /// After the chunk.
    pub bookmark: Bookmark,
    /// Where the last compaction pass ended that had finished before the chunk was read.
    pub compacted_through: Offset,
    /// Tombstones below it may have been gone when the chunk was read.
    pub tombstone_horizon: Offset,
    /// A gap from here on contains only markers and aborted records, so every reader finds the same one.
    pub cleaned_up_to: Offset,
}

/// How the readers deliver chunks. Each way to open a subscription chooses one.
#[derive(Clone, Copy)]
pub(super) struct Mode {
    pub answers_ahead: usize,
    /// Return a gap that no record follows yet as a chunk of zero records, at the gap's end.
    pub reports_gaps: bool,
    /// See [`Subscription::open_sparse`].
    pub is_sparse: bool,
}

#[cfg(not(madsim))]
impl Mode {
    fn reporting_gaps(options: &SubscriptionOptions) -> Mode {
        Mode { answers_ahead: ANSWERS_AHEAD, reports_gaps: true, is_sparse: options.count_max.is_none() }
    }
}

/// Committed records of a topic, partition by partition in order, partitions merged as they come.
#[derive(Debug)]
pub struct Subscription {
    answers: mpsc::Receiver<Result<Vec<Received>, ClientError>>,
    ready: VecDeque<Received>,
    left: Option<u64>,
    /// After the last chunk of each partition that was returned.
    bookmarks: BTreeMap<u32, Bookmark>,
}

impl Subscription {
    /// Starts to read.
    ///
    /// # Errors
    /// If there is no such topic or partition, or no server answers.
    pub async fn open(client: &Client, topic: &str, options: SubscriptionOptions) -> Result<Subscription, ClientError> {
        Subscription::resume(client, topic, options, BTreeMap::new()).await
    }

    /// Like [`Subscription::open`], but faster on a compacted topic, because chunks are not split at gaps. [`Chunk::count`] is
    /// then the number of offsets that a chunk spans, and it may have fewer records.
    ///
    /// # Errors
    /// As [`Subscription::open`].
    pub async fn open_sparse(
        client: &Client,
        topic: &str,
        options: SubscriptionOptions,
    ) -> Result<Subscription, ClientError> {
        let mode = Mode { answers_ahead: ANSWERS_AHEAD, reports_gaps: false, is_sparse: options.count_max.is_none() };
        Subscription::start(client, (topic, None), (options, BTreeMap::new()), mode).await
    }

    /// Like [`Subscription::open_sparse`]. A gap at the end of the log, such as a transaction's marker, arrives as an empty chunk.
    #[cfg(not(madsim))]
    #[doc(hidden)]
    pub async fn open_reporting_gaps(
        client: &Client,
        topic: &str,
        options: SubscriptionOptions,
    ) -> Result<Subscription, ClientError> {
        let mode = Mode::reporting_gaps(&options);
        Subscription::start(client, (topic, None), (options, BTreeMap::new()), mode).await
    }

    /// The same for partitions that are known to exist. It does not ask for the topic's description, which lists them all.
    #[cfg(not(madsim))]
    #[doc(hidden)]
    pub fn open_known(client: &Client, topic: &str, options: SubscriptionOptions) -> Result<Subscription, ClientError> {
        let count = options.partitions.iter().flatten().max().map_or(0, |last| last + 1);
        let mode = Mode::reporting_gaps(&options);
        Subscription::start_among(client, (topic, None, count), (options, BTreeMap::new()), mode)
    }

    /// Continues where an earlier subscription stopped. A partition without a bookmark starts at `options.from`.
    ///
    /// If a partition no longer has the records that were read before its bookmark, [`Subscription::next`] fails with
    /// [`Reason::OffsetPastTail`]. That happens after a restore or a recovery, and in a topic that was created again.
    ///
    /// # Errors
    /// As [`Subscription::open`].
    pub async fn resume(
        client: &Client,
        topic: &str,
        options: SubscriptionOptions,
        bookmarks: BTreeMap<u32, Bookmark>,
    ) -> Result<Subscription, ClientError> {
        let mode = Mode { answers_ahead: ANSWERS_AHEAD, reports_gaps: false, is_sparse: false };
        Subscription::start(client, (topic, None), (options, bookmarks), mode).await
    }

    /// Where to [resume](Subscription::resume) a partition: after the last of its records that [`Subscription::next`] has
    /// returned. `None` if it has returned none, and was not resumed.
    #[must_use]
    pub fn bookmark(&self, partition: u32) -> Option<Bookmark> {
        self.bookmarks.get(&partition).copied()
    }

    /// Reads the topic with this id alone. If it is deleted and another one gets its name while no stream is open, the
    /// subscription fails instead of going on in that one. A gap at the end of the log arrives as an empty chunk.
    #[cfg(not(madsim))]
    #[doc(hidden)]
    pub async fn open_pinned(
        client: &Client,
        topic: &str,
        id: &str,
        options: SubscriptionOptions,
        bookmarks: BTreeMap<u32, Bookmark>,
    ) -> Result<Subscription, ClientError> {
        let mode = Mode { answers_ahead: ANSWERS_AHEAD, reports_gaps: true, is_sparse: false };
        Subscription::start(client, (topic, Some(id)), (options, bookmarks), mode).await
    }

    pub(super) async fn start(
        client: &Client,
        (topic, id): (&str, Option<&str>),
        (options, bookmarks): (SubscriptionOptions, BTreeMap<u32, Bookmark>),
        mode: Mode,
    ) -> Result<Subscription, ClientError> {
        let count = client.describe_topic(topic).await?.partitions.len() as u32;
        Subscription::start_among(client, (topic, id, count), (options, bookmarks), mode)
    }

    fn start_among(
        client: &Client,
        (topic, id, count): (&str, Option<&str>, u32),
        (options, bookmarks): (SubscriptionOptions, BTreeMap<u32, Bookmark>),
        Mode { answers_ahead, reports_gaps, is_sparse }: Mode,
    ) -> Result<Subscription, ClientError> {
        let partitions = options.partitions.clone().unwrap_or_else(|| (0..count).collect());
        partitions.iter().try_for_each(|partition| check_partition(topic, *partition, count))?;
        let (out, answers) = mpsc::channel(answers_ahead);
        let backlogs = Arc::new(Backlogs::new(partitions.len()));
        for partition in partitions {
            let bookmark = bookmarks.get(&partition).copied();
            let from = bookmark.map_or(options.from, |bookmark| ReadFrom::Offset(bookmark.offset));
            let reader = Reader {
                client: client.clone(),
                pinned: id.map(str::to_owned),
                topic: topic.to_string(),
                partition,
                options: SubscriptionOptions { from, ..options.clone() },
                next: Offset::ZERO,
                bookmark: bookmark.unwrap_or_default(),
                may_start_later: matches!(from, ReadFrom::Earliest | ReadFrom::Time(_)),
                left: options.count_max,
                reports_gaps,
                is_sparse,
                backlogs: backlogs.clone(),
                out: out.clone(),
            };
            tokio::spawn(reader.run());
        }
        Ok(Subscription { answers, ready: VecDeque::new(), left: options.count_max, bookmarks })
    }

    /// Returns the next records of any partition, or `None` at the end. A following subscription ends only when it
    /// reaches its count.
    ///
    /// # Errors
    /// If one partition's reader fails permanently. The other readers continue.
    pub async fn next(&mut self) -> Option<Result<Chunk, ClientError>> {
        Some(self.receive().await?.map(|received| received.chunk))
    }

    #[doc(hidden)]
    pub async fn receive(&mut self) -> Option<Result<Received, ClientError>> {
        if self.left == Some(0) {
            return None;
        }
        while self.ready.is_empty() {
            match self.answers.recv().await? {
                Ok(chunks) => self.ready.extend(chunks),
                Err(error) => return Some(Err(error)),
            }
        }
        let mut received = self.ready.pop_front()?;
        let Received { chunk, bookmark, .. } = &mut received;
        if let Some(left) = &mut self.left {
            chunk.count = chunk.count.min(*left);
            *left -= chunk.count;
        }
        bookmark.offset = chunk.first.plus(chunk.count);
        self.bookmarks.insert(chunk.partition, *bookmark);
        Some(Ok(received))
    }

    /// Whether more is at hand without waiting for the network. Says when output is worth flushing.
    #[must_use]
    pub fn has_ready(&self) -> bool {
        !self.ready.is_empty() || !self.answers.is_empty()
    }
}

/// Reads one partition.
struct Reader {
    client: Client,
    topic: String,
    /// The id that the topic must have.
    pinned: Option<String>,
    partition: u32,
    options: SubscriptionOptions,
    /// The first offset not yet handed on.
    next: Offset,
    /// At `next`.
    bookmark: Bookmark,
    /// The start was not asked for by number, and no server has answered from there yet: if it is trimmed meanwhile,
    /// the subscription begins behind that. From the first answer on it would skip records in silence.
    may_start_later: bool,
    /// How many more records of this partition can be wanted at all.
    left: Option<u64>,
    reports_gaps: bool,
    is_sparse: bool,
    backlogs: Arc<Backlogs>,
    out: mpsc::Sender<Result<Vec<Received>, ClientError>>,
}

impl Reader {
    async fn run(mut self) {
        if let Err(error) = self.read_to_end().await {
            let _ = self.out.send(Err(error.of_nothing_sent())).await;
        }
    }

    async fn read_to_end(&mut self) -> Result<(), ClientError> {
        self.start().await?;
        let mut handed_on = self.next;
        let mut backoff = Backoff::default();
        let mut time_left = self.client.options().timeout;
        let mut hint = None;
        loop {
            let connections = &self.client.shared.connections;
            let address = hint.take().unwrap_or_else(|| connections.any_server(None));
            let began = tokio::time::Instant::now();
            let Err(error) = self.read_from(&address).await else { return Ok(()) };
            // An attempt outlasts its timeouts only if this process was paused, as by a full pipe. That time does not count.
            let attempt_max = self.options.silence.saturating_add(self.client.options().attempt_timeout * 3);
            time_left = time_left.saturating_sub(began.elapsed().min(attempt_max));
            if self.next > handed_on {
                handed_on = self.next;
                backoff.reset();
                time_left = self.client.options().timeout;
            } else if self.out.capacity() == 0 {
                // The streams that wait for a slow caller fill the connection's window, and starve this one.
                time_left = self.client.options().timeout;
            }
            let trimmed = error.reason() == Some(Reason::OffsetTrimmed);
            if trimmed && self.may_start_later && backoff.tries() < 8 {
                self.start().await?;
                handed_on = self.next;
            } else if !error.is_passing() || (!self.options.follow && time_left.is_zero()) {
                return Err(error);
            }
            self.client.shared.connections.turn_from(&address, &error);
            hint = error.leader().map(|leader| leader.address.clone());
            if self.pinned.is_some() && began.elapsed() >= self.options.silence && !self.out.is_closed() {
                continue; // a machine's callers wait for this stream, and it has waited already
            }
            let pause = backoff.next(self.client.shared.jitter.next());
            time_left = time_left.saturating_sub(pause);
            tokio::time::sleep(pause).await;
            if self.out.is_closed() {
                return Ok(());
            }
        }
    }

    /// Where to start, as an offset: from then on a reconnect can't change its meaning.
    async fn start(&mut self) -> Result<(), ClientError> {
        let (topic, partition) = (self.topic.as_str(), self.partition);
        self.next = match self.options.from {
            ReadFrom::Offset(offset) => offset,
            ReadFrom::Earliest => self.client.tail(topic, partition, self.options.stale).await?.start,
            ReadFrom::Latest => self.client.tail(topic, partition, self.options.stale).await?.stable,
            ReadFrom::Time(time) => self.client.offset_for_time(topic, partition, time).await?,
        };
        if self.bookmark.offset != self.next {
            self.bookmark = Bookmark::at(self.next);
        }
        Ok(())
    }

    /// Reads one stream until it ends or breaks, or nobody listens any more.
    async fn read_from(&mut self, address: &str) -> Result<(), ClientError> {
        let mut stream = self.open(address).await?;
        // A stream stays with the topic in which it was opened.
        if let Some(id) = &self.pinned {
            self.client.check_topic_is(&self.topic, id).await?;
        }
        loop {
            let Some(answer) = self.answer(address, &mut stream).await? else {
                if self.options.follow && self.left != Some(0) {
                    return Err(ClientError::broken(address, "the server closed the stream", Outcome::DidNotHappen));
                }
                return Ok(());
            };
            self.may_start_later = false;
            if !answer.batches.is_empty() && answer.next_offset < answer.tail {
                self.backlogs.count_response();
            }
            self.client.learn(&self.topic, self.partition, answer.leader.as_ref());
            if let Some(checked) = answer.bookmark {
                self.bookmark = Bookmark::from(checked).moved(self.next, checked.hash);
            }
            let chunks = self.take_all(address, answer)?;
            if !chunks.is_empty() && self.out.send(Ok(chunks)).await.is_err() {
                return Ok(());
            }
            if self.left == Some(0) {
                return Ok(());
            }
        }
    }

    async fn answer(
        &self,
        address: &str,
        stream: &mut Streaming<wire::ReadResponse>,
    ) -> Result<Option<wire::ReadResponse>, ClientError> {
        let answer = self.backlogs.await_turn(self.options.silence, stream.message()).await;
        answer
            .ok_or_else(|| silent(address, self.options.silence))?
            .map_err(|status| ClientError::from_status(address, &status))
    }

    async fn open(&self, address: &str) -> Result<Streaming<wire::ReadResponse>, ClientError> {
        let timeout = self.client.options().attempt_timeout * 3;
        let request = wire::ReadRequest {
            topic: self.topic.clone(),
            partition: self.partition,
            from: Some(wire::read_request::From::Offset(self.bookmark.offset.0)),
            bookmark: Some(self.bookmark.to_wire()),
            follow: self.options.follow,
            count_max: self.left,
            stale: self.options.stale,
            bytes_max: self.backlogs.bytes_max(),
            accepts_gaps: true,
            accepts_sparse_batches: self.is_sparse,
            accepts_large_batches: true,
        };
        let call = |channel| async move { log_client(channel).read(request).await };
        let opened = tokio::time::timeout(timeout, self.client.shared.connections.call(address, call)).await;
        opened.map_err(|_| silent(address, timeout))?
    }

    /// What is wanted of a response. Moves past its batches, and past a gap after them.
    fn take_all(&mut self, address: &str, answer: wire::ReadResponse) -> Result<Vec<Received>, ClientError> {
        let compacted_through = Offset(answer.compacted_through);
        let tombstone_horizon = Offset(answer.tombstone_horizon);
        let cleaned_up_to = Offset(answer.cleaned_up_to);
        let received =
            |chunk, bookmark| Received { chunk, bookmark, compacted_through, tombstone_horizon, cleaned_up_to };
        let covered = Offset(answer.next_offset);
        let mut chunks = Vec::with_capacity(answer.batches.len());
        for batch in answer.batches {
            chunks.extend(self.take(address, batch, covered)?.map(|chunk| received(chunk, self.bookmark)));
        }
        if covered > self.next && self.left != Some(0) {
            self.next = covered;
            self.bookmark = self.bookmark.moved(covered, answer.gap_hash);
            if self.reports_gaps {
                let (partition, timestamp) = (self.partition, TimestampMs::ZERO);
                let empty = Chunk { partition, first: covered, count: 0, timestamp, batch: Bytes::new() };
                chunks.push(received(empty, self.bookmark));
            }
        }
        Ok(chunks)
    }

    /// What is wanted of a batch. It may follow a gap only if the server says that it has sent all records below `covered`.
    fn take(&mut self, address: &str, batch: wire::ReadBatch, covered: Offset) -> Result<Option<Chunk>, ClientError> {
        let bad = |what: String| ClientError::BadAnswer {
            address: address.to_string(),
            what,
            outcome: Outcome::DidNotHappen,
        };
        let Some(summary) = batch::peek(&batch.batch) else {
            return Err(bad(format!("{} bytes that are not a valid batch", batch.batch.len())));
        };
        let end = batch::offsets_of(&batch.batch).map_or(summary.base_offset, |offsets| offsets.end);
        if summary.base_offset > self.next && end > covered {
            let place = format!("{}/{}", self.topic, self.partition);
            return Err(bad(format!("{place} continues at offset {}; expected {}", summary.base_offset, self.next)));
        }
        if end <= self.next || self.left == Some(0) {
            return Ok(None);
        }
        let first = self.next.max(summary.base_offset);
        let count = (end.0 - first.0).min(self.left.unwrap_or(u64::MAX));
        self.next = first.plus(count);
        self.bookmark = self.bookmark.moved(self.next, batch.hash);
        self.left = self.left.map(|left| left - count);
        let timestamp = TimestampMs(batch.timestamp_ms);
        Ok(Some(Chunk { partition: self.partition, first, count, timestamp, batch: batch.batch }))
    }
}

fn silent(address: &str, limit: Duration) -> ClientError {
    ClientError::broken(address, format!("no response for {} ms", limit.as_millis()), Outcome::DidNotHappen)
}
