//! Avro schemas, with the rules of the Java library, which Confluent's registry uses.
//!
//! `apache-avro` handles logical types, and the tests compare encodings with it. It never sees a whole schema from a user:
//! its parser copies a type for each alias, searches unions for defaults without a bound, and refuses names and defaults
//! that registries contain.

mod canonical;
mod compatibility;
mod decode;
mod definitions;
mod encode;
mod field_types;
mod logical;
mod model;
mod outline;
mod parse;
mod part;
#[cfg(test)]
mod tests;

pub use outline::AvroOutline;
pub use part::AvroPart;

use super::{
    check_limit, Interrupt, Referenced, Violation, DECODED_BYTES_MAX, NESTING_MAX, SCHEMA_BYTES_MAX, VIOLATIONS_MAX,
};
use model::{TypeId, Types};
use serde_json::Value;

/// A valid Avro schema with the types of its references.
pub struct AvroSchema {
    types: Types,
    root: TypeId,
    canonical: String,
    normalized: String,
    ambiguous_name: Option<String>,
}

impl AvroSchema {
    pub(super) fn parse(text: &str, references: &[Referenced<'_>]) -> Result<AvroSchema, Violation> {
        let json = parse::read_json(text)?;
        Self::of(&json, references).or_else(|violation| match definitions::at_first_use(&json) {
            Some(rewritten) if rewritten != json => Self::of(&rewritten, references),
            _ => Err(violation),
        })
    }

    fn of(json: &Value, references: &[Referenced<'_>]) -> Result<AvroSchema, Violation> {
        let mut parser = parse::Parser::default();
        for Referenced { name, text } in references {
            parse::read_json(text)
                .and_then(|json| parser.add_schema(&json))
                .map_err(|violation| Violation::new("", format!("the reference {name} is invalid: {violation}")))?;
        }
        let root = parser.add_schema(json)?;
        let [canonical, normalized] = [false, true].map(|normalize| canonical::print(json, normalize));
        // The stored text can be longer than the original, and must parse too.
        check_limit("the canonical schema's size in bytes", canonical.len().max(normalized.len()), SCHEMA_BYTES_MAX)?;
        Ok(AvroSchema {
            ambiguous_name: parser.ambiguous_name.take(),
            types: parser.into_types(),
            root,
            canonical,
            normalized,
        })
    }

    pub(super) fn require_unambiguous(&self) -> Result<(), Violation> {
        let Some(name) = &self.ambiguous_name else { return Ok(()) };
        Err(refuse(format!("the type {name} is ambiguous: the schema and its references define it in different ways")))
    }

    pub(super) fn canonical(&self, normalize: bool) -> String {
        match normalize {
            true => self.normalized.clone(),
            false => self.canonical.clone(),
        }
    }

    pub(super) fn incompatibilities(&self, writer: &AvroSchema, interrupt: &Interrupt) -> Vec<Violation> {
        compatibility::check(self, writer, interrupt).unwrap_or_else(|limit| vec![limit])
    }

    pub(super) fn decode(&self, payload: &[u8]) -> Result<String, Violation> {
        self.require_unambiguous()?;
        decode::decode(self, payload)
    }

    pub(super) fn encode_until(&self, json: &str, interrupt: &Interrupt) -> Result<Vec<u8>, Violation> {
        self.require_unambiguous()?;
        encode::encode(self, json, interrupt)
    }
}

/// A violation without a path. Callers add the path with [`within`] as they return.
fn refuse(rule: impl Into<String>) -> Violation {
    Violation::new("", rule)
}

/// Prepends a field's name, or an index in brackets, to the path.
fn within(step: &str, violation: Violation) -> Violation {
    let field = &violation.field;
    let dot = if field.is_empty() || field.starts_with('[') { "" } else { "." };
    Violation { field: format!("{}{dot}{field}", excerpt(step)), ..violation }
}

/// As much of a user's text as a message repeats.
fn excerpt(text: &str) -> &str {
    &text[..text.floor_char_boundary(128)]
}

/// Bounds work that the input's size does not, because a named type or a default can be used many times.
struct Budget {
    spent: usize,
    limit: usize,
    interrupt: Interrupt,
}

impl Budget {
    fn new(limit: usize) -> Budget {
        Budget { spent: 0, limit, interrupt: Interrupt::default() }
    }

    fn for_record(bytes: usize) -> Budget {
        Budget::new(bytes.saturating_mul(16).saturating_add(100_000))
    }

    fn spend(&mut self, steps: usize) -> Result<(), Violation> {
        let before = self.spent;
        self.spent = before.saturating_add(steps);
        match self.spent > self.limit {
            true => Err(refuse(format!("too complex to process; the limit is {} steps", self.limit))),
            false => self.interrupt.check_between(before, self.spent),
        }
    }
}
