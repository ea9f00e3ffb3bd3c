//! Raises, lists and removes fences, and adds partitions to a topic that has one.

use super::super::clients::by_hand::ask;
use super::super::clients::fields::sent;
use super::super::clients::{stubs, Client};
use super::model::{moment, Model};
use super::{draw_key, TOPIC};
use crate::rule;
use balsa::common::wire;
use std::time::Duration;

pub const FENCE: &str = "writer";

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
    Some(())
}
