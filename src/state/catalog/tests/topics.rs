//! Topics, their settings and producers' ids, up to their bounds.

use super::*;
use crate::catalog::command::{PRODUCERS_GIVEN_MAX, TOPIC_NAME_BYTES_FIRST};
use crate::catalog::{ConfigureTopic, RecoveryCommand, Topic, TopicKind};
use balsa_common::limits::{
    GIVEN_UP_MAX, KEPT_SETTINGS_BYTES_MAX, NODES_MAX, SUCCESSIONS_MAX, TOPICS_MAX, TOPIC_NAME_BYTES_MAX,
};
use balsa_group::machine::Command;

fn set(name: &str, change: SettingsChange) -> CatalogCommand {
    CatalogCommand::SetTopic { name: name.into(), change }
}

#[test]
fn ids_for_producers_are_given_once() {
    let mut story = Story::of(1);
    let first = story.done(CatalogCommand::GiveProducers { count: 10 });
    story.machine = CatalogMachine::restore(&story.machine.snapshot()).unwrap();
    story.refused(CatalogCommand::GiveProducers { count: PRODUCERS_GIVEN_MAX + 1 });
    assert_eq!(story.done(CatalogCommand::GiveProducers { count: 10 }), first + 10);
}

#[test]
fn a_change_of_settings_leaves_those_that_it_does_not_name() {
    let mut story = Story::with_replicas(1, &[&[1]]);
    let settings = |story: &Story| story.machine.catalog().topic("t1").unwrap().settings;
    let all = SettingsChange { retention_ms: Some(Some(5)), retention_bytes: Some(Some(6)), has_log_time: Some(true) };
    story.done(set("t1", all));
    story.known(set("t1", all));
    story.done(set("t1", SettingsChange { retention_ms: Some(None), ..SettingsChange::default() }));
    assert_eq!(settings(&story), TopicSettings { retention_ms: None, retention_bytes: Some(6), has_log_time: true });
    story.apply(&ConfigureTopic { name: "t1".into(), change: all, ..ConfigureTopic::default() }.encode());
    assert_eq!(settings(&story).retention_ms, Some(5), "though no kept setting changes");
}

#[test]
fn settings_keep_less_only_if_no_bound_is_wider() {
    let of = |ms, bytes| TopicSettings { retention_ms: ms, retention_bytes: bytes, has_log_time: false };
    let less = |(ms, bytes)| of(ms, bytes).keeps_less_than(&of(Some(5), Some(5)));
    assert_eq!([(Some(4), Some(5)), (Some(5), Some(4))].map(less), [true; 2]);
    assert_eq!([(Some(5), Some(5)), (Some(4), None), (Some(6), Some(4))].map(less), [false; 3]);
}

#[test]
fn partitions_need_nodes_for_their_replicas_and_nothing_else_does() {
    let mut story = Story::of(4);
    story.done(create("a", 1, 0));
    assert_eq!(story.machine.catalog().topic("a").unwrap().replication, 3);
    for node in [1, 2] {
        story.done(mark(node, NodeMark::Draining));
    }
    assert_eq!(story.refused(alter("a", Some(2), None)), Rejection::Conflict { wanted: 3, actual: 2 });
    story.done(alter("a", None, Some(9)));
    assert_eq!(story.machine.catalog().topic("a").unwrap().batch_bytes_max, 9);
    let (topic, kind) = (topic_id(9), TopicKind::Keys);
    let keys = CatalogCommand::CreateInternalTopic { topic, kind, replication: 0, is_counted: false };
    assert_eq!(story.refused(keys), Rejection::Malformed);
}

#[test]
fn topics_of_the_cluster_are_bounded() {
    let mut story = Story::with_replicas(1, &[&[1]]);
    let catalog = Arc::make_mut(&mut story.machine.catalog);
    let topic = catalog.topic("t1").unwrap().clone();
    (2..TOPICS_MAX).for_each(|number| _ = catalog.topics.insert(format!("t{number}").into(), topic.clone()));
    assert!(matches!(story.apply(&create("last", 1, 1).encode()), CommandResult::Done { .. }));
    let bound = Rejection::LimitReached { which: Bound::Topics as u64, limit: TOPICS_MAX as u64 };
    assert_eq!(story.apply(&create("more", 1, 1).encode()), CommandResult::Rejected(bound));
}

/// A program of the first release reads what it could have written, and is kept from all else.
#[test]
fn a_name_of_more_than_200_bytes_needs_level_2_as_long_as_an_event_has_it() {
    for (bytes, level) in [(200, Level::FIRST), (201, Level(2)), (TOPIC_NAME_BYTES_MAX, Level(2))] {
        let (mut story, name) = (Story::of(1), "x".repeat(bytes));
        assert_eq!(CatalogCommand::level_of(&create(&name, 1, 1).encode()), Some(level));
        for command in [create(&name, 1, 1), lead(1, 1, 1), delete(&name)] {
            story.done(command);
            assert_eq!(CatalogMachine::level_of_snapshot(&story.machine.snapshot()), level, "{bytes}");
            let mut forgetful = story.machine.clone();
            let catalog = Arc::make_mut(&mut forgetful.catalog);
            catalog.events.remove_before(&story.machine.catalog().revision());
            assert_eq!(CatalogMachine::level_of_snapshot(&forgetful.snapshot()), level, "{bytes}");
        }
    }
}

#[test]
fn moving_partitions_take_turns() {
    let mut story = Story::with_replicas(2, &[&[1][..]; 4]);
    for group in [1, 2, 4] {
        story.done(place(group, &[2]));
    }
    let behind = |story: &Story| Vec::from_iter(story.machine.catalog().moving_behind(GroupId(2)).map(|it| it.group.0));
    assert_eq!(behind(&story), [4, 1, 2]);
    story.done(delete("t4"));
    assert_eq!((behind(&story), story.machine.catalog().moving.len()), (vec![1, 2], 2));
}

#[test]
fn the_directories_that_were_given_up_last_are_remembered_each_once() {
    let mut story = Story::with_replicas(1, &[&[1]]);
    let id = |number: usize| (number as u128).to_be_bytes();
    let all = Vec::from_iter((0..=GIVEN_UP_MAX).chain([GIVEN_UP_MAX]).map(|number| Incarnation(id(number))));
    for (group, given_up) in (1..).map(GroupId).zip(all.chunks(NODES_MAX).map(Vec::from)) {
        let (node, term, account) = (NodeId(1), Term(1), "".into());
        story.apply(&RecoveryCommand::Replace { group, source: None, node, term, given_up, account }.encode());
    }
    assert!(story.machine.catalog().given_up().eq((1..=GIVEN_UP_MAX).map(id)));
}

#[test]
fn keys_that_are_made_again_begin_above_those_that_were_taken_over() {
    let mut story = Story::with_replicas(1, &[&[1]]);
    let (topic, kind) = (topic_id(9), TopicKind::Keys);
    story.done(CatalogCommand::CreateInternalTopic { topic, kind, replication: 1, is_counted: true });
    for (group, times) in [(GroupId(1), 0), (GroupId(2), 2)] {
        let (node, term, given_up, account) = (NodeId(1), Term(1), Vec::new(), "".into());
        story.apply(&RecoveryCommand::Replace { group, source: None, node, term, given_up, account }.encode());
        assert_eq!(story.machine.catalog().keys_recreated(), times);
    }
}

#[test]
fn whatever_level_1_does_not_know_is_in_the_snapshot_even_if_it_is_the_only_thing() {
    let (topic, kind) = (topic_id(9), TopicKind::Keys);
    for command in [
        mark(2, NodeMark::Draining),
        place(0, &[2, 1]),
        place(1, &[1]),
        set("a", SettingsChange { has_log_time: Some(true), ..SettingsChange::default() }),
        CatalogCommand::SetReplication { name: "a".into(), replication: 2 },
        CatalogCommand::CreateInternalTopic { topic, kind, replication: 1, is_counted: false },
    ] {
        let mut story = Story::of(2);
        story.done(create("a", 1, 1));
        story.done(command.clone());
        assert_eq!(CatalogMachine::level_of_snapshot(&story.machine.snapshot()), Level(2), "{command:?}");
    }
    let mut story = Story::of(1);
    story.done(create(&"x".repeat(201), 1, 1));
    Arc::make_mut(&mut story.machine.catalog).events = Default::default();
    assert_eq!(CatalogMachine::level_of_snapshot(&story.machine.snapshot()), Level(2));
}

#[test]
fn kept_settings_of_all_topics_share_their_bound() {
    let mut story = Story::with_replicas(1, &[&[1], &[1]]);
    let mut keep = |name: &str, setting: usize, bytes: usize| {
        let kept = [(setting.to_string().into(), Some("x".repeat(bytes).into()))].into();
        let result = story.apply(&ConfigureTopic { name: name.into(), kept, ..ConfigureTopic::default() }.encode());
        assert_eq!(CatalogMachine::restore(&story.machine.snapshot()).err(), None);
        matches!(result, CommandResult::Done { .. })
    };
    // A topic takes 20 bytes, and a setting 5 beside its value.
    assert!((0..9).all(|setting| keep("t1", setting, 55_000)));
    let left = KEPT_SETTINGS_BYTES_MAX - (20 + 9 * 55_005) - 25;
    assert_eq!([keep("t2", 0, left + 1), keep("t2", 0, left)], [false, true]);
}

#[test]
fn keys_that_could_not_be_made_are_not_counted_and_neither_are_other_topics() {
    let mut story = Story::of_level_3(1);
    let make = |kind, replication| CatalogCommand::CreateInternalTopic {
        topic: topic_id(kind as u32),
        kind,
        replication,
        is_counted: true,
    };
    story.done(make(TopicKind::Keys, 1));
    story.done(delete(TopicKind::Keys.name()));
    story.refused(make(TopicKind::Keys, 2));
    story.done(make(TopicKind::Consumers, 1));
    assert_eq!(story.machine.catalog().keys_recreated(), 0);
}

#[test]
fn reading_an_account_marks_that_one_and_tells_watchers_once() {
    let mut story = Story::with_replicas(1, &[&[1]]);
    let replace = |group, node| {
        let (group, node, term, given_up) = (GroupId(group), NodeId(node), Term(1), Vec::new());
        RecoveryCommand::Replace { group, source: None, node, term, given_up, account: "".into() }.encode()
    };
    assert_eq!(story.apply(&replace(1, 9)), CommandResult::Rejected(Rejection::NotFound));
    let _ = [1, 2].map(|group| story.apply(&replace(group, 1)));
    let revision = story.machine.catalog().revision().next();
    for _ in 0..2 {
        story.apply(&RecoveryCommand::Read { through: 1 }.encode());
        let read = Vec::from_iter(story.machine.catalog().accounts().map(|account| account.is_read));
        assert_eq!((read, story.machine.catalog().revision()), (vec![true, false], revision));
    }
}

/// A later program may have given them a meaning.
#[test]
fn flags_that_are_not_known_are_refused() {
    let unchanged = || set("t1", SettingsChange::default());
    let open = || CatalogCommand::SetDefaults { node: NodeId(0), said: TopicDefaults::default() };
    let mut story = Story::with_replicas(1, &[&[1]]);
    let settings = TopicSettings { has_log_time: true, ..TopicSettings::default() };
    let (topic, name) = (topic_id(2), "t2".into());
    let created =
        CatalogCommand::CreateTopic { topic, name, partitions: 1, replication: 1, batch_bytes_max: 0, settings };
    for (command, at, flags) in [
        (alter("t1", None, None), 5, 4),
        (unchanged(), 5, 8),
        (unchanged(), 6, 4),
        (created, 33, 8),
        (open(), 5, 4),
        (open(), 6, 1),
        (open(), 7, 1),
    ] {
        let mut bytes = command.encode().to_vec();
        bytes[at] = flags;
        assert_eq!(story.apply(&bytes.into()), CommandResult::Rejected(Rejection::Malformed), "{command:?}");
    }
}

#[test]
fn keys_are_counted_only_from_level_3_on_and_only_if_a_group_is_gone() {
    let (topic, kind) = (topic_id(9), TopicKind::Keys);
    let make = |is_counted| CatalogCommand::CreateInternalTopic { topic, kind, replication: 1, is_counted };
    let mut story = Story::with_replicas(1, &[&[1]]);
    Arc::make_mut(&mut story.machine.catalog).events.remove_before(&Revision(2));
    for command in [make(true), delete(kind.name()), make(false)] {
        story.done(command);
        assert_eq!(story.machine.catalog().keys_recreated(), 0);
    }
}

#[test]
fn what_an_operator_leaves_open_is_taken_from_the_files_and_watchers_hear_of_it() {
    let mut story = Story::of_level_3(1);
    let said = TopicDefaults { create_topics: Some(false), topic_partitions: None };
    story.done(CatalogCommand::SetDefaults { node: NodeId(0), said });
    story.done(CatalogCommand::SetDefaults { node: NodeId(1), said: DEFAULTS });
    let catalog = story.machine.catalog();
    assert_eq!(catalog.topic_defaults(), TopicDefaults { topic_partitions: Some(4), ..said });
    let (group, node) = (Change::CatalogGroupSet, Change::NodeSet { node: NodeId(1) });
    assert!(catalog.events.values().eq([&group, &node, &node, &group, &node, &group]));
}

#[test]
fn no_more_groups_wait_to_be_taken_over_than_a_snapshot_holds() {
    let mut story = Story::of(1);
    story.done(create("a", SUCCESSIONS_MAX as u32 + 1, 1));
    let is_replaced = |group: &u64| {
        let (group, node, term, given_up) = (GroupId(*group), NodeId(1), Term(1), Vec::new());
        let replace = RecoveryCommand::Replace { group, source: None, node, term, given_up, account: "".into() };
        matches!(story.apply(&replace.encode()), CommandResult::Done { .. })
    };
    assert_eq!((1..=SUCCESSIONS_MAX as u64 + 1).take_while(is_replaced).count(), SUCCESSIONS_MAX);
    story.done(delete("a"));
    assert_eq!(story.machine.catalog().successions().count(), 0);
}

#[test]
fn the_replicas_of_a_lost_group_stay_while_its_log_is_to_be_taken_over() {
    let mut story = Story::with_replicas(1, &[&[1], &[1]]);
    story.done(delete("t2"));
    let (group, node, term, given_up) = (GroupId(1), NodeId(1), Term(1), Vec::new());
    let account = "".into();
    story.apply(&RecoveryCommand::Replace { group, source: Some(group), node, term, given_up, account }.encode());
    let catalog = story.machine.catalog();
    assert_eq!((catalog.partition(group), catalog.standing(group)), (None, GroupStanding::Present));
    assert_eq!(catalog.standing(GroupId(2)), GroupStanding::Removed, "no other group's do");
}

/// Replicas that run the first release refuse it, so all must.
#[test]
fn the_first_releases_command_takes_no_longer_name_than_it_did() {
    let name = "n".repeat(TOPIC_NAME_BYTES_FIRST);
    let (plain, longer) = (create(&name, 1, 1).encode(), create(&format!("{name}n"), 1, 1).encode());
    let mut story = Story::of(1);
    let forged = Bytes::from([&plain[..1], &longer[1..=plain.len()]].concat());
    assert_eq!(story.apply(&forged), CommandResult::Rejected(Rejection::Malformed));
    assert!(matches!(story.apply(&plain), CommandResult::Done { .. }));
}

#[test]
fn topics_that_are_not_a_users_are_found_by_their_kind_alone() {
    let mut story = Story::with_replicas(1, &[&[1]]);
    let (topic, kind) = (topic_id(9), TopicKind::Keys);
    story.done(CatalogCommand::CreateInternalTopic { topic, kind, replication: 1, is_counted: false });
    let (topic, replication) = (topic_id(10), 1);
    assert_eq!(story.known(CatalogCommand::CreateInternalTopic { topic, kind, replication, is_counted: false }), 2);
    assert_eq!(story.refused(alter(":keys", Some(2), None)), Rejection::NotFound);
    let catalog = story.machine.catalog();
    assert!(catalog.topics().map(|topic| &*topic.name).eq(["t1"]) && catalog.topic(":keys").is_none());
    assert_eq!([kind, TopicKind::Consumers].map(|kind| catalog.internal_group(kind)), [Some(GroupId(2)), None]);
}

#[test]
fn each_change_of_a_topic_leaves_all_that_it_does_not_name() {
    let mut story = Story::of(2);
    let settings = TopicSettings { retention_ms: Some(5), retention_bytes: Some(6), has_log_time: true };
    let (topic, name) = (topic_id(1), Arc::<str>::from("t"));
    let [partitions, replication, batch_bytes_max] = [1, 1, 77];
    story.done(CatalogCommand::CreateTopic {
        topic,
        name: name.clone(),
        partitions,
        replication,
        batch_bytes_max,
        settings,
    });
    let mut expected = Topic::clone(story.machine.catalog().topic("t").unwrap());
    assert_eq!((expected.settings, expected.batch_bytes_max), (settings, 77));
    let change = SettingsChange { retention_ms: Some(Some(8)), ..SettingsChange::default() };
    let configure = |batch_bytes_max| {
        let kept = [("k".into(), Some("v".into()))].into();
        ConfigureTopic { name: name.clone(), batch_bytes_max, kept, ..ConfigureTopic::default() }.encode()
    };
    type Effect = fn(&mut Topic);
    let changes: [(Bytes, Effect); 6] = [
        (configure(None), |_| ()),
        (alter("t", Some(2), None).encode(), |topic| topic.groups = vec![GroupId(1), GroupId(2)].into()),
        (CatalogCommand::SetReplication { name: name.clone(), replication: 2 }.encode(), |topic| topic.replication = 2),
        (set("t", change).encode(), |topic| topic.settings.retention_ms = Some(8)),
        (alter("t", None, Some(88)).encode(), |topic| topic.batch_bytes_max = 88),
        (configure(Some(0)), |topic| topic.batch_bytes_max = 1 << 20),
    ];
    for (command, effect) in changes {
        story.apply(&command);
        effect(&mut expected);
        let catalog = story.machine.catalog();
        assert_eq!((&**catalog.topic("t").unwrap(), catalog.kept_settings(topic).unwrap().len()), (&expected, 1));
    }
}

#[test]
fn keys_count_as_made_again_if_a_group_is_gone_and_the_first_event_too() {
    for (oldest, times) in [(1, 0), (2, 1)] {
        let mut story = Story::with_replicas(1, &[&[1]]);
        story.done(delete("t1"));
        Arc::make_mut(&mut story.machine.catalog).events.remove_before(&Revision(oldest));
        let (topic, kind) = (topic_id(9), TopicKind::Keys);
        story.done(CatalogCommand::CreateInternalTopic { topic, kind, replication: 1, is_counted: true });
        assert_eq!(story.machine.catalog().keys_recreated(), times);
    }
}
