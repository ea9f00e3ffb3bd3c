//! What a heartbeat changes in a subscriber's record. These functions are pure; the caller commits their results.
//!
//! Each change of partitions has a new epoch, and only a heartbeat with the current epoch can release partitions or lead to the
//! next assignment. So a delayed heartbeat frees nothing, and lost responses leave a member at most one epoch behind.

use crate::service::consumers::GroupError;
use balsa_common::ids::{GroupId, TopicId};
use balsa_state::consumers::{Ownership, Subscriber, SubscriberChange, Subscribers, TopicPartition};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The purpose of a heartbeat.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Intent {
    #[default]
    Join,
    Stay {
        epoch: u32,
    },
    Leave,
    /// A static member shuts down, and expects to return.
    LeaveForRestart,
}

/// A subscriber's heartbeat. `None` means unchanged.
#[derive(Clone, Debug, Default)]
pub struct SubscriberHeartbeat {
    pub member: Arc<str>,
    pub intent: Intent,
    /// Empty if the request has none.
    pub instance: Arc<str>,
    pub client: Arc<str>,
    pub host: Arc<str>,
    pub rack: Option<Arc<str>>,
    pub rebalance_ms: Option<u32>,
    pub names: Option<BTreeSet<Arc<str>>>,
    pub pattern: Option<Arc<str>>,
    pub assignor: Option<Arc<str>>,
    pub owned: Option<BTreeSet<TopicPartition>>,
}

pub(super) fn set(id: &Arc<str>, member: Subscriber) -> SubscriberChange {
    SubscriberChange::Set { id: id.clone(), replaces: id.clone(), member: member.into() }
}

/// The member that a request names.
pub(super) fn find<'a>(group: &'a Subscribers, id: &str, instance: &str) -> Result<&'a Subscriber, GroupError> {
    match group.get(id) {
        Some(member) if instance.is_empty() || *member.instance == *instance => Ok(member),
        _ if group.with_instance(instance).is_some() => Err(GroupError::Replaced),
        _ => Err(GroupError::UnknownMember),
    }
}

/// Records what a heartbeat reports; `None` if that is nothing new. `matched` is given if the pattern was evaluated.
pub(super) fn report(
    group: &Subscribers,
    request: &SubscriberHeartbeat,
    matched: Option<BTreeSet<TopicId>>,
    topics_below: GroupId,
) -> Result<Option<SubscriberChange>, GroupError> {
    let id = &request.member;
    if request.intent == Intent::Join {
        let (replaces, mut member) = join(group, request, topics_below)?;
        update(&mut member, request, matched);
        return Ok(Some(SubscriberChange::Set { id: id.clone(), replaces, member: member.into() }));
    }
    let known = find(group, id, &request.instance)?;
    let mut member = known.clone();
    match request.intent {
        Intent::Stay { epoch } => {
            let owns_no_more = request.owned.iter().flatten().all(|partition| known.partitions.contains_key(partition));
            let missed_a_response = epoch == known.previous_epoch && owns_no_more;
            if known.is_away || (epoch != known.epoch && !missed_a_response) {
                return Err(GroupError::FencedEpoch);
            }
            let has_released = |owned: &BTreeSet<TopicPartition>| {
                known.partitions.iter().all(|(partition, held)| !held.is_revoking || !owned.contains(partition))
            };
            if epoch == known.epoch && known.is_revoking() && request.owned.as_ref().is_some_and(has_released) {
                member.partitions.retain(|_, held| !held.is_revoking);
                // With the same epoch, a delayed commit could overwrite the next owner's offset.
                (member.previous_epoch, member.epoch) = (epoch, next_epoch(group)?);
            }
            update(&mut member, request, matched);
        }
        Intent::LeaveForRestart if !known.instance.is_empty() => {
            member.is_away = true;
            member.partitions.retain(|_, held| !held.is_revoking);
        }
        _ => return Ok(Some(SubscriberChange::Remove { id: id.clone(), version: known.version })),
    }
    Ok((member != *known).then(|| set(id, member)))
}

/// The record of a member that joins, and the id of the record that it replaces.
fn join(
    group: &Subscribers,
    request: &SubscriberHeartbeat,
    topics_below: GroupId,
) -> Result<(Arc<str>, Subscriber), GroupError> {
    let (id, epoch) = (&request.member, next_epoch(group)?);
    let (replaces, mut member) = match (group.get(id), group.with_instance(&request.instance)) {
        (Some(known), _) if known.instance != request.instance => {
            return Err(GroupError::BadRequest("this member id belongs to a member with another instance id"));
        }
        (_, Some((former, known))) if known.is_away => {
            let mut member = Subscriber { epoch, previous_epoch: 0, is_away: false, ..Subscriber::clone(known) };
            member.partitions.values_mut().for_each(|held| held.since = epoch);
            (former, member)
        }
        // It keeps its partitions: this may be a delayed copy of the request with which it joined.
        (Some(known), _) => (id, Subscriber::clone(known)),
        (None, Some(_)) => return Err(GroupError::InstanceInUse),
        (None, None) => {
            (id, Subscriber { instance: request.instance.clone(), epoch, topics_below, ..Subscriber::default() })
        }
    };
    (member.client, member.host) = (request.client.clone(), request.host.clone());
    (member.selection, member.rack) = Default::default();
    Ok((replaces.clone(), member))
}

fn update(member: &mut Subscriber, request: &SubscriberHeartbeat, matched: Option<BTreeSet<TopicId>>) {
    fn replace<T: Clone>(field: &mut T, value: &Option<T>) {
        value.iter().for_each(|value| field.clone_from(value));
    }
    replace(&mut member.rack, &request.rack);
    replace(&mut member.rebalance_ms, &request.rebalance_ms);
    replace(&mut member.selection.names, &request.names);
    replace(&mut member.selection.pattern, &request.pattern);
    replace(&mut member.selection.assignor, &request.assignor);
    replace(&mut member.selection.matched, &matched);
}

pub(super) fn next_epoch(group: &Subscribers) -> Result<u32, GroupError> {
    match group.epoch < i32::MAX as u32 {
        true => Ok(group.epoch + 1),
        false => Err(GroupError::BadRequest("the group has used all its epochs; use another group")),
    }
}

/// The member's next step toward its target, if it can take one: it first gives up partitions, and then receives free ones.
pub(super) fn advance(
    group: &Subscribers,
    known: &Subscriber,
    target: &BTreeSet<TopicPartition>,
    topics_below: GroupId,
) -> Option<Subscriber> {
    // With older metadata than the last coordinator's, this node would take existing topics for deleted ones.
    if known.is_revoking() || known.is_away || topics_below < known.topics_below {
        return None;
    }
    let epoch = next_epoch(group).ok()?;
    let mut member = Subscriber { epoch, previous_epoch: known.epoch, ..known.clone() };
    member.partitions.iter_mut().for_each(|(partition, held)| held.is_revoking = !target.contains(partition));
    if !member.is_revoking() {
        let free = target.iter().filter(|partition| !group.is_owned(partition));
        member.partitions.extend(free.map(|partition| (*partition, Ownership { since: epoch, is_revoking: false })));
        member.topics_below = topics_below;
    }
    (member.partitions != known.partitions).then_some(member)
}
