//! Splits CSV into rows and cells with `csv-core`, and detects the delimiter.
//!
//! The library accepts any input, so a missing quote would silently merge rows. This module rejects that.

use super::invalid;
use crate::input::InputError;
use balsa_common::limits::BATCH_BYTES_MAX;
use csv_core::{ReadFieldResult, Reader, ReaderBuilder};
use memchr::{memchr2, memchr2_iter, memchr3, memchr_iter};

/// As many as a spreadsheet has.
const COLUMNS_MAX: usize = 16_384;
const DELIMITERS: [u8; 4] = *b"\t;,|";

#[derive(Default)]
pub(super) struct Row {
    /// The line in which it starts.
    pub line: u64,
    bytes: Vec<u8>,
    ends: Vec<usize>,
    pub are_quoted: Vec<bool>,
    /// A tab-separated cell only begins with a quotation.
    pub has_literal_quotes: bool,
}

impl Row {
    pub fn cells(&self) -> impl Iterator<Item = &[u8]> {
        self.ends.iter().scan(0, |start, end| Some(&self.bytes[std::mem::replace(start, *end)..*end]))
    }
}

#[derive(Default)]
pub(super) struct Rows {
    /// `None` after the first row if that has only one cell.
    pub delimiter: Option<u8>,
    /// Complete after `advance` has returned true.
    pub row: Row,
    pub no_quotes: bool,
    skip_lines: u64,
    reader: Option<Reader>,
    text: Vec<u8>,
    /// Where the unfinished cell starts in `text`, and how much of it the reader has seen.
    position: usize,
    cell_bytes: usize,
    /// The line ends before `position`.
    lines: u64,
    after_cr: bool,
    in_row: bool,
}

impl Rows {
    pub fn new(delimiter: Option<u8>, skip_lines: u64) -> Rows {
        Rows { delimiter, skip_lines, ..Rows::default() }
    }

    /// The buffer to append input to. The last line needs a line end too.
    pub fn input(&mut self) -> &mut Vec<u8> {
        self.text.drain(..std::mem::take(&mut self.position));
        &mut self.text
    }

    /// Reads the next row. Returns false if the input so far has no more.
    pub fn advance(&mut self, ended: bool) -> Result<bool, InputError> {
        if self.reader.is_none() {
            self.reader = self.read_preamble()?;
        }
        let (mut buffer, delimiter) = ([0; 512], self.delimiter);
        let is_padding = |byte: &&u8| matches!(byte, b' ' | b'\t') && Some(**byte) != delimiter;
        while self.reader.is_some() {
            if self.cell_bytes == 0 {
                let is_skipped = |byte: &&u8| is_padding(byte) || (!self.in_row && matches!(byte, b'\r' | b'\n'));
                self.consume(self.text[self.position..].iter().take_while(is_skipped).count());
            }
            let unread = &self.text[self.position + self.cell_bytes..];
            let Some(reader) = self.reader.as_mut().filter(|_| !unread.is_empty()) else { break };
            if !std::mem::replace(&mut self.in_row, true) {
                self.row.line = self.lines + 1;
                self.row.bytes.clear();
                self.row.ends.clear();
                self.row.are_quoted.clear();
            }
            let (result, read, written) = reader.read_field(unread, &mut buffer);
            self.cell_bytes += read;
            self.row.bytes.extend_from_slice(&buffer[..written]);
            if self.row.bytes.len() > BATCH_BYTES_MAX {
                return Err(too_long(self.row.line));
            }
            if let ReadFieldResult::Field { record_end } = result {
                self.finish_cell()?;
                if record_end {
                    self.in_row = false;
                    return Ok(true);
                }
            }
        }
        match ended && self.position < self.text.len() {
            true => Err(invalid(
                self.lines + 1,
                "a quote opens here and is never closed\n  --no-quotes takes quotes as text",
            )),
            false => Ok(false),
        }
    }

    fn finish_cell(&mut self) -> Result<(), InputError> {
        let len = std::mem::take(&mut self.cell_bytes);
        let padded = &self.text[self.position..self.position + len - 1];
        let (source, Row { line, bytes, ends, are_quoted, has_literal_quotes }) =
            (padded.trim_ascii_end(), &mut self.row);
        let quotes = |bytes: &[u8]| memchr_iter(b'"', bytes).count();
        let (start, is_quoted) = (ends.last().copied().unwrap_or(0), !self.no_quotes && source.starts_with(b"\""));
        if is_quoted && !(source.ends_with(b"\"") && quotes(source) == 2 + 2 * quotes(&bytes[start..])) {
            if self.delimiter != Some(b'\t') || memchr3(b'\t', b'\r', b'\n', source).is_some() {
                let problem =
                    "a quoted cell has text after its closing quote\n  add the missing quote, or write a quote \
                               within a cell as \"\"; --no-quotes takes quotes as text";
                return Err(invalid(self.lines + 1, problem));
            }
            bytes.splice(start.., padded.iter().copied());
            *has_literal_quotes = true;
        }
        are_quoted.push(is_quoted);
        if self.delimiter.is_none() && !source.starts_with(b"\"") && memchr2(b';', b'\t', source).is_some() {
            let problem = "the row has delimiters, but the first row has none\n  skip a title with --skip-lines N, or \
                           give the --delimiter";
            return Err(invalid(*line, problem));
        }
        if ends.len() == COLUMNS_MAX {
            return Err(invalid(*line, format!("the row has more than {COLUMNS_MAX} cells")));
        }
        bytes.truncate(bytes.len() - (padded.len() - source.len()));
        ends.push(bytes.len());
        self.consume(len);
        Ok(())
    }

    /// Counts `\n`, `\r\n` and `\r` as one line end each.
    fn consume(&mut self, len: usize) {
        let bytes = &self.text[self.position..self.position + len];
        let follows_cr = |at: usize| at.checked_sub(1).map_or(self.after_cr, |before| bytes[before] == b'\r');
        self.lines +=
            memchr2_iter(b'\r', b'\n', bytes).filter(|at| bytes[*at] == b'\r' || !follows_cr(*at)).count() as u64;
        self.after_cr = follows_cr(len);
        self.position += len;
    }

    /// Skips the lines before the first row. Returns a reader once the delimiter is known.
    fn read_preamble(&mut self) -> Result<Option<Reader>, InputError> {
        while let Some(len) = memchr2(b'\r', b'\n', &self.text[self.position..]) {
            let text = &self.text[self.position..];
            if let Some(declared) = declared_delimiter(&text[..len]) {
                self.delimiter.get_or_insert(declared);
            } else if self.lines >= self.skip_lines && !text[..len].trim_ascii().is_empty() {
                if self.delimiter.is_none() {
                    let Some(counts) = count_delimiters(text, self.no_quotes) else { break };
                    self.delimiter = choose_delimiter(counts).map_err(|problem| invalid(self.lines + 1, problem))?;
                }
                let mut reader =
                    ReaderBuilder::new().delimiter(self.delimiter.unwrap_or(b',')).quoting(!self.no_quotes).build();
                // Its first call would drop a byte-order mark, but only if that arrives in one piece.
                reader.read_field(b"\n", &mut [0]);
                return Ok(Some(reader));
            }
            self.consume(len + 1);
        }
        match self.text.len() - self.position > BATCH_BYTES_MAX {
            true => Err(too_long(self.lines + 1)),
            false => Ok(None),
        }
    }
}

fn too_long(line: u64) -> InputError {
    invalid(line, format!("the row is longer than {BATCH_BYTES_MAX} bytes: is a closing quote missing?"))
}

/// Excel's line `sep=;`.
fn declared_delimiter(line: &[u8]) -> Option<u8> {
    let unquoted = line.strip_prefix(b"\"").and_then(|line| line.strip_suffix(b"\"")).unwrap_or(line);
    let (name, [delimiter, rest @ ..]) = unquoted.split_at_checked(4)? else { return None };
    let is_declared = name.eq_ignore_ascii_case(b"sep=") && rest.iter().all(|byte| byte == delimiter || *byte == b' ');
    (is_declared && can_delimit(*delimiter)).then_some(*delimiter)
}

pub fn can_delimit(byte: u8) -> bool {
    byte.is_ascii() && !matches!(byte, b'"' | b'\r' | b'\n')
}

/// How often each of `DELIMITERS` occurs outside quotes in the first row; `None` if that is incomplete.
fn count_delimiters(text: &[u8], no_quotes: bool) -> Option<[usize; 4]> {
    let (mut counts, mut in_quotes, mut may_open) = ([0; 4], false, true);
    for byte in text {
        match byte {
            b'"' if may_open && !no_quotes => in_quotes = !in_quotes,
            _ if in_quotes => {}
            b'\r' | b'\n' => return Some(counts),
            b' ' => {}
            _ => {
                let index = DELIMITERS.iter().position(|delimiter| delimiter == byte);
                index.into_iter().for_each(|index| counts[index] += 1);
                may_open = index.is_some();
            }
        }
    }
    None
}

/// Column names often contain commas, but rarely tabs.
fn choose_delimiter(counts: [usize; 4]) -> Result<Option<u8>, &'static str> {
    let most = counts.into_iter().max().unwrap_or(0);
    let mut candidates = DELIMITERS.into_iter().zip(counts).filter(|(_, count)| *count == most);
    match (candidates.next(), candidates.next()) {
        _ if most == 0 => Ok(None),
        _ if counts[0] > 0 => Ok(Some(b'\t')),
        (Some((delimiter, _)), None) => Ok(Some(delimiter)),
        _ => Err("the delimiter is ambiguous; name it, as in --delimiter ';'"),
    }
}
