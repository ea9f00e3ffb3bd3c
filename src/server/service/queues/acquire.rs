//! Reads available records, and returns them once their locks are committed. An empty poll writes nothing.
//!
//! Workers take turns to read and propose, but wait for their commits concurrently. Each plans as if the acquisitions in
//! flight had succeeded, so they do not compete for the same records.
//!
//! A pass never waits for the archive, because the locks of other partitions would expire meanwhile.

use super::selection::{Budget, Selection};
use super::{QueueSettings, Submitted, WorkQueues};
use crate::service::large::begins_large;
use crate::service::{Cause, Found, Position, ServiceError, Target};
use balsa_access::Operation;
use balsa_budget::Reservation;
use balsa_common::ids::{GroupId, Offset};
use balsa_common::limits::READ_RESPONSE_BYTES_MAX;
use balsa_group::driver::Leadership;
use balsa_state::partition::{Acquire, Delivery, Holder, PartitionView, Queue, QueueChange};
use balsa_storage::segments::ReadBatch;
use futures::stream::{FuturesUnordered, StreamExt};
use futures::FutureExt;
use std::future::Future;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::{sleep, sleep_until, Instant};

/// Reads that find only gaps, after which a poll returns if its time is up.
const GAP_READS_MAX: usize = 16;
/// A poll with nothing else to return waits at least this long for the archive. Then it fails, because the queue is not empty.
const DOWNLOAD_WAIT: Duration = Duration::from_secs(2);
const DOWNLOAD_POLL: Duration = Duration::from_millis(20);
const DOWNLOADS_PER_POLL: usize = 8;
/// The assumed size of a record before any was read.
const RECORD_BYTES_GUESS: usize = 1 << 10;

pub struct AcquireRequest {
    pub group: Arc<str>,
    pub holder: Holder,
    pub targets: Vec<Target>,
    /// Over all partitions; never exceeded.
    pub records_max: usize,
    /// Approximate. The first record is returned whatever its size.
    pub bytes_max: usize,
    pub wait: Duration,
    /// The worker uses `balsa.v1`. It gets uncompressed batches, and safe defaults in every group.
    pub is_native: bool,
}

/// What a worker got from one partition.
#[derive(Default)]
pub struct Acquired {
    pub deliveries: Vec<Delivery>,
    /// They contain the delivered records, and in rare cases others.
    pub batches: Vec<ReadBatch>,
    /// How long the locks last.
    pub lock_ms: u32,
    /// Of the node's memory, for as long as the batches are held.
    pub room: Option<Reservation>,
}

pub(super) type Outcome = Result<Acquired, ServiceError>;

/// What the workers of one queue share on its leader.
#[derive(Default)]
pub(super) struct Turn {
    /// Acquisitions that the view may not show yet.
    proposed: Vec<Weak<Acquire>>,
    /// The average sizes of a record and of a batch in the last read.
    sizes: Option<(usize, usize)>,
}

impl Turn {
    fn bytes_to_read(&self, records: usize) -> usize {
        let (record_bytes, batch_bytes) = self.sizes.unwrap_or((RECORD_BYTES_GUESS, 0));
        // The first and the last batch may be needed only in part.
        records.saturating_mul(record_bytes).saturating_add(2 * batch_bytes).min(READ_RESPONSE_BYTES_MAX)
    }

    fn measure(&mut self, batches: &[ReadBatch]) {
        let bytes: usize = batches.iter().map(|read| read.batch.len()).sum();
        let records: usize = batches.iter().map(|read| read.count as usize).sum();
        self.sizes = bytes.checked_div(records).map(|each| (each + 1, bytes / batches.len()));
    }
}

/// A queue as one worker sees it.
struct Outlook {
    queue: Arc<Queue>,
    /// How many records may be in flight.
    capacity: u64,
    /// What the group's settings allow of that.
    in_flight_max: u32,
    /// How many may be locked. A requeue can put more in flight.
    locks_max: u32,
    reads_committed: bool,
    /// Where the log ends for this worker.
    end: Offset,
}

impl Outlook {
    fn of(view: &PartitionView, request: &AcquireRequest, settings: &QueueSettings) -> Option<Outlook> {
        let queue = view.queue(&request.group)?.clone();
        let in_flight_max = settings.in_flight_max_of(&queue);
        let reads_committed = settings.reads_committed.unwrap_or(request.is_native || queue.has_safe_defaults());
        Some(Outlook {
            queue,
            capacity: view.queues.as_ref()?.capacity(&request.group, in_flight_max),
            in_flight_max,
            locks_max: settings.in_flight_max,
            reads_committed,
            end: if reads_committed { view.stable() } else { view.tail },
        })
    }

    fn spare_locks(&self) -> usize {
        u64::from(self.locks_max).saturating_sub(self.queue.counts(self.end).locked) as usize
    }

    fn first_available(&self) -> Option<Offset> {
        let released = self.queue.spans().iter().find(|span| span.is_available()).map(|span| span.offsets.start);
        let unread = (self.queue.in_flight() < self.capacity).then(|| self.queue.first_unread());
        released.or(unread).filter(|first| *first < self.end && self.spare_locks() > 0)
    }
}

impl<'a> WorkQueues<'a> {
    /// Locks records in partitions that this node leads, and returns an outcome for each target. It waits until there are
    /// records or an error, or until `cancelled` completes. Records locked by a dropped call wait for their locks to expire.
    pub async fn acquire(self, request: &AcquireRequest, cancelled: impl Future<Output = ()> + Send) -> Vec<Outcome> {
        let (until, mut cancelled) = (Instant::now() + request.wait, std::pin::pin!(cancelled));
        let (mut gap_reads, downloads_until) = (0, until.max(Instant::now() + DOWNLOAD_WAIT));
        loop {
            let changed = self.next_change(&request.targets, until);
            let mut downloading = Vec::new();
            let (mut outcomes, has_proposed) = Box::pin(self.acquire_now(request, &mut downloading)).await;
            if outcomes.iter().any(|outcome| !outcome.as_ref().is_ok_and(|it| it.deliveries.is_empty())) {
                self.service.metrics().reads.requests.add(1);
                outcomes.iter().flatten().for_each(|acquired| self.service.reads().count_answer(&acquired.batches));
                return outcomes;
            }
            if let Some(at) = request.targets.iter().position(|it| downloading.contains(&it.group())) {
                if Instant::now() >= downloads_until {
                    let why = format!("{} is waiting for the archive", request.targets[at]);
                    outcomes[at] = Err(self.service.error_at(&request.targets[at], Cause::Overloaded(why)));
                    return outcomes;
                }
            }
            gap_reads += usize::from(has_proposed);
            tokio::select! {
                biased;
                () = &mut cancelled => return outcomes,
                () = std::future::ready(()), if has_proposed && gap_reads < GAP_READS_MAX => {}
                () = sleep(DOWNLOAD_POLL), if !downloading.is_empty() => {}
                has_changed = changed, if downloading.is_empty() => if !has_changed { return outcomes },
            }
        }
    }

    /// Waits until [`WorkQueues::acquire`] has something to do or report, and locks nothing. False once the time is up.
    pub async fn await_acquirable(self, request: &AcquireRequest) -> bool {
        let until = Instant::now() + request.wait;
        loop {
            let (changed, settings) = (self.next_change(&request.targets, until), self.queue_settings(&request.group));
            let is_idle = |target: &Target| {
                let outlook =
                    self.led_partition(request, target).map(|(_, view)| Outlook::of(&view, request, &settings));
                outlook.ok().flatten().is_some_and(|outlook| outlook.first_available().is_none())
            };
            if !request.targets.iter().all(is_idle) {
                return true;
            }
            if !changed.await {
                return false;
            }
        }
    }

    /// Whether one of the replicas changes between this call and `until`.
    fn next_change(self, targets: &[Target], until: Instant) -> impl Future<Output = bool> + Send + 'a {
        let mut changes = FuturesUnordered::new();
        for mut view in targets.iter().filter_map(|target| self.router.driver().view(target.group())) {
            view.mark_unchanged();
            changes.push(async move { view.changed().await.is_ok() });
        }
        async move {
            Instant::now() < until
                && tokio::select! {
                    biased;
                    () = self.service.stopped() => false,
                    () = sleep_until(until) => false,
                    Some(has_changed) = changes.next() => has_changed,
                }
        }
    }

    pub(super) fn led_partition(
        self,
        request: &AcquireRequest,
        target: &Target,
    ) -> Result<(Leadership, PartitionView), ServiceError> {
        self.permit_queue(Operation::Read, &request.group, target)?;
        let led = self.router.leadership(target.group()).zip(self.router.partition(target.group()));
        led.ok_or_else(|| self.service.error_at(target, self.service.no_leader(target.to_string(), target.group())))
    }

    /// One pass over the partitions, from a random one so that none starves. Also returns whether it proposed anything.
    async fn acquire_now(self, request: &AcquireRequest, downloading: &mut Vec<GroupId>) -> (Vec<Outcome>, bool) {
        let mut outcomes = self.open_queues(request).await;
        let (settings, count) = (self.queue_settings(&request.group), outcomes.len());
        let mut budget = Budget::new(request.records_max, request.bytes_max.min(READ_RESPONSE_BYTES_MAX));
        let (first, mut submitted) = (self.service.any_below(count as u32) as usize, Vec::new());
        for index in (first..count).chain(0..first) {
            // The next partition's turn may belong to a worker that waits for the memory which this one holds.
            if !submitted.is_empty() && self.service.memory().is_contended(&request.targets[index]) {
                break;
            }
            if outcomes[index].is_ok() && !budget.is_spent() {
                match self
                    .propose_acquisition(
                        request,
                        &settings,
                        &request.targets[index],
                        &mut budget,
                        submitted.is_empty(),
                        downloading,
                    )
                    .await
                {
                    Ok(proposed) => submitted.extend(proposed.map(|outcome| (index, outcome))),
                    Err(error) => outcomes[index] = Err(error),
                }
            }
        }
        let has_proposed = !submitted.is_empty();
        for (index, outcome) in submitted {
            outcomes[index] = outcome.await;
        }
        (outcomes, has_proposed)
    }

    /// `None` if nothing is available, or the partition is added to `downloading`.
    async fn propose_acquisition(
        self,
        request: &AcquireRequest,
        settings: &QueueSettings,
        target: &Target,
        budget: &mut Budget,
        may_wait: bool,
        downloading: &mut Vec<GroupId>,
    ) -> Result<Option<Submitted<Acquired>>, ServiceError> {
        let (leadership, view) = self.led_partition(request, target)?;
        if Outlook::of(&view, request, settings).and_then(|outlook| outlook.first_available()).is_none() {
            return Ok(None);
        }
        let active = self.state.active_queues.get(leadership, &request.group);
        let mut turn = active.lock().await;
        // Before the view is taken, so that each acquisition is in at least one of the two.
        let proposed = Vec::from_iter(turn.proposed.iter().filter_map(Weak::upgrade));
        let view = self.router.partition(target.group());
        let Some(mut outlook) = view.and_then(|view| Outlook::of(&view, request, settings)) else { return Ok(None) };
        for acquire in proposed {
            Arc::make_mut(&mut outlook.queue).acquire(&acquire, 0, outlook.capacity);
        }
        let Some(offset) = outlook.first_available() else { return Ok(None) };
        if outlook.queue.in_flight() > outlook.capacity {
            budget.records = budget.records.min(outlook.spare_locks());
        }
        let Outlook { in_flight_max, reads_committed, .. } = outlook;
        let bytes_max = turn.bytes_to_read(budget.records);
        let is_loaded = || self.router.preload(target.group(), offset, reads_committed).now_or_never().is_some();
        if self.router.is_remote(target.group(), offset) && (downloading.len() >= DOWNLOADS_PER_POLL || !is_loaded()) {
            downloading.push(target.group());
            return Ok(None);
        }
        let position = Position {
            target: target.clone(),
            offset,
            bytes_max,
            is_known: Some(leadership.term),
            follower_term: None,
            reads_committed,
        };
        let found = match self.service.reads().try_found_at(&position, bytes_max, may_wait).await {
            Ok(found) if found.is_left_out => return Ok(None),
            // The trim has also moved the queue.
            Err(Cause::Trimmed { .. }) => return Ok(None),
            found => found.map_err(|cause| self.service.error_at(target, cause))?,
        };
        turn.measure(&found.batches);
        let selection = Selection::new(
            outlook.queue,
            offset,
            outlook.capacity,
            settings.deliveries_max,
            *budget,
            request.is_native,
        );
        let (Selection { runs, batches, budget: left, .. }, room) = self.select(selection, found).await?;
        *budget = left;
        if runs.is_empty() {
            return Ok(None);
        }
        let lock_ms = settings.lock_ms;
        let acquire = Arc::new(Acquire { holder: request.holder, lock_ms, in_flight_max, runs });
        let change = QueueChange::Acquire((*acquire).clone());
        let submitted = self.submit_queue_change(leadership, &request.group, target, change).await?;
        turn.proposed.retain(|acquire| acquire.strong_count() > 0);
        turn.proposed.push(Arc::downgrade(&acquire));
        let in_flight = (acquire, active.clone());
        Ok(Some(Box::pin(async move {
            let deliveries = submitted.await?;
            drop(in_flight);
            Ok(if deliveries.is_empty() {
                Acquired::default()
            } else {
                Acquired { deliveries, batches, lock_ms, room }
            })
        })))
    }

    /// Completes a selection, and keeps the memory that its batches need.
    async fn select(self, selection: Selection, found: Found) -> Result<(Selection, Option<Reservation>), Cause> {
        let Found { batches, aborts, mut room, .. } = found;
        let (was_large, is_slow) = (begins_large(&batches), Selection::is_slow(&batches));
        let select = move || selection.among(&batches, &aborts);
        let selection = if is_slow { self.service.compute_large(select).await?? } else { select()? };
        if !was_large && begins_large(&selection.batches) {
            room = Some(self.service.memory().charge_records(selection.batches.iter().map(|it| it.batch.len()).sum()));
        }
        Ok((selection, room))
    }
}
