//! A client that commits offsets for its own consumer group, and fetches them through any node.

use super::by_hand::ask;
use super::fields::sent;
use super::{stubs, Client};
use crate::history::{Outcome, PositionSeen};
use balsa::common::wire;
use futures::future::join_all;
use madsim::time::timeout;
use rand::Rng;
use std::ops::RangeInclusive;

pub async fn run(mut client: Client) {
    let (name, log) = (format!("readers {}", client.id), client.log());
    let mut offset = 0;
    while !client.stopped() {
        client.think().await;
        let node = client.node();
        if client.rng.gen_bool(0.4) {
            look_up(&mut client, &name, node..=node).await;
            continue;
        }
        if client.rng.gen_bool(0.1) {
            client.began("operation.delete-group", &[]);
            let delete = sent(wire::DeleteGroupRequest { name: name.clone() });
            let outcome = match ask(&mut client, stubs::consumers(node).delete_group(delete)).await {
                Ok(_) => Outcome::Ok(()),
                Err(status) => stubs::outcome(&status),
            };
            note(&client, None, Some(outcome));
            continue;
        }
        offset += client.rng.gen_range(1..100);
        client.began("operation.commit-position", &[offset]);
        let position = wire::GroupPosition { topic: log.topic.clone(), partition: log.partition, offset };
        let is_share_group = offset.is_multiple_of(2).then_some(false);
        let commit = sent(wire::SetPositionsRequest { name: name.clone(), positions: vec![position], is_share_group });
        let outcome = match ask(&mut client, stubs::consumers(node).set_positions(commit)).await {
            Ok(_) => Outcome::Ok(()),
            Err(status) => stubs::outcome(&status),
        };
        note(&client, Some(offset), Some(outcome));
        // One of them may have been the coordinator, and not know yet that it is no more.
        if client.rng.gen() {
            let nodes = 1..=client.shared.options.nodes;
            look_up(&mut client, &name, nodes).await;
        }
    }
}

/// Through these nodes at once.
async fn look_up(client: &mut Client, name: &str, nodes: RangeInclusive<u32>) {
    client.began("operation.look-up-position", &[]);
    let wait_max = client.wait_max();
    let look = |node| async move {
        let look = sent(wire::DescribeGroupRequest { name: name.to_owned() });
        timeout(wait_max, stubs::consumers(node).describe_group(look)).await.ok()?.ok()
    };
    for found in join_all(nodes.map(look)).await.into_iter().flatten() {
        let group = found.into_inner().group;
        note(client, group.and_then(|group| group.positions.first().map(|position| position.offset)), None);
    }
}

fn note(client: &Client, offset: Option<u64>, change: Option<Outcome<()>>) {
    client.told(&[offset.unwrap_or(0)], || format!("position {offset:?} {change:?}"));
    client.shared.stage.lock().history.positions.push(PositionSeen { client: client.id, offset, change });
}
