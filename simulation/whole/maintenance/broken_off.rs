//! Interrupts an operator's request. The client stops, usually with the serving node, after any entry that the catalog
//! writes meanwhile. The outcome is checked before any retry.
//!
//! The cluster is upgraded first, and may lose a node meanwhile. If it skips a release, its data is below the floor, and
//! it serves only once that node is declared lost. That may stop halfway, provided that the old program is excluded and
//! repeating the request completes it.

use super::super::clients::patient;
use super::super::machine::{client_address, End};
use super::super::upgrades::{written, NEXT, PRESENT};
use super::cluster::{said, Cluster, NODES};
use super::Judged;
use crate::rule::{self, WHOLE_OR_NOT_AT_ALL};
use balsa::client::{Client, NodeEntry, NodeMark, NodeState};
use balsa::common::level::{Level, Program};
use balsa::ids::NodeId;
use madsim::time::sleep;
use rand::seq::{IteratorRandom, SliceRandom};
use rand::Rng;
use std::time::Duration;

const TOPIC: &str = "kept";
/// No request is followed by more entries of the catalog before it is answered.
const ENTRIES_MAX: u64 = 5;

#[derive(Clone, Debug)]
enum Request {
    Mark(u32, NodeMark),
    Replicate(u32),
    Move(Vec<NodeId>),
}

impl Request {
    async fn send(&self, client: &Client) -> Result<(), String> {
        let answer = match self {
            Request::Mark(node, mark) => client.mark_node(NodeId(*node), *mark, false, false).await,
            Request::Replicate(replicas) => client.set_replication(TOPIC, *replicas, false).await,
            Request::Move(to) => client.move_partition(TOPIC, 0, to, false).await,
        };
        said(answer).map(drop)
    }
}

pub async fn play(cluster: &mut Cluster) -> Judged {
    let upgrades = [(Level::FLOOR, NEXT), (Level::FLOOR, NEXT), (Level::FLOOR, PRESENT), (PRESENT, PRESENT)];
    let (old, new) = upgrades[cluster.rng.gen_range(0..upgrades.len())];
    cluster.found(old).await?;
    cluster.make_topic(TOPIC, 2, 2).await?;
    let lost = cluster.rng.gen_bool(0.8).then(|| cluster.rng.gen_range(NODES));
    if let Some(lost) = lost {
        cluster.crash(lost);
    }
    upgrade(cluster, lost, old, new).await?;
    if let Some(lost) = lost {
        replace(cluster, lost, new).await?;
    }

    // With fewer replicas there is somewhere to go for them.
    let replicas = cluster.rng.gen_range(1..*NODES.end());
    let mut nodes: Vec<NodeId> = NODES.map(NodeId).collect();
    nodes.shuffle(&mut cluster.rng);
    let next = match cluster.rng.gen_range(0..4) {
        0 => Request::Mark(nodes[0].0, NodeMark::Draining),
        1 => Request::Mark(nodes[0].0, NodeMark::Leaving),
        2 => Request::Move(nodes[..replicas as usize].to_vec()),
        _ => Request::Replicate(*NODES.end()),
    };
    for request in [Request::Replicate(replicas), next] {
        break_off(cluster, &request).await;
        settle(cluster, &format!("{request:?} happens whole or not at all")).await?;
    }
    Ok(())
}

/// All nodes but a lost one get the new program: one by one, or after a full stop if the old one is below its floor.
async fn upgrade(cluster: &mut Cluster, lost: Option<u32>, old: Level, new: Level) -> Judged {
    if old < new.floor() {
        cluster.stage.hit("maintenance.older-data");
        NODES.for_each(|node| _ = cluster.machine(node).end(End::Kill));
        cluster.pause(1_000..2_000).await;
    }
    for node in NODES.filter(|node| Some(*node) != lost) {
        cluster.machine(node).end(End::Kill);
        cluster.machine(node).set_program(new);
        cluster.start(node);
        cluster.pause(0..1_000).await;
    }
    let is_known = async || {
        let nodes = said(cluster.client.nodes().await)?;
        let mut others = nodes.iter().filter(|node| Some(node.id.0) != lost);
        let is_known = others.all(|node| Program::registered(&node.version).known == new);
        is_known.then_some(()).ok_or_else(|| format!("{nodes:?}"))
    };
    cluster.until(rule::LIVENESS, "upgraded nodes register", is_known).await?;
    cluster.pause(1_000..2_000).await;
    Ok(())
}

/// The replacement of a node is broken off, and the node comes back after all. Then it is replaced for good.
async fn replace(cluster: &mut Cluster, lost: u32, new: Level) -> Judged {
    let (request, machine) = (Request::Mark(lost, NodeMark::Lost), cluster.machine(lost).clone());
    break_off(cluster, &request).await;
    cluster.pause(2_000..3_000).await;
    let level = NODES.filter(|node| *node != lost).filter_map(|node| written(&cluster.machine(node).disk())).min();
    let level = Level(level.unwrap_or_default());
    let is_left_behind = level > machine.program();
    if is_left_behind {
        cluster.comes_to(level).await?;
        cluster.pause(1_000..2_000).await;
    }
    let look = async || said(cluster.client.layout().await);
    let nodes = cluster.until(rule::LIVENESS, "the nodes are listed", look).await?.nodes;
    let mark = nodes.iter().find(|node| node.id.0 == lost).map(|node| node.mark).unwrap_or_default();
    if is_left_behind && mark != NodeMark::Lost {
        cluster.stage.hit("maintenance.replaced-half");
    }

    cluster.onlooker.seen().received.clear();
    cluster.start(lost);
    cluster.pause(3_000..4_000).await;
    if machine.program() < level.max(new.floor()) && cluster.onlooker.seen().received.contains_key(&machine.id) {
        let what = format!(
            "the replacement of node {lost} was broken off, and its mark is {mark:?}; the others run a program of level {new} \
             at level {level}, and it takes part again with a program of level {}",
            machine.program()
        );
        return Err((WHOLE_OR_NOT_AT_ALL, what));
    }

    machine.end(End::Kill);
    let again = async || request.send(&cluster.client).await;
    cluster.until(WHOLE_OR_NOT_AT_ALL, "the same request finishes a replacement", again).await?;
    cluster.start_empty(lost, new);
    settle(cluster, "a new directory takes the place of the lost one").await
}

async fn break_off(cluster: &mut Cluster, request: &Request) {
    let running: Vec<u32> = NODES.filter(|node| cluster.machine(*node).is_running()).collect();
    let Some(server) = running.into_iter().choose(&mut cluster.rng) else { return };
    let client = patient(vec![client_address(cluster.machine(server).id).to_string()], cluster.rng.gen());
    let (onlooker, entries) = (cluster.onlooker.clone(), cluster.rng.gen_range(0..=ENTRIES_MAX));
    let last = onlooker.seen().catalog_index + entries;
    let moment = async {
        while onlooker.seen().catalog_index < last {
            sleep(Duration::from_millis(1)).await;
        }
        cluster.pause(0..30).await;
    };
    let answer = tokio::select! {
        biased;
        answer = request.send(&client) => Some(answer),
        () = moment => None,
    };
    cluster.stage.hit(if answer.is_some() { "maintenance.answered" } else { "maintenance.broken-off" });
    cluster.stage.event(0, "maintenance", &[entries], || format!("{request:?} at node {server}: {answer:?}"));
    if cluster.rng.gen_bool(0.8) {
        cluster.crash(server);
        cluster.pause(0..1_000).await;
        cluster.start(server);
    }
    cluster.pause(1_000..2_000).await;
}

/// Waits until nothing is half done: nothing moves, each partition has the replicas that its topic wants, and each node
/// is either up or emptied.
async fn settle(cluster: &Cluster, what: &str) -> Judged {
    let is_done = |node: &NodeEntry| match node.mark {
        NodeMark::None => node.state == NodeState::Up && node.coming == 0,
        NodeMark::Draining | NodeMark::Leaving => node.replicas == 0,
        _ => false,
    };
    let is_settled = async || {
        let topic = said(cluster.client.describe_topic(TOPIC).await)?;
        let layout = said(cluster.client.layout().await)?;
        let is_whole = topic.partitions.iter().all(|partition| partition.replicas.len() == topic.replication as usize);
        let is_settled = is_whole && layout.moving == 0 && layout.nodes.iter().all(is_done);
        is_settled.then_some(()).ok_or_else(|| format!("{topic:?}, {layout:?}"))
    };
    cluster.until(WHOLE_OR_NOT_AT_ALL, what, is_settled).await
}
