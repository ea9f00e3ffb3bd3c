//! Log time: the timestamp that a leader gives each entry.
//!
//! Log time never decreases, on any replica. If no majority of clocks agrees on a time, a node uses the latest time
//! that a majority has reached, and otherwise advances log time by its own ticks. Without the first rule, records
//! appended after an idle week would look a week old to the next leader, and retention would delete them.
//!
//! When a clock jumps ahead, a leader's log time still advances no faster than its ticks, so a briefly wrong clock
//! expires no session. Log time catches up once the time has been stable long enough that all reports supporting it
//! arrived after the jump: machines that were suspended together all jump, and are right. Ordering and acknowledgements
//! never depend on time.
//!
//! If log time advances by more than the ticks explain, the state machine is notified along with that entry, and
//! nothing ages by the skipped interval; see `state::partition`. Log time does not jump until the node knows whether
//! all others can apply that notification, which it does not know right after startup.

use balsa_common::ids::TimestampMs;
use balsa_common::level::Level;

/// How far the time that a replica is told can be trusted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ClockTrust {
    /// A majority agrees on it, and has for long: entries may be stamped with it.
    Steady,
    /// A majority agrees on it, as far as was heard: as much of it may be used as ticks account for.
    #[default]
    Trusted,
    /// It is far from what others say, or there are too few to tell. It is told as of the latest time that more than half
    /// of the clocks have reached.
    Untrusted,
}

/// The feature level of the command that tells a state where the log's time jumps.
pub const LEVEL_OF_JUMPS: Level = Level(3);

/// Whether states can be told that the log's time jumps.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum JumpNotices {
    /// The node does not serve yet: the log's time does not jump.
    Unclear,
    /// The log's time jumps, and nobody is told.
    No,
    /// If the notice needs no higher feature level than this.
    Yes(Level),
}

/// The log's time has jumped if it is further ahead of the ticks than this, or than an eighth of them if that is
/// more: clocks that are 5 s apart agree, and ticks come late.
const JUMP_MS_MIN: u64 = 10_000;

/// Stamps entries.
#[derive(Clone, Debug)]
pub(super) struct LogTime {
    tick_ms: u64,
    /// How far beyond its ticks a leader's log time may run: ticks come late and in steps.
    slack_ms: u64,
    ticks: u64,
    now: TimestampMs,
    trust: ClockTrust,
    /// Invariant: at least every stamp seen in the log or given out.
    last: TimestampMs,
    /// The tick at which `last` was set.
    last_tick: u64,
    /// The first stamp of this leadership, or the last one of a steady time, and its tick.
    anchor: Option<(TimestampMs, u64)>,
    jumps: JumpNotices,
    /// By how much `last` jumped ahead, until the state is told.
    jumped_ms: u64,
}

impl LogTime {
    pub(super) fn new(tick_ms: u64, slack_ms: u64, last: TimestampMs) -> LogTime {
        let trust = ClockTrust::Untrusted;
        let (jumps, jumped_ms) = (JumpNotices::No, 0);
        LogTime { tick_ms, slack_ms, ticks: 0, now: last, trust, last, last_tick: 0, anchor: None, jumps, jumped_ms }
    }

    /// So many ticks have passed; `now` is the clock as of the last.
    pub(super) fn tick(&mut self, ticks: u64, now: TimestampMs, trust: ClockTrust) {
        self.ticks += ticks;
        self.look(now, trust);
    }

    /// The clock, and whether it can be trusted, as of what was just heard: the stamp of a leader that was elected
    /// since the last tick counts. Both together: the clock may have been set right since then, and what it said before
    /// is not what is trusted now.
    pub(super) fn look(&mut self, now: TimestampMs, trust: ClockTrust) {
        self.now = now;
        self.trust = trust;
    }

    /// An entry with this stamp was applied.
    pub(super) fn saw(&mut self, timestamp: TimestampMs) {
        if timestamp > self.last {
            self.last = timestamp;
            self.last_tick = self.ticks;
            self.jumped_ms = 0; // whoever stamped it has told of that
        }
    }

    pub(super) fn set_jumps(&mut self, jumps: JumpNotices) {
        self.jumps = jumps;
    }

    /// Whether all nodes can apply a notice of this feature level.
    pub(super) fn may_notify(&self, needed: Level) -> bool {
        matches!(self.jumps, JumpNotices::Yes(level) if level >= needed)
    }

    /// What the last stamp would be by ticks alone, if the state is to be told that it jumped.
    pub(super) fn jumped_from(&self) -> Option<TimestampMs> {
        let is_told = matches!(self.jumps, JumpNotices::Yes(_)) && self.jumped_ms > 0;
        is_told.then(|| TimestampMs(self.last.0.saturating_sub(self.jumped_ms)))
    }

    /// The state is told.
    pub(super) fn jump_told(&mut self) {
        self.jumped_ms = 0;
    }

    /// A leadership begins or ends: the next stamp may be as far ahead as the clock says.
    pub(super) fn leadership_changed(&mut self) {
        self.anchor = None;
    }

    /// The stamp for an entry proposed now.
    pub(super) fn stamp(&mut self) -> TimestampMs {
        let wanted = match self.trust {
            ClockTrust::Steady | ClockTrust::Trusted => self.now,
            ClockTrust::Untrusted => {
                self.now.max(TimestampMs(self.last.0.saturating_add(self.ticked_ms(self.last_tick))))
            }
        };
        let bound = match self.anchor {
            None => wanted,
            Some(_) if self.trust == ClockTrust::Steady => wanted,
            Some((first, tick)) => {
                let ticked = self.ticked_ms(tick);
                TimestampMs(first.0.saturating_add(ticked + ticked / 8 + self.slack_ms))
            }
        };
        let ticked = self.ticked_ms(self.last_tick);
        let ran = self.last.0.saturating_add(ticked);
        let is_first = self.last == TimestampMs::ZERO;
        let most = if is_first { u64::MAX } else { ran.saturating_add(JUMP_MS_MIN.max(ticked / 8)) };
        let stamp = match self.jumps {
            JumpNotices::Unclear => wanted.min(bound).min(TimestampMs(most)),
            JumpNotices::No | JumpNotices::Yes(_) => wanted.min(bound),
        };
        let is_jump = stamp.0 > most;
        let jumped_ms = self.jumped_ms + if is_jump { stamp.0 - ran } else { 0 };
        self.saw(stamp);
        self.jumped_ms = jumped_ms;
        match self.trust {
            ClockTrust::Steady => self.anchor = Some((self.last, self.ticks)),
            ClockTrust::Trusted => drop(self.anchor.get_or_insert((self.last, self.ticks))),
            // Counted ticks are no anchor: a leader that comes to trust a clock later may catch up with it, once.
            ClockTrust::Untrusted => {}
        }
        self.last
    }

    fn ticked_ms(&self, since: u64) -> u64 {
        (self.ticks - since) * self.tick_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ClockTrust::{Steady, Trusted, Untrusted};

    fn log_time() -> LogTime {
        LogTime::new(50, 500, TimestampMs(1_000))
    }

    #[test]
    fn the_first_stamp_of_a_leadership_is_the_clock_and_no_stamp_goes_back() {
        let mut time = log_time();
        time.tick(1, TimestampMs(90_000), Trusted);
        assert_eq!(time.stamp(), TimestampMs(90_000));
        time.tick(1, TimestampMs(80_000), Trusted);
        assert_eq!(time.stamp(), TimestampMs(90_000));
    }

    #[test]
    fn what_is_heard_since_the_last_tick_counts() {
        let mut time = log_time();
        time.tick(1, TimestampMs(90_000_000), Trusted);
        time.look(TimestampMs(1_010), Untrusted);
        assert_eq!(time.stamp(), TimestampMs(1_050));
        time.look(TimestampMs(1_080), Trusted);
        assert_eq!(time.stamp(), TimestampMs(1_080), "not what the clock said before it was set right");
    }

    #[test]
    fn a_clock_that_jumps_ahead_does_not_outrun_the_ticks() {
        let mut time = log_time();
        time.tick(1, TimestampMs(90_000), Trusted);
        time.stamp();
        time.tick(1, TimestampMs(90_000_000), Trusted);
        assert_eq!(time.stamp(), TimestampMs(90_000 + 50 + 6 + 500));
        assert_eq!(time.stamp(), TimestampMs(90_000 + 50 + 6 + 500), "stamping again gains nothing");
    }

    #[test]
    fn a_time_that_has_been_steady_since_all_clocks_jumped_is_caught_up_with() {
        let mut time = log_time();
        time.tick(1, TimestampMs(90_000), Steady);
        assert_eq!(time.stamp(), TimestampMs(90_000));
        time.tick(1, TimestampMs(90_000_000), Trusted);
        assert_eq!(time.stamp(), TimestampMs(90_000 + 50 + 6 + 500), "it may be one clock alone");
        time.tick(1, TimestampMs(90_000_050), Steady);
        assert_eq!(time.stamp(), TimestampMs(90_000_050));
        time.tick(1, TimestampMs(180_000_000), Trusted);
        assert_eq!(time.stamp(), TimestampMs(90_000_050 + 50 + 6 + 500), "the next jump is held back from there");
    }

    #[test]
    fn a_jump_is_told_until_it_is_known() {
        let mut time = log_time();
        time.set_jumps(JumpNotices::Unclear);
        time.tick(1, TimestampMs(90_000), Trusted);
        assert_eq!(time.stamp(), TimestampMs(1_000 + 50 + JUMP_MS_MIN), "nobody could be told yet");
        time.set_jumps(JumpNotices::Yes(Level::NEWEST));
        time.tick(2, TimestampMs(90_000), Steady);
        let last = 1_000 + 50 + JUMP_MS_MIN;
        assert_eq!((time.jumped_from(), time.stamp()), (None, TimestampMs(90_000)));
        assert_eq!(time.jumped_from(), Some(TimestampMs(last + 100)));
        time.tick(1, TimestampMs(90_050), Steady);
        time.stamp();
        assert_eq!(time.jumped_from(), Some(TimestampMs(last + 150)), "it could not be proposed");
        time.jump_told();
        time.tick(1_000, TimestampMs(145_000), Trusted);
        time.leadership_changed();
        assert_eq!((time.stamp(), time.jumped_from()), (TimestampMs(145_000), None), "ticks account for it");
        time.tick(1, TimestampMs(900_000), Steady);
        time.stamp();
        time.saw(TimestampMs(900_100));
        assert_eq!(time.jumped_from(), None, "another leader has told of it");
        let mut new = LogTime::new(50, 500, TimestampMs::ZERO);
        new.set_jumps(JumpNotices::Yes(Level::NEWEST));
        new.tick(1, TimestampMs(90_000), Trusted);
        assert_eq!((new.stamp(), new.jumped_from()), (TimestampMs(90_000), None), "there was nothing before");
    }

    #[test]
    fn a_jump_is_more_than_ten_seconds_beyond_the_ticks_and_more_than_an_eighth_of_them() {
        let cases = [
            (80, 15_000, None),
            (80, 15_001, Some(TimestampMs(5_000))),
            (3_200, 181_000, None),
            (3_200, 181_001, Some(TimestampMs(161_000))),
        ];
        for (ticks, now, jumped_from) in cases {
            let mut time = log_time();
            time.set_jumps(JumpNotices::Yes(Level::NEWEST));
            time.tick(ticks, TimestampMs(now), Steady);
            assert_eq!((time.stamp(), time.jumped_from()), (TimestampMs(now), jumped_from));
        }
    }

    #[test]
    fn a_clock_that_comes_to_be_trusted_is_caught_up_with() {
        let mut time = log_time();
        time.tick(1, TimestampMs(900), Untrusted);
        assert_eq!(time.stamp(), TimestampMs(1_050));
        time.tick(1, TimestampMs(90_050), Trusted);
        assert_eq!(time.stamp(), TimestampMs(90_050));
    }

    #[test]
    fn what_is_appended_after_a_quiet_time_is_no_older_than_more_than_half_of_the_clocks_say() {
        let mut time = LogTime::new(50, 500, TimestampMs::ZERO);
        time.tick(1, TimestampMs(90_000), Untrusted);
        assert_eq!(time.stamp(), TimestampMs(90_000));
        time.tick(1, TimestampMs(190_000), Untrusted);
        assert_eq!(time.stamp(), TimestampMs(190_000));
    }

    #[test]
    fn an_untrusted_clock_counts_ticks() {
        let mut time = log_time();
        time.tick(4, TimestampMs(7), Untrusted);
        assert_eq!(time.stamp(), TimestampMs(1_200));
        time.tick(1, TimestampMs(7), Untrusted);
        assert_eq!(time.stamp(), TimestampMs(1_250));
    }
}
