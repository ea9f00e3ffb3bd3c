//! What one replica leaves for the next.

use super::*;

#[test]
fn what_a_removal_left_that_was_cut_short_goes_as_well() {
    let (disk, mut segments) = new_log(options());
    grow_to(&mut segments, 4);
    flush(&mut segments, false).expect("there is room");
    now(disk.remove(&segments.segments[1].path)).expect("removed");
    drop(segments);
    let (left, later) = ([PathBuf::from(DIR)], Path::new("/later"));
    let adopted = now(Segments::adopt(Arc::new(disk.clone()), &left, later, options()));
    assert!(adopted.expect("the disk works").is_none());
    assert!(now(disk.list(Path::new(DIR))).is_err() && now(disk.list(later)).is_err());
}

#[test]
fn what_one_replica_left_another_takes_over_without_reading_all_of_it() {
    let (disk, mut segments) = new_log(options());
    let index = grow_to(&mut segments, 4);
    assert!(!segments.is_written());
    segments.append(one_record(index + 1, index - 1));
    flush(&mut segments, false).expect("there is room");
    assert!(segments.is_written() && segments.rest());
    drop(segments);
    let (left, later) = ([PathBuf::from(DIR)], Path::new("/later"));
    let adopted = now(Segments::adopt(Arc::new(disk.clone()), &left, later, options()));
    let (base, segments) = adopted.expect("the disk works").expect("it is of use");
    let through = (base.index, segments.first_index(), segments.last_index());
    assert_eq!(through, (LogIndex(index), LogIndex(2), LogIndex(index)), "the rest is learnt");
    assert_eq!(segments.open_report().rebuilt, Vec::<PathBuf>::new(), "the indexes came, too");
    assert!(now(disk.list(Path::new(DIR))).is_err());
    drop(segments);
    let crashed = now(Segments::open(Arc::new(disk.crash(0)), later.into(), options(), &base)).expect("it is durable");
    assert_eq!((crashed.first_index(), crashed.open_report().damaged.len()), (LogIndex(2), 0));
}

/// A log of five segments on a disk of its own, and its files.
fn left_behind() -> (SimDisk, Vec<PathBuf>) {
    let (disk, mut segments) = new_log(options());
    grow_to(&mut segments, 5);
    flush(&mut segments, true).expect("there is room");
    let files = now(disk.list(Path::new(DIR))).expect("it is there");
    (disk, files)
}

fn damage_when_adopted(disk: SimDisk) -> Option<usize> {
    let adopted = now(Segments::adopt(Arc::new(disk), &[DIR.into()], Path::new("/later"), options()));
    adopted.expect("the disk works").map(|(_, segments)| segments.open_report().damaged.len())
}

/// A removal is not synced, so a power failure can bring back any of its files.
#[test]
fn whichever_files_a_removal_left_none_counts_as_damaged() {
    for gone in 0..1 << left_behind().1.len() {
        let (disk, files) = left_behind();
        let gone: Vec<_> = files.iter().enumerate().filter(|(at, _)| gone >> at & 1 == 1).collect();
        gone.iter().for_each(|(_, file)| now(disk.remove(file)).expect("removed"));
        assert_eq!(damage_when_adopted(disk).unwrap_or(0), 0, "without {gone:?}");
    }
}

#[test]
fn a_segment_that_is_shorter_than_its_index_says_is_taken_over_to_be_mended() {
    let (disk, _) = left_behind();
    let file = now(disk.open(&segment(2), OpenMode::Existing, Lane::Bulk)).expect("it is there");
    now(file.set_len(500)).expect("cut");
    assert_eq!(damage_when_adopted(disk), Some(1));
}

fn adopt(disk: &SimDisk, left: &[&str], group: u64) -> Option<(u64, u64)> {
    let (left, options) = (Vec::from_iter(left.iter().map(PathBuf::from)), SegmentsOptions::of(GroupId(group)));
    let adopted = now(Segments::adopt(Arc::new(disk.clone()), &left, Path::new("/later"), options));
    adopted.expect("the disk works").map(|(base, segments)| (segments.first_index().0, base.index.0))
}

#[test]
fn an_attempt_that_a_crash_cut_short_is_finished_and_takes_only_the_log() {
    let (disk, _) = repairing::sealed();
    now(disk.create_dir_all(Path::new("/later"))).expect("created");
    now(disk.rename(&segment(2), Path::new("/later/00000000000000000002.seg"))).expect("moved");
    now(disk.open(&segment(12).with_extension("damaged"), OpenMode::CreateNew, Lane::Bulk)).expect("created");
    assert_eq!(adopt(&disk, &[DIR, "/later"], 3), Some((2, 21)));
    assert!(disk.files().len() == 5 && disk.files().iter().all(|file| file.starts_with("/later")));
}

#[test]
fn the_newest_header_that_is_whole_and_this_groups_says_how_much_is_taken_over() {
    for (damaged, group, expected) in [(&[22][..], 3, Some((2, 11))), (&[12, 22], 3, None), (&[], 4, None)] {
        let (disk, _) = repairing::sealed();
        damaged.iter().for_each(|first| assert!(disk.flip(&segment(*first), 40, 1)));
        assert_eq!(adopt(&disk, &[DIR], group), expected);
        assert_eq!(disk.files().is_empty(), expected.is_none());
    }
}

#[test]
fn what_is_taken_over_outlives_the_power_in_a_directory_that_an_earlier_attempt_made() {
    let ((disk, _), later) = (repairing::sealed(), Path::new("/later"));
    fail(&disk, OperationKind::SyncDir, "/", 0);
    assert!(now(disk.create_dir_all(later)).is_err(), "its name is not durable");
    assert_eq!(adopt(&disk, &[DIR], 3), Some((2, 21)));
    let taken = now(disk.list(later)).expect("it is there");
    assert_eq!(now(disk.crash_with(&mut |_| Survival::Lost).list(later)).ok(), Some(taken));
}

#[test]
fn a_move_that_fails_is_an_error_and_loses_nothing_and_a_stranger_is_not_moved() {
    let (disk, _) = repairing::sealed();
    now(disk.open(Path::new("/g/notes.idx"), OpenMode::CreateNew, Lane::Bulk)).expect("created");
    fail(&disk, OperationKind::Rename, "notes", 0);
    fail(&disk, OperationKind::Rename, segment(12), 0);
    let failed = now(Segments::adopt(Arc::new(disk.clone()), &[DIR.into()], Path::new("/later"), options())).err();
    assert!(matches!(failed, Some(SegmentsError::WriteFailed { file, .. }) if file == segment(12)));
    assert_eq!(adopt(&disk, &[DIR, "/later"], 3), Some((2, 21)));
}

#[test]
fn a_log_is_written_only_once_it_has_a_file() {
    let (_disk, mut segments) = new_log(options());
    assert!(!segments.is_written());
    flush(&mut segments, false).expect("there is room");
    assert!(segments.is_written());
}
