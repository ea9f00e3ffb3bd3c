//! Large entries are written once, and a crash at any write leaves every reference of the journal valid.

use super::cluster::{commands, Cluster};
use super::node::{now, Node, Tune, GROUP};
use crate::driver;
use crate::host::HostOptions;
use crate::tests::notes::Notes;
use balsa_common::ids::LogIndex;
use balsa_common::level::Level;
use balsa_storage::disk::sim::{OperationKind, SimDisk};
use balsa_storage::disk::Disk;
use balsa_storage::journal::{Journal, JournalOptions, Recovered};
use balsa_storage::segments::inspect::inspect;
use rand::{rngs::StdRng, Rng, SeedableRng};
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

const SMALL_SEGMENTS: Tune = |options| options.segments.in_place_bytes_min = 128;
const ONE_SEGMENT: Tune = |options: &mut HostOptions| {
    options.segments.in_place_bytes_min = 128;
    options.segments.segment_bytes = 1 << 30;
};

fn record(letter: char, bytes: usize) -> String {
    format!("append {}", letter.to_string().repeat(bytes))
}

/// Three nodes whose segments exist.
fn started(tune: Tune, level: Level) -> Cluster {
    let mut cluster = Cluster::tuned(3, tune);
    (1..=3).for_each(|node| cluster[node].host.set_cluster_level(Some(level)));
    cluster.append(1);
    cluster.move_bases();
    cluster
}

fn look(disk: &SimDisk) -> Recovered {
    now(Journal::look(disk, Path::new("/data/journal"), &mut Vec::new())).unwrap()
}

fn has_places(node: &Node) -> bool {
    node.hosted().segments.last_placed().is_some()
}

/// Syncs the segments, and checks every frame against its checksums and the hash chain.
#[track_caller]
fn assert_intact(cluster: &mut Cluster, node: u32) {
    cluster[node].move_base();
    cluster.settle();
    let reports = cluster[node].files(".seg").into_iter().map(|path| now(inspect(&cluster[node].disk, &path, |_| ())));
    let reports: Vec<_> = reports.map(Result::unwrap).collect();
    assert!(reports.iter().all(|report| report.damage.is_empty()), "{reports:?}");
    assert_eq!(reports.last().unwrap().reaches(), Some(cluster[node].applied()));
}

#[test]
fn large_records_are_written_once_from_level_7_and_leave_the_same_segment() {
    let written = |level| {
        let mut cluster = started(ONE_SEGMENT, level);
        cluster[2].disk.record_log();
        for letter in ['a', 'b', 'c'] {
            cluster.commit(&record(letter, 10_000));
            cluster.commit(&record(letter, 10));
        }
        assert_intact(&mut cluster, 2);
        let writes = cluster[2].disk.take_log().into_iter().filter(|done| done.kind == OperationKind::Write);
        let is_preallocation = |len| len >= 64 << 10;
        let bytes: u64 = writes.map(|done| done.len).filter(|len| !is_preallocation(*len)).sum();
        let segment = cluster[2].disk.content(&cluster[2].files(".seg")[0]).unwrap();
        (bytes / 30_000, segment.slice(..cluster[2].hosted().segments.bytes() as usize))
    };
    let (twice, once) = (written(Level(6)), written(Level(7)));
    assert_eq!((twice.0, once.0), (2, 1));
    assert!(twice.1 == once.1, "the segments differ");
}

#[test]
fn the_first_large_record_has_the_segment_created_for_the_next() {
    let mut cluster = Cluster::tuned(1, ONE_SEGMENT);
    cluster[1].host.set_cluster_level(Some(Level::NEWEST));
    cluster.append(1);
    assert!(!has_places(&cluster[1]));
    cluster.append(1);
    assert!(has_places(&cluster[1]));
}

#[test]
fn an_entry_that_finds_no_room_in_its_segment_goes_to_the_journal() {
    let mut cluster = started(ONE_SEGMENT, Level::NEWEST);
    cluster[1].fail_next(OperationKind::Write, ".seg", ErrorKind::StorageFull);
    cluster.commit(&record('a', 1_000));
    assert!(look(&cluster[1].disk).damaged.is_empty());
    assert_intact(&mut cluster, 1);
}

#[test]
fn a_segment_is_sealed_before_entries_that_never_commit() {
    let mut cluster = started(ONE_SEGMENT, Level::NEWEST);
    cluster.silent.insert(1);
    cluster.propose(1, &record('a', 1_000)).unwrap();
    let before = look(&cluster[1].disk).groups[&GROUP].entries.clone();
    assert!(has_places(&cluster[1]));
    roll(&mut cluster, 1);
    assert_eq!(cluster[1].files(".seg").len(), 2);
    assert_eq!(look(&cluster[1].disk).groups[&GROUP].entries, before);
}

#[test]
fn a_sealed_segment_is_not_repaired_while_the_journal_refers_to_it() {
    let mut cluster = started(ONE_SEGMENT, Level::NEWEST);
    let first = cluster[1].hosted().segments.active_base().next();
    cluster.commit(&record('a', 1_000));
    cluster[1].is_slow = true;
    roll(&mut cluster, 1);
    assert_eq!(cluster[1].files(".seg").len(), 2);
    assert!(cluster[1].hosted().segments.repair(first).is_none());
    cluster.release(1);
    assert!(cluster[1].hosted().segments.repair(first).is_some());
}

#[test]
fn a_replica_that_lost_an_entry_in_its_segment_stays_damaged_until_the_file_is_restored() {
    let mut cluster = started(ONE_SEGMENT, Level::NEWEST);
    let middle = cluster[1].hosted().segments.bytes() + 600;
    cluster.commit(&record('a', 1_000));
    let (intact, path) = (cluster[1].disk.fork(), cluster[1].files(".seg").remove(0));
    let open = |disk: &SimDisk| {
        now(Journal::open(Arc::new(disk.clone()), "/data/journal".into(), JournalOptions::default())).unwrap().1
    };
    for spoil in [|disk: &SimDisk, path, at| disk.flip(path, at, 1), |disk: &SimDisk, path, _| disk.lose_file(path)] {
        let disk = intact.fork();
        assert!(spoil(&disk, &path, middle));
        for _ in 0..2 {
            let (shared, recovered): (Arc<dyn Disk>, _) = (Arc::new(disk.clone()), open(&disk));
            assert_eq!(recovered.damaged[&GROUP].file, path);
            let (options, log) = (&cluster[1].host.node.options, cluster[1].lines.logger());
            let opened = now(driver::open::<Notes>(&shared, options, &recovered, &log)).unwrap();
            assert!(opened.damaged.contains_key(&GROUP) && opened.intact.is_empty());
        }
        let _ = now(disk.remove(&path));
        let file = now(disk.open(&path, balsa_storage::disk::OpenMode::CreateNew, balsa_storage::disk::Lane::Bulk));
        now(file.unwrap().write_at(0, vec![intact.content(&path).unwrap()])).unwrap();
        assert_eq!(open(&disk).groups[&GROUP], look(&intact).groups[&GROUP]);
    }
}

fn roll(cluster: &mut Cluster, node: u32) {
    let Node { host, wanted, .. } = &mut cluster[node];
    let hosted = host.groups.get_mut(&GROUP).unwrap();
    if hosted.segments.last_index() > hosted.segments.active_base() && !hosted.is_moving() {
        hosted.roll(&mut host.node, wanted);
        hosted.sync_segments(&mut host.node, wanted);
    }
    cluster.settle();
}

/// Node 1 gets entries on both sides of the threshold, loses some of them to new leaders, and seals its segments at any time.
fn history(rng: &mut StdRng, cluster: &mut Cluster) {
    let propose = |rng: &mut StdRng, cluster: &mut Cluster, node: u32| {
        for _ in 0..rng.gen_range(1..4) {
            let bytes = if rng.gen() { rng.gen_range(0..100) } else { rng.gen_range(0..1_500) };
            let (token, commands) = (cluster.token(), commands(&record(rng.gen_range('a'..='z'), bytes)));
            cluster[node].host.act(GROUP, |hosted| hosted.replica.propose(commands, token));
        }
        cluster.settle();
    };
    for _ in 0..25 {
        cluster.until(|cluster| cluster.leader().is_some());
        let leader = cluster.leader().unwrap();
        match rng.gen_range(0..10) {
            0 => roll(cluster, 1),
            1 => cluster[1].move_base(),
            2 => cluster[1].is_slow = true,
            3 => cluster[1].holds_jobs = true,
            4 | 5 => {
                cluster.release(1);
                cluster.cut(leader);
                (0..rng.gen_range(1..4)).for_each(|_| propose(rng, cluster, leader));
                if rng.gen_ratio(1, 3) {
                    roll(cluster, 1);
                }
                cluster.until(|cluster| cluster.leader().is_some());
                let next = cluster.leader().unwrap();
                (0..rng.gen_range(1..4)).for_each(|_| propose(rng, cluster, next));
                cluster.link(leader);
                cluster.ticks(5);
            }
            _ => propose(rng, cluster, leader),
        }
    }
    cluster.release(1);
    cluster.ticks(30);
}

/// Starts from a disk as it was after one write. Returns the disk, which has recorded the writes of that start.
#[track_caller]
fn restart(disk: &SimDisk, seed: u64, at_least: LogIndex) -> SimDisk {
    let disk = disk.crash(seed);
    let recovered = look(&disk);
    assert!(recovered.damaged.is_empty(), "seed {seed}: {:?}", recovered.damaged);
    assert!(LogIndex(recovered.groups[&GROUP].hard_state.commit) >= at_least, "seed {seed}");
    disk.record_forks();
    let node = Node::start(1, disk.clone(), SMALL_SEGMENTS).unwrap();
    assert_eq!(node.hosted().segments.damaged().count(), 0, "seed {seed}");
    disk
}

#[test]
fn a_crash_after_any_write_loses_no_entry_and_neither_does_a_crash_while_starting() {
    let mut references = 0;
    for seed in 0..12 {
        let (mut rng, mut cluster) = (StdRng::seed_from_u64(seed), started(SMALL_SEGMENTS, Level::NEWEST));
        cluster[1].disk.record_forks();
        history(&mut rng, &mut cluster);
        let mut committed = LogIndex::ZERO;
        for fork in cluster[1].disk.take_forks() {
            let synced = look(&fork.fork().crash_with(&mut |_| balsa_storage::disk::sim::Survival::Lost));
            committed = committed.max(LogIndex(synced.groups[&GROUP].hard_state.commit));
            let starts = restart(&fork, rng.gen(), committed).take_forks();
            let without_segments = fork.restart();
            cluster[1].files(".seg").iter().for_each(|path| _ = without_segments.lose_file(path));
            if !look(&without_segments).damaged.is_empty() {
                references += 1;
                restart(&starts[rng.gen_range(0..starts.len())], rng.gen(), committed);
            }
        }
        assert_intact(&mut cluster, 1);
        assert_eq!(cluster[1].notes(), cluster[2].notes(), "seed {seed}");
    }
    assert!(references > 300, "only {references} crashes left references");
}
