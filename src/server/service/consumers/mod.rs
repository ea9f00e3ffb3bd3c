//! The consumer group coordinator, and committed offsets.
//!
//! The leader of `:consumers` coordinates all groups (`shard`). A rebalance exists only in its memory, while
//! generations and committed offsets are replicated (`state::consumers`). A new leader resumes from those, and restarts
//! every member's session timeout. `rebalance` implements the classic protocol, and [`subscribers`] the newer one.
//! The members of share groups are subscribers too, and `share_groups` manages those groups' queues.
//!
//! Offsets are stored by topic id. A member's commit refers to the topic that had the name when the generation began,
//! because a recreated topic has different records. The coordinator ends a generation that reads a recreated topic.
//!
//! [`ConsumerGroups`] owns the coordinator's state, and proposes to `:consumers` and the catalog. It calls these
//! capabilities: `access`, `queues`, `transactions`.

mod added_partitions;
mod assignment;
mod events;
mod group_settings;
mod member_memory;
mod offsets;
mod rebalance;
mod shard;
mod share_groups;
pub mod subscribers;

pub use assignment::{assigned, topics_read};
pub use rebalance::{Claim, JoinRequest, Joined, JoinedMember, Synced};
pub use subscribers::ShareHeartbeat;

pub(super) use shard::INLINE_WALK_BYTES_MAX;

use super::{CatalogRead, Cause, Service, ServiceError};
use crate::coordinator::Coordinator;
use crate::hop::Hop;
use crate::router::Router;
use balsa_client::Leader;
use balsa_common::access::{Kind, Operation};
use balsa_common::ids::TopicId;
use balsa_common::ids::{GroupId, Offset};
use balsa_common::limits::CONSUMER_NAME_BYTES_MAX;
use balsa_common::results::Rejection;
use balsa_state::catalog::{Catalog, Topic, TopicKind};
use balsa_state::consumers::machine::BOUND_OF_BYTES;
use balsa_state::consumers::{ConsumersCommand, Generation, OffsetCommit, NO_OFFSET};
use member_memory::reserved_copies;
use shard::GroupShard;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::LazyLock;
use std::time::Duration;
use subscribers::TopicPattern;

/// How the topic is called in errors.
const CONSUMERS: &str = "the consumer offsets log";
/// How long a member may say that it will be silent, in milliseconds; as Kafka takes it.
const SESSION_MS: std::ops::RangeInclusive<u32> = 6_000..=1_800_000;
/// The protocols of one member. A join compares each with those of all other members. Clients offer a handful.
const PROTOCOLS_MAX: usize = 32;

/// Why a consumer is refused.
#[derive(Debug, thiserror::Error)]
pub enum GroupError {
    #[error("this node is not the group coordinator")]
    NotHere,
    #[error("the group has no such member")]
    UnknownMember,
    #[error("that is not the group's current generation")]
    OtherGeneration,
    #[error("the group is rebalancing")]
    Rebalancing,
    #[error("the protocol or assignment strategy does not match that of the group's members")]
    OtherProtocol,
    #[error("the session timeout must be between 6 s and 30 min")]
    SessionTime,
    #[error("rejoin with member id {0}")]
    NeedsId(Arc<str>),
    #[error("another consumer joined with the same group instance id")]
    Replaced,
    #[error("a running member has this group instance id; it must leave or time out first")]
    InstanceInUse,
    #[error("that is not the member's epoch; it must give up its partitions and join again")]
    FencedEpoch,
    #[error("the member has not owned these partitions since that epoch")]
    StaleEpoch,
    #[error("another request changed the group at the same time; try again")]
    Concurrent,
    #[error("group.remote.assignor must be uniform or range")]
    UnknownAssignor,
    #[error("invalid topic pattern: {0}")]
    BadPattern(String),
    #[error("{0}")]
    BadRequest(&'static str),
    #[error("the group reads topics that this user may not describe")]
    HiddenTopics,
    #[error("the group has members")]
    NotEmpty,
    #[error("there is no such group")]
    NotFound,
    #[error("a name is empty or too long; at most {CONSUMER_NAME_BYTES_MAX} bytes are allowed")]
    BadName,
    #[error("the group's metadata is too large")]
    TooLarge,
    #[error(
        "consumer groups and their committed offsets have reached the limit of {0} bytes; delete \
         unused groups with `balsa consumers delete`"
    )]
    Full(u64),
    #[error(transparent)]
    Service(#[from] ServiceError),
}

impl From<GroupError> for ServiceError {
    fn from(error: GroupError) -> ServiceError {
        match error {
            GroupError::Service(error) => error,
            GroupError::Full(limit) => {
                let rejection = Rejection::LimitReached { which: BOUND_OF_BYTES, limit };
                Cause::Rejected { what: CONSUMERS.into(), rejection }.into()
            }
            GroupError::NotHere => Cause::NoLeader { what: CONSUMERS.into(), missing: Vec::new() }.into(),
            // In `balsa.v1`, only a request for the wrong type of group ends this way.
            GroupError::NotFound => {
                Cause::Invalid("a consumer group and a share group cannot have the same name".into()).into()
            }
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
    /// The leader's epoch at the last record read; -1 if that is not known. A lower number is a negative offset of Kafka.
    pub epoch: i32,
    pub text: Arc<str>,
}

/// What became of an offset that was to be committed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Committed {
    Yes,
    /// Its text is longer than `OFFSET_METADATA_CHARS_MAX`.
    TextTooLong,
    /// The caller may not read the topic.
    Denied,
    /// There is no such partition.
    Unknown,
    /// The topic was made again since the generation began. Its members are to join again.
    MadeAgain,
}

/// A consumer group as described to clients.
pub struct GroupDescription {
    pub name: Arc<str>,
    pub state: &'static str,
    /// False if the group uses `group.protocol=consumer`, or is a share group.
    pub is_classic: bool,
    pub is_share: bool,
    /// The members of both protocols, with their assignments.
    pub generation: Generation,
}

/// Coordinates consumer groups and share groups, and stores their offsets and settings.
#[derive(Clone, Copy)]
pub struct ConsumerGroups<'a> {
    service: &'a Service,
    router: &'a Router,
    state: &'a ConsumerGroupsState,
}

pub(super) struct ConsumerGroupsState {
    consumer_groups: Coordinator<GroupShard>,
}

impl ConsumerGroupsState {
    pub fn new(router: Router) -> ConsumerGroupsState {
        ConsumerGroupsState { consumer_groups: Coordinator::new(router) }
    }
}

impl Service {
    #[inline]
    #[must_use]
    pub fn consumer_groups(&self) -> ConsumerGroups<'_> {
        ConsumerGroups { service: self, router: self.router(), state: &self.shared.consumer_groups }
    }
}

impl ConsumerGroups<'_> {
    /// Who coordinates consumers. Makes their topic if nobody did.
    ///
    /// # Errors
    /// If nobody leads it now.
    pub async fn coordinator(self) -> Result<Leader, ServiceError> {
        let partition = self.service.ensure_internal(TopicKind::Consumers, CONSUMERS).await?;
        let nobody = || self.service.no_leader(CONSUMERS.into(), partition.group).into();
        self.service.leader_of(partition.group).ok_or_else(nobody)
    }

    /// Adds a consumer to a group. Completes once all members have joined.
    ///
    /// # Errors
    /// If it can't be in the group, or has to join once more with an id.
    pub async fn join_group(self, name: &str, mut request: JoinRequest) -> Result<Joined, GroupError> {
        self.service.access().permit(Operation::Read, Kind::Group, name)?;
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
        check_protocols(&request)?;
        let here = self.load_consumer_groups().await?;
        if here.state.is_share_group(name) {
            return Err(GroupError::OtherProtocol);
        }
        let wait_ms = request.session_ms.min(request.rebalance_ms) / 2;
        self.await_classic_turn(&here, name, Duration::from_millis(wait_ms.into())).await?;
        let known_as = if request.instance.is_empty() { &request.client } else { &request.instance };
        let known_as: String = known_as.chars().take(CONSUMER_NAME_BYTES_MAX / 8).collect();
        let new_id = format!("{known_as}-{}", uuid::Uuid::from_bytes(self.service.new_uuid()));
        request.protocols = reserved_copies(&self.service.budgets().group_members, request.protocols)?;
        self.await_group(&here, name, |group, now, reply| group.join(now, request, new_id.into(), reply)).await
    }

    /// Gives a member its place. The leader brings those of all. Completes once they are agreed on.
    ///
    /// # Errors
    /// If it is no member of that generation, or the members are to join again.
    pub async fn sync_group(
        self,
        name: &str,
        claim: Claim<'_>,
        assignments: Vec<(Arc<str>, bytes::Bytes)>,
    ) -> Result<Synced, GroupError> {
        self.service.access().permit(Operation::Read, Kind::Group, name)?;
        check_name(name)?;
        let here = self.load_consumer_groups().await?;
        let assignments = reserved_copies(&self.service.budgets().group_members, assignments)?;
        self.await_group(&here, name, |group, now, reply| group.sync(now, claim, assignments, reply)).await
    }

    /// A member lives.
    ///
    /// # Errors
    /// If it is none, or is to join again.
    pub async fn heartbeat(self, name: &str, claim: Claim<'_>) -> Result<(), GroupError> {
        self.service.access().permit(Operation::Read, Kind::Group, name)?;
        check_name(name)?;
        let here = self.load_consumer_groups().await?;
        self.in_group(&here, name, |group, now| group.heartbeat(now, claim))?
    }

    /// A member goes, known by its id or by its instance.
    ///
    /// # Errors
    /// If it is none.
    pub async fn leave_group(self, name: &str, member: &str, instance: &str) -> Result<(), GroupError> {
        self.service.access().permit(Operation::Read, Kind::Group, name)?;
        check_name(name)?;
        let here = self.load_consumer_groups().await?;
        match self.in_group(&here, name, |group, now| group.leave(now, member, instance))? {
            Err(GroupError::UnknownMember) => self.remove_subscriber(&here, name, member, instance).await,
            left => left,
        }
    }

    /// Commits offsets, for a member of a generation or, if the group has none, for anybody who names no generation.
    ///
    /// # Errors
    /// If it is no member, or has no place yet; or they can't be agreed on.
    pub async fn commit_offsets(
        self,
        name: &str,
        claim: Option<Claim<'_>>,
        offsets: Vec<PartitionOffset>,
    ) -> Result<Vec<Committed>, GroupError> {
        self.service.access().permit(Operation::Read, Kind::Group, name)?;
        check_name(name)?;
        let here = self.load_consumer_groups().await?;
        let is_outsider = claim.is_some_and(|claim| claim.generation == Claim::NO_GENERATION)
            && self.in_group(&here, name, |group, _| group.is_empty())?;
        let claim = claim.filter(|_| !is_outsider);
        // The log has a group's first members only once they have their assignments.
        if claim.is_none() && self.in_shard(&here, |shard, _| shard.has_members(name))? {
            return Err(GroupError::UnknownMember);
        }
        let is_subscriber = ConsumerGroups::committing_subscriber(&here, name, claim)?.is_some();
        if let Some(claim) = claim.filter(|_| !is_subscriber) {
            self.in_group(&here, name, |group, now| group.commits(now, claim))??;
        }
        let (mut committed, new) = self.resolve_offsets(&here, name, claim, offsets).await?;
        if is_subscriber {
            // Its client knows topics by id, and the log that it means no longer exists.
            committed.iter_mut().filter(|it| **it == Committed::MadeAgain).for_each(|it| *it = Committed::Unknown);
        }
        if !new.is_empty() {
            let (generation, member) = (claim.map(|claim| claim.generation), claim.map_or("", |claim| claim.member));
            let (group, member) = (name.into(), member.into());
            let commit = ConsumersCommand::Commit { group, generation, member, offsets: new };
            match self.agree_on(here.leadership, commit).await {
                Err(GroupError::OtherGeneration) if is_subscriber => return Err(GroupError::StaleEpoch),
                outcome => outcome?,
            }
        }
        Ok(committed)
    }

    /// Checks the offsets of a transaction. As in Kafka, a producer need not name a member, and a rebalance does not stop it.
    pub(super) async fn check_pending_offsets(
        self,
        name: &str,
        claim: Option<Claim<'_>>,
        offsets: Vec<PartitionOffset>,
    ) -> Result<(Vec<Committed>, Vec<OffsetCommit>), GroupError> {
        self.service.access().permit(Operation::Read, Kind::Group, name)?;
        check_name(name)?;
        let here = self.load_consumer_groups().await?;
        if let (Some(claim), None) = (claim, ConsumerGroups::committing_subscriber(&here, name, claim)?) {
            self.in_group(&here, name, |group, now| group.check(now, claim))??;
        }
        self.resolve_offsets(&here, name, claim, offsets).await
    }

    /// The outcome for each offset, and the valid ones by topic id.
    async fn resolve_offsets(
        self,
        here: &shard::Here,
        name: &str,
        claim: Option<Claim<'_>>,
        offsets: Vec<PartitionOffset>,
    ) -> Result<(Vec<Committed>, Vec<OffsetCommit>), GroupError> {
        let known = here.state.group(name).filter(|_| claim.is_some());
        let below = known.map_or(GroupId(u64::MAX), |group| group.generation.topics_below);
        let subscriber = ConsumerGroups::committing_subscriber(here, name, claim)?;
        let below = subscriber.as_ref().map_or(below, |member| member.topics_below);
        if known.is_some() && self.router.catalog().next_group() < below {
            // It would take a topic for the one that had its name before.
            self.service.newest_catalog().await.map_err(ServiceError::from)?;
        }
        // A name can mean an earlier topic only to a member that reads it.
        let catalog = self.router.catalog();
        let pattern = LazyLock::new(|| TopicPattern::new(&subscriber.as_ref()?.selection.pattern).ok());
        let read = LazyLock::new(|| known.and_then(|group| assignment::topics_read(&group.generation)));
        let is_read = |topic: &Topic| match &subscriber {
            Some(member) => {
                let may_be_it = |held: &TopicId| *held == topic.id || catalog.topic_by_id(*held).is_none();
                member.selection.names.contains(&topic.name)
                    || member.partitions.keys().any(|(held, _)| may_be_it(held))
                    || pattern.as_ref().is_some_and(|pattern| pattern.matches(&topic.name))
            }
            None => read.as_ref().is_none_or(|read| read.contains(&*topic.name)),
        };
        let fits = |text: &str| OffsetCommit::level_of_text(text).is_some_and(|level| catalog.supports(level));
        let (mut committed, mut new) = (Vec::new(), Vec::new());
        let catalog_read = CatalogRead::default();
        for PartitionOffset { topic, partition, offset, epoch, text } in offsets {
            committed.push(match self.service.target_among(&catalog_read, Operation::Read, &topic, partition).await {
                Err(error) if error.is_denial() => Committed::Denied,
                Err(_) => Committed::Unknown,
                Ok(_) if !fits(&text) => Committed::TextTooLong,
                Ok(target) if subscriber.is_some() && target.group() >= below && is_read(&target.topic) => {
                    Committed::MadeAgain
                }
                Ok(target) if subscriber.is_none() && is_since(&target.topic, below) && is_read(&target.topic) => {
                    Committed::MadeAgain
                }
                Ok(target) => {
                    let (topic, offset) = (target.topic.id, offset.unwrap_or(NO_OFFSET));
                    new.push(OffsetCommit { topic, partition, offset, epoch, text });
                    Committed::Yes
                }
            });
        }
        // A subscriber gets the new partitions through its heartbeats.
        if subscriber.is_none() && committed.contains(&Committed::MadeAgain) {
            self.in_group(here, name, |group, now| group.end_generation(now))?;
        }
        Ok((committed, new))
    }

    /// Sets offsets of a group that nobody is in, in partitions that are there. A share group's queues restart at them.
    ///
    /// # Errors
    /// If somebody is in it.
    pub async fn set_offsets(self, name: &str, offsets: Vec<PartitionOffset>) -> Result<(), GroupError> {
        self.set_offsets_of_type(name, None, offsets).await
    }

    /// The offsets of a group, as a majority has them; in topics that are there.
    ///
    /// # Errors
    /// If this node does not coordinate consumers, or no majority answers.
    pub async fn committed_offsets(self, name: &str) -> Result<Vec<PartitionOffset>, GroupError> {
        Ok(self.committed_and_unstable_offsets(name).await?.0)
    }

    /// The same, and the partitions whose offsets an incomplete transaction includes. A new owner of such a partition must
    /// wait, or it would process records twice.
    ///
    /// # Errors
    /// As [`ConsumerGroups::committed_offsets`].
    pub async fn committed_and_unstable_offsets(
        self,
        name: &str,
    ) -> Result<(Vec<PartitionOffset>, BTreeSet<(String, u32)>), GroupError> {
        self.service.access().permit(Operation::Describe, Kind::Group, name)?;
        let here = self.load_consumer_groups().await?;
        let consumers = self.newest_consumers(&here).await?;
        let mut unstable = BTreeSet::new();
        let pending = consumers.transactions.unstable_offsets(name);
        if !pending.is_empty() {
            let catalog = self.service.newest_catalog().await.map_err(ServiceError::from)?;
            unstable.extend(
                pending
                    .into_iter()
                    .filter_map(|(topic, number)| Some((catalog.topic_by_id(topic)?.name.to_string(), number))),
            );
            unstable.retain(|(topic, _)| self.service.access().may(Operation::Describe, Kind::Topic, topic));
        }
        let Some(group) = consumers.group(name) else { return Ok((Vec::new(), unstable)) };
        let newest = async { self.service.newest_catalog().await.map_err(|cause| ServiceError::from(cause).into()) };
        let mut offsets = offsets::named(group, self.router.catalog(), newest).await?;
        offsets.retain(|offset| self.service.access().may(Operation::Describe, Kind::Topic, &offset.topic));
        Ok((offsets, unstable))
    }

    /// The committed offsets of each of these groups. A majority confirms them all at once.
    ///
    /// # Errors
    /// As [`ConsumerGroups::committed_offsets`].
    pub async fn committed_offsets_of_all(self, names: &[Arc<str>]) -> Result<Vec<Vec<PartitionOffset>>, GroupError> {
        if names.is_empty() {
            return Ok(Vec::new());
        }
        let consumers = self.newest_consumers(&self.load_consumer_groups().await?).await?;
        let (mut all, mut newest_catalog) = (Vec::new(), None::<Arc<Catalog>>);
        for name in names {
            self.service.access().permit(Operation::Describe, Kind::Group, name)?;
            let newest = async {
                let catalog = match newest_catalog.take() {
                    Some(catalog) => catalog,
                    None => self.service.newest_catalog().await.map_err(ServiceError::from)?,
                };
                Ok(newest_catalog.insert(catalog).clone())
            };
            let mut offsets = match consumers.group(name) {
                Some(group) => offsets::named(group, self.router.catalog(), newest).await?,
                None => Vec::new(),
            };
            offsets.retain(|offset| self.service.access().may(Operation::Describe, Kind::Topic, &offset.topic));
            all.push(offsets);
            if all.len() % shard::GROUPS_PER_TURN == 0 {
                tokio::task::yield_now().await;
            }
        }
        Ok(all)
    }

    /// All groups. Empty if another node coordinates them.
    ///
    /// # Errors
    /// If this one would, and can't now.
    pub async fn list_groups(self) -> Result<Vec<GroupDescription>, GroupError> {
        let here = match self.load_consumer_groups().await {
            Err(GroupError::NotHere) => return Ok(Vec::new()),
            here => here?,
        };
        let mut names: BTreeSet<Arc<str>> = self.in_shard(&here, |shard, _| shard.names().cloned().collect())?;
        let names = shard::walk(here.state.clone(), move |consumers| {
            names.extend(consumers.groups().map(|(name, _)| name.clone()));
            Vec::from_iter(names)
        });
        let (names, mut groups) = (names.await, Vec::new());
        for (turn, names) in names.chunks(shard::GROUPS_PER_TURN).enumerate() {
            if turn > 0 {
                tokio::task::yield_now().await;
            }
            let visible: Vec<_> =
                names.iter().filter(|name| self.service.access().may(Operation::Describe, Kind::Group, name)).collect();
            let catalog = self.router.catalog();
            self.in_shard(&here, |shard, consumers| {
                groups.extend(visible.into_iter().filter_map(|name| shard.describe_all(consumers, &catalog, name)));
            })?;
        }
        Ok(groups)
    }

    /// One group; `None` if there is none of that name.
    ///
    /// # Errors
    /// If this node does not coordinate consumers.
    pub async fn consumer_group(self, name: &str) -> Result<Option<GroupDescription>, GroupError> {
        self.service.access().permit(Operation::Describe, Kind::Group, name)?;
        let here = self.load_consumer_groups().await?;
        let catalog = self.router.catalog();
        self.in_shard(&here, |shard, consumers| shard.describe_all(consumers, &catalog, &name.into()))
    }

    /// Deletes a group with its committed offsets or its queues.
    ///
    /// # Errors
    /// If it has members, or there is none.
    pub async fn delete_group(self, name: &str) -> Result<(), GroupError> {
        self.service.access().permit(Operation::Delete, Kind::Group, name)?;
        check_name(name)?;
        let here = self.load_consumer_groups().await?;
        let has_subscribers = here.state.group(name).is_some_and(|group| !group.subscribers.is_empty());
        if has_subscribers || self.in_shard(&here, |shard, _| shard.has_members(name))? {
            return Err(GroupError::NotEmpty);
        }
        // The queues go first, so that a deletion that fails halfway leaves the group listed.
        let had_queues = !here.state.is_consumer_group(name) && Box::pin(self.delete_all_queues(&here, name)).await?;
        match self.agree_on(here.leadership, ConsumersCommand::DeleteGroup { group: name.into() }).await {
            Err(GroupError::UnknownMember) if had_queues => {}
            outcome => outcome?,
        }
        self.state.consumer_groups.with(here.leadership, |shard| shard.forget(name));
        Ok(())
    }

    /// Forgets offsets of a group.
    ///
    /// # Errors
    /// If there is no such group.
    pub async fn delete_offsets(self, name: &str, partitions: &[(String, u32)]) -> Result<(), GroupError> {
        self.service.access().permit(Operation::Delete, Kind::Group, name)?;
        // To the command, an empty name means all groups.
        check_name(name)?;
        partitions
            .iter()
            .try_for_each(|(topic, _)| self.service.access().permit(Operation::Read, Kind::Topic, topic))?;
        let here = self.load_consumer_groups().await?;
        let catalog = self.router.catalog();
        let offsets = partitions.iter().filter_map(|(topic, one)| Some((catalog.topic(topic)?.id, Some(*one))));
        let (group, offsets) = (Some(name.into()), offsets.collect());
        self.agree_on(here.leadership, ConsumersCommand::DeleteOffsets { group, offsets }).await
    }

    /// Waits while the coordinator is being elected, for at most `patience`.
    pub async fn wait_for_coordinator(self, patience: Duration) {
        let Some(group) = self.router.catalog().internal_group(TopicKind::Consumers) else { return };
        let elected = async {
            while self.service.leader_of(group).is_none() {
                self.router.wait_for_leader_change(group).await;
            }
        };
        let _ = tokio::time::timeout(patience, elected).await;
    }

    /// How many replicas hold the groups and transactions, or will once there are any.
    #[must_use]
    pub fn replication(self) -> u32 {
        let (catalog, kind) = (self.router.catalog(), TopicKind::Consumers);
        let partition = catalog.internal_topic(kind).and_then(|topic| catalog.partitions_of(topic).next());
        let planned = || TopicKind::internal_replication(catalog.nodes().map(|node| node.id));
        partition.map_or_else(planned, |partition| partition.members.voters.len() as u32)
    }

    /// The way to the node that coordinates consumers; `None` if this one does.
    ///
    /// # Errors
    /// If nobody does now.
    pub async fn coordinator_elsewhere(self) -> Result<Option<Hop>, ServiceError> {
        let leader = self.coordinator().await?;
        Ok((leader.node != self.service.node()).then(|| self.service.hop(leader.node)))
    }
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

fn check_protocols(request: &JoinRequest) -> Result<(), GroupError> {
    if request.protocols.len() > PROTOCOLS_MAX {
        return Err(GroupError::BadRequest("the member offers too many protocols or assignment strategies"));
    }
    let mut names = request.protocols.iter().map(|(name, _)| name).chain([&request.kind]);
    match names.all(|name| name.len() <= CONSUMER_NAME_BYTES_MAX) {
        true => Ok(()),
        false => Err(GroupError::BadName),
    }
}

fn check_names<const N: usize>(names: [&str; N]) -> Result<(), GroupError> {
    match names.iter().all(|name| (1..=CONSUMER_NAME_BYTES_MAX).contains(&name.len())) {
        true => Ok(()),
        false => Err(GroupError::BadName),
    }
}

#[cfg(test)]
mod tests;
