//! Adds replicas to a host, recovered or new, and removes them.

use super::commits::Removal;
use super::{Host, HostError, Hosted, Shell};
use crate::machine::StateMachine;
use crate::observe::Observed;
use crate::replica::{Replica, ReplicaError, ReplicaOptions};
use crate::snapshot_file::OpenedLog;
use balsa_common::ids::{GroupId, ReplicaId};
use balsa_storage::journal::base::Base;
use balsa_storage::journal::{GroupWrite, RecoveredGroup};
use balsa_storage::segments::Segments;
use futures::channel::oneshot;
use raft::eraftpb::HardState;
use slog::{debug, o};
use std::path::PathBuf;

/// What a removed replica leaves is kept from this part of a full segment on.
const WORTH_KEEPING_PART: u64 = 64;

impl<S: StateMachine> Host<S> {
    /// Brings up a group that the journal recovered, with its segments.
    ///
    /// # Errors
    /// If what was recovered contradicts itself, or is of a later version.
    pub fn recover(
        &mut self,
        group: GroupId,
        id: ReplicaId,
        state: RecoveredGroup,
        segments: impl Into<OpenedLog>,
        shell: &mut impl Shell<Machine = S>,
    ) -> Result<(), HostError> {
        self.bring_up(group, id, state, segments.into(), false, shell)
    }

    fn bring_up(
        &mut self,
        group: GroupId,
        id: ReplicaId,
        state: RecoveredGroup,
        OpenedLog { segments, machine }: OpenedLog,
        created: bool,
        shell: &mut impl Shell<Machine = S>,
    ) -> Result<(), HostError> {
        let template = &self.node.options.replica;
        let seed = template.seed ^ group.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ u64::from(id.node().0) << 48;
        let options = ReplicaOptions { group, id, seed, ..template.clone() };
        let damaged = segments.damaged().next().is_some();
        shell.observe(group, Observed::Opened { replica: id, recovered: &state, created, damaged });
        let log = self.node.log.new(o!("group" => group.0));
        let machine = machine.and_then(|machine| machine.downcast::<S>().ok()).map(|machine| *machine);
        let replica = Replica::with_machine(options, state, machine, segments.term_runs(), log);
        let replica = replica.map_err(|error| match error {
            source @ ReplicaError::Newer { .. } => HostError::NewerState { group, source },
            error => HostError::Recovery { group, reason: error.to_string() },
        })?;
        let mut hosted = Box::new(Hosted::new(group, id, replica, segments, self.node.tick));
        hosted.replica.set_jumps(self.node.jumps);
        if self.node.retired || self.node.stopping {
            hosted.replica.set_may_lead(false);
        }
        if let Some(bytes) = self.node.cache_bytes {
            hosted.set_cache_bytes(bytes, bytes);
        }
        hosted.recall_verdict(&self.node);
        shell.changed(&hosted);
        hosted.trim(shell); // what a crash left between a base and the removal of what lies below it
        hosted.note_damage(&mut self.node);
        self.groups.insert(group, hosted);
        self.node.dirty.push(group);
        Ok(())
    }

    /// Starts hosting a group, unless it is already hosted. `segments` contain its log up to `base`. Without them
    /// `base` is an initial base, and no files exist until the first flush.
    pub fn host(
        &mut self,
        group: GroupId,
        id: ReplicaId,
        base: Base,
        segments: Option<OpenedLog>,
        shell: &mut impl Shell<Machine = S>,
    ) {
        let generation = id.generation();
        let is_taken = self.groups.contains_key(&group) || self.node.damaged.contains_key(&group);
        if is_taken || self.was_removed(group, generation) {
            return;
        }
        let (dir, options) = (self.group_dir(group, generation), self.segments_options(group));
        let created = || Segments::create(self.node.disk.clone(), dir, options, &base).into();
        let segments = segments.unwrap_or_else(created);
        let hard_state = HardState { term: base.term.0, vote: 0, commit: base.index.0 };
        // In one write: a group whose hard state is lost at creation could vote twice in a term.
        let first = GroupWrite { generation, hard_state: Some(hard_state), ..GroupWrite::of_base(group, base.clone()) };
        self.node.commits.add(first);
        let state = RecoveredGroup { generation, base, hard_state, entries: Vec::new() };
        match self.bring_up(group, id, state, segments, true, shell) {
            Ok(()) => drop(self.act(group, |hosted| hosted.replica.campaign_soon())),
            Err(error) => self.node.fail(error),
        }
    }

    /// Stops hosting a group for good, also one that was not brought up: tombstone first, then its files.
    pub fn remove(&mut self, group: GroupId, generation: u32, shell: &mut impl Shell<Machine = S>) {
        self.end(Removal { group, generation, new_owner: None }, shell);
    }

    /// The same, but keeps the files if they must be quarantined, would take long to copy again, or `keeps_all` is set.
    /// Their new owner receives the directory once the tombstone is durable. Returns false while a write to them is in
    /// progress; the group is then still hosted, and the caller must retry.
    pub fn set_aside(
        &mut self,
        group: GroupId,
        (new_owner, keeps_all): (oneshot::Sender<PathBuf>, bool),
        shell: &mut impl Shell<Machine = S>,
    ) -> bool {
        let Some(hosted) = self.groups.get_mut(&group) else { return true };
        let least = self.node.options.segments.segment_bytes / WORTH_KEEPING_PART;
        if hosted.compared.verdict != hosted.compared.recorded {
            return false; // without the verdict on disk the next replica would go on with them
        }
        let is_worth_it =
            keeps_all || hosted.is_fenced() || (hosted.segments.bytes() >= least && !self.node.reserve_reached);
        if is_worth_it && (self.node.healing.repairs(group) || !hosted.comes_to_rest(&mut self.node, shell)) {
            self.node.dirty.push(group);
            return false;
        }
        let generation = hosted.id.generation();
        self.end(Removal { group, generation, new_owner: Some(new_owner).filter(|_| is_worth_it) }, shell);
        true
    }

    /// Removes this node's replica of a group, damaged or not. If its files have a new owner, they are set aside.
    /// Returns whether the replica is gone.
    pub fn drop_replica(
        &mut self,
        group: GroupId,
        new_owner: Option<(oneshot::Sender<PathBuf>, bool)>,
        shell: &mut impl Shell<Machine = S>,
    ) -> bool {
        let damaged = self.node.damaged.remove(&group).map(|damaged| damaged.replica);
        let Some(replica) = damaged.or(self.get(group).map(|hosted| hosted.id)) else { return false };
        match new_owner {
            Some(new_owner) if damaged.is_none() => return self.set_aside(group, new_owner, shell),
            new_owner => self
                .end(Removal { group, generation: replica.generation(), new_owner: new_owner.map(|it| it.0) }, shell),
        }
        true
    }

    fn end(&mut self, removal: Removal, shell: &mut impl Shell<Machine = S>) {
        let Removal { group, generation, .. } = removal;
        debug!(self.node.log, "replica removed"; "group" => %group);
        shell.observe(group, Observed::Removed);
        let hosted = self.groups.remove(&group);
        let erases = hosted.as_ref().is_some_and(|hosted| hosted.is_compacted());
        self.node.tombstones.insert(group, generation);
        self.node.refused_room.remove(&group);
        self.node.quiesced_without_member.remove(&group);
        for (token, answer) in hosted.into_iter().flat_map(|hosted| hosted.abandon()) {
            shell.answer(token, answer, None);
        }
        self.node.commits.remove(removal, erases);
    }
}
