//! Enforces client quotas. Each node counts alone.
//!
//! Only a [`Service::metered`] service is charged, and protocols create one only on the client port. Forwarded requests and
//! the node's own work are therefore free.
//!
//! Invariant: callers wait before they reserve memory for records, propose them or lock them. A write is charged when its
//! wait ends, and a read when its size is known.

mod buckets;
mod share;

pub(super) use buckets::Buckets;
pub use share::QuotaShare;

use super::Quotas;
use crate::service::{Cause, Service, ServiceError};
use balsa_common::metrics::Counter;
use balsa_state::catalog::QuotaKind;
use buckets::{BucketKey, Debtor, SharedBucket};
use share::PAUSE_MAX;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout, Instant};

const ANONYMOUS: &str = "ANONYMOUS";
const DEFAULT_CLIENT_ID: &str = "balsa";
/// Longer ids are cut, to bound a bucket's memory. No quota has a name of this length.
const CLIENT_ID_BYTES_MAX: usize = 1_024;
/// Shorter than the time after which clients take a node for stalled.
const BRIEF_WAIT: Duration = Duration::from_millis(500);

/// Counts the time of a wait, even if it is cancelled.
struct Waiting<'a> {
    since: Instant,
    waited_ms: &'a Counter,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.waited_ms.add(self.since.elapsed().as_millis() as u64);
    }
}

/// What a caller's quotas depend on, beside its user.
pub(in crate::service) struct Meter {
    client_id: Arc<str>,
    reads: Arc<QuotaShare>,
}

impl Service {
    /// The same service, subject to the quotas of its user and this client id. Its reads have a debt of their own while it
    /// lives, so a stream delays nobody else.
    #[must_use]
    pub fn metered(self, client_id: Option<&str>) -> Service {
        self.metered_with(client_id, Arc::default())
    }

    /// The same for one request of a connection, whose reads all have one debt.
    #[must_use]
    pub fn metered_with(self, client_id: Option<&str>, reads: Arc<QuotaShare>) -> Service {
        let id = client_id.unwrap_or(DEFAULT_CLIENT_ID);
        let client_id = id[..id.floor_char_boundary(CLIENT_ID_BYTES_MAX)].into();
        Service { meter: Some(Arc::new(Meter { client_id, reads })), ..self }
    }
}

impl Quotas<'_> {
    /// Whether any client has a quota.
    #[must_use]
    pub fn enforces_quotas(self) -> bool {
        self.router.catalog().has_quotas()
    }

    /// `None` if the caller has no such quota.
    fn bucket(self, kind: QuotaKind) -> Option<Arc<SharedBucket>> {
        let key = self.bucket_key(kind)?;
        let mut buckets = self.state.quota_buckets[kind as usize].lock();
        Some(buckets.get(key, Instant::now()))
    }

    fn bucket_key(self, kind: QuotaKind) -> Option<BucketKey> {
        let client_id = &self.service.meter.as_ref().filter(|_| self.enforces_quotas())?.client_id;
        let user = self.service.access().user().unwrap_or_else(|| ANONYMOUS.into());
        let quota = self.router.catalog().quota(kind, &user, client_id)?;
        Some(BucketKey {
            bytes_per_second: quota.bytes_per_second,
            user: quota.per_user.then_some(user),
            client_id: quota.per_client.then(|| client_id.clone()),
        })
    }

    /// Charges a stream or connection for `bytes` that it produces, and returns true, unless it has to wait.
    #[must_use]
    pub fn try_share(self, share: &QuotaShare, bytes: usize) -> bool {
        self.bucket(QuotaKind::Produce).is_none_or(|bucket| share.try_charge(&bucket, bytes))
    }

    /// Waits until a stream or connection is within its share, and charges `bytes`. A cancelled call charges nothing.
    pub async fn await_share(self, share: &QuotaShare, bytes: usize) {
        if !self.try_share(share, bytes) {
            Box::pin(self.queue_for_quota(QuotaKind::Produce, share, bytes)).await;
        }
    }

    /// How long the next request of a stream or connection would wait for its earlier ones.
    #[must_use]
    pub fn share_delay(self, share: &QuotaShare) -> Duration {
        let Some(bucket) = self.bucket(QuotaKind::Produce) else { return Duration::ZERO };
        share.debtor_in(&bucket).map_or(Duration::ZERO, |debtor| bucket.at(Instant::now()).delay(debtor))
    }

    /// Each single write is a new caller.
    fn share_of_call(self, kind: QuotaKind) -> Arc<QuotaShare> {
        let meter = self.service.meter.as_ref().filter(|_| kind == QuotaKind::Consume);
        meter.map(|meter| meter.reads.clone()).unwrap_or_default()
    }

    /// The bucket of the caller's reads, and its debtor there.
    fn reader(self) -> Option<(Arc<SharedBucket>, Debtor)> {
        let bucket = self.bucket(QuotaKind::Consume)?;
        let debtor = self.share_of_call(QuotaKind::Consume).debtor_in(&bucket).unwrap_or(Debtor::COMMON);
        Some((bucket, debtor))
    }

    /// [`Quotas::try_share`] for a single call.
    #[must_use]
    pub fn try_quota(self, kind: QuotaKind, bytes: usize) -> bool {
        self.bucket(kind).is_none_or(|bucket| self.share_of_call(kind).try_charge(&bucket, bytes))
    }

    /// [`Quotas::await_share`] for a single call. A read passes zero bytes.
    pub async fn await_quota(self, kind: QuotaKind, bytes: usize) {
        if !self.try_quota(kind, bytes) {
            Box::pin(self.queue_for_quota(kind, &self.share_of_call(kind), bytes)).await;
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
        let share = self.share_of_call(kind);
        let waited = Box::pin(timeout(BRIEF_WAIT, self.queue_for_quota(kind, &share, bytes))).await;
        waited.map_err(|_| self.over_quota(kind))
    }

    async fn queue_for_quota(self, kind: QuotaKind, share: &QuotaShare, bytes: usize) {
        let counts = &self.service.metrics().throttled[kind as usize];
        counts.waits.add(1);
        let _waiting = Waiting { since: Instant::now(), waited_ms: &counts.waited_ms };
        while let Some(bucket) = self.bucket(kind) {
            let quota_changed = async {
                while self.bucket(kind).is_some_and(|current| Arc::ptr_eq(&current, &bucket)) {
                    sleep(PAUSE_MAX).await;
                }
            };
            tokio::select! {
                biased;
                () = self.service.stopped() => return,
                () = share.charge(&bucket, bytes) => return,
                () = quota_changed => {}
            }
        }
    }

    /// The error for a request that cannot wait any longer.
    #[must_use]
    pub fn over_quota(self, kind: QuotaKind) -> ServiceError {
        let (id, name) =
            (self.service.meter.as_ref().map_or("", |meter| &meter.client_id), ["produce", "consume"][kind as usize]);
        Cause::Overloaded(format!("client id `{id:.100}` is over its {name} quota (see `balsa quota list`)")).into()
    }

    /// How long the caller's next read would wait.
    #[must_use]
    pub fn read_delay(self) -> Duration {
        self.reader().map_or(Duration::ZERO, |(bucket, debtor)| bucket.at(Instant::now()).delay(debtor))
    }

    /// Lowers the size of a read, so that a large response is not followed by a long silence.
    #[must_use]
    pub fn limit_to_quota(self, bytes_max: usize) -> usize {
        let bucket = self.bucket(QuotaKind::Consume);
        bucket.map_or(bytes_max, |bucket| bucket.at(Instant::now()).response_bytes_max().min(bytes_max))
    }

    /// Charges the parts of a response. Without a quota, their sizes are not computed.
    pub fn charge_consumed(self, sizes: impl Iterator<Item = usize>) {
        if let Some((bucket, debtor)) = self.reader() {
            let bytes = sizes.sum();
            bucket.at(Instant::now()).charge(debtor, bytes);
        }
    }
}
