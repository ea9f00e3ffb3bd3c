//! Of two changes to a committed offset, the later one wins, as in Kafka.
//!
//! A transaction's offset counts from the moment at which it was sent. So a later commit, reset or deletion drops it from the
//! transaction, which could otherwise undo that change by committing.

use super::{CoordinatorCommand, Phase, TopicPartition, Transactional};
use crate::consumers::{Consumers, ConsumersCommand};
use crate::stepped::{Decided, SteppedState};
use balsa_common::results::Rejection;
use balsa_group::machine::EntryStamp;
use std::collections::BTreeSet;

impl Consumers {
    /// Whether a command should be proposed as [`ConsumersCommand::Superseding`]. Offsets that are not applied yet are
    /// concurrent with it, so either may win.
    #[must_use]
    pub fn may_supersede(&self, command: &ConsumersCommand) -> bool {
        let ids = &self.transactions;
        match command {
            ConsumersCommand::Commit { group, .. } | ConsumersCommand::DeleteGroup { group } => {
                ids.has_pending_offsets(Some(group), "")
            }
            ConsumersCommand::DeleteOffsets { group, .. } => ids.has_pending_offsets(group.as_deref(), ""),
            ConsumersCommand::Transaction(CoordinatorCommand::End { holder, commits: true }) => {
                let mut groups = ids.get(&holder.id).into_iter().flat_map(|ending| ending.offsets.keys());
                groups.any(|group| ids.has_pending_offsets(Some(group), &holder.id))
            }
            _ => false,
        }
    }

    /// Applies a command, and drops the pending offsets that it supersedes. The caller undoes both if it is rejected.
    pub(in crate::consumers) fn supersede(&mut self, place: EntryStamp, command: ConsumersCommand) -> Decided {
        match &command {
            ConsumersCommand::Commit { group, offsets, .. } => {
                let committed = BTreeSet::from_iter(offsets.iter().map(|it| (it.topic, it.partition)));
                self.drop_pending(|_, name, at| name == &**group && committed.contains(at));
            }
            ConsumersCommand::DeleteGroup { group } => {
                let had_pending = self.drop_pending(|_, name, _| name == &**group);
                return self.delete(place, command, had_pending);
            }
            ConsumersCommand::DeleteOffsets { group, offsets } => {
                let deleted = BTreeSet::from_iter(offsets);
                let had_pending = self.drop_pending(|_, name, &(topic, partition)| {
                    group.as_deref().is_none_or(|group| group == name)
                        && (deleted.contains(&(topic, None)) || deleted.contains(&(topic, Some(partition))))
                });
                return self.delete(place, command, had_pending);
            }
            ConsumersCommand::Transaction(CoordinatorCommand::End { holder, commits: true }) => {
                if let Some(ending) = self.transactions.get(&holder.id).filter(|it| it.phase == Phase::Open).cloned() {
                    self.drop_pending(|other, name, at| {
                        other.last_offsets_step < ending.last_offsets_step
                            && ending.offsets.get(name).is_some_and(|offsets| offsets.contains_key(at))
                    });
                }
            }
            _ => {}
        }
        self.decide(place, command)
    }

    /// A group that has only pending offsets can be deleted too.
    fn delete(&mut self, place: EntryStamp, command: ConsumersCommand, had_pending: bool) -> Decided {
        match self.decide(place, command) {
            Err(Rejection::NotFound) if had_pending => Ok(Default::default()),
            decided => decided,
        }
    }

    /// Returns whether any offset was dropped.
    fn drop_pending(&mut self, is_dropped: impl Fn(&Transactional, &str, &TopicPartition) -> bool) -> bool {
        let is_affected = |it: &Transactional| {
            it.offsets.iter().any(|(group, offsets)| offsets.keys().any(|at| is_dropped(it, group, at)))
        };
        let affected = self.transactions.active().filter(|(_, it)| it.phase == Phase::Open && is_affected(it));
        let affected = Vec::from_iter(affected.map(|(id, it)| (id.clone(), it.clone())));
        for (id, before) in &affected {
            let mut after = Transactional::clone(before);
            for (group, offsets) in &mut after.offsets {
                offsets.retain(|at, _| !is_dropped(before, group, at));
            }
            self.set_transactional(id, after);
        }
        !affected.is_empty()
    }
}
