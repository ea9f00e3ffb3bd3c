//! Real processes are killed, frozen and all lost at once, while a web server's log is appended. No acknowledged record
//! is lost, moved or doubled, and all nodes hold the same. `cargo campaign` goes on with it for as long as there is
//! time.

mod up;

use crate::support::{admit_heavy, seeds, wait_until, weblog, Cluster, Signal, FAST_ELECTIONS};
use balsa::batch::{self, RecordRef};
use balsa::client::{NewTopic, Outgoing, Producer, ProducerOptions};
use balsa::common::wire::{self, log_client::LogClient};
use balsa::ids::{Offset, TimestampMs};
use bytes::Bytes;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::SeedableRng;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Lines at most, for each time that a cluster meets all faults; the load ends with the last fault.
const LINES: usize = 70_000;
/// Lines a hundredth of a second.
const LINES_TOGETHER: usize = 34;
const CLIENTS: u32 = 500;
const PARTITIONS: u32 = 4;
const TOPIC: &str = "access";
const EVERY: Duration = Duration::from_secs(2);
/// Longer than an election timeout, so that a frozen leader wakes up deposed.
const FROZEN: Duration = Duration::from_millis(1_800);
/// How often each cluster meets each kind of fault in `cargo campaign`. Otherwise it meets each once.
const SOAK_TIMES: usize = 3;

/// What happens to the cluster.
#[derive(Clone, Copy, Debug)]
enum Fault {
    KillALeader,
    FreezeALeader,
    KillAll,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_killed_and_frozen_under_load_lose_and_reorder_nothing() {
    let _heavy = admit_heavy();
    let (seed, time, began) = (seeds::first().unwrap_or(7), seeds::time(), Instant::now());
    for number in 0.. {
        endure(seed.wrapping_add(number), if time.is_some() { SOAK_TIMES } else { 1 }).await;
        if time.is_none_or(|time| began.elapsed() >= time) {
            break;
        }
    }
}

/// One cluster, its load, and its faults.
async fn endure(seed: u64, times: usize) {
    let lines = weblog::lines(seed, LINES * times, CLIENTS);
    let mut cluster = Cluster::laid_out_with("chaos", 3, FAST_ELECTIONS);
    cluster.mix_loops();
    cluster.nodes.iter_mut().for_each(|node| node.start());
    cluster.wait_until_up().await;
    let client = cluster.client();
    let new = NewTopic { partitions: Some(PARTITIONS), ..NewTopic::default() };
    client.create_topic(TOPIC, &new).await.expect("the topic is created");

    let struck = Arc::new(AtomicBool::new(false));
    let appending = tokio::spawn(append(client.clone(), lines.clone(), struck.clone()));
    for partition in 0..PARTITIONS {
        let has_records = || async { client.tail(TOPIC, partition, false).await.ok().filter(|end| end.tail.0 > 0) };
        wait_until("the load to begin", has_records).await;
    }
    let mut faults = [Fault::KillALeader, Fault::FreezeALeader, Fault::KillAll].repeat(times);
    faults.shuffle(&mut StdRng::seed_from_u64(seed));
    let mut every = tokio::time::interval(EVERY);
    every.tick().await;
    for (number, fault) in (0..).zip(&faults) {
        every.tick().await;
        strike(&mut cluster, *fault, number % PARTITIONS).await;
    }
    struck.store(true, Ordering::Relaxed);
    let (sent, acknowledged) = appending.await.expect("the appender ends");
    cluster.wait_until_up().await;

    let copies = read_everywhere(&cluster).await;
    check(&lines[..sent], &acknowledged, &copies);
    println!("seed {seed}: {faults:?}; {sent} records on three nodes, each once, where it was acknowledged");
}

async fn strike(cluster: &mut Cluster, fault: Fault, partition: u32) {
    match fault {
        Fault::KillALeader => {
            let victim = cluster.leader_of(TOPIC, partition).await;
            cluster.nodes[victim].kill();
            cluster.nodes[victim].start();
        }
        Fault::FreezeALeader => {
            let victim = cluster.leader_of(TOPIC, partition).await;
            cluster.nodes[victim].signal(Signal::Stop);
            let thaw = tokio::time::Instant::now() + FROZEN;
            tokio::time::sleep_until(thaw).await;
            cluster.nodes[victim].signal(Signal::Continue);
        }
        Fault::KillAll => {
            cluster.nodes.iter().for_each(|node| node.signal(Signal::Kill));
            for node in &mut cluster.nodes {
                node.wait();
                node.start();
            }
        }
    }
}

/// Appends lines at a steady pace until the last fault is over, keyed by client. Returns how many, and the place of
/// each.
async fn append(
    client: balsa::client::Client,
    lines: Vec<weblog::Line>,
    struck: Arc<AtomicBool>,
) -> (usize, HashMap<usize, (u32, Offset)>) {
    let options = ProducerOptions { timeout: Duration::from_secs(120), ..ProducerOptions::default() };
    let (producer, mut deliveries) = Producer::open(&client, TOPIC, options).await.expect("a producer");
    let mut numbers: BTreeMap<u32, VecDeque<usize>> = BTreeMap::new();
    for (number, line) in lines.iter().enumerate() {
        let partition = balsa::client::partition_of_key(line.client.as_bytes(), PARTITIONS);
        numbers.entry(partition).or_default().push_back(number);
    }
    let taking = tokio::spawn(async move {
        let mut acknowledged = HashMap::new();
        while let Some(delivery) = deliveries.next().await {
            let queue = numbers.get_mut(&delivery.partition).expect("a partition that was sent to");
            let numbers: Vec<usize> = queue.drain(..delivery.count as usize).collect();
            let receipt = delivery.result.unwrap_or_else(|error| panic!("an append failed for good: {error}"));
            for (record, number) in numbers.into_iter().enumerate() {
                acknowledged.insert(number, (delivery.partition, receipt.offset.plus(record as u64)));
            }
        }
        acknowledged
    });
    let mut pace = tokio::time::interval(Duration::from_millis(10));
    let mut sent = 0;
    for together in lines.chunks(LINES_TOGETHER) {
        pace.tick().await;
        if struck.load(Ordering::Relaxed) {
            break;
        }
        sent += together.len();
        for line in together {
            let record = RecordRef {
                key: Some(line.client.as_bytes()),
                value: Some(line.text.as_bytes()),
                headers: &[],
                timestamp: TimestampMs(1),
            };
            producer.send(Outgoing { partition: None, record }).await.expect("the record is taken");
        }
    }
    producer.flush().await.expect("all is acknowledged");
    drop(producer);
    (sent, taking.await.expect("all deliveries are taken"))
}

/// Every partition's bytes, read from each node by itself.
async fn read_everywhere(cluster: &Cluster) -> Vec<Vec<Vec<Bytes>>> {
    let mut copies = Vec::new();
    for node in &cluster.nodes {
        let address = format!("http://{}", node.client);
        let mut client =
            LogClient::connect(address).await.expect("the node answers").max_decoding_message_size(8 << 20);
        let mut partitions = Vec::new();
        for partition in 0..PARTITIONS {
            partitions.push(read_partition(&mut client, partition).await);
        }
        copies.push(partitions);
    }
    copies
}

async fn read_partition(client: &mut LogClient<tonic::transport::Channel>, partition: u32) -> Vec<Bytes> {
    let request = wire::ReadRequest {
        topic: TOPIC.into(),
        partition,
        from: Some(wire::read_request::From::Earliest(true)),
        ..Default::default()
    };
    let mut answers = wait_until("the node to serve a read", || {
        let (mut client, request) = (client.clone(), request.clone());
        async move { client.read(request).await.ok() }
    })
    .await
    .into_inner();
    let mut batches = Vec::new();
    while let Some(answer) = answers.message().await.expect("the read goes to its end") {
        batches.extend(answer.batches.into_iter().map(|batch| batch.batch));
    }
    batches
}

/// Holds what the nodes have against what was sent and acknowledged.
fn check(lines: &[weblog::Line], acknowledged: &HashMap<usize, (u32, Offset)>, copies: &[Vec<Vec<Bytes>>]) {
    for (node, copy) in copies.iter().enumerate().skip(1) {
        for partition in 0..PARTITIONS as usize {
            assert!(copy[partition] == copies[0][partition], "node {} has other bytes", node + 1);
        }
    }
    let number_of: HashMap<&str, usize> =
        lines.iter().enumerate().map(|(number, line)| (line.text.as_str(), number)).collect();
    let mut place_of: HashMap<usize, (u32, Offset)> = HashMap::new();
    let mut last_of_key: HashMap<String, usize> = HashMap::new();
    for (partition, batches) in copies[0].iter().enumerate() {
        let mut next = Offset(0);
        for record in batches.iter().flat_map(batch::records) {
            assert_eq!(record.offset, next, "offsets of partition {partition} are dense");
            next = next.next();
            let text = String::from_utf8(record.value.expect("a value").to_vec()).expect("text");
            let number = *number_of.get(text.as_str()).expect("a line that was sent");
            let doubled = place_of.insert(number, (partition as u32, record.offset));
            assert_eq!(doubled, None, "line {number} is there twice");
            let key = String::from_utf8(record.key.expect("a key").to_vec()).expect("text");
            let before = last_of_key.insert(key, number);
            assert!(before.is_none_or(|before| before < number), "line {number} comes after {before:?}");
        }
    }
    for (number, place) in acknowledged {
        assert_eq!(place_of.get(number), Some(place), "line {number} is not where it was acknowledged");
    }
    assert_eq!(place_of.len(), lines.len(), "all lines are there");
    assert_eq!(acknowledged.len(), lines.len(), "and all were acknowledged");
}
