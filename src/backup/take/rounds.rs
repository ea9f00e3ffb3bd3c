//! Makes a backup of a cluster with transactions or queues restorable to the moment at which `:consumers` was copied.
//!
//! A *round* notes where each partition ends, then copies `:consumers`, and then the partitions. A restore may go back as far
//! as those *settled* ends (`node::log_copy::boundary`), so each copy must be complete there. If a trim or a compaction pass has
//! deleted files too early, another round follows. It starts with those partitions, and copies only what is new.

use super::{is_deleted, Source, States, Taking};
use crate::intact::is_complete_at;
use crate::{List, ListedLog};
use balsa_client::LogPiece;
use balsa_common::ids::{GroupId, LogIndex};
use balsa_group::machine::StateMachine;
use balsa_node::log_copy::RecoveryError;
use balsa_server::hop::ConsumersSummary;
use balsa_state::catalog::{Catalog, CatalogPartition, TopicKind};
use balsa_state::consumers::TopicPartition;
use balsa_state::Machine;
use balsa_storage::journal::base::Base;
use futures::{FutureExt, StreamExt};
use std::collections::{BTreeMap, BTreeSet};

/// Partitions whose ends are requested side by side.
const ASKED_AT_ONCE: usize = 32;

/// The last entry of each partition before `:consumers` was copied.
pub(super) type Settled = BTreeMap<GroupId, LogIndex>;

impl Source<'_> {
    /// The summary of `:consumers` at `base`, which has just been fetched. For a large state, a replica reports the current one.
    pub(super) async fn summary(&mut self, base: &Base) -> Result<ConsumersSummary, RecoveryError> {
        let summary = if base.has_state() {
            let view = Machine::restore(&base.state).map_err(|what| self.senseless(what))?.view();
            view.consumers().map(|consumers| ConsumersSummary::of(consumers, None))
        } else {
            ConsumersSummary::decode(self.piece(LogPiece::Consumers { cut: None }).await?)
        };
        summary.ok_or_else(|| self.senseless("its consumer groups cannot be decoded"))
    }
}

impl Taking<'_> {
    pub(super) async fn settle(&self) -> Result<Settled, RecoveryError> {
        let catalog = super::catalog(self.client).await?.0;
        let records = catalog.partitions().filter(|partition| partition.kind() == TopicKind::Records);
        let ends: Vec<_> = records.map(|partition| self.end_of(partition).boxed()).collect();
        let (mut ends, mut settled) = (futures::stream::iter(ends).buffer_unordered(ASKED_AT_ONCE), Settled::new());
        while let Some(end) = ends.next().await {
            settled.extend(end?);
        }
        Ok(settled)
    }

    /// `None` if the topic has been deleted.
    async fn end_of(&self, partition: &CatalogPartition) -> Result<Option<(GroupId, LogIndex)>, RecoveryError> {
        let mut source = self.source_of(partition);
        if self.overtaken.contains(&partition.group) {
            // This request makes the node keep its files. The next one reports any failure.
            let _ = source.base(LogPiece::Oldest).await;
        }
        match source.base(LogPiece::Newest).await {
            Ok(end) => Ok(Some((partition.group, end.index))),
            Err(RecoveryError::Cluster { .. }) if is_deleted(self.client, partition).await => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Adds what a restore needs to the manifest. Returns the partitions that are incomplete at their settled end.
    pub(super) async fn align(
        &self,
        (catalog, states): (&Catalog, &States),
        settled: &Settled,
        list: &mut List,
    ) -> Result<Vec<GroupId>, RecoveryError> {
        let has_transactions = self.consumers.has_transactions || list.has_transactions();
        let consumed = if has_transactions { self.consumed(catalog, states).await? } else { BTreeSet::new() };
        let mut overtaken = Vec::new();
        for log in &mut list.logs {
            let group = GroupId(log.group);
            let Some(partition) = catalog.partition(group).filter(|it| it.kind() == TopicKind::Records) else {
                continue;
            };
            log.transactions.settled = settled.get(&group).map(|end| end.0);
            log.transactions.is_consumed =
                log.transactions.has_queues || consumed.contains(&(partition.topic, partition.number));
            let has_gap = list.gaps.iter().any(|gap| gap.group == group.0);
            if log.transactions.is_involved() && !has_gap && !self.is_complete_when_settled(log).await? {
                overtaken.push(group);
            }
        }
        Ok(overtaken)
    }

    async fn is_complete_when_settled(&self, log: &ListedLog) -> Result<bool, RecoveryError> {
        match log.transactions.settled {
            // The partition was created or recovered a moment later.
            None => Ok(false),
            Some(_) if log.begins.offset == 0 => Ok(true),
            // A copy has all pieces that its end needs.
            Some(end) if end == log.ends.index => Ok(log.begins.offset <= log.log_start()),
            Some(end) => is_complete_at(self.copier, GroupId(log.group), &log.paths(&self.dir), LogIndex(end)).await,
        }
    }

    /// The partitions with committed offsets, in the backup or now: a consumer's first commit may have followed the copy.
    async fn consumed(&self, catalog: &Catalog, states: &States) -> Result<BTreeSet<TopicPartition>, RecoveryError> {
        let Some(group) = catalog.internal_group(TopicKind::Consumers) else { return Ok(BTreeSet::new()) };
        let mut source =
            Source { asked_after: None, client: self.client, group, name: states[&group].0.clone(), at: None };
        let newest = source.base(LogPiece::State).await?;
        Ok(&source.summary(&newest).await?.consumed | &self.consumers.consumed)
    }

    /// Makes the next round continue this one's files. Where those continue the previous backup, it stays the reference, so
    /// that a restore to a time in between finds an unbroken log.
    pub(super) fn build_on(&mut self, mut round: List) {
        for log in &mut round.logs {
            let before = self.previous.as_ref().and_then(|previous| previous.log(GroupId(log.group)));
            let had_gap = self.previous.as_ref().is_some_and(|previous| previous.has_gap(log.group));
            if let Some(before) = before.filter(|before| log.begins.index <= before.ends.index && !had_gap) {
                *log = before.clone();
            }
        }
        self.previous = Some(round);
    }
}
