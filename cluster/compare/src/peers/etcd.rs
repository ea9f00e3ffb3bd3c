//! etcd: puts of new keys, transactions of as many puts as a batch has records, compare-and-swap and gets.
//!
//! Durable as it comes: its write-ahead log is synced before an entry is acknowledged. All connections go to the
//! leader, which saves etcd the forwarding.

use super::{until_ready, version_of, Cluster, Peer, Setup};
use crate::by_key::{self, Store};
use crate::child;
use crate::command_line::Options;
use crate::failure::Failure;
use crate::ground::{find_program, free_ports, Ground};
use crate::keys::{self, channel_to, leader_of, Numbers};
use crate::lanes::Lane;
use crate::load::{Load, Measured, Mode, Timing};
use crate::servers::Servers;
use async_trait::async_trait;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tonic::transport::Channel;

const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// Puts that a transaction may hold; etcd's default is 128.
const TXN_OPS_MAX: &str = "1024";
/// Bytes that etcd's database may have before it refuses writes; its default of 2 GiB would end a long comparison.
const QUOTA_BYTES: &str = "8589934592";

pub struct Etcd {
    given: Option<PathBuf>,
    program: PathBuf,
    connections: usize,
    all_nodes: bool,
    setup: Setup,
    dir: PathBuf,
    clients: Vec<String>,
    keys: Numbers,
    /// For single attempts, by node.
    channels: Vec<Channel>,
    servers: Servers,
}

impl Etcd {
    pub fn new(options: &Options) -> Etcd {
        Etcd {
            given: options.programs.etcd.clone(),
            program: PathBuf::new(),
            connections: options.connections as usize,
            all_nodes: options.all_nodes,
            setup: Setup::default(),
            dir: PathBuf::new(),
            clients: Vec::new(),
            keys: Numbers::default(),
            channels: Vec::new(),
            servers: Servers::default(),
        }
    }

    /// Starts the cluster, empty or with the keys of a file from `etcdctl snapshot save`.
    ///
    /// # Errors
    /// What its servers or `etcdutl` say.
    pub async fn start_from(&mut self, ground: &Ground, snapshot: Option<&Path>) -> Result<(), Failure> {
        self.dir = ground.cluster(self.key())?;
        let Setup { nodes, hosts, .. } = self.setup;
        let ports = free_ports(2 * nodes)?;
        let (clients, peers) = ports.split_at(nodes);
        self.clients = (0..nodes).map(|at| hosts.client(at, clients)).collect();
        let members = Vec::from_iter((0..nodes).map(|at| format!("n{at}={}", url(&hosts.peer(at, peers)))));
        for at in 0..nodes {
            let member = [
                format!("--name=n{at}"),
                format!("--data-dir={}", self.data(at).display()),
                format!("--initial-cluster={}", members.join(",")),
                format!("--initial-advertise-peer-urls={}", url(&hosts.peer(at, peers))),
            ];
            if let Some(snapshot) = snapshot {
                let mut restore = child::command(self.tool("etcdutl")?, "snapshot restore");
                child::output(restore.arg(snapshot).args(&member)).await?;
            }
            let mut node = Command::new(&self.program);
            node.args(member).args(["--initial-cluster-state", "new"]);
            node.args(["--listen-client-urls", &url(&hosts.listener(at, clients))]);
            node.args(["--advertise-client-urls", &url(&self.clients[at])]);
            node.args(["--listen-peer-urls", &url(&hosts.listener(at, peers))]);
            node.args(["--max-txn-ops", TXN_OPS_MAX, "--quota-backend-bytes", QUOTA_BYTES]);
            node.args(["--logger", "zap", "--log-level", "warn"]).args(&self.setup.arguments);
            self.servers.start(&format!("etcd {}", at + 1), self.dir.join(format!("n{at}.log")), node)?;
        }
        self.channels = self.clients.iter().map(|address| channel_to(&url(address))).collect::<Result<_, _>>()?;
        until_ready(&self.servers, READY_TIMEOUT, || leader_of(&self.channels)).await?;
        Ok(())
    }

    /// `etcdctl` or `etcdutl`, from the directory of etcd or else from PATH.
    ///
    /// # Errors
    /// `Absent`.
    pub fn tool(&self, name: &str) -> Result<PathBuf, Failure> {
        let beside = Some(self.program.with_file_name(name)).filter(|path| path.is_file());
        find_program(beside.as_deref(), name, "run tests/etcd/install, and name its etcd with --etcd")
    }

    /// A member's data directory.
    pub fn data(&self, at: usize) -> PathBuf {
        self.dir.join(format!("n{at}"))
    }
}

fn url(address: &str) -> String {
    format!("http://{address}")
}

impl Cluster for Etcd {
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
impl Peer for Etcd {
    fn key(&self) -> &'static str {
        "etcd"
    }

    fn title(&self) -> &'static str {
        "etcd"
    }

    fn elects(&self) -> bool {
        true
    }

    fn find(&mut self) -> Result<String, Failure> {
        self.program =
            find_program(self.given.as_deref(), "etcd", "apt-get install etcd-server, or name it with --etcd")?;
        Ok(version_of(Command::new(&self.program).arg("--version")))
    }

    async fn start(&mut self, ground: &Ground) -> Result<(), Failure> {
        self.start_from(ground, None).await
    }

    async fn load(&mut self, load: &Load, timing: Timing) -> Result<Measured, Failure> {
        let urls = Vec::from_iter(self.clients.iter().map(|address| url(address)));
        let url = &urls[leader_of(&self.channels).await?];
        let probe = self.servers.probe();
        match load.mode {
            Mode::Swap | Mode::Lookup => {
                let urls = if self.all_nodes { &urls[..] } else { std::slice::from_ref(url) };
                by_key::load(urls, Store::Etcd, self.connections, &self.keys, load, timing, probe).await
            }
            _ => keys::load(url, self.connections, &self.keys, load, timing, probe).await,
        }
    }

    async fn leader(&mut self) -> Result<usize, Failure> {
        leader_of(&self.channels).await
    }

    async fn attempt(&mut self, node: usize) -> Result<(), Failure> {
        keys::Puts::new(self.channels[node].clone(), &self.keys, &Load::single()).append().await
    }

    fn servers(&mut self) -> &mut Servers {
        &mut self.servers
    }

    fn stop(&mut self) {
        self.channels.clear();
        self.servers.stop();
    }
}
