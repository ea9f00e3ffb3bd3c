//! Remembers who has created producer ids, producer sessions and leases, which outlive their connections.
//!
//! This serves only to name a cause, so it is not replicated. A node knows the requests that it has served since its start.

use super::Clients;
use crate::service::{Cause, ServiceError};
use balsa_budget::{largest_users, ClientName};
use balsa_common::ids::GroupId;
use balsa_common::limits::{KEYS_OVERHEAD_BYTES, PRODUCERS_MAX, PRODUCER_KEPT_MS, SESSIONS_MAX};
use balsa_common::results::Rejection;
use balsa_group::replica::Role;
use balsa_monitoring::problem::{AffectedLog, Problem, ProblemKind};
use balsa_state::catalog::TopicKind;
use balsa_state::MachineView;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

const COUNTERS_MAX: usize = 8;
const KEPT: Duration = Duration::from_millis(PRODUCER_KEPT_MS);
/// A partition's count of sessions includes expired ones, so only a refusal proves that it is full.
const REFUSAL_REPORTED_FOR: Duration = Duration::from_secs(60);
/// The owner of every 16th lease is remembered. That is enough to find those that fill a quota.
const LEASES_PER_SAMPLE: u32 = 16;
const SAMPLES_CHECKED_MAX: usize = 4_096;

#[derive(Default)]
pub(super) struct Owners(Mutex<State>);

#[derive(Default)]
struct State {
    producers: BTreeMap<GroupId, Creators>,
    sessions: BTreeMap<GroupId, Creators>,
    leases: BTreeMap<i64, ClientName>,
    /// The lease after which the search for expired ones continues.
    swept_lease: i64,
}

/// The most frequent creators in one partition, by the algorithm of Misra and Gries (1982).
#[derive(Default)]
struct Creators {
    /// Each count is a lower bound, and has the time of its last increase.
    counters: Vec<(ClientName, usize, Instant)>,
    refused_at: Option<Instant>,
}

impl Creators {
    fn add(&mut self, name: ClientName) {
        let now = Instant::now();
        self.counters.retain(|(_, count, at)| *count > 0 && now < *at + KEPT);
        if let Some((_, count, at)) = self.counters.iter_mut().find(|(known, ..)| *known == name) {
            (*count, *at) = (*count + 1, now);
        } else if self.counters.len() < COUNTERS_MAX {
            self.counters.push((name, 1, now));
        } else {
            self.counters.iter_mut().for_each(|(_, count, _)| *count -= 1);
        }
    }

    fn text(&self) -> Option<String> {
        largest_users(self.counters.iter().map(|(name, count, _)| (name.clone(), *count.max(&1))), |it| it.to_string())
    }

    fn has_refused(&self) -> bool {
        self.refused_at.is_some_and(|at| at.elapsed() < REFUSAL_REPORTED_FOR)
    }
}

impl<'a> Clients<'a> {
    fn owners(self) -> MutexGuard<'a, State> {
        self.state.owners.0.lock()
    }

    /// The caller has sent the first batch of an idempotent producer.
    pub(in crate::service) fn note_producer(self, partition: GroupId, error: Option<&ServiceError>) {
        self.note(self.owners().producers.entry(partition).or_default(), error);
    }

    pub(in crate::service) fn note_session(self, partition: GroupId, error: Option<&ServiceError>) {
        self.note(self.owners().sessions.entry(partition).or_default(), error);
    }

    fn note(self, creators: &mut Creators, error: Option<&ServiceError>) {
        match error.map(|error| &error.cause) {
            Some(Cause::Rejected { rejection: Rejection::LimitReached { .. }, .. }) => {
                creators.refused_at = Some(Instant::now())
            }
            Some(_) => {}
            None => creators.add(self.service.account().name().without_numbers()),
        }
    }

    pub(in crate::service) fn note_lease(self, id: i64) {
        if self.service.any_below(LEASES_PER_SAMPLE) > 0 {
            return;
        }
        let (Some(keys), mut owners) = (self.service.keys().applied_keys(), self.owners()) else { return };
        // Checking several for each new one keeps the expired ones few.
        let next = owners.leases.range(owners.swept_lease..).chain(&owners.leases);
        for known in Vec::from_iter(next.map(|(id, _)| *id).take(8)) {
            owners.swept_lease = known;
            if keys.lease(known).is_none() {
                owners.leases.remove(&known);
            }
        }
        owners.leases.insert(id, self.service.account().name());
    }

    /// Reports leases once they take half of the keys' quota.
    pub(super) fn lease_problem(self) -> Option<Problem> {
        let keys = self.service.keys().applied_keys()?;
        let count = keys.leases().len();
        keys.quota().filter(|quota| (count * KEYS_OVERHEAD_BYTES) as u64 > quota / 2)?;
        let owners = self.owners();
        let stride = owners.leases.len().div_ceil(SAMPLES_CHECKED_MAX).max(1);
        let live = owners.leases.iter().step_by(stride).filter(|(id, _)| keys.lease(**id).is_some());
        let amounts = live.map(|(_, name)| (name.clone(), stride * LEASES_PER_SAMPLE as usize));
        let named = largest_users(amounts, |amount| format!("about {}", amount.min(count)));
        let raft_group = self.router.catalog().internal_group(TopicKind::Keys)?;
        let is_leader = self.router.leader(raft_group).is_here();
        (is_leader || named.is_some()).then(|| self.problem(ProblemKind::TooManyLeases, raft_group, count, named))
    }

    /// Those of these partitions that refuse new producers. Their leader reports them, and each node that knows a cause.
    pub(in crate::service) fn producer_problems(self, partitions: impl Iterator<Item = GroupId>) -> Vec<Problem> {
        let now = self.service.clock().now();
        let full = partitions.filter_map(|group| {
            let is_leader = self.router.driver().look(group, |view| {
                let MachineView::Partition(partition) = &view.machine else { return None };
                (now < partition.producers_full_until?).then_some(view.role == Role::Leader)
            })??;
            let named = self.owners().producers.get(&group).and_then(Creators::text);
            (is_leader || named.is_some())
                .then(|| self.problem(ProblemKind::TooManyProducers, group, PRODUCERS_MAX, named))
        });
        let mut problems = Vec::from_iter(full);
        for (group, creators) in self.owners().sessions.iter().filter(|(_, it)| it.has_refused()) {
            problems.push(self.problem(ProblemKind::TooManyProducers, *group, SESSIONS_MAX, creators.text()));
        }
        problems
    }

    /// The same for the partitions that have just refused one. It also forgets those without new producers.
    pub(super) fn recent_producer_problems(self) -> Vec<Problem> {
        let (mut owners, now) = (self.owners(), Instant::now());
        let is_recent = |it: &Creators| it.has_refused() || it.counters.iter().any(|(.., at)| now < *at + KEPT);
        owners.producers.retain(|_, creators| is_recent(creators));
        owners.sessions.retain(|_, creators| is_recent(creators));
        let refusing =
            Vec::from_iter(owners.producers.iter().filter(|(_, it)| it.has_refused()).map(|(group, _)| *group));
        drop(owners);
        self.producer_problems(refusing.into_iter())
    }

    fn problem(self, kind: ProblemKind, raft_group: GroupId, count: usize, owners: Option<String>) -> Problem {
        Problem {
            log: AffectedLog::of(&self.router.catalog(), raft_group),
            count: Some(count as u64),
            detail: owners.unwrap_or_else(|| "none since its start".into()),
            ..Problem::of_node(kind, self.service.node())
        }
    }
}
