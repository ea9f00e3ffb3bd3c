//! What clients are told of versions, nodes, topics and coordinators.

use super::client::*;
use crate::{apis, dialled, KafkaOptions};
use balsa_access::{Kind, Operation};
use balsa_common::ids::NodeId;
use balsa_server::arrival::Proof;
use balsa_state::catalog::{CatalogCommand, TopicDefaults};
use std::time::Duration;

fn broker(node_id: i32) -> Broker {
    Broker { node_id, host: format!("127.0.0.{node_id}"), port: 1, rack: None }
}

/// Name, code and number of partitions of each topic.
fn topics(response: &MetadataResponse) -> Vec<(&str, i16, usize)> {
    response.topics.iter().map(|it| (it.name.as_deref().unwrap_or("?"), it.error_code, it.partitions.len())).collect()
}

fn making(create_topics: Option<bool>, topic_partitions: Option<u32>) -> KafkaOptions {
    KafkaOptions { defaults: TopicDefaults { create_topics, topic_partitions }, one_address: false }
}

#[tokio::test]
async fn the_released_versions_are_offered() {
    #[rustfmt::skip]
    let released = [
        (0, 0, 9), (1, 4, 12), (2, 1, 6), (3, 0, 12), (8, 2, 8), (9, 1, 8), (10, 0, 4), (11, 0, 9), (12, 0, 4), (13, 0, 4),
        (14, 0, 5), (15, 0, 6), (16, 0, 4), (17, 0, 1), (18, 0, 4), (19, 2, 7), (20, 1, 6), (21, 0, 2), (22, 0, 4), (23, 2, 4),
        (29, 0, 3), (30, 0, 3), (31, 0, 3), (32, 1, 4), (33, 0, 2), (35, 1, 4), (36, 0, 2), (37, 0, 3), (42, 0, 2), (44, 0, 1),
        (47, 0, 0), (48, 0, 1), (50, 0, 0), (51, 0, 0), (60, 0, 1),
    ];
    let node = ServingNode::among(1).await;
    let mut client = Client::of(&node);
    let offered = client.ask_in(2, ApiVersionsRequest::default()).await;
    assert_eq!(offered.error_code, NONE);
    for (key, oldest, newest) in released {
        let api = offered.api_keys.iter().find(|api| api.api_key == key).expect("it is still served");
        assert!(api.min_version <= oldest && newest <= api.max_version, "request {key}");
    }

    client.send_in(3, ApiVersionsRequest::default()).await;
    assert_eq!(
        client.receive_bytes().await[..7],
        [0, 0, 0, 77, 0, 0, apis::SERVED.len() as u8 + 1],
        "its header has no tagged fields"
    );
}

#[test]
fn clients_dial_a_host_without_brackets() {
    assert_eq!(dialled("[::1]:7400"), ("::1".into(), 7400));
    assert_eq!(dialled("balsa-0.balsa:65535"), ("balsa-0.balsa".into(), 65535));
}

#[tokio::test]
async fn metadata_names_all_nodes_and_each_partitions_leader_and_replicas() {
    let node = ServingNode::among(3).await;
    let groups = node.topic("t", 3, 3);
    groups.iter().for_each(|group| node.place(*group, &[2, 1, 3]));
    node.reach(&[3]);
    node.give_away(groups[1], 3);
    node.driver().group(groups[2]).step_down(None);
    let partition = |partition_index, error_code, leader_id, leader_epoch| MetadataPartition {
        error_code,
        partition_index,
        leader_id,
        leader_epoch,
        replica_nodes: vec![2, 1, 3],
        isr_nodes: vec![1, 3],
        offline_replicas: vec![2],
    };
    let partitions =
        vec![partition(0, NONE, 1, 1), partition(1, NONE, 3, 7), partition(2, LEADER_NOT_AVAILABLE, -1, 0)];
    let expected = MetadataResponse {
        brokers: vec![broker(1), broker(3)],
        cluster_id: Some(node.catalog().cluster().unwrap().id.to_string()),
        controller_id: 1,
        topics: vec![MetadataTopic { name: Some("t".into()), topic_id: [b't'; 16], partitions, ..Default::default() }],
        ..Default::default()
    };
    let mut client = Client::of(&node);
    assert_eq!(client.ask(metadata(&["t"])).await, expected);
    assert_eq!(client.ask(metadata(&["t"; 100])).await, expected, "a repeated topic is described once");

    let broker =
        |broker_id| ClusterBroker { broker_id, host: format!("127.0.0.{broker_id}"), port: 1, ..Default::default() };
    let expected = DescribeClusterResponse {
        cluster_id: expected.cluster_id.unwrap(),
        controller_id: 1,
        brokers: vec![broker(1), broker(3)],
        cluster_authorized_operations: i32::MIN,
        ..Default::default()
    };
    assert_eq!(client.ask(DescribeClusterRequest::default()).await, expected);
    let all = client.ask(DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() }).await.brokers;
    assert_eq!(all, [broker(1), ClusterBroker { is_fenced: true, ..broker(2) }, broker(3)]);
}

#[tokio::test]
async fn no_list_means_all_topics_and_an_empty_one_does_in_the_first_version_alone() {
    let node = ServingNode::among(1).await;
    node.coordinate();
    node.topic("a", 2, 1);
    node.create_topic_elsewhere("b", 1);
    let (mut client, all) = (Client::of(&node), [("a", NONE, 2), ("b", NONE, 1)]);
    assert_eq!(topics(&client.ask(MetadataRequest::default()).await), all);
    assert_eq!(topics(&client.ask_in(0, metadata(&[])).await), all);
    assert_eq!(topics(&client.ask_in(0, metadata(&["b"])).await), all[1..]);
    assert_eq!(topics(&client.ask_in(1, metadata(&[])).await), []);
}

#[tokio::test]
async fn a_topic_is_found_by_name_or_id_and_called_unknown_only_by_a_majority() {
    let node = ServingNode::among(1).await;
    node.topic("a", 2, 1);
    node.create_topic_elsewhere("b", 1);
    let (mut client, too_long) = (Client::of(&node), "x".repeat(250));
    let told = client.ask(metadata(&["b", "c", &too_long, "a"])).await;
    let expected =
        [("b", NONE, 1), ("c", UNKNOWN_TOPIC_OR_PARTITION, 0), (&too_long, INVALID_TOPIC, 0), ("a", NONE, 2)];
    assert_eq!(topics(&told), expected);

    let by_id = [b'a', b'z'].map(|letter| MetadataRequestTopic { topic_id: [letter; 16], name: None });
    let told = client.ask(MetadataRequest { topics: Some(by_id.into()), ..Default::default() }).await;
    assert_eq!(topics(&told), [("a", NONE, 2), ("?", UNKNOWN_TOPIC_ID, 0)]);
    assert_eq!(told.topics[1].topic_id, [b'z'; 16]);

    node.set_majority(CATALOG, false);
    assert_eq!(topics(&client.ask(metadata(&["a", "c"])).await), [("a", NONE, 2), ("c", LEADER_NOT_AVAILABLE, 0)]);
    assert_eq!(topics(&client.ask(MetadataRequest::default()).await), [("a", NONE, 2), ("b", NONE, 1)]);
}

#[tokio::test]
async fn a_topic_is_made_with_its_first_use_if_client_and_cluster_allow_it() {
    let (open, yes, no) = (making(None, None), making(Some(true), Some(3)), making(Some(false), None));
    for (file, cluster, is_allowed, partitions) in [
        (open, open, true, 0),
        (yes, open, false, 0),
        (yes, open, true, 3),
        (yes, no, true, 0),
        (no, making(Some(true), None), true, 1),
        (yes, making(None, Some(2)), true, 2),
    ] {
        let node = ServingNode::among(1).await;
        node.lead_new_partitions();
        let set = CatalogCommand::SetDefaults { node: NodeId(0), said: cluster.defaults };
        node.agree_elsewhere(CATALOG, &set.encode());
        let request = MetadataRequest { allow_auto_topic_creation: is_allowed, ..metadata(&["new"]) };
        let told = Client::with(&node, file, Proof::Plain).ask(request).await;
        let code = if partitions > 0 { NONE } else { UNKNOWN_TOPIC_OR_PARTITION };
        assert_eq!(topics(&told), [("new", code, partitions)], "{file:?} {cluster:?}");
        assert_eq!(node.catalog().partition_count(), partitions);
    }
}

#[tokio::test]
async fn old_clients_make_topics_without_saying_so_and_several_may_at_once() {
    let node = ServingNode::among(1).await;
    node.lead_new_partitions();
    let [mut one, mut other] = [(); 2].map(|()| Client::with(&node, making(Some(true), None), Proof::Plain));
    let ask = || metadata(&["new", "no name"]);
    let (first, second) = tokio::join!(one.ask_in(3, ask()), other.ask_in(3, ask()));
    for told in [first, second] {
        assert_eq!(topics(&told), [("new", NONE, 1), ("no name", INVALID_TOPIC, 0)]);
    }
}

#[tokio::test]
async fn a_user_sees_its_topics_and_what_it_may_do() {
    let node = ServingNode::among(1).await;
    node.topic("a", 1, 1);
    node.topic("b", 1, 1);
    let rights = [
        (Operation::Read, Kind::Topic, "a"),
        (Operation::AlterConfigs, Kind::Topic, "a"),
        (Operation::Describe, Kind::Topic, "new"),
        (Operation::Alter, Kind::Cluster, ""),
    ];
    node.allow_ann(&rights);
    let mut ann = Client::with(&node, making(Some(true), None), Proof::Client("ann".into()));
    let all = MetadataRequest { include_topic_authorized_operations: true, ..Default::default() };
    let told = ann.ask(all.clone()).await;
    assert_eq!(topics(&told), [("a", NONE, 1)]);
    assert_eq!(told.topics[0].topic_authorized_operations, 1 << 3 | 1 << 8 | 1 << 10 | 1 << 11);

    let told = ann.ask(MetadataRequest { topics: metadata(&["b", "c", "new"]).topics, ..all.clone() }).await;
    assert_eq!(topics(&told), ["b", "c", "new"].map(|name| (name, TOPIC_AUTHORIZATION_FAILED, 0)));
    assert!(told.topics.iter().all(|topic| topic.topic_authorized_operations == i32::MIN));
    let by_id = Some(vec![MetadataRequestTopic { topic_id: [b'b'; 16], name: None }]);
    assert_eq!(topics(&ann.ask(MetadataRequest { topics: by_id, ..all.clone() }).await), [("?", UNKNOWN_TOPIC_ID, 0)]);

    let cluster = DescribeClusterRequest { include_cluster_authorized_operations: true, ..Default::default() };
    assert_eq!(ann.ask(cluster.clone()).await.cluster_authorized_operations, 1 << 7 | 1 << 8);
    // Kafka's numbers for somebody who may do everything.
    let mut root = Client::with(&node, KafkaOptions::default(), Proof::Client("root".into()));
    assert_eq!(root.ask(cluster).await.cluster_authorized_operations, 8096);
    assert_eq!(root.ask(all).await.topics[1].topic_authorized_operations, 3576);
}

#[tokio::test(start_paused = true)]
async fn the_coordinator_is_named_for_each_group_that_the_user_may_describe() {
    let node = ServingNode::among(2).await;
    let offsets = node.coordinate();
    let mut ann = Client::who_may(&node, &[(Operation::Read, Kind::Group, "g")]);
    let find = |key_type| FindCoordinatorRequest { key: "g".into(), key_type, coordinator_keys: texts(&["h", "g"]) };
    let old = |it: FindCoordinatorResponse| (it.error_code, it.node_id, it.host, it.port);
    assert_eq!(old(ann.ask_in(0, find(0)).await), (NONE, 1, "127.0.0.1".into(), 1));
    assert_eq!(old(ann.ask_in(3, find(1)).await), (TRANSACTIONAL_ID_AUTHORIZATION_FAILED, -1, String::new(), -1));
    assert_eq!(old(ann.ask_in(3, find(2)).await), (UNSUPPORTED_VERSION, -1, String::new(), -1), "of share groups");

    node.driver().group(offsets).step_down(None);
    assert_eq!(old(ann.ask_in(3, find(0)).await), (COORDINATOR_NOT_AVAILABLE, -1, String::new(), -1));

    node.give_away(offsets, 2);
    let found = ann.ask_in(4, find(0)).await.coordinators;
    let found: Vec<_> = found.iter().map(|it| (&*it.key, it.error_code, it.node_id, &*it.host, it.port)).collect();
    assert_eq!(found, [("h", GROUP_AUTHORIZATION_FAILED, -1, "", -1), ("g", NONE, 2, "127.0.0.2", 1)]);
}

#[tokio::test]
async fn a_search_for_the_coordinator_waits_for_its_election() {
    for key_type in [0, 1] {
        let node = ServingNode::among(2).await;
        let (offsets, mut client) = (node.coordinate(), Client::of(&node));
        node.driver().group(offsets).step_down(None);
        client.send(FindCoordinatorRequest { key_type, coordinator_keys: texts(&["g"]), ..Default::default() }).await;
        let early = tokio::time::timeout(Duration::from_millis(100), client.receive_bytes()).await;
        assert!(early.is_err(), "key type {key_type} is answered before the election");
        node.give_away(offsets, 2);
        let found = client.receive::<FindCoordinatorRequest>().await.coordinators.remove(0);
        assert_eq!((found.error_code, found.node_id), (NONE, 2), "key type {key_type}");
    }
}

#[tokio::test]
async fn an_unreachable_node_is_listed_only_as_a_leader_or_by_a_node_without_a_majority() {
    let node = ServingNode::among(3).await;
    let (group, mut client) = (node.topic("t", 1, 3)[0], Client::of(&node));
    let mut listed = async || Vec::from_iter(client.ask(metadata(&["t"])).await.brokers.iter().map(|it| it.node_id));
    assert_eq!(listed().await, [1, 2, 3]);
    node.reach(&[3]);
    assert_eq!(listed().await, [1, 3]);
    node.give_away(group, 2);
    assert_eq!(listed().await, [1, 2, 3]);
}

#[tokio::test]
async fn librdkafka_gets_unreachable_nodes_too_once_it_may_be_a_producer() {
    let node = ServingNode::among(3).await;
    node.topic("t", 1, 3);
    node.coordinate();
    node.reach(&[3]);
    for (name, listed) in [("librdkafka", 3), ("confluent-kafka-go", 3), ("apache-kafka-java", 2)] {
        let mut client = Client::named(&node, name).await;
        assert_eq!(client.ask(metadata(&[])).await.brokers.len(), 2, "{name} may be an admin client");
        assert_eq!(client.ask(metadata(&["t"])).await.brokers.len(), listed, "{name}");
        assert_eq!(client.ask(metadata(&[])).await.brokers.len(), listed, "{name}");

        let mut client = Client::named(&node, name).await;
        client
            .ask(FindCoordinatorRequest { key_type: 1, coordinator_keys: texts(&["tx"]), ..Default::default() })
            .await;
        assert_eq!(client.ask(metadata(&[])).await.brokers.len(), listed, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_an_isolated_node_disconnects_clients_and_only_those_that_keep_finding_no_leader() {
    let node = ServingNode::among(3).await;
    node.topic("led", 1, 1);
    for group in [node.topic("t", 1, 3)[0], node.coordinate()] {
        node.driver().group(group).step_down(None);
    }
    let find = || FindCoordinatorRequest { coordinator_keys: texts(&["g"]), ..Default::default() };
    let code = async |client: &mut Client, name| client.ask(metadata(&[name])).await.topics[0].partitions[0].error_code;
    let [mut producer, mut consumer, mut patient] = [(); 3].map(|()| Client::of(&node));
    for client in [&mut producer, &mut consumer, &mut patient] {
        assert_eq!(code(client, "t").await, LEADER_NOT_AVAILABLE);
    }

    // This waits for an election, which outlasts the grace period of all three.
    consumer.send(find()).await;
    assert_eq!(consumer.end().await, "");
    assert_eq!(code(&mut producer, "led").await, NONE);
    producer.send(metadata(&["t"])).await;
    assert_eq!(producer.end().await, "");

    node.reach(&[3]);
    assert_eq!(code(&mut patient, "t").await, LEADER_NOT_AVAILABLE);
}
