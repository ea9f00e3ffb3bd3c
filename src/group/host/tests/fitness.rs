//! Who leads when nodes come and go, and when disks are slow or full.

use super::cluster::{id, record, Cluster};
use super::node::{GROUP, RESERVE_BYTES, SLOW_TICKS};
use crate::host::CommandError;
use crate::membership::MemberChange;
use balsa_common::ids::{GroupId, NodeId};

fn rests(cluster: &Cluster, node: u32) -> bool {
    cluster[node].hosted().replica.is_quiescent()
}

#[test]
fn a_lost_leader_is_replaced_at_once_also_in_a_group_at_rest() {
    let mut cluster = Cluster::of(3);
    cluster.until(|cluster| rests(cluster, 2));
    cluster.cut(1);
    assert_eq!(cluster.until(|cluster| cluster.leader().is_some()), 1);
    assert!(cluster.until(|cluster| !cluster[1].is_leader()) <= 20, "and it notices that it is alone");
}

#[test]
fn a_follower_misses_a_leader_that_it_does_not_know_as_a_member_yet() {
    let mut cluster = Cluster::empty(4, |_| ());
    cluster.found(GROUP, &[1, 2, 3]);
    cluster.host(GROUP, id(4), &[1, 2, 3]);
    cluster[3].is_slow = true;
    cluster.change(MemberChange::AddLearner(id(4)));
    cluster.until(|cluster| cluster[4].applied() == cluster[1].applied());
    cluster.change(MemberChange::Promote(id(4)));
    cluster[1].host.transfer(GROUP, NodeId(4)).unwrap();
    cluster.ticks(3);
    assert_eq!(cluster[3].hosted().replica.leader(), Some(id(4)));
    cluster[3].host.peer_lost(NodeId(4));
    assert_eq!(cluster[3].hosted().replica.leader(), None);
}

#[test]
fn links_wake_only_the_groups_that_they_concern() {
    let mut cluster = Cluster::empty(4, |_| ());
    cluster.found(GROUP, &[1, 2, 3]);
    cluster.until(|cluster| rests(cluster, 1));
    cluster.cut(4);
    cluster.link(4);
    assert!((1..=3).all(|node| rests(&cluster, node)));
    cluster[1].host.peer_lost(NodeId(3));
    cluster.settle();
    assert!(!rests(&cluster, 1));
    cluster[1].host.peer_up(NodeId(3));
    cluster.until(|cluster| rests(cluster, 1));
    cluster[1].host.peer_up(NodeId(3));
    cluster.settle();
    assert!(!rests(&cluster, 1), "a node that started anew has to hear who leads");
}

#[test]
fn a_leader_keeps_no_appends_in_flight_to_a_node_that_it_lost() {
    let mut cluster = Cluster::of(3);
    cluster.cut(3);
    cluster.sent.clear();
    cluster.append(5);
    let with_entries = |to| cluster.sent.iter().filter(|sent| sent.to == id(to).0 && !sent.entries.is_empty()).count();
    assert_eq!([2, 3].map(with_entries), [5, 1]);
    cluster.ticks(50);
    cluster[1].host.peer_up(NodeId(3));
    cluster.settle();
    assert!(cluster[1].host.fed().into_iter().map(|(node, _)| node).eq([NodeId(3)]));
    cluster.link(3);
    cluster.until(|cluster| cluster[1].host.fed().is_empty());
}

#[test]
fn a_node_whose_sync_hangs_hands_over_and_may_lead_again_afterwards() {
    let (mut cluster, other) = (Cluster::of(3), GroupId(8));
    cluster[1].is_slow = true;
    cluster.propose(1, &record()).unwrap();
    assert_eq!(cluster.until(|cluster| cluster.leader() != Some(1)), SLOW_TICKS);
    assert!(cluster[1].host.is_retired() && !cluster[1].host.set_retired(true), "that is no news");
    cluster.host(other, id(1), &[1]);
    assert!(!cluster[1].host.get(other).unwrap().replica.status().may_lead);
    cluster.release(1);
    cluster.ticks(2);
    assert_eq!((cluster[1].host.is_retired(), cluster[1].host.led()), (false, 1));
    assert!(cluster[1].hosted().replica.status().may_lead);
}

#[test]
fn a_sole_voter_keeps_leading_while_its_sync_hangs() {
    let mut cluster = Cluster::of(1);
    cluster[1].is_slow = true;
    cluster.propose(1, &record()).unwrap();
    cluster.ticks(SLOW_TICKS + 25);
    assert_eq!((cluster[1].host.is_retired(), cluster.leader()), (true, Some(1)));
}

#[test]
fn a_node_that_stops_hands_over_and_never_leads_again() {
    let (mut cluster, other) = (Cluster::of(3), GroupId(8));
    cluster[1].host.stop_leading();
    cluster.settle();
    assert!(cluster.leader().is_some_and(|leader| leader != 1));
    cluster.host(other, id(1), &[1]);
    assert!(!cluster[1].host.set_retired(true) && !cluster[1].host.set_retired(false));
    cluster.ticks(25);
    assert_eq!(cluster[1].host.led(), 0);
}

#[test]
fn only_a_leader_hands_over() {
    let mut cluster = Cluster::of(3);
    assert!(cluster[2].host.transfer(GROUP, NodeId(3)).is_err_and(|error| error.is_not_leader()));
    assert_eq!(cluster[1].host.transfer(GroupId(8), NodeId(3)), Err(CommandError::NotHosted(GroupId(8))));
}

#[test]
fn a_full_leader_hands_over_as_long_as_a_majority_has_room() {
    let mut cluster = Cluster::of(3);
    cluster.ticks(5);
    cluster[1].free_bytes = RESERVE_BYTES - 1;
    assert!(cluster.until(|cluster| cluster.leader() == Some(2)) <= 6);
    cluster[2].free_bytes = RESERVE_BYTES - 1;
    cluster.ticks(25);
    assert_eq!((cluster.leader(), cluster[1].host.free_bytes()), (Some(2), RESERVE_BYTES - 1));
    cluster.set_free(2, RESERVE_BYTES);
    cluster.set_free(1, RESERVE_BYTES);
    cluster.ticks(10);
    assert_eq!(cluster.leader(), Some(2), "a leader with room stays");
    let told =
        |node: u32| ["down to the reserve", "disk space is available again"].map(|line| cluster[node].logged(line));
    assert_eq!([1, 3].map(told), [[1, 1], [0, 0]]);
}

#[test]
fn the_loss_of_one_node_does_not_hold_up_the_appends_to_another() {
    let mut cluster = Cluster::of(3);
    cluster.silent.insert(2);
    cluster.cut(3);
    cluster.sent.clear();
    (0..3).for_each(|_| _ = cluster.propose(1, &record()).unwrap());
    assert_eq!(cluster.sent.iter().filter(|sent| sent.to == id(2).0 && !sent.entries.is_empty()).count(), 3);
}
