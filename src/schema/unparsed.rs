//! Schemas that Balsa cannot parse. Another registry has accepted them, so an import stores them as they are.

use crate::{protobuf, value, Format, Violation};
use serde::de::IgnoredAny;

/// The text to store.
///
/// # Errors
/// If no registry would store it in this format. An id is never used again, so a wrong `schemaType` must not take it.
pub fn storable_text(format: Format, text: &str) -> Result<String, Violation> {
    match format {
        Format::Protobuf => protobuf::verbatim(text),
        Format::Avro | Format::Json => {
            serde_json::from_str::<IgnoredAny>(text).map(|_| text.to_owned()).map_err(value::invalid)
        }
    }
}

/// A schema in any format, without comments and without whitespace outside strings.
#[must_use]
pub fn tokens_of(mut rest: &str) -> String {
    let mut tokens = String::with_capacity(rest.len());
    while let Some(first) = rest.chars().next() {
        let (len, is_token) = match first {
            '/' if rest.starts_with("//") => (rest.find('\n'), false),
            '/' if rest.starts_with("/*") => (rest.find("*/").map(|end| end + 2), false),
            '"' | '\'' => (protobuf::string_length(rest, first), true),
            _ => (Some(first.len_utf8()), !first.is_whitespace()),
        };
        let (token, after) = rest.split_at(len.unwrap_or(rest.len()));
        tokens.extend(is_token.then_some(token));
        rest = after;
    }
    tokens
}
