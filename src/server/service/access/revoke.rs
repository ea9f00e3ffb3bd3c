//! Ends tokens before they expire: one at a logout, and all whose signing key may be in a backup.

use super::AccessControl;
use crate::router::catalog_of;
use crate::service::{Cause, ServiceError};
use balsa_access::AccessChange;
use balsa_state::access::LEVEL_OF_REVOCATIONS;
use balsa_state::catalog::Catalog;
use std::time::Duration;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// A logout is kept so much longer than its token lasts, because another node's clock may be behind.
const CLOCK_MARGIN_MS: u64 = 3_600_000;

/// Whether the next change of users or permissions must replace the signing key.
pub(super) fn must_replace_secret(catalog: &Catalog) -> bool {
    catalog.supports(LEVEL_OF_REVOCATIONS) && catalog.access().has_old_secret()
}

impl AccessControl<'_> {
    /// Ends the token with which the caller came, and its streams. It waits some seconds until all nodes know.
    ///
    /// # Errors
    /// If the caller has no valid token, or the cluster cannot store the logout.
    pub async fn log_out(self) -> Result<(), ServiceError> {
        let caller = &self.service.caller;
        let user = caller.user(&self.applied_access()).map_err(Cause::Unauthenticated)?.clone();
        let token = caller.token.ok_or_else(|| Cause::Invalid("only a login with a token can be ended".into()))?;
        if !self.router.catalog().supports(LEVEL_OF_REVOCATIONS) {
            return Err(Cause::Invalid(format!("ending a token needs feature level {LEVEL_OF_REVOCATIONS}")).into());
        }
        let mut now = self.service.clock().now();
        now.0 = now.0.saturating_sub(CLOCK_MARGIN_MS);
        let change = AccessChange::LogOut { user, token, now };
        self.audited(change.to_string(), self.agree_on_access(vec![change])).await?;
        self.await_nodes().await;
        Ok(())
    }

    /// Replaces the signing key once the feature level allows it. Every node tries, and the first one succeeds.
    pub(super) async fn replace_old_secret(self) {
        let is_due = |catalog: &Catalog| catalog.access().is_in_use() && must_replace_secret(catalog);
        let mut view = self.router.catalog_view();
        while self.applied_access().has_old_secret() {
            if view
                .wait_for(|view| is_due(&catalog_of(view)) || !catalog_of(view).access().has_old_secret())
                .await
                .is_err()
            {
                return;
            }
            if is_due(&self.router.catalog())
                && self.service.of_node().access().agree_on_access(Vec::new()).await.is_err()
            {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }
}
