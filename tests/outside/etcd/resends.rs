//! etcd's Go client writes with short deadlines while nodes stall, stop and are killed. No write is applied twice.

use crate::support::{in_repository, tools, wait_for, Cluster, Signal, FAST_ELECTIONS};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

const PROGRAM: &str = "tests/etcd/clients/go/run";
const STALLS: usize = 12;
/// Calls that must fail during a stall, and succeed after each fault.
const CALLS: usize = 24;

/// The program `clients/go/once`.
struct Writers {
    process: Child,
    output: PathBuf,
}

impl Writers {
    fn start(cluster: &Cluster, work: &Path) -> Writers {
        let output = cluster.scratch.0.join("calls");
        let mut command = Command::new(in_repository(PROGRAM));
        command.arg(cluster.servers().join(",")).arg(work).arg("once");
        let process = command.stdin(Stdio::piped()).stdout(File::create(&output).expect("a file")).spawn();
        Writers { process: process.expect("it starts"), output }
    }

    fn lines(&self, first_word: &str) -> Vec<String> {
        let printed = fs::read_to_string(&self.output).expect("its output");
        printed.lines().filter(|line| line.starts_with(first_word)).map(str::to_owned).collect()
    }

    fn wait_for_more(&self, outcome: &str) {
        let before = self.lines(outcome).len();
        wait_for(&format!("calls to end as {outcome:?}"), || {
            (self.lines(outcome).len() > before + CALLS).then_some(())
        });
    }
}

/// The fourth node has no replica of the keys, and forwards its requests.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Go; run: cargo test --test outside -- --ignored"]
async fn no_write_of_the_go_client_is_applied_twice_under_stalls_stops_and_kills() {
    let work = tools::folder("etcd-clients/go");
    let _lock = tools::lock(&work);
    let mut install = Command::new(in_repository(PROGRAM));
    assert!(install.arg("").arg(&work).arg("install").status().expect("it runs").success());
    let mut cluster = Cluster::start_with("etcd-resends", 4, FAST_ELECTIONS).await;
    let mut writers = Writers::start(&cluster, &work);
    writers.wait_for_more("ok");
    for stall in 0..STALLS {
        let stalled = [stall % 4, (stall + 1 + stall / 4) % 4].map(|node| &cluster.nodes[node]);
        stalled.iter().for_each(|node| node.signal(Signal::Stop));
        writers.wait_for_more("failed");
        stalled.iter().for_each(|node| node.signal(Signal::Continue));
        writers.wait_for_more("ok");
    }
    for node in 0..4 {
        match node % 2 {
            0 => cluster.nodes[node].kill(),
            _ => assert!(cluster.nodes[node].stop().success()),
        }
        writers.wait_for_more("ok");
        cluster.nodes[node].start();
        cluster.wait_until_up().await;
    }
    assert!(writers.process.wait().expect("it ends with its input").success());
    assert_eq!(writers.lines("twice"), [""; 0]);
    assert_eq!(writers.lines("lost"), [""; 0]);
    cluster.nobody_panicked();
}
