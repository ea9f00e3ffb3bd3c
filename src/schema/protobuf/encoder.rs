//! Converts the proto3 JSON mapping to a message. `prost-reflect` would read numbers as `f64`, and drop a negative zero.
//!
//! Fields are written in the order of their numbers, and the entries of a map or `Struct` in the order of their keys, so equal
//! record keys have equal bytes.

use super::field::{content_type, is_null, Field, Mapping, UNKNOWN_KEY};
use super::names::declared;
use super::{decoder, within, Violation, NESTING_MAX};
use crate::number::integer;
use crate::value::{Json, Members};
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use base64::{alphabet, Engine};
use prost::encoding::{encode_key, encode_varint, WireType};
use prost::Message;
use prost_reflect::{Cardinality, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, Syntax};
use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

const LENIENT: GeneralPurposeConfig = GeneralPurposeConfig::new()
    .with_decode_allow_trailing_bits(true)
    .with_decode_padding_mode(DecodePaddingMode::Indifferent);
const BASE64: [GeneralPurpose; 2] =
    [GeneralPurpose::new(&alphabet::STANDARD, LENIENT), GeneralPurpose::new(&alphabet::URL_SAFE, LENIENT)];

/// Less JSON than this, with the names of its fields, cannot reach the decoder's limits on values or bytes.
const SMALL_BYTES_MAX: usize = 64 << 10;

/// The decoder has the limits, so a record is decoded again unless it is evidently within them.
pub(super) fn encode(message: &MessageDescriptor, json: &str) -> Result<Vec<u8>, Violation> {
    let mut encoder = Encoder::default();
    let body = encoder.message(message, &Json::parse(json)?)?;
    if encoder.may_exceed_limits || json.len() + encoder.name_bytes > SMALL_BYTES_MAX {
        decoder::decode(message, &body)?;
    } else {
        debug_assert!(decoder::decode(message, &body).is_ok(), "{json} cannot be decoded");
    }
    Ok(body)
}

/// Whether the library would store a timestamp or duration as another one.
fn is_rounded(time: &str) -> bool {
    let fraction = time.split_once('.').map_or("", |(_, fraction)| fraction);
    time.contains(":60") || fraction.bytes().take_while(u8::is_ascii_digit).skip(9).any(|digit| digit != b'0')
}

#[derive(Default)]
struct Encoder {
    /// By the full name of their message. Finding them takes a pass over all its fields.
    required: BTreeMap<String, Vec<FieldDescriptor>>,
    /// The messages around the present value.
    depth: usize,
    /// Of the names that the decoder would print.
    name_bytes: usize,
    /// The record is deep, or has a part whose decoded size does not follow from its JSON.
    may_exceed_limits: bool,
}

impl Encoder {
    fn message(&mut self, message: &MessageDescriptor, json: &Json<'_>) -> Result<Vec<u8>, Violation> {
        let (mut bytes, mapping) = (Vec::new(), Mapping::of(message));
        self.depth += 1;
        // A map's entry is another level on the wire.
        self.may_exceed_limits |= !matches!(mapping, Mapping::Fields) || 2 * self.depth > NESTING_MAX;
        match (mapping, json) {
            (Mapping::Library, Json::String(time))
                if matches!(message.name(), "Timestamp" | "Duration") && is_rounded(time) =>
            {
                return Err(Violation::new("", "a time cannot have a leap second, or a fraction of a nanosecond"));
            }
            (Mapping::Library, _) => {
                let text = json.to_string();
                let parsed =
                    DynamicMessage::deserialize(message.clone(), &mut serde_json::Deserializer::from_str(&text));
                bytes = parsed.map_err(crate::value::invalid)?.encode_to_vec();
            }
            (Mapping::Wrapper, _) => {
                self.single(&Field::Own(message.get_field(1).expect("a wrapper has it")), json, &mut bytes)?
            }
            (Mapping::Container, _) => {
                self.field(&Field::Own(message.get_field(1).expect("a container has it")), json, &mut bytes)?
            }
            (Mapping::Value, _) => {
                let number = match json {
                    Json::Null => 1,
                    Json::Number(_) => 2,
                    Json::String(_) => 3,
                    Json::Bool(_) => 4,
                    Json::Object(_) => 5,
                    Json::Array(_) => 6,
                };
                self.single(&Field::Own(message.get_field(number).expect("a Value has it")), json, &mut bytes)?
            }
            (Mapping::Any, Json::Object(members)) => self.any(message, members, &mut bytes)?,
            (_, Json::Object(members)) => self.fields(message, members, None, &mut bytes)?,
            _ => return Err(mismatch("an object", json)),
        }
        self.depth -= 1;
        Ok(bytes)
    }

    fn any(&mut self, any: &MessageDescriptor, members: &Members<'_>, bytes: &mut Vec<u8>) -> Result<(), Violation> {
        let url = match members.get("@type") {
            None if members.is_empty() => return Ok(()),
            Some(Json::String(url)) if url.contains('/') => url,
            _ => return Err(Violation::new("@type", "must be the URL of a type")),
        };
        let (message, mut content) = (content_type(any, url)?, Vec::new());
        match (Mapping::of(&message), members.get("value")) {
            (Mapping::Fields, _) => self.fields(&message, members, Some("@type"), &mut content)?,
            (_, Some(value)) if members.len() == 2 => {
                content = self.message(&message, value).map_err(|violation| within("value", violation))?;
            }
            _ => return Err(Violation::new("", "a well-known type in an Any has only the keys @type and value")),
        }
        for (number, part) in [(1, url.as_bytes()), (2, &content)].into_iter().filter(|(_, part)| !part.is_empty()) {
            put(number, WireType::LengthDelimited, part, bytes);
        }
        Ok(())
    }

    fn fields(
        &mut self,
        message: &MessageDescriptor,
        members: &Members<'_>,
        except: Option<&str>,
        bytes: &mut Vec<u8>,
    ) -> Result<(), Violation> {
        let (mut given, mut oneofs) = (BTreeMap::new(), BTreeSet::new());
        let mut unknown = Vec::new();
        for (key, value) in members.iter().filter(|(key, _)| Some(&***key) != except) {
            let refuse = |rule| Err(within(key, Violation::new("", rule)));
            let field = match find(message, key) {
                Some(field) => field,
                None if key == UNKNOWN_KEY => {
                    self.may_exceed_limits = true;
                    unknown = self.value(&Kind::Bytes, value).map_err(|violation| within(key, violation))?;
                    continue;
                }
                None => return refuse("the schema has no such field"),
            };
            self.name_bytes += field.json_name().len() + field.full_name().len();
            // The decoder counts a value again for each group around it.
            self.may_exceed_limits |= matches!(field, Field::Extension(_)) || field.is_group();
            let kind = field.kind();
            let takes_null =
                is_null(&kind) || kind.as_message().is_some_and(|it| it.full_name() == "google.protobuf.Value");
            let is_set = !matches!(value, Json::Null) || (takes_null && !field.is_list());
            if is_set && field.oneof_index().is_some_and(|oneof| !oneofs.insert(oneof)) {
                return refuse("another field of its oneof is set");
            }
            if given.insert(field.number(), is_set.then_some((key, field, value))).is_some() {
                return refuse("duplicate key, in another spelling");
            }
        }
        let mut required = self.required_fields(message).iter();
        if let Some(missing) = required.find(|field| given.get(&field.number()).is_none_or(Option::is_none)) {
            return Err(Violation::new(declared(missing.name()), "the required field is missing"));
        }
        for (key, field, value) in given.into_values().flatten() {
            self.field(&field, value, bytes).map_err(|violation| within(key, violation))?;
        }
        bytes.extend(unknown);
        Ok(())
    }

    fn required_fields(&mut self, message: &MessageDescriptor) -> &[FieldDescriptor] {
        if message.parent_file().syntax() == Syntax::Proto3 {
            return &[];
        }
        let find = || message.fields().filter(|it| it.cardinality() == Cardinality::Required).collect();
        self.required.entry(message.full_name().to_owned()).or_insert_with(find)
    }

    fn field(&mut self, field: &Field, json: &Json<'_>, bytes: &mut Vec<u8>) -> Result<(), Violation> {
        match (field.kind(), json) {
            (Kind::Message(entry), Json::Object(members)) if field.is_map() => {
                let mut keys = BTreeSet::new();
                let mut members = Vec::from_iter(members);
                if entry.map_entry_key_field().kind() != Kind::String {
                    // An integer has several spellings.
                    members.sort_by_cached_key(|(key, _)| integer(key).map(|number| number.to_string()));
                }
                for (key, value) in members {
                    let entry =
                        self.entry(&entry, key, value, &mut keys).map_err(|violation| within(key, violation))?;
                    put(field.number(), WireType::LengthDelimited, &entry, bytes);
                }
            }
            (kind, Json::Array(items)) if field.is_list() => {
                let mut packed = Vec::new();
                for (index, item) in items.iter().enumerate() {
                    let value =
                        self.value(&kind, item).map_err(|violation| within(&format!("[{index}]"), violation))?;
                    match field.is_packed() {
                        true => packed.extend(value),
                        false => put(field.number(), field.wire_type(), &value, bytes),
                    }
                }
                if !packed.is_empty() {
                    put(field.number(), WireType::LengthDelimited, &packed, bytes);
                }
            }
            _ if field.is_map() => return Err(mismatch("an object", json)),
            _ if field.is_list() => return Err(mismatch("an array", json)),
            _ => self.single(field, json, bytes)?,
        }
        Ok(())
    }

    fn entry(
        &mut self,
        entry: &MessageDescriptor,
        key: &str,
        value: &Json<'_>,
        keys: &mut BTreeSet<Vec<u8>>,
    ) -> Result<Vec<u8>, Violation> {
        let (key_field, mut bytes) = (entry.map_entry_key_field(), Vec::new());
        let flag = key.parse().ok().filter(|_| key_field.kind() == Kind::Bool);
        self.single(&Field::Own(key_field), &flag.map_or(Json::String(key.into()), Json::Bool), &mut bytes)?;
        if !keys.insert(bytes.clone()) {
            return Err(Violation::new("", "duplicate key, in another spelling"));
        }
        self.single(&Field::Own(entry.map_entry_value_field()), value, &mut bytes).map(|()| bytes)
    }

    fn single(&mut self, field: &Field, json: &Json<'_>, bytes: &mut Vec<u8>) -> Result<(), Violation> {
        let (value, wire_type) = (self.value(&field.kind(), json)?, field.wire_type());
        let is_zero = value.iter().all(|byte| *byte == 0 && wire_type != WireType::LengthDelimited);
        if field.supports_presence() || !is_zero {
            put(field.number(), wire_type, &value, bytes);
        }
        Ok(())
    }

    /// Without a key or a length.
    fn value(&mut self, kind: &Kind, json: &Json<'_>) -> Result<Vec<u8>, Violation> {
        let zigzag = |number: i64| ((number << 1) ^ (number >> 63)).cast_unsigned();
        let varint = match (kind, json) {
            (Kind::Message(message), _) => return self.message(message, json),
            (Kind::String, Json::String(text)) => return Ok(text.as_bytes().to_vec()),
            (Kind::Bytes, Json::String(text)) => {
                return BASE64
                    .iter()
                    .find_map(|engine| engine.decode(&**text).ok())
                    .ok_or_else(|| mismatch("base64", json))
            }
            (Kind::String | Kind::Bytes, _) => return Err(mismatch("a string", json)),
            (Kind::Double, _) => return Ok(float::<f64>(json)?.to_le_bytes().into()),
            (Kind::Float, _) => return Ok(float::<f32>(json)?.to_le_bytes().into()),
            (Kind::Fixed32, _) => return Ok(exact::<u32>(json)?.to_le_bytes().into()),
            (Kind::Sfixed32, _) => return Ok(exact::<i32>(json)?.to_le_bytes().into()),
            (Kind::Fixed64, _) => return Ok(exact::<u64>(json)?.to_le_bytes().into()),
            (Kind::Sfixed64, _) => return Ok(exact::<i64>(json)?.to_le_bytes().into()),
            (Kind::Bool, Json::Bool(flag)) => u64::from(*flag),
            (Kind::Bool, _) => return Err(mismatch("true or false", json)),
            (Kind::Enum(_), Json::Null) if is_null(kind) => 0,
            (Kind::Enum(values), Json::String(name)) => {
                let value = values
                    .get_value_by_name(name)
                    .ok_or_else(|| mismatch(&format!("a value of {}", values.name()), json))?;
                // It may be printed under an alias.
                self.name_bytes += values.get_value(value.number()).map_or(0, |first| first.name().len());
                i64::from(value.number()).cast_unsigned()
            }
            (Kind::Enum(values), _) => {
                let number = exact::<i32>(json)?;
                self.name_bytes += values.get_value(number).map_or(0, |value| value.name().len());
                i64::from(number).cast_unsigned()
            }
            (Kind::Int32, _) => i64::from(exact::<i32>(json)?).cast_unsigned(),
            (Kind::Int64, _) => exact::<i64>(json)?.cast_unsigned(),
            (Kind::Uint32, _) => exact::<u32>(json)?.into(),
            (Kind::Uint64, _) => exact::<u64>(json)?,
            (Kind::Sint32, _) => zigzag(exact::<i32>(json)?.into()),
            (Kind::Sint64, _) => zigzag(exact::<i64>(json)?),
        };
        let mut bytes = Vec::new();
        encode_varint(varint, &mut bytes);
        Ok(bytes)
    }
}

fn find(message: &MessageDescriptor, key: &str) -> Option<Field> {
    let by_name = || message.get_field_by_name(key).or_else(|| message.fields().find(|it| declared(it.name()) == key));
    let own = message.get_field_by_json_name(key).or_else(by_name).map(Field::Own);
    own.or_else(|| message.get_extension_by_json_name(key).map(Field::Extension))
}

fn put(number: u32, wire_type: WireType, value: &[u8], bytes: &mut Vec<u8>) {
    encode_key(number, wire_type, bytes);
    if wire_type == WireType::LengthDelimited {
        encode_varint(value.len() as u64, bytes);
    }
    bytes.extend(value);
    if wire_type == WireType::StartGroup {
        encode_key(number, WireType::EndGroup, bytes);
    }
}

/// A number may be in quotes.
fn digits<'a>(json: &'a Json<'_>) -> Option<&'a str> {
    match json {
        Json::Number(digits) => Some(digits),
        Json::String(text) => Some(text),
        _ => None,
    }
}

fn exact<I: TryFrom<i128>>(json: &Json<'_>) -> Result<I, Violation> {
    let number = digits(json).and_then(integer).and_then(|number| number.try_into().ok());
    number.ok_or_else(|| mismatch("an integer in the field's range", json))
}

/// The nearest value. Only a word stands for infinity.
fn float<F: FromStr + Into<f64> + Copy>(json: &Json<'_>) -> Result<F, Violation> {
    let parse = |text: &str| {
        let is_word = !text.contains(|c: char| c.is_ascii_digit());
        text.parse().ok().filter(|number: &F| is_word || (*number).into().is_finite())
    };
    digits(json).and_then(parse).ok_or_else(|| mismatch("a number in the field's range", json))
}

fn mismatch(expected: &str, json: &Json<'_>) -> Violation {
    Violation::new("", format!("expected {expected}, found {}", json.describe()))
}
