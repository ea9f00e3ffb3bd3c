//! The cluster's feature level, as requests see it.

use super::{Cause, Service};
use balsa_common::level::Level;
use balsa_state::catalog::Catalog;
use std::sync::Arc;

impl Service {
    /// Whether all nodes run 0.4.0 or later.
    #[must_use]
    pub fn is_at_level_4(&self) -> bool {
        self.router().catalog().level() >= Level(4)
    }

    /// A new cluster starts at the first level, like one that is being upgraded from 0.1.0, but all its nodes run this
    /// release.
    pub(super) fn is_new_cluster(&self) -> bool {
        let catalog = self.router().catalog();
        catalog.level() == Level::FIRST
            && catalog.nodes().all(|node| node.program().version == env!("CARGO_PKG_VERSION"))
    }

    /// The current catalog, for a request whose outcome depends on the feature level. Waits briefly for a new cluster
    /// to reach its level, so that its first requests are not treated as those of an old one.
    pub(super) async fn catalog_with_level(&self) -> Result<Arc<Catalog>, Cause> {
        let catalog = self.newest_catalog().await?;
        if catalog.level() > Level::FIRST {
            return Ok(catalog);
        }
        if self.is_new_cluster() {
            let _ = self.router().await_level(Level(2)).await; // the caller handles a level that stays low
        }
        Ok(self.router().catalog())
    }
}
