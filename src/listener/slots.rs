//! A limited number of connection slots, each with a time limit. When all are in use, the oldest connection is evicted.

use futures::FutureExt;
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::oneshot;

/// Clones share the places.
#[derive(Clone)]
pub(super) struct Slots {
    queue: Arc<Mutex<Queue>>,
    places_max: usize,
    timeout: Duration,
}

#[derive(Default)]
pub(super) struct Queue {
    next: u64,
    /// By age. A connection whose sender is dropped from here has to close.
    pub taken: BTreeMap<u64, oneshot::Sender<()>>,
}

/// Frees its place when it is dropped.
pub(super) struct Slot(Slots, u64);

impl Slots {
    pub fn new(places_max: usize, timeout: Duration) -> Slots {
        Slots { queue: Arc::default(), places_max, timeout }
    }

    /// Takes a place. The future completes when its time is over, or it has to give way.
    pub fn take(&self) -> (Slot, impl Future<Output = ()> + Send + use<>) {
        let ((stays, gives_way), mut queue) = (oneshot::channel(), self.queue());
        let number = queue.next;
        queue.next += 1;
        queue.taken.insert(number, stays);
        if queue.taken.len() > self.places_max {
            queue.taken.pop_first();
        }
        (Slot(self.clone(), number), tokio::time::timeout(self.timeout, gives_way).map(drop))
    }

    pub fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.0.queue().taken.remove(&self.1);
    }
}
