//! Requests with an id that the client chooses: an idempotency key, or a session and a sequence number.
//!
//! A retry is recognized before any condition is checked, or the retry of a successful append would fail its own condition.
//! A refusal is remembered too. Otherwise a delayed copy could succeed after its client was told that it did not happen.
//!
//! A node brings what `apply` cannot read: the request's outcome from the pages, and its key's version from the index.
//! `apply` checks that both are still current, and otherwise rejects the request as outdated. The node then looks again.
//!
//! - `command`: the commands and their encoding.
//! - `outcomes`: what is kept for retries.

mod command;
mod outcomes;
#[cfg(test)]
pub(super) mod tests;

pub(super) use command::{decode_outcomes, encode_outcomes, KIND_MOVE_PAGE, KIND_REQUEST, KIND_SAVE_PAGE};
pub use command::{Action, Effect, KeyLookup, Outcome, Request, RequestId, SavePage, Saved, Verdict};
pub use outcomes::{OutcomePage, OutcomePages};
pub(super) use outcomes::{Outcomes, LEN_MAX};

use super::state::{peek, PartitionMachine, PartitionView};
use super::{AppendCommand, IdempotencyKey};
use balsa_common::level::Level;
use balsa_common::results::{CommandResult, Rejection, RuleRejection};
use balsa_group::machine::Applied;
use bytes::Bytes;
use std::cmp::Ordering;

pub const LEVEL_OF_REQUESTS: Level = Level(7);

impl PartitionMachine {
    /// Whether the state has an outcome under this key, which is then newer than any in a page.
    #[must_use]
    pub fn has_outcome(&self, key: IdempotencyKey) -> bool {
        self.outcomes.get(key).is_some()
    }

    /// The page that should be saved next, if one is due.
    #[must_use]
    pub fn next_page(&self) -> Option<SavePage> {
        self.outcomes.next_page()
    }

    /// What an earlier attempt of this request has done.
    pub(super) fn earlier_outcome(&self, request: &Request) -> Result<Option<Outcome>, Rejection> {
        let Request { id, saved, action } = request;
        let last = match self.outcomes.get(id.key) {
            Some(outcome) => Some(outcome),
            None if saved.pages != self.outcomes.saved() => return Err(RuleRejection::Outdated.into()),
            None => saved.outcome.or_else(|| self.idempotency_keys.outcome(*id, action)),
        };
        let Some(last) = last else { return Ok(None) };
        match id.sequence.cmp(&last.id.sequence) {
            Ordering::Greater => Ok(None),
            Ordering::Equal => Ok(Some(last)),
            Ordering::Less => Err(Rejection::SequenceOld { sequence: id.sequence, oldest: last.id.sequence }),
        }
    }

    pub(super) fn apply_request(&mut self, request: &Request) -> Result<Applied, Rejection> {
        let id = request.id;
        if let Some(earlier) = self.earlier_outcome(request)? {
            return self.repeat(request, earlier);
        }
        self.outcomes.check_room_for(std::iter::once(id.key))?;
        let (effect, result) = match &request.action {
            &Action::Claim { partitions } => (
                Effect::Claimed { partitions },
                CommandResult::Done { value: id.fingerprint, extra: partitions.into() },
            ),
            Action::Append { lookup, append } => self.append_first_time(*lookup, append)?,
        };
        self.outcomes.add(Outcome { id, effect }, self.timestamp);
        Ok(result.into())
    }

    fn repeat(&self, request: &Request, earlier: Outcome) -> Result<Applied, Rejection> {
        let differs = Rejection::RetryDiffers { sequence: request.id.sequence };
        match (&request.action, earlier.effect) {
            (Action::Claim { .. }, Effect::Claimed { partitions }) => {
                Ok(CommandResult::Done { value: earlier.id.fingerprint, extra: partitions.into() }.into())
            }
            _ if earlier.id != request.id => Err(differs),
            (Action::Append { .. }, Effect::Appended { offset, count, time }) => {
                let answer = Bytes::copy_from_slice(&time.0.to_le_bytes());
                Ok(Applied { answer, ..CommandResult::Repeated { offset, count }.into() })
            }
            (Action::Append { lookup, append }, Effect::Refused) => {
                Err(self.refusal(*lookup, append).unwrap_or(RuleRejection::RefusedEarlier.into()))
            }
            _ => Err(differs),
        }
    }

    /// An error is not remembered, so the same request may succeed later.
    fn append_first_time(
        &mut self,
        lookup: Option<KeyLookup>,
        append: &AppendCommand,
    ) -> Result<(Effect, CommandResult), Rejection> {
        let Some((count, None)) = peek(&append.batch) else { return Err(Rejection::Malformed) };
        if let Some(rejection) = self.refusal(lookup, append) {
            return Ok((Effect::Refused, CommandResult::Rejected(rejection)));
        }
        self.check_conditions(append)?;
        if let Some(lookup) = lookup {
            self.check_current(lookup, &append.batch)?;
        }
        let offset = self.extend(count)?;
        if let Some(fence) = &append.fence {
            self.raise(fence);
        }
        Ok((Effect::Appended { offset, count, time: self.timestamp }, CommandResult::Appended { offset, count }))
    }

    /// The condition that does not hold.
    fn refusal(&self, lookup: Option<KeyLookup>, append: &AppendCommand) -> Option<Rejection> {
        let is_condition =
            |it: &Rejection| matches!(it, Rejection::Fenced { .. } | Rejection::WrongExpectedOffset { .. });
        let failed = lookup.filter(|lookup| lookup.verdict == Verdict::Fails);
        let changed = failed.map(|lookup| Rejection::KeyChanged { current: lookup.current });
        self.check_conditions(append).err().filter(is_condition).or(changed)
    }

    /// Whether the key of the batch still has the version that was looked up.
    fn check_current(&mut self, lookup: KeyLookup, batch: &Bytes) -> Result<(), Rejection> {
        if lookup.verdict == Verdict::InTransaction {
            return Err(RuleRejection::KeyInTransaction.into());
        }
        let rule = self.index_rule().ok_or(RuleRejection::Outdated)?;
        let hash = rule.hash(balsa_batch::keys(batch).next().ok_or(Rejection::Malformed)?);
        let is_trimmed = lookup.current.is_some_and(|version| version.offset < self.start);
        let is_unwritten = self.written_keys.is_unwritten(hash, lookup.as_of, self.tail);
        (is_unwritten && !is_trimmed).then_some(()).ok_or(RuleRejection::Outdated.into())
    }
}

impl PartitionView {
    /// The pages that keep trimmed, compacted or archived entries on the disks until they are moved.
    #[must_use]
    pub fn pages_to_move(&self) -> Vec<OutcomePage> {
        let local = self.archive.as_ref().and_then(|archive| archive.needed(self.start));
        let records = self.compaction.as_ref().map(|it| it.needed()).or(local).unwrap_or(self.start.into());
        self.outcomes.pages.iter().filter(|page| page.holds_back(records)).copied().collect()
    }
}
