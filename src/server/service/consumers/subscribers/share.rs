//! The heartbeats of share groups (KIP-932). Each member is assigned all partitions of its topics, so members are independent.
//!
//! A member's record lists no partitions. Its topic ids and `topics_below` suffice to notice that the assignment has changed.

use super::{live, reconcile, validate, Intent, MemberAssignment, SubscriberHeartbeat, RECONCILING_INTERVAL_MS};
use crate::service::consumers::events::Event;
use crate::service::consumers::shard::Here;
use crate::service::consumers::ConsumerGroups;
use crate::service::consumers::GroupError;
use crate::service::ServiceError;
use balsa_access::{Kind, Operation};
use balsa_state::catalog::Catalog;
use balsa_state::consumers::TopicPartition;
use balsa_state::consumers::{ConsumersCommand, Subscriber, SubscriberChange, Subscribers};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Kafka's names for the protocol type and the assignor.
pub(super) const KIND: &str = "share";
pub(super) const ASSIGNOR: &str = "simple";

/// The heartbeat of a share group's member. `None` means unchanged.
#[derive(Clone, Debug, Default)]
pub struct ShareHeartbeat {
    pub member: Arc<str>,
    /// 0 joins, and -1 leaves.
    pub epoch: i32,
    pub client: Arc<str>,
    pub host: Arc<str>,
    pub rack: Option<Arc<str>>,
    pub topics: Option<Vec<Arc<str>>>,
}

impl ConsumerGroups<'_> {
    /// Handles a heartbeat on the coordinator. Returns `None` if the member has left.
    ///
    /// # Errors
    /// `NotFound` if a consumer group has the name. After `UnknownMember` or `FencedEpoch`, the member must join again.
    pub async fn share_heartbeat(
        self,
        name: &str,
        request: ShareHeartbeat,
    ) -> Result<Option<MemberAssignment>, GroupError> {
        self.service.access().permit(Operation::Read, Kind::Group, name)?;
        request
            .topics
            .iter()
            .flatten()
            .try_for_each(|topic| self.service.access().permit(Operation::Describe, Kind::Topic, topic))?;
        let request = validated(name, request)?;
        let here = self.load_consumer_groups().await?;
        match self.try_share_heartbeat(&here, name, &request).await {
            // A deposed coordinator must not refuse a member, and a client that leaves does not retry.
            Err(
                GroupError::FencedEpoch | GroupError::UnknownMember | GroupError::NotFound | GroupError::Concurrent,
            ) => {
                self.newest_consumers(&here).await?;
                self.try_share_heartbeat(&self.load_consumer_groups().await?, name, &request).await
            }
            outcome => outcome,
        }
    }

    async fn try_share_heartbeat(
        self,
        here: &Here,
        name: &str,
        request: &SubscriberHeartbeat,
    ) -> Result<Option<MemberAssignment>, GroupError> {
        self.refuse_consumer_group(here, name)?;
        let (id, group) = (&request.member, here.state.group(name).cloned().unwrap_or_default());
        let known = group.subscribers.get(id).map(|member| &**member);
        let command = |change| ConsumersCommand::Share { group: name.into(), change: Some(change) };
        if request.intent == Intent::Leave {
            let known = known.ok_or(GroupError::UnknownMember)?;
            let remove = command(SubscriberChange::Remove { id: id.clone(), version: known.version });
            self.change_member(here, name, remove, Some(Event::Left(live::who(id, known)))).await?;
            return Ok(None);
        }
        let mut catalog = self.router.catalog();
        if known.is_some_and(|known| catalog.next_group() < known.topics_below) {
            // With older metadata than the last coordinator's, this node would take existing topics for deleted ones.
            catalog = self.service.newest_catalog().await.map_err(ServiceError::from)?;
        }
        let member = next_record(&group.subscribers, request, &catalog)?;
        let mut interval_ms = self.service.queues().queue_settings(name).heartbeat_ms;
        if member.selection.matched.len() < member.selection.names.len() {
            interval_ms = interval_ms.min(RECONCILING_INTERVAL_MS);
        }
        let is_expiring = self.in_live_group(here, name, |live, _, now| {
            let session = live.session(id, now);
            session.hear(now);
            session.interval_ms = interval_ms;
            Ok(session.expired == Some(member.version))
        })?;
        let (epoch, partitions) = (member.epoch, assigned(&member, &catalog));
        // A new version of the record defeats a removal that is still in flight.
        if is_expiring || known != Some(&member) {
            let event = known.is_none().then(|| Event::Came(live::who(id, &member)));
            self.change_member(here, name, command(reconcile::set(id, member)), event).await?;
        }
        Ok(Some(MemberAssignment { member: id.clone(), epoch, interval_ms, partitions }))
    }
}

fn validated(name: &str, request: ShareHeartbeat) -> Result<SubscriberHeartbeat, GroupError> {
    let ShareHeartbeat { member, epoch, client, host, rack, topics } = request;
    let intent = match epoch {
        0 if topics.as_ref().is_none_or(Vec::is_empty) => {
            return Err(GroupError::BadRequest("a member that joins must send its topics"));
        }
        0 => Intent::Join,
        -1 => Intent::Leave,
        1.. => Intent::Stay { epoch: epoch as u32 },
        _ => return Err(GroupError::BadRequest("the member epoch is below -1")),
    };
    let (names, rebalance_ms, owned) = (topics.map(BTreeSet::from_iter), Some(0), Some(BTreeSet::new()));
    let mut request =
        SubscriberHeartbeat { member, intent, client, host, rack, names, rebalance_ms, owned, ..Default::default() };
    validate(name, &mut request)?;
    Ok(request)
}

/// A member's record after it joins or stays. The epoch that it last sent remains valid, because responses can be lost.
fn next_record(
    group: &Subscribers,
    request: &SubscriberHeartbeat,
    catalog: &Catalog,
) -> Result<Subscriber, GroupError> {
    let known = group.get(&request.member).cloned().unwrap_or_default();
    let mut member = Subscriber::clone(&known);
    let sent_epoch = match request.intent {
        Intent::Stay { .. } if known.epoch == 0 => return Err(GroupError::UnknownMember),
        Intent::Stay { epoch } if (known.previous_epoch..=known.epoch).contains(&epoch) => epoch,
        Intent::Stay { .. } => return Err(GroupError::FencedEpoch),
        _ => {
            (member.client, member.host) = (request.client.clone(), request.host.clone());
            known.previous_epoch
        }
    };
    request.rack.iter().for_each(|rack| member.rack.clone_from(rack));
    request.names.iter().for_each(|names| member.selection.names.clone_from(names));
    let topics = Vec::from_iter(member.selection.names.iter().filter_map(|name| catalog.topic(name)));
    member.selection.matched = topics.iter().map(|topic| topic.id).collect();
    let has_new_partitions = topics.iter().any(|topic| topic.groups.iter().any(|it| *it >= known.topics_below));
    if known.epoch == 0 || has_new_partitions || member.selection != known.selection {
        (member.previous_epoch, member.epoch) = (sent_epoch, reconcile::next_epoch(group)?);
        member.topics_below = catalog.next_group();
    }
    Ok(member)
}

pub(super) fn assigned(member: &Subscriber, catalog: &Catalog) -> Vec<TopicPartition> {
    let topics = member.selection.matched.iter().filter_map(|id| catalog.topic_by_id(*id));
    topics.flat_map(|topic| (0..topic.groups.len() as u32).map(move |number| (topic.id, number))).collect()
}
