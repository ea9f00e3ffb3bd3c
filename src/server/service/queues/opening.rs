//! Creates a group's queue when a worker first polls a partition, and decides where it starts.

use super::acquire::Outcome;
use super::status::QueueReports;
use super::{AcquireRequest, Acquired, QueueStart, QueueStatus, WorkQueues};
use crate::service::{ServiceError, Target, CONFIRMATIONS_AT_ONCE};
use balsa_common::ids::{GroupId, Offset, ProducerId};
use balsa_group::driver::Leadership;
use balsa_state::partition::{PartitionCommand, QueueChange, QueueCommand, LEVEL_OF_REQUEUES};
use futures::future::join_all;
use std::sync::Arc;
use tokio::sync::OnceCell;

/// The steps that all queues of one request share.
#[derive(Default)]
struct Shared {
    registered: OnceCell<()>,
    reports: OnceCell<(QueueReports, Vec<QueueStatus>)>,
}

/// An opening change, for a queue with or without safe defaults.
pub(super) fn with_defaults(opening: QueueChange, are_safe: bool) -> QueueChange {
    match are_safe {
        true => QueueChange::Create(Box::new(opening)),
        false => opening,
    }
}

impl WorkQueues<'_> {
    /// Creates the missing queues. All are created at once, because `latest` would skip records in one created later.
    pub(super) async fn open_queues(self, request: &AcquireRequest) -> Vec<Outcome> {
        let (mut outcomes, mut missing) = (Vec::new(), Vec::new());
        for (index, target) in request.targets.iter().enumerate() {
            let led = self.led_partition(request, target);
            if led.as_ref().is_ok_and(|(_, view)| view.queue(&request.group).is_none()) {
                missing.push(index);
            }
            outcomes.push(led.map(|_| Acquired::default()));
        }
        if missing.is_empty() {
            return outcomes;
        }
        let (budget, count) = (&self.service.budgets().new_queues, missing.len().min(CONFIRMATIONS_AT_ONCE));
        let turn = budget.take(self.service.account(), count).await;
        missing.retain(|index| {
            let led = self.led_partition(request, &request.targets[*index]);
            !led.is_ok_and(|(_, view)| view.queue(&request.group).is_some())
        });
        if let Err(exhausted) = turn {
            missing.into_iter().for_each(|index| outcomes[index] = Err(exhausted.into()));
            return outcomes;
        }
        let shared = Shared::default();
        for indexes in missing.chunks(CONFIRMATIONS_AT_ONCE) {
            let opening =
                Vec::from_iter(indexes.iter().map(|index| self.open_queue(request, &request.targets[*index], &shared)));
            for (index, opened) in indexes.iter().zip(join_all(opening).await) {
                outcomes[*index] = opened.map(|()| Acquired::default());
            }
        }
        outcomes
    }

    /// The change that creates a queue unless it exists.
    pub(super) fn opening(self, target: &Target, start: Offset) -> QueueChange {
        QueueChange::Tally { topic_partitions: target.topic_partitions(), opens_at: Some(start) }
    }

    async fn open_queue(self, request: &AcquireRequest, target: &Target, shared: &Shared) -> Result<(), ServiceError> {
        let (leadership, tail) =
            (self.led_partition(request, target)?.0, self.service.reads().tail(target, false).await?.tail);
        let group = &request.group;
        shared.registered.get_or_try_init(|| self.service.consumer_groups().register_share_group(group)).await?;
        // The setting may have been changed through another node a moment ago.
        self.service.newest_catalog().await?;
        let has_safe_defaults = self.are_defaults_safe(&Box::pin(self.known_queues(group, shared)).await.1);
        let default = if request.is_native || has_safe_defaults { QueueStart::Earliest } else { QueueStart::Latest };
        let change = match self.queue_settings(group).start.unwrap_or(default) {
            // An intact partition has nothing to count, so it does not matter whether it was added.
            QueueStart::Earliest if self.is_intact(target) => self.opening(target, Offset::ZERO),
            _ if Box::pin(self.was_added(group, target, shared)).await? => {
                QueueChange::TallyAdded { topic_partitions: target.topic_partitions() }
            }
            QueueStart::Earliest => self.opening(target, Offset::ZERO),
            QueueStart::Latest => self.opening(target, tail),
            QueueStart::Ago { ms } => {
                self.opening(target, Box::pin(self.first_since(leadership, target, ms)).await?.unwrap_or(tail))
            }
        };
        let change = with_defaults(change, has_safe_defaults);
        self.submit_queue_change(leadership, group, target, change).await?.await.map(drop)
    }

    /// Whether a group has [safe defaults](balsa_state::partition::Queue::has_safe_defaults), or would get them. It does
    /// not authorize.
    pub async fn has_safe_defaults(self, group: &str) -> bool {
        let has_no_queues =
            self.service.consumer_groups().applied_consumers().is_some_and(|it| it.is_consumer_group(group));
        has_no_queues || self.are_defaults_safe(&Box::pin(self.known_queues(group, &Shared::default())).await.1)
    }

    /// A group's new queues follow those that it has.
    fn are_defaults_safe(self, queues: &[QueueStatus]) -> bool {
        self.router.catalog().supports(LEVEL_OF_REQUEUES) && queues.iter().all(|it| it.progress.has_safe_defaults)
    }

    async fn known_queues<'a>(self, group: &str, shared: &'a Shared) -> &'a (QueueReports, Vec<QueueStatus>) {
        let collect = || async {
            let mut reports = QueueReports::default();
            self.collect_queue_reports(Some(group), &mut reports).await;
            let queues = reports.statuses(&self.router.catalog()).remove(group).unwrap_or_default();
            (reports, queues)
        };
        shared.reports.get_or_init(collect).await
    }

    fn is_intact(self, target: &Target) -> bool {
        self.router.partition(target.group()).is_some_and(|it| it.start == Offset::ZERO && it.compaction.is_none())
    }

    /// Gives a group its queues in the partitions from `known` on, so that their jobs show as lag while no worker runs. Then
    /// it records their number in the queue that this node leads.
    pub(super) async fn extend_to_topic(self, leadership: Leadership, group: Arc<str>, known: u32, all: &[GroupId]) {
        let topic_partitions = all.len() as u32;
        let command = |change| QueueCommand { group: group.clone(), change }.encode();
        for raft_group in all.iter().skip(known as usize) {
            let view = self.router.partition(leadership.group);
            let Some(first) = view.as_ref().and_then(|view| view.queue(&group)) else { return };
            let open = command(with_defaults(QueueChange::TallyAdded { topic_partitions }, first.has_safe_defaults()));
            if self.router.propose(*raft_group, open).await.is_err() {
                return;
            }
        }
        let _ =
            self.router.propose_as(leadership, command(QueueChange::Tally { topic_partitions, opens_at: None })).await;
    }

    /// Whether the partition was added after the group began to work on its topic. As in Kafka, the group then gets all
    /// of its records.
    async fn was_added(self, group: &str, target: &Target, shared: &Shared) -> Result<bool, ServiceError> {
        let (number, catalog) = (target.partition.number, self.router.catalog());
        if number == 0 {
            return Ok(false);
        }
        let (reports, queues) = self.known_queues(group, shared).await;
        let mut siblings = queues.iter().filter(|queue| queue.topic_id == target.topic.id);
        if siblings.any(|queue| (1..=number).contains(&queue.progress.topic_partitions)) {
            return Ok(true);
        }
        // Only the first partition is certain to be older, so without it this one may have been added.
        match catalog.partition(target.topic.groups[0]).filter(|first| reports.is_unreachable(first)) {
            Some(first) => Err(self.service.no_leader(format!("{}/0", first.topic_name), first.group).into()),
            None => Ok(false),
        }
    }

    /// The first record of the last `ms`. It uses the log's time, which a single wrong clock cannot set.
    async fn first_since(
        self,
        leadership: Leadership,
        target: &Target,
        ms: u64,
    ) -> Result<Option<Offset>, ServiceError> {
        let question = PartitionCommand::QuerySession { producer: ProducerId(u64::MAX) }.encode();
        let answer = self.router.propose_as(leadership, question).await;
        let answer = answer.map_err(|error| self.service.route_failed(target.to_string(), target.group(), error))?;
        // This also waits until the view has the clock jump that the entry may have brought.
        self.service.reads().tail(target, false).await?;
        let jumps = self.router.partition(target.group()).map(|view| view.jumps).unwrap_or_default();
        let first = self.service.reads().first_of_time(target, jumps.ago(answer.timestamp, ms)).await?;
        Ok(first.map(|(offset, _)| offset))
    }
}
