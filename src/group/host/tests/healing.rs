//! Damaged segments are mended from other nodes, and what nobody has is told.

use super::cluster::Cluster;
use super::node::{now, question, Node, GROUP, RESERVE_BYTES};
use crate::host::{HealingCounts, HostError};
use crate::jobs::JobDone;
use crate::rebuild::LogEnd;
use balsa_common::ids::{GroupId, LogIndex, Offset};
use balsa_peers::Piece;
use balsa_storage::disk::sim::OperationKind;
use balsa_storage::journal::base::Base;
use bytes::Bytes;
use futures::channel::oneshot;
use std::io::ErrorKind;
use std::path::PathBuf;

const NOT_MENDED: &str = "cannot repair a damaged segment now";

/// Two sealed segments and an active one on each node, and none of them in memory.
fn written(nodes: u32) -> Cluster {
    let mut cluster = Cluster::tuned(nodes, |options| {
        (options.segments.tail_cache_bytes, options.replica.log_cache_bytes_max) = (0, 0);
    });
    cluster.append(20);
    cluster.move_bases();
    cluster
}

/// Flips a bit in a record. Returns the file and what it held.
pub fn rot(node: &Node, segment: usize) -> (PathBuf, Bytes) {
    let file = node.files(".seg").remove(segment);
    let content = node.disk.content(&file).unwrap();
    assert!(node.disk.flip(&file, 2_000, 1));
    (file, content)
}

/// A reader can't read a file, and waits until it is mended.
pub fn reader(node: &mut Node, file: PathBuf) -> oneshot::Receiver<()> {
    let (waiting, repaired) = oneshot::channel();
    node.host.job_done(JobDone::Unreadable { group: GROUP, file, waiting: Some(waiting) }, &mut node.wanted);
    repaired
}

fn counts(cluster: &Cluster, node: u32) -> (u64, u64) {
    let HealingCounts { damaged, repaired, .. } = cluster[node].host.healing_counts();
    (damaged, repaired)
}

/// What a node answers another that asks for a piece.
pub fn ask(cluster: &mut Cluster, node: u32, group: GroupId, piece: Piece) -> Option<Bytes> {
    let ((asked, answer), Node { host, wanted, .. }) = (question(group, piece), &mut cluster[node]);
    host.help(asked, wanted);
    cluster.settle();
    now(answer).ok()
}

#[test]
fn a_reader_waits_a_tick_for_a_damaged_segment_which_is_then_as_it_was() {
    let mut cluster = written(3);
    let (file, content) = rot(&cluster[1], 1);
    let mut repaired = reader(&mut cluster[1], file.clone());
    assert_eq!((repaired.try_recv(), counts(&cluster, 1)), (Ok(None), (1, 0)));
    cluster.ticks(1);
    assert_eq!((repaired.try_recv(), counts(&cluster, 1)), (Ok(Some(())), (0, 1)));
    assert_eq!(cluster[1].disk.content(&file), Some(content));
}

#[test]
fn a_segment_that_is_whole_after_all_is_left_alone() {
    let mut cluster = written(1);
    let file = cluster[1].files(".seg").remove(0);
    let mut repaired = reader(&mut cluster[1], file);
    cluster.ticks(1);
    assert_eq!((repaired.try_recv(), counts(&cluster, 1)), (Ok(Some(())), (0, 0)));
    assert_eq!(cluster[1].hosted().segments.damaged().count(), 0);
    assert!(reader(&mut cluster[1], "/data/groups/7/other.seg".into()).try_recv().is_err(), "it is no part of the log");
}

#[test]
fn a_damaged_active_segment_is_sealed_and_mended() {
    let mut cluster = written(3);
    let (file, _) = rot(&cluster[2], 2);
    let mut repaired = reader(&mut cluster[2], file);
    assert_eq!(cluster.until(|cluster| counts(cluster, 2) == (0, 1)), 11);
    assert_eq!((repaired.try_recv(), cluster[2].files(".seg").len()), (Ok(Some(())), 4));
}

#[test]
fn a_damaged_segment_whose_successor_is_in_memory_has_it_written_first() {
    let mut cluster = written(3);
    cluster.append(8);
    let (file, _) = rot(&cluster[2], 2);
    drop(reader(&mut cluster[2], file));
    assert_eq!(cluster.until(|cluster| counts(cluster, 2) == (0, 1)), 11);
    assert_eq!(cluster[2].files(".seg").len(), 4);
}

#[test]
fn a_file_that_is_missing_at_the_start_is_made_again() {
    let mut cluster = written(3);
    let file = cluster[3].files(".seg").remove(1);
    let content = cluster[3].disk.content(&file);
    cluster[3].disk.lose_file(&file);
    cluster.restart(3);
    cluster.until(|cluster| cluster[3].disk.content(&file) == content);
}

#[test]
fn damaged_segments_are_mended_one_at_a_time_and_the_last_one_first() {
    let mut cluster = written(3);
    let mut readers = [0, 1].map(|segment| {
        let (file, _) = rot(&cluster[1], segment);
        reader(&mut cluster[1], file)
    });
    cluster[1].holds_jobs = true;
    cluster.ticks(3);
    assert_eq!(cluster[1].wanted.jobs.len(), 1);
    while cluster[1].host.healing_counts().repaired == 0 {
        assert_eq!(cluster[1].wanted.jobs.len(), 1);
        let Node { host, wanted, .. } = &mut cluster[1];
        assert!(!host.set_aside(GROUP, (oneshot::channel().0, false), wanted), "its files are being written");
        host.heal(wanted);
        cluster[1].run_jobs();
        cluster.settle();
    }
    assert_eq!(readers.each_mut().map(|reader| reader.try_recv()), [Ok(None), Ok(Some(()))]);
    cluster.release(1);
    cluster.until(|cluster| counts(cluster, 1) == (0, 2));
}

#[test]
fn what_nobody_has_is_told_refused_and_tried_ever_more_seldom() {
    let mut cluster = written(1);
    let (file, _) = rot(&cluster[1], 1);
    let mut first = reader(&mut cluster[1], file.clone());
    let pauses = [1, 2, 3, 4].map(|tries| cluster.until(|cluster| cluster[1].logged(NOT_MENDED) == tries));
    assert_eq!(pauses, [1, 10, 20, 40]);
    assert!(first.try_recv().is_err() && reader(&mut cluster[1], file).try_recv().is_err());
    let lost = cluster[1].host.lost();
    assert_eq!((lost.len(), lost[0].offsets.clone()), (1, Offset(8)..Offset(16)));
}

#[test]
fn a_node_that_comes_back_is_asked_at_once() {
    let mut cluster = written(3);
    let [(file, _), _] = [1, 2].map(|node| rot(&cluster[node], 1));
    cluster.cut(3);
    drop(reader(&mut cluster[1], file));
    cluster.until(|cluster| cluster[1].logged(NOT_MENDED) == 3);
    assert_eq!(cluster[2].host.lost().len(), 1, "whoever is asked finds its own damage");
    cluster.link(3);
    assert!(cluster[1].host.lost().is_empty());
    cluster.ticks(1);
    assert_eq!([1, 2].map(|node| counts(&cluster, node)), [(0, 1); 2]);
}

#[test]
fn nothing_counts_as_lost_while_no_other_replica_can_be_asked() {
    let mut cluster = written(3);
    let (file, _) = rot(&cluster[3], 1);
    cluster.cut(3);
    let mut repaired = reader(&mut cluster[3], file);
    cluster.ticks(15);
    assert_eq!((repaired.try_recv(), cluster[3].host.lost()), (Ok(None), Vec::new()));
    cluster.link(3);
    cluster.ticks(1);
    assert_eq!(repaired.try_recv(), Ok(Some(())));
}

#[test]
fn a_trim_ends_the_loss_of_what_it_covers() {
    let mut cluster = written(1);
    let (file, _) = rot(&cluster[1], 0);
    drop(reader(&mut cluster[1], file));
    cluster.until(|cluster| !cluster[1].host.lost().is_empty());
    cluster.commit("trim 8");
    cluster.until(|cluster| counts(cluster, 1) == (0, 0));
}

#[test]
fn a_segment_begins_later_if_what_it_lost_is_trimmed_and_gone_elsewhere() {
    let mut cluster = written(2);
    let (file, _) = rot(&cluster[2], 0);
    cluster.commit("trim 6");
    while cluster[1].hosted().segments.first_index() == LogIndex(2) {
        let Node { host, wanted, .. } = &mut cluster[1];
        host.reclaim_trimmed(true, wanted);
        cluster.settle();
    }
    drop(reader(&mut cluster[2], file));
    cluster.until(|cluster| counts(cluster, 2) == (0, 1));
    assert_eq!(cluster[2].hosted().replica.status().first, cluster[1].hosted().segments.first_index());
}

#[test]
fn a_segment_is_not_written_anew_into_the_journals_last_room() {
    let mut cluster = written(3);
    let (file, content) = rot(&cluster[2], 1);
    cluster.set_free(2, RESERVE_BYTES / 2 + content.len() as u64 - 1);
    drop(reader(&mut cluster[2], file));
    cluster.ticks(1);
    assert!(cluster[2].host.lost()[0].reason.contains("not enough disk space"));
    cluster.set_free(2, RESERVE_BYTES / 2 + content.len() as u64);
    assert_eq!(cluster.until(|cluster| counts(cluster, 2) == (0, 1)), 10);
}

#[test]
fn a_repair_without_room_is_tried_again_and_one_that_the_disk_fails_ends_the_node() {
    for kind in [OperationKind::Write, OperationKind::Rename] {
        for error in [ErrorKind::StorageFull, ErrorKind::Other] {
            let mut cluster = written(2);
            cluster.may_fail = true;
            let (file, _) = rot(&cluster[2], 1);
            cluster[2].fail_next(kind, ".mended", error);
            let mut refused = reader(&mut cluster[2], file);
            cluster.ticks(1);
            if error == ErrorKind::Other {
                assert!(matches!(cluster[2].failure, Some(HostError::Segments { .. })), "{kind:?}");
            } else {
                assert!(refused.try_recv().is_err() && cluster[2].host.lost().is_empty());
                assert_eq!(cluster.until(|cluster| counts(cluster, 2) == (0, 1)), 10, "{kind:?}");
            }
        }
    }
}

#[test]
fn a_leader_mends_what_a_follower_needs() {
    let mut cluster = written(3);
    cluster.cut(3);
    cluster.append(16);
    cluster.move_bases();
    rot(&cluster[1], 3);
    cluster.link(3);
    cluster.until(|cluster| cluster[3].notes().tail == 36);
    assert_eq!(counts(&cluster, 1), (0, 1));
}

#[test]
fn a_node_tells_others_what_it_has_of_a_log() {
    let mut cluster = written(1);
    cluster.append(1);
    let (last, bytes) = (cluster[1].applied(), cluster[1].hosted().segments.bytes());
    let mut ask = |group, piece| ask(&mut cluster, 1, group, piece);
    assert_eq!(ask(GROUP, Piece::Size), Some(bytes.to_le_bytes().to_vec().into()));
    assert!(ask(GROUP, Piece::Frames { from: last, end: last.next() }).is_some(), "also what is not written yet");
    assert_eq!(ask(GROUP, Piece::Frames { from: last.next(), end: last.plus(2) }), None);
    let index_of = |base: Option<Bytes>| base.and_then(Base::decode).map(|base| base.index.0);
    assert_eq!([5, 0].map(|index| index_of(ask(GROUP, Piece::Base { index: LogIndex(index) }))), [Some(5), Some(1)]);
    let end = ask(GROUP, Piece::End).and_then(LogEnd::decode).flatten().unwrap();
    assert_eq!((end.agreed, end.base.index), (Offset(21), last));
    assert_eq!(ask(GroupId(8), Piece::End).and_then(LogEnd::decode), Some(None), "it has none, and says so");
    assert_eq!(ask(GroupId(8), Piece::Size), None);
}

#[test]
fn the_counts_of_loops_add_up() {
    let mut counts = HealingCounts { damaged: 1, repaired: 2, scrubbed_bytes: 3 };
    counts.add(counts);
    assert_eq!(counts, HealingCounts { damaged: 2, repaired: 4, scrubbed_bytes: 6 });
}

#[test]
fn a_lost_header_is_made_again_from_the_segment_before_without_any_other_node() {
    let mut cluster = written(1);
    let file = cluster[1].files(".seg").remove(1);
    let content = cluster[1].disk.content(&file);
    assert!(cluster[1].disk.flip(&file, 60, 1));
    drop(reader(&mut cluster[1], file.clone()));
    cluster.ticks(1);
    assert_eq!(cluster[1].disk.content(&file), content);
}

#[test]
fn a_repair_that_needs_a_damaged_neighbour_has_that_mended_first() {
    let mut cluster = written(2);
    let ((file, _), next) = (rot(&cluster[2], 0), cluster[2].files(".seg").remove(1));
    assert!(cluster[2].disk.lose_file(&next));
    drop(reader(&mut cluster[2], file));
    cluster.until(|cluster| counts(cluster, 2) == (0, 2));
}

#[test]
fn a_loss_in_the_oldest_segment_hurries_the_base_of_a_trim() {
    for (segment, trim, hurries) in [(0, 4, true), (0, 0, false), (1, 4, false)] {
        let mut cluster = written(1);
        let (base, (file, _)) = (cluster[1].base(), rot(&cluster[1], segment));
        cluster.commit(&format!("trim {trim}"));
        drop(reader(&mut cluster[1], file));
        cluster.ticks(1);
        assert_eq!(cluster[1].base() > base, hurries, "{segment} {trim}");
    }
}

#[test]
fn the_end_of_another_job_lets_no_second_repair_begin() {
    let mut cluster = written(3);
    let files = [0, 1].map(|segment| rot(&cluster[1], segment).0);
    let _waiting = files.clone().map(|file| reader(&mut cluster[1], file));
    cluster[1].holds_jobs = true;
    cluster.ticks(1);
    let begun = cluster[1].wanted.begun;
    drop(reader(&mut cluster[1], files[0].clone()));
    cluster.ticks(3);
    assert_eq!(cluster[1].wanted.begun, begun);
    cluster.release(1);
    cluster.until(|cluster| counts(cluster, 1) == (0, 2));
}

#[test]
fn the_pause_between_two_attempts_stops_growing_at_5120_ticks() {
    let mut cluster = written(1);
    let (file, _) = rot(&cluster[1], 1);
    drop(reader(&mut cluster[1], file));
    let mut pauses = Vec::new();
    for _ in 0..12 {
        let Node { host, wanted, .. } = &mut cluster[1];
        let since = host.node.tick;
        while wanted.jobs.is_empty() {
            host.node.tick += 10;
            host.heal(wanted);
        }
        pauses.push(host.node.tick - since);
        cluster.settle();
    }
    assert_eq!(pauses[8..], [1_280, 2_560, 5_120, 5_120]);
}

#[test]
fn a_trim_ends_the_loss_of_its_segment_though_a_later_one_stays_lost() {
    let mut cluster = written(1);
    for segment in [0, 1] {
        let (file, _) = rot(&cluster[1], segment);
        drop(reader(&mut cluster[1], file));
    }
    cluster.until(|cluster| cluster[1].host.lost().len() == 2);
    cluster.commit("trim 8");
    cluster.until(|cluster| counts(cluster, 1) == (1, 0));
    assert_eq!(cluster[1].host.lost()[0].offsets, Offset(8)..Offset(16));
}

#[test]
fn a_damaged_active_segment_is_not_sealed_while_its_base_is_on_its_way() {
    let mut cluster = written(3);
    cluster.append(1);
    cluster[2].is_slow = true;
    cluster.move_bases();
    let (file, _) = rot(&cluster[2], 2);
    drop(reader(&mut cluster[2], file));
    cluster.ticks(1);
    assert_eq!(cluster[2].files(".seg").len(), 3);
    cluster.release(2);
    cluster.until(|cluster| counts(cluster, 2) == (0, 1));
}
