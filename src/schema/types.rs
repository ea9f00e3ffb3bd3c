//! The limits and types that all schema formats share.

use serde::{Deserialize, Serialize};

pub const SCHEMA_BYTES_MAX: usize = 1 << 20;
/// Direct and indirect references together.
pub const REFERENCES_MAX: usize = 256;
pub const REFERENCED_BYTES_MAX: usize = 4 << 20;
/// Nested brackets in a schema, and nested values in a record.
pub const NESTING_MAX: usize = 64;
/// A record as JSON.
pub const DECODED_BYTES_MAX: usize = 64 << 20;
/// A compatibility check stops after this many.
pub const VIOLATIONS_MAX: usize = 20;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Format {
    #[default]
    Avro,
    Protobuf,
    Json,
}

/// A schema that another one refers to, by type name, import path or URL.
#[derive(Clone, Copy, Debug)]
pub struct Referenced<'a> {
    pub name: &'a str,
    pub text: &'a str,
}

/// A rule that a schema, a change or a record breaks.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{field}{}{rule}", if field.is_empty() { "" } else { ": " })]
pub struct Violation {
    /// A path; empty if the rule concerns the whole.
    pub field: String,
    pub rule: String,
}

impl Violation {
    pub fn new(field: impl Into<String>, rule: impl Into<String>) -> Violation {
        Violation { field: field.into(), rule: rule.into() }
    }
}

/// # Errors
/// If `actual` exceeds `limit`.
pub fn check_limit(what: &str, actual: usize, limit: usize) -> Result<(), Violation> {
    match actual > limit {
        true => Err(Violation::new("", format!("{what} is {actual}; the limit is {limit}"))),
        false => Ok(()),
    }
}
