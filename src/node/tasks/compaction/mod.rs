//! Compacts the partitions that this node leads. `state::partition::compaction` describes passes and pieces.
//!
//! - `plan`: whether a pass is due, and how far it reaches.
//! - `source`: reads the records, and chooses the survivors.
//! - `space`: whether they fit on the disks.
//! - `pass`: proposes them.
//! - `keys`: which records are superseded, in bounded memory.
//! - `pace`: leaves the disk to clients.
//!
//! This file schedules the passes, and reports those that are stuck.

mod keys;
mod pace;
mod pass;
mod plan;
mod source;
mod space;
mod stop;

use balsa_common::background;
use balsa_common::clock::Clock;
use balsa_common::ids::{GroupId, LogIndex, Term, TopicId};
use balsa_common::metrics::Metrics;
use balsa_group::driver::Leadership;
use balsa_monitoring::problem::{Problem, ProblemKind};
use balsa_server::coordinator::leader_task::{LeaderTask, Next, Tick};
use balsa_server::router::Router;
use balsa_server::service::Service;
use balsa_state::catalog::Cleanup;
use futures::future::{FutureExt, RemoteHandle};
use pace::Pace;
use plan::Planner;
use slog::{warn, Logger};
use space::{Disks, Outlook};
use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::Arc;
use std::time::Duration;
use stop::Stop;
use tokio::time::Instant;

const ROUND: Duration = if cfg!(madsim) { Duration::from_millis(200) } else { Duration::from_secs(1) };
/// The pause between rounds while partitions wait for their turn.
const BUSY_ROUND: Duration = Duration::from_millis(50);
/// A partition without a request is examined once in this many rounds.
const CHECK_ROUNDS: u32 = 5;
/// A stuck pass is retried, and a replica move delays a pass, for this many rounds.
const DELAY_ROUNDS: u32 = if cfg!(madsim) { 10 } else { 60 };
const PASSES_AT_ONCE: usize = 2;

/// What all passes of a node share.
struct Shared {
    router: Router,
    service: Service,
    metrics: Arc<Metrics>,
    pace: Pace,
    /// The disk space that running passes will need.
    reserved_bytes: AtomicU64,
    log: Logger,
}

pub(super) struct Cleaner {
    shared: Arc<Shared>,
    clock: Clock,
    partitions: BTreeMap<(GroupId, Term), Schedule>,
}

#[derive(Default)]
struct Schedule {
    /// Dropping it cancels the pass.
    running: Option<RemoteHandle<Result<(), Stop>>>,
    /// `None`: as soon as possible.
    next_check: Option<Instant>,
    /// The last request, and the settings, at the last check.
    seen: (LogIndex, Cleanup),
    moving_since: Option<Instant>,
    stuck: Option<String>,
    /// See [`Outlook::warning`].
    short_of_space: Option<String>,
}

impl Cleaner {
    pub fn new(router: Router, service: Service, clock: Clock, log: Logger) -> Cleaner {
        let (metrics, pace, reserved_bytes) = (service.counters(), Pace::default(), AtomicU64::new(0));
        let shared = Arc::new(Shared { router, service, metrics, pace, reserved_bytes, log });
        Cleaner { shared, clock, partitions: BTreeMap::new() }
    }

    /// Updates the schedules, and returns the partitions to examine, the most urgent first.
    fn due(&mut self, tick: &Tick) -> Vec<(Leadership, TopicId)> {
        let (mut before, mut due) = (std::mem::take(&mut self.partitions), BTreeMap::new());
        for (topic, cleanup) in tick.catalog.compacted_topics() {
            let groups = tick.catalog.topic_by_id(topic).into_iter().flat_map(|topic| topic.groups.iter());
            for leader @ Leadership { group, term } in groups.filter_map(|group| tick.leadership(*group)) {
                let mut schedule = before.remove(&(group, term)).unwrap_or_default();
                let state = self.shared.router.partition(group).and_then(|view| view.compaction).unwrap_or_default();
                let is_requested = state.requested > state.served;
                schedule.collect(group, is_requested, &self.shared.log);
                let is_moving = tick.catalog.partition(group).is_some_and(|it| it.plan.wanted.is_some());
                if schedule.is_due((state.requested, cleanup), is_moving && !is_requested) {
                    due.insert((schedule.next_check, group), (leader, topic));
                }
                self.partitions.insert((group, term), schedule);
            }
        }
        due.into_values().collect()
    }
}

impl Schedule {
    /// Takes the result of a pass that has ended.
    fn collect(&mut self, group: GroupId, is_requested: bool, log: &Logger) {
        let Some(ended) = self.running.as_mut().and_then(FutureExt::now_or_never) else { return };
        let rounds = match ended {
            Ok(()) => {
                self.stuck = None;
                // The pass may have begun before the request.
                if is_requested {
                    0
                } else {
                    CHECK_ROUNDS
                }
            }
            Err(Stop::Interrupted) => 1,
            Err(Stop::NoSpace(reason) | Stop::Stuck(reason)) => {
                warn!(log, "compaction is stuck"; "group" => %group, "reason" => &reason,
                    "advice" => "the node retries every minute; \
                                 see `balsa manual troubleshooting/compaction-is-stuck`");
                self.stuck = Some(reason);
                DELAY_ROUNDS
            }
        };
        (self.running, self.next_check) = (None, Some(Instant::now() + ROUND * rounds));
    }

    /// A pass waits for a move, because it would delete the entries that the new replica is copying.
    fn is_due(&mut self, seen: (LogIndex, Cleanup), waits_for_move: bool) -> bool {
        if self.running.is_some() {
            return false;
        }
        if std::mem::replace(&mut self.seen, seen) != seen {
            (self.next_check, self.stuck) = (None, None);
        }
        let now = Instant::now();
        self.moving_since = waits_for_move.then(|| self.moving_since.unwrap_or(now));
        self.next_check.max(self.moving_since.map(|since| since + ROUND * DELAY_ROUNDS)) <= Some(now)
    }
}

impl LeaderTask for Cleaner {
    const FIRST: Next = Next::After(ROUND);

    async fn tick(&mut self, tick: &Tick) -> Next {
        let (mut due, shared, mut disks) = (self.due(tick).into_iter(), self.shared.clone(), None);
        let mut running = self.partitions.values().filter(|schedule| schedule.running.is_some()).count();
        while running < PASSES_AT_ONCE {
            let Some((leader, topic)) = due.next() else { break };
            let schedule = self.partitions.entry((leader.group, leader.term)).or_default();
            let plan = async {
                let disks = match &mut disks {
                    Some(known) => known,
                    unknown => unknown.insert(Disks::now(&shared.router).await?),
                };
                let outlook = Outlook::of(&shared.router, leader.group, disks).await?;
                schedule.short_of_space.clone_from(&outlook.warning);
                // The local clock only decides when to look. The pass plans again with the log's time.
                Planner::new(&shared.router, &tick.catalog, (topic, leader.group), self.clock.now())?
                    .plan(&outlook)
                    .await
            };
            if let Ok(None) = plan.await {
                (schedule.next_check, schedule.stuck) = (Some(Instant::now() + ROUND * CHECK_ROUNDS), None);
                continue;
            }
            let (work, handle) = pass::run(self.shared.clone(), leader, topic).remote_handle();
            background::spawn(work);
            schedule.running = Some(handle);
            running += 1;
        }
        let stuck = self.partitions.iter().filter_map(|((group, _), it)| Some((*group, it.stuck.clone()?)));
        let unstuck = self.partitions.iter().filter(|(_, it)| it.stuck.is_none());
        let short = unstuck.filter_map(|((group, _), it)| Some((*group, it.short_of_space.clone()?)));
        let with_detail = |problem, detail| Problem { detail, ..problem };
        shared.service.monitoring().raise(ProblemKind::CompactionStuck, stuck, with_detail);
        shared.service.monitoring().raise(ProblemKind::CompactionShortOfSpace, short, with_detail);
        Next::After(if due.len() > 0 { BUSY_ROUND } else { ROUND })
    }
}
