//! Concurrent administration: several operators change replica placement at once. They revert half of the changes a
//! moment later, or request something else before a change completes.
//!
//! A command may stop after any step, as if its client were killed. The end of the run cleans up what remains.

use super::super::aims::Aims;
use super::super::clients::stubs;
use super::super::clients::Log;
use super::super::options::Options;
use super::super::stage::{now_us, Stage};
use crate::faults::Moment;
use balsa::client::{Client, ClientError, NewTopic, NodeMark, PlannedMoves};
use balsa::common::wire;
use balsa::ids::{GroupId, NodeId};
use madsim::time::{sleep, timeout};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::Rng;
use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::Arc;
use std::time::Duration;

/// How many there are.
pub const OPERATORS: usize = 4;
/// Longest pause between two changes of one of them.
const PAUSE_MS: u64 = 1_500;
/// How long one waits for an answer about settings.
const PATIENCE: Duration = Duration::from_secs(2);

/// One of them; see the module's text.
pub struct Restless {
    pub options: Arc<Options>,
    pub stage: Stage,
    pub client: Client,
    pub aims: Arc<Aims>,
    pub logs: Vec<Log>,
    pub rng: StdRng,
    /// All is healed, and nobody changes anything.
    pub rests: Arc<AtomicBool>,
}

impl Restless {
    pub async fn run(mut self) {
        while !self.rests.load(Ordering::Relaxed) && !self.stage.is_broken() {
            let pause = self.rng.gen_range(0..PAUSE_MS);
            sleep(Duration::from_millis(pause)).await;
            match self.rng.gen_range(0..19) {
                0..9 => self.moves().await,
                9..12 => self.replicates().await,
                12..16 => self.drains().await,
                16..18 => self.looks().await,
                _ => self.has_few_replicas().await,
            }
        }
    }

    /// Somebody else changes for how long a topic keeps its records, again and again.
    pub async fn keeps(mut self, topic: String) {
        let mut is_longer = true;
        while !self.rests.load(Ordering::Relaxed) && !self.stage.is_broken() {
            let pause = self.rng.gen_range(0..PAUSE_MS);
            sleep(Duration::from_millis(pause)).await;
            // One that may still come must not undo what is asked next.
            if !self.keeps_for(&topic, is_longer).await && !is_longer {
                return;
            }
            is_longer = !is_longer;
        }
    }

    /// Whether a command gets to its end.
    async fn ask(&mut self, asked: impl Future<Output = Result<PlannedMoves, ClientError>>) -> bool {
        let patience = match self.rng.gen_bool(0.25) {
            true => Duration::from_millis(self.rng.gen_range(1..120)),
            false => Duration::from_secs(10),
        };
        let Ok(Ok(planned)) = timeout(patience, asked).await else { return false };
        planned.moving > 0
    }

    /// A change that was acknowledged; it is taken back, or not.
    fn counts(&self, taken_back: bool) {
        self.stage.hit(if taken_back { "change.taken-back" } else { "change.made" });
    }

    /// Lets a change of these groups get some way.
    async fn moment(&mut self, changed: &[GroupId]) {
        if !changed.is_empty() && self.rng.gen_bool(0.3) {
            let _ = timeout(PATIENCE, self.aims.comes(Moment::MembersChange, changed.to_vec())).await;
            return;
        }
        // At once more often than not: nothing of the change is done then, or the first step of it.
        let ms = if self.rng.gen_bool(0.6) { self.rng.gen_range(0..100) } else { self.rng.gen_range(0..3_000) };
        sleep(Duration::from_millis(ms)).await;
    }

    /// The nodes that take replicas.
    fn nodes(&self) -> Vec<NodeId> {
        let catalog = self.stage.lock().rules.catalog();
        let nodes = catalog.iter().flat_map(|catalog| catalog.nodes().map(|node| node.id)).collect();
        nodes
    }

    /// Partitions go to other nodes, several replicas at once.
    async fn moves(&mut self) {
        let (mut logs, mut nodes) = (self.logs.clone(), self.nodes());
        logs.shuffle(&mut self.rng);
        logs.truncate(self.rng.gen_range(1..=3));
        if self.rng.gen_bool(0.15) {
            // A voter is taken out before the new leader knows anything of its followers.
            let groups = logs.iter().map(|log| GroupId(log.group)).collect();
            let _ = timeout(PATIENCE, self.aims.comes(Moment::LeadershipBegins, groups)).await;
        }
        let mut moved = Vec::new();
        for log in logs {
            let before = self.lies_on(&log);
            nodes.shuffle(&mut self.rng);
            let to: Vec<NodeId> = nodes.iter().copied().take(before.len()).collect();
            let client = self.client.clone();
            if self.ask(client.move_partition(&log.topic, log.partition, &to, false)).await {
                self.counts(false);
                moved.push((log, before));
            }
        }
        if self.rng.gen_bool(0.6) {
            let groups: Vec<GroupId> = moved.iter().map(|(log, _)| GroupId(log.group)).collect();
            self.moment(&groups).await;
            for (log, before) in moved {
                let client = self.client.clone();
                if client.move_partition(&log.topic, log.partition, &before, false).await.is_ok() {
                    self.counts(true);
                }
            }
        }
    }

    /// The nodes on which a partition is to lie.
    fn lies_on(&self, log: &Log) -> Vec<NodeId> {
        let catalog = self.stage.lock().rules.catalog();
        let partition = catalog.as_ref().and_then(|catalog| catalog.partition(GroupId(log.group)));
        partition.map(|partition| partition.nodes()).unwrap_or_default()
    }

    /// A topic has fewer replicas for a moment.
    async fn replicates(&mut self) {
        let Some(log) = self.logs.choose(&mut self.rng).cloned() else { return };
        let most = self.options.nodes;
        let fewer = self.rng.gen_range(self.options.replicas_least()..=most);
        let client = self.client.clone();
        if !self.ask(client.set_replication(&log.topic, fewer, false)).await {
            return;
        }
        self.counts(false);
        self.moment(&[GroupId(log.group)]).await;
        while client.set_replication(&log.topic, most, false).await.is_err() && !self.rests.load(Ordering::Relaxed) {
            sleep(Duration::from_millis(100)).await;
        }
        self.counts(true);
    }

    /// One node after the other is emptied, and takes partitions again.
    async fn drains(&mut self) {
        let mut nodes = self.nodes();
        nodes.shuffle(&mut self.rng);
        nodes.truncate(self.rng.gen_range(1..=2));
        let client = self.client.clone();
        let mut drained = Vec::new();
        for node in nodes {
            if self.mark_of(node) == Some(balsa::state::catalog::NodeMark::None)
                && self.ask(client.mark_node(node, NodeMark::Draining, false, false)).await
            {
                self.counts(false);
                drained.push(node);
            }
            self.moment(&[]).await;
        }
        for node in drained {
            // Another operator may have had it leave meanwhile.
            if self.mark_of(node) == Some(balsa::state::catalog::NodeMark::Draining)
                && client.mark_node(node, NodeMark::None, false, false).await.is_ok()
            {
                self.counts(true);
            }
        }
    }

    fn mark_of(&self, node: NodeId) -> Option<balsa::state::catalog::NodeMark> {
        let catalog = self.stage.lock().rules.catalog()?;
        catalog.node(node).map(|node| node.mark)
    }

    /// Somebody wants to know whether the next node may be stopped.
    async fn looks(&mut self) {
        let asked_us = now_us();
        let Ok(status) = self.client.status(false).await else { return };
        self.stage.hit("operator.looks");
        if status.problems.is_empty() {
            self.stage.hit("operator.told-well");
            self.stage.told_well(asked_us);
        }
    }

    /// A topic that lies on one node or two, beside all else that happens to these.
    async fn has_few_replicas(&mut self) {
        let name = format!("few-{}", self.rng.gen_range(0..3));
        let replication = Some(self.rng.gen_range(1..=2));
        let new = NewTopic { replication, partitions: Some(1), ..NewTopic::default() };
        let client = self.client.clone();
        if client.create_topic(&name, &new).await.is_ok() {
            self.stage.hit("operator.few-replicas");
            self.moment(&[]).await;
            self.moment(&[]).await;
        }
        let _ = client.delete_topic(&name).await;
    }

    /// Asked once, of one node. Whether it was acknowledged.
    async fn keeps_for(&mut self, topic: &str, is_longer: bool) -> bool {
        let Some(usual_ms) = self.options.retention_ms else { return false };
        let nodes = self.nodes();
        let Some(node) = nodes.choose(&mut self.rng) else { return false };
        let age_ms = if is_longer { usual_ms * 4 } else { usual_ms };
        let groups: Vec<GroupId> =
            self.logs.iter().filter(|log| log.topic == topic).map(|log| GroupId(log.group)).collect();
        if is_longer && self.rng.gen_bool(0.8) {
            // While a leader is about to let go of what it should keep from now on.
            let _ = timeout(PATIENCE, self.aims.comes(Moment::RecordsExpire, groups.clone())).await;
        }
        self.stage.may_keep(&groups, age_ms);
        let retention = Some(wire::Retention { age_ms: Some(age_ms), bytes: None });
        let name = topic.to_owned();
        let request = wire::AlterTopicRequest { name, retention, ..Default::default() };
        let is_known = matches!(timeout(PATIENCE, stubs::topics(node.0).alter_topic(request)).await, Ok(Ok(_)));
        if is_known {
            self.stage.hit("operator.keeps");
            self.stage.holds(&groups, age_ms);
        }
        is_known
    }
}
