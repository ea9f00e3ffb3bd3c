//! A worker of `balsa.v1`. It sends each request to any node.

use super::super::clients::by_hand::ask;
use super::super::clients::fields::sent;
use super::super::clients::{stubs, Client, Log};
use super::super::stage::now_us;
use super::model::Event;
use super::{any_ack, any_source, confirm, receive, sources, unfinished, work, GROUP};
use crate::rule;
use balsa::common::wire;
use balsa::state::partition::{AckType, Holder};
use rand::Rng;

/// Once faults have ended, a queue's start offset must advance this often.
const PROGRESS_BOUND_US: u64 = 40_000_000;

pub fn request(log: &Log) -> wire::AcquireRequest {
    let (topic, partitions) = (log.topic.clone(), vec![log.partition]);
    wire::AcquireRequest { topic, group: GROUP.into(), partitions, ..Default::default() }
}

pub async fn run(mut client: Client) {
    let (mut epoch, mut former) = (0, None);
    while !client.stopped() {
        client.pause().await;
        let log = any_source(&mut client);
        if client.rng.gen_bool(0.2) {
            epoch = heartbeat(&mut client, &log, epoch).await.unwrap_or(0);
        }
        take_jobs(&mut client, &log, &mut former).await;
    }
}

async fn heartbeat(client: &mut Client, log: &Log, epoch: i32) -> Option<i32> {
    let request = sent(wire::HeartbeatRequest {
        group: GROUP.into(),
        member_id: format!("w{}", client.id),
        epoch: if client.rng.gen_bool(0.2) { -1 } else { epoch },
        topics: vec![log.topic.clone()],
        client_id: "c".into(),
        host: "h".into(),
    });
    let mut stub = stubs::queues(client.node());
    Some(ask(client, stub.heartbeat(request)).await.ok()?.epoch.max(0))
}

async fn take_jobs(client: &mut Client, log: &Log, former: &mut Option<Holder>) -> Option<()> {
    let request = wire::AcquireRequest {
        count_max: client.rng.gen_range(0..12),
        wait_ms: client.rng.gen_range(0..600),
        wait_only: client.rng.gen_bool(0.1),
        check_empty: client.rng.gen_bool(0.1),
        ..request(log)
    };
    let (holder, mut held) = acquire(client, log, request).await?;
    if client.rng.gen_bool(0.5) {
        use_former_token(client, log, former.replace(holder), held[0]).await;
    }
    // It finishes the newest first, and may vanish with the rest.
    while !held.is_empty() && !client.stopped() && client.rng.gen_bool(0.93) {
        let first = if client.rng.gen_bool(0.5) { 0 } else { client.rng.gen_range(0..held.len()) };
        work(client, log, held[first], holder).await;
        let kind = if client.rng.gen_bool(0.05) { AckType::Return } else { any_ack(client) };
        let is_applied = acknowledge(client, log, holder, &held[first..], kind).await;
        if is_applied.is_some_and(|is_applied| !is_applied || kind != AckType::Renew) {
            held.truncate(first);
        }
    }
    Some(())
}

/// Acknowledges a record that was just locked with the token of an earlier delivery. A stalled worker seldom hits that moment.
async fn use_former_token(client: &mut Client, log: &Log, former: Option<Holder>, offset: u64) {
    if let Some(former) = former {
        let kind = any_ack(client);
        acknowledge(client, log, former, &[offset], kind).await;
    }
}

async fn acquire(client: &mut Client, log: &Log, request: wire::AcquireRequest) -> Option<(Holder, Vec<u64>)> {
    client.began("operation.acquire", &[log.group]);
    let mut stub = stubs::queues(client.node());
    let records = ask(client, stub.acquire(sent(request))).await.ok()?.records;
    let (holder, mut offsets) = (Holder(records.first()?.lock_token), Vec::new());
    for acquired in records {
        let record = acquired.record.unwrap_or_default();
        receive(client, log, record.offset, holder, acquired.delivery_count as u8, Some((&record).into()));
        offsets.push(record.offset);
    }
    Some((holder, offsets))
}

/// Whether it was applied; `None` if that is unknown.
async fn acknowledge(client: &mut Client, log: &Log, holder: Holder, offsets: &[u64], kind: AckType) -> Option<bool> {
    client.began("operation.acknowledge", &[log.group, kind as u64]);
    let request = sent(wire::AcknowledgeRequest {
        topic: log.topic.clone(),
        group: GROUP.into(),
        partition: log.partition,
        lock_token: holder.0,
        offsets: offsets.to_vec(),
        action: kind as i32,
        reason: if kind == AckType::Reject { "it is invalid".into() } else { String::new() },
    });
    let mut stub = stubs::queues(client.node());
    let is_applied = ask(client, stub.acknowledge(request)).await.ok()?.is_applied;
    if is_applied {
        offsets.iter().for_each(|offset| confirm(client, log, *offset, holder, Event::Ack(kind)));
    } else {
        let has_lost =
            offsets.iter().any(|it| client.shared.stage.lock().queues.holder(log.group, *it) != Some(holder));
        client
            .expect(rule::ONE_HOLDER, has_lost, || format!("holds {offsets:?} of group {}, and is refused", log.group));
    }
    Some(is_applied)
}

/// Accepts records until every queue is empty.
pub async fn drain(mut client: Client) {
    let mut former = None;
    for log in sources(&client.shared) {
        let (mut reached, mut reached_us) = (0, now_us());
        loop {
            let left = unfinished(&client.shared.stage.lock(), &log);
            let Some((start, what)) = left else { break };
            if start > reached {
                (reached, reached_us) = (start, now_us());
            } else if now_us() - reached_us > PROGRESS_BOUND_US {
                return client.shared.stage.broke(rule::QUEUE_DRAINS, what, &[]);
            }
            let request = wire::AcquireRequest { count_max: 100, ..request(&log) };
            if let Some((holder, offsets)) = acquire(&mut client, &log, request).await {
                use_former_token(&mut client, &log, former.replace(holder), offsets[0]).await;
                acknowledge(&mut client, &log, holder, &offsets, AckType::Accept).await;
            } else {
                client.pause().await;
            }
        }
    }
    client.shared.stage.hit("queue.drained");
}
