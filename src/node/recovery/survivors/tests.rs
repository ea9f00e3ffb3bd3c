//! Which of several survivors' replicas a recovery goes on with, and that none of their directories runs again.

use super::*;
use crate::common::ids::TimestampMs;
use crate::storage::disk::sim::SimDisk;
use raft::eraftpb::{Entry, HardState};

const GROUP: GroupId = GroupId(1);

/// A replica with entries of these terms from index 1 on. The first `based` of them lie in its base.
fn log(terms: &[u64], based: usize) -> RecoveredGroup {
    let term = terms[..based].last().copied().unwrap_or_default();
    let base = Base { index: LogIndex(based as u64), term: Term(term), ..Base::default() };
    let entries = terms.iter().zip(1..).map(|(term, index)| Entry { term: *term, index, ..Entry::default() });
    RecoveredGroup { base, entries: entries.skip(based).collect(), ..RecoveredGroup::default() }
}

/// The best of the replicas of nodes 1 and 2. It is the same whichever directory is named first.
fn best_of(one: &RecoveredGroup, two: &RecoveredGroup) -> (u32, Term) {
    let [forward, backward] = [[(1, one), (2, two)], [(2, two), (1, one)]].map(|order| {
        let mut best = BTreeMap::new();
        order.into_iter().for_each(|(node, stored)| offer(&mut best, GROUP, NodeId(node), stored.clone()));
        (best[&GROUP].node.0, best[&GROUP].term)
    });
    assert_eq!(forward, backward);
    forward
}

#[test]
fn the_replica_counts_that_would_win_an_election() {
    assert_eq!(best_of(&log(&[1, 1, 1, 1], 0), &log(&[1, 2], 0)), (2, Term(2)), "the later term, though it is shorter");
    assert_eq!(best_of(&log(&[1, 2, 2], 0), &log(&[1, 2], 0)), (1, Term(2)), "in one term the longer");
    assert_eq!(best_of(&log(&[1, 1, 1, 1], 0), &log(&[1, 2], 2)), (2, Term(2)), "a base stands for its entries");
}

#[test]
fn the_highest_term_counts_that_any_replica_has_heard_of() {
    let behind = RecoveredGroup { hard_state: HardState { term: 9, ..HardState::default() }, ..log(&[1], 0) };
    assert_eq!(best_of(&behind, &log(&[1, 2], 0)), (2, Term(9)));
}

#[test]
fn a_condemned_replica_lends_the_entries_that_join_the_best_log() {
    let with = |own: RecoveredGroup, condemned: RecoveredGroup| {
        let mut best = Best { node: NodeId(1), stored: own, term: Term(1) };
        best.take_entries(condemned).then_some(best.stored)
    };
    assert_eq!(with(log(&[1, 1, 1], 1), log(&[1, 1], 0)), Some(log(&[1, 1, 1], 1)), "it has nothing further");
    assert_eq!(with(log(&[1, 1, 1], 1), log(&[1, 1, 2, 2], 2)), Some(log(&[1, 1, 2, 2], 1)));
    assert_eq!(with(log(&[1, 1, 1], 2), log(&[1, 1, 2], 0)), Some(log(&[1, 1, 2], 2)));
    assert_eq!(with(log(&[1], 0), log(&[1, 1, 1], 2)), None, "entry 2 is in the condemned state alone");
    assert_eq!(with(log(&[1, 1], 0), log(&[1, 2, 2], 2)), None, "entry 2 is another one");
}

#[tokio::test]
async fn every_directory_is_given_up_and_those_are_named_that_can_not_be() {
    let (disk, dirs) = (SimDisk::new(), ["/one", "/two", "/missing", "/four"].map(PathBuf::from));
    let there = [&dirs[0], &dirs[1], &dirs[3]];
    for dir in there {
        disk.create_dir_all(dir).await.unwrap();
    }
    let (catalog, states, logs, head) = Default::default();
    let survivors = Survivors {
        remnant: Remnant { catalog, states, logs, head, time: TimestampMs::ZERO, gives_up: true },
        nodes: (1..).map(NodeId).zip(dirs.clone()).collect(),
        has_majority: false,
        endings: Vec::new(),
        _locks: Vec::new(),
    };
    let successor = ClusterId([7; 16]);
    let unmarked: Vec<PathBuf> = survivors.give_up(&disk, successor).await.into_iter().map(|(dir, _)| dir).collect();
    for dir in there {
        let reason = given_up::reason(&disk, dir).await;
        assert!(reason.is_some_and(|reason| reason.contains(&successor.to_string())), "{dir:?}");
    }
    assert_eq!(unmarked, [dirs[2].clone()]);
}
