//! Enforces client quotas. Each node counts alone.
//!
//! Only a [`Service::metered`] service is charged, and protocols create one only on the client port. Forwarded requests and
//! the node's own work are therefore free.
//!
//! Invariant: callers wait before they reserve memory for records, propose them or lock them. A write is charged when its
//! wait ends, and a read when its size is known.

mod buckets;

pub(super) use buckets::Buckets;

use super::Quotas;
use crate::service::{Cause, Service, ServiceError};
use balsa_common::metrics::Counter;
use balsa_state::catalog::QuotaKind;
use buckets::{Bucket, BucketKey, Waiters};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, PoisonError};
use std::time::Duration;
use tokio::time::{sleep, timeout, Instant};

const ANONYMOUS: &str = "ANONYMOUS";
const DEFAULT_CLIENT_ID: &str = "balsa";
/// Longer ids are cut, to bound a bucket's memory. No quota has a name of this length.
const CLIENT_ID_BYTES_MAX: usize = 1_024;
/// Shorter than the time after which clients take a node for stalled.
const BRIEF_WAIT: Duration = Duration::from_millis(500);
/// Small requests then proceed in groups, and share their commits.
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// A waiting request notices a changed quota after this time.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// A request among the waiters of a bucket. It may be cancelled at any time.
struct Waiting<'a> {
    waiters: Arc<Waiters>,
    bytes: usize,
    since: Instant,
    waited_ms: &'a Counter,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.waiters.bytes.fetch_sub(self.bytes, Relaxed);
        self.waited_ms.add(self.since.elapsed().as_millis() as u64);
    }
}

impl Service {
    /// The same service, subject to the quotas of its user and this client id.
    #[must_use]
    pub fn metered(self, client_id: Option<&str>) -> Service {
        let id = client_id.unwrap_or(DEFAULT_CLIENT_ID);
        let id = (0..=id.len().min(CLIENT_ID_BYTES_MAX)).rev().find_map(|len| id.get(..len));
        Service { client_id: id.map(Arc::from), ..self }
    }
}

impl Quotas<'_> {
    /// Whether any client has a quota.
    #[must_use]
    pub fn enforces_quotas(self) -> bool {
        self.router.catalog().has_quotas()
    }

    /// `None` if the caller has no such quota.
    fn with_bucket<T>(self, kind: QuotaKind, change: impl FnOnce(&mut Bucket) -> T) -> Option<T> {
        let key = self.bucket_key(kind)?;
        let mut buckets = self.state.quota_buckets[kind as usize].lock().unwrap_or_else(PoisonError::into_inner);
        Some(change(buckets.get(key, Instant::now())))
    }

    fn bucket_key(self, kind: QuotaKind) -> Option<BucketKey> {
        let client_id = self.service.client_id.as_ref().filter(|_| self.enforces_quotas())?;
        let user = self.service.access().user().unwrap_or_else(|| ANONYMOUS.into());
        let quota = self.router.catalog().quota(kind, &user, client_id)?;
        Some(BucketKey {
            bytes_per_second: quota.bytes_per_second,
            user: quota.per_user.then_some(user),
            client_id: quota.per_client.then(|| client_id.clone()),
        })
    }

    /// Charges `bytes` and returns true, unless the caller has to wait.
    #[must_use]
    pub fn try_quota(self, kind: QuotaKind, bytes: usize) -> bool {
        self.with_bucket(kind, |bucket| !bucket.has_waiters() && bucket.try_charge(bytes)).unwrap_or(true)
    }

    /// Waits until the caller is within its quota, and charges `bytes`. A cancelled call charges nothing.
    pub async fn await_quota(self, kind: QuotaKind, bytes: usize) {
        if !self.try_quota(kind, bytes) {
            Box::pin(self.queue_for_quota(kind, bytes)).await;
        }
    }

    /// The same for a client that expects a response soon.
    ///
    /// # Errors
    /// `Overloaded` if the caller is still over its quota after half a second.
    pub async fn await_quota_briefly(self, kind: QuotaKind, bytes: usize) -> Result<(), ServiceError> {
        if self.try_quota(kind, bytes) {
            return Ok(());
        }
        Box::pin(timeout(BRIEF_WAIT, self.queue_for_quota(kind, bytes))).await.map_err(|_| self.over_quota(kind))
    }

    async fn queue_for_quota(self, kind: QuotaKind, bytes: usize) {
        let Some(waiters) = self.with_bucket(kind, |bucket| bucket.waiters.clone()) else { return };
        let counts = &self.service.metrics().throttled[kind as usize];
        counts.waits.add(1);
        waiters.bytes.fetch_add(bytes, Relaxed);
        let waiting = Waiting { waiters, bytes, since: Instant::now(), waited_ms: &counts.waited_ms };
        let _first = waiting.waiters.first.lock().await;
        let delay = || self.with_bucket(kind, |bucket| (!bucket.try_charge(bytes)).then(|| bucket.delay(0)));
        while let Some(Some(delay)) = delay() {
            tokio::select! {
                biased;
                () = self.service.stopped() => return,
                () = sleep(delay.clamp(PAUSE_MIN, PAUSE_MAX)) => {}
            }
        }
    }

    /// The error for a request that cannot wait any longer.
    #[must_use]
    pub fn over_quota(self, kind: QuotaKind) -> ServiceError {
        let (id, name) = (self.service.client_id.as_deref().unwrap_or_default(), ["produce", "consume"][kind as usize]);
        Cause::Overloaded(format!("client id `{id:.100}` is over its {name} quota (see `balsa quota list`)")).into()
    }

    /// How long the caller's next request would wait.
    #[must_use]
    pub fn quota_delay(self, kind: QuotaKind) -> Duration {
        self.with_bucket(kind, |bucket| bucket.delay(bucket.waiters.bytes.load(Relaxed))).unwrap_or_default()
    }

    /// Lowers the size of a read, so that a large response is not followed by a long silence.
    #[must_use]
    pub fn limit_to_quota(self, bytes_max: usize) -> usize {
        self.with_bucket(QuotaKind::Consume, |bucket| bucket.response_bytes_max().min(bytes_max)).unwrap_or(bytes_max)
    }

    /// Charges the parts of a response. Without a quota, their sizes are not computed.
    pub fn charge_consumed(self, sizes: impl Iterator<Item = usize>) {
        if self.bucket_key(QuotaKind::Consume).is_some() {
            let bytes = sizes.sum();
            self.with_bucket(QuotaKind::Consume, |bucket| bucket.charge(bytes));
        }
    }
}
