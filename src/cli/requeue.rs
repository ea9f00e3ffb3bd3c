//! `balsa consumers requeue` and `discard`: what becomes of a share group's failed jobs.

use balsa_client::Client;
use balsa_common::wire::internal::{DiscardRequest, RequeueRequest, RequeueResponse};
use balsa_terminal::exit::Failure;
use balsa_terminal::output::counted;
use balsa_terminal::Common;
use clap::Args;
use serde_json::json;
use std::time::{Duration, Instant};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
pub(super) struct RequeueArgs {
    /// The group
    group: String,
    /// Append a job that cannot go to this group alone, although every reader gets it
    #[arg(long)]
    append: bool,
    /// Only count the jobs
    #[arg(long)]
    dry_run: bool,
}

#[derive(Default)]
struct Totals {
    requeued: u64,
    appended: u64,
    repeated: u64,
    gone: u64,
    trimmed: u64,
}

impl Totals {
    fn add(&mut self, response: &RequeueResponse) {
        self.requeued += u64::from(response.requeued);
        self.appended += u64::from(response.appended);
        self.repeated += u64::from(response.repeated);
        self.gone += u64::from(response.gone);
        self.trimmed += response.trimmed;
    }

    fn text(&self, dry_run: bool) -> String {
        let verb = if dry_run { "would send" } else { "sent" };
        let mut text = format!("{verb} {} back to the queue", counted(self.requeued, "failed job"));
        if self.appended > 0 {
            text += &format!(", {} as new records", self.appended);
        }
        let others = [
            (self.repeated, "already sent within the last day"),
            (self.gone, "whose record is gone, and has no copy"),
            (self.trimmed, "trimmed from the dead-letter topic"),
        ];
        for (count, why) in others.into_iter().filter(|(count, _)| *count > 0) {
            text += &format!("\nnot sent: {count} {why}");
        }
        text
    }
}

pub(super) async fn run(common: &Common, client: &Client, args: RequeueArgs) -> Result<(), Failure> {
    let RequeueArgs { group, append, dry_run } = args;
    let mut request = RequeueRequest { group, dry_run, run: rand::random(), may_append: append, ..Default::default() };
    let mut totals = Totals::default();
    let mut reported = Instant::now();
    let topic = loop {
        let response = client.requeue(request.clone()).await.map_err(|error| match totals.requeued {
            1.. if !dry_run => Failure::from(error).advised("some jobs were sent; repeat the command to send the rest"),
            _ => error.into(),
        })?;
        totals.add(&response);
        request.remaining = response.remaining;
        if request.remaining.is_empty() {
            break Some(response.dead_letter_topic).filter(|topic| !topic.is_empty());
        }
        if reported.elapsed() >= PROGRESS_INTERVAL {
            let left = request.remaining.iter().map(|range| range.end - range.next).sum();
            eprintln!("{} so far, {} left", counted(totals.requeued, "job"), counted(left, "offset"));
            reported = Instant::now();
        }
    };
    let Totals { requeued, appended, repeated, gone, trimmed } = totals;
    let json = json!({
        "group": request.group, "topic": topic, "requeued": requeued, "appended": appended,
        "repeated": repeated, "gone": gone, "trimmed": trimmed,
    });
    common.print(json, &totals.text(dry_run))?;
    match gone {
        0 => Ok(()),
        _ => Err(Failure::not_found(format!("{} can never run again", counted(gone, "failed job")))),
    }
}

pub(super) async fn discard(common: &Common, client: &Client, group: String) -> Result<(), Failure> {
    let discarded = client.discard_failed(DiscardRequest { group: group.clone(), run: rand::random() }).await?;
    let text = format!("discarded {}", counted(discarded, "failed job"));
    common.print(json!({"group": group, "discarded": discarded}), &text)
}
