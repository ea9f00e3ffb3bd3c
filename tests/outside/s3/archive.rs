//! The archive in a real S3 server. `tests/kafka/archive` has Kafka's clients.

use super::server::{Server, KEY_ID, SECRET};
use crate::page::browser::Browser;
use crate::support::{
    expect, http, json_lines, metrics, printed, run, wait_for, wait_up_to, Cluster, BALSA, FAST_ELECTIONS,
};
use balsa::machine::{At, Machine, MachineOptions, StateMachine};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

const LOCATION: &str = "s3://bucket/balsa";
const ARCHIVED: &str = "--local-retention 1ms -c segment.bytes=300000 -c segment.ms=500";
/// More than two segments.
const RECORDS: u64 = 1_000;
const RECORD_BYTES: usize = 10_000;

struct Site<'a> {
    cluster: Cluster,
    server: &'a Server,
}

impl<'a> Site<'a> {
    fn laid_out(server: &'a Server, nodes: u32) -> Site<'a> {
        let mut cluster =
            Cluster::laid_out_with("archive", nodes, &format!("{FAST_ELECTIONS}\nsegment_bytes = 4194304"));
        cluster.nodes.iter_mut().for_each(|node| node.wrapped_in = server.environment());
        Site { cluster, server }
    }

    async fn started(mut self) -> Site<'a> {
        self.cluster.nodes.iter_mut().for_each(|node| node.start());
        self.cluster.wait_until_up().await;
        self
    }

    /// The topic `events` has opted in after half of its records. The oldest are gone from the disks.
    async fn with_history(server: &'a Server, nodes: u32) -> Site<'a> {
        let site = Site::laid_out(server, nodes).started().await;
        site.done("topic create events");
        site.append(0..RECORDS / 2);
        site.done(&format!("archive enable {LOCATION} --deletion-delay 1s"));
        site.done(&format!("topic alter events {ARCHIVED}"));
        site.append(RECORDS / 2..RECORDS);
        site.wait_until_evicted(RECORDS);
        site
    }

    /// A cluster of one node that a restore or recovery creates.
    async fn successor(&self, line: &str) -> Site<'a> {
        let mut new = Site::laid_out(self.server, 1);
        let (dir, node) = (new.cluster.scratch.0.join("new"), &mut new.cluster.nodes[0]);
        let report = self.done(&format!("{line} -o json --dir {} --config {}", dir.display(), node.config.display()));
        let created = &json_lines(&report).pop().unwrap()["nodes"][0];
        (node.id, node.config) = (created["id"].as_u64().unwrap() as u32, created["config"].as_str().unwrap().into());
        node.dir = node.config.with_file_name("data");
        self.done(&format!("verify --dir {}", node.dir.display()));
        node.start();
        new.cluster.wait_until_serving().await;
        new
    }

    fn output(&self, line: &str) -> Output {
        let mut command = Command::new("env");
        command.args(&self.server.environment()[1..]).arg(BALSA).args(["--servers", &self.cluster.servers().join(",")]);
        command.args(line.split(' ')).current_dir(&self.server.scratch.0).output().unwrap()
    }

    fn balsa(&self, line: &str, code: i32, parts: &[&str]) -> Output {
        let output = self.output(line);
        assert!(!expect(&output, code, parts).contains(SECRET));
        output
    }

    fn done(&self, line: &str) -> Output {
        self.balsa(line, 0, &[])
    }

    fn append(&self, numbers: Range<u64>) {
        let lines = String::from_iter(numbers.map(|number| format!("{number},{number:<RECORD_BYTES$}\n")));
        run(&self.cluster, "append events --key-separator ,", &lines);
    }

    fn check(&self, line: &str, numbers: Range<u64>) {
        let read = printed(&self.done(line));
        assert_eq!(
            Vec::from_iter(read.lines().map(|it| it.trim().parse::<u64>().unwrap())),
            Vec::from_iter(numbers),
            "{line}"
        );
    }

    fn figure(&self, name: &str) -> u64 {
        let described = || json_lines(&self.output("topic describe events -o json")).pop();
        wait_for(name, || described()?["archive"]["partitions"][0][name].as_u64())
    }

    fn wait_until_evicted(&self, end: u64) {
        wait_for("an eviction", || {
            (self.figure("local_start") == end && self.figure("local_bytes") < 6 << 20).then_some(())
        });
    }

    /// A note has no kind in the output, so a part of its text stands for it.
    fn wait_for_problem(&self, kind: &str, is_wanted: bool) {
        wait_for(kind, || (printed(&self.output("status -o json")).contains(kind) == is_wanted).then_some(()));
    }

    /// Of all clusters.
    fn objects(&self) -> BTreeSet<PathBuf> {
        objects_below(&self.server.file("balsa/archive"))
    }
}

fn objects_below(dir: &Path) -> BTreeSet<PathBuf> {
    let paths = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.flat_map(|path| if path.extension().is_some() { [path].into() } else { objects_below(&path) }).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs rclone; run: cargo test --test outside s3:: -- --ignored"]
async fn enabling_names_each_node_that_cannot_use_the_bucket_and_why() {
    let (server, other) = (Server::new(&[]), Server::new(&[]));
    let mut site = Site::laid_out(&server, 3);
    site.cluster.nodes[1].wrapped_in = other.environment();
    site.cluster.nodes[2].wrapped_in.retain(|word| !word.contains(KEY_ID));
    let site = site.started().await;
    let enable =
        |location| crate::support::balsa_with(&site.cluster.servers()[0], &["archive", "enable", location], b"");
    expect(&enable(LOCATION), 2, &["node 2 does not find", "AWS_ENDPOINT_URL", "node 3", "credentials are missing"]);
    expect(&enable("s3://absent"), 2, &["node 1", "does not exist"]);
    expect(&enable("/mnt/archive"), 2, &["s3://bucket/path"]);
    site.balsa("topic create events --local-retention 1d", 2, &["balsa archive enable"]);
    site.balsa("archive status", 3, &["no archive"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs rclone; run: cargo test --test outside s3:: -- --ignored"]
async fn every_reader_gets_archived_records_until_they_are_trimmed_or_deleted() {
    let server = Server::new(&[]);
    let site = Site::with_history(&server, 1).await;
    let address = site.cluster.nodes[0].client;
    site.check("read events", 0..RECORDS);
    let middle = json_lines(&site.done("read events --from 500 -n 1 -o json")).remove(0);
    let time = balsa::ids::TimestampMs(middle["timestamp"].as_u64().unwrap());
    assert_eq!(site.cluster.client().offset_for_time("events", 0, time).await.unwrap().0, 500);
    site.check("view events get 7", 7..8);
    assert!(http::get(address, "/topics/events/records?until=5").1.contains("\"3   "));
    let archived_bytes = site.figure("archived_bytes");
    assert!(archived_bytes > RECORDS * RECORD_BYTES as u64);
    assert_eq!(metrics::scrape(address)["balsa_archive_bytes"], archived_bytes as f64);
    site.balsa("topic alter events --compact", 2, &["both compacted and archived"]);
    site.done("topic create table --compact");
    site.done("topic alter table --no-compact --local-retention 1d --retention none");
    site.balsa("archive enable s3://bucket/elsewhere", 2, &[LOCATION]);

    let standby = Site::laid_out(&server, 1).started().await;
    let mirror = format!("mirror run --once --from {address} --topics events");
    for line in [
        mirror.as_str(),
        &format!("archive enable {LOCATION}-standby"),
        "topic alter events --local-retention 1ms",
        &mirror,
    ] {
        standby.done(line);
    }
    standby.wait_until_evicted(RECORDS);
    standby.check("read events", 0..RECORDS);

    site.done("archive pause events");
    site.append(RECORDS..RECORDS + 10);
    let before = site.objects().len();
    site.done("topic trim events --before 990");
    wait_for("trimmed objects to go", || {
        (site.objects().len() as u64 == site.figure("objects") && site.objects().len() < before).then_some(())
    });
    site.check("work events --as workers --until-empty -- awk 1", 990..RECORDS + 10);
    assert_eq!(site.figure("archived_end"), RECORDS, "it is paused");
    site.done("archive resume events");
    site.wait_until_evicted(RECORDS + 10);
    site.done("topic delete events");
    wait_for("a deleted topic's objects to go", || site.objects().is_empty().then_some(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs rclone; run: cargo test --test outside s3:: -- --ignored"]
async fn restored_clusters_delete_none_of_the_originals_objects_and_a_backup_repairs_them() {
    let server = Server::new(&[]);
    let site = Site::with_history(&server, 1).await;
    let originals = site.objects();
    site.done(&format!("backup {LOCATION}"));
    site.done(&format!("backup {LOCATION} --keep 1ms"));
    let on_disk = site.successor(&format!("restore {LOCATION}")).await;
    let in_bucket = site.successor(&format!("restore {LOCATION} --archive {LOCATION}")).await;
    assert!(in_bucket.figure("local_bytes") < 100_000);
    in_bucket.done("verify --archive");
    on_disk.wait_for_problem("has no archive", true);
    on_disk.check("read events", 0..RECORDS);
    for copy in [&on_disk, &in_bucket] {
        copy.done(&format!("archive enable {LOCATION} --deletion-delay 1s"));
        copy.wait_until_evicted(RECORDS);
        copy.check("read events", 0..RECORDS);
        copy.done("archive release --force");
        copy.done("topic alter events --retention 1s");
    }
    wait_up_to(Duration::from_secs(120), "the copies' objects to expire", || {
        site.objects().is_subset(&originals).then_some(())
    });
    assert_eq!(site.objects(), originals);

    let marker = originals.first().unwrap().ancestors().nth(3).unwrap().join("enabled");
    let (first, last) = (originals.first().unwrap(), originals.last().unwrap());
    let mut contents = fs::read(last).unwrap();
    let middle = contents.len() / 2;
    contents[middle] ^= 1;
    fs::write(last, contents).and(fs::remove_file(first)).and(fs::remove_file(marker)).unwrap();
    // Without the marker, this may be the wrong store.
    site.balsa("verify --archive --timeout 5s", 5, &["AWS_ENDPOINT_URL"]);
    site.done(&format!("archive enable {LOCATION} --deletion-delay 1s"));
    let report: Value = json_lines(&site.balsa("verify --archive -o json", 7, &[])).remove(0);
    assert_eq!((&report["damaged"][0]["start"], &report["damaged"][1]["end"]), (&0.into(), &RECORDS.into()));
    site.wait_for_problem("archive_damaged", true);
    site.done(&format!("archive repair --from {LOCATION}"));
    site.wait_for_problem("archive_damaged", false);
    site.check("read events", 0..RECORDS);
    site.done(&format!("restore {LOCATION} --topic events --as again"));
    site.done("archive status again");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs rclone; run: cargo test --test outside s3:: -- --ignored"]
async fn a_new_replica_copies_only_local_records_and_recovers_all_but_deletes_none_unasked() {
    let server = Server::new(&[]);
    let mut site = Site::with_history(&server, 1).await;
    let joining = site.cluster.lay_out_joining(2);
    joining.wrapped_in = server.environment();
    joining.start();
    site.cluster.wait_until_up().await;
    site.done("topic alter events --replication 2");
    let address = site.cluster.nodes[0].client;
    wait_for("the move to end", || (metrics::scrape(address)["balsa_partitions_moving"] == 0.0).then_some(()));
    site.done("verify");
    site.cluster.nodes.iter_mut().rev().for_each(|node| node.kill());
    let (originals, dir) = (site.objects(), &site.cluster.nodes[1].dir);
    let recovered = site.successor(&format!("recover apply --force --without-archive {}", dir.display())).await;
    assert!(recovered.figure("local_bytes") < 6 << 20);
    recovered.append(RECORDS..RECORDS + 10);
    recovered.wait_until_evicted(RECORDS + 10);
    recovered.check("read events", 0..RECORDS + 10);
    recovered.done("topic trim events --before latest");
    recovered.wait_for_problem("archive release", true);
    wait_for("its own objects to go", || (site.objects() == originals).then_some(()));
    recovered.done("archive release --force");
    wait_for("the old objects to go", || site.objects().is_empty().then_some(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs rclone; run: cargo test --test outside s3:: -- --ignored"]
async fn an_older_copy_of_the_disks_keeps_the_objects_that_it_does_not_know() {
    let server = Server::new(&[]);
    let mut site = Site::with_history(&server, 1).await;
    let (dir, copy) = (site.cluster.nodes[0].dir.clone(), site.cluster.scratch.0.join("copy"));
    site.cluster.nodes[0].kill();
    assert!(Command::new("cp").arg("-r").args([&dir, &copy]).status().unwrap().success());
    site = site.started().await;
    site.append(RECORDS..RECORDS + 300);
    site.wait_until_evicted(RECORDS + 300);
    let objects = site.objects();
    site.cluster.nodes[0].kill();
    fs::remove_dir_all(&dir).and_then(|()| fs::rename(&copy, &dir)).unwrap();
    // The second time, its own log and term have passed those of the objects.
    for _ in 0..2 {
        site.cluster.nodes[0].start();
        site.wait_for_problem("another history", true);
        assert!(site.objects().is_superset(&objects));
        site.done("archive pause events");
        (0..40).for_each(|number| site.append(number..number + 1));
        site.cluster.nodes[0].kill();
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Numbers(Vec<u64>);

impl StateMachine for Numbers {
    type Command = u64;
    type Reply = ();

    fn apply(&mut self, _: &At, number: u64) {
        self.0.push(number);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs rclone and chromium; run: cargo test --test outside s3:: -- --ignored"]
async fn a_state_machine_and_the_page_read_archived_records() {
    let server = Server::new(&[]);
    let site = Site::laid_out(&server, 1).started().await;
    let (client, numbers) = (site.cluster.client(), Vec::from_iter(987_000..987_020));
    let open = || Machine::<Numbers>::open(&client, "events", MachineOptions::default());
    let first = open().await.unwrap();
    for number in &numbers {
        first.call(*number).await.unwrap();
    }
    site.done(&format!("archive enable {LOCATION} --deletion-delay 1s"));
    site.done(&format!("topic alter events {ARCHIVED}"));
    wait_for("an eviction", || (site.figure("local_start") == site.figure("end")).then_some(()));
    assert_eq!(open().await.unwrap().query(|state| state.0.clone()).await.unwrap(), numbers);

    let mut browser = Browser::start();
    browser.go(&format!("http://{}/#/topics/events", site.cluster.nodes[0].client));
    browser.shows(&["in the bucket", "987019"]);
    browser.had_no_fault();
}
