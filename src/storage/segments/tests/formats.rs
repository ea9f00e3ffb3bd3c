//! The bytes of headers and index files as `docs/formats/segments.md` draws them, and what inspection makes of odd ones.

use super::inspect::Damage;
use super::opening::set_len;
use super::repairing::{position_of, sealed};
use super::*;
use crate::segments::link::Link;
use balsa_common::limits::{ENTRY_BYTES_MAX, ENTRY_COMMANDS_MAX};

fn numbers(all: &[u64]) -> Vec<u8> {
    all.iter().flat_map(|number| number.to_le_bytes()).collect()
}

fn crc(bytes: &[u8]) -> [u8; 4] {
    crc32c::crc32c(bytes).to_le_bytes()
}

fn view(frame: &Frame) -> frame::FrameView {
    frame::encode(frame, &mut Room::default(), 0)
}

fn write(disk: &SimDisk, first: u64, position: u64, bytes: impl Into<Bytes>) {
    let file = now(disk.open(&segment(first), OpenMode::Existing, Lane::Bulk)).expect("it is there");
    now(file.write_at(position, vec![bytes.into()])).expect("there is room");
}

#[test]
fn a_header_has_the_golden_bytes_and_a_later_version_is_not_read() {
    let (tail, timestamp, chain) = (Offset(7), TimestampMs(90), Digest([5; 32]));
    let base = Base { index: LogIndex(9), term: Term(2), tail, timestamp, chain, ..founding() };
    let header = header::SegmentHeader { group: GroupId(3), starts_log: true, base };
    let of_version = |version| {
        let fixed = [&b"balsaseg"[..], &[version, 0, 0, 0, 1, 0, 0, 0], &numbers(&[3]), &[77, 0, 0, 0]].concat();
        let base = [&numbers(&[9, 2, 7, 90])[..], &[5; 32], &[0, 0, 0, 0, 5, 0, 0, 0], b"state"].concat();
        Bytes::from([&fixed[..], &crc(&[&fixed[..], &base].concat()), &base].concat())
    };
    assert_eq!(header.encode(), of_version(1));
    assert_eq!([1, 2].map(|version| header::SegmentHeader::decode(&of_version(version))), [Some(header), None]);
}

#[test]
fn an_index_file_has_the_golden_bytes_and_no_flipped_bit_changes_what_it_tells() {
    let disk = SimDisk::new();
    let mut segments = open_with(&disk, options(), &Base { tail: Offset(7), timestamp: TimestampMs(5), ..founding() });
    [(2, 7), (3, 8)]
        .into_iter()
        .for_each(|(index, at)| segments.append(Frame { term: Term(4), ..one_record(index, at) }));
    segments.roll(Base { term: Term(4), ..base_at(&segments) });
    flush(&mut segments, true).expect("there is room");

    let (entries, times) = (numbers(&[2, 7, 20, 109, 3, 8, 30, 298]), numbers(&[1, 1]));
    let fixed = numbers(&[1, 1, 7, 5, 1, 109, 487, 3, 9, 30, 2]);
    let summary = [&fixed[..], &crc(&entries), &[2, 0, 0, 0], &numbers(&[1]), &numbers(&[1, 1, 2, 4])].concat();
    let parts = [&b"balsaidx"[..], &[1, 0, 0, 0], &crc(&summary), &summary, &entries, &crc(&times), &[0; 4], &times];
    let file = disk.content(&segment(2).with_extension("idx")).expect("it is sealed");
    assert_eq!(file, parts.concat());

    let read = |bytes: &[u8]| index::decode_summary(bytes).and_then(|(_, at)| index::decode_entries(at, bytes));
    let without_times = read(&file[..file.len() - 1]).expect("they are not needed");
    for at in (0..file.len()).filter(|at| !(220..224).contains(at)) {
        let mut flipped = file.to_vec();
        flipped[at] ^= 2;
        assert_eq!(read(&flipped), (at >= 216).then(|| without_times.clone()), "{at}");
    }
}

#[test]
fn a_frame_whose_checksums_hold_is_none_if_its_kind_result_or_batch_is_none() {
    for (at, expected) in [(8, "kind is unknown"), (80, "items cannot be decoded"), (104, "items cannot be decoded")] {
        let mut bytes = view(&one_record(2, 0)).bytes.to_vec();
        bytes[at] = 250;
        let sum = crc(&bytes[8..108]);
        bytes[4..8].copy_from_slice(&sum);
        assert!(matches!(frame::parse(&bytes.into()), frame::Parsed::Broken(what) if what.ends_with(expected)), "{at}");
    }
}

#[test]
fn the_chain_goes_by_the_last_tail_that_a_frames_results_state() {
    let appended = CommandResult::Appended { offset: Offset(4), count: 2 };
    let repeated = CommandResult::Repeated { offset: Offset(1), count: 1 };
    let (done, stepped) =
        (CommandResult::Done { value: 9, extra: 1 }, CommandResult::Stepped { value: 3, tail: Offset(8) });
    for (group, results, expected) in [
        (GroupId(3), vec![appended, repeated, done], Some(6)),
        (GroupId(3), vec![appended, stepped], Some(8)),
        (GroupId(3), vec![done], None),
        (GroupId::CATALOG, vec![done, CommandResult::Rejected(Rejection::NotFound)], Some(9)),
    ] {
        let items = results.into_iter().map(|result| Item { result, batch_at: None }).collect();
        assert_eq!(view(&Frame { items, ..one_record(2, 0) }).stated_tail(group), expected.map(Offset));
    }
}

#[test]
fn an_entry_follows_only_with_the_next_index_and_no_earlier_term_or_time() {
    let base = Base { index: LogIndex(4), term: Term(2), timestamp: TimestampMs(50), ..founding() };
    let follows = |(index, term, timestamp)| {
        let frame = Frame { term: Term(term), timestamp: TimestampMs(timestamp), ..one_record(index, 0) };
        let chain = batch::chain_next(base.chain, frame.index, frame.term, base.tail, batch::digest(&frame.data));
        Link::behind(GroupId(3), &base).follow(&view(&Frame { chain, ..frame })).is_ok()
    };
    assert_eq!([(5, 2, 50), (5, 3, 60)].map(follows), [true; 2]);
    assert_eq!([(4, 2, 50), (6, 2, 50), (5, 1, 50), (5, 2, 49)].map(follows), [false; 4]);
}

#[test]
fn inspection_names_the_records_of_each_damage_and_of_an_entry_that_was_altered() {
    let (disk, segments) = sealed();
    let altered = Frame { data: [&[1], &one_record(9, 7).data[1..]].concat().into(), ..chained(9).remove(7) };
    write(&disk, 2, position_of(&segments, 9), view(&altered).bytes);
    [3, 4, 6].into_iter().for_each(|index| assert!(disk.flip(&segment(2), position_of(&segments, index) + 150, 1)));
    let (found, frames) = report(&disk, &segment(2));
    assert_eq!(Vec::from_iter(frames.iter().map(|frame| frame.index.0)), [2, 5, 7, 8, 9, 10, 11]);
    let damage = |index, after, offsets: std::ops::Range<u64>, what: &str| Damage {
        position: position_of(&segments, index),
        what: what.into(),
        after: LogIndex(after),
        offsets: Offset(offsets.start)..Offset(offsets.end),
    };
    let expected = [
        damage(3, 2, 1..3, "the frame data's checksum does not match"),
        damage(5, 2, 1..3, "entry 5 of term 1 does not follow entry 2"),
        damage(6, 5, 4..5, "the frame data's checksum does not match"),
        damage(7, 5, 4..5, "entry 7 of term 1 does not follow entry 5"),
        damage(9, 8, 7..8, "the entry does not match the hash chain"),
    ];
    assert_eq!((found.damage, found.ending, found.index), (expected.into(), Ending::Exact, IndexStatus::Good));
}

#[test]
fn inspection_tells_how_a_file_ends_and_whose_its_index_is() {
    let (disk, _) = sealed();
    let (empty, _) = report(&disk, &segment(22));
    assert_eq!((empty.ending, empty.last_index), (Ending::Zeros { position: 109 }, None));
    assert_eq!((empty.reaches(), empty.chain), (Some(LogIndex(21)), Some(chained(21)[19].chain)));
    write(&disk, 22, (1 << 20) + 200, vec![1]);
    assert_eq!(report(&disk, &segment(22)).0.ending, Ending::Torn { position: 109 });

    now(disk.rename(&segment(2).with_extension("idx"), &segment(12).with_extension("idx"))).expect("renamed");
    assert_eq!(
        [2, 12].map(|first| report(&disk, &segment(first)).0.index),
        [IndexStatus::Absent, IndexStatus::Differs]
    );
}

#[test]
fn inspection_lists_the_frames_behind_a_damaged_header_and_across_its_reads() {
    let (disk, _) = sealed();
    assert!(disk.flip(&segment(12), 40, 1));
    let (found, frames) = report(&disk, &segment(12));
    assert_eq!((found.damage[0].position, &*found.damage[0].what), (0, "the segment header's checksum does not match"));
    assert_eq!((frames.len(), found.reaches(), found.tail), (10, Some(LogIndex(21)), Offset(20)));
    assert_eq!(found.chain, Some(chained(21)[19].chain));

    // The search begins behind the header's first byte, and the frame's mark lies across the end of its first read.
    let position = 110 + (1 << 20) - 2;
    write(&disk, 22, position, view(&one_record(22, 20)).bytes);
    assert_eq!(Vec::from_iter(report(&disk, &segment(22)).1.iter().map(|frame| frame.position)), [position]);
}

#[test]
fn a_segment_that_starts_the_log_need_not_follow_the_one_before_it() {
    let (disk, _) = sealed();
    let (first, third) = (report(&disk, &segment(2)).0, report(&disk, &segment(22)).0.header.expect("whole"));
    assert!(first.broken_before(&third).is_some());
    assert_eq!(first.broken_before(&header::SegmentHeader { starts_log: true, ..third }), None);
}

#[test]
fn a_frames_lengths_are_held_against_their_bounds_before_they_are_believed() {
    for (at, max) in [(12, ENTRY_COMMANDS_MAX), (16, ENTRY_BYTES_MAX)] {
        let is_beyond = |len: usize| {
            let mut bytes = view(&one_record(2, 0)).bytes.to_vec();
            bytes[at..at + 4].copy_from_slice(&(len as u32).to_le_bytes());
            matches!(frame::parse(&bytes.into()), frame::Parsed::Broken("the frame's lengths are out of range"))
        };
        assert_eq!([max, max + 1].map(is_beyond), [false, true], "{at}");
    }
}

#[test]
fn a_batch_lies_within_its_entry_and_has_a_whole_header() {
    let is_frame = |batch_length: u8| {
        let mut bytes = view(&one_record(2, 0)).bytes.to_vec();
        bytes[108 + 5 + 11] = batch_length;
        for (at, covered) in [(20, 108..189), (4, 8..108)] {
            let sum = crc(&bytes[covered]);
            bytes[at..at + 4].copy_from_slice(&sum);
        }
        matches!(frame::parse(&bytes.into()), frame::Parsed::Frame(_))
    };
    assert_eq!([48, 49, 64, 65].map(is_frame), [false, true, true, false]);
}

#[test]
fn a_frame_that_is_cut_off_says_whether_the_file_or_what_was_written_ends_in_it() {
    let (disk, segments) = sealed();
    set_len(&disk, &segment(2), 1_998);
    let read = read_cold(&segments, 9, 1).expect_err("it is cut off").to_string();
    assert!(read.ends_with("at position 1810: the file ends before the frame does"), "{read}");
    let opened = open_with(&disk, options(), &base_at(&segments)).open_report().damaged.concat();
    assert!(opened.ends_with("at position 1810: the frame runs past the end of the written data"), "{opened}");
}

#[test]
fn inspection_names_a_term_that_goes_back_and_finds_the_smallest_frame_at_the_very_end() {
    let (disk, segments) = sealed();
    let empty = |index, term| Frame { term: Term(term), items: Vec::new(), data: Bytes::new(), ..one_record(index, 0) };
    write(&disk, 2, position_of(&segments, 12), view(&empty(12, 0)).bytes);
    write(&disk, 2, position_of(&segments, 12) + 81, view(&empty(13, 1)).bytes);
    let (found, _) = report(&disk, &segment(2));
    let damage = Vec::from_iter(found.damage.iter().map(|damage| (damage.position, &*damage.what)));
    assert_eq!(damage, [(1_999, "entry 12 of term 0 does not follow entry 11"), (2_079, "no frame starts here")]);
    assert_eq!((found.last_index, found.ending, found.index), (Some(LogIndex(13)), Ending::Exact, IndexStatus::SoFar));
}

#[test]
fn an_index_is_of_a_segments_first_part_only_if_it_begins_alike_and_ends_earlier() {
    let (disk, segments) = sealed();
    let index = |first| report(&disk, &segment(first)).0.index;
    let later = Frame { timestamp: TimestampMs(111), ..chained(11).remove(9) };
    write(&disk, 2, position_of(&segments, 11), view(&later).bytes);
    assert_eq!(index(2), IndexStatus::Differs, "it ends at the same place");
    write(&disk, 12, position_of(&segments, 12), view(&one_record(22, 20)).bytes);
    now(disk.rename(&segment(2).with_extension("idx"), &segment(12).with_extension("idx"))).expect("renamed");
    assert_eq!(index(12), IndexStatus::Differs, "it begins elsewhere");
}

#[test]
fn later_damage_does_not_add_to_the_records_of_an_entry_that_was_altered() {
    let (disk, segments) = sealed();
    let altered = Frame { data: [&[1], &one_record(4, 2).data[1..]].concat().into(), ..chained(4).remove(2) };
    write(&disk, 2, position_of(&segments, 4), view(&altered).bytes);
    assert!(disk.flip(&segment(2), position_of(&segments, 8), 1));
    let offsets = report(&disk, &segment(2)).0.damage.into_iter().map(|damage| damage.offsets);
    assert_eq!(Vec::from_iter(offsets.map(|offsets| offsets.start.0..offsets.end.0)), [2..3, 6..7, 6..7]);
}
