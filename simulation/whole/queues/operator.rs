//! The operator configures and describes the workers' group. It also resets and deletes another group in the same
//! partitions, which must not affect the workers.

use super::super::clients::fields::sent;
use super::super::clients::kafka::to_coordinator;
use super::super::clients::{stubs, Client, Log};
use super::super::compacted::operator::create_topic;
use super::super::ending::LIVENESS_BOUND;
use super::super::options::Options;
use super::super::stage::{now_us, Stage};
use super::{any_source, native, DEAD_LETTERS, DELIVERIES_MAX, GROUP, LOCK_MS};
use balsa::common::wire;
use balsa::kafka::messages::*;
use madsim::time::sleep;
use rand::Rng;
use std::time::Duration;
use tonic::Status;

const OTHER_GROUP: &str = "no-workers";
const GROUP_RESOURCE: i8 = 32;

/// Runs before other topics are created, so that a node which knows one of them also knows the settings.
pub async fn configure(options: &Options, stage: &Stage, client: &balsa::client::Client) -> Option<()> {
    let (name, replication) = (DEAD_LETTERS.to_owned(), options.nodes);
    let request = wire::CreateTopicRequest { name, replication, batch_bytes_max: 16 << 10, ..Default::default() };
    let log = create_topic(stage, client, request).await?.pop();
    stage.lock().queues.dead_letters = log;
    set_up_group(stage).await
}

/// Dead letters that were set up without a login are held once rights are on, so this is repeated then.
pub async fn set_up_group(stage: &Stage) -> Option<()> {
    let set = |name: &str, value: &str| wire::GroupSetting { name: name.into(), value: Some(value.into()) };
    let changes = vec![
        set("share.auto.offset.reset", "earliest"),
        set("share.isolation.level", "read_committed"),
        set("share.heartbeat.interval.ms", "1000"),
        set("share.session.timeout.ms", "6000"),
        set("share.record.lock.duration.ms", &LOCK_MS.to_string()),
        set("share.delivery.count.limit", &DELIVERIES_MAX.to_string()),
        set("share.partition.max.record.locks", "30"),
        set("errors.deadletterqueue.topic.name", DEAD_LETTERS),
        set("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    let request = sent(wire::ConfigureRequest { group: GROUP.into(), changes });
    while let Err(status) = stubs::queues(1).configure(request.clone()).await {
        retry(stage, status).await?;
    }
    Some(())
}

/// Creates one queue before the first fault. Workers create the others.
pub async fn open(stage: &Stage, log: &Log) -> Option<()> {
    while let Err(status) = stubs::queues(1).acquire(native::request(log)).await {
        retry(stage, status).await?;
    }
    Some(())
}

async fn retry(stage: &Stage, status: Status) -> Option<()> {
    stage.event(0, "topic", &[], || format!("group {GROUP}: {}", status.message()));
    sleep(Duration::from_millis(100)).await;
    (now_us() < 2 * LIVENESS_BOUND.as_micros() as u64).then_some(())
}

pub async fn run(mut client: Client) {
    while !client.stopped() {
        administer(&mut client).await;
        client.rest().await;
    }
}

/// Does what `kafka-share-groups` does.
async fn administer(client: &mut Client) -> Option<()> {
    let Log { topic, partition, group: raft_group, .. } = any_source(client);
    client.began("operation.administer-share-groups", &[raft_group]);
    let mut at = to_coordinator(client, GROUP).await?;
    at.ask(&ListConfigResourcesRequest { resource_types: vec![GROUP_RESOURCE] }).await?;
    let topics = vec![PagedTopicName { name: topic.clone() }];
    let cursor = Some(TopicCursor { topic_name: topic.clone(), partition_index: 1 });
    at.ask(&DescribeTopicPartitionsRequest { topics, response_partition_limit: 1, cursor }).await?;
    at.ask(&ShareGroupDescribeRequest { group_ids: vec![GROUP.into()], include_authorized_operations: true }).await?;
    let topics = vec![DescribeShareOffsetsTopic { topic_name: topic.clone(), partitions: vec![partition as i32] }];
    let groups =
        vec![DescribeShareOffsetsGroup { group_id: GROUP.into(), topics: client.rng.gen_bool(0.7).then_some(topics) }];
    at.ask(&DescribeShareGroupOffsetsRequest { groups }).await?;

    let partitions =
        vec![AlterShareOffset { partition_index: partition as i32, start_offset: client.rng.gen_range(0..200) }];
    let topics = vec![AlterShareOffsetsTopic { topic_name: topic.clone(), partitions }];
    at.ask(&AlterShareGroupOffsetsRequest { group_id: OTHER_GROUP.into(), topics }).await?;
    client.think().await;
    if client.rng.gen_bool(0.3) {
        return at.ask(&DeleteGroupsRequest { groups_names: vec![OTHER_GROUP.into()] }).await.map(drop);
    }
    let topics = vec![DeleteShareOffsetsTopic { topic_name: topic }];
    at.ask(&DeleteShareGroupOffsetsRequest { group_id: OTHER_GROUP.into(), topics }).await.map(drop)
}
