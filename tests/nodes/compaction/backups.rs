//! A compacted topic keeps its records through backups, restores, moves and unsafe recoveries.

use crate::recovery::{alone, done, files_below, found_and_start, replicas_agree, run};
use crate::support::{expect, json_lines, wait_for, Cluster};
use std::ops::Range;
use std::path::Path;
use std::process::Command;

fn put(cluster: &Cluster, keys: Range<u32>, value: &str) {
    let lines: String = keys.map(|key| format!("{key}={value}{key:020000}\n")).collect();
    expect(&cluster.balsa_fed(&["append", "users", "--key-separator", "="], lines.as_bytes()), 0, &[]);
}

/// The number of records, and a digest of their offsets, times, keys and values.
fn contents(cluster: &Cluster) -> (usize, blake3::Hash) {
    let records = done(cluster, "read users -o json");
    (records.lines().count(), blake3::hash(records.as_bytes()))
}

fn has_replaced_values(dir: &Path) -> bool {
    let segments = files_below(dir).into_iter().filter(|file| file.extension().is_some_and(|it| it == "seg"));
    segments
        .filter_map(|file| std::fs::read(file).ok())
        .any(|bytes| String::from_utf8_lossy(&bytes).contains("replaced0"))
}

/// Writes 100 keys, which need several pieces.
fn fill(cluster: &Cluster) {
    put(cluster, 0..70, "kept");
    put(cluster, 70..100, "replaced");
}

/// Replaces some values, and waits until the nodes have dropped the original entries.
fn compact(cluster: &Cluster) {
    put(cluster, 70..100, "new");
    done(cluster, "topic compact users");
    let are_gone = || !cluster.nodes.iter().any(|node| has_replaced_values(&node.dir));
    wait_for("the replaced values to leave the segments", || are_gone().then_some(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn incremental_backups_restore_the_table_and_pruning_removes_replaced_values() {
    let old = Cluster::start("compacted-backup", 1).await;
    let folder = old.scratch.0.join("backups");
    let back_up = |options: &str| done(&old, &format!("backup {}{options}", folder.display()));
    done(&old, "topic create users");
    fill(&old);
    back_up("");
    done(&old, "topic alter users --compact");
    compact(&old);
    back_up("");
    put(&old, 99..101, "last");
    back_up("");
    assert!(has_replaced_values(&folder));
    wait_for("the older backups to expire", || {
        back_up(" --keep 1s");
        (!has_replaced_values(&folder)).then_some(())
    });
    expect(&alone(&format!("backup verify {}", folder.display())), 0, &[]);
    let listed = json_lines(&alone(&format!("backup list {} -o json", folder.display())));
    assert_eq!(listed.last().expect("a backup")["records"], 102);

    let mut new = Cluster::laid_out("compacted-backup-new", 1);
    found_and_start(&format!("restore {}", folder.display()), &mut new).await;
    assert_eq!(contents(&new), contents(&old));
    assert!(!done(&new, "recover show").contains("lacks"));
    done(&new, "topic compact users");
    assert_eq!(contents(&new).0, 101, "the restored topic is still compacted");
    new.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_table_survives_a_move_the_loss_of_its_majority_and_the_loss_of_the_cluster() {
    let mut old = Cluster::start("compacted-recovery", 3).await;
    done(&old, "topic create users --compact --replication 1");
    done(&old, "partition move users --to 1");
    fill(&old);
    compact(&old);
    let table = contents(&old);
    assert_eq!(table.0, 100);

    done(&old, "topic alter users --replication 2");
    done(&old, "partition move users --to 2,3");
    replicas_agree(&old, "users", 2);
    assert!(done(&old, "verify users").contains("equal on nodes 2, 3, compacted, through offset 129"));
    assert_eq!(contents(&old), table);

    old.nodes[2].kill();
    for line in ["node replace 3 --force", "partition recover users/0 --force"] {
        wait_for(line, || run(&old, line).status.success().then_some(()));
    }
    assert_eq!(contents(&old), table);
    replicas_agree(&old, "users", 2);
    old.nobody_panicked();

    old.nodes[..2].iter_mut().for_each(|node| node.kill());
    let mut new = Cluster::laid_out("compacted-recovery-new", 2);
    found_and_start(&format!("recover apply {} --force", old.nodes[0].dir.display()), &mut new).await;
    assert_eq!(contents(&new), table);
    assert!(!done(&new, "recover show").contains("lacks"));
    new.nobody_panicked();
}

/// Changes a byte of a value in the segments of a stopped node.
fn damage(dir: &Path, value: &str) {
    for file in
        files_below(&dir.join("groups")).into_iter().filter(|file| file.extension().is_some_and(|it| it == "seg"))
    {
        let mut bytes = std::fs::read(&file).expect("it is read");
        if let Some(at) = bytes.windows(value.len()).position(|window| window == value.as_bytes()) {
            bytes[at] ^= 1;
            std::fs::write(file, bytes).expect("it is written");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_missed_a_pass_keeps_its_old_table_for_a_recovery() {
    let mut old = Cluster::start("compacted-previous", 5).await;
    done(&old, "topic create users --compact");
    done(&old, "partition move users --to 1,2,3");
    fill(&old);
    done(&old, "topic compact users");
    put(&old, 100..101, "last");
    let table = contents(&old);
    replicas_agree(&old, "users", 3);
    old.nodes[2].kill();
    put(&old, 70..100, "replaced");
    put(&old, 70..100, "new");
    done(&old, "topic compact users");
    wait_for("the trim", || (!old.nodes[..2].iter().any(|node| has_replaced_values(&node.dir))).then_some(()));

    // The returning replica gets a snapshot, and then cannot get the pieces from key 100 on.
    old.nodes[..2].iter_mut().for_each(|node| assert!(node.stop().success()));
    old.nodes[..2].iter().for_each(|node| damage(&node.dir, "last0"));
    let logged = old.nodes[2].logged().len();
    old.nodes[..3].iter_mut().for_each(|node| node.start());
    // Its segments alone prove nothing: it may have been killed before it wrote them.
    wait_for("the snapshot", || {
        old.nodes[2].logged()[logged..].contains("snapshot installed, topic: users").then_some(())
    });
    wait_for("the old segments to go", || (!has_replaced_values(&old.nodes[2].dir.join("groups"))).then_some(()));
    old.nodes[..3].iter_mut().for_each(|node| node.kill());

    let copy = old.scratch.0.join("copy");
    assert!(Command::new("cp").arg("-a").args([&old.nodes[2].dir, &copy]).status().expect("it runs").success());
    old.nodes[2].start();
    for line in ["node replace 1 --force", "node replace 2 --force", "partition recover users/0 --force"] {
        wait_for(line, || run(&old, line).status.success().then_some(()));
    }
    assert_eq!(contents(&old), table);
    assert!(!done(&old, "recover show").contains("lacks"));
    let is_deleted = || std::fs::read_dir(old.nodes[2].dir.join("previous")).expect("it was created").next().is_none();
    wait_for("the previous log to be deleted", || is_deleted().then_some(()));
    old.nobody_panicked();

    old.nodes[2..].iter_mut().for_each(|node| node.kill());
    let mut new = Cluster::laid_out("compacted-previous-new", 3);
    found_and_start(&format!("recover apply {} --force", copy.display()), &mut new).await;
    assert_eq!(contents(&new), table);
}
