//! What readers and the coordinator do when this node lags.

use crate::service::transactions::Sender;
use crate::stable_reader::is_committed;
use crate::stub::serving::{small, ServingNode};
use crate::stub::{settle, ME};
use balsa_batch as batch;
use balsa_common::ids::{GroupId, Offset, ProducerId, Term, TimestampMs};
use balsa_group::driver::{DriverRequest, ReadOutcome};
use balsa_group::entry;
use balsa_state::catalog::{CatalogCommand, TopicKind};
use balsa_state::consumers::{ConsumersCommand, CoordinatorCommand, Holder};
use balsa_state::partition::{Abort, Marker, TransactionCommand};
use balsa_state::MachineView;

const PRODUCER: ProducerId = ProducerId(7);

/// Opens a transaction with one record.
fn open(node: &ServingNode, group: GroupId, producer: ProducerId) {
    node.agree(group, &TransactionCommand::Begin { producer, epoch: 0, number: 1 }.encoded());
    node.agree(
        group,
        &TransactionCommand::Produce { batch: batch::in_transaction(&small(1), (producer, 0), 0) }.encoded(),
    );
}

/// The first offsets of the batches that a reader of committed records gets.
async fn committed(node: &ServingNode, group: GroupId) -> Vec<u64> {
    let (outcome, aborts) = node.router.read_stable(group, Offset::ZERO, 1 << 20).await.unwrap();
    let ReadOutcome::Batches(batches) = outcome else { panic!("there are records") };
    batches.iter().filter(|read| is_committed(read, &aborts)).map(|read| read.base_offset.0).collect()
}

#[tokio::test]
async fn a_reader_honours_aborts_that_have_moved_into_pages() {
    let node = ServingNode::among(1).await;
    let group = node.topic("t", 1, 1)[0];
    open(&node, group, PRODUCER);
    let abort = Marker { producer: PRODUCER, epoch: 0, number: 1, commit: None, time: TimestampMs(1) };
    node.agree(group, &TransactionCommand::Marker(abort).encoded());
    let page = TransactionCommand::StoreAborts(vec![Abort { producer: PRODUCER, first: Offset(0), marker: Offset(1) }]);
    node.agree(group, &page.clone().encoded());
    node.append(group, small(1));
    let data = entry::encode(TimestampMs(1), &[page.encoded().into()]);
    node.driver().script = Some(Box::new(move |request| match request {
        DriverRequest::Entries { reply, .. } => reply.send(Ok(Ok(vec![data.clone()]))).ok().and(None),
        other => Some(other),
    }));
    assert_eq!(committed(&node, group).await, [2]);
}

#[tokio::test]
async fn a_reader_stops_at_a_transactional_batch_that_its_view_does_not_show_yet() {
    let node = ServingNode::among(1).await;
    let group = node.topic("t", 1, 1)[0];
    node.append(group, small(1));
    let before = node.driver().group(group).agreed();
    open(&node, group, PRODUCER);
    node.append(group, small(1));
    node.driver().group(group).edit_view(|view| view.machine = before);
    assert_eq!(committed(&node, group).await, [0]);
}

#[tokio::test]
async fn a_coordinator_whose_catalog_lacks_a_partition_still_writes_its_marker() {
    let node = ServingNode::among(1).await;
    let coordinator = node.coordinate();
    let (producer, epoch) = node.service.transactions().init("a", 60_000, None).await.unwrap();
    let group = node.create_topic_elsewhere("t", 1);
    let partitions = vec![(node.catalog().topic("t").unwrap().id, 0)];
    node.agree_elsewhere(GroupId::CATALOG, &CatalogCommand::ReportLeader { group, node: ME, term: Term(1) }.encode());
    node.host(group, TopicKind::Records);
    let holder = Holder { id: "a".into(), producer, epoch, seen: None };
    node.agree(coordinator, &CoordinatorCommand::Add { holder, partitions, group: None }.encode());
    open(&node, group, producer);
    assert!(node.router.catalog().topic("t").is_none());

    node.service.transactions().end(Sender { id: "a", producer, epoch, connection: None }, true).await.unwrap();
    let mut view = node.router.driver().view(coordinator).unwrap();
    let is_complete = |machine: &MachineView| machine.consumers().unwrap().transactions.active().next().is_none();
    view.wait_for(|view| is_complete(&view.machine)).await.unwrap();
    assert_eq!(node.router.partition(group).unwrap().barrier(), None);
}

#[tokio::test]
async fn a_new_coordinator_counts_no_clock_jump_towards_a_timeout() {
    for (is_jump, is_open) in [(true, true), (false, false)] {
        let node = ServingNode::among(1).await;
        let coordinator = node.coordinate();
        let (producer, epoch) = node.service.transactions().init("a", 60_000, None).await.unwrap();
        let holder = Holder { id: "a".into(), producer, epoch, seen: None };
        node.agree(coordinator, &CoordinatorCommand::Add { holder, partitions: Vec::new(), group: None }.encode());
        node.driver().group(coordinator).set_time(TimestampMs(3_600_000));
        let from = TimestampMs(if is_jump { 1 } else { 3_600_000 });
        node.agree(coordinator, &ConsumersCommand::Jump { from }.encode());
        for _ in 0..30_000 / crate::coordinator::TICK.as_millis() {
            node.service.transactions().tick().await;
        }
        settle().await;
        let state = node.driver().group(coordinator).agreed();
        assert_eq!(state.consumers().unwrap().transactions.get("a").unwrap().epoch == epoch, is_open);
    }
}
