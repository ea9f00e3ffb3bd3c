//! `balsa append`: appends one record from the command line, or lines, CSV or JSON from standard input or a file.
//!
//! The producer is idempotent, so a retry never duplicates a record. Even if the command fails, the summary on standard
//! error reports which records were acknowledged.
//!
//! With `--session NAME`, records that an earlier run appended are skipped. Partitioning depends only on the input, so
//! the n-th record routed to a partition is the n-th record of that partition's session.

mod atomic;
mod checks;
mod csv;
mod expecting;
mod feed;
mod file_progress;
mod report;
mod resume;
mod routing;
mod tombstones;

use super::exit::Failure;
use super::fence::{self, Fence};
use super::input::{self, Content, Form, Input, Item, JsonRules, KeyField, LineKey, LineRules, ObjectRules, Source};
use super::schema::{Encoder, EncodingArgs};
use super::{signals, values, Common};
use balsa_batch::{BatchBuilder, RecordRef};
use balsa_client::Partitioner;
use balsa_client::{
    check_partition, AppendConditions, Client, ClientError, Producer, ProducerOptions, Receipt, SessionChoice,
};
use balsa_common::clock::Clock;
use balsa_common::ids::Offset;
use checks::Checks;
use clap::Args;
use encoding_rs::Encoding;
use expecting::append_expecting;
use feed::Feed;
use file_progress::FileProgress;
use report::{conclude, report, End, Printer, Tally};
use resume::Resume;
use routing::Routing;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tombstones::TombstoneCheck;

/// How long an interrupted append waits for what is under way.
const GRACE: Duration = Duration::from_secs(2);
/// How long the end waits for its session to be closed.
const CLOSE: Duration = Duration::from_millis(500);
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
pub struct AppendArgs {
    /// The topic
    topic: String,
    /// One record [default: one record per line of standard input]
    record: Option<String>,
    /// Read this file instead of standard input
    #[arg(long, value_name = "FILE", conflicts_with = "record")]
    file: Option<PathBuf>,
    /// The input, once `file` is opened.
    #[arg(skip)]
    source: Source,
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
    /// The schemas that `encoding` names, once they are fetched.
    #[arg(skip)]
    encoder: Option<Arc<Encoder>>,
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
    /// aborts it. Readers of its partitions wait until it ends.
    #[arg(long, conflicts_with_all = NOT_ATOMIC)]
    atomic: bool,
    /// With --atomic, abort after this time; at most 1h
    ///
    /// It counts from when the first records are sent. If the command is killed, readers wait this long.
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

pub fn run(common: &Common, args: AppendArgs) -> crate::Running<'_> {
    Box::pin(execute(common, args))
}

async fn execute(common: &Common, mut args: AppendArgs) -> Result<(), Failure> {
    if args.session.is_some() && args.encoding.keys_may_change() {
        return Err(Failure::usage("--session with --key-schema needs --key-schema-version")
            .advised("with a newer version, a resumed run would route the keys to other partitions"));
    }
    args.check_format()?;
    args.check_record()?;
    if let Some(path) = &args.file {
        args.source = Source::open(path)?;
    }
    let client = common.client()?;
    args.encoder = args.encoding.encoder(&client, args.key.as_deref()).await?.map(Arc::new);
    match (&args.record, args.expected_offset) {
        (Some(record), _) => append_one(common, &args, &client, record).await,
        (None, Some(expected)) => append_expecting(common, &args, &client, Offset(expected)).await,
        (None, None) if args.atomic => atomic::append_atomically(common, &args, &client).await,
        (None, None) => append_input(common, &args, &client).await,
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

    fn input_options(&self) -> input::Options {
        input::Options { encoding: self.charset, force: self.force }
    }

    fn headers(&self) -> impl Iterator<Item = (&str, Option<&[u8]>)> {
        self.headers.iter().map(|(name, value)| (name.as_str(), Some(value.as_bytes())))
    }

    fn prompt(&self) {
        if self.source.is_terminal() {
            let layout = match (self.csv, self.json || self.takes_objects()) {
                (true, _) => " as CSV",
                (_, true) => " as JSON",
                _ => ", one per line",
            };
            eprintln!("type records{layout}; press Ctrl-D to finish");
        }
    }

    fn json_rules(&self, partitions: u32) -> JsonRules {
        JsonRules { partitions_kept: self.keep_partitions.then_some(partitions), repeatable: self.session.is_some() }
    }

    fn check_expected_offset(&self, partitions: u32) -> Result<(), Failure> {
        if self.expected_offset.is_none() || self.partition.is_some() || partitions <= 1 {
            return Ok(());
        }
        Err(Failure::usage(format!(
            "an expected offset belongs to one partition, and {} has {partitions}: add --partition N",
            self.topic
        )))
    }

    /// How the bytes of the input become records.
    fn form(&self, partitions: u32) -> Result<Form, Failure> {
        let form = self.syntax(partitions)?;
        Ok(match &self.encoder {
            Some(encoder) => Form::Encoded(Box::new(form), encoder.clone()),
            None => form,
        })
    }

    fn syntax(&self, partitions: u32) -> Result<Form, Failure> {
        if self.json {
            return Ok(Form::Json(self.json_rules(partitions)));
        }
        if self.csv {
            return Ok(Form::Csv(Arc::new(csv::rules(self)?)));
        }
        if self.takes_objects() {
            let key_path = self.key_field.as_ref().map(|field| match field {
                KeyField::Number(number) => number.to_string(),
                KeyField::Name(path) => path.clone(),
            });
            let key_is_json = self.encoder.as_ref().is_some_and(|encoder| encoder.key.is_some());
            return Ok(Form::Objects(ObjectRules { key_path, constant_key: self.key.clone(), key_is_json }));
        }
        if self.key_separator.as_deref() == Some("") {
            return Err(Failure::usage("--key-separator is empty; give the text that separates key and value"));
        }
        let separator = self.key_separator.as_ref().map(|text| input::separator(&text.replace("\\t", "\t")));
        let key = match (&self.key_field, separator) {
            (Some(KeyField::Number(number)), separator) => LineKey::Field { number: *number, separator },
            (_, Some(separator)) => LineKey::Before(separator),
            (_, None) => LineKey::None,
        };
        let is_json = self.encoder.as_ref().is_some_and(|encoder| encoder.value.is_some());
        let content = match (self.text || is_json, self.raw) {
            (true, _) => Content::Text,
            (_, true) => Content::Raw,
            _ => Content::Bytes,
        };
        Ok(Form::Lines(LineRules { key, content }))
    }
}

async fn append_input(common: &Common, args: &AppendArgs, client: &Client) -> Result<(), Failure> {
    args.prompt();
    let options = ProducerOptions {
        linger: Duration::from_millis(args.linger),
        batch_bytes: args.batch_bytes as usize,
        session: args.session.clone().map_or(SessionChoice::Anonymous, SessionChoice::Named),
        timeout: common.timeout,
        ..ProducerOptions::default()
    };
    let started = Instant::now();
    let (producer, deliveries) = Producer::open_fenced(client, &args.topic, options, args.fence.clone()).await?;
    let form = args.form(producer.partitions())?;
    let mut feed = Feed::new(args, producer.partitions(), Some(producer.partitioner()))?;
    feed.resume = Resume::open(args, &producer).await?;
    let mut topic = client.describe_topic(&args.topic).await?;
    topic.partitions.truncate(producer.partitions() as usize);
    let checks = Checks::new(args, client, &topic, feed.resume.as_ref());
    feed.progress = FileProgress::new(common, args);
    let tally: Arc<Mutex<Tally>> = Arc::default();
    let failed = Arc::new(Notify::new());
    let reporter = tokio::spawn(report(
        deliveries,
        Printer::new(common, args),
        feed.progress.clone(),
        tally.clone(),
        failed.clone(),
    ));
    let mut stop = std::pin::pin!(signals::stop_asked());
    let mut end = tokio::select! {
        biased;
        () = &mut stop => End::Interrupted,
        end = feed.send_all(Input::open(&args.source, form, args.input_options(), checks), failed.notified(), async |feed, item| feed.send(&producer, item).await) => end,
    };
    let is_interrupted = matches!(end, End::Interrupted);
    let expired = async {
        match is_interrupted {
            true => tokio::time::sleep(GRACE).await,
            false => unthrottled_for(&producer, common.timeout + GRACE).await,
        }
    };
    let mut first_failure = None;
    let unresolved = tokio::select! {
        biased;
        () = &mut stop, if !is_interrupted => { end = End::Interrupted; producer.unresolved() }
        flushed = producer.flush() => { first_failure = flushed.err(); 0 }
        () = expired => producer.unresolved(),
    };
    drop(producer);
    // What is still under way is not waited for any more: it counts as unknown.
    if unresolved == 0 {
        let _ = reporter.await;
    } else {
        reporter.abort();
    }
    let mut tally = std::mem::take(&mut *tally.lock().unwrap_or_else(PoisonError::into_inner));
    tally.unknown += feed.sent.saturating_sub(tally.acknowledged + tally.refused + tally.unknown);
    // What failed first says why; the records behind it only say that they are behind it.
    if let (Some(ClientError::AfterFailure { .. }), Some(first)) = (&tally.failure, first_failure) {
        tally.failure = Some(first);
    }
    conclude(args, &feed, tally, end, started.elapsed())
}

/// Returns after a whole period in which the producer did not wait for its quota.
async fn unthrottled_for(producer: &Producer, period: Duration) {
    loop {
        let notices = producer.throttle_notices();
        tokio::time::sleep(period).await;
        if producer.throttle_notices() == notices {
            return;
        }
    }
}

async fn append_one(common: &Common, args: &AppendArgs, client: &Client, text: &str) -> Result<(), Failure> {
    let topic = client.describe_topic(&args.topic).await?;
    let partitions = topic.partitions.len() as u32;
    let rules = args.json.then(|| args.json_rules(partitions));
    let block = match &args.encoder {
        Some(encoder) => Some(input::encoded_record(text, rules, encoder)?),
        None => rules.map(|rules| input::json_record(text, rules)).transpose()?,
    };
    let plain = Item {
        line: 1,
        key: args.key.as_deref().map(str::as_bytes),
        value: Some(text.as_bytes()),
        extra: None,
        unencoded: None,
    };
    let item = block.as_ref().and_then(|block| block.items().next()).unwrap_or(plain);
    let (key, extra, mut headers) = (item.key, item.extra, item.headers());
    headers.extend(args.headers());
    let timestamp = extra.and_then(|extra| extra.timestamp).unwrap_or_else(|| Clock::default().now());
    let record = RecordRef { key, value: item.value, headers: &headers, timestamp };
    args.check_expected_offset(partitions)?;
    if let Some(check) = TombstoneCheck::new(args, client, &topic).filter(|_| item.is_tombstone()) {
        check.run().await?;
    }
    let (routing, mut printer) = (Routing::new(args, partitions, topic.index), Printer::new(common, args));
    let mut receipts = Vec::new();
    for partition in routing.of(&item, key, 0) {
        let partition = partition.unwrap_or_else(|| rand::random::<u32>() % routing.partitions);
        check_partition(&args.topic, partition, partitions)?;
        let partly = |failure: Failure| if receipts.is_empty() { failure } else { failure.turned_unknown() };
        let receipt = append_to(args, client, partition, record).await.map_err(partly)?;
        receipts.push(receipt);
    }
    Ok(receipts.iter().try_for_each(|receipt| printer.print(receipt))?)
}

async fn append_to(
    args: &AppendArgs,
    client: &Client,
    partition: u32,
    record: RecordRef<'_>,
) -> Result<Receipt, Failure> {
    let mut builder = BatchBuilder::new();
    let mut session = None;
    if args.expected_offset.is_none() {
        let opened = client.open_session(&args.topic, partition, "").await.map_err(ClientError::of_nothing_sent)?;
        builder.producer(opened.producer_id.into(), opened.epoch, opened.next_sequence);
        session = Some(opened);
    }
    let expected_offset = args.expected_offset.map(Offset);
    let conditions = AppendConditions { expected_offset, fence: args.fence.clone() };
    let appended = match builder.push(record) {
        Ok(_) => client.append(&args.topic, partition, builder.build(), &conditions).await,
        Err(error) => Err(ClientError::Record(error)),
    };
    if let Some(session) = session {
        // Also after a refusal, or a script that keeps failing would use up the partition's sessions.
        let _ = tokio::time::timeout(CLOSE, client.close_session(&args.topic, partition, &session)).await;
    }
    let receipt = appended?;
    eprintln!("appended to {}/{partition} at offset {}", args.topic, receipt.offset);
    Ok(receipt)
}

#[cfg(test)]
mod tests;
