//! Decides from the reports of each period whether this node is slow, and which links are bad.
//!
//! Each node assesses only itself, and reports the result, so all nodes agree on it. It must be slow both absolutely and
//! beside a majority: 3 ms beside 1 ms harms nobody, and if all disks are slow there is no better leader.

use super::{Cause, HealthReport, HealthTable, LinkFault, Slowness, SEGMENT_IO_MS_MAX};
use balsa_common::ids::NodeId;
use std::collections::BTreeMap;

/// A slow node or link takes at least this many times as long as the others, and at least these milliseconds.
const FACTOR: u32 = 5;
const SYNC_MS_MIN: u32 = 50;
const DELAY_MS_MIN: u32 = 40;
const LINK_DELAY_MS_MIN: u32 = 150;
/// Multiplies those milliseconds for a busy node. Its load would only follow its leaders.
const BUSY_FACTOR: u32 = 8;
/// Followers write as much as leaders, so load explains less of a difference between disks.
const BUSY_DISK_FACTOR: u32 = 3;

/// The periods for which a fault must last. A stopped node's report expires sooner, so its links never count as cut.
const CONFIRMING_PERIODS: u32 = 7;
/// A bad period outweighs this many good ones, so that a fault which comes and goes adds up.
const SYMPTOM_WEIGHT: u32 = 2;
const SCORE_MAX: u32 = SYMPTOM_WEIGHT * CONFIRMING_PERIODS;
/// A link that breaks again within this many periods is unreliable, also while it works.
const FLAPPING_PERIODS: u32 = 120;
/// A node without leaders looks healthier than it is. It returns after 30 s, and twice as late each time, up to 16 min.
const FIRST_HOLD_PERIODS: u32 = 60;
const DOUBLINGS_MAX: u32 = 5;
/// An hour of health resets that.
const FORGETTING_PERIODS: u32 = 7_200;

/// Turns a noisy symptom into a steady result.
#[derive(Default)]
struct Alarm {
    score: u32,
    times_raised: u32,
    /// Periods since the symptom was last confirmed.
    quiet_periods: u32,
}

impl Alarm {
    fn update(&mut self, has_symptom: bool) {
        self.score =
            if has_symptom { SCORE_MAX.min(self.score + SYMPTOM_WEIGHT) } else { self.score.saturating_sub(1) };
        if self.score == SCORE_MAX {
            self.times_raised += u32::from(!self.is_raised());
            self.quiet_periods = 0;
        } else if self.quiet_periods < FORGETTING_PERIODS {
            self.quiet_periods += 1;
        } else {
            self.times_raised = 0;
        }
    }

    fn is_raised(&self) -> bool {
        self.times_raised > 0 && self.quiet_periods < FIRST_HOLD_PERIODS << DOUBLINGS_MAX.min(self.times_raised - 1)
    }
}

#[derive(Default)]
struct LinkHistory {
    cut_periods: u32,
    /// For how long it has been down while both nodes ran.
    outage_periods: u32,
    /// At some time since it went down, no third node reached both ends.
    may_be_restart: bool,
    /// Counts down from the end of the last such outage.
    probation_periods: u32,
    slowness: Alarm,
}

impl LinkHistory {
    /// In a short outage, one end never gets the other's report, and needs a third node as its witness.
    fn update(&mut self, is_slow: bool, ends_down: usize, has_witness: bool) {
        self.cut_periods = if ends_down > 0 { self.cut_periods.saturating_add(1) } else { 0 };
        self.may_be_restart = ends_down > 0 && (self.may_be_restart || !has_witness);
        if ends_down == 2 || ends_down == 1 && !self.may_be_restart {
            self.outage_periods = self.outage_periods.saturating_add(1);
        } else if std::mem::take(&mut self.outage_periods) > 1 {
            self.probation_periods = FLAPPING_PERIODS;
        } else {
            self.probation_periods = self.probation_periods.saturating_sub(1);
        }
        let is_flapping = self.outage_periods > 1 && self.probation_periods > 0;
        if is_flapping {
            self.slowness.score = SCORE_MAX;
        }
        self.slowness.update(is_slow || is_flapping);
    }
}

pub(super) struct Assessment {
    me: NodeId,
    timeout_factor: u32,
    alarm: Alarm,
    last_symptom: Slowness,
    links: BTreeMap<(NodeId, NodeId), LinkHistory>,
}

impl Assessment {
    pub fn new(me: NodeId, timeout_factor: u32) -> Assessment {
        let (alarm, last_symptom, links) = Default::default();
        Assessment { me, timeout_factor, alarm, last_symptom, links }
    }

    /// Takes one period's reports, this node's among them. `stall_ms` is how late its timers fire.
    pub fn update(&mut self, reports: BTreeMap<NodeId, HealthReport>, nodes: usize, stall_ms: u32) -> HealthTable {
        let mut table = HealthTable { reports, ..HealthTable::default() };
        let delays = BTreeMap::from_iter(table.running().into_iter().map(|node| (node, least_delay_ms(&table, node))));
        let symptom = self.symptom(&table, &delays, nodes, stall_ms);
        self.alarm.update(symptom.is_some());
        self.last_symptom = Slowness { is_over: self.alarm.score == 0, ..symptom.unwrap_or(self.last_symptom) };
        table.reports.entry(self.me).or_default().slowness = self.alarm.is_raised().then_some(self.last_symptom);

        let mut slow = Vec::from_iter(table.reports.iter().filter_map(|(node, it)| Some((*node, it.slowness?))));
        slow.sort_by_key(|(_, slowness)| slowness.is_over);
        let slow_now = slow.iter().filter(|(_, slowness)| !slowness.is_over).count();
        // Of two nodes, each commit waits for the slow one, whichever leads.
        let demoted = if nodes > 2 { slow_now.max((nodes - 1) / 2) } else { 0 };
        table.slow = slow.into_iter().take(demoted).collect();
        table.bad_links = self.bad_links(&table, &delays);
        table
    }

    fn symptom(
        &self,
        table: &HealthTable,
        delays: &BTreeMap<NodeId, u32>,
        nodes: usize,
        stall_ms: u32,
    ) -> Option<Slowness> {
        let own = table.reports.get(&self.me)?;
        let compare = |cause: Cause, ms_min: u32, figure: &dyn Fn(&HealthReport) -> u32| {
            let is_usual = |it: &&HealthReport| it.node_id != own.node_id && it.slowness.is_none_or(|it| it.is_over);
            let mut others = Vec::from_iter(table.reports.values().filter(is_usual).map(figure));
            others.sort_unstable();
            // If nodes are down, slow themselves or too old to report, it must stand out from all the rest.
            let (ms, usual_ms) = (figure(own), *others.get(nodes / 2).or(others.last())?);
            let slowness = Slowness { cause: cause.into(), ms, usual_ms, is_over: false };
            stands_out(ms, usual_ms, ms_min).then_some(slowness)
        };
        let cause = if stall_ms >= DELAY_MS_MIN / 2 { Cause::Cpu } else { Cause::Network };
        let (factor, disk_factor) = if own.is_busy { (BUSY_FACTOR, BUSY_DISK_FACTOR) } else { (1, 1) };
        compare(cause, DELAY_MS_MIN * factor, &|it| delays[&NodeId(it.node_id)])
            .or_else(|| compare(Cause::Disk, SYNC_MS_MIN * disk_factor, &|it| it.sync_ms))
            // A sync that hangs gives no sample.
            .or_else(|| compare(Cause::Disk, SYNC_MS_MIN, &|it| it.write_ms).filter(|_| own.is_retired))
            .or_else(|| compare(Cause::Disk, SEGMENT_IO_MS_MAX, &|it| it.segment_io_ms))
    }

    fn bad_links(
        &mut self,
        table: &HealthTable,
        delays: &BTreeMap<NodeId, u32>,
    ) -> BTreeMap<(NodeId, NodeId), LinkFault> {
        self.links.retain(|(one, other), _| delays.contains_key(one) && delays.contains_key(other));
        let mut bad = BTreeMap::new();
        for (&one, &other) in delays.keys().flat_map(|one| delays.range(one..).skip(1).map(move |it| (one, it.0))) {
            let ms = table.both_ways(one, other).map(|link| link.delay_ms).min().unwrap_or(0);
            let is_busy = [one, other].iter().filter_map(|node| table.reports.get(node)).any(|it| it.is_busy);
            let is_explained = table.slow.contains_key(&one) || table.slow.contains_key(&other);
            let history = self.links.entry((one, other)).or_default();
            let usual_ms = delays[&one].max(delays[&other]);
            let is_slow =
                !is_explained && stands_out(ms, usual_ms, LINK_DELAY_MS_MIN * if is_busy { BUSY_FACTOR } else { 1 });
            let has_witness = delays.keys().any(|third| table.reaches(*third, one) && table.reaches(*third, other));
            history.update(is_slow, table.both_ways(one, other).filter(|link| !link.is_up).count(), has_witness);
            if history.cut_periods >= CONFIRMING_PERIODS * self.timeout_factor {
                bad.insert((one, other), LinkFault::Cut);
            } else if history.slowness.is_raised() && !is_explained {
                bad.insert((one, other), LinkFault::Slow { is_over: history.slowness.score == 0 });
            }
        }
        bad
    }
}

fn stands_out(ms: u32, usual_ms: u32, ms_min: u32) -> bool {
    ms >= ms_min && ms / FACTOR >= usual_ms
}

/// A delay that all peers see is the node's own. A link that is down measures nothing.
fn least_delay_ms(table: &HealthTable, node: NodeId) -> u32 {
    let links = table.reports.keys().filter_map(|peer| table.link(*peer, node));
    links.min_by_key(|link| (!link.is_up, link.delay_ms)).map_or(0, |link| link.delay_ms)
}
