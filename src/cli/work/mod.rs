//! `balsa work`: runs a command for each record of a queue.
//!
//! This file configures the group, and acquires as many records as there are free slots. `job` handles one record.

mod input;
mod job;
mod process;

use balsa_client::{Client, NewTopic, Polled, Reason, Topic, Worker};
use balsa_common::backoff::Backoff;
use balsa_common::limits::BATCH_BYTES_MAX;
use balsa_records::schema::Decoder;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::counted;
use balsa_terminal::{signals, values, Common};
use clap::Args;
use parking_lot::Mutex;
use std::ffi::OsString;
use std::future::Future;
use std::io::Write;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout, Instant};
use tokio_util::sync::CancellationToken;

/// The pause between checks for an empty queue.
const PAUSE: Duration = Duration::from_millis(200);
/// How long a command may take to exit after SIGTERM, and a request to complete after the second signal.
const GRACE: Duration = Duration::from_secs(5);
/// Shorter outages, such as elections, are not reported.
const QUIET_OUTAGE: Duration = Duration::from_secs(3);
/// With `--until-empty`, the worker explains a longer wait.
const QUIET_WAIT: Duration = Duration::from_secs(10);

/// Run a command for each record of a work queue
#[derive(Debug, Args)]
#[command(after_help = "\
The command gets the record's value on standard input. Its environment has
BALSA_TOPIC, BALSA_PARTITION, BALSA_OFFSET, BALSA_DELIVERY, BALSA_HEADERS (as
JSON), and BALSA_KEY, or BALSA_KEY_BASE64 for a binary key. BALSA_OMITTED names
what is too large for a variable; --json has no such limit.

Exit code 0 accepts the record, 65 rejects it, and any other has it delivered
again. Records are delivered at least once, in no fixed order. A new group starts
at the oldest. When a command exits, the processes that it started are killed.

A job that is rejected or reaches the delivery limit has failed. Without
--dead-letters, it stays in the queue for `balsa consumers requeue`, and the
exit code is 1.

--dead-letters, --lock-time and --delivery-limit are saved, and apply to all
workers of the group.

Ctrl-C lets the running jobs finish. A second Ctrl-C stops them, and returns
their records to the queue.

Examples:
  balsa work jobs --as crawlers --jobs 8 --dead-letters failed -- ./fetch.sh
  balsa work images --as thumbnails --until-empty -- ./resize.py")]
pub(super) struct WorkArgs {
    /// The topic
    topic: String,
    /// The share group; its workers divide the records
    #[arg(long = "as", visible_alias = "group", value_name = "GROUP")]
    group: String,
    /// Commands to run at once
    #[arg(long, short, value_name = "N", default_value = "1", value_parser = values::between::<u32>(1, 256))]
    jobs: u32,
    /// Copy failed records to this topic, which is created if missing
    #[arg(long, value_name = "TOPIC")]
    dead_letters: Option<String>,
    /// How long a dead worker keeps its records (initially 30s)
    #[arg(long, value_name = "TIME", value_parser = values::duration)]
    lock_time: Option<Duration>,
    /// Attempts before a record fails (initially 5)
    #[arg(long, value_name = "N", value_parser = values::between::<u32>(1, 100))]
    delivery_limit: Option<u32>,
    /// Pause after a failed attempt; it doubles each time
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = |text: &str| values::parse_ms(text).map(Duration::from_millis))]
    retry_delay: Duration,
    /// Stop a command after this time, and count a failed attempt
    #[arg(long, value_name = "TIME", value_parser = values::duration)]
    time_limit: Option<Duration>,
    /// Give the command the whole record, as a line of JSON
    #[arg(long)]
    json: bool,
    /// Turn keys and values that have a schema into JSON
    ///
    /// Others stay unchanged. A value that cannot be decoded counts as a failed attempt. See `balsa schema`.
    #[arg(long)]
    decode: bool,
    /// Exit once all records are finished or have failed
    #[arg(long)]
    until_empty: bool,
    /// The command and its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

/// What the jobs of one process share.
#[derive(Default)]
struct Control {
    /// No more commands are started.
    draining: CancellationToken,
    /// Running commands are stopped.
    aborting: CancellationToken,
    /// The first reason to exit with an error.
    failure: Mutex<Option<Failure>>,
    /// Set with `--decode`.
    decoder: Option<tokio::sync::Mutex<Decoder>>,
    succeeded: AtomicU64,
    failed: AtomicU64,
    /// A job of this worker has failed for good, and the queue has kept it.
    has_left_failed: AtomicBool,
}

impl Control {
    fn fail(&self, failure: Failure) {
        self.failure.lock().get_or_insert(failure);
        self.draining.cancel();
    }

    /// `None` if the request is still unfinished some time after the second signal.
    async fn unless_aborted<T>(&self, request: impl Future<Output = T>) -> Option<T> {
        let abandoned = async {
            self.aborting.cancelled().await;
            sleep(GRACE).await;
        };
        tokio::select! {
            result = request => Some(result),
            () = abandoned => None,
        }
    }

    /// Never returns.
    async fn follow_signals(&self) {
        signals::stop_asked().await;
        self.draining.cancel();
        let announce = async { report("finishing the running jobs; press Ctrl-C again to stop them") };
        futures::future::join(signals::stop_asked(), announce).await;
        self.fail(Failure::failed("interrupted before all jobs had finished"));
        self.aborting.cancel();
        std::future::pending().await
    }
}

/// Writes a line in one piece, because the commands share standard error. Ctrl-C may have ended its reader.
fn report(message: &str) {
    let _ = std::io::stderr().write_all(format!("balsa: {message}\n").as_bytes());
}

pub(super) async fn run(common: &Common, args: WorkArgs) -> Result<(), Failure> {
    if args.dead_letters.as_ref() == Some(&args.topic) {
        return Err(Failure::usage(format!("{} cannot be its own dead-letter topic", args.topic)));
    }
    let (client, args) = (common.client()?, Arc::new(args));
    client.keep_discovering();
    let decoder = args.decode.then(|| Decoder::new(&client).into());
    let control = Arc::new(Control { decoder, ..Control::default() });
    let worker = client.worker(&args.topic, &args.group).await?;
    tokio::select! {
        biased;
        () = control.follow_signals() => {}
        () = crate::child::reap_children() => {}
        () = work(&client, &worker, &args, &control) => {}
    }
    worker.close().await;
    let failure = control.failure.lock().take();
    failure.map_or(Ok(()), Err)
}

async fn work(client: &Client, worker: &Worker, args: &Arc<WorkArgs>, control: &Arc<Control>) {
    if let Some(Err(failure)) = control.draining.run_until_cancelled(configure(client, args)).await {
        return control.fail(failure);
    }
    report(&format!("working on {} as {}, {} at a time", args.topic, args.group, args.jobs));
    let mut running = JoinSet::new();
    start_jobs(client, worker, args, control, &mut running).await;
    running.join_all().await;
    report(&format!(
        "attempts: {} succeeded, {} failed",
        control.succeeded.load(Relaxed),
        control.failed.load(Relaxed)
    ));
    if control.has_left_failed.load(Relaxed) {
        check_left_jobs(client, args, control).await;
    }
}

/// A worker that is stopped succeeds only if an operator has dealt with its failed jobs.
async fn check_left_jobs(client: &Client, args: &WorkArgs, control: &Control) {
    match timeout(GRACE, client.consumer_group(&args.group)).await {
        Ok(Ok(group)) => {
            let queues = group.iter().flat_map(|group| &group.queues).filter(|queue| queue.topic == args.topic);
            fail_for_left_jobs(queues.map(|queue| queue.failed).sum(), false, args, control);
        }
        _ => control.fail(Failure::failed(format!("jobs have failed; see `balsa consumers describe {}`", args.group))),
    }
}

fn fail_for_left_jobs(failed: u64, is_stopped: bool, WorkArgs { topic, group, .. }: &WorkArgs, control: &Control) {
    if failed > 0 {
        let stopped = if is_stopped { ", and gets no more until there are fewer" } else { "" };
        control.fail(Failure::failed(format!(
            "{group} has {} in {topic}{stopped}; run `balsa consumers requeue {group}`, or `balsa consumers discard {group}`",
            counted(failed, "failed job")
        )));
    }
}

async fn start_jobs(
    client: &Client,
    worker: &Worker,
    args: &Arc<WorkArgs>,
    control: &Arc<Control>,
    running: &mut JoinSet<()>,
) {
    let slots = Arc::new(Semaphore::new(args.jobs as usize));
    let (mut failing_since, mut is_reported) = (None, false);
    let mut idle_since = Some(Instant::now());
    let mut backoff = Backoff::REQUEST;
    loop {
        drop(slots.acquire().await);
        if control.draining.is_cancelled() {
            return;
        }
        let free = slots.available_permits() as u32;
        // The first signal does not cancel this request: its records would stay locked.
        let mut jobs =
            match control.unless_aborted(worker.try_acquire(free, args.until_empty && free == args.jobs)).await {
                None => return,
                Some(Ok(Polled::Idle { failed, is_stopped })) => {
                    control.has_left_failed.store(false, Relaxed);
                    return fail_for_left_jobs(failed, is_stopped, args, control);
                }
                Some(Ok(Polled::Jobs(jobs))) => jobs,
                Some(Err(error)) if error.is_passing() => {
                    if failing_since.get_or_insert_with(Instant::now).elapsed() >= QUIET_OUTAGE && !is_reported {
                        report(&format!("cannot acquire records; retrying: {error}"));
                        is_reported = true;
                    }
                    backoff.wait().await;
                    continue;
                }
                Some(Err(error)) => return control.fail(error.into()),
            };
        failing_since = None;
        backoff.reset();
        if std::mem::take(&mut is_reported) {
            report("acquiring records again");
        }
        if !jobs.is_empty() || free < args.jobs {
            idle_since = Some(Instant::now());
        } else if args.until_empty && idle_since.take_if(|since| since.elapsed() >= QUIET_WAIT).is_some() {
            report("waiting for other workers, dead letters or open transactions; see `balsa status`");
        }
        if jobs.is_empty() {
            let wait = if args.until_empty { PAUSE } else { Duration::MAX };
            control.draining.run_until_cancelled(worker.await_records(wait)).await;
        }
        // A restore may have taken the setting back, and failed records would get no letters.
        if args.dead_letters.is_some() && jobs.iter().any(|job| job.dead_letter_topic.is_none()) {
            configure(client, args).await.unwrap_or_else(|failure| control.fail(failure));
            jobs.iter_mut().for_each(|job| job.dead_letter_topic = args.dead_letters.as_deref().map(Arc::from));
        }
        while running.try_join_next().is_some() {}
        for job in jobs {
            let slot = slots.clone().acquire_owned().await.expect("the semaphore is never closed");
            let (args, control) = (args.clone(), control.clone());
            running.spawn(async move { job::run(job, slot, &args, &control).await });
        }
    }
}

/// Writes only the settings that differ, so that workers of a configured group need no permission to change it.
async fn configure(client: &Client, args: &WorkArgs) -> Result<(), Failure> {
    let wanted = [
        ("share.record.lock.duration.ms", args.lock_time.map(|time| time.as_millis().to_string())),
        ("share.delivery.count.limit", args.delivery_limit.map(|limit| limit.to_string())),
        ("errors.deadletterqueue.topic.name", args.dead_letters.clone()),
        ("errors.deadletterqueue.copy.record.enable", args.dead_letters.as_ref().map(|_| "true".to_owned())),
    ];
    let mut changes = Vec::from_iter(wanted.iter().map(|(name, value)| (*name, value.as_deref())));
    changes.retain(|(_, value)| value.is_some());
    if changes.is_empty() {
        return Ok(());
    }
    let current = client.group_settings(&args.group).await?;
    changes.retain(|(name, value)| current.get(*name).map(String::as_str) != *value);
    if let Some(name) = &args.dead_letters {
        ensure_dead_letter_topic(client, name, &client.describe_topic(&args.topic).await?).await?;
    }
    if !changes.is_empty() {
        client.configure_group(&args.group, &changes).await?;
    }
    Ok(())
}

async fn ensure_dead_letter_topic(client: &Client, name: &str, source: &Topic) -> Result<(), Failure> {
    crate::topic::warn_of_retention(client, name).await;
    match client.describe_topic(name).await {
        Ok(topic) if topic.batch_bytes_allowed() < source.batch_bytes_allowed() => report(&format!(
            "large records of {} do not fit into {name}; run: balsa topic alter {name} --batch-bytes-max 16MiB",
            source.name
        )),
        Ok(_) => {}
        Err(error) if error.reason() == Some(Reason::UnknownTopic) => {
            // The source's limit is not enough: a dead letter has more headers, and is not compressed.
            let replication = Some(source.replication).filter(|replicas| *replicas > 3);
            let new = NewTopic { batch_bytes_max: Some(BATCH_BYTES_MAX as u32), replication, ..NewTopic::default() };
            match client.create_topic(name, &new).await {
                Ok(_) => report(&format!("created topic {name} for dead letters")),
                Err(error) if error.reason() == Some(Reason::TopicExists) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Err(error) => return Err(error.into()),
    }
    Ok(())
}
