//! Balsa's operations, independent of protocol: one function per operation.
//!
//! A protocol decodes a request, calls one function, and encodes the result. Every rule that two protocols share is
//! therefore here: the order of checks, memory limits, timeouts, and the meaning of failures ([`ServiceError`]).
//!
//! A `Service` is bound to its caller, and each operation first checks the caller's permissions (`access`).
//!
//! Most operations act on a partition that [`Service::target_for`] has resolved. Appends resolve it themselves, because
//! they reserve memory first.
//!
//! Leaders, topics, receipts and the like use the public types of [`balsa_client`]. Those types are frozen, so a
//! result that needs another field gets its own type here.
//!
//! The service keeps state only for requests in flight, and makes no decision that replicas must agree on.

mod access;
mod agreement;
mod append;
mod bookmarks;
mod cleanup;
mod cluster_figures;
mod compaction;
mod consume;
pub mod consumers;
mod consumers_summary;
mod copy;
mod defaults;
mod epochs;
mod error;
mod figures;
mod followers;
mod group_settings;
mod internal;
mod key_figures;
mod keys;
mod large;
mod last_backup;
mod leaders;
mod level;
mod memory;
mod named_figures;
mod nodes;
mod peer_figures;
mod placement;
mod problem;
mod produce;
pub mod queues;
mod quotas;
mod read;
mod recent_events;
mod records;
mod recovery;
#[cfg(not(madsim))]
pub mod schemas;
mod sessions;
mod space;
mod status;
mod stream;
mod target;
#[cfg(test)]
mod tests;
mod throttle;
mod timestamps;
mod topics;
pub mod transactions;
mod unpacking;
mod verify;
mod watch;

pub use access::{table, AccessChanged, Scram, Unproven};
pub use append::{Acknowledgement, AppendRequest};
pub use cleanup::{CleanupChange, CleanupPolicy, CompactionReport};
pub use cluster_figures::{ClusterFigures, ConsumerLag, TopicFigures};
pub use compaction::CompactionMarks;
pub use consume::{Found, Position, CONFIRMATIONS_AT_ONCE};
pub use defaults::{command_for, defaults_text};
pub use error::{Cause, ServiceError};
pub use figures::{Figures, PartitionFigures, StoredTopic};
pub use followers::ReadRoutes;
pub use key_figures::KeysSize;
pub use keys::{KeysAt, LocalKeys, Reserved, ResponseSize};
pub use memory::Reservation;
pub use named_figures::{NamedFigures, TopicHere};
pub use peer_figures::PeerTiming;
pub use placement::{PartitionPlacement, TopicPlacement};
pub use problem::{AffectedLog, Problem, ProblemKind, Severity};
pub use read::{ReadAnswer, ReadRequest};
pub use recent_events::{EventKind, Outage, RecentEvent};
pub use records::{PlainRecord, SessionPosition};
pub use recovery::RecoveryPlan;
pub use sessions::OpenedSession;
pub use status::{Scope, StatusReport};
pub use stream::{BatchRange, ClientGone, NumberedAppend, NumberedOutcome};
pub use target::Target;
pub use verify::{VerifyAnswer, VerifyDamage, VerifyRequest};

use crate::coordinator::Coordinator;
use crate::once_a_minute::OnceAMinute;
use crate::router::Router;
use access::{Caller, Guard};
use balsa_common::clock::Clock;
use balsa_common::ids::GroupId;
use balsa_common::limits::{APPENDS_HELD_BYTES_MAX, KEYS_HELD_BYTES_MAX, READS_HELD_BYTES_MAX};
use balsa_common::metrics::Metrics;
use balsa_common::watch as value;
use consumers::ConsumerGroups;
use copy::CopyPace;
use keys::{CaughtUp, EarlyWrites};
use memory::MemoryBudget;
use named_figures::Ledger;
use produce::{InFlight, ProducerIds};
use rand::rngs::StdRng;
use rand::{RngCore, SeedableRng};
use slog::{warn, Logger};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tokio::time::Instant;
use verify::VerifyPace;

/// The operations, as one caller may use them. Cheap to clone.
#[derive(Clone)]
pub struct Service {
    shared: Arc<Shared>,
    caller: Arc<Caller>,
    /// `None` if no quota applies to the caller.
    client_id: Option<Arc<str>>,
}

impl std::ops::Deref for Service {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.shared
    }
}

/// What all requests share.
pub struct Shared {
    guard: Guard,
    log: Logger,
    refused_clients: OnceAMinute,
    router: Router,
    request_room: MemoryBudget,
    read_room: MemoryBudget,
    large: large::LargeBudgets,
    verify_pace: VerifyPace,
    copy_pace: CopyPace,
    /// For producing and for consuming.
    quota_buckets: [Mutex<throttle::Buckets>; 2],
    /// Draws secrets, topics' ids, and partitions for records without a key.
    random: Mutex<StdRng>,
    /// Dates plain records that come without a time.
    clock: Clock,
    metrics: Arc<Metrics>,
    producer_ids: ProducerIds,
    produced: InFlight,
    active_queues: queues::ActiveQueues,
    failed_dead_letters: OnceAMinute,
    consumer_groups: Coordinator<ConsumerGroups>,
    unfinished_transactions: Coordinator<transactions::Unfinished>,
    keys_caught_up: CaughtUp,
    early_key_writes: EarlyWrites,
    key_scan_room: MemoryBudget,
    key_response_room: MemoryBudget,
    /// Scrapes take turns: older numbers behind newer ones would look like a restart.
    ledger: tokio::sync::Mutex<Ledger>,
    recent_events: Mutex<recent_events::RecentEvents>,
    last_backup: last_backup::LastBackup,
    stuck_compactions: Mutex<BTreeMap<GroupId, String>>,
    #[cfg(not(madsim))]
    schema_log: schemas::SchemaLog,
    started: Instant,
    /// True once the node is about to stop: long streams end.
    stopping: value::Receiver<bool>,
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
            guard: Guard::new(log.clone()),
            log,
            refused_clients: OnceAMinute::default(),
            consumer_groups: Coordinator::new(router.clone()),
            unfinished_transactions: Coordinator::new(router.clone()),
            router,
            request_room: MemoryBudget::new(APPENDS_HELD_BYTES_MAX, "pending requests"),
            large: large::LargeBudgets::default(),
            read_room: MemoryBudget::new(READS_HELD_BYTES_MAX, "responses that clients have not read"),
            verify_pace: VerifyPace::default(),
            copy_pace: CopyPace::default(),
            quota_buckets: Default::default(),
            random: Mutex::new(StdRng::from_seed(seed)),
            clock,
            metrics,
            producer_ids: ProducerIds::default(),
            produced: InFlight::default(),
            active_queues: Default::default(),
            failed_dead_letters: OnceAMinute::default(),
            keys_caught_up: CaughtUp::default(),
            early_key_writes: EarlyWrites::default(),
            key_scan_room: MemoryBudget::new(KEYS_HELD_BYTES_MAX, "long reads of keys"),
            key_response_room: MemoryBudget::new(KEYS_HELD_BYTES_MAX, "keys that clients have not read"),
            ledger: Default::default(),
            recent_events: Default::default(),
            last_backup: Default::default(),
            stuck_compactions: Default::default(),
            #[cfg(not(madsim))]
            schema_log: Default::default(),
            started: Instant::now(),
            stopping,
        };
        Service { shared: Arc::new(shared), caller: Arc::new(Caller::node()), client_id: None }
    }

    /// Logs why a request was refused whose client shows only a code. Each client gets one line a minute.
    pub fn log_refusal(&self, (host, client): (&str, &str), request: &str, reason: &dyn std::fmt::Display) {
        if self.refused_clients.is_due(&format!("{host} {client}")) {
            warn!(self.log, "refused a request from a Kafka client"; "client" => client, "host" => host, "request" => request,
                "reason" => %reason, "advice" => "change that client or its settings; see docs/kafka.md#what-differs-from-kafka");
        }
    }

    /// Completes when the node is about to stop.
    pub async fn stopped(&self) {
        let mut stopping = self.stopping.clone();
        let _ = stopping.wait_for(|stopping| *stopping).await;
    }

    /// Sixteen random bytes, laid out as a UUID of version 4.
    fn new_uuid(&self) -> [u8; 16] {
        *uuid::Builder::from_random_bytes(self.new_secret()).as_uuid().as_bytes()
    }

    /// Bytes that nobody can guess.
    fn new_secret<const N: usize>(&self) -> [u8; N] {
        let mut bytes = [0; N];
        self.random.lock().unwrap_or_else(|poisoned| poisoned.into_inner()).fill_bytes(&mut bytes);
        bytes
    }

    fn any_below(&self, count: u32) -> u32 {
        self.random.lock().unwrap_or_else(|poisoned| poisoned.into_inner()).next_u32() % count.max(1)
    }

    /// Room for a request, once there is some.
    ///
    /// # Errors
    /// If others hold all of it for too long.
    pub async fn room_for(&self, bytes: usize) -> Result<Reservation, ServiceError> {
        Ok(self.request_room.take(bytes).await?)
    }

    /// Room for an answer that another node gives.
    ///
    /// # Errors
    /// If readers that do not take theirs hold all of it for too long.
    pub async fn room_for_answer(&self, bytes: usize) -> Result<Reservation, ServiceError> {
        Ok(self.read_room.take(bytes).await?)
    }
}
