//! Detects a stalled loop: one that had no turn for a tenth of a second. During a stall its groups process no
//! heartbeats, clients get no responses, and other nodes may consider this node down.
//!
//! Either a computation blocked the loop's thread, which is a bug in Balsa, or the operating system gave the process no
//! CPU time. The log reports which, at most once a minute.

use balsa_common::ids::GroupId;
use balsa_common::metrics::{Cause, Metrics};
use balsa_common::usage::processor_time;
use slog::{warn, Logger};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const NOTEWORTHY: Duration = Duration::from_millis(100);
const LOG_PAUSE: Duration = Duration::from_secs(60);

/// See the module's text.
pub(super) struct StallDetector {
    metrics: Arc<Metrics>,
    tick: Duration,
    /// `None` before the first: opening many groups takes its time.
    last_tick: Option<Instant>,
    /// The processor time that the process had used by then.
    used: Duration,
    /// The group that took longest since then.
    longest: Option<(Duration, GroupId)>,
    logged: Option<Instant>,
    /// Since the last line in the log.
    untold: u32,
}

impl StallDetector {
    pub fn new(tick: Duration, metrics: Arc<Metrics>) -> StallDetector {
        StallDetector { metrics, tick, last_tick: None, used: Duration::ZERO, longest: None, logged: None, untold: 0 }
    }

    /// Does what a group needs done, and notes how long that takes.
    pub fn watch(&mut self, group: GroupId, act: impl FnOnce()) {
        let begun = Instant::now();
        act();
        let took = begun.elapsed();
        if self.longest.is_none_or(|(longest, _)| took > longest) {
            self.longest = Some((took, group));
        }
    }

    /// The loop has its next turn for a tick.
    pub fn ticked(&mut self, log: &Logger) {
        self.ticked_at(Instant::now(), processor_time(), log);
    }

    /// `used` is the processor time of the process by then.
    fn ticked_at(&mut self, now: Instant, used: Duration, log: &Logger) {
        let (computed, longest) = (used.saturating_sub(self.used), self.longest.take());
        self.used = used;
        let Some(last_tick) = self.last_tick.replace(now) else { return };
        let still = now.duration_since(last_tick).saturating_sub(self.tick);
        if still < NOTEWORTHY {
            return;
        }
        let cause = if computed >= still / 2 { Cause::Work } else { Cause::Machine };
        self.metrics.stood_still_ms[cause as usize].add(still.as_millis() as u64);
        self.untold += 1;
        if self.logged.is_some_and(|logged| now.duration_since(logged) < LOG_PAUSE) {
            return;
        }
        let (reason, group) = match (cause, longest) {
            (Cause::Machine, _) => ("the operating system gave it no CPU time", None),
            (Cause::Work, Some((took, group))) if took >= still / 2 => {
                ("it was busy with one partition", Some(group.0))
            }
            (Cause::Work, _) => ("it was busy with requests", None),
        };
        warn!(log, "this node stalled"; "ms" => still.as_millis() as u64, "reason" => reason, "group" => group,
            "times_since_last_told" => std::mem::take(&mut self.untold),
            "advice" => "see `balsa manual troubleshooting/a-stalled-node`");
        self.logged = Some(now);
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;
    use balsa_common::telemetry::silent_logger;

    /// Milliseconds that were counted by cause, if the last tick was so long ago and the process had used so much then.
    fn counted(tick: Duration, ago: Option<Duration>, used: Duration) -> [u64; 2] {
        let mut stalls = StallDetector::new(tick, Arc::default());
        (stalls.last_tick, stalls.used) = (ago.map(|ago| Instant::now() - ago), used);
        stalls.ticked(&silent_logger());
        stalls.metrics.stood_still_ms.each_ref().map(|ms| ms.get())
    }

    #[test]
    fn only_what_lies_beyond_a_tick_counts_and_against_the_machine_if_nothing_was_computed() {
        let (second, hour) = (Duration::from_secs(1), Duration::from_secs(3_600));
        assert_eq!(counted(Duration::ZERO, None, Duration::ZERO), [0, 0], "the first tick");
        assert_eq!(counted(hour, Some(second), Duration::MAX), [0, 0]);
        let counted = counted(second, Some(2 * second), Duration::MAX);
        assert!(counted[Cause::Work as usize] == 0 && counted[Cause::Machine as usize] >= 1_000, "{counted:?}");
    }

    #[test]
    fn what_was_computed_before_a_tick_does_not_count_behind_it() {
        let (mut stalls, before) = (StallDetector::new(Duration::ZERO, Arc::default()), processor_time());
        stalls.ticked(&silent_logger());
        assert!((before..=processor_time()).contains(&stalls.used));
    }

    #[derive(Clone, Default)]
    struct Lines(Arc<std::sync::Mutex<Vec<String>>>);

    impl slog::Drain for Lines {
        type Ok = ();
        type Err = slog::Never;

        fn log(&self, record: &slog::Record<'_>, values: &slog::OwnedKVList) -> Result<(), slog::Never> {
            let line = balsa_common::telemetry::message(record, values).unwrap();
            self.0.lock().unwrap().push(line.split(", advice").next().unwrap().to_owned());
            Ok(())
        }
    }

    #[test]
    fn each_standstill_is_counted_by_its_cause_and_told_once_a_minute_with_the_partition_that_took_half_of_it() {
        let (ms, lines) = (Duration::from_millis, Lines::default());
        let (log, mut stalls) = (Logger::root(lines.clone(), slog::o!()), StallDetector::new(ms(50), Arc::default()));
        let (mut now, mut used) = (Instant::now(), ms(9_000));
        stalls.ticked_at(now, used, &log);
        for (still, computed, by_group, counted) in [
            (99, 99, 99, [0, 0]),
            (100, 50, 50, [100, 0]),
            (200, 99, 0, [100, 200]),
            (59_699, 0, 0, [100, 59_899]),
            (1_000, 500, 499, [1_100, 59_899]),
            (59_950, 0, 59_950, [1_100, 119_849]),
        ] {
            (now, used) = (now + ms(50 + still), used + ms(computed));
            stalls.longest = Some((ms(by_group), GroupId(7)));
            stalls.ticked_at(now, used, &log);
            assert_eq!((stalls.metrics.stood_still_ms.each_ref().map(|ms| ms.get()), stalls.longest), (counted, None));
        }
        let expected = [
            "100, reason: it was busy with one partition, group: 7, times_since_last_told: 1",
            "1000, reason: it was busy with requests, times_since_last_told: 3",
            "59950, reason: the operating system gave it no CPU time, times_since_last_told: 1",
        ];
        assert_eq!(*lines.0.lock().unwrap(), expected.map(|rest| format!("this node stalled, ms: {rest}")));
    }

    #[test]
    fn the_group_that_took_longest_is_kept() {
        let mut stalls = StallDetector::new(Duration::ZERO, Arc::default());
        for (before, kept) in [(None, 2), (Some(Duration::MAX), 1), (Some(Duration::ZERO), 2)] {
            stalls.longest = before.map(|took| (took, GroupId(1)));
            stalls.watch(GroupId(2), || {
                let begun = Instant::now();
                while begun.elapsed().is_zero() {}
            });
            assert_eq!(stalls.longest.unwrap().1, GroupId(kept));
        }
    }
}
