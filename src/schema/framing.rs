//! Finds the schema of a key or value, in Confluent's wire formats.
//!
//! A key or value begins with a zero byte and the schema's id. Or a header names the schema, by that id or by a byte 1 and
//! its GUID. The indexes of a Protobuf message follow the id or GUID in both cases.

use std::borrow::Cow;
use std::fmt;
use uuid::Uuid;

/// The names of the headers for a key and for a value.
pub const SCHEMA_HEADERS: [&str; 2] = ["__key_schema_id", "__value_schema_id"];

/// How a record names a schema.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum SchemaName {
    Id(u32),
    Guid(Uuid),
}

impl fmt::Display for SchemaName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SchemaName::Id(id) => id.fmt(f),
            SchemaName::Guid(guid) => guid.fmt(f),
        }
    }
}

/// The schema id and the payload of a key or value that begins with an id.
#[must_use]
pub fn split_record(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let (id, payload) = bytes.strip_prefix(&[0])?.split_first_chunk()?;
    Some((u32::from_be_bytes(*id), payload))
}

/// The schema and the payload of a key or value. `header` is its header among the [`SCHEMA_HEADERS`], which has priority.
#[must_use]
pub fn find_schema<'a>(header: Option<&[u8]>, bytes: &'a [u8]) -> Option<(SchemaName, Cow<'a, [u8]>)> {
    let (name, indexes) = match header {
        None => return split_record(bytes).map(|(id, payload)| (SchemaName::Id(id), payload.into())),
        Some([1, rest @ ..]) => {
            rest.split_first_chunk().map(|(guid, indexes)| (SchemaName::Guid(Uuid::from_bytes(*guid)), indexes))?
        }
        Some(header) => split_record(header).map(|(id, indexes)| (SchemaName::Id(id), indexes))?,
    };
    Some((name, if indexes.is_empty() { bytes.into() } else { [indexes, bytes].concat().into() }))
}

/// The values of a record's [`SCHEMA_HEADERS`]. Of several with one name, the last counts.
pub fn schema_headers<K: AsRef<[u8]>, V>(headers: impl IntoIterator<Item = (K, Option<V>)>) -> [Option<V>; 2] {
    let mut found = [None, None];
    for (name, value) in headers {
        if let Some(part) = SCHEMA_HEADERS.iter().position(|known| known.as_bytes() == name.as_ref()) {
            found[part] = value;
        }
    }
    found
}
