//! The bound's three processes: this program, started as something else.

use super::{until_ready, Peer};
use crate::bound::client;
use crate::command_line::Options;
use crate::failure::Failure;
use crate::ground::{free_ports, local, Ground};
use crate::load::{Load, Measured, Timing};
use crate::servers::Servers;
use async_trait::async_trait;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const READY_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug)]
pub struct Bound {
    program: PathBuf,
    connections: usize,
    partitions: u32,
    first: SocketAddr,
    servers: Servers,
}

impl Bound {
    pub fn new(options: &Options) -> Bound {
        let (connections, partitions) = (options.connections as usize, options.partitions);
        Bound { program: options.programs.own(), connections, partitions, first: local(0), servers: Servers::default() }
    }
}

#[async_trait]
impl Peer for Bound {
    fn key(&self) -> &'static str {
        "bound"
    }

    fn title(&self) -> &'static str {
        "the bound"
    }

    async fn start(&mut self, ground: &Ground) -> Result<(), Failure> {
        let dir = ground.cluster(self.key())?;
        let addresses: Vec<SocketAddr> = free_ports(3)?.into_iter().map(local).collect();
        for (number, address) in addresses.iter().enumerate() {
            let mut node = Command::new(&self.program);
            node.args(["bound-node", "--listen", &address.to_string(), "--file"]);
            node.arg(dir.join(format!("node{}", number + 1)));
            node.args(["--partitions", &self.partitions.to_string()]);
            if number == 0 {
                node.args(["--followers", &addresses[1].to_string(), &addresses[2].to_string()]);
            }
            let name = format!("{}, node {}", self.title(), number + 1);
            self.servers.start(&name, dir.join(format!("node{}.log", number + 1)), node)?;
        }
        self.first = addresses[0];
        let first = self.first;
        until_ready(&self.servers, READY_TIMEOUT, || append_one(first)).await
    }

    async fn load(&mut self, load: &Load, timing: Timing) -> Result<Measured, Failure> {
        client::drive(self.first, load, self.connections, timing, self.servers.probe()).await
    }

    fn servers(&mut self) -> &mut Servers {
        &mut self.servers
    }
}

async fn append_one(first: SocketAddr) -> Result<(), Failure> {
    let failed = |error| Failure::of("the bound", error);
    let mut node = TcpStream::connect(first).await.map_err(failed)?;
    node.write_all(&[1, 0, 0, 0, b'a']).await.map_err(failed)?;
    node.read_u32_le().await.map_err(failed)?;
    Ok(())
}
