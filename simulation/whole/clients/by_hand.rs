//! A client that sends every kind of request without a library. It creates, alters and uses its own topic, and inspects
//! the cluster.

use super::fields::sent;
use super::stubs::{self, Wanted};
use super::{reads, Client, Log};
use crate::faults::FaultClass;
use crate::history::{Outcome, PartitionKey, TopicSeen, TopicShape};
use crate::rule;
use balsa::common::limits::{KEYS_QUOTA_BYTES_DEFAULT, KEYS_QUOTA_BYTES_MAX, KEYS_QUOTA_BYTES_MIN};
use balsa::common::wire::{self, read_request::From};
use balsa::state::catalog::TopicKind;
use madsim::time::timeout;
use rand::Rng;
use std::future::Future;
use tonic::{Response, Status};
use uuid::Uuid;

/// A topic that this client alone alters.
struct Own {
    name: String,
    id: u128,
    shape: TopicShape,
    logs: Vec<Log>,
}

/// One topic after the other.
pub async fn run(mut client: Client) {
    for number in 0.. {
        if client.stopped() {
            return;
        }
        client.think().await;
        let name = format!("own-{}-{number}", client.id);
        let Some(mut own) = create(&mut client, name).await else { continue };
        for _ in 0..client.rng.gen_range(8..25) {
            if client.stopped() {
                return;
            }
            client.think().await;
            let (log, node) = (own.logs[client.rng.gen_range(0..own.logs.len())].clone(), client.node());
            match client.rng.gen_range(0..10) {
                0..2 => alter(&mut client, &mut own).await,
                2..4 => look(&mut client, &own).await,
                4..7 => client.append_to(&log, node).await,
                7 => {
                    let wait_max = client.wait_max();
                    reads::read(&client, &log, node, Wanted::all(From::Earliest(true), false), wait_max).await;
                }
                8 if client.shared.options.keys && client.rng.gen() => change_quota(&mut client).await,
                _ => look_at_cluster(&mut client).await,
            }
        }
        let delete = sent(wire::DeleteTopicRequest { name: own.name, force: client.rng.gen() });
        let node = client.node();
        client.began("operation.delete-topic", &[]);
        let _ = ask(&mut client, stubs::topics(node).delete_topic(delete)).await;
    }
}

/// The answer, if one comes in time.
pub async fn ask<T>(
    client: &mut Client,
    asked: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Status> {
    let answer = timeout(client.wait_max(), asked).await;
    answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("no time left"))).map(Response::into_inner)
}

fn draw(client: &mut Client, partitions: u32) -> TopicShape {
    TopicShape { partitions, batch_bytes_max: client.rng.gen_range(2_000..200_000) }
}

async fn create(client: &mut Client, name: String) -> Option<Own> {
    let partitions = client.rng.gen_range(1..3);
    let (node, shape) = (client.node(), draw(client, partitions));
    let TopicShape { partitions, batch_bytes_max } = shape;
    let replication = client.rng.gen_range(0..=client.shared.options.nodes);
    let create = sent(wire::CreateTopicRequest {
        name: name.clone(),
        partitions,
        replication,
        batch_bytes_max,
        retention: Some(long()),
        settings: draw_settings(client),
        use_default_retention: client.rng.gen(),
        ..Default::default()
    });
    client.began("operation.create-topic", &[]);
    let topic = match ask(client, stubs::topics(node).create_topic(create)).await {
        Ok(topic) => topic,
        // It may be there all the same.
        Err(_) => {
            ask(client, stubs::topics(node).describe_topic(sent(wire::DescribeTopicRequest { name }))).await.ok()?
        }
    };
    let mut own = Own { name: topic.name.clone(), id: id_of(&topic), shape, logs: Vec::new() };
    note(client, &mut own, shape, Some(Outcome::Ok(())));
    seen(client, &mut own, &topic);
    Some(own)
}

/// So long that no jump of the clocks comes to an end of it.
fn long() -> wire::Retention {
    wire::Retention { age_ms: Some(1 << 50), bytes: Some(1 << 50) }
}

/// Sometimes a setting that has no effect.
fn draw_settings(client: &mut Client) -> Vec<wire::Setting> {
    let setting = wire::Setting { name: "flush.ms".to_owned(), value: Some("1000".to_owned()) };
    Vec::from_iter(client.rng.gen_bool(0.25).then_some(setting))
}

fn id_of(topic: &wire::Topic) -> u128 {
    Uuid::parse_str(&topic.id).expect("a topic's id is a UUID").as_u128()
}

fn note(client: &Client, own: &mut Own, shape: TopicShape, change: Option<Outcome<()>>) {
    client.told(&[shape.partitions.into(), shape.batch_bytes_max.into()], || {
        format!("{}: {shape:?} {change:?}", own.name)
    });
    if change == Some(Outcome::Ok(())) {
        own.shape = shape;
    }
    client.shared.stage.lock().history.topics.push(TopicSeen { client: client.id, topic: own.id, shape, change });
}

/// The topic as a catalog tells it that is as new as all that was acknowledged.
fn seen(client: &Client, own: &mut Own, topic: &wire::Topic) {
    let shape = TopicShape { partitions: topic.partitions.len() as u32, batch_bytes_max: topic.batch_bytes_max };
    note(client, own, shape, None);
    let log = |partition: &wire::Partition| Log {
        topic: own.name.clone(),
        partition: partition.partition,
        group: partition.group,
        key: PartitionKey { topic: own.id, partition: partition.partition.into() },
    };
    own.logs = topic.partitions.iter().map(log).collect();
}

async fn alter(client: &mut Client, own: &mut Own) {
    let more = u32::from(own.shape.partitions < 4 && client.rng.gen_bool(0.5));
    let (node, shape) = (client.node(), draw(client, own.shape.partitions + more));
    let (name, partitions, batch_bytes_max) = (own.name.clone(), Some(shape.partitions), Some(shape.batch_bytes_max));
    let alter = sent(wire::AlterTopicRequest {
        name,
        partitions,
        batch_bytes_max,
        retention: Some(long()),
        settings: draw_settings(client),
        ..Default::default()
    });
    client.began("operation.alter-topic", &[]);
    match ask(client, stubs::topics(node).alter_topic(alter)).await {
        Ok(topic) => {
            note(client, own, shape, Some(Outcome::Ok(())));
            seen(client, own, &topic);
        }
        Err(status) => note(client, own, shape, Some(stubs::outcome(&status))),
    }
}

async fn look(client: &mut Client, own: &Own) {
    let node = client.node();
    client.began("operation.list-topics", &[]);
    let list = sent(wire::ListTopicsRequest {});
    let Ok(list) = ask(client, stubs::topics(node).list_topics(list)).await else { return };
    if let Some(topic) = list.topics.iter().find(|topic| id_of(topic) == own.id) {
        let mut looked = Own { name: own.name.clone(), id: own.id, shape: own.shape, logs: Vec::new() };
        seen(client, &mut looked, topic);
    }
}

/// Changes the quota of the keys for a moment. A lower one compacts their history.
async fn change_quota(client: &mut Client) {
    let changed = if client.rng.gen_bool(0.7) { KEYS_QUOTA_BYTES_MIN } else { KEYS_QUOTA_BYTES_MAX };
    for bytes in [Some(changed), None, Some(KEYS_QUOTA_BYTES_DEFAULT)] {
        // No run lasts this long, so `Shared::compacted` need not know of it.
        let retention_ms = (bytes.is_none() && client.rng.gen_bool(0.5)).then_some(24 * 3_600_000);
        let request = sent(wire::KeysQuotaRequest { bytes, force: client.rng.gen(), retention_ms });
        let node = client.node();
        client.began("operation.keys-quota", &[bytes.unwrap_or_default()]);
        if let Ok(usage) = ask(client, stubs::cluster(node).keys_quota(request)).await {
            let fits = usage.live_bytes <= usage.used_bytes && usage.used_bytes <= usage.quota_bytes;
            client.expect(rule::AS_MODELLED, fits, || format!("is told {usage:?}"));
        }
        client.think().await;
    }
}

/// Two nodes verify the same stretch of a log: it must amount to the same.
async fn compare(client: &mut Client) {
    let compacted = client.shared.compacted.clone().filter(|_| client.rng.gen());
    let (log, one, other) = (compacted.unwrap_or_else(|| client.log()), client.node(), client.node());
    client.began("operation.verify", &[]);
    let none = wire::VerifyRequest { topic: log.topic.clone(), partition: log.partition, ..Default::default() };
    let Ok(kept) = ask(client, stubs::cluster(one).verify(none.clone())).await else { return };
    let (mut after, last) = (kept.first_index, kept.end_index.saturating_sub(1));
    let mut known = (0, Default::default());
    while after < last {
        let through_index = last.min(after + client.rng.gen_range(1..60));
        let request = wire::VerifyRequest { after_index: after, through_index, ..none.clone() };
        let goes_on = wire::VerifyRequest { after_tail: known.0, after_hash: known.1, ..request.clone() };
        let Ok(here) = ask(client, stubs::cluster(one).verify(sent(goes_on))).await else { return };
        let request = wire::VerifyRequest { through_index: here.through_index, ..request };
        let Ok(there) = ask(client, stubs::cluster(other).verify(sent(request))).await else { return };
        if here.damage.is_some() || there.through_index != here.through_index || here.through_index <= after {
            return;
        }
        if (&here.hash, here.tail, &here.results) != (&there.hash, there.tail, &there.results) {
            let what =
                format!("{} differs on nodes {one} and {other} behind entry {after}: {here:?}, {there:?}", log.key);
            client.shared.stage.broke(rule::STATE_DIFFERS, what, &[one, other]);
        }
        (after, known) = (here.through_index, (here.tail, here.hash));
    }
}

/// What operators ask before they do it, and a node of an older version that would join.
async fn look_at_nodes(client: &mut Client) {
    let (log, node, one) = (client.log(), client.node(), client.node());
    client.began("operation.nodes", &[]);
    let mut nodes = stubs::nodes(node);
    let Ok(_) = ask(client, nodes.list_nodes(sent(wire::ListNodesRequest {}))).await else { return };
    let (mark, force, dry_run) = (client.rng.gen_range(0..4), client.rng.gen(), true);
    let incarnation = vec![7; 16].into();
    let mark = wire::MarkNodeRequest { node: one, mark, dry_run, force, incarnation };
    let _ = ask(client, nodes.mark_node(sent(mark))).await;
    let (topic, partition, to) = (log.topic.clone(), log.partition, vec![one, node]);
    let _ = ask(client, nodes.move_partition(sent(wire::MovePartitionRequest { topic, partition, to, dry_run }))).await;
    let (topic, replication) = (log.topic, client.rng.gen_range(0..6));
    let _ = ask(client, nodes.set_replication(sent(wire::SetReplicationRequest { topic, replication, dry_run }))).await;
    let join = wire::JoinRequest {
        node: one,
        incarnation: vec![7; 16].into(),
        former: vec![8; 16].into(),
        client_address: "10.0.3.1:7400".into(),
        peer_address: "10.0.3.1:7401".into(),
        tls_nodes: client.rng.gen_range(0..3),
        version: "0.1.0".into(),
    };
    let _ = ask(client, nodes.join(sent(join))).await;
}

/// What backups and monitors ask of one node, and an operator who takes a partition for lost that is not.
async fn look_at_logs(client: &mut Client) {
    let (log, node) = (client.log(), client.node());
    client.began("operation.logs", &[]);
    let mut cluster = stubs::cluster(node);
    let from = client.rng.gen_range(0..200);
    let frames = client.rng.gen_bool(0.5).then(|| wire::IndexRange { from, end: client.rng.gen_range(0..400) });
    let copy = wire::CopyLogRequest {
        group: log.group,
        oldest: client.rng.gen(),
        frames,
        time: client.rng.gen_bool(0.2),
        completed_ms: from % 3,
        after: (from % 4 == 0).then_some(from),
        ..Default::default()
    };
    let _ = ask(client, cluster.copy_log(sent(copy))).await;
    let _ = ask(client, cluster.ping(sent(wire::PingRequest {}))).await;
    let share_group = (from % 2 == 0).then(|| super::super::queues::GROUP.to_owned());
    let measure = wire::MeasureReplicasRequest { with_consumers: client.rng.gen(), share_group };
    let _ = ask(client, cluster.measure_replicas(sent(measure))).await;
    let _ = ask(client, stubs::topics(node).measure_topics(sent(wire::MeasureTopicsRequest {}))).await;
    let accounts = wire::ListAccountsRequest { read_through: client.rng.gen_range(0..3) };
    let _ = ask(client, cluster.list_accounts(sent(accounts))).await;
    if client.shared.options.over_budget {
        return; // it may be lost indeed
    }
    let recover = wire::RecoverPartitionRequest { topic: log.topic, partition: log.partition, group: log.group };
    if let Ok(done) = ask(client, stubs::nodes(node).recover_partition(sent(recover))).await {
        client.shared.stage.broke(rule::RECOVERY_NEEDLESS, done.account, &[node]);
    }
}

/// What `verify`, a backup and a recovery ask about the keys or the consumer groups.
async fn look_at_large_state(client: &mut Client) -> Option<()> {
    let (topic, kind) =
        if client.rng.gen() { (":keys", TopicKind::Keys) } else { (":consumers", TopicKind::Consumers) };
    let group = client.shared.stage.lock().rules.catalog()?.internal_group(kind)?.0;
    let (log, node) = (client.log(), client.node());
    let (mut cluster, copy) =
        (stubs::cluster(node), wire::CopyLogRequest { group, accepts_large: true, ..Default::default() });
    client.began("operation.large-state", &[group]);
    let consumers = Some(wire::ConsumersQuery { group: log.group, end: client.rng.gen_range(0..50) });
    let _ = ask(client, cluster.copy_log(sent(wire::CopyLogRequest { consumers, ..copy }))).await;
    // Refused: this group is not the registry's.
    let schemas = Some(wire::SchemasQuery { offset: 1 });
    let _ = ask(client, cluster.copy_log(sent(wire::CopyLogRequest { schemas, ..copy }))).await;
    let mut next = wire::SnapshotPosition::default();
    for _ in 0..3 {
        let verify = wire::VerifyRequest { topic: topic.to_owned(), snapshot: Some(next), ..Default::default() };
        let verified = ask(client, cluster.verify(sent(verify))).await.ok()?;
        let may_be = verified.damage.is_none() || client.shared.options.damages();
        client.expect(rule::VERIFY_TRUE, may_be, || format!("is told by node {node} of {:?}", verified.damage));
        next = verified.snapshot?;
        ask(client, cluster.copy_log(sent(wire::CopyLogRequest { snapshot: Some(next), ..copy }))).await.ok()?;
    }
    Some(())
}

/// Gets a bookmark from one node, and resumes with it at others. No fault but a disaster changes a log's history.
async fn resume(client: &mut Client) {
    let (Log { topic, partition, .. }, nodes) = (client.log(), [(); 3].map(|()| client.node()));
    client.began("operation.bookmark", &[]);
    let bookmark = Some(wire::Bookmark::default());
    let first =
        wire::ReadRecordsRequest { topic: topic.clone(), partition, count_max: 3, bookmark, ..Default::default() };
    let Ok(wire::ReadRecordsResponse { bookmark, next_offset, .. }) =
        ask(client, stubs::records(nodes[0]).read_records(sent(first))).await
    else {
        return;
    };
    let tail = wire::TailRequest { topic: topic.clone(), partition, stale: false, bookmark };
    let read =
        wire::ReadRequest { topic, partition, from: Some(From::Offset(next_offset)), bookmark, ..Default::default() };
    let checked = ask(client, stubs::log(nodes[1]).tail(sent(tail))).await.err();
    let resumed = ask(client, stubs::log(nodes[2]).read(sent(read))).await.err();
    let is_refusal =
        |status: &Status| stubs::detail(status).is_some_and(|it| it.reason() == wire::Reason::OffsetPastTail);
    if let Some(refusal) =
        checked.into_iter().chain(resumed).find(is_refusal).filter(|_| !client.shared.options.over_budget)
    {
        client.shared.stage.broke(rule::READER_IN_ONE_HISTORY, format!("{bookmark:?}: {}", refusal.message()), &nodes);
    }
}

/// Nothing of this is held against anything: it must be answered, and do no harm.
async fn look_at_cluster(client: &mut Client) {
    match client.rng.gen_range(0..6) {
        0 => return look_at_nodes(client).await,
        1 => return compare(client).await,
        2 => return look_at_logs(client).await,
        3 => return resume(client).await,
        4 => _ = look_at_large_state(client).await,
        _ => {}
    }
    let (log, node) = (client.log(), client.node());
    let (local_only, nodes_only) = (client.rng.gen(), client.rng.gen());
    client.began("operation.status", &[]);
    let status = sent(wire::StatusRequest { local_only, nodes_only, with_work: client.rng.gen() });
    let Ok(status) = ask(client, stubs::cluster(node).status(status)).await else { return };
    if client.rng.gen_bool(0.2) {
        let retention_ms = [None, Some(0), long().age_ms][client.rng.gen_range(0..3_usize)];
        let defaults = wire::TopicDefaults {
            create_topics: Some(false),
            topic_partitions: Some(2),
            leader_zones: None,
            retention_ms,
            copy_bytes_per_second: [None, Some(0), Some(1 << 20)][client.rng.gen_range(0..3_usize)],
        };
        let _ = ask(client, stubs::topics(node).defaults(sent(defaults))).await;
    }
    // A run without this fault knows no planned change of leaders.
    if client.shared.options.has(FaultClass::Transfer) && client.rng.gen_bool(0.3) {
        let to_node = client.node();
        let transfer = sent(wire::TransferLeaderRequest { topic: log.topic, partition: log.partition, to_node });
        let _ = ask(client, stubs::cluster(node).transfer_leader(transfer)).await;
    }
    let watch = sent(wire::WatchCatalogRequest { after_revision: status.revision.saturating_sub(5) });
    let wait_max = client.wait_max() / 4;
    let _ = timeout(wait_max, async {
        let mut events = stubs::cluster(node).watch_catalog(watch).await?.into_inner();
        while events.message().await?.is_some() {}
        Ok::<(), Status>(())
    })
    .await;
}
