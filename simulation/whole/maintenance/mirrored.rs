//! Two mirrors race to copy a log with gaps, while nodes crash and a producer tries to append. Then the topic is promoted.
//! The mirrors never stop trying, as if they had been frozen.

use super::super::clients::stubs;
use super::cluster::{said, Cluster, NODES};
use super::Judged;
use crate::rule;
use balsa::batch;
use balsa::client::{AppendConditions, Client, Subscription, SubscriptionOptions};
use balsa::common::level::Level;
use balsa::common::wire::internal::copy_request::{Append, Begin, Change, Promote};
use balsa::common::wire::internal::{target_topic::Stage, CopiedBatch, TargetTopic};
use balsa::ids::{Offset, Term};
use bytes::{Bytes, BytesMut};
use madsim::time::sleep;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::time::Duration;

const TOPIC: &str = "copy";
const BATCHES: u64 = 2_000;
const RECORD_BYTES: usize = 200;

pub async fn play(cluster: &mut Cluster) -> Judged {
    cluster.found(Level::NEWEST).await?;
    cluster.make_topic(TOPIC, 1, 0).await?;
    let begin = Begin { source_cluster: "source".into(), source_topic: vec![1; 16].into(), source_start: 0 };
    let (topic, _) = advance(cluster, Stage::Copying, Change::Begin(begin)).await?;
    let (source, client, seeds) = (source_log(&mut cluster.rng), cluster.client.clone(), cluster.rng.gen::<[u64; 2]>());
    tokio::select! {
        biased;
        judged = operate(cluster, &source) => judged,
        () = mirror(&client, &topic, &source, seeds[0]) => unreachable!("it never stops"),
        () = mirror(&client, &topic, &source, seeds[1]) => unreachable!("it never stops"),
    }
}

fn source_log(rng: &mut StdRng) -> Vec<CopiedBatch> {
    let mut end = 0;
    let batches = (1..BATCHES).map(|payload| {
        let first = end + [0, 0, 3, 1 << 33][rng.gen_range(0..4)];
        let mut records = BytesMut::from(stubs::batch(payload, 2, RECORD_BYTES, None));
        batch::stamp(&mut records, Offset(first), Term::ZERO);
        end = first + 2;
        let batch = if rng.gen_bool(0.2) { Bytes::new() } else { records.freeze() };
        CopiedBatch { batch, end, epoch: 0, timestamp: 0, skips: false }
    });
    batches.collect()
}

async fn mirror(client: &Client, topic: &TargetTopic, source: &[CopiedBatch], seed: u64) {
    let (mut rng, mut end) = (StdRng::seed_from_u64(seed), 0);
    loop {
        let batches = source.iter().filter(|it| it.end > end).take(rng.gen_range(1..4)).cloned().collect();
        let append = Change::Append(Append { expected_end: end, batches, ..Append::default() });
        end = client.change_copy(topic, 0, Some(append)).await.map_or(end, |state| state.end);
        sleep(Duration::from_millis(rng.gen_range(1..200))).await;
    }
}

/// Returns the topic, and where its copy ends.
async fn advance(cluster: &Cluster, stage: Stage, change: Change) -> Judged<(TargetTopic, u64)> {
    let attempt = async || {
        let topic = TargetTopic { stage: stage.into(), ..said(cluster.client.mirror_targets().await)?.remove(0) };
        let topic = said(cluster.client.set_mirror_target(topic, Vec::new()).await)?;
        said(cluster.client.change_copy(&topic, 0, Some(change.clone())).await).map(|state| (topic, state.end))
    };
    cluster.until(rule::LIVENESS, "a mirrored topic reaches its next stage", attempt).await
}

async fn operate(cluster: &mut Cluster, source: &[CopiedBatch]) -> Judged {
    let (client, own) = (cluster.client.clone(), stubs::batch(2 * BATCHES, 1, RECORD_BYTES, None));
    let append = async || said(client.append(TOPIC, 0, own.clone(), &AppendConditions::default()).await);
    for _ in 0..cluster.rng.gen_range(1..6) {
        crash_one(cluster).await;
        if let Ok(receipt) = append().await {
            return Err((rule::MIRROR_EXACT, format!("a producer got offset {} before the promotion", receipt.offset)));
        }
    }
    let (_, end) = advance(cluster, Stage::Promoting, Change::Promote(Promote {})).await?;
    crash_one(cluster).await;
    cluster.until(rule::LIVENESS, "a promoted topic takes a record", append).await?;
    let read = async || {
        let (mut reader, mut records) =
            (said(Subscription::open(&client, TOPIC, SubscriptionOptions::default()).await)?, Vec::new());
        while let Some(chunk) = reader.next().await {
            records.extend(said(chunk)?.records());
        }
        Ok(records)
    };
    let found = cluster.until(rule::LIVENESS, "a promoted topic is read", read).await?;
    let mut expected =
        Vec::from_iter(source.iter().filter(|it| it.end <= end).flat_map(|it| batch::records(&it.batch)));
    // The producer has no session, so its retries may have appended too.
    for offset in (end..).take(found.len().saturating_sub(expected.len()).max(1)) {
        expected.extend(batch::records(&own).map(|record| batch::Record { offset: Offset(offset), ..record }));
    }
    cluster.stage.hit("maintenance.mirror-promoted");
    let wrong = expected.iter().enumerate().find(|(at, record)| found.get(*at) != Some(record));
    wrong.map_or(Ok(()), |(_, record)| {
        Err((rule::MIRROR_EXACT, format!("offset {} is wrong; the copy ends at {end}", record.offset)))
    })
}

async fn crash_one(cluster: &mut Cluster) {
    cluster.pause(200..1_500).await;
    let node = cluster.rng.gen_range(NODES);
    cluster.crash(node);
    cluster.pause(1..1_000).await;
    cluster.start(node);
}
