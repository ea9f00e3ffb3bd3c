//! Begins and ends a scenario's faults. None is skipped: a fault waits until its nodes exist, even beyond the damage budget.
//!
//! `links` has the faults of single links.

use super::links::Link;
use super::workers::Worker;
use super::{Action, Run};
use crate::core::mischief::Undo;
use crate::core::process::RESERVE_BYTES;
use crate::core::shared::End;
use crate::rules::Down;
use crate::story::PARTITION;
use crate::timeline::seconds;
use balsa_common::ids::{GroupId, NodeId};
use balsa_group::timing::{LEADER_TRANSFER_TICKS, TICK_MS};
use balsa_storage::disk::sim::{Fault as DiskFault, FaultEffect, OperationKind};
use serde::Deserialize;

/// Between two searches for a leader or a follower, and between two checks of a node that stops.
const RETRY_US: u64 = 10_000;
/// A byte of a group commit that is neither header nor padding.
const ROT_POSITION: u64 = 48;

/// Named like the classes of random faults, where there is one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    Kill,
    Stop,
    PowerLoss,
    Pause,
    Wipe,
    RotBit,
    SplitBrain,
    PartialPartition,
    OneWayCut,
    SlowLink,
    Flap,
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
    Leader(GroupId),
    /// A running node that the fault does not name otherwise, and that does not lead the first partition. If the fault names
    /// a leader, its Raft group counts instead.
    Follower,
    Client(usize),
    /// The client that holds the lock with this [number](super::Scenario::lock_of).
    Holder(usize),
}

#[derive(Clone, Debug)]
pub struct Fault {
    pub line: usize,
    pub kind: Kind,
    /// A fault of the network affects the links between these sides, or between a single one and everything else. Without any,
    /// it affects all nodes. Other faults have one side.
    pub on: Vec<Vec<Target>>,
    pub at_us: u64,
    /// `None` until the end.
    pub for_us: Option<u64>,
    /// For a slow disk, a delay and a clock step.
    pub by_us: u64,
    /// For a clock step.
    pub is_backward: bool,
    /// For a link that flaps.
    pub every_us: u64,
    /// For loss.
    pub percent: u64,
}

impl Kind {
    /// Whether it can be limited to some links.
    pub fn is_of_links(self) -> bool {
        use Kind::*;
        matches!(self, SplitBrain | PartialPartition | OneWayCut | SlowLink | Flap | Loss | Delay)
    }
}

/// What a fault affects, and what ends it.
#[derive(Default)]
pub(super) struct Active {
    pub undo: Vec<Undo>,
    pub nodes: Vec<u32>,
    /// Those that are paused or killed.
    pub clients: Vec<usize>,
    pub links: Vec<Link>,
    /// Whether those links are cut now.
    pub is_cut: bool,
    pub is_of_network: bool,
}

impl Run<'_> {
    /// The same sides as nodes and clients, each only once. `None` while one of them does not exist.
    fn resolve(&self, sides: &[Vec<Target>]) -> Option<Vec<Vec<Target>>> {
        let named = sides.concat();
        let led = named.iter().find_map(|it| if let Target::Leader(group) = it { Some(*group) } else { None });
        let leader = self.world.leader_of(led.unwrap_or(PARTITION));
        let mut resolved: Vec<Vec<Target>> = vec![Vec::new(); sides.len()];
        for (side, targets) in sides.iter().enumerate() {
            for target in targets {
                let taken = resolved.concat();
                let is_free = |node: &u32| {
                    let is_named = named.iter().chain(&taken).any(|it| *it == Target::Node(*node));
                    Some(*node) != leader && self.world.is_up(*node) && !is_named
                };
                let target = match *target {
                    Target::Leader(group) => Target::Node(self.world.leader_of(group)?),
                    Target::Follower => {
                        let free = leader.and(Some((1..=self.scenario.nodes).filter(is_free)))?;
                        Target::Node(free.min_by_key(|node| self.active.values().any(|it| it.nodes.contains(node)))?)
                    }
                    Target::Holder(lock) => Target::Client(self.holder_of(lock)?),
                    Target::Node(_) | Target::Client(_) => *target,
                };
                resolved[side].extend(Some(target).filter(|it| !taken.contains(it)));
            }
        }
        Some(resolved)
    }

    pub(super) fn begin_fault(&mut self, index: usize) {
        let fault = &self.scenario.faults[index];
        let Some(active) = self.resolve(&fault.on).and_then(|sides| self.apply(fault, sides)) else {
            return self.after(RETRY_US, Action::BeginFault(index));
        };
        self.world.shared.event(0, "scripted", &[index as u64], String::new);
        self.began_us.insert(index, self.now_us());
        self.active.insert(index, active);
        self.apply_overlapping();
        match fault.kind {
            Kind::SplitBrain | Kind::PartialPartition | Kind::OneWayCut => self.set_cut(index, true),
            Kind::Flap => self.flap(index),
            _ => {}
        }
        if let Some(for_us) = fault.for_us {
            self.after(for_us, Action::EndFault(index));
        }
    }

    /// `None`, without any effect, if it cannot begin yet.
    fn apply(&mut self, fault: &Fault, sides: Vec<Vec<Target>>) -> Option<Active> {
        if fault.kind.is_of_links() && !sides.is_empty() {
            return self.affect_links(fault, sides);
        }
        let targets = sides.concat();
        let nodes = nodes_of(&targets);
        let is_ready = |node: &u32| match fault.kind {
            Kind::RotBit => self.world.nodes[*node as usize].home.is_founded,
            Kind::Pause | Kind::SyncFails => self.world.is_up(*node),
            Kind::Stop => self.world.nodes[*node as usize].paused_until <= self.now_us(),
            Kind::Transfer => self.world.leader_of(PARTITION).is_some(),
            _ => true,
        };
        if !nodes.iter().all(is_ready) {
            return None;
        }
        let text = match fault.kind {
            Kind::Loss => format!("{} % of the messages between nodes are lost", fault.percent),
            Kind::Delay => "some messages between nodes are delayed".to_owned(),
            Kind::Reorder => "some messages between nodes are reordered".to_owned(),
            Kind::Double => "some messages between nodes arrive twice".to_owned(),
            _ => {
                let undo = nodes.iter().filter_map(|node| self.affect(fault, *node)).collect();
                let clients = clients_of(&targets);
                let what = if fault.kind == Kind::Pause { "is paused" } else { "is killed" };
                clients.iter().for_each(|client| self.tell_of(*client, "fault", what));
                return Some(Active { undo, nodes, clients, ..Active::default() });
            }
        };
        self.world.tell(0, "fault", || text);
        Some(Active { is_of_network: true, ..Active::default() })
    }

    /// Whether a client is paused or killed.
    pub(super) fn is_halted(&self, client: usize) -> bool {
        self.active.values().any(|it| it.clients.contains(&client))
    }

    fn affect(&mut self, fault: &Fault, node: u32) -> Option<Undo> {
        let (now_us, world) = (self.now_us(), &mut self.world);
        let at = &mut world.nodes[node as usize];
        let (text, undo) = match fault.kind {
            Kind::Pause => {
                at.paused_until = at.paused_until.max(now_us + fault.for_us.unwrap_or(u64::MAX / 2));
                world.shared.trace.set_paused(now_us, node, true);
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
                let (sign, direction) = if fault.is_backward { (-1, "back") } else { (1, "ahead") };
                at.clock_offset_ms += sign * (fault.by_us / 1_000) as i64;
                (format!("the clock of node {node} jumps {direction} by {}", seconds(fault.by_us)), None)
            }
            Kind::Stop if at.process.is_some() => {
                self.begin_graceful_stop(node);
                return None;
            }
            Kind::Transfer => {
                for group in (1..=world.shared.options.groups).map(GroupId) {
                    let Some(leader) = world.leader_of(group) else { continue };
                    world.with(leader, None, |process, shared| {
                        process.act(group, shared, |replica| drop(replica.transfer_leader(NodeId(node))));
                    });
                }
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

    fn begin_graceful_stop(&mut self, node: u32) {
        self.world.nodes[node as usize].held_down += 1;
        self.world.tell(node, "fault", || format!("node {node} is asked to stop"));
        self.world.with(node, None, |process, shared| {
            process.host.stop_leading();
            process.turn(shared);
        });
        if self.stopping.insert(node) {
            let deadline_us = self.now_us() + LEADER_TRANSFER_TICKS * TICK_MS * 1_000;
            self.after(RETRY_US, Action::Exit { node, deadline_us });
        }
    }

    /// A node that stops exits once it leads nothing and has answered its clients, or else at the deadline.
    pub(super) fn exit_when_idle(&mut self, node: u32, deadline_us: u64) {
        if let Some(process) = &self.world.nodes[node as usize].process {
            let is_busy = process.host.led() > 0 || !self.attempts_at(node).is_empty();
            if is_busy && self.now_us() < deadline_us {
                return self.after(RETRY_US, Action::Exit { node, deadline_us });
            }
            self.world.tell(node, "fault", || format!("node {node} exits"));
            self.world.end(node, End::Kill);
            self.reset_connections(node);
            // The fault may have ended meanwhile. If not, it still keeps the node from starting.
            self.world.nodes[node as usize].start_due = false;
            self.world.start_later(node, 0);
        }
        self.stopping.remove(&node);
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
        self.world.shared.network.impairments = self.impairments();
        let active = || self.active.keys().map(|index| &self.scenario.faults[*index]).filter(|it| it.on.is_empty());
        let has = |kind| active().any(|fault| fault.kind == kind);
        let network = &mut self.world.shared.network;
        network.loss = 10 * active().filter(|it| it.kind == Kind::Loss).map(|it| it.percent).max().unwrap_or(0);
        (network.delays, network.reorders, network.doubles) = (has(Kind::Delay), has(Kind::Reorder), has(Kind::Double));
    }

    pub(super) fn end_fault(&mut self, index: usize) {
        self.set_cut(index, false);
        let Some(Active { undo, nodes, clients, is_of_network, .. }) = self.active.remove(&index) else { return };
        let (kind, began) = (self.scenario.faults[index].kind, seconds(self.began_us[&index]));
        undo.into_iter().for_each(|undo| self.world.revert(undo));
        self.apply_overlapping();
        if is_of_network {
            self.world.tell(0, "repair", || format!("the network fault that began at {began} ends"));
        }
        for client in clients {
            self.tell_of(client, "repair", if kind == Kind::Pause { "resumes" } else { "starts" });
            if kind == Kind::Kill {
                self.clients[client].worker = Worker::default();
            }
            // Those of clients that are still halted are postponed again.
            std::mem::take(&mut self.postponed).into_iter().for_each(|action| self.after(0, action));
        }
        for node in nodes {
            let at = &mut self.world.nodes[node as usize];
            match kind {
                Kind::Kill | Kind::Stop | Kind::PowerLoss | Kind::Wipe | Kind::RotBit => {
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

pub(super) fn nodes_of(targets: &[Target]) -> Vec<u32> {
    targets.iter().filter_map(|it| if let Target::Node(node) = it { Some(*node) } else { None }).collect()
}

pub(super) fn clients_of(targets: &[Target]) -> Vec<usize> {
    targets.iter().filter_map(|it| if let Target::Client(client) = it { Some(*client) } else { None }).collect()
}
