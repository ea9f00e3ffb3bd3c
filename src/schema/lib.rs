//! Avro, Protobuf and JSON Schema: parsing, compatibility, and conversion between records and JSON.
//!
//! This crate is pure. A schema can refer only to the texts that are passed with it, never to a file or a URL.

mod avro;
mod json;
mod protobuf;
mod types;

pub use avro::AvroOutline;
pub use types::*;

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

    /// The text that the registry stores and compares. It does not depend on whitespace, nor with `normalize` on any order
    /// or spelling that has no meaning.
    #[must_use]
    pub fn canonical(&self, normalize: bool) -> String {
        match self {
            Schema::Avro(schema) => schema.canonical(normalize),
            Schema::Protobuf(schema) => schema.canonical(normalize),
            Schema::Json(schema) => schema.canonical(normalize),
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
    pub fn incompatibilities(&self, writer: &Schema) -> Vec<Violation> {
        match (self, writer) {
            (Schema::Avro(reader), Schema::Avro(writer)) => reader.incompatibilities(writer),
            (Schema::Protobuf(reader), Schema::Protobuf(writer)) => reader.incompatibilities(writer),
            (Schema::Json(reader), Schema::Json(writer)) => reader.incompatibilities(writer),
            _ => vec![Violation::new("", "the schemas have different formats")],
        }
    }

    /// Converts the payload from [`split_record`] to JSON on one line.
    ///
    /// # Errors
    /// If the payload does not fit the schema, or exceeds a limit.
    pub fn decode(&self, payload: &[u8]) -> Result<String, Violation> {
        match self {
            Schema::Avro(schema) => schema.decode(payload),
            Schema::Protobuf(schema) => schema.decode(payload),
            Schema::Json(schema) => schema.decode(payload),
        }
    }

    /// The full name of a Protobuf payload's message, which its JSON does not show.
    #[must_use]
    pub fn message_of(&self, payload: &[u8]) -> Option<String> {
        let Schema::Protobuf(schema) = self else { return None };
        schema.message_of(payload)
    }

    /// Converts JSON to a key or value in Confluent's wire format. `message` names a Protobuf message other than the first.
    ///
    /// # Errors
    /// If the JSON is invalid or does not fit the schema.
    pub fn encode(&self, id: u32, json: &str, message: Option<&str>) -> Result<Vec<u8>, Violation> {
        let payload = match self {
            Schema::Avro(schema) => schema.encode(json)?,
            Schema::Protobuf(schema) => schema.encode(json, message)?,
            Schema::Json(schema) => schema.encode(json)?,
        };
        Ok([&[0][..], &id.to_be_bytes(), &payload].concat())
    }
}

/// The schema id and the payload of a key or value in Confluent's wire format.
#[must_use]
pub fn split_record(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let (id, payload) = bytes.strip_prefix(&[0])?.split_first_chunk()?;
    Some((u32::from_be_bytes(*id), payload))
}
