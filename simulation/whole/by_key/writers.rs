//! Writers without conditions, whose records every condition and lookup must take into account.

use super::super::bank::native::NativeProducer;
use super::super::bank::tellers::Producer;
use super::super::clients::by_hand::ask;
use super::super::clients::kafka::{done, producer, to_leader};
use super::super::clients::{stubs, Client};
use super::super::compacted::batches::{compress, GZIP};
use super::{draw_key, Key, PARTITIONS, TOPIC};
use crate::rule;
use balsa::batch::{BatchBuilder, RecordRef};
use balsa::common::wire;
use balsa::ids::TimestampMs;
use balsa::kafka::messages::ProduceRequest;
use bytes::Bytes;
use rand::Rng;

fn batch(client: &mut Client, keys: &[Key]) -> BatchBuilder {
    let mut builder = BatchBuilder::new();
    for key in keys {
        let number = client.shared.moment();
        let value = client.rng.gen_bool(0.8).then(|| stubs::value(number, 20));
        let record =
            RecordRef { key: Some(&key.name), value: value.as_deref(), headers: &[], timestamp: TimestampMs(number) };
        builder.push(record).expect("the record is within the limits");
    }
    builder
}

/// Some batches have more records than the partition's state has key hashes.
pub async fn plain(mut client: Client) {
    while !client.stopped() {
        client.pause().await;
        let mut keys = Vec::from_iter((0..client.rng.gen_range(1..10)).map(|_| draw_key(&mut client)));
        let own = keys[0].log.partition;
        keys.retain(|key| key.log.partition == own);
        let partition = (own + u32::from(client.rng.gen_bool(0.1))) % PARTITIONS;
        let batch = batch(&mut client, &keys).build();
        client.began("operation.append-keyed", &[partition.into()]);
        let is_appended = append(&mut client, partition, batch).await.is_some();
        client.expect(rule::KEY_LINEARIZABLE, !is_appended || partition == own, || {
            format!("appends {:?} to partition {partition}, where no lookup finds it", keys[0].name)
        });
    }
}

async fn append(client: &mut Client, partition: u32, batch: Bytes) -> Option<()> {
    if client.rng.gen() {
        let (node, request) =
            (client.node(), wire::AppendRequest { topic: TOPIC.into(), partition, batch, ..Default::default() });
        return ask(client, stubs::log(node).append(request)).await.ok().map(drop);
    }
    let topics = vec![producer::part(TOPIC, partition, &compress(&batch, GZIP))];
    let request = ProduceRequest { transactional_id: None, acks: -1, timeout_ms: 3_000, topics };
    let response = to_leader(client, TOPIC, partition).await?.ask(&request).await?;
    done(response.responses[0].partitions[0].error_code)
}

pub async fn transactional(mut client: Client, mut producer: NativeProducer) {
    while !client.stopped() {
        client.think().await;
        client.began("operation.keyed-transaction", &[]);
        if transaction(&mut client, &mut producer).await.is_none() {
            producer = producer.successor();
        }
    }
}

async fn transaction(client: &mut Client, producer: &mut NativeProducer) -> Option<()> {
    producer.begin(client).await?;
    for _ in 0..client.rng.gen_range(1..4) {
        let key = [draw_key(client)];
        let record = batch(client, &key);
        producer.append(client, &key[0].log, record).await?;
        client.pause().await;
    }
    let commits = client.rng.gen();
    producer.end(client, commits).await
}
