//! The loads: librdkafka's producer and consumer, and puts through etcd's JSON gateway.

use crate::command_line::Options;
use crate::failure::Failure;
use crate::http::Connection;
use crate::leaders::until_spread;
use crate::librdkafka::{self, blocking, config, Clients, Sender, DELIVERY_TIMEOUT, TOPIC};
use crate::load::{Load, Mode, Timing, Traffic};
use crate::peers::{Cluster, NODES};
use crate::studies::steps::{keys_leader, seconds};
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::{Offset, TopicPartitionList};
use serde_json::json;
use std::time::{Duration, Instant};

const LARGE_BYTES: usize = 50_000;
const LARGE_PER_MB: usize = 1_000_000 / LARGE_BYTES;
/// librdkafka's default, which the rows lower.
pub const NO_LIMIT: &str = "max.in.flight=1000000";
pub const IDEMPOTENCE: &str = "enable.idempotence=true";

/// Creates `TOPIC`, and waits until its leaders are spread.
pub async fn create(cluster: &dyn Cluster, partitions: u32) -> Result<(), Failure> {
    let admin: AdminClient<_> = config(&cluster.addresses()).create()?;
    let topic = NewTopic::new(TOPIC, partitions as i32, TopicReplication::Fixed(NODES as i32));
    for result in admin.create_topics([&topic], &AdminOptions::new()).await? {
        result.map_err(|(topic, error)| Failure::of(&topic, error))?;
    }
    let leaders = || librdkafka::leaders(cluster.addresses(), TOPIC.to_string());
    until_spread(cluster.processes(), cluster.title(), partitions, leaders).await
}

/// `properties` are `NAME=VALUE`, separated by spaces.
fn clients(partitions: u32, properties: &str) -> Clients {
    let pairs = properties.split(' ').filter_map(|property| property.split_once('='));
    let producer_property = pairs.map(|(name, value)| (name.to_string(), value.to_string())).collect();
    Clients::new(&Options { partitions, producer_property, ..Options::by_default() })
}

/// The acknowledged MB/s of records of 50 kB at full speed. Their keys spread them evenly over the partitions.
pub async fn produce(cluster: &dyn Cluster, partitions: u32, property: &str, timing: Timing) -> Result<f64, Failure> {
    let clients = clients(partitions, &format!("linger.ms=50 queue.buffering.max.kbytes=32000 {property}"));
    let traffic = Traffic { keyed: true, records_per_s: None, is_read: false };
    let load = Load { mode: Mode::Librdkafka(traffic), record_bytes: LARGE_BYTES, ..Load::single() };
    let measured = clients.load(&cluster.addresses(), &load, traffic, timing, cluster.processes().probe()).await?;
    Ok(measured.records_per_s / LARGE_PER_MB as f64)
}

/// A producer that sends each record of 100 B at once.
pub fn prompt_sender(cluster: &dyn Cluster, property: &str) -> Result<Sender, Failure> {
    clients(1, &format!("linger.ms=0 {property}")).sender(&cluster.addresses(), vec![0; 100], false)
}

/// Appends records of 50 kB to the first partition.
pub async fn fill(cluster: &dyn Cluster, topic: &'static str, megabytes: usize) -> Result<(), Failure> {
    let value = Load { record_bytes: LARGE_BYTES, ..Load::single() }.record();
    let sender = clients(1, &format!("linger.ms=50 {NO_LIMIT}")).sender(&cluster.addresses(), value, false)?;
    blocking(move || sender.deliver(topic, 0, LARGE_PER_MB * megabytes)).await
}

/// Reads what `fill` wrote to `TOPIC`, asking for 8 MB at a time. Returns the MB/s after the first tenth.
pub async fn consume(cluster: &dyn Cluster, megabytes: usize) -> Result<f64, Failure> {
    let mut config = config(&cluster.addresses());
    config.set("group.id", "unused").set("enable.auto.commit", "false").set("max.partition.fetch.bytes", "8000000");
    blocking(move || {
        let consumer: BaseConsumer = config.create()?;
        let mut assignment = TopicPartitionList::new();
        assignment.add_partition_offset(TOPIC, 0, Offset::Offset(0))?;
        consumer.assign(&assignment)?;
        let records = LARGE_PER_MB * megabytes;
        let mut began = Instant::now();
        for record in 0..records {
            consumer.poll(DELIVERY_TIMEOUT).ok_or_else(|| Failure::of("the consumer", "no record arrives"))??;
            if record == records / 10 {
                began = Instant::now();
            }
        }
        Ok(0.9 * megabytes as f64 / began.elapsed().as_secs_f64())
    })
    .await
}

/// Returns a function that puts one key through the leader.
pub async fn putter(cluster: &impl Cluster) -> Result<impl AsyncFnMut() -> Result<(), Failure> + 'static, Failure> {
    let mut connection = Connection::open(&cluster.clients()[keys_leader(cluster).await?]).await?;
    let request = json!({ "key": "YQ==", "value": "Yg==" });
    connection.post("/v3/kv/put", &request).await?;
    Ok(async move || connection.post("/v3/kv/put", &request).await.map(|_| ()))
}

/// Repeats a request with pauses of 5 ms.
pub async fn latencies_ms(
    request: &mut impl AsyncFnMut() -> Result<(), Failure>,
    is_over: impl Fn() -> bool,
) -> Result<Vec<f64>, Failure> {
    let mut latencies = Vec::new();
    while !is_over() {
        latencies.push(1e3 * seconds(request()).await?);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    Ok(latencies)
}

/// A condition that holds from this time on.
pub fn after(length: Duration) -> impl Fn() -> bool {
    let end = Instant::now() + length;
    move || Instant::now() > end
}
