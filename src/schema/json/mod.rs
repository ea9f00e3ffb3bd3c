//! JSON Schema, from draft 4 to 2020-12.
//!
//! `parse` turns a schema and its references into one `graph`, in which drafts and URLs no longer matter. `compare` checks
//! compatibility on two graphs. `validate` checks records, with the regular expressions of `pattern`.

mod assertions;
mod compare;
mod field_types;
mod graph;
mod keys;
mod parse;
mod pattern;
mod text;
mod validate;

pub(super) use keys::check_unique_keys;
pub(super) use text::within;

use super::{check_limit, Interrupt, Referenced, Violation, DECODED_BYTES_MAX, NESTING_MAX, VIOLATIONS_MAX};
use graph::Graph;
use pattern::Patterns;

/// A valid JSON Schema with its references resolved.
pub struct JsonSchema {
    compact: String,
    graph: Graph,
    patterns: Patterns,
}

impl JsonSchema {
    pub(super) fn parse(schema: &str, references: &[Referenced<'_>]) -> Result<JsonSchema, Violation> {
        let (compact, root) = text::parse(schema)?;
        let mut documents = Vec::new();
        for reference in references {
            let (_, document) =
                text::parse(reference.text).map_err(|error| Violation::new(reference.name, error.rule))?;
            documents.push((reference.name, document));
        }
        Ok(JsonSchema { compact, graph: parse::build_graph(&root, &documents)?, patterns: Patterns::default() })
    }

    pub(super) fn canonical(&self, normalize: bool) -> String {
        normalize.then(|| text::normalize(&self.compact).ok()).flatten().unwrap_or_else(|| self.compact.clone())
    }

    pub(super) fn incompatibilities(&self, writer: &JsonSchema, interrupt: &Interrupt) -> Vec<Violation> {
        compare::incompatibilities(&self.graph, &writer.graph, interrupt)
    }

    /// Does not validate: Confluent's serializers don't by default, and their records must stay readable.
    pub(super) fn decode(&self, payload: &[u8]) -> Result<String, Violation> {
        text::compact(std::str::from_utf8(payload).map_err(text::invalid)?)
    }

    pub(super) fn encode_until(&self, json: &str, interrupt: &Interrupt) -> Result<Vec<u8>, Violation> {
        let (compact, record) = text::parse(json)?;
        check_unique_keys(json)?;
        validate::validate(&self.graph, &self.patterns, &record, compact.len(), interrupt)?;
        Ok(compact.into_bytes())
    }
}

#[cfg(test)]
mod tests;
