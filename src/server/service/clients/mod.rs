//! Reports which clients use a node's resources, and which of those run short.
//!
//! - `budgets`: the node's budgets; `workers`: threads for the computations of requests.
//! - `listing`: `balsa clients`; `owners`: who has created producer ids, producer sessions and leases.
//!
//! [`Clients`] owns the budgets and proposes nothing. It calls these capabilities: `access`, `keys`.

mod budgets;
#[cfg(not(madsim))]
mod listing;
mod owners;
mod workers;

pub use budgets::Budgets;
#[cfg(not(madsim))]
pub use listing::ClientUsage;

use super::Service;
use crate::once_a_minute::OnceAMinute;
use crate::router::Router;
use balsa_budget::resource::APPENDS;
use balsa_budget::{OpenConnections, Port, Pressure, ResourceUsage};
use balsa_common::limits::RAFT_PIPELINE_BYTES;
use balsa_group::driver::DriverStatus;
use balsa_monitoring::problem::{AffectedLog, Problem, ProblemKind};
use futures::future::BoxFuture;
use slog::warn;
use std::sync::OnceLock;
use std::time::Duration;

/// Shorter than the time for which a shortage is reported.
const LOG_CHECK_INTERVAL: Duration = Duration::from_secs(4);

/// Reports on clients and the resources that they share.
#[derive(Clone, Copy)]
pub struct Clients<'a> {
    service: &'a Service,
    router: &'a Router,
    state: &'a ClientsState,
}

#[derive(Default)]
pub(super) struct ClientsState {
    budgets: Budgets,
    /// Set when the listener begins to serve.
    connections: OnceLock<OpenConnections>,
    owners: owners::Owners,
}

impl Service {
    #[inline]
    #[must_use]
    pub fn clients(&self) -> Clients<'_> {
        Clients { service: self, router: self.router(), state: &self.shared.clients }
    }
}

impl Clients<'_> {
    pub(crate) fn attach(self, connections: OpenConnections) {
        let _ = self.state.connections.set(connections);
    }

    /// The use of each resource of this node.
    #[must_use]
    pub fn usage(self) -> Vec<ResourceUsage> {
        let mut all = self.usage_of_budgets();
        all.extend(self.state.connections.get().map(OpenConnections::usage));
        all
    }

    fn usage_of_budgets(self) -> Vec<ResourceUsage> {
        let mut all = self.state.budgets.usage();
        if let Some(open) = self.state.connections.get() {
            all.extend([open.handshakes(Port::Clients).usage(), open.handshake_steps(Port::Clients).usage()]);
        }
        all
    }

    pub(super) fn problems(self, driver: &DriverStatus) -> Vec<Problem> {
        let shortages = self.usage().into_iter().filter_map(|usage| self.shortage(&usage));
        shortages.chain(self.journal_shortage(driver)).chain(self.lease_problem()).collect()
    }

    fn shortage(self, usage: &ResourceUsage) -> Option<Problem> {
        let kind = match usage.pressure {
            Pressure::None => return None,
            Pressure::Scarce => ProblemKind::ResourceScarce,
            Pressure::Exhausted => ProblemKind::ResourceExhausted,
        };
        Some(Problem { detail: usage.to_string(), ..Problem::of_node(kind, self.service.node()) })
    }

    fn journal_shortage(self, driver: &DriverStatus) -> Option<Problem> {
        let (largest, _) = driver.backlog.iter().max_by_key(|(_, bytes)| bytes)?;
        let bytes: usize = driver.backlog.iter().map(|(_, bytes)| bytes).sum();
        (bytes as u64 > 2 * RAFT_PIPELINE_BYTES).then(|| Problem {
            log: AffectedLog::of(&self.router.catalog(), *largest),
            detail: APPENDS.text(bytes),
            ..Problem::of_node(ProblemKind::JournalBusy, self.service.node())
        })
    }

    /// A task of the node, which logs each exhausted resource once a minute.
    #[must_use]
    pub fn log_shortages(self) -> BoxFuture<'static, ()> {
        let (service, logged) = (self.service.clone(), OnceAMinute::default());
        Box::pin(async move {
            loop {
                tokio::time::sleep(LOG_CHECK_INTERVAL).await;
                let clients = service.clients();
                let exhausted = clients.usage().into_iter().filter(|usage| usage.pressure == Pressure::Exhausted);
                let budgets = exhausted.filter_map(|usage| Some((usage.resource.name, clients.shortage(&usage)?)));
                let stored = clients.recent_producer_problems().into_iter().chain(clients.lease_problem());
                for (name, problem) in budgets.chain(stored.map(|problem| (problem.kind.definition().name, problem))) {
                    if logged.is_due(name) {
                        warn!(service.log(), "clients have exhausted a resource"; "problem" => %problem,
                            "advice" => "run `balsa clients`; see `balsa manual troubleshooting/overload`");
                    }
                }
            }
        })
    }
}
