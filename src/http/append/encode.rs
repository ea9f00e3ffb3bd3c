//! Finds the schema that a request names for its keys or values, and applies it.

use super::input::{stored_bytes, too_large, Encoders};
use super::Failure;
use crate::query::Query;
use balsa_common::limits::REQUEST_BYTES_MAX;
use balsa_registry::schema_of_subject;
use balsa_schema::{Format, Interrupt, Schema};
use balsa_server::service::{PlainRecord, Service};
use std::sync::Arc;

#[derive(Clone)]
pub(super) struct Encoder {
    pub subject: String,
    id: u32,
    schema: Arc<Schema>,
    /// If the request names one.
    version: Option<u32>,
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
        Ok(Some(Encoder { subject, id, schema, version, message }))
    }

    /// The parameters besides the subject, which a retry must repeat.
    pub fn parameters(&self) -> String {
        let version = self.version.map(|version| version.to_string()).unwrap_or_default();
        format!("{version} {}", self.message.as_deref().unwrap_or_default())
    }

    /// The error continues "the key" or "the value".
    fn encode(&self, json: &[u8], interrupt: &Interrupt) -> Result<Vec<u8>, String> {
        let json = std::str::from_utf8(json).map_err(|_| "is not UTF-8")?.trim_start_matches('\u{feff}');
        let encoded = self.schema.encode_until(self.id, json, self.message.as_deref(), interrupt);
        encoded.map_err(|violation| format!("does not fit {}: {violation}", self.subject))
    }
}

/// Applies the schemas, one record in each step. With `is_numbered`, an error names its record.
pub(super) async fn encode_all(
    service: &Service,
    mut records: Vec<PlainRecord>,
    encoders: Encoders,
    is_numbered: bool,
) -> Result<Vec<PlainRecord>, Failure> {
    let (mut done, mut bytes) = (0, 0);
    let encoding = service.compute_in_steps(records.iter().map(stored_bytes).sum(), move |interrupt| {
        let Some(record) = records.get_mut(done) else { return Some(Ok(std::mem::take(&mut records))) };
        *record = match encode_record(record.clone(), &encoders, interrupt) {
            Ok(encoded) => encoded,
            Err(why) if is_numbered => return Some(Err(Failure::invalid(format!("record {}: {why}", done + 1)))),
            Err(why) => return Some(Err(Failure::invalid(why))),
        };
        // A schema's defaults can make records much larger than the body.
        (done, bytes) = (done + 1, bytes + stored_bytes(record));
        (is_numbered && bytes > REQUEST_BYTES_MAX).then(|| Err(too_large()))
    });
    encoding.await?
}

fn encode_record(mut record: PlainRecord, encoders: &Encoders, interrupt: &Interrupt) -> Result<PlainRecord, String> {
    for ((name, part), encoder) in [("key", &mut record.key), ("value", &mut record.value)].into_iter().zip(encoders) {
        if let (Some(json), Some(encoder)) = (part, encoder) {
            *json = encoder.encode(json, interrupt).map_err(|why| format!("the {name} {why}"))?.into();
        }
    }
    // A union may take an interrupted branch for one that does not fit.
    interrupt.check().map_err(|violation| violation.to_string())?;
    Ok(record)
}
