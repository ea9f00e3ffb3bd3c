//! Turns an application's JSON object into a record. The value is the object without whitespace, so its numbers and the
//! order of its fields are unchanged. The key is one of its fields.

use super::block::Block;
use super::{constant_key_doubt, listed, InputError};
use serde_json::value::RawValue;
use std::collections::BTreeMap;

pub(super) const ADVICE: &str = "--json-objects appends each JSON object as one record, however it is indented";

pub(super) type Members<'a> = BTreeMap<String, &'a RawValue>;

#[derive(Clone, Debug, Default)]
pub(crate) struct ObjectRules {
    /// Field names or array indexes, separated by dots.
    pub key_path: Option<String>,
    /// The value of `--key`, which is easily mistaken for `--key-field`.
    pub constant_key: Option<String>,
    /// The key stays JSON, for a key schema.
    pub key_is_json: bool,
}

impl ObjectRules {
    pub(super) fn add(
        &self,
        (text, members): (&[u8], &Members<'_>),
        line: u64,
        bytes: &mut Vec<u8>,
        block: &mut Block,
    ) -> Result<(), InputError> {
        let start = bytes.len();
        if let Some(path) = &self.key_path {
            self.write_key(members, path, bytes).map_err(|problem| InputError::Invalid { line, problem })?;
        }
        let middle = bytes.len();
        compact(text, bytes);
        block.push(line, self.key_path.is_some().then_some(start..middle), middle..bytes.len())
    }

    fn write_key(&self, members: &Members<'_>, path: &str, bytes: &mut Vec<u8>) -> Result<(), String> {
        // As jq and JSONPath write it.
        let unrooted = || find(members, path.strip_prefix("$.").or(path.strip_prefix('.'))?);
        match find(members, path).or_else(unrooted).map(RawValue::get) {
            None => {
                return Err(format!("the object has no field {path:?} for the key, only {}", listed(members.keys())))
            }
            Some(json @ ("null" | "\"\"")) => return Err(format!("the key field {path:?} is {json}")),
            Some(json) if json.starts_with('"') && !self.key_is_json => {
                let text = serde_json::from_str::<String>(json);
                bytes.extend(text.map_err(|_| format!("the key field {path:?} is not valid Unicode"))?.as_bytes());
            }
            Some(json) => compact(json.as_bytes(), bytes),
        }
        Ok(())
    }

    /// A likely mistake that the first object reveals.
    pub(super) fn doubt(&self, members: &Members<'_>) -> Option<String> {
        match members.first_key_value() {
            Some((name, only)) if members.len() == 1 && is_array_of_objects(only.get().as_bytes()) => Some(format!(
                "wraps an array in an object, which would become one record; to append its elements, pipe it through jq '.{name:?}'"
            )),
            _ => self.constant_key.as_deref().filter(|key| find(members, key).is_some()).map(constant_key_doubt),
        }
    }
}

/// A field whose own name contains dots has priority.
fn find<'a>(members: &Members<'a>, path: &str) -> Option<&'a RawValue> {
    members.get(path).copied().or_else(|| {
        let (name, rest) = path.split_once('.')?;
        find_within(members.get(name)?, rest)
    })
}

fn find_within<'a>(json: &'a RawValue, path: &str) -> Option<&'a RawValue> {
    let Ok(items) = serde_json::from_str::<Vec<&RawValue>>(json.get()) else {
        return find(&serde_json::from_str(json.get()).ok()?, path);
    };
    let item = |index: &str| items.get(index.parse::<usize>().ok()?).copied();
    path.split_once('.').map_or_else(|| item(path), |(index, rest)| find_within(item(index)?, rest))
}

/// Copies valid JSON without the whitespace between its tokens.
fn compact(json: &[u8], bytes: &mut Vec<u8>) {
    let (mut in_string, mut is_escaped) = (false, false);
    bytes.extend(json.iter().filter(|byte| {
        in_string ^= **byte == b'"' && !is_escaped;
        is_escaped = **byte == b'\\' && !is_escaped;
        in_string || !byte.is_ascii_whitespace()
    }));
}

/// Whether the input starts like JSON whose lines are not its objects.
pub(super) fn starts_document(start: &[u8]) -> bool {
    let text = start.trim_ascii_start();
    let line = text[..memchr::memchr(b'\n', text).unwrap_or(text.len())].trim_ascii_end();
    let is_continued = line.starts_with(b"{") && line.ends_with(b",") && text.contains(&b'\n');
    matches!(line, b"[" | b"{") || is_array_of_objects(line) || is_continued
}

fn is_array_of_objects(json: &[u8]) -> bool {
    json.strip_prefix(b"[").is_some_and(|items| items.trim_ascii_start().starts_with(b"{"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::input::tests::keyed_values;
    use crate::input::Form;
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};
    use serde_json::{json, Value};

    fn parse(path: &str, input: &str, piece: usize) -> Result<Vec<(String, String)>, String> {
        let rules = ObjectRules { key_path: Some(path.into()), ..ObjectRules::default() };
        keyed_values(&Form::Objects(rules), input.as_bytes(), piece)
    }

    #[test]
    fn objects_give_the_same_records_in_every_layout() {
        for seed in 0..100 {
            let random = &mut StdRng::seed_from_u64(seed);
            let mut letter = || ['"', '\\', ' ', '}', '[', '\n', 'é'][random.gen_range(0..7)];
            let keys = [(); 5].map(|()| String::from_iter([letter(), letter(), letter()]));
            let objects = keys.each_ref().map(|key| json!({"a": [key, {"id": key}], "z": {}}));
            let expected = Vec::from_iter(keys.into_iter().zip(objects.iter().map(Value::to_string)));
            let text = match seed % 3 {
                0 => format!("{:#}", json!(objects)),
                1 => json!(objects).to_string(),
                _ => objects.map(|object| format!("{object:#}\r\n")).concat(),
            };
            assert!(starts_document(text.as_bytes()), "seed {seed}");
            assert_eq!(parse("a.1.id", &text, random.gen_range(1..200)), Ok(expected), "seed {seed}");
        }
        for lines in ["{\"a\":1}\n{", "{\"a\":1,", "[INFO] {\n", "[1,2]\n", ""] {
            assert!(!starts_document(lines.as_bytes()), "{lines}");
        }
    }

    #[test]
    fn digits_and_the_order_of_fields_are_unchanged() {
        let object = r#"{"z":1.10,"a.b":123456789012345678901234}"#;
        assert_eq!(parse(".a.b", object, 99), Ok(vec![("123456789012345678901234".into(), object.into())]));
    }

    #[test]
    fn a_missing_key_or_invalid_json_is_rejected_with_its_line() {
        for second in ["{}]", r#"{"id":null}]"#, r#"{"id":1 2}]"#, r#"{"id":1"#, "7]"] {
            assert!(
                parse("id", &format!("[{{\"id\":1}},\n{second}"), 99).unwrap_err().starts_with("line 2"),
                "{second}"
            );
        }
    }
}
