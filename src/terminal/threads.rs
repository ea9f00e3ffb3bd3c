//! The size of the async runtime, and the number of Raft event loops that a node runs on it (decision 0018).

use super::exit::Failure;
use super::Running;
use tokio::runtime::{Builder, Runtime};

const DEFAULT_MAX: usize = 8;
const LOOPS_MAX: usize = 4;

/// The number of threads that run async tasks; at least one. The disk and long computations have their own threads.
#[derive(Clone, Copy, Debug)]
pub struct Threads(pub usize);

impl Default for Threads {
    fn default() -> Threads {
        Threads::for_cores(std::thread::available_parallelism().map_or(1, usize::from))
    }
}

impl Threads {
    /// On two cores, one thread is faster than two that wake each other.
    fn for_cores(cores: usize) -> Threads {
        Threads(if cores <= 2 { 1 } else { cores.min(DEFAULT_MAX) })
    }

    /// Half of the threads are left for connections and requests.
    pub fn loops(self) -> usize {
        (self.0 / 2).clamp(1, LOOPS_MAX)
    }

    /// Runs a command on a new runtime. The process must exit afterwards.
    pub fn block_on(self, command: Running<'_>) -> Result<(), Failure> {
        let runtime =
            self.runtime().map_err(|error| Failure::failed(format!("cannot start the event loop: {error}")))?;
        let result = runtime.block_on(command);
        // The exit ends the remaining tasks. Dropping them would wait for a pending read of standard input, and would reset a
        // node's open calls as `CANCELLED`, after which etcd's Go client resends a write that may have been applied.
        std::mem::forget(runtime);
        result
    }

    pub fn runtime(self) -> std::io::Result<Runtime> {
        match self.0 {
            1 => Builder::new_current_thread().enable_all().build(),
            threads => Builder::new_multi_thread().worker_threads(threads).enable_all().build(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_is_a_thread_per_core_up_to_eight_and_one_thread_on_two_cores() {
        assert_eq!([1, 2, 3, 8, 9].map(|cores| Threads::for_cores(cores).0), [1, 1, 3, 8, 8]);
    }

    #[test]
    fn a_node_has_a_loop_for_every_two_threads_and_at_most_four() {
        assert_eq!([1, 3, 4, 7, 8, 64].map(|threads| Threads(threads).loops()), [1, 1, 2, 3, 4, 4]);
    }

    #[test]
    fn the_runtime_has_the_requested_threads_on_any_machine() {
        assert_eq!([1, 2, 8].map(|threads| Threads(threads).runtime().unwrap().metrics().num_workers()), [1, 2, 8]);
    }
}
