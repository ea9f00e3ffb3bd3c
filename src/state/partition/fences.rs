//! A partition's fences: the highest token that it has seen under each name.

use super::bound::Bound;
use super::command::{Fence, PartitionCommand};
use super::state::PartitionMachine;
use crate::codec::Reader;
use crate::proposal::Proposal;
use balsa_common::limits::FENCES_MAX;
use balsa_common::results::{CommandResult, Rejection};
use balsa_group::machine::Applied;
use bytes::BytesMut;

impl PartitionMachine {
    /// A new fence counts against the limit. An existing fence rejects lower tokens.
    pub(super) fn check_fence(&self, fence: &Fence) -> Result<(), Rejection> {
        match self.fences.get(&fence.name) {
            Some(&highest) if fence.token < highest => Err(Rejection::Fenced { token: fence.token, highest }),
            Some(_) => Ok(()),
            None if self.fences.len() >= FENCES_MAX => Err(Bound::Fences.reached(FENCES_MAX as u64)),
            None => Ok(()),
        }
    }

    pub(super) fn raise(&mut self, fence: &Fence) {
        match self.fences.get_mut(&fence.name) {
            Some(token) => *token = fence.token,
            None => drop(self.fences.insert(fence.name.clone(), fence.token)),
        }
    }

    pub(super) fn raise_fence(&mut self, fence: &Fence) -> Result<CommandResult, Rejection> {
        self.check_fence(fence)?;
        self.raise(fence);
        Ok(CommandResult::Done { value: fence.token, extra: self.tail.0 })
    }

    pub(super) fn remove_fence(&mut self, name: &str) -> CommandResult {
        CommandResult::Done { value: self.fences.remove(name).is_some().into(), extra: 0 }
    }

    pub(super) fn list_fences(&self) -> Applied {
        let mut answer = BytesMut::new();
        for (name, token) in &self.fences {
            Fence { name: name.clone(), token: *token }.encode(&mut answer);
        }
        let result = CommandResult::Done { value: self.fences.len() as u64, extra: 0 };
        Applied { result, batch_at: None, answer: answer.freeze() }
    }
}

impl PartitionCommand {
    #[must_use]
    pub fn list_fences() -> Proposal<Vec<Fence>> {
        Proposal {
            command: PartitionCommand::ListFences.encode(),
            read: |count, _, answer| {
                let mut reader = Reader::new(&answer);
                (0..count).map(|_| Fence::decode(&mut reader).ok()).collect()
            },
        }
    }
}
