//! Turns the options of `append --csv` into rules for the parser.

use super::AppendOptions;
use crate::input::CsvRules;
use crate::schema::Writer;
use balsa_terminal::exit::Failure;

/// Each field is the argument with that name.
#[derive(Debug, Default)]
pub struct CsvOptions {
    pub delimiter: Option<u8>,
    pub no_quotes: bool,
    pub skip_lines: Option<u64>,
    pub columns: Vec<String>,
    pub decimal_mark: Option<String>,
}

pub(super) fn rules(args: &AppendOptions) -> Result<CsvRules, Failure> {
    let (csv, encoder) = (&args.csv_options, args.encoder.as_deref());
    Ok(CsvRules {
        key: args.key_field.clone(),
        constant_key: args.key.clone(),
        delimiter: csv.delimiter,
        no_quotes: csv.no_quotes,
        decimal_mark: csv.decimal_mark.as_ref().and_then(|mark| mark.chars().next()),
        skip_lines: csv.skip_lines.unwrap_or(0),
        columns: csv.columns.clone(),
        key_types: encoder.and_then(|encoder| encoder.key.as_ref()).map(Writer::field_types).transpose()?,
        value_types: encoder.and_then(|encoder| encoder.value.as_ref()).map(Writer::field_types).transpose()?,
    })
}
