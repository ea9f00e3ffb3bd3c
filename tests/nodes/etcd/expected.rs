//! What etcd's clients and the people behind them take for granted, asked over the wire.

use crate::support::{config_text, free_address, http, wait_until, Cluster, Signal, TIMEOUT};
use balsa::common::wire::etcd::etcdserverpb::{
    cluster_client::ClusterClient, kv_client::KvClient, maintenance_client::MaintenanceClient,
    watch_client::WatchClient, watch_request::RequestUnion, Member, MemberListRequest, MoveLeaderRequest, PutRequest,
    RangeRequest, StatusRequest, StatusResponse, WatchCreateRequest, WatchRequest, WatchResponse,
};
use futures::stream::{self, StreamExt};
use std::collections::BTreeSet;
use std::fs;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status, Streaming};

/// One server, as a client that knows no other.
pub struct Server(pub Channel);

impl Server {
    pub async fn of(cluster: &Cluster, node: usize) -> Server {
        let endpoint = Endpoint::from_shared(format!("http://{}", cluster.nodes[node].client)).expect("an address");
        Server(wait_until("the server", || async { endpoint.connect().await.ok() }).await)
    }

    /// Puts a key, and returns the revision.
    pub async fn put(&self, key: &str, value: &str) -> Result<i64, Status> {
        let request =
            PutRequest { key: key.to_owned().into(), value: value.to_owned().into(), ..PutRequest::default() };
        let answer = KvClient::new(self.0.clone()).put(request).await?.into_inner();
        Ok(answer.header.expect("a header").revision)
    }

    /// The value of a key, as this server knows it.
    async fn known(&self, key: &str) -> Option<String> {
        let request = RangeRequest { key: key.to_owned().into(), serializable: true, ..RangeRequest::default() };
        let answer = KvClient::new(self.0.clone()).range(request).await.expect("an answer").into_inner();
        answer.kvs.first().map(|found| String::from_utf8_lossy(&found.value).into_owned())
    }

    async fn members(&self) -> Vec<Member> {
        let listed = ClusterClient::new(self.0.clone()).member_list(MemberListRequest::default()).await;
        listed.expect("a list").into_inner().members
    }

    async fn status(&self) -> StatusResponse {
        let status = MaintenanceClient::new(self.0.clone()).status(StatusRequest::default()).await;
        status.expect("a status").into_inner()
    }

    pub async fn watch(&self, request: WatchCreateRequest) -> Streaming<WatchResponse> {
        let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(request)) };
        let requests = stream::iter([create]).chain(stream::pending());
        WatchClient::new(self.0.clone()).watch(requests).await.expect("a watch").into_inner()
    }
}

/// What is acknowledged on one replica alone is lost with its node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whoever_asks_while_a_cluster_is_founded_has_the_keys_on_three_nodes() {
    let mut cluster = Cluster::laid_out("etcd-founding", 3);
    cluster.nodes.iter_mut().for_each(|node| node.start());
    let server = Server::of(&cluster, 0).await;
    wait_until("the first put", || async { server.put("first", "1").await.ok() }).await;
    let learners: Vec<u64> = server.members().await.iter().filter(|member| member.is_learner).map(|it| it.id).collect();
    assert!(learners.is_empty(), "the put was acknowledged without nodes {learners:?}");
    cluster.nobody_panicked();
}

/// Clients deal their calls out to all servers that are connected, and never send a write again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_does_not_serve_yet_has_another_one_answer() {
    let serving = Cluster::start("etcd-serving", 1).await;
    let mut starting = Cluster::laid_out("etcd-starting", 2);
    let node = &mut starting.nodes[0];
    // The other founder serves clients, and can't be reached by nodes.
    let addresses = [(node.client, node.peer), (serving.nodes[0].client, free_address())];
    fs::write(&node.config, config_text(1, &node.dir, &addresses)).expect("the node's configuration");
    node.start();
    let server = Server::of(&starting, 0).await;
    for number in 0..20 {
        server.put(&format!("key-{number}"), "1").await.expect("another node takes it");
    }
    let (code, answer) = http::post(starting.nodes[0].client, "/v3/kv/range", r#"{"key": "a2V5LTc="}"#);
    assert!(code == 200 && answer.contains(r#""count":"1""#), "{code}: {answer}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_comes_back_tells_nothing_older_than_what_was_told_before() {
    let mut cluster = Cluster::start("etcd-back", 3).await;
    let (first, third) = (Server::of(&cluster, 0).await, Server::of(&cluster, 2).await);
    first.put("k", "old").await.expect("it is put");
    wait_until("the third node to have it", || async { third.known("k").await }).await;
    cluster.nodes[2].kill();
    let newest = wait_until("the others to go on", || async { first.put("k", "new").await.ok() }).await;
    // It can't catch up while it starts.
    cluster.nodes[..2].iter().for_each(|node| node.signal(Signal::Stop));
    cluster.nodes[2].start();
    let alone = cluster.client_of(2);
    wait_until("the third node to serve", || async { alone.status(true).await.ok() }).await;
    let third = Server::of(&cluster, 2).await;
    let others = async {
        tokio::task::yield_now().await; // once both are asked
        cluster.nodes[..2].iter().for_each(|node| node.signal(Signal::Continue));
    };
    let watched = async {
        let mut watch = third.watch(WatchCreateRequest { key: "k".into(), ..WatchCreateRequest::default() }).await;
        watch.message().await.expect("it goes on").expect("it was created").header.expect("a header").revision
    };
    let (known, watched, ()) = tokio::join!(third.known("k"), watched, others);
    assert_eq!((known.as_deref(), watched), (Some("new"), newest));
    cluster.nobody_panicked();
}

/// `etcdctl endpoint status` divides by the size, and people look for the leader in it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_node_speaks_for_itself_no_size_is_zero_and_the_leader_hands_over() {
    let cluster = Cluster::start("etcd-status", 4).await;
    let mut told = Vec::new();
    for node in 0..4 {
        told.push(Server::of(&cluster, node).await.status().await);
    }
    assert!(told.iter().all(|status| status.db_size > 0 && status.db_size_in_use > 0), "{told:?}");
    let ids = told.iter().map(|status| status.header.as_ref().expect("a header").member_id);
    assert_eq!(ids.clone().collect::<Vec<_>>(), [1, 2, 3, 4]);
    let leaders: BTreeSet<u64> = ids.zip(&told).filter(|(id, status)| *id == status.leader).map(|(id, _)| id).collect();
    assert_eq!((leaders.len(), told.iter().filter(|status| status.is_learner).count()), (1, 1), "{told:?}");

    let voters: Vec<usize> = (0..4).filter(|node| !told[*node].is_learner).collect();
    let learner = Server::of(&cluster, (0..4).find(|node| !voters.contains(node)).expect("one")).await;
    let revision = wait_until("a put that is passed on", || async { learner.put("k", "1").await.ok() }).await;
    let target_id = voters.iter().map(|node| *node as u64 + 1).rfind(|id| !leaders.contains(id)).expect("a follower");
    wait_until("a handover, as the learner tells it", || async {
        let status = learner.status().await;
        if status.leader == target_id {
            return (status.header?.revision >= revision).then_some(());
        }
        let leader = Server::of(&cluster, status.leader.checked_sub(1)? as usize).await;
        let _ = MaintenanceClient::new(leader.0).move_leader(MoveLeaderRequest { target_id }).await;
        None
    })
    .await;
}

/// Kubernetes resumes watches of quiet resources from there; otherwise it lists everything again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_that_asks_hears_every_few_seconds_how_far_it_is() {
    let cluster = Cluster::start("etcd-progress", 1).await;
    let server = Server::of(&cluster, 0).await;
    let request = WatchCreateRequest { key: "quiet".into(), progress_notify: true, ..WatchCreateRequest::default() };
    let mut watch = server.watch(request).await;
    assert!(watch.message().await.expect("it goes on").expect("an answer").created);
    let newest = server.put("other", "1").await.expect("it is put");
    let progress = tokio::time::timeout(TIMEOUT, watch.message()).await.expect("it hears in time");
    let progress = progress.expect("it goes on").expect("an answer");
    assert_eq!((progress.events.len(), progress.header.expect("a header").revision), (0, newest));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn over_http_etcds_probes_old_paths_and_newer_fields_are_known() {
    let cluster = Cluster::start_with("etcd-http", 1, "origins = [\"https://console.example.org\"]").await;
    let address = cluster.nodes[0].client;
    for path in ["/livez", "/livez/serializable_read", "/readyz/linearizable_read", "/readyz/non_learner"] {
        assert_eq!(http::get(address, path), (200, "ok\n".to_string()), "{path}");
    }
    let (code, listed) = http::get(address, "/readyz?verbose&exclude=non_learner");
    assert!(code == 200 && listed.contains("[+]linearizable_read ok\n") && !listed.contains("non_learner"), "{listed}");
    assert_eq!(http::get(address, "/readyz/nothing").0, 404);

    let compare = r#"{"result": "equal", "target": "VERSION", "key": "YQ==", "version": 0, "new_in_4": [1]}"#;
    let put = r#"{"request_put": {"key": "YQ==", "value": "Yg=="}}"#;
    let (code, done) =
        http::post(address, "/v3beta/kv/txn", &format!(r#"{{"compare": [{compare}], "success": [{put}]}}"#));
    assert!(code == 200 && done.contains(r#""succeeded":true"#), "{code}: {done}");

    let (code, refused) = http::post(address, "/v3/lock/lock", r#"{"name": "YQ==", "lease": "999"}"#);
    assert!(code == 500 && refused.contains("requested lease not found"), "{code}: {refused}");

    let asked = |origin: &str| {
        let headers = format!("origin: {origin}\r\naccess-control-request-method: POST\r\n");
        http::whole_answer(address, "OPTIONS", "/v3/kv/put", &headers, "").expect("an answer")
    };
    let (code, head, _) = asked("https://console.example.org");
    assert!(code == 200 && head.contains("access-control-allow-origin: https://console.example.org"), "{head}");
    let (_, head, _) = asked("https://elsewhere.example.org");
    assert!(!head.contains("access-control-allow"), "{head}");
}

/// As large as etcd takes them, once no node's program ends at such an entry.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_value_may_have_one_and_a_half_mebibytes() {
    let (large, too_large) = ("x".repeat(1_500_000), "x".repeat(1_600_000));
    let mut cluster = Cluster::start("etcd-large", 3).await;
    let server = Server::of(&cluster, 0).await;
    server.put("k", &large).await.expect("it is taken");
    assert_eq!(server.put("k", &too_large).await.expect_err("it is refused").code(), Code::InvalidArgument);
    for node in 0..3 {
        assert!(cluster.nodes[node].stop().success());
        cluster.nodes[node].start();
        let server = Server::of(&cluster, node).await;
        cluster.wait_until_serving().await;
        assert_eq!(server.known("k").await.map(|value| value.len()), Some(large.len()));
    }
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_keys_of_five_nodes_outlive_any_two() {
    let mut cluster = Cluster::start("etcd-five", 5).await;
    let server = Server::of(&cluster, 4).await;
    server.put("k", "1").await.expect("it is put");
    wait_until("all five to vote", || async {
        server.members().await.iter().all(|member| !member.is_learner).then_some(())
    })
    .await;
    cluster.nodes[..2].iter_mut().for_each(|node| node.kill());
    wait_until("the others to go on", || async { server.put("k", "2").await.ok() }).await;
    cluster.nobody_panicked();
}
