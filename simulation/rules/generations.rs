//! The rule for committed consumer group state: a member that left or was replaced never reappears.
//!
//! Member ids are never reused, so a generation with such a member is older than the one that it overwrites. Generation
//! numbers cannot show this, because a static member returns with a new id under the same number.
//!
//! Also, no two subscribers own the same partition, and none owns any while its group has classic members.

use balsa_group::machine::StateMachine;
use balsa_state::consumers::{ConsumerGroup, ConsumersCommand};
use balsa_state::Machine;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// See the module's text.
#[derive(Default)]
pub struct Generations {
    /// The ids of each group's members.
    present: BTreeMap<Arc<str>, BTreeSet<Arc<str>>>,
    gone: BTreeSet<Arc<str>>,
    /// The first generation that has overwritten a later one.
    pub overtaken: Option<String>,
    /// The ids of each group's subscribers.
    subscribers: BTreeMap<Arc<str>, BTreeSet<Arc<str>>>,
    /// The first group in which a partition has two holders.
    pub held_twice: Option<String>,
}

impl Generations {
    /// Whether a member with this id has ever left, expired or been replaced.
    pub fn has_removed(&self, id: &str) -> bool {
        self.gone.contains(id)
    }

    fn check_subscribers(&mut self, name: &Arc<str>, group: &ConsumerGroup) {
        let ids: BTreeSet<Arc<str>> = group.subscribers.iter().map(|(id, _)| id.clone()).collect();
        let before = self.subscribers.entry(name.clone()).or_default();
        self.gone.extend(before.difference(&ids).cloned());
        *before = ids;
        let mut seen = BTreeSet::new();
        for partition in group.subscribers.iter().flat_map(|(_, member)| member.partitions.keys()) {
            if !seen.insert(partition) || !group.generation.members.is_empty() {
                self.held_twice.get_or_insert_with(|| format!("{partition:?} has two holders in {name}: {group:?}"));
            }
        }
    }

    /// A machine has applied a command.
    pub fn applied(&mut self, command: &Bytes, machine: &Machine) {
        let Machine::Consumers(machine) = machine else { return };
        let Ok(ConsumersCommand::SetGeneration { group, .. } | ConsumersCommand::Subscriber { group, .. }) =
            ConsumersCommand::decode(command)
        else {
            return;
        };
        let Some(state) = machine.view().group(&group).cloned() else { return };
        self.check_subscribers(&group, &state);
        let agreed = &state.generation;
        let members: BTreeSet<Arc<str>> = agreed.members.iter().map(|member| member.id.clone()).collect();
        let present = self.present.entry(group.clone()).or_default();
        if let Some(back) = members.difference(present).find(|id| self.gone.contains(*id)) {
            let lost: Vec<_> = present.difference(&members).collect();
            let what =
                format!("generation {} of {group} has {back} again, which had gone, and lacks {lost:?}", agreed.number);
            self.overtaken.get_or_insert(what);
        }
        self.gone.extend(present.difference(&members).cloned());
        *present = members;
    }
}
