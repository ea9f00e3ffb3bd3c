//! Ends faults, and injects the single fault of a calm period.

use super::super::network::{between, set_weather, Cut};
use super::super::trials::Trial;
use super::super::upgrades::NEXT;
use super::{Action, End, FaultClass, Process, Strikes};
use rand::seq::SliceRandom;
use rand::Rng;
use std::sync::atomic::Ordering;

impl Strikes {
    /// Whether a calm can be had: with too many nodes gone for good, or partitions on few nodes, a cut could leave no
    /// majority.
    pub fn may_calm(&self) -> bool {
        !self.options.over_budget && !self.options.has(FaultClass::Membership)
    }

    /// No damage is done until the calm.
    pub fn spare(&mut self) {
        self.sparing = true;
    }

    /// Heals all, and answers what is to be wrong all the same, with the node concerned. With a damaged node nothing
    /// is: the others may be the bare majority.
    pub fn calm(&mut self) -> Option<(Trial, u32)> {
        self.heal();
        self.sparing = false;
        if !self.damaged.is_empty() {
            return None;
        }
        let trial = *[Trial::Cut, Trial::Cut, Trial::Full, Trial::Alone].choose(&mut self.rng)?;
        Some((trial, self.any_node()))
    }

    /// Cuts what must not keep a majority from going on.
    pub fn cut_in_calm(&mut self) {
        let leader = self.any_leader().filter(|_| self.rng.gen_bool(0.4));
        let text = match leader {
            Some(leader) => {
                let mut cut = self.around(leader);
                let leader_sim = self.machine(leader).sim;
                if self.rng.gen_bool(0.5) {
                    cut.retain(|(from, _)| *from == leader_sim);
                }
                self.network.cut(&cut);
                format!("leader {leader} is cut off")
            }
            None => {
                let (one, mut cut) = (self.any_node(), Cut::new());
                let others = self.others(one);
                let mut far: Vec<u32> = others.clone();
                far.shuffle(&mut self.rng);
                // One node reaches one of the others and no more; all others reach each other.
                for other in &far[1..] {
                    cut.extend(between(&self.sims(&[one]), &self.sims(&[*other])));
                }
                self.network.cut(&cut);
                format!("node {one} reaches node {} alone", far[0])
            }
        };
        self.stage.hit("calm.cut");
        self.event(0, "calm", || text);
    }

    /// All disks have less room than their reserve, or as much as they want again.
    pub fn fill(&mut self, full: bool) {
        let share = self.rng.gen_range(0.4..0.9);
        for machine in self.machines.clone() {
            let disk = machine.disk();
            let free = (self.options.reserve_bytes() as f64 * share) as u64;
            disk.set_capacity(full.then(|| disk.bytes_used() + free));
            if full {
                self.stage.lacks_space(machine.id);
                self.may_end.insert(machine.id);
                self.full.insert(machine.id); // a life that begins meanwhile may end, too
            } else {
                self.full.remove(&machine.id);
            }
        }
        self.stage.hit("calm.full");
        self.event(0, "calm", || format!("disks are full: {full}, {share:.2} of the reserve is left"));
    }

    /// Whether most disks have more room than their reserve.
    pub fn majority_has_room(&self) -> bool {
        let reserve = self.options.reserve_bytes();
        let with_room = self.machines.iter().filter(|machine| machine.disk().room() >= reserve).count();
        with_room > self.machines.len() / 2
    }

    /// How often each machine was started, and whether it runs.
    pub fn lives(&self) -> Vec<(u32, bool)> {
        self.machines.iter().map(|machine| (machine.life(), machine.is_running())).collect()
    }

    /// Cuts a node off from all others, not from clients.
    pub fn isolate(&mut self, node: u32) {
        self.network.cut(&self.around(node));
        self.stage.hit("calm.alone");
        self.event(node, "calm", || "is cut off from all others".to_owned());
    }

    /// Two nodes reach each other no more.
    pub fn part(&mut self, [one, other]: [u32; 2]) {
        let cut = between(&self.sims(&[one]), &self.sims(&[other]));
        self.network.cut(&cut);
        self.event(one, "calm", || format!("does not reach node {other}"));
    }

    /// Mends all links.
    pub fn repair(&mut self) {
        self.network.mend_all();
    }

    /// Things go wrong again.
    pub fn go_on(&mut self) {
        self.network.mend_all();
        self.healing = false;
        self.later(100, Action::Meet);
        self.later(200, Action::Strike);
    }

    /// Nothing new goes wrong, and what is wrong is put right.
    pub fn heal(&mut self) {
        (self.healing, self.troubled) = (true, None);
        self.rests.store(true, Ordering::Relaxed);
        self.event(0, "heal", String::new);
        for action in std::mem::take(&mut self.agenda).into_values() {
            if let Action::Restore(rotten) = action {
                self.restore(&rotten);
            }
        }
        self.aims.disarm();
        self.network.mend_all();
        set_weather(0.0, &self.options.latency);
        if self.leaves.is_some() && self.joined == 0 {
            self.joins(); // its partitions need another node
        }
        for machine in self.machines.clone() {
            let node = machine.id;
            self.set_clock(node, 0);
            machine.resume();
            let disk = machine.disk();
            disk.clear_faults();
            disk.set_capacity(None);
            machine.usual_delays(&disk);
            let upgrades =
                self.options.has(FaultClass::Upgrade) && machine.program() != NEXT && self.leaves_old() != Some(node);
            if upgrades {
                self.upgrades.finish(&machine);
            }
            if self.may_end.contains(&node) || upgrades {
                machine.end(End::Kill); // what hangs goes on hanging
            }
            if machine.process() == Process::Down && self.taking_part().contains(&node) {
                self.later(100, Action::Start(node));
            }
        }
    }
}
