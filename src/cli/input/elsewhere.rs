//! Parses JSON records written by hand or by other programs, such as `kcat -J`.
//!
//! Field names vary, and headers may be an object or a flat list. A key or value that is not a string is stored as its
//! JSON text.

use crate::cli::json_record::{Encoding, JsonHeader, JsonRecord};
use serde::de::IgnoredAny;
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

/// The record that a text is; `None` if it is none.
pub(super) fn record(text: &[u8]) -> Option<JsonRecord<'static>> {
    let record: Elsewhere<'_> = serde_json::from_slice(text).ok()?;
    Some(JsonRecord {
        topic: None,
        partition: record.partition,
        offset: None,
        timestamp: record.timestamp,
        create_time: record.create_time,
        key: record.key.map_or(Some(None), part)?,
        value: part(record.value)?,
        encoding: record.encoding,
        headers: record.headers.map_or(Some(Vec::new()), headers)?,
    })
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
