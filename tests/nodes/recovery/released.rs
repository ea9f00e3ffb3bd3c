//! Backups that a release wrote are verified and restored by today's program.

use super::{alone, done, found_and_spawn, run};
use crate::support::{archive, expect, json_lines, wait_for, Cluster};
use balsa::client::KeyRange;
use std::collections::HashSet;

/// Verifies and restores the two backups in an archive. They are of the cluster that `tests/in_process/released_data` opens.
async fn restored(archive: &[u8]) -> Cluster {
    let mut new = Cluster::laid_out("released-backups", 3);
    archive::unpack(archive, &new.scratch.0).expect("the archive");
    let backups = new.scratch.0.join("backups").display().to_string();
    expect(&alone(&format!("backup verify {backups}")), 0, &[]);
    assert_eq!(json_lines(&alone(&format!("backup list {backups} -o json"))).len(), 2);
    found_and_spawn(&format!("restore {backups}"), &mut new);
    new.wait_until_serving().await;
    wait_for("a healthy cluster, except that no identity provider or mirror runs", || {
        let status = json_lines(&run(&new, "status -o json")).pop()?;
        let mut kinds = status["problem_details"].as_array()?.iter().map(|problem| &problem["kind"]);
        kinds.all(|kind| kind == "issuer_unavailable" || kind == "mirror_lagging").then_some(())
    });
    new
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_backups_of_release_0_3_0_are_restored() {
    let new = restored(include_bytes!("../../released_data/format-3.tar.zst")).await;
    assert_eq!(done(&new, "read bulk").lines().count(), 60_000);
    assert_eq!(done(&new, "read small --last 1"), "between two backups\n");
    assert_eq!(done(&new, "read packed").lines().count(), 1_500);
    assert!(done(&new, "rights").contains("Role:readers may read group 'billing'"), "{}", done(&new, "rights"));
    assert!(done(&new, "consumers list").contains("billing"));
    new.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_backups_of_release_0_4_0_are_restored() {
    let new = restored(include_bytes!("../../released_data/format-4.tar.zst")).await;
    let json = |line: &str| json_lines(&run(&new, &format!("{line} -o json")));
    assert_eq!(done(&new, "read events").lines().count(), 8_000);
    assert_eq!(done(&new, "read small --last 1"), "between two backups\n");
    assert_eq!(done(&new, "read transfers").lines().count(), 120, "only committed records are read");
    assert_eq!(done(&new, "read large").len(), 5_400_001);

    let users: HashSet<String> =
        json("read users").iter().map(|record| format!("{}/{}", record["partition"], record["key"])).collect();
    assert_eq!(users.len(), 116, "each compacted partition has all its keys");
    assert!(json("topic describe users")[0]["compaction"].is_object());

    assert_eq!(done(&new, "schema list"), "items\norders-value\nthings\n");
    let orders = [r#"{"id":7}"#, r#"{"id":8,"note":"second"}"#, r#"{"name":"nail","count":3}"#];
    assert_eq!(Vec::from_iter(done(&new, "read orders --decode").lines()), orders);

    assert_eq!(json("consumers describe workers")[0]["waiting"], 20);
    assert_eq!(done(&new, "read failed").lines().count(), 6, "the dead letters");
    assert_eq!(json("quota list")[0]["produce_bytes_per_second"], 1 << 20);
    let keys = new.client().keys().read(&KeyRange::prefix(""), None, Some(1)).await.expect("it answers");
    assert_eq!(keys.count, 80);
    new.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "is slow; run: cargo test --test nodes -- --ignored recovery::released"]
async fn the_backups_of_release_0_5_0_are_restored() {
    check_archived_and_mirrored_topics(&restored(include_bytes!("../../released_data/format-5.tar.zst")).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "is slow; run: cargo test --test nodes -- --ignored recovery::released"]
async fn the_backups_of_release_0_6_0_are_restored() {
    let new = restored(include_bytes!("../../released_data/format-6.tar.zst")).await;
    check_archived_and_mirrored_topics(&new);
    assert_eq!(done(&new, "read purged").lines().count(), 10);
}

fn check_archived_and_mirrored_topics(new: &Cluster) {
    assert_eq!(done(new, "read history").lines().count(), 12_700, "archived records need no bucket");
    for (topic, records) in [("transfers", 120), ("standby", 400), ("promoted", 401), ("hooks", 1)] {
        assert_eq!(done(new, &format!("read {topic}")).lines().count(), records, "{topic}");
    }
    assert_eq!(done(new, "read small --last 1"), "between two backups\n");
    assert_eq!(done(new, "schema list"), "items\norders-value\nthings\n");
    new.nobody_panicked();
}
