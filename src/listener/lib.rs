//! Accepts connections and dispatches them to the protocols. The client port serves gRPC, HTTP and Kafka. The peer port
//! serves the peer links and forwarded gRPC and Kafka requests, and relays connections for other nodes. What a request
//! means is left to the protocols, and outgoing connections to `balsa-net`.
//!
//! `capacity` limits the number of connections, and `trials` their lifetimes. `first_byte` detects the protocol and TLS.
//! `authority` corrects a header that some gRPC clients get wrong. Each protocol builds its own responses. `named` adds
//! further client ports.
//!
//! The listener runs as soon as the node has bound its address. Until the node is ready, it refuses requests and
//! reports `NOT_SERVING`. It stops before the node shuts down.

#[cfg(not(madsim))]
mod authority;
#[cfg(not(madsim))]
mod capacity;
#[cfg(not(madsim))]
mod first_byte;
#[cfg(not(madsim))]
mod frames;
#[cfg(not(madsim))]
mod http_connection;
mod named;
#[cfg(not(madsim))]
mod refusal;
mod relay;
#[cfg(not(madsim))]
mod resets;
#[cfg(not(madsim))]
mod serving;
#[cfg(madsim)]
#[path = "simulated.rs"]
mod serving;
mod standard;
#[cfg(not(madsim))]
mod stream;
#[cfg(any(test, feature = "test-util"))]
pub mod stub;
#[cfg(not(madsim))]
mod trials;
#[cfg(not(madsim))]
mod unauthenticated;
#[cfg(not(madsim))]
mod unreadable;

pub use balsa_http::Manual;
pub use named::NamedOptions;

use balsa_budget::Port;
use balsa_common::metrics::Metrics;
use balsa_common::watch;
use balsa_etcd::Etcd;
use balsa_http::{Http, Origins};
use balsa_kafka::{Kafka, KafkaOptions};
use balsa_peers::{BindError, LinksService, PeerServer};
use balsa_server::arrival::NamedListener;
use balsa_server::hop::Hops;
use balsa_server::rpc::transport::{Others, Routes};
use balsa_server::rpc::Entrance;
use balsa_server::service::Service;
use balsa_server::tls::Tls;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use slog::Logger;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// How long open requests may take to finish at a planned stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    /// The address can't be had.
    #[error("cannot listen for clients on {address}; free the port, or choose another client address")]
    Bind { address: SocketAddr, source: io::Error },
    #[error("the client listener on {address} failed")]
    Ended { address: SocketAddr, source: Option<tonic::transport::Error> },
}

/// What a listener is told before it starts.
#[derive(Clone)]
pub struct ListenerOptions {
    pub address: SocketAddr,
    pub tls: Tls,
    /// Other servers of the cluster, as far as they are known before this one serves.
    pub others: Vec<String>,
    /// Pages from these may ask over HTTP, beside the node's own.
    pub origins: Vec<String>,
    pub read_only_page: bool,
    pub manual: Option<Manual>,
    /// The addresses and host names for clients that the configuration has.
    pub names: Vec<String>,
    pub kafka: KafkaOptions,
}

/// Whom a port serves.
enum Role {
    /// `None` for the default listener.
    Clients(Option<Arc<NamedListener>>),
    Nodes(LinksService),
}

/// What answers at all ports. Clones share it.
#[derive(Clone)]
#[cfg_attr(madsim, allow(dead_code))]
struct Protocols {
    entrance: Entrance,
    health: standard::Health,
    http: Http,
    kafka: Kafka,
    etcd: Etcd,
    tls: Tls,
    metrics: Arc<Metrics>,
    /// They share the node's reserve of file descriptors.
    client_ports: usize,
    log: Logger,
}

/// A listener under way.
pub struct Listener {
    address: SocketAddr,
    protocols: Protocols,
    stop: watch::Sender<bool>,
    /// One for each client port.
    ended: FuturesUnordered<oneshot::Receiver<Result<(), ListenError>>>,
}

impl Listener {
    /// Takes the node's address, and refuses whatever comes until it is opened, or has one of the others answer.
    ///
    /// # Errors
    /// If the address is in use or not ours.
    pub async fn start(options: ListenerOptions, metrics: Arc<Metrics>, log: &Logger) -> Result<Listener, ListenError> {
        Listener::start_with_named(options, Vec::new(), metrics, log).await
    }

    /// The same with named listeners.
    ///
    /// # Errors
    /// If an address is in use or not ours.
    pub async fn start_with_named(
        options: ListenerOptions,
        named: Vec<NamedOptions>,
        metrics: Arc<Metrics>,
        log: &Logger,
    ) -> Result<Listener, ListenError> {
        let address = options.address;
        let (address, socket) = serving::bind(address).await.map_err(|source| ListenError::Bind { address, source })?;
        let (entrance, origins) = (Entrance::default(), Origins::new(options.origins, &options.names));
        let origins = origins.with_read_only_page(options.read_only_page);
        let protocols = Protocols {
            etcd: Etcd::new(options.others, Hops::new(None, options.tls.to_clients_port())),
            health: standard::Health::default(),
            http: Http::new(entrance.clone(), metrics.clone(), origins, options.manual),
            kafka: Kafka::new(entrance.clone(), options.kafka),
            entrance,
            tls: options.tls,
            metrics,
            client_ports: 1 + named.len(),
            log: log.clone(),
        };
        protocols.health.set(false).await;
        let stop = watch::Sender::new(false);
        let stopping = || -> BoxFuture<'static, ()> {
            let mut stopped = stop.subscribe();
            Box::pin(async move {
                let _ = stopped.wait_for(|stop| *stop).await;
            })
        };
        let named = named.into_iter().map(|options| named::start(options, protocols.clone(), stopping()));
        let mut ports = named.collect::<Result<Vec<_>, _>>()?;
        let serving = serve(socket, protocols.clone(), Role::Clients(None), stopping());
        let failed = move |error| ListenError::Ended { address, source: Some(error) };
        ports.push(Box::pin(async move { serving.await.map_err(failed) }));
        let ended = ports.into_iter().map(|serving| {
            let (told, ended) = oneshot::channel();
            tokio::spawn(async move { told.send(serving.await) });
            ended
        });
        Ok(Listener { address, protocols, stop, ended: ended.collect() })
    }

    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Takes the nodes' port as well. It is served for as long as the returned server lives.
    ///
    /// # Errors
    /// If the address is in use or not ours. In the simulation it is logged instead.
    pub async fn for_nodes(&self, address: SocketAddr) -> Result<PeerServer, BindError> {
        let (address, socket) = serving::bind(address).await.map_err(|source| BindError { address, source })?;
        let serve = |links, stopping| serve(socket, self.protocols.clone(), Role::Nodes(links), Box::pin(stopping));
        Ok(PeerServer::start(address, self.protocols.tls.to_nodes_port(), self.protocols.log.clone(), serve))
    }

    /// Lets in the calls with which an operator finishes an upgrade.
    pub fn open_to_operators(&self, service: Service) {
        self.protocols.entrance.open_to_operators(service);
    }

    /// Lets clients in.
    pub async fn open(&self, service: Service) {
        self.protocols.entrance.open(service);
        self.protocols.health.set(true).await;
    }

    /// Sends new clients elsewhere: the node is about to stop. Requests are served as before.
    pub async fn announce_stop(&self) {
        self.protocols.http.announce_stop();
        self.protocols.health.set(false).await;
    }

    /// Completes when the server ends by itself.
    pub async fn failed(&mut self) -> ListenError {
        let error = self.ended.next().await.and_then(|ended| ended.ok()?.err());
        error.unwrap_or(ListenError::Ended { address: self.address, source: None })
    }

    /// Takes no new requests, and waits a moment for the open ones.
    pub async fn stop(self) {
        self.stop.send_replace(true);
        let answered = futures::future::join(self.ended.count(), self.protocols.entrance.drain());
        let _ = tokio::time::timeout(STOP_TIMEOUT, answered).await;
    }
}

/// A plain function, so that connections and Kafka's handlers are compiled in this optimised crate and not in its caller.
#[inline(never)]
fn serve(
    socket: serving::Socket,
    protocols: Protocols,
    role: Role,
    stopping: BoxFuture<'static, ()>,
) -> BoxFuture<'static, Result<(), tonic::transport::Error>> {
    Box::pin(serving::serve(socket, protocols, role, stopping))
}

#[cfg(all(test, not(madsim)))]
mod tests;

/// Adds all services of `balsa.v1` to what else is at a port.
fn native_routes(entrance: &Entrance, port: Port, others: Others) -> Routes {
    balsa_admin::routes(entrance, port, balsa_grpc::routes(entrance, port, others))
}
