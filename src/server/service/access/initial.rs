//! Turns permissions on in a new cluster, before it serves its first client.

use super::AccessControl;
use balsa_access::{AccessChange, ROOT};
use slog::{info, warn};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, Instant};

const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

impl AccessControl<'_> {
    /// Adds an administrator and turns permissions on, unless users or permissions were ever changed.
    /// Completes once this node has applied such a change, whichever node proposed it.
    pub async fn add_initial_administrator(self, name: &Arc<str>, password: Option<&str>) {
        let mut warned_at = Instant::now();
        while !self.applied_access().is_in_use() {
            let Err(reason) = self.try_to_add(name, password).await else { continue };
            if warned_at.elapsed() > WARNING_INTERVAL {
                warned_at = Instant::now();
                warn!(self.guard.log, "refusing clients until initial_administrator is applied"; "reason" => reason,
                    "advice" => "start all initial members, each with tls_nodes = \"only\"");
            }
            sleep(RETRY_INTERVAL).await;
        }
        if !self.all_rights_are_on() {
            warn!(self.guard.log, "permissions are off: initial_administrator is ignored, because this cluster has had users";
                "advice" => "run `balsa rights on`; see `balsa manual security/switching-permissions-on`");
        }
    }

    async fn try_to_add(self, name: &Arc<str>, password: Option<&str>) -> Result<(), String> {
        // A node that lags must not undo what an administrator has changed since.
        let catalog = self.router.fresh_catalog().await.map_err(|error| error.to_string())?;
        if catalog.access().is_in_use() {
            return Ok(());
        }
        let mut changes = vec![
            AccessChange::AddUser(name.clone()),
            AccessChange::Assign { user: name.clone(), role: ROOT.into() },
            AccessChange::SwitchKeys(true),
            AccessChange::SwitchRest(true),
        ];
        if let Some(password) = password {
            changes.extend(AccessChange::set_password(name, password.as_bytes(), self.service.new_secret()));
        }
        self.check_switches(&changes).map_err(|error| error.to_string())?;
        self.agree_on_access(changes).await.map_err(|cause| cause.to_string())?;
        info!(self.guard.log, "permissions are on"; "administrator" => &**name);
        Ok(())
    }
}
