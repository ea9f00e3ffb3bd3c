//! Runs the command for one record, keeps the record locked meanwhile, and acknowledges it.
//!
//! A lock is renewed after a third of its duration. Without a renewal, the command gets SIGTERM when a fifth is left, and
//! SIGKILL when a tenth is left, so it has exited before another worker can get the record.

use super::input::{DecodeError, Input, Record};
use super::process::{self, Process};
use super::{report, Control, WorkArgs, GRACE, QUIET_OUTAGE};
use balsa_client::{Acknowledged, Job};
use balsa_common::backoff::Backoff;
use balsa_common::wire::acknowledge_request::Action;
use balsa_notation::moment::duration_text;
use balsa_terminal::exit::Failure;
use std::future::pending;
use std::io;
use std::process::ExitStatus;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{sleep, timeout};

/// `EX_DATAERR` of sysexits.h.
const REJECT_CODE: i32 = 65;
/// The retry delay stops doubling here.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(60);

enum Ending {
    Exited(ExitStatus),
    /// The command was stopped, for this reason.
    Stopped(String),
    /// The command could not run or be observed, for this reason.
    Failed(String),
    /// The command did not get its chance, so the delivery does not count.
    Cancelled,
}

pub(super) async fn run(mut job: Job, slot: OwnedSemaphorePermit, args: &WorkArgs, control: &Control) {
    let name = format!("{}/{} offset {}", args.topic, job.partition, job.offset);
    if job.dead_letter_topic.as_deref() == Some(&args.topic) {
        control.fail(Failure::usage(format!(
            "{} is the dead-letter topic of {}; use another group",
            args.topic, args.group
        )));
    }
    let mut stderr = Vec::new();
    let ending = match prepare(&mut job, args, control).await {
        Ok(input) => execute(&mut job, input, &mut stderr, args, control).await,
        Err(ending) => Ok(ending),
    };
    // As after `| head`: every command would fail, and use up the deliveries of the whole queue.
    let is_output_closed = is_output_closed();
    if is_output_closed {
        control.fail(Failure::failed("the output of the commands was closed"));
    }
    let (action, problem) = match ending {
        Ok(Ending::Exited(status)) if status.success() => (Action::Accept, None),
        Ok(Ending::Exited(_)) if is_output_closed => (Action::Return, None),
        Ok(Ending::Exited(status)) if status.code() == Some(REJECT_CODE) => {
            (Action::Reject, Some(format!("rejected ({status})")))
        }
        Ok(Ending::Exited(status)) => (Action::Release, Some(format!("failed ({status})"))),
        Ok(Ending::Stopped(why)) => (Action::Release, Some(format!("stopped ({why})"))),
        Ok(Ending::Failed(why)) => (Action::Release, Some(format!("failed ({why})"))),
        Ok(Ending::Cancelled) => (Action::Return, None),
        Err(error) => {
            control.fail(Failure::failed(format!("cannot run {:?}: {error}", args.command[0])));
            (Action::Return, None)
        }
    };
    control.succeeded.fetch_add((action == Action::Accept).into(), Relaxed);
    if let Some(problem) = problem {
        control.failed.fetch_add(1, Relaxed);
        let is_final = action == Action::Reject || job.delivery_count >= job.delivery_limit;
        let next = match &job.dead_letter_topic {
            _ if !is_final => "it will be retried".to_owned(),
            Some(topic) => format!("it goes to topic {topic}"),
            None if job.drops_failed => "it is dropped, as the group's settings say".to_owned(),
            None => {
                control.has_left_failed.store(true, Relaxed);
                format!("it waits for `balsa consumers requeue {}`", args.group)
            }
        };
        let reason = process::reason(&stderr, &problem);
        job.set_reason(&reason);
        // The command has printed the other lines itself.
        let problem = reason.lines().last().unwrap_or_default();
        report(&format!("{name}, delivery {} of {}: {problem}; {next}", job.delivery_count, job.delivery_limit));
        if !is_final {
            let doubled = args.retry_delay.saturating_mul(2_u32.saturating_pow(job.delivery_count.saturating_sub(1)));
            let delay = doubled.min(RETRY_DELAY_MAX).max(args.retry_delay);
            let _ = control.draining.run_until_cancelled(timeout(delay, keep_locked(&mut job))).await;
        }
    }
    let mut acknowledged = std::pin::pin!(control.unless_aborted(acknowledge(&job, action, &name, control)));
    if timeout(QUIET_OUTAGE, &mut acknowledged).await.is_err() {
        // An unavailable partition must not keep the worker from the others.
        drop(slot);
        acknowledged.await;
    }
}

fn is_output_closed() -> bool {
    use rustix::event::{poll, PollFd, PollFlags, Timespec};
    let (stdout, stderr) = (io::stdout(), io::stderr());
    let mut outputs = [PollFd::new(&stdout, PollFlags::OUT), PollFd::new(&stderr, PollFlags::OUT)];
    poll(&mut outputs, Some(&Timespec::default())).is_ok()
        && outputs.iter().any(|it| it.revents().intersects(PollFlags::ERR | PollFlags::HUP))
}

async fn prepare(job: &mut Job, args: &WorkArgs, control: &Control) -> Result<Input, Ending> {
    let input = Record::take_from(job).into_input(args, control.decoder.as_ref());
    let input = tokio::select! {
        biased;
        () = control.draining.cancelled() => return Err(Ending::Cancelled),
        input = input => input,
        _ = keep_locked(job) => return Err(Ending::Cancelled),
    };
    input.map_err(|error| match error {
        DecodeError::Value(error) => Ending::Failed(format!("cannot decode its value: {error}")),
        DecodeError::Registry(failure) => {
            control.fail(failure);
            Ending::Cancelled
        }
    })
}

/// Sets `stderr` to the end of the command's standard error.
async fn execute(
    job: &mut Job,
    input: Input,
    stderr: &mut Vec<u8>,
    args: &WorkArgs,
    control: &Control,
) -> io::Result<Ending> {
    // A slow response may have used up much of the lock.
    let is_stale = |job: &Job| job.lock_remaining() <= job.lock_duration / 2;
    if is_stale(job) {
        let _ = control.draining.run_until_cancelled(job.renew()).await;
    }
    if is_stale(job) || control.draining.is_cancelled() {
        return Ok(Ending::Cancelled);
    }
    let mut process = Process::start(&args.command, input, control.draining.clone())?;
    let ending = await_exit(job, &mut process, args, control).await?;
    // The worker's own standard error may be slow, and a process that cannot be killed may keep the pipe open.
    tokio::select! {
        biased;
        _ = timeout(GRACE, process.stderr_closed()) => {}
        _ = futures::future::join(keep_locked(job), pending::<()>()) => {}
    }
    *stderr = process.end_of_stderr();
    Ok(ending)
}

/// Stops the command if it must not continue.
async fn await_exit(job: &mut Job, process: &mut Process, args: &WorkArgs, control: &Control) -> io::Result<Ending> {
    let out_of_time = async {
        let Some(limit) = args.time_limit else { return pending().await };
        sleep(limit).await;
        format!("it exceeded the time limit of {}", duration_text(limit.as_millis() as u64))
    };
    let ending = tokio::select! {
        biased;
        status = process.exited() => {
            return Ok(status?.map_or_else(|| Ending::Failed("its supervisor died".into()), Ending::Exited));
        }
        () = control.aborting.cancelled() => Ending::Cancelled,
        why = keep_locked(job) => Ending::Stopped(why),
        why = out_of_time => Ending::Stopped(why),
    };
    process.terminate();
    let grace = job.lock_remaining().saturating_sub(job.lock_duration / 10).min(GRACE);
    if timeout(grace, process.exited()).await.is_err() {
        process.kill();
        process.exited().await?;
    }
    Ok(ending)
}

/// Renews the lock until it is lost or about to expire, and returns the reason.
async fn keep_locked(job: &mut Job) -> String {
    loop {
        let mut reason = "its lock was not renewed in time".to_owned();
        let limit = job.lock_remaining().saturating_sub(job.lock_duration / 5);
        let renewal = async {
            sleep(job.lock_remaining().saturating_sub(job.lock_duration * 2 / 3)).await;
            let mut backoff = Backoff::REQUEST;
            loop {
                match job.renew().await {
                    Ok(result) => return result,
                    Err(error) => reason = format!("its lock was not renewed: {error}"),
                }
                backoff.wait().await;
            }
        };
        let result = timeout(limit, renewal).await;
        match result {
            Ok(Acknowledged::Applied) => {}
            Ok(_) => return "its lock was lost".to_owned(),
            Err(_) => return reason,
        }
    }
}

/// Retries through an outage, because the lock outlasts it, and the work need not be repeated.
async fn acknowledge(job: &Job, action: Action, name: &str, control: &Control) {
    loop {
        match job.acknowledge(action).await {
            Ok(Acknowledged::LockLost) if matches!(action, Action::Accept | Action::Reject) => {
                return report(&format!("{name}: its lock was lost before the acknowledgement, which did not count"));
            }
            Ok(_) => return,
            Err(error) if error.is_passing() && !control.draining.is_cancelled() => {
                report(&format!("cannot acknowledge {name}; retrying: {error}"));
            }
            Err(error) => return control.fail(Failure::from(error).about(&format!("cannot acknowledge {name}"))),
        }
    }
}
