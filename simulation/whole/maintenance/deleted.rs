//! Creates, fills and deletes topics while nodes restart. A node's storage must not grow with the number of past
//! topics: soon, no trace of the first topic may remain on its disk.

use super::super::machine::DATA_DIR;
use super::cluster::{said, Cluster, NODES};
use super::Judged;
use crate::rule;
use balsa::common::level::Level;
use balsa::group::host::dir_name;
use balsa::ids::GroupId;
use rand::Rng;
use std::path::Path;

/// So many topics write the catalog's part of the journal anew several times.
const TOPICS_MAX: u32 = 20;

pub async fn play(cluster: &mut Cluster) -> Judged {
    cluster.found(Level::NEWEST).await?;
    let first = make_and_delete(cluster, 0).await?;
    let mut left = None;
    for number in 1..TOPICS_MAX {
        make_and_delete(cluster, number).await?;
        for node in NODES {
            if cluster.rng.gen_bool(0.7) {
                cluster.crash(node);
                cluster.start(node);
            }
        }
        cluster.pause(100..1_000).await;
        left = find_left(cluster, &first).await;
        if left.is_none() {
            cluster.stage.hit("maintenance.deleted-gone");
            break;
        }
    }
    let broken = |what| (rule::DELETED_LEAVES_NOTHING, format!("{what}, {TOPICS_MAX} topics after its deletion"));
    left.map(broken).map_or(Ok(()), Err)
}

/// Returns the groups that the topic had.
async fn make_and_delete(cluster: &mut Cluster, number: u32) -> Judged<Vec<GroupId>> {
    let (name, partitions) = (format!("passing-{number}"), cluster.rng.gen_range(2..=4));
    let topic = cluster.make_topic(&name, partitions, 2).await?;
    let delete = async || {
        let _ = cluster.client.delete_topic(&name).await; // an earlier try may have counted
        let is_there = said(cluster.client.list_topics().await)?.iter().any(|topic| topic.name == name);
        (!is_there).then_some(()).ok_or_else(|| "it is still listed".to_owned())
    };
    cluster.until(rule::LIVENESS, "a topic is deleted", delete).await?;
    Ok(topic.partitions.iter().map(|partition| partition.group).collect())
}

/// Anything that a disk holds of these groups, in words.
async fn find_left(cluster: &Cluster, groups: &[GroupId]) -> Option<String> {
    for node in NODES {
        let (disk, journal) = cluster.stored(node).await;
        let Some(journal) = journal else { return Some(format!("the journal of node {node} can't be read")) };
        for group in groups {
            let dir = Path::new(DATA_DIR).join("groups").join(dir_name(*group, 1));
            let kinds = [
                ("files", disk.files().iter().any(|file| file.starts_with(&dir))),
                ("a replica in its journal", journal.groups.contains_key(group)),
                ("a tombstone in its journal", journal.removed.contains_key(group)),
            ];
            if let Some((kind, _)) = kinds.iter().find(|(_, is_there)| *is_there) {
                return Some(format!("node {node} has {kind} for group {group}"));
            }
        }
    }
    None
}
