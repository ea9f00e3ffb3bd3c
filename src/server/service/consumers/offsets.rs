//! A consumer group's committed offsets by topic name.

use super::{shard, ConsumerGroups, GroupError, PartitionOffset};
use balsa_access::{Kind, Operation};
use balsa_common::ids::TopicId;
use balsa_state::catalog::Catalog;
use balsa_state::consumers::{ConsumerGroup, OffsetCommit, NO_OFFSET};
use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;

/// A group's committed offsets in existing partitions. The `known` catalog may be stale, so a missing one is looked up in
/// the `newest` one: a consumer that gets no offset resets its position.
pub(super) async fn named(
    group: &ConsumerGroup,
    known: Arc<Catalog>,
    newest: impl Future<Output = Result<Arc<Catalog>, GroupError>>,
) -> Result<Vec<PartitionOffset>, GroupError> {
    let name_in = |catalog: &Catalog, (topic, partition): (TopicId, u32)| {
        catalog.topic_by_id(topic).filter(|it| (partition as usize) < it.groups.len()).map(|it| it.name.clone())
    };
    let is_unknown = group.offsets().any(|(at, _)| name_in(&known, *at).is_none());
    let catalog = if is_unknown { newest.await? } else { known };
    let offsets = group.offsets().filter_map(|((topic, partition), entry)| {
        let topic = name_in(&catalog, (*topic, *partition))?.to_string();
        let offset = Some(entry.offset).filter(|offset| *offset != NO_OFFSET);
        let (partition, epoch) = (*partition, if entry.is_copied() { -1 } else { entry.epoch });
        Some(PartitionOffset { topic, partition, offset, epoch, text: entry.text.clone() })
    });
    Ok(offsets.collect())
}

#[derive(Default)]
pub struct MirroredGroup {
    pub name: String,
    pub copied: Vec<OffsetCommit>,
    /// Committed by consumers of this cluster.
    pub own: Vec<OffsetCommit>,
    /// It has no members, and all its offsets are removed copies.
    pub is_unused: bool,
}

impl ConsumerGroups<'_> {
    /// The offsets in mirrored topics that the caller may describe.
    ///
    /// # Errors
    /// If this node does not coordinate consumers, or no majority answers.
    pub async fn mirrored_offsets(self) -> Result<Vec<MirroredGroup>, GroupError> {
        let (here, access) = (self.load_consumer_groups().await?, self.service.access());
        let consumers = self.newest_consumers(&here).await?;
        let catalog = self.service.newest_catalog().await.map_err(crate::service::ServiceError::from)?;
        let topics = catalog
            .topics()
            .filter(|it| catalog.is_mirrored(it.id) && access.may(Operation::Describe, Kind::Topic, &it.name));
        let topics = BTreeSet::from_iter(topics.map(|topic| topic.id));
        let of_group = move |name: &str, group: &ConsumerGroup| {
            let is_unused =
                group.member_count() == 0 && group.offsets().all(|(_, it)| it.is_copied() && it.offset == NO_OFFSET);
            let mut found = MirroredGroup { name: name.into(), is_unused, ..Default::default() };
            for (&(topic, partition), entry) in group.offsets().filter(|((topic, _), _)| topics.contains(topic)) {
                let list = if entry.is_copied() { &mut found.copied } else { &mut found.own };
                list.push(OffsetCommit { topic, partition, offset: entry.offset, epoch: -1, text: entry.text.clone() });
            }
            Some(found).filter(|it| it.copied.len() + it.own.len() > 0)
        };
        let mut groups =
            shard::walk(consumers, move |all| Vec::from_iter(all.groups().filter_map(|(name, it)| of_group(name, it))))
                .await;
        groups.retain(|group| access.may(Operation::Describe, Kind::Group, &group.name));
        Ok(groups)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_common::ids::{ClusterId, Incarnation, LogIndex, NodeId, Offset, Term, TimestampMs};
    use balsa_group::machine::{EntryStamp, StateMachine};
    use balsa_state::catalog::{Bootstrap, CatalogCommand, CatalogMachine, NodeRegistration, TopicSettings};
    use balsa_state::consumers::{ConsumersCommand, ConsumersMachine, OffsetCommit};
    use bytes::Bytes;

    const PLACE: EntryStamp = EntryStamp { index: LogIndex(9), term: Term(1), timestamp: TimestampMs(1) };

    /// The catalog before and after each of these topics was created.
    fn catalogs(topics: &[&str]) -> Vec<Arc<Catalog>> {
        let mut machine = CatalogMachine::new();
        let founder = NodeRegistration {
            id: NodeId(1),
            incarnation: Incarnation([1; 16]),
            client_address: "a:1".into(),
            peer_address: "a:2".into(),
            version: "0.3.0".into(),
        };
        let genesis = Bootstrap { cluster_id: ClusterId([7; 16]), founders: vec![founder] };
        let mut seen = Vec::new();
        let mut apply = |command: Bytes| {
            machine.apply(PLACE, &command);
            seen.push(machine.view());
        };
        apply(CatalogCommand::Bootstrap(genesis).encode());
        for name in topics {
            let (topic, settings) = (TopicId([name.as_bytes()[0]; 16]), TopicSettings::default());
            let [partitions, replication, batch_bytes_max] = [1, 1, 0];
            let name = (*name).into();
            let create =
                CatalogCommand::CreateTopic { topic, name, partitions, replication, batch_bytes_max, settings };
            apply(create.encode());
        }
        seen
    }

    #[tokio::test]
    async fn an_offset_is_told_though_the_coordinator_has_not_heard_of_its_topic() {
        let [_, before, after] = &catalogs(&["a", "b"])[..] else { panic!("one for each command") };
        let mut consumers = ConsumersMachine::default();
        let entry = |topic: u8, offset| OffsetCommit {
            topic: TopicId([topic; 16]),
            partition: 0,
            offset: Offset(offset),
            epoch: -1,
            text: "".into(),
        };
        let offsets = vec![entry(b'a', 5), entry(b'b', 6), entry(b'c', 7)];
        let commit = ConsumersCommand::Commit { group: "g".into(), generation: None, member: "".into(), offsets };
        consumers.apply(PLACE, &commit.encode());
        let view = consumers.view();
        let group = view.group("g").expect("it has committed");
        let told = named(group, before.clone(), async { Ok(after.clone()) }).await.expect("it is known");
        let told: Vec<_> = told.iter().map(|one| (one.topic.as_str(), one.offset)).collect();
        assert_eq!(told, [("a", Some(Offset(5))), ("b", Some(Offset(6)))], "topic c is gone");

        // Where nobody can tell, its consumer has to ask again.
        let refused = named(group, before.clone(), async { Err(GroupError::NotHere) }).await;
        assert!(matches!(refused, Err(GroupError::NotHere)));
    }
}
