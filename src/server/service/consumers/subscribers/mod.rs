//! Coordinates *subscribers*, the group members that use `group.protocol=consumer` (KIP-848; decision 0042).
//!
//! A heartbeat has two steps, each of which commits at most one change: it records what the member reports, and then moves
//! the member toward its target. The response is read from the applied state, so it shows only what is committed.

mod assignor;
mod describe;
mod live;
mod pattern;
mod re2;
mod reconcile;
mod share;

pub use describe::{by_topic, SubscriberDescription, SubscribersDescription, TopicShare};
pub use pattern::TopicPattern;
pub use reconcile::{Intent, SubscriberHeartbeat};
pub use share::ShareHeartbeat;

pub(super) use live::LiveGroup;

use super::events::{Event, Who};
use super::shard::Here;
use super::{check_name, Claim, ConsumerGroups, GroupError};
use balsa_access::{Kind, Operation};
use balsa_common::limits::{CONSUMER_NAME_BYTES_MAX, TOPIC_NAME_BYTES_MAX};
use balsa_state::consumers::{ConsumerGroup, Consumers, ConsumersCommand, Subscriber};
use balsa_state::consumers::{SubscriberChange, TopicPartition};
use futures::future::join_all;
use std::sync::Arc;
use std::time::Duration;

/// The protocol type of consumers, as opposed to Kafka Connect's workers, for example.
const CONSUMER_KIND: &str = "consumer";
/// The heartbeat interval of a member whose assignment is changing.
const RECONCILING_INTERVAL_MS: u32 = 200;
/// How long a member's next assignment waits for it to confirm the last. Clients report their partitions only when those
/// change, so one that skipped an assignment might never confirm giving it up.
const CONFIRMATION_MS: u64 = 5_000;

/// The response to a heartbeat.
#[derive(Debug)]
pub struct MemberAssignment {
    pub member: Arc<str>,
    pub epoch: u32,
    pub interval_ms: u32,
    pub partitions: Vec<TopicPartition>,
}

impl ConsumerGroups<'_> {
    /// Handles a heartbeat. Returns `None` if the member has left.
    ///
    /// # Errors
    /// If the request is invalid, the member must join again, or a change cannot be committed.
    pub async fn subscriber_heartbeat(
        self,
        name: &str,
        mut request: SubscriberHeartbeat,
    ) -> Result<Option<MemberAssignment>, GroupError> {
        self.service.access().permit(Operation::Read, Kind::Group, name)?;
        request
            .names
            .iter()
            .flatten()
            .try_for_each(|topic| self.service.access().permit(Operation::Describe, Kind::Topic, topic))?;
        if request.member.is_empty() && request.intent == Intent::Join {
            request.member = uuid::Uuid::from_bytes(self.service.new_uuid()).to_string().into();
        }
        validate(name, &mut request)?;
        let here = self.load_consumer_groups().await?;
        match self.record_heartbeat(&here, name, &request).await {
            // A deposed coordinator must not fence a member, and a client that leaves does not retry.
            Err(GroupError::FencedEpoch | GroupError::UnknownMember | GroupError::Concurrent) => {
                self.newest_consumers(&here).await?;
                self.record_heartbeat(&self.load_consumer_groups().await?, name, &request).await?;
            }
            outcome => outcome?,
        }
        if matches!(request.intent, Intent::Leave | Intent::LeaveForRestart) {
            return Ok(None);
        }
        self.advance_subscriber(&here, name, &request).await?;
        let (id, catalog) = (request.member, self.router.catalog());
        self.in_live_group(&here, name, |live, group, now| {
            let member = group.subscribers.get(&id).filter(|it| !it.is_away).ok_or(GroupError::UnknownMember)?;
            let (epoch, partitions) = (member.epoch, Vec::from_iter(member.assigned()));
            let is_settled = request.intent == Intent::Stay { epoch }
                && !member.is_revoking()
                && partitions.iter().eq(&live.targets(&group.subscribers, &catalog)[&id]);
            let usual_ms = catalog.group_settings(name).heartbeat_ms();
            let interval_ms = if is_settled { usual_ms } else { usual_ms.min(RECONCILING_INTERVAL_MS) };
            live.session(&id, now).interval_ms = interval_ms;
            Ok(Some(MemberAssignment { member: id, epoch, interval_ms, partitions }))
        })
    }

    async fn record_heartbeat(self, here: &Here, name: &str, request: &SubscriberHeartbeat) -> Result<(), GroupError> {
        let (id, catalog, is_join) = (&request.member, self.router.catalog(), request.intent == Intent::Join);
        let matched_at = Some((live::topics_version(&catalog), catalog.access().revision().0));
        let to_match = self.in_live_group(here, name, |live, group, now| {
            let Some(known) = group.subscribers.get(id).filter(|_| !is_join) else {
                return Ok(request.pattern.clone());
            };
            let changed = request.pattern.clone().filter(|pattern| *pattern != known.selection.pattern);
            let is_outdated =
                live.session(id, now).matched_at != matched_at && catalog.next_group() >= known.topics_below;
            Ok(changed.or_else(|| is_outdated.then(|| known.selection.pattern.clone())))
        })?;
        let matched = match to_match {
            Some(pattern) => Some(self.match_topics(&pattern, &catalog).await?),
            None => None,
        };
        let change = self.in_live_group(here, name, |live, group, now| {
            if group.is_share() || (!group.generation.members.is_empty() && *group.generation.kind != *CONSUMER_KIND) {
                return Err(GroupError::NotFound);
            }
            let change = reconcile::report(&group.subscribers, request, matched, catalog.next_group())?;
            let session = live.session(id, now);
            if !is_join && session.expired == group.subscribers.get(id).map(|member| member.version) {
                return Err(GroupError::UnknownMember);
            }
            session.hear(now);
            Ok(change)
        })?;
        if let Some(change) = change {
            let who = Who { member: id.clone(), client: request.client.clone(), host: request.host.clone() };
            let event = match request.intent {
                Intent::Join => Some(Event::Came(who)),
                Intent::Stay { .. } => None,
                Intent::Leave | Intent::LeaveForRestart => Some(Event::Left(who)),
            };
            self.change_subscriber(here, name, change, event).await?;
        }
        self.in_live_group(here, name, |live, _, now| {
            if is_join {
                live.restart_session(id, now);
            }
            live.session(id, now).matched_at = matched_at;
            Ok(())
        })
    }

    async fn advance_subscriber(
        self,
        here: &Here,
        name: &str,
        request: &SubscriberHeartbeat,
    ) -> Result<(), GroupError> {
        let (id, catalog) = (&request.member, self.router.catalog());
        let next = self.in_live_group(here, name, |live, group, now| {
            let member = group.subscribers.get(id).ok_or(GroupError::UnknownMember)?;
            let (session, is_join) = (live.session(id, now), request.intent == Intent::Join);
            let is_new = is_join && member.previous_epoch == 0 && member.partitions.is_empty();
            let is_current = is_new || request.intent == Intent::Stay { epoch: member.epoch };
            if request.owned.as_ref().is_some_and(|owned| member.assigned().all(|it| owned.contains(&it))) {
                session.unconfirmed_until_ms = 0;
            } else if !is_current {
                session.unconfirmed_until_ms = now + CONFIRMATION_MS;
            }
            if !is_current || now < session.unconfirmed_until_ms || !group.generation.members.is_empty() {
                return Ok(None);
            }
            let mut target = live.targets(&group.subscribers, &catalog)[id].clone();
            // An unsafe recovery may have cut the log. The owner gives the partition up, to resume at the committed offset.
            let raft_group =
                |(topic, number): &TopicPartition| catalog.topic_by_id(*topic)?.groups.get(*number as usize).copied();
            target.retain(|it| !member.partitions.contains_key(it) || raft_group(it) < Some(member.topics_below));
            Ok(reconcile::advance(&group.subscribers, member, &target, catalog.next_group()))
        })?;
        let Some(next) = next else { return Ok(()) };
        match self.change_subscriber(here, name, reconcile::set(id, next), None).await {
            Ok(()) => self.in_live_group(here, name, |live, _, now| {
                live.session(id, now).unconfirmed_until_ms = now + CONFIRMATION_MS;
                Ok(())
            }),
            // A running member keeps what it has, and its next heartbeat retries.
            Err(GroupError::Concurrent) => Ok(()),
            Err(GroupError::Full(_)) if request.intent != Intent::Join => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// The subscriber that a commit comes from; `None` if it names none. A share group takes no commits.
    pub(super) fn committing_subscriber(
        here: &Here,
        name: &str,
        claim: Option<Claim<'_>>,
    ) -> Result<Option<Arc<Subscriber>>, GroupError> {
        if here.state.is_share_group(name) {
            return Err(GroupError::NotFound);
        }
        let (Some(group), Some(claim)) = (here.state.group(name), claim) else { return Ok(None) };
        match reconcile::find(&group.subscribers, claim.member, claim.instance) {
            Ok(_) => Ok(group.subscribers.get(claim.member).cloned()),
            Err(GroupError::Replaced) if !group.is_classic() => Err(GroupError::Replaced),
            Err(_) => Ok(None),
        }
    }

    /// Removes a subscriber for an administrator, who names its member id, its instance id or both.
    pub(super) async fn remove_subscriber(
        self,
        here: &Here,
        name: &str,
        id: &str,
        instance: &str,
    ) -> Result<(), GroupError> {
        let group = &here.state.group(name).filter(|it| !it.is_share()).ok_or(GroupError::UnknownMember)?.subscribers;
        let id: Arc<str> = group.with_instance(instance).filter(|_| id.is_empty()).map_or(id, |(id, _)| id).into();
        let member = reconcile::find(group, &id, instance)?;
        let event = Event::Left(live::who(&id, member));
        self.change_subscriber(here, name, SubscriberChange::Remove { id, version: member.version }, Some(event)).await
    }

    /// Holds back a classic member while subscribers have the group. After `wait`, its client is told to try again.
    pub(super) async fn await_classic_turn(self, here: &Here, name: &str, wait: Duration) -> Result<(), GroupError> {
        let may_join = |consumers: &Consumers| {
            consumers.group(name).is_none_or(|group| group.subscribers.is_empty() || group.is_classic())
        };
        if may_join(&here.state) {
            return Ok(());
        }
        tokio::time::timeout(wait, self.await_consumers(here, may_join)).await.map_err(|_| GroupError::NotHere)?
    }

    /// Removes the subscribers whose time is up.
    pub(super) async fn expire_subscribers(self, here: &Here) {
        let (catalog, mut removals) = (self.router.catalog(), Vec::new());
        let _ = self.in_shard(here, |shard, consumers| {
            let (now, grace_ms) = (shard.now_ms(), shard.grace_ms);
            for (name, group) in consumers.subscribed_groups() {
                let session_ms = match group.is_share() {
                    true => self.service.queues().queue_settings(name).session_ms,
                    false => catalog.group_settings(name).session_ms(),
                };
                let live = shard.live(name);
                live.excuse_until(grace_ms);
                for (change, event) in live.expire(&group.subscribers, session_ms, now) {
                    let command = match group.is_share() {
                        true => ConsumersCommand::Share { group: name.clone(), change: Some(change) },
                        false => ConsumersCommand::Subscriber { group: name.clone(), change },
                    };
                    removals.push((name.clone(), command, event));
                }
            }
        });
        let remove = |(name, command, event): (Arc<str>, ConsumersCommand, Event)| async move {
            self.change_member(here, &name, command, Some(event)).await
        };
        join_all(removals.into_iter().map(remove)).await;
    }

    async fn change_subscriber(
        self,
        here: &Here,
        name: &str,
        change: SubscriberChange,
        event: Option<Event>,
    ) -> Result<(), GroupError> {
        self.change_member(here, name, ConsumersCommand::Subscriber { group: name.into(), change }, event).await
    }

    /// Returns once the applied state shows the change.
    async fn change_member(
        self,
        here: &Here,
        name: &str,
        command: ConsumersCommand,
        event: Option<Event>,
    ) -> Result<(), GroupError> {
        match self.agree_and_apply(here, command).await {
            Ok(()) => self.in_shard(here, |shard, _| shard.log_later(name, event)),
            Err(GroupError::OtherGeneration) => Err(GroupError::Concurrent),
            Err(error) => Err(error),
        }
    }

    /// Acts on a group's in-memory and applied state, at the current time.
    fn in_live_group<T>(
        self,
        here: &Here,
        name: &str,
        act: impl FnOnce(&mut LiveGroup, &ConsumerGroup, u64) -> Result<T, GroupError>,
    ) -> Result<T, GroupError> {
        self.in_shard(here, |shard, consumers| {
            let (group, now) = (consumers.group(name).cloned().unwrap_or_default(), shard.now_ms());
            act(shard.live(name), &group, now)
        })?
    }
}

fn validate(name: &str, request: &mut SubscriberHeartbeat) -> Result<(), GroupError> {
    let require = |holds: bool, or| if holds { Ok(()) } else { Err(GroupError::BadRequest(or)) };
    require(!name.is_empty(), "the group id is empty")?;
    require(!request.member.is_empty(), "the member id is empty")?;
    check_name(name)?;
    let mut texts =
        [&request.member, &request.instance, &request.client, &request.host].into_iter().chain(&request.rack);
    if texts.any(|text| text.len() > CONSUMER_NAME_BYTES_MAX) {
        return Err(GroupError::BadName);
    }
    if request.intent == Intent::Join {
        require(request.rebalance_ms.is_some(), "a member that joins must send its rebalance timeout")?;
        require(
            request.owned.as_ref().is_some_and(|it| it.is_empty()),
            "a member that joins must send an empty assignment",
        )?;
        require(
            request.names.is_some() || request.pattern.is_some(),
            "a member that joins must send topics or a pattern",
        )?;
    }
    // No topic can have a longer name.
    request.names.iter_mut().for_each(|names| names.retain(|topic| topic.len() <= TOPIC_NAME_BYTES_MAX));
    match request.assignor.as_deref() {
        None | Some(assignor::UNIFORM | assignor::RANGE) => Ok(()),
        Some(_) => Err(GroupError::UnknownAssignor),
    }
}
