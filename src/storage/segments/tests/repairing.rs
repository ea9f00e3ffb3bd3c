//! What a damaged segment is found to lack, and when segments may go. Random damage is in `tests/pure/segments_crash`.

use super::*;

/// Entries 2 to 11 and 12 to 21 in two sealed segments, and an active one that is empty. Nothing is on disk yet.
pub(super) fn unflushed() -> (SimDisk, Segments) {
    let options = SegmentsOptions { segment_bytes: 1 << 14, tail_cache_bytes: 0, ..options() };
    let (disk, mut segments) = new_log(options);
    for frames in chained(21).chunks(10) {
        frames.iter().for_each(|frame| segments.append(frame.clone()));
        segments.roll(Base { chain: frames[9].chain, ..base_at(&segments) });
    }
    (disk, segments)
}

pub(super) fn sealed() -> (SimDisk, Segments) {
    let (disk, mut segments) = unflushed();
    flush(&mut segments, true).expect("there is room");
    (disk, segments)
}

/// Where an entry of the first segment lies.
pub(super) fn position_of(segments: &Segments, index: u64) -> u64 {
    let Summary { frames_at, end, .. } = segments.oldest().summary;
    frames_at + (index - 2) * (end - frames_at) / 10
}

pub(super) fn survey(segments: &Segments, first: u64) -> Option<Survey> {
    now(segments.repair(LogIndex(first)).expect("it is sealed").survey()).expect("the disk reads")
}

pub(super) fn indexes(range: std::ops::Range<u64>) -> std::ops::Range<LogIndex> {
    LogIndex(range.start)..LogIndex(range.end)
}

/// A warning names this range to whoever runs the node.
#[test]
fn a_segment_lacks_its_damaged_entries_and_no_others() {
    for (damaged, lost) in [(&[2][..], 2..3), (&[5, 6, 9], 5..7), (&[11], 11..12)] {
        let (disk, segments) = sealed();
        damaged.iter().for_each(|index| assert!(disk.flip(&segment(2), position_of(&segments, *index) + 20, 1)));
        let mut survey = survey(&segments, 2).expect("it is damaged");
        assert_eq!((survey.first_lost(), survey.lost_base()), (indexes(lost), None));
        assert!(survey.forget_kept() && !survey.forget_kept());
        assert_eq!(survey.first_lost(), indexes(2..12));
    }
}

#[test]
fn a_suspect_that_is_whole_needs_nothing() {
    let (_, mut segments) = sealed();
    assert_eq!(segments.suspect(&segment(12)), Some(LogIndex(12)));
    assert_eq!(segments.offsets_of(LogIndex(12)), Some(Offset(10)..Offset(20)));
    assert!(segments.damaged().eq([LogIndex(12)]) && survey(&segments, 12).is_none());
    segments.is_whole(LogIndex(12));
    assert_eq!(segments.damaged().count(), 0);
}

#[test]
fn only_what_is_sealed_on_disk_is_mended_and_only_what_has_entries_is_sealed_for_that() {
    assert!(unflushed().1.repair(LogIndex(2)).is_none());
    let (_, mut segments) = sealed();
    assert!(!segments.is_active(LogIndex(22)));
    segments.append(one_record(22, 20));
    assert_eq!([12, 22].map(|first| segments.is_active(LogIndex(first))), [false, true]);
}

/// Nothing else could prove the new file.
#[test]
fn a_damaged_last_segment_is_mended_once_another_follows_it_on_disk() {
    let (disk, segments) = sealed();
    assert!(disk.lose_file(&segment(22)) && disk.flip(&segment(12), 0, 1));
    let mut segments = open_with(&disk, options(), &Base { chain: chained(21)[19].chain, ..base_at(&segments) });
    assert!(segments.repair(LogIndex(12)).is_none());
    flush(&mut segments, true).expect("there is room");
    assert!(survey(&segments, 12).is_some());
}

#[test]
fn a_file_in_the_place_of_another_gives_neither_its_base_nor_its_entries() {
    let (disk, segments) = sealed();
    let file = now(disk.open(&segment(2), OpenMode::Existing, Lane::Bulk)).expect("it is there");
    now(file.write_at(0, vec![disk.content(&segment(12)).expect("it is there")])).expect("there is room");
    let mut survey = survey(&segments, 2).expect("it is another one");
    assert_eq!((survey.first_lost(), survey.lost_base()), (indexes(2..12), Some(LogIndex(1))));
    assert!(!survey.forget_kept(), "nothing was kept");
    assert!(!survey.set_base(Base { tail: Offset(1), ..founding() }) && survey.lost_base().is_some());
    assert!(survey.set_base(founding()) && survey.lost_base().is_none());
}

#[test]
fn a_segment_that_does_not_lead_to_the_next_one_is_lost_as_a_whole() {
    let (disk, mut segments) = new_log(SegmentsOptions { segment_bytes: 1 << 14, ..options() });
    chained(11).into_iter().for_each(|frame| segments.append(frame));
    segments.roll(Base { chain: Digest([9; 32]), ..base_at(&segments) });
    flush(&mut segments, true).expect("there is room");
    let mut survey = survey(&segments, 2).expect("it is another log's");
    assert_eq!((survey.first_lost(), survey.lost_base()), (indexes(2..12), Some(LogIndex(1))));

    assert!(survey.set_base(founding()));
    let mut rewriting = now(survey.rewrite()).expect("there is room");
    assert!(!now(rewriting.add(Bytes::from_static(b"no frame"))).expect("there is room"));
    let frames = disk.content(&segment(2)).expect("it is there").slice(position_of(&segments, 2) as usize..);
    assert!(now(rewriting.add(frames)).expect("there is room"));
    assert!(matches!(now(rewriting.finish()), Err(RepairError::Unproven(_))));
}

#[test]
fn only_the_oldest_segment_begins_later_and_only_within_itself() {
    let (disk, mut segments) = sealed();
    assert!(disk.lose_file(&segment(2)) && disk.lose_file(&segment(12)));
    segments.agreed_start = Offset(20).into();
    let may = |segments: &Segments, first, index| {
        let mut survey = survey(segments, first).expect("it is lost");
        let may = survey.begin_later(Base { index: LogIndex(index), ..founding() });
        assert_eq!(survey.lost_base().is_none(), may);
        may
    };
    assert!(!may(&segments, 2, 5), "the WAL's base needs all of it");
    segments.base_moved(LogIndex(21));
    assert_eq!([1, 2, 10, 11].map(|index| may(&segments, 2, index)), [false, true, true, false]);
    segments.append(one_record(22, 20));
    flush(&mut segments, true).expect("there is room");
    segments.base_moved(LogIndex(22));
    assert!(!may(&segments, 12, 15), "that would leave a hole");
}

#[test]
fn segments_below_the_start_go_once_the_journal_needs_them_no_more() {
    let (disk, mut segments) = sealed();
    let bytes = segments.oldest().summary.end;
    assert_eq!([9, 10].map(|start| segments.could_drop_before(Offset(start))), [0, bytes]);
    segments.base_moved(LogIndex(10));
    assert!(segments.drop_before(Offset(10)).is_none());
    segments.base_moved(LogIndex(11));
    let job = segments.drop_before(Offset(10)).expect("nothing needs it");
    fail(&disk, OperationKind::Remove, segment(2), 0);
    assert!(now(job.run()).is_err_and(|error| error.must_stop()));

    let aside = segment(2).with_extension(super::super::exchange::DAMAGED);
    now(disk.open(&aside, OpenMode::CreateNew, Lane::Bulk)).expect("there is room");
    now(segments.drop_files(Vec::new()).run()).expect("a later job takes what still waits");
    assert!(disk.content(&segment(2)).is_none() && disk.content(&aside).is_none());
}

/// After a crash the log has to end in a segment whose name is durable.
#[test]
fn a_segment_that_ends_at_the_journals_base_stays_until_the_next_one_is_durable() {
    let (_, mut segments) = unflushed();
    segments.base_moved(LogIndex(21));
    assert!(segments.drop_before(Offset(20)).is_none(), "a flush has yet to write them");
    flush(&mut segments, false).expect("there is room");
    assert!(segments.drop_before(Offset(0)).is_some(), "the start never goes back");
    assert_eq!(segments.first_index(), LogIndex(12));
    flush(&mut segments, true).expect("there is room");
    assert!(segments.drop_before(Offset(20)).is_some());
    assert_eq!(segments.first_index(), LogIndex(22));
}

#[test]
fn no_segment_goes_while_one_is_being_exchanged() {
    let (_, mut segments) = sealed();
    segments.base_moved(LogIndex(21));
    segments.exchanging = true;
    assert!(segments.could_drop_before(Offset(20)) == 0 && segments.drop_before(Offset(20)).is_none());
}

/// Opening takes a hole, or an index without its segment, for damage.
#[test]
fn a_crash_during_a_trim_leaves_the_newest_part_of_the_log_whole() {
    let (disk, mut segments) = sealed();
    segments.base_moved(LogIndex(21));
    let files = [2, 12].map(|first| [segment(first).with_extension("idx"), segment(first)]).concat();
    disk.record_forks();
    now(segments.drop_before(Offset(20)).expect("nothing needs them").run()).expect("they go");
    for fork in disk.take_forks() {
        // Of the removals that are not synced, the first one is lost.
        let mut fates = [Survival::Lost].into_iter();
        let crashed = fork.crash_with(&mut |_| fates.next().unwrap_or(Survival::Kept));
        let there: Vec<bool> = files.iter().map(|file| crashed.content(file).is_some()).collect();
        assert!(there.is_sorted(), "{there:?}");
    }
    assert!(files.iter().all(|file| disk.content(file).is_none()));
}

#[tokio::test]
async fn each_of_two_trims_at_a_time_ends_only_when_all_files_are_gone() {
    let (disk, mut segments) = sealed();
    segments.base_moved(LogIndex(21));
    let jobs = [10, 20].map(|start| segments.drop_before(Offset(start)).expect("nothing needs it"));
    disk.set_delay(OperationKind::SyncDir, std::time::Duration::from_millis(1));
    let disk = &disk;
    let trims = jobs.map(|job| async move {
        job.run().await.expect("they go");
        assert!(disk.content(&segment(2)).is_none() && disk.content(&segment(12)).is_none());
    });
    futures::future::join_all(trims).await;
}
