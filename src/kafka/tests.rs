//! Every message in every version that is served, and requests that make no sense. What the handlers answer is in the files
//! beside this one.

mod acls;
mod client;
mod cluster;
mod codes;
mod configs;
mod connection;
mod consume;
mod consumers;
mod fetch_sessions;
mod leader_epochs;
mod login;
mod memory;
mod one_address;
mod overload;
mod produce;
mod queues;
mod quota_admin;
mod racks;
mod replicas;
mod resends;
mod share_groups;
mod subscribers;
mod throttle;
mod topics;
mod transactions;
mod versions;

use super::apis::{self, SERVED};
use super::codec::{Field, Reader, Writer};
use super::messages::*;
use bytes::{Bytes, BytesMut};
use rand::{rngs::StdRng, Rng, SeedableRng};

fn written(message: &impl Field, version: i16, is_flexible: bool) -> Bytes {
    let mut into = Writer::new(version, is_flexible);
    message.write(&mut into);
    into.finish()
        .into_iter()
        .fold(BytesMut::new(), |mut all, part| {
            all.extend_from_slice(&part);
            all
        })
        .freeze()
}

fn read_as<T: Field>(bytes: &Bytes, version: i16, is_flexible: bool) -> Option<T> {
    read(Reader::new(bytes.clone(), version, is_flexible)).ok()
}

/// A message with something in each field, as far as a version has it, is read as it was written.
fn survives<T: Field + PartialEq + std::fmt::Debug>(key: i16, message: &T, rng: &mut StdRng) {
    let api = apis::Api::of(key).expect("it is served");
    for version in api.versions.clone() {
        let is_flexible = api.is_flexible(version);
        let bytes = written(message, version, is_flexible);
        let known: T = read_as(&bytes, version, is_flexible).expect("it was just written");
        assert_eq!(written(&known, version, is_flexible), bytes, "{key} version {version}");
        for len in 0..bytes.len() {
            assert!(read_as::<T>(&bytes.slice(..len), version, is_flexible).is_none(), "{key} {version} {len} bytes");
        }
        for _ in 0..200 {
            let mut damaged = bytes.to_vec();
            let at = rng.gen_range(0..damaged.len().max(1));
            if let Some(byte) = damaged.get_mut(at) {
                *byte = rng.gen();
            }
            let damaged = Bytes::from(damaged);
            let _ = read_as::<T>(&damaged, version, is_flexible); // whatever it is, it ends
        }
    }
}

#[test]
fn requests_survive_in_every_version() {
    let rng = &mut StdRng::seed_from_u64(1);
    let records = Some(Bytes::from_static(b"records"));
    let partitions = vec![ProducePartition { index: 3, records }, ProducePartition { index: 4, records: None }];
    let topics = vec![ProduceTopic { name: "a".into(), partitions }];
    survives(apis::PRODUCE, &ProduceRequest { acks: -1, timeout_ms: 9, topics, transactional_id: None }, rng);
    let partitions = vec![FetchPartition { partition: 1, fetch_offset: 7, ..FetchPartition::default() }];
    let topics = vec![FetchTopic { topic: "a".into(), partitions }];
    let forgotten_topics = vec![ForgottenTopic { topic: "b".into(), partitions: vec![1, 2] }];
    survives(apis::FETCH, &FetchRequest { topics, forgotten_topics, ..FetchRequest::default() }, rng);
    let topics = vec![EpochTopic { topic: "a".into(), partitions: vec![EpochPartition::default()] }];
    survives(apis::OFFSET_FOR_LEADER_EPOCH, &EpochEndsRequest { topics, ..EpochEndsRequest::default() }, rng);
    let topics = Some(vec![MetadataRequestTopic { name: Some("a".into()), ..MetadataRequestTopic::default() }]);
    survives(apis::METADATA, &MetadataRequest { topics, ..MetadataRequest::default() }, rng);
    let protocols = vec![JoinProtocol { name: "range".into(), metadata: "x".into() }];
    survives(apis::JOIN_GROUP, &JoinGroupRequest { protocols, ..JoinGroupRequest::default() }, rng);
    let partitions = vec![OffsetCommitPartition::default()];
    let topics = vec![OffsetCommitTopic { name: "a".into(), partitions }];
    survives(apis::OFFSET_COMMIT, &OffsetCommitRequest { topics, ..OffsetCommitRequest::default() }, rng);
    let topics = Some(vec![OffsetFetchTopic { name: "a".into(), partition_indexes: vec![1] }]);
    let groups = vec![OffsetFetchGroup { group_id: "g".into(), topics: topics.clone(), ..Default::default() }];
    survives(apis::OFFSET_FETCH, &OffsetFetchRequest { topics, groups, ..OffsetFetchRequest::default() }, rng);
    let topics = vec![CreatableTopic { name: "a".into(), configs: vec![ConfigValue::default()], ..Default::default() }];
    survives(apis::CREATE_TOPICS, &CreateTopicsRequest { topics, ..CreateTopicsRequest::default() }, rng);
}

#[test]
fn librdkafkas_request_for_all_topics_is_read() {
    let asked = Bytes::from_static(&[0, 0, 0, 0, 1, 0, 0]);
    let read: MetadataRequest = read_as(&asked, 12, true).expect("Kafka reads it");
    assert_eq!((read.topics, read.allow_auto_topic_creation), (None, false));
}

#[test]
fn a_count_that_lies_takes_no_memory() {
    for api in SERVED.iter().filter(|api| api.key == apis::METADATA) {
        for version in api.versions.clone() {
            let is_flexible = api.is_flexible(version);
            let count: &[u8] = if is_flexible { &[0xff, 0xff, 0xff, 0xff, 7] } else { &[0x7f, 0xff, 0xff, 0xff] };
            assert!(read_as::<MetadataRequest>(&Bytes::copy_from_slice(count), version, is_flexible).is_none());
        }
    }
}
