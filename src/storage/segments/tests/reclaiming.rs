//! When the room of trimmed records is worth giving back, and what becomes of an attempt that fails.

use super::repairing::{position_of, sealed, unflushed};
use super::seeking::forbid_indexes;
use super::*;

/// A log whose first segment is needed no more, but for its last four records.
fn trimmed() -> (SimDisk, Segments) {
    let (disk, mut segments) = sealed();
    segments.base_moved(LogIndex(21));
    assert!(segments.drop_before(Offset(6)).is_none());
    (disk, segments)
}

fn step(segments: &mut Segments, room: u64) -> &'static str {
    match segments.reclaim(Offset(6), room) {
        None => "nothing",
        Some(Reclaim::Seal) => "seal",
        Some(Reclaim::Sync) => "sync",
        Some(Reclaim::Shorten(_)) => "shorten",
    }
}

fn job(segments: &mut Segments) -> ShortenJob {
    let Some(Reclaim::Shorten(job)) = segments.reclaim(Offset(6), u64::MAX) else { panic!("much of it can go") };
    job
}

#[test]
fn half_of_the_oldest_segment_must_go_and_a_little_of_a_full_one() {
    let (_disk, mut segments) = sealed();
    let much = |segments: &Segments| [4, 5, 6, 99].map(|start| segments.holds_much_below(Offset(start)));
    assert_eq!(much(&segments), [false, true, true, true]);
    segments.options.segment_bytes = 128 * 6 * 189;
    assert_eq!(much(&segments), [false, false, true, true]);
    assert_eq!(much(&unflushed().1), [false; 4], "nothing is on disk");
}

#[test]
fn a_lone_segment_is_worth_sealing_once_more_of_it_goes_than_its_state_takes() {
    let disk = SimDisk::new();
    let mut segments = open_with(&disk, options(), &Base { state: vec![0; 7 * 189 - 104].into(), ..founding() });
    (2..12).for_each(|index| segments.append(one_record(index, index - 2)));
    flush(&mut segments, true).expect("there is room");
    assert_eq!([6, 7].map(|start| segments.is_worth_sealing(Offset(start))), [false, true]);
    assert_eq!(step(&mut segments, 0), "seal");
    segments.roll(base_at(&segments));
    assert!(!segments.is_worth_sealing(Offset(7)));
}

#[test]
fn a_segment_is_shortened_once_the_journal_is_past_it_the_start_is_agreed_and_the_rest_has_room() {
    let (_disk, mut segments) = sealed();
    segments.base_moved(LogIndex(21));
    assert_eq!(step(&mut segments, u64::MAX), "sync", "the start is not agreed");
    let (_disk, mut segments) = sealed();
    assert!(segments.drop_before(Offset(6)).is_none());
    assert_eq!(step(&mut segments, u64::MAX), "sync", "the WAL's base lies in it");

    let (_disk, mut segments) = trimmed();
    segments.append(one_record(22, 20));
    let flushing = segments.begin_flush(true).expect("there is something to write");
    assert_eq!(step(&mut segments, u64::MAX), "nothing");
    segments.finish_flush(now(flushing.run())).expect("there is room");
    let rest = 109 + 4 * 189;
    assert_eq!([rest - 1, rest, rest].map(|room| step(&mut segments, room)), ["nothing", "shorten", "nothing"]);
    assert!(!segments.rest() && segments.could_drop_before(Offset(20)) == 0);
}

#[test]
fn a_shortened_segment_is_durable_with_its_index_before_the_old_one_goes() {
    let (disk, mut segments) = trimmed();
    now(disk.open(&segment(8).with_extension("part"), OpenMode::CreateNew, Lane::Bulk)).expect("an earlier attempt");
    let done = now(shorten(job(&mut segments)));
    drop(segments.finish_shorten(done).expect("there is room"));
    let reopened = open_with(&disk.crash_with(&mut |_| Survival::Lost), options(), &base_at(&segments));
    assert_eq!((reopened.first_index(), reopened.start_offset()), (LogIndex(8), Offset(6)));
    let removed = vec![segment(2).with_extension("idx"), segment(2)];
    assert_eq!(*reopened.open_report(), OpenReport { removed, ..OpenReport::default() });
}

#[test]
fn shortening_is_tried_again_after_want_of_room_but_not_after_damage_or_a_failed_write() {
    let no_room: fn(&SimDisk, &Segments) = |disk, _| disk.set_capacity(Some(disk.bytes_used() + 900));
    let rot: fn(&SimDisk, &Segments) = |disk, log| assert!(disk.flip(&segment(2), position_of(log, 9) + 20, 1));
    let broken: fn(&SimDisk, &Segments) = |disk, _| fail(disk, OperationKind::Sync, "part", 0);
    for (spoil, rests, next) in [(no_room, true, "shorten"), (rot, true, "nothing"), (broken, false, "nothing")] {
        let (disk, mut segments) = trimmed();
        spoil(&disk, &segments);
        let done = now(shorten(job(&mut segments)));
        assert!(segments.finish_shorten(done).is_err());
        assert!(!disk.files().contains(&segment(8).with_extension("part")), "others need its room");
        assert_eq!(
            (segments.first_index(), segments.rest(), step(&mut segments, u64::MAX)),
            (LogIndex(2), rests, next)
        );
    }
}

#[test]
fn a_segment_of_which_no_entry_can_go_is_left_alone_from_then_on() {
    let (disk, mut segments) = new_log(options());
    let items = vec![Item { result: CommandResult::Appended { offset: Offset(0), count: 10 }, batch_at: Some(5) }];
    segments.append(Frame { items, ..one_record(2, 0) });
    segments.roll(base_at(&segments));
    flush(&mut segments, true).expect("there is room");
    segments.base_moved(LogIndex(2));
    assert!(segments.drop_before(Offset(6)).is_none());
    let (operations, done) = (disk.operations(), now(shorten(job(&mut segments))));
    assert!(segments.finish_shorten(done).expect("nothing failed").is_none());
    assert_eq!((step(&mut segments, u64::MAX), disk.operations()), ("nothing", operations));
}

#[test]
fn nothing_is_reclaimed_of_an_empty_segment_a_log_that_has_failed_or_a_snapshot_without_its_file() {
    let tiny = SegmentsOptions { segment_bytes: 100, ..options() };
    let (_disk, mut segments) = new_log(tiny);
    flush(&mut segments, true).expect("there is room");
    assert_eq!((step(&mut segments, u64::MAX), segments.is_worth_sealing(Offset(6))), ("nothing", false));

    segments.reset(Base { index: LogIndex(9), ..founding() });
    segments.append(one_record(10, 0));
    assert_eq!(step(&mut segments, u64::MAX), "nothing");

    let (_disk, mut segments) = trimmed();
    segments.failed = true;
    assert_eq!(step(&mut segments, u64::MAX), "nothing");
}

#[test]
fn a_segment_is_worth_sealing_only_once_half_of_it_goes_and_all_goes_of_one_without_records() {
    let (_disk, mut segments) = new_log(options());
    (2..12).for_each(|index| segments.append(one_record(index, index - 2)));
    flush(&mut segments, true).expect("there is room");
    assert_eq!([4, 5].map(|start| segments.is_worth_sealing(Offset(start))), [false, true]);

    let (_disk, mut segments) = new_log(options());
    segments.append(Frame { items: Vec::new(), ..one_record(2, 0) });
    flush(&mut segments, true).expect("there is room");
    assert!(segments.is_worth_sealing(Offset(0)));
}

#[test]
fn a_segment_of_which_all_goes_is_left_to_be_dropped_and_a_shortened_one_is_read_by_its_new_index() {
    let (_disk, mut segments) = trimmed();
    segments.agreed_start = Offset(10).into();
    assert!(now(shorten(job(&mut segments))).expect("nothing failed").is_none());

    let (disk, mut segments) = trimmed();
    let done = now(shorten(job(&mut segments)));
    drop(segments.finish_shorten(done).expect("there is room"));
    forbid_indexes(&disk);
    assert_eq!(read_cold(&segments, 8, 1).expect("whole")[0].base_offset, Offset(8));
}

#[test]
fn a_shortening_that_failed_is_not_held_against_the_snapshot_that_overtook_it() {
    let (disk, mut segments) = trimmed();
    let job = job(&mut segments);
    segments.reset(Base { index: LogIndex(30), ..founding() });
    fail(&disk, OperationKind::Read, segment(2), 0);
    assert!(segments.finish_shorten(now(shorten(job))).is_err());
    segments.append(one_record(31, 0));
    assert!(segments.holds_much_below(Offset(1)));
}

#[test]
fn an_entry_with_compacted_records_keeps_its_segment() {
    let (_disk, mut segments) = trimmed();
    let piece_at = |index| Needed { index: LogIndex(index), ..Offset(10).into() };
    assert!(!segments.holds_much_below(piece_at(3)) && segments.could_drop_before(piece_at(11)) == 0);
    assert!(segments.drop_before(piece_at(11)).is_none());
    assert!(segments.drop_before(piece_at(12)).is_some());
}

#[test]
fn one_entry_is_worth_erasing_even_before_it_is_written() {
    let (_disk, segments) = unflushed();
    let erases = |(below, through)| {
        let erasure = Erasure { below: Offset(below), through: LogIndex(through) };
        segments.holds_much_below(Needed { erasure, ..Offset(1).into() })
    };
    assert_eq!([(0, 1), (1, 1), (0, 2)].map(erases), [false, true, true]);
}

#[test]
fn the_trim_that_is_said_to_free_space_is_the_smallest_that_does() {
    for room in (0..2_200).step_by(100) {
        let frees = |start: u64| {
            let (_disk, mut segments) = sealed();
            segments.base_moved(LogIndex(21));
            segments.set_disk_full(true);
            segments.drop_before(Offset(start)).is_some()
                || matches!(segments.reclaim(Offset(start), room), Some(Reclaim::Shorten(_)))
        };
        let said = sealed().1.trim_that_frees_space(Offset(0), room);
        assert_eq!(said, (0..20).find(|start| frees(*start)).map(Offset), "with {room} bytes for a copy");
    }
    assert_eq!(sealed().1.trim_that_frees_space(Offset(10), 0), Some(Offset(20)), "the first segment goes anyway");
    assert_eq!(sealed().1.trim_that_frees_space(Offset(20), 0), None);
}
