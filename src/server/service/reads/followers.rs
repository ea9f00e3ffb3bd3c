//! Routes a consumer to a replica in its own zone (KIP-392). `consume` does the reading.
//!
//! The leader redirects the consumer to a follower that keeps up. Only the follower knows whether it can serve, and only
//! the consumer whether it can connect. So the leader serves a consumer that returns without progress, for a while.

use super::Reads;
use crate::router::Leader;
use crate::service::{Found, Position, Target};
use balsa_common::ids::{GroupId, NodeId, Offset, Term};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long the leader serves a consumer before it looks for a follower again.
const REDIRECT_BACKOFF: Duration = Duration::from_secs(5);
/// How often a follower proves that it keeps up. A check keeps the Raft group awake, so all consumers on a node check at the
/// same time, and the group can quiesce in between.
const LAG_CHECK_SECONDS: u64 = 10;

/// One connection's routing state for each partition.
#[derive(Default)]
pub struct ReadRoutes(Mutex<BTreeMap<GroupId, Route>>);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Route {
    RedirectedAt(Offset),
    OnLeaderUntil(Instant),
    OnFollower { lag_check: u64 },
}

impl ReadRoutes {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<GroupId, Route>> {
        self.0.lock()
    }
}

impl Reads<'_> {
    /// Returns the follower that a consumer in `zone` should read from, with the log's offsets. If that is the local replica,
    /// it updates `position` instead. `epoch` is the leader's term in the consumer's metadata.
    pub async fn route_read(
        self,
        position: &mut Position,
        zone: &str,
        epoch: Option<Term>,
        routes: &ReadRoutes,
        now: Instant,
    ) -> Option<(NodeId, Found)> {
        let is_local = self.service.nodes().rack_of(self.service.node()).as_deref() == Some(zone);
        match self.router.leader(position.target.group()) {
            Leader::Here(_) if !is_local => self.redirect_read(position, zone, routes, now).await,
            // A consumer that missed an election must first ask the leader whether the log was truncated.
            Leader::At(_, term) if is_local && epoch.is_none_or(|epoch| epoch == term) => {
                self.admit_on_follower(position, term, routes, now).await;
                None
            }
            _ => None,
        }
    }

    /// A lagging follower still gets heartbeats, and does not know the leader's commit index. Only a ReadIndex request that
    /// times out reveals the lag.
    async fn admit_on_follower(self, position: &mut Position, term: Term, routes: &ReadRoutes, now: Instant) {
        let group = position.target.group();
        let route = Route::OnFollower {
            lag_check: now.saturating_duration_since(self.service.started()).as_secs() / LAG_CHECK_SECONDS,
        };
        let is_due = routes.lock().insert(group, route) != Some(route);
        if is_due && !self.router.driver().followers(group).await.is_quiescent {
            position.is_known = None;
        }
        position.follower_term = Some(term);
    }

    async fn redirect_read(
        self,
        position: &Position,
        zone: &str,
        routes: &ReadRoutes,
        now: Instant,
    ) -> Option<(NodeId, Found)> {
        let group = position.target.group();
        let before = routes.lock().get(&group).copied();
        if matches!(before, Some(Route::OnLeaderUntil(until)) if now < until) {
            return None;
        }
        routes.lock().insert(group, Route::OnLeaderUntil(now + REDIRECT_BACKOFF));
        let mut nodes = position.target.partition.nodes();
        nodes.retain(|node| self.service.nodes().rack_of(*node).as_deref() == Some(zone) && self.is_listed(*node));
        // A leader gives way if it cannot reach the archive, but a follower would keep failing.
        let is_archived = self.router.is_remote(group, position.offset);
        if nodes.is_empty() || is_archived || before == Some(Route::RedirectedAt(position.offset)) {
            return None;
        }
        // Clients accept only the leader's word that an offset is out of range, so such a fetch stays here.
        let found = Box::pin(self.found_at(position, 0)).await.ok()?;
        let (in_sync, up) = (self.router.driver().followers(group).await.in_sync, self.service.up());
        let health = self.service.health();
        nodes.retain(|node| in_sync.contains(node) && up.contains(node) && !health.slow.contains_key(node));
        let node = nodes[(group.0 as usize).checked_rem(nodes.len())?];
        routes.lock().insert(group, Route::RedirectedAt(position.offset));
        Some((node, found))
    }

    /// The other node that leads the partition, if its term is `epoch` and the caller has its address.
    #[must_use]
    pub fn other_leader_in(self, target: &Target, epoch: Term) -> Option<NodeId> {
        let (node, term) = match self.router.leader(target.group()) {
            Leader::Here(_) => return None,
            Leader::At(node, term) => (node, term),
            // This node may be the only one that has lost the leader.
            Leader::Nobody => self.router.catalog().leader(target.group()).map(|it| (it.node, it.term))?,
        };
        (term == epoch && node != self.service.node() && self.is_listed(node)).then_some(node)
    }

    /// A node that lacks the caller's listener is missing from its list of brokers.
    fn is_listed(self, node: NodeId) -> bool {
        !self.service.client_address(node).is_empty()
    }
}
