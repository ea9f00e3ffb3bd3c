//! The options of `append` that select the schemas of keys and values.

use balsa_client::Client;
use balsa_records::schema::{Encoder, Writer};
use balsa_terminal::exit::Failure;
use clap::builder::NonEmptyStringValueParser;
use clap::Args;

#[derive(Debug, Args)]
pub(super) struct EncodingArgs {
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
    pub(super) fn keys_may_change(&self) -> bool {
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
