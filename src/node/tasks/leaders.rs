//! Transfers leadership to the best node: the healthiest by [`Rank`], and among equals the preferred leader. Because one
//! order decides both, no two rules pass a Raft group back and forth.
//!
//! Leaders leave an unhealthy or demoted node together, the cluster metadata and the internal topics first.
//!
//! After a failure the newly elected leaders stay in place, and a node that returns leads nothing. So each leader
//! checks whether its groups prefer another node (`state::catalog::balance` spreads the preferred leaders). It
//! transfers a few groups at a time, once that node has been well for a while and has caught up. If leadership comes back,
//! the preferred node probably has a problem, such as a slow disk, and the next attempt is delayed for a long time.

use balsa_common::ids::{GroupId, NodeId};
use balsa_common::random::Random;
use balsa_group::driver::Leadership;
use balsa_peers::health::{HealthTable, Rank};
use balsa_server::coordinator::leader_task::{LeaderTask, Next, Tick};
use balsa_server::router::Router;
use futures::future::join_all;
use slog::{debug, Logger};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// Between two rounds of transfers. Each transferred group takes no appends for a quarter of a second.
const PAUSE: Duration = Duration::from_secs(5);
/// A round transfers one in so many of the groups that this node leads, and at least one.
const GROUPS_PER_TRANSFER: usize = 10;
/// Between two looks while there is none.
const LOOK_WHEN_QUIET: Duration = Duration::from_secs(2);
/// Between two checks of this node's rank.
const RANK_INTERVAL: Duration = Duration::from_millis(500);
/// The links of one node break and heal one after another, so ranks differ for a moment.
const RANK_SETTLED: Duration = Duration::from_secs(2);
/// The most Raft groups that leave this node after one such check.
const EVACUATIONS_MAX: usize = 500;
/// How long a node must have been there.
const SETTLED: Duration = Duration::from_secs(10);
/// How long a group stays where it was handed over before.
const STAYS: Duration = Duration::from_secs(300);
/// A transfer stops appends for several syncs. With slower ones, balance is not worth that.
const SYNC_MS_MAX: u32 = 400;
/// How many entries the next leader may lack: it is sent them first.
const LAG_ENTRIES_MAX: u64 = 64;

pub(super) struct Leaders {
    router: Router,
    log: Logger,
    /// Since when nodes have been reachable, and ranked no worse than this one.
    there: BTreeMap<NodeId, Instant>,
    /// When groups were handed over, and to whom.
    given: BTreeMap<GroupId, (Instant, NodeId)>,
    /// When groups were offered to a healthier node. A transfer that fails blocks appends, so it is not repeated at once.
    evacuated: BTreeMap<GroupId, Instant>,
    /// Since when nodes have ranked better than this one: for other Raft groups, and for archived partitions.
    better_since: [BTreeMap<NodeId, Instant>; 2],
    next_look: Instant,
}

impl LeaderTask for Leaders {
    const FIRST: Next = Next::Now;

    async fn tick(&mut self, tick: &Tick) -> Next {
        let (now, health, up) = (Instant::now(), self.router.peers().health(), self.router.up());
        for is_archived in [false, true] {
            self.evacuate(tick, now, &health, &up, is_archived).await;
        }
        if now >= self.next_look {
            self.next_look = now + self.look(tick, now, &health, up).await;
        }
        Next::After(RANK_INTERVAL)
    }
}

impl Leaders {
    pub fn new(router: Router, log: Logger) -> Leaders {
        let (there, given, evacuated, better_since) = Default::default();
        Leaders { router, log, there, given, evacuated, better_since, next_look: Instant::now() }
    }

    /// Hands each Raft group to a voter with a better rank than this node's, if it has one that keeps up.
    async fn evacuate(
        &mut self,
        tick: &Tick,
        now: Instant,
        health: &HealthTable,
        up: &BTreeSet<NodeId>,
        is_archived: bool,
    ) {
        self.evacuated.retain(|_, at| now - *at < PAUSE);
        let (own, better_since) =
            (health.rank_for(self.router.node(), is_archived), &mut self.better_since[usize::from(is_archived)]);
        let mut better = BTreeMap::from_iter(
            up.iter().map(|node| (*node, health.rank_for(*node, is_archived))).filter(|(_, rank)| *rank < own),
        );
        better_since.retain(|node, _| better.contains_key(node));
        better.retain(|node, _| now - *better_since.entry(*node).or_insert(now) >= RANK_SETTLED);
        if better.is_empty() {
            return;
        }
        let coordination = if is_archived { Vec::new() } else { self.router.peers().coordination_groups().clone() };
        let movable =
            tick.catalog.partitions().filter(|it| it.members.voters.iter().any(|it| better.contains_key(&it.node())));
        let movable = movable.filter(|it| tick.catalog.is_archived(it.topic) == is_archived);
        let others = movable.map(|partition| partition.group).filter(|group| !coordination.contains(group));
        let groups = coordination.iter().copied().chain(others).filter(|group| !self.evacuated.contains_key(group));
        let led = Vec::from_iter(groups.filter_map(|group| tick.leadership(group)));
        let mut transferred = Vec::new();
        // Together, because a starved node takes long for each round trip to its event loop.
        for some in led.chunks(EVACUATIONS_MAX) {
            transferred.extend(
                join_all(some.iter().map(|leader| self.evacuate_one(tick, *leader, &better)))
                    .await
                    .into_iter()
                    .flatten(),
            );
            if transferred.len() >= EVACUATIONS_MAX / 2 {
                break;
            }
        }
        self.evacuated.extend(transferred.into_iter().map(|group| (group, now)));
    }

    async fn evacuate_one(
        &self,
        tick: &Tick,
        leader @ Leadership { group, term }: Leadership,
        better: &BTreeMap<NodeId, Rank>,
    ) -> Option<GroupId> {
        let members = self.router.driver().membership(leader).await.ok()??;
        let (partition, zones) = (tick.catalog.partition(group), tick.catalog.zones());
        // Behind a bad link nobody is ever quite level.
        let close = members.lags.iter().filter(|(id, lag)| *lag <= LAG_ENTRIES_MAX || members.level.contains(id));
        let voters = close.filter(|(id, _)| members.conf.voters.contains(&id.0)).map(|(id, _)| id.node());
        let to = voters.filter(|node| better.contains_key(node)).min_by_key(|node| {
            let is_preferred = partition.is_some_and(|it| it.preferred() == Some(*node));
            let spread = Random::new(group.0 ^ u64::from(node.0) << 32).draw();
            (better[node], !is_preferred, !zones.is_in_leader_zone(*node), spread)
        })?;
        debug!(self.log, "transferring leadership to a healthier node"; "group" => %group, "node" => %to);
        self.router.driver().transfer(group, Some(term), to).await.ok().map(|()| group)
    }

    /// Hands some Raft groups to their preferred leaders. Returns the pause before the next look.
    async fn look(&mut self, tick: &Tick, now: Instant, health: &HealthTable, mut up: BTreeSet<NodeId>) -> Duration {
        let is_fit = |node: &NodeId| {
            [false, true].into_iter().all(|it| health.rank_for(*node, it) <= health.rank_for(self.router.node(), it))
        };
        up.retain(|node| is_fit(node) && health.reports.get(node).is_none_or(|it| it.sync_ms < SYNC_MS_MAX));
        self.there.retain(|node, _| up.contains(node));
        for node in up {
            self.there.entry(node).or_insert(now);
        }
        // If the rank explains why a group came back, it also decides when the group may return.
        self.given.retain(|_, (at, to)| now - *at < STAYS && is_fit(to));
        let led = tick.catalog.partitions().filter(|partition| tick.leadership(partition.group).is_some()).count();
        let mut transferred = 0;
        for (leader, to) in misplaced(tick, self.router.node()) {
            let is_settled = self.there.get(&to).is_some_and(|since| now - *since >= SETTLED);
            if is_settled && !self.given.contains_key(&leader.group) && self.hand_over(leader, to).await {
                self.given.insert(leader.group, (now, to));
                transferred += 1;
                if transferred >= led / GROUPS_PER_TRANSFER {
                    break;
                }
            }
        }
        if transferred > 0 {
            PAUSE
        } else {
            LOOK_WHEN_QUIET
        }
    }

    async fn hand_over(&self, leader @ Leadership { group, term }: Leadership, to: NodeId) -> bool {
        let Ok(Some(now)) = self.router.driver().membership(leader).await else { return false };
        if !now.lags.iter().any(|(replica, lag)| replica.node() == to && *lag <= LAG_ENTRIES_MAX) {
            return false;
        }
        debug!(self.log, "transferring leadership to the preferred leader"; "group" => %group, "node" => %to);
        self.router.driver().transfer(group, Some(term), to).await.is_ok()
    }
}

/// Groups that are led here and should be led by another of their nodes.
fn misplaced(tick: &Tick, me: NodeId) -> impl Iterator<Item = (Leadership, NodeId)> + '_ {
    tick.catalog.partitions().filter_map(move |partition| {
        let to = partition.preferred().filter(|to| *to != me && partition.members.nodes().contains(to))?;
        let leader = tick.leadership(partition.group)?;
        partition.plan.wanted.is_none().then_some((leader, to))
    })
}

#[cfg(test)]
mod tests;
