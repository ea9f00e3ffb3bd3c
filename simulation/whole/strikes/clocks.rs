//! Clocks that jump or drift, and machines that are suspended.

use super::{Action, End, FaultClass, Strikes, Struck};
use rand::seq::SliceRandom;
use rand::Rng;

/// Between two steps of a clock that drifts.
pub(super) const DRIFT_EVERY_MS: u64 = 500;

impl Strikes {
    pub(super) fn steps_clock(&mut self, node: u32) -> Option<Struck> {
        let far = *[400, 4_000, 60_000, 3_600_000].choose(&mut self.rng)?;
        let step_ms = self.rng.gen_range(-far..=far);
        self.skew(node, step_ms);
        self.clock_right_later(node);
        Some((node, format!("{step_ms} ms")))
    }

    pub(super) fn drifts(&mut self) -> Option<Struck> {
        let node = self.any_node();
        let step_ms = self.rng.gen_range(-400..=400);
        let left = self.rng.gen_range(4..30);
        self.later(0, Action::Drift { node, step_ms, left });
        self.clock_right_later(node);
        Some((node, format!("{step_ms} ms each {DRIFT_EVERY_MS} ms")))
    }

    fn clock_right_later(&mut self, node: u32) {
        // Long, at times, so that all the others get to know it and nobody may follow it any more.
        let longest = if self.rng.gen_bool(0.4) { 30_000 } else { 12_000 };
        let ms = self.rng.gen_range(1_000..longest);
        self.later(ms, Action::ClockRight(node));
    }

    pub(super) fn skew(&mut self, node: u32, by_ms: i64) {
        let skew = self.skews_ms.get(&node).copied().unwrap_or_default() + by_ms;
        self.event(node, "clock", || format!("off by {skew} ms"));
        self.set_clock(node, skew);
    }

    pub(super) fn set_clock(&mut self, node: u32, skew_ms: i64) {
        self.skews_ms.insert(node, skew_ms);
        self.machine(node).clock.set_skew_ms(self.slept_ms as i64 + skew_ms);
        self.stage.clock(node, skew_ms);
    }

    /// All machines were suspended for hours: no clock is wrong, and all of them jump.
    pub(super) fn hours_pass(&mut self) -> String {
        let text = self.suspend();
        // A leader's log time follows its ticks: the next leader's is the first to know how late it is.
        if let Some(log) = self.logs.choose(&mut self.rng).filter(|_| self.options.has(FaultClass::Kill)) {
            if let Some(leader) = self.aims.leader_of(log.group) {
                self.machine(leader).end(End::Kill);
            }
        }
        text
    }

    /// The same, and nobody is struck.
    pub fn suspend(&mut self) -> String {
        let hour_ms = 60 * 60 * 1_000;
        let ms =
            self.rng.gen_range(hour_ms / 2..3 * hour_ms) + if self.rng.gen_bool(0.2) { 8 * 24 * hour_ms } else { 0 };
        self.slept_ms = self.stage.slept(ms);
        for node in self.taking_part() {
            let skew_ms = self.skews_ms.get(&node).copied().unwrap_or_default();
            self.machine(node).clock.set_skew_ms(self.slept_ms as i64 + skew_ms);
        }
        format!("all by {ms} ms")
    }
}
