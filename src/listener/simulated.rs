//! The simulated server. gRPC does not use TCP there, so gRPC and Kafka have separate listeners, and there is no HTTP.

use super::{Protocols, Role};
use balsa_grpc as grpc;
use balsa_kafka::Kafka;
use balsa_server::arrival::{simulated::proof_of, Arrival, Port, Proof};
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use tonic::transport::Server;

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
    let routes = etcd.routes(&entrance, port, grpc::routes(&entrance, port, Server::builder()));
    tokio::select! {
        biased;
        ended = routes.add_optional_service(links).serve(address) => ended,
        () = serve_kafka(address, port, kafka) => Ok(()),
        () = stopping => Ok(()),
    }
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
