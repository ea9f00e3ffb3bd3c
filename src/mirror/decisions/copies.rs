//! Decides which schemas, settings and ACLs to change, from the source, the target, and notes of what was last copied.

use std::collections::{BTreeMap, BTreeSet};

/// A name and an id.
pub(crate) type Item = (String, String);
pub(crate) type Items = BTreeMap<Item, String>;

/// Ends the note of an item that is about to be copied. A crash must not leave a copy that looks like the target's own.
pub(crate) const PENDING: &str = " ?";

/// Who relies on an item in the target.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Scope {
    /// No promoted topic. It follows the source.
    Standby,
    /// Only promoted topics, or the target's own. It never changes.
    Promoted,
    /// Possibly both. It follows the source's later changes, except those that take something away.
    Shared,
}

#[derive(Default)]
pub(crate) struct Promoted {
    /// Those from this source.
    pub topics: BTreeSet<String>,
    /// Created in the target, perhaps in place of a promoted one, or promoted from another source.
    pub local: BTreeSet<String>,
}

impl Promoted {
    pub(crate) fn scope_of(&self, topic: Option<&str>) -> Scope {
        match topic {
            Some(topic) if self.topics.contains(topic) || self.local.contains(topic) => Scope::Promoted,
            None if !self.topics.is_empty() => Scope::Shared,
            _ => Scope::Standby,
        }
    }

    pub(crate) fn scope_of_subject(&self, subject: &str) -> Scope {
        self.scope_of(subject.strip_suffix("-key").or(subject.strip_suffix("-value")))
    }
}

#[derive(Default)]
pub(crate) struct Changes {
    /// These are to be as in the source.
    pub due: Vec<Item>,
    /// These could break applications that have moved.
    pub withheld: Vec<Item>,
    /// To be stored before the first change.
    pub notes: Items,
}

/// `classify` gives an item's scope, and whether its change would take something away.
pub(crate) fn changes(
    source: &Items,
    noted: &Items,
    target: &Items,
    classify: impl Fn(&Item) -> (Scope, bool),
) -> Changes {
    let mut changes = Changes { notes: noted.clone(), ..Changes::default() };
    for item in BTreeSet::from_iter(source.keys().chain(noted.keys())) {
        let wanted = source.get(item);
        if wanted == target.get(item) {
            settle(&mut changes.notes, item, source);
            continue;
        }
        match classify(item) {
            (Scope::Promoted, _) => {}
            (Scope::Shared, _) if wanted == noted.get(item) => {}
            // The target's own, or copied by a release that kept no notes.
            (Scope::Shared, _) if target.contains_key(item) && !noted.contains_key(item) => {
                changes.withheld.push(item.clone())
            }
            (Scope::Shared, true) => changes.withheld.push(item.clone()),
            _ => {
                changes.notes.entry(item.clone()).or_insert_with(|| wanted.cloned().unwrap_or_default() + PENDING);
                changes.due.push(item.clone());
            }
        }
    }
    changes
}

/// Gives an item's note the value that it has in `from`.
pub(crate) fn settle(notes: &mut Items, item: &Item, from: &Items) {
    match from.get(item) {
        Some(value) => notes.insert(item.clone(), value.clone()),
        None => notes.remove(item),
    };
}

pub(crate) fn digest(text: &str) -> String {
    blake3::hash(text.as_bytes()).to_hex()[..20].into()
}
