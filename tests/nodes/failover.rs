//! A partition whose leader dies under load gets another one without waiting for an election timeout, and so does a
//! cluster that starts again. `balsa bench failover` measures how long that takes.

use crate::support::{wait_until, Cluster};
use balsa::batch::RecordRef;
use balsa::client::{Client, NewTopic, Outgoing, Producer, ProducerOptions};
use balsa::ids::TimestampMs;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::Arc;
use std::time::{Duration, Instant};

const TOPIC: &str = "failover";
/// Leaders killed, one after the other.
const KILLS: usize = 3;
/// Ten seconds: far more than a leader needs that nobody waits for, however busy the machine is.
const ELECTION_TICKS: u32 = 100;
const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// How many records were sent, and how many acknowledged. They are acknowledged in the order they were sent.
#[derive(Default)]
struct Counts {
    sent: AtomicU64,
    acknowledged: AtomicU64,
}

impl Counts {
    fn sent(&self) -> u64 {
        self.sent.load(Ordering::SeqCst)
    }

    fn acknowledged(&self) -> u64 {
        self.acknowledged.load(Ordering::SeqCst)
    }
}

/// Appends without a pause, and counts.
async fn load(client: Client, counts: Arc<Counts>, stop: Arc<AtomicBool>) {
    let options = ProducerOptions { linger: Duration::from_millis(1), ..ProducerOptions::default() };
    let (producer, mut deliveries) = Producer::open(&client, TOPIC, options).await.expect("a producer");
    let counted = counts.clone();
    let counting = tokio::spawn(async move {
        while let Some(delivery) = deliveries.next().await {
            delivery.result.expect("the append is acknowledged in the end");
            counted.acknowledged.fetch_add(u64::from(delivery.count), Ordering::SeqCst);
        }
    });
    let mut pace = tokio::time::interval(Duration::from_millis(2));
    while !stop.load(Ordering::SeqCst) {
        pace.tick().await;
        for _ in 0..10 {
            let record = RecordRef { key: None, value: Some(b"under load"), headers: &[], timestamp: TimestampMs(1) };
            counts.sent.fetch_add(1, Ordering::SeqCst);
            producer.send(Outgoing { partition: Some(0), record }).await.expect("the record is taken");
        }
    }
    producer.flush().await.expect("all is acknowledged");
    drop(producer);
    counting.await.expect("all deliveries are taken");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_leader_is_replaced_before_any_timeout() {
    let mut cluster = Cluster::start_with("failover", 3, &format!("election_ticks = {ELECTION_TICKS}")).await;
    let client = cluster.client();
    client.create_topic(TOPIC, &NewTopic::default()).await.expect("the topic is created");
    let (counts, stop) = (Arc::new(Counts::default()), Arc::new(AtomicBool::new(false)));
    let loading = tokio::spawn(load(client.clone(), counts.clone(), stop.clone()));
    let mut gaps = Vec::new();
    for _ in 0..KILLS {
        let before = counts.sent();
        wait_until("the load to flow", || async { (counts.acknowledged() > before).then_some(()) }).await;
        let leader = cluster.leader_of(TOPIC, 0).await;
        cluster.nodes[leader].kill();
        let killed = Instant::now();
        let sent = counts.sent();
        let mut look = tokio::time::interval(Duration::from_millis(1));
        while counts.acknowledged() <= sent {
            look.tick().await;
            assert!(killed.elapsed() < crate::support::TIMEOUT, "nothing was acknowledged after the kill");
        }
        gaps.push(killed.elapsed());
        cluster.nodes[leader].start();
        cluster.wait_until_up().await;
    }
    stop.store(true, Ordering::SeqCst);
    loading.await.expect("the load ends");
    // The median counts: after a split vote, the candidates do wait for the timeout.
    gaps.sort();
    assert!(gaps[KILLS / 2] < ELECTION_TIMEOUT, "until the next acknowledgement: {gaps:?}");
}

/// With election timeouts far beyond the test's own, only a campaign that waits for none can bring a leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_starts_again_waits_for_no_timeout() {
    let mut cluster = Cluster::start_with("failover-restart", 3, "election_ticks = 1000").await;
    let client = cluster.client();
    client
        .create_topic(TOPIC, &NewTopic { partitions: Some(4), ..NewTopic::default() })
        .await
        .expect("the topic is created");
    for partition in 0..4 {
        cluster.leader_of(TOPIC, partition).await;
    }
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    cluster.nodes.iter_mut().for_each(|node| node.start());
    cluster.wait_until_up().await;
    let (producer, mut deliveries) =
        Producer::open(&cluster.client(), TOPIC, ProducerOptions::default()).await.expect("a producer");
    for partition in 0..4 {
        let record = RecordRef { key: None, value: Some(b"again"), headers: &[], timestamp: TimestampMs(1) };
        producer.send(Outgoing { partition: Some(partition), record }).await.expect("the record is taken");
        deliveries.next().await.expect("an answer").result.expect("somebody leads again");
    }
}
