//! Forward jumps of the log time. The skipped time does not count towards any record's age.
//!
//! All clocks jump when machines resume from suspend, and a wrong time source can affect a majority. Log time
//! eventually follows, and the two cases are indistinguishable. Records acknowledged just before the jump, or while log
//! time still lagged, would suddenly age by its length. A record's age is therefore the time that passed by the
//! leaders' ticks.

use balsa_common::ids::{Offset, TimestampMs};

/// The number of jumps tracked. Beyond it the two oldest are merged, which retains the records between them for longer.
pub(crate) const JUMPS_MAX: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Jump {
    /// The log's time behind it.
    pub at: TimestampMs,
    /// Milliseconds; never zero.
    pub by: u64,
    /// The records below were there before.
    pub below: Offset,
}

/// The jumps that still have records before them, oldest first.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Jumps {
    count: u8,
    /// Invariant: those behind `count` are as by default.
    all: [Jump; JUMPS_MAX],
}

impl Jumps {
    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = &Jump> + ExactSizeIterator {
        self.all[..self.count.into()].iter()
    }

    pub(crate) fn add(&mut self, jump: Jump) {
        if usize::from(self.count) == JUMPS_MAX {
            self.all[1].by = self.all[1].by.saturating_add(self.all[0].by);
            self.keep_from(1);
        }
        self.all[usize::from(self.count)] = jump;
        self.count += 1;
    }

    /// The log starts there now.
    pub(super) fn trimmed(&mut self, start: Offset) {
        let gone = self.iter().take_while(|jump| jump.below <= start).count();
        self.keep_from(gone);
    }

    fn keep_from(&mut self, first: usize) {
        self.all.copy_within(first.., 0);
        self.all[JUMPS_MAX - first..].fill(Jump::default());
        self.count -= first as u8;
    }

    /// The time that has passed since `then`, without the jumps.
    #[must_use]
    pub fn age_ms(&self, now: TimestampMs, then: TimestampMs) -> u64 {
        let later = self.iter().filter(|jump| then < jump.at && jump.at <= now);
        later.fold(now.0.saturating_sub(then.0), |age, jump| age.saturating_sub(jump.by))
    }

    /// The log's time so long ago: what has an earlier stamp is older.
    #[must_use]
    pub fn ago(&self, now: TimestampMs, age_ms: u64) -> TimestampMs {
        let (mut now, mut left) = (now.0, age_ms);
        for jump in self.iter().rev() {
            let since = now.saturating_sub(jump.at.0);
            if left <= since {
                break;
            }
            left -= since;
            now = now.min(jump.at.0).saturating_sub(jump.by);
        }
        TimestampMs(now.saturating_sub(left))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn jump(at: u64, by: u64, below: u64) -> Jump {
        Jump { at: TimestampMs(at), by, below: Offset(below) }
    }

    #[test]
    fn what_was_jumped_over_makes_nobody_older() {
        let mut jumps = Jumps::default();
        assert_eq!(jumps.ago(TimestampMs(1_000), 300), TimestampMs(700));
        jumps.add(jump(5_000, 3_000, 10));
        jumps.add(jump(9_000, 2_000, 20));
        let ago = |age| jumps.ago(TimestampMs(9_100), age).0;
        assert_eq!([50, 100, 101, 2_100, 2_101, 2_200].map(ago), [9_050, 9_000, 6_999, 5_000, 1_999, 1_900]);
        let age = |now, then| jumps.age_ms(TimestampMs(now), TimestampMs(then));
        assert_eq!([9_000, 6_999, 5_000, 1_900].map(|then| age(9_100, then)), [100, 101, 2_100, 2_200]);
        assert_eq!([age(9_000, 6_000), age(8_999, 6_000)], [1_000, 2_999], "a clock may be behind the log");
    }

    #[test]
    fn a_jump_is_forgotten_with_the_last_record_before_it() {
        let mut jumps = Jumps::default();
        (1..=JUMPS_MAX as u64 + 1).for_each(|number| jumps.add(jump(number * 1_000, 10, number)));
        assert_eq!(jumps.iter().next(), Some(&jump(2_000, 20, 2)), "the oldest are one");
        jumps.trimmed(Offset(4));
        assert_eq!((jumps.iter().len(), jumps.iter().next()), (JUMPS_MAX - 3, Some(&jump(5_000, 10, 5))));
        jumps.trimmed(Offset(u64::MAX));
        assert_eq!(jumps, Jumps::default());
    }
}
