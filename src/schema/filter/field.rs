//! Finds a field in a key, value or header, and tests it.

use super::compare::{Comparison, Order};
use super::{contains, Declared, Scalar};
use crate::TimeType;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// Deeper fields are not found. Each level parses its part of the record again.
const DEPTH_MAX: usize = 16;

#[derive(Clone, Debug)]
pub(super) enum Test {
    Exists,
    /// Text in lower case.
    Contains(String),
    Compares(Comparison),
}

/// What one term has met in all records so far.
#[derive(Clone, Default, Debug)]
pub(super) struct Seen {
    pub has_field: bool,
    pub has_compared: bool,
    /// Why a value could not be compared.
    pub mismatch: Option<&'static str>,
}

pub(super) struct Probe<'a> {
    pub test: &'a Test,
    pub seen: &'a mut Seen,
}

impl Probe<'_> {
    pub fn passes_part(&mut self, bytes: Option<&[u8]>, declared: &Declared<'_>, path: &[String]) -> bool {
        let Some(text) = bytes.map(String::from_utf8_lossy) else { return false };
        self.seen.has_field |= path.is_empty();
        let is_search =
            matches!(self.test, Test::Contains(_) | Test::Compares(Comparison { accepted: [Ordering::Equal], .. }));
        let (trimmed, mut repaired) = (text.trim_start_matches('\u{feff}'), None);
        // Without a schema, a key such as 123 is text like the other keys.
        let is_json = !matches!(declared, Declared::Unknown)
            || trimmed == "null"
            || trimmed.trim_start().starts_with(['{', '[', '"']);
        let parse = || serde_json::from_str::<&RawValue>(trimmed).ok();
        let mut json = is_json.then(parse).flatten();
        if is_json && json.is_none() {
            json = serde_json::from_str(repaired.insert(quote_non_finite(trimmed))).ok();
        }
        match json {
            Some(json) if self.passes_json(json.get(), declared, path, 0) => true,
            _ if !path.is_empty() => false,
            // A whole part also equals its text as it is displayed, with quotes or brackets.
            Some(_) => {
                is_search && Probe { test: self.test, seen: &mut Seen::default() }.passes(&text, |_| Scalar::Text)
            }
            None => self.passes(parse().map_or(&text, RawValue::get), |_| Scalar::Text),
        }
    }

    /// Raw values keep all digits of a number. An array passes if one of its items does.
    fn passes_json(&mut self, json: &str, declared: &Declared<'_>, path: &[String], depth: usize) -> bool {
        let (declared, label) = declared.branch(json);
        self.seen.has_field |= path.is_empty();
        match (json.as_bytes()[0], path, label) {
            _ if depth > DEPTH_MAX || json == "null" => false,
            (_, [], _) if matches!(self.test, Test::Exists) => true,
            (_, _, Some(label)) => {
                let rest = if path.first().is_some_and(|name| name == label) { &path[1..] } else { path };
                members(json).get(label).is_some_and(|it| self.passes_json(it.get(), &declared, rest, depth + 1))
            }
            (b'[', ..) => {
                let (items, declared) =
                    (serde_json::from_str::<Vec<&RawValue>>(json).unwrap_or_default(), declared.item());
                let numbered =
                    path.first().and_then(|name| Some((items.get(name.parse::<usize>().ok()?)?, &path[1..])));
                // Only one of the two readings, or the work would double at each level.
                match numbered.filter(|(item, _)| !members(item.get()).contains_key(path[0].as_str())) {
                    Some((item, rest)) => self.passes_json(item.get(), &declared, rest, depth + 1),
                    None => items.iter().any(|item| self.passes_json(item.get(), &declared, path, depth + 1)),
                }
            }
            (b'{', [_, ..], _) => self.passes_object(json, &declared, path, depth + 1),
            (b'{', [], _) => match self.test {
                Test::Compares(it) if depth > 0 && !it.text.starts_with('{') => {
                    self.note(it, Err("is an object; name one of its fields"))
                }
                _ => self.passes(json, |_| Scalar::Text),
            },
            (b'"', [], _) => serde_json::from_str::<String>(json)
                .is_ok_and(|text| self.passes(&text, |literal| declared.scalar(literal).unwrap_or(Scalar::Text))),
            (b't' | b'f', [], _) => self.passes(json, |_| Scalar::Boolean),
            (_, [], _) => self.passes(json, |literal| declared.scalar(literal).unwrap_or(Scalar::Number)),
            _ => false,
        }
    }

    /// A name may contain dots, as in `log.level`.
    fn passes_object(&mut self, json: &str, declared: &Declared<'_>, path: &[String], depth: usize) -> bool {
        let members = members(json);
        (1..=path.len().min(DEPTH_MAX)).any(|len| {
            let (mut name, rest) = (path[..len].join("."), &path[len..]);
            if !members.contains_key(&*name) && members.contains_key(&*camel_case(&name)) {
                name = camel_case(&name);
            }
            let member = declared.member(&name);
            self.seen.has_field |= member.name.is_some() && rest.is_empty();
            let default = member.default.as_deref().filter(|_| !matches!(self.test, Test::Exists));
            let json = members.get(member.name.as_deref().unwrap_or(&name)).map(|it| it.get()).or(default);
            json.is_some_and(|json| self.passes_json(json, &member.declared, rest, depth))
        })
    }

    fn passes(&mut self, field: &str, kind: impl FnOnce(&str) -> Scalar) -> bool {
        match self.test {
            Test::Exists => true,
            Test::Contains(text) => {
                if text.contains(['-', ':'])
                    && matches!(kind(text), Scalar::Time(it) if !matches!(it, TimeType::Rfc3339))
                {
                    self.seen.mismatch = Some("is a time that is stored as a number; select a range with >= and <");
                }
                contains(field, text)
            }
            Test::Compares(it) => self.note(it, it.order(field, kind(&it.text))),
        }
    }

    fn note(&mut self, comparison: &Comparison, order: Order) -> bool {
        self.seen.has_compared |= matches!(order, Ok(Some(_)));
        self.seen.mismatch = self.seen.mismatch.or(order.err());
        comparison.accepts(order)
    }
}

fn members(json: &str) -> BTreeMap<Cow<'_, str>, &RawValue> {
    serde_json::from_str(json).unwrap_or_default()
}

/// Python writes these numbers, which JSON lacks.
fn quote_non_finite(mut rest: &str) -> String {
    let (mut json, mut in_string, mut is_escaped) = (String::with_capacity(rest.len()), false, false);
    while let Some(next) = rest.chars().next() {
        let word = ["NaN", "Infinity", "-Infinity"].into_iter().find(|word| !in_string && rest.starts_with(word));
        match word {
            Some(word) => json.extend(["\"", word, "\""]),
            None => json.push(next),
        }
        in_string ^= next == '"' && !is_escaped;
        is_escaped = next == '\\' && !is_escaped;
        rest = &rest[word.map_or(next.len_utf8(), str::len)..];
    }
    json
}

/// The name that Protobuf's JSON gives a field.
fn camel_case(name: &str) -> String {
    let pairs = std::iter::once(' ').chain(name.chars()).zip(name.chars()).filter(|(_, letter)| *letter != '_');
    pairs.map(|(before, letter)| if before == '_' { letter.to_ascii_uppercase() } else { letter }).collect()
}
