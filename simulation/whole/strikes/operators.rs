//! Operator actions: adding, draining, removing and replacing nodes, and moving partitions. Operators also wait for
//! repairs: no other node may be damaged until a damaged node has all its data again.
//!
//! Spare machines join one at a time with the next node ids, so the cluster never has fewer nodes than its topics have
//! replicas.

use super::super::{bank, by_key, compacted, queues};
use super::restless::{self, Restless};
use super::{now_us, Action, End, FaultClass, Happened, Log, Machine, Process, Stage, Strikes, Struck};
use balsa::client::{Client, NewTopic, NodeMark, NodeState};
use balsa::ids::NodeId;
use balsa::state::catalog::{Catalog, NodeMark as Mark};
use balsa::storage::disk::sim::OperationKind;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Between two looks of an operator.
const PAUSE: Duration = Duration::from_millis(500);
/// A node that is up for so long has read all that it stores, and mended what it found.
const LOOKED_THROUGH: Duration = Duration::from_secs(10);

impl Strikes {
    /// Machines that are part of the cluster, or were.
    pub(super) fn taking_part(&self) -> std::ops::RangeInclusive<u32> {
        1..=self.options.nodes + self.joined
    }

    /// Whether a machine is part of the cluster, and is to be for the rest of the run.
    pub fn stays(&self, node: u32) -> bool {
        self.taking_part().contains(&node) && self.leaves != Some(node)
    }

    /// Who is to leave the cluster.
    pub fn leaving(&self) -> Option<NodeId> {
        self.leaves.map(NodeId)
    }

    /// An operator's command, drawn. In words which, and the node concerned.
    pub(super) fn operate(&mut self) -> Option<Struck> {
        if self.joined == 0 && self.rng.gen_bool(0.5) {
            let spare = self.joins();
            if self.options.restless {
                self.others_join();
            }
            return Some((spare, "joins".to_owned()));
        }
        let (node, client) = (self.any_node(), self.desk_client.clone());
        match self.rng.gen_range(0..4) {
            0 if (self.joined > 0 || self.options.restless) && self.leaves.is_none() && self.rng.gen_bool(0.5) => {
                self.removes(node);
                Some((node, "leaves".to_owned()))
            }
            0 | 1 => {
                if self.leaves == Some(node) {
                    return None; // that would take it back
                }
                let (ms, force) = (self.rng.gen_range(2_000..15_000), self.rng.gen_bool(0.2));
                self.stage.hit("operator.drains");
                self.desk.spawn(async move {
                    if client.mark_node(NodeId(node), NodeMark::Draining, false, force).await.is_ok() {
                        madsim::time::sleep(Duration::from_millis(ms)).await;
                        // Another operator may have had it leave meanwhile.
                        if mark_of(&client, node).await == Some(NodeMark::Draining) {
                            let _ = client.mark_node(NodeId(node), NodeMark::None, false, false).await;
                        }
                    }
                });
                Some((node, format!("is emptied, and takes partitions again after {ms} ms")))
            }
            2 => {
                let log = self.logs.choose(&mut self.rng)?.clone();
                self.moves(log)
            }
            _ => {
                let log = self.logs.choose(&mut self.rng)?.clone();
                self.has_fewer_replicas(log)
            }
        }
    }

    pub(super) fn removes(&mut self, node: u32) {
        self.leaves = Some(node);
        self.stage.hit("operator.removes");
        let (client, tell) = (self.desk_client.clone(), self.tell.clone());
        self.desk.spawn(async move {
            while let Err(error) = client.mark_node(NodeId(node), NodeMark::Leaving, false, false).await {
                // An earlier try may have counted, though this one is refused.
                let layout = if error.is_passing() { None } else { client.layout().await.ok() };
                if let Some(layout) = layout {
                    if layout.nodes.iter().any(|entry| entry.id == NodeId(node) && entry.mark != NodeMark::Leaving) {
                        let _ = tell.send(Happened::Stays { node });
                    }
                    break;
                }
                madsim::time::sleep(PAUSE).await;
            }
        });
    }

    /// A partition goes to nodes that are drawn.
    pub(super) fn moves(&mut self, log: Log) -> Option<Struck> {
        let client = self.desk_client.clone();
        let mut to: Vec<u32> = self.taking_part().collect();
        to.shuffle(&mut self.rng);
        to.truncate(self.options.nodes as usize);
        let text = format!("{} moves to {to:?}", log.key);
        self.stage.hit("operator.moves");
        self.desk.spawn(async move {
            let to: Vec<NodeId> = to.into_iter().map(NodeId).collect();
            let _ = client.move_partition(&log.topic, log.partition, &to, false).await;
        });
        Some((0, text))
    }

    /// A topic has fewer replicas for a while.
    pub(super) fn has_fewer_replicas(&mut self, log: Log) -> Option<Struck> {
        let (client, most) = (self.desk_client.clone(), self.options.nodes);
        let (fewer, ms) = (self.rng.gen_range(self.options.replicas_least()..=most), self.rng.gen_range(2_000..15_000));
        let text = format!("{} has {fewer} replicas for {ms} ms", log.topic);
        self.stage.hit("operator.replicates");
        self.desk.spawn(async move {
            if client.set_replication(&log.topic, fewer, false).await.is_ok() {
                madsim::time::sleep(Duration::from_millis(ms)).await;
            }
            while client.set_replication(&log.topic, most, false).await.is_err() {
                madsim::time::sleep(PAUSE).await;
            }
        });
        Some((0, text))
    }

    pub(super) fn transfer(&mut self) -> Option<String> {
        let log = self.logs.choose(&mut self.rng)?.clone();
        let (client, to) = (self.desk_client.clone(), self.any_node());
        let text = format!("{} to node {to}", log.key);
        self.desk.spawn(async move {
            let _ = client.transfer_leader(&log.topic, log.partition, to).await;
        });
        Some(text)
    }

    /// The next machine asks to be taken in.
    pub(super) fn joins(&mut self) -> u32 {
        self.joined += 1;
        let spare = self.options.nodes + self.joined;
        self.machine(spare).start(&self.watch);
        self.stage.hit("operator.joins");
        if self.options.restless && !self.healing {
            self.hampers(spare);
        }
        spare
    }

    /// A newcomer is fed for long, or has no room for what is to come, or is killed.
    fn hampers(&mut self, node: u32) {
        let (machine, ms) = (self.machine(node), self.rng.gen_range(2_000..15_000));
        match self.rng.gen_range(0..4) {
            0 => {
                let disk = machine.disk();
                let free = self.options.reserve_bytes() * self.rng.gen_range(8..20) / 8;
                disk.set_capacity(Some(disk.bytes_used() + free));
                self.may_end.insert(node);
                self.full.insert(node);
                self.later(ms, Action::Room { node });
                self.stage.hit("operator.joins-too-small");
            }
            1 => {
                for kind in [OperationKind::Write, OperationKind::Sync] {
                    machine.disk().set_delays(kind, Duration::ZERO..=Duration::from_millis(300));
                }
                self.later(ms, Action::UsualDisk { node, life: machine.life() });
                self.stage.hit("operator.joins-slow");
            }
            2 if self.options.has(FaultClass::Kill) => self.kills_while_joining(node),
            _ => {}
        }
    }

    /// A newcomer is killed as soon as the catalog has given it a place, before it knows. Then a topic is made whose
    /// partitions have one replica: the emptiest node gets some.
    fn kills_while_joining(&self, node: u32) {
        let (stage, tell, rests) = (self.stage.clone(), self.tell.clone(), self.rests.clone());
        let client = self.desk_client.clone();
        self.desk.spawn(async move {
            if !has_number(&stage, node, &rests).await {
                return;
            }
            let _ = tell.send(Happened::EndLater { node, end: End::Kill, after: Duration::ZERO });
            stage.hit("operator.joins-killed");
            let new = NewTopic { replication: Some(1), partitions: Some(2), ..NewTopic::default() };
            let _ = client.create_topic(&format!("lone-{node}"), &new).await;
        });
    }

    /// All others join as soon as the one before them has its number, and nothing else yet.
    fn others_join(&self) {
        let (stage, tell, rests) = (self.stage.clone(), self.tell.clone(), self.rests.clone());
        let (first, last) = (self.options.nodes + self.joined, self.options.machines());
        self.desk.spawn(async move {
            for node in first..last {
                if !has_number(&stage, node, &rests).await || tell.send(Happened::Joins).is_err() {
                    return;
                }
            }
        });
    }

    /// The next machine's turn to join has come.
    pub(super) fn next_joins(&mut self) {
        if !self.healing && self.options.nodes + self.joined < self.options.machines() {
            self.joins();
        }
    }

    /// Those who never rest begin, if there are any.
    pub(super) fn unleash(&mut self) {
        if !self.options.restless {
            return;
        }
        for _ in 0..restless::OPERATORS {
            let operator = self.restless();
            self.desk.spawn(operator.run());
        }
        let mut topics: Vec<String> = self.logs.iter().map(|log| log.topic.clone()).collect();
        topics.dedup();
        let with_own_operator = [compacted::TOPIC, bank::POSTINGS, bank::BALANCES, by_key::TOPIC, queues::DEAD_LETTERS];
        topics.retain(|topic| self.options.retention_ms.is_some() && !with_own_operator.contains(&topic.as_str()));
        for topic in topics {
            let operator = self.restless();
            self.desk.spawn(operator.keeps(topic));
        }
    }

    fn restless(&mut self) -> Restless {
        Restless {
            options: self.options.clone(),
            stage: self.stage.clone(),
            client: self.desk_client.clone(),
            aims: self.aims.clone(),
            logs: self.logs.clone(),
            rng: StdRng::seed_from_u64(self.rng.gen()),
            rests: self.rests.clone(),
        }
    }

    /// Starts a node from a copy of before the upgrade. False if there is none.
    pub fn starts_older_program(&self) -> bool {
        let Some(machine) = self.upgrades.restore(&self.machines) else { return false };
        self.stage.hit("operator.starts-older-program");
        machine.start(&self.watch);
        true
    }

    /// The node can't leave the cluster, and may have been given up as if it did.
    pub(super) fn stays_after_all(&mut self, node: u32) {
        self.refused_to_leave = self.leaves.take();
        let machine = self.machine(node);
        if let Process::Refusing(why) = machine.process() {
            self.give_up(&machine, why);
        }
    }

    /// Expects a node to leave again, if the cluster has accepted its removal after a refusal.
    pub(super) fn notice_late_removal(&mut self) {
        let Some(node) = self.refused_to_leave.filter(|_| self.leaves.is_none()) else { return };
        let is_removed = |catalog: &Catalog| catalog.node(NodeId(node)).is_none_or(|it| it.mark == Mark::Leaving);
        if self.stage.lock().rules.catalog().is_some_and(|catalog| is_removed(&catalog)) {
            self.leaves = self.refused_to_leave.take();
        }
    }

    /// The node won't start again. Whoever comes up as this node next takes its place.
    pub(super) fn give_up(&mut self, machine: &Machine, why: String) {
        machine.gives_up(why);
        if self.options.over_budget || self.leaves == Some(machine.id) {
            return;
        }
        self.stage.hit("operator.replaces");
        let (node, client, tell) = (machine.id, self.desk_client.clone(), self.tell.clone());
        let stage = self.stage.clone();
        self.desk.spawn(async move {
            let mut force = false;
            while let Err(error) = client.mark_node(NodeId(node), NodeMark::Lost, false, force).await {
                let why = error.to_string();
                // What clients made for themselves may have lain there alone, and nobody else looks at it. The run's own
                // topics came first, and are named first.
                force = why.contains("would have no majority") && !why.contains("events");
                if why.contains("there is no node") {
                    break; // it had yet to be taken in
                }
                stage.event(node, "not-given-up", &[u64::from(force)], || why);
                madsim::time::sleep(PAUSE).await;
            }
            let _ = tell.send(Happened::GivenUp { node });
        });
    }

    /// The cluster waits for a new directory of this node.
    pub(super) fn given_up(&mut self, node: u32) {
        let machine = self.machine(node);
        if !matches!(machine.process(), Process::Refusing(_)) {
            return;
        }
        self.stage.lock().rules.node_lost(node);
        machine.begins_anew();
        let pause = self.rng.gen_range(50..2_000);
        self.later(pause, Action::Start(node));
    }

    /// A damaged node was started. Once it holds all again it, or another one, may be damaged.
    pub(super) fn watch_healing(&self, node: u32) {
        let (client, tell, life) = (self.desk_client.clone(), self.tell.clone(), self.machine(node).life());
        self.desk.spawn(async move {
            while !holds_all(&client, node).await {
                madsim::time::sleep(PAUSE).await;
            }
            madsim::time::sleep(LOOKED_THROUGH).await;
            if reports_no_damage(&client, node).await && holds_all(&client, node).await {
                let _ = tell.send(Happened::Healed { node, life });
            }
        });
    }

    pub(super) fn healed(&mut self, node: u32, life: u32) {
        let machine = self.machine(node);
        if machine.life() == life && now_us() < self.granted_by_us {
            return self.watch_healing(node);
        }
        if machine.life() == life && machine.is_running() && self.damaged.remove(&node) {
            self.restored.remove(&node);
            self.without_state.remove(&node);
            self.stage.hit("operator.sees-healed");
            self.event(node, "healed", String::new);
            machine.is_whole();
        }
    }
}

/// Waits until the catalog knows a node. False if operators rest before that.
async fn has_number(stage: &Stage, node: u32, rests: &AtomicBool) -> bool {
    let is_known = || stage.lock().rules.catalog().is_some_and(|catalog| catalog.node(NodeId(node)).is_some());
    while !is_known() && !rests.load(Ordering::Relaxed) {
        madsim::time::sleep(Duration::from_millis(5)).await;
    }
    !rests.load(Ordering::Relaxed)
}

async fn mark_of(client: &Client, node: u32) -> Option<NodeMark> {
    let layout = client.layout().await.ok()?;
    layout.nodes.iter().find(|entry| entry.id == NodeId(node)).map(|entry| entry.mark)
}

async fn holds_all(client: &Client, node: u32) -> bool {
    let Ok(layout) = client.layout().await else { return false };
    let entry = layout.nodes.iter().find(|entry| entry.id == NodeId(node));
    entry.is_some_and(|entry| entry.state == NodeState::Up && entry.coming == 0 && entry.mark != NodeMark::Lost)
}

/// The layout does not show a damaged replica until a majority has agreed to replace it.
async fn reports_no_damage(client: &Client, node: u32) -> bool {
    let Ok(status) = client.status(false).await else { return false };
    let has_answered = status.nodes.iter().any(|entry| entry.id == NodeId(node) && entry.usage.is_some());
    let is_led = status.partitions.iter().all(|partition| partition.leader.is_some());
    has_answered && is_led && !status.problems.iter().any(|problem| problem.contains("damaged"))
}
