//! Requests to the leaders of the source's partitions.

use super::{check, Connection, Source};
use crate::Result;
use balsa_import::plan::NO_ID;
use balsa_kafka::apis;
use balsa_kafka::messages::*;
use balsa_terminal::exit::Failure;
use std::collections::BTreeMap;
use std::rc::Rc;

const READ_COMMITTED: i8 = 1;
const FETCH_WAIT_MS: i32 = 500;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct SourcePartition {
    pub topic: Rc<str>,
    pub topic_id: [u8; 16],
    pub number: i32,
    /// Its address.
    pub leader: Option<Rc<str>>,
    pub epoch: i32,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Bound {
    Start,
    /// The last stable offset.
    Stable,
    End,
}

impl std::fmt::Display for SourcePartition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.topic, self.number)
    }
}

impl SourcePartition {
    pub fn leader(&self) -> Result<&str> {
        self.leader
            .as_deref()
            .ok_or_else(|| Failure::unavailable(format!("a partition of {} has no leader in the source", self.topic)))
    }
}

impl Source {
    pub async fn bound(&self, partition: &SourcePartition, bound: Bound) -> Result<u64> {
        Ok(self.bounds(std::slice::from_ref(partition), bound).await?[0])
    }

    /// In the order of `partitions`, which must be sorted by topic.
    pub async fn bounds(&self, partitions: &[SourcePartition], bound: Bound) -> Result<Vec<u64>> {
        let (mut by_leader, mut found) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::new());
        for partition in partitions {
            by_leader.entry(partition.leader()?).or_default().push(partition);
        }
        let timestamp = if bound == Bound::Start { -2 } else { -1 };
        let asked = |it: &&SourcePartition| ListOffsetsPartition {
            partition_index: it.number,
            current_leader_epoch: it.epoch,
            timestamp,
        };
        let requests = by_leader.into_iter().map(async |(leader, led)| {
            let topics = led.chunk_by(|one, next| one.topic == next.topic);
            let topics = topics.map(|it| ListOffsetsTopic {
                name: it[0].topic.to_string(),
                partitions: it.iter().map(asked).collect(),
            });
            let isolation_level = if bound == Bound::Stable { READ_COMMITTED } else { 0 };
            let request = ListOffsetsRequest { isolation_level, topics: topics.collect(), ..Default::default() };
            self.call::<ListOffsetsResponse>(leader, (apis::LIST_OFFSETS, 4..=6), &request).await
        });
        for response in futures::future::try_join_all(requests).await? {
            for topic in response.topics {
                for listed in topic.partitions {
                    check(listed.error_code, || format!("list the offsets of {}", topic.name))?;
                    found.insert((topic.name.clone(), listed.partition_index), listed.offset);
                }
            }
        }
        let offset_of = |it: &SourcePartition| u64::try_from(*found.get(&(it.topic.to_string(), it.number))?).ok();
        partitions
            .iter()
            .map(|it| offset_of(it).ok_or_else(|| Failure::unavailable(format!("the source lists no offset for {it}"))))
            .collect()
    }

    /// Where the records of a leader epoch end, if the source knows.
    pub async fn epoch_end(&self, of: &SourcePartition, leader_epoch: i32) -> Result<Option<u64>> {
        let partitions = vec![EpochPartition { partition: of.number, current_leader_epoch: of.epoch, leader_epoch }];
        let request =
            EpochEndsRequest { replica_id: -1, topics: vec![EpochTopic { topic: of.topic.to_string(), partitions }] };
        let response: EpochEndsResponse =
            self.call(of.leader()?, (apis::OFFSET_FOR_LEADER_EPOCH, 2..=4), &request).await?;
        let end = response.topics.into_iter().flat_map(|topic| topic.partitions).next().unwrap_or_default();
        check(end.error_code, || format!("describe {}", of.topic))?;
        Ok(end.end_offset.try_into().ok())
    }
}

impl Connection {
    /// Reads committed records from these offsets. The responses are in the same order; a throttling broker omits them.
    pub async fn fetch(
        &mut self,
        wanted: &[(&SourcePartition, u64)],
        bytes_max: usize,
    ) -> Result<Vec<Option<FetchedPartition>>> {
        // An id cannot mean a topic that was created again.
        let by_id = self.version(&(apis::FETCH, 13..=13)).is_some() && wanted.iter().all(|it| it.0.topic_id != NO_ID);
        let topic_of =
            |it: &SourcePartition| if by_id { TopicRef::Id(it.topic_id) } else { TopicRef::Name(it.topic.to_string()) };
        let asked = |(it, offset): &(&SourcePartition, u64)| FetchPartition {
            partition: it.number,
            current_leader_epoch: it.epoch,
            fetch_offset: *offset as i64,
            partition_max_bytes: (bytes_max / wanted.len().min(4)) as i32,
            ..FetchPartition::default()
        };
        let topics = wanted.chunk_by(|one, next| one.0.topic == next.0.topic);
        let request = FetchRequest {
            replica_id: if self.asks_append_times { MIRROR_REPLICA_ID } else { -1 },
            max_wait_ms: FETCH_WAIT_MS,
            min_bytes: 1,
            max_bytes: bytes_max as i32,
            isolation_level: READ_COMMITTED,
            topics: topics
                .map(|it| FetchTopic { topic: topic_of(it[0].0), partitions: it.iter().map(asked).collect() })
                .collect(),
            ..FetchRequest::default()
        };
        let response: FetchResponse = self.call((apis::FETCH, if by_id { 13..=13 } else { 11..=12 }), &request).await?;
        check(response.error_code, || "read records".into())?;
        let mut found = BTreeMap::new();
        for FetchedTopic { topic, partitions } in response.responses {
            found.extend(partitions.into_iter().map(|it| ((topic.clone(), it.partition_index), it)));
        }
        Ok(wanted.iter().map(|(it, _)| found.remove(&(topic_of(it), it.number))).collect())
    }
}
