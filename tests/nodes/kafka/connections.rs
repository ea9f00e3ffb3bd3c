//! Requests by hand: what makes no sense ends its connection, and nothing else.

use crate::support::{admit_heavy, free_ports, json_lines, noise, wait_for, wait_until, Cluster, Node};
use balsa::batch::{BatchBuilder, RecordRef};
use balsa::client::{AppendConditions, NewTopic};
use balsa::ids::TimestampMs;
use balsa::kafka::apis::Api;
use balsa::kafka::client_side::Asked;
use balsa::kafka::codec::Field;
use balsa::kafka::messages::*;
use bytes::Bytes;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

const API_VERSIONS: i16 = 18;
const METADATA: i16 = 3;
const PRODUCE: i16 = 0;
const FETCH: i16 = 1;
const OFFSET_FOR_LEADER_EPOCH: i16 = 23;

/// A request with its length in front.
pub fn request(key: i16, version: i16, body: &[u8]) -> Vec<u8> {
    let mut request = [key.to_be_bytes(), version.to_be_bytes()].concat();
    request.extend(7_i32.to_be_bytes());
    request.extend((-1_i16).to_be_bytes()); // no name of the client
    request.extend(body);
    framed(&request)
}

pub fn framed(request: &[u8]) -> Vec<u8> {
    [&(request.len() as u32).to_be_bytes(), request].concat()
}

pub fn connect(server: SocketAddr) -> TcpStream {
    let connection = TcpStream::connect(server).expect("it listens");
    // Shorter than the node waits for the rest of a request, which must not be what closes a connection.
    connection.set_read_timeout(Some(Duration::from_secs(25))).expect("a timeout");
    connection
}

/// The next answer; `None` once the connection is closed.
pub fn answer(connection: &mut TcpStream) -> Option<Vec<u8>> {
    let mut len = [0; 4];
    match connection.read_exact(&mut len) {
        Ok(()) => {}
        Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => panic!("it neither answers nor ends"),
        Err(_) => return None,
    }
    let mut answer = vec![0; u32::from_be_bytes(len) as usize];
    connection.read_exact(&mut answer).ok().map(|()| answer)
}

#[tokio::test]
async fn a_request_that_makes_no_sense_ends_its_connection_alone() {
    let cluster = Cluster::start("kafka-nonsense", 1).await;
    let server = cluster.nodes[0].client;
    let known = request(API_VERSIONS, 0, &[]);
    let mut healthy = connect(server);
    healthy.write_all(&known).expect("it is taken");
    let versions = answer(&mut healthy).expect("its versions");
    assert_eq!(versions[..6], [0, 0, 0, 7, 0, 0], "its number, and no error");

    let a_count_that_lies = [&[0x7f, 0xff, 0xff, 0xff][..], b"\0\x01t"].concat();
    let mut nonsense = vec![
        ("too short", framed(&[0, 3, 0, 1])),
        ("of an unknown kind", request(999, 0, &[])),
        ("of a version that is not served", request(METADATA, 99, &[0; 4])),
        ("without its end", request(METADATA, 4, &[0, 0, 0, 1, 0, 9, b't'])),
        ("with a count that lies", request(METADATA, 1, &a_count_that_lies)),
        ("longer than any", [known.clone(), vec![0x7f, 0xff, 0xff, 0xff, 0, 0]].concat()),
    ];
    for (seed, key) in [METADATA, PRODUCE, FETCH, 8, 9, 11, 14, 19].into_iter().enumerate() {
        nonsense.push(("of noise", request(key, 5, &noise(seed as u64, 300))));
    }
    for (what, bytes) in nonsense {
        let mut connection = connect(server);
        connection.write_all(&bytes).expect("it is taken");
        while let Some(answer) = answer(&mut connection) {
            // Noise may be a request by chance, and is answered then.
            let in_order = answer.starts_with(&7_i32.to_be_bytes());
            let may_be = what == "of noise" || bytes.starts_with(&known);
            assert!(in_order && may_be, "a request {what} is answered: {answer:?}");
        }
        healthy.write_all(&known).expect("it is taken");
        assert_eq!(answer(&mut healthy), Some(versions.clone()), "after a request {what}");
    }
    assert!(cluster.nodes[0].resident_bytes_peak() < 256 << 20);
    cluster.nobody_panicked();
}

#[tokio::test]
async fn a_client_from_the_future_is_told_which_versions_there_are() {
    let cluster = Cluster::start("kafka-future", 1).await;
    let mut connection = connect(cluster.nodes[0].client);
    connection.write_all(&request(API_VERSIONS, 99, &[1, 2, 3])).expect("it is taken");
    // Unsupported, and one range: that of this request itself.
    let told = [0, 0, 0, 7, 0, 35, 0, 0, 0, 1, 0, 18, 0, 0, 0, 5];
    assert_eq!(answer(&mut connection).expect("an answer")[..16], told);
    connection.write_all(&request(API_VERSIONS, 0, &[])).expect("it is taken");
    assert_eq!(answer(&mut connection).expect("an answer")[4..6], [0, 0]);
}

/// Its user sees a connection that ends, and nothing else.
#[tokio::test]
async fn the_log_names_who_asked_for_what_is_not_served() {
    let cluster = Cluster::start("kafka-not-served", 3).await;
    let of_librdkafka = |key: i16, version: i16| {
        let header = [&key.to_be_bytes()[..], &version.to_be_bytes(), &[0, 0, 0, 7], b"\0\x07rdkafka"].concat();
        framed(&[&header[..], &[0x7f; 9]].concat())
    };
    for (node, request, told) in [
        (
            0,
            of_librdkafka(METADATA, 99),
            "Metadata version 99 is not supported (supported: 0 to 13); client id \"rdkafka\"",
        ),
        (1, of_librdkafka(57, 1), "UpdateFeatures version 1 is not supported; client id \"rdkafka\""),
        (2, of_librdkafka(METADATA, 4), "cannot parse Metadata version 4"),
    ] {
        for _ in 0..2 {
            let mut connection = connect(cluster.nodes[node].client);
            connection.write_all(&request).expect("it is taken");
            assert_eq!(answer(&mut connection), None);
        }
        wait_for("the log to tell", || cluster.nodes[node].logged().contains(told).then_some(()));
        assert_eq!(cluster.nodes[node].logged().matches("closed a client connection").count(), 1);
    }
}

#[tokio::test]
async fn answers_come_in_the_order_of_requests_however_long_one_takes() {
    let cluster = Cluster::start("kafka-order", 1).await;
    let mut connection = connect(cluster.nodes[0].client);
    // Topics that are not there take a look at the catalog; versions none.
    let mut all = Vec::new();
    for number in 0..200_i32 {
        let mut one = match number % 2 {
            0 => request(METADATA, 1, b"\0\0\0\x01\0\x04none"),
            _ => request(API_VERSIONS, 0, &[]),
        };
        one[8..12].copy_from_slice(&number.to_be_bytes());
        all.extend(one);
    }
    connection.write_all(&all).expect("they are taken");
    for number in 0..200_i32 {
        assert_eq!(answer(&mut connection).expect("an answer")[..4], number.to_be_bytes());
    }
}

#[tokio::test]
async fn a_topic_made_with_its_first_use_has_as_many_partitions_as_its_node_was_told() {
    let cluster = Cluster::start_with("kafka-first-use", 1, "create_topics = true\ntopic_partitions = 4").await;
    let mut connection = connect(cluster.nodes[0].client);
    connection.write_all(&request(METADATA, 1, b"\0\0\0\x01\0\x04made")).expect("it is taken");
    answer(&mut connection).expect("an answer");
    let described = json_lines(&cluster.balsa(&["topic", "describe", "made", "-o", "json"]));
    assert_eq!(described[0]["partitions"].as_array().map(Vec::len), Some(4), "{described:?}");
}

/// What a client asks a node, and the answer.
pub fn ask<T: Field>(connection: &mut TcpStream, key: i16, message: &impl Field) -> T {
    let api = Api::of(key).expect("it is served");
    let asked = Asked { api, version: api.newest_by_name(), correlation: 1, client: "test" };
    connection.write_all(&framed(&asked.request(message).concat())).expect("it is taken");
    asked.answer(answer(connection).expect("an answer").into()).expect("it makes sense")
}

/// A batch of one record.
pub fn batch(value_bytes: usize) -> Bytes {
    let value = noise(1, value_bytes);
    let mut builder = BatchBuilder::new();
    let record = RecordRef { key: None, value: Some(&value), headers: &[], timestamp: TimestampMs(1_000) };
    builder.push(record).expect("a record");
    builder.build()
}

/// A client takes no larger answer; but a batch must come through, however small its limit.
#[tokio::test]
async fn an_answer_has_no_more_bytes_than_were_wanted_or_one_batch() {
    let cluster = Cluster::start("kafka-bytes", 1).await;
    let new = NewTopic { partitions: Some(3), ..NewTopic::default() };
    cluster.client().create_topic("large", &new).await.expect("it is created");
    let (client, anywhere) = (cluster.client(), AppendConditions::default());
    for partition in [0, 1, 2, 0, 1, 2] {
        client.append("large", partition, batch(400_000), &anywhere).await.expect("it is taken");
    }
    let mut connection = connect(cluster.nodes[0].client);
    for (max_bytes, batches) in [(0, 1), (1, 1), (399_999, 1), (900_000, 2), (1_300_000, 3), (9_000_000, 6)] {
        let partition = |partition| FetchPartition { partition, partition_max_bytes: 9_000_000, ..Default::default() };
        let topics = vec![FetchTopic { topic: "large".into(), partitions: (0..3).map(partition).collect() }];
        let request = FetchRequest { max_bytes, min_bytes: 1, max_wait_ms: 9_000, topics, ..FetchRequest::default() };
        let fetched: FetchResponse = ask(&mut connection, FETCH, &request);
        let found =
            fetched.responses[0].partitions.iter().map(|one| one.records.0.iter().map(Bytes::len).sum::<usize>());
        assert_eq!(found.sum::<usize>() / 400_000, batches, "of {max_bytes} bytes");
    }
}

#[tokio::test]
async fn nodes_behind_one_load_balancer_are_one_broker() {
    let (mut cluster, port) = (Cluster::laid_out_with("kafka-balanced", 2, "one_address = true"), free_ports(2));
    let listeners = [0, 1].map(|node| SocketAddr::from(([127, 0, 0, 1], port + node)));
    for (node, address) in cluster.nodes.iter_mut().zip(listeners) {
        let text = std::fs::read_to_string(&node.config).unwrap();
        let listener = format!("listeners.shared = {{listen = '{address}', advertise = 'balancer:9092'}}");
        std::fs::write(&node.config, format!("{listener}\n{text}")).unwrap();
        node.start();
    }
    cluster.wait_until_up().await;
    cluster.client().create_topic("t", &NewTopic::default()).await.expect("it is created");
    for address in listeners {
        wait_for("the same broker", || {
            let request = MetadataRequest { topics: None, ..MetadataRequest::default() };
            let told: MetadataResponse = ask(&mut TcpStream::connect(address).ok()?, METADATA, &request);
            let ids = [told.brokers.last()?.node_id, told.controller_id, told.topics.first()?.partitions[0].leader_id];
            (ids == [1; 3]).then_some(())
        });
    }
}

/// kafka-python asks after each change of leader, and reads no more of a partition until it is told.
#[tokio::test]
async fn what_was_read_is_valid_under_every_leader() {
    let mut cluster = Cluster::start("kafka-epochs", 1).await;
    let (client, anywhere) = (cluster.client(), AppendConditions::default());
    client.create_topic("read", &NewTopic::default()).await.expect("it is created");
    let leader_epoch = client.append("read", 0, batch(10), &anywhere).await.expect("it is taken").term.0 as i32;
    let current_leader_epoch = leader_epoch;
    let partition = |(partition, leader_epoch)| EpochPartition { partition, current_leader_epoch, leader_epoch };
    // kafka-go commits epoch 0 for none.
    let partitions = [(0, leader_epoch), (7, leader_epoch), (0, 0)].map(partition).into();
    let topics = vec![EpochTopic { topic: "read".into(), partitions }];
    let request = EpochEndsRequest { topics, ..EpochEndsRequest::default() };
    let told: EpochEndsResponse = ask(&mut connect(cluster.nodes[0].client), OFFSET_FOR_LEADER_EPOCH, &request);
    let ends = told.topics[0].partitions.iter().map(|end| (end.error_code, end.leader_epoch, end.end_offset));
    assert_eq!(ends.collect::<Vec<_>>(), [(0, leader_epoch, 1), (3, -1, -1), (0, 0, 1)]);

    let mut terms = vec![leader_epoch];
    for _ in 0..2 {
        cluster.nodes[0].kill();
        cluster.nodes[0].start();
        cluster.wait_until_up().await;
        terms.push(cluster.client().append("read", 0, batch(10), &anywhere).await.expect("it is taken").term.0 as i32);
    }
    for (offset, term) in (0..).zip(terms) {
        cluster.client().trim("read", 0, balsa::ids::Offset(offset)).await.expect("it is trimmed");
        let partitions = [-2, 1_000].map(|timestamp| ListOffsetsPartition { timestamp, ..Default::default() }).into();
        let request = ListOffsetsRequest {
            topics: vec![ListOffsetsTopic { name: "read".into(), partitions }],
            ..Default::default()
        };
        let listed: ListOffsetsResponse =
            ask(&mut connect(cluster.nodes[0].client), balsa::kafka::apis::LIST_OFFSETS, &request);
        assert_eq!(Vec::from_iter(listed.topics[0].partitions.iter().map(|it| it.leader_epoch)), [term; 2]);
    }
}

/// Far more than a partition takes at a time, and none of it is refused: the producer would send it again, behind the rest.
#[tokio::test]
async fn batches_wait_for_room_and_keep_their_order() {
    let _heavy = admit_heavy();
    let cluster = Cluster::start("kafka-much", 3).await;
    let (client, new) = (cluster.client(), NewTopic { replication: Some(3), ..NewTopic::default() });
    // So much can cost a busy machine the leadership. That is another reason to refuse, and such a round shows nothing.
    for round in 1..=10 {
        let topic: &str = format!("much-{round}").leak();
        client.create_topic(topic, &new).await.expect("it is created");
        let leader = || {
            wait_until("a leader", || async { client.describe_topic(topic).await.ok()?.partitions[0].leader.clone() })
        };
        let before = leader().await;
        let Err(refusal) = produce_much(&cluster.nodes[before.node.0 as usize - 1], topic) else { return };
        let what = format!("a new leadership, which would explain this: {refusal}");
        wait_until(&what, || async { (leader().await.term != before.term).then_some(()) }).await;
    }
    panic!("each round lost its leader");
}

/// Sends 150 large batches without waiting for an answer, and gives the first refusal.
fn produce_much(node: &Node, topic: &'static str) -> Result<(), String> {
    const BATCHES: i32 = 150;
    let records = Some(batch(900_000));
    let mut sending = connect(node.client);
    let mut answers = sending.try_clone().expect("another handle");
    let api = Api::of(PRODUCE).expect("it is served");
    let asked = move |correlation| Asked { api, version: 9, correlation, client: "test" };
    std::thread::spawn(move || {
        (0..BATCHES).try_for_each(|correlation| {
            let partitions = vec![ProducePartition { index: 0, records: records.clone() }];
            let topics = vec![ProduceTopic { name: topic.into(), partitions }];
            let request = ProduceRequest { acks: 1, timeout_ms: 20_000, topics, transactional_id: None };
            sending.write_all(&framed(&asked(correlation).request(&request).concat()))
        })
    });
    for number in 0..BATCHES {
        let answer = answer(&mut answers).expect("an answer");
        let told: ProduceResponse = asked(number).answer(answer.into()).expect("it makes sense");
        let told = &told.responses[0].partitions[0];
        if told.error_code != 0 {
            answers.shutdown(std::net::Shutdown::Both).expect("it is open");
            return Err(format!("batch {number} got {}: {:?}", told.error_code, told.error_message));
        }
        assert_eq!(told.base_offset, i64::from(number));
    }
    Ok(())
}
