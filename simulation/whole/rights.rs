//! The rule for permissions: an acknowledged change applies on every node that the response did not list.
//!
//! Each guest's permissions are granted once and revoked once, so a delayed request cannot restore them. Payload
//! numbers only increase and serve as timestamps: the number of a record or value in a stream shows when it was
//! created.

use std::collections::BTreeMap;

/// The guest who names no user. It loses its rights when they are switched on.
pub const STRANGER: u64 = 0;

/// A change that has answered.
struct Answered {
    at: u64,
    /// The nodes that it named, and when a later change first answered without naming them.
    lagging: BTreeMap<u32, Option<u64>>,
}

impl Answered {
    fn holds_on(&self, node: u32, at: u64) -> bool {
        self.lagging.get(&node).copied().unwrap_or(Some(self.at)).is_some_and(|since| since < at)
    }
}

/// See the module's text.
#[derive(Default)]
pub struct Rights {
    /// Guests whose rights nobody has asked to revoke.
    granted: BTreeMap<u64, Answered>,
    revoked: BTreeMap<u64, Answered>,
}

impl Rights {
    /// The change that gives a guest its rights has answered, and named these nodes.
    pub fn granted(&mut self, guest: u64, at: u64, lagging: &[u32]) {
        let answered = self.answered(at, lagging);
        self.granted.insert(guest, answered);
    }

    /// Somebody is about to ask that it loses them.
    pub fn revokes(&mut self, guest: u64) {
        self.granted.remove(&guest);
    }

    /// That has answered.
    pub fn revoked(&mut self, guest: u64, at: u64, lagging: &[u32]) {
        let answered = self.answered(at, lagging);
        self.revoked.insert(guest, answered);
    }

    /// A node that has a change has all earlier ones.
    fn answered(&mut self, at: u64, lagging: &[u32]) -> Answered {
        let earlier = self.granted.values_mut().chain(self.revoked.values_mut()).flat_map(|it| &mut it.lagging);
        for (_, since) in earlier.filter(|(node, _)| !lagging.contains(node)) {
            since.get_or_insert(at);
        }
        Answered { at, lagging: lagging.iter().map(|node| (*node, None)).collect() }
    }

    /// The guest that has its rights, if one does.
    pub fn present(&self) -> Option<u64> {
        self.granted.keys().next_back().copied()
    }

    /// The last guests that lost them.
    pub fn former(&self, count: usize) -> Vec<u64> {
        self.revoked.keys().rev().take(count).copied().collect()
    }

    /// Whether a node must refuse a guest what was asked for, or made, at that moment.
    pub fn must_refuse(&self, guest: u64, node: u32, at: u64) -> bool {
        self.revoked.get(&guest).is_some_and(|revoked| revoked.holds_on(node, at))
    }

    /// Whether a node must still let a guest do what it asked for at that moment.
    pub fn must_permit(&self, guest: u64, node: u32, at: u64) -> bool {
        self.granted.get(&guest).is_some_and(|granted| granted.holds_on(node, at))
    }
}
