//! Finds the transactions that hold back readers, in the partitions that this node leads.
//!
//! The partitions are the source, because the coordinator may be unavailable or may have lost the transaction.

use crate::service::monitoring::Monitoring;
use balsa_access::{Kind, Operation};
use balsa_common::ids::ProducerId;
use balsa_group::replica::Role;
use balsa_monitoring::problem::{Problem, ProblemKind};
use balsa_state::catalog::Catalog;
use balsa_state::partition::PartitionView;
use balsa_state::MachineView;
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// From this age, a person may wonder why a reader shows nothing.
const NOTE_AGE_MS: u64 = 5_000;
/// Flink keeps a transaction open from one checkpoint to the next, so several minutes are normal.
const WARNING_AGE_MS: u64 = 15 * 60 * 1_000;

/// An open transaction that has records in a partition.
pub(in crate::service) struct Blocker {
    producer: ProducerId,
    number: u64,
    /// Since it added the partition, by this node's clock.
    pub age_ms: u64,
}

impl Monitoring<'_> {
    pub(in crate::service) fn oldest_blocker(self, partition: &PartitionView) -> Option<Blocker> {
        let with_records = partition.transactions.as_ref()?.open.iter().filter(|(_, open)| open.first.is_some());
        let (&producer, open) = with_records.min_by_key(|(_, open)| open.began)?;
        Some(Blocker {
            producer,
            number: open.number,
            age_ms: partition.jumps.age_ms(self.service.clock().now(), open.began),
        })
    }

    /// Oldest first, each with the partition that it has held back longest.
    pub(super) fn transaction_problems(self, catalog: &Catalog) -> Vec<Problem> {
        let held = catalog.partitions().filter_map(|partition| {
            self.router.driver().look(partition.group, |view| match (view.role, &view.machine) {
                (Role::Leader, MachineView::Partition(it)) => Some((self.oldest_blocker(it)?, partition, it.stable())),
                _ => None,
            })?
        });
        let mut held: Vec<_> = held.filter(|(blocker, ..)| blocker.age_ms >= NOTE_AGE_MS).collect();
        held.sort_by_key(|(blocker, ..)| Reverse(blocker.age_ms));
        let mut named = BTreeSet::new();
        held.retain(|(blocker, ..)| named.insert(blocker.producer));
        let problems = held.into_iter().map(|(blocker, partition, stable)| {
            let is_stuck = blocker.age_ms >= WARNING_AGE_MS;
            let kind = if is_stuck { ProblemKind::TransactionStuck } else { ProblemKind::TransactionOpen };
            let (start, age_ms, detail) = (Some(stable), Some(blocker.age_ms), self.owner_of(&blocker));
            Problem { start, age_ms, detail, ..Problem::of_partition(kind, partition) }
        });
        problems.collect()
    }

    /// The transactional id, if this node has a replica of `:consumers` and the caller may describe the id.
    fn owner_of(self, blocker: &Blocker) -> String {
        let consumers = self.service.consumer_groups().applied_consumers();
        match consumers.as_ref().and_then(|it| it.transactions.find(blocker.producer, blocker.number)) {
            Some((id, _)) if self.service.access().may(Operation::Describe, Kind::TransactionalId, id) => {
                format!("{id:?}")
            }
            _ => format!("producer {}", blocker.producer.0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::Service;
    use crate::stub::serving::{small, ServingNode};
    use balsa_batch as batch;
    use balsa_common::ids::Offset;
    use balsa_state::consumers::{CoordinatorCommand, Holder};
    use balsa_state::partition::TransactionCommand;

    /// The id `job` has a transaction open in both partitions of `t`.
    async fn with_transaction(has_records: bool) -> ServingNode {
        let node = ServingNode::among(1).await;
        let (groups, coordinator, producer) = (node.topic("t", 2, 1), node.coordinate(), ProducerId(7));
        let init = CoordinatorCommand::Init { id: "job".into(), timeout_ms: 1, current: None, unused: producer };
        let holder = Holder { id: "job".into(), producer, epoch: 0, seen: None };
        node.agree(coordinator, &init.encode());
        node.agree(coordinator, &CoordinatorCommand::Add { holder, partitions: Vec::new(), group: None }.encode());
        for group in groups {
            node.append_at(group, node.clock.now().0, small(3));
            node.agree(group, &TransactionCommand::Begin { producer, epoch: 0, number: 1 }.encoded());
            if has_records {
                let batch = batch::in_transaction(&small(1), (producer, 0), 0);
                node.agree(group, &TransactionCommand::Produce { batch }.encoded());
            }
        }
        node
    }

    fn kinds_after(node: &ServingNode, minutes: i64) -> Vec<ProblemKind> {
        node.clock.set_skew_ms(minutes * 60_000);
        node.service.monitoring().transaction_problems(&node.catalog()).iter().map(|problem| problem.kind).collect()
    }

    #[tokio::test]
    async fn a_transaction_with_records_is_one_note_and_after_15_minutes_one_warning() {
        let node = with_transaction(true).await;
        assert!(kinds_after(&node, -1).is_empty());
        assert_eq!(kinds_after(&node, 14), [ProblemKind::TransactionOpen]);
        assert_eq!(kinds_after(&node, 15), [ProblemKind::TransactionStuck]);
        assert!(kinds_after(&with_transaction(false).await, 15).is_empty(), "without records it stops no reader");
    }

    #[tokio::test]
    async fn only_a_caller_who_may_describe_the_id_sees_it() {
        let node = with_transaction(true).await;
        node.clock.set_skew_ms(60_000);
        let seen_by = |service: &Service| service.monitoring().transaction_problems(&node.catalog()).remove(0);
        assert_eq!(seen_by(&node.service).detail, "\"job\"");
        node.allow_ann(&[]);
        let hers = seen_by(&node.user("ann").await);
        assert_eq!(hers.detail, "producer 7");
        assert_eq!(hers.start, Some(Offset(3)));
    }
}
