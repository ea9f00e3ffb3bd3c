//! Admits the names that Confluent's registry accepts and `protoc` does not. Kafka Connect takes them from databases.
//!
//! A package such as `shop-db.2024` is escaped while the text is parsed. Fields such as `id` and `_id` get a suffix while
//! they are in a descriptor pool, and [`declared`] removes it.

use super::descriptor::{self, list, text};
use super::source::string_length;
use super::Violation;
use prost::Message;
use prost_reflect::prost_types::{DescriptorProto, FileDescriptorProto};
use prost_reflect::{DynamicMessage, ReflectMessage, Value};
use std::collections::{BTreeMap, BTreeSet};

const HYPHEN: &str = "_0xHYPHEN_";
const BEFORE_DIGIT: &str = "_0xDIGIT_";
/// No declared name contains it.
const SUFFIX: char = '#';
/// The suffix of a field that has its declared name in JSON, because another field has the usual one.
const JSON_SUFFIX: &str = "#json";

/// Turns the parts of all names into identifiers. `checked` has no comments.
pub(super) fn escape(checked: &str) -> String {
    let (mut escaped, mut rest, mut previous) = (String::new(), checked, "");
    while let Some(first) = rest.chars().next() {
        let word = rest.bytes().take_while(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(byte)).count();
        let quoted = matches!(first, '"' | '\'').then(|| string_length(rest, first)).flatten();
        let (token, after) = rest.split_at(quoted.unwrap_or(word.max(first.len_utf8())));
        let has_identifier =
            token.split('.').any(|part| part.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_'));
        if word > 0 && (previous == "package" || (has_identifier && token.parse::<f64>().is_err())) {
            let parts = token.split('.').map(|part| {
                let prefix = if part.starts_with(|c: char| c.is_ascii_digit()) { BEFORE_DIGIT } else { "" };
                prefix.to_owned() + &part.replace('-', HYPHEN)
            });
            escaped.push_str(&Vec::from_iter(parts).join("."));
        } else {
            escaped.push_str(token);
        }
        (rest, previous) = (after, if first.is_whitespace() { previous } else { token });
    }
    escaped
}

/// Undoes [`escape`] in a parsed file.
pub(super) fn unescape(file: &mut FileDescriptorProto) -> Result<(), Violation> {
    descriptor::edit_parsed(file, &mut |part| {
        for field in ["package", "type_name", "extendee", "input_type", "output_type"] {
            if part.has_field_by_name(field) {
                let name = text(part, field).replace(HYPHEN, "-").replace(BEFORE_DIGIT, "");
                part.set_field_by_name(field, Value::String(name));
            }
        }
    });
    let rest = String::from_utf8_lossy(&file.encode_to_vec()).into_owned();
    match rest.contains(HYPHEN) || rest.contains(BEFORE_DIGIT) {
        true => Err(Violation::new("", "only the name of a package can contain a hyphen, or begin with a digit")),
        false => Ok(()),
    }
}

/// A field's name or full name as the schema declares it.
pub(super) fn declared(name: &str) -> &str {
    name.split(SUFFIX).next().unwrap_or(name)
}

/// Whether the field's JSON name is not the one that the schema gives it.
pub(super) fn has_replaced_json_name(name: &str) -> bool {
    name.contains(JSON_SUFFIX)
}

pub(super) fn camel_case(name: &str) -> String {
    let with_previous = name.chars().zip(" ".chars().chain(name.chars())).filter(|(c, _)| *c != '_');
    with_previous.map(|(c, previous)| if previous == '_' { c.to_ascii_uppercase() } else { c }).collect()
}

/// Whether `prost-reflect` may refuse a message because its fields have similar names.
pub(super) fn has_similar_fields(messages: &[DescriptorProto]) -> bool {
    messages.iter().any(|message| {
        let mut seen = BTreeSet::new();
        !message.field.iter().all(|field| seen.insert(simplified(field.name())))
            || has_similar_fields(&message.nested_type)
    })
}

fn simplified(name: &str) -> String {
    name.replace('_', "").to_ascii_lowercase()
}

/// Gives the similar fields of a message different names and JSON names. Any other part of a file stays as it is.
pub(super) fn tell_apart(message: &mut DynamicMessage, is_proto3: bool) {
    if message.descriptor().name() != "DescriptorProto" {
        return;
    }
    let json_name = |field: &DynamicMessage| match field.has_field_by_name("json_name") {
        true => text(field, "json_name"),
        false => camel_case(&text(field, "name")),
    };
    let (mut json_names, mut names, mut implied_oneofs) =
        (BTreeMap::<_, usize>::new(), BTreeSet::new(), BTreeSet::new());
    for field in list(message, "field") {
        *json_names.entry(json_name(field)).or_default() += 1;
        names.insert(text(field, "name"));
        if field.get_field_by_name("proto3_optional").is_some_and(|value| value.as_bool() == Some(true)) {
            implied_oneofs.extend(field.get_field_by_name("oneof_index").and_then(|value| value.as_i32()));
        }
    }
    let mut similar = BTreeSet::new();
    for (index, field) in list(message, "field").enumerate() {
        let (name, json) = (text(field, "name"), json_name(field));
        let is_similar = !similar.insert(simplified(&name)) && is_proto3;
        let (name, json) = match json_names[&json] > 1 && json == camel_case(&name) && json != name {
            true => (format!("{name}{JSON_SUFFIX}{index}"), name),
            false if is_similar => (format!("{name}{SUFFIX}{index}"), json),
            false => continue,
        };
        field.set_field_by_name("name", Value::String(name));
        field.set_field_by_name("json_name", Value::String(json));
    }
    // The oneof that `optional id` implies is called `_id`. This is how `protoc` avoids a field of that name.
    for (_, oneof) in (0..).zip(list(message, "oneof_decl")).filter(|(index, _)| implied_oneofs.contains(index)) {
        let mut name = text(oneof, "name");
        while !names.insert(name.clone()) {
            name.insert(0, 'X');
        }
        oneof.set_field_by_name("name", Value::String(name));
    }
}

/// Undoes [`tell_apart`] for a field.
pub(super) fn restore(part: &mut DynamicMessage) {
    let name = text(part, "name");
    if part.descriptor().name() == "FieldDescriptorProto" && name.contains(SUFFIX) {
        if has_replaced_json_name(&name) {
            part.set_field_by_name("json_name", Value::String(camel_case(declared(&name))));
        }
        part.set_field_by_name("name", Value::String(declared(&name).to_owned()));
    }
}
