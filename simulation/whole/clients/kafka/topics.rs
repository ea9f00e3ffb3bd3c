//! Clients with their own topics: one administers topics, and one fills a topic that has a size limit.
//!
//! A node's topic metadata may be stale, as in Kafka, so the administrator queries the node that made its change.

use super::super::{stubs, Client};
use super::connection::Connection;
use super::{done, metadata_of, producer, reader, to_any, to_leader};
use crate::rule;
use balsa::kafka::messages::*;
use balsa::kafka::{apis, errors};
use rand::Rng;

const OF_TOPIC: i8 = 2;
const SET_ON_TOPIC: i8 = 1;
const DELETE: i8 = 1;
const RECORD_BYTES: usize = 3_000;

fn config(name: &str, value: impl ToString) -> ConfigValue {
    ConfigValue { name: name.into(), value: Some(value.to_string()) }
}

fn creation(name: &str, configs: Vec<ConfigValue>) -> CreateTopicsRequest {
    let (name, assignments) = (name.into(), Vec::new());
    let topic = CreatableTopic { name, num_partitions: 1, replication_factor: -1, assignments, configs };
    CreateTopicsRequest { topics: vec![topic], timeout_ms: 3_000, validate_only: false }
}

/// Returns the connection on which it was created.
pub(super) async fn create(client: &mut Client, name: &str, configs: Vec<ConfigValue>) -> Option<Connection> {
    client.began("operation.kafka-create-topic", &[]);
    let mut at = to_any(client).await?;
    let code = at.ask(&creation(name, configs)).await?.topics[0].error_code;
    client.told(&[code as u64], || format!("creates {name}: {code}"));
    done(code).map(|()| at)
}

pub(super) async fn delete(at: &mut Connection, name: &str) -> Option<()> {
    let topics = vec![DeletableTopic { name: Some(name.into()), ..DeletableTopic::default() }];
    let request = DeleteTopicsRequest { topics, topic_names: vec![name.into()], timeout_ms: 3_000 };
    done(at.ask(&request).await?.responses[0].error_code)
}

/// Tries once to delete a topic that is not needed any more.
pub(super) async fn clear_away(client: &mut Client, name: &str) -> Option<()> {
    delete(&mut to_any(client).await?, name).await
}

pub async fn administer(mut client: Client) {
    for number in 0.. {
        client.rest().await;
        if client.stopped() {
            return;
        }
        let name = format!("own-{}-{number}", client.id);
        if life_of_topic(&mut client, &name).await.is_none() {
            clear_away(&mut client, &name).await;
        }
    }
}

async fn life_of_topic(client: &mut Client, name: &str) -> Option<()> {
    let at = &mut to_any(client).await?;
    look_at_cluster(client, at).await?;
    // Neither of these creates it.
    let mut placed = creation(name, Vec::new());
    placed.topics[0].assignments = vec![ReplicaAssignment { partition_index: 1, broker_ids: vec![1] }];
    at.ask(&placed).await?;
    at.ask(&CreateTopicsRequest { validate_only: true, ..creation(name, Vec::new()) }).await?;
    expect_partitions(client, at, &metadata_of(name), 0).await?;

    let at = &mut create(client, name, vec![config("retention.bytes", 1_000_000)]).await?;
    let topic_id = at.ask_from(10, &metadata_of(name)).await?.topics[0].topic_id;
    let by_id = MetadataRequest {
        topics: Some(vec![MetadataRequestTopic { topic_id, name: None }]),
        allow_auto_topic_creation: false,
        include_cluster_authorized_operations: true,
        include_topic_authorized_operations: true,
    };
    add_partitions(client, at, name, &by_id).await?;
    configure(client, at, name).await?;
    reassign(client, at, name).await?;
    let topics = Some(vec![DescribeLogDirsTopic { topic: name.into(), partitions: vec![1] }]);
    let dirs = at.ask(&DescribeLogDirsRequest { topics }).await?.results;
    let mut listed = dirs.iter().flat_map(|dir| &dir.topics);
    let is_asked =
        listed.all(|topic| topic.name == name && topic.partitions.iter().all(|one| one.partition_index == 1));
    client.expect(rule::AS_MODELLED, is_asked, || format!("asks for {name}/1, and is told {dirs:?}"));

    let topics = vec![DeletableTopic { name: None, topic_id }];
    let request = DeleteTopicsRequest { topics, topic_names: vec![name.into()], timeout_ms: 3_000 };
    done(at.ask(&request).await?.responses[0].error_code)?;
    expect_partitions(client, at, &metadata_of(name), 0).await
}

/// Reverses the order of a partition's replicas, and elects the new first one. The balancer may undo that at any time.
async fn reassign(client: &mut Client, at: &mut Connection, name: &str) -> Option<()> {
    let mut replicas = at.ask(&metadata_of(name)).await?.topics.pop()?.partitions.pop()?.replica_nodes;
    replicas.reverse();
    let partitions = vec![ReassignablePartition { partition_index: 1, replicas: Some(replicas) }];
    let topics = vec![ReassignableTopic { name: name.into(), partitions }];
    at.ask(&AlterReassignmentsRequest { timeout_ms: 3_000, allow_replication_factor_change: false, topics }).await?;

    let topics = vec![AlterableLogDirTopic { name: name.into(), partitions: vec![1] }];
    at.ask(&AlterLogDirsRequest { dirs: vec![AlterableLogDir { path: "balsa".into(), topics }] }).await?;

    let topics = Some(vec![ListReassignmentsTopic { name: name.into(), partition_indexes: vec![1] }]);
    let moving = at.ask(&ListReassignmentsRequest { timeout_ms: 3_000, topics }).await?.topics;
    let is_asked = moving.iter().all(|it| it.name == name && it.partitions.iter().all(|one| one.partition_index == 1));
    client.expect(rule::AS_MODELLED, is_asked, || format!("asks for the move of {name}/1, and is told {moving:?}"));

    let (election_type, partitions) = (client.rng.gen_range(0..=1), vec![1]);
    let topic_partitions = Some(vec![ElectionTopic { topic: name.into(), partitions }]);
    at.ask(&ElectLeadersRequest { election_type, topic_partitions, timeout_ms: 3_000 }).await?;

    let partitions = vec![QuorumPartition { partition_index: client.rng.gen_range(0..=1) }];
    let topics = vec![QuorumTopic { topic_name: "__cluster_metadata".into(), partitions }];
    let described = at.ask(&DescribeQuorumRequest { topics }).await?;
    for quorum in described.topics.iter().flat_map(|topic| &topic.partitions) {
        let is_sound = quorum.current_voters.iter().all(|voter| voter.log_end_offset <= quorum.high_watermark);
        let is_known = (quorum.partition_index == 0) == (quorum.error_code == errors::NONE);
        client.expect(rule::AS_MODELLED, is_sound && is_known, || format!("is told of the quorum {quorum:?}"));
    }
    Some(())
}

async fn look_at_cluster(client: &mut Client, at: &mut Connection) -> Option<()> {
    client.began("operation.kafka-describe-cluster", &[]);
    let asked = ApiVersionsRequest {
        client_software_name: "simulated".into(),
        client_software_version: "1".into(),
        ..Default::default()
    };
    let astray = ApiVersionsRequest { cluster_id: Some("another".into()), node_id: 1, ..asked.clone() };
    let code = at.ask_from(5, &astray).await?.error_code;
    client.expect(rule::AS_MODELLED, code == errors::REBOOTSTRAP_REQUIRED, || {
        format!("expects another cluster, and gets {code}")
    });
    let offered = at.ask(&asked).await?.api_keys;
    client.expect(rule::AS_MODELLED, offered.len() == apis::SERVED.len(), || format!("is offered {offered:?}"));
    let endpoint_type = client.rng.gen_range(1..=2);
    at.ask(&DescribeClusterRequest {
        include_cluster_authorized_operations: true,
        endpoint_type,
        include_fenced_brokers: true,
    })
    .await
    .map(drop)
}

/// Zero: there is no such topic.
async fn expect_partitions(client: &Client, at: &mut Connection, asked: &MetadataRequest, due: usize) -> Option<()> {
    let topic = at.ask_from(10, asked).await?.topics.pop()?;
    [errors::NONE, errors::UNKNOWN_TOPIC_OR_PARTITION, errors::UNKNOWN_TOPIC_ID]
        .contains(&topic.error_code)
        .then_some(())?;
    client.expect(rule::AS_MODELLED, topic.partitions.len() == due, || format!("made {due} partitions; {topic:?}"));
    Some(())
}

async fn add_partitions(client: &Client, at: &mut Connection, name: &str, metadata: &MetadataRequest) -> Option<()> {
    let request = |count, assignments, validate_only| {
        let topics = vec![CreatePartitionsTopic { name: name.into(), count, assignments }];
        CreatePartitionsRequest { topics, timeout_ms: 3_000, validate_only }
    };
    client.began("operation.kafka-create-partitions", &[]);
    at.ask(&request(3, Some(vec![PartitionAssignment { broker_ids: vec![1] }]), false)).await?;
    at.ask(&request(3, None, true)).await?;
    done(at.ask(&request(2, None, false)).await?.results[0].error_code)?;
    expect_partitions(client, at, metadata, 2).await
}

/// Changes settings in both ways. The older request resets what it does not name.
async fn configure(client: &Client, at: &mut Connection, name: &str) -> Option<()> {
    let increment = |setting: &str, value: Option<&str>, validate_only| {
        let (config_operation, value) = (if value.is_some() { 0 } else { DELETE }, value.map(str::to_owned));
        let configs = vec![ConfigOperation { name: setting.into(), config_operation, value }];
        let resources = vec![IncrementalResource { resource_type: OF_TOPIC, resource_name: name.into(), configs }];
        IncrementalAlterConfigsRequest { resources, validate_only }
    };
    let replace = |configs, validate_only| {
        let resources = vec![AlterConfigsResource { resource_type: OF_TOPIC, resource_name: name.into(), configs }];
        AlterConfigsRequest { resources, validate_only }
    };
    client.began("operation.kafka-alter-configs", &[]);
    done(at.ask(&increment("retention.ms", Some("86400000"), false)).await?.responses[0].error_code)?;
    at.ask(&increment("retention.bytes", None, true)).await?;
    at.ask(&replace(Vec::new(), true)).await?;
    expect_settings(client, at, name, &["86400000", "1000000"]).await?;
    done(at.ask(&replace(vec![config("retention.bytes", 2_000_000)], false)).await?.responses[0].error_code)?;
    expect_settings(client, at, name, &["2000000"]).await
}

async fn expect_settings(client: &Client, at: &mut Connection, name: &str, due: &[&str]) -> Option<()> {
    let configuration_keys = Some(vec!["retention.ms".into(), "retention.bytes".into()]);
    let resources =
        vec![DescribeConfigsResource { resource_type: OF_TOPIC, resource_name: name.into(), configuration_keys }];
    let request = DescribeConfigsRequest { resources, include_synonyms: true, include_documentation: true };
    let described = at.ask(&request).await?.results.pop()?;
    done(described.error_code)?;
    let own = described.configs.iter().filter(|config| config.config_source == SET_ON_TOPIC);
    let values: Vec<_> = own.filter_map(|config| config.value.as_deref()).collect();
    client.expect(rule::AS_MODELLED, values == due, || format!("set the retention of {name} to {due:?}; {values:?}"));
    Some(())
}

/// Fills a topic that is bounded in bytes. Each record has an offset, so the offsets tell how much is kept.
pub async fn fill_bounded(mut client: Client) {
    let bound = client.rng.gen_range(4..12) * RECORD_BYTES;
    let mut name = String::new();
    while name.is_empty() && !client.stopped() {
        client.think().await;
        let new = format!("own-{}-{}", client.id, client.shared.moment());
        match create(&mut client, &new, vec![config("retention.bytes", bound)]).await {
            Some(_) => name = new,
            None => drop(clear_away(&mut client, &new).await),
        }
    }
    while !client.stopped() {
        client.think().await;
        fill_once(&mut client, &name, bound).await;
    }
}

async fn fill_once(client: &mut Client, name: &str, bound: usize) -> Option<()> {
    let at = &mut to_leader(client, name, 0).await?;
    client.began("operation.kafka-fill-bounded", &[]);
    let start = reader::offset_at(at, (name, 0), reader::EARLIEST).await?;
    let topics = vec![producer::part(name, 0, &stubs::batch(client.shared.payloads(1), 1, RECORD_BYTES, None))];
    let answer = at.ask(&ProduceRequest { transactional_id: None, acks: -1, timeout_ms: 3_000, topics }).await?;
    let produced = &answer.responses[0].partitions[0];
    done(produced.error_code)?;
    if start > 0 {
        client.shared.stage.hit("kafka.trimmed-by-size");
        // The bound counts frames and headers too.
        let kept = (produced.base_offset - start) as usize * RECORD_BYTES;
        client.expect(rule::RETENTION, kept >= bound * 2 / 3, || format!("{name} keeps {kept} of {bound} bytes"));
    }
    Some(())
}
