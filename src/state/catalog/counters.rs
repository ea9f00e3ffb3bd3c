//! Where counters continue after a restore or a recovery.
//!
//! The surviving data does not say how far the lost history had counted, nor how far an earlier restore of the same data
//! has. So a counter whose order matters continues at the time of the restore: no history counts faster than time passes.
//! An id that only has to differ continues at a random number.

use super::view::Catalog;
use balsa_common::ids::{Term, TimestampMs};

/// Terms, node numbers and generations continue at least this much higher. Kafka's clients keep them in 31 bits.
pub const SMALL_LEAP: u64 = 1_000;
/// No history gives out this many revisions or ids.
pub const LEAP: u64 = 1 << 44;

/// A revision stands for a microsecond since 1970. JavaScript can count those until the year 2255.
const REVISIONS_PER_MS: u64 = 1_000;
/// A term stands for a second since 2020.
pub(super) const FIRST_SECOND_OF_TERMS: u64 = 1_577_836_800;
/// The year 2080. Later terms would leave too few in 31 bits.
pub(super) const TIME_MAX: TimestampMs = TimestampMs(3_471_292_800_000);

/// The clock of a restore, and the random numbers that it drew.
#[derive(Clone, Copy, Debug)]
pub struct Restart {
    /// When the surviving data was current.
    pub since: TimestampMs,
    pub now: TimestampMs,
    pub random: [u64; 2],
}

impl Restart {
    /// The revision at which a counter continues that had reached `known`.
    #[must_use]
    pub fn revision(&self, known: u64) -> u64 {
        revision_after(known, self.since, self.now)
    }

    /// The term in which a log continues that had reached `known`.
    #[must_use]
    pub fn term(&self, known: Term) -> Term {
        let by_time = (self.now.max(self.since).min(TIME_MAX).0 / 1_000).saturating_sub(FIRST_SECOND_OF_TERMS);
        known.plus(SMALL_LEAP).max(Term(by_time))
    }

    /// How many producer ids are skipped. The ids have room for a thousand restores.
    #[must_use]
    pub fn producers_skipped(&self) -> u64 {
        LEAP + self.random[0] % (1 << 49)
    }

    /// How many Raft group numbers are skipped. Producer ids derive from them. JavaScript counts through 500 restores.
    pub(super) fn groups_skipped(&self) -> u64 {
        (1 << 32) + self.random[1] % LEAP
    }
}

/// If an earlier clock was ahead, only the distance from `known` is left to rely on.
fn revision_after(known: u64, since: TimestampMs, now: TimestampMs) -> u64 {
    let now = now.max(since).min(TIME_MAX);
    match now.0 * REVISIONS_PER_MS {
        by_time if by_time > known => by_time,
        _ => known + LEAP + now.0.saturating_sub(since.0) * REVISIONS_PER_MS,
    }
}

impl Catalog {
    /// Whether a restore or a recovery of the whole cluster created it, at level 4 or later.
    #[must_use]
    pub fn is_restored(&self) -> bool {
        self.extras.keys_floor > 0
    }

    /// The revision above which the keys begin when they are created.
    #[must_use]
    pub fn keys_floor(&self) -> u64 {
        match self.is_restored() {
            true => self.extras.keys_floor,
            false => u64::from(self.keys_recreated) * LEAP,
        }
    }

    /// The revision at which recovered keys continue, if their surviving replica had reached `known`.
    #[must_use]
    pub fn keys_recovered_at(&self, known: u64) -> u64 {
        match self.extras.keys_floor {
            floor if floor > known => floor,
            _ => known + LEAP,
        }
    }

    /// The keys are lost, and others take their place. A restored cluster stays with revisions by time, so that a later
    /// restore of any backup continues above them.
    pub(super) fn raise_keys_floor(&mut self) {
        if self.is_restored() {
            let floor = revision_after(self.extras.keys_floor, self.timestamp, self.timestamp);
            self.extras_mut().keys_floor = floor;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: u64 = 86_400_000;
    const TODAY: u64 = 1_800_000_000_000;

    fn restart(since: u64, now: u64) -> Restart {
        Restart { since: TimestampMs(since), now: TimestampMs(now), random: [0; 2] }
    }

    #[test]
    fn a_later_restore_continues_above_an_earlier_one_whichever_backups_they_use() {
        let first = restart(TODAY - DAY_MS, TODAY).revision(500);
        let of_its_backup = restart(TODAY + 1_000, TODAY + 2_000).revision(first + 100_000);
        let of_the_old_backup = restart(TODAY - DAY_MS, TODAY + 3_000).revision(500);
        assert_eq!([first, of_its_backup, of_the_old_backup], [0, 2_000, 3_000].map(|ms| (TODAY + ms) * 1_000));

        let terms = [TODAY, TODAY + 60_000].map(|now| restart(0, now).term(Term(7)).0);
        assert_eq!(terms, [222_163_200, 222_163_260]);
    }

    #[test]
    fn counters_rise_and_fit_their_clients_whatever_the_clock_says() {
        assert_eq!(restart(TODAY, 0).revision(500), TODAY * 1_000, "the clock is behind the backup");
        let ahead = (TODAY + 5) * 1_000;
        assert_eq!(restart(TODAY, TODAY + 5).revision(ahead), ahead + LEAP + 5_000, "an earlier clock was ahead");
        assert_eq!(restart(0, 0).term(Term(7)), Term(1_007));
        let far = restart(TODAY, u64::MAX);
        assert!(far.revision(500) < 1 << 53 && far.term(Term(7)).0 < i32::MAX as u64 - 100_000_000);
    }

    #[test]
    fn random_distances_are_beyond_what_a_history_counts_and_leave_room_for_later_restores() {
        let skipped = |random| Restart { random: [random; 2], ..restart(0, 0) };
        assert_eq!((skipped(5).producers_skipped(), skipped(5).groups_skipped()), (LEAP + 5, (1 << 32) + 5));
        assert!(1_000 * skipped(u64::MAX).producers_skipped() < 1 << 60);
        assert!(500 * skipped(u64::MAX).groups_skipped() < 1 << 53);
    }
}
