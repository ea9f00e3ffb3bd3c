//! Batches and plain records are appended; fences, trims and sessions.

use super::*;
use balsa_client::partition_of_key;
use balsa_common::clock::Clock;
use balsa_common::ids::{LogIndex, Term, TimestampMs};
use balsa_group::driver::CommandError;
use balsa_group::effects::ProposeError;
use balsa_server::stub::replica;
use std::collections::BTreeSet;
use wire::log_server::Log;
use wire::producers_server::Producers;
use wire::records_server::Records;

fn append(batch: bytes::Bytes) -> wire::AppendRequest {
    wire::AppendRequest { topic: "t".into(), partition: 1, batch, ..Default::default() }
}

fn fence(name: &str, token: u64) -> Option<wire::Fence> {
    Some(wire::Fence { name: name.into(), token })
}

fn keyed(keys: &[Option<&'static str>]) -> wire::AppendRecordsRequest {
    let records = keys.iter().map(|key| wire::Record { key: key.map(Into::into), ..Default::default() });
    wire::AppendRecordsRequest { topic: "t".into(), records: records.collect(), ..Default::default() }
}

#[tokio::test]
async fn a_receipt_says_where_and_when_and_a_refusal_stores_nothing() {
    let node = ServingNode::among(1).await;
    let (group, calls) = (node.topic("t", 2, 1)[1], calls(&node));
    node.append_at(group, 500, small(3));
    node.limit_batches("t", small(2).len());
    let request =
        wire::AppendRequest { expected_offset: Some(3), fence: fence(&"f".repeat(128), 5), ..append(small(2)) };
    let receipt = answer(calls.append(Request::new(request))).await;
    let expected = wire::Receipt {
        topic: "t".into(),
        partition: 1,
        offset: 3,
        count: 2,
        term: 1,
        hash: receipt.hash.clone(),
        timestamp_ms: 500,
        leader: leader(1, 1),
        repeated_append: false,
    };
    assert_eq!(receipt, expected);
    let fenced = |name: &str, token| wire::AppendRequest { fence: fence(name, token), ..append(small(1)) };
    for (request, expected) in [
        (wire::AppendRequest { expected_offset: Some(0), ..append(small(1)) }, (Reason::WrongExpectedOffset, 0, 5)),
        (fenced(&"f".repeat(128), 4), (Reason::Fenced, 4, 5)),
        (fenced(&"f".repeat(129), 5), (Reason::TooLarge, 129, 128)),
        (fenced("", 5), (Reason::InvalidArgument, 0, 0)),
        (append(small(3)), (Reason::TooLarge, 0, 0)),
        (append([small(1), small(1)].concat().into()), (Reason::TooLarge, 0, 0)),
    ] {
        assert_eq!(refusal(calls.append(Request::new(request))).await, expected);
    }
    let all_room = [&node.service.budgets().appends, &node.service.budgets().waiting_appends].map(exhaust);
    assert_eq!(refusal(calls.append(Request::new(append(small(1))))).await.0, Reason::Overloaded);
    drop(all_room);
    assert_eq!(node.offsets(group), (0, 5));
    let counted = &node.service.metrics().appends;
    let (failures, timed): (u64, u64) =
        (counted.failures.iter().map(|it| it.get()).sum(), counted.durations.get().1.iter().sum());
    assert_eq!((counted.requests.get(), counted.records.get(), failures, timed), (8, 2, 7, 1));
}

#[tokio::test]
async fn a_failure_says_whether_it_may_have_happened_and_which_nodes_are_missing() {
    let node = ServingNode::among(3).await;
    let (group, calls) = (node.topic("t", 2, 3)[1], calls(&node));
    node.reach(&[2]);
    let lost = ProposeError::LostLeadership { index: LogIndex(9), term: Term(1), leader: None };
    let silent = |nodes: &[u32]| ProposeError::NoQuorum {
        leader: None,
        silent: nodes.iter().map(|node| replica(*node, 1)).collect(),
    };
    let cases: [(CommandError, _, _); 7] = [
        (lost.into(), Reason::TimedOut, "it may have happened; cannot reach node 3"),
        (
            ProposeError::NotLeader { leader: None, term: Term(1) }.into(),
            Reason::NoLeader,
            "t/1 has no leader; cannot reach node 3",
        ),
        (silent(&[3]).into(), Reason::NoLeader, "t/1 has no leader; cannot reach node 3"),
        (silent(&[2]).into(), Reason::NoQuorum, "without nodes 2, 3 there is no majority"),
        (ProposeError::TooManyWaiting { waiting: 1, limit: 1 }.into(), Reason::Overloaded, "t/1: "),
        (CommandError::DiskFull { group, full: Vec::new() }, Reason::DiskFull, "t/1: "),
        (CommandError::ShuttingDown { handed_over: false }, Reason::ShuttingDown, "t/1: "),
    ];
    for (error, reason, words) in cases {
        node.driver().group(group).records.refusals.push_back(error);
        let status = failure(calls.append(Request::new(append(small(1))))).await;
        let detail = detail(&status);
        let may_have_happened = detail.outcome() == wire::Outcome::MayHaveHappened;
        assert_eq!(
            (detail.reason(), may_have_happened, detail.leader),
            (reason, reason == Reason::TimedOut, leader(1, 1))
        );
        assert!(status.message().contains(words), "{status:?}");
    }
}

#[tokio::test]
async fn a_topic_is_looked_for_in_the_newest_catalog_and_never_called_unknown_without_one() {
    let node = ServingNode::among(1).await;
    let calls = calls(&node);
    node.host(node.create_topic_elsewhere("t", 1), balsa_state::catalog::TopicKind::Records);
    let first = || Request::new(wire::AppendRequest { partition: 0, ..append(small(1)) });
    node.set_majority(CATALOG, false);
    assert_refused(calls.append(first()), Reason::NoLeader, "the cluster metadata has no leader").await;
    node.set_majority(CATALOG, true);
    assert_eq!(answer(calls.append(first())).await.offset, 0);
    node.set_majority(CATALOG, false);
    assert_eq!(answer(calls.append(first())).await.offset, 1);
    assert_refused(
        calls.append(Request::new(append(small(1)))),
        Reason::NoLeader,
        "the cluster metadata has no leader",
    )
    .await;
}

#[tokio::test]
async fn fences_and_the_start_of_the_log_only_move_forward() {
    let node = ServingNode::among(1).await;
    let (group, calls) = (node.topic("t", 2, 1)[1], calls(&node));
    node.append(group, small(5));
    let raise =
        |fence| calls.raise_fence(Request::new(wire::RaiseFenceRequest { topic: "t".into(), partition: 1, fence }));
    let raised = answer(raise(fence("f", 8))).await;
    assert_eq!((&*raised.topic, raised.partition, raised.offset, raised.count), ("t", 1, 8, 0));
    assert_eq!(refusal(raise(fence("f", 7))).await, (Reason::Fenced, 7, 8));
    assert_refused(raise(fence("", 9)), Reason::InvalidArgument, "a fencing token's name is empty").await;
    assert_refused(raise(None), Reason::InvalidArgument, "the fencing token is missing").await;

    let trim = |offset| calls.trim(Request::new(wire::TrimRequest { topic: "t".into(), partition: 1, offset }));
    assert_eq!([answer(trim(3)).await.start, answer(trim(2)).await.start], [3, 3]);
    assert_eq!(refusal(trim(6)).await, (Reason::Conflict, 6, 5));
    assert_eq!(node.offsets(group), (3, 5));
}

#[tokio::test]
async fn a_named_session_goes_on_where_it_was_and_a_closed_one_is_gone() {
    let node = ServingNode::among(1).await;
    let (group, calls) = (node.topic("t", 2, 1)[1], calls(&node));
    let open = |name: &str| {
        calls.open_session(Request::new(wire::OpenSessionRequest {
            topic: "t".into(),
            partition: 1,
            name: name.into(),
        }))
    };
    let nameless = answer(open("")).await;
    let new = wire::Session {
        producer_id: nameless.producer_id,
        window_batches: 256,
        expires_after_ms: 3_600_000,
        log_time_ms: 1,
        ..Default::default()
    };
    assert_eq!(nameless, new);
    assert_ne!(answer(open("")).await.producer_id, nameless.producer_id);
    assert_eq!(refusal(open(&"n".repeat(129))).await, (Reason::TooLarge, 129, 128));

    let producer_id = answer(open("import")).await.producer_id;
    node.append(group, small(3));
    for repeated_append in [false, true] {
        let receipt = answer(calls.append(Request::new(append(numbered(producer_id, 0, 0))))).await;
        assert_eq!((receipt.offset, receipt.count, receipt.repeated_append), (3, 2, repeated_append));
    }
    node.append(group, small(1));
    let again = wire::Session {
        producer_id,
        epoch: 1,
        next_sequence: 2,
        expires_after_ms: 604_800_000,
        last_tail: 5,
        records: 2,
        ..new
    };
    assert_eq!(answer(open("import")).await, again);

    let close = |epoch| {
        calls.close_session(Request::new(wire::CloseSessionRequest {
            topic: "t".into(),
            partition: 1,
            producer_id,
            epoch,
        }))
    };
    assert_eq!(refusal(close(0)).await, (Reason::SessionEpochOld, 0, 1));
    assert_eq!(refusal(close(65_537)).await.0, Reason::InvalidArgument);
    answer(close(1)).await;
    assert_eq!(answer(open("import")).await.records, 0);
}

#[tokio::test]
async fn plain_records_go_to_the_named_partition_or_that_of_their_keys_or_any() {
    let node = ServingNode::among(1).await;
    let (groups, calls) = (node.topic("t", 3, 1), calls(&node));
    let append = |request| calls.append_records(Request::new(request));
    let (one, its) = ("alice", partition_of_key(b"alice", 3));
    let other = ["a", "b", "c", "d", "e"].into_iter().find(|key| partition_of_key(key.as_bytes(), 3) != its).unwrap();
    assert_refused(append(keyed(&[Some(one), Some(one), Some(other)])), Reason::InvalidArgument, "several partitions")
        .await;
    assert_refused(append(keyed(&[])), Reason::InvalidArgument, "no record").await;
    let tied = [
        wire::AppendRecordsRequest { expected_offset: Some(0), ..keyed(&[None]) },
        wire::AppendRecordsRequest { fence: fence("f", 1), ..keyed(&[None]) },
        wire::AppendRecordsRequest { session: Some(wire::SessionPosition::default()), ..keyed(&[None]) },
    ];
    for request in tied.clone() {
        assert_refused(append(request), Reason::InvalidArgument, "applies to one partition").await;
    }
    assert!(groups.iter().all(|group| node.offsets(*group) == (0, 0)));

    let by_key = wire::AppendRecordsRequest { expected_offset: Some(0), ..keyed(&[None, Some(one), Some(one)]) };
    assert_eq!(answer(append(by_key)).await.partition, its);
    let named = wire::AppendRecordsRequest { partition: Some((its + 1) % 3), ..keyed(&[Some(one), Some(other)]) };
    assert_eq!(answer(append(named)).await.partition, (its + 1) % 3);
    let mut chosen = BTreeSet::new();
    for _ in 0..30 {
        chosen.insert(answer(append(keyed(&[None]))).await.partition);
    }
    assert_eq!(chosen, [0, 1, 2].into());

    node.topic("single", 1, 1);
    assert_eq!(
        answer(append(wire::AppendRecordsRequest { topic: "single".into(), ..tied[0].clone() })).await.offset,
        0
    );
}

#[tokio::test]
async fn a_plain_record_comes_back_whole_and_numbers_that_a_batch_cannot_hold_are_refused() {
    let node = ServingNode::among(1).await;
    let (_, calls) = (node.topic("t", 1, 1), calls(&node));
    let headers =
        [("h", None), ("h", Some("".into()))].map(|(key, value)| wire::RecordHeader { key: key.into(), value });
    let whole = wire::Record {
        key: Some("".into()),
        value: None,
        headers: headers.into(),
        time_ms: Some(0),
        offset: 0,
        log_time_ms: 1,
    };
    let of = |records| wire::AppendRecordsRequest { records, ..keyed(&[]) };
    let before = Clock::default().now();
    answer(calls.append_records(Request::new(of(vec![whole.clone(), wire::Record::default()])))).await;
    let read = wire::ReadRecordsRequest { topic: "t".into(), ..Default::default() };
    let records = answer(calls.read_records(Request::new(read))).await.records;
    assert_eq!(records[0], whole);
    assert!(records[1].time_ms.map(TimestampMs) >= Some(before));

    let session = |producer_id, epoch| wire::AppendRecordsRequest {
        session: Some(wire::SessionPosition { producer_id, epoch, sequence: 0 }),
        ..keyed(&[None])
    };
    let half = wire::Record { value: Some(vec![0; 1 << 19].into()), ..Default::default() };
    for (request, reason) in [
        (session(1 << 63, 0), Reason::InvalidArgument),
        (session(1, 1 << 15), Reason::InvalidArgument),
        (session((1 << 63) - 1, (1 << 15) - 1), Reason::SessionUnknown),
        (of(vec![wire::Record { time_ms: Some(1 << 63), ..Default::default() }]), Reason::InvalidArgument),
        (of(vec![half; 2]), Reason::TooLarge),
    ] {
        assert_eq!(detail(&failure(calls.append_records(Request::new(request))).await).reason(), reason);
    }
}

#[tokio::test]
async fn plain_records_may_fill_a_batch_to_the_last_byte() {
    let node = ServingNode::among(1).await;
    let (_, calls) = (node.topic("t", 1, 1), calls(&node));
    let append = |bytes: usize| {
        let records = vec![wire::Record { value: Some(vec![0; bytes].into()), ..Default::default() }];
        calls.append_records(Request::new(wire::AppendRecordsRequest { records, ..keyed(&[]) }))
    };
    let most = (1 << 20) - (large(1, 1_000_000).len() - 1_000_000);
    assert_eq!(refusal(append(most + 1)).await.0, Reason::TooLarge);
    assert_eq!(answer(append(most)).await.offset, 0);
}

#[tokio::test]
async fn a_refused_batch_fence_trim_or_session_names_the_leader() {
    let node = ServingNode::among(1).await;
    let (_, calls, topic) = (node.topic("t", 1, 1), calls(&node), || "t".to_owned());
    let open = wire::OpenSessionRequest { topic: topic(), partition: 0, name: "n".repeat(129) };
    let close = wire::CloseSessionRequest { topic: topic(), partition: 0, producer_id: 1, epoch: 1 << 16 };
    let raise = |fence| Request::new(wire::RaiseFenceRequest { topic: topic(), partition: 0, fence });
    for refused in [
        failure(calls.append(Request::new(wire::AppendRequest { partition: 0, ..append("no batch".into()) }))).await,
        failure(calls.raise_fence(raise(None))).await,
        failure(calls.raise_fence(raise(fence("", 1)))).await,
        failure(calls.trim(Request::new(wire::TrimRequest { topic: topic(), partition: 0, offset: 1 }))).await,
        failure(calls.open_session(Request::new(open))).await,
        failure(calls.close_session(Request::new(close))).await,
    ] {
        assert_eq!(detail(&refused).leader, leader(1, 1), "{refused}");
    }
}

#[tokio::test]
async fn plain_records_of_a_session_are_stored_once_and_in_order() {
    let node = ServingNode::among(1).await;
    let (_, calls) = (node.topic("t", 1, 1), calls(&node));
    let open = || Request::new(wire::OpenSessionRequest { topic: "t".into(), partition: 0, name: "n".into() });
    answer(calls.open_session(open())).await;
    let wire::Session { producer_id, epoch, .. } = answer(calls.open_session(open())).await;
    let append = |epoch, sequence| {
        let records = vec![wire::Record { time_ms: Some(5), ..Default::default() }; 2];
        let session = Some(wire::SessionPosition { producer_id, epoch, sequence });
        calls.append_records(Request::new(wire::AppendRecordsRequest { session, records, ..keyed(&[]) }))
    };
    for (sequence, expected) in [(0, (0, false)), (2, (2, false)), (0, (0, true))] {
        let receipt = answer(append(epoch, sequence)).await;
        assert_eq!((&*receipt.topic, (receipt.offset, receipt.repeated_append)), ("t", expected));
    }
    assert_eq!(refusal(append(epoch, 5)).await, (Reason::SequenceGap, 5, 4));
    assert_eq!(refusal(append(0, 4)).await, (Reason::SessionEpochOld, 0, 1));
}
