//! What a host takes in while its disk is full, its journal is beyond its cap, or syncs are behind.

use super::cluster::{commands, record, Cluster};
use super::node::{Node, GROUP, RESERVE_BYTES};
use crate::host::CommandError;
use balsa_common::ids::{GroupId, NodeId};

const CATALOG: GroupId = GroupId::CATALOG;

fn must_wait(node: &Node) -> bool {
    node.host.must_wait(GROUP, &commands(&record()))
}

/// The partition has used up its share.
fn report_cap(node: &mut Node, is_passed: bool) {
    node.host.want_bases(Vec::new(), is_passed, &mut node.wanted);
    while is_passed && node.host.node.cap.take_share(GROUP, 0) {}
}

fn tail(cluster: &Cluster, node: u32, group: GroupId) -> u64 {
    cluster[node].host.get(group).unwrap().replica.machine().tail
}

#[test]
fn a_group_that_is_not_here_takes_nothing() {
    let mut cluster = Cluster::of(1);
    let refused = cluster.propose_to(1, GroupId(8), &record()).unwrap_err();
    assert!(refused == CommandError::NotHosted(GroupId(8)) && refused.is_not_leader() && !refused.may_have_happened());
}

#[test]
fn beyond_its_cap_the_journal_takes_only_what_makes_room() {
    let mut cluster = Cluster::of(1);
    cluster.append(1);
    report_cap(&mut cluster[1], true);
    assert_eq!(cluster.propose(1, &record()), Err(CommandError::JournalFull));
    cluster.commit("trim 1");
    cluster.set_free(1, RESERVE_BYTES - 1);
    assert_eq!(cluster.propose(1, "weigh 0"), Err(CommandError::DiskFull { group: GROUP, full: vec![NodeId(1)] }));
    report_cap(&mut cluster[1], false);
    cluster.commit("weigh 0");
}

#[test]
fn appends_wait_for_five_election_timeouts_behind_the_cap_and_are_refused_then() {
    let mut cluster = Cluster::of(1);
    cluster.ticks(20);
    assert!(!must_wait(&cluster[1]));
    for _ in ["the first time", "and the next"] {
        let waited = (0..99).take_while(|_| {
            report_cap(&mut cluster[1], true);
            let waits = must_wait(&cluster[1]);
            cluster.ticks(1);
            waits
        });
        assert_eq!(waited.count(), 50, "however often the WAL says it");
        report_cap(&mut cluster[1], false);
        assert!(!must_wait(&cluster[1]));
        cluster.ticks(3);
    }
    report_cap(&mut cluster[1], true);
    report_cap(&mut cluster[1], false);
    assert!(!must_wait(&cluster[1]));
}

#[test]
fn coordination_neither_waits_for_records_nor_is_refused_for_them() {
    let mut cluster = Cluster::tuned(1, |options| options.unsynced_bytes_max = 1_000);
    cluster[1].is_slow = true;
    cluster.propose(1, &record()).unwrap();
    report_cap(&mut cluster[1], true);
    assert!(must_wait(&cluster[1]));
    cluster[1].host.set_coordination_groups(&[GROUP]);
    assert!(!must_wait(&cluster[1]));
    cluster.propose(1, &record()).unwrap();
}

#[test]
fn appends_wait_while_their_leaders_disk_is_behind() {
    let mut cluster = Cluster::tuned(3, |options| options.unsynced_bytes_max = 4_000);
    (cluster[1].is_slow, cluster[2].is_slow) = (true, true);
    for waits in [false, false, true] {
        cluster.propose(1, &record()).unwrap();
        assert_eq!((must_wait(&cluster[1]), must_wait(&cluster[2])), (waits, false));
    }
    cluster.release(1);
    assert!(!must_wait(&cluster[1]));
}

#[test]
fn a_follower_whose_disk_is_behind_keeps_a_bounded_part_in_memory_and_gets_the_rest_later() {
    let mut cluster = Cluster::tuned(3, |options| options.unsynced_bytes_max = 4_000);
    let before = cluster[3].hosted().replica.status().last;
    cluster[3].is_slow = true;
    cluster.append(10);
    assert_eq!(cluster[3].hosted().replica.status().last.0 - before.0, 5);
    cluster.release(3);
    cluster.until(|cluster| cluster[3].notes().tail == 10);
}

#[test]
fn records_are_refused_once_no_majority_has_room_and_trims_are_not() {
    let mut cluster = Cluster::of(3);
    cluster.set_free(3, RESERVE_BYTES - 1);
    cluster.set_free(2, RESERVE_BYTES);
    cluster.ticks(1);
    cluster.append(1);
    cluster.set_free(2, RESERVE_BYTES - 1);
    cluster.ticks(1);
    let refused = cluster.propose(1, &record()).unwrap_err();
    assert_eq!(
        refused.to_string(),
        "the disks of nodes 2, 3 are full: group 7 has no majority of replicas with free space above the reserve"
    );
    assert_eq!(cluster[1].host.full(), [NodeId(2), NodeId(3)]);
    cluster.commit("trim 1");
    assert_eq!(cluster[3].notes().start, 1);
}

#[test]
fn one_of_two_voters_is_no_majority() {
    let mut cluster = Cluster::of(2);
    cluster.set_free(2, 0);
    cluster.ticks(1);
    assert!(matches!(cluster[1].host.admit(GROUP, &commands(&record())), Err(CommandError::DiskFull { .. })));
    cluster.commit("trim 0");
}

#[test]
fn a_follower_leaves_its_last_room_to_the_journal_while_the_others_can_do_without_it() {
    let mut cluster = Cluster::of(3);
    cluster.found(CATALOG, &[1, 2, 3]);
    cluster.set_free(3, RESERVE_BYTES / 2);
    cluster.append(1);
    assert_eq!(tail(&cluster, 3, GROUP), 1, "half of the reserve is there to be used");
    cluster.set_free(3, RESERVE_BYTES / 2 - 1);
    cluster.append(1);
    cluster.propose_to(1, CATALOG, &record()).unwrap();
    cluster.ticks(25);
    assert_eq!((tail(&cluster, 3, GROUP), tail(&cluster, 3, CATALOG)), (1, 1));
    assert_eq!(
        cluster[3].hosted().replica.leader().map(|leader| leader.node()),
        Some(NodeId(1)),
        "it hears heartbeats"
    );
    cluster.cut(2);
    cluster.propose(1, "trim 1").unwrap();
    cluster.until(|cluster| cluster[3].notes().start == 1);
}

#[test]
fn a_follower_is_needed_if_another_one_is_full_too() {
    let mut cluster = Cluster::of(3);
    cluster.append(1);
    [2, 3].into_iter().for_each(|node| cluster.set_free(node, 0));
    [2, 3].into_iter().for_each(|node| report_cap(&mut cluster[node], true));
    cluster.ticks(1);
    cluster.commit("trim 1");
}

#[test]
fn a_follower_that_stays_beyond_its_cap_during_a_flush_lags_until_the_flush_ends() {
    let mut cluster = Cluster::of(3);
    cluster.append(1);
    cluster[3].holds_jobs = true;
    cluster[3].move_base();
    report_cap(&mut cluster[3], true);
    cluster.append(1);
    assert_eq!(cluster[3].notes().tail, 2, "a short wait is no reason");
    cluster.ticks(cluster[3].host.node.options.replica.election_ticks as u64);
    cluster.append(1);
    assert_eq!([1, 3].map(|node| cluster[node].notes().tail), [3, 2]);
    cluster.release(3);
    cluster.until(|cluster| cluster[3].notes().tail == 3);
}

#[test]
fn a_follower_beyond_its_cap_takes_records_unless_its_disk_is_full() {
    let mut cluster = Cluster::of(3);
    report_cap(&mut cluster[3], true);
    cluster.append(1);
    assert_eq!(cluster[3].notes().tail, 1);
    cluster.set_free(3, RESERVE_BYTES - 1);
    cluster.ticks(1);
    cluster.append(1);
    assert_eq!(cluster[3].notes().tail, 1);
}
