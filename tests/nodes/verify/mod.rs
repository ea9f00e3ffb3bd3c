//! `balsa verify` on real clusters: what differs or is damaged on one node is found and named, and what is whole is
//! never called anything else. And `states`: what the nodes compare by themselves.

mod forge;
mod states;

use crate::support::{
    balsa_with, expect, journal_files, json_lines, noise, printed, said, wait_for, wait_until, Cluster,
};
use balsa::batch::{BatchBuilder, RecordRef};
use balsa::client::{AppendConditions, NewTopic};
use balsa::ids::Offset;
use forge::{base, base_index, Segment};
use serde_json::Value;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

const TOPIC: &str = "t";
/// The least that there may be.
const SETTINGS: &str = "segment_bytes = 4194304";
const BATCH_RECORDS: u64 = 3;

async fn append(cluster: &Cluster, batches: u64) {
    let client = cluster.client();
    for number in 0..batches {
        let mut batch = BatchBuilder::new();
        for record in 0..BATCH_RECORDS {
            let value = noise(number * BATCH_RECORDS + record, 100_000);
            batch.push(RecordRef { value: Some(&value), ..RecordRef::default() }).expect("a record that fits");
        }
        client.append(TOPIC, 0, batch.build(), &AppendConditions::default()).await.expect("acknowledged");
    }
}

/// A cluster of three with a topic whose one partition has several segments on each node.
async fn filled(name: &str) -> Cluster {
    let cluster = Cluster::start_with(name, 3, SETTINGS).await;
    let new = NewTopic { partitions: Some(1), ..NewTopic::default() };
    cluster.client().create_topic(TOPIC, &new).await.expect("the topic is created");
    append(&cluster, 60).await;
    for node in 0..3 {
        let third = wait_for("three segments", || segments(&cluster, node).into_iter().nth(2));
        let first = first_index(&third);
        // A node that starts writes all behind the base anew from its journal, and so would undo a forgery.
        let dir = &cluster.nodes[node].dir;
        wait_until("a base behind two", || async { base_index(dir, 1).await.filter(|base| *base >= first) }).await;
    }
    cluster
}

/// The segments of the topic's partition, oldest first.
fn segments(cluster: &Cluster, node: usize) -> Vec<PathBuf> {
    let group = cluster.nodes[node].dir.join("groups/1");
    let names = std::fs::read_dir(group).into_iter().flatten().map(|entry| entry.expect("a name").path());
    let mut segments: Vec<PathBuf> = names.filter(|path| path.extension().is_some_and(|end| end == "seg")).collect();
    segments.sort();
    segments
}

fn first_index(segment: &Path) -> u64 {
    segment.file_stem().and_then(|name| name.to_str()?.parse().ok()).expect("an index")
}

fn verified(cluster: &Cluster, code: i32) -> Value {
    let output = cluster.balsa(&["verify", TOPIC, "-o", "json"]);
    expect(&output, code, &[]);
    let mut lines = json_lines(&output);
    assert_eq!(lines.len(), 1, "{lines:?}");
    lines.remove(0)
}

fn findings(verified: &Value, node: usize) -> &Vec<Value> {
    verified["replicas"][node]["findings"].as_array().expect("a list")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whole_replicas_are_equal_and_one_that_is_down_is_not_compared() {
    let mut cluster = filled("verify-whole").await;
    let output = cluster.balsa(&["verify"]);
    expect(&output, 0, &["all replicas match: 2 partitions"]);
    let lines = printed(&output);
    assert!(lines.contains("t/0: equal on nodes 1, 2, 3, offsets 0 to 179"), "{lines}");
    assert!(lines.contains("the cluster metadata: equal on nodes 1, 2, 3"), "{lines}");

    cluster.client().trim(TOPIC, 0, Offset(100)).await.expect("trimmed");
    let whole = verified(&cluster, 0);
    assert_eq!((&whole["equal"], &whole["replicas"][1]["tail"]), (&true.into(), &180.into()), "{whole}");

    cluster.nodes[1].kill();
    let rest = verified(&cluster, 5);
    assert_eq!(rest["replicas"][2]["tail"], 180, "{rest}");
    let why = rest["replicas"][1]["skipped"].as_str().expect("a reason");
    assert!(why.contains("cannot reach"), "{why}");
    expect(&cluster.balsa(&["verify", "nobody"]), 3, &["there is no topic"]);
}

/// Followers lack the newest entries, leaders change, and each replica drops what is trimmed at its own time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_under_load_is_never_called_anything_but_equal() {
    let cluster = filled("verify-load").await;
    let client = cluster.client();
    let (stop, mut stopped) = tokio::sync::watch::channel(false);
    let load = async {
        let mut batches = 60;
        while !*stopped.borrow_and_update() {
            append(&cluster, 5).await;
            batches += 5;
            client.trim(TOPIC, 0, Offset((batches - 50) * BATCH_RECORDS)).await.expect("trimmed");
            let to = batches as u32 / 5 % 3 + 1;
            let _ = client.transfer_leader(TOPIC, 0, to).await; // the leader is asked to hand over to itself, too
        }
        batches
    };
    let servers = cluster.servers().join(",");
    let verifying = tokio::task::spawn_blocking(move || {
        for run in 0..10 {
            let output = balsa_with(&servers, &["verify", "-o", "json"], b"");
            let lines = json_lines(&output);
            expect(&output, 0, &["all replicas match: 2 partitions"]);
            let compared = |replica: &Value| replica["tail"].as_u64().is_some_and(|tail| tail >= 180);
            let replicas = lines[1]["replicas"].as_array().expect("a list");
            assert!(replicas.len() == 3 && replicas.iter().all(compared), "run {run}: {lines:?}");
        }
        stop.send_replace(true);
    });
    let (batches, verified) = tokio::join!(load, verifying);
    verified.expect("all runs are good");
    assert!(batches > 100, "{batches} batches: that was no load");
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_differs_on_one_node_is_named_from_its_first_offset_on_though_all_checksums_hold() {
    let mut cluster = filled("verify-differs").await;
    cluster.nodes[1].stop();
    let path = segments(&cluster, 1)[0].clone();
    let mut segment = Segment::read(&path);
    segment.alter_time(7);
    segment.write(&path);
    cluster.nodes[1].start();
    cluster.wait_until_up().await;
    let found = verified(&cluster, 7);
    assert_eq!(findings(&found, 1).len(), 1, "{found}");
    let finding = &findings(&found, 1)[0];
    assert_eq!((&finding["what"], &finding["offset"]), (&"difference".into(), &6.into()), "its batch begins there");
    assert_eq!(finding["others"], serde_json::json!([1, 3]));
    assert!(findings(&found, 0).is_empty() && findings(&found, 2).is_empty(), "{found}");

    // A record, with all that the segment says of it. Only the next segment knows that it was another.
    cluster.nodes[1].stop();
    let end = segment.offsets().end;
    segment.alter_time(7); // back again
    segment.alter_last_value(10);
    segment.write(&path);
    cluster.nodes[1].start();
    cluster.wait_until_up().await;
    let found = verified(&cluster, 7);
    let told: Vec<_> = findings(&found, 1).iter().map(|one| (one["what"].clone(), one["offset"].clone())).collect();
    assert_eq!(told, [("difference".into(), 11.into()), ("damage".into(), end.into())], "{found}");
    assert!(findings(&found, 0).is_empty() && findings(&found, 2).is_empty(), "{found}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flipped_bit_and_a_missing_file_are_named_and_what_lies_behind_them_is_compared() {
    let cluster = filled("verify-damage").await;
    let files = segments(&cluster, 2);
    let segment = Segment::read(&files[1]);
    let offset = segment.offsets().start + BATCH_RECORDS;
    // The node keeps running, because it would scrub these files after a restart, and repair them.
    let file = File::options().read(true).write(true).open(&files[1]).expect("the segment");
    let (position, mut byte) = (segment.position_of(offset) + 1_000, [0]);
    file.read_exact_at(&mut byte, position).expect("a byte");
    file.write_all_at(&[byte[0] ^ 4], position).expect("the damaged segment");
    std::fs::remove_file(&files[0]).expect("the file goes");

    let found = verified(&cluster, 7);
    let told: Vec<_> = findings(&found, 2).iter().map(|one| (one["what"].clone(), one["offset"].clone())).collect();
    assert_eq!(told, [("damage".into(), 0.into()), ("damage".into(), offset.into())], "{found}");
    let reason = findings(&found, 2)[1]["reason"].as_str().expect("a reason");
    let position = segment.position_of(offset);
    assert!(reason.contains(&format!("{} is damaged at position {position}", files[1].display())), "{reason}");
    assert_eq!((&found["replicas"][2]["tail"], &found["replicas"][2]["skipped"]), (&180.into(), &Value::Null));
    let output = cluster.balsa(&["verify", TOPIC]);
    assert!(said(&output).contains("node 3"), "{}", said(&output));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_whose_log_begins_later_than_was_agreed_is_not_equal() {
    let mut cluster = filled("verify-short").await;
    cluster.client().trim(TOPIC, 0, Offset(4)).await.expect("trimmed");
    cluster.nodes[1].stop();
    let files = segments(&cluster, 1);
    let mut second = Segment::read(&files[1]);
    second.begin_log();
    second.write(&files[1]);
    std::fs::remove_file(&files[0]).expect("the file goes");
    std::fs::remove_file(files[1].with_extension("idx")).expect("which is made anew");
    let begins = second.offsets().start;
    let lost = looked_through(&cluster, 1, 7);
    // It may have heard of the trim and not written that down.
    let start = lost[0]["start"].as_u64().expect("an offset");
    assert!(start <= 4 && lost[0]["end"] == begins && lost.len() == 2, "{lost:?}");

    cluster.nodes[1].start();
    cluster.wait_until_up().await;
    let found = verified(&cluster, 7);
    let lacking = &findings(&found, 1)[0];
    assert_eq!((&lacking["what"], &lacking["offset"], &lacking["end"]), (&"missing".into(), &4.into(), &begins.into()));
    assert!(findings(&found, 0).is_empty() && findings(&found, 2).is_empty(), "{found}");
    expect(&cluster.balsa(&["verify", TOPIC]), 7, &["node 2 lacks offsets 4 to"]);
}

/// What `balsa verify --dir` says of a node's directory.
fn looked_through(cluster: &Cluster, node: usize, code: i32) -> Vec<Value> {
    let dir = cluster.nodes[node].dir.display().to_string();
    let output = balsa_with("", &["verify", "--dir", &dir, "-o", "json"], b"");
    expect(&output, code, &[]);
    json_lines(&output)
}

fn change(file: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = std::fs::read(file).expect("the file");
    change(&mut bytes);
    std::fs::write(file, bytes).expect("the damaged file");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damage_in_a_stopped_node_s_directory_is_named_with_the_records_that_are_lost() {
    let mut cluster = filled("verify-dir").await;
    cluster.client().trim(TOPIC, 0, Offset(4)).await.expect("trimmed");
    // A node knows of the trim without its journal once its base has moved, as it does for each new segment.
    let before = segments(&cluster, 0).len();
    append(&cluster, 50).await; // more than two need, because the last ones may stay in the journal
    wait_for("two more segments", || (segments(&cluster, 0).len() >= before + 2).then_some(()));
    assert_eq!(looked_through(&cluster, 0, 4), Vec::<Value>::new(), "it runs");
    for node in &mut cluster.nodes {
        node.stop();
    }
    let whole = looked_through(&cluster, 0, 0);
    assert_eq!((&whole[0]["node"], &whole[0]["groups"], whole.len()), (&1.into(), &2.into(), 1), "{whole:?}");

    let files = segments(&cluster, 0);
    let second = Segment::read(&files[1]);
    let lost = second.offsets().start + BATCH_RECORDS;
    let position = second.position_of(lost);
    change(&files[1], |bytes| bytes[position as usize + 1_000] ^= 4);
    std::fs::remove_file(&files[0]).expect("the file goes");
    std::fs::remove_file(files[1].with_extension("idx")).expect("which is made anew");
    let found = looked_through(&cluster, 0, 7);
    let told = |line: &Value| (line["file"].clone(), line["start"].clone(), line["end"].clone());
    let name = |file: &Path| Value::from(file.display().to_string());
    let gone = (name(&files[1]), 4.into(), second.offsets().start.into());
    let rotten = (name(&files[1]), lost.into(), (lost + BATCH_RECORDS).into());
    assert_eq!((told(&found[0]), told(&found[1]), found.len()), (gone, rotten, 3), "{found:?}");
    let whose = serde_json::json!([{"group": 1, "topic": TOPIC, "partition": 0}]);
    assert_eq!((&found[1]["position"], &found[1]["groups"]), (&position.into(), &whose));

    // A record that was altered with all that its segment says of it: the next one knows better.
    let files = segments(&cluster, 1);
    let mut forged = Segment::read(&files[0]);
    forged.alter_last_value(10);
    forged.write(&files[0]);
    let found = looked_through(&cluster, 1, 7);
    assert!(found.len() == 2 && found[0]["reason"].as_str().is_some_and(|why| why.contains("hash chain")), "{found:?}");
    // Synced, and gone. What came later is in the journal, so the newest segment may have no entry yet.
    let synced = base(&cluster.nodes[1].dir, 1).await.expect("a snapshot");
    let last = files.iter().rposition(|file| first_index(file) <= synced.index.0).expect("a synced segment");
    let lost = Segment::read(&files[last]).offsets().start..synced.tail.0;
    for file in &files[last..] {
        std::fs::remove_file(file).expect("the file goes");
    }
    let mut found = looked_through(&cluster, 1, 7);
    // Later entries are reported too, if they were written in place.
    found.retain(|line| !line["reason"].as_str().is_some_and(|why| why.contains("the WAL refers to it")));
    let told = (&found[1]["start"], &found[1]["end"], found.len());
    assert_eq!(told, (&lost.start.into(), &lost.end.into(), 3), "{found:?}");

    let dir = cluster.nodes[2].dir.clone();
    change(&dir.join("IDENTITY"), |bytes| bytes[20] ^= 1);
    let (journal, end) = journal_files(&dir).remove(0);
    assert!(end > 5_000);
    change(&journal, |bytes| bytes[4_200] ^= 1);
    let found = looked_through(&cluster, 2, 7);
    let damaged: Vec<&Value> = found.iter().filter_map(|line| line.get("file")).collect();
    assert!(damaged.contains(&&name(&dir.join("IDENTITY"))) && damaged.contains(&&name(&journal)), "{found:?}");
    let empty = cluster.scratch.0.display().to_string();
    expect(&balsa_with("", &["verify", "--dir", &empty], b""), 3, &["is not a node's data directory"]);
}
