//! The catalog's record of unsafe recoveries: the groups that replace lost ones, retired nodes and clusters, and
//! data-loss reports.
//!
//! ```text
//! replace group 104 | group u64 | source u64, zero: none | node id u32 | term u64                     from level 3 on
//!                     | given up u32 x incarnation [16] | account
//! read accounts 105 | through u64
//! empty lost node 107 | node id u32 | mark u8                                                          from level 4 on
//! ```

use super::counters::SMALL_LEAP;
use super::extras::LEVEL_OF_SECTIONS;
use super::placement;
use super::plan::ReplicaPlan;
use super::state::Bound;
use super::view::{Catalog, CatalogPartition, Change, Members, NodeMark, Topic};
use super::TopicKind;
use crate::codec::{put_text, text_len, DecodeError, Reader};
use crate::proposal::Proposal;
use balsa_common::ids::{GroupId, Incarnation, LogIndex, NodeId, ReplicaId, Revision, Term, TimestampMs};
use balsa_common::level::Level;
use balsa_common::limits::{ACCOUNTS_BYTES_MAX, ACCOUNT_BYTES_MAX, GIVEN_UP_MAX, NODES_MAX, SUCCESSIONS_MAX};
use balsa_common::results::Rejection;
use bytes::{BufMut, Bytes, BytesMut};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

pub const LEVEL_OF_RECOVERY: Level = Level(3);
/// The kind of [`RecoveryCommand::Replace`], and the first byte of this part of a versioned snapshot.
pub(super) const KIND: u8 = 104;
pub(super) const KIND_READ: u8 = 105;
pub(super) const KIND_EMPTY_LOST: u8 = 107;

const ACCOUNT_LEN_MIN: usize = 8 + 8 + 1 + text_len(0);
const SUCCESSION_LEN: usize = 4 * 8;
/// The most that this takes in a snapshot.
pub(super) const LEN_MAX: usize = 1 + 3 * 4 + ACCOUNTS_BYTES_MAX + GIVEN_UP_MAX * 16 + SUCCESSIONS_MAX * SUCCESSION_LEN;

/// What a restore or a recovery says may be lost.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Account {
    /// Counts up from one.
    pub number: u64,
    /// By the log's time.
    pub at: TimestampMs,
    pub text: Arc<str>,
    /// An operator has read it.
    pub is_read: bool,
}

/// A pending unsafe recovery: a group that will replace a lost one. It ends with the first report of the group's
/// members.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Succession {
    /// The new group takes over this group's log from the replica on the recovering node. `None` if no replica
    /// survives.
    pub source: Option<GroupId>,
    pub founder: ReplicaId,
    /// The term in which the new group begins.
    pub term: Term,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Recoveries {
    /// Oldest first.
    accounts: VecDeque<Account>,
    /// Ids of clusters and incarnations of nodes, oldest first.
    given_up: VecDeque<[u8; 16]>,
    /// Invariant: each key is a partition's group.
    pub successions: BTreeMap<GroupId, Succession>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RecoveryCommand {
    /// Puts a new group in the place of `group`; `extra` is its number. `NotFound` if that was done already.
    Replace {
        group: GroupId,
        /// `group`, or the source of its own pending recovery.
        source: Option<GroupId>,
        /// The node that creates the new group.
        node: NodeId,
        /// The last term that its replica knows.
        term: Term,
        /// These directories never take part again.
        given_up: Vec<Incarnation>,
        account: Arc<str>,
    },
    /// The accounts up to this number were read.
    Read { through: u64 },
    /// Marks a node as draining or leaving. Unlike `MarkNode`, it does not take back that the node is lost.
    EmptyLost { node: NodeId, mark: NodeMark },
}

impl RecoveryCommand {
    /// The command as it is proposed. Its reply is the revision, and the group if it makes one.
    #[must_use]
    pub fn change(&self) -> Proposal<(Revision, GroupId)> {
        Proposal { command: self.encode(), read: |revision, group, _| Some((Revision(revision), GroupId(group))) }
    }

    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut into = BytesMut::new();
        match self {
            RecoveryCommand::Replace { group, source, node, term, given_up, account } => {
                into.put_u8(KIND);
                into.put_u64_le(group.0);
                into.put_u64_le(source.unwrap_or_default().0);
                into.put_u32_le(node.0);
                into.put_u64_le(term.0);
                into.put_u32_le(given_up.len() as u32);
                given_up.iter().for_each(|incarnation| into.put_slice(&incarnation.0));
                put_text(&mut into, account);
            }
            RecoveryCommand::Read { through } => {
                into.put_u8(KIND_READ);
                into.put_u64_le(*through);
            }
            RecoveryCommand::EmptyLost { node, mark } => {
                into.put_u8(KIND_EMPTY_LOST);
                into.put_u32_le(node.0);
                into.put_u8(*mark as u8);
            }
        }
        into.freeze()
    }

    fn decode(command: &Bytes) -> Result<RecoveryCommand, DecodeError> {
        let mut reader = Reader::new(command);
        let decoded = match reader.u8("kind")? {
            KIND => RecoveryCommand::Replace {
                group: GroupId(reader.u64("group")?),
                source: decode_source(&mut reader)?,
                node: NodeId(reader.u32("node id")?),
                term: Term(reader.u64("term")?),
                given_up: (0..reader.count("retired directories", NODES_MAX, 16)?)
                    .map(|_| reader.array("incarnation").map(Incarnation))
                    .collect::<Result<_, _>>()?,
                account: reader.text("account", ACCOUNT_BYTES_MAX)?,
            },
            KIND_EMPTY_LOST => RecoveryCommand::EmptyLost {
                node: NodeId(reader.u32("node id")?),
                mark: NodeMark::decode(&mut reader)?,
            },
            _ => RecoveryCommand::Read { through: reader.u64("account")? },
        };
        reader.finish()?;
        Ok(decoded)
    }
}

fn decode_source(reader: &mut Reader<'_>) -> Result<Option<GroupId>, DecodeError> {
    Ok(Some(GroupId(reader.u64("source")?)).filter(|source| *source != GroupId::CATALOG))
}

impl Recoveries {
    /// What a restored cluster keeps. Its partitions are all in place, so none waits for a new group.
    pub(crate) fn carried_over(&self) -> Recoveries {
        Recoveries { accounts: self.accounts.clone(), given_up: self.given_up.clone(), successions: BTreeMap::new() }
    }

    /// The oldest accounts give way if there is no room.
    pub(crate) fn add_account(&mut self, at: TimestampMs, text: Arc<str>) {
        let number = self.accounts.back().map_or(1, |last| last.number.saturating_add(1));
        self.accounts.push_back(Account { number, at, text, is_read: false });
        while self.accounts_bytes() > ACCOUNTS_BYTES_MAX {
            self.accounts.pop_front();
        }
    }

    fn accounts_bytes(&self) -> usize {
        self.accounts.iter().map(|account| ACCOUNT_LEN_MIN + account.text.len()).sum()
    }

    pub fn give_up(&mut self, id: [u8; 16]) {
        if !self.given_up.contains(&id) {
            self.given_up.push_back(id);
        }
        if self.given_up.len() > GIVEN_UP_MAX {
            self.given_up.pop_front();
        }
    }
}

impl Catalog {
    /// Oldest first.
    pub fn accounts(&self) -> impl Iterator<Item = &Account> {
        self.recoveries.accounts.iter()
    }

    /// The ids of clusters, and the incarnations of nodes, that must never speak again.
    pub fn given_up(&self) -> impl Iterator<Item = [u8; 16]> + '_ {
        self.recoveries.given_up.iter().copied()
    }

    /// The groups that have yet to be created to replace lost ones.
    pub fn successions(&self) -> impl Iterator<Item = (GroupId, Succession)> + '_ {
        self.recoveries.successions.iter().map(|(group, succession)| (*group, *succession))
    }

    #[must_use]
    pub fn succession(&self, group: GroupId) -> Option<Succession> {
        self.recoveries.successions.get(&group).copied()
    }

    /// Whether a new group is yet to take over this one's log. Its replicas stay until then.
    #[must_use]
    pub fn is_source(&self, group: GroupId) -> bool {
        self.recoveries.successions.values().any(|succession| succession.source == Some(group))
    }

    /// Whether a recovery has replaced this group. Its files may hold what the recovery did not find.
    #[must_use]
    pub fn was_recovered(&self, group: GroupId) -> bool {
        self.extras.recovered.contains(&group)
    }

    pub(super) fn end_succession(&mut self, group: GroupId) {
        if self.succession(group).is_some() {
            Arc::make_mut(&mut self.recoveries).successions.remove(&group);
        }
    }

    /// Applies the command if it is one of this module's.
    pub(super) fn recover(&mut self, command: &Bytes) -> Option<Result<u64, Rejection>> {
        matches!(command.first(), Some(&(KIND | KIND_READ | KIND_EMPTY_LOST))).then(|| {
            match RecoveryCommand::decode(command).map_err(|_| Rejection::Malformed)? {
                RecoveryCommand::Replace { group, source, node, term, given_up, account } => {
                    let successor = self.replace_group(group, source, node, term)?;
                    let recoveries = Arc::make_mut(&mut self.recoveries);
                    given_up.into_iter().for_each(|incarnation| recoveries.give_up(incarnation.0));
                    recoveries.add_account(self.timestamp, account);
                    Ok(successor.0)
                }
                RecoveryCommand::Read { through } => {
                    if self.accounts().any(|account| account.number <= through && !account.is_read) {
                        let accounts = Arc::make_mut(&mut self.recoveries).accounts.iter_mut();
                        accounts.for_each(|account| account.is_read |= account.number <= through);
                        self.record(Change::CatalogGroupSet);
                    }
                    Ok(0)
                }
                RecoveryCommand::EmptyLost { node, mark } => self.empty_lost(node, mark),
            }
        })
    }

    fn replace_group(
        &mut self,
        group: GroupId,
        source: Option<GroupId>,
        node: NodeId,
        term: Term,
    ) -> Result<GroupId, Rejection> {
        let lost = self.partition(group).ok_or(Rejection::NotFound)?.clone();
        let mut topic = Topic::clone(self.topic_by_id(lost.topic).ok_or(Rejection::NotFound)?);
        self.node(node).ok_or(Rejection::NotFound)?;
        let earlier = self.succession(group);
        if source.is_some_and(|source| source != group && Some(source) != earlier.and_then(|it| it.source)) {
            return Err(Rejection::Conflict { wanted: source.unwrap_or_default().0, actual: group.0 });
        }
        Bound::Partitions.hold(self.recoveries.successions.len() + usize::from(earlier.is_none()), SUCCESSIONS_MAX)?;
        let known = [Some(term), lost.leader.map(|leader| leader.term), earlier.map(|earlier| earlier.term)];
        let term = known.into_iter().flatten().max().unwrap_or(term).0.checked_add(SMALL_LEAP);
        let term = Term(term.ok_or(Rejection::Malformed)?);

        // Replicas that come replay the old log with its changes of members: no id in there may be theirs.
        let plan =
            ReplicaPlan { generation: lost.plan.generation + 1, preferred: Some(node), ..ReplicaPlan::default() };
        let (successor, founder) = (self.next_group, ReplicaId::new(node, plan.generation));
        self.next_group = successor.next();
        let partition = CatalogPartition {
            group: successor,
            founding: [node].into(),
            members: Arc::new(Members::taken_over(vec![founder])),
            plan,
            leader: None,
            ..CatalogPartition::clone(&lost)
        };
        let loads = Arc::make_mut(&mut self.loads);
        placement::subtract(loads, lost.preferred(), &lost.nodes());
        placement::add(loads, Some(node), &[node]);
        self.moving.remove(&group);
        self.orders.remove(&group);
        self.partitions.remove(&group);
        self.partitions.insert(successor, Arc::new(partition));
        self.end_succession(group);
        Arc::make_mut(&mut self.recoveries).successions.insert(successor, Succession { source, founder, term });
        if lost.kind() == TopicKind::Keys {
            // Keys that are made again later have to begin above the leap of these.
            self.keys_recreated = self.keys_recreated.saturating_add(2);
            self.raise_keys_floor();
        }
        if lost.kind() == TopicKind::Schemas {
            self.skip_schema_ids();
        }
        if self.supports(LEVEL_OF_SECTIONS) {
            let recovered = &mut self.extras_mut().recovered;
            recovered.push_back(group);
            if recovered.len() > SUCCESSIONS_MAX {
                recovered.pop_front();
            }
        }
        Arc::make_mut(&mut topic.groups)[lost.number as usize] = successor;
        self.set_topic(topic);
        Ok(successor)
    }

    pub(super) fn encode_recoveries(&self, into: &mut BytesMut) {
        if *self.recoveries == Recoveries::default() {
            return;
        }
        let Recoveries { accounts, given_up, successions } = &*self.recoveries;
        into.put_u32_le(accounts.len() as u32);
        for Account { number, at, text, is_read } in accounts {
            into.put_u64_le(*number);
            into.put_u64_le(at.0);
            into.put_u8((*is_read).into());
            put_text(into, text);
        }
        into.put_u32_le(given_up.len() as u32);
        given_up.iter().for_each(|id| into.put_slice(id));
        into.put_u32_le(successions.len() as u32);
        for (group, Succession { source, founder, term }) in successions {
            [group.0, source.unwrap_or_default().0, founder.0, term.0].into_iter().for_each(|it| into.put_u64_le(it));
        }
    }

    pub(super) fn decode_recoveries(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        let mut read = Recoveries::default();
        for _ in 0..reader.count("accounts", ACCOUNTS_BYTES_MAX / ACCOUNT_LEN_MIN, ACCOUNT_LEN_MIN)? {
            let (number, at) = (reader.u64("account")?, TimestampMs(reader.u64("time of a data-loss report")?));
            let (is_read, text) = (reader.flag("data-loss report read")?, reader.text("account", ACCOUNT_BYTES_MAX)?);
            read.accounts.push_back(Account { number, at, text, is_read });
        }
        for _ in 0..reader.count("retired directories", GIVEN_UP_MAX, 16)? {
            read.given_up.push_back(reader.array("id")?);
        }
        for _ in 0..reader.count("successions", SUCCESSIONS_MAX, SUCCESSION_LEN)? {
            let (group, source) = (GroupId(reader.u64("group")?), decode_source(reader)?);
            let (founder, term) = (ReplicaId(reader.u64("founder")?), Term(reader.u64("term")?));
            if read.successions.last_key_value().is_some_and(|(last, _)| *last >= group) {
                return Err(DecodeError::Contradiction(format!(
                    "the unsafe recovery of group {group} is out of order"
                )));
            }
            read.successions.insert(group, Succession { source, founder, term });
        }
        if read.accounts.is_empty() || read.accounts_bytes() > ACCOUNTS_BYTES_MAX {
            return Err(DecodeError::Contradiction(
                "the snapshot has an invalid number of reports on past recoveries".into(),
            ));
        }
        self.recoveries = Arc::new(read);
        Ok(())
    }

    pub(super) fn check_successions(&self) -> Result<(), DecodeError> {
        match self.successions().find(|(group, _)| self.partition(*group).is_none()) {
            Some((group, _)) => {
                Err(DecodeError::Contradiction(format!("group {group} awaits recovery but does not exist")))
            }
            None => Ok(()),
        }
    }
}

impl Members {
    /// The first voters of a group that takes over a log. Their index is not zero: no node must begin that log empty.
    pub(super) fn taken_over(mut voters: Vec<ReplicaId>) -> Members {
        voters.sort_unstable();
        Members { index: LogIndex(1), voters, ..Members::default() }
    }

    /// Whether a replica is one of those.
    #[must_use]
    pub fn took_over(&self, replica: ReplicaId) -> bool {
        self.index == LogIndex(1) && self.voters.contains(&replica)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{topic_id, Story};
    use super::super::{CatalogCommand, CatalogMachine, GroupStanding, TopicSettings};
    use super::*;
    use balsa_common::results::CommandResult;
    use balsa_group::machine::StateMachine;

    /// A cluster of three with one partition, which is group 1.
    fn story() -> Story {
        let mut story = Story::of_level_3(3);
        let (topic, name, settings) = (topic_id(1), "t".into(), TopicSettings::default());
        let [partitions, replication, batch_bytes_max] = [1, 3, 0];
        story.done(CatalogCommand::CreateTopic { topic, name, partitions, replication, batch_bytes_max, settings });
        story
    }

    fn replace(group: u64, source: u64, account: &str) -> Bytes {
        let (group, source, given_up) = (GroupId(group), Some(GroupId(source)), vec![Incarnation([3; 16])]);
        RecoveryCommand::Replace { group, source, node: NodeId(2), term: Term(7), given_up, account: account.into() }
            .encode()
    }

    #[test]
    fn a_lost_group_is_replaced_once_and_stays_until_its_successor_has_reported() {
        let mut story = story();
        story.done(CatalogCommand::ReportLeader { group: GroupId(1), node: NodeId(3), term: Term(9) });
        assert!(matches!(story.apply(&replace(1, 1, "x")), CommandResult::Done { extra: 2, .. }));
        assert_eq!(story.apply(&replace(1, 1, "x")), CommandResult::Rejected(Rejection::NotFound));
        let founder = ReplicaId::new(NodeId(2), 2);
        let succession = Succession { source: Some(GroupId(1)), founder, term: Term(1_009) };
        let catalog = story.machine.view();
        assert_eq!((catalog.succession(GroupId(2)), catalog.is_source(GroupId(1))), (Some(succession), true));
        assert_eq!(catalog.given_up().collect::<Vec<_>>(), [[3; 16]]);

        let numbers = |numbers: &[u64]| numbers.iter().flat_map(|number| number.to_le_bytes()).collect::<Vec<u8>>();
        let (one, at) = (1u32.to_le_bytes(), catalog.accounts().next().unwrap().at.0);
        let (account, succession) = (numbers(&[1, at]), numbers(&[2, 1, founder.0, 1_009]));
        let golden = [&[104][..], &one, &account, b"\0\x01\0x", &one, &[3; 16], &one, &succession].concat();
        let snapshot = story.machine.snapshot();
        assert!(snapshot.starts_with(&golden), "{snapshot:?}");
        assert_eq!(CatalogMachine::level_of_snapshot(&snapshot), LEVEL_OF_RECOVERY);

        let members = Members { index: LogIndex(20), voters: vec![founder], ..Members::default() };
        story.done(CatalogCommand::ReportMembers { group: GroupId(2), members, as_of: None });
        let catalog = story.machine.view();
        assert_eq!((catalog.succession(GroupId(2)), catalog.standing(GroupId(1))), (None, GroupStanding::Removed));
    }

    #[test]
    fn only_the_recovery_of_the_registry_skips_schema_ids() {
        let (mut story, topic, kind) = (story(), topic_id(2), TopicKind::Schemas);
        story.done(CatalogCommand::CreateInternalTopic { topic, kind, replication: 3, is_counted: true });
        story.apply(&replace(1, 1, "x"));
        assert_eq!(story.machine.catalog().first_schema_id(), 1);
        story.apply(&replace(2, 2, "y"));
        assert!(story.machine.catalog().first_schema_id() > super::super::schemas::SCHEMA_ID_GAP);
    }

    #[test]
    fn a_successor_that_is_lost_in_turn_hands_on_its_source_and_no_other() {
        let mut story = story();
        story.apply(&replace(1, 1, "x"));
        assert!(matches!(story.apply(&replace(2, 5, "y")), CommandResult::Rejected(Rejection::Conflict { .. })));
        assert!(matches!(story.apply(&replace(2, 1, "y")), CommandResult::Done { extra: 3, .. }));
        let founder = ReplicaId::new(NodeId(2), 3);
        let succession = Succession { source: Some(GroupId(1)), founder, term: Term(2_007) };
        assert_eq!(story.machine.catalog().successions().collect::<Vec<_>>(), [(GroupId(3), succession)]);
    }

    #[test]
    fn accounts_are_read_up_to_a_number_and_the_oldest_give_way() {
        let mut story = story();
        for group in 1..=6 {
            story.apply(&replace(group, group, &"x".repeat(ACCOUNT_BYTES_MAX)));
        }
        story.apply(&RecoveryCommand::Read { through: 4 }.encode());
        let restored = CatalogMachine::restore(&story.machine.snapshot()).unwrap();
        let accounts: Vec<(u64, bool)> = restored.catalog().accounts().map(|it| (it.number, it.is_read)).collect();
        assert_eq!(accounts, [(3, true), (4, true), (5, false), (6, false)]);

        let room = ACCOUNTS_BYTES_MAX - 4 * ACCOUNT_BYTES_MAX - 5 * ACCOUNT_LEN_MIN;
        story.apply(&replace(7, 7, &"x".repeat(room)));
        let restored = CatalogMachine::restore(&story.machine.snapshot()).expect("they may fill all their room");
        assert_eq!(restored.catalog().accounts().count(), 5);
    }
}
