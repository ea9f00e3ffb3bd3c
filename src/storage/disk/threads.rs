//! The disk's worker threads, and the pacing that keeps one write from blocking others.
//!
//! Their queues are unbounded: every caller awaits its result, so there are never more jobs than callers, and callers
//! limit their own number. The threads exit when the last handle to the disk or to one of its files is dropped.

use super::BoxFuture;
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// Bytes written past the page cache in one call at most. Each thread keeps memory for so many, and a journal's sync
/// waits behind a call that the disk has begun.
pub(super) const PIECE_BYTES_MAX: usize = 256 << 10;
/// The same for a write that has time.
pub(super) const SLOW_PIECE_BYTES: usize = 128 << 10;
/// A write takes no longer than this for the sake of others.
pub(super) const SPREAD_MAX: Duration = Duration::from_millis(250);

type Job = Box<dyn FnOnce() + Send>;

/// Threads that take jobs from one queue.
pub(super) struct Threads {
    queue: Arc<Queue>,
}

#[derive(Default)]
pub(super) struct Queue {
    state: Mutex<QueueState>,
    changed: Condvar,
    /// For writes that let others go first.
    pushed: Condvar,
}

#[derive(Default)]
struct QueueState {
    jobs: VecDeque<Job>,
    /// When each running job began, oldest first.
    running: Vec<Instant>,
    /// The writes that wait on `pushed`. A notification costs a system call even if there is none.
    pausing: usize,
    closed: bool,
}

impl Threads {
    pub(super) fn start(name: &str, count: usize) -> io::Result<Threads> {
        let queue = Arc::new(Queue::default());
        let threads = Threads { queue: queue.clone() };
        for _ in 0..count {
            let queue = queue.clone();
            std::thread::Builder::new().name(name.to_owned()).spawn(move || queue.serve())?;
        }
        Ok(threads)
    }

    pub(super) fn queue(&self) -> Arc<Queue> {
        self.queue.clone()
    }

    /// For how long the oldest running job has run.
    pub(super) fn longest_running(&self) -> Duration {
        self.queue.lock().running.first().map_or(Duration::ZERO, Instant::elapsed)
    }

    /// Queues `work` at once; the future only waits for its outcome.
    pub(super) fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> BoxFuture<io::Result<T>> {
        let (done, outcome) = oneshot::channel();
        self.queue.push(Box::new(move || {
            let _ = done.send(work()); // nobody waits any more: the outcome is lost, as the trait says
        }));
        Box::pin(
            async move { outcome.await.unwrap_or_else(|_| Err(io::Error::other("the disk I/O thread has exited"))) },
        )
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        self.queue.lock().closed = true;
        self.queue.changed.notify_all();
        self.queue.pushed.notify_all();
    }
}

impl Queue {
    fn lock(&self) -> MutexGuard<'_, QueueState> {
        self.state.lock()
    }

    fn push(&self, job: Job) {
        let mut state = self.lock();
        state.jobs.push_back(job);
        let is_any_pausing = state.pausing > 0;
        drop(state);
        self.changed.notify_one();
        if is_any_pausing {
            self.pushed.notify_all();
        }
    }

    /// Waits until then, unless a job waits for a thread meanwhile. Says whether it came to that.
    pub(super) fn is_quiet_until(&self, due: Instant) -> bool {
        let mut state = self.lock();
        while state.jobs.is_empty() && !state.closed {
            let Some(left) = due.checked_duration_since(Instant::now()).filter(|left| !left.is_zero()) else {
                return true;
            };
            state.pausing += 1;
            self.pushed.wait_for(&mut state, left);
            state.pausing -= 1;
        }
        false
    }

    /// Runs jobs until the queue is closed and empty.
    fn serve(&self) {
        let mut state = self.lock();
        loop {
            let job = loop {
                if let Some(job) = state.jobs.pop_front() {
                    break job;
                }
                if state.closed {
                    return;
                }
                self.changed.wait(&mut state);
            };
            let began = Instant::now();
            state.running.push(began);
            drop(state);
            job();
            state = self.lock();
            let own = state.running.partition_point(|other| *other < began);
            state.running.remove(own);
        }
    }
}

/// When a file's last write began.
pub(super) struct LastWrite(Mutex<Instant>);

impl LastWrite {
    pub(super) fn now() -> LastWrite {
        LastWrite(Mutex::new(Instant::now()))
    }

    /// Of a new file, whose first write has time.
    pub(super) fn long_ago() -> LastWrite {
        let now = Instant::now();
        LastWrite(Mutex::new(now.checked_sub(2 * SPREAD_MAX).unwrap_or(now)))
    }

    /// For a write that begins now: over half of the time since the last one, in which its bytes have gathered.
    pub(super) fn pace_of_next<'a>(&self, queue: &'a Queue) -> Pace<'a> {
        let last = std::mem::replace(&mut *self.0.lock(), Instant::now());
        Pace::over(queue, last.elapsed() / 2)
    }
}

/// The pace of a write.
///
/// Writing megabytes at once delays every journal sync on that disk, and all replicas of a group write their segments
/// at the same moment. So a write that is not urgent is spread evenly in small chunks. One that is late, or that blocks
/// another job, is written immediately in large chunks.
pub(super) struct Pace<'a> {
    spread: Option<(&'a Queue, Instant, Duration)>,
}

impl<'a> Pace<'a> {
    pub(super) const fn none() -> Pace<'static> {
        Pace { spread: None }
    }

    /// Evenly over `time`, and no longer than is good for those who wait for the write.
    pub(super) fn over(queue: &'a Queue, time: Duration) -> Pace<'a> {
        Pace { spread: Some((queue, Instant::now(), time.min(SPREAD_MAX))) }
    }

    /// Waits until the piece behind the first `written` bytes of `all` is due, and says how many bytes it may have.
    pub(super) fn piece(&self, written: usize, all: usize) -> usize {
        let Some((queue, began, time)) = self.spread else { return PIECE_BYTES_MAX };
        let due = |written: usize| began + time.mul_f64(written as f64 / all.max(1) as f64);
        let is_late = Instant::now() >= due(written + SLOW_PIECE_BYTES);
        match is_late || !queue.is_quiet_until(due(written)) {
            true => PIECE_BYTES_MAX,
            false => SLOW_PIECE_BYTES,
        }
    }
}

/// Blocks one of the disk's threads for a time that may change meanwhile.
pub(super) fn wait(time: fn() -> std::time::Duration) {
    const SLICE: std::time::Duration = std::time::Duration::from_millis(20);
    let mut waited = std::time::Duration::ZERO;
    while let Some(slice) = time().checked_sub(waited).filter(|left| !left.is_zero()).map(|left| left.min(SLICE)) {
        std::thread::sleep(slice);
        waited += slice;
    }
}
