//! Makes one caller wait for its part of a bucket. `buckets` has the arithmetic.

use super::buckets::{Bucket, Debtor, SharedBucket};
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, Instant};

/// Small requests then proceed in groups, and share their commits.
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// A waiting request notices a changed quota, or that others have left, after this time.
pub(super) const PAUSE_MAX: Duration = Duration::from_millis(100);

/// The part of a quota that one stream or connection gets. It serves one request at a time.
#[derive(Default)]
pub struct QuotaShare(Mutex<Option<Account>>);

/// A caller that was admitted, and waits only for its own debt from then on.
struct Account {
    bucket: Arc<SharedBucket>,
    debtor: Debtor,
}

impl Drop for Account {
    fn drop(&mut self) {
        self.bucket.at(Instant::now()).close(self.debtor);
    }
}

/// The request of a new caller while it waits. It may be cancelled at any time.
struct Prepayment<'a> {
    bucket: &'a SharedBucket,
    debtor: Debtor,
    bytes: usize,
}

impl Drop for Prepayment<'_> {
    fn drop(&mut self) {
        self.bucket.at(Instant::now()).cancel_prepaying(self.debtor, self.bytes);
    }
}

impl QuotaShare {
    fn account(&self) -> MutexGuard<'_, Option<Account>> {
        self.0.lock()
    }

    /// `None` if the caller is new to this bucket.
    pub(super) fn debtor_in(&self, bucket: &Arc<SharedBucket>) -> Option<Debtor> {
        self.account().as_ref().filter(|account| Arc::ptr_eq(&account.bucket, bucket)).map(|account| account.debtor)
    }

    fn open(&self, bucket: &Arc<SharedBucket>, debtor: Debtor) {
        *self.account() = Some(Account { bucket: bucket.clone(), debtor });
    }

    /// Charges `bytes` and returns true, unless the caller has to wait.
    pub(super) fn try_charge(&self, shared: &Arc<SharedBucket>, bytes: usize) -> bool {
        if let Some(debtor) = self.debtor_in(shared) {
            return shared.at(Instant::now()).try_charge(debtor, bytes);
        }
        let mut bucket = shared.at(Instant::now());
        if bucket.has_waiting_newcomers() || !bucket.admits_newcomer() {
            return false;
        }
        let debtor = bucket.new_debtor();
        bucket.charge(debtor, bytes);
        drop(bucket);
        self.open(shared, debtor);
        true
    }

    /// Waits, and charges `bytes`. A cancelled call charges nothing.
    pub(super) async fn charge(&self, shared: &Arc<SharedBucket>, bytes: usize) {
        if let Some(debtor) = self.debtor_in(shared) {
            return until(shared, debtor, |bucket| bucket.try_charge(debtor, bytes)).await;
        }
        let debtor = shared.at(Instant::now()).begin_prepaying(bytes);
        let _prepayment = Prepayment { bucket: shared, debtor, bytes };
        let admitted = async {
            let _first = shared.first_newcomer.lock().await;
            until(shared, Debtor::COMMON, |bucket| bucket.admits_newcomer()).await;
        };
        tokio::select! {
            biased;
            () = admitted => self.open(shared, debtor),
            // This opens no account, or one byte would buy the right to overdraw. A read has no size yet, and cannot prepay.
            () = until(shared, debtor, |bucket| bucket.is_repaid(debtor)), if bytes > 0 => {}
        }
        shared.at(Instant::now()).end_prepaying(debtor);
    }
}

/// Waits for a condition that depends on the debt of `debtor`.
async fn until(shared: &SharedBucket, debtor: Debtor, holds: impl Fn(&mut Bucket) -> bool) {
    let pause = || {
        let mut bucket = shared.at(Instant::now());
        (!holds(&mut bucket)).then(|| bucket.delay_max(debtor).clamp(PAUSE_MIN, PAUSE_MAX))
    };
    while let Some(pause) = pause() {
        sleep(pause).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    const RATE: usize = 1_000;
    /// It outlasts any test.
    const BULK: usize = 1_000_000 * RATE;

    #[tokio::test]
    async fn a_small_request_passes_a_bulk_stream_and_earns_no_overdraft_by_that() {
        let bucket = SharedBucket::new(RATE as u64, Instant::now());
        let (bulk, small) = (QuotaShare::default(), QuotaShare::default());
        assert!(bulk.try_charge(&bucket, BULK));
        let mut next_batch = bulk.charge(&bucket, BULK).boxed();
        assert!((&mut next_batch).now_or_never().is_none());
        tokio::select! {
            biased;
            () = next_batch => panic!("the stream is over its quota"),
            () = small.charge(&bucket, 1) => {}
        }
        assert!(!small.try_charge(&bucket, BULK));
        drop(bulk);
        assert!(small.charge(&bucket, 0).now_or_never().is_none(), "a read waits for the common debt");
        assert!(!bucket.at(Instant::now()).has_waiting_newcomers());
    }

    #[tokio::test]
    async fn a_large_request_of_a_new_caller_proceeds_once_the_common_debt_is_repaid() {
        let bucket = SharedBucket::new(RATE as u64, Instant::now());
        assert!(QuotaShare::default().try_charge(&bucket, RATE + RATE / 20));
        let large = QuotaShare::default();
        large.charge(&bucket, BULK).await;
        assert!(large.debtor_in(&bucket).is_some() && !large.try_charge(&bucket, 1));
    }
}
