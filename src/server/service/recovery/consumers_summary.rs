//! Reports what backups and recoveries need to know of `:consumers`, whose state may be too large to send to them.

use super::Recovery;
use crate::hop::ConsumersSummary;
use crate::service::Cause;
use balsa_common::background;
use balsa_common::ids::{GroupId, NodeId, Offset};
use tokio::sync::oneshot;

impl Recovery<'_> {
    /// The summary of this node's replica of `group`. See [`ConsumersSummary::of`] for `cut`.
    pub(in crate::service) async fn consumers_summary(
        self,
        group: GroupId,
        cut: Option<(GroupId, Offset)>,
    ) -> Result<ConsumersSummary, Cause> {
        let unknown =
            || Cause::Overloaded(format!("node {} does not have these committed offsets", self.service.node()));
        let consumers = self.router.driver().look(group, |view| view.machine.consumers().cloned());
        let consumers = consumers.flatten().ok_or_else(unknown)?;
        let catalog = self.router.catalog();
        let cut = cut.map(|(group, end)| catalog.partition(group).map(|it| ((it.topic, it.number), end)));
        let cut = cut.map(|known| known.ok_or_else(unknown)).transpose()?;
        let (reply, summary) = oneshot::channel();
        background::spawn(async move { drop(reply.send(ConsumersSummary::of(&consumers, cut))) });
        summary.await.map_err(|_| Cause::ShuttingDown)
    }

    /// The same of any node's replica; `None` if the node does not answer.
    pub(super) async fn consumers_summary_at(
        self,
        node: NodeId,
        group: GroupId,
        cut: (GroupId, Offset),
    ) -> Option<ConsumersSummary> {
        if node == self.service.node() {
            return self.consumers_summary(group, Some(cut)).await.ok();
        }
        self.service.hop(node).consumers_summary(group, cut).await
    }
}
