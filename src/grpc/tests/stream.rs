//! The stream of appends as a client sees it, called through the entrance.

use super::*;
use crate::entrance::routes;
use balsa_budget::Port;
use balsa_common::limits::RECORDS_MESSAGE_BYTES_MAX;
use balsa_group::driver::DriverRequest;
use balsa_server::rpc::Entrance;
use balsa_server::stub::replica;
use bytes::Bytes;
use futures::StreamExt;
use wire::append_stream_response::Outcome;
use wire::log_client::LogClient;
use wire::records_client::RecordsClient;

fn request(number: u64, topic: &str, batches: &[Bytes]) -> wire::AppendStreamRequest {
    let append = wire::AppendRequest { topic: topic.into(), batch: batches.concat().into(), ..Default::default() };
    wire::AppendStreamRequest { number, append: Some(append) }
}

/// All answers by their numbers, and the error that the stream ends with.
async fn append(
    node: &ServingNode,
    requests: Vec<wire::AppendStreamRequest>,
) -> (Vec<wire::AppendStreamResponse>, Option<Status>) {
    let entrance = Entrance::default();
    entrance.open(node.service.of_nobody());
    let mut client = LogClient::new(routes(&entrance, Port::Clients, Default::default()));
    // Each comes in a frame of its own.
    let requests = futures::stream::iter(requests).then(async |request| {
        settle().await;
        request
    });
    let mut stream = client.append_stream(requests).await.unwrap().into_inner();
    let mut answers = Vec::<wire::AppendStreamResponse>::new();
    loop {
        match stream.message().await {
            Ok(Some(answer)) => answers.push(answer),
            end => {
                answers.sort_by_key(|answer| (answer.number, answer.first));
                return (answers, end.err());
            }
        }
    }
}

fn receipt(answer: &wire::AppendStreamResponse) -> &wire::StreamReceipt {
    let Some(Outcome::Receipt(receipt)) = &answer.outcome else { panic!("{answer:?}") };
    receipt
}

fn reason(answer: &wire::AppendStreamResponse) -> Option<Reason> {
    let Some(Outcome::Failure(failure)) = &answer.outcome else { return None };
    failure.detail.as_ref().map(wire::ErrorDetail::reason)
}

#[tokio::test]
async fn each_answer_says_which_batches_it_is_for_and_a_receipt_where_and_when_they_are() {
    let node = ServingNode::among(1).await;
    let group = node.topic("t", 1, 1)[0];
    node.append_at(group, 500, small(3));
    node.driver().group(group).elect(Some(replica(1, 1)));
    let target = node.service.target_for(balsa_access::Operation::Write, "t", 0).await.unwrap();
    let once =
        numbered(node.service.appends().open_session(&target, String::new()).await.unwrap().session.producer_id, 0, 0);
    let mut damaged = small(1).to_vec();
    *damaged.last_mut().unwrap() ^= 1;
    let requests = vec![
        request(7, "t", &[once.clone(), once, damaged.into(), small(1), small(1)]),
        wire::AppendStreamRequest { number: 8, append: None },
    ];
    let (answers, end) = append(&node, requests).await;
    let outline: Vec<_> = answers.iter().map(|it| (it.number, it.first, it.more, reason(it).is_some())).collect();
    assert_eq!(outline, [(7, 0, 0, false), (7, 1, 0, false), (7, 2, 2, true), (8, 0, 0, true)]);
    assert_eq!((reason(&answers[3]), end.is_none()), (Some(Reason::InvalidArgument), true));
    let hash = vec![0; 32].into();
    let first = wire::StreamReceipt { offset: 3, count: 2, term: 2, hash, timestamp_ms: 500, ..Default::default() };
    assert_eq!(*receipt(&answers[0]), first);
    assert_eq!(*receipt(&answers[1]), wire::StreamReceipt { repeated_append: true, ..first });
}

#[tokio::test]
async fn a_request_that_is_too_large_ends_the_stream_behind_the_answers_to_all_before_it() {
    let node = ServingNode::among(1).await;
    let group = node.topic("t", 1, 1)[0];
    let batches = [small(2), vec![0; RECORDS_MESSAGE_BYTES_MAX].into(), small(1)];
    let (answers, end) =
        append(&node, (0..).zip(batches).map(|(number, it)| request(number, "t", &[it])).collect()).await;
    let end = detail(&end.expect("it ends with an error"));
    assert_eq!((end.reason(), end.outcome()), (Reason::TooLarge, wire::Outcome::DidNotHappen));
    assert_eq!((answers.len(), receipt(&answers[0]).count, node.offsets(group)), (1, 2, (0, 2)));
}

#[tokio::test]
async fn a_receipt_names_the_leader_once_that_is_another_node() {
    let node = ServingNode::among(2).await;
    let group = node.topic("t", 1, 2)[0];
    let entrance = Entrance::default();
    entrance.open(node.service.of_nobody());
    let mut client = LogClient::new(routes(&entrance, Port::Clients, Default::default()));
    // The first request is taken, and has no outcome yet while the topic of the second is looked for.
    let mut looks = node.hold(|request| matches!(request, DriverRequest::Tail { .. }));
    let requests = futures::stream::iter([request(0, "t", &[small(1)]), request(1, "x", &[small(1)])]);
    let answers = client.append_stream(requests).await.unwrap().into_inner();
    let look = looks.recv().await;
    node.driver().group(group).step_down(Some(replica(2, 1)));
    drop(look);
    let answers: Vec<_> = answers.map(Result::unwrap).collect().await;
    let first = answers.iter().find(|answer| answer.number == 0).unwrap();
    assert_eq!(receipt(first).leader, leader(2, 2));
}

#[tokio::test]
async fn plain_records_are_counted_and_measured_at_the_entrance() {
    let (node, entrance) = (ServingNode::among(1).await, Entrance::default());
    node.topic("t", 1, 1);
    entrance.open(node.service.of_nobody());
    let mut client = RecordsClient::new(routes(&entrance, Port::Clients, Default::default()));
    let of = |records| wire::AppendRecordsRequest { topic: "t".into(), records, ..Default::default() };
    let large = of(vec![wire::Record { value: Some(vec![0; 18 << 20].into()), ..Default::default() }]);
    let (bytes, many) = (large.encoded_len() as u64, of(vec![wire::Record::default(); 100_001]));
    for (request, numbers) in [(large, (bytes, 18 << 20)), (many, (100_001, 100_000))] {
        let refused = detail(&client.append_records(request).await.unwrap_err());
        assert_eq!((refused.reason(), (refused.wanted, refused.limit)), (Reason::TooLarge, numbers));
    }
    assert_eq!(client.append_records(of(vec![wire::Record::default(); 2])).await.unwrap().get_ref().count, 2);
}

#[tokio::test]
async fn a_stream_waits_for_memory_only_if_there_is_room_for_its_buffer() {
    let node = ServingNode::among(1).await;
    node.topic("t", 1, 1);
    let (budgets, one) = (node.service.budgets(), || append(&node, vec![request(0, "t", &[small(1)])]));
    let [appends, buffers] = [&budgets.appends, &budgets.paused_streams].map(exhaust);
    assert_eq!(reason(&one().await.0[0]), Some(Reason::Overloaded));
    drop(buffers);
    let release = async {
        while budgets.paused_streams.usage().used() == 0 {
            settle().await;
        }
        drop(appends);
    };
    assert_eq!(reason(&tokio::join!(one(), release).0 .0[0]), None);
}
