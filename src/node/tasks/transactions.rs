//! Sweeps the partitions that this node leads for transactions that the coordinator will never end, and aborts them. A late
//! `Begin`, a restore or a recovery can leave one. The same task moves old aborts out of the partition's state.
//!
//! The coordinator is asked through its log, and the marker names the transaction's number. So neither a stale coordinator
//! nor a delay can abort a live transaction.

use balsa_common::ids::{GroupId, ProducerId};
use balsa_common::results::CommandResult;
use balsa_group::driver::Leadership;
use balsa_server::coordinator::leader_task::{LeaderTask, Next, Tick};
use balsa_server::router::Router;
use balsa_state::catalog::TopicKind;
use balsa_state::consumers::CoordinatorCommand;
use balsa_state::partition::{Abort, Marker, TransactionCommand};
use futures::future::join_all;
use slog::{info, Logger};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const ROUND: Duration = if cfg!(madsim) { Duration::from_millis(500) } else { Duration::from_secs(4) };

pub(super) struct Sweep {
    pub router: Router,
    pub log: Logger,
    /// The transactions that were open in the last round. Most end before the next.
    pub seen: BTreeSet<(ProducerId, u64)>,
}

impl LeaderTask for Sweep {
    const FIRST: Next = Next::After(ROUND);

    async fn tick(&mut self, tick: &Tick) -> Next {
        let (mut open, mut pages) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        for group in tick.catalog.partitions().map(|partition| partition.group) {
            let Some(view) = self.router.partition(group) else { continue };
            let Some(transactions) = &view.transactions else { continue };
            let Some(leader) = tick.leadership(group) else { continue };
            for (&producer, it) in transactions.open.iter() {
                let abort = Marker { producer, epoch: it.epoch, number: it.number, commit: None, time: view.timestamp };
                open.entry((producer, it.number)).or_default().push((leader, abort));
            }
            pages.push((leader, transactions.pages_due()));
        }
        let before = std::mem::replace(&mut self.seen, open.keys().copied().collect());
        open.retain(|transaction, _| before.contains(transaction));
        join_all(pages.into_iter().map(|(leader, pages)| self.store(leader, pages))).await;
        if !open.is_empty() {
            if let Ok(catalog) = self.router.fresh_catalog().await {
                let coordinator = catalog.internal_group(TopicKind::Consumers);
                join_all(open.into_iter().map(|(name, aborts)| self.abort_if_orphaned(coordinator, name, aborts)))
                    .await;
            }
        }
        Next::After(ROUND)
    }
}

impl Sweep {
    async fn store(&self, leader: Leadership, pages: Vec<Vec<Abort>>) {
        for page in pages {
            if self.router.propose_as(leader, TransactionCommand::StoreAborts(page).encoded()).await.is_err() {
                return;
            }
        }
    }

    async fn abort_if_orphaned(
        &self,
        coordinator: Option<GroupId>,
        (producer, number): (ProducerId, u64),
        aborts: Vec<(Leadership, Marker)>,
    ) {
        if let Some(coordinator) = coordinator {
            let answer =
                self.router.propose(coordinator, CoordinatorCommand::Query { producer, number }.encode()).await;
            if !answer.is_ok_and(|answer| matches!(answer.result, CommandResult::Stepped { value: 0, .. })) {
                return;
            }
        }
        for (leader, abort) in aborts {
            let marked = self.router.propose_as(leader, TransactionCommand::Marker(abort).encoded()).await;
            if marked.is_ok_and(|marked| matches!(marked.result, CommandResult::Appended { .. })) {
                info!(self.log, "aborted a transaction that the coordinator does not know"; "group" => %leader.group, "producer" => %producer);
            }
        }
    }
}
