//! Compaction on small disks.

use crate::support::small_disk::SmallDisk;
use crate::support::{expect, noise, printed, run, wait_for, Cluster};
use serde_json::json;
use std::ops::Range;

const MB: u64 = 1 << 20;
const RESERVE: u64 = 64 * MB;

struct Small {
    cluster: Cluster,
    disks: Vec<SmallDisk>,
}

impl Small {
    /// Three nodes whose journals have grown to their full size, and a compacted topic `t`.
    async fn start(name: &str, segment_bytes: u64) -> Small {
        let settings = format!("segment_bytes = {segment_bytes}\nreserve_bytes = {RESERVE}");
        let mut cluster = Cluster::laid_out_with(name, 3, &settings);
        let disks = cluster.nodes.iter().map(|node| SmallDisk::mount(&node.dir, 1_024 * MB)).collect();
        cluster.nodes.iter_mut().for_each(|node| node.start());
        cluster.wait_until_up().await;
        run(&cluster, "topic create warm", "");
        run(&cluster, "append warm", &format!("{}\n", "x".repeat(500_000)).repeat(300));
        run(&cluster, "topic create t --compact", "");
        Small { cluster, disks }
    }

    /// Each value has 100 kB.
    fn put(&self, keys: Range<u32>) {
        let value = String::from_iter(noise(1, 100_000).into_iter().map(|byte| char::from(b'a' + byte % 26)));
        run(
            &self.cluster,
            "append t --key-separator =",
            &String::from_iter(keys.map(|key| format!("{key}={value}\n"))),
        );
    }

    fn records(&self) -> usize {
        printed(&self.cluster.balsa(&["read", "t", "-o", "json"])).lines().count()
    }

    /// Fills the disks until `status` has this problem.
    fn fill(&self, free: [u64; 3], problem: &str) {
        wait_for(problem, || {
            self.disks.iter().zip(free).for_each(|(disk, free)| disk.fill_up_to(free));
            printed(&self.cluster.balsa(&["status", "-o", "json"])).contains(problem).then_some(())
        });
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root to mount a small disk; run: cargo test --test outside -- --ignored"]
async fn a_table_that_does_not_fit_twice_is_reported_and_compacted_once_its_keys_are_deleted() {
    let small = Small::start("compaction-too-large", 128 * MB).await;
    small.put(0..500);
    small.fill([RESERVE + 20 * MB; 3], "compaction_s");
    expect(&small.cluster.balsa(&["topic", "compact", "t"]), 1, &["needs 48 MiB"]);
    let tombstones = (0..500).map(|key: u32| json!({"key": key.to_string(), "value": null}).to_string() + "\n");
    run(&small.cluster, "append t --json", &String::from_iter(tombstones));
    run(&small.cluster, "topic compact t", "");
    wait_for("the space", || small.disks.iter().all(|disk| disk.free_bytes() > RESERVE + 50 * MB).then_some(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root to mount a small disk; run: cargo test --test outside -- --ignored"]
async fn a_pass_counts_what_it_frees_on_the_way_and_needs_only_a_majority() {
    let small = Small::start("compaction-majority", 4 * MB).await;
    small.put(0..500);
    run(&small.cluster, "topic compact t", "");
    small.put(0..1);
    small.fill([RESERVE + 25 * MB, RESERVE + 25 * MB, RESERVE / 3], "disk_full");
    run(&small.cluster, "topic compact t", "");
    assert_eq!(small.records(), 500);
    small.disks.iter().for_each(SmallDisk::make_room);
    small.cluster.wait_until_up().await;
    run(&small.cluster, "verify t", "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root to mount a small disk; run: cargo test --test outside -- --ignored"]
async fn compaction_frees_disks_that_replaced_records_have_filled() {
    let small = Small::start("compaction-full", 8 * MB).await;
    (0..10).for_each(|_| small.put(0..50));
    assert_eq!(small.records(), 500, "the newest records are spared while there is space");
    small.disks.iter().for_each(|disk| disk.fill_up_to(RESERVE - 4 * MB));
    wait_for("a pass", || (small.records() == 50).then_some(()));
    wait_for("appends", || {
        small.cluster.balsa(&["append", "warm", "x", "--timeout", "1s"]).status.success().then_some(())
    });
}
