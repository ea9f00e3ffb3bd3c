//! What clients are told, where another answer would end them, hang them, or lose their records.

use super::connections::{answer, ask, batch, connect, framed, request};
use crate::support::{expect, printed, wait_for, Cluster, FAST_ELECTIONS};
use balsa::batch::{BatchBuilder, RecordRef};
use balsa::client::NewTopic;
use balsa::ids::{ProducerId, TimestampMs};
use balsa::kafka::apis::{self, Api};
use balsa::kafka::client_side::Asked;
use balsa::kafka::errors;
use balsa::kafka::messages::*;
use bytes::{Bytes, BytesMut};
use std::io::Write;
use std::net::TcpStream;
use std::time::{Duration, Instant};

fn to_produce(acks: i16, topic: &str, partitions: Vec<(i32, Bytes)>) -> ProduceRequest {
    let partition = |(index, batch)| ProducePartition { index, records: Some(batch) };
    let topics = vec![ProduceTopic { name: topic.into(), partitions: partitions.into_iter().map(partition).collect() }];
    ProduceRequest { acks, timeout_ms: 20_000, topics, transactional_id: None }
}

/// The code and the offset of each batch.
fn produce(connection: &mut TcpStream, topic: &str, partitions: Vec<(i32, Bytes)>) -> Vec<(i16, i64)> {
    let told: ProduceResponse = ask(connection, apis::PRODUCE, &to_produce(-1, topic, partitions));
    told.responses[0].partitions.iter().map(|one| (one.error_code, one.base_offset)).collect()
}

/// One record of an idempotent producer, for partition 0.
fn numbered(sequence: u32) -> Vec<(i32, Bytes)> {
    let mut builder = BatchBuilder::new();
    builder.producer(ProducerId(77), 0, sequence);
    let record = RecordRef { key: None, value: Some(b"x"), headers: &[], timestamp: TimestampMs(1) };
    builder.push(record).expect("a record");
    vec![(0, builder.build())]
}

fn fetch(
    connection: &mut TcpStream,
    topic: &str,
    fetch_offset: i64,
    min_bytes: i32,
    max_wait_ms: i32,
) -> FetchedPartition {
    let partition = FetchPartition { fetch_offset, partition_max_bytes: 1 << 20, ..FetchPartition::default() };
    let topics = vec![FetchTopic { topic: topic.into(), partitions: vec![partition] }];
    let request = FetchRequest { min_bytes, max_wait_ms, max_bytes: 50 << 20, topics, ..FetchRequest::default() };
    let mut told: FetchResponse = ask(connection, apis::FETCH, &request);
    told.responses.remove(0).partitions.remove(0)
}

/// At `OUT_OF_ORDER_SEQUENCE_NUMBER` librdkafka raises its epoch, and doubles what timed out in other partitions.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batches_behind_one_that_is_to_be_sent_again_are_sent_again_too() {
    let cluster = Cluster::start("kafka-behind", 3).await;
    let new = NewTopic { replication: Some(3), ..NewTopic::default() };
    cluster.client().create_topic("kept", &new).await.expect("it is created");
    let leader = cluster.leader_of("kept", 0).await;
    assert_eq!(produce(&mut connect(cluster.nodes[leader].client), "kept", numbered(0)), [(errors::NONE, 0)]);
    let next = &cluster.nodes[(leader + 1) % 3];
    let (again, gap) = ([(errors::NOT_LEADER_OR_FOLLOWER, -1)], [(errors::OUT_OF_ORDER_SEQUENCE_NUMBER, -1)]);
    let [mut resends, mut gives_up] = [next.client; 2].map(connect);
    for connection in [&mut resends, &mut gives_up] {
        assert_eq!(produce(connection, "kept", numbered(1)), again);
    }
    expect(&cluster.balsa(&["partition", "transfer-leader", "kept", "--to", &next.id.to_string()]), 0, &[]);
    wait_for("the new leader", || (produce(&mut connect(next.client), "kept", numbered(2)) == gap).then_some(()));

    for sequence in 2..6 {
        assert_eq!(produce(&mut gives_up, "kept", numbered(sequence)), again);
    }
    assert_eq!(produce(&mut gives_up, "kept", numbered(6)), gap, "no client has so many under way");
    assert_eq!(produce(&mut resends, "kept", numbered(2)), again);
    for sequence in 1..3 {
        assert_eq!(produce(&mut resends, "kept", numbered(sequence)), [(errors::NONE, sequence.into())]);
    }
    assert_eq!(produce(&mut resends, "kept", numbered(4)), gap);
}

/// It would go on to send to a node that no longer leads: its client looks for the leader anew once it has to connect again.
#[tokio::test]
async fn a_producer_that_wants_no_answer_is_cut_off_where_a_batch_is_refused() {
    let cluster = Cluster::start_with("kafka-no-acks", 1, "create_topics = true").await;
    cluster.client().create_topic("there", &NewTopic::default()).await.expect("it is created");
    let api = Api::of(apis::PRODUCE).expect("it is served");
    let asked = Asked { api, version: 9, correlation: 1, client: "test" };
    let send = |topic: &str| {
        let mut connection = connect(cluster.nodes[0].client);
        let silent = asked.request(&to_produce(0, topic, vec![(0, batch(10))])).concat();
        connection.write_all(&framed(&silent)).expect("it is taken");
        connection.write_all(&request(apis::API_VERSIONS, 0, &[])).expect("it is taken");
        answer(&mut connection)
    };
    assert!(send("there").is_some(), "the next request is answered");
    assert!(send("missing").is_none(), "the connection is closed");
    // Clients that want a topic made say so when they look for it.
    let mut connection = connect(cluster.nodes[0].client);
    assert_eq!(produce(&mut connection, "missing", vec![(0, batch(10))]), [(errors::UNKNOWN_TOPIC_OR_PARTITION, -1)]);
    assert!(!printed(&cluster.balsa(&["topic", "list"])).contains("missing"));
}

/// Clients that put the batches of all partitions into one request would send it again for ever.
#[tokio::test]
async fn a_very_long_request_is_taken_batch_by_batch() {
    let cluster = Cluster::start("kafka-long", 1).await;
    let new = NewTopic { partitions: Some(40), ..NewTopic::default() };
    cluster.client().create_topic("wide", &new).await.expect("it is created");
    let mut connection = connect(cluster.nodes[0].client);
    connection.write_all(&request(apis::API_VERSIONS, 0, &[])).expect("it is taken");
    answer(&mut connection).expect("its versions");
    let (large, too_large) = (batch(1_000_000), batch(2_000_000));
    let mut offsets = [-1; 40];
    for _ in 0..2 {
        // On a busy disk a sync of so much may cost the node its leadership. Clients send the same again then.
        let told = wait_for("a request that has one leader", || {
            let batches = (0..40).map(|index| (index, if index == 7 { too_large.clone() } else { large.clone() }));
            let told = produce(&mut connection, "wide", batches.collect());
            let again = [errors::NOT_LEADER_OR_FOLLOWER, errors::REQUEST_TIMED_OUT];
            told.iter().all(|(code, _)| !again.contains(code)).then_some(told)
        });
        assert_eq!(told.len(), 40);
        for (index, (code, offset)) in told.into_iter().enumerate() {
            let is_later = offset > std::mem::replace(&mut offsets[index], offset);
            let right = if index == 7 { (errors::MESSAGE_TOO_LARGE, false) } else { (errors::NONE, true) };
            assert_eq!((code, is_later), right, "partition {index}");
        }
    }
    let peak = cluster.nodes[0].resident_bytes_peak();
    assert!(peak < 180 << 20, "the node held {peak} bytes");
}

/// Java's consumers throw any code at their program that `Fetch` never has in Kafka.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_majority_clients_are_told_to_ask_again() {
    let mut cluster = Cluster::start_with("kafka-minority", 3, FAST_ELECTIONS).await;
    let new = NewTopic { replication: Some(3), ..NewTopic::default() };
    cluster.client().create_topic("kept", &new).await.expect("it is created");
    expect(&cluster.balsa(&["append", "kept", "one"]), 0, &[]);
    expect(&cluster.balsa(&["consumers", "reset", "readers", "kept", "--to", "earliest"]), 0, &[]);
    let leader = cluster.leader_of("kept", 0).await;
    let mut connection = connect(cluster.nodes[leader].client);
    (0..3).filter(|node| *node != leader).for_each(|node| cluster.nodes[node].kill());

    let groups = vec![OffsetFetchGroup { group_id: "readers".into(), topics: None, ..Default::default() }];
    let positions = OffsetFetchRequest { groups, ..OffsetFetchRequest::default() };
    let all = MetadataRequest { topics: None, ..MetadataRequest::default() };
    let (mut refused, mut without_positions) = (0, 0);
    wait_for("repeated refusals of both requests", || {
        let fetched = fetch(&mut connect(cluster.nodes[leader].client), "kept", 0, 1, 0).error_code;
        assert!([errors::NONE, errors::NOT_LEADER_OR_FOLLOWER].contains(&fetched), "{fetched}");
        refused += u32::from(fetched != errors::NONE);
        let told: OffsetFetchResponse = ask(&mut connection, apis::OFFSET_FETCH, &positions);
        let code = told.groups[0].error_code;
        assert!([errors::NONE, errors::NOT_COORDINATOR].contains(&code), "{code}");
        without_positions += u32::from(code != errors::NONE);
        let told: MetadataResponse = ask(&mut connection, apis::METADATA, &all);
        assert!(told.topics.iter().any(|topic| topic.name.as_deref() == Some("kept")), "it is taken for gone");
        (refused >= 2 && without_positions >= 2).then_some(())
    });
    let told: InitProducerIdResponse = ask(&mut connection, apis::INIT_PRODUCER_ID, &InitProducerIdRequest::default());
    assert_eq!(told.error_code, errors::COORDINATOR_LOAD_IN_PROGRESS);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fetch_that_wants_more_than_there_is_waits_without_work() {
    let cluster = Cluster::start("kafka-wait", 1).await;
    cluster.client().create_topic("slow", &NewTopic::default()).await.expect("it is created");
    let server = cluster.nodes[0].client;
    assert_eq!(produce(&mut connect(server), "slow", vec![(0, batch(100))]), [(0, 0)]);
    let processor_ms = || {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", cluster.nodes[0].pid())).expect("its times");
        let fields: Vec<&str> = stat.rsplit(") ").next().unwrap_or_default().split(' ').collect();
        let ticks = |at: usize| fields[at].parse::<u64>().expect("a number");
        (ticks(11) + ticks(12)) * 10
    };
    let (before, began) = (processor_ms(), Instant::now());
    let found = fetch(&mut connect(server), "slow", 0, 10_000, 3_000);
    assert_eq!((found.error_code, found.records.0.len()), (0, 1), "it gets what there is");
    assert!(began.elapsed() >= Duration::from_secs(3), "its time is over");
    assert!(processor_ms() - before < 1_000, "{} ms of work", processor_ms() - before);

    let waiting = std::thread::spawn(move || fetch(&mut connect(server), "slow", 0, 10_000, 60_000));
    assert_eq!(produce(&mut connect(server), "slow", vec![(0, batch(10_000))]), [(0, 1)]);
    assert_eq!(waiting.join().expect("it is answered").records.0.iter().map(Bytes::len).sum::<usize>() / 10_000, 1);
}

#[tokio::test]
async fn what_makes_no_sense_is_refused_as_in_kafka() {
    let cluster = Cluster::start("kafka-sense", 1).await;
    cluster.client().create_topic("odd", &NewTopic::default()).await.expect("it is created");
    let mut connection = connect(cluster.nodes[0].client);
    // The name of a header may be any bytes, and comes back as it was.
    let mut strange = BytesMut::from(&named_header("ab")[..]);
    let at = strange.windows(2).position(|two| two == b"ab").expect("its name");
    strange[at] = 0xff;
    assert_eq!(produce(&mut connection, "odd", vec![(0, checked(strange))]), [(0, 0)]);
    let found = fetch(&mut connection, "odd", 0, 1, 0);
    assert!(found.records.0[0].windows(2).any(|two| two == b"\xffb"));
    assert!(printed(&cluster.balsa(&["read", "odd", "-o", "json"])).contains(r"\\xffb"));
    // A client divides a batch that is too large, and loses one that is broken.
    let mut many = BytesMut::from(&batch(10)[..]);
    many[23..27].copy_from_slice(&100_000_u32.to_be_bytes());
    many[57..61].copy_from_slice(&100_001_u32.to_be_bytes());
    assert_eq!(produce(&mut connection, "odd", vec![(0, checked(many))]), [(errors::MESSAGE_TOO_LARGE, -1)]);
    assert_eq!(fetch(&mut connection, "odd", -1, 1, 0).error_code, errors::OFFSET_OUT_OF_RANGE);
}

fn named_header(name: &str) -> Bytes {
    let mut builder = BatchBuilder::new();
    let headers = [(name, Some(&b"v"[..]))];
    builder.push(RecordRef { key: None, value: None, headers: &headers, timestamp: TimestampMs(1) }).expect("a record");
    builder.build()
}

/// A batch with its checksum made right.
fn checked(mut batch: BytesMut) -> Bytes {
    let crc = crc32c::crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    batch.freeze()
}

/// Some clients end for good where their producer is told that it is unknown.
#[tokio::test]
async fn a_producer_outlives_its_topic() {
    let cluster = Cluster::start("kafka-outlives", 1).await;
    let mut connection = connect(cluster.nodes[0].client);
    for round in 0..2 {
        cluster.client().create_topic("again", &NewTopic::default()).await.expect("it is created");
        if round == 1 {
            // Whichever batch comes first, all are sent again from the oldest on.
            for sequence in [4, 3] {
                let again = (errors::NOT_LEADER_OR_FOLLOWER, -1);
                assert_eq!(produce(&mut connection, "again", numbered(sequence)), [again]);
            }
        }
        for offset in 0..3 {
            assert_eq!(produce(&mut connection, "again", numbered(3 * round + offset)), [(0, offset.into())]);
        }
        if round == 1 {
            let told = produce(&mut connection, "again", numbered(2));
            assert_eq!(told, [(errors::OUT_OF_ORDER_SEQUENCE_NUMBER, -1)], "it was never stored here");
        }
        expect(&cluster.balsa(&["topic", "delete", "again"]), 0, &[]);
    }
}

#[tokio::test]
async fn a_topic_takes_every_setting_of_kafkas_or_none() {
    let cluster = Cluster::start("kafka-settings", 1).await;
    let mut connection = connect(cluster.nodes[0].client);
    let value = |name: &str, value: &str| ConfigValue { name: name.into(), value: Some(value.into()) };
    let mut create = |name: &str, configs: Vec<ConfigValue>| {
        let topic = CreatableTopic {
            name: name.into(),
            num_partitions: 1,
            replication_factor: -1,
            configs,
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], ..CreateTopicsRequest::default() };
        let told: CreateTopicsResponse = ask(&mut connection, apis::CREATE_TOPICS, &request);
        told.topics[0].error_code
    };
    assert_eq!(create("changelog", vec![value("segment.bytes", "52428800"), value("min.insync.replicas", "1")]), 0);
    assert_eq!(create("table", vec![value("cleanup.policy", "shred")]), errors::INVALID_CONFIG);

    let mut alter = |changes: &[(&str, i8, Option<&str>)]| {
        let change = |(name, config_operation, value): &(&str, i8, Option<&str>)| ConfigOperation {
            name: (*name).into(),
            config_operation: *config_operation,
            value: value.map(Into::into),
        };
        let configs = changes.iter().map(change).collect();
        let resources = vec![IncrementalResource { resource_type: 2, resource_name: "changelog".into(), configs }];
        let request = IncrementalAlterConfigsRequest { resources, validate_only: false };
        let told: AlterConfigsResponse = ask(&mut connection, apis::INCREMENTAL_ALTER_CONFIGS, &request);
        told.responses[0].error_code
    };
    let (set, delete) = (0, 1);
    // As MirrorMaker brings them: what its source does not have is deleted.
    assert_eq!(
        alter(&[("retention.ms", set, Some("5000")), ("flush.ms", set, Some("7")), ("no.such", delete, None)]),
        0
    );
    assert_ne!(alter(&[("retention.ms", set, Some("9000")), ("no.such", set, Some("1"))]), 0);
    let resources =
        vec![DescribeConfigsResource { resource_type: 2, resource_name: "changelog".into(), configuration_keys: None }];
    let request = DescribeConfigsRequest { resources, ..DescribeConfigsRequest::default() };
    let told: DescribeConfigsResponse = ask(&mut connection, apis::DESCRIBE_CONFIGS, &request);
    let shown = |name: &str| {
        let config = told.results[0].configs.iter().find(|config| config.name == name).expect("it is shown");
        (config.value.clone().unwrap_or_default(), config.config_source)
    };
    let (by_topic, by_default) = (1, 5);
    assert_eq!(shown("segment.bytes"), ("52428800".into(), by_topic));
    assert_eq!((shown("flush.ms"), shown("retention.ms")), (("7".into(), by_topic), ("5000".into(), by_topic)));
    assert_eq!(shown("segment.ms"), ("604800000".into(), by_default));
}

#[tokio::test]
async fn what_partitions_take_on_the_disk_is_told() {
    let cluster = Cluster::start("kafka-sizes", 1).await;
    cluster
        .client()
        .create_topic("large", &NewTopic { partitions: Some(2), ..NewTopic::default() })
        .await
        .expect("it is created");
    let mut connection = connect(cluster.nodes[0].client);
    assert_eq!(produce(&mut connection, "large", vec![(1, batch(900_000))]), [(0, 0)]);
    // They are written behind the journal.
    wait_for("its bytes on the disk", || {
        let asked = DescribeLogDirsRequest { topics: None };
        let told: DescribeLogDirsResponse = ask(&mut connection, apis::DESCRIBE_LOG_DIRS, &asked);
        let sizes: Vec<i64> = told.results[0].topics[0].partitions.iter().map(|one| one.partition_size).collect();
        (sizes[0] < 10_000 && sizes[1] > 900_000 && told.results[0].usable_bytes > 0).then_some(())
    });
}

#[tokio::test]
#[ignore = "slow; run: cargo test --test nodes two_clusters_give -- --ignored"]
async fn two_clusters_give_out_different_producer_ids() {
    let clusters = [Cluster::start("producer-ids-a", 1).await, Cluster::start("producer-ids-b", 1).await];
    let [one, other] = clusters.each_ref().map(|cluster| {
        let (mut connection, request) = (connect(cluster.nodes[0].client), InitProducerIdRequest::default());
        wait_for("a producer id", || {
            let told: InitProducerIdResponse = ask(&mut connection, apis::INIT_PRODUCER_ID, &request);
            (told.error_code == errors::NONE).then_some(told.producer_id)
        })
    });
    assert!(one > 0 && other > 0 && one.abs_diff(other) > 1 << 20, "{one} and {other}");
}
