//! JSON Schema, from draft 4 to 2020-12.
//!
//! `parse` turns a schema and its references into one `graph`, in which drafts and URLs no longer matter. `compare` checks
//! compatibility on two graphs. `validate` checks records with the `boon` crate; registration never runs it, because its
//! time and memory cannot be limited.

mod assertions;
mod compare;
mod graph;
mod keys;
mod parse;
mod text;
mod validate;

pub(super) use keys::check_unique_keys;
pub(super) use text::within;

use super::{check_limit, Referenced, Violation, DECODED_BYTES_MAX, NESTING_MAX, VIOLATIONS_MAX};
use graph::Graph;
use std::sync::OnceLock;
use validate::Validator;

/// A valid JSON Schema with its references resolved.
pub struct JsonSchema {
    compact: String,
    graph: Graph,
    validator: OnceLock<Result<Validator, Violation>>,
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
        Ok(JsonSchema { compact, graph: parse::build_graph(&root, &documents)?, validator: OnceLock::new() })
    }

    pub(super) fn canonical(&self, normalize: bool) -> String {
        normalize.then(|| text::normalize(&self.compact).ok()).flatten().unwrap_or_else(|| self.compact.clone())
    }

    pub(super) fn incompatibilities(&self, writer: &JsonSchema) -> Vec<Violation> {
        compare::incompatibilities(&self.graph, &writer.graph)
    }

    /// Does not validate: Confluent's serializers don't by default, and their records must stay readable.
    pub(super) fn decode(&self, payload: &[u8]) -> Result<String, Violation> {
        text::compact(std::str::from_utf8(payload).map_err(text::invalid)?)
    }

    pub(super) fn encode(&self, json: &str) -> Result<Vec<u8>, Violation> {
        let (compact, record) = text::parse(json)?;
        check_unique_keys(json)?;
        let validator =
            self.validator.get_or_init(|| Validator::compile(&self.graph)).as_ref().map_err(Clone::clone)?;
        validate::check_cost(&self.graph, &record, compact.len())?;
        validator.validate(&record)?;
        Ok(compact.into_bytes())
    }
}

#[cfg(test)]
mod tests;
