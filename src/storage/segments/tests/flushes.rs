//! When a flush or a snapshot's job begins, what it makes durable, and what its failure ends.

use super::repairing::{sealed, unflushed};
use super::*;

fn snapshot(index: u64) -> Base {
    Base { index: LogIndex(index), tail: Offset(index - 1), timestamp: TimestampMs(index * 10), ..founding() }
}

fn len(disk: &SimDisk, first: u64) -> usize {
    disk.content(&segment(first)).expect("it is there").len()
}

#[test]
fn only_what_a_syncing_flush_took_along_counts_as_synced() {
    let (_disk, mut segments) = new_log(options());
    let synced = |segments: &Segments| (segments.synced_through().0, segments.unsynced_bytes());
    segments.append(one_record(2, 0));
    flush(&mut segments, false).expect("there is room");
    assert_eq!(synced(&segments), (1, 189));
    assert!(segments.begin_flush(false).is_none(), "all is written");

    let job = segments.begin_flush(true).expect("it is not synced");
    segments.append(one_record(3, 1));
    assert!(segments.begin_flush(true).is_none() && !segments.rest(), "one at a time");
    assert_eq!(segments.finish_flush(now(job.run())).expect("there is room"), LogIndex(2));
    assert_eq!(synced(&segments), (2, 189));
    flush(&mut segments, true).expect("there is room");
    assert!(synced(&segments) == (3, 0) && segments.begin_flush(true).is_none());
}

#[test]
fn a_flush_after_the_first_costs_one_write_and_one_sync() {
    let (disk, mut segments) = new_log(options());
    for index in [2, 3] {
        disk.record_log();
        drop(disk.take_log());
        segments.append(one_record(index, index - 2));
        flush(&mut segments, true).expect("there is room");
    }
    let kinds = Vec::from_iter(disk.take_log().iter().map(|operation| operation.kind));
    assert_eq!(kinds, [OperationKind::Write, OperationKind::Sync]);
}

#[test]
fn the_active_segment_takes_room_ahead_and_gives_it_back_with_its_seal() {
    let (disk, mut segments) = new_log(options());
    segments.append(one_record(2, 0));
    flush(&mut segments, false).expect("there is room");
    assert_eq!(len(&disk, 2), 298 + (64 << 10));
    segments.roll(base_at(&segments));
    flush(&mut segments, false).expect("there is room");
    assert_eq!((len(&disk, 2), segments.bytes()), (298, 298 + 109));
}

#[test]
fn a_segment_is_full_at_its_size_but_not_before_it_holds_as_much_log_as_state() {
    let entries_until_full = |segment_bytes, state: usize| {
        let base = Base { state: vec![0; state].into(), ..founding() };
        let mut segments = open_with(&SimDisk::new(), SegmentsOptions { segment_bytes, ..options() }, &base);
        (2..)
            .take_while(|index| {
                let has_room = !segments.wants_roll();
                segments.append(one_record(*index, index - 2));
                has_room
            })
            .count()
    };
    // A header has 104 bytes beside its state, and an entry 189.
    assert_eq!([482, 483].map(|bytes| entries_until_full(bytes, 0)), [2, 3]);
    assert_eq!([841, 842].map(|state| entries_until_full(482, state)), [5, 6]);
}

#[test]
fn whatever_fails_of_a_flush_but_for_want_of_room_ends_all_flushes() {
    for (kind, name) in [
        (OperationKind::Write, "02.seg"),
        (OperationKind::SetLen, "02.seg"),
        (OperationKind::Sync, "02.seg"),
        (OperationKind::Rename, "02.new"),
        (OperationKind::Create, "04.seg"),
        (OperationKind::SyncDir, DIR),
    ] {
        let (disk, mut segments) = new_log(options());
        segments.append(one_record(2, 0));
        flush(&mut segments, true).expect("there is room");
        segments.append(one_record(3, 1));
        segments.roll(base_at(&segments));
        fail(&disk, kind, name, 0);
        assert!(flush(&mut segments, true).expect_err("it fails").must_stop(), "{kind:?}");
        assert!(segments.begin_flush(true).is_none() && !segments.rest(), "{kind:?}");
        assert_eq!(segments.synced_through(), LogIndex(2));
    }
}

#[test]
fn an_index_that_only_spares_a_scan_waits_for_room_and_holds_up_no_flush() {
    let (disk, mut segments) = new_log(options());
    let effect = FaultEffect::Fail(io::ErrorKind::StorageFull);
    disk.inject(Fault { kind: OperationKind::Create, path_contains: "idx".into(), skip: 0, effect });
    for (indexes, files) in [(2..20, 1), (20..21, 2)] {
        indexes.for_each(|index| segments.append(one_record(index, index - 2)));
        flush(&mut segments, true).expect("the frames have room");
        assert_eq!(disk.files().len(), files);
    }
}

#[test]
fn of_a_flush_that_a_snapshot_overtook_only_a_failure_for_good_counts() {
    for (kind, stops) in [(io::ErrorKind::StorageFull, false), (io::ErrorKind::Other, true)] {
        let (disk, mut segments) = new_log(options());
        segments.append(one_record(2, 0));
        let job = segments.begin_flush(true).expect("there is something to write");
        segments.reset(snapshot(9));
        let effect = FaultEffect::Fail(kind);
        disk.inject(Fault { kind: OperationKind::Write, path_contains: "seg".into(), skip: 0, effect });
        assert_eq!(segments.finish_flush(now(job.run())).is_err(), stops);
    }
}

#[test]
fn a_snapshot_replaces_the_log_at_once_and_nothing_is_flushed_before_it_is_journaled() {
    let (_disk, mut segments) = sealed();
    segments.append(one_record(22, 20));
    segments.reset(snapshot(30));
    assert_eq!((segments.synced_through(), segments.unsynced_bytes()), (LogIndex(30), 0));
    assert!(matches!(segments.locate(Offset(20), 1), Located::Trimmed { start: Offset(29) }));
    assert!(matches!(segments.oldest_base(), BaseLocated::Known(base) if *base == snapshot(30)));
    segments.append(one_record(31, 29));
    assert!(segments.begin_flush(true).is_none() && !segments.rest() && segments.starts_log());
    assert!(segments.history_to(LogIndex(30)).is_none(), "its file is not there yet");

    let done = now(segments.begin_reset().expect("nothing is under way").run()).expect("there is room");
    drop(segments.finish_reset(done));
    assert!(segments.begin_reset().is_none());
    assert_eq!(flush(&mut segments, true).expect("there is room"), LogIndex(31));
}

#[test]
fn a_second_snapshot_takes_the_place_of_an_unfinished_one_and_drops_the_files_of_both() {
    let (disk, mut segments) = sealed();
    let [first, second] = [30, 40].map(|index| {
        segments.reset(snapshot(index));
        now(segments.begin_reset().expect("nothing is under way").run()).expect("there is room")
    });
    assert!(segments.finish_reset(first).is_none() && segments.begin_flush(true).is_none());
    now(segments.finish_reset(second).expect("it is the last").run()).expect("they go");
    assert_eq!(disk.files(), [segment(41)]);
}

#[test]
fn a_snapshot_at_the_base_of_the_active_segment_does_not_drop_its_own_file() {
    let (disk, mut segments) = sealed();
    segments.reset(snapshot(21));
    let done = now(segments.begin_reset().expect("nothing is under way").run()).expect("there is room");
    now(segments.finish_reset(done).expect("it is the last").run()).expect("they go");
    assert_eq!(disk.files(), [segment(22)]);
}

#[test]
fn the_directory_of_all_groups_gets_a_durable_name_also_if_a_crash_left_it() {
    let (disk, groups) = (SimDisk::new(), Path::new("/groups"));
    disk.freeze_after(1);
    assert!(now(make_groups_dir(&disk, groups)).is_err());
    let disk = disk.restart();
    now(make_groups_dir(&disk, groups)).expect("it is there");
    assert!(now(disk.crash_with(&mut |_| Survival::Lost).list(groups)).is_ok());
}

#[test]
fn a_segment_that_begins_during_a_flush_gets_a_durable_name_with_the_next_one() {
    let (disk, mut segments) = new_log(options());
    segments.append(one_record(2, 0));
    let job = segments.begin_flush(true).expect("there is something to write");
    segments.roll(base_at(&segments));
    segments.finish_flush(now(job.run())).expect("there is room");
    assert!(!segments.is_written());
    flush(&mut segments, true).expect("there is room");
    assert!(disk.crash_with(&mut |_| Survival::Lost).files().contains(&segment(3)));
}

#[test]
fn a_snapshot_that_finds_no_room_is_not_done_and_is_written_later() {
    let (disk, mut segments) = sealed();
    assert!(segments.oldest().handle.is_none(), "a sealed segment keeps no file open");
    segments.reset(snapshot(30));
    disk.set_capacity(Some(disk.bytes_used()));
    let refused = now(segments.begin_reset().expect("nothing is under way").run());
    assert!(refused.is_err_and(|error| error.is_no_space()));
    disk.set_capacity(None);
    let done = now(segments.begin_reset().expect("it still waits").run()).expect("there is room");
    now(segments.finish_reset(done).expect("it is the last").run()).expect("they go");
    assert_eq!(disk.files(), [segment(31)]);
}

/// A large state is captured while further entries are applied.
#[test]
fn a_roll_behind_an_earlier_entry_leaves_the_files_of_one_that_came_in_time() {
    let files = |rolls_at: u64| {
        let (disk, mut segments) = new_log(options());
        for index in 2..8 {
            segments.append(Frame { term: Term(index), ..one_record(index, index - 2) });
            if index == rolls_at {
                segments.roll(Base { term: Term(4), ..snapshot(4) });
            }
        }
        flush(&mut segments, true).expect("there is room");
        let contents = Vec::from_iter(disk.files().iter().map(|file| disk.content(file)));
        (disk.files(), contents, segments.term_runs(), segments.tail())
    };
    assert_eq!([files(5), files(7)], [files(4), files(4)]);
}

/// What a flush does to the disk.
fn operations(disk: &SimDisk, segments: &mut Segments, sync: bool) -> Vec<OperationKind> {
    disk.record_log();
    drop(disk.take_log());
    flush(segments, sync).expect("there is room");
    disk.take_log().iter().map(|operation| operation.kind).collect()
}

#[test]
fn a_flush_does_only_what_is_due_and_keeps_its_file_open() {
    use OperationKind::{Create, Rename, SetLen, Sync, SyncDir, Write};
    let (disk, mut segments) = new_log(options());
    segments.append(one_record(2, 0));
    flush(&mut segments, true).expect("there is room");
    fail(&disk, OperationKind::Read, segment(2), 0);
    segments.append(one_record(3, 1));
    assert_eq!(operations(&disk, &mut segments, false), [Write]);
    assert_eq!(operations(&disk, &mut segments, true), [Sync]);

    // More than was taken ahead: a seal takes no more.
    segments.append(Frame { items: Vec::new(), data: vec![1; 70_000].into(), ..one_record(4, 2) });
    segments.roll(base_at(&segments));
    let (seal, index, next) = ([Write, SetLen, Sync], [Create, Write, Sync, Rename, SyncDir], [Create, Write, Write]);
    assert_eq!(operations(&disk, &mut segments, false), [&seal[..], &index, &next].concat());
    assert_eq!(operations(&disk, &mut segments, true), [Sync, SyncDir]);
    assert!(segments.begin_flush(true).is_none());
}

#[test]
fn the_first_syncing_flush_after_a_start_syncs_the_directory_and_finds_the_file_or_fails() {
    let (disk, segments) = sealed();
    let mut reopened = open_with(&disk, options(), &base_at(&segments));
    assert_eq!(operations(&disk, &mut reopened, true), [OperationKind::Sync, OperationKind::SyncDir]);

    let mut reopened = open_with(&disk, options(), &base_at(&segments));
    assert!(disk.lose_file(&segment(22)));
    assert!(matches!(flush(&mut reopened, true), Err(SegmentsError::WriteFailed { file, .. }) if file == segment(22)));
}

#[test]
fn the_index_of_the_active_segment_is_written_each_sixteen_strides_and_its_failure_stops_the_log() {
    for (state, is_due) in [(1_307, true), (1_306, false)] {
        let disk = SimDisk::new();
        let mut segments = open_with(&disk, options(), &Base { state: vec![0; state].into(), ..founding() });
        segments.append(one_record(2, 0));
        flush(&mut segments, true).expect("there is room");
        assert_eq!(disk.content(&segment(2).with_extension("idx")).map(|index| index.len()), is_due.then_some(4_096));
    }
    for kind in [OperationKind::Read, OperationKind::Write] {
        let (disk, mut segments) = new_log(options());
        (2..20).for_each(|index| segments.append(one_record(index, index - 2)));
        fail(&disk, kind, "idx", 0);
        assert!(flush(&mut segments, true).expect_err("it fails").must_stop(), "{kind:?}");
    }
}

#[test]
fn a_flush_that_found_no_room_half_way_is_repeated_from_where_it_began() {
    let (disk, mut segments) = unflushed();
    let effect = FaultEffect::Fail(io::ErrorKind::StorageFull);
    disk.inject(Fault { kind: OperationKind::Write, path_contains: "12.seg".into(), skip: 0, effect });
    assert!(flush(&mut segments, true).expect_err("there is no room").is_no_space() && !segments.is_written());
    flush(&mut segments, true).expect("there is room");
    let contents = |disk: &SimDisk| Vec::from_iter(disk.files().iter().map(|file| disk.content(file)));
    assert_eq!(contents(&disk), contents(&sealed().0));
}

#[test]
fn a_snapshot_forgets_what_was_in_memory_and_the_start_of_the_old_log() {
    let (_disk, mut segments) = new_log(options());
    (2..9).for_each(|index| segments.append(one_record(index, index - 2)));
    assert!(segments.drop_before(Offset(99)).is_none());
    segments.reset(snapshot(30));
    segments.append(one_record(31, 29));
    assert_eq!((segments.first_index(), segments.start_offset()), (LogIndex(31), Offset(29)));
    let done = now(segments.begin_reset().expect("nothing is under way").run()).expect("there is room");
    drop(segments.finish_reset(done));
    assert!(
        matches!(segments.entries(LogIndex(31), LogIndex(32), 1), LocatedEntries::Cached(read) if read[0].index == 31)
    );
    flush(&mut segments, true).expect("there is room");
    segments.set_tail_cache_bytes(0);
    assert_eq!(read_cold(&segments, 29, 1).expect("whole")[0].base_offset, Offset(29));
}

#[test]
fn the_first_flush_clears_what_a_crash_left_and_small_flushes_add_up_to_an_index() {
    let (disk, mut segments) = new_log(options());
    now(disk.create_dir_all(Path::new(DIR))).expect("created");
    now(disk.open(&segment(40), OpenMode::CreateNew, Lane::Bulk)).expect("created");
    for index in 2..10 {
        segments.append(one_record(index, index - 2));
        flush(&mut segments, true).expect("there is room");
    }
    assert_eq!(disk.files(), [segment(2).with_extension("idx"), segment(2)]);
}

#[test]
fn a_segment_that_finds_no_room_to_be_created_is_created_later() {
    let (disk, mut segments) = new_log(options());
    let effect = FaultEffect::Fail(io::ErrorKind::StorageFull);
    disk.inject(Fault { kind: OperationKind::Create, path_contains: "seg".into(), skip: 0, effect });
    assert!(flush(&mut segments, true).expect_err("there is no room").is_no_space());
    flush(&mut segments, true).expect("there is room");
    assert_eq!(disk.files(), [segment(2)]);
}

#[test]
fn a_snapshots_segment_without_records_stays_until_the_log_is_trimmed_to_its_offset() {
    let (_disk, mut segments) = sealed();
    segments.reset(snapshot(30));
    let done = now(segments.begin_reset().unwrap().run()).unwrap();
    drop(segments.finish_reset(done));
    segments.append(Frame { items: Vec::new(), data: Bytes::new(), ..one_record(31, 29) });
    segments.roll(base_at(&segments));
    segments.append(one_record(32, 29));
    flush(&mut segments, true).unwrap();
    segments.base_moved(LogIndex(32));
    assert!(segments.drop_before(Offset(28)).is_none() && segments.starts_log());
    assert!(segments.drop_before(Offset(29)).is_some());
}

#[test]
fn a_header_whose_sync_failed_is_durable_before_the_segment_before_it_goes() {
    let (disk, mut segments) = new_log(options());
    segments.append(one_record(2, 0));
    flush(&mut segments, true).unwrap();
    let base = base_at(&segments);
    segments.roll(base.clone());
    let effect = FaultEffect::Fail(io::ErrorKind::Other);
    disk.inject(Fault { kind: OperationKind::Sync, path_contains: "03.seg".into(), skip: 0, effect });
    flush(&mut segments, true).unwrap_err();

    let disk = disk.restart();
    let mut segments = open_with(&disk, options(), &base);
    flush(&mut segments, true).unwrap();
    now(segments.drop_before(Offset(1)).unwrap().run()).unwrap();
    let header = disk.content(&segment(3)).unwrap()[..64].to_vec();
    assert!(disk.crash_with(&mut |_| Survival::Lost).content(&segment(3)).unwrap().starts_with(&header));
}
