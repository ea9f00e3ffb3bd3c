//! A copy keeps the times at which the source took its records.

use super::*;
use balsa::client::AppendConditions;
use balsa::ids::TimestampMs;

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
    // An aborted record and its marker precede it.
    assert!(positions.iter().all(|it| (first - 2..=first).contains(&it.unwrap())), "{positions:?}");
}
