//! What becomes of a connection's requests once its client has gone.
//!
//! As in Kafka, a request that has arrived in full takes effect: programs commit or leave their group just before they exit.
//! No more responses are sent, and long polls stop. `patience` drops a Produce that waits for its quota or for memory.

use super::apis::{FETCH, JOIN_GROUP, SYNC_GROUP};
use super::connection::{flush_while_waiting, Caller, Header};
use std::future::{pending, Future};
use std::io;
use std::pin::pin;
use std::time::Duration;
use tokio::io::AsyncWrite;
use tokio::time::sleep;

/// The time for a JoinGroup or SyncGroup to reach its group, perhaps on another node. After that it only waits for other members.
const REBALANCE_GRACE: Duration = Duration::from_secs(1);

impl Caller {
    /// No more requests will arrive, or no more responses can be sent.
    pub fn mark_gone(&self) {
        self.is_gone.send_replace(true);
    }

    async fn gone(&self) {
        let mut is_gone = self.is_gone.subscribe();
        let _ = is_gone.wait_for(|is_gone| *is_gone).await;
    }

    /// Runs `work` only while the client is there.
    pub async fn unless_gone<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        if *self.is_gone.borrow() {
            return None;
        }
        tokio::select! {
            biased;
            done = work => Some(done),
            () = self.gone() => None,
        }
    }

    /// Runs a write to the client. Its failure does not end the connection, which may still have unread requests.
    pub async fn send(&self, write: impl Future<Output = io::Result<()>>) {
        if !matches!(self.unless_gone(write).await, Some(Ok(()))) {
            self.mark_gone();
        }
    }

    /// Runs `next` to its end, and sends the buffered responses unless it is ready at once.
    pub async fn flush_during<S: AsyncWrite + Unpin, T>(&self, outgoing: &mut S, next: impl Future<Output = T>) -> T {
        let mut next = pin!(next);
        if let Some(Ok(ready)) = self.unless_gone(flush_while_waiting(outgoing, &mut next)).await {
            return ready;
        }
        self.mark_gone();
        next.await
    }
}

impl Header {
    /// Completes if this is a long poll whose client has gone. A ShareFetch stops itself, after its acknowledgements.
    pub(super) async fn abandoned(&self) {
        match self.api.key {
            FETCH => self.caller.gone().await,
            JOIN_GROUP | SYNC_GROUP => {
                self.caller.gone().await;
                sleep(REBALANCE_GRACE).await;
            }
            _ => pending::<()>().await,
        }
    }
}
