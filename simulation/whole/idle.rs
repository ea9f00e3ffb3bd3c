//! Checks that idle objects cost nothing. Clients create many objects of one kind in an idle cluster, and leave them
//! unused.
//!
//! Work is counted in *steps*: allocations, and visited entries of the state machines' tables. A loop that does neither
//! goes unnoticed. Steps and bytes cover the entire run, including the simulator, and change when the trace is kept as
//! text. They therefore decide only whether the run passes, never what happens next.

use super::clients::kafka::connection::Connection;
use super::clients::kafka::to_coordinator;
use super::clients::{Client, Shared};
use super::ending::DESK;
use super::stage::Stage;
use crate::{memory, rule};
use balsa::common::probe::visits;
use balsa::ids::GroupId;
use balsa::kafka::messages::*;
use futures::future::join_all;
use madsim::time::sleep;
use rand::Rng;
use std::sync::Arc;
use std::time::Duration;

const SALT: u64 = 0x1d_1e55;
/// Things come in so many rounds of so many.
const ROUNDS: usize = 3;
const AT_ONCE: u64 = 200;
/// Names are long, so that it shows if they are kept.
const NAME_BYTES: usize = 500;
/// In this time the client's timers are due.
const SETTLE: Duration = Duration::from_secs(2);
/// After so long without an entry, leaders are where they belong, and what was appended last is in its segment.
const REST: Duration = Duration::from_secs(12);
/// Raft groups become quiescent within these.
const SECONDS_MEASURED: usize = 8;
const TRIES_MAX: usize = 10;

/// Takes place in some runs, on a cluster that is well and has no other clients.
pub async fn run(shared: Arc<Shared>, seed: u64) -> Option<()> {
    let mut client = Client::new(DESK, seed ^ SALT, &shared);
    client.rng.gen_bool(0.5).then_some(())?;
    let are_leases = client.rng.gen_bool(0.5);
    // The first request may bring an internal topic into being.
    match are_leases {
        true => grant_leases(&mut client, 1).await?,
        false => connect(&mut client).await.map(drop)?,
    }
    until_at_rest(&shared.stage).await?;
    let before = steps_a_second().await;
    let (things, bytes_each) = match are_leases {
        true => ("leases", bring_leases(&mut client).await.map(|()| 0)?),
        false => ("groups", bring_groups(&mut client).await?),
    };
    let (after, count) = (steps_a_second().await, ROUNDS as u64 * AT_ONCE);
    let what = format!(
        "a second at rest took {before} steps, and takes {after} with {count} idle {things}; \
         each holds {bytes_each} needless bytes"
    );
    shared.stage.hit(&format!("idle.{things}"));
    shared.stage.event(0, "idle", &[], || what.clone());
    if after > before + before / 4 + count || bytes_each >= NAME_BYTES as i64 {
        shared.stage.broke(rule::IDLE_IS_FREE, what, &[]);
    }
    Some(())
}

/// Waits until no log grows, and no replica or disk does anything. A partition that has lost its majority never rests.
async fn until_at_rest(stage: &Stage) -> Option<()> {
    for _ in 0..TRIES_MAX {
        let before = entries(stage);
        sleep(REST).await;
        let events = stage.lock().trace.hash();
        sleep(Duration::from_secs(1)).await;
        if entries(stage) == before && stage.lock().trace.hash() == events {
            return Some(());
        }
    }
    None
}

/// How many all Raft groups have agreed on.
fn entries(stage: &Stage) -> Option<u64> {
    let rules = &stage.lock().rules;
    let catalog = rules.catalog()?;
    let groups = catalog.partitions().map(|partition| partition.group).chain([GroupId::CATALOG]);
    Some(groups.filter_map(|group| rules.agreed(group)).map(|agreed| agreed.last()).sum())
}

/// In the quietest of some seconds.
async fn steps_a_second() -> u64 {
    let steps = || memory::allocations() + visits::so_far();
    let mut least = u64::MAX;
    for _ in 0..SECONDS_MEASURED {
        let before = steps();
        sleep(Duration::from_secs(1)).await;
        least = least.min(steps() - before);
    }
    least
}

async fn bring_leases(client: &mut Client) -> Option<()> {
    for _ in 0..ROUNDS {
        grant_leases(client, AT_ONCE).await?;
    }
    Some(())
}

/// They last an hour, and nobody renews them.
async fn grant_leases(client: &mut Client, count: u64) -> Option<()> {
    client.began("operation.grant-idle-leases", &[count]);
    let keys = client.shipped(Duration::from_secs(10)).keys();
    let granted = join_all((0..count).map(|_| keys.lease(Duration::from_secs(3_600)))).await;
    granted.iter().all(Result::is_ok).then_some(())
}

/// Returns the bytes that a group leaves behind. Each request leaves some, since the runtime keeps cancelled timers until they
/// are due. So requests for many groups are held against as many for one. Nothing is known if a log has grown meanwhile.
/// All take one connection: how much they leave depends on their path, too.
async fn bring_groups(client: &mut Client) -> Option<i64> {
    let mut at = connect(client).await?;
    let (mut one, mut many, before) = ([0; ROUNDS], [0; ROUNDS], entries(&client.shared.stage));
    for (one, many) in one.iter_mut().zip(&mut many) {
        *one = ask_for_groups(client, &mut at, 1).await?;
        *many = ask_for_groups(client, &mut at, AT_ONCE).await?;
    }
    let median = |mut bytes: [i64; ROUNDS]| *bytes.select_nth_unstable(ROUNDS / 2).1;
    (entries(&client.shared.stage) == before).then(|| (median(many) - median(one)) / AT_ONCE as i64)
}

async fn connect(client: &mut Client) -> Option<Connection> {
    for _ in 0..TRIES_MAX {
        if let Some(mut at) = to_coordinator(client, "any").await {
            at.wait_max = SETTLE / 2;
            return Some(at);
        }
        client.think().await;
    }
    None
}

/// Sends a round of requests for so many groups that nobody is in. Returns how many more bytes the run holds then.
async fn ask_for_groups(client: &mut Client, at: &mut Connection, groups: u64) -> Option<i64> {
    client.began("operation.ask-for-unknown-groups", &[groups]);
    let (held, first) = (memory::held(), client.shared.payloads(groups as u32));
    for number in 0..AT_ONCE {
        let (group_id, member_id) = (format!("{:->NAME_BYTES$}", first + number % groups), "nobody".to_owned());
        if client.rng.gen_bool(0.5) {
            at.ask_from(0, &HeartbeatRequest { group_id, member_id, ..HeartbeatRequest::default() }).await?;
        } else {
            at.ask_from(0, &SyncGroupRequest { group_id, member_id, ..SyncGroupRequest::default() }).await?;
        }
    }
    sleep(SETTLE).await;
    Some(memory::held() - held)
}
