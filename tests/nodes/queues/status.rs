//! Operators see share groups in `balsa consumers`, the metrics and the web page, and can restore them from a backup.

use crate::recovery::{done, found_and_start};
use crate::support::metrics::scrape;
use crate::support::stream::Stream;
use crate::support::{expect, json_lines, printed, run, wait_for, Cluster, TIMEOUT};
use serde_json::{json, Value};

/// Finishes all records of `jobs`, and rejects the one named `bad`. Returns the values that the command was given.
fn work(cluster: &Cluster) -> String {
    let words = "work jobs --as g --until-empty --lock-time 60s --dead-letters failed -- sh -c".split(' ');
    let output = cluster.balsa(&Vec::from_iter(words.chain(["job=$(cat); echo $job; [ $job != bad ] || exit 65"])));
    expect(&output, 0, &[]);
    printed(&output)
}

fn json_of(cluster: &Cluster, line: &str) -> Value {
    serde_json::from_str(&done(cluster, &format!("{line} -o json"))).expect("one line of JSON")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_command_line_metrics_and_page_show_queues_from_all_nodes() {
    let mut cluster = Cluster::start("queues-status", 3).await;
    run(&cluster, "topic create jobs --partitions 3 --replication 1", "");
    run(&cluster, "append jobs -p 0", "a\n");
    work(&cluster);
    run(&cluster, "append jobs -p 0", "b\nc\n");
    let worker = cluster.client().worker("jobs", "g").await.expect("a worker");
    let held = worker.acquire(1, TIMEOUT).await.expect("a job");
    assert_eq!(held.len(), 1);
    run(&cluster, "append jobs -p 1", "d\n");
    run(&cluster, "append jobs -p 2", "e\n");

    let expected = json!({
        "topic": "jobs", "partition": 0, "position": 1, "tail": 3, "behind": 2, "member": null,
        "waiting": 1, "locked": 1, "failed": 0,
        "rejected": 0, "out_of_deliveries": 0, "trimmed": 0, "compacted": 0, "skipped": 0,
    });
    assert_eq!(json_of(&cluster, "consumers describe g")["positions"][0], expected);
    let listed = wait_for("all queues", || Some(json_of(&cluster, "consumers list")).filter(|it| it["behind"] == 4));
    assert_eq!((&listed["type"], &listed["waiting"]), (&json!("share"), &json!(3)));
    for (name, value) in [("consumer_lag", 4.0), ("queue_locked", 1.0), ("queue_failed", 0.0)] {
        let series = format!(r#"balsa_{name}_records{{group="g",topic="jobs"}}"#);
        wait_for(&series, || cluster.nodes.iter().find(|node| scrape(node.client).get(&series) == Some(&value)));
    }
    let mut page = Stream::open(cluster.nodes[0].client, "/overview?group=g", "");
    wait_for("the page's queue", || (page.expect("cluster")["group"]["queues"][0]["locked"] == 1).then_some(()));

    run(&cluster, "topic create more --replication 1", "");
    run(&cluster, "partition move more --partition 0 --to 3", "");
    cluster.nodes[2].kill();
    let listed = wait_for("the list", || json_lines(&cluster.balsa(&["consumers", "list", "-o", "json"])).pop());
    assert_eq!(listed["behind"], Value::Null, "the lag of an unreachable partition is unknown");
    assert_eq!(listed["unreachable_topics"], json!(["jobs", "more"]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn jobs_that_were_not_accepted_are_counted_by_cause_and_no_other_command_discards_them() {
    let cluster = Cluster::start("queues-unaccepted", 1).await;
    run(&cluster, "topic create jobs", "");
    run(&cluster, "append jobs", "a\nbad\n");
    done(&cluster, "consumers reset g jobs --to earliest --share-group");
    expect(&cluster.balsa(&["read", "jobs", "--as", "g"]), 1, &["share group"]);
    assert_eq!(work(&cluster), "a\nbad\n");
    wait_for("the worker to leave", || (json_of(&cluster, "consumers list")["members"] == 0).then_some(()));
    run(&cluster, "append jobs", "2\n3\n4\n5\n6\n7\n");
    done(&cluster, "topic trim jobs --before 4");
    done(&cluster, "consumers reset g jobs --to 7");

    let described = json_of(&cluster, "consumers describe g");
    let mut page = Stream::open(cluster.nodes[0].client, "/overview?group=g", "");
    let page =
        wait_for("the page's queue", || Some(page.expect("cluster")).filter(|it| it["group"]["queues"][0].is_object()));
    for (cause, count) in [("rejected", 1), ("out_of_deliveries", 0), ("trimmed", 2), ("compacted", 0), ("skipped", 3)]
    {
        let series = format!(r#"balsa_queue_unaccepted_records_total{{group="g",topic="jobs",cause="{cause}"}}"#);
        assert_eq!((&described[cause], &page["group"]["queues"][0][cause]), (&json!(count), &json!(count)), "{cause}");
        wait_for(&series, || (scrape(cluster.nodes[0].client).get(&series) == Some(&f64::from(count))).then_some(()));
    }

    done(&cluster, "read jobs --as reader");
    let mistake = cluster.balsa(&["consumers", "reset", "reader", "jobs", "--to", "0", "--share-group"]);
    assert!(
        !mistake.status.success() && json_of(&cluster, "consumers describe reader")["positions"][0]["position"] == 8
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queues_that_are_newer_than_their_restored_group_still_make_it_a_share_group() {
    let cluster = Cluster::start("queues-unlisted", 1).await;
    run(&cluster, "topic create jobs", "");
    run(&cluster, "append jobs", "a\nb\nc\n");
    done(&cluster, "consumers reset g jobs --to earliest --share-group");
    done(&cluster, "topic delete :consumers --force");
    assert_eq!(json_of(&cluster, "consumers list")["waiting"], 3);
    expect(&cluster.balsa(&["read", "jobs", "--as", "g"]), 1, &["share group"]);
    done(&cluster, "consumers reset g jobs --to 2");
    assert_eq!(work(&cluster), "c\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_queue_continues_with_its_unfinished_records_and_can_be_reset_and_deleted() {
    let old = Cluster::start("queues-backup", 1).await;
    let folder = old.scratch.0.join("backups").display().to_string();
    run(&old, "topic create jobs --partitions 1", "");
    run(&old, "append jobs", "a\nbad\n");
    done(&old, &format!("backup {folder}"));
    assert_eq!(work(&old), "a\nbad\n");
    run(&old, "append jobs", "b\nc\n");
    done(&old, &format!("backup {folder}"));

    let mut new = Cluster::laid_out("queues-restored", 1);
    found_and_start(&format!("restore {folder}"), &mut new).await;
    assert!(done(&new, "read failed").starts_with("bad\n"));
    assert_eq!(work(&new), "b\nc\n");

    let await_no_members =
        || wait_for("the worker to leave", || (json_of(&new, "consumers list")["members"] == 0).then_some(()));
    await_no_members();
    done(&new, "consumers reset g jobs --to 3");
    assert_eq!(work(&new), "c\n");
    await_no_members();
    done(&new, "consumers delete g");
    assert!(json_lines(&new.balsa(&["consumers", "list", "-o", "json"])).is_empty());
    assert_eq!(work(&new), "a\nbad\nb\nc\n", "the queue was deleted with its group");
}
