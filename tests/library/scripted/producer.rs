//! A producer's batches, sessions, memory and leaders.

use super::{client_of, in_time, patient, scripted};
use crate::stand_in::StandIn;
use crate::support::{wait_until, TIMEOUT};
use balsa::batch::RecordRef;
use balsa::client::{
    ClientError, Deliveries, Outcome, Outgoing, Producer, ProducerOptions, Reason, Receipt, SessionChoice,
};
use balsa::ids::{Digest, Offset, Term, TimestampMs};
use futures::FutureExt;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

const WELL: &str = "DescribeTopic: name=t partitions=[{}]
    OpenSession: producer_id=7 window_batches=8
    CloseSession: -
    AppendStream: receipt={hash=$HASH}";

/// Batches leave when they are full or flushed, and only then.
fn unhurried() -> ProducerOptions {
    ProducerOptions { linger: 2 * TIMEOUT, timeout: 4 * TIMEOUT, ..ProducerOptions::default() }
}

/// A producer of a server that is well but for these rules.
async fn producing(rules: &str, options: ProducerOptions) -> (StandIn, Producer, Deliveries) {
    let (server, client) = scripted(&format!("{WELL}\n{rules}")).await;
    let (producer, deliveries) = Producer::open(&client, "t", options).await.unwrap();
    (server, producer, deliveries)
}

async fn send(producer: &Producer, value: &str) -> Result<(), ClientError> {
    let record = RecordRef { value: Some(value.as_bytes()), ..RecordRef::default() };
    producer.send(Outgoing { partition: None, record }).await
}

async fn send_and_flush(producer: &Producer, values: &str) -> Result<(), ClientError> {
    for value in values.split(' ') {
        send(producer, value).await?;
    }
    in_time(producer.flush()).await
}

/// The batches that a server was sent, each once.
fn batches(server: &StandIn) -> Vec<String> {
    let all = server.asked("AppendStream").into_iter().map(|it| it.split('"').nth(1).expect("a batch").to_owned());
    all.collect::<BTreeSet<_>>().into_iter().collect()
}

#[tokio::test]
async fn records_without_a_key_fill_a_batch_and_then_go_to_the_next_partition() {
    let three = "DescribeTopic: name=t partitions=[{} {partition=1} {partition=2}]";
    let (server, producer, _) = producing(three, ProducerOptions { batch_records: 2, ..unhurried() }).await;
    for values in ["a b c", "d"] {
        send_and_flush(&producer, values).await.unwrap();
    }
    assert_eq!(batches(&server), ["7/0/0: a b", "7/0/0: c", "7/0/0: d"], "each is the first of its partition");
}

#[tokio::test]
async fn a_record_with_a_key_goes_where_kafka_would_put_it() {
    let (server, producer, _) =
        producing(&format!("DescribeTopic: partitions=[{}]", "{} ".repeat(10)), unhurried()).await;
    // Kafka's hashes of these keys, without their highest bit, end in 0, 6 and 7.
    for key in ["21", "foobar", "abc"] {
        let record = RecordRef { key: Some(key.as_bytes()), ..RecordRef::default() };
        producer.send(Outgoing { partition: None, record }).await.unwrap();
    }
    producer.flush().await.unwrap();
    let asked: BTreeSet<String> = server.asked("AppendStream").into_iter().collect();
    let expected =
        ["batch=\"7/0/0: 21=\"", "partition=6 batch=\"7/0/0: foobar=\"", "partition=7 batch=\"7/0/0: abc=\""];
    assert_eq!(asked, expected.map(|rest| format!("AppendStream topic=t {rest}")).into());
}

#[tokio::test]
async fn a_batch_keeps_to_the_topics_bound_and_a_record_beyond_it_harms_no_other() {
    // A batch's header has 61 bytes, and each of these records 7 beside its value.
    let (server, producer, _) = producing("DescribeTopic: batch_bytes_max=77 partitions=[{}]", unhurried()).await;
    for too_large in ["x".repeat(10), "x".repeat(500)] {
        assert!(matches!(send(&producer, &too_large).await, Err(ClientError::RecordTooLarge { max: 77, .. })));
    }
    let elsewhere = producer.send(Outgoing { partition: Some(1), ..Outgoing::default() }).await;
    assert!(matches!(elsewhere, Err(ClientError::NoSuchPartition { partition: 1, count: 1, .. })));
    assert_eq!(producer.unresolved(), 0);
    send_and_flush(&producer, "a b c").await.unwrap();
    send_and_flush(&producer, "123456789").await.unwrap();
    assert_eq!(batches(&server), ["7/0/0: a b", "7/0/2: c", "7/0/3: 123456789"]);
}

#[tokio::test]
async fn a_batch_leaves_after_its_linger_without_a_flush() {
    let told = "AppendStream: receipt={offset=40 term=6 hash=$HASH timestamp_ms=99 repeated_append=true}";
    let options = ProducerOptions { linger: Duration::from_millis(50), ..unhurried() };
    let (_, producer, mut deliveries) = producing(told, options).await;
    let began = Instant::now();
    send(&producer, "a").await.unwrap();
    send(&producer, "b").await.unwrap();
    let receipt = in_time(deliveries.next()).await.unwrap().result.unwrap();
    assert!(began.elapsed() >= Duration::from_millis(50));
    let (offset, term, hash, timestamp) = (Offset(40), Term(6), Digest([b'a'; 32]), TimestampMs(99));
    assert_eq!(receipt, Receipt { partition: 0, offset, count: 2, term, hash, timestamp, repeated: true });
}

#[tokio::test]
async fn a_dropped_producer_sends_what_lingers_and_closes_only_sessions_without_a_name() {
    for (session, is_closed) in [(SessionChoice::Anonymous, true), (SessionChoice::Named("s".into()), false)] {
        let (server, producer, mut deliveries) = producing("", ProducerOptions { session, ..unhurried() }).await;
        send(&producer, "a").await.unwrap();
        drop(producer);
        assert!(in_time(deliveries.next()).await.unwrap().result.is_ok());
        assert!(in_time(deliveries.next()).await.is_none());
        let is_as_due = || server.asked("CloseSession producer_id=7").is_empty() != is_closed;
        wait_until("the session's end", || async { is_as_due().then_some(()) }).await;
    }
}

#[tokio::test]
async fn no_more_batches_are_in_flight_than_the_session_and_the_options_allow() {
    for (session, window, in_flight_batches, expected) in
        [(SessionChoice::Anonymous, 2, 4, 2), (SessionChoice::Anonymous, 4, 3, 3), (SessionChoice::Off, 4, 4, 1)]
    {
        // On a busy machine the timeout may pass before the window is full. Then it is tried with a longer one.
        let mut timeout = Duration::from_millis(50);
        loop {
            let session = session.clone();
            let options = ProducerOptions { session, in_flight_batches, batch_records: 1, timeout, ..unhurried() };
            let rules = format!("OpenSession: window_batches={window}\nAppendStream: hang");
            let (_, producer, mut deliveries) = producing(&rules, options).await;
            assert!(matches!(send_and_flush(&producer, "a b c d e").await, Err(ClientError::TimedOut { .. })));
            let mut sent = 0;
            for batch in 0..5 {
                if deliveries.next().await.unwrap().result.unwrap_err().outcome() == Outcome::MayHaveHappened {
                    assert!(batch < expected, "batch {batch} left in a window of {window}");
                    sent += 1;
                }
            }
            if sent == expected {
                break;
            }
            timeout *= 4;
            assert!(timeout < TIMEOUT, "only {sent} batches left in a window of {window}");
        }
    }
}

#[tokio::test]
async fn a_sender_waits_for_memory_until_deliveries_are_taken_or_unwanted() {
    let options = ProducerOptions { buffer_bytes: 500, ..unhurried() };
    let (_, producer, mut deliveries) = producing("DescribeTopic: batch_bytes_max=250 partitions=[{}]", options).await;
    let large = "x".repeat(150);
    for _ in 0..2 {
        send_and_flush(&producer, &large).await.unwrap();
    }
    assert!(send(&producer, &large).now_or_never().is_none());
    deliveries.next().await;
    in_time(send_and_flush(&producer, &large)).await.unwrap();
    drop(deliveries);
    for _ in 0..3 {
        in_time(send_and_flush(&producer, &large)).await.unwrap();
    }
}

#[tokio::test]
async fn a_session_that_may_have_expired_unused_is_replaced_before_the_next_record() {
    let sessions = "OpenSession: producer_id=1 expires_after_ms=100 | producer_id=2";
    let (server, producer, _) = producing(sessions, unhurried()).await;
    producer.session(0).await.unwrap();
    let opened = Instant::now();
    wait_until("half of its time", || async { (opened.elapsed() > Duration::from_millis(50)).then_some(()) }).await;
    for value in ["a", "b"] {
        send_and_flush(&producer, value).await.unwrap();
    }
    assert_eq!((batches(&server), server.asked("OpenSession").len()), (vec!["2/0/0: a".into(), "2/0/1: b".into()], 2));
}

#[tokio::test]
async fn a_session_whose_sequences_are_used_up_is_replaced_unless_it_has_a_name() {
    let sessions = "OpenSession: producer_id=1 next_sequence=2147483000 | producer_id=2";
    let (server, producer, _) = producing(sessions, unhurried()).await;
    send_and_flush(&producer, "a").await.unwrap();
    assert_eq!(batches(&server), ["2/0/0: a"]);
    let named = ProducerOptions { session: SessionChoice::Named("s".into()), ..unhurried() };
    let (server, producer, _) = producing(sessions, named).await;
    assert_eq!(send_and_flush(&producer, "a").await.unwrap_err().reason(), Some(Reason::LimitReached));
    assert!(batches(&server).is_empty());
}

#[tokio::test]
async fn a_batch_is_sent_again_only_where_that_can_help_and_doubles_nothing() {
    use Outcome::{DidNotHappen, MayHaveHappened};
    use SessionChoice::{Anonymous, Off};
    for (session, first_answer, expected) in [
        (Anonymous, "refuse SEQUENCE_GAP", Ok(())),
        (Anonymous, "refuse DISK_FULL", Ok(())),
        (Anonymous, "refuse TIMED_OUT outcome=MAY_HAVE_HAPPENED", Ok(())),
        (Anonymous, "-", Ok(())),
        (Anonymous, "refuse SESSION_EPOCH_OLD", Err(DidNotHappen)),
        (Anonymous, "refuse SEQUENCE_OLD outcome=MAY_HAVE_HAPPENED", Err(MayHaveHappened)),
        (Anonymous, "refuse TIMED_OUT outcome=MAY_HAVE_HAPPENED | refuse FENCED", Err(MayHaveHappened)),
        (Anonymous, "break | refuse FENCED", Err(MayHaveHappened)),
        (Anonymous, "receipt={offset=18446744073709551615 hash=$HASH}", Err(MayHaveHappened)),
        (Anonymous, "refuse NO_LEADER | refuse FENCED", Err(DidNotHappen)),
        (Anonymous, "status 9 the whole stream is refused", Err(DidNotHappen)),
        (Anonymous, "receipt={count=2 hash=$HASH}", Err(MayHaveHappened)),
        (Anonymous, "receipt={hash=short}", Err(MayHaveHappened)),
        (Off, "refuse NO_LEADER", Ok(())),
        (Off, "refuse TIMED_OUT outcome=MAY_HAVE_HAPPENED", Err(MayHaveHappened)),
    ] {
        let rule = format!("AppendStream: {first_answer} | receipt={{hash=$HASH}}");
        let (_, producer, _) = producing(&rule, ProducerOptions { session, ..unhurried() }).await;
        let flushed = send_and_flush(&producer, "a").await;
        assert_eq!(flushed.map_err(|error| error.outcome()), expected, "{first_answer}");
    }
}

#[tokio::test]
async fn a_producer_goes_to_the_leader_that_a_refusal_or_a_receipt_names() {
    for (answer, at_leader) in [
        ("refuse NO_LEADER LEADER", ["7/0/0: a", "7/0/1: b"].as_slice()),
        ("receipt={hash=$HASH LEADER}", &["7/0/1: b"]),
    ] {
        let leader = StandIn::start(WELL).await;
        let answer = answer.replace(" LEADER", &format!(" leader={{node=2 term=5 address={}}}", leader.address));
        let (_, producer, _) = producing(&format!("AppendStream: {answer}"), unhurried()).await;
        for value in ["a", "b"] {
            send_and_flush(&producer, value).await.unwrap();
        }
        assert_eq!(batches(&leader), at_leader);
    }
}

#[tokio::test]
async fn a_leader_that_hangs_is_left_for_its_successor_only_in_a_session() {
    let with = async |session: SessionChoice, timeout: Duration| {
        let led = |term| format!("{WELL}\nDescribeTopic: name=t partitions=[{{leader={{term={term} address=$HERE}}}}]");
        let (hung, successor) = (StandIn::start(&led(1)).await, StandIn::start(&led(2)).await);
        hung.on("AppendStream: hang");
        let (client, options) =
            (client_of(&[&hung, &successor], patient()), ProducerOptions { session, timeout, ..unhurried() });
        let (producer, _) = Producer::open(&client, "t", options).await.unwrap();
        (send_and_flush(&producer, "a").await.map_err(|error| error.outcome()), batches(&successor))
    };
    let (in_session, without) =
        tokio::join!(with(SessionChoice::Anonymous, TIMEOUT), with(SessionChoice::Off, Duration::from_millis(1_500)));
    assert_eq!(in_session, (Ok(()), vec!["7/0/0: a".to_owned()]));
    assert_eq!(without, (Err(Outcome::MayHaveHappened), vec![]));
}

#[tokio::test]
async fn a_stream_that_stays_silent_is_left_even_if_nobody_names_another_leader() {
    let (hung, other) = (StandIn::start(WELL).await, StandIn::start(WELL).await);
    hung.on("AppendStream: hang");
    let (producer, _) = Producer::open(&client_of(&[&hung, &other], patient()), "t", unhurried()).await.unwrap();
    send_and_flush(&producer, "a").await.unwrap();
    assert_eq!(batches(&other), ["7/0/0: a"]);
}

#[tokio::test]
async fn batches_behind_one_that_is_refused_share_its_fate_and_an_earlier_one_does_not() {
    let options = ProducerOptions { batch_records: 1, ..unhurried() };
    let rules = "AppendStream b: refuse FENCED\nAppendStream c: refuse SEQUENCE_GAP";
    let (_, producer, mut deliveries) = producing(rules, options).await;
    assert_eq!(send_and_flush(&producer, "a b c").await.unwrap_err().reason(), Some(Reason::Fenced));
    let mut next = async || deliveries.next().await.unwrap().result;
    assert!(next().await.is_ok());
    assert!(matches!(next().await, Err(ClientError::Refused { outcome: Outcome::DidNotHappen, .. })));
    assert!(matches!(next().await, Err(ClientError::AfterFailure { outcome: Outcome::DidNotHappen, .. })));
}

#[tokio::test]
async fn a_failure_in_one_partition_ends_what_waits_in_the_others_and_whoever_waits_for_memory() {
    let rules = "DescribeTopic: batch_bytes_max=250 partitions=[{} {partition=1}]\nAppendStream: refuse FENCED";
    let options = ProducerOptions { buffer_bytes: 0, batch_records: 2, ..unhurried() };
    let (server, producer, mut deliveries) = producing(rules, options).await;
    let send = async |partition, bytes| {
        let value = vec![b'x'; bytes];
        let record = RecordRef { value: Some(&value), ..RecordRef::default() };
        in_time(producer.send(Outgoing { partition: Some(partition), record })).await
    };
    producer.session(1).await.unwrap();
    let began = tokio::time::Instant::now();
    for (partition, bytes) in [(1, 180), (0, 80), (0, 80)] {
        send(partition, bytes).await.unwrap();
    }
    assert_eq!(producer.unresolved(), 3);
    for bytes in [180, 0] {
        assert_eq!(send(1, bytes).await.unwrap_err().reason(), Some(Reason::Fenced));
    }
    let [refused, behind] = [in_time(deliveries.next()).await.unwrap(), in_time(deliveries.next()).await.unwrap()];
    assert_eq!([&refused, &behind].map(|it| (it.partition, it.count)), [(0, 2), (1, 1)]);
    assert!(began <= behind.since && behind.since <= refused.since, "each tells when its first record came");
    assert!(matches!(behind.result, Err(ClientError::AfterFailure { outcome: Outcome::DidNotHappen, .. })));
    assert_eq!((producer.unresolved(), server.asked("AppendStream partition=1").len()), (0, 0));
}

#[tokio::test]
async fn a_session_is_told_only_of_a_partition_that_is_there_and_by_a_producer_that_has_sessions() {
    let (server, producer, _) = producing("", ProducerOptions { session: SessionChoice::Off, ..unhurried() }).await;
    assert!(matches!(producer.session(1).await, Err(ClientError::NoSuchPartition { partition: 1, count: 1, .. })));
    assert!(matches!(in_time(producer.session(0)).await, Err(ClientError::Closed)));
    send_and_flush(&producer, "a").await.unwrap();
    assert_eq!((batches(&server), server.asked("OpenSession").len()), (vec!["a".into()], 0));

    let (_, producer, _) = producing("OpenSession: refuse LIMIT_REACHED", unhurried()).await;
    assert_eq!(in_time(producer.session(0)).await.unwrap_err().reason(), Some(Reason::LimitReached));
}

#[tokio::test]
async fn a_batch_that_is_sent_again_keeps_its_fence_and_a_refused_record_takes_no_memory() {
    let rules = "DescribeTopic: batch_bytes_max=100 partitions=[{}]\nAppendStream: break | receipt={hash=$HASH}";
    let (server, client) = scripted(&format!("{WELL}\n{rules}")).await;
    let options = ProducerOptions { buffer_bytes: 0, ..unhurried() };
    let (producer, _) = Producer::open_fenced(&client, "t", options, Some(("job".into(), 9))).await.unwrap();
    for _ in 0..3 {
        let record = RecordRef { headers: &[("name", Some(&[0; 50]))], ..RecordRef::default() };
        let refused = in_time(producer.send(Outgoing { partition: None, record })).await;
        assert!(matches!(refused, Err(ClientError::RecordTooLarge { max: 100, .. })));
    }
    send_and_flush(&producer, "a").await.unwrap();
    let sent = server.asked("AppendStream");
    assert!(sent.len() >= 2 && sent.iter().all(|it| it.ends_with("\"7/0/0: a\" fence={name=job token=9}")), "{sent:?}");
}
