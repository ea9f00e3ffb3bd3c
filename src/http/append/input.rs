//! Turns the body of a request into records.

use super::encode::Encoder;
use super::headers::{self, Headers};
use super::Failure;
use crate::query::Query;
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::http::StatusCode;
use balsa_client::json_record::{bytes_of, Encoding, JsonHeader};
use balsa_common::ids::TimestampMs;
use balsa_common::limits::{HTTP_RECORDS_MAX, REQUEST_BYTES_MAX};
use balsa_server::service::PlainRecord;
use bytes::Bytes;
use serde::de::IgnoredAny;
use serde::Deserialize;
use serde_json::value::RawValue;

const JSON_LINES: [&str; 5] = [
    "application/x-ndjson",
    "application/ndjson",
    "application/jsonl",
    "application/jsonlines",
    "application/x-jsonlines",
];

/// The numbers are part of stored fingerprints.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Format {
    /// The body is one value, byte for byte.
    Value,
    /// Each JSON text is a value.
    Lines,
    /// Each JSON text is an [`Envelope`].
    Records,
}

pub(super) struct Input {
    format: Format,
    /// For records without one.
    key: Option<Bytes>,
    /// For every record.
    headers: Headers,
    /// With a schema, an envelope's null value is encoded instead of being a tombstone.
    encodes_null: bool,
}

/// A record as `GET` returns it, except that its key and value may be any JSON.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Envelope<'a> {
    #[serde(borrow)]
    key: Option<&'a RawValue>,
    /// Required even if null: a value that was forgotten would delete its key.
    value: &'a RawValue,
    encoding: Option<Encoding>,
    #[serde(default)]
    headers: Vec<JsonHeader<'a>>,
    create_time: Option<u64>,
    #[serde(rename = "topic")]
    _topic: Option<IgnoredAny>,
    #[serde(rename = "partition")]
    _partition: Option<IgnoredAny>,
    #[serde(rename = "offset")]
    _offset: Option<IgnoredAny>,
    #[serde(rename = "timestamp")]
    _timestamp: Option<IgnoredAny>,
    #[serde(rename = "decoded_key")]
    _decoded_key: Option<IgnoredAny>,
    #[serde(rename = "decoded_value")]
    _decoded_value: Option<IgnoredAny>,
}

/// For keys and for values.
pub(super) type Encoders = [Option<Encoder>; 2];

impl Input {
    pub fn of(query: &mut Query, head: &Parts) -> Result<Input, Failure> {
        let kind = head.headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok()?.split(';').next());
        let format = match query.text("format").as_deref() {
            None if kind.is_some_and(|kind| JSON_LINES.contains(&&*kind.trim().to_lowercase())) => Format::Lines,
            None | Some("value") => Format::Value,
            Some("lines") => Format::Lines,
            Some("records") => Format::Records,
            Some(_) => return Err(Failure::invalid("format must be value, lines or records")),
        };
        let headers = headers::kept(&query.text("headers").unwrap_or_default(), &head.headers)?;
        let encodes_null = query.flag("encode_null")?.unwrap_or(false);
        Ok(Input { format, key: query.bytes("key").map(Bytes::from), headers, encodes_null })
    }

    /// What decides how the body is read.
    pub fn format(&self) -> [u8; 2] {
        [self.format as u8, self.encodes_null.into()]
    }

    pub fn has_lines(&self) -> bool {
        self.format != Format::Value
    }

    /// The records before their schemas are applied.
    pub fn records(&self, body: &[u8], encoders: &Encoders) -> Result<Vec<PlainRecord>, Failure> {
        let records = match self.format {
            _ if body.is_empty() => Vec::new(),
            Format::Value => vec![self.record(body, encoders).map_err(Failure::invalid)?],
            Format::Lines | Format::Records => self.split(body, encoders)?,
        };
        (!records.is_empty()).then_some(records).ok_or_else(|| Failure::invalid("the body has no record"))
    }

    /// Splits at the ends of JSON texts and not of lines, because `curl -d @FILE` removes line breaks.
    fn split(&self, body: &[u8], encoders: &Encoders) -> Result<Vec<PlainRecord>, Failure> {
        let text = std::str::from_utf8(body).ok().filter(|text| !text.contains('\0'));
        let text = text.ok_or_else(|| Failure::invalid("JSON lines must be in UTF-8"))?.trim_start_matches('\u{feff}');
        let (mut records, mut bytes, mut previous) = (Vec::new(), 0, None);
        for json in serde_json::Deserializer::from_str(text).into_iter::<&RawValue>() {
            let json =
                json.map_err(|error| Failure::invalid(format!("record {} is not JSON: {error}", records.len() + 1)))?;
            if previous.replace(json.get()).is_some_and(|previous| are_words_of_one_line(text, previous, json.get())) {
                let why = format!(
                    "record {} shares its line with other text; each line must be one JSON text",
                    records.len()
                );
                return Err(Failure::invalid(why));
            }
            let record = self.record(json.get().as_bytes(), encoders);
            let record = record.map_err(|why| Failure::invalid(format!("record {}: {why}", records.len() + 1)))?;
            // The shared key can make records much larger than the body. With a schema, the encoded size counts.
            bytes += if encoders.iter().all(Option::is_none) { stored_bytes(&record) } else { header_bytes(&record) };
            if records.len() == HTTP_RECORDS_MAX || bytes > REQUEST_BYTES_MAX {
                return Err(too_large());
            }
            records.push(record);
        }
        Ok(records)
    }

    fn record(&self, bytes: &[u8], encoders: &Encoders) -> Result<PlainRecord, String> {
        let mut record = match self.format {
            Format::Records if !bytes.starts_with(b"{") => return Err("expected an object with a value".into()),
            Format::Records => {
                serde_json::from_slice::<Envelope<'_>>(bytes).map_err(|it| it.to_string())?.open(encoders)?
            }
            _ => PlainRecord {
                key: None,
                value: Some(Bytes::copy_from_slice(bytes)),
                headers: Vec::new(),
                timestamp: None,
            },
        };
        record.key = record.key.or_else(|| self.key.clone());
        record.headers.extend_from_slice(&self.headers);
        if self.encodes_null && encoders[1].is_some() {
            record.value.get_or_insert(Bytes::from_static(b"null"));
        }
        Ok(record)
    }
}

impl Envelope<'_> {
    fn open(self, [of_key, of_value]: &Encoders) -> Result<PlainRecord, String> {
        let decoded = |text, encoding| {
            bytes_of(text, encoding).map(Bytes::from).map_err(|error| format!("invalid base64: {error}"))
        };
        let part = |json: Option<&RawValue>, encoder: &Option<Encoder>| match json.map(RawValue::get) {
            None | Some("null") => Ok(None),
            Some(json) if encoder.is_some() || !json.starts_with('"') => Ok(Some(json.to_owned().into())),
            Some(json) => {
                decoded(serde_json::from_str(json).map_err(|error| error.to_string())?, self.encoding).map(Some)
            }
        };
        let (key, value, mut headers) = (part(self.key, of_key)?, part(Some(self.value), of_value)?, Vec::new());
        for JsonHeader { key, value, encoding } in self.headers {
            headers.push((key.into_owned(), value.map(|value| decoded(value, encoding)).transpose()?));
        }
        Ok(PlainRecord { key, value, headers, timestamp: self.create_time.map(TimestampMs) })
    }
}

/// Whether two consecutive texts of `body` look like columns or words, and not like lines that have lost their break.
fn are_words_of_one_line(body: &str, first: &str, second: &str) -> bool {
    let offset = |part: &str| part.as_ptr().addr() - body.as_ptr().addr();
    let gap = &body[offset(first) + first.len()..offset(second)];
    let delimiters: &[char] = if gap.is_empty() { &['{', '[', '"'] } else { &['{', '['] };
    !(gap.contains(['\n', '\r']) || first.starts_with(delimiters) && second.starts_with(delimiters))
}

pub(super) fn too_large() -> Failure {
    let why = format!("a request may have at most {HTTP_RECORDS_MAX} records, of {REQUEST_BYTES_MAX} bytes in all");
    Failure::new(StatusCode::PAYLOAD_TOO_LARGE, why)
}

/// About what a record takes in a batch.
pub(super) fn stored_bytes(record: &PlainRecord) -> usize {
    part_bytes(&record.key) + part_bytes(&record.value) + header_bytes(record)
}

fn header_bytes(record: &PlainRecord) -> usize {
    record.headers.iter().map(|(name, value)| name.len() + part_bytes(value)).sum()
}

fn part_bytes(part: &Option<Bytes>) -> usize {
    4 + part.as_ref().map_or(0, Bytes::len)
}
