//! Has each replica of an internal topic verify its snapshot file, range by range.
//!
//! The files are not compared, because each replica writes its own at a different entry. The nodes compare their states.

use super::{Finding, Verification, VerifiedReplica, VerifyFinding};
use balsa_common::ids::{LogIndex, NodeId, Offset};
use balsa_common::wire::{SnapshotPosition, VerifyRequest};
use futures::future::join_all;
use std::collections::BTreeMap;

#[derive(Clone, Default)]
pub(super) struct Snapshots {
    /// The next range of each node that has not finished.
    next: Vec<(NodeId, SnapshotPosition)>,
    damaged: BTreeMap<NodeId, VerifyFinding>,
    skipped: BTreeMap<NodeId, String>,
}

impl Snapshots {
    pub fn report(mut self, replicas: &mut [VerifiedReplica]) {
        for replica in replicas {
            if let Some(finding) = self.damaged.remove(&replica.node) {
                replica.findings.insert(0, finding);
            }
            replica.skipped = replica.skipped.take().or(self.skipped.remove(&replica.node));
        }
    }
}

impl Verification {
    /// Verifies the next range on each node. Returns false if the present partition has none left.
    pub(super) async fn verify_snapshots(&mut self) -> bool {
        let Some(waiting) = self.waiting.front().filter(|waiting| matches!(&*waiting.topic, ":keys" | ":consumers"))
        else {
            return false;
        };
        let mut snapshots = self.snapshots.clone().unwrap_or_else(|| {
            let next = waiting.nodes.iter().map(|node| (*node, SnapshotPosition::default())).collect();
            Snapshots { next, ..Snapshots::default() }
        });
        let (asked, mut calls) = (std::mem::take(&mut snapshots.next), Vec::new());
        for (node, at) in &asked {
            let request = VerifyRequest { topic: waiting.topic.clone(), snapshot: Some(*at), ..Default::default() };
            calls.push(self.send(*node, request));
        }
        let answers = join_all(calls).await;
        for (&(node, at), answer) in asked.iter().zip(answers) {
            match answer {
                Ok(answer) => {
                    self.bytes += answer.bytes;
                    snapshots.next.extend(answer.snapshot.map(|next| (node, next)));
                    if let Some(damage) = answer.damage {
                        let (index, what) = (LogIndex(at.index), Finding::Damaged { reason: damage.reason });
                        snapshots.damaged.insert(node, VerifyFinding { offset: Offset::ZERO, index, what });
                    }
                }
                Err(reason) => drop(snapshots.skipped.insert(node, reason)),
            }
        }
        self.snapshots = Some(snapshots);
        !asked.is_empty()
    }
}
