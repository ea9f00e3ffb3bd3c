//! Appends one batch, and responds once it is durable on a majority and applied. Fences and trims use the same path.

use super::Appends;
use crate::router::RouteError;
use crate::service::error::at_most;
use crate::service::{Cause, ServiceError, Target};
use balsa_access::Operation;
use balsa_batch as batch;
use balsa_client::{AppendConditions, Leader, Receipt};
use balsa_common::ids::Offset;
use balsa_common::limits::{NAME_BYTES_MAX, REQUEST_BATCHES_MAX};
use balsa_common::results::CommandResult;
use balsa_group::driver::Committed;
use balsa_group::entry::{Commands, CommandsBuilder};
use balsa_state::partition::{AppendCommand, Fence, PartitionCommand, LEVEL_OF_INPUT_DIGESTS};
use bytes::Bytes;
use tokio::time::Instant;

/// What is to be appended to a partition.
pub struct AppendRequest {
    /// The topic.
    pub topic: String,
    /// The partition's number.
    pub partition: u32,
    /// A record batch; on a stream also several, one behind the other.
    pub batch: Bytes,
    /// What must hold at its place in the log.
    pub conditions: AppendConditions,
    /// For the batch's session to store.
    pub input_digest: Option<u64>,
}

/// The proof that something is in the log.
pub struct Acknowledgement {
    /// Where it is.
    pub receipt: Receipt,
    /// Who leads the partition. On a stream it is left out while that is this node.
    pub leader: Option<Leader>,
}

/// # Errors
/// If the name is empty or too long.
pub fn fence_of((name, token): (String, u64)) -> Result<Fence, Cause> {
    check_name("a fencing token's name", &name)?;
    Ok(Fence { name: name.into(), token })
}

/// Checks the name of a fence or a session.
pub(super) fn check_name(what: &'static str, name: &str) -> Result<(), Cause> {
    if name.is_empty() {
        return Err(Cause::Invalid(format!("{what} is empty")));
    }
    at_most(what, name.len(), NAME_BYTES_MAX)
}

/// Checks an append against its topic and turns it into a command. The only full check a batch gets on the server.
fn command(
    target: &Target,
    batch: Bytes,
    conditions: AppendConditions,
    input_digest: Option<u64>,
) -> Result<Bytes, Cause> {
    target.check_batch(&batch)?;
    let AppendConditions { expected_offset, fence: fenced } = conditions;
    let append = AppendCommand { expected_offset, fence: fenced.map(fence_of).transpose()?, batch };
    target.check_fence(append.fence.as_ref())?;
    let command = match input_digest {
        Some(input_digest) => PartitionCommand::AppendInput { input_digest, append },
        None => PartitionCommand::Append(append),
    };
    Ok(command.encode())
}

/// The same for `count` batches, one behind the other. Those before the first that is refused are in `entries`; with it
/// all that follow are refused.
pub(super) fn commands(
    target: &Target,
    batches: Bytes,
    conditions: AppendConditions,
    input_digest: Option<u64>,
    count: usize,
    entries: &mut Vec<Commands>,
) -> Result<(), Cause> {
    at_most("the number of batches in a request", count, REQUEST_BATCHES_MAX)?;
    let AppendConditions { expected_offset, fence: fenced } = conditions;
    if count > 1 && (expected_offset.is_some() || input_digest.is_some()) {
        let what = if expected_offset.is_some() { "an expected offset" } else { "an input digest" };
        return Err(Cause::Invalid(format!("{what} requires exactly one batch; the request has {count}")));
    }
    let mut command = AppendCommand { expected_offset, fence: fenced.map(fence_of).transpose()?, batch: Bytes::new() };
    target.check_fence(command.fence.as_ref())?;
    let mut builder = CommandsBuilder::default();
    builder.reserve(count, count * command.batch_at() + batches.len());
    let checked = batch::split(&batches).try_for_each(|batch| {
        target.check_batch(&batch)?;
        if !builder.has_room(command.batch_at() + batch.len()) {
            entries.extend(builder.take());
        }
        command.batch = batch;
        builder.push(|into| match input_digest {
            Some(digest) => command.encode_as_input(digest, into),
            None => command.encode(into),
        });
        Ok(())
    });
    entries.extend(builder.take());
    checked
}

impl Appends<'_> {
    /// Appends one batch, wherever the partition's leader is.
    ///
    /// # Errors
    /// If the batch or a condition is refused, or no leader is found in time; `Unknown` if it may have happened.
    pub async fn append(self, request: AppendRequest) -> Result<Acknowledgement, ServiceError> {
        let began = Instant::now();
        self.count_append(&request.batch);
        let outcome = self.append_uncounted(request).await;
        self.count_outcome(&outcome, 1);
        outcome.inspect(|_| self.service.metrics().appends.durations.add(began.elapsed(), 1))
    }

    /// Counts an append that came.
    pub(in crate::service) fn count_append(self, batch: &Bytes) {
        self.service.metrics().appends.requests.add(1);
        self.service.metrics().appends.bytes.add(batch.len() as u64);
    }

    /// Counts what became of so many batches of an append.
    pub(in crate::service) fn count_outcome(self, outcome: &Result<Acknowledgement, ServiceError>, batches: u32) {
        match outcome {
            Ok(acknowledgement) => self.service.metrics().appends.records.add(u64::from(acknowledgement.receipt.count)),
            Err(error) => self.service.metrics().appends.failed(error.failure(), u64::from(batches)),
        }
    }

    async fn append_uncounted(self, request: AppendRequest) -> Result<Acknowledgement, ServiceError> {
        let AppendRequest { topic, partition, batch, conditions, input_digest } = request;
        let _held = self.service.memory().room_to_append(batch.len()).await?;
        let target = self.service.target_for(Operation::Write, &topic, partition).await?;
        if let Some((name, _)) = &conditions.fence {
            self.inherit_fence(&target, name).await?;
        }
        let command = command(&target, batch, conditions, self.storable(input_digest));
        let command = command.map_err(|cause| self.service.error_at(&target, cause))?;
        self.acknowledged(&target, command).await
    }

    /// Below its feature level, the batch is appended without the digest. A client that resumes then finds none.
    pub(super) fn storable(self, input_digest: Option<u64>) -> Option<u64> {
        input_digest.filter(|_| self.router.catalog().supports(LEVEL_OF_INPUT_DIGESTS))
    }

    /// Raises a fence, given by name and token: appends under lower tokens are refused from here on. The receipt's
    /// offset is the token.
    ///
    /// # Errors
    /// As for an append.
    pub async fn raise_fence(self, target: &Target, raised: (String, u64)) -> Result<Acknowledgement, ServiceError> {
        self.service.access().permit_at(Operation::Write, target)?;
        let fence = fence_of(raised).map_err(|cause| self.service.error_at(target, cause))?;
        self.inherit_fence(target, &fence.name).await?;
        self.acknowledged(target, PartitionCommand::RaiseFence(fence).encode()).await
    }

    /// Moves the start of the log forward to `offset`, at most to the tail. Returns where it starts then.
    ///
    /// # Errors
    /// As for an append.
    pub async fn trim(self, target: &Target, offset: Offset) -> Result<Offset, ServiceError> {
        self.service.access().permit_at(Operation::Delete, target)?;
        self.service.topics().check_not_mirrored(&target.topic.name)?;
        let trim = self.acknowledged(target, PartitionCommand::TrimTo { offset }.encode());
        Ok(self.service.access().audited(format!("trim {target} to offset {offset}"), trim).await?.receipt.offset)
    }

    /// Notes that a producer with `acks=0` has appended, so that the leader is not moved without need.
    pub fn record_unacknowledged(self, target: &Target) {
        self.router.peers().record_unacknowledged(target.group());
    }

    /// Trims, and then closes the named sessions that have no record left.
    ///
    /// # Errors
    /// As for an append.
    pub async fn purge(self, target: &Target, offset: Offset) -> Result<Offset, ServiceError> {
        let start = self.trim(target, offset).await?;
        self.acknowledged(target, PartitionCommand::CloseTrimmedSessions.encode()).await?;
        Ok(start)
    }

    /// Has a command agreed on and applied by the partition.
    pub(super) async fn acknowledged(self, target: &Target, command: Bytes) -> Result<Acknowledgement, ServiceError> {
        let receipt = self.receipt(target, self.router.propose(target.group(), command).await)?;
        Ok(Acknowledgement { receipt, leader: self.service.leader(target) })
    }

    /// What became of a command for a partition. Its name is written out for errors alone: most outcomes are none.
    pub(in crate::service) fn receipt(
        self,
        target: &Target,
        outcome: Result<Committed, RouteError>,
    ) -> Result<Receipt, ServiceError> {
        let failed =
            |error| self.service.error_at(target, self.service.route_failed(target.to_string(), target.group(), error));
        let Committed { result, term, chain: hash, timestamp, .. } = outcome.map_err(failed)?;
        let (offset, count, repeated) = match result {
            CommandResult::Appended { offset, count } => (offset, count, false),
            CommandResult::Repeated { offset, count } => (offset, count, true),
            CommandResult::Done { value, .. } | CommandResult::Stepped { value, .. } => (Offset(value), 0, false),
            CommandResult::Rejected(rejection) => {
                return Err(self.service.error_at(target, Cause::Rejected { what: target.to_string(), rejection }));
            }
        };
        Ok(Receipt { partition: target.partition.number, offset, count, term, hash, timestamp, repeated })
    }
}

#[cfg(test)]
mod tests;
