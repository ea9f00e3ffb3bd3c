//! Converts a message to the proto3 JSON mapping, in time and memory that are linear in its size.
//!
//! `prost-reflect` visits every declared field of every message, drops a negative zero, and recurses without limit through
//! `google.protobuf.Any`.
//!
//! No field is dropped: those that the schema lacks appear under [`UNKNOWN_KEY`], or fail where JSON has no place for them.

use super::field::{content_type, is_null, Field, Mapping, UNKNOWN_KEY};
use super::{check_limit, join, Violation, DECODED_BYTES_MAX, NESTING_MAX};
use base64::prelude::{Engine, BASE64_STANDARD};
use prost::encoding::{decode_key, decode_varint, WireType};
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor};
use serde::Serialize;
use std::collections::BTreeMap;

/// In one record.
const MESSAGES_MAX: usize = 100_000;
const VALUES_MAX: usize = 1_000_000;

/// Returns the JSON, and whether the bytes have fields that the schema lacks.
pub(super) fn decode(message: &MessageDescriptor, bytes: &[u8]) -> Result<(String, bool), Violation> {
    let mut decoder = Decoder::default();
    decoder.message(message, &[Raw::Bytes(bytes)], 1)?;
    decoder.check_size()?;
    Ok((String::from_utf8(decoder.json).expect("JSON is UTF-8"), decoder.has_unknown_fields))
}

/// One value as it is on the wire.
#[derive(Clone, Copy)]
enum Raw<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

impl<'a> Raw<'a> {
    fn number(self) -> u64 {
        if let Raw::Number(number) = self {
            number
        } else {
            0
        }
    }

    fn bytes(self) -> &'a [u8] {
        if let Raw::Bytes(bytes) = self {
            bytes
        } else {
            &[]
        }
    }

    /// Of a field that is not repeated, the last value counts.
    fn last(values: &[Raw<'a>]) -> Raw<'a> {
        values.last().copied().unwrap_or(Raw::Number(0))
    }
}

/// The fields that a message has, by number.
type Present<'a> = BTreeMap<u32, (Field, Vec<Raw<'a>>)>;

fn values_of<'a, 'b>(present: &'b Present<'a>, number: u32) -> &'b [Raw<'a>] {
    present.get(&number).map_or(&[], |(_, values)| values)
}

#[derive(Default)]
struct Decoder {
    json: Vec<u8>,
    messages: usize,
    values: usize,
    has_unknown_fields: bool,
    /// Set while a well-known type is checked against the limits, before the library sees it.
    is_counting: bool,
}

impl Decoder {
    /// For a message whose JSON is no object of fields.
    fn scan_declared<'a>(
        &mut self,
        message: &MessageDescriptor,
        parts: &[Raw<'a>],
        depth: usize,
    ) -> Result<Present<'a>, Violation> {
        let (present, unknown) = self.scan(message, parts, depth)?;
        match decode_key(&mut &unknown[..]) {
            Ok((number, _)) => Err(Violation::new("", format!("{} has no field {number}", message.full_name()))),
            Err(_) => Ok(present),
        }
    }

    /// A message can be split into several parts, which are merged. Also returns the bytes of the undeclared fields.
    fn scan<'a>(
        &mut self,
        message: &MessageDescriptor,
        parts: &[Raw<'a>],
        depth: usize,
    ) -> Result<(Present<'a>, Vec<u8>), Violation> {
        self.messages += parts.len();
        check_limit("the number of messages in the record", self.messages, MESSAGES_MAX)?;
        check_limit("the nesting depth", depth, NESTING_MAX)?;
        let (mut present, mut oneofs) = (Present::new(), BTreeMap::new());
        let mut unknown = Vec::new();
        for mut bytes in parts.iter().map(|part| part.bytes()) {
            while !bytes.is_empty() {
                let from_key = bytes;
                let (number, wire_type) = decode_key(&mut bytes).map_err(malformed)?;
                let known = present.remove(&number).or_else(|| Some((self.find(message, number)?, Vec::new())));
                let Some((field, mut values)) = known else {
                    self.has_unknown_fields = true;
                    self.take(wire_type, &mut bytes, depth).map_err(|error| within(&number.to_string(), error))?;
                    unknown.extend(&from_key[..from_key.len() - bytes.len()]);
                    continue;
                };
                self.take_field(&field, wire_type, &mut bytes, &mut values, depth)
                    .map_err(|error| within(field.name(), error))?;
                if let Some(earlier) = field.oneof_index().and_then(|oneof| oneofs.insert(oneof, number)) {
                    present.remove(&earlier);
                }
                present.insert(number, (field, values));
            }
        }
        Ok((present, unknown))
    }

    fn find(&mut self, message: &MessageDescriptor, number: u32) -> Option<Field> {
        message.get_field(number).map(Field::Own).or_else(|| {
            // The library searches the extensions one by one.
            self.values += message.extensions().len() / 16;
            message.get_extension(number).map(Field::Extension)
        })
    }

    fn take_field<'a>(
        &mut self,
        field: &Field,
        wire_type: WireType,
        bytes: &mut &'a [u8],
        values: &mut Vec<Raw<'a>>,
        depth: usize,
    ) -> Result<(), Violation> {
        let wanted = field.wire_type();
        if wire_type == wanted {
            values.push(self.take(wanted, bytes, depth)?);
        } else if field.is_list() && wire_type == WireType::LengthDelimited && wanted != WireType::StartGroup {
            let mut packed = self.take(wire_type, bytes, depth)?.bytes();
            while !packed.is_empty() {
                values.push(self.take(wanted, &mut packed, depth)?);
            }
        } else {
            return Err(Violation::new(
                "",
                format!("the wire type is {}; the schema needs {}", wire_type as u8, wanted as u8),
            ));
        }
        Ok(())
    }

    fn take<'a>(&mut self, wire_type: WireType, bytes: &mut &'a [u8], depth: usize) -> Result<Raw<'a>, Violation> {
        self.values += 1;
        check_limit("the number of values in the record", self.values, VALUES_MAX)?;
        let len = match wire_type {
            WireType::Varint => return decode_varint(bytes).map(Raw::Number).map_err(malformed),
            WireType::StartGroup => return self.take_group(bytes, depth + 1).map(Raw::Bytes),
            WireType::EndGroup => return Err(Violation::new("", "a group ends that has not begun")),
            WireType::LengthDelimited => {
                usize::try_from(decode_varint(bytes).map_err(malformed)?).map_err(malformed)?
            }
            WireType::ThirtyTwoBit => 4,
            WireType::SixtyFourBit => 8,
        };
        let taken = bytes.split_off(..len).ok_or_else(|| Violation::new("", "the value is truncated"))?;
        Ok(match wire_type {
            WireType::LengthDelimited => Raw::Bytes(taken),
            _ => Raw::Number(taken.iter().rfold(0, |number, byte| number << 8 | u64::from(*byte))),
        })
    }

    fn take_group<'a>(&mut self, bytes: &mut &'a [u8], depth: usize) -> Result<&'a [u8], Violation> {
        check_limit("the nesting depth", depth, NESTING_MAX)?;
        let all = *bytes;
        loop {
            let content = &all[..all.len() - bytes.len()];
            match decode_key(bytes).map_err(malformed)? {
                (_, WireType::EndGroup) => return Ok(content),
                (_, wire_type) => _ = self.take(wire_type, bytes, depth)?,
            }
        }
    }

    fn message(&mut self, message: &MessageDescriptor, parts: &[Raw<'_>], depth: usize) -> Result<(), Violation> {
        match if self.is_counting { Mapping::Fields } else { Mapping::of(message) } {
            Mapping::Fields | Mapping::Empty => self.object(|this| this.members(message, parts, depth)),
            Mapping::Container => {
                let present = self.scan_declared(message, parts, depth)?;
                let field = Field::Own(message.get_field(1).expect("a container has it"));
                self.field(&field, values_of(&present, 1), depth)
            }
            Mapping::Value => match self.scan_declared(message, parts, depth)?.pop_last() {
                Some((2, (_, values))) if !f64::from_bits(Raw::last(&values).number()).is_finite() => {
                    Err(Violation::new("", "the number in a Value is not finite"))
                }
                Some((_, (field, values))) => self.value(&field.kind(), &values, depth),
                None => self.print(()),
            },
            Mapping::Wrapper => {
                let present = self.scan_declared(message, parts, depth)?;
                let kind = message.get_field(1).expect("a wrapper has it").kind();
                self.value(&kind, values_of(&present, 1), depth)
            }
            Mapping::Any => {
                let present = self.scan_declared(message, parts, depth)?;
                self.object(|this| this.any(message, &present, depth))
            }
            Mapping::Library => {
                let (present, start) = (self.scan_declared(message, parts, depth)?, self.json.len());
                self.is_counting = true;
                self.fields(&present, depth)?;
                self.is_counting = false;
                self.json.truncate(start);
                let bytes = Vec::from_iter(parts.iter().flat_map(|part| part.bytes()).copied());
                self.print(DynamicMessage::decode(message.clone(), &*bytes).map_err(malformed)?)
            }
        }
    }

    fn any(&mut self, any: &MessageDescriptor, present: &Present<'_>, depth: usize) -> Result<(), Violation> {
        let [url, content] = [1, 2].map(|number| Raw::last(values_of(present, number)));
        let url = std::str::from_utf8(url.bytes()).map_err(malformed)?;
        if url.is_empty() && content.bytes().is_empty() {
            return Ok(());
        }
        let message = content_type(any, url)?;
        self.key("@type")?;
        self.print(url)?;
        if Mapping::of(&message) != Mapping::Fields {
            self.key("value")?;
            return self.message(&message, &[content], depth + 1);
        }
        self.members(&message, &[content], depth + 1)
    }

    fn members(&mut self, message: &MessageDescriptor, parts: &[Raw<'_>], depth: usize) -> Result<(), Violation> {
        let (present, unknown) = self.scan(message, parts, depth)?;
        self.fields(&present, depth)?;
        if !unknown.is_empty() {
            self.key(UNKNOWN_KEY)?;
            self.print(BASE64_STANDARD.encode(unknown))?;
        }
        Ok(())
    }

    fn fields(&mut self, present: &Present<'_>, depth: usize) -> Result<(), Violation> {
        let (own, extensions): (Vec<_>, Vec<_>) =
            present.values().partition(|(field, _)| matches!(field, Field::Own(_)));
        for (field, values) in own.into_iter().chain(extensions) {
            let last = Raw::last(values);
            let is_zero = last.number() == 0 && last.bytes().is_empty();
            if values.is_empty() || (is_zero && !field.supports_presence() && !field.is_list() && !field.is_map()) {
                continue;
            }
            self.key(field.json_name())?;
            self.field(field, values, depth).map_err(|error| within(field.name(), error))?;
        }
        Ok(())
    }

    fn field(&mut self, field: &Field, values: &[Raw<'_>], depth: usize) -> Result<(), Violation> {
        match field.kind() {
            Kind::Message(entry) if field.is_map() => self.map(&entry, values, depth + 1),
            kind if field.is_list() => {
                self.json.push(b'[');
                for (index, value) in values.iter().enumerate() {
                    self.json.extend((index > 0).then_some(b','));
                    self.value(&kind, &[*value], depth)?;
                }
                self.json.push(b']');
                Ok(())
            }
            kind => self.value(&kind, values, depth),
        }
    }

    fn map(&mut self, entry: &MessageDescriptor, entries: &[Raw<'_>], depth: usize) -> Result<(), Violation> {
        let [key_kind, value_kind] = [entry.map_entry_key_field().kind(), entry.map_entry_value_field().kind()];
        let mut by_key = BTreeMap::new();
        for one in entries {
            let (present, start) = (self.scan_declared(entry, &[*one], depth)?, self.json.len());
            self.value(&key_kind, values_of(&present, 1), depth)?;
            by_key.insert(self.json.split_off(start), present);
        }
        self.object(|this| {
            for (index, (key, present)) in by_key.iter().enumerate() {
                let quote: &[u8] = if key.starts_with(b"\"") { b"" } else { b"\"" };
                this.json.extend((index > 0).then_some(b','));
                this.json.extend([quote, key, quote, b":"].concat());
                this.value(&value_kind, values_of(present, 2), depth)?;
            }
            Ok(())
        })
    }

    /// Without values, it is the kind's default.
    fn value(&mut self, kind: &Kind, values: &[Raw<'_>], depth: usize) -> Result<(), Violation> {
        let (number, bytes) = (Raw::last(values).number(), Raw::last(values).bytes());
        let zigzag = |number: u64| (number >> 1).cast_signed() ^ -(number & 1).cast_signed();
        match kind {
            Kind::Message(message) => self.message(message, values, depth + 1),
            Kind::Double => self.print_float(f64::from_bits(number)),
            Kind::Float => self.print_float(f32::from_bits(number as u32)),
            Kind::Int32 | Kind::Sfixed32 => self.print(number as i32),
            Kind::Uint32 | Kind::Fixed32 => self.print(number as u32),
            Kind::Sint32 => self.print(zigzag(u64::from(number as u32))),
            Kind::Int64 | Kind::Sfixed64 => self.print(number.cast_signed().to_string()),
            Kind::Uint64 | Kind::Fixed64 => self.print(number.to_string()),
            Kind::Sint64 => self.print(zigzag(number).to_string()),
            Kind::Bool => self.print(number != 0),
            Kind::String => self.print(std::str::from_utf8(bytes).map_err(malformed)?),
            Kind::Bytes => self.print(BASE64_STANDARD.encode(bytes)),
            Kind::Enum(_) if is_null(kind) => self.print(()),
            Kind::Enum(known) => match known.get_value(number as i32) {
                Some(value) => self.print(value.name()),
                None => self.print(number as i32),
            },
        }
    }

    fn object(&mut self, members: impl FnOnce(&mut Decoder) -> Result<(), Violation>) -> Result<(), Violation> {
        self.json.push(b'{');
        members(self)?;
        self.json.push(b'}');
        Ok(())
    }

    fn key(&mut self, key: &str) -> Result<(), Violation> {
        self.json.extend((self.json.last() != Some(&b'{')).then_some(b','));
        self.print(key)?;
        self.json.push(b':');
        Ok(())
    }

    fn print_float(&mut self, number: impl Serialize + Into<f64> + Copy) -> Result<(), Violation> {
        match number.into() {
            f64::INFINITY => self.print("Infinity"),
            f64::NEG_INFINITY => self.print("-Infinity"),
            wide if wide.is_nan() => self.print("NaN"),
            _ => self.print(number),
        }
    }

    fn print(&mut self, value: impl Serialize) -> Result<(), Violation> {
        serde_json::to_writer(&mut self.json, &value).map_err(malformed)?;
        self.check_size()
    }

    /// Long names can make the JSON much larger than the record.
    fn check_size(&self) -> Result<(), Violation> {
        check_limit("the size of the JSON in bytes", self.json.len(), DECODED_BYTES_MAX)
    }
}

fn malformed(error: impl std::error::Error) -> Violation {
    Violation::new("", error.to_string())
}

fn within(field: &str, error: Violation) -> Violation {
    Violation::new(join(field, &error.field), error.rule)
}
