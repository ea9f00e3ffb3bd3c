//! Damage to sealed segments, and repair out of what another replica has: all damage is found, all of it is mended, and a
//! crash at any operation of that leaves a log that opens and can be mended still.

use super::model::{now, small, Model};
use super::{open, seeds, History, DIR, HISTORIES};
use balsa::ids::{LogIndex, Offset};
use balsa::storage::disk::sim::SimDisk;
use balsa::storage::disk::{Disk, Lane, OpenMode};
use balsa::storage::journal::base::Base;
use balsa::storage::segments::{LocatedFrames, RepairError, Segments, SegmentsOptions};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::path::{Path, PathBuf};

/// The same log on another disk. Its segments begin elsewhere.
fn replica_of(model: &Model, rng: &mut StdRng) -> Segments {
    let (disk, options) = (SimDisk::new(), small(rng));
    let mut segments = open(&disk, options, &Model::founding()).expect("a new directory opens");
    if Segments::has_files(&model.origin) {
        segments.reset(model.origin.clone());
        let done = now(segments.begin_reset().expect("nothing is under way").run()).expect("there is room");
        drop(segments.finish_reset(done));
    }
    for frame in model.frames_after(model.origin.index) {
        if segments.wants_roll() {
            segments.roll(model.base_at(segments.last_index()));
        }
        segments.append(frame.clone());
    }
    if let Some(job) = segments.begin_flush(true) {
        segments.finish_flush(now(job.run())).expect("the flush succeeds");
    }
    segments
}

/// Reads all sealed segments in the background, and notes what is damaged.
fn scrub(segments: &mut Segments, rng: &mut StdRng) -> Vec<LogIndex> {
    let (mut found, mut from) = (Vec::new(), LogIndex(0));
    while let Some((first, mut scrubbing)) = segments.scrub(from) {
        from = first.next();
        let damage = loop {
            match now(scrubbing.run(rng.gen_range(1..2_000))) {
                Ok(Some(more)) => scrubbing = more,
                Ok(None) => break None,
                Err(error) => break Some(error),
            }
        };
        if let Some(error) = damage {
            assert!(error.is_unreadable(), "{error}");
            found.extend(segments.suspect(error.file()));
        }
    }
    found
}

/// Why a segment stays as it is.
#[derive(PartialEq, Eq, Debug)]
enum Refused {
    /// The other replica does not have it, or what it has does not follow.
    Frames,
    /// What was put together does not lead on.
    End,
}

/// Mends a segment as a node does, with `others` to ask.
fn repair(segments: &mut Segments, first: LogIndex, model: &Model, others: &Segments) -> Result<(), Refused> {
    now(async {
        let job = segments.repair(first).expect("it is sealed");
        let Some(mut survey) = job.survey().await.expect("the disk reads") else {
            segments.is_whole(first);
            return Ok(());
        };
        if let Some(index) = survey.lost_base() {
            assert!(survey.set_base(model.base_at(index)), "it is the base that was there");
        }
        let mut rewriting = survey.rewrite().await.expect("there is room");
        while let Some(lost) = rewriting.next_lost().await.map_err(|_| Refused::End)? {
            let frames = match others.frames(lost, 700) {
                LocatedFrames::Cached(frames) => frames,
                LocatedFrames::Cold(job) => job.run().await.expect("the other replica is whole"),
                LocatedFrames::Absent => return Err(Refused::Frames),
            };
            if !rewriting.add(frames).await.expect("there is room") {
                return Err(Refused::Frames);
            }
        }
        let mended = match rewriting.finish().await {
            Err(RepairError::Unproven(_)) => return Err(Refused::End),
            mended => mended.expect("there is room"),
        };
        let done = segments.begin_exchange(mended).run().await;
        assert!(segments.finish_exchange(done).expect("there is room"), "its place is there");
        Ok(())
    })
}

/// Damages a file. False if it holds what it held.
fn damage(disk: &SimDisk, file: &Path, rng: &mut StdRng) -> bool {
    let before = disk.content(file).expect("it is there");
    let len = before.len() as u64;
    match rng.gen_range(0..8) {
        0 => assert!(disk.lose_file(file)),
        1 => {
            let handle = now(disk.open(file, OpenMode::Existing, Lane::Bulk)).expect("it is there");
            now(handle.set_len(rng.gen_range(0..len))).expect("it is cut");
            now(handle.sync()).expect("for good");
        }
        2 | 3 => {
            let position = rng.gen_range(0..len);
            assert!(disk.zero_block(file, position, rng.gen_range(1..=(len - position).min(1_500))));
        }
        _ => assert!(disk.flip(file, rng.gen_range(0..len), 1 << rng.gen_range(0..8))),
    }
    disk.content(file).as_ref() != Some(&before)
}

/// A history that has ended, all of it synced.
struct Ended {
    disk: SimDisk,
    options: SegmentsOptions,
    recorded: Base,
    model: Model,
    sealed: Vec<(LogIndex, PathBuf)>,
}

fn ended(seed: u64, rng: &mut StdRng) -> Ended {
    let mut history = History::new(seed);
    history.run(24);
    history.flush(true);
    history.flush(true);
    let recorded = history.model.base_at(history.segments.synced_through());
    let disk = history.disk.fork();
    let mut segments = open(&disk, history.options, &recorded).expect("what was synced opens");
    assert_eq!(scrub(&mut segments, rng), [], "nothing is damaged yet");
    let (mut sealed, mut from) = (Vec::new(), LogIndex(0));
    while let Some((first, _)) = segments.scrub(from) {
        sealed.push((first, Path::new(DIR).join(format!("{:020}.seg", first.0))));
        from = first.next();
    }
    let model = history.model.through(&recorded);
    Ended { disk, options: history.options, recorded, model, sealed }
}

#[derive(Default)]
struct Tally {
    mended: u64,
    crashes: u64,
}

#[test]
fn all_damage_to_sealed_segments_is_found_and_mended_through_crashes_at_every_disk_operation() {
    let tallies = seeds::run(HISTORIES / 4, |seed, tally: &mut Tally| {
        let mut rng = StdRng::seed_from_u64(seed);
        let Ended { disk, options, recorded, model, sealed } = ended(seed, &mut rng);
        if sealed.is_empty() {
            return;
        }
        let others = replica_of(&model, &mut rng);
        let (first, file) = &sealed[rng.gen_range(0..sealed.len())];
        let whole = disk.content(file);
        // Under a running node, or while it is down.
        let running = rng.gen_bool(0.5).then(|| open(&disk, options, &recorded).expect("it opens"));
        if !damage(&disk, file, &mut rng) {
            return;
        }
        let mut segments = running.unwrap_or_else(|| open(&disk, options, &recorded).expect("its index tells of it"));
        scrub(&mut segments, &mut rng);
        assert_eq!(segments.damaged().collect::<Vec<_>>(), [*first], "the damage is found, and no other");
        disk.record_forks();
        assert_eq!(repair(&mut segments, *first, &model, &others), Ok(()));
        model.check(&segments, &mut rng).expect("it is mended");
        assert_eq!(disk.content(file), whole, "to the byte");
        tally.mended += 1;
        for (at, fork) in disk.take_forks().into_iter().enumerate() {
            let after = fork.crash(seed ^ (at as u64) << 32);
            let mut segments = open(&after, options, &recorded).expect("a crash leaves the old file or the new one");
            scrub(&mut segments, &mut rng);
            let damaged: Vec<LogIndex> = segments.damaged().collect();
            assert!(damaged.iter().all(|at| at == first), "{damaged:?}");
            damaged.into_iter().for_each(|at| assert_eq!(repair(&mut segments, at, &model, &others), Ok(())));
            model.check(&segments, &mut rng).expect("it is mended");
            tally.crashes += 1;
        }
    });
    let (mended, crashes) = tallies.iter().fold((0, 0), |sum, tally| (sum.0 + tally.mended, sum.1 + tally.crashes));
    println!("{mended} segments mended, {crashes} crashes");
    assert!(seeds::first().is_some() || (mended > HISTORIES / 16 && crashes > 3 * mended), "too little happened");
}

/// The newest segment is not sealed, and may have no index, or one of its first part alone.
#[test]
fn damage_to_the_newest_segment_is_found_and_mended_after_a_start() {
    #[derive(Default)]
    struct Tally {
        mended: u64,
        untold: u64,
    }
    let tallies = seeds::run(HISTORIES / 4, |seed, tally: &mut Tally| {
        let mut rng = StdRng::seed_from_u64(seed);
        let Ended { disk, options, recorded, model, .. } = ended(seed, &mut rng);
        let others = replica_of(&model, &mut rng);
        let names = now(disk.list(Path::new(DIR))).expect("it is there");
        let newest = names.iter().filter(|name| name.extension().is_some_and(|extension| extension == "seg")).max();
        let Some(newest) = newest.filter(|newest| damage(&disk, newest, &mut rng)) else { return };
        if rng.gen_bool(0.5) {
            disk.lose_file(&newest.with_extension("idx"));
        }
        let mut segments = match open(&disk, options, &recorded) {
            Ok(segments) => segments,
            Err(error) => {
                assert!(error.is_corruption(), "{error}");
                tally.untold += 1;
                return;
            }
        };
        let first = newest.file_stem().and_then(|name| name.to_str()?.parse().ok()).map(LogIndex).expect("a number");
        if segments.is_active(first) {
            segments.roll(recorded.clone());
        }
        if let Some(job) = segments.begin_flush(true) {
            segments.finish_flush(now(job.run())).expect("there is room");
        }
        scrub(&mut segments, &mut rng);
        let damaged: Vec<LogIndex> = segments.damaged().collect();
        damaged.iter().for_each(|at| assert_eq!(repair(&mut segments, *at, &model, &others), Ok(())));
        model.check(&segments, &mut rng).expect("it is mended");
        tally.mended += damaged.len() as u64;
    });
    let (mended, untold) = tallies.iter().fold((0, 0), |sum, tally| (sum.0 + tally.mended, sum.1 + tally.untold));
    println!("{mended} segments mended, {untold} times nobody could tell what was lost");
    assert!(seeds::first().is_some() || (mended > HISTORIES / 64 && untold < mended), "too little was mended");
}

/// Another log, each frame of which has good checksums and follows from the one before it.
#[test]
fn what_another_log_holds_is_never_taken() {
    let refused = seeds::run(HISTORIES / 8, |seed, refused: &mut u64| {
        let mut rng = StdRng::seed_from_u64(seed);
        let Ended { disk, options, recorded, model, sealed } = ended(seed, &mut rng);
        let Some((first, file)) = sealed.first() else { return };
        let mut other = Model::new(model.base_at(LogIndex(first.0 - 1)));
        while other.last_index() < model.last_index() {
            other.commit(&mut rng);
        }
        let others = replica_of(&other, &mut rng);
        assert!(disk.lose_file(file));
        let mut segments = open(&disk, options, &recorded).expect("its index tells of it");
        let outcome = repair(&mut segments, *first, &model, &others);
        assert_ne!(outcome, Ok(()), "seed {seed}");
        let start = segments.offsets_of(*first).expect("it is part of the log");
        if start.end > start.start {
            let read = match segments.locate(Offset(start.start.0), 1) {
                balsa::storage::segments::Located::Cold(read) => now(read.run()),
                _ => panic!("it is on no disk and in no memory"),
            };
            assert!(read.is_err_and(|error| error.is_corruption()), "what is lost is refused");
        }
        *refused += 1;
    });
    assert!(seeds::first().is_some() || refused.iter().sum::<u64>() > 10);
}
