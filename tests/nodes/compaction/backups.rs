//! A compacted topic keeps its records through backups, restores, moves and unsafe recoveries.

use crate::recovery::{alone, done, files_below, found_and_start, replicas_agree, run};
use crate::support::{expect, json_lines, wait_for, Cluster};
use std::ops::Range;
use std::path::Path;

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
