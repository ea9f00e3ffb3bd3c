//! The faults that `balsa fault` injects into a node's disk and responses. `net::isolation` has those of its links.
//!
//! Only a child of `balsa up` sets them: no request or setting leads here.

use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// Claims one of the responses that the cluster is to lose. False once none is left.
pub type Claim = Box<dyn Fn() -> bool + Send>;

static SYNC_DELAY_MS: AtomicU64 = AtomicU64::new(0);
static HAS_CLAIM: AtomicBool = AtomicBool::new(false);
static CLAIM: Mutex<Option<Claim>> = Mutex::new(None);

pub fn set_sync_delay_ms(ms: u64) {
    SYNC_DELAY_MS.store(ms, Ordering::Relaxed);
}

/// What each sync of a file takes in addition.
#[must_use]
pub fn sync_delay() -> Duration {
    Duration::from_millis(SYNC_DELAY_MS.load(Ordering::Relaxed))
}

/// Loses responses until `claim` returns false.
pub fn lose_responses(claim: Claim) {
    let mut current = CLAIM.lock();
    *current = Some(claim);
    HAS_CLAIM.store(true, Ordering::SeqCst);
}

/// Whether [`takes_response`] may return true.
#[must_use]
pub fn is_losing_responses() -> bool {
    HAS_CLAIM.load(Ordering::SeqCst)
}

/// Call this once a client's write has committed. If it returns true, close the connection instead of responding.
#[must_use]
pub fn takes_response() -> bool {
    if !is_losing_responses() {
        return false;
    }
    let mut current = CLAIM.lock();
    *current = current.take().filter(|claim| claim());
    HAS_CLAIM.store(current.is_some(), Ordering::SeqCst);
    current.is_some()
}
