//! The open connections of both ports. The listener admits and closes them, and the service reports on them.

use super::resource::{CONNECTIONS, HANDSHAKES, HANDSHAKE_STEPS};
use super::usage::Shortages;
use super::{lock, Account, Budget, ClientName, Pressure, Resource, ResourceUsage};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::Instant;

/// One of a node's two ports.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Port {
    Clients,
    Nodes,
}

/// Clones share the list.
#[derive(Clone)]
pub struct OpenConnections {
    state: Arc<Mutex<State>>,
    /// For each port, so that clients delay no peer.
    handshakes: [Budget; 2],
    handshake_steps: [Budget; 2],
}

#[derive(Default)]
struct State {
    open: BTreeMap<u64, OpenConnection>,
    limit: usize,
    shortages: Shortages,
}

#[derive(Clone)]
pub struct OpenConnection {
    pub account: Account,
    pub port: Port,
    pub opened_at: Instant,
    /// When [`OpenConnections::list`] last saw a call or new traffic.
    pub active_at: Instant,
    traffic: [u64; 2],
}

/// Lists a connection until it is dropped.
pub struct Registration(Arc<Mutex<State>>, u64);

impl Default for OpenConnections {
    fn default() -> OpenConnections {
        #[cfg(not(madsim))]
        let threads = tokio::runtime::Handle::try_current().map_or(1, |runtime| runtime.metrics().num_workers());
        #[cfg(madsim)]
        let threads = 1;
        let steps = Resource { limit: threads * HANDSHAKE_STEPS.limit, ..HANDSHAKE_STEPS };
        OpenConnections {
            state: Arc::default(),
            handshakes: [HANDSHAKES; 2].map(Budget::new),
            handshake_steps: [steps; 2].map(Budget::new),
        }
    }
}

impl OpenConnections {
    #[must_use]
    pub fn register(&self, account: Account, port: Port) -> Registration {
        let (id, now) = (account.id(), Instant::now());
        let connection = OpenConnection { account, port, opened_at: now, active_at: now, traffic: [0; 2] };
        lock(&self.state).open.insert(id, connection);
        Registration(self.state.clone(), id)
    }

    #[must_use]
    pub fn count(&self) -> usize {
        lock(&self.state).open.len()
    }

    #[must_use]
    pub fn list(&self) -> Vec<OpenConnection> {
        let (mut state, now) = (lock(&self.state), Instant::now());
        for connection in state.open.values_mut() {
            let traffic = connection.account.traffic();
            if traffic != connection.traffic || connection.account.has_open_calls() {
                (connection.traffic, connection.active_at) = (traffic, now);
            }
        }
        state.open.values().cloned().collect()
    }

    #[must_use]
    pub fn handshakes(&self, port: Port) -> &Budget {
        &self.handshakes[port as usize]
    }

    #[must_use]
    pub fn handshake_steps(&self, port: Port) -> &Budget {
        &self.handshake_steps[port as usize]
    }

    pub fn set_limit(&self, limit: usize) {
        lock(&self.state).limit = limit;
    }

    /// Notes that the limit is reached, and that so many connections were closed for it.
    pub fn note_exhausted(&self, closed: usize) {
        let shortages = &mut lock(&self.state).shortages;
        shortages.exhausted_at = Some(Instant::now());
        shortages.closed_connections += closed as u64;
    }

    #[must_use]
    pub fn usage(&self) -> ResourceUsage {
        let state = lock(&self.state);
        let pressure = if state.open.len() > state.limit / 4 * 3 { Pressure::Scarce } else { Pressure::None };
        ResourceUsage {
            resource: Resource { limit: state.limit, ..CONNECTIONS },
            pressure: if state.shortages.is_exhausted() { Pressure::Exhausted } else { pressure },
            earlier: None,
            holders: state.open.values().map(|connection| (connection.account.clone(), 1)).collect(),
            closed_connections: state.shortages.closed_connections,
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let removed = lock(&self.0).open.remove(&self.1);
        removed.iter().for_each(|connection| connection.account.close());
    }
}

/// Places beyond the limit, for clients other than those that have reached it.
#[derive(Debug, Default)]
pub struct SparePlaces {
    /// The open connections of each client and protocol.
    counts: BTreeMap<(ClientName, &'static str), usize>,
    /// Each place in use has a clone.
    taken: Arc<()>,
    limit: usize,
}

impl SparePlaces {
    /// A client with fewer connections is not the cause of a shortage.
    pub const CROWD_MIN: usize = 16;

    /// The same places, given the connections that are open now.
    #[must_use]
    pub fn updated(&self, open: &[OpenConnection], limit: usize) -> SparePlaces {
        let mut counts = BTreeMap::new();
        for OpenConnection { account, .. } in open {
            *counts.entry((before_login(account.name()), account.protocol().0)).or_default() += 1;
        }
        SparePlaces { counts, taken: self.taken.clone(), limit }
    }

    pub(super) fn take(&self, name: ClientName, protocol: &'static str) -> Option<Arc<()>> {
        let is_crowd = self.counts.get(&(before_login(name), protocol)) >= Some(&SparePlaces::CROWD_MIN);
        (!is_crowd && Arc::strong_count(&self.taken) <= self.limit).then(|| self.taken.clone())
    }
}

fn before_login(name: ClientName) -> ClientName {
    ClientName { user: None, ..name.without_numbers() }
}
