//! Validates a record against the graph of its schema, with bounded work.

use super::assertions::{key_of, Types};
use super::graph::{Budget, Graph, Id, Node, NOTHING};
use super::pattern::Patterns;
use super::text::{shorten, within};
use super::{Interrupt, Violation};
use serde_json::{Map, Value};
use std::collections::BTreeSet;

const STEPS_PER_RECORD: usize = 100_000;
const STEPS_PER_BYTE: usize = 8;
/// Fits a stack of 2 MiB in an unoptimised build.
const DEPTH_MAX: usize = 200;

pub fn validate(
    graph: &Graph,
    patterns: &Patterns,
    record: &Value,
    record_bytes: usize,
    interrupt: &Interrupt,
) -> Result<(), Violation> {
    let budget = Budget::new(STEPS_PER_RECORD + STEPS_PER_BYTE * record_bytes, DEPTH_MAX, interrupt.clone());
    match (Validator { graph, patterns, budget }).check(graph.root, record, None) {
        Ok(()) => Ok(()),
        Err(Failure::Invalid { violation, .. } | Failure::Undecided(violation)) => Err(violation),
    }
}

enum Failure {
    /// Of the alternatives that fail, the one with the highest `progress` is probably the intended one.
    Invalid { violation: Violation, progress: usize },
    /// A limit is exceeded, or a pattern is not supported.
    Undecided(Violation),
}

impl From<Violation> for Failure {
    fn from(violation: Violation) -> Failure {
        Failure::Undecided(violation)
    }
}

impl Failure {
    fn within(self, step: &str) -> Failure {
        match self {
            Failure::Invalid { violation, progress } => {
                Failure::Invalid { violation: within(step, violation), progress: progress + 2 }
            }
            undecided => undecided,
        }
    }
}

fn invalid(rule: impl Into<String>) -> Failure {
    Failure::Invalid { violation: Violation::new("", rule), progress: 1 }
}

/// The positions of the properties or items that a subschema has looked at. `None` unless an `unevaluated` keyword asks.
type Evaluated<'a> = Option<&'a mut BTreeSet<usize>>;

struct Validator<'a> {
    graph: &'a Graph,
    patterns: &'a Patterns,
    budget: Budget,
}

impl Validator<'_> {
    /// Adds to `evaluated` only if the value is valid.
    fn check(&mut self, id: Id, value: &Value, evaluated: Evaluated<'_>) -> Result<(), Failure> {
        let node = &self.graph.nodes[id];
        self.budget.spend(1 + value.as_str().map_or(0, str::len) / 64)?;
        if !node.assertions.types.overlaps(Types::of(value)) {
            let rule = match id {
                NOTHING => "the schema allows no value here".to_owned(),
                _ => format!(
                    "want {}, but got {}",
                    node.assertions.types.names().join(" or "),
                    Types::of(value).names().concat()
                ),
            };
            return Err(Failure::Invalid { violation: Violation::new("", rule), progress: 0 });
        }
        let rest = node.single(if value.is_object() { "unevaluatedProperties" } else { "unevaluatedItems" });
        let mut own = (evaluated.is_some() || rest.is_some()).then(BTreeSet::new);
        self.budget.enter()?;
        let checked = self.keywords(node, value, &mut own).and_then(|()| match (rest, &mut own) {
            (Some(rest), Some(own)) => self.unevaluated(rest, value, own),
            _ => Ok(()),
        });
        self.budget.leave();
        checked?;
        evaluated.into_iter().zip(own).for_each(|(evaluated, own)| evaluated.extend(own));
        Ok(())
    }

    /// The inner result says whether the value is valid.
    fn attempt(&mut self, id: Id, value: &Value, evaluated: Evaluated<'_>) -> Result<Result<(), Failure>, Violation> {
        match self.check(id, value, evaluated) {
            Err(Failure::Undecided(violation)) => Err(violation),
            decided => Ok(decided),
        }
    }

    fn keywords(&mut self, node: &Node, value: &Value, evaluated: &mut Option<BTreeSet<usize>>) -> Result<(), Failure> {
        self.assertions(node, value)?;
        match value {
            Value::Object(members) => self.properties(node, members, evaluated.as_mut())?,
            Value::Array(items) => self.items(node, items, evaluated.as_mut())?,
            _ => {}
        }
        let dependent = node.map("dependentSchemas");
        self.budget.spend(dependent.len())?;
        let dependent = dependent.iter().filter(|(name, _)| value.get(name).is_some()).map(|(_, id)| id);
        for part in node.list("allOf").iter().chain(dependent) {
            self.check(*part, value, evaluated.as_mut())?;
        }
        for keyword in ["anyOf", "oneOf"].into_iter().filter(|keyword| node.lists.contains_key(keyword)) {
            self.union(node.list(keyword), keyword == "oneOf", value, evaluated.as_mut())?;
        }
        if let Some(refused) = node.single("not") {
            if self.attempt(refused, value, None)?.is_ok() {
                return Err(invalid("the value matches the subschema of `not`"));
            }
        }
        let Some(condition) = node.single("if") else { return Ok(()) };
        let branch = if self.attempt(condition, value, evaluated.as_mut())?.is_ok() { "then" } else { "else" };
        self.check(node.or_anything(branch), value, evaluated.as_mut())
    }

    fn assertions(&mut self, node: &Node, value: &Value) -> Result<(), Failure> {
        let assertions = &node.assertions;
        if let Some(allowed) = &assertions.values {
            if !allowed.contains_key(&self.key_of(value)?) {
                let some = Vec::from_iter(allowed.keys().take(20).map(|key| shorten(key)));
                return Err(invalid(shorten(&format!("the value must be one of {}", some.join(", ")))));
            }
        }
        for (keyword, limit) in &assertions.constraints {
            let holds = match (keyword.as_str(), value, limit) {
                ("pattern", Value::String(text), Value::String(pattern)) => {
                    self.patterns.is_match(pattern, text, &mut self.budget)?
                }
                ("uniqueItems", Value::Array(items), Value::Bool(true)) => {
                    items.iter().map(|item| self.key_of(item)).collect::<Result<BTreeSet<_>, _>>()?.len() == items.len()
                }
                _ => assertions.allows_size_of(value, keyword),
            };
            if !holds {
                return Err(invalid(format!(
                    "the value does not satisfy the `{keyword}` of {}",
                    shorten(&limit.to_string())
                )));
            }
        }
        let Value::Object(members) = value else { return Ok(()) };
        let dependent = members.keys().filter_map(|name| assertions.dependent_required.get(name)).flatten();
        for name in assertions.required.iter().chain(dependent) {
            self.budget.spend(1)?;
            if !members.contains_key(name) {
                return Err(Failure::Invalid {
                    violation: Violation::new(shorten(name), "the property is required"),
                    progress: 1,
                });
            }
        }
        Ok(())
    }

    fn key_of(&mut self, value: &Value) -> Result<String, Violation> {
        let key = key_of(value);
        self.budget.spend(1 + key.len() / 64).map(|()| key)
    }

    fn properties(
        &mut self,
        node: &Node,
        members: &Map<String, Value>,
        mut evaluated: Evaluated<'_>,
    ) -> Result<(), Failure> {
        for (position, (name, member)) in members.iter().enumerate() {
            self.budget.spend(1)?;
            if let Some(names) = node.single("propertyNames") {
                if self.attempt(names, &name.as_str().into(), None)?.is_err() {
                    return Err(invalid("the schema does not allow this name").within(name));
                }
            }
            let mut ids = Vec::from_iter(node.map("properties").get(name).copied());
            for (pattern, id) in node.map("patternProperties") {
                ids.extend(self.patterns.is_match(pattern, name, &mut self.budget)?.then_some(*id));
            }
            if ids.is_empty() {
                ids.extend(node.single("additionalProperties"));
            }
            for id in ids {
                self.check(id, member, None).map_err(|failure| failure.within(name))?;
                evaluated.iter_mut().for_each(|evaluated| _ = evaluated.insert(position));
            }
        }
        Ok(())
    }

    fn items(&mut self, node: &Node, items: &[Value], mut evaluated: Evaluated<'_>) -> Result<(), Failure> {
        let (contains, mut matches) = (node.single("contains"), 0);
        for (index, item) in items.iter().enumerate() {
            self.budget.spend(1)?;
            let id = node.list("prefixItems").get(index).copied().or(node.single("items"));
            if let Some(id) = id {
                self.check(id, item, None).map_err(|failure| failure.within(&format!("[{index}]")))?;
            }
            let is_match = contains.map(|id| self.attempt(id, item, None)).transpose()?.is_some_and(|it| it.is_ok());
            matches += u64::from(is_match);
            if is_match || id.is_some() {
                evaluated.iter_mut().for_each(|evaluated| _ = evaluated.insert(index));
            }
        }
        let bound = |keyword| node.assertions.constraints.get(keyword).and_then(Value::as_f64);
        let allowed = bound("minContains").unwrap_or(1.0)..=bound("maxContains").unwrap_or(f64::MAX);
        match contains.is_none() || allowed.contains(&(matches as f64)) {
            true => Ok(()),
            false => {
                Err(invalid(format!("{matches} items match the subschema of `contains`, which is too few or too many")))
            }
        }
    }

    fn unevaluated(&mut self, id: Id, value: &Value, evaluated: &mut BTreeSet<usize>) -> Result<(), Failure> {
        let properties = value.as_object().into_iter().flatten().map(|(name, member)| (Some(name), member));
        let items = value.as_array().into_iter().flatten().map(|item| (None, item));
        for (position, (name, member)) in properties.chain(items).enumerate() {
            if evaluated.insert(position) {
                let step = || name.cloned().unwrap_or_else(|| format!("[{position}]"));
                self.check(id, member, None).map_err(|failure| failure.within(&step()))?;
            }
        }
        Ok(())
    }

    fn union(
        &mut self,
        alternatives: &[Id],
        is_exclusive: bool,
        value: &Value,
        mut evaluated: Evaluated<'_>,
    ) -> Result<(), Failure> {
        let (mut matches, mut closest) = (0, None);
        for alternative in alternatives {
            match self.attempt(*alternative, value, evaluated.as_deref_mut())? {
                Ok(()) if !is_exclusive && evaluated.is_none() => return Ok(()),
                Ok(()) => matches += 1,
                Err(Failure::Invalid { violation, progress })
                    if closest.as_ref().is_none_or(|(_, best)| progress >= *best) =>
                {
                    closest = Some((violation, progress));
                }
                Err(_) => {}
            }
        }
        match (matches, closest) {
            (0, Some((violation, progress))) => Err(Failure::Invalid { violation, progress }),
            (2.., _) if is_exclusive => Err(invalid(format!("the value matches {matches} alternatives of `oneOf`"))),
            _ => Ok(()),
        }
    }
}
