//! Chooses the next fault and its target. Some faults are immediate; others wait for a trigger.

use super::super::aims::{Aim, TRIGGERS};
use super::{now_us, End, FaultClass, Process, Strikes, Struck};
use crate::faults::Trigger;
use rand::seq::SliceRandom;
use rand::Rng;
use std::time::Duration;

/// An aimed fault waits so long for its event.
const AIM_MS: u64 = 8_000;
/// One that waits for what is rare.
const RARE_AIM_MS: u64 = 60_000;

impl Strikes {
    /// A fault strikes, of a class drawn from those that are on. False if nothing happened, or not yet.
    pub(super) fn strike(&mut self) -> bool {
        let classes: Vec<FaultClass> = self.options.faults.0.iter().copied().collect();
        if self.rng.gen_bool(0.25) && self.aim() {
            return false;
        }
        if self.rng.gen_bool(0.05) {
            let node = self.any_node();
            self.old_disks.insert(node, self.machine(node).disk().fork());
        }
        let Some(class) = classes.choose(&mut self.rng).copied() else { return false };
        let Some((node, text)) = self.strike_with(class) else { return false };
        let mut kept = self.stage.lock();
        kept.faults += 1;
        kept.coverage.hit(&format!("fault.{class}"));
        kept.trace.event(now_us(), node, "fault", &[class as u64], || format!("{class}: {text}"));
        true
    }

    /// Arms a fault for an event. False if no class that could follow from one is on.
    fn aim(&mut self) -> bool {
        let ends: Vec<End> = [(FaultClass::Kill, End::Kill), (FaultClass::PowerLoss, End::PowerLoss)]
            .into_iter()
            .filter_map(|(class, end)| self.options.has(class).then_some(end))
            .collect();
        let Some(end) = ends.choose(&mut self.rng).copied() else { return false };
        let trigger = *TRIGGERS.choose(&mut self.rng).expect("there are some");
        let often = matches!(
            trigger,
            Trigger::BetweenWriteAndSync | Trigger::AfterSyncBeforeAnswer | Trigger::Rename | Trigger::SnapshotFile
        );
        // Few replicas are ever so far behind; the aim waits for one, whoever it is.
        let rare = trigger == Trigger::SnapshotInstall;
        let rng = &mut self.rng;
        let aim = Aim {
            trigger,
            node: (!rare && rng.gen_bool(0.3)).then(|| rng.gen_range(1..=self.options.nodes)),
            skip: if often { rng.gen_range(0..20) } else { rng.gen_range(0..if rare { 1 } else { 3 }) },
            end,
            after: if rng.gen_bool(0.6) { Duration::ZERO } else { Duration::from_millis(rng.gen_range(1..30)) },
            all: self.options.has(FaultClass::AllAtOnce) && rng.gen_bool(0.1),
            until_us: now_us() + if rare { RARE_AIM_MS } else { AIM_MS } * 1_000,
        };
        self.stage.event(0, "aim", &[trigger as u64], || format!("{aim:?}"));
        self.aims.arm(aim);
        if matches!(trigger, Trigger::MidTransfer) {
            self.transfer();
        }
        if matches!(trigger, Trigger::AfterVote | Trigger::FirstEntryOfTerm) && self.rng.gen_bool(0.7) {
            // There is no vote without an election.
            if let Some(leader) = self.any_leader() {
                self.machine(leader).end(end);
            }
        }
        true
    }

    /// `None` if it can't strike now.
    fn strike_with(&mut self, class: FaultClass) -> Option<Struck> {
        match class {
            FaultClass::Loss => self.loses_packets(),
            FaultClass::Delay => self.delays_packets(),
            FaultClass::OneWayCut => self.cuts_one_way(),
            FaultClass::PartialPartition => Some(self.partial_partition(500..8_000)),
            FaultClass::Flap | FaultClass::SlowLink => self.toggles_link(class),
            FaultClass::SplitBrain => Some(self.split_brain()),
            FaultClass::LeaderFromFollowers => self.cuts_leader_off(),
            FaultClass::NodeFromClients => self.cuts_clients_off(),
            FaultClass::Kill if self.rng.gen_bool(0.25) => self.stops(),
            FaultClass::Kill | FaultClass::PowerLoss => self.ends_one(class),
            FaultClass::AllAtOnce => self.ends_all(),
            FaultClass::Pause => {
                let node = self.running()?;
                self.pauses(node, 50..7_000)
            }
            FaultClass::Wipe => self.wipes(),
            FaultClass::Upgrade => self.upgrades.exchange(&self.machines, &mut self.rng),
            FaultClass::Transfer => Some((0, self.transfer()?)),
            FaultClass::ClockStep if self.options.are_clocks_right || self.rng.gen_bool(0.2) => {
                Some((0, self.hours_pass()))
            }
            FaultClass::ClockDrift if self.options.are_clocks_right => None,
            FaultClass::ClockStep => {
                let node = self.any_node();
                self.steps_clock(node)
            }
            FaultClass::ClockDrift => self.drifts(),
            FaultClass::WriteFails | FaultClass::SyncFails => self.fails_disk(class),
            FaultClass::RotBit if self.options.restless && self.rng.gen_bool(0.3) => self.rot_for_now(),
            FaultClass::RotBit | FaultClass::RotBlock | FaultClass::RotFile => {
                let is_twice = self.options.restless && self.rng.gen_bool(0.4);
                self.rot(class, is_twice)
            }
            FaultClass::DiskFull => self.fills_disks(),
            FaultClass::DiskSlow if self.rng.gen_bool(0.5) => self.slows_reads(),
            FaultClass::DiskSlow => {
                let node = self.running().filter(|node| !self.hung.contains(node))?;
                self.slows_disk(node, 1_000..6_000)
            }
            FaultClass::DiskHung => self.hangs_disk(),
            FaultClass::Membership => self.operate(),
            FaultClass::Reorder | FaultClass::Double => None,
        }
    }

    pub(super) fn any_node(&mut self) -> u32 {
        let nodes = self.taking_part();
        self.rng.gen_range(nodes)
    }

    pub(super) fn any_leader(&mut self) -> Option<u32> {
        let log = self.logs.choose(&mut self.rng)?;
        let group = if self.rng.gen_bool(0.2) { 0 } else { log.group };
        self.aims.leader_of(group)
    }

    /// A node whose process runs, a leader more often than not.
    pub(super) fn running(&mut self) -> Option<u32> {
        if self.rng.gen_bool(0.5) {
            if let Some(leader) = self.any_leader().filter(|leader| self.machine(*leader).is_running()) {
                return Some(leader);
            }
        }
        let running: Vec<u32> = self.machines.iter().filter(|machine| machine.is_running()).map(|one| one.id).collect();
        running.choose(&mut self.rng).copied()
    }

    /// A node that may lose synced bytes.
    pub(super) fn may_be_damaged(&mut self) -> Option<u32> {
        if self.sparing || !self.restored.is_empty() {
            return None;
        }
        let spare = if self.options.over_budget { self.options.nodes as usize } else { self.options.minority() };
        let candidates: Vec<u32> = match self.damaged.len() < spare && self.damaged.is_disjoint(&self.without_state) {
            true => self.taking_part().collect(),
            false => self.damaged.iter().copied().collect(),
        };
        let kept = self.stage.lock();
        let candidates: Vec<u32> = candidates
            .into_iter()
            .filter(|node| self.options.over_budget || kept.rules.can_spare(*node))
            .filter(|node| matches!(self.machine(*node).process(), Process::Running | Process::Down))
            .filter(|node| !self.machine(*node).is_wiped())
            .collect();
        drop(kept);
        candidates.choose(&mut self.rng).copied()
    }

    pub(super) fn others(&self, node: u32) -> Vec<u32> {
        self.taking_part().filter(|other| *other != node).collect()
    }
}
