//! A consumer group of well-behaved members, which join, send heartbeats and rejoin on request.

use super::super::Client;
use super::members::{Member, SESSION_MS};
use super::{done, to_coordinator};
use futures::future::select_all;
use madsim::time::sleep;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

const GROUP: &str = "crew";
const HEARTBEAT_EVERY: Duration = Duration::from_millis(300);
/// A member is in no generation.
const NONE: i32 = -1;

/// Returns once all members have their shares in the same generation, and the coordinator has confirmed that to each.
pub async fn settles<const N: usize>(clients: [Client; N]) {
    let generations = [(); N].map(|()| AtomicI32::new(NONE));
    let mut members = Vec::new();
    for (own, client) in clients.into_iter().enumerate() {
        members.push(Box::pin(take_part(client, own, &generations)));
    }
    select_all(members).await;
}

async fn take_part(mut client: Client, own: usize, generations: &[AtomicI32]) {
    let mut member = Member::new(GROUP, SESSION_MS);
    while stay(&mut client, &mut member, own, generations).await.is_none() {
        generations[own].store(NONE, Ordering::Relaxed);
        client.pause().await;
    }
}

/// Joins, and stays until all are in its generation. `None` if it has to join again.
async fn stay(client: &mut Client, member: &mut Member, own: usize, generations: &[AtomicI32]) -> Option<()> {
    let all: Vec<_> = client.shared.logs.iter().map(|log| (log.topic.clone(), log.partition)).collect();
    let mut at = to_coordinator(client, GROUP).await?;
    member.join(client, &mut at, &all).await?;
    loop {
        done(member.heartbeat(&mut at).await?)?;
        generations[own].store(member.generation, Ordering::Relaxed);
        if generations.iter().all(|other| other.load(Ordering::Relaxed) == member.generation) {
            return Some(());
        }
        sleep(HEARTBEAT_EVERY).await;
    }
}
