//! The types of a record's top-level fields, for converting untyped input such as CSV to JSON.
//!
//! They only guide that conversion. The encoder still validates the result.

use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub struct FieldTypes {
    /// The type of the record itself, which is often a scalar for a key.
    pub root: FieldType,
    pub named: BTreeMap<String, FieldType>,
    /// The type of the fields that the schema does not name.
    pub other: FieldType,
}

/// The JSON that a field accepts. Nothing is set for a string with a syntax, such as the symbol of an enum.
#[derive(Clone, Copy, Debug, Default)]
pub struct FieldType {
    pub null: bool,
    pub boolean: bool,
    pub number: bool,
    /// Free text.
    pub text: bool,
    /// An array or an object.
    pub nested: bool,
    pub time: Option<TimeType>,
}

impl FieldType {
    #[must_use]
    pub fn text() -> FieldType {
        FieldType { text: true, ..FieldType::default() }
    }
}

/// How a field stores a time: as a number in Avro, and as text in Protobuf's JSON.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TimeType {
    Rfc3339,
    Date,
    TimeOfDay { unit_ns: u32 },
    Timestamp { unit_ns: u32 },
    LocalTimestamp { unit_ns: u32 },
}
