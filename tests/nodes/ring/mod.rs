//! Three real processes on real files and sockets, under a steady load and one fault after another. Whatever happens,
//! every acknowledged record is read back at its offset from every node, all nodes return the same bytes, no record is
//! there twice, and each producer's records are in its order.
//!
//! A test causes each of its faults once, `cargo campaign` as many as there is time for. What real processes do
//! does not follow from the seed alone. A run can't be repeated step by step, as in the simulator, but what was drawn
//! can.

mod check;
mod damage;
mod faults;
mod load;

use crate::support::small_disk::SmallDisk;
use crate::support::{admit_heavy, seeds, trace, wait_until, Cluster, FAST_ELECTIONS};
use balsa::client::NewTopic;
use balsa::common::wire::{self, log_client::LogClient};
use check::{Canon, Extent};
use faults::{Fault, Ring, PROBES, RESERVE_BYTES};
use load::{Load, PARTITIONS, TOPIC};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::SeedableRng;
use std::collections::BTreeMap;
use std::time::Instant;

/// Room for a journal that has grown, and for the segments of a long run.
const SMALL_DISK_BYTES: u64 = 768 << 20;
/// Nodes that get a small disk of their own: a majority, so that it can be filled. The third lies on a real one.
const SMALL_DISKS: [usize; 2] = [0, 1];
/// What a partition keeps then; the rest is trimmed.
const KEPT_BYTES: usize = 24 << 20;
/// Enough that each kind of file is damaged a few times.
const ROUNDS_OF_DAMAGE: usize = 6;
/// In a long run each log is read from its beginning now and then, not after each cycle.
const WHOLE_EVERY: usize = 10;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_acknowledged_record_is_lost_when_processes_are_killed_or_frozen() {
    strike_with(&[Fault::KillOne, Fault::Freeze, Fault::KillAll], &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs strace, and root to mount small disks; run: cargo test --test nodes -- --ignored ring::"]
async fn no_acknowledged_record_is_lost_whatever_happens_to_the_processes_and_their_files() {
    trace::require();
    strike_with(&Fault::DECK, &SMALL_DISKS).await;
}

async fn strike_with(faults: &[Fault], small_disks: &[usize]) {
    let _heavy = admit_heavy();
    let (seed, time, began) = (seeds::first().unwrap_or(1), seeds::time(), Instant::now());
    println!("seed {seed}");
    let mut ring = Ring::start("ring-on-disk", seed, small_disks).await;
    let (mut deck, mut checked) = (Vec::new(), 0);
    for cycle in 1.. {
        if time.map_or(cycle > faults.len(), |time| began.elapsed() >= time) {
            break;
        }
        if deck.is_empty() {
            deck = faults.to_vec();
            deck.shuffle(&mut ring.random);
        }
        let fault = deck.pop().expect("a fault");
        let started = Instant::now();
        let struck = ring.strike(fault).await;
        let took = started.elapsed();
        let fresh = ring.check(checked, &struck, cycle % WHOLE_EVERY == 0).await;
        checked += fresh;
        if cycle % WHOLE_EVERY == 0 {
            ring.trim().await;
        }
        println!(
            "cycle {cycle:3} {fault:?} of {:?}: {:.1} s, and {:.1} s to see that all is there: {fresh} records more, {} in all, {} MiB",
            struck.iter().map(|node| node + 1).collect::<Vec<_>>(),
            took.as_secs_f64(),
            (started.elapsed() - took).as_secs_f64(),
            ring.canon.records(),
            ring.canon.bytes() >> 20
        );
    }
    ring.finish(checked).await;
}

/// On one node of three at a time, five files of any kind.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "is a soak; run: cargo campaign --only damage"]
async fn damage_to_any_files_of_a_node_heals_by_itself() {
    let (time, began) = (seeds::time(), Instant::now());
    let mut ring = Ring::start("damage", seeds::first().unwrap_or(2), &[]).await;
    let mut checked = 0;
    for round in 1.. {
        if time.map_or(round > ROUNDS_OF_DAMAGE, |time| began.elapsed() >= time) {
            break;
        }
        let struck = ring.damage().await;
        checked += ring.check(checked, &struck, false).await;
        if round % WHOLE_EVERY == 0 {
            ring.trim().await;
        }
    }
    println!("{} files damaged", ring.damages);
    ring.finish(checked).await;
}

impl Ring {
    /// Starts three nodes and the load, and waits until there is something to lose.
    async fn start(name: &str, seed: u64, small_disks: &[usize]) -> Ring {
        let settings = format!("segment_bytes = 4194304\nreserve_bytes = {RESERVE_BYTES}\n{FAST_ELECTIONS}");
        let mut cluster = Cluster::laid_out_with(name, 3, &settings);
        if small_disks.is_empty() {
            cluster.mix_loops();
        }
        let mount = |node: &usize| (*node, SmallDisk::mount(&cluster.nodes[*node].dir, SMALL_DISK_BYTES));
        let disks = small_disks.iter().map(mount).collect();
        cluster.nodes.iter_mut().for_each(|node| node.start());
        cluster.wait_until_up().await;
        let client = cluster.client();
        for (topic, partitions) in [(TOPIC, PARTITIONS), (PROBES, 1)] {
            let new = NewTopic { partitions: Some(partitions), ..NewTopic::default() };
            client.create_topic(topic, &new).await.expect("the topic is created");
        }
        let load = Load::start(&cluster).await;
        let random = StdRng::seed_from_u64(seed);
        let (tally, canon) = (BTreeMap::new(), Canon::default());
        let ring = Ring { cluster, load, canon, random, disks, tally, damages: 0, injections: BTreeMap::new() };
        for _ in 0..20 {
            ring.progress("at first").await;
        }
        ring
    }

    /// All nodes are up and return all that was acknowledged. Returns how many records that are beyond the first
    /// `checked`.
    async fn check(&mut self, checked: usize, struck: &[usize], whole: bool) -> usize {
        self.cluster.wait_until_up().await;
        self.progress("with all nodes up").await;
        let acknowledged = self.load.acknowledged(if whole { 0 } else { checked });
        for (at, node) in self.cluster.nodes.iter().enumerate() {
            let extent = if whole || struck.contains(&at) { Extent::Whole } else { Extent::Recent };
            let unread = self.canon.read(node, extent).await;
            assert!(unread.is_empty(), "node {}: {unread:?}", node.id);
            for partition in 0..PARTITIONS {
                let own =
                    acknowledged.iter().filter(|record| record.partition == partition).map(|record| record.offset);
                let read = self.canon.read_through(node.id, partition);
                assert!(own.max().is_none_or(|last| last < read), "node {} lacks acknowledged records", node.id);
            }
        }
        self.canon.holds(&acknowledged);
        self.cluster.nobody_panicked();
        acknowledged.len() - if whole { checked } else { 0 }
    }

    /// Lets go of the oldest records, which were checked on all nodes.
    async fn trim(&mut self) {
        let address = format!("http://{}", self.cluster.nodes[0].client);
        for (partition, offset) in self.canon.trim_to(KEPT_BYTES) {
            let request = wire::TrimRequest { topic: TOPIC.into(), partition, offset };
            wait_until("the trim", || async {
                let mut client = LogClient::connect(address.clone()).await.ok()?;
                client.trim(request.clone()).await.ok()
            })
            .await;
        }
    }

    /// Ends the load; then all that was ever sent is there, once, on all nodes.
    async fn finish(mut self, checked: usize) {
        let sent = self.load.finish().await;
        self.cluster.wait_until_up().await;
        for node in &self.cluster.nodes {
            let unread = self.canon.read(node, Extent::Whole).await;
            assert!(unread.is_empty(), "node {}: {unread:?}", node.id);
            for partition in 0..PARTITIONS {
                let (read, all) = (self.canon.read_through(node.id, partition), self.canon.tail(partition));
                assert_eq!(read, all, "node {} has another length of partition {partition}", node.id);
            }
        }
        let acknowledged = self.load.acknowledged(0);
        assert!(acknowledged.len() > checked);
        self.canon.holds(&acknowledged);
        assert_eq!(self.canon.records(), sent, "what was sent is there, once");
        assert_eq!(acknowledged.len() as u64, sent, "and all of it was acknowledged");
        self.cluster.nobody_panicked();
        for (what, count) in &self.tally {
            println!("{count:4} x {what}");
        }
        println!("{sent} records on three nodes, each once, where it was acknowledged");
        for node in &mut self.cluster.nodes {
            assert!(node.stop().success(), "node {} stops cleanly", node.id);
        }
        self.disks.clear(); // before the folder that they lie in goes
    }
}
