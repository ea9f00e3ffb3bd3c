//! Parses CSV into one JSON object per row. Without a schema every cell is a string, since a guess would turn 007 into 7.

mod cell;
mod columns;
mod rows;

pub use rows::can_delimit;

use super::block::Block;
use super::{constant_key_doubt, encoding, listed, InputError, KeyField, BLOCK_BYTES};
use balsa_schema::FieldTypes;
use bytes::BytesMut;
use cell::DecimalMark;
use columns::{Columns, HEADER_ADVICE};
use rows::Rows;
use std::borrow::Cow;
use std::sync::Arc;

/// How rows become records.
#[derive(Debug, Default)]
pub(crate) struct CsvRules {
    pub key: Option<KeyField>,
    /// The value of `--key`, which is easily mistaken for `--key-field`.
    pub constant_key: Option<String>,
    pub delimiter: Option<u8>,
    pub no_quotes: bool,
    pub decimal_mark: Option<char>,
    pub skip_lines: u64,
    /// Empty if the first row has the names.
    pub columns: Vec<String>,
    pub key_types: Option<FieldTypes>,
    pub value_types: Option<FieldTypes>,
}

pub(super) struct Csv {
    rules: Arc<CsvRules>,
    rows: Rows,
    columns: Option<Columns>,
    ended: bool,
    has_noted_header: bool,
    has_noted_quotes: bool,
    has_noted_index: bool,
    /// Every cell so far is quoted. Such files write null as `""`.
    quotes_all: bool,
    /// The first line in which `""` was taken for null.
    quoted_null: Option<u64>,
}

impl Csv {
    pub fn new(rules: Arc<CsvRules>) -> Csv {
        let mut rows = Rows::new(rules.delimiter, rules.skip_lines);
        rows.no_quotes = rules.no_quotes;
        Csv {
            rules,
            rows,
            columns: None,
            ended: false,
            has_noted_header: false,
            has_noted_quotes: false,
            has_noted_index: false,
            quotes_all: true,
            quoted_null: None,
        }
    }

    /// Consumes `input`, and returns its first records. `next_block` returns the others.
    pub fn take(&mut self, input: &mut BytesMut, ended: bool) -> Result<Option<Block>, InputError> {
        let text = self.rows.input();
        text.extend_from_slice(input);
        text.extend(ended.then_some(b'\n'));
        input.clear();
        self.ended = ended;
        self.next_block()
    }

    /// A block is limited, because each record repeats the column names and can be far larger than its row.
    pub fn next_block(&mut self) -> Result<Option<Block>, InputError> {
        let (mut block, mut bytes) = (Block::default(), Vec::new());
        while bytes.len() < 4 * BLOCK_BYTES && self.rows.advance(self.ended)? {
            self.add_row(&mut block, &mut bytes)?;
        }
        block.bytes = bytes.into();
        let is_empty = block.places.is_empty() && block.doubts.is_empty() && block.notes.is_empty();
        Ok((!is_empty || block.blank > 0).then_some(block))
    }

    fn add_row(&mut self, block: &mut Block, bytes: &mut Vec<u8>) -> Result<(), InputError> {
        let (rules, line) = (&*self.rules, self.rows.row.line);
        let at_line = |problem: String| invalid(line, problem);
        let cells: Result<Vec<_>, _> = self.rows.row.cells().map(|cell| str::from_utf8(cell).map(Cow::from)).collect();
        let cells = cells.map_err(|_| invalid(line, encoding::INVALID))?;
        if cells.iter().all(|cell| cell.is_empty()) {
            block.blank += 1;
            return Ok(());
        }
        self.quotes_all &= !self.rows.row.are_quoted.contains(&false);
        if self.quotes_all && rules.value_types.is_some() && cells.iter().any(|cell| cell.is_empty()) {
            self.quoted_null.get_or_insert(line);
        }
        if let Some(first) = self.quoted_null.take_if(|_| !self.quotes_all) {
            block.doubts.push(format!(
                "quotes every cell only before line {line}, so \"\" in line {first} may be an empty string, but would count \
                 as an empty cell"
            ));
        }
        if self.rows.delimiter == Some(b'\t') && cells.iter().any(|it| it.contains('\t') && it.contains('\n')) {
            block
                .doubts
                .push(format!("has a quoted cell in line {line} that may span rows; --no-quotes takes quotes as text"));
        }
        if self.rows.row.has_literal_quotes && !std::mem::replace(&mut self.has_noted_quotes, true) {
            block
                .notes
                .push(format!("has quotes as text in line {line}; --no-quotes also keeps those around a whole cell"));
        }
        let mark = match (rules.decimal_mark, self.rows.delimiter) {
            (Some(mark), _) => DecimalMark::Known(mark),
            (None, Some(b',') | None) => DecimalMark::ProbablyPoint,
            (None, Some(_)) => DecimalMark::Unknown,
        };
        let is_first = self.columns.is_none();
        let columns = match &self.columns {
            Some(columns) => columns,
            None if rules.columns.is_empty() => {
                let columns = self.columns.insert(Columns::new(&cells, rules, mark).map_err(at_line)?);
                block.doubts.extend(header_doubt(&columns.names, rules));
                return Ok(());
            }
            None => self.columns.insert(Columns::new(&rules.columns, rules, mark).map_err(at_line)?),
        };
        if columns.is_header(&cells, is_first) {
            if !std::mem::replace(&mut self.has_noted_header, true) {
                block.notes.push(format!("repeats the column names in line {line}; such rows are left out"));
            }
            return Ok(());
        }
        if rules.columns.is_empty() && columns.has_all_names(&cells) {
            return Err(at_line("repeats the column names in another order; append each file separately".into()));
        }
        columns.check(&cells).map_err(at_line)?;
        if is_first && columns.resembles_header(&cells) {
            block.doubts.push(format!("seems to have a header in line {line}; --skip-lines 1 omits it"));
        }
        if columns.has_index && !cells[0].is_empty() {
            match columns.index_field() {
                // Row numbers carry nothing, but R also writes row names here.
                None if cells[0].parse::<u64>().is_err() => block.doubts.push(format!(
                    "has an unnamed first column, whose value in line {line} would be left out; {HEADER_ADVICE}"
                )),
                Some(field) if !std::mem::replace(&mut self.has_noted_index, true) => {
                    block.notes.push(format!("has an unnamed first column, which becomes the field {field:?}"));
                }
                _ => {}
            }
        }
        let start = bytes.len();
        let key = columns.write_key(&cells, bytes).map_err(at_line)?.then_some(start..bytes.len());
        let start = bytes.len();
        let are_quoted = if self.quotes_all { &[] } else { &self.rows.row.are_quoted[..] };
        columns.write_value(&cells, are_quoted, bytes).map_err(at_line)?;
        block.push(line, key, start..bytes.len())
    }
}

fn header_doubt(names: &[String], rules: &CsvRules) -> Option<String> {
    if names.iter().any(|name| name.parse().is_ok_and(f64::is_finite) || name.find('@') > Some(0)) {
        return Some(format!(
            "has the column names {}; if that row is data, name the columns with --columns",
            listed(names)
        ));
    }
    let is_column = |key: &&str| names.iter().any(|name| name.eq_ignore_ascii_case(key));
    rules.constant_key.as_deref().filter(is_column).map(constant_key_doubt)
}

fn invalid(line: u64, problem: impl Into<String>) -> InputError {
    InputError::Invalid { line, problem: problem.into() }
}

#[cfg(test)]
mod tests;
