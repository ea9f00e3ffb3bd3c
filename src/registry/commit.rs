//! Performs a write: takes a snapshot, decides, and commits unless the log has grown meanwhile.
//!
//! The writers of one node queue for their turn. Writers on different nodes race, and the losers try again.

use super::error::{Code, Result};
use super::request::{Options, Write};
use super::rules::{self, Decision};
use super::state::{Change, Registry};
use super::work::Job;
use balsa_server::service::schemas::{Commit, WriteTurn};
use balsa_server::service::Service;
use futures::future::BoxFuture;
use serde_json::Value;
use std::pin::pin;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{timeout, Instant};

/// The leader learns of commits first, so its writers could win every race. Each node therefore pauses regularly, long
/// enough for another node to finish a failing attempt and make a new one.
const COMMITS_PER_PAUSE: u32 = 32;
const PAUSE_IN_ATTEMPTS: u32 = 3;
const PAUSE_MAX: Duration = Duration::from_millis(500);
const QUORUM_CHECK_INTERVAL: Duration = Duration::from_secs(2);
const QUEUE_TIMEOUT: Duration = Duration::from_secs(15);

static COMMITS: AtomicU32 = AtomicU32::new(1);

/// Returns the response's body. The caller limits the time.
pub(super) fn write(service: &Service, write: Write, options: Options) -> BoxFuture<'_, Result<String>> {
    Box::pin(async move {
        let (shows_guids, request) = (options.shows_guids, Arc::new((write, options)));
        let decide = |registry: &Arc<Registry>| {
            let (request, registry) = (request.clone(), registry.clone());
            Job::new(move |interrupt| rules::decide(&registry, &request.0, &request.1, interrupt))
        };
        let respond = |mut response: Value, registry: &Registry, changes: &[Change]| {
            if shows_guids {
                rules::add_guid(&mut response, registry, changes);
            }
            response.to_string()
        };
        let mut seen = service.schemas().newest_schemas().await?;
        let (mut decision, mut turn) = (decide(&seen.registry).run(service).await?, None);
        loop {
            match &decision {
                // Producers register their schema at every start. That changes nothing, so it does not queue.
                Decision::Complete(changes, response) if changes.is_empty() => {
                    return Ok(respond(response.clone(), &seen.registry, &[]))
                }
                _ if turn.is_none() => {
                    turn = Some(wait_for_turn(service, decision.needs_new_id(&seen.registry)).await?)
                }
                _ => {}
            }
            let attempt_started = Instant::now();
            let now = service.schemas().newest_schemas().await?;
            let survives = now.history == seen.history && decision.survives(&seen.registry, &now.registry);
            seen = now;
            if !survives {
                let job = decide(&seen.registry);
                let Some(quick) = job.run_if_quick(service).await else {
                    // Other writers must not wait for a slow check.
                    turn = None;
                    decision = job.run_slowly(service).await?;
                    continue;
                };
                decision = quick?;
            }
            let (changes, response) = decision.clone().complete(&seen.registry, || Ok(seen.next_id()?))?;
            let response = respond(response, &seen.registry, &changes);
            if changes.is_empty() {
                return Ok(response);
            }
            if matches!(service.schemas().commit_schemas(&seen, changes).await?, Commit::Done) {
                if COMMITS.fetch_add(1, Ordering::Relaxed).is_multiple_of(COMMITS_PER_PAUSE) {
                    tokio::time::sleep(PAUSE_MAX.min(attempt_started.elapsed() * PAUSE_IN_ATTEMPTS)).await;
                }
                return Ok(response);
            }
        }
    })
}

/// Fails if the log has no majority. Otherwise queued writers would discover that one by one, and the last would time
/// out without a cause.
async fn wait_for_turn(service: &Service, needs_new_id: bool) -> Result<WriteTurn<'_>> {
    let (mut queued, since) = (pin!(service.schemas().schema_write_turn(needs_new_id)), Instant::now());
    while since.elapsed() < QUEUE_TIMEOUT {
        if let Ok(turn) = timeout(QUORUM_CHECK_INTERVAL, queued.as_mut()).await {
            return Ok(turn);
        }
        service.schemas().newest_schemas().await?;
    }
    Err(Code::Overloaded.because(
        "too many changes to the schema registry are waiting, and this one was not made; shortly after a restore or a \
         recovery, only one new id per second is available; try again",
    ))
}
