//! Backups in a real S3 server. Every command gets keys and an endpoint on loopback, and no other environment.

mod archive;
pub mod server;

use crate::support::secure::Certificates;
use crate::support::{expect, json_lines, large_keys, run, send_signal, wait_for, Cluster, Signal, BALSA};
use server::{Fault, Process, Server, KEY_ID, SECRET};
use std::fs::{self, File};
use std::process::{Command, Output, Stdio};
use std::time::{Duration, SystemTime};

const BACKUP: &str = "backup s3://bucket/a/b";
const PRUNE: &str = "backup s3://bucket/a/b --keep 1ms";
const VERIFY: &str = "backup verify s3://bucket/a/b -o json";

struct Story {
    cluster: Cluster,
    server: Server,
}

fn finished(command: &mut Command, code: i32, parts: &[&str]) -> Output {
    let output = command.output().expect("it runs");
    assert!(!expect(&output, code, parts).contains(SECRET));
    output
}

impl Story {
    async fn new(options: &[&str]) -> Story {
        let story = Story { server: Server::new(options), cluster: Cluster::start("s3", 1).await };
        run(&story.cluster, "topic create orders", "");
        story.append();
        story
    }

    fn append(&self) {
        run(&self.cluster, "append orders record", "");
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(BALSA);
        command.args(line.split(' ')).current_dir(&self.server.scratch.0).env_clear();
        command.env("BALSA_SERVERS", &self.cluster.servers()[0]).env("AWS_ENDPOINT_URL", &self.server.endpoint);
        command.env("AWS_ACCESS_KEY_ID", KEY_ID).env("AWS_SECRET_ACCESS_KEY", SECRET);
        command
    }

    fn balsa(&self, line: &str, code: i32, parts: &[&str]) -> Output {
        finished(&mut self.command(line), code, parts)
    }

    fn intact_backups(&self) -> usize {
        json_lines(&self.balsa(VERIFY, 0, &[])).len()
    }

    /// Runs a command until the relay holds this request.
    fn held(&self, line: &str, request: [&'static str; 2]) -> Process {
        self.server.on(request, Fault::Hold);
        let log = File::create(self.server.scratch.0.join("stderr")).expect("a file");
        let process = Process(self.command(line).stdout(Stdio::null()).stderr(log).spawn().expect("it starts"));
        self.server.wait_until_holding();
        process
    }

    fn logged(&self) -> String {
        fs::read_to_string(self.server.scratch.0.join("stderr")).expect("a file")
    }

    fn resume(&self, mut process: Process, code: i32) {
        send_signal(process.0.id(), Signal::Continue);
        self.server.release();
        let status = wait_for("the backup to exit", || process.0.try_wait().expect("a child"));
        assert_eq!(status.code(), Some(code), "{}", self.logged());
    }

    /// Freezes a backup, and makes its lock ten minutes old for the next one.
    fn overtake(&self, frozen: &Process, parts: &[&str]) {
        send_signal(frozen.0.id(), Signal::Stop);
        let locks = fs::read_dir(self.server.file("a/b/locks")).expect("locks").map(|it| it.expect("a lock").path());
        let objects = Vec::from_iter(locks.flat_map(|path| [path.with_extension("alive"), path]));
        self.append();
        // A renewal that was in flight makes the lock young again.
        let output = wait_for("the lock to be taken over", || {
            for file in objects.iter().flat_map(File::open) {
                file.set_modified(SystemTime::now() - Duration::from_secs(600)).expect("a time");
            }
            self.command(PRUNE).output().ok().filter(|output| output.status.code() != Some(4))
        });
        expect(&output, 0, parts);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs rclone; run: cargo test --test outside s3:: -- --ignored"]
async fn a_backup_outlasts_a_killed_store_and_has_the_layout_of_a_directory() {
    let mut story = Story::new(&[]).await;
    story.balsa("backup buckets/bucket/a/b", 0, &[]);
    large_keys::put(&story.cluster, 0..large_keys::KEYS, 0).await;
    large_keys::wait_for_snapshots(&story.cluster.nodes[0]);
    let backup = story.held(BACKUP, ["PUT", ".seg"]);
    story.server.kill();
    story.server.release();
    wait_for("a notice", || story.logged().contains("retrying").then_some(()));
    story.server.start(&[]);
    story.resume(backup, 0);
    assert_eq!(story.intact_backups(), 2);
    story.balsa("backup verify buckets/bucket/a/b", 0, &[]);
    story.balsa("restore s3://bucket/a/b --dir s3://bucket/new", 2, &["local directory"]);
    story.balsa("restore s3://bucket/a/b --dir new", 0, &[]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs rclone; run: cargo test --test outside s3:: -- --ignored"]
async fn a_broken_upload_is_replaced_and_concurrent_pruning_is_not_damage() {
    let story = Story::new(&[]).await;
    story.balsa(BACKUP, 0, &[]);
    let cluster = json_lines(&story.balsa(VERIFY, 0, &[])).remove(0)["cluster"].take();
    let dir = story.server.file(&format!("a/b/{}", cluster.as_str().expect("an id")));
    let files = || {
        let entries = [dir.clone(), dir.join("1")].into_iter().flat_map(|dir| fs::read_dir(dir).expect("files"));
        Vec::from_iter(entries.map(|entry| entry.expect("a file").path()).filter(|path| path.is_file()))
    };
    let before = files();
    story.append();
    story.balsa(BACKUP, 0, &[]);
    for new in files().into_iter().filter(|file| !before.contains(file)) {
        let bytes = fs::read(&new).expect("a file");
        match new.extension().is_some_and(|extension| extension == "seg") {
            true => fs::write(&new, &bytes[..bytes.len() / 2]).expect("it is truncated"),
            false => fs::remove_file(&new).expect("the manifest is deleted"),
        }
    }
    story.balsa(BACKUP, 0, &[]);
    assert_eq!(story.intact_backups(), 2);

    let reader = story.held(VERIFY, ["GET", "%2F1%2F"]);
    story.append();
    story.balsa(PRUNE, 0, &["removed"]);
    story.resume(reader, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs rclone; run: cargo test --test outside s3:: -- --ignored"]
async fn a_failing_store_is_named_and_never_taken_for_damage() {
    let (story, denied) = (Story::new(&[]).await, Fault::Refuse(403, "AccessDenied"));
    story.balsa("backup s3://other", 1, &["bucket does not exist"]);
    finished(story.command(BACKUP).env("AWS_SECRET_ACCESS_KEY", "wrong"), 1, &["credentials"]);
    story.server.on(["GET", ".seg"], denied);
    story.balsa(BACKUP, 1, &["denied"]);
    story.balsa(VERIFY, 3, &["no backup"]);
    let uploads = story.server.take_requests().into_iter().filter(|it| it.starts_with("PUT") && it.ends_with(".seg"));
    let uploads = Vec::from_iter(uploads);
    story.balsa(BACKUP, 0, &[]);
    assert!(!uploads.is_empty() && story.server.take_requests().iter().all(|it| !uploads.contains(it)));

    let files_of_orders = ["GET", "/1/0"];
    for (line, request) in [
        (VERIFY, files_of_orders),
        ("restore s3://bucket/a/b --dir new --force", files_of_orders),
        ("backup list s3://bucket/a/b", ["GET", ".list"]),
        (PRUNE, ["GET", ".list"]),
    ] {
        story.server.on(request, denied);
        story.balsa(line, 1, &["denied"]);
    }
    for (status, code, cause) in
        [(503, "SlowDown", "throttling"), (404, "", "not from an S3"), (200, "", "not from an S3")]
    {
        story.server.on(["GET", "list-type"], Fault::Refuse(status, code));
        assert_eq!(json_lines(&story.balsa(VERIFY, 0, &[cause])).len(), 1);
    }
    let cluster = json_lines(&story.balsa(VERIFY, 0, &[])).remove(0)["cluster"].take();
    fs::remove_dir_all(story.server.file(&format!("a/b/{}/1", cluster.as_str().expect("an id")))).expect("files");
    story.balsa(VERIFY, 7, &[]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs rclone; run: cargo test --test outside s3:: -- --ignored"]
async fn a_slow_backup_keeps_its_lock_and_a_frozen_one_neither_blocks_nor_harms_the_next() {
    let story = Story::new(&[]).await;
    let slow = story.held(PRUNE, ["PUT", ".seg"]);
    story.balsa(BACKUP, 4, &["another backup is writing"]);
    story.overtake(&slow, &[]);
    story.resume(slow, 1);
    assert!(story.logged().contains("took over its lock"), "{}", story.logged());
    assert_eq!(story.intact_backups(), 1);

    // These two have already passed the check of their lock.
    for request in [["PUT", ".list"], ["DELETE", ".seg"]] {
        story.append();
        let late = story.held(if request[0] == "PUT" { BACKUP } else { PRUNE }, request);
        story.overtake(&late, &["--keep is paused"]);
        story.resume(late, 0);
        assert!(story.intact_backups() >= 2);
    }
    story.balsa(PRUNE, 0, &["removed"]);
    assert!(story.intact_backups() <= 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs rclone; run: cargo test --test outside s3:: -- --ignored"]
async fn a_private_ca_is_trusted_only_if_it_is_named() {
    let certificates = Certificates::new("s3");
    let [ca, certificate, key] = ["ca.pem", "127.0.0.1.pem", "127.0.0.1.key"].map(|name| certificates.path(name));
    let mut story = Story::new(&["--cert", &certificate, "--key", &key]).await;
    story.server.endpoint = story.server.endpoint.replace("http:", "https:");
    story.balsa(BACKUP, 1, &["AWS_CA_BUNDLE"]);
    finished(story.command(BACKUP).env("AWS_CA_BUNDLE", ca), 0, &[]);
}
