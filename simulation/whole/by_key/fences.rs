//! Raises, lists and removes fences, and adds partitions to a topic that has one. Earlier holders then try to append.

use super::super::clients::by_hand::ask;
use super::super::clients::fields::sent;
use super::super::clients::kafka::connection::Connection;
use super::super::clients::kafka::{done, producer, to_leader};
use super::super::clients::{stubs, Client};
use super::model::{moment, Model};
use super::{draw_key, TOPIC};
use crate::rule;
use balsa::common::wire;
use balsa::kafka::errors;
use balsa::kafka::messages::{ProduceRequest, ProducedPartition};
use rand::Rng;
use std::time::Duration;

pub const FENCE: &str = "writer";
/// The client ids of two Kafka producers, before and after the token 2 was raised.
const FENCED_ID: &str = "x;fence=writer:1";
const HOLDER_ID: &str = "x;fence=writer:2";
/// Libraries neither retry it nor raise their epoch.
const POLICY_VIOLATION: i16 = 44;
/// A fault may explain another error, but not so often between batches that succeed.
const FENCED_TRIES: i64 = 4;

pub async fn raise(client: &mut Client) -> Option<()> {
    let (key, token) = (draw_key(client), client.shared.moment());
    let began = moment(client, &key);
    client.began("operation.raise-fence", &[token]);
    client.shipped(Duration::from_secs(3)).raise_fence(TOPIC, key.log.partition, FENCE, token).await.ok()?;
    let open = Model::now(client, &key).still_open_from(began);
    client.expect(rule::AS_MODELLED, open.is_none(), || {
        format!("has raised a fence, and an earlier transaction may still commit its record at {open:?}")
    });
    Some(())
}

pub async fn remove_all(client: &mut Client) -> Option<()> {
    client.began("operation.remove-fence", &[]);
    let mut stub = stubs::log(client.node());
    let listed = ask(client, stub.list_fences(sent(wire::ListFencesRequest { topic: TOPIC.into() }))).await.ok()?;
    for wire::Fence { name, .. } in listed.fences {
        ask(client, stub.remove_fence(sent(wire::RemoveFenceRequest { topic: TOPIC.into(), name }))).await.ok()?;
    }
    Some(())
}

/// In a topic of its own, because an indexed one cannot grow.
pub async fn add_partition(client: &mut Client) -> Option<()> {
    let (name, mut topics) =
        (format!("own-{}-fenced-{}", client.id, client.shared.moment()), stubs::topics(client.node()));
    client.began("operation.create-topic", &[]);
    let create = wire::CreateTopicRequest { name: name.clone(), partitions: 1, ..Default::default() };
    ask(client, topics.create_topic(create)).await.ok()?;
    append_to_added_partition(client, &name).await;
    ask(client, topics.delete_topic(wire::DeleteTopicRequest { name, force: true })).await.ok().map(drop)
}

async fn append_to_added_partition(client: &mut Client, topic: &str) -> Option<()> {
    client.shipped(Duration::from_secs(3)).raise_fence(topic, 0, FENCE, 2).await.ok()?;
    let (node, alter) =
        (client.node(), wire::AlterTopicRequest { name: topic.into(), partitions: Some(2), ..Default::default() });
    ask(client, stubs::topics(node).alter_topic(alter)).await.ok()?;
    client.pause().await;
    let stale = wire::AppendRequest {
        topic: topic.into(),
        partition: 1,
        batch: stubs::batch(client.shared.moment(), 1, 20, None),
        fence: Some(wire::Fence { name: FENCE.into(), token: 1 }),
        ..Default::default()
    };
    let node = client.node();
    let is_appended = ask(client, stubs::log(node).append(stale)).await.is_ok();
    client.expect(rule::AS_MODELLED, !is_appended, || format!("appends to {topic}/1 under a token that was fenced"));
    produce_as_fenced(client, topic).await
}

/// A fenced Kafka producer and the holder take turns in an empty partition, whose offsets show what was stored.
async fn produce_as_fenced(client: &mut Client, topic: &str) -> Option<()> {
    let partition = client.rng.gen_range(0..2);
    client.began("operation.produce-as-fenced", &[partition.into()]);
    let mut connection = to_leader(client, topic, partition).await?;
    let mut codes = Vec::new();
    for offset in 0..FENCED_TRIES {
        let code = produce(&mut connection, FENCED_ID, topic, partition).await?.error_code;
        let holder = produce(&mut connection, HOLDER_ID, topic, partition).await?;
        done(holder.error_code)?;
        client.expect(rule::FENCE_HOLDS, code != errors::NONE && holder.base_offset == offset, || {
            format!("appends to {topic}/{partition} as {FENCED_ID}, with code {code}; the holder gets {holder:?}")
        });
        codes.push(code);
    }
    client.expect(rule::AS_MODELLED, codes.contains(&POLICY_VIOLATION), || {
        format!("gets the codes {codes:?} as {FENCED_ID}, and never POLICY_VIOLATION")
    });
    Some(())
}

async fn produce(
    connection: &mut Connection,
    id: &'static str,
    topic: &str,
    partition: u32,
) -> Option<ProducedPartition> {
    connection.client_id = id;
    let topics = vec![producer::part(topic, partition, &stubs::batch(0, 1, 20, None))];
    let request = ProduceRequest { transactional_id: None, acks: -1, timeout_ms: 3_000, topics };
    connection.ask(&request).await?.responses.pop()?.partitions.pop()
}
