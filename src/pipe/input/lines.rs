//! Parses one record per line, optionally split into key and value.
//!
//! By default a value keeps every byte of its line. A byte-order mark or a `\r` before the newline is invisible, so the
//! parser warns about it and keeps it out of keys.

use super::block::{Block, RecordSpans, Span};
use super::elsewhere::Schemas;
use super::head::BYTE_ORDER_MARK;
use super::{objects, InputError};
use balsa_common::limits::{BATCH_BYTES_MAX, RECORD_KEY_BYTES_MAX};
use bytes::{Buf, BytesMut};
use memchr::{memchr, memchr_iter, memmem, memrchr};
use std::ops::Range;

/// How lines become records.
#[derive(Clone, Debug, Default)]
pub(crate) struct LineRules {
    pub(crate) key: LineKey,
    pub(crate) traces: Traces,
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

/// What becomes of a byte-order mark and of `\r` before line ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Traces {
    /// Values keep them, and the user is told.
    #[default]
    Told,
    /// They are left out.
    Dropped,
    /// They are bytes like all others, of keys as well.
    Meant,
}

/// Cuts a stream of bytes into lines.
#[derive(Debug)]
pub(super) struct Lines {
    key: LineKey,
    traces: Traces,
    line: u64,
    /// Said once, of the first line that has it.
    told_of_cr: bool,
    told_of_quotes: bool,
    /// A schema validates each value, so JSON that spans lines is an error instead of a warning.
    has_schema: bool,
    /// For the next block.
    warnings: Vec<String>,
}

impl Lines {
    pub(super) fn new(rules: &LineRules) -> Lines {
        let (key, traces) = (rules.key.clone(), rules.traces);
        Lines {
            key,
            traces,
            line: 0,
            told_of_cr: false,
            told_of_quotes: false,
            has_schema: false,
            warnings: Vec::new(),
        }
    }

    pub(super) fn expect(&mut self, schemas: Schemas) {
        (self.told_of_quotes, self.has_schema) = (schemas.key, schemas.value);
    }

    pub(super) fn is_keyed(&self) -> bool {
        !matches!(self.key, LineKey::None)
    }

    /// Looks at the first bytes, which hold the mark if there is one.
    pub(super) fn begin(&mut self, rest: &mut BytesMut) {
        let marked = rest.starts_with(BYTE_ORDER_MARK);
        match self.traces {
            Traces::Meant => return,
            Traces::Told if marked && !self.is_keyed() => self.warn(
                "begins with a byte-order mark, which the first record keeps: --text strips it, --raw silences \
                 this warning",
            ),
            Traces::Told if marked => {
                self.warn("begins with a byte-order mark; it is stripped from the first key (--raw keeps it)");
                rest.advance(BYTE_ORDER_MARK.len());
            }
            Traces::Dropped if marked => rest.advance(BYTE_ORDER_MARK.len()),
            Traces::Told | Traces::Dropped => {}
        }
        if !self.has_schema && objects::starts_document(rest) {
            self.warn(&format!(
                "looks like a JSON array or indented JSON, but each line becomes a record: {} (--raw silences this warning)",
                objects::ADVICE
            ));
        }
        if memchr(0, rest).is_some() {
            self.warn("contains zero bytes and may be a binary file (--raw silences this warning)");
        }
    }

    fn warn(&mut self, text: &str) {
        self.warnings.push(text.to_string());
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
            let ends_in_crlf = end < bytes.len() && whole[start..end].ends_with(b"\r");
            if ends_in_crlf && self.traces == Traces::Told && !self.told_of_cr {
                self.told_of_cr = true;
                let line = self.line;
                self.warn(&format!(
                    "has lines that end in \\r\\n, as Windows writes them (line {line} is the first), and \
                     records keep the \\r: --text strips it, --raw silences this warning"
                ));
            }
            self.record(whole, start..end, &mut block)?;
            start = end + 1;
        }
        let one_line = ended && self.line == 1 && self.traces != Traces::Meant;
        if one_line && memchr(b'\r', whole.trim_ascii_end()).is_some() {
            self.warn("uses only \\r as a line ending, so it becomes one record: convert it with `tr '\\r' '\\n'`");
        }
        block.warnings = std::mem::take(&mut self.warnings);
        block.bytes = bytes;
        Ok(Some(block))
    }

    /// Adds the record that a line is, if it is one.
    fn record(&mut self, bytes: &[u8], line: Range<usize>, block: &mut Block) -> Result<(), InputError> {
        let Range { start, end } = line;
        if line.len() > BATCH_BYTES_MAX {
            return Err(too_long(self.line));
        }
        let has_cr = self.traces != Traces::Meant && bytes[start..end].ends_with(b"\r");
        let text = &bytes[start..end - usize::from(has_cr)];
        let end = if self.traces == Traces::Dropped { start + text.len() } else { end };
        let (key, value) = match &self.key {
            LineKey::None => (None, start..end),
            _ if self.is_blank(text) => {
                block.blank += 1;
                return Ok(());
            }
            LineKey::Before(separator) => {
                let needle = separator.needle();
                let at = separator.find(&bytes[start..end]).ok_or_else(|| InputError::NoSeparator {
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
        if let Some(key) = key.as_ref().filter(|_| self.traces != Traces::Meant && !self.told_of_quotes) {
            self.check_quotes(&bytes[line], key.start - start..key.end - start);
        }
        block.places.push(RecordSpans { line: self.line, key: key.map(Span::from), value: Some(value.into()) });
        Ok(())
    }

    /// Warns if a CSV parser would find another key.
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
        self.told_of_quotes = true;
        self.warn(&format!(
            "has quoted fields: line {} {problem}, and its key is `{}`. Use --csv --key-field NAME for CSV, or \
             --key-field NAME for JSON (--raw silences this warning)",
            self.line,
            beginning(&line[key])
        ));
    }

    fn is_blank(&self, text: &[u8]) -> bool {
        text.is_empty() || (self.traces != Traces::Meant && text.trim_ascii().is_empty())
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
pub(super) fn beginning(line: &[u8]) -> String {
    const CHARS_MAX: usize = 40;
    let text = String::from_utf8_lossy(&line[..line.len().min(4 * CHARS_MAX + 4)]);
    let shown: String = text.chars().take(CHARS_MAX).collect();
    if shown.len() < line.len() {
        shown + "..."
    } else {
        shown
    }
}
