//! The simulated server. gRPC does not use TCP there, so gRPC and Kafka have separate listeners, and there is no HTTP.

use super::{relay, Protocols, Role};
use balsa_budget::Port;
use balsa_common::ids::NodeId;
use balsa_kafka::Kafka;
use balsa_net::relay::SIMULATED_PORTS_FROM;
use balsa_server::arrival::simulated::proof_of;
use balsa_server::arrival::{Arrival, Proof};
use balsa_server::hop::Hop;
use balsa_server::rpc::Entrance;
use futures::future::join_all;
use madsim::net::{Endpoint, Receiver, Sender};
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use tonic::transport::Server;

/// Each needs a port.
const RELAYED_NODES: RangeInclusive<u16> = 1..=8;

pub(super) type Socket = SocketAddr;

/// The simulation binds an address when it serves it.
pub(super) async fn bind(address: SocketAddr) -> io::Result<(SocketAddr, SocketAddr)> {
    Ok((address, address))
}

pub(super) fn reserve(address: SocketAddr) -> io::Result<SocketAddr> {
    Ok(address)
}

pub(super) fn listen(address: SocketAddr) -> io::Result<SocketAddr> {
    Ok(address)
}

/// Simulated nodes register their named listeners and open them, but no client uses one.
pub(super) async fn serve(
    address: SocketAddr,
    Protocols { entrance, etcd, kafka, .. }: Protocols,
    role: Role,
    stopping: impl Future<Output = ()>,
) -> Result<(), tonic::transport::Error> {
    let (port, links) = match role {
        Role::Clients(None) => (Port::Clients, None),
        Role::Clients(Some(_named)) => {
            stopping.await;
            return Ok(());
        }
        Role::Nodes(links) => (Port::Nodes, Some(links)),
    };
    let routes = etcd.routes(&entrance, port, crate::native_routes(&entrance, port, Server::builder()));
    tokio::select! {
        biased;
        ended = routes.add_optional_service(links).serve(address) => ended,
        () = serve_kafka(address, port, kafka) => Ok(()),
        () = stopping => Ok(()),
        _ = join_all(RELAYED_NODES.map(|node| serve_relay(address, node, &entrance))), if port == Port::Nodes => Ok(()),
    }
}

/// Relays Kafka's bytes and gRPC's values to one node.
async fn serve_relay(mut address: SocketAddr, node: u16, entrance: &Entrance) {
    address.set_port(SIMULATED_PORTS_FROM + node);
    let node = NodeId(node.into());
    let kafka = tokio::net::TcpListener::bind(address).await.expect("nobody else is there");
    let grpc = Endpoint::bind(address).await.expect("nobody else is there");
    let bytes = async {
        while let Ok((caller, _)) = kafka.accept().await {
            let entrance = entrance.clone();
            tokio::spawn(async move { relay::serve(&entrance, node, caller).await });
        }
    };
    let values = async {
        while let Ok((responses, requests, _)) = grpc.accept1().await {
            let Some(hop) = relay::hop_to(entrance, node) else { continue };
            tokio::spawn(async move { hop.while_reached(relay_values(&hop, requests, responses)).await });
        }
    };
    futures::join!(bytes, values);
}

async fn relay_values(hop: &Hop, requests: Receiver, responses: Sender) -> Option<()> {
    async fn copy(mut from: Receiver, to: Sender) -> io::Result<()> {
        loop {
            to.send(from.recv().await?).await?;
        }
    }
    let address = madsim::net::lookup_host(hop.direct_address()?).await.ok()?.next()?;
    let (to_target, from_target) = Endpoint::connect(address).await.ok()?.connect1(address).await.ok()?;
    let _ = futures::join!(copy(requests, to_target), copy(from_target, responses));
    Some(())
}

async fn serve_kafka(address: SocketAddr, port: Port, kafka: Kafka) {
    let listener = tokio::net::TcpListener::bind(address).await.expect("nobody else is there");
    while let Ok((connection, from)) = listener.accept().await {
        let proof = proof_of(from.ip()).unwrap_or(Proof::Plain);
        let (kafka, arrival) = (kafka.clone(), Arrival::new(from.ip().to_string(), port, proof));
        tokio::spawn(async move {
            let _ = kafka.serve(connection, arrival).await; // whatever is wrong, it ends this one alone
        });
    }
}
