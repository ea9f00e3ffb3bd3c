//! The schema registry's log, which is the internal topic `:schemas`.
//!
//! Each node folds the log into a [`RegistrySnapshot`] when a request needs it. A writer decides on a snapshot, and
//! appends on the condition that the log still ends there. So even an append that arrives after its writer has timed
//! out takes effect on the state that it was checked against, or not at all.
//!
//! Nothing here authorizes: callers use [`AccessControl::permit_subject`] and [`AccessControl::permit_registry`].
//!
//! [`Schemas`] owns this node's snapshot of the registry, and proposes to `:schemas`. It calls these capabilities:
//! `reads`.

mod read;
mod snapshot;
pub mod state;

pub use snapshot::{RegistrySnapshot, REGISTRY_BYTES_MAX, REGISTRY_RESERVE_BYTES};

use super::{Cause, Service, ServiceError};
use crate::router::Router;
use balsa_common::ids::TimestampMs;
use balsa_common::results::{CommandResult, Rejection};
use balsa_common::telemetry::listed_up_to;
use balsa_monitoring::problem::{Problem, ProblemKind};
use balsa_state::catalog::{schema_id_at, TopicKind};
use balsa_state::partition::{AppendCommand, PartitionCommand};
use parking_lot::Mutex;
use state::Change;
use std::time::Duration;
use tokio::sync::MutexGuard;
use tokio::time::{sleep, timeout};

/// The log's name in errors.
const REGISTRY: &str = "the schema registry";
/// An id that is more seconds ahead was imported, or shows that some clock is or was wrong.
const ID_WAIT_SECONDS_MAX: u32 = 5;
/// A status does not wait for an unavailable registry.
const STATUS_TIMEOUT: Duration = Duration::from_millis(200);
const NAMED_VERSIONS_MAX: usize = 100;

/// What a node knows of the log.
#[derive(Default)]
pub(super) struct SchemaLog {
    cache: Mutex<read::Cache>,
    read_turn: tokio::sync::Mutex<()>,
    write_turn: tokio::sync::Mutex<()>,
    /// New ids may wait for the clock. They queue here first, so that other writes wait behind one of them at most.
    id_turn: tokio::sync::Mutex<()>,
}

pub type WriteTurn<'a> = (MutexGuard<'a, ()>, Option<MutexGuard<'a, ()>>);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Commit {
    Done,
    /// It did not happen. The caller takes a new snapshot, and decides again.
    Conflict,
}

/// Reads and appends to the schema registry's log.
#[derive(Clone, Copy)]
pub struct Schemas<'a> {
    service: &'a Service,
    router: &'a Router,
    schema_log: &'a SchemaLog,
}

impl Service {
    #[inline]
    #[must_use]
    pub fn schemas(&self) -> Schemas<'_> {
        Schemas { service: self, router: self.router(), schema_log: &self.shared.schemas }
    }
}

impl<'a> Schemas<'a> {
    /// Held from a snapshot to its commit, so that this node's writers do not conflict with each other.
    pub async fn schema_write_turn(self, needs_new_id: bool) -> WriteTurn<'a> {
        let id_turn = if needs_new_id { Some(self.schema_log.id_turn.lock().await) } else { None };
        (self.schema_log.write_turn.lock().await, id_turn)
    }

    /// Names the versions that a Java consumer may read as the wrong message.
    pub(super) async fn problem(self) -> Option<Problem> {
        self.router.catalog().internal_group(TopicKind::Schemas)?;
        // What is read before the timeout stays in the cache.
        let newest = timeout(STATUS_TIMEOUT, self.newest_schemas()).await.ok().and_then(Result::ok);
        let registry = newest.or_else(|| self.last_schemas())?.registry;
        let versions = registry.versions_with_unknown_indexes();
        let versions =
            Vec::from_iter(versions.map(|it| format!("{} version {} (id {})", it.subject, it.number, it.id)));
        let detail = listed_up_to(NAMED_VERSIONS_MAX, versions.iter());
        (!versions.is_empty()).then(|| Problem { detail, ..Problem::new(ProblemKind::SchemaIndexesDiffer) })
    }

    /// Appends all of `changes`, if the registry is still as `seen`.
    ///
    /// # Errors
    /// `TooLarge` if the registry is full; otherwise as for an append. After `Unknown` the
    /// caller must not decide again: it could, for example, delete a second "latest" version.
    pub async fn commit_schemas(self, seen: &RegistrySnapshot, changes: Vec<Change>) -> Result<Commit, ServiceError> {
        if changes.is_empty() {
            return Ok(Commit::Done);
        }
        let group = Box::pin(self.service.ensure_internal(TopicKind::Schemas, REGISTRY)).await?.group;
        if group != seen.history {
            return Ok(Commit::Conflict);
        }
        let id = changes.iter().filter_map(snapshot::id_of).max();
        if let Some(wait) = id.and_then(|id| wait_for_id(id, seen, self.service.clock().now())) {
            sleep(wait).await;
        }
        let batch = seen.batch_of(&changes, self.service.clock().now())?;
        let append = PartitionCommand::Append(AppendCommand { expected_offset: Some(seen.end), fence: None, batch });
        let outcome = self.router.propose(group, append.encode()).await;
        // Later lookups on this node must see the change.
        self.expire_cached_schemas();
        match outcome.map_err(|error| self.service.route_failed(REGISTRY.into(), group, error))?.result {
            CommandResult::Rejected(Rejection::WrongExpectedOffset { .. }) => Ok(Commit::Conflict),
            CommandResult::Rejected(rejection) => Err(Cause::Rejected { what: REGISTRY.into(), rejection }.into()),
            _ => Ok(Commit::Done),
        }
    }
}

/// Keeps ids from overtaking the true time, where the next restore continues. Only a recent restore brings them close.
fn wait_for_id(id: u32, seen: &RegistrySnapshot, now: TimestampMs) -> Option<Duration> {
    match id.saturating_sub(schema_id_at(now)) {
        0 => None,
        seconds @ 1..=ID_WAIT_SECONDS_MAX => Some(Duration::from_millis(u64::from(seconds) * 1_000 - now.0 % 1_000)),
        // This node's clock may be behind. The previous id was already in `seen`, so a second later this one is safe.
        _ => seen.next_id().is_ok_and(|next| next == id).then_some(Duration::from_secs(1)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_common::ids::GroupId;

    const NOW: TimestampMs = TimestampMs(1_800_000_000_300);

    #[test]
    fn new_ids_do_not_overtake_the_true_time_on_a_node_whose_clock_is_behind() {
        for behind_ms in [0, 700, 4_000, 5_000, 10_000, 3_600_000, NOW.0] {
            let mut time = NOW;
            for id in (schema_id_at(NOW) + 1..).take(100) {
                let wait = wait_for_id(id, &RegistrySnapshot::empty(GroupId(1), id), TimestampMs(time.0 - behind_ms));
                time = time.plus(wait.unwrap_or_default().as_millis() as u64);
                assert!(id <= schema_id_at(time), "{behind_ms} ms behind");
            }
            assert!(time <= NOW.plus(105_000), "{behind_ms} ms behind");
        }
    }

    #[test]
    fn a_cluster_that_was_never_restored_and_an_import_do_not_wait() {
        for id in [1, schema_id_at(NOW) + 1_000] {
            assert_eq!(wait_for_id(id, &RegistrySnapshot::empty(GroupId(1), 1), NOW), None);
        }
    }
}
