//! A view while its topic grows, is trimmed and is replaced.

use super::{in_time, scripted};
use crate::support::{wait_until, Scratch};
use balsa::batch::Record;
use balsa::client::views::{Fold, Newest, View, ViewError, ViewOptions};
use bytes::Bytes;
use std::future::ready;

const TOPIC: &str = r#"ListTopics: topics=[{name=t id=first partitions=[{}]}]
    DescribeTopic: name=t partitions=[{} {partition=1}]
    Tail: tail=4
    Read: - ; hang
    Read offset=0: batches=[{batch="0@1: a=1 b=1 b= a=2" timestamp_ms=20}] ; hang"#;

/// Joins the values of a key. The text is its definition.
struct Joined(&'static str);

impl Fold for Joined {
    fn name(&self) -> &str {
        "joined"
    }

    fn definition(&self) -> String {
        self.0.to_owned()
    }

    fn key(&self, record: &Record) -> Option<Bytes> {
        record.key.clone()
    }

    fn value(&self, before: Option<&[u8]>, record: &Record) -> Option<Bytes> {
        Some([before.unwrap_or(self.0.as_bytes()), record.value.as_ref()?].concat().into())
    }
}

fn entries(view: &View) -> Vec<String> {
    let mut all = Vec::new();
    let each = |key: Bytes, entry: balsa::client::views::Entry| {
        all.push(format!("{}={}", key.escape_ascii(), entry.value.escape_ascii()));
        true
    };
    view.list(b"", each).unwrap();
    all
}

#[tokio::test]
async fn a_fold_takes_every_record_of_a_new_partition_and_a_deleted_entry_begins_anew() {
    let (dir, (server, client)) = (Scratch::new("view-grows"), scripted(TOPIC).await);
    let view = View::open(&client, "t", Joined(">"), ViewOptions::new(&dir.0)).await.unwrap();
    in_time(view.reach_end()).await.unwrap();
    let mut changes = view.list(b"b", |_, _| true).unwrap();
    server.on(r#"ListTopics: topics=[{name=t id=first partitions=[{} {partition=1}]}]
        Tail partition=1: tail=2
        Read partition=1 offset=0: batches=[{batch="0@1: a=3 b=3" timestamp_ms=10}] ; hang"#);
    in_time(view.reach_end()).await.unwrap();
    assert_eq!((entries(&view), view.standing().entries), (vec!["a=>123".into(), "b=>3".into()], 2));
    let changed: Vec<Bytes> = in_time(changes.next()).await.unwrap().into_iter().map(|(key, _)| key).collect();
    assert_eq!(changed, ["b"]);
    let mut listed = 0;
    let only_one = |_, _| {
        listed += 1;
        false
    };
    view.list(b"", only_one).unwrap();
    assert_eq!(listed, 1);

    server.on("ListTopics: topics=[{name=t id=second partitions=[{}]}]");
    assert!(matches!(view.reach_end().await, Err(ViewError::Replaced(_))));
}

#[tokio::test]
async fn another_definition_is_built_beside_the_old_one_and_then_takes_its_place() {
    let (dir, (_, client)) = (Scratch::new("view-defined"), scripted(TOPIC).await);
    let databases = || std::fs::read_dir(dir.0.join("t/joined")).unwrap().count() - 1; // beside the lock
    for (definition, beside) in [(">", 0), ("<", 1)] {
        let view = View::open(&client, "t", Joined(definition), ViewOptions::new(&dir.0)).await.unwrap();
        assert_eq!(databases(), 1 + beside);
        in_time(view.reach_end()).await.unwrap();
        assert_eq!((entries(&view), databases()), (vec![format!("a={definition}12")], 1));
        view.close().await;
    }
}

#[tokio::test]
async fn a_view_that_a_trim_overtakes_stops_and_says_where() {
    let (dir, (server, client)) = (Scratch::new("view-overtaken"), scripted(TOPIC).await);
    // A node that is behind does not know the partition at first.
    server.on("DescribeTopic: name=t | name=t partitions=[{}]");
    server.on(r#"Read: batches=[{batch="0@1: a=1 a=2"}] ; refuse OFFSET_TRIMMED"#);
    let view = View::open(&client, "t", Newest, ViewOptions::new(&dir.0)).await.unwrap();
    let failure = in_time(view.reach_end()).await.unwrap_err().to_string();
    assert_eq!(failure, "partition 0 of t was trimmed while the view was reading at offset 2: rebuild the view");
    assert_eq!(entries(&view), ["a=2"], "of two records of one time the later counts");
}

#[tokio::test]
async fn the_newest_record_counts_by_the_logs_time_whichever_partition_is_read_first() {
    let (dir, (server, client)) = (Scratch::new("view-newest"), scripted(TOPIC).await);
    let view = View::open(&client, "t", Newest, ViewOptions::new(&dir.0)).await.unwrap();
    in_time(view.reach_end()).await.unwrap();
    server.on(r#"ListTopics: topics=[{name=t id=first partitions=[{} {partition=1}]}]
        Tail partition=1: tail=3
        Read partition=1 offset=0: batches=[{batch="0@1: a=3 b=3 c=3" timestamp_ms=19}] ; hang"#);
    in_time(view.reach_end()).await.unwrap();
    assert_eq!(entries(&view), ["a=2", "c=3"]);
}

#[tokio::test]
async fn a_view_that_is_opened_again_reads_each_added_partition_once_also_one_that_was_empty() {
    let (dir, (server, client)) = (Scratch::new("view-sparse"), scripted(TOPIC).await);
    let open = async || View::open(&client, "t", Joined(">"), ViewOptions::new(&dir.0)).await.unwrap();
    let view = open().await;
    in_time(view.reach_end()).await.unwrap();
    server.on(r#"ListTopics: topics=[{name=t id=first partitions=[{} {partition=1} {partition=2}]}]
        DescribeTopic: name=t partitions=[{} {partition=1} {partition=2}]
        Tail partition=1: -
        Read partition=1: - ; hang
        Tail partition=2: tail=1
        Read partition=2 offset=0: batches=[{batch="0@1: c=1"}] ; hang"#);
    in_time(view.reach_end()).await.unwrap();
    view.close().await;

    server.on("Tail partition=1: tail=1\nRead partition=1 offset=0: batches=[{batch=\"0@1: b=1\"}] ; hang");
    let view = open().await;
    in_time(view.reach_end()).await.unwrap();
    assert_eq!(entries(&view), ["a=>12", "b=>1", "c=>1"]);
}

#[tokio::test]
async fn a_view_whose_reader_fails_goes_on_behind_its_last_record_and_one_that_stopped_has_no_changes() {
    let (dir, (server, client)) = (Scratch::new("view-stops"), scripted(TOPIC).await);
    server.on(r#"Read offset=0: batches=[{batch="0@1: a=1 a=2"}] ; break
        Read offset=2: batches=[{batch="2@1: a=3"}] ; refuse PERMISSION_DENIED"#);
    let view = View::open(&client, "t", Joined(">"), ViewOptions::new(&dir.0)).await.unwrap();
    let Err(ViewError::Stopped(why)) = in_time(view.reach_end()).await else { panic!("it goes on") };
    assert!(matches!(&*why, ViewError::Client(error) if error.is_denied()), "{why}");
    assert_eq!((entries(&view), view.standing().partitions[0].1.next.0), (vec!["a=>123".into()], 3));
    assert_eq!(in_time(view.list(b"", |_, _| true).unwrap().next()).await, None);
}

#[tokio::test]
async fn a_view_is_built_anew_on_request_or_behind_a_trim_and_only_then_is_the_old_one_kept() {
    let (dir, (server, client)) = (Scratch::new("view-anew"), scripted(TOPIC).await);
    server.on("Read offset=5: batches=[{batch=\"5@1: a=5\"}] ; hang");
    let trimmed = "partition 0 was trimmed to offset 5; the view had only read up to 4";
    for (tail, anew, why, value, databases) in [
        ("tail=4", false, None, "2", "1"),
        ("tail=4", false, None, "2", "1"),
        ("tail=4", true, None, "2", "2"),
        ("start=5 tail=6", false, Some(trimmed), "5", "2.kept 3"),
    ] {
        server.on(&format!("Tail: {tail}"));
        let mut options = ViewOptions::new(&dir.0);
        options.anew |= anew;
        let view = View::open(&client, "t", Newest, options).await.unwrap();
        in_time(view.reach_end()).await.unwrap();
        assert_eq!((view.built_anew(), view.get(b"a").unwrap().unwrap().value), (why, value.into()));
        view.close().await;
        let names = std::fs::read_dir(dir.0.join("t/newest")).unwrap().map(|entry| entry.unwrap().file_name());
        let mut numbers = Vec::from_iter(names.filter_map(|name| Some(name.to_str()?.split_once('-')?.1.to_owned())));
        numbers.sort();
        assert_eq!(numbers.join(" "), databases);
    }
    assert!(server.asked("stale=true").is_empty());
}

#[tokio::test]
async fn a_view_of_a_topic_that_is_not_listed_is_refused_in_the_servers_words() {
    let (dir, (_, client)) =
        (Scratch::new("view-unknown"), scripted(&format!("{TOPIC}\nDescribeTopic: refuse UNKNOWN_TOPIC")).await);
    let opened = View::open(&client, "u", Newest, ViewOptions::new(&dir.0)).await;
    assert!(
        matches!(opened, Err(ViewError::Client(error)) if error.reason() == Some(balsa::client::Reason::UnknownTopic))
    );
}

#[tokio::test]
async fn a_view_backs_off_while_it_asks_for_a_partition_that_its_server_does_not_know() {
    let (dir, (server, client)) = (Scratch::new("view-pauses"), scripted(TOPIC).await);
    server.on("DescribeTopic: name=t | name=t | name=t | name=t | name=t partitions=[{}]");
    let began = std::time::Instant::now();
    let view = View::open(&client, "t", Newest, ViewOptions::new(&dir.0)).await.unwrap();
    in_time(view.reach_end()).await.unwrap();
    assert!(began.elapsed().as_millis() >= 50 + 100 + 200, "the pauses grow");
    assert_eq!(
        server.asked("Read")[0],
        "Read topic=t offset=0 follow=true bookmark={} accepts_gaps=true accepts_large_batches=true"
    );
}

#[tokio::test]
async fn a_view_stops_only_at_a_gap_that_may_hide_the_tombstone_of_one_of_its_entries() {
    for (compacted_before, then, stops) in [
        (0, r#"batches=[{batch="4@1: b=1"}] tombstone_horizon=2"#, false),
        (0, r#"batches=[{batch="4@1: b=1"}] tombstone_horizon=3"#, true),
        (3, r#"batches=[{batch="4@1: b=1"}] tombstone_horizon=3"#, false),
        (3, r#"batches=[{batch="4@1: b=1"}] tombstone_horizon=5"#, true),
        (0, r#"batches=[{batch="2@1: b=1 c=1 d=1"}] tombstone_horizon=5"#, false),
        (0, "tombstone_horizon=0", false),
        (0, "tombstone_horizon=5", true),
    ] {
        let (dir, (server, client)) = (Scratch::new("view-gaps"), scripted(TOPIC).await);
        let first = format!(r#"batches=[{{batch="1@1: a=1"}}] next_offset=2 compacted_through={compacted_before}"#);
        server.on(&format!("Tail: tail=5\nRead offset=0: {first} ; {then} next_offset=5 compacted_through=5 ; hang"));
        let view = View::open(&client, "t", Newest, ViewOptions::new(&dir.0)).await.unwrap();
        let failure = in_time(view.reach_end()).await.err().map(|error| error.to_string());
        let missed = "t/0 was compacted past the view's offset 2, so the view may have missed deletions";
        assert_eq!(failure.as_deref(), stops.then_some(missed), "{compacted_before} {then}");
        view.close().await;
    }
}

#[tokio::test]
async fn a_view_is_rebuilt_if_tombstones_are_gone_above_both_its_offset_and_the_pass_before_its_start() {
    for (compacted_before, horizon, is_rebuilt) in [(0, 4, false), (0, 5, true), (7, 7, false), (7, 8, true)] {
        let (dir, (server, client)) = (Scratch::new("view-horizon"), scripted(TOPIC).await);
        server.on(&format!(
            r#"Read offset=0: batches=[{{batch="3@1: a=1"}}] next_offset=4 compacted_through={compacted_before} ; hang"#
        ));
        let view = View::open(&client, "t", Newest, ViewOptions::new(&dir.0)).await.unwrap();
        in_time(view.reach_end()).await.unwrap();
        view.close().await;
        server.on(&format!("Tail: tail=9 compacted_through=9 tombstone_horizon={horizon}"));
        let view = View::open(&client, "t", Newest, ViewOptions::new(&dir.0)).await.unwrap();
        assert_eq!(view.built_anew().is_some(), is_rebuilt, "{compacted_before} {horizon}");
        view.close().await;
    }
}

#[tokio::test]
async fn a_view_that_passes_the_marker_of_a_transaction_waits_for_nothing_later() {
    let (dir, (server, client)) = (Scratch::new("view-marker"), scripted(TOPIC).await);
    server.on("Read: refuse NO_LEADER");
    let view = View::open(&client, "t", Newest, ViewOptions::new(&dir.0)).await.unwrap();
    server.forget_requests();
    server.on("Tail: tail=9 stable=2 | tail=9");
    let serve = async {
        wait_until("a request for the end", || ready(server.asked("Tail").pop())).await;
        server.on(r#"Read offset=0: batches=[{batch="0@1: a=1"}] next_offset=2 ; hang"#);
    };
    tokio::join!(in_time(view.reach_end()), serve).0.unwrap();
    assert_eq!(entries(&view), ["a=1"]);
}

#[tokio::test]
async fn a_view_that_passes_a_gap_on_its_way_to_the_end_also_waits_for_the_records_that_caused_it() {
    let (dir, (server, client)) = (Scratch::new("view-overtaken"), scripted(TOPIC).await);
    server.on("Read: refuse NO_LEADER");
    let view = View::open(&client, "t", Newest, ViewOptions::new(&dir.0)).await.unwrap();
    server.forget_requests();
    server.on("Tail: tail=2 | tail=3");
    let serve = async {
        for (tails, rule) in [
            (1, r#"Read offset=0: batches=[{batch="1@1: b=1"}] next_offset=2 cleaned_up_to=2 ; break"#),
            (2, r#"Read offset=2: batches=[{batch="2@1: a=2"}] next_offset=3 ; hang"#),
        ] {
            wait_until("a request for the end", || ready((server.asked("Tail").len() >= tails).then_some(()))).await;
            server.on(rule);
        }
    };
    tokio::join!(in_time(view.reach_end()), serve).0.unwrap();
    assert_eq!(entries(&view), ["a=2", "b=1"]);
}
