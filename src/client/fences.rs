//! Shuts out the earlier holders of a lock.

use super::{log_client, Client, ClientError, Outcome, Repeat};
use balsa_common::backoff::Backoff;
use balsa_common::wire::{Fence, RaiseFenceRequest};
use tokio::time::Instant;

impl Client {
    /// Raises a fence of a partition: appends under lower tokens are refused from here on.
    ///
    /// It returns once the transactions that were open there have ended. A reader then sees all that earlier holders will ever
    /// append.
    ///
    /// # Errors
    /// Whatever the server refuses: above all, a higher token was seen. After a timeout, call it again.
    pub async fn raise_fence(&self, topic: &str, partition: u32, name: &str, token: u64) -> Result<(), ClientError> {
        let fence = Some(Fence { name: name.to_string(), token });
        let request = RaiseFenceRequest { topic: topic.to_string(), partition, fence };
        let call = |channel, request| async move { log_client(channel).raise_fence(request).await };
        self.call(Some((topic, partition)), Repeat::Harmless, request, call).await?;

        let (began, mut backoff) = (Instant::now(), Backoff::REQUEST);
        let mut log = self.tail(topic, partition, false).await?;
        let end = log.tail;
        while log.stable < end {
            if began.elapsed() >= self.options().timeout {
                let last = format!(
                    "the fence is raised, but {topic}/{partition} has a transaction that is open at offset {}; \
                     wait for its end, or see `balsa transaction list`",
                    log.stable
                );
                let after_ms = began.elapsed().as_millis() as u64;
                return Err(ClientError::TimedOut { after_ms, outcome: Outcome::MayHaveHappened, last });
            }
            backoff.wait().await;
            log = self.tail(topic, partition, false).await?;
        }
        Ok(())
    }
}
