//! Parses JSON records, either one per line as `read -o json` prints them, or in any other layout.
//!
//! The parser buffers only one record at a time, even in an array on a single line. Errors include line and column.

use super::block::{Block, Extra, Header, Messages, RecordSpans, Span};
use super::elsewhere::{self, Rejection, Schemas};
use super::objects::{Members, ObjectRules};
use super::{encoding, InputError};
use balsa_client::json_record::{bytes_of, Encoding, JsonRecord};
use balsa_common::ids::TimestampMs;
use balsa_common::limits::{BATCH_BYTES_MAX, RECORD_HEADERS_MAX, RECORD_KEY_BYTES_MAX};
use bytes::{Buf, BytesMut};
use memchr::memchr3;
use std::borrow::Cow;

/// The longest text of one record, if each escape counts as one byte. It leaves room for base64.
const RECORD_TEXT_BYTES_MAX: usize = 2 * BATCH_BYTES_MAX;
/// By how much `\u0000` is longer than its byte.
const ESCAPE_EXTRA_BYTES_MAX: usize = 5;

const SHAPE: &str = r#"a record is {"key":"k","value":"v"}"#;

/// How records in JSON are taken.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct JsonRules {
    /// Each record goes to the partition that it names; the topic has so many.
    pub(crate) partitions_kept: Option<u32>,
    /// Another run must find the same records in the same order, which is not so if several partitions were read
    /// together.
    pub(crate) repeatable: bool,
}

/// A place in the input.
#[derive(Clone, Copy, Debug)]
struct At {
    line: u64,
    column: u64,
}

/// Cuts a stream of bytes into records.
#[derive(Debug)]
pub(super) struct Json {
    rules: JsonRules,
    /// Set if each object is a value, instead of a record with a key and a value.
    objects: Option<ObjectRules>,
    has_objects: bool,
    pub(super) schemas: Schemas,
    /// How far the buffer was looked through.
    looked: usize,
    line: u64,
    /// Bytes of this line before `looked`.
    column: u64,
    list: List,
    open: Option<Open>,
    /// The partition that the records were read from, as far as they say.
    source: Option<u32>,
}

/// Records may stand in a list.
#[derive(Debug)]
enum List {
    Outside,
    Begun(At),
    BehindRecord(At),
    BehindComma(At),
}

/// The record under way.
#[derive(Debug)]
struct Open {
    start: usize,
    at: At,
    depth: u32,
    in_text: bool,
    escapes: usize,
}

impl Json {
    pub(super) fn new(rules: JsonRules) -> Json {
        Json {
            rules,
            objects: None,
            has_objects: false,
            schemas: Schemas::default(),
            looked: 0,
            line: 1,
            column: 0,
            list: List::Outside,
            open: None,
            source: None,
        }
    }

    pub(super) fn of_objects(rules: ObjectRules) -> Json {
        Json { objects: Some(rules), ..Json::new(JsonRules::default()) }
    }

    /// Takes all whole records.
    pub(super) fn take(&mut self, rest: &mut BytesMut, ended: bool) -> Result<Option<Block>, InputError> {
        let (mut block, mut bytes) = (Block::default(), Vec::new());
        while self.looked < rest.len() {
            let Some(open) = &mut self.open else {
                self.look_between(rest[self.looked])?;
                continue;
            };
            if !open.reaches_end(rest, &mut self.looked, &mut self.line, &mut self.column) {
                break;
            }
            let (start, at) = (open.start, open.at);
            self.open = None;
            let text = &rest[start..self.looked];
            if let Some(objects) = &self.objects {
                let members = serde_json::from_slice(text).map_err(|error| misread(text, at, &error))?;
                if !std::mem::replace(&mut self.has_objects, true) {
                    block.doubts.extend(objects.doubt(&members));
                }
                objects.add((text, &members), at.line, &mut bytes, &mut block)?;
            } else {
                self.record(text, at, &mut bytes, &mut block)?;
            }
            if let List::Begun(begun) | List::BehindComma(begun) = self.list {
                self.list = List::BehindRecord(begun);
            }
        }
        let done = self.open.as_ref().map_or(self.looked, |open| open.start);
        rest.advance(done);
        self.looked -= done;
        if let Some(open) = &mut self.open {
            open.start = 0;
            let escaped_bytes = ESCAPE_EXTRA_BYTES_MAX * open.escapes.min(BATCH_BYTES_MAX);
            if ended || rest.len() > RECORD_TEXT_BYTES_MAX + escaped_bytes {
                return Err(match self.objects {
                    Some(_) => unfinished::<Members<'_>>(rest, open.at, ended),
                    None => unfinished::<JsonRecord<'_>>(rest, open.at, ended),
                });
            }
        }
        if let (true, List::Begun(at) | List::BehindRecord(at) | List::BehindComma(at)) = (ended, &self.list) {
            return Err(wrong(*at, "the list that begins here is not closed: is the input truncated?"));
        }
        block.bytes = bytes.into();
        Ok((!block.places.is_empty()).then_some(block))
    }

    /// One byte outside of all records.
    fn look_between(&mut self, byte: u8) -> Result<(), InputError> {
        let at = At { line: self.line, column: self.column + 1 };
        let problem = match (byte, &self.list) {
            (b' ' | b'\t' | b'\r' | b'\n', _) => None,
            (b'{', List::BehindRecord(_)) => Some("a comma is missing before this record".to_string()),
            (b'{', _) => {
                self.open = Some(Open { start: self.looked, at, depth: 0, in_text: false, escapes: 0 });
                return Ok(());
            }
            (b'[', List::Outside) => {
                self.list = List::Begun(at);
                None
            }
            (b',', List::BehindRecord(begun)) => {
                self.list = List::BehindComma(*begun);
                None
            }
            (b']', List::Begun(_) | List::BehindRecord(_)) => {
                self.list = List::Outside;
                None
            }
            (b',', List::Outside) => Some("commas between records are only allowed in a list [...]".to_string()),
            (b']', List::BehindComma(_)) => Some("the list has a trailing comma: remove it".to_string()),
            _ if self.objects.is_some() => Some(format!("expected a JSON object, found '{}'", byte.escape_ascii())),
            (byte, _) if byte.is_ascii_graphic() => {
                Some(format!("expected a record, found {:?}; {SHAPE}", char::from(byte)))
            }
            _ => Some(format!("expected a record; {SHAPE}")),
        };
        self.looked += 1;
        (self.line, self.column) = if byte == b'\n' { (self.line + 1, 0) } else { (self.line, self.column + 1) };
        problem.map_or(Ok(()), |problem| Err(wrong(at, problem)))
    }

    fn parse(&self, text: &[u8], at: At) -> Result<(JsonRecord<'static>, Messages), InputError> {
        let has_schema = self.schemas.key || self.schemas.value;
        let strict_error = match (!has_schema).then(|| serde_json::from_slice(text)) {
            Some(Ok(record)) => return Ok((record, Messages::default())),
            Some(Err(error)) => Some(error),
            None => None,
        };
        elsewhere::record(text, self.schemas).map_err(|rejection| match rejection {
            Rejection::Invalid(error) => misread(text, at, &strict_error.unwrap_or(error)),
            Rejection::Unfit { part, problem } => InputError::Unfit { line: at.line, part, problem: problem.into() },
        })
    }

    fn record(&mut self, text: &[u8], at: At, bytes: &mut Vec<u8>, block: &mut Block) -> Result<(), InputError> {
        let (record, messages) = self.parse(text, at)?;
        let partition_kept =
            self.partition_of(&record).map_err(|problem| InputError::Invalid { line: at.line, problem })?;
        let begun = bytes.len();
        let mut put = |name: &str, part: Option<Cow<'_, str>>, is_json: bool| -> Result<Option<Span>, InputError> {
            let Some(part) = part else { return Ok(None) };
            let start = bytes.len();
            let encoding = record.encoding.filter(|_| !is_json);
            bytes.extend(decoded(name, part, encoding).map_err(|problem| wrong(at, problem))?);
            Ok(Some(Span::from(start..bytes.len())))
        };
        let key = put("key", record.key, self.schemas.key)?;
        let value = put("value", record.value, self.schemas.value)?;
        if let Some(len) = key.map(Span::len).filter(|len| *len > RECORD_KEY_BYTES_MAX) {
            return Err(InputError::KeyTooLong { line: at.line, len, max: RECORD_KEY_BYTES_MAX });
        }
        let len = bytes.len() - begun;
        if len > BATCH_BYTES_MAX {
            return Err(wrong(at, format!("key and value are {len} bytes; at most {BATCH_BYTES_MAX} are allowed")));
        }
        let (field, timestamp) =
            record.create_time.map_or(("timestamp", record.timestamp), |time| ("create_time", Some(time)));
        if timestamp.is_some_and(|timestamp| timestamp > i64::MAX as u64) {
            return Err(wrong(at, format!("{field:?} is not a time in milliseconds")));
        }
        if record.headers.len() > RECORD_HEADERS_MAX {
            let problem = format!("{} headers; at most {RECORD_HEADERS_MAX} are allowed", record.headers.len());
            return Err(wrong(at, problem));
        }
        let headers = record.headers.into_iter().map(|header| {
            let value = header.value.map(|value| decoded("a header's value", value, header.encoding)).transpose()?;
            Ok((header.key.into_owned(), value))
        });
        let headers: Result<Vec<Header>, String> = headers.collect();
        let headers = headers.map_err(|problem| wrong(at, problem))?;
        block.places.push(RecordSpans { line: at.line, key, value });
        block.extras.push(Extra { partition_kept, timestamp: timestamp.map(TimestampMs), headers, messages });
        Ok(())
    }

    /// The partition that a record is to be kept in.
    fn partition_of(&mut self, record: &JsonRecord<'_>) -> Result<Option<u32>, String> {
        let Some(count) = self.rules.partitions_kept else {
            let source = record.partition.or(self.source);
            if self.rules.repeatable && self.source.is_some() && self.source != source {
                return Err("the input mixes records of several partitions, whose order can change between runs, so \
                 --session cannot resume it: add --keep-partitions, or append them from a file"
                    .to_string());
            }
            self.source = source;
            return Ok(None);
        };
        let way_out = "without --keep-partitions the key selects the partition";
        match record.partition {
            None => Err(format!("the record has no \"partition\" field; {way_out}")),
            Some(partition) if partition >= count => Err(format!(
                "there is no partition {partition}, the topic has {count}: `balsa topic alter` adds partitions; \
                 {way_out}"
            )),
            kept => Ok(kept),
        }
    }
}

impl Open {
    /// Advances to the record's end, or as far as there are bytes. Returns whether it reached the end.
    fn reaches_end(&mut self, bytes: &[u8], looked: &mut usize, line: &mut u64, column: &mut u64) -> bool {
        while let Some(rest) = bytes.get(*looked..).filter(|rest| !rest.is_empty()) {
            let skipped = if self.in_text { memchr3(b'"', b'\\', b'\n', rest).unwrap_or(rest.len()) } else { 0 };
            let mut step = skipped + 1;
            match (self.in_text, rest.get(skipped)) {
                (_, None) => step = skipped,
                // What is escaped comes with the next bytes.
                (true, Some(b'\\')) if skipped + 1 == rest.len() => {
                    (*looked, *column) = (*looked + skipped, *column + skipped as u64);
                    return false;
                }
                (true, Some(b'\\')) => {
                    step += 1;
                    self.escapes += 1;
                }
                (_, Some(b'"')) => self.in_text = !self.in_text,
                (false, Some(b'{' | b'[')) => self.depth += 1,
                (false, Some(b'}' | b']')) => self.depth -= 1,
                (in_text, Some(b'\n')) => {
                    (*looked, *line, *column) = (*looked + step, *line + 1, 0);
                    // A string cannot span lines: the quote is missing, and what follows would be misread.
                    if in_text {
                        return true;
                    }
                    continue;
                }
                _ => {}
            }
            (*looked, *column) = (*looked + step, *column + step as u64);
            if self.depth == 0 {
                return true;
            }
        }
        false
    }
}

fn decoded(name: &str, text: Cow<'_, str>, encoding: Option<Encoding>) -> Result<Vec<u8>, String> {
    bytes_of(text, encoding)
        .map_err(|error| format!("{name} is not valid base64, which \"encoding\" specifies: {error}"))
}

fn wrong(at: At, problem: impl Into<String>) -> InputError {
    InputError::Json { line: at.line, column: at.column, problem: problem.into() }
}

/// What is wrong with a record that the input ends in, or that is longer than any.
fn unfinished<'a, T: serde::Deserialize<'a>>(text: &'a [u8], at: At, ended: bool) -> InputError {
    match serde_json::from_slice::<T>(text) {
        Err(error) if !error.is_eof() => misread(text, at, &error),
        _ if ended => wrong(at, "the record that begins here is not closed: is the input truncated?"),
        _ => wrong(at, format!("the record that begins here is longer than {RECORD_TEXT_BYTES_MAX} bytes")),
    }
}

/// The parser's complaint, at its place in the whole input.
fn misread(text: &[u8], at: At, error: &serde_json::Error) -> InputError {
    let message = error.to_string();
    let position = format!(" at line {} column {}", error.line(), error.column());
    let mut problem = message.strip_suffix(&position).unwrap_or(&message).to_string();
    if str::from_utf8(text).is_err_and(|invalid| invalid.error_len().is_some()) {
        problem = encoding::INVALID.to_owned();
    } else if problem.contains("missing field `value`") {
        problem.push_str("; null makes a tombstone");
    }
    let (mut below, mut bytes) = (error.line().saturating_sub(1), error.column());
    if bytes == 0 && below > 0 {
        // Behind a line end within a text: it is the line before that is wrong.
        below -= 1;
        bytes = usize::MAX;
    }
    let line = text.split(|byte| *byte == b'\n').nth(below).unwrap_or_default();
    // Characters, as editors count them.
    let chars = line[..bytes.min(line.len())].iter().filter(|byte| **byte & 0xc0 != 0x80).count().max(1) as u64;
    let column = if below == 0 { at.column - 1 + chars } else { chars };
    let line = at.line + below as u64;
    wrong(At { line, column }, problem)
}
