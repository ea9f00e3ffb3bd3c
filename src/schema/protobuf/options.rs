//! Prints options and constants, in the subset of the text format that protobufjs parses too: it has no lists of messages.

use std::collections::BTreeSet;

use prost_reflect::{DescriptorPool, DynamicMessage, Kind, Value};

use super::names::declared;
use super::SCHEMA_BYTES_MAX;

pub(super) struct OptionPrinter {
    /// Names that are declared in some inner scope, where they would hide a top-level name.
    inner_names: BTreeSet<String>,
    /// A name is printed once for each element of a list. Beyond the size limit the output is incomplete.
    name_bytes: usize,
}

impl OptionPrinter {
    pub(super) fn new(pool: &DescriptorPool) -> OptionPrinter {
        let mut inner_names = BTreeSet::new();
        let mut add = |name: &str| inner_names.extend(name.split('.').skip(1).map(str::to_owned));
        pool.files().for_each(|file| add(file.package_name()));
        pool.all_messages().for_each(|message| add(message.full_name()));
        pool.all_enums().for_each(|enumeration| add(enumeration.full_name()));
        pool.all_extensions().for_each(|extension| add(extension.full_name()));
        pool.services().for_each(|service| add(service.full_name()));
        OptionPrinter { inner_names, name_bytes: 0 }
    }

    /// One `name = value` for each option, in the order of their numbers.
    pub(super) fn assignments(&mut self, options: &DynamicMessage) -> Vec<String> {
        self.entries(options, true)
    }

    fn entries(&mut self, message: &DynamicMessage, is_outermost: bool) -> Vec<String> {
        let mut fields = Vec::new();
        for (field, value) in message.fields() {
            let kind = field.kind();
            let name =
                kind.as_message().filter(|_| field.is_group()).map_or(declared(field.name()), |group| group.name());
            fields.push((name.to_owned(), field.kind(), value));
        }
        for (extension, value) in message.extensions() {
            let name = extension.full_name();
            let name = match is_outermost {
                true if name.split('.').next().is_some_and(|top| self.inner_names.contains(top)) => {
                    format!("(.{name})")
                }
                true => format!("({name})"),
                false => format!("[{name}]"),
            };
            fields.push((name, extension.kind(), value));
        }
        let separator = if is_outermost { " =" } else { ":" };
        let mut entries = Vec::new();
        for (name, kind, value) in fields {
            for element in elements(&kind, value) {
                if self.name_bytes > SCHEMA_BYTES_MAX {
                    return entries;
                }
                self.name_bytes += name.len();
                entries.push(format!("{name}{separator} {}", self.constant(&kind, &element)));
            }
        }
        entries
    }

    pub(super) fn constant(&mut self, kind: &Kind, value: &Value) -> String {
        match value {
            Value::Message(message) => format!("{{ {} }}", self.entries(message, false).join(", ")),
            Value::String(text) => quote(text.as_bytes()),
            Value::Bytes(bytes) => quote(bytes),
            Value::F32(number) => format!("{number:?}").to_lowercase(),
            Value::F64(number) => format!("{number:?}").to_lowercase(),
            Value::EnumNumber(number) => {
                let known = kind.as_enum().and_then(|enumeration| enumeration.get_value(*number));
                let name = known.map_or_else(|| number.to_string(), |value| value.name().to_owned());
                self.name_bytes += name.len();
                name
            }
            other => other.to_string(),
        }
    }
}

fn elements(kind: &Kind, value: &Value) -> Vec<Value> {
    match (value, kind) {
        (Value::List(list), _) => list.clone(),
        (Value::Map(map), Kind::Message(entry)) => {
            let entries = map.keys().collect::<BTreeSet<_>>().into_iter().map(|key| {
                let mut entry = DynamicMessage::new(entry.clone());
                entry.set_field_by_number(1, key.clone().into());
                entry.set_field_by_number(2, map[key].clone());
                Value::Message(entry)
            });
            entries.collect()
        }
        _ => vec![value.clone()],
    }
}

pub(super) fn quote(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '"' | '\\' | '\n' | '\r' | '\t' => text.extend(c.escape_default()),
                _ if c.is_ascii_control() => text.push_str(&format!("\\{:03o}", u32::from(c))),
                _ => text.push(c),
            }
        }
        text.extend(chunk.invalid().iter().map(|byte| format!("\\{byte:03o}")));
    }
    format!("\"{text}\"")
}
