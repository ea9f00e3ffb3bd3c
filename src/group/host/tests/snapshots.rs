//! A follower that is behind the log's start gets a snapshot, which replaces its segments.

use super::cluster::{Cluster, LARGE};
use super::node::{Node, GROUP};
use crate::host::HostError;
use balsa_common::ids::NodeId;
use balsa_storage::disk::sim::OperationKind;
use raft::eraftpb::MessageType;
use std::io::ErrorKind;

/// Node 3 has two records, and is cut off. `prepare` acts on it, and the others go on and trim.
fn left_behind(weight: usize, prepare: impl FnOnce(&mut Node)) -> Cluster {
    let mut cluster = Cluster::of(3);
    cluster.append(1);
    cluster.move_bases();
    cluster.commit(&format!("weigh {weight}"));
    cluster.append(1);
    cluster.cut(3);
    prepare(&mut cluster[3]);
    cluster.append(10);
    cluster.commit("trim 11");
    assert!(cluster[1].hosted().segments.first_index() > cluster[3].applied().next());
    cluster
}

#[track_caller]
fn assert_catches_up(cluster: &mut Cluster) {
    cluster.until(|cluster| cluster[3].notes() == cluster[1].notes());
    cluster.move_bases();
    assert!(cluster[3].files("00002.seg").is_empty(), "the old log is gone");
    assert_eq!(cluster[3].base(), cluster[1].applied());
    cluster.restart(3);
    assert_eq!(cluster[3].notes(), cluster[1].notes());
}

#[test]
fn the_new_segment_comes_before_the_base_and_the_old_ones_go_behind_it() {
    let mut cluster = left_behind(0, |node| node.holds_jobs = true);
    let (old, base) = (cluster[3].files(".seg"), cluster[3].base());
    cluster.link(3);
    cluster.until(|cluster| cluster[3].hosted().is_held());
    cluster.sent.clear();
    cluster.ticks(3);
    cluster[3].move_base();
    cluster.settle();
    assert_eq!((cluster[3].base(), cluster[3].wanted.jobs.len()), (base, 1));
    assert!(cluster.sent.iter().all(|sent| sent.from != cluster[3].hosted().id.0), "it promises nothing yet");
    (cluster[3].holds_jobs, cluster[3].is_slow) = (false, true);
    cluster.settle();
    cluster[3].move_base();
    cluster.settle();
    assert_eq!((cluster[3].files(".seg").len(), &cluster[3].files(".seg")[0]), (2, &old[0]));
    cluster.silent.insert(3);
    cluster.release(3);
    assert!(cluster[3].base() > base && !cluster[3].files(".seg").contains(&old[0]));
    cluster.link(3);
    assert_catches_up(&mut cluster);
}

#[test]
fn a_snapshot_waits_for_a_flush_under_way_whose_base_is_void_then() {
    let mut cluster = left_behind(0, |node| {
        node.holds_jobs = true;
        node.move_base();
    });
    let base = cluster[3].base();
    cluster.link(3);
    cluster.until(|cluster| cluster[3].hosted().is_held());
    assert_eq!(cluster[3].wanted.jobs.len(), 1);
    cluster.run_jobs(3);
    assert_eq!(cluster[3].base(), base);
    cluster.release(3);
    assert_catches_up(&mut cluster);
}

#[test]
fn a_large_snapshot_is_read_aside_and_once() {
    let mut cluster = left_behind(LARGE, |node| node.holds_jobs = true);
    let before = (cluster[3].applied(), cluster[3].wanted.jobs.len());
    cluster.link(3);
    cluster.until(|cluster| cluster.count(MessageType::MsgSnapshot, 3) == 2);
    assert_eq!((cluster[3].applied(), cluster[3].wanted.jobs.len()), (before.0, before.1 + 1));
    cluster.release(3);
    assert!(cluster[3].applied() > before.0);
    cluster.until(|cluster| cluster[3].notes() == cluster[1].notes());

    cluster.cut(3);
    cluster.append(3);
    let Node { host, wanted, .. } = &mut cluster[1];
    host.groups.get_mut(&GROUP).unwrap().roll(&mut host.node, wanted);
    cluster.commit("trim 15");
    assert!(cluster[1].hosted().segments.first_index() > cluster[3].applied().next());
    cluster.link(3);
    assert_catches_up(&mut cluster);
}

#[test]
fn a_large_state_that_a_snapshot_overtook_is_thrown_away() {
    for error in [None, Some(ErrorKind::StorageFull)] {
        let mut capture = None;
        let mut cluster = left_behind(LARGE, |node| {
            node.move_base();
            capture = node.wanted.jobs.pop_front();
        });
        cluster.link(3);
        cluster.until(|cluster| cluster[3].notes() == cluster[1].notes());
        let before = (cluster[3].base(), cluster[3].files("state-"));
        error.into_iter().for_each(|error| cluster[3].fail_next(OperationKind::Create, "state-", error));
        cluster[3].wanted.jobs.extend(capture);
        cluster.ticks(3);
        assert_eq!((cluster[3].base(), cluster[3].files("state-")), before);
        assert_catches_up(&mut cluster);
    }
}

#[test]
fn a_large_state_that_is_ready_while_a_snapshot_waits_is_thrown_away() {
    let mut capture = None;
    let mut cluster = left_behind(LARGE, |node| {
        node.move_base();
        (capture, node.holds_jobs) = (node.wanted.jobs.pop_front(), true);
    });
    let before = (cluster[3].base(), cluster[3].files("state-"));
    cluster.link(3);
    cluster.until(|cluster| !cluster[3].wanted.jobs.is_empty());
    cluster.run_jobs(3);
    cluster.until(|cluster| cluster[3].hosted().is_held());
    let reset = std::mem::replace(&mut cluster[3].wanted.jobs, capture.into_iter().collect());
    cluster.release(3);
    assert_eq!((cluster[3].base(), cluster[3].files("state-")), before);
    cluster[3].wanted.jobs.extend(reset);
    assert_catches_up(&mut cluster);
}

#[test]
fn a_snapshot_for_a_replica_that_has_gone_does_not_reach_the_next_one() {
    let mut cluster = left_behind(LARGE, |node| node.holds_jobs = true);
    cluster.link(3);
    cluster.until(|cluster| cluster.count(MessageType::MsgSnapshot, 3) == 1);
    cluster.silent.insert(3);
    let Node { host, wanted, .. } = &mut cluster[3];
    host.remove(GROUP, 1, wanted);
    cluster.host(GROUP, balsa_common::ids::ReplicaId::new(NodeId(3), 2), &[1, 2, 3]);
    cluster.release(3);
    assert_eq!(cluster[3].notes().tail, 0);
}

#[test]
fn a_snapshot_is_not_taken_while_the_disk_has_no_room_for_it() {
    let mut cluster = left_behind(0, |_| ());
    cluster.set_free(3, 1_000);
    cluster.cut(2);
    cluster.link(3);
    cluster.until(|cluster| cluster.count(MessageType::MsgSnapshot, 3) == 1);
    assert_eq!(cluster[3].notes().tail, 2);
    cluster.set_free(3, 1 << 30);
    cluster.link(2);
    cluster.until(|cluster| cluster[3].notes() == cluster[1].notes());
}

#[test]
fn a_snapshot_whose_segment_finds_no_room_is_installed_when_there_is_some() {
    let mut cluster = left_behind(0, |node| node.fail_next(OperationKind::Create, "groups", ErrorKind::QuotaExceeded));
    cluster.link(3);
    cluster.until(|cluster| cluster[3].host.reserve_reached());
    assert!(cluster[3].hosted().is_held());
    assert!(cluster.until(|cluster| !cluster[3].hosted().is_held()) <= 3);
    assert!(cluster.until(|cluster| !cluster[3].host.reserve_reached()) <= 3);
    assert_catches_up(&mut cluster);
}

#[test]
fn a_snapshot_whose_segment_cannot_be_written_ends_the_node() {
    let mut cluster = left_behind(0, |node| node.fail_next(OperationKind::Sync, "groups", ErrorKind::Other));
    cluster.may_fail = true;
    cluster.link(3);
    cluster.until(|cluster| matches!(cluster[3].failure, Some(HostError::Segments { .. })));
}

#[test]
fn a_leader_whose_oldest_base_is_damaged_mends_it_and_sends_it_then() {
    let mut cluster = left_behind(0, |_| ());
    let oldest = cluster[1].files(".seg").remove(0);
    assert!(cluster[1].disk.flip(&oldest, 60, 1));
    cluster.link(3);
    cluster.until(|cluster| cluster[3].notes() == cluster[1].notes());
    assert!(cluster[1].logged("snapshot unavailable") > 0 && cluster[1].host.healing_counts().repaired == 1);
}

#[test]
fn a_snapshot_that_waited_for_a_copy_or_a_repair_is_installed_behind_it() {
    for is_damaged in [false, true] {
        let mut cluster = Cluster::of(3);
        cluster.append(10);
        cluster.commit("trim 6");
        cluster.move_bases();
        cluster[3].holds_jobs = true;
        let Node { host, wanted, .. } = &mut cluster[3];
        if is_damaged {
            let (file, _) = super::healing::rot(&cluster[3], 0);
            drop(super::healing::reader(&mut cluster[3], file));
            cluster.ticks(1);
            while !cluster[3].run_jobs() {
                cluster.settle();
            }
        } else {
            host.node.lacks_space = true;
            assert!(host.reclaim_trimmed(true, wanted));
        }
        cluster.cut(3);
        cluster.append(10);
        cluster.commit("trim 19");
        cluster.link(3);
        cluster.until(|cluster| cluster[3].hosted().is_held());
        assert_eq!(cluster[3].wanted.jobs.len(), 1);
        cluster.release(3);
        assert!(!cluster[3].hosted().is_held());
        assert_catches_up(&mut cluster);
    }
}

#[test]
fn a_snapshots_segment_that_is_written_after_the_removal_of_its_replica_leaves_no_files() {
    let mut cluster = left_behind(0, |node| node.holds_jobs = true);
    cluster.link(3);
    cluster.until(|cluster| cluster[3].hosted().is_held());
    let Node { host, wanted, .. } = &mut cluster[3];
    let reset = wanted.jobs.pop_front();
    host.remove(GROUP, 1, wanted);
    cluster.release(3);
    let begun = cluster[3].wanted.begun.0;
    cluster[3].wanted.jobs.extend(reset);
    cluster.settle();
    assert_eq!((cluster[3].wanted.begun.0 - begun, cluster[3].files("groups")), (1, Vec::new()));
}

#[test]
fn a_replica_is_not_set_aside_before_its_snapshot_is_durable() {
    let mut cluster = left_behind(0, |node| node.holds_jobs = true);
    cluster.link(3);
    cluster.until(|cluster| cluster[3].hosted().is_held());
    cluster.silent.insert(3);
    assert!(cluster[3].hosted().is_moving());
    (cluster[3].holds_jobs, cluster[3].is_slow) = (false, true);
    cluster.settle();
    let Node { host, wanted, .. } = &mut cluster[3];
    assert!(
        !host.set_aside(GROUP, (futures::channel::oneshot::channel().0, false), wanted)
            && cluster[3].hosted().is_moving()
    );
    cluster.release(3);
    assert!(!cluster[3].hosted().is_moving());
}

#[test]
fn a_member_needs_its_snapshot_while_one_job_writes_the_segment() {
    let mut cluster = left_behind(0, |node| node.holds_jobs = true);
    cluster.link(3);
    cluster.until(|cluster| cluster[3].hosted().is_held());
    let members = cluster[1].hosted().replica.status().members;
    assert_eq!(Vec::from_iter(members.iter().map(|member| member.needs_snapshot)), [false, false, true]);
    let Node { host, wanted, .. } = &mut cluster[3];
    host.groups.get_mut(&GROUP).unwrap().begin_reset(wanted);
    assert_eq!(wanted.jobs.len(), 1);
}
