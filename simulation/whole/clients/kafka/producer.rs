//! Producers that imitate Kafka's. Each obtains an id, numbers its records, keeps up to five batches in flight per
//! partition, and resends unacknowledged batches. A producer that gives up continues with its next epoch.

use super::super::super::machine::Happened;
use super::super::super::stage::now_us;
use super::super::{stubs, Client, Log};
use super::{some_logs, to_any, to_leader};
use crate::history::{Append, Outcome, Receipt, SessionPlace};
use crate::rule;
use balsa::kafka::errors;
use balsa::kafka::messages::*;
use bytes::Bytes;
use rand::Rng;
use std::collections::BTreeMap;
use std::time::Duration;

const UNDER_WAY_MAX: usize = 5;
const TRIES_MAX: usize = 10;
/// Within so long a leader that hears nobody has given up a batch.
const GIVEN_UP_WITHIN: Duration = Duration::from_secs(5);

/// A batch that is not acknowledged.
struct Batch {
    payload: u64,
    count: u32,
    bytes: Bytes,
    session: Option<SessionPlace>,
}

/// The batches that wait for one partition, oldest first.
struct Queue {
    log: Log,
    batches: Vec<Batch>,
}

pub async fn run(mut client: Client) {
    while !client.stopped() {
        client.think().await;
        match client.rng.gen_range(0..10) {
            0..2 => drop(without_id(&mut client).await),
            _ => {
                let Some(id) = new_id(&mut client).await else { continue };
                for epoch in 0..client.rng.gen_range(1..=2) {
                    in_epoch(&mut client, id, epoch).await;
                }
            }
        }
    }
}

/// Several producers begin at one node in the same moment. Returns the id of one.
async fn new_id(client: &mut Client) -> Option<u64> {
    client.began("operation.kafka-producer-id", &[]);
    let mut connection = to_any(client).await?;
    // A producer that had an id names it, and gets another.
    let (producer_id, producer_epoch) = if client.rng.gen() { (-1, -1) } else { (7, 1) };
    let request =
        InitProducerIdRequest { transactional_id: None, transaction_timeout_ms: 60_000, producer_id, producer_epoch };
    let (count, mut last) = (client.rng.gen_range(1..=3), None);
    for _ in 0..count {
        connection.send(0, &request).await?;
    }
    for _ in 0..count {
        let answer = connection.receive::<InitProducerIdRequest>().await?;
        if answer.error_code == errors::NONE {
            let id = answer.producer_id as u64;
            let is_new = client.shared.given().producers.insert(id);
            client.expect(rule::ID_GIVEN_ONCE, is_new, || format!("was given the producer id {id}, which another has"));
            last = Some(id);
        }
    }
    last
}

/// Produces until it has had enough, or gives up.
async fn in_epoch(client: &mut Client, id: u64, epoch: u16) -> Option<()> {
    let mut sequences: BTreeMap<u64, u64> = BTreeMap::new();
    for _ in 0..client.rng.gen_range(1..6) {
        let mut queues = Vec::new();
        for log in some_logs(client) {
            let sequence = sequences.entry(log.group).or_default();
            let count = client.rng.gen_range(1..=UNDER_WAY_MAX);
            let batches = (0..count).map(|_| new_batch(client, Some((id, epoch, sequence)))).collect();
            queues.push(Queue { log, batches });
        }
        for _ in 0..TRIES_MAX {
            if client.stopped() || queues.is_empty() {
                break;
            }
            send(client, &mut queues, -1).await?;
            client.pause().await;
        }
        queues.is_empty().then_some(())?;
        client.think().await;
    }
    Some(())
}

fn new_batch(client: &mut Client, producer: Option<(u64, u16, &mut u64)>) -> Batch {
    let count = client.rng.gen_range(1..=3);
    let record_bytes = client.rng.gen_range(8..=client.shared.options.record_bytes_max.min(1_000));
    let payload = client.shared.payloads(count);
    let place = producer.map(|(id, epoch, next)| (id, epoch, std::mem::replace(next, *next + u64::from(count)) as u32));
    // Each epoch counts from zero, so the history takes it for a session of its own.
    let session = place.map(|(id, epoch, sequence)| SessionPlace {
        producer: id ^ (u64::from(epoch) << 48),
        epoch: 0,
        sequence: sequence.into(),
    });
    Batch { payload, count, bytes: stubs::batch(payload, count, record_bytes, place), session }
}

/// Sends all batches to the leader of the first queue, and takes out what it acknowledges. `None` if the epoch is over.
async fn send(client: &mut Client, queues: &mut Vec<Queue>, acks: i16) -> Option<()> {
    let Log { topic, partition, group, .. } = queues[0].log.clone();
    let Some(mut connection) = to_leader(client, &topic, partition).await else { return Some(()) };
    // A batch that is sent once shows whether a refusal was true.
    if queues[0].batches[0].session.is_none() && acks != 0 && client.rng.gen() {
        connection.wait_max = GIVEN_UP_WITHIN;
        let _ = client.shared.tell.send(Happened::Produces { group });
    }
    let invoked_us = client.began("operation.kafka-produce", &[group, queues[0].batches[0].payload]);
    let requests = queues.iter().map(|queue| queue.batches.len()).max().unwrap_or_default();
    for at in 0..requests {
        let of_queue = |queue: &Queue| Some(part(&queue.log.topic, queue.log.partition, &queue.batches.get(at)?.bytes));
        let topics = queues.iter().filter_map(of_queue).collect();
        connection.send(0, &ProduceRequest { transactional_id: None, acks, timeout_ms: 3_000, topics }).await;
    }
    let (mut acknowledged, mut goes_on) = (Vec::new(), true);
    for at in 0..requests {
        let answer = connection.receive::<ProduceRequest>().await.unwrap_or_default();
        for (log, batch) in queues.iter().filter_map(|queue| Some((&queue.log, queue.batches.get(at)?))) {
            let of_topic = answer.responses.iter().find(|topic| topic.name.name() == log.topic);
            let answer = of_topic.and_then(|topic| topic.partitions.first());
            let code = answer.map_or(errors::REQUEST_TIMED_OUT, |answer| answer.error_code);
            // All before its oldest batch were acknowledged, and that one is among the last five.
            let is_wrong = at == 0 && code == errors::OUT_OF_ORDER_SEQUENCE_NUMBER
                || [errors::DUPLICATE_SEQUENCE_NUMBER, errors::INVALID_PRODUCER_EPOCH].contains(&code);
            client.expect(rule::PRODUCER_GOES_ON, !is_wrong, || format!("{}: {answer:?}", log.key));
            goes_on &= code != errors::UNKNOWN_PRODUCER_ID;
            acknowledged.extend((code == errors::NONE).then_some(batch.payload));
            note(client, log, batch, invoked_us, outcome(answer));
        }
    }
    queues.iter_mut().for_each(|queue| queue.batches.retain(|batch| !acknowledged.contains(&batch.payload)));
    queues.retain(|queue| !queue.batches.is_empty());
    goes_on.then_some(())
}

pub fn part(topic: &str, partition: u32, batch: &Bytes) -> ProduceTopic {
    let partitions = vec![ProducePartition { index: partition as i32, records: Some(batch.clone()) }];
    ProduceTopic { name: topic.into(), partitions }
}

fn outcome(answer: Option<&ProducedPartition>) -> Outcome<Receipt> {
    match answer.map(|answer| (answer.error_code, answer.base_offset as u64)) {
        Some((errors::NONE, offset)) => Outcome::Ok(Receipt { offset, term: 0 }),
        Some((errors::REQUEST_TIMED_OUT, _)) | None => Outcome::Unknown,
        Some(_) => Outcome::Failed,
    }
}

fn note(client: &Client, log: &Log, batch: &Batch, invoked_us: u64, outcome: Outcome<Receipt>) {
    let Batch { payload, count, session, .. } = *batch;
    client.told(&[payload], || format!("{payload} {session:?}: {outcome:?}"));
    client.shared.stage.lock().history.append(Append {
        client: client.id,
        partition: log.key,
        payload,
        count,
        invoked_us,
        returned_us: now_us(),
        outcome,
        expected_offset: None,
        session,
    });
}

/// One batch, once. It may want no answer, or think the leader's word enough.
async fn without_id(client: &mut Client) -> Option<()> {
    let mut queues = vec![Queue { log: client.log(), batches: vec![new_batch(client, None)] }];
    let acks = client.rng.gen_range(-1..=1);
    send(client, &mut queues, acks).await
}
