//! Reads, filters and prints the records of `balsa read`.

use super::newest::{ends, newest};
use super::progress::Progress;
use super::schema::Decoder;
use super::until;
use balsa_batch::Record;
use balsa_client::json_record::JsonRecord;
use balsa_client::{Chunk, Client, ClientError, ReadFrom, Reason, Subscription, SubscriptionOptions};
use balsa_schema::{schema_headers, Displayed, Filter};
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{pipe_drained, Out};
use balsa_terminal::place::OffsetArgument;
use balsa_terminal::{signals, Common, Running};
use futures::future::try_join_all;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use std::collections::BTreeSet;
use std::time::Duration;

/// With --follow, a filter's warnings appear once no record has come for this long.
const WARNS_AFTER: Duration = Duration::from_millis(500);
/// With --follow, added partitions are noticed within this time.
const PARTITION_CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// After a signal or a failure, the reader of a pipe has this long to take what is in it. The rest is not committed.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// What to print, and how. A field without a comment is the argument of `balsa read` with that name.
pub struct ReadOptions {
    pub topic: String,
    pub partition: Option<u32>,
    pub last: Option<u64>,
    /// `--as`.
    pub group: Option<String>,
    pub skip_trimmed: bool,
    pub follow: bool,
    pub count: Option<u64>,
    pub print_key: bool,
    pub verbose: bool,
    pub decode: bool,
    /// `--where`.
    pub filter: Option<Filter>,
    pub stale: bool,
}

impl ReadOptions {
    /// How many records the servers need to send.
    fn count_max(&self) -> Option<u64> {
        self.count.filter(|_| self.filter.is_none())
    }

    fn prints_key(&self) -> bool {
        self.print_key || self.verbose
    }
}

/// Records as they come, of all partitions that are read.
type Records = BoxStream<'static, Result<Chunk, ClientError>>;

struct Selector {
    decoder: Decoder,
    filter: Option<Filter>,
    warned: BTreeSet<String>,
}

impl Selector {
    fn is_refused(&self) -> bool {
        self.filter.as_ref().is_some_and(|filter| filter.check().is_err())
    }

    fn new_warnings(&self) -> Vec<String> {
        self.filter.iter().flat_map(Filter::warnings).filter(|it| !self.warned.contains(it)).collect()
    }

    fn warn(&mut self) {
        for warning in self.new_warnings() {
            eprintln!("balsa: warning: {warning}");
            self.warned.insert(warning);
        }
    }

    fn finish(mut self) -> Result<(), Failure> {
        self.filter.iter().try_for_each(Filter::check).map_err(|why| Failure::usage(why).about("--where"))?;
        self.warn();
        self.decoder.finish()
    }
}

/// Prints the records from `from` to `until` in these partitions.
pub fn print_records(
    common: &Common,
    client: Client,
    args: ReadOptions,
    (from, until, partitions): (OffsetArgument, Option<ReadFrom>, Vec<u32>),
) -> Running<'_> {
    Box::pin(execute(common, client, args, (from, until, partitions)))
}

async fn execute(
    common: &Common,
    client: Client,
    args: ReadOptions,
    (from, until, partitions): (OffsetArgument, Option<ReadFrom>, Vec<u32>),
) -> Result<(), Failure> {
    let mut progress = match &args.group {
        Some(group) => Some(Progress::of(&client, group, &args.topic, &partitions, from.at, args.skip_trimmed).await?),
        None => None,
    };
    let mut selector = (args.decode || args.filter.is_some()).then(|| Selector {
        decoder: Decoder::new(&client),
        filter: args.filter.clone(),
        warned: BTreeSet::new(),
    });
    let mut out = common.out();
    let reading = read(&mut out, &client, &args, (&from, until, partitions), &mut progress, &mut selector);
    let ended = match args.follow {
        true => signals::while_wanted(reading).await,
        false => signals::to_the_end(reading).await,
    };
    // The corrected filter must see the same records.
    progress.take_if(|_| selector.as_ref().is_some_and(Selector::is_refused));
    if let Some(progress) = &mut progress {
        // What the pipe's reader takes after this process has exited would be repeated.
        if out.flush().is_ok() {
            signals::unless_stopped(tokio::time::timeout(DRAIN_TIMEOUT, pipe_drained())).await;
        }
        let committed = progress.commit(&client, &out).await;
        // A denial that ended the read is the cause to report, whatever became of this commit.
        if !ended.as_ref().is_err_and(Failure::is_denied) {
            committed?;
        }
    }
    ended.and(selector.map_or(Ok(()), Selector::finish))
}

async fn read(
    out: &mut Out,
    client: &Client,
    args: &ReadOptions,
    (from, until, partitions): (&OffsetArgument, Option<ReadFrom>, Vec<u32>),
    progress: &mut Option<Progress>,
    selector: &mut Option<Selector>,
) -> Result<(), Failure> {
    let partition_count = partitions.len() as u32;
    let mut records = match (args.last, &progress) {
        (Some(last), _) => open_last(client, args, &partitions, last).await?,
        (None, Some(progress)) => {
            let starts = progress.positions().map(|(partition, offset)| (partition, ReadFrom::Offset(offset)));
            open_each(client, args, starts, until).await?
        }
        (None, None) if until.is_some() => {
            open_each(client, args, partitions.into_iter().map(|partition| (partition, from.at)), until).await?
        }
        (None, None) => open(client, args, partitions, from.at, args.count_max()).await?,
    };
    if args.follow && args.partition.is_none() {
        let options = subscription_options(args, Vec::new(), ReadFrom::Earliest, args.count_max());
        records = stream::select(records, added_partitions(client, &args.topic, partition_count, options)).boxed();
    }
    let mut left = args.count.unwrap_or(u64::MAX);
    while left > 0 {
        let next = match records.next().now_or_never() {
            Some(next) => next,
            None => {
                out.flush()?;
                let is_refused = selector.as_ref().is_some_and(Selector::is_refused);
                let next = async {
                    if let Some(selector) = selector.as_mut().filter(|it| args.follow && !it.new_warnings().is_empty())
                    {
                        match tokio::time::timeout(WARNS_AFTER, records.next()).await {
                            Ok(next) => return next,
                            Err(_) => selector.warn(),
                        }
                    }
                    records.next().await
                };
                match progress.as_mut().filter(|_| !is_refused) {
                    Some(progress) => progress.keep_until(client, out, next).await?,
                    None => next.await,
                }
            }
        };
        match next {
            Some(Ok(mut chunk)) => {
                match selector {
                    Some(selector) => left -= print_matches(out, args, &mut chunk, selector, progress, left).await?,
                    None => {
                        chunk.count = chunk.count.min(left);
                        left -= chunk.count;
                        for record in chunk.records() {
                            print(out, args, &chunk, &record)?;
                            progress.iter_mut().for_each(|it| it.printed(out, chunk.partition, record.offset.plus(1)));
                        }
                    }
                }
                if let Some(progress) = progress {
                    progress.printed(out, chunk.partition, chunk.first.plus(chunk.count));
                    progress.advance(out);
                    // During a backlog the next chunk is always ready.
                    if progress.is_due() && !selector.as_ref().is_some_and(Selector::is_refused) {
                        out.flush()?;
                        progress.commit(client, out).await?;
                    }
                }
            }
            Some(Err(error)) => {
                out.flush()?;
                let is_past_tail = error.reason() == Some(Reason::OffsetPastTail);
                progress.take_if(|_| is_past_tail); // a recovery has set the group back, and that must stand
                let failure = Failure::from(error);
                return Err(if is_past_tail { from.explain(failure) } else { failure });
            }
            None => break,
        }
    }
    out.flush()?;
    if let Some(progress) = progress.as_mut().filter(|_| !selector.as_ref().is_some_and(Selector::is_refused)) {
        progress.keep_until(client, out, pipe_drained()).await?;
    }
    Ok(())
}

async fn open(
    client: &Client,
    args: &ReadOptions,
    partitions: Vec<u32>,
    from: ReadFrom,
    count_max: Option<u64>,
) -> Result<Records, ClientError> {
    let options = subscription_options(args, partitions, from, count_max);
    Ok(records_of(match args.partition {
        Some(_) => Subscription::open_reporting_gaps(client, &args.topic, options).await?,
        None => Subscription::open_known(client, &args.topic, options)?,
    }))
}

fn subscription_options(
    args: &ReadOptions,
    partitions: Vec<u32>,
    from: ReadFrom,
    count_max: Option<u64>,
) -> SubscriptionOptions {
    let (partitions, follow, stale) = (Some(partitions), args.follow, args.stale);
    SubscriptionOptions { partitions, from, follow, count_max, stale, ..SubscriptionOptions::default() }
}

fn records_of(subscription: Subscription) -> Records {
    let next = |mut records: Subscription| async move { records.next().await.map(|next| (next, records)) };
    stream::unfold(subscription, next).boxed()
}

/// The records of all partitions that the topic gains after its first `count`.
fn added_partitions(client: &Client, topic: &str, count: u32, options: SubscriptionOptions) -> Records {
    let next = |(client, topic, count, options): (Client, String, u32, SubscriptionOptions)| async move {
        loop {
            tokio::time::sleep(PARTITION_CHECK_INTERVAL).await;
            // The other partitions' subscriptions report an outage, or a deleted topic.
            let new_count = client.describe_topic(&topic).await.map_or(0, |topic| topic.partitions.len() as u32);
            if new_count > count {
                let added = SubscriptionOptions { partitions: Some((count..new_count).collect()), ..options.clone() };
                if let Ok(added) = Subscription::open_known(&client, &topic, added) {
                    return Some((records_of(added), (client, topic, new_count, options)));
                }
            }
        }
    };
    stream::unfold((client.clone(), topic.to_owned(), count, options), next).flatten_unordered(None).boxed()
}

/// For partitions that each have their own start or end.
async fn open_each(
    client: &Client,
    args: &ReadOptions,
    starts: impl Iterator<Item = (u32, ReadFrom)>,
    until: Option<ReadFrom>,
) -> Result<Records, ClientError> {
    let open_one = |(partition, from): (u32, ReadFrom)| async move {
        let Some(until) = until else { return open(client, args, vec![partition], from, args.count_max()).await };
        let end = until::end_offset(client, (&args.topic, partition), until, args.stale).await?;
        let start = if let ReadFrom::Offset(start) = from { start.0 } else { 0 };
        // Besides saving traffic, a count makes the subscription split its chunks at gaps.
        let count_max = end.0.saturating_sub(start).min(args.count_max().unwrap_or(u64::MAX));
        Ok(until::before(end, open(client, args, vec![partition], from, Some(count_max)).await?).boxed())
    };
    Ok(stream::select_all(try_join_all(Vec::from_iter(starts.map(open_one))).await?).boxed())
}

/// The last records there are, and later ones if they are wanted.
async fn open_last(client: &Client, args: &ReadOptions, partitions: &[u32], last: u64) -> Result<Records, Failure> {
    let ends = ends(client, &args.topic, partitions, args.stale).await?;
    if let [end] = ends[..] {
        // With one partition nothing has to be put in order: records are printed as they are read.
        let from = end.back(client, &args.topic, last, args.stale).await?;
        let count = if args.follow { args.count_max() } else { Some(last.min(end.stable.0 - from.0)) };
        return Ok(open(client, args, vec![end.partition], ReadFrom::Offset(from), count).await?);
    }
    let newest = newest(client, &args.topic, &ends, last, args.stale).await?;
    let mut behind = Vec::new();
    for end in ends.iter().filter(|_| args.follow) {
        behind.push(open(client, args, vec![end.partition], ReadFrom::Offset(end.stable), args.count_max()).await?);
    }
    Ok(stream::iter(newest.into_iter().map(Ok)).chain(stream::select_all(behind)).boxed())
}

fn print(out: &mut Out, args: &ReadOptions, chunk: &Chunk, record: &Record) -> Result<(), Failure> {
    match out.is_json() {
        true => out.json(&JsonRecord::of(&args.topic, chunk.partition, chunk.timestamp, record))?,
        false => print_line(out, args, chunk, record, [record.key.as_deref(), record.value.as_deref()])?,
    }
    Ok(())
}

/// Prints at most `count_max` records, and returns their number. If it stops early, it ends the chunk there.
async fn print_matches(
    out: &mut Out,
    args: &ReadOptions,
    chunk: &mut Chunk,
    Selector { decoder, filter, .. }: &mut Selector,
    progress: &mut Option<Progress>,
    count_max: u64,
) -> Result<u64, Failure> {
    let mut printed = 0;
    for record in chunk.records() {
        if let Some(filter) = filter {
            if !is_match(filter, &record, decoder).await? {
                continue;
            }
        }
        match args.decode {
            true => print_decoded(out, args, chunk, &record, decoder).await?,
            false => print(out, args, chunk, &record)?,
        }
        progress.iter_mut().for_each(|it| it.printed(out, chunk.partition, record.offset.plus(1)));
        printed += 1;
        if printed == count_max {
            // It counts offsets, and a compacted batch lacks some.
            chunk.count = record.offset.0 + 1 - chunk.first.0;
            break;
        }
    }
    Ok(printed)
}

async fn is_match(filter: &mut Filter, record: &Record, decoder: &mut Decoder) -> Result<bool, Failure> {
    let headers = Vec::from_iter(record.headers.clone());
    let schemas = schema_headers(headers.iter().map(|header| (&header.key, header.value.clone())));
    let key = record.key.as_deref().filter(|_| filter.reads_key());
    let decoded = decoder.decode_quietly(key, record.value.as_deref(), schemas).await?;
    let headers = headers.iter().map(|header| (&*header.key, header.value.as_deref())).collect();
    let types = [&decoded.key, &decoded.value].map(|part| decoder.declared(part));
    Ok(filter.matches(&Displayed { key: decoded.key.bytes(), value: decoded.value.bytes(), types, headers }))
}

async fn print_decoded(
    out: &mut Out,
    args: &ReadOptions,
    chunk: &Chunk,
    record: &Record,
    decoder: &mut Decoder,
) -> Result<(), Failure> {
    let key = record.key.as_deref().filter(|_| args.prints_key() || out.is_json());
    let place = || format!("{}/{} at offset {}", args.topic, chunk.partition, record.offset);
    let headers = schema_headers(record.headers.clone().map(|header| (header.key, header.value)));
    let decoded = decoder.decode(key, record.value.as_deref(), headers, place).await?;
    match out.is_json() {
        true => out.json(&decoded.to_json(JsonRecord::of(&args.topic, chunk.partition, chunk.timestamp, record)))?,
        false => print_line(out, args, chunk, record, [decoded.key.bytes(), decoded.value.bytes()])?,
    }
    Ok(())
}

fn print_line(
    out: &mut Out,
    args: &ReadOptions,
    chunk: &Chunk,
    record: &Record,
    [key, value]: [Option<&[u8]>; 2],
) -> std::io::Result<()> {
    if args.verbose {
        out.bytes(format!("{}\t{}\t{}\t", chunk.partition, record.offset, chunk.timestamp).as_bytes())?;
    }
    if args.prints_key() {
        out.bytes(key.unwrap_or_default())?;
        out.bytes(b"\t")?;
    }
    out.bytes(value.unwrap_or_default())?;
    out.bytes(b"\n")
}
