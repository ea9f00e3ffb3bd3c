//! Grows a cluster to six nodes in three zones, then disconnects entire zones while replicas move.
//!
//! The initial members span only two zones, so the balancer must repair every Raft group. Clients can reach all nodes
//! throughout, so consumers stay on a disconnected follower until it sends them away.

mod clients;
mod quotas;
pub mod spread;

use super::super::clients::{fields::sent, stubs};
use super::super::machine::End;
use super::super::network::{between, set_weather, Network};
use super::super::options::Options;
use super::cluster::{said, Cluster, NODES, SPARES};
use super::Judged;
use crate::rule;
use balsa::client::NodeMark;
use balsa::common::level::Level;
use balsa::common::wire;
use balsa::ids::{GroupId, NodeId};
use balsa::node::config::NodeConfig;
use balsa::state::catalog::Catalog;
use clients::Target;
use futures::future::{join_all, select_all, try_join_all};
use madsim::time::{sleep, timeout};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

/// Nodes 1 and 2 are in the first, and so on.
const ZONES: [&str; 3] = ["a", "b", "c"];
const ALL_NODES: RangeInclusive<u32> = 1..=6;
const TOPIC: &str = "zoned";
const PARTITIONS: u32 = 4;
/// Is created once all zones exist.
const LATE_TOPIC: &str = "late";
const FAILOVER_BOUND: Duration = Duration::from_secs(3);
/// The delay of a message, and of a sync.
const DELAY: RangeInclusive<Duration> = Duration::from_millis(1)..=Duration::from_millis(3);
/// The simulated network retries held data at least this often.
const RECONNECTED: Duration = Duration::from_secs(11);
/// In this time, a proposal to a healthy catalog takes effect on all nodes.
const COMMITTED: Duration = Duration::from_secs(1);
/// An idle balancer plans at least this often.
const BALANCED: Duration = Duration::from_secs(3);

struct Scene<'a> {
    cluster: &'a Cluster,
    rng: RefCell<StdRng>,
    last_payload: Cell<u64>,
    /// The payloads that were acknowledged or read, by partition and offset.
    records: RefCell<BTreeMap<(u32, u64), u64>>,
    /// The next offset of each consumer, by zone and partition.
    consumed: RefCell<BTreeMap<(usize, u32), u64>>,
    follower_reads: Cell<u64>,
}

fn zone_of(node: u32) -> usize {
    (node as usize - 1) / 2
}

/// The other node of its zone.
fn sibling(node: u32) -> u32 {
    ((node - 1) ^ 1) + 1
}

/// [`FAILOVER_BOUND`] assumes the default timeouts and healthy disks.
pub fn options(options: &Options) -> Options {
    let (tick_ms, election_ticks) = (NodeConfig::TICK_MS, NodeConfig::ELECTION_TICKS as usize);
    Options { tick_ms, election_ticks, sync_delay: DELAY, ..options.clone() }
}

pub async fn play(cluster: &mut Cluster) -> Judged {
    set_weather(0.0, &DELAY);
    cluster.onlooker.seen().spread = Some(spread::Spread::default());
    let rng = RefCell::new(StdRng::seed_from_u64(cluster.rng.gen()));
    let (last_payload, records, consumed, follower_reads) = Default::default();
    let scene = Scene { cluster, rng, last_payload, records, consumed, follower_reads };
    scene.bootstrap().await?;
    tokio::select! {
        biased;
        played = scene.operate() => played?,
        () = scene.run_clients() => {}
    }
    scene.check_replicas().await?;
    scene.cluster.stage.hit("maintenance.zones");
    Ok(())
}

impl Scene<'_> {
    fn draw(&self, range: RangeInclusive<u32>) -> u32 {
        self.rng.borrow_mut().gen_range(range)
    }

    fn catalog(&self) -> Arc<Catalog> {
        self.cluster.onlooker.seen().spread.as_ref().and_then(spread::Spread::catalog).expect("the cluster exists")
    }

    fn voters(&self, partition: u32) -> Vec<NodeId> {
        self.catalog().partition_of(TOPIC, partition).expect("the topic exists").nodes()
    }

    fn leader(&self, topic: &str, partition: u32) -> Option<u32> {
        Some(self.catalog().partition_of(topic, partition)?.leader?.node.0)
    }

    /// Node 3 gets its zone only with a restart, after the Raft groups were created.
    async fn bootstrap(&self) -> Judged {
        let (cluster, late) = (self.cluster, *NODES.end());
        let set_zone = |node: u32| cluster.machine(node).set_zone(ZONES[zone_of(node)]);
        ALL_NODES.filter(|node| *node != late).for_each(set_zone);
        cluster.found(Level::NEWEST).await?;
        cluster.make_topic(TOPIC, PARTITIONS, 0).await?;
        for target in Target::all() {
            let write = async || self.write(target, 1).await;
            cluster.until(rule::LIVENESS, &format!("{target:?} commits"), write).await?;
        }
        set_zone(late);
        cluster.machine(late).end(End::Kill);
        cluster.start(late);
        Ok(())
    }

    async fn operate(&self) -> Judged {
        for node in ALL_NODES {
            if SPARES.contains(&node) {
                self.cluster.start_joining_as(node);
            }
            let has_zone = async || {
                let catalog = self.catalog();
                let zone = catalog.zones().of(NodeId(node)).map(|zone| &**zone);
                (zone == Some(ZONES[zone_of(node)])).then_some(()).ok_or_else(|| format!("it has {zone:?}"))
            };
            self.cluster.until(rule::ZONES_SPREAD, &format!("node {node} registers its zone"), has_zone).await?;
        }
        sleep(COMMITTED).await; // plans that were made without the last zone
        self.cluster.onlooker.seen().spread.get_or_insert_default().checks_plans = true;
        self.settle().await?;
        self.cluster.make_topic(LATE_TOPIC, 3, 0).await?;
        // The other node of the zone gets twice the average load, which only a move across zones could even out.
        let drained = NodeId(self.draw(ALL_NODES));
        self.mark(drained, NodeMark::Draining).await?;
        sleep(BALANCED).await;
        self.settle().await?;
        self.mark(drained, NodeMark::None).await?;
        let first = self.catalog().leader(GroupId::CATALOG).map_or(0, |leader| zone_of(leader.node.0));
        self.lose_zone(first).await?;
        let second = (first + self.draw(1..=2) as usize) % ZONES.len();
        let prefer = async || self.prefer_leaders_in(second).await;
        self.cluster.until(rule::LIVENESS, "leader zones are set", prefer).await?;
        quotas::check(self).await?;
        self.lose_zone(second).await?;
        match self.follower_reads.get() {
            0 => Err((rule::RACK_READS, "no consumer got records from a follower".to_owned())),
            _ => Ok(()),
        }
    }

    async fn prefer_leaders_in(&self, zone: usize) -> Result<(), String> {
        let leader_zones = Some(wire::ZoneList { names: vec![ZONES[zone].to_owned()] });
        let request = sent(wire::TopicDefaults { leader_zones, ..Default::default() });
        let response = stubs::topics(self.cluster.machine(1).id).defaults(request).await;
        response.map(drop).map_err(|status| status.message().to_owned())
    }

    async fn mark(&self, node: NodeId, mark: NodeMark) -> Judged {
        let ask = async || said(self.cluster.client.mark_node(node, mark, false, false).await);
        self.cluster.until(rule::LIVENESS, &format!("node {node} is marked {mark:?}"), ask).await.map(drop)
    }

    async fn settle(&self) -> Judged {
        let is_settled = async || spread::check_settled(&self.catalog());
        self.cluster.until(rule::ZONES_SPREAD, "all Raft groups are spread", is_settled).await
    }

    /// Moves one replica within its zone, after a random delay.
    async fn begin_move(&self, partition: u32) {
        sleep(Duration::from_millis(self.draw(0..=400).into())).await;
        let mut voters = self.voters(partition);
        let moved = self.draw(0..=2) as usize;
        voters[moved] = NodeId(sibling(voters[moved].0));
        let _ = self.cluster.client.move_partition(TOPIC, partition, &voters, false).await;
    }

    async fn lose_zone(&self, zone: usize) -> Judged {
        let (cluster, mut network) = (self.cluster, Network::default());
        let move_replicas = async || {
            join_all((0..PARTITIONS).map(|partition| self.begin_move(partition))).await;
            let moving = self.catalog().moving().count();
            (moving > 0).then_some(moving).ok_or_else(|| "nothing moves".to_owned())
        };
        let moving = cluster.until(rule::LIVENESS, "moves begin", move_replicas).await?;
        let (lost, others): (Vec<u32>, Vec<u32>) = ALL_NODES.partition(|node| zone_of(*node) == zone);
        let machines = |nodes: &[u32]| Vec::from_iter(nodes.iter().map(|node| cluster.machine(*node).sim));
        cluster.stage.event(0, "maintenance", &[zone as u64], || format!("{lost:?} are cut off during {moving} moves"));
        network.cut(&between(&machines(&lost), &machines(&others)));
        try_join_all(Target::all().map(|target| self.fails_over(target, &lost, &others))).await?;
        self.consumers_catch_up().await?;
        sleep(BALANCED).await;
        network.mend_all();
        sleep(RECONNECTED).await;
        self.settle().await?;
        self.consumers_catch_up().await
    }

    async fn fails_over(&self, target: Target, lost: &[u32], others: &[u32]) -> Judged {
        let writes = others.iter().map(|node| Box::pin(self.write_until_done(target, *node)));
        if timeout(FAILOVER_BOUND, select_all(writes)).await.is_err() {
            let what = format!("{target:?} acknowledges nothing within {FAILOVER_BOUND:?} without nodes {lost:?}");
            return Err((rule::ZONE_SURVIVED, what));
        }
        if let Target::Partition(partition) = target {
            // These nodes lack the new record, and may not have noticed the cut yet.
            join_all(lost.iter().map(|node| self.fetch_at_end(partition, *node))).await;
        }
        Ok(())
    }
}
