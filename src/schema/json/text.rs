//! JSON as text. Numbers keep their digits here; a `Value` would round the long ones.

use super::{check_limit, Violation, DECODED_BYTES_MAX, NESTING_MAX};
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt::Display;

/// `serde_json` parses a string under this key as JSON, which would evade the limit on nesting.
const RESERVED_KEY: &str = "$serde_json::private::RawValue";
const QUOTED_CHARS_MAX: usize = 200;

pub fn invalid(error: impl Display) -> Violation {
    Violation::new("", format!("invalid JSON: {error}"))
}

/// The compact text and its value.
pub fn parse(json: &str) -> Result<(String, Value), Violation> {
    Ok((compact(json)?, serde_json::from_str(json).map_err(invalid)?))
}

/// Checks syntax and limits, and removes the whitespace between tokens.
pub fn compact(json: &str) -> Result<String, Violation> {
    check_limit("the size of the JSON in bytes", json.len(), DECODED_BYTES_MAX)?;
    serde_json::from_str::<IgnoredAny>(json).map_err(invalid)?;
    let mut compact = String::with_capacity(json.len());
    let (mut depth, mut string_start, mut in_string, mut escaped) = (0, 0, false, false);
    for character in json.chars() {
        match character {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            _ if in_string => in_string = character != '"',
            '"' => (in_string, string_start) = (true, compact.len()),
            ':' if is_reserved(&compact[string_start..]) => {
                return Err(Violation::new(RESERVED_KEY, "the key is reserved"))
            }
            '{' | '[' => {
                depth += 1;
                check_limit("the nesting depth", depth, NESTING_MAX)?;
            }
            '}' | ']' => depth -= 1,
            ' ' | '\t' | '\r' | '\n' => continue,
            _ => {}
        }
        compact.push(character);
    }
    Ok(compact)
}

fn is_reserved(key: &str) -> bool {
    key.len() > RESERVED_KEY.len() && serde_json::from_str::<String>(key).is_ok_and(|key| key == RESERVED_KEY)
}

/// Sorts the keys of compact JSON, and gives each string one spelling.
pub fn normalize(json: &str) -> serde_json::Result<String> {
    let mut parts = Vec::new();
    Ok(match json.chars().next() {
        Some('{') => {
            for (key, value) in serde_json::from_str::<BTreeMap<String, &RawValue>>(json)? {
                parts.push(format!("{}:{}", Value::String(key), normalize(value.get())?));
            }
            format!("{{{}}}", parts.join(","))
        }
        Some('[') => {
            for item in serde_json::from_str::<Vec<&RawValue>>(json)? {
                parts.push(normalize(item.get())?);
            }
            format!("[{}]", parts.join(","))
        }
        Some('"') => serde_json::from_str::<Value>(json)?.to_string(),
        _ => json.to_owned(),
    })
}

/// Cuts a user's text to a length that suits a message.
pub fn shorten(text: &str) -> String {
    text.char_indices().nth(QUOTED_CHARS_MAX).map_or_else(|| text.to_owned(), |(end, _)| format!("{}...", &text[..end]))
}

/// Puts a property name or `[index]` before the path of a violation.
pub fn within(step: &str, violation: Violation) -> Violation {
    let separator = if violation.field.is_empty() || violation.field.starts_with('[') { "" } else { "." };
    Violation { field: format!("{}{separator}{}", shorten(step), violation.field), ..violation }
}
