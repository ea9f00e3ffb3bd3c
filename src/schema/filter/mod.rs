//! Selects records by an expression such as `customer.country = "NO" AND total > 200`.
//!
//! The syntax is a subset of Google's list filters (AIP-160). It has no functions or patterns, so the work for a record is
//! at most proportional to its size times the expression's length.

mod compare;
mod declared;
mod field;
mod parse;
#[cfg(test)]
mod tests;

use field::{Probe, Seen, Test};

pub use declared::Declared;
pub(crate) use declared::{Member, Scalar};
pub use parse::{FilterError, FILTER_BYTES_MAX, FILTER_TERMS_MAX};

/// A parsed expression, and what it has met in the records so far.
#[derive(Clone, Debug)]
pub struct Filter {
    expression: Expression,
    fields: Vec<FieldTerm>,
    reads_key: bool,
    has_scanned: bool,
    has_matched: bool,
    /// A value was not text, so its schema is unknown or does not fit it.
    has_undecoded: bool,
}

/// A record as it is displayed: the key and the value are JSON if they have a schema.
#[derive(Default)]
pub struct Displayed<'a> {
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    /// Of the key and the value.
    pub types: [Declared<'a>; 2],
    pub headers: Vec<(&'a [u8], Option<&'a [u8]>)>,
}

#[derive(Clone, Debug)]
enum Expression {
    All(Vec<Expression>),
    Any(Vec<Expression>),
    Not(Box<Expression>),
    /// Text in lower case, anywhere in the record.
    Mentions(String),
    /// An index into the filter's fields.
    Field(usize),
}

#[derive(Clone, Debug)]
struct FieldTerm {
    /// As it was written.
    name: String,
    part: Part,
    path: Vec<String>,
    test: Test,
    seen: Seen,
}

#[derive(Clone, Debug)]
enum Part {
    Key,
    Value,
    Header(String),
}

impl Filter {
    pub fn matches(&mut self, record: &Displayed<'_>) -> bool {
        // A doubt is about all records, also those that another term decides.
        let known = self.fields.iter_mut().map(|term| term.is_in_doubt().then(|| term.passes(record)));
        let known = Vec::from_iter(known);
        let is_match =
            self.expression.matches(record, &mut |at| known[at].unwrap_or_else(|| self.fields[at].passes(record)));
        (self.has_scanned, self.has_matched) = (true, self.has_matched || is_match);
        self.has_undecoded |= record.value.is_some_and(|value| value.iter().take(64).any(|byte| *byte < b'\t'));
        is_match
    }

    #[must_use]
    pub fn reads_key(&self) -> bool {
        self.reads_key
    }

    /// The fields that no record had, and the comparisons that did not fit a record.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings =
            Vec::from_iter(self.fields.iter().filter(|_| self.has_scanned).filter_map(FieldTerm::warning));
        warnings.dedup();
        if self.has_undecoded && self.fields.iter().any(|it| matches!(it.part, Part::Value) && !it.path.is_empty()) {
            warnings.push("some values cannot be decoded, so their fields were not searched".into());
        }
        warnings
    }

    /// # Errors
    /// If nothing has matched, and a comparison made sense for no record.
    pub fn check(&self) -> Result<(), String> {
        let is_senseless =
            |term: &&FieldTerm| term.is_about_position() || term.seen.mismatch.is_some() && !term.seen.has_compared;
        let term = self.fields.iter().find(is_senseless).filter(|_| self.has_scanned && !self.has_matched);
        term.and_then(FieldTerm::warning).map_or(Ok(()), Err)
    }
}

impl Expression {
    fn matches(&self, record: &Displayed<'_>, passes: &mut impl FnMut(usize) -> bool) -> bool {
        match self {
            Expression::All(terms) => terms.iter().all(|term| term.matches(record, passes)),
            Expression::Any(terms) => terms.iter().any(|term| term.matches(record, passes)),
            Expression::Not(term) => !term.matches(record, passes),
            Expression::Mentions(text) => {
                let headers = record.headers.iter().flat_map(|(name, value)| [Some(*name), *value]);
                let mut parts = [record.value, record.key].into_iter().chain(headers).flatten();
                parts.any(|part| contains(&String::from_utf8_lossy(part), text))
            }
            Expression::Field(index) => passes(*index),
        }
    }
}

impl FieldTerm {
    fn passes(&mut self, record: &Displayed<'_>) -> bool {
        let mut probe = Probe { test: &self.test, seen: &mut self.seen };
        match &self.part {
            Part::Key => probe.passes_part(record.key, &record.types[0], &self.path),
            Part::Value => probe.passes_part(record.value, &record.types[1], &self.path),
            Part::Header(wanted) => (record.headers.iter())
                .any(|(name, value)| *name == wanted.as_bytes() && probe.passes_part(*value, &Declared::Unknown, &[])),
        }
    }

    fn is_in_doubt(&self) -> bool {
        !self.seen.has_field || matches!(self.test, Test::Compares(_)) && !self.seen.has_compared
    }

    fn is_about_position(&self) -> bool {
        let is_compared = matches!(self.test, Test::Compares(_));
        is_compared
            && !self.seen.has_field
            && matches!(&*self.name, "offset" | "partition" | "timestamp" | "create_time")
    }

    fn warning(&self) -> Option<String> {
        let name = &self.name;
        Some(match self.seen {
            _ if self.is_about_position() => format!(
                "no scanned value has a field {name}; select records by position or time with `from` and `partition`"
            ),
            Seen { has_field: false, .. } => format!("no scanned record has the field {name}"),
            Seen { has_compared: true, mismatch, .. } => format!("in some records, {name} {}", mismatch?),
            Seen { mismatch, .. } => format!("{name} {}", mismatch?),
        })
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
