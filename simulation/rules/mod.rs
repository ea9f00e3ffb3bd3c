//! The rules that apply at every step of every replica, in both worlds.
//!
//! The inputs are the events that the driver reports ([`Observed`]) and the times at which nodes stop. The rules do not
//! trust the code under test. They derive a replica's durable state from its requested and confirmed writes ([`kept`]),
//! and a Raft group's committed state from what its replicas applied ([`agreed`]). Only the first violation is
//! recorded.
//!
//! [`crate::rule::EVERY_STEP`] describes each rule.

pub mod agreed;
mod campaigns;
mod generations;
mod gone;
pub mod kept;
pub mod log_time;
mod majorities;
mod past;
mod plans;
mod replica;
pub mod retention;
mod stands;

use crate::rule::{self, Rule};
use agreed::Agreed;
use balsa_common::ids::{GroupId, ReplicaId};
use balsa_group::observe::Observed;
use balsa_state::catalog::Catalog;
use balsa_storage::segments::EntryKind;
use replica::ReplicaModel;
pub use stands::Stands;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How a node went down.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Down {
    /// Whatever was reported durable is there when it comes back.
    Intact,
    /// Its files were damaged beyond what it can stand: what comes back under the same id is not compared. Only over
    /// the budget.
    Damaged,
}

/// A broken rule.
#[derive(Clone, Debug)]
pub struct Broken {
    pub rule: Rule,
    pub what: String,
    /// The nodes concerned.
    pub nodes: Vec<u32>,
}

/// What went wrong at one replica: rule, and what was seen.
type Breach = (Rule, String);

struct GroupModel {
    agreed: Agreed,
    /// In boxes: they are taken out and put back at every step.
    replicas: BTreeMap<ReplicaId, Box<ReplicaModel>>,
    /// Which replica a node hosts.
    hosted: BTreeMap<u32, ReplicaId>,
    /// Those that were removed, with their files.
    gone: BTreeSet<ReplicaId>,
    /// The replica whose state the world has altered.
    forged: Option<ReplicaId>,
}

/// See the module's text.
pub struct Rules {
    groups: BTreeMap<GroupId, GroupModel>,
    group_commit_bytes_max: u64,
    /// Replicas go because the catalog says so, and not the world.
    has_catalog: bool,
    broken: Option<Broken>,
}

impl Rules {
    /// `group_commit_bytes_max` is the journals': what is larger may be durable in part.
    pub fn new(group_commit_bytes_max: u64) -> Rules {
        Rules { groups: BTreeMap::new(), group_commit_bytes_max, has_catalog: false, broken: None }
    }

    /// Holds against the catalog which replicas go.
    pub fn with_catalog(self) -> Rules {
        Rules { has_catalog: true, ..self }
    }

    /// A step of a replica.
    pub fn observe(&mut self, now_us: u64, node: u32, group: GroupId, observed: &Observed<'_>) {
        if self.broken.is_some() {
            return;
        }
        if let Err((rule, what)) = self.check(node, group, observed) {
            let (seconds, micros) = (now_us / 1_000_000, now_us % 1_000_000);
            let what = format!("at {seconds}.{micros:06} on node {node}, group {group}: {what}");
            self.broken = Some(Broken { rule, what, nodes: vec![node] });
        }
    }

    /// A node went down: what it had under way is lost, or not.
    pub fn node_down(&mut self, node: u32, how: Down) {
        for group in self.groups.values_mut() {
            let Some(id) = group.hosted.get(&node) else { continue };
            let led = group.replicas.get_mut(id).and_then(|replica| replica.went_down(how));
            if let Some(term) = led {
                group.agreed.forget(term);
            }
        }
    }

    /// What a node held is gone for good: none of it counts as a copy from here on.
    pub fn node_lost(&mut self, node: u32) {
        for group in self.groups.values_mut() {
            let Some(id) = group.hosted.remove(&node) else { continue };
            if let Some(replica) = group.replicas.get_mut(&id) {
                replica.is_lost = true;
            }
        }
    }

    /// The state of this replica differs from here on, and that breaks no rule.
    pub fn forges(&mut self, group: GroupId, replica: ReplicaId) {
        self.groups.entry(group).and_modify(|model| model.forged = Some(replica));
    }

    /// Whether all that was agreed on has a majority's copies without this node.
    pub fn can_spare(&self, node: u32) -> bool {
        self.groups.values().all(|group| group.can_spare(node))
    }

    /// The first rule that was broken.
    pub fn violation(&self) -> Option<&Broken> {
        self.broken.as_ref()
    }

    /// What all nodes together know of the catalog.
    pub fn catalog(&self) -> Option<Arc<Catalog>> {
        self.groups.get(&GroupId::CATALOG)?.agreed.catalog()
    }

    /// What a group has agreed on, once it was seen.
    pub fn agreed(&self, group: GroupId) -> Option<&Agreed> {
        self.groups.get(&group).map(|group| &group.agreed)
    }

    fn check(&mut self, node: u32, group: GroupId, observed: &Observed<'_>) -> Result<(), Breach> {
        if let Observed::Opened { replica: id, recovered, created, .. } = observed {
            let model = self.groups.entry(group).or_insert_with(|| GroupModel {
                agreed: Agreed::new(&recovered.base),
                replicas: BTreeMap::new(),
                hosted: BTreeMap::new(),
                gone: BTreeSet::new(),
                forged: None,
            });
            let before = model.hosted.insert(node, *id).filter(|before| before != id);
            if let Some(before) = before.and_then(|before| model.replicas.get_mut(&before)) {
                before.is_lost = true; // the node began anew
            }
            model.gone.remove(id); // its end was not durable yet
            return model.opened(*id, recovered, *created, self.group_commit_bytes_max);
        }
        if matches!(observed, Observed::Removed) {
            return self.goes(node, group);
        }
        let Some(model) = self.groups.get_mut(&group) else { return Ok(()) };
        let Some(id) = model.hosted.get(&node).copied() else { return Ok(()) };
        match observed {
            Observed::Opened { .. } | Observed::Removed => Ok(()),
            Observed::Taken { effects, term, leads, digest } => {
                let changes = model.agreed.changes();
                model.taken(id, effects, term.0, *leads, *digest)?;
                if let Some(what) = model.agreed.generations.held_twice.take().filter(|_| self.has_catalog) {
                    return Err((rule::ONE_OWNER, what));
                }
                if let Some(what) = model.agreed.generations.overtaken.take().filter(|_| self.has_catalog) {
                    return Err((rule::GENERATIONS_IN_ORDER, what));
                }
                if group == GroupId::CATALOG {
                    self.check_plans()?;
                }
                match effects.frames.iter().any(|frame| frame.kind == EntryKind::ConfChange) {
                    true => self.check_members(group).and_then(|()| self.check_newcomers(group, changes)),
                    false => Ok(()),
                }
            }
            Observed::Persisted { number } => model.persisted(id, *number),
            Observed::Sent { message } => model.sent(id, message),
            Observed::Received { message, .. } => {
                if let Some(replica) = model.replicas.get_mut(&id) {
                    replica.received(message);
                }
                Ok(())
            }
            Observed::BaseMoved { .. } | Observed::Fenced { .. } => Ok(()),
        }
    }
}
