//! When a node counts as slow and a link as bad, and for how long.

use super::assessment::Assessment;
use super::*;

const ME: NodeId = NodeId(1);

struct Cluster {
    assessment: Assessment,
    reports: BTreeMap<NodeId, HealthReport>,
    nodes: usize,
}

impl Cluster {
    fn with_syncs(sync_ms: &[u32]) -> Cluster {
        let report = |(node_id, &sync_ms): (u32, &u32)| {
            let link = |node_id| LinkReport { node_id, is_up: true, ..Default::default() };
            let links = (1..=3).filter(|peer| *peer != node_id).map(link).collect();
            (NodeId(node_id), HealthReport { node_id, sync_ms, links, ..Default::default() })
        };
        Cluster {
            assessment: Assessment::new(ME, 1),
            reports: (1..).zip(sync_ms).map(report).collect(),
            nodes: sync_ms.len(),
        }
    }

    fn node(&mut self, node: u32) -> &mut HealthReport {
        self.reports.get_mut(&NodeId(node)).unwrap()
    }

    fn link(&mut self, from: u32, to: u32) -> &mut LinkReport {
        self.node(from).links.iter_mut().find(|link| link.node_id == to).unwrap()
    }

    fn after(&mut self, seconds: u32) -> HealthTable {
        (0..2 * seconds)
            .fold(HealthTable::default(), |_, _| self.assessment.update(self.reports.clone(), self.nodes, 0))
    }
}

#[test]
fn a_disk_is_slow_only_absolutely_and_beside_a_majority() {
    for (syncs, is_busy, is_slow) in [
        (&[600, 2, 3][..], false, true),
        (&[300, 2, 3], true, true),
        (&[100, 2, 3], true, false),
        (&[20, 1, 1], false, false),
        (&[600, 500, 3], false, false),
        (&[600, 500, 3, 3, 3], false, true),
        (&[600, 1], false, false),
    ] {
        let mut cluster = Cluster::with_syncs(syncs);
        cluster.node(1).is_busy = is_busy;
        assert!(cluster.after(3).slow.is_empty(), "a few seconds prove nothing");
        assert_eq!(cluster.after(1).rank(ME) > Rank::default(), is_slow, "{syncs:?}, busy: {is_busy}");
    }
}

#[test]
fn a_node_whose_disk_has_hung_for_seconds_does_not_lead_again_at_once() {
    for is_retired in [false, true] {
        let mut cluster = Cluster::with_syncs(&[1, 1, 1]);
        (cluster.node(1).write_ms, cluster.node(1).is_retired) = (3_000, is_retired);
        cluster.after(4);
        (cluster.node(1).write_ms, cluster.node(1).is_retired) = (0, false);
        assert_eq!(cluster.after(20).slow.contains_key(&ME), is_retired);
    }
}

#[test]
fn leaders_and_readers_leave_hung_segments_unless_the_other_nodes_are_no_better() {
    for (segment_io_ms, leave) in [([9_000, 0, 5], true), ([2_000, 0, 0], false), ([9_000, 8_000, 0], false)] {
        let mut cluster = Cluster::with_syncs(&[1, 1, 1]);
        (1..).zip(segment_io_ms).for_each(|(node, ms)| cluster.node(node).segment_io_ms = ms);
        let table = cluster.after(4);
        assert_eq!([table.rank(ME) > Rank::default(), table.sheds_readers(ME)], [leave; 2], "{segment_io_ms:?}");
        cluster.node(1).segment_io_ms = 0;
        assert!(!cluster.after(1).sheds_readers(ME));
    }
}

#[test]
fn a_node_returns_later_each_time_until_it_has_been_healthy_for_an_hour() {
    let mut cluster = Cluster::with_syncs(&[1, 1, 1]);
    for (healthy_before, hold) in [(0, 30), (10, 60), (10, 120), (3_600, 30)] {
        cluster.after(healthy_before);
        cluster.node(1).sync_ms = 600;
        assert!(!cluster.after(100).slow[&ME].is_over);
        cluster.node(1).sync_ms = 1;
        assert!(cluster.after(hold - 1).slow[&ME].is_over);
        assert!(cluster.after(1).slow.is_empty());
    }
}

#[test]
fn a_node_that_has_recovered_stays_demoted_only_within_a_minority() {
    let mut cluster = Cluster::with_syncs(&[1, 1, 1]);
    cluster.node(2).slowness = Some(Slowness { is_over: true, ..Default::default() });
    cluster.node(3).slowness = Some(Slowness::default());
    assert_eq!(Vec::from_iter(cluster.after(1).slow.into_keys()), [NodeId(3)]);
}

#[test]
fn a_node_that_still_reports_its_own_slowness_hides_no_other() {
    let mut cluster = Cluster::with_syncs(&[600, 600, 1]);
    cluster.node(2).slowness = Some(Slowness::default());
    assert_eq!(Vec::from_iter(cluster.after(4).slow.into_keys()), [ME, NodeId(2)]);
}

#[test]
fn a_cut_link_between_two_others_does_not_make_this_node_slow() {
    let mut cluster = Cluster::with_syncs(&[1, 1, 1]);
    cluster.reports.values_mut().flat_map(|report| &mut report.links).for_each(|link| link.delay_ms = 200);
    for (from, to) in [(2, 3), (3, 2)] {
        *cluster.link(from, to) = LinkReport { node_id: to, ..LinkReport::default() };
    }
    let table = cluster.after(10);
    assert!(table.slow.is_empty() && table.is_cut(NodeId(2), NodeId(3)), "{:?}", table.slow);
}

#[test]
fn a_delay_belongs_to_a_node_if_all_peers_see_it_and_otherwise_to_the_link() {
    let mut cluster = Cluster::with_syncs(&[1, 1, 1]);
    (cluster.link(1, 2).delay_ms, cluster.link(2, 1).delay_ms) = (200, 200);
    let table = cluster.after(4);
    assert!(table.slow.is_empty() && table.bad_links.keys().eq([&(ME, NodeId(2))]));
    (cluster.link(1, 3).delay_ms, cluster.link(3, 1).delay_ms) = (200, 200);
    let table = cluster.after(4);
    assert!(table.slow[&ME].cause() == Cause::Network && table.bad_links.is_empty());
}

#[test]
fn a_link_is_cut_only_while_both_nodes_run_and_then_even_a_demoted_node_leads() {
    let mut cluster = Cluster::with_syncs(&[1, 1, 1]);
    cluster.link(2, 3).is_up = false;
    cluster.reports.remove(&NodeId(3)); // its report has not arrived
    let table = HealthTable { demoted: [ME].into(), ..cluster.after(4) };
    assert_eq!(table.bad_links, [((NodeId(2), NodeId(3)), LinkFault::Cut)].into());
    assert!(table.rank(ME) < table.rank(NodeId(2)) && table.rank(NodeId(2)) == table.rank(NodeId(3)));
    cluster.link(1, 3).is_up = false;
    assert!(cluster.after(1).bad_links.is_empty());
}

#[test]
fn a_slow_node_is_found_without_every_report_and_ranks_below_a_demoted_one() {
    let mut cluster = Cluster::with_syncs(&[600, 1, 1]);
    cluster.reports.remove(&NodeId(3));
    let table = HealthTable { demoted: [NodeId(2)].into(), ..cluster.after(4) };
    assert!(table.rank(ME) > table.rank(NodeId(2)));
}

#[test]
fn a_disk_that_is_slow_half_of_the_time_is_slow() {
    let mut cluster = Cluster::with_syncs(&[1, 1, 1]);
    for sync_ms in [600, 1].repeat(3) {
        cluster.node(1).sync_ms = sync_ms;
        cluster.after(2);
    }
    assert!(!cluster.after(1).slow[&ME].is_over);
}

#[test]
fn a_link_that_breaks_twice_in_a_minute_stays_bad_but_restarts_do_not_count() {
    for (pause, is_restart, is_bad) in [(20, false, true), (70, false, false), (20, true, false)] {
        let mut cluster = Cluster::with_syncs(&[1, 1, 1]);
        for (is_up, seconds) in [(false, 2), (true, pause), (false, 2), (true, 20)] {
            (cluster.link(2, 3).is_up, cluster.link(1, 3).is_up) = (is_up, is_up || !is_restart);
            cluster.after(seconds);
        }
        assert_eq!(!cluster.after(1).bad_links.is_empty(), is_bad, "{pause} s, restart: {is_restart}");
    }
}

#[test]
fn three_rare_syncs_show_a_slow_disk() {
    let mut syncs = meter::SyncTimes::default();
    let medians = [1, 600, 600, 600].map(|ms| {
        syncs.add(Duration::from_millis(ms));
        syncs.typical_ms(false)
    });
    assert_eq!(medians, [0, 0, 1, 600]);
}

#[test]
fn repeated_stalls_show_a_slow_disk_but_a_single_one_does_not() {
    let mut syncs = meter::SyncTimes::default();
    let typical = [(); 3].map(|()| {
        [600, 600, 600, 1, 1, 1, 1, 1, 1].into_iter().for_each(|ms| syncs.add(Duration::from_millis(ms)));
        syncs.typical_ms(false)
    });
    assert_eq!((typical, syncs.typical_ms(true)), ([1, 1, 600], 1));
}

#[test]
fn a_link_that_is_slow_counts_more_than_one_that_was() {
    let slow = |one, other, is_over| ((NodeId(one), NodeId(other)), LinkFault::Slow { is_over });
    let table = HealthTable { bad_links: [slow(1, 3, false), slow(2, 3, true)].into(), ..HealthTable::default() };
    assert!(Rank::default() < table.rank(NodeId(2)) && table.rank(NodeId(2)) < table.rank(ME));
}

#[test]
fn archived_partitions_avoid_a_node_without_the_store_only_if_another_reaches_it() {
    let mut cluster = Cluster::with_syncs(&[1, 1, 1]);
    cluster.node(1).set_archive(ArchiveReach::Failing);
    assert_eq!(cluster.after(1).rank_for(ME, true), Rank::default());
    cluster.node(2).set_archive(ArchiveReach::Reached);
    assert_eq!([false, true].map(|it| cluster.after(1).rank_for(ME, it) > Rank::default()), [false, true]);
}

#[test]
fn a_client_port_is_closed_if_no_node_reaches_it_but_that_listener_of_another() {
    for (open, closed) in [
        ([&[2][..], &[1], &[1, 2]], &[NodeId(3)][..]),
        ([&[2], &[1, 3], &[1, 2]], &[]),
        ([&[], &[1], &[1]], &[NodeId(2), NodeId(3)]),
        ([&[], &[], &[]], &[]),
    ] {
        let mut cluster = Cluster::with_syncs(&[1, 1, 1]);
        for (node, open) in (1..).zip(open) {
            let ports = |listener: &str, open: &[u32]| {
                let closed = (1..=3).filter(|it| *it != node && !open.contains(it)).collect();
                super::ClientPorts { listener: listener.into(), open: open.to_vec(), closed }
            };
            cluster.node(node).client_ports = vec![ports("", &[1, 2, 3]), ports("a", open), ports("outside", &[])];
        }
        assert_eq!(Vec::from_iter(cluster.after(1).closed_client_ports()), closed, "{open:?}");
    }
}
