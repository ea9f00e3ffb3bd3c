//! The measurements of one link, which its two tasks record and the monitor reads.

use super::{lock, HealthReport};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::Instant;

/// A peer that sends nothing for this many periods is lost. Periods, unlike a clock, stop while this node is paused.
const UNHEARD_PERIODS_MAX: u32 = 6;
/// More than a single stall of three seconds gives.
const STALLED_PERIODS: usize = 7;
const SAMPLE_AGE_MAX: Duration = Duration::from_secs(20);

/// The last `N` measurements.
#[derive(Default)]
pub(super) struct Samples<const N: usize>(VecDeque<(Instant, Duration)>);

impl<const N: usize> Samples<N> {
    pub fn add(&mut self, sample: Duration) {
        self.0.truncate(N - 1);
        self.0.push_front((Instant::now(), sample));
    }

    fn recent_ms(&self) -> impl Iterator<Item = u32> + '_ {
        self.0.iter().filter(|(at, _)| at.elapsed() < SAMPLE_AGE_MAX).map(|(_, sample)| sample.as_millis() as u32)
    }

    /// Of at least three recent samples.
    pub fn median_ms(&self) -> u32 {
        self.reached_by(3.max(self.recent_ms().count() / 2 + 1))
    }

    /// The milliseconds that `count` recent samples have reached. A single pause does not change it.
    pub fn reached_by(&self, count: usize) -> u32 {
        let mut sorted = Vec::from_iter(self.recent_ms());
        sorted.sort_unstable();
        sorted.into_iter().nth_back(count - 1).unwrap_or(0)
    }
}

/// The mean time of the journal's syncs in each recent period.
#[derive(Default)]
pub(super) struct SyncTimes {
    latest: Samples<9>,
    longer: Samples<32>,
}

impl SyncTimes {
    pub fn add(&mut self, mean: Duration) {
        self.latest.add(mean);
        self.longer.add(mean);
    }

    /// A disk that stalls again and again is slow too, unless the node's own bursts of writes may be the cause.
    pub fn typical_ms(&self, is_busy: bool) -> u32 {
        self.latest.median_ms().max(if is_busy { 0 } else { self.longer.reached_by(STALLED_PERIODS) })
    }
}

#[derive(Default)]
pub(crate) struct LinkMeter {
    delays: Mutex<Samples<16>>,
    unheard_periods: AtomicU32,
    /// For the next batch.
    reports: Mutex<Vec<HealthReport>>,
    has_just_reported: AtomicBool,
}

impl LinkMeter {
    pub fn record_delay(&self, delay: Duration) {
        lock(&self.delays).add(delay);
    }

    /// The upper quartile, because packet loss delays only some round trips.
    pub(super) fn delay_ms(&self) -> u32 {
        lock(&self.delays).reached_by(4)
    }

    pub fn note_heard(&self) {
        self.unheard_periods.store(0, Relaxed);
    }

    pub(super) fn count_period(&self) {
        self.unheard_periods.fetch_add(1, Relaxed);
    }

    pub fn is_unheard(&self, timeout_factor: u32) -> bool {
        self.unheard_periods.load(Relaxed) > UNHEARD_PERIODS_MAX * timeout_factor
    }

    pub(super) fn set_reports(&self, reports: Vec<HealthReport>) {
        *lock(&self.reports) = reports;
        self.has_just_reported.store(true, Relaxed);
    }

    pub fn take_reports(&self) -> Vec<HealthReport> {
        std::mem::take(&mut lock(&self.reports))
    }

    /// True once after each report, which replaces a heartbeat.
    pub fn has_just_reported(&self) -> bool {
        self.has_just_reported.swap(false, Relaxed)
    }
}
