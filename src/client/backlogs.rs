//! Lets the readers of a subscription share a narrow link. One that waits for its turn behind the others is not silent.

use balsa_common::limits::READ_RESPONSE_BYTES_MAX;
use std::future::Future;
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

/// One response for each partition should take about this much, because they arrive interleaved.
const ROUND_BYTES: usize = 8 << 20;
const RESPONSE_BYTES_MIN: usize = 128 << 10;
/// A reader that has had no turn in so many rounds is stuck.
const ROUNDS_MAX: usize = 4;

pub(super) struct Backlogs {
    readers: usize,
    /// The responses so far that did not reach the end of their partition.
    responses: AtomicUsize,
}

impl Backlogs {
    pub(super) fn new(readers: usize) -> Backlogs {
        Backlogs { readers: readers.max(1), responses: AtomicUsize::new(0) }
    }

    /// The `bytes_max` of a request. Zero leaves it to the server.
    pub(super) fn bytes_max(&self) -> u32 {
        match ROUND_BYTES / self.readers {
            READ_RESPONSE_BYTES_MAX.. => 0,
            share => share.max(RESPONSE_BYTES_MIN) as u32,
        }
    }

    pub(super) fn count_response(&self) {
        self.responses.fetch_add(1, Relaxed);
    }

    /// Waits for a response for `silence`, and longer while other readers receive their backlogs.
    pub(super) async fn await_turn<T>(&self, silence: Duration, response: impl Future<Output = T>) -> Option<T> {
        let (first, mut response) = (self.responses.load(Relaxed), pin!(response));
        let mut seen = first;
        loop {
            if let Ok(response) = tokio::time::timeout(silence, &mut response).await {
                return Some(response);
            }
            let before = std::mem::replace(&mut seen, self.responses.load(Relaxed));
            if seen == before || seen - first >= ROUNDS_MAX * self.readers {
                return None;
            }
        }
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;
    use std::future::pending;
    use tokio::time::{sleep, Instant};

    #[tokio::test(start_paused = true)]
    async fn a_reader_waits_while_others_receive_but_only_for_a_few_rounds() {
        for (responses, seconds) in [(0, 10), (1, 20), (5, 30), (1_000, 40)] {
            let (backlogs, began) = (Backlogs::new(3), Instant::now());
            let others = async {
                for _ in 0..responses {
                    sleep(Duration::from_millis(3_100)).await;
                    backlogs.count_response();
                }
                pending::<()>().await;
            };
            assert_eq!(backlogs.await_turn(Duration::from_secs(10), others).await, None);
            assert_eq!(began.elapsed().as_secs(), seconds, "{responses}");
        }
    }
}
