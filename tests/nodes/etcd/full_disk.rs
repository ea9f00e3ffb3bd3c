//! A node whose disk is too full to replicate the keys.

use super::expected::Server;
use crate::support::{wait_until, Cluster, TIMEOUT};
use balsa::common::wire::etcd::etcdserverpb::{
    maintenance_client::MaintenanceClient, HashKvRequest, WatchCreateRequest,
};
use std::fs;
use tokio::time::timeout;
use tonic::Code;

#[tokio::test]
async fn a_full_node_ends_its_watches_and_forwards_requests() {
    let mut cluster = Cluster::start("etcd-full-disk", 3).await;
    let server = Server::of(&cluster, 0).await;
    wait_until("the keys", || async { server.put("a", "1").await.ok() }).await;
    // While the majority needs the full node, it still replicates.
    cluster.nodes[2].kill();
    cluster.nodes[0].kill();
    let settings = fs::read_to_string(&cluster.nodes[0].config).expect("the configuration");
    fs::write(&cluster.nodes[0].config, format!("reserve_bytes = {}\n{settings}", 1_u64 << 60)).expect("it is written");
    cluster.nodes[0].start();
    wait_until("a put on two nodes", || async { server.put("b", "").await.ok() }).await;
    let request = WatchCreateRequest { key: "a".into(), ..WatchCreateRequest::default() };
    let mut watch = server.watch(request.clone()).await;
    assert!(watch.message().await.expect("it is open").expect("a response").created);

    cluster.nodes[2].start();
    let ended = timeout(TIMEOUT, watch.message()).await.expect("the watch ends");
    assert_eq!(ended.expect_err("its client must resume it").code(), Code::Unavailable);
    let start_revision = wait_until("a put", || async { server.put("a", "2").await.ok() }).await;
    let mut watch = server.watch(WatchCreateRequest { start_revision, ..request }).await;
    assert!(watch.message().await.expect("it is open").expect("a response").created);
    let changed = timeout(TIMEOUT, watch.message()).await.expect("an event").expect("it is open").expect("a response");
    assert_eq!(changed.events[0].kv.as_ref().expect("a key").value, "2");

    let mut request = tonic::Request::new(HashKvRequest::default());
    request.set_timeout(std::time::Duration::from_secs(1));
    let hash = MaintenanceClient::new(server.0.clone()).hash_kv(request).await;
    assert!(hash.is_err(), "its replica is behind, and another's hash would hide that: {hash:?}");
}
