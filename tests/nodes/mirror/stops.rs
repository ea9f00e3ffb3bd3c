//! A mirror stops instead of mixing two histories, and never hides a loss.

use super::*;
use crate::recovery::found_and_start;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_source_that_is_truncated_created_again_or_restored_stops_the_mirror() {
    let mut pair = Pair::start("stops", 1).await;
    let [image, backups] = ["image", "backups"].map(|name| pair.target.scratch.0.join(name));
    done(&pair.source, "topic create t");
    append(&pair.source, 0..10);
    done(&pair.source, "topic create table --compact");
    // An older image of the disk has the same ids, and uses the same leader epochs again.
    let dir = pair.source.nodes[0].dir.clone();
    for (from, to, numbers) in [(&dir, &image, 10..20), (&image, &dir, 100..130)] {
        pair.source.nodes[0].stop();
        let _ = std::fs::remove_dir_all(to);
        assert!(Command::new("cp").arg("-r").args([from, to]).status().unwrap().success());
        pair.source.nodes[0].start();
        pair.source.wait_until_up().await;
        // Compaction hides the place where the table's histories part.
        support::run(
            &pair.source,
            &format!("append table --key {}", numbers.start),
            &"x\n".repeat(numbers.start as usize),
        );
        done(&pair.source, "topic compact table");
        append(&pair.source, numbers);
        pair.mirror("run --once", if *to == image { 0 } else { 4 }, &[]);
    }
    assert!(pair.status()["state"] == "diverged" && pair.status()["end"] == 20);
    assert_eq!(json_lines(&run(&pair.target, "mirror status -o json"))[1]["state"], "diverged");
    done(&pair.source, "topic delete table");
    done(&pair.target, "topic delete table");
    expect(&run(&pair.target, "status --check"), 8, &["truncated"]);
    pair.mirror("verify", 7, &[]);
    pair.mirror("promote --move", 4, &[]);
    expect(&run(&pair.target, "mirror reset --topics t"), 4, &["--force"]);
    done(&pair.target, "mirror reset --topics t --force");
    pair.catch_up();
    let copied = records(&pair.target, "t");

    done(&pair.source, &format!("backup {}", backups.display()));
    done(&pair.source, "topic delete t");
    pair.mirror("run", 4, &["no longer has"]);
    done(&pair.source, "topic create t");
    append(&pair.source, 0..100);
    pair.mirror("run", 4, &["created again"]);
    pair.source = Cluster::laid_out("mirror-stops-restored", 1);
    found_and_start(&format!("restore {}", backups.display()), &mut pair.source).await;
    pair.mirror("run", 4, &["restored"]);
    assert_eq!(records(&pair.target, "t"), copied);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missed_records_are_reported_and_missed_tombstones_stop_the_copy() {
    let pair = Pair::start("missed", 1).await;
    let Pair { source, target } = &pair;
    for cluster in [source, target] {
        done(cluster, "topic create t");
    }
    append(source, 0..10);
    pair.mirror("run", 4, &["own topic"]);
    done(target, "topic delete t");
    let new = TargetTopic { name: "t".into(), partitions: 1, stage: Stage::Copying.into(), ..Default::default() };
    target.client().set_mirror_target(new, Vec::new()).await.unwrap();
    assert!(support::said(&run(target, "append t early")).contains("read-only"), "before the copy has begun");
    pair.catch_up();
    append(source, 10..40);
    done(source, "topic trim t -p 0 --before 25");
    pair.catch_up();
    assert_eq!(pair.status()["last_missed"], json!([10, 25]));
    let report = json_lines(&run(target, "mirror status --check -o json"));
    assert_eq!(Vec::from_iter(report.iter().map(|it| it["area"].as_str().unwrap())), ["acls", "records"]);

    done(source, "topic alter t --compact --tombstone-retention 1ms");
    support::run(source, "append t --json", "{\"key\":\"3\",\"value\":null}\n");
    wait_for("the tombstone to expire", || {
        append(source, 0..1);
        done(source, "topic compact t");
        records(source, "t").iter().all(|record| record[1] != "3").then_some(())
    });
    done(source, "topic alter t --tombstone-retention 1d");
    pair.mirror("run --once", 4, &["delete.retention.ms"]);
    pair.mirror("run --once", 4, &["delete.retention.ms"]);
    assert_eq!(pair.status()["state"], "stopped");
    pair.mirror("run --once --ignore-deletes", 0, &[]);
    pair.mirror("verify", 7, &[]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_state_machines_log_is_moved_only_on_request() {
    let pair = Pair::start("machine", 1).await;
    let backups = pair.source.scratch.0.join("backups").display().to_string();
    for line in
        ["topic create t", "topic create t.snapshots", "append t {} --header balsa.note=", &format!("backup {backups}")]
    {
        done(&pair.source, line);
    }
    pair.mirror("run --dry-run", 4, &["state machine", "--accept topics:t"]);
    pair.mirror("run --dry-run --accept topics:t", 0, &[]);
    pair.mirror("run --dry-run --exclude-topics t", 0, &[]);
    expect(&run(&pair.target, &format!("restore {backups} --topic t --as t --keep-offsets")), 4, &["state machine"]);
}
