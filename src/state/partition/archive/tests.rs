//! The rules of a partition's list of archived objects.

use super::*;
use crate::partition::tests::Story;
use crate::partition::{Begin, CompactionCommand, PartitionCommand};
use balsa_common::ids::{ClusterId, Digest, GroupId, LogIndex, Revision, Term};
use balsa_group::machine::StateMachine;
use bytes::{Bytes, BytesMut};
use rand::{rngs::StdRng, Rng};

const UPLOAD: Upload = Upload { cluster: ClusterId([1; 16]), group: GroupId(4), term: Term(1), nonce: 9 };
const DONE: CommandResult = CommandResult::Done { value: 0, extra: 0 };
const REQUEST: PartitionCommand = PartitionCommand::Compaction(CompactionCommand::Request);

/// The end of so many objects, each with one entry, 10 records and 100 bytes.
fn mark(objects: u64) -> Mark {
    Mark {
        index: LogIndex(objects + 1),
        offset: Offset(10 * objects),
        bytes: 100 * objects,
        objects,
        ..Mark::default()
    }
}

fn row(number: u64) -> Row {
    Row { upload: UPLOAD, from: mark(number), to: mark(number + 1), newest: TimestampMs(number % 50), ..Row::default() }
}

fn add(row: Row) -> ArchiveCommand {
    ArchiveCommand::Add(row.into())
}

fn evict(objects: u64) -> ArchiveCommand {
    ArchiveCommand::Evict(mark(objects).into())
}

fn release(objects: u64) -> ArchiveCommand {
    ArchiveCommand::Release(mark(objects).into())
}

#[test]
fn a_row_for_lost_objects_joins_only_rows_of_one_log_with_a_gap_between_them() {
    let lost = Row::lost_between(&row(0), &row(3), UPLOAD).unwrap();
    let list =
        [row(0), lost, row(3)].into_iter().try_fold(None, |list, row| Archive::with(list.as_ref(), row).map(Some));
    assert_eq!(list.flatten().map(|list| list.objects()), Some(4));
    let of_another_group = Row { upload: Upload { group: GroupId(5), ..UPLOAD }, ..row(3) };
    let counted_anew = Row { from: Mark { objects: 0, ..mark(3) }, ..row(3) };
    for after in [row(1), of_another_group, counted_anew] {
        assert_eq!(Row::lost_between(&row(0), &after, UPLOAD), None);
    }
}

pub fn random_command(rng: &mut StdRng, partition: &PartitionMachine) -> PartitionCommand {
    let objects = partition.archive.as_ref().map_or(0, |list| list.end().objects);
    PartitionCommand::Archive(match rng.gen_range(0..20) {
        0 => ArchiveCommand::Hold,
        1 => ArchiveCommand::Replace(Archive::with(None, row(0)).filter(|_| rng.gen()).map(Arc::new)),
        2..6 => evict(rng.gen_range(0..objects + 2)),
        6..10 => release(rng.gen_range(0..objects + 2)),
        _ => add(row(objects + u64::from(rng.gen_bool(0.1)))),
    })
}

impl Story {
    fn archives(&mut self, command: ArchiveCommand) {
        assert_eq!(self.run(PartitionCommand::Archive(command)), DONE);
        assert_eq!(PartitionMachine::restore(&self.partition.snapshot()).as_ref(), Ok(&self.partition));
    }

    fn does_not_archive(&mut self, command: ArchiveCommand, rule: &str) {
        let before = self.partition.archive.clone();
        assert!(matches!(self.run(PartitionCommand::Archive(command)), CommandResult::Rejected(_)), "{rule}");
        assert_eq!(self.partition.archive, before, "{rule}");
    }

    fn list(&self) -> Arc<Archive> {
        self.partition.view().archive.expect("there are objects")
    }

    fn trim_below(&mut self, offset: u64) {
        self.run(PartitionCommand::TrimTo { offset: Offset(offset) });
    }
}

/// The records of two more objects are not archived.
fn with_objects(objects: u64) -> Story {
    let mut story = Story::new();
    (0..objects + 2).for_each(|_| _ = story.append(None, 10));
    (0..objects).for_each(|number| story.archives(add(row(number))));
    story
}

#[test]
fn an_object_is_listed_only_in_its_term_and_where_the_list_ends() {
    let mut story = with_objects(0);
    story.does_not_archive(
        add(Row { to: Mark { index: LogIndex(4), ..mark(1) }, ..row(0) }),
        "it cannot contain itself",
    );
    story.does_not_archive(add(row(1)), "the first one must cover the log start");
    story.does_not_archive(evict(0), "there is no list");
    story.archives(add(row(0)));
    for (wrong, rule) in [
        (row(0), "it is repeated"),
        (Row { upload: Upload { term: Term(2), ..UPLOAD }, ..row(1) }, "it is of another term"),
        (Row { from: Mark { chain: Digest([1; 32]), ..mark(1) }, ..row(1) }, "it is of another history"),
        (Row { to: mark(1), ..row(1) }, "it is empty"),
        (Row { to: Mark { bytes: 99, ..mark(2) }, ..row(1) }, "its size is negative"),
        (Row { to: Mark { offset: Offset(21), ..mark(2) }, ..row(1) }, "it ends after the log"),
    ] {
        story.does_not_archive(add(wrong), rule);
    }
    story.archives(add(row(1)));
    assert_eq!(PartitionMachine::level_of_snapshot(&story.partition.snapshot()), Level(5));
    story.partition.tail = Offset(19);
    assert!(PartitionMachine::restore(&story.partition.snapshot()).is_err());
}

#[test]
fn an_eviction_moves_the_local_start_but_not_the_log_start() {
    let mut story = with_objects(3);
    assert_eq!(story.partition.needed(), Offset(0).into());
    story.does_not_archive(evict(4), "those entries are not archived");
    story.archives(evict(2));
    story.does_not_archive(evict(1), "deleted entries do not come back");
    story.trim_below(5);
    let (partition, view) = (&story.partition, story.partition.view());
    assert_eq!((partition.log_start(), view.needed().offset, view.local_start()), (Offset(5), Offset(5), Offset(20)));
    assert!(partition.needed().is_after(LogIndex(3), Offset(20)));
    assert!(!partition.needed().is_after(LogIndex(4), Offset(20)), "a later entry without records stays");
    assert_eq!([4, 5, 19, 20].map(|offset| view.archive_with(Offset(offset)).is_some()), [false, true, true, false]);
    assert_eq!([20, 21].map(|stored| partition.readable_from(Offset(stored)).0), [5, 21]);
    assert!(view.lacking(LogIndex(4), Offset(30)).is_empty());
    assert_eq!(view.lacking(LogIndex(5), Offset(40)), Offset(5)..Offset(40));
    assert_eq!(view.lacking_without_archive(LogIndex(4), Offset(30)), Offset(5)..Offset(30));
    story.trim_below(25);
    assert_eq!((story.partition.needed(), story.partition.view().local_start()), (Offset(25).into(), Offset(25)));
}

#[test]
fn only_trimmed_objects_are_released_and_none_while_a_backup_reads() {
    let mut story = with_objects(3);
    story.trim_below(19);
    story.does_not_archive(release(2), "one of its records is left");
    story.does_not_archive(release(3), "the same holds for the whole list");
    story.archives(ArchiveCommand::Hold);
    let now = story.partition.timestamp;
    assert_eq!([30_000, 30_001].map(|ms| story.list().needs_hold(now.plus(ms))), [false, true]);
    story.wait(HOLD_MS - 1);
    story.does_not_archive(release(1), "a backup is running");
    story.wait(1);
    story.archives(release(1));
    assert_eq!((story.list().rows(), story.list().bytes(), story.list().objects()), (&[row(1), row(2)][..], 200, 2));
    story.trim_below(40);
    story.archives(release(3));
    assert_eq!(story.partition.archive, None);
    story.archives(add(row(4)));
}

#[test]
fn a_page_replaces_exactly_the_rows_that_it_contains() {
    let mut story = with_objects(64);
    let (page, contents) = Row::page(story.list().rows(), UPLOAD);
    assert_eq!((Row::all_in(&contents).as_deref(), page.newest), (Some(story.list().rows()), TimestampMs(49)));
    story.does_not_archive(add(page), "the newest row stays");
    story.archives(add(row(64)));
    story.does_not_archive(add(Row { directory: Extent::of(0, b"other"), ..page }), "it has other contents");
    story.archives(add(page));
    story.trim_below(20);
    story.archives(release(2));
    story.does_not_archive(release(1), "a released object may be gone");
    assert_eq!((story.list().rows(), story.list().objects()), (&[page, row(64)][..], 63));
}

#[test]
fn the_state_stays_small_however_many_objects_there_are() {
    let (mut paged, mut unpaged) = (None, None);
    for number in 0..10_000 {
        paged = Archive::with(paged.as_ref(), row(number));
        while let Some(rows) = paged.as_ref().and_then(Archive::page_due) {
            paged = Archive::with(paged.as_ref(), Row::page(rows, UPLOAD).0);
        }
        unpaged = Archive::with(unpaged.as_ref(), row(number)).or(unpaged);
    }
    assert_eq!(paged.map(|list| (list.objects(), list.rows().len())), Some((10_000, 2 + 28 + 16)));
    let mut largest = BytesMut::new();
    unpaged.unwrap().encode(&mut largest);
    assert_eq!(largest.len(), LEN_MAX);
}

#[test]
fn a_partition_is_never_both_compacted_and_archived() {
    let mut story = with_objects(1);
    assert_eq!(story.run(REQUEST), CommandResult::Rejected(Rejection::Exists));
    story.archives(ArchiveCommand::Replace(None));
    let (as_of, planned_at, erasure) = (Revision(0), LogIndex(0), Default::default());
    let begin = Begin { as_of, planned_at, through: Offset(10), delete_retention_ms: 0, erasure };
    story.run(PartitionCommand::Compaction(CompactionCommand::Begin(begin)));
    assert!(story.partition.view().has_compacted_records());
    story.does_not_archive(add(row(0)), "a pass is running");
    story.trim_below(10);
    assert!(!story.partition.view().has_compacted_records());
    story.archives(add(row(1)));
    assert_eq!(story.partition.compaction, None);
}

#[test]
fn rows_and_directories_have_their_golden_bytes() {
    let numbers = |numbers: &[u64]| Vec::from_iter(numbers.iter().flat_map(|number| number.to_le_bytes()));
    let (term, time, newest, chain) = (Term(3), TimestampMs(5), TimestampMs(7), Digest([8; 32]));
    let (to, extent) = (Mark { term, time, record_bytes: 6, newest, chain, ..mark(1) }, Extent::of(11, b"ab"));
    let end =
        [&numbers(&[2, 3, 10, 5, 100, 6, 1, 7])[..], &[8; 32], &numbers(&[11, 2]), blake3::hash(b"ab").as_bytes()]
            .concat();
    let command = PartitionCommand::Archive(add(Row { to, newest, directory: extent, ..row(0) }));
    assert_eq!(command.encode(), [&[31, 1][..], &[1; 16], &numbers(&[4, 1, 9, 7]), &[0, 1], &[0; 95], &end].concat());
    assert_eq!(PartitionCommand::decode(&command.encode()), Ok(command));
    let (blocks, directory) = (vec![Block { to, newest, extent }], Bytes::from([numbers(&[7]), end].concat()));
    assert_eq!((Block::directory(&blocks), extent.end()), (directory.clone(), 13));
    assert_eq!((Block::all_in(&directory), Block::all_in(&directory.slice(1..))), (Some(blocks), None));
}

#[test]
fn only_entries_that_append_count_as_records() {
    use balsa_storage::segments::{EntryKind, Frame, Item, StoredFrame};
    for (result, offset) in [(DONE, 10), (CommandResult::Appended { offset: Offset(10), count: 2 }, 12)] {
        let (index, term, time, chain) = (LogIndex(3), Term(4), TimestampMs(5), Digest([6; 32]));
        let (kind, items) = (EntryKind::Commands, vec![Item { result, batch_at: None }]);
        let frame = StoredFrame::of(&Frame { index, term, kind, timestamp: time, chain, items, data: Bytes::new() });
        let (bytes, record_bytes) = (100 + frame.bytes(), if offset > 10 { frame.bytes() } else { 0 });
        let after = Mark { index, term, offset: Offset(offset), time, bytes, record_bytes, chain, ..mark(1) };
        assert_eq!(mark(1).after(&frame), after);
        assert_eq!(Mark { newest: time, ..mark(1) }.after(&frame).newest, time, "the highest timestamp stays");
        let base = balsa_storage::journal::base::Base {
            index,
            term,
            tail: after.offset,
            timestamp: time,
            chain,
            ..Default::default()
        };
        assert_eq!(Mark { bytes, record_bytes, ..mark(1) }.at(&base), after);
    }
}

#[test]
fn a_lost_page_is_dropped_only_if_the_replicas_have_the_records_that_it_lists() {
    let list =
        Archive { first: mark(0), local: mark(1), held_until: TimestampMs::ZERO, rows: (0..3).map(row).collect() };
    let kept = |lost, start| list.without(&row(lost), Offset(start)).map(|left| left.map_or(0, |it| it.rows.len()));
    assert_eq!([kept(0, 9), kept(1, 9), kept(2, 9), kept(0, 10)], [None, Some(1), Some(2), Some(0)]);
}
