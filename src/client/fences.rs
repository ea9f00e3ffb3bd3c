//! Shuts out the earlier holders of a lock.

use super::{log_client, Client, ClientError, Outcome, Repeat};
use balsa_common::backoff::Backoff;
use balsa_common::wire::{Fence, ListFencesRequest, RaiseFenceRequest, RemoveFenceRequest};
use std::collections::BTreeMap;
use tokio::time::Instant;

impl Client {
    /// The fences of a topic, each with the highest token that one of its partitions has seen.
    ///
    /// # Errors
    /// Whatever the server refuses.
    pub async fn fences(&self, topic: &str) -> Result<BTreeMap<String, u64>, ClientError> {
        let call = |channel, request| async move { log_client(channel).list_fences(request).await };
        let listed = self.call(None, Repeat::Harmless, ListFencesRequest { topic: topic.into() }, call).await?;
        Ok(listed.fences.into_iter().map(|fence| (fence.name, fence.token)).collect())
    }

    /// Removes a fence from all partitions, which then accept any token again. Returns whether this call found it.
    ///
    /// # Errors
    /// Whatever the server refuses. After a timeout, call it again.
    pub async fn remove_fence(&self, topic: &str, name: &str) -> Result<bool, ClientError> {
        let request = RemoveFenceRequest { topic: topic.into(), name: name.into() };
        let call = |channel, request| async move { log_client(channel).remove_fence(request).await };
        Ok(self.call(None, Repeat::Harmful, request, call).await?.removed)
    }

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
