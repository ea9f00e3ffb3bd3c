//! Appends records at an expected offset, one batch at a time. Each batch must directly follow the previous one.

use super::checks::Checks;
use super::feed::Feed;
use super::file_progress::FileProgress;
use super::report::{conclude, End, Printer, Tally};
use super::AppendOptions;
use crate::input::{Input, Item};
use balsa_batch::BatchBuilder;
use balsa_client::{AppendConditions, Client};
use balsa_common::ids::Offset;
use balsa_common::limits::BATCH_RECORDS_MAX;
use balsa_terminal::exit::Failure;
use balsa_terminal::{signals, Common};
use std::time::Instant;

pub(super) async fn append_expecting(
    common: &Common,
    args: &AppendOptions,
    client: &Client,
    first: Offset,
) -> Result<(), Failure> {
    let started = Instant::now();
    let topic = client.describe_topic(&args.topic).await?;
    let (partitions, checks) = (topic.partitions.len() as u32, Checks::new(args, client, &topic, None));
    args.check_expected_offset(partitions)?;
    let mut feed = Feed::new(args, partitions, topic.index)?;
    feed.progress = FileProgress::new(common, args);
    let input = Input::open(&args.source, args.form(partitions)?, args.input_options(), checks);
    let (builder, tally, printer) = (BatchBuilder::new(), Tally::default(), Printer::new(common, args));
    let mut expecting =
        Expecting { client, args, next: first, builder, tally, printer, progress: feed.progress.clone() };
    let end = signals::unless_stopped(expecting.send_all(&mut feed, input)).await.unwrap_or(End::Interrupted);
    // Interrupted with an append under way: nobody waits for its answer any more.
    if matches!(end, End::Interrupted) {
        expecting.tally.unknown = feed.sent - expecting.tally.acknowledged;
    }
    conclude(args, &feed, expecting.tally, end, started.elapsed())
}

struct Expecting<'a> {
    client: &'a Client,
    args: &'a AppendOptions,
    next: Offset,
    builder: BatchBuilder,
    tally: Tally,
    printer: Printer,
    progress: FileProgress,
}

impl Expecting<'_> {
    async fn send_all(&mut self, feed: &mut Feed<'_>, input: Input) -> End {
        let end = feed.send_all(input, std::future::pending(), async |feed, item| self.add(feed, item).await).await;
        match end {
            End::AtEof => self.send().await.err().unwrap_or(End::AtEof),
            end => end,
        }
    }

    async fn add(&mut self, feed: &mut Feed<'_>, item: &Item<'_>) -> Result<(), End> {
        let headers = feed.headers(item);
        let record = feed.record(item, &headers);
        if self.builder.bytes_with(&record) > self.args.batch_bytes as usize || self.builder.len() == BATCH_RECORDS_MAX
        {
            self.send().await?;
        }
        let pushed = self.builder.push(record);
        pushed.map_err(|error| End::BadInput(Failure::failed(format!("line {}: {error}", item.line))))?;
        feed.count_sent(item);
        Ok(())
    }

    /// Sends what is collected.
    async fn send(&mut self) -> Result<(), End> {
        if self.builder.is_empty() {
            return Ok(());
        }
        let (AppendOptions { topic, partition, fence, .. }, builder) = (self.args, std::mem::take(&mut self.builder));
        let count = builder.len() as u32;
        let conditions = AppendConditions { expected_offset: Some(self.next), fence: fence.clone() };
        let result = self.client.append(topic, partition.unwrap_or(0), builder.build(), &conditions).await;
        let next = result.as_ref().map(|receipt| receipt.offset.plus(u64::from(count))).ok();
        self.tally.note(&mut self.printer, count, result);
        self.next = next.ok_or(End::Failed)?;
        self.progress.count_done(count.into());
        Ok(())
    }
}
