//! A schema as a graph of subschemas, with the keywords of draft 2020-12 and without annotations.
//!
//! A `$ref` is a member of `allOf`. Invariant: every cycle passes through a property or an item.

use super::assertions::{Assertions, Types};
use super::{check_limit, Interrupt, Violation};
use regex_lite::{Regex, RegexBuilder};
use std::collections::BTreeMap;

/// An index into [`Graph::nodes`].
pub type Id = usize;
/// The schema `true`.
pub const ANYTHING: Id = 0;
/// The schema `false`.
pub const NOTHING: Id = 1;
const MATCHED_NAME_BYTES_MAX: usize = 1024;

pub struct Graph {
    pub nodes: Vec<Node>,
    pub root: Id,
    /// The keys of `patternProperties`; `None` if the engine does not support one.
    pub patterns: BTreeMap<String, Option<NamePattern>>,
}

/// A pattern as a comparison evaluates it. This engine knows no Unicode classes, which would be slow to compile.
pub struct NamePattern {
    regex: Regex,
    /// The most steps that one character can take. A short pattern can have many states.
    cost: usize,
}

impl NamePattern {
    /// `None` if the engine does not support it, or it is too large.
    pub fn new(pattern: &str) -> Option<NamePattern> {
        // The engine reveals a pattern's size only by refusing it.
        [512, 2 << 10, 8 << 10, 32 << 10].into_iter().find_map(|bytes| {
            Some(NamePattern { regex: RegexBuilder::new(pattern).size_limit(bytes).build().ok()?, cost: bytes / 512 })
        })
    }
}

/// A subschema. Its own subschemas are stored by keyword.
#[derive(Default)]
pub struct Node {
    pub assertions: Assertions,
    pub singles: BTreeMap<&'static str, Id>,
    pub lists: BTreeMap<&'static str, Vec<Id>>,
    pub maps: BTreeMap<&'static str, BTreeMap<String, Id>>,
    pub has_default: bool,
    /// The steps that one pass over this node costs.
    pub cost: usize,
}

impl Node {
    pub fn single(&self, keyword: &str) -> Option<Id> {
        self.singles.get(keyword).copied()
    }

    pub fn or_anything(&self, keyword: &str) -> Id {
        self.single(keyword).unwrap_or(ANYTHING)
    }

    pub fn list(&self, keyword: &str) -> &[Id] {
        self.lists.get(keyword).map_or(&[], Vec::as_slice)
    }

    pub fn map(&self, keyword: &str) -> &BTreeMap<String, Id> {
        static EMPTY: BTreeMap<String, Id> = BTreeMap::new();
        self.maps.get(keyword).unwrap_or(&EMPTY)
    }

    pub fn item(&self, index: usize) -> Id {
        self.list("prefixItems").get(index).copied().unwrap_or(self.or_anything("items"))
    }

    pub fn children(&self) -> impl Iterator<Item = Id> + '_ {
        let named = self.maps.values().flat_map(BTreeMap::values);
        self.singles.values().chain(self.lists.values().flatten()).chain(named).copied()
    }

    /// The subschemas that apply to the value itself, not to its properties or items.
    pub fn in_place(&self) -> Vec<Id> {
        let mut ids = ["allOf", "anyOf", "oneOf"].map(|keyword| self.list(keyword)).concat();
        ids.extend(["not", "if", "then", "else"].iter().filter_map(|keyword| self.single(keyword)));
        ids.extend(self.map("dependentSchemas").values());
        ids
    }

    /// Whether the nodes are equal, provided that their children are.
    pub fn has_shape_of(&self, other: &Node) -> bool {
        self.assertions == other.assertions
            && self.singles.keys().eq(other.singles.keys())
            && self.lists.keys().eq(other.lists.keys())
            && self.maps.keys().eq(other.maps.keys())
            && self.lists.iter().all(|(keyword, list)| list.len() == other.list(keyword).len())
            && self.maps.iter().all(|(keyword, map)| map.keys().eq(other.map(keyword).keys()))
    }
}

/// What to do with a subschema that may or may not apply, because a pattern cannot be evaluated.
#[derive(Clone, Copy, PartialEq)]
pub enum Uncertain {
    Include,
    Exclude,
}

impl Graph {
    pub fn new() -> Graph {
        let mut nodes = vec![Node::default(), Node::default()];
        nodes[NOTHING].assertions.types = Types::NONE;
        Graph { nodes, root: ANYTHING, patterns: BTreeMap::new() }
    }

    /// The subschemas of `node` that apply to the property `name`.
    pub fn property(
        &self,
        node: &Node,
        name: &str,
        uncertain: Uncertain,
        budget: &mut Budget,
    ) -> Result<Vec<Id>, Violation> {
        budget.spend(1)?;
        let mut certain = Vec::from_iter(node.map("properties").get(name).copied());
        let mut possible = Vec::new();
        for (pattern, id) in node.map("patternProperties") {
            budget.spend(1 + pattern.len() / 64)?;
            match self.patterns[pattern].as_ref().filter(|_| name.len() <= MATCHED_NAME_BYTES_MAX) {
                Some(NamePattern { regex, cost }) => {
                    budget.spend(cost * name.len())?;
                    certain.extend(regex.is_match(name).then_some(id));
                }
                None => possible.push(*id),
            }
        }
        match (certain.is_empty(), possible.is_empty()) {
            (true, true) => certain.extend(node.single("additionalProperties")),
            (true, false) => possible.extend(node.single("additionalProperties")),
            (false, _) => {}
        }
        if uncertain == Uncertain::Include {
            certain.extend(possible);
        }
        Ok(certain)
    }

    /// For each node, whether it can apply to a record.
    pub fn reachable(&self) -> Vec<bool> {
        let (mut reached, mut pending) = (vec![false; self.nodes.len()], vec![self.root]);
        while let Some(id) = pending.pop() {
            if !std::mem::replace(&mut reached[id], true) {
                pending.extend(self.nodes[id].children());
            }
        }
        reached
    }

    /// Whether the invariant is broken: a topological sort leaves nodes over.
    pub fn has_cycle_in_place(&self) -> bool {
        let mut parents = vec![0usize; self.nodes.len()];
        self.nodes.iter().flat_map(Node::in_place).for_each(|child| parents[child] += 1);
        let mut free: Vec<Id> = (0..parents.len()).filter(|id| parents[*id] == 0).collect();
        while let Some(id) = free.pop() {
            for child in self.nodes[id].in_place() {
                parents[child] -= 1;
                free.extend((parents[child] == 0).then_some(child));
            }
        }
        parents.iter().any(|count| *count > 0)
    }
}

/// Limits the time and the stack of a walk. References let a small schema describe exponential work.
pub struct Budget {
    steps: usize,
    steps_max: usize,
    depth: usize,
    depth_max: usize,
    interrupt: Interrupt,
}

impl Budget {
    pub fn new(steps_max: usize, depth_max: usize, interrupt: Interrupt) -> Budget {
        Budget { steps: 0, steps_max, depth: 0, depth_max, interrupt }
    }

    pub fn spend(&mut self, steps: usize) -> Result<(), Violation> {
        self.steps += steps;
        self.interrupt.check_between(self.steps - steps, self.steps)?;
        check_limit("the check is too complex: its number of steps", self.steps, self.steps_max)
    }

    pub fn enter(&mut self) -> Result<(), Violation> {
        self.depth += 1;
        check_limit("the check is too complex: its depth in subschemas", self.depth, self.depth_max)
    }

    pub fn leave(&mut self) {
        self.depth -= 1;
    }
}
