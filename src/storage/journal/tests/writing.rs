//! What a journal refuses, what it writes for a group, and what its task reports.

use super::damage::files;
use super::*;
use crate::journal::split::{encoded_len_max, split};
use crate::journal::Pressure;
use std::path::Path;

fn with_state(group: u64, len: usize) -> GroupWrite {
    GroupWrite::of_base(GroupId(group), Base { state: vec![3; len].into(), ..base(1) })
}

#[test]
fn a_write_that_does_not_continue_its_group_is_refused_and_stops_the_journal() {
    let scattered = GroupWrite { entries: vec![entry(5, "x"), entry(7, "x")], ..append(1, 5, "x") };
    let for_good = "replicas of generation 2 and below were permanently removed";
    for (write, expected) in [
        (append(1, 6, "x"), "entry 6 does not continue a log that holds (2, 4]"),
        (append(1, 2, "x"), "entry 2 does not continue a log that holds (2, 4]"),
        (scattered, "found entry 7 where 6 was expected"),
        (first_write(1), "base snapshot 1 is older than the current one, 2"),
        (append(3, 2, "x"), "the first write has no base snapshot"),
        (GroupWrite { generation: 2, ..first_write(2) }, for_good),
        (GroupWrite { generation: 3, ..append(2, 2, "x") }, for_good),
    ] {
        let (disk, mut journal) = with_groups(0);
        let entries = vec![entry(3, "three"), entry(4, "four")];
        let held = GroupWrite { entries: entries.clone(), ..GroupWrite::of_base(GroupId(1), base(2)) };
        commit(&mut journal, vec![held, removal(2, 2)]);
        let group = write.group;
        let refused = now(journal.write_group_commit(vec![write])).expect_err(expected);
        assert_eq!(refused.to_string(), format!("group {group}: {expected}"));
        let after = now(journal.write_group_commit(vec![append(1, 5, "x")])).expect_err("it has stopped");
        assert_eq!(after.to_string(), format!("the WAL has stopped: {refused}"));
        assert_eq!(open(&disk.restart()).1.groups[&GroupId(1)].entries, entries);
    }
}

#[test]
fn a_mark_a_state_or_a_next_file_that_cannot_be_written_stops_the_journal() {
    for (kind, name, skip) in [
        (OperationKind::Sync, "marks", 0),
        (OperationKind::Write, "state-", 0),
        (OperationKind::Sync, "state-", 0),
        (OperationKind::Sync, "journal-000002", 0),
        (OperationKind::Sync, "journal-000002", 1),
        (OperationKind::Rename, "identity-2", 0),
    ] {
        let (disk, mut journal) = with_groups(0);
        fail(&disk, kind, name, skip);
        let written = now(journal.write_group_commit(vec![with_state(1, 3_000)]));
        let failed = written.and_then(|()| now(journal.idle()));
        assert!(matches!(failed, Err(JournalError::Io { .. })), "{name}: {failed:?}");
        assert!(matches!(now(journal.background()), Err(JournalError::Stopped { .. })), "{name}");
    }
}

#[test]
fn a_new_term_or_vote_is_written_twice_and_a_new_commit_once() {
    let (disk, mut journal) = with_groups(1);
    for (term, vote, index) in [(2, 0, 1), (2, 5, 1), (2, 5, 2), (3, 5, 2)] {
        let hard_state = Some(HardState { term, vote, commit: index });
        commit(&mut journal, vec![GroupWrite { hard_state, ..append(1, 2, "x") }]);
    }
    let found = now(inspect(&disk, Path::new("/j"))).expect("inspected");
    let file = now(found.read_file(&disk, &found.files[0])).expect("read");
    assert_eq!(Vec::from_iter(file.group_commits[2..].iter().map(|one| one.copies.len())), [1, 1, 0, 1]);
}

#[test]
fn the_pieces_of_a_large_write_keep_their_order_and_the_first_has_base_term_and_vote() {
    let hard_state = Some(HardState { term: 4, vote: 2, commit: 5 });
    let entries = Vec::from_iter((2..6).map(|index| entry(index, vec![1; 1_000])));
    let large = GroupWrite { generation: 3, hard_state, entries: entries.clone(), ..first_write(1) };
    let (small, huge) = (append(2, 2, ""), append(3, 2, vec![1; 3_000]));
    let parts = split(vec![large.clone(), small.clone(), small.clone(), huge.clone()], 2_600);

    let before_all = Some(HardState { term: 4, vote: 2, commit: 1 });
    let first = GroupWrite { hard_state: before_all, entries: entries[..2].into(), ..large.clone() };
    let second = GroupWrite { base: None, entries: entries[2..].into(), ..large };
    assert_eq!(parts, [vec![first], vec![second, small.clone()], vec![small], vec![huge]]);
    assert!(parts[..3].iter().all(|part| part.iter().map(encoded_len_max).sum::<u64>() <= 2_600));
}

#[test]
fn a_checkpoint_holds_every_removal_with_the_generation_that_was_here() {
    let (disk, mut journal) = with_groups(0);
    let generation = |group| if group < 100 { 1 } else { 2 };
    commit(&mut journal, (1..150).map(|group| removal(group, generation(group))).collect());
    commit(&mut journal, vec![GroupWrite { generation: 7, ..first_write(150) }, removal(150, 0)]);
    let disk = disk.restart();
    let (mut journal, _) = open(&disk);
    rest(&mut journal);
    assert!(journal.older.is_empty(), "only the checkpoint tells of them");
    let expected = (1..150).map(|group| (GroupId(group), generation(group))).chain([(GroupId(150), 7)]);
    assert_eq!(open(&disk.restart()).1.removed, BTreeMap::from_iter(expected));
}

#[test]
fn a_state_beyond_the_bound_gets_a_file_with_the_documented_header() {
    let (disk, mut journal) = with_groups(0);
    commit(&mut journal, vec![with_state(1, 1_024), with_state(2, 1_025)]);
    let file = PathBuf::from("/j/state-00000000000000000000");
    let (numbers, state) = ([0_u64, 2, 1_025].map(u64::to_le_bytes).concat(), [3; 1_025]);
    let expected = [&b"BALSASTA"[..], &numbers, blake3::hash(&state).as_bytes(), &state].concat();
    assert_eq!((disk.content(&file), files(&disk, "state-")), (Some(expected.into()), vec![file]));
}

#[test]
fn a_state_that_was_written_beforehand_is_durable_and_not_written_again() {
    let (disk, mut journal) = with_groups(1);
    let (writer, write) = (journal.state_writer(), with_state(2, 3_000));
    let state = write.base.as_ref().expect("it has one").state.clone();
    let [unused, used] = [(); 2].map(|()| now(writer.write(GroupId(2), &state)).expect("written"));
    commit(&mut journal, vec![GroupWrite { state: Some(used), ..write }]);
    now(writer.forget(unused));
    assert_eq!(files(&disk, "state-").len(), 1);

    // The next life must not give out the number of a file that nothing refers to.
    now(writer.write(GroupId(2), &state)).expect("written");
    let disk = disk.crash_with(&mut |_| Survival::Lost);
    assert_eq!(files(&disk, "state-").len(), 2);
    let (mut journal, recovered) = open(&disk);
    assert_eq!(recovered.groups[&GroupId(2)].base.state, state);
    commit(&mut journal, vec![with_state(3, 3_000)]);
    rest(&mut journal);
    assert_eq!(files(&disk, "state-").len(), 2, "those of the two bases");
}

#[test]
fn the_file_of_a_state_goes_in_the_life_that_replaced_or_removed_it() {
    let (disk, mut journal) = with_groups(1);
    commit(&mut journal, vec![with_state(2, 3_000), with_state(3, 3_000), with_state(4, 3_000)]);
    commit(&mut journal, vec![GroupWrite::of_base(GroupId(2), base(2)), removal(3, 1)]);
    recycle(&mut journal, 2..200);
    assert_eq!(files(&disk, "state-"), [Path::new("/j/state-00000000000000000002")]);
}

#[test]
fn under_a_steady_load_files_are_used_again_and_none_is_made() {
    let (disk, mut journal) = with_groups(1);
    recycle(&mut journal, 2..200);
    let (before, epoch) = (files(&disk, "journal-0"), journal.file.entry.epoch);
    recycle(&mut journal, 200..500);
    assert!(journal.file.entry.epoch > epoch + 3);
    assert_eq!(files(&disk, "journal-0"), before);
}

#[test]
fn no_file_is_prepared_in_the_room_that_a_waiting_write_may_need() {
    for (room, prepared) in [(96 << 10, true), ((96 << 10) - 1, false)] {
        let (disk, mut journal) = with_groups(0);
        disk.set_capacity(Some(disk.bytes_used() + room));
        rest(&mut journal);
        assert_eq!(journal.next.is_some(), prepared);
    }
}

#[test]
fn pressure_is_what_lies_behind_the_bases_also_after_a_restart() {
    let (disk, mut journal) = with_groups(4);
    let with_context = vec![Entry { context: vec![0; 44].into(), ..entry(2, vec![0; 100]) }];
    commit(&mut journal, vec![GroupWrite { entries: with_context, ..append(1, 2, "") }]);
    commit(&mut journal, vec![append(2, 2, vec![0; 5_000]), append(3, 2, vec![0; 900])]);
    commit(&mut journal, vec![append(2, 2, vec![0; 944]), removal(3, 1)]);
    let expected = Pressure { bytes: 1_200, groups: vec![(GroupId(2), 1_000), (GroupId(1), 200)] };
    assert_eq!([journal.pressure(), open(&disk.restart()).0.pressure()], [expected.clone(), expected]);
}

#[test]
fn a_group_is_asked_for_a_base_each_time_it_has_grown_by_the_bound_and_after_a_restart() {
    let (disk, mut journal) = with_groups(1);
    let asked = Some((vec![GroupId(1)], false));
    for (index, bytes, expected) in [(2, 8_191, &None), (2, 8_192, &asked), (3, 8_191, &None), (3, 8_192, &asked)] {
        commit(&mut journal, vec![append(1, index, vec![0; bytes - 56])]);
        assert_eq!(&journal.wanted_bases(), expected, "{bytes} bytes at {index}");
    }
    assert_eq!(open(&disk.restart()).0.wanted_bases(), asked);
}

#[test]
fn appends_wait_only_beyond_the_cap_and_go_on_once_the_group_is_removed() {
    let (_, mut journal) = with_groups(2);
    commit(&mut journal, vec![append(1, 2, vec![0; (32 << 10) - 56])]);
    assert_eq!(journal.wanted_bases(), Some((vec![GroupId(1)], false)));
    commit(&mut journal, vec![append(1, 3, "")]);
    assert_eq!(journal.wanted_bases(), Some((vec![], true)));

    // A report of quiet groups must not let appends go on.
    commit(&mut journal, vec![append(2, 2, vec![0; 3_000])]);
    assert_eq!([journal.quiet_bases(true), journal.quiet_bases(true)], [None, Some((vec![GroupId(2)], true))]);
    commit(&mut journal, vec![removal(1, 1)]);
    assert_eq!(journal.wanted_bases(), Some((vec![], false)));
}

/// Submits an entry of 5,000 bytes for each number by the first of two handles. Returns what each handle was told.
async fn reported(journal: Journal, numbers: std::ops::Range<u64>) -> Vec<Vec<String>> {
    let ends = spawn(journal, 2, 8 << 10, Arc::default(), silent_logger());
    let (handles, reports): (Vec<_>, Vec<_>) = ends.into_iter().unzip();
    numbers.for_each(|number| handles[0].submit(number, vec![append(1, number, vec![1; 5_000])]));
    drop(handles);
    let mut all = Vec::new();
    for mut reports in reports {
        let mut lines = Vec::new();
        while let Some(report) = reports.recv().await {
            lines.push(match report {
                JournalReport::Synced { through } => format!("synced {through}"),
                JournalReport::SyncedAhead { groups } => format!("ahead {groups:?}"),
                JournalReport::WantBases { groups, over_cap } => format!("base of {}, {over_cap}", groups[0]),
                JournalReport::Failed(error) => error.to_string(),
            });
        }
        all.push(lines);
    }
    all
}

#[tokio::test]
async fn the_task_takes_a_bounded_part_of_its_queue_asks_all_for_bases_and_leaves_a_mark() {
    let (disk, journal) = with_groups(1);
    let expected = [vec!["synced 2", "synced 3", "base of 1, false", "synced 4"], vec!["base of 1, false"]];
    assert_eq!(reported(journal, 2..5).await, expected);
    let found = inspect(&disk, Path::new("/j")).await.expect("inspected");
    let end = found.read_file(&disk, &found.files[0]).await.expect("read").end;
    assert_eq!(found.marked.map(|marked| marked.position), Some(end));
}

#[tokio::test]
async fn a_failed_sync_is_reported_to_all_and_nothing_as_synced() {
    let (disk, journal) = with_groups(1);
    fail(&disk, OperationKind::Sync, "journal-0", 0);
    assert_eq!(reported(journal, 2..5).await, [["cannot write and sync /j/journal-000001"]; 2]);
}

/// Otherwise the slower of two writers would leave an identity that does not name the file in use.
#[tokio::test]
async fn a_roll_waits_for_the_identity_that_is_being_replaced() {
    let (disk, mut journal) = with_groups(0);
    disk.set_delay(OperationKind::Rename, Duration::from_millis(1));
    journal.write_group_commit(vec![first_write(1)]).await.expect("written");
    for index in 2..7 {
        journal.write_group_commit(vec![append(1, index, vec![1; 7_000])]).await.expect("written");
    }
    assert_eq!(journal.file.entry.slot, 2, "it goes on in the file that was being named");
    while journal.idle().await.expect("idle") != IdleProgress::Done {}
    disk.set_delay(OperationKind::Rename, Duration::ZERO);
    assert_eq!(open(&disk.crash(0)).1.groups[&GroupId(1)].entries.len(), 5);
}

#[tokio::test]
async fn a_failure_beside_the_group_commits_stops_the_journal_as_well() {
    let (disk, mut journal) = with_groups(0);
    disk.set_delay(OperationKind::Create, Duration::from_millis(1));
    fail(&disk, OperationKind::Sync, "journal-000002", 0);
    let failed = journal.idle().await;
    assert!(matches!(failed, Err(JournalError::Io { .. })), "{failed:?}");
    let after = journal.write_group_commit(vec![first_write(1)]).await;
    assert!(matches!(after, Err(JournalError::Stopped { .. })), "{after:?}");
}
