//! What a topic's settings demand of every append and trim. They are in the state, so that they hold from one entry on,
//! whichever node or protocol a request comes through.
//!
//! ```text
//! set rules  43 | revision u64 | retry period u64 ms | required fence, or an empty name
//!               | is indexed u8 | [partitioner u8 | partitions u32 | partition u32 | keeps keys u8]
//! ```

use super::command::{Fence, PartitionCommand};
use super::state::PartitionMachine;
use crate::codec::{ensure, put_numbers, put_option, put_text, text_len, DecodeError, Reader};
use balsa_batch::{self as batch, Partitioner};
use balsa_common::ids::Revision;
use balsa_common::level::Level;
use balsa_common::limits::{IDEMPOTENCY_KEY_KEPT_MS, NAME_BYTES_MAX};
use balsa_common::results::{CommandResult, Rejection, RuleRejection};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::sync::Arc;

pub const LEVEL_OF_RULES: Level = Level(7);
pub(super) const KIND: u8 = 43;
pub(super) const LEN_MAX: usize = 2 * 8 + text_len(NAME_BYTES_MAX) + 1 + 10;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rules {
    /// For how long the outcome of a request is kept for its retries.
    pub retry_period_ms: u64,
    pub required_fence: Option<Arc<str>>,
    pub index: Option<IndexRule>,
}

/// Each key has one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct IndexRule {
    pub partitioner: Partitioner,
    pub partitions: u32,
    /// The number of this one.
    pub partition: u32,
    /// Nothing may be trimmed, because a key without records counts as absent.
    pub keeps_keys: bool,
}

/// The rules of a partition, and the revision of the catalog that they are from.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct HeldRules {
    pub as_of: Revision,
    pub rules: Rules,
}

/// What the rules look at in any kind of append.
pub(super) struct Appending {
    pub batch: Bytes,
    pub fence: Option<Fence>,
    pub key_hashes: Option<Bytes>,
}

impl Default for Rules {
    fn default() -> Rules {
        Rules { retry_period_ms: IDEMPOTENCY_KEY_KEPT_MS, required_fence: None, index: None }
    }
}

impl Rules {
    /// # Errors
    /// If the topic requires a fence, and this is not it.
    pub fn check_fence(&self, name: Option<&str>) -> Result<(), Rejection> {
        match self.required_fence.as_deref() {
            Some(required) if name != Some(required) => Err(RuleRejection::FenceRequired.into()),
            _ => Ok(()),
        }
    }
}

impl IndexRule {
    /// The hash of a record without a key.
    pub(super) const NO_KEY: u32 = u32::MAX;

    /// The hash of a record's key. A key that would have [`IndexRule::NO_KEY`] gets another hash of the same partition.
    #[must_use]
    pub fn hash(self, key: Option<&[u8]>) -> u32 {
        match key.map(|key| self.partitioner.hash(key)) {
            Some(IndexRule::NO_KEY) => IndexRule::NO_KEY - self.partitions,
            hash => hash.unwrap_or(IndexRule::NO_KEY),
        }
    }

    /// Whether both give every key the same hash and partition.
    #[must_use]
    pub fn places_like(self, other: IndexRule) -> bool {
        (self.partitioner, self.partitions) == (other.partitioner, other.partitions)
    }

    /// Whether a key with this hash belongs to another partition.
    #[must_use]
    pub fn is_misplaced(self, hash: u32) -> bool {
        hash != IndexRule::NO_KEY && hash % self.partitions != self.partition
    }

    /// The hash of each record's key. `apply` never decompresses, so the command of a compressed batch brings them.
    fn key_hashes(self, append: &Appending) -> Result<Vec<u32>, Rejection> {
        if !batch::is_packed(&append.batch) {
            return Ok(batch::keys(&append.batch).map(|key| self.hash(key)).collect());
        }
        let count = batch::peek(&append.batch).map_or(0, |summary| summary.count as usize);
        let mut encoded = append.key_hashes.as_deref().unwrap_or_default();
        if encoded.len() != 1 + 4 * count || encoded.get_u8() != self.partitioner as u8 {
            return Err(RuleRejection::Outdated.into());
        }
        Ok((0..count).map(|_| encoded.get_u32_le()).collect())
    }

    /// The hashes for the command of a compressed batch.
    ///
    /// # Errors
    /// If the batch cannot be decompressed.
    pub fn encode_key_hashes(self, packed: &Bytes) -> Result<Bytes, batch::PackedError> {
        let mut encoded = BytesMut::from(&[self.partitioner as u8][..]);
        for record in batch::OpenBatch::of(packed)?.records()? {
            encoded.put_u32_le(self.hash(record.key));
        }
        Ok(encoded.freeze())
    }

    fn decode(reader: &mut Reader<'_>) -> Result<IndexRule, DecodeError> {
        let code = reader.u8("partitioner")?;
        let unknown = DecodeError::Forbidden { field: "partitioner", value: code.into() };
        let rule = IndexRule {
            partitioner: Partitioner::from_code(code).ok_or(unknown)?,
            partitions: reader.u32("partitions")?,
            partition: reader.u32("partition")?,
            keeps_keys: reader.flag("keeps keys")?,
        };
        ensure(rule.partition < rule.partitions, || "an index is of a partition that does not exist".into())?;
        Ok(rule)
    }
}

impl HeldRules {
    pub(super) fn encode(&self, into: &mut BytesMut) {
        put_numbers(into, [self.as_of.0, self.rules.retry_period_ms]);
        put_text(into, self.rules.required_fence.as_deref().unwrap_or_default());
        put_option(into, self.rules.index, |into, index| {
            into.put_u8(index.partitioner as u8);
            into.put_u32_le(index.partitions);
            into.put_u32_le(index.partition);
            into.put_u8(index.keeps_keys.into());
        });
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<HeldRules, DecodeError> {
        let as_of = Revision(reader.u64("revision")?);
        let rules = Rules {
            retry_period_ms: reader.u64("retry period")?,
            required_fence: Some(reader.text("fence name", NAME_BYTES_MAX)?).filter(|name| !name.is_empty()),
            index: reader.option(IndexRule::decode)?,
        };
        Ok(HeldRules { as_of, rules })
    }
}

impl PartitionMachine {
    pub(super) fn index_rule(&self) -> Option<IndexRule> {
        self.rules.as_ref()?.rules.index
    }

    pub(super) fn retry_period_ms(&self) -> u64 {
        self.rules.as_ref().map_or(IDEMPOTENCY_KEY_KEPT_MS, |held| held.rules.retry_period_ms)
    }

    /// Rules from an older catalog change nothing. `Done { value: tail, extra: the revision that counts now }`.
    pub(super) fn set_rules(&mut self, new: HeldRules) -> CommandResult {
        let as_of = self.rules.as_ref().map_or(Revision::ZERO, |held| held.as_of).max(new.as_of);
        if new.as_of == as_of {
            if !self.index_rule().zip(new.rules.index).is_some_and(|(old, new)| old.places_like(new)) {
                self.written_keys = Default::default();
            }
            self.rules = Some(Arc::new(new));
        }
        CommandResult::Done { value: self.tail.0, extra: as_of.0 }
    }

    /// Returns the hashes of the keys that the command would append, if the partition is indexed.
    pub(super) fn check_rules(&self, command: &PartitionCommand) -> Result<Option<Vec<u32>>, Rejection> {
        let Some(HeldRules { rules, .. }) = self.rules.as_deref() else { return Ok(None) };
        if let PartitionCommand::TrimTo { offset } | PartitionCommand::LetGo { offset, .. } = command {
            let forgets_keys = *offset > self.start && rules.index.is_some_and(|index| index.keeps_keys);
            return if forgets_keys { Err(RuleRejection::KeepsKeys.into()) } else { Ok(None) };
        }
        let Some(append) = command.appending() else { return Ok(None) };
        rules.check_fence(append.fence.as_ref().map(|fence| &*fence.name))?;
        let Some(index) = rules.index else { return Ok(None) };
        let hashes = index.key_hashes(&append)?;
        match hashes.iter().find(|hash| index.is_misplaced(**hash)) {
            Some(hash) => Err(Rejection::KeyMisplaced {
                partition: (hash % index.partitions).into(),
                partitioner: index.partitioner as u64,
            }),
            None => Ok(Some(hashes)),
        }
    }
}

impl PartitionCommand {
    /// `None` unless it is a client's append.
    pub(super) fn appending(&self) -> Option<Appending> {
        use super::{IdempotentCommand, TransactionCommand};
        let (batch, fence) = match self {
            PartitionCommand::Append(append) | PartitionCommand::AppendInput { append, .. } => {
                (&append.batch, append.fence.as_ref())
            }
            PartitionCommand::Request(request) => request.append().map(|it| (&it.batch, it.fence.as_ref()))?,
            PartitionCommand::Produce { batch }
            | PartitionCommand::ProduceOn { batch }
            | PartitionCommand::Transaction(TransactionCommand::Produce { batch })
            | PartitionCommand::Idempotent(IdempotentCommand::Append(_, batch)) => (batch, None),
            PartitionCommand::Conditional(outer) => {
                let Appending { batch, .. } = PartitionCommand::decode(&outer.append).ok()?.appending()?;
                return Some(Appending { batch, fence: outer.fence.clone(), key_hashes: outer.key_hashes.clone() });
            }
            _ => return None,
        };
        Some(Appending { batch: batch.clone(), fence: fence.cloned(), key_hashes: None })
    }
}
