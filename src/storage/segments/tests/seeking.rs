//! Where an offset, an index, a term or a time is found: in memory, in a file, and after a restart.

use super::repairing::{indexes, position_of, sealed, unflushed};
use super::*;
use raft::eraftpb::{Entry, EntryType};

/// Entries 2 to 7 at these times and in these terms, with a new segment behind entry 4.
fn timed(tail_cache_bytes: usize, index_stride_bytes: u64) -> (SimDisk, Segments, Base) {
    let (disk, mut segments) = new_log(SegmentsOptions { tail_cache_bytes, index_stride_bytes, ..options() });
    let mut base = founding();
    for (index, (time, term)) in (2..).zip([(10, 1), (20, 2), (20, 2), (20, 4), (30, 4), (40, 5)]) {
        let (timestamp, term) = (TimestampMs(time), Term(term));
        segments.append(Frame { timestamp, term, ..one_record(index, index - 2) });
        base = Base { timestamp, term, ..base_at(&segments) };
        if index == 4 {
            segments.roll(base.clone());
        }
    }
    flush(&mut segments, true).expect("there is room");
    (disk, segments, base)
}

#[test]
fn a_time_is_found_at_the_first_entry_that_is_not_older_and_never_below_the_start() {
    let found = |segments: &Segments| {
        [0, 10, 11, 20, 21, 30, 31, 40, 41].map(|time| match segments.offset_for_time(TimestampMs(time)) {
            TimeLocated::Known(offset) => offset.0,
            TimeLocated::Cold(job) => now(job.run()).expect("whole").0,
        })
    };
    for (cached, stride) in [(1 << 20, 100), (1_200, 100), (0, 100), (0, 1_000)] {
        let (disk, mut segments, base) = timed(cached, stride);
        let reopened = open_with(&disk.fork(), segments.options, &base);
        assert_eq!([found(&segments), found(&reopened)], [[0, 0, 1, 1, 4, 4, 5, 5, 6]; 2], "{cached} {stride}");
        assert!(segments.drop_before(Offset(2)).is_none());
        assert_eq!(found(&segments), [2, 2, 2, 2, 4, 4, 5, 5, 6], "{cached} {stride}");
    }
}

#[test]
fn a_time_needs_no_file_if_memory_has_its_entry_or_it_lies_before_the_log() {
    let is_known =
        |cached, time| matches!(timed(cached, 100).1.offset_for_time(TimestampMs(time)), TimeLocated::Known(_));
    assert_eq!([is_known(1 << 20, 20), is_known(0, 0), is_known(0, 1)], [true, true, false]);
}

#[test]
fn terms_entries_and_offsets_are_known_from_the_oldest_segment_through_the_last_entry() {
    let (_disk, mut segments, base) = timed(0, 100);
    let terms =
        |segments: &Segments| Vec::from_iter((0..9).map(|at| segments.term_of(LogIndex(at)).map_or(0, |term| term.0)));
    assert_eq!(terms(&segments), [0, 1, 1, 2, 2, 4, 4, 5, 0]);
    segments.base_moved(base.index);
    drop(segments.drop_before(Offset(4)).expect("the first one is trimmed"));
    assert_eq!(terms(&segments), [0, 0, 0, 0, 2, 4, 4, 5, 0]);
    assert_eq!((segments.active_base(), segments.oldest_sealed()), (LogIndex(4), None));
    assert!(matches!(segments.entries(LogIndex(4), LogIndex(9), 1), LocatedEntries::Compacted { first: LogIndex(5) }));
    assert!(matches!(segments.locate(Offset(3), 1), Located::Trimmed { start: Offset(4) }));
    assert_eq!([5, 6, 7].map(|at| matches!(segments.locate(Offset(at), 1), Located::AtTail)), [false, true, true]);
}

fn entries(segments: &Segments, lo: u64, hi: u64, bytes_max: u64) -> Vec<Entry> {
    match segments.entries(LogIndex(lo), LogIndex(hi), bytes_max) {
        LocatedEntries::Cached(entries) => entries,
        LocatedEntries::Cold(job) => now(job.run()).expect("whole"),
        LocatedEntries::Compacted { .. } => panic!("nothing was trimmed"),
    }
}

#[test]
fn each_kind_of_entry_comes_back_as_it_was_proposed() {
    let (_disk, mut segments) = new_log(SegmentsOptions { tail_cache_bytes: 0, ..options() });
    let (mut expected, record) = (Vec::new(), one_record(4, 0));
    for (index, kind, entry_type, items, data) in [
        (2, EntryKind::Empty, EntryType::EntryNormal, Vec::new(), Bytes::new()),
        (3, EntryKind::ConfChange, EntryType::EntryConfChangeV2, Vec::new(), "members".into()),
        (4, EntryKind::Commands, EntryType::EntryNormal, record.items, record.data),
    ] {
        segments.append(Frame { kind, term: Term(7), items, data: data.clone(), ..one_record(index, 0) });
        expected.push(Entry { index, term: 7, entry_type: entry_type as i32, data, ..Entry::default() });
    }
    assert_eq!(entries(&segments, 2, 5, 999), expected);
    flush(&mut segments, false).expect("there is room");
    assert_eq!(entries(&segments, 2, 5, 999), expected);
}

#[test]
fn a_read_ends_before_what_does_not_fit_though_what_follows_would() {
    let options = SegmentsOptions { tail_cache_bytes: 0, index_stride_bytes: 9_999, ..options() };
    let (_disk, mut segments) = new_log(options);
    let large = Frame { data: [&[0; 5][..], &batch_of(&[7; 900])].concat().into(), ..one_record(3, 1) };
    [one_record(2, 0), large, one_record(4, 2)].into_iter().for_each(|frame| segments.append(frame));
    for is_cached in [true, false] {
        let batches = match segments.locate(Offset(0), 500) {
            Located::Cached(batches) => batches,
            _ => read_cold(&segments, 0, 500).expect("whole"),
        };
        let frames = match segments.frames(indexes(2..5), 500) {
            LocatedFrames::Cached(bytes) => bytes,
            LocatedFrames::Cold(job) => now(job.run()).expect("whole"),
            LocatedFrames::Absent => panic!("they are kept"),
        };
        let read = Vec::from_iter(batches.iter().map(|read| (read.base_offset, read.count, read.timestamp)));
        assert_eq!(read, [(Offset(0), 1, TimestampMs(20))]);
        assert_eq!((entries(&segments, 2, 5, 500).len(), frames.len()), (1, 189));
        assert!(is_cached || read_cold(&segments, 2, 0).expect("one at least")[0].base_offset == Offset(2));
        if is_cached {
            flush(&mut segments, false).expect("there is room");
        }
    }
}

#[test]
fn a_read_that_has_enough_or_begins_at_a_known_frame_does_not_meet_the_damage_beside_it() {
    let (disk, segments) = sealed();
    let segments = open_with(&disk, segments.options, &base_at(&segments));
    assert!(disk.flip(&segment(2), position_of(&segments, 5), 1));
    for (from, bytes_max) in [(4, 0), (2, 76)] {
        assert_eq!(read_cold(&segments, from, bytes_max).expect("it is whole")[0].base_offset, Offset(from));
    }
    assert_eq!([6, 11, 12].map(|lo| entries(&segments, lo, lo + 1, 0)[0].index), [6, 11, 12]);
}

/// From here on, whoever reads an index file never gets an answer.
pub(super) fn forbid_indexes(disk: &SimDisk) {
    disk.inject(Fault { kind: OperationKind::Read, path_contains: "idx".into(), skip: 0, effect: FaultEffect::Hang });
}

#[test]
fn an_index_that_was_just_written_or_read_is_not_read_again() {
    let (disk, segments) = sealed();
    let reopened = open_with(&disk, segments.options, &base_at(&segments));
    read_cold(&reopened, 0, 1).expect("whole");
    let MadeLocated::Cold(made) = reopened.offset_for_made(TimestampMs(0), Offset(10)) else { panic!("it is on disk") };
    assert_eq!(now(made.run()).expect("whole"), Offset(10));
    forbid_indexes(&disk);
    for (segments, from) in [(&segments, 5), (&reopened, 5), (&reopened, 15)] {
        assert_eq!(read_cold(segments, from, 1).expect("whole")[0].base_offset, Offset(from));
    }
}

#[test]
fn the_eight_indexes_that_were_used_last_stay_in_memory() {
    let shelf = IndexShelf::default();
    let put = |first| shelf.put(LogIndex(first), Arc::default());
    [1, 2, 3, 4, 5, 6, 7, 8, 8].into_iter().for_each(put);
    assert!(shelf.get(LogIndex(1)).is_some());
    put(9);
    assert_eq!(Vec::from_iter((1..10).filter(|first| shelf.get(LogIndex(*first)).is_none())), [2]);
}

#[test]
fn an_index_has_one_frame_of_each_stride() {
    let len = |index_stride_bytes| {
        let (disk, ..) = timed(0, index_stride_bytes);
        disk.content(&segment(2).with_extension("idx")).expect("it is sealed").len()
    };
    assert_eq!([189, 190, 378, 379].map(len), [3, 2, 2, 1].map(|entries| 160 + 40 * entries));
}

#[test]
fn an_index_that_is_made_by_a_scan_is_as_good_as_the_lost_one() {
    let (disk, segments, base) = timed(0, 100);
    let segments = open_with(&disk, segments.options, &base);
    assert!(disk.lose_file(&segment(2).with_extension("idx")));
    assert_eq!([0, 1, 2].map(|from| read_cold(&segments, from, 1).expect("whole")[0].base_offset.0), [0, 1, 2]);
    assert!(disk.flip(&segment(2), 109, 1));
    assert_eq!(read_cold(&segments, 1, 1).expect("it lies behind the rot")[0].base_offset, Offset(1));
}

#[test]
fn a_file_without_index_that_ends_early_is_damage_under_its_own_name_and_then_read_as_far_as_it_goes() {
    let (disk, segments) = sealed();
    let mut segments = open_with(&disk, segments.options, &base_at(&segments));
    let file = now(disk.open(&segment(2), OpenMode::Existing, Lane::Bulk)).expect("it is there");
    now(file.set_len(position_of(&segments, 7))).expect("cut");
    assert!(disk.lose_file(&segment(2).with_extension("idx")));
    let damage = read_cold(&segments, 0, 1).expect_err("the scan meets its end");
    let expected = "/g/00000000000000000002.seg is damaged at position 1054: the file ends before its last entry";
    assert_eq!((damage.to_string(), segments.suspect(damage.file())), (expected.into(), Some(LogIndex(2))));
    assert_eq!(read_cold(&segments, 4, 1).expect("it lies before")[0].base_offset, Offset(4));
    assert!(read_cold(&segments, 5, 1).expect_err("it is gone").is_corruption());
    assert_eq!(segments.suspect(&segment(3)), None);
}

#[test]
fn a_history_goes_on_over_many_reads_and_says_what_is_missing() {
    let (_disk, mut segments) = new_log(options());
    let large = |index| Frame { items: Vec::new(), data: vec![1; 600_000].into(), ..one_record(index, 0) };
    (2..4).for_each(|index| segments.append(large(index)));
    flush(&mut segments, false).expect("there is room");
    segments.append(large(4));
    let to = segments.history_to(LogIndex(4)).expect("its segment is on disk");
    let mut history = now(to.begin()).expect("whole");
    let parts =
        [(); 3].map(|()| now(to.next(&mut history)).map(|frames| frames.len()).map_err(|error| error.to_string()));
    assert_eq!(parts, [Ok(1), Ok(1), Err("/g lacks the log from index 4 on; it was synced there through 4".into())]);
}

#[test]
fn a_walk_takes_a_bounded_part_of_memory_at_a_time_and_notices_a_frame_of_another_index() {
    let (_disk, segments) = unflushed();
    let through = |bytes_max| {
        let mut walk = Walk::new(GroupId(3), LogIndex(3), LogIndex(21), u64::MAX, None);
        now(segments.verify(walk.at(), bytes_max).part.expect("it is kept").run(&mut walk)).expect("whole");
        (walk.at().index.0, walk.bytes())
    };
    assert_eq!([378, 379].map(through), [(5, 378), (6, 567)]);

    // In the middle of the walk, and where it was to begin.
    for after in [2, 5] {
        let (disk, segments) = sealed();
        let file = now(disk.open(&segment(2), OpenMode::Existing, Lane::Bulk)).expect("it is there");
        let sixth = frame::encode(&chained(6)[4], &mut Room::default(), 0).bytes;
        now(file.write_at(position_of(&segments, 5), vec![sixth])).expect("there is room");
        let damage = walked(&segments, after, 9).1.expect_err("entry 5 is gone").to_string();
        assert!(damage.ends_with("at position 676: the frame does not follow the one before it"), "{damage}");
    }
}

#[test]
fn a_walk_begins_at_its_entry_also_where_the_index_knows_only_an_earlier_one() {
    let sum = |index_stride_bytes| {
        let (_disk, mut segments) = new_log(SegmentsOptions { tail_cache_bytes: 0, index_stride_bytes, ..options() });
        chained(9).into_iter().for_each(|frame| segments.append(frame));
        flush(&mut segments, false).expect("there is room");
        let (sum, ended) = walked(&segments, 5, 9);
        ended.map(|()| sum).expect("it is whole")
    };
    assert_eq!(sum(9_999), sum(100));
}

#[test]
fn frames_come_from_memory_only_if_the_first_wanted_one_is_there() {
    let (_disk, segments, _) = timed(189 + size_of::<CachedFrame>(), 100);
    let is_cached = |first| matches!(segments.frames(indexes(first..8), 999), LocatedFrames::Cached(_));
    assert_eq!([6, 7].map(is_cached), [false, true]);
}

/// The catalog's tail is its revision, which only a header tells.
#[test]
fn a_walk_into_an_unwritten_segment_begins_with_that_segments_header_also_behind_a_snapshot() {
    let (_disk, mut segments) = new_log(options());
    segments.reset(Base { index: LogIndex(9), ..founding() });
    segments.append(one_record(10, 0));
    segments.roll(Base { tail: Offset(77), ..base_at(&segments) });
    segments.append(one_record(11, 77));
    assert_eq!(walked(&segments, 10, 11).0.from, Offset(77));
}
