//! Clients that read the compacted topic from its start. A read that breaks off is checked as far as it got.

use super::super::clients::by_hand::ask;
use super::super::clients::fields::sent;
use super::super::clients::kafka::connection::Connection;
use super::super::clients::kafka::{done, reader, to_leader};
use super::super::clients::{stubs, Client, Log};
use super::super::stage::Stage;
use super::table::{Reading, Seen};
use super::TOPIC;
use crate::rule;
use balsa::batch;
use balsa::common::wire::{self, read_records_request, read_request};
use balsa::ids::GroupId;
use balsa::kafka::errors;
use balsa::kafka::messages::*;
use bytes::Bytes;
use madsim::time::{sleep, timeout};
use rand::Rng;
use std::time::Duration;
use tonic::{Code, Status};

/// A reader sends at most so many requests before it starts again.
const REQUESTS_MAX: usize = 25;
/// A follower's stream outlasts most faults.
const FOLLOWED_FOR: Duration = Duration::from_secs(20);
const RECONNECT: Duration = Duration::from_millis(500);

pub async fn run(mut client: Client, log: Log) {
    while !client.stopped() {
        client.think().await;
        let mut reading = Reading::default();
        let (how, ended) = match client.rng.gen_range(0..5) {
            0 => ("Fetch", fetch(&mut client, &mut reading).await),
            1 => ("ReadRecords", read_records(&mut client, &mut reading).await),
            _ => ("Read", read(&mut client, &log, &mut reading).await),
        };
        let (count, next) = (reading.records.len() as u64, reading.next);
        client.told(&[count, next], || format!("{TOPIC}: {how} gave {count} records below {next}"));
        let stage = &client.shared.stage;
        if let Err(what) = check(stage, &log, &reading) {
            stage.broke(rule::TABLE_KEPT, format!("client {} reads {TOPIC} with {how}, and {what}", client.id), &[]);
        }
        if ended.is_some() && reading.gaps(start(stage)).next().is_some() {
            stage.hit(&format!("compacted.gaps-passed.{how}"));
        }
    }
}

/// Follows the topic on every replica. A new read waits while a replica catches up after a snapshot, so only one that is
/// already open meets a state whose pieces are missing.
pub async fn follow(client: Client, log: Log) {
    let (client, log, stage) = (&client, &log, &client.shared.stage);
    let on = |node| async move {
        while !client.stopped() {
            let (mut reading, request) = (Reading::default(), wire::ReadRequest { follow: true, ..from_start() });
            tokio::select! {
                biased;
                _ = stream(node, request, FOLLOWED_FOR, &mut reading) => sleep(RECONNECT).await,
                () = async { while !client.stopped() { sleep(RECONNECT).await } } => {}
            }
            if let Err(what) = check(stage, log, &reading) {
                stage.broke(rule::TABLE_KEPT, format!("a follower of {TOPIC} on node {node} {what}"), &[node]);
            }
        }
    };
    futures::future::join_all((1..=client.shared.options.nodes).map(on)).await;
}

/// The committed start, which no replica's exceeds.
pub fn start(stage: &Stage) -> u64 {
    stage.lock().compacted.as_ref().map_or(0, |(_, model)| model.start)
}

/// The reader has the table, and lacks only records that a committed pass has removed.
pub fn check(stage: &Stage, log: &Log, reading: &Reading) -> Result<(), String> {
    let kept = stage.lock();
    let (_, model) = kept.compacted.as_ref().expect("the run has the topic");
    reading.check(kept.ledger.of(GroupId(log.group)), model.start)?;
    let skipped = reading.gaps(model.start).find(|offset| !model.removed_ms.contains_key(offset));
    skipped.map_or(Ok(()), |offset| Err(format!("lacks offset {offset}, which no pass has removed")))
}

/// Asks for all that a replica has.
pub fn from_start() -> wire::ReadRequest {
    let from = Some(read_request::From::Earliest(true));
    wire::ReadRequest { topic: TOPIC.into(), from, stale: true, accepts_gaps: true, ..Default::default() }
}

/// Reads a stream to its end.
pub async fn stream(
    node: u32,
    request: wire::ReadRequest,
    wait_max: Duration,
    into: &mut Reading,
) -> Result<(), Status> {
    let reading = async {
        let (mut stream, mut through) = (stubs::log(node).read(sent(request)).await?.into_inner(), None);
        while let Some(answer) = stream.message().await? {
            // Views rebuild by this rule, so no other reader may miss a tombstone.
            let through = *through.get_or_insert(answer.compacted_through);
            into.may_miss_tombstones |= answer.tombstone_horizon > into.next.max(through);
            answer.batches.iter().for_each(|batch| into.add_batch(&batch.batch, Some(batch.timestamp_ms), 0));
            into.next = into.next.max(answer.next_offset);
        }
        Ok(())
    };
    timeout(wait_max, reading).await.unwrap_or_else(|_| Err(Status::deadline_exceeded("no time left")))
}

async fn read(client: &mut Client, log: &Log, reading: &mut Reading) -> Option<()> {
    let (node, stage) = (client.node(), client.shared.stage.clone());
    let (stale, follow, accepts_gaps) = (client.rng.gen_bool(0.7), client.rng.gen_bool(0.1), client.rng.gen_bool(0.85));
    let bytes_max = client.rng.gen_range(0..4_000);
    client.began("operation.read-compacted", &[node.into(), stale.into(), accepts_gaps.into()]);
    let tail = stage.lock().ledger.of(GroupId(log.group)).len() as u64;
    let accepts_sparse_batches = bytes_max % 2 == 0;
    let request = wire::ReadRequest { stale, follow, accepts_gaps, accepts_sparse_batches, bytes_max, ..from_start() };
    let ended = stream(node, request, client.wait_max(), reading).await;
    let (start, next) = (start(&stage), reading.next);
    let gap = reading.gaps(start).next().filter(|_| !accepts_gaps);
    client.expect(rule::TABLE_KEPT, gap.is_none(), || format!("accepts no gaps, and node {node} skips {gap:?}"));
    let is_short = ended.is_ok() && !stale && !follow && next.max(start) < tail;
    client.expect(rule::TABLE_KEPT, !is_short, || format!("reads {TOPIC} on node {node}: it ends at {next} of {tail}"));
    if let Some(refusal) = ended.as_ref().err().filter(|status| status.code() == Code::InvalidArgument) {
        stage.hit("compacted.gap-refused");
        client.expect(rule::TABLE_KEPT, !accepts_gaps, || format!("accepts gaps, and gets: {}", refusal.message()));
    }
    ended.ok()
}

/// Each request goes to another node.
async fn read_records(client: &mut Client, reading: &mut Reading) -> Option<()> {
    reading.may_miss_tombstones = true;
    client.began("operation.read-compacted-records", &[]);
    for number in 0..REQUESTS_MAX {
        let request = sent(wire::ReadRecordsRequest {
            topic: TOPIC.into(),
            from: (number > 0).then_some(read_records_request::From::Offset(reading.next)),
            count_max: client.rng.gen_range(0..30),
            stale: client.rng.gen(),
            accepts_gaps: true,
            ..Default::default()
        });
        let node = client.node();
        let answer = ask(client, stubs::records(node).read_records(request)).await.ok()?;
        let seen = |it: &wire::Record| Seen {
            offset: it.offset,
            content: it.into(),
            term: None,
            time_ms: Some(it.log_time_ms),
        };
        reading.records.extend(answer.records.iter().map(seen));
        reading.next = answer.next_offset;
        if reading.next >= answer.tail {
            return Some(());
        }
    }
    None
}

/// Reads like Kafka's consumers, which advance only by the records that they get.
async fn fetch(client: &mut Client, reading: &mut Reading) -> Option<()> {
    reading.may_miss_tombstones = true;
    client.began("operation.fetch-compacted", &[]);
    let at = &mut to_leader(client, TOPIC, 0).await?;
    reading.next = reader::offset_at(at, (TOPIC, 0), reader::EARLIEST).await? as u64;
    for _ in 0..REQUESTS_MAX {
        let (from, partition_max_bytes) = (reading.next, client.rng.gen_range(1..8_000));
        let partition = FetchPartition { fetch_offset: from as i64, partition_max_bytes, ..Default::default() };
        let topics = vec![FetchTopic { topic: TOPIC.into(), partitions: vec![partition] }];
        let request = FetchRequest { max_wait_ms: 100, min_bytes: 1, max_bytes: 40_000, topics, ..Default::default() };
        let answer = at.ask(&request).await?.responses.pop()?.partitions.pop()?;
        let (start, code, told) = (start(&client.shared.stage), answer.error_code, answer.log_start_offset);
        let is_right = (code != errors::OFFSET_OUT_OF_RANGE || from < start) && told <= start as i64;
        client.expect(rule::READER_GOES_ON, is_right, || {
            format!("{TOPIC}: at {from} error {code}, start {told}; {start} was trimmed")
        });
        done(code)?;
        let batches = Bytes::from(answer.records.0.concat());
        batch::split(&batches)
            .filter(|batch| !batch.is_empty())
            .for_each(|batch| reading.add_batch(&batch, None, from));
        client.expect(rule::READER_GOES_ON, batches.is_empty() || reading.next > from, || {
            format!("{TOPIC}: a fetch at {from} gives only earlier records")
        });
        if let Some(last) = reading.records.last().filter(|_| client.rng.gen_bool(0.2)) {
            check_epoch(client, at, last).await?;
            find_by_time(client, at, last).await?;
        }
        if reading.next as i64 >= answer.high_watermark {
            return Some(());
        }
    }
    None
}

/// A consumer rewinds if the epoch of its last record ends below its offset.
async fn check_epoch(client: &Client, at: &mut Connection, last: &Seen) -> Option<()> {
    let partition = EpochPartition { leader_epoch: last.term? as i32, ..Default::default() };
    let topics = vec![EpochTopic { topic: TOPIC.into(), partitions: vec![partition] }];
    let end = at.ask(&EpochEndsRequest { replica_id: -1, topics }).await?.topics.pop()?.partitions.pop()?;
    done(end.error_code)?;
    client.expect(rule::READER_GOES_ON, end.end_offset > last.offset as i64, || format!("read {last:?}; {end:?}"));
    Some(())
}

/// A search for a record's timestamp does not pass that record.
async fn find_by_time(client: &Client, at: &mut Connection, last: &Seen) -> Option<()> {
    let found = reader::offset_at(at, (TOPIC, 0), last.content.timestamp as i64).await?;
    let is_gone = {
        let kept = client.shared.stage.lock();
        let (_, model) = kept.compacted.as_ref()?;
        last.offset < model.start || model.removed_ms.contains_key(&last.offset)
    };
    client.expect(rule::READER_GOES_ON, is_gone || (0..=last.offset as i64).contains(&found), || {
        format!("{TOPIC}: offset {found} for the time of offset {}", last.offset)
    });
    Some(())
}
