//! Kafka-style fetches: reads whole stored batches from many partitions, with long polling.
//!
//! Only the leader serves a partition. A deposed leader that has not noticed yet would stall its readers, so it
//! confirms the end offset with a majority before its first response to a reader; see [`Position::is_known`].

use super::large::begins_large;
use super::memory::Reservation;
use super::target::hold_within;
use super::{Cause, Service, ServiceError, Target};
use crate::batch;
use crate::common::access::Operation;
use crate::common::ids::{Offset, Term, TimestampMs};
use crate::common::limits::READ_RESPONSE_BYTES_MAX;
use crate::group::driver::{ReadOutcome, TailPoint};
use crate::group::replica::Role;
use crate::server::stable_reader::stable_of;
use crate::state::partition::Abort;
use crate::storage::segments::ReadBatch;
use futures::stream::{FuturesUnordered, StreamExt};
use std::time::Duration;
use tokio::time::{timeout, Instant};

/// Bytes of batches in one answer, whatever was asked for.
const ANSWER_BYTES_MAX: usize = 8 * READ_RESPONSE_BYTES_MAX;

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
}

type FetchResult = Result<Found, ServiceError>;

impl Service {
    /// Reads at all these positions. If there are fewer than `bytes_min` bytes it waits for more, for so long at most; an
    /// error is answered at once.
    pub async fn read_all(
        &self,
        positions: &[Position],
        bytes_min: usize,
        bytes_max: usize,
        wait: Duration,
    ) -> Vec<FetchResult> {
        let until = Instant::now() + wait;
        let most = bytes_max.clamp(1, ANSWER_BYTES_MAX);
        let bytes_min = bytes_min.min(most);
        loop {
            let (mut left, mut is_full) = (most, false);
            let mut outcomes = Vec::with_capacity(positions.len());
            for position in positions {
                if let Err(refused) = self.permit_at(Operation::Read, &position.target) {
                    outcomes.push(Err(refused));
                    continue;
                }
                let mut found = self.found_at(position, left).await;
                if let Ok(found) = &mut found {
                    let is_large = begins_large(&found.batches);
                    // Only the first batch of an answer may be larger than it should be.
                    if left < most && found.bytes() > left {
                        (found.batches, found.room, is_full) = (Vec::new(), None, true);
                        found.aborts.clear();
                    }
                    // Further large batches would be read only to be dropped, and would wait for memory that this one uses.
                    left = if is_large { 0 } else { left.saturating_sub(found.bytes()) };
                    is_full |= is_large;
                    is_full |= found.batches.last().is_some_and(|last| last.end() < found.end_for(position));
                }
                outcomes.push(found.map_err(|cause| self.error_at(&position.target, cause)));
            }
            let found: usize = outcomes.iter().flatten().map(Found::bytes).sum();
            let is_enough =
                is_full || found >= bytes_min.max(1) || bytes_min == 0 || outcomes.iter().any(Result::is_err);
            if is_enough || Instant::now() >= until || !self.more_at(positions, &outcomes, until).await {
                self.count_found(&outcomes);
                return outcomes;
            }
        }
    }

    fn count_found(&self, outcomes: &[FetchResult]) {
        self.metrics.reads.requests.add(1);
        for outcome in outcomes {
            match outcome {
                Ok(found) => self.count_answer(&found.batches),
                Err(error) => self.count_failure(error),
            }
        }
    }

    pub(super) async fn found_at(&self, position: &Position, left: usize) -> Result<Found, Cause> {
        let (target, group) = (&position.target, position.target.group());
        let driver = self.router.driver();
        let here = driver.look(group, |view| {
            (view.role == Role::Leader).then_some((view.start, stable_of(view), view.tail, view.term))
        });
        let Some((mut start, mut stable, mut tail, term)) = here.flatten() else {
            return Err(self.no_leader(target.to_string(), group));
        };
        if position.is_known != Some(term) || position.offset > tail {
            let agreed = self.tail_of(target, false).await?;
            (start, stable, tail) = (agreed.start, self.stable_at(target, agreed).await?, agreed.tail);
        }
        let what = || target.to_string();
        hold_within(target, position.offset, start, tail)?;
        let nothing = Found { batches: Vec::new(), aborts: Vec::new(), start, stable, tail, term, room: None };
        if position.offset >= nothing.end_for(position) || left == 0 {
            return Ok(nothing);
        }
        let bytes_max = position.bytes_max.clamp(1, left);
        let mut is_large = target.expects_large();
        let (outcome, aborts, mut room) = loop {
            let room = self.room_to_read(bytes_max, is_large).await?;
            let outcome = match position.reads_committed {
                true => self.router.read_stable(group, position.offset, bytes_max).await,
                false => self.router.read(group, position.offset, bytes_max).await.map(|outcome| (outcome, Vec::new())),
            };
            let (outcome, aborts) = outcome.map_err(|source| Cause::Command { what: what(), source })?;
            if is_large || !matches!(&outcome, ReadOutcome::Batches(batches) if begins_large(batches)) {
                break (outcome, aborts, room);
            }
            is_large = true;
        };
        match outcome {
            ReadOutcome::Batches(mut batches) => {
                // Later batches are stable too, but would contradict the offsets in the response.
                batches.retain(|read| !position.reads_committed || read.base_offset < stable);
                room.shrink_to(batches.iter().map(|batch| batch.batch.len()).sum());
                let types = self.timestamp_types(target);
                let timed = |read: ReadBatch| {
                    if types.has_log_time(read.base_offset.max(position.offset)) {
                        log_timed(read)
                    } else {
                        read
                    }
                };
                let batches = batches.into_iter().map(timed).collect();
                Ok(Found { batches, aborts, room: Some(room), ..nothing })
            }
            ReadOutcome::Gap { end } => {
                let empty = ReadBatch::of(batch::empty_batch(position.offset..end), TimestampMs::ZERO, 0);
                Ok(Found { batches: Vec::from_iter(empty), ..nothing })
            }
            ReadOutcome::Trimmed { start } => Err(Cause::Trimmed { what: what(), wanted: position.offset, start }),
            ReadOutcome::Failed(source) => Err(Cause::Storage { what: what(), source }),
            // A file that moved is there at the next try.
            ReadOutcome::Moved(_) | ReadOutcome::NotYet => Ok(nothing),
        }
    }

    /// Waits until there is more at one of the positions than was found; false once the time is over, or the replica or its
    /// node ends.
    async fn more_at(&self, positions: &[Position], outcomes: &[FetchResult], until: Instant) -> bool {
        let driver = self.router.driver();
        let seen = positions.iter().zip(outcomes).map(|(position, outcome)| match outcome {
            Ok(found) if !found.batches.is_empty() => (position, found.end_for(position)),
            _ => (position, position.offset),
        });
        let views = seen.filter_map(|(position, seen)| {
            Some((driver.view(position.target.group())?, seen, position.reads_committed))
        });
        let mut grown: FuturesUnordered<_> = views
            .map(|(mut view, seen, reads_committed)| async move {
                // The last view of a driver that has ended stays as it is: waiting for it again would never yield.
                view.wait_for(|view| {
                    (if reads_committed { stable_of(view) } else { view.tail }) > seen || view.role != Role::Leader
                })
                .await
                .is_ok()
            })
            .collect();
        tokio::select! {
            biased;
            () = self.stopped() => false,
            grown = timeout(until.saturating_duration_since(Instant::now()), grown.next()) => matches!(grown, Ok(Some(true))),
        }
    }

    /// Where the log starts and ends, as a majority has it, if this node leads the partition.
    ///
    /// # Errors
    /// If it does not, or no majority answers.
    pub async fn agreed_tail(&self, target: &Target) -> Result<TailPoint, ServiceError> {
        if !self.router.leader(target.group()).is_here() {
            return Err(self.error_at(target, self.no_leader(target.to_string(), target.group())));
        }
        self.tail(target, false).await
    }
}

impl Found {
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
pub(super) fn unpacked(read: &ReadBatch) -> impl Iterator<Item = ReadBatch> + '_ {
    let plain = batch::unpack(&read.batch).expect("it was unpacked before it was stored");
    plain.into_iter().map(|batch| read.with_batch(batch))
}
