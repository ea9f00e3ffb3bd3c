//! Reads and changes users, roles and permissions.
//!
//! A change is in force on a node once the node has applied it and has persisted that it is committed. Otherwise the
//! node could restart after a crash with the old permissions, and keep them while it is partitioned.

use super::caller::Identity;
use super::implied::{blocks_implied_by, check_password_holder, implied_by};
use super::revoke::must_replace_secret;
use super::AccessControl;
use crate::hop::Hop;
use crate::router::catalog_of;
use crate::service::error::at_most;
use crate::service::{Cause, ServiceError};
use balsa_access::{AccessChange, Operation, Permission, Refusals};
use balsa_common::ids::{NodeId, Revision};
use balsa_common::limits::ACCESS_BYTES_MAX;
use balsa_common::telemetry::listed;
use balsa_state::access::{Access, AccessCommand, AccessFault, LEVEL_OF_REVOCATIONS};
use futures::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How long a change waits for the nodes.
const NODES_TIMEOUT: Duration = Duration::from_secs(3);
const CATCH_UP_RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// How long they may take to list their refusals.
const LIST_TIMEOUT: Duration = Duration::from_millis(700);

/// A change that is agreed on.
pub struct AccessChanged {
    pub revision: Revision,
    /// These nodes may serve by earlier rights until they hear from the others.
    pub lagging: Vec<NodeId>,
}

impl AccessControl<'_> {
    /// Users, roles and rights: the newest, or without a majority those that this node knows. A user without the right to
    /// describe the cluster gets its own.
    ///
    /// # Errors
    /// `Unauthenticated`.
    pub async fn describe_access(self) -> Result<Arc<Access>, ServiceError> {
        if self.user().is_none() {
            self.permit_administration(Operation::Describe)?;
        }
        let _ = self.service.newest_catalog().await;
        let access = self.applied_access();
        if !access.is_on() || self.has(&Permission::cluster(Operation::Describe)) {
            return Ok(access);
        }
        Ok(Arc::new(self.own_access()?))
    }

    /// The revision at which they last changed.
    #[must_use]
    pub fn access_revision(self) -> Revision {
        self.applied_access().revision()
    }

    /// The nodes that take connections without TLS from other nodes. Rights stay off until there is none.
    #[must_use]
    pub fn nodes_without_tls(self) -> Vec<NodeId> {
        self.router.catalog().nodes_without_tls()
    }

    /// Makes all changes or none, and waits some seconds until they hold on all nodes.
    ///
    /// # Errors
    /// `Access` if one is refused; `Unknown` if they may have happened.
    pub async fn change_access(self, mut changes: Vec<AccessChange>) -> Result<AccessChanged, ServiceError> {
        self.permit_changes(&changes)?;
        changes.iter().try_for_each(AccessChange::check).map_err(Cause::Invalid)?;
        for change in &mut changes {
            self.supply_keys(change).await?;
        }
        // A node that was cut off must not let a deposed administrator give itself its rights back.
        self.service.newest_catalog().await?;
        self.check_login()?;
        self.permit_changes(&changes)?;
        self.check_switches(&changes)?;
        let access = self.applied_access();
        changes.iter().try_for_each(|change| check_password_holder(change, &access)).map_err(Cause::Invalid)?;
        changes.extend(implied_by(&changes, &access));
        if self.router.catalog().supports(LEVEL_OF_REVOCATIONS) {
            changes.extend(blocks_implied_by(&changes));
        }
        if !changes.is_empty() {
            self.audited(listed(&changes), self.agree_on_access(changes)).await?;
        }
        Ok(self.await_nodes().await)
    }

    /// Waits some seconds until all nodes have the changes that this one has.
    pub(super) async fn await_nodes(self) -> AccessChanged {
        let revision = self.access_revision();
        let nodes: Vec<NodeId> = self.router.catalog().nodes().map(|node| node.id).collect();
        let lagging = nodes.into_iter().map(|node| async move {
            let holds = match node == self.service.node() {
                true => self.holds_here(revision).await,
                false => timeout(NODES_TIMEOUT, self.own_hop(node).await_access(revision)).await.unwrap_or(false),
            };
            (!holds).then_some(node)
        });
        AccessChanged { revision, lagging: join_all(lagging).await.into_iter().flatten().collect() }
    }

    fn permit_changes(self, changes: &[AccessChange]) -> Result<(), ServiceError> {
        let makes_a_user = |change: &AccessChange| {
            matches!(change, AccessChange::AddUser(_) | AccessChange::SetVerifier(..) | AccessChange::Assign { .. })
        };
        match self.service.caller.identity == Identity::KeyHolder && changes.iter().all(makes_a_user) {
            true => Ok(()),
            false => self.permit_administration(Operation::Alter),
        }
    }

    pub(super) fn check_switches(self, changes: &[AccessChange]) -> Result<(), ServiceError> {
        let switches_rest = changes.contains(&AccessChange::SwitchRest(true));
        if switches_rest {
            // The caller shows that it can switch them off again. etcd's clients can't: they log in once rights are on.
            self.enforce(|_| true, || Permission::cluster(Operation::Alter))?;
        }
        let open = self.nodes_without_tls();
        if (switches_rest || changes.contains(&AccessChange::SwitchKeys(true))) && !open.is_empty() {
            return Err(Cause::Invalid(format!(
                "permissions require TLS-only connections between all nodes, or anyone could impersonate a node; \
                 these nodes still accept plaintext: {}. See `balsa manual tls`",
                listed(open)
            ))
            .into());
        }
        Ok(())
    }

    pub(super) async fn agree_on_access(self, mut changes: Vec<AccessChange>) -> Result<(), Cause> {
        let last_requested = changes.len().saturating_sub(1);
        changes.extend(must_replace_secret(&self.router.catalog()).then_some(AccessChange::ReplaceOldSecret));
        let command = AccessCommand { secret: self.service.new_secret(), changes };
        let proposal = command.change();
        at_most("the size of these changes in bytes", proposal.command.len(), ACCESS_BYTES_MAX)?;
        self.service.change_catalog("users and permissions", proposal).await.map_err(|cause| {
            let Cause::Rejected { rejection, .. } = cause else { return cause };
            let fault = AccessFault::from_rejection(rejection);
            let named = fault.and_then(|(fault, number)| {
                Some((fault, command.changes.get(number.min(last_requested))?.to_string()))
            });
            named.map_or(cause, |(fault, change)| Cause::Access { change, fault })
        })
    }

    /// Use the node's own identity: the caller may have just revoked its own permissions.
    fn own_hop(self, node: NodeId) -> Hop {
        self.service.of_node().hop(node).for_read()
    }

    async fn holds_here(self, revision: Revision) -> bool {
        let mut view = self.router.catalog_view();
        let durable = async {
            let applied = view.wait_for(|view| catalog_of(view).revision() >= revision).await.ok()?.applied;
            view.wait_for(|view| view.durable_commit >= applied).await.ok().map(drop)
        };
        revision == Revision::ZERO || matches!(timeout(NODES_TIMEOUT, durable).await, Ok(Some(())))
    }

    /// Waits until a node that starts knows the rights that it knew before, or those that held when it `joined`. An empty
    /// catalog would let everybody in.
    pub async fn recall_access(self, joined: Revision) {
        let mut view = self.router.catalog_view();
        let committed = view.borrow().durable_commit;
        let recalled =
            view.wait_for(|view| view.applied >= committed && catalog_of(view).revision() >= joined).await.is_ok();
        if !recalled {
            std::future::pending().await // the node is ending
        }
    }

    /// Waits until a node that starts has the changes that it missed, or for some seconds if it finds no majority.
    pub async fn catch_up_on_access(self) {
        // Permissions cannot have been turned on while a node accepts plaintext.
        if !self.applied_access().is_on() && !self.nodes_without_tls().is_empty() {
            return;
        }
        let caught_up = async {
            while self.service.newest_catalog().await.is_err() {
                sleep(CATCH_UP_RETRY_INTERVAL).await;
            }
        };
        let _ = timeout(NODES_TIMEOUT, caught_up).await;
    }

    /// Waits until the rights of a revision hold on this node.
    ///
    /// # Errors
    /// If that takes more than some seconds.
    pub async fn await_access(self, revision: Revision) -> Result<(), ServiceError> {
        self.permit_administration(Operation::Describe)?;
        let late = || {
            Cause::Overloaded(format!("this node has not yet received the permissions of revision {revision}")).into()
        };
        self.holds_here(revision).await.then_some(()).ok_or_else(late)
    }

    /// What this node, or all nodes, were asked within the last day that the present rights don't permit.
    ///
    /// # Errors
    /// Without the right to describe the cluster.
    pub async fn refusals(self, local_only: bool) -> Result<Refusals, ServiceError> {
        self.permit_administration(Operation::Describe)?;
        let (mut all, catalog) = (self.refusals_here(), self.router.catalog());
        let others = catalog.nodes().map(|node| node.id).filter(|node| !local_only && *node != self.service.node());
        let others: Vec<NodeId> = others.collect();
        let lists = join_all(others.iter().map(|node| timeout(LIST_TIMEOUT, self.own_hop(*node).refusals()))).await;
        for (node, list) in others.into_iter().zip(lists) {
            let Ok(Some(list)) = list else {
                all.silent_nodes.push(node);
                continue;
            };
            all.unlisted += list.unlisted;
            list.counts.into_iter().for_each(|(refusal, count)| *all.counts.entry(refusal).or_default() += count);
        }
        Ok(all)
    }
}
