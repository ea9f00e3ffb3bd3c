//! Detects a node that is missing acknowledged writes because its directory is an older or a duplicate copy.
//!
//! With each batch a node reports its journal's *sequence*, the number of group commits that it has synced. Its peers
//! remember the last report. The sequence alone is not enough, because an older copy keeps counting and may pass it. So
//! each process is a *run* with a random id, and a node's handshake lists the last runs of its journal and the sequence
//! at which each began. A peer accepts it only if those runs include the report that it remembers.
//!
//! A peer that remembers an older report, or none, rejects no correct node. Reports therefore need to be saved only
//! occasionally, and a crash never causes a false alarm. Pure: `node::rollback` reads and writes the file.

use super::wire::{self, Run};
use balsa_common::ids::{Incarnation, NodeId};
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use prost::Message;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::Arc;

/// A node greets with so many runs. Of older ones a peer checks only the sequence.
const RUNS_MAX: usize = 16;

/// This node's runs, and what its peers have reported. By default it has no journal, and reports nothing.
#[derive(Debug, Default)]
pub struct Sequences {
    /// Oldest first; the last one is this process.
    runs: Vec<Run>,
    synced: Arc<AtomicU64>,
    /// This run is on the disk. A report before that would accuse the journal after a crash.
    is_saved: AtomicBool,
    peers: Mutex<BTreeMap<NodeId, wire::Reported>>,
}

/// A process that was accepted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Accepted {
    run: u64,
    /// It had reported this sequence when it greeted.
    floor: u64,
}

/// A node's journal lacks what it has reported as synced.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("it had reported WAL sequence {reported} as synced, but its current WAL never synced that sequence")]
pub struct RolledBack {
    reported: u64,
}

impl Sequences {
    /// Begins the run `id`. `stored` is what [`Sequences::encode`] gave earlier; if it is damaged, it counts as empty.
    #[must_use]
    pub fn resume(stored: &[u8], id: u64, synced: Arc<AtomicU64>) -> Sequences {
        let content = stored.split_last_chunk().filter(|(content, crc)| crc32c::crc32c(content).to_le_bytes() == **crc);
        let stored = content.and_then(|(content, _)| wire::StoredSequences::decode(content).ok()).unwrap_or_default();
        let mut runs = stored.runs;
        runs.push(Run { id, sequence: synced.load(Ordering::Acquire) });
        runs.drain(..runs.len().saturating_sub(RUNS_MAX));
        let peers = Mutex::new(stored.peers.into_iter().map(|peer| (NodeId(peer.node_id), peer)).collect());
        Sequences { runs, synced, is_saved: AtomicBool::new(false), peers }
    }

    /// The file's content.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let stored = wire::StoredSequences { runs: self.runs.clone(), peers: self.peers().values().cloned().collect() };
        let content = stored.encode_to_vec();
        [&content[..], &crc32c::crc32c(&content).to_le_bytes()].concat().into()
    }

    /// That content is durable.
    pub fn saved(&self) {
        self.is_saved.store(true, Ordering::Release);
    }

    pub(super) fn runs(&self) -> Vec<Run> {
        self.runs.clone()
    }

    /// What this node reports now; zero is no report.
    pub(super) fn report(&self) -> u64 {
        match self.is_saved.load(Ordering::Acquire) {
            true => self.synced.load(Ordering::Acquire),
            false => 0,
        }
    }

    /// Checks the runs with which a node greets.
    pub(super) fn accept(
        &self,
        (node, incarnation): (NodeId, Incarnation),
        runs: &[Run],
    ) -> Result<Accepted, RolledBack> {
        let Some(present) = runs.last() else { return Ok(Accepted::default()) };
        let mut peers = self.peers();
        let Some(known) = peers.get_mut(&node).filter(|known| known.incarnation[..] == incarnation.0) else {
            return Ok(Accepted { run: present.id, floor: 0 });
        };
        let last = known.last.unwrap_or_default();
        if !includes(runs, last) || known.rolled_back_run == Some(present.id) {
            known.rolled_back_run = Some(present.id);
            return Err(RolledBack { reported: last.sequence });
        }
        Ok(Accepted { run: present.id, floor: last.sequence })
    }

    /// Takes the report of a batch. A run goes back only if its machine was restored together with its memory.
    pub(super) fn hear(
        &self,
        (node, incarnation): (NodeId, Incarnation),
        accepted: Accepted,
        sequence: u64,
    ) -> Result<(), RolledBack> {
        if sequence == 0 {
            return Ok(());
        }
        let mut peers = self.peers();
        let known = peers.entry(node).or_insert_with(|| wire::Reported { node_id: node.0, ..Default::default() });
        if sequence < accepted.floor {
            known.rolled_back_run = Some(accepted.run);
            return Err(RolledBack { reported: accepted.floor });
        }
        if known.incarnation[..] != incarnation.0 {
            known.incarnation = incarnation.0.to_vec().into();
        }
        (known.last, known.rolled_back_run) = (Some(Run { id: accepted.run, sequence }), None);
        Ok(())
    }

    /// Whether this incarnation was refused, and has not been heard from since.
    pub(super) fn is_rolled_back(&self, node: NodeId, incarnation: Incarnation) -> bool {
        let is_it = |known: &wire::Reported| known.incarnation[..] == incarnation.0 && known.rolled_back_run.is_some();
        self.peers().get(&node).is_some_and(is_it)
    }

    fn peers(&self) -> MutexGuard<'_, BTreeMap<NodeId, wire::Reported>> {
        self.peers.lock()
    }
}

/// Whether a journal with these runs has made this report.
fn includes(runs: &[Run], report: Run) -> bool {
    match runs.iter().rposition(|run| run.id == report.id) {
        Some(at) => runs.get(at + 1).is_none_or(|next| next.sequence >= report.sequence),
        None => report.sequence <= runs[0].sequence,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: (NodeId, Incarnation) = (NodeId(2), Incarnation([2; 16]));

    fn runs(runs: &[(u64, u64)]) -> Vec<Run> {
        runs.iter().map(|&(id, sequence)| Run { id, sequence }).collect()
    }

    /// It has heard sequence 50 from the run 7, which began at 20, and has restarted since.
    fn peer() -> Sequences {
        let peer = Sequences::default();
        peer.hear(NODE, peer.accept(NODE, &runs(&[(6, 1), (7, 20)])).unwrap(), 50).unwrap();
        Sequences::resume(&peer.encode(), 1, Arc::default())
    }

    #[test]
    fn a_journal_is_accepted_only_if_it_includes_the_last_report() {
        for (why, greeting, is_accepted) in [
            ("the same process", &[(6, 1), (7, 20)][..], true),
            ("a restart", &[(6, 1), (7, 20), (8, 50)], true),
            ("a restart after more was synced", &[(7, 20), (8, 60), (9, 61)], true),
            ("the run is forgotten", &[(30, 50)], true),
            ("no runs", &[], true),
            ("a copy made during the run", &[(6, 1), (7, 20), (8, 49)], false),
            ("a copy made before the run", &[(6, 1), (8, 20)], false),
            ("a copy that has counted on alone", &[(6, 1), (8, 20), (9, 70)], false),
            ("a copy from before there were runs", &[(8, 49)], false),
        ] {
            let peer = peer();
            assert_eq!(peer.accept(NODE, &runs(greeting)).is_ok(), is_accepted, "{why}");
            assert_eq!(peer.is_rolled_back(NODE.0, NODE.1), !is_accepted, "{why}");
        }
    }

    #[test]
    fn a_new_incarnation_owes_nothing_and_the_right_directory_clears_the_alarm() {
        let (peer, new) = (peer(), Incarnation([3; 16]));
        peer.accept(NODE, &runs(&[(8, 1)])).unwrap_err();
        assert!(peer.accept((NODE.0, new), &runs(&[(9, 1)])).is_ok() && !peer.is_rolled_back(NODE.0, new));
        peer.hear(NODE, peer.accept(NODE, &runs(&[(7, 20), (10, 50)])).unwrap(), 50).unwrap();
        assert!(!peer.is_rolled_back(NODE.0, NODE.1));
    }

    #[test]
    fn a_process_that_went_back_with_its_memory_is_refused_from_its_first_report_on() {
        let (peer, greeting) = (peer(), runs(&[(7, 20)]));
        assert!(peer.hear(NODE, peer.accept(NODE, &greeting).unwrap(), 49).is_err());
        assert!(peer.accept(NODE, &greeting).is_err());
    }

    #[test]
    fn a_run_reports_only_once_it_is_saved_and_a_damaged_file_accuses_nobody() {
        let start = |stored: &[u8], id| Sequences::resume(stored, id, Arc::new(AtomicU64::new(id)));
        let mut own = start(&peer().encode(), 2);
        assert_eq!(own.report(), 0);
        own.saved();
        assert_eq!(own.report(), 2);
        (3..40).for_each(|id| own = start(&own.encode(), id));
        assert_eq!(own.runs(), runs(&Vec::from_iter((24..40).map(|id| (id, id)))));

        let stored = own.encode();
        for at in 0..stored.len() {
            let mut damaged = stored.to_vec();
            damaged[at] ^= 1;
            let resumed = start(&damaged, 40);
            assert!(resumed.runs().len() == 1 && resumed.accept(NODE, &runs(&[(8, 1)])).is_ok(), "byte {at}");
        }
    }
}
