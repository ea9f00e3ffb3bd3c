//! Begins and ends a scenario's faults. None is skipped: a fault waits until its nodes exist, even beyond the damage budget.

use super::{Action, Run};
use crate::core::mischief::{nodes_text, pairs, Undo};
use crate::core::process::RESERVE_BYTES;
use crate::core::shared::End;
use crate::rules::Down;
use crate::story::PARTITION;
use crate::timeline::seconds;
use balsa_common::ids::NodeId;
use balsa_common::telemetry::listed;
use balsa_storage::disk::sim::{Fault as DiskFault, FaultEffect, OperationKind};
use serde::Deserialize;

/// Between two searches for a leader or a follower.
const RETRY_US: u64 = 10_000;
/// A byte of a group commit that is neither header nor padding.
const ROT_POSITION: u64 = 48;

/// Named like the classes of random faults, where there is one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    Kill,
    PowerLoss,
    Pause,
    Wipe,
    RotBit,
    SplitBrain,
    PartialPartition,
    OneWayCut,
    SlowLink,
    Loss,
    Delay,
    Reorder,
    Double,
    DiskSlow,
    DiskHung,
    DiskFull,
    SyncFails,
    LyingDisk,
    ClockStep,
    Transfer,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Target {
    Node(u32),
    Leader,
    /// A running node that does not lead, and that the fault does not name otherwise.
    Follower,
    Client(usize),
}

#[derive(Clone, Debug)]
pub struct Fault {
    pub line: usize,
    pub kind: Kind,
    pub on: Vec<Target>,
    pub at_us: u64,
    /// `None` until the end.
    pub for_us: Option<u64>,
    /// For a slow disk and a clock step.
    pub by_us: u64,
    /// For loss.
    pub percent: u64,
}

/// What ends a fault.
#[derive(Default)]
pub(super) struct Active {
    undo: Vec<Undo>,
    nodes: Vec<u32>,
    /// Clients, and the nodes that they cannot reach.
    unreachable: Vec<(usize, u32)>,
    is_of_network: bool,
}

impl Run<'_> {
    /// The same targets as nodes and clients. `None` while one of them does not exist.
    fn resolve(&self, targets: &[Target]) -> Option<Vec<Target>> {
        let (leader, mut resolved) = (self.world.leader_of(PARTITION), Vec::new());
        for target in targets {
            let is_free = |node: &u32| {
                let is_named = targets.iter().chain(&resolved).any(|it| *it == Target::Node(*node));
                Some(*node) != leader && self.world.is_up(*node) && !is_named
            };
            let target = match target {
                Target::Leader => Target::Node(leader?),
                Target::Follower => {
                    let free = leader.and(Some((1..=self.scenario.nodes).filter(is_free)))?;
                    Target::Node(free.min_by_key(|node| self.active.values().any(|it| it.nodes.contains(node)))?)
                }
                Target::Node(_) | Target::Client(_) => *target,
            };
            resolved.extend(Some(target).filter(|it| !resolved.contains(it)));
        }
        Some(resolved)
    }

    pub(super) fn begin_fault(&mut self, index: usize) {
        let fault = &self.scenario.faults[index];
        let targets = self.resolve(&fault.on);
        let Some(active) = targets.and_then(|targets| self.apply(fault, &targets)) else {
            return self.after(RETRY_US, Action::BeginFault(index));
        };
        self.world.shared.event(0, "scripted", &[index as u64], String::new);
        self.began_us.insert(index, self.now_us());
        self.active.insert(index, active);
        self.apply_overlapping();
        if let Some(for_us) = fault.for_us {
            self.after(for_us, Action::EndFault(index));
        }
    }

    /// `None`, without any effect, if it cannot begin yet.
    fn apply(&mut self, fault: &Fault, targets: &[Target]) -> Option<Active> {
        let nodes = nodes_of(targets);
        let is_ready = |node: &u32| match fault.kind {
            Kind::RotBit => self.world.nodes[*node as usize].home.is_founded,
            Kind::Pause | Kind::SyncFails => self.world.is_up(*node),
            Kind::Transfer => self.world.leader_of(PARTITION).is_some(),
            _ => true,
        };
        if !nodes.iter().all(is_ready) {
            return None;
        }
        let weather = |text: String| (Active { is_of_network: true, ..Active::default() }, text);
        let (active, text) = match fault.kind {
            Kind::SplitBrain | Kind::PartialPartition | Kind::OneWayCut | Kind::SlowLink => {
                self.cut(fault.kind, targets)?
            }
            Kind::Loss => weather(format!("{} % of the messages between nodes are lost", fault.percent)),
            Kind::Delay => weather("some messages between nodes are delayed".to_owned()),
            Kind::Reorder => weather("some messages between nodes are reordered".to_owned()),
            Kind::Double => weather("some messages between nodes arrive twice".to_owned()),
            _ => {
                let undo = nodes.iter().filter_map(|node| self.affect(fault, *node)).collect();
                return Some(Active { undo, nodes, ..Active::default() });
            }
        };
        self.world.tell(0, "fault", || text);
        Some(active)
    }

    fn cut(&mut self, kind: Kind, targets: &[Target]) -> Option<(Active, String)> {
        let all = (1..=self.scenario.nodes).map(Target::Node).chain((0..self.clients.len()).map(Target::Client));
        let (ones, others) = match kind {
            Kind::SplitBrain => (targets, Vec::from_iter(all.filter(|it| !targets.contains(it)))),
            _ => (&targets[..1], targets[1..].to_vec()),
        };
        if others.is_empty() {
            return None;
        }
        let (ones_text, others_text) = (self.text_of(ones), self.text_of(&others));
        let mut links = pairs(&nodes_of(ones), &nodes_of(&others));
        links.retain(|(from, _)| kind != Kind::OneWayCut || ones.contains(&Target::Node(*from)));
        let mut active = Active { is_of_network: true, ..Active::default() };
        for (clients, nodes) in [(ones, &others[..]), (&others, ones)] {
            let clients =
                clients.iter().filter_map(|it| if let Target::Client(client) = it { Some(*client) } else { None });
            active
                .unreachable
                .extend(clients.flat_map(|client| nodes_of(nodes).into_iter().map(move |node| (client, node))));
        }
        active.unreachable.iter().for_each(|(client, node)| self.clients[*client].unreachable.push(*node));
        let network = &mut self.world.shared.network;
        if kind == Kind::SlowLink {
            links.iter().for_each(|(from, to)| network.slow(*from, *to));
            active.undo.push(Undo::Quicken(links));
            return Some((active, format!("messages between {ones_text} and {others_text} take 50 to 400 ms")));
        }
        links.iter().for_each(|(from, to)| network.cut(*from, *to));
        active.undo.push(Undo::Mend(links));
        let text = match kind {
            Kind::OneWayCut => format!("messages from {ones_text} to {others_text} are lost"),
            _ => format!("the network separates {ones_text} from {others_text}"),
        };
        Some((active, text))
    }

    fn text_of(&self, targets: &[Target]) -> String {
        let clients = self.scenario.clients.iter().enumerate().filter(|(at, _)| targets.contains(&Target::Client(*at)));
        let nodes = Some(nodes_of(targets)).filter(|nodes| !nodes.is_empty()).map(|nodes| nodes_text(&nodes));
        let clients = Some(listed(clients.map(|(_, name)| name))).filter(|names| !names.is_empty());
        Vec::from_iter(nodes.into_iter().chain(clients)).join(" and ")
    }

    fn affect(&mut self, fault: &Fault, node: u32) -> Option<Undo> {
        let (now_us, world) = (self.now_us(), &mut self.world);
        let at = &mut world.nodes[node as usize];
        let (text, undo) = match fault.kind {
            Kind::Pause => {
                at.paused_until = at.paused_until.max(now_us + fault.for_us.unwrap_or(u64::MAX / 2));
                (format!("node {node} is paused"), None)
            }
            Kind::DiskSlow => {
                (at.slow_disks, at.disk_is_ill) = (at.slow_disks + 1, true);
                (format!("each sync of node {node} takes {} longer", seconds(fault.by_us)), Some(Undo::DiskSlow(node)))
            }
            Kind::DiskHung => {
                (at.hung_disks, at.disk_is_ill) = (at.hung_disks + 1, true);
                world.with(node, None, |process, _| process.gate.set_hung(true));
                (format!("the disk of node {node} hangs"), Some(Undo::DiskHung(node)))
            }
            Kind::DiskFull => {
                (at.full_disks, at.disk_is_ill) = (at.full_disks + 1, true);
                world.leave_space(node, RESERVE_BYTES / 2);
                (format!("the disk of node {node} is full"), Some(Undo::DiskFull(node)))
            }
            Kind::SyncFails => {
                let effect = FaultEffect::Fail(std::io::ErrorKind::Other);
                at.home.disk.inject(DiskFault {
                    kind: OperationKind::Sync,
                    path_contains: String::new(),
                    skip: 0,
                    effect,
                });
                at.disk_is_ill = true;
                (format!("the next sync of node {node} fails"), None)
            }
            Kind::LyingDisk => {
                at.last_honest_state.get_or_insert_with(|| at.home.disk.fork());
                (format!("the disk of node {node} begins to confirm syncs without writing"), None)
            }
            Kind::ClockStep => {
                at.clock_offset_ms += (fault.by_us / 1_000) as i64;
                (format!("the clock of node {node} jumps ahead by {}", seconds(fault.by_us)), None)
            }
            Kind::Transfer => {
                world.with(world.leader_of(PARTITION)?, None, |process, shared| {
                    process.act(PARTITION, shared, |replica| drop(replica.transfer_leader(NodeId(node))));
                });
                (format!("the leader is asked to hand over to node {node}"), None)
            }
            _ => {
                self.stop(fault.kind, node);
                return None;
            }
        };
        world.tell(node, "fault", || text);
        undo
    }

    fn stop(&mut self, kind: Kind, node: u32) {
        if matches!(kind, Kind::Wipe | Kind::RotBit) && !self.world.may_damage(node) {
            self.world.shared.options.over_budget = true;
        }
        let at = &mut self.world.nodes[node as usize];
        at.held_down += 1;
        if at.process.is_none() && kind == Kind::PowerLoss {
            at.home.disk = at.last_honest_state.as_ref().unwrap_or(&at.home.disk).fork().crash(self.chance.next());
            at.was_marked = false;
            self.world.tell(node, "fault", || format!("node {node} loses power while it is down"));
        } else if at.process.is_none() {
            self.world.tell(node, "fault", || format!("node {node} stays down"));
        }
        self.world.end(node, if kind == Kind::PowerLoss { End::PowerLoss } else { End::Kill });
        match kind {
            Kind::PowerLoss => return,
            Kind::Wipe => self.world.wipe(node),
            Kind::RotBit => self.flip_bit(node),
            _ => {}
        }
        self.reset_connections(node);
    }

    /// In a group commit before the last, since damage in the last one can pass for a torn write.
    fn flip_bit(&mut self, node: u32) {
        let at = &mut self.world.nodes[node as usize];
        let Some((path, from, bytes)) = at.last_group_commits.front().cloned() else { return };
        let position = from + ROT_POSITION.min(bytes - 1);
        at.home.disk.flip(&path, position, 1 << (at.rots % 8));
        (at.rotted, at.rots, at.rotted_at) = (true, at.rots + 1, self.world.shared.now);
        if !at.was_marked || at.rots > 1 {
            at.rotted_unmarked = true;
            self.world.shared.rules.node_down(node, Down::Damaged);
        }
        self.world
            .tell(node, "fault", || format!("on node {node}, a bit flips at byte {position} of {}", path.display()));
    }

    /// Sets what several active faults can have in common.
    fn apply_overlapping(&mut self) {
        for node in 1..=self.scenario.nodes {
            let own = self
                .active
                .iter()
                .filter(|(_, it)| it.nodes.contains(&node))
                .map(|(index, _)| &self.scenario.faults[*index]);
            let at = &mut self.world.nodes[node as usize];
            at.sync_delay_us = own.clone().filter(|it| it.kind == Kind::DiskSlow).map(|it| it.by_us).max().unwrap_or(0);
            at.last_honest_state.take_if(|_| own.clone().all(|it| it.kind != Kind::LyingDisk));
            self.world.set_pace(node);
        }
        let active = || self.active.keys().map(|index| &self.scenario.faults[*index]);
        let has = |kind| active().any(|fault| fault.kind == kind);
        let network = &mut self.world.shared.network;
        network.loss = 10 * active().filter(|it| it.kind == Kind::Loss).map(|it| it.percent).max().unwrap_or(0);
        (network.delays, network.reorders, network.doubles) = (has(Kind::Delay), has(Kind::Reorder), has(Kind::Double));
    }

    pub(super) fn end_fault(&mut self, index: usize) {
        let Some(Active { undo, nodes, unreachable, is_of_network }) = self.active.remove(&index) else { return };
        let (kind, began) = (self.scenario.faults[index].kind, seconds(self.began_us[&index]));
        undo.into_iter().for_each(|undo| self.world.revert(undo));
        self.apply_overlapping();
        if is_of_network {
            self.world.tell(0, "repair", || format!("the network fault that began at {began} ends"));
        }
        for (client, node) in unreachable {
            let nodes = &mut self.clients[client].unreachable;
            nodes.iter().position(|it| *it == node).map(|at| nodes.swap_remove(at));
        }
        for node in nodes {
            let at = &mut self.world.nodes[node as usize];
            match kind {
                Kind::Kill | Kind::PowerLoss | Kind::Wipe | Kind::RotBit => {
                    (at.held_down, at.start_due) = (at.held_down - 1, false);
                    self.world.start_later(node, 0);
                }
                Kind::Pause if (1..=self.world.shared.now).contains(&at.paused_until) => {
                    self.world.tell(node, "repair", || format!("node {node} resumes"));
                    self.world.resume(node);
                }
                Kind::DiskSlow | Kind::DiskHung | Kind::DiskFull | Kind::LyingDisk => {
                    self.world
                        .tell(node, "repair", || format!("the disk fault of node {node} that began at {began} ends"));
                }
                _ => {}
            }
        }
    }
}

fn nodes_of(targets: &[Target]) -> Vec<u32> {
    targets.iter().filter_map(|it| if let Target::Node(node) = it { Some(*node) } else { None }).collect()
}
