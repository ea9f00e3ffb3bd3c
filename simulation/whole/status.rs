//! Checks that the status reports an isolated problem: a topic has no leader because its two nodes cannot reach each
//! other, or a replica is moving to another node.
//!
//! This runs after all faults end. Under faults the status always reports some problem, which would hide an omission.

use super::clients::stubs;
use super::clients::Shared;
use super::stage::{now_us, Stage};
use balsa::client::{Client, NewTopic};
use balsa::common::wire;
use balsa::ids::{GroupId, NodeId, ReplicaId};
use madsim::time::{sleep, timeout};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const TOPIC: &str = "paired";
/// In so long nodes have noticed that they don't reach each other, and a move is done.
const NOTICED: Duration = Duration::from_secs(15);
/// A leader that steps down has told nobody yet.
const KNOWN_AFTER: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(20);

/// A topic on two nodes, and one that has none of it.
#[derive(Clone)]
pub struct Paired {
    group: GroupId,
    pub on: [u32; 2],
    beside: u32,
}

/// Makes the topic. `None` if that takes too long: others judge that.
pub async fn prepare(shared: Arc<Shared>, client: Client) -> Option<Paired> {
    let new = NewTopic { partitions: Some(1), replication: Some(2), ..NewTopic::default() };
    let made = within(async {
        while client.create_topic(TOPIC, &new).await.is_err() && client.describe_topic(TOPIC).await.is_err() {
            sleep(POLL).await;
        }
        loop {
            let group = client.describe_topic(TOPIC).await.ok().and_then(|topic| Some(topic.partitions.first()?.group));
            if let Some(group) = group.filter(|group| leader_of(&shared.stage, *group).is_some()) {
                return group;
            }
            sleep(POLL).await;
        }
    });
    let group = made.await?;
    let on: [u32; 2] = lies_on(&shared.stage, group).into_iter().collect::<Vec<_>>().try_into().ok()?;
    let beside = (1..=shared.options.nodes).find(|node| !on.contains(node))?;
    Some(Paired { group, on, beside })
}

/// Its nodes don't reach each other: whoever asks the third has to hear that something is wrong.
///
/// # Errors
/// What was told instead.
pub async fn of_leaderless(shared: Arc<Shared>, client: Client, paired: Paired) -> Result<(), String> {
    let stage = &shared.stage;
    let nobody_leads = within(async {
        let mut since_us = now_us();
        while now_us() < since_us + KNOWN_AFTER.as_micros() as u64 {
            // Whoever sleeps notices nothing, and is woken by this.
            let _ = timeout(POLL, client.tail(TOPIC, 0, false)).await;
            if leader_of(stage, paired.group).is_some() {
                since_us = now_us();
            }
            sleep(POLL).await;
        }
    });
    if nobody_leads.await.is_none() {
        stage.hit("status.led-on");
        return Ok(());
    }
    let problems = ask(paired.beside).await;
    stage.hit("status.of-leaderless");
    match problems {
        Some(problems) if problems.is_empty() && leader_of(stage, paired.group).is_none() => {
            Err(format!("node {} says that all is well; group {} has no leader", paired.beside, paired.group))
        }
        _ => Ok(()),
    }
}

/// A replica is to go to another node: until it votes there nobody may hear that all is well.
///
/// # Errors
/// What was told too early.
pub async fn of_moving(shared: Arc<Shared>, client: Client, paired: Paired) -> Result<(), String> {
    let to = BTreeSet::from([paired.on[0], paired.beside]);
    let nodes: Vec<NodeId> = to.iter().copied().map(NodeId).collect();
    let told = within(async {
        while client.move_partition(TOPIC, 0, &nodes, false).await.is_err() {
            sleep(POLL).await;
        }
        loop {
            let problems = ask(paired.beside).await;
            if lies_on(&shared.stage, paired.group) == to {
                return Ok(());
            }
            shared.stage.hit("status.of-moving");
            if problems.is_some_and(|problems| problems.is_empty()) {
                let what = format!("group {} is to lie on {to:?}, and does not yet", paired.group);
                return Err(format!("node {} says that all is well; {what}", paired.beside));
            }
            sleep(POLL).await;
        }
    });
    let told = told.await.unwrap_or(Ok(()));
    let _ = client.delete_topic(TOPIC).await;
    told
}

async fn within<T>(asked: impl std::future::Future<Output = T>) -> Option<T> {
    timeout(NOTICED, asked).await.ok()
}

/// What a node says is wrong.
async fn ask(node: u32) -> Option<Vec<String>> {
    let status = within(async { stubs::cluster(node).status(wire::StatusRequest::default()).await }).await?;
    Some(status.ok()?.into_inner().problems)
}

fn leader_of(stage: &Stage, group: GroupId) -> Option<u32> {
    stage.lock().rules.standing().find(|(one, _)| *one == group).and_then(|(_, stands)| stands.leader)
}

/// Where its voters are; nowhere while that changes.
fn lies_on(stage: &Stage, group: GroupId) -> BTreeSet<u32> {
    let kept = stage.lock();
    let conf = kept.rules.agreed(group).map(|agreed| agreed.configuration());
    let settled = conf.filter(|conf| conf.learners.is_empty() && conf.voters_outgoing.is_empty());
    settled.into_iter().flat_map(|conf| &conf.voters).map(|voter| ReplicaId(*voter).node().0).collect()
}
