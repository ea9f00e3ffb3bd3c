//! Nodes inside this process, because their clocks are set.

use crate::support::free_address;
use balsa::common::clock::Clock;
use balsa::common::level::Level;
use balsa::common::telemetry::silent_logger;
use balsa::node::config::{ConfigFile, ListenSection, NodeConfig, NodeSection};
use balsa::node::{self, NodeError, Sizes, World};
use balsa::storage::disk::real::RealDisk;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// A node that runs until it is stopped.
pub struct Running {
    stop: oneshot::Sender<()>,
    ended: JoinHandle<Result<(), NodeError>>,
}

impl Running {
    pub async fn stop(self) {
        drop(self.stop);
        self.ended.await.expect("it does not panic").expect("it stops cleanly");
    }
}

/// The three nodes, at other addresses than when their data was stored: whatever listens there now stays alone.
pub fn sections() -> Vec<NodeSection> {
    let address = || free_address().to_string();
    (1..=3).map(|id| NodeSection { id, client: address(), peer: address() }).collect()
}

/// Starts one of `nodes`, whose data lies in `dir` under its id.
pub fn start(clock: Clock, dir: &Path, node: &NodeSection, nodes: &[NodeSection]) -> Running {
    let file = ConfigFile {
        node_id: Some(node.id),
        data_dir: dir.join(node.id.to_string()).display().to_string(),
        listen: ListenSection { client: node.client.clone(), peer: node.peer.clone() },
        nodes: nodes.to_vec(),
        ..ConfigFile::default()
    };
    let text = file.to_toml().expect("plain data");
    let config = NodeConfig::from_toml(&text, &dir.join("balsa.toml")).expect("a sound configuration");
    let disk = Arc::new(RealDisk::new().expect("threads"));
    let (seed, sizes) = ([node.id as u8; 32], Sizes::default());
    let stores = Some(super::bucket::below(dir.with_file_name("store")));
    let world =
        World { disk, stores, clock, seed, observer: None, sizes, level: Level::NEWEST, loops: 1, manual: None };
    let (stop, stopped) = oneshot::channel::<()>();
    let shutdown = async move { drop(stopped.await) };
    Running { stop, ended: tokio::spawn(node::run(config, world, silent_logger(), shutdown)) }
}
