//! A real etcd.

use crate::support::{free_address, tools, wait_for, Scratch};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// A real etcd of one node, which ends with this.
pub struct Etcd {
    pub client: SocketAddr,
    process: Child,
    _scratch: Scratch,
}

impl Etcd {
    pub fn start(name: &str) -> Etcd {
        Etcd::start_on(name, None)
    }

    /// One that goes on with data that is there.
    pub fn start_on(name: &str, data: Option<&Path>) -> Etcd {
        let (program, scratch) = (tools::etcd().join("etcd"), Scratch::new(name));
        let (client, peer) = (free_address(), free_address());
        let [client_url, peer_url] = [client, peer].map(|address| format!("http://{address}"));
        let process = Command::new(program)
            .args(["--name", "real", "--log-level", "error", "--data-dir"])
            .arg(data.map_or(scratch.0.join("data"), Path::to_path_buf))
            .args(["--listen-client-urls", &client_url, "--advertise-client-urls", &client_url])
            .args(["--listen-peer-urls", &peer_url, "--initial-advertise-peer-urls", &peer_url])
            .args(["--initial-cluster", &format!("real={peer_url}")])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("etcd starts");
        wait_for("etcd to listen", || TcpStream::connect(client).ok());
        Etcd { client, process, _scratch: scratch }
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
