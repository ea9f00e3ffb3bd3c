//! Proposes a command on behalf of the service, waits for the commit, and decodes the result.
//!
//! A caller whose next step reads the local replica then passes the [`CommitMark`] to `Router::await_applied`.

use super::{Cause, Service};
use crate::router::{CommitMark, RouteError};
use balsa_common::ids::{GroupId, Revision};
use balsa_common::results::CommandResult;
use balsa_group::driver::CommandError;
use balsa_group::driver::{Committed, Leadership};
use balsa_state::catalog::Catalog;
use balsa_state::proposal::Proposal;
use bytes::Bytes;
use std::sync::Arc;

/// A command that was committed and accepted.
pub(super) struct Agreed<R> {
    pub reply: R,
    pub mark: CommitMark,
}

impl Service {
    /// Has a command agreed on, wherever its group is led. `what` it is about is named in errors.
    ///
    /// # Errors
    /// `Rejected` if the state machine refuses it; `Unknown` if it may have happened.
    pub(super) async fn replicate<R>(
        &self,
        what: &str,
        group: GroupId,
        proposal: Proposal<R>,
    ) -> Result<Agreed<R>, Cause> {
        let committed = self.router().propose(group, proposal.command).await;
        self.reply(what, group, proposal.read, committed)
    }

    /// The same for what this node decided as a leader.
    pub(super) async fn replicate_as<R>(
        &self,
        what: &str,
        leader: Leadership,
        proposal: Proposal<R>,
    ) -> Result<Agreed<R>, Cause> {
        let committed = self.router().propose_as(leader, proposal.command).await;
        self.reply(what, leader.group, proposal.read, committed)
    }

    /// Changes the catalog, and waits until the change is applied here, so that this node's next answer knows it.
    pub(super) async fn change_catalog(&self, what: &str, change: Proposal<Revision>) -> Result<(), Cause> {
        let agreed = self.replicate(what, GroupId::CATALOG, change).await?;
        self.router().await_applied(agreed.mark).await.then_some(()).ok_or_else(|| Cause::Unknown {
            what: what.into(),
            reason: "the change is committed, but this node has not applied it yet".into(),
            missing: self.router().missing(GroupId::CATALOG),
        })
    }

    fn reply<R>(
        &self,
        what: &str,
        group: GroupId,
        read: fn(u64, u64, Bytes) -> Option<R>,
        committed: Result<Committed, RouteError>,
    ) -> Result<Agreed<R>, Cause> {
        let committed = committed.map_err(|error| self.route_failed(what.into(), group, error))?;
        let mark = CommitMark::of(group, &committed);
        let reply = match committed.result {
            CommandResult::Rejected(rejection) => return Err(Cause::Rejected { what: what.into(), rejection }),
            CommandResult::Done { value, extra } => read(value, extra, committed.answer),
            CommandResult::Stepped { value, tail } => read(value, tail.0, committed.answer),
            CommandResult::Appended { .. } | CommandResult::Repeated { .. } => None,
        };
        let reason = || "the change is committed, but its result cannot be decoded".into();
        let reply = reply.ok_or_else(|| Cause::Unknown { what: what.into(), reason: reason(), missing: Vec::new() })?;
        Ok(Agreed { reply, mark })
    }

    /// The catalog at least as new as every acknowledged change.
    ///
    /// # Errors
    /// If no majority of the catalog's group answers: then that it has no leader, naming its nodes that are out of
    /// reach. It is a read, so no error of it may have happened.
    pub(super) async fn newest_catalog(&self) -> Result<Arc<Catalog>, Cause> {
        self.router().fresh_catalog().await.map_err(|error| match error {
            RouteError::Here(CommandError::ShuttingDown { .. }) => Cause::ShuttingDown,
            error => self.route_failed("the cluster metadata".into(), GroupId::CATALOG, error),
        })
    }
}
