//! The requests that the coordinator of a share group answers (KIP-932): members and start offsets.

use super::codec::distinct;
use super::connection::{End, Header};
use super::consumers::partition;
use super::errors::{self, code_of_group, to_fields, to_refusal};
use super::messages::*;
use super::subscribers::{heartbeat_error_message, to_assignment, to_member};
use super::Handlers;
use balsa_access::{Kind, Operation};
use balsa_common::ids::Offset;
use balsa_server::service::consumers::{check_name, GroupError, PartitionOffset, ShareHeartbeat};
use std::collections::BTreeMap;

impl Handlers {
    pub(super) async fn share_group_heartbeat(
        &self,
        header: &Header,
        request: ShareGroupHeartbeatRequest,
    ) -> ShareGroupHeartbeatResponse {
        // After an error, a client sends all fields, and expects its assignment again.
        let is_full = request.subscribed_topic_names.is_some();
        let heartbeat = ShareHeartbeat {
            member: request.member_id.as_str().into(),
            epoch: request.member_epoch,
            client: header.client.as_str().into(),
            host: header.caller.host.as_str().into(),
            rack: request.rack_id.map(Into::into),
            topics: request.subscribed_topic_names.map(|names| names.into_iter().map(Into::into).collect()),
        };
        let (member_id, member_epoch) = (Some(request.member_id), request.member_epoch);
        match self.service.consumer_groups().share_heartbeat(&request.group_id, heartbeat).await {
            Ok(Some(assigned)) => ShareGroupHeartbeatResponse {
                member_id,
                member_epoch: assigned.epoch as i32,
                heartbeat_interval_ms: assigned.interval_ms as i32,
                assignment: (is_full || assigned.epoch as i32 != member_epoch)
                    .then(|| to_assignment(assigned.partitions)),
                ..Default::default()
            },
            Ok(None) => ShareGroupHeartbeatResponse { member_id, member_epoch, ..Default::default() },
            Err(error) => ShareGroupHeartbeatResponse {
                error_code: self.refuse(header, code_of_group(&error), &error),
                error_message: Some(heartbeat_error_message(&error)),
                ..Default::default()
            },
        }
    }

    pub(super) async fn share_group_describe(
        &self,
        header: &Header,
        request: ShareGroupDescribeRequest,
    ) -> Result<ShareGroupDescribeResponse, End> {
        let (mut groups, is_asked) = (Vec::new(), request.include_authorized_operations);
        for group_id in distinct(request.group_ids, String::clone) {
            let described = match self.service.consumer_groups().describe_share_group(&group_id).await {
                Ok(group) => DescribedShareGroup {
                    authorized_operations: self.authorized_operations(is_asked, Kind::Group, &group_id),
                    group_id,
                    group_state: group.state.into(),
                    group_epoch: group.epoch as i32,
                    assignment_epoch: group.epoch as i32,
                    assignor_name: group.assignor.into(),
                    members: group.members.into_iter().map(to_member).map(to_share_member).collect(),
                    ..Default::default()
                },
                Err(error) => {
                    let (error_code, error_message) = error_fields(&error);
                    DescribedShareGroup { group_id, error_code, error_message, ..Default::default() }
                }
            };
            groups.push(self.counted(header, described)?);
        }
        Ok(ShareGroupDescribeResponse { groups, throttle_time_ms: 0 })
    }

    pub(super) async fn describe_share_group_offsets(
        &self,
        header: &Header,
        request: DescribeShareGroupOffsetsRequest,
    ) -> Result<DescribeShareGroupOffsetsResponse, End> {
        let mut groups = Vec::new();
        for DescribeShareOffsetsGroup { group_id, topics } in request.groups {
            let described = match self.start_offsets(&group_id, topics).await {
                Ok(topics) => DescribedShareOffsetsGroup { group_id, topics, ..Default::default() },
                Err(error) => {
                    let (error_code, error_message) = error_fields(&error);
                    DescribedShareOffsetsGroup { group_id, error_code, error_message, topics: Vec::new() }
                }
            };
            groups.push(self.counted(header, described)?);
        }
        Ok(DescribeShareGroupOffsetsResponse { groups, throttle_time_ms: 0 })
    }

    /// In these partitions, or in all that have a queue. One without a queue has the offset -1, which is no error.
    async fn start_offsets(
        &self,
        group: &str,
        topics: Option<Vec<DescribeShareOffsetsTopic>>,
    ) -> Result<Vec<DescribedShareOffsetsTopic>, GroupError> {
        self.service.access().permit(Operation::Describe, Kind::Group, group)?;
        check_name(group)?;
        let mut known: BTreeMap<String, BTreeMap<i32, (i64, i64)>> = BTreeMap::new();
        for queue in Box::pin(self.service.queues().queue_statuses(group)).await? {
            let lag = queue.progress.counts.waiting + queue.progress.counts.locked + queue.progress.counts.failed;
            let partitions = known.entry(queue.topic.to_string()).or_default();
            partitions.insert(queue.partition as i32, (queue.progress.start.0 as i64, lag as i64));
        }
        let all = known.iter().map(|(name, partitions)| DescribeShareOffsetsTopic {
            topic_name: name.clone(),
            partitions: partitions.keys().copied().collect(),
        });
        let describe = |DescribeShareOffsetsTopic { topic_name, partitions }| {
            let allowed = self.service.access().permit(Operation::Describe, Kind::Topic, &topic_name);
            let error_code = allowed.map_or(errors::TOPIC_AUTHORIZATION_FAILED, |()| errors::NONE);
            let partitions = Vec::from_iter(partitions.into_iter().map(|partition_index| {
                let found = known.get(&topic_name).and_then(|partitions| partitions.get(&partition_index));
                let (start_offset, lag) = found.copied().unwrap_or((-1, -1));
                DescribedShareOffset { partition_index, start_offset, lag, error_code, ..Default::default() }
            }));
            DescribedShareOffsetsTopic { topic_id: self.visible_topic_id(&topic_name), topic_name, partitions }
        };
        Ok(topics.unwrap_or_else(|| all.collect()).into_iter().map(describe).collect())
    }

    pub(super) async fn alter_share_group_offsets(
        &self,
        _: &Header,
        request: AlterShareGroupOffsetsRequest,
    ) -> AlterShareGroupOffsetsResponse {
        let (mut offsets, mut response) = (Vec::new(), AlterShareGroupOffsetsResponse::default());
        for AlterShareOffsetsTopic { topic_name, partitions } in &request.topics {
            offsets.extend(partitions.iter().map(|one| PartitionOffset {
                topic: topic_name.clone(),
                partition: partition(one.partition_index),
                offset: u64::try_from(one.start_offset).ok().map(Offset),
                epoch: -1,
                text: "".into(),
            }));
        }
        let mut outcomes = match self.service.consumer_groups().set_start_offsets(&request.group_id, offsets).await {
            Ok(outcomes) => outcomes.into_iter(),
            Err(error) => {
                (response.error_code, response.error_message) = error_fields(&error);
                return response;
            }
        };
        for AlterShareOffsetsTopic { topic_name, partitions } in request.topics {
            let partitions = Vec::from_iter(partitions.iter().zip(&mut outcomes).map(|(one, outcome)| {
                let (error_code, error_message) = to_fields(outcome.map_err(to_refusal));
                AlteredShareOffset { partition_index: one.partition_index, error_code, error_message }
            }));
            let topic_id = self.visible_topic_id(&topic_name);
            response.responses.push(AlteredShareOffsetsTopic { topic_name, topic_id, partitions });
        }
        response
    }

    pub(super) async fn delete_share_group_offsets(
        &self,
        _: &Header,
        request: DeleteShareGroupOffsetsRequest,
    ) -> DeleteShareGroupOffsetsResponse {
        let topics = Vec::from_iter(request.topics.into_iter().map(|topic| topic.topic_name));
        let outcomes = match self.service.consumer_groups().delete_start_offsets(&request.group_id, &topics).await {
            Ok(outcomes) => outcomes,
            Err(error) => {
                let (error_code, error_message) = error_fields(&error);
                return DeleteShareGroupOffsetsResponse { error_code, error_message, ..Default::default() };
            }
        };
        let responses = topics.into_iter().zip(outcomes).map(|(topic_name, outcome)| {
            let (error_code, error_message) = to_fields(match outcome {
                Ok(false) => Err((errors::UNKNOWN_TOPIC_OR_PARTITION, "the group has no offsets in this topic".into())),
                outcome => outcome.map(drop).map_err(to_refusal),
            });
            let topic_id = self.visible_topic_id(&topic_name);
            DeletedShareOffsetsTopic { topic_name, topic_id, error_code, error_message }
        });
        DeleteShareGroupOffsetsResponse { responses: responses.collect(), ..Default::default() }
    }

    /// Zero if the topic does not exist, or the caller may not know that it does.
    fn visible_topic_id(&self, name: &str) -> [u8; 16] {
        let is_visible = self.service.access().may(Operation::Describe, Kind::Topic, name);
        self.service.topics().id_of_topic(name).filter(|_| is_visible).unwrap_or_default()
    }
}

fn error_fields(error: &GroupError) -> (i16, Option<String>) {
    (code_of_group(error), Some(error.to_string()))
}

fn to_share_member(member: DescribedSubscriber) -> DescribedShareMember {
    DescribedShareMember {
        member_id: member.member_id,
        rack_id: member.rack_id,
        member_epoch: member.member_epoch,
        client_id: member.client_id,
        client_host: member.client_host,
        subscribed_topic_names: member.subscribed_topic_names,
        assignment: member.assignment,
    }
}
