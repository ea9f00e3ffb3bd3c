//! Sends input records, and skips those that an earlier run appended.

use super::file_progress::FileProgress;
use super::report::End;
use super::resume::{Resume, Step};
use super::routing::Routing;
use super::AppendOptions;
use crate::input::{Input, Item, OwnedItem};
use balsa_batch::RecordRef;
use balsa_client::{check_partition, ClientError, Outgoing, Producer};
use balsa_common::clock::Clock;
use balsa_common::ids::TimestampMs;
use balsa_terminal::exit::Failure;
use std::future::Future;

/// Above the producer's buffer, which bounds how far an earlier run's partitions were apart.
const HELD_BYTES_MAX: usize = 48 << 20;
/// As the producer counts it.
const RECORD_OVERHEAD_BYTES: usize = 32;

/// A record that is not sent until the input is known to be that of the earlier run.
struct Held {
    item: OwnedItem,
    partition: u32,
    input_digest: u64,
}

/// A header, as a batch takes it.
type HeaderRef<'a> = (&'a str, Option<&'a [u8]>);

pub(super) struct Feed<'a> {
    /// The key of every record that has none of its own.
    key: Option<&'a [u8]>,
    /// Added to every record.
    headers: Vec<HeaderRef<'a>>,
    header_bytes: usize,
    routing: Routing,
    clock: Clock,
    now: TimestampMs,
    /// The line of the latest record.
    pub(super) line: u64,
    /// Records so far, and the bytes of those that were sent.
    records: u64,
    pub(super) bytes: u64,
    pub(super) sent: u64,
    pub(super) skipped: u64,
    /// Blank lines that were no records.
    pub(super) blank: u64,
    pub(super) resume: Option<Resume>,
    /// A file was compared before its first record came.
    is_file: bool,
    held: Vec<Held>,
    held_bytes: usize,
    pub(super) progress: FileProgress,
}

impl<'a> Feed<'a> {
    pub(super) fn new(
        args: &'a AppendOptions,
        partitions: u32,
        of_index: Option<balsa_client::Partitioner>,
    ) -> Result<Feed<'a>, Failure> {
        args.partition.map_or(Ok(()), |partition| check_partition(&args.topic, partition, partitions))?;
        Ok(Feed {
            key: args.key.as_deref().map(str::as_bytes),
            headers: args.headers().collect(),
            header_bytes: args.headers.iter().map(|(name, value)| name.len() + value.len()).sum(),
            routing: Routing::new(args, partitions, of_index),
            clock: Clock::default(),
            now: TimestampMs(0),
            line: 0,
            records: 0,
            bytes: 0,
            sent: 0,
            skipped: 0,
            blank: 0,
            resume: None,
            is_file: args.source.file_bytes().is_some(),
            held: Vec::new(),
            held_bytes: 0,
            progress: FileProgress::default(),
        })
    }

    /// Counts each record of the input and gives it to `send`, until the input or `send` ends that. If `failed` completes,
    /// it waits for no more input: the next line may never come.
    pub(super) async fn send_all(
        &mut self,
        mut input: Input,
        failed: impl Future<Output = ()>,
        mut send: impl AsyncFnMut(&mut Self, &Item<'_>) -> Result<(), End>,
    ) -> End {
        let mut failed = std::pin::pin!(failed);
        loop {
            let block = tokio::select! {
                biased;
                block = input.next() => block,
                () = &mut failed => return End::Failed,
            };
            let block = match block {
                Some(Ok(block)) => block,
                Some(Err(failure)) => return End::BadInput(failure),
                None => {
                    let differs = self.resume.as_ref().and_then(|resume| resume.check_caught_up().err());
                    return differs.map_or(End::AtEof, End::BadInput);
                }
            };
            self.now = self.clock.now();
            self.blank += block.blank;
            self.progress.count_read(&block);
            let skipped_before = self.skipped;
            for item in block.items() {
                self.line = item.line;
                self.records += 1;
                if let Err(end) = send(self, &item).await {
                    return end;
                }
            }
            self.progress.count_done(self.skipped - skipped_before);
        }
    }

    /// The item's own headers, then those of `--header`.
    pub(super) fn headers<'b>(&self, item: &Item<'b>) -> Vec<HeaderRef<'b>>
    where
        'a: 'b,
    {
        if item.extra.is_none() && self.headers.is_empty() {
            return Vec::new();
        }
        let mut headers = item.headers();
        headers.extend_from_slice(&self.headers);
        headers
    }

    /// The record that is appended for an item.
    pub(super) fn record<'b>(&self, item: &Item<'b>, headers: &'b [HeaderRef<'b>]) -> RecordRef<'b>
    where
        'a: 'b,
    {
        let timestamp = item.extra.and_then(|extra| extra.timestamp).unwrap_or(self.now);
        RecordRef { key: item.key.or(self.key), value: item.value, headers, timestamp }
    }

    pub(super) fn partitions(&self, item: &Item<'_>) -> impl Iterator<Item = Option<u32>> + use<> {
        self.routing.of(item, item.key.or(self.key), self.records - 1)
    }

    pub(super) fn count_sent(&mut self, item: &Item<'_>) {
        self.sent += 1;
        self.bytes += (item.len() + self.header_bytes) as u64;
    }

    pub(super) async fn send(&mut self, producer: &Producer, item: &Item<'_>) -> Result<(), End> {
        for partition in self.partitions(item) {
            let (Some(resume), Some(partition)) = (&mut self.resume, partition) else {
                let headers = self.headers(item);
                let result = producer.send(Outgoing { partition, record: self.record(item, &headers) }).await;
                self.count_result(item, result)?;
                continue;
            };
            let step = resume.step(partition, item).map_err(End::BadInput)?;
            let is_verified = self.is_file || resume.has_caught_up();
            match step {
                Step::Skip => self.skipped += 1,
                Step::Send { input_digest } if is_verified => {
                    self.send_input(producer, item, partition, input_digest).await?;
                }
                Step::Send { input_digest } => self.hold(item, partition, input_digest)?,
            }
            if is_verified && !self.held.is_empty() {
                for held in std::mem::take(&mut self.held) {
                    self.send_input(producer, &held.item.item(), held.partition, held.input_digest).await?;
                }
            }
        }
        Ok(())
    }

    async fn send_input(
        &mut self,
        producer: &Producer,
        item: &Item<'_>,
        partition: u32,
        digest: u64,
    ) -> Result<(), End> {
        let headers = self.headers(item);
        let outgoing = Outgoing { partition: Some(partition), record: self.record(item, &headers) };
        let result = producer.send_input(outgoing, digest).await;
        self.count_result(item, result)
    }

    fn hold(&mut self, item: &Item<'_>, partition: u32, input_digest: u64) -> Result<(), End> {
        self.held_bytes += item.len() + RECORD_OVERHEAD_BYTES;
        if self.held_bytes > HELD_BYTES_MAX {
            let why = format!(
                "line {}: over {} MiB of new records precede some that the session has appended: did the earlier run \
                 use different input?",
                item.line,
                HELD_BYTES_MAX >> 20
            );
            return Err(End::BadInput(Failure::precondition(why).advised("if not, pass it as a file, not a pipe")));
        }
        self.held.push(Held { item: OwnedItem::new(item), partition, input_digest });
        Ok(())
    }

    /// Counts an item that the client has accepted. Otherwise the input ends.
    pub(super) fn count_result(&mut self, item: &Item<'_>, result: Result<(), ClientError>) -> Result<(), End> {
        match result {
            Ok(()) => {
                self.count_sent(item);
                Ok(())
            }
            Err(error @ (ClientError::Record(_) | ClientError::RecordTooLarge { .. })) => {
                Err(End::BadInput(Failure::failed(format!("line {}: {}", item.line, Failure::from(error).message()))))
            }
            Err(_) => Err(End::Failed),
        }
    }
}
