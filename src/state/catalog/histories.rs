//! Random histories of the catalog: replicas agree, nothing panics, nothing goes back, and no watcher misses a change.

use super::command::{CatalogCommand, NodeRegistration};
use super::defaults::TopicDefaults;
use super::group_settings::ConfigureGroup;
use super::kept::ConfigureTopic;
use super::kinds::TopicKind;
use super::placement::Load;
use super::plan::LEVEL_OF_REVISIONS;
use super::quotas::{QuotaEntity, QuotaName, SetQuotas};
use super::recovery::RecoveryCommand;
use super::settings::{SettingsChange, TopicSettings};
use super::state::CatalogMachine;
use super::tests::{commands, genesis, newest, node, of_level_7, topic_id, Story};
use super::view::{Catalog, CatalogPartition, Change, GroupStanding, Leader, Members, NodeMark};
use crate::access::AccessCommand;
use crate::histories::{self, replicas_agree, History, Step};
use balsa_access::AccessChange;
use balsa_common::ids::{GroupId, Incarnation, LogIndex, NodeId, ReplicaId, Revision, Term, TopicId};
use balsa_group::machine::StateMachine;
use balsa_net::tls::TlsMode;
use bytes::Bytes;
use rand::{rngs::StdRng, seq::SliceRandom, Rng, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A command that may be right, nearly right, or nothing of the kind.
fn any_command(rng: &mut StdRng) -> Bytes {
    let name = |rng: &mut StdRng| -> Arc<str> { format!("t{}", rng.gen_range(0..5)).into() };
    let group = |rng: &mut StdRng| GroupId(rng.gen_range(0..30));
    let command = match rng.gen_range(0..28) {
        0 => genesis(rng.gen_range(2..4)),
        2 if rng.gen_bool(0.1) => return super::SetLeaderZones([name(rng)].into()).encode(),
        2 if rng.gen_bool(0.1) => return super::SetDefaultRetention(rng.gen_range(0..3)).encode(),
        2 if rng.gen_bool(0.1) => return super::SetCopyLimit(rng.gen_range(0..3)).encode(),
        2 if rng.gen_bool(0.2) => {
            return super::SetDemoted { node: node(rng.gen_range(1..8)).id, is_demoted: rng.gen() }.encode()
        }
        2 if rng.gen_bool(0.2) => {
            let NodeRegistration { id, incarnation, .. } = node(rng.gen_range(1..8));
            let listeners = (0..rng.gen_range(0..3)).map(|_| (name(rng), name(rng))).collect();
            return super::SetListeners { node: id, incarnation, listeners }.encode();
        }
        2 if rng.gen_bool(0.5) => {
            let NodeRegistration { id, incarnation, .. } = node(rng.gen_range(1..8));
            return super::SetZone { node: id, incarnation, zone: rng.gen_bool(0.8).then(|| name(rng)) }.encode();
        }
        1..=2 => CatalogCommand::RegisterNode(NodeRegistration {
            client_address: format!("h{}", rng.gen_range(0..2)).into(),
            ..node(rng.gen_range(1..8))
        }),
        3..=5 => CatalogCommand::CreateTopic {
            topic: topic_id(rng.gen_range(0..50)),
            name: name(rng),
            partitions: rng.gen_range(0..6),
            replication: rng.gen_range(0..5),
            batch_bytes_max: 0,
            settings: TopicSettings::default().with(settings(rng)),
        },
        6..=7 => CatalogCommand::AlterTopic {
            name: name(rng),
            partitions: rng.gen_bool(0.7).then(|| rng.gen_range(0..9)),
            batch_bytes_max: rng.gen_bool(0.5).then(|| rng.gen_range(0..4)),
        },
        8 => CatalogCommand::DeleteTopic { name: name(rng) },
        9..=13 => CatalogCommand::ReportLeader {
            group: group(rng),
            node: NodeId(rng.gen_range(0..6)),
            term: Term(rng.gen_range(0..40)),
        },
        14..=16 => {
            let mut list = |from: usize| {
                let chosen: BTreeSet<u32> = (0..rng.gen_range(from..4)).map(|_| rng.gen_range(1..6)).collect();
                chosen.into_iter().map(|node| ReplicaId::new(NodeId(node), 1)).collect()
            };
            let (voters, outgoing, learners) = (list(1), list(0), list(0));
            let members = Members { index: LogIndex(rng.gen_range(0..40)), voters, outgoing, learners };
            CatalogCommand::ReportMembers { group: group(rng), members, as_of: as_of(rng) }
        }
        17..=18 => {
            let id = NodeId(if rng.gen_bool(0.5) { 0 } else { rng.gen_range(1..12) });
            let incarnation = Incarnation([rng.gen_range(1..14); 16]);
            let former = Incarnation([rng.gen_range(0..9); 16]);
            let version = if rng.gen() { node(1).version } else { newest(node(1)).version };
            CatalogCommand::Join { node: NodeRegistration { id, incarnation, version, ..node(1) }, former }
        }
        19..=20 => {
            let mark = NodeMark::from_code(rng.gen_range(0..4)).expect("one of four");
            CatalogCommand::MarkNode { node: NodeId(rng.gen_range(1..9)), incarnation: Incarnation::default(), mark }
        }
        21 if rng.gen_bool(0.3) => CatalogCommand::GiveUpNode {
            node: NodeId(rng.gen_range(1..9)),
            incarnation: Incarnation::default(),
            forced: rng.gen(),
        },
        21 if rng.gen_bool(0.3) => CatalogCommand::BeginAnew {
            node: NodeRegistration {
                incarnation: Incarnation([rng.gen_range(1..14); 16]),
                ..newest(node(rng.gen_range(1..9)))
            },
            former: Incarnation([rng.gen_range(0..9); 16]),
        },
        21 if rng.gen_bool(0.5) => {
            let (node, mode) = (node(rng.gen_range(1..9)), TlsMode::from_code(rng.gen_range(0..3)));
            CatalogCommand::RegisterTls {
                node: node.id,
                incarnation: node.incarnation,
                mode: mode.expect("one of three"),
            }
        }
        21 => CatalogCommand::RemoveNode { node: NodeId(rng.gen_range(1..9)) },
        22..=23 => {
            let mut nodes: Vec<NodeId> = (1..8).map(NodeId).collect();
            nodes.shuffle(rng);
            let learners = nodes.split_off(rng.gen_range(1..5));
            let learners = learners[..rng.gen_range(0..=1)].to_vec();
            CatalogCommand::PlaceReplicas { group: group(rng), voters: nodes, learners, as_of: as_of(rng) }
        }
        24 if rng.gen_bool(0.3) => {
            let (topic, replication) = (TopicId([rng.gen_range(1..9); 16]), rng.gen_range(0..4));
            CatalogCommand::CreateInternalTopic { topic, kind: TopicKind::Keys, replication, is_counted: rng.gen() }
        }
        24 if rng.gen_bool(0.3) => CatalogCommand::SetTopic { name: name(rng), change: settings(rng) },
        24 if rng.gen_bool(0.3) => CatalogCommand::GiveProducers { count: rng.gen_range(0..20_000) },
        24 if rng.gen_bool(0.3) => {
            let (create_topics, topic_partitions) = (rng.gen(), rng.gen::<bool>().then(|| rng.gen_range(1..4)));
            let said = TopicDefaults { create_topics, topic_partitions };
            CatalogCommand::SetDefaults { node: NodeId(rng.gen_range(0..9)), said }
        }
        24 if rng.gen_bool(0.3) => CatalogCommand::SettleReplication { topic: topic_id(rng.gen_range(0..50)) },
        24 => CatalogCommand::SetReplication { name: name(rng), replication: rng.gen_range(0..5) },
        25 if rng.gen_bool(0.5) => {
            let (lost, node) = (group(rng), NodeId(rng.gen_range(1..6)));
            let source = *[None, Some(lost), Some(group(rng))].choose(rng).expect("there are three");
            let (term, given_up) = (Term(rng.gen_range(0..40)), vec![Incarnation([rng.gen_range(1..9); 16])]);
            return RecoveryCommand::Replace { group: lost, source, node, term, given_up, account: name(rng) }.encode();
        }
        26 if rng.gen_bool(0.4) => {
            let kept = [(name(rng), rng.gen::<bool>().then(|| name(rng)))].into();
            return ConfigureTopic { name: name(rng), change: settings(rng), batch_bytes_max: None, kept }.encode();
        }
        26 if rng.gen_bool(0.3) => {
            let change = if rng.gen() { AccessChange::AddUser } else { AccessChange::RemoveUser };
            return AccessCommand { secret: rng.gen(), changes: vec![change(name(rng))] }.change().command;
        }
        27 if rng.gen_bool(0.4) => {
            let parts = [None, Some(QuotaName::Default), Some(QuotaName::Named(name(rng)))];
            let [user, client_id] = [(); 2].map(|()| parts.choose(rng).cloned().flatten());
            let rates = [(); 2].map(|()| rng.gen_range(0..4_u64).checked_sub(1));
            return SetQuotas { entity: QuotaEntity::new(user, client_id), rates }.encode();
        }
        27 if rng.gen_bool(0.6) => {
            let values = (0..3).map(|_| (name(rng), rng.gen_bool(0.3).then(|| name(rng)))).collect();
            return ConfigureGroup { group: name(rng), values }.encode();
        }
        25 if rng.gen_bool(0.3) => return RecoveryCommand::Read { through: rng.gen_range(0..4) }.encode(),
        25 => return (0..rng.gen_range(0..60)).map(|_| rng.gen()).collect::<Vec<u8>>().into(),
        _ => {
            let mut bytes = commands().choose(rng).expect("there are some").encode().to_vec();
            for _ in 0..rng.gen_range(1..4) {
                let at = rng.gen_range(0..bytes.len());
                bytes[at] = rng.gen();
            }
            bytes.truncate(rng.gen_range(0..=bytes.len()));
            return bytes.into();
        }
    };
    // A report that names a revision has no outgoing voters.
    if !matches!(command, CatalogCommand::ReportMembers { as_of: Some(_), .. }) {
        assert_eq!(CatalogCommand::decode(&command.encode()).as_ref(), Ok(&command));
    }
    command.encode()
}

fn as_of(rng: &mut StdRng) -> Option<Revision> {
    rng.gen_bool(0.7).then(|| Revision(rng.gen_range(0..80)))
}

fn settings(rng: &mut StdRng) -> SettingsChange {
    SettingsChange {
        retention_ms: rng.gen_bool(0.2).then(|| rng.gen_bool(0.7).then(|| rng.gen_range(0..99))),
        retention_bytes: rng.gen_bool(0.2).then(|| rng.gen_bool(0.7).then(|| rng.gen_range(0..99))),
        has_log_time: rng.gen_bool(0.2).then(|| rng.gen()),
    }
}

/// What must hold of every catalog.
fn check(catalog: &Catalog, at: &str) {
    let mut groups = BTreeSet::new();
    let mut loads: BTreeMap<NodeId, Load> = catalog.nodes().map(|node| (node.id, Load::default())).collect();
    for topic in catalog.topics.values() {
        assert_eq!(catalog.topic_by_id(topic.id), Some(topic), "{at}");
        for (number, group) in topic.groups.iter().enumerate() {
            let partition = catalog.partition(*group).expect("a topic's groups are there");
            assert_eq!((partition.topic, partition.number as usize), (topic.id, number), "{at}");
            assert!(groups.insert(*group), "{at}: {group} is used twice");
            assert_eq!(partition.plan.wanted.is_some(), catalog.moving.get(group).is_some(), "{at}");
            for node in partition.nodes() {
                let load = loads.get_mut(&node).expect("members are on known nodes");
                load.replicas += 1;
                load.preferred += u32::from(partition.preferred() == Some(node));
            }
        }
    }
    assert_eq!(groups.len(), catalog.partition_count(), "{at}");
    assert_eq!(catalog.topics_by_id.len(), catalog.topics.len(), "{at}");
    assert!(groups.last().is_none_or(|last| *last < catalog.next_group), "{at}");
    assert_eq!(*catalog.loads, loads, "{at}");
}

/// What may never be undone from one catalog to the next.
fn check_forward(before: &Catalog, after: &Catalog, at: &str) {
    assert!(after.revision() >= before.revision() && after.timestamp() >= before.timestamp(), "{at}");
    for group in (0..before.next_group.0).map(GroupId) {
        match (before.leader(group), after.leader(group)) {
            (Some(old), Some(new)) => assert!(old == new || old.term < new.term, "{at}: {group} {old:?} {new:?}"),
            (Some(_), None) if after.is_source(group) => {}
            (Some(_), None) => assert_eq!(after.standing(group), GroupStanding::Removed, "{at}: {group}"),
            (None, _) => {}
        }
        if before.standing(group) == GroupStanding::Removed {
            assert_eq!(after.standing(group), GroupStanding::Removed, "{at}: {group} came back");
        }
        if let (Some(old), Some(new)) = (before.partition(group), after.partition(group)) {
            assert!(old.members == new.members || old.members.index < new.members.index, "{at}: {group}");
            assert!(old.plan.generation <= new.plan.generation, "{at}: {group}");
            assert!(old.plan.since <= new.plan.since && new.plan.since <= after.revision(), "{at}: {group}");
            if after.supports(LEVEL_OF_REVISIONS) {
                check_who_has_left(old, new, at);
            }
            assert_eq!((old.topic, old.number, &old.founding), (new.topic, new.number, &new.founding), "{at}");
        }
    }
}

/// Nodes act on revisions: each change makes one, and nothing else does.
fn check_revision(before: &Catalog, after: &Catalog, at: &str) {
    let content = |catalog: &Catalog| {
        let (revision, timestamp, events, producers_given) = Default::default();
        let form = crate::form::Form::Sections;
        CatalogMachine::from(Catalog { form, revision, timestamp, events, producers_given, ..catalog.clone() })
            .snapshot()
    };
    assert_eq!(content(before) != content(after), after.revision() > before.revision(), "{at}");
    let events = after.events_after(before.revision()).expect("all is remembered");
    for node in before.nodes().chain(after.nodes()).map(|node| node.id) {
        let is_told = events.iter().any(|event| event.change == Change::NodeSet { node });
        assert!(is_told || before.node(node) == after.node(node), "{at}: node {node}");
    }
}

/// Who is out for good is never wanted again.
fn check_who_has_left(old: &CatalogPartition, new: &CatalogPartition, at: &str) {
    for node in (1..12).map(NodeId) {
        for replica in (1..=old.plan.generation).map(|generation| ReplicaId::new(node, generation)) {
            let wanted = new.plan.wanted.as_ref().is_some_and(|wanted| wanted.replicas().any(|one| one == replica));
            let was_named = new.members.replicas().any(|member| member == replica);
            assert!(!wanted || was_named || !old.plan.has_left(&old.members, replica), "{at}: {replica} comes back");
        }
    }
}

/// How many commands there were, and the level of its nodes: 1, 3 or 7.
#[derive(Default)]
struct CatalogHistory(u32, u32);

impl History for CatalogHistory {
    type Machine = CatalogMachine;

    const PAUSE_MS: u64 = 100;

    fn machine() -> CatalogMachine {
        CatalogMachine::new()
    }

    fn command(&mut self, rng: &mut StdRng, _: &CatalogMachine) -> Bytes {
        let number = self.0;
        self.0 += 1;
        match number {
            0 => {
                self.1 = [1, 3, 7][rng.gen_range(0..3)];
                genesis(3).encode()
            }
            1..=3 if self.1 == 3 => CatalogCommand::RegisterNode(newest(node(number))).encode(),
            1..=3 if self.1 == 7 => CatalogCommand::RegisterNode(of_level_7(node(number))).encode(),
            _ => any_command(rng),
        }
    }

    fn check(&mut self, step: &Step<'_, CatalogMachine>) {
        check(step.after.catalog(), step.at);
        check_forward(step.before.catalog(), step.after.catalog(), step.at);
        check_revision(step.before.catalog(), step.after.catalog(), step.at);
        let restored = CatalogMachine::restore(&step.after.snapshot()).expect("a snapshot is restored");
        assert_eq!(restored.catalog(), step.after.catalog(), "{}", step.at);
    }
}

#[test]
fn replicas_agree_and_nothing_goes_back() {
    replicas_agree::<CatalogHistory>();
}

#[test]
fn damaged_snapshots_are_refused() {
    histories::damaged_snapshots_are_refused::<CatalogHistory>();
}

/// A watcher that follows the catalog by its events alone, looking up what they name.
#[derive(Default)]
struct Watcher {
    seen: Revision,
    topics: BTreeMap<Arc<str>, usize>,
    leaders: BTreeMap<GroupId, Leader>,
}

impl Watcher {
    fn follow(&mut self, catalog: &Catalog) {
        for event in catalog.events_after(self.seen).expect("all is remembered") {
            assert_eq!(event.revision, self.seen.next(), "a revision was skipped");
            self.seen = event.revision;
            match event.change {
                Change::TopicSet { topic, name } => {
                    if let Some(topic) = catalog.topic_by_id(topic) {
                        self.topics.insert(name, topic.groups.len());
                    }
                }
                Change::TopicDeleted { name, .. } => drop(self.topics.remove(&name)),
                Change::LeaderChanged { group, leader, .. } => drop(self.leaders.insert(group, leader)),
                Change::NodeSet { .. } | Change::CatalogGroupSet => {}
            }
        }
        assert_eq!(self.seen, catalog.revision());
    }

    fn check(&self, catalog: &Catalog) {
        let topics = catalog.topics.values().map(|topic| (topic.name.clone(), topic.groups.len()));
        assert_eq!(self.topics, topics.collect());
        for partition in catalog.partitions() {
            assert_eq!(self.leaders.get(&partition.group).copied(), partition.leader);
        }
    }
}

#[test]
fn watchers_see_every_change_and_end_where_the_catalog_is() {
    for seed in 0..100 {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut story = Story::of(3);
        let mut watchers: Vec<Watcher> = (0..4).map(|_| Watcher::default()).collect();
        for _ in 0..300 {
            story.apply(&any_command(&mut rng));
            if rng.gen_bool(0.05) {
                story.machine = CatalogMachine::restore(&story.machine.snapshot()).expect("a snapshot is restored");
            }
            let watcher = watchers.choose_mut(&mut rng).expect("there are four");
            if rng.gen_bool(0.3) {
                watcher.follow(&story.machine.view());
                watcher.check(story.machine.catalog());
            }
        }
    }
}
