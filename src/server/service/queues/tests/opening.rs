//! Where a new queue starts.

use super::*;
use crate::stub::serving::timed;
use balsa_state::catalog::CatalogCommand;
use balsa_state::partition::TransactionCommand;

const HOUR: u64 = 3_600_000;

/// The offsets that a Kafka worker gets.
async fn poll(stub: &ServingNode, group: &str, partition: u32) -> Result<Vec<u64>, ServiceError> {
    let targets = vec![stub.service.target_for(Operation::Read, "t", partition).await.unwrap()];
    let (group, holder, wait) = (group.into(), Holder(2), Duration::ZERO);
    let request = AcquireRequest { group, holder, targets, records_max: 9, bytes_max: 9_999, wait, is_native: false };
    let acquired = stub.service.queues().acquire(&request, std::future::pending()).await.remove(0)?;
    Ok(acquired.deliveries.iter().flat_map(|it| each(&it.offsets)).collect())
}

#[tokio::test]
async fn a_group_skips_the_old_records_only_of_the_partitions_that_it_began_with() {
    let stub = ServingNode::among(1).await;
    stub.coordinate();
    stub.topic("t", 2, 1).into_iter().for_each(|raft_group| stub.append(raft_group, small(2)));
    let latest = [("share.auto.offset.reset".to_owned(), Some("latest".to_owned()))];
    for group in ["early", "late"] {
        stub.service.consumer_groups().configure_group(group, &latest, false).await.unwrap();
    }
    assert!(poll(&stub, "early", 0).await.unwrap().is_empty());
    stub.change(CatalogCommand::AlterTopic { name: "t".into(), partitions: Some(3), batch_bytes_max: None });
    let added = stub.catalog().topic("t").unwrap().groups[2];
    stub.host(added, balsa_state::catalog::TopicKind::Records);
    stub.append(added, small(2));
    for (group, partition, delivered) in [("early", 1, 0), ("early", 2, 2), ("late", 0, 0), ("late", 2, 0)] {
        assert_eq!(poll(&stub, group, partition).await.unwrap().len(), delivered, "{group} in {partition}");
    }
}

#[tokio::test]
async fn a_new_group_gets_all_committed_records_and_an_old_one_keeps_kafkas_defaults() {
    let stub = ServingNode::among(1).await;
    stub.coordinate();
    let producer = ProducerId(7);
    let begin_transaction = |raft_group| {
        stub.agree(raft_group, &TransactionCommand::Begin { producer, epoch: 0, number: 1 }.encoded());
        let batch = batch::in_transaction(&small(1), (producer, 0), 0);
        stub.agree(raft_group, &TransactionCommand::Produce { batch }.encoded());
        stub.append(raft_group, small(1));
    };
    let raft_groups = stub.topic("t", 2, 1);
    stub.agree(raft_groups[0], &QueueCommand { group: "old".into(), change: OPEN }.encode());
    for raft_group in raft_groups {
        stub.append(raft_group, small(2));
        begin_transaction(raft_group);
    }
    assert_eq!(poll(&stub, "new", 0).await.unwrap(), [0, 1]);
    assert_eq!(poll(&stub, "old", 0).await.unwrap(), [0, 1, 2, 3]);
    assert!(poll(&stub, "old", 1).await.unwrap().is_empty(), "its new queue starts at the end");
    for (group, are_safe) in [("new", true), ("unused", true), ("old", false)] {
        assert_eq!(stub.service.queues().has_safe_defaults(group).await, are_safe, "{group}");
    }
}

#[tokio::test]
async fn a_duration_counts_back_from_the_time_of_the_log() {
    let stub = ServingNode::among(1).await;
    stub.coordinate();
    let (raft_group, now) = (stub.topic("t", 1, 1)[0], stub.clock.now().0);
    [now - 3 * HOUR, now - HOUR].into_iter().for_each(|time| stub.append_at(raft_group, time, timed(&[time])));
    stub.driver().group(raft_group).set_time(TimestampMs(now));
    let start = [("share.auto.offset.reset".to_owned(), Some("by_duration:PT2H".to_owned()))];
    stub.service.consumer_groups().configure_group("g", &start, false).await.unwrap();
    stub.clock.set_skew_ms(24 * HOUR as i64);
    assert_eq!(poll(&stub, "g", 0).await.unwrap(), [1]);
}

#[tokio::test]
async fn a_group_gets_its_queue_in_an_added_partition_without_a_worker() {
    let leader = Leader::with(&[], &[QueueChange::Tally { topic_partitions: 1, opens_at: None }]).await;
    let stub = &leader.stub;
    stub.change(CatalogCommand::AlterTopic { name: "t".into(), partitions: Some(2), batch_bytes_max: None });
    let added = stub.catalog().topic("t").unwrap().groups[1];
    stub.host(added, balsa_state::catalog::TopicKind::Records);
    stub.append(added, small(3));
    stub.trim(added, 2);
    leader.run_upkeep().await;
    let tally_in = |raft_group| {
        let view = stub.driver().group(raft_group).agreed().partition().unwrap();
        view.queue("g").unwrap().tally().unwrap().clone()
    };
    assert_eq!((tally_in(added).unaccepted.trimmed, tally_in(leader.target.group()).topic_partitions), (2, 2));
}
