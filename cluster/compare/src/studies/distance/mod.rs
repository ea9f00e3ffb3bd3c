//! Balsa beside Kafka and etcd over delayed links, and beside a bulk load.
//!
//! Each study starts new clusters in a private network, and measures for 8 s at a time. Kafka does not sync, and has
//! socket buffers that suit the distance.

mod clients;
pub mod link;

use super::steps::seconds;
use super::Study;
use crate::child;
use crate::failure::Failure;
use crate::librdkafka::{blocking, TOPIC};
use crate::load::Timing;
use crate::peers::{Cluster, Etcd, Hosts, Kafka, Setup, Syncing};
use crate::statistics::{median, quantile};
use clients::{after, consume, create, fill, latencies_ms, produce, prompt_sender, putter, IDEMPOTENCE, NO_LIMIT};
use std::time::Duration;
use tokio::task::block_in_place;

/// Kafka's default buffers carry 64 KiB in a round trip.
const KAFKA_PROPERTIES: &str = "\
socket.send.buffer.bytes=-1
socket.receive.buffer.bytes=-1
replica.socket.receive.buffer.bytes=-1
replica.fetch.max.bytes=8388608
transaction.state.log.num.partitions=3
offsets.topic.num.partitions=3
";

/// Puts beside one producer at full speed on 12 partitions, without a delay. Kafka and etcd run together.
pub async fn bulk(study: &Study<'_>) -> Result<(), Failure> {
    let balsa = study.balsa(setup(Hosts::Near)).await?;
    puts_beside_bulk(study, "Balsa", &balsa, &balsa).await?;
    drop(balsa);
    let Some(etcd) = study.peer(Etcd::new(study.options), setup(Hosts::Near)).await? else { return Ok(()) };
    let Some(kafka) = kafka(study, Hosts::Near).await? else { return Ok(()) };
    puts_beside_bulk(study, "etcd and Kafka", &etcd, &kafka).await
}

async fn puts_beside_bulk(
    study: &Study<'_>,
    column: &str,
    keys: &impl Cluster,
    topics: &impl Cluster,
) -> Result<(), Failure> {
    let timing = timing(study);
    create(topics, 12).await?;
    let mut put = putter(keys).await?;
    study.note("median put alone, ms", column, median(latencies_ms(&mut put, after(timing.measured)).await?));
    let (rate, beside) = tokio::try_join!(produce(topics, 12, NO_LIMIT, timing), async {
        tokio::time::sleep(timing.warmup).await;
        latencies_ms(&mut put, after(timing.measured)).await
    })?;
    study.note("median put beside the producer, ms", column, median(beside));
    study.note("the producer, MB/s", column, rate);
    Ok(())
}

/// One partition, with a round trip of 40 ms between the nodes.
pub async fn partition(study: &Study<'_>) -> Result<(), Failure> {
    set_round_trip_ms(study, 40);
    let timing = timing(study);
    let tcp = blocking(move || link::tcp_rate(timing.measured).map_err(Failure::io("measure TCP"))).await?;
    study.note("one plain TCP connection, MB/s", "Balsa", tcp);
    on_both(study, Hosts::FarPeers, async |cluster| {
        create(cluster, 1).await?;
        study.note("one partition, MB/s", cluster.title(), produce(cluster, 1, NO_LIMIT, timing).await?);
        study.note("the same with idempotence, MB/s", cluster.title(), produce(cluster, 1, IDEMPOTENCE, timing).await?);
        Ok(())
    })
    .await
}

/// Puts, with a round trip of 40 ms between the nodes.
pub async fn put(study: &Study<'_>) -> Result<(), Failure> {
    async fn measure(study: &Study<'_>, cluster: &impl Cluster) -> Result<(), Failure> {
        let latencies = latencies_ms(&mut putter(cluster).await?, after(timing(study).measured)).await?;
        study.note("median put, ms", cluster.title(), median(latencies));
        Ok(())
    }
    set_round_trip_ms(study, 40);
    measure(study, &study.balsa(setup(Hosts::FarPeers)).await?).await?;
    if let Some(etcd) = study.peer(Etcd::new(study.options), setup(Hosts::FarPeers)).await? {
        measure(study, &etcd).await?;
    }
    Ok(())
}

/// A consumer of 200 MB in one partition, with a round trip of 50 ms to the nodes.
pub async fn consumer(study: &Study<'_>) -> Result<(), Failure> {
    set_round_trip_ms(study, 50);
    let megabytes = study.pick(200, 30);
    on_both(study, Hosts::FarClients, async |cluster| {
        create(cluster, 1).await?;
        fill(cluster, TOPIC, megabytes).await?;
        for _ in 0..study.pick(3, 1) {
            study.note("a consumer, MB/s", cluster.title(), consume(cluster, megabytes).await?);
        }
        Ok(())
    })
    .await
}

/// Transactions of one record, with a round trip of 80 ms between the nodes. Each node leads one of three partitions, so
/// one of those is on the coordinator's node.
pub async fn transaction(study: &Study<'_>) -> Result<(), Failure> {
    set_round_trip_ms(study, 80);
    on_both(study, Hosts::FarPeers, async |cluster| {
        create(cluster, 3).await?;
        let sender = prompt_sender(cluster, "transactional.id=far")?;
        let sender = blocking(move || sender.init_transactions().map(|()| sender)).await?;
        let mut medians = Vec::new();
        for partition in 0..3 {
            let mut transact = async || block_in_place(|| sender.transact(TOPIC, partition));
            medians.extend(median(latencies_ms(&mut transact, after(timing(study).measured)).await?));
        }
        study.note("median transaction in the slowest partition, ms", cluster.title(), quantile(&medians, 1.0));
        study.note("the same in the fastest, ms", cluster.title(), quantile(&medians, 0.0));
        Ok(())
    })
    .await
}

/// A partition of 600 MB moves to another node, first in an idle cluster and then beside small appends. There is no delay.
pub async fn copy(study: &Study<'_>) -> Result<(), Failure> {
    let megabytes = study.pick(600, 20);
    let balsa = study.balsa(setup(Hosts::Near)).await?;
    let move_to = |node: usize| {
        let mut command = balsa.cli(&format!("partition move old --partition 0 --to {node}"));
        async move { Ok::<f64, Failure>(megabytes as f64 / seconds(child::output(&mut command)).await?) }
    };
    create(&balsa, 3).await?;
    balsa.call("topic create old --replication 1").await?;
    move_to(1).await?;
    fill(&balsa, "old", megabytes).await?;
    let sender = prompt_sender(&balsa, NO_LIMIT)?;
    let mut turns = (0..3).cycle();
    let mut append = async || block_in_place(|| sender.deliver(TOPIC, turns.next().unwrap_or_default(), 1));
    let alone_rate = move_to(2).await?;
    let alone = latencies_ms(&mut append, after(timing(study).measured)).await?;
    let moving = tokio::spawn(move_to(3));
    let together = latencies_ms(&mut append, || moving.is_finished()).await?;
    let together_rate = moving.await.map_err(|error| Failure::of("the move", error))??;
    for (column, rate, latencies) in [("together", together_rate, together), ("alone", alone_rate, alone)] {
        study.note("copying a replica, MB/s", column, rate);
        study.note("p99 of appends, ms", column, quantile(&latencies, 0.99));
    }
    Ok(())
}

/// Measures Balsa, and then Kafka.
async fn on_both(
    study: &Study<'_>,
    hosts: Hosts,
    measure: impl AsyncFn(&dyn Cluster) -> Result<(), Failure>,
) -> Result<(), Failure> {
    measure(&study.balsa(setup(hosts)).await?).await?;
    study.ground.clear("balsa");
    if let Some(kafka) = kafka(study, hosts).await? {
        measure(&kafka).await?;
    }
    Ok(())
}

async fn kafka(study: &Study<'_>, hosts: Hosts) -> Result<Option<Kafka>, Failure> {
    let setup = Setup { hosts, properties: KAFKA_PROPERTIES, ..Setup::with_arguments("-XX:TieredStopAtLevel=1") };
    study.peer(Kafka::new(study.options, Syncing::Default), setup).await
}

fn setup(hosts: Hosts) -> Setup {
    Setup { hosts, ..Setup::default() }
}

fn timing(study: &Study<'_>) -> Timing {
    Timing { warmup: Duration::from_secs(study.pick(3, 0)), measured: Duration::from_secs(study.pick(8, 2)) }
}

fn set_round_trip_ms(study: &Study<'_>, round_trip_ms: u64) {
    study.link.expect("`link_for` opens it for these studies").set_round_trip_ms(round_trip_ms);
}
