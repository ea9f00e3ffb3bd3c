//! Faults that repeatedly affect one node while everything else is healthy. `under_load.rs` defines the progress that
//! the other nodes must make.

use super::super::under_load::{Roles, BEHIND_MS};
use super::{Action, End, FaultClass, Strikes};
use balsa::ids::NodeId;
use rand::seq::SliceRandom;
use rand::Rng;

const TROUBLES: [FaultClass; 5] =
    [FaultClass::Kill, FaultClass::PowerLoss, FaultClass::Pause, FaultClass::SplitBrain, FaultClass::DiskSlow];
/// How long one of them lasts at most.
const TROUBLE_MS: u64 = 4_000;

impl Strikes {
    /// One node falls behind, and then the troubles of another begin; they end when all is healed. `None` if the cluster
    /// may be unable to spare a node.
    pub fn begin_troubles(&mut self) -> Option<Roles> {
        let catalog = self.stage.lock().rules.catalog()?;
        let mut nodes: Vec<u32> = self.taking_part().filter(|node| self.stays(*node)).collect();
        let is_whole = catalog.nodes().map(|node| node.id).eq(nodes.iter().copied().map(NodeId));
        if !is_whole || self.damaged.len() > 1 || self.stage.is_broken() {
            return None;
        }
        let has_spare = nodes.len() > self.options.nodes as usize;
        nodes.shuffle(&mut self.rng);
        // A node that was damaged may not have got over it: the others do without it.
        nodes.sort_by_key(|node| self.damaged.contains(node));
        let (troubled, behind) = (nodes.pop()?, nodes[0]);
        let drained = nodes.choose(&mut self.rng).copied().filter(|_| has_spare);
        self.troubled = Some(troubled);
        self.trouble(behind, &[FaultClass::Pause, FaultClass::SplitBrain, FaultClass::DiskSlow], BEHIND_MS);
        self.later(BEHIND_MS, Action::Trouble(troubled));
        Some(Roles { behind, drained, seed: self.rng.gen() })
    }

    /// The next trouble, with some quiet behind it.
    pub(super) fn troubles(&mut self, node: u32) {
        let ms = self.rng.gen_range(500..TROUBLE_MS);
        self.trouble(node, &TROUBLES, ms);
        let pause = TROUBLE_MS + self.rng.gen_range(1_000..4_000);
        self.later(pause, Action::Trouble(node));
    }

    /// One of these classes strikes for so long, if any is on.
    fn trouble(&mut self, node: u32, classes: &[FaultClass], ms: u64) {
        let classes: Vec<FaultClass> = classes.iter().copied().filter(|class| self.options.has(*class)).collect();
        let Some(class) = classes.choose(&mut self.rng).copied() else { return };
        self.event(node, "fault", || format!("{class}: while all else is healed"));
        match class {
            FaultClass::Pause => drop(self.pauses(node, ms..ms + 1)),
            FaultClass::SplitBrain => self.cut_for(self.around(node), ms..ms + 1),
            FaultClass::DiskSlow => drop(self.slows_disk(node, ms..ms + 1)),
            FaultClass::Kill => _ = self.machine(node).end(End::Kill),
            _ => _ = self.machine(node).end(End::PowerLoss),
        }
    }
}
