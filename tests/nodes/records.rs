//! Plain records over real sockets: what a client without a codec for record batches appends and reads.

use crate::support::{detail, Cluster};
use balsa::batch::{self, BatchBuilder, RecordRef};
use balsa::client::{partition_of_key, NewTopic};
use balsa::common::limits::{BATCH_BYTES_DEFAULT, REQUEST_ELEMENTS_MAX};
use balsa::common::wire::{
    self, log_client::LogClient, producers_client::ProducersClient, records_client::RecordsClient, Reason,
};
use balsa::ids::TimestampMs;
use tonic::transport::Channel;
use tonic::Code;
use wire::read_records_request::From;

const TOPIC: &str = "plain";

/// The services of one node.
struct Node {
    records: RecordsClient<Channel>,
    log: LogClient<Channel>,
    producers: ProducersClient<Channel>,
}

impl Node {
    async fn of(cluster: &Cluster, node: usize) -> Node {
        let address = format!("http://{}", cluster.nodes[node].client);
        let channel = Channel::from_shared(address).expect("an address").connect().await.expect("the node answers");
        Node {
            records: RecordsClient::new(channel.clone()),
            log: LogClient::new(channel.clone()),
            producers: ProducersClient::new(channel),
        }
    }

    async fn append(&mut self, request: wire::AppendRecordsRequest) -> Result<wire::Receipt, tonic::Status> {
        self.records.append_records(request).await.map(tonic::Response::into_inner)
    }

    async fn read(&mut self, request: wire::ReadRecordsRequest) -> Result<wire::ReadRecordsResponse, tonic::Status> {
        self.records.read_records(request).await.map(tonic::Response::into_inner)
    }
}

fn valued(value: &str) -> wire::Record {
    wire::Record { value: Some(value.to_owned().into()), ..Default::default() }
}

fn keyed(key: &str) -> wire::Record {
    wire::Record { key: Some(key.to_owned().into()), ..valued("x") }
}

fn to(partition: Option<u32>, records: Vec<wire::Record>) -> wire::AppendRecordsRequest {
    wire::AppendRecordsRequest { topic: TOPIC.into(), partition, records, ..Default::default() }
}

fn from(from: Option<From>) -> wire::ReadRecordsRequest {
    wire::ReadRecordsRequest { topic: TOPIC.into(), from, ..Default::default() }
}

fn values(answer: &wire::ReadRecordsResponse) -> Vec<&str> {
    let values = answer.records.iter().map(|record| record.value.as_deref().expect("a value"));
    values.map(|value| std::str::from_utf8(value).expect("text")).collect()
}

/// Three nodes and a topic whose partitions have one replica each, so that most calls must be passed on.
async fn with_topic(name: &str, partitions: u32) -> Cluster {
    let cluster = Cluster::start(name, 3).await;
    let topic = NewTopic { partitions: Some(partitions), replication: Some(1), ..NewTopic::default() };
    cluster.client().create_topic(TOPIC, &topic).await.expect("the topic is created");
    for partition in 0..partitions {
        cluster.leader_of(TOPIC, partition).await;
    }
    cluster
}

#[tokio::test]
async fn records_come_back_from_any_node_as_they_were_appended() {
    let cluster = with_topic("plain-records", 1).await;
    let header = |key: &str, value: Option<&'static [u8]>| wire::RecordHeader {
        key: key.into(),
        value: value.map(bytes::Bytes::from_static),
    };
    let sent = vec![
        wire::Record { time_ms: Some(5), ..Default::default() },
        wire::Record { key: Some("".into()), value: Some("".into()), time_ms: Some(0), ..Default::default() },
        wire::Record { headers: vec![header("a", Some(b"1")), header("a", None), header("", Some(b""))], ..keyed("k") },
    ];
    let before = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_millis() as u64;
    let receipt = Node::of(&cluster, 0).await.append(to(None, sent.clone())).await.expect("appended");
    assert_eq!((receipt.offset, receipt.count, receipt.partition), (0, 3, 0));
    for node in 0..3 {
        let answer = Node::of(&cluster, node).await.read(from(None)).await.expect("read");
        assert_eq!((answer.next_offset, answer.tail, answer.records.len()), (3, 3, 3));
        for ((record, sent), offset) in answer.records.iter().zip(&sent).zip(0..) {
            assert_eq!((&record.key, &record.value, &record.headers), (&sent.key, &sent.value, &sent.headers));
            assert_eq!((record.offset, record.log_time_ms), (offset, receipt.timestamp_ms));
            let made = record.time_ms.expect("a time is always told");
            assert!(sent.time_ms.map_or(made >= before, |time| time == made), "made at {made}");
        }
    }

    // What was read can be appended as it is.
    let mut node = Node::of(&cluster, 1).await;
    let read = node.read(from(None)).await.expect("read").records;
    node.append(to(Some(0), read.clone())).await.expect("appended again");
    let again = node.read(from(Some(From::Offset(3)))).await.expect("read").records;
    assert!(again.iter().zip(&read).all(|(again, read)| (&again.key, again.time_ms) == (&read.key, read.time_ms)));
}

#[tokio::test]
async fn a_read_gives_exactly_what_was_asked_for() {
    let cluster = with_topic("plain-exact", 1).await;
    let mut node = Node::of(&cluster, 0).await;
    let mut builder = BatchBuilder::new();
    for number in 0..100 {
        let value = number.to_string();
        let record = RecordRef { value: Some(value.as_bytes()), timestamp: TimestampMs(1), ..RecordRef::default() };
        builder.push(record).expect("it fits");
    }
    let append = wire::AppendRequest { topic: TOPIC.into(), batch: builder.build(), ..Default::default() };
    let appended = node.log.append(append).await.expect("appended").into_inner();

    let asked = wire::ReadRecordsRequest { count_max: 5, ..from(Some(From::Offset(50))) };
    let answer = node.read(asked).await.expect("read");
    assert_eq!(values(&answer), ["50", "51", "52", "53", "54"]);
    assert_eq!((answer.records[0].offset, answer.next_offset, answer.tail), (50, 55, 100));
    let asked = wire::ReadRecordsRequest { bytes_max: 1, ..from(Some(From::Offset(99))) };
    let answer = node.read(asked).await.expect("read");
    assert_eq!((values(&answer), answer.next_offset), (vec!["99"], 100), "one at least");
    let asked = wire::ReadRecordsRequest { bytes_max: 300, ..from(None) };
    let some = node.read(asked).await.expect("read").records.len();
    assert!((2..30).contains(&some), "{some} records in 300 bytes");
    let end = node.read(from(Some(From::Offset(100)))).await.expect("nothing is there yet");
    assert_eq!((end.records.len(), end.next_offset, end.tail), (0, 100, 100));

    // The log may start inside a batch. What lies before is gone for every way to ask.
    let trim = wire::TrimRequest { topic: TOPIC.into(), partition: 0, offset: 40 };
    node.log.trim(trim).await.expect("trimmed");
    for start in [None, Some(From::TimeMs(0)), Some(From::TimeMs(appended.timestamp_ms)), Some(From::Offset(40))] {
        let answer = node.read(from(start)).await.expect("read");
        assert_eq!((values(&answer)[0], answer.records.len()), ("40", 60), "{start:?}");
    }
    let asked = wire::OffsetForTimeRequest { topic: TOPIC.into(), ..Default::default() };
    assert_eq!(node.log.offset_for_time(asked).await.expect("an offset").into_inner().offset, 40);
    for (offset, reason, bound) in [(39, Reason::OffsetTrimmed, 40), (101, Reason::OffsetPastTail, 100)] {
        let refused = node.read(from(Some(From::Offset(offset)))).await.expect_err("it is not there");
        let told = detail(&refused);
        assert_eq!((refused.code(), told.reason(), told.wanted), (Code::OutOfRange, reason, offset));
        assert_eq!(told.limit, bound);
    }
}

#[tokio::test]
async fn a_reader_that_waits_gets_the_next_record_and_one_that_does_not_an_answer_at_once() {
    let cluster = with_topic("plain-wait", 1).await;
    for from_node in 0..3 {
        let mut reader = Node::of(&cluster, from_node).await;
        let tail = reader.read(from(Some(From::Latest(true)))).await.expect("an answer").next_offset;
        let waiting = tokio::spawn(async move {
            let asked = wire::ReadRecordsRequest { wait_ms: 60_000, ..from(Some(From::Offset(tail))) };
            reader.read(asked).await.expect("a record comes")
        });
        let mut writer = Node::of(&cluster, 0).await;
        writer.append(to(None, vec![valued("awaited")])).await.expect("appended");
        let answer = waiting.await.expect("it was read");
        assert_eq!((values(&answer), answer.next_offset), (vec!["awaited"], tail + 1), "through node {from_node}");
    }
    let asked = wire::ReadRecordsRequest { wait_ms: 1, ..from(Some(From::Latest(true))) };
    let answer = Node::of(&cluster, 0).await.read(asked).await.expect("an answer without records");
    assert_eq!((answer.records.len(), answer.next_offset), (0, 3));
}

#[tokio::test]
async fn in_a_session_the_same_request_is_appended_once_and_conditions_hold_as_for_batches() {
    let cluster = with_topic("plain-session", 1).await;
    let mut node = Node::of(&cluster, 0).await;
    let open = wire::OpenSessionRequest { topic: TOPIC.into(), ..Default::default() };
    let wire::Session { producer_id, epoch, next_sequence, .. } =
        node.producers.open_session(open).await.expect("a session").into_inner();
    let at = |sequence| Some(wire::SessionPosition { producer_id, epoch, sequence });
    let request = |sequence, values: &[&str]| wire::AppendRecordsRequest {
        session: at(sequence),
        ..to(None, values.iter().map(|value| valued(value)).collect())
    };
    let first = u64::from(next_sequence);
    for repeated in [false, true] {
        let receipt = node.append(request(first, &["a", "b"])).await.expect("answered");
        assert_eq!((receipt.offset, receipt.count, receipt.repeated_append), (0, 2, repeated));
    }
    // Whoever counts on past the last sequence is understood.
    let receipt = node.append(request(first + 2 + (1 << 31), &["c"])).await.expect("appended");
    assert_eq!((receipt.offset, receipt.repeated_append), (2, false));
    let refused = |result: Result<wire::Receipt, tonic::Status>| detail(&result.expect_err("refused")).reason();
    assert_eq!(refused(node.append(request(first + 9, &["gap"])).await), Reason::SequenceGap);
    let stranger = wire::SessionPosition { producer_id: u64::MAX, epoch, sequence: 0 };
    let stranger = wire::AppendRecordsRequest { session: Some(stranger), ..to(None, vec![valued("x")]) };
    assert_eq!(refused(node.append(stranger).await), Reason::InvalidArgument, "not taken for no session");

    let expecting = |offset| wire::AppendRecordsRequest {
        expected_offset: Some(offset),
        fence: Some(wire::Fence { name: "holder".into(), token: 7 }),
        ..to(None, vec![valued("d")])
    };
    assert_eq!(refused(node.append(expecting(2)).await), Reason::WrongExpectedOffset);
    assert_eq!(node.append(expecting(3)).await.expect("the log ends there").offset, 3);
    let late = wire::Fence { name: "holder".into(), token: 6 };
    let late = wire::AppendRecordsRequest { fence: Some(late), ..to(None, vec![valued("late")]) };
    assert_eq!(refused(node.append(late).await), Reason::Fenced);
    assert_eq!(values(&node.read(from(None)).await.expect("read")), ["a", "b", "c", "d"]);
}

#[tokio::test]
async fn keys_choose_the_partition_as_they_do_for_other_clients() {
    let cluster = with_topic("plain-keys", 4).await;
    let mut node = Node::of(&cluster, 0).await;
    let keys = ["21", "foobar", "a-little-bit-long-string", "abc"];
    for key in keys {
        let receipt = node.append(to(None, vec![keyed(key), valued("beside it"), keyed(key)])).await;
        assert_eq!(receipt.expect("appended").partition, partition_of_key(key.as_bytes(), 4), "{key}");
    }
    let apart = keys.into_iter().find(|key| partition_of_key(key.as_bytes(), 4) != partition_of_key(b"21", 4));
    let apart = vec![keyed("21"), keyed(apart.expect("not all keys belong together"))];
    let refused = node.append(to(None, apart.clone())).await.expect_err("a request appends to one partition");
    assert_eq!((refused.code(), detail(&refused).outcome()), (Code::InvalidArgument, wire::Outcome::DidNotHappen));
    assert_eq!(node.append(to(Some(3), apart)).await.expect("the partition was named").partition, 3);

    assert!(node.append(to(None, vec![valued("anywhere")])).await.expect("appended").partition < 4);
    let tied = wire::AppendRecordsRequest { expected_offset: Some(0), ..to(None, vec![valued("x")]) };
    assert_eq!(node.append(tied).await.expect_err("offsets belong to a partition").code(), Code::InvalidArgument);
    let nowhere = node.append(to(Some(4), vec![valued("x")])).await.expect_err("there is none");
    assert_eq!(detail(&nowhere).reason(), Reason::UnknownPartition);
}

#[tokio::test]
async fn what_is_over_a_limit_is_refused_whole() {
    let cluster = with_topic("plain-limits", 1).await;
    let mut node = Node::of(&cluster, 0).await;
    let many = REQUEST_ELEMENTS_MAX + 1;
    let headers = vec![wire::RecordHeader::default(); many - 1];
    for (records, reason, limit) in [
        (Vec::new(), Reason::InvalidArgument, 0),
        (vec![wire::Record::default(); many], Reason::TooLarge, REQUEST_ELEMENTS_MAX),
        (vec![wire::Record { headers, ..valued("x") }], Reason::TooLarge, REQUEST_ELEMENTS_MAX),
        (vec![valued(&"x".repeat(BATCH_BYTES_DEFAULT / 2)); 2], Reason::TooLarge, 0),
        (vec![wire::Record { time_ms: Some(u64::MAX), ..valued("x") }], Reason::InvalidArgument, 0),
    ] {
        let refused = node.append(to(None, records)).await.expect_err("it is refused");
        let told = detail(&refused);
        assert_eq!((refused.code(), told.reason(), told.limit), (Code::InvalidArgument, reason, limit as u64));
        assert_eq!(told.outcome(), wire::Outcome::DidNotHappen, "{refused}");
    }
    assert_eq!(node.read(from(None)).await.expect("an answer").tail, 0, "nothing was appended");
    cluster.nobody_panicked();
}

/// Kafka's Java client, franz-go and others write epoch -1, where others write 0; a batch that was read has both
/// fields set.
#[tokio::test]
async fn a_batch_is_taken_whatever_its_offset_and_epoch_say() {
    let cluster = with_topic("plain-epochs", 1).await;
    let mut node = Node::of(&cluster, 0).await;
    let mut builder = BatchBuilder::new();
    builder.push(RecordRef { value: Some(b"x"), ..RecordRef::default() }).expect("it fits");
    let built = builder.build();
    for (offset, fields) in [(0, [0, 0]), (1, [0, -1]), (2, [77, 3]), (3, [-1, i32::MIN])] {
        let mut sent = built.to_vec();
        sent[..8].copy_from_slice(&i64::from(fields[0]).to_be_bytes());
        sent[12..16].copy_from_slice(&fields[1].to_be_bytes());
        let append = wire::AppendRequest { topic: TOPIC.into(), batch: sent.into(), ..Default::default() };
        assert_eq!(node.log.append(append).await.expect("appended").into_inner().offset, offset);
    }
    let all = wire::ReadRequest {
        topic: TOPIC.into(),
        from: Some(wire::read_request::From::Earliest(true)),
        ..Default::default()
    };
    let mut answers = node.log.read(all).await.expect("a read").into_inner();
    let mut read = Vec::new();
    while let Some(answer) = answers.message().await.expect("the read goes on") {
        read.extend(answer.batches.into_iter().map(|read| read.batch));
    }
    assert_eq!(read.len(), 4);
    for (batch, offset) in read.iter().zip(0..) {
        let summary = batch::validate_stamped(batch, BATCH_BYTES_DEFAULT).expect("a sound batch");
        assert_eq!(summary.base_offset.0, offset);
        assert_eq!((&batch[8..12], &batch[12..]), (&built[8..12], &read[0][12..]), "all but the offset is alike");
    }
}
