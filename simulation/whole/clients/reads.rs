//! Reading clients: single reads, linearizable end offsets, offsets by time, occasional trims, and the production
//! client's subscription.

use super::super::stage::now_us;
use super::fields::sent;
use super::stubs::{self, Wanted};
use super::{Client, Log};
use crate::history::{Answer, ByTime, Counted, Followed, Read, Stamp, Start, Tail};
use balsa::client::{ReadFrom, Subscription, SubscriptionOptions};
use balsa::common::wire::{self, read_records_request::From as PlainFrom, read_request::From};
use balsa::ids::{Offset, TimestampMs};
use madsim::time::{sleep, timeout};
use rand::Rng;
use std::collections::BTreeMap;
use std::time::Duration;
use tonic::Status;

/// A read that starts further on than the beginning starts so far from the tail, at most.
const LAST: u64 = 60;

/// Reads and tails through any node, in turn.
pub async fn unary(mut client: Client) {
    let mut tails: BTreeMap<u64, u64> = BTreeMap::new();
    while !client.stopped() {
        client.think().await;
        let (log, node, wait_max) = (client.log(), client.node(), client.wait_max());
        match client.rng.gen_range(0..100) {
            0..36 => {
                if let Some(tail) = tail(&client, &log, node, wait_max).await {
                    tails.insert(log.group, tail);
                }
            }
            36..84 => {
                let wanted = wanted(&mut client, &log, tails.get(&log.group).copied());
                let read = read(&client, &log, node, wanted, wait_max).await;
                if let Some((last, _)) = read.records.last() {
                    tails.insert(log.group, last + 1);
                }
            }
            84..88 => plain(&mut client, &log, node, tails.get(&log.group).copied(), wait_max).await,
            88..94 => offset_for_time(&mut client, &log, node, wait_max).await,
            _ => trim(&mut client, &log, node, wait_max).await,
        }
    }
}

/// What to read of a log of which a tail may be known.
fn wanted(client: &mut Client, log: &Log, tail: Option<u64>) -> Wanted {
    let stale = client.rng.gen_bool(0.3);
    let from = match tail.filter(|_| client.rng.gen_bool(0.75)) {
        Some(tail) => From::Offset(client.rng.gen_range(tail.saturating_sub(LAST)..=tail)),
        None => match client.rng.gen_range(0..10) {
            0..4 => From::TimeMs(some_time(client, log)),
            4 => From::Latest(true),
            _ => From::Earliest(true),
        },
    };
    let count_max = client.rng.gen_bool(0.25).then(|| client.rng.gen_range(0..30));
    let bytes_max = if client.rng.gen_bool(0.25) { client.rng.gen_range(1..4_000) } else { 0 };
    // Somebody who waits for what is yet to come takes up all of its time.
    let follow = client.rng.gen_bool(if count_max.is_some() { 0.3 } else { 0.05 });
    Wanted { from, stale, follow, count_max, bytes_max }
}

/// Reads plain records, exactly those asked for.
async fn plain(client: &mut Client, log: &Log, node: u32, tail: Option<u64>, wait_max: Duration) {
    let from = match (tail, client.rng.gen_range(0..6)) {
        (Some(tail), 0..4) => Some(PlainFrom::Offset(client.rng.gen_range(tail.saturating_sub(LAST)..=tail))),
        (_, 4) => Some(PlainFrom::Latest(true)),
        (_, 5) => Some(PlainFrom::TimeMs(some_time(client, log))),
        _ => None,
    };
    let (topic, partition, stale) = (log.topic.clone(), log.partition, client.rng.gen_bool(0.3));
    let (count_max, bytes_max) = (client.rng.gen_range(0..20), client.rng.gen_range(0..3_000));
    let wait_ms = client.rng.gen_range(0..500);
    let request = wire::ReadRecordsRequest {
        topic,
        partition,
        from: from.clone(),
        count_max,
        bytes_max,
        wait_ms,
        stale,
        ..Default::default()
    };
    let invoked_us = client.began("operation.read-records", &[log.group, u64::from(node)]);
    let Ok(Ok(answer)) = timeout(wait_max, stubs::records(node).read_records(sent(request))).await else { return };
    let (answer, returned_us) = (answer.into_inner(), now_us());
    let plain = answer.records.iter();
    let records: Vec<(u64, u64)> =
        plain.map(|record| (record.offset, stubs::number_of(record.value.as_deref()))).collect();
    let (client_id, partition, given) = (client.id, log.key, records.len() as u64);
    client.told(&[given, answer.tail], || format!("{partition} {given} plain records of {}", answer.tail));
    let mut kept = client.shared.stage.lock();
    let (history, client) = (&mut kept.history, client_id);
    if !stale {
        history.tail(Tail { client, partition, invoked_us, returned_us, tail: answer.tail });
    }
    if count_max > 0 {
        let (wanted, in_last_batch) = (count_max.into(), given.min(1));
        history.counted.push(Counted { client, partition, wanted, given, in_last_batch, ended_following: false });
    }
    let first = records.first().map(|(offset, _)| *offset);
    let asked = if let Some(PlainFrom::Offset(offset)) = from { Some(offset) } else { first };
    if let Some(from) = asked {
        history.read(Read { client, partition, invoked_us, returned_us, from, records, through_node: node });
    }
}

async fn tail(client: &Client, log: &Log, node: u32, wait_max: Duration) -> Option<u64> {
    let request =
        sent(wire::TailRequest { topic: log.topic.clone(), partition: log.partition, stale: false, bookmark: None });
    let invoked_us = client.began("operation.tail", &[log.group, u64::from(node)]);
    let answer = timeout(wait_max, stubs::log(node).tail(request)).await.ok()?.ok()?;
    let tail = answer.into_inner().tail;
    client.told(&[tail], || format!("{} tail {tail}", log.key));
    let told = Tail { client: client.id, partition: log.key, invoked_us, returned_us: now_us(), tail };
    client.shared.stage.lock().history.tail(told);
    Some(tail)
}

/// A time that the log may have been written at, and at times one that it was not. Often that of a record, as its
/// receipt or a reader was told, or just beside it: there an answer turns.
fn some_time(client: &mut Client, log: &Log) -> u64 {
    if client.rng.gen_bool(0.6) {
        let back = client.rng.gen_range(0..20);
        let kept = client.shared.stage.lock();
        let stamps = kept.history.stamps.iter().rev().filter(|stamp| stamp.partition == log.key);
        let told = stamps.map(|stamp| stamp.timestamp_ms).nth(back);
        drop(kept);
        if let Some(told) = told {
            return (told + client.rng.gen_range(0..3)).saturating_sub(1);
        }
    }
    // The true present, or a while before it: no clock of a node has any say in what is asked.
    client.shared.stage.true_ms() - client.rng.gen_range(0..60_000)
}

async fn offset_for_time(client: &mut Client, log: &Log, node: u32, wait_max: Duration) {
    let time_ms = some_time(client, log);
    let request = sent(wire::OffsetForTimeRequest { topic: log.topic.clone(), partition: log.partition, time_ms });
    let invoked_us = client.began("operation.offset-for-time", &[log.group, u64::from(node)]);
    if let Ok(Ok(answer)) = timeout(wait_max, stubs::log(node).offset_for_time(request)).await {
        let offset = answer.into_inner().offset;
        client.told(&[offset], || format!("{} offset {offset} by time", log.key));
        let asked = ByTime { client: client.id, partition: log.key, invoked_us, time_ms, offset };
        client.shared.stage.lock().history.by_time.push(asked);
    }
}

async fn trim(client: &mut Client, log: &Log, node: u32, wait_max: Duration) {
    let Some(tail) = tail(client, log, node, wait_max).await else { return };
    // Often near the tail: a replica that was away meanwhile can catch up by a snapshot alone then.
    let offset = if client.rng.gen_bool(0.5) { tail } else { client.rng.gen_range(0..=tail) };
    let request = sent(wire::TrimRequest { topic: log.topic.clone(), partition: log.partition, offset });
    // Somebody may be at the records that go.
    let reader = Some(client.node()).filter(|_| client.rng.gen_bool(0.5));
    let late = Duration::from_millis(client.rng.gen_range(0..100));
    let client = &*client;
    let reading = async {
        if let Some(reader) = reader {
            read(client, log, reader, Wanted::all(From::Earliest(true), true), wait_max).await;
        }
    };
    let trimming = async {
        if reader.is_some() {
            sleep(late).await;
        }
        client.began("operation.trim", &[log.group, u64::from(node), offset]);
        client.shared.stage.trims(log.key, offset);
        if let Ok(Ok(answer)) = timeout(wait_max, stubs::log(node).trim(request)).await {
            let start = answer.into_inner().start;
            client.told(&[start], || format!("{} starts at {start}", log.key));
        }
    };
    futures::join!(reading, trimming);
}

/// Keeps a log so short that a subscription falls behind its start during any interruption.
pub async fn append_and_trim(mut client: Client) {
    while !client.stopped() {
        let (log, node, wait_max) = (client.log(), client.node(), client.wait_max());
        client.append_to(&log, node).await;
        client.pause().await;
        trim(&mut client, &log, node, wait_max).await;
    }
}

/// What a read gave.
pub struct Got {
    pub records: Vec<(u64, u64)>,
    /// So many of them came in the last batch.
    pub in_last_batch: u64,
    /// The log's time of some of them, by offset: of the first of each batch.
    pub stamps: Vec<(u64, u64)>,
    /// The tail, as the first answer told it.
    pub tail: Option<u64>,
    /// Bytes of the largest answer with more than one batch.
    pub largest: Option<u64>,
    pub ended: Result<(), Status>,
}

/// Reads, and records what it got; also what came before it broke.
pub async fn read(client: &Client, log: &Log, node: u32, wanted: Wanted, wait_max: Duration) -> Got {
    let Wanted { from, stale, follow, count_max, bytes_max } = wanted.clone();
    let invoked_us = client.began("operation.read", &[log.group, u64::from(node)]);
    let got = stubs::read(log, node, wanted, wait_max).await;
    let (returned_us, given, ended) = (now_us(), got.records.len() as u64, got.ended.is_ok());
    client.told(&[given, u64::from(ended)], || {
        let (first, ended) = (got.records.first(), got.ended.as_ref().err().map(Status::message));
        format!("{} {given} records from {first:?}, {ended:?}", log.key)
    });
    let (id, partition) = (client.id, log.key);
    let mut kept = client.shared.stage.lock();
    let history = &mut kept.history;
    let first = got.records.first().map(|(offset, _)| *offset);
    let to_the_end = ended && !follow && count_max.is_none_or(|count_max| given < count_max);
    let tails = [got.tail, got.records.last().filter(|_| to_the_end).map(|(last, _)| last + 1)];
    for tail in tails.into_iter().flatten().filter(|_| !stale) {
        history.tail(Tail { client: id, partition, invoked_us, returned_us, tail });
    }
    if let (From::TimeMs(time_ms), Some(offset), false) = (&from, first, stale) {
        history.by_time.push(ByTime { client: id, partition, invoked_us, time_ms: *time_ms, offset });
    }
    // From elsewhere it may begin in the middle of a batch, and what was given before that is not known to be wanted.
    if let (From::Offset(_), Some(wanted)) = (&from, count_max) {
        let (in_last_batch, ended_following) = (got.in_last_batch, ended && follow);
        history.counted.push(Counted { client: id, partition, wanted, given, in_last_batch, ended_following });
    }
    if let Some(bytes) = got.largest.filter(|_| bytes_max > 0) {
        history.answers.push(Answer { client: id, partition, bytes_max: bytes_max.into(), bytes });
    }
    let stamp = |&(offset, timestamp_ms): &(u64, u64)| Stamp { partition, offset, timestamp_ms, returned_us };
    history.stamps.extend(got.stamps.iter().map(stamp));
    let from = match from {
        From::Offset(offset) => Some(offset),
        _ => first,
    };
    if let Some(from) = from {
        let (client, records) = (id, got.records.clone());
        history.read(Read { client, partition, invoked_us, returned_us, from, records, through_node: node });
    }
    drop(kept);
    got
}

/// Follows a topic with the shipped subscription, from one to the next.
pub async fn follow(mut client: Client) {
    let shipped = client.shipped(Duration::from_secs(6));
    while !client.stopped() {
        client.think().await;
        let log = client.log();
        let stale = client.rng.gen_bool(0.2);
        let (from, start) = match client.rng.gen_range(0..8) {
            0..3 => (ReadFrom::Earliest, Start::Earliest),
            3..5 if stale => (ReadFrom::Latest, Start::Elsewhere),
            3..5 => (ReadFrom::Latest, Start::Latest),
            5 => (ReadFrom::Time(TimestampMs(some_time(&mut client, &log))), Start::Elsewhere),
            _ => (ReadFrom::Offset(Offset(0)), Start::Offset(0)),
        };
        let options = SubscriptionOptions {
            partitions: client.rng.gen_bool(0.3).then(|| vec![log.partition]),
            from,
            follow: client.rng.gen_bool(0.7),
            count_max: client.rng.gen_bool(0.1).then(|| client.rng.gen_range(1..50)),
            stale,
            silence: Duration::from_secs(3),
        };
        let invoked_us = client.began("operation.subscription", &[]);
        let Ok(subscription) = Subscription::open(&shipped, &log.topic, options.clone()).await else { continue };
        let followed = listen(&mut client, &log.topic, subscription, (start, invoked_us), &options).await;
        client.shared.stage.lock().history.followed.extend(followed.into_values());
    }
}

/// What a subscription gives of each partition, until it ends or was listened to for long enough.
async fn listen(
    client: &mut Client,
    topic: &str,
    mut subscription: Subscription,
    (start, asked_us): (Start, u64),
    options: &SubscriptionOptions,
) -> BTreeMap<u32, Followed> {
    let mut followed: BTreeMap<u32, Followed> = BTreeMap::new();
    let mut failed = false;
    let mut invoked_us = asked_us;
    // Some are slow, so that the log may be trimmed before them.
    let slow = client.rng.gen_bool(0.3);
    for _ in 0..client.rng.gen_range(5..100) {
        if client.stopped() {
            break;
        }
        if slow {
            sleep(Duration::from_millis(client.rng.gen_range(0..400))).await;
        }
        let chunk = match timeout(Duration::from_secs(5), subscription.next()).await {
            Ok(Some(Ok(chunk))) => chunk,
            Ok(Some(Err(error))) => {
                // That of one partition; the others go on.
                client.told(&[], || format!("subscription: {error}"));
                failed = true;
                continue;
            }
            Ok(None) if !failed && options.count_max.is_none() && !options.stale => {
                let returned_us = now_us();
                let tails = followed.values().filter_map(|one| {
                    let (partition, tail) = (one.partition, one.chunks.last()?.1);
                    Some(Tail { client: client.id, partition, invoked_us: asked_us, returned_us, tail })
                });
                client.shared.stage.lock().history.tails.extend(tails);
                break;
            }
            Ok(None) | Err(_) => break,
        };
        let log = client.shared.logs.iter().find(|log| log.topic == topic && log.partition == chunk.partition);
        let Some(log) = log else { break };
        let records = stubs::numbered(chunk.records());
        let (partition, returned_us, from) = (log.key, now_us(), chunk.first.0);
        let end = from + records.len() as u64;
        client.told(&[from, end], || format!("{partition} from {from} to {end}"));
        let one = followed.entry(chunk.partition).or_insert_with(|| Followed {
            client: client.id,
            partition,
            start,
            invoked_us: asked_us,
            first_us: returned_us,
            chunks: Vec::new(),
        });
        let mut kept = client.shared.stage.lock();
        if let (ReadFrom::Time(time), true, false) = (options.from, one.chunks.is_empty(), options.stale) {
            let (client, time_ms) = (client.id, time.0);
            kept.history.by_time.push(ByTime { client, partition, invoked_us: asked_us, time_ms, offset: from });
        }
        one.chunks.push((from, end));
        let client = client.id;
        kept.history.read(Read { client, partition, invoked_us, returned_us, from, records, through_node: 0 });
        kept.operations += 1;
        drop(kept);
        invoked_us = returned_us;
    }
    followed
}
