//! The specification's schema resolution, as Java's `SchemaCompatibility` applies it. Unlike there, a logical type may not
//! change so that a stored number means another amount or time.
//!
//! The check compares each reachable pair of a reader's and a writer's type once, then propagates failures towards the root.
//! A cycle without a failure is compatible. Nothing recurses, since names can chain types deeper than the stack allows.

use super::logical::Logical;
use super::model::{Field, Members, Type, TypeId, Types};
use super::{refuse, within, AvroSchema, Budget, Interrupt, Violation, NESTING_MAX, VIOLATIONS_MAX};
use crate::TimeType;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

const STEPS_MAX: usize = 8_000_000;
/// The cost of a step that allocates, relative to one that compares two names.
const ALLOCATION_STEPS: usize = 32;

/// Fails if the check exceeds its limit.
pub fn check(reader: &AvroSchema, writer: &AvroSchema, interrupt: &Interrupt) -> Result<Vec<Violation>, Violation> {
    let mut graph = Graph {
        reader: &reader.types,
        writer: &writer.types,
        pairs: Vec::new(),
        indexes: BTreeMap::new(),
        budget: Budget { interrupt: interrupt.clone(), ..Budget::new(STEPS_MAX) },
    };
    let mut next = graph.intern((reader.root, writer.root));
    while next < graph.pairs.len() {
        graph.compare(next)?;
        next += 1;
    }
    graph.propagate_failures();
    Ok(graph.report())
}

struct Graph<'a> {
    reader: &'a Types,
    writer: &'a Types,
    /// The first is the root.
    pairs: Vec<Pair<'a>>,
    indexes: BTreeMap<(TypeId, TypeId), usize>,
    budget: Budget,
}

struct Pair<'a> {
    /// The reader's and the writer's.
    types: (TypeId, TypeId),
    violations: Vec<Violation>,
    /// Each with its step in the path. A union's branch has none.
    children: Vec<(Option<&'a str>, usize)>,
    parents: Vec<usize>,
    /// How many more children must fail for this pair to fail: all for a reader's union, otherwise one. Zero if it failed.
    tolerance: usize,
}

impl<'a> Graph<'a> {
    fn intern(&mut self, types: (TypeId, TypeId)) -> usize {
        *self.indexes.entry(types).or_insert_with(|| {
            self.pairs.push(Pair { types, violations: vec![], children: vec![], parents: vec![], tolerance: 1 });
            self.pairs.len() - 1
        })
    }

    fn link(&mut self, pair: usize, step: Option<&'a str>, types: (TypeId, TypeId)) -> Result<(), Violation> {
        let child = self.intern(types);
        self.pairs[pair].children.push((step, child));
        self.pairs[child].parents.push(pair);
        self.budget.spend(ALLOCATION_STEPS)
    }

    fn fail(&mut self, pair: usize, violation: Violation) -> Result<(), Violation> {
        self.budget.spend(ALLOCATION_STEPS + (violation.field.len() + violation.rule.len()) / 8)?;
        self.pairs[pair].tolerance = 0;
        self.pairs[pair].violations.push(violation);
        Ok(())
    }

    fn compare(&mut self, pair: usize) -> Result<(), Violation> {
        let (reader_id, writer_id) = self.pairs[pair].types;
        let (reader, writer) = (&self.reader[reader_id], &self.writer[writer_id]);
        match (reader, writer) {
            (_, Type::Union(union)) => {
                union.branches.list().iter().try_for_each(|(_, branch)| self.link(pair, None, (reader_id, *branch)))
            }
            (Type::Union(union), _) => self.compare_branches(pair, &union.branches, writer_id),
            _ if !types_match(reader, writer) => self.fail(pair, mismatch(reader, writer)),
            (Type::Array(read), Type::Array(written)) | (Type::Map(read), Type::Map(written)) => {
                self.link(pair, Some("[]"), (*read, *written))
            }
            (Type::Record { fields, .. }, Type::Record { fields: written, .. }) => {
                fields.list().iter().try_for_each(|(name, field)| self.compare_field(pair, name, field, written))
            }
            (Type::Enum { symbols, has_default: false, .. }, Type::Enum { symbols: written, .. }) => {
                self.budget.spend(written.list().len())?;
                let missing = written.list().iter().filter(|(symbol, _)| symbols.index_of(symbol).is_none());
                missing.take(VIOLATIONS_MAX).try_for_each(|(symbol, _)| {
                    let rule = format!("the reader's enum lacks {symbol} and has no default (MISSING_ENUM_SYMBOLS)");
                    self.fail(pair, refuse(rule))
                })
            }
            (Type::Fixed { size, .. }, Type::Fixed { size: written, .. }) if size != written => {
                let rule = format!("the reader's size is {size} and the writer's is {written} (FIXED_SIZE_MISMATCH)");
                self.fail(pair, refuse(rule))
            }
            _ => match Unit::of(self.reader, reader_id).zip(Unit::of(self.writer, writer_id)) {
                Some((read, written)) if read != written => {
                    let rule = format!("the reader would take {written} for {read} (LOGICAL_TYPE_MISMATCH)");
                    self.fail(pair, refuse(rule))
                }
                _ => Ok(()),
            },
        }
    }

    fn compare_branches(&mut self, pair: usize, branches: &Members<TypeId>, writer: TypeId) -> Result<(), Violation> {
        self.budget.spend(branches.list().len())?;
        let written = &self.writer[writer];
        let all = branches.list().iter().map(|(_, branch)| *branch);
        let mut matching = Vec::from_iter(all.filter(|branch| types_match(&self.reader[*branch], written)));
        if written.name().is_none() {
            // A reader takes the same type, or else the first promotion, whatever their logical types.
            matching.sort_by_key(|branch| self.reader[*branch].keyword() != written.keyword());
            matching.truncate(1);
        }
        for branch in matching {
            self.link(pair, None, (branch, writer))?;
        }
        self.pairs[pair].tolerance = self.pairs[pair].children.len();
        if self.pairs[pair].children.is_empty() {
            let label = self.writer[writer].label();
            self.fail(pair, refuse(format!("the reader's union lacks the writer's {label} (MISSING_UNION_BRANCH)")))?;
        }
        Ok(())
    }

    fn compare_field(
        &mut self,
        pair: usize,
        name: &'a str,
        field: &Field,
        written: &Members<Field>,
    ) -> Result<(), Violation> {
        self.budget.spend(1 + field.aliases.len())?;
        let names = field.aliases.iter().map(String::as_str).chain([name]);
        let mut sources = names.filter_map(|name| written.index_of(name));
        let rule = match sources.next() {
            Some(source) if sources.all(|other| other == source) => {
                return self.link(pair, Some(name), (field.type_id, written.list()[source].1.type_id));
            }
            Some(_) => "the field's name and aliases match several of the writer's fields",
            None => match &field.default {
                Some(default) if self.is_value_of(field.type_id, default)? => return Ok(()),
                Some(_) => "the writer lacks this field and the reader's default does not fit its type",
                None => {
                    "the writer lacks this field and the reader has no default (READER_FIELD_MISSING_DEFAULT_VALUE)"
                }
            },
        };
        self.fail(pair, Violation::new(name, rule))
    }

    /// Whether a reader can use this default. The nesting of its JSON bounds the recursion.
    fn is_value_of(&mut self, id: TypeId, default: &Value) -> Result<bool, Violation> {
        self.budget.spend(1)?;
        let parts: Vec<(TypeId, &Value)> = match (&self.reader[id], default) {
            (Type::Union(union), _) => {
                for (_, branch) in union.branches.list() {
                    if self.is_value_of(*branch, default)? {
                        return Ok(true);
                    }
                }
                return Ok(false);
            }
            (Type::Array(id), Value::Array(items)) => items.iter().map(|item| (*id, item)).collect(),
            (Type::Map(id), Value::Object(members)) => members.values().map(|member| (*id, member)).collect(),
            (Type::Record { fields, .. }, Value::Object(members)) => {
                self.budget.spend(fields.list().len())?;
                if fields.list().iter().any(|(name, field)| field.default.is_none() && !members.contains_key(name)) {
                    return Ok(false);
                }
                fields.list().iter().filter_map(|(name, field)| Some((field.type_id, members.get(name)?))).collect()
            }
            (Type::Int, _) => return Ok(default.as_i64().is_some_and(|number| i32::try_from(number).is_ok())),
            (Type::Long, _) => return Ok(default.is_i64()),
            (Type::Float | Type::Double, Value::String(number)) => return Ok(number.parse::<f64>().is_ok()),
            (Type::Enum { symbols, .. }, Value::String(symbol)) => return Ok(symbols.index_of(symbol).is_some()),
            (scalar, _) => return Ok(scalar.shape() == Some(default.into())),
        };
        self.budget.spend(parts.len())?;
        parts.into_iter().try_fold(true, |fits, (id, part)| Ok(fits && self.is_value_of(id, part)?))
    }

    fn propagate_failures(&mut self) {
        let mut failed: Vec<usize> = (0..self.pairs.len()).filter(|pair| self.pairs[*pair].tolerance == 0).collect();
        while let Some(pair) = failed.pop() {
            for parent in std::mem::take(&mut self.pairs[pair].parents) {
                let tolerance = &mut self.pairs[parent].tolerance;
                if *tolerance == 1 {
                    failed.push(parent);
                }
                *tolerance = tolerance.saturating_sub(1);
            }
        }
    }

    /// The violations that made the root fail, each once and with the end of its shortest path.
    fn report(&self) -> Vec<Violation> {
        let mut violations = Vec::new();
        let mut seen = BTreeSet::new();
        let mut origins: BTreeMap<usize, (Option<&str>, usize)> = BTreeMap::new();
        let mut queue = VecDeque::from([(0, None)]);
        while let Some((index, origin)) = queue.pop_front() {
            let pair = &self.pairs[index];
            if pair.tolerance > 0 || !seen.insert(index) {
                continue;
            }
            origins.extend(origin.map(|origin| (index, origin)));
            for violation in pair.violations.iter().take(VIOLATIONS_MAX - violations.len()) {
                let ancestors = std::iter::successors(origins.get(&index), |(_, parent)| origins.get(parent));
                let steps = ancestors.filter_map(|(step, _)| *step).take(NESTING_MAX);
                violations.push(steps.fold(violation.clone(), |violation, step| within(step, violation)));
            }
            queue.extend(pair.children.iter().map(|(step, child)| (*child, Some((*step, index)))));
        }
        violations
    }
}

/// What a stored value means. A type without one, such as a plain `long`, leaves that to the application.
#[derive(PartialEq)]
enum Unit {
    Text,
    Decimal { scale: usize },
    Time(TimeType),
}

impl Unit {
    fn of(types: &Types, id: TypeId) -> Option<Unit> {
        match &types[id] {
            Type::String => Some(Unit::Text),
            Type::Bytes(Logical::Decimal { scale, .. })
            | Type::Fixed { logical: Logical::Decimal { scale, .. }, .. } => Some(Unit::Decimal { scale: *scale }),
            Type::Int | Type::Long => types.times.get(&id).copied().map(Unit::Time),
            _ => None,
        }
    }
}

impl std::fmt::Display for Unit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (kind, unit_ns) = match *self {
            Unit::Text | Unit::Time(TimeType::Rfc3339) => return f.write_str("a string"),
            Unit::Decimal { scale } => return write!(f, "a decimal of scale {scale}"),
            Unit::Time(TimeType::Date) => return f.write_str("a date"),
            Unit::Time(TimeType::TimeOfDay { unit_ns }) => ("time", unit_ns),
            Unit::Time(TimeType::Timestamp { unit_ns }) => ("timestamp", unit_ns),
            Unit::Time(TimeType::LocalTimestamp { unit_ns }) => ("local-timestamp", unit_ns),
        };
        let unit = match unit_ns {
            1 => "nanos",
            1_000 => "micros",
            _ => "millis",
        };
        write!(f, "{kind}-{unit}")
    }
}

/// Whether the kinds and names fit, whatever the types contain.
fn types_match(reader: &Type, writer: &Type) -> bool {
    match (reader, writer) {
        (Type::Long, Type::Int)
        | (Type::Float, Type::Int | Type::Long)
        | (Type::Double, Type::Int | Type::Long | Type::Float)
        | (Type::String, Type::Bytes(_))
        | (Type::Bytes(_), Type::String) => true,
        _ if reader.keyword() != writer.keyword() => false,
        _ => reader.name().zip(writer.name()).is_none_or(|(reader, writer)| {
            reader.unqualified == writer.unqualified || reader.aliases.contains(&writer.full)
        }),
    }
}

fn mismatch(reader: &Type, writer: &Type) -> Violation {
    let (read, written) = (reader.keyword(), writer.keyword());
    refuse(match read == written {
        true => format!("the reader's {} has no alias {} (NAME_MISMATCH)", reader.label(), writer.label()),
        false => format!("the reader's {read} cannot read the writer's {written} (TYPE_MISMATCH)"),
    })
}
