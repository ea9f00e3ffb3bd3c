//! Counts the `SharedMap` entries that a run visits, to measure work without a real clock.

use std::cell::Cell;

thread_local! {
    static VISITS: Cell<u64> = const { Cell::new(0) };
}

/// An iterator gives an entry.
pub fn count() {
    VISITS.set(VISITS.get() + 1);
}

/// How often that has happened on this thread.
#[must_use]
pub fn so_far() -> u64 {
    VISITS.get()
}
