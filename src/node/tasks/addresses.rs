//! Checks that the nodes' advertised client addresses lead to them.
//!
//! A node whose client port is closed should not lead. A restored cluster may have the addresses of one that still runs,
//! and must not send its clients there.

use balsa_common::dial;
use balsa_common::ids::NodeId;
use balsa_server::hop::Hops;
use balsa_server::router::Router;
use balsa_server::service::Service;
use futures::future::{join, join_all};
use std::collections::{BTreeMap, BTreeSet};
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

/// Connects to the other running nodes, and adds the results to this node's health report.
async fn check_ports(router: &Router) {
    let mut ports: BTreeMap<(NodeId, Arc<str>), Port> = BTreeMap::new();
    loop {
        let (catalog, up) = (router.catalog(), router.up());
        let others = catalog.nodes().filter(|node| node.id != router.node() && up.contains(&node.id));
        let others = others.map(|node| (node.id, node.client_address.clone()));
        ports = others.map(|key| ports.remove_entry(&key).unwrap_or((key, Port::default()))).collect();
        drop(catalog);
        let timeout = CONNECT_TIMEOUT * router.peers().timeout_factor();
        join_all(ports.iter_mut().map(|((_, address), port)| port.try_if_due(address, timeout))).await;
        let known = ports.iter().filter_map(|((node, _), port)| Some((*node, port.is_open?)));
        router.peers().set_client_ports(known.collect());
        sleep(ROUND).await;
    }
}

/// In a restored cluster, asks at each address which cluster it belongs to, until this one answers.
async fn check_clusters(service: &Service, router: &Router) {
    let mut confirmed: BTreeSet<Arc<str>> = BTreeSet::new();
    loop {
        let own = service.cluster_id().filter(|_| service.is_restored()).map(|id| id.to_string());
        let addresses = Vec::from_iter(router.catalog().nodes().map(|node| (node.id, node.client_address.clone())));
        let doubtful = addresses.into_iter().filter(|(_, address)| own.is_some() && !confirmed.contains(address));
        let hops = Hops::new(None, router.tls().to_clients_port());
        let asked = doubtful.map(|(node, address)| {
            let hop = hops.to(node, address.to_string());
            async move { (node, address, hop.cluster_id().await) }
        });
        let mut taken = BTreeSet::new();
        for (node, address, cluster) in join_all(asked).await {
            match cluster {
                Some(_) if cluster == own => _ = confirmed.insert(address),
                Some(_) => _ = taken.insert(node),
                // The other cluster may only be restarting.
                None => taken.extend(service.taken_addresses().get(&node)),
            }
        }
        *service.taken_addresses() = taken;
        sleep(ROUND).await;
    }
}
