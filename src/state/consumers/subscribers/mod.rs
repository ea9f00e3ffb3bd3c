//! *Subscribers*: the group members that use `group.protocol=consumer` (KIP-848), and the partitions that each one owns.
//! The members of a share group (KIP-932) have the same records, but own nothing.
//!
//! The coordinator decides every change. This module refuses those that concurrent proposals have made unsafe.
//!
//! Invariant: a partition has at most one owner in its group, and none while the group has classic members.

mod encoding;
#[cfg(test)]
mod tests;

use super::{ConsumerGroup, Consumers, OffsetCommit, TopicPartition};
use balsa_common::ids::{GroupId, TopicId};
use balsa_common::level::Level;
use balsa_common::results::Rejection;
use balsa_common::shared_map::SharedMap;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The feature level that introduced subscribers.
pub const LEVEL_OF_SUBSCRIBERS: Level = Level(4);

/// The topics that a member wants to read, and how it wants them divided.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TopicSelection {
    pub names: BTreeSet<Arc<str>>,
    /// A regular expression; empty if there is none.
    pub pattern: Arc<str>,
    /// The topics that match `pattern`, among those that the member may describe. In a share group, the assigned ones.
    pub matched: BTreeSet<TopicId>,
    /// Empty if the member has no preference.
    pub assignor: Arc<str>,
}

/// A member's hold on one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Ownership {
    /// The member epoch that assigned it.
    pub since: u32,
    /// The member was asked to give it up, and has not confirmed that.
    pub is_revoking: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Subscriber {
    /// The step at which this record was stored. In a command, that of the record that it replaces, or zero.
    pub version: u64,
    /// The `group.instance.id` of a static member; empty for others.
    pub instance: Arc<str>,
    pub rack: Arc<str>,
    pub client: Arc<str>,
    pub host: Arc<str>,
    pub selection: TopicSelection,
    /// The time limit for giving up partitions.
    pub rebalance_ms: u32,
    /// Rises whenever the member is assigned partitions, is asked to give some up, or releases them.
    pub epoch: u32,
    pub previous_epoch: u32,
    /// A static member has shut down. It keeps its partitions until its session expires.
    pub is_away: bool,
    /// Raft groups from this one on were created, or recovered, after the member last received partitions.
    pub topics_below: GroupId,
    pub partitions: BTreeMap<TopicPartition, Ownership>,
}

/// The subscribers of one group.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Subscribers {
    /// The highest epoch that any member has had; zero if the group never had a subscriber. A share group starts at 1.
    pub epoch: u32,
    /// The step at which a member last joined, left or changed its selection.
    pub changed: u64,
    /// No classic generation has had members since a subscriber last changed.
    pub(super) are_latest: bool,
    /// Invariant: implies `are_latest`, an epoch above zero, and that no partition is owned.
    is_share: bool,
    members: SharedMap<Arc<str>, Arc<Subscriber>>,
    /// The partitions of all `members`.
    owned: SharedMap<TopicPartition, ()>,
    /// The size of `members` in a snapshot.
    members_bytes: usize,
}

/// A change to one subscriber. It is rejected with `Conflict` if the record has changed since the coordinator read it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SubscriberChange {
    /// Stores a member in place of the record `replaces`. That is its own id, unless a static member has restarted.
    Set { id: Arc<str>, replaces: Arc<str>, member: Box<Subscriber> },
    /// Removes a member, which frees its partitions.
    Remove { id: Arc<str>, version: u64 },
}

impl Subscriber {
    /// The partitions that the member is to read.
    pub fn assigned(&self) -> impl Iterator<Item = TopicPartition> + '_ {
        self.partitions.iter().filter(|(_, held)| !held.is_revoking).map(|(partition, _)| *partition)
    }

    #[must_use]
    pub fn is_revoking(&self) -> bool {
        self.partitions.values().any(|held| held.is_revoking)
    }

    /// A commit may cross a heartbeat, so an older epoch counts for partitions that the member has owned since (KIP-1251).
    pub(super) fn check_commit(&self, epoch: u32, offsets: &[OffsetCommit]) -> Result<(), Rejection> {
        if self.is_away {
            return Err(Rejection::NotFound);
        }
        let was_owned =
            |it: &OffsetCommit| self.partitions.get(&(it.topic, it.partition)).is_some_and(|held| held.since <= epoch);
        match epoch.cmp(&self.epoch) {
            std::cmp::Ordering::Equal => Ok(()),
            std::cmp::Ordering::Less if offsets.iter().all(was_owned) => Ok(()),
            _ => Err(Rejection::Conflict { wanted: epoch.into(), actual: self.epoch.into() }),
        }
    }
}

impl Subscribers {
    #[must_use]
    pub fn get(&self, id: &str) -> Option<&Arc<Subscriber>> {
        self.members.get(id)
    }

    /// The members, by id.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&Arc<str>, &Arc<Subscriber>)> + Clone {
        self.members.iter()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    #[must_use]
    pub fn is_share(&self) -> bool {
        self.is_share
    }

    /// The static member with this instance id.
    #[must_use]
    pub fn with_instance(&self, instance: &str) -> Option<(&Arc<str>, &Arc<Subscriber>)> {
        if instance.is_empty() {
            return None;
        }
        self.iter().find(|(_, member)| *member.instance == *instance)
    }

    #[must_use]
    pub fn is_owned(&self, partition: &TopicPartition) -> bool {
        self.owned.get(partition).is_some()
    }

    #[must_use]
    pub(crate) fn own_partitions(&self) -> bool {
        !self.owned.is_empty()
    }

    /// The state after a restore or recovery: no members, and `gap` epochs skipped.
    pub(super) fn fenced(&self, gap: u32) -> Subscribers {
        let epoch = if self.epoch == 0 { 0 } else { self.epoch.saturating_add(gap) };
        let Subscribers { changed, are_latest, is_share, .. } = *self;
        Subscribers { epoch, changed, are_latest, is_share, ..Subscribers::default() }
    }

    /// Removes the record `id`, if it has this version. Zero stands for no record.
    fn take(&mut self, id: &str, version: u64) -> Result<Option<Arc<Subscriber>>, Rejection> {
        let actual = self.get(id).map_or(0, |member| member.version);
        if actual != version {
            return Err(Rejection::Conflict { wanted: version, actual });
        }
        let Some(member) = self.members.remove(id) else { return Ok(None) };
        member.partitions.keys().for_each(|partition| _ = self.owned.remove(partition));
        self.members_bytes -= member.bytes(id);
        Ok(Some(member))
    }

    /// Adds a member, unless another has its id, its instance id or one of its partitions.
    fn add(&mut self, id: Arc<str>, member: Subscriber) -> Result<(), Rejection> {
        if self.is_share && !member.partitions.is_empty() {
            return Err(Rejection::Malformed);
        }
        let is_taken = member.partitions.keys().any(|partition| self.is_owned(partition));
        if is_taken || self.get(&id).is_some() || self.with_instance(&member.instance).is_some() {
            return Err(TAKEN);
        }
        member.partitions.keys().for_each(|partition| _ = self.owned.insert(*partition, ()));
        self.epoch = self.epoch.max(member.epoch);
        self.members_bytes += member.bytes(&id);
        self.members.insert(id, Arc::new(member));
        Ok(())
    }
}

/// Another member has what the command assigns.
pub(super) const TAKEN: Rejection = Rejection::Conflict { wanted: 0, actual: 1 };

impl Consumers {
    pub(super) fn change_share_group(
        &mut self,
        name: Arc<str>,
        change: Option<SubscriberChange>,
    ) -> Result<(), Rejection> {
        if self.is_consumer_group(&name) {
            return Err(Rejection::Exists);
        }
        let subscribers = Subscribers { epoch: 1, are_latest: true, is_share: true, ..Subscribers::default() };
        let new = ConsumerGroup { subscribers, ..ConsumerGroup::default() };
        match change {
            Some(change) => self.change_subscriber(name, new, change),
            None if self.is_share_group(&name) => Ok(()),
            None => self.put(name, new),
        }
    }

    /// Starts from `new` if the group does not exist.
    pub(super) fn change_subscriber(
        &mut self,
        name: Arc<str>,
        new: ConsumerGroup,
        change: SubscriberChange,
    ) -> Result<(), Rejection> {
        let mut group = self.group(&name).map_or(new, |group| ConsumerGroup::clone(group));
        let (has_classic_members, subscribers) = (!group.generation.members.is_empty(), &mut group.subscribers);
        match change {
            SubscriberChange::Set { id, replaces, member } => {
                if has_classic_members && !member.partitions.is_empty() {
                    return Err(TAKEN);
                }
                let before = subscribers.take(&replaces, member.version)?;
                if id != replaces || before.is_none_or(|before| before.selection != member.selection) {
                    subscribers.changed = self.steps;
                }
                subscribers.add(id, Subscriber { version: self.steps, ..*member })?;
            }
            SubscriberChange::Remove { id, version } => {
                subscribers.take(&id, version)?.ok_or(Rejection::NotFound)?;
                subscribers.changed = self.steps;
            }
        }
        subscribers.are_latest = !has_classic_members;
        self.put(name, group)
    }
}
