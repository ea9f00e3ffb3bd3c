//! The token buckets of one node. The caller passes the time.
//!
//! A request may overdraw its bucket, so a batch of any size gets through. The next request waits until the debt is paid.

use balsa_common::limits::QUOTA_BUCKETS_MAX;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicUsize;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A full bucket contains this many seconds of its quota.
const BURST_SECONDS: f64 = 1.0;
/// The size of a response from an empty bucket, in seconds of its quota.
const RESPONSE_SECONDS_MIN: f64 = 0.1;
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// An unused bucket is dropped even if it is in debt, because its quota may have been deleted.
const UNUSED_MAX: Duration = Duration::from_secs(60 * 60);

/// The rate is part of the key, so a changed quota starts without the debts of the old one.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BucketKey {
    pub bytes_per_second: u64,
    pub user: Option<Arc<str>>,
    pub client_id: Option<Arc<str>>,
}

/// The requests that wait for one bucket. They proceed in order of arrival, so no connection starves.
#[derive(Default)]
pub(super) struct Waiters {
    pub first: tokio::sync::Mutex<()>,
    pub bytes: AtomicUsize,
}

pub(super) struct Bucket {
    bytes_per_second: f64,
    /// In bytes. A debt is negative.
    balance: f64,
    updated: Instant,
    pub waiters: Arc<Waiters>,
}

impl Bucket {
    fn capacity(&self) -> f64 {
        self.bytes_per_second * BURST_SECONDS
    }

    fn balance_at(&self, now: Instant) -> f64 {
        let earned = now.saturating_duration_since(self.updated).as_secs_f64() * self.bytes_per_second;
        (self.balance + earned).min(self.capacity())
    }

    fn is_needed(&self, now: Instant) -> bool {
        self.has_waiters() || (self.balance_at(now) < self.capacity() && now < self.updated + UNUSED_MAX)
    }

    pub(crate) fn has_waiters(&self) -> bool {
        Arc::strong_count(&self.waiters) > 1
    }

    /// The time to pay the debt and `bytes` more.
    pub fn delay(&self, bytes: usize) -> Duration {
        Duration::from_secs_f64((bytes as f64 - self.balance).max(0.0) / self.bytes_per_second)
    }

    pub fn charge(&mut self, bytes: usize) {
        self.balance -= bytes as f64;
    }

    /// Charges `bytes` unless the bucket is in debt.
    pub(crate) fn try_charge(&mut self, bytes: usize) -> bool {
        let is_allowed = self.balance >= 0.0;
        if is_allowed {
            self.charge(bytes);
        }
        is_allowed
    }

    pub(crate) fn response_bytes_max(&self) -> usize {
        self.balance.max(self.bytes_per_second * RESPONSE_SECONDS_MIN).ceil() as usize
    }
}

#[derive(Default)]
pub(in crate::service) struct Buckets {
    by_key: BTreeMap<BucketKey, Bucket>,
    swept: Option<Instant>,
}

impl Buckets {
    /// The bucket, refilled up to `now`. While there are too many, new clients share one for each rate.
    pub(super) fn get(&mut self, mut key: BucketKey, now: Instant) -> &mut Bucket {
        if self.swept.is_none_or(|swept| now >= swept + SWEEP_INTERVAL) {
            self.by_key.retain(|_, bucket| bucket.is_needed(now));
            self.swept = Some(now);
        }
        if self.by_key.len() >= QUOTA_BUCKETS_MAX && !self.by_key.contains_key(&key) {
            (key.user, key.client_id) = (None, None);
        }
        let bytes_per_second = key.bytes_per_second.max(1) as f64;
        let full = || Bucket { bytes_per_second, balance: f64::INFINITY, updated: now, waiters: Arc::default() };
        let bucket = self.by_key.entry(key).or_insert_with(full);
        (bucket.balance, bucket.updated) = (bucket.balance_at(now), now);
        bucket
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn key(client: usize) -> BucketKey {
        BucketKey { bytes_per_second: 1_000, user: None, client_id: Some(client.to_string().into()) }
    }

    #[test]
    fn a_greedy_client_gets_its_rate_with_requests_of_any_size() {
        for size in [7, 1_000, 30_000] {
            let (mut buckets, start, mut sent) = (Buckets::default(), Instant::now(), 0);
            for tenths in 0..=1_000 {
                while buckets.get(key(0), start + SECOND * tenths / 10).try_charge(size) {
                    sent += size;
                }
            }
            assert!((101_000..=101_000 + size).contains(&sent), "{sent} bytes in requests of {size}");
        }
    }

    #[test]
    fn an_idle_client_saves_one_second_and_a_debt_belongs_to_one_client_and_rate() {
        let (mut buckets, start) = (Buckets::default(), Instant::now());
        let _waiting = buckets.get(key(0), start).waiters.clone();
        let later = start + 60 * SECOND;
        let bucket = buckets.get(key(0), later);
        assert_eq!(bucket.response_bytes_max(), 1_000);
        bucket.charge(4_000);
        assert_eq!([0, 2_000].map(|more| bucket.delay(more)), [3 * SECOND, 5 * SECOND]);
        assert_eq!(bucket.response_bytes_max(), 100);
        assert!(buckets.get(key(1), later).try_charge(1));
        assert!(buckets.get(BucketKey { bytes_per_second: 2_000, ..key(0) }, later).try_charge(1));
    }

    #[test]
    fn too_many_clients_share_a_bucket_and_evict_no_debt() {
        let (mut buckets, start) = (Buckets::default(), Instant::now());
        let allowed = (0..QUOTA_BUCKETS_MAX + 9).filter(|client| buckets.get(key(*client), start).try_charge(5_000));
        assert_eq!(allowed.count(), QUOTA_BUCKETS_MAX + 1);
        assert_eq!(buckets.get(key(0), start + SECOND).delay(0), 3 * SECOND);
        assert_eq!(buckets.by_key.len(), QUOTA_BUCKETS_MAX + 1);
        buckets.get(key(0), start + 5 * SECOND);
        assert_eq!(buckets.by_key.len(), 1, "full buckets are dropped");
    }
}
