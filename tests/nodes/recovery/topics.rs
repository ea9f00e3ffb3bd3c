//! `restore --topic` gives a new topic exactly the records that a reader of the old one got.

use super::backups::between;
use super::{append, done, files_below, numbers, run};
use crate::support::{expect, json_lines, wait_until, Cluster, BALSA};
use balsa::batch::{BatchBuilder, RecordRef};
use balsa::client::AppendConditions;
use balsa::common::wire::internal::copy_request::{Begin, Change};
use balsa::common::wire::internal::{target_topic::Stage, TargetTopic};
use balsa::ids::ProducerId;
use serde_json::{json, Value};
use std::process::{Command, Stdio};
use std::time::Duration;

fn folder(cluster: &Cluster) -> String {
    cluster.scratch.0.join("backups").display().to_string()
}

fn back_up(cluster: &Cluster) {
    done(cluster, &format!("backup {}", folder(cluster)));
}

fn restore(cluster: &Cluster, options: &str, code: i32, said: &[&str]) -> Vec<Value> {
    let output = run(cluster, &format!("restore {} -o json --topic {options}", folder(cluster)));
    expect(&output, code, said);
    json_lines(&output)
}

fn contents(cluster: &Cluster, partition: &str) -> Vec<[Value; 4]> {
    let records = json_lines(&run(cluster, &format!("read {partition} -o json")));
    records.iter().map(|it| ["key", "value", "headers", "create_time"].map(|field| it[field].clone())).collect()
}

fn batch(value: &str) -> BatchBuilder {
    let mut batch = BatchBuilder::new();
    batch.push(RecordRef { value: Some(value.as_bytes()), ..RecordRef::default() }).expect("it is valid");
    batch
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_comes_from_the_newest_backup_that_has_it_and_needs_only_its_own_files() {
    let cluster = Cluster::start("topic-choice", 1).await;
    done(&cluster, "topic create orders --partitions 2 --retention 7d");
    let group = cluster.client().describe_topic("orders").await.expect("it exists").partitions[1].group;
    append(&cluster, "orders", 0..10);
    done(&cluster, "topic trim orders -p 0 --before 3");
    done(&cluster, "append orders -p 1 other");
    back_up(&cluster);
    append(&cluster, "orders", 10..20);
    let moment = between();
    append(&cluster, "orders", 20..30);
    back_up(&cluster);
    done(&cluster, "topic delete orders");
    back_up(&cluster);

    done(&cluster, "topic defaults --retention 1h");
    let report = restore(&cluster, "orders", 0, &["topic alter orders-restored --retention 7d"]);
    assert_eq!(numbers(&cluster, "orders-restored"), Vec::from_iter(3..30));
    assert_eq!(done(&cluster, "read orders-restored -p 1"), "other\n");
    assert_eq!([1, 2].map(|line| report[line]["offsets_lower_by"].as_u64()), [Some(3), Some(0)]);
    assert_eq!(cluster.client().describe_topic("orders-restored").await.expect("it exists").retention.age_ms, None);
    restore(&cluster, "orders", 4, &["already exists"]);
    restore(&cluster, "absent", 3, &["no backup has"]);
    restore(&cluster, ":keys", 2, &["--dir"]);
    restore(&cluster, &format!("orders --as orders --at @{moment}"), 0, &[]);
    assert_eq!(numbers(&cluster, "orders"), Vec::from_iter(3..20));

    back_up(&cluster);
    let mut files = files_below(folder(&cluster).as_ref());
    files.retain(|file| file.parent().is_some_and(|dir| dir.ends_with(group.to_string())));
    files.iter().for_each(|file| std::fs::remove_file(file).expect("it is deleted"));
    let earlier = format!("--backup {}", report[3]["backup_time_ms"]);
    restore(&cluster, "orders --as second", 0, &["was created again", &earlier]);
    restore(&cluster, &format!("orders --as first {earlier}"), 7, &["nothing was restored"]);
    let forced = restore(&cluster, &format!("orders --as first {earlier} --force"), 0, &[]);
    assert!(forced[1]["records"] == 27 && forced[2]["damage"].is_string(), "{forced:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partly_restored_topic_is_read_only_and_never_called_complete() {
    let cluster = Cluster::start("topic-partial", 1).await;
    done(&cluster, "topic create orders");
    append(&cluster, "orders", 0..10);
    // As another restore leaves it, if it is interrupted.
    let wanted = TargetTopic { name: "copy".into(), partitions: 1, ..TargetTopic::default() };
    let copy = cluster.client().set_mirror_target(wanted, Vec::new()).await.expect("it is created");
    let begin = Begin { source_cluster: "a backup".into(), source_topic: vec![1; 16].into(), source_start: 0 };
    cluster.client().change_copy(&copy, 0, Some(Change::Begin(begin))).await.expect("it begins");

    back_up(&cluster);
    expect(&run(&cluster, "append copy one"), 2, &["read-only"]);
    restore(&cluster, "orders --as copy", 4, &["did not create it"]);
    restore(&cluster, "copy", 4, &["partly restored"]);
    restore(&cluster, "copy --force", 0, &["partly restored"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_topic_has_no_repeated_uncommitted_or_compacted_records() {
    let cluster = Cluster::start("topic-records", 1).await;
    let client = cluster.client();
    done(&cluster, "topic create users --compact --batch-bytes-max 2MiB");
    let put = |key: &str, value: Option<&str>| {
        let line = json!({"key": key, "value": value, "headers": [{"key": "h", "value": key}]}).to_string();
        expect(&cluster.balsa_fed(&["append", "users", "--json"], line.as_bytes()), 0, &[]);
    };
    for (key, value) in [("a", Some("")), ("b", Some("old")), ("b", None)] {
        put(key, value);
    }
    done(&cluster, "topic compact users");
    put("large", Some(&"x".repeat(1_500_000)));
    done(&cluster, "topic alter users --batch-bytes-max 100000");

    done(&cluster, "topic create orders");
    let session = client.open_session("orders", 0, "").await.expect("it opens");
    for _ in 0..2 {
        let mut repeated = batch("0");
        repeated.producer(ProducerId(session.producer_id), session.epoch, 0);
        client.append("orders", 0, repeated.build(), &AppendConditions::default()).await.expect("it is appended");
    }
    let mut transactions = Vec::new();
    for value in ["1", "2", "3"] {
        let mut transaction = client.transaction_with_timeout(Duration::from_secs(600)).await.expect("it begins");
        transaction.append_batch("orders", 0, batch(value).build()).await.expect("it is appended");
        transactions.push(transaction);
    }
    transactions.remove(2).commit().await.expect("it commits");
    transactions.remove(0).abort().await.expect("it aborts");
    append(&cluster, "orders", 4..5);
    back_up(&cluster);

    restore(&cluster, "orders", 0, &[]);
    assert_eq!(numbers(&cluster, "orders-restored"), [0, 3, 4]);
    let report = restore(&cluster, "users --as copy", 0, &[]);
    assert!(report[1]["records"] == 3 && report[1]["offsets_lower_by"].is_null(), "{report:?}");
    let copy = contents(&cluster, "copy");
    assert!(copy.len() == 3 && copy == contents(&cluster, "users"));
    assert_eq!(client.describe_topic("copy").await.expect("it exists").batch_bytes_max, 100_000);
    assert!(client.describe_topic("copy").await.expect("it exists").is_compacted());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_appends_each_record_once_although_it_and_the_leader_are_killed() {
    let mut cluster = Cluster::start("topic-kills", 3).await;
    done(&cluster, "topic create orders");
    let lines: String = (0..400).map(|number| format!("{number:050000}\n")).collect();
    expect(&cluster.balsa_fed(&["append", "orders"], lines.as_bytes()), 0, &[]);
    back_up(&cluster);
    let mut command = Command::new(BALSA);
    command.args(["restore", &folder(&cluster), "--topic", "orders", "--as", "copy"]);
    command.env("BALSA_SERVERS", cluster.servers().join(",")).stdout(Stdio::piped()).stderr(Stdio::piped());
    let client = &cluster.client();
    let reaches = |offset: u64| {
        wait_until("more records", move || async move {
            Some(client.tail("copy", 0, false).await.ok()?.tail.0).filter(|tail| *tail >= offset)
        })
    };

    let mut first = command.spawn().expect("it starts");
    reaches(1).await;
    first.kill().expect("it is killed");
    first.wait().expect("it ends");
    let copied = reaches(1).await;
    // On a busy machine, the restore may outrun this test.
    if copied < 400 {
        assert!(done(&cluster, "mirror status").contains("copy"));
        let leader = cluster.leader_of("copy", 0).await;
        let second = command.spawn().expect("it starts");
        reaches(400.min(copied + 50)).await;
        cluster.nodes[leader].kill();
        expect(&second.wait_with_output().expect("it ends"), 0, &["resuming"]);
        assert!(client.mirror_targets().await.expect("a list").iter().all(|it| it.stage() == Stage::Local));
    }
    assert_eq!(numbers(&cluster, "copy"), Vec::from_iter(0..400));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_view_of_a_restored_topic_equals_a_view_of_the_original() {
    let cluster = Cluster::start("topic-view", 3).await;
    done(&cluster, "topic create t --partitions 3");
    let put = |partition: u32, lines: String| {
        let line = ["append", "t", "-p", &partition.to_string(), "--json"];
        expect(&cluster.balsa_fed(&line, lines.as_bytes()), 0, &[]);
    };
    let line = |key: &str, value: Value| json!({"key": key, "value": value}).to_string() + "\n";
    // The old values would be restored last.
    put(0, (0..3_000).map(|number| line(&format!("other{number}"), json!("x".repeat(1_000)))).collect());
    put(0, ["deleted", "moved", "back"].map(|key| line(key, json!("old"))).concat());
    put(1, line("deleted", Value::Null) + &line("moved", json!("new")) + &line("back", json!("away")));
    put(2, line("moved", json!("newest")));
    put(0, line("back", json!("home")));
    back_up(&cluster);
    restore(&cluster, "t", 0, &[]);
    let view = |topic| {
        let all = done(&cluster, &format!("view {topic} list --dir {}", cluster.scratch.0.join("views").display()));
        Vec::from_iter(all.lines().filter(|line| !line.starts_with("other")).map(str::to_owned))
    };
    assert_eq!([view("t"), view("t-restored")], [["back\thome", "moved\tnewest"]; 2]);
    for partition in 0..3 {
        assert_eq!(
            contents(&cluster, &format!("t -p {partition}")),
            contents(&cluster, &format!("t-restored -p {partition}"))
        );
    }
}
