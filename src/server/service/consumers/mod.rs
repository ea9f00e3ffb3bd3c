//! The consumer group coordinator. `commits` serves the requests about committed offsets.
//!
//! The leader of `:consumers` coordinates all groups (`shard`). A rebalance exists only in its memory, while
//! generations and committed offsets are replicated (`state::consumers`). A new leader resumes from those, and restarts
//! every member's session timeout. `rebalance` implements the classic protocol, and [`subscribers`] the newer one.
//! The members of share groups are subscribers too, and `share_groups` manages those groups' queues.
//!
//! [`ConsumerGroups`] owns the coordinator's state, and proposes to `:consumers` and the catalog. It calls these
//! capabilities: `access`, `queues`, `transactions`.

mod added_partitions;
mod assignment;
mod commits;
mod events;
mod group_settings;
mod member_memory;
mod offsets;
mod rebalance;
mod shard;
mod share_groups;
pub mod subscribers;

pub use assignment::{assigned, topics_read};
pub use commits::{Committed, PartitionOffset};
pub use rebalance::{Claim, JoinRequest, Joined, JoinedMember, Synced};
pub use subscribers::ShareHeartbeat;

pub(super) use shard::INLINE_WALK_BYTES_MAX;

use super::{Cause, Service, ServiceError};
use crate::coordinator::Coordinator;
use crate::hop::Hop;
use crate::router::Router;
use balsa_access::{Kind, Operation};
use balsa_client::Leader;
use balsa_common::ids::GroupId;
use balsa_common::limits::CONSUMER_NAME_BYTES_MAX;
use balsa_common::results::Rejection;
use balsa_state::catalog::{Topic, TopicKind};
use balsa_state::consumers::machine::BOUND_OF_BYTES;
use balsa_state::consumers::{ConsumersCommand, Generation};
use member_memory::reserved_copies;
use shard::GroupShard;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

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
