//! Turns keys and values that name a schema into JSON, for `--decode`.
//!
//! A bad record is reported and printed unchanged, so that it cannot block a consumer group. An unavailable registry or
//! a missing permission ends the command instead, before the record is printed.

use super::registry::RegistryClient;
use balsa_client::json_record::{texts, Encoding, JsonHeader, JsonRecord};
use balsa_client::Client;
use balsa_schema::{find_schema, Declared, Schema, SchemaName};
use balsa_terminal::exit::Failure;
use balsa_terminal::output::counted;
use bytes::Bytes;
use serde::Serialize;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// Binary data can resemble any number of ids. A full cache is emptied.
const CACHED_IDS_MAX: usize = 4_096;
/// An unknown id may be imported while the command follows a topic.
const UNKNOWN_ID_EXPIRY: Duration = Duration::from_secs(5);
const WARNINGS_MAX: u64 = 10;

pub struct Decoder {
    registry: RegistryClient,
    /// With their ids.
    schemas: BTreeMap<SchemaName, (u32, Schema)>,
    /// Ids without a usable schema, with the reason.
    unknown: BTreeMap<SchemaName, (Instant, String)>,
    failed_values: u64,
    /// The messages that a warning has called doubtful.
    doubted: BTreeSet<String>,
}

/// The headers that name the schemas of a record's key and value, from [`balsa_schema::schema_headers`].
pub type SchemaHeaders = [Option<Bytes>; 2];

/// A key or a value.
pub struct Part<'a> {
    stored: Option<&'a [u8]>,
    schema: Option<SchemaName>,
    /// With the schema id.
    json: Option<(u32, Box<RawValue>)>,
    /// The Protobuf message that the JSON stands for.
    message: Option<String>,
    /// The one that it may stand for instead.
    other_message: Option<String>,
    error: Option<String>,
}

pub struct Decoded<'a> {
    pub key: Part<'a>,
    pub value: Part<'a>,
}

impl Decoder {
    pub fn new(client: &Client) -> Decoder {
        let registry = RegistryClient(client.clone());
        Decoder {
            registry,
            schemas: BTreeMap::new(),
            unknown: BTreeMap::new(),
            failed_values: 0,
            doubted: BTreeSet::new(),
        }
    }

    /// `place` names the record in a warning. A key causes none, because big-endian numbers resemble schema ids.
    pub async fn decode<'a>(
        &mut self,
        key: Option<&'a [u8]>,
        value: Option<&'a [u8]>,
        headers: SchemaHeaders,
        place: impl FnOnce() -> String,
    ) -> Result<Decoded<'a>, Failure> {
        let decoded = self.decode_quietly(key, value, headers).await?;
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
        headers: SchemaHeaders,
    ) -> Result<Decoded<'a>, Failure> {
        if self.schemas.len() + self.unknown.len() >= CACHED_IDS_MAX {
            self.schemas.clear();
            self.unknown.clear();
        }
        let [of_key, of_value] = headers;
        Ok(Decoded { key: self.part(of_key, key).await?, value: self.part(of_value, value).await? })
    }

    /// The type of a part that was just decoded.
    pub fn declared(&self, part: &Part<'_>) -> Declared<'_> {
        let schema = part.schema.and_then(|name| self.schemas.get(&name));
        schema.map(|(_, schema)| schema.declared(part.message.as_deref())).unwrap_or_default()
    }

    /// Fails if a value could not be decoded.
    pub fn finish(self) -> Result<(), Failure> {
        match self.failed_values {
            0 => Ok(()),
            count => Err(Failure::failed(format!("printed {} unchanged", counted(count, "undecodable value")))),
        }
    }

    async fn part<'a>(&mut self, header: Option<Bytes>, stored: Option<&'a [u8]>) -> Result<Part<'a>, Failure> {
        let mut part = Part { stored, schema: None, json: None, message: None, other_message: None, error: None };
        let Some((name, payload)) = stored.and_then(|bytes| find_schema(header.as_deref(), bytes)) else {
            return Ok(part);
        };
        if matches!(name, SchemaName::Id(0 | 0x8000_0000..)) {
            return Ok(part);
        }
        self.load(name).await.map_err(|failure| failure.about(&format!("schema {name}")))?;
        let Some((id, schema)) = self.schemas.get(&name) else {
            return Ok(Part { error: Some(self.unknown[&name].1.clone()), ..part });
        };
        let decoded = schema.decode(&payload).map_err(|violation| format!("does not fit schema {id}: {violation}"));
        let json = decoded.and_then(|decoded| {
            (part.message, part.other_message) = (decoded.message, decoded.other_message);
            RawValue::from_string(decoded.json).map_err(|error| error.to_string())
        });
        match json {
            Ok(json) => (part.schema, part.json) = (Some(name), Some((*id, json))),
            Err(error) => part.error = Some(error),
        }
        if let (Some(message), Some(other)) = (&part.message, &part.other_message) {
            if self.doubted.len() < WARNINGS_MAX as usize && self.doubted.insert(message.clone()) {
                eprintln!(
                    "balsa: warning: records of schema {id} are shown as {message}, but may be {other}: clients count nested \
                     messages after a map field differently (`balsa manual schema-formats/message-indexes`)"
                );
            }
        }
        Ok(part)
    }

    async fn load(&mut self, id: SchemaName) -> Result<(), Failure> {
        if self.schemas.contains_key(&id)
            || self.unknown.get(&id).is_some_and(|(at, _)| at.elapsed() < UNKNOWN_ID_EXPIRY)
        {
            return Ok(());
        }
        // Boxed, so that the future of each record stays small.
        let fetched = Box::pin(self.registry.find(id)).await;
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

    /// Why it is unchanged although it names a schema.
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
            key_other_message: self.key.other_message.as_deref(),
            value_other_message: self.value.other_message.as_deref(),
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
    key_other_message: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_other_message: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_error: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_error: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    encoding: Option<Encoding>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    headers: Vec<JsonHeader<'a>>,
}
