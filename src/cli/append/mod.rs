//! `balsa append`: appends one record from the command line, or lines, CSV or JSON from standard input or a file.
//!
//! `balsa_records::append` reads the input and sends it.

mod csv;
mod schemas;

use balsa_client::Partitioner;
use balsa_common::ids::Offset;
use balsa_records::append::{self, AppendOptions};
use balsa_records::input::{KeyField, Source};
use balsa_records::schema::Encoder;
use balsa_terminal::exit::Failure;
use balsa_terminal::fence::{self, Fence};
use balsa_terminal::{values, Common};
use clap::Args;
use encoding_rs::Encoding;
use schemas::EncodingArgs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The arguments that do not apply to a transaction.
const NOT_ATOMIC: [&str; 6] = ["record", "expected_offset", "fence", "session", "linger", "batch_bytes"];
/// The arguments that select another input format than CSV.
const NOT_CSV: [&str; 4] = ["json", "json_objects", "keep_partitions", "raw"];

/// Append records to a topic
#[derive(Debug, Args)]
#[command(after_help = "\
Standard output is empty by default. -o json prints one line per batch:
  {\"topic\",\"partition\",\"offset\",\"term\",\"hash\",\"count\"}
offset is that of the first record; count is omitted for a single RECORD.
A summary goes to standard error.

Examples:
  balsa append access < access.log
  balsa append access --key-field 1 --file access.log
                       the first word is the key, the whole line the value
  balsa append users --key-separator = < users.txt
                       splits each line into key and value at the first =
  balsa append customers --csv --key-field email < customers.csv
                       each row becomes a JSON object
  balsa append orders --json-objects --key-field customer.id < orders.json
                       one record per object, also from an indented array
  balsa append access --session import-7 < access.log
                       may be run again: nothing is appended twice
  balsa append orders --atomic < batch.jsonl
                       all lines or none, over all partitions
  balsa append orders --schema orders-value < orders.jsonl
                       encodes JSON lines; see `balsa schema`
  balsa read users -o json | balsa append copy --json --keep-partitions
                       copies a topic: keys, headers, nulls and all bytes
  balsa append users --json '{\"key\":\"anna\",\"value\":null}' --all-partitions
                       a tombstone
  balsa append jobs 'one record' --partition 0 --expected-offset 17")]
pub(super) struct AppendArgs {
    /// The topic
    topic: String,
    /// One record [default: one record per line of standard input]
    record: Option<String>,
    /// Read this file instead of standard input
    #[arg(long, value_name = "FILE", conflicts_with = "record")]
    file: Option<PathBuf>,
    /// Target partition [default: by key, or rotating]
    #[arg(long, short, value_name = "N")]
    partition: Option<u32>,
    /// Append to every partition, to delete a key
    #[arg(long, conflicts_with_all = ["partition", "partitioner", "keep_partitions", "expected_offset"])]
    all_partitions: bool,
    /// The hash that chooses a key's partition [default: murmur2, or that of the topic's index]
    ///
    /// murmur2 is that of Java, franz-go, kafka-python and KafkaJS; crc32 that of librdkafka, kcat and Confluent's clients;
    /// fnv1a that of Sarama.
    #[arg(long, value_name = "HASH", hide_short_help = true, conflicts_with_all = ["partition", "keep_partitions"])]
    partitioner: Option<Partitioner>,
    /// The key of every record
    #[arg(long, short, value_name = "K", conflicts_with_all = ["key_separator", "key_field"])]
    key: Option<String>,
    /// Split lines into key and value at C; \t is a tab
    ///
    /// The key is the text before the first C, and the value is the rest. Blank lines are skipped.
    #[arg(long, value_name = "C", conflicts_with = "record")]
    key_separator: Option<String>,
    /// Take the key from this field or column
    ///
    /// A number selects a field of each line, and the value is the whole line. Fields are separated by whitespace, or
    /// by --key-separator.
    ///
    /// With --csv, give a column's name or number. Otherwise a name, or a path such as customer.id, selects a JSON field
    /// and implies --json-objects.
    #[arg(long, alias = "key-column", value_name = "N|NAME", value_parser = key_field)]
    key_field: Option<KeyField>,
    /// Add a header to every record; repeatable
    #[arg(long = "header", short = 'H', value_name = "NAME=VALUE", value_parser = header)]
    headers: Vec<(String, String)>,
    /// Parse CSV; each row becomes a JSON object
    ///
    /// The first row names the columns. Cells stay strings, unless --schema gives them types.
    #[arg(long, conflicts_with_all = NOT_CSV)]
    csv: bool,
    #[command(flatten)]
    csv_options: csv::CsvArgs,
    /// Append each JSON object as one value
    ///
    /// The objects may be indented, and may be in an array.
    #[arg(long, conflicts_with_all = ["json", "keep_partitions"])]
    json_objects: bool,
    /// Parse JSON records, as `read -o json` prints them
    ///
    /// A record has a key, a value (null for a tombstone) and headers.
    #[arg(long, conflicts_with_all = ["key", "key_separator", "key_field", "text", "raw"])]
    json: bool,
    /// With --json, keep each record's partition
    #[arg(long, requires = "json", conflicts_with_all = ["partition", "expected_offset"])]
    keep_partitions: bool,
    #[command(flatten)]
    encoding: EncodingArgs,
    /// The input's encoding, such as windows-1250
    ///
    /// The text is stored as UTF-8.
    /// A byte-order mark overrides this option.
    /// Without either, CSV and JSON must be UTF-8, and lines keep their bytes.
    #[arg(long = "encoding", value_name = "NAME", conflicts_with_all = ["record", "raw"], value_parser = charset)]
    charset: Option<&'static Encoding>,
    /// Refuse lines that are not valid UTF-8
    #[arg(long, conflicts_with = "record", hide_short_help = true)]
    text: bool,
    /// Keep every byte of each line
    ///
    /// Accepts binary files, and keeps a byte-order mark and the \r of CRLF.
    #[arg(long, conflicts_with_all = ["record", "text"])]
    raw: bool,
    /// Append input that looks like a mistake
    ///
    /// Examples are a RECORD that names a file, indented JSON as lines, and CSV whose first row looks like data.
    #[arg(long)]
    force: bool,
    /// Append only if the first record gets this offset
    ///
    /// The command also stops, with exit code 4, if another writer appends between its batches.
    #[arg(long, value_name = "N", conflicts_with = "session")]
    expected_offset: Option<u64>,
    /// Fail if a later lock holder has raised this fence
    ///
    /// TOKEN defaults to the fencing token that `balsa lock` provides.
    #[arg(long, value_name = "NAME[=TOKEN]", value_parser = fence::parse)]
    fence: Option<Fence>,
    /// Make the run resumable under this name
    ///
    /// A second run with the same name and input skips the records that are already appended.
    #[arg(long, value_name = "NAME", conflicts_with = "record")]
    session: Option<String>,
    /// With --session, skip records without comparing them
    #[arg(long, requires = "session", hide_short_help = true)]
    no_verify: bool,
    /// Append all lines or none, in one transaction
    ///
    /// It commits at the end of the input, even if the program that wrote the input has failed. A bad line or Ctrl-C
    /// aborts it. Readers of its partitions wait until it ends. It excludes --session, --expected-offset and --fence.
    #[arg(long, conflicts_with_all = NOT_ATOMIC)]
    atomic: bool,
    /// With --atomic, abort after this time; at most 1h
    ///
    /// It counts from when the first records are sent, which is after 4 MiB or at the end of the input. If the command
    /// is killed, readers wait this long.
    #[arg(long, requires = "atomic", conflicts_with_all = NOT_ATOMIC, hide_short_help = true)]
    #[arg(value_name = "TIME", default_value = "1m", value_parser = values::duration)]
    transaction_timeout: Duration,
    /// With --atomic, use this transactional id [default: a new one, balsa-...]
    ///
    /// An unfinished run with the same id is aborted.
    #[arg(long, requires = "atomic", conflicts_with_all = NOT_ATOMIC, hide_short_help = true, value_name = "ID")]
    transactional_id: Option<String>,
    /// Wait this long to fill a batch
    ///
    /// A number without a unit means milliseconds.
    #[arg(long, value_name = "TIME", default_value = "2ms", value_parser = values::linger_ms(u64::MAX))]
    linger: u64,
    /// Target batch size
    ///
    /// A batch is sent once it has this size.
    #[arg(long, value_name = "BYTES", default_value_t = 262_144, value_parser = values::batch_bytes())]
    #[arg(hide_short_help = true)]
    batch_bytes: u32,
    /// Print the partition and offsets of each batch
    #[arg(long, short)]
    verbose: bool,
}

fn key_field(text: &str) -> Result<KeyField, &'static str> {
    if !text.trim_start_matches(['-', '+']).bytes().all(|byte| byte.is_ascii_digit()) {
        return Ok(KeyField::Name(text.to_owned()));
    }
    let number = text.parse::<u16>().ok().filter(|number| *number > 0);
    number.map(|number| KeyField::Number(number.into())).ok_or("expected a name, or an integer from 1 to 65535")
}

fn charset(name: &str) -> Result<&'static Encoding, &'static str> {
    let find = |name: &str| Encoding::for_label_no_replacement(name.as_bytes());
    (find(name).or_else(|| find(&name.replace(['-', '_'], ""))))
        .ok_or("expected a name such as utf-8, utf-16le, windows-1250, macintosh, shift_jis, gbk or euc-kr")
}

fn header(text: &str) -> Result<(String, String), &'static str> {
    let parts = text.split_once('=').filter(|(name, _)| !name.is_empty());
    parts.map(|(name, value)| (name.to_owned(), value.to_owned())).ok_or("expected NAME=VALUE, as in source=import")
}

pub(super) async fn run(common: &Common, args: AppendArgs) -> Result<(), Failure> {
    if args.session.is_some() && args.encoding.keys_may_change() {
        return Err(Failure::usage("--session with --key-schema needs --key-schema-version")
            .advised("with a newer version, a resumed run would route the keys to other partitions"));
    }
    args.check_format()?;
    args.check_record()?;
    let source = args.file.as_deref().map(Source::open).transpose()?.unwrap_or_default();
    let client = common.client()?;
    let encoder = args.encoding.encoder(&client, args.key.as_deref()).await?.map(Arc::new);
    let is_atomic = args.atomic;
    let options = args.into_options(source, encoder);
    match (&options.record, options.expected_offset) {
        (Some(record), _) => append::one(common, &options, &client, record).await,
        (None, Some(expected)) => append::at_offset(common, &options, &client, Offset(expected)).await,
        (None, None) if is_atomic => append::atomically(common, &options, &client).await,
        (None, None) => append::streaming(common, &options, &client).await,
    }
}

impl AppendArgs {
    fn takes_objects(&self) -> bool {
        self.json_objects || (!self.csv && matches!(self.key_field, Some(KeyField::Name(_))))
    }

    /// Rejects the combinations that need more advice than clap gives.
    fn check_format(&self) -> Result<(), Failure> {
        let problem = if self.record.is_some() && (self.csv || self.json_objects || self.key_field.is_some()) {
            "--csv, --json-objects and --key-field read standard input, not RECORD; pass a file as < FILE"
        } else if self.key_separator.is_some() && (self.csv || self.takes_objects()) {
            "--key-separator splits plain lines; for CSV, use --csv --key-field NAME, and --delimiter if needed"
        } else if self.raw && self.takes_objects() {
            "--raw applies to plain lines, not to JSON objects"
        } else {
            return Ok(());
        };
        Err(Failure::usage(problem))
    }

    /// Refuses a RECORD that is probably meant to name the input.
    fn check_record(&self) -> Result<(), Failure> {
        let is_plain = !self.force && !self.json;
        let problem = match self.record.as_deref().filter(|_| is_plain) {
            Some("-") => "RECORD is a dash; to append standard input, leave it out".to_owned(),
            Some(name) if Path::new(name).is_file() => {
                format!("RECORD is the name of a file; to append its lines, use --file {name}")
            }
            _ => return Ok(()),
        };
        Err(Failure::usage(problem).advised("to append RECORD itself, add --force"))
    }

    fn into_options(self, source: Source, encoder: Option<Arc<Encoder>>) -> AppendOptions {
        AppendOptions {
            takes_objects: self.takes_objects(),
            topic: self.topic,
            record: self.record,
            source,
            partition: self.partition,
            all_partitions: self.all_partitions,
            partitioner: self.partitioner,
            key: self.key,
            key_separator: self.key_separator,
            key_field: self.key_field,
            headers: self.headers,
            csv: self.csv,
            csv_options: self.csv_options.into(),
            json: self.json,
            keep_partitions: self.keep_partitions,
            encoder,
            charset: self.charset,
            text: self.text,
            raw: self.raw,
            force: self.force,
            expected_offset: self.expected_offset,
            fence: self.fence,
            session: self.session,
            no_verify: self.no_verify,
            transaction_timeout: self.transaction_timeout,
            transactional_id: self.transactional_id,
            linger: self.linger,
            batch_bytes: self.batch_bytes,
            verbose: self.verbose,
        }
    }
}
