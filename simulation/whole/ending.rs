//! The end of a run: all faults end, appends must resume, every replica must converge, and the clients' history must be
//! consistent.

use super::clients::stubs::{self, Wanted};
use super::clients::{Log, Shared};
use super::stage::now_us;
use crate::history::{Append, FinalLog, Outcome, Receipt};
use balsa::client::{self, AppendConditions, Client, Layout, NodeMark, NodeState, Retention, Tail, TopicChange};
use balsa::ids::{GroupId, NodeId, ReplicaId};
use madsim::time::sleep;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Within so long of healing to a connected majority appends must resume, and replicas converge.
pub const LIVENESS_BOUND: Duration = Duration::from_secs(20);

/// Within so long all that was damaged, replaced or moved has settled.
const SETTLED_BOUND: Duration = Duration::from_secs(60);
/// A node that saw a retention before it was lifted has acted on it by then.
const LAST_LOOK: Duration = Duration::from_secs(3);
/// How long one read of a whole log may take.
const READ_PATIENCE: Duration = Duration::from_secs(10);
/// Between two looks at a replica that is behind.
const POLL: Duration = Duration::from_millis(200);

/// The world's own client, at its desk.
pub const DESK: u32 = 0;

/// Appends to each log, which must succeed within the bound. Says what did not.
pub async fn resumes(shared: Arc<Shared>, client: Client) -> Result<(), String> {
    let probes = shared.logs.iter().map(|log| probe(&shared, &client, log));
    futures::future::join_all(probes).await.into_iter().collect()
}

async fn probe(shared: &Shared, client: &Client, log: &Log) -> Result<(), String> {
    let begun = now_us();
    loop {
        let payload = shared.payloads(1);
        let invoked_us = now_us();
        let batch = stubs::batch(payload, 1, 8, None);
        let answer = client.append(&log.topic, log.partition, batch, &AppendConditions::default()).await;
        let outcome = match &answer {
            Ok(receipt) => Outcome::Ok(Receipt { offset: receipt.offset.0, term: receipt.term.0 }),
            Err(error) if error.outcome() == client::Outcome::DidNotHappen => Outcome::Failed,
            Err(_) => Outcome::Unknown,
        };
        record_probe(shared, log, payload, invoked_us, outcome);
        let Err(error) = answer else { return Ok(()) };
        if now_us() - begun > LIVENESS_BOUND.as_micros() as u64 {
            return Err(format!("{} takes no append within {LIVENESS_BOUND:?}: {error}", log.key));
        }
        sleep(POLL).await;
    }
}

/// What came of an append of one record that the world itself asked for.
pub fn record_probe(shared: &Shared, log: &Log, payload: u64, invoked_us: u64, outcome: Outcome<Receipt>) {
    shared.stage.event(DESK, "probe", &[payload], || format!("{} {payload}: {outcome:?}", log.key));
    shared.stage.lock().history.append(Append {
        client: DESK,
        partition: log.key,
        payload,
        count: 1,
        invoked_us,
        returned_us: now_us(),
        outcome,
        expected_offset: None,
        session: None,
    });
}

/// Waits until nothing moves and nobody is missing: then each partition has as many voters as it should.
pub async fn settles(
    shared: Arc<Shared>,
    client: Client,
    leaves: Option<NodeId>,
    damaged: BTreeSet<u32>,
) -> Result<(), String> {
    let begun = now_us();
    loop {
        let unsettled = match client.layout().await {
            Ok(layout) => unsettled(&shared, &client, &layout, leaves).await,
            Err(error) => Some(error.to_string()),
        };
        let Some(what) = unsettled else { return Ok(()) };
        if now_us() - begun > SETTLED_BOUND.as_micros() as u64 / 2 {
            give_up_what_clients_made(&shared, &client, &damaged).await;
        }
        if now_us() - begun > SETTLED_BOUND.as_micros() as u64 {
            return Err(format!("{what}, {SETTLED_BOUND:?} after all was healed"));
        }
        sleep(POLL).await;
    }
}

/// A damaged node waits for its operator if it alone has topics that clients made for themselves. These are given up.
async fn give_up_what_clients_made(shared: &Shared, client: &Client, damaged: &BTreeSet<u32>) {
    let Ok(layout) = client.layout().await else { return };
    let down = layout.nodes.iter().filter(|node| node.state == NodeState::Down && node.mark == NodeMark::None);
    for node in down.filter(|node| damaged.contains(&node.id.0)) {
        let Err(refused) = client.mark_node(node.id, NodeMark::Lost, true, false).await else { continue };
        let refused = refused.to_string();
        let names_others = refused.contains("the cluster metadata")
            || shared.all_logs().any(|log| refused.contains(&format!("{}/", log.topic)));
        if refused.contains("would have no majority without") && !names_others {
            shared.stage.hit("given-up.own-topics");
            let _ = client.mark_node(node.id, NodeMark::Lost, false, true).await;
        }
    }
}

/// What is not as it should be. Nodes that were being emptied are to stay after all, and topics have all their replicas
/// again: an operator's request for fewer may have come late, behind the one for all. And who was to leave still is,
/// though a request to replace it may have come behind that.
async fn unsettled(shared: &Shared, client: &Client, layout: &Layout, leaves: Option<NodeId>) -> Option<String> {
    for node in &layout.nodes {
        if node.mark == NodeMark::Draining {
            if let Err(error) = client.mark_node(node.id, NodeMark::None, false, false).await {
                return Some(format!("node {} can't take partitions again: {error}", node.id));
            }
        }
    }
    for log in shared.all_logs() {
        let wanted = client.describe_topic(&log.topic).await.map(|topic| topic.replication);
        if wanted.as_ref().ok() != Some(&shared.options.nodes) {
            let _ = client.set_replication(&log.topic, shared.options.nodes, false).await;
            return Some(format!("{} is to have {wanted:?} replicas", log.topic));
        }
    }
    for node in &layout.nodes {
        if leaves == Some(node.id) && node.mark != NodeMark::Leaving && node.state != NodeState::Up {
            let _ = client.mark_node(node.id, NodeMark::Leaving, false, false).await;
        }
        // What clients made for themselves may lie on one that left and is gone, and keep it.
        if node.mark != NodeMark::Leaving && (node.state != NodeState::Up || node.mark != NodeMark::None) {
            return Some(format!("node {} is {:?}, {:?}", node.id, node.state, node.mark));
        }
    }
    // Topics that clients made for themselves may have lain on a lost node alone.
    if let Some(moving) = layout.moves.iter().find(|moving| shared.all_logs().any(|log| log.topic == moving.topic)) {
        return Some(format!("{moving:?}"));
    }
    let stay = layout.nodes.iter().filter(|node| node.mark != NodeMark::Leaving);
    let known: BTreeSet<u32> = stay.map(|node| node.id.0).collect();
    let kept = shared.stage.lock();
    shared.all_logs().find_map(|log| {
        let conf = kept.rules.agreed(GroupId(log.group))?.configuration();
        let nodes: BTreeSet<u32> = conf.voters.iter().map(|voter| ReplicaId(*voter).node().0).collect();
        let is_whole =
            nodes.len() == shared.options.nodes as usize && nodes.is_subset(&known) && conf.learners.is_empty();
        (!is_whole)
            .then(|| format!("{} lies on {nodes:?} of {known:?}, with {} learners", log.key, conf.learners.len()))
    })
}

/// Says how long a topic keeps its records, as often as it takes.
pub async fn keep(client: &Client, topic: &str, age_ms: Option<u64>) -> Result<(), String> {
    let begun = now_us();
    loop {
        let change = TopicChange { retention: Some(Retention::new(age_ms, None)), ..TopicChange::default() };
        let Err(error) = client.alter_topic(topic, &change).await else { return Ok(()) };
        if now_us() - begun > LIVENESS_BOUND.as_micros() as u64 {
            return Err(format!("{topic} can't be told how long to keep its records: {error}"));
        }
        sleep(POLL).await;
    }
}

/// Waits until all that is too old has gone. Then topics keep what they have, so that replicas can be compared.
pub async fn expires(shared: Arc<Shared>, client: Client) -> Result<(), String> {
    let begun = now_us();
    if shared.options.restless {
        let groups: Vec<GroupId> = shared.logs.iter().map(|log| GroupId(log.group)).collect();
        shared.stage.may_keep(&groups, shared.options.retention_ms.unwrap_or(u64::MAX));
        for log in &shared.logs {
            keep(&client, &log.topic, shared.options.retention_ms).await?;
        }
        shared.stage.holds(&groups, shared.options.retention_ms.unwrap_or(u64::MAX));
    }
    let expired = loop {
        match shared.stage.overdue() {
            None => break Ok(()),
            Some(what) if now_us() - begun > LIVENESS_BOUND.as_micros() as u64 => break Err(what),
            Some(_) => sleep(POLL).await,
        }
    };
    let topics: BTreeSet<&str> = shared.logs.iter().map(|log| log.topic.as_str()).collect();
    for topic in topics {
        keep(&client, topic, None).await?;
    }
    sleep(LAST_LOOK).await;
    expired
}

/// Reads every replica's whole log, once it has caught up, and they all end alike: what clients had under way when they
/// stopped may still come. Replicas that were damaged may refuse.
pub async fn converge(
    shared: Arc<Shared>,
    client: Client,
    nodes: Vec<u32>,
    may_refuse: BTreeSet<u32>,
) -> Result<(), String> {
    for log in &shared.logs {
        let begun = now_us();
        let finals = loop {
            let tail = client.tail(&log.topic, log.partition, false).await;
            let tail = tail.map_err(|error| format!("{} tells no tail: {error}", log.key))?;
            let reads = nodes.iter().map(|node| replica(&shared, log, *node, &tail, may_refuse.contains(node)));
            let read = futures::future::join_all(reads).await.into_iter().collect::<Result<Vec<_>, String>>()?;
            let read: Vec<(u64, FinalLog)> = read.into_iter().flatten().collect();
            let alike = read.iter().all(|(end, _)| *end == read[0].0);
            if alike || now_us() - begun > LIVENESS_BOUND.as_micros() as u64 {
                break read;
            }
            sleep(POLL).await;
        };
        for (end, read) in finals {
            shared.stage.event(read.node, "final", &[log.group, end], || format!("{} ends at {end}", log.key));
            shared.stage.lock().history.final_log(read);
        }
    }
    Ok(())
}

/// One replica's whole log and where it ends; `None` if it refuses and may.
async fn replica(
    shared: &Shared,
    log: &Log,
    node: u32,
    tail: &Tail,
    may_refuse: bool,
) -> Result<Option<(u64, FinalLog)>, String> {
    let begun = now_us();
    loop {
        let from = balsa::common::wire::read_request::From::Earliest(true);
        let got = stubs::read(log, node, Wanted::all(from, true), READ_PATIENCE).await;
        let end = got.records.last().map_or(0, |(offset, _)| offset + 1);
        if got.ended.is_ok() && (end >= tail.tail.0 || got.records.is_empty()) {
            let start = got.records.first().map_or(tail.tail.0, |(offset, _)| *offset);
            let trimmed_at = tail.start.0;
            return Ok(Some((end, FinalLog { node, partition: log.key, start, trimmed_at, records: got.records })));
        }
        if now_us() - begun > LIVENESS_BOUND.as_micros() as u64 {
            if may_refuse {
                shared.stage.hit("refused.read");
                return Ok(None);
            }
            let ended = got.ended.err().map(|status| status.message().to_owned());
            return Err(format!(
                "{}: node {node} has {end} of {} after {LIVENESS_BOUND:?}; {ended:?}",
                log.key, tail.tail
            ));
        }
        sleep(POLL).await;
    }
}
