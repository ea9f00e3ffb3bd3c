//! A minority of the nodes is lost, which costs some partitions their majority. The operator declares those nodes lost,
//! and recovers the partitions while the rest of the cluster keeps running.

use super::super::bank::POSTINGS;
use super::super::clients::fields::sent;
use super::super::clients::stubs;
use super::super::compacted::TOPIC;
use super::super::machine::client_address;
use super::super::stage::now_us;
use super::bank::{self, Survivor};
use super::compacted::Reported;
use super::outcome::{self, Named, Promise};
use super::scene::{ask, said, Scene};
use super::Judged;
use crate::rule;
use balsa::client::{NodeMark, NodeState};
use balsa::common::wire;
use balsa::ids::NodeId;
use std::collections::BTreeSet;

pub async fn lose(scene: &mut Scene) -> Judged {
    let given = outcome::give_out(scene).await?;
    thin(scene).await?;
    let log = scene.any_log();
    let partition = scene.until("a partition is described", async || scene.describe(log).await).await?;
    let mut dead = scene.shuffled(partition.replicas.iter().map(|node| node.0));
    let leader = partition.leader.map(|leader| leader.node.0).filter(|_| dead.len() > 2 && scene.chance(0.4));
    dead.retain(|node| Some(*node) != leader);
    dead.truncate((scene.voters.len() - 1) / 2);
    let teller = Survivor::ready(scene).await;
    scene.busy().await?;
    if let Some(leader) = leader {
        scene.depose(log, leader).await?;
    }
    let struck_us = now_us();
    scene.go_on_with(scene.nodes.clone().into_iter().filter(|(node, _)| !dead.contains(node)).collect());
    let mut promise = Promise::of_survivors(scene, &scene.loaded, struck_us).await;
    // A replica that is moved away may be set aside at any moment, and only its segments are left then.
    for at in 0..promise.left.len() {
        let wanted = scene.until("a partition is described", async || scene.describe(at).await).await?.replicas;
        let staying: Vec<u32> = wanted.iter().map(|node| node.0).filter(|node| !dead.contains(node)).collect();
        promise.left[at] = promise.left[at].min(outcome::held_by(scene, &staying, &promise.ledger).await[at]);
    }

    for node in &dead {
        let replace = async || said(scene.client.mark_node(NodeId(*node), NodeMark::Lost, false, true).await);
        scene.until(&format!("node {node} is given up"), replace).await?;
    }
    let is_replaced = scene.chance(0.4);
    if is_replaced {
        replace(scene, &dead).await?;
    }
    recover(scene, ":consumers", 0).await?;
    promise.are_keys_recovered = recover(scene, ":keys", 0).await?.is_some();
    for (at, log) in scene.shared.logs.iter().enumerate() {
        let planned = recover(scene, &log.topic, log.partition).await?;
        promise.named[at] = planned.and_then(|plan| end_in(&plan, &log.topic, log.partition));
    }
    if scene.shared.compacted.is_some() {
        recover(scene, TOPIC, 0).await?;
    }
    for log in scene.shared.bank.iter().chain(&scene.shared.by_key).chain(&scene.shared.dead_letters) {
        recover(scene, &log.topic, log.partition).await?;
    }
    let accounts = ask_accounts(scene).await?;
    promise.compacted = accounts.iter().find_map(|account| compacted_in(&account.text));
    for (log, named) in scene.shared.logs.iter().zip(&mut promise.named) {
        let kept = accounts.iter().find_map(|account| end_in(&account.text, &log.topic, log.partition));
        if kept.is_some() != named.is_some() {
            return Err((rule::LOSS_NAMED, format!("the plan of {} named {named:?}, its account {kept:?}", log.key)));
        }
        *named = kept.max(*named);
    }
    outcome::serves(scene).await?;
    let given_up: BTreeSet<u32> = match is_replaced {
        true => dead.into_iter().collect(),
        false => accounts.iter().flat_map(|account| given_up_in(&account.text)).collect(),
    };
    scene.raise(&Vec::from_iter(given_up)).await?;
    scene.busy().await?;
    bank::judge(scene, teller, None).await?;
    // Appends that were under way may have been agreed on since.
    promise.ledger = scene.shared.stage.lock().ledger.clone();
    outcome::judge(scene, &given, &promise).await
}

/// New machines take the places of lost nodes, at other addresses.
async fn replace(scene: &mut Scene, dead: &[u32]) -> Judged {
    for node in dead {
        let machine = scene.buy_machine();
        scene.machine(machine).joins(NodeId(*node), scene.servers());
        scene.start(machine);
        let address = client_address(machine).to_string();
        let is_up = async || {
            let nodes = said(scene.client.layout().await)?.nodes;
            let is_up = nodes.iter().any(|node| node.address == address && node.state == NodeState::Up);
            is_up.then_some(()).ok_or_else(|| "it is not up".to_owned())
        };
        scene.until(&format!("node {node} is replaced"), is_up).await?;
        scene.go_on_with(scene.nodes.clone().into_iter().chain([(*node, machine)]).collect());
        scene.shared.stage.hit("disaster.replaced-elsewhere");
    }
    Ok(())
}

/// Topics get so few replicas that a minority of the nodes can hold half of them.
async fn thin(scene: &Scene) -> Judged {
    let choice: &[u32] = if scene.voters.len() < 5 { &[1, 2, 2, 2, 2] } else { &[2, 3, 3, 4, 4] };
    let topics: BTreeSet<&str> = scene.shared.all_logs().map(|log| log.topic.as_str()).collect();
    for topic in &topics {
        let replicas = choice[scene.draw(0..choice.len() as u64) as usize];
        // An open transfer is sure to lose records only if no replica survives.
        let replicas = if *topic == POSTINGS && scene.chance(0.5) { 1 } else { replicas };
        let set = async || said(scene.client.set_replication(topic, replicas, false).await);
        scene.until("a topic has fewer replicas", set).await?;
    }
    scene.pause(if scene.chance(0.25) { 2_000 } else { 1_000 }).await?;
    let at_rest = async || {
        let moves = said(scene.client.layout().await)?.moves;
        moves.iter().find(|it| topics.contains(it.topic.as_str())).map_or(Ok(()), |it| Err(format!("{it:?}")))
    };
    scene.until("nothing moves", at_rest).await
}

/// Recovers a partition, and returns the last plan for it; `None` if it has a majority, or is not there.
async fn recover(scene: &Scene, topic: &str, partition: u32) -> Judged<Option<String>> {
    let request = |group| sent(wire::RecoverPartitionRequest { topic: topic.to_owned(), partition, group });
    let mut confirmed = None;
    let attempt = async || {
        let machine = scene.any();
        let plan = match ask(stubs::nodes(machine).recover_partition(request(0))).await {
            Ok(plan) => plan,
            Err(why) if why.contains("has a majority") || why.contains("already") => return Ok(()),
            Err(why) if topic.starts_with(':') && why.contains("no topic") => return Ok(()),
            Err(why) => return Err(why),
        };
        scene.shared.stage.event(0, "plan", &[plan.group], || plan.account.clone());
        confirmed = Some(plan.account);
        ask(stubs::nodes(machine).recover_partition(request(plan.group))).await.map(drop)
    };
    scene.until(&format!("{topic}/{partition} is recovered"), attempt).await?;
    let Some(plan) = confirmed else { return Ok(None) };
    scene.shared.stage.hit(if topic.starts_with(':') { "disaster.state-recovered" } else { "disaster.log-recovered" });
    if let Some(founder) = number_behind(&plan, "resumes on node ") {
        while scene.chance(0.3) {
            scene.crash(scene.nodes[&(founder as u32)]).await?;
        }
    }
    Ok(Some(plan))
}

async fn ask_accounts(scene: &Scene) -> Judged<Vec<wire::Account>> {
    // To mark them as read takes a majority, so the answer is not stale.
    let request = || sent(wire::ListAccountsRequest { read_through: u64::MAX });
    let list = async || ask(stubs::cluster(scene.any()).list_accounts(request())).await;
    Ok(scene.until("the accounts are read", list).await?.accounts)
}

fn number_behind(text: &str, words: &str) -> Option<u64> {
    text.split_once(words)?.1.split(|it: char| !it.is_ascii_digit()).next()?.parse().ok()
}

/// Where an account says that a partition ends.
fn end_in(account: &str, topic: &str, partition: u32) -> Option<Named> {
    let is_empty = account.contains(&format!("{topic}/{partition} has nothing left"));
    let tail = number_behind(account, &format!("{topic}/{partition} ends at offset ")).or(is_empty.then_some(0))?;
    Some(Named { agreed: number_behind(account, "from offset ").unwrap_or(tail), tail })
}

fn compacted_in(account: &str) -> Option<Reported> {
    let first = number_behind(account, "it lacks offsets ");
    let lacking = first.and_then(|first| Some(first..number_behind(account, &format!("offsets {first} to "))? + 1));
    Some(Reported { tail: end_in(account, TOPIC, 0)?.tail, lacking: lacking.unwrap_or_default() })
}

fn given_up_in(account: &str) -> Vec<u32> {
    let list = account.split_once("permanently retired:").and_then(|(_, rest)| rest.split(['.', '\n']).next());
    list.unwrap_or_default().split(|it: char| !it.is_ascii_digit()).filter_map(|number| number.parse().ok()).collect()
}
