//! Avro, Protobuf and JSON Schema: parsing, compatibility, and conversion between records and JSON. `filter` searches
//! that JSON.
//!
//! This crate is pure. A schema can refer only to the texts that are passed with it, never to a file or a URL.

mod avro;
mod field_types;
mod filter;
mod framing;
mod json;
mod number;
mod protobuf;
mod types;
mod unparsed;
mod value;

pub use avro::AvroOutline;
pub use field_types::{FieldType, FieldTypes, TimeType};
pub use filter::{Declared, Displayed, Filter, FilterError, FILTER_BYTES_MAX, FILTER_TERMS_MAX};
pub use framing::{find_schema, schema_headers, split_record, SchemaName, SCHEMA_HEADERS};
pub use protobuf::{has_disputed_indexes, has_unknown_indexes, unmarked};
pub use types::*;
pub use unparsed::{storable_text, tokens_of};

/// A valid schema with its references resolved.
pub enum Schema {
    Avro(avro::AvroSchema),
    Protobuf(protobuf::ProtobufSchema),
    Json(json::JsonSchema),
}

impl Schema {
    /// `references` contains the indirect references too, each after those that it depends on.
    ///
    /// # Errors
    /// If the schema is invalid, lacks a reference, or exceeds a limit.
    pub fn parse(format: Format, text: &str, references: &[Referenced<'_>]) -> Result<Schema, Violation> {
        check_limit("the schema's size in bytes", text.len(), SCHEMA_BYTES_MAX)?;
        check_limit("the number of references", references.len(), REFERENCES_MAX)?;
        let referenced_bytes = references.iter().map(|reference| reference.text.len()).sum();
        check_limit("the size of the referenced schemas in bytes", referenced_bytes, REFERENCED_BYTES_MAX)?;
        Ok(match format {
            Format::Avro => Schema::Avro(avro::AvroSchema::parse(text, references)?),
            Format::Protobuf => Schema::Protobuf(protobuf::ProtobufSchema::parse(text, references)?),
            Format::Json => Schema::Json(json::JsonSchema::parse(text, references)?),
        })
    }

    #[must_use]
    pub fn format(&self) -> Format {
        match self {
            Schema::Avro(_) => Format::Avro,
            Schema::Protobuf(_) => Format::Protobuf,
            Schema::Json(_) => Format::Json,
        }
    }

    /// # Errors
    /// If an Avro type has two different definitions, between which clients choose differently.
    pub fn require_unambiguous(&self) -> Result<(), Violation> {
        let Schema::Avro(schema) = self else { return Ok(()) };
        schema.require_unambiguous()
    }

    /// The text that the registry stores and compares. It does not depend on whitespace.
    #[must_use]
    pub fn canonical(&self, style: Style) -> String {
        match self {
            Schema::Avro(schema) => schema.canonical(style.normalize),
            Schema::Protobuf(schema) => schema.canonical(style),
            Schema::Json(schema) => schema.canonical(style.normalize),
        }
    }

    /// Equal for Protobuf schemas that Confluent's registry stores as the same text, although their canonical texts may have
    /// their lines in another order. `None` if only [`tokens_of`] can compare the schema with another spelling.
    #[must_use]
    pub fn identity(&self, style: Style) -> Option<String> {
        match self {
            Schema::Protobuf(schema) => schema.identity(style),
            Schema::Avro(_) | Schema::Json(_) => Some(self.canonical(style)),
        }
    }

    /// A Protobuf schema as a `FileDescriptorProto` in base64, which `parse` accepts too.
    #[must_use]
    pub fn serialized(&self) -> Option<String> {
        let Schema::Protobuf(schema) = self else { return None };
        Some(schema.serialized())
    }

    /// Why this schema cannot read all that `writer` can write. Empty if it can.
    #[must_use]
    pub fn incompatibilities(&self, writer: &Schema, interrupt: &Interrupt) -> Vec<Violation> {
        match (self, writer) {
            (Schema::Avro(reader), Schema::Avro(writer)) => reader.incompatibilities(writer, interrupt),
            (Schema::Protobuf(reader), Schema::Protobuf(writer)) => reader.incompatibilities(writer),
            (Schema::Json(reader), Schema::Json(writer)) => reader.incompatibilities(writer, interrupt),
            _ => vec![Violation::new("", "the schemas have different formats")],
        }
    }

    /// Converts the payload from [`find_schema`] to JSON.
    ///
    /// # Errors
    /// If the payload does not fit the schema, or exceeds a limit.
    pub fn decode(&self, payload: &[u8]) -> Result<Decoded, Violation> {
        let json = match self {
            Schema::Avro(schema) => schema.decode(payload)?,
            Schema::Protobuf(schema) => return schema.decode(payload),
            Schema::Json(schema) => schema.decode(payload)?,
        };
        Ok(Decoded { json, ..Decoded::default() })
    }

    /// The type of what [`Schema::decode`] returns.
    #[must_use]
    pub fn declared(&self, message: Option<&str>) -> Declared<'_> {
        match self {
            Schema::Avro(schema) => schema.declared(),
            Schema::Protobuf(schema) => schema.declared(message),
            Schema::Json(_) => Declared::Unknown,
        }
    }

    /// The JSON that [`Schema::encode`] expects in each field.
    ///
    /// # Errors
    /// If the schema has no such message, or is too complex.
    pub fn field_types(&self, message: Option<&str>) -> Result<FieldTypes, Violation> {
        match self {
            Schema::Avro(schema) => Ok(schema.field_types()),
            Schema::Protobuf(schema) => schema.field_types(message),
            Schema::Json(schema) => schema.field_types(),
        }
    }

    /// Converts JSON to a key or value in Confluent's wire format. `message` names a Protobuf message other than the first.
    ///
    /// # Errors
    /// If the JSON is invalid or does not fit the schema.
    pub fn encode(&self, id: u32, json: &str, message: Option<&str>) -> Result<Vec<u8>, Violation> {
        self.encode_until(id, json, message, &Interrupt::default())
    }

    /// The same for a caller that may give up. Protobuf takes linear time, and always finishes.
    ///
    /// # Errors
    /// As [`Schema::encode`], or if it is interrupted.
    pub fn encode_until(
        &self,
        id: u32,
        json: &str,
        message: Option<&str>,
        interrupt: &Interrupt,
    ) -> Result<Vec<u8>, Violation> {
        let payload = match self {
            Schema::Avro(schema) => schema.encode_until(json, interrupt)?,
            Schema::Protobuf(schema) => schema.encode(json, message)?,
            Schema::Json(schema) => schema.encode_until(json, interrupt)?,
        };
        Ok([&[0][..], &id.to_be_bytes(), &payload].concat())
    }
}
