//! Two mirrors race to copy a topic that a named session fills, while nodes crash and the source is trimmed. At a random moment
//! the source is deleted, and perhaps created again with other records. Then the copy is promoted by force.

mod importer;

use super::super::clients::stubs;
use super::super::machine::client_address;
use super::cluster::{said, Cluster, NODES};
use super::Judged;
use crate::rule;
use balsa::batch;
use balsa::client::{AppendConditions, Chunk, Client, ReadFrom, Subscription, SubscriptionOptions};
use balsa::common::level::Level;
use balsa::common::wire::internal::copy_request::{Append, Change, Promote};
use balsa::common::wire::internal::{target_topic::Stage, CopiedBatch, CopyState, TargetTopic};
use balsa::ids::{Offset, Term, TimestampMs};
use bytes::BytesMut;
use importer::Importer;
use madsim::time::sleep;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

const SOURCE: &str = "source";
const COPY: &str = "copy";
const SESSION: &str = "input";
const FENCE: &str = "holder";
const TOKEN: u64 = 7;
const RECORD_BYTES: usize = 200;
/// A record of the source has its offset as its payload. These are the payloads of all others.
const FOREIGN: u64 = 1 << 40;
const OWN: u64 = 1 << 41;

/// The source's append times, by offset, as far as they were seen.
type Times = RefCell<BTreeMap<Offset, TimestampMs>>;

pub async fn play(cluster: &mut Cluster) -> Judged {
    cluster.found(Level::NEWEST).await?;
    cluster.make_topic(SOURCE, 1, 0).await?;
    cluster.make_topic(COPY, 1, 0).await?;
    advance(cluster, Stage::Copying, None).await?;
    let nodes = NODES.map(|node| client_address(cluster.machine(node).id)).collect();
    let importer = Importer { client: cluster.client.clone(), nodes, guarded_end: Cell::new(0) };
    let [one, other] = cluster.rng.gen::<[u64; 2]>();
    let why = tokio::select! {
        biased;
        judged = operate(cluster, &importer) => return judged,
        why = importer.run(one) => why,
        why = importer.run(other) => why,
    };
    Err((rule::MIRROR_EXACT, format!("the source has lost nothing, but the plan says: {why}")))
}

async fn operate(cluster: &mut Cluster, importer: &Importer) -> Judged {
    let (client, seed, times) = (cluster.client.clone(), cluster.rng.gen(), Times::default());
    let fill = async {
        let mut rng = StdRng::seed_from_u64(seed);
        loop {
            let _ = fill_source(&client, &mut rng, &times).await;
            sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! {
        biased;
        judged = disturb(cluster, importer) => judged?,
        () = fill => unreachable!("it never stops"),
    }
    destroy_source(cluster).await?;
    let (topic, state) = advance(cluster, Stage::Promoting, Some(Change::Promote(Promote {}))).await?;
    // As from a mirror that was frozen.
    let mut late = BytesMut::from(stubs::batch(FOREIGN, 1, RECORD_BYTES, None));
    batch::stamp(&mut late, Offset(state.end), Term::ZERO);
    let batches = vec![CopiedBatch { batch: late.freeze(), end: state.end + 1, ..CopiedBatch::default() }];
    let append = Change::Append(Append { expected_end: state.end, batches, ..Append::default() });
    let _ = client.change_copy(&topic, 0, Some(append)).await;
    crash_one(cluster).await;
    check_guards(cluster, importer.guarded_end.get(), &state).await?;
    cluster.until(rule::LIVENESS, "a promoted topic takes a record", async || append_own(&client, TOKEN).await).await?;
    cluster.stage.hit("maintenance.mirror-promoted");
    check_records(cluster, &state, &times.into_inner()).await
}

/// Continues the session until something fails.
async fn fill_source(client: &Client, rng: &mut StdRng, times: &Times) -> Result<(), String> {
    let session = said(client.open_session(SOURCE, 0, SESSION).await)?;
    let (mut next, mut sequence) = (session.records, session.next_sequence);
    loop {
        let count = rng.gen_range(1..4);
        let records = stubs::batch(next, count, RECORD_BYTES, Some((session.producer_id, session.epoch, sequence)));
        said(client.append(SOURCE, 0, records, &fenced(TOKEN)).await)?;
        let appended = read(client, SOURCE, ReadFrom::Offset(Offset(next))).await?;
        times.borrow_mut().extend(appended.iter().map(|chunk| (chunk.first, chunk.timestamp)));
        (next, sequence) = (next + u64::from(count), sequence + count);
        if rng.gen_bool(0.03) {
            said(client.trim(SOURCE, 0, Offset(rng.gen_range(next.saturating_sub(10)..=next))).await)?;
        }
        let pause_ms = if rng.gen_bool(0.1) { 1_000 } else { 80 };
        sleep(Duration::from_millis(rng.gen_range(1..pause_ms))).await;
    }
}

async fn disturb(cluster: &mut Cluster, importer: &Importer) -> Judged {
    let has_guards = async || (importer.guarded_end.get() > 0).then_some(()).ok_or("it has none".to_owned());
    cluster.until(rule::LIVENESS, "a copy gets a session", has_guards).await?;
    for _ in 0..cluster.rng.gen_range(1..6) {
        crash_one(cluster).await;
        if append_own(&cluster.client, TOKEN).await.is_ok() {
            return Err((rule::MIRROR_EXACT, "a producer appended before the promotion".into()));
        }
    }
    cluster.pause(1..2_000).await;
    Ok(())
}

async fn destroy_source(cluster: &mut Cluster) -> Judged {
    let delete = async || {
        let _ = cluster.client.force_delete_topic(SOURCE).await;
        let topics = said(cluster.client.mirror_targets().await)?;
        topics.iter().all(|topic| topic.name != SOURCE).then_some(()).ok_or("it is still there".to_owned())
    };
    cluster.until(rule::LIVENESS, "a source is deleted", delete).await?;
    if cluster.rng.gen() {
        cluster.make_topic(SOURCE, 1, 0).await?;
        let others = stubs::batch(FOREIGN, 1_000, 8, None);
        let _ = cluster.client.append(SOURCE, 0, others, &AppendConditions::default()).await;
    }
    cluster.pause(1..2_000).await;
    Ok(())
}

/// Moves the copy to a stage, and then changes its partition.
async fn advance(cluster: &Cluster, stage: Stage, change: Option<Change>) -> Judged<(TargetTopic, CopyState)> {
    let attempt = async || {
        let copy = said(cluster.client.mirror_targets().await)?.into_iter().find(|topic| topic.name == COPY);
        let topic = TargetTopic { stage: stage.into(), ..copy.ok_or("it is not listed")? };
        let topic = said(cluster.client.set_mirror_target(topic, Vec::new()).await)?;
        said(cluster.client.change_copy(&topic, 0, change.clone()).await).map(|state| (topic, state))
    };
    cluster.until(rule::LIVENESS, "a mirrored topic reaches its next stage", attempt).await
}

async fn check_guards(cluster: &Cluster, guarded_end: u64, copied: &CopyState) -> Judged {
    let open = async || said(cluster.client.open_session(COPY, 0, SESSION).await);
    let records = cluster.until(rule::LIVENESS, "a copied session is opened", open).await?.records;
    let end = copied.end;
    // Records that the source had trimmed came without their session.
    let least = if copied.missed_to < end { end } else { guarded_end };
    if !(least..=end).contains(&records) {
        let what = format!("the session has {records} records; the copy had stored {least}, and ends at {end}");
        return Err((rule::MIRROR_EXACT, what));
    }
    match append_own(&cluster.client, TOKEN - 1).await {
        Ok(()) => Err((rule::MIRROR_EXACT, "an earlier holder has passed the copied fence".into())),
        Err(_) => Ok(()),
    }
}

async fn check_records(cluster: &Cluster, copied: &CopyState, times: &BTreeMap<Offset, TimestampMs>) -> Judged {
    let read_all = async || read(&cluster.client, COPY, ReadFrom::Earliest).await;
    let chunks = cluster.until(rule::LIVENESS, "a promoted topic is read", read_all).await?;
    let wrong = |what| Err((rule::MIRROR_EXACT, format!("{what}; the copy ends at {}", copied.end)));
    let records = Vec::from_iter(chunks.iter().flat_map(|chunk| stubs::payloads(&chunk.batch)));
    let is_right = |(offset, payload): (u64, u64)| payload == if offset < copied.end { offset } else { OWN };
    if let Some((offset, payload)) = records.iter().find(|record| !is_right(**record)) {
        return wrong(format!("offset {offset} has payload {payload}"));
    }
    let offsets = Vec::from_iter(records.iter().map(|(offset, _)| *offset).filter(|offset| *offset < copied.end));
    let absent = offsets.first().map_or(0, |first| copied.end - first - offsets.len() as u64);
    if absent > copied.missed_offsets {
        return wrong(format!("{absent} records are absent, and {} were reported", copied.missed_offsets));
    }
    let copied_chunks = Vec::from_iter(chunks.iter().filter(|chunk| chunk.first.0 < copied.end));
    // It is earlier if the copy's leader has a clock that is behind.
    if let Some(chunk) = copied_chunks.iter().find(|it| times.get(&it.first).is_some_and(|time| it.timestamp > *time)) {
        return wrong(format!("offset {} has lost its append time", chunk.first));
    }
    let Some(time) = copied_chunks.get(copied_chunks.len() / 2).map(|chunk| chunk.timestamp) else { return Ok(()) };
    let older = chunks.iter().rfind(|chunk| chunk.timestamp < time).map(|chunk| chunk.first.plus(chunk.count));
    let look_up = async || said(cluster.client.offset_for_time(COPY, 0, time).await);
    match cluster.until(rule::LIVENESS, "a time is looked up in a copy", look_up).await? {
        found if older.map_or(found <= chunks[0].first, |end| found == end) => Ok(()),
        found => wrong(format!("time {time} is found at {found}, but the older records end at {older:?}")),
    }
}

fn fenced(token: u64) -> AppendConditions {
    AppendConditions { fence: Some((FENCE.into(), token)), ..AppendConditions::default() }
}

async fn append_own(client: &Client, token: u64) -> Result<(), String> {
    said(client.append(COPY, 0, stubs::batch(OWN, 1, RECORD_BYTES, None), &fenced(token)).await).map(drop)
}

async fn read(client: &Client, topic: &str, from: ReadFrom) -> Result<Vec<Chunk>, String> {
    let options = SubscriptionOptions { from, ..SubscriptionOptions::default() };
    let (mut reader, mut chunks) = (said(Subscription::open(client, topic, options).await)?, Vec::new());
    while let Some(chunk) = reader.next().await {
        chunks.push(said(chunk)?);
    }
    Ok(chunks)
}

async fn crash_one(cluster: &mut Cluster) {
    cluster.pause(200..1_500).await;
    let node = cluster.rng.gen_range(NODES);
    cluster.crash(node);
    cluster.pause(1..1_000).await;
    cluster.start(node);
}
