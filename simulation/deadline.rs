//! Decides when a run hangs. Time in which the run could not proceed does not count: its thread waited for a processor,
//! or the process was stopped. Otherwise a busy machine would fail correct runs, and "find" any planted bug.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// One wait counts for this long, even if the process was stopped in it.
const WAIT: Duration = Duration::from_millis(250);

/// The deadline of one thread. Clones share it.
#[derive(Clone, Default)]
pub struct Deadline {
    /// The thread's directory in `/proc`. Without it, all time counts.
    thread: Arc<OnceLock<PathBuf>>,
}

impl Deadline {
    /// Applies the deadline to the calling thread.
    pub fn watch_this_thread(&self) {
        if let Ok(path) = fs::canonicalize("/proc/thread-self") {
            self.thread.get_or_init(|| path);
        }
    }

    /// Waits for the thread's result, until the thread has computed or slept for `limit`.
    pub fn receive<T>(&self, result: &Receiver<T>, limit: Duration) -> Result<T, RecvTimeoutError> {
        let (mut slept, mut computed) = (Duration::ZERO, Duration::ZERO);
        while slept + computed < limit {
            match result.recv_timeout(WAIT) {
                Err(RecvTimeoutError::Timeout) => {}
                received => return received,
            }
            match self.thread.get().and_then(|thread| processor_time_if_runnable(thread)) {
                Some(time) => computed = time,
                None => slept += WAIT,
            }
        }
        Err(RecvTimeoutError::Timeout)
    }
}

/// Reads fields 3, 14 and 15 of proc_pid_stat(5): the state, and user and system time in ticks.
fn processor_time_if_runnable(thread: &Path) -> Option<Duration> {
    let text = fs::read_to_string(thread.join("stat")).ok()?;
    let mut fields = text.rsplit_once(')')?.1.split_whitespace();
    fields.next().filter(|state| *state == "R")?;
    let ticks: u64 = fields.skip(10).take(2).map(|field| field.parse::<u64>().ok()).sum::<Option<u64>>()?;
    Some(Duration::from_millis(ticks * 1_000 / rustix::param::clock_ticks_per_second()))
}
