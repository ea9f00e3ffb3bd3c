//! What walks over a log notice, and how much of a log retention by size leaves.

use super::*;

/// A sealed segment of these entries, on disk alone.
fn sealed(frames: Vec<Frame>) -> (SimDisk, Segments) {
    let (disk, mut segments) = new_log(SegmentsOptions { tail_cache_bytes: 0, ..options() });
    let chain = frames.last().expect("an entry").chain;
    frames.into_iter().for_each(|frame| segments.append(frame));
    segments.roll(Base { chain, ..base_at(&segments) });
    flush(&mut segments, true).expect("there is room");
    (disk, segments)
}

/// The sum of a log whose only entry has this record, at this time of the log.
fn sum_of(record: RecordRef<'_>, timestamp: u64) -> WalkSum {
    let mut builder = BatchBuilder::new();
    builder.push(record).expect("it is small");
    let data = Bytes::from([&[0; 5][..], &builder.build()].concat());
    let chain = batch::chain_next(founding().chain, LogIndex(2), Term(1), Offset(0), batch::digest(&data));
    let (_disk, segments) = sealed(vec![Frame { data, chain, timestamp: TimestampMs(timestamp), ..one_record(2, 0) }]);
    let (sum, ended) = walked(&segments, 1, 2);
    ended.expect("it is whole");
    sum
}

#[test]
fn records_that_differ_in_any_part_have_different_digests() {
    let good = RecordRef { key: Some(b"k"), value: Some(b"v"), headers: &[("h", None)], timestamp: TimestampMs(1) };
    let digests = [
        good,
        RecordRef { key: Some(b"K"), ..good },
        RecordRef { value: Some(b"V"), ..good },
        RecordRef { key: Some(b"kv"), value: Some(b""), ..good },
        RecordRef { key: Some(b"kv"), value: None, ..good },
        RecordRef { headers: &[("H", None)], ..good },
        RecordRef { headers: &[("h", Some(b""))], ..good },
        RecordRef { timestamp: TimestampMs(2), ..good },
    ]
    .map(|record| sum_of(record, 20).records);
    assert_eq!(std::collections::BTreeSet::from_iter(&digests).len(), digests.len());

    let [earlier, later] = [19, 20].map(|timestamp| sum_of(good, timestamp));
    assert!(earlier.chain == later.chain && earlier.results != later.results, "what the chain leaves out counts, too");
}

#[test]
fn a_walk_ends_with_the_entry_that_fills_it_and_goes_on_only_behind_the_same_chain() {
    let frames = chained(9);
    let (_disk, segments) = sealed(frames.clone());
    let walk = |after, bytes_max, known| {
        let mut walk = Walk::new(GroupId(3), LogIndex(after), LogIndex(9), bytes_max, known);
        now(segments.verify(walk.at(), 1).part.expect("it is kept").run(&mut walk)).map(|()| walk.sum().through.0).ok()
    };
    let one = StoredFrame::of(&frames[0]).bytes();
    assert_eq!([one, one + 1].map(|bytes_max| walk(1, bytes_max, None)), [Some(2), Some(3)]);
    assert_eq!([2, 3].map(|at| walk(4, u64::MAX, Some((Offset(3), frames[at].chain)))), [Some(9), None]);
}

#[test]
fn a_scrub_reads_a_segment_to_its_last_entry_and_holds_each_against_the_chain() {
    let scrubbed = |segments: &Segments| {
        let (mut next, mut pieces) = (segments.scrub(LogIndex(2)).map(|(_, piece)| piece), 0);
        while let Some(piece) = next {
            (next, pieces) = (now(piece.run(1))?, pieces + 1);
        }
        Ok::<_, SegmentsError>(pieces)
    };
    let (disk, segments) = sealed(chained(9));
    assert!(scrubbed(&segments).expect("it is whole") > 1);
    assert!(segments.scrub(LogIndex(3)).is_none(), "the active one is left out");
    assert!(disk.flip(&segment(2), segments.oldest().summary.end - 1, 1));
    assert!(scrubbed(&segments).expect_err("it is rotten").is_corruption());

    let mut forged = chained(9);
    forged[7].data = [&[1], &forged[7].data[1..]].concat().into();
    assert!(scrubbed(&sealed(forged).1).expect_err("it is forged").to_string().contains("hash chain"));
}

#[test]
fn retention_by_size_leaves_at_least_its_bytes_and_the_active_segment() {
    let (_disk, mut segments) = new_log(options());
    grow_to(&mut segments, 4);
    let index = segments.last_index().next().0;
    segments.append(one_record(index, index - 2));
    let mut left = segments.bytes();
    let mut before = Offset(0);
    for Segment { summary, .. } in segments.segments.iter().take(3) {
        left -= summary.end;
        assert_eq!([left + 1, left].map(|bytes| segments.offset_leaving(bytes)), [before, summary.tail]);
        before = summary.tail;
    }
    assert_eq!([0, u64::MAX].map(|bytes| segments.offset_leaving(bytes)), [before, Offset(0)]);
    let [first, second, third] = [0, 1, 2].map(|number| segments.segments[number].summary.clone());
    let below_third = |bytes| segments.offset_leaving_below(third.tail, bytes);
    assert_eq!([0, second.end, second.end + 1].map(below_third), [second.tail, first.tail, Offset(0)]);
    assert_eq!(segments.bytes_after(second.tail), segments.bytes() - first.end - second.end);
    drop(segments.drop_before(Offset(1)));
    assert_eq!(segments.offset_leaving(u64::MAX), Offset(1), "never below the start");
}

#[test]
fn a_walk_is_told_what_is_kept_and_where_to_go_on_behind_damage() {
    let (_disk, mut segments) = repairing::sealed();
    let at = |segments: &Segments, index, is_placed| {
        let ToVerify { kept, first, next_start, part } =
            segments.verify(WalkAt { index: LogIndex(index), is_placed }, 1);
        (kept.start.0..kept.end.0, first.0, next_start.map(|start| start.0), part.is_some())
    };
    assert_eq!(at(&segments, 5, true), (2..22, 0, Some(11), true));
    assert_eq!(at(&segments, 11, true), (2..22, 0, Some(11), true), "the header may be all that is damaged");
    assert_eq!(at(&segments, 11, false), (2..22, 0, Some(21), true));
    assert_eq!(at(&segments, 21, false), (2..22, 0, None, false));
    segments.base_moved(LogIndex(21));
    drop(segments.drop_before(Offset(13)));
    assert_eq!(at(&segments, 5, true), (12..22, 10, Some(11), false));
}

#[test]
fn a_walk_notices_an_entry_that_is_missing_and_a_header_of_another_log() {
    let (disk, segments) = sealed(chained(9));
    let file = now(disk.open(&segment(2), OpenMode::Existing, Lane::Bulk)).expect("it is there");
    now(file.set_len(109 + 5 * 189)).expect("cut");
    let (sum, ended) = walked(&segments, 1, 9);
    assert!(sum.through == LogIndex(6) && ended.is_err_and(|error| error.is_corruption()));

    let ((_disk, mut segments), frames) = (new_log(options()), chained(9));
    frames[..4].iter().for_each(|frame| segments.append(frame.clone()));
    segments.roll(Base { chain: Digest([9; 32]), ..base_at(&segments) });
    frames[4..].iter().for_each(|frame| segments.append(frame.clone()));
    flush(&mut segments, true).expect("there is room");
    let (sum, ended) = walked(&segments, 1, 9);
    assert!(sum.through == LogIndex(5) && ended.is_err_and(|error| error.file() == segment(6)));
}

#[test]
fn a_sum_tells_where_its_stretch_ends_and_only_a_single_entry_has_digests_of_records() {
    let frames = chained(9);
    let (_disk, segments) = sealed(frames.clone());
    let [one, two] = [5, 6].map(|through| walked(&segments, 4, through).0);
    assert_eq!((one.tail, one.chain, one.records.len()), (Offset(4), frames[3].chain, 1));
    assert_eq!((two.tail, two.chain, two.records.len()), (Offset(5), frames[4].chain, 0));
}
