//! Switches for planted bugs and counters for marked branches. Only the simulator's build (`--cfg planted`) has them.
//!
//! A *planted bug* is a small, named defect that the simulator must find; at most one is enabled per run. A *marked
//! branch* is a rare but important branch whose executions the simulator counts. Both are defined in
//! `simulation/probes/`, and that build patches them into the code. `simulation/plants.rs` describes the bugs.

#[path = "../../simulation/probes/links.rs"]
pub mod links;
#[path = "../../simulation/probes/sleep.rs"]
pub mod sleep;
#[path = "../../simulation/probes/visits.rs"]
pub mod visits;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

/// Whether the planted bug of this name is switched on.
#[macro_export]
macro_rules! planted {
    ($name:literal) => {
        $crate::probe::is_planted(const { $crate::probe::hash($name) })
    };
}

/// Marks a branch whose being taken the simulator counts.
#[macro_export]
macro_rules! reached {
    ($name:literal) => {
        $crate::probe::count_reached($name)
    };
}

static PLANTED: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static REACHED: RefCell<BTreeMap<&'static str, u64>> = const { RefCell::new(BTreeMap::new()) };
}

/// Names a bug in one word (FNV-1a).
#[must_use]
pub const fn hash(name: &str) -> u64 {
    let (bytes, mut hash, mut at) = (name.as_bytes(), 0xcbf2_9ce4_8422_2325, 0);
    while at < bytes.len() {
        hash = (hash ^ bytes[at] as u64).wrapping_mul(0x0000_0100_0000_01b3);
        at += 1;
    }
    hash
}

/// Whether it is switched on.
#[must_use]
pub fn is_planted(name: u64) -> bool {
    PLANTED.load(Ordering::Relaxed) == name
}

/// Switches one bug on, or all off, for the whole process. Only while no run is under way.
pub fn plant(name: Option<&str>) {
    PLANTED.store(name.map_or(0, hash), Ordering::Relaxed);
}

/// Counts a branch as taken, on this thread: a simulated run has one to itself.
pub fn count_reached(name: &'static str) {
    REACHED.with_borrow_mut(|reached| *reached.entry(name).or_default() += 1);
}

/// How often each marked branch was taken on this thread since last asked.
pub fn take_reached() -> BTreeMap<&'static str, u64> {
    REACHED.take()
}
