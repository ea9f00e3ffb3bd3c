//! What opening cuts and removes, what it infers of a damaged segment, and what it refuses.

use super::repairing::position_of;
use super::*;

/// Entries 2 to 11 and 12 to 21 in sealed segments and 22 to 24 in the active one, each in the term that `term_of` says.
pub(super) fn log_of(group: GroupId, term_of: fn(u64) -> u64) -> (SimDisk, Segments, Base) {
    let (disk, mut segments) = new_log(SegmentsOptions { group, ..options() });
    let mut base = founding();
    for index in 2..=24 {
        let term = Term(term_of(index));
        segments.append(Frame { term, ..one_record(index, index - 2) });
        base = Base { term, ..base_at(&segments) };
        if index % 10 == 1 {
            segments.roll(base.clone());
        }
    }
    flush(&mut segments, true).expect("there is room");
    (disk, segments, base)
}

pub(super) fn in_one_term() -> (SimDisk, Segments, Base) {
    log_of(GroupId(3), |_| 1)
}

pub(super) fn opened(disk: &SimDisk, group: GroupId, base: &Base) -> Result<Segments, SegmentsError> {
    now(Segments::open(Arc::new(disk.clone()), DIR.into(), SegmentsOptions { group, ..options() }, base))
}

pub(super) fn index_of(first: u64) -> PathBuf {
    segment(first).with_extension("idx")
}

pub(super) fn set_len(disk: &SimDisk, path: &Path, len: u64) {
    now(now(disk.open(path, OpenMode::Existing, Lane::Bulk)).expect("it is there").set_len(len)).expect("it has room");
}

#[test]
fn what_lies_behind_the_base_and_what_a_crash_left_goes_for_good_and_is_reported() {
    let (disk, segments, _) = in_one_term();
    let [kept, part, stale] = [(2, "damaged"), (2, "part"), (22, "damaged")].map(|(first, kind)| {
        let path = segment(first).with_extension(kind);
        now(disk.open(&path, OpenMode::CreateNew, Lane::Bulk)).expect("created");
        path
    });
    now(disk.sync_dir(Path::new(DIR))).expect("synced");
    let base = Base { index: LogIndex(14), tail: Offset(13), timestamp: TimestampMs(140), ..founding() };
    let reopened = open_with(&disk, options(), &base);
    let end = position_of(&segments, 5);
    let removed = vec![index_of(12), part, stale, segment(22)];
    assert_eq!(*reopened.open_report(), OpenReport { removed, cut: Some((segment(12), end)), ..OpenReport::default() });
    assert_eq!(disk.content(&segment(12)).expect("it is there").len() as u64, end);
    assert_eq!(
        (reopened.last_index(), reopened.synced_through(), reopened.tail()),
        (base.index, base.index, base.tail)
    );
    assert_eq!(disk.crash_with(&mut |_| Survival::Lost).files(), [kept, index_of(2), segment(2), segment(12)]);
}

#[test]
fn a_log_that_ends_at_its_base_is_opened_without_a_change() {
    let (disk, _, base) = in_one_term();
    let operations = disk.operations();
    assert_eq!(open_with(&disk, options(), &base).open_report().to_string(), "");
    assert_eq!(disk.operations(), operations);
}

#[test]
fn a_report_names_all_that_was_done() {
    let (removed, rebuilt, damaged) =
        (vec!["a".into()], vec!["b".into()], vec!["c is missing".into(), "d, too".into()]);
    let report = OpenReport { removed, cut: Some(("e".into(), 7)), rebuilt, damaged };
    let expected =
        "e was truncated at position 7; the WAL has the later entries; removed files left over from a crash or a \
     snapshot: a; rebuilt missing or damaged files: b; to be fetched from other nodes: c is missing, d, too";
    assert_eq!(report.to_string(), expected);
}

#[test]
fn a_segment_of_another_group_is_to_be_mended_and_a_log_of_another_term_is_refused() {
    let (disk, _, base) = in_one_term();
    let files = disk.files();
    let segments = opened(&disk, GroupId(4), &base).expect("its neighbour tells what it held");
    assert_eq!(segments.open_report().damaged, ["/g/00000000000000000022.seg belongs to group 3, not to group 4"]);
    let refused = opened(&disk, GroupId(3), &Base { term: Term(2), ..base }).err();
    assert!(refused.is_some_and(|error| error.is_corruption()));
    assert_eq!(disk.files(), files);
}

#[test]
fn a_sealed_segment_that_is_too_long_is_cut_and_one_that_is_too_short_is_to_be_mended() {
    let (disk, _, base) = in_one_term();
    set_len(&disk, &segment(2), 3_000);
    set_len(&disk, &segment(12), 1_998);
    let segments = open_with(&disk, options(), &base);
    let OpenReport { cut, rebuilt, damaged, .. } = segments.open_report();
    assert_eq!((cut, rebuilt), (&Some((segment(2), 1_999)), &vec![index_of(2)]));
    assert!(damaged.len() == 1 && damaged[0].contains("12.seg is damaged at position 1810"), "{damaged:?}");
    assert_eq!(Vec::from_iter(segments.damaged()), [LogIndex(12)]);
}

#[test]
fn a_lost_segment_is_known_by_its_index_and_reads_of_it_find_damage() {
    for (lost, offset) in [(2, 5), (12, 15)] {
        let (disk, whole, base) = log_of(GroupId(3), |index| 1 + index / 5);
        assert!(disk.lose_file(&segment(lost)));
        let segments = open_with(&disk, options(), &base);
        assert_eq!(Vec::from_iter(segments.damaged()), [LogIndex(lost)]);
        assert_eq!((segments.term_runs(), segments.bytes()), (whole.term_runs(), whole.bytes()));
        assert!(read_cold(&segments, offset, 1).expect_err("it is lost").is_corruption());
        assert_eq!(segments.scrub(LogIndex(0)).map(|(first, _)| first.0), Some(14 - lost), "only the other one");
    }
}

/// The catalog's tail is its revision, of which no index tells.
#[test]
fn without_its_index_a_lost_segment_is_known_by_its_neighbours_unless_a_term_began_in_it() {
    let term_ofs: [fn(u64) -> u64; 2] = [|_| 1, |index| 1 + index / 15];
    for (group, term_of, is_known) in [(GroupId(3), 0, true), (GroupId(3), 1, false), (GroupId::CATALOG, 0, false)] {
        let (disk, _, base) = log_of(group, term_ofs[term_of]);
        assert!(disk.lose_file(&segment(12)) && disk.lose_file(&index_of(12)));
        let known =
            opened(&disk, group, &base).map(|segments| (segments.damaged().collect(), segments.oldest_sealed()));
        assert_eq!(known.ok(), is_known.then(|| (vec![LogIndex(12)], Some((LogIndex(11), Offset(10))))));
    }
}

/// A wrong term would be a lie to the other replicas.
#[test]
fn the_terms_of_a_damaged_segment_are_taken_from_its_good_entries_unless_one_may_have_begun_in_the_damage() {
    for (damaged, is_known) in [(13, true), (14, false), (15, false), (16, true), (21, true)] {
        let (disk, segments, base) = log_of(GroupId(3), |index| 1 + index / 15);
        assert!(disk.lose_file(&index_of(12)) && disk.flip(&segment(12), position_of(&segments, damaged - 10) + 20, 1));
        let runs = opened(&disk, GroupId(3), &base).map(|segments| segments.term_runs());
        assert_eq!(runs.ok(), is_known.then(|| vec![(LogIndex(1), Term(1)), (LogIndex(15), Term(2))]), "{damaged}");
    }
}

#[test]
fn a_segment_with_a_damaged_header_and_no_index_begins_where_the_one_before_it_ends() {
    let (disk, _, base) = in_one_term();
    assert!(disk.lose_file(&index_of(12)) && disk.flip(&segment(12), 40, 1));
    let segments = open_with(&disk, options(), &base);
    assert_eq!((segments.first_index(), Vec::from_iter(segments.damaged())), (LogIndex(2), vec![LogIndex(12)]));
    assert_eq!(read_cold(&segments, 9, 1).expect("it lies before")[0].base_offset, Offset(9));
}

#[test]
fn a_large_state_and_many_terms_are_read_beyond_the_first_page() {
    let large = Base { state: vec![7; 5_000].into(), ..founding() };
    let disk = SimDisk::new();
    let mut segments = open_with(&disk, options(), &large);
    (2..100).for_each(|index| segments.append(Frame { term: Term(index), ..one_record(index, index - 2) }));
    let base = Base { term: Term(99), ..base_at(&segments) };
    segments.roll(base.clone());
    flush(&mut segments, true).expect("there is room");
    let segments = open_with(&disk, options(), &base);
    assert_eq!(*segments.open_report(), OpenReport::default());
    assert_eq!(segments.term_runs(), Vec::from_iter((1..100).map(|index| (LogIndex(index), Term(index)))));
    let BaseLocated::Cold(oldest) = segments.oldest_base() else { panic!("it is on disk") };
    assert_eq!(now(oldest.run()).expect("whole"), large);
}

#[test]
fn only_a_name_of_twenty_digits_is_a_segments() {
    let first = |name: &str| header::first_index_of(Path::new(name)).map(|index| index.0);
    let names = ["00000000000000000012.seg", "12.seg", "+0000000000000000012.seg", "00000000000000000012.idx"];
    assert_eq!(names.map(first), [Some(12), None, None, None]);
}

#[test]
fn the_index_of_the_active_segment_is_not_believed_against_the_base_or_the_files_length() {
    let (disk, mut segments) = new_log(options());
    (2..22).for_each(|index| segments.append(one_record(index, index - 2)));
    flush(&mut segments, true).expect("there is room");
    let base = base_at(&segments);
    let other_time = Base { timestamp: TimestampMs(211), ..base.clone() };
    let removed = |base: &Base| open_with(&disk.fork(), options(), base).open_report().removed.clone();
    assert_eq!([removed(&base), removed(&other_time)], [vec![], vec![index_of(2)]]);
    set_len(&disk, &segment(2), 1_000);
    assert_eq!(Vec::from_iter(open_with(&disk, options(), &base).damaged()), [LogIndex(2)]);
}

#[test]
fn a_whole_frame_of_another_index_or_an_earlier_term_is_damage() {
    for (index, term) in [(22, 1), (24, 1), (23, 0)] {
        let (disk, segments, base) = in_one_term();
        let misplaced = frame::encode(&Frame { term: Term(term), ..one_record(index, 21) }, &mut Room::default(), 0);
        let file = now(disk.open(&segment(22), OpenMode::Existing, Lane::Bulk)).expect("it is there");
        now(file.write_at(position_of(&segments, 3), vec![misplaced.bytes])).expect("there is room");
        let named = match opened(&disk, GroupId(3), &base) {
            Ok(segments) => segments.open_report().damaged.join(", "),
            Err(error) => error.to_string(),
        };
        assert!(
            named.ends_with("22.seg is damaged at position 298: the frame does not follow the one before it"),
            "{named}"
        );
    }
}
