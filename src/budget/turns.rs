//! Spreads the copying of large messages over rounds of the scheduler.
//!
//! One change can wake thousands of streams, and hundreds of producers can arrive at once. If all copied their messages in one
//! round, Raft's heartbeats would wait behind them for longer than an election timeout.

use std::sync::Arc;
use tokio::sync::{oneshot, Semaphore};
use tokio::task::yield_now;

/// The most bytes of large messages that begin in one round.
const ROUND_BYTES: usize = 2 << 20;
/// Smaller messages need no turn.
const LARGE_BYTES: usize = 32 << 10;

pub(super) struct Turns(Arc<Semaphore>);

impl Default for Turns {
    fn default() -> Turns {
        Turns(Arc::new(Semaphore::new(ROUND_BYTES)))
    }
}

impl Turns {
    /// A separate task holds each turn, so that a caller which is no longer polled blocks no other.
    pub async fn take(&self, bytes: usize) {
        if bytes <= LARGE_BYTES || cfg!(madsim) {
            return; // copying takes no simulated time
        }
        let (round, bytes) = (self.0.clone(), bytes.min(ROUND_BYTES) as u32);
        let (free, (grant, granted)) = (round.clone().try_acquire_many_owned(bytes), oneshot::channel());
        let must_wait = free.is_err();
        tokio::spawn(async move {
            let _turn = match free {
                Ok(turn) => Ok(turn),
                Err(_) => round.acquire_many_owned(bytes).await,
            };
            let _ = grant.send(());
            yield_now().await;
        });
        if must_wait {
            let _ = granted.await;
        }
    }
}
