//! Adjusts consumer groups after a restore or recovery has truncated a log.

use super::command::{Generation, NO_OFFSET};
use super::machine::{CommittedOffset, ConsumerGroup, Consumers};
use crate::catalog::SMALL_LEAP;
use balsa_common::ids::{Offset, TopicId};
use std::sync::Arc;

/// A committed offset that lay beyond its partition's end.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SetBack {
    pub group: Arc<str>,
    pub topic: TopicId,
    pub partition: u32,
    pub was: Offset,
}

impl Consumers {
    /// Rewinds committed offsets that are past their partition's end. Otherwise consumers would skip the next records.
    pub fn cut(&mut self, end_of: impl Fn(TopicId, u32) -> Option<Offset>) -> Vec<SetBack> {
        let mut set_back = Vec::new();
        for (name, group) in self.groups.clone().iter() {
            let mut changed = ConsumerGroup::clone(group);
            let before = set_back.len();
            for (&(topic, partition), committed) in group.offsets().filter(|(_, it)| it.offset != NO_OFFSET) {
                let Some(offset) = end_of(topic, partition).filter(|end| *end < committed.offset) else { continue };
                let epoch = if committed.is_copied() { committed.epoch } else { -1 };
                let cut = CommittedOffset { offset, epoch, ..CommittedOffset::clone(committed) };
                changed.offsets.insert((topic, partition), Arc::new(cut));
                set_back.push(SetBack { group: name.clone(), topic, partition, was: committed.offset });
            }
            if set_back.len() > before {
                self.set_group(name.clone(), changed);
            }
        }
        set_back
    }

    /// Ends every generation, and has the next ones begin far above those that may have followed it.
    pub fn end_generations(&mut self) {
        for (name, group) in self.groups.clone().iter() {
            let number = group.generation.number.saturating_add(SMALL_LEAP as u32);
            let generation = Generation { number, kind: group.generation.kind.clone(), ..Generation::default() };
            let subscribers = group.subscribers.fenced(SMALL_LEAP as u32);
            let changed =
                ConsumerGroup { generation: Arc::new(generation), subscribers, ..ConsumerGroup::clone(group) };
            self.set_group(name.clone(), changed);
        }
    }
}
