//! Each client produces with every codec that it has, and consumes in a group of three, while nodes and consumers are
//! killed: every record that was acknowledged is consumed, and is in the log once.
//!
//! A client is a program in a folder of its own, which installs what it needs: `run SERVERS WORK produce TOPIC CODECS
//! COUNT` prints so many numbers for each codec, each once it is acknowledged, and `run SERVERS WORK consume TOPIC GROUP`
//! prints what it gets, until it is told to stop. `PORTS` names the first of ten ports that it may use. If `CA` names an
//! authority, it speaks TLS and logs in by SCRAM as `LOGIN` with `PASSWORD`. If `TOKEN_URL` is set, Java, librdkafka and
//! franz-go use those as client credentials for OAUTHBEARER. With `SLOW`, they produce 100 records a second.

use crate::support::{free_ports, in_repository, send_signal, tools, wait_for, Cluster, Node, Signal, FAST_ELECTIONS};
use balsa::client::NewTopic;
use std::collections::BTreeSet;
use std::fs::{read_to_string, File};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use tokio::sync::{Semaphore, SemaphorePermit};

const TOPIC: &str = "numbers";
/// Records for each codec.
const COUNT: usize = 2_000;
/// Clients at a time: each has a cluster of its own.
pub static TURNS: Semaphore = Semaphore::const_new(2);
const ALL_CODECS: &str = "none,gzip,snappy,lz4,zstd";

/// A program that runs, and what it has printed.
pub struct Running {
    pub child: Child,
    pub output: PathBuf,
}

impl Running {
    pub fn numbers(&self) -> BTreeSet<u64> {
        read_to_string(&self.output).unwrap_or_default().lines().filter_map(|line| line.parse().ok()).collect()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Where a program is installed.
pub fn work_of(name: &str) -> PathBuf {
    tools::folder(&format!("kafka/{name}"))
}

/// A client's program, and the nodes that it has to itself.
pub struct Client {
    program: PathBuf,
    pub work: PathBuf,
    pub cluster: Cluster,
    /// What it is told of the cluster.
    pub servers: String,
    started: u32,
    _turn: SemaphorePermit<'static>,
}

impl Client {
    /// The program below `tests/kafka`, which is installed under this name.
    pub async fn at(name: &str, program: &str) -> Client {
        Client::with(name, program, "create_topics = true").await
    }

    /// The same with nodes that are set up so.
    pub async fn with(name: &str, program: &str, settings: &str) -> Client {
        let work = work_of(name);
        let turn = TURNS.acquire().await.expect("it stays open");
        let program = in_repository("tests/kafka").join(program);
        let cluster = Cluster::start_with(&format!("kafka-{name}"), 3, &format!("{FAST_ELECTIONS}\n{settings}")).await;
        let servers = cluster.servers().join(",");
        Client { program, work, cluster, servers, started: 0, _turn: turn }
    }

    pub fn run(&mut self, words: &[&str]) -> Running {
        self.started += 1;
        let output = self.cluster.scratch.0.join(format!("{}-{}", words[0], self.started));
        let errors = File::options().create(true).append(true).open(output.with_extension("errors")).expect("a file");
        let child = Command::new(&self.program)
            .arg(&self.servers)
            .arg(&self.work)
            .args(words)
            .env("PORTS", free_ports(10).to_string())
            .stdin(Stdio::null())
            .stdout(File::create(&output).expect("a file"))
            .stderr(errors)
            .spawn()
            .expect("it starts");
        Running { child, output }
    }

    fn consumer(&mut self) -> Running {
        self.run(&["consume", TOPIC, "readers"])
    }

    fn node_at(&mut self, address: SocketAddr) -> &mut Node {
        self.cluster.nodes.iter_mut().find(|node| node.client == address).expect("one of the nodes")
    }

    /// Ends a node as a crash does, and has it come back once so many more numbers are acknowledged.
    fn crash(&mut self, node: SocketAddr, producer: &Running) {
        self.node_at(node).kill();
        let before = producer.numbers().len();
        wait_for("the others to go on", || (producer.numbers().len() > before + COUNT / 10).then_some(()));
        self.node_at(node).start();
    }
}

/// Who coordinates the group, as any node tells it: FindCoordinator, version 0.
fn coordinator(servers: &[SocketAddr]) -> SocketAddr {
    let request = b"\0\0\0\x13\0\x0a\0\0\0\0\0\x07\xff\xff\0\x07readers";
    wait_for("a coordinator", || {
        let mut connection = TcpStream::connect(servers.first()?).ok()?;
        connection.write_all(request).ok()?;
        let mut len = [0; 4];
        connection.read_exact(&mut len).ok()?;
        let mut answer = vec![0; u32::from_be_bytes(len) as usize];
        connection.read_exact(&mut answer).ok()?;
        let port = answer.last_chunk::<4>().map(|port| i32::from_be_bytes(*port))?;
        servers.iter().find(|server| i32::from(server.port()) == port).copied()
    })
}

async fn goes_through_all(name: &str, codecs: &str) {
    let mut client = Client::at(name, &format!("clients/{name}/run")).await;
    let new = NewTopic { partitions: Some(3), ..NewTopic::default() };
    client.cluster.client().create_topic(TOPIC, &new).await.expect("the topic is created");
    // Installs the client, and makes a topic with its first use.
    let lock = tools::lock(&client.work);
    let mut first = client.run(&["produce", "first-use", "none", "100"]);
    assert!(first.child.wait().expect("it ends").success(), "{name} does not even begin");
    assert_eq!(first.numbers().len(), 100);
    drop(lock);

    let mut consumers: Vec<Running> = (0..3).map(|_| client.consumer()).collect();
    let mut producer = client.run(&["produce", TOPIC, codecs, &COUNT.to_string()]);
    let whole = COUNT * codecs.split(',').count();
    wait_for("some numbers", || (producer.numbers().len() > whole / 10).then_some(()));
    let leader = client.cluster.leader_of(TOPIC, 0).await;
    let leader = client.cluster.nodes[leader].client;
    client.crash(leader, &producer);
    consumers[0].child.kill().expect("it runs");
    consumers.push(client.consumer());
    wait_for("half of the numbers", || (producer.numbers().len() > whole / 2).then_some(()));
    let servers: Vec<SocketAddr> = client.cluster.nodes.iter().map(|node| node.client).collect();
    let coordinator = coordinator(&servers);
    client.crash(coordinator, &producer);
    // kcat discards a record that arrives after SIGTERM, but commits its offset.
    send_signal(consumers[1].child.id(), if name == "kcat" { Signal::Kill } else { Signal::Terminate });

    let ended = wait_for("all numbers to be acknowledged", || producer.child.try_wait().expect("its state"));
    let acknowledged = producer.numbers();
    assert!(ended.success() && acknowledged.len() == whole, "{name}: {ended}, {} numbers", acknowledged.len());
    let consumed = || consumers.iter().flat_map(Running::numbers).collect::<BTreeSet<u64>>();
    wait_for("all numbers to be consumed", || acknowledged.is_subset(&consumed()).then_some(()));
    let read = client.cluster.balsa(&["read", TOPIC]);
    let stored = String::from_utf8(read.stdout).expect("numbers");
    let mut stored: Vec<u64> = stored.lines().map(|line| line.parse().expect("a number")).collect();
    stored.sort_unstable();
    assert!(stored.iter().copied().eq(acknowledged), "{name}: each is there once, {} are", stored.len());
    for consumer in &mut consumers[2..] {
        send_signal(consumer.child.id(), Signal::Terminate);
        wait_for("the consumer's end", || consumer.child.try_wait().expect("its state"));
    }
    client.cluster.nobody_panicked();
    println!("{name}: ok");
}

macro_rules! clients {
    ($($test:ident: $name:literal, $codecs:expr;)*) => { $(
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        #[ignore = "needs the client's language; run: cargo test --test outside -- --ignored"]
        async fn $test() {
            goes_through_all($name, $codecs).await;
        }
    )* };
}

clients! {
    javas_own_client_loses_and_doubles_nothing: "java", ALL_CODECS;
    kcat_loses_and_doubles_nothing: "kcat", ALL_CODECS;
    confluents_for_python_loses_and_doubles_nothing: "python-confluent", ALL_CODECS;
    kafka_python_loses_and_doubles_nothing: "python-kafka", ALL_CODECS;
    aiokafka_loses_and_doubles_nothing: "python-aiokafka", ALL_CODECS;
    kafkajs_loses_and_doubles_nothing: "node", "none,gzip";
    franz_go_loses_and_doubles_nothing: "go-franz", ALL_CODECS;
    sarama_loses_and_doubles_nothing: "go-sarama", ALL_CODECS;
}
