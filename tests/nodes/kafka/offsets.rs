//! Where a log starts and ends, and which offset a time means: before and after records were deleted.

use super::connections::{ask, connect};
use crate::support::Cluster;
use balsa::batch::{BatchBuilder, RecordRef};
use balsa::client::NewTopic;
use balsa::ids::{ProducerId, TimestampMs};
use balsa::kafka::apis;
use balsa::kafka::errors::{NONE, OFFSET_OUT_OF_RANGE, OUT_OF_ORDER_SEQUENCE_NUMBER};
use balsa::kafka::messages::*;
use std::net::TcpStream;

const TOPIC: &str = "timed";
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

/// A batch of an idempotent producer, with one record for each time.
fn produce(connection: &mut TcpStream, sequence: u32, times: &[u64]) -> ProducedPartition {
    let mut builder = BatchBuilder::new();
    builder.producer(ProducerId(77), 0, sequence);
    for time in times {
        let record = RecordRef { key: None, value: Some(b"x"), headers: &[], timestamp: TimestampMs(*time) };
        builder.push(record).expect("a record");
    }
    let partitions = vec![ProducePartition { index: 0, records: Some(builder.build()) }];
    let topics = vec![ProduceTopic { name: TOPIC.into(), partitions }];
    let request = ProduceRequest { acks: -1, timeout_ms: 20_000, topics, transactional_id: None };
    ask::<ProduceResponse>(connection, apis::PRODUCE, &request).responses.remove(0).partitions.remove(0)
}

/// The offset, and the time of its record.
fn listed(connection: &mut TcpStream, timestamp: i64) -> (i64, i64) {
    let partitions = vec![ListOffsetsPartition { timestamp, ..ListOffsetsPartition::default() }];
    let topics = vec![ListOffsetsTopic { name: TOPIC.into(), partitions }];
    let request = ListOffsetsRequest { topics, ..ListOffsetsRequest::default() };
    let told =
        ask::<ListOffsetsResponse>(connection, apis::LIST_OFFSETS, &request).topics.remove(0).partitions.remove(0);
    assert_eq!(told.error_code, NONE);
    (told.offset, told.timestamp)
}

/// The code, and where the log starts now.
fn delete_below(connection: &mut TcpStream, offset: i64) -> (i16, i64) {
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset }];
    let topics = vec![DeleteRecordsTopic { name: TOPIC.into(), partitions }];
    let told: DeleteRecordsResponse =
        ask(connection, apis::DELETE_RECORDS, &DeleteRecordsRequest { topics, timeout_ms: 20_000 });
    (told.topics[0].partitions[0].error_code, told.topics[0].partitions[0].low_watermark)
}

fn fetch(connection: &mut TcpStream, fetch_offset: i64) -> FetchedPartition {
    let partition = FetchPartition { fetch_offset, partition_max_bytes: 1 << 20, ..FetchPartition::default() };
    let topics = vec![FetchTopic { topic: TOPIC.into(), partitions: vec![partition] }];
    let request = FetchRequest { max_bytes: 1 << 20, topics, ..FetchRequest::default() };
    ask::<FetchResponse>(connection, apis::FETCH, &request).responses.remove(0).partitions.remove(0)
}

/// Six records in two batches. Their producer's times do not ascend.
async fn six_records(name: &str) -> (Cluster, TcpStream) {
    let cluster = Cluster::start(name, 1).await;
    cluster.client().create_topic(TOPIC, &NewTopic::default()).await.expect("it is created");
    cluster.leader_of(TOPIC, 0).await;
    let mut connection = connect(cluster.nodes[0].client);
    assert_eq!(produce(&mut connection, 0, &[10, 40, 20, 30]).base_offset, 0);
    assert_eq!(produce(&mut connection, 4, &[35, 60]).base_offset, 4);
    (cluster, connection)
}

#[tokio::test]
async fn a_time_means_the_first_record_that_is_kept_and_not_older() {
    let (_cluster, mut connection) = six_records("kafka-times").await;
    let times = [0, 10, 11, 31, 40, 41, 61];
    let whole = [(0, 10), (0, 10), (1, 40), (1, 40), (1, 40), (5, 60), (-1, -1)];
    assert_eq!(times.map(|time| listed(&mut connection, time)), whole);
    // The first batch stays on the disk, with two records that are gone.
    assert_eq!(delete_below(&mut connection, 2), (NONE, 2));
    let trimmed = [(2, 20), (2, 20), (2, 20), (4, 35), (5, 60), (5, 60), (-1, -1)];
    assert_eq!(times.map(|time| listed(&mut connection, time)), trimmed);
    assert_eq!(delete_below(&mut connection, LATEST), (NONE, 6));
    assert_eq!(times.map(|time| listed(&mut connection, time)), [(-1, -1); 7]);
}

#[tokio::test]
async fn consumers_and_producers_are_told_where_the_log_starts() {
    let (_cluster, mut connection) = six_records("kafka-starts").await;
    assert_eq!(delete_below(&mut connection, 3), (NONE, 3));
    assert_eq!(delete_below(&mut connection, 1), (NONE, 3), "the start never goes back");
    assert_eq!(delete_below(&mut connection, 7).0, OFFSET_OUT_OF_RANGE);
    assert_eq!([EARLIEST, LATEST].map(|end| listed(&mut connection, end).0), [3, 6]);

    let codes = [2, 3, 6, 7].map(|offset| fetch(&mut connection, offset).error_code);
    assert_eq!(codes, [OFFSET_OUT_OF_RANGE, NONE, NONE, OFFSET_OUT_OF_RANGE]);
    let found = fetch(&mut connection, 3);
    assert_eq!((found.log_start_offset, found.high_watermark, found.last_stable_offset), (3, 6, 6));

    // Java's producer sends a refused batch again for ever if the refusal has no start.
    for (sequence, code) in [(9, OUT_OF_ORDER_SEQUENCE_NUMBER), (6, NONE)] {
        let told = produce(&mut connection, sequence, &[70]);
        assert_eq!((told.error_code, told.log_start_offset), (code, 3));
    }
}
