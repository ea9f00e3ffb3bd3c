//! Fills a cluster with more keys than a base can contain, checks them, and finds the files that store them.

use super::metrics::scrape;
use super::{wait_for, wait_until, Cluster, Node};
use balsa::client::{KeyRange, Operation, Transaction};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::fs;
use std::ops::Range;
use std::path::PathBuf;

const VALUE_BYTES: usize = 64 << 10;
const PAGE_KEYS: usize = 8;
/// They take 20 MiB.
pub const KEYS: usize = 320;

pub fn key(number: usize) -> String {
    format!("large/{number:04}")
}

pub fn value(number: usize, round: usize) -> Bytes {
    format!("{number:04}{round:04}").repeat(VALUE_BYTES / 8).into()
}

/// Gives keys their values of this round, and returns the last revision.
pub async fn put(cluster: &Cluster, numbers: Range<usize>, round: usize) -> i64 {
    let (keys, mut revision) = (cluster.client().keys(), 0);
    let put = |number| Operation::Put { key: key(number).into(), value: value(number, round), lease: 0 };
    for first in numbers.clone().step_by(PAGE_KEYS) {
        let page = (first..numbers.end).take(PAGE_KEYS).map(put).fold(Transaction::new(), Transaction::then);
        let attempt = || async { keys.transact(&page).await.inspect_err(|error| eprintln!("{error}")).ok() };
        revision = wait_until("puts to succeed", attempt).await.revision;
    }
    revision
}

/// Checks that a node's own replica has the first `count` keys, with their values of this round.
pub async fn check(cluster: &Cluster, at: usize, count: usize, round: usize) {
    let (node, client) = (&cluster.nodes[at], cluster.client_of(at));
    wait_until("the node to serve", || async { client.status(true).await.ok() }).await;
    // A node without a replica would forward the reads.
    wait_for(&format!("node {} to have a replica of the keys", node.id), || {
        (*scrape(node.client).get("balsa_keys_live_bytes")? as usize >= count * VALUE_BYTES).then_some(())
    });
    let keys = client.keys();
    for first in (0..count).step_by(PAGE_KEYS) {
        let range = KeyRange::between(key(first), key(KEYS));
        let page = wait_until("a page", || async { keys.read(&range, None, Some(PAGE_KEYS as u32)).await.ok() }).await;
        assert_eq!(page.count as usize, count - first, "keys from {first} on, on node {}", node.id);
        for (place, number) in (first..count).take(PAGE_KEYS).enumerate() {
            assert!(page.keys[place].value == value(number, round), "key {number} differs on node {}", node.id);
        }
    }
}

fn files_in(folder: PathBuf) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// Waits until a node has snapshot files, and returns them.
pub fn wait_for_snapshots(node: &Node) -> BTreeSet<PathBuf> {
    wait_for(&format!("a snapshot file on node {}", node.id), || {
        let files = files_in(node.dir.join("groups")).flat_map(files_in);
        let snapshots: BTreeSet<PathBuf> = files.filter(|file| file.extension() == Some("snap".as_ref())).collect();
        (!snapshots.is_empty()).then_some(snapshots)
    })
}

/// The snapshot files and segments of a node's only large state.
pub fn log_files(node: &Node) -> Vec<PathBuf> {
    let snapshot = wait_for_snapshots(node).pop_first().expect("there is one");
    let files = files_in(snapshot.with_file_name(""));
    files.filter(|file| file.extension().is_some_and(|end| end == "snap" || end == "seg")).collect()
}
