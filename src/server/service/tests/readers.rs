//! What a reader costs while it waits, and the tail that it is told.

use super::*;
use crate::stub::serving::{exhaust, used};
use balsa_client::ReadFrom;
use balsa_common::ids::{Offset, Term};
use balsa_group::driver::{DriverRequest, ReadOutcome};
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3_600);

/// Partition `t/0` has two records, and a reader at this offset has been told so.
async fn reader_at(offset: u64) -> (ServingNode, GroupId, [Position; 1]) {
    let stub = ServingNode::among(1).await;
    let (group, target) = (stub.topic("t", 1, 1)[0], target_of(&stub).await);
    stub.append(group, small(2));
    (
        stub,
        group,
        [Position {
            target,
            offset: Offset(offset),
            bytes_max: 1 << 20,
            is_known: Some(Term(1)),
            follower_term: None,
            reads_committed: false,
        }],
    )
}

#[tokio::test]
async fn a_consumer_at_the_tail_needs_neither_a_majority_nor_room() {
    let (stub, group, positions) = reader_at(2).await;
    stub.set_majority(group, false);
    let _all_room = exhaust(&stub.service.budgets().reads);
    let found = at_once(stub.service.reads().read_all(&positions, 0, 1 << 20, HOUR)).await.remove(0).unwrap();
    assert_eq!((found.batches.len(), found.start, found.tail, found.term), (0, Offset(0), Offset(2), Term(1)));
}

#[tokio::test]
async fn a_consumer_that_wants_more_holds_no_memory_and_reads_nothing_until_the_node_stops() {
    let (stub, group, positions) = reader_at(0).await;
    let mut waiting = Box::pin(stub.service.reads().read_all(&positions, 1 << 20, 1 << 20, HOUR));
    assert!(waits(&mut waiting).await);
    assert_eq!(used(&stub.service.budgets().reads).await, 0);
    stub.driver().group(group).records.faults.push_back(ReadOutcome::Trimmed { start: Offset(1) });
    assert!(waits(&mut waiting).await, "a read would have failed");
    stub.driver().group(group).records.faults.clear();
    stub.stop();
    assert_eq!(at_once(waiting).await.remove(0).unwrap().batches.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_read_counts_as_delayed_only_once_it_has_waited_long() {
    let (stub, _, positions) = reader_at(0).await;
    let mut unanswered = Vec::new();
    stub.driver().script = Some(Box::new(move |request| match request {
        DriverRequest::Read { reply, .. } => {
            unanswered.push(reply);
            None
        }
        other => Some(other),
    }));
    let delayed = &stub.service.budgets().disk_reads;
    let mut waiting = Box::pin(stub.service.reads().read_all(&positions, 1, 1 << 20, HOUR));
    assert!(waits(&mut waiting).await);
    assert_eq!(used(delayed).await, 0);
    tokio::time::advance(Duration::from_millis(1_100)).await;
    assert!(waits(&mut waiting).await);
    assert_eq!(used(delayed).await, 1);
    drop(waiting);
    assert_eq!(used(delayed).await, 0);
}

#[tokio::test]
async fn large_responses_shrink_before_they_use_up_the_memory_of_other_readers() {
    for batch_bytes_max in [1 << 20, 4 << 20] {
        let (stub, group, [position]) = reader_at(0).await;
        stub.service.topics().alter_topic("t", None, Some(batch_bytes_max)).await.unwrap();
        let batch = crate::stub::serving::large(1, 1_000_000);
        (0..20).for_each(|_| stub.append(group, batch.clone()));
        let positions = [Position { target: target_of(&stub).await, bytes_max: 16 << 20, ..position }];
        let mut unsent = Vec::new();
        for _ in 0..30 {
            let read = stub.service.reads().read_all(&positions, 1, 16 << 20, HOUR);
            unsent.push(at_once(read).await.remove(0).unwrap());
        }
        let [first, last] = [0, 29].map(|at| unsent[at].batches.iter().map(|it| it.batch.len()).sum::<usize>());
        assert!(first > 8 << 20 && (1..4 << 20).contains(&last), "{first} bytes, and then {last}");
    }
}

#[tokio::test]
async fn a_follower_is_never_told_a_tail_before_the_end_of_its_batches() {
    let (stub, group, [Position { target, .. }]) = reader_at(0).await;
    let request = ReadRequest {
        from: ReadFrom::Earliest,
        follow: true,
        count_max: None,
        stale: false,
        bytes_max: 0,
        bookmark: None,
        accepts_gaps: false,
        accepts_sparse_batches: false,
        accepts_large_batches: false,
    };
    let mut answers = stub.service.reads().read(target, request).await.unwrap();
    stub.append(group, small(3));
    let first = answers.recv().await.unwrap().unwrap();
    assert_eq!((first.from, first.batches.len(), first.tail), (Offset(0), 2, Offset(5)));
}

#[tokio::test]
async fn readers_and_writers_each_have_their_own_256_mebibytes() {
    let (stub, _, positions) = reader_at(0).await;
    let append = || {
        let conditions = Default::default();
        stub.service.appends().append(AppendRequest {
            topic: "t".into(),
            partition: 0,
            batch: small(1),
            conditions,
            input_digest: None,
        })
    };
    let of_writers = exhaust(&stub.service.budgets().appends);
    assert!(waits(&mut Box::pin(append())).await);
    assert!(at_once(stub.service.reads().read_all(&positions, 1, 1, HOUR)).await[0].is_ok());
    drop(of_writers);

    let _of_readers = exhaust(&stub.service.budgets().reads);
    assert!(at_once(append()).await.is_ok());
    assert!(waits(&mut Box::pin(stub.service.reads().read_all(&positions, 1, 1, HOUR))).await);
    let target = positions[0].target.clone();
    assert!(waits(&mut Box::pin(stub.service.reads().fetch(target, (ReadFrom::Earliest, None), true, 1, HOUR))).await);
}
