//! A catalog comes back whole from its snapshot: with one thing alone in it, and with everything at its limit.

use super::*;
use crate::access::AccessCommand;
use crate::catalog::{ConfigureTopic, KeptSettings, RecoveryCommand, TopicKind};
use crate::histories::upgraded;
use balsa_access::AccessChange;
use balsa_common::limits::{
    ACCOUNT_BYTES_MAX, ADDRESS_BYTES_MAX, GIVEN_UP_MAX, REPLICAS_MAX, SUCCESSIONS_MAX, TOPICS_MAX,
    TOPIC_NAME_BYTES_MAX, VERSION_BYTES_MAX,
};
use balsa_net::tls::TlsMode;

impl Story {
    /// Applies commands that must be done.
    fn all(&mut self, commands: impl IntoIterator<Item = Bytes>) {
        for (number, command) in commands.into_iter().enumerate() {
            let result = self.apply(&command);
            assert!(matches!(result, CommandResult::Done { .. }), "command {number}: {result}");
        }
    }

    /// Compares fields: what one snapshot leaves out, the next one does too.
    #[track_caller]
    pub(in crate::catalog) fn assert_restored(&self) {
        for machine in [&self.machine, &upgraded(&self.machine)] {
            let restored = CatalogMachine::restore(&machine.snapshot()).expect("it is read");
            assert!(restored.catalog() == machine.catalog(), "the catalog is another one behind its snapshot");
        }
    }
}

fn set(name: &str, change: SettingsChange) -> Bytes {
    CatalogCommand::SetTopic { name: name.into(), change }.encode()
}

fn keep(name: &str, kept: impl IntoIterator<Item = (String, String)>) -> Bytes {
    let kept = kept.into_iter().map(|(name, value)| (name.into(), Some(value.into()))).collect();
    ConfigureTopic { name: name.into(), kept, ..ConfigureTopic::default() }.encode()
}

fn defaults(node: u32, create_topics: Option<bool>, topic_partitions: Option<u32>) -> Bytes {
    CatalogCommand::SetDefaults { node: NodeId(node), said: TopicDefaults { create_topics, topic_partitions } }.encode()
}

fn tls(id: u32, mode: TlsMode) -> Bytes {
    CatalogCommand::RegisterTls { node: NodeId(id), incarnation: node(id).incarnation, mode }.encode()
}

fn access(change: AccessChange) -> Bytes {
    AccessCommand { secret: [5; 32], changes: vec![change] }.change().command
}

fn internal(kind: TopicKind) -> Bytes {
    CatalogCommand::CreateInternalTopic { topic: topic_id(9), kind, replication: 1, is_counted: true }.encode()
}

fn replace(group: u64, given_up: Vec<Incarnation>, account: &str) -> Bytes {
    let (group, node, term, account) = (GroupId(group), NodeId(2), Term(7), account.into());
    RecoveryCommand::Replace { group, source: Some(group), node, term, given_up, account }.encode()
}

fn replicas(nodes: impl IntoIterator<Item = u32>) -> Vec<ReplicaId> {
    nodes.into_iter().map(NodeId).map(ReplicaId::founding).collect()
}

fn ids(nodes: impl IntoIterator<Item = u32>) -> Vec<NodeId> {
    nodes.into_iter().map(NodeId).collect()
}

#[test]
fn each_thing_comes_back_if_it_is_the_only_one_and_asks_for_the_level_that_brought_it() {
    let (unchanged, remove) = (SettingsChange::default(), CatalogCommand::RemoveNode { node: NodeId(3) });
    let cases = [
        (1, vec![lead(0, 2, 1).encode()]),
        (1, vec![lead(2, 2, u64::MAX).encode()]),
        (1, vec![members(0, 1, &[2]).encode()]),
        (1, vec![members(2, 1, &[1]).encode()]),
        (1, vec![alter("a", Some(3), Some(1)).encode()]),
        (1, vec![delete("a").encode()]),
        (1, vec![CatalogCommand::RegisterNode(node(3)).encode()]),
        (2, vec![CatalogCommand::RegisterNode(node(3)).encode(), remove.encode()]),
        (2, vec![CatalogCommand::GiveProducers { count: 1 }.encode()]),
        (2, vec![mark(1, NodeMark::Draining).encode()]),
        (2, vec![mark(2, NodeMark::Leaving).encode()]),
        (2, vec![mark(2, NodeMark::Lost).encode()]),
        (2, vec![place(0, &[1]).encode()]),
        (2, vec![place(2, &[2]).encode()]),
        (2, vec![place(2, &[1]).encode()]),
        (2, vec![set("a", SettingsChange { retention_ms: Some(Some(0)), ..unchanged })]),
        (2, vec![set("a", SettingsChange { retention_bytes: Some(Some(0)), ..unchanged })]),
        (2, vec![set("a", SettingsChange { has_log_time: Some(true), ..unchanged })]),
        (2, vec![internal(TopicKind::Keys)]),
        (2, vec![internal(TopicKind::Consumers)]),
        (3, vec![report(0, 1, &[1, 2], 1).encode()]),
        (3, vec![report(2, 1, &[2], 4).encode()]),
        (3, vec![defaults(0, Some(false), None)]),
        (3, vec![defaults(0, None, Some(1))]),
        (3, vec![defaults(2, None, None)]),
        (3, vec![tls(2, TlsMode::Also)]),
        (3, vec![tls(1, TlsMode::Only)]),
        (3, vec![keep("a", [(String::new(), String::new())])]),
        (3, vec![access(AccessChange::AddRole("r".into()))]),
        (3, vec![access(AccessChange::AddUser("u".into())), access(AccessChange::RemoveUser("u".into()))]),
        (3, vec![internal(TopicKind::Keys), delete(":keys").encode(), internal(TopicKind::Keys)]),
        (3, vec![replace(2, Vec::new(), "")]),
        (3, vec![replace(2, Vec::new(), ""), delete("a").encode()]),
    ];
    for (number, (level, commands)) in cases.into_iter().enumerate() {
        let mut story = Story::of(2);
        story.done(create("a", 2, 1));
        story.all(commands);
        story.assert_restored();
        assert_eq!(CatalogMachine::level_of_snapshot(&story.machine.snapshot()), Level(level), "case {number}");
    }
}

#[test]
fn all_parts_of_a_snapshot_stand_together_and_what_a_successor_counts_comes_back() {
    let mut story = Story::of_level_3(3);
    story.done(create("a", 2, 3));
    story.done(join(newest(stranger(40)), 0));
    story.all([
        access(AccessChange::AddUser("u".into())),
        defaults(0, Some(true), Some(TOPIC_PARTITIONS_MAX as u32)),
        keep("a", [("name".into(), "value".into())]),
        tls(2, TlsMode::Also),
        replace(1, vec![Incarnation([3; 16])], "lost"),
        RecoveryCommand::Read { through: 1 }.encode(),
    ]);
    Arc::make_mut(&mut story.machine.catalog).keys_recreated = u16::MAX;
    assert_eq!((story.machine.catalog().keys_recreated(), story.machine.must_not_go_back()), (u16::MAX, true));
    story.assert_restored();

    let genesis = Bootstrap { cluster_id: ClusterId([8; 16]), founders: vec![newest(node(201))] };
    let old = story.machine.view();
    let restart = super::super::Restart { since: old.timestamp(), now: TimestampMs(9_000), random: [u64::MAX; 2] };
    story.machine = old.for_new_cluster(&genesis, &restart, 0).into();
    story.assert_restored();
    let new = story.machine.view();
    assert_eq!((new.revision().0, new.timestamp()), (9_000_000, old.timestamp()));
    assert_eq!((new.oldest_resumable(), new.moving().count(), new.leader(GroupId(2))), (new.revision(), 0, None));
    assert!(new.access == old.access && new.kept == old.kept && new.topic_defaults() == old.topic_defaults());
}

/// As many founders as there may be, with the longest addresses and versions.
fn largest_cluster() -> Story {
    let longest = |id: u32| NodeRegistration {
        client_address: format!("{id:c<ADDRESS_BYTES_MAX$}").into(),
        peer_address: format!("{id:p<ADDRESS_BYTES_MAX$}").into(),
        version: format!("{:v>VERSION_BYTES_MAX$}", " level 3/3").into(),
        ..node(id)
    };
    let mut story = Story { machine: CatalogMachine::new(), index: 1 };
    let founders = (1..=NODES_MAX as u32).map(longest).collect();
    story.done(CatalogCommand::Bootstrap(Bootstrap { cluster_id: ClusterId([7; 16]), founders }));
    story
}

#[test]
fn all_that_is_known_of_nodes_comes_back_for_as_many_as_there_may_be() {
    let (mut story, all) = (largest_cluster(), 1..=NODES_MAX as u32);
    story.all(all.clone().flat_map(|id| [tls(id, TlsMode::Only), defaults(id, Some(true), Some(id))]));
    story.all(all.clone().map(|id| mark(id, NodeMark::Draining).encode()));
    story.assert_restored();

    let [voters, outgoing, learners] = [(); 3].map(|()| replicas(all.clone()));
    let joint = Members { index: LogIndex(9), voters, outgoing, learners };
    story.done(CatalogCommand::ReportMembers { group: GroupId::CATALOG, members: joint, as_of: None });
    story.assert_restored();

    // Each begins anew: it comes, and its replica is lost and wanted again.
    story.done(members(0, 10, &Vec::from_iter(all.clone())));
    let anew = |id| newest(NodeRegistration { incarnation: Incarnation([100 + id as u8; 16]), ..node(id) });
    story.all(all.map(|id| join(anew(id), id as u8).encode()));
    let catalog = story.machine.view();
    assert_eq!([catalog.coming.len(), catalog.catalog_group().plan.lost.len()], [NODES_MAX; 2]);
    story.assert_restored();

    let (voters, learners) = (ids([1]), ids(2..=NODES_MAX as u32));
    story.done(CatalogCommand::PlaceReplicas { group: GroupId::CATALOG, voters, learners, as_of: None });
    story.assert_restored();
}

#[test]
fn a_partition_comes_back_with_the_most_replicas_in_each_list_and_all_of_them_lost() {
    let (mut story, most) = (largest_cluster(), REPLICAS_MAX as u32);
    story.done(create("a", 1, most));
    story.assert_restored();
    let [voters, outgoing, learners] = [0, 1, 2].map(|list| replicas(list * most + 1..=(list + 1) * most));
    let members = Members { index: LogIndex(9), voters, outgoing, learners };
    story.done(CatalogCommand::ReportMembers { group: GroupId(1), members, as_of: None });
    for (voters, learners) in [(ids(41..41 + most), ids([])), (ids([41]), ids(42..41 + most))] {
        story.done(CatalogCommand::PlaceReplicas { group: GroupId(1), voters, learners, as_of: None });
        story.assert_restored();
    }
    let anew = |id| newest(NodeRegistration { incarnation: Incarnation([100 + id as u8; 16]), ..node(id) });
    story.all((1..=3 * most).map(|id| join(anew(id), id as u8).encode()));
    assert_eq!(story.machine.catalog().partition(GroupId(1)).unwrap().plan.lost.len(), 3 * REPLICAS_MAX);
    story.assert_restored();
}

#[test]
fn each_command_takes_the_longest_name_and_the_longest_texts_come_back() {
    let (mut story, name) = (Story::of_level_3(2), "n".repeat(TOPIC_NAME_BYTES_MAX));
    let longest = |letter: &str| letter.repeat(u16::MAX.into());
    story.all([
        create(&name, 1, 1).encode(),
        alter(&name, Some(2), Some(BATCH_BYTES_MAX as u32)).encode(),
        set(&name, SettingsChange { retention_ms: Some(Some(u64::MAX)), ..SettingsChange::default() }),
        CatalogCommand::SetReplication { name: name.as_str().into(), replication: 2 }.encode(),
        keep(&name, [(longest("n"), longest("v"))]),
        keep(&name, (0..=PARTITIONS_MAX).map(|number| (number.to_string(), String::new()))),
        lead(2, 1, 1).encode(),
        replace(1, Vec::new(), &"x".repeat(ACCOUNT_BYTES_MAX)),
    ]);
    story.assert_restored();
    story.done(delete(&name));
}

#[test]
fn a_command_beyond_a_limit_of_its_form_is_malformed() {
    let long = |bytes: usize| Arc::from("x".repeat(bytes + 1));
    let register = |node| CatalogCommand::RegisterNode(node).encode();
    let mut story = Story::of(2);
    story.done(create("a", 1, 1));
    for command in [
        register(NodeRegistration { client_address: long(ADDRESS_BYTES_MAX), ..node(1) }),
        register(NodeRegistration { peer_address: long(ADDRESS_BYTES_MAX), ..node(1) }),
        register(NodeRegistration { version: long(VERSION_BYTES_MAX), ..node(1) }),
        genesis(NODES_MAX as u32 + 1).encode(),
        members(0, 9, &Vec::from_iter(1..=NODES_MAX as u32 + 1)).encode(),
        defaults(0, None, Some(0)),
        defaults(0, None, Some(TOPIC_PARTITIONS_MAX as u32 + 1)),
        replace(1, Vec::new(), &long(ACCOUNT_BYTES_MAX)),
        replace(1, vec![Incarnation([3; 16]); NODES_MAX + 1], ""),
    ] {
        assert_eq!(story.apply(&command), CommandResult::Rejected(Rejection::Malformed), "kind {}", command[0]);
    }
}

#[test]
fn the_most_topics_come_back_each_with_its_settings_and_so_do_the_most_events() {
    let mut story = Story::of(1);
    let change = SettingsChange { retention_ms: Some(Some(7)), ..SettingsChange::default() };
    let names = (0..TOPICS_MAX).map(|number| format!("t{number}"));
    story.all(names.flat_map(|name| [create(&name, 1, 1).encode(), set(&name, change)]));
    let (catalog, kept) =
        (Arc::make_mut(&mut story.machine.catalog), Arc::new(KeptSettings::from([("k".into(), "v".into())])));
    catalog.kept = catalog.topics().map(|topic| (topic.id, Arc::clone(&kept))).collect();
    assert_eq!(story.machine.catalog().events.len(), CATALOG_EVENTS_MAX);
    story.assert_restored();
}

#[test]
fn the_most_partitions_come_back_each_with_a_plan_and_its_revisions() {
    let mut story = Story::of(1);
    story.all(["a", "b"].map(|name| create(name, TOPIC_PARTITIONS_MAX as u32, 1).encode()));
    story.all([place(0, &[1]).encode(), report(0, 1, &[1], 1).encode()]);
    let catalog = Arc::make_mut(&mut story.machine.catalog);
    for group in (1..=PARTITIONS_MAX as u64).map(GroupId) {
        let partition = Arc::make_mut(catalog.partitions.get_mut(&group).unwrap());
        (partition.plan.generation, partition.plan.since) = (group.0 as u32 + 1, Revision(2));
    }
    story.assert_restored();
}

#[test]
fn the_most_successions_and_directories_that_were_given_up_come_back() {
    let mut story = Story::of(2);
    story.done(create("a", 1, 1));
    let id = |number: usize| Incarnation((number as u128).to_be_bytes());
    let given_up = Vec::from_iter((0..GIVEN_UP_MAX).map(id));
    story.all((1..).zip(given_up.chunks(NODES_MAX)).map(|(group, some)| replace(group, some.to_vec(), "")));
    story.done(delete("a"));
    story.done(create("b", SUCCESSIONS_MAX as u32, 1));
    let groups = story.machine.catalog().topic("b").unwrap().groups.clone();
    // Long accounts, of which few are kept.
    story.all(groups.iter().map(|group| replace(group.0, Vec::new(), &"x".repeat(3_000))));
    let catalog = story.machine.catalog();
    assert_eq!([catalog.given_up().count(), catalog.successions().count()], [GIVEN_UP_MAX, SUCCESSIONS_MAX]);
    story.assert_restored();
}

/// As the head of `snapshot.rs` draws them. Released programs read the first two.
#[test]
fn the_three_versions_have_these_bytes() {
    let long = |numbers: &[u64]| Vec::from_iter(numbers.iter().flat_map(|number| number.to_le_bytes()));
    let short = |numbers: &[u32]| Vec::from_iter(numbers.iter().flat_map(|number| number.to_le_bytes()));
    let (topic, name, settings) = (TopicId([9; 16]), "a".into(), TopicSettings::default());
    let mut story = Story::of(1);
    story.done(CatalogCommand::CreateTopic {
        topic,
        name,
        partitions: 1,
        replication: 1,
        batch_bytes_max: 77,
        settings,
    });
    story.done(lead(1, 1, 6));
    let first = [
        &[&[1][..], &long(&[4, 1_004, 2])].concat()[..],
        &[&[1][..], &[7; 16], &short(&[1, 1]), &[1; 16], &[0], &long(&[0])].concat(),
        &[&short(&[1, 1])[..], &[1; 16], b"\x0d\x0010.0.0.1:7400\x0d\x0010.0.0.1:7401\x05\x000.1.0"].concat(),
        &[&short(&[1])[..], b"\x01\0a", &[9; 16], &short(&[1, 77]), &long(&[1_003]), &short(&[1])].concat(),
        &[&long(&[1])[..], &short(&[1, 1]), &[1], &short(&[1]), &long(&[6, 0])].concat(),
        &[&short(&[4])[..], &[1, 5], &short(&[1]), &[2], &[9; 16], b"\x01\0a"].concat(),
        &[&[4][..], &long(&[1]), b"\x01\0a", &short(&[0, 1]), &long(&[6])].concat(),
    ]
    .concat();
    assert_eq!(story.machine.snapshot(), first);

    story.done(mark(1, NodeMark::Leaving));
    story.done(place(1, &[1]));
    story.done(CatalogCommand::GiveProducers { count: 8 });
    story.all([set("a", SettingsChange { retention_bytes: Some(Some(5)), ..SettingsChange::default() })]);
    let second = [
        &[&short(&[0, 1, 1])[..], &[2]].concat()[..],
        &[&short(&[1])[..], &long(&[1]), &short(&[1, 1, 0]), &[0]].concat(),
        &[&long(&[8])[..], &short(&[1]), &[9; 16], &[2], &long(&[0, 5])].concat(),
    ]
    .concat();
    let snapshot = story.machine.snapshot();
    assert!(snapshot[0] == 2 && snapshot.ends_with(&second), "{snapshot:?}");

    story.done(report(1, 9, &[1], 3));
    let snapshot = story.machine.snapshot();
    assert!(snapshot[0] == 3 && snapshot.ends_with(&[second, short(&[1]), long(&[1, 0, 3])].concat()), "{snapshot:?}");
}
