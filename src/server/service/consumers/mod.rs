//! Consumers that share topics: their coordinator, and their committed offsets.
//!
//! Whoever leads the one partition of the consumers' topic coordinates all groups. What is under way in a group
//! (`rebalance`) is in its memory alone; what came of it, a generation and its committed offsets, is agreed on
//! (`state::consumers`), and the next leader goes on from there. It first makes sure that nothing of an earlier term
//! can still come, and gives every member its full time again.
//!
//! Offsets belong to the topic's id. What a member commits under a name means the topic that had it when the
//! generation began: one that was created since has other records. A generation that reads such a topic is ended, so that
//! the next one knows it.

mod assignment;
mod offsets;
mod rebalance;

pub use assignment::assigned;
pub use rebalance::{Claim, JoinRequest, Joined, JoinedMember, Synced};

use super::{Cause, Service, ServiceError};
use crate::client::Leader;
use crate::common::access::{Kind, Operation};
use crate::common::ids::{GroupId, Offset, Term, TopicId};
use crate::common::limits::{
    COMMAND_BYTES_MAX, CONSUMERS_BYTES_MAX, CONSUMER_NAME_BYTES_MAX, OFFSET_METADATA_BYTES_MAX,
};
use crate::common::results::Rejection;
use crate::group::replica::Role;
use crate::server::router::RouteError;
use crate::state::catalog::{Topic, TopicKind};
use crate::state::consumers::machine::BOUND_OF_BYTES;
use crate::state::consumers::{
    ConsumerGroup, Consumers, ConsumersCommand, Generation, OffsetCommit, LEVEL_OF_BROUGHT, NO_OFFSET,
};
use crate::{planted, reached};
use rebalance::{Phase, Rebalance, Reply};
use slog::{warn, Logger};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// How the topic is called in errors.
const CONSUMERS: &str = "the log of positions";
const TICK: Duration = Duration::from_millis(100);
/// How often offsets in topics that are gone are looked for, and groups that nobody uses.
const CLEAR_TICKS: u64 = 600;
/// How often the log says that there is no room for consumers, at most.
const WARN_TICKS: u64 = 600;
/// How often topics are looked for that were made again under the names that members read.
const LOOK_TICKS: u64 = 10;
/// How long a member may say that it will be silent, in milliseconds; as Kafka takes it.
const SESSION_MS: std::ops::RangeInclusive<u32> = 6_000..=1_800_000;
const CAUGHT_UP_WITHIN: Duration = Duration::from_secs(5);

/// Why a consumer is refused.
#[derive(Debug, thiserror::Error)]
pub enum GroupError {
    #[error("this node does not coordinate consumers")]
    NotHere,
    #[error("the group has no such member")]
    UnknownMember,
    #[error("that is not the group's present generation")]
    OtherGeneration,
    #[error("the group's members join again")]
    Rebalancing,
    #[error("the group's members share in another way")]
    OtherProtocol,
    #[error("a session lasts 6 s to 30 min")]
    SessionTime,
    #[error("join again with the id {0}")]
    NeedsId(Arc<str>),
    #[error("another consumer came under the same name")]
    Replaced,
    #[error("the group has members")]
    NotEmpty,
    #[error("there is no such group")]
    NotFound,
    #[error("a name is empty or too long; at most {CONSUMER_NAME_BYTES_MAX} bytes are allowed")]
    BadName,
    #[error("what is to be remembered of the group is too large")]
    TooLarge,
    #[error(
        "groups of consumers and their positions take {CONSUMERS_BYTES_MAX} bytes, and there is room for no more; \
         `balsa consumers delete` makes some"
    )]
    Full,
    #[error(transparent)]
    Service(#[from] ServiceError),
}

impl From<GroupError> for ServiceError {
    fn from(error: GroupError) -> ServiceError {
        match error {
            GroupError::Service(error) => error,
            GroupError::Full => {
                let rejection = Rejection::LimitReached { which: BOUND_OF_BYTES, limit: CONSUMERS_BYTES_MAX as u64 };
                Cause::Rejected { what: CONSUMERS.into(), rejection }.into()
            }
            GroupError::NotHere => Cause::NoLeader { what: CONSUMERS.into(), missing: Vec::new() }.into(),
            error => Cause::Invalid(error.to_string()).into(),
        }
    }
}

/// An offset to be committed, or that was.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionOffset {
    pub topic: String,
    pub partition: u32,
    /// Of the next record to be read; `None` if its consumer has read nothing yet, and says so.
    pub offset: Option<Offset>,
    /// The leader's epoch at the last record read; -1 if that is not known.
    pub epoch: i32,
    pub text: Arc<str>,
}

/// What became of an offset that was to be committed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Committed {
    Yes,
    /// Its text is longer than `OFFSET_METADATA_BYTES_MAX`.
    TextTooLong,
    /// The caller may not read the topic.
    Denied,
    /// There is no such partition.
    Unknown,
    /// The topic was made again since the generation began. Its members are to join again.
    MadeAgain,
}

/// A group as whoever asks is told of it.
pub struct GroupDescription {
    pub name: Arc<str>,
    pub state: &'static str,
    /// Members with their places.
    pub generation: Generation,
}

/// What this node coordinates.
#[derive(Default)]
pub(super) struct Coordinator {
    coordinating: Mutex<Coordinating>,
    /// Something was refused since there is no room.
    is_full: AtomicBool,
}

#[derive(Default)]
struct Coordinating {
    /// The term in which `groups` were begun.
    term: Term,
    groups: BTreeMap<Arc<str>, Rebalance>,
    /// Topics whose groups are below this one were held against what members read.
    looked_below: GroupId,
}

impl Coordinating {
    /// Does something in a group. Returns what is to be agreed on as well. A group without members is not kept: it is
    /// made again from what was agreed on, if anybody comes.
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
        if !group.is_as_agreed(agreed) {
            self.groups.insert(name.into(), group);
        }
        done
    }
}

/// The consumers' group, which this node leads.
struct Here {
    raft_group: GroupId,
    term: Term,
    consumers: Arc<Consumers>,
}

impl Service {
    /// Who coordinates consumers. Makes their topic if nobody did.
    ///
    /// # Errors
    /// If nobody leads it now.
    pub async fn coordinator(&self) -> Result<Leader, ServiceError> {
        let partition = self.ensure_internal(TopicKind::Consumers, CONSUMERS).await?;
        let nobody = || self.no_leader(CONSUMERS.into(), partition.group).into();
        self.leader_of(partition.group).ok_or_else(nobody)
    }

    /// Adds a consumer to a group. Completes once all members have joined.
    ///
    /// # Errors
    /// If it can't be in the group, or has to join once more with an id.
    pub async fn join_group(&self, name: &str, request: JoinRequest) -> Result<Joined, GroupError> {
        self.permit(Operation::Read, Kind::Group, name)?;
        check_name(name)?;
        check_names([&request.client, &request.host, &request.instance, &request.member].map(|text| {
            if text.is_empty() {
                "-"
            } else {
                text
            }
        }))?;
        if !SESSION_MS.contains(&request.session_ms) {
            return Err(GroupError::SessionTime);
        }
        let here = self.coordinated().await?;
        let known_as = if request.instance.is_empty() { &request.client } else { &request.instance };
        let known_as: String = known_as.chars().take(CONSUMER_NAME_BYTES_MAX / 8).collect();
        let new_id = format!("{known_as}-{}", uuid::Uuid::from_bytes(self.new_uuid()));
        self.with(&here, name, |group, now, reply| group.join(now, request, new_id.into(), reply)).await
    }

    /// Gives a member its place. The leader brings those of all. Completes once they are agreed on.
    ///
    /// # Errors
    /// If it is no member of that generation, or the members are to join again.
    pub async fn sync_group(
        &self,
        name: &str,
        claim: Claim<'_>,
        assignments: Vec<(Arc<str>, bytes::Bytes)>,
    ) -> Result<Synced, GroupError> {
        self.permit(Operation::Read, Kind::Group, name)?;
        let here = self.coordinated().await?;
        self.with(&here, name, |group, now, reply| group.sync(now, claim, assignments, reply)).await
    }

    /// A member lives.
    ///
    /// # Errors
    /// If it is none, or is to join again.
    pub async fn heartbeat(&self, name: &str, claim: Claim<'_>) -> Result<(), GroupError> {
        self.permit(Operation::Read, Kind::Group, name)?;
        let here = self.coordinated().await?;
        self.at(&here, name, |group, now| group.heartbeat(now, claim))
    }

    /// A member goes, known by its id or by its instance.
    ///
    /// # Errors
    /// If it is none.
    pub async fn leave_group(&self, name: &str, member: &str, instance: &str) -> Result<(), GroupError> {
        self.permit(Operation::Read, Kind::Group, name)?;
        let here = self.coordinated().await?;
        self.at(&here, name, |group, now| group.leave(now, member, instance))
    }

    /// Commits offsets, for a member of a generation or, if the group has none, for anybody who names no generation.
    ///
    /// # Errors
    /// If it is no member, or has no place yet; or they can't be agreed on.
    pub async fn commit_offsets(
        &self,
        name: &str,
        claim: Option<Claim<'_>>,
        offsets: Vec<PartitionOffset>,
    ) -> Result<Vec<Committed>, GroupError> {
        self.permit(Operation::Read, Kind::Group, name)?;
        check_name(name)?;
        let here = self.coordinated().await?;
        let is_nobody = |claim: &Claim<'_>| {
            claim.generation == Claim::NO_GENERATION && self.at(&here, name, |group, _| group.is_empty())
        };
        let claim = claim.filter(|claim| !is_nobody(claim));
        if let Some(claim) = claim {
            self.at(&here, name, |group, now| group.commits(now, claim))?;
        }
        let known = here.consumers.group(name).filter(|_| claim.is_some());
        let below = known.map_or(GroupId(u64::MAX), |group| group.generation.topics_below);
        if known.is_some() && self.router.catalog().next_group() < below {
            // It would take a topic for the one that had its name before.
            self.newest_catalog().await.map_err(ServiceError::from)?;
        }
        let (mut committed, mut new) = (Vec::new(), Vec::new());
        for PartitionOffset { topic, partition, offset, epoch, text } in offsets {
            committed.push(match self.target_for(Operation::Read, &topic, partition).await {
                Err(error) if error.is_denial() => Committed::Denied,
                Err(_) => Committed::Unknown,
                Ok(_) if text.len() > OFFSET_METADATA_BYTES_MAX => Committed::TextTooLong,
                Ok(target) if is_since(&target.topic, below) => Committed::MadeAgain,
                Ok(target) => {
                    let (topic, offset) = (target.topic.id, offset.unwrap_or(NO_OFFSET));
                    new.push(OffsetCommit { topic, partition, offset, epoch, text });
                    Committed::Yes
                }
            });
        }
        if committed.contains(&Committed::MadeAgain) {
            reached!("position in a topic that was made again");
            self.at(&here, name, |group, now| group.end_generation(now));
        }
        if !new.is_empty() {
            let (generation, member) = (claim.map(|claim| claim.generation), claim.map_or("", |claim| claim.member));
            let (group, member) = (name.into(), member.into());
            self.agree_on(&here, ConsumersCommand::Commit { group, generation, member, offsets: new }).await?;
        }
        Ok(committed)
    }

    /// Sets offsets of a group that nobody is in, in partitions that are there.
    ///
    /// # Errors
    /// If somebody is in it.
    pub async fn set_offsets(&self, name: &str, offsets: Vec<PartitionOffset>) -> Result<(), GroupError> {
        match self.commit_offsets(name, None, offsets).await {
            Err(GroupError::UnknownMember) => Err(GroupError::NotEmpty),
            committed => committed.map(drop),
        }
    }

    /// The offsets of a group, as a majority has them; in topics that are there.
    ///
    /// # Errors
    /// If this node does not coordinate consumers, or no majority answers.
    pub async fn committed_offsets(&self, name: &str) -> Result<Vec<PartitionOffset>, GroupError> {
        self.permit(Operation::Describe, Kind::Group, name)?;
        let here = self.coordinated().await?;
        let consumers = match planted!("deposed-coordinator-tells-positions") {
            true => here.consumers,
            false => self.newest(here.raft_group).await?,
        };
        let Some(group) = consumers.group(name) else { return Ok(Vec::new()) };
        let newest = async { self.newest_catalog().await.map_err(|cause| ServiceError::from(cause).into()) };
        let mut offsets = offsets::named(group, self.router.catalog(), newest).await?;
        offsets.retain(|offset| self.may(Operation::Describe, Kind::Topic, &offset.topic));
        Ok(offsets)
    }

    /// All groups. Empty if another node coordinates them.
    ///
    /// # Errors
    /// If this one would, and can't now.
    pub async fn consumer_groups(&self) -> Result<Vec<GroupDescription>, GroupError> {
        let here = match self.coordinated().await {
            Err(GroupError::NotHere) => return Ok(Vec::new()),
            here => here?,
        };
        let consumers = self.consumers_here(here.raft_group).unwrap_or(here.consumers);
        let coordinating = self.coordinating();
        let under_way = coordinating.groups.keys().filter(|name| consumers.group(name).is_none());
        let names: BTreeSet<&Arc<str>> = consumers.groups().map(|(name, _)| name).chain(under_way).collect();
        Ok(names
            .into_iter()
            .filter(|name| self.may(Operation::Describe, Kind::Group, name))
            .filter_map(|name| standing(&coordinating, &consumers, name))
            .collect())
    }

    /// One group; `None` if there is none of that name.
    ///
    /// # Errors
    /// If this node does not coordinate consumers.
    pub async fn consumer_group(&self, name: &str) -> Result<Option<GroupDescription>, GroupError> {
        self.permit(Operation::Describe, Kind::Group, name)?;
        let here = self.coordinated().await?;
        let consumers = self.consumers_here(here.raft_group).unwrap_or(here.consumers);
        Ok(standing(&self.coordinating(), &consumers, &name.into()))
    }

    /// Forgets a group and its committed offsets.
    ///
    /// # Errors
    /// If it has members, or there is none.
    pub async fn delete_group(&self, name: &str) -> Result<(), GroupError> {
        self.permit(Operation::Delete, Kind::Group, name)?;
        let here = self.coordinated().await?;
        if self.coordinating().groups.get(name).is_some_and(|group| !group.is_empty()) {
            return Err(GroupError::NotEmpty);
        }
        self.agree_on(&here, ConsumersCommand::DeleteGroup { group: name.into() }).await?;
        self.coordinating().groups.remove(name);
        Ok(())
    }

    /// Forgets offsets of a group.
    ///
    /// # Errors
    /// If there is no such group.
    pub async fn delete_offsets(&self, name: &str, partitions: &[(String, u32)]) -> Result<(), GroupError> {
        self.permit(Operation::Delete, Kind::Group, name)?;
        partitions.iter().try_for_each(|(topic, _)| self.permit(Operation::Read, Kind::Topic, topic))?;
        let here = self.coordinated().await?;
        let catalog = self.router.catalog();
        let offsets = partitions.iter().filter_map(|(topic, one)| Some((catalog.topic(topic)?.id, Some(*one))));
        let (group, offsets) = (Some(name.into()), offsets.collect());
        self.agree_on(&here, ConsumersCommand::DeleteOffsets { group, offsets }).await
    }

    /// Lets time pass for the groups that this node coordinates. Runs until the node stops.
    pub async fn coordinate(self, log: Logger) {
        let mut quiet_until = 0;
        for tick in 1_u64.. {
            tokio::time::sleep(TICK).await;
            if tick > quiet_until && self.coordinator.is_full.swap(false, Ordering::Relaxed) {
                warn!(log, "consumers are refused"; "reason" => %GroupError::Full);
                quiet_until = tick + WARN_TICKS;
            }
            // Whoever is silent after a change of the coordinator goes, whether or not somebody else asks.
            let Ok(here) = self.coordinated().await else { continue };
            let now = self.now_ms();
            let mut to_store = Vec::new();
            {
                let mut coordinating = self.coordinating();
                if coordinating.term == here.term {
                    for (name, group) in &mut coordinating.groups {
                        group.tick(now);
                        to_store.extend(group.take_to_store().map(|generation| (name.clone(), generation)));
                    }
                    coordinating.groups.retain(|name, group| {
                        let agreed = here.consumers.group(name).map(|group| &*group.generation);
                        !group.is_as_agreed(agreed)
                    });
                }
            }
            to_store.into_iter().for_each(|(name, generation)| self.store(&here, name, generation));
            if tick.is_multiple_of(LOOK_TICKS) {
                self.end_generations_of_old_topics(&here);
            }
            if tick.is_multiple_of(CLEAR_TICKS) {
                self.forget_deleted_topics(&here).await;
                self.forget_unused_groups(&here).await;
            }
        }
    }

    /// Has members join again whose topic was made again: what they read of it now is not what they were given.
    fn end_generations_of_old_topics(&self, here: &Here) {
        let catalog = self.router.catalog();
        let mut coordinating = self.coordinating();
        let looked_below = std::mem::replace(&mut coordinating.looked_below, catalog.next_group());
        if looked_below == catalog.next_group() || coordinating.term != here.term {
            return;
        }
        let now = self.now_ms();
        for (name, group) in &mut coordinating.groups {
            let Some(agreed) = here.consumers.group(name).map(|group| &group.generation) else { continue };
            let read: BTreeSet<String> =
                agreed.members.iter().flat_map(|member| assigned(&member.assignment)).map(|(topic, _)| topic).collect();
            let is_old =
                |topic: &String| catalog.topic(topic).is_some_and(|topic| is_since(topic, agreed.topics_below));
            if group.generation() == agreed.number && read.iter().any(is_old) {
                reached!("generation ended whose topic was made again");
                group.end_generation(now);
            }
        }
    }

    /// Forgets groups that hold nothing: each program that reads once under a name of its own leaves one.
    async fn forget_unused_groups(&self, here: &Here) {
        if self.router.catalog().level() < LEVEL_OF_BROUGHT {
            return;
        }
        for name in here.consumers.unused(self.clock.now()) {
            let _ = self.agree_on(here, ConsumersCommand::DeleteUnused { group: name }).await;
            // or a minute later
        }
    }

    async fn forget_deleted_topics(&self, here: &Here) {
        let used: BTreeSet<TopicId> =
            here.consumers.groups().flat_map(|(_, group)| group.offsets().map(|((topic, _), _)| *topic)).collect();
        let catalog = self.router.catalog();
        let mut gone: Vec<TopicId> = used.into_iter().filter(|topic| catalog.topic_by_id(*topic).is_none()).collect();
        if gone.is_empty() {
            return;
        }
        // This node may lag behind: a topic that it does not know yet is not gone.
        let Ok(catalog) = self.newest_catalog().await else { return };
        gone.retain(|topic| catalog.topic_by_id(*topic).is_none());
        reached!("positions in a deleted topic forgotten");
        let offsets = gone.into_iter().map(|topic| (topic, None)).collect();
        let _ = self.agree_on(here, ConsumersCommand::DeleteOffsets { group: None, offsets }).await;
        // or a minute later
    }

    fn coordinating(&self) -> MutexGuard<'_, Coordinating> {
        self.coordinator.coordinating.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now_ms(&self) -> u64 {
        (Instant::now() - self.began).as_millis() as u64
    }

    /// The consumers' group, if this node leads it.
    fn led(&self) -> Option<Here> {
        let group = self.internal_partition(TopicKind::Consumers)?.group;
        self.router.driver().look(group, |view| {
            let consumers = view.machine.consumers().filter(|_| view.role == Role::Leader)?;
            Some(Here { raft_group: group, term: view.term, consumers: consumers.clone() })
        })?
    }

    /// All groups as this node knows them, if it has a replica of their log.
    pub(super) fn consumers_known(&self) -> Option<Arc<Consumers>> {
        self.consumers_here(self.internal_partition(TopicKind::Consumers)?.group)
    }

    fn consumers_here(&self, group: GroupId) -> Option<Arc<Consumers>> {
        self.router.driver().look(group, |view| view.machine.consumers().cloned())?
    }

    /// The same, once nothing of an earlier term can come any more.
    async fn coordinated(&self) -> Result<Here, GroupError> {
        let here = self.led().ok_or(GroupError::NotHere)?;
        if self.coordinating().term == here.term {
            return Ok(here);
        }
        reached!("consumers coordinated by another node");
        let consumers = self.newest(here.raft_group).await?;
        let mut coordinating = self.coordinating();
        if coordinating.term < here.term {
            let now = self.now_ms();
            let groups = consumers.groups().filter(|(_, group)| !group.generation.members.is_empty());
            let groups = groups.map(|(name, group)| (name.clone(), Rebalance::of(&group.generation, now))).collect();
            *coordinating = Coordinating { term: here.term, groups, looked_below: GroupId::default() };
        }
        Ok(Here { consumers, ..here })
    }

    /// At least as new as everything that was agreed on before the call.
    async fn newest(&self, group: GroupId) -> Result<Arc<Consumers>, GroupError> {
        let failed = |error| ServiceError::from(self.route_failed(CONSUMERS.into(), group, RouteError::Here(error)));
        let point = self.router.driver().tail(group).await.map_err(failed)?;
        let mut view = self.router.driver().view(group).ok_or(GroupError::NotHere)?;
        let caught_up = view.wait_for(|view| view.tail >= point.tail);
        let caught_up = tokio::time::timeout(CAUGHT_UP_WITHIN, caught_up).await;
        let consumers = caught_up.ok().and_then(Result::ok).and_then(|view| view.machine.consumers().cloned());
        consumers.ok_or(GroupError::NotHere)
    }

    /// Does something in a group, and has agreed on what comes of it.
    fn at<T>(&self, here: &Here, name: &str, act: impl FnOnce(&mut Rebalance, u64) -> T) -> T {
        let now = self.now_ms();
        let mut coordinating = self.coordinating();
        // Looked at only now: never older than what another request left the group to.
        let consumers = self.consumers_here(here.raft_group).unwrap_or_else(|| here.consumers.clone());
        let agreed = consumers.group(name).map(|group: &Arc<ConsumerGroup>| &*group.generation);
        let (outcome, to_store) = coordinating.act(name, agreed, |group| act(group, now), now);
        drop(coordinating);
        if let Some(generation) = to_store {
            self.store(here, name.into(), generation);
        }
        outcome
    }

    /// The same with an answer that may come later.
    async fn with<T>(
        &self,
        here: &Here,
        name: &str,
        act: impl FnOnce(&mut Rebalance, u64, Reply<T>),
    ) -> Result<T, GroupError> {
        let (reply, answer) = oneshot::channel();
        self.at(here, name, |group, now| act(group, now, reply));
        tokio::select! {
            biased;
            answer = answer => answer.unwrap_or(Err(GroupError::NotHere)),
            () = self.stopped() => Err(GroupError::NotHere),
        }
    }

    /// Has a generation agreed on, beside whoever asked: that one may go before it is done.
    fn store(&self, here: &Here, name: Arc<str>, generation: Generation) {
        let (service, group, term) = (self.clone(), here.raft_group, here.term);
        let consumers = here.consumers.clone();
        tokio::spawn(async move {
            let here = Here { raft_group: group, term, consumers };
            let mut next = Some(generation);
            while let Some(generation) = next {
                let number = generation.number;
                let outcome = service.store_now(&here, name.clone(), generation).await;
                let now = service.now_ms();
                let mut coordinating = service.coordinating();
                let is_its = coordinating.term == term;
                next = coordinating.groups.get_mut(&name).filter(|_| is_its).and_then(|group| {
                    group.stored(now, number, outcome);
                    group.take_to_store()
                });
            }
        });
    }

    /// Returns what the names of the generation's topics mean. That is settled when it begins: a member that comes back to
    /// it must not make the others' offsets count for a topic that was made again.
    async fn store_now(&self, here: &Here, group: Arc<str>, mut generation: Generation) -> Result<GroupId, GroupError> {
        if generation.topics_below == GroupId::default() {
            // As new as what the members saw when they divided the partitions.
            generation.topics_below = self.newest_catalog().await.map_err(ServiceError::from)?.next_group();
        }
        let topics_below = generation.topics_below;
        let mut command = ConsumersCommand::SetGeneration { group, generation };
        if self.router.catalog().level() < LEVEL_OF_BROUGHT || command.encode().len() > COMMAND_BYTES_MAX {
            command.leave_out_brought();
        }
        self.agree_on(here, command).await.map(|()| topics_below)
    }

    /// Has a command agreed on by this node as the leader: another one coordinates by itself.
    async fn agree_on(&self, here: &Here, command: ConsumersCommand) -> Result<(), GroupError> {
        let proposal = command.change();
        if proposal.command.len() > COMMAND_BYTES_MAX {
            return Err(GroupError::TooLarge);
        }
        self.agree_here(CONSUMERS, here.raft_group, proposal).await.map_err(|cause| match cause {
            Cause::Rejected { rejection: Rejection::Conflict { .. }, .. } => GroupError::OtherGeneration,
            Cause::Rejected { rejection: Rejection::NotFound, .. } => GroupError::UnknownMember,
            Cause::Rejected { rejection: Rejection::LimitReached { .. }, .. } => {
                self.coordinator.is_full.store(true, Ordering::Relaxed);
                GroupError::Full
            }
            cause => ServiceError::from(cause).into(),
        })
    }
}

fn standing(coordinating: &Coordinating, consumers: &Consumers, name: &Arc<str>) -> Option<GroupDescription> {
    let agreed = consumers.group(name).map(|group| (*group.generation).clone());
    let under_way = coordinating.groups.get(name);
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
    Some(GroupDescription { name: name.clone(), state, generation })
}

/// Whether a topic was created after names meant the topics below that group.
fn is_since(topic: &Topic, below: GroupId) -> bool {
    topic.groups.first().is_none_or(|first| *first >= below)
}

/// Refuses what can't be the name of a group.
///
/// # Errors
/// If it is empty or too long.
pub fn check_name(name: &str) -> Result<(), GroupError> {
    check_names([name])
}

fn check_names<const N: usize>(names: [&str; N]) -> Result<(), GroupError> {
    match names.iter().all(|name| (1..=CONSUMER_NAME_BYTES_MAX).contains(&name.len())) {
        true => Ok(()),
        false => Err(GroupError::BadName),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(member: &str, generation: u32) -> Claim<'_> {
        Claim { member, instance: "", generation }
    }

    #[test]
    fn groups_that_nobody_is_in_are_not_remembered() {
        let mut coordinating = Coordinating::default();
        for number in 0..100 {
            let unknown = |group: &mut Rebalance| group.heartbeat(1, claim("nobody", number));
            let (outcome, to_store) = coordinating.act(&format!("group-{number}"), None, unknown, 1);
            assert!(matches!(outcome, Err(GroupError::UnknownMember)) && to_store.is_none());
        }
        assert!(coordinating.groups.is_empty());

        let (reply, _joined) = oneshot::channel();
        let protocols = vec![("range".into(), bytes::Bytes::new())];
        let request = JoinRequest { kind: "consumer".into(), protocols, session_ms: 9, ..JoinRequest::default() };
        coordinating.act("one", None, |group| group.join(1, request, "m".into(), reply), 1);
        assert_eq!(coordinating.groups.len(), 1, "somebody is in it");
        let (_, to_store) = coordinating.act("one", None, |group| group.leave(2, "m", ""), 2);
        let empty = to_store.expect("it is agreed on that the group is empty");
        assert_eq!(coordinating.groups.len(), 1, "that is not agreed on yet");
        let stored = |group: &mut Rebalance| group.stored(3, empty.number, Ok(GroupId::default()));
        coordinating.act("one", Some(&empty), stored, 3);
        assert!(coordinating.groups.is_empty());
    }
}
