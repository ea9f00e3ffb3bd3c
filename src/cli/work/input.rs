//! What a command gets of its record: standard input and environment variables.
//!
//! A variable cannot contain NUL, and Linux refuses to start a program with one above 128 KiB. No record may fail for that, so a
//! binary key is encoded, and a part that is too large is named in `BALSA_OMITTED`. `--json` has no such limits.

use super::WorkArgs;
use balsa_client::json_record::{texts, JsonHeader, JsonRecord};
use balsa_client::Job;
use balsa_common::backoff::Backoff;
use balsa_records::schema::{Decoded, Decoder};
use balsa_terminal::exit::Failure;
use base64::prelude::{Engine, BASE64_STANDARD};
use bytes::Bytes;
use serde::Serialize;
use tokio::sync::Mutex;

/// Two of these leave half of the smallest limit on all variables and arguments, which is 128 KiB.
const VARIABLE_BYTES_MAX: usize = 32 << 10;

/// Those without a value are removed, because the worker may have inherited them.
type Variables = Vec<(&'static str, Option<String>)>;

pub(super) struct Input {
    pub stdin: Bytes,
    pub variables: Variables,
}

/// The record of a job, apart from its lock.
pub(super) struct Record {
    partition: u32,
    offset: u64,
    create_time: u64,
    delivery: u32,
    key: Option<Bytes>,
    value: Option<Bytes>,
    headers: Vec<(String, Option<Bytes>)>,
}

pub(super) enum DecodeError {
    /// The value does not fit its schema, or there is no such schema.
    Value(String),
    /// The registry refuses to answer, so no record could be decoded.
    Registry(Failure),
}

impl Record {
    pub fn take_from(job: &mut Job) -> Record {
        Record {
            partition: job.partition,
            offset: job.offset.0,
            create_time: job.timestamp.0,
            delivery: job.delivery_count,
            key: job.key.take(),
            value: job.value.take(),
            headers: std::mem::take(&mut job.headers),
        }
    }

    /// Retries through an outage of the registry.
    pub async fn into_input(self, args: &WorkArgs, decoder: Option<&Mutex<Decoder>>) -> Result<Input, DecodeError> {
        let Some(decoder) = decoder else {
            let variables = self.variables(&args.topic, self.key.as_deref());
            let stdin = if args.json { line(&self.to_json(&args.topic)) } else { self.value.unwrap_or_default() };
            return Ok(Input { stdin, variables });
        };
        let decoded = self.decode(decoder).await.map_err(DecodeError::Registry)?;
        if let Some(error) = decoded.value.error() {
            return Err(DecodeError::Value(error.to_owned()));
        }
        let stdin = match args.json {
            true => line(&decoded.to_json(self.to_json(&args.topic))),
            false => Bytes::copy_from_slice(decoded.value.bytes().unwrap_or_default()),
        };
        Ok(Input { stdin, variables: self.variables(&args.topic, decoded.key.bytes()) })
    }

    async fn decode(&self, decoder: &Mutex<Decoder>) -> Result<Decoded<'_>, Failure> {
        let mut backoff = Backoff::REQUEST;
        loop {
            let headers = balsa_schema::schema_headers(self.headers.iter().map(|(name, value)| (name, value.clone())));
            let decoded =
                decoder.lock().await.decode_quietly(self.key.as_deref(), self.value.as_deref(), headers).await;
            match decoded {
                Err(failure) if failure.is_outage() => {
                    super::report(&format!("cannot decode a record; retrying: {}", failure.message()));
                }
                decoded => return decoded,
            }
            backoff.wait().await;
        }
    }

    fn json_headers(&self) -> Vec<JsonHeader<'_>> {
        let headers = self.headers.iter().map(|(key, value)| {
            let ([value], encoding) = texts([value.as_deref()]);
            JsonHeader { key: key.into(), value, encoding }
        });
        headers.collect()
    }

    fn to_json<'a>(&'a self, topic: &'a str) -> JsonRecord<'a> {
        let ([key, value], encoding) = texts([self.key.as_deref(), self.value.as_deref()]);
        JsonRecord {
            topic: Some(topic.into()),
            partition: Some(self.partition),
            offset: Some(self.offset),
            timestamp: None,
            create_time: Some(self.create_time),
            key,
            value,
            encoding,
            headers: self.json_headers(),
        }
    }

    fn variables(&self, topic: &str, key: Option<&[u8]>) -> Variables {
        let mut omitted = Vec::new();
        let mut if_fits = |part, value: String| {
            omitted.extend((value.len() > VARIABLE_BYTES_MAX).then_some(part));
            (value.len() <= VARIABLE_BYTES_MAX).then_some(value)
        };
        let (text_key, binary_key) = match key.map(|key| (key, std::str::from_utf8(key))) {
            Some((_, Ok(text))) if !text.contains('\0') => (if_fits("key", text.to_owned()), None),
            Some((bytes, _)) => (None, if_fits("key", BASE64_STANDARD.encode(bytes))),
            None => (None, None),
        };
        let headers = if_fits("headers", serde_json::to_string(&self.json_headers()).expect("headers are valid JSON"));
        vec![
            ("BALSA_TOPIC", Some(topic.to_owned())),
            ("BALSA_PARTITION", Some(self.partition.to_string())),
            ("BALSA_OFFSET", Some(self.offset.to_string())),
            ("BALSA_DELIVERY", Some(self.delivery.to_string())),
            ("BALSA_KEY", text_key),
            ("BALSA_KEY_BASE64", binary_key),
            ("BALSA_HEADERS", headers),
            ("BALSA_OMITTED", (!omitted.is_empty()).then(|| omitted.join(" "))),
        ]
    }
}

fn line(record: &impl Serialize) -> Bytes {
    (serde_json::to_string(record).expect("a record is valid JSON") + "\n").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Those after the record's position.
    fn variables(key: Option<&[u8]>, header: Option<&[u8]>) -> Vec<String> {
        let headers = Vec::from_iter(header.map(|value| ("h".to_owned(), Some(Bytes::copy_from_slice(value)))));
        let record = Record { partition: 0, offset: 0, create_time: 0, delivery: 1, key: None, value: None, headers };
        let variables = record.variables("t", key).into_iter().skip(4);
        variables.filter_map(|(name, value)| Some(format!("{name}={}", value?))).collect()
    }

    #[test]
    fn bytes_that_no_variable_can_contain_are_encoded_or_named_as_omitted() {
        assert_eq!(variables(None, None), ["BALSA_HEADERS=[]"]);
        assert_eq!(variables(Some(b""), None), ["BALSA_KEY=", "BALSA_HEADERS=[]"]);
        let with_nul = ["BALSA_KEY_BASE64=YQA=", r#"BALSA_HEADERS=[{"key":"h","value":"\u0000"}]"#];
        assert_eq!(variables(Some(b"a\0"), Some(b"\0")), with_nul);
        let binary = ["BALSA_KEY_BASE64=/w==", r#"BALSA_HEADERS=[{"key":"h","value":"/w==","encoding":"base64"}]"#];
        assert_eq!(variables(Some(b"\xff"), Some(b"\xff")), binary);
        let large = vec![b'x'; VARIABLE_BYTES_MAX + 1];
        assert_eq!(variables(Some(&large), Some(&large)), ["BALSA_OMITTED=key headers"]);
        assert_eq!(variables(Some(&large[1..]), Some(&large))[1], "BALSA_OMITTED=headers");
    }
}
