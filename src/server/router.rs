//! From a partition to the replica that must act: hosted here, or on the node that leads it.
//!
//! Knows where things are and passes commands on, at most over one hop; refuses to know what a command means. A command
//! that definitely did not happen is tried again until a deadline; one that may have happened never is.

use crate::common::ids::{GroupId, NodeId, ReplicaId, Term};
use crate::common::level::Level;
use crate::common::watch;
use crate::group::driver::{forwarded, CommandError, Committed, DriverHandle, GroupView, Leadership};
use crate::group::machine::Command;
use crate::peers::{ForwardError, Peers};
use crate::server::hop::{pass_command_on, Hops};
use crate::server::tls::Tls;
use crate::state::catalog::{Catalog, CatalogPartition};
use crate::state::{Machine, MachineView};
use bytes::Bytes;
use futures::future::{Either, TryFutureExt};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// For a new cluster to come to its level; shorter than the patience of clients.
const LEVEL_TIMEOUT: Duration = Duration::from_secs(3);

/// The view of a group, as its replica here publishes it.
pub type View = watch::Receiver<GroupView<MachineView>>;

/// Who leads a group, as far as this node knows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Leader {
    /// The replica of this node, in this term.
    Here(Term),
    /// The one on another node.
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
    /// The cluster has not come to the level that the command belongs to. It did not happen.
    #[error(
        "this operation needs feature level {wanted}; the cluster is at feature level {level} until all its nodes \
         are upgraded"
    )]
    LevelTooLow {
        /// The command's level.
        wanted: Level,
        /// The cluster's.
        level: Level,
    },
    /// No leader was found in time. It did not happen.
    #[error("no leader was found")]
    NoLeader,
    /// The replica here refused or lost it.
    #[error(transparent)]
    Here(#[from] CommandError),
    /// Another node refused it, lost it, or broke off.
    #[error(transparent)]
    There(#[from] ForwardError),
}

impl RouteError {
    /// Whether the command may take effect all the same.
    #[must_use]
    pub fn may_have_happened(&self) -> bool {
        match self {
            RouteError::NoLeader | RouteError::LevelTooLow { .. } => false,
            RouteError::Here(error) => error.may_have_happened(),
            RouteError::There(error) => forwarded::may_have_happened(error),
        }
    }

    /// Whether trying again may help, and can't double anything.
    fn is_worth_another_try(&self) -> bool {
        match self {
            RouteError::NoLeader | RouteError::LevelTooLow { .. } => false,
            RouteError::Here(error) => error.is_not_leader(),
            RouteError::There(error) => forwarded::is_not_leader(error),
        }
    }
}

/// Finds the replica that must act. Cheap to clone.
#[derive(Clone)]
pub struct Router {
    node: NodeId,
    driver: DriverHandle<Machine>,
    peers: Peers,
    hops: Hops,
    tls: Tls,
    catalog_view: View,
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
        Router { node, driver, peers, hops, tls, catalog_view, timeout }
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

    /// How this node speaks TLS, with them and with clients.
    #[must_use]
    pub fn tls(&self) -> &Tls {
        &self.tls
    }

    /// The ways to them, for requests that they have to answer.
    #[must_use]
    pub fn hops(&self) -> &Hops {
        &self.hops
    }

    /// The catalog as applied here.
    #[must_use]
    pub fn catalog(&self) -> Arc<Catalog> {
        catalog_of(&self.catalog_view.borrow())
    }

    /// The catalog as it changes.
    #[must_use]
    pub fn catalog_view(&self) -> View {
        self.catalog_view.clone()
    }

    /// Who leads `group`: what the replica here knows, or what the leader reported, whichever is of the higher term.
    #[must_use]
    pub fn leader(&self, group: GroupId) -> Leader {
        let here = self.driver.look(group, |view| (view.leader.map(ReplicaId::node), view.term));
        let known = here.map_or(Term::default(), |(_, term)| term);
        let catalog = self.catalog();
        // The last report of a lost group stands for ever, and its node may be up with an empty directory.
        match (here, catalog.leader(group).filter(|_| !catalog.partition(group).is_some_and(|it| it.is_lost()))) {
            (_, Some(reported)) if reported.term > known && reported.node != self.node => {
                Leader::At(reported.node, reported.term)
            }
            (Some((Some(node), term)), _) if node == self.node => Leader::Here(term),
            (Some((Some(node), term)), _) => Leader::At(node, term),
            // A replica here that knows of no leader in this term makes a report of an older term worthless.
            (Some((None, _)), Some(_)) => Leader::Nobody,
            _ => Leader::Nobody,
        }
    }

    /// The same, if it is this node.
    #[must_use]
    pub fn leadership(&self, group: GroupId) -> Option<Leadership> {
        let Leader::Here(term) = self.leader(group) else { return None };
        Some(Leadership { group, term })
    }

    /// Its node, whichever that is.
    #[must_use]
    pub fn leaders_node(&self, group: GroupId) -> Option<NodeId> {
        match self.leader(group) {
            Leader::Here(_) => Some(self.node),
            Leader::At(node, _) => Some(node),
            Leader::Nobody => None,
        }
    }

    /// The nodes that can be reached from here, this one among them.
    #[must_use]
    pub fn up(&self) -> BTreeSet<NodeId> {
        let peers = self.peers.status().into_iter().filter(|peer| peer.connected).map(|peer| peer.node);
        peers.chain([self.node]).collect()
    }

    /// Another node that hosts a partition and can be reached: its leader if that can.
    #[must_use]
    pub fn reachable_host(&self, partition: &CatalogPartition) -> Option<NodeId> {
        let (leader, up) = (self.leaders_node(partition.group), self.up());
        let hosts = partition.members.nodes().into_iter().filter(|node| *node != self.node && up.contains(node));
        hosts.min_by_key(|node| (Some(*node) != leader, *node))
    }

    /// Voters' nodes of a group that this node has no connection to.
    #[must_use]
    pub fn missing(&self, group: GroupId) -> Vec<NodeId> {
        let up = self.up();
        self.members(group).into_iter().filter(|node| !up.contains(node)).collect()
    }

    /// Whether so many nodes of a group are missing that the others are no majority.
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

    /// Proposes a command wherever the leader is, and waits for the result.
    ///
    /// # Errors
    /// [`RouteError`]; it tells *did not happen* from *may have happened*.
    pub async fn propose(&self, group: GroupId, command: Bytes) -> Result<Committed, RouteError> {
        self.hold_level(&command).await?;
        let deadline = Instant::now() + self.timeout;
        loop {
            let error = match self.leaders_node(group) {
                Some(node) => {
                    let proposed = match node == self.node {
                        true => self.driver.propose(group, None, command.clone()).await.map_err(RouteError::from),
                        // What few appends need is put elsewhere: each of them has this future's size written anew.
                        false => Box::pin(self.propose_at(node, group, command.clone())).await,
                    };
                    match proposed {
                        Ok(committed) => return Ok(committed),
                        Err(error) if !error.is_worth_another_try() => return Err(error),
                        Err(error) => error,
                    }
                }
                None => RouteError::NoLeader,
            };
            if Instant::now() >= deadline {
                return Err(error);
            }
            Box::pin(self.something_changes(group)).await;
        }
    }

    /// Proposes what this node decided as a leader. It enters the log in that term or not at all, and is never passed on:
    /// another leader decides by itself.
    ///
    /// # Errors
    /// As [`Router::propose`].
    pub async fn propose_as(&self, leadership: Leadership, command: Bytes) -> Result<Committed, RouteError> {
        self.hold_level(&command).await?;
        Ok(self.driver.propose(leadership.group, Some(leadership.term), command).await?)
    }

    /// An older program must never meet a newer command: its replica would stop.
    ///
    /// A cluster that was just founded comes to its level within moments. Until then its nodes can't be told from older
    /// programs, so an older cluster refuses after the same wait.
    ///
    /// # Errors
    /// `LevelTooLow` if the cluster has not come to the command's level.
    pub async fn hold_level(&self, command: &Bytes) -> Result<(), RouteError> {
        let wanted = Machine::level_of(command).unwrap_or(Level::FIRST);
        if wanted == Level::FIRST || self.catalog().level() >= wanted {
            return Ok(());
        }
        let risen = Box::pin(self.catalog_when(LEVEL_TIMEOUT, |catalog| catalog.level() >= wanted)).await;
        risen.map(drop).ok_or_else(|| RouteError::LevelTooLow { wanted, level: self.catalog().level() })
    }

    /// Proposes a command at one node, here or over one hop, once.
    ///
    /// The command's place among those to the same node is taken when this is called, before the future is first
    /// polled, if it goes over the hop.
    pub fn propose_at(
        &self,
        node: NodeId,
        group: GroupId,
        command: Bytes,
    ) -> impl std::future::Future<Output = Result<Committed, RouteError>> + Send + 'static {
        if node == self.node {
            let driver = self.driver.clone();
            return Either::Left(async move { driver.propose(group, None, command).await.map_err(RouteError::from) });
        }
        Either::Right(pass_command_on(&self.peers, node, group, command).err_into())
    }

    /// Waits until a leader may have become known: the group's own view or the catalog changed, or a moment passed.
    async fn something_changes(&self, group: GroupId) {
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
            // Whoever would tell is gone: the node is ending, or the group was dropped. That is no change, and coming
            // back at once would keep the caller's loop from ever yielding.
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

    /// The catalog as applied here, once it is as wanted. `None` if that takes too long, or the node ends.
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
