//! Clients that read the bank's committed records and stable offsets. A read that breaks off is checked as far as it got.

use super::super::clients::kafka::{done, to_coordinator, to_leader};
use super::super::clients::{Client, Log, Shared};
use super::super::compacted::operator::trim_to;
use super::super::compacted::readers::stream;
use super::super::compacted::table::Reading;
use super::super::machine::Happened;
use super::super::recovery::trimmed;
use super::super::stage::now_us;
use super::raw::{self, Part};
use super::statement::may_forget_offsets;
use super::{home_of, name_of, COMPACTED};
use crate::rule::{self, Rule};
use balsa::batch::{self, BatchHeader};
use balsa::common::wire::{self, read_request::From};
use balsa::ids::GroupId;
use balsa::kafka::messages::*;
use bytes::Bytes;
use rand::seq::IteratorRandom;
use rand::Rng;
use std::collections::BTreeSet;

const FETCHES_MAX: usize = 8;
const READ_COMMITTED: i8 = 1;
/// The first version of OffsetFetch that lists consumer groups.
const GROUPS_VERSION: i16 = 8;

pub async fn run(mut client: Client) {
    while !client.stopped() {
        client.think().await;
        let (shared, at) = (client.shared.clone(), client.rng.gen_range(0..=COMPACTED));
        let (log, group) = (&shared.bank[at], GroupId(shared.bank[at].group));
        let stable = raw::stable(shared.stage.lock().ledger.of(group), 0);
        let start = trimmed(&shared, group);
        let from = if client.rng.gen() { start } else { client.rng.gen_range(start..=stable.max(start)) };
        let mut reading = Reading::default();
        reading.next = from;
        match client.rng.gen() {
            true => fetch(&mut client, log, &mut reading).await,
            false => read(&mut client, log, &mut reading, stable).await,
        };
        let (count, next) = (reading.records.len() as u64, reading.next);
        client.told(&[count, next], || format!("the bank's log {at} has {count} records from {from} to {next}"));
        if let Err((rule, what)) = check(&shared, at, &reading, from) {
            shared.stage.broke(rule, format!("client {}: {what}", client.id), &[]);
        }
        let tellers = shared.stage.lock().bank.tellers();
        if let Some(teller) = tellers.into_iter().choose(&mut client.rng) {
            stable_offset(&mut client, teller).await;
        }
    }
}

/// Reads a log from a slow disk, and trims it meanwhile. The trim forgets the aborts of the records that are being read.
pub async fn read_during_trims(mut client: Client) {
    while !client.stopped() {
        client.rest().await;
        let (shared, at, node) = (client.shared.clone(), client.rng.gen_range(0..=COMPACTED), client.node());
        let (log, group) = (&shared.bank[at], GroupId(shared.bank[at].group));
        let (from, stable) = (trimmed(&shared, group), raw::stable(shared.stage.lock().ledger.of(group), 0));
        let _ = shared.tell.send(Happened::SlowReads { node, ms: 500 });
        client.began("operation.read-committed", &[node.into()]);
        let mut reading = Reading::default();
        reading.next = from;
        let request = wire::ReadRequest { stale: true, ..request(log, From::Offset(from)) };
        let read = stream(node, request, client.wait_max(), &mut reading);
        let _ = futures::join!(read, trim_to(&mut client, log, stable));
        if let Err((rule, what)) = check(&shared, at, &reading, from) {
            shared.stage.broke(rule, format!("client {}: {what}", client.id), &[]);
        }
    }
}

/// Checks the logs against the book, and a read against its log.
pub fn check(shared: &Shared, at: usize, reading: &Reading, from: u64) -> Result<(), (Rule, String)> {
    let group = GroupId(shared.bank[at].group);
    let start = trimmed(shared, group).max(from);
    let mut kept = shared.stage.lock();
    raw::audit(&mut kept).map_err(|what| (rule::TRANSFER_WHOLE, what))?;
    raw::check(reading, kept.ledger.of(group), start, at == COMPACTED)
        .map_err(|what| (rule::READ_COMMITTED, format!("a read of the bank's log {at} from {from} {what}")))
}

pub fn request(log: &Log, from: From) -> wire::ReadRequest {
    let (topic, partition) = (log.topic.clone(), log.partition);
    wire::ReadRequest { topic, partition, from: Some(from), accepts_gaps: true, ..Default::default() }
}

/// A linearizable read reaches the offset that was stable when it began.
async fn read(client: &mut Client, log: &Log, reading: &mut Reading, stable: u64) -> Option<()> {
    let (node, stale, follow) = (client.node(), client.rng.gen_bool(0.6), client.rng.gen_bool(0.2));
    client.began("operation.read-committed", &[node.into(), stale.into(), follow.into()]);
    let bytes_max = client.rng.gen_range(0..4_000);
    let request = wire::ReadRequest { stale, follow, bytes_max, ..request(log, From::Offset(reading.next)) };
    stream(node, request, client.wait_max(), reading).await.ok()?;
    client.expect(rule::READ_COMMITTED, stale || follow || reading.next >= stable, || {
        format!("reads {} on node {node} up to {}, but {stable} was stable", log.key, reading.next)
    });
    Some(())
}

async fn fetch(client: &mut Client, log: &Log, reading: &mut Reading) -> Option<()> {
    client.began("operation.fetch-committed", &[log.group]);
    let mut connection = to_leader(client, &log.topic, log.partition).await?;
    for _ in 0..FETCHES_MAX {
        let partition = FetchPartition {
            partition: log.partition as i32,
            fetch_offset: reading.next as i64,
            partition_max_bytes: client.rng.gen_range(1..3_000),
            ..Default::default()
        };
        let request = FetchRequest {
            max_wait_ms: 100,
            min_bytes: 1,
            max_bytes: 40_000,
            isolation_level: READ_COMMITTED,
            topics: vec![FetchTopic { topic: log.topic.as_str().into(), partitions: vec![partition] }],
            ..Default::default()
        };
        let fetched = connection.ask(&request).await?.responses.pop()?.partitions.pop()?;
        done(fetched.error_code)?;
        add_committed(&fetched, reading);
        if reading.next as i64 >= fetched.high_watermark {
            break;
        }
    }
    Some(())
}

/// Filters like Kafka's consumers: a producer's batches are dropped from a listed offset to its next abort marker.
fn add_committed(fetched: &FetchedPartition, reading: &mut Reading) {
    let (mut listed, mut aborting) = (fetched.aborted_transactions.clone().unwrap_or_default(), BTreeSet::new());
    for batch in batch::split(&Bytes::from(fetched.records.0.concat())) {
        let Some(header) = BatchHeader::decode(&batch) else { continue };
        let last = header.base_offset + i64::from(header.last_offset_delta);
        aborting.extend(listed.iter().filter(|it| it.first_offset <= last).map(|it| it.producer_id));
        listed.retain(|it| it.first_offset > last);
        match Part::of(&batch) {
            Part::Marker { producer, commits: false } => _ = aborting.remove(&producer),
            Part::Marker { .. } => {}
            Part::Leg { producer } if aborting.contains(&producer) => {}
            _ if header.records_count == 0 => {}
            _ => reading.add_batch(&batch, None, reading.next),
        }
        reading.next = reading.next.max(last as u64 + 1);
    }
}

/// Asks where a new owner of a teller's input would continue.
pub async fn stable_offset(client: &mut Client, teller: u32) -> Option<()> {
    let (log, group_id) = (client.shared.bank[home_of(teller)].clone(), name_of(teller));
    let mut connection = to_coordinator(client, &group_id).await?;
    let topic = OffsetFetchTopic { name: log.topic.as_str().into(), partition_indexes: vec![log.partition as i32] };
    let groups = vec![OffsetFetchGroup { group_id, topics: Some(vec![topic]), ..Default::default() }];
    let (request, asked_us) = (OffsetFetchRequest { groups, require_stable: true, ..Default::default() }, now_us());
    let mut group = connection.ask_from(GROUPS_VERSION, &request).await?.groups.pop()?;
    let partition = done(group.error_code).and(group.topics.pop())?.partitions.pop()?;
    done(partition.error_code)?;
    let found = u64::try_from(partition.committed_offset).ok();
    client.told(&[found.unwrap_or(0)], || format!("teller {teller} is at {found:?}"));
    (found.is_some() || !may_forget_offsets(&client.shared)).then_some(())?;
    let agrees = client.shared.stage.lock().bank.witness_offset(teller, found, asked_us);
    agrees.map_err(|what| client.shared.stage.broke(rule::TRANSFER_WHOLE, what, &[])).ok()
}
