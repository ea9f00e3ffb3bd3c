//! Consumer groups and their committed offsets.

use super::codec::distinct;
use super::connection::{End, Header};
use super::errors::{self, code_of_commit, code_of_group, code_of_offset_fetch, NONE};
use super::messages::*;
use super::subscribers::state_name;
use super::topic_ref::OFFSETS_BY_ID;
use super::Handlers;
use balsa_access::{Kind, Operation};
use balsa_common::ids::Offset;
use balsa_server::service::consumers::{
    topics_read, Claim, Committed, GroupDescription, GroupError, JoinRequest, Joined, PartitionOffset,
};
use std::collections::{BTreeMap, BTreeSet};

/// Stands for the empty group id, with which old consumers commit if they have none.
const NAMELESS: &str = ":nameless";
/// The lowest offset that is returned as it was committed. Lower epochs mark a mirror's copies.
const NEGATIVE_OFFSET_MIN: i64 = -1_000_000_000;

fn stored_name(group_id: &str) -> &str {
    if group_id.is_empty() {
        NAMELESS
    } else {
        group_id
    }
}

fn group_id(name: &str) -> String {
    if name == NAMELESS { "" } else { name }.into()
}

/// A negative offset, such as -2 for the log's start, has no epoch, and is stored in its place.
pub(super) fn stored_epoch(offset: i64, epoch: i32) -> i32 {
    if (NEGATIVE_OFFSET_MIN..-1).contains(&offset) {
        offset as i32
    } else {
        epoch.max(-1)
    }
}

fn milliseconds(time: i32) -> u32 {
    time.max(0) as u32
}

fn claim<'a>(member: &'a str, instance: &'a Option<String>, generation: i32) -> Claim<'a> {
    let generation = u32::try_from(generation).unwrap_or(Claim::NO_GENERATION);
    Claim { member, instance: instance.as_deref().unwrap_or_default(), generation }
}

/// The member that commits offsets; `None` if the request names none.
pub(super) fn member_of<'a>(member: &'a str, instance: &'a Option<String>, generation: i32) -> Option<Claim<'a>> {
    let claim = claim(member, instance, generation);
    let is_nobody = claim.generation == Claim::NO_GENERATION && claim.member.is_empty() && claim.instance.is_empty();
    (!is_nobody).then_some(claim)
}

/// Converts a client's partition index. A negative index maps to a number that no topic has.
pub(super) fn partition(index: i32) -> u32 {
    u32::try_from(index).unwrap_or(i32::MAX as u32)
}

impl Handlers {
    pub(super) async fn join_group(&self, header: &Header, request: JoinGroupRequest) -> JoinGroupResponse {
        let rebalance_ms = match request.rebalance_timeout_ms {
            -1 => request.session_timeout_ms,
            time => time,
        };
        let member = request.member_id.clone();
        let wanted = JoinRequest {
            member: request.member_id.into(),
            instance: request.group_instance_id.unwrap_or_default().into(),
            client: header.client.as_str().into(),
            host: header.caller.host.as_str().into(),
            session_ms: milliseconds(request.session_timeout_ms),
            rebalance_ms: milliseconds(rebalance_ms),
            kind: request.protocol_type.into(),
            protocols: request.protocols.into_iter().map(|one| (one.name.into(), one.metadata)).collect(),
            can_wait: header.version >= 4,
            can_lead_on: header.version >= 9,
        };
        match self.service.consumer_groups().join_group(&request.group_id, wanted).await {
            Ok(joined) => to_join_response(joined),
            Err(error) => {
                let member_id = match &error {
                    GroupError::NeedsId(id) => id.to_string(),
                    _ => member,
                };
                let error_code = self.refuse(header, code_of_group(&error), &error);
                let protocol_name = (header.version < 7).then(String::new);
                JoinGroupResponse { error_code, member_id, protocol_name, ..JoinGroupResponse::default() }
            }
        }
    }

    pub(super) async fn sync_group(&self, header: &Header, request: SyncGroupRequest) -> SyncGroupResponse {
        let assignments = request.assignments.into_iter().map(|one| (one.member_id.into(), one.assignment)).collect();
        let claim = claim(&request.member_id, &request.group_instance_id, request.generation_id);
        match self.service.consumer_groups().sync_group(&request.group_id, claim, assignments).await {
            Ok(synced) => SyncGroupResponse {
                protocol_type: Some(synced.kind.to_string()),
                protocol_name: Some(synced.protocol.to_string()),
                assignment: synced.assignment,
                ..SyncGroupResponse::default()
            },
            Err(error) => {
                let error_code = self.refuse(header, code_of_group(&error), &error);
                SyncGroupResponse { error_code, ..SyncGroupResponse::default() }
            }
        }
    }

    pub(super) async fn heartbeat(&self, _: &Header, request: HeartbeatRequest) -> HeartbeatResponse {
        let HeartbeatRequest { group_id, generation_id, member_id, group_instance_id } = request;
        let lives = self
            .service
            .consumer_groups()
            .heartbeat(&group_id, claim(&member_id, &group_instance_id, generation_id))
            .await;
        let error_code = lives.map_or_else(|error| code_of_group(&error), |()| NONE);
        HeartbeatResponse { error_code, throttle_time_ms: 0 }
    }

    pub(super) async fn leave_group(&self, header: &Header, request: LeaveGroupRequest) -> LeaveGroupResponse {
        let one = LeavingMember { member_id: request.member_id, ..LeavingMember::default() };
        let leaving = if header.version < 3 { vec![one] } else { request.members };
        let (mut members, mut failed) = (Vec::new(), NONE);
        for LeavingMember { member_id, group_instance_id, .. } in leaving {
            let instance = group_instance_id.as_deref().unwrap_or_default();
            let left = self.service.consumer_groups().leave_group(&request.group_id, &member_id, instance).await;
            let error_code = left.map_or_else(|error| code_of_group(&error), |()| NONE);
            if header.version < 3
                || [errors::NOT_COORDINATOR, errors::INVALID_GROUP_ID, errors::GROUP_AUTHORIZATION_FAILED]
                    .contains(&error_code)
            {
                failed = error_code;
            }
            members.push(LeftMember { member_id, group_instance_id, error_code });
        }
        LeaveGroupResponse { error_code: failed, members, throttle_time_ms: 0 }
    }

    pub(super) async fn offset_commit(&self, header: &Header, request: OffsetCommitRequest) -> OffsetCommitResponse {
        let (mut offsets, mut unresolved) = (Vec::new(), Vec::new());
        for OffsetCommitTopic { name, partitions } in &request.topics {
            let name = name.resolve_for_offsets(&self.service, &header.catalog_read).await;
            unresolved.push(name.as_ref().err().copied());
            let Ok(name) = name else { continue };
            offsets.extend(partitions.iter().map(|partition| PartitionOffset {
                topic: name.clone(),
                partition: self::partition(partition.partition_index),
                offset: u64::try_from(partition.committed_offset).ok().map(Offset),
                epoch: stored_epoch(partition.committed_offset, partition.committed_leader_epoch),
                text: partition.committed_metadata.as_deref().unwrap_or_default().into(),
            }));
        }
        let claim = member_of(&request.member_id, &request.group_instance_id, request.generation_id);
        let committed =
            self.service.consumer_groups().commit_offsets(stored_name(&request.group_id), claim, offsets).await;
        let refuse = |error| self.refuse(header, code_of_commit(error), error);
        let failure = committed.as_ref().map_or_else(refuse, |_| errors::UNKNOWN_SERVER_ERROR);
        let mut codes = committed.unwrap_or_default().into_iter().map(|one| self.code_of_offset(header, one));
        let topics = request.topics.into_iter().zip(unresolved).map(|(topic, unresolved)| {
            let partition = |partition: OffsetCommitPartition| PartitionError {
                partition_index: partition.partition_index,
                error_code: unresolved.or_else(|| codes.next()).unwrap_or(failure),
            };
            OffsetCommittedTopic { name: topic.name, partitions: topic.partitions.into_iter().map(partition).collect() }
        });
        OffsetCommitResponse { topics: topics.collect(), throttle_time_ms: 0 }
    }

    pub(super) fn code_of_offset(&self, header: &Header, outcome: Committed) -> i16 {
        match outcome {
            Committed::Yes => NONE,
            Committed::Denied => errors::TOPIC_AUTHORIZATION_FAILED,
            Committed::TextTooLong => {
                self.refuse(header, errors::OFFSET_METADATA_TOO_LARGE, &"the metadata of an offset is too long")
            }
            Committed::Unknown => errors::UNKNOWN_TOPIC_OR_PARTITION,
            Committed::MadeAgain => errors::REBALANCE_IN_PROGRESS,
        }
    }

    pub(super) async fn offset_fetch(
        &self,
        header: &Header,
        request: OffsetFetchRequest,
    ) -> Result<OffsetFetchResponse, End> {
        if header.version < 8 {
            let (topics, error_code) =
                self.offsets_of(header, &request.group_id, request.topics, request.require_stable).await?;
            return Ok(OffsetFetchResponse { topics, error_code, ..OffsetFetchResponse::default() });
        }
        let mut groups = Vec::new();
        for OffsetFetchGroup { group_id, topics, .. } in request.groups {
            let (topics, error_code) = self.offsets_of(header, &group_id, topics, request.require_stable).await?;
            groups.push(OffsetFetchedGroup { group_id, topics, error_code });
        }
        Ok(OffsetFetchResponse { groups, ..OffsetFetchResponse::default() })
    }

    /// The offsets in these topics, or in all where there is one.
    async fn offsets_of(
        &self,
        header: &Header,
        group: &str,
        topics: Option<Vec<OffsetFetchTopic>>,
        require_stable: bool,
    ) -> Result<(Vec<OffsetFetchedTopic>, i16), End> {
        let ((offsets, unstable), error_code) =
            match self.service.consumer_groups().committed_and_unstable_offsets(stored_name(group)).await {
                Ok(offsets) => (offsets, NONE),
                Err(error) => (Default::default(), code_of_offset_fetch(&error)),
            };
        let mut by_topic: BTreeMap<String, BTreeMap<i32, OffsetFetchedPartition>> = BTreeMap::new();
        for PartitionOffset { topic, partition, offset, epoch, text } in offsets {
            let partition_index = partition as i32;
            let told = OffsetFetchedPartition {
                partition_index,
                committed_offset: offset.map_or(epoch.min(-1).into(), |offset| offset.0 as i64),
                committed_leader_epoch: epoch.max(-1),
                metadata: Some(text.to_string()),
                error_code: NONE,
            };
            by_topic.entry(topic).or_default().insert(partition_index, told);
        }
        for (topic, partition) in unstable.into_iter().filter(|_| require_stable) {
            let (partition_index, error_code) = (partition as i32, errors::UNSTABLE_OFFSET_COMMIT);
            let pending = OffsetFetchedPartition { partition_index, error_code, ..Default::default() };
            by_topic.entry(topic).or_default().insert(partition_index, pending);
        }
        let Some(topics) = topics else {
            let all = by_topic.into_iter().filter_map(|(name, known)| {
                let name = if header.version >= OFFSETS_BY_ID {
                    TopicRef::Id(self.service.topics().id_of_topic(&name)?)
                } else {
                    name.into()
                };
                Some(OffsetFetchedTopic { name, partitions: known.into_values().collect() })
            });
            return Ok((self.counted(header, Vec::from_iter(all))?, error_code));
        };
        let mut answers = Vec::new();
        for OffsetFetchTopic { name: asked, partition_indexes } in topics {
            let name = asked.resolve_for_offsets(&self.service, &header.catalog_read).await;
            // Without an error, the consumer would assume that it has no committed offset, and reset its position.
            let error_code = match &name {
                _ if error_code != NONE => error_code,
                // Clients expect that of the whole group, and ask again.
                Err(errors::NOT_COORDINATOR) => return Ok((Vec::new(), errors::NOT_COORDINATOR)),
                Err(code) => *code,
                Ok(name) if self.service.access().permit(Operation::Describe, Kind::Topic, name).is_err() => {
                    errors::TOPIC_AUTHORIZATION_FAILED
                }
                Ok(_) => NONE,
            };
            let none = |partition_index| OffsetFetchedPartition { partition_index, error_code, ..Default::default() };
            let known = |index: i32| by_topic.get(name.as_ref().ok()?)?.get(&index).cloned();
            let mut partitions = Vec::new();
            for index in partition_indexes {
                partitions.push(self.counted(header, known(index).unwrap_or_else(|| none(index)))?);
            }
            answers.push(OffsetFetchedTopic { partitions, name: asked });
        }
        Ok((answers, error_code))
    }

    pub(super) async fn describe_groups(
        &self,
        header: &Header,
        request: DescribeGroupsRequest,
    ) -> Result<DescribeGroupsResponse, End> {
        let mut groups = Vec::new();
        for group_id in distinct(request.groups, String::clone) {
            groups.push(match self.service.consumer_groups().consumer_group(stored_name(&group_id)).await {
                Ok(Some(group)) if !group.is_share => {
                    let authorized_operations =
                        self.authorized_operations(request.include_authorized_operations, Kind::Group, &group_id);
                    self.counted(header, DescribedGroup { authorized_operations, ..to_description(group) })?
                }
                // Until version 5 a group that nobody ever was in is dead, which is no error.
                Ok(found) => DescribedGroup {
                    error_code: if header.version >= 6 { errors::GROUP_ID_NOT_FOUND } else { NONE },
                    error_message: Some(match found {
                        Some(_) => format!("{group_id} is a share group"),
                        None => format!("there is no group {group_id}"),
                    }),
                    group_id,
                    group_state: "Dead".into(),
                    ..DescribedGroup::default()
                },
                Err(error) => {
                    DescribedGroup { group_id, error_code: code_of_group(&error), ..DescribedGroup::default() }
                }
            });
        }
        Ok(DescribeGroupsResponse { groups, throttle_time_ms: 0 })
    }

    pub(super) async fn list_groups(&self, _: &Header, request: ListGroupsRequest) -> ListGroupsResponse {
        let groups = match self.service.consumer_groups().list_groups().await {
            Ok(groups) => groups,
            Err(_) => {
                let error_code = errors::COORDINATOR_NOT_AVAILABLE;
                return ListGroupsResponse { error_code, ..ListGroupsResponse::default() };
            }
        };
        let groups = groups.into_iter().map(|group| ListedGroup {
            group_id: group_id(&group.name),
            protocol_type: group.generation.kind.to_string(),
            group_state: if group.is_classic { group.state } else { state_name(group.state) }.into(),
            group_type: type_name(&group).into(),
        });
        let lowercase = |filter: &[String]| BTreeSet::from_iter(filter.iter().map(|it| it.to_ascii_lowercase()));
        let states = lowercase(&request.states_filter);
        let types = lowercase(&request.types_filter);
        let passes =
            |filter: &BTreeSet<String>, value: &str| filter.is_empty() || filter.contains(&value.to_ascii_lowercase());
        let wanted = |group: &ListedGroup| passes(&states, &group.group_state) && passes(&types, &group.group_type);
        ListGroupsResponse { groups: groups.filter(wanted).collect(), ..ListGroupsResponse::default() }
    }

    pub(super) async fn delete_groups(&self, _: &Header, request: DeleteGroupsRequest) -> DeleteGroupsResponse {
        let mut results = Vec::new();
        for group_id in request.groups_names {
            let error_code = match self.service.consumer_groups().delete_group(stored_name(&group_id)).await {
                Ok(()) => NONE,
                Err(GroupError::UnknownMember) => errors::GROUP_ID_NOT_FOUND,
                Err(GroupError::OtherGeneration) => errors::NON_EMPTY_GROUP,
                Err(error) => code_of_group(&error),
            };
            results.push(DeletedGroup { group_id, error_code, error_message: None });
        }
        DeleteGroupsResponse { results, throttle_time_ms: 0 }
    }

    pub(super) async fn offset_delete(&self, _: &Header, request: OffsetDeleteRequest) -> OffsetDeleteResponse {
        // Active members would continue from their current positions, and commit those.
        let group = self.service.consumer_groups().consumer_group(&request.group_id).await.ok().flatten();
        let (exists, read) = (
            group.as_ref().is_some_and(|it| !it.is_share),
            group.and_then(|group| topics_read(&group.generation)).unwrap_or_default(),
        );
        let unread = request.topics.iter().filter(|topic| !read.contains(&topic.name));
        let partitions: Vec<(String, u32)> = unread
            .flat_map(|topic| topic.partitions.iter().map(|one| (topic.name.clone(), partition(one.partition_index))))
            .collect();
        let error_code = match self.service.consumer_groups().delete_offsets(&request.group_id, &partitions).await {
            Ok(()) => NONE,
            // Its first members are still joining.
            Err(GroupError::UnknownMember) if exists => NONE,
            Err(GroupError::UnknownMember) => errors::GROUP_ID_NOT_FOUND,
            Err(error) => code_of_group(&error),
        };
        if error_code != NONE {
            return OffsetDeleteResponse { error_code, ..OffsetDeleteResponse::default() };
        }
        let mut topics = Vec::new();
        for topic in request.topics {
            let known = self
                .service
                .topics()
                .topic_for(Operation::Read, &topic.name)
                .await
                .map_or(0, |it| it.partitions.len() as i32);
            let code = if read.contains(&topic.name) { errors::GROUP_SUBSCRIBED_TO_TOPIC } else { NONE };
            let partitions = topic.partitions.into_iter().map(|one| PartitionError {
                partition_index: one.partition_index,
                error_code: if (0..known).contains(&one.partition_index) {
                    code
                } else {
                    errors::UNKNOWN_TOPIC_OR_PARTITION
                },
            });
            topics.push(OffsetCommittedTopic { name: topic.name.into(), partitions: partitions.collect() });
        }
        OffsetDeleteResponse { topics, ..OffsetDeleteResponse::default() }
    }
}

fn type_name(group: &GroupDescription) -> &'static str {
    match (group.is_share, group.is_classic) {
        (true, _) => "share",
        (_, true) => "classic",
        _ => "consumer",
    }
}

fn to_join_response(joined: Joined) -> JoinGroupResponse {
    let members = joined.members.into_iter().map(|member| JoinMember {
        member_id: member.id.to_string(),
        group_instance_id: Some(member.instance.to_string()).filter(|instance| !instance.is_empty()),
        metadata: member.metadata,
    });
    JoinGroupResponse {
        generation_id: joined.generation as i32,
        protocol_type: Some(joined.kind.to_string()),
        protocol_name: Some(joined.protocol.to_string()),
        leader: joined.leader.to_string(),
        skip_assignment: joined.is_divided,
        member_id: joined.member.to_string(),
        members: members.collect(),
        ..JoinGroupResponse::default()
    }
}

fn to_description(group: GroupDescription) -> DescribedGroup {
    let GroupDescription { name, state, generation, .. } = group;
    let members = generation.members.into_iter().map(|member| DescribedMember {
        member_id: member.id.to_string(),
        group_instance_id: Some(member.instance.to_string()).filter(|instance| !instance.is_empty()),
        client_id: member.client.to_string(),
        client_host: member.host.to_string(),
        member_metadata: member.brought,
        member_assignment: member.assignment,
    });
    DescribedGroup {
        group_id: group_id(&name),
        group_state: state.into(),
        protocol_type: generation.kind.to_string(),
        protocol_data: generation.protocol.to_string(),
        members: members.collect(),
        ..DescribedGroup::default()
    }
}
