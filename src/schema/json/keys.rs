//! Refuses duplicate keys in a record given as JSON, for all three formats. Parsers disagree about which value counts.

use super::text::{invalid, within};
use super::Violation;
use std::collections::BTreeSet;

/// An array or object that encloses the current byte.
enum Open {
    Array { index: usize },
    Object { key: String, seen: BTreeSet<String> },
}

/// The caller must have parsed `json`, which checks its syntax and bounds its nesting.
pub fn check_unique_keys(json: &str) -> Result<(), Violation> {
    let mut open = Vec::new();
    let (mut string_start, mut in_string, mut escaped) = (0, false, false);
    for (at, byte) in json.bytes().enumerate() {
        match (byte, open.last_mut()) {
            _ if escaped => escaped = false,
            (b'\\', _) => escaped = true,
            _ if in_string => in_string = byte != b'"',
            (b'"', _) => (in_string, string_start) = (true, at),
            (b'[', _) => open.push(Open::Array { index: 0 }),
            (b'{', _) => open.push(Open::Object { key: String::new(), seen: BTreeSet::new() }),
            (b']' | b'}', _) => _ = open.pop(),
            (b',', Some(Open::Array { index })) => *index += 1,
            (b':', Some(Open::Object { key, seen })) => {
                *key = serde_json::from_str(&json[string_start..at]).map_err(invalid)?;
                if !seen.insert(key.clone()) {
                    return Err(duplicate(&open));
                }
            }
            _ => {}
        }
    }
    Ok(())
}

fn duplicate(path: &[Open]) -> Violation {
    path.iter().rfold(Violation::new("", "duplicate key"), |violation, step| match step {
        Open::Array { index } => within(&format!("[{index}]"), violation),
        Open::Object { key, .. } => within(key, violation),
    })
}
