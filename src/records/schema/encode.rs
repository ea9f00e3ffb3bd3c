//! Fetches the schemas that turn JSON into keys and values.

use super::registry::RegistryClient;
use balsa_client::Client;
use balsa_schema::{FieldTypes, Format, Schema, Violation};
use balsa_terminal::exit::Failure;
use std::fmt;

/// A key or value without a writer stays as it is.
#[derive(Debug)]
pub struct Encoder {
    pub key: Option<Writer>,
    pub value: Option<Writer>,
    /// For records without a key; not yet encoded.
    pub default_key: Option<Vec<u8>>,
}

/// Encodes JSON with one version of a subject.
pub struct Writer {
    name: String,
    pub id: u32,
    pub schema: Schema,
    message: Option<String>,
}

impl Writer {
    pub async fn fetch(
        client: &Client,
        subject: &str,
        version: Option<u32>,
        message: Option<String>,
    ) -> Result<Writer, Failure> {
        let registry = RegistryClient(client.clone());
        let found = registry.version(subject, version, false).await?;
        let name = format!("version {} of {subject}", found.version);
        if message.is_some() && found.definition.format != Format::Protobuf {
            return Err(Failure::usage(format!(
                "{name} is not a Protobuf schema, so it has no messages to choose from"
            )));
        }
        Ok(Writer { name, id: found.id, schema: registry.parse(found.id).await?, message })
    }

    pub fn field_types(&self) -> Result<FieldTypes, Failure> {
        let types = self.schema.field_types(self.message.as_deref());
        types.map_err(|violation| Failure::usage(format!("{}: {violation}", self.name)))
    }

    /// The writer's own Protobuf message overrides the record's `message`. The error continues "the key" or "the value".
    pub fn encode(&self, json: &[u8], message: Option<&str>) -> Result<Vec<u8>, String> {
        let json = std::str::from_utf8(json).map_err(|_| Violation::new("", "the input is not UTF-8"));
        let encoded = json.and_then(|json| self.schema.encode(self.id, json, self.message.as_deref().or(message)));
        encoded.map_err(|violation| format!("does not fit {}: {violation}", self.name))
    }
}

impl fmt::Debug for Writer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}
