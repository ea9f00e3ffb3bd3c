//! Streams that stay open: what they say meanwhile, and what ends them.

use super::*;
use balsa_common::ids::{Offset, Term};
use balsa_group::driver::ReadOutcome;
use balsa_listener::stub::link;
use balsa_server::service::consumers::PartitionOffset;
use balsa_server::stub::callers::right;
use balsa_server::stub::serving::{large, once_answered, small};
use balsa_server::stub::{at_once, settle, ME};
use balsa_state::catalog::RecoveryCommand;
use balsa_storage::segments::SegmentsError;
use tokio::time::Instant;

/// A stream of events.
struct Events {
    body: Body,
    text: String,
}

impl Events {
    async fn open(http: &Http, proof: Proof, path: &str) -> Events {
        let answer = http.ask(proof, &format!("GET {path}"), &[("accept", "text/event-stream")]).await;
        assert_eq!(answer.status(), 200);
        Events { body: answer.into_body(), text: String::new() }
    }

    /// The lines of the next event, whatever they are. `None` at the end.
    async fn lines(&mut self) -> Option<String> {
        while !self.text.contains("\n\n") {
            let frame = tokio::time::timeout(Duration::from_secs(60), self.body.frame()).await.expect("it goes on")?;
            self.text += std::str::from_utf8(frame.unwrap().data_ref().unwrap()).unwrap();
        }
        Some(self.text.drain(..self.text.find("\n\n")? + 2).collect())
    }

    /// The data of the next event with this name, among the next few. A record has no name.
    async fn next(&mut self, name: &str) -> Value {
        for _ in 0..20 {
            let lines = self.lines().await.unwrap_or_else(|| panic!("it ends before {name:?}"));
            let field = |field| lines.lines().find_map(|line| line.strip_prefix(field));
            if let Some(data) = field("data: ").filter(|_| field("event: ").unwrap_or_default() == name) {
                return serde_json::from_str(data).unwrap();
            }
        }
        panic!("no {name:?} comes")
    }
}

/// A stream that has brought the one record of `t`.
async fn following(stub: &ServingNode) -> (Events, GroupId) {
    let group = stub.topic("t", 1, 1)[0];
    stub.append(group, small(1));
    let mut events = Events::open(&serving(stub), Proof::Plain, "/topics/t/records").await;
    assert_eq!(events.next("").await["offset"], 0);
    (events, group)
}

#[tokio::test]
async fn silent_events_have_heartbeats_and_lines_have_nothing_but_records_and_no_proxy_holds_either_back() {
    let stub = ServingNode::among(1).await;
    let (group, mut http) = (stub.topic("t", 1, 1)[0], serving(&stub));
    assert_eq!(std::mem::take(&mut Arc::get_mut(&mut http.0).unwrap().heartbeat), Duration::from_secs(15));
    let lines = http.ask(Proof::Plain, "GET /topics/t/records?follow", &[]).await;
    assert_eq!([&lines.headers()["cache-control"], &lines.headers()["x-accel-buffering"]], ["no-store", "no"]);
    let mut events = Events::open(&http, Proof::Plain, "/topics/t/records").await;
    assert_eq!(events.lines().await.unwrap(), "retry: 1000\n\n");
    events.next("start").await;
    for _ in 0..3 {
        assert_eq!(events.lines().await.unwrap(), ":\n\n");
    }
    stub.append(group, small(1));
    assert!(lines.into_body().frame().await.unwrap().unwrap().data_ref().unwrap().starts_with(b"{"));
}

#[test]
fn a_browser_is_told_to_come_again_only_after_an_error_that_passes() {
    use tonic::Code::{DataLoss, DeadlineExceeded, Internal, NotFound, OutOfRange, ResourceExhausted, Unavailable};
    let status = |code| streams::Format::Events.refusal(&tonic::Status::new(code, "")).status().as_u16();
    let codes = [Unavailable, DeadlineExceeded, ResourceExhausted, NotFound, OutOfRange, DataLoss, Internal];
    assert_eq!(codes.map(status), [200, 200, 200, 404, 410, 500, 500]);
}

#[tokio::test]
async fn a_stream_ends_when_its_partition_is_recovered_or_its_topic_is_made_again_and_its_ids_count_no_more() {
    for (is_recovered, why) in [(true, "t/0 was recovered"), (false, "t was deleted and recreated")] {
        let stub = ServingNode::among(1).await;
        let (mut events, group) = following(&stub).await;
        let again = format!("/topics/t/records?from=1~{:08x}", 0x7474_7474 + group.0);
        assert_eq!(serving(&stub).get(&again).await.0, 200);
        let new = stub.catalog().next_group();
        if is_recovered {
            let (term, given_up, account) = (Term(1), Vec::new(), "".into());
            let replace = RecoveryCommand::Replace { group, source: None, node: ME, term, given_up, account };
            stub.agree(GroupId::CATALOG, &replace.encode());
        } else {
            stub.change(CatalogCommand::DeleteTopic { name: "t".into() });
            stub.create_topic("t", 1);
        }
        stub.host(new, balsa_state::catalog::TopicKind::Records);
        stub.append(new, small(3));
        stub.driver().drop_replica(group);
        let ended = events.lines().await.unwrap();
        assert!(ended.starts_with("event: failure") && ended.contains(why) && ended.contains("410"), "{ended}");
        assert_eq!((events.lines().await, serving(&stub).get(&again).await.0), (None, 410));
    }
}

#[tokio::test]
async fn a_stream_outlasts_a_replica_that_is_away_and_ends_at_damage() {
    let stub = ServingNode::among(1).await;
    let (mut events, group) = following(&stub).await;
    let mut away = stub.driver().groups.remove(&group).unwrap();
    let (asked, was_asked) = tokio::sync::oneshot::channel();
    let mut asked = Some(asked);
    stub.driver().script = Some(Box::new(move |request| {
        asked.take().map(|asked| asked.send(()));
        Some(request)
    }));
    away.agree(&balsa_state::partition::PartitionCommand::Produce { batch: small(1) }.encode());
    away.catch_up();
    was_asked.await.unwrap();
    stub.driver().groups.insert(group, away);
    assert_eq!(events.next("").await["offset"], 1);

    let damage = ReadOutcome::Failed(SegmentsError::Removed { file: "segment".into() });
    stub.driver().group(group).records.faults.push_back(damage);
    stub.append(group, small(1));
    assert_eq!(events.next("failure").await["status"], 500);
}

#[tokio::test]
async fn a_trim_that_overtakes_a_stream_behind_its_first_record_is_told_though_it_began_with_the_earliest() {
    let stub = ServingNode::among(1).await;
    let (mut events, group) = following(&stub).await;
    stub.append(group, small(2));
    stub.trim(group, 2);
    stub.set_majority(group, false);
    assert_eq!(events.next("failure").await["error"], "t/0 starts at offset 2; 1 was trimmed");
}

#[tokio::test]
async fn a_stream_that_skips_sends_all_that_was_there_and_later_the_newest_hundred() {
    let stub = ServingNode::among(1).await;
    let group = stub.topic("t", 1, 1)[0];
    stub.append(group, small(150));
    let mut events = Events::open(&serving(&stub), Proof::Plain, "/topics/t/records?skip").await;
    for offset in 0..150 {
        assert_eq!(events.next("").await["offset"], offset);
    }
    stub.append(group, small(130));
    for offset in 180..280 {
        assert_eq!(events.next("").await["offset"], offset);
    }
    assert_eq!(events.next("skipped").await["records"], 30);
}

#[tokio::test]
async fn a_partition_that_is_added_is_followed_from_its_first_record_unless_the_stream_has_an_end() {
    let stub = ServingNode::among(1).await;
    stub.append(stub.topic("t", 1, 1)[0], small(1));
    let (http, added) = (serving(&stub), stub.catalog().next_group());
    let mut follows = Events::open(&http, Proof::Plain, "/topics/t/records?from=latest").await;
    let mut ends = Events::open(&http, Proof::Plain, "/topics/t/records?follow=false").await;
    add_partitions(&stub, 2);
    stub.host(added, balsa_state::catalog::TopicKind::Records);
    stub.append(added, small(2));
    let first = follows.next("").await;
    assert_eq!([&first["partition"], &first["offset"]], [1, 0]);
    ends.next("").await;
    assert!(ends.lines().await.unwrap().starts_with("id: 1~"));
}

#[tokio::test]
async fn a_partition_on_another_node_is_asked_for_a_majority_only_where_the_stream_needs_one() {
    let (stub, other) = (ServingNode::among(2).await, ServingNode::among(2).await);
    let [group, _] = [&stub, &other].map(|node| node.topic("t", 1, 2)[0]);
    stub.give_away(group, 2);
    let (_ports, http) = (link(&stub, 2, &other).await, serving(&stub));
    [5_000, 9_000].into_iter().for_each(|time| other.append_at(group, time, small(2)));
    other.trim(group, 1);
    let records = async |query: &str| {
        let (status, text) = http.get(&format!("/topics/t/records?{query}")).await;
        let lines = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        (status == 200).then(|| Vec::from_iter(lines.map(|line| line["offset"].as_u64().unwrap())))
    };
    assert_eq!(once_answered(async || records("from=@6").await).await, [2, 3]);
    other.set_majority(group, false);
    assert_eq!(once_answered(async || records("stale").await).await, [1, 2, 3]);
    assert_eq!(records("").await, None);
    let mut events = Events::open(&http, Proof::Plain, "/topics/t/records?from=4").await;
    events.next("start").await;
    other.append(group, small(1));
    assert_eq!(events.next("").await["offset"], 4);
}

#[tokio::test]
async fn the_overview_brings_the_records_of_its_topic_and_rates_from_its_second_look_on() {
    let stub = ServingNode::among(1).await;
    let group = stub.topic("t", 1, 1)[0];
    stub.append(group, small(3));
    stub.set_figures(vec![(group, 3)]);
    let mut events = Events::open(&serving(&stub), Proof::Plain, "/overview?topic=t&last=1").await;
    assert_eq!(events.next("").await["offset"], 2);
    let mut events = Events::open(&serving(&stub), Proof::Plain, "/overview").await;
    assert_eq!(events.next("cluster").await["topics"][0]["records_second"], Value::Null);
    once_answered(async || events.next("cluster").await["topics"][0]["records_second"].as_f64()).await;
}

#[tokio::test]
async fn the_overview_goes_on_for_a_user_who_may_not_read_its_topic_and_ends_with_its_node() {
    let stub = ServingNode::among(1).await;
    stub.topic("t", 1, 1);
    stub.allow_ann(&[(Operation::Describe, Kind::Topic, "t")]);
    let mut events = Events::open(&serving(&stub), Proof::Client("ann".into()), "/overview?topic=t").await;
    assert_eq!(events.next("unread").await["status"], 403);
    assert_eq!(events.next("cluster").await["user"], "ann");
    stub.stop();
    assert_eq!(events.next("failure").await["status"], 503);
}

#[tokio::test]
async fn the_overview_ends_when_rights_are_switched_on_and_its_caller_has_no_name() {
    let stub = ServingNode::among(1).await;
    let mut events = Events::open(&serving(&stub), Proof::Anonymous, "/overview").await;
    events.next("cluster").await;
    stub.allow_ann(&[]);
    assert_eq!(events.next("failure").await["status"], 401);
}

fn add_partitions(stub: &ServingNode, partitions: u32) {
    stub.change(CatalogCommand::AlterTopic { name: "t".into(), partitions: Some(partitions), batch_bytes_max: None });
}

#[tokio::test]
async fn a_topic_that_outgrows_what_events_cover_ends_only_the_streams_of_all_its_partitions() {
    let stub = ServingNode::among(1).await;
    let (group, http) = (stub.topic("t", 1, 1)[0], serving(&stub));
    let mut of_all = Events::open(&http, Proof::Plain, "/topics/t/records").await;
    let mut of_one = Events::open(&http, Proof::Plain, "/topics/t/records?partition=0").await;
    add_partitions(&stub, 4_097);
    assert_eq!(of_all.next("failure").await["status"], 400);
    of_one.next("start").await;
    stub.append(group, small(1));
    assert!(of_one.lines().await.unwrap().starts_with("id: 1~"));
}

#[tokio::test]
async fn a_partition_that_is_added_and_trimmed_before_it_was_read_is_told() {
    let stub = ServingNode::among(1).await;
    stub.topic("t", 1, 1);
    let (mut events, added) =
        (Events::open(&serving(&stub), Proof::Plain, "/topics/t/records").await, stub.catalog().next_group());
    add_partitions(&stub, 2);
    stub.host(added, balsa_state::catalog::TopicKind::Records);
    stub.append(added, small(2));
    stub.trim(added, 1);
    assert_eq!(events.next("failure").await["error"], "t/1 starts at offset 1; 0 was trimmed");
}

#[tokio::test]
async fn a_stream_that_skips_divides_its_hundred_records_among_twenty_partitions_at_a_time() {
    let stub = ServingNode::among(1).await;
    let groups = stub.topic("t", 25, 1);
    let mut events = Events::open(&serving(&stub), Proof::Plain, "/topics/t/records?skip").await;
    for group in groups {
        stub.append(group, small(30));
        stub.set_majority(group, false);
    }
    let begun = Instant::now();
    for (partitions, each) in [(20, 5), (5, 20)] {
        for offset in (0..partitions).flat_map(|_| 30 - each..30) {
            assert_eq!(events.next("").await["offset"], offset);
        }
        assert_eq!(events.next("skipped").await["records"], partitions * (30 - each));
    }
    assert!(begun.elapsed() >= Duration::from_millis(200), "it pauses between the two");
}

#[tokio::test]
async fn a_stream_that_skips_sends_a_burst_of_a_hundred_records_whole_however_it_is_spread() {
    let stub = ServingNode::among(1).await;
    let groups = stub.topic("t", 3, 1);
    let mut events = Events::open(&serving(&stub), Proof::Plain, "/topics/t/records?skip").await;
    for (group, records) in groups.into_iter().zip([90, 5, 5]) {
        stub.append(group, small(records));
    }
    let mut counts = [0; 3];
    for _ in 0..100 {
        counts[events.next("").await["partition"].as_u64().unwrap() as usize] += 1;
    }
    assert_eq!(counts, [90, 5, 5]);
}

#[tokio::test]
async fn a_stream_says_how_far_it_came_through_records_that_nobody_wants() {
    let stub = ServingNode::among(1).await;
    let group = stub.topic("t", 1, 1)[0];
    let mut events = Events::open(&serving(&stub), Proof::Plain, "/topics/t/records?key=k").await;
    events.next("start").await;
    for tail in [2, 4] {
        stub.append(group, small(2));
        let lines = events.lines().await.unwrap();
        assert!(lines.starts_with(&format!("id: {tail}~74747475")) && lines.trim_end().lines().count() == 1, "{lines}");
    }
}

#[tokio::test]
async fn a_silent_stream_ends_with_its_right() {
    let stub = ServingNode::among(1).await;
    stub.topic("t", 1, 1);
    stub.allow_ann(&[(Operation::Read, Kind::Topic, "t"), (Operation::Describe, Kind::Topic, "t")]);
    let mut events = Events::open(&serving(&stub), Proof::Client("ann".into()), "/topics/t/records").await;
    events.next("start").await;
    stub.change_rights([AccessChange::Revoke(right("ann", Operation::Read, Kind::Topic, "t"))]).await;
    assert_eq!(at_once(events.next("failure")).await["status"], 403);
}

#[tokio::test]
async fn a_stream_that_waits_asks_for_nothing_and_goes_with_its_reader() {
    let stub = ServingNode::among(1).await;
    let (events, group) = following(&stub).await;
    settle().await;
    assert_eq!(stub.metrics.reads.requests.get(), 1);
    drop(events);
    stub.append(group, small(1));
    settle().await;
    assert_eq!(stub.metrics.reads.requests.get(), 1);
}

#[tokio::test]
async fn the_overview_describes_its_group_and_makes_no_topic_for_one_that_is_not_there() {
    let stub = ServingNode::among(1).await;
    stub.set_figures(vec![(stub.topic("t", 1, 1)[0], 9)]);
    let group = async |name: &str| {
        let mut events = Events::open(&serving(&stub), Proof::Plain, &format!("/overview?group={name}")).await;
        events.next("cluster").await["group"].take()
    };
    assert_eq!((group("g").await, stub.proposed(GroupId::CATALOG)), (Value::Null, vec![]));
    stub.coordinate();
    let at = PartitionOffset { topic: "t".into(), partition: 0, offset: Some(Offset(4)), epoch: 0, text: "".into() };
    stub.service.consumer_groups().commit_offsets("g", None, vec![at]).await.unwrap();
    let described = once_answered(async || Some(group("g").await).filter(Value::is_object)).await;
    assert_eq!((&described["state"], &described["positions"][0]["offset"]), (&json!("Empty"), &json!(4)));
}

#[tokio::test]
async fn another_node_waits_for_eight_partitions_of_a_stream_and_more_are_asked_in_turn() {
    // A wait ends with the record, which is then read again.
    for (partitions, reads_of_a_record) in [(8, 2), (9, 1)] {
        let (stub, other) = (ServingNode::among(2).await, ServingNode::among(2).await);
        let [groups, _] = [&stub, &other].map(|node| node.topic("t", partitions, 2));
        groups.iter().for_each(|group| stub.give_away(*group, 2));
        other.set_majority(groups[7], false);
        let (_ports, http) = (link(&stub, 2, &other).await, serving(&stub));
        let mut events = Events::open(&http, Proof::Plain, "/topics/t/records").await;
        once_answered(async || {
            let before = other.metrics.reads.records.get();
            other.append_at(groups[7], 700, small(1));
            let record = events.next("").await;
            assert_eq!([&record["partition"], &record["timestamp"]], [7, 700]);
            (other.metrics.reads.records.get() - before == reads_of_a_record).then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn a_stream_that_has_waited_for_long_still_finds_a_new_partition() {
    let stub = ServingNode::among(1).await;
    let ((mut events, _), added) = (following(&stub).await, stub.catalog().next_group());
    settle().await;
    add_partitions(&stub, 2);
    stub.host(added, balsa_state::catalog::TopicKind::Records);
    stub.append(added, small(1));
    assert!(events.lines().await.unwrap().starts_with("id: 1,1~"));
}

#[tokio::test]
async fn a_stream_whose_first_records_are_trimmed_gives_an_id_to_come_again_with() {
    let stub = ServingNode::among(1).await;
    let group = stub.topic("t", 1, 1)[0];
    stub.append(group, small(3));
    let mut events = Events::open(&serving(&stub), Proof::Plain, "/topics/t/records").await;
    stub.trim(group, 3);
    events.next("start").await;
    assert_eq!(events.lines().await.unwrap(), "id: 3~74747475\n\n");
}

#[tokio::test]
async fn records_go_out_at_once_but_for_events_with_long_ids() {
    for (partitions, accepted, pauses) in
        [(64, "text/event-stream", false), (65, "*/*", false), (65, "text/event-stream", true)]
    {
        let stub = ServingNode::among(1).await;
        let (group, http) = (stub.topic("t", partitions, 1)[0], serving(&stub));
        let mut body =
            http.ask(Proof::Plain, "GET /topics/t/records?follow", &[("accept", accepted)]).await.into_body();
        let begun = Instant::now();
        for _ in 0..2 {
            stub.append(group, small(1));
            let record = async {
                while !body.frame().await.unwrap().unwrap().data_ref().unwrap().windows(6).any(|it| it == b"offset") {}
            };
            match pauses {
                true => record.await,
                false => at_once(record).await,
            }
        }
        assert!(!pauses || begun.elapsed() >= Duration::from_millis(100));
    }
}

#[tokio::test(start_paused = true)]
async fn the_overview_looks_once_a_second_and_its_rates_forget_what_is_older_than_a_few() {
    let stub = ServingNode::among(1).await;
    let (group, begun) = (stub.topic("t", 1, 1)[0], Instant::now());
    stub.set_figures(vec![(group, 3)]);
    let mut events = Events::open(&serving(&stub), Proof::Plain, "/overview").await;
    events.next("cluster").await;
    stub.set_figures(vec![(group, 9)]);
    for looks in 0.. {
        let rate = events.next("cluster").await["topics"][0]["records_second"].as_f64();
        assert!(looks < 8 && begun.elapsed() >= Duration::from_millis(333 + 1_000 * looks), "{looks}");
        if rate == Some(0.0) {
            break;
        }
    }
}

#[tokio::test]
async fn a_page_that_reads_nothing_holds_up_no_other() {
    let stub = ServingNode::among(1).await;
    let http = serving(&stub);
    let _slow = Events::open(&http, Proof::Plain, "/overview").await;
    settle().await;
    let mut events = Events::open(&http, Proof::Plain, "/overview").await;
    assert_eq!(at_once(events.next("cluster")).await["node"], 1);
}

#[tokio::test]
async fn a_quiet_partition_does_not_slow_down_the_backlog_of_another() {
    let stub = ServingNode::among(1).await;
    let group = stub.topic("t", 2, 1)[0];
    (0..2).for_each(|_| stub.append(group, large(1, 70_000)));
    let mut events = Events::open(&serving(&stub), Proof::Plain, "/topics/t/records").await;
    for offset in 0..2 {
        assert_eq!(at_once(events.next("")).await["offset"], offset);
    }
}

#[tokio::test]
async fn a_stream_that_does_not_skip_brings_all_of_a_burst() {
    let stub = ServingNode::among(1).await;
    let (mut events, group) = following(&stub).await;
    stub.append(group, small(130));
    for offset in 1..=130 {
        assert_eq!(events.next("").await["offset"], offset);
    }
}

#[tokio::test]
async fn a_stream_that_waits_at_the_former_replica_of_a_recovered_partition_ends_too() {
    let stub = ServingNode::among(1).await;
    let (mut events, group) = following(&stub).await;
    settle().await;
    let (term, given_up, account) = (Term(1), Vec::new(), "".into());
    let replace = RecoveryCommand::Replace { group, source: None, node: ME, term, given_up, account };
    stub.agree(GroupId::CATALOG, &replace.encode());
    assert_eq!(events.next("failure").await["status"], 410);
}
