//! Partition leaders and replicas, errors for a missing leader, and leadership transfers.

use super::{Cause, Service, ServiceError, Target};
use crate::hop::Hop;
use crate::router::{self, RouteError};
use balsa_client::Leader;
use balsa_common::ids::{GroupId, NodeId};
use balsa_group::driver::{forwarded, CommandError};
use balsa_group::effects::ProposeError;
use balsa_peers::health::HealthTable;
use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;

/// The outcome of [`Service::read_replica`].
pub enum Served<T> {
    Here(T),
    /// Nothing was read. This leads to a node with a replica.
    Elsewhere(Hop),
}

impl Service {
    /// This node.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.router().node()
    }

    /// `None` until a joining node has the cluster metadata.
    #[must_use]
    pub fn cluster_id(&self) -> Option<balsa_common::ids::ClusterId> {
        self.router().catalog().cluster().map(|cluster| cluster.id)
    }

    /// Whether a restore or a recovery created this cluster.
    #[must_use]
    pub fn is_restored(&self) -> bool {
        self.router().catalog().is_restored()
    }

    /// The way to another node, for a request that it has to answer. It speaks for the caller there.
    #[must_use]
    pub fn hop(&self, node: NodeId) -> Hop {
        let address = self.router().catalog().node(node).map(|node| node.client_address.to_string());
        let hop = self.router().hops().to(node, address.unwrap_or_default());
        hop.on_behalf_of(&self.access().caller_header()).over(self.caller.channels.clone())
    }

    /// Who leads a partition, as far as this node knows.
    #[must_use]
    pub fn leader(&self, target: &Target) -> Option<Leader> {
        self.leader_of(target.group())
    }

    /// The other node that leads a partition; `None` if this one does, or knows of none.
    #[must_use]
    pub fn leads_elsewhere(&self, topic: &str, partition: u32) -> Option<NodeId> {
        let group = *self.router().catalog().topic(topic)?.groups.get(partition as usize)?;
        self.router().leader_node(group).filter(|node| *node != self.node())
    }

    pub(super) fn leader_of(&self, group: GroupId) -> Option<Leader> {
        let (node, term) = match self.router().leader(group) {
            router::Leader::Here(term) => (self.node(), term),
            router::Leader::At(node, term) => (node, term),
            router::Leader::Nobody => return None,
        };
        Some(Leader { node, term, address: self.client_address(node) })
    }

    /// An error about a partition: it names who leads.
    #[must_use]
    pub fn error_at(&self, target: &Target, cause: Cause) -> ServiceError {
        ServiceError { cause, leader: self.leader(target).map(Box::new) }
    }

    /// Whether this node has a replica of the partition that serves reads.
    #[must_use]
    pub fn has_replica(&self, target: &Target) -> bool {
        self.router().driver().view(target.group()).is_some()
    }

    /// Runs `read` on the local replica. If there is none, or it is removed meanwhile, the caller must forward the read.
    /// A read that was forwarded already (`passed_on`) fails instead.
    ///
    /// # Errors
    /// Those of `read`; `NoLeader` or `NoQuorum` if no node with a replica can be reached.
    pub async fn read_replica<T>(
        &self,
        target: &Target,
        passed_on: bool,
        read: impl Future<Output = Result<T, ServiceError>>,
    ) -> Result<Served<T>, ServiceError> {
        if self.has_replica(target) {
            match read.await {
                Err(ServiceError { cause: Cause::Command { source, .. }, .. }) if source.is_replica_gone() => {}
                read => return read.map(Served::Here),
            }
        }
        let nowhere = || self.error_at(target, self.no_leader(target.to_string(), target.group()));
        let node = self.router().reachable_host(&target.partition).filter(|_| !passed_on).ok_or_else(nowhere)?;
        Ok(Served::Elsewhere(self.hop(node).for_read()))
    }

    /// What a routing failure means to the client. Wherever a majority may be what is lacking, it names the nodes out
    /// of reach.
    pub(super) fn route_failed(&self, what: String, group: GroupId, error: RouteError) -> Cause {
        if error.may_have_happened() {
            return Cause::Unknown { what, reason: error.to_string(), missing: self.router().missing(group) };
        }
        match error {
            RouteError::Here(CommandError::Propose(ProposeError::NoQuorum { silent, .. })) => {
                // A replica knows of silence in its own group alone, a follower of its leader's alone; the links know
                // the rest.
                let silent: BTreeSet<NodeId> = silent.iter().map(|replica| replica.node()).collect();
                self.without(what, group, silent)
            }
            RouteError::LevelTooLow { .. } => Cause::Invalid(error.to_string()),
            RouteError::Here(source) if !source.is_not_leader() => Cause::Command { what, source },
            RouteError::There(error) if forwarded::is_disk_full(&error) => {
                let full = self.router().leader_node(group).into_iter().collect();
                Cause::Command { what, source: CommandError::DiskFull { group, full } }
            }
            RouteError::There(error) if forwarded::is_overload(&error) => Cause::Overloaded(format!("{what}: {error}")),
            _ => self.no_leader(what, group),
        }
    }

    /// Nobody leads `group`: for a moment, or because too many nodes are missing.
    pub(super) fn no_leader(&self, what: String, group: GroupId) -> Cause {
        self.without(what, group, BTreeSet::new())
    }

    /// Nobody leads, with these nodes silent, and those that cannot be reached.
    fn without(&self, what: String, group: GroupId, mut missing: BTreeSet<NodeId>) -> Cause {
        missing.extend(self.router().missing(group));
        let missing: Vec<NodeId> = missing.into_iter().collect();
        if self.router().lacks_majority(group, &missing) {
            Cause::NoQuorum { what, missing }
        } else {
            Cause::NoLeader { what, missing }
        }
    }

    /// The nodes that answer, this one among them.
    #[must_use]
    pub fn up(&self) -> BTreeSet<NodeId> {
        self.router().up()
    }

    /// Which nodes are slow, which links are bad, and which replicas lag.
    #[must_use]
    pub fn health(&self) -> Arc<HealthTable> {
        self.router().peers().health()
    }

    /// Whether this node may be on the minority side of a network partition. Nodes that refuse connections count as stopped.
    #[must_use]
    pub fn may_be_isolated(&self) -> bool {
        self.router().peers().is_any_silent() && self.up().len() <= self.router().catalog().nodes().count() / 2
    }
}
