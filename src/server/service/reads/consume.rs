//! Kafka-style fetches: reads whole stored batches from many partitions, with long polling.
//!
//! The leader serves a partition, and so does a follower for the readers that `followers` admits. A stale replica would
//! stall its readers, so it confirms the end offset with a majority before its first response; see [`Position::is_known`].
//!
//! A confirmation takes a round trip to other nodes, and a read takes a turn of the event loop. A fetch therefore runs those
//! of its partitions concurrently.
//!
//! A fetch waits for memory only while it holds none. One that has records returns them, and leaves the rest out.
//!
//! A fetch starts the downloads for its first archived positions, but waits for them only while it has nothing else to return.

use super::Reads;
use crate::service::large::begins_large;
use crate::service::memory::{ReadRoom, ReadSize};
use crate::service::target::hold_within;
use crate::service::{Cause, ServiceError, Target};
use crate::stable_reader::stable_of;
use balsa_access::Operation;
use balsa_batch as batch;
use balsa_budget::Reservation;
use balsa_common::ids::{Offset, Term, TimestampMs};
use balsa_common::limits::{BATCH_BYTES_DEFAULT, READ_RESPONSE_BYTES_MAX};
use balsa_group::driver::{GroupView, ReadOutcome, TailPoint};
use balsa_group::replica::Role;
use balsa_state::partition::Abort;
use balsa_state::MachineView;
use balsa_storage::segments::ReadBatch;
use futures::future::{join_all, FutureExt};
use futures::stream::{FuturesUnordered, StreamExt};
use std::collections::VecDeque;
use std::pin::pin;
use std::time::Duration;
use tokio::time::{sleep, timeout, Instant};

/// Bytes of batches in one response, unless more is wanted of a single partition.
const ANSWER_BYTES_MAX: usize = 8 * READ_RESPONSE_BYTES_MAX;
/// The number of partitions for which one request confirms its leadership at a time.
pub const CONFIRMATIONS_AT_ONCE: usize = 512;

/// Enough for two responses. More would leave the cache before a slow consumer has read them.
const DOWNLOADS_PER_REQUEST: usize = 16;
/// How long a fetch waits before it reports a failure of the archive.
const FAILURE_PAUSE: Duration = Duration::from_millis(250);

/// Where a reader stands in a partition.
pub struct Position {
    pub target: Target,
    /// The next record that it wants.
    pub offset: Offset,
    /// About so many bytes.
    pub bytes_max: usize,
    /// The reader was told before, in this term, where the log ends.
    pub is_known: Option<Term>,
    /// It stops at the last stable offset, and gets the aborts.
    pub reads_committed: bool,
    /// The term in which a follower may serve the reader.
    pub follower_term: Option<Term>,
}

impl Position {
    /// A follower without a leader or disk space does not advance. Its readers would wait forever, and see no lag.
    fn is_served_by(&self, view: &GroupView<MachineView>) -> bool {
        view.role == Role::Leader || (self.follower_term == Some(view.term) && view.leader.is_some() && !view.is_paused)
    }
}

/// What there is at a position.
pub struct Found {
    pub batches: Vec<ReadBatch>,
    /// Where the log starts and ends.
    pub start: Offset,
    pub tail: Offset,
    /// The last stable offset.
    pub stable: Offset,
    /// The aborted transactions among the batches, for a reader of committed records.
    pub aborts: Vec<Abort>,
    /// The leader's, for the next time.
    pub term: Term,
    /// Of the node's memory, for as long as the batches are held.
    pub room: Option<Reservation>,
    /// It has records, which only the node's limits have kept out of the response.
    pub is_left_out: bool,
}

type FetchResult = Result<Found, ServiceError>;

/// One read of a partition's log.
struct Stored {
    outcome: ReadOutcome,
    aborts: Vec<Abort>,
    room: Reservation,
}

/// The inner error means that the result was too big for its memory. The read must be repeated with that size.
type Attempt = Result<Result<Stored, ReadSize>, Cause>;

impl Reads<'_> {
    /// Reads at all these positions. If there are fewer than `bytes_min` bytes it waits for more, for so long at most; an
    /// error is answered at once.
    pub async fn read_all(
        self,
        positions: &[Position],
        bytes_min: usize,
        bytes_max: usize,
        wait: Duration,
    ) -> Vec<FetchResult> {
        let mut until = Instant::now() + wait;
        let bytes_min = bytes_min.min(response_bytes(positions, bytes_max));
        let mut has_waited = wait.is_zero();
        let mut confirmed = Vec::from_iter(positions.iter().map(|position| position.is_known));
        loop {
            let mut outcomes = self.offsets_at_all(positions, &confirmed).await;
            let is_full = self.fill_all(positions, &mut outcomes, bytes_max, has_waited).await;
            let found: usize = outcomes.iter().flatten().map(Found::bytes).sum();
            let is_enough =
                is_full || found >= bytes_min.max(1) || bytes_min == 0 || outcomes.iter().any(Result::is_err);
            let is_done = is_enough || Instant::now() >= until;
            let has_more = !is_done && self.more_at(positions, &mut outcomes, until).await;
            if is_done || !has_more && found == 0 {
                self.count_found(&outcomes);
                return outcomes;
            }
            if !has_more {
                until = Instant::now();
            }
            has_waited = true;
            confirmed = outcomes.iter().map(|outcome| outcome.as_ref().ok().map(|found| found.term)).collect();
        }
    }

    /// Each partition's offsets, without batches. `confirmed` has the terms that need no confirmation.
    async fn offsets_at_all(self, positions: &[Position], confirmed: &[Option<Term>]) -> Vec<FetchResult> {
        let mut outcomes = Vec::from_iter(positions.iter().map(|position| -> FetchResult {
            self.service.access().permit_at(Operation::Read, &position.target)?;
            self.local_offsets(position).map_err(|cause| self.service.error_at(&position.target, cause))
        }));
        let mut pending = Vec::new();
        for ((position, confirmed), outcome) in positions.iter().zip(confirmed).zip(&mut outcomes) {
            if outcome.as_ref().is_ok_and(|found| found.needs_confirmation(position, *confirmed)) {
                pending.push(async move {
                    let Ok(found) = &mut *outcome else { return };
                    let agreed = self.confirm_offsets(&position.target, found).await;
                    if let Err(cause) = agreed {
                        *outcome = Err(self.service.error_at(&position.target, cause));
                    }
                });
            }
            if pending.len() == CONFIRMATIONS_AT_ONCE {
                join_all(std::mem::take(&mut pending)).await;
            }
        }
        join_all(pending).await;
        for (Position { target, offset, .. }, outcome) in positions.iter().zip(&mut outcomes) {
            let within = outcome.as_ref().map_or(Ok(()), |found| hold_within(target, *offset, found.start, found.tail));
            if let Err(cause) = within {
                *outcome = Err(self.service.error_at(target, cause));
            }
        }
        outcomes
    }

    /// Adds up to about `bytes_max` bytes of batches, in the order of the positions. Returns whether more would not fit.
    async fn fill_all(
        self,
        positions: &[Position],
        outcomes: &mut [FetchResult],
        bytes_max: usize,
        has_waited: bool,
    ) -> bool {
        let (mut unread, mut downloads) = (VecDeque::new(), 0);
        for (position, outcome) in positions.iter().zip(outcomes) {
            if outcome.as_ref().is_ok_and(|found| position.offset < found.end_for(position))
                && self.is_ready(position, has_waited, &mut downloads)
            {
                unread.push_back((position, position.target.read_size(), outcome));
            }
        }
        if unread.is_empty() {
            return false;
        }
        let memory = self.service.memory();
        let most = memory.affordable(response_bytes(positions, bytes_max), ReadSize::default());
        let (mut left, mut is_full, mut lacks_memory) = (most, false, false);
        while left > 0 && !unread.is_empty() && !lacks_memory {
            let count = concurrent_reads(unread.iter().map(|(position, ..)| *position), left);
            let mut reads = Vec::with_capacity(count);
            for (position, size, _) in unread.iter().take(count) {
                let may_wait = left == most && reads.is_empty();
                let Some(room) = self.room_at(position, left, *size, may_wait).await.transpose() else { break };
                reads.push(self.attempt_read(position, *size, room));
            }
            lacks_memory = reads.is_empty();
            for attempt in join_all(reads).await {
                let Some((position, size, outcome)) = unread.pop_front_if(|_| left > 0) else { break };
                let Ok(found) = &mut *outcome else { continue };
                let filled = match attempt {
                    Ok(Ok(stored)) => self.fill_from(stored, position, found),
                    // The other attempts are dropped, because the repeated one may have to wait.
                    Ok(Err(size)) => {
                        unread.push_front((position, size, outcome));
                        break;
                    }
                    Err(cause) => Err(cause),
                };
                if let Err(cause) = filled {
                    lacks_memory |= matches!(cause, Cause::Overloaded(_)) && memory.is_contended(&position.target);
                    *outcome = Err(self.service.error_at(&position.target, cause));
                    continue;
                }
                let is_large = begins_large(&found.batches);
                // Only the first batch of an answer may be larger than it should be.
                if left < most && found.bytes() > left {
                    (found.batches, found.room, is_full) = (Vec::new(), None, true);
                    found.aborts.clear();
                    // Further partitions would probably be read only to be dropped too.
                    if most < bytes_max {
                        left = 0;
                        unread.push_front((position, size, outcome));
                        break;
                    }
                }
                left = if is_large { 0 } else { left.saturating_sub(found.bytes()) };
                if most < bytes_max && left < most / 8 {
                    left = 0; // not worth another read
                }
                is_full |= is_large || found.batches.last().is_some_and(|last| last.end() < found.end_for(position));
            }
        }
        for found in unread.iter_mut().flat_map(|(.., outcome)| outcome.as_mut()) {
            found.is_left_out = lacks_memory || most < bytes_max;
        }
        is_full || !unread.is_empty()
    }

    /// Memory for a read of at most `left` bytes. `None` if it would have to wait, and may not.
    async fn room_at(
        self,
        position: &Position,
        left: usize,
        size: ReadSize,
        may_wait: bool,
    ) -> Result<Option<ReadRoom>, Cause> {
        self.await_archive(&position.target, position.offset, position.reads_committed).await?;
        let (memory, bytes) = (self.service.memory(), position.bytes_max.clamp(1, left));
        let bytes = if size.is_large { memory.affordable(bytes, size) } else { bytes };
        match may_wait {
            true => memory.room_to_read(bytes, size).await.map(Some),
            false => Ok(memory.try_room_to_read(bytes, size)),
        }
    }

    /// Whether a read would not wait for the archive. A failure counts only after a pause, or consumers would spin.
    fn is_ready(self, position: &Position, has_waited: bool, downloads: &mut usize) -> bool {
        let (group, Position { offset, reads_committed, .. }) = (position.target.group(), position);
        let is_local = !self.router.is_remote(group, *offset);
        if is_local || *downloads == DOWNLOADS_PER_REQUEST {
            return is_local;
        }
        let loaded = self.router.preload(group, *offset, *reads_committed).now_or_never();
        *downloads += usize::from(!matches!(loaded, Some(Err(_))));
        loaded.is_some_and(|loaded| loaded.is_ok() || has_waited)
    }

    fn count_found(self, outcomes: &[FetchResult]) {
        self.service.metrics().reads.requests.add(1);
        for outcome in outcomes {
            match outcome {
                Ok(found) => self.count_answer(&found.batches),
                Err(error) => self.count_failure(error),
            }
        }
    }

    pub(in crate::service) async fn found_at(self, position: &Position, left: usize) -> Result<Found, Cause> {
        self.try_found_at(position, left, true).await
    }

    /// The same for a request that may already hold memory. Unless it `may_wait`, the records may be left out.
    pub(in crate::service) async fn try_found_at(
        self,
        position: &Position,
        left: usize,
        may_wait: bool,
    ) -> Result<Found, Cause> {
        let mut found = self.local_offsets(position)?;
        if found.needs_confirmation(position, position.is_known) {
            self.confirm_offsets(&position.target, &mut found).await?;
        }
        hold_within(&position.target, position.offset, found.start, found.tail)?;
        if position.offset < found.end_for(position) && left > 0 {
            let mut size = position.target.read_size();
            while let Some(room) = self.room_at(position, left, size, may_wait).await.transpose() {
                match self.attempt_read(position, size, room).await? {
                    Ok(stored) => return self.fill_from(stored, position, &mut found).map(|()| found),
                    Err(needed) => size = needed,
                }
            }
            found.is_left_out = true;
        }
        Ok(found)
    }

    /// The offsets of the local replica, if it may serve the reader.
    fn local_offsets(self, position: &Position) -> Result<Found, Cause> {
        let target = &position.target;
        let here = self.router.driver().look(target.group(), |view| {
            position.is_served_by(view).then_some((view.start, stable_of(view), view.tail, view.term))
        });
        let Some((start, stable, tail, term)) = here.flatten() else {
            return Err(self.service.no_leader(target.to_string(), target.group()));
        };
        Ok(Found { batches: Vec::new(), aborts: Vec::new(), start, stable, tail, term, room: None, is_left_out: false })
    }

    async fn confirm_offsets(self, target: &Target, found: &mut Found) -> Result<(), Cause> {
        let agreed = self.tail_of(target, false).await?;
        (found.start, found.stable, found.tail) = (agreed.start, self.stable_at(target, agreed).await?, agreed.tail);
        Ok(())
    }

    /// Keeps only the memory that its batches need, because concurrent reads may be waiting for the rest.
    async fn attempt_read(self, position: &Position, size: ReadSize, room: Result<ReadRoom, Cause>) -> Attempt {
        let room = room?;
        let (group, bytes_max) = (position.target.group(), room.bytes_max);
        let read = pin!(async {
            match position.reads_committed {
                true => self.router.read_stable(group, position.offset, bytes_max).await,
                false => self.router.read(group, position.offset, bytes_max).await.map(|outcome| (outcome, Vec::new())),
            }
        });
        let outcome = self.service.budgets().disk_reads.count_delay(self.service.account(), read).await;
        let (outcome, aborts) =
            outcome.map_err(|source| Cause::Command { what: position.target.to_string(), source })?;
        let bytes = match &outcome {
            ReadOutcome::Batches(batches) if !size.is_large && begins_large(batches) => {
                return Ok(Err(ReadSize { is_large: true, ..size }))
            }
            ReadOutcome::Batches(batches) => batches.iter().map(|batch| batch.batch.len()).sum(),
            _ => 0,
        };
        let room = self.service.memory().settle_read(room, bytes).ok_or(ReadSize { bytes: Some(bytes), ..size });
        Ok(room.map(|room| Stored { outcome, aborts, room }))
    }

    /// Puts the batches of a read into `found`.
    fn fill_from(self, stored: Stored, position: &Position, found: &mut Found) -> Result<(), Cause> {
        let Stored { outcome, aborts, mut room } = stored;
        let target = &position.target;
        let what = || target.to_string();
        match outcome {
            ReadOutcome::Batches(mut batches) => {
                // Later batches are stable too, but would contradict the offsets in the response.
                batches.retain(|read| !position.reads_committed || read.base_offset < found.stable);
                room.shrink_to(batches.iter().map(|batch| batch.batch.len()).sum());
                self.set_append_times(target, &mut batches);
                let types = self.timestamp_types(target);
                let timed = |read: ReadBatch| {
                    if types.has_log_time(read.base_offset.max(position.offset)) {
                        log_timed(read)
                    } else {
                        read
                    }
                };
                found.batches = batches.into_iter().map(timed).collect();
                (found.aborts, found.room) = (aborts, Some(room));
                // The log may have grown since its offsets were looked up.
                found.tail = found.batches.last().map_or(found.tail, |last| last.end().max(found.tail));
                Ok(())
            }
            ReadOutcome::Gap { end } => {
                let empty = ReadBatch::of(batch::empty_batch(position.offset..end), TimestampMs::ZERO, 0);
                found.batches = Vec::from_iter(empty);
                Ok(())
            }
            ReadOutcome::Trimmed { start } => Err(Cause::Trimmed { what: what(), wanted: position.offset, start }),
            ReadOutcome::Failed(source) => Err(Cause::of_read(what(), source)),
            // A file that moved is there at the next try.
            ReadOutcome::Moved(_) | ReadOutcome::NotYet => Ok(()),
        }
    }

    /// Waits until there is more at one of the positions than was found; false once the time is over, or the replica or its
    /// node ends. It drops the batches, so that a long poll holds no memory.
    async fn more_at(self, positions: &[Position], outcomes: &mut [FetchResult], until: Instant) -> bool {
        let driver = self.router.driver();
        let seen = positions.iter().zip(outcomes).map(|(position, outcome)| match outcome {
            Ok(found) if !found.batches.is_empty() => {
                (found.batches, found.room) = (Vec::new(), None);
                (position, found.end_for(position))
            }
            _ => (position, position.offset),
        });
        let views = seen.filter_map(|(position, seen)| Some((driver.view(position.target.group())?, seen, position)));
        let (mut grown, mut downloads) = (FuturesUnordered::new(), 0..DOWNLOADS_PER_REQUEST);
        for (mut view, seen, position) in views {
            if self.router.is_remote(position.target.group(), seen) && downloads.next().is_none() {
                continue;
            }
            grown.push(async move {
                let group = position.target.group();
                if self.router.is_remote(group, seen) {
                    let download = Box::pin(self.router.preload(group, seen, position.reads_committed));
                    let budget = &self.service.budgets().archive_reads;
                    if budget.count_delay(self.service.account(), download).await.is_err() {
                        sleep(FAILURE_PAUSE).await;
                    }
                }
                // The last view of a driver that has ended stays as it is: waiting for it again would never yield.
                view.wait_for(|view| {
                    let end = if position.reads_committed { stable_of(view) } else { view.tail };
                    end > seen || !position.is_served_by(view)
                })
                .await
                .is_ok()
            });
        }
        tokio::select! {
            biased;
            () = self.service.stopped() => false,
            grown = timeout(until.saturating_duration_since(Instant::now()), grown.next()) => matches!(grown, Ok(Some(true))),
        }
    }

    /// Where the log starts and ends, as a majority has it, if this node leads the partition.
    ///
    /// # Errors
    /// If it does not, or no majority answers.
    pub async fn agreed_tail(self, target: &Target) -> Result<TailPoint, ServiceError> {
        if !self.router.leader(target.group()).is_here() {
            return Err(self.service.error_at(target, self.service.no_leader(target.to_string(), target.group())));
        }
        self.tail(target, false).await
    }
}

/// A distant consumer raises its limit for each partition, because it gets one response in each round trip.
fn response_bytes(positions: &[Position], bytes_max: usize) -> usize {
    bytes_max.clamp(1, positions.iter().map(|position| position.bytes_max).fold(ANSWER_BYTES_MAX, usize::max))
}

/// How many of the next positions to read concurrently: as many as fit into `left` bytes even if each reaches its limit, so
/// that nothing is read only to be dropped. A topic with large batches is read alone.
fn concurrent_reads<'a>(positions: impl Iterator<Item = &'a Position>, left: usize) -> usize {
    let mut bytes = 0_usize;
    let fitting = positions.take_while(|position| {
        bytes = bytes.saturating_add(position.bytes_max.max(BATCH_BYTES_DEFAULT));
        bytes <= left && !position.target.expects_large()
    });
    fitting.count().max(1)
}

impl Found {
    fn needs_confirmation(&self, position: &Position, confirmed: Option<Term>) -> bool {
        // A follower that is catching up may lack either end of the log.
        let is_before = position.follower_term.is_some() && position.offset < self.start;
        confirmed != Some(self.term) || position.offset > self.tail || is_before
    }

    /// Where the log ends for this reader.
    fn end_for(&self, position: &Position) -> Offset {
        if position.reads_committed {
            self.stable
        } else {
            self.tail
        }
    }

    fn bytes(&self) -> usize {
        self.batches.iter().map(|batch| batch.batch.len()).sum()
    }
}

fn log_timed(read: ReadBatch) -> ReadBatch {
    ReadBatch { batch: batch::log_timed(&read.batch, read.timestamp), ..read }
}

/// The same records in batches that anybody can read.
pub(in crate::service) fn unpacked(read: &ReadBatch) -> impl Iterator<Item = ReadBatch> + '_ {
    let plain = batch::unpack(&read.batch).expect("it was unpacked before it was stored");
    plain.into_iter().map(|batch| read.with_batch(batch))
}
