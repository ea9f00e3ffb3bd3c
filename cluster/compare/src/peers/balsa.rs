//! Balsa itself, by its own program: three `balsa start`, loaded by `balsa bench`, as anybody would run them.
//!
//! Each load gets a topic of its own, which is deleted afterwards. librdkafka's loads share one, as on Kafka.

use super::kafka::Programs;
use super::{until_ready, version_of, Cluster, Hosts, Peer, Setup, NODES};
use crate::by_key::{self, Store};
use crate::child;
use crate::command_line::Options;
use crate::failure::{make_dir, write_file, Failure};
use crate::ground::{files_below, find_program, free_ports, Ground};
use crate::keys::{self, channel_to, leader_of, Numbers};
use crate::leaders::until_spread;
use crate::librdkafka::{self, Clients};
use crate::load::{Latency, Load, Measured, Mode, Timing, Window};
use crate::servers::Servers;
use async_trait::async_trait;
use serde_json::Value;
use std::env;
use std::fmt::Write as _;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;

const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// The topic for single attempts.
const ATTEMPTS: &str = "attempts";

/// Which side of a comparison a cluster is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Subject,
    OnePartition,
    OtherBinary,
}

#[derive(Debug)]
pub struct Balsa {
    role: Role,
    given: Option<PathBuf>,
    program: PathBuf,
    connections: usize,
    all_nodes: bool,
    partitions: u32,
    index: bool,
    setup: Setup,
    clients: Vec<String>,
    topics: usize,
    keys: Numbers,
    /// For the rows in which Kafka's clients load it.
    kafka: Programs,
    librdkafka: Clients,
    has_librdkafka_topic: bool,
    dir: PathBuf,
    servers: Servers,
}

impl Balsa {
    pub fn new(options: &Options) -> Balsa {
        Balsa {
            role: Role::Subject,
            given: options.programs.balsa.clone(),
            program: PathBuf::new(),
            connections: options.connections as usize,
            all_nodes: options.all_nodes,
            partitions: options.partitions,
            index: options.index,
            setup: Setup { hosts: Hosts::Separate, ..Setup::default() },
            clients: Vec::new(),
            topics: 0,
            keys: Numbers::default(),
            kafka: Programs::new(options),
            librdkafka: Clients::new(options),
            has_librdkafka_topic: false,
            dir: PathBuf::new(),
            servers: Servers::default(),
        }
    }

    /// The same binary as a peer, with one partition and no index, whatever `--partitions` and `--index` say.
    pub fn with_one_partition(options: &Options) -> Balsa {
        Balsa { role: Role::OnePartition, ..Balsa::new(&Options { partitions: 1, index: false, ..options.clone() }) }
    }

    /// The binary of `--other-balsa` as a peer.
    pub fn other(options: &Options) -> Balsa {
        Balsa { role: Role::OtherBinary, given: options.programs.other_balsa.clone(), ..Balsa::new(options) }
    }

    fn create(&self, topic: &str, load: &Load) -> Command {
        let mut create = self.command(&["topic", "create", topic, "--partitions", &self.partitions.to_string()]);
        if self.index || matches!(load.mode, Mode::Swap | Mode::Lookup) {
            // librdkafka's partitioner. In the other loads, the server chooses the partition or there is no key.
            create.arg("--index=crc32");
        }
        create
    }

    /// Without `--all-nodes`, the connections go to the leader of the first partition.
    async fn load_by_key(&mut self, topic: &str, load: &Load, timing: Timing) -> Result<Measured, Failure> {
        let leaders = leaders(&self.program, &self.clients.join(","), topic).await?;
        let leader = leaders.first().ok_or_else(|| Failure::Failed(format!("{topic} has no leader")))?;
        let nodes = (1..).zip(&self.clients).filter(|(node, _)| self.all_nodes || node == leader);
        let urls = Vec::from_iter(nodes.map(|(_, address)| format!("http://{address}")));
        let store = Store::Topic(topic.to_string());
        by_key::load(&urls, store, self.connections, &self.keys, load, timing, self.servers.probe()).await
    }

    async fn load_with_bench(&self, topic: &str, load: &Load, timing: Timing) -> Result<Measured, Failure> {
        let mut bench = self.bench(topic, load, timing);
        let bench = bench.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().map_err(Failure::io("run balsa"))?;
        let probe = self.servers.probe().with_client(bench.id());
        let (output, usage) = tokio::join!(bench.wait_with_output(), Window::begin(timing).usage(probe));
        let said = child::printed("balsa", output)?;
        let bench: Value = serde_json::from_str(&said).map_err(|error| Failure::of("balsa bench", error))?;
        let figure = |name: &str| {
            let figure = bench[name].as_f64();
            figure.ok_or_else(|| Failure::Failed(format!("balsa bench told no {name} but {said}")))
        };
        let latency = Latency { p50_ms: figure("p50_ms")?, p99_ms: figure("p99_ms")?, p999_ms: figure("p999_ms")? };
        let mut measured = Measured::new(figure("records_per_s")?, latency, usage, timing.measured)?;
        // The bench first opens a session per partition, so our window is early. Its own figures take precedence.
        if let Ok(cpu_s) = figure("server_cpu_s_per_100k") {
            measured.cpu_s_per_100k = cpu_s;
        }
        if let Ok(bytes) = figure("server_written_bytes_per_100k") {
            measured.written_bytes_per_record = bytes / 1e5;
        }
        Ok(measured)
    }

    async fn until_spread(&mut self, topic: &str) -> Result<(), Failure> {
        let (title, servers) = (self.title(), self.clients.join(","));
        until_spread(&self.servers, title, self.partitions, || leaders(&self.program, &servers, topic)).await
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.args(arguments).args(["--servers", &self.clients.join(",")]);
        command.envs(self.setup.environment.clone()).stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    fn bench(&self, topic: &str, load: &Load, timing: Timing) -> Command {
        let connections = load.shares(self.connections).len().to_string();
        let (warmup, measured) = (format!("{}s", timing.warmup.as_secs()), format!("{}s", timing.measured.as_secs()));
        let mode = match load.mode {
            Mode::Stream => "--stream",
            _ => "--unary",
        };
        let mut bench = self.command(&["bench", "append", mode, "-o", "json", "--topic", topic]);
        bench.args(["--clients", &connections, "--partitions", &self.partitions.to_string()]);
        bench.args(["--in-flight", &load.in_flight.to_string(), "--batch", &load.batch.to_string()]);
        bench.args(["--record-bytes", &load.record_bytes.to_string(), "--warmup", &warmup, "--duration", &measured]);
        bench
    }
}

impl Balsa {
    /// One of its commands for this cluster, with JSON output. The line is split at spaces.
    pub fn cli(&self, line: &str) -> Command {
        self.command(&Vec::from_iter(line.split_whitespace().chain(["-o", "json"])))
    }

    /// Runs `cli`, and returns the first object that it prints, or null.
    ///
    /// # Errors
    /// What the command says.
    pub async fn call(&self, line: &str) -> Result<Value, Failure> {
        child::json(&child::output(&mut self.cli(line)).await?)
    }

    /// Restores a backup as a cluster of one node, which `start_restored` then starts.
    ///
    /// # Errors
    /// What `balsa restore` says.
    pub async fn restore(&mut self, ground: &Ground, backup: &Path) -> Result<(), Failure> {
        self.dir = ground.cluster(self.key())?;
        let port = free_ports(1)?[0];
        self.clients = vec![Hosts::Shared.client(0, &[port])];
        let mut restore = self.cli(&format!("restore --nodes 1 --port {port}"));
        child::output(restore.arg(backup).arg("--dir").arg(&self.dir)).await.map(|_| ())
    }

    /// Returns before the node serves.
    ///
    /// # Errors
    /// `Io`; `Failed` if nothing was restored.
    pub fn start_restored(&mut self) -> Result<(), Failure> {
        // A restore renumbers the nodes.
        let file = files_below(&self.dir, "toml").into_iter().find(|file| file.ends_with("node.toml"));
        self.start_node("the restored node", &file.ok_or_else(|| Failure::of("balsa restore", "no node.toml"))?)
    }

    fn start_node(&mut self, name: &str, configuration: &Path) -> Result<(), Failure> {
        let mut start = std::process::Command::new(&self.program);
        start.args(["start", "--config"]).arg(configuration).args(&self.setup.arguments);
        start.envs(self.setup.environment.clone());
        self.servers.start(name, configuration.with_file_name("log"), start)
    }

    /// A node's data directory.
    pub fn data(&self, at: usize) -> PathBuf {
        self.dir.join(format!("node{}/data", at + 1))
    }

    /// Appends batches to a topic for so many seconds.
    ///
    /// # Errors
    /// What `balsa bench` says.
    pub async fn fill(&mut self, topic: &str, record_bytes: usize, batch: usize, seconds: u32) -> Result<(), Failure> {
        let mut bench = self.command(&["bench", "append", "--topic", topic, "--in-flight", "32"]);
        bench.args(["--record-bytes", &record_bytes.to_string(), "--batch", &batch.to_string()]);
        bench.args(["--warmup", "1ms", "--duration", &format!("{seconds}s")]);
        answer(bench).await.map(|_| ())
    }

    /// Bytes a second that one consumer reads a topic with.
    ///
    /// # Errors
    /// What `balsa bench` says.
    pub async fn read(&self, topic: &str) -> Result<f64, Failure> {
        child::number(&self.call(&format!("bench read --topic {topic}")).await?["bytes_per_s"])
    }

    /// The segments of the partition that holds the most, in order, as each node has them.
    ///
    /// # Errors
    /// `Io`.
    pub fn largest_logs(&self) -> Result<Vec<Vec<PathBuf>>, Failure> {
        let of_node = |at: usize| -> io::Result<Vec<PathBuf>> {
            let (mut largest, mut most) = (Vec::new(), 0);
            for group in fs::read_dir(self.data(at).join("groups"))? {
                let (mut segments, mut bytes) = (Vec::new(), 0);
                for file in fs::read_dir(group?.path())? {
                    let file = file?;
                    if file.path().extension().is_some_and(|extension| extension == "seg") {
                        bytes += file.metadata()?.len();
                        segments.push(file.path());
                    }
                }
                if bytes > most {
                    segments.sort_unstable();
                    (largest, most) = (segments, bytes);
                }
            }
            Ok(largest)
        };
        (0..NODES).map(of_node).collect::<io::Result<_>>().map_err(Failure::io("look for segments"))
    }
}

impl Cluster for Balsa {
    fn set_up(&mut self, setup: Setup) {
        self.setup = setup;
    }

    fn clients(&self) -> &[String] {
        &self.clients
    }

    fn processes(&self) -> &Servers {
        &self.servers
    }
}

#[async_trait]
impl Peer for Balsa {
    fn key(&self) -> &'static str {
        match self.role {
            Role::Subject => "balsa",
            Role::OnePartition => "balsa-one",
            Role::OtherBinary => "balsa-other",
        }
    }

    fn title(&self) -> &'static str {
        match self.role {
            Role::Subject => "Balsa",
            Role::OnePartition => "one-partition Balsa",
            Role::OtherBinary => "the other Balsa",
        }
    }

    /// Failover always uses one partition, so that peer would only repeat the measurement.
    fn elects(&self) -> bool {
        self.role != Role::OnePartition
    }

    fn find(&mut self) -> Result<String, Failure> {
        if self.role == Role::OtherBinary && self.given.is_none() {
            return Err(Failure::Absent("name its binary with --other-balsa".to_string()));
        }
        let beside = env::current_exe().ok().map(|path| path.with_file_name("balsa")).filter(|path| path.is_file());
        let how = "build it with `cargo build --profile dist` at the top of the sources and name it with --balsa";
        self.program = find_program(self.given.as_deref().or(beside.as_deref()), "balsa", how)?;
        Ok(version_of(std::process::Command::new(&self.program).arg("--version")))
    }

    async fn start(&mut self, ground: &Ground) -> Result<(), Failure> {
        let dir = ground.cluster(self.key())?;
        self.has_librdkafka_topic = false;
        self.dir.clone_from(&dir);
        let ports = free_ports(2 * self.setup.nodes)?;
        let (clients, peers) = ports.split_at(self.setup.nodes);
        self.clients = (0..self.setup.nodes).map(|at| self.setup.hosts.client(at, clients)).collect();
        for at in 0..self.setup.nodes {
            let file = make_dir(dir.join(format!("node{}", at + 1)))?.join("node.toml");
            write_file(&file, &configuration(self.setup.hosts, at, clients, peers))?;
            self.start_node(&format!("Balsa {}", at + 1), &file)?;
        }
        until_ready(&self.servers, READY_TIMEOUT, || answer(self.command(&["topic", "create", ATTEMPTS]))).await?;
        // A load that talks to one node does not try another.
        for server in &self.clients {
            until_ready(&self.servers, READY_TIMEOUT, || leaders(&self.program, server, ATTEMPTS)).await?;
        }
        Ok(())
    }

    async fn load(&mut self, load: &Load, timing: Timing) -> Result<Measured, Failure> {
        if matches!(load.mode, Mode::Keys | Mode::Watched) {
            let urls: Vec<String> = self.clients.iter().map(|address| format!("http://{address}")).collect();
            let channels = urls.iter().map(|url| channel_to(url)).collect::<Result<Vec<_>, _>>()?;
            let leader = &urls[until_ready(&self.servers, READY_TIMEOUT, || leader_of(&channels)).await?];
            return keys::load(leader, self.connections, &self.keys, load, timing, self.servers.probe()).await;
        }
        if let Mode::Librdkafka(traffic) = load.mode {
            if !self.has_librdkafka_topic {
                answer(self.create(librdkafka::TOPIC, load)).await?;
                self.has_librdkafka_topic = true;
            }
            self.until_spread(librdkafka::TOPIC).await?;
            return self.librdkafka.load(&self.clients.join(","), load, traffic, timing, self.servers.probe()).await;
        }
        self.topics += 1;
        let topic = format!("compare-{}", self.topics);
        answer(self.create(&topic, load)).await?;
        self.until_spread(&topic).await?;
        if matches!(load.mode, Mode::Swap | Mode::Lookup) {
            let measured = self.load_by_key(&topic, load, timing).await;
            answer(self.command(&["topic", "delete", &topic])).await?;
            return measured;
        }
        if matches!(load.mode, Mode::Produced(_) | Mode::Consumed) {
            self.kafka.find()?;
            let measured = self.kafka.load(&self.clients.join(","), &topic, load, timing, self.servers.probe()).await;
            answer(self.command(&["topic", "delete", &topic])).await?;
            return measured;
        }
        let measured = self.load_with_bench(&topic, load, timing).await;
        answer(self.command(&["topic", "delete", &topic])).await?;
        measured
    }

    async fn leader(&mut self) -> Result<usize, Failure> {
        let said = answer(self.command(&["status", "-o", "json"])).await?;
        let status: Value = serde_json::from_str(&said).map_err(|error| Failure::of("balsa status", error))?;
        let partitions = status["partitions"].as_array().cloned().unwrap_or_default();
        let of_topic = partitions.iter().find(|partition| partition["topic"] == ATTEMPTS);
        let leader = of_topic.and_then(|partition| partition["leader"].as_u64());
        leader.map(|id| id as usize - 1).ok_or_else(|| Failure::Failed(format!("{ATTEMPTS} has no leader: {said}")))
    }

    async fn attempt(&mut self, _node: usize) -> Result<(), Failure> {
        let record = String::from_utf8_lossy(&Load::single().record()).into_owned();
        answer(self.command(&["append", ATTEMPTS, &record])).await.map(|_| ())
    }

    fn servers(&mut self) -> &mut Servers {
        &mut self.servers
    }
}

/// The leader of each partition that has one.
async fn leaders(program: &Path, servers: &str, topic: &str) -> Result<Vec<i64>, Failure> {
    let mut describe = Command::new(program);
    describe.args(["topic", "describe", topic, "-o", "json", "--servers", servers]);
    describe.stdin(Stdio::null()).kill_on_drop(true);
    let said = answer(describe).await?;
    let topic: Value = serde_json::from_str(&said).map_err(|error| Failure::of("balsa topic describe", error))?;
    let partitions = topic["partitions"].as_array().into_iter().flatten();
    Ok(partitions.filter_map(|partition| partition["leader"].as_i64()).collect())
}

/// What the program prints.
async fn answer(mut command: Command) -> Result<String, Failure> {
    child::output(&mut command).await
}

fn configuration(hosts: Hosts, at: usize, clients: &[u16], peers: &[u16]) -> String {
    let mut text = format!("node_id = {}\ndata_dir = \"data\"\n", at + 1);
    if hosts.is_private() {
        text += "insecure_beyond_loopback = true\n";
    }
    let (client, peer) = (hosts.listener(at, clients), hosts.listener(at, peers));
    let _ = writeln!(text, "[listen]\nclient = \"{client}\"\npeer = \"{peer}\"");
    for node in 0..clients.len() {
        let (client, peer) = (hosts.client(node, clients), hosts.peer(node, peers));
        let _ = writeln!(text, "[[nodes]]\nid = {}\nclient = \"{client}\"\npeer = \"{peer}\"", node + 1);
    }
    text
}
