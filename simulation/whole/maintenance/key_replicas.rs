//! Observes the replicas of the keys, in a cluster that has no topics.

use super::super::machine::{Machine, DATA_DIR};
use crate::rules::agreed::Agreed;
use balsa::group::host::dir_name;
use balsa::group::observe::Observed;
use balsa::ids::{GroupId, ReplicaId};
use balsa::storage::disk::sim::{Operation, OperationKind, SimDisk};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

#[derive(Default)]
pub struct KeyReplicas {
    pub agreed: Option<Agreed>,
    /// By machine.
    pub running: BTreeMap<u32, Running>,
    /// The node that led most recently.
    pub leader: u32,
    /// The replica whose state may differ.
    pub forged: Option<ReplicaId>,
    /// The machine whose disk is copied after each change to its replica's files.
    pub copied: Option<u32>,
    pub copies: Vec<(Operation, SimDisk)>,
    /// Writes to snapshot files that were being fetched.
    pub fetched_writes: u64,
}

#[derive(Clone)]
pub struct Running {
    pub group: GroupId,
    pub id: ReplicaId,
    pub dir: PathBuf,
    pub applied: u64,
    /// Its state came from a snapshot file, and has not been compared yet.
    is_loaded: bool,
}

impl KeyReplicas {
    /// # Errors
    /// If a replica's state is not what the whole log gives.
    pub fn step(&mut self, machine: u32, group: GroupId, observed: &Observed<'_>) -> Result<(), String> {
        if let Observed::Opened { replica, recovered, .. } = observed {
            let (id, base) = (*replica, &recovered.base);
            let dir = Path::new(DATA_DIR).join("groups").join(dir_name(group, id.generation()));
            self.agreed.get_or_insert_with(|| Agreed::new(base));
            let is_loaded = !base.has_state();
            self.running.insert(machine, Running { group, id, dir, applied: base.index.0, is_loaded });
        }
        let Observed::Taken { effects, term, leads, digest } = observed else { return Ok(()) };
        let (Some(agreed), Some(replica)) = (&mut self.agreed, self.running.get_mut(&machine)) else { return Ok(()) };
        if *leads {
            self.leader = replica.id.node().0;
        }
        if let Some(base) = effects.installed_base() {
            (replica.applied, replica.is_loaded) = (base.index.0, !base.has_state());
        }
        for frame in &effects.frames {
            agreed.apply(frame, term.0)?;
            replica.applied = frame.index.0;
        }
        if std::mem::take(&mut replica.is_loaded) && self.forged != Some(replica.id) {
            agreed.past.check(replica.applied, digest())?;
        }
        Ok(())
    }

    pub fn operation(&mut self, machine: &Machine, operation: &Operation) {
        let is_fetched = operation.path.extension().is_some_and(|it| it == "fetched");
        self.fetched_writes += u64::from(is_fetched && operation.kind == OperationKind::Write);
        let replica = self.running.get(&machine.id).filter(|_| self.copied == Some(machine.id));
        if replica.is_some_and(|replica| operation.path.starts_with(&replica.dir)) {
            self.copies.push((operation.clone(), machine.disk().fork()));
        }
    }

    pub fn committed(&self) -> u64 {
        self.agreed.as_ref().map_or(0, Agreed::last)
    }

    /// Whether a machine's replica votes, and has applied this entry.
    pub fn has_reached(&self, machine: u32, index: u64) -> bool {
        let Some((replica, agreed)) = self.running.get(&machine).zip(self.agreed.as_ref()) else { return false };
        let members = agreed.configuration();
        replica.applied >= index && members.voters.contains(&replica.id.0) && members.voters_outgoing.is_empty()
    }
}
