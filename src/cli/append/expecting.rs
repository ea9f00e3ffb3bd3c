//! Appends records behind an expected offset: batch by batch, each expecting to follow the one before.

use super::feed::Feed;
use super::report::{conclude, End, Printer, Tally};
use super::{needs_partition, AppendArgs};
use crate::batch::BatchBuilder;
use crate::cli::exit::Failure;
use crate::cli::input::Input;
use crate::cli::{signals, Common};
use crate::client::{AppendConditions, Client};
use crate::common::ids::Offset;
use std::time::Instant;

pub(super) async fn append_expecting(
    common: &Common,
    args: &AppendArgs,
    client: &Client,
    first: Offset,
) -> Result<(), Failure> {
    let started = Instant::now();
    let partitions = client.describe_topic(&args.topic).await?.partitions.len() as u32;
    if args.partition.is_none() && partitions > 1 {
        return Err(needs_partition(args, partitions));
    }
    let mut feed = Feed::new(args, partitions)?;
    let mut input = Input::open(args.form(partitions)?);
    let partition = args.partition.unwrap_or(0);
    let mut expecting = Expecting {
        client,
        topic: &args.topic,
        partition,
        next: first,
        fence: args.fence.clone().map(Into::into),
        builder: BatchBuilder::new(),
        bytes_max: args.batch_bytes as usize,
        tally: Tally::default(),
        printer: Printer::new(common, args),
    };
    let end = signals::unless_stopped(expecting.send_all(&mut feed, &mut input)).await.unwrap_or(End::Interrupted);
    // Interrupted with an append under way: nobody waits for its answer any more.
    if matches!(end, End::Interrupted) {
        expecting.tally.unknown = feed.sent - expecting.tally.acknowledged;
    }
    conclude(args, &feed, expecting.tally, end, started.elapsed())
}

struct Expecting<'a> {
    client: &'a Client,
    topic: &'a str,
    partition: u32,
    next: Offset,
    fence: Option<(String, u64)>,
    builder: BatchBuilder,
    bytes_max: usize,
    tally: Tally,
    printer: Printer,
}

impl Expecting<'_> {
    async fn send_all(&mut self, feed: &mut Feed<'_>, input: &mut Input) -> End {
        while let Some(block) = input.next().await {
            let block = match block {
                Ok(block) => block,
                Err(failure) => return End::BadInput(failure),
            };
            feed.begin(&block);
            for item in block.items() {
                feed.meet(&item);
                let headers = item.headers();
                let record = feed.record(&item, &headers);
                if self.builder.bytes_with(&record) > self.bytes_max && !self.send().await {
                    return End::Failed;
                }
                if let Err(error) = self.builder.push(record) {
                    return End::BadInput(Failure::failed(format!("line {}: {error}", item.line)));
                }
                feed.count_sent(&item);
            }
        }
        if self.send().await {
            End::AtEof
        } else {
            End::Failed
        }
    }

    /// Sends what is collected. Returns whether to go on.
    async fn send(&mut self) -> bool {
        if self.builder.is_empty() {
            return true;
        }
        let builder = std::mem::take(&mut self.builder);
        let count = builder.len() as u32;
        let conditions = AppendConditions { expected_offset: Some(self.next), fence: self.fence.clone() };
        let result = self.client.append(self.topic, self.partition, builder.build(), &conditions).await;
        if let Ok(receipt) = &result {
            self.next = receipt.offset.plus(u64::from(count));
            if self.tally.output.is_none() {
                let printed = self.printer.print(receipt).and_then(|()| self.printer.out.flush());
                self.tally.output = printed.err().map(Into::into);
            }
        }
        let done = result.is_ok();
        self.tally.note(count, result);
        done
    }
}
