//! Which fields of the public API the clients of a run have set in their requests, and which there are.
//!
//! What there is comes from the API's own descriptor: a field that is added to a request counts as a hole in the net
//! until some client sets it. Only what clients send by hand goes past here; what the shipped client sends is its own
//! affair.

use balsa::common::wire::DESCRIPTORS;
use prost::encoding::{decode_key, decode_varint, WireType};
use prost::Message;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::OnceLock;

/// The package whose services clients call.
const PACKAGE: &str = "balsa.v1";

// As much of google.protobuf.FileDescriptorSet as is needed.
#[derive(Clone, PartialEq, Message)]
struct Descriptors {
    #[prost(message, repeated, tag = "1")]
    files: Vec<File>,
}
#[derive(Clone, PartialEq, Message)]
struct File {
    #[prost(string, tag = "2")]
    package: String,
    #[prost(message, repeated, tag = "4")]
    messages: Vec<Described>,
    #[prost(message, repeated, tag = "6")]
    services: Vec<Service>,
}
#[derive(Clone, PartialEq, Message)]
struct Described {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, repeated, tag = "2")]
    fields: Vec<Field>,
    #[prost(message, repeated, tag = "3")]
    nested: Vec<Described>,
}
#[derive(Clone, PartialEq, Message)]
struct Field {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(uint32, tag = "3")]
    number: u32,
    #[prost(string, tag = "6")]
    type_name: String,
}
#[derive(Clone, PartialEq, Message)]
struct Service {
    #[prost(message, repeated, tag = "2")]
    methods: Vec<Method>,
}
#[derive(Clone, PartialEq, Message)]
struct Method {
    #[prost(string, tag = "2")]
    input: String,
}

/// A field of a request, or of a message within one.
struct Known {
    /// As it is counted: `field.ReadRequest.follow`.
    counted: String,
    /// The message that it holds, if it holds one.
    message: Option<String>,
}

/// All fields that a request can have, by message and number.
fn known() -> &'static BTreeMap<(String, u32), Known> {
    static KNOWN: OnceLock<BTreeMap<(String, u32), Known>> = OnceLock::new();
    KNOWN.get_or_init(|| {
        let descriptors = Descriptors::decode(DESCRIPTORS).expect("the API's own descriptor is sound");
        let file = descriptors.files.into_iter().find(|file| file.package == PACKAGE).expect("it holds the API");
        let short = |name: &str| name.rsplit('.').next().unwrap_or(name).to_owned();
        let methods = file.services.iter().flat_map(|service| &service.methods);
        let mut wanted: Vec<String> = methods.map(|method| short(&method.input)).collect();
        let messages = || file.messages.iter().flat_map(|message| message.nested.iter().chain([message]));
        let mut known = BTreeMap::new();
        while let Some(name) = wanted.pop() {
            let Some(message) = messages().find(|message| message.name == name) else { continue };
            for field in &message.fields {
                let within = short(&field.type_name);
                let holds = messages().any(|message| message.name == within);
                let counted = format!("field.{name}.{}", field.name);
                let added = Known { counted, message: holds.then(|| within.clone()) };
                if known.insert((name.clone(), field.number), added).is_none() && holds {
                    wanted.push(within);
                }
            }
        }
        known
    })
}

/// The counters of all fields that a request can have.
pub fn all() -> impl Iterator<Item = &'static str> {
    known().values().map(|field| field.counted.as_str())
}

thread_local! {
    static SET: RefCell<BTreeMap<&'static str, u64>> = const { RefCell::new(BTreeMap::new()) };
}

/// Counts the fields that a request has, and gives it back to be sent.
pub fn sent<M: Message>(request: M) -> M {
    let name = std::any::type_name::<M>();
    note(name.rsplit("::").next().unwrap_or(name), &request.encode_to_vec());
    request
}

/// How often each field was set on this thread since last asked: a run has one to itself.
pub fn take() -> BTreeMap<&'static str, u64> {
    SET.take()
}

fn note(message: &str, mut bytes: &[u8]) {
    while let Ok((number, kind)) = decode_key(&mut bytes) {
        let len = match kind {
            WireType::Varint => decode_varint(&mut bytes).map(|_| 0),
            WireType::LengthDelimited => decode_varint(&mut bytes),
            WireType::SixtyFourBit => Ok(8),
            WireType::ThirtyTwoBit => Ok(4),
            WireType::StartGroup | WireType::EndGroup => return,
        };
        let Some((content, rest)) = len.ok().and_then(|len| bytes.split_at_checked(len as usize)) else { return };
        bytes = rest;
        let Some(field) = known().get(&(message.to_owned(), number)) else { continue };
        SET.with_borrow_mut(|set| *set.entry(&field.counted).or_default() += 1);
        if let Some(within) = &field.message {
            note(within, content);
        }
    }
}
