//! Restarts nodes with a different version: the next release, or the current one again while the cluster allows a
//! downgrade.
//!
//! The next release supports one more feature level; see `balsa::state::catalog::rehearsal`. If an operator downgrades
//! too late, the older version must reject the directory. If an old copy of `IDENTITY` lets it open the directory
//! anyway, it must stop at the first data that it does not understand. It cannot detect an old copy of the entire disk,
//! so its peers must reject it.

use super::ending::LIVENESS_BOUND;
use super::machine::{End, Machine, DATA_DIR};
use super::stage::{now_us, Stage};
use balsa::client::{Client, NodeEntry, NodeMark, NodeState};
use balsa::common::level::{Level, Program};
use balsa::group::driver::DriverError;
use balsa::group::host::HostError;
use balsa::ids::{GroupId, NodeId};
use balsa::node::identity::IdentityError;
use balsa::node::joining::JoinError;
use balsa::node::NodeError;
use balsa::state::catalog::rehearsal;
use balsa::storage::disk::sim::SimDisk;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// What the present release knows, and what the next one does.
pub const PRESENT: Level = Level::NEWEST;
pub const NEXT: Level = rehearsal::LEVEL;

/// See the module's text.
#[derive(Default)]
pub struct Upgrades {
    /// Each node's disk while the cluster was still at the present level.
    before: BTreeMap<u32, SimDisk>,
    /// Nodes whose `IDENTITY` was put back, so that the present release opens what the next one wrote; until the next
    /// one writes it again.
    misled: BTreeSet<u32>,
    /// The node that keeps the present release, since it is to leave.
    pub kept_old: Option<u32>,
}

fn identity() -> PathBuf {
    Path::new(DATA_DIR).join("IDENTITY")
}

/// The level that a disk's `IDENTITY` holds.
pub fn written(disk: &SimDisk) -> Option<u32> {
    let content = disk.content(&identity())?;
    std::str::from_utf8(&content).ok()?.lines().next()?.strip_prefix("balsa identity ")?.parse().ok()
}

/// Whether a disk's `IDENTITY` says who can decide without its node.
pub fn names_others(disk: &SimDisk) -> bool {
    let content = disk.content(&identity()).unwrap_or_default();
    String::from_utf8_lossy(&content).contains("\nother ")
}

/// The incarnation that a disk's `IDENTITY` has in the line of this name.
pub fn incarnation(disk: &SimDisk, name: &str) -> Option<[u8; 16]> {
    let content = disk.content(&identity())?;
    let hex =
        std::str::from_utf8(&content).ok()?.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?;
    Some(u128::from_str_radix(hex, 16).ok()?.to_be_bytes())
}

/// Whether two disks hold the same life of a node, and both or none its journal. An `IDENTITY` of an earlier life would
/// be refused by all others for good, and one that knows of no journal by the node itself, since there is one.
pub fn same_life(one: &SimDisk, other: &SimDisk) -> bool {
    let incarnation = |disk: &SimDisk| {
        let content = disk.content(&identity())?;
        let text = std::str::from_utf8(&content).ok()?;
        // A node that has asked for a new incarnation may have been given it.
        let next = text.lines().find(|line| line.starts_with("next ")).map(String::from);
        Some((text.lines().nth(2)?.to_owned(), next, text.contains("\njournal created\n")))
    };
    incarnation(one).is_some() && incarnation(one) == incarnation(other)
}

impl Upgrades {
    /// Ends a node, and has it come back with the other program: the next one more often than not. Answers which, and
    /// in words what was done.
    pub fn exchange(&mut self, machines: &[Arc<Machine>], rng: &mut StdRng) -> Option<(u32, String)> {
        let running = machines.iter().filter(|machine| machine.is_running() && self.kept_old != Some(machine.id));
        let (ahead, behind): (Vec<_>, Vec<_>) = running.partition(|machine| machine.program() == NEXT);
        let Some(last) = behind.choose(rng).filter(|_| ahead.is_empty() || rng.gen_bool(0.75)) else {
            let machine = ahead.choose(rng)?;
            return Some((machine.id, self.go_back(machine, rng)));
        };
        self.advance(last);
        // When all know the next level, one of them has not written it yet, and may still go back.
        let other = ahead.choose(rng).filter(|_| behind.len() == 1 && rng.gen_bool(0.6));
        let text = other.map_or(String::new(), |other| format!(", node {} {}", other.id, self.go_back(other, rng)));
        Some((last.id, format!("to the next release{text}")))
    }

    /// Ends a node that has the present release. It comes back with the next one.
    pub fn advance(&mut self, machine: &Machine) {
        if machine.program() != NEXT {
            machine.end(End::Kill);
            self.remember(machine);
            machine.set_program(NEXT);
        }
    }

    fn go_back(&mut self, machine: &Machine, rng: &mut StdRng) -> String {
        machine.end(End::Kill);
        machine.set_program(PRESENT);
        if self.remember(machine) {
            return "back to the present release".to_owned();
        }
        let disk = machine.disk();
        match self.before.get(&machine.id).filter(|before| rng.gen_bool(0.7) && same_life(before, &disk)) {
            Some(before) if disk.restore_file_from(before, &identity()) => {
                self.misled.insert(machine.id);
                "back to the present release, too late, with an old IDENTITY".to_owned()
            }
            _ => "back to the present release, too late".to_owned(),
        }
    }

    /// Notes what a node's disk is like. Whether the present release may still open it.
    fn remember(&mut self, machine: &Machine) -> bool {
        let disk = machine.disk();
        let may_go_back = written(&disk) == Some(PRESENT.0);
        if !may_go_back {
            self.misled.remove(&machine.id);
        } else if !self.misled.contains(&machine.id) {
            self.before.insert(machine.id, disk.fork());
        }
        may_go_back
    }

    /// Whether a node ended because its program is too old for what it found, as it should; it comes back with the
    /// right one.
    pub fn refused(&mut self, machine: &Machine, error: &NodeError) -> Option<&'static str> {
        let why = match error {
            NodeError::Identity(IdentityError::OtherVersion { .. })
                if written(&machine.disk()) > Some(machine.program().0) =>
            {
                "upgrade.identity-refused"
            }
            NodeError::Joining(JoinError::TooOld { .. }) => "upgrade.join-refused",
            NodeError::Driver(DriverError::Host(HostError::UnknownCommand { .. }))
                if self.misled.contains(&machine.id) =>
            {
                "upgrade.command-refused"
            }
            NodeError::Driver(DriverError::Host(HostError::NewerState { .. })) if self.misled.contains(&machine.id) => {
                "upgrade.state-refused"
            }
            _ => return None,
        };
        self.finish(machine);
        Some(why)
    }

    /// Ends a node, and puts back its disk and its program of before the upgrade. `None` if there is no such copy.
    pub fn restore<'a>(&self, machines: &'a [Arc<Machine>]) -> Option<&'a Arc<Machine>> {
        let mut copies = machines.iter().filter_map(|machine| Some((machine, self.before.get(&machine.id)?)));
        let (machine, before) = copies.find(|(machine, before)| same_life(before, &machine.disk()))?;
        machine.end(End::Kill).then(|| machine.goes_back_to(before.fork()))?;
        Some(machine)
    }

    /// The node runs the next release from its next start on.
    pub fn finish(&self, machine: &Machine) {
        machine.set_program(NEXT);
    }
}

/// When all nodes run the next release, the cluster comes to its level. One that was to leave and is gone holds that up
/// as long as something lies on it alone: a topic that a client made for itself. So does the node that is still `old`, if it
/// can't be emptied or stays after all.
pub async fn rises(client: Client, stage: Stage, old: Option<u32>) -> Result<(), String> {
    let begun = now_us();
    loop {
        let versions: Vec<String> = match client.nodes().await {
            Ok(nodes) => nodes.into_iter().map(|node| node.version).collect(),
            Err(error) => vec![error.to_string()],
        };
        if versions.iter().all(|version| Program::registered(version).written == NEXT) {
            return Ok(());
        }
        if now_us() - begun > LIVENESS_BOUND.as_micros() as u64 {
            let naming = old.map(|old| groups_with(&stage, old)).unwrap_or_default();
            let is_lost =
                stage.lock().rules.standing().any(|(group, stands)| naming.contains(&group) && stands.leader.is_none());
            let is_stuck = |node: &NodeEntry| match (node.mark, old == Some(node.id.0)) {
                (NodeMark::Leaving, is_old) => node.replicas > 0 && (is_old || node.state != NodeState::Up),
                (_, is_old) => is_old,
            };
            if is_lost || client.layout().await.is_ok_and(|layout| layout.nodes.iter().any(is_stuck)) {
                return Ok(());
            }
            return Err(format!("nodes still register as {versions:?}; {naming:?} name the one that was not upgraded"));
        }
        madsim::time::sleep(Duration::from_millis(200)).await;
    }
}

/// The partitions that keep a node from leaving.
fn groups_with(stage: &Stage, node: u32) -> Vec<GroupId> {
    let groups = stage.lock().rules.catalog().map(|catalog| catalog.groups_with(NodeId(node)));
    groups.into_iter().flatten().filter(|group| *group != GroupId::CATALOG).collect()
}
