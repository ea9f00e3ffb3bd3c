//! What the tests of real processes share: clusters of them, signals, waiting for conditions, and the outputs of
//! commands, rejections and journals.

#![allow(dead_code, unused_imports)] // each test binary uses a part of it

mod admission;
pub mod archive;
pub mod bench;
pub mod http;
pub mod large_keys;
pub mod metrics;
pub mod numbers;
pub mod ports;
pub mod raw;
pub mod reference;
pub mod secure;
pub mod seeds;
pub mod small_disk;
pub mod stream;
pub mod tools;
pub mod trace;
mod users;
pub mod weblog;

pub use admission::{admit, admit_heavy, Admission};
use balsa::client::{Client, ClientOptions};
use balsa::common::wire;
use balsa::storage::journal::newest_dir;
pub use ports::{free_address, free_ports};
use prost::Message;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::LazyLock;
use std::time::{Duration, Instant};
use tonic::Status;

/// The first and the longest pause between two checks of a condition. Many checks start a process, and would otherwise take
/// the processor from the nodes that they wait for.
const POLL: Duration = Duration::from_millis(20);
const POLL_MAX: Duration = Duration::from_millis(250);
/// How long anything in these tests may take before it counts as hung.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// The election timeout of test clusters, so that a busy machine deposes no leader. First elections, and those after a
/// node was killed or stopped, do not wait for it.
pub const ELECTION_TICKS: u32 = 30;
/// The setting for production's election timeout, for tests that freeze a leader or wait for a lost majority.
pub const FAST_ELECTIONS: &str = "election_ticks = 8";

pub const BALSA: &str = env!("CARGO_BIN_EXE_balsa");

/// A directory of its own, removed at the end unless the test failed.
pub struct Scratch(pub PathBuf);

impl Scratch {
    /// In `BALSA_TEST_DIR`, or else in memory if there is enough. A test that is about the disk ends its name with `-on-disk`.
    pub fn new(name: &str) -> Scratch {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let chosen = std::env::var_os("BALSA_TEST_DIR").map(PathBuf::from).or_else(in_memory);
        let parent = chosen.filter(|_| !name.ends_with("-on-disk")).unwrap_or_else(std::env::temp_dir);
        let dir = parent.join(format!("balsa-{name}-{}-{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed)));
        let _ = fs::remove_dir_all(&dir);
        fs::create_dir_all(&dir).expect("a directory for the test");
        Scratch(dir)
    }
}

/// The tests write dozens of gigabytes, and a shared disk stalls for seconds under that.
fn in_memory() -> Option<PathBuf> {
    const FOLDER: &str = "/dev/shm";
    static IS_FIT: LazyLock<bool> = LazyLock::new(|| {
        rustix::fs::statvfs(FOLDER).is_ok_and(|it| {
            it.f_bavail * it.f_frsize >= 4 << 30 && !it.f_flag.contains(rustix::fs::StatVfsMountFlags::NOEXEC)
        })
    });
    IS_FIT.then(|| FOLDER.into())
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("what the test left is in {}", self.0.display());
        } else {
            let _ = fs::remove_dir_all(&self.0);
        }
    }
}

/// Waits until `condition` returns something; panics with what it last said after `TIMEOUT`.
pub fn wait_for<T>(what: &str, condition: impl FnMut() -> Option<T>) -> T {
    wait_up_to(TIMEOUT, what, condition)
}

/// The same with another timeout.
pub fn wait_up_to<T>(timeout: Duration, what: &str, mut condition: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(value) = condition() {
            return value;
        }
        assert!(began.elapsed() < timeout, "waited {timeout:?} for {what}");
        std::thread::sleep((began.elapsed() / 4).clamp(POLL, POLL_MAX));
    }
}

/// The same for a condition that has to be awaited.
pub async fn wait_until<T, F: std::future::Future<Output = Option<T>>>(
    what: &str,
    mut condition: impl FnMut() -> F,
) -> T {
    let began = Instant::now();
    loop {
        if let Some(value) = condition().await {
            return value;
        }
        assert!(began.elapsed() < TIMEOUT, "waited {TIMEOUT:?} for {what}");
        tokio::time::sleep((began.elapsed() / 4).clamp(POLL, POLL_MAX)).await;
    }
}

#[derive(Clone, Copy, Debug)]
pub enum Signal {
    Kill,
    Stop,
    Continue,
    Interrupt,
    Terminate,
}

/// Sends a signal; a process that is gone is fine.
pub fn send_signal(pid: u32, signal: Signal) {
    use rustix::process::{kill_process, Pid, Signal as S};
    let signal = match signal {
        Signal::Kill => S::KILL,
        Signal::Stop => S::STOP,
        Signal::Continue => S::CONT,
        Signal::Interrupt => S::INT,
        Signal::Terminate => S::TERM,
    };
    let pid = Pid::from_raw(pid as i32).expect("a process id");
    let _ = kill_process(pid, signal);
}

/// One node of a cluster of real processes.
pub struct Node {
    pub id: u32,
    pub client: SocketAddr,
    pub peer: SocketAddr,
    pub dir: PathBuf,
    pub config: PathBuf,
    pub log: PathBuf,
    pub program: String,
    /// Words before the command that starts it: a tracer and its options. The process must stay our child.
    pub wrapped_in: Vec<String>,
    /// Words behind that command.
    pub options: Vec<String>,
    /// The `--threads` of its next starts, in rotation.
    threads: Vec<u32>,
    child: Option<Child>,
}

impl Node {
    pub fn start(&mut self) {
        assert!(self.child.is_none(), "node {} runs already", self.id);
        let log = File::options().append(true).create(true).open(&self.log).expect("the node's log");
        let threads = self.next_threads();
        let words = self.wrapped_in.iter().map(String::as_str).chain([&self.program, "start", "--config"]);
        let words: Vec<&str> = words.collect();
        let child = Command::new(words[0])
            .args(&words[1..])
            .arg(&self.config)
            .args(&self.options)
            // Some wrappers clear the environment, which allows that too.
            .args((self.program == BALSA).then_some("--allow-volatile-data-dir"))
            .args(threads.map(|threads| format!("--threads={threads}")))
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("the node's log twice"))
            .stderr(log)
            .spawn()
            .expect("the node starts");
        self.child = Some(child);
    }

    /// The previous release, and nodes under a tracer or a resource limit keep the default.
    fn next_threads(&mut self) -> Option<String> {
        let is_set = self.options.iter().any(|option| option == "--threads");
        if is_set || self.program != BALSA || !self.wrapped_in.is_empty() {
            return None;
        }
        let own = self.threads.first().map(u32::to_string);
        if own.is_some() {
            self.threads.rotate_left(1);
        }
        std::env::var("BALSA_TEST_THREADS").ok().or(own)
    }

    pub fn pid(&self) -> u32 {
        self.child.as_ref().expect("the node runs").id()
    }

    pub fn runs(&mut self) -> bool {
        self.child.as_mut().is_some_and(|child| child.try_wait().expect("the node's state").is_none())
    }

    pub fn signal(&self, signal: Signal) {
        send_signal(self.pid(), signal);
    }

    /// kill -9, and waits until the process is gone.
    pub fn kill(&mut self) {
        self.signal(Signal::Kill);
        self.wait();
    }

    /// SIGTERM, and waits until the process has ended by itself.
    pub fn stop(&mut self) -> ExitStatus {
        self.signal(Signal::Terminate);
        self.wait()
    }

    /// Waits for the end of the process.
    pub fn wait(&mut self) -> ExitStatus {
        let mut child = self.child.take().expect("the node runs");
        wait_for("the node's end", || child.try_wait().expect("the node's state"))
    }

    /// Starts the process, which must refuse to run. Returns its exit code and its output.
    pub fn refuses_to_start(&mut self) -> (i32, String) {
        let before = self.logged().len();
        self.start();
        let status = self.wait();
        (status.code().expect("it ends by itself"), self.logged()[before..].to_string())
    }

    /// Resident memory of the process, in bytes.
    pub fn resident_bytes(&self) -> u64 {
        self.memory("RssAnon:")
    }

    /// The most that it ever was, without the mapped program: an unoptimised one is large, and grows with each feature.
    pub fn resident_bytes_peak(&self) -> u64 {
        self.memory("VmHWM:").saturating_sub(self.memory("RssFile:"))
    }

    fn memory(&self, which: &str) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid())).expect("the process's status");
        let line = status.lines().find(|line| line.starts_with(which)).expect("its memory");
        let kib = line.split_whitespace().nth(1).and_then(|number| number.parse::<u64>().ok());
        kib.expect("a number") << 10
    }

    pub fn logged(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }
}

/// A cluster of real processes on this machine.
pub struct Cluster {
    pub nodes: Vec<Node>,
    pub scratch: Scratch,
    /// The lines of the settings that nodes which join must share.
    timing: String,
    admissions: Vec<Admission>,
}

impl Cluster {
    /// Lays out a cluster of `count` nodes without starting any. Blocks until the test is [admitted](admit).
    pub fn laid_out(name: &str, count: u32) -> Cluster {
        Cluster::laid_out_with(name, count, "")
    }

    /// The same with more lines in each configuration, such as `segment_bytes = 4194304`.
    pub fn laid_out_with(name: &str, count: u32, settings: &str) -> Cluster {
        let admissions = vec![admit(count)];
        let settings = match settings.contains("election_ticks") {
            true => settings.to_owned(),
            false => format!("{settings}\n\nelection_ticks = {ELECTION_TICKS}"),
        };
        let is_timing = |line: &&str| line.starts_with("tick_ms") || line.starts_with("election_ticks");
        let timing = settings.lines().filter(is_timing).collect::<Vec<_>>().join("\n");
        let scratch = Scratch::new(name);
        let addresses: Vec<(SocketAddr, SocketAddr)> = (0..count).map(|_| (free_address(), free_address())).collect();
        let nodes = (1..=count)
            .zip(&addresses)
            .map(|(id, (client, peer))| {
                let config = scratch.0.join(format!("node{id}.toml"));
                let dir = scratch.0.join(format!("node{id}"));
                let text = format!("{settings}\n{}", config_text(id, &dir, &addresses));
                fs::write(&config, text).expect("the node's configuration");
                let log = scratch.0.join(format!("node{id}.log"));
                let (program, wrapped_in, options) = (BALSA.to_owned(), Vec::new(), Vec::new());
                Node {
                    id,
                    client: *client,
                    peer: *peer,
                    dir,
                    config,
                    log,
                    program,
                    wrapped_in,
                    options,
                    threads: Vec::new(),
                    child: None,
                }
            })
            .collect();
        Cluster { nodes, scratch, timing, admissions }
    }

    /// Node 2 will start with four event loops and the others with one. Each restart switches a node's count.
    pub fn mix_loops(&mut self) {
        for node in &mut self.nodes {
            node.threads = if node.id == 2 { vec![8, 1] } else { vec![1, 8] };
        }
    }

    /// Starts a cluster of `count` nodes and waits until it answers.
    pub async fn start(name: &str, count: u32) -> Cluster {
        Cluster::start_with(name, count, "").await
    }

    /// The same with more lines in each configuration.
    pub async fn start_with(name: &str, count: u32, settings: &str) -> Cluster {
        let mut cluster = Cluster::laid_out_with(name, count, settings);
        cluster.nodes.iter_mut().for_each(Node::start);
        cluster.wait_until_up().await;
        // A node that stops before it has recorded who can decide without it cannot rebuild itself.
        let names_others =
            |node: &Node| fs::read_to_string(node.dir.join("IDENTITY")).is_ok_and(|text| text.contains("\nother "));
        let have_all = || async { (count < 3 || cluster.nodes.iter().all(names_others)).then_some(()) };
        wait_until("the nodes to record each other", have_all).await;
        cluster
    }

    /// Lays out one more node, which joins the cluster when it is started. It will be given this number.
    pub fn lay_out_joining(&mut self, id: u32) -> &mut Node {
        self.admissions.push(admit(1));
        let (client, peer) = (free_address(), free_address());
        let [config, dir, log] = ["toml", "dir", "log"].map(|what| self.scratch.0.join(format!("joined{id}.{what}")));
        let listen = format!("[listen]\nclient = \"{client}\"\npeer = \"{peer}\"\n");
        let text = format!("data_dir = {dir:?}\njoin = {:?}\n{}\n\n{listen}", self.servers(), self.timing);
        fs::write(&config, text).expect("the node's configuration");
        let (program, wrapped_in, options) = (BALSA.to_owned(), Vec::new(), Vec::new());
        self.nodes.push(Node {
            id,
            client,
            peer,
            dir,
            config,
            log,
            program,
            wrapped_in,
            options,
            threads: Vec::new(),
            child: None,
        });
        self.nodes.last_mut().expect("it was just added")
    }

    /// Whether all nodes are seen up, and nothing is wrong with any.
    pub async fn is_well(&self) -> bool {
        let Ok(status) = self.client().status(false).await else { return false };
        let up = status.nodes.iter().filter(|node| node.state == balsa::client::NodeState::Up).count();
        up == self.nodes.len() && status.problems.is_empty()
    }

    /// Waits until all nodes are seen up, and each serves.
    pub async fn wait_until_up(&self) {
        wait_until("all nodes to be up", || async { self.is_well().await.then_some(()) }).await;
        // One that still reads what it has stored is linked with the others already.
        self.wait_until_serving().await;
    }

    /// Waits until each node serves, whatever is wrong with it.
    pub async fn wait_until_serving(&self) {
        for node in 0..self.nodes.len() {
            let client = self.client_of(node);
            wait_until("each node to serve", || async { client.status(true).await.ok() }).await;
        }
    }

    pub fn servers(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.client.to_string()).collect()
    }

    pub fn client(&self) -> Client {
        Client::connect(self.servers(), ClientOptions::default()).expect("a client")
    }

    /// A client that knows one node only.
    pub fn client_of(&self, node: usize) -> Client {
        Client::connect(vec![self.nodes[node].client.to_string()], ClientOptions::default()).expect("a client")
    }

    /// Which node leads a partition: its place in `nodes`.
    pub async fn leader_of(&self, topic: &str, partition: u32) -> usize {
        let client = self.client();
        let leader = wait_until("a leader", || async {
            let topic = client.describe_topic(topic).await.ok()?;
            Some(topic.partitions.get(partition as usize)?.leader.as_ref()?.node)
        })
        .await;
        let leader = leader.0;
        self.nodes.iter().position(|node| node.id == leader).expect("the leader is one of ours")
    }

    /// Panics if a node of this cluster ever did.
    pub fn nobody_panicked(&self) {
        for node in &self.nodes {
            let log = node.logged();
            assert!(!log.contains("panicked"), "node {} panicked:\n{log}", node.id);
        }
    }

    /// Runs the command line against this cluster.
    pub fn balsa(&self, arguments: &[&str]) -> Output {
        balsa_with(&self.servers().join(","), arguments, b"")
    }

    /// Runs the command line against this cluster with something on standard input.
    pub fn balsa_fed(&self, arguments: &[&str], input: &[u8]) -> Output {
        balsa_with(&self.servers().join(","), arguments, input)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            if let Some(mut child) = node.child.take() {
                send_signal(child.id(), Signal::Continue);
                let _ = child.kill();
                let _ = child.wait();
            }
            if std::thread::panicking() {
                let log = node.logged();
                let tail: Vec<&str> = log.lines().rev().take(15).collect();
                eprintln!("--- node {}, last lines of its log", node.id);
                tail.iter().rev().for_each(|line| eprintln!("{line}"));
            }
        }
    }
}

/// The configuration of one node of a cluster at these addresses.
pub fn config_text(id: u32, dir: &Path, addresses: &[(SocketAddr, SocketAddr)]) -> String {
    let (client, peer) = addresses[id as usize - 1];
    let mut text =
        format!("node_id = {id}\ndata_dir = {dir:?}\n\n[listen]\nclient = \"{client}\"\npeer = \"{peer}\"\n");
    for (number, (client, peer)) in (1..).zip(addresses) {
        text.push_str(&format!("\n[[nodes]]\nid = {number}\nclient = \"{client}\"\npeer = \"{peer}\"\n"));
    }
    text
}

/// Runs the command line with these servers.
pub fn balsa_with(servers: &str, arguments: &[&str], input: &[u8]) -> Output {
    use std::io::Write;
    let mut child = Command::new(BALSA)
        .args(arguments)
        .env("BALSA_SERVERS", servers)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the command runs");
    let mut stdin = child.stdin.take().expect("its input");
    let input = input.to_vec();
    let feeding = std::thread::spawn(move || {
        // A command that does not read its input is fine.
        let _ = stdin.write_all(&input);
    });
    let output = child.wait_with_output().expect("the command ends");
    feeding.join().expect("the input was offered");
    output
}

/// Runs a command that must succeed. Blanks part the words of `line`.
pub fn run(cluster: &Cluster, line: &str, input: &str) {
    expect(&cluster.balsa_fed(&line.split(' ').collect::<Vec<_>>(), input.as_bytes()), 0, &[]);
}

/// A path below the repository's root.
pub fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

/// What a command said on standard error.
pub fn said(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// What a command printed on standard output.
pub fn printed(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Checks a command's exit code, and that its standard error holds `parts`. Returns the standard error.
pub fn expect(output: &Output, code: i32, parts: &[&str]) -> String {
    let text = said(output);
    assert_eq!(output.status.code(), Some(code), "{text}");
    for part in parts {
        assert!(text.contains(part), "{part:?} is not said: {text}");
    }
    assert!(!text.contains("panicked"), "{text}");
    text
}

/// What a command printed as JSON, line by line.
pub fn json_lines(output: &Output) -> Vec<serde_json::Value> {
    let lines = printed(output);
    lines.lines().map(|line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"))).collect()
}

/// What `balsa inspect journal` or `segment` says of a path, as JSON.
pub fn inspect(what: &str, path: &Path) -> Output {
    balsa_with("", &["inspect", what, &path.display().to_string(), "-o", "json"], b"")
}

/// Where the journal is in a node's directory: one that began anew may have that of the life before as well.
pub fn journal_dir(dir: &Path) -> PathBuf {
    let names: Vec<PathBuf> = fs::read_dir(dir).expect("a directory").flatten().map(|entry| entry.path()).collect();
    newest_dir(&names).cloned().unwrap_or_else(|| dir.join("journal"))
}

/// The journal files in use of a node's directory, each with the position where its group commits end.
pub fn journal_files(dir: &Path) -> Vec<(PathBuf, u64)> {
    let report = inspect("journal", &journal_dir(dir));
    let files = json_lines(&report).into_iter().filter(|line| line["what"] == "file" && line["in_use"] == true);
    let files =
        files.map(|line| (line["file"].as_str().expect("a name").into(), line["end"].as_u64().expect("an end")));
    let files: Vec<(PathBuf, u64)> = files.collect();
    assert!(!files.is_empty(), "{}", said(&report));
    files
}

/// What a rejection's details say; `None` if it has none, as a failure of the transport.
pub fn detail_of(status: &Status) -> Option<wire::ErrorDetail> {
    if status.details().is_empty() {
        return None;
    }
    let rpc = wire::RpcStatus::decode(status.details()).expect("the details are a google.rpc.Status");
    assert_eq!(rpc.code, status.code() as i32);
    let any = rpc.details.first().expect("with one detail");
    assert_eq!(any.type_url, "type.googleapis.com/balsa.v1.ErrorDetail");
    Some(wire::ErrorDetail::decode(&any.value[..]).expect("which is ours"))
}

/// The same of a rejection that must have details.
pub fn detail(status: &Status) -> wire::ErrorDetail {
    detail_of(status).expect("details")
}

/// Bytes that look random and are the same in every run.
pub fn noise(seed: u64, length: usize) -> Vec<u8> {
    let mut state = seed;
    let mut byte = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 56) as u8
    };
    (0..length).map(|_| byte()).collect()
}
