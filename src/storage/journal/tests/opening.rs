//! What opening cuts, what it calls damage, and what it clears away.

use super::damage::{damage_in, files};
use super::*;
use crate::disk::{Lane, OpenMode};
use crate::journal::format::{Boundary, FrameDraft, FrameKind, GroupCommitBuilder, GroupCommitPlace, Salt};
use crate::journal::inspect::FileStatus;
use crate::journal::{Corruption, Cut};
use std::path::Path;

/// Where the last two group commits of [`written`] begin, and where they end.
const THIRD: u64 = 5_120;
const FOURTH: u64 = 5_632;
const END: u64 = 6_144;
/// From a group commit to its first frame, and to that frame's payload.
const FRAME: u64 = 64;
const PAYLOAD: u64 = 120;

fn path(name: &str) -> PathBuf {
    Path::new("/j").join(name)
}

fn first_file() -> PathBuf {
    path("journal-000001")
}

/// Entries 2 and 3 of one group in a group commit each, of which no mark tells.
fn written() -> (SimDisk, Journal) {
    let (disk, mut journal) = with_groups(1);
    commit(&mut journal, vec![append(1, 2, "two")]);
    commit(&mut journal, vec![append(1, 3, "three")]);
    (disk, journal)
}

fn status(disk: &SimDisk) -> FileStatus {
    let found = now(inspect(disk, Path::new("/j"))).expect("inspected");
    now(found.read_file(disk, &first_file())).expect("read").status
}

fn touch(disk: &SimDisk, name: &str) {
    now(disk.open(&path(name), OpenMode::CreateNew, Lane::Bulk)).expect("created");
}

#[test]
fn a_torn_end_is_cut_and_named_by_its_header_or_by_a_frame() {
    for (flipped, reason) in [
        (FOURTH + PAYLOAD, "the frame's payload fails its checksum at position 5696"),
        (FOURTH + FRAME + 20, "there is no valid frame header at position 5696"),
        (FOURTH + 20, "there is no valid WAL batch header at position 5632"),
    ] {
        let disk = written().0.restart();
        assert!(disk.flip(&first_file(), flipped, 1));
        assert_eq!(status(&disk), FileStatus::Torn { sequence: 4, reason: reason.into() });
        let looked = now(Journal::look(&disk, Path::new("/j"), &mut Vec::new())).expect("no damage");
        let (_, recovered) = open(&disk);
        let cut = Cut { file: first_file(), position: FOURTH, sequence: 4, reason: reason.into() };
        assert_eq!(cut.to_string(), format!("4, at position 5632 of /j/journal-000001: {reason}"));
        assert_eq!((&recovered.cut, &looked.cut), (&Some(cut.clone()), &Some(cut)));
        assert_eq!(recovered.groups[&GroupId(1)].entries, [entry(2, "two")]);
        assert_eq!((recovered.group_commits, recovered.bytes_read), (3, 96 << 10));
    }
}

#[test]
fn a_group_commit_is_rotten_and_not_torn_once_the_next_one_or_a_mark_says_that_it_was_synced() {
    for (rotten, is_marked, synced, proof) in [
        (THIRD, false, FOURTH, "a later WAL batch records it as synced through position 5632"),
        (FOURTH, true, END, "it was recorded as synced through position 6144"),
    ] {
        let (disk, mut journal) = written();
        if is_marked {
            now(journal.idle_step()).expect("marked");
        }
        assert_eq!(status(&disk), FileStatus::Whole);
        assert!(disk.flip(&first_file(), rotten + PAYLOAD, 1));
        let (position, what) = (rotten + FRAME, "the frame's payload fails its checksum");
        let text = format!("/j/journal-000001 is damaged at position {position}: {what}; {proof}; groups affected: 1");
        assert_eq!(damage_in(&disk).to_string(), text);
        let (reason, synced) = (format!("{what} at position {position}"), Boundary { epoch: 1, position: synced });
        assert_eq!(status(&disk), FileStatus::Damaged { reason, synced });
    }
}

#[test]
fn the_identity_proves_what_was_synced_when_it_was_written() {
    let (disk, _) = with_groups(1);
    assert!(disk.zero_block(&first_file(), THIRD - 512, 512));
    let damage = damage_in(&disk);
    let what = "there is no valid WAL batch header; it was recorded as synced through position 5120";
    assert_eq!(damage.to_string(), format!("/j/journal-000001 is damaged at position 4608: {what}"));
    assert!(matches!(status(&disk), FileStatus::Damaged { synced: Boundary { epoch: 1, position: THIRD }, .. }));
}

#[test]
fn marks_take_turns_so_that_rot_in_one_leaves_the_one_before() {
    let (mut disk, mut journal) = with_groups(1);
    let mut boundaries = Vec::new();
    for index in 2..5 {
        if index == 4 {
            disk = disk.restart();
            journal = open(&disk).0;
        }
        commit(&mut journal, vec![append(1, index, "x")]);
        now(journal.idle_step()).expect("marked");
        boundaries.push(Some(journal.boundary));
    }
    let marked = |places: &[u64]| {
        let disk = disk.fork();
        places.iter().for_each(|place| assert!(disk.flip(&path("marks"), place + 20, 1)));
        now(inspect(&disk, Path::new("/j"))).expect("inspected").marked
    };
    assert_eq!([marked(&[]), marked(&[0]), marked(&[4_096])], [boundaries[2], boundaries[2], boundaries[1]]);
    assert!(disk.flip(&path("marks"), 20, 1) && disk.flip(&path("marks"), 4_116, 1));
    assert_eq!(
        damage_in(&disk).to_string(),
        "/j/marks is damaged at position 0: neither copy of the sync marker is intact"
    );
}

#[test]
fn the_newer_copy_of_the_identity_counts_and_one_must_be_whole() {
    let (disk, mut journal) = with_groups(0);
    let founded = disk.fork();
    commit(&mut journal, vec![first_write(1)]);
    for name in ["identity-1", "identity-2"] {
        let stale = disk.fork();
        assert!(stale.restore_file_from(&founded, &path(name)));
        let read = now(inspect(&stale, Path::new("/j"))).expect("inspected").identity.expect("one is whole");
        assert_eq!((read.generation, read.files.len()), (2, 2), "{name}");
    }
    assert!(disk.flip(&path("identity-1"), 20, 1) && disk.flip(&path("identity-2"), 20, 1));
    assert_eq!(damage_in(&disk).reason, "no copy of the identity is intact");
}

#[test]
fn an_identity_that_is_older_than_the_marks_is_damage() {
    let old = written().0.restart();
    let later = old.fork();
    let (mut journal, _) = open(&later);
    rest(&mut journal);
    assert!(old.restore_file_from(&later, &path("marks")));
    let damage = damage_in(&old);
    let reason = "the WAL's identity, generation 2, does not list epoch 3, which was used";
    assert_eq!((damage.file, &*damage.reason), (path("identity-1"), reason));
}

#[test]
fn a_file_that_was_cut_short_is_damage_though_its_group_commits_are_whole() {
    let (disk, _) = written();
    let file = now(disk.open(&first_file(), OpenMode::Existing, Lane::Bulk)).expect("it is there");
    now(file.set_len(32_767)).expect("cut");
    assert_eq!(damage_in(&disk).reason, "the file is 32767 bytes; the WAL's identity file expects 32768");
}

#[test]
fn what_the_disk_fails_to_read_is_no_damage_but_a_journal_that_is_gone_is() {
    let opened = |disk: &SimDisk| now(Journal::open(Arc::new(disk.clone()), "/j".into(), SMALL)).err().expect("fails");
    for (name, skip) in [("identity-1", 0), ("identity-2", 2), ("marks", 0), ("marks", 1), ("journal-0", 0)] {
        let disk = written().0.restart();
        fail(&disk, OperationKind::Read, name, skip);
        let error = opened(&disk);
        assert!(matches!(error, JournalError::Io { .. }) && !error.is_corruption(), "{name}: {error}");
    }
    assert!(opened(&SimDisk::new()).is_corruption());
}

#[test]
fn frames_that_are_whole_but_make_no_sense_are_damage_of_their_group() {
    let entry = |index| FrameDraft { index, term: 1, ..FrameDraft::bare(FrameKind::Entry, GroupId(1)) };
    for (draft, reason) in [
        (entry(5), "entry 4 of group 1 is missing before entry 5"),
        (entry(1), "the entry is at or below its group's base snapshot"),
        (FrameDraft { detail: 9, ..entry(4) }, "the frame's entry cannot be decoded"),
        (FrameDraft::bare(FrameKind::Base, GroupId(1)), "the frame's base snapshot cannot be decoded"),
    ] {
        let (disk, journal) = written();
        let (salt, boundary) = (Salt::new(owner().incarnation, 1), journal.boundary);
        let place = GroupCommitPlace { salt, epoch: 1, position: END, sequence: 5, boundary };
        let mut builder = GroupCommitBuilder::new(place, Default::default());
        builder.push(&draft);
        now(journal.file.handle.write_and_sync(END, builder.finish().0)).expect("written");
        let Corruption { reason: found, groups, .. } = damage_in(&disk);
        assert_eq!((&*found, groups), (reason, [GroupId(1)].into()));
    }
}

/// The copy that is lost may have named them.
#[test]
fn a_start_that_fails_removes_unnamed_files_only_if_both_copies_of_the_identity_agree() {
    for agree in [true, false] {
        let disk = written().0.restart();
        touch(&disk, "journal-000009");
        assert!(agree || disk.lose_file(&path("identity-2")));
        fail(&disk, OperationKind::Create, "journal-0", 0);
        assert!(now(Journal::open(Arc::new(disk.clone()), "/j".into(), SMALL)).is_err());
        assert_eq!(files(&disk, "journal-0").len(), if agree { 2 } else { 3 });
    }
}

#[test]
fn a_node_that_crashes_over_and_over_piles_up_no_files() {
    let (mut disk, mut journal) = with_groups(1);
    commit(&mut journal, (2..22).map(|index| append(1, index, vec![1; 900])).collect());
    let mut most = 0;
    for index in 22..34 {
        disk = disk.restart();
        journal = open(&disk).0;
        most = most.max(journal.older.len());
        commit(&mut journal, vec![append(1, index, "x")]);
    }
    assert_eq!(most, SMALL.files_max);
    rest(&mut journal);
    assert!(files(&disk, "journal-0").len() <= 3, "{:?}", disk.files());
    assert_eq!(open(&disk.restart()).1.groups[&GroupId(1)].entries.len(), 32);
}

#[test]
fn a_founding_spares_what_is_not_the_journals_and_a_journal_that_only_tells_of_removals() {
    let disk = SimDisk::new();
    now(disk.create_dir_all(Path::new("/j"))).expect("created");
    ["journal-000007", "marks", "notes"].into_iter().for_each(|name| touch(&disk, name));
    now(disk.create_dir_all(&path("lost+found"))).expect("created");
    let exists = || now(Journal::exists(&disk, Path::new("/j"))).expect("the disk reads");
    assert!(!exists());
    let mut journal = create(&disk);
    assert_eq!(disk.files(), ["identity-1", "identity-2", "journal-000001", "marks", "notes"].map(path));

    commit(&mut journal, vec![removal(1, 1)]);
    let again = now(Journal::create(Arc::new(disk.clone()), "/j".into(), SMALL, owner())).err();
    assert!(matches!(again, Some(JournalError::Exists { .. })), "{again:?}");
    assert!(disk.lose_file(&path("identity-1")) && exists());
}

#[test]
fn one_file_that_was_used_is_enough_to_keep_a_journal_from_being_founded_over() {
    for lost in ["journal-000001", "journal-000002"] {
        let (disk, _) = with_groups(1);
        assert!(["identity-1", "identity-2", lost].iter().all(|name| disk.lose_file(&path(name))));
        let again = now(Journal::create(Arc::new(disk), "/j".into(), SMALL, owner())).err();
        assert!(matches!(again, Some(JournalError::Exists { .. })), "{lost}: {again:?}");
    }
}

#[test]
fn a_copy_of_the_identity_of_any_other_length_or_with_any_flipped_bit_is_passed_over() {
    let (disk, journal) = with_groups(1);
    let read = |disk: &SimDisk| now(inspect(disk, Path::new("/j"))).expect("inspected").identity;
    for len in [10, 111, 113, 200_000] {
        let disk = disk.fork();
        let copy = now(disk.open(&path("identity-2"), OpenMode::Existing, Lane::Bulk)).expect("it is there");
        now(copy.set_len(len)).expect("there is room");
        assert_eq!(read(&disk).as_ref(), Some(&journal.identity), "{len} bytes");
    }
    for position in 0..112 {
        let disk = disk.fork();
        assert!(disk.flip(&path("identity-2"), position, 4));
        assert_eq!(read(&disk).as_ref(), Some(&journal.identity), "at {position}");
    }
}

#[test]
fn a_vote_that_nothing_proves_to_be_synced_is_written_again_with_its_copy() {
    let (disk, mut journal) = written();
    let hard_state = HardState { term: 3, vote: 2, commit: 1 };
    commit(&mut journal, vec![GroupWrite { group: GroupId(1), hard_state: Some(hard_state), ..GroupWrite::default() }]);
    let disk = disk.restart();
    drop(open(&disk));
    let found = now(inspect(&disk, Path::new("/j"))).expect("inspected");
    let repeated = now(found.read_file(&disk, &path("journal-000003"))).expect("read").group_commits.remove(0);
    let kinds = Vec::from_iter(repeated.frames.iter().chain(&repeated.copies).map(|frame| frame.header.kind));
    assert_eq!((repeated.header.sequence, kinds), (5, vec![FrameKind::HardState, FrameKind::HardStateCopy]));
    assert_eq!(open(&disk.restart()).1.groups[&GroupId(1)].hard_state, hard_state);
}

#[test]
fn a_mark_in_an_older_file_proves_nothing_of_the_newest_one() {
    let (disk, mut journal) = written();
    now(journal.idle_step()).expect("marked");
    let disk = disk.restart();
    let (mut journal, _) = open(&disk);
    let identity = now(inspect(&disk, Path::new("/j"))).expect("inspected").identity.expect("it is whole");
    assert_eq!((identity.generation, identity.boundary), (3, Boundary { epoch: 1, position: END }));
    fail(&disk, OperationKind::Sync, "journal-000003", 0);
    assert!(now(journal.write_group_commit(vec![append(1, 4, "in the page cache only")])).is_err());
    let disk = disk.restart();
    assert_eq!(open(&disk).1.groups[&GroupId(1)].entries.len(), 3);
    assert_eq!(open(&disk.crash_with(&mut |_| Survival::Lost)).1.groups[&GroupId(1)].entries.len(), 3);
}
