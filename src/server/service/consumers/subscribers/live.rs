//! What the coordinator keeps in memory for a group with subscribers: their sessions and the target assignment.
//!
//! A new coordinator restarts every timer, and computes the target again from who owns what.

use super::assignor::{self, Candidate, RANGE, UNIFORM};
use crate::service::consumers::events::{Event, Who};
use crate::service::consumers::is_since;
use balsa_common::ids::{GroupId, TopicId};
use balsa_state::catalog::Catalog;
use balsa_state::consumers::{Subscriber, SubscriberChange, Subscribers, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Changes whenever a topic is created, deleted or given more partitions.
pub(super) type TopicsVersion = (GroupId, usize);

pub(super) fn topics_version(catalog: &Catalog) -> TopicsVersion {
    (catalog.next_group(), catalog.partition_count())
}

/// Times are in milliseconds since the coordinator was loaded.
#[derive(Default)]
pub(super) struct MemberSession {
    heard_ms: u64,
    /// Whether it has sent this coordinator a heartbeat.
    has_arrived: bool,
    /// The heartbeat interval in its last response.
    pub interval_ms: u32,
    /// Its assignment stays until then, unless it confirms it earlier.
    pub unconfirmed_until_ms: u64,
    /// The version of its record whose removal was proposed.
    pub expired: Option<u64>,
    /// The topics, and the revision of the permissions, with which its pattern was last evaluated.
    pub matched_at: Option<(TopicsVersion, u64)>,
    /// The epoch at which it was asked to give up partitions, and when.
    revoking: Option<(u32, u64)>,
}

impl MemberSession {
    pub(super) fn hear(&mut self, now: u64) {
        (self.heard_ms, self.has_arrived) = (now, true);
    }
}

#[derive(Default)]
pub(in crate::service) struct LiveGroup {
    sessions: BTreeMap<Arc<str>, MemberSession>,
    targets: BTreeMap<Arc<str>, BTreeSet<TopicPartition>>,
    computed_for: Option<(u64, TopicsVersion, GroupId)>,
}

impl LiveGroup {
    pub(super) fn session(&mut self, id: &Arc<str>, now: u64) -> &mut MemberSession {
        self.sessions.entry(id.clone()).or_insert_with(|| MemberSession {
            heard_ms: now,
            unconfirmed_until_ms: now + super::CONFIRMATION_MS,
            ..MemberSession::default()
        })
    }

    pub(super) fn restart_session(&mut self, id: &Arc<str>, now: u64) {
        self.sessions.remove(id);
        self.session(id, now).hear(now);
    }

    /// The partitions that each member should end up with.
    pub(super) fn targets(
        &mut self,
        group: &Subscribers,
        catalog: &Catalog,
    ) -> &BTreeMap<Arc<str>, BTreeSet<TopicPartition>> {
        let matched_below = self.matched_below(group);
        let inputs = (group.changed, topics_version(catalog), matched_below);
        if self.computed_for.replace(inputs) == Some(inputs) {
            return &self.targets;
        }
        let (mut members, is_range) = (Vec::from_iter(group.iter()), assignor_of(group) == RANGE);
        if is_range {
            // A static member keeps its range when it restarts with a new member id.
            members.sort_by_key(|(_, member)| (member.instance.is_empty(), member.instance.clone()));
        } else {
            // A member learns of a change from its next heartbeat, so those whose heartbeat is due change first.
            members.sort_by_key(|(id, member)| (member.is_away, self.sessions.get(*id).map(|it| it.heard_ms)));
        }
        // Otherwise the first member to match a new topic would swap its partitions for all of that topic's.
        let mut unmatched =
            BTreeSet::from_iter(catalog.topics().filter(|it| is_since(it, matched_below)).map(|it| it.id));
        group
            .iter()
            .flat_map(|(_, member)| member.partitions.keys())
            .for_each(|(topic, _)| _ = unmatched.remove(topic));
        let candidate = |member: &Subscriber| {
            let mut topics = topics_of(member, catalog);
            topics.retain(|topic, _| !(unmatched.contains(topic) && member.selection.matched.contains(topic)));
            Candidate { topics, owned: member.assigned().collect() }
        };
        let candidates = Vec::from_iter(members.iter().map(|(_, member)| candidate(member)));
        let targets = if is_range { assignor::range(&candidates) } else { assignor::uniform(&candidates) };
        let ids = members.into_iter().map(|(id, _)| id.clone());
        self.targets = ids.zip(targets.into_iter().map(BTreeSet::from_iter)).collect();
        &self.targets
    }

    /// Each running member has evaluated its pattern on the topics whose Raft groups are below this one.
    fn matched_below(&self, group: &Subscribers) -> GroupId {
        let with_patterns = group.iter().filter(|(_, it)| !it.selection.pattern.is_empty() && !it.is_away);
        let bounds = with_patterns.map(|(id, member)| {
            let matched_at = self.sessions.get(id).and_then(|session| session.matched_at);
            matched_at.map_or(member.topics_below, |((below, _), _)| below)
        });
        bounds.min().unwrap_or(GroupId(u64::MAX))
    }

    /// Postpones the timeouts of the members that have not reached this coordinator yet.
    pub(super) fn excuse_until(&mut self, grace_ms: u64) {
        for session in self.sessions.values_mut().filter(|session| !session.has_arrived) {
            session.heard_ms = session.heard_ms.max(grace_ms);
            session.revoking = session.revoking.map(|(epoch, since)| (epoch, since.max(grace_ms)));
        }
    }

    /// The removals of members that are silent, or too slow to give up partitions. They recur until they are applied.
    pub(super) fn expire(&mut self, group: &Subscribers, session_ms: u32, now: u64) -> Vec<(SubscriberChange, Event)> {
        self.sessions.retain(|id, _| group.get(id).is_some());
        let mut removals = Vec::new();
        for (id, member) in group.iter() {
            let session = self.session(id, now);
            let asked = session.revoking.filter(|(epoch, _)| *epoch == member.epoch);
            session.revoking = member.is_revoking().then(|| asked.unwrap_or((member.epoch, now)));
            // A member that was told an interval beyond a lowered timeout must not expire before it is due.
            let grace_ms = if session.interval_ms >= session_ms { session.interval_ms } else { 0 };
            let event = if now > session.heard_ms + u64::from(session_ms + grace_ms) {
                Event::FellSilent(who(id, member), session_ms)
            } else if session.revoking.is_some_and(|(_, since)| now > since + u64::from(member.rebalance_ms)) {
                Event::WasLate(who(id, member))
            } else {
                continue;
            };
            session.expired = Some(member.version);
            removals.push((SubscriberChange::Remove { id: id.clone(), version: member.version }, event));
        }
        removals
    }
}

pub(super) fn who(id: &Arc<str>, member: &Subscriber) -> Who {
    Who { member: id.clone(), client: member.client.clone(), host: member.host.clone() }
}

/// The assignor that most members ask for.
pub(super) fn assignor_of(group: &Subscribers) -> &'static str {
    let votes = |name: &str| group.iter().filter(|(_, member)| *member.selection.assignor == *name).count();
    match votes(RANGE) > votes(UNIFORM) {
        true => RANGE,
        false => UNIFORM,
    }
}

/// The existing topics that a member subscribes to, with their partition counts.
pub(super) fn topics_of(member: &Subscriber, catalog: &Catalog) -> BTreeMap<TopicId, u32> {
    let named = member.selection.names.iter().filter_map(|name| catalog.topic(name));
    let matched = member.selection.matched.iter().filter_map(|id| catalog.topic_by_id(*id));
    named.chain(matched).map(|topic| (topic.id, topic.groups.len() as u32)).collect()
}

#[cfg(test)]
mod tests;
