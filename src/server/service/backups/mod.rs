//! The node's part in a backup, which a client drives: `copy` serves the logs, and `last_backup` remembers when the
//! last one began.
//!
//! [`Backups`] owns the pace of copies and the time of the last backup, and proposes nothing. It calls these
//! capabilities: `access`, `recovery`, `schemas`, `verification`.

mod copy;
mod last_backup;

use super::Service;
use crate::router::Router;

/// Serves logs to backups, and remembers the last backup.
#[derive(Clone, Copy)]
pub struct Backups<'a> {
    service: &'a Service,
    router: &'a Router,
    state: &'a BackupsState,
}

#[derive(Default)]
pub(super) struct BackupsState {
    copy_pace: copy::CopyPace,
    last_backup: last_backup::LastBackup,
}

impl Service {
    #[inline]
    #[must_use]
    pub fn backups(&self) -> Backups<'_> {
        Backups { service: self, router: self.router(), state: &self.shared.backups }
    }
}
