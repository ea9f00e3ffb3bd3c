//! Protobuf schemas, given as `.proto` text or as a `FileDescriptorProto` in base64.
//!
//! `protox` parses and `prost-reflect` links. Both trust their input, so `source` and `validate` check it first.

mod built_in;
mod compatibility;
mod decoder;
mod descriptor;
mod encoder;
mod field;
mod field_types;
mod indexes;
mod link;
mod names;
mod options;
mod part;
mod print;
mod source;
mod validate;

pub use indexes::{has_disputed_indexes, has_unknown_indexes, unmarked};
pub use part::ProtobufPart;
pub(super) use source::string_length;

use base64::prelude::{Engine, BASE64_STANDARD};
use prost::Message;
use prost_reflect::{FileDescriptor, MessageDescriptor};
use std::collections::BTreeSet;

use super::json::within;
use super::{
    check_limit, Decoded, Referenced, Style, Violation, DECODED_BYTES_MAX, NESTING_MAX, SCHEMA_BYTES_MAX,
    VIOLATIONS_MAX,
};
use link::{Linker, Unresolved};
use print::Layout;

const LEVEL_4: Style = Style { normalize: false, folds_maps: true, is_level_4: true };

/// One Protobuf file, linked with its imports.
pub struct ProtobufSchema {
    file: FileDescriptor,
    /// The full names of the map entries that the text declares only by a map field.
    folded: BTreeSet<String>,
    /// Whether a record's message indexes are first assumed to count those. See `indexes`.
    counts_folded: bool,
    /// The text to store, if `file` lacks some of its options or imports.
    verbatim: Option<String>,
}

impl ProtobufSchema {
    pub(super) fn parse(text: &str, references: &[Referenced<'_>]) -> Result<ProtobufSchema, Violation> {
        // Confluent's registry accepts custom options that no import declares, and imports that nothing else needs.
        Self::link(text, references, Unresolved::Refuse)
            .or_else(|violation| Self::link(text, references, Unresolved::Ignore).map_err(|_| violation))
    }

    fn link(text: &str, references: &[Referenced<'_>], unresolved: Unresolved) -> Result<ProtobufSchema, Violation> {
        let imports = Linker::new(references, unresolved)?;
        let mut schema = imports.clone().link(text)?;
        let canonical = print::file(&schema, LEVEL_4, Layout::Stored);
        if canonical.len() > SCHEMA_BYTES_MAX {
            return Err(Violation::new(
                "",
                format!("the canonical text exceeds the limit of {SCHEMA_BYTES_MAX} bytes"),
            ));
        }
        // The registry stores text. Parsing it here refuses a descriptor that no valid text can express.
        if canonical != unmarked(text) {
            schema.file = imports.link(&canonical)?.file;
        }
        Ok(schema)
    }

    pub(super) fn canonical(&self, style: Style) -> String {
        match &self.verbatim {
            Some(text) => indexes::marked(text),
            None if style.is_level_4 => print::file(self, style, Layout::Stored),
            None => {
                let text = print::file(self, style, Layout::Stored);
                if has_disputed_indexes(&text) {
                    indexes::marked(&text)
                } else {
                    text
                }
            }
        }
    }

    pub(super) fn identity(&self, style: Style) -> Option<String> {
        self.verbatim.is_none().then(|| print::file(self, Style { is_level_4: false, ..style }, Layout::Confluent))
    }

    pub(super) fn serialized(&self) -> String {
        let mut file = descriptor::dynamic(&self.file.encode_to_vec());
        descriptor::edit(&mut file, &mut names::restore);
        if !self.counts_folded {
            indexes::move_folded_last(&mut file, self.file.package_name(), &self.folded);
        }
        BASE64_STANDARD.encode(file.encode_to_vec())
    }

    pub(super) fn incompatibilities(&self, writer: &ProtobufSchema) -> Vec<Violation> {
        compatibility::check(&self.file, &writer.file)
    }

    /// Where the indexes can mean two messages, the payload decides if it fits only one.
    pub(super) fn decode(&self, payload: &[u8]) -> Result<Decoded, Violation> {
        let (messages, body) = self.messages_at(payload);
        let decode = |message: &MessageDescriptor| {
            let (json, has_unknown_fields) = decoder::decode(message, body)?;
            Ok((
                Decoded { json, message: Some(message.full_name().to_owned()), other_message: None },
                has_unknown_fields,
            ))
        };
        let mut results = messages.iter().map(decode);
        match (results.next(), results.next()) {
            (None, _) => Err(Violation::new("", "the record's message indexes match no message in the schema")),
            (Some(Ok((usual, false))), Some(Ok((_, true)))) => Ok(usual),
            (Some(Ok((other, true))), Some(Ok((decoded, false)))) | (Some(Ok((decoded, _))), Some(Ok((other, _)))) => {
                Ok(Decoded { other_message: other.message, ..decoded })
            }
            (Some(Ok((decoded, _))), _) | (_, Some(Ok((decoded, _)))) => Ok(decoded),
            (Some(Err(violation)), _) => Err(violation),
        }
    }

    pub(super) fn encode(&self, json: &str, name: Option<&str>) -> Result<Vec<u8>, Violation> {
        let message = self.find_message(name)?;
        let body = encoder::encode(&message, json)?;
        Ok([self.indexes_of(&message), body].concat())
    }

    fn find_message(&self, name: Option<&str>) -> Result<MessageDescriptor, Violation> {
        let file = &self.file;
        let Some(name) = name else {
            return file.messages().next().ok_or_else(|| Violation::new("", "the schema declares no message"));
        };
        let find =
            |name: &str| file.parent_pool().get_message_by_name(name).filter(|found| found.parent_file() == *file);
        find(name)
            .or_else(|| find(&join(file.package_name(), name)))
            .ok_or_else(|| Violation::new("", format!("the schema declares no message {name}")))
    }
}

/// The text to store for a file that cannot be linked. Fails if it is evidently no `.proto` text.
pub(super) fn verbatim(text: &str) -> Result<String, Violation> {
    let tokens = crate::tokens_of(text);
    let is_plausible = tokens.ends_with([';', '}']) && tokens.starts_with(|first: char| first.is_ascii_lowercase());
    let stored = || if has_disputed_indexes(text) { indexes::marked(text) } else { text.to_owned() };
    is_plausible.then(stored).ok_or_else(|| Violation::new("", "the schema is no .proto text"))
}

/// Joins two parts of a path, either of which may be empty.
fn join(outer: &str, inner: &str) -> String {
    let dot = if outer.is_empty() || inner.is_empty() { "" } else { "." };
    format!("{outer}{dot}{inner}")
}

#[cfg(test)]
mod tests;
