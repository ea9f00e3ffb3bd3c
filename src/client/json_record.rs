//! The JSON form of a record. `read -o json` and HTTP streams write it, and `append --json` reads it.
//!
//! Null and empty are distinct, as they are in the log. Binary data is encoded as base64, which the field `encoding`
//! indicates.

use crate::views::Entry;
use balsa_batch::Record;
use balsa_common::ids::TimestampMs;
use base64::prelude::{Engine, BASE64_STANDARD};
use serde::{Deserialize, Deserializer, Serialize};
use std::borrow::Cow;

/// One record. Its place in a log is there when it is read, and may be left out when it is appended.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct JsonRecord<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partition: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub offset: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timestamp: Option<u64>,
    /// The time that its producer gave it; `timestamp` is the log's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub create_time: Option<u64>,
    pub key: Option<Cow<'a, str>>,
    /// Must be there, even as null: a value that was forgotten would delete its key.
    #[serde(deserialize_with = "given")]
    pub value: Option<Cow<'a, str>>,
    /// Of key and value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encoding: Option<Encoding>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<JsonHeader<'a>>,
}

/// One header; its name is text in any case.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct JsonHeader<'a> {
    pub key: Cow<'a, str>,
    #[serde(deserialize_with = "given")]
    pub value: Option<Cow<'a, str>>,
    /// Of the value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encoding: Option<Encoding>,
}

/// How bytes that are no text are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Encoding {
    #[serde(rename = "base64")]
    Base64,
}

/// A field that may be null and must not be missing. By default serde takes a missing one for null.
fn given<'de, D: Deserializer<'de>, T: Deserialize<'de>>(from: D) -> Result<Option<T>, D::Error> {
    Option::deserialize(from)
}

impl<'a> JsonRecord<'a> {
    pub fn of(topic: &'a str, partition: u32, timestamp: TimestampMs, record: &'a Record) -> JsonRecord<'a> {
        let ([key, value], encoding) = texts([record.key.as_deref(), record.value.as_deref()]);
        let headers = record.headers.clone().map(|header| {
            let ([value], encoding) = texts([header.value.as_deref()]);
            let value = value.map(|value| Cow::Owned(value.into_owned()));
            JsonHeader { key: header.key_escaped().into_owned().into(), value, encoding }
        });
        JsonRecord {
            topic: Some(topic.into()),
            partition: Some(partition),
            offset: Some(record.offset.0),
            timestamp: Some(timestamp.0),
            create_time: Some(record.timestamp.0),
            key,
            value,
            encoding,
            headers: headers.collect(),
        }
    }
}

impl<'a> JsonRecord<'a> {
    /// An entry of a view, with the record that last changed it; one that was deleted has no value.
    pub fn of_entry(topic: &'a str, key: &'a [u8], entry: Option<&'a Entry>) -> JsonRecord<'a> {
        let ([key, value], encoding) = texts([Some(key), entry.map(|entry| &*entry.value)]);
        JsonRecord {
            topic: Some(topic.into()),
            partition: entry.map(|entry| entry.partition),
            offset: entry.map(|entry| entry.offset.0),
            timestamp: entry.map(|entry| entry.timestamp.0),
            create_time: None,
            key,
            value,
            encoding,
            headers: Vec::new(),
        }
    }
}

/// All parts as text; all as base64 if one of them is not UTF-8.
pub fn texts<const N: usize>(parts: [Option<&[u8]>; N]) -> ([Option<Cow<'_, str>>; N], Option<Encoding>) {
    let text = |part: Option<&[u8]>| part.is_none_or(|bytes| std::str::from_utf8(bytes).is_ok());
    if parts.iter().all(|part| text(*part)) {
        return (parts.map(|part| part.map(String::from_utf8_lossy)), None);
    }
    (parts.map(|part| part.map(|bytes| BASE64_STANDARD.encode(bytes).into())), Some(Encoding::Base64))
}

/// The bytes that a text stands for.
///
/// # Errors
/// If it should be base64 and is not.
pub fn bytes_of(text: Cow<'_, str>, encoding: Option<Encoding>) -> Result<Vec<u8>, base64::DecodeError> {
    match encoding {
        Some(Encoding::Base64) => BASE64_STANDARD.decode(text.as_bytes()),
        None => Ok(text.into_owned().into_bytes()),
    }
}

/// An id or a token: a number if a double represents it exactly, and otherwise a decimal string (RFC 7493, 2.2).
#[must_use]
pub fn exact_id(id: impl Into<i128>) -> serde_json::Value {
    let id: i128 = id.into();
    match id.unsigned_abs() < 1 << f64::MANTISSA_DIGITS {
        true => serde_json::Value::from(id as i64),
        false => serde_json::Value::from(id.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_that_a_double_may_round_is_a_string() {
        assert_eq!(exact_id((1_u64 << 53) - 1), 9_007_199_254_740_991_u64);
        assert_eq!(exact_id(1_u64 << 53), "9007199254740992");
        assert_eq!(exact_id(-7_i64), -7);
        assert_eq!(exact_id(i64::MIN), "-9223372036854775808");
    }

    #[test]
    fn all_parts_become_base64_if_one_is_no_text() {
        let [key, text, binary] = [&b"k"[..], b"v", b"\xff"].map(Some);
        let (parts, encoding) = texts([key, None, text]);
        assert_eq!(parts, [Some(Cow::from("k")), None, Some(Cow::from("v"))]);
        assert!(encoding.is_none());
        let (parts, encoding) = texts([key, None, binary]);
        assert_eq!(parts, [Some(Cow::from("aw==")), None, Some(Cow::from("/w=="))]);
        assert!(matches!(encoding, Some(Encoding::Base64)));
    }
}
