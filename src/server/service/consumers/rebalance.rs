//! The rebalance state machine of one consumer group: its members and their assignments.
//!
//! Pure, except that it sends replies: the caller passes in events with the current time, and collects the generations
//! to commit. It implements Kafka's classic consumer protocol. First all members *join*; the first is the group leader,
//! and receives the member list. Then all *sync*: the leader supplies the assignments, which are committed before any
//! member receives one. A member that joins, leaves or times out triggers a new rebalance. A static member that returns
//! after a restart gets its old assignment without one.
//!
//! ```text
//!            a member comes, goes, or wants something else
//!          ┌────────────────────────────────────────────────┐
//!          v                                                │
//!       joining ── all are there, or time is over ──> syncing ── the leader's assignments ──> storing ── agreed ──> stable
//! ```

use super::events::{Event, Who};
use super::GroupError;
use balsa_common::ids::GroupId;
use balsa_state::consumers::{self, Generation};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::oneshot;

/// Further consumers join at once, as in older versions of the protocol. Members count against a budget, and unused ids do not.
const EXPECTED_MAX: usize = 1_000;

/// What a consumer brings when it joins.
#[derive(Clone, Debug, Default)]
pub struct JoinRequest {
    /// Empty: it has none yet.
    pub member: Arc<str>,
    /// The name under which it comes back after a restart; empty if it has none.
    pub instance: Arc<str>,
    /// What its program calls itself.
    pub client: Arc<str>,
    pub host: Arc<str>,
    pub session_ms: u32,
    pub rebalance_ms: u32,
    /// What the members are to each other: `consumer` mostly.
    pub kind: Arc<str>,
    /// How it could share, best first, with what the leader must know of it.
    pub protocols: Vec<(Arc<str>, Bytes)>,
    /// It can be told an id first, and join with that: then nobody who gives up half way holds up the others.
    pub can_wait: bool,
    /// It can be told that it leads and has nothing to divide now, see [`Joined::is_divided`].
    pub can_lead_on: bool,
}

/// Who says that it is a member.
#[derive(Clone, Copy, Debug)]
pub struct Claim<'a> {
    pub member: &'a str,
    /// The name under which it comes back; empty if it has none.
    pub instance: &'a str,
    pub generation: u32,
}

impl Claim<'_> {
    /// No generation: the client is not a member of the group.
    pub const NO_GENERATION: u32 = u32::MAX;
}

/// What a member is told once all have joined.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Joined {
    pub generation: u32,
    pub kind: Arc<str>,
    pub protocol: Arc<str>,
    pub leader: Arc<str>,
    pub member: Arc<str>,
    /// For the leader: everybody, with what each brought for the protocol.
    pub members: Vec<JoinedMember>,
    /// The leader came back after a restart: all have their places, and it only watches over them.
    pub is_divided: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JoinedMember {
    pub id: Arc<str>,
    pub instance: Arc<str>,
    pub metadata: Bytes,
}

/// Who reads what, for a member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Synced {
    pub kind: Arc<str>,
    pub protocol: Arc<str>,
    pub assignment: Bytes,
}

pub(super) type Reply<T> = oneshot::Sender<Result<T, GroupError>>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Phase {
    Joining,
    Syncing,
    Storing,
    Stable,
}

struct Member {
    /// By age in the group.
    number: u64,
    instance: Arc<str>,
    client: Arc<str>,
    host: Arc<str>,
    session_ms: u32,
    rebalance_ms: u32,
    /// After a change of the coordinator the one in use alone, until it joins again.
    protocols: Vec<(Arc<str>, Bytes)>,
    /// What it brought for that one is known.
    is_known: bool,
    can_lead_on: bool,
    /// Who led when it came back under its name, as its client is to be told that can't lead on.
    led_by: Arc<str>,
    assignment: Bytes,
    /// When it last said something.
    heard_ms: u64,
    /// It joined under an earlier coordinator, and has not reached this one yet.
    is_inherited: bool,
    joining: Option<Reply<Joined>>,
    syncing: Option<Reply<Synced>>,
}

/// See the module's text.
pub(super) struct Rebalance {
    phase: Phase,
    generation: u32,
    kind: Arc<str>,
    protocol: Arc<str>,
    leader: Arc<str>,
    /// See [`Generation::topics_below`]; zero until the generation is agreed on.
    topics_below: GroupId,
    members: BTreeMap<Arc<str>, Member>,
    /// Ids that were given to consumers who have not joined with them yet, and until when that counts.
    expected: BTreeMap<Arc<str>, u64>,
    /// The deadline at which the join or sync phase proceeds without the missing members.
    deadline_ms: u64,
    next_number: u64,
    /// See [`Rebalance::excuse_until`].
    grace_ms: u64,
    /// To be agreed on.
    to_store: Option<Generation>,
    /// Something is being agreed on. The next one waits: two of them could change places.
    is_storing: bool,
    /// For the log.
    events: Vec<Event>,
}

impl Rebalance {
    /// The group as it was agreed on. Each member has its full time again.
    pub fn of(generation: &Generation, now: u64) -> Rebalance {
        let members = generation.members.iter().zip(0..).map(|(member, number)| {
            let consumers::Member { id, instance, client, host, session_ms, rebalance_ms, assignment, brought } =
                member.clone();
            let (joining, syncing, is_known) = (None, None, !brought.is_empty());
            let protocols = vec![(generation.protocol.clone(), brought)];
            let (heard_ms, can_lead_on, led_by) = (now, false, Arc::default());
            let member = Member {
                number,
                instance,
                client,
                host,
                session_ms,
                rebalance_ms,
                protocols,
                is_known,
                can_lead_on,
                led_by,
                assignment,
                heard_ms,
                is_inherited: true,
                joining,
                syncing,
            };
            (id, member)
        });
        Rebalance {
            phase: Phase::Stable,
            generation: generation.number,
            kind: generation.kind.clone(),
            protocol: generation.protocol.clone(),
            leader: generation.leader.clone(),
            topics_below: generation.topics_below,
            next_number: generation.members.len() as u64,
            members: members.collect(),
            expected: BTreeMap::new(),
            deadline_ms: 0,
            grace_ms: 0,
            to_store: None,
            is_storing: false,
            events: Vec::new(),
        }
    }

    pub fn phase(&self) -> Phase {
        self.phase
    }

    pub fn generation(&self) -> u32 {
        self.generation
    }

    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Whether there is nothing to it but what was agreed on, of a group without members.
    pub(crate) fn is_as_agreed(&self, agreed: Option<&Generation>) -> bool {
        let is_same =
            agreed.map_or(self.generation == 0, |agreed| agreed.number == self.generation && agreed.members.is_empty());
        is_same && self.is_empty() && self.expected.is_empty() && !self.is_storing && self.to_store.is_none()
    }

    /// What is to be agreed on next. [`Rebalance::stored`] says what became of it.
    pub(crate) fn take_to_store(&mut self) -> Option<Generation> {
        if self.is_storing {
            return None;
        }
        self.is_storing = self.to_store.is_some();
        self.to_store.take()
    }

    /// If it could not be agreed on that the last member went, no member is left to bring about another try. The members that
    /// are still `agreed` on would keep the group from being reset or deleted.
    pub(crate) fn store_again_if_emptied(&mut self, agreed: Option<&Generation>) {
        if self.is_empty() && !self.is_storing && agreed.is_some_and(|agreed| !agreed.members.is_empty()) {
            self.to_store = Some(self.standing());
        }
    }

    /// What has happened since the last call.
    pub(crate) fn take_events(&mut self) -> Vec<Event> {
        std::mem::take(&mut self.events)
    }

    /// The group as it stands, members without their places if those are not agreed on.
    pub fn standing(&self) -> Generation {
        let members = self.members.iter().map(|(id, member)| consumers::Member {
            id: id.clone(),
            instance: member.instance.clone(),
            client: member.client.clone(),
            host: member.host.clone(),
            session_ms: member.session_ms,
            rebalance_ms: member.rebalance_ms,
            assignment: member.assignment.clone(),
            brought: member.metadata(&self.protocol),
        });
        Generation {
            number: self.generation,
            kind: self.kind.clone(),
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            topics_below: self.topics_below,
            members: members.collect(),
        }
    }

    /// A consumer wants to be in the group. `new_id` is for one that has none.
    pub fn join(&mut self, now: u64, request: JoinRequest, new_id: Arc<str>, reply: Reply<Joined>) {
        let (known_as, id) = match self.ids_for(now, &request, new_id) {
            Ok(ids) => ids,
            Err(error) => return drop(reply.send(Err(error))),
        };
        let before = self.members.remove(&known_as);
        if !self.members.is_empty() && (request.kind != self.kind || self.candidates(&request.protocols).is_empty()) {
            before.map(|before| self.members.insert(known_as, before));
            return drop(reply.send(Err(GroupError::OtherProtocol)));
        }
        let is_new = before.is_none();
        let comes_back = before.is_some() && known_as != id;
        let is_same = before.as_ref().is_some_and(|before| before.protocols == request.protocols);
        let led_by = self.leader.clone();
        if self.leader == known_as {
            self.leader = id.clone();
        }
        self.kind = request.kind.clone();
        let number = before.as_ref().map_or(self.next_number, |before| before.number);
        self.next_number += 1;
        let mut member = Member::new(number, request, led_by, now);
        if let Some(mut before) = before {
            member.assignment = std::mem::take(&mut before.assignment);
            match comes_back {
                // Fence off the previous member with this instance id.
                true => before.refuse(|| GroupError::Replaced),
                false => member.syncing = before.syncing.take(),
            }
        }
        self.members.insert(id.clone(), member);
        match self.phase {
            // It has its place again once its new id is agreed on.
            Phase::Stable if comes_back && self.choice() == self.protocol => {
                self.member(&id).joining = Some(reply);
                self.to_store = Some(self.standing());
            }
            // The leader joins again where it wants everybody to.
            Phase::Stable if is_same && !comes_back && self.leader != id => drop(reply.send(Ok(self.joined(&id)))),
            Phase::Syncing | Phase::Storing if is_same && !comes_back => drop(reply.send(Ok(self.joined(&id)))),
            _ => {
                if is_new || self.phase != Phase::Joining {
                    let who = self.members[&id].who(&id);
                    self.events.push(if is_new { Event::Came(who) } else { Event::AskedAgain(who) });
                }
                self.member(&id).joining = Some(reply);
                self.begin_joining(now);
            }
        }
    }

    fn member(&mut self, id: &str) -> &mut Member {
        self.members.get_mut(id).expect("it is among them")
    }

    /// Under which id a consumer is known, and under which it joins. They differ for one that comes back under its name.
    fn ids_for(
        &mut self,
        now: u64,
        request: &JoinRequest,
        new_id: Arc<str>,
    ) -> Result<(Arc<str>, Arc<str>), GroupError> {
        if request.protocols.is_empty() || request.kind.is_empty() {
            return Err(GroupError::OtherProtocol);
        }
        let known = self.instance(&request.instance);
        let is_given_id_first = request.can_wait && self.expected.len() < EXPECTED_MAX;
        let id = match known {
            Some(known) if request.member.is_empty() => return Ok((known, new_id)),
            Some(known) if known != request.member => return Err(GroupError::Replaced),
            Some(known) => known,
            None if request.member.is_empty() && request.instance.is_empty() && is_given_id_first => {
                self.expected.insert(new_id.clone(), now + u64::from(request.session_ms));
                return Err(GroupError::NeedsId(new_id));
            }
            None if request.member.is_empty() => new_id,
            None if self.expected.remove(&request.member).is_some() => request.member.clone(),
            None if self.members.contains_key(&request.member) => request.member.clone(),
            None => return Err(GroupError::UnknownMember),
        };
        Ok((id.clone(), id))
    }

    /// The id of the member that has this name.
    fn instance(&self, name: &str) -> Option<Arc<str>> {
        let has_it = |(_, member): &(&Arc<str>, &Member)| !name.is_empty() && *member.instance == *name;
        self.members.iter().find(has_it).map(|(id, _)| id.clone())
    }

    fn joined(&self, id: &Arc<str>) -> Joined {
        let members = self.members.iter().filter(|_| self.leader == *id).map(|(id, member)| JoinedMember {
            id: id.clone(),
            instance: member.instance.clone(),
            metadata: member.metadata(&self.protocol),
        });
        Joined {
            generation: self.generation,
            kind: self.kind.clone(),
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            member: id.clone(),
            members: members.collect(),
            is_divided: false,
        }
    }

    /// The response to a returning static member. If it is the leader and its client cannot skip the assignment, the
    /// response names another leader, so that it does not reassign partitions.
    fn joined_again(&self, id: &Arc<str>) -> Joined {
        let (joined, member) = (self.joined(id), &self.members[id]);
        match self.leader == *id {
            true if member.can_lead_on => Joined { is_divided: true, ..joined },
            true => Joined { leader: member.led_by.clone(), members: Vec::new(), ..joined },
            false => joined,
        }
    }

    /// Of these protocols, those that all others know as well.
    fn candidates(&self, protocols: &[(Arc<str>, Bytes)]) -> Vec<Arc<str>> {
        let knows = |member: &Member, name: &Arc<str>| member.protocols.iter().any(|(known, _)| known == name);
        let names = protocols.iter().map(|(name, _)| name);
        names.filter(|name| self.members.values().all(|member| knows(member, name))).cloned().collect()
    }

    /// The protocol that most members want, of those that all know.
    fn choice(&self) -> Arc<str> {
        let mut votes: BTreeMap<Arc<str>, usize> = BTreeMap::new();
        let candidates = self.members.values().next().map(|first| self.candidates(&first.protocols));
        let candidates = candidates.unwrap_or_default();
        for member in self.members.values() {
            if let Some((name, _)) = member.protocols.iter().find(|(name, _)| candidates.contains(name)) {
                *votes.entry(name.clone()).or_default() += 1;
            }
        }
        let most = votes.into_iter().max_by_key(|(_, votes)| *votes);
        most.map(|(name, _)| name).unwrap_or_default()
    }

    /// The generation is over, whatever its members do: they join again.
    pub(crate) fn end_generation(&mut self, now: u64) {
        if self.phase == Phase::Stable && !self.is_empty() {
            self.events.push(Event::TopicMadeAgain);
            self.begin_joining(now);
        }
    }

    /// Everybody is to join again.
    fn begin_joining(&mut self, now: u64) {
        if self.phase != Phase::Joining {
            self.phase = Phase::Joining;
            let longest = self.members.values().map(|member| member.rebalance_ms).max().unwrap_or_default();
            self.deadline_ms = now + u64::from(longest);
            for member in self.members.values_mut() {
                if let Some(syncing) = member.syncing.take() {
                    let _ = syncing.send(Err(GroupError::Rebalancing));
                }
            }
        }
        if self.members.values().all(|member| member.joining.is_some()) {
            self.end_joining(now);
        }
    }

    /// Proceeds with the members that have joined, and with static members, which may return after a restart.
    fn end_joining(&mut self, now: u64) {
        // Of those who have not, the leader must be told what they want to read.
        let stays = |member: &Member| member.joining.is_some() || !member.instance.is_empty() && member.is_known;
        let late = self.members.iter().filter(|(_, member)| !stays(member));
        self.events.extend(late.map(|(id, member)| Event::WasLate(member.who(id))));
        self.members.retain(|_, member| stays(member));
        (self.generation, self.topics_below) = (self.generation + 1, GroupId::default());
        if self.members.is_empty() {
            return self.emptied();
        }
        self.protocol = self.choice();
        let has_joined = |member: &Member| member.joining.is_some();
        if !self.members.get(&self.leader).is_some_and(has_joined) {
            let oldest = self.members.iter().filter(|(_, member)| has_joined(member));
            let oldest = oldest.min_by_key(|(_, member)| member.number).map(|(id, _)| id.clone());
            self.leader = oldest.unwrap_or_default();
        }
        (self.phase, self.deadline_ms) = (Phase::Syncing, now);
        let ids: Vec<Arc<str>> = self.members.keys().cloned().collect();
        for id in ids {
            let joined = self.joined(&id);
            let member = self.member(&id);
            member.assignment = Bytes::new();
            let longest = now + u64::from(member.rebalance_ms);
            if let Some(joining) = member.joining.take() {
                member.heard_ms = now;
                let _ = joining.send(Ok(joined)); // who is gone falls silent
            }
            self.deadline_ms = self.deadline_ms.max(longest);
        }
    }

    fn emptied(&mut self) {
        self.phase = Phase::Stable;
        (self.protocol, self.leader) = Default::default();
        self.to_store = Some(self.standing());
    }

    /// A member wants its place. The leader brings those of all.
    pub fn sync(&mut self, now: u64, claim: Claim<'_>, assignments: Vec<(Arc<str>, Bytes)>, reply: Reply<Synced>) {
        if let Err(error) = self.check(now, claim) {
            return drop(reply.send(Err(error)));
        }
        let member = claim.member;
        match self.phase {
            Phase::Joining => drop(reply.send(Err(GroupError::Rebalancing))),
            Phase::Stable => {
                let synced = self.synced(member);
                let _ = reply.send(Ok(synced));
            }
            Phase::Syncing | Phase::Storing => {
                self.member(member).syncing = Some(reply);
                if self.phase == Phase::Syncing && *self.leader == *member {
                    for (id, assignment) in assignments {
                        if let Some(member) = self.members.get_mut(&id) {
                            member.assignment = assignment;
                        }
                    }
                    self.phase = Phase::Storing;
                    self.to_store = Some(self.standing());
                }
            }
        }
    }

    fn synced(&self, member: &str) -> Synced {
        let assignment = self.members.get(member).map(|member| member.assignment.clone()).unwrap_or_default();
        Synced { kind: self.kind.clone(), protocol: self.protocol.clone(), assignment }
    }

    /// What was taken to be agreed on was, with what its topics' names mean, or could not be.
    pub fn stored(&mut self, now: u64, generation: u32, outcome: Result<GroupId, GroupError>) {
        self.is_storing = false;
        if self.generation != generation || !matches!(self.phase, Phase::Storing | Phase::Stable) {
            return;
        }
        let ids: Vec<Arc<str>> = self.members.keys().cloned().collect();
        match outcome {
            Ok(topics_below) => self.topics_below = topics_below,
            Err(error) => {
                let phase = self.phase;
                let why = || match error {
                    // It would be the same with the next one.
                    GroupError::Full(limit) => GroupError::Full(limit),
                    GroupError::TooLarge => GroupError::TooLarge,
                    _ if phase == Phase::Storing => GroupError::Rebalancing,
                    _ => GroupError::NotHere,
                };
                ids.iter().for_each(|id| self.member(id).refuse(why));
                if self.phase == Phase::Storing {
                    self.begin_joining(now);
                }
                return;
            }
        }
        if std::mem::replace(&mut self.phase, Phase::Stable) == Phase::Storing {
            self.events.push(Event::Settled { generation, members: ids.len() });
        }
        for id in ids {
            if let Some(syncing) = self.member(&id).syncing.take() {
                let _ = syncing.send(Ok(self.synced(&id)));
            }
            // Who came back since is in the next one.
            if self.to_store.is_none() {
                if let Some(joining) = self.member(&id).joining.take() {
                    let _ = joining.send(Ok(self.joined_again(&id)));
                }
            }
        }
    }

    /// Whether a member belongs to the generation. It is heard.
    pub(super) fn check(&mut self, now: u64, claim: Claim<'_>) -> Result<(), GroupError> {
        if !claim.instance.is_empty() {
            let known = self.instance(claim.instance).ok_or(GroupError::UnknownMember)?;
            if *known != *claim.member {
                return Err(GroupError::Replaced);
            }
        }
        let known = self.members.get_mut(claim.member).ok_or(GroupError::UnknownMember)?;
        if claim.generation != self.generation {
            return Err(GroupError::OtherGeneration);
        }
        (known.heard_ms, known.is_inherited) = (now, false);
        Ok(())
    }

    /// A member lives.
    ///
    /// # Errors
    /// If it is none, or is to join again.
    pub fn heartbeat(&mut self, now: u64, claim: Claim<'_>) -> Result<(), GroupError> {
        self.check(now, claim)?;
        match self.phase {
            Phase::Joining => Err(GroupError::Rebalancing),
            Phase::Syncing | Phase::Storing | Phase::Stable => Ok(()),
        }
    }

    /// A member commits offsets. While all join again it may, for what it read before.
    ///
    /// # Errors
    /// If it is none, or has no place yet.
    pub fn commits(&mut self, now: u64, claim: Claim<'_>) -> Result<(), GroupError> {
        self.check(now, claim)?;
        match self.phase {
            Phase::Syncing | Phase::Storing => Err(GroupError::Rebalancing),
            Phase::Joining | Phase::Stable => Ok(()),
        }
    }

    /// A member goes, known by its id or its instance.
    ///
    /// # Errors
    /// If it is none.
    pub fn leave(&mut self, now: u64, id: &str, instance: &str) -> Result<(), GroupError> {
        let known = match instance {
            "" => self.members.get_key_value(id).map(|(id, _)| id.clone()),
            name => self.instance(name),
        };
        match known {
            None if self.expected.remove(id).is_some() => Ok(()),
            None => Err(GroupError::UnknownMember),
            Some(known) if !id.is_empty() && *known != *id => Err(GroupError::Replaced),
            Some(known) => {
                self.events.push(Event::Left(self.members[&known].who(&known)));
                self.remove(now, &[known]);
                Ok(())
            }
        }
    }

    fn remove(&mut self, now: u64, ids: &[Arc<str>]) {
        for id in ids {
            if let Some(mut member) = self.members.remove(id) {
                member.refuse(|| GroupError::UnknownMember);
            }
        }
        match self.members.is_empty() {
            true => {
                self.generation += 1;
                self.emptied();
            }
            false => self.begin_joining(now),
        }
    }

    /// Postpones the sessions of inherited members, while the group is stable. A rebalance would stop all other members
    /// for as long, often in vain: librdkafka gives up its member id after a session without a response, and joins again.
    pub fn excuse_until(&mut self, grace_ms: u64) {
        self.grace_ms = grace_ms;
    }

    /// Advances time, and removes members that have timed out.
    pub fn tick(&mut self, now: u64) {
        self.expected.retain(|_, until| *until > now);
        let is_silent = |member: &Member| {
            let grace_ms = if member.is_inherited && self.phase == Phase::Stable { self.grace_ms } else { 0 };
            member.joining.is_none()
                && member.syncing.is_none()
                && now > member.heard_ms.max(grace_ms).saturating_add(member.session_ms.into())
        };
        let is_late =
            |member: &Member| self.phase == Phase::Syncing && now > self.deadline_ms && member.syncing.is_none();
        let gone = self.members.iter().filter(|(_, member)| is_silent(member) || is_late(member));
        let gone: Vec<Arc<str>> = gone.map(|(id, _)| id.clone()).collect();
        self.events.extend(gone.iter().map(|id| match &self.members[id] {
            member if is_silent(member) => Event::FellSilent(member.who(id), member.session_ms),
            member => Event::WasLate(member.who(id)),
        }));
        if !gone.is_empty() {
            self.remove(now, &gone);
        }
        if self.phase == Phase::Joining && now > self.deadline_ms {
            self.end_joining(now);
        }
    }
}

impl Member {
    fn new(number: u64, request: JoinRequest, led_by: Arc<str>, now: u64) -> Member {
        let JoinRequest { instance, client, host, session_ms, rebalance_ms, protocols, can_lead_on, .. } = request;
        Member {
            number,
            instance,
            client,
            host,
            session_ms,
            rebalance_ms,
            protocols,
            is_known: true,
            can_lead_on,
            led_by,
            assignment: Bytes::new(),
            heard_ms: now,
            is_inherited: false,
            joining: None,
            syncing: None,
        }
    }

    fn who(&self, id: &Arc<str>) -> Who {
        Who { member: id.clone(), client: self.client.clone(), host: self.host.clone() }
    }

    fn metadata(&self, protocol: &str) -> Bytes {
        let its = self.protocols.iter().find(|(name, _)| **name == *protocol);
        its.map(|(_, metadata)| metadata.clone()).unwrap_or_default()
    }

    fn refuse(&mut self, why: impl Fn() -> GroupError) {
        if let Some(joining) = self.joining.take() {
            let _ = joining.send(Err(why()));
        }
        if let Some(syncing) = self.syncing.take() {
            let _ = syncing.send(Err(why()));
        }
    }
}

#[cfg(test)]
mod tests;
