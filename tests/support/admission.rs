//! Limits how many nodes the tests of one process run at a time, so that they do not starve each other of CPU time.
//!
//! A test is identified by its thread. Tests are admitted in the order of their arrival. A test that has been admitted
//! never waits again: its second cluster, or a node that joins, only delays the tests after it. So two tests cannot
//! wait for each other here.

use std::collections::VecDeque;
use std::sync::{Condvar, LazyLock, Mutex, MutexGuard, PoisonError};
use std::thread::{self, ThreadId};
use std::time::Duration;

/// Most nodes of a test are idle most of the time.
const NODES_PER_CORE: u32 = 8;
/// What a test that keeps a core busy weighs, beside its nodes.
const BUSY_CORE_NODES: u32 = 3;
/// After this time a test runs anyway. The admitted tests may be waiting for a lock that it holds.
const WAIT_MAX: Duration = Duration::from_secs(300);

static CAPACITY: LazyLock<u32> =
    LazyLock::new(|| NODES_PER_CORE * thread::available_parallelism().map_or(1, |cores| cores.get() as u32));
static GATE: Mutex<Gate> = Mutex::new(Gate { admitted: Vec::new(), waiting: VecDeque::new() });
static CHANGED: Condvar = Condvar::new();

struct Gate {
    admitted: Vec<(ThreadId, u32)>,
    waiting: VecDeque<ThreadId>,
}

impl Gate {
    fn lock() -> MutexGuard<'static, Gate> {
        GATE.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn admits(&self, test: ThreadId, nodes: u32) -> bool {
        let running: u32 = self.admitted.iter().map(|(_, nodes)| nodes).sum();
        let fits = running == 0 || running + nodes <= *CAPACITY;
        self.admitted.iter().any(|(admitted, _)| *admitted == test) || (fits && self.waiting.front() == Some(&test))
    }
}

/// Permission to run some nodes, until it is dropped.
#[must_use]
pub struct Admission {
    test: ThreadId,
    nodes: u32,
}

/// Blocks until the test may run so many nodes. Call it before any deadline begins.
///
/// A [`Cluster`](super::Cluster) does this itself. A test calls it for nodes that it starts otherwise, as by `balsa up`.
pub fn admit(nodes: u32) -> Admission {
    let (test, mut gate) = (thread::current().id(), Gate::lock());
    gate.waiting.push_back(test);
    let waited = CHANGED.wait_timeout_while(gate, WAIT_MAX, |gate| !gate.admits(test, nodes));
    let (mut gate, _) = waited.unwrap_or_else(PoisonError::into_inner);
    gate.waiting.retain(|waiting| *waiting != test);
    gate.admitted.push((test, nodes));
    CHANGED.notify_all();
    Admission { test, nodes }
}

/// The same for a test that keeps a core busy. Call it before the test's first cluster.
pub fn admit_heavy() -> Admission {
    admit(BUSY_CORE_NODES)
}

impl Drop for Admission {
    fn drop(&mut self) {
        let mut gate = Gate::lock();
        if let Some(place) = gate.admitted.iter().position(|entry| *entry == (self.test, self.nodes)) {
            gate.admitted.swap_remove(place);
        }
        CHANGED.notify_all();
    }
}
