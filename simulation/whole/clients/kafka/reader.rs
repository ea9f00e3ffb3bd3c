//! A consumer without a group. It fetches from its current offset, queries offsets and epochs, and deletes records.
//!
//! Kafka's clients skip or repeat records when a response says that an offset is out of range, or that an epoch ended
//! below it. Those responses are therefore checked against every trim ever requested.

use super::super::super::stage::now_us;
use super::super::{stubs, Client, Log};
use super::connection::Connection;
use super::{done, some_logs, to_leader};
use crate::history::{Answer, Read, Tail};
use crate::rule;
use balsa::batch;
use balsa::kafka::errors;
use balsa::kafka::messages::*;
use bytes::{Buf, Bytes};
use rand::Rng;
use std::collections::BTreeMap;

pub const EARLIEST: i64 = -2;
const LATEST: i64 = -1;
const FIRST_VERSION_WITH_SESSIONS: i16 = 7;
/// What tools call themselves that read like a consumer.
const DEBUGGING: i32 = -2;

/// Where it stands in a partition.
#[derive(Clone, Copy, Default)]
struct Position {
    next: u64,
    /// The leader's epoch in the batch that it read last, and the time of the last record.
    last: Option<(i32, u64)>,
}

type Positions = BTreeMap<u64, Position>;

/// The fetch session of a connection.
#[derive(Default)]
struct Session {
    id: i32,
    epoch: i32,
    /// What the node has cached.
    topics: Vec<FetchTopic>,
}

pub async fn run(mut client: Client) {
    let mut positions = Positions::new();
    while !client.stopped() {
        client.think().await;
        let logs = some_logs(&mut client);
        let Some(mut connection) = to_leader(&mut client, &logs[0].topic, logs[0].partition).await else { continue };
        let mut session = Session::default();
        // A connection outlives its leader.
        for _ in 0..client.rng.gen_range(1..8) {
            let (client, connection) = (&mut client, &mut connection);
            let position = positions.entry(logs[0].group).or_default();
            let answered = match client.rng.gen_range(0..20) {
                0..4 => seek(client, connection, &logs[0], position).await,
                4 => find_by_time(client, connection, &logs[0], *position).await,
                5..7 => check_epoch(client, connection, &logs[0], *position).await,
                7 => delete_records(client, connection, &logs[0], position.next / 2).await,
                _ => fetch(client, connection, &mut session, &logs, &mut positions).await,
            };
            if answered.is_none() || client.stopped() {
                break;
            }
            client.pause().await;
        }
    }
}

/// The highest offset at which anybody, or its retention, has wanted the log to begin.
fn trimmed(client: &Client, log: &Log) -> u64 {
    let kept = client.shared.stage.lock();
    let trims = kept.history.trims.iter().filter(|trim| trim.partition == log.key);
    trims.map(|trim| trim.offset).max().unwrap_or_default()
}

async fn fetch(
    client: &mut Client,
    connection: &mut Connection,
    session: &mut Session,
    logs: &[Log],
    at: &mut Positions,
) -> Option<()> {
    let Session { id, epoch, topics: cached } = std::mem::take(session);
    let bytes_max = cached.first().map_or(client.rng.gen_range(1..20_000), |it| it.partitions[0].partition_max_bytes);
    let topics = logs.iter().map(|log| {
        let Position { next, last } = *at.entry(log.group).or_default();
        let epoch = last.map_or(-1, |(epoch, _)| epoch);
        let partition = FetchPartition {
            partition: log.partition as i32,
            current_leader_epoch: if log.group == logs[0].group { connection.leader_epoch } else { -1 },
            fetch_offset: next as i64,
            last_fetched_epoch: epoch,
            log_start_offset: 0,
            partition_max_bytes: bytes_max,
        };
        FetchTopic { topic: log.topic.as_str().into(), partitions: vec![partition] }
    });
    let topics = Vec::from_iter(topics);
    let request = FetchRequest {
        replica_id: if client.rng.gen_bool(0.1) { DEBUGGING } else { -1 },
        max_wait_ms: client.rng.gen_range(0..400),
        min_bytes: client.rng.gen_range(0..200),
        max_bytes: client.rng.gen_range(1..40_000),
        isolation_level: client.rng.gen_range(0..=1),
        session_id: id,
        session_epoch: epoch,
        topics: topics.iter().filter(|topic| !cached.contains(topic)).cloned().collect(),
        forgotten_topics: vec![ForgottenTopic { topic: "forgotten".into(), partitions: vec![0] }],
        rack_id: "rack".into(),
    };
    let invoked_us = client.began("operation.kafka-fetch", &[logs[0].group]);
    let mut is_served = true;
    let response = connection.ask_from(if id == 0 { 0 } else { FIRST_VERSION_WITH_SESSIONS }, &request).await?;
    if response.session_id != 0 {
        *session = Session { id: response.session_id, epoch: epoch + 1, topics };
    }
    for topic in response.responses {
        let log = logs.iter().find(|log| log.topic == topic.topic.name()).expect("it was asked for");
        let (answer, position) = (&topic.partitions[0], at.entry(log.group).or_default());
        let (from, start) = (position.next, trimmed(client, log));
        let is_out = answer.error_code == errors::OFFSET_OUT_OF_RANGE;
        client.expect(
            rule::READER_GOES_ON,
            (!is_out || from < start) && answer.log_start_offset <= start as i64,
            || {
                let FetchedPartition { error_code, log_start_offset, .. } = answer;
                format!("{}: at {from} error {error_code}, start {log_start_offset}; {start} was trimmed", log.key)
            },
        );
        match answer.error_code {
            errors::NONE => fetched(client, log, position, answer, (invoked_us, bytes_max as u64)),
            _ if is_out => seek(client, connection, log, position).await?,
            _ => is_served &= log.group != logs[0].group,
        }
    }
    is_served.then_some(())
}

fn fetched(client: &Client, log: &Log, at: &mut Position, answer: &FetchedPartition, asked: (u64, u64)) {
    let ((invoked_us, bytes_max), from) = (asked, at.next);
    let mut rest = Bytes::from(answer.records.0.concat());
    let (bytes, mut batches, mut records) = (rest.len() as u64, 0, Vec::new());
    while !rest.is_empty() {
        let batch = rest.split_to(12 + (&rest[8..]).get_u32() as usize);
        for record in batch::records(&batch).filter(|record| record.offset.0 >= from) {
            *at = Position { next: record.offset.0 + 1, last: Some(((&batch[12..]).get_i32(), record.timestamp.0)) };
            records.push((record.offset.0, stubs::number_of(record.value.as_deref())));
        }
        batches += 1;
    }
    let (partition, end) = (log.key, answer.high_watermark);
    client.told(&[from, at.next], || format!("{partition}: fetched {from} to {} of {end}", at.next));
    let is_within = end >= at.next as i64 || records.is_empty();
    client
        .expect(rule::READER_GOES_ON, is_within, || format!("{partition}: read to {}, and it ends at {end}", at.next));
    let (history, client) = (&mut client.shared.stage.lock().history, client.id);
    history.answers.extend((batches > 1).then_some(Answer { client, partition, bytes_max, bytes }));
    history.read(Read { client, partition, invoked_us, returned_us: now_us(), from, records, through_node: 0 });
}

pub async fn offset_at(connection: &mut Connection, (topic, partition): (&str, u32), time: i64) -> Option<i64> {
    let partition = ListOffsetsPartition {
        partition_index: partition as i32,
        current_leader_epoch: connection.leader_epoch,
        timestamp: time,
    };
    let topics = vec![ListOffsetsTopic { name: topic.into(), partitions: vec![partition] }];
    let answer = connection
        .ask(&ListOffsetsRequest { replica_id: DEBUGGING, isolation_level: 1, topics, timeout_ms: 1_000 })
        .await?;
    let listed = &answer.topics[0].partitions[0];
    done(listed.error_code).map(|()| listed.offset)
}

/// Goes to the beginning or to the end.
async fn seek(client: &mut Client, connection: &mut Connection, log: &Log, position: &mut Position) -> Option<()> {
    let time = if client.rng.gen_bool(0.6) { LATEST } else { EARLIEST };
    let invoked_us = client.began("operation.kafka-list-offsets", &[log.group]);
    let next = offset_at(connection, (&log.topic, log.partition), time).await? as u64;
    client.told(&[next], || format!("{}: offset {next} for {time}", log.key));
    if time == LATEST {
        let tail = Tail { client: client.id, partition: log.key, invoked_us, returned_us: now_us(), tail: next };
        client.shared.stage.lock().history.tail(tail);
    } else {
        let start = trimmed(client, log);
        client.expect(rule::READER_GOES_ON, next <= start, || format!("{} begins at {next}, not by {start}", log.key));
    }
    *position = Position { next, last: None };
    Some(())
}

/// The first record of a time lies no further on than any record of that time.
async fn find_by_time(client: &mut Client, connection: &mut Connection, log: &Log, position: Position) -> Option<()> {
    let Position { next, last: Some((_, time)) } = position else { return Some(()) };
    client.began("operation.kafka-offset-for-time", &[log.group, time]);
    let found = offset_at(connection, (&log.topic, log.partition), time as i64).await?;
    let is_right = (0..next as i64).contains(&found) || trimmed(client, log) >= next;
    client.expect(rule::READER_GOES_ON, is_right, || {
        format!("{}: offset {found} for the time of offset {}", log.key, next - 1)
    });
    Some(())
}

/// As a consumer does after each change of the leader.
async fn check_epoch(client: &mut Client, connection: &mut Connection, log: &Log, position: Position) -> Option<()> {
    let Position { next, last: Some((epoch, _)) } = position else { return Some(()) };
    client.began("operation.kafka-epoch-end", &[log.group]);
    let partition = EpochPartition {
        partition: log.partition as i32,
        current_leader_epoch: connection.leader_epoch,
        leader_epoch: epoch,
    };
    let topics = vec![EpochTopic { topic: log.topic.clone(), partitions: vec![partition] }];
    let answer = connection.ask(&EpochEndsRequest { replica_id: -1, topics }).await?;
    let end = &answer.topics[0].partitions[0];
    done(end.error_code)?;
    client.expect(rule::READER_GOES_ON, end.end_offset >= next as i64, || {
        format!("{}: read up to {next} in epoch {epoch}; {end:?}", log.key)
    });
    Some(())
}

async fn delete_records(client: &mut Client, connection: &mut Connection, log: &Log, below: u64) -> Option<()> {
    client.began("operation.kafka-delete-records", &[log.group, below]);
    client.shared.stage.trims(log.key, below);
    let partitions = vec![DeleteRecordsPartition { partition_index: log.partition as i32, offset: below as i64 }];
    let topics = vec![DeleteRecordsTopic { name: log.topic.clone(), partitions }];
    let answer = connection.ask(&DeleteRecordsRequest { topics, timeout_ms: 3_000 }).await?;
    let deleted = &answer.topics[0].partitions[0];
    done(deleted.error_code)?;
    let is_right = (below..=trimmed(client, log)).contains(&(deleted.low_watermark as u64));
    client.expect(rule::READER_GOES_ON, is_right, || format!("{}: deleted below {below}; {deleted:?}", log.key));
    Some(())
}
