//! Logs with a mirror's gaps, through compaction, moves, backups and restores.

use super::*;
use crate::recovery::found_and_start;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_survives_compaction_a_move_and_a_restore_and_then_continues() {
    let mut pair = Pair::start("survives", 2).await;
    let backups = pair.source.scratch.0.join("backups").display().to_string();
    done(&pair.source, "topic create t --compact");
    append(&pair.source, 0..30);
    append(&pair.source, 4..6);
    transact(&pair.source, false).await;
    done(&pair.source, "topic compact t");
    pair.mirror("run --once --replication 1", 0, &[]);
    pair.catch_up();
    done(&pair.target, "topic compact t");
    transact(&pair.source, true).await;
    pair.catch_up();
    let other = 2 - pair.target.leader_of("t", 0).await;
    done(&pair.target, &format!("partition move t --partition 0 --to {other}"));
    done(&pair.source, "consumers reset g t --to 31");
    pair.catch_up();
    for line in ["verify".into(), format!("backup {backups}"), format!("backup verify {backups}")] {
        done(&pair.target, &line);
    }
    pair.target = Cluster::laid_out("mirror-survives-restored", 1);
    found_and_start(&format!("restore {backups}"), &mut pair.target).await;
    assert!(!run(&pair.target, "append t --key k x").status.success());
    append(&pair.source, 0..3);
    done(&pair.source, "consumers reset g t --to 37");
    pair.catch_up();
    assert_eq!(committed(&pair.target, "g", "t").await, Some(37));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_topic_can_keep_its_offsets_and_committed_offsets() {
    let cluster = Cluster::start("restore-offsets", 1).await;
    let backups = cluster.scratch.0.join("backups").display().to_string();
    done(&cluster, "topic create t --partitions 2");
    append(&cluster, 0..10);
    for commits in [false, true, false] {
        transact(&cluster, commits).await;
    }
    for line in [
        "append t -p 1 gone",
        "topic trim t -p 1 --before 1",
        "topic trim t -p 0 --before 4",
        "consumers reset g t -p 0 --to 11",
    ] {
        done(&cluster, line);
    }
    let before = records(&cluster, "t");
    done(&cluster, &format!("backup {backups}"));
    done(&cluster, "topic delete t");
    for (name, option, offset) in [("u", "", None), ("t", " --with-groups", Some(11))] {
        done(&cluster, &format!("restore {backups} --topic t --as {name} --keep-offsets{option}"));
        assert_eq!((records(&cluster, name), committed(&cluster, "g", name).await), (before.clone(), offset));
        for (partition, offsets) in [(0, 4..17), (1, 1..2)] {
            done(&cluster, &format!("append {name} -p {partition} next"));
            let log = cluster.client().tail(name, partition, false).await.unwrap();
            assert_eq!(log.start.0..log.tail.0, offsets);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mirror_that_outlives_a_restore_of_its_target_copies_the_schemas_again() {
    let mut pair = Pair::start("outlives", 1).await;
    let backups = pair.source.scratch.0.join("backups").display().to_string();
    done(&pair.source, "topic create t");
    let _running = pair.spawn();
    wait_for("the copy", || (pair.status()["state"] == "copying").then_some(()));
    done(&pair.target, &format!("backup {backups}"));
    let id = register(&pair.source, "t-value", "long");
    support::run(&pair.source, "append t --raw", &format!("\0\0\0\0{}\0\n", id as u8 as char));
    wait_for("the record", || (pair.status()["end"] == 1).then_some(()));
    pair.target.nodes[0].kill();
    found_and_start(&format!("restore {backups}"), &mut pair.target).await;
    wait_for("the record again", || (pair.status()["end"] == 1).then_some(()));
    assert!(schema(&pair.target, id).contains("long"));
}
