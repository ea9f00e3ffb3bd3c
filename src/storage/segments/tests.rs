//! Single segments: bytes, caches, flushes that fail. Random histories and crashes are in `tests/pure/segments_crash`.

mod adopted;
mod copies;
mod flushes;
mod formats;
mod inferring;
mod opening;
mod reads;
mod reclaiming;
mod repairing;
mod rewriting;
mod seeking;
mod walks;

use super::inspect::{inspect, Ending, FrameReport, IndexStatus, SegmentReport};
use super::*;
use crate::disk::sim::{Fault, FaultEffect, OperationKind, SimDisk, Survival};
use crate::disk::{Lane, OpenMode};
use crate::tests::{fail, now};
use balsa_batch::{self as batch, BatchBuilder, RecordRef};
use balsa_common::kept_bytes::Room;
use balsa_common::results::Rejection;
use std::io;
use std::path::PathBuf;

const DIR: &str = "/g";

fn founding() -> Base {
    Base { index: LogIndex(1), term: Term(1), state: Bytes::from_static(b"state"), ..Base::default() }
}

fn options() -> SegmentsOptions {
    SegmentsOptions { segment_bytes: 1_000, index_stride_bytes: 100, ..SegmentsOptions::of(GroupId(3)) }
}

fn open_with(disk: &SimDisk, options: SegmentsOptions, base: &Base) -> Segments {
    now(Segments::open(Arc::new(disk.clone()), DIR.into(), options, base)).expect("it opens")
}

fn new_log(options: SegmentsOptions) -> (SimDisk, Segments) {
    let disk = SimDisk::new();
    let segments = open_with(&disk, options, &founding());
    (disk, segments)
}

fn read_cold(segments: &Segments, from: u64, bytes_max: usize) -> Result<Vec<ReadBatch>, SegmentsError> {
    let Located::Cold(read) = segments.locate(Offset(from), bytes_max) else { panic!("it is not cached") };
    now(read.run())
}

/// Appends and rolls until there are so many segments. Returns the last index.
fn grow_to(segments: &mut Segments, count: usize) -> u64 {
    while segments.segments.len() < count {
        let index = segments.last_index().next().0;
        segments.append(one_record(index, index - 2));
        if segments.wants_roll() {
            segments.roll(base_at(segments));
        }
    }
    segments.last_index().0
}

fn flush(segments: &mut Segments, sync: bool) -> Result<LogIndex, SegmentsError> {
    let job = segments.begin_flush(sync).expect("there is something to write");
    segments.finish_flush(now(job.run()))
}

fn batch_of(value: &[u8]) -> Bytes {
    let mut builder = BatchBuilder::new();
    builder.push(RecordRef { value: Some(value), ..RecordRef::default() }).expect("it is small");
    builder.build()
}

/// An entry whose data is five bytes of envelope and a batch of one record, appended at `offset`.
fn one_record(index: u64, offset: u64) -> Frame {
    let data = [&[0; 5][..], &batch_of(b"a record")].concat();
    Frame {
        index: LogIndex(index),
        term: Term(1),
        kind: EntryKind::Commands,
        timestamp: TimestampMs(index * 10),
        chain: Digest([index as u8; 32]),
        items: vec![Item { result: CommandResult::Appended { offset: Offset(offset), count: 1 }, batch_at: Some(5) }],
        data: data.into(),
    }
}

/// Such entries from index 2 on, with the chain that leads to each.
fn chained(through: u64) -> Vec<Frame> {
    let (mut frames, mut chain) = (Vec::new(), founding().chain);
    for index in 2..=through {
        let frame = one_record(index, index - 2);
        chain = batch::chain_next(chain, frame.index, frame.term, Offset(index - 2), batch::digest(&frame.data));
        frames.push(Frame { chain, ..frame });
    }
    frames
}

/// The base at the end of a log of such entries.
fn base_at(segments: &Segments) -> Base {
    let (index, tail) = (segments.last_index(), segments.tail());
    Base { index, tail, timestamp: TimestampMs(index.0 * 10), ..founding() }
}

fn segment(first_index: u64) -> PathBuf {
    header::segment_path(Path::new(DIR), LogIndex(first_index))
}

fn report(disk: &SimDisk, path: &Path) -> (SegmentReport, Vec<FrameReport>) {
    let mut frames = Vec::new();
    let report = now(inspect(disk, path, |frame| frames.push(frame.clone()))).expect("the disk reads");
    (report, frames)
}

#[test]
fn a_frame_has_the_golden_bytes() {
    let mut entry = one_record(2, 7);
    entry.data = Bytes::from_static(b"no");
    entry.items = vec![Item { result: CommandResult::Rejected(Rejection::NotFound), batch_at: None }];
    let view = frame::encode(&entry, &mut Room::default(), 0);
    let bytes = &view.bytes;
    let expected: Vec<u8> = [
        &b"bfrm"[..],
        &bytes[4..8],  // checksum of the header, held below
        &[1, 0, 0, 0], // commands
        &[1, 0, 0, 0], // one item
        &[2, 0, 0, 0], // two bytes of data
        &crc32c::crc32c(b"no").to_le_bytes(),
        &[2, 0, 0, 0, 0, 0, 0, 0],  // index
        &[1, 0, 0, 0, 0, 0, 0, 0],  // term
        &[20, 0, 0, 0, 0, 0, 0, 0], // timestamp
        &[2; 32],                   // chain
        &[26, 0, 0, 0, 0, 0, 0, 0], // not found
        &[0; 16],
        &[0xff; 4], // no batch
        b"no",
    ]
    .concat();
    assert_eq!(*bytes, expected);
    assert_eq!(bytes[4..8], crc32c::crc32c(&bytes[8..108]).to_le_bytes());
    assert_eq!((view.chain(), view.data(), view.items().next()), (entry.chain, &b"no"[..], Some(entry.items[0])));
    for at in 0..bytes.len() {
        let mut flipped = bytes.to_vec();
        flipped[at] ^= 4;
        let parsed = frame::parse(&flipped.into());
        assert!(!matches!(parsed, frame::Parsed::Frame(_)), "a flip at {at} goes unseen");
    }
}

#[test]
fn a_batch_lies_stamped_for_readers_and_comes_back_bare_for_raft() {
    let (_disk, mut segments) = new_log(SegmentsOptions { tail_cache_bytes: 0, ..options() });
    let sent = one_record(2, 0);
    segments.append(sent.clone());
    segments.append(one_record(3, 1));
    for round in ["cached", "cold"] {
        let batches = match segments.locate(Offset(1), 1_000) {
            Located::Cached(batches) => batches,
            Located::Cold(job) => now(job.run()).expect("it is there"),
            _ => panic!("{round}: the offset is there"),
        };
        let header = balsa_batch::BatchHeader::decode(&batches[0].batch).expect("it is whole");
        assert_eq!((header.base_offset, header.leader_epoch, batches.len()), (1, 1, 1), "{round}");
        let entries = match segments.entries(LogIndex(2), LogIndex(4), 1_000) {
            LocatedEntries::Cached(entries) => entries,
            LocatedEntries::Cold(job) => now(job.run()).expect("they are there"),
            LocatedEntries::Compacted { .. } => panic!("{round}: nothing was trimmed"),
        };
        assert_eq!((entries.len(), &entries[0].data), (2, &sent.data), "{round}");
        if round == "cached" {
            assert_eq!(flush(&mut segments, true).expect("there is room"), LogIndex(3));
            assert!(matches!(segments.locate(Offset(0), 1), Located::Cold(_)), "the cache holds nothing now");
        }
    }
}

#[test]
fn reads_near_the_tail_share_the_one_copy() {
    let mut segments = open_with(&SimDisk::new(), options(), &founding());
    segments.append(one_record(2, 0));
    let at = || match segments.locate(Offset(0), 1_000) {
        Located::Cached(batches) => batches[0].batch.as_ptr(),
        _ => panic!("it is cached"),
    };
    assert_eq!(at(), at());
}

#[test]
fn no_room_is_an_error_that_passes() {
    for limit in [SimDisk::set_capacity, SimDisk::set_quota] {
        no_room_passes(limit);
    }
}

fn no_room_passes(limit: fn(&SimDisk, Option<u64>)) {
    let (disk, mut segments) = new_log(options());
    limit(&disk, Some(500));
    segments.append(one_record(2, 0));
    let refused = flush(&mut segments, true).expect_err("there is no room");
    assert!(refused.is_no_space() && !refused.must_stop(), "{refused}");
    assert!(matches!(segments.locate(Offset(0), 1), Located::Cached(_)), "reads go on");
    assert!(segments.unsynced_bytes() > 0);
    limit(&disk, None);
    assert_eq!(flush(&mut segments, true).expect("there is room again"), LogIndex(2));
    assert_eq!(segments.unsynced_bytes(), 0);
}

#[test]
fn a_file_that_lies_where_a_segment_begins_is_written_anew() {
    let (disk, mut segments) = new_log(options());
    segments.append(one_record(2, 0));
    flush(&mut segments, true).expect("the first segment and the directory are there");
    let index = grow_to(&mut segments, 2) + 1;
    segments.append(one_record(index, index - 2));
    let path = segments.active().path.clone();
    let left = now(disk.open(&path, OpenMode::CreateNew, Lane::Bulk)).expect("a file");
    now(left.write_at(0, vec![vec![0xee; 300].into()])).expect("bytes of another attempt");
    assert_eq!(flush(&mut segments, true).expect("it is written anew"), LogIndex(index));
    let base = base_at(&segments);
    drop(segments);
    let mut segments = open_with(&disk, options(), &base);
    assert_eq!(segments.last_index(), LogIndex(index));
    segments.append(one_record(index + 1, index - 1));
    assert_eq!(flush(&mut segments, true).expect("the log goes on"), LogIndex(index + 1));
}

#[test]
fn a_new_log_has_no_files_before_its_first_flush() {
    let (disk, mut segments) = new_log(options());
    segments.append(one_record(2, 0));
    assert_eq!(disk.operations(), 0);
    flush(&mut segments, true).expect("there is room");
    assert_eq!(disk.files(), [segment(2)]);
}

/// Wherever a crash cuts the first flush short, and however that left the directory, the next life's flush outlives a
/// power failure that takes everything it may.
#[test]
fn what_the_first_flush_syncs_lies_in_a_directory_with_a_durable_name() {
    let (first_life, mut segments) = new_log(options());
    first_life.record_forks();
    segments.append(one_record(2, 0));
    flush(&mut segments, true).expect("there is room");
    let crashed = first_life.take_forks();
    assert!(crashed.len() > 4, "{}", crashed.len());
    for (at, disk) in crashed.iter().enumerate() {
        for is_reset in [false, true] {
            let disk = disk.fork();
            let mut segments = open_with(&disk, options(), &founding());
            let base = if is_reset {
                let base = Base { index: LogIndex(9), tail: Offset(7), timestamp: TimestampMs(90), ..founding() };
                segments.reset(base.clone());
                drop(now(segments.begin_reset().expect("nothing is under way").run()).expect("there is room"));
                base
            } else {
                segments.append(one_record(2, 0));
                flush(&mut segments, true).expect("there is room");
                base_at(&segments)
            };
            let after = disk.crash_with(&mut |_| Survival::Lost);
            let opened = now(Segments::open(Arc::new(after), DIR.into(), options(), &base));
            let opened = opened.unwrap_or_else(|error| panic!("after operation {at}, reset {is_reset}: {error}"));
            assert_eq!(opened.last_index(), base.index);
        }
    }
}

#[test]
fn a_failed_sync_is_never_followed_by_another_flush() {
    let (disk, mut segments) = new_log(options());
    let effect = FaultEffect::Fail(io::ErrorKind::StorageFull);
    disk.inject(Fault { kind: OperationKind::Sync, path_contains: "seg".into(), skip: 0, effect });
    segments.append(one_record(2, 0));
    let failed = flush(&mut segments, true).expect_err("the sync fails");
    assert!(failed.must_stop() && matches!(failed, SegmentsError::SyncFailed { .. }), "{failed}");
    assert!(segments.begin_flush(true).is_none());
    assert_eq!(segments.synced_through(), LogIndex(1));
}

/// Otherwise a flush could create a segment again that a snapshot dropped meanwhile. It would never be dropped again,
/// and would lose its unsynced end with the power. Once the segment that started the log was trimmed, it would be taken
/// for a part of the log.
#[test]
fn a_snapshot_waits_for_the_flush_that_it_overtakes() {
    let (disk, mut segments) = new_log(options());
    let index = grow_to(&mut segments, 2) + 1;
    segments.append(one_record(index, index - 2));
    let flushing = segments.begin_flush(true).expect("there is something to write");
    let snapshot =
        Base { index: LogIndex(index + 9), tail: Offset(index + 7), timestamp: TimestampMs(index * 20), ..founding() };
    segments.reset(snapshot.clone());
    assert!(segments.begin_reset().is_none(), "the flush is under way");
    let overtaken = segments.finish_flush(now(flushing.run()));
    assert_eq!(overtaken.expect("it counts for nothing"), snapshot.index);
    let reset = segments.begin_reset().expect("the flush has ended");
    let done = now(reset.run()).expect("there is room");
    now(segments.finish_reset(done).expect("old files go").run()).expect("they go");
    let names = now(disk.list(Path::new(DIR))).expect("it is there");
    assert_eq!(names, [segment(snapshot.index.next().0)]);
}

async fn shorten(job: ShortenJob) -> Result<Option<Shortened>, SegmentsError> {
    let mut shortening = job.begin().await?;
    while !shortening.next().await?.is_empty() {}
    let base = Base { state: founding().state, ..shortening.base().clone() };
    shortening.finish(base).await
}

/// Does all that is asked for to give back the room below `start`. Returns the journal's base at the end.
fn reclaim(segments: &mut Segments, start: u64) -> Base {
    while let Some(next) = segments.reclaim(Offset(start), u64::MAX) {
        if let Reclaim::Shorten(job) = next {
            let dropped = segments.finish_shorten(now(shorten(job))).expect("there is room");
            now(dropped.expect("it was shortened").run()).expect("the old file goes");
            continue;
        }
        if matches!(next, Reclaim::Seal) {
            segments.roll(base_at(segments));
        }
        flush(segments, true).expect("there is room");
        segments.base_moved(segments.last_index());
        if let Some(job) = segments.drop_before(Offset(start)) {
            now(job.run()).expect("files can go");
        }
    }
    base_at(segments)
}

#[test]
fn a_log_that_is_trimmed_from_many_records_to_few_takes_the_room_of_few() {
    let options = SegmentsOptions { segment_bytes: 1 << 20, tail_cache_bytes: 0, ..options() };
    let (disk, mut segments) = new_log(options);
    (2..3_002).for_each(|index| segments.append(one_record(index, index - 2)));
    flush(&mut segments, true).expect("there is room");
    let before = disk.bytes_used();
    assert!(segments.reclaim(Offset(1_400), u64::MAX).is_none(), "less than half of it can go");
    let base = reclaim(&mut segments, 2_990);
    assert!(disk.bytes_used() < before / 10, "{} of {before} bytes are left", disk.bytes_used());
    assert!((2_980..=2_990).contains(&segments.oldest().summary.base_tail.0));

    let disk = disk.crash(1);
    let mut segments = open_with(&disk, options, &base);
    assert_eq!((segments.tail(), segments.first_index()), (Offset(3_000), LogIndex(2_992)));
    let batches = read_cold(&segments, 2_990, 10_000).expect("what is left is whole");
    assert_eq!((batches[0].base_offset, batches.len()), (Offset(2_990), 10));

    // The rest goes as whole segments do, and waits for no more appends.
    assert!(segments.drop_before(Offset(3_000)).is_none(), "the next segment's name need not be durable");
    flush(&mut segments, true).expect("there is room");
    now(segments.drop_before(Offset(3_000)).expect("now it is").run()).expect("it goes");
    assert_eq!(now(disk.list(Path::new(DIR))).expect("it is there"), [segment(3_002)]);
}

#[test]
fn a_lost_segment_begins_where_another_replica_does_if_what_came_before_is_trimmed() {
    let options = SegmentsOptions { segment_bytes: 1 << 14, tail_cache_bytes: 0, ..options() };
    let replica = || {
        let (disk, mut segments) = new_log(options);
        let frames = chained(51);
        let chain = frames[49].chain;
        frames.into_iter().for_each(|frame| segments.append(frame));
        let base = Base { chain, ..base_at(&segments) };
        segments.roll(base.clone());
        flush(&mut segments, true).expect("there is room");
        segments.base_moved(segments.last_index());
        assert!(segments.drop_before(Offset(40)).is_none(), "it holds younger ones");
        (disk, segments, base)
    };
    let (_, mut other, _) = replica();
    let Some(Reclaim::Shorten(job)) = other.reclaim(Offset(40), u64::MAX) else { panic!("much of it can go") };
    let dropped = other.finish_shorten(now(shorten(job))).expect("there is room");
    now(dropped.expect("it was shortened").run()).expect("the old file goes");
    let begins = LogIndex(other.first_index().0 - 1);
    let history = now(other.history_to(begins).expect("it is on disk").begin()).expect("it is whole");

    let (disk, mut segments, end) = replica();
    assert!(disk.lose_file(&segment(2)));
    let job = segments.repair(LogIndex(2)).expect("it is sealed");
    let mut survey = now(job.survey()).expect("the disk reads").expect("it is lost");
    assert!(!survey.begin_later(Base { tail: Offset(41), ..history.base().clone() }), "this is not trimmed");
    assert!(survey.begin_later(history.base().clone()));
    disk.record_forks();
    let mut rewriting = now(survey.rewrite()).expect("there is room");
    let lost = now(rewriting.next_lost()).expect("the disk reads").expect("all of it");
    let LocatedFrames::Cold(read) = other.frames(lost, 1 << 20) else { panic!("it is not cached") };
    assert!(now(rewriting.add(now(read.run()).expect("it is whole"))).expect("there is room"));
    assert!(now(rewriting.next_lost()).expect("the disk reads").is_none());
    let repaired = now(rewriting.finish()).expect("it leads to what follows");
    let done = now(segments.begin_exchange(repaired).run());
    assert!(segments.finish_exchange(done).expect("there is room"));
    let check = |segments: &Segments| {
        assert_eq!((segments.first_index(), segments.tail()), (begins.next(), Offset(50)));
        assert_eq!(read_cold(segments, 40, 10_000).expect("it is whole").len(), 10);
    };
    check(&segments);
    check(&open_with(&disk.crash(1), options, &end));
    for fork in disk.take_forks() {
        let segments = open_with(&fork.crash(2), options, &end);
        let damaged = segments.damaged().next();
        match damaged {
            Some(first) => assert_eq!(first, LogIndex(2), "it is still to be mended"),
            None => check(&segments),
        }
    }
}

#[test]
fn a_snapshot_waits_for_the_segment_that_is_being_shortened() {
    let (disk, mut segments) = new_log(SegmentsOptions { segment_bytes: 1 << 14, ..options() });
    (2..52).for_each(|index| segments.append(one_record(index, index - 2)));
    segments.roll(base_at(&segments));
    flush(&mut segments, true).expect("there is room");
    segments.base_moved(segments.last_index());
    assert!(segments.drop_before(Offset(40)).is_none(), "it holds younger ones");
    let Some(Reclaim::Shorten(job)) = segments.reclaim(Offset(40), u64::MAX) else { panic!("much of it can go") };

    assert!(segments.drop_before(Offset(50)).is_none(), "no file goes meanwhile");
    let snapshot = Base { index: LogIndex(90), tail: Offset(70), timestamp: TimestampMs(9_000), ..founding() };
    segments.reset(snapshot.clone());
    assert!(segments.begin_reset().is_none(), "the other file is not in place yet");
    let overtaken = segments.finish_shorten(now(shorten(job))).expect("there is room");
    assert!(overtaken.is_none(), "it goes with the old ones");
    let done = now(segments.begin_reset().expect("nothing is under way").run()).expect("there is room");
    now(segments.finish_reset(done).expect("old files go").run()).expect("they go");
    assert_eq!(now(disk.list(Path::new(DIR))).expect("it is there"), [segment(91)]);
}

#[test]
fn rot_in_the_first_segment_behind_a_snapshot_is_named() {
    let (disk, mut segments) = new_log(options());
    let snapshot = Base { index: LogIndex(9), tail: Offset(7), timestamp: TimestampMs(90), ..founding() };
    segments.reset(snapshot.clone());
    let done = now(segments.begin_reset().expect("nothing is under way").run()).expect("there is room");
    now(segments.finish_reset(done).expect("it was under way").run()).expect("there is nothing to drop");
    assert!(disk.flip(&segment(10), 20, 1));
    let opened = now(Segments::open(Arc::new(disk), DIR.into(), options(), &snapshot));
    let Err(SegmentsError::Corrupt { file, .. }) = opened.map(|_| ()) else { panic!("it is damaged") };
    assert_eq!(file, segment(10));
}

#[test]
fn opening_reads_the_summaries_of_sealed_segments_and_rebuilds_a_lost_one() {
    let (disk, mut segments) = new_log(options());
    for index in 2..20 {
        if segments.wants_roll() {
            segments.roll(base_at(&segments));
        }
        segments.append(one_record(index, index - 2));
    }
    let base = Base { index: flush(&mut segments, true).expect("there is room"), tail: Offset(18), ..founding() };
    let next_life = disk.restart();
    let reopened = open_with(&next_life, options(), &base);
    assert!(reopened.segments.len() > 3);
    assert_eq!(reopened.open_report().rebuilt, Vec::<PathBuf>::new());
    assert_eq!(report(&next_life, &segment(2)).0.index, IndexStatus::Good);

    let lost = segment(2).with_extension("idx");
    assert!(next_life.lose_file(&lost));
    assert_eq!(open_with(&next_life, options(), &base).open_report().rebuilt, [lost]);
    assert_eq!(report(&next_life, &segment(2)).0.index, IndexStatus::Good);

    // An index that went bad after opening is not believed either.
    assert!(next_life.flip(&segment(2).with_extension("idx"), 150, 1));
    assert_eq!(read_cold(&reopened, 3, 1).expect("it is found by scanning")[0].base_offset, Offset(3));

    // Nor does one that the disk can't read hold anything up.
    let unreadable = |disk| fail(disk, OperationKind::Read, segment(2).with_extension("idx"), 0);
    unreadable(&next_life);
    assert_eq!(open_with(&next_life, options(), &base).open_report().rebuilt.len(), 1);
    let reopened = open_with(&next_life, options(), &base);
    unreadable(&next_life);
    assert_eq!(read_cold(&reopened, 3, 1).expect("it is found by scanning")[0].base_offset, Offset(3));
}

#[test]
fn a_crash_before_the_first_byte_of_the_next_segment_does_not_hide_what_the_last_one_held() {
    let options = SegmentsOptions { segment_bytes: 1 << 20, ..options() };
    let (disk, mut segments) = new_log(options);
    chained(9).into_iter().for_each(|frame| segments.append(frame));
    flush(&mut segments, true).expect("there is room");
    let (base, (_, frames)) = (base_at(&segments), report(&disk, &segment(2)));
    assert!(disk.flip(&segment(2), frames[3].position + 100, 1));
    disk.lose_file(&segment(2).with_extension("idx"));
    let begun = now(disk.open(&segment(10), OpenMode::CreateNew, Lane::Bulk)).expect("a file");
    now(begun.allocate(0, 4_096)).expect("there is room");
    let opened = open_with(&disk, options, &base);
    assert_eq!((opened.last_index(), opened.damaged().collect::<Vec<_>>()), (base.index, vec![LogIndex(2)]));
}

#[test]
fn opening_scans_the_active_segment_from_where_its_index_ends() {
    let options = SegmentsOptions { segment_bytes: 1 << 20, tail_cache_bytes: 0, ..options() };
    let (disk, mut segments) = new_log(options);
    (2..67).for_each(|index| segments.append(one_record(index, index - 2)));
    flush(&mut segments, true).expect("there is room");
    let indexed = base_at(&segments);
    (67..70).for_each(|index| segments.append(one_record(index, index - 2)));
    flush(&mut segments, true).expect("there is room");
    let base = base_at(&segments);
    let (found, frames) = report(&disk, &segment(2));
    assert_eq!(
        (found.frames, found.index),
        (68, IndexStatus::SoFar),
        "the second flush was too small for another index"
    );

    // Opening believes it: what rots before its end is found by whoever reads it, as in a sealed segment.
    let disk = disk.restart();
    assert!(disk.flip(&segment(2), frames[3].position + 100, 1));
    let mut reopened = open_with(&disk, options, &base);
    assert_eq!((reopened.last_index(), reopened.tail()), (base.index, base.tail));
    assert_eq!(read_cold(&reopened, 67, 1).expect("it is whole")[0].base_offset, Offset(67));
    assert!(read_cold(&reopened, 3, 1).expect_err("it is rotten").is_corruption());
    reopened.append(one_record(70, 68));
    flush(&mut reopened, true).expect("there is room");

    // One that is torn, or tells of more than the base, is not believed: the scan meets the rot.
    let noted = |base: &Base, disk: SimDisk| {
        let opened = open_with(&disk, options, base);
        assert_eq!((opened.last_index(), opened.tail(), opened.first_index()), (base.index, base.tail, LogIndex(2)));
        assert_eq!(opened.damaged().collect::<Vec<_>>(), [LogIndex(2)], "{}", opened.open_report());
        assert_eq!(read_cold(&opened, 1, 1).expect("it lies before the rot")[0].base_offset, Offset(1));
        assert!(read_cold(&opened, 30, 1).expect_err("it can't be reached").is_unreadable());
    };
    let earlier = Base { index: LogIndex(40), tail: Offset(39), ..indexed };
    noted(&earlier, disk.restart());
    assert!(disk.flip(&segment(2).with_extension("idx"), 150, 1));
    noted(&base, disk.restart());
}

#[test]
fn inspection_names_damage_and_goes_on_behind_it() {
    let (disk, mut segments) = new_log(SegmentsOptions { segment_bytes: 1 << 20, ..options() });
    chained(5).into_iter().for_each(|frame| segments.append(frame));
    flush(&mut segments, true).expect("there is room");
    let (whole, frames) = report(&disk, &segment(2));
    assert_eq!((whole.frames, whole.last_index, whole.tail), (4, Some(LogIndex(5)), Offset(4)));
    assert_eq!((whole.damage.len(), whole.index), (0, IndexStatus::Absent));
    assert!(matches!(whole.ending, Ending::Zeros { .. }));
    assert_eq!(whole.header.expect("it is whole").group, GroupId(3));

    assert!(disk.flip(&segment(2), frames[1].position + 100, 1));
    let (damaged, _) = report(&disk, &segment(2));
    assert_eq!((damaged.frames, damaged.last_index), (3, Some(LogIndex(5))));
    assert_eq!(damaged.damage[0].position, frames[1].position);
    assert!(damaged.damage[1].what.contains("entry 4 of term 1 does not follow entry 2"), "{:?}", damaged.damage);
    assert!(damaged.damage.iter().all(|damage| damage.offsets == (Offset(1)..Offset(2))), "{:?}", damaged.damage);

    assert!(disk.flip(&segment(2), 3, 1));
    assert!(report(&disk, &segment(2)).0.header.is_err());
}

/// Runs a walk over all that is kept, and says how it ended.
fn walked(segments: &Segments, after: u64, through: u64) -> (WalkSum, Result<(), SegmentsError>) {
    let mut walk = Walk::new(GroupId(3), LogIndex(after), LogIndex(through), u64::MAX, None);
    while let (false, Some(part)) = (walk.is_done(), segments.verify(walk.at(), 300).part) {
        if let Err(error) = now(part.run(&mut walk)) {
            return (walk.sum(), Err(error));
        }
    }
    (walk.sum(), Ok(()))
}

/// Wherever segments begin, whatever is written, in memory or both.
#[test]
fn what_a_stretch_amounts_to_does_not_depend_on_where_it_lies() {
    let sums = |segment_bytes: u64, written: u64, tail_cache_bytes: usize| {
        let options = SegmentsOptions { segment_bytes, tail_cache_bytes, ..options() };
        let (_disk, mut segments) = new_log(options);
        for frame in chained(40) {
            let (index, chain) = (frame.index, frame.chain);
            segments.append(frame);
            if segments.wants_roll() {
                segments.roll(Base { chain, ..base_at(&segments) });
            }
            if index.0 <= written {
                flush(&mut segments, true).expect("there is room");
            }
        }
        let stretches = (1..40).flat_map(|after| [after + 1, after + 5, 40].map(|through| (after, through.min(40))));
        let sum = |(after, through)| {
            let (sum, ended) = walked(&segments, after, through);
            ended.expect("it is whole");
            assert_eq!((sum.through, sum.from), (LogIndex(through), Offset(after - 1)));
            sum
        };
        stretches.map(sum).collect::<Vec<_>>()
    };
    let expected = sums(1 << 20, 40, 0);
    for (segment_bytes, written, cached) in [(1_000, 40, 0), (1_000, 0, 0), (700, 23, 0), (1_000, 23, 1 << 20)] {
        assert_eq!(sums(segment_bytes, written, cached), expected, "{segment_bytes} {written} {cached}");
    }
}

#[test]
fn a_walk_ends_before_an_entry_that_is_not_the_agreed_one_though_its_checksums_hold() {
    let (_disk, mut segments) = new_log(SegmentsOptions { tail_cache_bytes: 0, ..options() });
    let mut frames = chained(9);
    frames[3].data = one_record(5, 4).data; // the record of another offset is the same: only the envelope tells
    let mut data = frames[3].data.to_vec();
    data[0] = 1;
    frames[3].data = data.into();
    frames.into_iter().for_each(|frame| segments.append(frame));
    flush(&mut segments, true).expect("there is room");
    let (sum, ended) = walked(&segments, 1, 9);
    assert_eq!(sum.through, LogIndex(4));
    assert!(ended.is_err_and(|error| error.to_string().contains("hash chain")));
}

/// The same on real files: sealed and active segments, cold reads, a next life.
#[cfg(not(madsim))]
#[tokio::test]
async fn real_files_hold_what_was_flushed() {
    let dir = std::env::temp_dir().join(format!("balsa-segments-{}", std::process::id()));
    let disk: Arc<dyn Disk> = Arc::new(crate::disk::real::RealDisk::new().expect("threads"));
    disk.remove_dir_all(&dir).await.expect("it can go");
    let options = SegmentsOptions { tail_cache_bytes: 0, ..options() };
    let opened = Segments::open(disk.clone(), dir.clone(), options, &founding()).await;
    let mut segments = opened.expect("a new directory opens");
    for index in 2..50 {
        segments.append(one_record(index, index - 2));
        if segments.wants_roll() {
            segments.roll(Base { index: segments.last_index(), tail: segments.tail(), ..founding() });
        }
        if index % 7 == 0 {
            let job = segments.begin_flush(index % 2 == 0).expect("there is something to write");
            segments.finish_flush(job.run().await).expect("there is room");
        }
    }
    let job = segments.begin_flush(true).expect("there is something to write");
    let base = Base { index: segments.finish_flush(job.run().await).expect("there is room"), ..founding() };
    segments.base_moved(base.index);
    if let Some(job) = segments.drop_before(Offset(20)) {
        job.run().await.expect("the files can go");
    }
    let next_life = Segments::open(disk.clone(), dir.clone(), options, &base).await.expect("it opens again");
    assert_eq!((next_life.last_index(), next_life.tail()), (LogIndex(49), Offset(48)));
    assert!((1..=20).contains(&next_life.start_offset().0), "{}", next_life.start_offset());
    for offset in 20..48 {
        let Located::Cold(read) = next_life.locate(Offset(offset), 1) else { panic!("nothing is cached") };
        assert_eq!(read.run().await.expect("it is there")[0].base_offset, Offset(offset));
    }
    disk.remove_dir_all(&dir).await.expect("it can go");
}
