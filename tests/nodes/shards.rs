//! `balsa elect --shards` shares shards evenly and runs no shard twice, and `--follow` shows only the present.

use crate::support::{
    admit, expect, json_lines, printed, send_signal, wait_for, Cluster, Scratch, Signal, BALSA, TIMEOUT,
};
use crate::temporary::Up;
use balsa::client::KeyRange;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{channel, Receiver};

/// A `balsa` that does not outlive its test.
struct Process {
    child: Child,
    lines: Receiver<String>,
}

impl Process {
    fn start(servers: &str, dir: &Path, line: &str, script: Option<&str>) -> Process {
        let mut command = Command::new(BALSA);
        command.args(line.split(' ')).args(script.iter().flat_map(|script| ["--", "sh", "-c", script]));
        command.env("BALSA_SERVERS", servers).env("BALSA", BALSA).current_dir(dir);
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().expect("it runs");
        let output = BufReader::new(child.stdout.take().expect("its output"));
        let (sender, lines) = channel();
        std::thread::spawn(move || output.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Process { child, lines }
    }

    fn line(&self) -> String {
        self.lines.recv_timeout(TIMEOUT).expect("another line")
    }

    /// The next line that does not say "unknown".
    fn known_line(&self) -> String {
        std::iter::repeat_with(|| self.line()).find(|line| !line.ends_with('?')).expect("it has no end")
    }

    fn signal(&self, signal: Signal) {
        send_signal(self.child.id(), signal);
    }

    fn code(&mut self) -> Option<i32> {
        wait_for("the process to exit", || self.child.try_wait().expect("its state")).code()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Notes if the shard's previous command still runs, and appends under the fence. It exits slowly.
const JOB: &str = r#"
    [ -e pid.$BALSA_SHARD ] && kill -0 $(cat pid.$BALSA_SHARD) 2> /dev/null && echo $BALSA_SHARD >> overlaps
    echo $$ > pid.$BALSA_SHARD
    trap 'sleep 0.3; exit' TERM
    "$BALSA" append starts "$BALSA_SHARD $BALSA_LOCK_TOKEN" --fence "$BALSA_LOCK_NAME" 2> /dev/null
    sleep 600 & wait"#;

fn worker(cluster: &Cluster, options: &str, script: &str) -> Process {
    Process::start(&cluster.servers().join(","), &cluster.scratch.0, &format!("elect job {options}"), Some(script))
}

/// Waits until the workers lead so many of six shards each, and each shard's command has appended.
fn shared_as(cluster: &Cluster, expected: &[(&str, usize)]) -> Vec<Value> {
    wait_for(&format!("the shares {expected:?}"), || {
        let leaders = json_lines(&cluster.balsa(&["elect", "job", "--leader", "--shards", "6", "-o", "json"]));
        let starts = printed(&cluster.balsa(&["read", "starts"]));
        let has_started = |it: &Value| starts.lines().any(|line| line == format!("{} {}", it["shard"], it["token"]));
        let share = |name: &str| leaders.iter().filter(|it| it["value"] == name && has_started(it)).count();
        expected.iter().all(|(name, count)| share(name) == *count).then_some(leaders)
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn workers_share_shards_evenly_and_no_shard_runs_twice() {
    let mut cluster = Cluster::start("shards", 3).await;
    expect(&cluster.balsa(&["topic", "create", "starts"]), 0, &[]);
    let start = |cluster: &Cluster, name: &str| worker(cluster, &format!("{name} --shards 6 --lease 8s"), JOB);
    let mut ann = start(&cluster, "ann");
    let alone = shared_as(&cluster, &[("ann", 6)]);
    let bob = start(&cluster, "bob");
    let mut cid = start(&cluster, "cid");
    let shared = shared_as(&cluster, &[("ann", 2), ("bob", 2), ("cid", 2)]);
    assert_eq!(shared[..2], alone[..2], "a worker keeps its lowest shards, and their commands");
    expect(&cluster.balsa(&["elect", "job", "--shards", "4", "--", "true"]), 4, &["--shards 6, not 4"]);

    let partitions = cluster.client().status(false).await.expect("the status").partitions;
    let keys = partitions.into_iter().find(|partition| partition.topic == ":keys").expect("the keys' partition");
    cluster.nodes[keys.leader.expect("it has a leader").node.0 as usize - 1].kill();
    bob.signal(Signal::Kill);
    shared_as(&cluster, &[("ann", 3), ("cid", 3)]);

    // The supervisors of a suspended worker kill its commands before its lease expires.
    ann.signal(Signal::Stop);
    shared_as(&cluster, &[("cid", 6)]);
    ann.signal(Signal::Continue);
    assert_eq!(ann.code(), Some(4));

    cid.signal(Signal::Terminate);
    assert_eq!(cid.code(), Some(0));
    assert_eq!(printed(&cluster.balsa(&["locks", "-o", "json"])), "", "a worker that exits frees its keys at once");
    assert_eq!(fs::read_to_string(cluster.scratch.0.join("overlaps")).ok(), None);
    let mut tokens = BTreeMap::new();
    for line in printed(&cluster.balsa(&["read", "starts"])).lines() {
        let (shard, token) = line.split_once(' ').expect("a shard and its token");
        let token: u64 = token.parse().expect("a number");
        assert!(tokens.insert(shard.to_owned(), token) < Some(token), "the tokens of shard {shard} rise");
    }
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_that_ignores_sigterm_is_killed_after_its_grace() {
    let cluster = Cluster::start("shards-grace", 1).await;
    let script = "trap '' TERM; echo $BALSA_SHARD of $BALSA_SHARDS; exec sleep 600";
    let first = worker(&cluster, "--shards 2 --grace 100ms", script);
    let mut started = [first.line(), first.line()];
    started.sort();
    assert_eq!(started, ["0 of 2", "1 of 2"]);
    assert_eq!(worker(&cluster, "--shards 2", script).line(), "1 of 2");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_exits_with_all_its_commands_if_one_ends_or_loses_its_key() {
    let cluster = Cluster::start("shards-ends", 1).await;
    let keys = cluster.client().keys();
    let mut failing = worker(&cluster, "--shards 3 --lease 10m", "[ $BALSA_SHARD = 1 ] && exit 42; exec sleep 600");
    assert_eq!(failing.code(), Some(42));
    assert_eq!(keys.read(&KeyRange::prefix("job."), None, None).await.expect("they are read").count, 0);
    expect(&cluster.balsa(&["elect", "job", "--shards", "2", "--", "/nowhere"]), 1, &["cannot run"]);

    for (name, deleted) in [("a", "a.0/"), ("b", "b.workers/")] {
        let line = format!("elect {name} --shards 2 --lease 10m");
        let mut losing = Process::start(&cluster.servers()[0], &cluster.scratch.0, &line, Some("echo; exec sleep 600"));
        assert_eq!([losing.line(), losing.line()], ["", ""]);
        keys.delete(&KeyRange::prefix(deleted)).await.expect("it is deleted");
        assert_eq!(losing.code(), Some(4), "{deleted}");
        wait_for("all commands to close their output", || {
            (losing.lines.try_recv() == Err(std::sync::mpsc::TryRecvError::Disconnected)).then_some(())
        });
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_counts_other_clients_and_waits_for_their_shards() {
    let cluster = Cluster::start("shards-mixed", 1).await;
    let keys = cluster.client().keys();
    let other = keys.lease(TIMEOUT).await.expect("it is granted");
    for (name, value) in [("workers", "3"), ("0", "other"), ("1", "other")] {
        keys.put(format!("job.{name}/{:x}", other.id()), value, other.id()).await.expect("it is put");
    }
    let follower =
        Process::start(&cluster.servers()[0], &cluster.scratch.0, "elect job --leader --shards 3 --follow", None);
    assert_eq!([(); 3].map(|()| follower.known_line()), ["0\tother", "1\tother", "2\t-"]);
    let own = worker(&cluster, "own --shards 3", "echo $BALSA_LOCK_NAME; exec sleep 600");
    assert_eq!(own.line(), "job.2");
    assert_eq!(follower.known_line(), "2\town");
    other.revoke().await.expect("it is revoked");
    let mut taken = [own.line(), own.line()];
    taken.sort();
    assert_eq!(taken, ["job.0", "job.1"]);
}

#[test]
fn a_follower_leaves_a_bad_node_and_withdraws_what_no_node_confirms() {
    let (_admission, scratch) = (admit(3), Scratch::new("follow-holders"));
    let up = Up::temporary(&scratch, "");
    let addresses = up.addresses();
    for fault in ["isolate", "freeze"] {
        let key = |lease: &str| format!("{fault}/{:x}", u64::from_str_radix(lease, 16).expect("a lease"));
        let campaign = |value: &str, servers: &str| {
            let lease = up.json(&format!("kv put lease x --lease 1h --servers {servers}"))["lease"].clone();
            let lease = format!("{:016x}", lease.as_u64().expect("its id"));
            up.run(&format!("kv put {} {value} --lease {lease} --servers {servers}", key(&lease)));
            key(&lease)
        };
        let first = campaign("ann", addresses[0]);
        let node = up.json("fault list --leader :keys")["node"].as_u64().expect("its id") as usize;
        let (bad, good) = (addresses[node - 1], addresses[node % 3]);
        let leader = Process::start(bad, &scratch.0, &format!("elect {fault} --leader --follow"), None);
        let mut locks = Process::start(bad, &scratch.0, &format!("locks {fault} --follow"), None);
        assert_eq!(leader.known_line(), "ann");
        assert!(locks.known_line().starts_with(&format!("{fault}\tann\t")));

        up.run(&format!("fault {fault} {node}"));
        let second = campaign("bob", good);
        up.run(&format!("kv delete {first} --servers {good}"));
        while leader.known_line() != "bob" {}
        while !locks.known_line().starts_with(&format!("{fault}\tbob\t")) {}

        up.run(&format!("fault kill {} --no-wait", node % 3 + 1));
        assert_eq!(leader.line(), "?", "without a majority, nobody knows the leader");
        up.run("fault restore");
        assert_eq!(leader.known_line(), "bob", "the node that comes back knew only ann");
        up.run(&format!("kv delete {second}"));
        assert_eq!(leader.known_line(), "-");
        while locks.known_line() != format!("{fault}\t-\t-\t-\t-") {}
        locks.signal(Signal::Interrupt);
        assert_eq!(locks.code(), Some(0));
    }
}
