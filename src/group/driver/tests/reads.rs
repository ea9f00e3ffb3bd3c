//! What readers and backups get of a log: out of memory, out of files, behind a trim, and where a file is damaged.

use super::loops::Loops;
use super::nodes::{alone, founding_base, until, Node, Tune, GROUP, ON_DISK};
use crate::driver::{Frames, ReadOutcome};
use balsa_batch::records;
use balsa_common::ids::{LogIndex, Offset, ReplicaId, Term, TimestampMs};
use balsa_storage::disk::sim::{Fault, FaultEffect, OperationKind};
use balsa_storage::segments::{Segments, SegmentsError, StoredFrame, WalkAt};
use std::io::ErrorKind;

/// Forty records, the first ones of which are in files alone.
async fn written() -> Node {
    let node = alone(ON_DISK).await;
    node.fill(40).await;
    node.until_written(20).await;
    node
}

async fn in_memory_and_in_files() -> [Node; 2] {
    const IN_MEMORY: Tune = |_| ();
    let node = alone(IN_MEMORY).await;
    node.fill(40).await;
    [node, written().await]
}

async fn read(node: &Node, from: u64, bytes_max: usize) -> ReadOutcome {
    node.driver.read(GROUP, Offset(from), bytes_max).await.unwrap()
}

/// The indexes of the frames that a backup gets, or why it gets none.
async fn frames(node: &Node, from: u64, end: u64, bytes_max: usize) -> Result<Vec<u64>, &'static str> {
    match node.driver.frames(GROUP, (LogIndex(from), LogIndex(end)), bytes_max).await.unwrap().unwrap() {
        Frames::Stored(bytes) => Ok(StoredFrame::all_in(bytes).unwrap().iter().map(|frame| frame.index().0).collect()),
        Frames::Trimmed => Err("trimmed"),
        Frames::NotYet => Err("not yet"),
    }
}

#[tokio::test]
async fn a_read_begins_at_the_agreed_start_ends_at_the_tail_and_keeps_to_its_bytes() {
    for node in in_memory_and_in_files().await {
        node.trim(2).await;
        assert!(matches!(read(&node, 1, 1).await, ReadOutcome::Trimmed { start: Offset(2) }));
        assert!(matches!(read(&node, 40, 1).await, ReadOutcome::NotYet));
        let values = async |from, bytes_max| {
            let ReadOutcome::Batches(batches) = read(&node, from, bytes_max).await else { panic!("{from} is there") };
            Vec::from_iter(batches.iter().flat_map(|read| records(&read.batch)).filter_map(|record| record.value))
        };
        assert_eq!(values(2, 1).await, ["record 2"]);
        assert!(values(2, 200).await.len() <= 2, "a batch has some 80 bytes");
        assert_eq!(values(2, 1 << 20).await[..3], ["record 2", "record 3", "record 4"]);
        assert_eq!(values(39, 1 << 20).await, ["record 39"]);
    }
}

#[tokio::test]
async fn a_lookup_by_time_goes_by_the_right_clock_and_stays_within_the_log() {
    for node in in_memory_and_in_files().await {
        node.trim(2).await;
        let logged = async |ms| node.driver.offset_for_time(GROUP, TimestampMs(ms)).await.unwrap().unwrap().0;
        assert_eq!([logged(0).await, logged(9_000).await, logged(1 << 60).await], [2, 2, 40]);
        for (ms, from, offset) in [(0, 0, 2), (3_000, 0, 3), (12_001, 0, 13), (3_000, 17, 17), (39_001, 0, 40)] {
            let found = node.driver.offset_for_made(GROUP, TimestampMs(ms), Offset(from)).await;
            assert_eq!(found.unwrap().unwrap(), Offset(offset), "{ms} ms from {from}");
        }
    }
}

#[tokio::test]
async fn a_reader_asks_again_if_a_file_is_whole_after_all_and_fails_if_it_is_lost() {
    let node = written().await;
    let fail_once = || {
        let (path_contains, effect) = (".seg".to_owned(), FaultEffect::Fail(ErrorKind::Other));
        node.disk.clear_faults();
        node.disk.inject(Fault { kind: OperationKind::Read, path_contains, skip: 0, effect });
    };
    until("the reader asks again", async || {
        fail_once();
        matches!(read(&node, 1, 1).await, ReadOutcome::Moved(_))
    })
    .await;
    until("so does a lookup", async || {
        fail_once();
        let found = node.driver.offset_for_time(GROUP, TimestampMs(1)).await.unwrap();
        matches!(found, Err(SegmentsError::Removed { .. }))
    })
    .await;

    let file = node.files(".seg").remove(0);
    let at = node.disk.content(&file).unwrap().windows(8).position(|bytes| bytes == b"record 1").unwrap();
    assert!(node.disk.flip(&file, at as u64, 1));
    assert!(matches!(read(&node, 1, 1).await, ReadOutcome::Failed(error) if error.is_corruption()));
    until("the loss is told", async || !node.status().await.lost.is_empty()).await;
    assert_eq!(node.status().await.healing.damaged, 1);
    assert!(matches!(read(&node, 20, 1).await, ReadOutcome::Batches(_)));
}

#[tokio::test]
async fn a_backup_gets_the_frames_that_it_asks_for_and_what_they_amount_to() {
    for node in in_memory_and_in_files().await {
        let (driver, last) = (&node.driver, node.fill(41).await);
        assert_eq!(frames(&node, 2, 5, 1 << 20).await, Ok(vec![2, 3, 4]));
        assert_eq!(frames(&node, 3, 5, 1).await, Ok(vec![3]));
        assert_eq!(frames(&node, last.index.0, u64::MAX, 1 << 20).await, Ok(vec![last.index.0]));
        assert_eq!(frames(&node, last.index.0 + 1, u64::MAX, 1).await, Err("not yet"));
        assert_eq!(frames(&node, 1, 5, 1).await, Err("trimmed"), "the founding base covers it");

        assert_eq!(driver.oldest_base(GROUP).await.unwrap().unwrap(), founding_base(&[node.id]));
        let agreed = driver.agreed_base(GROUP).await.unwrap();
        assert_eq!((agreed.index, agreed.tail, agreed.chain), (last.index, Offset(41), last.chain));
        let end = driver.log_end(GROUP).await.unwrap().unwrap();
        assert_eq!((end.replica, end.agreed, end.base), (ReplicaId::founding(node.id), Offset(41), agreed));
        assert_eq!(driver.rest(GROUP).await, Ok((last.index, Vec::new())));
        assert_eq!(driver.term_runs(GROUP).await, Ok(vec![(LogIndex(1), Term(1)), (LogIndex(2), last.term)]));
    }
}

#[tokio::test]
async fn a_backup_is_told_what_was_trimmed_and_begins_with_the_oldest_segment() {
    let node = written().await;
    node.trim(20).await;
    node.fill(60).await;
    let first = async || node.segments(Segments::first_index).await.0;
    until("files go", async || first().await > 2).await;
    let first = first().await;
    assert_eq!(frames(&node, first - 1, first + 1, 1).await, Err("trimmed"));
    assert_eq!(frames(&node, first, first + 1, 1).await, Ok(vec![first]));
    assert_eq!(node.driver.oldest_base(GROUP).await.unwrap().unwrap().index.0, first - 1);
}

#[tokio::test]
async fn a_backup_of_a_log_without_entries_is_told_that_its_first_one_is_yet_to_come() {
    let (mut loops, [node]) = Loops::empty(|_| ()).await;
    loops.host(1, GROUP, founding_base(&[node.id]));
    assert_eq!(loops.run(frames(&node, 2, 5, 1)).await, Err("not yet"));
}

#[tokio::test]
async fn retention_by_size_is_told_the_offset_that_leaves_so_many_bytes() {
    let node = written().await;
    for bytes in [0, 2_500, u64::MAX] {
        let expected = node.segments(move |segments| segments.offset_leaving(bytes)).await;
        assert_eq!(
            (node.driver.look_at_segments(GROUP, move |it| it.offset_leaving(bytes)).await, expected.0 > 0),
            (Ok(expected), bytes < u64::MAX)
        );
    }
}

#[tokio::test]
async fn damage_where_nobody_reads_is_found_in_the_background() {
    let node = alone(|options| {
        ON_DISK(options);
        (options.scrub_tick_bytes, options.scrub_round_ticks) = (1 << 20, 5);
    })
    .await;
    node.fill(40).await;
    node.until_written(20).await;
    assert!(node.disk.flip(&node.files(".seg").remove(0), 1_000, 1));
    until("it is found", async || node.status().await.healing.damaged == 1).await;
}

#[tokio::test]
async fn where_nobody_mends_a_file_its_reader_fails_unless_the_file_is_gone() {
    let (mut loops, [node]) = Loops::led(ON_DISK).await;
    loops.run(node.fill(40)).await;
    loops.move_base(&node).await;
    loops.sources(1, GROUP).finished.close();
    let fail = |kind| {
        let (path_contains, effect) = (".seg".to_owned(), FaultEffect::Fail(kind));
        node.disk.inject(Fault { kind: OperationKind::Read, path_contains, skip: 0, effect });
    };
    fail(ErrorKind::NotFound);
    assert!(matches!(loops.run(read(&node, 1, 1)).await, ReadOutcome::Moved(SegmentsError::Removed { .. })));
    fail(ErrorKind::Other);
    assert!(matches!(loops.run(read(&node, 1, 1)).await, ReadOutcome::Failed(SegmentsError::ReadFailed { .. })));
    fail(ErrorKind::Other);
    let found = loops.run(node.driver.offset_for_time(GROUP, TimestampMs(1))).await;
    assert!(matches!(found, Ok(Err(SegmentsError::ReadFailed { .. }))), "{found:?}");
    fail(ErrorKind::Other);
    let copied = loops.run(node.driver.frames(GROUP, (LogIndex(3), LogIndex(4)), 1)).await;
    assert!(matches!(copied, Ok(Err(SegmentsError::ReadFailed { .. }))));
}

#[tokio::test]
async fn a_walk_over_a_log_is_told_what_is_kept_and_where_it_ends() {
    let (node, last) = (written().await, 42);
    for (index, has_part) in [(1, true), (last - 1, true), (last, false)] {
        let at = WalkAt { index: LogIndex(index), is_placed: false };
        let found = node.driver.verify(GROUP, at, 1 << 20).await.unwrap();
        assert_eq!((found.kept, found.part.is_some()), (LogIndex(2)..LogIndex(last + 1), has_part));
    }
}
