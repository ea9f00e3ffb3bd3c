//! Internal topics. Each has one partition and is created when it is first needed.

use super::{Cause, Service};
use balsa_common::ids::{GroupId, TopicId};
use balsa_state::catalog::balance::open_nodes;
use balsa_state::catalog::{CatalogCommand, CatalogPartition, TopicKind};
use std::sync::Arc;

impl Service {
    /// The one partition of the topic of a kind, if that is there.
    pub(super) fn internal_partition(&self, kind: TopicKind) -> Option<Arc<CatalogPartition>> {
        let catalog = self.router().catalog();
        catalog.partition(catalog.internal_group(kind)?).cloned()
    }

    /// The same; if it is not there it is made, unless somebody else does so meanwhile. `what` it is named in errors.
    ///
    /// # Errors
    /// If the catalog can't be changed now.
    pub(super) async fn ensure_internal(&self, kind: TopicKind, what: &str) -> Result<Arc<CatalogPartition>, Cause> {
        if let Some(partition) = self.internal_partition(kind) {
            return Ok(partition);
        }
        let failed = |error| self.route_failed(what.into(), GroupId::CATALOG, error);
        let topic = TopicId(self.new_uuid());
        // Counting nodes in a stale catalog would give too few replicas, and losing one node could lose acknowledged writes.
        let catalog = self.router().fresh_catalog().await.map_err(failed)?;
        let replication = TopicKind::internal_replication(open_nodes(&catalog));
        let create = CatalogCommand::CreateInternalTopic { topic, kind, replication, is_counted: true };
        let create = self.router().placed(create.change());
        let created = self.replicate(what, GroupId::CATALOG, create).await?;
        self.router().await_applied(created.mark).await; // if it takes longer, it is not known yet
        self.internal_partition(kind).ok_or_else(|| self.no_leader(what.into(), GroupId::CATALOG))
    }
}
