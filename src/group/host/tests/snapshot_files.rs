//! A large state is stored in snapshot files, and survives a crash at any write of one.

use super::cluster::Cluster;
use super::node::{now, Node, Tune, GROUP, RESERVE_BYTES};
use crate::snapshot_file::load_log;
use crate::tests::notes::Notes;
use balsa_peers::Piece;
use balsa_storage::disk::sim::{OperationKind, SimDisk};
use balsa_storage::segments::SegmentsError;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

const RECLAIM_TICKS: u64 = 20;
/// A snapshot is due after five records.
const TUNE: Tune = |options| (options.base_move_bytes, options.reclaim_ticks) = (4 << 10, RECLAIM_TICKS);

fn large(nodes: u32) -> Cluster {
    let mut cluster = Cluster::tuned(nodes, TUNE);
    cluster.commit("unread 2");
    cluster
}

/// Node 3 is cut off, and the others have trimmed the entries that it lacks.
fn left_behind(weight: usize) -> Cluster {
    let mut cluster = large(3);
    cluster.cut(3);
    cluster.append(12);
    cluster.commit("trim 12");
    cluster.commit(&format!("weigh {weight}"));
    rewrite(&mut cluster, 1);
    assert!(cluster[1].hosted().segments.first_index() > cluster[3].applied().next());
    cluster
}

/// Reports the snapshot file as unreadable, so that the node writes a new one.
fn rewrite(cluster: &mut Cluster, node: u32) {
    let file = cluster[node].files(".snap").pop().unwrap();
    cluster[node].host.suspect(GROUP, &file, None);
    cluster.settle();
}

#[track_caller]
fn only_snapshot(node: &Node) -> PathBuf {
    let [file] = node.files(".snap").try_into().expect("there is one snapshot file");
    file
}

/// Each crash of each disk must leave a node that starts with a prefix of the log. Returns the tails that occur.
fn tails_after_crashes(node: u32, disks: Vec<SimDisk>) -> Vec<u64> {
    let crashed = disks.iter().flat_map(|disk| (0..3).map(|seed| disk.crash(seed)).chain([disk.restart()]));
    let tail = |disk| {
        let node = Node::start(node, disk, TUNE).unwrap();
        let Notes { tail, sum, .. } = *node.notes();
        assert_eq!(sum, (0..tail).fold(0u64, |sum, _| sum.wrapping_mul(31).wrapping_add(900)));
        assert_eq!(tail, node.hosted().segments.tail().0, "the state is that of the base");
        tail
    };
    crashed.map(tail).collect()
}

#[test]
fn a_crash_at_any_write_of_the_first_or_a_later_snapshot_loses_nothing() {
    let mut cluster = Cluster::tuned(1, TUNE);
    cluster.append(10);
    cluster[1].disk.record_forks();
    cluster.commit("unread 2");
    let first = only_snapshot(&cluster[1]);
    for tail in 11..22 {
        cluster.append(1);
        cluster.commit(&format!("trim {tail}"));
    }
    assert!(only_snapshot(&cluster[1]) > first);
    assert!(!cluster[1].files(".seg").contains(&first.with_extension("seg")), "older segments are trimmed");
    assert!(tails_after_crashes(1, cluster[1].disk.take_forks()).into_iter().max() > Some(15));
}

#[test]
fn the_log_after_the_snapshot_is_never_trimmed() {
    let mut cluster = large(1);
    let snapshot = only_snapshot(&cluster[1]);
    cluster.commit("weigh 100000");
    cluster.append(30);
    cluster.commit("trim 30");
    cluster.move_bases();
    assert_eq!(only_snapshot(&cluster[1]), snapshot, "the log is less than half of the state");
    let before = cluster[1].notes().clone();
    cluster.restart(1);
    assert_eq!(cluster[1].notes(), &before);
    cluster.until(|cluster| cluster.leader().is_some());
    cluster.append(30);
    assert!(only_snapshot(&cluster[1]) > snapshot);
}

#[test]
fn a_state_that_has_shrunk_gives_back_its_disk_space() {
    let mut cluster = large(1);
    cluster.commit("weigh 100000");
    rewrite(&mut cluster, 1);
    cluster.commit("weigh 0");
    assert!(cluster[1].disk.content(&only_snapshot(&cluster[1])).unwrap().len() < 1_000);
}

#[test]
fn a_crash_at_any_write_of_an_install_leaves_the_old_state_or_the_new() {
    let mut cluster = left_behind(0);
    cluster[3].disk.record_forks();
    cluster.link(3);
    cluster.until(|cluster| cluster[3].notes() == cluster[1].notes());
    assert_eq!(only_snapshot(&cluster[3]), only_snapshot(&cluster[1]));
    let tails = tails_after_crashes(3, cluster[3].disk.take_forks());
    assert_eq!(std::collections::BTreeSet::from_iter(tails), [0, 12].into());
}

#[test]
fn an_interrupted_transfer_resumes_and_the_sender_keeps_the_file_meanwhile() {
    let mut cluster = left_behind(8 << 20);
    cluster[3].holds_jobs = true;
    cluster.link(3);
    let next_range = |cluster: &mut Cluster| {
        cluster.until(|cluster| !cluster[3].wanted.jobs.is_empty());
        cluster[3].run_jobs();
        match cluster[3].wanted.asked.lock()[0].1.piece {
            Piece::Snapshot { position, .. } => position,
            other => panic!("it asks for {other:?}"),
        }
    };
    assert_eq!(next_range(&mut cluster), 0);
    let second = next_range(&mut cluster);
    cluster[3].wanted.asked.lock().clear();
    cluster.run_jobs(3);
    assert_eq!((next_range(&mut cluster), second > 0), (second, true));
    for _ in 0..2 {
        cluster.append(1);
        rewrite(&mut cluster, 1);
        assert_eq!(cluster[1].files(".snap").len(), 2, "the one in use, and the newest");
    }
    cluster.release(3);
    cluster.until(|cluster| cluster[3].notes() == cluster[1].notes());
    assert_eq!(only_snapshot(&cluster[3]), cluster[1].files(".snap")[0]);
    cluster.until(|cluster| cluster[1].files(".snap").len() == 1);
}

#[test]
fn a_follower_without_space_for_the_snapshot_does_not_fill_the_disk_of_the_leader() {
    let mut cluster = left_behind(0);
    (0..1_000).for_each(|_| cluster[3].fail_next(OperationKind::Write, ".fetched", ErrorKind::StorageFull));
    cluster.link(3);
    for round in 1..=100 {
        cluster.append(6);
        cluster.commit(&format!("trim {}", 12 + 6 * round));
        cluster.ticks(RECLAIM_TICKS);
        assert!(cluster[1].files(".snap").len() <= 6 && cluster[1].hosted().segments.bytes() < 350_000, "{round}");
    }
    assert!(cluster[3].logged("cannot store a snapshot file") > 30, "it keeps trying");
}

#[test]
fn a_new_leader_interrupts_a_transfer_from_one_that_never_responds() {
    let mut cluster = left_behind(0);
    cluster[3].holds_jobs = true;
    cluster.link(3);
    cluster.until(|cluster| !cluster[3].wanted.jobs.is_empty());
    cluster[3].run_jobs();
    let _unanswered = cluster[3].wanted.asked.lock().pop().unwrap();
    cluster.cut(1);
    cluster.release(3);
    cluster.until(|cluster| cluster[3].notes() == cluster[2].notes());
}

#[test]
fn a_snapshot_file_outlives_the_header_of_its_empty_segment() {
    let mut cluster = large(1);
    cluster.append(2);
    rewrite(&mut cluster, 1);
    let snapshot = only_snapshot(&cluster[1]);
    assert!(cluster[1].disk.flip(&snapshot.with_extension("seg"), 40, 1));
    for _ in 0..2 {
        cluster.restart(1);
        assert_eq!((cluster[1].notes().tail, only_snapshot(&cluster[1])), (2, snapshot.clone()));
        cluster.until(|cluster| cluster.leader().is_some());
        cluster.move_bases();
    }
}

#[test]
fn a_sender_replaces_its_damaged_snapshot_file_from_memory() {
    let mut cluster = left_behind(0);
    assert!(cluster[1].disk.flip(&only_snapshot(&cluster[1]), 80, 1));
    cluster.link(3);
    cluster.until(|cluster| cluster[3].notes() == cluster[1].notes());
}

#[test]
fn the_scrub_finds_a_lost_snapshot_file_of_an_idle_group() {
    let mut cluster = Cluster::tuned(1, |options| options.scrub_tick_bytes = 16);
    cluster.commit("unread 2");
    assert!(cluster[1].disk.lose_file(&only_snapshot(&cluster[1])));
    cluster.until(|cluster| cluster[1].files(".snap").len() == 1);
}

#[test]
fn a_full_disk_only_delays_a_snapshot() {
    let mut cluster = large(1);
    let first = only_snapshot(&cluster[1]);
    cluster[1].fail_next(OperationKind::Write, ".part", ErrorKind::StorageFull);
    cluster.append(6);
    assert_eq!((only_snapshot(&cluster[1]), cluster[1].files(".part").len()), (first.clone(), 0));
    cluster.set_free(1, RESERVE_BYTES / 2);
    cluster.ticks(3 * RECLAIM_TICKS);
    assert_eq!(only_snapshot(&cluster[1]), first, "the journal keeps its reserve");
    cluster.set_free(1, 1 << 40);
    cluster.until(|cluster| only_snapshot(&cluster[1]) > first);
}

#[test]
fn any_damage_to_the_only_snapshot_file_is_reported() {
    let cluster = left_behind(0);
    let (file, base) = (only_snapshot(&cluster[1]), cluster[1].hosted().replica.base());
    let load = |damage: &dyn Fn(&SimDisk) -> bool| -> Result<Notes, SegmentsError> {
        let disk = cluster[1].disk.fork();
        assert!(damage(&disk));
        Ok(now(load_log(&disk, Path::new("/data/groups/7"), GROUP, &base))?.0)
    };
    assert_eq!(&load(&|_| true).unwrap(), cluster[1].notes());
    assert!(load(&|disk| disk.lose_file(&file)).unwrap_err().is_corruption());
    for position in 0..cluster[1].disk.content(&file).unwrap().len() as u64 {
        assert!(
            load(&|disk| disk.flip(&file, position, 1 << (position % 8))).unwrap_err().is_corruption(),
            "{position}"
        );
    }
}
