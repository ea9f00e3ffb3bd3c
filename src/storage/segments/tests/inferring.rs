//! What opening makes of segments that are not what their names, their indexes or their neighbours say.

use super::opening::{in_one_term, index_of, log_of, opened, set_len};
use super::repairing::position_of;
use super::*;
use crate::disk::replace_file;

fn write(disk: &SimDisk, first: u64, position: u64, bytes: Bytes) {
    let file = now(disk.open(&segment(first), OpenMode::Existing, Lane::Bulk)).expect("it is there");
    now(file.write_at(position, vec![bytes])).expect("there is room");
}

fn encoded(index: u64, term: u64) -> Bytes {
    frame::encode(&Frame { term: Term(term), ..one_record(index, index - 2) }, &mut Room::default(), 0).bytes
}

/// What is to be mended, or why the log is refused.
fn verdict(disk: &SimDisk, base: &Base) -> Result<String, String> {
    let short = |text: String| text.replace("/g/000000000000000000", "");
    let segments = opened(disk, GroupId(3), base).map_err(|error| short(error.to_string()))?;
    Ok(short(segments.open_report().damaged.join(", ")))
}

#[test]
fn a_log_without_any_segment_is_missing_and_a_directory_that_cannot_be_listed_is_not() {
    let (disk, _, base) = in_one_term();
    fail(&disk, OperationKind::Read, DIR, 0);
    assert_eq!(verdict(&disk, &base), Err("read of /g failed".into()));
    assert!([2, 12, 22].iter().all(|first| disk.lose_file(&segment(*first))));
    for disk in [disk, SimDisk::new()] {
        assert_eq!(
            verdict(&disk, &base),
            Err("/g lacks the log from index 2 on; it was synced there through 24".into())
        );
    }
}

#[test]
fn a_write_that_fails_while_opening_stops_the_node_and_is_no_damage() {
    for (kind, first) in [(OperationKind::SetLen, 2), (OperationKind::Sync, 2), (OperationKind::SetLen, 22)] {
        let (disk, _, base) = in_one_term();
        write(&disk, first, 3_000, "left over".into());
        fail(&disk, kind, segment(first), 0);
        let failed = opened(&disk, GroupId(3), &base).err().expect("it fails");
        assert_eq!((failed.must_stop(), failed.file()), (true, &*segment(first)), "{kind:?}");
    }
}

#[test]
fn an_index_is_made_anew_without_a_change_to_a_segment_that_is_whole() {
    let (disk, _, base) = in_one_term();
    let index = disk.content(&index_of(12));
    assert!(disk.lose_file(&index_of(12)));
    disk.record_log();
    let report = OpenReport { rebuilt: vec![index_of(12)], ..OpenReport::default() };
    assert_eq!(*open_with(&disk, options(), &base).open_report(), report);
    assert!(disk.take_log().iter().all(|operation| operation.path != segment(12)));
    assert_eq!(disk.content(&index_of(12)), index);
}

#[test]
fn an_end_that_cannot_be_read_is_cut_and_reported_only_if_there_is_one() {
    let (disk, segments, base) = in_one_term();
    let end = position_of(&segments, 5);
    for (len, cut) in [(end + 1, Some((segment(22), end))), (end, None)] {
        set_len(&disk, &segment(22), len);
        // Behind the open, the header, two lengths and the frames.
        fail(&disk, OperationKind::Read, segment(22), 5);
        assert_eq!(*open_with(&disk, options(), &base).open_report(), OpenReport { cut, ..OpenReport::default() });
    }
}

#[test]
fn a_segment_under_another_name_or_of_another_term_than_the_next_one_says_is_named() {
    let (disk, _, base) = in_one_term();
    write(&disk, 22, 0, disk.content(&segment(12)).expect("it is there"));
    let renamed = "22.seg is damaged at position 0: the segment's first index does not match its file name";
    assert_eq!(verdict(&disk, &base), Ok(renamed.into()));

    let (disk, segments, base) = in_one_term();
    assert!(disk.lose_file(&index_of(12)));
    write(&disk, 12, position_of(&segments, 11), encoded(21, 2));
    let other_term = "12.seg is damaged at position 1999: the last entry's term does not match the next segment";
    assert_eq!(verdict(&disk, &base), Err(other_term.into()));
}

#[test]
fn a_segment_behind_the_base_that_cannot_be_read_does_not_count_as_never_begun() {
    let (disk, segments, _) = in_one_term();
    let base = Base { index: LogIndex(21), tail: Offset(20), timestamp: TimestampMs(210), ..founding() };
    assert!(disk.flip(&segment(12), position_of(&segments, 5), 1) && disk.lose_file(&index_of(12)));
    assert!(disk.flip(&segment(22), 0, 1));
    // The second open, and the look at its bytes.
    for skip in [2, 3] {
        fail(&disk, OperationKind::Read, segment(22), skip);
        assert_eq!(verdict(&disk, &base), Err("22.seg is damaged at position 0: no segment starts here".into()));
    }
}

/// Entries 12 to 14 are of term 1 and the others of term 2. Entry 13 is rotten, and a stray frame takes another's place.
#[test]
fn stray_frames_in_a_damaged_segment_add_no_terms() {
    for (place, (index, term), is_known) in
        [(17, (12, 1), true), (17, (16, 3), true), (17, (22, 3), true), (17, (17, 1), false), (21, (21, 3), false)]
    {
        let (disk, segments, base) = log_of(GroupId(3), |index| 1 + index / 15);
        assert!(disk.lose_file(&index_of(12)) && disk.flip(&segment(12), position_of(&segments, 3), 1));
        write(&disk, 12, position_of(&segments, place - 10), encoded(index, term));
        let runs = opened(&disk, GroupId(3), &base).map(|segments| segments.term_runs());
        let expected = is_known.then(|| vec![(LogIndex(1), Term(1)), (LogIndex(15), Term(2))]);
        assert_eq!(runs.ok(), expected, "{index} of term {term}");
    }
}

#[test]
fn a_term_that_begins_with_the_last_entry_of_a_damaged_segment_is_known_whatever_lies_behind_it() {
    let (disk, segments, base) = log_of(GroupId(3), |index| 1 + index / 21);
    assert!(disk.lose_file(&index_of(12)) && disk.flip(&segment(12), position_of(&segments, 3), 1));
    write(&disk, 12, position_of(&segments, 12), encoded(22, 3));
    let segments = open_with(&disk, options(), &base);
    assert_eq!(segments.term_runs(), [(LogIndex(1), Term(1)), (LogIndex(21), Term(2))]);
    assert_eq!(segments.offsets_of(LogIndex(12)), Some(Offset(10)..Offset(20)));
}

#[test]
fn an_index_that_tells_of_more_than_the_next_segment_allows_is_not_believed() {
    let (disk, _, base) = in_one_term();
    let (longer, mut segments) = new_log(options());
    (2..23).for_each(|index| segments.append(one_record(index, index - 2)));
    segments.roll(base_at(&segments));
    flush(&mut segments, true).expect("there is room");
    assert!(disk.restore_file_from(&longer, &index_of(2)) && disk.flip(&segment(2), 0, 1));
    assert_eq!(verdict(&disk, &base), Err("02.seg is damaged at position 0: no segment starts here".into()));
}

#[test]
fn the_index_of_the_active_segment_is_believed_to_the_last_byte_and_only_if_it_is_its_own() {
    let log = |state: &'static str| {
        let disk = SimDisk::new();
        let mut segments = open_with(&disk, options(), &Base { state: state.into(), ..founding() });
        (2..22).for_each(|index| segments.append(one_record(index, index - 2)));
        flush(&mut segments, true).expect("there is room");
        (disk, segments.bytes(), base_at(&segments))
    };
    let (disk, end, base) = log("state");
    set_len(&disk, &segment(2), end);
    assert_eq!(*open_with(&disk, options(), &base).open_report(), OpenReport::default());
    let others = log("own").0.content(&index_of(2)).expect("it is there");
    now(replace_file(&disk, &index_of(2), others)).expect("there is room");
    let report = OpenReport { removed: vec![index_of(2)], ..OpenReport::default() };
    assert_eq!(*open_with(&disk, options(), &base).open_report(), report);
}

#[test]
fn a_damaged_header_says_what_is_wrong_with_it() {
    let whole = header::SegmentHeader { group: GroupId(3), starts_log: true, base: founding() }.encode();
    let with_len = |len: u32| [&whole[..24], &len.to_le_bytes(), &whole[28..]].concat();
    let len_max = (23 << 20) + (64 << 10);
    for (bytes, what) in [
        (whole[..31].to_vec(), "the file is shorter than a segment's header"),
        (whole[..32].to_vec(), "the segment header's checksum does not match"),
        ([b"B", &whole[1..]].concat(), "no segment starts here"),
        (with_len(len_max), "the segment header's checksum does not match"),
        (with_len(len_max + 1), "the base snapshot's length is out of range"),
    ] {
        let (disk, ..) = in_one_term();
        now(replace_file(&disk, &segment(2), bytes.into())).expect("there is room");
        let (found, _) = report(&disk, &segment(2));
        assert_eq!((found.reaches(), found.chain, found.ending), (None, None, Ending::Exact));
        assert_eq!((found.header, found.damage.len()), (Err(what.into()), 1));
    }
}

#[test]
fn an_index_tells_nothing_of_a_damaged_segment_that_it_is_not_of_or_does_not_lead_to() {
    let (disk, segments, base) = in_one_term();
    assert!(disk.flip(&segment(2), position_of(&segments, 3), 1));
    now(disk.rename(&index_of(12), &index_of(2))).expect("renamed");
    assert_eq!(verdict(&disk, &base), Ok("02.seg is damaged at position 298: no frame starts here".into()));

    let ((disk, ..), (shorter, mut segments)) = (in_one_term(), new_log(options()));
    (2..9).for_each(|index| segments.append(one_record(index, index - 2)));
    segments.roll(base_at(&segments));
    flush(&mut segments, true).expect("there is room");
    assert!(disk.restore_file_from(&shorter, &index_of(2)));
    assert!(disk.lose_file(&index_of(12)) && disk.flip(&segment(12), 0, 1));
    assert_eq!(verdict(&disk, &base), Err("12.seg is damaged at position 0: no segment starts here".into()));
}

#[test]
fn an_index_that_is_cut_short_is_made_anew_and_a_whole_one_tells_the_length_of_a_segment_that_is() {
    let (disk, whole, base) = in_one_term();
    for len in [0, 11, 119, 120] {
        set_len(&disk, &index_of(12), len);
        assert_eq!(open_with(&disk, options(), &base).open_report().rebuilt, [index_of(12)], "{len}");
    }
    set_len(&disk, &segment(12), 1_000);
    assert_eq!(open_with(&disk, options(), &base).bytes(), whole.bytes());
}

#[test]
fn an_unfinished_file_is_not_taken_for_the_index_of_a_lost_segment() {
    let (disk, segments, base) = in_one_term();
    assert!(disk.lose_file(&index_of(12)) && disk.flip(&segment(12), position_of(&segments, 3), 1));
    now(disk.open(&segment(15).with_extension("part"), OpenMode::CreateNew, Lane::Bulk)).expect("created");
    assert_eq!(verdict(&disk, &base), Ok("12.seg is damaged at position 298: no frame starts here".into()));
}

#[test]
fn a_lost_segment_with_a_damaged_index_begins_where_the_one_before_it_ends() {
    let (disk, _, base) = in_one_term();
    assert!(disk.lose_file(&segment(12)) && disk.flip(&index_of(12), 40, 1));
    assert_eq!(verdict(&disk, &base), Ok("/g lacks the log from index 12 on; it was synced there through 21".into()));
    assert_eq!(Vec::from_iter(open_with(&disk, options(), &base).damaged()), [LogIndex(12)]);
}
