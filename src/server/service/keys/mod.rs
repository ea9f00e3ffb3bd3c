//! Keys and leases: their internal topic, and its local replica.
//!
//! The topic is created on first use. A write goes through the leader's log, and is acknowledged only after this node
//! has applied it too, so a client reads its own writes here. The local replica serves reads and watches; a node
//! without one forwards them.
//!
//! [`KeyStore`] owns the count of writes before the first quota, and proposes to `:keys`. It calls these
//! capabilities: `access`, `clients`, `memory`.

mod browse;
mod key_figures;
mod quota;
mod scans;

pub use browse::{KeysSnapshot, LockNames};
pub use key_figures::KeysSize;
pub use scans::{Reserved, ResponseSize};

use super::{Agreed, Cause, Service, ServiceError, Traffic};
use crate::hop::Hop;
use crate::router::{CommitMark, RouteError, Router, View};
use balsa_access::Operation;
use balsa_common::backoff::Backoff;
use balsa_common::ids::{GroupId, LogIndex, NodeId, Offset, ReplicaId, Term};
use balsa_common::level::Level;
use balsa_common::metrics::KeyOperation;
use balsa_common::results::{KeysRejection, Rejection};
use balsa_common::watch;
use balsa_group::driver::GroupView;
use balsa_group::machine::Command;
use balsa_state::catalog::{Node, TopicKind, LEAP};
use balsa_state::keys::command::Needs;
use balsa_state::keys::{Keys, KeysCommand, RangeRequest, RangeResponse, TxnRequest, TxnResponse};
use balsa_state::proposal::Proposal;
use balsa_state::stepped::SteppedState;
use balsa_state::MachineView;
use quota::EarlyWrites;
use std::future::Future;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::Arc;
use std::time::Duration;

/// How keys are called in errors.
const KEYS: &str = "the key-value store";
/// How long a replica that is to come up here, or to catch up, is waited for.
const HERE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a leader is waited for that has yet to be elected.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a replica that came up waits for a majority before it is content with what it has stored.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
/// Nodes of lower levels report a term as it is. Clients would take them for stale if others added a floor.
const LEVEL_OF_RAFT_FLOOR: Level = Level(7);

/// Where keys are served.
#[allow(clippy::large_enum_variant)] // made for each request, and taken apart at once
pub enum KeysAt {
    Here(LocalKeys),
    /// On another node.
    There(Hop),
}

/// The replica here that has caught up with the cluster since it came up; zero if none has.
#[derive(Default)]
struct CaughtUp(AtomicU64);

/// The replica of this node. Cheap to clone.
#[derive(Clone)]
pub struct LocalKeys {
    service: Service,
    group: GroupId,
    view: View,
}

/// Finds the replica that serves keys and leases.
#[derive(Clone, Copy)]
pub struct KeyStore<'a> {
    service: &'a Service,
    router: &'a Router,
    state: &'a KeyStoreState,
}

#[derive(Default)]
pub(super) struct KeyStoreState {
    keys_caught_up: CaughtUp,
    early_key_writes: EarlyWrites,
}

impl Service {
    #[inline]
    #[must_use]
    pub fn keys(&self) -> KeyStore<'_> {
        KeyStore { service: self, router: self.router(), state: &self.shared.keys }
    }
}

impl KeyStore<'_> {
    /// The node that serves the keys: this one, or another unless the request was already forwarded.
    ///
    /// # Errors
    /// If their topic cannot be created now, or no node with a replica is reachable.
    pub async fn locate_keys(self, passed_on: bool) -> Result<KeysAt, ServiceError> {
        let partition = Box::pin(self.service.ensure_internal(TopicKind::Keys, KEYS)).await?;
        let (group, me) = (partition.group, self.service.node());
        if partition.members.voters.iter().any(|voter| voter.node() == me) {
            let hosted = tokio::time::timeout(HERE_TIMEOUT, self.router.driver().view_once_hosted(group)).await;
            if let Ok(Some(view)) = hosted {
                return Ok(KeysAt::Here(LocalKeys { service: self.service.clone(), group, view }));
            }
        }
        match self.router.reachable_host(&partition).filter(|_| !passed_on) {
            Some(node) => Ok(KeysAt::There(self.service.hop(node))),
            None => Err(self.service.no_leader(KEYS.into(), group).into()),
        }
    }

    /// The keys' revision and [reported term](LocalKeys::reported_term), if they have a replica here. It waits for nothing.
    #[must_use]
    pub fn keys_revision(self) -> Option<(i64, Term)> {
        let group = self.service.internal_partition(TopicKind::Keys)?.group;
        let (revision, term) = self.router.driver().look(group, |view| (keys_in(view).revision(), view.term))?;
        Some((revision, Term(self.raft_floor(group) + term.0)))
    }

    /// What is added to the terms and indexes of a Raft group for clients. Keys that are created again or recovered get a new
    /// Raft group under the same cluster id, and Patroni refuses every node whose term is lower than one it has seen.
    ///
    /// A Raft group that has been replaced gets nothing, or its last responses would exceed those of its successor.
    fn raft_floor(self, group: GroupId) -> u64 {
        let catalog = self.router.catalog();
        let recreated = u64::from(catalog.keys_recreated());
        let applies = recreated > 0
            && catalog.internal_group(TopicKind::Keys) == Some(group)
            && catalog.supports(LEVEL_OF_RAFT_FLOOR);
        if applies {
            recreated * LEAP
        } else {
            0
        }
    }

    /// The first half of the cluster id; zero before bootstrap.
    #[must_use]
    pub fn cluster_number(self) -> u64 {
        let half = self.router.catalog().cluster().and_then(|cluster| cluster.id.0.first_chunk().copied());
        u64::from_be_bytes(half.unwrap_or_default())
    }

    /// The cluster's nodes, for clients that ask for members, each with whether it votes on the keys.
    #[must_use]
    pub fn members(self) -> Vec<(Arc<Node>, bool)> {
        let (catalog, partition) = (self.router.catalog(), self.service.internal_partition(TopicKind::Keys));
        let voters = partition.as_ref().map(|partition| &partition.members.voters);
        let votes = |node: NodeId| voters.is_none_or(|voters| voters.iter().any(|voter| voter.node() == node));
        catalog.nodes().map(|node| (node.clone(), votes(node.id))).collect()
    }

    /// A number that nobody has drawn, for a lease. It has 53 bits, so programs that read JSON numbers as doubles keep it.
    #[must_use]
    pub fn new_lease_id(self) -> i64 {
        let random = u128::from_be_bytes(self.service.new_secret());
        ((random >> (u128::BITS - f64::MANTISSA_DIGITS)) as i64).max(1)
    }
}

impl LocalKeys {
    /// As this node knows them.
    #[must_use]
    pub fn local(&self) -> Arc<Keys> {
        keys_in(&self.view.borrow())
    }

    /// At least as new as every change that was acknowledged before the call.
    ///
    /// # Errors
    /// If no majority answers.
    pub async fn newest(&self) -> Result<Arc<Keys>, ServiceError> {
        let point = self.service.router().driver().tail(self.group).await;
        let point = point.map_err(|error| self.failed(RouteError::Here(error)))?;
        self.at_step(point.tail.0).await
    }

    /// The local, possibly stale keys. They include all writes acknowledged before this replica started, unless no
    /// majority responds; the locally stored state is then used.
    pub async fn recent(&self) -> Arc<Keys> {
        let (replica, caught_up) = (self.view.borrow().id.0, &self.service.keys().state.keys_caught_up.0);
        if caught_up.load(Ordering::Relaxed) == replica {
            return self.local();
        }
        let newest = async {
            let mut backoff = Backoff::REQUEST;
            while self.newest().await.is_err() {
                backoff.wait().await;
            }
        };
        let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, newest).await;
        caught_up.store(replica, Ordering::Relaxed);
        self.local()
    }

    /// The same for a request that must be answered soon, even without a majority.
    pub async fn recent_or_stored(&self) -> Arc<Keys> {
        tokio::time::timeout(ELECTION_TIMEOUT, self.recent()).await.unwrap_or_else(|_| self.local())
    }

    /// Once this node's replica has come so far.
    async fn at_step(&self, step: u64) -> Result<Arc<Keys>, ServiceError> {
        let mut view = self.view.clone();
        self.in_time(async {
            view.wait_for(|view| keys_in(view).steps() >= step).await.ok().map(|view| keys_in(&view))
        })
        .await
    }

    async fn await_applied(&self, mark: CommitMark) -> Result<(), ServiceError> {
        self.in_time(async { mark.await_in(self.view.clone()).await.then_some(()) }).await
    }

    /// Bounds a wait for the local replica, which ends with `None` if the replica is gone.
    async fn in_time<T>(&self, reached: impl Future<Output = Option<T>>) -> Result<T, ServiceError> {
        match tokio::time::timeout(HERE_TIMEOUT, reached).await {
            Ok(reached) => reached.ok_or_else(|| Cause::ShuttingDown.into()),
            Err(_) => Err(self.service.no_leader(KEYS.into(), self.group).into()),
        }
    }

    /// Changes as they are applied here.
    #[must_use]
    pub fn follow(&self) -> watch::Receiver<GroupView<MachineView>> {
        self.view.clone()
    }

    /// Whether this replica should serve nobody: its disk is full, or its leader reports that it has lagged for long.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        let lags = |leader| self.service.health().is_known_to_lag(self.group, leader, self.service.node());
        let is_full = self.view.borrow().is_paused;
        is_full || self.leader().is_some_and(lags)
    }

    /// The node that serves this one's clients while it is paused.
    #[must_use]
    pub fn substitute(&self) -> Option<Hop> {
        let partition = self.is_paused().then(|| self.service.internal_partition(TopicKind::Keys))??;
        self.service.router().reachable_host(&partition).map(|node| self.service.hop(node))
    }

    /// The replica that this is.
    #[must_use]
    pub fn replica(&self) -> (GroupId, ReplicaId) {
        (self.group, self.view.borrow().id)
    }

    /// Whether somebody leads. Where nobody does a leader is elected once something is asked: a group begins without one.
    pub async fn has_leader(&self) -> bool {
        let asked =
            async { tokio::time::timeout(ELECTION_TIMEOUT, self.newest()).await.is_ok_and(|newest| newest.is_ok()) };
        self.leader().is_some() || asked.await
    }

    /// Whether this replica knows a leader, but gets none of its changes because a sync hangs or their link is cut and not relayed.
    #[must_use]
    pub fn is_stalled(&self) -> bool {
        let (node, health) = (self.service.node(), self.service.health());
        let is_cut = |leader| health.is_cut(node, leader) && !self.service.up().contains(&leader);
        self.leader().is_some_and(|leader| leader != node && (health.is_retired(node) || is_cut(leader)))
    }

    /// Whether a leader's changes reach this replica. A leader that hears no acknowledgements sends only heartbeats.
    #[must_use]
    pub fn follows_leader(&self) -> bool {
        let (node, health) = (self.service.node(), self.service.health());
        let is_relayed = |leader| health.is_cut(node, leader) && self.service.up().contains(&leader);
        let is_down = |leader| health.is_down(node, leader) && !is_relayed(leader);
        self.leader().is_some_and(|leader| leader == node || !(health.is_retired(node) || is_down(leader)))
    }

    /// The node that leads, as far as this replica knows.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        self.view.borrow().leader.map(|leader| leader.node())
    }

    #[must_use]
    pub fn term(&self) -> Term {
        self.view.borrow().term
    }

    /// The term for clients, which keeps rising when the keys get a new Raft group.
    #[must_use]
    pub fn reported_term(&self) -> Term {
        Term(self.service.keys().raft_floor(self.group) + self.term().0)
    }

    /// The same for the last entry of the keys' log that is applied here.
    #[must_use]
    pub fn reported_index(&self) -> LogIndex {
        let floor = self.service.keys().raft_floor(self.group);
        LogIndex(floor + self.view.borrow().applied.0)
    }

    /// The node that answers.
    #[must_use]
    pub fn service(&self) -> &Service {
        &self.service
    }

    /// Reads a range: the newest state there is, unless the request is content with what this node knows.
    ///
    /// # Errors
    /// If its revision can't be read, or no majority answers.
    pub async fn range(&self, request: &RangeRequest) -> Result<Reserved<RangeResponse>, ServiceError> {
        let work = async {
            let (keys, request) = (self.for_range(request).await?, request.clone());
            self.scan(keys.read_cost(&request), move || keys.range(&request)).await
        };
        self.service.keys().count_key_request(KeyOperation::Read, work).await
    }

    /// The keys from which the caller streams a range.
    ///
    /// # Errors
    /// If the caller may not read it, or no majority answers.
    pub async fn for_stream(&self, request: &RangeRequest) -> Result<Arc<Keys>, ServiceError> {
        self.service.keys().count_key_request(KeyOperation::Read, self.for_range(request)).await
    }

    async fn for_range(&self, request: &RangeRequest) -> Result<Arc<Keys>, ServiceError> {
        self.service.access().permit_keys(Operation::Read, &request.key, &request.range_end)?;
        Ok(if request.serializable { self.recent().await } else { self.newest().await? })
    }

    /// Carries out a transaction. One that changes nothing does not go through the log.
    ///
    /// # Errors
    /// If it is refused; `Unknown` if it may have happened.
    pub async fn transact(&self, request: TxnRequest) -> Result<TxnResponse, ServiceError> {
        Ok(self.transact_reserved(request).await?.response)
    }

    /// The same for a transaction whose response may be large.
    ///
    /// # Errors
    /// As [`LocalKeys::transact`].
    pub async fn transact_reserved(&self, request: TxnRequest) -> Result<Reserved<TxnResponse>, ServiceError> {
        let needs = Needs::of(&request);
        let operation = if matches!(needs, Needs::Log) { KeyOperation::Write } else { KeyOperation::Read };
        let work = async {
            self.permit_transaction(&request).await?;
            let keys = match needs {
                Needs::Anything => Some(self.recent().await),
                Needs::Newest => Some(self.newest().await?),
                Needs::Log => None,
            };
            if let Some(keys) = keys {
                let visits = scans::visits_of_transaction(&keys, &request);
                return Box::pin(self.scan(visits, move || keys.look(&request))).await;
            }
            Ok(Reserved { response: self.change(KeysCommand::transact(request)).await?, memory: None })
        };
        self.service.keys().count_key_request(operation, work).await
    }

    /// Forgets what was changed again by this revision. Returns the revision of the whole.
    ///
    /// # Errors
    /// As for a transaction.
    pub async fn compact(&self, revision: i64) -> Result<i64, ServiceError> {
        let work = async {
            self.service.access().permit_all_keys(Operation::Write)?;
            self.change(KeysCommand::Compact { revision }.change()).await
        };
        self.service.keys().count_key_request(KeyOperation::Write, work).await
    }

    /// Frees the compacted history of this replica now, without waiting for the leader's sweeps.
    ///
    /// # Errors
    /// As for a transaction.
    pub async fn sweep(&self) -> Result<(), ServiceError> {
        while self.local().quota().is_some() && self.local().needs_sweep() {
            self.change(KeysCommand::Sweep.change()).await?;
        }
        Ok(())
    }

    /// Grants a lease.
    ///
    /// # Errors
    /// If there is one of that id, or as for a transaction.
    pub async fn grant(&self, id: i64, seconds: i64) -> Result<i64, ServiceError> {
        let work = async {
            self.service.access().permit_new_lease()?;
            let revision = self.change(KeysCommand::GrantLease { id, seconds }.change()).await?;
            self.service.clients().note_lease(id);
            Ok(revision)
        };
        self.service.keys().count_key_request(KeyOperation::Lease, work).await
    }

    /// Ends a lease, and deletes its keys.
    ///
    /// # Errors
    /// If there is none, or as for a transaction.
    pub async fn revoke(&self, id: i64) -> Result<i64, ServiceError> {
        let work = async {
            self.permit_leases([id].into()).await?;
            self.change(KeysCommand::RevokeLease { id }.change()).await
        };
        self.service.keys().count_key_request(KeyOperation::Lease, work).await
    }

    /// Gives a lease its full time again, and says how many seconds that is.
    ///
    /// # Errors
    /// If there is none, or as for a transaction.
    pub async fn renew(&self, id: i64) -> Result<i64, ServiceError> {
        let work = async {
            self.permit_leases([id].into()).await?;
            Ok(self.replicate(KeysCommand::renew_lease(id)).await?.reply)
        };
        self.service.keys().count_key_request(KeyOperation::Lease, work).await
    }

    /// What a lease has left, in milliseconds.
    ///
    /// # Errors
    /// If there is none, or as for a transaction.
    pub async fn left_of(&self, id: i64) -> Result<u64, ServiceError> {
        let work = self.replicate(KeysCommand::look_at_lease(id));
        Ok(self.service.keys().count_key_request(KeyOperation::Lease, work).await?.reply)
    }

    /// Asks the leader, which must be here, to hand over to the replica on another node.
    ///
    /// # Errors
    /// If it does not lead here, or the other node has no replica.
    pub async fn hand_over(&self, to: NodeId) -> Result<(), ServiceError> {
        let moved = self.service.router().driver().transfer(self.group, None, to).await;
        moved.map_err(|error| self.failed(RouteError::Here(error)))
    }

    /// Has a change agreed on, and waits until this node has applied it as well.
    async fn change<R>(&self, change: Proposal<(R, Offset)>) -> Result<R, ServiceError> {
        let Agreed { reply: (reply, _), mark, .. } = self.replicate(change).await?;
        self.await_applied(mark).await.map(|()| reply).map_err(|_| {
            let reason = "the change is committed, but this node has not applied it yet".into();
            Cause::Unknown { what: KEYS.into(), reason, missing: Vec::new() }.into()
        })
    }

    async fn replicate<R>(&self, proposal: Proposal<R>) -> Result<Agreed<R>, ServiceError> {
        let _held = self.service.memory().room_now(Traffic::Coordination, proposal.command.len())?;
        if KeysCommand::adds_data(&proposal.command) {
            self.await_quota_for(proposal.command.len() as u64).await;
        }
        Ok(self.service.replicate(KEYS, self.group, proposal).await?)
    }

    fn failed(&self, error: RouteError) -> ServiceError {
        self.service.route_failed(KEYS.into(), self.group, error).into()
    }
}

fn keys_in(view: &GroupView<MachineView>) -> Arc<Keys> {
    view.machine.keys().cloned().unwrap_or_default()
}

impl From<KeysRejection> for ServiceError {
    fn from(rejection: KeysRejection) -> ServiceError {
        Cause::Rejected { what: KEYS.into(), rejection: Rejection::Keys(rejection) }.into()
    }
}

#[cfg(test)]
mod tests;
