//! Keys and consumer groups that are stored in snapshot files are backed up, restored, recovered and verified.

use super::{alone, append, done, files_below, found, found_and_start, run};
use crate::support::large_keys::{check, put, wait_for_snapshots, KEYS};
use crate::support::{admit_heavy, expect, json_lines, printed, said, wait_for, Cluster};
use balsa::client::GroupPosition;
use balsa::common::wire::{cluster_client::ClusterClient, CopyLogRequest};
use balsa::ids::Offset;
use futures::future::try_join_all;
use serde_json::Value;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

fn flip(path: &Path) {
    try_flip(path).expect("the file is changed");
}

fn try_flip(path: &Path) -> io::Result<()> {
    let file = fs::File::options().read(true).write(true).open(path)?;
    let (middle, mut byte) = (file.metadata()?.len() / 2, [0]);
    file.read_exact_at(&mut byte, middle)?;
    file.write_all_at(&[byte[0] ^ 1], middle)
}

fn snapshots_in(folder: &Path) -> Vec<PathBuf> {
    files_below(folder).into_iter().filter(|path| path.to_string_lossy().ends_with(".snap.seg")).collect()
}

/// Commits offsets in a new topic until `:consumers` is large.
pub async fn enlarge_consumers(cluster: &Cluster) {
    done(cluster, &format!("topic create filler --partitions 64 --replication {}", cluster.nodes.len()));
    let position = |partition| GroupPosition { topic: "filler".into(), partition, offset: Offset::ZERO };
    let (client, positions) = (cluster.client(), Vec::from_iter((0..64).map(position)));
    for names in Vec::from_iter((0..1_800).map(|number| format!("{number:0240}"))).chunks(60) {
        try_join_all(names.iter().map(|name| client.set_positions(name, &positions))).await.expect("they fit");
    }
    wait_for("a large state", || printed(&run(cluster, "verify")).contains(":consumers").then_some(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backups_share_a_snapshot_restore_all_keys_and_name_a_damaged_or_missing_one() {
    let old = Cluster::start("large-backup", 1).await;
    let path = old.scratch.0.join("backups");
    let folder = path.display().to_string();
    done(&old, "kv put colour red");
    done(&old, &format!("backup {folder}"));
    put(&old, 0..KEYS, 0).await;
    let live = wait_for_snapshots(&old.nodes[0]).pop_first().expect("there is one");
    // A backup starts again from a newer snapshot file, and the node may still be writing one.
    let adds_little = |_| {
        let before = files_below(&path);
        done(&old, "kv put colour green");
        done(&old, &format!("backup {folder}"));
        let added = files_below(&path).into_iter().filter(|file| !before.contains(file));
        added.map(|file| fs::metadata(file).expect("it exists").len()).sum::<u64>() < 100_000
    };
    assert!((0..5).any(adds_little));

    // A client without `accepts_large` would take the base for the keys.
    let group = live.parent().and_then(|dir| dir.file_name()?.to_str()?.parse().ok()).expect("a Raft group");
    let mut raw = ClusterClient::connect(format!("http://{}", old.nodes[0].client)).await.expect("it serves");
    let refusal = raw.copy_log(CopyLogRequest { group, ..Default::default() }).await.expect_err("it is refused");
    assert!(refusal.message().contains("too large for this version"), "{refusal}");

    let snapshot = snapshots_in(&path).pop().expect("the backup has one");
    let (name, mut new) = (snapshot.display().to_string(), Cluster::laid_out("large-restored", 1));
    flip(&snapshot);
    expect(&alone(&format!("inspect segment {name}")), 7, &[&name]);
    for is_deleted in [false, true] {
        if is_deleted {
            fs::remove_file(&snapshot).expect("it is deleted");
        }
        expect(&alone(&format!("backup verify {folder}")), 7, &[]);
        expect(&found(&format!("restore {folder}"), &mut new), 7, &[&name]);
    }
    let forced = printed(&alone(&format!("restore {folder} --force --dir {folder}-forced")));
    assert!(forced.contains("ends at its last known change") && forced.contains(&name), "{forced}");

    // The next backup is complete again, even after a truncation, and pruning keeps its snapshot.
    done(&old, &format!("backup {folder}"));
    for snapshot in snapshots_in(&path) {
        fs::File::options().write(true).open(snapshot).and_then(|file| file.set_len(1 << 20)).expect("it is truncated");
    }
    done(&old, &format!("backup {folder}"));
    let newest = json_lines(&alone(&format!("backup verify {folder} -o json"))).pop().expect("a backup");
    assert_eq!(newest["damage"], Value::Array(Vec::new()));
    wait_for("the damaged backups to be pruned", || {
        done(&old, &format!("backup {folder} --keep 1s"));
        alone(&format!("backup verify {folder}")).status.success().then_some(())
    });
    found_and_start(&format!("restore {folder}"), &mut new).await;
    check(&new, 0, KEYS, 0).await;
    assert_eq!(done(&new, "kv get colour").trim(), "green");

    assert!(done(&new, "verify").contains(":keys/0: intact"));
    // The background scrub may find the damage first, and replace the file.
    let verified = wait_for("verify to meet the damaged file", || {
        wait_for_snapshots(&new.nodes[0]).iter().try_for_each(|file| try_flip(file)).ok()?;
        Some(run(&new, "verify :keys")).filter(|verified| said(verified).contains(".snap is damaged"))
    });
    expect(&verified, 7, &[]);
    new.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_is_recovered_with_all_keys_and_never_with_none_because_of_a_damaged_snapshot() {
    let mut old = Cluster::start("large-lost", 1).await;
    put(&old, 0..KEYS, 0).await;
    wait_for_snapshots(&old.nodes[0]);
    done(&old, "kv put colour green");
    old.nodes[0].kill();
    let mut new = Cluster::laid_out("large-recovered", 1);
    found_and_start(&format!("recover apply {} --force", old.nodes[0].dir.display()), &mut new).await;
    check(&new, 0, KEYS, 0).await;
    assert_eq!(done(&new, "kv get colour").trim(), "green");

    // This directory has no older log from which the keys could be rebuilt.
    new.nodes[0].kill();
    let (data, snapshot) = (new.nodes[0].dir.display(), wait_for_snapshots(&new.nodes[0]).pop_first().expect("one"));
    let is_refused = |words: &str| {
        let verified = alone(&format!("verify --dir {data}"));
        expect(&verified, 7, &[]);
        assert!(printed(&verified).contains(words), "{}", printed(&verified));
        expect(&alone(&format!("recover plan {data}")), 7, &[words, ".omitted"]);
    };
    flip(&snapshot);
    is_refused(&snapshot.display().to_string());
    fs::remove_file(&snapshot).expect("it is deleted");
    is_refused("is missing");
    let dir = snapshot.parent().expect("a directory");
    fs::rename(dir, dir.with_extension("omitted")).expect("it is renamed");
    assert!(printed(&alone(&format!("recover plan {data}"))).contains("no key is left"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "is slow; run: cargo test --test nodes -- --ignored recovery::"]
async fn large_consumer_groups_are_recovered_in_a_running_cluster_and_rewound_through_any_node() {
    let _heavy = admit_heavy();
    let mut cluster = Cluster::start("large-partition", 6).await;
    done(&cluster, "topic create orders --replication 1");
    // This keeps `:consumers` off node 1. Nodes 4 to 6 are then a majority of its voters, and not of the metadata's.
    done(&cluster, "partition move orders --to 1");
    enlarge_consumers(&cluster).await;
    done(&cluster, "partition move orders --to 6");
    cluster.wait_until_up().await;
    append(&cluster, "orders", 0..10);
    done(&cluster, "read orders --as billing");
    done(&cluster, "verify"); // it waits until the survivors have that commit
    cluster.nodes[3..].iter_mut().for_each(|node| node.kill());
    let succeeds = |line: String| wait_for(&line, || Some(run(&cluster, &line)).filter(|it| it.status.success()));
    for node in 4..=6 {
        succeeds(format!("node replace {node} --force"));
    }
    succeeds("partition recover :consumers --force".to_owned());
    for node in &cluster.nodes[..3] {
        let plan = || printed(&run(&cluster, &format!("partition recover orders --servers {}", node.client)));
        wait_for("the plan to name the consumer group", || plan().contains("\"billing\" had read to").then_some(()));
    }
    let first = cluster.client().consumer_group(&"0".repeat(240)).await.expect("a response");
    assert_eq!(first.expect("it is kept").positions.len(), 64);
    cluster.nobody_panicked();
}
