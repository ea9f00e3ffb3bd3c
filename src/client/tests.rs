//! The client against a server that loses answers, refuses, and breaks streams on purpose. The server's log is a model
//! of a partition: dense offsets, sessions that recognise a repetition and refuse a gap.

mod errors;
mod internal;
mod tries;

use super::*;
use balsa_batch::{records, split, stamp, validate, BatchBuilder, RecordRef};
use balsa_common::limits::BATCH_BYTES_MAX;
use balsa_common::wire::log_server::{Log, LogServer};
use balsa_common::wire::producers_server::{Producers, ProducersServer};
use balsa_common::wire::topics_server::{Topics, TopicsServer};
use balsa_common::wire::{self, append_stream_response::Outcome as Answer};
use parking_lot::Mutex;
use prost::Message;
use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::Stream;
use tonic::{Request, Response, Status, Streaming};

/// What goes wrong with an append, instead of its answer.
#[derive(Clone, Debug)]
enum Fault {
    /// Nothing.
    None,
    /// It is appended, and the connection breaks before the answer.
    LoseAnswer,
    /// The connection breaks before it is appended.
    LoseRequest,
    /// It is refused.
    Refuse(wire::ErrorDetail),
}

#[derive(Debug, Default)]
struct Partition {
    batches: Vec<(u64, Bytes)>,
    tail: u64,
    /// Per session: the next sequence, and the offset that each batch got by its first sequence.
    sessions: BTreeMap<u64, (u32, BTreeMap<u32, u64>)>,
    opened: u64,
    /// Term and address of who leads, as far as this server knows.
    leader: Option<(u64, String)>,
    described: u64,
    /// Appends are never answered.
    hangs: bool,
    /// No session can be opened any more.
    full: bool,
    faults: VecDeque<Fault>,
    /// Answers a read stream gives before it breaks; none: it never does.
    read_answers: Option<usize>,
    /// A batch that reads leave out.
    hidden: Option<usize>,
    /// Where the log starts, and where it is trimmed to right before each read.
    start: u64,
    trims: VecDeque<u64>,
}

/// One server with one topic `t` of one partition.
#[derive(Clone, Default)]
struct Fake(Arc<Mutex<Partition>>);

type Reply<T> = Result<Response<T>, Status>;
type Answers<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

fn detail(reason: wire::Reason, outcome: wire::Outcome) -> wire::ErrorDetail {
    wire::ErrorDetail { outcome: outcome as i32, reason: reason as i32, ..Default::default() }
}

fn status(detail: &wire::ErrorDetail) -> Status {
    let any = wire::AnyDetail {
        type_url: "type.googleapis.com/balsa.v1.ErrorDetail".into(),
        value: detail.encode_to_vec().into(),
    };
    let rpc = wire::RpcStatus { code: 14, message: "no".into(), details: vec![any] };
    Status::with_details(tonic::Code::Unavailable, "no", rpc.encode_to_vec().into())
}

impl Fake {
    async fn serve(&self) -> String {
        self.serve_after(Duration::ZERO).await
    }

    /// The same of one that takes connections at once, and says nothing for so long.
    async fn serve_after(&self, silence: Duration) -> String {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let incoming = tonic::transport::server::TcpIncoming::from(listener);
        let server = tonic::transport::Server::builder()
            .add_service(TopicsServer::new(self.clone()))
            .add_service(LogServer::new(self.clone()))
            .add_service(ProducersServer::new(self.clone()));
        tokio::spawn(async move {
            tokio::time::sleep(silence).await;
            server.serve_with_incoming(incoming).await
        });
        address
    }

    fn with<T>(&self, f: impl FnOnce(&mut Partition) -> T) -> T {
        f(&mut self.0.lock())
    }

    fn values(&self) -> Vec<String> {
        let batches = self.with(|partition| partition.batches.clone());
        let values = batches.iter().flat_map(|(_, batch)| records(batch)).filter_map(|record| record.value);
        values.map(|value| String::from_utf8_lossy(&value).to_string()).collect()
    }

    fn append_batch(&self, batch: &Bytes) -> Result<wire::StreamReceipt, wire::ErrorDetail> {
        let summary = validate(batch, BATCH_BYTES_MAX).unwrap();
        self.with(|partition| {
            let mut offset = partition.tail;
            let mut repeated_append = false;
            if let Some(producer) = summary.producer() {
                let Some((next, known)) = partition.sessions.get_mut(&producer.id.0) else {
                    return Err(detail(wire::Reason::SessionUnknown, wire::Outcome::MayHaveHappened));
                };
                if let Some(first) = known.get(&producer.base_sequence) {
                    (offset, repeated_append) = (*first, true);
                } else if producer.base_sequence != *next {
                    return Err(detail(wire::Reason::SequenceGap, wire::Outcome::DidNotHappen));
                } else {
                    known.insert(producer.base_sequence, offset);
                    *next += summary.count;
                }
            }
            if !repeated_append {
                let mut stamped = batch.to_vec();
                stamp(&mut stamped, Offset(offset), Term(1));
                partition.batches.push((offset, stamped.into()));
                partition.tail += u64::from(summary.count);
            }
            let hash = vec![0; 32].into();
            Ok(wire::StreamReceipt {
                offset,
                count: summary.count,
                term: 1,
                hash,
                repeated_append,
                ..Default::default()
            })
        })
    }

    /// The answer to an append; `None` where the connection breaks instead.
    fn answer(&self, batch: &Bytes) -> Option<Result<wire::StreamReceipt, wire::ErrorDetail>> {
        match self.with(|partition| partition.faults.pop_front()).unwrap_or(Fault::None) {
            Fault::None => Some(self.append_batch(batch)),
            Fault::LoseAnswer => {
                let _ = self.append_batch(batch);
                None
            }
            Fault::LoseRequest => None,
            Fault::Refuse(detail) => Some(Err(detail)),
        }
    }
}

impl Topics for Fake {
    async fn create_topic(&self, _: Request<wire::CreateTopicRequest>) -> Reply<wire::Topic> {
        Err(Status::unimplemented("not here"))
    }
    async fn list_topics(&self, _: Request<wire::ListTopicsRequest>) -> Reply<wire::ListTopicsResponse> {
        Err(Status::unimplemented("not here"))
    }
    async fn measure_topics(&self, _: Request<wire::MeasureTopicsRequest>) -> Reply<wire::MeasureTopicsResponse> {
        Err(Status::unimplemented("not here"))
    }
    async fn describe_topic(&self, request: Request<wire::DescribeTopicRequest>) -> Reply<wire::Topic> {
        let leader = self.with(|partition| {
            partition.described += 1;
            partition.leader.clone()
        });
        let leader = leader.map(|(term, address)| wire::Leader { node: 1, term, address });
        let partitions = vec![wire::Partition { leader, ..Default::default() }];
        Ok(Response::new(wire::Topic { name: request.into_inner().name, partitions, ..Default::default() }))
    }
    async fn alter_topic(&self, _: Request<wire::AlterTopicRequest>) -> Reply<wire::Topic> {
        Err(Status::unimplemented("not here"))
    }
    async fn delete_topic(&self, _: Request<wire::DeleteTopicRequest>) -> Reply<wire::DeleteTopicResponse> {
        Err(Status::unimplemented("not here"))
    }
    async fn compact_partition(
        &self,
        _: Request<wire::CompactPartitionRequest>,
    ) -> Reply<wire::CompactPartitionResponse> {
        Err(Status::unimplemented("not here"))
    }
    async fn describe_index(&self, _: Request<wire::DescribeIndexRequest>) -> Reply<wire::IndexStatus> {
        Err(Status::unimplemented("not here"))
    }
    async fn describe_compaction(&self, _: Request<wire::DescribeCompactionRequest>) -> Reply<wire::CompactionStatus> {
        Err(Status::unimplemented("not here"))
    }
    async fn defaults(&self, _: Request<wire::TopicDefaults>) -> Reply<wire::TopicDefaults> {
        Err(Status::unimplemented("not here"))
    }
}

impl Producers for Fake {
    async fn open_session(&self, _: Request<wire::OpenSessionRequest>) -> Reply<wire::Session> {
        if self.with(|partition| partition.full) {
            return Err(status(&detail(wire::Reason::LimitReached, wire::Outcome::DidNotHappen)));
        }
        let producer_id = self.with(|partition| {
            partition.opened += 1;
            partition.sessions.insert(partition.opened, (0, BTreeMap::new()));
            partition.opened
        });
        Ok(Response::new(wire::Session { producer_id, window_batches: 8, ..Default::default() }))
    }
    async fn close_session(&self, _: Request<wire::CloseSessionRequest>) -> Reply<wire::CloseSessionResponse> {
        Ok(Response::new(wire::CloseSessionResponse {}))
    }
}

impl Log for Fake {
    type AppendStreamStream = Answers<wire::AppendStreamResponse>;
    type ReadStream = Answers<wire::ReadResponse>;

    async fn append(&self, request: Request<wire::AppendRequest>) -> Reply<wire::Receipt> {
        if self.with(|partition| partition.hangs) {
            std::future::pending::<()>().await;
        }
        match self.answer(&request.into_inner().batch) {
            // What a client sees of a connection that broke: a status without details.
            None => Err(Status::unknown("connection reset")),
            Some(Err(detail)) => Err(status(&detail)),
            Some(Ok(receipt)) => Ok(Response::new(wire::Receipt {
                offset: receipt.offset,
                count: receipt.count,
                hash: receipt.hash,
                ..Default::default()
            })),
        }
    }

    async fn append_stream(
        &self,
        request: Request<Streaming<wire::AppendStreamRequest>>,
    ) -> Reply<Self::AppendStreamStream> {
        let (out, answers) = mpsc::channel(64);
        let (fake, mut requests) = (self.clone(), request.into_inner());
        tokio::spawn(async move {
            while let Ok(Some(request)) = requests.message().await {
                let mut answers: Vec<wire::AppendStreamResponse> = Vec::new();
                for (first, batch) in (0..).zip(split(&request.append.unwrap().batch)) {
                    let last = answers.last_mut();
                    let outcome = match fake.answer(&batch) {
                        None => {
                            let _ = out.send(Err(Status::unknown("connection reset"))).await;
                            return;
                        }
                        Some(Ok(receipt)) => {
                            match last.and_then(|answer| Some((answer.outcome.as_mut()?, &mut answer.more))) {
                                Some((Answer::Receipt(before), more))
                                    if !before.repeated_append && !receipt.repeated_append =>
                                {
                                    before.count += receipt.count;
                                    *more += 1;
                                    continue;
                                }
                                _ => Answer::Receipt(receipt),
                            }
                        }
                        Some(Err(detail)) => Answer::Failure(wire::StreamFailure {
                            code: 14,
                            message: "no".into(),
                            detail: Some(detail),
                        }),
                    };
                    answers.push(wire::AppendStreamResponse {
                        number: request.number,
                        first,
                        more: 0,
                        outcome: Some(outcome),
                    });
                }
                for answer in answers {
                    if out.send(Ok(answer)).await.is_err() {
                        return;
                    }
                }
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(answers))))
    }

    async fn read(&self, request: Request<wire::ReadRequest>) -> Reply<Self::ReadStream> {
        let Some(wire::read_request::From::Offset(from)) = request.into_inner().from else {
            return Err(Status::invalid_argument("the client resolves where to start"));
        };
        let (batches, breaks_after, hidden, start) = self.with(|partition| {
            partition.start = partition.trims.pop_front().unwrap_or(partition.start);
            (partition.batches.clone(), partition.read_answers, partition.hidden, partition.start)
        });
        if from < start {
            return Err(status(&detail(wire::Reason::OffsetTrimmed, wire::Outcome::DidNotHappen)));
        }
        let mut answers = Vec::new();
        for (number, (offset, batch)) in batches.into_iter().enumerate() {
            let end = offset + u64::from(batch::peek(&batch).unwrap().count);
            if end <= from || hidden == Some(number) {
                continue;
            }
            if breaks_after == Some(answers.len()) {
                answers.push(Err(Status::unknown("connection reset")));
                break;
            }
            let batches = vec![wire::ReadBatch { batch, timestamp_ms: 1, hash: 0 }];
            answers.push(Ok(wire::ReadResponse { batches, ..Default::default() }));
        }
        if answers.is_empty() {
            answers.push(Ok(wire::ReadResponse::default())); // so that the reader knows that it is connected
        }
        Ok(Response::new(Box::pin(tokio_stream::iter(answers))))
    }

    async fn tail(&self, _: Request<wire::TailRequest>) -> Reply<wire::TailResponse> {
        let (start, tail) = self.with(|partition| (partition.start, partition.tail));
        Ok(Response::new(wire::TailResponse { start, tail, ..Default::default() }))
    }
    async fn offset_for_time(&self, _: Request<wire::OffsetForTimeRequest>) -> Reply<wire::OffsetForTimeResponse> {
        Ok(Response::new(wire::OffsetForTimeResponse { offset: self.with(|partition| partition.start) }))
    }
    async fn trim(&self, _: Request<wire::TrimRequest>) -> Reply<wire::TrimResponse> {
        Err(Status::unimplemented("not asked for in these tests"))
    }

    async fn list_fences(&self, _: Request<wire::ListFencesRequest>) -> Reply<wire::ListFencesResponse> {
        Err(Status::unimplemented("not here"))
    }
    async fn remove_fence(&self, _: Request<wire::RemoveFenceRequest>) -> Reply<wire::RemoveFenceResponse> {
        Err(Status::unimplemented("not here"))
    }
    async fn raise_fence(&self, _: Request<wire::RaiseFenceRequest>) -> Reply<wire::Receipt> {
        Err(Status::unimplemented("not here"))
    }
}

fn client(address: &str) -> Client {
    let options = ClientOptions { timeout: Duration::from_secs(10), seed: 1, ..ClientOptions::default() };
    Client::connect(vec![address.to_string()], options).unwrap()
}

async fn fake_and_client() -> (Fake, Client) {
    let fake = Fake::default();
    let client = client(&fake.serve().await);
    (fake, client)
}

/// Small batches, so that many are in flight.
fn small_batches() -> ProducerOptions {
    let (linger, batch_records) = (Duration::ZERO, 3);
    ProducerOptions { linger, batch_records, timeout: Duration::from_secs(10), ..ProducerOptions::default() }
}

async fn send(producer: &Producer, value: &str) -> Result<(), ClientError> {
    let record = RecordRef { value: Some(value.as_bytes()), ..RecordRef::default() };
    producer.send(Outgoing { partition: None, record }).await
}

async fn append(client: &Client, value: &str) -> Result<Receipt, ClientError> {
    let mut builder = BatchBuilder::new();
    builder.push(RecordRef { value: Some(value.as_bytes()), ..RecordRef::default() }).unwrap();
    client.append("t", 0, builder.build(), &AppendConditions::default()).await
}

#[tokio::test]
async fn whatever_breaks_a_producer_in_a_session_appends_each_record_once_and_in_order() {
    let runs = (0..6).map(async |seed| {
        let (fake, client) = fake_and_client().await;
        let jitter = Jitter::new(seed);
        let no_leader = detail(wire::Reason::NoLeader, wire::Outcome::DidNotHappen);
        let lost = detail(wire::Reason::TimedOut, wire::Outcome::MayHaveHappened);
        let faults = (0..200).map(|_| match jitter.next() % 24 {
            0 => Fault::LoseAnswer,
            1 => Fault::LoseRequest,
            2 => Fault::Refuse(no_leader.clone()),
            3 => Fault::Refuse(lost.clone()),
            _ => Fault::None,
        });
        fake.with(|partition| partition.faults = faults.collect());
        let (producer, mut deliveries) = Producer::open(&client, "t", small_batches()).await.unwrap();
        let sent: Vec<String> = (0..500).map(|number| format!("record {number}")).collect();
        for value in &sent {
            send(&producer, value).await.unwrap();
        }
        producer.flush().await.unwrap();
        drop(producer);
        assert_eq!(fake.values(), sent, "seed {seed}");
        let mut next = 0;
        while let Some(delivery) = deliveries.next().await {
            let receipt = delivery.result.unwrap();
            assert_eq!(receipt.offset, Offset(next), "receipts name the offsets, in order; seed {seed}");
            next += u64::from(receipt.count);
        }
        assert_eq!(next, 500);
    });
    futures::future::join_all(runs).await;
}

#[tokio::test]
async fn a_forgotten_session_is_not_opened_again_to_send_something_twice() {
    let (fake, client) = fake_and_client().await;
    let unknown = detail(wire::Reason::SessionUnknown, wire::Outcome::MayHaveHappened);
    fake.with(|partition| partition.faults = VecDeque::from([Fault::LoseAnswer, Fault::Refuse(unknown)]));
    let (producer, _deliveries) = Producer::open(&client, "t", small_batches()).await.unwrap();
    send(&producer, "once").await.unwrap();
    let error = producer.flush().await.unwrap_err();
    assert_eq!((error.reason(), error.outcome()), (Some(Reason::SessionUnknown), Outcome::MayHaveHappened));
    assert!(send(&producer, "behind the gap").await.is_err());
    assert_eq!(fake.with(|partition| partition.opened), 1);
    assert_eq!(fake.values(), ["once"]);
}

#[tokio::test]
async fn records_that_wait_for_a_session_that_is_refused_are_all_told_of() {
    let (fake, client) = fake_and_client().await;
    fake.with(|partition| partition.full = true);
    let (producer, mut deliveries) = Producer::open(&client, "t", small_batches()).await.unwrap();
    let mut given = 0;
    while given < 7 && send(&producer, "never").await.is_ok() {
        given += 1;
    }
    assert!(producer.flush().await.is_err());
    drop(producer);
    let mut told = 0;
    while let Some(delivery) = deliveries.next().await {
        assert_eq!(delivery.result.unwrap_err().outcome(), Outcome::DidNotHappen);
        told += delivery.count;
    }
    assert_eq!((told, fake.values()), (given, Vec::new()));
}

#[tokio::test]
async fn without_a_session_a_lost_answer_is_reported_and_not_repeated() {
    let (fake, client) = fake_and_client().await;
    fake.with(|partition| partition.faults.push_back(Fault::LoseAnswer));
    let error = append(&client, "a").await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::MayHaveHappened);
    assert_eq!(fake.values(), ["a"]);
    let options = ProducerOptions { session: SessionChoice::Off, ..small_batches() };
    let (producer, _deliveries) = Producer::open(&client, "t", options).await.unwrap();
    fake.with(|partition| partition.faults.push_back(Fault::LoseAnswer));
    send(&producer, "b").await.unwrap();
    assert_eq!(producer.flush().await.unwrap_err().outcome(), Outcome::MayHaveHappened);
    assert_eq!(fake.values(), ["a", "b"]);
}

/// Deliveries name no records: they come in the order in which the records were given, so that one out of its turn is
/// told of others.
#[tokio::test]
async fn a_producer_that_fails_tells_first_what_was_under_way_and_then_what_waited() {
    let unknown = detail(wire::Reason::SessionUnknown, wire::Outcome::MayHaveHappened);
    let ends = [(SessionChoice::Off, Fault::LoseAnswer), (SessionChoice::Anonymous, Fault::Refuse(unknown))];
    for (session, end) in ends {
        for before in 0..8 {
            let (fake, client) = fake_and_client().await;
            let mut faults = vec![Fault::None; before];
            // In a session a lost answer alone would be made good by a second try.
            faults.extend([Fault::LoseAnswer, end.clone()]);
            fake.with(|partition| partition.faults = faults.into());
            let options = ProducerOptions { session: session.clone(), ..small_batches() };
            let (producer, mut deliveries) = Producer::open(&client, "t", options).await.unwrap();
            let sent: Vec<String> = (0..60).map(|number| format!("record {number}")).collect();
            let mut given = 0;
            while given < sent.len() && send(&producer, &sent[given]).await.is_ok() {
                given += 1;
            }
            assert!(producer.flush().await.is_err());
            drop(producer);
            let mut told = Vec::new();
            while let Some(delivery) = deliveries.next().await {
                let outcome = delivery.result.map(|_| ()).map_err(|error| error.outcome());
                told.extend(vec![outcome; delivery.count as usize]);
            }
            assert_eq!(told.len(), given, "{session:?}, after {before} batches");
            let rank = |outcome: &Result<(), Outcome>| match outcome {
                Ok(()) => 0,
                Err(Outcome::MayHaveHappened) => 1,
                Err(Outcome::DidNotHappen) => 2,
            };
            assert!(told.is_sorted_by_key(rank), "{session:?}, after {before} batches: {told:?}");
            assert!(told.contains(&Err(Outcome::MayHaveHappened)), "{session:?}, after {before} batches: {told:?}");
            let there = fake.values();
            for (value, outcome) in sent.iter().zip(&told) {
                let is_there = there.contains(value);
                let lie = (outcome.is_ok() && !is_there) || (*outcome == Err(Outcome::DidNotHappen) && is_there);
                assert!(!lie, "{session:?}, after {before} batches: {value} was told {outcome:?}");
            }
        }
    }
}

#[tokio::test]
async fn what_did_not_happen_is_tried_again_even_without_a_session() {
    let (fake, client) = fake_and_client().await;
    let overloaded = Fault::Refuse(detail(wire::Reason::Overloaded, wire::Outcome::DidNotHappen));
    fake.with(|partition| partition.faults = VecDeque::from([overloaded.clone(), overloaded]));
    let receipt = append(&client, "a").await.unwrap();
    assert_eq!((receipt.offset, fake.values()), (Offset(0), vec!["a".to_string()]));
}

#[tokio::test]
async fn a_refusal_that_names_the_leader_is_followed_there() {
    let (follower, leader) = (Fake::default(), Fake::default());
    let address = leader.serve().await;
    let hint = wire::Leader { node: 2, term: 7, address: address.clone() };
    let refusal =
        wire::ErrorDetail { leader: Some(hint), ..detail(wire::Reason::NoLeader, wire::Outcome::DidNotHappen) };
    follower.with(|partition| partition.faults = vec![Fault::Refuse(refusal); 100].into());
    let client = client(&follower.serve().await);
    append(&client, "a").await.unwrap();
    assert_eq!(leader.values(), ["a"]);
    assert_eq!(client.shared.connections.leader_of("t", 0), Some(address));
}

async fn read_values(client: &Client, options: SubscriptionOptions) -> Result<Vec<String>, ClientError> {
    let mut subscription = Subscription::open(client, "t", options).await.unwrap();
    let mut values = Vec::new();
    while let Some(chunk) = subscription.next().await {
        let chunk_values = chunk?.records().filter_map(|record| record.value).collect::<Vec<Bytes>>();
        values.extend(chunk_values.iter().map(|value| String::from_utf8_lossy(value).to_string()));
    }
    Ok(values)
}

async fn fake_with_records(count: usize) -> (Fake, Client, Vec<String>) {
    let (fake, client) = fake_and_client().await;
    let (producer, _) = Producer::open(&client, "t", small_batches()).await.unwrap();
    let sent: Vec<String> = (0..count).map(|number| number.to_string()).collect();
    for value in &sent {
        send(&producer, value).await.unwrap();
    }
    producer.flush().await.unwrap();
    (fake, client, sent)
}

#[tokio::test]
async fn a_subscription_survives_broken_streams_without_a_gap_or_a_double() {
    let (fake, client, sent) = fake_with_records(100).await;
    for answers in [1, 2, 5] {
        fake.with(|partition| partition.read_answers = Some(answers));
        for (from, count_max) in [(0, None), (1, None), (50, Some(10)), (98, Some(1))] {
            let options = SubscriptionOptions { from: ReadFrom::Offset(Offset(from)), count_max, ..Default::default() };
            let end = count_max.map_or(100, |count| from + count) as usize;
            let values = read_values(&client, options).await.unwrap();
            assert_eq!(values, sent[from as usize..end], "from {from}, {count_max:?}, broken after {answers}");
        }
    }
}

/// Where a subscription may start that names no offset.
const UNNUMBERED: [ReadFrom; 2] = [ReadFrom::Earliest, ReadFrom::Time(TimestampMs(0))];

#[tokio::test]
async fn a_subscription_that_began_never_skips_what_was_trimmed_while_it_reconnects() {
    let (fake, client, sent) = fake_with_records(30).await;
    for from in UNNUMBERED {
        fake.with(|partition| {
            (partition.start, partition.trims, partition.read_answers) = (0, [0, 20].into(), Some(2));
        });
        let options = SubscriptionOptions { from, ..Default::default() };
        let mut subscription = Subscription::open(&client, "t", options).await.unwrap();
        let mut values = Vec::new();
        let error = loop {
            match subscription.next().await.expect("it does not end without a word") {
                Ok(chunk) => values.extend(chunk.records().filter_map(|record| record.value)),
                Err(error) => break error,
            }
        };
        assert_eq!(error.reason(), Some(Reason::OffsetTrimmed), "{from:?}: {error}");
        assert!(!values.is_empty() && values.len() < 20, "{} values came before the gap", values.len());
        assert!(values.iter().zip(&sent).all(|(value, sent)| value == sent), "{from:?}");
    }

    // An empty log was told of as well: what is appended from then on must come.
    let (fake, client) = fake_and_client().await;
    fake.with(|partition| partition.trims = [0, 5].into());
    let options = SubscriptionOptions { follow: true, ..Default::default() };
    let mut subscription = Subscription::open(&client, "t", options).await.unwrap();
    let error = subscription.next().await.expect("it does not end without a word").unwrap_err();
    assert_eq!(error.reason(), Some(Reason::OffsetTrimmed), "{error}");
}

#[tokio::test]
async fn a_subscription_that_was_told_nothing_yet_begins_behind_what_was_trimmed_meanwhile() {
    let (fake, client, sent) = fake_with_records(30).await;
    for from in UNNUMBERED {
        fake.with(|partition| (partition.start, partition.trims) = (0, [10].into()));
        let options = SubscriptionOptions { from, ..Default::default() };
        assert_eq!(read_values(&client, options).await.unwrap(), sent[10..], "{from:?}");
    }
    for from in [ReadFrom::Offset(Offset(0)), ReadFrom::Offset(Offset(9))] {
        let options = SubscriptionOptions { from, ..Default::default() };
        let error = read_values(&client, options).await.unwrap_err();
        assert_eq!(error.reason(), Some(Reason::OffsetTrimmed), "asked for by number: {error}");
    }
}

#[tokio::test]
async fn a_gap_in_what_a_server_sends_is_an_error_and_never_passed_over() {
    let (fake, client, _) = fake_with_records(30).await;
    fake.with(|partition| partition.hidden = Some(2));
    let error = read_values(&client, SubscriptionOptions::default()).await.unwrap_err();
    assert!(matches!(&error, ClientError::BadAnswer { what, .. } if what.contains("; expected")), "{error}");
}

#[tokio::test]
async fn where_nobody_listens_nothing_happened() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    drop(listener);
    let options = ClientOptions { unreachable_timeout: Duration::from_millis(50), ..ClientOptions::default() };
    let client = Client::connect(vec![address.clone()], options).unwrap();
    let error = append(&client, "a").await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::DidNotHappen);
    assert!(error.to_string().contains(&address), "{error}");
}

/// Longer than one that can't be reached: its process may have to wait for the processor, or for memory.
#[tokio::test]
async fn a_server_that_stands_still_for_a_moment_is_waited_for() {
    let address = Fake::default().serve_after(Duration::from_secs(4)).await;
    let client = Client::connect(vec![address], ClientOptions::default()).unwrap();
    let (described, appended) = tokio::join!(client.describe_topic("t"), append(&client, "a"));
    assert!(described.is_ok() && appended.is_ok(), "{described:?}, {appended:?}");
}

#[tokio::test]
async fn an_append_that_waits_for_a_leader_of_before_may_have_happened_and_is_not_sent_to_the_next() {
    let (hung, other) = (Fake::default(), Fake::default());
    let (at_hung, at_other) = (hung.serve().await, other.serve().await);
    hung.with(|partition| partition.hangs = true);
    other.with(|partition| partition.leader = Some((1, at_hung.clone())));
    let options = ClientOptions { attempt_timeout: Duration::from_millis(50), seed: 1, ..ClientOptions::default() };
    let client = Client::connect(vec![at_other.clone(), at_hung], options).unwrap();
    // On a busy machine either may be the one that answers.
    hung.with(|partition| partition.leader = other.with(|partition| partition.leader.clone()));
    client.describe_topic("t").await.unwrap();
    hung.with(|partition| partition.leader = None);
    let waiting: Vec<_> = (0..100)
        .map(|_| {
            let client = client.clone();
            tokio::spawn(async move { append(&client, "a").await })
        })
        .collect();
    let asked = || other.with(|partition| partition.described);
    let asked_often = async {
        while asked() < 3 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), asked_often)
        .await
        .expect("others are asked while the leader is silent");
    assert!(waiting.iter().all(|append| !append.is_finished()), "as far as anybody knows it still leads");
    other.with(|partition| partition.leader = Some((2, at_other)));
    for append in waiting {
        let error = append.await.unwrap().unwrap_err();
        assert_eq!(error.outcome(), Outcome::MayHaveHappened, "{error}");
    }
    assert!(asked() < 50, "one asks for all, not each of a hundred: {}", asked());
    assert!(other.values().is_empty(), "nothing was sent twice");
    append(&client, "b").await.unwrap();
    assert_eq!(other.values(), ["b"]);
}
