//! A share group that works on partitions which other clients fill, trim, compact and use for transactions.
//!
//! | file | what it does |
//! |---|---|
//! | `model` | checks each committed change of a queue, and the workers' responses |
//! | `kafka` | a worker with Kafka's share sessions |
//! | `native` | a worker of `balsa.v1`, which also drains the queues at the end |
//! | `operator` | configures the group, describes it, and resets and deletes another |

pub mod kafka;
pub mod model;
pub mod native;
pub mod operator;

use super::clients::{Client, Log, Shared};
use super::compacted::batches::Content;
use super::stage::Kept;
use crate::rule;
use balsa::ids::GroupId;
use balsa::state::partition::{AckType, Holder};
use model::Event;
use rand::Rng;

pub const GROUP: &str = "workers";
/// Simulated operators never give up a topic whose name contains `events`.
pub const DEAD_LETTERS: &str = "events-failed";
const LOCK_MS: u64 = 1_500;
const DELIVERIES_MAX: u8 = 3;

/// The partitions that the group works on.
fn sources(shared: &Shared) -> Vec<Log> {
    shared.logs.last().into_iter().chain(&shared.compacted).chain(shared.bank.iter().skip(1)).cloned().collect()
}

fn any_source(client: &mut Client) -> Log {
    let mut logs = sources(&client.shared);
    logs.swap_remove(client.rng.gen_range(0..logs.len()))
}

fn any_ack(client: &mut Client) -> AckType {
    match client.rng.gen_range(0..10) {
        0..5 => AckType::Accept,
        5..7 => AckType::Release,
        7 => AckType::Reject,
        _ => AckType::Renew,
    }
}

/// Works on a record. Sometimes it stalls past its lock, and wakes when another worker has the record.
async fn work(client: &mut Client, log: &Log, offset: u64, holder: Holder) {
    let pauses = if client.rng.gen_bool(0.12) { 25 } else { 1 };
    for _ in 0..pauses {
        client.pause().await;
        let present = client.shared.stage.lock().queues.holder(log.group, offset);
        if present.is_some_and(|present| present != holder) {
            return client.shared.stage.hit("queue.holder-superseded");
        }
    }
}

/// Checks that a response reports something committed, which no other response has reported.
fn confirm(client: &Client, log: &Log, offset: u64, holder: Holder, event: Event) {
    let what = || format!("as {holder:?} has {event:?} for offset {offset} of group {}", log.group);
    client.told(&[log.group, offset], what);
    let is_committed = client.shared.stage.lock().queues.claim(log.group, offset, holder, event);
    client.expect(rule::ONE_HOLDER, is_committed, || format!("{}, which is not committed", what()));
}

fn receive(client: &Client, log: &Log, offset: u64, holder: Holder, count: u8, content: Option<Content>) {
    confirm(client, log, offset, holder, Event::Delivery(count));
    let appended = client.shared.stage.lock().ledger.of(GroupId(log.group)).get(offset as usize).map(|it| it.content);
    client.expect(rule::JOB_KEPT, content == appended, || {
        format!("acquires {content:?} at offset {offset} of group {}, which has {appended:?}", log.group)
    });
}

/// The start offset of a queue that has unfinished records. `None` also if a full `:consumers` kept it from being created.
fn unfinished(kept: &Kept, log: &Log) -> Option<(u64, String)> {
    let view = kept.rules.agreed(GroupId(log.group))?.view()?.partition()?;
    let queue = view.queue(GROUP).filter(|queue| queue.start() < view.stable())?;
    Some((queue.start().0, format!("group {} is stable up to {}, and has {queue:?}", log.group, view.stable())))
}
