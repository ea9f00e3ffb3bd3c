//! Finds the schema that a request names for its keys or values.

use super::Failure;
use crate::query::Query;
use balsa_registry::schema_of_subject;
use balsa_schema::{Format, Schema};
use balsa_server::service::Service;
use std::sync::Arc;

pub(super) struct Encoder {
    pub subject: String,
    id: u32,
    schema: Arc<Schema>,
    message: Option<String>,
}

impl Encoder {
    /// From the parameters whose names have this prefix. `None` if they name no subject.
    pub async fn of(service: &Service, query: &mut Query, prefix: &str) -> Result<Option<Encoder>, Failure> {
        let version = query.parsed(&format!("{prefix}schema_version"), "a number")?;
        let message = query.text(&format!("{prefix}message"));
        let Some(subject) = query.text(&format!("{prefix}schema")) else {
            let missing =
                || Failure::invalid(format!("{prefix}schema_version and {prefix}message need {prefix}schema"));
            return (version.is_none() && message.is_none()).then_some(None).ok_or_else(missing);
        };
        let (id, schema) = schema_of_subject(service, &subject, version).await?;
        if message.is_some() && schema.format() != Format::Protobuf {
            return Err(Failure::invalid(format!("{subject} is not a Protobuf schema, so it has no messages")));
        }
        Ok(Some(Encoder { subject, id, schema, message }))
    }

    /// The error continues "the key" or "the value".
    pub fn encode(&self, json: &[u8]) -> Result<Vec<u8>, String> {
        let json = std::str::from_utf8(json).map_err(|_| "is not UTF-8")?.trim_start_matches('\u{feff}');
        let encoded = self.schema.encode(self.id, json, self.message.as_deref());
        encoded.map_err(|violation| format!("does not fit {}: {violation}", self.subject))
    }
}
