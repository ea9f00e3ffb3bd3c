//! Topics are created, grown, measured and deleted.

use super::client::*;
use crate::KafkaOptions;
use balsa_access::{Kind, Operation};
use balsa_common::ids::NodeId;
use balsa_group::driver::CommandError;
use balsa_server::arrival::Proof;
use balsa_state::catalog::{CatalogCommand, TopicDefaults, TopicSettings};

fn new(name: &str, num_partitions: i32, replication_factor: i16) -> CreatableTopic {
    CreatableTopic { name: name.into(), num_partitions, replication_factor, ..Default::default() }
}

fn with(settings: &[(&str, &str)], topic: CreatableTopic) -> CreatableTopic {
    let configs = settings.iter().map(|&(name, value)| ConfigValue { name: name.into(), value: Some(value.into()) });
    CreatableTopic { configs: configs.collect(), ..topic }
}

/// Code, partitions and replicas of each topic.
async fn create(client: &mut Client, topics: Vec<CreatableTopic>, validate_only: bool) -> Vec<(i16, i32, i16)> {
    let names: Vec<String> = topics.iter().map(|topic| topic.name.clone()).collect();
    let created = client.ask(CreateTopicsRequest { topics, validate_only, timeout_ms: 0 }).await.topics;
    assert!(created.iter().map(|topic| &topic.name).eq(&names));
    assert!(created.iter().all(|topic| topic.error_message.is_some() == (topic.error_code != NONE)));
    created.iter().map(|topic| (topic.error_code, topic.num_partitions, topic.replication_factor)).collect()
}

async fn grow(client: &mut Client, counts: &[(&str, i32)], validate_only: bool) -> Vec<i16> {
    let topics =
        counts.iter().map(|&(name, count)| CreatePartitionsTopic { name: name.into(), count, assignments: None });
    let results =
        client.ask(CreatePartitionsRequest { topics: topics.collect(), validate_only, timeout_ms: 0 }).await.results;
    assert!(results.iter().map(|topic| &topic.name).eq(counts.iter().map(|(name, _)| name)));
    results.iter().map(|topic| topic.error_code).collect()
}

/// Name, partitions and replicas of each topic.
fn there(node: &ServingNode) -> Vec<String> {
    node.catalog()
        .topics()
        .map(|topic| format!("{} {}x{}", topic.name, topic.groups.len(), topic.replication))
        .collect()
}

#[tokio::test]
async fn a_dry_run_says_what_a_creation_does_and_creates_nothing() {
    let node = ServingNode::among(4).await;
    node.topic("old", 1, 1);
    node.lead_new_partitions();
    let assignments = vec![ReplicaAssignment { partition_index: 0, broker_ids: vec![1] }];
    let refused = |code| (code, -1, -1);
    let (topics, expected): (Vec<_>, Vec<_>) = [
        (new("a", -1, -1), (NONE, 1, 3)),
        (new("old", 1, 1), refused(TOPIC_ALREADY_EXISTS)),
        (new("no name", 1, 1), refused(INVALID_TOPIC)),
        (new(":keys", 1, 1), refused(INVALID_TOPIC)),
        (new("x", 0, 1), refused(INVALID_PARTITIONS)),
        (new("x", -2, 1), refused(INVALID_PARTITIONS)),
        (new("x", 10_001, 1), refused(INVALID_PARTITIONS)),
        (new("x", 1, 10), refused(INVALID_REPLICATION_FACTOR)),
        (new("x", 1, 0), refused(INVALID_REPLICATION_FACTOR)),
        (new("x", 1, 5), refused(INVALID_REPLICATION_FACTOR)),
        (CreatableTopic { assignments, ..new("x", -1, -1) }, refused(INVALID_REPLICA_ASSIGNMENT)),
        (with(&[("retention.ms", "1"), ("cleanup.policy", "shred")], new("x", 1, 1)), refused(INVALID_CONFIG)),
        (new("b", 2, 4), (NONE, 2, 4)),
        (new("c", 1, 1), (NONE, 1, 1)),
    ]
    .into_iter()
    .unzip();
    let mut client = Client::of(&node);
    assert_eq!(create(&mut client, topics.clone(), true).await, expected);
    assert_eq!(node.proposed(CATALOG).len(), 0);
    assert_eq!(create(&mut client, topics, false).await, expected);
    assert_eq!(create(&mut client, vec![new("x", 10_000, 1)], true).await, [(NONE, 10_000, 1)]);
    assert_eq!(there(&node), ["a 1x3", "b 2x4", "c 1x1", "old 1x1"]);
}

#[tokio::test]
async fn what_is_left_open_follows_the_newest_defaults_then_the_file_and_the_number_of_nodes() {
    let node = ServingNode::among(2).await;
    node.lead_new_partitions();
    let partitions = |count| TopicDefaults { create_topics: None, topic_partitions: Some(count) };
    let mut client = Client::with(&node, KafkaOptions { defaults: partitions(4), one_address: false }, Proof::Plain);
    assert_eq!(create(&mut client, vec![new("a", -1, -1)], true).await, [(NONE, 4, 2)]);
    node.agree_elsewhere(CATALOG, &CatalogCommand::SetDefaults { node: NodeId(0), said: partitions(5) }.encode());
    assert_eq!(create(&mut client, vec![new("a", -1, -1)], false).await, [(NONE, 5, 2)]);

    node.set_majority(CATALOG, false);
    assert_eq!(create(&mut client, vec![new("b", 1, 1)], true).await, [(NOT_ENOUGH_REPLICAS, -1, -1)]);
}

#[tokio::test]
async fn the_right_to_create_is_enough_to_create_a_topic_with_its_settings() {
    let node = ServingNode::among(1).await;
    node.lead_new_partitions();
    let mut ann = Client::who_may(&node, &[(Operation::Create, Kind::Topic, "t")]);
    let settings = [
        ("retention.ms", "5"),
        ("retention.bytes", "6"),
        ("max.message.bytes", "700"),
        ("message.timestamp.type", "LogAppendTime"),
        ("segment.ms", "8"),
    ];
    let topics = vec![with(&settings, new("t", 1, 1)), new("u", 1, 1)];
    assert_eq!(create(&mut ann, topics.clone(), true).await, [(NONE, 1, 1), (TOPIC_AUTHORIZATION_FAILED, -1, -1)]);
    let created = ann.ask(CreateTopicsRequest { topics, ..Default::default() }).await.topics;
    let topic = node.catalog().topic("t").unwrap().clone();
    assert_eq!((created[0].error_code, created[0].topic_id), (NONE, topic.id.0));
    assert_eq!((created[1].error_code, &created[1].configs), (TOPIC_AUTHORIZATION_FAILED, &Some(Vec::new())));
    assert_eq!(topic.settings, TopicSettings { retention_ms: Some(5), retention_bytes: Some(6), has_log_time: true });
    assert_eq!(topic.batch_bytes_max, 700);
    assert_eq!(node.service.topics().kept_settings("t").get("segment.ms").map(|value| &**value), Some("8"));
}

#[tokio::test]
async fn partitions_are_added_and_never_taken_away_or_placed() {
    let node = ServingNode::among(1).await;
    node.topic("a", 2, 1);
    node.topic("b", 2, 1);
    let mut client = Client::of(&node);
    let counts = [("a", 2), ("a", 1), ("a", -1), ("c", 3), ("b", 3)];
    let expected = [INVALID_PARTITIONS, INVALID_PARTITIONS, INVALID_PARTITIONS, UNKNOWN_TOPIC_OR_PARTITION, NONE];
    assert_eq!(grow(&mut client, &counts, true).await, expected);
    let placed = CreatePartitionsTopic { name: "a".into(), count: 3, assignments: Some(vec![Default::default()]) };
    let placed = client.ask(CreatePartitionsRequest { topics: vec![placed], ..Default::default() }).await;
    assert_eq!(placed.results[0].error_code, INVALID_REPLICA_ASSIGNMENT);
    assert_eq!(grow(&mut client, &[("a", 10_000), ("a", 10_001)], true).await, [NONE, INVALID_PARTITIONS]);
    assert_eq!(grow(&mut client, &[("a", 10_001)], false).await, [INVALID_PARTITIONS]);
    assert_eq!(there(&node), ["a 2x1", "b 2x1"]);

    node.lead_new_partitions();
    assert_eq!(grow(&mut client, &counts, false).await, expected);
    assert_eq!(there(&node), ["a 2x1", "b 3x1"]);
}

#[tokio::test]
async fn a_growth_that_fails_for_the_moment_is_not_called_invalid() {
    let node = ServingNode::among(1).await;
    node.topic("a", 2, 1);
    let mut client = Client::of(&node);
    node.driver().group(CATALOG).records.refusals.push_back(CommandError::ShuttingDown { handed_over: true });
    assert_eq!(grow(&mut client, &[("a", 3)], false).await, [REQUEST_TIMED_OUT], "it may have happened");
    node.set_majority(CATALOG, false);
    assert_eq!(grow(&mut client, &[("a", 3)], false).await, [NOT_LEADER_OR_FOLLOWER]);
}

#[tokio::test]
async fn topics_are_deleted_by_name_or_id_and_those_of_balsa_itself_stay() {
    let node = ServingNode::among(1).await;
    let offsets = node.coordinate();
    for name in ["a", "b", "c", "d"] {
        node.topic(name, 1, 1);
    }
    let mut client = Client::of(&node);
    let outcomes = |response: DeleteTopicsResponse| -> Vec<_> {
        response.responses.into_iter().map(|it| (it.name.unwrap_or_default(), it.topic_id[0], it.error_code)).collect()
    };
    let by_name = DeleteTopicsRequest { topic_names: texts(&["x", ":consumers", "a"]), ..Default::default() };
    assert_eq!(
        outcomes(client.ask_in(5, by_name).await),
        [("x".into(), 0, UNKNOWN_TOPIC_OR_PARTITION), (":consumers".into(), 0, INVALID_REQUEST), ("a".into(), 0, NONE)]
    );
    let by_id = |letter| DeletableTopic { name: None, topic_id: [letter; 16] };
    let topics = vec![by_id(b'a'), by_id(b'b'), DeletableTopic { name: Some("c".into()), ..Default::default() }];
    assert_eq!(
        outcomes(client.ask_in(6, DeleteTopicsRequest { topics, ..Default::default() }).await),
        [(String::new(), b'a', UNKNOWN_TOPIC_ID), ("b".into(), b'b', NONE), ("c".into(), b'c', NONE)]
    );
    assert_eq!(there(&node), ["d 1x1"]);
    assert!(node.catalog().partition(offsets).is_some());
}

#[tokio::test]
async fn the_disk_is_described_for_the_partitions_that_are_here_and_were_asked_for() {
    let node = ServingNode::among(2).await;
    let groups = [node.topic("a", 3, 1), node.topic("b", 1, 1)].concat();
    node.give_away(groups[1], 2);
    node.driver().group(groups[2]).stored_bytes = 5_000;
    node.driver().status.disk.free_bytes = 900;
    let mut client = Client::of(&node);
    let places = |dir: &LogDir| -> Vec<String> {
        let all = dir.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |one| (topic, one)));
        all.map(|(topic, one)| format!("{}/{} {}k", topic.name, one.partition_index, one.partition_size / 1_000))
            .collect()
    };
    let dir = client.ask(DescribeLogDirsRequest { topics: None }).await.results.remove(0);
    assert_eq!((places(&dir), dir.usable_bytes), (texts(&["a/0 0k", "a/2 5k", "b/0 0k"]), 900));
    let topics = Some(vec![DescribeLogDirsTopic { topic: "a".into(), partitions: vec![1, 2] }]);
    assert_eq!(places(&client.ask(DescribeLogDirsRequest { topics }).await.results[0]), ["a/2 5k"]);
    let topics = Some(vec![DescribeLogDirsTopic { topic: "b".into(), partitions: vec![0, 2] }]);
    assert_eq!(places(&client.ask(DescribeLogDirsRequest { topics }).await.results[0]), ["b/0 0k"]);

    let refused = Client::who_may(&node, &[]).ask(DescribeLogDirsRequest { topics: None }).await;
    assert_eq!((refused.error_code, refused.results), (CLUSTER_AUTHORIZATION_FAILED, vec![]));
}

#[tokio::test]
async fn a_refused_number_is_told_with_its_bound() {
    let node = ServingNode::among(2).await;
    node.topic("old", 3, 1);
    let mut client = Client::of(&node);
    let topics =
        vec![new("x", 0, 1), new("x", 1, -2), new("x", 10_001, 1), new("x", 1, 10), new("x", 1, 9), new("old", 1, 1)];
    let created = client.ask(CreateTopicsRequest { topics, validate_only: true, timeout_ms: 0 }).await.topics;
    let topics = vec![CreatePartitionsTopic { name: "old".into(), count: 2, assignments: None }];
    let grown = client.ask(CreatePartitionsRequest { topics, ..Default::default() }).await.results;
    let deleted = client.ask_in(5, DeleteTopicsRequest { topic_names: texts(&["x"]), ..Default::default() }).await;
    let told = created.into_iter().map(|it| it.error_message).chain(grown.into_iter().map(|it| it.error_message));
    let expected = [
        "the number of partitions cannot be 0",
        "the replication factor cannot be -2",
        "a topic can have at most 10000 partitions, not 10001",
        "a topic can have at most 9 replicas, not 10",
        "replication factor 9 exceeds the number of nodes; the cluster has 2",
        "Topic 'old' already exists.",
        "topic \"old\" has 3 partitions; the new count must be higher, not 2",
    ];
    assert_eq!(told.flatten().collect::<Vec<_>>(), expected);
    assert!(deleted.responses[0].error_message.as_deref().unwrap().starts_with("there is no topic \"x\""));
}

#[tokio::test]
async fn a_topic_without_kept_settings_is_created_by_one_command() {
    let node = ServingNode::among(1).await;
    node.lead_new_partitions();
    create(&mut Client::of(&node), vec![with(&[("retention.ms", "5")], new("t", 1, 1))], false).await;
    assert_eq!(node.proposed(CATALOG).len(), 1);
}

#[tokio::test]
async fn partitions_beyond_what_a_cluster_can_have_are_invalid() {
    let node = ServingNode::among(1).await;
    for (name, partitions) in [("a", 10_000), ("b", 9_999), ("c", 1)] {
        node.leaderless_topic(name, partitions, 1);
    }
    assert_eq!(grow(&mut Client::of(&node), &[("c", 2)], false).await, [INVALID_PARTITIONS]);
}
