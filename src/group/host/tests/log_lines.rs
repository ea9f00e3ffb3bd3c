//! What a host writes into the node's log, with the level and the values of each line.

use super::cluster::{id, Cluster};
use super::healing::{ask, reader, rot};
use super::node::{Node, GROUP, RESERVE_BYTES};
use balsa_common::ids::{GroupId, LogIndex, NodeId};
use balsa_peers::Piece;

#[test]
fn leaderships_of_one_tick_are_told_in_one_line_and_the_lost_ones_first() {
    let mut cluster = Cluster::of(2);
    cluster.ticks(1);
    [8, 9].into_iter().for_each(|group| cluster.host(GroupId(group), id(1), &[1]));
    cluster.ticks(1);
    cluster[1].host.transfer(GROUP, NodeId(2)).unwrap();
    cluster.ticks(2);
    let expected = [
        "INFO this node became leader, group: 7, term: 2",
        "INFO this node is no longer leader, group: 7, term: 2",
        "INFO this node became leader, count: 2, partitions: 8, 9",
    ];
    assert_eq!(cluster[1].lines.with(""), expected);
    assert_eq!(cluster[2].lines.with(""), ["INFO this node became leader, group: 7, term: 3"]);
}

#[test]
fn the_reserve_is_told_of_when_it_is_reached_and_when_it_is_free_again() {
    let mut cluster = Cluster::empty(1, |_| ());
    [RESERVE_BYTES, 5, 4, RESERVE_BYTES, RESERVE_BYTES + 1].into_iter().for_each(|free| cluster.set_free(1, free));
    let expected = [
        "WARN free disk space is down to the reserve; appends are refused, free_bytes: 5",
        "INFO disk space is available again, free_bytes: 1048576",
    ];
    assert_eq!(cluster[1].lines.with(""), expected);
}

#[test]
fn a_repair_names_its_segment_or_the_entries_that_nobody_has() {
    for (nodes, expected) in [
        (2, "INFO a damaged segment was repaired, group: 7, first_entry: 11"),
        (
            1,
            "WARN cannot repair a damaged segment now, group: 7, from_entry: 12, before_entry: 13, reason: no \
             reachable node has the missing entries",
        ),
    ] {
        let mut cluster = Cluster::of(nodes);
        cluster.append(20);
        cluster.move_bases();
        let (file, _) = rot(&cluster[1], 1);
        drop(reader(&mut cluster[1], file));
        cluster.ticks(1);
        assert_eq!(cluster[1].lines.with("damaged"), [expected]);
    }
}

#[test]
fn a_header_that_nobody_has_is_told_as_lost_with_the_entry_that_it_stands_for() {
    let mut cluster = Cluster::of(1);
    cluster.append(20);
    cluster.move_bases();
    let file = cluster[1].files(".seg").remove(0);
    assert!(cluster[1].disk.flip(&file, 60, 1));
    drop(reader(&mut cluster[1], file));
    cluster.ticks(1);
    let lost = Vec::from_iter(cluster[1].host.lost().into_iter().map(|lost| (lost.group, lost.reason)));
    assert_eq!(lost, [(GROUP, "no node can provide a snapshot at entry 1".to_owned())]);
}

#[test]
fn nothing_is_built_on_a_log_whose_commands_have_other_results_now() {
    let mut cluster = Cluster::tuned(1, |options| options.reclaim_ticks = 5);
    let set_tail = |node: &mut Node, tail| node.host.groups.get_mut(&GROUP).unwrap().replica.machine.tail = tail;
    cluster.append(1);
    set_tail(&mut cluster[1], 9);
    cluster.commit("weigh 0");
    set_tail(&mut cluster[1], 1);
    cluster.append(6);
    cluster.move_bases();
    let has_base = |index| ask(&mut cluster, 1, GROUP, Piece::Base { index: LogIndex(index) }).is_some();
    assert_eq!([3, 4].map(has_base), [true, false]);
    cluster.commit("trim 6");
    cluster.until(|cluster| cluster[1].logged("use disk space until") > 0);
    cluster.ticks(20);
    let expected =
        "INFO trimmed records use disk space until the rest of their segment is trimmed too, group: 7, reason: a \
     command of entry 4 gave a different result on replay";
    assert_eq!(cluster[1].lines.with("use disk space until"), [expected]);
    assert_eq!(cluster[1].hosted().segments.first_index(), LogIndex(2));
}
