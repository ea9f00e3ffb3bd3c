//! What nodes ask of each other beside Raft's messages, over real links on the loopback.

use super::nodes::{found, run_loops, until, Node, EVEN, GROUP, ON_DISK};
use super::records::append;
use crate::driver::forwarded::is_not_leader;
use crate::driver::ReadOutcome;
use balsa_common::ids::{Incarnation, NodeId, Offset};
use balsa_common::level::Level;
use balsa_common::results::CommandResult;
use balsa_common::telemetry::silent_logger;
use balsa_peers::{Events, ForwardError, PeerAddress, PeerIdentity, PeerServer, Peers, PeersOptions};
use balsa_storage::disk::sim::SimDisk;
use std::collections::BTreeMap;
use tonic::transport::server::TcpIncoming;

async fn linked() -> [Node; 2] {
    let ports = [(); 2].map(|()| TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap().with_nodelay(Some(true)));
    let known = |(node, port): (u8, &TcpIncoming)| {
        let (incarnation, address) = (Some(Incarnation([node; 16])), port.local_addr().unwrap().to_string());
        (NodeId(node.into()), PeerAddress { incarnation, address, level: Level::FIRST })
    };
    let peers: BTreeMap<_, _> = (1..).zip(&ports).map(known).collect();
    let start = async |number, port: TcpIncoming| {
        let links = async |me: PeerIdentity, events: Events| {
            let (address, log) = (port.local_addr().unwrap(), silent_logger());
            let server = PeerServer::start(address, None, log.clone(), |service, stopping| {
                tonic::transport::Server::builder().serve_with_incoming_shutdown(service, port, stopping)
            });
            let (address, peers) = (address.to_string(), peers.clone());
            Peers::start(
                server,
                PeersOptions { me, address, peers, seed: 0, timeout_factor: 1, sequences: Default::default(), log },
                events,
            )
        };
        Node::start_with(number, SimDisk::new(), ON_DISK, links, run_loops).await.unwrap()
    };
    let [one, two] = ports;
    [start(1, one).await, start(2, two).await]
}

#[tokio::test]
async fn a_command_that_another_node_passes_on_is_answered_with_its_result_or_its_refusal() {
    let [leader, other] = linked().await;
    found(&[&leader], GROUP).await;
    let forward = async |group| loop {
        match other.peers.forward(leader.id, group, append(0)).await {
            Err(ForwardError::NotSent(_) | ForwardError::Broken { .. }) => tokio::task::yield_now().await,
            answered => return answered,
        }
    };
    let applied = forward(GROUP).await.unwrap();
    let result = CommandResult::Appended { offset: Offset(applied.index - 3), count: 1 };
    assert_eq!((CommandResult::decode(&mut &applied.verdict[..]), applied.term), (Some(result), 2));
    assert!(is_not_leader(&forward(EVEN).await.unwrap_err()));
}

#[tokio::test]
async fn a_damaged_segment_is_mended_from_another_node() {
    let nodes = linked().await;
    found(&nodes.each_ref(), GROUP).await;
    until("forty records", async || {
        for node in &nodes {
            let _ = node.driver.propose(GROUP, None, append(0)).await;
        }
        nodes.iter().all(|node| node.view(GROUP).tail >= Offset(40))
    })
    .await;
    let node = &nodes[1];
    node.until_written(20).await;
    let file = node.files(".seg").remove(0);
    let content = node.disk.content(&file).unwrap();
    assert!(node.disk.flip(&file, content.windows(8).position(|bytes| bytes == b"record 0").unwrap() as u64, 1));
    let read = async || node.driver.read(GROUP, Offset(0), 1).await.unwrap();
    until("it can be read", async || matches!(read().await, ReadOutcome::Batches(_))).await;
    assert_eq!((node.disk.content(&file), node.status().await.healing.repaired), (Some(content), 1));
}
