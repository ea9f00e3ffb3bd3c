//! What goes wrong on the way to a partition, and how callers are told.

use super::*;
use crate::router::RouteError;
use crate::stub::replica;
use crate::stub::serving::large;
use balsa_client::Receipt;
use balsa_common::ids::{Digest, LogIndex, Offset, Term, TimestampMs};
use balsa_common::results::CommandResult;
use balsa_group::driver::Committed;
use balsa_peers::ForwardError;

#[tokio::test]
async fn what_needs_a_higher_level_is_refused_and_not_to_be_tried_again() {
    let stub = ServingNode::among(1).await;
    let too_low = RouteError::LevelTooLow { wanted: Level(3), level: Level(2) };
    let refused = stub.service.route_failed("t/0".into(), GroupId::CATALOG, too_low);
    let text =
        "this operation needs feature level 3; the cluster is at feature level 2 until all its nodes are upgraded";
    assert!(matches!(&refused, Cause::Invalid(said) if said == text), "{refused}");
}

/// A wrong end would make a consumer go back, and read records twice.
#[tokio::test]
async fn the_end_of_a_term_is_not_guessed_where_its_entries_are_gone() {
    let stub = ServingNode::among(1).await;
    let group = stub.topic("t", 1, 1)[0];
    stub.driver().group(group).records.terms = vec![(LogIndex(1), Term(2)), (LogIndex(4), Term(3))];
    let target = target_of(&stub).await;
    assert_eq!(
        refusal(stub.service.reads().term_end(&target, Term(2))).await,
        "t/0 was trimmed during the request; try again shortly"
    );
}

#[tokio::test]
async fn a_producer_waits_while_16_mebibytes_are_under_way_in_its_partition_and_for_no_other() {
    let stub = ServingNode::among(1).await;
    let groups = stub.topic("t", 2, 1);
    let (first, second) = (target_of(&stub).await, stub.service.target_for(Operation::Write, "t", 1).await.unwrap());
    // Nothing is stored before the test lets the driver run. A kibibyte is the least that a batch takes.
    let batch = large(1, (1 << 20) - 1_000);
    let produce = |target, batch| Box::pin(tokio::task::unconstrained(stub.service.appends().produce(target, batch)));
    assert!((0..16).all(|_| produce(&first, batch.clone()).now_or_never().is_some()));
    let mut waiting = produce(&first, batch);
    assert!(waiting.as_mut().now_or_never().is_none() && produce(&second, small(1)).now_or_never().is_some());
    settle().await;
    assert_eq!(waiting.await.unwrap().await.unwrap().receipt.offset.0, 16);
    assert_eq!(stub.offsets(groups[1]), (0, 1));
}

#[tokio::test]
async fn a_receipt_has_the_term_the_hash_and_the_time_of_its_entry_and_says_repeated_only_of_a_retry() {
    let stub = ServingNode::among(1).await;
    stub.topic("t", 2, 1);
    let target = stub.service.target_for(Operation::Write, "t", 1).await.unwrap();
    let (offset, term, hash, timestamp) = (Offset(5), Term(3), Digest([6; 32]), TimestampMs(700));
    for (result, count, repeated) in [
        (CommandResult::Appended { offset, count: 2 }, 2, false),
        (CommandResult::Repeated { offset, count: 2 }, 2, true),
        (CommandResult::Done { value: 5, extra: 9 }, 0, false),
    ] {
        let committed = Committed { index: LogIndex(8), term, timestamp, result, chain: hash, answer: "".into() };
        let expected = Receipt { partition: 1, offset, count, term, hash, timestamp, repeated };
        assert_eq!(stub.service.appends().receipt(&target, Ok(committed)).unwrap(), expected);
    }
}

#[tokio::test]
async fn a_full_disk_at_another_node_is_that_of_the_leader() {
    let stub = ServingNode::among(3).await;
    let group = stub.topic("t", 1, 3)[0];
    stub.give_away(group, 3);
    let mut full = ForwardError::Failure { node: NodeId(3), failure: Default::default() };
    if let ForwardError::Failure { failure, .. } = &mut full {
        failure.code = 3;
    }
    let refused = stub.service.route_failed("t/0".into(), group, full.into()).to_string();
    assert_eq!(
        refused,
        "t/0: the disk of node 3 is full: group 1 has no majority of replicas with free space above the reserve"
    );
}

#[tokio::test]
async fn a_follower_that_is_asked_to_transfer_the_leadership_names_the_leader() {
    let stub = ServingNode::among(3).await;
    let (group, target) = (stub.topic("t", 1, 3)[0], target_of(&stub).await);
    stub.reach(&[2, 3]);
    stub.driver().group(group).step_down(Some(replica(2, 1)));
    stub.set_majority(group, false); // the stub then refuses as a follower does
    let refused = stub.service.nodes().transfer_leader(&target, NodeId(1)).await.unwrap_err();
    assert_eq!(refused.leader.map(|leader| leader.node), Some(NodeId(2)));
}

#[tokio::test]
async fn a_producer_is_sent_to_the_leader_and_its_batch_is_not_handed_to_a_follower() {
    let stub = ServingNode::among(3).await;
    let (group, target) = (stub.topic("t", 1, 3)[0], target_of(&stub).await);
    stub.reach(&[2, 3]);
    stub.driver().group(group).step_down(Some(replica(2, 1)));
    let ServiceError { cause, leader } = stub.service.appends().produce(&target, small(1)).await.err().unwrap();
    let leader = leader.map(|leader| (leader.node, leader.term, leader.address));
    assert_eq!(leader, Some((NodeId(2), Term(2), "127.0.0.2:1".into())));
    assert!(matches!(cause, Cause::NoLeader { .. }), "{cause}");
}
