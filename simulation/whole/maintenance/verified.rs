//! Damages one replica's segments, has an operator verify the topic, and compares the result with the disks.
//!
//! A node repairs damage that it finds, so its disk is read after verification: anything missing then was missing
//! throughout.

use super::super::machine::{End, DATA_DIR};
use super::super::network::{between, Network};
use super::cluster::{said, Cluster, NODES};
use super::Judged;
use crate::rule;
use balsa::client::{VerifiedReplica, VerifyStep};
use balsa::common::level::Level;
use balsa::common::results::CommandResult;
use balsa::group::host::dir_name;
use balsa::ids::{GroupId, NodeId, Offset};
use balsa::storage::disk::sim::SimDisk;
use balsa::storage::segments::inspect::{inspect, FrameReport};
use rand::seq::SliceRandom;
use rand::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

const TOPIC: &str = "verified";

/// Where a segment's header says that it starts the log, how long its base is, its checksum, and where the base begins.
const STARTS_LOG_AT: usize = 12;
const BASE_LEN_AT: usize = 24;
const CHECKSUM_AT: usize = 28;
const BASE_AT: usize = 32;

/// What befalls a segment.
#[derive(Clone, Copy, Debug)]
enum Damage {
    None,
    Bit,
    Lost,
    /// All before it are lost.
    EarlierLost,
    /// The same, and it says that it starts the log, as behind a snapshot. No checksum notices that.
    StartsLog,
}

/// What a node's disk holds of a partition.
#[derive(Default)]
struct Held {
    /// Oldest first.
    segments: Vec<PathBuf>,
    /// The offsets in the good frames of its segments, by index, as far as the journal relies on them.
    records: BTreeMap<u64, Offset>,
    /// The indexes of the entries in its journal.
    entries: BTreeSet<u64>,
}

pub async fn play(cluster: &mut Cluster) -> Judged {
    cluster.found(Level::NEWEST).await?;
    let records = cluster.rng.gen_range(10..40);
    let group = cluster.make_topic(TOPIC, 1, records).await?.partitions[0].group;
    let start = Offset(if cluster.rng.gen_bool(0.5) { cluster.rng.gen_range(0..records / 2) } else { 0 });
    let trim = async || said(cluster.client.trim(TOPIC, 0, start).await);
    cluster.until(rule::LIVENESS, "a log is trimmed", trim).await?;
    cluster.pause(100..1_000).await;

    let node = cluster.rng.gen_range(NODES);
    cluster.machine(node).end(End::Kill);
    let before = held(cluster, node, group).await;
    let is_damaged = damage(cluster, node, &before.segments);
    if cluster.rng.gen_bool(0.5) {
        // It can't mend anything then.
        let others: Vec<_> = NODES.map(|other| cluster.machine(other).sim).collect();
        Network::default().cut(&between(&[cluster.machine(node).sim], &others));
    }
    cluster.start(node);
    cluster.pause(500..4_000).await;

    let replicas = cluster.until(rule::LIVENESS, "a topic is verified", async || verify(cluster).await).await?;
    let after = held(cluster, node, group).await;
    let is_there = |index| after.records.contains_key(index) || after.entries.contains(index);
    let lacking = before.records.iter().filter(|(index, offset)| **offset >= start && !is_there(*index));
    let lacking: Vec<u64> = lacking.map(|(_, offset)| offset.0).collect();
    for replica in replicas {
        let is_struck = is_damaged && replica.node == NodeId(node);
        if !is_struck && !replica.findings.is_empty() {
            return Err((rule::VERIFY_TRUE, format!("a whole replica is blamed: {replica:?}")));
        }
        if is_struck && !lacking.is_empty() {
            if replica.findings.is_empty() && replica.skipped.is_none() {
                return Err((
                    rule::VERIFY_TRUE,
                    format!("node {node} lacks offsets {lacking:?}, and passes: {replica:?}"),
                ));
            }
            cluster.stage.hit(if replica.findings.is_empty() { "verify.lack-skipped" } else { "verify.lack-found" });
        }
    }
    cluster.stage.hit("maintenance.verified");
    Ok(())
}

async fn verify(cluster: &Cluster) -> Result<Vec<VerifiedReplica>, String> {
    let mut verification = said(cluster.client.verify(Some(TOPIC)).await)?;
    while let Some(step) = verification.next().await {
        if let VerifyStep::Partition(partition) = step {
            return Ok(partition.replicas);
        }
    }
    Err("there is no verdict".to_owned())
}

/// Damages one of these segments of a node that is down. False if nothing was done.
fn damage(cluster: &mut Cluster, node: u32, segments: &[PathBuf]) -> bool {
    let kinds = [Damage::None, Damage::Bit, Damage::Lost, Damage::EarlierLost, Damage::StartsLog, Damage::StartsLog];
    let (Some(kind), false) = (kinds.choose(&mut cluster.rng), segments.is_empty()) else { return false };
    let (at, disk) = (cluster.rng.gen_range(0..segments.len()), cluster.machine(node).disk());
    let (earlier, segment) = (&segments[..at], &segments[at]);
    let content = disk.content(segment).unwrap_or_default();
    match kind {
        Damage::None => return false,
        Damage::Bit => _ = disk.flip(segment, cluster.rng.gen_range(0..=content.len() as u64), 1),
        Damage::Lost => _ = disk.lose_file(segment),
        Damage::EarlierLost => lose(&disk, earlier),
        Damage::StartsLog => {
            lose(&disk, earlier);
            disk.lose_file(&segment.with_extension("idx"));
            for (position, (new, old)) in (0..).zip(starting_log(&content).iter().zip(&content)) {
                if new != old {
                    disk.flip(segment, position, new ^ old);
                }
            }
        }
    }
    cluster.machine(node).rotted(segment);
    cluster.stage.event(cluster.machine(node).id, "rot", &[*kind as u64], || format!("{kind:?} {}", segment.display()));
    true
}

fn lose(disk: &SimDisk, segments: &[PathBuf]) {
    for segment in segments {
        disk.lose_file(segment);
        disk.lose_file(&segment.with_extension("idx"));
    }
}

/// The beginning of this segment's header, if it started the log.
fn starting_log(segment: &[u8]) -> Vec<u8> {
    let mut header = segment[..CHECKSUM_AT].to_vec();
    header[STARTS_LOG_AT] = 1;
    let base_len = u32::from_le_bytes(std::array::from_fn(|at| header[BASE_LEN_AT + at])) as usize;
    let checksum = crc32c::crc32c_append(crc32c::crc32c(&header), &segment[BASE_AT..BASE_AT + base_len]);
    header.extend(checksum.to_le_bytes());
    header
}

async fn held(cluster: &Cluster, node: u32, group: GroupId) -> Held {
    let (disk, journal) = cluster.stored(node).await;
    let Some(stored) = journal.and_then(|mut journal| journal.groups.remove(&group)) else { return Held::default() };
    let dir = Path::new(DATA_DIR).join("groups").join(dir_name(group, stored.generation));
    let is_segment = |file: &PathBuf| file.starts_with(&dir) && file.extension().is_some_and(|it| it == "seg");
    let mut held = Held { entries: stored.entries.iter().map(|entry| entry.index).collect(), ..Held::default() };
    for segment in disk.files().into_iter().filter(is_segment) {
        let mut is_relied_on = false;
        let note = |frame: &FrameReport| {
            for item in frame.items.iter().filter(|_| frame.index <= stored.base.index) {
                if let CommandResult::Appended { offset, .. } = item.result {
                    held.records.insert(frame.index.0, offset);
                    is_relied_on = true;
                }
            }
        };
        if inspect(&disk, &segment, note).await.is_ok() && is_relied_on {
            held.segments.push(segment);
        }
    }
    held.segments.sort();
    held
}
