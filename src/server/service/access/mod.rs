//! Authentication and authorization.
//!
//! A request enters through [`AccessControl::enter`] (`login`), which returns a service bound to its [`Caller`]. Each
//! operation then checks every resource with `authorize` before it proposes or reads anything. Both steps use the local
//! catalog, and never contact a majority. `changes` modifies users and permissions, `audit` writes the audit log, and
//! `table` lists the permissions that each request needs. `external` and `issuer_keys` serve identity providers,
//! and `revoke` ends tokens early.
//!
//! [`AccessControl`] owns the audit log and the password checks, and changes only the catalog. It calls no other
//! capability.

mod audit;
mod authorize;
mod authors;
mod caller;
mod changes;
mod external;
mod implied;
mod initial;
mod issuer_keys;
mod keys;
mod login;
mod revoke;
mod scram;
pub mod table;
#[cfg(test)]
mod tests;
mod token;

pub use caller::Unproven;
pub use changes::AccessChanged;
pub use scram::Scram;

pub(super) use caller::Caller;

use super::Service;
use crate::router::{catalog_of, Router};
use balsa_common::ids::Revision;
use balsa_common::watch;
use balsa_state::access::Access;
use futures::future::BoxFuture;
use slog::Logger;
use std::sync::{Arc, OnceLock};

/// What all callers of a node share.
pub(super) struct Guard {
    audit: audit::Audit,
    passwords: login::Passwords,
    logins: external::Logins,
    issuer_keys: issuer_keys::IssuerKeys,
    /// The listeners that serve no client without a login, by name; `None` is the default one.
    closed_listeners: OnceLock<Vec<Option<Arc<str>>>>,
    log: Logger,
    /// Wakes open streams. The catalog's own view would wake them at each change of a leader.
    revision: watch::Sender<Revision>,
}

impl Guard {
    pub fn new(log: Logger) -> Guard {
        let revision = watch::Sender::new(Revision::ZERO);
        let (passwords, logins, issuer_keys, closed_listeners) = Default::default();
        Guard { audit: audit::Audit::new(log.clone()), passwords, logins, issuer_keys, closed_listeners, log, revision }
    }
}

/// Authenticates and authorizes callers, and changes users and permissions.
#[derive(Clone, Copy)]
pub struct AccessControl<'a> {
    service: &'a Service,
    router: &'a Router,
    guard: &'a Guard,
}

impl Service {
    #[inline]
    #[must_use]
    pub fn access(&self) -> AccessControl<'_> {
        AccessControl { service: self, router: self.router(), guard: &self.shared.access }
    }

    /// The same service as a caller may use it.
    fn of(&self, caller: Caller) -> Service {
        if let caller::Identity::User(name, _) = &caller.identity {
            caller.account.set_user(name.clone());
        }
        Service { shared: self.shared.clone(), caller: Arc::new(caller), meter: None }
    }

    /// What protocols start from: one that forgot to let its caller enter would speak for nobody, not for the node.
    #[must_use]
    pub fn of_nobody(&self) -> Service {
        self.of(Caller { must_log_in: !self.access().closed_listeners().is_empty(), ..Caller::nobody() })
    }

    /// For what the node does in its own name, once the caller was judged.
    pub(super) fn of_node(&self) -> Service {
        self.of(Caller::node())
    }
}

impl<'a> AccessControl<'a> {
    /// Makes these listeners refuse clients without a login, even while permissions are off. Only the first call has an effect.
    pub fn close_listeners(self, names: Vec<Option<Arc<str>>>) {
        let _ = self.guard.closed_listeners.set(names);
    }

    fn closed_listeners(self) -> &'a [Option<Arc<str>>] {
        self.guard.closed_listeners.get().map_or(&[], Vec::as_slice)
    }

    /// Users and rights, as this node has applied them.
    fn applied_access(self) -> Arc<Access> {
        self.router.catalog().access().clone()
    }

    /// Changes whenever rights do: open streams are judged again then.
    #[must_use]
    pub fn access_changes(self) -> watch::Receiver<Revision> {
        self.guard.revision.subscribe()
    }

    /// A task of the node: tells open streams of new rights, and the log of counted refusals, and refreshes issuers' keys.
    #[must_use]
    pub fn follow_access(self) -> BoxFuture<'static, ()> {
        let service = self.service.clone();
        Box::pin(async move {
            let access = service.access();
            let wake_streams = async {
                let mut view = access.router.catalog_view();
                loop {
                    let revision = catalog_of(&view.borrow_and_update()).access().revision();
                    access.guard.revision.send_if_modified(|known| std::mem::replace(known, revision) != revision);
                    if view.changed().await.is_err() {
                        return;
                    }
                }
            };
            futures::join!(
                wake_streams,
                access.sum_up_refusals(),
                access.keep_keys_current(),
                access.replace_old_secret()
            );
        })
    }
}
