//! The token buckets of one node. The caller passes the time.
//!
//! A request may overdraw its bucket, so a batch of any size gets through. The excess is the debt of its stream or
//! connection, whose next request waits until it is repaid. All debts are repaid at the same speed (generalized processor
//! sharing), so a small debt never waits for a large one.
//!
//! Single calls and closed connections have one common debt. New callers may not overdraw while it lasts, so reconnecting
//! gains nothing.

use balsa_common::limits::QUOTA_BUCKETS_MAX;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A full bucket contains this many seconds of its quota.
const BURST_SECONDS: f64 = 1.0;
/// A debt this small delays nobody. A caller with small requests could otherwise send only one per pause.
const TOLERATED_SECONDS: f64 = 0.02;
/// New callers may not overdraw a bucket with more debt, or a client could avoid its quota by opening ever more streams.
const DEBT_SECONDS_MAX: f64 = 120.0;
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

/// One of the callers that share a bucket.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Debtor(u64);

impl Debtor {
    pub const COMMON: Debtor = Debtor(0);
}

pub(super) struct Bucket {
    bytes_per_second: f64,
    /// Invariant: zero while there are debts.
    saved: f64,
    /// The bytes repaid on each debt since there were none.
    repaid: f64,
    /// The value of `repaid` at which each debt ends.
    dues: BTreeMap<Debtor, f64>,
    /// The same in order. The bits of positive floats sort like their values.
    by_due: BTreeSet<(u64, Debtor)>,
    /// New callers that wait, and meanwhile pay for their request in advance.
    prepaying: BTreeSet<Debtor>,
    last_debtor: Debtor,
    updated: Instant,
}

impl Bucket {
    fn full(bytes_per_second: u64, now: Instant) -> Bucket {
        let bytes_per_second = bytes_per_second.max(1) as f64;
        Bucket {
            bytes_per_second,
            saved: bytes_per_second * BURST_SECONDS,
            repaid: 0.0,
            dues: BTreeMap::new(),
            by_due: BTreeSet::new(),
            prepaying: BTreeSet::new(),
            last_debtor: Debtor::COMMON,
            updated: now,
        }
    }

    fn earned_at(&self, now: Instant) -> f64 {
        now.saturating_duration_since(self.updated).as_secs_f64() * self.bytes_per_second
    }

    /// Divides `bytes` evenly among the debts, and saves the rest.
    fn earn(&mut self, mut bytes: f64) {
        while let Some(&(_, smallest)) = self.by_due.first() {
            let (owed, debts) = (self.owed(smallest), self.dues.len() as f64);
            if owed * debts > bytes {
                self.repaid += bytes / debts;
                return;
            }
            self.take_debt(smallest);
            self.repaid += owed;
            bytes -= owed * debts;
        }
        self.repaid = 0.0;
        self.saved = (self.saved + bytes).min(self.bytes_per_second * BURST_SECONDS);
    }

    fn owed(&self, debtor: Debtor) -> f64 {
        self.dues.get(&debtor).map_or(0.0, |due| (due - self.repaid).max(0.0))
    }

    /// Without the requests that have yet to proceed.
    fn overdrawn(&self) -> f64 {
        self.dues.keys().filter(|debtor| !self.prepaying.contains(debtor)).map(|debtor| self.owed(*debtor)).sum()
    }

    fn take_debt(&mut self, debtor: Debtor) -> f64 {
        let owed = self.owed(debtor);
        if let Some(due) = self.dues.remove(&debtor) {
            self.by_due.remove(&(due.to_bits(), debtor));
        }
        owed
    }

    fn add_debt(&mut self, debtor: Debtor, bytes: f64) {
        if bytes > 0.0 {
            let due = self.take_debt(debtor) + bytes + self.repaid;
            self.dues.insert(debtor, due);
            self.by_due.insert((due.to_bits(), debtor));
        }
    }

    fn is_needed(&self, now: Instant) -> bool {
        let is_full = self.saved + self.earned_at(now) - self.overdrawn() >= self.bytes_per_second * BURST_SECONDS;
        self.has_waiting_newcomers() || (!is_full && now < self.updated + UNUSED_MAX)
    }

    pub fn new_debtor(&mut self) -> Debtor {
        self.last_debtor.0 += 1;
        self.last_debtor
    }

    pub fn charge(&mut self, debtor: Debtor, bytes: usize) {
        let covered = self.saved.min(bytes as f64);
        self.saved -= covered;
        self.add_debt(debtor, bytes as f64 - covered);
    }

    fn is_within_quota(&self, debtor: Debtor) -> bool {
        self.owed(debtor) <= self.bytes_per_second * TOLERATED_SECONDS
    }

    /// Charges `bytes` unless `debtor` has to wait.
    pub fn try_charge(&mut self, debtor: Debtor, bytes: usize) -> bool {
        let is_allowed = self.is_within_quota(debtor);
        if is_allowed {
            self.charge(debtor, bytes);
        }
        is_allowed
    }

    /// Makes a caller's debt part of the common one.
    pub fn close(&mut self, debtor: Debtor) {
        let owed = self.take_debt(debtor);
        self.add_debt(Debtor::COMMON, owed);
    }

    /// Whether a new caller may overdraw.
    pub fn admits_newcomer(&self) -> bool {
        self.is_within_quota(Debtor::COMMON) && self.overdrawn() <= self.bytes_per_second * DEBT_SECONDS_MAX
    }

    pub fn has_waiting_newcomers(&self) -> bool {
        !self.prepaying.is_empty()
    }

    /// Charges the request of a new caller that has to wait.
    pub fn begin_prepaying(&mut self, bytes: usize) -> Debtor {
        let debtor = self.new_debtor();
        self.prepaying.insert(debtor);
        self.charge(debtor, bytes);
        debtor
    }

    pub fn is_repaid(&self, debtor: Debtor) -> bool {
        !self.dues.contains_key(&debtor)
    }

    /// The request proceeds. Its unpaid part is an ordinary debt from now on.
    pub fn end_prepaying(&mut self, debtor: Debtor) {
        self.prepaying.remove(&debtor);
    }

    /// Unless the request has proceeded, gives the others what it has paid of its `bytes`.
    pub fn cancel_prepaying(&mut self, debtor: Debtor, bytes: usize) {
        if self.prepaying.remove(&debtor) {
            let paid = bytes as f64 - self.take_debt(debtor);
            self.earn(paid.max(0.0));
        }
    }

    /// The time to repay a debt, if nobody is charged meanwhile.
    pub fn delay(&self, debtor: Debtor) -> Duration {
        let owed = self.owed(debtor);
        self.time_to_earn(self.dues.keys().map(|other| self.owed(*other).min(owed)).sum())
    }

    /// The same if no other debt ends earlier. This takes no time to compute.
    pub fn delay_max(&self, debtor: Debtor) -> Duration {
        self.time_to_earn(self.owed(debtor) * self.dues.len() as f64)
    }

    fn time_to_earn(&self, bytes: f64) -> Duration {
        Duration::from_secs_f64(bytes.max(0.0) / self.bytes_per_second)
    }

    pub fn response_bytes_max(&self) -> usize {
        self.saved.max(self.bytes_per_second * RESPONSE_SECONDS_MIN).ceil() as usize
    }
}

pub(super) struct SharedBucket {
    bucket: Mutex<Bucket>,
    /// New callers may overdraw in order of arrival, so that none starves.
    pub first_newcomer: tokio::sync::Mutex<()>,
}

impl SharedBucket {
    pub fn new(bytes_per_second: u64, now: Instant) -> Arc<SharedBucket> {
        let bucket = Mutex::new(Bucket::full(bytes_per_second, now));
        Arc::new(SharedBucket { bucket, first_newcomer: tokio::sync::Mutex::default() })
    }

    fn lock(&self) -> MutexGuard<'_, Bucket> {
        self.bucket.lock()
    }

    /// The bucket, refilled up to `now`.
    pub fn at(&self, now: Instant) -> MutexGuard<'_, Bucket> {
        let mut bucket = self.lock();
        let earned = bucket.earned_at(now);
        bucket.earn(earned);
        bucket.updated = bucket.updated.max(now);
        bucket
    }
}

#[derive(Default)]
pub(in crate::service) struct Buckets {
    by_key: BTreeMap<BucketKey, Arc<SharedBucket>>,
    swept: Option<Instant>,
}

impl Buckets {
    /// While there are too many buckets, new clients share one for each rate.
    pub(super) fn get(&mut self, mut key: BucketKey, now: Instant) -> Arc<SharedBucket> {
        if self.swept.is_none_or(|swept| now >= swept + SWEEP_INTERVAL) {
            self.by_key.retain(|_, bucket| bucket.lock().is_needed(now));
            self.swept = Some(now);
        }
        if self.by_key.len() >= QUOTA_BUCKETS_MAX && !self.by_key.contains_key(&key) {
            (key.user, key.client_id) = (None, None);
        }
        self.by_key.entry(key).or_insert_with_key(|key| SharedBucket::new(key.bytes_per_second, now)).clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const RATE: u64 = 1_000;

    fn key(client: usize) -> BucketKey {
        BucketKey { bytes_per_second: RATE, user: None, client_id: Some(client.to_string().into()) }
    }

    /// Its savings are spent.
    fn empty_bucket() -> (Arc<SharedBucket>, Instant) {
        let start = Instant::now();
        let bucket = SharedBucket::new(RATE, start);
        bucket.at(start).charge(Debtor::COMMON, RATE as usize);
        (bucket, start)
    }

    #[test]
    fn greedy_callers_get_equal_parts_of_the_rate_with_requests_of_any_size() {
        for sizes in [&[7][..], &[30_000], &[1, 30_000], &[1, 7, 1_000, 30_000]] {
            let (bucket, start) = empty_bucket();
            let mut callers = Vec::from_iter(sizes.iter().map(|size| (bucket.at(start).new_debtor(), *size, 0)));
            for hundredths in 0..=60_000 {
                for (debtor, size, sent) in &mut callers {
                    while bucket.at(start + SECOND * hundredths / 100).try_charge(*debtor, *size) {
                        *sent += *size;
                    }
                }
            }
            let fair = 600_000 / sizes.len();
            for (_, size, sent) in callers {
                assert!(
                    (fair - 1_000..=fair + 1_000 + size).contains(&sent),
                    "{sent} in requests of {size}: {sizes:?}"
                );
            }
        }
    }

    #[test]
    fn a_debt_delays_a_smaller_one_only_by_the_size_of_that() {
        let (bucket, start) = empty_bucket();
        let mut bucket = bucket.at(start);
        let [bulk, small] = [(); 2].map(|()| bucket.new_debtor());
        assert!(bucket.try_charge(bulk, 100_000) && bucket.admits_newcomer() && bucket.try_charge(small, 500));
        assert_eq!([bulk, small].map(|debtor| bucket.delay(debtor).as_millis()), [100_500, 1_000]);
    }

    #[test]
    fn neither_reconnecting_nor_ever_more_connections_avoid_the_quota() {
        for (closes, admitted) in [(true, 1), (false, 13)] {
            let (bucket, start) = empty_bucket();
            let connect = |_: &u32| {
                let mut bucket = bucket.at(start);
                let (debtor, is_admitted) = (bucket.new_debtor(), bucket.admits_newcomer());
                bucket.charge(debtor, 10_000);
                if closes {
                    bucket.close(debtor);
                }
                is_admitted
            };
            assert_eq!((0..100).take_while(connect).count(), admitted);
        }
    }

    #[test]
    fn a_new_caller_prepays_beside_the_common_debt_and_a_cancelled_one_costs_nothing() {
        let (bucket, start) = empty_bucket();
        bucket.at(start).charge(Debtor::COMMON, 10_000);
        let [small, huge] = [500, 1_000_000].map(|bytes| bucket.at(start).begin_prepaying(bytes));
        assert!(!bucket.at(start + SECOND).is_repaid(small));
        let mut bucket = bucket.at(start + 2 * SECOND);
        assert!(bucket.is_repaid(small) && !bucket.admits_newcomer());
        bucket.end_prepaying(small);
        bucket.cancel_prepaying(small, 500);
        bucket.cancel_prepaying(huge, 1_000_000);
        assert_eq!(bucket.delay(Debtor::COMMON).as_secs_f32(), 8.5);
        assert!(!bucket.has_waiting_newcomers());
    }

    #[test]
    fn a_request_that_only_waits_keeps_nobody_from_overdrawing() {
        let (bucket, start) = empty_bucket();
        let mut bucket = bucket.at(start);
        let huge = bucket.begin_prepaying(1_000_000);
        assert!(bucket.admits_newcomer());
        bucket.end_prepaying(huge);
        assert!(!bucket.admits_newcomer());
    }

    #[test]
    fn an_idle_client_saves_one_second_and_a_debt_belongs_to_one_client_and_rate() {
        let (mut buckets, start) = (Buckets::default(), Instant::now());
        let (shared, later) = (buckets.get(key(0), start), start + 60 * SECOND);
        let mut bucket = shared.at(later);
        assert_eq!(bucket.response_bytes_max(), 1_000);
        bucket.charge(Debtor::COMMON, 4_000);
        assert_eq!((bucket.delay(Debtor::COMMON), bucket.response_bytes_max()), (3 * SECOND, 100));
        drop(bucket);
        let keys = [key(0), key(1), BucketKey { bytes_per_second: 2_000, ..key(0) }];
        assert_eq!(keys.map(|key| buckets.get(key, later).at(later).admits_newcomer()), [false, true, true]);
    }

    #[test]
    fn too_many_clients_share_a_bucket_and_evict_no_debt() {
        let (mut buckets, start) = (Buckets::default(), Instant::now());
        let charge = |client: &usize| buckets.get(key(*client), start).at(start).try_charge(Debtor::COMMON, 5_000);
        assert_eq!((0..QUOTA_BUCKETS_MAX + 9).filter(charge).count(), QUOTA_BUCKETS_MAX + 1);
        assert_eq!(buckets.get(key(0), start + SECOND).at(start + SECOND).delay(Debtor::COMMON), 3 * SECOND);
        assert_eq!(buckets.by_key.len(), QUOTA_BUCKETS_MAX + 1);
        buckets.get(key(0), start + 5 * SECOND);
        assert_eq!(buckets.by_key.len(), 1, "full buckets are dropped");
    }
}
