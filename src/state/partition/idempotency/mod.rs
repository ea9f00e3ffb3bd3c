//! Deduplicates requeued dead letters by a key. Below feature level 7 it does that for HTTP requests too; see `requests`.
//!
//! ```text
//! claim        27 | key 16 B | fingerprint u64 | partitions u32
//! append once  28 | key 16 B | record batch to the end
//! snapshot     claims u32 x { key | log time u64 | fingerprint u64 | partitions u32 }      oldest first
//!              appends u32 x { key | log time u64 | offset u64 | records u32 }             oldest first
//! ```
//!
//! A retry must reach the same partitions, although the topic may have grown. So a request first *claims* its key in
//! partition 0, which remembers the partition count of the first attempt.

use super::mirror::KeyEntry;
use super::requests::{Action, Effect, Outcome, RequestId};
use super::state::{peek, PartitionMachine};
use crate::codec::{ensure, DecodeError, Reader};
use crate::proposal::Proposal;
use balsa_batch as batch;
use balsa_common::ids::{Offset, TimestampMs};
use balsa_common::level::Level;
use balsa_common::limits::{IDEMPOTENCY_KEYS_MAX, IDEMPOTENCY_KEY_KEPT_MS};
use balsa_common::results::{CommandResult, Rejection};
use bytes::{BufMut, Bytes, BytesMut};
use std::collections::{BTreeMap, VecDeque};

pub const LEVEL_OF_IDEMPOTENCY: Level = Level(5);

pub(super) const KIND_CLAIM: u8 = 27;
pub(super) const KIND_APPEND_ONCE: u8 = 28;
/// Where the batch starts in an encoded append.
pub(super) const BATCH_AT: u32 = 17;
const ENTRY_LEN: usize = 36;
pub(super) const LEN_MAX: usize = 2 * (4 + IDEMPOTENCY_KEYS_MAX * ENTRY_LEN);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct IdempotencyKey(pub [u8; 16]);

impl IdempotencyKey {
    /// A hash of the parts and their boundaries. It must never change: retries span upgrades.
    #[must_use]
    pub fn of<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> IdempotencyKey {
        let (mut hasher, mut key) = (blake3::Hasher::new(), [0; 16]);
        for part in parts {
            hasher.update(&(part.len() as u64).to_le_bytes()).update(part);
        }
        hasher.finalize_xof().fill(&mut key);
        IdempotencyKey(key)
    }

    #[must_use]
    pub fn to_number(self) -> u64 {
        u128::from_le_bytes(self.0) as u64
    }
}

/// What the first request with a key was like.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Claim {
    /// A hash of its contents.
    pub fingerprint: u64,
    /// The topic's partition count at that time.
    pub partitions: u32,
}

impl Claim {
    /// The reply is the first claim of this key.
    #[must_use]
    pub fn propose(self, key: IdempotencyKey) -> Proposal<Claim> {
        let command = super::PartitionCommand::Idempotent(IdempotentCommand::Claim(key, self)).encode();
        Proposal {
            command,
            read: |fingerprint, partitions, _| Some(Claim { fingerprint, partitions: partitions as u32 }),
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum IdempotentCommand {
    /// `Done { value: fingerprint, extra: partitions }` of the key's first claim.
    Claim(IdempotencyKey, Claim),
    /// `Appended`, or `Repeated` with the offsets of the key's first batch.
    Append(IdempotencyKey, Bytes),
}

impl IdempotentCommand {
    pub(super) fn encode(&self, into: &mut BytesMut) {
        match self {
            IdempotentCommand::Claim(key, claim) => {
                into.put_u8(KIND_CLAIM);
                into.put_slice(&key.0);
                into.put_u64_le(claim.fingerprint);
                into.put_u32_le(claim.partitions);
            }
            IdempotentCommand::Append(key, batch) => {
                into.put_u8(KIND_APPEND_ONCE);
                into.put_slice(&key.0);
                batch::put_unstamped(batch, into);
            }
        }
    }

    pub(super) fn decode(kind: u8, reader: &mut Reader<'_>) -> Result<IdempotentCommand, DecodeError> {
        let key = IdempotencyKey(reader.array("idempotency key")?);
        if kind == KIND_APPEND_ONCE {
            return Ok(IdempotentCommand::Append(key, reader.rest()));
        }
        let claim = Claim { fingerprint: reader.u64("fingerprint")?, partitions: reader.u32("partitions")? };
        ensure(claim.partitions > 0, || "a claim has no partitions".into())?;
        Ok(IdempotentCommand::Claim(key, claim))
    }
}

/// The newest keys, each with a number and a count above zero.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct RecentKeys {
    values: BTreeMap<IdempotencyKey, (u64, u32)>,
    /// Invariant: has exactly the keys of `values`, oldest first.
    added: VecDeque<(IdempotencyKey, TimestampMs)>,
}

impl RecentKeys {
    fn add(&mut self, key: IdempotencyKey, value: (u64, u32), now: TimestampMs) {
        self.values.insert(key, value);
        self.added.push_back((key, now));
    }

    fn entries(&self) -> Vec<KeyEntry> {
        self.added.iter().map(|(key, _)| (*key, self.values[key].0, self.values[key].1)).collect()
    }

    fn merge(&mut self, entries: impl IntoIterator<Item = KeyEntry>, now: TimestampMs) {
        for (key, number, count) in entries {
            if !self.values.contains_key(&key) {
                self.add(key, (number, count), now);
            }
        }
    }

    fn expire(&mut self, now: TimestampMs) {
        while let Some(&(key, added)) = self.added.front() {
            if self.added.len() <= IDEMPOTENCY_KEYS_MAX && now.0 - added.0 <= IDEMPOTENCY_KEY_KEPT_MS {
                return;
            }
            self.added.pop_front();
            self.values.remove(&key);
        }
        self.added.shrink_to_fit();
    }

    fn decode(reader: &mut Reader<'_>, now: TimestampMs) -> Result<RecentKeys, DecodeError> {
        let (mut keys, mut previous) = (RecentKeys::default(), TimestampMs::ZERO);
        for _ in 0..reader.count("idempotency keys", IDEMPOTENCY_KEYS_MAX, ENTRY_LEN)? {
            let (key, added) = (IdempotencyKey(reader.array("idempotency key")?), TimestampMs(reader.u64("log time")?));
            let (number, count) = (reader.u64("fingerprint or offset")?, reader.u32("count")?);
            let is_valid = (previous..=now).contains(&added) && count > 0 && !keys.values.contains_key(&key);
            ensure(is_valid, || "an idempotency key is repeated, out of order or without a count".into())?;
            keys.add(key, (number, count), added);
            previous = added;
        }
        Ok(keys)
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct IdempotencyKeys {
    claims: RecentKeys,
    appends: RecentKeys,
}

impl IdempotencyKeys {
    pub fn is_empty(&self) -> bool {
        self.snapshot_bytes() == 0
    }

    pub fn snapshot_bytes(&self) -> usize {
        (self.claims.added.len() + self.appends.added.len()) * ENTRY_LEN
    }

    pub fn expire(&mut self, now: TimestampMs) {
        self.claims.expire(now);
        self.appends.expire(now);
    }

    /// The claims and the appends, oldest first.
    pub fn entries(&self) -> (Vec<KeyEntry>, Vec<KeyEntry>) {
        (self.claims.entries(), self.appends.entries())
    }

    /// Adds those of another partition's keys that it lacks. They are kept as long as new ones.
    pub fn merge(&mut self, claims: Vec<KeyEntry>, appends: impl Iterator<Item = KeyEntry>, now: TimestampMs) {
        self.claims.merge(claims, now);
        self.appends.merge(appends, now);
    }

    /// What a request has done before the upgrade to feature level 7. The time of its append is unknown.
    pub fn outcome(&self, id: RequestId, action: &Action) -> Option<Outcome> {
        Some(match action {
            Action::Claim { .. } => {
                let &(fingerprint, partitions) = self.claims.values.get(&id.key)?;
                Outcome { id: RequestId { fingerprint, ..id }, effect: Effect::Claimed { partitions } }
            }
            Action::Append { .. } => {
                let &(offset, count) = self.appends.values.get(&id.key)?;
                Outcome { id, effect: Effect::Appended { offset: Offset(offset), count, time: TimestampMs::ZERO } }
            }
        })
    }

    /// The fingerprint that this key was claimed with.
    pub fn claimed(&self, key: IdempotencyKey) -> Option<u64> {
        self.claims.values.get(&key).map(|(fingerprint, _)| *fingerprint)
    }

    /// The key must not be claimed yet.
    pub fn claim(&mut self, key: IdempotencyKey, fingerprint: u64, now: TimestampMs) {
        self.claims.add(key, (fingerprint, 1), now);
        self.expire(now);
    }

    pub fn has_appended(&self, key: IdempotencyKey) -> bool {
        self.appends.values.contains_key(&key)
    }

    /// Lets an existing record stand for the key's append. The key must not have one yet.
    pub fn count_as_appended(&mut self, key: IdempotencyKey, offset: Offset, now: TimestampMs) {
        self.appends.add(key, (offset.0, 1), now);
        self.expire(now);
    }

    /// After a clock jump, so that it expires no key.
    pub fn postpone(&mut self, later: impl Fn(TimestampMs) -> TimestampMs) {
        for (_, added) in self.claims.added.iter_mut().chain(&mut self.appends.added) {
            *added = later(*added);
        }
    }

    pub fn encode(&self, into: &mut BytesMut) {
        for keys in [&self.claims, &self.appends] {
            into.put_u32_le(keys.added.len() as u32);
            for (key, added) in &keys.added {
                let (number, count) = keys.values[key];
                into.put_slice(&key.0);
                into.put_u64_le(added.0);
                into.put_u64_le(number);
                into.put_u32_le(count);
            }
        }
    }

    pub fn decode(reader: &mut Reader<'_>, now: TimestampMs, tail: Offset) -> Result<IdempotencyKeys, DecodeError> {
        let keys =
            IdempotencyKeys { claims: RecentKeys::decode(reader, now)?, appends: RecentKeys::decode(reader, now)? };
        ensure(!keys.is_empty(), || "it should have been encoded as an earlier version".into())?;
        let mut ends = keys.appends.values.values().map(|(offset, count)| offset.saturating_add((*count).into()));
        ensure(ends.all(|end| end <= tail.0), || "an idempotency key has offsets beyond the log".into())?;
        Ok(keys)
    }
}

impl PartitionMachine {
    /// While the feature level rises, another attempt may have come as a request, through a node that knew the new level.
    pub(super) fn result_of_request(&self, command: &IdempotentCommand) -> Option<CommandResult> {
        let (IdempotentCommand::Claim(key, _) | IdempotentCommand::Append(key, _)) = command;
        let outcome = self.outcomes.get(*key)?;
        match (command, outcome.effect) {
            (IdempotentCommand::Claim(..), Effect::Claimed { partitions }) => {
                Some(CommandResult::Done { value: outcome.id.fingerprint, extra: partitions.into() })
            }
            (IdempotentCommand::Append(..), Effect::Appended { offset, count, .. }) => {
                Some(CommandResult::Repeated { offset, count })
            }
            _ => None,
        }
    }

    pub(super) fn apply_idempotent(&mut self, command: IdempotentCommand) -> Result<CommandResult, Rejection> {
        if let Some(result) = self.result_of_request(&command) {
            return Ok(result);
        }
        match command {
            IdempotentCommand::Claim(key, claim) => {
                let claims = &mut self.idempotency_keys.claims;
                if !claims.values.contains_key(&key) {
                    claims.add(key, (claim.fingerprint, claim.partitions), self.timestamp);
                }
                let (fingerprint, partitions) = claims.values[&key];
                Ok(CommandResult::Done { value: fingerprint, extra: partitions.into() })
            }
            IdempotentCommand::Append(key, batch) => {
                let Some((count, None)) = peek(&batch) else { return Err(Rejection::Malformed) };
                if let Some(&(offset, count)) = self.idempotency_keys.appends.values.get(&key) {
                    return Ok(CommandResult::Repeated { offset: Offset(offset), count });
                }
                let offset = self.extend(count)?;
                self.idempotency_keys.appends.add(key, (offset.0, count), self.timestamp);
                Ok(CommandResult::Appended { offset, count })
            }
        }
    }
}

#[cfg(test)]
pub(super) mod tests;
