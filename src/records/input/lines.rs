//! Parses one record per line, optionally split into key and value.
//!
//! A line ends with `\n` or `\r\n`. Its other bytes are kept as they are, unless it is known to be text.

use super::block::{Block, RecordSpans, Span};
use super::elsewhere::Schemas;
use super::{encoding, objects, InputError};
use balsa_common::limits::{BATCH_BYTES_MAX, RECORD_KEY_BYTES_MAX};
use bytes::BytesMut;
use memchr::{memchr, memchr_iter, memmem, memrchr};
use std::ops::Range;

/// How lines become records.
#[derive(Clone, Debug, Default)]
pub(crate) struct LineRules {
    pub(crate) key: LineKey,
    pub(crate) content: Content,
}

/// Where a line's key stands.
#[derive(Clone, Debug, Default)]
pub(crate) enum LineKey {
    /// Nowhere: blank lines are records as well.
    #[default]
    None,
    /// Before the first separator; the value is what follows it.
    Before(Separator),
    /// In this field, counted from 1; the value is the whole line. Without a separator fields are words, divided by any
    /// number of blanks and tabs.
    Field { number: usize, separator: Option<Separator> },
}

/// What stands between cells, with its search prepared.
type Separator = Box<memmem::Finder<'static>>;

pub(crate) fn separator(text: &str) -> Separator {
    Box::new(memmem::Finder::new(text).into_owned())
}

/// What the lines consist of.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Content {
    /// Any bytes, such as those of a log that mixes encodings.
    #[default]
    Bytes,
    /// Valid text.
    Text,
    /// Any bytes, also a byte-order mark and a `\r` at the end. Nothing is refused.
    Raw,
}

/// Cuts a stream of bytes into lines.
#[derive(Debug)]
pub(super) struct Lines {
    key: LineKey,
    content: Content,
    line: u64,
    /// A key schema needs them, or they are already in doubt.
    accepts_quotes: bool,
    /// A schema validates each value, and has its own error for JSON that spans lines.
    has_schema: bool,
    /// For the next block.
    doubts: Vec<String>,
}

impl Lines {
    pub(super) fn new(rules: &LineRules) -> Lines {
        Lines {
            key: rules.key.clone(),
            content: rules.content,
            line: 0,
            accepts_quotes: rules.content == Content::Raw,
            has_schema: false,
            doubts: Vec::new(),
        }
    }

    pub(super) fn expect(&mut self, schemas: Schemas) {
        self.accepts_quotes |= schemas.key;
        self.has_schema = schemas.value;
    }

    /// Looks at the first bytes.
    pub(super) fn begin(&mut self, start: &[u8], has_encoding: bool) {
        if has_encoding {
            self.content = Content::Text;
        }
        if !self.has_schema && objects::starts_document(start) {
            self.doubts.push(format!(
                "looks like a JSON array or indented JSON, but each line would become a record: {}",
                objects::ADVICE
            ));
        }
    }

    /// Takes all whole lines; the last line of the input needs no line end.
    pub(super) fn take(&mut self, rest: &mut BytesMut, ended: bool) -> Result<Option<Block>, InputError> {
        let end = if ended { rest.len() } else { memrchr(b'\n', rest).map_or(0, |at| at + 1) };
        if end == 0 {
            // Refused before it fills the memory.
            return if rest.len() > BATCH_BYTES_MAX { Err(too_long(self.line + 1)) } else { Ok(None) };
        }
        let bytes = rest.split_to(end).freeze();
        let whole = bytes.strip_suffix(b"\n").unwrap_or(&bytes);
        let (mut start, mut block) = (0, Block::default());
        for end in memchr_iter(b'\n', whole).chain([whole.len()]) {
            self.line += 1;
            self.record(whole, start..end, &mut block)?;
            start = end + 1;
        }
        let one_line = ended && self.line == 1 && self.content != Content::Raw;
        if one_line && memchr(b'\r', whole.trim_ascii_end()).is_some() {
            let doubt =
                "uses only \\r as a line ending, so it would become one record: convert it with `tr '\\r' '\\n'`";
            self.doubts.push(doubt.to_owned());
        }
        block.doubts = std::mem::take(&mut self.doubts);
        block.bytes = bytes;
        Ok(Some(block))
    }

    /// Adds the record that a line is, if it is one.
    fn record(&mut self, bytes: &[u8], line: Range<usize>, block: &mut Block) -> Result<(), InputError> {
        let Range { start, end } = line;
        if line.len() > BATCH_BYTES_MAX {
            return Err(too_long(self.line));
        }
        let end = end - usize::from(self.content != Content::Raw && bytes[start..end].ends_with(b"\r"));
        let text = &bytes[start..end];
        if self.content == Content::Text && str::from_utf8(text).is_err() {
            return Err(InputError::Invalid { line: self.line, problem: encoding::INVALID.to_owned() });
        }
        let (key, value) = match &self.key {
            LineKey::None => (None, start..end),
            _ if self.is_blank(text) => {
                block.blank += 1;
                return Ok(());
            }
            LineKey::Before(separator) => {
                let needle = separator.needle();
                let at = separator.find(text).ok_or_else(|| InputError::NoSeparator {
                    line: self.line,
                    separator: String::from_utf8_lossy(needle).into_owned(),
                    text: beginning(text),
                })?;
                (Some(start..start + at), start + at + needle.len()..end)
            }
            LineKey::Field { number, separator } => {
                let field = field(text, *number, separator.as_deref());
                let missing = || InputError::NoField { line: self.line, field: *number, text: beginning(text) };
                let field = field.ok_or_else(missing)?;
                (Some(start + field.start..start + field.end), start..end)
            }
        };
        let len = key.as_ref().map_or(0, Range::len);
        if len > RECORD_KEY_BYTES_MAX {
            return Err(InputError::KeyTooLong { line: self.line, len, max: RECORD_KEY_BYTES_MAX });
        }
        if let Some(key) = key.as_ref().filter(|_| !self.accepts_quotes) {
            self.check_quotes(&bytes[line], key.start - start..key.end - start);
        }
        block.places.push(RecordSpans { line: self.line, key: key.map(Span::from), value: Some(value.into()) });
        Ok(())
    }

    /// Notices if a CSV parser would find another key.
    fn check_quotes(&mut self, line: &[u8], key: Range<usize>) {
        if memchr(b'"', &line[..key.end]).is_none() {
            return;
        }
        let problem = match &self.key {
            LineKey::Before(separator) | LineKey::Field { separator: Some(separator), .. } => {
                if quoted(line).any(|part| part.start < key.end && separator.find(&line[part]).is_some()) {
                    "is split inside quotes"
                } else if line[key.clone()].starts_with(b"\"") {
                    "keeps its quotes"
                } else {
                    return;
                }
            }
            // A word from the middle of quotes is usually intended, like the path in a web server's log.
            _ if quoted(line).any(|part| key.contains(&part.start) != key.contains(&part.end)) => {
                "is split inside quotes"
            }
            _ => return,
        };
        self.accepts_quotes = true;
        self.doubts.push(format!(
            "has quoted fields: line {} {problem}, and its key would be `{}`. Use --csv --key-field NAME for CSV, or \
             --key-field NAME for JSON",
            self.line,
            beginning(&line[key])
        ));
    }

    fn is_blank(&self, text: &[u8]) -> bool {
        text.is_empty() || (self.content != Content::Raw && text.trim_ascii().is_empty())
    }
}

/// The ranges from each opening quote to its closing quote.
fn quoted(line: &[u8]) -> impl Iterator<Item = Range<usize>> + '_ {
    let mut quotes = memchr_iter(b'"', line);
    std::iter::from_fn(move || Some(quotes.next()?..quotes.next()?))
}

fn too_long(line: u64) -> InputError {
    InputError::LineTooLong { line, max: BATCH_BYTES_MAX }
}

/// Where the n-th field of a line stands.
fn field(line: &[u8], number: usize, separator: Option<&memmem::Finder<'_>>) -> Option<Range<usize>> {
    let Some(separator) = separator else { return word(line, number) };
    let mut start = 0;
    for _ in 1..number {
        start += separator.find(&line[start..])? + separator.needle().len();
    }
    let end = separator.find(&line[start..]).map_or(line.len(), |at| start + at);
    Some(start..end)
}

/// Where the n-th word of a line stands.
fn word(line: &[u8], number: usize) -> Option<Range<usize>> {
    let is_gap = |byte: &u8| matches!(byte, b' ' | b'\t');
    let mut start = 0;
    for left in (0..number).rev() {
        start += line[start..].iter().position(|byte| !is_gap(byte))?;
        let end = line[start..].iter().position(is_gap).map_or(line.len(), |at| start + at);
        if left == 0 {
            return Some(start..end);
        }
        start = end;
    }
    None
}

/// Enough of a line to find it by.
pub(crate) fn beginning(line: &[u8]) -> String {
    const CHARS_MAX: usize = 40;
    let text = String::from_utf8_lossy(&line[..line.len().min(4 * CHARS_MAX + 4)]);
    let shown: String = text.chars().take(CHARS_MAX).collect();
    if shown.len() < line.len() {
        shown + "..."
    } else {
        shown
    }
}
