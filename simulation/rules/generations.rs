//! The rule for committed consumer group state: a member that left or was replaced never reappears.
//!
//! Member ids are never reused, so a generation with such a member is older than the one that it overwrites. Generation
//! numbers cannot show this, because a static member returns with a new id under the same number.

use balsa::group::machine::StateMachine;
use balsa::state::consumers::ConsumersCommand;
use balsa::state::Machine;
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
}

impl Generations {
    /// A machine has applied a command.
    pub fn applied(&mut self, command: &Bytes, machine: &Machine) {
        let Machine::Consumers(machine) = machine else { return };
        let Ok(ConsumersCommand::SetGeneration { group, .. }) = ConsumersCommand::decode(command) else { return };
        let Some(agreed) = machine.view().group(&group).map(|group| group.generation.clone()) else { return };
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
