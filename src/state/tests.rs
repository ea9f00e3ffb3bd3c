//! What concerns all machines: which commands they and a full disk take, and how a loss is told.

use super::catalog::{self, CatalogCommand, ConfigureTopic, RecoveryCommand, TopicKind, TopicSettings};
use super::codec::{chunks_of, DecodeError, Reader};
use super::consumers::{ConsumersCommand, SetBack};
use super::histories::upgraded;
use super::keys::{KeysCommand, TxnOperation, TxnRequest, TxnResponse};
use super::loss::{account, Ending};
use super::partition::{self, PartitionCommand};
use super::proposal::Proposal;
use super::Machine;
use balsa_common::ids::{GroupId, LogIndex, Offset, ProducerId, ReplicaId, Revision, Term, TimestampMs, TopicId};
use balsa_common::level::Level;
use balsa_common::limits::{ACCOUNT_BYTES_MAX, COMMAND_BYTES_MAX};
use balsa_common::results::{CommandResult, Rejection};
use balsa_common::wire::etcd::etcdserverpb::{PutRequest, RequestOp};
use balsa_group::machine::{Command, EntryStamp, StateMachine};
use balsa_storage::journal::base::WITHOUT_STATE;
use bytes::Bytes;
use std::ops::RangeInclusive;

fn transact(operation: TxnOperation) -> Bytes {
    let failure = vec![RequestOp { request: Some(operation) }];
    KeysCommand::Transact(TxnRequest { failure, ..TxnRequest::default() }).encode()
}

fn put(value_bytes: usize) -> Bytes {
    transact(TxnOperation::RequestPut(PutRequest { value: vec![0; value_bytes].into(), ..PutRequest::default() }))
}

#[test]
fn a_full_disk_refuses_what_adds_data_and_keeps_room_for_what_frees_some() {
    let (topic, name, settings) = (TopicId([1; 16]), "t".into(), TopicSettings::default());
    let create =
        CatalogCommand::CreateTopic { topic, name, partitions: 1, replication: 1, batch_bytes_max: 0, settings };
    let adding = [PartitionCommand::OpenSession { name: None }.encode(), create.encode(), put(1)];
    let freeing = [
        PartitionCommand::TrimTo { offset: Offset(1) }.encode(),
        CatalogCommand::DeleteTopic { name: "t".into() }.encode(),
        transact(TxnOperation::RequestDeleteRange(Default::default())),
    ];
    let judged = |command: Bytes| (Machine::adds_data(&command), Machine::is_vital(&command));
    assert_eq!(adding.map(judged), [(true, false); 3]);
    assert_eq!(freeing.map(judged), [(false, true); 3]);
    let delete = ConsumersCommand::DeleteGroup { group: "g".into() }.encode();
    assert_eq!((ConsumersCommand::adds_data(&delete), ConsumersCommand::is_vital(&delete)), (false, false));
    assert_eq!(judged(delete), (false, false));
}

/// The first bytes of the commands for which something holds.
fn kinds(holds: impl Fn(&Bytes) -> bool) -> Vec<u8> {
    (0..=u8::MAX).filter(|kind| holds(&vec![*kind].into())).collect()
}

fn all_of<const N: usize>(ranges: [RangeInclusive<u8>; N]) -> Vec<u8> {
    ranges.into_iter().flatten().collect()
}

#[test]
fn a_full_disk_knows_every_kind_of_command() {
    // Appends of each protocol and sessions; new topics and partitions; puts and leases.
    let adding = [1, 2, 7, 10, 19, 27, 28, 29, 32, 34, 39, 40, 41, 67, 68, 77, 78, 86, 109, 114, 129, 132, 137];
    assert_eq!(kinds(Machine::adds_data), adding);
    // Trims and what retention needs; nodes, plans and reports; deletions of keys and the rest of leases; ends of transactions.
    let vital = [
        6..=6,
        8..=9,
        20..=20,
        23..=23,
        30..=31,
        43..=44,
        65..=66,
        69..=76,
        79..=85,
        92..=92,
        111..=111,
        130..=131,
        133..=136,
        138..=141,
        203..=205,
        207..=207,
    ];
    assert_eq!(kinds(Machine::is_vital), all_of(vital));

    let success = vec![RequestOp { request: Some(TxnOperation::RequestPut(PutRequest::default())) }];
    let nested = TxnRequest { success, ..TxnRequest::default() };
    assert!(Machine::adds_data(&transact(TxnOperation::RequestTxn(nested))));
}

/// Those of levels 1 and 2 are the commands that the releases 0.1.0 and 0.2.0 know.
#[test]
fn each_kind_of_command_needs_the_level_that_brought_it() {
    let of = |level| kinds(|command| Machine::level_of(command) == Some(Level(level)));
    assert_eq!(of(1), all_of([1..=6, 65..=71]));
    assert_eq!(of(2), all_of([7..=7, 72..=80, 129..=136, 193..=196]));
    assert_eq!(of(3), all_of([8..=12, 81..=86, 92..=92, 96..=96, 100..=100, 104..=105, 137..=137, 197..=199]));
    assert!(all_of([18..=22, 138..=139, 200..=210]).iter().all(|kind| of(4).contains(kind)));
    assert!([29, 30, 31, 117, 213].iter().all(|kind| of(5).contains(kind)));
    assert!([34, 35, 37, 38, 39, 40, 41, 42, 43, 44, 45, 46, 88, 140, 141, 254]
        .iter()
        .all(|kind| of(7).contains(kind)));
    assert_eq!(Machine::level_of(&vec![u8::MAX].into()), None);
}

/// A command's level is looked up by its kind alone.
#[test]
fn no_two_machines_share_a_kind_of_command() {
    let levels_of: [fn(&Bytes) -> Option<Level>; 4] =
        [PartitionCommand::level_of, CatalogCommand::level_of, KeysCommand::level_of, ConsumersCommand::level_of];
    let shared = kinds(|command| levels_of.iter().filter_map(|level_of| level_of(command)).count() > 1);
    assert_eq!(shared, Vec::<u8>::new());
}

#[test]
fn each_version_of_a_snapshot_needs_the_level_that_brought_it() {
    let (partition, catalog, keys, consumers) = (1, 2, 3, 4);
    for (machine, versions, level) in [
        (partition, &[1][..], 1),
        (partition, &[2], 2),
        (partition, &[3], 3),
        (catalog, &[1], 1),
        (catalog, &[2], 2),
        (catalog, &[3, 85, 86, 87, 92, 96, 100, 104], 3),
        (keys, &[1], 2),
        (consumers, &[1], 2),
        (consumers, &[2], 3),
        (partition, &[4, 5, 6, 7], 4),
        (keys, &[2], 4),
        (consumers, &[3, 4, 5, 6], 4),
    ] {
        for version in versions {
            assert_eq!(
                Machine::level_of_snapshot(&vec![machine, *version].into()),
                Level(level),
                "{machine}, {version}"
            );
        }
    }
}

#[test]
fn only_a_transaction_that_older_programs_would_refuse_needs_level_3() {
    let fits = COMMAND_BYTES_MAX - (put(COMMAND_BYTES_MAX).len() - COMMAND_BYTES_MAX);
    for (command, level) in [(put(fits), Level(2)), (put(fits + 1), Level(3))] {
        assert_eq!(Machine::level_of(&command), Some(level));
        assert!(command.len() <= Machine::bytes_max(&command));
    }
}

#[test]
fn only_a_batch_that_older_programs_would_refuse_needs_level_4() {
    for (kind, level) in [(1_u8, 1), (7, 2), (10, 3)] {
        for (bytes, level) in [(COMMAND_BYTES_MAX, level), (COMMAND_BYTES_MAX + 1, 4)] {
            let command = Bytes::from(vec![kind; bytes]);
            assert_eq!(Machine::level_of(&command), Some(Level(level)));
            assert!(bytes <= PartitionCommand::bytes_max(&command));
        }
    }
}

/// A later program may have added a field. Leaving it out would make replicas differ.
#[test]
fn a_command_with_a_byte_too_many_is_refused() {
    let of = |kind| Machine::initial_partition(GroupId(1), kind, 0);
    for (snapshot, command) in [
        (of(TopicKind::Keys), KeysCommand::GrantLease { id: 1, seconds: 1 }.encode()),
        (of(TopicKind::Consumers), ConsumersCommand::DeleteGroup { group: "g".into() }.encode()),
        (Machine::initial_catalog(), RecoveryCommand::Read { through: 1 }.encode()),
        (Machine::initial_catalog(), ConfigureTopic::default().encode()),
    ] {
        let place = EntryStamp { index: LogIndex(2), term: Term(1), timestamp: TimestampMs(1) };
        let applied = Machine::restore(&snapshot).unwrap().apply(place, &[&command[..], &[0]].concat().into());
        assert_eq!(applied.result, CommandResult::Rejected(Rejection::Malformed), "{command:?}");
    }
}

#[test]
fn a_count_is_held_against_its_limit_and_the_bytes_that_are_left() {
    let bytes = Bytes::from_static(b"\x02\0\0\0ab");
    let count = |limit, bytes_each| Reader::new(&bytes).count("things", limit, bytes_each);
    assert_eq!(count(2, 1), Ok(2));
    assert!(matches!((count(1, 1), count(2, 2)), (Err(DecodeError::TooLarge { .. }), Err(DecodeError::Short { .. }))));
    assert_eq!([1, 2].map(|limit| Reader::new(&bytes).bytes("thing", limit).is_ok()), [false, true]);
}

fn whole(topic: &str, partition: u32) -> Ending {
    let (tail, time, lacking) = (Offset(9), Some(TimestampMs::ZERO), Offset(0)..Offset(0));
    Ending {
        topic: topic.into(),
        partition,
        tail,
        agreed: tail,
        time,
        lacking,
        set_back: Vec::new(),
        damage: None,
        stable: None,
        is_cut: false,
        absent_queues: Vec::new(),
    }
}

#[test]
fn absent_things_are_named_as_far_as_they_leave_room_for_the_endings() {
    use crate::loss::{with_absent, Absent, AbsentKind};
    let absent =
        Vec::from_iter((0..10_000).map(|number| Absent { kind: AbsentKind::Topic, name: format!("t{number}") }));
    assert_eq!(with_absent("head", &absent[..2]), format!("head\n{}\n{}", absent[0], absent[1]));
    let text = account(&with_absent("head", &absent), &[whole("orders", 0)]);
    let named = text.lines().count() - 3;
    assert!(text.contains(&format!("and {} more", absent.len() - named)) && text.contains("orders/0"));
    assert!(text.len() <= balsa_common::limits::ACCOUNT_BYTES_MAX);
}

#[test]
fn an_account_tells_certain_losses_first() {
    let set_back = vec![SetBack { group: "g".into(), topic: TopicId([1; 16]), partition: 4, was: Offset(12) }];
    let endings = [
        whole("t", 0),
        Ending { agreed: Offset(7), ..whole("t", 1) },
        Ending { agreed: Offset(7), ..whole(":keys", 0) },
        Ending { time: None, ..whole("t", 2) },
        Ending { lacking: Offset(2)..Offset(5), ..whole("t", 3) },
        Ending { set_back, ..whole("t", 4) },
        Ending { damage: Some("a checksum".into()), ..whole("t", 5) },
        Ending { is_cut: true, ..whole("t", 6) },
        Ending { stable: Some(Offset(3)), ..whole("t", 7) },
    ];
    let told = [
        "head",
        "t/2 has nothing left, and begins at offset 0 again",
        "t/3 ends at offset 9; it lacks offsets 2 to 4",
        "t/4 ends at offset 9; consumer group \"g\" had read to 12, and is rewound",
        "t/5 ends at offset 9; some stored records cannot be used (a checksum)",
        "t/6 ends at offset 9; later records are omitted to keep transactions whole",
        "t/0 ends at offset 9",
        "t/1 ends at offset 9; from offset 7 on, different records may have been acknowledged",
        "the key-value store ends at its last known change",
        "t/7 ends at offset 9; from offset 3 on, records of committed transactions may be lost",
    ];
    assert_eq!(account("head", &endings), told.join("\n"));
}

#[test]
fn an_account_that_is_too_long_counts_what_it_leaves_out() {
    let told = account("head", &Vec::from_iter((0..5_000).map(|partition| whole("t", partition))));
    let last = format!("and {} more partitions", 5_000 - (told.lines().count() - 2));
    assert!(told.len() <= ACCOUNT_BYTES_MAX && told.ends_with(&last), "{} bytes", told.len());
}

#[test]
fn an_ending_tells_its_time_in_the_words_of_its_kind_and_names_five_consumer_groups() {
    let dated = |topic| Ending { time: Some(TimestampMs(86_401_000)), ..whole(topic, 2) }.to_string();
    let texts = [
        "t/2 ends at offset 9",
        "the key-value store ends at its last known change",
        "committed offsets end at the last known commit",
    ];
    assert_eq!(
        ["t", ":keys", ":consumers"].map(dated),
        texts.map(|text| format!("{text}, written 1970-01-02 00:00:01 UTC"))
    );
    let gone = |topic| Ending { time: None, ..whole(topic, 0) }.to_string();
    assert_eq!([":keys", ":consumers"].map(gone), ["no key is left", "no committed offset is left"]);

    let set_back = |was| SetBack { group: "g".into(), topic: TopicId([1; 16]), partition: 0, was: Offset(was) };
    for (count, rest) in [(5, ""), (6, "; so are 1 more")] {
        let text = Ending { set_back: (1..=count).map(set_back).collect(), ..whole("t", 0) }.to_string();
        assert!(text.ends_with(&format!("had read to 5, and is rewound{rest}")), "{text}");
    }
}

#[test]
fn only_a_partition_has_readers_and_consumers_note_jumps_too_and_each_view_is_of_its_own_kind() {
    for (number, snapshot) in first_snapshots().iter().enumerate() {
        let (machine, from) = (Machine::restore(snapshot).unwrap(), TimestampMs(7));
        let view = machine.view();
        let is =
            [view.partition().is_some(), view.catalog().is_some(), view.keys().is_some(), view.consumers().is_some()];
        assert_eq!(is, [0, 1, 2, 3].map(|kind| kind == number));
        let jump = (number == 0).then(|| PartitionCommand::Jump { from }.encode());
        let jump = jump.or((number == 3).then(|| crate::consumers::ConsumersCommand::Jump { from }.encode()));
        assert_eq!(
            (machine.has_readers(), machine.jumped(from), machine.must_not_go_back()),
            (number == 0, jump, false)
        );
    }
    let made_again = Machine::restore(&Machine::initial_partition(GroupId(1), TopicKind::Keys, 3 << 44)).unwrap();
    assert_eq!(made_again.view().keys().unwrap().revision(), 1 + (3 << 44));
}

#[test]
fn a_command_takes_a_step_for_each_kibibyte_and_the_log_keeps_ten_thousand() {
    let mut machine = Machine::restore(&Machine::initial_partition(GroupId(1), TopicKind::Keys, 0)).unwrap();
    let place = EntryStamp { index: LogIndex(2), term: Term(1), timestamp: TimestampMs(1) };
    let mut apply = |bytes: usize| {
        machine.apply(place, &put(bytes - (put(bytes).len() - bytes)));
        (machine.log_start().0, machine.tail().0)
    };
    assert_eq!([1_023, 1_024].map(&mut apply), [(0, 1), (0, 3)]);
    assert_eq!([999 << 10; 10].map(apply)[8..], [(0, 9_003), (3, 10_003)]);
}

#[test]
fn a_reply_takes_each_number_of_a_result_for_what_it_is() {
    fn reply<R>(proposal: Proposal<R>, command: &Bytes) -> R {
        assert_eq!(proposal.command, command);
        (proposal.read)(5, 6 << 32 | 7, Bytes::from_static(b"\x10\x01")).expect("it is read")
    }
    let (extra, producer) = (6 << 32 | 7, ProducerId(9));
    let (delete, read) = (CatalogCommand::DeleteTopic { name: "t".into() }, RecoveryCommand::Read { through: 1 });
    assert_eq!(reply(delete.change(), &delete.encode()), Revision(5));
    assert_eq!(reply(delete.join(), &delete.encode()), (Revision(5), ReplicaId(extra)));
    assert_eq!(reply(read.change(), &read.encode()), (Revision(5), GroupId(extra)));
    assert_eq!(reply(ConfigureTopic::default().change(), &ConfigureTopic::default().encode()), Revision(5));
    let give = CatalogCommand::GiveProducers { count: 3 }.encode();
    assert_eq!(reply(CatalogCommand::allocate_producer_ids(3), &give), ProducerId(extra));

    let open = PartitionCommand::OpenSession { name: Some("n".into()) }.encode();
    let opened = reply(PartitionCommand::open_session(Some("n".into())), &open);
    assert_eq!((opened.producer, opened.epoch, opened.next_sequence), (ProducerId(5), 6, 7));
    let query = PartitionCommand::QuerySession { producer }.encode();
    assert_eq!(reply(PartitionCommand::query_session(producer), &query), (Offset(5), extra));
    reply(
        PartitionCommand::close_session(producer, 2),
        &PartitionCommand::CloseSession { producer, epoch: 2 }.encode(),
    );

    let (compact, succeeded) =
        (KeysCommand::Compact { revision: 1 }, TxnResponse { succeeded: true, ..<_>::default() });
    assert_eq!(reply(compact.change(), &compact.encode()), (5, Offset(extra)));
    let transact = KeysCommand::Transact(TxnRequest::default()).encode();
    assert_eq!(reply(KeysCommand::transact(TxnRequest::default()), &transact), (succeeded, Offset(extra)));
    assert_eq!(reply(KeysCommand::renew_lease(4), &KeysCommand::RenewLease { id: 4 }.encode()), 5);
    assert_eq!(reply(KeysCommand::look_at_lease(4), &KeysCommand::LookAtLease { id: 4 }.encode()), 5);
}

/// Segments keep these numbers.
#[test]
fn each_bound_is_known_by_its_own_number() {
    let of_partition = (0..99).filter_map(|code| Some((code, partition::Bound::from_code(code)? as u64)));
    let of_catalog = (0..99).filter_map(|code| Some((code, catalog::Bound::from_code(code)? as u64)));
    assert!(of_partition.chain(of_catalog).eq((1..=11).chain(33..=39).map(|code| (code, code))));
}

#[test]
fn a_snapshot_of_a_later_version_is_refused_by_that_name() {
    for (kind, version, refusal) in [
        (TopicKind::Keys, 3, "snapshot of keys: version 3 is not supported; the newest supported version is 2"),
        (
            TopicKind::Consumers,
            8,
            "snapshot of consumers: version 8 is not supported; the newest supported version is 7",
        ),
    ] {
        let mut snapshot = Machine::initial_partition(GroupId(1), kind, 0).to_vec();
        snapshot[1] = version;
        assert_eq!(Machine::restore(&snapshot.into()).unwrap_err(), refusal);
    }
}

#[test]
fn a_base_without_a_state_needs_level_4_and_its_snapshot_file() {
    let base = Bytes::from_static(WITHOUT_STATE);
    assert_eq!([&base, &Bytes::new()].map(Machine::level_of_snapshot), [Level(4), Level::FIRST]);
    assert!(Machine::restore(&base).unwrap_err().contains("snapshot file"));
}

#[test]
fn a_chunk_ends_with_the_item_that_fills_it() {
    let items = ["a", "bc", "de", "fgh", "i"].into_iter();
    let chunks = chunks_of(items, 3, |into, item| into.extend_from_slice(item.as_bytes()));
    assert_eq!(Vec::from_iter(chunks), ["abc", "defgh", "i"]);
}

#[test]
fn only_keys_and_consumer_groups_load_from_chunks() {
    for (kind, loads) in [(TopicKind::Keys, true), (TopicKind::Consumers, true), (TopicKind::Records, false)] {
        let versioned = Machine::restore(&Machine::initial_partition(GroupId(1), kind, 0)).unwrap();
        for machine in [upgraded(&versioned), versioned] {
            assert!(!machine.is_large());
            let mut loader = Machine::loader(None).unwrap();
            let fed = machine.chunks().try_for_each(|chunk| loader.feed(&chunk));
            let loaded = fed.and_then(|()| loader.finish()).map(|loaded| loaded.snapshot());
            assert_eq!(loaded.ok(), loads.then(|| machine.snapshot()), "{kind:?}");
        }
    }
}

fn first_snapshots() -> [Bytes; 4] {
    let of = |kind| Machine::initial_partition(GroupId(1), kind, 0);
    [of(TopicKind::Records), Machine::initial_catalog(), of(TopicKind::Keys), of(TopicKind::Consumers)]
}

/// Replicas create it on their own, whichever level their catalogs have heard of.
#[test]
fn a_first_base_is_versioned_until_a_command_upgrades_it() {
    for snapshot in first_snapshots() {
        assert!(Machine::level_of_snapshot(&snapshot) <= Level(2));
        let machine = Machine::restore(&snapshot).unwrap();
        assert_eq!(machine.upgrade(), Some(Bytes::from_static(&[254])));
        let once = upgraded(&machine).snapshot();
        assert_eq!(Machine::level_of_snapshot(&once), Level(7));
        let restored = Machine::restore(&once).unwrap();
        assert_eq!(restored.upgrade(), None);
        assert_eq!(upgraded(&restored).snapshot(), once, "two leaders may both propose it");
    }
}

#[test]
fn every_machine_refuses_an_unknown_section_as_a_newer_format() {
    for snapshot in first_snapshots() {
        let known = upgraded(&Machine::restore(&snapshot).unwrap()).snapshot();
        let newer = Bytes::from([&known[..known.len() - 1], &[200, 1, 0, 0, 0, 1, 0]].concat());
        assert!(Machine::level_of_snapshot(&newer) > Level::NEWEST);
        assert!(Machine::restore(&newer).unwrap_err().contains("section 200 is unknown; a newer version"));
    }
}
