//! Converts CSV to UTF-8.
//!
//! Without a byte-order mark or `--encoding`, the first row that is not ASCII decides between UTF-8 and Windows-1252.
//! The result never depends on how a pipe divides the input, so a resumed run finds the same keys.

use super::rows::Row;
use crate::input::lines::beginning;
use crate::input::{head, InputError};
use bytes::{Buf, BytesMut};
use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_16BE, UTF_16LE, UTF_8, WINDOWS_1252};
use std::borrow::Cow;

/// Replaces malformed input. It is invalid in UTF-8, so its row fails, with a line number.
const MALFORMED: u8 = 0xff;
/// So many consecutive bytes outside ASCII indicate a script other than Latin.
const FOREIGN_RUN_BYTES: usize = 4;
const ADVICE: &str = "name the encoding, as in --encoding windows-1250, or save the file as UTF-8";

pub(super) enum Charset {
    Known(Decoder),
    AsciiSoFar,
    Guessed { encoding: &'static Encoding, line: u64 },
}

impl Charset {
    /// Removes a byte-order mark, which overrides `named`.
    pub fn detect(start: &mut BytesMut, named: Option<&'static Encoding>) -> Result<Charset, InputError> {
        let marked = Encoding::for_bom(start);
        let encoding = marked.map(|(encoding, _)| encoding).or(named).or(match start[..] {
            [1..=255, 0, ..] => Some(UTF_16LE),
            [0, 1..=255, ..] => Some(UTF_16BE),
            _ => None,
        });
        match head::check(start) {
            Err(InputError::Encoded { encoding: name }) if name != "UTF-32" && encoding.is_some() => {}
            Err(InputError::Compressed { format: "zip", .. }) => return Err(InputError::Workbook),
            _ if start.starts_with(b"\xd0\xcf\x11\xe0") => return Err(InputError::Workbook),
            checked => checked?,
        }
        start.advance(marked.map_or(0, |(_, len)| len));
        Ok(encoding.map_or(Charset::AsciiSoFar, |it| Charset::Known(it.new_decoder_without_bom_handling())))
    }

    /// Appends `input` to `text`, in an encoding in which delimiters, quotes and line ends are ASCII.
    pub fn transcode(&mut self, mut input: &[u8], is_last: bool, text: &mut Vec<u8>) {
        let Charset::Known(decoder) = self else { return text.extend_from_slice(input) };
        let mut buffer = [0; 4096];
        loop {
            let (result, read, written) = decoder.decode_to_utf8_without_replacement(input, &mut buffer, is_last);
            text.extend_from_slice(&buffer[..written]);
            input = &input[read..];
            match result {
                DecoderResult::InputEmpty => return,
                DecoderResult::OutputFull => {}
                DecoderResult::Malformed(..) => text.push(MALFORMED),
            }
        }
    }

    /// Decodes a row of transcoded text.
    pub fn cells<'a>(&mut self, row: &'a Row, warnings: &mut Vec<String>) -> Result<Vec<Cow<'a, str>>, String> {
        let utf_8: Result<Vec<_>, _> =
            row.cells().map(|cell| str::from_utf8(cell).map(Cow::from).or(Err(cell))).collect();
        let western = |cell: &'a [u8]| WINDOWS_1252.decode_without_bom_handling(cell).0;
        let encoding = if utf_8.is_ok() { UTF_8 } else { WINDOWS_1252 };
        match (&*self, &utf_8) {
            (Charset::Known(decoder), Err(_)) => return Err(format!("invalid {}", decoder.encoding().name())),
            (Charset::Known(_), Ok(_)) => {}
            _ if row.cells().all(<[u8]>::is_ascii) => {}
            (_, Err(_)) if row.cells().any(is_foreign) => {
                return Err(format!("the text is not UTF-8, and does not look like Windows-1252\n  {ADVICE}"));
            }
            (Charset::Guessed { encoding: first, line }, _) if *first != encoding => {
                return Err(format!("the encoding differs from that of line {line}, {}\n  {ADVICE}", first.name()));
            }
            (Charset::Guessed { .. }, _) => {}
            (Charset::AsciiSoFar, _) => {
                *self = Charset::Guessed { encoding, line: row.line };
                if let Err(cell) = &utf_8 {
                    let (line, sample) = (row.line, beginning(western(cell).as_bytes()));
                    warnings.push(format!(
                        "is not UTF-8, and is read as Windows-1252: line {line} has {sample:?}. If that is wrong, {ADVICE}"
                    ));
                }
            }
        }
        Ok(utf_8.unwrap_or_else(|_| row.cells().map(western).collect()))
    }
}

fn is_foreign(cell: &[u8]) -> bool {
    let is_unassigned = |byte: &u8| matches!(byte, 0x81 | 0x8d | 0x8f | 0x90 | 0x9d);
    cell.iter().any(is_unassigned) || cell.split(u8::is_ascii).any(|run| run.len() >= FOREIGN_RUN_BYTES)
}
