//! Determines which nodes and links are faulty, from their current state and the faults whose end is still scheduled.

use super::super::standing::Ill;
use super::rot::Rotten;
use super::{Action, Process, Strikes};

impl Strikes {
    /// See the module's text.
    pub(super) fn ill(&self) -> Ill {
        let mut ill = Ill::default();
        for machine in &self.machines {
            if machine.process() != Process::Running {
                ill.down.insert(machine.id);
            }
        }
        ill.nodes.extend(&ill.down);
        let struck = [&self.damaged, &self.may_end, &self.full, &self.hung];
        ill.nodes.extend(struck.into_iter().flatten());
        let mut links = self.network.links();
        for action in self.agenda.values() {
            match action {
                Action::Toggle { cut, .. } => links.extend(cut),
                Action::UsualWeather => ill.all = true,
                Action::Start(node)
                | Action::Resume(node)
                | Action::End { node, .. }
                | Action::UsualDisk { node, .. }
                | Action::Room { node }
                | Action::EndHung { node, .. }
                | Action::Restore(Rotten { node, .. }) => drop(ill.nodes.insert(*node)),
                Action::Strike | Action::Mend(_) | Action::Drift { .. } | Action::ClockRight(_) => {}
                // Nothing is wrong before these have struck.
                Action::Meet
                | Action::LateGrant { .. }
                | Action::Upgrade(_)
                | Action::OldOneLeaves(_)
                | Action::Trouble(_) => {}
            }
        }
        let node_of = |sim| self.machines.iter().find(|machine| machine.sim == sim).map(|machine| machine.id);
        for (from, to) in links {
            if let Some((one, other)) = node_of(from).zip(node_of(to)) {
                ill.links.insert((one.min(other), one.max(other)));
            }
        }
        ill
    }
}
