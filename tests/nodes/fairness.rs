//! Nobody waits for the work of others, or keeps it in memory: a partition under load, or a node that hangs.
//!
//! The tests compare ratios within one run: how long an append takes depends on the machine, how much longer it takes
//! beside others does not.

mod deadlines;

use crate::support::bench::{bench, number};
use crate::support::http::get;
use crate::support::{expect, Cluster, Signal, FAST_ELECTIONS};
use balsa::client::{Operation, Transaction};
use std::net::SocketAddr;
use tokio::sync::Mutex;

/// One at a time: what is measured before and after must not have another test beside it in between.
static ALONE: Mutex<()> = Mutex::const_new(());

/// A lone append beside others takes less than this part of their latency. It waits for one group commit of theirs;
/// behind all that they have under way it would wait as long as they do.
const LONE_PART_MAX: f64 = 0.4;
/// With one node of three hung at least this part of the records is appended. There is less to do, if anything.
const HUNG_PART_MIN: f64 = 0.5;
/// Seconds that a node may stand still over its own work, all in all.
const STOOD_STILL_MAX: f64 = 0.5;
/// What is appended to one partition, and what a node holds at most beside that: caches of 32 MiB twice, 48 MiB of
/// its journal, what is under way, and what its allocator keeps for a moment.
const FLOOD_BYTES: f64 = (640_u64 << 20) as f64;
const RESIDENT_BYTES_MAX: u64 = 300 << 20;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "is a soak that needs the machine to itself; run: cargo campaign --only fairness"]
async fn a_lone_append_gets_by_a_partition_that_has_megabytes_under_way() {
    let _alone = ALONE.lock().await;
    let cluster = Cluster::start("fairness-busy", 3).await;
    for topic in ["busy", "lone"] {
        expect(&cluster.balsa(&["topic", "create", topic]), 0, &[]);
    }
    // A disk that stalls holds up both, and the one that waits for a single group commit by a larger part. So it is
    // enough that one of several measurements shows it: an append that waited behind all the others would never do.
    let mut parts = Vec::new();
    for flood_seconds in [4, 8, 16, 32] {
        parts.push(lone_part(&cluster, flood_seconds));
        if parts.last().is_some_and(|part| part.is_some_and(|part| part < LONE_PART_MAX)) {
            return;
        }
    }
    panic!("alone an append takes these parts of what it takes among many: {parts:?}");
}

/// Seconds in which a node stood still over its own work.
fn stood_still(address: SocketAddr) -> f64 {
    let (_, metrics) = get(address, "/metrics");
    let line = metrics.lines().find_map(|line| line.strip_prefix(r#"balsa_standstill_seconds_total{cause="work"} "#));
    line.and_then(|seconds| seconds.parse().ok()).expect("the metric is there")
}

/// All keys lie in memory, and their log is kept short. Nobody is to wait for that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "is a soak that needs the machine to itself; run: cargo campaign --only fairness"]
async fn keys_that_change_all_the_time_hold_up_no_node() {
    const CHANGES: usize = 300;
    let _alone = ALONE.lock().await;
    let cluster = Cluster::start_with("fairness-keys", 3, "segment_bytes = 4194304").await;
    let (keys, value) = (cluster.client().keys(), "v".repeat(1_000));
    for change in 0..CHANGES {
        let put = |at| {
            let key = format!("k{}", (change * 7 + at) % 999).into();
            Operation::Put { key, value: value.clone().into(), lease: 0 }
        };
        let transaction = (0..100).map(put).fold(Transaction::new(), Transaction::then);
        keys.transact(&transaction).await.expect("it is carried out");
    }
    let seconds: Vec<f64> = cluster.nodes.iter().map(|node| stood_still(node.client)).collect();
    assert!(seconds.iter().all(|seconds| *seconds < STOOD_STILL_MAX), "the nodes stood still for so long: {seconds:?}");
}

/// What a lone append takes beside a flood to another partition, as a part of what one of the flood's takes. `None`
/// if the flood was over first, as on a busy machine.
fn lone_part(cluster: &Cluster, flood_seconds: u32) -> Option<f64> {
    let flood = ["--topic", "busy", "--batch", "500", "--record-bytes", "1024", "--in-flight", "48", "--duration"];
    let flood_time = format!("{flood_seconds}s");
    let lone = ["--topic", "lone", "--unary", "--rate", "50", "--duration", "1500ms"];
    std::thread::scope(|scope| {
        let busy = scope.spawn(|| bench(cluster, &[&flood[..], &[flood_time.as_str()]].concat()));
        let first = cluster.balsa(&["read", "busy", "--from", "latest", "--follow", "--count", "1"]);
        expect(&first, 0, &[]);
        let lone = bench(cluster, &lone);
        let beside = !busy.is_finished() && number(&lone, "records") > 20.0;
        let busy = busy.join().expect("it was measured");
        beside.then(|| number(&lone, "p50_ms") / number(&busy, "p50_ms"))
    })
}

/// An entry of a quiet partition arrives in one batch with megabytes of a busy one, and is kept for long: it must
/// not keep the batch.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "is a soak that needs the machine to itself; run: cargo campaign --only fairness"]
async fn what_quiet_partitions_keep_in_memory_is_their_own() {
    let _alone = ALONE.lock().await;
    let cluster = Cluster::start("fairness-memory", 3).await;
    expect(&cluster.balsa(&["topic", "create", "busy"]), 0, &[]);
    expect(&cluster.balsa(&["topic", "create", "quiet", "--partitions", "32"]), 0, &[]);
    let flood = ["--topic", "busy", "--batch", "500", "--record-bytes", "1024", "--in-flight", "32"];
    let drip = ["--topic", "quiet", "--partitions", "32", "--rate", "500", "--in-flight", "256"];
    let (mut flooded, mut dripped) = (0.0, 0.0);
    while flooded < FLOOD_BYTES {
        std::thread::scope(|scope| {
            let busy = scope.spawn(|| bench(&cluster, &[&flood[..], &["--duration", "2s"]].concat()));
            dripped += number(&bench(&cluster, &[&drip[..], &["--duration", "2s"]].concat()), "records");
            flooded += number(&busy.join().expect("it was measured"), "records") * 1024.0;
        });
    }
    assert!(dripped > 1_000.0, "{dripped} records among {flooded} bytes");
    for node in &cluster.nodes {
        let held = node.resident_bytes_peak();
        println!("node {} held {} MiB, {} MiB were appended", node.id, held >> 20, flooded as u64 >> 20);
        assert!(held < RESIDENT_BYTES_MAX, "node {} held {held} bytes", node.id);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "is a soak that needs the machine to itself; run: cargo campaign --only fairness"]
async fn a_follower_that_hangs_holds_nobody_up() {
    let _alone = ALONE.lock().await;
    let mut cluster = Cluster::start_with("fairness-hung", 3, FAST_ELECTIONS).await;
    expect(&cluster.balsa(&["topic", "create", "bench"]), 0, &[]);
    let load = ["--batch", "20", "--in-flight", "32", "--duration", "1s"];
    // What else a machine does may slow a second down, but not each time the one with a hung node.
    let (mut parts, mut hung) = (Vec::<f64>::new(), 0);
    while parts.last().is_none_or(|part| *part <= HUNG_PART_MIN) {
        assert!(parts.len() < 4, "with a hung node these parts of the records are appended: {parts:?}");
        let well = number(&bench(&cluster, &load), "records_per_s");
        hung = (cluster.leader_of("bench", 0).await + 1) % 3;
        cluster.nodes[hung].signal(Signal::Stop);
        parts.push(number(&bench(&cluster, &load), "records_per_s") / well);
        cluster.nodes[hung].signal(Signal::Continue);
        cluster.wait_until_up().await;
    }
    assert!(cluster.nodes[hung].stop().success());
}
