//! Streams of records: where they begin, what their ids say, and what a trim or a lost majority does to them.

use super::*;
use balsa_batch::{BatchBuilder, RecordRef};
use balsa_common::ids::Offset;
use balsa_group::driver::ReadOutcome;
use balsa_server::stub::serving::{large, small};
use balsa_server::stub::{at_once, settle};
use balsa_storage::segments::SegmentsError;

const LINES: &str = "*/*";
const EVENTS: &str = "text/event-stream";

/// Nothing is read yet when it returns.
async fn open(stub: &ServingNode, accepted: &str, query: &str) -> Response<Body> {
    serving(stub).ask(Proof::Plain, &format!("GET /topics/t/records?{query}"), &[("accept", accepted)]).await
}

/// Each record as `partition/offset`, each failure by its status, each id without its mark, and the names of events.
async fn brief(answer: Response<Body>) -> String {
    let (_, text) = whole(answer).await;
    let word = |line: &str| match line.split_once(": ").filter(|_| !line.starts_with('{')).unwrap_or(("data", line)) {
        ("id", id) => Some(format!("#{}", id.split_once('~')?.0)),
        ("event", name) => Some(name.to_owned()),
        ("data", json) => match serde_json::from_str::<Value>(json).ok()? {
            record if record["offset"].is_u64() => Some(format!("{}/{}", record["partition"], record["offset"])),
            other => other.get("status").or(other.get("records")).map(Value::to_string),
        },
        _ => None,
    };
    text.lines().filter_map(word).collect::<Vec<_>>().join(" ")
}

/// Each partition has batches of these seconds and so many records.
async fn topic_of(partitions: &[&[(u64, usize)]]) -> (ServingNode, Vec<GroupId>) {
    let stub = ServingNode::among(1).await;
    let groups = stub.topic("t", partitions.len() as u32, 1);
    for (group, batches) in groups.iter().zip(partitions) {
        batches.iter().for_each(|(second, records)| stub.append_at(*group, second * 1_000, small(*records)));
    }
    (stub, groups)
}

#[tokio::test]
async fn records_are_picked_by_the_logs_time_and_then_by_partition_also_within_a_batch() {
    let (stub, groups) = topic_of(&[&[(10, 2), (40, 2)], &[(20, 1), (40, 1)], &[], &[(5, 2), (30, 1)]]).await;
    stub.trim(groups[3], 1);
    for (query, expected) in [
        ("first=1", "3/1"),
        ("first=2", "0/0 3/1"),
        ("first=6", "0/0 0/1 0/2 1/0 3/1 3/2"),
        ("first=0", ""),
        ("last=0", ""),
        ("until=1,0,0,2", "0/0 3/1"),
        ("until=earliest", ""),
        ("partition=1-3&from=1,0,2", "1/1 3/2"),
        ("partition=3&from=0&skip", "3/1 3/2"),
        ("last=1", "1/1"),
        ("last=2", "0/3 1/1"),
        ("last=5", "0/2 0/3 1/0 1/1 3/2"),
        ("last=99", "0/0 0/1 0/2 0/3 1/0 1/1 3/1 3/2"),
        ("from=@20&until=@40", "1/0 3/2"),
        ("from=@40&until=@20", ""),
        ("from=@11&first=2", "1/0 3/2"),
        ("until=@40&last=1", "3/2"),
        ("partition=0&from=3&until=99", "0/3"),
        ("partition=3&until=0", ""),
        ("partition=3&from=0", "410"),
        ("partition=3&from=3", ""),
        ("partition=3&from=4", "410"),
    ] {
        assert_eq!(brief(open(&stub, LINES, query).await).await, expected, "{query}");
    }
}

#[tokio::test]
async fn a_search_that_meets_a_trim_is_worth_another_try_and_one_that_meets_damage_is_not() {
    let damage = ReadOutcome::Failed(SegmentsError::Removed { file: "segment".into() });
    for (fault, status) in [(ReadOutcome::Trimmed { start: Offset(1) }, 503), (damage, 500)] {
        let (stub, groups) = topic_of(&[&[(1, 2)]]).await;
        stub.driver().group(groups[0]).records.faults.push_back(fault);
        assert_eq!(open(&stub, LINES, "first=1").await.status(), status);
    }
}

#[tokio::test]
async fn a_stream_waits_for_a_replica_that_has_not_come_as_far_as_it_and_goes_back_for_none() {
    let (stub, groups) = topic_of(&[&[(1, 3)]]).await;
    let answer = open(&stub, EVENTS, "follow=false&from=2").await;
    let before = stub.metrics.reads.requests.get();
    stub.host(groups[0], balsa_state::catalog::TopicKind::Records);
    let catch_up = async {
        let begun = tokio::time::Instant::now();
        settle().await;
        let tries = u128::from(stub.metrics.reads.requests.get() - before);
        assert!(tries <= 1 + begun.elapsed().as_millis() / 100, "it pauses between its {tries} tries");
        stub.append(groups[0], small(4));
    };
    assert_eq!(tokio::join!(brief(answer), catch_up).0, "#2 start 1 #3 0/2 #3 end");
}

#[tokio::test]
async fn an_id_names_the_offsets_behind_what_was_sent_or_not_wanted() {
    let (stub, _) = topic_of(&[&[(1, 2)], &[(1, 1)]]).await;
    for (query, expected) in [
        ("", "#0,0 start 3 #1,0 0/0 #2,0 0/1 #2,1 1/0 #2,1 end"),
        ("key=k", "#0,0 start 3 #2,1 #2,1 end"),
        ("from=1~74747475", "#1,0 start 2 #2,0 0/1 #2,1 1/0 #2,1 end"),
        ("from=1,1~74747475", "410"),
        ("from=1,1,0~74747476", "400"),
    ] {
        assert_eq!(brief(open(&stub, EVENTS, &format!("follow=false&{query}")).await).await, expected, "{query}");
    }
    for (accepted, kind) in [(EVENTS, EVENTS), (LINES, "application/x-ndjson")] {
        assert_eq!(open(&stub, accepted, "").await.headers()["content-type"], kind);
    }
}

#[tokio::test]
async fn each_event_has_an_id_up_to_64_partitions() {
    for (partitions, ids) in [(64, 5), (65, 3)] {
        let stub = ServingNode::among(1).await;
        stub.append(stub.topic("t", partitions, 1)[0], small(3));
        assert_eq!(brief(open(&stub, EVENTS, "follow=false").await).await.matches('#').count(), ids);
    }
}

#[tokio::test]
async fn a_trim_before_the_first_record_fails_only_a_stream_that_named_its_offset_and_does_not_skip() {
    for (query, expected) in [
        ("from=earliest", [true, false, false]),
        ("from=@1", [true, false, false]),
        ("from=0", [false, false, true]),
        ("from=0&skip", [true, true, false]),
    ] {
        let (stub, groups) = topic_of(&[&[(1, 3)]]).await;
        let answer = open(&stub, EVENTS, &format!("follow=false&{query}")).await;
        stub.trim(groups[0], 2);
        let told = brief(answer).await;
        assert!(told.starts_with("#0 start 3") && !told.contains("0/1"), "{told}");
        assert_eq!(["#3 0/2", "skipped 2", "failure 410"].map(|part| told.contains(part)), expected, "{query}: {told}");
    }
}

#[tokio::test]
async fn a_stream_asks_a_majority_only_where_it_needs_the_tail() {
    let (stub, groups) = topic_of(&[&[(1, 1)]]).await;
    stub.set_majority(groups[0], false);
    for (query, status) in [
        ("", 503),
        ("follow&last=1", 503),
        ("follow&from=latest", 503),
        ("stale&from=2", 503),
        ("stale&last=1", 200),
        ("follow", 200),
        ("follow&from=1", 200),
    ] {
        assert_eq!(open(&stub, LINES, query).await.status(), status, "{query}");
    }
    stub.set_majority(groups[0], true);
    for (query, expected) in [("stale", "0/0"), ("stale&from=2", "0/2"), ("from=2", "0/2 0/3")] {
        stub.append_elsewhere(groups[0], small(1));
        assert_eq!(brief(open(&stub, LINES, query).await).await, expected, "{query}");
    }
}

#[tokio::test]
async fn a_key_finds_its_own_records_alone_and_each_has_the_logs_time() {
    let (stub, groups) = topic_of(&[&[]]).await;
    let mut batch = BatchBuilder::new();
    for key in [None, Some(&b"a b"[..]), Some(b"a+b"), Some(b""), Some(b"a bc")] {
        batch.push(RecordRef { key, value: Some(b"v"), timestamp: TimestampMs(5), ..RecordRef::default() }).unwrap();
    }
    stub.append_at(groups[0], 700, batch.build());
    assert_eq!(brief(open(&stub, LINES, "").await).await, "0/0 0/1 0/2 0/3 0/4");
    for (query, offset, key) in
        [("key=a+b", 1, "a b"), ("&key=a%20b&", 1, "a b"), ("key=a%2Bb", 2, "a+b"), ("key=", 3, "")]
    {
        let line = format!(
            r#"{{"topic":"t","partition":0,"offset":{offset},"timestamp":700,"create_time":5,"key":"{key}","value":"v"}}"#
        );
        assert_eq!(whole(open(&stub, LINES, query).await).await, (200, line + "\n"));
    }
}

#[tokio::test]
async fn a_request_that_makes_no_sense_is_told_what_would() {
    let (stub, _) = topic_of(&[&[(1, 2)], &[]]).await;
    for (query, status, why) in [
        (
            "form=1",
            400,
            "unknown parameter form; the parameters are from, until, first, last, partition, key, contains, where, decode, follow, skip, stale and warnings",
        ),
        ("first=x", 400, "first must be a number"),
        ("stale=1", 400, "stale must be true or false"),
        ("last=1001", 400, "specify either first or last, with a number up to 1000"),
        ("where=a&where=b", 400, "where is given twice"),
        ("first=1&follow", 400, "follow cannot be combined with until or first"),
        ("until=soon", 400, "until must be earliest, latest, an offset for each partition, or a time: "),
        ("from=1", 400, "each of the 2 partitions of t, but got 1; or select one partition"),
        ("until=1,0,0", 400, "each of the 2 partitions of t, but got 3"),
        ("from=3,0", 410, "t/0 ends at offset 2; offset 3 does not exist"),
        ("partition=0-4000000000", 404, "4000000000"),
    ] {
        let answer = open(&stub, LINES, query).await;
        assert_eq!(answer.headers()["content-type"], "application/json");
        assert!(!answer.headers().contains_key("www-authenticate"));
        let (code, text) = whole(answer).await;
        assert!(code == status && text.contains(why), "{query}: {code} {text}");
    }
}

#[tokio::test]
async fn a_large_batch_goes_out_in_chunks_of_128_kibibytes() {
    let (stub, groups) = topic_of(&[&[]]).await;
    stub.append(groups[0], large(7, 50_000));
    let (mut body, mut records) = (open(&stub, LINES, "").await.into_body(), Vec::new());
    while let Some(frame) = body.frame().await {
        records.push(frame.unwrap().data_ref().unwrap().len() / 50_000);
    }
    assert_eq!(records, [3, 3, 1]);
}

#[tokio::test]
async fn a_stream_that_fails_has_no_end() {
    let (stub, groups) = topic_of(&[&[(1, 3)]]).await;
    let answer = open(&stub, EVENTS, "follow=false&from=0").await;
    stub.trim(groups[0], 2);
    assert_eq!(brief(answer).await, "#0 start 3 failure 410");
}

#[tokio::test]
async fn a_long_id_is_a_line_of_the_last_event_of_its_chunk_and_a_stream_with_an_end_never_pauses() {
    let stub = ServingNode::among(1).await;
    stub.append(stub.topic("t", 65, 1)[0], small(2));
    let (_, text) = at_once(whole(open(&stub, EVENTS, "follow=false").await)).await;
    let id = text.lines().rfind(|line| line.starts_with("id: ")).unwrap();
    assert!(id.starts_with(&format!("id: 2{}~747474b5", ",0".repeat(64))));
    assert!(text.ends_with(&format!("\"value\"}}\n{id}\n\n{id}\nevent: end\ndata: {{}}\n\n")), "{text}");
}

#[tokio::test]
async fn a_search_goes_on_to_other_partitions_until_it_has_enough() {
    let (stub, _) = topic_of(&[&[(10, 1)], &[(20, 1)], &[(30, 1)]]).await;
    for (query, expected) in [("first=2", "0/0 1/0"), ("last=2", "1/0 2/0")] {
        assert_eq!(brief(open(&stub, LINES, query).await).await, expected);
    }
}
