//! Proposes a command on behalf of the service, waits for the commit, and decodes the result.
//!
//! A caller whose next step reads the local replica then passes the [`CommitMark`] to `Router::await_applied`.

use super::{Cause, Service};
use crate::router::{CommitMark, RouteError};
use balsa_common::ids::TimestampMs;
use balsa_common::ids::{GroupId, Revision};
use balsa_common::results::CommandResult;
use balsa_group::driver::CommandError;
use balsa_group::driver::{Committed, Leadership};
use balsa_state::catalog::Catalog;
use balsa_state::proposal::Proposal;
use bytes::Bytes;
use std::fmt::Display;
use std::sync::Arc;

/// A command that was committed and accepted.
pub(super) struct Agreed<R> {
    pub reply: R,
    pub mark: CommitMark,
    /// The log time of its entry.
    pub timestamp: TimestampMs,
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
        self.reply(&what, group, proposal.read, committed)
    }

    /// The same for what this node decided as a leader.
    pub(super) async fn replicate_as<R>(
        &self,
        what: &str,
        leader: Leadership,
        proposal: Proposal<R>,
    ) -> Result<Agreed<R>, Cause> {
        let committed = self.router().propose_as(leader, proposal.command).await;
        self.reply(&what, leader.group, proposal.read, committed)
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

    /// Decodes the outcome of a proposal with its `read`.
    ///
    /// # Errors
    /// As for [`Service::replicate`]. A result that cannot be decoded is `Unknown`, since the command has taken effect.
    pub(super) fn reply<R>(
        &self,
        what: &dyn Display,
        group: GroupId,
        read: fn(u64, u64, Bytes) -> Option<R>,
        committed: Result<Committed, RouteError>,
    ) -> Result<Agreed<R>, Cause> {
        let committed = committed.map_err(|error| self.route_failed(what.to_string(), group, error))?;
        let (mark, timestamp) = (CommitMark::of(group, &committed), committed.timestamp);
        let reply = match committed.result {
            CommandResult::Rejected(rejection) => return Err(Cause::Rejected { what: what.to_string(), rejection }),
            CommandResult::Done { value, extra } => read(value, extra, committed.answer),
            CommandResult::Stepped { value, tail } => read(value, tail.0, committed.answer),
            CommandResult::Appended { .. } | CommandResult::Repeated { .. } => None,
        };
        let reason = || "the change is committed, but its result cannot be decoded".into();
        let reply =
            reply.ok_or_else(|| Cause::Unknown { what: what.to_string(), reason: reason(), missing: Vec::new() })?;
        Ok(Agreed { reply, mark, timestamp })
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stub::serving::ServingNode;
    use balsa_common::ids::{Offset, ProducerId};
    use balsa_state::consumers::CoordinatorCommand;
    use balsa_state::partition::{QueueChange, QueueCommand};

    /// Commits a proposal, and checks that its answer is decoded, but not once it is cut short.
    fn reply_unless_damaged<R>(node: &ServingNode, group: GroupId, proposal: Proposal<R>) -> R {
        let committed = node.driver().group(group).agree(&proposal.command);
        let damaged = Committed { answer: committed.answer.slice(1..), ..committed.clone() };
        let refused = node.service.reply(&"it", group, proposal.read, Ok(damaged)).err();
        assert!(matches!(refused, Some(Cause::Unknown { .. })), "{refused:?}");
        node.service.reply(&"it", group, proposal.read, Ok(committed)).unwrap().reply
    }

    #[tokio::test]
    async fn a_damaged_epoch_is_an_unknown_outcome_and_not_a_concurrent_transaction() {
        let node = ServingNode::among(1).await;
        let init = CoordinatorCommand::Init { id: "a".into(), timeout_ms: 1_000, current: None, unused: ProducerId(7) };
        let accepted = reply_unless_damaged(&node, node.coordinate(), init.proposal());
        assert_eq!((accepted.value, accepted.epoch), (7, Some(0)));
    }

    #[tokio::test]
    async fn damaged_deliveries_are_an_unknown_outcome_and_not_an_empty_queue() {
        let node = ServingNode::among(1).await;
        let open = QueueCommand { group: "g".into(), change: QueueChange::Open { start: Offset::ZERO } };
        assert!(reply_unless_damaged(&node, node.topic("t", 1, 1)[0], open.proposal()).is_empty());
    }
}
