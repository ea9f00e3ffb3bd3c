//! Selects records by an expression such as `customer.country = "NO" AND total > 200`.
//!
//! The syntax is a subset of Google's list filters (AIP-160). It has no functions or patterns, so the work for a record is
//! at most proportional to its size times the expression's length.

mod parse;
#[cfg(test)]
mod tests;

use crate::number::Decimal;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::BTreeMap;

pub use parse::{FilterError, FILTER_BYTES_MAX, FILTER_TERMS_MAX};

/// Deeper fields are not found. Each level parses its part of the record again.
const DEPTH_MAX: usize = 16;

/// A parsed expression.
#[derive(Clone, Debug)]
pub struct Filter(Expression);

/// A record as it is displayed: the key and the value are JSON if they have a schema.
#[derive(Default)]
pub struct Displayed<'a> {
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub headers: Vec<(&'a [u8], Option<&'a [u8]>)>,
}

#[derive(Clone, Debug)]
enum Expression {
    All(Vec<Expression>),
    Any(Vec<Expression>),
    Not(Box<Expression>),
    /// Text in lower case, anywhere in the record.
    Mentions(String),
    Field(Part, Vec<String>, Test),
}

#[derive(Clone, Debug)]
enum Part {
    Key,
    Value,
    Header(String),
}

#[derive(Clone, Debug)]
enum Test {
    Exists,
    /// Text in lower case.
    Contains(String),
    /// The field must compare to the literal in one of these ways. A number without quotes is compared by value.
    Compares {
        accepted: &'static [Ordering],
        text: String,
        number: Option<Decimal>,
    },
}

impl Filter {
    #[must_use]
    pub fn matches(&self, record: &Displayed<'_>) -> bool {
        self.0.matches(record)
    }
}

impl Expression {
    fn matches(&self, record: &Displayed<'_>) -> bool {
        match self {
            Expression::All(terms) => terms.iter().all(|term| term.matches(record)),
            Expression::Any(terms) => terms.iter().any(|term| term.matches(record)),
            Expression::Not(term) => !term.matches(record),
            Expression::Mentions(text) => {
                let headers = record.headers.iter().flat_map(|(name, value)| [Some(*name), *value]);
                let mut parts = [record.value, record.key].into_iter().chain(headers).flatten();
                parts.any(|part| contains(&String::from_utf8_lossy(part), text))
            }
            Expression::Field(Part::Key, path, test) => test.passes_part(record.key, path),
            Expression::Field(Part::Value, path, test) => test.passes_part(record.value, path),
            Expression::Field(Part::Header(wanted), path, test) => {
                record.headers.iter().any(|(name, value)| *name == wanted.as_bytes() && test.passes_part(*value, path))
            }
        }
    }
}

impl Test {
    fn passes_part(&self, bytes: Option<&[u8]>, path: &[String]) -> bool {
        let Some(text) = bytes.map(String::from_utf8_lossy) else { return false };
        match serde_json::from_str(text.trim_start_matches('\u{feff}')) {
            // A whole part also equals its text as it is displayed, with quotes or brackets.
            Ok(json) => self.passes_json(json, path, 0) || (path.is_empty() && self.is_search() && self.passes(&text)),
            Err(_) => path.is_empty() && self.passes(&text),
        }
    }

    fn is_search(&self) -> bool {
        matches!(self, Test::Contains(_) | Test::Compares { accepted: [Ordering::Equal], .. })
    }

    /// Raw values keep all digits of a number. An array passes if one of its items does.
    fn passes_json(&self, json: &RawValue, path: &[String], depth: usize) -> bool {
        let json = json.get();
        match (json.as_bytes()[0], path) {
            _ if depth > DEPTH_MAX || json == "null" => false,
            (_, []) if matches!(self, Test::Exists) => true,
            (b'[', _) => serde_json::from_str::<Vec<&RawValue>>(json)
                .is_ok_and(|items| items.iter().any(|item| self.passes_json(item, path, depth + 1))),
            (b'{', [name, rest @ ..]) => {
                serde_json::from_str::<BTreeMap<Cow<'_, str>, &RawValue>>(json).is_ok_and(|fields| {
                    fields
                        .get(name.as_str())
                        .or_else(|| fields.get(camel_case(name).as_str()))
                        .is_some_and(|it| self.passes_json(it, rest, depth + 1))
                })
            }
            (b'"', []) => serde_json::from_str::<String>(json).is_ok_and(|text| self.passes(&text)),
            (_, []) => self.passes(json),
            _ => false,
        }
    }

    fn passes(&self, field: &str) -> bool {
        match self {
            Test::Exists => true,
            Test::Contains(text) => contains(field, text),
            Test::Compares { accepted, text, number: None } => accepted.contains(&field.cmp(text)),
            Test::Compares { accepted, number: Some(number), .. } => match Decimal::parse(field) {
                Some(field) => accepted.contains(&field.compare(number)),
                None => *accepted == parse::UNEQUAL,
            },
        }
    }
}

/// Also looks into JSON strings, because many writers escape every letter outside ASCII.
fn contains(text: &str, lowercase: &str) -> bool {
    let mut rest = if text.contains('\\') { text } else { "" };
    let mut strings = std::iter::from_fn(|| {
        rest = &rest[rest.find('"')?..];
        let mut parser = serde_json::Deserializer::from_str(rest).into_iter::<String>();
        parser.next()?.ok().inspect(|_| rest = &rest[parser.byte_offset()..])
    });
    text.to_lowercase().contains(lowercase) || strings.any(|string| string.to_lowercase().contains(lowercase))
}

/// The name that Protobuf's JSON gives a field.
fn camel_case(name: &str) -> String {
    let pairs = std::iter::once(' ').chain(name.chars()).zip(name.chars()).filter(|(_, letter)| *letter != '_');
    pairs.map(|(before, letter)| if before == '_' { letter.to_ascii_uppercase() } else { letter }).collect()
}
