//! Compacted topics on three real nodes, as an operator uses them.

mod backups;
mod obstacles;
mod readers;

use crate::support::metrics::scrape;
use crate::support::{expect, json_lines, run, wait_for, Cluster};
use serde_json::{json, Value};
use std::fs;
use std::path::Path;

/// Appends `key=value` for each word, and a tombstone for a key alone.
fn append(cluster: &Cluster, topic: &str, records: &str) {
    let line = |record: &str| match record.split_once('=') {
        Some((key, value)) => json!({"key": key, "value": value}).to_string() + "\n",
        None => json!({"key": record, "value": null}).to_string() + "\n",
    };
    run(cluster, &format!("append {topic} --json"), &records.split(' ').map(line).collect::<String>());
}

/// Records in the notation of [`append`], each after its offset.
fn notation(records: &[Value]) -> String {
    let word = |record: &Value| {
        let value = record["value"].as_str().map(|value| format!("={value}")).unwrap_or_default();
        format!("{}:{}{value}", record["offset"], record["key"].as_str().unwrap_or_default())
    };
    records.iter().map(word).collect::<Vec<_>>().join(" ")
}

fn json_of(cluster: &Cluster, line: &str) -> Vec<Value> {
    let output = cluster.balsa(&line.split(' ').chain(["-o", "json"]).collect::<Vec<_>>());
    expect(&output, 0, &[]);
    json_lines(&output)
}

fn read(cluster: &Cluster, topic: &str) -> String {
    notation(&json_of(cluster, &format!("read {topic}")))
}

fn wait_to_read(cluster: &Cluster, topic: &str, expected: &str) {
    wait_for(&format!("{topic} to be {expected:?}"), || (read(cluster, topic) == expected).then_some(()));
}

#[tokio::test]
async fn a_pass_survives_its_leader_and_a_node_that_was_away_revives_no_key() {
    let mut cluster = Cluster::start("compaction-away", 3).await;
    run(&cluster, "topic create t --compact --tombstone-retention 0s", "");
    append(&cluster, "t", "a=1 b=1 a=2 c=1 b=2");
    run(&cluster, "topic compact t", "");
    let away = cluster.leader_of("t", 0).await;
    assert_eq!(json_of(&cluster, "topic list")[0]["records"], 3, "gaps are not records");
    let status = cluster.client_of((away + 1) % 3).compaction_status("t", 0).await.expect("a follower forwards it");
    assert!(status.cleaned_up_to.0 == 5 && status.last_pass.is_some(), "{status:?}");
    assert!(scrape(cluster.nodes[away].client)["balsa_compaction_written_bytes_total"] > 0.0);

    cluster.nodes[away].kill();
    assert_eq!(read(&cluster, "t"), "2:a=2 3:c=1 4:b=2");
    append(&cluster, "t", "a c=2");
    run(&cluster, "topic compact t", "");
    wait_to_read(&cluster, "t", "4:b=2 6:c=2");

    cluster.nodes[away].start();
    cluster.wait_until_up().await;
    run(&cluster, "verify t", "");
    let has_previous_log = || fs::read_dir(cluster.nodes[away].dir.join("previous")).is_ok_and(|all| all.count() > 0);
    wait_for("its previous log to be deleted", || (!has_previous_log()).then_some(()));
    (0..3).filter(|node| *node != away).for_each(|node| cluster.nodes[node].kill());
    assert_eq!(read(&cluster, "t --stale"), "4:b=2 6:c=2");
    cluster.nobody_panicked();
}

#[tokio::test]
async fn the_policy_changes_in_both_directions_and_combines_with_a_retention() {
    let cluster = Cluster::start("compaction-policy", 3).await;
    run(&cluster, "topic create t", "");
    run(&cluster, "append t early", "");
    append(&cluster, "t", "a=1 a=2");
    expect(&cluster.balsa(&["topic", "compact", "t"]), 4, &["is not compacted"]);

    run(&cluster, "topic alter t --compact", "");
    run(&cluster, "topic compact t", "");
    expect(&cluster.balsa(&["append", "t", "refused"]), 2, &["key"]);
    assert_eq!(read(&cluster, "t"), "0:=early 2:a=2", "a stored record without a key stays");

    run(&cluster, "topic alter t --no-compact", "");
    expect(&cluster.balsa(&["topic", "compact", "t"]), 4, &[]);
    append(&cluster, "t", "a=3");
    run(&cluster, "append t late", "");
    assert_eq!(read(&cluster, "t"), "0:=early 2:a=2 3:a=3 4:=late");

    run(&cluster, "topic alter t --compact", "");
    run(&cluster, "topic alter t --retention 1ms", "");
    let listed = || json_of(&cluster, "topic list").remove(0);
    wait_for("the retention to delete even the newest records", || (listed()["records"] == 0).then_some(()));
    assert!(listed()["compaction"].is_object(), "a retention does not turn compaction off");
    cluster.nobody_panicked();
}

#[tokio::test]
async fn passes_start_by_themselves_and_respect_the_lags_and_the_tombstone_retention() {
    let cluster = Cluster::start("compaction-automatic", 3).await;
    for (topic, options) in [
        ("keeps", "--compaction-lag-max 1ms"),
        ("expires", "--compaction-lag-max 1ms --tombstone-retention 100ms"),
        ("young", "--compaction-lag-min 1h"),
    ] {
        run(&cluster, &format!("topic create {topic} --compact {options}"), "");
        append(&cluster, topic, "a=1 b=1 a b=2 c");
    }
    // The last record always stays.
    wait_to_read(&cluster, "expires", "3:b=2 4:c");
    wait_to_read(&cluster, "keeps", "2:a 3:b=2 4:c");
    run(&cluster, "topic compact keeps", "");
    assert_eq!(read(&cluster, "keeps"), "2:a 3:b=2 4:c");
    expect(&cluster.balsa(&["topic", "compact", "young"]), 0, &["skipped 5 records"]);
    assert_eq!(read(&cluster, "young"), "0:a=1 1:b=1 2:a 3:b=2 4:c");
    cluster.nobody_panicked();
}

/// Whether any file outside the journal contains `marker`.
fn stores(path: &Path, marker: &str) -> bool {
    let Ok(entries) = fs::read_dir(path) else {
        return String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).contains(marker);
    };
    let mut others = entries.flatten().filter(|entry| !entry.file_name().to_string_lossy().starts_with("journal"));
    others.any(|entry| stores(&entry.path(), marker))
}

#[tokio::test]
async fn a_deleted_value_leaves_the_segments_of_every_replica_of_an_idle_topic() {
    let cluster = Cluster::start("compaction-erasure", 3).await;
    let copies = |marker: &str| cluster.nodes.iter().filter(|node| stores(&node.dir, marker)).count();
    run(&cluster, "topic create t --compact", "");
    append(&cluster, "t", "ann=secret-of-ann bob=secret-of-bob eve=stays");
    // The second value is erased from what the first pass wrote.
    for key in ["ann", "bob"] {
        let marker = format!("secret-of-{key}");
        wait_for("the buffered segments to be written", || {
            append(&cluster, "t", &format!("filler={}", "x".repeat(500_000)));
            (copies(&marker) == 3).then_some(())
        });
        append(&cluster, "t", &format!("filler {key}"));
        run(&cluster, "topic compact t", "");
        wait_for(&format!("{marker} to be erased"), || (copies(&marker) == 0).then_some(()));
    }
    assert!(read(&cluster, "t").starts_with("2:eve=stays "));
    run(&cluster, "verify t", "");
    cluster.nobody_panicked();
}

#[tokio::test]
#[ignore = "slow: waits for the node's next erasure; run: cargo test --test nodes -- --ignored"]
async fn an_erased_value_leaves_the_journal_of_a_quiet_node_also_after_a_crash() {
    let mut cluster = Cluster::start("compaction-journal", 1).await;
    run(&cluster, "topic create t --compact", "");
    let journal = cluster.nodes[0].dir.join("journal");
    let is_stored = || {
        let mut files = fs::read_dir(&journal).unwrap().flatten();
        files.any(|file| {
            std::process::Command::new("grep").args(["-qs", "secret"]).arg(file.path()).status().unwrap().success()
        })
    };
    for crashes in [false, true] {
        append(&cluster, "t", "ann=secret");
        assert!(is_stored());
        append(&cluster, "t", "ann");
        run(&cluster, "topic compact t", "");
        if crashes {
            cluster.nodes[0].kill();
            cluster.nodes[0].start();
        }
        wait_for("the value to leave the journal", || (!is_stored()).then_some(()));
    }
}

#[tokio::test]
async fn an_erasure_that_the_minimum_lag_delays_finishes_by_itself() {
    let cluster = Cluster::start("compaction-late-erasure", 1).await;
    let is_stored = || stores(&cluster.nodes[0].dir, "secret");
    run(&cluster, "topic create t --compact", "");
    append(&cluster, "t", "ann=secret");
    run(&cluster, "topic compact t", "");
    wait_for("the segment to be written", || is_stored().then_some(()));
    run(&cluster, "topic alter t --compaction-lag-min 4s", "");
    append(&cluster, "t", "ann");
    // Each early pass copies the value to a place after a younger record.
    wait_for("the tombstone to be old enough", || {
        append(&cluster, "t", "other=1");
        run(&cluster, "topic compact t", "");
        (!read(&cluster, "t").contains("secret")).then_some(())
    });
    wait_for("the value to be erased", || (!is_stored()).then_some(()));
}

#[tokio::test]
async fn a_trim_by_time_leaves_the_gap_before_the_first_record_that_stays() {
    let cluster = Cluster::start("compaction-trim", 1).await;
    run(&cluster, "topic create t --compact", "");
    ["a=1 a=2", "b=1", "b=2"].iter().for_each(|records| append(&cluster, "t", records));
    run(&cluster, "topic compact t", "");
    run(&cluster, "topic trim t --before 7d", "");
    assert_eq!(read(&cluster, "t --from 0"), "1:a=2 3:b=2");
}
