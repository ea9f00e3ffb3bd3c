//! Brings every transaction to its end: aborts one that times out, and writes the markers of one that is decided.
//!
//! A new coordinator writes the markers of all ending transactions again, and gives each open one its full timeout. Frequent
//! elections must not keep one open for ever, so it grants no more than twice the timeout in all, by the log's time
//! without its jumps.

use super::Transactions;
use crate::coordinator::{Shard, TICK};
use balsa_common::ids::ProducerId;
use balsa_common::results::CommandResult;
use balsa_group::driver::Leadership;
use balsa_state::catalog::{Catalog, TopicKind};
use balsa_state::consumers::{Consumers, CoordinatorCommand, Phase, TopicPartition, Transactional};
use balsa_state::partition::{Marker, TransactionCommand};
use balsa_state::MachineView;
use bytes::Bytes;
use futures::channel::oneshot;
use futures::future::{join_all, FutureExt, Shared};
use slog::info;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// After an election, a producer always has this long to find the coordinator, unless its timeout is shorter.
const GRANTED_MIN: Duration = Duration::from_secs(10);
/// The pause before a failed abort is tried again.
const ABORT_RETRY: Duration = Duration::from_secs(1);

/// Completes once a transaction's markers are committed, or this node stops coordinating.
type Written = Shared<oneshot::Receiver<()>>;

/// The coordinator's memory for one term, by producer id and transaction number.
#[derive(Default)]
pub(in crate::service) struct Unfinished {
    /// Counted in ticks, so a stalled node times nobody out.
    time_left: BTreeMap<(ProducerId, u64), Duration>,
    ending: BTreeMap<(ProducerId, u64), Written>,
}

impl Shard for Unfinished {
    const TOPIC: TopicKind = TopicKind::Consumers;
    type State = Consumers;

    fn state_in(machine: &MachineView) -> Option<&Arc<Consumers>> {
        machine.consumers()
    }

    fn loaded(_: Leadership, _: &Consumers) -> Unfinished {
        Unfinished::default()
    }
}

impl Unfinished {
    /// Returns the transactions that have timed out.
    fn tick(&mut self, state: &Consumers) -> Vec<(Arc<str>, Arc<Transactional>)> {
        let (before, mut expired) = (std::mem::take(&mut self.time_left), Vec::new());
        for (id, open) in state.transactions.active().filter(|(_, it)| it.phase == Phase::Open) {
            let (key, full) = ((open.producer, open.number), Duration::from_millis(open.timeout_ms.into()));
            let age = Duration::from_millis(state.age_ms(state.log_time(), open.began));
            let granted = (2 * full).saturating_sub(age).max(GRANTED_MIN).min(full);
            let mut left = before.get(&key).map_or(granted, |left| left.saturating_sub(TICK));
            if left.is_zero() {
                expired.push((id.clone(), open.clone()));
                left = Duration::MAX; // until the abort has an outcome
            }
            self.time_left.insert(key, left);
        }
        expired
    }
}

impl Transactions<'_> {
    /// Called on each tick of the coordinator.
    pub(in crate::service) async fn tick(self) {
        let shard = &self.state.unfinished_transactions;
        let Ok(Some(here)) = shard.load().await else { return };
        for (id, expired) in shard.with(here.leadership, |it| it.tick(&here.state)).unwrap_or_default() {
            let (service, leader) = (self.service.clone(), here.leadership);
            tokio::spawn(async move { service.transactions().time_out(leader, id, expired).await });
        }
        here.state.transactions.active().for_each(|(_, state)| drop(self.finish(here.leadership, state)));
    }

    async fn time_out(self, leader: Leadership, id: Arc<str>, open: Arc<Transactional>) {
        let abort = CoordinatorCommand::Abort { producer: open.producer, number: open.number };
        if self.propose(leader, &abort).await.is_ok_and(|aborted| aborted.value > 0) {
            self.service.metrics().transactions.timed_out.add(1);
            info!(self.service.log(), "a transaction timed out and is aborted";
                "id" => &*id, "timeout_ms" => open.timeout_ms);
        }
        self.state.unfinished_transactions.with(leader, |it| {
            it.time_left.entry((open.producer, open.number)).and_modify(|left| *left = ABORT_RETRY);
        });
    }

    /// Waits for the markers of the id's transaction, if it is ending.
    pub(super) async fn markers_written(self, leader: Leadership, id: &str) {
        let state = self.state.unfinished_transactions.applied();
        if let Some(written) = state.and_then(|state| self.finish(leader, state.transactions.get(id)?)) {
            let _ = written.await;
        }
    }

    /// Starts the task for an ending transaction, unless it is running. It outlives the client's request.
    fn finish(self, leader: Leadership, state: &Arc<Transactional>) -> Option<Written> {
        let marker = state.marker()?;
        let start = || {
            let (written, receiver) = oneshot::channel();
            let (service, state) = (self.service.clone(), state.clone());
            tokio::spawn(async move { service.transactions().complete(leader, state, marker, written).await });
            receiver.shared()
        };
        let key = (marker.producer, marker.number);
        self.state.unfinished_transactions.with(leader, |it| it.ending.entry(key).or_insert_with(start).clone())
    }

    async fn complete(
        self,
        leader: Leadership,
        state: Arc<Transactional>,
        marker: Marker,
        written: oneshot::Sender<()>,
    ) {
        let (command, Marker { producer, number, .. }) = (TransactionCommand::Marker(marker).encoded(), marker);
        let markers = state.partitions.iter().map(|partition| self.write_marker(leader, *partition, &command));
        // Without its marker, a partition's sweep would abort its part of a committed transaction.
        if join_all(markers).await.into_iter().all(|is_written| is_written) {
            let complete = CoordinatorCommand::Complete { producer, number };
            // The client is released once this is queued, so its next transaction can follow in the same write.
            let (completed, _) =
                futures::future::join(self.propose(leader, &complete), async { written.send(()) }).await;
            let counters = &self.service.metrics().transactions;
            let counter = if marker.commit.is_some() { &counters.committed } else { &counters.aborted };
            counter.add(completed.is_ok().into());
        }
        self.state.unfinished_transactions.with(leader, |it| it.ending.remove(&(producer, number)));
    }

    /// Retries until the marker is committed or the topic is deleted. False if the leadership ends first.
    async fn write_marker(self, leader: Leadership, (topic, partition): TopicPartition, command: &Bytes) -> bool {
        let router = self.router;
        let group_in = |catalog: Arc<Catalog>| catalog.topic_by_id(topic)?.groups.get(partition as usize).copied();
        while router.leadership(leader.group) == Some(leader) && !self.service.is_stopping() {
            let is_done = match group_in(router.catalog()) {
                Some(group) => router
                    .propose(group, command.clone())
                    .await
                    .is_ok_and(|it| !matches!(it.result, CommandResult::Rejected(_))),
                // A stale catalog may not have the partition yet.
                None => router.fresh_catalog().await.is_ok_and(|catalog| group_in(catalog).is_none()),
            };
            if is_done {
                return true;
            }
            tokio::time::sleep(TICK).await;
        }
        false
    }
}
