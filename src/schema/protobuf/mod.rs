//! Protobuf schemas, given as `.proto` text or as a `FileDescriptorProto` in base64.
//!
//! `protox` parses and `prost-reflect` links. Both trust their input, so `source` and `validate` check it first.

mod built_in;
mod compatibility;
mod decoder;
mod exact;
mod link;
mod options;
mod print;
mod record;
mod source;
mod validate;

use base64::prelude::{Engine, BASE64_STANDARD};
use prost_reflect::FileDescriptor;

use super::json::{check_unique_keys, within};
use super::{check_limit, Referenced, Violation, DECODED_BYTES_MAX, NESTING_MAX, SCHEMA_BYTES_MAX, VIOLATIONS_MAX};

/// One Protobuf file, linked with its imports.
pub struct ProtobufSchema {
    file: FileDescriptor,
}

impl ProtobufSchema {
    pub(super) fn parse(text: &str, references: &[Referenced<'_>]) -> Result<ProtobufSchema, Violation> {
        let imports = link::Linker::new(references)?;
        let file = imports.clone().link(text)?;
        let canonical = print::file(&file, false);
        if canonical.len() > SCHEMA_BYTES_MAX {
            return Err(Violation::new(
                "",
                format!("the canonical text exceeds the limit of {SCHEMA_BYTES_MAX} bytes"),
            ));
        }
        // The registry stores the canonical text. Parsing it here refuses a descriptor that no valid text can express.
        Ok(ProtobufSchema { file: if canonical == text { file } else { imports.link(&canonical)? } })
    }

    pub(super) fn canonical(&self, normalize: bool) -> String {
        print::file(&self.file, normalize)
    }

    pub(super) fn serialized(&self) -> String {
        BASE64_STANDARD.encode(self.file.encode_to_vec())
    }

    pub(super) fn incompatibilities(&self, writer: &ProtobufSchema) -> Vec<Violation> {
        compatibility::check(&self.file, &writer.file)
    }

    pub(super) fn decode(&self, payload: &[u8]) -> Result<String, Violation> {
        record::decode(&self.file, payload)
    }

    pub(super) fn message_of(&self, payload: &[u8]) -> Option<String> {
        record::split(&self.file, payload).map(|(message, _)| message.full_name().to_owned())
    }

    pub(super) fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, Violation> {
        record::encode(&self.file, json, message)
    }
}

/// Joins two parts of a path, either of which may be empty.
fn join(outer: &str, inner: &str) -> String {
    let dot = if outer.is_empty() || inner.is_empty() { "" } else { "." };
    format!("{outer}{dot}{inner}")
}

#[cfg(test)]
mod tests;
