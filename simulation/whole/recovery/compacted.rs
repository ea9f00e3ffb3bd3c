//! The compacted topic in a disaster. Passes run while it strikes, but nobody appends, so the raw history afterwards is
//! a prefix of the old one.

use super::super::bank::raw::Part;
use super::super::clients::stubs;
use super::super::compacted::operator::{self, Settings};
use super::super::compacted::table::Reading;
use super::super::compacted::{batches, readers, writers, TOPIC};
use super::ledger::Record;
use super::outcome::Promise;
use super::restored::trimmed;
use super::scene::{ask, said, Scene};
use super::Judged;
use crate::rule;
use balsa::common::wire;
use balsa::ids::GroupId;
use bytes::Bytes;
use std::ops::Range;
use std::time::Duration;

const READ_PATIENCE: Duration = Duration::from_secs(5);

/// What a data-loss report says of the topic.
#[derive(Clone, Default, Debug)]
pub struct Reported {
    pub tail: u64,
    pub lacking: Range<u64>,
}

/// Gives the passes of the disaster something to remove.
pub async fn prepare(scene: &Scene) -> Judged {
    for _ in 0..if scene.shared.compacted.is_some() { 6 } else { 0 } {
        append(scene).await?;
    }
    Ok(())
}

/// Appends a batch exactly once.
async fn append(scene: &Scene) -> Judged<Bytes> {
    let batch = batches::draw(&scene.shared, &mut scene.rng.borrow_mut(), true);
    let before = offsets(scene).await?.end;
    let attempt = async || {
        let request = wire::AppendRequest { expected_offset: Some(before), ..writers::request(&batch) };
        let Err(why) = ask(stubs::log(scene.any()).append(request)).await else { return Ok(()) };
        (said(scene.client.tail(TOPIC, 0, false).await)?.tail.0 > before).then_some(()).ok_or(why)
    };
    scene.until("the compacted topic takes an append", attempt).await?;
    Ok(batch)
}

async fn offsets(scene: &Scene) -> Judged<Range<u64>> {
    let tail = scene.until("the compacted topic has a tail", async || said(scene.client.tail(TOPIC, 0, false).await));
    tail.await.map(|tail| tail.start.0..tail.tail.0)
}

/// Every node serves the table of the surviving history, also after another append and another pass.
pub async fn judge(scene: &Scene, promise: &Promise) -> Judged {
    let Some(log) = &scene.shared.compacted else { return Ok(()) };
    // A backup may have any earlier settings.
    let configure = async || ask(stubs::topics(scene.any()).alter_topic(Settings::ON_REQUEST.alteration())).await;
    scene.until("the topic is compacted again", configure).await?;
    let (group, Range { start, end: tail }) = (GroupId(log.group), offsets(scene).await?);
    let old = promise.ledger.of(group);
    let reported = promise.compacted.clone().unwrap_or(Reported { tail: old.len() as u64, lacking: 0..0 });
    let may_expire = promise.compacted.is_some() && scene.shared.options.compacted_retention_ms.is_some();
    let start_max = if may_expire { tail } else { trimmed(&scene.shared, group).max(reported.lacking.end) };
    if tail < reported.tail || tail > old.len() as u64 || start > start_max {
        let what = format!("{TOPIC} has offsets {start}..{tail} of {}; the plan named {reported:?}", old.len());
        return Err((rule::LOSS_NAMED, what));
    }
    let mut raw = old[..tail as usize].to_vec();
    read_everywhere(scene, &raw, start..tail, &reported, false).await?;

    for (offset, record) in (tail..).zip(batches::records(&append(scene).await?)) {
        raw.push(Record {
            offset,
            payload: 0,
            content: record.into(),
            part: Part::Plain,
            index: 0,
            term: 0,
            time_ms: 0,
        });
    }
    scene.until("a pass is requested", async || operator::request_pass(scene.any()).await).await?;
    read_everywhere(scene, &raw, start..tail, &reported, true).await?;
    scene.shared.stage.hit(if reported.lacking.is_empty() { "disaster.table-kept" } else { "disaster.pieces-lost" });
    Ok(())
}

/// Terms and log times are known only for the `old` offsets.
async fn read_everywhere(
    scene: &Scene,
    raw: &[Record],
    old: Range<u64>,
    reported: &Reported,
    is_clean: bool,
) -> Judged {
    for machine in scene.nodes.values().copied() {
        let read = async || {
            let mut reading = Reading::default();
            let request = wire::ReadRequest { stale: scene.chance(0.5), ..readers::from_start() };
            let ended = readers::stream(machine, request, READ_PATIENCE, &mut reading).await;
            reading.lost = reported.lacking.clone();
            for new in reading.records.iter_mut().filter(|seen| seen.offset >= old.end) {
                (new.term, new.time_ms) = (None, None);
            }
            if let Err(what) = reading.check(raw, old.start) {
                return Ok(Err((rule::TABLE_KEPT, format!("machine {machine} {what}; the plan named {reported:?}"))));
            }
            said(ended)?;
            if reading.next.max(old.start) < raw.len() as u64 {
                return Err(format!("it ends at {} of {}", reading.next, raw.len()));
            }
            reading.check_compacted(if is_clean { raw } else { &[] }, old.start).map(Ok)
        };
        scene.until(&format!("machine {machine} serves the table"), read).await??;
    }
    Ok(())
}
