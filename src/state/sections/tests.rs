//! The rules of sections, on a state with one of each kind.

use super::*;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Sample {
    header: u8,
    /// Left out if zero.
    number: u16,
    list: Vec<u8>,
    /// Of level 9. Left out if zero.
    later: u8,
}

const SECTIONS: Sections<Sample> = Sections::new(&[
    Section::new(
        1,
        1,
        |it, into| into.put_u8(it.header),
        |it, reader| reader.u8("header").map(|read| it.header = read),
    ),
    Section::new(2, 2, encode_number, |it, reader| reader.u16("number").map(|read| it.number = read)),
    Section::list(4, list_items, |it, reader| reader.u8("item").map(|read| it.list.push(read))),
    Section::new(5, 1, encode_later, |it: &mut Sample, reader| reader.u8("later").map(|read| it.later = read))
        .since(Level(9)),
]);

fn encode_number(sample: &Sample, into: &mut BytesMut) {
    if sample.number > 0 {
        into.put_u16_le(sample.number);
    }
}

fn list_items(sample: &Sample) -> Items<'_> {
    items(sample.list.iter(), |into, item| into.put_u8(*item))
}

fn encode_later(sample: &Sample, into: &mut BytesMut) {
    if sample.later > 0 {
        into.put_u8(sample.later);
    }
}

const HEADER: &[u8] = &[1, 1, 0, 0, 0, 9];
const NUMBER: &[u8] = &[2, 2, 0, 0, 0, 3, 1];
const ITEM: &[u8] = &[4, 1, 0, 0, 0, 7];
const LATER: &[u8] = &[5, 1, 0, 0, 0, 1];

fn snapshot(sections: &[&[u8]]) -> Bytes {
    [&[128][..], &sections.concat(), &[0]].concat().into()
}

fn decoded(snapshot: &Bytes) -> Result<Sample, DecodeError> {
    let mut sample = Sample::default();
    SECTIONS.decode(snapshot, &mut sample).map(|()| sample)
}

#[test]
fn empty_sections_are_left_out_and_a_list_repeats_its_tag() {
    let empty = Sample { header: 9, ..Sample::default() };
    let full = Sample { header: 9, number: 259, list: vec![7, 7], later: 1 };
    for (sample, golden) in [(empty, snapshot(&[HEADER])), (full, snapshot(&[HEADER, NUMBER, ITEM, ITEM, LATER]))] {
        let mut encoded = BytesMut::new();
        SECTIONS.encode(&sample, &mut encoded);
        assert_eq!(encoded, golden);
        assert_eq!(decoded(&golden), Ok(sample));
    }
}

#[test]
fn the_size_bound_is_that_of_all_sections_but_the_lists() {
    assert_eq!(SECTIONS.len_max(), snapshot(&[HEADER, NUMBER, LATER]).len());
}

#[test]
fn a_chunk_ends_with_the_section_that_fills_it() {
    let sample = Sample { header: 9, list: vec![7; 4], ..Sample::default() };
    let chunks = Vec::from_iter(SECTIONS.chunks(&sample, 12));
    assert_eq!(chunks, [[&[128], HEADER, ITEM].concat(), [ITEM, ITEM].concat(), [ITEM, &[0]].concat()]);
}

#[test]
fn a_state_has_no_second_snapshot() {
    for (why, sections) in [
        ("no section", &[][..]),
        ("no header", &[NUMBER]),
        ("out of order", &[HEADER, ITEM, NUMBER]),
        ("repeated", &[HEADER, NUMBER, NUMBER]),
        ("a list in two places", &[HEADER, ITEM, LATER, ITEM]),
        ("no content", &[HEADER, &[2, 0, 0, 0, 0]]),
        ("an empty piece", &[HEADER, &[2, 2, 0, 0, 0, 0, 0]]),
        ("content is left", &[HEADER, &[4, 2, 0, 0, 0, 7, 7]]),
        ("content is missing", &[HEADER, &[2, 1, 0, 0, 0, 3], ITEM]),
        ("a false length", &[HEADER, &[2, 255, 255, 255, 255, 3, 1]]),
        ("a section after the end", &[HEADER, &[0], ITEM]),
    ] {
        assert!(decoded(&snapshot(sections)).is_err(), "{why}");
    }
}

#[test]
fn a_snapshot_that_was_cut_is_refused() {
    let whole = snapshot(&[HEADER, NUMBER, ITEM, ITEM]);
    for len in 0..whole.len() {
        assert!(decoded(&whole.slice(..len)).is_err(), "{len} bytes");
    }
}

#[test]
fn an_unknown_section_is_refused_as_a_newer_format() {
    for tag in [3, 6] {
        let newer = snapshot(&[HEADER, &[tag, 1, 0, 0, 0, 1]]);
        assert_eq!(decoded(&newer), Err(DecodeError::UnknownSection { tag }));
        assert!(SECTIONS.level_of(&newer) > Level::NEWEST);
    }
}

#[test]
fn a_snapshot_needs_the_level_of_its_newest_section() {
    assert_eq!(SECTIONS.level_of(&snapshot(&[HEADER, NUMBER, ITEM])), Level(7));
    assert_eq!(SECTIONS.level_of(&snapshot(&[HEADER, ITEM, LATER])), Level(9));
}
