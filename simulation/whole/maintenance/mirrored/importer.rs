//! Carries out the steps that the production planner chooses, over Kafka's protocol and the mirror's own calls.

use super::super::super::clients::kafka::connection::Connection;
use super::{COPY, SOURCE};
use balsa::client::Client;
use balsa::common::wire::internal::copy_request::{Append, Begin, Change};
use balsa::common::wire::internal::TargetTopic;
use balsa::kafka::errors::{NONE, OFFSET_OUT_OF_RANGE};
use balsa::kafka::messages::*;
use balsa::state::partition::Guards;
use balsa_import::plan::{self, Action, Origin, Seen, SourceLog, Step};
use madsim::time::sleep;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};
use std::cell::Cell;
use std::net::SocketAddr;
use std::time::Duration;

const WAIT_MAX: Duration = Duration::from_secs(2);
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;

pub struct Importer {
    pub client: Client,
    /// By node id, from 1.
    pub nodes: Vec<SocketAddr>,
    /// The copy has acknowledged a session that reaches this offset.
    pub guarded_end: Cell<u64>,
}

/// The source's leader. Requests name the topic, so each response counts only if the topic is still the same one.
struct Leader {
    connection: Connection,
    topic_id: [u8; 16],
    epoch: i32,
}

impl Importer {
    /// Returns only if the source seems to have lost records.
    pub async fn run(&self, seed: u64) -> String {
        let mut rng = StdRng::seed_from_u64(seed);
        loop {
            if let Some(why) = self.follow(&mut rng).await {
                return why;
            }
            sleep(Duration::from_millis(rng.gen_range(1..300))).await;
        }
    }

    async fn follow(&self, rng: &mut StdRng) -> Option<String> {
        let source = describe(&mut Connection::to(*self.nodes.choose(rng)?, WAIT_MAX).await?).await?;
        let origin = Origin { cluster: "source", topic_id: source.topic_id };
        let copy = self.client.mirror_targets().await.ok()?.into_iter().find(|topic| topic.name == COPY)?;
        let change = async |change| self.client.change_copy(&copy, 0, change).await.ok();
        let mut state = change(None).await?;
        if plan::topic(COPY, origin, source.partitions.len(), Some(&copy), &state) != Ok(Action::Copy) {
            return None;
        }
        let partition = source.partitions.first()?;
        let address = *self.nodes.get(usize::try_from(partition.leader_id - 1).ok()?)?;
        let (topic_id, epoch) = (source.topic_id, partition.leader_epoch);
        let mut leader = Leader { connection: Connection::to(address, WAIT_MAX).await?, topic_id, epoch };
        let log = SourceLog { origin, epoch: Some(epoch), compacts: false, ignores_deletes: false };
        let (mut step, mut is_verified) = (plan::partition(&log, &state, Seen::Leader), false);
        loop {
            step = match step {
                Step::Begin => {
                    let (source_cluster, source_topic) = (origin.cluster.into(), topic_id.to_vec().into());
                    let begin = Begin { source_cluster, source_topic, source_start: leader.bound(EARLIEST).await? };
                    state = change(Some(Change::Begin(begin))).await?;
                    plan::partition(&log, &state, Seen::Leader)
                }
                Step::AskEpochEnd(epoch) => {
                    plan::partition(&log, &state, Seen::EpochEnd(leader.epoch_end(epoch).await?))
                }
                Step::Fetch => {
                    let response =
                        leader.fetch(plan::fetch_offset(&state, is_verified), rng.gen_range(1..3_000)).await?;
                    let seen = match response.error_code {
                        NONE => Seen::Fetched { response: &response, is_verified },
                        OFFSET_OUT_OF_RANGE => Seen::Bounds(leader.bound(EARLIEST).await?..leader.bound(LATEST).await?),
                        _ => return None,
                    };
                    let step = plan::partition(&log, &state, seen);
                    sleep(Duration::from_millis(rng.gen_range(1..400))).await;
                    step
                }
                Step::Append(converted) => {
                    let append = Append { expected_end: state.end, batches: converted.batches, ..Append::default() };
                    (state, is_verified) = (change(Some(Change::Append(append))).await?, true);
                    self.copy_guards(topic_id, &copy, state.end).await?;
                    Step::Fetch
                }
                Step::Diverged(why) => return Some(why),
                Step::Compare | Step::Promoted | Step::Outdated | Step::Retry(_) | Step::Blocked(_) => return None,
            }
        }
    }

    /// They are usually ahead of the copy, which ends at `end`.
    async fn copy_guards(&self, topic_id: [u8; 16], copy: &TargetTopic, end: u64) -> Option<()> {
        let source = TargetTopic { name: SOURCE.into(), id: topic_id.to_vec().into(), ..TargetTopic::default() };
        let guards = self.client.change_copy(&source, 0, Some(Change::ReadGuards(true))).await.ok()?.guards?;
        let needed = Guards::decode(&guards).expect("a node's guards make sense").offsets().last().map_or(0, |it| it.0);
        self.client.change_copy(copy, 0, Some(Change::StoreGuards(guards))).await.ok()?;
        if needed <= end {
            self.guarded_end.set(self.guarded_end.get().max(needed));
        }
        Some(())
    }
}

async fn describe(connection: &mut Connection) -> Option<MetadataTopic> {
    let topics = Some(vec![MetadataRequestTopic { name: Some(SOURCE.into()), ..Default::default() }]);
    connection
        .ask(&MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() })
        .await?
        .topics
        .pop()
}

impl Leader {
    async fn confirmed<T>(&mut self, response: T) -> Option<T> {
        (describe(&mut self.connection).await?.topic_id == self.topic_id).then_some(response)
    }

    async fn bound(&mut self, timestamp: i64) -> Option<u64> {
        let partitions = vec![ListOffsetsPartition { partition_index: 0, current_leader_epoch: self.epoch, timestamp }];
        let topics = vec![ListOffsetsTopic { name: SOURCE.into(), partitions }];
        let mut response = self.connection.ask(&ListOffsetsRequest { topics, ..Default::default() }).await?;
        let listed = response.topics.pop()?.partitions.pop().filter(|it| it.error_code == NONE)?;
        self.confirmed(listed.offset.try_into().ok()?).await
    }

    async fn epoch_end(&mut self, leader_epoch: i32) -> Option<Option<u64>> {
        let partitions = vec![EpochPartition { partition: 0, current_leader_epoch: self.epoch, leader_epoch }];
        let request =
            EpochEndsRequest { replica_id: -1, topics: vec![EpochTopic { topic: SOURCE.into(), partitions }] };
        let end =
            self.connection.ask(&request).await?.topics.pop()?.partitions.pop().filter(|it| it.error_code == NONE)?;
        self.confirmed(end.end_offset.try_into().ok()).await
    }

    async fn fetch(&mut self, offset: u64, max_bytes: i32) -> Option<FetchedPartition> {
        let partition = FetchPartition {
            current_leader_epoch: self.epoch,
            fetch_offset: offset as i64,
            partition_max_bytes: max_bytes,
            ..FetchPartition::default()
        };
        let request = FetchRequest {
            replica_id: MIRROR_REPLICA_ID,
            max_wait_ms: 500,
            min_bytes: 1,
            max_bytes,
            isolation_level: 1,
            topics: vec![FetchTopic { topic: TopicRef::Name(SOURCE.into()), partitions: vec![partition] }],
            ..FetchRequest::default()
        };
        let fetched = self.connection.ask(&request).await?.responses.pop()?.partitions.pop()?;
        self.confirmed(fetched).await
    }
}
