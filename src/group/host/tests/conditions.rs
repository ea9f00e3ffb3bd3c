//! Raft groups with slow disks, congested links and absent members.

use super::cluster::{commands, id, record, Cluster};
use super::node::{GROUP, SLOW_TICKS};
use crate::effects::Answer;
use balsa_common::ids::NodeId;
use balsa_peers::health::{HealthReport, HealthTable};
use raft::eraftpb::MessageType;
use std::sync::Arc;

fn is_quiescent(cluster: &Cluster, node: u32) -> bool {
    cluster[node].hosted().replica.is_quiescent()
}

#[test]
fn followers_that_sync_slowly_keep_their_leader_but_those_that_never_sync_fail_its_appends() {
    let mut cluster = Cluster::tuned(3, |options| options.sync_hung_ticks = 1_000);
    (cluster[2].is_slow, cluster[3].is_slow) = (true, true);
    let token = cluster.propose(1, &record()).unwrap();
    cluster.sent.clear();
    cluster.ticks(60);
    assert!(cluster[1].is_leader() && cluster.answer(token).is_none());
    assert_eq!(cluster.count(MessageType::MsgAppend, 2), 0, "an early response releases no append");
    cluster.ticks(70);
    assert!(matches!(cluster.answer(token), Some(Answer::Failed(error)) if error.may_have_happened()));
}

#[test]
fn a_follower_that_holds_up_coordination_is_reported_well_within_ten_seconds() {
    for (coordination, seconds) in [(&[GROUP][..], 5..=7), (&[], 11..=13)] {
        let mut cluster =
            Cluster::tuned(3, |options| (options.sync_hung_ticks, options.replica.tick_ms) = (1_000, 100));
        cluster[1].host.set_coordination_groups(coordination);
        cluster.append(1);
        cluster[3].is_slow = true;
        let reported = (1..20).find(|_| {
            cluster.append(1);
            cluster.ticks(10);
            cluster[1].host.health_report(10).lagging == [(NodeId(3), GROUP)]
        });
        assert!(reported.is_some_and(|second| seconds.contains(&second)), "{reported:?}");
    }
}

#[test]
fn a_leader_whose_sync_hangs_stays_only_while_reports_show_nobody_better() {
    for (write_ms, is_retired) in [(&[900, 900][..], false), (&[900, 10], true), (&[900], true)] {
        let mut cluster = Cluster::of(3);
        let reports = (2..)
            .zip(write_ms)
            .map(|(node, &write_ms)| (NodeId(node), HealthReport { write_ms, ..Default::default() }));
        cluster[1].host.set_health(Arc::new(HealthTable { reports: reports.collect(), ..Default::default() }));
        cluster[1].is_slow = true;
        cluster.propose(1, &record()).unwrap();
        cluster.ticks(SLOW_TICKS + 1);
        assert_eq!(cluster[1].host.is_retired(), is_retired, "{write_ms:?}");
    }
}

#[test]
fn large_appends_wait_only_if_no_majority_has_an_open_link() {
    let (mut cluster, large) = (Cluster::of(3), commands(&"x".repeat(40_000)));
    cluster[1].host.set_congested(vec![NodeId(2)]);
    assert!(!cluster[1].host.must_wait(GROUP, &large));
    cluster[1].host.set_congested(vec![NodeId(2), NodeId(3)]);
    assert!(cluster[1].host.must_wait(GROUP, &large) && !cluster[1].host.must_wait(GROUP, &commands("x")));
}

#[test]
fn a_group_quiesces_without_a_member_that_is_down_and_wakes_when_it_returns() {
    let mut cluster = Cluster::of(3);
    cluster.cut(3);
    cluster.append(2);
    cluster.until(|cluster| is_quiescent(cluster, 1) && is_quiescent(cluster, 2));
    assert!(!cluster.sent.iter().any(|sent| sent.to == id(3).0 && crate::quiescence::asks_to_quiesce(sent)));
    assert!(cluster[1].host.lags()[&GROUP].contains(&(NodeId(3), 2)));
    cluster.link(3);
    cluster.until(|cluster| cluster[3].applied() == cluster[1].applied());
}

#[test]
fn a_leader_without_a_connected_majority_stays_awake() {
    let mut cluster = Cluster::of(3);
    (2..=3).for_each(|node| cluster[1].host.peer_lost(NodeId(node)));
    cluster.ticks(100);
    assert!(cluster[1].is_leader() && !is_quiescent(&cluster, 1));
}

#[test]
fn a_woken_leader_gives_its_followers_a_whole_election_timeout() {
    for phase in 0..10 {
        let mut cluster = Cluster::of(3);
        cluster.ticks(phase);
        cluster.append(1);
        cluster.until(|cluster| is_quiescent(cluster, 1));
        cluster.silent.insert(1);
        cluster.propose(1, &record()).unwrap();
        cluster.ticks(10);
        assert!(cluster[1].is_leader(), "phase {phase}");
    }
}

#[test]
fn a_node_that_stepped_down_for_a_hung_sync_does_not_lead_when_the_others_hang_too() {
    let mut cluster = Cluster::of(3);
    cluster[1].is_slow = true;
    cluster.propose(1, &record()).unwrap();
    cluster.ticks(SLOW_TICKS + 1);
    let reports = [2, 3].map(|node| (NodeId(node), HealthReport { write_ms: 9_000, ..Default::default() }));
    cluster[1].host.set_health(Arc::new(HealthTable { reports: reports.into(), ..Default::default() }));
    cluster.ticks(2);
    assert!(cluster[1].host.is_retired());
}

#[test]
fn a_transfer_waits_longer_for_a_slow_disk_or_a_congested_link_but_not_for_ever() {
    let cases = [(0, false, 3, false), (1_200, false, 3, true), (0, false, 2, true), (5_000, true, 3, false)];
    for (write_ms, is_retired, congested, waits) in cases {
        let mut cluster = Cluster::of(3);
        let reports = [(NodeId(2), HealthReport { write_ms, is_retired, ..Default::default() })].into();
        cluster[1].host.set_health(Arc::new(HealthTable { reports, ..Default::default() }));
        cluster[1].host.set_congested(vec![NodeId(congested)]);
        cluster.silent.insert(2);
        cluster.propose(1, &record()).unwrap();
        cluster.ticks(1);
        cluster[1].host.transfer(GROUP, NodeId(2)).unwrap();
        cluster.ticks(15);
        assert_eq!(cluster[1].hosted().replica.next_leader().is_some(), waits, "{write_ms}, {congested}");
        cluster.ticks(150);
        assert!(cluster[1].is_leader() && cluster[1].hosted().replica.next_leader().is_none());
    }
}
