//! A record that is given as JSON. Unlike in `serde_json::Value`, a number keeps its digits.

use crate::json::check_unique_keys;
use crate::{check_limit, Violation, DECODED_BYTES_MAX, NESTING_MAX};
use serde::de::IgnoredAny;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

/// A list or a union's label adds brackets, but no level of the record.
const BRACKETS_MAX: usize = 2 * NESTING_MAX;

pub type Members<'a> = BTreeMap<Cow<'a, str>, Json<'a>>;

pub enum Json<'a> {
    Null,
    Bool(bool),
    Number(&'a str),
    String(Cow<'a, str>),
    Array(Vec<Json<'a>>),
    Object(Members<'a>),
}

impl<'a> Json<'a> {
    /// Refuses duplicate keys.
    pub fn parse(text: &'a str) -> Result<Json<'a>, Violation> {
        check_limit("the size of the JSON in bytes", text.len(), DECODED_BYTES_MAX)?;
        serde_json::from_str::<IgnoredAny>(text).map_err(invalid)?;
        let json = Tokens(text).value(1)?;
        check_unique_keys(text).map(|()| json)
    }

    /// For an error.
    pub fn describe(&self) -> String {
        let excerpt = |text: &str| text[..text.floor_char_boundary(128)].to_owned();
        match self {
            Json::Array(_) => "an array".to_owned(),
            Json::Object(_) => "an object".to_owned(),
            Json::String(text) => format!("{:?}", excerpt(text)),
            scalar => excerpt(&scalar.to_string()),
        }
    }
}

impl fmt::Display for Json<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let quoted = |text: &str| serde_json::Value::from(text);
        match self {
            Json::Null => f.write_str("null"),
            Json::Bool(flag) => write!(f, "{flag}"),
            Json::Number(digits) => f.write_str(digits),
            Json::String(text) => write!(f, "{}", quoted(text)),
            Json::Array(items) => write!(f, "[{}]", Vec::from_iter(items.iter().map(Json::to_string)).join(",")),
            Json::Object(members) => {
                let members = members.iter().map(|(key, value)| format!("{}:{value}", quoted(key)));
                write!(f, "{{{}}}", Vec::from_iter(members).join(","))
            }
        }
    }
}

/// The caller knows the line in the user's input, which the parser's "line 1" would contradict.
pub fn invalid(error: serde_json::Error) -> Violation {
    let position = format!(" at line {} column {}", error.line(), error.column());
    Violation::new("", format!("invalid JSON: {}", error.to_string().trim_end_matches(&position)))
}

/// The unread part of valid JSON.
struct Tokens<'a>(&'a str);

impl<'a> Tokens<'a> {
    /// The first byte of the next token, other than a comma or colon.
    fn peek(&mut self) -> Option<u8> {
        self.0 = self.0.trim_start_matches([' ', '\t', '\r', '\n', ',', ':']);
        self.0.bytes().next()
    }

    fn take(&mut self, len: usize) -> &'a str {
        let (token, rest) = self.0.split_at(len);
        self.0 = rest;
        token
    }

    fn value(&mut self, depth: usize) -> Result<Json<'a>, Violation> {
        let first = self.peek();
        if first == Some(b'"') {
            return self.string().map(Json::String);
        }
        if !matches!(first, Some(b'[' | b'{')) {
            let len = self.0.find([' ', '\t', '\r', '\n', ',', ']', '}']).unwrap_or(self.0.len());
            return Ok(match self.take(len) {
                "null" => Json::Null,
                word @ ("true" | "false") => Json::Bool(word == "true"),
                digits => Json::Number(digits),
            });
        }
        check_limit("the nesting of the JSON", depth, BRACKETS_MAX)?;
        let (is_array, mut items, mut members) = (self.take(1) == "[", Vec::new(), Members::new());
        while !matches!(self.peek(), Some(b']' | b'}')) {
            match is_array {
                true => items.push(self.value(depth + 1)?),
                false => _ = members.insert(self.string()?, self.value(depth + 1)?),
            }
        }
        self.take(1);
        Ok(if is_array { Json::Array(items) } else { Json::Object(members) })
    }

    fn string(&mut self) -> Result<Cow<'a, str>, Violation> {
        let (bytes, mut end) = (self.0.as_bytes(), 1);
        while bytes[end] != b'"' {
            end += 1 + usize::from(bytes[end] == b'\\');
        }
        match self.take(end + 1) {
            quoted if quoted.contains('\\') => serde_json::from_str(quoted).map(Cow::Owned).map_err(invalid),
            quoted => Ok(quoted[1..end].into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};
    use serde_json::Value;

    #[test]
    fn damaged_json_is_refused_or_means_what_it_means_to_serde() {
        let text =
            Vec::from_iter(r#" {"a" : [1.50,-2e3 ,true,[],{ }],"é\"\\":{"b":null,"":"\u00e9,]"},"c":false}"#.chars());
        let mut accepted = 0;
        for seed in 0..3_000 {
            let (random, mut text) = (&mut StdRng::seed_from_u64(seed), text.clone());
            let [from, to] = [(); 2].map(|()| random.gen_range(0..text.len()));
            text[to] = text[from];
            let text = String::from_iter(text);
            let expected = serde_json::from_str::<Value>(&text).ok();
            match Json::parse(&text) {
                Ok(json) => assert_eq!(serde_json::from_str(&json.to_string()).ok(), expected, "{text}"),
                Err(error) => assert!(expected.is_none() || error.rule.contains("duplicate"), "{text}: {error}"),
            }
            accepted += usize::from(expected.is_some());
        }
        assert!(accepted > 100);
    }
}
