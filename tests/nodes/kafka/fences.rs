//! A producer's fence in its client id. `tests/kafka/fences` has real clients.

use super::connections::{answer, batch, connect, framed};
use crate::support::{expect, printed, run, wait_for, Cluster};
use balsa::kafka::apis::{self, Api};
use balsa::kafka::client_side::Asked;
use balsa::kafka::errors::{NONE, NOT_LEADER_OR_FOLLOWER, UNKNOWN_TOPIC_OR_PARTITION};
use balsa::kafka::messages::*;
use std::io::Write;
use std::net::SocketAddr;

const INVALID_REQUEST: i16 = 42;
const POLICY_VIOLATION: i16 = 44;

fn produce(node: SocketAddr, client: &str, index: i32) -> i16 {
    let partitions = vec![ProducePartition { index, records: Some(batch(1)) }];
    let topics = vec![ProduceTopic { name: "t".into(), partitions }];
    let request = ProduceRequest { acks: -1, timeout_ms: 20_000, topics, transactional_id: None };
    let api = Api::of(apis::PRODUCE).unwrap();
    let asked = Asked { api, version: api.newest_by_name(), correlation: 1, client };
    wait_for("a leader", || {
        let mut connection = connect(node);
        connection.write_all(&framed(&asked.request(&request).concat())).unwrap();
        let response: ProduceResponse = asked.answer(answer(&mut connection).unwrap().into()).unwrap();
        let code = response.responses[0].partitions[0].error_code;
        (![NOT_LEADER_OR_FOLLOWER, UNKNOWN_TOPIC_OR_PARTITION].contains(&code)).then_some(code)
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fence_holds_through_a_forwarding_node_and_in_an_added_partition() {
    let cluster = Cluster::start_with("kafka-fences", 3, "one_address = true").await;
    run(&cluster, "topic create t", "");
    assert_eq!(produce(cluster.nodes[0].client, "billing;fence=nightly:42", 0), NONE);
    expect(&cluster.balsa(&["append", "t", "stale", "--fence", "nightly=41"]), 4, &["42"]);
    run(&cluster, "topic alter t --partitions 2", "");
    for node in &cluster.nodes {
        for partition in [0, 1] {
            assert_eq!(produce(node.client, "billing;fence=nightly:41", partition), POLICY_VIOLATION);
        }
        assert_eq!(produce(node.client, "billing;fence=nightly", 0), INVALID_REQUEST);
    }
    assert_eq!(produce(cluster.nodes[1].client, "billing;fence=nightly:42", 1), NONE);
    assert_eq!(printed(&cluster.balsa(&["read", "t", "-o", "json"])).lines().count(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn raising_a_fence_completes_only_once_open_transactions_have_ended() {
    let cluster = Cluster::start("fence-waits", 1).await;
    run(&cluster, "topic create t --partitions 2", "");
    let mut transaction = cluster.client().transaction().await.unwrap();
    transaction.append_batch("t", 0, batch(1)).await.unwrap();
    let raise = || cluster.balsa(&["topic", "fence", "t", "nightly=2", "--timeout", "2s"]);
    expect(&raise(), 6, &["transaction"]);
    for partition in ["0", "1"] {
        expect(&cluster.balsa(&["append", "t", "stale", "--fence", "nightly=1", "-p", partition]), 4, &[]);
    }
    transaction.commit().await.unwrap();
    run(&cluster, "topic fence t nightly=2", "");
    assert_eq!(printed(&cluster.balsa(&["read", "t", "-o", "json"])).lines().count(), 1);
}
