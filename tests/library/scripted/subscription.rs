//! Where a subscription begins, goes on and ends.

use super::{client_of, in_time, patient, scripted};
use crate::stand_in::StandIn;
use balsa::client::{Client, ClientError, ClientOptions, Outcome, ReadFrom, Subscription, SubscriptionOptions};
use balsa::ids::{Offset, TimestampMs};
use std::time::Duration;

const TOPIC: &str = "DescribeTopic: name=t partitions=[{}]\nTail: tail=2";

/// The values to the end, and each failure by its reason.
async fn read(client: &Client, options: SubscriptionOptions) -> Vec<String> {
    let (mut subscription, mut seen) = (Subscription::open(client, "t", options).await.unwrap(), Vec::new());
    while let Some(chunk) = in_time(subscription.next()).await {
        match chunk {
            Ok(chunk) => seen.extend(chunk.records().map(|it| it.value.unwrap_or_default().escape_ascii().to_string())),
            Err(error) => {
                assert_eq!(error.outcome(), Outcome::DidNotHappen, "a read changes nothing");
                seen.push(error.reason().map_or("failure".to_owned(), |reason| format!("{reason:?}")));
            }
        }
    }
    seen
}

fn following(count: u64) -> SubscriptionOptions {
    SubscriptionOptions { follow: true, count_max: Some(count), ..SubscriptionOptions::default() }
}

#[tokio::test]
async fn a_follower_goes_on_behind_its_last_record_whether_a_stream_ends_breaks_or_is_silent() {
    let (server, client) = scripted(&format!(
        r#"{TOPIC}
        Tail: tail=2 | tail=100
        Read offset=2: break | batches=[{{batch="0@1: x x a"}}]
        Read offset=3: batches=[{{batch="0@1: x x a"}} {{batch="3@1: b"}}] ; hang
        Read offset=4: refuse NO_LEADER | batches=[{{batch="4@1: c x"}}]"#
    ))
    .await;
    let options = SubscriptionOptions { from: ReadFrom::Latest, silence: Duration::from_millis(100), ..following(3) };
    assert_eq!(read(&client, options).await, ["a", "b", "c"]);
    assert_eq!(
        server.asked("Read").pop().unwrap(),
        "Read topic=t offset=4 follow=true count_max=1 bookmark={offset=4} accepts_gaps=true accepts_large_batches=true"
    );
}

#[tokio::test]
async fn a_count_holds_for_all_partitions_together_and_a_failure_for_its_own() {
    let (server, client) = scripted(
        r#"DescribeTopic: name=t partitions=[{} {partition=1}]
        Tail: tail=2
        Read: batches=[{batch="0@1: a b"}]"#,
    )
    .await;
    assert_eq!(read(&client, SubscriptionOptions { count_max: Some(3), ..Default::default() }).await, ["a", "b", "a"]);
    server.on("Read partition=1: refuse CORRUPTION outcome=MAY_HAVE_HAPPENED");
    let mut seen = read(&client, SubscriptionOptions::default()).await;
    seen.sort();
    assert_eq!(seen, ["Corruption", "a", "b"]);
}

#[tokio::test]
async fn only_a_follower_outlasts_the_timeout() {
    let server = StandIn::start(&format!("{TOPIC}\nRead: refuse NO_LEADER")).await;
    // Opening it has the same short time, so that is tried until it succeeds.
    let client = client_of(&[&server], ClientOptions { timeout: Duration::from_millis(100), ..patient() });
    let first = async |follow| loop {
        let options = SubscriptionOptions { from: ReadFrom::Offset(Offset(0)), follow, ..Default::default() };
        if let Ok(mut subscription) = Subscription::open(&client, "t", options).await {
            return subscription.next().await.expect("a word");
        }
    };
    assert!(in_time(first(false)).await.is_err());
    server.on(&format!("Read: {}batches=[{{batch=\"0@1: a\"}}]", "refuse NO_LEADER | ".repeat(8)));
    assert!(in_time(first(true)).await.is_ok());
}

#[tokio::test]
async fn a_reader_is_sent_on_to_the_leader_and_begins_at_the_tail_only_once() {
    let leader = StandIn::start(r#"Read offset=2: batches=[{batch="2@1: a"}] | refuse OFFSET_TRIMMED"#).await;
    let (_, client) = scripted(&format!("{TOPIC}\nRead: refuse NO_LEADER leader={{address={}}}", leader.address)).await;
    let latest = || SubscriptionOptions { from: ReadFrom::Latest, ..following(1) };
    assert_eq!(read(&client, latest()).await, ["a"]);
    assert_eq!(read(&client, latest()).await, ["OffsetTrimmed"]);
    assert_eq!(leader.asked("Read").len(), 2);
}

#[tokio::test]
async fn a_time_that_was_trimmed_before_the_first_answer_is_looked_up_again_and_an_offset_is_not() {
    let (_, client) = scripted(&format!(
        r#"{TOPIC}
        OffsetForTime time_ms=70: offset=1 | offset=4
        Read offset=1: refuse OFFSET_TRIMMED | batches=[{{batch="1@1: never"}}]
        Read offset=2: refuse OFFSET_TRIMMED | batches=[{{batch="2@1: never"}}]
        Read offset=4: batches=[{{batch="4@1: a"}}]"#
    ))
    .await;
    let from = |from| SubscriptionOptions { from, ..SubscriptionOptions::default() };
    assert_eq!(read(&client, from(ReadFrom::Time(TimestampMs(70)))).await, ["a"]);
    assert_eq!(read(&client, from(ReadFrom::Offset(Offset(2)))).await, ["OffsetTrimmed"]);
}

#[tokio::test]
async fn a_subscription_reads_the_partitions_that_it_names_and_says_whether_more_is_at_hand() {
    let (server, client) = scripted(
        r#"DescribeTopic: name=t partitions=[{} {partition=1}]
        Tail: tail=2
        Read: batches=[{batch="0@1: a" timestamp_ms=70} {batch="1@1: b"}] ; hang"#,
    )
    .await;
    let of = |partitions| SubscriptionOptions { partitions: Some(partitions), ..SubscriptionOptions::default() };
    let beyond = Subscription::open(&client, "t", of(vec![0, 2])).await;
    assert!(matches!(beyond, Err(ClientError::NoSuchPartition { partition: 2, count: 2, .. })));
    let mut subscription = Subscription::open(&client, "t", of(vec![1])).await.unwrap();
    let chunk = in_time(subscription.next()).await.unwrap().unwrap();
    assert_eq!((chunk.partition, chunk.timestamp, subscription.has_ready()), (1, TimestampMs(70), true));
    subscription.next().await;
    assert!(!subscription.has_ready());
    assert!(server
        .asked("Read")
        .iter()
        .all(|it| it == "Read topic=t partition=1 offset=0 bookmark={} accepts_gaps=true accepts_large_batches=true"));
}

#[tokio::test]
async fn a_stale_subscription_asks_no_majority_for_its_start_nor_for_its_records() {
    for (from, offset) in [(ReadFrom::Earliest, 3), (ReadFrom::Latest, 9)] {
        for (stale, flag) in [(false, ""), (true, " stale=true")] {
            let (server, client) = scripted(&format!("{TOPIC}\nTail: start=3 tail=9\nRead: -")).await;
            assert!(read(&client, SubscriptionOptions { from, stale, ..Default::default() }).await.is_empty());
            let expected = [
                format!("Tail topic=t{flag}"),
                format!("Read topic=t offset={offset}{flag} bookmark={{offset={offset}}} accepts_gaps=true accepts_large_batches=true"),
            ];
            assert_eq!(server.asked("topic=t"), expected);
        }
    }
}

#[tokio::test]
async fn a_start_that_is_trimmed_again_and_again_is_given_up_and_so_is_what_is_no_stream_of_records() {
    let (server, client) = scripted(&format!("{TOPIC}\nRead: refuse OFFSET_TRIMMED")).await;
    assert_eq!(read(&client, following(1)).await, ["OffsetTrimmed"]);
    assert_eq!(server.asked("Read").len(), 9);
    server.on("Read: batches=[{timestamp_ms=1}]");
    assert_eq!(read(&client, following(1)).await, ["failure"]);
}

#[tokio::test]
async fn answers_that_were_read_ahead_are_at_hand_and_name_the_leader_for_later_calls() {
    let leader = StandIn::start("Tail: tail=7").await;
    let named = format!("leader={{node=2 term=9 address={}}}", leader.address);
    let (_, client) = scripted(&format!("{TOPIC}\nRead: {named} batches=[{{batch=\"0@1: a\"}}] ; hang")).await;
    let subscription = Subscription::open(&client, "t", following(2)).await.unwrap();
    crate::support::wait_until("the first answer", || async { subscription.has_ready().then_some(()) }).await;
    assert_eq!(client.tail("t", 0, false).await.unwrap().tail, Offset(7));
}

#[tokio::test]
async fn a_reader_and_a_watch_of_the_catalog_leave_a_server_that_fails_them() {
    for failure in ["refuse NO_LEADER", "- ; break"] {
        let failing = StandIn::start(&format!("{TOPIC}\nRead: {failure}\nWatchCatalog: {failure}")).await;
        let well = StandIn::start("Read: batches=[{batch=\"0@1: a\"}]\nWatchCatalog: revision=6 synced=true").await;
        let client = || client_of(&[&failing, &well], patient());
        assert_eq!(read(&client(), following(1)).await, ["a"]);
        assert_eq!(in_time(client().watch_catalog(balsa::ids::Revision::ZERO).next()).await.unwrap().0 .0, 6);
    }
}

#[tokio::test]
async fn a_reader_ends_at_its_count() {
    let (server, client) = scripted(&format!(
        r#"{TOPIC}
        Read: batches=[{{batch="0@5: a b"}}] ; batches=[{{batch="2@5: c"}} {{batch="3@5: x"}}] ; break"#
    ))
    .await;
    assert_eq!(read(&client, following(3)).await, ["a", "b", "c"]);
    assert_eq!(
        server.asked("Read"),
        ["Read topic=t offset=0 follow=true count_max=3 bookmark={} accepts_gaps=true accepts_large_batches=true"]
    );
}

#[tokio::test]
async fn a_reader_resumes_with_its_bookmark_and_fails_if_the_log_has_another_history() {
    let (server, client) = scripted(&format!(
        r#"{TOPIC}
        Read offset=0: bookmark={{history=7}} batches=[{{batch="0@5: a b" hash=9}}] ; break
        Read offset=2: refuse OFFSET_PAST_TAIL"#
    ))
    .await;
    assert_eq!(read(&client, following(3)).await, ["a", "b", "OffsetPastTail"]);
    assert_eq!(server.asked("Read offset=2 history=7 hash=9").len(), 1);
}

#[tokio::test]
async fn records_give_a_reader_its_whole_time_again() {
    let server = StandIn::start(&format!(
        r#"{TOPIC}
        Read offset=0: batches=[{{batch="0@1: a"}}] ; hang
        Read offset=1: refuse NO_LEADER"#
    ))
    .await;
    let (timeout, silence) = (Duration::from_millis(100), Duration::from_millis(150));
    let client = client_of(&[&server], ClientOptions { timeout, ..patient() });
    let options = SubscriptionOptions { from: ReadFrom::Offset(Offset(0)), silence, ..Default::default() };
    // A busy machine may miss these short times before the first record; then the story is told again.
    let story = async || {
        let began = std::time::Instant::now();
        let mut subscription = Subscription::open(&client, "t", options.clone()).await.ok()?;
        subscription.next().await?.ok()?;
        subscription.next().await?.err().map(|_| began.elapsed())
    };
    let took = in_time(async {
        loop {
            if let Some(took) = story().await {
                return took;
            }
        }
    });
    assert!(took.await >= silence + timeout);
}

#[tokio::test]
async fn a_batch_that_comes_again_gives_no_chunk_and_one_that_overlaps_gives_only_what_is_new() {
    let batches = ["0@1: a b", "0@1: a b", "2@1: c", "0@1: a", "1@1: b c d e"].map(|it| format!("{{batch={it:?}}}"));
    let (_, client) = scripted(&format!("{TOPIC}\nRead: batches=[{}]", batches.join(" "))).await;
    let mut subscription = Subscription::open(&client, "t", SubscriptionOptions::default()).await.unwrap();
    for expected in [Some((0, 2)), Some((2, 1)), Some((3, 2)), None] {
        let chunk = in_time(subscription.next()).await.transpose().unwrap();
        assert_eq!(chunk.map(|chunk| (chunk.first.0, chunk.count)), expected);
    }
}

#[tokio::test]
async fn a_subscription_ends_at_its_count_though_another_partition_has_more() {
    let (_, client) =
        scripted("DescribeTopic: partitions=[{} {partition=1}]\nTail: -\nRead: batches=[{batch=\"0@1: a b\"}]").await;
    let mut subscription = Subscription::open(&client, "t", following(2)).await.unwrap();
    assert_eq!(in_time(subscription.next()).await.unwrap().unwrap().count, 2);
    assert!(in_time(subscription.next()).await.is_none());
}

#[tokio::test]
async fn only_a_trim_has_the_start_looked_up_again() {
    let (server, client) = scripted(&format!("{TOPIC}\nRead: refuse NO_LEADER | refuse CORRUPTION")).await;
    assert_eq!(read(&client, following(1)).await, ["Corruption"]);
    assert_eq!(["Tail", "Read"].map(|call| server.asked(call).len()), [1, 2]);
}

#[tokio::test]
async fn a_reader_passes_the_gaps_that_the_server_declares_and_counts_only_records() {
    let (_, client) = scripted(&format!(
        r#"{TOPIC}
        Read offset=0 count_max=4: batches=[{{batch="2@1: a"}} {{batch="5@1: b c"}}] next_offset=7 ; next_offset=20 ; break
        Read offset=20 count_max=1: batches=[{{batch="30@1: d x"}}] next_offset=40 ; hang"#
    ))
    .await;
    let (mut subscription, mut seen) = (Subscription::open(&client, "t", following(4)).await.unwrap(), Vec::new());
    while let Some(chunk) = in_time(subscription.next()).await.transpose().unwrap() {
        seen.push(chunk.first.0..chunk.first.0 + chunk.count);
    }
    assert_eq!(seen, [2..3, 5..7, 30..31]);
    assert_eq!(subscription.bookmark(0).unwrap().offset(), Offset(31));
}

#[tokio::test]
async fn a_gap_that_the_server_does_not_declare_is_a_failure() {
    for (next_offset, expected) in [(0, "failure"), (2, "failure"), (3, "a")] {
        let rules = format!("{TOPIC}\nRead: batches=[{{batch=\"2@1: a\"}}] next_offset={next_offset}");
        assert_eq!(read(&scripted(&rules).await.1, SubscriptionOptions::default()).await, [expected]);
    }
}
