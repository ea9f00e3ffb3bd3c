//! The TCP server, with its gRPC and HTTP routes.

use super::capacity::Acceptor;
use super::first_byte::Dispatcher;
use super::refusal;
use super::trials::Connections;
use super::unreadable::Unreadable;
use super::{standard, Protocols, Role};
use balsa_budget::Port;
use balsa_common::limits::{CONNECTION_STREAMS_MAX, HTTP1_REQUEST_BYTES_MAX, HTTP2_FRAME_BYTES_MAX};
use balsa_etcd::Gateway;
use balsa_peers::{self as peers, LinksService};
use balsa_server::rpc::metering::Metering;
use balsa_server::rpc::transport::Routes;
use balsa_server::rpc::STREAM_WINDOW_BYTES;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tonic::transport::Server;

/// A silent client is asked whether it still lives, so that clients that died while they followed a log leave nothing
/// behind.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(20);
const CONNECTION_WINDOW_BYTES: u32 = 4 * STREAM_WINDOW_BYTES;

/// Connections that the kernel keeps until they are accepted. All clients reconnect at once after a restart.
const LISTEN_QUEUE_LEN: i32 = 4_096;

pub(super) type Socket = TcpListener;

pub(super) async fn bind(address: SocketAddr) -> io::Result<(SocketAddr, TcpListener)> {
    let listener = TcpListener::bind(address).await?;
    rustix::net::listen(&listener, LISTEN_QUEUE_LEN)?;
    Ok((listener.local_addr()?, listener))
}

/// Binds an address, but refuses connections until [`listen`].
///
/// Until it listens, a socket with `SO_REUSEADDR` shares its port with any other that has the option. So the option is
/// set only while it is needed: to bind and to listen beside the closed connections of an earlier run.
pub(super) fn reserve(address: SocketAddr) -> io::Result<socket2::Socket> {
    let socket = socket2::Socket::new(socket2::Domain::for_address(address), socket2::Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    if socket.bind(&address.into()).is_err() {
        socket.set_reuse_address(true)?;
        socket.bind(&address.into())?;
        socket.set_reuse_address(false)?;
    }
    Ok(socket)
}

pub(super) fn listen(socket: socket2::Socket) -> io::Result<TcpListener> {
    socket.set_reuse_address(true)?;
    socket.listen(LISTEN_QUEUE_LEN)?;
    TcpListener::from_std(socket.into())
}

pub(super) async fn serve(
    listener: TcpListener,
    protocols: Protocols,
    role: Role,
    stopping: impl Future<Output = ()>,
) -> Result<(), tonic::transport::Error> {
    let (port, named, links) = match role {
        Role::Clients(named) => (Port::Clients, named, None),
        Role::Nodes(links) => (Port::Nodes, None, Some(links)),
    };
    let renews_certificates = port == Port::Clients && named.is_none();
    let routes = routes(&protocols, port, links);
    let Protocols { entrance, kafka, tls, metrics, client_ports, log, .. } = protocols;
    let (stream_window, connection_window, metrics) = match port {
        Port::Clients => (STREAM_WINDOW_BYTES, CONNECTION_WINDOW_BYTES, metrics),
        // Monitoring counts the connections of clients alone.
        Port::Nodes => (peers::STREAM_WINDOW_BYTES, peers::CONNECTION_WINDOW_BYTES, Arc::default()),
    };
    let unreadable = Arc::new(Unreadable::new(port, log.clone()));
    let (connections, refused) = (Connections::new(metrics, entrance.connections().clone()), refusal::of_http(port));
    let unauthenticated = connections.unauthenticated.clone();
    let acceptor =
        Acceptor::new(listener, port, named, client_ports, entrance.connections().clone(), unauthenticated.clone());
    let dispatcher =
        Dispatcher { port, connections, tls: tls.clone(), refused, kafka, entrance: entrance.clone(), unreadable };
    let server = Server::builder()
        .accept_http1(port == Port::Clients)
        .max_concurrent_streams(CONNECTION_STREAMS_MAX)
        .http2_max_header_list_size(HTTP1_REQUEST_BYTES_MAX as u32)
        .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEPALIVE_TIMEOUT))
        .initial_stream_window_size(stream_window)
        .initial_connection_window_size(connection_window)
        .max_frame_size(HTTP2_FRAME_BYTES_MAX);
    let routes = Metering { routes, entrance: entrance.clone() };
    let (incoming, accepting) = dispatcher.dispatch_all(acceptor);
    // This task owns the socket, so the port is free when the node has stopped.
    let stopping = async {
        tokio::select! {
            biased;
            () = stopping => {}
            () = accepting => {}
        }
    };
    let serving = server.serve_with_incoming_shutdown(routes, incoming, stopping);
    let renewing = async {
        if renews_certificates {
            tls.keep_current(&log).await;
        }
        std::future::pending().await
    };
    tokio::select! {
        biased;
        ended = serving => ended,
        ended = renewing => ended,
        () = unauthenticated.follow_rights(&entrance), if port == Port::Clients => Ok(()),
    }
}

fn routes(
    Protocols { entrance, etcd, health, http, .. }: &Protocols,
    port: Port,
    links: Option<LinksService>,
) -> Routes {
    let of_this_port = match links {
        Some(links) => tonic::service::Routes::new(links),
        None => http
            .routes(
                Gateway::new(entrance.clone(), etcd.routes(entrance, port, Routes::default())).router(),
                crate::native_routes(entrance, port, Routes::default()),
            )
            .add_service(health.service())
            .add_service(standard::reflection_v1())
            .add_service(standard::reflection_v1alpha()),
    };
    etcd.routes(entrance, port, crate::native_routes(entrance, port, of_this_port.into()))
}
