//! Loads Balsa or Kafka with librdkafka: a producer at full speed, or one at a fixed rate with a consumer.
//!
//! The caller creates the topic. Each measurement has new clients, which first pass one record through every partition,
//! so that connecting is not measured. A record that the cluster rejects fails the measurement.

use crate::cheap::consumer;
use crate::cheap::producer::{self, Target};
use crate::command_line::Options;
use crate::failure::Failure;
use crate::load::{Acks, Load, Measured, Timing, Traffic, Window};
use crate::peers::NODES;
use crate::usage::Probe;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::producer::{BaseProducer, BaseRecord, DeliveryResult, Producer, ProducerContext};
use rdkafka::{ClientConfig, ClientContext, Message, Offset, TopicPartitionList};
use std::collections::BTreeSet;
use std::sync::{LazyLock, Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// One topic serves all rounds: Kafka is slow for a while after it creates or deletes many partitions.
pub const TOPIC: &str = "librdkafka";
/// For the first records, and for those that are outstanding at the end.
pub(crate) const DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);
const METADATA_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_TIMEOUT: Duration = Duration::from_millis(10);
/// At a fixed rate, the records of one tick are due together. A timer for each would take CPU time from the servers.
const TICK: Duration = Duration::from_millis(1);
/// At full speed, one record in so many is timed, for the same reason.
const SAMPLE_EVERY: usize = 64;

/// Timestamps are nanoseconds since this instant. It is shared, so a late record of an earlier round is not counted.
static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);
/// Delivery tags that are not timestamps.
const UNTIMED: usize = usize::MAX;
const FIRST: usize = usize::MAX - 1;

/// The version of the library that was loaded.
pub fn version() -> String {
    rdkafka::util::get_rdkafka_version().1
}

/// The leader of each partition whose replicas are all in sync.
///
/// # Errors
/// `Failed` if no node responds.
pub async fn leaders(servers: String, topic: String) -> Result<Vec<i64>, Failure> {
    blocking(move || {
        let client: BaseConsumer = config(&servers).create()?;
        let metadata = client.fetch_metadata(Some(&topic), METADATA_TIMEOUT)?;
        let partitions = metadata.topics().iter().flat_map(|topic| topic.partitions());
        Ok(partitions.filter(|one| one.isr().len() == NODES).map(|one| one.leader().into()).collect())
    })
    .await
}

/// The settings of the clients for one cluster.
#[derive(Debug)]
pub struct Clients {
    partitions: u32,
    properties: Vec<(String, String)>,
}

impl Clients {
    pub fn new(options: &Options) -> Clients {
        Clients { partitions: options.partitions, properties: options.producer_property.clone() }
    }

    /// Loads `TOPIC` and measures. A cheap load uses a cheap client instead of librdkafka.
    ///
    /// # Errors
    /// `Failed` if a property is invalid, or a record is rejected or does not arrive.
    pub async fn load(
        &self,
        servers: &str,
        load: &Load,
        traffic: Traffic,
        timing: Timing,
        probe: Probe,
    ) -> Result<Measured, Failure> {
        if load.cheap {
            let target = Target { servers: servers.to_string(), topic: TOPIC, partitions: self.partitions as usize };
            return match traffic.is_read {
                true => consumer::load(target, load, timing, probe).await,
                false => producer::load(target, traffic.keyed, load, timing, probe).await,
            };
        }
        LazyLock::force(&EPOCH);
        let sender = self.sender(servers, load.record(), traffic.keyed)?;
        let partitions = self.partitions;
        let (offsets, sender) = blocking(move || Ok((sender.reach_all(partitions)?, sender))).await?;
        let Some(rate) = traffic.records_per_s else {
            let window = Window::begin(timing);
            let (acks, usage) = tokio::join!(blocking(move || sender.saturate(window)), window.usage(probe));
            return acks?.measured(&window, usage);
        };
        let consumer = config(servers);
        let consumer = blocking(move || connect_consumer(consumer, &offsets)).await?;
        let (start, window) = (Instant::now(), Window::begin(timing));
        let expected = schedule(start, window, rate).filter(|due| window.holds(*due)).count();
        let (sent, received, usage) = tokio::join!(
            blocking(move || sender.pace(schedule(start, window, rate))),
            blocking(move || consume(&consumer, window, expected)),
            window.usage(probe),
        );
        sent.and(received)?.measured(&window, usage)
    }

    /// A producer whose records all have this value.
    pub(crate) fn sender(&self, servers: &str, value: Vec<u8>, keyed: bool) -> Result<Sender, Failure> {
        let mut producer = config(servers);
        // Without a limit, the producer queues tiny requests at a slow server instead of forming larger batches.
        producer.set("acks", "all").set("max.in.flight", "5");
        for (name, value) in &self.properties {
            producer.set(name, value);
        }
        Ok(Sender { producer: producer.create_with_context(Reports::default())?, value, keyed, sent: 0 })
    }
}

impl From<KafkaError> for Failure {
    fn from(error: KafkaError) -> Failure {
        Failure::of("librdkafka", error)
    }
}

pub(crate) fn config(servers: &str) -> ClientConfig {
    let mut config = ClientConfig::new();
    // Older versions use Nagle's algorithm by default, which adds delays that no server causes.
    config.set("bootstrap.servers", servers).set("socket.nagle.disable", "true");
    config
}

pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    tokio::task::spawn_blocking(work).await.map_err(|error| Failure::of("the client's thread", error))?
}

fn timestamp(at: Instant) -> usize {
    (at - *EPOCH).as_nanos() as usize
}

fn instant(timestamp: usize) -> Instant {
    *EPOCH + Duration::from_nanos(timestamp as u64)
}

/// When each record is due, from `start` to the end of the window.
fn schedule(start: Instant, window: Window, records_per_s: u32) -> impl Iterator<Item = Instant> {
    let tick = move |record: u64| (Duration::from_secs(record) / records_per_s).as_nanos() / TICK.as_nanos();
    (0..).map(move |record| start + TICK * tick(record) as u32).take_while(move |due| !window.is_over(*due))
}

/// Collects delivery reports. Only the thread that polls the producer takes the lock.
#[derive(Default)]
struct Reports(Mutex<Delivered>);

#[derive(Default)]
struct Delivered {
    records: usize,
    latencies: Vec<Duration>,
    /// Partition and offset of the records tagged `FIRST`.
    offsets: Vec<(i32, i64)>,
    error: Option<KafkaError>,
}

impl Reports {
    fn lock(&self) -> MutexGuard<'_, Delivered> {
        self.0.lock().expect("nothing panics while it holds the lock")
    }
}

impl ClientContext for Reports {}

impl ProducerContext for Reports {
    type DeliveryOpaque = usize;

    fn delivery(&self, result: &DeliveryResult<'_>, tag: usize) {
        let mut delivered = self.lock();
        delivered.records += 1;
        match (result, tag) {
            (Err((error, _)), _) => delivered.error = Some(error.clone()),
            (Ok(_), UNTIMED) => {}
            (Ok(record), FIRST) => delivered.offsets.push((record.partition(), record.offset())),
            (Ok(_), sent) => delivered.latencies.push(instant(sent).elapsed()),
        }
    }
}

pub(crate) struct Sender {
    producer: BaseProducer<Reports>,
    value: Vec<u8>,
    keyed: bool,
    /// Also the next key.
    sent: usize,
}

impl Sender {
    /// Sends records to one partition, and blocks until all are acknowledged.
    pub(crate) fn deliver(&self, topic: &str, partition: usize, records: usize) -> Result<(), Failure> {
        for _ in 0..records {
            let record = BaseRecord::<(), _, _>::with_opaque_to(topic, UNTIMED).payload(&self.value[..]);
            self.producer.send(record.partition(partition as i32)).map_err(|(error, _)| error)?;
        }
        self.flush().map(|_| ())
    }

    pub(crate) fn init_transactions(&self) -> Result<(), Failure> {
        Ok(self.producer.init_transactions(DELIVERY_TIMEOUT)?)
    }

    /// Commits a transaction with one record.
    pub(crate) fn transact(&self, topic: &str, partition: usize) -> Result<(), Failure> {
        self.producer.begin_transaction()?;
        self.deliver(topic, partition, 1)?;
        Ok(self.producer.commit_transaction(DELIVERY_TIMEOUT)?)
    }

    /// Sends one empty record to every partition, and returns their offsets.
    fn reach_all(&self, partitions: u32) -> Result<Vec<(i32, i64)>, Failure> {
        for partition in 0..partitions as i32 {
            let record = BaseRecord::<(), (), _>::with_opaque_to(TOPIC, FIRST).partition(partition);
            self.producer.send(record).map_err(|(error, _)| error)?;
        }
        Ok(self.flush()?.offsets)
    }

    /// Keeps the producer's queue full until the window is over.
    fn saturate(mut self, window: Window) -> Result<Acks, Failure> {
        let (mut acks, mut now) = (Acks::default(), Instant::now());
        while !window.is_over(now) {
            let mut wait = Duration::ZERO;
            for _ in 0..SAMPLE_EVERY {
                if !self.try_send(if self.sent.is_multiple_of(SAMPLE_EVERY) { timestamp(now) } else { UNTIMED })? {
                    wait = POLL_TIMEOUT;
                    break;
                }
            }
            let delivered = self.poll(wait)?;
            now = Instant::now();
            if window.holds(now) {
                acks.count(delivered.records);
                delivered.latencies.into_iter().for_each(|latency| acks.time(latency));
            }
        }
        // A backlog would keep this cluster busy during the other's turn.
        self.flush()?;
        Ok(acks)
    }

    /// Each record carries the time at which it was due, so a stall counts for all records that it delays.
    fn pace(mut self, schedule: impl Iterator<Item = Instant>) -> Result<(), Failure> {
        for due in schedule {
            if due > Instant::now() {
                self.poll(Duration::ZERO)?;
                std::thread::sleep(due.saturating_duration_since(Instant::now()));
            }
            self.value[..size_of::<usize>()].copy_from_slice(&timestamp(due).to_le_bytes());
            while !self.try_send(UNTIMED)? {
                self.poll(POLL_TIMEOUT)?;
            }
        }
        self.flush().map(|_| ())
    }

    /// Returns false if the producer's queue is full.
    fn try_send(&mut self, tag: usize) -> Result<bool, Failure> {
        let key = self.sent.to_be_bytes();
        let mut record = BaseRecord::with_opaque_to(TOPIC, tag).payload(&self.value[..]);
        record.key = self.keyed.then_some(&key[..]);
        match self.producer.send(record) {
            Ok(()) => self.sent += 1,
            Err((KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull), _)) => return Ok(false),
            Err((error, _)) => return Err(error.into()),
        }
        Ok(true)
    }

    /// The reports since the last call.
    fn poll(&self, wait: Duration) -> Result<Delivered, Failure> {
        self.producer.poll(wait);
        let mut delivered = std::mem::take(&mut *self.producer.context().lock());
        delivered.error.take().map_or(Ok(delivered), |error| Err(error.into()))
    }

    fn flush(&self) -> Result<Delivered, Failure> {
        self.producer.flush(DELIVERY_TIMEOUT)?;
        self.poll(Duration::ZERO)
    }
}

/// Returns a consumer that has read the record at each of these offsets.
fn connect_consumer(mut config: ClientConfig, offsets: &[(i32, i64)]) -> Result<BaseConsumer, Failure> {
    let consumer: BaseConsumer = config.set("group.id", TOPIC).set("enable.auto.commit", "false").create()?;
    let mut assignment = TopicPartitionList::new();
    for (partition, offset) in offsets {
        assignment.add_partition_offset(TOPIC, *partition, Offset::Offset(*offset))?;
    }
    consumer.assign(&assignment)?;
    let (mut reached, deadline) = (BTreeSet::new(), Instant::now() + DELIVERY_TIMEOUT);
    while reached.len() < offsets.len() {
        if Instant::now() > deadline {
            let (reached, all) = (reached.len(), offsets.len());
            return Err(Failure::Failed(format!("the consumer read from only {reached} of {all} partitions")));
        }
        reached.extend(consumer.poll(POLL_TIMEOUT).transpose()?.map(|record| record.partition()));
    }
    Ok(consumer)
}

/// Times every record that was due in the window, however late it is. The rate counts those that arrive in the window.
fn consume(consumer: &BaseConsumer, window: Window, expected: usize) -> Result<Acks, Failure> {
    let (mut acks, mut missing) = (Acks::default(), expected);
    let deadline = window.end().into_std() + DELIVERY_TIMEOUT;
    while missing > 0 {
        let record = consumer.poll(POLL_TIMEOUT).transpose()?;
        let now = Instant::now();
        if now > deadline {
            return Err(Failure::Failed(format!(
                "{missing} of {expected} records did not reach the consumer within {DELIVERY_TIMEOUT:?}"
            )));
        }
        let Some(due) = record.and_then(|record| record.payload()?.first_chunk().copied()) else { continue };
        let due = instant(usize::from_le_bytes(due));
        acks.count(window.holds(now).into());
        if window.holds(due) {
            acks.time(now - due);
            missing -= 1;
        }
    }
    Ok(acks)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_schedule_keeps_the_rate_and_ends_with_the_window() {
        let timing = Timing { warmup: Duration::from_secs(1), measured: Duration::from_secs(2) };
        let (start, window) = (Instant::now(), Window::begin(timing));
        let due: Vec<Instant> = schedule(start, window, 10_000).collect();
        assert_eq!(due.iter().filter(|due| window.holds(**due)).count(), 20_000);
        assert_eq!([due[9], due[10]], [start, start + TICK]);
        assert!(window.holds(due[due.len() - 1]));
    }
}
