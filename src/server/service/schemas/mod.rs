//! The schema registry's log, which is the internal topic `:schemas`.
//!
//! Each node folds the log into a [`RegistrySnapshot`] when a request needs it. A writer decides on a snapshot, and
//! appends on the condition that the log still ends there. So even an append that arrives after its writer has timed
//! out takes effect on the state that it was checked against, or not at all.
//!
//! Nothing here authorizes: callers use [`Service::permit_subject`] and [`Service::permit_registry`].

mod read;
mod snapshot;

pub use snapshot::{RegistrySnapshot, REGISTRY_BYTES_MAX, REGISTRY_RESERVE_BYTES};

use super::{Cause, Service, ServiceError};
use crate::common::results::{CommandResult, Rejection};
use crate::server::registry::state::Change;
use crate::state::catalog::{schema_id_at, TopicKind};
use crate::state::partition::{AppendCommand, PartitionCommand};
use std::sync::Mutex;
use std::time::Duration;
use tokio::sync::MutexGuard;
use tokio::time::sleep;

/// The log's name in errors.
const REGISTRY: &str = "the schema registry";
/// An id that is more seconds ahead comes from a wrong clock, and is assigned without waiting.
const ID_WAIT_SECONDS_MAX: u32 = 5;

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

impl Service {
    /// Held from a snapshot to its commit, so that this node's writers do not conflict with each other.
    pub async fn schema_write_turn(&self, needs_new_id: bool) -> WriteTurn<'_> {
        let id_turn = if needs_new_id { Some(self.schema_log.id_turn.lock().await) } else { None };
        (self.schema_log.write_turn.lock().await, id_turn)
    }

    /// Appends all of `changes`, if the registry is still as `seen`.
    ///
    /// # Errors
    /// `TooLarge` if the registry is full; `Invalid` below feature level 4; otherwise as for an append. After `Unknown` the
    /// caller must not decide again: it could, for example, delete a second "latest" version.
    pub async fn commit_schemas(&self, seen: &RegistrySnapshot, changes: Vec<Change>) -> Result<Commit, ServiceError> {
        if changes.is_empty() {
            return Ok(Commit::Done);
        }
        let group = Box::pin(self.ensure_internal(TopicKind::Schemas, REGISTRY)).await?.group;
        if group != seen.history {
            return Ok(Commit::Conflict);
        }
        if let Some(id) = changes.iter().filter_map(snapshot::id_of).max() {
            self.await_second_of(id).await;
        }
        let batch = seen.batch_of(&changes, self.clock.now())?;
        let append = PartitionCommand::Append(AppendCommand { expected_offset: Some(seen.end), fence: None, batch });
        let outcome = self.router.propose(group, append.encode()).await;
        // Later lookups on this node must see the change.
        self.expire_cached_schemas();
        match outcome.map_err(|error| self.route_failed(REGISTRY.into(), group, error))?.result {
            CommandResult::Rejected(Rejection::WrongExpectedOffset { .. }) => Ok(Commit::Conflict),
            CommandResult::Rejected(rejection) => Err(Cause::Rejected { what: REGISTRY.into(), rejection }.into()),
            _ => Ok(Commit::Done),
        }
    }

    /// Keeps ids from overtaking the clock, where the next restore continues. Only a recent restore brings them close.
    async fn await_second_of(&self, id: u32) {
        let now = self.clock.now();
        if let seconds @ 1..=ID_WAIT_SECONDS_MAX = id.saturating_sub(schema_id_at(now)) {
            sleep(Duration::from_millis(u64::from(seconds) * 1_000 - now.0 % 1_000)).await;
        }
    }
}
