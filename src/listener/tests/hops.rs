//! What one node asks another, through that node's ports.

use crate::stub::{link, on_loopback};
use crate::Listener;
use balsa_access::AccessChange::AddUser;
use balsa_access::Operation;
use balsa_common::ids::{GroupId, NodeId, TimestampMs};
use balsa_common::level::Level;
use balsa_common::wire::{cluster_client::ClusterClient, StatusRequest};
use balsa_server::hop::Hops;
use balsa_server::router::Router;
use balsa_server::stub::serving::{once_answered, ServingNode};
use balsa_server::stub::StubNode;
use balsa_server::tls::Tls;
use std::sync::Arc;
use std::time::Duration;

#[tokio::test]
async fn of_several_servers_one_is_taken_that_serves() {
    let (node, mut listeners) = (ServingNode::among(1).await, Vec::new());
    for _ in 0..2 {
        listeners.push(Listener::start(on_loopback(), Arc::default(), &node.log).await.unwrap());
    }
    let (hops, servers) = (Hops::new(None, None), Vec::from_iter(listeners.iter().map(|it| it.address().to_string())));
    assert!(hops.to_any(&servers).await.is_none());
    listeners[1].open(node.service.of_nobody()).await;
    let hop = once_answered(async || hops.to_any(&servers).await).await;
    let call = |channel, asked| async move { ClusterClient::new(channel).status(asked).await };
    let asked = StatusRequest { local_only: true, ..StatusRequest::default() };
    assert!(hop.call(asked, call).await.unwrap().is_ok(), "the other one refuses all calls");
}

#[tokio::test]
async fn another_node_is_asked_for_its_own_refusals_and_whether_the_rights_of_a_revision_hold() {
    let (node, other) = (ServingNode::among(2).await, ServingNode::among(2).await);
    let _ports = link(&node, 2, &other).await;
    let hop = || node.router.hops().to(NodeId(2), String::new());
    let refusals = once_answered(async || hop().refusals().await).await;
    assert_eq!(refusals.silent_nodes, [], "it has asked nobody else");
    let revision = other.catalog().revision();
    once_answered(async || hop().await_access(revision).await.then_some(())).await;
    other.driver().drop_replica(GroupId::CATALOG);
    assert!(!hop().await_access(revision.next()).await);
}

#[tokio::test]
async fn holdings_and_refusals_that_are_larger_than_any_request_come_from_another_node() {
    let (node, other) = (ServingNode::among(2).await, ServingNode::among(2).await);
    let _ports = link(&node, 2, &other).await;
    let hop = || node.router.hops().to(NodeId(2), String::new());
    other.set_figures(vec![(GroupId(u64::MAX), u64::MAX / 100); 80_000]);
    assert_eq!(once_answered(async || hop().holdings(false).await).await.replicas.len(), 80_000);

    other.administer([]).await;
    for user in 0..12 {
        let user = other.user(&user.to_string()).await;
        for key in 0..200 {
            user.access().permit_keys(Operation::Read, format!("{key:a>1024}").as_bytes(), &[b'z'; 1_024]).unwrap();
        }
    }
    assert_eq!(once_answered(async || hop().refusals().await).await.counts.len(), 2_400);
}

#[tokio::test]
async fn a_node_that_is_up_and_does_not_confirm_in_time_lags() {
    let (stub, mut other) = (ServingNode::among(2).await, StubNode::among(2, Level::NEWEST).await);
    let (old, for_ever) = (&other.router, Duration::from_secs(3_600));
    other.router =
        Router::new(NodeId(2), old.driver().clone(), old.peers().clone(), Tls::default(), old.catalog_view(), for_ever);
    let other = ServingNode::of(other);
    let _ports = link(&stub, 2, &other).await;
    assert_eq!(stub.service.access().change_access(vec![AddUser("ann".into())]).await.unwrap().lagging, [NodeId(2)]);
}

#[tokio::test]
async fn a_ping_measures_skew_and_fetches_the_last_backup() {
    let (stub, peer) = (ServingNode::among(3).await, ServingNode::among(3).await);
    let _ports = link(&stub, 2, &peer).await;
    peer.clock.set_skew_ms(-7_000);
    peer.service.backups().learn_of_backup(TimestampMs(5));
    let timing =
        once_answered(async || stub.service.monitoring().ping_peers().await.pop().filter(|it| it.skew_ms.is_some()))
            .await;
    assert!(timing.skew_ms.unwrap().abs_diff(-7_000) < 500 && timing.round_trip < Duration::from_millis(500));
    assert_eq!((timing.node, stub.service.backups().last_backup()), (NodeId(2), Some(TimestampMs(5))));
}
