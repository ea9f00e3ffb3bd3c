//! The options of `append --csv`.

use super::AppendArgs;
use crate::exit::Failure;
use crate::input::{can_delimit, CsvRules};
use crate::schema::Writer;
use clap::Args;

#[derive(Debug, Args)]
#[group(requires = "csv", conflicts_with_all = super::NOT_CSV)]
pub(super) struct CsvArgs {
    /// With --csv, the character between cells; \t is a tab
    ///
    /// By default, a comma, semicolon, tab or | is detected in the first row, or taken from a sep= line.
    #[arg(long, alias = "separator", value_name = "C", hide_short_help = true, value_parser = delimiter)]
    delimiter: Option<u8>,
    /// With --csv, treat quotes as ordinary characters
    #[arg(long, hide_short_help = true)]
    no_quotes: bool,
    /// With --csv, skip the first N lines, such as a title
    #[arg(long, value_name = "N", hide_short_help = true)]
    skip_lines: Option<u64>,
    /// With --csv, name the columns of input without a header
    ///
    /// The name - leaves a column out. To replace a header, add --skip-lines 1.
    #[arg(long, value_name = "A,B,C", hide_short_help = true, value_delimiter = ',', allow_hyphen_values = true)]
    columns: Vec<String>,
    /// With --csv and a schema, the decimal mark in numbers such as 1,234
    #[arg(long, value_name = "C", hide_short_help = true, value_parser = [".", ","])]
    decimal_mark: Option<String>,
}

pub(super) fn rules(args: &AppendArgs) -> Result<CsvRules, Failure> {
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

fn delimiter(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        b"\\t" | b"tab" => Ok(b'\t'),
        [byte] if can_delimit(*byte) => Ok(*byte),
        _ => Err("expected one ASCII character other than a quote or a line end"),
    }
}
