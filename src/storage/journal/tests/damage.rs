//! Files that are whole by themselves but not this journal's, states in files of their own, and looks that change nothing.

use super::*;
use crate::journal::{dir_of, newest_dir, Corruption};
use std::path::Path;

pub(super) fn damage_in(disk: &SimDisk) -> Corruption {
    match now(Journal::open(Arc::new(disk.clone()), PathBuf::from("/j"), SMALL)).err() {
        Some(JournalError::Corrupt(damage)) => damage,
        other => panic!("it is damaged: {other:?}"),
    }
}

pub(super) fn files(disk: &SimDisk, part: &str) -> Vec<PathBuf> {
    disk.files().into_iter().filter(|path| path.to_string_lossy().contains(part)).collect()
}

fn large_base(group: u64, index: u64, byte: u8) -> GroupWrite {
    GroupWrite::of_base(GroupId(group), Base { state: vec![byte; 3_000].into(), ..base(index) })
}

/// Groups 1 and 2 with states in files, which are all of this byte.
fn with_states(byte: u8) -> SimDisk {
    let (disk, mut journal) = with_groups(0);
    commit(&mut journal, vec![large_base(1, 1, byte), large_base(2, 1, byte)]);
    rest(&mut journal);
    disk.restart()
}

#[test]
fn a_state_that_is_gone_rotten_or_another_is_damage_of_its_group_and_a_look_passes_over_it() {
    let spoilers: [fn(&SimDisk, &Path) -> bool; 4] = [
        SimDisk::lose_file,
        |disk, file| disk.flip(file, 16, 1),
        |disk, file| disk.flip(file, 2_000, 1),
        |disk, file| disk.restore_file_from(&with_states(9), file),
    ];
    for spoil in spoilers {
        let disk = with_states(3);
        let file = files(&disk, "state-").remove(1);
        assert!(spoil(&disk, &file));
        let operations = disk.operations();
        let damage = damage_in(&disk);
        assert_eq!((&damage.file, &damage.groups), (&file, &[GroupId(2)].into()));

        let mut noted = Vec::new();
        let looked = now(Journal::look(&disk, Path::new("/j"), &mut noted)).expect("the rest is there");
        assert_eq!(Vec::from_iter(looked.groups.values().map(|group| group.base.state.len())), [3_000, 0]);
        assert!(matches!(&noted[..], [JournalError::Corrupt(noted)] if *noted == damage), "{noted:?}");
        assert_eq!(disk.operations(), operations, "nothing is changed");
    }
}

#[test]
fn a_state_that_the_disk_fails_to_read_is_no_damage() {
    let disk = with_states(3);
    fail(&disk, OperationKind::Read, "state-", 0);
    let failed = now(Journal::look(&disk, Path::new("/j"), &mut Vec::new())).expect_err("it can't be read");
    assert!(!failed.is_corruption() && !failed.is_no_room(), "{failed}");
}

#[test]
fn the_files_of_states_go_once_no_base_needs_them() {
    let disk = with_states(3);
    let (mut journal, _) = open(&disk);
    now(journal.state_writer().write(GroupId(2), &"never used".into())).expect("written");
    let gone = GroupWrite { group: GroupId(2), removed: true, ..GroupWrite::default() };
    commit(&mut journal, vec![large_base(1, 2, 4), gone, first_write(3)]);
    let disk = disk.restart();
    let (mut journal, _) = open(&disk);
    for index in 2..100 {
        commit(&mut journal, vec![append(3, index, vec![7; 4_000]), GroupWrite::of_base(GroupId(3), base(index))]);
        rest(&mut journal);
    }
    assert_eq!(files(&disk, "state-").len(), 1);
    assert_eq!(open(&disk.restart()).1.groups[&GroupId(1)].base.state, vec![4; 3_000]);
}

#[test]
fn files_of_another_nodes_journal_are_damage_and_that_journal_is_not_founded_over() {
    let (foreign, dir) = (SimDisk::new(), PathBuf::from("/j"));
    let other = JournalIdentity { incarnation: Incarnation([8; 16]), ..owner() };
    drop(now(Journal::create(Arc::new(foreign.clone()), dir.clone(), SMALL, other)).expect("created"));
    for name in ["journal-000001", "marks"] {
        let (disk, file) = (with_groups(0).0.restart(), dir.join(name));
        assert!(disk.restore_file_from(&foreign, &file));
        assert_eq!(damage_in(&disk).file, file);
    }
    let founded = now(Journal::create(Arc::new(foreign), dir, SMALL, owner())).err();
    assert!(matches!(founded, Some(JournalError::Exists { .. })), "{founded:?}");
}

#[test]
fn the_newest_journal_is_that_of_the_highest_life_whatever_else_lies_there() {
    let names = ["journal", "journal-10", "journal-9", "journal-011", "journal-12.old", "groups"];
    let names = names.map(|name| Path::new("/d").join(name));
    assert_eq!([1, 10].map(|life| dir_of(Path::new("/d"), life)), names[..2]);
    assert_eq!([&names[..], &names[..1], &names[3..]].map(newest_dir), [Some(&names[1]), Some(&names[0]), None]);
}
