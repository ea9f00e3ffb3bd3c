//! A steady load of numbers, appended in sessions while something happens to the cluster: each must be in the log once.

use super::{balsa_with, wait_until, TIMEOUT};
use balsa::batch::RecordRef;
use balsa::client::{Client, ClientOptions, Outgoing, Producer, ProducerOptions};
use balsa::ids::TimestampMs;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;

/// Between two records.
const PACE: Duration = Duration::from_millis(20);

pub struct Numbers {
    topic: &'static str,
    partitions: u32,
    acknowledged: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    loading: JoinHandle<u64>,
}

impl Numbers {
    /// Appends to each partition in turn, and waits for longer than any test lets a cluster stand still.
    pub fn start(servers: Vec<String>, topic: &'static str, partitions: u32) -> Numbers {
        Numbers::start_by(|options| Client::connect(servers, options).expect("a client"), topic, partitions)
    }

    /// The same by a client that is made with these options.
    pub fn start_by(connect: impl FnOnce(ClientOptions) -> Client, topic: &'static str, partitions: u32) -> Numbers {
        let client = connect(ClientOptions { timeout: 3 * TIMEOUT, ..ClientOptions::default() });
        let (acknowledged, stop) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicBool::new(false)));
        let loading = tokio::spawn(load(client, topic, partitions, acknowledged.clone(), stop.clone()));
        Numbers { topic, partitions, acknowledged, stop, loading }
    }

    /// Waits until appends are acknowledged that were not before the call.
    pub async fn go_on(&self) {
        let before = self.acknowledged.load(Ordering::SeqCst);
        let goes_on = || async { (self.acknowledged.load(Ordering::SeqCst) > before).then_some(()) };
        wait_until("appends to go on", goes_on).await;
    }

    /// Ends the load, and checks that these servers have each number once.
    pub async fn end(self, servers: &str) {
        self.end_by(|arguments| balsa_with(servers, arguments, b"")).await;
    }

    /// The same, where `balsa` runs the command line.
    pub async fn end_by(self, balsa: impl Fn(&[&str]) -> std::process::Output) {
        self.stop.store(true, Ordering::SeqCst);
        let sent = self.loading.await.expect("the load ends");
        let mut found: BTreeMap<String, u32> = BTreeMap::new();
        for partition in 0..self.partitions {
            let partition = partition.to_string();
            let read = balsa(&["read", self.topic, "--partition", &partition, "--from", "earliest"]);
            assert!(read.status.success());
            let text = String::from_utf8(read.stdout).expect("numbers");
            text.lines().for_each(|line| *found.entry(line.to_owned()).or_default() += 1);
        }
        assert!(found.values().all(|times| *times == 1), "a record is there twice");
        assert_eq!(found.len() as u64, sent, "all records are there");
    }
}

async fn load(
    client: Client,
    topic: &str,
    partitions: u32,
    acknowledged: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
) -> u64 {
    let options = ProducerOptions { timeout: 3 * TIMEOUT, ..ProducerOptions::default() };
    let (producer, mut deliveries) = Producer::open(&client, topic, options).await.expect("open");
    let counting = tokio::spawn(async move {
        while let Some(delivery) = deliveries.next().await {
            delivery.result.expect("an append is acknowledged in the end, whatever happens to the nodes");
            acknowledged.fetch_add(u64::from(delivery.count), Ordering::SeqCst);
        }
    });
    let (mut sent, mut pace) = (0_u64, tokio::time::interval(PACE));
    while !stop.load(Ordering::SeqCst) {
        pace.tick().await;
        let value = sent.to_string();
        let record = RecordRef { key: None, value: Some(value.as_bytes()), headers: &[], timestamp: TimestampMs(1) };
        let partition = Some((sent % u64::from(partitions)) as u32);
        producer.send(Outgoing { partition, record }).await.expect("the record is taken");
        sent += 1;
    }
    producer.flush().await.expect("all is acknowledged");
    drop(producer);
    counting.await.expect("all deliveries are taken");
    sent
}
