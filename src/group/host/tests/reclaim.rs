//! Trimmed records that share a segment with younger ones give back their room.

use super::cluster::{record, Cluster};
use super::healing::rot;
use super::node::{Node, GROUP, RESERVE_BYTES};
use crate::host::HostError;
use balsa_common::ids::{GroupId, Offset};
use balsa_storage::disk::sim::OperationKind;
use std::io::ErrorKind;

const RECLAIM_TICKS: u64 = 5;
const OTHER: GroupId = GroupId(8);

/// Seven records in the active segment of each node.
fn written(nodes: u32) -> Cluster {
    let mut cluster = Cluster::tuned(nodes, |options| options.reclaim_ticks = RECLAIM_TICKS);
    cluster.append(7);
    cluster.move_bases();
    cluster
}

fn is_shortened(cluster: &Cluster, node: u32) -> bool {
    cluster[node].files("/7/00000000000000000002.seg").is_empty()
}

/// Another group on node 1 with seven records, of which six are trimmed.
fn add_trimmed(cluster: &mut Cluster, group: GroupId) {
    cluster.found(group, &[1]);
    (0..7).for_each(|_| _ = cluster.propose_to(1, group, &record()).unwrap());
    cluster.propose_to(1, group, "trim 6").unwrap();
    let Node { host, wanted, .. } = &mut cluster[1];
    host.move_base(group, wanted);
    cluster.settle();
}

#[test]
fn a_segment_that_is_mostly_trimmed_is_sealed_and_shortened() {
    let mut cluster = written(1);
    cluster.commit("trim 2");
    cluster.ticks(4 * RECLAIM_TICKS);
    assert_eq!(cluster[1].files(".seg").len(), 1, "that was not worth it");
    cluster.commit("trim 6");
    assert!(cluster.until(|cluster| is_shortened(cluster, 1)) <= 2 * RECLAIM_TICKS);
    let hosted = cluster[1].hosted();
    assert!(hosted.segments.bytes() < 2_000 && hosted.replica.status().first == hosted.segments.first_index());
    cluster.ticks(RECLAIM_TICKS);
    assert!(cluster[1].host.node.trimmed.is_empty(), "nothing is looked at any more");
    cluster.restart(1);
    assert_eq!((cluster[1].hosted().start(), cluster[1].notes().tail), (Offset(6), 7));
}

#[test]
fn a_sealed_segment_is_shortened_once_the_trim_is_in_a_base() {
    let mut cluster = written(1);
    cluster.append(3);
    cluster.move_bases();
    cluster.commit("trim 6");
    cluster.until(|cluster| is_shortened(cluster, 1));
}

#[test]
fn replicas_take_turns_each_time_unless_a_disk_is_full() {
    let mut cluster = written(3);
    cluster.commit("trim 6");
    let turns = [1, 2, 3].map(|node| cluster.until(|cluster| is_shortened(cluster, node)));
    assert_eq!(turns[1..], [2 * RECLAIM_TICKS; 2]);

    cluster.append(7);
    cluster.ticks(4 * RECLAIM_TICKS);
    cluster.set_free(3, RESERVE_BYTES - 1);
    cluster.commit("trim 13");
    let is_small = |cluster: &Cluster, node: u32| cluster[node].hosted().segments.bytes() < 3_000;
    cluster.until(|cluster| is_small(cluster, 1));
    assert!(is_small(&cluster, 3) && !is_small(&cluster, 2));
}

#[test]
fn one_segment_is_copied_at_a_time_and_none_of_the_catalog() {
    let mut cluster = Cluster::of(1);
    [GroupId::CATALOG, OTHER, GroupId(9)].into_iter().for_each(|group| add_trimmed(&mut cluster, group));
    let mut reclaim = |may_copy| {
        let Node { host, wanted, .. } = &mut cluster[1];
        let (copies, begun) = (host.reclaim_trimmed(may_copy, wanted), wanted.jobs.len());
        cluster.settle();
        (copies, begun)
    };
    assert_eq!(reclaim(false), (false, 0), "another loop copies");
    assert_eq!([true; 4].map(reclaim), [(false, 2), (true, 1), (true, 1), (false, 0)]);
    assert_eq!(cluster[1].files("00002.seg"), [std::path::Path::new("/data/groups/0/00000000000000000002.seg")]);
}

#[test]
fn on_a_full_disk_a_copy_takes_an_eighth_of_what_is_free() {
    let mut cluster = written(1);
    cluster.commit("trim 6");
    cluster.until(|cluster| cluster[1].files(".seg").len() == 2);
    cluster.set_free(1, 8 * 1_000);
    cluster.ticks(4 * RECLAIM_TICKS);
    assert!(!is_shortened(&cluster, 1));
    cluster.set_free(1, 8 * 2_000);
    cluster.until(|cluster| is_shortened(cluster, 1));
}

#[test]
fn a_log_that_nobody_reads_is_sealed_at_once_and_never_copied() {
    let mut cluster = written(3);
    cluster.commit("unread 1");
    cluster.commit("trim 6");
    assert!(cluster.until(|cluster| cluster[3].files(".seg").len() == 2) <= RECLAIM_TICKS);
    cluster.ticks(4 * RECLAIM_TICKS);
    assert_eq!((is_shortened(&cluster, 1), cluster[1].wanted.begun.1), (false, 0));
}

#[test]
fn damage_that_a_copy_meets_is_mended() {
    let mut cluster = written(2);
    cluster.commit("trim 6");
    rot(&cluster[1], 0);
    cluster.until(|cluster| cluster[1].host.healing_counts().repaired == 1);
    assert_eq!(cluster[1].logged("cannot free the disk space of trimmed records yet"), 1);
}

#[test]
fn a_copy_without_room_is_tried_again_and_one_that_the_disk_fails_ends_the_node() {
    let mut cluster = written(1);
    cluster.commit("trim 6");
    cluster[1].fail_next(OperationKind::Create, ".part", ErrorKind::StorageFull);
    cluster.until(|cluster| cluster[1].logged("cannot free the disk space of trimmed records yet") == 1);
    assert_eq!(cluster[1].host.healing_counts().damaged, 0);
    cluster.may_fail = true;
    cluster[1].fail_next(OperationKind::Sync, ".part", ErrorKind::Other);
    cluster.until(|cluster| matches!(cluster[1].failure, Some(HostError::Segments { group: GROUP, .. })));
}

#[test]
fn a_trim_that_comes_during_a_copy_takes_effect_behind_it() {
    let mut cluster = written(1);
    cluster.commit("trim 6");
    cluster.until(|cluster| cluster[1].files(".seg").len() == 2);
    cluster[1].holds_jobs = true;
    cluster.until(|cluster| cluster[1].wanted.begun.1 == 1);
    let copy = cluster[1].wanted.jobs.pop_front();
    cluster.release(1);
    cluster.commit("trim 7");
    cluster.move_bases();
    assert_eq!(cluster[1].files(".seg").len(), 2);
    cluster[1].wanted.jobs.extend(copy);
    cluster.settle();
    assert_eq!(cluster[1].files(".seg").len(), 1);
}

#[test]
fn nothing_is_sealed_or_copied_while_a_base_is_on_its_way_or_once_the_group_has_gone() {
    let mut cluster = written(1);
    cluster.commit("trim 6");
    cluster[1].is_slow = true;
    cluster.move_bases();
    let Node { host, wanted, .. } = &mut cluster[1];
    assert!(!host.reclaim_trimmed(true, wanted) && wanted.jobs.is_empty() && host.node.trimmed.contains(&GROUP));
    host.remove(GROUP, 1, wanted);
    assert!(!host.reclaim_trimmed(true, wanted) && host.node.trimmed.is_empty());
}

#[test]
fn a_small_trim_frees_its_space_on_a_full_disk_whichever_came_first() {
    for is_full_first in [true, false] {
        let mut cluster = written(1);
        if is_full_first {
            cluster.set_free(1, RESERVE_BYTES - 1);
        }
        cluster.commit("trim 2");
        if !is_full_first {
            cluster.ticks(4 * RECLAIM_TICKS);
            assert!(!is_shortened(&cluster, 1));
            cluster.set_free(1, RESERVE_BYTES - 1);
        }
        cluster.until(|cluster| is_shortened(cluster, 1));
        cluster.restart(1);
        assert_eq!((cluster[1].hosted().start(), cluster[1].notes().tail), (Offset(2), 7));
    }
}
