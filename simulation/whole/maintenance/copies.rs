//! Takes an image of a joining machine at any time before it is assigned a node id, and starts other machines from that
//! image.
//!
//! One of them must become a node, and the observer checks that no two become the same node. A directory that already
//! has its id is never copied, because the copy would be indistinguishable from the original.

use super::super::machine::{client_address, DATA_DIR};
use super::cluster::{said, Cluster, SPARES};
use super::Judged;
use crate::rule;
use balsa::client::NodeState;
use balsa::common::level::Level;
use balsa::storage::disk::sim::SimDisk;
use rand::Rng;
use std::path::Path;

pub async fn play(cluster: &mut Cluster) -> Judged {
    cluster.found(Level::NEWEST).await?;
    cluster.make_topic("spread", 2, 1).await?;
    let original = *SPARES.start();
    let image = take_image(cluster, original).await;
    if cluster.rng.gen_bool(0.6) {
        cluster.crash(original);
    }
    for copy in original + 1..=cluster.rng.gen_range(original + 1..=*SPARES.end()) {
        cluster.start_joining(copy, image.fork().restart());
        let longest_ms = if cluster.rng.gen_bool(0.7) { 30 } else { 1_000 };
        cluster.pause(0..longest_ms).await;
    }
    cluster.start(original);
    cluster.pause(3_000..4_000).await;

    let addresses: Vec<String> = SPARES.map(|spare| client_address(cluster.machine(spare).id).to_string()).collect();
    let has_joined = async || {
        let nodes = said(cluster.client.layout().await)?.nodes;
        let is_up = nodes.iter().any(|node| addresses.contains(&node.address) && node.state == NodeState::Up);
        is_up.then_some(()).ok_or_else(|| format!("{nodes:?}"))
    };
    cluster.until(rule::LIVENESS, "one of the copies of a directory joins", has_joined).await?;
    cluster.stage.hit("maintenance.copies-started");
    Ok(())
}

/// Lets a machine begin to join, and copies its disk a moment later.
async fn take_image(cluster: &mut Cluster, spare: u32) -> SimDisk {
    let mut image = SimDisk::new();
    cluster.start_joining(spare, SimDisk::new());
    for _ in 0..cluster.rng.gen_range(1..60) {
        cluster.pause(1..4).await;
        let disk = cluster.machine(spare).disk();
        let identity = disk.content(&Path::new(DATA_DIR).join("IDENTITY")).unwrap_or_default();
        if String::from_utf8_lossy(&identity).contains("\njoined ") {
            break;
        }
        image = disk.fork();
    }
    image
}
