//! Whom a repair asks next when one node can't help, or has another log.

use super::cluster::{record, Cluster};
use super::healing::{ask, reader, rot};
use super::node::{Node, GROUP};
use crate::host::LostRange;
use balsa_common::ids::{GroupId, LogIndex, Offset};
use balsa_peers::Piece;
use bytes::Bytes;
use std::path::{Path, PathBuf};

/// Two sealed segments and an active one on each node, whose records are all of this letter.
fn written(letter: &str) -> Cluster {
    written_from(0, letter)
}

/// The same, but so many records at its beginning are of `x`. A segment takes eight.
fn written_from(shared: usize, letter: &str) -> Cluster {
    let mut cluster = Cluster::tuned(3, |options| {
        (options.segments.tail_cache_bytes, options.replica.log_cache_bytes_max) = (0, 0);
    });
    for record in 0..20 {
        cluster.commit(&format!("append {}", if record < shared { "x" } else { letter }.repeat(900)));
    }
    cluster.move_bases();
    cluster
}

/// Node 1 mends a file at its first try.
#[track_caller]
fn assert_mended(cluster: &mut Cluster, file: &Path, content: Bytes) {
    let mut repaired = reader(&mut cluster[1], file.to_owned());
    cluster.ticks(1);
    assert_eq!(repaired.try_recv(), Ok(Some(())));
    assert!(cluster[1].disk.content(file) == Some(content), "it is not what it was");
}

fn oldest(cluster: &Cluster) -> (PathBuf, Bytes) {
    let file = cluster[1].files(".seg").remove(0);
    let content = cluster[1].disk.content(&file).unwrap();
    (file, content)
}

/// Six records are trimmed, and this node alone gives their room back.
fn shorten(cluster: &mut Cluster, node: u32) {
    cluster.commit("trim 6");
    cluster.move_bases();
    while cluster[node].hosted().segments.first_index() == LogIndex(2) {
        let Node { host, wanted, .. } = &mut cluster[node];
        host.node.lacks_space = true;
        host.reclaim_trimmed(true, wanted);
        cluster.settle();
    }
}

/// Node 1 loses a segment, in whose place these nodes have one that begins alike and goes on otherwise.
fn diverge(cluster: &Cluster, segment: usize, nodes: &[u32]) -> (PathBuf, Bytes) {
    let (foreign, file) = (written_from(8 * segment, "y"), cluster[1].files(".seg").remove(segment));
    let content = cluster[1].disk.content(&file).unwrap();
    assert!(cluster[1].disk.lose_file(&file));
    assert!(nodes.iter().all(|node| cluster[*node].disk.restore_file_from(&foreign[*node].disk, &file)));
    (file, content)
}

#[test]
fn what_one_node_has_lost_as_well_comes_from_the_other() {
    for node in [2, 3] {
        let mut cluster = written("x");
        let [(file, content), _] = [1, node].map(|node| rot(&cluster[node], 1));
        assert_mended(&mut cluster, &file, content);
    }
}

#[test]
fn what_one_node_has_of_another_log_is_not_taken_and_the_other_is_asked() {
    for node in [2, 3] {
        let (mut cluster, foreign) = (written("x"), written("y"));
        let (file, content) = rot(&cluster[1], 1);
        assert!(cluster[node].disk.restore_file_from(&foreign[node].disk, &file));
        assert_mended(&mut cluster, &file, content);
    }
}

#[test]
fn the_oldest_segment_gets_its_header_from_whichever_node_has_it() {
    for node in [2, 3] {
        let mut cluster = written("x");
        let (file, content) = oldest(&cluster);
        assert!([1, node].iter().all(|node| cluster[*node].disk.flip(&file, 60, 1)));
        assert_mended(&mut cluster, &file, content);
    }
}

#[test]
fn a_file_of_another_log_is_replaced_though_its_checksums_hold() {
    let (mut cluster, foreign) = (written("x"), written("y"));
    let (file, content) = oldest(&cluster);
    assert!(cluster[1].disk.restore_file_from(&foreign[1].disk, &file));
    assert_mended(&mut cluster, &file, content);
}

#[test]
fn a_repair_that_fails_leaves_the_files_as_they_were() {
    let mut cluster = written("x");
    let [(file, _), ..] = [1, 2, 3].map(|node| rot(&cluster[node], 1));
    let before = (cluster[1].files("groups"), cluster[1].disk.content(&file));
    let mut refused = reader(&mut cluster[1], file.clone());
    cluster.ticks(1);
    assert!(refused.try_recv().is_err());
    assert!((cluster[1].files("groups"), cluster[1].disk.content(&file)) == before);
}

#[test]
fn a_node_that_finds_damage_while_it_answers_another_says_nothing_and_mends_its_own_file() {
    for piece in [Piece::Frames { from: LogIndex(4), end: LogIndex(8) }, Piece::Base { index: LogIndex(7) }] {
        let mut cluster = written("x");
        let (file, content) = rot(&cluster[1], 0);
        assert!(ask(&mut cluster, 1, GROUP, piece).is_none(), "{piece:?}");
        cluster.until(|cluster| cluster[1].disk.content(&file).as_ref() == Some(&content));
    }
}

#[test]
fn a_segment_begins_later_with_the_help_of_whichever_node_has_trimmed_it() {
    for (helper, damaged) in [(2, 3), (3, 2)] {
        let mut cluster = written("x");
        let [(file, _), _] = [1, damaged].map(|node| rot(&cluster[node], 0));
        shorten(&mut cluster, helper);
        drop(reader(&mut cluster[1], file));
        cluster.ticks(1);
        assert_eq!(cluster[1].host.healing_counts().repaired, 1, "with node {helper}");
    }
}

#[test]
fn a_repair_or_a_copy_that_ends_after_its_replica_was_removed_has_the_directory_removed_again() {
    for is_damaged in [true, false] {
        let mut cluster = written("x");
        cluster.commit("trim 6");
        cluster.move_bases();
        cluster[1].holds_jobs = true;
        if is_damaged {
            let (file, _) = rot(&cluster[1], 1);
            drop(reader(&mut cluster[1], file));
            cluster.ticks(1);
        } else {
            let Node { host, wanted, .. } = &mut cluster[1];
            assert!(host.reclaim_trimmed(true, wanted));
        }
        let job = cluster[1].wanted.jobs.pop_back().unwrap();
        let Node { host, wanted, .. } = &mut cluster[1];
        host.remove(GROUP, 1, wanted);
        cluster.release(1);
        let begun = cluster[1].wanted.begun.0;
        cluster[1].wanted.jobs.push_back(job);
        cluster.settle();
        assert_eq!((cluster[1].wanted.begun.0 - begun, cluster[1].files("groups")), (1, Vec::new()));
    }
}

#[test]
fn frames_that_follow_each_other_and_lead_elsewhere_are_not_taken_and_the_other_node_is_asked() {
    for node in [2, 3] {
        let mut cluster = written("x");
        let (file, content) = diverge(&cluster, 1, &[node]);
        assert_mended(&mut cluster, &file, content);
    }
}

#[test]
fn a_segment_is_lost_if_the_frames_of_all_nodes_lead_elsewhere() {
    let mut cluster = written("x");
    let (file, _) = diverge(&cluster, 1, &[2, 3]);
    drop(reader(&mut cluster[1], file));
    cluster.ticks(1);
    let reason =
        "the entries fetched from other nodes do not match the rest of the log: the next segment does not continue \
     from them";
    assert_eq!(
        cluster[1].host.lost(),
        [LostRange { group: GROUP, offsets: Offset(8)..Offset(16), reason: reason.into() }]
    );
    assert!(cluster[1].files(".mended").is_empty());
}

#[test]
fn what_is_left_of_a_damaged_file_is_given_up_if_it_is_another_logs() {
    let mut cluster = written("x");
    let (file, content) = rot(&cluster[1], 1);
    assert!(cluster[1].disk.restore_file_from(&written_from(8, "y")[1].disk, &file));
    assert!(cluster[1].disk.flip(&file, 700, 1), "its first frame");
    assert_mended(&mut cluster, &file, content);
}

#[test]
fn a_header_is_not_taken_from_a_node_whose_log_begins_later() {
    let mut cluster = written("x");
    shorten(&mut cluster, 2);
    let (file, content) = oldest(&cluster);
    assert!(cluster[1].disk.flip(&file, 60, 1));
    assert_mended(&mut cluster, &file, content);
}

#[test]
fn a_segment_begins_later_if_only_another_log_has_what_is_trimmed() {
    let mut cluster = written("x");
    shorten(&mut cluster, 3);
    let (file, _) = diverge(&cluster, 0, &[2]);
    drop(reader(&mut cluster[1], file));
    cluster.ticks(1);
    assert_eq!((cluster[1].host.healing_counts().repaired, cluster[1].files(".seg")), (1, cluster[3].files(".seg")));
}

#[test]
fn a_segment_that_can_be_had_whole_does_not_begin_later() {
    let mut cluster = written("x");
    shorten(&mut cluster, 3);
    let (file, content) = rot(&cluster[1], 0);
    assert_mended(&mut cluster, &file, content);
}

#[test]
fn a_repair_keeps_no_other_group_from_being_set_aside() {
    let (mut cluster, other) = (written("x"), GroupId(8));
    cluster.found(other, &[1]);
    cluster.propose_to(1, other, &record()).unwrap();
    let (file, _) = rot(&cluster[1], 1);
    drop(reader(&mut cluster[1], file));
    let Node { host, wanted, .. } = &mut cluster[1];
    host.heal(wanted);
    let _under_way = wanted.jobs.pop_back().unwrap();
    assert!((0..5).any(|_| {
        cluster.settle();
        let Node { host, wanted, .. } = &mut cluster[1];
        host.set_aside(other, (futures::channel::oneshot::channel().0, false), wanted)
    }));
}

#[test]
fn all_readers_of_a_damaged_segment_wait_for_it() {
    let mut cluster = written("x");
    let (file, _) = rot(&cluster[1], 1);
    let mut readers = [(); 3].map(|()| reader(&mut cluster[1], file.clone()));
    cluster.ticks(1);
    assert_eq!(readers.each_mut().map(|reader| reader.try_recv()), [Ok(Some(())); 3]);
}

#[test]
fn a_header_that_all_nodes_have_lost_is_told_as_such() {
    let mut cluster = written("x");
    let (file, _) = oldest(&cluster);
    assert!((1..=3).all(|node| cluster[node].disk.flip(&file, 60, 1)));
    drop(reader(&mut cluster[1], file));
    cluster.ticks(1);
    assert_eq!(cluster[1].host.lost()[0].reason, "no node can provide a snapshot at entry 1");
}
