//! Passes that meet a full disk, an election, a slow reader or a size limit.

use super::{append, json_of, read, wait_to_read};
use crate::support::metrics::scrape;
use crate::support::{expect, run, wait_for, wait_until, Cluster, BALSA, TIMEOUT};
use balsa::batch::RecordRef;
use balsa::client::Outgoing;
use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader};
use std::ops::Range;
use std::process::{Child, Command, Stdio};

/// Each value has 50 kB, and begins with its key.
fn put(cluster: &Cluster, keys: Range<u32>) {
    let padding = "x".repeat(50_000);
    run(cluster, "append t --key-separator =", &keys.map(|key| format!("{key}={key} {padding}\n")).collect::<String>());
}

fn spawn(cluster: &Cluster, line: &str) -> Child {
    let mut command = Command::new(BALSA);
    command.args(line.split(' ')).env("BALSA_SERVERS", cluster.servers().join(","));
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it starts")
}

fn keys_of(lines: impl BufRead) -> Vec<u32> {
    let key = |line: String| line.split_once(' ').expect("a value").0.parse().expect("a key");
    lines.lines().map(|line| key(line.expect("text"))).collect()
}

fn keys(cluster: &Cluster) -> Vec<u32> {
    let output = cluster.balsa(&["read", "t"]);
    assert!(output.status.success());
    keys_of(&output.stdout[..])
}

#[tokio::test]
async fn a_pass_without_disk_space_is_reported_and_runs_once_there_is_space() {
    let mut cluster = Cluster::start("compaction-stuck", 1).await;
    run(&cluster, "topic create t --compact", "");
    append(&cluster, "t", "a=1 a=2");
    let settings = fs::read_to_string(&cluster.nodes[0].config).expect("the configuration");
    for (reserve, stuck, records) in [(1_u64 << 60, 1.0, "0:a=1 1:a=2"), (64 << 20, 0.0, "1:a=2")] {
        cluster.nodes[0].kill();
        fs::write(&cluster.nodes[0].config, format!("reserve_bytes = {reserve}\n{settings}")).expect("it is written");
        cluster.nodes[0].start();
        cluster.wait_until_serving().await;
        run(&cluster, "topic alter t --compaction-lag-max 1ms", "");
        wait_to_read(&cluster, "t", records);
        let metric = || scrape(cluster.nodes[0].client)["balsa_compaction_stuck_partitions"];
        wait_for("the metric", || (metric() == stuck).then_some(()));
        let described = json_of(&cluster, "topic describe t").remove(0);
        let reason = described["partitions"][0]["compaction"]["stuck"].as_str();
        assert_eq!(reason.is_some_and(|reason| reason.contains("disk")), stuck > 0.0, "{described}");
        assert_eq!(read(&cluster, "t"), records);
    }
    cluster.nobody_panicked();
}

#[tokio::test]
async fn repeated_requests_store_no_further_copies_and_one_pass_follows_the_open_transaction() {
    let cluster = Cluster::start("compaction-repeated", 1).await;
    run(&cluster, "topic create t --compact", "");
    put(&cluster, 0..200);
    run(&cluster, "topic compact t", "");
    let mut transaction = cluster.client().transaction_with_timeout(10 * TIMEOUT).await.expect("it begins");
    let record = RecordRef { key: Some(b"0"), value: Some(b"0 new"), ..RecordRef::default() };
    transaction.append("t", Outgoing { partition: Some(0), record }).await.expect("it is buffered");
    transaction.flush().await.expect("it is sent");
    for round in 1..6 {
        run(&cluster, &format!("topic alter t --dirty-ratio 0.{round}"), "");
        run(&cluster, "topic compact t", "");
    }
    let written = scrape(cluster.nodes[0].client)["balsa_compaction_written_bytes_total"];
    assert!(written < 21e6, "only the first two passes free something: {written}");
    transaction.commit().await.expect("it commits");
    wait_for("the pass", || (keys(&cluster) == Vec::from_iter((1..200).chain([0]))).then_some(()));
}

#[tokio::test]
async fn a_requested_pass_and_its_command_outlive_the_leader() {
    let mut cluster = Cluster::start("compaction-election", 3).await;
    run(&cluster, "topic create t --compact", "");
    (0..2).for_each(|_| put(&cluster, 0..100));
    let (client, leader) = (cluster.client(), cluster.leader_of("t", 0).await);
    let command = spawn(&cluster, "topic compact t --timeout 60s");
    wait_until("the request", || async { client.compaction_status("t", 0).await.ok().filter(|it| it.requested > 0) })
        .await;
    cluster.nodes[leader].kill();
    expect(&command.wait_with_output().expect("it ends"), 0, &[]);
    assert_eq!(keys(&cluster), Vec::from_iter(0..100));
    cluster.nobody_panicked();
}

#[tokio::test]
async fn a_read_that_a_pass_overtakes_still_returns_every_key() {
    let cluster = Cluster::start("compaction-overtaken", 1).await;
    run(&cluster, "topic create t", "");
    put(&cluster, 0..1_000); // more than the buffers between the node and the pipe hold
    let mut command = spawn(&cluster, "read t");
    let mut lines = BufReader::new(command.stdout.take().expect("its output"));
    lines.fill_buf().expect("the read has begun");
    put(&cluster, 990..1_000);
    run(&cluster, "topic alter t --compact", "");
    run(&cluster, "topic compact t", "");
    assert_eq!(BTreeSet::from_iter(keys_of(lines)), BTreeSet::from_iter(0..1_000));
    expect(&command.wait_with_output().expect("it ends"), 0, &[]);
}

#[tokio::test]
async fn a_size_limit_counts_surviving_records_once_and_deletes_the_oldest() {
    let cluster = Cluster::start("compaction-size", 1).await;
    run(&cluster, "topic create t --compact", "");
    (0..2).for_each(|_| put(&cluster, 0..100));
    run(&cluster, "topic compact t", "");
    run(&cluster, "topic alter t --retention-bytes 2MB", "");
    wait_for("the retention", || (json_of(&cluster, "topic list")[0]["records"] != 100).then_some(()));
    let kept = keys(&cluster);
    assert!((39..65).contains(&kept.len()), "at least the limit stays, and at most one more entry: {kept:?}");
    assert_eq!(kept, Vec::from_iter(kept[0]..100));
    cluster.nobody_panicked();
}
