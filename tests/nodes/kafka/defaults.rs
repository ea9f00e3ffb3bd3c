//! Whether topics are made with their first use, and with how many partitions: one answer for the whole cluster, whatever
//! its nodes' files say.

use super::connections::{ask, connect};
use crate::support::{expect, free_address, json_lines, printed, wait_for, Cluster, Node};
use balsa::kafka::apis;
use balsa::kafka::errors::{NONE, UNKNOWN_TOPIC_OR_PARTITION};
use balsa::kafka::messages::*;
use std::fs;

/// What a node tells a client that looks for a topic and would have it made: the code, and how many partitions there are.
fn look_for(node: &Node, topic: &str) -> (i16, usize) {
    let wanted = MetadataRequestTopic { name: Some(topic.into()), ..MetadataRequestTopic::default() };
    let request =
        MetadataRequest { topics: Some(vec![wanted]), allow_auto_topic_creation: true, ..MetadataRequest::default() };
    let mut told: MetadataResponse = ask(&mut connect(node.client), apis::METADATA, &request);
    let told = told.topics.remove(0);
    (told.error_code, told.partitions.len())
}

/// What holds in the cluster once it knows; null where each file counts.
fn defaults(cluster: &Cluster) -> (Option<bool>, Option<u64>) {
    let told = json_lines(&cluster.balsa(&["topic", "defaults", "-o", "json"])).remove(0);
    (told["create_topics"].as_bool(), told["topic_partitions"].as_u64())
}

fn settle(cluster: &Cluster, expected: (bool, u64)) {
    let is_so = || (defaults(cluster) == (Some(expected.0), Some(expected.1))).then_some(());
    wait_for("the cluster to know what holds for topics", is_so);
}

fn notes(cluster: &Cluster) -> String {
    json_lines(&cluster.balsa(&["status", "-o", "json"]))[0]["notes"].to_string()
}

fn restart_with(node: &mut Node, settings: &str) {
    assert!(node.stop().success(), "it stops in order");
    let text = fs::read_to_string(&node.config).expect("written");
    let text: Vec<&str> = text.lines().skip_while(|line| !line.starts_with("node_id") && !line.is_empty()).collect();
    fs::write(&node.config, format!("{settings}\n{}\n", text.join("\n"))).expect("written");
    node.start();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_added_has_the_clusters_settings_whatever_its_file_says() {
    let mut cluster = Cluster::start("kafka-added", 3).await;
    settle(&cluster, (false, 1));
    let (client, peer) = (free_address(), free_address());
    let add = cluster.balsa(&["node", "add", "--client", &client.to_string(), "--peer", &peer.to_string()]);
    let text = printed(&add);
    assert!(!text.contains("create_topics"), "the cluster has that: {text}");
    assert!(text.contains(&format!("data_dir = \"/var/lib/balsa/node-{}\"", client.port())), "{text}");

    let joined = cluster.lay_out_joining(4);
    let text = fs::read_to_string(&joined.config).expect("written");
    fs::write(&joined.config, format!("create_topics = true\n{text}")).expect("written");
    joined.start();
    cluster.wait_until_up().await;
    for node in &cluster.nodes {
        assert_eq!(look_for(node, "mistyped"), (UNKNOWN_TOPIC_OR_PARTITION, 0), "node {}", node.id);
    }
    let command = "balsa topic defaults --create-topics true";
    let told =
        || Some(notes(&cluster)).filter(|notes| notes.contains("create_topics = true in the configuration of node 4"));
    assert!(wait_for("the status to name the file", told).contains(command));
    wait_for("the log to name it", || cluster.nodes[3].logged().contains(command).then_some(()));
    wait_for("a healthy cluster", || cluster.balsa(&["status", "--check"]).status.success().then_some(()));

    let change = ["topic", "defaults", "--create-topics", "true", "--topic-partitions", "3"];
    expect(&cluster.balsa(&change), 0, &[]);
    for node in &cluster.nodes {
        assert_eq!(look_for(node, &format!("made-{}", node.id)), (NONE, 3));
    }
    assert_eq!(notes(&cluster), "[]");
    expect(&cluster.balsa(&["topic", "defaults", "--topic-partitions", "10001"]), 2, &["from 1 to 10000"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn files_that_disagree_give_the_safe_defaults_and_a_node_that_was_down_hears_of_a_change() {
    let mut cluster = Cluster::laid_out_with("kafka-disagreeing", 3, "");
    for (node, settings) in cluster.nodes.iter_mut().zip(["create_topics = true", "", "topic_partitions = 5"]) {
        let text = fs::read_to_string(&node.config).expect("written");
        fs::write(&node.config, format!("{settings}\n{text}")).expect("written");
        node.start();
    }
    cluster.wait_until_up().await;
    settle(&cluster, (false, 1));
    assert_eq!(look_for(&cluster.nodes[0], "second"), (UNKNOWN_TOPIC_OR_PARTITION, 0));

    cluster.nodes[2].kill();
    expect(&cluster.balsa(&["topic", "defaults", "--create-topics", "true", "--topic-partitions", "2"]), 0, &[]);
    cluster.nodes[2].start();
    cluster.wait_until_serving().await;
    assert_eq!(look_for(&cluster.nodes[2], "second"), (NONE, 2));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafka_clients_get_the_default_retention_also_after_a_restart() {
    let mut cluster = Cluster::start("kafka-default-retention", 1).await;
    expect(&cluster.balsa(&["topic", "defaults", "--create-topics", "true", "--retention", "1h"]), 0, &[]);
    restart_with(&mut cluster.nodes[0], "");
    cluster.wait_until_serving().await;
    let (node, client) = (&cluster.nodes[0], cluster.client());
    assert_eq!(look_for(node, "automatic"), (NONE, 1));
    assert_eq!(client.describe_topic("automatic").await.expect("it exists").retention.age_ms, Some(3_600_000));
    for (name, value, age_ms) in
        [("flush.ms", "1", Some(3_600_000)), ("retention.ms", "-1", None), ("cleanup.policy", "compact,delete", None)]
    {
        let configs = vec![ConfigValue { name: name.into(), value: Some(value.into()) }];
        let topic = CreatableTopic {
            name: name.into(),
            num_partitions: 1,
            replication_factor: 1,
            configs,
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 60_000, ..Default::default() };
        let _: CreateTopicsResponse = ask(&mut connect(node.client), apis::CREATE_TOPICS, &request);
        assert_eq!(client.describe_topic(name).await.expect("it exists").retention.age_ms, age_ms, "{name}");
    }
    let configuration_keys = Some(vec!["log.retention.ms".into()]);
    let broker = DescribeConfigsResource { resource_type: 4, resource_name: "1".into(), configuration_keys };
    let request = DescribeConfigsRequest { resources: vec![broker], ..Default::default() };
    let described: DescribeConfigsResponse = ask(&mut connect(node.client), apis::DESCRIBE_CONFIGS, &request);
    assert_eq!(described.results[0].configs[0].value.as_deref(), Some("3600000"));

    expect(&cluster.balsa(&["topic", "create", "kept", "--retention", "none"]), 0, &[]);
    let configuration_keys = Some(vec!["retention.ms".into()]);
    let topic = DescribeConfigsResource { resource_type: 2, resource_name: "kept".into(), configuration_keys };
    let request = DescribeConfigsRequest { resources: vec![topic], ..Default::default() };
    let described: DescribeConfigsResponse = ask(&mut connect(node.client), apis::DESCRIBE_CONFIGS, &request);
    assert_eq!(described.results[0].configs[0].config_source, 1, "declining the default counts as setting it");
}
