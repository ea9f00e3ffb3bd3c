//! Compatibility: tries to prove that a reader accepts every value that a writer does, and reports where it cannot.
//!
//! Confluent's rules for content models follow from that. Two of its rules do not, and are added: a required property may
//! be absent if it has a default, and the alternatives of a `oneOf` are assumed not to overlap.

use super::assertions::Types;
use super::graph::{Budget, Graph, Id, Node, Uncertain, ANYTHING, NOTHING};
use super::text::{shorten, within};
use super::{Interrupt, Violation, VIOLATIONS_MAX};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

const STEPS_MAX: usize = 2_000_000;
/// Fits a stack of 2 MiB in an unoptimised build.
const DEPTH_MAX: usize = 128;

/// The incompatibilities, with paths relative to the compared value. An error means that the budget is spent.
type Findings = Result<Vec<Violation>, Violation>;

/// The values of `types` that satisfy all of `ids`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Values {
    ids: BTreeSet<Id>,
    types: Types,
}

impl Values {
    /// Follows `allOf`, and so `$ref`.
    fn of(graph: &Graph, mut pending: Vec<Id>, types: Types, budget: &mut Budget) -> Result<Values, Violation> {
        let mut values = Values { ids: BTreeSet::new(), types };
        if pending.is_empty() {
            pending.push(ANYTHING);
        }
        while let Some(id) = pending.pop() {
            if values.ids.insert(id) {
                let node = &graph.nodes[id];
                budget.spend(node.cost)?;
                values.types = values.types.and(node.assertions.possible_types());
                pending.extend(node.list("allOf"));
            }
        }
        Ok(values)
    }

    fn nodes<'g>(&self, graph: &'g Graph) -> Vec<&'g Node> {
        self.ids.iter().map(|id| &graph.nodes[*id]).collect()
    }
}

struct Comparison<'a> {
    reader: &'a Graph,
    writer: &'a Graph,
    budget: &'a mut Budget,
    /// A pair counts as compatible while it is being compared, which ends recursion.
    results: BTreeMap<(Id, Values), Vec<Violation>>,
    /// The pairs found compatible, in order. They may depend on a pair that is still being compared.
    provisional: Vec<(Id, Values)>,
    equal: BTreeMap<(Id, Id), bool>,
}

pub fn incompatibilities(reader: &Graph, writer: &Graph, interrupt: &Interrupt) -> Vec<Violation> {
    let mut budget = Budget::new(STEPS_MAX, DEPTH_MAX, interrupt.clone());
    Comparison::new(reader, writer, &mut budget)
        .compare_ids(reader.root, vec![writer.root])
        .unwrap_or_else(|spent| vec![spent])
}

impl<'a> Comparison<'a> {
    fn new(reader: &'a Graph, writer: &'a Graph, budget: &'a mut Budget) -> Self {
        Comparison { reader, writer, budget, results: BTreeMap::new(), provisional: Vec::new(), equal: BTreeMap::new() }
    }

    fn compare_ids(&mut self, reader: Id, writers: Vec<Id>) -> Findings {
        let written = Values::of(self.writer, writers, Types::ALL, self.budget)?;
        self.compare(reader, &written)
    }

    /// Compares with those values of `written` that also satisfy `extra`.
    fn compare_narrowed(&mut self, reader: Id, written: &Values, extra: &[Id], types: Types) -> Findings {
        let written = Values::of(self.writer, written.ids.iter().chain(extra).copied().collect(), types, self.budget)?;
        self.compare(reader, &written)
    }

    fn compare(&mut self, reader: Id, written: &Values) -> Findings {
        if reader == ANYTHING || written.types == Types::NONE || self.has_equal(reader, written)? {
            return Ok(Vec::new());
        }
        let pair = (reader, written.clone());
        if !self.results.contains_key(&pair) {
            self.results.insert(pair.clone(), Vec::new());
            let independent = self.provisional.len();
            self.budget.enter()?;
            let mut found = self.compare_cases(reader, written)?;
            self.budget.leave();
            if found.is_empty() {
                self.provisional.push(pair.clone());
            } else {
                for dependent in self.provisional.drain(independent..) {
                    self.results.remove(&dependent);
                }
                found.dedup();
                found.truncate(VIOLATIONS_MAX);
                self.results.insert(pair.clone(), found);
            }
        }
        let found = &self.results[&pair];
        self.budget.spend(found.iter().map(|one| (one.field.len() + one.rule.len()) / 8).sum())?;
        Ok(found.clone())
    }

    /// Compares the writer as a whole, and if that fails, each alternative of one of its unions.
    fn compare_cases(&mut self, reader: Id, written: &Values) -> Findings {
        let mut found = self.keywords(reader, written)?;
        let mut unions =
            written.nodes(self.writer).into_iter().flat_map(|node| [node.list("anyOf"), node.list("oneOf")]);
        let undecided = unions.find(|union| !union.is_empty() && !union.iter().any(|id| written.ids.contains(id)));
        if let Some(union) = undecided.filter(|_| !found.is_empty()) {
            found.clear();
            for alternative in union {
                found.extend(self.compare_narrowed(reader, written, &[*alternative], written.types)?);
            }
        }
        Ok(found)
    }

    fn keywords(&mut self, id: Id, written: &Values) -> Findings {
        if id == NOTHING {
            return Ok(vec![Violation::new(
                "",
                "the writer allows it, but the reader's closed content model does not",
            )]);
        }
        let (reader, writers) = (&self.reader.nodes[id], written.nodes(self.writer));
        self.budget.spend(writers.iter().map(|writer| reader.cost + writer.cost).sum())?;
        let assertions: Vec<_> = writers.iter().map(|writer| &writer.assertions).collect();
        let rules = reader.assertions.broken_rules(&assertions, written.types);
        let mut found: Vec<_> = rules.into_iter().map(|rule| Violation::new("", rule)).collect();
        let shared = written.types.and(reader.assertions.types);
        if shared.overlaps(Types::OBJECT) {
            found.extend(self.named_properties(reader, &writers)?);
            found.extend(self.other_properties(reader, &writers)?);
            found.extend(self.required(reader, &writers)?);
            found.extend(self.dependencies(reader, written)?);
        }
        if shared.overlaps(Types::ARRAY) {
            found.extend(self.items(reader, &writers)?);
            found.extend(self.contains(reader, &writers)?);
        }
        for (keyword, types) in [("unevaluatedProperties", Types::OBJECT), ("unevaluatedItems", Types::ARRAY)] {
            if shared.overlaps(types) && reader.or_anything(keyword) != ANYTHING {
                found.push(not_guaranteed(keyword));
            }
        }
        for part in reader.list("allOf") {
            found.extend(self.compare(*part, written)?);
        }
        for keyword in ["anyOf", "oneOf"].into_iter().filter(|keyword| reader.lists.contains_key(keyword)) {
            found.extend(self.union(keyword, reader.list(keyword), written)?);
        }
        found.extend(self.exclusivity(reader, written)?);
        found.extend(self.negation(reader, written)?);
        found.extend(self.condition(reader, written)?);
        Ok(found)
    }

    /// The values that the writer allows for a property.
    fn property(&mut self, writers: &[&Node], name: &str) -> Result<Values, Violation> {
        let mut ids = Vec::new();
        for writer in writers {
            ids.extend(self.writer.property(writer, name, Uncertain::Exclude, self.budget)?);
        }
        Values::of(self.writer, ids, Types::ALL, self.budget)
    }

    /// Compares a property or an item.
    fn member(&mut self, step: &str, reader: Id, written: &Values) -> Findings {
        let mut found = self.compare(reader, written)?;
        if !found.is_empty() && reader != NOTHING && written.ids.iter().eq([&ANYTHING]) {
            found = vec![Violation::new(
                "",
                "the reader restricts it, but the writer's open content model allows any value",
            )];
        }
        Ok(found.into_iter().map(|violation| within(step, violation)).collect())
    }

    fn named_properties(&mut self, reader: &Node, writers: &[&Node]) -> Findings {
        let names: BTreeSet<_> =
            writers.iter().chain([&reader]).flat_map(|node| node.map("properties").keys()).collect();
        let mut found = Vec::new();
        for name in names {
            for id in self.reader.property(reader, name, Uncertain::Include, self.budget)? {
                let written = self.property(writers, name)?;
                found.extend(self.member(name, id, &written)?);
            }
        }
        Ok(found)
    }

    /// The properties that neither side names. Any two different patterns are assumed to overlap.
    fn other_properties(&mut self, reader: &Node, writers: &[&Node]) -> Findings {
        // Any one writer bounds these properties; the most restrictive gives the best chance of a proof.
        let strictness = |node: &&&Node| {
            let rest = node.or_anything("additionalProperties");
            (rest == NOTHING, rest != ANYTHING, node.map("patternProperties").len())
        };
        let writer = writers.iter().max_by_key(strictness).expect("values have a schema");
        let (read, written) = (reader.map("patternProperties"), writer.map("patternProperties"));
        let (read_rest, written_rest) =
            (reader.or_anything("additionalProperties"), writer.or_anything("additionalProperties"));
        let mut pairs = vec![("*", read_rest, written_rest)];
        let removed = written.iter().filter(|(pattern, _)| !read.contains_key(*pattern));
        pairs.extend(removed.map(|(pattern, id)| (pattern.as_str(), read_rest, *id)));
        for (pattern, id) in read {
            match written.get(pattern) {
                Some(same) => pairs.push((pattern, *id, *same)),
                None => {
                    pairs.extend(written.values().chain([&written_rest]).map(|other| (pattern.as_str(), *id, *other)))
                }
            }
        }
        let mut found = Vec::new();
        for (step, read, written) in pairs {
            let written = Values::of(self.writer, vec![written], Types::ALL, self.budget)?;
            found.extend(self.member(step, read, &written)?);
        }
        let names = writers.iter().filter_map(|writer| writer.single("propertyNames")).collect();
        let names = Values::of(self.writer, names, Types::STRING, self.budget)?;
        if !self.compare(reader.or_anything("propertyNames"), &names)?.is_empty() {
            found.push(not_guaranteed("propertyNames"));
        }
        Ok(found)
    }

    fn required(&mut self, reader: &Node, writers: &[&Node]) -> Findings {
        let mut found = Vec::new();
        for name in reader.assertions.required.iter().filter(|name| !requires(writers, name)) {
            let declared = Vec::from_iter(reader.map("properties").get(name).copied());
            let declared = Values::of(self.reader, declared, Types::ALL, self.budget)?;
            if !declared.nodes(self.reader).iter().any(|node| node.has_default) {
                found.push(Violation::new(shorten(name), "it is `required` only by the reader, and has no default"));
            }
        }
        Ok(found)
    }

    fn dependencies(&mut self, reader: &Node, written: &Values) -> Findings {
        let writers = written.nodes(self.writer);
        let mut found = Vec::new();
        for (name, needed) in &reader.assertions.dependent_required {
            let known: Vec<_> =
                writers.iter().filter_map(|node| node.assertions.dependent_required.get(name)).collect();
            let is_lacking =
                |other: &&String| !requires(&writers, other) && !known.iter().any(|set| set.contains(*other));
            let Some(lacking) = needed.iter().find(is_lacking) else { continue };
            if self.property(&writers, name)?.types != Types::NONE {
                found.push(Violation::new(
                    shorten(name),
                    format!("only the reader has a dependency on {}", shorten(lacking)),
                ));
            }
        }
        for (name, id) in reader.map("dependentSchemas") {
            if self.property(&writers, name)?.types != Types::NONE {
                let known: Vec<_> =
                    writers.iter().filter_map(|node| node.map("dependentSchemas").get(name).copied()).collect();
                found.extend(self.compare_narrowed(*id, written, &known, Types::OBJECT)?);
            }
        }
        Ok(found)
    }

    fn items(&mut self, reader: &Node, writers: &[&Node]) -> Findings {
        let prefix = writers.iter().chain([&reader]).map(|node| node.list("prefixItems").len()).max().unwrap_or(0);
        let length_max = writers.iter().filter_map(|node| node.assertions.constraints.get("maxItems")?.as_u64()).min();
        let mut found = Vec::new();
        for index in (0..=prefix).take_while(|index| length_max.is_none_or(|length| (*index as u64) < length)) {
            self.budget.spend(writers.len())?;
            let written = Values::of(
                self.writer,
                writers.iter().map(|node| node.item(index)).collect(),
                Types::ALL,
                self.budget,
            )?;
            let step = if index < prefix { format!("[{index}]") } else { "[]".to_owned() };
            found.extend(self.member(&step, reader.item(index), &written)?);
        }
        Ok(found)
    }

    fn contains(&mut self, reader: &Node, writers: &[&Node]) -> Findings {
        let Some(read) = reader.single("contains") else { return Ok(Vec::new()) };
        let bound = |node: &Node, keyword| node.assertions.constraints.get(keyword)?.as_f64();
        for writer in writers {
            let Some(written) = writer.single("contains") else { continue };
            let enough = bound(writer, "minContains").unwrap_or(1.0) >= bound(reader, "minContains").unwrap_or(1.0);
            let fits = match bound(reader, "maxContains") {
                // A wider subschema could match too many items.
                Some(most) => {
                    bound(writer, "maxContains").is_some_and(|own| own <= most) && self.is_equal(read, written)?
                }
                None => self.compare_ids(read, vec![written])?.is_empty(),
            };
            if enough && fits {
                return Ok(Vec::new());
            }
        }
        Ok(vec![not_guaranteed("contains")])
    }

    /// For each type of the writer, one alternative must accept all its values.
    fn union(&mut self, keyword: &str, alternatives: &[Id], written: &Values) -> Findings {
        for alternative in alternatives {
            if self.has_equal(*alternative, written)? {
                return Ok(Vec::new());
            }
        }
        for types in written.types.each() {
            let written = Values { ids: written.ids.clone(), types };
            let mut attempts: Vec<Vec<Violation>> = Vec::new();
            for alternative in alternatives {
                if !attempts.last().is_some_and(Vec::is_empty) && self.read_types(*alternative)?.overlaps(types) {
                    attempts.push(self.compare(*alternative, &written)?);
                }
            }
            let closest = attempts.into_iter().min_by_key(Vec::len).unwrap_or_else(|| {
                vec![Violation::new("", format!("the reader's `{keyword}` does not allow {}", types.names().concat()))]
            });
            if !closest.is_empty() {
                return Ok(closest);
            }
        }
        Ok(Vec::new())
    }

    /// A writer's `anyOf` says that alternatives may overlap, so it becomes a `oneOf` only if their types differ.
    fn exclusivity(&mut self, reader: &Node, written: &Values) -> Findings {
        let has = |keyword| written.nodes(self.writer).iter().any(|node| node.lists.contains_key(keyword));
        if has("anyOf") && !has("oneOf") {
            let mut seen = Types::NONE;
            for alternative in reader.list("oneOf") {
                let types = self.read_types(*alternative)?.and(written.types);
                if seen.overlaps(types) {
                    return Ok(vec![not_guaranteed("oneOf")]);
                }
                seen = seen.or(types);
            }
        }
        Ok(Vec::new())
    }

    fn negation(&mut self, reader: &Node, written: &Values) -> Findings {
        let Some(refused) = reader.single("not") else { return Ok(Vec::new()) };
        if !self.read_types(refused)?.overlaps(written.types) {
            return Ok(Vec::new());
        }
        for excluded in written.nodes(self.writer).iter().filter_map(|node| node.single("not")) {
            if Comparison::new(self.writer, self.reader, self.budget).compare_ids(excluded, vec![refused])?.is_empty() {
                return Ok(Vec::new());
            }
        }
        Ok(vec![not_guaranteed("not")])
    }

    /// Each branch must accept the writer's branch under the same `if`, or else all the writer's values.
    fn condition(&mut self, reader: &Node, written: &Values) -> Findings {
        let Some(condition) = reader.single("if") else { return Ok(Vec::new()) };
        let mut alike = Vec::new();
        for writer in written.nodes(self.writer) {
            if let Some(other) = writer.single("if") {
                alike.extend(self.is_equal(condition, other)?.then_some(writer));
            }
        }
        let mut found = Vec::new();
        for branch in ["then", "else"] {
            let known: Vec<_> = alike.iter().filter_map(|writer| writer.single(branch)).collect();
            found.extend(self.compare_narrowed(reader.or_anything(branch), written, &known, written.types)?);
        }
        Ok(found)
    }

    fn read_types(&mut self, reader: Id) -> Result<Types, Violation> {
        Ok(Values::of(self.reader, vec![reader], Types::ALL, self.budget)?.types)
    }

    fn has_equal(&mut self, reader: Id, written: &Values) -> Result<bool, Violation> {
        for writer in &written.ids {
            if self.is_equal(reader, *writer)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether two subschemas differ only in annotations. Unchanged parts then need no proof, whatever their keywords.
    fn is_equal(&mut self, reader: Id, writer: Id) -> Result<bool, Violation> {
        let mut seen = BTreeSet::from([(reader, writer)]);
        let mut pending = VecDeque::from([(reader, writer)]);
        while let Some(pair) = pending.pop_front() {
            let (read, written) = (&self.reader.nodes[pair.0], &self.writer.nodes[pair.1]);
            let known = self.equal.get(&pair).copied().or((read.cost != written.cost).then_some(false));
            self.budget.spend(if known.is_some() { 1 } else { read.cost })?;
            match known {
                Some(true) => {}
                None if read.has_shape_of(written) => {
                    pending.extend(read.children().zip(written.children()).filter(|pair| seen.insert(*pair)));
                }
                _ => {
                    self.equal.insert((reader, writer), false);
                    return Ok(false);
                }
            }
        }
        self.equal.extend(seen.into_iter().map(|pair| (pair, true)));
        Ok(true)
    }
}

fn requires(writers: &[&Node], name: &str) -> bool {
    writers.iter().any(|writer| writer.assertions.required.contains(name))
}

fn not_guaranteed(keyword: &str) -> Violation {
    Violation::new("", format!("cannot prove that the writer's values satisfy the reader's `{keyword}`"))
}
