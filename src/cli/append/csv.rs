//! The options of `append --csv`.

use balsa_records::append::CsvOptions;
use balsa_records::input::can_delimit;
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

impl From<CsvArgs> for CsvOptions {
    fn from(args: CsvArgs) -> CsvOptions {
        let CsvArgs { delimiter, no_quotes, skip_lines, columns, decimal_mark } = args;
        CsvOptions { delimiter, no_quotes, skip_lines, columns, decimal_mark }
    }
}

fn delimiter(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        b"\\t" | b"tab" => Ok(b'\t'),
        [byte] if can_delimit(*byte) => Ok(*byte),
        _ => Err("expected one ASCII character other than a quote or a line end"),
    }
}
