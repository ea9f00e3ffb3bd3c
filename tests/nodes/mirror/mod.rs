//! `balsa mirror` between two clusters. `tests/kafka/mirror` has Kafka as the source.

mod append_times;
mod protection;
mod restores;
mod seeded;
mod stops;

use crate::recovery::{done, run};
use crate::support::metrics::scrape;
use crate::support::{self, expect, http, json_lines, send_signal, wait_for, Cluster, Signal, BALSA};
use balsa::batch::{BatchBuilder, RecordRef};
use balsa::common::wire::internal::{target_topic::Stage, TargetTopic};
use serde_json::{json, Value};
use std::process::{Child, Command, Output, Stdio};

struct Pair {
    source: Cluster,
    target: Cluster,
}

/// A mirror's process.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

impl Running {
    fn exit_code(&mut self) -> i32 {
        wait_for("the mirror to exit", || self.0.try_wait().unwrap()?.code())
    }
}

impl Pair {
    async fn start(name: &str, target_nodes: u32) -> Pair {
        let target = Cluster::start(&format!("mirror-{name}"), target_nodes).await;
        Pair { source: Cluster::start(&format!("mirror-{name}-source"), 1).await, target }
    }

    fn line(&self, verb: &str) -> String {
        format!("mirror {verb} --from {} --topics t.* -o json", self.source.servers().join(","))
    }

    fn mirror(&self, verb: &str, code: i32, said: &[&str]) -> Output {
        let output = run(&self.target, &self.line(verb));
        expect(&output, code, said);
        output
    }

    fn spawn(&self) -> Running {
        self.spawn_as("run")
    }

    fn spawn_as(&self, verb: &str) -> Running {
        let mut command = Command::new(BALSA);
        command.args(self.line(verb).split(' ')).env("BALSA_SERVERS", self.target.servers().join(","));
        Running(command.stderr(Stdio::null()).spawn().unwrap())
    }

    /// Copies what is new, and compares the sides.
    fn catch_up(&self) {
        self.mirror("run --once", 0, &[]);
        assert_eq!(records(&self.target, "t"), records(&self.source, "t"));
        self.mirror("verify", 0, &[]);
    }

    /// Of the first partition.
    fn status(&self) -> Value {
        json_lines(&run(&self.target, "mirror status -o json")).into_iter().next().unwrap_or_default()
    }
}

fn records(cluster: &Cluster, topic: &str) -> Vec<[Value; 6]> {
    let read = json_lines(&run(cluster, &format!("read {topic} -p 0 -o json")));
    read.iter()
        .map(|it| ["offset", "key", "value", "headers", "create_time", "timestamp"].map(|name| it[name].clone()))
        .collect()
}

fn append(cluster: &Cluster, numbers: std::ops::Range<u64>) {
    let lines =
        numbers.map(|number| format!("{}\n", json!({"key": (number % 7).to_string(), "value": number.to_string()})));
    support::run(cluster, "append t -p 0 --json", &String::from_iter(lines));
}

/// Takes two offsets.
async fn transact(cluster: &Cluster, commits: bool) {
    let (mut transaction, mut batch) = (cluster.client().transaction().await.unwrap(), BatchBuilder::new());
    batch
        .push(RecordRef { key: Some(b"k"), value: Some(b"v"), headers: &[("h", None)], ..Default::default() })
        .unwrap();
    let marker = transaction.append_batch("t", 0, batch.build()).await.unwrap().offset.next();
    if commits { transaction.commit().await } else { transaction.abort().await }.unwrap();
    let client = cluster.client();
    support::wait_until("the marker", || async {
        (client.tail("t", 0, false).await.ok()?.tail > marker).then_some(())
    })
    .await;
}

async fn committed(cluster: &Cluster, group: &str, topic: &str) -> Option<u64> {
    let group = cluster.client().consumer_group(group).await.unwrap()?;
    group.positions.iter().find(|it| it.topic == topic && it.partition == 0).map(|it| it.offset.0)
}

fn schema(cluster: &Cluster, id: u32) -> String {
    done(cluster, &format!("schema get --id {id}"))
}

fn register(cluster: &Cluster, subject: &str, kind: &str) -> u32 {
    let (path, body) = (format!("/subjects/{subject}/versions"), json!({"schema": format!("{kind:?}")}).to_string());
    let id =
        || serde_json::from_str::<Value>(&http::post(cluster.nodes[0].client, &path, &body).1).ok()?["id"].as_u64();
    wait_for("the registry", id) as u32
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_planned_move_keeps_offsets_settings_and_groups_and_shuts_out_a_frozen_mirror() {
    let pair = Pair::start("move", 1).await;
    let Pair { source, target } = &pair;
    done(source, "topic create t --retention 7d");
    append(source, 0..20);
    for commits in [true, false] {
        transact(source, commits).await;
    }
    for line in [
        "topic trim t -p 0 --before 5",
        "consumers reset late t --to 8",
        "consumers reset early t --to 9",
        "consumers reset gone t --to 9",
    ] {
        done(source, line);
    }
    let setting = ("share.auto.offset.reset", Some("earliest"));
    source.client().configure_group("unstarted", &[setting]).await.unwrap();
    assert_eq!(json_lines(&pair.mirror("run --dry-run", 0, &[]))[0]["groups"], json!(["early", "gone", "late"]));
    assert!(target.client().list_topics().await.unwrap().is_empty());
    pair.catch_up();
    let status = pair.status();
    assert!(status["start"] == 5 && status["end"] == 24 && status["missed_offsets"] == 0, "{status}");
    assert_eq!(target.client().group_settings("unstarted").await.unwrap()[setting.0], "earliest");
    assert_eq!(run(target, "read t --last 3").stdout, run(source, "read t --last 3").stdout);
    assert_eq!(committed(target, "late", "t").await, Some(8));
    for line in
        ["append t x", "topic trim t -p 0 --before 7", "topic alter t --compact", "topic alter t --partitions 3"]
    {
        assert!(support::said(&run(target, line)).contains("read-only"), "{line}");
    }
    assert!(done(target, "status --check").contains("mirrored"));
    assert_eq!(scrape(target.nodes[0].client)["balsa_mirror_partitions"], 1.0);

    done(target, "consumers reset early t --to 15");
    let mut frozen = pair.spawn();
    for line in ["topic alter t --partitions 2 --retention 9d", "append t -p 1 added"] {
        done(source, line);
    }
    wait_for("the new partition", || (run(target, "read t -p 1").stdout == b"added\n").then_some(()));
    done(source, "consumers reset late t -p 1 --to 1");
    wait_for("the group's offset in it", || {
        let offsets = json_lines(&run(target, "consumers reset late t -p 1 --to 0 --dry-run -o json"));
        (offsets.first()?["position"] == 1).then_some(())
    });
    send_signal(frozen.0.id(), Signal::Stop);
    // As after a promotion that was interrupted.
    let topic =
        TargetTopic { stage: Stage::Promoting.into(), ..target.client().mirror_targets().await.unwrap().remove(0) };
    target.client().set_mirror_target(topic, Vec::new()).await.unwrap();
    append(source, 20..30);
    done(source, "consumers reset late t -p 0 --to 30");
    done(source, "consumers delete gone");
    pair.mirror("promote", 2, &["--move", "--drill"]);
    pair.mirror("promote --move", 4, &["--accept offsets:early"]);
    pair.mirror("promote --move --accept offsets:early", 0, &["early"]);
    assert_eq!(committed(target, "gone", "t").await, None);
    pair.mirror("promote --move", 0, &[]);
    let moved = records(source, "t");
    expect(&run(source, "append t late"), 2, &["read-only"]);
    done(source, "mirror reopen --topics t");

    append(source, 30..40);
    for line in ["topic trim t -p 0 --before 9", "topic alter t --retention 1d", "consumers reset late t -p 0 --to 10"]
    {
        done(source, line);
    }
    send_signal(frozen.0.id(), Signal::Continue);
    assert_eq!(frozen.exit_code(), 0);
    assert_eq!(records(target, "t"), moved);
    assert_eq!([committed(target, "late", "t").await, committed(target, "early", "t").await], [Some(30), Some(15)]);
    assert_eq!(target.client().describe_topic("t").await.unwrap().retention.age_ms, Some(9 * 86_400_000));
    for verb in ["promote --move", "run --once"] {
        pair.mirror(verb, 1, &["34 to 43"]);
    }
    append(target, 0..1);
    assert_eq!(records(target, "t").last().unwrap()[0], 34);
    expect(&run(target, "mirror reset --topics t --force"), 4, &[]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_continues_a_source_that_is_destroyed_under_load() {
    let mut pair = Pair::start("standby", 3).await;
    done(&pair.source, "topic create t");
    let servers = pair.source.servers().join(",");
    let mut numbers = Running(
        Command::new("bash")
            .args(["-c", "for ((n = 0; ; n++)); do echo $n; sleep 0.01; done"])
            .stdout(Stdio::piped())
            .spawn()
            .unwrap(),
    );
    let mut producer = Command::new(BALSA);
    producer.args(["append", "t", "--servers", &servers]).stdin(numbers.0.stdout.take().unwrap()).stderr(Stdio::null());
    let (_producer, mut mirrors, mut end) = (Running(producer.spawn().unwrap()), [pair.spawn(), pair.spawn()], 0);
    for mirror in &mut mirrors {
        end = wait_for("more records", || pair.status()["end"].as_u64().filter(|now| *now > end + 20));
        let leader = pair.target.leader_of("t", 0).await;
        pair.target.nodes[leader].kill();
        *mirror = pair.spawn();
        pair.target.nodes[leader].start();
    }
    done(&pair.source, "consumers reset g t --to 10");
    support::wait_until("the group's offset", async || committed(&pair.target, "g", "t").await.filter(|it| *it == 10))
        .await;
    pair.source.nodes[0].kill();
    pair.mirror("promote --move", 5, &["--force"]);
    let end = json_lines(&pair.mirror("promote --force", 0, &[]))[0]["end"].as_u64().unwrap();
    done(&pair.target, &format!("append t {end}"));
    assert_eq!(
        done(&pair.target, "read t --group g"),
        String::from_iter((10..=end).map(|number| format!("{number}\n")))
    );
    assert_eq!(mirrors[0].exit_code(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_schema_arrives_before_its_records_and_an_id_never_gets_two_meanings() {
    let pair = Pair::start("schemas", 1).await;
    let Pair { source, target } = &pair;
    done(source, "topic create t");
    append(source, 0..1);
    let _running = pair.spawn();
    wait_for("the copy", || (pair.status()["end"] == 1).then_some(()));
    let use_schema = |id: u32| support::run(source, "append t --raw", &format!("\0\0\0\0{}\0\n", id as u8 as char));
    for (kind, end) in [("long", 2), ("double", 3)] {
        let id = register(source, "t-value", kind);
        use_schema(id);
        wait_for("the record", || (pair.status()["end"] == end).then_some(()));
        assert!(schema(target, id).contains(kind));
        done(source, "schema delete t-value all");
        done(source, "schema delete t-value all --permanent");
    }

    let taken = register(target, "own", "string");
    assert_eq!(register(source, "other", "int"), taken);
    use_schema(taken);
    for verb in ["run --dry-run", "run --once"] {
        pair.mirror(verb, 4, &["schema id"]);
    }
    assert_eq!(pair.status()["end"], 3);
    pair.mirror("promote --force", 0, &[]);
    assert!(register(target, "later", "bytes") > 1_000_000, "ids leave room for those of the source");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; run: cargo test --test nodes mirror:: -- --ignored"]
async fn dead_letters_find_their_jobs_after_a_promotion() {
    let pair = Pair::start("dead-letters", 1).await;
    for line in ["topic create t", "topic create t-failed", "append t job"] {
        done(&pair.source, line);
    }
    let setting = [("errors.deadletterqueue.topic.name", Some("t-failed"))];
    pair.source.client().configure_group("g", &setting).await.unwrap();
    pair.source.balsa(&["work", "t", "--as", "g", "--until-empty", "--", "sh", "-c", "exit 65"]);
    wait_for("the letter", || (records(&pair.source, "t-failed").len() == 1).then_some(()));
    pair.mirror("run --once", 0, &[]);
    pair.mirror("promote --move", 0, &[]);
    done(&pair.target, "consumers requeue g");
    assert_eq!(done(&pair.target, "work t --as g --until-empty -- cat"), "job");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; run: cargo test --test nodes mirror:: -- --ignored"]
async fn settings_are_not_copied_from_a_node_without_a_majority() {
    let source = Cluster::start_with("mirror-stale-source", 3, support::FAST_ELECTIONS).await;
    let mut pair = Pair { source, target: Cluster::start("mirror-stale", 1).await };
    done(&pair.source, "topic create t --retention 1h");
    assert!(pair.source.nodes[0].stop().success());
    done(&pair.source, "topic alter t --retention 100d");
    pair.mirror("run --once", 0, &[]);
    pair.source.nodes[1..].iter_mut().for_each(|node| node.kill());
    pair.source.nodes[0].start();
    wait_for("the node", || pair.source.balsa(&["status"]).status.success().then_some(()));
    pair.mirror("run --once", 5, &["no majority"]);
    assert_eq!(pair.target.client().describe_topic("t").await.unwrap().retention.age_ms, Some(100 * 86_400_000));
}
