//! `balsa up --faults`: the seed repeats the order, nothing that was acknowledged is lost, and no node is left behind.

use crate::support::numbers::Numbers;
use crate::support::{admit, balsa_with, expect, free_ports, send_signal, wait_for, Scratch, Signal, BALSA};
use serde_json::Value;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

/// A `balsa up` whose nodes serve.
struct Up {
    child: Child,
    out: PathBuf,
    servers: Vec<String>,
}

impl Up {
    fn start(scratch: &Scratch, port: u16, options: &str) -> Up {
        let (out, mut command) = (scratch.0.join("up.out"), Command::new(BALSA));
        command.args(["up", "-o", "json", "--port", &port.to_string(), "--dir"]).arg(scratch.0.join("data"));
        command.args(options.split(' ')).stdin(Stdio::null()).stdout(File::create(&out).expect("a file"));
        command.stderr(File::create(scratch.0.join("up.err")).expect("a file"));
        let servers = (0..3).map(|node| format!("127.0.0.1:{}", port + 10 * node)).collect();
        let up = Up { child: command.spawn().expect("it runs"), out, servers };
        up.lines(1);
        up
    }

    /// The first so many, once they are printed.
    fn lines(&self, count: usize) -> Vec<Value> {
        wait_for("its next line", || {
            let text = fs::read_to_string(&self.out).expect("its output");
            let lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n')).take(count);
            Some(lines.map(|line| serde_json::from_str(line).expect("JSON")).collect::<Vec<_>>())
                .filter(|lines| lines.len() == count)
        })
    }

    /// The first so many faults, once they are over. Each must be over before the next one strikes.
    fn faults(&self, count: usize) -> Vec<String> {
        let fault = |pair: &[Value]| {
            assert!(pair[0]["event"] == "struck" && pair[1]["event"] == "back", "{pair:?}");
            assert_eq!((&pair[0]["fault"], &pair[0]["node"]), (&pair[1]["fault"], &pair[1]["node"]));
            format!("{} {} {}", pair[0]["kind"].as_str().expect("a kind"), pair[0]["node"], pair[0]["for_ms"])
        };
        self.lines(1 + 2 * count)[1..].chunks(2).map(fault).collect()
    }

    fn end_by(&mut self, signal: Signal) -> Option<i32> {
        send_signal(self.child.id(), signal);
        wait_for("its end", || self.child.try_wait().expect("its state")).code()
    }
}

impl Drop for Up {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// As `ps` shows it: `T` if it is frozen. `None` once it has ended.
fn state_of(pid: &Value) -> Option<char> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    stat.rsplit_once(") ")?.1.chars().next().filter(|state| *state != 'Z')
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_seed_repeats_its_faults_and_all_appends_meanwhile_are_there() {
    const PACE: &str = "--fault-every 200ms --fault-for 400ms";
    let _admission = admit(3);
    let (scratch, port) = (Scratch::new("up-faults"), free_ports(30));
    let mut up = Up::start(&scratch, port, "--nodes 3");
    let servers = up.servers.join(",");
    expect(&balsa_with(&servers, &["topic", "create", "numbers", "--partitions", "2"], b""), 0, &[]);
    let numbers = Numbers::start(up.servers.clone(), "numbers", 2);
    numbers.go_on().await;
    assert_eq!(up.end_by(Signal::Terminate), Some(0));

    let mut up = Up::start(&scratch, port, &format!("--faults kill,freeze,stop --seed 7 {PACE}"));
    let first = up.faults(4);
    numbers.go_on().await;
    assert_eq!(first, ["kill 1 264", "freeze 1 384", "stop 3 484", "kill 2 212"], "in every version");
    assert_eq!(up.end_by(Signal::Terminate), Some(0));

    let mut up = Up::start(&scratch, port, &format!("--faults stop,freeze,kill --seed 7 {PACE}"));
    let pids = up.lines(1).remove(0)["nodes"].clone();
    assert_eq!(up.faults(4), first);
    assert_eq!(state_of(&pids[0]["pid"]), None, "another process is that node now");
    numbers.go_on().await;
    numbers.end(&servers).await;
    assert_eq!(up.end_by(Signal::Terminate), Some(0));
}

#[test]
fn a_frozen_node_ends_with_up_however_that_ends() {
    let _admission = admit(3);
    let (scratch, port) = (Scratch::new("up-frozen"), free_ports(30));
    let dir = scratch.0.join("data").display().to_string();
    let too_few = ["up", "--nodes", "2", "--faults", "kill", "--dir", &dir];
    expect(&balsa_with("", &too_few, b""), 2, &["needs 3 nodes"]);
    let (mut seed, mut struck) = (String::new(), Vec::new());
    for (signal, code) in [(Signal::Interrupt, Some(0)), (Signal::Kill, None)] {
        let mut up = Up::start(&scratch, port, &format!("--faults freeze --fault-every 10ms --fault-for 1h{seed}"));
        let lines = up.lines(2);
        let pids: Vec<&Value> = lines[0]["nodes"].as_array().expect("nodes").iter().map(|node| &node["pid"]).collect();
        let victim = lines[1]["node"].as_u64().expect("a node") as usize;
        wait_for("it to be frozen", || state_of(pids[victim - 1]).filter(|state| *state == 'T'));
        seed = format!(" --seed {}", lines[0]["seed"]);
        struck.push((victim, lines[1]["for_ms"].clone()));
        assert_eq!(up.end_by(signal), code);
        wait_for("all nodes to end", || pids.iter().all(|pid| state_of(pid).is_none()).then_some(()));
    }
    assert_eq!(struck[0], struck[1], "the seed that it drew repeats the fault");
}

#[test]
fn no_fault_strikes_while_a_node_is_down_that_died_in_the_quiet_time() {
    let _admission = admit(3);
    let (scratch, port) = (Scratch::new("up-died"), free_ports(30));
    let mut up = Up::start(&scratch, port, "--faults freeze --seed 7 --fault-every 4s --fault-for 10ms");
    let pid = up.lines(1)[0]["nodes"][2]["pid"].clone();
    // This takes longer than its own first look at the nodes.
    expect(&balsa_with(&up.servers.join(","), &["topic", "create", "t"], b""), 0, &[]);
    send_signal(pid.as_u64().expect("a process") as u32, Signal::Kill);
    let text_of = |name: &str| fs::read_to_string(scratch.0.join(name)).expect("text");
    wait_for("the death to be told", || text_of("up.err").contains("node 3").then_some(()));
    let struck = text_of("up.out").matches("struck").count();
    wait_for("the fault to wait", || {
        text_of("up.err").contains("is delayed until all nodes are serving").then_some(())
    });
    assert_eq!(text_of("up.out").matches("struck").count(), struck);
    up.end_by(Signal::Terminate);
}
