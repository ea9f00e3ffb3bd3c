//! The task that owns the journal and forms group commits.
//!
//! While one group commit is being written, new submissions queue up. The [`Queue`] chooses those of the next one, which
//! has one write and one sync. A single submission is written immediately. Large entries are first written
//! [in place](super::in_place), beside the group commits.
//!
//! After a short idle period the task writes the sync marker and prepares files. It then sleeps until the next
//! submission or, if the journal is large, until it may ask idle groups for new bases.
//!
//! Several loops of a driver may share the task. Each has a handle with its own numbers and reports, and their
//! submissions share group commits.
//!
//! The queues are unbounded on purpose. The driver limits its bytes in flight (`WantBases { over_cap }` makes it delay
//! appends), so only a bug could reach a limit here, and a blocked writer would stall votes and heartbeats. When the
//! last handle is dropped, the task writes the queued data and a sync marker, and exits.

use super::core::{IdleProgress, Journal};
use super::error::JournalError;
use super::queue::{Queue, Round};
use super::{in_place, GroupWrite};
use crate::disk::{BoxFuture, Disk};
use balsa_common::ids::GroupId;
use balsa_common::limits::IN_PLACE_WRITES_MAX;
use balsa_common::metrics::Metrics;
use futures::stream::{FuturesUnordered, StreamExt};
use slog::{debug, Logger};
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

/// How long nothing comes before the journal counts as idle.
const IDLE_AFTER: Duration = Duration::from_millis(20);

/// How long nothing is appended to a group before it counts as quiet; up to twice as long.
const QUIET_AFTER: Duration = Duration::from_secs(5);

struct Submission {
    /// Which of the handles it came by.
    by: usize,
    number: u64,
    writes: Vec<GroupWrite>,
}

enum Order {
    Write(Submission),
    Close(oneshot::Sender<()>),
}

/// Submits writes to the journal's task. Each handle numbers its own, and has its own reports.
#[derive(Clone)]
pub struct JournalHandle {
    me: usize,
    orders: mpsc::UnboundedSender<Order>,
}

impl JournalHandle {
    /// Queues writes; never waits. Numbers ascend. If the task has stopped the writes are dropped: the failure was
    /// reported.
    pub fn submit(&self, number: u64, writes: Vec<GroupWrite>) {
        let _ = self.orders.send(Order::Write(Submission { by: self.me, number, writes }));
    }

    /// For a clean stop: waits until what was submitted is written and recorded as synced, or that has failed. What is
    /// submitted later is dropped, and never reported as synced.
    ///
    /// The end of a process waits for no task. Without this, the last group commits would look like those of a crash,
    /// whose rot can't be told from a torn write.
    pub async fn close(&self) {
        let (closed, done) = oneshot::channel();
        let _ = self.orders.send(Order::Close(closed));
        let _ = done.await; // an error: the task is gone, there is nothing to wait for
    }
}

/// What the task reports. A channel that closes without `Failed`, while the handle lives, is a failure too.
#[derive(Clone, Debug)]
pub enum JournalReport {
    /// All submissions of this handle up to this number are durable.
    Synced { through: u64 },
    /// Each of these Raft groups' writes are durable through that number, though other writes with it are not.
    SyncedAhead { groups: Vec<(GroupId, u64)> },
    /// These groups hold much that a new base would let the journal forget. Sent to all when there is something new to
    /// say: what was asked for stands until the group's base has moved.
    WantBases {
        /// Whom to ask, now.
        groups: Vec<GroupId>,
        /// The cap is passed: appends must wait until a report says that it no longer is.
        over_cap: bool,
    },
    /// The journal has stopped; the node must, too. What was submitted and not reported as synced *may have happened*.
    /// Sent to all.
    Failed(Arc<JournalError>),
}

/// A handle, and where its reports come.
pub type JournalEnds = (JournalHandle, mpsc::UnboundedReceiver<JournalReport>);

/// Starts the task that writes group commits, and counts them in `metrics`, with so many handles on it.
///
/// A group commit takes at most `at_once_bytes` of entries, or one larger entry. Otherwise everything would seem to hang
/// on a slow disk with much in the queue.
#[must_use]
pub fn spawn(
    journal: Journal,
    handles: usize,
    at_once_bytes: u64,
    metrics: Arc<Metrics>,
    log: Logger,
) -> Vec<JournalEnds> {
    spawn_with(journal, handles, at_once_bytes, QUIET_AFTER, metrics, log)
}

/// The same, with the time after which a group counts as quiet.
pub(super) fn spawn_with(
    journal: Journal,
    handles: usize,
    at_once_bytes: u64,
    quiet_after: Duration,
    metrics: Arc<Metrics>,
    log: Logger,
) -> Vec<JournalEnds> {
    let (orders, queue) = mpsc::unbounded_channel();
    let (reports, reported): (Vec<_>, Vec<_>) = (0..handles).map(|_| mpsc::unbounded_channel()).unzip();
    let (reports, looked) = (Reports(reports), Instant::now());
    let waiting = Queue::new(handles, at_once_bytes);
    let segments = SegmentWrites {
        disk: journal.disk.clone(),
        journal_dir: journal.dir.as_path().into(),
        metrics: metrics.clone(),
        running: FuturesUnordered::new(),
    };
    let writer = Writer { journal, segments, queue, waiting, quiet_after, metrics, reports, looked };
    tokio::spawn(async move {
        let reports = writer.reports.clone();
        if let Err(failure) = writer.run().await {
            debug!(log, "the WAL has stopped"; "error" => %failure);
            reports.to_all(&JournalReport::Failed(Arc::new(failure)));
        }
    });
    let handle = |me| JournalHandle { me, orders: orders.clone() };
    reported.into_iter().enumerate().map(|(me, reported)| (handle(me), reported)).collect()
}

#[derive(Clone)]
struct Reports(Vec<mpsc::UnboundedSender<JournalReport>>);

impl Reports {
    fn to_all(&self, report: &JournalReport) {
        for reports in &self.0 {
            let _ = reports.send(report.clone());
        }
    }
}

/// The writes in place that are in progress, one for a Raft group at most.
struct SegmentWrites {
    disk: Arc<dyn Disk>,
    journal_dir: Arc<Path>,
    metrics: Arc<Metrics>,
    running: FuturesUnordered<BoxFuture<Result<Vec<GroupWrite>, JournalError>>>,
}

impl SegmentWrites {
    /// Takes over held writes. They proceed while [`SegmentWrites::finish_one`] is awaited.
    fn begin(&mut self, waiting: &mut Queue) {
        while self.running.len() < IN_PLACE_WRITES_MAX {
            let Some(mut writes) = waiting.take_held() else { return };
            let (disk, dir, metrics) = (self.disk.clone(), self.journal_dir.clone(), self.metrics.clone());
            self.running.push(Box::pin(async move {
                metrics.journal_bytes.add(in_place::write(&*disk, &dir, &mut writes).await?);
                Ok(writes)
            }));
        }
    }

    /// Never returns if none is running. Cancel-safe.
    async fn finish_one(&mut self, waiting: &mut Queue) -> Result<(), JournalError> {
        let Some(writes) = self.running.next().await else { return std::future::pending().await };
        waiting.release(writes?);
        self.begin(waiting);
        Ok(())
    }
}

struct Writer {
    journal: Journal,
    segments: SegmentWrites,
    queue: mpsc::UnboundedReceiver<Order>,
    waiting: Queue,
    quiet_after: Duration,
    metrics: Arc<Metrics>,
    reports: Reports,
    /// When quiet groups were last looked for.
    looked: Instant,
}

impl Writer {
    async fn run(mut self) -> Result<(), JournalError> {
        let mut more = true;
        loop {
            let first = if more { self.next_or_idle().await? } else { self.next_at_rest().await.map(Next::Ordered) };
            match first {
                Some(Next::Ordered(Order::Write(first))) => {
                    if let Some(closed) = self.write(first).await? {
                        return self.close(closed).await;
                    }
                    more = true;
                }
                Some(Next::Ordered(Order::Close(closed))) => return self.close(closed).await,
                Some(Next::NothingToDo) => more = false,
                None => break,
            }
        }
        self.journal.idle_step().await.map(drop) // a clean stop leaves it on record that all is synced
    }

    /// Writes until nothing waits. Returns who asked meanwhile for the journal to be closed.
    async fn write(&mut self, first: Submission) -> Result<Option<oneshot::Sender<()>>, JournalError> {
        let mut closing = self.accept(Order::Write(first));
        while !self.waiting.is_empty() {
            while closing.is_none() {
                let Ok(order) = self.queue.try_recv() else { break };
                closing = self.accept(order);
            }
            self.segments.begin(&mut self.waiting);
            if !self.waiting.is_blocked() {
                self.write_round().await?;
                continue;
            }
            tokio::select! {
                biased;
                done = self.segments.finish_one(&mut self.waiting) => done?,
                Some(order) = self.queue.recv(), if closing.is_none() => closing = self.accept(order),
            }
        }
        Ok(closing)
    }

    /// Queues a submission, or returns who asks for the journal to be closed.
    fn accept(&mut self, order: Order) -> Option<oneshot::Sender<()>> {
        match order {
            Order::Write(next) => self.waiting.push(next.by, next.number, next.writes),
            Order::Close(closed) => return Some(closed),
        }
        None
    }

    /// Writes a group commit, while the writes in place continue.
    async fn commit(&mut self, writes: Vec<GroupWrite>) -> Result<(), JournalError> {
        let mut commit = pin!(self.journal.write_group_commit(writes));
        loop {
            tokio::select! {
                biased;
                done = &mut commit => return done,
                done = self.segments.finish_one(&mut self.waiting) => done?,
            }
        }
    }

    async fn write_round(&mut self) -> Result<(), JournalError> {
        let Round { writes, bytes, reports } = self.waiting.take();
        if !writes.is_empty() {
            let began = Instant::now();
            self.commit(writes).await?;
            self.waiting.measured(bytes, began.elapsed());
            self.metrics.journal_syncs.add(began.elapsed(), 1);
            self.metrics.journal_bytes.add(bytes);
        }
        for (handle, report) in reports {
            let _ = self.reports.0[handle].send(report);
        }
        if let Some((groups, over_cap)) = self.journal.wanted_bases() {
            self.reports.to_all(&JournalReport::WantBases { groups, over_cap });
        }
        self.look_for_quiet_groups(false);
        Ok(())
    }

    fn look_for_quiet_groups(&mut self, at_rest: bool) {
        if self.looked.elapsed() < self.quiet_after {
            return;
        }
        self.looked = Instant::now();
        if let Some((groups, over_cap)) = self.journal.quiet_bases(at_rest) {
            self.reports.to_all(&JournalReport::WantBases { groups, over_cap });
        }
    }

    /// The next order, however long it takes.
    async fn next_at_rest(&mut self) -> Option<Order> {
        while self.journal.has_large_backlog() {
            if let Ok(next) = tokio::time::timeout(self.quiet_after, self.queue.recv()).await {
                return next;
            }
            self.look_for_quiet_groups(true);
        }
        self.queue.recv().await
    }

    /// Records that all is synced, and writes nothing more.
    async fn close(&mut self, closed: oneshot::Sender<()>) -> Result<(), JournalError> {
        self.journal.idle_step().await?;
        let _ = closed.send(());
        while let Some(order) = self.queue.recv().await {
            drop(order);
        }
        Ok(())
    }

    /// The next submission; or, when none comes for a moment, one idle step after the other until one does or all is
    /// done.
    async fn next_or_idle(&mut self) -> Result<Option<Next>, JournalError> {
        if let Ok(next) = tokio::time::timeout(IDLE_AFTER, self.queue.recv()).await {
            return Ok(next.map(Next::Ordered));
        }
        loop {
            match self.journal.idle_step().await? {
                IdleProgress::More => {}
                IdleProgress::Done => return Ok(Some(Next::NothingToDo)),
                IdleProgress::Background => {
                    tokio::select! {
                        biased;
                        next = self.queue.recv() => return Ok(next.map(Next::Ordered)),
                        done = self.journal.background() => done?,
                    }
                }
            }
            match self.queue.try_recv() {
                Ok(next) => return Ok(Some(Next::Ordered(next))),
                Err(mpsc::error::TryRecvError::Disconnected) => return Ok(None),
                Err(mpsc::error::TryRecvError::Empty) => {}
            }
        }
    }
}

enum Next {
    Ordered(Order),
    NothingToDo,
}
