//! Reads the source's consumer groups and their committed offsets.

use super::{address, check, Source};
use crate::command::Pattern;
use crate::Result;
use balsa_kafka::messages::*;
use balsa_kafka::{apis, errors};
use balsa_pipe::exit::Failure;
use balsa_server::service::consumers::assigned;
use futures::future::try_join_all;

pub(crate) struct SourceGroup {
    pub name: String,
    pub has_members: bool,
    pub is_share: bool,
    /// The topics that its members read. Only a promotion asks for them.
    pub assigned: Vec<String>,
    /// By topic. For a promotion, one that an open transaction changes has an error code.
    pub offsets: Vec<(String, OffsetFetchedPartition)>,
}

impl Source {
    /// All matching groups, or an error: a promotion must not miss one whose coordinator is down.
    pub async fn groups(&self, pattern: &Pattern, is_final: bool) -> Result<Vec<SourceGroup>> {
        let metadata = self.metadata(Some(if self.is_balsa() { &[] } else { &["__consumer_offsets"] })).await?;
        if metadata.topics.iter().flat_map(|topic| &topic.partitions).any(|partition| partition.leader_id < 0) {
            return Err(Failure::unavailable("a group coordinator of the source is offline"));
        }
        let brokers = Vec::from_iter(metadata.brokers.iter().map(|it| address(&it.host, it.port)));
        if !self.is_balsa() {
            let each = brokers.iter().map(|broker| self.groups_at(broker, pattern, is_final));
            return Ok(try_join_all(each).await?.into_iter().flatten().collect());
        }
        // Balsa has one coordinator, and also lists nodes that are down. Any other node has no groups.
        let request = FindCoordinatorRequest { key: "balsa-mirror".into(), ..FindCoordinatorRequest::default() };
        let found: FindCoordinatorResponse = self.call_any((apis::FIND_COORDINATOR, 1..=3), &request).await?;
        check(found.error_code, || "describe all groups".into())?;
        let coordinator = address(&found.host, found.port);
        self.committed(&coordinator, &request.key, false).await?;
        let groups = self.groups_at(&coordinator, pattern, is_final).await?;
        self.committed(&coordinator, &request.key, false).await.map(|_| groups)
    }

    async fn groups_at(&self, broker: &str, pattern: &Pattern, is_final: bool) -> Result<Vec<SourceGroup>> {
        let listed: ListGroupsResponse =
            self.call(broker, (apis::LIST_GROUPS, 4..=5), &ListGroupsRequest::default()).await?;
        check(listed.error_code, || "list groups".into())?;
        let mut groups = Vec::new();
        for group in listed.groups.into_iter().filter(|group| pattern.matches(&group.group_id)) {
            let (has_members, is_share) =
                (!matches!(&*group.group_state, "Empty" | "Dead"), group.protocol_type == "share");
            let offsets = if is_share { Vec::new() } else { self.committed(broker, &group.group_id, is_final).await? };
            let assigned = if has_members && is_final { self.assigned(broker, &group).await? } else { Vec::new() };
            groups.push(SourceGroup { name: group.group_id, has_members, is_share, assigned, offsets });
        }
        Ok(groups)
    }

    /// A member may not have committed yet.
    async fn assigned(&self, broker: &str, group: &ListedGroup) -> Result<Vec<String>> {
        let group_ids = vec![group.group_id.clone()];
        let names = |assignment: DescribedAssignment| assignment.topic_partitions.into_iter().map(|it| it.topic_name);
        Ok(match group.group_type.to_lowercase().as_str() {
            "consumer" => {
                let request = ConsumerGroupDescribeRequest { group_ids, ..Default::default() };
                let found: ConsumerGroupDescribeResponse =
                    self.call(broker, (apis::CONSUMER_GROUP_DESCRIBE, 0..=1), &request).await?;
                found.groups.into_iter().flat_map(|it| it.members).flat_map(|it| names(it.target_assignment)).collect()
            }
            "share" => {
                let request = ShareGroupDescribeRequest { group_ids, ..Default::default() };
                let found: ShareGroupDescribeResponse =
                    self.call(broker, (apis::SHARE_GROUP_DESCRIBE, 1..=1), &request).await?;
                found.groups.into_iter().flat_map(|it| it.members).flat_map(|it| it.subscribed_topic_names).collect()
            }
            _ => {
                let request = DescribeGroupsRequest { groups: group_ids, ..Default::default() };
                let found: DescribeGroupsResponse = self.call(broker, (apis::DESCRIBE_GROUPS, 0..=5), &request).await?;
                let members = found.groups.into_iter().flat_map(|it| it.members);
                members.flat_map(|it| assigned(&it.member_assignment)).map(|(topic, _)| topic).collect()
            }
        })
    }

    async fn committed(
        &self,
        broker: &str,
        group: &str,
        require_stable: bool,
    ) -> Result<Vec<(String, OffsetFetchedPartition)>> {
        let request = OffsetFetchRequest { group_id: group.into(), require_stable, ..OffsetFetchRequest::default() };
        let response: OffsetFetchResponse = self.call(broker, (apis::OFFSET_FETCH, 7..=7), &request).await?;
        if response.error_code != errors::GROUP_ID_NOT_FOUND {
            check(response.error_code, || format!("describe group {group:?}"))?;
        }
        let of_topic =
            |topic: OffsetFetchedTopic| topic.partitions.into_iter().map(move |it| (topic.name.name().into(), it));
        Ok(response.topics.into_iter().flat_map(of_topic).collect())
    }
}
