//! The requests of `kafka-reassign-partitions`, `kafka-leader-election` and `kafka-metadata-quorum`.

use super::connection::Header;
use super::errors::{self, to_fields, to_refusal, Refusal};
use super::leader_epochs::to_epoch;
use super::messages::*;
use super::topics::LOG_DIR;
use super::{dialled, number, Handlers};
use balsa_access::Operation;
use balsa_common::ids::NodeId;
use balsa_server::service::{Cause, Election, Quorum, QuorumMember, ServiceError};
use futures::{stream, StreamExt};
use std::collections::{BTreeMap, BTreeSet};

const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;
/// Each pauses its partition's appends for a moment.
const ELECTIONS_AT_ONCE: usize = 32;
/// Kafka's name for the log of its controllers.
const METADATA_TOPIC: &str = "__cluster_metadata";

/// A negative number names no partition and no node.
fn unsigned(number: i32) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

fn numbers(nodes: Vec<NodeId>) -> Vec<i32> {
    nodes.into_iter().map(number).collect()
}

fn to_assignment_refusal(error: ServiceError) -> Refusal {
    match error.cause {
        Cause::Invalid(_) | Cause::TooLarge { .. } => (errors::INVALID_REPLICA_ASSIGNMENT, error.to_string()),
        _ => to_refusal(error),
    }
}

impl Handlers {
    pub(super) async fn alter_reassignments(
        &self,
        _: &Header,
        request: AlterReassignmentsRequest,
    ) -> AlterReassignmentsResponse {
        let allow_replication_factor_change = request.allow_replication_factor_change;
        let permitted = self.service.access().permit_cluster(Operation::Alter);
        let mut responses = Vec::new();
        for topic in request.topics.into_iter().filter(|_| permitted.is_ok()) {
            responses.push(self.reassign(topic, allow_replication_factor_change).await);
        }
        let (error_code, error_message) = to_fields(permitted.map_err(to_refusal));
        AlterReassignmentsResponse {
            throttle_time_ms: 0,
            allow_replication_factor_change,
            error_code,
            error_message,
            responses,
        }
    }

    async fn reassign(
        &self,
        ReassignableTopic { name, partitions }: ReassignableTopic,
        may_change_replication: bool,
    ) -> ReassignedTopic {
        let (nodes, mut targets) = (self.service.nodes(), Vec::new());
        for ReassignablePartition { partition_index, replicas } in partitions {
            let not_moving = || (errors::NO_REASSIGNMENT_IN_PROGRESS, "the partition is not moving".into());
            let to = match replicas {
                Some(replicas) => Ok(Vec::from_iter(replicas.into_iter().map(|node| NodeId(unsigned(node))))),
                None => nodes
                    .origin_of_move(&name, unsigned(partition_index))
                    .await
                    .map_err(to_refusal)
                    .and_then(|origin| origin.ok_or_else(not_moving)),
            };
            targets.push((partition_index, to));
        }
        let moves = Vec::from_iter(targets.iter().filter_map(|(index, to)| Some((unsigned(*index), to.clone().ok()?))));
        let adopted =
            nodes.adopt_replication(&name, &moves, may_change_replication).await.map_err(|error| match error.cause {
                Cause::Invalid(_) if !may_change_replication => (errors::INVALID_REPLICATION_FACTOR, error.to_string()),
                _ => to_assignment_refusal(error),
            });
        let mut results = Vec::new();
        for (partition_index, to) in targets {
            let (error_code, error_message) = to_fields(match to.and_then(|to| adopted.clone().map(|()| to)) {
                Ok(to) => nodes.reassign(&name, unsigned(partition_index), &to).await.map_err(to_assignment_refusal),
                Err(refusal) => Err(refusal),
            });
            results.push(ReassignedPartition { partition_index, error_code, error_message });
        }
        ReassignedTopic { name, partitions: results }
    }

    /// A node has one log directory. A plan that names it, as a generated one does, needs nothing done.
    pub(super) async fn alter_log_dirs(&self, _: &Header, request: AlterLogDirsRequest) -> AlterLogDirsResponse {
        let permitted = self.service.access().permit_cluster(Operation::Alter);
        let results = request.dirs.into_iter().flat_map(|AlterableLogDir { path, topics }| {
            let error_code = match &permitted {
                Err(refused) => errors::code_of(refused),
                Ok(()) if path == LOG_DIR => errors::NONE,
                Ok(()) => errors::LOG_DIR_NOT_FOUND,
            };
            topics.into_iter().map(move |topic| AlteredLogDirTopic {
                topic_name: topic.name,
                partitions: topic
                    .partitions
                    .into_iter()
                    .map(|partition_index| AlteredLogDirPartition { partition_index, error_code })
                    .collect(),
            })
        });
        AlterLogDirsResponse { throttle_time_ms: 0, results: results.collect() }
    }

    pub(super) async fn list_reassignments(
        &self,
        _: &Header,
        request: ListReassignmentsRequest,
    ) -> ListReassignmentsResponse {
        let mut moves = self.service.nodes().reassignments().await.map_err(to_refusal);
        let wanted = request.topics.as_ref().map(|topics| {
            BTreeSet::from_iter(
                topics.iter().flat_map(|topic| topic.partition_indexes.iter().map(|index| (&*topic.name, *index))),
            )
        });
        let mut topics = BTreeMap::<_, Vec<_>>::new();
        for moving in moves.iter_mut().flat_map(std::mem::take) {
            let partition_index = moving.partition as i32;
            if wanted.as_ref().is_none_or(|wanted| wanted.contains(&(&*moving.topic, partition_index))) {
                let [replicas, adding_replicas, removing_replicas] =
                    [moving.replicas, moving.adding, moving.removing].map(numbers);
                let partition = MovingPartition { partition_index, replicas, adding_replicas, removing_replicas };
                topics.entry(moving.topic.to_string()).or_default().push(partition);
            }
        }
        let (error_code, error_message) = to_fields(moves.map(drop));
        let topics = topics.into_iter().map(|(name, partitions)| MovingTopic { name, partitions }).collect();
        ListReassignmentsResponse { throttle_time_ms: 0, error_code, error_message, topics }
    }

    pub(super) async fn elect_leaders(&self, _: &Header, request: ElectLeadersRequest) -> ElectLeadersResponse {
        let (kind, wants_all) = (request.election_type, request.topic_partitions.is_none());
        // This also brings the preferred leaders up to date.
        let all = self.service.nodes().electable_topics().await.map_err(to_refusal);
        let topics = request.topic_partitions.unwrap_or_else(|| {
            let whole = |(topic, count): &(_, u32)| ElectionTopic {
                topic: format!("{topic}"),
                partitions: (0..*count as i32).collect(),
            };
            all.iter().flatten().map(whole).collect()
        });
        let (all, mut results) = (all.map(drop), Vec::new());
        for ElectionTopic { topic, partitions } in topics {
            let elections = stream::iter(partitions).map(|partition_id| {
                let (all, topic) = (all.clone(), &topic);
                async move {
                    let (error_code, error_message) =
                        to_fields(if all.is_ok() { self.elect(kind, topic, partition_id).await } else { all });
                    ElectionResult { partition_id, error_code, error_message }
                }
            });
            let mut partition_result: Vec<_> = elections.buffered(ELECTIONS_AT_ONCE).collect().await;
            partition_result.retain(|result| !wants_all || result.error_code != errors::ELECTION_NOT_NEEDED);
            results.push(ElectionResults { topic, partition_result });
        }
        ElectLeadersResponse { throttle_time_ms: 0, error_code: to_fields(all).0, replica_election_results: results }
    }

    async fn elect(&self, kind: i8, topic: &str, partition: i32) -> Result<(), Refusal> {
        let target =
            self.service.target_in_cluster(Operation::Alter, topic, unsigned(partition)).await.map_err(to_refusal)?;
        let election = match kind {
            PREFERRED => self.service.nodes().elect_preferred(&target).await.map_err(to_refusal)?,
            UNCLEAN if self.service.leader(&target).is_some_and(|leader| self.service.up().contains(&leader.node)) => {
                Election::NotNeeded
            }
            UNCLEAN => {
                let text = "Balsa never elects a replica that may lack records; to accept a loss, see `balsa partition recover --help`";
                return Err((errors::ELIGIBLE_LEADERS_NOT_AVAILABLE, text.into()));
            }
            _ => return Err((errors::INVALID_REQUEST, format!("there is no election type {kind}"))),
        };
        match election {
            Election::Done => Ok(()),
            Election::NotNeeded => Err((errors::ELECTION_NOT_NEEDED, "the partition already has that leader".into())),
            Election::Failed(why) => Err((errors::PREFERRED_LEADER_NOT_AVAILABLE, why)),
        }
    }

    /// Only the leader knows how far the others are, so `forwarded_answer` is tried first.
    pub(super) async fn describe_quorum(&self, _: &Header, request: DescribeQuorumRequest) -> DescribeQuorumResponse {
        let Quorum { term, committed, now, members } = match self.service.nodes().quorum().await {
            Ok(quorum) => quorum,
            Err(error) => {
                let (error_code, error_message) = to_fields(Err(to_refusal(error)));
                return DescribeQuorumResponse { error_code, error_message, ..DescribeQuorumResponse::default() };
            }
        };
        let (high_watermark, now) = (committed.0 as i64 + 1, now.0 as i64);
        let replicas = |are_voters: bool| {
            let replica = |member: &QuorumMember| QuorumReplica {
                replica_id: number(member.node),
                replica_directory_id: member.directory.0,
                log_end_offset: member.lag.map_or(-1, |lag| (high_watermark - lag as i64).max(0)),
                last_fetch_timestamp: member.lag.map_or(-1, |_| now),
                last_caught_up_timestamp: if member.lag == Some(0) { now } else { -1 },
            };
            members.iter().filter(|member| member.is_voter == are_voters).map(replica).collect()
        };
        let describe = |topic: &str, partition_index| match (topic, partition_index) {
            (METADATA_TOPIC, 0) => DescribedQuorum {
                leader_id: number(self.service.node()),
                leader_epoch: to_epoch(term),
                high_watermark,
                current_voters: replicas(true),
                observers: replicas(false),
                ..DescribedQuorum::default()
            },
            _ => DescribedQuorum {
                partition_index,
                error_code: errors::UNKNOWN_TOPIC_OR_PARTITION,
                ..DescribedQuorum::default()
            },
        };
        // As in Kafka, a request names one partition.
        let topics =
            request.topics.into_iter().take(1).map(|QuorumTopic { topic_name, partitions }| DescribedQuorumTopic {
                partitions: partitions.iter().take(1).map(|it| describe(&topic_name, it.partition_index)).collect(),
                topic_name,
            });
        let nodes = members.iter().filter(|member| member.is_voter).map(|member| {
            let (host, port) = dialled(&member.peer_address);
            QuorumNode {
                node_id: number(member.node),
                listeners: vec![QuorumListener { name: "PEER".into(), host, port: port as u16 }],
            }
        });
        DescribeQuorumResponse { topics: topics.collect(), nodes: nodes.collect(), ..DescribeQuorumResponse::default() }
    }
}
