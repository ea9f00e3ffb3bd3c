//! Which files a journal makes and removes, and in which order it writes and syncs them.

use super::damage::{damage_in, files};
use super::*;
use crate::disk::{Lane, OpenMode};
use crate::journal::restating::Progress;
use std::io::ErrorKind;
use std::path::Path;

/// What was done to the disk since the last call: each file with its operations.
fn done(disk: &SimDisk) -> Vec<String> {
    let log = disk.take_log();
    let of_files = log.chunk_by(|one, next| one.path == next.path).map(|operations| {
        let kinds = Vec::from_iter(operations.iter().map(|operation| format!("{:?}", operation.kind)));
        format!("{} {}", operations[0].path.display(), kinds.join(" "))
    });
    of_files.collect()
}

const NEW_IDENTITY: [&str; 4] = [
    "/j/identity-1.new Create Write Sync Rename",
    "/j SyncDir",
    "/j/identity-2.new Create Write Sync Rename",
    "/j SyncDir",
];

/// Slot and KiB of each journal file.
fn sizes(disk: &SimDisk) -> Vec<(u64, usize)> {
    let slot = |path: &Path| path.to_string_lossy()["/j/journal-".len()..].parse().expect("a slot");
    let of = |path: &PathBuf| (slot(path), disk.content(path).expect("it is there").len() >> 10);
    files(disk, "journal-0").iter().map(of).collect()
}

fn strike(disk: &SimDisk, kind: OperationKind, name: &str, effect: FaultEffect) {
    disk.inject(Fault { kind, path_contains: name.into(), skip: 0, effect });
}

fn large_state() -> GroupWrite {
    GroupWrite::of_base(GroupId(2), Base { state: vec![3; 3_000].into(), ..base(1) })
}

#[test]
fn every_file_is_durable_with_its_name_before_the_identity_names_it() {
    let disk = SimDisk::new();
    disk.record_log();
    let mut journal = create(&disk);
    let founding = [
        "/j Create",
        "/ SyncDir",
        "/j SyncDir",
        "/j/journal-000001 Create Write Sync",
        "/j SyncDir",
        "/j/journal-000001 Write Sync",
        "/j/marks Create Write Write Sync Write Sync",
        "/j SyncDir",
    ];
    assert_eq!(done(&disk), [&founding[..], &NEW_IDENTITY].concat());
    rest(&mut journal);
    let preparing = ["/j/journal-000002 Create Write Sync", "/j SyncDir", "/j/journal-000002 Write Sync"];
    assert_eq!(done(&disk), [&preparing[..], &NEW_IDENTITY].concat());
}

#[test]
fn a_group_commit_costs_one_sync_and_a_large_state_is_durable_before_it_and_not_in_it() {
    let (disk, mut journal) = with_groups(1);
    disk.record_log();
    commit(&mut journal, vec![append(1, 2, "x")]);
    assert_eq!(done(&disk), ["/j/journal-000001 Write Sync"]);
    let position = journal.position;
    commit(&mut journal, vec![large_state()]);
    let state = "/j/state-00000000000000000000 Create Write Sync";
    assert_eq!(done(&disk), [state, "/j SyncDir", "/j/journal-000001 Write Sync"]);
    assert_eq!(journal.position, position + 512);
}

/// A clean stop takes one idle step, so the mark comes first.
#[test]
fn the_first_idle_step_marks_what_is_live_or_repeated_and_the_last_one_the_checkpoint() {
    for (is_marked, writes) in [(true, false), (true, true), (false, false)] {
        let (disk, mut journal) = with_groups(1);
        commit(&mut journal, (2..8).map(|index| append(1, index, vec![1; 900])).collect());
        if is_marked {
            rest(&mut journal);
        }
        let disk = disk.restart();
        let (mut journal, _) = open(&disk);
        if writes {
            commit(&mut journal, vec![append(1, 8, "x")]);
        }
        disk.record_log();
        now(journal.idle_step()).expect("idle");
        let file = if is_marked && !writes { "journal-000003" } else { "marks" };
        assert_eq!(done(&disk), [format!("/j/{file} Write Sync")], "{is_marked} {writes}");
        rest(&mut journal);
        assert_eq!(now(inspect(&disk, Path::new("/j"))).expect("inspected").marked, Some(journal.boundary));
    }
}

/// A journal whose next file is never ready, with files of so many KiB.
fn unprepared(file_kib: u64) -> (SimDisk, Journal) {
    let (disk, options) = (SimDisk::new(), JournalOptions { file_bytes: file_kib << 10, ..SMALL });
    let mut journal = now(Journal::create(Arc::new(disk.clone()), "/j".into(), options, owner())).expect("created");
    strike(&disk, OperationKind::Create, "journal-000002", FaultEffect::Hang);
    commit(&mut journal, vec![first_write(1)]);
    (disk, journal)
}

#[test]
fn files_that_a_write_waits_for_double_up_to_the_size_of_prepared_ones_and_hold_that_write() {
    let (disk, mut journal) = unprepared(128);
    while journal.older.len() < 3 {
        commit(&mut journal, vec![append(1, 2, vec![0; 7_000])]);
    }
    commit(&mut journal, vec![append(1, 2, vec![0; 300 << 10])]);
    assert_eq!(sizes(&disk), [(1, 32), (3, 64), (4, 128), (5, 128), (6, 305)]);
}

#[test]
fn a_file_that_a_write_waits_for_is_tried_again_only_after_want_of_room() {
    for file_kib in [32, 64] {
        let (disk, mut journal) = unprepared(file_kib);
        fail(&disk, OperationKind::Create, "journal-000003", 0);
        let failed = now(journal.write_group_commit(vec![append(1, 2, vec![0; 27 << 10])])).expect_err("it fails");
        assert_eq!((failed.to_string(), failed.is_no_room()), ("cannot create /j/journal-000003".into(), false));
    }
    let (disk, mut journal) = with_groups(0);
    for name in ["journal-000002", "journal-000003"] {
        strike(&disk, OperationKind::Write, name, FaultEffect::Fail(ErrorKind::StorageFull));
    }
    disk.record_log();
    let large = GroupWrite { entries: vec![entry(2, vec![0; 27 << 10])], ..first_write(1) };
    commit(&mut journal, vec![large]);
    let attempts = ["/j/journal-000002 Create Remove", "/j/journal-000003 Create Remove"];
    assert_eq!(done(&disk)[..3], [attempts[0], attempts[1], "/j/journal-000004 Create Write Sync"]);
}

#[test]
fn a_checkpoint_without_room_waits_for_a_larger_file_and_the_smaller_ones_go() {
    for writes in [false, true] {
        let (disk, mut journal) = with_groups(1);
        commit(&mut journal, (2..42).map(|index| append(1, index, vec![1; 900])).collect());
        rest(&mut journal);
        let disk = disk.restart();
        let (mut journal, _) = open(&disk);
        match writes {
            true => commit(&mut journal, vec![append(1, 42, "x")]),
            false => assert_eq!(now(journal.idle_step()).expect("idle"), IdleProgress::More),
        }
        let live = if writes { 512 } else { 0 };
        assert_eq!((journal.checkpoint.progress, journal.position), (Progress::Abandoned, 4_096 + live));
        rest(&mut journal);
        assert_eq!(Vec::from_iter(sizes(&disk).iter().map(|(_, kib)| *kib)), [128, 128]);
        assert_eq!(journal.identity.files.len(), 2);
    }
}

#[test]
fn a_start_names_only_files_with_proven_group_commits_and_the_others_go() {
    let (disk, mut journal) = with_groups(1);
    commit(&mut journal, vec![append(1, 2, "x")]);
    let mut disk = disk.restart();
    for newest in [3, 4, 5] {
        drop(open(&disk));
        let identity = now(inspect(&disk, Path::new("/j"))).expect("inspected").identity.expect("it is whole");
        assert_eq!(Vec::from_iter(identity.files.iter().map(|file| file.epoch)), [1, newest]);
        disk = disk.restart();
    }
    let (mut journal, _) = open(&disk);
    rest(&mut journal);
    assert_eq!(sizes(&disk), [(6, 32), (7, 64)]);
}

#[test]
fn a_file_that_cannot_be_removed_stops_the_journal_and_one_that_is_gone_does_not() {
    for (kind, expected) in [(ErrorKind::NotFound, Ok(())), (ErrorKind::Other, Err("cannot remove /j/journal-000001"))]
    {
        let disk = with_groups(1).0.restart();
        let (mut journal, _) = open(&disk);
        strike(&disk, OperationKind::Remove, "journal-000001", FaultEffect::Fail(kind));
        let rested = (0..10).try_for_each(|_| now(journal.idle()).map(drop));
        assert_eq!(rested.map_err(|error| error.to_string()), expected.map_err(String::from));
    }
}

#[test]
fn a_full_disk_is_asked_for_the_next_file_again_after_the_next_roll() {
    let (disk, mut journal) = with_groups(0);
    disk.set_capacity(Some(disk.bytes_used() + 1_000));
    commit(&mut journal, vec![first_write(1)]);
    disk.set_capacity(None);
    rest(&mut journal);
    assert_eq!(sizes(&disk), [(1, 32)]);
    commit(&mut journal, vec![append(1, 2, vec![0; 40 << 10])]);
    rest(&mut journal);
    assert!(journal.older.is_empty() && journal.next.is_some(), "{:?}", sizes(&disk));
}

#[test]
fn a_founding_goes_on_with_its_own_empty_journal_and_is_not_sure_of_one_that_cannot_be_read() {
    let disk = with_groups(0).0.restart();
    fail(&disk, OperationKind::Read, "identity-1", 0);
    let unsure = now(Journal::exists(&disk, Path::new("/j"))).expect_err("it can't be read");
    assert_eq!(unsure.to_string(), "cannot open /j/identity-1");
    commit(&mut create(&disk), vec![first_write(1)]);
    assert_eq!(open(&disk.restart()).1.groups.len(), 1);
}

#[test]
fn a_founding_that_ended_at_any_point_is_done_again() {
    let first = SimDisk::new();
    first.record_forks();
    drop(create(&first));
    for disk in first.take_forks() {
        commit(&mut create(&disk), vec![first_write(1)]);
        assert_eq!((open(&disk.restart()).1.groups.len(), files(&disk, ".new")), (1, Vec::new()));
    }
}

#[test]
fn a_state_of_another_length_is_damage_that_says_what_is_wrong() {
    for (len, reason) in [
        (63, "the snapshot's header does not match the WAL"),
        (64, "the snapshot's digest does not match"),
        (3_065, "the snapshot's digest does not match"),
        (47 << 20, "the snapshot is too long"),
    ] {
        let (disk, mut journal) = with_groups(0);
        commit(&mut journal, vec![large_state()]);
        let file = now(disk.open(&files(&disk, "state-")[0], OpenMode::Existing, Lane::Bulk)).expect("it is there");
        now(file.set_len(len)).expect("there is room");
        assert_eq!(damage_in(&disk).reason, reason);
    }
}

#[test]
fn one_old_file_that_is_large_enough_is_used_again_instead_of_a_new_one_and_the_others_go() {
    let (mut disk, options) = (SimDisk::new(), JournalOptions { first_file_bytes: 64 << 10, ..SMALL });
    let mut journal = now(Journal::create(Arc::new(disk.clone()), "/j".into(), options, owner())).expect("created");
    let entries = (2..12).map(|index| entry(index, vec![1; 700])).collect();
    commit(&mut journal, vec![GroupWrite { entries, ..first_write(1) }]);
    for index in [12, 13] {
        now(journal.idle_step()).expect("marked");
        disk = disk.restart();
        journal = now(Journal::open(Arc::new(disk.clone()), "/j".into(), options)).expect("opened").0;
        commit(&mut journal, vec![append(1, index, "x")]);
    }
    assert_eq!(sizes(&disk), [(1, 64), (3, 64), (4, 64)]);
    rest(&mut journal);
    assert_eq!(sizes(&disk), [(1, 64), (4, 64)]);
}

/// The new identity may need the room.
#[test]
fn on_a_full_disk_files_go_before_the_identity_is_replaced_and_then_the_next_one_is_tried_again() {
    for (is_full, first) in [(true, "/j/journal-000002 Remove"), (false, NEW_IDENTITY[0])] {
        let disk = with_groups(1).0.restart();
        let (mut journal, _) = open(&disk);
        journal.fill_refused = is_full;
        disk.record_log();
        commit(&mut journal, vec![append(1, 2, "x")]);
        assert_eq!((&*done(&disk)[1], sizes(&disk)), (first, vec![(3, 32), (4, 64)]));
    }
}

/// A new file has 28,672 bytes of room. Beside the entry, a checkpoint takes 344 of them and leaves 2,048.
#[test]
fn a_checkpoint_is_given_up_to_the_byte_and_then_waits_for_room_on_a_full_disk() {
    for (bytes, writes, is_abandoned) in
        [(26_280, false, false), (26_281, false, true), (24_686, true, false), (24_687, true, true)]
    {
        let (disk, mut journal) = with_groups(1);
        commit(&mut journal, vec![append(1, 2, vec![0; bytes - 56])]);
        rest(&mut journal);
        let disk = disk.restart();
        let (mut journal, _) = open(&disk);
        disk.set_capacity(Some(disk.bytes_used() + 1_000));
        match writes {
            true => commit(&mut journal, vec![append(1, 3, "x")]),
            false => assert_eq!(now(journal.idle_step()).expect("idle"), IdleProgress::More),
        }
        assert_eq!(journal.checkpoint.progress == Progress::Abandoned, is_abandoned, "{bytes}");
        let epoch = journal.file.entry.epoch;
        rest(&mut journal);
        assert_eq!(journal.file.entry.epoch, epoch, "{bytes}");
    }
}

#[test]
fn the_next_file_is_prepared_beside_a_checkpoint_if_the_old_one_is_too_small_and_stays_the_next() {
    for (first_kib, count) in [(32, 10), (96, 40)] {
        let (disk, options) = (SimDisk::new(), JournalOptions { first_file_bytes: first_kib << 10, ..SMALL });
        let mut journal = now(Journal::create(Arc::new(disk.clone()), "/j".into(), options, owner())).expect("created");
        let entries = (2..2 + count).map(|index| entry(index, vec![1; 700])).collect();
        commit(&mut journal, vec![GroupWrite { entries, ..first_write(1) }]);
        now(journal.idle_step()).expect("marked");
        let (mut journal, _) = now(Journal::open(Arc::new(disk.restart()), "/j".into(), options)).expect("opened");
        commit(&mut journal, vec![first_write(2)]);
        let next = journal.next.as_ref().expect("it is prepared").entry;
        assert_eq!(journal.checkpoint.progress, Progress::Running);
        rest(&mut journal);
        assert_eq!(journal.identity.files, [journal.file.entry, next], "{first_kib}");
    }
}

#[test]
fn an_erasure_removes_unneeded_entries_from_all_files_of_an_idle_or_busy_journal_and_keeps_the_others() {
    const SECRET: &[u8] = b"very private";
    let holds_secret = |disk: &SimDisk| {
        let has = |path: &PathBuf| disk.content(path).unwrap().windows(SECRET.len()).any(|bytes| bytes == SECRET);
        files(disk, "journal-0").iter().any(has)
    };
    // With enough entries, the secret is in the present file, in the next one and in the spare.
    for (count, is_busy) in [(1, false), (40, false), (100, false), (100, true)] {
        let (disk, mut journal) = with_groups(2);
        commit(&mut journal, vec![append(2, 2, "kept")]);
        for index in 2..2 + count {
            commit(&mut journal, vec![append(1, index, SECRET.repeat(300))]);
            commit(&mut journal, vec![GroupWrite::of_base(GroupId(1), base(index))]);
            rest(&mut journal);
        }
        assert!(holds_secret(&disk));
        commit(&mut journal, vec![GroupWrite { group: GroupId(1), erases: true, ..GroupWrite::default() }]);
        match is_busy {
            true => (2 + count..22 + count).for_each(|index| commit(&mut journal, vec![append(1, index, "x")])),
            false => rest(&mut journal),
        }
        assert!(!holds_secret(&disk), "{count} entries, busy: {is_busy}");
        assert_eq!(open(&disk.crash(0)).1.groups[&GroupId(2)].entries, [entry(2, "kept")]);
    }
}
