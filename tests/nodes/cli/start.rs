//! `balsa start` without a configuration, what it tells before it serves, and what `balsa up` leaves for the next run.

use super::running::{up, Running};
use crate::support::{
    admit, balsa_with, config_text, expect, free_address, free_ports, json_lines, printed, send_signal, wait_for,
    Scratch, Signal, BALSA,
};
use serde_json::{json, Value};
use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::process::Command;

fn balsa(servers: &str, line: &str) -> std::process::Output {
    balsa_with(servers, &line.split(' ').collect::<Vec<_>>(), b"")
}

fn start(scratch: &Scratch, options: &str) -> Running {
    let name = options.split(' ').next().expect("an option");
    Running::start(scratch, name, "", &["start"].into_iter().chain(options.split(' ')).collect::<Vec<_>>())
}

/// Stops the detached cluster in this directory, also if the test fails.
struct Detached<'a>(&'a str);

impl Drop for Detached<'_> {
    fn drop(&mut self) {
        balsa("", &format!("down --dir {}", self.0));
    }
}

/// A node that joins chooses its ports itself. So this cluster has a loopback address that no other process uses.
#[cfg(target_os = "linux")]
#[test]
fn a_node_joins_on_the_first_two_free_ports_and_goes_on_in_its_folder() {
    let _admission = admit(2);
    let scratch = Scratch::new("cli-join");
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    let at = |port| SocketAddr::from(([127, 100 + high, middle, low], port));
    let (server, root) = (at(7400).to_string(), scratch.0.display());
    let config = config_text(1, &scratch.0.join("node1"), &[(at(7400), at(7401))]);
    fs::write(scratch.0.join("first.toml"), config).unwrap();
    let _founder = start(&scratch, &format!("--config {root}/first.toml"));
    let _taken = TcpListener::bind(at(7411)).unwrap();
    let await_nodes = |server: &str, count: usize| {
        wait_for("the nodes to be up", || {
            let nodes = json_lines(&balsa(server, "node list -o json"));
            (nodes.iter().filter(|node| node["state"] == "up").count() == count).then_some(nodes)
        })
    };
    await_nodes(&server, 1);
    expect(&balsa("", &format!("start --join {server} --dir {root}")), 2, &["already contains a cluster"]);
    expect(&balsa("", &format!("start --join {server} --dir {root}/new --tls-ca ca.pem")), 2, &["TLS is off"]);
    assert!(!scratch.0.join("new").exists());

    for options in [format!("--join http://{} --dir {root}/new", at(0).ip()), format!("--dir {root}/new")] {
        let mut joined = start(&scratch, &options);
        let nodes = await_nodes(&at(7420).to_string(), 2);
        let place = ["id", "address", "peer_address"].map(|field| &nodes[nodes.len() - 1][field]);
        assert_eq!(json!(place), json!([2, at(7420), at(7421)]), "{options}");
        assert_eq!(joined.interrupt(), Some(0), "{}", joined.said());
    }
}

#[cfg(target_os = "linux")]
#[test]
fn a_data_directory_in_memory_is_refused_before_anything_is_written() {
    let scratch = Scratch::new("cli-volatile-on-disk");
    let dir = format!("/dev/shm/balsa-never-made-{}", std::process::id());
    let config = config_text(1, dir.as_ref(), &[(free_address(), free_address())]);
    let run = |line: &str| {
        let mut command = Command::new(BALSA);
        command.args(line.split(' ')).current_dir(&scratch.0).env_remove("BALSA_ALLOW_VOLATILE_DATA_DIR");
        command.output().unwrap()
    };
    fs::write(scratch.0.join("node.toml"), &config).unwrap();
    for line in ["start --config node.toml", &format!("start --dir {dir}")] {
        expect(&run(line), 2, &["is on tmpfs", "--allow-volatile-data-dir"]);
    }
    assert!(!fs::exists(&dir).unwrap());
    expect(&run("config check node.toml"), 2, &[]);
    fs::write(scratch.0.join("node.toml"), format!("allow_volatile_data_dir = true\n{config}")).unwrap();
    expect(&run("config check node.toml"), 0, &[]);
}

#[test]
fn up_fails_once_its_nodes_are_gone_and_start_goes_on_with_a_cluster_of_one_alone() {
    let _admission = admit(1);
    let (scratch, port) = (Scratch::new("cli-alone"), free_ports(20));
    let (server, dir) = (format!("127.0.0.1:{port}"), scratch.0.join("data").display().to_string());
    let log = || fs::read_to_string(format!("{dir}/node1/log")).unwrap();
    let mut first =
        Running::start(&scratch, "up", "", &["up", "--dir", &dir, "--nodes=1", &format!("--port={port}"), "-ojson"]);
    let told: Value = wait_for("the cluster", || serde_json::from_str(&first.printed()).ok());
    let pid = told["nodes"][0]["pid"].as_u64().expect("its process");
    assert_eq!(told, json!({"nodes": [{"id": 1, "address": server, "pid": pid}]}));
    expect(&balsa(&server, "kv put k v"), 0, &[]);
    send_signal(pid as u32, Signal::Kill);
    assert_eq!(
        (first.wait().code(), first.said().contains("all nodes started by this command have exited")),
        (Some(1), true)
    );

    let mut alone = start(&scratch, &format!("--dir {dir}"));
    wait_for("the key", || (balsa(&server, "kv get k").stdout == b"v\n").then_some(()));
    expect(&balsa("", &format!("start --dir {dir}")), 1, &["is already running"]);
    expect(&balsa("", &format!("down --dir {dir}")), 4, &["keep running: 1"]);
    assert_eq!(alone.interrupt(), Some(0), "{}", alone.said());

    // A node that can't start fails `up`, and its log keeps what it held.
    let before = log();
    fs::remove_dir_all(format!("{dir}/node1/data")).and_then(|()| fs::write(format!("{dir}/node1/data"), "")).unwrap();
    for up in ["up", "up -d"] {
        expect(
            &balsa("", &format!("{up} --dir {dir}")),
            1,
            &["node 1 exited with code 1", "the cluster did not start"],
        );
    }
    assert!(!before.is_empty() && log().len() > before.len() && log().starts_with(&before));
    let logs = |options: &str| balsa("", &format!("logs --dir {dir} {options}"));
    let last = log().lines().last().unwrap().to_owned();
    assert_eq!(printed(&logs("1")), log());
    assert_eq!(printed(&logs("--tail 1")), format!("node1 | {last}\n"));
    assert_eq!(json_lines(&logs("-n 1 -o json")), [json!({"node": 1, "line": last})]);
    expect(&logs("2"), 3, &["has the nodes 1"]);

    let addresses = [(); 2].map(|()| (free_address(), free_address()));
    for id in [1, 2] {
        let folder = scratch.0.join(format!("two/node{id}"));
        fs::create_dir_all(&folder).unwrap();
        fs::write(folder.join("node.toml"), config_text(id, &folder.join("data"), &addresses)).unwrap();
    }
    expect(&balsa("", &format!("start --dir {}/two", scratch.0.display())), 2, &["contains a cluster of 2 nodes"]);
}

#[test]
fn a_secure_cluster_has_rights_on_for_everything_until_somebody_switches_them_off() {
    let _admission = admit(1);
    let (scratch, port) = (Scratch::new("cli-secure"), free_ports(10));
    let (server, dir) = (format!("127.0.0.1:{port}"), scratch.0.join("data").display().to_string());
    let rights = |more: &str| balsa(&server, &format!("--credentials {dir}/credentials.toml rights{more}"));
    let switches = || {
        let told = json_lines(&rights(" -o json")).remove(0);
        json!(["on_for_keys", "on_for_rest", "administrators"].map(|field| &told[field]))
    };
    let mut first = up(&scratch, "first", &["--secure", "--nodes", "1", "--port", &port.to_string()]);
    assert!(first.printed().contains(&format!("at https://127.0.0.1:{port}/")), "{}", first.printed());
    assert_eq!(switches(), json!([true, true, ["admin"]]));
    assert_eq!(printed(&balsa(&server, &format!("--credentials {dir}/credentials.toml whoami"))), "admin\n");
    expect(&rights(" off"), 0, &[]);
    let down = || json_lines(&balsa("", &format!("down --dir {dir} -o json")));
    assert_eq!(down(), [json!({"stopped": [1]})]);
    assert_eq!(first.wait().code(), Some(0), "{}", first.said());

    // A detached cluster serves when the command returns, and keeps none of its pipes open.
    let _detached = Detached(&dir);
    let told = json_lines(&balsa("", &format!("up -d --dir {dir} --secure -o json"))).remove(0);
    assert!(told["nodes"][0]["pid"].is_u64(), "{told}");
    assert_eq!(told["credentials"], format!("{dir}/credentials.toml"));
    assert_eq!(switches(), json!([false, false, ["admin"]]));
    assert_eq!(down(), [json!({"stopped": [1]})]);
    assert_eq!(down(), [json!({"stopped": []})], "a second run succeeds");

    // What it says to try must serve in any other folder.
    let here = std::env::current_dir().expect("a folder");
    let relative = format!("{}..{dir}", "../".repeat(here.ancestors().count()));
    let mut third = Running::start(&scratch, "third", "", &["up", "--dir", &relative, "--secure"]);
    let told = wait_for("the cluster", || Some(third.printed()).filter(|told| told.contains("Ctrl-C")));
    assert!(told.contains(&format!("{}/{relative}/credentials.toml", here.display())), "{told}");
    assert_eq!(third.interrupt(), Some(0), "{}", third.said());
}

#[test]
fn a_node_tells_what_its_machine_lacks_and_why_it_ends_in_the_format_of_its_log() {
    let (scratch, taken) = (Scratch::new("cli-ends"), TcpListener::bind("127.0.0.1:0").unwrap());
    let (config, data) = (scratch.0.join("node.toml"), scratch.0.join("data"));
    let start_under = |limits: &str, settings: &str| {
        let text = config_text(1, &data, &[(taken.local_addr().unwrap(), free_address())]);
        fs::write(&config, format!("log_format = \"json\"\n{settings}\n{text}")).unwrap();
        let script = format!("ulimit {limits} && exec \"$0\" start --config \"$1\"");
        Command::new("bash").args(["-c", &script, BALSA]).arg(&config).output().unwrap()
    };
    // The limit on the size of files is a soft one, which the node lifts.
    let said = expect(&start_under("-n 1000; ulimit -Sf 1", ""), 1, &["open file limit is low", "in use"]);
    let lines: Vec<Value> = said.lines().map(|line| serde_json::from_str(line).expect(line)).collect();
    assert!(lines[lines.len() - 1]["reason"].as_str().is_some_and(|why| why.starts_with("node 1 in")), "{said}");
    assert_eq!(said.contains("the data directory is on"), balsa::storage::disk::file_system::caution(&data).is_some());
    // 400 MiB, and a node needs twice the size of a segment.
    expect(&start_under("-f 409600", "segment_bytes = 268435456"), 1, &["grow up to 536870912"]);
}
