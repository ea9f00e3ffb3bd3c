//! Reads standard input or a file as blocks of records. A line is copied only once, into its batch.
//!
//! Input is validated before the first append as far as it can be read ahead: a whole file, or a pipe until it pauses.
//! Lines longer than the batch limit are rejected, so a file without newlines cannot exhaust memory.

mod block;
mod csv;
mod elsewhere;
mod encoded;
mod encoding;
mod head;
mod json;
mod lines;
mod objects;
mod source;

pub use csv::can_delimit;
pub use source::Source;

pub(super) use block::{fold, Block, Item, OwnedItem};
pub(super) use csv::CsvRules;
pub(super) use json::JsonRules;
pub(super) use lines::{beginning, separator, Content, LineKey, LineRules};
pub(super) use objects::ObjectRules;

use super::schema::Encoder;
use balsa_terminal::exit::Failure;
use block::RecordSpans;
use bytes::BytesMut;
use csv::Csv;
use elsewhere::Schemas;
use encoding_rs::{Decoder, Encoding};
use json::Json;
use lines::Lines;
use std::collections::VecDeque;
use std::io::{self, Read};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// Bytes read at a time.
const BLOCK_BYTES: usize = 256 << 10;
/// Blocks read while others are appended.
const BLOCKS_AHEAD: usize = 4;
/// Bytes of a pipe that are held back until they are known to be right.
const HELD_BYTES_MAX: usize = 16 << 20;
/// A pipe that gives nothing for so long has paused: what it gave is appended.
const PAUSE: Duration = Duration::from_millis(50);
/// One that never pauses is not held back for longer.
const HELD_TIME_MAX: Duration = Duration::from_secs(1);

/// How bytes become records.
#[derive(Clone, Debug)]
pub(super) enum Form {
    Lines(LineRules),
    Json(JsonRules),
    Objects(ObjectRules),
    Csv(Arc<CsvRules>),
    /// One of the other forms, whose keys or values are JSON to encode with a schema.
    Encoded(Box<Form>, Arc<Encoder>),
}

/// What applies to every form.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Options {
    /// A byte-order mark overrides it.
    pub encoding: Option<&'static Encoding>,
    /// Records that look like a mistake are accepted.
    pub force: bool,
}

/// Further rules for the records. A file passes them before anything is appended. They run on a thread that may block.
pub(super) trait Check: Send + 'static {
    fn record(&mut self, item: &Item<'_>) -> Result<(), Failure>;
    fn end(&self) -> Result<(), Failure>;
}

/// The value of `--key-field`.
#[derive(Clone, Debug)]
pub enum KeyField {
    /// Counted from 1.
    Number(usize),
    Name(String),
}

fn constant_key_doubt(key: &str) -> String {
    format!(
        "has a field {key:?}, but --key would give all records that word as their key; --key-field uses the field's value"
    )
}

/// The first names, for a message.
fn listed<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    let mut names = names.into_iter().map(|name| format!("{:?}", lines::beginning(name.as_bytes())));
    let first = Vec::from_iter(names.by_ref().take(12)).join(", ");
    format!("[{first}{}]", if names.next().is_some() { ", ..." } else { "" })
}

/// Why the input can't be appended.
#[derive(Debug, thiserror::Error)]
pub(super) enum InputError {
    #[error("{}", .0.message())]
    Refused(Failure),
    #[error("cannot be read: {0}")]
    Unreadable(io::Error),
    #[error("compressed with {format}, so it cannot be split into lines")]
    Compressed { format: &'static str, unpack: &'static str },
    #[error("a workbook or zip archive is not CSV: save the sheet as CSV, or unpack the archive")]
    Workbook,
    #[error("an Avro container file, so it cannot be split into lines")]
    AvroContainer,
    #[error("contains zero bytes, so it is binary, or UTF-16 without a byte-order mark")]
    Binary,
    #[error("{0}")]
    Doubtful(String),
    #[error("line {line} is longer than {max} bytes, the maximum record size: split it")]
    LineTooLong { line: u64, max: usize },
    #[error("line {line} has a key of {len} bytes; at most {max} are allowed")]
    KeyTooLong { line: u64, len: usize, max: usize },
    #[error("line {line} has no separator {separator:?}: {text:?}")]
    NoSeparator { line: u64, separator: String, text: String },
    #[error("line {line} has no field {field} for the key: {text:?}")]
    NoField { line: u64, field: usize, text: String },
    #[error("line {line}: {problem}")]
    Invalid { line: u64, problem: String },
    #[error("line {line}: the {part} {problem}")]
    Unfit { line: u64, part: &'static str, problem: String },
    #[error("line {line}, column {column}: {problem}")]
    Json { line: u64, column: u64, problem: String },
}

impl InputError {
    /// What to do about it.
    fn way_out(&self, form: &Form) -> Option<String> {
        let piped = |command: &str| format!("convert it first: {command} FILE | balsa append ...");
        match self {
            InputError::Compressed { unpack, .. } => Some(piped(unpack)),
            InputError::AvroContainer => Some(piped("fastavro") + " --schema SUBJECT"),
            InputError::Binary => Some("if it is text, name its encoding, as in --encoding utf-16le".to_owned()),
            InputError::Doubtful(_) => Some("if the input is meant like this, add --force".to_owned()),
            InputError::NoSeparator { .. } | InputError::NoField { .. } => {
                Some("fix or remove the line; without a key option whole lines are appended".to_string())
            }
            InputError::Json { line, column, .. } => match form {
                Form::Encoded(form, _) => self.way_out(form),
                Form::Objects(_) => ((*line, *column) == (1, 1)).then(|| "if the input is CSV, use --csv".to_string()),
                _ => Some(
                    "--json expects the format of `balsa read -o json`; for other JSON, use --json-objects".to_string(),
                ),
            },
            InputError::Unreadable(_)
            | InputError::Refused(_)
            | InputError::LineTooLong { .. }
            | InputError::KeyTooLong { .. }
            | InputError::Unfit { .. }
            | InputError::Workbook
            | InputError::Invalid { .. } => None,
        }
    }

    fn into_failure(self, name: &str, form: &Form) -> Failure {
        if let InputError::Refused(failure) = self {
            return failure;
        }
        let mut text = format!("{name}: {self}");
        if let Some(way_out) = self.way_out(form) {
            text.push_str(&format!("\n  {way_out}"));
        }
        let of_bytes = matches!(self, InputError::Compressed { .. } | InputError::AvroContainer | InputError::Binary);
        if of_bytes && matches!(form, Form::Lines(_)) {
            text.push_str("\n  or append its bytes unchanged with --raw");
        }
        Failure::failed(text)
    }
}

/// The records of the input.
pub(super) struct Input {
    name: String,
    is_file: bool,
    form: Form,
    blocks: mpsc::Receiver<Result<Block, InputError>>,
    /// The first blocks of a pipe, or else what is wrong in them.
    held: VecDeque<Result<Block, InputError>>,
    begun: bool,
}

impl Input {
    /// Reads on a thread of its own, since such reads cannot be called off.
    pub(super) fn open(source: &Source, mut form: Form, options: Options, rules: impl Check) -> Input {
        let (name, ahead) = (source.name(), source.ahead());
        if let (Form::Json(rules), Some(_)) = (form.syntax(), &ahead) {
            rules.repeatable = false; // a file is the same at the next run
        }
        let is_file = ahead.is_some();
        let blocks = blocks_of(ahead, source.reader(), form.clone(), options, rules);
        Input { name, is_file, form, blocks, held: VecDeque::new(), begun: false }
    }

    /// The next records; `None` at the end. Prints their notes.
    pub(super) async fn next(&mut self) -> Option<Result<Block, Failure>> {
        if !std::mem::replace(&mut self.begun, true) && !self.is_file && self.form.can_be_wrong() {
            self.hold().await;
        }
        let block = match self.held.pop_front() {
            Some(held) => held,
            None => self.blocks.recv().await?,
        };
        if let Ok(block) = &block {
            for note in &block.notes {
                eprintln!("balsa: {} {note}", self.name);
            }
        }
        Some(block.map_err(|error| error.into_failure(&self.name, &self.form)))
    }

    /// Takes in what a pipe gives at once. If any of it is wrong, nothing of it is appended.
    async fn hold(&mut self) {
        let mut weight = 0;
        let mut next = self.blocks.recv().await;
        let until = Instant::now() + HELD_TIME_MAX;
        while let Some(block) = next {
            match block {
                Ok(block) => {
                    weight += block.weight();
                    self.held.push_back(Ok(block));
                }
                Err(error) => {
                    self.held = [Err(error)].into();
                    return;
                }
            }
            if weight > HELD_BYTES_MAX || Instant::now() > until {
                return;
            }
            next = tokio::time::timeout(PAUSE, self.blocks.recv()).await.ok().flatten();
        }
    }
}

/// The one record that a text in JSON is.
pub(super) fn json_record(text: &str, rules: JsonRules) -> Result<Block, Failure> {
    only_record(text, &Form::Json(rules))
}

/// The record that a command-line argument is: its value, or with `rules` the whole record.
pub(super) fn encoded_record(text: &str, rules: Option<JsonRules>, encoder: &Arc<Encoder>) -> Result<Block, Failure> {
    if let Some(rules) = rules {
        return only_record(text, &Form::Encoded(Box::new(Form::Json(rules)), encoder.clone()));
    }
    let places = vec![RecordSpans { line: 1, key: None, value: Some((0..text.len()).into()) }];
    let mut plain = Block { bytes: text.to_owned().into(), places, ..Block::default() };
    match encoded::take(encoder, &mut plain).map_err(bad_argument)? {
        block if block.places.is_empty() => Err(Failure::usage("RECORD is empty, but --schema takes JSON")),
        block => Ok(block),
    }
}

fn bad_argument(error: InputError) -> Failure {
    Failure::usage(format!("RECORD: {error}"))
}

fn only_record(text: &str, form: &Form) -> Result<Block, Failure> {
    let mut reader = Reader::new(form, Options::default());
    match reader.next(&mut text.as_bytes()).map_err(bad_argument)? {
        Some(block) if block.items().count() == 1 && reader.unencoded.places.is_empty() => Ok(block),
        _ => Err(Failure::usage("RECORD: --json takes one record here; pass several on standard input")),
    }
}

fn blocks_of(
    ahead: Option<impl Read + Send + 'static>,
    mut input: impl Read + Send + 'static,
    form: Form,
    options: Options,
    mut rules: impl Check,
) -> mpsc::Receiver<Result<Block, InputError>> {
    let (out, blocks) = mpsc::channel(BLOCKS_AHEAD);
    tokio::task::spawn_blocking(move || {
        let is_checked = ahead.is_some();
        if let Some(Err(error)) = ahead.map(|mut ahead| check(&mut ahead, Reader::new(&form, options), &mut rules)) {
            // The receiver is gone when the command ends; then this thread ends too.
            let _ = out.blocking_send(Err(error));
            return;
        }
        let mut reader = Reader::new(&form, options);
        let mut next =
            || if is_checked { reader.next(&mut input) } else { reader.next_checked(&mut input, &mut rules) };
        while let Some(next) = next().transpose() {
            let last = next.is_err();
            if out.blocking_send(next).is_err() || last {
                return;
            }
        }
    });
    blocks
}

/// Reads an input to its end for what is wrong in it.
fn check(input: &mut impl Read, mut reader: Reader, rules: &mut impl Check) -> Result<(), InputError> {
    while reader.next_checked(input, rules)?.is_some() {}
    Ok(())
}

impl Form {
    /// The form that cuts the input into records.
    fn syntax(&mut self) -> &mut Form {
        match self {
            Form::Encoded(form, _) => form,
            form => form,
        }
    }

    /// Whether a record in the middle may be wrong. Plain lines are right as they are.
    fn can_be_wrong(&self) -> bool {
        match self {
            Form::Lines(rules) => !matches!(rules.key, LineKey::None) || rules.content == Content::Text,
            Form::Json(_) | Form::Objects(_) | Form::Csv(_) | Form::Encoded(..) => true,
        }
    }

    /// Whether the bytes are taken whatever they are.
    fn is_raw(&self) -> bool {
        matches!(self, Form::Lines(LineRules { content: Content::Raw, .. }))
    }
}

/// Cuts a stream of bytes behind its last whole record so far.
struct Reader {
    rest: BytesMut,
    read_bytes: u64,
    options: Options,
    decoder: Option<Decoder>,
    parser: Parser,
    encoder: Option<Arc<Encoder>>,
    /// Parsed records that wait for the encoder.
    unencoded: Block,
    raw: bool,
    begun: bool,
    ended: bool,
}

enum Parser {
    Lines(Lines),
    Json(Json),
    Csv(Box<Csv>),
}

impl Reader {
    fn new(form: &Form, options: Options) -> Reader {
        let parser = match form {
            Form::Lines(rules) => Parser::Lines(Lines::new(rules)),
            Form::Json(rules) => Parser::Json(Json::new(*rules)),
            Form::Objects(rules) => Parser::Json(Json::of_objects(rules.clone())),
            Form::Csv(rules) => Parser::Csv(Box::new(Csv::new(rules.clone()))),
            Form::Encoded(form, encoder) => return Reader::new(form, options).encoding_with(encoder),
        };
        Reader {
            rest: BytesMut::new(),
            read_bytes: 0,
            options,
            decoder: None,
            parser,
            encoder: None,
            unencoded: Block::default(),
            raw: form.is_raw(),
            begun: false,
            ended: false,
        }
    }

    fn encoding_with(mut self, encoder: &Arc<Encoder>) -> Reader {
        let schemas = Schemas { key: encoder.key.is_some(), value: encoder.value.is_some() };
        match &mut self.parser {
            Parser::Lines(lines) => lines.expect(schemas),
            Parser::Csv(_) => {}
            Parser::Json(json) => json.schemas = schemas,
        }
        Reader { encoder: Some(encoder.clone()), ..self }
    }

    fn next_checked(&mut self, input: &mut impl Read, rules: &mut impl Check) -> Result<Option<Block>, InputError> {
        let block = self.next(input)?;
        let checked = match &block {
            Some(block) => block.items().try_for_each(|item| rules.record(&item)),
            None => rules.end(),
        };
        checked.map(|()| block).map_err(InputError::Refused)
    }

    /// The next whole records; `None` at the end.
    fn next(&mut self, input: &mut impl Read) -> Result<Option<Block>, InputError> {
        let Some(encoder) = self.encoder.clone() else { return self.parse_without_doubt(input) };
        if self.unencoded.places.is_empty() {
            let Some(block) = self.parse_without_doubt(input)? else { return Ok(None) };
            self.unencoded = block;
        }
        encoded::take(&encoder, &mut self.unencoded).map(Some)
    }

    fn parse_without_doubt(&mut self, input: &mut impl Read) -> Result<Option<Block>, InputError> {
        let block = self.parse(input)?;
        match block.as_ref().and_then(|block| block.doubts.first()) {
            Some(doubt) if !self.options.force => Err(InputError::Doubtful(doubt.clone())),
            _ => Ok(block),
        }
    }

    fn parse(&mut self, input: &mut impl Read) -> Result<Option<Block>, InputError> {
        if let Parser::Csv(csv) = &mut self.parser {
            if let Some(block) = csv.next_block()? {
                return Ok(Some(Block { input_end: self.read_bytes, ..block }));
            }
        }
        while !self.ended {
            let held = self.rest.len();
            self.ended = self.read(input)? == 0;
            self.transcode_from(held);
            if !self.begun {
                // A format is told by its first bytes, which may come one by one.
                if !self.ended && self.rest.len() < head::HEAD_BYTES && !self.rest.contains(&b'\n') {
                    continue;
                }
                self.begin()?;
            }
            let block = match &mut self.parser {
                Parser::Lines(lines) => lines.take(&mut self.rest, self.ended)?,
                Parser::Csv(csv) => csv.take(&mut self.rest, self.ended)?,
                Parser::Json(json) => json.take(&mut self.rest, self.ended)?,
            };
            if let Some(mut block) = block {
                block.input_end = self.read_bytes.saturating_sub(self.rest.len() as u64);
                return Ok(Some(block));
            }
        }
        Ok(None)
    }

    fn begin(&mut self) -> Result<(), InputError> {
        self.begun = true;
        if self.raw {
            return Ok(());
        }
        if matches!(self.parser, Parser::Csv(_)) && head::is_workbook(&self.rest) {
            return Err(InputError::Workbook);
        }
        head::check(&self.rest)?;
        let marked = Encoding::for_bom(&self.rest).map(|(encoding, _)| encoding);
        self.decoder = marked.or(self.options.encoding).map(Encoding::new_decoder);
        self.transcode_from(0);
        if memchr::memchr(0, &self.rest).is_some() {
            return Err(InputError::Binary);
        }
        if let Parser::Lines(lines) = &mut self.parser {
            lines.begin(&self.rest, self.decoder.is_some());
        }
        Ok(())
    }

    /// Converts the bytes that were read last to UTF-8, if they have an encoding.
    fn transcode_from(&mut self, start: usize) {
        if let Some(decoder) = &mut self.decoder {
            let read = self.rest.split_off(start);
            encoding::transcode(decoder, &read, self.ended, &mut self.rest);
        }
    }

    fn read(&mut self, input: &mut impl Read) -> Result<usize, InputError> {
        let held = self.rest.len();
        self.rest.resize(held + BLOCK_BYTES, 0);
        loop {
            match input.read(&mut self.rest[held..]) {
                Ok(read) => {
                    self.rest.truncate(held + read);
                    self.read_bytes += read as u64;
                    return Ok(read);
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(InputError::Unreadable(error)),
            }
        }
    }
}

#[cfg(test)]
mod tests;
