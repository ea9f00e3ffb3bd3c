//! Starts, stops and wipes the nodes of the world, and checks that none fails without a fault.

use super::{Link, World};
use crate::core::process::{Failure, Process};
use crate::core::shared::{End, Event};
use crate::faults::FaultClass;
use crate::rule;
use crate::rules::Down;
use balsa_common::ids::{NodeId, ReplicaId};
use balsa_storage::disk::sim::SimDisk;

/// Operations that no life gets through.
const NEVER: u64 = 1 << 60;

impl World {
    pub(super) fn failed(&mut self, node: u32) {
        let at = &mut self.nodes[node as usize];
        let Some(failure) = at.process.as_mut().and_then(|process| process.failure.take()) else { return };
        self.shared.event(node, "failed", &[], || failure.to_string());
        let excused = at.disk_is_ill || (at.rotted && failure.is_corruption());
        if !excused {
            self.shared.broke(rule::FAILED_UNHARMED, &[node], format!("node {node} ends by itself: {failure}"));
        }
        self.shared.coverage.hit("branch.node-ended-itself");
        let (rotted, corrupt) = (at.rotted, failure.is_corruption());
        self.end(node, End::Kill);
        if rotted && corrupt {
            self.wipe(node);
        }
    }

    pub(super) fn start(&mut self, node: u32) {
        let at = &mut self.nodes[node as usize];
        at.start_due = false;
        if at.process.is_some() || at.held_down > 0 {
            return;
        }
        at.life += 1;
        at.disk_is_ill = at.slow_disks + at.hung_disks + at.full_disks > 0;
        self.shared.lives[node as usize] = at.life;
        let crash = self.crash_while_starting(node);
        let at = &mut self.nodes[node as usize];
        let began = at.home.disk.operations();
        let started = Process::start(&at.home, at.life, &mut self.shared, &self.found);
        if let Some(how) = crash {
            if at.home.disk.operations() >= began + self.mischief.start_crash_after {
                drop(started);
                return self.crashed_while_starting(node, how);
            }
            at.home.disk.freeze_after(NEVER);
        }
        at.start_operations = at.home.disk.operations() - began;
        match started {
            Ok((process, cut)) => {
                at.home.is_founded = true;
                process.gate.set_hung(at.hung_disks > 0);
                at.set_pace(&process.gate);
                let life = at.life;
                at.process = Some(process);
                self.shared.event(node, "up", &[life], || format!("life {life}"));
                let delay_us = self.shared.chance.below(self.shared.options.tick_us);
                self.shared.after(delay_us, Event::Tick { node, life });
                if cut && at.was_marked && at.rots < 2 && !self.shared.options.over_budget {
                    let what = format!("node {node} cuts its journal, though all of it was on record as synced");
                    self.shared.broke(rule::DURABILITY_LOST, &[node], what);
                }
                let at = &self.nodes[node as usize];
                if at.rotted_unmarked && (cut || at.last_group_commits_struck) {
                    // Its last group commit may be gone, and nobody can tell.
                    self.end(node, End::Kill);
                    self.wipe(node);
                }
            }
            Err(failure) => self.start_failed(node, failure),
        }
    }

    /// Now and then a node crashes while it starts, between any two operations that change its disk.
    fn crash_while_starting(&mut self, node: u32) -> Option<End> {
        let how = self.crash_of_start()?;
        let at = &self.nodes[node as usize];
        self.mischief.start_crash_after = self.shared.chance.below(at.start_operations + 2);
        at.home.disk.freeze_after(self.mischief.start_crash_after);
        Some(how)
    }

    fn crashed_while_starting(&mut self, node: u32, how: End) {
        let after = self.mischief.start_crash_after;
        self.shared
            .event(node, "down", &[how as u64, after], || format!("{how:?} while starting, after {after} operations"));
        self.struck(if how == End::Kill { FaultClass::Kill } else { FaultClass::PowerLoss });
        self.shared.coverage.hit("operation.crash-while-starting");
        let seed = self.shared.chance.next();
        let at = &mut self.nodes[node as usize];
        at.home.disk = match how {
            End::Kill => at.home.disk.restart(),
            End::PowerLoss => at.home.disk.crash(seed),
        };
        at.was_marked = false;
        self.shared.rules.node_down(node, Down::Intact);
        let delay_us = self.shared.chance.within(20_000..500_000);
        self.start_later(node, delay_us);
    }

    fn start_failed(&mut self, node: u32, failure: Failure) {
        self.shared.event(node, "refuses", &[], || format!("to start: {failure}"));
        let at = &mut self.nodes[node as usize];
        at.was_marked = false;
        at.home.disk = at.home.disk.restart();
        if failure.is_corruption() && at.rotted {
            self.shared.coverage.hit("branch.rot-noticed-at-start");
            self.wipe(node);
            self.start_later(node, 100_000);
        } else if at.disk_is_ill {
            self.start_later(node, 500_000);
        } else {
            let files = self.files_of(node);
            self.shared.broke(
                rule::REFUSED_UNHARMED,
                &[node],
                format!("node {node} does not start: {failure}; it has {files:?}"),
            );
        }
    }

    pub fn start_later(&mut self, node: u32, delay_us: u64) {
        let at = &mut self.nodes[node as usize];
        if !at.start_due {
            at.start_due = true;
            self.shared.after(delay_us, Event::Start { node });
        }
    }

    /// A node's pause is over: what came meanwhile happens now, in order.
    pub fn resume(&mut self, node: u32) {
        self.shared.trace.set_paused(self.shared.now, node, false);
        let at = &mut self.nodes[node as usize];
        at.paused_until = 0;
        for event in std::mem::take(&mut at.held) {
            self.shared.after(0, event);
        }
    }

    /// A process ends. It starts again by itself, a little later.
    pub fn end(&mut self, node: u32, how: End) {
        let seed = self.shared.chance.next();
        let at = &mut self.nodes[node as usize];
        let Some(process) = at.process.take() else { return };
        at.was_marked = process.is_marked;
        at.last_group_commits = process.gate.last_group_commits();
        at.links.fill(Link::default());
        at.home.disk = process.end(how, &at.home.disk, seed);
        if let Some(honest) = at.last_honest_state.as_ref().filter(|_| how == End::PowerLoss) {
            at.home.disk = honest.fork().crash(seed);
        }
        if at.full_disks == 0 {
            at.home.disk.set_capacity(None);
        }
        self.resume(node);
        self.shared.event(node, "down", &[how as u64], || format!("{how:?}"));
        self.shared.rules.node_down(node, Down::Intact);
        let down_us = match self.shared.chance.below(4) {
            0 => self.shared.chance.within(20_000..200_000),
            1 => self.shared.chance.within(1_000_000..6_000_000),
            _ => self.shared.chance.within(200_000..2_000_000),
        };
        let down_us = if self.watch.is_healed { 100_000 } else { down_us };
        self.start_later(node, down_us);
        for other in (1..=self.shared.options.nodes).filter(|other| *other != node) {
            if self.shared.options.is_scripted {
                // The kernel resets the connections of a killed process. After a power failure there is only silence.
                if how == End::Kill {
                    let delay_us = self.shared.chance.within(1_000..20_000);
                    self.shared.after(delay_us, Event::Lost { node: other, peer: node });
                }
            } else if self.shared.chance.ratio(3, 4) {
                let delay_us = self.shared.chance.within(20_000..300_000);
                self.shared.after(delay_us, Event::Lost { node: other, peer: node });
            }
        }
    }

    /// What a node held is gone; it comes back as another one, which the operator has replace it.
    pub fn wipe(&mut self, node: u32) {
        self.shared.rules.node_lost(node);
        self.shared.event(node, "wiped", &[], String::new);
        let at = &mut self.nodes[node as usize];
        at.rotted = false;
        at.rotted_unmarked = false;
        at.last_group_commits_struck = false;
        at.rots = 0;
        at.home.generation += 1;
        at.home.is_founded = false;
        at.home.disk = SimDisk::new();
        at.last_honest_state = None;
        for (group, id) in &mut at.home.ids {
            *id = ReplicaId::new(NodeId(node), self.operator.next_generation(*group));
        }
    }
}
