//! Refuses JSON that `prost-reflect` accepts with a loss: an integer that it rounds, or a key in two spellings.
//!
//! The library has already checked the types and bounded the nesting.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::{Kind, MessageDescriptor};
use serde_json::value::RawValue;

use super::{within, Violation};

type Members<'a> = BTreeMap<String, &'a RawValue>;

pub(super) fn check(kind: &Kind, json: &str) -> Result<(), Violation> {
    match kind {
        Kind::Double | Kind::Float | Kind::Bool | Kind::String | Kind::Bytes => Ok(()),
        _ if json.starts_with('[') => {
            let items: Vec<&RawValue> = serde_json::from_str(json).unwrap_or_default();
            items.iter().enumerate().try_for_each(|(index, item)| {
                check(kind, item.get()).map_err(|violation| within(&format!("[{index}]"), violation))
            })
        }
        Kind::Message(message) => check_message(message, json),
        Kind::Uint64 | Kind::Fixed64 => check_integer(json, |float| (float as u64).into()),
        _ => check_integer(json, |float| (float as i64).into()),
    }
}

fn check_message(message: &MessageDescriptor, json: &str) -> Result<(), Violation> {
    let members = || serde_json::from_str::<Members>(json).unwrap_or_default();
    match message.full_name().strip_prefix("google.protobuf.") {
        Some("Struct" | "Value" | "ListValue") => Ok(()),
        Some("Int32Value" | "UInt32Value" | "Int64Value" | "UInt64Value") if !json.starts_with('{') => {
            message.fields().try_for_each(|field| check(&field.kind(), json))
        }
        Some("Any") => check_any(message, &members()),
        _ => check_members(message, &members()),
    }
}

fn check_any(any: &MessageDescriptor, members: &Members) -> Result<(), Violation> {
    let url = members.get("@type").and_then(|url| serde_json::from_str::<String>(url.get()).ok());
    let packed = url.and_then(|url| any.parent_pool().get_message_by_name(url.rsplit('/').next()?));
    match (packed, members.get("value")) {
        (Some(packed), Some(value)) if packed == *any => {
            check_message(any, value.get()).map_err(|violation| within("value", violation))
        }
        (Some(packed), _) => check_members(&packed, members),
        (None, _) => Ok(()),
    }
}

fn check_members(message: &MessageDescriptor, members: &Members) -> Result<(), Violation> {
    let mut seen = BTreeSet::new();
    for (key, value) in members {
        let (number, kind) = if message.is_map_entry() {
            let is_string = message.map_entry_key_field().kind() == Kind::String;
            (key.parse::<i128>().ok().filter(|_| !is_string), message.map_entry_value_field().kind())
        } else if let Some(field) = message.get_field_by_json_name(key).or_else(|| message.get_field_by_name(key)) {
            (Some(field.number().into()), field.kind())
        } else if let Some(extension) = message.get_extension_by_json_name(key) {
            (None, extension.kind())
        } else {
            continue;
        };
        if number.is_some_and(|number| !seen.insert(number)) {
            return Err(within(key, Violation::new("", "duplicate key, in another spelling")));
        }
        check(&kind, value.get()).map_err(|violation| within(key, violation))?;
    }
    Ok(())
}

/// The library reads any number but a plain 64-bit integer as `f64`, and then applies `cast`.
fn check_integer(json: &str, cast: fn(f64) -> i128) -> Result<(), Violation> {
    let is_plain = json.parse::<i64>().is_ok() || json.parse::<u64>().is_ok();
    match json.parse() {
        Ok(float) if !is_plain && significant_digits(json) != significant_digits(&cast(float).to_string()) => {
            let rule = "the number would be rounded; use an integer in the field's range, without a point or exponent";
            Err(Violation::new("", rule))
        }
        _ => Ok(()),
    }
}

fn significant_digits(number: &str) -> String {
    let digits: String = number.chars().take_while(|c| !matches!(c, 'e' | 'E')).filter(char::is_ascii_digit).collect();
    digits.trim_matches('0').to_owned()
}
