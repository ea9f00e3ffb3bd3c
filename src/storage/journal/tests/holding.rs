//! What a journal holds of its groups, when that is too much, and how a checkpoint restates it.

use super::*;
use crate::journal::format::{Boundary, FrameKind, GroupCommitBuilder, GroupCommitPlace, Salt};
use crate::journal::restating::{Allowance, Checkpoint, Progress};
use crate::journal::scan::{read_group_commit, JournalFrame};
use crate::journal::split::split;
use crate::journal::states::StateFiles;
use crate::journal::RecoveredGroup;

fn with_state(group: u64, index: u64, len: usize) -> GroupWrite {
    GroupWrite::of_base(GroupId(group), Base { state: vec![3; len].into(), ..base(index) })
}

/// The group's only entry, which takes so many bytes with its frame.
fn holding(group: u64, bytes: usize) -> GroupWrite {
    append(group, 2, vec![0; bytes - 56])
}

#[test]
fn a_base_keeps_the_entries_behind_it_unless_it_contradicts_the_one_that_it_covers() {
    let entries = Vec::from_iter([(2, 1), (3, 2), (4, 3)].map(|(index, term)| Entry { term, ..entry(index, "x") }));
    for (index, term, kept) in [(1, 1, 3), (2, 1, 2), (3, 2, 1), (4, 3, 0), (2, 2, 0), (3, 3, 0), (5, 3, 0)] {
        let (disk, mut journal) = with_groups(0);
        commit(&mut journal, vec![GroupWrite { entries: entries.clone(), ..first_write(1) }]);
        commit(&mut journal, vec![GroupWrite::of_base(GroupId(1), Base { term: Term(term), ..base(index) })]);
        assert_eq!(journal.pressure().bytes, 57 * kept as u64, "{index} of term {term}");
        assert_eq!(open(&disk.restart()).1.groups[&GroupId(1)].entries, entries[3 - kept..], "{index} of term {term}");
    }
}

#[test]
fn a_removal_does_not_bring_a_group_back_whatever_else_it_carries() {
    let (_, mut journal) = with_groups(1);
    commit(&mut journal, vec![removal(1, 1)]);
    let refused = now(journal.write_group_commit(vec![GroupWrite { generation: 2, removed: true, ..first_write(1) }]));
    assert!(matches!(refused, Err(JournalError::Refused { group: GroupId(1), .. })), "{refused:?}");
}

/// The size of the next file follows from it.
#[test]
fn the_size_of_a_checkpoint_follows_states_entries_and_removals() {
    let (disk, mut journal) = with_groups(0);
    for (write, bytes) in [
        (with_state(1, 1, 100), 388),
        (with_state(1, 2, 500), 788),
        (with_state(2, 1, 3_000), 788 + 288),
        (holding(2, 1_000), 788 + 1_288),
        (removal(1, 1), 12 + 1_288),
    ] {
        commit(&mut journal, vec![write]);
        assert_eq!([&journal, &open(&disk.fork()).0].map(|journal| journal.groups.restated_bytes()), [bytes; 2]);
    }
}

/// Of a cap of 32,768 bytes: from 24,576 on, for what brings it down to 22,528, if that is 1,024 at least.
#[test]
fn the_largest_groups_are_asked_beyond_three_quarters_of_the_cap_and_others_only_if_those_are_not_enough() {
    let (_, mut journal) = with_groups(4);
    let mut asked = |sizes: &[(u64, usize)]| {
        commit(&mut journal, sizes.iter().map(|(group, bytes)| holding(*group, *bytes)).collect());
        journal.wanted_bases()
    };
    assert_eq!(asked(&[(1, 6_144), (2, 6_144), (3, 6_144), (4, 6_144)]), None);
    assert_eq!(asked(&[(2, 6_145)]), Some((vec![GroupId(2)], false)));
    assert_eq!(asked(&[(1, 7_800), (3, 7_800), (4, 7_951)]), None);
    assert_eq!(asked(&[(4, 7_952)]), Some((vec![GroupId(4)], false)));
}

#[test]
fn a_group_is_asked_once_however_often_it_was_written_to_and_not_if_its_base_has_moved_since() {
    let (_, mut journal) = with_groups(2);
    commit(&mut journal, vec![holding(1, 9_000), append(1, 3, ""), holding(2, 9_000), with_state(2, 2, 0)]);
    assert_eq!(journal.wanted_bases(), Some((vec![GroupId(1)], false)));
}

#[test]
fn quiet_groups_are_worth_a_look_beyond_a_sixteenth_of_the_cap() {
    let (mut journal, _) = open(&with_groups(1).0.restart());
    assert_eq!(journal.wanted_bases(), None, "a start has nothing to say");
    for (bytes, is_much) in [(2_048, false), (2_049, true)] {
        commit(&mut journal, vec![holding(1, bytes)]);
        assert_eq!(journal.has_large_backlog(), is_much);
    }
}

/// A write takes 168 bytes beside its entries.
#[test]
fn group_commits_are_filled_to_the_byte() {
    let write = |count: u64| {
        let entries = (2..2 + count).map(|index| entry(index, vec![0; 44])).collect();
        GroupWrite { entries, ..GroupWrite::default() }
    };
    let shape = |counts: &[u64], bytes_max| {
        let parts = split(counts.iter().copied().map(write).collect(), bytes_max);
        Vec::from_iter(parts.iter().map(|part| Vec::from_iter(part.iter().map(|write| write.entries.len()))))
    };
    assert!(shape(&[], 536).is_empty());
    assert_eq!(shape(&[1, 1, 1], 536), [vec![1, 1], vec![1]]);
    assert_eq!(shape(&[1, 1, 1], 535), [[1]; 3]);
    assert_eq!(shape(&[6], 468), [[3]; 2]);
    assert_eq!(shape(&[6], 467), [[2]; 3]);
}

/// The frames of each portion of a checkpoint in the file of epoch 3, until it is complete or one is empty.
fn portions(journal: &Journal, states: &mut StateFiles, budget: u64, span_max: u64) -> Vec<Vec<JournalFrame>> {
    let (salt, boundary) = (Salt::new(owner().incarnation, 3), Boundary::default());
    let (mut checkpoint, mut all) = (Checkpoint::new(Progress::Running), Vec::new());
    while checkpoint.progress == Progress::Running && !all.last().is_some_and(Vec::is_empty) {
        let place = GroupCommitPlace { salt, epoch: 3, position: 0, sequence: 1, boundary };
        let mut builder = GroupCommitBuilder::new(place, Default::default());
        checkpoint.restate(&journal.groups, states, 3, &mut builder, Allowance { budget, span_max });
        let read = read_group_commit(salt, 3, &builder.finish().0.concat().into(), 0, None, None).expect("whole");
        all.push([read.frames, read.copies].concat());
    }
    all
}

/// A base with its hard state and the copy takes 240 bytes, an entry 100, the tombstone 64 and the end 56.
#[test]
fn a_portion_takes_what_its_budget_allows_and_one_frame_at_least_if_the_file_has_room() {
    let (_, mut journal) = with_groups(2);
    commit(&mut journal, vec![holding(1, 100), append(1, 3, vec![0; 44]), removal(3, 1)]);
    let letter = |frame: &JournalFrame| match frame.header.kind {
        FrameKind::RestatedBase => 'B',
        FrameKind::RestatedHardState => 'H',
        FrameKind::HardStateCopy => 'h',
        FrameKind::RestatedEntry => 'E',
        FrameKind::RestatedTombstones => 'T',
        FrameKind::CheckpointComplete => '.',
        live => panic!("{live:?} in a checkpoint"),
    };
    for (budget, span_max, expected) in [
        (9_999, 9_999, "BHEEBHT.hh"),
        (1, 9_999, "BHh E E BHh T ."),
        (340, 9_999, "BHEh EBHh T."),
        (339, 9_999, "BHh EE BHTh ."),
        (9_999, 1_776, "BHh EEBHh T."),
        (9_999, 1_775, ""),
    ] {
        let all = portions(&journal, &mut StateFiles::default(), budget, span_max);
        let words = Vec::from_iter(all.iter().map(|frames| String::from_iter(frames.iter().map(letter))));
        assert_eq!(words.join(" "), expected, "{budget} {span_max}");
    }
}

/// Older programs read only the shorter form.
#[test]
fn tombstones_name_generations_only_if_one_is_not_the_first() {
    let short = [5_u64, 6].map(u64::to_le_bytes).concat();
    let long = [&short[..8], &[1, 0, 0, 0], &short[8..], &[2, 0, 0, 0]].concat();
    for (generation, detail, payload) in [(1, 0, short), (2, 1, long)] {
        let (disk, mut journal) = with_groups(0);
        commit(&mut journal, vec![removal(5, 1), removal(6, generation)]);
        let frame = portions(&journal, &mut StateFiles::default(), 9_999, 9_999).remove(0).remove(0);
        assert_eq!((frame.header.detail, frame.payload), (detail, payload.into()));
        let disk = disk.restart();
        rest(&mut open(&disk).0);
        assert_eq!(open(&disk.restart()).1.removed, [(GroupId(5), 1), (GroupId(6), generation)].into());
    }
}

#[test]
fn the_file_of_a_state_stays_as_long_as_a_file_that_restates_it() {
    let ((_, mut journal), mut states) = (with_groups(0), StateFiles::default());
    commit(&mut journal, vec![with_state(1, 1, 3_000)]);
    portions(&journal, &mut states, 9_999, 9_999);
    states.supersede(0);
    assert_eq!([3, 4].map(|first_epoch| states.take_unneeded(first_epoch)), [vec![], vec![0]]);
}

#[test]
fn all_that_an_unproven_group_commit_says_is_written_again_and_restated() {
    let (disk, mut journal) = with_groups(2);
    let (hard_state, entries) = (HardState { term: 4, vote: 9, commit: 7 }, vec![entry(8, "eight")]);
    let write =
        GroupWrite { generation: 5, hard_state: Some(hard_state), entries: entries.clone(), ..with_state(3, 7, 10) };
    let group = RecoveredGroup { generation: 5, base: *write.base.clone().expect("it has one"), hard_state, entries };
    commit(&mut journal, vec![write, removal(2, 1)]);
    let disk = disk.restart();
    let (mut journal, _) = open(&disk);
    let repeated = disk.fork();
    rest(&mut journal);
    for disk in [repeated, disk] {
        let (_, recovered) = open(&disk.crash_with(&mut |_| Survival::Lost));
        assert_eq!((&recovered.groups[&GroupId(3)], recovered.removed), (&group, [(GroupId(2), 1)].into()));
    }
}

#[test]
fn a_base_says_whether_it_voids_the_entries_and_the_first_one_does() {
    let (disk, mut journal) = with_groups(0);
    commit(&mut journal, vec![first_write(1), append(1, 2, "x"), with_state(1, 2, 0), with_state(1, 5, 0)]);
    let found = now(inspect(&disk, &PathBuf::from("/j"))).expect("inspected");
    let written = now(found.read_file(&disk, &found.files[0])).expect("read").group_commits.remove(1);
    assert_eq!(Vec::from_iter(written.frames.iter().map(|frame| frame.header.detail)), [2, 0, 0, 2]);
}

/// Otherwise a group that is written to faster than it is restated would never be done.
#[test]
fn entries_that_come_after_their_base_was_restated_are_not_restated() {
    let (disk, mut journal) = with_groups(1);
    commit(&mut journal, (2..12).map(|index| append(1, index, vec![1; 700])).collect());
    rest(&mut journal);
    let disk = disk.restart();
    let (mut journal, _) = open(&disk);
    commit(&mut journal, vec![append(1, 12, "before")]);
    commit(&mut journal, vec![append(1, 13, "after")]);
    rest(&mut journal);
    let found = now(inspect(&disk, &PathBuf::from("/j"))).expect("inspected");
    let file = now(found.read_file(&disk, &journal.file.entry.path(&journal.dir))).expect("read");
    let frames = file.group_commits.iter().flat_map(|one| &one.frames).map(|frame| frame.header);
    let restated = frames.filter(|frame| frame.kind == FrameKind::RestatedEntry).map(|frame| frame.index);
    assert_eq!(Vec::from_iter(restated), Vec::from_iter(2..13));
}
