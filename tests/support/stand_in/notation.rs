//! Messages as text: `topic=t partition=2 fence={name=f token=7} to=[1 2]`.
//!
//! Fields stand in the order of their numbers, and those with their default are left out. Text with blanks stands in
//! quotes. In text and bytes `\xff` is one byte.
//!
//! A field `batch` shows its records, `key=value` or `value` each. In a request the session stands before them, as
//! producer, epoch and sequence: `"7/0/3: k=a b"`. In an answer offset and term do: `"5@1: k=a b"`.

use balsa_batch::{peek, records, stamp, BatchBuilder, RecordRef};
use balsa_common::ids::{Offset, Term};
use bytes::Bytes;
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, Value};

pub fn written(message: &DynamicMessage) -> String {
    let fields = message.fields().map(|(field, value)| format!("{}={}", field.name(), value_text(&field, value)));
    fields.collect::<Vec<_>>().join(" ")
}

fn value_text(field: &FieldDescriptor, value: &Value) -> String {
    match (value, field.kind()) {
        (Value::List(all), _) => {
            format!("[{}]", all.iter().map(|one| value_text(field, one)).collect::<Vec<_>>().join(" "))
        }
        (Value::Message(message), _) => format!("{{{}}}", written(message)),
        (Value::EnumNumber(number), Kind::Enum(of)) => of.get_value(*number).expect("a known value").name().to_owned(),
        (Value::Bytes(batch), _) if field.name() == "batch" => format!("\"{}\"", batch_text(batch)),
        (Value::Bytes(bytes), _) => quoted(bytes),
        (Value::String(text), _) => quoted(text.as_bytes()),
        (Value::Bool(is), _) => is.to_string(),
        (Value::U32(number), _) => number.to_string(),
        (Value::U64(number), _) => number.to_string(),
        (Value::I32(number), _) => number.to_string(),
        (Value::I64(number), _) => number.to_string(),
        (Value::F64(number), _) => number.to_string(),
        other => panic!("no request has {other:?}"),
    }
}

fn quoted(bytes: &[u8]) -> String {
    match bytes.is_empty() || bytes.contains(&b' ') {
        true => format!("\"{}\"", bytes.escape_ascii()),
        false => bytes.escape_ascii().to_string(),
    }
}

fn batch_text(batch: &Bytes) -> String {
    let session = peek(batch).expect("a batch").producer();
    let session = session.map(|it| format!("{}/{}/{}:", it.id.0, it.epoch, it.base_sequence));
    let records = records(batch).map(|record| {
        let key = record.key.map(|key| format!("{}=", key.escape_ascii())).unwrap_or_default();
        format!("{key}{}", record.value.unwrap_or_default().escape_ascii())
    });
    session.into_iter().chain(records).collect::<Vec<_>>().join(" ")
}

pub fn read(of: MessageDescriptor, mut text: &str) -> DynamicMessage {
    let message = read_fields(of, &mut text);
    assert!(text.is_empty(), "{text:?} is left over");
    message
}

fn read_fields(of: MessageDescriptor, text: &mut &str) -> DynamicMessage {
    let mut message = DynamicMessage::new(of.clone());
    while !takes(text, '}') && !text.is_empty() {
        let (name, rest) = text.split_once('=').unwrap_or_else(|| panic!("{text:?} is no field"));
        let field = of.get_field_by_name(name).unwrap_or_else(|| panic!("{} has no field {name:?}", of.name()));
        *text = rest;
        message.set_field(&field, read_value(&field, text));
    }
    message
}

fn read_value(field: &FieldDescriptor, text: &mut &str) -> Value {
    if takes(text, '[') {
        return Value::List(std::iter::from_fn(|| (!takes(text, ']')).then(|| read_value(field, text))).collect());
    }
    if let Kind::Message(of) = field.kind() {
        assert!(takes(text, '{'), "{text:?} is no message");
        return Value::Message(read_fields(of, text));
    }
    let (word, rest) = match takes(text, '"') {
        true => text.split_once('"').expect("a second quote"),
        false => text.split_at(text.find([' ', '}', ']']).unwrap_or(text.len())),
    };
    *text = rest;
    let number = || word.parse::<u64>().unwrap_or_else(|_| panic!("{word:?} is no number"));
    match field.kind() {
        Kind::Bytes if field.name() == "batch" => Value::Bytes(batch_of(word)),
        Kind::Bytes => Value::Bytes(bytes_of(word).into()),
        Kind::String => Value::String(String::from_utf8(bytes_of(word)).expect("text")),
        Kind::Enum(of) => Value::EnumNumber(of.get_value_by_name(word).unwrap_or_else(|| panic!("no {word}")).number()),
        Kind::Bool => Value::Bool(word == "true"),
        Kind::Uint32 => Value::U32(number() as u32),
        Kind::Int32 => Value::I32(number() as i32),
        Kind::Int64 => Value::I64(number() as i64),
        Kind::Double => Value::F64(word.parse().expect("a number")),
        _ => Value::U64(number()),
    }
}

/// Passes over blanks, and over `sign` if it comes next.
fn takes(text: &mut &str, sign: char) -> bool {
    *text = text.trim_start();
    text.strip_prefix(sign).map(|rest| *text = rest).is_some()
}

fn bytes_of(word: &str) -> Vec<u8> {
    let mut parts = word.split("\\x");
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for (hex, rest) in parts.map(|part| part.split_at(2)) {
        bytes.push(u8::from_str_radix(hex, 16).expect("two digits"));
        bytes.extend(rest.as_bytes());
    }
    bytes
}

/// A key with nothing behind its `=` has no value. A header stands before its record: `name:text#k=a`.
fn batch_of(text: &str) -> Bytes {
    let (place, records) = text.split_once(": ").expect("a batch begins with offset@term:");
    let (offset, term) = place.split_once('@').expect("offset@term");
    let mut builder = BatchBuilder::new();
    for record in records.split(' ') {
        let (header, record) = record.split_once('#').unwrap_or(("", record));
        let header = header.split_once(':').map(|(name, text)| (name, Some(text.as_bytes())));
        let (key, value) = record.split_once('=').map_or((None, record), |(key, value)| (Some(key.as_bytes()), value));
        let value = Some(bytes_of(value)).filter(|value| !value.is_empty());
        let (value, headers) = (value.as_deref(), header.as_slice());
        builder.push(RecordRef { key, value, headers, ..RecordRef::default() }).expect("a record");
    }
    let mut batch = builder.build().to_vec();
    stamp(&mut batch, Offset(offset.parse().expect("an offset")), Term(term.parse().expect("a term")));
    batch.into()
}
