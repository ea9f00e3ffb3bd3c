//! The requests of `group.protocol=consumer` (KIP-848).

use super::codec::distinct;
use super::connection::{End, Header};
use super::consumers::partition;
use super::errors::code_of_group;
use super::messages::*;
use super::Handlers;
use balsa_access::Kind;
use balsa_common::ids::TopicId;
use balsa_server::service::consumers::subscribers::{by_topic, Intent, SubscriberHeartbeat};
use balsa_server::service::consumers::subscribers::{SubscriberDescription, TopicShare};
use balsa_server::service::consumers::GroupError;
use balsa_state::consumers::TopicPartition;

/// Member epochs with a special meaning.
const JOIN: i32 = 0;
const LEAVE: i32 = -1;
const LEAVE_FOR_RESTART: i32 = -2;

/// The member type of the consumer protocol.
const CONSUMER_MEMBER: i8 = 1;

/// This protocol's name for a state of a classic group.
pub(super) fn state_name(state: &str) -> &str {
    match state {
        "CompletingRebalance" => "Reconciling",
        state => state,
    }
}

impl Handlers {
    pub(super) async fn consumer_group_heartbeat(
        &self,
        header: &Header,
        request: ConsumerGroupHeartbeatRequest,
    ) -> ConsumerGroupHeartbeatResponse {
        self.try_heartbeat(header, request).await.unwrap_or_else(|error| ConsumerGroupHeartbeatResponse {
            error_code: self.refuse(header, code_of_group(&error), &error),
            error_message: Some(heartbeat_error_message(&error)),
            ..Default::default()
        })
    }

    async fn try_heartbeat(
        &self,
        header: &Header,
        request: ConsumerGroupHeartbeatRequest,
    ) -> Result<ConsumerGroupHeartbeatResponse, GroupError> {
        let Some(assigned) = self
            .service
            .consumer_groups()
            .subscriber_heartbeat(&request.group_id, to_heartbeat(header, &request)?)
            .await?
        else {
            let (member_id, member_epoch) = (Some(request.member_id), request.member_epoch);
            return Ok(ConsumerGroupHeartbeatResponse { member_id, member_epoch, ..Default::default() });
        };
        // After an error, a client sends all fields, and expects its assignment again.
        let is_full = request.rebalance_timeout_ms != -1 && request.topic_partitions.is_some();
        let member_epoch = assigned.epoch as i32;
        let assignment = (is_full || member_epoch != request.member_epoch).then(|| to_assignment(assigned.partitions));
        Ok(ConsumerGroupHeartbeatResponse {
            member_id: Some(assigned.member.to_string()),
            member_epoch,
            heartbeat_interval_ms: assigned.interval_ms as i32,
            assignment,
            ..Default::default()
        })
    }

    pub(super) async fn consumer_group_describe(
        &self,
        header: &Header,
        request: ConsumerGroupDescribeRequest,
    ) -> Result<ConsumerGroupDescribeResponse, End> {
        let mut groups = Vec::new();
        for group_id in distinct(request.group_ids, String::clone) {
            let described = match self.service.consumer_groups().describe_subscribers(&group_id).await {
                Ok(group) => DescribedConsumerGroup {
                    authorized_operations: self.authorized_operations(
                        request.include_authorized_operations,
                        Kind::Group,
                        &group_id,
                    ),
                    group_id,
                    group_state: state_name(group.state).into(),
                    group_epoch: group.epoch as i32,
                    assignment_epoch: group.epoch as i32,
                    assignor_name: group.assignor.into(),
                    members: group.members.into_iter().map(to_member).collect(),
                    ..Default::default()
                },
                Err(error) => {
                    let (error_code, error_message) = (code_of_group(&error), Some(error.to_string()));
                    DescribedConsumerGroup { group_id, error_code, error_message, ..Default::default() }
                }
            };
            groups.push(self.counted(header, described)?);
        }
        Ok(ConsumerGroupDescribeResponse { groups, throttle_time_ms: 0 })
    }
}

fn to_heartbeat(header: &Header, request: &ConsumerGroupHeartbeatRequest) -> Result<SubscriberHeartbeat, GroupError> {
    let intent = match request.member_epoch {
        JOIN => Intent::Join,
        LEAVE => Intent::Leave,
        LEAVE_FOR_RESTART => Intent::LeaveForRestart,
        epoch @ 1.. => Intent::Stay { epoch: epoch as u32 },
        _ => return Err(GroupError::BadRequest("the member epoch is below -2")),
    };
    if header.version >= 1 && request.member_id.is_empty() {
        return Err(GroupError::BadRequest("from version 1 on, the client must choose its member id"));
    }
    let owned = request.topic_partitions.as_ref().map(|topics| {
        topics
            .iter()
            .flat_map(|it| it.partitions.iter().map(|index| (TopicId(it.topic_id), partition(*index))))
            .collect()
    });
    Ok(SubscriberHeartbeat {
        member: request.member_id.as_str().into(),
        intent,
        instance: request.instance_id.as_deref().unwrap_or_default().into(),
        client: header.client.as_str().into(),
        host: header.caller.host.as_str().into(),
        rack: request.rack_id.as_deref().map(Into::into),
        rebalance_ms: request.rebalance_timeout_ms.try_into().ok(),
        names: request.subscribed_topic_names.as_ref().map(|names| names.iter().map(|it| it.as_str().into()).collect()),
        pattern: request.subscribed_topic_regex.as_deref().map(Into::into),
        assignor: request.server_assignor.as_deref().map(Into::into),
        owned,
    })
}

pub(super) fn to_assignment(partitions: Vec<TopicPartition>) -> HeartbeatAssignment {
    let topic = |(topic, numbers): (TopicId, _)| AssignedTopic { topic_id: topic.0, partitions: indexes(numbers) };
    HeartbeatAssignment { topic_partitions: by_topic(partitions).into_iter().map(topic).collect() }
}

/// The client shows this to its user, for whom "no such group" would be misleading.
pub(super) fn heartbeat_error_message(error: &GroupError) -> String {
    match error {
        GroupError::NotFound => "a group of another type has this name; use another group.id".into(),
        error => error.to_string(),
    }
}

fn indexes(partitions: Vec<u32>) -> Vec<i32> {
    partitions.into_iter().map(|number| number as i32).collect()
}

pub(super) fn to_member(
    SubscriberDescription { id, member, assigned, target }: SubscriberDescription,
) -> DescribedSubscriber {
    let optional = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let topic = |TopicShare { id, name, partitions }| DescribedAssignedTopic {
        topic_id: id.0,
        topic_name: name.to_string(),
        partitions: indexes(partitions),
    };
    DescribedSubscriber {
        member_id: id.to_string(),
        instance_id: optional(&member.instance),
        rack_id: optional(&member.rack),
        member_epoch: if member.is_away { LEAVE_FOR_RESTART } else { member.epoch as i32 },
        client_id: member.client.to_string(),
        client_host: member.host.to_string(),
        subscribed_topic_names: member.selection.names.iter().map(ToString::to_string).collect(),
        subscribed_topic_regex: optional(&member.selection.pattern),
        assignment: DescribedAssignment { topic_partitions: assigned.into_iter().map(topic).collect() },
        target_assignment: DescribedAssignment { topic_partitions: target.into_iter().map(topic).collect() },
        member_type: CONSUMER_MEMBER,
    }
}
