//! A locked record, and its acknowledgements.
//!
//! A lock is timed from before its request was sent, so it expires here no later than on the server.

use super::{queues, Source};
use crate::{ClientError, Repeat};
use balsa_common::ids::{Offset, TimestampMs};
use balsa_common::limits::QUEUE_REASON_BYTES_MAX;
use balsa_common::wire::{self, acknowledge_request::Action};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A record that is locked to this worker. The lock is not renewed automatically. If the job is dropped, the lock
/// expires, which has the effect of [`Job::release`].
///
/// Acknowledgements are retried until the client's timeout, and are safe to repeat after an error.
#[derive(Debug)]
#[non_exhaustive]
pub struct Job {
    /// The record's partition.
    pub partition: u32,
    /// The record's offset.
    pub offset: Offset,
    /// The record's key.
    pub key: Option<Bytes>,
    /// The record's value.
    pub value: Option<Bytes>,
    /// The names and values of the record's headers.
    pub headers: Vec<(String, Option<Bytes>)>,
    /// The record's timestamp.
    pub timestamp: TimestampMs,
    /// 1 for the first delivery.
    pub delivery_count: u32,
    /// The group's delivery limit when the record was acquired.
    pub delivery_limit: u32,
    #[cfg_attr(madsim, allow(dead_code))]
    #[doc(hidden)]
    pub dead_letter_topic: Option<Arc<str>>,
    #[doc(hidden)]
    pub drops_failed: bool,
    #[doc(hidden)]
    pub lock_duration: Duration,
    locked_until: Instant,
    lock_token: u64,
    reason: String,
    /// Where the record came from.
    source: Arc<Source>,
}

/// The result of an acknowledgement. If a response is lost, the retry finds the lock gone. So the acknowledgement may
/// have taken effect even if the result is not `Applied`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Acknowledged {
    /// It is committed.
    Applied,
    /// The lock is gone, and the record will not be delivered again: it was accepted, or has failed and was not requeued.
    AlreadyFinished,
    /// The lock is gone, and the record is waiting or locked to another worker.
    LockLost,
}

impl Job {
    pub(super) fn all_of(response: wire::AcquireResponse, source: &Arc<Source>, sent: Instant) -> Vec<Job> {
        let wire::AcquireResponse { records, waited_ms, delivery_limit, dead_letter_topic, drops_failed, .. } =
            response;
        let locked_at = Instant::now().min(sent + Duration::from_millis(waited_ms.into()));
        let dead_letter_topic = (!dead_letter_topic.is_empty()).then(|| Arc::<str>::from(dead_letter_topic));
        let job = |acquired: wire::AcquiredRecord| {
            let (record, lock_duration) = (acquired.record?, Duration::from_millis(acquired.lock_ms.into()));
            Some(Job {
                partition: acquired.partition,
                offset: Offset(record.offset),
                key: record.key,
                value: record.value,
                headers: record.headers.into_iter().map(|header| (header.key, header.value)).collect(),
                timestamp: TimestampMs(record.time_ms.unwrap_or(record.log_time_ms)),
                delivery_count: acquired.delivery_count,
                delivery_limit,
                dead_letter_topic: dead_letter_topic.clone(),
                drops_failed,
                lock_duration,
                locked_until: locked_at + lock_duration,
                lock_token: acquired.lock_token,
                reason: String::new(),
                source: source.clone(),
            })
        };
        records.into_iter().filter_map(job).collect()
    }

    /// The least time until the lock expires.
    #[must_use]
    pub fn lock_remaining(&self) -> Duration {
        self.locked_until.saturating_duration_since(Instant::now())
    }

    /// Sets why the job failed, for a later [`Job::reject`] or [`Job::release`]. If the record fails then, its dead letter
    /// has the last KiB of this text in the header `__dlq.errors.reason`.
    pub fn set_reason(&mut self, reason: &str) {
        let first = reason.ceil_char_boundary(reason.len().saturating_sub(QUEUE_REASON_BYTES_MAX));
        reason[first..].clone_into(&mut self.reason);
    }

    /// A reason costs an entry, so it is sent only if the record fails.
    fn reason_for(&self, action: Action) -> &str {
        match action {
            Action::Reject => &self.reason,
            Action::Release if self.delivery_count >= self.delivery_limit => &self.reason,
            _ => "",
        }
    }

    /// Finishes the record.
    ///
    /// # Errors
    /// If the partition is deleted or stays unavailable, or the user lacks the permission.
    pub async fn accept(&self) -> Result<Acknowledged, ClientError> {
        self.acknowledge(Action::Accept).await
    }

    /// Makes the record available again. At the delivery limit, it fails instead.
    ///
    /// # Errors
    /// As [`Job::accept`].
    pub async fn release(&self) -> Result<Acknowledged, ClientError> {
        self.acknowledge(Action::Release).await
    }

    /// Fails the record: it goes to the group's dead-letter topic, or else stays in the queue until it is requeued.
    ///
    /// # Errors
    /// As [`Job::accept`].
    pub async fn reject(&self) -> Result<Acknowledged, ClientError> {
        self.acknowledge(Action::Reject).await
    }

    /// Makes the record available again, and does not count this delivery. For workers that shut down.
    ///
    /// # Errors
    /// As [`Job::accept`].
    pub async fn give_back(&self) -> Result<Acknowledged, ClientError> {
        self.acknowledge(Action::Return).await
    }

    /// Restarts the lock's duration.
    ///
    /// # Errors
    /// If the group forbids renewals. Otherwise as [`Job::accept`].
    pub async fn renew(&mut self) -> Result<Acknowledged, ClientError> {
        let sent = Instant::now();
        let response = self.send(Action::Renew).await?;
        self.lock_duration = Duration::from_millis(response.lock_ms.into());
        self.locked_until = sent + self.lock_duration;
        Ok(result_of(response))
    }

    #[doc(hidden)]
    pub async fn acknowledge(&self, action: Action) -> Result<Acknowledged, ClientError> {
        self.send(action).await.map(result_of)
    }

    async fn send(&self, action: Action) -> Result<wire::AcknowledgeResponse, ClientError> {
        let request = wire::AcknowledgeRequest {
            topic: self.source.topic.clone(),
            group: self.source.group.clone(),
            partition: self.partition,
            lock_token: self.lock_token,
            offsets: vec![self.offset.0],
            action: action.into(),
            reason: self.reason_for(action).to_owned(),
        };
        let call = |channel, request| async move { queues(channel).acknowledge(request).await };
        self.source.client.call(None, Repeat::Persistent, request, call).await
    }
}

fn result_of(response: wire::AcknowledgeResponse) -> Acknowledged {
    match (response.is_applied, response.is_finished) {
        (true, _) => Acknowledged::Applied,
        (false, true) => Acknowledged::AlreadyFinished,
        (false, false) => Acknowledged::LockLost,
    }
}
