//! Streams of batches, plain records, tails, and offsets by time.

use super::*;
use balsa_access::{AccessChange, Kind, Operation};
use balsa_batch as batch;
use balsa_common::ids::Offset;
use balsa_common::metrics::Failure;
use balsa_group::driver::ReadOutcome;
use balsa_state::catalog::CatalogCommand;
use balsa_storage::segments::SegmentsError;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use wire::log_server::Log;
use wire::read_records_request::From as PlainFrom;
use wire::read_request::From;
use wire::records_server::Records;

type Answers = BoxStream<'static, Result<wire::ReadResponse, Status>>;

/// Partition 1 of the topic `t` has batches of three records at the offsets 0, 3 and 6. They were appended at 100, 200 and
/// 300, and the first record is trimmed.
async fn filled() -> (ServingNode, GroupId) {
    let node = ServingNode::among(1).await;
    let group = node.topic("t", 2, 1)[1];
    [100, 200, 300].into_iter().for_each(|time| node.append_at(group, time, small(3)));
    node.trim(group, 1);
    (node, group)
}

fn read(from: From) -> wire::ReadRequest {
    wire::ReadRequest { topic: "t".into(), partition: 1, from: Some(from), ..Default::default() }
}

fn plain(from: Option<PlainFrom>) -> wire::ReadRecordsRequest {
    wire::ReadRecordsRequest { topic: "t".into(), partition: 1, from, ..Default::default() }
}

async fn open(node: &ServingNode, request: wire::ReadRequest) -> Answers {
    answer(calls(node).read(Request::new(request))).await
}

fn summary(answer: Result<wire::ReadResponse, Status>) -> String {
    match answer {
        Ok(answer) => {
            let offsets: Vec<u64> = answer.batches.iter().map(|read| first_offset(&read.batch)).collect();
            format!("{offsets:?} of {}{}", answer.tail, if answer.leader.is_some() { ", leader" } else { "" })
        }
        Err(status) => detail(&status).reason().as_str_name().to_owned(),
    }
}

/// What a stream has brought by now: the offsets of each answer's batches with the tail, a reason, or its end.
async fn arrived(answers: &mut Answers) -> Vec<String> {
    let mut arrived = Vec::new();
    loop {
        settle().await;
        match answers.next().now_or_never() {
            Some(Some(answer)) => arrived.push(summary(answer)),
            Some(None) => return [arrived, vec!["end".into()]].concat(),
            None => return arrived,
        }
    }
}

/// The offsets of the records, where to read on, and the tail.
fn offsets(answer: wire::ReadRecordsResponse) -> (Vec<u64>, u64, u64) {
    (answer.records.iter().map(|record| record.offset).collect(), answer.next_offset, answer.tail)
}

#[tokio::test]
async fn a_read_starts_and_ends_where_it_was_asked_to() {
    let (node, _) = filled().await;
    let one = small(3).len() as u32;
    let counted = |count, request| wire::ReadRequest { count_max: Some(count), ..request };
    for (request, expected) in [
        (read(From::Earliest(true)), &["[0, 3, 6] of 9, leader"][..]),
        (read(From::Latest(true)), &["[] of 9, leader"]),
        (read(From::Offset(5)), &["[3, 6] of 9, leader"]),
        (read(From::Offset(9)), &["[] of 9, leader"]),
        (read(From::TimeMs(200)), &["[3, 6] of 9, leader"]),
        (read(From::TimeMs(301)), &["[] of 9, leader"]),
        (counted(0, read(From::Offset(1))), &["[] of 9, leader"]),
        (counted(2, read(From::Offset(1))), &["[0] of 9, leader"]),
        (counted(3, read(From::Offset(1))), &["[0, 3] of 9, leader"]),
        (counted(5, wire::ReadRequest { follow: true, ..read(From::Offset(1)) }), &["[0, 3] of 9, leader"]),
        (wire::ReadRequest { bytes_max: 2 * one, ..read(From::Offset(1)) }, &["[0, 3] of 9, leader", "[6] of 9"]),
        (counted(5, wire::ReadRequest { bytes_max: 1, ..read(From::Offset(1)) }), &["[0] of 9, leader", "[3] of 9"]),
    ] {
        assert_eq!(
            arrived(&mut open(&node, request.clone()).await).await,
            [expected, &["end"]].concat(),
            "{request:?}"
        );
    }
    let first = open(&node, read(From::Offset(3))).await.next().await.unwrap().unwrap();
    assert_eq!((first.batches[0].timestamp_ms, first.batches[1].timestamp_ms, first.leader), (200, 300, leader(1, 1)));
}

#[tokio::test]
async fn a_read_outside_the_log_is_refused_with_its_bound_and_counted() {
    let (node, _) = filled().await;
    let calls = calls(&node);
    for (request, expected) in [
        (read(From::Offset(0)), (Reason::OffsetTrimmed, 0, 1)),
        (read(From::Offset(10)), (Reason::OffsetPastTail, 10, 9)),
        (wire::ReadRequest { from: None, ..read(From::Offset(1)) }, (Reason::InvalidArgument, 0, 0)),
        (wire::ReadRequest { partition: 5, ..read(From::Offset(1)) }, (Reason::UnknownPartition, 5, 2)),
        (wire::ReadRequest { topic: "x".into(), ..read(From::Offset(1)) }, (Reason::UnknownTopic, 0, 0)),
        (wire::ReadRequest { topic: "no name".into(), ..read(From::Offset(1)) }, (Reason::InvalidArgument, 0, 0)),
    ] {
        assert_eq!(refusal(calls.read(Request::new(request))).await, expected);
    }
    let refused = failure(calls.read_records(Request::new(plain(Some(PlainFrom::Offset(10)))))).await;
    assert_eq!(detail(&refused).leader, leader(1, 1));
    arrived(&mut open(&node, read(From::Offset(3))).await).await;
    answer(calls.read_records(Request::new(plain(Some(PlainFrom::Offset(6)))))).await;
    let counted = &node.service.metrics().reads;
    assert_eq!((counted.requests.get(), counted.records.get(), counted.bytes.get()), (5, 9, 3 * small(3).len() as u64));
    assert_eq!(
        (counted.failures[Failure::Refused as usize].get(), counted.durations.get().1.iter().sum::<u64>()),
        (3, 2)
    );
}

#[tokio::test]
async fn a_read_that_does_not_follow_ends_at_the_tail_that_it_began_with() {
    let (node, group) = filled().await;
    let mut answers = open(&node, read(From::Offset(6))).await;
    node.append(group, small(1));
    assert_eq!(arrived(&mut answers).await, ["[6] of 9, leader", "end"]);
}

#[tokio::test]
async fn a_follower_hears_at_once_that_it_is_connected_then_each_batch_and_at_last_why_it_ends() {
    let delete = |node: &ServingNode, group| {
        node.change(CatalogCommand::DeleteTopic { name: "t".into() });
        node.driver().drop_replica(group);
    };
    let make_again = |node: &ServingNode, group| {
        delete(node, group);
        node.create_topic("t", 1);
    };
    type Ending<'a> = &'a dyn Fn(&ServingNode, GroupId);
    let endings: [(Ending, &str); 4] = [
        (&|node, _| _ = node.stopping.send_replace(true), "SHUTTING_DOWN"),
        (&|node, group| node.driver().drop_replica(group), "NO_LEADER"),
        (&delete, "UNKNOWN_TOPIC"),
        (&make_again, "UNKNOWN_TOPIC"),
    ];
    for (end, reason) in endings {
        let (node, group) = filled().await;
        let mut answers = open(&node, wire::ReadRequest { follow: true, ..read(From::Latest(true)) }).await;
        assert_eq!(arrived(&mut answers).await, ["[] of 9, leader"]);
        node.append(group, small(2));
        assert_eq!(arrived(&mut answers).await, ["[9] of 11"]);
        end(&node, group);
        assert_eq!(arrived(&mut answers).await, [reason, "end"]);
        assert_eq!(node.service.metrics().reads.failures.iter().map(|count| count.get()).sum::<u64>(), 1);
    }
}

#[tokio::test]
async fn a_follower_gets_no_batch_once_its_right_is_gone() {
    let (node, group) = filled().await;
    node.allow_ann(&[(Operation::Read, Kind::Topic, "t")]);
    let request = Request::new(wire::ReadRequest { follow: true, ..read(From::Latest(true)) });
    let mut answers = answer(GrpcService { service: node.user("ann").await }.read(request)).await;
    assert_eq!(arrived(&mut answers).await, ["[] of 9, leader"]);
    node.change_rights_at_once(vec![AccessChange::Revoke(right("ann", Operation::Read, Kind::Topic, "t"))]);
    node.append(group, small(2));
    assert_eq!(arrived(&mut answers).await, ["PERMISSION_DENIED", "end"]);
}

#[tokio::test]
async fn a_trim_moves_a_read_only_before_its_first_answer_and_only_if_it_named_no_offset() {
    let trimmed = || ReadOutcome::Trimmed { start: Offset(6) };
    for (from, expected) in [
        (From::Earliest(true), "[6] of 9, leader"),
        (From::TimeMs(0), "[6] of 9, leader"),
        (From::Offset(1), "OFFSET_TRIMMED"),
    ] {
        let (node, group) = filled().await;
        node.driver().group(group).records.faults.push_back(trimmed());
        assert_eq!(arrived(&mut open(&node, read(from)).await).await, [expected, "end"]);
    }
    for from in [From::Earliest(true), From::Latest(true)] {
        let (node, group) = filled().await;
        let mut answers = open(&node, wire::ReadRequest { follow: true, ..read(from) }).await;
        arrived(&mut answers).await;
        node.append(group, small(3));
        node.trim(group, 11);
        assert_eq!(arrived(&mut answers).await, ["OFFSET_TRIMMED", "end"]);
    }
}

#[tokio::test]
async fn a_file_may_move_three_times_under_a_read() {
    let removed = || SegmentsError::Removed { file: "segment".into() };
    let moved = |times| (0..times).map(|_| ReadOutcome::Moved(removed())).collect();
    for (faults, expected) in [
        (moved(3), "[6] of 9, leader"),
        (moved(4), "CORRUPTION"),
        ([ReadOutcome::Failed(removed())].into(), "CORRUPTION"),
    ] {
        let (node, group) = filled().await;
        node.driver().group(group).records.faults = faults;
        assert_eq!(arrived(&mut open(&node, read(From::Offset(6))).await).await, [expected, "end"]);
    }
}

#[tokio::test]
async fn answers_have_a_mebibyte_at_most_and_compressed_batches_come_unpacked() {
    let (node, group) = filled().await;
    (0..3).for_each(|_| node.append(group, large(1, 400_000)));
    node.append(group, gzipped(&large(5, 400_000)));
    let whole = ["[9, 10] of 17, leader", "[11] of 17", "[12] of 17", "[14] of 17", "[16] of 17", "end"];
    for bytes_max in [0, u32::MAX] {
        assert_eq!(
            arrived(&mut open(&node, wire::ReadRequest { bytes_max, ..read(From::Offset(9)) }).await).await,
            whole
        );
    }
    let mut answers = open(&node, wire::ReadRequest { bytes_max: 1, ..read(From::Offset(14)) }).await;
    let first = answers.next().await.unwrap().unwrap().batches.remove(0).batch;
    assert_eq!(batch::records(&first).map(|record| record.offset.0).collect::<Vec<_>>(), [14, 15]);
}

#[tokio::test]
async fn only_a_stale_answer_is_given_without_a_majority_and_only_it_may_lag() {
    let (node, group) = filled().await;
    let (calls, topic) = (calls(&node), || "t".to_owned());
    let tail =
        |stale| calls.tail(Request::new(wire::TailRequest { topic: topic(), partition: 1, stale, bookmark: None }));
    let at = |time_ms| {
        calls.offset_for_time(Request::new(wire::OffsetForTimeRequest { topic: topic(), partition: 1, time_ms }))
    };
    let batches = |stale| calls.read(Request::new(wire::ReadRequest { stale, ..read(From::Offset(6)) }));
    let records = |stale| {
        calls.read_records(Request::new(wire::ReadRecordsRequest { stale, ..plain(Some(PlainFrom::Offset(8))) }))
    };
    node.append_elsewhere(group, small(2));
    node.set_majority(group, false);
    let stale = answer(tail(true)).await;
    assert_eq!((stale.start, stale.tail, stale.leader), (1, 9, leader(1, 1)));
    assert_eq!(arrived(&mut answer(batches(true)).await).await, ["[6] of 9, leader", "end"]);
    assert_eq!(offsets(answer(records(true)).await), (vec![8], 9, 9));
    let refusals = [
        refusal(tail(false)).await,
        refusal(at(0)).await,
        refusal(batches(false)).await,
        refusal(records(false)).await,
    ];
    assert_eq!(refusals, [(Reason::NoLeader, 0, 0); 4]);

    node.set_majority(group, true);
    for (time, offset) in [(301, 11), (0, 1), (200, 3), (201, 6)] {
        assert_eq!(answer(at(time)).await.offset, offset);
    }
    let agreed = answer(tail(false)).await;
    assert_eq!((agreed.start, agreed.tail), (1, 11));
}

#[tokio::test]
async fn plain_records_are_cut_at_the_record() {
    let (node, _) = filled().await;
    let calls = calls(&node);
    let from = |offset| plain(Some(PlainFrom::Offset(offset)));
    let first = answer(calls.read_records(Request::new(from(3)))).await;
    let record = wire::Record {
        value: Some("value".into()),
        time_ms: Some(1),
        offset: 3,
        log_time_ms: 200,
        ..Default::default()
    };
    assert_eq!((&first.records[0], first.leader), (&record, leader(1, 1)));
    let two = 2 * record.encoded_len() as u32;
    for (request, expected, next) in [
        (plain(None), 1..9, 9),
        (from(4), 4..9, 9),
        (plain(Some(PlainFrom::TimeMs(201))), 6..9, 9),
        (plain(Some(PlainFrom::Latest(true))), 0..0, 9),
        (wire::ReadRecordsRequest { count_max: 3, ..from(2) }, 2..5, 5),
        (wire::ReadRecordsRequest { bytes_max: 1, ..from(3) }, 3..4, 4),
        (wire::ReadRecordsRequest { bytes_max: two - 1, ..from(3) }, 3..4, 4),
        (wire::ReadRecordsRequest { bytes_max: two, ..from(3) }, 3..5, 5),
    ] {
        let answer = calls.read_records(Request::new(request.clone())).await.unwrap().into_inner();
        assert_eq!(offsets(answer), (expected.collect(), next, 9), "{request:?}");
    }
}

#[tokio::test]
async fn a_plain_read_that_waits_gets_the_next_record_or_hears_that_its_node_stops() {
    let (node, group) = filled().await;
    let calls = calls(&node);
    let wait = || {
        calls.read_records(Request::new(wire::ReadRecordsRequest {
            wait_ms: u32::MAX,
            ..plain(Some(PlainFrom::Latest(true)))
        }))
    };
    let (mut waiting, mut stopped) = (Box::pin(wait()), Box::pin(wait()));
    for _ in 0..2 {
        assert!(futures::poll!(&mut waiting).is_pending());
        settle().await;
    }
    node.append(group, small(2));
    assert_eq!(offsets(answer(waiting).await), (vec![9, 10], 11, 11));
    assert!(futures::poll!(&mut stopped).is_pending());
    node.stopping.send_replace(true);
    assert_eq!(refusal(stopped).await.0, Reason::ShuttingDown);
}

#[tokio::test]
async fn a_file_may_move_three_times_under_a_search_by_time() {
    let (node, group) = filled().await;
    let request = wire::OffsetForTimeRequest { topic: "t".into(), partition: 1, time_ms: 200 };
    node.driver().group(group).records.searches_in_vain = 3;
    assert_eq!(answer(calls(&node).offset_for_time(Request::new(request.clone()))).await.offset, 3);
    node.driver().group(group).records.searches_in_vain = 4;
    assert_eq!(refusal(calls(&node).offset_for_time(Request::new(request))).await.0, Reason::Corruption);
}

#[tokio::test]
async fn small_compressed_batches_share_an_answer_as_far_as_their_plain_bytes_fit() {
    let (node, group) = filled().await;
    (0..3).for_each(|_| node.append(group, gzipped(&large(1, 10_000))));
    let two = 2 * large(1, 10_000).len() as u32;
    for (bytes_max, expected) in
        [(two, &["[9, 10] of 12, leader", "[11] of 12"][..]), (0, &["[9, 10, 11] of 12, leader"])]
    {
        let mut answers = open(&node, wire::ReadRequest { bytes_max, ..read(From::Offset(9)) }).await;
        assert_eq!(arrived(&mut answers).await, [expected, &["end"]].concat());
    }
}

#[tokio::test]
async fn an_answer_that_waits_for_its_reader_takes_only_the_room_of_its_batches() {
    let (node, _) = filled().await;
    let mut answers = open(&node, read(From::Offset(1))).await;
    settle().await;
    assert_eq!(used(&node.service.budgets().reads).await, 1_024);
    arrived(&mut answers).await;
    assert_eq!(used(&node.service.budgets().reads).await, 0);
}

#[tokio::test]
async fn a_wait_for_a_record_ends_with_that_record_or_with_the_replica() {
    let (node, group) = filled().await;
    let target = node.service.target_for(Operation::Read, "t", 1).await.unwrap();
    let [mut next, mut later] =
        [9, 10].map(|offset| Box::pin(node.service.reads().await_record(&target, Offset(offset))));
    assert!(futures::poll!(&mut next).is_pending());
    node.append(group, small(1));
    at_once(next).await;
    assert!(futures::poll!(&mut later).is_pending());
    node.driver().drop_replica(group);
    at_once(later).await;
}

#[tokio::test(start_paused = true)]
async fn a_stream_that_waits_for_memory_sends_empty_responses_and_skips_nothing() {
    let (node, _) = filled().await;
    let all = exhaust(&node.service.budgets().reads);
    let mut answers = open(&node, read(From::Offset(1))).await;
    for _ in 0..3 {
        let empty = answers.next().await.unwrap().unwrap();
        assert_eq!((empty.batches.len(), empty.next_offset), (0, 1));
    }
    drop(all);
    assert!(!answers.next().await.unwrap().unwrap().batches.is_empty());
}
