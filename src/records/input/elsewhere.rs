//! Parses JSON records written by hand or by other programs, such as `kcat -J`.
//!
//! Field names vary, and headers may be an object or a flat list. A key or value that is not a string is stored as its
//! JSON text.

use super::block::Messages;
use balsa_client::json_record::{Encoding, JsonHeader, JsonRecord};
use balsa_schema::SCHEMA_HEADERS;
use serde::de::{Error, IgnoredAny};
use serde::Deserialize;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::BTreeMap;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Elsewhere<'a> {
    partition: Option<u32>,
    #[serde(alias = "ts")]
    timestamp: Option<u64>,
    create_time: Option<u64>,
    #[serde(borrow, default)]
    key: Option<&'a RawValue>,
    #[serde(borrow, alias = "payload")]
    value: &'a RawValue,
    encoding: Option<Encoding>,
    #[serde(borrow, default)]
    headers: Option<&'a RawValue>,
    // From `read --decode`.
    key_schema_id: Option<u32>,
    value_schema_id: Option<u32>,
    key_message: Option<Box<str>>,
    value_message: Option<Box<str>>,
    key_other_message: Option<IgnoredAny>,
    value_other_message: Option<IgnoredAny>,
    key_error: Option<IgnoredAny>,
    value_error: Option<IgnoredAny>,
    // Where it lay and how it was dated means nothing here.
    #[serde(rename = "topic", default)]
    _topic: IgnoredAny,
    #[serde(rename = "offset", default)]
    _offset: IgnoredAny,
    #[serde(rename = "tstype", default)]
    _timestamp_type: IgnoredAny,
    #[serde(rename = "broker", default)]
    _broker: IgnoredAny,
}

/// Which parts will be encoded with a schema. They keep their JSON text, so that the string "1" differs from the number.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Schemas {
    pub key: bool,
    pub value: bool,
}

pub(super) enum Rejection {
    Invalid(serde_json::Error),
    Unfit { part: &'static str, problem: &'static str },
}

pub(super) fn record(text: &[u8], schemas: Schemas) -> Result<(JsonRecord<'static>, Messages), Rejection> {
    let record: Elsewhere<'_> = serde_json::from_slice(text).map_err(Rejection::Invalid)?;
    let invalid = |name: &str| Rejection::Invalid(Error::custom(format!("invalid {name}")));
    let take = |name: &'static str, json: &RawValue, has_schema: bool, id: Option<u32>, has_error: bool| {
        let unfit = |problem| Err(Rejection::Unfit { part: name, problem });
        match (has_schema, id) {
            (false, None) => part(json).ok_or_else(|| invalid(name)),
            (false, Some(_)) => unfit("was decoded: encode values with --schema and keys with --key-schema"),
            // With a schema id, null is a decoded value and not a tombstone.
            (true, None) if json.get() == "null" => Ok(None),
            (true, None) if has_error || (record.encoding.is_some() && json.get().starts_with('"')) => {
                unfit("is undecoded bytes, but a schema takes JSON")
            }
            (true, _) => Ok(Some(Cow::Owned(json.get().to_owned()))),
        }
    };
    // A copy would state a guess as a fact.
    for (part, doubt) in [("key", record.key_other_message), ("value", record.value_other_message)] {
        if doubt.is_some() {
            let problem =
                "may be another message: put the right one in its `_message` field, and remove `_other_message`";
            return Err(Rejection::Unfit { part, problem });
        }
    }
    let key = record.key.unwrap_or(RawValue::NULL);
    let mut parsed = JsonRecord {
        topic: None,
        partition: record.partition,
        offset: None,
        timestamp: record.timestamp,
        create_time: record.create_time,
        key: take("key", key, schemas.key, record.key_schema_id, record.key_error.is_some())?,
        value: take("value", record.value, schemas.value, record.value_schema_id, record.value_error.is_some())?,
        encoding: record.encoding,
        headers: record.headers.map_or(Some(Vec::new()), headers).ok_or_else(|| invalid("headers"))?,
    };
    // The encoded part begins with its schema's id. Consumers would believe the header instead.
    let outdated = SCHEMA_HEADERS.into_iter().zip([schemas.key, schemas.value]).filter(|(_, is_encoded)| *is_encoded);
    outdated.for_each(|(name, _)| parsed.headers.retain(|header| header.key != name));
    Ok((parsed, Messages { key: record.key_message, value: record.value_message }))
}

/// A key or value; the inner `None` is null.
fn part(json: &RawValue) -> Option<Option<Cow<'static, str>>> {
    match json.get() {
        "null" => Some(None),
        text if text.starts_with('"') => serde_json::from_str::<String>(text).ok().map(|text| Some(text.into())),
        other => Some(Some(other.to_owned().into())),
    }
}

/// Headers as `balsa read -o json` prints them, as names and values in turn, or as an object.
fn headers(json: &RawValue) -> Option<Vec<JsonHeader<'static>>> {
    let header =
        |key: Cow<'static, str>, value: &RawValue| Some(JsonHeader { key, value: part(value)?, encoding: None });
    if let Ok(headers) = serde_json::from_str(json.get()) {
        return Some(headers);
    }
    if let Ok(named) = serde_json::from_str::<BTreeMap<String, &RawValue>>(json.get()) {
        return named.into_iter().map(|(name, value)| header(name.into(), value)).collect();
    }
    let in_turn: Vec<&RawValue> = serde_json::from_str(json.get()).ok()?;
    let pairs = in_turn.chunks(2).map(|pair| match pair {
        [name, value] => header(part(name)??, value),
        _ => None,
    });
    pairs.collect()
}
