//! Stops, kills and pauses processes, and checks that a process that exits by itself had a reason.
//!
//! Stopped nodes restart after a while. A node may refuse to start only because of an injected fault.

use super::super::stage::now_us;
use super::super::upgrades::names_others;
use super::{Action, End, FaultClass, Machine, Process, Strikes, Struck};
use crate::rule;
use balsa::node::bootstrap::BootstrapError;
use balsa::node::NodeError;
use rand::Rng;
use std::ops::Range;

impl Strikes {
    /// A node is asked to stop in order.
    pub(super) fn stops(&mut self) -> Option<Struck> {
        // Nobody may be there to hand over to.
        let cuts = self.options.has(FaultClass::SplitBrain) || self.options.has(FaultClass::LeaderFromFollowers);
        let cuts = cuts && self.rng.gen_bool(0.5);
        let node = if cuts { self.any_leader()? } else { self.running()? };
        if !self.machine(node).stop() {
            return None;
        }
        self.stopping.insert((node, self.machine(node).life()));
        self.stage.hit("stop.asked");
        if !cuts {
            return Some((node, "in order".to_owned()));
        }
        self.cut_for(self.around(node), 500..5_000);
        Some((node, "in order, and cut off from all others".to_owned()))
    }

    pub(super) fn ends_one(&mut self, class: FaultClass) -> Option<Struck> {
        let node = self.running()?;
        let end = if class == FaultClass::Kill { End::Kill } else { End::PowerLoss };
        self.machine(node).end(end);
        Some((node, String::new()))
    }

    pub(super) fn ends_all(&mut self) -> Option<Struck> {
        if self.rng.gen_bool(0.5) {
            return None; // rarer than the others: nothing else goes on meanwhile
        }
        let end = if self.rng.gen_bool(0.3) { End::Kill } else { End::PowerLoss };
        for machine in self.machines.clone() {
            machine.end(end);
        }
        Some((0, format!("{end:?}")))
    }

    pub(super) fn pauses(&mut self, node: u32, ms: Range<u64>) -> Option<Struck> {
        if !self.machine(node).pause() {
            return None;
        }
        let ms = self.rng.gen_range(ms);
        self.later(ms, Action::Resume(node));
        Some((node, format!("for {ms} ms")))
    }

    pub(super) fn resume(&mut self, node: u32) {
        self.event(node, "resume", String::new);
        self.aims.resumed(node);
        self.stage.resumed();
        self.machine(node).resume();
    }

    pub(super) fn wipes(&mut self) -> Option<Struck> {
        // With all wiped there would be nobody left to know that there ever was a cluster.
        let wiped = self.machines.iter().filter(|machine| machine.is_wiped()).count();
        let node = self.may_be_damaged().filter(|_| wiped + 1 < self.machines.len())?;
        let machine = self.machine(node);
        machine.end(End::Kill);
        machine.wipe();
        self.stage.lock().trace.note(now_us(), node, "wiped", String::new);
        self.stage.lock().rules.node_lost(node);
        self.damaged.insert(node);
        Some((node, String::new()))
    }

    /// A revocation has answered. At times a node ends at once, and starts where no leader tells it what is committed.
    pub(super) fn forgets_revocation(&mut self) {
        let ends = self.options.has(FaultClass::Kill) || self.options.has(FaultClass::PowerLoss);
        if self.healing || !ends || !self.options.has(FaultClass::SplitBrain) || self.rng.gen_bool(0.5) {
            return;
        }
        let node = self.rng.gen_range(1..=self.options.nodes);
        let end = if self.options.has(FaultClass::PowerLoss) { End::PowerLoss } else { End::Kill };
        if self.machine(node).end(end) {
            self.stage.hit("rights.node-ends-behind-revocation");
            self.event(node, "fault", || "ends behind a revocation, and is cut off".to_owned());
            self.cut_for(self.around(node), 4_000..8_000);
        }
    }

    /// A process has ended, by itself if it has a result. It is started again later.
    pub(super) fn ended(&mut self, node: u32, result: Option<Result<(), NodeError>>) {
        self.aims.disk_answers(node);
        self.hung.remove(&node);
        if let Some(result) = result {
            self.ended_by_itself(node, result);
        }
        let machine = self.machine(node);
        if machine.process() != Process::Down {
            return;
        }
        if !self.healing && self.options.has(FaultClass::PowerLoss) && self.rng.gen_bool(0.15) {
            machine.lose_power_while_down();
            self.event(node, "power-loss", || "while it is down".to_owned());
        }
        let pause = if self.healing && self.troubled != Some(node) { 50 } else { self.rng.gen_range(50..4_000) };
        self.later(pause, Action::Start(node));
    }

    /// Whether it may end like that.
    fn ended_by_itself(&mut self, node: u32, result: Result<(), NodeError>) {
        let machine = self.machine(node);
        let (damaged, wiped) = (self.damaged.contains(&node), machine.is_wiped());
        let why = result
            .as_ref()
            .err()
            .map_or_else(|| "without an error".to_owned(), |error| balsa::common::telemetry::chain(error));
        // A restart gets past an injected failure, whatever else is wrong with the node.
        let is_refusal = !why.contains("injected into");
        self.notice_late_removal();
        match result {
            Ok(()) if self.stopping.remove(&(node, machine.life())) => self.stage.hit("stop.ended"),
            Err(error) if self.is_too_old(&machine, &error) => {}
            Ok(()) | Err(NodeError::Joining(_)) if self.leaves == Some(node) => {
                self.stage.hit("operator.removed");
                machine.gives_up("it left the cluster".to_owned());
            }
            Err(NodeError::Founding(BootstrapError::Wiped { .. }) | NodeError::Joining(_)) if wiped => {
                self.stage.hit("refused.wiped");
                self.give_up(&machine, why);
            }
            Err(NodeError::MustRejoin) if damaged => self.stage.hit("ended.begins-anew"),
            // Rot in the last group commit can pass for a torn write.
            Err(NodeError::MustRestart(_)) if damaged => self.stage.hit("ended.holds-less"),
            Err(_) if self.restored.contains(&node) => self.stage.hit("refused.for-now"),
            Err(error)
                if damaged
                    && !wiped
                    && (self.options.over_budget || is_refusal && needs_an_operator(&machine, &error)) =>
            {
                self.stage.hit(if error.is_corruption() { "refused.corruption" } else { "refused.other" });
                self.give_up(&machine, why);
            }
            Err(error) if self.may_end.contains(&node) && !error.is_corruption() => {
                self.stage.hit("ended.disk-failed");
            }
            _ => self.stage.broke(rule::FAILED_UNHARMED, format!("node {node} ended by itself: {why}"), &[node]),
        }
    }

    fn is_too_old(&mut self, machine: &Machine, error: &NodeError) -> bool {
        let refused = self.upgrades.refused(machine, error);
        refused.inspect(|why| self.stage.hit(why)).is_some()
    }
}

/// Whether nobody but an operator can help: the identity is damaged, or an old one. A directory that last saw the others
/// without a majority does not rejoin by itself either.
fn needs_an_operator(machine: &Machine, error: &NodeError) -> bool {
    matches!(error, NodeError::Identity(_) | NodeError::Joining(_) | NodeError::Founding(_) | NodeError::GivenUp(_))
        || !names_others(&machine.disk())
}
