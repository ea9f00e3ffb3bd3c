//! The only source of wall-clock time. Each node has its own, so that the simulator can skew it.
//!
//! Wall-clock time may affect availability and retention, but never ordering, acknowledgements or exactly-once
//! delivery. Durations are measured in ticks or by the runtime's timer; neither advances while a machine is suspended.
//! Code that must count suspended time uses a [`Moment`].

use crate::ids::TimestampMs;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// A node's wall clock. Clones share the skew.
#[derive(Clone, Debug, Default)]
pub struct Clock {
    skew_ms: Arc<AtomicI64>,
}

impl Clock {
    /// What this node takes for the present, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn now(&self) -> TimestampMs {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64;
        TimestampMs(since_epoch.saturating_add(self.skew_ms.load(Ordering::Relaxed)).max(0) as u64)
    }

    /// Sets by how much this clock is off, in milliseconds.
    pub fn set_skew_ms(&self, skew_ms: i64) {
        self.skew_ms.store(skew_ms, Ordering::Relaxed);
    }
}

/// A point in time, measured by clocks that advance while the machine is suspended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Moment {
    /// Since the machine's start. What a virtual machine slept, its own kernel may not know.
    pub up: Duration,
    /// The wall clock then tells of it, which others set, and may set wrong.
    pub wall: TimestampMs,
}

impl Moment {
    #[must_use]
    pub fn now() -> Moment {
        Moment { up: up(), wall: Clock::default().now() }
    }
}

#[cfg(all(unix, not(madsim)))]
fn up() -> Duration {
    use rustix::time::{clock_gettime, ClockId};
    #[cfg(target_os = "linux")]
    let clock = ClockId::Boottime;
    #[cfg(not(target_os = "linux"))]
    let clock = ClockId::Monotonic; // which goes on on macOS
    let now = clock_gettime(clock);
    Duration::new(now.tv_sec.unsigned_abs(), now.tv_nsec as u32)
}

/// No other clock here advances during a suspend.
#[cfg(not(all(unix, not(madsim))))]
fn up() -> Duration {
    Duration::from_millis(Clock::default().now().0)
}

/// Year, month and day in UTC.
#[must_use]
pub(crate) fn utc_date(time: TimestampMs) -> (u64, u64, u64) {
    // Years begin in March here, so that the leap day is a year's last.
    const DAYS_TO_MARCH_OF_YEAR_0: u64 = 719_468;
    const DAYS_IN_400_YEARS: u64 = 146_097;
    let days = time.0 / 86_400_000 + DAYS_TO_MARCH_OF_YEAR_0;
    let day = days % DAYS_IN_400_YEARS;
    let year = (day - day / 1_460 + day / 36_524 - day / 146_096) / 365;
    let day = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    let year = days / DAYS_IN_400_YEARS * 400 + year + u64::from(month >= 10);
    (year, (month + 2) % 12 + 1, day - (153 * month + 2) / 5 + 1)
}

/// As `14:02:17`.
#[must_use]
pub(crate) fn utc_time_of_day(time: TimestampMs) -> String {
    let seconds = time.0 % 86_400_000 / 1_000;
    format!("{:02}:{:02}:{:02}", seconds / 3_600, seconds / 60 % 60, seconds % 60)
}

/// As `2026-12-21 14:02:17 UTC`.
#[must_use]
pub fn utc_text(time: TimestampMs) -> String {
    let (year, month, day) = utc_date(time);
    format!("{year}-{month:02}-{day:02} {} UTC", utc_time_of_day(time))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_written_by_the_calendar_with_its_leap_years() {
        for (ms, text) in [
            (0, "1970-01-01 00:00:00"),
            (951_868_799_999, "2000-02-29 23:59:59"),
            (1_709_251_200_000, "2024-03-01 00:00:00"),
            (1_797_861_737_000, "2026-12-21 14:02:17"),
            (1_798_761_600_000, "2027-01-01 00:00:00"),
            (4_107_542_399_000, "2100-02-28 23:59:59"),
            (4_107_542_400_000, "2100-03-01 00:00:00"),
        ] {
            assert_eq!(utc_text(TimestampMs(ms)), format!("{text} UTC"));
        }
    }
}
