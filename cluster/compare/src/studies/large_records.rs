//! Small appends beside records of 10 MB.
//!
//! Each producer has its own connection, speaks Kafka's protocol with `acks=all`, and waits for each response. The large
//! records go to three partitions. So do the small ones, of 100 B, in another topic: 30 producers take turns on a
//! schedule of 100 a second. Their latency counts from the scheduled time, so a pause counts for every append that it
//! delays. Memory is the highest resident size of any node so far.

use super::steps::random_below;
use super::Study;
use crate::cheap::batches;
use crate::cheap::producer::{connect_when_ready, exchange, Target};
use crate::cheap::requests::Produce;
use crate::failure::Failure;
use crate::librdkafka::blocking;
use crate::peers::{Balsa, Cluster, Setup};
use crate::statistics::quantile;
use bytes::Bytes;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

const PARTITIONS: usize = 3;
const LARGE_BYTES: usize = 10_000_000;
const SMALL_PRODUCERS: u32 = 30;
const SMALL_INTERVAL: Duration = Duration::from_millis(10);
/// For one append, with its retries.
const APPEND_TIMEOUT: Duration = Duration::from_secs(45);

/// The producers of large records in one column.
struct Phase {
    column: &'static str,
    producers: u32,
    interval: Duration,
    seconds: u64,
}

pub async fn run(study: &Study<'_>) -> Result<(), Failure> {
    let large = batch_of(study.pick(LARGE_BYTES, LARGE_BYTES / 5));
    let balsa = study.balsa(Setup::default()).await?;
    balsa.call(&format!("topic create small --partitions {PARTITIONS}")).await?;
    for phase in [
        Phase { column: "none", producers: 0, interval: Duration::ZERO, seconds: 3 },
        Phase { column: "one paced", producers: 1, interval: Duration::from_millis(500), seconds: 12 },
        Phase { column: "one at full speed", producers: 1, interval: Duration::ZERO, seconds: 8 },
        Phase { column: "many", producers: study.pick(100, 4), interval: Duration::ZERO, seconds: 3 },
    ] {
        let limits = "--batch-bytes-max 16777216 --retention-bytes 100000000";
        balsa.call(&format!("topic create large --partitions {PARTITIONS} {limits}")).await?;
        measure(study, &balsa, &phase, &large).await?;
        balsa.call("topic delete large").await?;
    }
    Ok(())
}

async fn measure(study: &Study<'_>, balsa: &Balsa, phase: &Phase, batch: &Bytes) -> Result<(), Failure> {
    let small = Producer::connect_many(balsa, "small", SMALL_PRODUCERS, &batch_of(100)).await?;
    let large = Producer::connect_many(balsa, "large", phase.producers, batch).await?;
    let began = Instant::now();
    let end = began + Duration::from_secs(study.pick(phase.seconds, 1));
    let is_done = Arc::new(AtomicBool::new(false));
    let mut loads = JoinSet::new();
    for producer in large {
        loads.spawn(producer.run(began, phase.interval, move || Instant::now() > end));
    }
    let mut probes = JoinSet::new();
    for (turn, producer) in (0..).zip(small) {
        let is_done = is_done.clone();
        let is_over = move || Instant::now() > end && is_done.load(Ordering::Relaxed);
        probes.spawn(producer.run(began + SMALL_INTERVAL * turn, SMALL_INTERVAL * SMALL_PRODUCERS, is_over));
    }
    let appended = collect(loads).await?.len();
    is_done.store(true, Ordering::Relaxed);
    let latencies_ms = collect(probes).await?;
    let rate = (appended * batch.len()) as f64 / 1e6 / began.elapsed().as_secs_f64();
    study.note("large records, MB/s", phase.column, rate);
    study.note("p99 of small appends, ms", phase.column, quantile(&latencies_ms, 0.99));
    study.note("peak memory of a node, MiB", phase.column, balsa.processes().probe().peak_mib()?);
    Ok(())
}

async fn collect(tasks: JoinSet<Result<Vec<f64>, Failure>>) -> Result<Vec<f64>, Failure> {
    Ok(tasks.join_all().await.into_iter().collect::<Result<Vec<_>, _>>()?.concat())
}

fn batch_of(record_bytes: usize) -> Bytes {
    let value = Vec::from_iter((0..record_bytes).map(|_| random_below(256) as u8));
    batches::for_partitions(1, 1, &value, false).remove(0)
}

/// Sends one batch to one partition, again and again.
struct Producer {
    target: Target,
    partition: usize,
    request: Produce,
    socket: TcpStream,
}

impl Producer {
    async fn connect_many(
        balsa: &Balsa,
        topic: &'static str,
        count: u32,
        batch: &Bytes,
    ) -> Result<Vec<Producer>, Failure> {
        let mut producers = Vec::new();
        for partition in (0..PARTITIONS).cycle().take(count as usize) {
            let target = Target { servers: balsa.addresses(), topic, partitions: PARTITIONS };
            let socket = connect_to_leader(&target, partition).await?;
            producers.push(Producer {
                target,
                partition,
                request: Produce::new(topic, partition, batch.clone()),
                socket,
            });
        }
        Ok(producers)
    }

    /// Returns the latency of each append in milliseconds.
    async fn run(
        mut self,
        mut due: Instant,
        interval: Duration,
        is_over: impl Fn() -> bool,
    ) -> Result<Vec<f64>, Failure> {
        let mut latencies_ms = Vec::new();
        while !is_over() {
            // The runtime's timer would add up to a millisecond to each latency.
            blocking(move || {
                std::thread::sleep(due.saturating_duration_since(Instant::now()));
                Ok(())
            })
            .await?;
            let appended = tokio::time::timeout(APPEND_TIMEOUT, self.append()).await;
            appended.map_err(|error| Failure::of("an append", error))??;
            latencies_ms.push(1e3 * due.elapsed().as_secs_f64());
            due += interval;
        }
        Ok(latencies_ms)
    }

    async fn append(&mut self) -> Result<(), Failure> {
        loop {
            let response = exchange(&mut self.socket, self.request.bytes()).await;
            let Err(failure) = response.and_then(|response| self.request.check(&response)) else { return Ok(()) };
            eprintln!("  repeating an append: {}", failure.told());
            tokio::time::sleep(Duration::from_millis(20)).await;
            self.socket = connect_to_leader(&self.target, self.partition).await?;
        }
    }
}

async fn connect_to_leader(target: &Target, partition: usize) -> Result<TcpStream, Failure> {
    let mut leaders = connect_when_ready(target, false).await?.into_iter();
    Ok(leaders.find(|leader| leader.partitions.contains(&partition)).expect("every partition has a leader").socket)
}
