//! What a node says of its own replica of a log: to a verification, and to a backup.

use super::*;
use balsa_batch as batch;
use balsa_common::ids::{Digest, LogIndex, Term, TimestampMs};
use balsa_common::results::CommandResult;
use balsa_group::driver::stub::CopyRequest;
use balsa_group::driver::{DriverRequest, Frames};
use balsa_group::machine::StateMachine;
use balsa_state::{catalog::Catalog, Machine};
use balsa_storage::disk::sim::SimDisk;
use balsa_storage::journal::base::Base;
use balsa_storage::segments::{EntryKind, Frame, Item, Segments, SegmentsError, SegmentsOptions};
use bytes::Bytes;
use futures::poll;
use parking_lot::Mutex;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use wire::cluster_server::Cluster;

/// The replica of `t/0`, with real segments. Entry N holds record N - 2.
struct Replica {
    node: ServingNode,
    group: GroupId,
    disk: SimDisk,
    segments: Arc<Mutex<Segments>>,
    /// Behind each entry from 1 on.
    chains: Vec<Digest>,
}

impl Replica {
    /// Three entries are in each file. Each record has so many bytes.
    async fn through(last: u64, bytes: usize) -> Replica {
        let (node, disk) = (ServingNode::among(1).await, SimDisk::new());
        let (group, base) = (node.topic("t", 1, 1)[0], Base { index: LogIndex(1), term: Term(1), ..Base::default() });
        let options = SegmentsOptions { tail_cache_bytes: 0, ..SegmentsOptions::of(group) };
        let segments = Segments::open(Arc::new(disk.clone()), "/g".into(), options, &base).await.unwrap();
        let segments = Arc::new(Mutex::new(segments));
        let mut replica = Replica { node, group, disk, segments: segments.clone(), chains: vec![base.chain] };
        (2..=last).for_each(|_| replica.append(bytes));
        let flush = segments.lock().begin_flush(true).unwrap();
        let flushed = flush.run().await;
        segments.lock().finish_flush(flushed).unwrap();
        replica.node.driver().script = Some(Box::new(move |request| {
            let DriverRequest::Segments { look, .. } = request else { return Some(request) };
            look(Some(&segments.lock()));
            None
        }));
        replica
    }

    fn append(&mut self, bytes: usize) {
        let (data, mut segments) = (large(1, bytes), self.segments.lock());
        let (index, term, timestamp, offset) = (segments.last_index().next(), Term(1), TimestampMs(1), segments.tail());
        let chain = batch::chain_next(*self.chains.last().unwrap(), index, term, offset, batch::digest(&data));
        let items = vec![Item { result: CommandResult::Appended { offset, count: 1 }, batch_at: Some(0) }];
        segments.append(Frame { index, term, kind: EntryKind::Commands, timestamp, chain, items, data: data.clone() });
        if index.0 % 3 == 1 {
            segments.roll(Base { index, term, timestamp, tail: offset.plus(1), chain, ..Base::default() });
        }
        self.chains.push(chain);
        self.node.append(self.group, data);
    }

    fn hash(&self, index: usize) -> Bytes {
        Bytes::copy_from_slice(&self.chains[index - 1].0)
    }

    fn verify(&self, request: wire::VerifyRequest) -> impl Future<Output = wire::VerifyResponse> + use<> {
        let calls = calls(&self.node);
        async move { calls.verify(Request::new(request)).await.unwrap().into_inner() }
    }
}

fn stretch(after_index: u64, through_index: u64) -> wire::VerifyRequest {
    wire::VerifyRequest { topic: "t".into(), after_index, through_index, ..Default::default() }
}

#[tokio::test]
async fn a_stretch_is_verified_across_files_as_far_as_it_is_asked_for_and_there() {
    let replica = Replica::through(9, 10).await;
    replica.node.trim(replica.group, 2);
    for (after, through, verified, offsets, records) in
        [(2, 8, 8, (1, 7), 0), (4, 5, 5, (3, 4), 1), (7, 20, 9, (6, 8), 0)]
    {
        let it = replica.verify(stretch(after, through)).await;
        assert_eq!((it.first_index, it.end_index, it.first_offset, it.agreed_start), (2, 10, Some(0), Some(2)));
        assert_eq!((it.through_index, (it.from_offset, it.tail), it.records.len()), (verified, offsets, records));
        assert_eq!((it.hash, it.damage, it.bytes > 0), (replica.hash(verified as usize), None, true));
    }
    for (after, through) in [(0, 5), (5, 5), (9, 9), (10, 20), (u64::MAX, u64::MAX)] {
        let it = at_once(replica.verify(stretch(after, through))).await;
        assert_eq!((it.end_index, it.through_index, it.bytes, it.damage), (10, after.min(u64::MAX - 1), 0, None));
    }
}

#[tokio::test]
async fn a_stretch_ends_behind_a_mebibyte_and_the_next_one_waits_its_turn() {
    let (replica, began) = (Replica::through(6, 400 << 10).await, Instant::now());
    assert_eq!(replica.verify(stretch(1, 6)).await.through_index, 4);
    assert_eq!(replica.verify(stretch(4, 6)).await.through_index, 6);
    assert!(began.elapsed() >= Duration::from_secs(1) / 64);
}

#[tokio::test]
async fn a_replica_that_lacks_only_the_newest_entries_is_waited_for_while_it_is_hosted() {
    let mut replica = Replica::through(3, 10).await;
    let mut waiting = pin!(tokio::spawn(replica.verify(stretch(3, 9))));
    settle().await;
    replica.node.trim(replica.group, 1);
    settle().await;
    assert!(poll!(&mut waiting).is_pending(), "a trim makes the log no longer");
    replica.append(10);
    let it = at_once(waiting).await.unwrap();
    assert_eq!((it.end_index, it.through_index, it.hash), (5, 4, replica.hash(4)));

    let waiting = tokio::spawn(replica.verify(stretch(4, 9)));
    settle().await;
    replica.node.driver().drop_replica(replica.group);
    assert_eq!(at_once(waiting).await.unwrap().through_index, 4);
}

#[tokio::test]
async fn a_stretch_must_go_on_with_the_hash_that_the_one_before_ended_with() {
    let replica = Replica::through(9, 10).await;
    let behind = |hash_of| wire::VerifyRequest { after_tail: 4, after_hash: replica.hash(hash_of), ..stretch(5, 9) };
    let whole = replica.verify(behind(5)).await;
    assert_eq!((whole.from_offset, whole.through_index, whole.damage), (4, 9, None));
    let longer = replica.verify(stretch(1, 9)).await;
    assert!(longer.hash == whole.hash && longer.results != whole.results, "results are those of the stretch alone");
    let broken = replica.verify(behind(4)).await;
    assert_eq!((broken.through_index, broken.damage.map(|damage| damage.next_after_index)), (5, Some(7)));
}

#[tokio::test]
async fn a_file_is_missing_only_once_it_was_not_found_three_times_in_a_row() {
    for (after, looks, verified) in [(4, 2 + 2, 9), (7, 1 + 2, 9), (7, 1 + 3, 7)] {
        let (replica, moved) = (Replica::through(9, 10).await, Replica::through(9, 10).await);
        let files = replica.disk.files().into_iter().filter(|file| file.extension().is_some_and(|it| it == "seg"));
        assert!(replica.disk.lose_file(&files.collect::<Vec<_>>()[2]));
        // The first look is for what is kept, and each file takes one.
        let mut looks = std::iter::repeat_n(replica.segments.clone(), looks);
        replica.node.driver().script = Some(Box::new(move |request| {
            let DriverRequest::Segments { look, .. } = request else { return Some(request) };
            look(Some(&looks.next().unwrap_or(moved.segments.clone()).lock()));
            None
        }));
        let it = replica.verify(stretch(after, 9)).await;
        let reason = (verified < 9).then_some("/g lacks the log from index 8 on; it was synced there through 9");
        assert_eq!((it.through_index, it.damage.as_ref().map(|damage| &*damage.reason)), (verified, reason));
    }
}

#[tokio::test]
async fn a_missing_file_is_damage_that_names_its_entries() {
    let replica = Replica::through(9, 10).await;
    let files = replica.disk.files().into_iter().filter(|file| file.extension().is_some_and(|it| it == "seg"));
    assert!(replica.disk.lose_file(&files.collect::<Vec<_>>()[1]));
    let it = replica.verify(stretch(4, 9)).await;
    let reason = "/g lacks the log from index 5 on; it was synced there through 7".into();
    assert_eq!((it.through_index, it.damage), (4, Some(wire::VerifyDamage { reason, next_after_index: 7 })));
    assert_eq!(replica.verify(stretch(1, 9)).await.through_index, 4, "what lies before it is verified");
}

/// Its log has bases of entries 3 and 8. Frames before 4 are trimmed, 6 is unreadable, and others take all the room they get.
async fn copied() -> (ServingNode, GroupId) {
    let node = ServingNode::among(1).await;
    let base = |index| Base { index: LogIndex(index), ..Base::default() };
    let state = Machine::Catalog(Catalog::clone(&node.catalog()).into()).snapshot();
    node.driver().script = Some(Box::new(move |request| {
        let DriverRequest::Copy { wanted, .. } = request else { return Some(request) };
        match wanted {
            CopyRequest::Oldest(reply) => drop(reply.send(Ok(base(3)))),
            CopyRequest::Agreed(reply) => drop(reply.send(Base { state: state.clone(), ..base(8) })),
            CopyRequest::Frames { from, end, bytes_max, reply } => drop(reply.send(match (from.0, end.0) {
                (..4, _) => Ok(Frames::Trimmed),
                (6, _) => Err(SegmentsError::Removed { file: "segment".into() }),
                (..9, 9) => Ok(Frames::Stored(vec![0; bytes_max].into())),
                _ => Ok(Frames::NotYet),
            })),
            _ => {}
        }
        None
    }));
    let group = node.topic("t", 1, 1)[0];
    (node, group)
}

fn frames(group: GroupId, from: u64) -> Request<wire::CopyLogRequest> {
    Request::new(wire::CopyLogRequest {
        group: group.0,
        frames: Some(wire::IndexRange { from, end: 9 }),
        ..Default::default()
    })
}

#[tokio::test]
async fn only_the_end_of_a_log_needs_a_majority_and_only_that_of_the_catalog_is_audited() {
    let (node, partition) = copied().await;
    let calls = calls(&node);
    for (group, lines) in [(partition, 0), (CATALOG, 1)] {
        let base = || calls.copy_log(Request::new(wire::CopyLogRequest { group: group.0, ..Default::default() }));
        assert_eq!(Base::decode(answer(base()).await.piece).unwrap().index, LogIndex(8));
        assert_eq!(node.logged("copy the cluster metadata for a backup").len(), lines);
        node.set_majority(group, false);
        assert_eq!(refusal(base()).await.0, Reason::NoQuorum);
    }
    let oldest = |group: GroupId| {
        calls.copy_log(Request::new(wire::CopyLogRequest { group: group.0, oldest: true, ..Default::default() }))
    };
    assert_eq!(Base::decode(answer(oldest(partition)).await.piece).unwrap().index, LogIndex(3));
    assert_eq!(refusal(oldest(CATALOG)).await.0, Reason::InvalidArgument, "it would have the signing key");
}

#[tokio::test]
async fn only_trimmed_frames_are_an_empty_piece_and_for_others_that_lack_another_replica_may_do() {
    let (node, group) = copied().await;
    let calls = calls(&node);
    assert_eq!(answer(calls.copy_log(frames(group, 3))).await.piece.len(), 0);
    assert_refused(calls.copy_log(frames(group, 6)), Reason::Overloaded, "node 1 cannot read t/0").await;
    assert_refused(calls.copy_log(frames(group, 9)), Reason::Overloaded, "node 1 lacks entry 9 of t/0").await;
}

#[tokio::test]
async fn pieces_are_small_and_have_pauses_for_a_while_behind_a_sync_of_the_journal() {
    let (node, group) = copied().await;
    let kibibytes = async || calls(&node).copy_log(frames(group, 4)).await.unwrap().into_inner().piece.len() >> 10;
    assert_eq!(kibibytes().await, 4_096);
    let began = Instant::now();
    for _ in 0..3 {
        node.metrics.journal_syncs.add(Duration::ZERO, 1);
        assert_eq!(kibibytes().await, 256);
    }
    assert!(began.elapsed() >= Duration::from_millis(15), "half a mebibyte takes so long");
    let mut pieces = 0..100;
    while kibibytes().await < 4_096 {
        pieces.next().expect("the journal counts as idle again");
    }
    assert!(began.elapsed() >= Duration::from_millis(200));
}

#[tokio::test]
async fn a_term_ends_at_the_first_offset_of_the_next_one_that_the_log_has() {
    let replica = Replica::through(9, 10).await;
    let (node, group) = (&replica.node, replica.group);
    node.driver().group(group).records.terms =
        [(1, 2), (4, 3), (8, 6)].map(|(at, term)| (LogIndex(at), Term(term))).into();
    let target = node.service.target_for(balsa_access::Operation::Read, "t", 0).await.unwrap();
    let end = async |term| node.service.reads().term_end(&target, Term(term)).await.map(|(term, end)| (term.0, end.0));
    for (asked, expected) in [(2, (2, 2)), (3, (3, 6)), (5, (3, 6)), (6, (6, 8))] {
        assert_eq!(end(asked).await.unwrap(), expected, "term {asked}");
    }
    let files = replica.disk.files().into_iter().filter(|file| file.extension().is_some_and(|it| it == "seg"));
    assert!(replica.disk.lose_file(&files.collect::<Vec<_>>()[0]));
    assert!(end(2).await.unwrap_err().failure() == balsa_common::metrics::Failure::Corruption);
}
