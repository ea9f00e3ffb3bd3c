//! etcd: puts of new keys, transactions of as many puts as a batch has records, compare-and-swap and gets.
//!
//! Durable as it comes: its write-ahead log is synced before an entry is acknowledged. All connections go to the
//! leader, which saves etcd the forwarding.

use super::{until_ready, version_of, Peer, NODES};
use crate::by_key::{self, Store};
use crate::command_line::Options;
use crate::failure::Failure;
use crate::ground::{find_program, free_ports, Ground};
use crate::keys::{self, channel_to, leader_of, Numbers};
use crate::lanes::Lane;
use crate::load::{Load, Measured, Mode, Timing};
use crate::servers::Servers;
use async_trait::async_trait;
use std::path::PathBuf;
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
            clients: Vec::new(),
            keys: Numbers::default(),
            channels: Vec::new(),
            servers: Servers::default(),
        }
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
        let dir = ground.cluster(self.key())?;
        let ports = free_ports(2 * NODES)?;
        let urls: Vec<String> = ports.iter().map(|port| format!("http://127.0.0.1:{port}")).collect();
        let (clients, peers) = urls.split_at(NODES);
        let members: Vec<String> = peers.iter().enumerate().map(|(at, url)| format!("n{at}={url}")).collect();
        for at in 0..NODES {
            let mut node = Command::new(&self.program);
            node.args(["--name", &format!("n{at}"), "--data-dir"]).arg(dir.join(format!("n{at}")));
            node.args(["--listen-client-urls", &clients[at], "--advertise-client-urls", &clients[at]]);
            node.args(["--listen-peer-urls", &peers[at], "--initial-advertise-peer-urls", &peers[at]]);
            node.args(["--initial-cluster", &members.join(","), "--initial-cluster-state", "new"]);
            node.args(["--max-txn-ops", TXN_OPS_MAX, "--quota-backend-bytes", QUOTA_BYTES]);
            node.args(["--logger", "zap", "--log-level", "warn"]);
            self.servers.start(&format!("etcd {}", at + 1), dir.join(format!("n{at}.log")), &mut node)?;
        }
        self.clients = clients.to_vec();
        self.channels = self.clients.iter().map(|url| channel_to(url)).collect::<Result<_, _>>()?;
        let channels = &self.channels;
        until_ready(&mut self.servers, READY_TIMEOUT, || leader_of(channels)).await?;
        Ok(())
    }

    async fn load(&mut self, load: &Load, timing: Timing) -> Result<Measured, Failure> {
        let url = &self.clients[leader_of(&self.channels).await?];
        let probe = self.servers.probe();
        match load.mode {
            Mode::Swap | Mode::Lookup => {
                let urls = if self.all_nodes { &self.clients[..] } else { std::slice::from_ref(url) };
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
