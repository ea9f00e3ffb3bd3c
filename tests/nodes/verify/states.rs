//! Replicas whose logs are equal and whose states are not: each is named, fenced and made anew while clients go on.

use super::forge::{base_index, forge_snapshot, forge_state};
use crate::support::large_keys::{log_files, wait_for_snapshots};
use crate::support::numbers::Numbers;
use crate::support::{balsa_with, expect, http, json_lines, noise, said, wait_for, wait_until, Cluster, Node};
use balsa::common::wire::etcd::etcdserverpb::{kv_client::KvClient, RangeRequest};
use balsa::ids::NodeId;
use serde_json::Value;
use std::fs;
use std::path::PathBuf;

/// A log has come to rest after two seconds, and the election timeout is about as long as in other tests.
const SETTINGS: &str = "tick_ms = 20\nelection_ticks = 120";
/// The group of the first partition that is made.
const FIRST: u64 = 1;
/// Where a partition's snapshot has for how long sessions are kept, and those with a name.
const EXPIRY_AT: usize = 10;
const NAMED_EXPIRY_AT: usize = 18;

const CONDEMNED: &str = "this replica's state diverged from the majority";
const DISPUTED: &str = "the Raft group stops serving";

fn metric(node: &Node, name: &str) -> Option<u64> {
    let (_, text) = http::get(node.client, "/metrics");
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

/// Waits until `balsa status` has such a sentence among its `problems` or `notes`.
fn wait_for_status(cluster: &Cluster, list: &str, sentence: &str) {
    wait_for(&format!("{sentence:?} among the {list}"), || {
        let status = json_lines(&cluster.balsa(&["status", "-o", "json"])).pop()?;
        let says = |told: &Value| told.as_str().is_some_and(|told| told.contains(sentence));
        status[list].as_array()?.iter().any(says).then_some(())
    });
}

fn evidence(node: &Node) -> PathBuf {
    node.dir.join("evidence")
}

/// The node's replica is named at an entry, leaves its segments, and has a successor with the state of the others. Nobody
/// else is suspected.
async fn is_made_anew(cluster: &mut Cluster, at: usize, of: &str, group: u64) {
    let node = &cluster.nodes[at];
    wait_for_status(cluster, "notes", &format!("node {} has quarantined a replica of {of} whose state", node.id));
    let verdict = fs::read_to_string(evidence(node).join(format!("{group}.condemned"))).expect("the verdict");
    let entry = verdict.strip_prefix("entry ").and_then(|rest| rest.split(':').next()).expect("it names the entry");
    let logged = node.logged();
    let line = logged.lines().find(|line| line.contains(CONDEMNED)).expect("it is logged");
    assert!(line.contains(&format!("entry: {entry},")) && line.contains("advice"), "{line}");
    assert_eq!(metric(node, "balsa_differing_replicas"), Some(1));
    cluster.wait_until_up().await;
    // Behind a start it compares the catalog and the partition again, however quiet they are.
    cluster.nodes[at].stop();
    cluster.nodes[at].start();
    cluster.wait_until_up().await;
    wait_for("two equal states", || metric(&cluster.nodes[at], "balsa_equal_states_total").filter(|count| *count >= 2));
    let verdicts: Vec<usize> = cluster.nodes.iter().map(|node| node.logged().matches(CONDEMNED).count()).collect();
    assert_eq!(verdicts.iter().sum::<usize>(), verdicts[at], "only that one was condemned");
    cluster.nobody_panicked();
}

fn kept_segments(node: &Node, group: u64) -> usize {
    let files = fs::read_dir(evidence(node).join(group.to_string())).into_iter().flatten().flatten();
    files.filter(|file| file.path().extension().is_some_and(|end| end == "seg")).count()
}

/// Waits until a partition has voters on all three nodes, and nothing moves.
fn wait_for_three_replicas(cluster: &Cluster, partitions: u64) {
    wait_for("three replicas", || {
        let nodes = json_lines(&cluster.balsa(&["node", "list", "-o", "json"]));
        let is_whole = |node: &Value| node["partitions"] == partitions && node["coming"] == 0;
        (nodes.len() == 3 && nodes.iter().all(is_whole)).then_some(())
    });
}

async fn with_topic(name: &str) -> Cluster {
    let cluster = Cluster::start_with(name, 3, SETTINGS).await;
    expect(&cluster.balsa(&["topic", "create", "t"]), 0, &[]);
    expect(&cluster.balsa_fed(&["append", "t"], b"first\n"), 0, &[]);
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_state_differs_is_made_anew_under_load() {
    let mut cluster = Cluster::start_with("states-leader", 3, SETTINGS).await;
    expect(&cluster.balsa(&["topic", "create", "t"]), 0, &[]);
    let numbers = Numbers::start(cluster.servers(), "t", 1);
    numbers.go_on().await;
    let leader = cluster.leader_of("t", 0).await;
    cluster.nodes[leader].stop();
    forge_state(&cluster.nodes[leader].dir, FIRST, |state| state[NAMED_EXPIRY_AT] ^= 1).await;
    cluster.nodes[leader].start();
    cluster.nodes[leader].wait_to_log(CONDEMNED);
    numbers.go_on().await;

    wait_for("the evidence", || (kept_segments(&cluster.nodes[leader], FIRST) > 0).then_some(()));
    wait_for_three_replicas(&cluster, 1);
    numbers.go_on().await;
    numbers.end(&cluster.nodes[leader].client.to_string()).await;
    is_made_anew(&mut cluster, leader, "t/0", FIRST).await;
    assert_eq!(cluster.nodes[leader].logged().matches(CONDEMNED).count(), 1, "its successor has the right state");

    fs::remove_dir_all(evidence(&cluster.nodes[leader])).expect("the operator has seen it");
    wait_for("the alert to end", || {
        metric(&cluster.nodes[leader], "balsa_differing_replicas").filter(|count| *count == 0)
    });
}

/// It forgets sessions at once, so it refuses what the others append, and its offsets are others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_condemned_replica_stays_fenced_through_a_restart_and_votes_as_long_as_its_group_needs_it() {
    let mut cluster = with_condemned_ahead("states-needed").await;
    wait_for_status(&cluster, "problems", "1 of 1 partitions are being reassigned");
    let through_it = |words: &[&str], input: &[u8]| balsa_with(&cluster.nodes[1].client.to_string(), words, input);
    assert_eq!(through_it(&["read", "t", "--from", "earliest", "--stale"], b"").stdout, b"first\nsecond\n");
    assert!(!cluster.nodes[0].logged().contains("changing Raft membership"), "the group would have lost its majority");

    cluster.nodes[2].start();
    wait_for("the evidence", || (kept_segments(&cluster.nodes[1], FIRST) > 0).then_some(()));
    wait_for_three_replicas(&cluster, 1);
    is_made_anew(&mut cluster, 1, "t/0", FIRST).await;
    expect(&cluster.balsa(&["verify"]), 0, &["all replicas match"]);
}

/// Node 2 is condemned, and has acknowledged a record that node 3, which is down, lacks.
async fn with_condemned_ahead(name: &str) -> Cluster {
    let mut cluster = with_topic(name).await;
    wait_for("node 3 to have it", || {
        let read = ["read", "t", "--from", "earliest", "--stale"];
        (balsa_with(&cluster.nodes[2].client.to_string(), &read, &[]).stdout == b"first\n").then_some(())
    });
    cluster.nodes[1].stop();
    forge_state(&cluster.nodes[1].dir, FIRST, |state| {
        state[EXPIRY_AT..NAMED_EXPIRY_AT].copy_from_slice(&1_u64.to_le_bytes());
    })
    .await;
    // As if the third had failed right after it had told its digest.
    cluster.nodes[2].kill();
    fs::create_dir(evidence(&cluster.nodes[1])).expect("a folder");
    fs::write(evidence(&cluster.nodes[1]).join("1.condemned"), "entry 4: as the others said\n").expect("a verdict");
    cluster.nodes[1].start();
    wait_for_status(&cluster, "problems", "node 2 took its replica of t/0 offline");
    expect(&balsa_with(&cluster.nodes[1].client.to_string(), &["append", "t"], b"second\n"), 0, &[]);
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_condemned_replica_with_the_longest_log_brings_the_next_leader_up_to_date() {
    let mut cluster = with_condemned_ahead("states-longest").await;
    cluster.nodes[0].kill();
    cluster.nodes[2].start();
    let read = || balsa_with(&cluster.nodes[2].client.to_string(), &["read", "t", "--from", "earliest"], &[]);
    let read = wait_for("a leader", || Some(read()).filter(|read| read.status.success()));
    assert_eq!(read.stdout, b"first\nsecond\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_condemned_replica_is_no_witness_against_the_only_other_voter() {
    let cluster = with_condemned_ahead("states-witness").await;
    let client = cluster.client_of(0);
    client.set_replication("t", 2, false).await.expect("planned");
    client.move_partition("t", 0, &[NodeId(1), NodeId(2)], false).await.expect("planned");
    wait_for("the evidence", || (kept_segments(&cluster.nodes[1], FIRST) > 0).then_some(()));
    expect(&cluster.balsa_fed(&["append", "t"], b"third\n"), 0, &[]);
    assert!(!cluster.nodes[0].logged().contains(DISPUTED));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovery_takes_the_entries_of_a_condemned_replica_and_never_its_state() {
    let mut cluster = with_condemned_ahead("states-recovered").await;
    cluster.nodes[..2].iter_mut().for_each(Node::kill);
    let [condemned, behind] = [1, 2].map(|at| cluster.nodes[at].dir.to_str().expect("a path"));
    let alone = cluster.balsa(&["recover", "plan", condemned]);
    assert!(!alone.status.success() && said(&alone).contains("1.condemned marks"), "{}", said(&alone));
    // By its own state the second record is refused, and the third node has never seen it.
    let both = cluster.balsa(&["recover", "plan", condemned, behind]);
    assert!(String::from_utf8_lossy(&both.stdout).contains("t/0 ends at offset 2"), "{both:?}");
}

async fn with_balance(name: &str) -> Cluster {
    let cluster = Cluster::start_with(name, 3, SETTINGS).await;
    let keys = cluster.client().keys();
    keys.put("balance", "100 cents", 0).await.expect("put");
    // So much that the value is in a snapshot file, and that the state is hashed aside.
    for number in 0..12 {
        keys.put(format!("ballast {number}"), noise(number, 500_000), 0).await.expect("put");
    }
    let snapshot = wait_for_snapshots(&cluster.nodes[1]).pop_first().expect("there is one");
    let first: u64 = snapshot.file_stem().and_then(|name| name.to_str()?.parse().ok()).expect("an index");
    let dir = &cluster.nodes[1].dir;
    wait_until("a base", || async { base_index(dir, FIRST).await.filter(|index| index + 1 >= first) }).await;
    cluster
}

async fn forge_balance(node: &mut Node) {
    node.stop();
    for snapshot in wait_for_snapshots(node) {
        forge_snapshot(&snapshot, FIRST, |state| {
            let at = state.windows(9).position(|bytes| bytes == b"100 cents").expect("the value is in the snapshot");
            state[at] = b'9';
        })
        .await;
    }
    node.start();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "is slow; run: cargo test --test nodes -- --ignored verify::"]
async fn a_replica_in_doubt_gives_nobody_its_state_until_the_other_is_stopped() {
    let mut cluster = with_balance("states-doubt").await;
    cluster.nodes[2].kill();
    let keys = cluster.client().keys();
    // With a majority of two, a stall of either costs the leadership, and leaves a put in doubt.
    let put = |key: &'static str, value: Vec<u8>| {
        let keys = &keys;
        async move { wait_until("both to serve", || async { keys.put(key, value.clone(), 0).await.ok() }).await }
    };
    put("count", Vec::new()).await;
    forge_balance(&mut cluster.nodes[1]).await;
    let doubt = "the state of :keys/0 differs between nodes 1 and 2";
    wait_for_status(&cluster, "problems", doubt);
    assert_eq!(metric(&cluster.nodes[0], "balsa_differing_replicas"), Some(1));
    // The third lacks an entry of these files. Once they are gone, it needs a snapshot.
    let files: Vec<PathBuf> = cluster.nodes[..2].iter().flat_map(log_files).collect();
    wait_until("the log to be trimmed", || async {
        put("ballast 0", noise(0, 500_000)).await;
        files.iter().all(|file| !file.exists()).then_some(())
    })
    .await;
    cluster.nodes[2].start();
    cluster.wait_until_serving().await;
    let stale = KvClient::connect(format!("http://{}", cluster.nodes[2].client)).await.expect("it serves");
    put("last", Vec::new()).await;
    let request = RangeRequest { key: "last".into(), serializable: true, ..RangeRequest::default() };
    // A replica that lags forwards requests, unless they were forwarded to it.
    let local_count = || {
        let (mut stale, mut request) = (stale.clone(), tonic::Request::new(request.clone()));
        request.metadata_mut().insert(balsa::server::hop::PASSED_ON, "1".parse().expect("ASCII"));
        async move { stale.range(request).await.map(|answer| answer.into_inner().count).unwrap_or_default() }
    };
    // Had it been fed, that would take a fraction of the time of these puts.
    for number in 0..200 {
        put("count", number.to_string().into()).await;
    }
    let there = local_count().await;
    // A milestone may lie among the entries that it has, and then it decides by its own state.
    let log = cluster.nodes[2].logged();
    let decided_at = |line: &str| line.split("entry: ").nth(1)?.split(',').next()?.parse::<u64>().ok();
    let decided = cluster.nodes[1].logged().lines().filter(|line| line.contains(CONDEMNED)).find_map(decided_at);
    assert!(there == 0 || decided.is_some_and(|entry| entry < 20), "it was given a state: {log}");

    cluster.nodes[1].stop();
    let there = cluster.client_of(2).keys();
    wait_until("the third to be fed", || async { (local_count().await > 0).then_some(()) }).await;
    let balance = wait_until("the balance", || async { there.get("balance").await.ok()? }).await;
    assert_eq!(&balance.value[..], b"100 cents");
    cluster.nodes[1].start();
    cluster.nodes[1].wait_to_log(CONDEMNED);
    assert!(!cluster.nodes[0].logged().contains(CONDEMNED));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_with_another_value_on_one_node_are_made_anew() {
    let mut cluster = with_balance("states-keys").await;
    forge_balance(&mut cluster.nodes[1]).await;
    cluster.nodes[1].wait_to_log(CONDEMNED);

    let there = cluster.client_of(1).keys();
    let mut puts = 0;
    while kept_segments(&cluster.nodes[1], FIRST) == 0 || puts < 10 {
        let balance = there.get("balance").await.expect("another node answers").expect("it is there");
        assert_eq!(&balance.value[..], b"100 cents");
        puts += u32::from(there.put("puts", puts.to_string(), 0).await.is_ok());
    }
    wait_for_three_replicas(&cluster, 1);
    is_made_anew(&mut cluster, 1, ":keys/0", FIRST).await;
    cluster.nodes[0].kill();
    assert_eq!(&there.get("balance").await.expect("read").expect("it is there").value[..], b"100 cents");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_catalog_differs_ends_and_begins_anew() {
    /// The highest byte but two of the log's time in the founding snapshot.
    const TIME_AT: usize = 15;
    let mut cluster = with_topic("states-catalog").await;
    cluster.nodes[2].stop();
    forge_state(&cluster.nodes[2].dir, 0, |state| state[TIME_AT] = 2).await;
    let (code, said) = cluster.nodes[2].refuses_to_start();
    assert!(
        code == 1 && said.contains("this node's cluster metadata diverged from the majority at entry"),
        "{code}: {said}"
    );
    expect(&cluster.balsa_fed(&["append", "t"], b"second\n"), 0, &[]);

    cluster.nodes[2].start();
    cluster.nodes[2].wait_to_log("it rejoins as an empty node and");
    cluster.wait_until_up().await;
    wait_for_three_replicas(&cluster, 1);
    is_made_anew(&mut cluster, 2, "the cluster metadata", 0).await;
    assert_eq!(cluster.nodes[2].logged().matches(CONDEMNED).count(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_states_that_all_differ_condemn_nobody_and_serve_nobody_until_two_are_equal() {
    let mut cluster = with_topic("states-disputed").await;
    for (at, bits) in [(1, 1), (2, 2)] {
        cluster.nodes[at].stop();
        forge_state(&cluster.nodes[at].dir, FIRST, |state| state[NAMED_EXPIRY_AT] ^= bits).await;
    }
    cluster.nodes[1..].iter_mut().for_each(Node::start);
    for node in 1..=3 {
        wait_for_status(
            &cluster,
            "problems",
            &format!("t/0 is offline on node {node}: no majority of replicas agrees"),
        );
    }
    cluster.nodes[0].stop();
    cluster.nodes[0].start();
    cluster.wait_until_serving().await;
    assert_eq!(cluster.nodes[0].logged().matches(DISPUTED).count(), 2, "it is fenced from its start on");
    assert!(!cluster.balsa_fed(&["append", "t", "--timeout", "2s"], b"refused\n").status.success());
    assert!(!cluster.balsa(&["read", "t", "--from", "earliest", "--stale", "--timeout", "1s"]).status.success());
    assert!(cluster.nodes.iter().all(|node| !node.logged().contains(CONDEMNED)));

    // As if a restart had rid it of a bit that had flipped in memory.
    cluster.nodes[1].stop();
    forge_state(&cluster.nodes[1].dir, FIRST, |state| state[NAMED_EXPIRY_AT] ^= 1).await;
    cluster.nodes[1].start();
    wait_for("the evidence", || (kept_segments(&cluster.nodes[2], FIRST) > 0).then_some(()));
    wait_for_three_replicas(&cluster, 1);
    expect(&cluster.balsa_fed(&["append", "t"], b"second\n"), 0, &[]);
    is_made_anew(&mut cluster, 2, "t/0", FIRST).await;
    assert_eq!(cluster.balsa(&["read", "t", "--from", "earliest"]).stdout, b"first\nsecond\n");
    assert_eq!(metric(&cluster.nodes[0], "balsa_differing_replicas"), Some(0));
}
