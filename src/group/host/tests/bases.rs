//! When a group's base moves, and when files go.

use super::cluster::{record, Cluster, LARGE};
use super::node::{Node, GROUP, RESERVE_BYTES, SEGMENT_BYTES};
use crate::host::HostError;
use balsa_common::ids::{LogIndex, Offset};
use balsa_storage::disk::sim::OperationKind;
use std::io::ErrorKind;

const FOUNDING: LogIndex = LogIndex(1);

fn with_large_state() -> Cluster {
    let mut cluster = Cluster::of(1);
    cluster.commit(&format!("weigh {LARGE}"));
    cluster
}

/// The base is at the log's end, and a restart finds the same state there.
#[track_caller]
fn assert_base_is_last(cluster: &mut Cluster) {
    let (notes, applied) = (cluster[1].notes().clone(), cluster[1].applied());
    assert_eq!(cluster[1].base(), applied);
    cluster.restart(1);
    assert_eq!((cluster[1].notes(), cluster[1].applied()), (&notes, applied));
}

#[test]
fn a_base_moves_once_enough_is_unsynced() {
    let mut cluster = Cluster::tuned(1, |options| options.base_move_bytes = 4_000);
    cluster.append(3);
    assert_eq!((cluster[1].base(), cluster[1].files("groups")), (FOUNDING, Vec::new()));
    cluster.append(1);
    assert_base_is_last(&mut cluster);
}

#[test]
fn a_heavy_state_is_written_no_more_often_than_as_much_log() {
    let mut cluster = Cluster::tuned(1, |options| options.base_move_bytes = 1_000);
    cluster.commit("weigh 5000");
    cluster.append(4);
    assert_eq!(cluster[1].base(), FOUNDING);
    cluster.append(1);
    assert_base_is_last(&mut cluster);
}

#[test]
fn the_journal_gets_the_bases_that_it_asks_for_behind_their_segments() {
    let mut cluster = Cluster::of(1);
    cluster.append(2);
    let Node { host, wanted, holds_jobs, .. } = &mut cluster[1];
    *holds_jobs = true;
    host.want_bases(vec![GROUP], false, wanted);
    let asked_at = cluster[1].applied();
    cluster.append(1);
    assert_eq!(cluster[1].base(), FOUNDING);
    cluster.release(1);
    cluster.append(1);
    assert_eq!(cluster[1].base(), asked_at, "it was asked for once");
}

#[test]
fn a_base_that_is_asked_for_at_a_bad_moment_moves_at_the_next_good_one() {
    let mut cluster = Cluster::of(1);
    cluster.append(1);
    cluster[1].holds_jobs = true;
    cluster[1].move_base();
    cluster.append(1);
    cluster[1].move_base();
    cluster.settle();
    assert_eq!((cluster[1].wanted.jobs.len(), cluster[1].base()), (1, FOUNDING), "one flush at a time");
    cluster.release(1);
    assert_eq!(cluster[1].base(), cluster[1].applied());

    let written = cluster[1].disk.operations();
    cluster.move_bases();
    assert_eq!(cluster[1].disk.operations(), written, "there is nothing new");
    cluster.append(1);
    let wanted_at = cluster[1].applied();
    cluster.append(1);
    assert_eq!(cluster[1].base(), wanted_at);
}

#[test]
fn trimmed_segments_go_at_once_but_not_before_their_base_is_durable() {
    let mut cluster = Cluster::of(1);
    cluster.append(20);
    cluster.move_bases();
    assert_eq!(cluster[1].files(".seg").len(), 3);
    cluster[1].holds_jobs = true;
    cluster.commit("trim 17");
    assert_eq!(cluster[1].hosted().start(), Offset(17), "readers have lost them already");
    (cluster[1].holds_jobs, cluster[1].is_slow) = (false, true);
    cluster.settle();
    assert_eq!(cluster[1].files(".seg").len(), 3);
    cluster.release(1);
    assert_eq!(cluster[1].files(".seg").len(), 1);
    assert_eq!(cluster[1].hosted().replica.status().first, cluster[1].hosted().segments.first_index());
    assert_base_is_last(&mut cluster);
}

#[test]
fn a_trim_that_comes_while_a_base_is_on_its_way_is_not_forgotten() {
    let mut cluster = Cluster::of(3);
    cluster.append(20);
    cluster[2].holds_jobs = true;
    cluster[2].move_base();
    cluster.commit("trim 17");
    cluster.release(2);
    assert_eq!(cluster[2].files(".seg").len(), 1);
}

#[test]
fn trimmed_segments_that_a_crash_left_go_at_the_start() {
    let mut cluster = Cluster::of(1);
    cluster.append(20);
    cluster[1].holds_jobs = true;
    cluster.commit("trim 17");
    cluster.run_jobs(1);
    assert_eq!(cluster[1].files(".seg").len(), 3);
    cluster.restart(1);
    assert_eq!(cluster[1].files(".seg").len(), 1);
}

#[test]
fn a_failed_sync_or_removal_ends_the_node() {
    for kind in [OperationKind::Sync, OperationKind::Remove] {
        let mut cluster = Cluster::of(1);
        cluster.append(10);
        cluster.may_fail = true;
        cluster[1].fail_next(kind, ".seg", ErrorKind::Other);
        cluster.commit("trim 9");
        assert!(matches!(cluster[1].failure, Some(HostError::Segments { group: GROUP, .. })), "{kind:?}");
        assert_eq!(cluster[1].base() == FOUNDING, kind == OperationKind::Sync);
    }
}

#[test]
fn a_flush_without_room_makes_the_node_full_until_one_gets_through() {
    let mut cluster = Cluster::of(1);
    cluster.append(2);
    cluster[1].disk.set_quota(Some(cluster[1].disk.bytes_used()));
    cluster.move_bases();
    assert!(cluster[1].host.reserve_reached(), "at once");
    let begun = cluster[1].wanted.begun.0;
    cluster.ticks(9);
    assert_eq!(cluster[1].wanted.begun.0, begun + 3, "it tries again with each look at the disk");
    assert!(cluster[1].host.reserve_reached(), "what is free says nothing of a quota");
    assert_eq!((cluster[1].base(), cluster[1].logged("the disk or its quota is full")), (FOUNDING, 1));
    cluster[1].disk.set_quota(None);
    assert!(cluster.until(|cluster| !cluster[1].host.reserve_reached()) <= 6);
    assert_base_is_last(&mut cluster);
}

#[test]
fn a_node_is_not_full_for_a_replica_that_it_has_removed() {
    let mut cluster = Cluster::of(1);
    cluster.append(2);
    cluster[1].fail_next(OperationKind::Create, ".seg", ErrorKind::QuotaExceeded);
    cluster.move_bases();
    let Node { host, wanted, .. } = &mut cluster[1];
    host.remove(GROUP, 1, wanted);
    cluster.ticks(3);
    assert!(!cluster[1].host.reserve_reached());
}

#[test]
fn the_last_room_is_the_journals_unless_a_trim_gives_back_more_than_it_takes() {
    let mut cluster = Cluster::of(1);
    cluster.append(20);
    cluster.move_bases();
    let base = cluster[1].base();
    cluster.append(10);
    cluster.set_free(1, RESERVE_BYTES / 2 - 1);
    cluster.move_bases();
    cluster.commit("trim 9");
    cluster.ticks(10);
    assert_eq!(cluster[1].base(), base, "one segment would go, and more than one be written");
    cluster.commit("trim 17");
    cluster.ticks(3);
    assert_eq!(cluster[1].base(), cluster[1].applied());

    cluster.commit("weigh 0");
    cluster.move_bases();
    cluster.ticks(10);
    assert!(cluster[1].base() < cluster[1].applied());
    cluster.set_free(1, RESERVE_BYTES / 2);
    assert_base_is_last(&mut cluster);
}

#[test]
fn a_large_state_is_written_aside_while_appends_go_on() {
    let mut cluster = with_large_state();
    cluster[1].holds_jobs = true;
    cluster[1].move_base();
    let captured = cluster[1].applied();
    cluster.append(2);
    cluster[1].move_base();
    assert_eq!(cluster[1].wanted.begun, (1, 1));
    cluster[1].run_jobs();
    let written = cluster[1].files("state-");
    cluster.release(1);
    assert_eq!((cluster[1].base(), cluster[1].files("state-")), (captured, written), "the WAL takes that file");
    assert_eq!(cluster[1].files(".seg").len(), 1, "no segment was full");
    cluster.move_bases();
    assert_base_is_last(&mut cluster);
}

#[test]
fn a_full_segment_is_sealed_where_its_large_state_was_captured() {
    let mut cluster = with_large_state();
    cluster[1].holds_jobs = true;
    while !cluster[1].hosted().segments.wants_roll() {
        cluster.append(1);
    }
    let full_at = cluster[1].applied();
    cluster.append(2);
    assert_eq!((cluster[1].wanted.begun, cluster[1].hosted().segments.active_base()), ((1, 1), FOUNDING));
    cluster.release(1);
    assert_eq!((cluster[1].hosted().segments.active_base(), cluster[1].base()), (full_at, full_at));
}

#[test]
fn a_large_state_without_room_is_written_when_there_is_some() {
    let mut cluster = with_large_state();
    cluster[1].fail_next(OperationKind::Create, "state-", ErrorKind::StorageFull);
    cluster.move_bases();
    assert_eq!((cluster[1].base(), cluster[1].wanted.begun), (FOUNDING, (1, 1)));
    cluster.ticks(3);
    assert_base_is_last(&mut cluster);
}

#[test]
fn the_journal_writes_a_large_state_itself_that_could_not_be_written_aside() {
    let mut cluster = with_large_state();
    cluster[1].fail_next(OperationKind::Create, "state-", ErrorKind::PermissionDenied);
    cluster.move_bases();
    assert_base_is_last(&mut cluster);
}

#[test]
fn a_large_state_whose_flush_found_no_room_gives_its_own_room_back() {
    let mut cluster = with_large_state();
    cluster.commit(&record());
    cluster[1].fail_next(OperationKind::Create, ".seg", ErrorKind::StorageFull);
    cluster.move_bases();
    assert!(cluster[1].files("state-").is_empty());
    cluster.ticks(3);
    assert_base_is_last(&mut cluster);
}

#[test]
fn a_replica_is_not_set_aside_while_its_files_are_about_to_change() {
    let events: [fn(&mut Cluster); 3] = [
        |cluster| cluster[1].move_base(),
        |cluster| {
            cluster.commit(&format!("weigh {LARGE}"));
            cluster[1].move_base();
        },
        |cluster| {
            cluster[1].fail_next(OperationKind::Create, "state-", ErrorKind::StorageFull);
            cluster.commit(&format!("weigh {LARGE}"));
            cluster[1].move_base();
            cluster.run_jobs(1);
        },
    ];
    for (number, event) in events.into_iter().enumerate() {
        let mut cluster = Cluster::of(1);
        cluster.append(2);
        cluster[1].holds_jobs = true;
        event(&mut cluster);
        let Node { host, wanted, .. } = &mut cluster[1];
        let before = (wanted.begun, host.get(GROUP).unwrap().segments.active_base());
        assert!(!host.set_aside(GROUP, (futures::channel::oneshot::channel().0, false), wanted));
        assert_eq!((wanted.begun, host.get(GROUP).unwrap().segments.active_base()), before, "event {number}");
        assert!(cluster[1].hosted().is_moving() && !cluster[1].hosted().roll_wanted, "event {number}");
    }
}

#[test]
fn a_large_state_whose_base_is_at_the_end_is_captured_again_to_seal_its_segment() {
    let mut cluster = with_large_state();
    cluster.append(1);
    cluster.move_bases();
    let (last, moved) = (cluster[1].applied(), cluster[1].observed("base"));
    let Node { host, wanted, .. } = &mut cluster[1];
    assert!(!host.set_aside(GROUP, (futures::channel::oneshot::channel().0, false), wanted));
    cluster.settle();
    assert_eq!((cluster[1].hosted().segments.active_base(), cluster[1].files(".seg").len()), (last, 2));
    assert_eq!((cluster[1].observed("base"), cluster[1].files("state-").len()), (moved, 1), "the WAL has it");
}

#[test]
fn a_state_that_shrinks_while_it_is_captured_seals_no_segment_behind_the_capture() {
    let mut cluster = with_large_state();
    cluster[1].holds_jobs = true;
    cluster[1].move_base();
    let captured = cluster[1].applied();
    cluster.commit("weigh 0");
    cluster.append(9);
    assert_eq!(cluster[1].hosted().segments.active_base(), FOUNDING);
    cluster.run_jobs(1);
    assert_eq!(cluster[1].hosted().segments.active_base(), captured);
}

/// With segments of 4 MiB and 10 MB of keys, each put would begin a segment, and write all keys into it.
#[test]
fn a_state_that_is_larger_than_a_segment_is_followed_by_as_much_log() {
    let mut cluster = Cluster::of(1);
    cluster.commit(&format!("weigh {}", 2 * SEGMENT_BYTES));
    cluster.append(8 + 2 * 16 + 4);
    cluster.move_bases();
    assert_eq!(cluster[1].files(".seg").len(), 4);
}
