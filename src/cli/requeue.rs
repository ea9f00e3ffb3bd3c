//! `balsa consumers requeue`: sends a share group's dead letters back to their queues.

use super::exit::Failure;
use super::output::counted;
use super::Common;
use balsa_client::Client;
use balsa_common::wire::internal::RequeueRequest;
use serde_json::json;
use std::time::{Duration, Instant};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

pub(super) async fn run(common: &Common, client: &Client, group: String, dry_run: bool) -> Result<(), Failure> {
    let mut request = RequeueRequest { group, dry_run, ..RequeueRequest::default() };
    let ([mut requeued, mut repeated, mut gone, mut trimmed], mut reported) = ([0; 4], Instant::now());
    let topic = loop {
        let response = client.requeue(request.clone()).await.map_err(|error| match requeued {
            1.. if !dry_run => {
                Failure::from(error).advised("some letters were sent; repeat the command to send the rest")
            }
            _ => error.into(),
        })?;
        (requeued, gone) = (requeued + u64::from(response.requeued), gone + u64::from(response.gone));
        (repeated, trimmed) = (repeated + u64::from(response.repeated), trimmed + response.trimmed);
        request.remaining = response.remaining;
        if request.remaining.is_empty() {
            break response.dead_letter_topic;
        }
        if reported.elapsed() >= PROGRESS_INTERVAL {
            let left = request.remaining.iter().map(|range| range.end - range.next).sum();
            eprintln!("{} so far, {} left", counted(requeued, "dead letter"), counted(left, "offset"));
            reported = Instant::now();
        }
    };
    let verb = if dry_run { "would send" } else { "sent" };
    let mut text = format!("{verb} {} from {topic} back to the queue", counted(requeued, "dead letter"));
    let others = [
        (repeated, "already sent within the last day"),
        (gone, "without a copy, and the job is gone"),
        (trimmed, "trimmed from the dead-letter topic"),
    ];
    for (count, why) in others.into_iter().filter(|(count, _)| *count > 0) {
        text += &format!("\nnot sent: {count} {why}");
    }
    common.print(json!({"group": request.group, "topic": topic, "requeued": requeued, "repeated": repeated, "gone": gone, "trimmed": trimmed}), &text)
}
