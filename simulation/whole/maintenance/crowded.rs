//! Consumers catch up together, and need many times a node's memory for reads. Then some of them stop reading.
//!
//! Simulated sockets never fill, so a probe blocks the node's writes to the client id [`FROZEN`].

use super::super::clients::kafka::connection::Connection;
use super::super::clients::stubs;
use super::super::machine::client_address;
use super::super::network::set_weather;
use super::cluster::{said, Cluster};
use super::Judged;
use crate::rule;
use balsa::client::{AppendConditions, NewTopic};
use balsa::common::level::Level;
use balsa::common::limits::CLIENT_STALL_MS_MAX;
use balsa::kafka::messages::*;
use futures::future::join_all;
use madsim::time::{sleep, timeout};
use rand::Rng;
use std::time::Duration;

const FROZEN: &str = "frozen";
const TOPIC: &str = "crowded";
/// A third of them fill a node's budget.
const PARTITIONS: u32 = 36;
const RECORD_BYTES: usize = 7_000;
/// Well below the timeout of a wait for memory, which would end a deadlock.
const CATCH_UP: Duration = Duration::from_secs(3);

pub async fn play(cluster: &mut Cluster) -> Judged {
    set_weather(0.0, &(Duration::from_millis(1)..=Duration::from_millis(3)));
    cluster.found(Level::NEWEST).await?;
    let consumers = cluster.rng.gen_range(10..20);
    let partitions = fill(cluster).await?;
    catch_up(cluster, &partitions, consumers, CATCH_UP).await?;

    let mut frozen = Vec::new();
    for _ in 0..3 {
        let Some(mut connection) = connect(cluster).await else { continue };
        connection.client_id = FROZEN;
        connection.send(0, &fetch(&partitions)).await;
        frozen.push(connection);
        sleep(CATCH_UP).await;
    }
    catch_up(cluster, &partitions, consumers, CATCH_UP + Duration::from_millis(CLIENT_STALL_MS_MAX)).await?;
    cluster.stage.hit("maintenance.crowded");
    Ok(())
}

/// Returns the partitions of node 1, which have one record each. With one replica, their leader cannot change.
async fn fill(cluster: &Cluster) -> Judged<Vec<u32>> {
    let new = NewTopic { partitions: Some(PARTITIONS), replication: Some(1), ..NewTopic::default() };
    let create = async || {
        let _ = cluster.client.create_topic(TOPIC, &new).await; // an earlier attempt may have succeeded
        said(cluster.client.describe_topic(TOPIC).await)
    };
    let topic = cluster.until(rule::LIVENESS, "a topic is created", create).await?;
    let partitions = Vec::from_iter(topic.partitions.iter().filter(|it| it.replicas[0].0 == 1).map(|it| it.partition));
    for partition in &partitions {
        let append = async || {
            let batch = stubs::batch(1, 1, RECORD_BYTES, None);
            said(cluster.client.append(TOPIC, *partition, batch, &AppendConditions::default()).await)
        };
        cluster.until(rule::LIVENESS, "a record is appended", append).await?;
    }
    Ok(partitions)
}

async fn connect(cluster: &Cluster) -> Option<Connection> {
    Connection::to(client_address(cluster.machine(1).id), Duration::from_secs(60)).await
}

fn fetch(partitions: &[u32]) -> FetchRequest {
    let wanted =
        |number: &u32| FetchPartition { partition: *number as i32, partition_max_bytes: 1 << 20, ..Default::default() };
    let topics = vec![FetchTopic { topic: TOPIC.into(), partitions: partitions.iter().map(wanted).collect() }];
    FetchRequest { max_wait_ms: 500, min_bytes: 1, max_bytes: 50 << 20, topics, ..Default::default() }
}

/// Each consumer asks for all partitions, always in the same order, until each has returned records.
async fn catch_up(cluster: &Cluster, partitions: &[u32], consumers: usize, time: Duration) -> Judged {
    let consume = async || {
        let (mut connection, mut unread) = (connect(cluster).await?, partitions.to_vec());
        while !unread.is_empty() {
            for found in connection.ask(&fetch(partitions)).await?.responses.pop()?.partitions {
                let is_empty = found.records.0.iter().all(|batches| batches.is_empty());
                unread.retain(|number| is_empty || *number as i32 != found.partition_index);
            }
        }
        Some(())
    };
    let results = join_all((0..consumers).map(|_| timeout(time, consume()))).await;
    match results.iter().filter(|result| !matches!(result, Ok(Some(())))).count() {
        0 => Ok(()),
        late => Err((rule::NOBODY_STARVES, format!("{late} of {consumers} consumers lack records after {time:?}"))),
    }
}
