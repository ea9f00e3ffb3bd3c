//! Five nodes tolerate any two failures, and the status says so.

use crate::kafka::connections::{ask, connect};
use crate::schemas::call;
use crate::support::{json_lines, run, wait_for, wait_until, Cluster, TIMEOUT};
use balsa::batch::RecordRef;
use balsa::client::{Acknowledged, Client, GroupPosition, Outgoing};
use balsa::ids::Offset;
use balsa::kafka::messages::*;
use balsa::kafka::{apis, errors};
use serde_json::{json, Value};
use std::net::SocketAddr;

fn status(cluster: &Cluster) -> Option<Value> {
    json_lines(&cluster.balsa(&["status", "-o", "json"])).pop()
}

/// Returns the status, once it has this tolerance and a limit of this kind.
fn wait_for_tolerance(cluster: &Cluster, failures: u32, limit: &str) -> Value {
    let holds = |status: &Value| {
        status["tolerance"]["node_failures"] == failures && status["tolerance"]["limits"][0]["kind"] == limit
    };
    wait_for(&format!("a tolerance of {failures}, limited by {limit}"), || status(cluster).filter(holds))
}

/// Kills two nodes, and returns once the others have elected all leaders.
fn kill(cluster: &mut Cluster, pair: [usize; 2]) {
    pair.iter().for_each(|node| cluster.nodes[*node].kill());
    wait_for_tolerance(cluster, 0, "nodes_down");
    wait_for_leaders_outside(cluster, pair);
}

fn wait_for_leaders_outside(cluster: &Cluster, pair: [usize; 2]) {
    let is_led = |it: &Value| it["leader"].as_u64().is_some_and(|leader| !pair.contains(&(leader as usize - 1)));
    wait_for("new leaders", || status(cluster)?["partitions"].as_array()?.iter().all(is_led).then_some(()));
}

/// Uses everything that an internal topic stores, through one node. `round` counts the calls from 0.
async fn use_everything(cluster: &Cluster, node: usize, round: u64) {
    let (client, address) = (cluster.client_of(node), cluster.nodes[node].client);
    run_a_job(&client, round).await;
    join_a_group(cluster, address, round).await;

    let path = format!("/subjects/s{round}/versions");
    let schema = json!({"schema": json!({"type": "fixed", "name": "F", "size": round + 1}).to_string()});
    wait_for("the registry", || (call(address, "POST", &path, &schema).0 == 200).then_some(()));
    let subjects = wait_for("the subjects", || call(address, "GET", "/subjects", &Value::Null).1.as_array().cloned());
    assert_eq!(subjects.len() as u64, round + 1);

    let put = ["kv", "put", &format!("k{round}"), "v", "--servers", &address.to_string()];
    wait_for("the keys", || cluster.balsa(&put).status.success().then_some(()));
    let keys = json_lines(&cluster.balsa(&["kv", "get", "k", "--prefix", "-o", "json"]));
    assert_eq!(keys.len() as u64, round + 1);
}

/// A transaction appends a job and commits an offset, and a worker accepts the job.
async fn run_a_job(client: &Client, round: u64) {
    let (value, offsets) =
        (round.to_string(), [GroupPosition { topic: "t".into(), partition: 0, offset: Offset(round) }]);
    let mut transaction = client.transaction().await.expect("it begins");
    let record = RecordRef { value: Some(value.as_bytes()), ..RecordRef::default() };
    transaction.append("t", Outgoing { partition: Some(0), record }).await.expect("it is buffered");
    transaction.commit_offsets("billing", &offsets).await.expect("the offsets are sent");
    transaction.commit().await.expect("it commits");
    assert_eq!(client.consumer_group("billing").await.unwrap().unwrap().positions, offsets);

    let worker = client.worker("t", "workers").await.expect("it joins");
    let jobs = worker.acquire(9, TIMEOUT).await.expect("the queue is available");
    assert_eq!(jobs.len(), 1, "the earlier jobs stay accepted");
    assert_ne!(jobs[0].accept().await.expect("it is accepted"), Acknowledged::LockLost);
    worker.close().await;
}

/// A Kafka consumer finds the coordinator, and is assigned the partition.
async fn join_a_group(cluster: &Cluster, address: SocketAddr, round: u64) {
    let group_id = format!("readers-{round}");
    let find = FindCoordinatorRequest { coordinator_keys: vec![group_id.clone()], ..Default::default() };
    let join = ConsumerGroupHeartbeatRequest {
        group_id,
        member_id: "member".into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec!["t".into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let assignment = wait_until("an assignment", || async {
        let found: FindCoordinatorResponse = ask(&mut connect(address), apis::FIND_COORDINATOR, &find);
        let coordinator = cluster.nodes.iter().find(|node| node.id as i32 == found.coordinators[0].node_id)?;
        let joined: ConsumerGroupHeartbeatResponse =
            ask(&mut connect(coordinator.client), apis::CONSUMER_GROUP_HEARTBEAT, &join);
        joined.assignment.filter(|_| joined.error_code == errors::NONE)
    })
    .await;
    assert_eq!(assignment.topic_partitions[0].partitions, [0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "is slow; run: cargo test --test nodes -- --ignored five_nodes::"]
async fn a_cluster_that_has_grown_to_five_nodes_serves_everything_without_any_two_of_them() {
    let mut cluster = Cluster::start("five-pairs", 3).await;
    run(&cluster, "topic create t", "");
    use_everything(&cluster, 0, 0).await;
    for id in [4, 5] {
        cluster.lay_out_joining(id).start();
        cluster.wait_until_up().await;
    }
    wait_for_tolerance(&cluster, 1, "replication");
    run(&cluster, "topic alter t --replication 5", "");

    let pairs = (0..5).flat_map(|one| (one + 1..5).map(move |other| [one, other]));
    for (round, pair) in (1..).zip(pairs) {
        wait_for_tolerance(&cluster, 2, "node_count");
        cluster.wait_until_up().await;
        kill(&mut cluster, pair);
        use_everything(&cluster, (0..5).find(|node| !pair.contains(node)).expect("three are left"), round).await;
        pair.iter().for_each(|node| cluster.nodes[*node].start());
    }
    cluster.nobody_panicked();
}
