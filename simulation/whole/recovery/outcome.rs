//! Checks what a cluster serves after a disaster against the old history and the recovery plan.

use super::super::clients::kafka::connection::Connection;
use super::super::clients::stubs::{self, Wanted};
use super::super::clients::Log;
use super::super::machine::{client_address, DATA_DIR};
use super::super::stage::now_us;
use super::archive::Archive;
use super::compacted::{self, Reported};
use super::ledger::{Ledger, Record};
use super::restored::{trimmed, FAR_ABOVE};
use super::scene::{ask, said, Scene, Sent};
use super::Judged;
use crate::rule;
use balsa::client::{GroupPosition, Reason};
use balsa::common::wire::etcd::etcdserverpb::PutRequest;
use balsa::common::wire::{self, read_request::From};
use balsa::ids::{GroupId, Offset};
use balsa::kafka::errors;
use balsa::kafka::messages::{EpochEndsRequest, EpochPartition, EpochTopic};
use balsa::storage::disk::sim::Survival;
use balsa::storage::disk::Disk;
use balsa::storage::journal::{newest_dir, Journal};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

/// A group of consumers that has read further than any log goes.
const AHEAD: &str = "ahead";
const READ_PATIENCE: Duration = Duration::from_secs(5);

/// What was given out right before the disaster.
pub struct Given {
    /// For each of the run's logs.
    producers: Vec<Option<u64>>,
    revision: Option<i64>,
}

/// What a plan says of a log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Named {
    /// All that was acknowledged below this offset is there.
    pub agreed: u64,
    pub tail: u64,
}

/// What is owed of the run's logs.
pub struct Promise {
    /// The old history.
    pub ledger: Ledger,
    /// The moment of the disaster.
    pub struck_us: u64,
    /// For each log: all below this offset is left, in a survivor or a backup.
    pub left: Vec<u64>,
    /// For each log: what the plan said. `None` if the log kept its majority.
    pub named: Vec<Option<Named>>,
    /// The same for the compacted topic.
    pub compacted: Option<Reported>,
    pub are_keys_recovered: bool,
    /// Records go by their age, and the ledger does not hear of it.
    pub expires: bool,
}

/// A replica's log.
struct Replica {
    machine: u32,
    start: u64,
    /// Offsets and payloads.
    records: Vec<(u64, u64)>,
}

/// Has the cluster give out what must not be given again.
pub async fn give_out(scene: &Scene) -> Judged<Given> {
    let ahead =
        |log: &Log| GroupPosition { topic: log.topic.clone(), partition: log.partition, offset: Offset(1 << 40) };
    let positions: Vec<GroupPosition> = scene.shared.logs.iter().map(ahead).collect();
    // Faults may have cost the consumers or the keys their majority already.
    let _ = scene.client.set_positions(AHEAD, &positions).await;
    let revision = if scene.shared.options.keys { put(scene).await.ok() } else { None };
    let mut producers = Vec::new();
    for log in 0..scene.shared.logs.len() {
        producers.push(producer(scene, log).await?);
    }
    Ok(Given { producers, revision })
}

async fn put(scene: &Scene) -> Result<i64, String> {
    let request = PutRequest { key: "disaster".into(), ..PutRequest::default() };
    Ok(ask(stubs::keys(scene.any()).put(request)).await?.header.map_or(0, |header| header.revision))
}

/// The id of a session; `None` if the log has all the sessions that it may have.
async fn producer(scene: &Scene, log: usize) -> Judged<Option<u64>> {
    let log = &scene.shared.logs[log];
    let open = async || match scene.client.open_session(&log.topic, log.partition, "disaster").await {
        Err(error) if error.reason() == Some(Reason::LimitReached) => Ok(None),
        opened => said(opened).map(|session| Some(session.producer_id)),
    };
    scene.until("a session is opened", open).await
}

/// For each log, the end of the agreed records that one of these machines has synced.
pub async fn held_by(scene: &Scene, survivors: &[u32], ledger: &Ledger) -> Vec<u64> {
    let mut held = vec![0; scene.shared.logs.len()];
    for survivor in survivors {
        let disk = scene.machine(*survivor).disk().fork().crash_with(&mut |_| Survival::Lost);
        let names = disk.list(Path::new(DATA_DIR)).await.unwrap_or_default();
        let Some(dir) = newest_dir(&names) else { continue };
        let Ok(recovered) = Journal::look(&disk, dir, &mut Vec::new()).await else { continue };
        for (log, held) in scene.shared.logs.iter().zip(&mut held) {
            let Some(stored) = recovered.groups.get(&GroupId(log.group)) else { continue };
            let holds = |record: &&Record| match record.index.checked_sub(stored.base.index.0 + 1) {
                Some(at) => stored.entries.get(at as usize).is_some_and(|entry| entry.term == record.term),
                None => true,
            };
            *held = (*held).max(ledger.of(GroupId(log.group)).iter().take_while(holds).count() as u64);
        }
    }
    held
}

/// Every log takes an append.
pub async fn serves(scene: &Scene) -> Judged {
    for log in 0..scene.shared.logs.len() {
        let what = format!("{} takes an append", scene.shared.logs[log].key);
        scene.until(&what, async || scene.append(log, scene.any()).await).await?;
    }
    Ok(())
}

/// Ends the load, and judges.
pub async fn judge(scene: &mut Scene, given: &Given, promise: &Promise) -> Judged {
    scene.loaded.clear();
    let scene = &*scene;
    for (at, log) in scene.shared.logs.iter().enumerate() {
        let acknowledged: BTreeMap<_, _> =
            scene.sent.borrow().iter().filter_map(|(payload, sent)| Some((*payload, sent.receipt?))).collect();
        let (tail, replicas) = scene.until(&format!("{} agrees", log.key), async || agreed(scene, at).await).await?;
        for replica in &replicas {
            judge_log(scene, at, (replica, tail), &acknowledged, promise).map_err(|what| {
                let (named, machine) = (promise.named[at], replica.machine);
                (rule::LOSS_NAMED, format!("{} on machine {machine} {what}; the plan named {named:?}", log.key))
            })?;
        }
        let Some(named) = promise.named[at] else { continue };
        let is_loss = named.agreed < promise.ledger.of(GroupId(log.group)).len() as u64;
        scene.shared.stage.hit(if is_loss { "disaster.records-lost" } else { "disaster.no-record-lost" });
        judge_counters(scene, at, tail, given.producers[at]).await?;
        if !promise.expires {
            judge_epoch(scene, at, replicas[0].start..named.agreed.max(promise.left[at]), promise).await?;
        }
    }
    compacted::judge(scene, promise).await?;
    if let Some(before) = given.revision {
        let after = scene.until("a key is put", async || put(scene).await).await?;
        if after <= before + if promise.are_keys_recovered { FAR_ABOVE as i64 } else { 0 } {
            return Err((rule::GOES_ON_ABOVE, format!("the keys had revision {before}, and go on at {after}")));
        }
    }
    // Logs that were taken over are backed up as any other.
    Archive::new(scene.shared.clone(), scene.draw(0..u64::MAX)).take(scene.servers(), false).await.map(drop)
}

/// The tail, and each replica's log, once all end alike.
async fn agreed(scene: &Scene, at: usize) -> Result<(u64, Vec<Replica>), String> {
    let (log, mut replicas) = (&scene.shared.logs[at], Vec::new());
    let nodes = scene.describe(at).await?.replicas;
    let tail = said(scene.client.tail(&log.topic, log.partition, false).await)?;
    for machine in nodes.iter().filter_map(|node| scene.nodes.get(&node.0).copied()) {
        let request = wire::VerifyRequest { topic: log.topic.clone(), partition: log.partition, ..Default::default() };
        ask(stubs::cluster(machine).verify(request)).await?; // no other node answers this in its place
        let request =
            wire::TailRequest { topic: log.topic.clone(), partition: log.partition, stale: true, bookmark: None };
        let its = ask(stubs::log(machine).tail(request)).await?;
        let got = stubs::read(log, machine, Wanted::all(From::Earliest(true), true), READ_PATIENCE).await;
        got.ended.map_err(|status| status.message().to_owned())?;
        if (its.start, its.tail, &its.hash[..]) != (tail.start.0, tail.tail.0, &tail.hash.0[..])
            || got.records.last().is_some_and(|(offset, _)| offset + 1 != its.tail)
            || got.records.first().map_or(its.tail, |(offset, _)| *offset) > its.start
        {
            return Err(format!("machine {machine} has {its:?} and gives {} records, of {tail:?}", got.records.len()));
        }
        replicas.push(Replica { machine, start: its.start, records: got.records });
    }
    match replicas.is_empty() {
        true => Err(format!("it lies on {nodes:?}")),
        false => Ok((tail.tail.0, replicas)),
    }
}

fn judge_log(
    scene: &Scene,
    at: usize,
    (replica, tail): (&Replica, u64),
    acknowledged: &BTreeMap<u64, (u64, u64)>,
    promise: &Promise,
) -> Result<(), String> {
    let (group, sent) = (GroupId(scene.shared.logs[at].group), scene.sent.borrow());
    let (old, records) = (promise.ledger.of(group), &replica.records);
    let kept = promise.named[at].map_or(old.len() as u64, |named| named.agreed).max(promise.left[at]);
    if tail < kept || promise.named[at].is_some_and(|named| named.tail < promise.left[at] || tail < named.tail) {
        return Err(format!("ends at {tail}; all below {} was left", promise.left[at]));
    }
    if !promise.expires && replica.start > trimmed(&scene.shared, group) {
        return Err(format!("starts at {}, and was not trimmed so far", replica.start));
    }
    let mut seen = BTreeSet::new();
    for (wanted, (offset, payload)) in (tail - records.len() as u64..).zip(records) {
        let was = old.get(*offset as usize).map(|record| record.payload);
        let is_new = sent.get(payload).is_some_and(|sent| sent.log == at);
        let is_right = was == Some(*payload) || (is_new && (*offset >= kept || was.is_none()));
        if *offset != wanted || !is_right || !seen.insert(*payload) {
            return Err(format!("has record {payload} at {offset}, where the old history has {was:?}"));
        }
    }
    for (payload, (offset, _)) in acknowledged.iter().filter(|(payload, _)| sent[*payload].log == at) {
        let may_be_gone =
            promise.named[at].is_some() && *offset >= kept && sent[payload].invoked_us <= promise.struck_us;
        if !may_be_gone && *offset >= replica.start && !records.contains(&(*offset, *payload)) {
            return Err(format!("lacks record {payload}: {:?}", sent[payload]));
        }
    }
    Ok(())
}

/// Producers' ids leap, and no consumer stands beyond the end.
async fn judge_counters(scene: &Scene, at: usize, tail: u64, before: Option<u64>) -> Judged {
    let (log, after) = (&scene.shared.logs[at], producer(scene, at).await?);
    // A log of which nothing is left begins at a place that follows from its group's number, above or below.
    if let Some((before, after)) = before.zip(after).filter(|(before, after)| after.abs_diff(*before) < FAR_ABOVE) {
        return Err((rule::GOES_ON_ABOVE, format!("{} had producer {before}, and goes on with {after}", log.key)));
    }
    let group = scene.until("consumers are told of", async || said(scene.client.consumer_group(AHEAD).await)).await?;
    let positions = group.map(|group| group.positions).unwrap_or_default();
    match positions.iter().find(|it| it.topic == log.topic && it.partition == log.partition && it.offset.0 > tail) {
        Some(beyond) => Err((rule::LOSS_NAMED, format!("{} ends at {tail}; a consumer is at {beyond:?}", log.key))),
        None => Ok(()),
    }
}

/// The epoch of a record that is left ends behind its last record, and before any of a later one.
async fn judge_epoch(scene: &Scene, at: usize, left: std::ops::Range<u64>, promise: &Promise) -> Judged {
    let log = &scene.shared.logs[at];
    let old = promise.ledger.of(GroupId(log.group));
    let old = old.get(left.start as usize..old.len().min(left.end as usize)).unwrap_or_default();
    let Some(term) = scene.shuffled(old.iter().map(|record| record.term)).pop() else { return Ok(()) };
    let least = old.iter().rfind(|record| record.term == term).map_or(0, |last| last.offset + 1);
    let is_new = |sent: &&Sent| sent.log == at && sent.invoked_us > promise.struck_us;
    let first_new = scene.sent.borrow().values().filter(is_new).filter_map(|sent| Some(sent.receipt?.0)).min();
    let most = old.iter().find(|record| record.term > term).map(|later| later.offset).or(first_new);
    let partition = EpochPartition { partition: log.partition as i32, leader_epoch: term as i32, ..Default::default() };
    let topics = vec![EpochTopic { topic: log.topic.clone(), partitions: vec![partition] }];
    let request = EpochEndsRequest { topics, ..EpochEndsRequest::default() };
    let ask = async || {
        let leader = scene.describe(at).await?.leader.and_then(|leader| scene.nodes.get(&leader.node.0).copied());
        let connection = Connection::to(client_address(leader.ok_or("no leader")?), READ_PATIENCE).await;
        let mut connection = connection.ok_or("no connection")?;
        let answer = connection.ask(&request).await;
        let end = answer.ok_or("no answer")?.topics.swap_remove(0).partitions.swap_remove(0);
        match end.error_code {
            errors::NONE => Ok(end.end_offset as u64),
            code => Err(format!("error {code}")),
        }
    };
    let end = scene.until("an epoch's end is told", ask).await?;
    scene.shared.stage.hit("disaster.epoch-asked");
    if end < least || most.is_some_and(|most| end > most) {
        let what = format!("epoch {term} of {} ends from {least} to {most:?}, and {end} is told", log.key);
        return Err((rule::LOSS_NAMED, what));
    }
    Ok(())
}

impl Promise {
    /// Right behind the disaster, before any plan.
    pub async fn of_survivors(scene: &Scene, survivors: &[u32], struck_us: u64) -> Promise {
        let ledger = scene.shared.stage.lock().ledger.clone();
        let left = held_by(scene, survivors, &ledger).await;
        let named = vec![None; left.len()];
        Promise { ledger, struck_us, left, named, compacted: None, are_keys_recovered: false, expires: false }
    }

    /// Where no node is left.
    pub async fn of_nothing(scene: &Scene) -> Promise {
        Promise::of_survivors(scene, &[], now_us()).await
    }
}
