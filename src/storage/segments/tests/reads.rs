//! How much a read returns, where it looks, and what it says of a file that is gone.

use super::repairing::{indexes, position_of, sealed, unflushed};
use super::*;
use std::ops::Range;

/// Bytes of [`one_record`]'s frame, of its batch, and of its entry as Raft counts.
const FRAME: usize = 189;
const BATCH: usize = 76;
const ENTRY: u64 = 113;

/// The indexes of the frames that another node would be sent.
fn frames(segments: &Segments, wanted: Range<u64>, bytes_max: usize) -> Option<Result<Vec<u64>, SegmentsError>> {
    let bytes = match segments.frames(indexes(wanted), bytes_max) {
        LocatedFrames::Cached(bytes) => Ok(bytes),
        LocatedFrames::Cold(job) => now(job.run()),
        LocatedFrames::Absent => return None,
    };
    Some(bytes.map(|bytes| StoredFrame::all_in(bytes).expect("whole").iter().map(|frame| frame.index().0).collect()))
}

#[test]
fn a_read_takes_all_that_fits_to_the_byte_and_one_at_least() {
    let (_disk, mut segments) = new_log(SegmentsOptions { index_stride_bytes: 1_000, ..options() });
    (2..6).for_each(|index| segments.append(one_record(index, index - 2)));
    for is_cached in [true, false] {
        let batches = |bytes_max| match segments.locate(Offset(0), bytes_max) {
            Located::Cached(batches) if is_cached => batches.len(),
            _ => read_cold(&segments, 0, bytes_max).expect("whole").len(),
        };
        assert_eq!([0, 2 * BATCH - 1, 2 * BATCH, usize::MAX].map(batches), [1, 1, 2, 4]);
        let entries = |(lo, hi, bytes_max)| match segments.entries(LogIndex(lo), LogIndex(hi), bytes_max) {
            LocatedEntries::Cached(entries) => entries.len(),
            LocatedEntries::Cold(job) => now(job.run()).expect("whole").len(),
            LocatedEntries::Compacted { .. } => panic!("nothing was trimmed"),
        };
        assert_eq!([(2, 9, 0), (2, 9, 2 * ENTRY - 1), (2, 9, 2 * ENTRY), (2, 9, u64::MAX)].map(entries), [1, 1, 2, 4]);
        assert_eq!([(3, 5, 999), (3, 3, 999), (6, 9, 999)].map(entries), [2, 0, 0]);
        let sent = |bytes_max| frames(&segments, 3..9, bytes_max).expect("kept").expect("whole");
        assert_eq!([0, 2 * FRAME - 1, 2 * FRAME, 9_999].map(sent), [&[3][..], &[3], &[3, 4], &[3, 4, 5]]);
        if is_cached {
            segments.set_tail_cache_bytes(0);
            assert!(matches!(segments.locate(Offset(0), 1), Located::Cached(_)), "what is not written stays");
            flush(&mut segments, false).expect("there is room");
        }
    }
}

#[test]
fn written_frames_leave_memory_as_soon_as_the_cache_is_made_smaller_or_others_come() {
    let (_disk, mut segments) = new_log(options());
    (2..5).for_each(|index| segments.append(one_record(index, index - 2)));
    flush(&mut segments, false).expect("there is room");
    let cached = |segments: &Segments| [0, 1, 2].map(|at| matches!(segments.locate(Offset(at), 1), Located::Cached(_)));
    assert_eq!(cached(&segments), [true; 3]);
    segments.set_tail_cache_bytes(2 * (FRAME + size_of::<CachedFrame>()));
    assert_eq!(cached(&segments), [false, true, true]);
    segments.append(one_record(5, 3));
    assert_eq!(cached(&segments), [false, false, true]);
}

#[test]
fn another_node_gets_the_frames_that_it_asks_for_as_far_as_they_are_whole() {
    for (_disk, segments) in [unflushed(), sealed()] {
        for wanted in [2..4, 11..12, 12..15, 21..22] {
            assert_eq!(frames(&segments, wanted.clone(), 9_999).expect("kept").expect("whole"), Vec::from_iter(wanted));
        }
        assert!([1..5, 22..25, 5..5].into_iter().all(|wanted| frames(&segments, wanted, 9_999).is_none()));
    }
    let (disk, segments) = sealed();
    assert!(disk.flip(&segment(2), position_of(&segments, 5) + 20, 1));
    assert_eq!(frames(&segments, 3..9, 9_999).expect("kept").expect("the first ones are whole"), [3, 4]);
    assert!(frames(&segments, 5..9, 9_999).expect("kept").expect_err("the first is rotten").is_corruption());
}

/// An entry with a batch for each of these times of its producer; `None` for one that was refused.
fn made_at(index: u64, mut offset: u64, times: &[Option<u64>]) -> Frame {
    let (mut data, mut items) = (Vec::new(), Vec::new());
    for time in times {
        let mut builder = BatchBuilder::new();
        let record = |timestamp| RecordRef { timestamp: TimestampMs(timestamp), ..RecordRef::default() };
        [1, time.unwrap_or(9_999)].into_iter().for_each(|timestamp| builder.push(record(timestamp)).expect("small"));
        let result = match time {
            Some(_) => CommandResult::Appended { offset: Offset(offset), count: 2 },
            None => CommandResult::Rejected(Rejection::NotFound),
        };
        offset += time.map_or(0, |_| 2);
        items.push(Item { result, batch_at: Some(data.len() as u32) });
        data.extend_from_slice(&builder.build());
    }
    Frame { items, data: data.into(), ..one_record(index, 0) }
}

#[test]
fn a_search_by_the_producers_time_passes_over_all_that_is_older_also_after_a_restart() {
    let (disk, mut segments) = new_log(options());
    let entries: [&[Option<u64>]; 5] =
        [&[Some(100)], &[Some(300), Some(200)], &[Some(50), None], &[Some(60)], &[Some(70), Some(400)]];
    for (index, times) in (2..).zip(entries) {
        segments.append(made_at(index, segments.tail().0, times));
        if index == 4 {
            segments.roll(base_at(&segments));
        }
    }
    flush(&mut segments, true).expect("there is room");
    let base = base_at(&segments);
    // Time, from where, and the offset of the entry.
    for (time, from, expected) in
        [(100, 0, 0), (101, 0, 2), (300, 3, 3), (301, 0, 10), (300, 6, 8), (60, 8, 8), (400, 0, 10), (401, 0, 14)]
    {
        for segments in [&segments, &open_with(&disk.fork(), options(), &base)] {
            let found = match segments.offset_for_made(TimestampMs(time), Offset(from)) {
                MadeLocated::Known(offset) => offset,
                MadeLocated::Cold(job) => now(job.run()).expect("whole"),
            };
            assert_eq!(found, Offset(expected), "{time} from {from}");
        }
    }
    assert!(segments.drop_before(Offset(1)).is_none());
    assert!(matches!(segments.offset_for_made(TimestampMs(0), Offset(0)), MadeLocated::Known(Offset(1))));
}

#[test]
fn where_older_programs_left_no_times_a_producer_may_have_been_an_hour_ahead() {
    let may_hold = |time| index::may_hold(index::UNKNOWN, TimestampMs(5), TimestampMs(time));
    assert_eq!([3_600_005, 3_600_006].map(may_hold), [true, false]);
}

#[test]
fn a_file_that_was_trimmed_meanwhile_is_no_damage_and_neither_is_a_failed_read() {
    let (disk, mut segments) = sealed();
    fail(&disk, OperationKind::Read, segment(2), 1);
    assert!(matches!(read_cold(&segments, 0, 1), Err(SegmentsError::ReadFailed { .. })));
    let Located::Cold(read) = segments.locate(Offset(0), 1) else { panic!("nothing is cached") };
    segments.base_moved(LogIndex(21));
    now(segments.drop_before(Offset(10)).expect("the first one is trimmed").run()).expect("it goes");
    assert!(matches!(now(read.run()), Err(SegmentsError::Removed { file }) if file == segment(2)));
}

#[test]
fn an_index_or_a_base_of_another_segment_is_not_believed() {
    let (disk, segments) = sealed();
    let segments = open_with(&disk, segments.options, &base_at(&segments));
    let index = |first| segment(first).with_extension("idx");
    now(disk.rename(&index(2), &index(12))).expect("renamed");
    assert_eq!(read_cold(&segments, 13, 1).expect("it is found by scanning")[0].base_offset, Offset(13));

    now(disk.rename(&segment(12), &segment(2))).expect("renamed");
    let BaseLocated::Cold(base) = segments.oldest_base() else { panic!("it is on disk") };
    assert!(now(base.run()).expect_err("it is another's").is_corruption());
}

#[test]
fn a_state_is_made_from_the_newest_whole_segment_that_begins_before_it() {
    let replayed = |segments: &Segments, index| {
        let to = segments.history_to(LogIndex(index))?;
        let mut history = now(to.begin()).expect("whole");
        let begins = history.base().index.0;
        let frames = now(to.next(&mut history)).expect("whole");
        assert!(now(to.next(&mut history)).expect("whole").is_empty());
        assert_eq!(frames, chained(index)[begins as usize - 1..]);
        let Base { tail, timestamp, chain, .. } = *history.base();
        assert_eq!((tail.0, timestamp.0, chain), (index - 1, index * 10, chained(index)[index as usize - 2].chain));
        Some(begins)
    };
    assert_eq!(replayed(&unflushed().1, 5), None, "nothing is on disk");
    let (_disk, mut segments) = sealed();
    assert_eq!([5, 11, 15, 22].map(|index| replayed(&segments, index)), [Some(1), Some(11), Some(11), None]);
    segments.segments[1].is_damaged = true;
    assert_eq!([11, 15].map(|index| replayed(&segments, index)), [Some(1), None]);
}

#[test]
fn errors_tell_what_the_caller_must_do() {
    let file = Path::new("/g/file");
    let of = io::Error::from;
    let (found, wanted) = (GroupId(1), GroupId(2));
    // Whether the node stops, it is damage, the file is to be mended, it passes.
    for (error, expected) in [
        (SegmentsError::write(file, of(io::ErrorKind::QuotaExceeded)), [false, false, false, true]),
        (SegmentsError::write(file, of(io::ErrorKind::FileTooLarge)), [true, false, false, false]),
        (SegmentsError::sync(file, of(io::ErrorKind::StorageFull)), [true, false, false, false]),
        (SegmentsError::read(file, of(io::ErrorKind::Other)), [false, false, true, false]),
        (SegmentsError::read(file, of(io::ErrorKind::NotFound)), [false, false, true, false]),
        (SegmentsError::corrupt(file, 0, "rot"), [false, true, true, false]),
        (SegmentsError::OtherGroup { file: file.into(), found, wanted }, [false, true, true, false]),
        (SegmentsError::ends_early(file, LogIndex(5), LogIndex(9)), [false, true, true, false]),
    ] {
        let told = [error.must_stop(), error.is_corruption(), error.is_unreadable(), error.is_no_space()];
        assert_eq!(told, expected, "{error}");
    }
    let missing = SegmentsError::ends_early(file, LogIndex(5), LogIndex(9));
    assert_eq!(missing.to_string(), "/g lacks the log from index 5 on; it was synced there through 9");
}

#[test]
fn a_stretch_of_the_index_has_the_highest_time_of_all_its_entries() {
    let (_disk, mut segments) = new_log(SegmentsOptions { index_stride_bytes: 10_000, ..options() });
    for (index, time) in [(2, 100), (3, 300), (4, 200)] {
        segments.append(made_at(index, segments.tail().0, &[Some(time)]));
    }
    assert!(matches!(segments.offset_for_made(TimestampMs(300), Offset(0)), MadeLocated::Known(Offset(0))));
}

#[test]
fn a_read_of_several_megabytes_returns_that_much() {
    let (_disk, mut segments) = new_log(SegmentsOptions { segment_bytes: 1 << 30, tail_cache_bytes: 0, ..options() });
    let data = Bytes::from([&[0; 5][..], &batch_of(&[7; 100_000])].concat());
    (2..62).for_each(|index| segments.append(Frame { data: data.clone(), ..one_record(index, index - 2) }));
    flush(&mut segments, true).expect("written");
    let batches = read_cold(&segments, 0, 5_000_000).expect("intact");
    assert!((40..50).contains(&batches.len()), "{} batches of 100 kB", batches.len());
    assert!(batches.iter().map(|batch| batch.base_offset.0).eq(0..batches.len() as u64));
}
