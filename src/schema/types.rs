//! The limits and types that all schema formats share.

use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A schema. A larger one is refused.
pub const SCHEMA_BYTES_MAX: usize = 1 << 20;
/// The references of a schema, including indirect ones. A schema with more is refused.
pub const REFERENCES_MAX: usize = 256;
/// All schemas that one schema refers to. A schema that refers to more is refused.
pub const REFERENCED_BYTES_MAX: usize = 4 << 20;
/// Levels of nested values in a record, or of brackets in a schema other than Avro's. Deeper input is refused.
pub const NESTING_MAX: usize = 64;
/// A decoded key or value as JSON, but less in HTTP streams and the web console. A larger one is not decoded.
pub const DECODED_BYTES_MAX: usize = 64 << 20;
/// Problems that a compatibility check reports. The check then stops.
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
    /// The schema uses a name that only a reference could define. No registry would store it.
    pub lacks_reference: bool,
}

impl Violation {
    pub fn new(field: impl Into<String>, rule: impl Into<String>) -> Violation {
        Violation { field: field.into(), rule: rule.into(), lacks_reference: false }
    }
}

/// How the registry prints a schema.
#[derive(Clone, Copy, Debug, Default)]
pub struct Style {
    /// Sorts and unifies whatever has no meaning.
    pub normalize: bool,
    /// Turns Protobuf's explicit map entries into map fields. That changes message indexes, and a client expects it only if it
    /// has asked for normalization itself.
    pub folds_maps: bool,
    /// Prints Protobuf as release 0.4.0 did, which folds all maps.
    pub is_level_4: bool,
}

/// Says whether a long computation should stop. Its result is then meaningless.
#[derive(Clone, Default)]
pub struct Interrupt(Option<Arc<dyn Fn() -> bool + Send + Sync>>);

impl Interrupt {
    pub fn when(condition: impl Fn() -> bool + Send + Sync + 'static) -> Interrupt {
        Interrupt(Some(Arc::new(condition)))
    }

    /// # Errors
    /// If the computation should stop.
    pub fn check(&self) -> Result<(), Violation> {
        match self.0.as_ref().is_some_and(|condition| condition()) {
            true => Err(Violation::new("", "the computation was interrupted")),
            false => Ok(()),
        }
    }

    /// The same, but only now and then while a count of steps rises from `before` to `after`.
    pub(crate) fn check_between(&self, before: usize, after: usize) -> Result<(), Violation> {
        match before >> 14 == after >> 14 {
            true => Ok(()),
            false => self.check(),
        }
    }
}

/// A key or value as JSON.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Decoded {
    /// On one line.
    pub json: String,
    /// The full name of the Protobuf message, which the JSON does not show.
    pub message: Option<String>,
    /// The message that it is instead, if its producer has counted map fields in the other way.
    pub other_message: Option<String>,
}

/// # Errors
/// If `actual` exceeds `limit`.
pub fn check_limit(what: &str, actual: usize, limit: usize) -> Result<(), Violation> {
    match actual > limit {
        true => Err(Violation::new("", format!("{what} is {actual}; the limit is {limit}"))),
        false => Ok(()),
    }
}
