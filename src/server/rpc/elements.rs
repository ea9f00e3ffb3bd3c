//! Counts the elements in the lists of a request, before it is decoded.
//!
//! An element can be two bytes in a request, and a hundred in memory. Everything else takes about as much memory as it
//! has bytes. The descriptors say which fields are lists, so a new call needs no code here.

use super::errors::CallError;
use balsa_common::limits::REQUEST_ELEMENTS_MAX;
use balsa_common::wire;
use prost::Message;
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// The decoder refuses deeper messages too.
const DEPTH_MAX: usize = 100;

static SCHEMA: LazyLock<Schema> = LazyLock::new(Schema::load);

/// The type of a call's request.
#[derive(Clone, Copy)]
pub struct RequestType(usize);

impl RequestType {
    /// `None` if the call's requests have no list at any depth.
    #[must_use]
    pub fn with_lists(path: &str) -> Option<RequestType> {
        SCHEMA.requests.get(path).copied()
    }

    /// # Errors
    /// If the encoded message has too many elements, or is long enough for that and malformed.
    pub fn check(self, message: &[u8]) -> Result<(), CallError> {
        match may_exceed(message.len()) {
            true => SCHEMA.count(self.0, message, 0, &mut 0),
            false => Ok(()),
        }
    }
}

/// The same for JSON, in which the fields of objects count too. The text need not be valid.
///
/// # Errors
/// If it has too many elements.
pub fn check_json(text: &[u8]) -> Result<(), CallError> {
    match may_exceed(text.len()) {
        true => check_count(count_json(text)),
        false => Ok(()),
    }
}

/// Each element takes at least one byte, so ordinary requests are not counted.
pub(super) fn may_exceed(bytes: usize) -> bool {
    bytes > REQUEST_ELEMENTS_MAX
}

fn check_count(elements: usize) -> Result<(), CallError> {
    match elements > REQUEST_ELEMENTS_MAX {
        true => Err(CallError::TooManyElements { actual: elements as u64, limit: REQUEST_ELEMENTS_MAX as u64 }),
        false => Ok(()),
    }
}

/// An empty list or object counts as one element.
fn count_json(text: &[u8]) -> usize {
    let mut bytes = text.iter();
    let mut is_in_string = false;
    let mut elements = 0;
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' if is_in_string => _ = bytes.next(),
            b'{' | b'[' | b',' if !is_in_string => elements += 1,
            _ => {}
        }
    }
    elements
}

struct Schema {
    /// The fields of each message type.
    types: Vec<Vec<Field>>,
    /// By the path of the call. It has only the types with lists.
    requests: BTreeMap<String, RequestType>,
}

struct Field {
    number: usize,
    is_list: bool,
    kind: Kind,
}

#[derive(Clone, Copy)]
enum Kind {
    Number,
    /// Or a string.
    Bytes,
    /// With its index in [`Schema::types`].
    Message(usize),
}

impl Schema {
    fn load() -> Schema {
        let encoded = [wire::DESCRIPTORS, wire::internal::DESCRIPTORS, wire::etcd::DESCRIPTORS].concat();
        let files = descriptor::Files::decode(encoded.as_slice()).expect("the descriptors are generated").files;
        let mut named = Vec::new();
        for file in &files {
            descriptor::add_named(&format!(".{}", file.package), &file.types, &mut named);
        }
        let index_of = |name: &str| named.iter().position(|(known, _)| known == name);
        let to_field = |field: &descriptor::Field| Field {
            number: field.number as usize,
            is_list: field.label == descriptor::REPEATED,
            kind: match field.kind {
                descriptor::MESSAGE => Kind::Message(index_of(&field.type_name).expect("each type is described")),
                descriptor::STRING | descriptor::BYTES => Kind::Bytes,
                _ => Kind::Number,
            },
        };
        let types = named.iter().map(|(_, it)| it.fields.iter().map(to_field).collect()).collect();
        let mut schema = Schema { types, requests: BTreeMap::new() };
        for file in &files {
            for service in &file.services {
                for method in &service.methods {
                    let index = index_of(&method.input_type).expect("each type is described");
                    if schema.has_lists(index) {
                        let path = format!("/{}.{}/{}", file.package, service.name, method.name);
                        schema.requests.insert(path, RequestType(index));
                    }
                }
            }
        }
        schema
    }

    /// The recursion ends, because a type contains itself only through a list.
    fn has_lists(&self, index: usize) -> bool {
        let leads_to_list = |field: &Field| matches!(field.kind, Kind::Message(inner) if self.has_lists(inner));
        self.types[index].iter().any(|field| field.is_list || leads_to_list(field))
    }

    /// Adds to `elements`, and stops at the first field that exceeds the limit.
    fn count(&self, index: usize, mut message: &[u8], depth: usize, elements: &mut usize) -> Result<(), CallError> {
        while !message.is_empty() {
            let Some((number, bytes)) = next_field(&mut message).filter(|_| depth <= DEPTH_MAX) else {
                return Err(CallError::Malformed);
            };
            let Some(field) = self.types[index].iter().find(|field| field.number == number) else { continue };
            *elements += match field.kind {
                _ if !field.is_list => 0,
                // Only the last byte of a packed varint lacks the highest bit.
                Kind::Number => bytes.iter().filter(|byte| **byte < 0x80).count().max(1),
                Kind::Bytes | Kind::Message(_) => 1,
            };
            check_count(*elements)?;
            if let Kind::Message(inner) = field.kind {
                self.count(inner, bytes, depth + 1, elements)?;
            }
        }
        Ok(())
    }
}

/// Takes the next field off an encoded message: its number, and its bytes if it is of a kind that has a length.
fn next_field<'a>(message: &mut &'a [u8]) -> Option<(usize, &'a [u8])> {
    let number = |message: &mut &'a [u8]| prost::decode_length_delimiter(message).ok();
    let key = number(message)?;
    let len = match key & 7 {
        0 => number(message).map(|_| 0)?,
        1 => 8,
        2 => number(message)?,
        5 => 4,
        _ => return None,
    };
    let (field, rest) = message.split_at_checked(len)?;
    *message = rest;
    Some((key >> 3, if key & 7 == 2 { field } else { &[] }))
}

/// The parts of protobuf's `descriptor.proto` that are needed here.
mod descriptor {
    use prost::Message;

    pub const REPEATED: u32 = 3;
    pub const STRING: u32 = 9;
    pub const MESSAGE: u32 = 11;
    pub const BYTES: u32 = 12;

    #[derive(Message)]
    pub struct Files {
        #[prost(message, repeated, tag = "1")]
        pub files: Vec<File>,
    }

    #[derive(Message)]
    pub struct File {
        #[prost(string, tag = "2")]
        pub package: String,
        #[prost(message, repeated, tag = "4")]
        pub types: Vec<Type>,
        #[prost(message, repeated, tag = "6")]
        pub services: Vec<Service>,
    }

    #[derive(Message)]
    pub struct Type {
        #[prost(string, tag = "1")]
        pub name: String,
        #[prost(message, repeated, tag = "2")]
        pub fields: Vec<Field>,
        #[prost(message, repeated, tag = "3")]
        pub nested: Vec<Type>,
    }

    #[derive(Message)]
    pub struct Field {
        #[prost(uint32, tag = "3")]
        pub number: u32,
        #[prost(uint32, tag = "4")]
        pub label: u32,
        #[prost(uint32, tag = "5")]
        pub kind: u32,
        #[prost(string, tag = "6")]
        pub type_name: String,
    }

    #[derive(Message)]
    pub struct Service {
        #[prost(string, tag = "1")]
        pub name: String,
        #[prost(message, repeated, tag = "2")]
        pub methods: Vec<Method>,
    }

    #[derive(Message)]
    pub struct Method {
        #[prost(string, tag = "1")]
        pub name: String,
        #[prost(string, tag = "2")]
        pub input_type: String,
    }

    /// Adds these types and those that are nested in them, with their full names.
    pub fn add_named<'a>(scope: &str, types: &'a [Type], named: &mut Vec<(String, &'a Type)>) {
        for one in types {
            let name = format!("{scope}.{}", one.name);
            add_named(&name, &one.nested, named);
            named.push((name, one));
        }
    }
}

#[cfg(test)]
mod tests;
