//! Converts between records and the proto3 JSON mapping.
//!
//! A payload starts with the path to its message in the file: a count and that many indexes, all zigzag varints. A count
//! of zero stands for the first message.

use std::io;

use prost::encoding::{decode_varint, encode_varint};
use prost::Message;
use prost_reflect::{DynamicMessage, FileDescriptor, Kind, MessageDescriptor};
use serde_path_to_error::{Deserializer, Path, Track};

use super::decoder::{self, Required};
use super::{check_limit, check_unique_keys, exact, join, Violation, DECODED_BYTES_MAX};

/// A payload's message type, and the bytes after its indexes.
pub(super) fn split<'a>(file: &FileDescriptor, payload: &'a [u8]) -> Option<(MessageDescriptor, &'a [u8])> {
    let mut body = payload;
    match read_indexes(file, &mut body) {
        Some(descriptor) => Some((descriptor, body)),
        // The KafkaJS client omits the indexes. Its payload starts with a field's tag, which is at least 8.
        None if matches!(payload, [8..=u8::MAX, ..]) => Some((file.messages().next()?, payload)),
        None => None,
    }
}

pub(super) fn decode(file: &FileDescriptor, payload: &[u8]) -> Result<String, Violation> {
    let (descriptor, body) = split(file, payload)
        .ok_or_else(|| Violation::new("", "the record's message indexes match no message in the schema"))?;
    let message = decoder::decode(&descriptor, body, Required::Ignore)?;
    let mut json = BoundedJson(Vec::new());
    serde_path_to_error::serialize(&message, &mut serde_json::Serializer::new(&mut json))
        .map_err(|error| violation(error.path(), error.inner()))?;
    Ok(String::from_utf8(json.0).expect("serde_json writes UTF-8"))
}

pub(super) fn encode(file: &FileDescriptor, json: &str, name: Option<&str>) -> Result<Vec<u8>, Violation> {
    check_limit("the size of the JSON in bytes", json.len(), DECODED_BYTES_MAX)?;
    let descriptor = find_message(file, name)?;
    let mut parser = serde_json::Deserializer::from_str(json);
    let mut track = Track::new();
    let body = DynamicMessage::deserialize(descriptor.clone(), Deserializer::new(&mut parser, &mut track))
        .and_then(|message| parser.end().map(|()| message.encode_to_vec()))
        .map_err(|error| violation(&track.path(), &error))?;
    decoder::decode(&descriptor, &body, Required::Enforce)?;
    check_unique_keys(json)?;
    exact::check(&Kind::Message(descriptor.clone()), json.trim())?;
    Ok([write_indexes(&descriptor), body].concat())
}

fn find_message(file: &FileDescriptor, name: Option<&str>) -> Result<MessageDescriptor, Violation> {
    let Some(name) = name else {
        return file.messages().next().ok_or_else(|| Violation::new("", "the schema declares no message"));
    };
    let find = |name: &str| file.parent_pool().get_message_by_name(name).filter(|found| found.parent_file() == *file);
    find(name)
        .or_else(|| find(&join(file.package_name(), name)))
        .ok_or_else(|| Violation::new("", format!("the schema declares no message {name}")))
}

fn read_indexes(file: &FileDescriptor, payload: &mut &[u8]) -> Option<MessageDescriptor> {
    let mut next = || usize::try_from(decode_varint(payload).ok().filter(|zigzag| zigzag & 1 == 0)? >> 1).ok();
    let count = next()?;
    let outermost = file.messages().nth(if count == 0 { 0 } else { next()? })?;
    (1..count).try_fold(outermost, |message, _| message.child_messages().nth(next()?))
}

fn write_indexes(message: &MessageDescriptor) -> Vec<u8> {
    // A descriptor's path alternates between a field number of descriptor.proto and an index.
    if let [_, 0] = message.path() {
        return vec![0];
    }
    let indexes = message.path().iter().skip(1).step_by(2);
    let mut bytes = Vec::new();
    encode_varint((indexes.len() as u64) << 1, &mut bytes);
    indexes.for_each(|index| encode_varint(u64::from(index.unsigned_abs()) << 1, &mut bytes));
    bytes
}

fn violation(path: &Path, error: &serde_json::Error) -> Violation {
    // The caller knows the line in the user's input; the parser's "line 1" would contradict it.
    let position = format!(" at line {} column {}", error.line(), error.column());
    Violation::new(path.to_string().trim_end_matches(['.', '?']), error.to_string().trim_end_matches(&position))
}

/// Long names can make the JSON much larger than the record.
struct BoundedJson(Vec<u8>);

impl io::Write for BoundedJson {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        check_limit("the size of the JSON in bytes", self.0.len() + bytes.len(), DECODED_BYTES_MAX)
            .map_err(io::Error::other)?;
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
