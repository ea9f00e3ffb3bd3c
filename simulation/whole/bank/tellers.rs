//! Clients that make transfers, in either protocol.
//!
//! A teller whose request fails asks for a new epoch. It never aborts within its epoch while a batch is unanswered,
//! because that batch could join its next transaction, as in Kafka.

use super::super::clients::{Client, Log};
use super::super::compacted::operator::trim_to;
use super::super::recovery::trimmed;
use super::super::stage::now_us;
use super::book::{Leg, Transfer};
use super::{home_of, readers, COMPACTED};
use crate::rule;
use balsa::batch::{BatchBuilder, RecordRef};
use balsa::ids::{GroupId, TimestampMs};
use madsim::time::sleep;
use rand::Rng;
use std::ops::RangeInclusive;
use std::time::Duration;

pub const TIMEOUT_MS: u32 = 2_500;
/// How often a request is sent.
pub const TRIES: usize = 6;
const ACCOUNTS: u8 = 6;

/// A transactional producer. Each call returns `None` unless it is acknowledged.
pub trait Producer {
    /// Another process with the same transactional id.
    fn successor(&self) -> Self;
    /// Gets a new epoch, unless the protocol allows another transaction in this one.
    async fn begin(&mut self, client: &mut Client) -> Option<()>;
    /// Adds the partition if necessary. Returns the record's offset.
    async fn append(&mut self, client: &mut Client, log: &Log, record: BatchBuilder) -> Option<u64>;
    async fn send_offset(&mut self, client: &mut Client, log: &Log, offset: u64) -> Option<()>;
    async fn end(&mut self, client: &mut Client, commits: bool) -> Option<()>;
}

pub async fn run(mut client: Client, mut producer: impl Producer) {
    while !client.stopped() {
        if client.rng.gen_bool(0.4) {
            client.think().await;
        }
        if client.rng.gen_bool(0.8) {
            transfer(&mut client, &mut producer).await;
        } else {
            troubled_transfer(&mut client, &mut producer).await;
        }
    }
    // Only its timeout ends this one.
    open(&mut client, &mut producer).await;
}

pub async fn transfer(client: &mut Client, producer: &mut impl Producer) -> Option<()> {
    let legs = open(client, producer).await?;
    let commits = client.rng.gen_bool(0.7);
    finish(client, producer, &legs, commits).await?;
    let untouched = (0..COMPACTED).find(|log| commits && legs.iter().all(|leg| leg.log != *log))?;
    purge(client, untouched).await
}

/// Commits to one log and then trims another, in which no marker of that commit precedes the trim.
pub async fn commit_and_purge(mut client: Client, mut producer: impl Producer) {
    let input = home_of(client.id + 1);
    while !client.stopped() {
        client.pause().await;
        let Some(legs) = open_at_home(&mut client, &mut producer).await else { continue };
        if finish(&mut client, &mut producer, &legs, true).await.is_some() {
            purge(&mut client, input).await;
        }
    }
}

/// Trims a record right after a commit, as Kafka Streams purges its input.
async fn purge(client: &mut Client, log: usize) -> Option<()> {
    let (log, shared) = (client.shared.bank[log].clone(), &client.shared);
    let tail = shared.stage.lock().ledger.of(GroupId(log.group)).len() as u64;
    let offset = tail.min(trimmed(shared, GroupId(log.group)) + 1);
    trim_to(client, &log, offset).await
}

/// The teller stalls or is replaced after the first leg, and then continues as if nothing had happened.
async fn troubled_transfer(client: &mut Client, producer: &mut impl Producer) -> Option<()> {
    let legs = open(client, producer).await?;
    if client.rng.gen() {
        client.shared.stage.hit("bank.stalled");
        sleep(Duration::from_millis(client.rng.gen_range(TIMEOUT_MS / 2..TIMEOUT_MS * 3 / 2).into())).await;
        return finish(client, producer, &legs, true).await;
    }
    let mut successor = producer.successor();
    let its_legs = open(client, &mut successor).await?;
    client.shared.stage.hit("bank.zombie");
    note(client, &legs[0], |transfer| transfer.witness(false, "its successor"));
    finish(client, producer, &legs, true).await;
    finish(client, &mut successor, &its_legs, true).await
}

/// Begins a transfer, and appends its first leg.
pub async fn open(client: &mut Client, producer: &mut impl Producer) -> Option<Vec<Leg>> {
    open_in(client, producer, 0..=COMPACTED).await
}

/// The same for a transfer whose legs all go to the teller's own log.
pub async fn open_at_home(client: &mut Client, producer: &mut impl Producer) -> Option<Vec<Leg>> {
    let home = home_of(client.id);
    open_in(client, producer, home..=home).await
}

async fn open_in(client: &mut Client, producer: &mut impl Producer, logs: RangeInclusive<usize>) -> Option<Vec<Leg>> {
    producer.begin(client).await?;
    let count = client.rng.gen_range(2..=4);
    let first = client.shared.payloads(count);
    client.began("operation.transfer", &[first]);
    let draw = |number| {
        let log = if number == first { home_of(client.id) } else { client.rng.gen_range(logs.clone()) };
        Leg { number, log, account: client.rng.gen_range(0..ACCOUNTS), offset: None }
    };
    let mut legs: Vec<Leg> = (first..first + u64::from(count)).map(draw).collect();
    client.shared.stage.lock().bank.transfers.insert(first, Transfer::new(client.id, legs.clone()));
    legs[0].offset = Some(append(client, producer, &legs[0]).await?);
    Some(legs)
}

/// Appends the other legs, and ends the transfer.
pub async fn finish(client: &mut Client, producer: &mut impl Producer, legs: &[Leg], commits: bool) -> Option<()> {
    for leg in &legs[1..] {
        append(client, producer, leg).await?;
    }
    if client.rng.gen_bool(0.7) {
        let (log, offset) = (client.shared.bank[legs[0].log].clone(), legs[0].offset? + 1);
        producer.send_offset(client, &log, offset).await?;
        client.shared.stage.lock().bank.transfer(legs[0].number).pending = Some((offset, now_us()));
    }
    if !client.stopped() && client.rng.gen_bool(0.2) {
        readers::stable_offset(client, client.id).await;
        client.think().await;
    }
    client.shared.stage.lock().bank.transfer(legs[0].number).may_commit = commits;
    producer.end(client, commits).await?;
    client.told(&[legs[0].number, commits.into()], || format!("transfer {} commits: {commits}", legs[0].number));
    client.shared.stage.hit(if commits { "bank.committed" } else { "bank.aborted" });
    note(client, &legs[0], |transfer| transfer.acknowledge(commits));
    Some(())
}

pub async fn append(client: &mut Client, producer: &mut impl Producer, leg: &Leg) -> Option<u64> {
    let (log, mut builder) = (client.shared.bank[leg.log].clone(), BatchBuilder::new());
    let (key, value) = ([leg.account], leg.number.to_le_bytes());
    let record = RecordRef { key: Some(&key), value: Some(&value), headers: &[], timestamp: TimestampMs(leg.number) };
    builder.push(record).expect("the record is within the limits");
    let offset = producer.append(client, &log, builder).await?;
    client.told(&[offset], || format!("leg {} is at {offset} of the bank's log {}", leg.number, leg.log));
    let mut kept = client.shared.stage.lock();
    kept.bank.transfer(leg.number).legs.iter_mut().find(|it| it.number == leg.number)?.offset = Some(offset);
    Some(offset)
}

fn note(client: &Client, leg: &Leg, witness: impl FnOnce(&mut Transfer) -> Result<(), String>) {
    let agrees = witness(client.shared.stage.lock().bank.transfer(leg.number));
    if let Err(what) = agrees {
        client.shared.stage.broke(rule::TRANSFER_WHOLE, what, &[]);
    }
}
