//! Reads the source's consumer groups and their committed offsets.

use super::{address, check, Source};
use crate::command::Pattern;
use crate::Result;
use balsa_kafka::messages::*;
use balsa_kafka::{apis, errors};
use balsa_pipe::exit::Failure;
use futures::future::try_join_all;

pub(crate) struct SourceGroup {
    pub name: String,
    pub has_members: bool,
    /// By topic. With `require_stable`, one that an open transaction changes has an error code.
    pub offsets: Vec<(String, OffsetFetchedPartition)>,
}

impl Source {
    /// All matching groups, or an error: a promotion must not miss one whose coordinator is down.
    pub async fn groups(&self, pattern: &Pattern, require_stable: bool) -> Result<Vec<SourceGroup>> {
        let metadata = self.metadata(Some(if self.is_balsa() { &[] } else { &["__consumer_offsets"] })).await?;
        if metadata.topics.iter().flat_map(|topic| &topic.partitions).any(|partition| partition.leader_id < 0) {
            return Err(Failure::unavailable("a group coordinator of the source is offline"));
        }
        let brokers = Vec::from_iter(metadata.brokers.iter().map(|it| address(&it.host, it.port)));
        if !self.is_balsa() {
            let each = brokers.iter().map(|broker| self.groups_at(broker, pattern, require_stable));
            return Ok(try_join_all(each).await?.into_iter().flatten().collect());
        }
        // Balsa has one coordinator, and also lists nodes that are down. Any other node has no groups.
        let request = FindCoordinatorRequest { key: "balsa-mirror".into(), ..FindCoordinatorRequest::default() };
        let found: FindCoordinatorResponse = self.call_any((apis::FIND_COORDINATOR, 1..=3), &request).await?;
        check(found.error_code, || "describe all groups".into())?;
        let coordinator = address(&found.host, found.port);
        self.committed(&coordinator, &request.key, false).await?;
        let groups = self.groups_at(&coordinator, pattern, require_stable).await?;
        self.committed(&coordinator, &request.key, false).await.map(|_| groups)
    }

    async fn groups_at(&self, broker: &str, pattern: &Pattern, require_stable: bool) -> Result<Vec<SourceGroup>> {
        let listed: ListGroupsResponse =
            self.call(broker, (apis::LIST_GROUPS, 4..=4), &ListGroupsRequest::default()).await?;
        check(listed.error_code, || "list groups".into())?;
        let mut groups = Vec::new();
        for ListedGroup { group_id: name, protocol_type, group_state, .. } in listed.groups {
            if pattern.matches(&name) && protocol_type != "share" {
                let offsets = self.committed(broker, &name, require_stable).await?;
                groups.push(SourceGroup { name, has_members: !matches!(&*group_state, "Empty" | "Dead"), offsets });
            }
        }
        Ok(groups)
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
