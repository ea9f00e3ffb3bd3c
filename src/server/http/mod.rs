//! Plain HTTP for people and monitoring, at the address that gRPC has: `/metrics`, `/healthz`, `/readyz`, what etcd's
//! probes ask, and `/`, which names them.
//!
//! It only translates: what a node knows of itself comes from the [`Service`], what it counts from [`Metrics`]. Nothing
//! here changes anything. The simulation has no such server.

#[cfg(not(madsim))]
mod answers;
#[cfg(not(madsim))]
mod cors;
#[cfg(not(madsim))]
mod table;

use crate::common::clock::Clock;
use crate::common::ids::TimestampMs;
use crate::common::metrics::Metrics;
use crate::server::service::Service;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

/// Answers HTTP from the moment the node has its address. Cheap to clone.
#[derive(Clone)]
pub struct Http(Arc<Shared>);

#[cfg_attr(madsim, allow(dead_code))]
struct Shared {
    metrics: Arc<Metrics>,
    started: TimestampMs,
    /// Set once the node serves.
    service: OnceLock<Service>,
    stopping: AtomicBool,
    /// Pages from these may read the answers.
    origins: Arc<[String]>,
}

impl Http {
    /// Of a node that starts now, and counts in `metrics`. Pages from `origins` may read the answers.
    #[must_use]
    pub fn new(metrics: Arc<Metrics>, origins: Vec<String>) -> Http {
        let (started, service, stopping) = (Clock::default().now(), OnceLock::new(), AtomicBool::new(false));
        Http(Arc::new(Shared { metrics, started, service, stopping, origins: origins.into() }))
    }

    /// The node serves from now on.
    pub fn open(&self, service: Service) {
        let opened = self.0.service.set(service);
        assert!(opened.is_ok(), "a node begins to serve once");
    }

    /// The node is about to stop.
    pub fn announce_stop(&self) {
        self.0.stopping.store(true, Ordering::Relaxed);
    }
}
