//! Selects and fetches the schemas that turn JSON into keys and values.

use super::registry::RegistryClient;
use crate::exit::Failure;
use balsa_client::Client;
use balsa_schema::{FieldTypes, Format, Schema, Violation};
use clap::builder::NonEmptyStringValueParser;
use clap::Args;
use std::fmt;

#[derive(Debug, Args)]
pub(crate) struct EncodingArgs {
    /// Encode JSON values with this subject's schema
    #[arg(long, value_name = "SUBJECT", conflicts_with = "raw", value_parser = NonEmptyStringValueParser::new())]
    schema: Option<String>,
    /// With --schema, use this version
    ///
    /// The default is the latest version when the command starts.
    #[arg(long, value_name = "N", requires = "schema", hide_short_help = true)]
    schema_version: Option<u32>,
    /// With --schema, use this Protobuf message
    ///
    /// The default is a JSON record's `value_message`, or else the schema's first message.
    #[arg(long, value_name = "NAME", requires = "schema", hide_short_help = true)]
    message: Option<String>,
    /// Encode JSON keys with this subject's schema
    #[arg(long, value_name = "SUBJECT", conflicts_with = "raw", value_parser = NonEmptyStringValueParser::new())]
    key_schema: Option<String>,
    /// With --key-schema, use this version
    ///
    /// The schema id is part of the key, so another version may select another partition.
    #[arg(long, value_name = "N", requires = "key_schema", hide_short_help = true)]
    key_schema_version: Option<u32>,
    /// With --key-schema, use this Protobuf message
    ///
    /// The default is a JSON record's `key_message`, or else the schema's first message.
    #[arg(long, value_name = "NAME", requires = "key_schema", hide_short_help = true)]
    key_message: Option<String>,
}

impl EncodingArgs {
    /// Whether another run may encode the same key differently.
    pub(crate) fn keys_may_change(&self) -> bool {
        self.key_schema.is_some() && self.key_schema_version.is_none()
    }

    /// `None` if no schema was asked for.
    pub async fn encoder(&self, client: &Client, default_key: Option<&str>) -> Result<Option<Encoder>, Failure> {
        let mut encoder = Encoder { key: None, value: None, default_key: default_key.map(Vec::from) };
        if let Some(subject) = &self.key_schema {
            encoder.key =
                Some(Writer::fetch(client, subject, self.key_schema_version, self.key_message.clone()).await?);
        }
        if let Some(subject) = &self.schema {
            encoder.value = Some(Writer::fetch(client, subject, self.schema_version, self.message.clone()).await?);
        }
        Ok((encoder.key.is_some() || encoder.value.is_some()).then_some(encoder))
    }
}

/// A key or value without a writer stays as it is.
#[derive(Debug)]
pub(crate) struct Encoder {
    pub key: Option<Writer>,
    pub value: Option<Writer>,
    /// For records without a key; not yet encoded.
    pub default_key: Option<Vec<u8>>,
}

/// Encodes JSON with one version of a subject.
pub(crate) struct Writer {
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
