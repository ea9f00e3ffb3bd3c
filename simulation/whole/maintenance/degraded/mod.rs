//! One fault, or a pair, lasts for a minute. Meanwhile each kind of client must be served, leaders must settle, and every node's status
//! must name the cause. Without a fault, it must name none.

mod clients;

use super::super::clients::stubs;
use super::super::machine::End;
use super::super::network::{between, set_weather, Network};
use super::super::options::Options;
use super::cluster::{said, Cluster, NODES};
use super::Judged;
use crate::rule;
use balsa::client::NodeState;
use balsa::common::level::Level;
use balsa::common::probe::links::{LinkFaults, LINK_FAULTS};
use balsa::common::wire;
use balsa::storage::disk::sim::OperationKind;
use clients::{Kind, KINDS, PARTITIONS, TOPIC};
use futures::future::{join_all, pending};
use madsim::time::{sleep, timeout, Instant};
use rand::Rng;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

/// Guarantee 16 applies from this time after a fault began.
const REMEDIED: Duration = Duration::from_secs(15);
/// Links that have just become slow still have the window of fast ones, which can delay heartbeats until then.
const WINDOW_DRAINED: Duration = Duration::from_secs(5);
const OBSERVED: Duration = Duration::from_secs(45);
/// For how long the first of two slow disks is slow.
const FIRST_SLOW_DISK: Duration = Duration::from_secs(20);
const ROUND_TIMEOUT: Duration = Duration::from_secs(30);
const BULK_PARTITIONS: u32 = 36;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    SlowDisks,
    CutLink,
    SlowDisk,
    FullLinks,
    DeadLanes,
    ClosedPort,
    SlowDisksAndCrash,
    FullDisk,
    Crash,
    StarvedNode,
    Demotion,
    Nothing,
    /// Among four nodes, so that each has one.
    TwoCutLinks,
    /// The slow disk is that of the third node.
    CutLinkAndSlowDisk,
    /// Another node's disk recovers at the same moment.
    SecondSlowDisk,
}
use Fault::*;

pub const FAULTS: [Fault; 15] = [
    SlowDisks,
    CutLink,
    SlowDisk,
    FullLinks,
    DeadLanes,
    ClosedPort,
    SlowDisksAndCrash,
    FullDisk,
    Crash,
    StarvedNode,
    Demotion,
    Nothing,
    TwoCutLinks,
    CutLinkAndSlowDisk,
    SecondSlowDisk,
];

impl Fault {
    fn nodes(self) -> RangeInclusive<u32> {
        1..=NODES.end() + u32::from(self == TwoCutLinks)
    }
}

/// When it began, and how long it took or why it failed.
type Round = (Instant, Result<Duration, String>);

struct Scene<'a> {
    cluster: &'a Cluster,
    fault: Fault,
    /// It leads the keys at first.
    victim: u32,
    /// By client and node.
    rounds: RefCell<BTreeMap<(Kind, u32), Vec<Round>>>,
}

/// With tiny files, a slow disk would spend its time on starting new ones.
pub fn options(mut options: Options) -> Options {
    let journal = &mut options.sizes.journal;
    (journal.first_file_bytes, journal.file_bytes, journal.base_move_bytes) = (2 << 20, 2 << 20, 256 << 10);
    (journal.group_commit_bytes_max, journal.restated_bytes_max) = (512 << 10, 16 << 20);
    options.sizes.unsynced_bytes_max = 1 << 20;
    Options { segment_bytes: 1 << 20, one_address: None, ..options }
}

pub async fn play(cluster: &mut Cluster, fault: Fault) -> Judged {
    set_weather(0.0, &(Duration::from_millis(1)..=Duration::from_millis(3)));
    let phase = Duration::from_millis(cluster.rng.gen_range(0..2_000));
    cluster.found(Level::NEWEST).await?;
    for node in NODES {
        let grant = async || clients::grant_lease(cluster.machine(node).id).await.map_err(|error| error.to_string());
        cluster.until(rule::LIVENESS, "a lease is granted", grant).await?;
    }
    for spare in fault.nodes().filter(|node| !NODES.contains(node)) {
        cluster.start_joining_as(spare);
        let has_joined = async || {
            let nodes = said(cluster.client.status(false).await)?.nodes;
            ensure(nodes.iter().any(|node| node.id.0 == spare && node.state == NodeState::Up), String::new)
        };
        cluster.until(rule::LIVENESS, "a node joins", has_joined).await?;
    }
    cluster.make_topic(TOPIC, PARTITIONS, 1).await?;
    cluster.make_topic("transactions", PARTITIONS, 0).await?;
    if fault == FullLinks {
        cluster.make_topic("bulk", BULK_PARTITIONS, 0).await?;
    }
    let leader = async || {
        let keys = said(cluster.client.status(false).await)?.partitions.into_iter().find(|it| it.topic == ":keys");
        keys.and_then(|it| Some(it.leader?.node.0)).ok_or_else(String::new)
    };
    let victim = cluster.until(rule::LIVENESS, "the keys have a leader", leader).await?;
    let scene = Scene { cluster, fault, victim, rounds: RefCell::default() };
    let result = scene.play(phase).await;
    LINK_FAULTS.take();
    cluster.stage.hit("maintenance.degraded");
    result.map_err(|what| (rule::KEEPS_SERVING, format!("{fault:?}, node {victim}: {what}")))
}

fn ensure(holds: bool, what: impl FnOnce() -> String) -> Result<(), String> {
    holds.then_some(()).ok_or_else(what)
}

impl Scene<'_> {
    async fn play(&self, phase: Duration) -> Result<(), String> {
        let clients =
            join_all(self.fault.nodes().flat_map(|node| self.kinds(node).map(move |kind| self.repeat(kind, node))));
        let earlier_fault = if self.fault == SecondSlowDisk { FIRST_SLOW_DISK } else { Duration::ZERO };
        let healthy = Duration::from_secs(6) + phase + earlier_fault;
        tokio::select! {
            biased;
            checked = self.check(healthy) => checked?,
            injected = self.inject(healthy - earlier_fault) => injected?,
            _ = clients => {}
        }
        if self.fault == Crash {
            self.check_quiescence().await?;
        }
        Ok(())
    }

    /// The clients of a node, none of which may fail.
    fn kinds(&self, node: u32) -> impl Iterator<Item = Kind> + '_ {
        KINDS.into_iter().filter(move |kind| match kind {
            // A simulated node cannot forward etcd's calls, and one that has joined has no replica of the keys.
            Kind::Put | Kind::Watch | Kind::Lease => NODES.contains(&node),
            // While leaders return to the first node, the slow one knows none for a moment.
            Kind::Read => self.fault != SecondSlowDisk || node != self.victim,
            _ => true,
        })
    }

    async fn repeat(&self, kind: Kind, node: u32) {
        for round in node.. {
            let began = Instant::now();
            let result = match timeout(ROUND_TIMEOUT, clients::run(kind, self.cluster.machine(node).id, round)).await {
                Ok(result) => result.map(|()| began.elapsed()).map_err(|status| status.message().to_owned()),
                Err(_) => Err("it timed out".to_owned()),
            };
            self.rounds.borrow_mut().entry((kind, node)).or_default().push((began, result));
            sleep(Duration::from_millis(if kind == Kind::Append { 700 } else { 2_300 })).await;
        }
    }

    async fn inject(&self, after: Duration) -> Result<(), String> {
        sleep(after).await;
        let (cluster, victim, none) = (self.cluster, self.cluster.machine(self.victim), LinkFaults::default());
        let slow = |node, ms| cluster.machine(node).disk().set_delay(OperationKind::Sync, Duration::from_millis(ms));
        let cut =
            |one, other| Network::default().cut(&between(&[cluster.machine(one).sim], &[cluster.machine(other).sim]));
        let second = self.victim % 3 + 1;
        let third = second % 3 + 1;
        match self.fault {
            SlowDisks => NODES.for_each(|node| slow(node, 1_200)),
            SlowDisksAndCrash => {
                NODES.for_each(|node| slow(node, 1_200));
                sleep(Duration::from_secs(3)).await;
                victim.end(End::Kill);
            }
            SlowDisk => slow(self.victim, 600),
            FullDisk => victim.disk().set_capacity(Some(victim.disk().bytes_used() + cluster.reserve_bytes() / 20 * 9)),
            Crash => drop(victim.end(End::Kill)),
            CutLink => cut(self.victim, second),
            TwoCutLinks => {
                cut(self.victim, second);
                cut(third, 4);
            }
            CutLinkAndSlowDisk => {
                cut(self.victim, second);
                slow(third, 600);
            }
            SecondSlowDisk => {
                slow(second, 600);
                sleep(FIRST_SLOW_DISK).await;
                slow(second, 0);
                slow(self.victim, 600);
            }
            DeadLanes => LINK_FAULTS.set(LinkFaults { drops_lanes: true, ..none }),
            ClosedPort => LINK_FAULTS.set(LinkFaults { closed_port: Some(self.victim), ..none }),
            FullLinks => {
                LINK_FAULTS.set(LinkFaults { bytes_per_second: Some(40_000), ..none });
                let produce = async |partition| loop {
                    let _ = cluster
                        .client
                        .append("bulk", partition, stubs::batch(1, 1, 7_000, None), &Default::default())
                        .await;
                    sleep(Duration::from_millis(10)).await;
                };
                join_all((0..BULK_PARTITIONS).map(produce)).await;
            }
            StarvedNode => loop {
                victim.pause();
                sleep(Duration::from_millis(200)).await;
                victim.resume();
                sleep(Duration::from_millis(10)).await;
            },
            Demotion => said(cluster.client.demote_node(self.victim, false).await)?,
            Nothing => {}
        }
        pending().await
    }

    /// The nodes through which clients must be served.
    fn serving(&self) -> impl Iterator<Item = u32> + '_ {
        let is_out = matches!(self.fault, Crash | SlowDisksAndCrash | ClosedPort | FullDisk);
        self.fault.nodes().filter(move |node| !is_out || *node != self.victim)
    }

    async fn status(&self, node: u32) -> Result<wire::StatusResponse, String> {
        let response = stubs::cluster(self.cluster.machine(node).id).status(wire::StatusRequest::default()).await;
        Ok(response.map_err(|status| format!("node {node} has no status: {status}"))?.into_inner())
    }

    async fn terms(&self) -> Result<u64, String> {
        let status = balsa::client::ClusterStatus::from(self.status(self.victim % 3 + 1).await?);
        Ok(status.partitions.iter().filter_map(|it| Some(it.leader.as_ref()?.term.0)).sum())
    }

    async fn check(&self, healthy: Duration) -> Result<(), String> {
        sleep(healthy).await;
        let (began, mut terms) = (Instant::now(), self.terms().await?);
        let remedied = began + if self.fault == DeadLanes { Duration::from_secs(5) } else { REMEDIED };
        sleep(WINDOW_DRAINED).await;
        if self.fault == FullLinks {
            terms = self.terms().await?;
        }
        sleep(REMEDIED - WINDOW_DRAINED).await;
        if !matches!(self.fault, SlowDisks | FullLinks | DeadLanes | Nothing) {
            terms = self.terms().await?;
        }
        if self.fault == SecondSlowDisk {
            self.check_status(self.victim).await?;
        }
        sleep(OBSERVED).await;
        // A few leaders may return to their preferred nodes, and more if one has recovered.
        let elections = self.terms().await?.abs_diff(terms);
        ensure(elections <= 2 || self.fault == SecondSlowDisk, || format!("{elections} needless elections"))?;
        for node in self.serving() {
            self.kinds(node).try_for_each(|kind| self.check_rounds(kind, node, began, remedied))?;
            self.check_status(node).await?;
        }
        self.check_kafka().await
    }

    fn check_rounds(&self, kind: Kind, node: u32, began: Instant, remedied: Instant) -> Result<(), String> {
        let rounds = self.rounds.borrow().get(&(kind, node)).cloned().unwrap_or_default();
        let during = rounds.iter().filter(|(at, _)| *at >= remedied).map(|(_, result)| result.clone());
        let mut during = during
            .collect::<Result<Vec<_>, _>>()
            .map_err(|why| format!("{kind:?} fails through node {node}: {why}"))?;
        during.sort_unstable();
        let median = *during.get(during.len() / 2).ok_or_else(|| format!("{kind:?} hangs through node {node}"))?;
        let before = rounds.into_iter().filter(|(at, _)| *at + Duration::from_millis(100) < began).skip(1);
        let usual = before.filter_map(|(_, result)| result.ok()).max().unwrap_or_default();
        let is_bounded = matches!(self.fault, SlowDisk | StarvedNode)
            && node != self.victim
            && matches!(kind, Kind::Append | Kind::Put);
        ensure(!is_bounded || median <= 2 * usual, || {
            format!("{kind:?} takes {median:?} through node {node}, not {usual:?}")
        })
    }

    async fn check_status(&self, node: u32) -> Result<(), String> {
        let status = self.status(node).await?;
        let names = |kind: &str| {
            status.problem_details.iter().any(|it| it.kind == kind && [it.node, it.peer].contains(&Some(self.victim)))
        };
        let kinds = Vec::from_iter(status.problem_details.iter().map(|it| it.kind.as_str()));
        let notes = |word: &str| status.notes.iter().any(|note| note.contains(word));
        let leads = status.nodes.iter().any(|it| it.id == self.victim && it.leads > 0);
        let is_right = match self.fault {
            SlowDisks => notes("sync") && !names("node_slow"),
            SlowDisk | SecondSlowDisk | StarvedNode => names("node_slow") && !leads,
            CutLink => names("link_cut") && !leads && status.tolerance.as_ref().is_some_and(|it| it.node_failures == 0),
            TwoCutLinks => kinds == ["link_cut", "link_cut"],
            CutLinkAndSlowDisk => names("link_cut") && !names("node_slow") && kinds.contains(&"node_slow"),
            ClosedPort | Crash | SlowDisksAndCrash => names("node_unreachable"),
            FullDisk => names("disk_full"),
            Demotion => notes("demoted") && !leads,
            FullLinks => status.problem_details.iter().all(|it| !it.kind.ends_with("_slow")),
            DeadLanes | Nothing => status.problems.is_empty() && !notes("slow"),
        };
        ensure(is_right, || {
            format!("node {node} reports {:?} and {:?}; it leads: {leads}", status.problems, status.notes)
        })
    }

    async fn check_kafka(&self) -> Result<(), String> {
        if self.fault == ClosedPort {
            let response = clients::kafka_metadata(self.cluster.machine(self.victim).id).await;
            ensure(response.is_none(), || "it keeps a Kafka client that it cannot serve".to_owned())?;
        }
        for node in self.serving() {
            let partitions = clients::kafka_metadata(self.cluster.machine(node).id).await.unwrap_or_default();
            let in_sync = Vec::from_iter(partitions.iter().map(|it| it.isr_nodes.len()));
            let is_right = in_sync == [self.serving().count().min(NODES.count()); PARTITIONS as usize];
            ensure(is_right, || format!("node {node} lists {in_sync:?} replicas as in sync"))?;
        }
        Ok(())
    }

    async fn check_quiescence(&self) -> Result<(), String> {
        // A client may have stopped within a transaction, and its coordinator is not idle until that has ended.
        for node in self.serving() {
            let machine = self.cluster.machine(node).id;
            let transact = async || clients::run(Kind::Transaction, machine, 0).await.map_err(|it| it.to_string());
            self.cluster.until(rule::KEEPS_SERVING, "a last transaction", transact).await.map_err(|(_, what)| what)?;
        }
        let is_quiet = async || {
            let before = self.cluster.onlooker.seen().received.clone();
            sleep(Duration::from_secs(2)).await;
            ensure(before == self.cluster.onlooker.seen().received, || "messages still flow".to_owned())
        };
        self.cluster.until(rule::KEEPS_SERVING, "idle Raft groups quiesce", is_quiet).await.map_err(|(_, what)| what)
    }
}
