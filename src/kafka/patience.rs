//! Limits the waits of a Produce request before its batches are proposed: for its quota, for memory, and for earlier requests.
//!
//! A client whose request times out reconnects and sends it again. Without idempotence, both copies would be appended. So a
//! request is refused with a retriable error before its timeout. It is dropped if its client goes while it waits for its quota
//! or for memory.
//!
//! With `acks=0` nothing is sent again, and a client may close its connection after its last request. Such a request
//! waits without a limit, like those of other kinds.

use super::apis;
use super::codec::{Field, Malformed, Reader};
use super::connection::{to_io, Caller, Header, BODY_TIMEOUT};
use super::inbox::Inbox;
use super::parts::HEAD_BYTES;
use super::produce::NO_ACKS;
use balsa_server::service::{Cause, Service, ServiceError, Traffic};
use balsa_state::catalog::QuotaKind;
use bytes::Bytes;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncRead;
use tokio::time::{timeout, Instant};

pub(super) const TOO_LATE: &str = "the request has waited for most of its timeout";

/// The fields before the first topic fit into this, unless the client has very long ids.
const SHORT_HEAD_BYTES: usize = 256;
/// Kafka's `request.timeout.ms`, for a request without a timeout.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);
/// librdkafka gives up after `socket.timeout.ms`, whatever its request says.
const TIMEOUT_MAX: Duration = Duration::from_secs(60);
/// Some clients ask for a tiny timeout, and wait far longer. A request that is charged also gets this time to be proposed.
const WAIT_MIN: Duration = Duration::from_secs(1);

/// A third of the timeout is left for the commit and the response.
fn wait_max(timeout_ms: i32) -> Duration {
    let timeout = if timeout_ms > 0 { Duration::from_millis(timeout_ms as u64) } else { TIMEOUT_DEFAULT };
    (timeout.min(TIMEOUT_MAX) * 2 / 3).max(WAIT_MIN)
}

/// The timeout with which another node stops waiting at `deadline`.
pub(super) fn timeout_ms_until(deadline: Option<Instant>) -> i32 {
    let left = deadline.map_or(TIMEOUT_MAX, |deadline| deadline.saturating_duration_since(Instant::now()) * 3 / 2);
    left.as_millis().max(1) as i32
}

/// Cancels a submission that still waits at the deadline. It then has no effect.
pub(super) async fn before<T>(
    deadline: Option<Instant>,
    submission: impl Future<Output = Result<T, ServiceError>>,
) -> Result<T, ServiceError> {
    let Some(deadline) = deadline else { return submission.await };
    let submitted = timeout(deadline.saturating_duration_since(Instant::now()), submission).await;
    submitted.unwrap_or_else(|_| Err(Cause::Overloaded(TOO_LATE.into()).into()))
}

/// The waits of one request. They return `None` if the client has gone, and an error text if the request is refused.
#[derive(Default)]
pub(super) struct Patience {
    /// On the clock of the inbox.
    deadline: Option<Duration>,
    /// Set for a Produce in a cluster with quotas.
    quota: Option<(Service, Arc<Caller>)>,
    refusal: Option<String>,
    is_produce: bool,
}

impl<S: AsyncRead + Unpin> Inbox<S> {
    /// Looks at the beginning of the next request, which has `len` bytes.
    pub async fn patience_of_next(&mut self, len: usize, caller: &Arc<Caller>) -> io::Result<Patience> {
        let sent = self.sent();
        let head = timeout(BODY_TIMEOUT, self.peek(len.min(SHORT_HEAD_BYTES))).await??;
        if !head.starts_with(&apis::PRODUCE.to_be_bytes()) {
            return Ok(Patience::default());
        }
        let mut fields = read_head(head, caller);
        if fields.is_err() {
            fields = read_head(timeout(BODY_TIMEOUT, self.peek(len.min(HEAD_BYTES))).await??, caller);
        }
        let (header, acks, timeout_ms) = match fields {
            Ok(Some(fields)) => fields,
            // A padded header must not hide a request from its quota.
            Err(malformed) if len > HEAD_BYTES => return Err(to_io(malformed)),
            // The connection closes when the request is parsed in full.
            Ok(None) | Err(_) => return Ok(Patience::default()),
        };
        let deadline = (acks != NO_ACKS).then(|| sent + wait_max(timeout_ms));
        // Requests that were sent before a refusal must not overtake the retry.
        let refusal = self.refusal.as_ref().filter(|(at, _)| deadline.is_some() && sent < *at);
        Ok(Patience {
            deadline,
            is_produce: true,
            quota: header.metered().map(|service| (service, caller.clone())),
            refusal: refusal.map(|(_, text)| text.clone()),
        })
    }
}

/// The header, `acks` and the timeout of a Produce. `None` if its version is not supported.
fn read_head(mut head: Bytes, caller: &Arc<Caller>) -> Result<Option<(Header, i16, i32)>, Malformed> {
    let Ok(header) = Header::read(&mut head, caller)? else { return Ok(None) };
    let mut fields = Reader::new(head, header.version, header.api.is_flexible(header.version));
    if header.version >= 3 {
        let _transactional_id = Option::<String>::read(&mut fields)?;
    }
    Ok(Some((header, i16::read(&mut fields)?, i32::read(&mut fields)?)))
}

impl Patience {
    pub fn traffic(&self) -> Traffic {
        if self.is_produce {
            Traffic::Records
        } else {
            Traffic::Coordination
        }
    }

    /// Waits until the connection is within its quota, and charges `len` bytes.
    pub async fn await_quota<S: AsyncRead + Unpin>(
        &mut self,
        inbox: &mut Inbox<S>,
        len: usize,
    ) -> Option<Result<(), String>> {
        let Some((service, caller)) = self.quota.take() else { return Some(Ok(())) };
        let quotas = service.quotas();
        let why = || quotas.over_quota(QuotaKind::Produce).to_string();
        self.wait_or(inbox, quotas.await_share(&caller.share, len), why).await
    }

    /// Once this has refused the request, it refuses without waiting.
    pub async fn wait<S: AsyncRead + Unpin, T>(
        &mut self,
        inbox: &mut Inbox<S>,
        wait: impl Future<Output = T>,
    ) -> Option<Result<T, String>> {
        self.wait_or(inbox, wait, || TOO_LATE.to_owned()).await
    }

    async fn wait_or<S: AsyncRead + Unpin, T>(
        &mut self,
        inbox: &mut Inbox<S>,
        wait: impl Future<Output = T>,
        why: impl FnOnce() -> String,
    ) -> Option<Result<T, String>> {
        let Some(deadline) = self.deadline else { return Some(Ok(inbox.during(wait).await)) };
        if let Some(refusal) = &self.refusal {
            return Some(Err(refusal.clone()));
        }
        if let Some(left) = deadline.checked_sub(inbox.now()) {
            if let Ok(result) = inbox.unless_gone(timeout(left, wait)).await? {
                self.deadline = Some(deadline.max(inbox.now() + WAIT_MIN));
                return Some(Ok(result));
            }
        }
        let refusal = self.refusal.insert(why());
        inbox.refusal = Some((inbox.now(), refusal.clone()));
        Some(Err(refusal.clone()))
    }

    pub fn deadline_to_submit<S: AsyncRead + Unpin>(&self, inbox: &Inbox<S>) -> Option<Instant> {
        self.deadline.map(|deadline| Instant::now() + deadline.saturating_sub(inbox.now()))
    }
}
