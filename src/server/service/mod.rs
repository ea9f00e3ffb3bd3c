//! Balsa's operations, independent of protocol: one function per operation.
//!
//! A protocol decodes a request, calls one function, and encodes the result. Every rule that two protocols share is
//! therefore here: the order of checks, memory limits, timeouts, and the meaning of failures ([`ServiceError`]).
//!
//! A [`Service`] is a handle that is bound to its caller. It hands out one type for each *capability*, as in
//! `service.topics().create_topic(..)`. Such a type only borrows the service, so it is free to make and to copy. Its
//! module keeps its state private, and names the other capabilities that it calls. Each operation first checks the
//! caller's permissions (`access`).
//!
//! The service itself has only what all capabilities need: it resolves partitions (`target`, `internal`), finds their
//! leaders (`leaders`) and `addresses`, and replicates commands (`agreement`).
//!
//! Most operations act on a partition that [`Service::target_for`] has resolved. Appends resolve it themselves, because
//! they reserve memory first.
//!
//! Leaders, topics, receipts and the like use the public types of [`balsa_client`]. Those types are frozen, so a
//! result that needs another field gets its own type here.
//!
//! The service keeps state only for requests in flight, and makes no decision that replicas must agree on.

mod access;
mod addresses;
mod agreement;
mod appends;
pub mod archives;
mod backups;
mod clients;
pub mod consumers;
mod error;
mod indexes;
mod internal;
mod keys;
mod large;
mod leaders;
mod memory;
pub mod mirrors;
mod monitoring;
mod nodes;
pub mod queues;
mod quotas;
mod reads;
mod recovery;
#[cfg(not(madsim))]
pub mod schemas;
mod target;
#[cfg(test)]
mod tests;
mod topics;
pub mod transactions;
mod verify;

pub use access::{table, AccessChanged, AccessControl, Scram, Unproven};
pub use appends::{
    fence_of, Acknowledgement, AppendRequest, Appends, BatchRange, ClientGone, Conditions, KeyAppend, KeyCondition,
    NumberedAppend, NumberedOutcome, OpenedSession, PlainRecord, PreparedBatch, SessionPosition,
};
pub use backups::Backups;
#[cfg(not(madsim))]
pub use clients::ClientUsage;
pub use clients::{Budgets, Clients};
pub use error::{Cause, ServiceError};
pub use indexes::{IndexProgress, Indexes, KeyQuery, KeyRecords};
pub use keys::{KeyStore, KeysAt, KeysSize, KeysSnapshot, LocalKeys, LockNames, Reserved, ResponseSize};
pub use leaders::Served;
pub use memory::{Memory, Traffic};
pub use monitoring::{
    ClientPorts, Figures, Monitoring, PartitionFigures, PartitionPlacement, PeerTiming, Scope, StatusReport,
    StoredTopic, TopicPlacement,
};
pub use nodes::{Election, Nodes, Quorum, QuorumMember, Reassignment};
pub use queues::DEAD_LETTER_PREFIX;
pub use quotas::{QuotaShare, Quotas};
pub use reads::{Found, Position, ReadAnswer, ReadRequest, ReadRoutes, Reads, CONFIRMATIONS_AT_ONCE};
pub use recovery::{Recovery, RecoveryPlan};
pub use target::{CatalogRead, Target};
pub use topics::{command_for, defaults_text, CleanupChange, CleanupPolicy, CompactionMarks, CompactionReport, Topics};
pub use verify::{Verification, VerifyAnswer, VerifyDamage, VerifyRequest};

use crate::router::Router;
use access::{Caller, Guard};
use agreement::Agreed;
use balsa_common::clock::Clock;
use balsa_common::metrics::Metrics;
use balsa_common::watch as value;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngCore, SeedableRng};
use slog::Logger;
use std::sync::Arc;
use tokio::time::Instant;

/// The capabilities, as one caller may use them. Cheap to clone.
#[derive(Clone)]
pub struct Service {
    shared: Arc<Shared>,
    caller: Arc<Caller>,
    /// `None` if no quota applies to the caller.
    meter: Option<Arc<quotas::Meter>>,
}

/// What all requests share. The state of a capability is private to its module.
struct Shared {
    router: Router,
    log: Logger,
    /// Draws secrets, topics' ids, and partitions for records without a key.
    random: Mutex<StdRng>,
    clock: Clock,
    metrics: Arc<Metrics>,
    started: Instant,
    /// True once the node is about to stop: long streams end.
    stopping: value::Receiver<bool>,

    access: Guard,
    appends: appends::AppendsState,
    archives: archives::ArchivesState,
    backups: backups::BackupsState,
    clients: clients::ClientsState,
    consumer_groups: consumers::ConsumerGroupsState,
    indexes: indexes::IndexesState,
    keys: keys::KeyStoreState,
    mirrors: mirrors::MirrorsState,
    monitoring: monitoring::MonitoringState,
    taken_addresses: parking_lot::Mutex<std::collections::BTreeSet<Arc<str>>>,
    queues: queues::WorkQueuesState,
    quotas: quotas::QuotasState,
    topics: topics::TopicsState,
    transactions: transactions::TransactionsState,
    verification: verify::VerificationState,
    #[cfg(not(madsim))]
    schemas: schemas::SchemaLog,
}

impl Service {
    /// What the node itself can do through `router`. `stopping` turns true when the node is about to stop.
    #[must_use]
    pub fn new(
        router: Router,
        stopping: value::Receiver<bool>,
        seed: [u8; 32],
        clock: Clock,
        metrics: Arc<Metrics>,
        log: Logger,
    ) -> Service {
        let shared = Shared {
            access: Guard::new(log.clone()),
            appends: Default::default(),
            archives: Default::default(),
            backups: Default::default(),
            clients: Default::default(),
            consumer_groups: consumers::ConsumerGroupsState::new(router.clone()),
            indexes: Default::default(),
            keys: Default::default(),
            mirrors: Default::default(),
            monitoring: Default::default(),
            taken_addresses: Default::default(),
            queues: Default::default(),
            quotas: Default::default(),
            topics: Default::default(),
            transactions: transactions::TransactionsState::new(router.clone()),
            verification: Default::default(),
            #[cfg(not(madsim))]
            schemas: Default::default(),
            router,
            log,
            random: Mutex::new(StdRng::from_seed(seed)),
            clock,
            metrics,
            started: Instant::now(),
            stopping,
        };
        Service { shared: Arc::new(shared), caller: Arc::new(Caller::node()), meter: None }
    }

    fn router(&self) -> &Router {
        &self.shared.router
    }

    fn clock(&self) -> &Clock {
        &self.shared.clock
    }

    fn log(&self) -> &Logger {
        &self.shared.log
    }

    fn started(&self) -> Instant {
        self.shared.started
    }

    fn is_stopping(&self) -> bool {
        *self.shared.stopping.borrow()
    }

    /// Completes when the node is about to stop.
    pub async fn stopped(&self) {
        let mut stopping = self.shared.stopping.clone();
        let _ = stopping.wait_for(|stopping| *stopping).await;
    }

    /// Sixteen random bytes, laid out as a UUID of version 4.
    fn new_uuid(&self) -> [u8; 16] {
        *uuid::Builder::from_random_bytes(self.new_secret()).as_uuid().as_bytes()
    }

    /// Bytes that nobody can guess.
    fn new_secret<const N: usize>(&self) -> [u8; N] {
        let mut bytes = [0; N];
        self.shared.random.lock().fill_bytes(&mut bytes);
        bytes
    }

    fn any_below(&self, count: u32) -> u32 {
        self.shared.random.lock().next_u32() % count.max(1)
    }

    /// What this node counts of its work.
    #[must_use]
    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.shared.metrics
    }

    pub fn counters(&self) -> Arc<Metrics> {
        self.shared.metrics.clone()
    }
}
