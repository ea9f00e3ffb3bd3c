//! Tracks which calls and fields of `balsa.v1`, etcd's API and Kafka's API the clients of a run have used.
//!
//! The full list comes from the APIs' descriptors, so a new request field is a coverage gap until a client sets it.
//! Only raw requests are tracked, not those of the production client.

use super::kafka;
use balsa::common::wire::{etcd, DESCRIPTORS};
use prost::encoding::{decode_key, decode_varint, WireType};
use prost::Message;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::LazyLock;

const OWN_PACKAGE: &str = "balsa.v1";

/// What no client sends, by prefix, and why.
const LEFT_OUT: &[(&str, &str)] = &[
    ("call.etcd.authdisable", "the rule of rights takes it that they stay on"),
    ("field.balsa.v1.AccessChange.replace_old_secret", "the nodes send it by themselves"),
    ("field.balsa.v1.Issuer.", NO_PROVIDER),
    ("field.balsa.v1.AccessChange.add_issuer", NO_PROVIDER),
    ("field.balsa.v1.AccessChange.replace_issuer", NO_PROVIDER),
    ("field.balsa.v1.AccessChange.remove_issuer", NO_PROVIDER),
];
const NO_PROVIDER: &str = "the simulated network has no HTTP, and so no identity provider";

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
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    input: String,
}

/// A field of a request, or of a message within one.
struct Known {
    /// As it is counted: `field.balsa.v1.ReadRequest.follow`.
    counted: String,
    /// The message that it holds, if it holds one.
    message: Option<String>,
}

/// What the descriptors tell.
struct Api {
    /// All fields that a request can have, by number and by message: its full name in lower case.
    fields: BTreeMap<(String, u32), Known>,
    /// The counters of etcd's calls.
    calls: Vec<String>,
}

static API: LazyLock<Api> = LazyLock::new(|| {
    let descriptors =
        Descriptors::decode(&*[DESCRIPTORS, etcd::DESCRIPTORS].concat()).expect("they come out of builds");
    let (mut messages, mut wanted, mut calls) = (BTreeMap::new(), Vec::new(), Vec::new());
    for file in &descriptors.files {
        for message in &file.messages {
            let name = format!(".{}.{}", file.package, message.name);
            messages.extend(message.nested.iter().map(|nested| (format!("{name}.{}", nested.name), nested)));
            messages.insert(name, message);
        }
        for method in file.services.iter().flat_map(|service| &service.methods) {
            wanted.push(method.input.clone());
            calls.extend((file.package != OWN_PACKAGE).then(|| format!("call.etcd.{}", method.name.to_lowercase())));
        }
    }
    let mut fields = BTreeMap::new();
    while let Some(name) = wanted.pop() {
        for field in &messages[&name].fields {
            let within = messages.contains_key(&field.type_name).then_some(&field.type_name);
            let counted = format!("field{name}.{}", field.name);
            let known = Known { counted, message: within.map(|within| within.to_lowercase()) };
            if fields.insert((name.to_lowercase(), field.number), known).is_none() {
                wanted.extend(within.cloned());
            }
        }
    }
    Api { fields, calls }
});

/// The counters of all calls, and of all fields that a request can have.
pub fn all() -> impl Iterator<Item = &'static str> {
    let described = API.fields.values().map(|field| &field.counted).chain(&API.calls).map(String::as_str);
    described
        .chain(kafka::fields::all())
        .filter(|name| LEFT_OUT.iter().all(|(left_out, _)| !name.starts_with(left_out)))
}

thread_local! {
    static SET: RefCell<BTreeMap<&'static str, u64>> = const { RefCell::new(BTreeMap::new()) };
}

pub fn count(counter: &'static str) {
    SET.with_borrow_mut(|set| *set.entry(counter).or_default() += 1);
}

/// Counts a call of etcd's API, by the name of its function.
pub fn called(function: &str) {
    let counter = format!("call.etcd.{}", function.replace('_', ""));
    count(API.calls.iter().find(|call| **call == counter).expect("etcd has such a call"));
}

/// Counts the fields that a request has, and gives it back to be sent.
pub fn sent<M: Message>(request: M) -> M {
    let path: Vec<&str> = std::any::type_name::<M>().rsplit("::").collect();
    let package = if path.contains(&"etcd") { path[1] } else { OWN_PACKAGE };
    note(&format!(".{package}.{}", path[0].to_lowercase()), &request.encode_to_vec());
    request
}

/// How often each was counted on this thread since last asked: a run has one to itself.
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
        let Some(field) = API.fields.get(&(message.to_owned(), number)) else { continue };
        count(&field.counted);
        if let Some(within) = &field.message {
            note(within, content);
        }
    }
}
