//! Routes a command to the leader of its Raft group, on this node or another.
//!
//! The router forwards a command over at most one hop, and never interprets it. It retries a command that definitely
//! did not happen until a deadline. It never retries one that may have happened.
//!
//! `tiers` and `census` connect the local replicas with the archive.

mod census;
mod tiers;

use crate::hop::{forward_command, Hops};
use crate::tls::Tls;
use balsa_archive::Buckets;
use balsa_common::ids::{GroupId, LogIndex, NodeId, ReplicaId, Term};
use balsa_common::level::Level;
use balsa_common::results::CommandResult;
use balsa_common::watch;
use balsa_group::driver::{forwarded, CommandError, Committed, DriverHandle, GroupView, Leadership};
use balsa_group::machine::Command;
use balsa_peers::{ForwardError, Peers};
use balsa_state::catalog::{Catalog, CatalogPartition};
use balsa_state::proposal::Proposal;
use balsa_state::stepped::SteppedState;
use balsa_state::{Machine, MachineView};
use balsa_storage::store::OpenStore;
use bytes::Bytes;
use futures::future::{Either, TryFutureExt};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long to wait for this node's catalog to reach a command's feature level. Shorter than client timeouts.
const LEVEL_TIMEOUT: Duration = Duration::from_secs(3);

/// The state of a Raft group, as its local replica publishes it.
pub type View = watch::Receiver<GroupView<MachineView>>;

/// The leader of a Raft group, as far as this node knows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Leader {
    /// The local replica leads, in this term.
    Here(Term),
    /// A replica on another node leads.
    At(NodeId, Term),
    Nobody,
}

impl Leader {
    #[must_use]
    pub fn is_here(self) -> bool {
        matches!(self, Leader::Here(_))
    }
}

/// Why a command got no result.
#[derive(Debug, thiserror::Error)]
pub enum RouteError {
    /// The cluster has not reached the command's feature level. It did not happen.
    #[error(
        "this operation needs feature level {wanted}; the cluster is at feature level {level} until all its nodes \
         are upgraded"
    )]
    LevelTooLow {
        /// The command's level.
        wanted: Level,
        /// The cluster's level.
        level: Level,
    },
    /// No leader was found in time. It did not happen.
    #[error("no leader was found")]
    NoLeader,
    /// The local replica refused the command or lost track of it.
    #[error(transparent)]
    Here(#[from] CommandError),
    /// Another node refused the command or lost track of it, or the connection broke.
    #[error(transparent)]
    There(#[from] ForwardError),
}

impl RouteError {
    /// Whether the command may take effect despite the error.
    #[must_use]
    pub fn may_have_happened(&self) -> bool {
        match self {
            RouteError::NoLeader | RouteError::LevelTooLow { .. } => false,
            RouteError::Here(error) => error.may_have_happened(),
            RouteError::There(error) => forwarded::may_have_happened(error),
        }
    }

    /// Whether a retry may succeed, and cannot apply the command twice.
    fn is_retriable(&self) -> bool {
        match self {
            RouteError::NoLeader | RouteError::LevelTooLow { .. } => false,
            RouteError::Here(error) => error.is_not_leader(),
            RouteError::There(error) => forwarded::is_not_leader(error),
        }
    }
}

/// Where a command was committed. A replica's view may show the command only after its proposer has the result.
#[derive(Clone, Copy, Debug)]
pub struct CommitMark {
    group: GroupId,
    index: LogIndex,
    result: CommandResult,
}

impl CommitMark {
    #[must_use]
    pub fn of(group: GroupId, committed: &Committed) -> CommitMark {
        CommitMark { group, index: committed.index, result: committed.result }
    }

    /// [`Router::await_applied`], for a caller that has the view.
    pub(crate) async fn await_in(self, mut view: View) -> bool {
        view.wait_for(|view| self.is_shown_by(view)).await.is_ok()
    }

    /// Where a state machine counts its changes, the count decides: nobody waits for an entry that changed nothing.
    fn is_shown_by(self, view: &GroupView<MachineView>) -> bool {
        match (&view.machine, self.result) {
            (MachineView::Catalog(catalog), CommandResult::Done { value, .. }) => catalog.revision().0 >= value,
            (MachineView::Keys(keys), CommandResult::Stepped { tail, .. }) => keys.steps() >= tail.0,
            (MachineView::Consumers(consumers), CommandResult::Stepped { tail, .. }) => consumers.steps() >= tail.0,
            _ => view.applied >= self.index,
        }
    }
}

/// Routes commands to leaders. Cheap to clone.
#[derive(Clone)]
pub struct Router {
    node: NodeId,
    driver: DriverHandle<Machine>,
    peers: Peers,
    hops: Hops,
    tls: Tls,
    catalog_view: View,
    buckets: Arc<Buckets>,
    /// How long a command waits for a leader: two election timeouts.
    timeout: Duration,
}

impl Router {
    /// A router over the groups of `driver`. `catalog_view` is the view of the catalog's group, which every node hosts.
    #[must_use]
    pub fn new(
        node: NodeId,
        driver: DriverHandle<Machine>,
        peers: Peers,
        tls: Tls,
        catalog_view: View,
        timeout: Duration,
    ) -> Router {
        let hops = Hops::new(Some(peers.clone()), tls.to_nodes_port());
        Router { node, driver, peers, hops, tls, catalog_view, buckets: Arc::default(), timeout }
    }

    /// The same router with a way to the archive.
    #[must_use]
    pub fn with_stores(self, open: Option<OpenStore>) -> Router {
        Router { buckets: Arc::new(Buckets::new(open)), ..self }
    }

    pub(crate) fn buckets(&self) -> &Buckets {
        &self.buckets
    }

    /// This node.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// The groups hosted here.
    #[must_use]
    pub fn driver(&self) -> &DriverHandle<Machine> {
        &self.driver
    }

    /// The links to the other nodes.
    #[must_use]
    pub fn peers(&self) -> &Peers {
        &self.peers
    }

    /// This node's TLS settings for peers and clients.
    #[must_use]
    pub fn tls(&self) -> &Tls {
        &self.tls
    }

    /// The connections for forwarding requests to other nodes.
    #[must_use]
    pub fn hops(&self) -> &Hops {
        &self.hops
    }

    /// The catalog as applied here.
    #[must_use]
    pub fn catalog(&self) -> Arc<Catalog> {
        catalog_of(&self.catalog_view.borrow())
    }

    /// A receiver for changes to the catalog.
    #[must_use]
    pub fn catalog_view(&self) -> View {
        self.catalog_view.clone()
    }

    /// The leader of `group`, according to the local replica or the catalog, whichever has the higher term.
    #[must_use]
    pub fn leader(&self, group: GroupId) -> Leader {
        let here = self.driver.look(group, |view| (view.leader.map(ReplicaId::node), view.term));
        let known = here.map_or(Term::default(), |(_, term)| term);
        let catalog = self.catalog();
        // Ignore the reported leader of a lost group: the report is never updated, and that node may be up with an
        // empty directory.
        match (here, catalog.leader(group).filter(|_| !catalog.partition(group).is_some_and(|it| it.is_lost()))) {
            (_, Some(reported)) if reported.term > known && reported.node != self.node => {
                Leader::At(reported.node, reported.term)
            }
            (Some((Some(node), term)), _) if node == self.node => Leader::Here(term),
            (Some((Some(node), term)), _) => Leader::At(node, term),
            // The local replica knows no leader in its term, so an older report is stale.
            (Some((None, _)), Some(_)) => Leader::Nobody,
            _ => Leader::Nobody,
        }
    }

    /// The group and term, if this node leads `group`.
    #[must_use]
    pub fn leadership(&self, group: GroupId) -> Option<Leadership> {
        let Leader::Here(term) = self.leader(group) else { return None };
        Some(Leadership { group, term })
    }

    /// The node that leads `group`, which may be this one.
    #[must_use]
    pub fn leader_node(&self, group: GroupId) -> Option<NodeId> {
        match self.leader(group) {
            Leader::Here(_) => Some(self.node),
            Leader::At(node, _) => Some(node),
            Leader::Nobody => None,
        }
    }

    /// The reachable nodes, including this one.
    #[must_use]
    pub fn up(&self) -> BTreeSet<NodeId> {
        let peers = self.peers.status().into_iter().filter(|peer| peer.connected).map(|peer| peer.node);
        peers.chain([self.node]).collect()
    }

    /// Makes a proposal give each of its new partitions a majority on nodes that reach each other, and are not full.
    pub(crate) fn placed<R>(&self, proposal: Proposal<R>) -> Proposal<R> {
        let (health, mut connected) = (self.peers.health(), BTreeSet::new());
        for node in self.up() {
            let is_full = health.reports.get(&node).is_some_and(|report| report.is_full);
            if !is_full && connected.iter().all(|other| !health.is_cut(node, *other)) {
                connected.insert(node);
            }
        }
        self.catalog().placed_among(&connected, proposal)
    }

    /// Another reachable node that hosts the partition, preferably its leader.
    #[must_use]
    pub(crate) fn reachable_host(&self, partition: &CatalogPartition) -> Option<NodeId> {
        let (leader, up) = (self.leader_node(partition.group), self.up());
        let hosts = partition.members.nodes().into_iter().filter(|node| *node != self.node && up.contains(node));
        hosts.min_by_key(|node| (Some(*node) != leader, *node))
    }

    /// The unreachable nodes among a group's voters.
    #[must_use]
    pub fn missing(&self, group: GroupId) -> Vec<NodeId> {
        let up = self.up();
        self.members(group).into_iter().filter(|node| !up.contains(node)).collect()
    }

    /// Whether the group has no majority without the `missing` nodes.
    #[must_use]
    pub fn lacks_majority(&self, group: GroupId, missing: &[NodeId]) -> bool {
        !missing.is_empty() && missing.len() * 2 >= self.members(group).len()
    }

    fn members(&self, group: GroupId) -> Vec<NodeId> {
        let catalog = self.catalog();
        match catalog.partition(group) {
            Some(partition) => partition.members.nodes(),
            None => catalog.catalog_group().members.nodes(),
        }
    }

    /// Proposes a command on the group's leader, and waits for the result.
    ///
    /// # Errors
    /// [`RouteError`], which distinguishes *did not happen* from *may have happened*.
    pub async fn propose(&self, group: GroupId, command: Bytes) -> Result<Committed, RouteError> {
        self.require_level(&command).await?;
        let deadline = Instant::now() + self.timeout;
        loop {
            let error = match self.leader_node(group) {
                Some(node) => {
                    let proposed = match node == self.node {
                        true => self.driver.propose(group, None, command.clone()).await.map_err(RouteError::from),
                        // Box the rare path: every append pays for the size of this future.
                        false => Box::pin(self.propose_at(node, group, command.clone())).await,
                    };
                    match proposed {
                        Ok(committed) => return Ok(committed),
                        Err(error) if !error.is_retriable() => return Err(error),
                        Err(error) => error,
                    }
                }
                None => RouteError::NoLeader,
            };
            if Instant::now() >= deadline {
                return Err(error);
            }
            Box::pin(self.wait_for_leader_change(group)).await;
        }
    }

    /// Proposes a command that this node decided on as leader. It enters the log in that term or not at all. It is
    /// never forwarded, because a new leader makes its own decisions.
    ///
    /// # Errors
    /// As [`Router::propose`].
    pub async fn propose_as(&self, leadership: Leadership, command: Bytes) -> Result<Committed, RouteError> {
        self.require_level(&command).await?;
        Ok(self.driver.propose(leadership.group, Some(leadership.term), command).await?)
    }

    /// Waits until this node's view of the Raft group shows a committed command. False if the local replica is gone.
    ///
    /// A node always has the catalog, so that wait ends after the router's timeout. Callers bound the others.
    pub async fn await_applied(&self, mark: CommitMark) -> bool {
        if mark.group == GroupId::CATALOG {
            return tokio::time::timeout(self.timeout, mark.await_in(self.catalog_view())).await.unwrap_or(false);
        }
        let Some(view) = self.driver.view(mark.group) else { return false };
        mark.await_in(view).await
    }

    /// Checks that the cluster's feature level allows the command. A replica on an older binary would stop at it.
    ///
    /// This node may lag behind the entry that raised the level, so the check waits briefly before it refuses.
    ///
    /// # Errors
    /// `LevelTooLow` if the cluster has not reached the command's feature level.
    pub(crate) async fn require_level(&self, command: &Bytes) -> Result<(), RouteError> {
        let wanted = Machine::level_of(command).unwrap_or(Level::FIRST);
        if self.catalog().supports(wanted) {
            return Ok(());
        }
        let risen = Box::pin(self.catalog_when(LEVEL_TIMEOUT, |catalog| catalog.supports(wanted))).await;
        risen.map(drop).ok_or_else(|| RouteError::LevelTooLow { wanted, level: self.catalog().level() })
    }

    /// The lowest feature level at which this node serves.
    #[must_use]
    pub fn floor(&self) -> Level {
        self.peers().own_level().floor()
    }

    /// Waits until the cluster's feature level is at least this one. Never completes if the node stops first.
    pub async fn reached(&self, level: Level) {
        let has_reached = |catalog: &Catalog| catalog.cluster().is_some() && catalog.supports(level);
        if self.catalog_view().wait_for(|view| has_reached(&catalog_of(view))).await.is_err() {
            std::future::pending().await
        }
    }

    /// Proposes a command on the given node, without retries.
    ///
    /// A forwarded command is queued during this call, before the future is first polled. Commands to the same node
    /// therefore keep the order of the calls.
    pub(crate) fn propose_at(
        &self,
        node: NodeId,
        group: GroupId,
        command: Bytes,
    ) -> impl std::future::Future<Output = Result<Committed, RouteError>> + Send + 'static {
        if node == self.node {
            let driver = self.driver.clone();
            return Either::Left(async move { driver.propose(group, None, command).await.map_err(RouteError::from) });
        }
        Either::Right(forward_command(&self.peers, node, group, command).err_into())
    }

    /// Waits until a leader may have become known: the group's own view or the catalog changed, or a moment passed.
    pub(super) async fn wait_for_leader_change(&self, group: GroupId) {
        const MOMENT: Duration = Duration::from_millis(50);
        let mut catalog_view = self.catalog_view.clone();
        catalog_view.mark_unchanged();
        let changed = async {
            let told = match self.driver.view(group) {
                Some(mut view) => {
                    view.mark_unchanged();
                    tokio::select! {
                        biased;
                        told = view.changed() => told,
                        told = catalog_view.changed() => told,
                    }
                }
                None => catalog_view.changed().await,
            };
            // The sender is gone: the node is shutting down, or the group was dropped. Returning at once would make the
            // caller's loop spin without yielding.
            if told.is_err() {
                std::future::pending::<()>().await;
            }
        };
        let _ = tokio::time::timeout(MOMENT, changed).await;
    }

    /// Waits until the catalog as applied here has reached a revision.
    ///
    /// # Errors
    /// `NoLeader` if it takes longer than this node waits for a leader.
    pub async fn catalog_at(&self, revision: u64) -> Result<Arc<Catalog>, RouteError> {
        self.catalog_when(self.timeout, |catalog| catalog.revision().0 >= revision).await.ok_or(RouteError::NoLeader)
    }

    /// Waits until the local catalog satisfies `is_wanted`. Returns `None` on timeout or shutdown.
    pub async fn catalog_when(&self, timeout: Duration, is_wanted: impl Fn(&Catalog) -> bool) -> Option<Arc<Catalog>> {
        let mut catalog_view = self.catalog_view();
        let reached = tokio::time::timeout(timeout, catalog_view.wait_for(|view| is_wanted(&catalog_of(view)))).await;
        let view = reached.ok()?.ok()?;
        Some(catalog_of(&view))
    }

    /// A catalog at least as new as every change acknowledged before the call.
    ///
    /// # Errors
    /// If no majority of the catalog's group answers.
    pub async fn fresh_catalog(&self) -> Result<Arc<Catalog>, RouteError> {
        let point = self.driver.tail(GroupId::CATALOG).await?;
        self.catalog_at(point.tail.0).await
    }
}

/// The catalog inside the view of the catalog's group.
#[must_use]
pub fn catalog_of(view: &GroupView<MachineView>) -> Arc<Catalog> {
    match &view.machine {
        MachineView::Catalog(catalog) => catalog.clone(),
        _ => Arc::default(),
    }
}

#[cfg(test)]
mod tests;
