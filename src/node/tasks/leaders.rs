//! Transfers leadership to the preferred leaders.
//!
//! After a failure the newly elected leaders stay in place, and a node that returns leads nothing. So each leader
//! checks whether its groups prefer another node (`state::catalog::balance` spreads the preferred leaders). It
//! transfers a few groups at a time, once that node has been up for a while and has caught up. If leadership comes back,
//! the preferred node probably has a problem, such as a slow disk, and the next attempt is delayed for a long time.

use balsa_common::ids::{GroupId, NodeId};
use balsa_group::driver::Leadership;
use balsa_server::coordinator::leader_task::{LeaderTask, Next, Tick};
use balsa_server::router::Router;
use balsa_state::catalog::LEVEL_OF_PLANS;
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
/// How long a node must have been there.
const SETTLED: Duration = Duration::from_secs(10);
/// How long a group stays where it was handed over before.
const STAYS: Duration = Duration::from_secs(300);
/// How many entries the next leader may lack: it is sent them first.
const LAG_ENTRIES_MAX: u64 = 64;

pub(super) struct Leaders {
    router: Router,
    log: Logger,
    /// Since when nodes can be reached.
    there: BTreeMap<NodeId, Instant>,
    /// When groups were handed over.
    given: BTreeMap<GroupId, Instant>,
}

impl LeaderTask for Leaders {
    const FIRST: Next = Next::Now;

    async fn tick(&mut self, tick: &Tick) -> Next {
        self.look(tick, Instant::now(), self.router.up()).await
    }
}

impl Leaders {
    pub fn new(router: Router, log: Logger) -> Leaders {
        Leaders { router, log, there: BTreeMap::new(), given: BTreeMap::new() }
    }

    async fn look(&mut self, tick: &Tick, now: Instant, up: BTreeSet<NodeId>) -> Next {
        self.there.retain(|node, _| up.contains(node));
        for node in up {
            self.there.entry(node).or_insert(now);
        }
        self.given.retain(|_, at| now - *at < STAYS);
        let led = tick.catalog.partitions().filter(|partition| tick.leadership(partition.group).is_some()).count();
        let mut transferred = 0;
        for (leader, to) in misplaced(tick, self.router.node()) {
            let is_settled = self.there.get(&to).is_some_and(|since| now - *since >= SETTLED);
            if is_settled && !self.given.contains_key(&leader.group) && self.hand_over(leader, to).await {
                self.given.insert(leader.group, now);
                transferred += 1;
                if transferred >= led / GROUPS_PER_TRANSFER {
                    break;
                }
            }
        }
        Next::After(if transferred > 0 { PAUSE } else { LOOK_WHEN_QUIET })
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
    let partitions = tick.catalog.partitions().filter(|_| tick.catalog.supports(LEVEL_OF_PLANS));
    partitions.filter_map(move |partition| {
        let to = partition.preferred().filter(|to| *to != me && partition.members.nodes().contains(to))?;
        let leader = tick.leadership(partition.group)?;
        partition.plan.wanted.is_none().then_some((leader, to))
    })
}

#[cfg(test)]
mod tests;
