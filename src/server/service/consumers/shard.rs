//! The group coordinator's in-memory state and background work.
//!
//! It lives for one leader term (`server::coordinator`). When it is unloaded, members waiting for a rebalance are told
//! to find the new coordinator.
//!
//! A frozen node must not cost healthy members their partitions. Time is therefore counted in ticks, which a frozen
//! coordinator does not get. Its successor allows for clients that still wait for it: the sessions of members that have not
//! arrived yet begin once no node is silent, or after [`GRACE_TICKS`].

use super::events::Event;
use super::rebalance::{Phase, Rebalance, Reply};
use super::subscribers::LiveGroup;
use super::{assigned, is_since, ConsumerGroups, GroupDescription, GroupError, CONSUMERS};
use crate::coordinator::{Loaded, Shard, TICK};
use crate::router::CommitMark;
use crate::service::{Cause, ServiceError};
use balsa_common::background;
use balsa_common::ids::{GroupId, TopicId};
use balsa_common::limits::COMMAND_BYTES_MAX;
use balsa_common::results::Rejection;
use balsa_group::driver::{CommandError, Leadership};
use balsa_state::catalog::{Catalog, TopicKind};
use balsa_state::consumers::{Consumers, ConsumersCommand, Generation};
use balsa_state::stepped::SteppedSnapshot;
use balsa_state::MachineView;
use futures::future::BoxFuture;
use slog::{warn, Logger};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::oneshot;

/// How often it looks for offsets in deleted topics, and for unused groups.
const CLEAR_TICKS: u64 = 600;
/// How often the log says that there is no room for consumers, at most.
const WARN_TICKS: u64 = 600;
/// How often it looks for topics that were made again under the names that members read.
const LOOK_TICKS: u64 = 10;
/// How often it checks the timeouts of subscribers.
const EXPIRE_TICKS: u64 = 5;
/// librdkafka waits 60 s for a response, and Java 30 s. The rest is for finding the new coordinator.
const GRACE_TICKS: u64 = 750;

/// Events that wait for the next tick to be logged. More are dropped: clients decide how many there are.
const EVENTS_MAX: usize = 1_024;

/// A walk over a larger state runs on a background thread.
pub(crate) const INLINE_WALK_BYTES_MAX: usize = 1 << 20;
/// How many groups are listed before other tasks get a turn.
pub(super) const GROUPS_PER_TURN: usize = 1_024;

pub(super) type Here = Loaded<GroupShard>;

/// The groups that have members, or differ from what is agreed on.
pub(in crate::service) struct GroupShard {
    groups: BTreeMap<Arc<str>, Rebalance>,
    /// The groups with subscribers. Any other is dropped at the next tick.
    live: BTreeMap<Arc<str>, LiveGroup>,
    ticks: u64,
    /// The timeouts of a member that has not reached this coordinator begin no earlier.
    pub(super) grace_ms: u64,
    /// Topics whose Raft groups are below this one were held against what members read.
    looked_below: GroupId,
    /// A command was refused for want of room, and the log has yet to say so.
    is_full: bool,
    /// The tick before which the log does not say it again.
    quiet_until: u64,
    /// What requests brought about since the last tick, by group.
    events: Vec<(Arc<str>, Event)>,
}

impl Shard for GroupShard {
    const TOPIC: TopicKind = TopicKind::Consumers;
    type State = Consumers;

    fn state_in(machine: &MachineView) -> Option<&Arc<Consumers>> {
        machine.consumers()
    }

    /// Every member's time begins: a silent one goes, whether or not somebody else asks for its group.
    fn loaded(_: Leadership, consumers: &Consumers) -> GroupShard {
        let groups = consumers.groups().filter(|(_, group)| !group.generation.members.is_empty());
        let groups = groups.map(|(name, group)| (name.clone(), Rebalance::of(&group.generation, 0))).collect();
        GroupShard {
            groups,
            live: BTreeMap::new(),
            ticks: 0,
            grace_ms: 0,
            looked_below: GroupId::default(),
            is_full: false,
            quiet_until: 0,
            events: Vec::new(),
        }
    }
}

impl GroupShard {
    pub(super) fn names(&self) -> impl Iterator<Item = &Arc<str>> {
        self.groups.keys()
    }

    pub(super) fn has_members(&self, name: &str) -> bool {
        self.groups.get(name).is_some_and(|group| !group.is_empty())
    }

    pub(super) fn forget(&mut self, name: &str) {
        self.groups.remove(name);
    }

    pub(super) fn live(&mut self, name: &str) -> &mut LiveGroup {
        self.live.entry(name.into()).or_default()
    }

    pub(super) fn log_later(&mut self, name: &str, events: impl IntoIterator<Item = Event>) {
        let events = events.into_iter().take(EVENTS_MAX - self.events.len());
        self.events.extend(events.map(|event| (name.into(), event)));
    }

    /// A group with the members of both protocols.
    pub(super) fn describe_all(
        &mut self,
        consumers: &Consumers,
        catalog: &Catalog,
        name: &Arc<str>,
    ) -> Option<GroupDescription> {
        let mut description = self.describe(consumers, name)?;
        if let Some(group) = consumers.group(name).filter(|group| group.subscribers.epoch != 0) {
            self.live(name).add_to(&mut description, group, catalog);
        }
        Some(description)
    }

    fn describe(&self, consumers: &Consumers, name: &Arc<str>) -> Option<GroupDescription> {
        let agreed = consumers.group(name).map(|group| (*group.generation).clone());
        let under_way = self.groups.get(name).filter(|_| !consumers.is_share_group(name));
        let generation = match under_way {
            Some(group) if agreed.is_some() || !group.is_empty() => group.standing(),
            _ => agreed?,
        };
        let state = match under_way.map(Rebalance::phase) {
            _ if generation.members.is_empty() => "Empty",
            Some(Phase::Joining) => "PreparingRebalance",
            Some(Phase::Syncing | Phase::Storing) => "CompletingRebalance",
            Some(Phase::Stable) | None => "Stable",
        };
        Some(GroupDescription { name: name.clone(), state, is_classic: true, is_share: false, generation })
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.ticks * TICK.as_millis() as u64
    }

    /// Does something in a group, and also returns a generation that is to be agreed on. A group without members is not
    /// kept: the next request makes it again from what was agreed on.
    fn act<T>(
        &mut self,
        name: &str,
        agreed: Option<&Generation>,
        act: impl FnOnce(&mut Rebalance) -> T,
        now: u64,
    ) -> (T, Option<Generation>) {
        let begun = || Rebalance::of(&agreed.cloned().unwrap_or_default(), now);
        let mut group = self.groups.remove(name).unwrap_or_else(begun);
        let done = (act(&mut group), group.take_to_store());
        self.log_later(name, group.take_events());
        if !group.is_as_agreed(agreed) {
            self.groups.insert(name.into(), group);
        }
        done
    }

    /// Lets time pass. Returns the generations that are to be agreed on.
    fn tick(&mut self, consumers: &Consumers, catalog: &Catalog, log: &Logger) -> Vec<(Arc<str>, Generation)> {
        self.ticks += 1;
        if self.ticks > self.quiet_until && std::mem::take(&mut self.is_full) {
            warn!(log, "refusing consumer group requests"; "reason" => %GroupError::Full(consumers.limit_bytes() as u64),
                "advice" => "`balsa consumers list` shows the groups; see `balsa manual limits/groups-of-consumers`");
            self.quiet_until = self.ticks + WARN_TICKS;
        }
        if self.ticks.is_multiple_of(LOOK_TICKS) {
            self.end_generations_of_old_topics(consumers, catalog);
        }
        let (now, mut to_store) = (self.now_ms(), Vec::new());
        self.events.drain(..).for_each(|(name, event)| event.tell(&name, log));
        self.live.retain(|name, _| consumers.group(name).is_some_and(|group| !group.subscribers.is_empty()));
        self.groups.retain(|name, group| {
            // A share group took the name before the first generation was stored.
            if consumers.is_share_group(name) {
                return false;
            }
            let agreed = consumers.group(name).map(|group| &*group.generation);
            group.excuse_until(self.grace_ms);
            group.tick(now);
            group.store_again_if_emptied(agreed);
            group.take_events().iter().for_each(|event| event.tell(name, log));
            to_store.extend(group.take_to_store().map(|generation| (name.clone(), generation)));
            !group.is_as_agreed(agreed)
        });
        to_store
    }

    /// Has members join again whose topic was made again: its partitions are not those that they were given.
    fn end_generations_of_old_topics(&mut self, consumers: &Consumers, catalog: &Catalog) {
        if std::mem::replace(&mut self.looked_below, catalog.next_group()) == catalog.next_group() {
            return;
        }
        let now = self.now_ms();
        for (name, group) in &mut self.groups {
            let Some(agreed) = consumers.group(name).map(|group| &group.generation) else { continue };
            let read: BTreeSet<String> =
                agreed.members.iter().flat_map(|member| assigned(&member.assignment)).map(|(topic, _)| topic).collect();
            let is_old =
                |topic: &String| catalog.topic(topic).is_some_and(|topic| is_since(topic, agreed.topics_below));
            if group.generation() == agreed.number && read.iter().any(is_old) {
                group.end_generation(now);
            }
        }
    }
}

/// Runs a function that visits all consumer groups.
pub(super) async fn walk<T: Default + Send + 'static>(
    consumers: Arc<Consumers>,
    visit: impl FnOnce(&Consumers) -> T + Send + 'static,
) -> T {
    if consumers.bytes() <= INLINE_WALK_BYTES_MAX {
        return visit(&consumers);
    }
    background::result_of(async move { visit(&consumers) }).await.unwrap_or_default()
}

impl ConsumerGroups<'_> {
    /// Lets time pass for the groups that this node coordinates. Runs until the node stops.
    #[must_use]
    pub fn coordinate(self, log: Logger) -> BoxFuture<'static, ()> {
        let service = self.service.clone();
        Box::pin(async move {
            let groups = service.consumer_groups();
            groups.state.consumer_groups.run(|here| groups.tick_consumer_groups(here, &log)).await;
        })
    }

    async fn tick_consumer_groups(self, here: Here, log: &Logger) {
        let catalog = self.router.catalog();
        let ticked = self.in_shard(&here, |shard, consumers| {
            if shard.ticks <= GRACE_TICKS && self.router.peers().is_any_silent() {
                shard.grace_ms = shard.now_ms();
            }
            (shard.tick(consumers, &catalog, log), shard.ticks)
        });
        let Ok((to_store, ticks)) = ticked else { return };
        to_store.into_iter().for_each(|(name, generation)| self.store(here.leadership, name, generation));
        if ticks.is_multiple_of(EXPIRE_TICKS) {
            self.expire_subscribers(&here).await;
        }
        if here.state.transactions.active().next().is_some() {
            self.service.transactions().tick().await;
        }
        if here.state.needs_higher_limit() {
            // The next tick retries.
            let _ = self.agree_on(here.leadership, ConsumersCommand::RaiseLimit).await;
        }
        if ticks.is_multiple_of(CLEAR_TICKS) {
            // What fails is tried again a minute later.
            self.forget_deleted_topics(&here).await;
            self.forget_unused_groups(&here).await;
        }
    }

    /// Forgets groups that hold nothing: each program that reads once under a name of its own leaves one.
    async fn forget_unused_groups(self, here: &Here) {
        let now = self.service.clock().now();
        for group in walk(here.state.clone(), move |consumers| consumers.unused(now)).await {
            let _ = self.agree_on(here.leadership, ConsumersCommand::DeleteUnused { group }).await;
        }
    }

    async fn forget_deleted_topics(self, here: &Here) {
        let used = walk(here.state.clone(), |consumers| {
            let mut used = BTreeSet::new();
            used.extend(consumers.groups().flat_map(|(_, group)| group.offsets().map(|((topic, _), _)| *topic)));
            used
        });
        let used: BTreeSet<TopicId> = used.await;
        let catalog = self.router.catalog();
        let mut gone: Vec<TopicId> = used.into_iter().filter(|topic| catalog.topic_by_id(*topic).is_none()).collect();
        if gone.is_empty() {
            return;
        }
        // This node may lag behind: a topic that it does not know yet is not gone.
        let Ok(catalog) = self.service.newest_catalog().await else { return };
        gone.retain(|topic| catalog.topic_by_id(*topic).is_none());
        let offsets = gone.into_iter().map(|topic| (topic, None)).collect();
        let _ = self.agree_on(here.leadership, ConsumersCommand::DeleteOffsets { group: None, offsets }).await;
    }

    pub(super) async fn load_consumer_groups(self) -> Result<Here, GroupError> {
        self.state.consumer_groups.load().await.map_err(|error| self.unconfirmed(error))?.ok_or(GroupError::NotHere)
    }

    /// At least as new as everything that was agreed on before the call.
    pub(super) async fn newest_consumers(self, here: &Here) -> Result<Arc<Consumers>, GroupError> {
        let newest = self.state.consumer_groups.newest(here.leadership).await;
        newest.map_err(|error| self.unconfirmed(error))?.ok_or(GroupError::NotHere)
    }

    pub(in crate::service) fn unconfirmed(self, error: CommandError) -> GroupError {
        let Some(group) = self.router.catalog().internal_group(TopicKind::Consumers) else {
            return GroupError::NotHere;
        };
        ServiceError::from(self.service.route_failed(CONSUMERS.into(), group, error.into())).into()
    }

    /// Acts on the shard, with a state that is no older than the one that the last request saw.
    pub(super) fn in_shard<T>(
        self,
        here: &Here,
        act: impl FnOnce(&mut GroupShard, &Consumers) -> T,
    ) -> Result<T, GroupError> {
        let act = |shard: &mut GroupShard| Some(act(shard, &*self.state.consumer_groups.applied()?));
        self.state.consumer_groups.with(here.leadership, act).flatten().ok_or(GroupError::NotHere)
    }

    /// Acts on one group, and has a generation agreed on that comes of it.
    pub(super) fn in_group<T>(
        self,
        here: &Here,
        name: &str,
        act: impl FnOnce(&mut Rebalance, u64) -> T,
    ) -> Result<T, GroupError> {
        let (outcome, to_store) = self.in_shard(here, |shard, consumers| {
            let (agreed, now) = (consumers.group(name).map(|group| &*group.generation), shard.now_ms());
            shard.act(name, agreed, |group| act(group, now), now)
        })?;
        if let Some(generation) = to_store {
            self.store(here.leadership, name.into(), generation);
        }
        Ok(outcome)
    }

    /// The same with an answer that may come later.
    pub(super) async fn await_group<T>(
        self,
        here: &Here,
        name: &str,
        act: impl FnOnce(&mut Rebalance, u64, Reply<T>),
    ) -> Result<T, GroupError> {
        let (reply, answer) = oneshot::channel();
        self.in_group(here, name, |group, now| act(group, now, reply))?;
        tokio::select! {
            biased;
            answer = answer => answer.unwrap_or(Err(GroupError::NotHere)),
            () = self.service.stopped() => Err(GroupError::NotHere),
        }
    }

    /// Has a generation agreed on, in a task of its own: the member that asked may go before it is done.
    fn store(self, leadership: Leadership, name: Arc<str>, generation: Generation) {
        let service = self.service.clone();
        tokio::spawn(async move {
            let (groups, mut next) = (service.consumer_groups(), Some(generation));
            while let Some(generation) = next {
                let number = generation.number;
                let outcome = groups.store_now(leadership, name.clone(), generation).await;
                let stored = |shard: &mut GroupShard| {
                    let now = shard.now_ms();
                    let group = shard.groups.get_mut(&name)?;
                    group.stored(now, number, outcome);
                    group.take_to_store()
                };
                next = groups.state.consumer_groups.with(leadership, stored).flatten();
            }
        });
    }

    /// Returns what the names of the generation's topics mean. That is settled when it begins: a member that comes back to
    /// it must not make the others' offsets count for a topic that was made again.
    async fn store_now(
        self,
        leadership: Leadership,
        group: Arc<str>,
        mut generation: Generation,
    ) -> Result<GroupId, GroupError> {
        if generation.topics_below == GroupId::default() {
            // As new as what the members saw when they divided the partitions.
            generation.topics_below = self.service.newest_catalog().await.map_err(ServiceError::from)?.next_group();
        }
        let topics_below = generation.topics_below;
        let mut command = ConsumersCommand::SetGeneration { group, generation };
        if command.encode().len() > COMMAND_BYTES_MAX {
            command.leave_out_brought();
        }
        self.agree_on(leadership, command).await.map(|()| topics_below)
    }

    pub(super) async fn agree_on(self, leadership: Leadership, command: ConsumersCommand) -> Result<(), GroupError> {
        self.propose_to_groups(leadership, command).await.map(drop)
    }

    /// The same, and then waits until this node's applied state shows the command.
    pub(super) async fn agree_and_apply(self, here: &Here, command: ConsumersCommand) -> Result<(), GroupError> {
        let mark = self.propose_to_groups(here.leadership, command).await?;
        self.router.await_applied(mark).await.then_some(()).ok_or(GroupError::NotHere)
    }

    pub(super) async fn await_consumers(
        self,
        here: &Here,
        holds: impl Fn(&Consumers) -> bool,
    ) -> Result<(), GroupError> {
        let mut view = self.router.driver().view(here.leadership.group).ok_or(GroupError::NotHere)?;
        let reached = view.wait_for(|view| view.machine.consumers().is_some_and(|it| holds(it))).await;
        reached.map(drop).map_err(|_| GroupError::NotHere)
    }

    async fn propose_to_groups(
        self,
        leadership: Leadership,
        command: ConsumersCommand,
    ) -> Result<CommitMark, GroupError> {
        let proposal = self.superseding(command).change();
        if proposal.command.len() > COMMAND_BYTES_MAX {
            return Err(GroupError::TooLarge);
        }
        let agreed = self.service.replicate_as(CONSUMERS, leadership, proposal).await;
        agreed.map(|agreed| agreed.mark).map_err(|cause| match cause {
            Cause::Rejected { rejection: Rejection::Conflict { .. }, .. } => GroupError::OtherGeneration,
            Cause::Rejected { rejection: Rejection::NotFound, .. } => GroupError::UnknownMember,
            Cause::Rejected { rejection: Rejection::Exists, .. } => GroupError::NotFound,
            Cause::Rejected { rejection: Rejection::LimitReached { limit, .. }, .. } => {
                self.state.consumer_groups.with(leadership, |shard| shard.is_full = true);
                GroupError::Full(limit)
            }
            cause => ServiceError::from(cause).into(),
        })
    }

    /// Makes a command win over the offsets that open transactions already have.
    pub(in crate::service) fn superseding(self, command: ConsumersCommand) -> ConsumersCommand {
        let is_needed = self.applied_consumers().is_some_and(|state| state.may_supersede(&command));
        match is_needed {
            true => ConsumersCommand::Superseding(Box::new(command)),
            false => command,
        }
    }

    /// The groups and transactions as the local replica has applied them, if there is one.
    pub(in crate::service) fn applied_consumers(self) -> Option<Arc<Consumers>> {
        self.state.consumer_groups.applied()
    }
}

#[cfg(test)]
mod tests;
