//! The append benchmark, closed-loop or at a fixed rate.

use super::measured::{used_within, Measured, Window};
use super::worker_failed;
use balsa_batch::{BatchBuilder, RecordRef};
use balsa_client::{
    AppendConditions, Client, ClientError, Deliveries, NewTopic, Outgoing, Producer, ProducerOptions, Reason,
};
use balsa_common::clock::Clock;
use balsa_common::usage::Usage;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{bytes_text, grouped};
use balsa_terminal::Common;
use bytes::Bytes;
use futures::future::try_join_all;
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use serde_json::{json, Value};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// By each client.
const SESSIONS_OPENED_AT_ONCE: usize = 64;

/// How many appends are under way, and when they begin.
#[derive(Clone, Debug)]
pub struct Flow {
    pub clients: u32,
    /// Of all clients together.
    pub in_flight: u32,
    /// Appends per second; `None` for a closed loop.
    pub rate: Option<u32>,
}

impl Flow {
    pub const ONE_AT_A_TIME: Flow = Flow { clients: 1, in_flight: 1, rate: None };
}

/// What is appended, and for how long. The fields are the arguments of `balsa bench append`.
#[derive(Clone, Debug)]
pub struct Load {
    pub flow: Flow,
    pub topic: String,
    pub partitions: u32,
    pub record_bytes: u32,
    pub batch: u32,
    /// In milliseconds.
    pub linger: Option<u64>,
    pub duration: Duration,
    pub warmup: Duration,
    pub unary: bool,
}

impl Load {
    /// One client's share of what may be in flight.
    fn share(&self, client: u32) -> u32 {
        self.flow.in_flight / self.flow.clients + u32::from(client < self.flow.in_flight % self.flow.clients)
    }

    /// Between two appends of one client, at a fixed rate.
    fn pace(&self) -> Option<Duration> {
        let rate = f64::from(self.flow.rate?) / f64::from(self.flow.clients.min(self.flow.in_flight));
        Some(Duration::from_secs_f64(1.0 / rate))
    }
}

/// When the next append is due.
struct Schedule {
    next: Instant,
    pace: Option<Duration>,
}

impl Schedule {
    fn of(load: &Load) -> Schedule {
        Schedule { next: Instant::now(), pace: load.pace() }
    }

    /// Waits until the next append is due, and returns when that was. In a closed loop it is due once there is room.
    async fn due(&mut self) -> Option<Instant> {
        let pace = self.pace?;
        let due = self.next;
        self.next += pace;
        if due > Instant::now() {
            tokio::time::sleep_until(due).await;
        }
        Some(due)
    }
}

pub(super) async fn run(common: &Common, name: &str, load: Load) -> Result<(), Failure> {
    let client = common.client()?;
    let partitions = topic_partitions(&client, &load).await?;
    let ready = (0..load.flow.clients).filter(|number| load.share(*number) > 0).map(async |number| {
        let client = common.client()?;
        let producer = if load.unary { None } else { Some(producer(&load, &client, number).await?) };
        Ok::<_, Failure>((number, client, producer))
    });
    let ready = try_join_all(ready).await?;
    let window = Window::after(load.warmup, load.duration);
    let used = tokio::spawn(used_within(client, window));
    let workers = ready.into_iter().map(|(number, client, producer)| match producer {
        Some((producer, deliveries)) => {
            tokio::spawn(stream(load.clone(), producer, deliveries, load.share(number), window))
        }
        None => tokio::spawn(unary(load.clone(), client, number, partitions, window)),
    });
    let workers: Vec<_> = workers.collect();
    let mut total = Measured::new()?;
    for worker in workers {
        let measured = worker.await.map_err(worker_failed)??;
        total.add(&measured)?;
    }
    let used = used.await.map_err(worker_failed)?;
    let (json, text) = report(name, &load, partitions, &total, used);
    common.print(json, &text)
}

async fn topic_partitions(client: &Client, load: &Load) -> Result<u32, Failure> {
    let described = match client.describe_topic(&load.topic).await {
        Err(error) if error.reason() == Some(Reason::UnknownTopic) => {
            let new = NewTopic { partitions: Some(load.partitions), ..NewTopic::default() };
            client.create_topic(&load.topic, &new).await
        }
        described => described,
    };
    let count = described?.partitions.len() as u32;
    if count != load.partitions {
        eprintln!("topic {} has {count} partitions; --partitions applies only to a new topic", load.topic);
    }
    Ok(count.max(1))
}

/// One client's unary appends: as many at a time as there are workers, each of which makes one after the other.
async fn unary(load: Load, client: Client, number: u32, partitions: u32, window: Window) -> Result<Measured, Failure> {
    let (share, value, turn) = (load.share(number), filler(load.record_bytes), AtomicU32::new(number));
    let (schedule, measured) = (tokio::sync::Mutex::new(Schedule::of(&load)), Mutex::new(Measured::new()?));
    let unary = Arc::new(Unary { load, client, partitions, window, value, turn, schedule, measured });
    let mut workers: JoinSet<_> = (0..share).map(|_| unary.clone().append()).collect();
    while let Some(ended) = workers.join_next().await {
        ended.map_err(worker_failed)??;
    }
    let unary = Arc::into_inner(unary).expect("all workers have ended");
    Ok(unary.measured.into_inner())
}

/// What the workers of one client share.
struct Unary {
    load: Load,
    client: Client,
    partitions: u32,
    window: Window,
    value: Vec<u8>,
    /// Each append goes to the next partition.
    turn: AtomicU32,
    schedule: tokio::sync::Mutex<Schedule>,
    measured: Mutex<Measured>,
}

impl Unary {
    /// Appends until the time is up.
    async fn append(self: Arc<Self>) -> Result<(), Failure> {
        let clock = Clock::default();
        loop {
            let mut schedule = self.schedule.lock().await;
            // Otherwise each worker would wait for one more moment of its own, long after the end.
            if schedule.next >= self.window.to {
                return Ok(());
            }
            let due = schedule.due().await;
            drop(schedule);
            let now = Instant::now();
            if now >= self.window.to {
                return Ok(());
            }
            let partition = self.turn.fetch_add(1, Ordering::Relaxed) % self.partitions;
            let batch = batch(self.load.batch, &self.value, &clock)?;
            self.client.append(&self.load.topic, partition, batch, &AppendConditions::default()).await?;
            let acknowledged = Instant::now();
            if self.window.holds(acknowledged) {
                let mut measured = self.measured.lock();
                measured.note(acknowledged - due.unwrap_or(now), u64::from(self.load.batch));
            }
        }
    }
}

pub fn batch(records: u32, value: &[u8], clock: &Clock) -> Result<Bytes, Failure> {
    let mut builder = BatchBuilder::new();
    let timestamp = clock.now();
    for _ in 0..records {
        let record = RecordRef { value: Some(value), timestamp, ..RecordRef::default() };
        builder.push(record).map_err(ClientError::Record)?;
    }
    Ok(builder.build())
}

/// When each append under way was due, by partition: a producer delivers those of a partition in their order.
type Due = Arc<Mutex<Vec<VecDeque<Instant>>>>;

/// One client's producer, with its sessions open. Over a thousand partitions, a short measurement would otherwise
/// mostly be of opening them.
async fn producer(load: &Load, client: &Client, number: u32) -> Result<(Producer, Deliveries), Failure> {
    let buffered = ProducerOptions { buffer_bytes: 256 << 20, ..ProducerOptions::default() };
    let options = match load.linger {
        Some(ms) => ProducerOptions { linger: Duration::from_millis(ms), ..buffered },
        None => ProducerOptions {
            // A batch leaves when it is full, and only then.
            linger: Duration::from_secs(60),
            batch_bytes: usize::MAX,
            batch_records: load.batch as usize,
            in_flight_batches: load.share(number) as usize,
            ..buffered
        },
    };
    let (producer, deliveries) = Producer::open(client, &load.topic, options).await?;
    let sessions = futures::stream::iter(0..producer.partitions()).map(|partition| producer.session(partition));
    let mut sessions = sessions.buffer_unordered(SESSIONS_OPENED_AT_ONCE);
    while let Some(opened) = sessions.next().await {
        opened?;
    }
    drop(sessions);
    Ok((producer, deliveries))
}

async fn stream(
    load: Load,
    producer: Producer,
    deliveries: Deliveries,
    in_flight: u32,
    window: Window,
) -> Result<Measured, Failure> {
    let partitions = producer.partitions();
    let permits = Arc::new(Semaphore::new(in_flight as usize));
    let due: Due = Arc::new(Mutex::new(vec![VecDeque::new(); partitions as usize]));
    let counter = tokio::spawn(count(deliveries, load.batch, permits.clone(), due.clone(), window));
    let (value, clock, mut schedule) = (filler(load.record_bytes), Clock::default(), Schedule::of(&load));
    let mut turn = 0;
    let mut failed = None;
    while failed.is_none() {
        let moment = schedule.due().await;
        let Ok(permit) = permits.acquire().await else { break };
        permit.forget();
        // In a closed loop all that there is room for begins now.
        let more = if moment.is_none() { permits.forget_permits(in_flight as usize) } else { 0 };
        let now = Instant::now();
        if now >= window.to {
            break;
        }
        let (since, timestamp) = (moment.unwrap_or(now), clock.now());
        for _ in 0..=more {
            due.lock()[turn as usize].push_back(since);
            for _ in 0..load.batch {
                let record = RecordRef { value: Some(&value), timestamp, ..RecordRef::default() };
                failed = producer.send(Outgoing { partition: Some(turn), record }).await.err();
            }
            turn = (turn + 1) % partitions;
        }
    }
    let flushed = producer.flush().await;
    drop(producer);
    let measured = counter.await.map_err(worker_failed)?;
    if let Some(error) = failed {
        return Err(error.into());
    }
    flushed?;
    measured
}

async fn count(
    mut deliveries: Deliveries,
    batch: u32,
    permits: Arc<Semaphore>,
    due: Due,
    window: Window,
) -> Result<Measured, Failure> {
    let mut measured = Measured::new()?;
    while let Some(first) = deliveries.next().await {
        let (mut next, mut done, now) = (Some(first), 0, Instant::now());
        let mut due = due.lock();
        while let Some(delivery) = next {
            let appends = delivery.count.div_ceil(batch) as usize;
            let due = &mut due[delivery.partition as usize];
            let since = due.drain(..appends.min(due.len()));
            match delivery.result {
                Ok(_) if window.holds(now) => since.for_each(|since| measured.note(now - since, u64::from(batch))),
                Ok(_) => drop(since),
                Err(_) => permits.close(),
            }
            done += appends;
            next = deliveries.next().now_or_never().flatten();
        }
        drop(due);
        permits.add_permits(done);
    }
    Ok(measured)
}

fn filler(bytes: u32) -> Vec<u8> {
    (0..bytes).map(|at| b'a' + (at % 26) as u8).collect()
}

fn report(name: &str, load: &Load, partitions: u32, total: &Measured, used: Option<Usage>) -> (Value, String) {
    let seconds = load.duration.as_secs_f64();
    let per_second = total.records as f64 / seconds;
    let bytes_per_second = per_second * f64::from(load.record_bytes);
    let (p50, p99, p999) = (total.quantile_ms(0.5), total.quantile_ms(0.99), total.quantile_ms(0.999));
    let max = total.max_ms();
    let mode = if load.unary { "unary" } else { "stream" };
    // What 100,000 records cost all nodes together.
    let used = used.filter(|_| total.records > 0);
    let per_100k = |amount: u64| amount as f64 * 100_000.0 / total.records as f64;
    let cpu_s = used.map(|used| per_100k(used.cpu_us) / 1e6);
    let written = used.map(|used| per_100k(used.written_bytes));
    let json = json!({
        "bench": name, "mode": mode, "clients": load.flow.clients, "in_flight": load.flow.in_flight,
        "batch": load.batch, "linger_ms": load.linger, "record_bytes": load.record_bytes,
        "partitions": partitions, "rate": load.flow.rate, "seconds": seconds, "records": total.records,
        "records_per_s": per_second, "bytes_per_s": bytes_per_second,
        "p50_ms": p50, "p99_ms": p99, "p999_ms": p999, "max_ms": max,
        "server_cpu_s_per_100k": cpu_s, "server_written_bytes_per_100k": written,
    });
    let rate = load.flow.rate.map_or(String::new(), |rate| format!(", target {} appends/s", grouped(rate.into())));
    let batches = load.linger.map_or(format!("batches of {}", load.batch), |ms| format!("batches after {ms} ms"));
    let mut text = format!(
        "{name}: {mode}, {} in flight{rate}, {batches}, {} B records, {partitions} partitions, {} clients, {seconds} s",
        load.flow.in_flight, load.record_bytes, load.flow.clients
    );
    text += &format!("\n  {} records/s, {}/s", grouped(per_second as u64), bytes_text(bytes_per_second as u64));
    text += &format!("\n  latency ms: p50 {p50:.2}, p99 {p99:.2}, p99.9 {p999:.2}, max {max:.2}");
    if let (Some(cpu_s), Some(written)) = (cpu_s, written) {
        let written = bytes_text(written as u64);
        text += &format!("\n  all nodes, per 100,000 records: {cpu_s:.2} s of processor time, {written} written");
    }
    (json, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(clients: u32, in_flight: u32, rate: Option<u32>) -> Load {
        Load {
            flow: Flow { clients, in_flight, rate },
            topic: "bench".into(),
            partitions: 1,
            record_bytes: 100,
            batch: 1,
            linger: None,
            duration: Duration::from_secs(10),
            warmup: Duration::from_secs(1),
            unary: false,
        }
    }

    #[test]
    fn clients_share_what_may_be_in_flight_and_those_that_have_a_share_the_rate() {
        for (in_flight, shares, pace_ms) in [(7, [3, 2, 2], 750), (6, [2, 2, 2], 750), (2, [1, 1, 0], 500)] {
            let load = load(3, in_flight, Some(4));
            assert_eq!([0, 1, 2].map(|client| load.share(client)), shares);
            assert_eq!(load.pace(), Some(Duration::from_millis(pace_ms)));
        }
    }

    #[tokio::test]
    async fn an_append_that_is_late_counts_from_when_it_was_due() {
        let (began, pace) = (Instant::now() - Duration::from_secs(1), Duration::from_millis(250));
        let mut schedule = Schedule { next: began, ..Schedule::of(&load(1, 1, Some(4))) };
        assert_eq!([schedule.due().await, schedule.due().await], [Some(began), Some(began + pace)]);
        assert_eq!(Schedule::of(&load(1, 1, None)).due().await, None);
    }

    #[test]
    fn figures_are_of_the_measured_time_and_of_a_hundred_thousand_records() {
        let mut total = Measured::new().unwrap();
        let used = Some(Usage { cpu_us: 3_000_000, written_bytes: 4_000_000, resident_bytes: 9 });
        let load = Load { batch: 50, unary: true, ..load(2, 8, Some(70)) };
        assert!(report("append", &load, 4, &total, used).0["server_cpu_s_per_100k"].is_null(), "no record has a cost");
        let (_, text) = report("latency", &Load { unary: false, linger: Some(5), ..load.clone() }, 4, &total, used);
        assert!(
            text.starts_with("latency: stream, 8 in flight, target 70 appends/s, batches after 5 ms, 100 B"),
            "{text}"
        );
        assert!(!text.contains("all nodes"), "{text}");
        (1..=1_000).for_each(|us| total.note(Duration::from_micros(2 * us), 50));
        let (json, text) = report("append", &load, 4, &total, used);
        let expected = json!({
            "bench": "append", "mode": "unary", "clients": 2, "in_flight": 8, "batch": 50, "linger_ms": null,
            "record_bytes": 100, "partitions": 4, "rate": 70, "seconds": 10.0,
            "records": 50_000, "records_per_s": 5_000.0, "bytes_per_s": 500_000.0,
            "p50_ms": 1.0, "p99_ms": 1.98, "p999_ms": 1.998, "max_ms": 2.0,
            "server_cpu_s_per_100k": 6.0, "server_written_bytes_per_100k": 8_000_000.0,
        });
        assert_eq!(json, expected);
        let expected = "\
append: unary, 8 in flight, target 70 appends/s, batches of 50, 100 B records, 4 partitions, 2 clients, 10 s
  5,000 records/s, 500.0 kB/s
  latency ms: p50 1.00, p99 1.98, p99.9 2.00, max 2.00
  all nodes, per 100,000 records: 6.00 s of processor time, 8.0 MB written";
        assert_eq!(text, expected);
    }
}
