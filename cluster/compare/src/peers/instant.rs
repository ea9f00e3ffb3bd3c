//! The instant server's process: this program, started as something else.

use super::{until_ready, Peer, NODES};
use crate::by_key::{self, Store};
use crate::command_line::Options;
use crate::failure::Failure;
use crate::ground::{free_ports, local, Ground};
use crate::keys::{self, channel_to, Numbers, Puts};
use crate::lanes::Lane;
use crate::librdkafka::Clients;
use crate::load::{Load, Measured, Mode, Timing};
use crate::servers::Servers;
use async_trait::async_trait;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

const READY_TIMEOUT: Duration = Duration::from_secs(20);

/// Whose calls the client makes, in the rows where Balsa's and etcd's differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Calls {
    Balsa,
    Etcd,
}

#[derive(Debug)]
pub struct Instant {
    calls: Calls,
    program: PathBuf,
    connections: usize,
    partitions: u32,
    url: String,
    brokers: String,
    keys: Numbers,
    librdkafka: Clients,
    servers: Servers,
}

impl Instant {
    pub fn new(options: &Options, calls: Calls) -> Instant {
        Instant {
            calls,
            program: options.programs.own(),
            connections: options.connections as usize,
            partitions: options.partitions,
            url: String::new(),
            brokers: String::new(),
            keys: Numbers::default(),
            librdkafka: Clients::new(options),
            servers: Servers::default(),
        }
    }
}

#[async_trait]
impl Peer for Instant {
    fn key(&self) -> &'static str {
        match self.calls {
            Calls::Balsa => "instant",
            Calls::Etcd => "instant-etcd",
        }
    }

    fn title(&self) -> &'static str {
        self.key()
    }

    fn syncs(&self) -> bool {
        false
    }

    async fn start(&mut self, ground: &Ground) -> Result<(), Failure> {
        let log = ground.cluster(self.key())?.join("log");
        let addresses: Vec<String> = free_ports(1 + NODES)?.into_iter().map(|port| local(port).to_string()).collect();
        self.url = format!("http://{}", addresses[0]);
        self.brokers = addresses[1..].join(",");
        let mut server = Command::new(&self.program);
        server.args(["instant-server", "--grpc", &addresses[0], "--brokers", &self.brokers]);
        server.args(["--partitions", &self.partitions.to_string()]);
        self.servers.start(self.title(), log, server)?;
        until_ready(&self.servers, READY_TIMEOUT, || put_one(&self.url, &self.keys)).await
    }

    async fn load(&mut self, load: &Load, timing: Timing) -> Result<Measured, Failure> {
        let probe = self.servers.probe();
        match load.mode {
            Mode::Unary | Mode::Stream | Mode::Keys | Mode::Watched => {
                keys::load(&self.url, self.connections, &self.keys, load, timing, probe).await
            }
            Mode::Swap | Mode::Lookup => {
                let store = match self.calls {
                    Calls::Balsa => Store::Topic("instant".to_string()),
                    Calls::Etcd => Store::Etcd,
                };
                by_key::load(std::slice::from_ref(&self.url), store, self.connections, &self.keys, load, timing, probe)
                    .await
            }
            Mode::Librdkafka(traffic) => self.librdkafka.load(&self.brokers, load, traffic, timing, probe).await,
            Mode::Produced(_) | Mode::Consumed => Err(Failure::of(self.key(), "Kafka's Java tools are not served")),
        }
    }

    fn servers(&mut self) -> &mut Servers {
        &mut self.servers
    }
}

async fn put_one(url: &str, keys: &Numbers) -> Result<(), Failure> {
    Puts::new(channel_to(url)?, keys, &Load::single()).append().await
}
