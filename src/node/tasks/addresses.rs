//! Checks that the nodes' advertised client addresses lead to them.
//!
//! A node whose client port is closed should not lead. A restored cluster may have the addresses of one that still runs,
//! and must not send its clients there.

use balsa_common::ids::NodeId;
use balsa_net::dial;
use balsa_peers::health::ClientPorts;
use balsa_server::hop::Hops;
use balsa_server::router::Router;
use balsa_server::service::Service;
use balsa_state::catalog::{Catalog, Node};
use futures::future::{join, join_all};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, Instant};

const ROUND: Duration = Duration::from_secs(1);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// A port is closed after this many failures in a row.
const FAILURES: u32 = 3;
/// The time until the next attempt at a port that is open, and at one that is closed.
const OPEN_INTERVAL: Duration = Duration::from_secs(30);
const CLOSED_INTERVAL: Duration = Duration::from_secs(3);
/// The other cluster may only be restarting. But this node may also be unable to reach its own public address.
const STAYS_TAKEN: Duration = Duration::from_secs(20);

/// Runs until it is dropped.
pub(super) async fn check(service: Service, router: Router) {
    join(check_ports(&router), check_clusters(&service, &router)).await;
}

#[derive(Default)]
struct Port {
    is_open: Option<bool>,
    failures: u32,
    next_attempt: Option<Instant>,
}

impl Port {
    async fn try_if_due(&mut self, address: &str, timeout: Duration) {
        if self.next_attempt.is_some_and(|at| Instant::now() < at) {
            return;
        }
        let is_open = dial::stream(address, timeout, None).await.is_ok();
        self.failures = if is_open { 0 } else { self.failures.saturating_add(1) };
        if is_open || self.failures >= FAILURES {
            self.is_open = Some(is_open);
            self.next_attempt = Some(Instant::now() + if is_open { OPEN_INTERVAL } else { CLOSED_INTERVAL });
        }
    }
}

/// A node's address at a listener. The default listener's name is empty.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Advertised {
    listener: Arc<str>,
    node: NodeId,
    address: Arc<str>,
}

fn advertised(catalog: &Catalog) -> Vec<Advertised> {
    let of_node = |node: &Arc<Node>| {
        let named = catalog.listeners_of(node.id).iter().map(|(name, address)| (name.clone(), address.clone()));
        let all = named.chain([(Arc::from(""), node.client_address.clone())]);
        Vec::from_iter(all.map(|(listener, address)| Advertised { listener, node: node.id, address }))
    };
    catalog.nodes().flat_map(of_node).collect()
}

fn is_loopback(address: &str) -> bool {
    address.starts_with("localhost:") || address.parse::<SocketAddr>().is_ok_and(|it| it.ip().is_loopback())
}

/// The addresses of the other running nodes. In a container, `localhost` would lead to this one.
fn of_others(router: &Router) -> Vec<Advertised> {
    let (catalog, up) = (router.catalog(), router.up());
    let is_on_this_host = |node| catalog.node(node).is_some_and(|node| is_loopback(&node.peer_address));
    let mut all = advertised(&catalog);
    all.retain(|it| it.node != router.node() && up.contains(&it.node));
    all.retain(|it| !is_loopback(&it.address) || is_on_this_host(it.node));
    all
}

/// Connects to the other nodes, and adds the results to this node's health report.
async fn check_ports(router: &Router) {
    let mut ports: BTreeMap<Advertised, Port> = BTreeMap::new();
    loop {
        let known = |key| ports.remove_entry(&key).unwrap_or((key, Port::default()));
        ports = of_others(router).into_iter().map(known).collect();
        let timeout = CONNECT_TIMEOUT * router.peers().timeout_factor();
        join_all(ports.iter_mut().map(|(it, port)| port.try_if_due(&it.address, timeout))).await;
        let report = BTreeSet::from_iter(ports.keys().map(|it| &it.listener)).into_iter().map(|listener| {
            let nodes = |is_open| {
                let found = ports.iter().filter(|(it, port)| it.listener == *listener && port.is_open == Some(is_open));
                found.map(|(it, _)| it.node.0).collect()
            };
            ClientPorts { listener: listener.to_string(), open: nodes(true), closed: nodes(false) }
        });
        router.peers().set_client_ports(report.collect());
        sleep(ROUND).await;
    }
}

/// A listener's TLS mode may differ from this node's.
async fn cluster_at(router: &Router, address: &str) -> Option<String> {
    let ask = |tls| Hops::new(None, tls).to(NodeId(0), address.to_owned()).cluster_id();
    match router.tls().to_clients_port() {
        Some(tls) => match ask(Some(tls)).await {
            None => ask(None).await,
            found => found,
        },
        None => ask(None).await,
    }
}

/// In a restored cluster, asks at each address which cluster it belongs to, until this one answers.
async fn check_clusters(service: &Service, router: &Router) {
    let (mut confirmed, mut taken) = (BTreeSet::<Arc<str>>::new(), BTreeMap::<Arc<str>, Instant>::new());
    loop {
        let own = service.cluster_id().filter(|_| service.is_restored()).map(|id| id.to_string());
        let all = if own.is_some() { advertised(&router.catalog()) } else { Vec::new() };
        let doubtful = BTreeSet::from_iter(all.into_iter().map(|it| it.address).filter(|it| !confirmed.contains(it)));
        let clusters = join_all(doubtful.iter().map(|address| cluster_at(router, address))).await;
        for (address, cluster) in doubtful.into_iter().zip(clusters).filter(|(_, cluster)| cluster.is_some()) {
            if cluster == own {
                confirmed.insert(address);
            } else {
                taken.insert(address, Instant::now());
            }
        }
        taken.retain(|address, at| !confirmed.contains(address) && at.elapsed() < STAYS_TAKEN);
        *service.taken_addresses() = taken.keys().cloned().collect();
        sleep(ROUND).await;
    }
}
