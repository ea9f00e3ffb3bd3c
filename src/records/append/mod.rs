//! Sends the records of `balsa append`: one from the command line, or lines, CSV or JSON from standard input or a file.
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

pub use csv::CsvOptions;

use super::input::{self, Content, Form, Input, Item, JsonRules, KeyField, LineKey, LineRules, ObjectRules, Source};
use super::schema::Encoder;
use balsa_batch::{BatchBuilder, RecordRef};
use balsa_client::Partitioner;
use balsa_client::{
    check_partition, AppendConditions, Client, ClientError, Producer, ProducerOptions, Receipt, SessionChoice,
};
use balsa_common::clock::Clock;
use balsa_common::ids::Offset;
use balsa_terminal::exit::Failure;
use balsa_terminal::fence::Fence;
use balsa_terminal::{signals, Common, Running};
use checks::Checks;
use encoding_rs::Encoding;
use expecting::append_expecting;
use feed::Feed;
use file_progress::FileProgress;
use parking_lot::Mutex;
use report::{conclude, report, End, Printer, Tally};
use resume::Resume;
use routing::Routing;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tombstones::TombstoneCheck;

/// How long an interrupted append waits for what is under way.
const GRACE: Duration = Duration::from_secs(2);
/// How long the end waits for its session to be closed.
const CLOSE: Duration = Duration::from_millis(500);

/// What to append, and how. A field without a comment is the argument of `balsa append` with that name.
#[derive(Debug, Default)]
pub struct AppendOptions {
    pub topic: String,
    pub record: Option<String>,
    /// Standard input, or the opened `--file`.
    pub source: Source,
    pub partition: Option<u32>,
    pub all_partitions: bool,
    pub partitioner: Option<Partitioner>,
    pub key: Option<String>,
    pub key_separator: Option<String>,
    pub key_field: Option<KeyField>,
    pub headers: Vec<(String, String)>,
    pub csv: bool,
    pub csv_options: CsvOptions,
    /// `--json-objects`, or a `--key-field` that implies it.
    pub takes_objects: bool,
    pub json: bool,
    pub keep_partitions: bool,
    /// The schemas of `--schema` and `--key-schema`.
    pub encoder: Option<Arc<Encoder>>,
    /// `--encoding`.
    pub charset: Option<&'static Encoding>,
    pub text: bool,
    pub raw: bool,
    pub force: bool,
    pub expected_offset: Option<u64>,
    pub fence: Option<Fence>,
    pub session: Option<String>,
    pub no_verify: bool,
    pub transaction_timeout: Duration,
    pub transactional_id: Option<String>,
    /// In milliseconds.
    pub linger: u64,
    pub batch_bytes: u32,
    pub verbose: bool,
}

/// Appends the record of the command line.
pub fn one<'a>(common: &'a Common, args: &'a AppendOptions, client: &'a Client, text: &'a str) -> Running<'a> {
    Box::pin(append_one(common, args, client, text))
}

/// Appends the input, if its first record gets the offset `first`.
pub fn at_offset<'a>(common: &'a Common, args: &'a AppendOptions, client: &'a Client, first: Offset) -> Running<'a> {
    Box::pin(append_expecting(common, args, client, first))
}

/// Appends the input in one transaction.
pub fn atomically<'a>(common: &'a Common, args: &'a AppendOptions, client: &'a Client) -> Running<'a> {
    Box::pin(atomic::append_atomically(common, args, client))
}

/// Appends the input through a producer.
pub fn streaming<'a>(common: &'a Common, args: &'a AppendOptions, client: &'a Client) -> Running<'a> {
    Box::pin(append_input(common, args, client))
}

impl AppendOptions {
    fn input_options(&self) -> input::Options {
        input::Options { encoding: self.charset, force: self.force }
    }

    fn headers(&self) -> impl Iterator<Item = (&str, Option<&[u8]>)> {
        self.headers.iter().map(|(name, value)| (name.as_str(), Some(value.as_bytes())))
    }

    fn prompt(&self) {
        if self.source.is_terminal() {
            let layout = match (self.csv, self.json || self.takes_objects) {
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
        if self.takes_objects {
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

async fn append_input(common: &Common, args: &AppendOptions, client: &Client) -> Result<(), Failure> {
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
    let mut tally = std::mem::take(&mut *tally.lock());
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

async fn append_one(common: &Common, args: &AppendOptions, client: &Client, text: &str) -> Result<(), Failure> {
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
    args: &AppendOptions,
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
