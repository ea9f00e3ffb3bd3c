//! The cluster's feature level, as requests see it.
//!
//! Every check is `Catalog::supports` with the feature's `LEVEL_OF_` constant. A new cluster reaches its level only
//! moments after bootstrap, so a check that refuses a request waits first: here, or in `Router::await_level`.

use super::{Cause, Service};
use balsa_common::level::Level;
use balsa_state::catalog::Catalog;
use std::sync::Arc;

impl Service {
    /// Whether the cluster has reached a feature level, as far as this node knows now.
    #[must_use]
    pub fn supports(&self, level: Level) -> bool {
        self.router().catalog().supports(level)
    }

    /// The same, but first waits briefly for a new cluster to reach its level. It needs no majority.
    pub async fn will_support(&self, level: Level) -> bool {
        self.supports(level) || self.is_new_cluster() && self.router().await_level(level).await.is_ok()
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
        if catalog.supports(Level(2)) {
            return Ok(catalog);
        }
        if self.is_new_cluster() {
            let _ = self.router().await_level(Level(2)).await; // the caller handles a level that stays low
        }
        Ok(self.router().catalog())
    }

    /// The same catalog, for a request that needs a feature level.
    ///
    /// # Errors
    /// `Invalid` with the text `refusal` below that level.
    pub(super) async fn catalog_supporting(&self, level: Level, refusal: &str) -> Result<Arc<Catalog>, Cause> {
        let catalog = self.catalog_with_level().await?;
        catalog.supports(level).then_some(catalog).ok_or_else(|| Cause::Invalid(refusal.into()))
    }
}
