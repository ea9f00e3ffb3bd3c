//! `balsa up --temporary` leaves nothing behind, and `balsa fault` has taken effect when it returns.

use crate::support::{admit, expect, free_ports, json_lines, printed, send_signal, wait_for, Scratch, Signal, BALSA};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::io::{BufRead, BufReader};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

/// A `balsa up` whose nodes serve.
pub struct Up {
    child: Child,
    json: Value,
    dir: PathBuf,
}

impl Up {
    pub fn temporary(scratch: &Scratch, options: &str) -> Up {
        let mut command = Command::new(BALSA);
        Up::start(scratch, command.args(["up", "--temporary", "--timeout=5m"]).args(options.split_whitespace()))
    }

    fn start(scratch: &Scratch, command: &mut Command) -> Up {
        let mut child = command.env("TMPDIR", &scratch.0).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        let json: Value = serde_json::from_str(&line).expect("one line of JSON once it serves");
        Up { child, dir: json["dir"].as_str().unwrap_or_default().into(), json }
    }

    pub fn addresses(&self) -> Vec<&str> {
        self.json["nodes"].as_array().unwrap().iter().map(|node| node["address"].as_str().unwrap()).collect()
    }

    fn pids(&self) -> Vec<u32> {
        self.json["nodes"].as_array().unwrap().iter().map(|node| node["pid"].as_u64().unwrap() as u32).collect()
    }

    pub fn balsa(&self, line: &str) -> Output {
        let mut command = Command::new(BALSA);
        command.env("BALSA_SERVERS", self.addresses().join(",")).env("BALSA_CLUSTER_DIR", &self.dir);
        let credentials = self.json["credentials"].as_str().filter(|_| !line.starts_with("fault")); // it finds them
        command.envs(credentials.map(|file| ("BALSA_CREDENTIALS", file)));
        command.args(line.split(' ')).output().unwrap()
    }

    pub fn run(&self, line: &str) -> Output {
        let output = self.balsa(line);
        expect(&output, 0, &[]);
        output
    }

    pub fn json(&self, line: &str) -> Value {
        json_lines(&self.run(&format!("{line} -o json"))).remove(0)
    }

    fn has_left_nothing(&self) -> bool {
        !self.dir.exists() && self.pids().into_iter().all(|pid| state_of(pid).is_none())
    }
}

impl Drop for Up {
    fn drop(&mut self) {
        if self.child.try_wait().is_ok_and(|exit| exit.is_none()) {
            send_signal(self.child.id(), Signal::Terminate);
            send_signal(self.child.id(), Signal::Continue);
        }
        let _ = self.child.wait();
    }
}

/// The fields of `/proc/PID/stat` after the name: the state, the parent, and more.
fn stat_of(pid: u32) -> Vec<String> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit(") ").next().unwrap().split_whitespace().map(str::to_owned).collect()
}

/// `T` if it is frozen, and `None` once it has exited.
fn state_of(pid: u32) -> Option<char> {
    stat_of(pid).first()?.chars().next().filter(|state| *state != 'Z')
}

fn children_of(parent: u32) -> Vec<u32> {
    let pids = fs::read_dir("/proc").unwrap().flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter(|pid| stat_of(*pid).get(1) == Some(&parent.to_string())).collect()
}

fn bytes_below(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| bytes_below(&entry.path())).sum(),
        Err(_) => fs::metadata(path).map_or(0, |file| file.len()),
    }
}

fn clusters_start_at_once(count: usize) {
    let (_admission, scratch) = (admit(3 * count as u32), Scratch::new("temporary-many"));
    let clusters: Vec<Up> = std::thread::scope(|scope| {
        let starting = Vec::from_iter((0..count).map(|_| scope.spawn(|| Up::temporary(&scratch, ""))));
        starting.into_iter().map(|thread| thread.join().unwrap()).collect()
    });
    assert_eq!(BTreeSet::from_iter(clusters.iter().flat_map(Up::addresses)).len(), 3 * count);
    for up in clusters {
        assert_eq!(up.json["bootstrap_servers"], up.addresses().join(","));
        assert_eq!(up.json["schema_registry_url"], format!("http://{}", up.addresses()[0]));
        assert_eq!(up.json["etcd_endpoints"][2], format!("http://{}", up.addresses()[2]));
        up.run("topic create orders --if-not-exists --timeout 5m");
        up.run("append orders tea --timeout 5m");
        assert_eq!(printed(&up.run("read orders --timeout 5m")), "tea\n");
        assert!(bytes_below(&up.dir) < 20 << 20, "{} bytes", bytes_below(&up.dir));
    }
    assert_eq!(fs::read_dir(&scratch.0).unwrap().count(), 0);
}

#[test]
fn clusters_that_start_at_once_are_separate_and_small() {
    clusters_start_at_once(2);
}

#[test]
#[ignore = "runs sixty nodes; run: cargo test --test nodes -- --ignored temporary::twenty"]
fn twenty_clusters_start_at_once() {
    clusters_start_at_once(20);
}

#[test]
fn nothing_is_left_however_up_or_its_parent_ends() {
    let (_admission, scratch) = (admit(2), Scratch::new("temporary-ends"));
    for signal in [Signal::Interrupt, Signal::Terminate, Signal::Kill] {
        let mut up = Up::temporary(&scratch, "--nodes 2");
        up.run("fault freeze 1 --no-wait");
        send_signal(up.child.id(), signal);
        let exit = up.child.wait().unwrap();
        assert!(matches!(signal, Signal::Kill) || (exit.success() && up.has_left_nothing()), "{signal:?}: {exit}");
        wait_for("the cluster to vanish", || up.has_left_nothing().then_some(()));
    }
    let up = Up::start(&scratch, Command::new("sh").args(["-c", "\"$0\" up --temporary --nodes 1 & wait", BALSA]));
    send_signal(up.child.id(), Signal::Kill);
    wait_for("the cluster to follow its parent", || up.has_left_nothing().then_some(()));
}

#[test]
fn the_next_cluster_removes_abandoned_data_but_no_copy_and_no_live_cluster() {
    let (_admission, scratch) = (admit(3), Scratch::new("temporary-abandoned"));
    let [live, mut abandoned] = [(); 2].map(|()| Up::temporary(&scratch, "--nodes 1"));
    live.run("fault kill 1");
    abandoned.run("fault kill 1");
    let cleaner = children_of(abandoned.child.id())[0];
    send_signal(cleaner, Signal::Kill);
    wait_for("the cleaner to die", || state_of(cleaner).is_none().then_some(()));
    abandoned.child.kill().and_then(|()| abandoned.child.wait()).unwrap();
    let copy = abandoned.dir.with_extension("saved");
    assert!(Command::new("cp").arg("-a").args([&abandoned.dir, &copy]).status().unwrap().success());

    let _next = Up::temporary(&scratch, "--nodes 1");
    assert_eq!([&abandoned.dir, &copy, &live.dir].map(|dir| dir.exists()), [false, true, true]);
    live.run("fault restore");
}

#[test]
fn each_fault_replaces_the_leader_and_loses_no_record() {
    let (_admission, scratch) = (admit(3), Scratch::new("fault-kinds"));
    let up = Up::temporary(&scratch, "--secure");
    up.run("topic create orders --partitions 2 --if-not-exists");
    for (fault, state) in [("isolate", "isolated"), ("freeze", "frozen"), ("kill", "down")] {
        let struck = up.json(&format!("fault {fault} --leader orders --partition 1"));
        let node = struck["node"].as_u64().unwrap() as usize;
        assert_eq!(struck["state"], state);
        let process = state_of(up.pids()[node - 1]);
        assert_eq!((process.is_none(), process == Some('T')), (fault == "kill", fault == "freeze"), "{fault}");
        assert_eq!(TcpStream::connect(up.addresses()[node - 1]).is_err(), fault == "kill");

        let other = format!("--servers {}", up.addresses()[node % 3]);
        assert_eq!(up.json(&format!("status {other}"))["nodes"][node - 1]["state"], "down", "{fault}");
        assert_ne!(up.json("fault list --leader orders/1")["node"], node);
        up.run(&format!("append orders --partition 1 {fault} {other}"));
        assert_eq!(up.json(&format!("fault {fault} {node}")), struck, "a repetition changes nothing");
        assert_eq!(up.json(&format!("fault restore {node}"))["state"], "running");
    }
    assert_eq!(printed(&up.run("read orders")), "isolate\nfreeze\nkill\n");
}

#[test]
fn a_lasting_cluster_in_a_long_path_survives_the_loss_of_all_nodes() {
    let (_admission, scratch) = (admit(3), Scratch::new("fault-all"));
    let (dir, port) = (scratch.0.join("long".repeat(40)), free_ports(30).to_string());
    let mut up = Up::start(&scratch, Command::new(BALSA).args(["up", "-ojson", "--port", &port, "--dir"]).arg(&dir));
    up.dir = dir;
    up.run("topic create orders --if-not-exists");
    up.run("append orders tea");
    for (line, code) in [("kill", 2), ("kill 4", 3), ("kill --leader missing", 3), ("kill --leader orders/1", 3)] {
        expect(&up.balsa(&format!("fault {line}")), code, &[]);
    }

    up.run("fault kill 1");
    up.run("fault isolate 2");
    assert_eq!(up.json(&format!("status --servers {}", up.addresses()[1]))["answered_by"], 2, "clients reach it");
    assert!(!up.balsa("read orders --timeout 1s").status.success(), "the isolated node counts for no majority");
    expect(&up.balsa("fault kill --leader orders"), 5, &["majority"]);
    expect(&up.balsa("fault freeze 1"), 4, &["restore"]);
    for line in ["kill 2", "kill 3", "restore 3", "restore"] {
        up.run(&format!("fault {line}"));
    }
    assert_eq!(printed(&up.run("read orders")), "tea\n");

    // A replaced node counts towards the majority as soon as it is restored.
    up.run("fault kill 3");
    fs::remove_dir_all(up.dir.join("node3/data")).unwrap();
    expect(&up.balsa("fault restore"), 1, &["balsa node replace 3"]);
    for line in ["node replace 3", "fault restore", "fault kill 1", "append orders mugs", "fault restore"] {
        up.run(line);
    }

    // A node that is started as in production has no faults.
    up.run("fault kill 3");
    let mut start = Command::new(BALSA);
    let child = start.args(["start", "--config"]).arg(up.dir.join("node3/node.toml")).stderr(Stdio::null()).spawn();
    let _by_hand = Up { child: child.unwrap(), json: Value::Null, dir: PathBuf::new() };
    wait_for("the node to listen", || TcpStream::connect(up.addresses()[2]).ok());
    expect(&up.balsa("fault isolate 3"), 4, &["not started by"]);

    up.child.kill().and_then(|()| up.child.wait()).unwrap();
    expect(&up.balsa("fault restore"), 5, &["not running"]);
}

#[test]
fn a_lost_response_follows_a_commit_and_an_expired_lease_takes_its_key() {
    let (_admission, scratch) = (admit(1), Scratch::new("fault-responses"));
    let up = Up::temporary(&scratch, "--nodes 1");
    up.run("topic create orders --if-not-exists");
    up.run("fault lose-responses 2");
    assert!(!up.balsa("append missing tea").status.success());
    assert_eq!(up.json("fault list")["responses_to_lose"], 2, "a refusal is no write");
    expect(&up.balsa("kv put drink tea"), 6, &[]);
    assert_eq!(printed(&up.run("kv get drink")), "tea\n");
    up.run("append orders tea");
    assert_eq!(up.json("fault list")["responses_to_lose"], Value::Null);
    assert_eq!(printed(&up.run("read orders")), "tea\n", "the retry is idempotent");

    expect(&up.balsa("fault expire-lease drink"), 4, &[]);
    up.run("kv put locks/a holder --lease 1h");
    up.run("fault expire-lease locks");
    expect(&up.balsa("kv get locks/a"), 3, &[]);
}

#[test]
#[ignore = "waits for leaders to move; run: cargo test --test nodes -- --ignored temporary::"]
fn leaders_leave_a_cut_link_and_a_slow_disk() {
    let (_admission, scratch) = (admit(3), Scratch::new("fault-degraded"));
    let up = Up::temporary(&scratch, "");
    up.run("topic create orders --if-not-exists");
    let leader = || up.json("fault list --leader orders --timeout 1m")["node"].as_u64().unwrap();
    let first = leader();
    let (second, third) = (first % 3 + 1, (first + 1) % 3 + 1);
    assert_eq!(up.json(&format!("fault cut {first} {second} --timeout 1m"))["cut_from"][0], second);
    wait_for("the leader to leave the cut link", || (leader() == third).then_some(()));
    up.run(&format!("fault restore {second} --timeout 1m"));
    assert!(json_lines(&up.run("fault list -o json")).iter().all(|node| node["cut_from"].is_null()));

    let slow = leader();
    up.run(&format!("fault slow-disk {slow} --delay 3s --no-wait"));
    wait_for("the slow node to lose its leaders", || {
        up.balsa("append orders tea");
        (leader() != slow).then_some(())
    });
}

#[test]
fn a_requested_fault_ends_a_random_one() {
    let (_admission, scratch) = (admit(3), Scratch::new("fault-random"));
    let up = Up::temporary(&scratch, "--faults kill --fault-every 100ms --fault-for 1h");
    let is_down = || json_lines(&up.run("fault list -o json")).into_iter().map(|node| node["state"] == "down");
    let other = (wait_for("a random fault", || is_down().position(|is_down| is_down)) + 1) % 3;
    up.run(&format!("fault kill {}", other + 1));
    assert!(is_down().eq((0..3).map(|index| index == other)));
    up.run("fault restore --no-wait");
    let down = wait_for("the next random fault", || is_down().position(|is_down| is_down)) + 1;
    assert_eq!(up.json(&format!("fault slow-disk {down} --delay 1ms --no-wait"))["state"], "running");
}

#[test]
#[ignore = "needs root, to mount a small disk; run: cargo test --test nodes -- --ignored temporary::"]
fn a_cluster_does_not_start_where_it_would_refuse_all_writes() {
    let scratch = Scratch::new("temporary-small");
    let script = "mount -t tmpfs -o size=64m none \"$TMPDIR\" && timeout 60 \"$0\" up --temporary";
    let output =
        Command::new("unshare").args(["--mount", "sh", "-c", script, BALSA]).env("TMPDIR", &scratch.0).output();
    expect(&output.unwrap(), 1, &["64 MiB", "TMPDIR"]);
}

#[test]
#[ignore = "needs root, to act as another user; run: cargo test --test nodes -- --ignored temporary::"]
fn another_user_cannot_request_a_fault_even_with_access_to_the_socket() {
    const NOBODY: u32 = 65_534;
    let (_admission, scratch) = (admit(1), Scratch::new("fault-user"));
    let (up, program) = (Up::temporary(&scratch, "--nodes 1"), scratch.0.join("balsa"));
    assert!(Command::new("cp").arg(BALSA).arg(&program).status().unwrap().success());
    for opened in ["node1", "node1/node.toml", "", "node1/control"] {
        fs::set_permissions(up.dir.join(opened), Permissions::from_mode(0o777)).unwrap();
        let mut kill = Command::new(&program);
        expect(&kill.args(["fault", "kill", "1", "--dir"]).arg(&up.dir).uid(NOBODY).output().unwrap(), 9, &[]);
    }
    assert_eq!(up.json("fault list")["state"], "running");
}
