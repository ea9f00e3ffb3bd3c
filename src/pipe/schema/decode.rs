//! Turns keys and values that begin with a schema id into JSON, for `--decode`.
//!
//! A bad record is reported and printed unchanged, so that it cannot block a consumer group. An unavailable registry or
//! a missing permission ends the command instead, before the record is printed.

use super::registry::RegistryClient;
use crate::exit::Failure;
use crate::json_record::{texts, Encoding, JsonHeader, JsonRecord};
use crate::output::counted;
use balsa_client::Client;
use balsa_schema::{split_record, Schema};
use serde::Serialize;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Binary data can resemble any number of ids. A full cache is emptied.
const CACHED_IDS_MAX: usize = 4_096;
/// An unknown id may be imported while the command follows a topic.
const UNKNOWN_ID_EXPIRY: Duration = Duration::from_secs(5);
const WARNINGS_MAX: u64 = 10;

pub struct Decoder {
    registry: RegistryClient,
    schemas: BTreeMap<u32, Schema>,
    /// Ids without a usable schema, with the reason.
    unknown: BTreeMap<u32, (Instant, String)>,
    failed_values: u64,
}

/// A key or a value.
pub struct Part<'a> {
    stored: Option<&'a [u8]>,
    /// With the schema id.
    json: Option<(u32, Box<RawValue>)>,
    /// The Protobuf message that the JSON stands for.
    message: Option<String>,
    error: Option<String>,
}

pub struct Decoded<'a> {
    pub key: Part<'a>,
    pub value: Part<'a>,
}

impl Decoder {
    pub fn new(client: &Client) -> Decoder {
        let registry = RegistryClient(client.clone());
        Decoder { registry, schemas: BTreeMap::new(), unknown: BTreeMap::new(), failed_values: 0 }
    }

    /// `place` names the record in a warning. A key causes none, because big-endian numbers resemble schema ids.
    pub async fn decode<'a>(
        &mut self,
        key: Option<&'a [u8]>,
        value: Option<&'a [u8]>,
        place: impl FnOnce() -> String,
    ) -> Result<Decoded<'a>, Failure> {
        let decoded = self.decode_quietly(key, value).await?;
        if let Some(error) = &decoded.value.error {
            self.failed_values += 1;
            if self.failed_values <= WARNINGS_MAX {
                let more = if self.failed_values == WARNINGS_MAX { "; further failures are only counted" } else { "" };
                eprintln!("balsa: cannot decode {}: {error}{more}", place());
            }
        }
        Ok(decoded)
    }

    /// The same for a caller that handles [`Part::error`] itself.
    pub async fn decode_quietly<'a>(
        &mut self,
        key: Option<&'a [u8]>,
        value: Option<&'a [u8]>,
    ) -> Result<Decoded<'a>, Failure> {
        Ok(Decoded { key: self.part(key).await?, value: self.part(value).await? })
    }

    /// Fails if a value could not be decoded.
    pub fn finish(self) -> Result<(), Failure> {
        match self.failed_values {
            0 => Ok(()),
            count => Err(Failure::failed(format!("printed {} unchanged", counted(count, "undecodable value")))),
        }
    }

    async fn part<'a>(&mut self, stored: Option<&'a [u8]>) -> Result<Part<'a>, Failure> {
        let mut part = Part { stored, json: None, message: None, error: None };
        let framed = stored.and_then(split_record).filter(|(id, _)| (1..=i32::MAX as u32).contains(id));
        let Some((id, payload)) = framed else { return Ok(part) };
        self.load(id).await.map_err(|failure| failure.about(&format!("schema {id}")))?;
        let json = match self.schemas.get(&id) {
            Some(schema) => {
                schema.decode(payload).map_err(|violation| format!("does not fit schema {id}: {violation}"))
            }
            None => Err(self.unknown[&id].1.clone()),
        };
        match json.and_then(|json| RawValue::from_string(json).map_err(|error| error.to_string())) {
            Ok(json) => (part.json, part.message) = (Some((id, json)), self.schemas[&id].message_of(payload)),
            Err(error) => part.error = Some(error),
        }
        Ok(part)
    }

    async fn load(&mut self, id: u32) -> Result<(), Failure> {
        if self.schemas.contains_key(&id)
            || self.unknown.get(&id).is_some_and(|(at, _)| at.elapsed() < UNKNOWN_ID_EXPIRY)
        {
            return Ok(());
        }
        if self.schemas.len() + self.unknown.len() >= CACHED_IDS_MAX {
            self.schemas.clear();
            self.unknown.clear();
        }
        // Boxed, so that the future of each record stays small.
        let fetched = Box::pin(self.registry.parse(id)).await;
        match fetched {
            Ok(schema) => {
                self.schemas.insert(id, schema);
            }
            Err(failure) if failure.is_not_found() => {
                self.unknown.insert(id, (Instant::now(), format!("schema {id} is not in the registry")));
            }
            Err(failure) if failure.is_precondition() => {
                self.unknown.insert(id, (Instant::now(), format!("schema {id}: {}", failure.message())));
            }
            Err(failure) => return Err(failure),
        }
        Ok(())
    }
}

impl Part<'_> {
    /// The JSON if it was decoded, or else the stored bytes.
    pub fn bytes(&self) -> Option<&[u8]> {
        self.json.as_ref().map(|(_, json)| json.get().as_bytes()).or(self.stored)
    }

    /// Why it is unchanged although it begins with a schema id.
    pub fn error(&self) -> Option<&str> {
        self.error.as_deref()
    }

    fn undecoded(&self) -> Option<&[u8]> {
        self.stored.filter(|_| self.json.is_none())
    }

    fn field<'b>(&'b self, text: Option<Cow<'b, str>>) -> Field<'b> {
        self.json.as_ref().map_or(Field::Text(text), |(_, json)| Field::Json(json))
    }
}

impl Decoded<'_> {
    /// `record` with this key and value.
    pub fn to_json<'b>(&'b self, record: JsonRecord<'b>) -> DecodedRecord<'b> {
        let JsonRecord { topic, partition, offset, timestamp, create_time, headers, .. } = record;
        let ([key, value], encoding) = texts([self.key.undecoded(), self.value.undecoded()]);
        DecodedRecord {
            topic,
            partition,
            offset,
            timestamp,
            create_time,
            key: self.key.field(key),
            value: self.value.field(value),
            key_schema_id: self.key.json.as_ref().map(|(id, _)| *id),
            value_schema_id: self.value.json.as_ref().map(|(id, _)| *id),
            key_message: self.key.message.as_deref(),
            value_message: self.value.message.as_deref(),
            key_error: self.key.error.as_deref(),
            value_error: self.value.error.as_deref(),
            encoding,
            headers,
        }
    }
}

#[derive(Serialize)]
#[serde(untagged)]
enum Field<'a> {
    Json(&'a RawValue),
    Text(Option<Cow<'a, str>>),
}

/// A [`JsonRecord`] whose key and value can be any JSON. `encoding` applies only to those without a schema id.
#[derive(Serialize)]
pub struct DecodedRecord<'a> {
    topic: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    partition: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    offset: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    timestamp: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    create_time: Option<u64>,
    key: Field<'a>,
    value: Field<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_schema_id: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_schema_id: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_message: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_message: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_error: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_error: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    encoding: Option<Encoding>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    headers: Vec<JsonHeader<'a>>,
}
