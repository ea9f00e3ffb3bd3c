//! The index through damage, compaction and restores, and on an existing topic.

use super::*;
use crate::recovery::files_below;
use crate::support::{self, expect, wait_for};

/// The value of key N is N.
fn fill(cluster: &Cluster, keys: usize, options: &str) {
    let lines = String::from_iter((0..keys).map(|key| format!("{{\"key\":\"{key}\",\"value\":\"{key}\"}}\n")));
    support::run(cluster, format!("append t --json {options}").trim_end(), &lines);
}

/// It may be unavailable for a while, but never absent.
fn assert_found(cluster: &Cluster, topic: &str, key: usize) -> String {
    let get = || try_send(cluster.nodes[0].client, "GET", &format!("{topic}/keys/{key}"), &[], "");
    let found = wait_for("a lookup", || get().filter(|it| it.status != 503));
    assert_eq!((found.status, found.body), (200, key.to_string()));
    found.etag.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_or_missing_index_is_built_again() {
    const KEYS: usize = 270_000; // more than a table in memory holds
    let mut cluster = Cluster::start("index-damaged", 1).await;
    done(&cluster, "topic create t --index");
    fill(&cluster, KEYS, "");
    let indexes = cluster.nodes[0].dir.join("indexes");
    for is_lost in [false, true] {
        let is_whole = |file: &std::path::PathBuf| std::fs::read(file).is_ok_and(|bytes| bytes.ends_with(b"bix1"));
        let file = wait_for("a file of the index", || files_below(&indexes).into_iter().find(is_whole));
        cluster.nodes[0].kill();
        let mut bytes = std::fs::read(&file).unwrap();
        bytes[..3 << 20].fill(7);
        if is_lost { std::fs::remove_file(&file) } else { std::fs::write(&file, bytes) }.unwrap();
        cluster.nodes[0].start();
        for key in (0..KEYS).step_by(9_001) {
            assert_found(&cluster, "t", key);
        }
    }
    done(&cluster, "topic alter t --no-index");
    wait_for("its deletion", || std::fs::read_dir(&indexes).unwrap().next().is_none().then_some(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_existing_topic_is_indexed_only_if_its_keys_are_in_their_partitions() {
    let cluster = Cluster::start("index-existing", 1).await;
    done(&cluster, "topic create t --partitions 3");
    fill(&cluster, 100, "");
    done(&cluster, "topic alter t --index");
    assert_found(&cluster, "t", 42);
    let accepted =
        (0..3).filter(|partition| run(&cluster, &format!("append t 42 --key 42 -p {partition}")).status.success());
    assert_eq!(accepted.count(), 1);
    for forbidden in [
        "topic alter t --partitions 4",
        "topic trim t -p 0 --before 1",
        "topic trim t -p 0 --before 1 --dry-run",
        "topic alter t --retention 1h",
    ] {
        let refused = support::said(&run(&cluster, forbidden));
        assert!(refused.contains("index"), "{forbidden}: {refused}");
    }

    done(&cluster, "topic create other-hash --partitions 3 --index=crc32");
    done(&cluster, "topic alter other-hash --index");
    assert!(done(&cluster, "topic describe other-hash").contains("crc32"));

    done(&cluster, "topic alter t --no-index");
    fill(&cluster, 100, "-p 0");
    assert!(!run(&cluster, "topic alter t --index").status.success());
    expect(&run(&cluster, "key get t 42"), 2, &["another partition"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_version_survives_compaction_and_never_matches_a_record_of_another_history() {
    let cluster = Cluster::start("index-histories", 1).await;
    let backups = cluster.scratch.0.join("backups").display().to_string();
    done(&cluster, "topic create t --index --compact");
    fill(&cluster, 10, "");
    fill(&cluster, 10, "");
    let version = assert_found(&cluster, "t", 3);
    done(&cluster, "topic compact t");
    assert_eq!(history(&cluster, "3"), ["3"]);
    assert_eq!(assert_found(&cluster, "t", 3), version);

    done(&cluster, &format!("backup {backups}"));
    let lost = send(&cluster, "PUT", "t/keys/3", &[], "lost");
    done(&cluster, &format!("restore {backups} --topic t --as restored --keep-offsets"));
    assert_found(&cluster, "restored", 3);
    let other = send(&cluster, "PUT", "restored/keys/3", &[], "other");
    assert_eq!(other.json()["records"][0]["offset"], lost.json()["records"][0]["offset"]);
    let headers = [&*format!("if-match: {}", lost.etag.unwrap()), "idempotency-key: a"];
    assert_eq!(send(&cluster, "PUT", "restored/keys/3", &headers, "after the lost one").status, 412);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mirror_follows_new_partitions_with_an_index_and_the_removal_of_a_rule() {
    let (cluster, standby) = (Cluster::start("index-source", 1).await, Cluster::start("index-standby", 1).await);
    let from = format!("--from {} --topics t", cluster.servers()[0]);
    done(&cluster, "topic create t --require-fence old");
    done(&standby, &format!("mirror run --once {from}"));
    done(&cluster, "topic alter t --partitions 3 --index --delete-config balsa.required.fence");
    fill(&cluster, 20, "");
    done(&standby, &format!("mirror run --once {from}"));
    done(&standby, &format!("mirror promote --drill {from}"));
    (0..20).for_each(|key| drop(assert_found(&standby, "t", key)));
    assert_eq!(send(&standby, "PUT", "t/keys/1", &[], "without a fence").status, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_index_that_cannot_be_written_is_reported_and_continues_once_it_can() {
    let cluster = Cluster::start("index-unwritable", 1).await;
    done(&cluster, "topic create t --index");
    let indexes = cluster.nodes[0].dir.join("indexes");
    std::fs::remove_dir_all(&indexes).unwrap();
    std::fs::write(&indexes, "no directory").unwrap();
    fill(&cluster, 270_000, "");
    let is_reported = || support::printed(&run(&cluster, "status -o json")).contains("index_behind");
    wait_for("the problem", || is_reported().then_some(()));
    std::fs::remove_file(&indexes).unwrap();
    wait_for("its end", || (!is_reported()).then_some(()));
    assert_found(&cluster, "t", 7);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_that_was_read_before_does_not_return_when_its_tombstone_is_compacted() {
    let cluster = Cluster::start("index-recent", 1).await;
    done(&cluster, "topic create t --index --compact --tombstone-retention 0s");
    fill(&cluster, 1, "");
    assert_found(&cluster, "t", 0);
    assert_eq!(send(&cluster, "DELETE", "t/keys/0", &[], "").status, 200);
    wait_for("the tombstone's removal", || {
        send(&cluster, "PUT", "t/keys/other", &[], "the last record stays");
        done(&cluster, "topic compact t");
        history(&cluster, "0").is_empty().then_some(())
    });
    assert_eq!(send(&cluster, "GET", "t/keys/0", &[], "").status, 404);
}
