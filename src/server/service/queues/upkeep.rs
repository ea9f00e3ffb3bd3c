//! The background task that expires locks, and starts the writing of dead letters.
//!
//! A leader times a lock from when it first sees it, on its monotonic clock. So a lock never expires before its holder
//! expects, whatever the wall clocks say, and a new leader grants the full duration again. Idle queues are not tracked.

use super::acquire::Turn;
use crate::coordinator::leader_task::{LeaderTask, Next, Tick};
use crate::coordinator::TICK;
use crate::service::Service;
use balsa_common::ids::{GroupId, Term};
use balsa_group::driver::Leadership;
use balsa_state::partition::{Queue, Span};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::Instant;

/// How often all partitions are searched for locks and failed records from earlier leaders.
const SEARCH_TICKS: u64 = 20;
/// The pause before a failed step is repeated.
pub(super) const RETRY: Duration = Duration::from_secs(2);

type Key = (GroupId, Term, Arc<str>);

/// The queues that this node leads and that are in use.
#[derive(Default)]
pub(crate) struct ActiveQueues(Mutex<BTreeMap<Key, ActiveQueue>>);

#[derive(Default)]
struct ActiveQueue {
    /// Requests in progress hold a reference.
    turn: Arc<tokio::sync::Mutex<Turn>>,
    /// By lock number.
    deadlines: BTreeMap<u64, Instant>,
    /// Alive while a task writes dead letters.
    writer: Weak<()>,
    /// Why the last attempt to write them failed.
    stuck: Option<String>,
}

impl ActiveQueues {
    pub(super) fn get(&self, Leadership { group, term }: Leadership, name: &Arc<str>) -> Arc<tokio::sync::Mutex<Turn>> {
        self.all().entry((group, term, name.clone())).or_default().turn.clone()
    }

    pub(super) fn set_stuck(&self, Leadership { group, term }: Leadership, name: &Arc<str>, reason: Option<String>) {
        self.all().entry((group, term, name.clone())).or_default().stuck = reason;
    }

    /// The partitions whose dead letters cannot be written, each with the share group and the reason.
    pub fn stuck(&self) -> Vec<(GroupId, String)> {
        self.all()
            .iter()
            .filter_map(|((group, _, name), it)| {
                Some((*group, format!("share group {name:?}: {}", it.stuck.as_ref()?)))
            })
            .collect()
    }

    fn all(&self) -> MutexGuard<'_, BTreeMap<Key, ActiveQueue>> {
        self.0.lock()
    }
}

impl ActiveQueue {
    fn expired_locks(&mut self, queue: &Queue) -> BTreeSet<u64> {
        let (now, known, mut expired) = (Instant::now(), std::mem::take(&mut self.deadlines), BTreeSet::new());
        for lock in queue.spans().iter().filter_map(Span::lock) {
            let mut deadline =
                known.get(&lock.number).copied().unwrap_or(now + Duration::from_millis(lock.duration_ms.into()));
            if deadline <= now {
                expired.insert(lock.number);
                deadline = now + RETRY;
            }
            self.deadlines.insert(lock.number, deadline);
        }
        expired
    }
}

pub struct QueueUpkeep {
    service: Service,
    ticks: u64,
}

impl QueueUpkeep {
    #[must_use]
    pub fn new(service: Service) -> QueueUpkeep {
        QueueUpkeep { service, ticks: 0 }
    }

    fn search(&self, tick: &Tick) {
        let views =
            tick.catalog.partitions().filter_map(|it| Some((it.group, self.service.router().partition(it.group)?)));
        for (raft_group, view) in views {
            for (name, _) in view.all_queues().filter(|(name, queue)| self.needs_upkeep(name, queue)) {
                if let Some(leadership) = tick.leadership(raft_group) {
                    self.service.queues().state.active_queues.get(leadership, name);
                }
            }
            view.all_queues().for_each(|(name, queue)| self.update_tally(tick, raft_group, name, queue));
        }
    }

    /// Starts the tally of a queue that was stored without one. Partition 0 also follows added partitions.
    fn update_tally(&self, tick: &Tick, raft_group: GroupId, name: &Arc<str>, queue: &Queue) {
        let topic = tick.catalog.partition(raft_group).and_then(|it| tick.catalog.topic_by_id(it.topic));
        let leadership = tick.leadership(raft_group);
        let (Some(topic), Some(leadership)) = (topic, leadership) else { return };
        let known = match queue.tally().map(|tally| tally.topic_partitions) {
            // A mirror moves it past records that were not skipped.
            None if tick.catalog.is_mirrored(topic.id) => return,
            None => topic.groups.len() as u32,
            Some(known) if topic.groups[0] == raft_group && (known as usize) < topic.groups.len() => known,
            Some(_) => return,
        };
        let (service, name, all) = (self.service.clone(), name.clone(), topic.groups.clone());
        // An attempt ends at the first partition that fails, so few overlap.
        tokio::spawn(async move { service.queues().extend_to_topic(leadership, name, known, &all).await });
    }

    /// Starts what is due, in tasks of its own so that one partition cannot delay others. Returns whether more is to come.
    fn attend(&self, leadership: Leadership, name: &Arc<str>, active: &mut ActiveQueue) -> bool {
        let view = self.service.router().partition(leadership.group);
        let Some(queue) = view.as_ref().and_then(|view| view.queue(name)) else { return false };
        let expired = active.expired_locks(queue);
        if !expired.is_empty() {
            tokio::spawn(self.service.queues().expire(leadership, name.clone(), expired));
        }
        if !self.has_failed_to_finish(name, queue) {
            active.stuck = None;
        } else if active.writer.strong_count() == 0 {
            let (service, name, running) = (self.service.clone(), name.clone(), Arc::new(()));
            active.writer = Arc::downgrade(&running);
            tokio::spawn(async move {
                service.queues().archive_failed(leadership, &name).await;
                drop(running);
            });
        }
        self.needs_upkeep(name, queue)
    }

    fn needs_upkeep(&self, name: &str, queue: &Queue) -> bool {
        queue.spans().iter().any(|span| span.lock().is_some()) || self.has_failed_to_finish(name, queue)
    }

    fn has_failed_to_finish(&self, name: &str, queue: &Queue) -> bool {
        queue.spans().iter().any(Span::is_failed) && !self.service.queues().queue_settings(name).keeps_failed
    }
}

impl LeaderTask for QueueUpkeep {
    const FIRST: Next = Next::After(TICK);

    async fn tick(&mut self, tick: &Tick) -> Next {
        self.ticks += 1;
        if self.ticks.is_multiple_of(SEARCH_TICKS) {
            self.search(tick);
        }
        self.service.queues().state.active_queues.all().retain(|(raft_group, term, name), active| {
            let is_in_use = Arc::strong_count(&active.turn) > 1;
            let leadership = tick.leadership(*raft_group).filter(|leadership| leadership.term == *term);
            leadership.is_some_and(|leadership| self.attend(leadership, name, active) || is_in_use)
        });
        Next::After(TICK)
    }
}
