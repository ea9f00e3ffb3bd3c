//! Applies commands to the consumer groups.
//!
//! A [`Consumers`] is an immutable snapshot; clones share all unchanged parts.

use super::command::{ConsumersCommand, Generation, Member, OffsetCommit};
use super::subscribers::{Subscribers, TAKEN};
use super::TransactionalIds;
use crate::codec::{text_len, DecodeError};
use crate::form::Form;
use crate::partition::jumps::{Jump, Jumps};
use crate::stepped::{Decided, SteppedMachine, SteppedState};
use balsa_common::background;
use balsa_common::ids::{Offset, TimestampMs, TopicId};
use balsa_common::limits::{
    CONSUMERS_BYTES_MAX, CONSUMERS_KEPT_MS, CONSUMERS_LARGE_BYTES_MAX, CONSUMERS_UNUSED_MS, SNAPSHOT_FILE_BYTES_MIN,
};
use balsa_common::results::Rejection;
use balsa_common::shared_map::SharedMap;
use balsa_group::machine::EntryStamp;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::sync::Arc;

/// How far a group has come in a partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CommittedOffset {
    /// Of the next record to be read.
    pub offset: Offset,
    /// See [`OffsetCommit::epoch`].
    pub epoch: i32,
    pub text: Arc<str>,
    /// When it was committed, by the log's time.
    pub committed: TimestampMs,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ConsumerGroup {
    pub generation: Arc<Generation>,
    pub subscribers: Subscribers,
    pub(super) offsets: SharedMap<(TopicId, u32), Arc<CommittedOffset>>,
    /// What the offsets take in a snapshot.
    pub(super) offsets_bytes: usize,
    /// When it last began a generation or committed, by the log's time.
    pub used: TimestampMs,
}

/// All groups.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Consumers {
    pub(super) form: Form,
    pub(super) steps: u64,
    pub(super) timestamp: TimestampMs,
    pub(super) groups: SharedMap<Arc<str>, Arc<ConsumerGroup>>,
    /// The consumer groups without members, in the order of eviction.
    idle: SharedMap<(TimestampMs, Arc<str>), ()>,
    /// The groups that have subscribers.
    subscribed: SharedMap<Arc<str>, ()>,
    pub transactions: TransactionalIds,
    /// What all groups and transactional ids take in a snapshot.
    pub(super) bytes: usize,
    /// The limit was raised.
    pub(super) is_large: bool,
    /// They count towards no age.
    pub(super) jumps: Jumps,
}

pub type ConsumersMachine = SteppedMachine<Consumers>;

/// A map frees many entries in the background by itself, but not a few groups with many offsets each.
impl Drop for Consumers {
    fn drop(&mut self) {
        if self.bytes > CONSUMERS_BYTES_MAX && !self.groups.is_empty() {
            background::free(std::mem::take(&mut self.groups));
        }
    }
}

impl CommittedOffset {
    /// What it takes in a snapshot.
    fn bytes(&self) -> usize {
        OffsetCommit::LEN_MIN + 8 + self.text.len()
    }
}

impl ConsumerGroup {
    /// The offsets, by topic and partition.
    pub fn offsets(&self) -> impl Iterator<Item = (&(TopicId, u32), &Arc<CommittedOffset>)> + Clone {
        self.offsets.iter()
    }

    #[must_use]
    pub fn committed_offset(&self, topic: TopicId, partition: u32) -> Option<&Arc<CommittedOffset>> {
        self.offsets.get(&(topic, partition))
    }

    /// The member of that id in the present generation.
    #[must_use]
    pub fn member(&self, id: &str) -> Option<&Member> {
        self.generation.members.iter().find(|member| &*member.id == id)
    }

    /// What it takes in a snapshot, under this name.
    pub(super) fn bytes(&self, name: &str) -> usize {
        let member = |member: &Member| {
            let texts = [&member.id, &member.instance, &member.client, &member.host];
            // Where nothing was brought it counts as it did before: replicas of all levels judge alike.
            let brought = if member.brought.is_empty() { 0 } else { 4 + member.brought.len() };
            Member::LEN_MIN + texts.iter().map(|text| text.len()).sum::<usize>() + member.assignment.len() + brought
        };
        let Generation { kind, protocol, leader, members, .. } = &*self.generation;
        let fixed = text_len(name.len()) + 8 + 4 + 3 * text_len(0) + 8 + 4 + 4;
        let texts = kind.len() + protocol.len() + leader.len();
        fixed + texts + members.iter().map(member).sum::<usize>() + self.subscribers.bytes() + self.offsets_bytes
    }

    pub(super) fn set_offset(&mut self, commit: OffsetCommit, committed: TimestampMs) {
        let OffsetCommit { topic, partition, offset, epoch, text } = commit;
        let entry = CommittedOffset { offset, epoch, text, committed };
        self.offsets_bytes += entry.bytes();
        self.offsets_bytes -= self.offsets.insert((topic, partition), Arc::new(entry)).map_or(0, |old| old.bytes());
    }

    /// The topics in which it has offsets.
    pub fn topics(&self) -> impl Iterator<Item = TopicId> + '_ {
        let first = self.offsets.first().map(|(at, _)| at.0);
        std::iter::successors(first, |topic| self.offsets.after(&(*topic, u32::MAX)).next().map(|(at, _)| at.0))
    }

    /// The members of both protocols.
    #[must_use]
    pub fn member_count(&self) -> usize {
        self.generation.members.len() + self.subscribers.iter().len()
    }

    /// Whether the classic protocol assigns its partitions, or was the last to do so.
    #[must_use]
    pub fn is_classic(&self) -> bool {
        !self.generation.members.is_empty() || (self.subscribers.is_empty() && !self.subscribers.are_latest)
    }

    /// A share group stays until it is deleted, because it stands for queues that are stored in partitions.
    #[must_use]
    pub fn is_share(&self) -> bool {
        self.subscribers.is_share()
    }

    /// Zero for a consumer group.
    #[must_use]
    pub fn share_members(&self) -> usize {
        match self.is_share() {
            true => self.member_count(),
            false => 0,
        }
    }

    fn is_empty(&self) -> bool {
        self.member_count() == 0
    }

    fn holds_nothing(&self) -> bool {
        self.is_empty() && self.offsets.is_empty() && !self.is_share()
    }
}

impl SteppedState for Consumers {
    type Command = ConsumersCommand;

    fn decode_command(command: &Bytes) -> Result<ConsumersCommand, DecodeError> {
        ConsumersCommand::decode(command)
    }

    fn advance(&mut self, place: EntryStamp) {
        self.timestamp = self.timestamp.max(place.timestamp);
    }

    fn may_end_half_way(&self, command: &ConsumersCommand, _: usize) -> bool {
        matches!(command, ConsumersCommand::Transaction(_) | ConsumersCommand::Superseding(_))
    }

    fn decide(&mut self, place: EntryStamp, command: ConsumersCommand) -> Decided {
        match command {
            ConsumersCommand::Transaction(command) => return self.coordinate(place, command),
            ConsumersCommand::Superseding(command) => return self.supersede(place, *command),
            ConsumersCommand::Jump { from } => self.jump(from),
            ConsumersCommand::RaiseLimit => self.is_large = true,
            ConsumersCommand::Share { group, change } => self.change_share_group(group, change)?,
            ConsumersCommand::Subscriber { group, .. }
            | ConsumersCommand::SetGeneration { group, .. }
            | ConsumersCommand::CopyOffsets { group, .. }
            | ConsumersCommand::Commit { group, .. }
            | ConsumersCommand::DeleteOffsets { group: Some(group), .. }
                if self.is_share_group(&group) =>
            {
                return Err(Rejection::Exists);
            }
            ConsumersCommand::Subscriber { group, change } => {
                self.change_subscriber(group, ConsumerGroup::default(), change)?;
            }
            ConsumersCommand::SetGeneration { group, generation } => {
                let mut changed = self.groups.get(&group).map(|group| ConsumerGroup::clone(group)).unwrap_or_default();
                let present = changed.generation.number;
                // The same number: a member came back under its name, and has another id.
                if generation.number < present {
                    return Err(Rejection::Conflict { wanted: generation.number.into(), actual: present.into() });
                }
                if !generation.members.is_empty() {
                    if changed.subscribers.own_partitions() {
                        return Err(TAKEN);
                    }
                    changed.subscribers.are_latest = false;
                }
                changed.generation = Arc::new(generation);
                self.put(group, changed)?;
            }
            ConsumersCommand::Commit { group, generation, member, offsets } => {
                let known = self.groups.get(&group);
                if let Some((epoch, subscriber)) = generation.zip(known.and_then(|it| it.subscribers.get(&member))) {
                    subscriber.check_commit(epoch, &offsets)?;
                    return self.commit(group, offsets).map(|()| (0, Bytes::new()));
                }
                let present = known.map_or(0, |group| group.generation.number);
                match generation {
                    // As long as nobody shares the group, anybody may use its committed offsets.
                    None if known.is_some_and(|group| !group.is_empty()) => return Err(Rejection::NotFound),
                    None => {}
                    Some(number) if number != present => {
                        return Err(Rejection::Conflict { wanted: number.into(), actual: present.into() });
                    }
                    Some(_) if known.is_none_or(|group| group.member(&member).is_none()) => {
                        return Err(Rejection::NotFound);
                    }
                    Some(_) => {}
                }
                self.commit(group, offsets)?;
            }
            ConsumersCommand::CopyOffsets { group, is_final, offsets } => {
                return self.copy_offsets(group, is_final, offsets).map(|own| (own, Bytes::new()));
            }
            ConsumersCommand::DeleteGroup { group } => {
                let known = self.groups.get(&group).ok_or(Rejection::NotFound)?;
                if !known.is_empty() {
                    let members = known.member_count() as u64;
                    return Err(Rejection::Conflict { wanted: 0, actual: members });
                }
                self.remove(&group);
            }
            ConsumersCommand::DeleteUnused { group } => {
                let known = self.groups.get(&group).ok_or(Rejection::NotFound)?;
                if !known.holds_nothing() {
                    let held = known.member_count() + known.offsets().count();
                    return Err(Rejection::Conflict { wanted: 0, actual: held as u64 });
                }
                self.remove(&group);
            }
            ConsumersCommand::CutOffsets { topic, partition, end } => {
                self.cut(|its, number| ((its, number) == (topic, partition)).then_some(end));
            }
            ConsumersCommand::DeleteOffsets { group, offsets } => {
                let names: Vec<Arc<str>> = match group {
                    Some(group) => vec![self.groups.get(&group).map(|_| group).ok_or(Rejection::NotFound)?],
                    None => self.groups.iter().map(|(name, _)| name.clone()).collect(),
                };
                let offsets = BTreeSet::from_iter(offsets);
                names.into_iter().for_each(|name| self.forget_offsets(name, &offsets));
            }
        }
        Ok((0, Bytes::new()))
    }

    fn steps(&self) -> u64 {
        self.steps
    }

    fn set_steps(&mut self, steps: u64) {
        self.steps = steps;
    }

    fn form(&self) -> Form {
        self.form
    }

    fn form_mut(&mut self) -> &mut Form {
        &mut self.form
    }
}

impl Consumers {
    #[must_use]
    pub fn log_time(&self) -> TimestampMs {
        self.timestamp
    }

    /// The time that has passed since `then`, without clock jumps.
    #[must_use]
    pub fn age_ms(&self, now: TimestampMs, then: TimestampMs) -> u64 {
        self.jumps.age_ms(now, then)
    }

    /// Another leader may have recorded the same jump.
    fn jump(&mut self, from: TimestampMs) {
        let from = self.jumps.iter().next_back().map_or(from, |last| last.at.max(from));
        if from < self.timestamp {
            self.jumps.add(Jump { at: self.timestamp, by: self.timestamp.0 - from.0, below: Offset::ZERO });
        }
    }

    /// All groups, by name.
    pub fn groups(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<ConsumerGroup>)> + Clone {
        self.groups.iter()
    }

    /// The groups that have subscribers.
    pub fn subscribed_groups(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<ConsumerGroup>)> {
        self.subscribed.iter().filter_map(|(name, ())| self.groups.get_key_value(name))
    }

    #[must_use]
    pub fn group(&self, name: &str) -> Option<&Arc<ConsumerGroup>> {
        self.groups.get(name)
    }

    #[must_use]
    pub fn is_share_group(&self, name: &str) -> bool {
        self.group(name).is_some_and(|group| group.is_share())
    }

    /// Offsets in a transaction reserve the name, so that the transaction can still commit.
    #[must_use]
    pub fn is_consumer_group(&self, name: &str) -> bool {
        self.group(name).map_or_else(|| !self.transactions.unstable_offsets(name).is_empty(), |group| !group.is_share())
    }

    /// The most that groups and transactional ids may take in a snapshot.
    #[must_use]
    pub fn limit_bytes(&self) -> usize {
        match self.is_large {
            true => CONSUMERS_LARGE_BYTES_MAX,
            false => CONSUMERS_BYTES_MAX,
        }
    }

    /// Whether the leader should propose [`ConsumersCommand::RaiseLimit`].
    #[must_use]
    pub fn needs_higher_limit(&self) -> bool {
        !self.is_large && self.bytes > SNAPSHOT_FILE_BYTES_MIN
    }

    /// Whether groups in use take nearly all the room, so that new ones will find none.
    #[must_use]
    pub fn is_nearly_full(&self) -> bool {
        let most = self.limit_bytes() / 10 * 9;
        let can_go = || self.can_go().map(|(name, group)| group.bytes(name)).sum::<usize>();
        self.bytes > most && self.bytes - can_go() > most
    }

    /// Groups that hold nothing, and have been so for a while.
    #[must_use]
    pub fn unused(&self, now: TimestampMs) -> Vec<Arc<str>> {
        let is_unused =
            |group: &ConsumerGroup| group.holds_nothing() && self.age_ms(now, group.used) >= CONSUMERS_UNUSED_MS;
        self.groups.iter().filter(|(_, group)| is_unused(group)).map(|(name, _)| name.clone()).collect()
    }

    pub(super) fn commit(
        &mut self,
        group: Arc<str>,
        offsets: impl IntoIterator<Item = OffsetCommit>,
    ) -> Result<(), Rejection> {
        let mut changed = self.groups.get(&group).map(|group| ConsumerGroup::clone(group)).unwrap_or_default();
        offsets.into_iter().for_each(|offset| changed.set_offset(offset, self.timestamp));
        self.put(group, changed)
    }

    fn forget_offsets(&mut self, name: Arc<str>, offsets: &BTreeSet<(TopicId, Option<u32>)>) {
        let Some(group) = self.groups.get(&name) else { return };
        let named = |&(topic, one): &(TopicId, Option<u32>)| {
            let from = group.offsets.from(&(topic, one.unwrap_or(0))).map(|(at, _)| *at);
            from.take_while(move |at| *at <= (topic, one.unwrap_or(u32::MAX)))
        };
        let gone: BTreeSet<(TopicId, u32)> = offsets.iter().flat_map(named).collect();
        if gone.is_empty() {
            return;
        }
        let mut changed = ConsumerGroup::clone(group);
        gone.iter().for_each(|at| changed.offsets_bytes -= changed.offsets.remove(at).map_or(0, |old| old.bytes()));
        self.set_group(name, changed);
    }

    /// Puts a group that was used now. If there is no room, the ones without members go that were unused longest, though
    /// none within a week.
    pub(super) fn put(&mut self, name: Arc<str>, group: ConsumerGroup) -> Result<(), Rejection> {
        let group = ConsumerGroup { used: self.timestamp, ..group };
        let before = self.groups.get(&name).map_or(0, |group| group.bytes(&name));
        let wanted = self.bytes - before + group.bytes(&name);
        if wanted > self.limit_bytes() {
            self.make_room(wanted - self.limit_bytes(), &name)?;
        }
        self.set_group(name, group);
        Ok(())
    }

    /// The groups that may be evicted, longest idle first.
    fn can_go(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<ConsumerGroup>)> {
        let old =
            self.idle.iter().take_while(|((used, _), ())| self.age_ms(self.timestamp, *used) >= CONSUMERS_KEPT_MS);
        old.filter_map(|((_, name), ())| self.groups.get_key_value(name))
    }

    pub(super) fn make_room(&mut self, wanted: usize, but: &str) -> Result<(), Rejection> {
        let (mut evicted, mut freed) = (Vec::new(), 0);
        for (name, group) in self.can_go().filter(|(name, _)| &***name != but) {
            evicted.push(name.clone());
            freed += group.bytes(name);
            if freed >= wanted {
                break;
            }
        }
        if freed < wanted {
            return Err(Rejection::LimitReached { which: BOUND_OF_BYTES, limit: self.limit_bytes() as u64 });
        }
        evicted.iter().for_each(|name| self.remove(name));
        Ok(())
    }

    pub(super) fn set_group(&mut self, name: Arc<str>, group: ConsumerGroup) {
        self.remove(&name);
        self.bytes += group.bytes(&name);
        if group.is_empty() && !group.is_share() {
            self.idle.insert((group.used, name.clone()), ());
        }
        if !group.subscribers.is_empty() {
            self.subscribed.insert(name.clone(), ());
        }
        self.groups.insert(name, Arc::new(group));
    }

    fn remove(&mut self, name: &Arc<str>) {
        if let Some(group) = self.groups.remove(name) {
            self.bytes -= group.bytes(name);
            self.subscribed.remove(name);
            self.idle.remove(&(group.used, name.clone()));
        }
    }
}

/// A bound, as `Rejection::LimitReached` numbers it: the bytes of all groups.
pub const BOUND_OF_BYTES: u64 = 65;
/// The bytes of all transactional ids.
pub const BOUND_OF_TRANSACTIONAL_IDS: u64 = 66;
/// The bytes of one transaction.
pub const BOUND_OF_ONE_TRANSACTION: u64 = 67;
