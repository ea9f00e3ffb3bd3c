//! Applies commands to the keys. A command that could fail halfway runs on a copy-on-write clone.

use super::command::KeysCommand;
use super::compaction::SWEPT_MAX;
use super::store::Keys;
use super::transaction::is_too_large;
use crate::codec::DecodeError;
use crate::form::Form;
use crate::stepped::{Decided, SteppedMachine, SteppedSnapshot, SteppedState};
use balsa_common::limits::SNAPSHOT_FILE_BYTES_MIN;
use balsa_common::results::{KeysRejection, Rejection};
use balsa_common::wire::etcd::etcdserverpb::request_op::Request;
use balsa_group::machine::EntryStamp;
use bytes::Bytes;
use prost::Message;

pub type KeysMachine = SteppedMachine<Keys>;

impl SteppedState for Keys {
    type Command = KeysCommand;

    fn decode_command(command: &Bytes) -> Result<KeysCommand, DecodeError> {
        KeysCommand::decode(command)
    }

    fn advance(&mut self, place: EntryStamp) {
        if place.term > self.term.0 {
            self.term = (place.term, place.timestamp);
        }
        self.made = 0;
    }

    /// It ends as it begins if there is room, and its answer is small.
    fn may_end_half_way(&self, command: &KeysCommand, bytes: usize) -> bool {
        let KeysCommand::Transact(request) = command else { return true };
        let operations = || request.success.iter().chain(&request.failure).map(|operation| &operation.request);
        let is_alone = operations().count() == 1;
        let is_small = |request: &Option<Request>| match request {
            Some(Request::RequestPut(put)) => !put.ignore_value && (is_alone || !put.prev_kv),
            Some(Request::RequestDeleteRange(delete)) => delete.range_end.is_empty() && !delete.prev_kv,
            _ => false,
        };
        let added = bytes + operations().count() * self.overhead_bytes();
        self.used_bytes() + added as u64 > self.limit_bytes() || !operations().all(is_small)
    }

    fn decide(&mut self, place: EntryStamp, command: KeysCommand) -> Decided {
        let is_cleanup =
            matches!(command, KeysCommand::Compact { .. } | KeysCommand::AutoCompact { .. } | KeysCommand::Sweep);
        let decided = self.apply(place, command).and_then(|decided| self.make_room().map(|()| decided));
        let (value, answer) = decided.map_err(Rejection::Keys)?;
        // Writers sweep more than they add, so memory stays bounded even if the leader proposes no sweeps.
        let added = 2 * self.made as usize;
        self.sweep(if is_cleanup { SWEPT_MAX } else { added });
        self.is_large |= self.quota.is_some() && (SNAPSHOT_FILE_BYTES_MIN..).contains(&self.bytes());
        Ok((value.unwrap_or(self.revision() as u64), answer))
    }

    /// Without a quota, a refusal compacts all history, as it does on replicas that run an older release.
    fn refused(&mut self, rejection: Rejection) {
        if self.quota.is_none() && rejection == Rejection::Keys(KeysRejection::NoSpace) {
            let _ = self.auto_compact(self.revision()); // refused if there is none
        }
    }

    fn steps(&self) -> u64 {
        self.steps
    }

    fn set_steps(&mut self, steps: u64) {
        self.steps = steps;
    }

    fn form(&self) -> Form {
        self.form
    }

    fn form_mut(&mut self) -> &mut Form {
        &mut self.form
    }
}

impl Keys {
    /// Keys whose revisions begin above `floor`, because there were earlier ones. Tokens of locks are revisions, and fences
    /// compare them with those of the earlier keys. A watcher of those must learn that its revision is compacted.
    #[must_use]
    pub fn above(floor: u64) -> Keys {
        let mut keys = Keys::default();
        if floor > 0 {
            keys.revision += floor as i64;
            keys.compacted = keys.revision;
        }
        keys
    }

    /// Advances the revision by the given gap, and compacts all history. Clients that watched or cached lost changes
    /// get a compaction error, and list the keys again.
    pub fn leap(&mut self, by: u64) {
        self.revision += by as i64;
        let _ = self.compact(self.revision); // it lies above all that was compacted
    }

    /// Returns the result's value, unless that is the revision, and the answer.
    fn apply(&mut self, place: EntryStamp, command: KeysCommand) -> Result<(Option<u64>, Bytes), KeysRejection> {
        let mut told = None;
        match command {
            KeysCommand::Transact(request) => {
                let answer = self.transact(&request)?;
                if is_too_large(&request, &answer) {
                    return Err(KeysRejection::AnswerTooLarge);
                }
                return Ok((None, answer.encode_to_vec().into()));
            }
            KeysCommand::Compact { revision } => self.compact(revision)?,
            KeysCommand::GrantLease { id, seconds } => self.grant(id, seconds, place.timestamp)?,
            KeysCommand::RevokeLease { id } => self.revoke(id)?,
            KeysCommand::RenewLease { id } => told = Some(self.renew(id, place.timestamp)? as u64),
            KeysCommand::LookAtLease { id } => {
                told = Some(self.standing(id, place.timestamp).ok_or(KeysRejection::LeaseNotFound)?.left_ms);
            }
            KeysCommand::ExpireLeases { term, leases } => self.expire(place.term, term, &leases),
            KeysCommand::SetQuota { bytes, is_default } => self.set_quota(bytes, is_default),
            KeysCommand::Sweep => {}
            KeysCommand::SetRetention { ms, is_default } => self.set_retention(ms, is_default),
            KeysCommand::AutoCompact { revision } => self.auto_compact(revision)?,
        }
        Ok((told, Bytes::new()))
    }
}
