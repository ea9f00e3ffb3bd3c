//! Reads batches from the local replica, from an offset on. `offsets` finds where the log starts and ends.
//!
//! Only committed batches below the last stable offset are visible. A linearizable end offset determines where a read stops and whether an offset is
//! out of range, unless the caller explicitly asks for a stale read. `memory` limits the memory that responses use.

use super::unpacking::{beyond_older_readers, Unpacking};
use super::Reads;
use crate::service::large::begins_large;
use crate::service::target::hold_within;
use crate::service::{Cause, CompactionMarks, Service, ServiceError, Target};
use crate::stable_reader::{is_committed, stable_of};
use balsa_access::Operation;
use balsa_batch as batch;
use balsa_budget::Reservation;
use balsa_client::{Bookmark, Leader, ReadFrom};
use balsa_common::ids::Offset;
use balsa_common::limits::{PLAIN_READ_WAIT_MS_MAX, READ_RESPONSE_BYTES_MAX};
use balsa_group::driver::{CommandError, ReadOutcome, TailPoint};
use balsa_state::catalog::QuotaKind;
use balsa_storage::segments::ReadBatch;
use std::future::Future;
use std::pin::pin;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{timeout, Instant};

/// A stream reads this many responses ahead of the transport.
const ANSWERS_QUEUED_MAX: usize = 1;

/// Longest that [`Reads::fetch`] waits.
const FETCH_WAIT_MAX: Duration = Duration::from_millis(PLAIN_READ_WAIT_MS_MAX as u64);

/// How often in a row a file may go while the same offset is about to be read. A trim moves the start, a snapshot
/// replaces all files: either is over by the next try.
pub(in crate::service) const MOVES_MAX: u32 = 3;

/// How long a stream stays silent for the archive or for memory.
pub(super) const DOWNLOAD_WAIT: Duration = Duration::from_millis(500);

/// What to read.
#[derive(Clone, Copy, Debug)]
pub struct ReadRequest {
    /// Where to start.
    pub from: ReadFrom,
    /// Keep reading after reaching the end of the log.
    pub follow: bool,
    /// End with the batch that holds the last of so many records, counted from where the read starts.
    pub count_max: Option<u64>,
    /// Take the tail as this node knows it, without asking a majority.
    pub stale: bool,
    /// About so many bytes in an answer; 0 leaves that to the server.
    pub bytes_max: u32,
    /// Where the reader has stopped. It is checked, and the first answer has one.
    pub bookmark: Option<Bookmark>,
    /// The reader expects the gaps of a compacted topic. Otherwise it gets an error at the first one.
    pub accepts_gaps: bool,
    /// It also expects gaps inside a batch. Ignored with `count_max`.
    pub accepts_sparse_batches: bool,
    /// The reader takes any batch. Otherwise it gets an error at the first that exceeds gRPC's default receive limit.
    pub accepts_large_batches: bool,
}

/// What a read finds at a time. It takes room of the node's memory until it is dropped.
pub struct ReadAnswer {
    /// The first offset that was wanted.
    pub from: Offset,
    /// Whole batches: the first may begin before that offset.
    pub batches: Vec<ReadBatch>,
    /// Where readers must stop: the last stable offset, as known when the answer was made.
    pub tail: Offset,
    /// Who leads, in the first answer.
    pub leader: Option<Leader>,
    /// At `from`, in the first answer, if the request had one.
    pub bookmark: Option<Bookmark>,
    /// Where to continue after all batches.
    pub next: Offset,
    /// The hash for a bookmark at `next`, if that follows a marker or an aborted batch. Otherwise zero.
    pub gap_hash: u64,
    pub compaction: CompactionMarks,
    _room: Option<Reservation>,
}

/// Where a read on this node stands: finds what comes next, and waits for more.
struct Cursor {
    service: Service,
    target: Target,
    /// The first offset wanted.
    next: Offset,
    /// Where the log ends, as far as this read knows.
    tail: Offset,
    /// Whether `next` may move with the log's start: it was not asked for by number, and the reader was told nothing of
    /// it yet. From then on it would skip records in silence.
    may_start_later: bool,
    bytes_max: usize,
    /// Since when the first answer is awaited.
    asked: Option<Instant>,
    /// Where the read started, until the first answer is sent.
    bookmark: Option<Bookmark>,
    accepts_gaps: bool,
    splits_at_gaps: bool,
    accepts_large: bool,
    /// See [`Unpacking::fills_large`].
    fills_large: bool,
    /// The end and the hash of the last batch that was skipped.
    skipped: Option<(Offset, u64)>,
    /// `through` as it was before the last read, and the others as they were after it.
    compaction: CompactionMarks,
}

/// One stream of answers under way on this node.
struct Reader {
    cursor: Cursor,
    answers: mpsc::Sender<Result<ReadAnswer, ServiceError>>,
    /// Where to end; `None` follows.
    end: Option<Offset>,
    records_left: Option<u64>,
    first: bool,
}

impl Reads<'_> {
    /// Reads on from somewhere; answers come out of the returned channel.
    ///
    /// # Errors
    /// If the start was trimmed or is past the tail, or no majority can tell where that is.
    pub async fn read(
        self,
        target: Target,
        request: ReadRequest,
    ) -> Result<mpsc::Receiver<Result<ReadAnswer, ServiceError>>, ServiceError> {
        let ReadRequest { from, follow, count_max, stale, bytes_max, bookmark, accepts_gaps, .. } = request;
        let splits_at_gaps = !(accepts_gaps && request.accepts_sparse_batches && count_max.is_none());
        let cursor = self
            .cursor(target, (from, bookmark), stale, bytes_max)
            .await
            .inspect_err(|error| self.count_failure(error))?;
        let (answers, answers_end) = mpsc::channel(ANSWERS_QUEUED_MAX);
        let end = (!follow).then_some(cursor.tail);
        let accepts_large = request.accepts_large_batches;
        let fills_large = accepts_large && bytes_max == 0;
        let reader = Reader {
            cursor: Cursor { accepts_gaps, splits_at_gaps, accepts_large, fills_large, ..cursor },
            answers,
            end,
            records_left: count_max,
            first: true,
        };
        tokio::spawn(reader.run());
        Ok(answers_end)
    }

    /// Reads what is there, once. Where there is nothing yet it waits for some, as long as `wait` and the server's own
    /// bound say, and then finds nothing.
    ///
    /// # Errors
    /// As for [`Reads::read`], or if what is stored can't be read.
    pub async fn fetch(
        self,
        target: Target,
        (from, bookmark): (ReadFrom, Option<Bookmark>),
        stale: bool,
        bytes_max: u32,
        wait: Duration,
    ) -> Result<ReadAnswer, ServiceError> {
        self.fetch_with(self.cursor(target, (from, bookmark), stale, bytes_max), wait).await
    }

    /// The same for a reader that expects the gaps of a compacted topic.
    ///
    /// # Errors
    /// As for [`Reads::fetch`].
    pub async fn fetch_over_gaps(
        self,
        target: Target,
        from: (ReadFrom, Option<Bookmark>),
        stale: bool,
        bytes_max: u32,
        wait: Duration,
    ) -> Result<ReadAnswer, ServiceError> {
        let cursor = async { Ok(Cursor { accepts_gaps: true, ..self.cursor(target, from, stale, bytes_max).await? }) };
        self.fetch_with(cursor, wait).await
    }

    async fn fetch_with(
        self,
        cursor: impl Future<Output = Result<Cursor, ServiceError>>,
        wait: Duration,
    ) -> Result<ReadAnswer, ServiceError> {
        let until = Instant::now() + wait.min(FETCH_WAIT_MAX);
        let answer = async { cursor.await?.answer_by(until).await }.await;
        answer.inspect(|answer| self.count_answer(&answer.batches)).inspect_err(|error| self.count_failure(error))
    }

    /// Completes once the replica here has the record at `offset`, or is gone. It takes no room: a reader of many partitions
    /// waits so, and fetches from one at a time.
    pub async fn await_record(self, target: &Target, offset: Offset) {
        if let Some(mut view) = self.router.driver().view(target.group()) {
            let _ = view.wait_for(|view| stable_of(view) > offset).await.is_ok();
        }
    }

    /// A read that takes about `bytes_max` at a time; 0 leaves that to the server.
    async fn cursor(
        self,
        target: Target,
        (from, given): (ReadFrom, Option<Bookmark>),
        stale: bool,
        bytes_max: u32,
    ) -> Result<Cursor, ServiceError> {
        self.service.access().permit_at(Operation::Read, &target)?;
        let asked = Some(Instant::now());
        self.service.metrics().reads.requests.add(1);
        let may_start_later = matches!(from, ReadFrom::Earliest | ReadFrom::Time(_));
        let started = async {
            let point = self.tail_of(&target, stale).await?;
            let mut bookmark = None;
            if let Some(given) = given {
                bookmark = Some(self.checked_bookmark(&target, given, point).await?);
            }
            let stable = self.stable_at(&target, point).await?;
            let next = self.first_offset(&target, from, point, stable).await?;
            if bookmark.is_some_and(|checked| checked.offset != next) {
                bookmark = Some(self.checked_bookmark(&target, Bookmark::at(next), point).await?);
            }
            Ok((stable, next, bookmark))
        };
        let (stable, next, bookmark) = started.await.map_err(|cause| self.service.error_at(&target, cause))?;
        let bytes_max = match bytes_max as usize {
            0 => READ_RESPONSE_BYTES_MAX,
            wanted => wanted.min(READ_RESPONSE_BYTES_MAX),
        };
        let (service, tail, compaction) =
            (self.service.clone(), stable, self.service.topics().compaction_marks(&target));
        Ok(Cursor {
            service,
            target,
            next,
            tail,
            may_start_later,
            bytes_max,
            asked,
            bookmark,
            accepts_gaps: false,
            splits_at_gaps: true,
            accepts_large: true,
            fills_large: false,
            skipped: None,
            compaction,
        })
    }

    /// Waits until a read at this offset needs no download. The read itself reports damage.
    pub(super) async fn await_archive(self, target: &Target, from: Offset, reads_committed: bool) -> Result<(), Cause> {
        if !self.router.is_remote(target.group(), from) {
            return Ok(());
        }
        let download = Box::pin(self.router.preload(target.group(), from, reads_committed));
        match self.service.budgets().archive_reads.count_delay(self.service.account(), download).await {
            Err(error) if !error.is_corruption() => Err(Cause::of_read(target.to_string(), error)),
            _ => Ok(()),
        }
    }

    /// Counts what goes to a reader.
    pub(in crate::service) fn count_answer(self, batches: &[ReadBatch]) {
        self.service
            .metrics()
            .reads
            .records
            .add(batches.iter().filter_map(|read| batch::peek(&read.batch)).map(|it| u64::from(it.count)).sum());
        self.service.metrics().reads.bytes.add(batches.iter().map(|batch| batch.batch.len() as u64).sum());
    }

    pub(super) fn count_failure(self, error: &ServiceError) {
        self.service.metrics().reads.failed(error.failure(), 1);
    }

    async fn first_offset(
        self,
        target: &Target,
        from: ReadFrom,
        point: TailPoint,
        stable: Offset,
    ) -> Result<Offset, Cause> {
        match from {
            ReadFrom::Earliest => Ok(point.start),
            ReadFrom::Latest => Ok(stable),
            ReadFrom::Time(time) => self.located(target, time).await,
            ReadFrom::Offset(wanted) => hold_within(target, wanted, point.start, point.tail).map(|()| wanted),
        }
    }
}

impl Cursor {
    /// One answer. It is empty if nothing has come by `until`.
    async fn answer_by(mut self, until: Instant) -> Result<ReadAnswer, ServiceError> {
        let service = self.service.clone();
        let (batches, room) = loop {
            if let Some((batches, room)) = self.batches().await? {
                break (batches, Some(room));
            }
            tokio::select! {
                biased;
                () = service.stopped() => return Err(service.error_at(&self.target, Cause::ShuttingDown)),
                more = timeout(until.saturating_duration_since(Instant::now()), self.more()) => match more {
                    Ok(more) => more?,
                    Err(_) => break (Vec::new(), None),
                },
            }
        };
        let (from, leader) = (self.next, service.leader(&self.target));
        let (next, compaction) = (batches.last().map_or(from, ReadBatch::end), self.compaction);
        Ok(ReadAnswer {
            from,
            batches,
            tail: self.tail,
            leader,
            gap_hash: self.gap_hash(next),
            bookmark: self.first_bookmark(from),
            next,
            compaction,
            _room: room,
        })
    }

    fn gap_hash(&self, offset: Offset) -> u64 {
        self.skipped.filter(|(end, _)| *end == offset).map_or(0, |(_, hash)| hash)
    }

    /// The bookmark for the first answer. A trim may have moved its start since the read began.
    fn first_bookmark(&mut self, from: Offset) -> Option<Bookmark> {
        self.bookmark
            .take()
            .map(|began| if began.offset == from { began } else { began.moved(from, self.gap_hash(from)) })
    }

    /// The batches from `next` on, which the caller and room for them; `None` at the tail.
    async fn batches(&mut self) -> Result<Option<(Vec<ReadBatch>, Reservation)>, ServiceError> {
        let asked = self.asked.take().unwrap_or_else(Instant::now);
        self.compaction = self.service.topics().compaction_marks(&self.target);
        let found = self.found().await;
        let after = self.service.topics().compaction_marks(&self.target);
        self.compaction.horizon = self.compaction.horizon.max(after.horizon);
        self.compaction.clean = self.compaction.clean.max(after.clean);
        self.service.access().permit_at(Operation::Read, &self.target)?;
        if let Ok(Some(_)) = found {
            self.service.metrics().reads.durations.add(asked.elapsed(), 1);
        }
        found.map_err(|cause| self.service.error_at(&self.target, cause))
    }

    async fn found(&mut self) -> Result<Option<(Vec<ReadBatch>, Reservation)>, Cause> {
        let what = || self.target.to_string();
        let mut tries = 0..MOVES_MAX;
        let (memory, mut size) = (self.service.memory(), self.target.read_size());
        loop {
            self.service.reads().await_archive(&self.target, self.next, true).await?;
            let room = memory.room_to_read(self.bytes_max, size).await?;
            let bytes_max = self.service.quotas().limit_to_quota(room.bytes_max);
            let read = self.service.router().read_stable(self.target.group(), self.next, bytes_max);
            let outcome = self.service.budgets().disk_reads.count_delay(self.service.account(), pin!(read)).await;
            let (mut outcome, aborts) = outcome.map_err(|source| Cause::Command { what: what(), source })?;
            if let ReadOutcome::Batches(batches) = &mut outcome {
                let last = batches.last().map(|last| (last.end(), last.hash));
                batches.retain(|read| is_committed(read, &aborts));
                self.service.reads().set_append_times(&self.target, batches);
                if let Some((end, _)) = last.filter(|_| batches.is_empty()) {
                    (outcome, self.skipped) = (ReadOutcome::Gap { end }, last);
                }
            }
            match outcome {
                ReadOutcome::Batches(batches) => match self.plain(batches, size.is_large).await? {
                    Some(batches) => {
                        let bytes = *size.bytes.insert(batches.iter().map(|it| it.batch.len()).sum());
                        if let Some(room) = memory.settle_read(room, bytes) {
                            return Ok(Some((self.before_large(self.before_gap(batches)?)?, room)));
                        }
                    }
                    None => size.is_large = true,
                },
                ReadOutcome::Gap { .. } if !self.accepts_gaps => return Err(self.gap_refused()),
                ReadOutcome::Gap { end } => {
                    self.next = end;
                    return Ok(Some((Vec::new(), room.reservation)));
                }
                ReadOutcome::NotYet => return Ok(None),
                ReadOutcome::Moved(_) if tries.next().is_some() => {} // the file went meanwhile: locate the batch again
                ReadOutcome::Trimmed { start } if self.may_start_later => self.next = start,
                ReadOutcome::Trimmed { start } => {
                    return Err(Cause::Trimmed { what: what(), wanted: self.next, start })
                }
                ReadOutcome::Moved(source) | ReadOutcome::Failed(source) => return Err(Cause::of_read(what(), source)),
            }
        }
    }

    /// Ends the batches at the first gap, unless the reader accepts gaps.
    fn before_gap(&self, mut batches: Vec<ReadBatch>) -> Result<Vec<ReadBatch>, Cause> {
        let mut next = self.next;
        match batches.iter().position(|read| read.base_offset > std::mem::replace(&mut next, read.end())) {
            Some(0) if !self.accepts_gaps => return Err(self.gap_refused()),
            Some(gap) if !self.accepts_gaps => batches.truncate(gap),
            _ => {}
        }
        Ok(batches)
    }

    fn gap_refused(&self) -> Cause {
        Cause::Invalid(format!(
            "{} is compacted or has transactions, so it has a gap at offset {}, which this client cannot read past; \
             set accepts_gaps in the request",
            self.target, self.next
        ))
    }

    /// The batches as the reader gets them. `None` if that needs a large reservation, and the read has none.
    async fn plain(&self, batches: Vec<ReadBatch>, is_large: bool) -> Result<Option<Vec<ReadBatch>>, Cause> {
        if !is_large && begins_large(&batches) {
            return Ok(None);
        }
        let Cursor { next: from, bytes_max, splits_at_gaps, fills_large, .. } = *self;
        let unpacking = Unpacking { from, bytes_max, splits_at_gaps, fills_large };
        let first = batches.first().filter(|_| is_large).cloned();
        match (unpacking.quick(batches), first) {
            (None, Some(first)) => self.service.compute_large(move || Some(unpacking.large(&first))).await,
            (plain, _) => Ok(plain),
        }
    }

    /// Ends the batches before the first that the reader cannot take.
    fn before_large(&self, mut batches: Vec<ReadBatch>) -> Result<Vec<ReadBatch>, Cause> {
        if self.accepts_large {
            return Ok(batches);
        }
        let refused = batches.iter().enumerate().find_map(|(at, read)| Some((at, beyond_older_readers(&read.batch)?)));
        match refused {
            Some((0, why)) => {
                return Err(Cause::Invalid(format!(
                    "{} has a batch at offset {} that is too large for this client ({why}); \
                     set accepts_large_batches in the request",
                    self.target, batches[0].base_offset
                )))
            }
            Some((at, _)) => batches.truncate(at),
            None => {}
        }
        Ok(batches)
    }

    /// Waits until something is there to be read.
    async fn more(&mut self) -> Result<(), ServiceError> {
        // A replica is also dropped when its partition moves to other nodes. Its readers continue there.
        let gone = || {
            let (topic, catalog) = (&self.target.topic, self.service.router().catalog());
            let cause = match catalog.topic(&topic.name).is_some_and(|listed| listed.id == topic.id) {
                true => Cause::Command {
                    what: self.target.to_string(),
                    source: CommandError::NotHosted(self.target.group()),
                },
                false => Cause::UnknownTopic(topic.name.to_string()),
            };
            self.service.error_at(&self.target, cause)
        };
        let mut view = self.service.router().driver().view(self.target.group()).ok_or_else(gone)?;
        let (next, access) = (self.next, self.service.access());
        self.tail = tokio::select! {
            biased;
            grown = view.wait_for(|view| stable_of(view) > next) => stable_of(&*grown.map_err(|_| gone())?),
            refused = access.refused(|| access.permit_at(Operation::Read, &self.target)) => return Err(refused),
        };
        Ok(())
    }
}

impl Reader {
    async fn run(mut self) {
        let (service, answers) = (self.cursor.service.clone(), self.answers.clone());
        loop {
            let proceeded = tokio::select! {
                biased;
                () = service.stopped() => Err(service.error_at(&self.cursor.target, Cause::ShuttingDown)),
                proceeded = self.step() => proceeded,
                () = answers.closed() => return,
            };
            match proceeded {
                Ok(true) => {}
                Ok(false) => return,
                Err(error) => {
                    service.reads().count_failure(&error);
                    let _ = self.answers.send(Err(error)).await;
                    return;
                }
            }
        }
    }

    /// One answer, or one wait for more. False when the read is at its end or nobody listens.
    async fn step(&mut self) -> Result<bool, ServiceError> {
        let from = self.cursor.next;
        if self.records_left == Some(0) || self.end.is_some_and(|end| from >= end) {
            // One answer at least, so that the client learns the tail and the leader.
            if self.first {
                self.send(from, Vec::new(), None).await;
            }
            return Ok(false);
        }
        if self.cursor.service.quotas().await_quota_briefly(QuotaKind::Consume, 0).await.is_err()
            || self.is_downloading().await
        {
            self.cursor.service.access().permit_at(Operation::Read, &self.cursor.target)?;
            // A client would take a silent node for stalled.
            return Ok(self.send(from, Vec::new(), None).await);
        }
        let found = match self.cursor.service.memory().is_contended(&self.cursor.target) {
            true if self.first => return Ok(self.send(from, Vec::new(), None).await),
            true => Box::pin(self.batches_with_signs_of_life()).await,
            false => self.cursor.batches().await,
        };
        let Some((mut batches, mut room)) = found? else {
            // A reader that follows shall know that it is connected before the first record comes.
            if self.first && !self.send(from, Vec::new(), None).await {
                return Ok(false);
            }
            return self.cursor.more().await.map(|()| true);
        };
        let from = self.cursor.next;
        // A pass that overtakes the read removes values in favor of later records. Without those, keys would be missing.
        if let Some(compaction) =
            self.cursor.service.topics().compaction_of(&self.cursor.target).filter(|it| from < it.clean)
        {
            let stable = self
                .cursor
                .service
                .router()
                .driver()
                .look(self.cursor.target.group(), stable_of)
                .unwrap_or(compaction.written_at);
            self.end = self.end.map(|end| end.max(compaction.written_at.min(stable)));
        }
        let wanted = batches.iter().take_while(|batch| self.takes(batch)).count();
        batches.truncate(wanted);
        self.cursor.tail = self.cursor.tail.max(self.cursor.next);
        let bytes: usize = batches.iter().map(|batch| batch.batch.len()).sum();
        room.shrink_to(bytes);
        self.cursor.service.quotas().charge_consumed(std::iter::once(bytes));
        let is_sent = self.send(from, batches, Some(room)).await;
        // The next read waits for its place in the queue first, so that a stalled reader holds little.
        Ok(is_sent && self.answers.reserve().await.is_ok())
    }

    /// Sends empty responses while the read waits for memory. The client would otherwise reconnect, and lose its turn.
    async fn batches_with_signs_of_life(&mut self) -> Result<Option<(Vec<ReadBatch>, Reservation)>, ServiceError> {
        let Cursor { tail, next, compaction, .. } = self.cursor;
        let gap_hash = self.cursor.gap_hash(next);
        let mut reading = std::pin::pin!(self.cursor.batches());
        loop {
            if let Ok(found) = timeout(DOWNLOAD_WAIT, &mut reading).await {
                return found;
            }
            let (batches, leader, bookmark, _room) = Default::default();
            let empty = ReadAnswer { from: next, batches, tail, leader, bookmark, next, gap_hash, compaction, _room };
            let _ = self.answers.try_send(Ok(empty));
        }
    }

    /// Waits briefly for the archive. Returns whether it is still busy.
    async fn is_downloading(&self) -> bool {
        let (router, group, next) = (self.cursor.service.router(), self.cursor.target.group(), self.cursor.next);
        router.is_remote(group, next)
            && Box::pin(timeout(DOWNLOAD_WAIT, router.preload(group, next, true))).await.is_err()
    }

    /// Moves on behind a batch, unless the read ends before it.
    fn takes(&mut self, batch: &ReadBatch) -> bool {
        if self.records_left == Some(0) {
            return false;
        }
        if let Some(end) = self.end.filter(|end| batch.base_offset >= *end) {
            self.cursor.next = self.cursor.next.max(end); // the end may be in a gap
            return false;
        }
        let after = batch.end();
        if let Some(left) = &mut self.records_left {
            let wanted = self.cursor.next.max(batch.base_offset);
            *left = left.saturating_sub(after.0 - wanted.0);
        }
        self.cursor.next = after;
        true
    }

    async fn send(&mut self, from: Offset, batches: Vec<ReadBatch>, room: Option<Reservation>) -> bool {
        let leader = if self.first { self.cursor.service.leader(&self.cursor.target) } else { None };
        self.first = false;
        self.cursor.may_start_later = false;
        self.cursor.service.reads().count_answer(&batches);
        let bookmark = self.cursor.first_bookmark(from);
        let Cursor { tail, next, compaction, .. } = self.cursor;
        let answer = ReadAnswer {
            from,
            batches,
            tail,
            leader,
            bookmark,
            next,
            gap_hash: self.cursor.gap_hash(next),
            compaction,
            _room: room,
        };
        self.answers.send(Ok(answer)).await.is_ok()
    }
}
