//! Transfers each Raft group that this node leads to its [best leader](HealthTable::best_leader).
//!
//! A Raft group *leaves* for a node with a better rank, together with all others, the cluster metadata and the internal topics
//! first. Among nodes of equal rank it *returns* to its preferred leader, as after a failure. That is only for balance, so few
//! return at a time, and none whose producers would lose records. If leadership comes back, the preferred node probably has a
//! problem, and the next attempt is delayed for a long time.

use balsa_common::ids::{GroupId, NodeId};
use balsa_group::driver::Leadership;
use balsa_peers::health::{HealthTable, LeaderWanted};
use balsa_server::coordinator::leader_task::{LeaderTask, Next, Tick};
use balsa_server::router::Router;
use futures::future::join_all;
use slog::{debug, Logger};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// Between two checks of the ranks.
const RANK_INTERVAL: Duration = Duration::from_millis(500);
/// For how long a node must have ranked better. The links of one node break and heal one after another.
const BETTER_FOR: Duration = Duration::from_secs(2);
/// For how long a node must have ranked the same.
const EQUAL_FOR: Duration = Duration::from_secs(10);
/// Between two transfers of one Raft group, and between two rounds of returns. Each transfer delays appends.
const PAUSE: Duration = Duration::from_secs(5);
/// Between two rounds that find nothing to return.
const PAUSE_WHEN_BALANCED: Duration = Duration::from_secs(2);
/// A Raft group is not returned to the same node again for this long.
const STAYS: Duration = Duration::from_secs(300);
/// The most Raft groups that leave at once.
const LEAVING_MAX: usize = 500;
/// A round returns one in so many of the Raft groups that this node leads, and at least one.
const GROUPS_PER_RETURN: usize = 10;
/// A transfer stops appends for several syncs. With slower ones, balance is not worth that.
const SYNC_MS_MAX: u32 = 400;
/// How many entries the next leader may lack: it is sent them first.
const LAG_ENTRIES_MAX: u64 = 64;

pub(super) struct Leaders {
    router: Router,
    log: Logger,
    /// The reachable nodes that rank better than this one or the same, and since when. The flag is for archived partitions.
    standings: BTreeMap<(NodeId, bool), (Ordering, Instant)>,
    /// Each Raft group's last transfer.
    transfers: BTreeMap<GroupId, (NodeId, Instant)>,
    next_returns: Instant,
}

/// A Raft group whose best leader is another node, if that keeps up.
struct Misplaced {
    leadership: Leadership,
    wanted: LeaderWanted,
    candidates: Vec<NodeId>,
    leaves: bool,
}

impl LeaderTask for Leaders {
    const FIRST: Next = Next::Now;

    async fn tick(&mut self, tick: &Tick) -> Next {
        let (now, health) = (Instant::now(), self.router.peers().health());
        self.compare_ranks(now, &health, &self.router.up());
        let may_return = now >= self.next_returns;
        let returned = self.transfer_misplaced(tick, now, &health, may_return).await;
        if may_return {
            self.next_returns = now + if returned > 0 { PAUSE } else { PAUSE_WHEN_BALANCED };
        }
        Next::After(RANK_INTERVAL)
    }
}

impl Leaders {
    pub fn new(router: Router, log: Logger) -> Leaders {
        Leaders { router, log, standings: BTreeMap::new(), transfers: BTreeMap::new(), next_returns: Instant::now() }
    }

    fn compare_ranks(&mut self, now: Instant, health: &HealthTable, up: &BTreeSet<NodeId>) {
        let me = self.router.node();
        let before = std::mem::take(&mut self.standings);
        for key @ (node, is_archived) in up.iter().flat_map(|node| [(*node, false), (*node, true)]) {
            let order = health.rank_for(node, is_archived).cmp(&health.rank_for(me, is_archived));
            let syncs_quickly = health.reports.get(&node).is_none_or(|report| report.sync_ms < SYNC_MS_MAX);
            if order.is_lt() || order.is_eq() && syncs_quickly && node != me {
                let unchanged = before.get(&key).copied().filter(|(was, _)| *was == order);
                self.standings.insert(key, unchanged.unwrap_or((order, now)));
            }
        }
        // If the rank explains why a Raft group came back, it also decides when that may return.
        let is_fit = |node: NodeId| [false, true].iter().all(|it| self.standings.contains_key(&(node, *it)));
        self.transfers.retain(|_, (to, at)| now - *at < if is_fit(*to) { STAYS } else { PAUSE });
    }

    /// Returns how many Raft groups have returned.
    async fn transfer_misplaced(&mut self, tick: &Tick, now: Instant, health: &HealthTable, may_return: bool) -> usize {
        if !may_return && self.standings.values().all(|(order, _)| order.is_eq()) {
            return 0;
        }
        let coordination = self.router.peers().coordination_groups().clone();
        let others = tick.catalog.partitions().map(|it| it.group).filter(|group| !coordination.contains(group));
        let led = Vec::from_iter(coordination.iter().copied().chain(others).filter_map(|it| tick.leadership(it)));
        let unacknowledged = self.router.peers().unacknowledged();
        let misplaced = led.iter().filter_map(|leadership| {
            let may_return = may_return && !unacknowledged.contains(&leadership.group);
            self.misplaced(tick, now, health, *leadership, may_return)
        });
        let (leaving, returning): (Vec<_>, Vec<_>) = misplaced.partition(|it| it.leaves);

        let mut done = Vec::new();
        // Together, because a starved node takes long for each round trip to its event loop.
        for some in leaving.chunks(LEAVING_MAX) {
            done.extend(join_all(some.iter().map(|it| self.transfer(it, health))).await.into_iter().flatten());
            if done.len() >= LEAVING_MAX / 2 {
                break;
            }
        }
        let left = done.len();
        for misplaced in &returning {
            done.extend(self.transfer(misplaced, health).await);
            if done.len() - left >= (led.len() / GROUPS_PER_RETURN).max(1) {
                break;
            }
        }
        self.transfers.extend(done.iter().map(|(group, to)| (*group, (*to, now))));
        done.len() - left
    }

    fn misplaced(
        &self,
        tick: &Tick,
        now: Instant,
        health: &HealthTable,
        leadership: Leadership,
        may_return: bool,
    ) -> Option<Misplaced> {
        let (group, me) = (leadership.group, self.router.node());
        let last = self.transfers.get(&group);
        if last.is_some_and(|(_, at)| now - *at < PAUSE) {
            return None;
        }
        let partition = tick.catalog.partition(group);
        let wanted = LeaderWanted {
            group,
            preferred: partition.and_then(|it| it.preferred()),
            is_archived: partition.is_some_and(|it| tick.catalog.is_archived(it.topic)),
            current: Some(me),
        };
        let may_return = may_return && partition.is_some_and(|it| it.plan.wanted.is_none());
        let standing = |node: NodeId| self.standings.get(&(node, wanted.is_archived));
        let mut candidates = partition.map_or(&tick.catalog.catalog_group().members, |it| &it.members).nodes();
        candidates.retain(|node| match standing(*node) {
            Some((Ordering::Less, since)) => now - *since >= BETTER_FOR,
            Some((_, since)) => may_return && now - *since >= EQUAL_FOR && last.is_none_or(|(to, _)| to != node),
            None => false,
        });
        let (order, _) = standing(health.best_leader(wanted, candidates.iter().copied())?)?;
        Some(Misplaced { leadership, wanted, candidates, leaves: order.is_lt() })
    }

    /// Transfers a Raft group to the best of its candidates that keep up. Returns the group and that node.
    async fn transfer(&self, misplaced: &Misplaced, health: &HealthTable) -> Option<(GroupId, NodeId)> {
        let Leadership { group, term } = misplaced.leadership;
        let members = self.router.driver().membership(misplaced.leadership).await.ok()??;
        // Behind a bad link nobody is ever quite level.
        let close = members.lags.iter().filter(|(id, lag)| *lag <= LAG_ENTRIES_MAX || members.level.contains(id));
        let voters = close.filter(|(id, _)| members.conf.voters.contains(&id.0)).map(|(id, _)| id.node());
        let best = health.best_leader(misplaced.wanted, voters.filter(|node| misplaced.candidates.contains(node)));
        let to = best.filter(|node| *node != self.router.node())?;
        debug!(self.log, "transferring leadership"; "group" => %group, "node" => %to, "is_healthier" => misplaced.leaves);
        self.router.driver().transfer(group, Some(term), to).await.ok().map(|()| (group, to))
    }
}

#[cfg(test)]
mod tests;
