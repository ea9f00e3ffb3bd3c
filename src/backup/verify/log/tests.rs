//! At which file and position damage is told, and with which records. Entry N holds the ten records below offset 10 N.

use super::*;
use balsa_storage::segments::inspect::{Damage, IndexStatus};

const GROUP: GroupId = GroupId(1);

fn base(index: u64) -> Base {
    Base { index: LogIndex(index), tail: Offset(10 * index), chain: Digest([index as u8; 32]), ..Base::default() }
}

/// A whole segment of 900 bytes, behind one entry through another.
fn whole(after: u64, through: u64) -> SegmentReport {
    SegmentReport {
        file_bytes: 900,
        header: Ok(SegmentHeader { group: GROUP, starts_log: after == 0, base: base(after) }),
        frames: through - after,
        last_index: (through > after).then_some(LogIndex(through)),
        tail: base(through).tail,
        chain: Some(base(through).chain),
        damage: Vec::new(),
        ending: Ending::Exact,
        index: IndexStatus::Good,
    }
}

fn rot(position: u64, after: u64, offsets: Range<u64>) -> Damage {
    Damage { position, what: "rot".into(), after: LogIndex(after), offsets: Offset(offsets.start)..Offset(offsets.end) }
}

fn voter(base: Option<&Base>, start: u64) -> LogCheck<'_> {
    LogCheck { group: GROUP, base, start: Offset(start), is_whole: true, before: None, damage: Vec::new() }
}

/// What is wrong with the files `a`, `b` and so on.
fn found(mut log: LogCheck<'_>, segments: impl IntoIterator<Item = SegmentReport>) -> Vec<String> {
    segments.into_iter().zip('a'..).for_each(|(segment, name)| log.next(name.to_string().into(), segment, None));
    log.end(Path::new("dir"));
    let words = |(at, offsets): (FileDamage, Range<Offset>)| {
        format!("{} at {}: {} ({}..{})", at.file.display(), at.position, at.what, offsets.start, offsets.end)
    };
    log.damage.into_iter().map(words).collect()
}

#[test]
fn each_hole_below_the_base_is_told_once_with_the_records_that_are_not_trimmed() {
    let damage = vec![rot(100, 1, 10..20), rot(150, 1, 10..20), rot(400, 4, 40..50), rot(500, 5, 50..60)];
    let rotten = SegmentReport { damage, ..whole(0, 8) };
    for (start, first) in [(0, "10..20"), (19, "19..20"), (20, "0..0"), (30, "0..0")] {
        let expected = [format!("a at 100: rot ({first})"), "a at 400: rot (40..50)".to_owned()];
        assert_eq!(found(voter(Some(&base(5)), start), [rotten.clone()]), expected);
    }
    assert_eq!(found(voter(None, 0), [rotten]).len(), 3, "without a WAL all of it counts");
}

#[test]
fn damage_of_the_catalog_concerns_no_records() {
    let header = Ok(SegmentHeader { group: GroupId::CATALOG, starts_log: true, base: base(0) });
    let rotten = SegmentReport { header, damage: vec![rot(100, 1, 10..20)], ..whole(0, 8) };
    assert_eq!(found(LogCheck { group: GroupId::CATALOG, ..voter(None, 0) }, [rotten]), ["a at 100: rot (0..0)"]);
}

#[test]
fn a_damaged_header_concerns_no_records_of_the_segment_before() {
    let headless = SegmentReport { header: Err("rot".into()), damage: vec![rot(0, 0, 0..40)], ..whole(3, 6) };
    assert_eq!(found(voter(Some(&base(8)), 0), [whole(0, 3), headless, whole(6, 8)]), ["b at 0: rot (30..40)"]);
}

#[test]
fn entries_that_are_gone_from_the_end_of_a_segment_are_told_where_its_last_frame_ends() {
    let cut = "no frame starts here, and the next segment continues after later entries";
    let gap = "it starts after entry 5; the previous segment ends with entry 3";
    let short = "the WAL records entries through 8 as synced, but the last one here is 7";
    for (ending, between, position) in [
        (Ending::Exact, format!("b at 0: {gap}"), 900),
        (Ending::Zeros { position: 600 }, format!("a at 600: {cut}"), 600),
        (Ending::Torn { position: 700 }, format!("a at 700: {cut}"), 700),
    ] {
        let ends_so = |after, through| SegmentReport { ending, ..whole(after, through) };
        assert_eq!(
            found(voter(Some(&base(8)), 0), [ends_so(0, 3), ends_so(5, 7)]),
            [format!("{between} (30..50)"), format!("b at {position}: {short} (70..80)")]
        );
        assert_eq!(found(voter(Some(&base(8)), 0), [ends_so(0, 5), ends_so(5, 8)]), [""; 0]);
    }
}

#[test]
fn a_header_at_the_journals_base_must_have_its_chain() {
    let other = Base { chain: Digest([99; 32]), ..base(5) };
    assert_eq!(found(voter(Some(&base(5)), 50), [whole(5, 5)]), [""; 0]);
    let expected = "a at 0: the hash chain at entry 5 does not match the WAL (0..0)";
    assert_eq!(found(voter(Some(&other), 50), [whole(5, 5)]), [expected]);
}

#[test]
fn what_lies_before_the_logs_last_beginning_is_no_loss_and_without_a_journal_no_beginning_is_missed() {
    let left_over = SegmentReport { damage: vec![rot(100, 1, 10..20)], ..whole(0, 3) };
    let header = Ok(SegmentHeader { group: GROUP, starts_log: true, base: base(5) });
    assert_eq!(found(voter(Some(&base(8)), 50), [left_over, SegmentReport { header, ..whole(5, 8) }]), [""; 0]);
    assert_eq!(found(voter(None, 0), [whole(5, 8)]), [""; 0]);
}

#[test]
fn a_gap_concerns_no_records_that_are_trimmed_and_damage_none_that_the_segment_before_holds() {
    for (start, offsets) in [(40, "(40..50)"), (50, "(0..0)")] {
        let told = found(voter(Some(&base(8)), start), [whole(0, 3), whole(5, 8)]);
        assert!(told.len() == 1 && told[0].ends_with(offsets), "{told:?}");
    }
    let overlaps = SegmentReport { damage: vec![rot(100, 3, 30..60)], ..whole(3, 8) };
    assert_eq!(found(voter(Some(&base(8)), 0), [whole(0, 5), overlaps]).pop().unwrap(), "b at 100: rot (50..60)");
}
