//! Tracks the clocks and disk space that peers report, and derives the cluster time and the set of full nodes.

use crate::host::Present;
use crate::log_time::ClockTrust;
use balsa_common::ids::{NodeId, TimestampMs};
use std::collections::BTreeMap;

/// Clocks further than this from each other disagree, in milliseconds.
const CLOCK_SKEW_MAX_MS: u64 = 5_000;
/// A time that moves by so much more or less than the ticks since has jumped, in milliseconds.
const CLOCK_JUMP_MS: u64 = 1_000;
/// What a peer said longer ago than this many ticks counts no more.
const REPORT_AGE_TICKS_MAX: u64 = 200;

/// What one peer said last.
#[derive(Clone, Copy, Debug)]
struct PeerReport {
    clock: TimestampMs,
    reserve_reached: bool,
    free_bytes: Option<u64>,
    at_tick: u64,
}

/// Fitness of this node, as of the present tick.
#[derive(Debug)]
pub(super) struct Health {
    tick_ms: u64,
    tick: u64,
    present: Present,
    /// The tick at which `present` was told.
    told_at: u64,
    /// The last tick at which the time jumped, or none was agreed on.
    jumped_at: u64,
    peers: BTreeMap<NodeId, PeerReport>,
}

impl Health {
    /// Of a node whose ticks are so long, and that has heard nobody yet.
    pub fn new(tick_ms: u64) -> Health {
        Health {
            tick_ms,
            tick: 0,
            present: Present { time: TimestampMs::ZERO, trust: ClockTrust::Untrusted },
            told_at: 0,
            jumped_at: 0,
            peers: BTreeMap::new(),
        }
    }

    /// A tick of the driver passed.
    pub fn tick(&mut self) {
        self.tick += 1;
    }

    /// A peer told its clock and space. Before its first tick it has looked at neither.
    pub fn heard(&mut self, from: NodeId, clock: TimestampMs, reserve_reached: bool) {
        if clock == TimestampMs::ZERO {
            return;
        }
        self.peers.insert(from, PeerReport { clock, reserve_reached, free_bytes: None, at_tick: self.tick });
    }

    /// The same peer told how many bytes can still be written to its disk.
    pub(crate) fn record_free_space(&mut self, from: NodeId, free_bytes: u64) {
        if let Some(report) = self.peers.get_mut(&from) {
            report.free_bytes = Some(free_bytes);
        }
    }

    /// What is to be taken for the present by a node whose clock says `now`, in a cluster of `nodes`. Also says whether
    /// replicas have to be told before the next tick: a leader that was elected by those who contradict its clock
    /// stamps its first entry before that.
    pub(crate) fn check_clock(&mut self, now: TimestampMs, nodes: impl FnOnce() -> usize) -> (Present, bool) {
        let (time, is_agreed) = self.time(now, nodes);
        let expected = self.present.time.0 + (self.tick - self.told_at) * self.tick_ms;
        let jumped = time.0.abs_diff(expected) > CLOCK_JUMP_MS;
        if jumped || !is_agreed {
            self.jumped_at = self.tick;
        }
        let trust = match is_agreed {
            false => ClockTrust::Untrusted,
            // All that speaks for it was heard since it jumped.
            true if self.tick - self.jumped_at > REPORT_AGE_TICKS_MAX => ClockTrust::Steady,
            true => ClockTrust::Trusted,
        };
        let before = std::mem::replace(&mut self.present, Present { time, trust });
        self.told_at = self.tick;
        (self.present, jumped || before.trust != trust)
    }

    /// The time on which a majority of the recently heard nodes agree. This node's own clock is used if it is close to
    /// that time. Another node's is used only if a majority of the whole cluster supports it, so a few clocks never
    /// override the local one. Without agreement, returns the latest time that a majority of the cluster's clocks have
    /// reached, and `false`.
    ///
    /// A leader has by definition heard from a majority of its group recently. One that has not will soon step down,
    /// and no entry that it timestamps is committed.
    pub fn time(&self, now: TimestampMs, nodes: impl FnOnce() -> usize) -> (TimestampMs, bool) {
        // Reckoned by ticks, so that a jump of this node's own clock is seen at once.
        let told = |report: &PeerReport| report.clock.0 + (self.tick - report.at_tick) * self.tick_ms;
        let clocks = || self.fresh().map(|(_, report)| told(report));
        let agreeing =
            |clock: u64| clocks().chain([now.0]).filter(|one| one.abs_diff(clock) <= CLOCK_SKEW_MAX_MS).count();
        if 2 * agreeing(now.0) > clocks().count() + 1 {
            return (now, true);
        }
        let most = nodes().max(clocks().count() + 1) / 2;
        if let Some(earliest) = clocks().filter(|clock| agreeing(*clock) > most).min() {
            return (TimestampMs(earliest), true);
        }
        let mut all: Vec<u64> = clocks().chain([now.0]).collect();
        all.sort_unstable_by(|one, other| other.cmp(one));
        (all.get(most).map_or(now, |time| TimestampMs(*time)), false)
    }

    /// The nodes whose reserve is reached; `me` is this one, if its is.
    pub fn full_nodes(&self, me: Option<NodeId>) -> Vec<NodeId> {
        let full = self.fresh().filter(|(_, report)| report.reserve_reached).map(|(node, _)| *node);
        full.chain(me).collect()
    }

    /// Bytes that can still be written to the disks of the others.
    pub fn free(&self) -> BTreeMap<NodeId, u64> {
        self.fresh().filter_map(|(node, report)| Some((*node, report.free_bytes?))).collect()
    }

    fn fresh(&self) -> impl Iterator<Item = (&NodeId, &PeerReport)> {
        self.peers.iter().filter(|(_, report)| self.tick - report.at_tick <= REPORT_AGE_TICKS_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK_MS: u64 = 50;

    fn present(health: &mut Health, now: u64) -> Present {
        health.check_clock(TimestampMs(now), || 3).0
    }

    /// Ticks for so long, on a node whose clock says `now` at first. All others say the same as it, or are silent.
    fn run(health: &mut Health, ticks: u64, now: u64, others: &[u32]) -> Present {
        for tick in 1..=ticks {
            health.tick();
            let now = now + tick * TICK_MS;
            others.iter().for_each(|other| health.heard(NodeId(*other), TimestampMs(now), false));
            present(health, now);
        }
        health.present
    }

    #[test]
    fn a_clock_that_a_majority_speaks_against_is_set_aside_for_theirs() {
        let mut health = Health::new(TICK_MS);
        let trusted = |time| Present { time: TimestampMs(time), trust: ClockTrust::Trusted };
        [2, 3].into_iter().for_each(|peer| health.heard(NodeId(peer), TimestampMs::ZERO, false));
        assert_eq!(present(&mut health, 1_000_000), trusted(1_000_000), "alone, or with those that have just started");
        health.heard(NodeId(2), TimestampMs(1_060_000), false);
        let untrusted = Present { time: TimestampMs(1_000_000), trust: ClockTrust::Untrusted };
        assert_eq!(present(&mut health, 1_000_000), untrusted, "one against one: both have reached the earlier time");
        assert_eq!(present(&mut health, 2_000_000).time, TimestampMs(1_060_000));
        health.heard(NodeId(3), TimestampMs(1_061_000), false);
        assert_eq!(present(&mut health, 1_000_000), trusted(1_060_000), "both others are a minute ahead");
        health.tick();
        assert_eq!(present(&mut health, 1_000_050), trusted(1_060_050), "their clocks go on");
        assert_eq!(health.check_clock(TimestampMs(1_000_050), || 5).0.trust, ClockTrust::Untrusted, "two of five");
        health.heard(NodeId(3), TimestampMs(1_000_100), false);
        assert_eq!(present(&mut health, 1_000_050), trusted(1_000_050), "one other agrees");
        for _ in 0..=REPORT_AGE_TICKS_MAX {
            health.tick();
        }
        assert_eq!(present(&mut health, 500), trusted(500), "what was heard is too old to count");
    }

    #[test]
    fn a_time_is_steady_once_all_that_speaks_for_it_was_heard_since_it_jumped() {
        let mut health = Health::new(TICK_MS);
        assert_eq!(run(&mut health, 100, 1_000_000, &[2, 3]).trust, ClockTrust::Trusted);
        assert_eq!(run(&mut health, 110, 1_005_000, &[2, 3]).trust, ClockTrust::Steady);
        assert_eq!(
            present(&mut health, 9_000_000).time,
            TimestampMs(1_010_500),
            "one clock that jumps is known at once"
        );
        assert_eq!(health.present.trust, ClockTrust::Steady, "and the others' time goes on");
        assert_eq!(run(&mut health, 1, 9_000_000, &[2, 3]).trust, ClockTrust::Trusted, "all have jumped");
        assert_eq!(run(&mut health, REPORT_AGE_TICKS_MAX + 1, 9_000_050, &[2, 3]).trust, ClockTrust::Steady);
    }

    #[test]
    fn clocks_agree_up_to_five_seconds_apart() {
        for (theirs, time) in [(105_000, 100_000), (105_001, 105_001), (95_000, 100_000), (94_999, 94_999)] {
            let mut health = Health::new(TICK_MS);
            [2, 3].into_iter().for_each(|peer| health.heard(NodeId(peer), TimestampMs(theirs), false));
            assert_eq!(present(&mut health, 100_000).time.0, time);
        }
    }

    #[test]
    fn what_a_peer_said_of_its_disk_counts_until_it_says_otherwise_or_has_long_been_silent() {
        let mut health = Health::new(TICK_MS);
        for (peer, is_full, free_bytes) in [(2, true, 20), (3, true, 30), (3, false, 300)] {
            health.heard(NodeId(peer), TimestampMs(1), is_full);
            health.record_free_space(NodeId(peer), free_bytes);
        }
        (0..REPORT_AGE_TICKS_MAX).for_each(|_| health.tick());
        assert_eq!(
            (health.full_nodes(None), health.free()),
            (vec![NodeId(2)], [(NodeId(2), 20), (NodeId(3), 300)].into())
        );
        health.tick();
        assert_eq!((health.full_nodes(None), health.free()), (vec![], BTreeMap::new()));
    }

    #[test]
    fn nodes_below_their_reserve_are_named() {
        let mut health = Health::new(TICK_MS);
        let now = TimestampMs(1);
        health.heard(NodeId(2), now, true);
        health.heard(NodeId(3), now, false);
        assert_eq!(health.full_nodes(None), [NodeId(2)]);
        assert_eq!(health.full_nodes(Some(NodeId(1))), [NodeId(2), NodeId(1)]);
    }

    #[test]
    fn replicas_are_told_at_once_of_a_jump_of_more_than_a_second_and_of_a_change_of_trust() {
        let mut health = Health::new(TICK_MS);
        let is_told = |health: &mut Health, now| health.check_clock(TimestampMs(now), || 3).1;
        assert!(is_told(&mut health, 100_000));
        (0..100).for_each(|_| health.tick());
        let told = [105_000, 106_000, 107_001, 106_001, 105_000].map(|now| is_told(&mut health, now));
        assert_eq!(told, [false, false, true, false, true]);
        health.heard(NodeId(2), TimestampMs(200_000), false);
        assert_eq!([(); 2].map(|()| is_told(&mut health, 105_000)), [true, false]);
    }

    #[test]
    fn a_time_is_not_steady_right_after_the_clocks_disagreed() {
        let mut health = Health::new(TICK_MS);
        assert_eq!(run(&mut health, 300, 1_000_000, &[2]).trust, ClockTrust::Steady);
        health.heard(NodeId(2), TimestampMs(9_000_000), false);
        assert_eq!(
            present(&mut health, 1_015_000),
            Present { time: TimestampMs(1_015_000), trust: ClockTrust::Untrusted }
        );
        assert_eq!(run(&mut health, REPORT_AGE_TICKS_MAX, 1_015_000, &[2]).trust, ClockTrust::Trusted);
        assert_eq!(run(&mut health, 1, 1_025_000, &[2]).trust, ClockTrust::Steady);
    }

    #[test]
    fn nodes_that_are_heard_count_though_the_cluster_is_not_known_to_have_them() {
        let mut health = Health::new(TICK_MS);
        for (node, clock) in [(2, 900_000), (3, 900_000), (4, 100_000)] {
            health.heard(NodeId(node), TimestampMs(clock), false);
        }
        let expected = Present { time: TimestampMs(300_000), trust: ClockTrust::Untrusted };
        assert_eq!(health.check_clock(TimestampMs(300_000), || 1).0, expected, "two of four");
    }

    #[test]
    fn without_agreement_the_time_is_the_latest_that_a_majority_of_the_cluster_has_reached() {
        for (others, time) in
            [(&[100, 200, 400, 500][..], 300), (&[100, 200, 400], 200), (&[400, 500], 300), (&[100], 300)]
        {
            let mut health = Health::new(TICK_MS);
            (2..).zip(others).for_each(|(node, second)| health.heard(NodeId(node), TimestampMs(second * 1_000), false));
            let expected = Present { time: TimestampMs(time * 1_000), trust: ClockTrust::Untrusted };
            assert_eq!(health.check_clock(TimestampMs(300_000), || 5).0, expected, "{others:?}");
        }
    }
}
