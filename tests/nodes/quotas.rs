//! Client quotas on a real node. Rates have only upper bounds here; `tests/quotas/run` checks that clients reach them.

use crate::recovery::done;
use crate::support::{expect, http, wait_for, Cluster};
use balsa::batch::{BatchBuilder, RecordRef};
use balsa::client::AppendConditions;
use balsa::common::ids::TimestampMs;
use std::time::Instant;

const RATE: usize = 400 << 10;
/// Each record is a batch of its own.
const RECORD_BYTES: usize = 200 << 10;
const RECORDS: usize = 5;

/// The burst of one second, a tolerated debt of 20 ms and the last batch need no wait.
#[track_caller]
fn assert_throttled(began: Instant, records: usize) {
    let seconds_min = ((records - 1) * RECORD_BYTES - RATE) as f64 / RATE as f64 - 0.02;
    assert!(began.elapsed().as_secs_f64() >= seconds_min, "{records} records in {:?}", began.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn appends_and_reads_stay_below_the_quota_of_their_client_id_and_keep_their_order() {
    let cluster = Cluster::start("quotas", 1).await;
    done(&cluster, "topic create t --batch-bytes-max 250000");
    let set = ["quota", "set", "--client-id", "balsa", "--produce", "400KiB", "--consume", "400KiB"];
    expect(&cluster.balsa(&set), 0, &[]);
    let lines: String = (0..RECORDS).map(|number| number.to_string().repeat(RECORD_BYTES) + "\n").collect();

    let began = Instant::now();
    expect(&cluster.balsa_fed(&["append", "t"], lines.as_bytes()), 0, &[]);
    assert_throttled(began, RECORDS);
    let began = Instant::now();
    assert!(done(&cluster, "read t") == lines);
    assert_throttled(began, RECORDS);
    let (status, body) = http::ask(cluster.nodes[0].client, "GET", "/topics/t/records?last=2", "connection: close\r\n");
    assert!(status == 200 && body.len() > 2 * RECORD_BYTES, "{status}");
    assert_throttled(began, RECORDS + 2);

    done(&cluster, "quota set --client-id slow --produce 1KiB");
    let (mut builder, value) = (BatchBuilder::new(), vec![0; RECORD_BYTES]);
    builder.push(RecordRef { key: None, value: Some(&value), headers: &[], timestamp: TimestampMs(1) }).unwrap();
    let (batch, conditions) = (builder.build(), AppendConditions::default());
    let slow = cluster.client().with_client_id("slow").unwrap();
    slow.append("t", 0, batch.clone(), &conditions).await.unwrap();
    let waits = || {
        let (_, metrics) = http::ask(cluster.nodes[0].client, "GET", "/metrics", "");
        metrics.lines().find(|it| it.starts_with("balsa_throttled_requests_total{quota=\"produce\"}")).map(String::from)
    };
    let (before, same) = (waits(), slow.clone());
    let waiting = tokio::spawn(async move { same.append("t", 0, batch, &conditions).await });
    wait_for("the append to be throttled", || (waits() != before).then_some(()));
    let mut builder = BatchBuilder::new();
    builder.push(RecordRef { key: None, value: Some(b"x"), headers: &[], timestamp: TimestampMs(1) }).unwrap();
    let small = slow.append("t", 0, builder.build(), &AppendConditions::default()).await.unwrap();
    assert_eq!(small.offset.0, RECORDS as u64 + 1, "a small append does not wait for the large ones");
    done(&cluster, "quota delete --client-id slow");
    assert_eq!(waiting.await.unwrap().unwrap().offset.0, RECORDS as u64 + 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_throttled_append_outlasts_its_timeout() {
    let cluster = Cluster::start("quotas-slow", 1).await;
    done(&cluster, "topic create t --batch-bytes-max 250000");
    let set = ["quota", "set", "--client-id", "balsa", "--produce", "80KiB"];
    expect(&cluster.balsa(&set), 0, &[]);
    let lines = ("x".repeat(RECORD_BYTES) + "\n").repeat(RECORDS);
    expect(&cluster.balsa_fed(&["append", "t", "--timeout", "4s"], lines.as_bytes()), 0, &[]);
    assert!(done(&cluster, "read t") == lines);
}
