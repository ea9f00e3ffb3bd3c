//! Appends over a stream: which batches of which request get which outcome.

use crate::service::{AppendRequest, Cause, ClientGone, NumberedAppend, NumberedOutcome, Service, ServiceError};
use crate::stub::callers::right;
use crate::stub::serving::{exhaust, used};
use crate::stub::serving::{large, small, ServingNode};
use crate::stub::{at_once, settle};
use balsa_access::{AccessChange, Kind, Operation};
use balsa_client::AppendConditions;
use balsa_common::ids::{GroupId, NodeId, Offset};
use balsa_common::limits::STREAM_APPENDS_INFLIGHT_MAX;
use balsa_common::metrics::Failure;
use balsa_group::driver::DriverRequest;
use balsa_peers::{ForwardError, NotSent};
use balsa_state::catalog::{CatalogCommand, TopicKind};
use bytes::Bytes;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;

struct Stream {
    requests: mpsc::UnboundedSender<Result<NumberedAppend, ClientGone>>,
    outcomes: mpsc::Receiver<Vec<NumberedOutcome>>,
}

impl Stream {
    fn of(service: &Service) -> Stream {
        let (requests, taken) = mpsc::unbounded_channel();
        Stream { requests, outcomes: service.appends().append_stream(UnboundedReceiverStream::new(taken)) }
    }

    fn send(&self, number: u64, append: AppendRequest) {
        assert!(self.requests.send(Ok(NumberedAppend { number, append: Ok(append) })).is_ok());
    }

    /// All outcomes that come without another request, by number and first batch.
    async fn outcomes(&mut self) -> Vec<String> {
        let mut all = Vec::new();
        settle().await;
        while let Ok(outcomes) = self.outcomes.try_recv() {
            all.extend(outcomes);
            settle().await;
        }
        all.sort_by_key(|one| (one.place.number, one.place.first));
        let line = |NumberedOutcome { place, outcome }| {
            let outcome = outcome
                .map_or_else(|error| error.to_string(), |it| format!("{}@{}", it.receipt.partition, it.receipt.offset));
            format!("{} {}+{}: {outcome}", place.number, place.first, place.batches)
        };
        all.into_iter().map(line).collect()
    }
}

fn to(partition: u32, batches: &[Bytes]) -> AppendRequest {
    AppendRequest {
        topic: "t".into(),
        partition,
        batch: batches.concat().into(),
        conditions: AppendConditions::default(),
        input_digest: None,
    }
}

async fn with_topic() -> (ServingNode, Vec<GroupId>, Stream) {
    let node = ServingNode::among(1).await;
    let (groups, stream) = (node.topic("t", 2, 1), Stream::of(&node.service));
    (node, groups, stream)
}

#[tokio::test]
async fn batches_keep_their_places_over_several_entries_and_all_behind_a_refused_one_are_refused() {
    let (node, _, mut stream) = with_topic().await;
    node.topic("u", 1, 1);
    node.limit_batches("t", 200_000);
    stream.send(1, to(0, &[small(2), large(1, 150_000), large(1, 150_000), small(1), large(1, 200_000), small(1)]));
    stream.send(2, to(1, &[small(1)]));
    stream.send(3, to(0, &[small(1)]));
    stream.send(4, AppendRequest { topic: "u".into(), ..to(0, &[small(1)]) });
    let refused = "1 4+2: the record batch is refused: batch is 200072 bytes; at most 200000 are allowed";
    let expected =
        ["1 0+1: 0@0", "1 1+1: 0@2", "1 2+1: 0@3", "1 3+1: 0@4", refused, "2 0+1: 1@0", "3 0+1: 0@5", "4 0+1: 0@0"];
    assert_eq!(stream.outcomes().await, expected);
    let counted = &node.service.metrics().appends;
    let (failures, timed): (u64, u64) =
        (counted.failures.iter().map(|it| it.get()).sum(), counted.durations.get().1.iter().sum());
    assert_eq!((counted.requests.get(), counted.records.get(), failures, timed), (4, 8, 2, 7));
    assert_eq!(used(&node.service.budgets().appends).await, 0, "all room has come back");
}

#[tokio::test]
async fn a_refused_request_leaves_the_stream_and_its_number_in_use() {
    let (node, groups, mut stream) = with_topic().await;
    let under = |expected_offset: Option<u64>, token: u64, batches: &[Bytes]| AppendRequest {
        conditions: AppendConditions { expected_offset: expected_offset.map(Offset), fence: Some(("f".into(), token)) },
        ..to(0, batches)
    };
    stream.send(1, under(Some(0), 5, &[small(1)]));
    stream.send(2, under(Some(0), 5, &[small(1)]));
    stream.send(3, under(Some(1), 5, &[small(1), small(1)]));
    stream.send(4, under(None, 4, &[small(1), small(1)]));
    stream.send(5, to(2, &[small(1), small(1)]));
    stream.send(6, to(0, &vec![small(1); 1_025]));
    stream.send(1, to(0, &[small(1)]));
    let senseless = NumberedAppend { number: 7, append: Err(Cause::Invalid("senseless".into())) };
    assert!(stream.requests.send(Ok(senseless)).is_ok());
    let expected = [
        "1 0+1: request number 1 is already in flight",
        "1 0+1: 0@0",
        "2 0+1: t/0: ",
        "3 0+2: an expected offset requires exactly one batch",
        "4 0+1: t/0: ",
        "4 1+1: t/0: ",
        "5 0+2: topic \"t\" has partitions 0 to 1",
        "6 0+1025: the number of batches in a request is 1025",
        "7 0+1: senseless",
    ];
    let outcomes = stream.outcomes().await;
    assert!(
        outcomes.len() == 9 && outcomes.iter().zip(expected).all(|(line, start)| line.starts_with(start)),
        "{outcomes:#?}"
    );

    stream.send(1, to(0, &vec![small(1); 1_024]));
    assert_eq!((stream.outcomes().await.len(), node.offsets(groups[0])), (1_024, (0, 1_025)));
    let all_room = exhaust(&node.service.budgets().appends);
    stream.send(1, to(0, &[small(1)]));
    stream.send(2, to(0, &[small(1)]));
    assert!(stream.outcomes().await.is_empty(), "without memory, a stream waits");
    drop(all_room);
    assert_eq!(stream.outcomes().await, ["1 0+1: 0@1025", "2 0+1: 0@1026"]);
}

#[tokio::test]
async fn a_stream_notices_that_its_leader_its_topic_or_its_right_is_gone() {
    let (node, groups, _) = with_topic().await;
    node.allow_ann(&[(Operation::Write, Kind::Topic, "t")]);
    let mut stream = Stream::of(&node.user("ann").await);
    let mut append = async || {
        stream.send(1, to(0, &[small(1)]));
        stream.outcomes().await.remove(0)
    };
    assert_eq!(append().await, "1 0+1: 0@0");
    node.driver().group(groups[0]).step_down(None);
    assert!(append().await.starts_with("1 0+1: t/0 has no leader"));
    node.change(CatalogCommand::DeleteTopic { name: "t".into() });
    assert!(append().await.starts_with("1 0+1: there is no topic"));
    node.host(node.create_topic("t", 1), TopicKind::Records);
    assert_eq!(append().await, "1 0+1: 0@0");
    node.change_rights_at_once(vec![AccessChange::Revoke(right("ann", Operation::Write, Kind::Topic, "t"))]);
    assert_eq!(append().await, "1 0+1: user ann may not write topic 't'");
}

#[tokio::test]
async fn all_that_was_sent_is_answered_before_a_stream_ends_and_stored_though_its_client_is_gone() {
    let (node, groups, stream) = with_topic().await;
    (0..3).for_each(|number| stream.send(number, to(0, &[small(1)])));
    let Stream { requests, mut outcomes } = stream;
    drop(requests);
    let mut answered = 0;
    while let Some(some) = at_once(outcomes.recv()).await {
        answered += some.iter().filter(|one| one.outcome.as_ref().is_ok_and(|it| it.leader.is_none())).count();
    }
    assert_eq!(answered, 3);

    let mut broken = Stream::of(&node.service);
    broken.send(1, to(1, &[small(1)]));
    assert!(broken.requests.send(Err(ClientGone)).is_ok());
    assert_eq!((broken.outcomes().await.len(), node.offsets(groups[1])), (0, (0, 1)));
}

#[tokio::test]
async fn a_client_that_takes_no_answers_is_not_read_until_it_does() {
    let (node, groups, mut stream) = with_topic().await;
    let batches = vec![small(1); 256];
    let all = 6 * STREAM_APPENDS_INFLIGHT_MAX as u64;
    (0..all / 256).for_each(|number| stream.send(number, to(0, &batches)));
    settle().await;
    let stored = node.offsets(groups[0]).1;
    assert!((STREAM_APPENDS_INFLIGHT_MAX as u64..all / 2).contains(&stored), "{stored}");
    assert_eq!(stream.outcomes().await.len() as u64, all);
}

#[tokio::test]
async fn what_a_leader_elsewhere_says_of_a_command_keeps_its_meaning() {
    let (here, groups, _) = with_topic().await;
    let node = NodeId(2);
    let said = |code| {
        let mut error = ForwardError::Failure { node, failure: Default::default() };
        if let ForwardError::Failure { failure, .. } = &mut error {
            failure.code = code;
        }
        error
    };
    for (error, expected) in [
        (said(1), Failure::NoLeader),
        (said(2), Failure::Overloaded),
        (said(3), Failure::DiskFull),
        (said(5), Failure::TimedOut),
        (ForwardError::Broken { node }, Failure::TimedOut),
        (NotSent::NotConnected { node }.into(), Failure::NoLeader),
        (NotSent::Overloaded { node, held: 2, limit: 1 }.into(), Failure::Overloaded),
    ] {
        let error = ServiceError::from(here.service.route_failed("t/0".into(), groups[0], error.into()));
        assert!(error.failure() == expected, "{error:?}");
    }
}

#[tokio::test]
async fn batches_share_an_entry_only_as_long_as_it_has_room() {
    let (node, ..) = with_topic().await;
    let target = node.service.target_for(Operation::Write, "t", 0).await.unwrap();
    let batches = [100_000, 100_000, 100_000, 1_000_000, 1].map(|bytes| large(1, bytes)).concat();
    let mut entries = Vec::new();
    super::commands(&target, batches.into(), AppendConditions::default(), None, 5, &mut entries).unwrap();
    assert_eq!(entries.iter().map(|entry| entry.count()).collect::<Vec<_>>(), [2, 1, 1, 1]);
}

#[tokio::test]
async fn answers_that_wait_for_a_slow_client_outlast_its_last_request() {
    let (_node, _, stream) = with_topic().await;
    for number in 0..8 {
        stream.send(number, to(0, &[small(1)]));
        settle().await;
    }
    let mut ended = Stream { requests: mpsc::unbounded_channel().0, outcomes: stream.outcomes };
    drop(stream.requests);
    assert_eq!(ended.outcomes().await, Vec::from_iter((0..8).map(|number| format!("{number} 0+1: 0@{number}"))));
    assert!(at_once(ended.outcomes.recv()).await.is_none());
}

#[tokio::test]
async fn each_batch_that_is_passed_on_has_an_answer_of_its_own_that_names_the_leader() {
    let node = ServingNode::among(2).await;
    let (groups, mut stream) = (node.topic("t", 2, 1), Stream::of(&node.service));
    node.give_away(groups[1], 2);
    stream.send(7, to(1, &[small(1), large(1, 300_000), small(1)]));
    let answers = at_once(stream.outcomes.recv()).await.unwrap();
    let refused = answers[0].outcome.as_ref().err().unwrap();
    assert_eq!((answers[0].place.first, refused.leader.as_ref().map(|leader| leader.node)), (0, Some(NodeId(2))));
    let rest =
        (answers.len()..3).map(|first| format!("7 {first}+1: t/1 has no leader: without node 2 there is no majority"));
    assert_eq!(stream.outcomes().await, Vec::from_iter(rest));
    assert_eq!(node.metrics.appends.failures[Failure::NoQuorum as usize].get(), 3);
}

#[tokio::test]
async fn an_open_stream_goes_by_the_largest_batch_that_its_topic_allows_now() {
    let (node, _, mut stream) = with_topic().await;
    let too_large = "1 0+1: the record batch is refused: batch is 200072 bytes; at most 200000 are allowed";
    for (limit, expected) in [(300_000, "1 0+1: 0@0"), (200_000, too_large), (300_000, "1 0+1: 0@1")] {
        node.limit_batches("t", limit);
        stream.send(1, to(0, &[large(1, 200_000)]));
        assert_eq!(stream.outcomes().await, [expected]);
    }
}

#[tokio::test]
async fn what_is_ready_for_a_leader_here_is_handed_over_before_anything_is_passed_on() {
    let node = ServingNode::among(2).await;
    let (groups, stream) = (node.topic("t", 2, 1), Stream::of(&node.service));
    node.give_away(groups[1], 2);
    // The search for an unknown topic keeps the stream in its turn.
    let _searches = node.hold(|request| matches!(request, DriverRequest::Tail { .. }));
    stream.send(1, to(0, &[small(1)]));
    stream.send(2, to(1, &[small(1)]));
    stream.send(3, AppendRequest { topic: "unknown".into(), ..to(0, &[small(1)]) });
    settle().await;
    assert_eq!(node.offsets(groups[0]), (0, 1));
}
