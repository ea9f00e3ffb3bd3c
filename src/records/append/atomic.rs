//! Appends standard input in one transaction. Receipts are printed only after the commit.

use super::checks::Checks;
use super::feed::Feed;
use super::file_progress::FileProgress;
use super::report::{End, Printer};
use super::{AppendOptions, GRACE};
use crate::input::{Input, Item};
use balsa_client::{Client, ClientError, LogTransaction, Outcome, Outgoing, Reason};
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{bytes_text, counted, Format};
use balsa_terminal::{signals, Common};
use std::time::Instant;

/// Records between two updates of the progress bar.
const PROGRESS_RECORDS: u64 = 256;
const NOTHING_APPENDED: &str = "nothing was appended";

pub(super) async fn append_atomically(common: &Common, args: &AppendOptions, client: &Client) -> Result<(), Failure> {
    let started = Instant::now();
    let topic = client.describe_topic(&args.topic).await?;
    let (partitions, checks) = (topic.partitions.len() as u32, Checks::new(args, client, &topic, None));
    let (form, mut feed) = (args.form(partitions)?, Feed::new(args, partitions, topic.index)?);
    let mut transaction = match &args.transactional_id {
        Some(id) => client.transactional_producer(id, args.transaction_timeout).await?.transaction().await?,
        None => client.transaction_with_timeout(args.transaction_timeout).await?,
    };
    transaction.receipts = (args.verbose || common.output == Format::Json).then(Vec::new);
    args.prompt();
    feed.progress = FileProgress::new(common, args);
    let mut stop = std::pin::pin!(signals::stop_asked());
    let sent = tokio::select! {
        biased;
        () = &mut stop => Err(Failure::failed("interrupted")),
        sent = send_all(&mut transaction, &args.topic, &mut feed, Input::open(&args.source, form, args.input_options(), checks)) => sent,
    };
    feed.progress.finish();
    if let Err(failure) = sent {
        return Err(abort(transaction, failure).await);
    }
    let (id, receipts) = (transaction.id().to_owned(), transaction.receipts.take());
    let in_doubt = format!("all records are appended or none; `balsa transaction describe {id}` shows which");
    tokio::select! {
        biased;
        committed = transaction.commit() => committed.map_err(|error| match error.outcome() {
            Outcome::MayHaveHappened => Failure::from(error).advised(&in_doubt),
            Outcome::DidNotHappen => explained(error).advised(NOTHING_APPENDED),
        })?,
        () = async { stop.await; tokio::time::sleep(GRACE).await } => {
            return Err(Failure::unknown("interrupted during the commit").advised(&in_doubt));
        }
    }
    eprintln!("{}", summary(&args.topic, &feed, started));
    let mut printer = Printer::new(common, args);
    Ok(receipts.iter().flatten().try_for_each(|receipt| printer.print(receipt))?)
}

async fn send_all(
    transaction: &mut LogTransaction,
    topic: &str,
    feed: &mut Feed<'_>,
    input: Input,
) -> Result<(), Failure> {
    let never = std::future::pending();
    match feed.send_all(input, never, async |feed, item| add(transaction, topic, feed, item).await).await {
        End::BadInput(failure) => Err(failure),
        // A failed transaction repeats its error.
        _ => transaction.flush().await.map_err(explained),
    }
}

async fn add(transaction: &mut LogTransaction, topic: &str, feed: &mut Feed<'_>, item: &Item<'_>) -> Result<(), End> {
    let headers = feed.headers(item);
    for partition in feed.partitions(item) {
        let result = transaction.append(topic, Outgoing { partition, record: feed.record(item, &headers) }).await;
        feed.count_result(item, result)?;
    }
    if feed.sent.is_multiple_of(PROGRESS_RECORDS) {
        feed.progress.count_done(PROGRESS_RECORDS);
    }
    Ok(())
}

/// Waits for the abort, because readers would otherwise wait for the transaction's timeout.
async fn abort(transaction: LogTransaction, cause: Failure) -> Failure {
    let id = transaction.id().to_owned();
    match tokio::time::timeout(GRACE, transaction.abort()).await {
        Ok(Ok(())) => cause.advised(NOTHING_APPENDED),
        _ => cause.advised(&format!(
            "{NOTHING_APPENDED}; readers may wait until the transaction times out, or you run `balsa transaction abort {id}`"
        )),
    }
}

fn explained(error: ClientError) -> Failure {
    match error.reason() {
        Some(Reason::Fenced) => {
            Failure::from(error).advised("if the input needs more time, raise --transaction-timeout")
        }
        _ => error.into(),
    }
}

fn summary(topic: &str, feed: &Feed<'_>, started: Instant) -> String {
    let (records, seconds, bytes) =
        (counted(feed.sent, "record"), started.elapsed().as_secs_f64(), bytes_text(feed.bytes));
    let blank =
        if feed.blank > 0 { format!("; {} left out", counted(feed.blank, "blank line")) } else { String::new() };
    format!("{records} committed to {topic} in {seconds:.2} s ({bytes} sent){blank}")
}
