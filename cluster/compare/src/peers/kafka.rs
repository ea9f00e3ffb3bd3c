//! Kafka: three nodes, each broker and controller in one, loaded by its own `ProducerPerformance` and read by its
//! `ConsumerPerformance`, which load Balsa in the same rows. So both have the same clients, with their defaults: but for
//! rows that say otherwise batches of 16 KiB, `acks=all`, idempotence. Other rows load both with `librdkafka`.

use super::{until_ready, Cluster, Peer, Setup, NODES};
use crate::child;
use crate::command_line::Options;
use crate::failure::{make_dir, write_file, Failure};
use crate::ground::{find_program, free_ports, Ground};
use crate::leaders::until_spread;
use crate::librdkafka::{self, Clients};
use crate::load::{Latency, Load, Measured, Mode, Timing};
use crate::servers::Servers;
use crate::usage::Probe;
use async_trait::async_trait;
use std::fmt::Write as _;
use std::path::PathBuf;
use std::time::Duration;
use tokio::process::Command;

const READY_TIMEOUT: Duration = Duration::from_secs(180);
const INSTALL: &str = "name the folder with its jars by --kafka; the README says how to get it";
const TOPIC_COMMAND: &str = "org.apache.kafka.tools.TopicCommand";
const CLUSTER: &str = "4L6g3nShT-eMCtK--X86sw";
/// Records of the first run, which shows how many the measured one can have.
const FIRST: f64 = 100_000.0;
/// About what a consumer reads, which is produced for it first.
const READ_BYTES_PER_S: f64 = 50e6;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Syncing {
    /// What it acknowledges is on the disks.
    Always,
    /// As it comes: the system writes when it likes.
    Default,
}

/// Kafka's programs.
#[derive(Clone, Debug)]
pub struct Programs {
    given: Option<PathBuf>,
    java: PathBuf,
}

impl Programs {
    pub fn new(options: &Options) -> Programs {
        Programs { given: options.programs.kafka.clone(), java: PathBuf::new() }
    }

    /// Their version.
    ///
    /// # Errors
    /// `Absent`.
    pub fn find(&mut self) -> Result<String, Failure> {
        let jars = self.given.as_ref().ok_or_else(|| Failure::Absent(INSTALL.to_string()))?;
        self.java = find_program(None, "java", "apt-get install default-jre-headless")?;
        let files = std::fs::read_dir(jars).map_err(Failure::io(format!("look into {}", jars.display())))?;
        let names = files.flatten().map(|file| file.file_name().to_string_lossy().into_owned());
        let mut versions =
            names.filter_map(|name| Some(name.strip_prefix("kafka-tools-")?.strip_suffix(".jar")?.to_string()));
        versions
            .find(|version| version.starts_with(char::is_numeric))
            .ok_or_else(|| Failure::Absent(INSTALL.to_string()))
    }

    fn command(&self, heap: &str, words: &[&str]) -> std::process::Command {
        let mut command = std::process::Command::new(&self.java);
        let jars = self.given.as_deref().unwrap_or(&self.java);
        command.arg(heap).arg("-cp").arg(jars.join("*")).args(words);
        command
    }

    async fn run(&self, words: &[&str]) -> Result<String, Failure> {
        child::output(&mut Command::from(self.command("-Xmx512m", words))).await
    }

    /// Has the producer load a topic for about as long as is to be measured, or the consumer read what one left there.
    ///
    /// # Errors
    /// What it says.
    pub async fn load(
        &self,
        servers: &str,
        topic: &str,
        load: &Load,
        timing: Timing,
        probe: Probe,
    ) -> Result<Measured, Failure> {
        let batch_bytes = match load.mode {
            Mode::Produced(batch_bytes) => batch_bytes,
            _ => return self.consume(servers, topic, load, timing, probe).await,
        };
        let first = self.perform(servers, topic, (load, batch_bytes), FIRST).await?;
        let records = first.0 * timing.measured.as_secs_f64();
        let before = probe.read();
        let (records_per_s, latency) = self.perform(servers, topic, (load, batch_bytes), records).await?;
        let usage = probe.read().since(before);
        Measured::new(records_per_s, latency, usage, Duration::from_secs_f64(records / records_per_s))
    }

    async fn consume(
        &self,
        servers: &str,
        topic: &str,
        load: &Load,
        timing: Timing,
        probe: Probe,
    ) -> Result<Measured, Failure> {
        let batch_bytes = 16 << 10;
        let records = READ_BYTES_PER_S / load.record_bytes as f64 * timing.measured.as_secs_f64();
        self.perform(servers, topic, (load, batch_bytes), records).await?;
        let (count, before) = (format!("{records:.0}"), probe.read());
        let words = ["--bootstrap-server", servers, "--topic", topic, "--num-records", &count, "--hide-header"];
        let said = self.run(&[&["org.apache.kafka.tools.ConsumerPerformance"][..], &words].concat()).await?;
        let usage = probe.read().since(before);
        let records_per_s =
            fetched(&said).ok_or_else(|| Failure::Failed(format!("ConsumerPerformance said {said}")))?;
        Measured::new(records_per_s, Latency::NONE, usage, Duration::from_secs_f64(records / records_per_s))
    }

    async fn perform(
        &self,
        servers: &str,
        topic: &str,
        (load, batch_bytes): (&Load, usize),
        records: f64,
    ) -> Result<(f64, Latency), Failure> {
        let batch_bytes = format!("batch.size={batch_bytes}");
        let (records, size) = (format!("{records:.0}"), load.record_bytes.to_string());
        let servers = format!("bootstrap.servers={servers}");
        let words = ["--num-records", &records, "--record-size", &size, "--throughput", "-1", "--topic", topic];
        let program = ["org.apache.kafka.tools.ProducerPerformance"];
        let said = self
            .run(&[&program[..], &words, &["--producer-props", &servers, "acks=all", &batch_bytes]].concat())
            .await?;
        summary(&said).ok_or_else(|| Failure::Failed(format!("ProducerPerformance said {said}")))
    }
}

/// The last line that the producer prints: `N records sent, N records/sec (...), N ms avg latency, ... N ms 99.9th.`
fn summary(said: &str) -> Option<(f64, Latency)> {
    let parts: Vec<&str> = said.lines().last()?.split(", ").collect();
    let figure = |unit: &str| {
        let part = parts.iter().find(|part| part.contains(unit))?;
        part.split_whitespace().next()?.parse::<f64>().ok()
    };
    let latency = Latency { p50_ms: figure("50th")?, p99_ms: figure("ms 99th")?, p999_ms: figure("99.9th")? };
    Some((figure("records/sec")?, latency))
}

/// Records a second in the last column that the consumer prints, without the time that it took to join its group.
fn fetched(said: &str) -> Option<f64> {
    said.lines().last()?.rsplit(", ").next()?.trim().parse().ok()
}

pub struct Kafka {
    programs: Programs,
    syncing: Syncing,
    setup: Setup,
    clients: Vec<String>,
    topics: usize,
    librdkafka: Clients,
    has_librdkafka_topic: bool,
    partitions: u32,
    servers: Servers,
}

impl Kafka {
    pub fn new(options: &Options, syncing: Syncing) -> Kafka {
        let (programs, partitions) = (Programs::new(options), options.partitions);
        Kafka {
            programs,
            syncing,
            setup: Setup::default(),
            clients: Vec::new(),
            topics: 0,
            librdkafka: Clients::new(options),
            has_librdkafka_topic: false,
            partitions,
            servers: Servers::default(),
        }
    }

    fn configuration(&self, at: usize, ports: &[u16], data: &str) -> String {
        let hosts = self.setup.hosts;
        let [clients, controllers, peers] = [0, 1, 2].map(|part| &ports[part * NODES..]);
        let voters = Vec::from_iter((0..NODES).map(|at| format!("{}@{}", at + 1, hosts.listener(at, controllers))));
        let mut text = format!("process.roles=broker,controller\nnode.id={}\nlog.dirs={data}\n", at + 1);
        let _ = writeln!(text, "controller.quorum.voters={}", voters.join(","));
        let mut listeners =
            format!("PLAINTEXT://{},CONTROLLER://{}", hosts.listener(at, clients), hosts.listener(at, controllers));
        let mut advertised = format!("PLAINTEXT://{}", self.clients[at]);
        // Brokers need their own listener if they reach each other at another address than clients do.
        if hosts.client(at, peers) != hosts.peer(at, peers) {
            let _ = write!(listeners, ",PEER://{}", hosts.listener(at, peers));
            let _ = write!(advertised, ",PEER://{}", hosts.peer(at, peers));
            text += "inter.broker.listener.name=PEER\n";
            text += "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,PEER:PLAINTEXT,CONTROLLER:PLAINTEXT\n";
        }
        let _ = writeln!(text, "listeners={listeners}\nadvertised.listeners={advertised}");
        text += "controller.listener.names=CONTROLLER\ndefault.replication.factor=3\nmin.insync.replicas=2\n";
        if self.syncing == Syncing::Always {
            text += "log.flush.interval.messages=1\n";
        }
        text + self.setup.properties
    }
}

impl Cluster for Kafka {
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
impl Peer for Kafka {
    fn key(&self) -> &'static str {
        match self.syncing {
            Syncing::Always => "kafka",
            Syncing::Default => "kafka-default",
        }
    }

    fn title(&self) -> &'static str {
        "Kafka"
    }

    fn syncs(&self) -> bool {
        self.syncing == Syncing::Always
    }

    fn runs_on_jvm(&self) -> bool {
        true
    }

    fn find(&mut self) -> Result<String, Failure> {
        self.programs.find()
    }

    async fn start(&mut self, ground: &Ground) -> Result<(), Failure> {
        let dir = ground.cluster(self.key())?;
        self.has_librdkafka_topic = false;
        let ports = free_ports(3 * NODES)?;
        self.clients = (0..NODES).map(|at| self.setup.hosts.client(at, &ports)).collect();
        for at in 0..NODES {
            let data = make_dir(dir.join(format!("n{at}")))?;
            let file = dir.join(format!("n{at}.properties"));
            write_file(&file, &self.configuration(at, &ports, &data.to_string_lossy()))?;
            let file = file.to_string_lossy();
            let format = ["kafka.tools.StorageTool", "format", "--cluster-id", CLUSTER, "--config", &file];
            self.programs.run(&format).await?;
            let mut node = self.programs.command("-Xmx512m", &[]);
            node.args(&self.setup.arguments).args(["kafka.Kafka", &file]);
            self.servers.start(&format!("Kafka {}", at + 1), dir.join(format!("n{at}.log")), node)?;
        }
        let (programs, address) = (self.programs.clone(), self.addresses());
        until_ready(&self.servers, READY_TIMEOUT, || create(&programs, &address, "ready", 1)).await
    }

    async fn load(&mut self, load: &Load, timing: Timing) -> Result<Measured, Failure> {
        if let Mode::Librdkafka(traffic) = load.mode {
            if !self.has_librdkafka_topic {
                create(&self.programs, &self.addresses(), librdkafka::TOPIC, self.partitions).await?;
                self.has_librdkafka_topic = true;
            }
            self.until_spread(librdkafka::TOPIC).await?;
            return self.librdkafka.load(&self.addresses(), load, traffic, timing, self.servers.probe()).await;
        }
        self.topics += 1;
        let (topic, address) = (format!("compare-{}", self.topics), self.addresses());
        create(&self.programs, &address, &topic, self.partitions).await?;
        self.until_spread(&topic).await?;
        let measured = self.programs.load(&address, &topic, load, timing, self.servers.probe()).await;
        // Followers keep fetching idle partitions, which would slow down later rounds.
        self.programs.run(&[TOPIC_COMMAND, "--bootstrap-server", &address, "--delete", "--topic", &topic]).await?;
        measured
    }

    fn servers(&mut self) -> &mut Servers {
        &mut self.servers
    }
}

impl Kafka {
    async fn until_spread(&mut self, topic: &str) -> Result<(), Failure> {
        let (title, address) = (self.title(), self.addresses());
        let leaders = || librdkafka::leaders(address.clone(), topic.to_string());
        until_spread(&self.servers, title, self.partitions, leaders).await
    }
}

async fn create(programs: &Programs, servers: &str, topic: &str, partitions: u32) -> Result<(), Failure> {
    let partitions = partitions.to_string();
    let words = ["--bootstrap-server", servers, "--create", "--topic", topic, "--partitions", &partitions];
    programs.run(&[&[TOPIC_COMMAND][..], &words].concat()).await.map(|_| ())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_producers_summary_is_read() {
        let said = "1 records sent, 9.0 records/sec (0.1 MB/sec)\n\
                    300000 records sent, 24465.8 records/sec (2.33 MB/sec), 4909.54 ms avg latency, 10437.00 ms max latency, \
                    4118 ms 50th, 9936 ms 95th, 10382 ms 99th, 10432 ms 99.9th.\n";
        let latency = Latency { p50_ms: 4118.0, p99_ms: 10382.0, p999_ms: 10432.0 };
        assert_eq!(summary(said), Some((24465.8, latency)));
        assert_eq!(summary("org.apache.kafka.common.errors.TimeoutException"), None);
        let said =
            "2026-12-22 18:25:58:021, 2026-12-22 18:26:00:298, 286.2800, 125.7268, 3000182, 1317602.9864, 519, 1758, \
                    162.8442, 1706588.1684\n";
        assert_eq!(fetched(said), Some(1_706_588.168_4));
    }
}
