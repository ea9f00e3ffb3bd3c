//! Holds a decoded command against the partition's rules, and hands it to the part of the state that it changes.

use super::command::{PartitionCommand, INPUT_DIGEST_LEN, PRODUCED_AT};
use super::idempotency::{self, IdempotentCommand};
use super::rules::IndexRule;
use super::session::SequenceCheck;
use super::state::{peek, PartitionMachine};
use super::timestamp_types::TimestampTypes;
use super::transactions::TransactionCommand;
use balsa_common::ids::TimestampMs;
use balsa_common::limits::UNNAMED_SESSIONS_RESERVED;
use balsa_common::results::CommandResult;
use balsa_group::machine::{Applied, EntryStamp};
use bytes::Bytes;
use std::sync::Arc;

const DONE: CommandResult = CommandResult::Done { value: 0, extra: 0 };

impl PartitionCommand {
    /// Where the batch starts in the encoded command, which has `len` bytes.
    pub(super) fn batch_position(&self, len: usize) -> Option<u32> {
        let before = |batch: &Bytes| (len - batch.len()) as u32;
        match self {
            PartitionCommand::Append(append) => Some(append.batch_at() as u32),
            PartitionCommand::AppendInput { append, .. } => Some((INPUT_DIGEST_LEN + append.batch_at()) as u32),
            PartitionCommand::Produce { .. } | PartitionCommand::ProduceOn { .. } => Some(PRODUCED_AT as u32),
            PartitionCommand::Transaction(decoded) => decoded.batch_at(),
            PartitionCommand::Idempotent(IdempotentCommand::Append(..)) => Some(idempotency::BATCH_AT),
            PartitionCommand::Request(request) => request.append().map(|append| before(&append.batch)),
            PartitionCommand::Mirror(decoded) => decoded.batch().map(before),
            PartitionCommand::Conditional(outer) => {
                let inner = PartitionCommand::decode(&outer.append).ok()?;
                Some(before(&outer.append) + inner.batch_position(outer.append.len())?)
            }
            _ => None,
        }
    }
}

impl PartitionMachine {
    /// `before` is the log time of the previous entry.
    pub(super) fn apply_by_rules(
        &mut self,
        place: EntryStamp,
        command: &Bytes,
        decoded: PartitionCommand,
        before: TimestampMs,
    ) -> Applied {
        // A clock jump must first postpone what it would expire.
        if !matches!(decoded, PartitionCommand::Jump { .. }) {
            self.outcomes.expire(self.timestamp, self.retry_period_ms());
        }
        let key_hashes = match self.check_rules(&decoded) {
            Ok(hashes) => hashes,
            Err(_) if self.is_retry(&decoded) => None,
            Err(rejection) => return CommandResult::Rejected(rejection).into(),
        };
        let (tail, is_transaction) = (self.tail, matches!(decoded, PartitionCommand::Transaction(_)));
        let applied = self.apply_decoded(place, command, decoded, before);
        if self.tail > tail && self.index_rule().is_some() {
            match key_hashes {
                Some(hashes) if hashes.len() as u64 == self.tail.0 - tail.0 => self.written_keys.add(&hashes),
                None if is_transaction => self.written_keys.add(&[IndexRule::NO_KEY]), // a marker
                _ => self.written_keys = Default::default(),
            }
        }
        applied
    }

    /// Whether an earlier attempt has decided the command's result. It then appends nothing, so no rule or fence applies.
    pub(super) fn is_retry(&self, command: &PartitionCommand) -> bool {
        let is_repeated = |check| matches!(check, SequenceCheck::Repeated(_));
        let producer = |batch| peek(batch).and_then(|(count, producer)| Some((producer?, count)));
        match command {
            PartitionCommand::Append(append) | PartitionCommand::AppendInput { append, .. } => {
                producer(&append.batch).is_some_and(|(it, count)| is_repeated(self.check_sequence(it, count)))
            }
            PartitionCommand::ProduceOn { batch }
            | PartitionCommand::Transaction(TransactionCommand::Produce { batch }) => producer(batch)
                .is_some_and(|(it, count)| is_repeated(self.producers.check_sequence(it, count, self.timestamp, true))),
            PartitionCommand::Idempotent(append @ IdempotentCommand::Append(key, _)) => {
                self.idempotency_keys.has_appended(*key) || self.result_of_request(append).is_some()
            }
            PartitionCommand::Request(request) => self.earlier_outcome(request) != Ok(None),
            PartitionCommand::Conditional(outer) => {
                PartitionCommand::decode(&outer.append).is_ok_and(|inner| self.is_retry(&inner))
            }
            _ => false,
        }
    }

    pub(super) fn apply_decoded(
        &mut self,
        place: EntryStamp,
        command: &Bytes,
        decoded: PartitionCommand,
        before: TimestampMs,
    ) -> Applied {
        if let Some(result) = self.result_if_read_only(&decoded) {
            return result.into();
        }
        let batch_at = decoded.batch_position(command.len());
        let mut answer = Bytes::new();
        let decided = match decoded {
            PartitionCommand::Append(append) => self.append(&append, None),
            PartitionCommand::AppendInput { input_digest, append } => self.append(&append, Some(input_digest)),
            PartitionCommand::QueryInput { producer } => self.query_input(producer),
            PartitionCommand::OpenSession { name } => self.open(place.index, name, 0),
            PartitionCommand::OpenUnnamedSession => self.open(place.index, None, UNNAMED_SESSIONS_RESERVED),
            PartitionCommand::CloseSession { producer, epoch } => self.close(producer, epoch),
            PartitionCommand::CloseTrimmedSessions => Ok(self.close_trimmed()),
            PartitionCommand::QuerySession { producer } => self.query(producer),
            PartitionCommand::RaiseFence(fence) => self.raise_fence(&fence),
            PartitionCommand::TrimTo { offset } => self.trim_to(offset),
            PartitionCommand::HoldSettings { as_of } => Ok(self.hold_settings(as_of)),
            PartitionCommand::LetGo { as_of, offset } => self.trim_for_retention(as_of, offset),
            PartitionCommand::TakenOver { leap } => self.taken_over(place, leap),
            PartitionCommand::Compaction(decoded) => self.compact(place.index, decoded, command),
            PartitionCommand::Transaction(decoded) => self.transact(place.index, decoded),
            PartitionCommand::Queue(decoded) => match self.change_queue(decoded) {
                Ok((result, answer)) => return Applied { result, batch_at: None, answer },
                Err(rejection) => Err(rejection),
            },
            PartitionCommand::Idempotent(decoded) => self.apply_idempotent(decoded),
            PartitionCommand::Conditional(decoded) => return self.apply_conditional(place, &decoded, command.len()),
            PartitionCommand::ListFences => return self.list_fences(),
            PartitionCommand::RemoveFence { name } => Ok(self.remove_fence(&name)),
            PartitionCommand::SetRules(rules) => Ok(self.set_rules(rules)),
            PartitionCommand::Request(request) => self.apply_request(&request).map(|applied| {
                answer = applied.answer;
                applied.result
            }),
            PartitionCommand::SavePage(page) => self.outcomes.save(&page, place.index, self.tail).map(|()| DONE),
            PartitionCommand::MovePage(page) => self.outcomes.move_page(&page, place.index, self.tail).map(|()| DONE),
            PartitionCommand::Mirror(decoded) => self.apply_mirrored(place.index, decoded),
            PartitionCommand::Archive(decoded) => self.change_archive(place, decoded),
            PartitionCommand::Jump { from } => Ok(self.jump(before, from)),
            PartitionCommand::SetTimestampType { as_of, was_log_time, has_log_time } => {
                let types = self.timestamp_types.get_or_insert_with(|| Arc::new(TimestampTypes::all(was_log_time)));
                let switched = Arc::make_mut(types).switch(as_of, has_log_time, self.start..self.tail);
                switched.map(|()| CommandResult::Done { value: self.tail.0, extra: 0 })
            }
            PartitionCommand::Produce { batch } => self.produce(&batch, false),
            PartitionCommand::ProduceOn { batch } => {
                self.check_outside_transaction(&batch).and_then(|()| self.produce(&batch, true))
            }
        };
        if decided.is_ok() {
            self.idempotency_keys.expire(self.timestamp);
        }
        if let (Some(at), Ok(CommandResult::Appended { .. })) = (batch_at, &decided) {
            let bytes = command.len() as u64 - u64::from(at);
            self.measure_for_queues(bytes);
            if let Some(compaction) = self.compaction.as_mut().map(Arc::make_mut) {
                compaction.appended_bytes = compaction.appended_bytes.saturating_add(bytes);
            }
        }
        Applied { result: decided.unwrap_or_else(CommandResult::Rejected), batch_at, answer }
    }
}
