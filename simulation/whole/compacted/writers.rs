//! Clients that append to the compacted topic. An acknowledged batch must be in the raw history at its offset.

use super::super::clients::by_hand::ask;
use super::super::clients::kafka::{done, producer, to_leader};
use super::super::clients::{stubs, Client, Log};
use super::batches::{self, Content, GZIP, LZ4};
use super::TOPIC;
use crate::rule;
use balsa::common::wire;
use balsa::ids::GroupId;
use balsa::kafka::messages::ProduceRequest;
use bytes::Bytes;
use rand::Rng;

pub async fn run(mut client: Client, log: Log) {
    while !client.stopped() {
        // Passes also run through the tail of an idle partition.
        match client.rng.gen_range(0..20) {
            0 => client.rest().await,
            1..10 => client.think().await,
            _ => client.pause().await,
        }
        // Records without a key are accepted while the topic is not compacted, and then have to stay.
        let has_keys = client.rng.gen_bool(0.93);
        let batch = batches::draw(&client.shared, &mut client.rng, has_keys);
        client.began("operation.append-keyed", &[log.group]);
        let offset =
            if client.rng.gen() { append(&mut client, &batch).await } else { produce(&mut client, &batch).await };
        let Some(offset) = offset else { continue };
        client.told(&[offset], || format!("{TOPIC}: appended at {offset}"));
        let sent: Vec<Content> = batches::records(&batch).map(Content::from).collect();
        let is_there = {
            let kept = client.shared.stage.lock();
            let raw = kept.ledger.of(GroupId(log.group)).iter().skip(offset as usize);
            raw.take(sent.len()).map(|record| &record.content).eq(&sent)
        };
        client
            .expect(rule::TABLE_KEPT, is_there, || format!("appended at {offset} of {TOPIC}, which has other records"));
    }
}

pub fn request(batch: &Bytes) -> wire::AppendRequest {
    wire::AppendRequest { topic: TOPIC.into(), batch: batch.clone(), ..Default::default() }
}

async fn append(client: &mut Client, batch: &Bytes) -> Option<u64> {
    let node = client.node();
    Some(ask(client, stubs::log(node).append(request(batch))).await.ok()?.offset)
}

async fn produce(client: &mut Client, batch: &Bytes) -> Option<u64> {
    let batch = match client.rng.gen_range(0..6) {
        0 => batches::compress(batch, GZIP),
        1 => batches::compress(batch, LZ4),
        _ => batch.clone(),
    };
    let topics = vec![producer::part(TOPIC, 0, &batch)];
    let request = ProduceRequest { transactional_id: None, acks: -1, timeout_ms: 3_000, topics };
    let answer = to_leader(client, TOPIC, 0).await?.ask(&request).await?;
    let produced = &answer.responses[0].partitions[0];
    done(produced.error_code).map(|()| produced.base_offset as u64)
}
