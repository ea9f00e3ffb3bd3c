//! Appends that have an id, so that a retry is recognized, and that may have a condition on their key.
//!
//! This node looks up what `apply` cannot read, and proposes the append together with that. If the partition has changed in a
//! way that matters, the append is rejected as outdated, and this node looks again. So no writer waits for another key.

use super::{Appends, Conditions, PlainRecord, PreparedBatch};
use crate::router::RouteError;
use crate::service::error::at_most;
use crate::service::indexes::KeyQuery;
use crate::service::{Acknowledgement, Cause, ServiceError, Target};
use balsa_access::Operation;
use balsa_common::ids::{KeyVersion, Offset, TimestampMs};
use balsa_common::results::{CommandResult, RuleRejection};
use balsa_group::driver::Committed;
use balsa_state::catalog::QuotaKind;
use balsa_state::partition::{Action, IdempotencyKey, KeyLookup, PartitionCommand, Request, RequestId, Verdict};
use bytes::{Buf, Bytes};

/// Each further attempt means that another writer of the key has succeeded.
const TRIES: usize = 16;

/// What a key must be like for an append to succeed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeyCondition {
    Absent,
    Present,
    Version(KeyVersion),
}

/// Records for one key of an indexed topic.
pub struct KeyAppend {
    pub key: Bytes,
    /// Their own keys are replaced.
    pub records: Vec<PlainRecord>,
    /// An append with a condition needs one.
    pub id: Option<RequestId>,
    pub conditions: Conditions,
}

impl KeyCondition {
    fn holds_for(self, current: Option<KeyVersion>) -> bool {
        match self {
            KeyCondition::Absent => current.is_none(),
            KeyCondition::Present => current.is_some(),
            KeyCondition::Version(version) => current == Some(version),
        }
    }
}

impl Appends<'_> {
    /// The key under which a session's requests are remembered. Users cannot suppress each other's records with the same name.
    #[must_use]
    pub fn session_key(self, session: &[u8]) -> IdempotencyKey {
        IdempotencyKey::of([self.service.access().user().unwrap_or_default().as_bytes(), b"session", session])
    }

    /// Appends records to the partition of their key. Returns the key's new version, unless the last one is a tombstone.
    ///
    /// # Errors
    /// If the topic has no index, a condition does not hold, or as for an append.
    pub async fn append_to_key(
        self,
        topic: &str,
        KeyAppend { key, mut records, id, conditions }: KeyAppend,
    ) -> Result<(Acknowledgement, Option<KeyVersion>), ServiceError> {
        let target = self.service.indexes().target_of(Operation::Write, topic, &key).await?;
        // The request has the key once, and each record gets a copy.
        let copied = key.len() * records.len().saturating_sub(1);
        if copied > 0 {
            at_most("the copies of the key in bytes", copied, target.topic.batch_bytes_max as usize)?;
            self.service.quotas().await_quota_briefly(QuotaKind::Produce, copied).await?;
        }
        records.iter_mut().for_each(|record| record.key = Some(key.clone()));
        let is_deleted = records.last().is_none_or(|last| last.value.is_none());
        let prepared = self.prepare(topic, target.partition.number, records).await?;
        let done = self.append_prepared(PreparedBatch { key: Some(key), ..prepared }, id, conditions).await?;
        let receipt = &done.acknowledgement.receipt;
        let last = Offset(receipt.offset.0 + u64::from(receipt.count) - 1);
        let version = (!is_deleted).then_some(KeyVersion { offset: last, time: done.first_time });
        Ok((done.acknowledgement, version))
    }

    /// Proposes a request until it is not outdated.
    pub(super) async fn propose_request(
        self,
        target: &Target,
        id: RequestId,
        mut action: Action,
        condition: Option<(&Bytes, KeyCondition)>,
    ) -> Result<Result<Committed, RouteError>, ServiceError> {
        for attempt in 0..TRIES {
            let saved = self.find_saved(target, id.key, attempt == 0, false).await?;
            if let (Action::Append { lookup, .. }, Some((key, condition))) = (&mut action, condition) {
                *lookup = Some(self.look_up(target, key, condition, attempt == 0).await?);
            }
            let command = PartitionCommand::Request(Request { id, saved, action: action.clone() });
            let outcome = self.router.propose(target.group(), command.encode()).await;
            let is_rejected =
                |why: RuleRejection| outcome.as_ref().is_ok_and(|it| it.result == CommandResult::Rejected(why.into()));
            // A repeated refusal names the key's version, which a stale lookup does not know.
            if !(is_rejected(RuleRejection::Outdated) || attempt == 0 && is_rejected(RuleRejection::RefusedEarlier)) {
                return Ok(outcome);
            }
        }
        Err(self
            .service
            .error_at(target, Cause::Overloaded(format!("{target} changes faster than it can be looked up"))))
    }

    /// `apply` confirms that a condition holds, so that lookup may be stale. A refusal needs a linearizable one.
    async fn look_up(
        self,
        target: &Target,
        key: &Bytes,
        condition: KeyCondition,
        is_stale: bool,
    ) -> Result<KeyLookup, ServiceError> {
        let mut query = KeyQuery { key: key.clone(), history_from: None, is_stale, omits_record: true };
        loop {
            let found = self.service.indexes().find(target, &query, false).await?;
            let verdict = match condition.holds_for(found.version) {
                true if found.is_in_transaction => Verdict::InTransaction,
                true => Verdict::Holds,
                false => Verdict::Fails,
            };
            if verdict == Verdict::Holds || !query.is_stale {
                return Ok(KeyLookup { verdict, as_of: found.tail, current: found.version });
            }
            query.is_stale = false;
        }
    }
}

/// The log time of the attempt that appended the records.
pub(super) fn first_time(committed: &Committed) -> TimestampMs {
    committed.answer.clone().try_get_u64_le().map_or(committed.timestamp, TimestampMs)
}
