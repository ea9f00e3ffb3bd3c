//! Whom a repair asks next when one node can't help, or has another log.

use super::cluster::Cluster;
use super::healing::{ask, reader, rot};
use super::node::{Node, GROUP};
use crate::common::ids::LogIndex;
use crate::peers::Piece;
use bytes::Bytes;
use std::path::{Path, PathBuf};

/// Two sealed segments and an active one on each node, whose records are all of this letter.
fn written(letter: &str) -> Cluster {
    let mut cluster = Cluster::tuned(3, |options| {
        (options.segments.tail_cache_bytes, options.replica.log_cache_bytes_max) = (0, 0);
    });
    for _ in 0..20 {
        cluster.commit(&format!("append {}", letter.repeat(900)));
    }
    cluster.move_bases();
    cluster
}

/// Node 1 mends a file at its first try.
#[track_caller]
fn assert_mended(cluster: &mut Cluster, file: &Path, content: Bytes) {
    let mut mended = reader(&mut cluster[1], file.to_owned());
    cluster.ticks(1);
    assert_eq!(mended.try_recv(), Ok(Some(())));
    assert!(cluster[1].disk.content(file) == Some(content), "it is not what it was");
}

fn oldest(cluster: &Cluster) -> (PathBuf, Bytes) {
    let file = cluster[1].files(".seg").remove(0);
    let content = cluster[1].disk.content(&file).unwrap();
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
        cluster.commit("trim 6");
        cluster.move_bases();
        while cluster[helper].hosted().segments.first_index() == LogIndex(2) {
            let Node { host, wanted, .. } = &mut cluster[helper];
            host.node.lacks_space = true;
            host.reclaim_trimmed(true, wanted);
            cluster.settle();
        }
        drop(reader(&mut cluster[1], file));
        cluster.ticks(1);
        assert_eq!(cluster[1].host.healing_counts().mended, 1, "with node {helper}");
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
