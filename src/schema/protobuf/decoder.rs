//! Decodes a message within limits. `prost-reflect` alone names no field in its errors, does not bound its memory, and
//! recurses without limit through `google.protobuf.Any` when it writes JSON.

use prost::encoding::{decode_key, decode_varint, skip_field, DecodeContext, WireType};
use prost_reflect::prost_types::Any;
use prost_reflect::{Cardinality, DynamicMessage, Kind, MessageDescriptor, ReflectMessage, Value};

use super::{check_limit, join, Violation, DECODED_BYTES_MAX, NESTING_MAX};

/// In one record. A message of a few bytes takes hundreds in memory.
const MESSAGES_MAX: usize = 100_000;
const VALUES_MAX: usize = 1_000_000;

/// How to treat a missing `required` field.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Required {
    Enforce,
    Ignore,
}

pub(super) fn decode(
    message: &MessageDescriptor,
    bytes: &[u8],
    required: Required,
) -> Result<DynamicMessage, Violation> {
    Decoder { required, messages: 0, values: 0, bytes: 0 }.decode(message, bytes, 1)
}

struct Decoder {
    required: Required,
    messages: usize,
    values: usize,
    /// The content of an `Any` is copied, and so counts again.
    bytes: usize,
}

impl Decoder {
    fn decode(&mut self, message: &MessageDescriptor, bytes: &[u8], depth: usize) -> Result<DynamicMessage, Violation> {
        self.bytes += bytes.len();
        check_limit("the decoded size in bytes", self.bytes, DECODED_BYTES_MAX)?;
        self.scan_message(Some(message), &mut &*bytes, depth)?;
        let message = DynamicMessage::decode(message.clone(), bytes).map_err(malformed)?;
        self.check_message(&message, depth)?;
        Ok(message)
    }

    /// Advances to the end of the bytes or of the group. An unknown group has no descriptor.
    fn scan_message(
        &mut self,
        message: Option<&MessageDescriptor>,
        bytes: &mut &[u8],
        depth: usize,
    ) -> Result<(), Violation> {
        self.messages += 1;
        check_limit("the number of messages in the record", self.messages, MESSAGES_MAX)?;
        check_limit("the nesting depth", depth, NESTING_MAX)?;
        while !bytes.is_empty() {
            let (number, wire_type) = decode_key(bytes).map_err(malformed)?;
            if wire_type == WireType::EndGroup {
                break;
            }
            let field = message.and_then(|message| Field::find(message, number));
            self.scan_field(field.as_ref(), wire_type, bytes, depth)
                .map_err(|error| within(&field.map_or_else(|| number.to_string(), |field| field.name), error))?;
        }
        Ok(())
    }

    fn scan_field(
        &mut self,
        field: Option<&Field>,
        wire_type: WireType,
        bytes: &mut &[u8],
        depth: usize,
    ) -> Result<(), Violation> {
        self.values += 1;
        check_limit("the number of values in the record", self.values, VALUES_MAX)?;
        if let Some(field) = field.filter(|field| field.wire_type != wire_type) {
            if !field.is_list || wire_type != WireType::LengthDelimited || field.wire_type == WireType::StartGroup {
                let rule = format!("the wire type is {}; the schema needs {}", wire_type as u8, field.wire_type as u8);
                return Err(Violation::new("", rule));
            }
            let mut packed = take_delimited(bytes)?;
            while !packed.is_empty() {
                self.scan_field(Some(field), field.wire_type, &mut packed, depth)?;
            }
            return Ok(());
        }
        match (wire_type, field.map(|field| &field.kind)) {
            (WireType::StartGroup, kind) => self.scan_message(kind.and_then(Kind::as_message), bytes, depth + 1),
            (_, Some(Kind::Message(message))) => {
                self.scan_message(Some(message), &mut take_delimited(bytes)?, depth + 1)
            }
            (_, Some(Kind::String)) => std::str::from_utf8(take_delimited(bytes)?).map(drop).map_err(malformed),
            _ => skip_field(wire_type, 0, bytes, DecodeContext::default()).map_err(malformed),
        }
    }

    /// These checks need the decoded message, because a message can be split into parts that decoding merges.
    fn check_message(&mut self, message: &DynamicMessage, depth: usize) -> Result<(), Violation> {
        let descriptor = message.descriptor();
        if descriptor.full_name() == "google.protobuf.Any" {
            let any: Any = message.transcode_to().map_err(malformed)?;
            let name = any.type_url.rsplit('/').next().unwrap_or_default();
            let content = descriptor.parent_pool().get_message_by_name(name);
            let content = content.ok_or_else(|| Violation::new("", format!("the schema lacks the type '{name}'")))?;
            return self.decode(&content, &any.value, depth + 1).map(drop);
        }
        if self.required == Required::Enforce {
            let mut required = descriptor.fields().filter(|field| field.cardinality() == Cardinality::Required);
            if let Some(field) = required.find(|field| !message.has_field(field)) {
                return Err(Violation::new(field.name(), "the required field is missing"));
            }
        }
        for (field, value) in message.fields() {
            self.check_value(value, depth).map_err(|error| within(field.name(), error))?;
        }
        for (extension, value) in message.extensions() {
            self.check_value(value, depth).map_err(|error| within(extension.name(), error))?;
        }
        Ok(())
    }

    fn check_value(&mut self, value: &Value, depth: usize) -> Result<(), Violation> {
        match value {
            Value::Message(message) => self.check_message(message, depth + 1),
            Value::List(list) => list.iter().try_for_each(|value| self.check_value(value, depth)),
            Value::Map(map) => map.values().try_for_each(|value| self.check_value(value, depth + 1)),
            _ => Ok(()),
        }
    }
}

/// A field or an extension.
struct Field {
    name: String,
    kind: Kind,
    wire_type: WireType,
    is_list: bool,
}

impl Field {
    fn find(message: &MessageDescriptor, number: u32) -> Option<Field> {
        let new = |name: &str, kind: Kind, is_group, is_list| {
            let wire_type = if is_group { WireType::StartGroup } else { kind.wire_type() };
            Field { name: name.to_owned(), kind, wire_type, is_list }
        };
        match message.get_field(number) {
            Some(field) => Some(new(field.name(), field.kind(), field.is_group(), field.is_list())),
            None => message
                .get_extension(number)
                .map(|field| new(field.name(), field.kind(), field.is_group(), field.is_list())),
        }
    }
}

fn take_delimited<'a>(bytes: &mut &'a [u8]) -> Result<&'a [u8], Violation> {
    let length = usize::try_from(decode_varint(bytes).map_err(malformed)?).map_err(malformed)?;
    bytes.split_off(..length).ok_or_else(|| Violation::new("", "the value is truncated"))
}

fn malformed(error: impl std::error::Error) -> Violation {
    Violation::new("", error.to_string())
}

fn within(field: &str, error: Violation) -> Violation {
    Violation::new(join(field, &error.field), error.rule)
}
