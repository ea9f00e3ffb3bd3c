//! Sealed segments are read in the background, round by round.

use super::cluster::{record, Cluster};
use super::healing::rot;
use super::node::{Node, GROUP};
use balsa_common::ids::GroupId;

const PIECE_BYTES: u64 = 6 << 10;
const ROUND_TICKS: u64 = 100;
/// Of the four sealed segments each takes two.
const PIECES: u64 = 8;

/// Two groups with two sealed segments each. The first round begins with the second group.
fn written() -> Cluster {
    let mut cluster = Cluster::tuned(1, |options| {
        (options.scrub_tick_bytes, options.replica.seed, options.unsynced_bytes_max) = (PIECE_BYTES, 1, 1_000);
    });
    cluster.found(GroupId(8), &[1]);
    for group in [GROUP, GroupId(8)] {
        (0..20).for_each(|_| _ = cluster.propose_to(1, group, &record()).unwrap());
        let Node { host, wanted, .. } = &mut cluster[1];
        host.move_base(group, wanted);
    }
    cluster.settle();
    cluster.restart(1);
    cluster
}

fn pieces(cluster: &Cluster) -> u64 {
    cluster[1].host.healing_counts().scrubbed_bytes / PIECE_BYTES
}

#[test]
fn the_first_round_begins_anywhere_and_whole_ones_follow_at_their_interval() {
    let mut cluster = written();
    assert_eq!(cluster.until(|cluster| pieces(cluster) == PIECES / 2 + PIECES), PIECES / 2 + 1 + PIECES);
    for round in 2..4 {
        let ticks = cluster.until(|cluster| pieces(cluster) == PIECES / 2 + round * PIECES);
        assert!(ticks.abs_diff(ROUND_TICKS) <= 1, "round {round} took {ticks} ticks");
    }
}

#[test]
fn damage_is_found_in_any_segment_where_nobody_reads() {
    for segment in [0, 1, 3, 4] {
        let mut cluster = written();
        rot(&cluster[1], segment);
        assert!(cluster.until(|cluster| cluster[1].host.healing_counts().damaged == 1) <= 2 * PIECES);
        assert_eq!(cluster[1].logged("the background scrub found a damaged segment"), 1);
    }
}

#[test]
fn a_segment_that_was_trimmed_while_it_was_read_is_no_damage() {
    let mut cluster = written();
    cluster[1].holds_jobs = true;
    cluster.ticks(3);
    assert_eq!(pieces(&cluster), 1, "one piece at a time");
    let piece = cluster[1].wanted.jobs.pop_front();
    cluster.release(1);
    cluster.propose_to(1, GroupId(8), "trim 8").unwrap();
    cluster[1].wanted.jobs.extend(piece);
    cluster.ticks(1);
    assert_eq!((cluster[1].logged("scrub found"), pieces(&cluster)), (0, 2));
}

#[test]
fn nothing_is_read_while_the_journal_is_behind() {
    let mut cluster = written();
    cluster.ticks(1);
    let reads = |node: &mut Node| {
        let before = node.wanted.begun;
        node.host.scrub(&mut node.wanted);
        node.wanted.begun != before
    };
    cluster[1].is_slow = true;
    cluster.propose(1, &record()).unwrap();
    assert!(!reads(&mut cluster[1]));
    cluster.release(1);
    let node = &mut cluster[1];
    node.host.set_retired(true);
    assert!(!reads(node));
    node.host.set_retired(false);
    node.host.want_bases(Vec::new(), true, &mut node.wanted);
    assert!(!reads(node));
    node.host.want_bases(Vec::new(), false, &mut node.wanted);
    assert!(reads(node));
}

#[test]
fn a_node_without_groups_has_nothing_to_read() {
    let mut cluster = Cluster::empty(1, |options| options.scrub_tick_bytes = PIECE_BYTES);
    cluster.ticks(2);
    assert_eq!(cluster[1].wanted.begun, (0, 0));
}
