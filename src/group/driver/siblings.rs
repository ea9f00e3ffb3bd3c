//! The state that the loops of one driver share.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::Arc;

/// One loop's place among all.
pub(super) struct Siblings {
    pub place: usize,
    /// Whether a sync that each loop waits for is slow.
    slow: Arc<[AtomicBool]>,
    /// Whether one of them has what is left of a trimmed segment copied: one copy at a time, for all share the disk's
    /// room.
    copying: Arc<AtomicBool>,
    /// Whether each loop is copying a log to a new replica.
    has_learners: Arc<[AtomicBool]>,
}

/// The places of so many loops.
pub(super) fn siblings(count: usize) -> Vec<Siblings> {
    let [slow, has_learners]: [Arc<[AtomicBool]>; 2] =
        [(); 2].map(|()| (0..count).map(|_| AtomicBool::new(false)).collect());
    let copying = Arc::<AtomicBool>::default();
    (0..count)
        .map(|place| Siblings {
            place,
            slow: slow.clone(),
            copying: copying.clone(),
            has_learners: has_learners.clone(),
        })
        .collect()
}

impl Siblings {
    /// How many there are.
    pub fn count(&self) -> usize {
        self.slow.len()
    }

    /// Whether this one may have something copied: nobody else has. To be given back if it does not, or once that is
    /// done.
    pub(crate) fn may_copy(&self) -> bool {
        !self.copying.swap(true, Ordering::Relaxed)
    }

    /// It has nothing copied any more.
    pub fn copied(&self) {
        self.copying.store(false, Ordering::Relaxed);
    }

    /// Reports whether this loop copies a log to a new replica. Returns how many would share the limit if it did.
    pub(crate) fn sharing_copy_limit(&self, is_copying: bool) -> u64 {
        self.has_learners[self.place].store(is_copying, Ordering::Relaxed);
        self.has_learners.iter().filter(|it| it.load(Ordering::Relaxed)).count() as u64 + u64::from(!is_copying)
    }

    /// Whether this one looks after what the node does once: it tells the peers and the log how the node is.
    pub fn is_first(&self) -> bool {
        self.place == 0
    }

    /// Tells whether this loop waits for a slow sync, and says whether any does. They share a disk, and the groups of a
    /// loop that has nothing to write must not be led here while it hangs.
    pub(crate) fn any_slow(&self, slow: bool) -> bool {
        self.slow[self.place].store(slow, Ordering::Relaxed);
        self.slow.iter().any(|slow| slow.load(Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_slow_sync_is_known_to_all_until_it_is_over() {
        let loops = siblings(3);
        assert!(loops.iter().all(|one| !one.any_slow(false)) && loops[0].is_first() && !loops[2].is_first());
        assert!(loops[1].any_slow(true));
        assert!(loops[2].any_slow(false) && loops[0].any_slow(false) && loops[1].any_slow(true));
        assert!(!loops[1].any_slow(false) && !loops[0].any_slow(false));
    }

    #[test]
    fn only_loops_that_copy_share_the_copy_limit() {
        let loops = siblings(4);
        assert_eq!(loops[0].sharing_copy_limit(true), 1);
        assert_eq!([loops[1].sharing_copy_limit(true), loops[0].sharing_copy_limit(true)], [2, 2]);
        assert_eq!([loops[1].sharing_copy_limit(false), loops[0].sharing_copy_limit(true)], [2, 1]);
    }

    #[test]
    fn one_loop_at_a_time_has_a_segment_copied() {
        let loops = siblings(2);
        assert!(loops[1].may_copy() && !loops[0].may_copy() && !loops[1].may_copy());
        loops[1].copied();
        assert!(loops[0].may_copy());
    }
}
