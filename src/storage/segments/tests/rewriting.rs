//! A damaged segment is written anew: what is kept of it, what is taken from other nodes, and what proves the result.

use super::repairing::{indexes, position_of, sealed, survey};
use super::seeking::forbid_indexes;
use super::*;
use std::ops::Range;

fn content(disk: &SimDisk, first: u64) -> Bytes {
    disk.content(&segment(first)).expect("it is there")
}

fn overwrite(disk: &SimDisk, position: u64, bytes: Bytes) {
    let file = now(disk.open(&segment(2), OpenMode::Existing, Lane::Bulk)).expect("it is there");
    now(file.write_at(position, vec![bytes])).expect("there is room");
}

fn damage(disk: &SimDisk, segments: &Segments, index: u64) {
    assert!(disk.flip(&segment(2), position_of(segments, index) + 20, 1));
}

fn encoded(frames: &[Frame]) -> Bytes {
    let frames = frames.iter().flat_map(|frame| frame::encode(frame, &mut Room::default(), 0).bytes);
    frames.collect()
}

/// These entries, as another node sends them.
fn sent(wanted: Range<usize>) -> Bytes {
    encoded(&chained(21)[wanted.start - 2..wanted.end - 2])
}

/// An entry of another log, with checksums that hold.
fn foreign(index: u64) -> Bytes {
    encoded(&[one_record(index, index - 2)])
}

/// Mends a segment out of what another node has. Returns the indexes that it asked for.
fn repair(segments: &mut Segments, survey: &Survey) -> Vec<Range<LogIndex>> {
    let (mut rewriting, mut asked) = (now(survey.rewrite()).expect("there is room"), Vec::new());
    while let Some(lost) = now(rewriting.next_lost()).expect("what is kept follows") {
        // More than was asked for.
        assert!(now(rewriting.add(sent(lost.start.0 as usize..22))).expect("there is room"));
        asked.push(lost);
    }
    exchange(segments, rewriting);
    asked
}

fn exchange(segments: &mut Segments, rewriting: Rewriting<'_>) {
    let repaired = now(rewriting.finish()).expect("it leads to what follows");
    let done = now(segments.begin_exchange(repaired).run());
    assert!(segments.finish_exchange(done).expect("there is room"));
}

fn base_behind(index: u64) -> Base {
    let (chain, timestamp) = (chained(index)[index as usize - 2].chain, TimestampMs(index * 10));
    Base { index: LogIndex(index), tail: Offset(index - 1), timestamp, chain, ..founding() }
}

#[test]
fn a_mended_segment_is_what_it_was_and_only_its_damaged_entries_are_fetched() {
    let (disk, mut segments) = sealed();
    let whole = content(&disk, 2);
    [5, 6, 9].into_iter().for_each(|index| damage(&disk, &segments, index));
    let survey = survey(&segments, 2).expect("it is damaged");
    assert_eq!(repair(&mut segments, &survey), [indexes(5..7), indexes(9..10)]);
    assert_eq!(content(&disk, 2), whole);
}

/// If it did, opening would remove the segments before it.
#[test]
fn a_lost_segment_in_the_middle_does_not_become_the_start_of_the_log() {
    let (disk, mut segments) = sealed();
    let whole = content(&disk, 12);
    assert!(disk.lose_file(&segment(12)));
    let mut survey = survey(&segments, 12).expect("it is lost");
    assert!(survey.set_base(base_behind(11)));
    assert_eq!(repair(&mut segments, &survey), [indexes(12..22)]);
    assert_eq!(content(&disk, 12), whole);
}

/// If it did not, opening would look for the segment before it.
#[test]
fn a_segment_that_begins_later_keeps_nothing_of_the_old_file_and_starts_the_log() {
    let (disk, mut segments) = sealed();
    segments.base_moved(LogIndex(21));
    now(segments.drop_before(Offset(15)).expect("the first one is trimmed").run()).expect("it goes");
    assert!(disk.flip(&segment(12), 0, 1) && !segments.starts_log());
    let mut survey = survey(&segments, 12).expect("it is damaged");
    assert!(survey.begin_later(base_behind(15)));
    assert_eq!(repair(&mut segments, &survey), [indexes(16..22)]);
    assert!(segments.starts_log());
}

#[test]
fn a_header_that_is_damaged_or_another_groups_costs_no_entry() {
    let others = header::SegmentHeader { group: GroupId(4), starts_log: true, base: founding() }.encode();
    for header in [Bytes::from_static(b"rot"), others] {
        let (disk, mut segments) = sealed();
        let whole = content(&disk, 2);
        overwrite(&disk, 0, header);
        let mut survey = survey(&segments, 2).expect("it is damaged");
        assert_eq!((survey.lost_base(), survey.first_lost()), (Some(LogIndex(1)), indexes(2..2)));
        assert!(survey.set_base(founding()) && repair(&mut segments, &survey).is_empty());
        assert_eq!(content(&disk, 2), whole);
    }
}

#[test]
fn an_entry_of_another_log_is_neither_kept_nor_taken_from_another_node() {
    let (disk, mut segments) = sealed();
    let whole = content(&disk, 2);
    overwrite(&disk, position_of(&segments, 5), foreign(5));
    let survey = survey(&segments, 2).expect("the chain is broken");
    let mut rewriting = now(survey.rewrite()).expect("there is room");
    assert_eq!(now(rewriting.next_lost()).expect("the disk reads"), Some(indexes(5..6)));
    assert!(!now(rewriting.add(foreign(5))).expect("there is room"));
    assert!(now(rewriting.add(sent(5..6))).expect("there is room"));
    assert_eq!(now(rewriting.next_lost()).expect("the rest follows"), None);
    exchange(&mut segments, rewriting);
    assert_eq!(content(&disk, 2), whole);
}

/// Behind a gap only the checksums speak for an entry, until the gap is filled.
#[test]
fn an_entry_of_another_log_behind_a_gap_is_found_out_and_then_all_is_fetched() {
    let (disk, mut segments) = sealed();
    let whole = content(&disk, 2);
    damage(&disk, &segments, 4);
    overwrite(&disk, position_of(&segments, 7), foreign(7));
    let mut survey = survey(&segments, 2).expect("it is damaged");
    let mut rewriting = now(survey.rewrite()).expect("there is room");
    assert_eq!(now(rewriting.next_lost()).expect("the disk reads"), Some(indexes(4..5)));
    assert!(now(rewriting.add(sent(4..5))).expect("there is room"));
    assert!(matches!(now(rewriting.next_lost()), Err(RepairError::Unproven(_))));

    assert!(survey.forget_kept());
    assert_eq!(repair(&mut segments, &survey), [indexes(2..12)]);
    assert_eq!(content(&disk, 2), whole);
}

#[test]
fn a_repair_that_is_given_up_leaves_no_file() {
    let (disk, segments) = sealed();
    damage(&disk, &segments, 4);
    let (files, survey) = (disk.files(), survey(&segments, 2).expect("it is damaged"));
    drop(now(survey.rewrite()).expect("there is room"));
    now(survey.give_up());
    assert_eq!(disk.files(), files);
}

#[test]
fn entries_behind_a_segments_end_are_no_damage() {
    let (disk, segments) = sealed();
    overwrite(&disk, position_of(&segments, 12), sent(12..14));
    assert!(survey(&segments, 2).is_none());
}

#[test]
fn what_the_disk_cannot_read_is_lost_but_a_file_that_cannot_be_opened_is_not() {
    let (disk, segments) = sealed();
    fail(&disk, OperationKind::Read, segment(2), 0);
    assert!(now(segments.repair(LogIndex(2)).expect("it is sealed").survey()).is_err());

    // The header and the length are read, and then neither the frames nor anything behind them.
    [3, 4].into_iter().for_each(|skip| fail(&disk, OperationKind::Read, segment(2), skip));
    let survey = survey(&segments, 2).expect("it can't be read");
    assert_eq!((survey.lost_base(), survey.first_lost()), (None, indexes(2..12)));
}

#[test]
fn where_the_next_header_is_damaged_the_first_entry_behind_it_proves_a_segment() {
    let (disk, segments) = sealed();
    assert!(disk.flip(&segment(22), 0, 1));
    assert!(now(segments.repair(LogIndex(12)).expect("it is sealed").survey()).is_err(), "nothing follows that tells");
    assert!(disk.flip(&segment(12), 0, 1));
    assert!(survey(&segments, 2).is_none());
}

/// The first segment, damaged at this entry and written anew, before it takes its place.
fn repaired(disk: &SimDisk, segments: &Segments, index: u64) -> Box<Repaired> {
    damage(disk, segments, index);
    let survey = survey(segments, 2).expect("it is damaged");
    let mut rewriting = now(survey.rewrite()).expect("there is room");
    while let Some(lost) = now(rewriting.next_lost()).expect("what is kept follows") {
        assert!(now(rewriting.add(sent(lost.start.0 as usize..12))).expect("there is room"));
    }
    now(rewriting.finish()).expect("it leads to what follows")
}

#[test]
fn a_damaged_file_is_kept_beside_the_new_one_with_one_other_at_most() {
    let (disk, mut segments) = sealed();
    let (whole, kept) = (content(&disk, 2), |first| segment(first).with_extension("damaged"));
    for first in [12, 22] {
        now(disk.open(&kept(first), OpenMode::CreateNew, Lane::Bulk)).expect("created");
    }
    for index in [4, 7] {
        let (repaired, damaged) = (repaired(&disk, &segments, index), content(&disk, 2));
        let done = now(segments.begin_exchange(repaired).run());
        assert!(segments.finish_exchange(done).expect("there is room") && segments.rest());
        let after = disk.fork().crash_with(&mut |_| Survival::Lost);
        assert_eq!((content(&after, 2), after.content(&kept(2))), (whole.clone(), Some(damaged)));
        assert_eq!([12, 22].map(|first| after.content(&kept(first)).is_some()), [false, true]);
    }
}

#[test]
fn a_mended_segment_that_was_trimmed_or_replaced_meanwhile_leaves_no_file() {
    for is_trimmed in [true, false] {
        let (disk, mut segments) = sealed();
        let files = disk.files();
        let repaired = repaired(&disk, &segments, 4);
        segments.base_moved(LogIndex(21));
        match is_trimmed {
            true => drop(segments.drop_before(Offset(10))),
            false => segments.reset(base_behind(30)),
        }
        let done = now(segments.begin_exchange(repaired).run());
        assert!(!segments.finish_exchange(done).expect("nothing failed"));
        assert_eq!((disk.files(), segments.rest()), (files, is_trimmed));
    }
}

#[test]
fn an_exchange_does_without_room_for_the_index_but_stops_the_log_if_the_disk_fails() {
    for (kind, name, error) in [
        (OperationKind::Create, "new", io::ErrorKind::StorageFull),
        (OperationKind::Create, "new", io::ErrorKind::Other),
        (OperationKind::SyncDir, DIR, io::ErrorKind::Other),
    ] {
        let (disk, mut segments) = sealed();
        let job = segments.begin_exchange(repaired(&disk, &segments, 4));
        disk.inject(Fault { kind, path_contains: name.into(), skip: 0, effect: FaultEffect::Fail(error) });
        let passes = error == io::ErrorKind::StorageFull;
        let outcome = segments.finish_exchange(now(job.run())).map_err(|error| error.must_stop());
        assert_eq!((outcome, segments.rest()), (if passes { Ok(true) } else { Err(true) }, passes));
    }
}

#[test]
fn a_segment_that_begins_later_leaves_no_other_file_of_the_log_also_if_a_snapshot_overtakes_it() {
    for is_overtaken in [false, true] {
        let (disk, mut segments) = sealed();
        segments.base_moved(LogIndex(21));
        now(segments.drop_before(Offset(15)).expect("the first one is trimmed").run()).expect("it goes");
        assert!(disk.lose_file(&segment(12)));
        let mut survey = survey(&segments, 12).expect("it is lost");
        assert!(survey.begin_later(base_behind(15)));
        let mut rewriting = now(survey.rewrite()).expect("there is room");
        while let Some(lost) = now(rewriting.next_lost()).expect("the disk reads") {
            assert!(now(rewriting.add(sent(lost.start.0 as usize..22))).expect("there is room"));
        }
        let job = segments.begin_exchange(now(rewriting.finish()).expect("it leads to what follows"));
        assert!(!segments.rest());
        if is_overtaken {
            segments.reset(base_behind(30));
            assert!(segments.begin_reset().is_none(), "the other file is not in place yet");
        }
        assert_eq!(segments.finish_exchange(now(job.run())).expect("there is room"), !is_overtaken);
        if let Some(reset) = segments.begin_reset() {
            let done = now(reset.run()).expect("there is room");
            now(segments.finish_reset(done).expect("it is the last").run()).expect("they go");
        }
        let repaired = vec![segment(16).with_extension("idx"), segment(16), segment(22)];
        let files = disk.crash_with(&mut |_| Survival::Lost).files();
        assert_eq!(files, if is_overtaken { vec![segment(31)] } else { repaired });
    }
}

#[test]
fn a_mended_segment_waits_for_no_other_job_and_takes_no_place_in_a_log_that_has_failed() {
    let shortening: fn(&mut Segments) = |segments| segments.exchanging = true;
    let failed: fn(&mut Segments) = |segments| segments.failed = true;
    let replaced_under_its_name: fn(&mut Segments) = |segments| segments.reset(founding());
    for occupy in [shortening, failed, replaced_under_its_name] {
        let (disk, mut segments) = sealed();
        let (files, repaired) = (disk.files(), repaired(&disk, &segments, 4));
        occupy(&mut segments);
        let done = now(segments.begin_exchange(repaired).run());
        assert!(!segments.finish_exchange(done).expect("nothing failed"));
        assert_eq!((disk.files(), segments.rest()), (files, false));
    }
}

#[test]
fn a_mended_segment_is_damaged_no_more_and_is_read_by_its_new_index() {
    let (disk, segments) = sealed();
    let mut segments = open_with(&disk, segments.options, &base_at(&segments));
    let job = segments.repair(LogIndex(12)).expect("it is sealed");
    assert!(disk.flip(&segment(12), position_of(&segments, 4), 1) && segments.suspect(&segment(12)).is_some());
    assert_eq!(job.bytes(), 1_999);
    let survey = now(job.survey()).expect("the disk reads").expect("it is damaged");
    assert_eq!((survey.base_index(), repair(&mut segments, &survey)), (LogIndex(11), vec![indexes(14..15)]));
    forbid_indexes(&disk);
    assert_eq!((segments.damaged().count(), read_cold(&segments, 12, 1).expect("whole").len()), (0, 1));
}

#[test]
fn frames_that_nobody_asked_for_are_not_taken() {
    let (disk, segments) = sealed();
    damage(&disk, &segments, 4);
    let survey = survey(&segments, 2).expect("it is damaged");
    let mut rewriting = now(survey.rewrite()).expect("there is room");
    assert!(!now(rewriting.add(sent(2..5))).expect("there is room"), "what is kept comes first");
    assert_eq!(now(rewriting.next_lost()).expect("the disk reads"), Some(indexes(4..5)));
}

#[test]
fn a_good_frame_of_another_index_is_passed_over_also_behind_a_gap() {
    for stray in [3, 13] {
        let (disk, mut segments) = sealed();
        let whole = content(&disk, 2);
        damage(&disk, &segments, 4);
        [5, 8].into_iter().for_each(|place| overwrite(&disk, position_of(&segments, place), sent(stray..stray + 1)));
        let survey = survey(&segments, 2).expect("it is damaged");
        assert_eq!((repair(&mut segments, &survey), content(&disk, 2)), (vec![indexes(4..6), indexes(8..9)], whole));
    }
}

#[test]
fn a_segment_that_is_damaged_again_costs_no_other_its_kept_file() {
    let (disk, mut segments) = sealed();
    let kept = [2, 12].map(|first| segment(first).with_extension("damaged"));
    kept.iter().for_each(|path| drop(now(disk.open(path, OpenMode::CreateNew, Lane::Bulk)).expect("created")));
    assert!(disk.flip(&segment(12), position_of(&segments, 4), 1));
    let survey = survey(&segments, 12).expect("it is damaged");
    repair(&mut segments, &survey);
    assert_eq!(kept.map(|path| disk.content(&path).map(|bytes| bytes.len())), [Some(0), Some(1_999)]);
}

#[test]
fn another_entry_in_the_place_of_the_wanted_one_is_not_given_to_raft() {
    let (disk, segments) = sealed();
    overwrite(&disk, position_of(&segments, 5), sent(6..7));
    let LocatedEntries::Cold(read) = segments.entries(LogIndex(5), LogIndex(9), 999) else { panic!("it is on disk") };
    assert!(now(read.run()).expect_err("it is gone").is_corruption());
}
