//! A copy keeps the times at which the source took its records.

use super::*;
use balsa::client::AppendConditions;
use balsa::common::wire::internal::copy_request::{Append, Begin, Change};
use balsa::common::wire::internal::CopiedBatch;
use balsa::ids::{Offset, Term, TimestampMs};

/// The records' own timestamps are absent or misleading. Markers and aborted records lie between them.
async fn fill(cluster: &Cluster) {
    done(cluster, "topic create t --compact");
    for (step, timestamp) in [0, 4_000_000_000_000, 1, 0, 77, 5].into_iter().enumerate() {
        let mut batch = BatchBuilder::new();
        for key in [format!("kept {step}"), "replaced".into()] {
            let (key, timestamp) = (Some(key.as_bytes()), TimestampMs(timestamp));
            batch.push(RecordRef { key, value: Some(b"v"), headers: &[], timestamp }).unwrap();
        }
        cluster.client().append("t", 0, batch.build(), &AppendConditions::default()).await.unwrap();
        transact(cluster, false).await;
    }
}

/// What `read --from` selects around each of these times.
fn selections(cluster: &Cluster, topic: &str, times: &[u64]) -> Vec<Vec<[Value; 2]>> {
    let select = |time: u64| {
        let read = json_lines(&run(cluster, &format!("read {topic} --from @{time} -o json")));
        let kept = read.iter().filter(|it| it["key"] != "replaced");
        Vec::from_iter(kept.map(|it| [it["key"].clone(), it["timestamp"].clone()]))
    };
    times.iter().flat_map(|time| [select(*time), select(time + 1)]).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_time_selects_the_same_records_in_a_mirror_in_a_restored_topic_and_in_a_copy_of_a_copy() {
    let pair = Pair::start("append-times", 1).await;
    let backups = pair.target.scratch.0.join("backups").display().to_string();
    fill(&pair.source).await;
    let mut times = Vec::from_iter(records(&pair.source, "t").iter().map(|it| it[5].as_u64().unwrap()));
    times.dedup();
    let expected = selections(&pair.source, "t", &times);
    assert!(times.len() > 1 && expected[0].len() == 6 && expected.last().unwrap().is_empty(), "{expected:?}");

    pair.mirror("run --once", 0, &[]);
    assert_eq!(selections(&pair.target, "t", &times), expected);
    pair.mirror("promote --drill", 0, &[]);
    done(&pair.target, "topic compact t");
    assert_eq!(records(&pair.target, "t").len(), 7);
    assert_eq!(selections(&pair.target, "t", &times), expected);

    done(&pair.target, &format!("backup {backups}"));
    for (name, option) in [("kept", " --keep-offsets"), ("renumbered", "")] {
        done(&pair.target, &format!("restore {backups} --topic t --as {name}{option}"));
        assert_eq!(selections(&pair.target, name, &times), expected, "{name}");
    }

    let last = *times.last().unwrap();
    done(&pair.target, "append t --key later v");
    let later = selections(&pair.target, "t", &[last]).remove(1);
    assert!(later.len() == 1 && later[0][0] == "later", "{later:?}");
    let reset = |cluster| done(cluster, &format!("consumers reset g t --to @{last}"));
    let _ = [&pair.source, &pair.target].map(reset);
    let positions = [committed(&pair.source, "g", "t").await, committed(&pair.target, "g", "t").await];
    let first = records(&pair.source, "t").iter().find(|it| it[5] == last).unwrap()[0].as_u64().unwrap();
    // A replaced record, an aborted one and its marker precede it.
    assert!(positions.iter().all(|it| (first - 3..=first).contains(&it.unwrap())), "{positions:?}");
}

/// As from Kafka, whose timestamps stand in, or after a mirror of 0.6.0, which sent no times.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_append_times_of_a_copy_never_fall() {
    let cluster = Cluster::start("falling-times", 1).await;
    let (client, stage) = (cluster.client(), Stage::Copying.into());
    let topic = TargetTopic { name: "t".into(), partitions: 1, stage, ..TargetTopic::default() };
    let topic = client.set_mirror_target(topic, Vec::new()).await.unwrap();
    let begin = Begin { source_cluster: "east".into(), source_topic: vec![1; 16].into(), source_start: 0 };
    client.change_copy(&topic, 0, Some(Change::Begin(begin))).await.unwrap();
    let mut end = 0;
    for times in [&[Some(1_000), Some(500)][..], &[Some(600), Some(2_000)], &[None, Some(3_000)], &[Some(4_000)]] {
        let (expected_end, mut batches) = (end, Vec::new());
        for time in times {
            let mut builder = BatchBuilder::new();
            builder.push(RecordRef { value: Some(b"v"), ..RecordRef::default() }).unwrap();
            let mut batch =
                bytes::BytesMut::from(balsa::batch::with_append_time(&builder.build(), time.map(TimestampMs)));
            balsa::batch::stamp(&mut batch, Offset(end), Term::ZERO);
            end += 1;
            batches.push(CopiedBatch { batch: batch.freeze(), end, ..CopiedBatch::default() });
        }
        // A gap and its marker follow.
        end += 1_000;
        batches.push(CopiedBatch { end, ..CopiedBatch::default() });
        let append = Append { expected_end, batches, ..Append::default() };
        assert_eq!(client.change_copy(&topic, 0, Some(Change::Append(append))).await.unwrap().end, end);
    }
    let times = Vec::from_iter(records(&cluster, "t").iter().map(|it| it[5].as_u64().unwrap()));
    assert_eq!(times[..4], [1_000, 1_000, 1_000, 2_000]);
    assert!(times.len() == 7 && times.is_sorted() && times[4] > 4_000, "{times:?}");
    assert_eq!(client.offset_for_time("t", 0, TimestampMs(1_001)).await.unwrap(), Offset(1_003));
}
