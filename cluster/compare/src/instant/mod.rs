//! A server that responds at once and stores nothing. A row's rate against it is the ceiling that the client and the
//! protocol set for any real server on this machine.
//!
//! One process serves gRPC on one port, and plays a Kafka broker on each of several others.

mod broker;
mod grpc;

use crate::failure::Failure;
use broker::Cluster;
use std::net::{SocketAddr, TcpListener};
use std::thread;
use tokio::runtime::Runtime;

/// Serves until the process is killed. The gRPC port opens last, so it shows that all are ready.
///
/// # Errors
/// `Io` or `Failed` if it cannot listen.
pub fn serve(grpc: SocketAddr, brokers: Vec<SocketAddr>, partitions: u32) -> Result<(), Failure> {
    let cluster = Cluster { brokers, partitions };
    for address in &cluster.brokers {
        let listener = TcpListener::bind(address).map_err(Failure::io(format!("listen on {address}")))?;
        let cluster = cluster.clone();
        thread::spawn(move || broker::accept(&listener, &cluster));
    }
    Runtime::new().map_err(Failure::io("start the runtime"))?.block_on(grpc::serve(grpc))
}
