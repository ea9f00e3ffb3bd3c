//! The task that measures this node, sends its report to the peers, and publishes the health table.

use super::assessment::Assessment;
use super::meter::{Samples, SyncTimes};
use super::{lock, HealthReport, HealthTable, LinkReport, AGE_MAX, PERIOD};
use crate::directory::Peer;
use crate::{Peers, Shared};
use balsa_common::ids::NodeId;
use balsa_common::metrics::Metrics;
use balsa_common::random::Random;
use balsa_common::usage::processor_time;
use slog::{info, warn};
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, Instant};

/// A node is busy if it moves this much in a period, or uses half a core.
const BUSY_BYTES: u64 = 1 << 20;
/// It stays busy for this many periods, until the samples from that time are gone.
const BUSY_PERIODS: u32 = 16;
/// A link is reported as down after this many periods, and its replicas' lag is known as many after its return.
const SETTLING_PERIODS: u32 = 3;
/// A sync is not charged for writing at this rate. Under load, one node's group commits can be ten times as large as another's.
const WRITE_BYTES_PER_SECOND: f64 = 50e6;

/// Counters since the node started.
#[derive(Default)]
struct Totals {
    syncs: u64,
    sync_seconds: f64,
    synced_bytes: u64,
    bytes: u64,
    processor: Duration,
}

impl Totals {
    /// How long the syncs since `before` took on average, beyond what their size explains.
    fn mean_sync_since(&self, before: &Totals) -> Option<Duration> {
        let syncs = (self.syncs > before.syncs).then(|| self.syncs - before.syncs)?;
        let writing = (self.synced_bytes - before.synced_bytes) as f64 / WRITE_BYTES_PER_SECOND;
        Some(Duration::from_secs_f64((self.sync_seconds - before.sync_seconds - writing).max(0.0) / syncs as f64))
    }
}

/// In periods.
#[derive(Default)]
struct Outage {
    down_for: u32,
    lag_unknown_for: u32,
}

struct Monitor {
    shared: Arc<Shared>,
    metrics: Arc<Metrics>,
    segment_io: Box<dyn Fn() -> Duration + Send>,
    totals: Totals,
    syncs: SyncTimes,
    /// How late this task's timer fired.
    stalls: Samples<16>,
    busy_periods: u32,
    outages: BTreeMap<NodeId, Outage>,
    assessment: Assessment,
}

impl Peers {
    /// Keeps [`Peers::health`] up to date, until it is dropped. `segment_io` is the age of the oldest running operation on
    /// segments.
    pub fn monitor_health(
        &self,
        metrics: Arc<Metrics>,
        segment_io: Box<dyn Fn() -> Duration + Send>,
    ) -> impl Future<Output = ()> {
        let (shared, assessment) =
            (self.shared.clone(), Assessment::new(self.shared.me.node_id, self.timeout_factor()));
        let (totals, syncs, stalls, busy_periods, outages) = Default::default();
        Monitor { shared, metrics, segment_io, totals, syncs, stalls, busy_periods, outages, assessment }.run()
    }
}

impl Monitor {
    async fn run(mut self) {
        let mut random = Random::new(self.shared.seed);
        loop {
            // A fixed period could always miss the pauses of a CPU quota.
            let (began, pause) = (Instant::now(), PERIOD * (400 + random.draw() % 200) as u32 / 500);
            sleep(pause).await;
            self.stalls.add(began.elapsed().saturating_sub(pause));
            self.sample(began.elapsed());

            let mut peers = self.shared.directory.all();
            peers.retain(|peer| peer.status().is_some());
            let mut reports = self.fresh_reports(&peers);
            reports.insert(self.shared.me.node_id, self.own_report(&peers));
            let table = self.assessment.update(reports, peers.len() + 1, self.stalls.reached_by(4));
            peers.iter().for_each(|peer| self.send(peer, &table));
            self.publish(table);
        }
    }

    fn sample(&mut self, elapsed: Duration) {
        let (sync_seconds, counts) = self.metrics.journal_syncs.get();
        let (syncs, synced_bytes) = (counts.iter().sum(), self.metrics.journal_bytes.get());
        let bytes = self.shared.health.traffic_bytes.load(Relaxed) + self.metrics.reads.bytes.get();
        let now = Totals { syncs, sync_seconds, synced_bytes, bytes, processor: processor_time() };
        if let Some(mean) = now.mean_sync_since(&self.totals) {
            self.syncs.add(mean);
            if mean > PERIOD * 3 / 2 {
                self.syncs.add(mean); // it left the previous period without a sample
            }
        }
        let is_busy =
            now.bytes - self.totals.bytes >= BUSY_BYTES || now.processor >= self.totals.processor + elapsed / 2;
        self.busy_periods = if is_busy { BUSY_PERIODS } else { self.busy_periods.saturating_sub(1) };
        self.totals = now;
    }

    fn fresh_reports(&self, peers: &[Arc<Peer>]) -> BTreeMap<NodeId, HealthReport> {
        let mut received = lock(&self.shared.health.received);
        received.retain(|node, it| it.age() < AGE_MAX && peers.iter().any(|peer| peer.node == *node));
        received.iter().map(|(node, it)| (*node, it.report.clone())).collect()
    }

    fn own_report(&mut self, peers: &[Arc<Peer>]) -> HealthReport {
        let links = peers.iter().filter_map(|peer| self.link_report(peer)).collect();
        let unacknowledged = lock(&self.shared.health.unacknowledged).recent(Instant::now());
        let loops = lock(&self.shared.health.loops);
        HealthReport {
            unacknowledged: unacknowledged.into_iter().map(|group| group.0).collect(),
            client_ports: lock(&self.shared.health.client_ports).clone(),
            node_id: self.shared.me.node_id.0,
            sync_ms: self.syncs.typical_ms(self.busy_periods > 0),
            write_ms: loops.values().map(|it| it.write_ms).max().unwrap_or(0),
            segment_io_ms: (self.segment_io)().as_millis().try_into().unwrap_or(u32::MAX),
            is_busy: self.busy_periods > 0,
            is_retired: loops.values().any(|it| it.is_retired),
            is_full: self.shared.report.reserve_reached.load(Relaxed),
            links,
            archive: (*lock(&self.shared.health.archive)).into(),
            ..HealthReport::default()
        }
    }

    fn link_report(&mut self, peer: &Peer) -> Option<LinkReport> {
        peer.meter.count_period();
        let (outage, is_up) = (self.outages.entry(peer.node).or_default(), peer.direct_address().is_some());
        outage.down_for = if is_up { 0 } else { outage.down_for.saturating_add(1) };
        outage.lag_unknown_for = match outage.down_for {
            1..SETTLING_PERIODS => return None,
            _ if peer.is_up() => outage.lag_unknown_for.saturating_sub(1),
            _ => SETTLING_PERIODS,
        };
        let loops = lock(&self.shared.health.loops);
        let lagging = loops.values().flat_map(|it| &it.lagging).filter(|(node, _)| *node == peer.node);
        let mut lagging = Vec::from_iter(lagging.map(|(_, group)| group.0));
        lagging.sort_unstable();
        let (delay_ms, is_lag_unknown) = (peer.meter.delay_ms(), outage.lag_unknown_for > 0);
        Some(LinkReport { node_id: peer.node.0, is_up, delay_ms, is_lag_unknown, lagging })
    }

    /// Sends this node's report, and those of the nodes that have no link with `peer`.
    fn send(&self, peer: &Peer, table: &HealthTable) {
        let received = lock(&self.shared.health.received);
        let others = received.iter().filter(|(node, it)| it.is_direct && table.is_down(**node, peer.node));
        let others = others.map(|(_, it)| HealthReport { age_ms: it.age().as_millis() as u32, ..it.report.clone() });
        peer.meter.set_reports(others.chain(table.reports.get(&self.shared.me.node_id).cloned()).collect());
        peer.queue(Vec::new());
    }

    fn publish(&self, new: HealthTable) {
        const ADVICE: &str = "see `balsa manual troubleshooting/a-slow-node-or-a-bad-link`";
        let (mut old, log) = (lock(&self.shared.health.table), &self.shared.log);
        for (node, slowness) in new.slow.iter().filter(|(node, _)| !old.slow.contains_key(node)) {
            warn!(log, "a node is slow; its leaders move to other nodes"; "slow_node" => %node,
                "reason" => HealthTable::describe(slowness), "advice" => ADVICE);
        }
        for node in old.slow.keys().filter(|node| !new.slow.contains_key(node) && new.reports.contains_key(node)) {
            info!(log, "a node that was slow may lead again"; "slow_node" => %node);
        }
        for (one, other) in new.bad_links.keys().filter(|link| !old.bad_links.contains_key(link)) {
            warn!(log, "a link between two nodes is bad; leaders move to nodes that reach both";
                "nodes" => format!("{one} and {other}"), "advice" => ADVICE);
        }
        *old = Arc::new(HealthTable {
            demoted: old.demoted.clone(),
            lacking_listeners: old.lacking_listeners.clone(),
            in_leader_zones: old.in_leader_zones.clone(),
            closed_to_clients: new.closed_client_ports(),
            ..new
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sync_is_slow_only_by_what_its_size_does_not_explain() {
        for (seconds, megabytes, mean_ms) in [(1.2, 0, 600), (1.2, 10, 500), (0.4, 20, 0), (0.1, 20, 0)] {
            let now =
                Totals { syncs: 2, sync_seconds: seconds, synced_bytes: megabytes * 1_000_000, ..Totals::default() };
            let mean = now.mean_sync_since(&Totals::default()).unwrap();
            assert!(mean.abs_diff(Duration::from_millis(mean_ms)) < Duration::from_millis(1), "{megabytes}: {mean:?}");
            assert_eq!(now.mean_sync_since(&now), None);
        }
    }
}
