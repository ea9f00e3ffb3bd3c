//! The host: owns all replicas of a node, or of one of its loops, delivers their events, and orders their effects. No
//! IO.
//!
//! The node's event loop ([`driver`](super::driver)) and the simulator's core world run this same code, each with its
//! own [`Shell`]. The owner reports events, calls [`Host::perform`] for the groups in [`Host::take_dirty`] until there
//! are none, and submits the result of [`Host::take_group_commit`] to the journal.
//!
//! | file | what it decides |
//! |---|---|
//! | `hosting` | how a replica is added and removed, and whether its files are kept |
//! | `hosted` | one group: its replica's effects, when it is quiescent |
//! | `bases` | when a group's base moves, what is trimmed, how an installed snapshot replaces the segments |
//! | `in_place` | which entries are written straight to the segment |
//! | `fitness` | who leads when nodes come and go, disks are slow or full, or the node stops |
//! | `conditions` | how slow disks and congested links affect the replicas |
//! | `restoring` | where large snapshots are read |
//! | `snapshots` | when snapshot files are written and fetched |
//! | `roles` | how leader changes are logged |
//! | `commits` | who waits for which group commit |
//! | `spares` | which followers get small appends in batches |
//! | `throttle` | how fast new replicas catch up |
//! | `healing` | when damaged segments are repaired |
//! | `comparing` | when states are hashed, and what happens to a diverged replica |
//! | `scrubbing` | what is read in the background |
//!
//! Invariants: a message that promises durability is sent only after the group commit with its group's write is
//! reported as synced; a response follows commit and apply; a group's files are deleted only after its tombstone is
//! durable.

mod admission;
mod bases;
mod commits;
mod comparing;
mod conditions;
mod damaged;
mod dir_names;
mod error;
mod figures;
mod fitness;
mod healing;
mod hosted;
mod hosting;
mod in_place;
mod reclaim;
mod restoring;
mod roles;
mod scrubbing;
mod snapshots;
mod spares;
mod throttle;

pub use commits::SyncState;
pub use comparing::Differing;
pub use damaged::DamagedReplica;
pub use dir_names::{dir_name, replica_of_dir};
pub use error::{CommandError, HostError};
pub use figures::{ReplicaMetrics, Volume};
pub use healing::{HealingCounts, LostRange};
pub use hosted::Hosted;
pub use restoring::Restored;

use super::cap::JournalCap;
use super::delayed::Delayed;
use super::digests::StateDigest;
use super::effects::{Answer, Token};
use super::inbound;
use super::jobs::{self, Job, JobDone};
use super::log_time::{ClockTrust, JumpNotices};
use super::machine::StateMachine;
use super::observe::Observed;
use super::quiescence;
use super::repair::Ask;
use super::replica::ReplicaOptions;
use balsa_common::ids::{GroupId, NodeId, TimestampMs};
use balsa_common::level::Level;
use balsa_storage::disk::Disk;
use balsa_storage::journal::{GroupWrite, StateWriter};
use balsa_storage::segments::SegmentsOptions;
use commits::{GroupCommits, Removal};
use comparing::Comparing;
use futures::future::ready;
use healing::Healing;
use raft::eraftpb::Message;
use roles::Roles;
use scrubbing::Scrub;
use slog::{warn, Logger};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use throttle::{is_for_clients, CatchUpThrottle};

/// Carries out what a host wants done, and decides nothing.
pub trait Shell {
    /// The groups' state machine.
    type Machine: StateMachine;
    /// Reports a step of a replica to the observer, if there is one.
    fn observe(&mut self, group: GroupId, what: Observed<'_>);
    /// Sends a message to the node of its receiver, in order.
    fn send(&mut self, group: GroupId, message: Message);
    /// The same for a digest. Only a caller of [`Host::compare`] receives any.
    fn send_digest(&mut self, _group: GroupId, _digest: StateDigest) {}
    /// Runs a job, and hands its outcome to [`Host::job_done`].
    fn run(&mut self, job: Job);
    /// The same for one that computes for longer than a few milliseconds: where others are not held up by that.
    fn run_aside(&mut self, job: Job) {
        self.run(job);
    }
    /// Responds to the caller that waits for a token. The group is `None` if it is no longer hosted.
    fn answer(&mut self, token: Token, answer: Answer, hosted: Option<&Hosted<Self::Machine>>);
    /// A group is new here, or its role, leader, log or state may be.
    fn changed(&mut self, hosted: &Hosted<Self::Machine>);
    /// How other nodes are asked for what a group has lost here. There may be nobody to ask.
    fn ask(&self) -> Ask {
        Arc::new(|_, _, _| Box::pin(ready(None)))
    }
    /// Has [`Host::send_delayed`] called when [`SEND_DELAY`](super::delayed::SEND_DELAY) has passed.
    fn send_delayed_soon(&mut self);
}

/// What a host is told at its start.
#[derive(Clone)]
pub struct HostOptions {
    /// This node.
    pub node: NodeId,
    /// What its replicas are told; each gets a group, an id and a seed of its own.
    pub replica: ReplicaOptions,
    /// How segments are laid out; the group is filled in.
    pub segments: SegmentsOptions,
    /// Each group has a directory of its own below this one.
    pub groups_dir: PathBuf,
    /// Whether a replica keeps its [previous log](crate::previous_log). Somebody else must delete it.
    pub keeps_previous_logs: bool,
    /// A group's base moves once so many bytes of its segments are not synced.
    pub base_move_bytes: u64,
    /// Free bytes below which the node counts as full.
    pub reserve_bytes: u64,
    /// Room that a snapshot needs beside its own bytes: the header of the segment that it becomes, a group commit of
    /// the journal.
    pub snapshot_overhead_bytes: u64,
    /// A sync that takes longer than this many ticks costs this node its leadership.
    pub sync_slow_ticks: u64,
    /// A sync that takes longer than this many ticks ends the node.
    pub sync_hung_ticks: u64,
    /// Ticks between two looks at the room of trimmed records.
    pub reclaim_ticks: u64,
    /// The journal's cap, see
    /// [`JournalOptions::restated_bytes_max`](balsa_storage::journal::JournalOptions::restated_bytes_max).
    pub journal_cap_bytes: u64,
    /// Bytes of sealed segments that are read in the background in a tick; none if it is zero.
    pub scrub_tick_bytes: u64,
    /// Ticks between the beginnings of two rounds of that.
    pub scrub_round_ticks: u64,
    /// Writes large states for the journal.
    pub states: StateWriter,
    /// Bytes of segments that are read in a tick for replicas that come, while clients append.
    pub catch_up_tick_bytes: u64,
    /// Beyond that, more is read while fewer bytes than this are in flight to them.
    pub catch_up_spare_bytes: u64,
    /// The limit on entry bytes that wait for the journal's disk; above it, entries from peers are dropped.
    pub unsynced_bytes_max: u64,
}

/// What a node takes for the present.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Present {
    /// The time.
    pub time: TimestampMs,
    /// How far it can be trusted.
    pub trust: ClockTrust,
}

/// See the module's text.
pub struct Host<S: StateMachine> {
    groups: BTreeMap<GroupId, Box<Hosted<S>>>,
    node: Common,
}

/// What concerns all groups of a host.
struct Common {
    options: HostOptions,
    disk: Arc<dyn Disk>,
    log: Logger,
    failure: Option<HostError>,
    /// Groups that something happened to, in any order; some several times.
    dirty: Vec<GroupId>,
    /// Groups that have ticks.
    awake: BTreeSet<GroupId>,
    /// Groups led here that are quiescent although a member may lag.
    quiesced_without_member: BTreeSet<GroupId>,
    conditions: conditions::Conditions,
    commits: GroupCommits,
    /// The last generation of each group's replicas that was removed from this node; a catalog that has not caught up
    /// after a restart may still name them.
    tombstones: BTreeMap<GroupId, u32>,
    damaged: BTreeMap<GroupId, DamagedReplica>,
    leftover_ends: super::leftover::Ends,
    delayed: Delayed,
    writers: spares::Writers,
    roles: Roles,
    cap: JournalCap,
    /// The tick at which the journal went beyond its cap.
    over_cap_since: u64,
    tick: u64,
    present: Present,
    jumps: JumpNotices,
    cluster_level: Option<Level>,
    /// Nodes whose links stand: only these are watched over, see [`quiescence`].
    connected: BTreeSet<NodeId>,
    /// The node has stepped down as leader because the disk is slow.
    retired: bool,
    /// The node stops: nothing is led here any more.
    stopping: bool,
    /// Bytes of entries, and of frames, that each group may keep in memory; `None` leaves it to the options.
    cache_bytes: Option<usize>,
    free_bytes: u64,
    /// Free space is below the reserve, or a write found no room.
    reserve_reached: bool,
    logs_space: bool,
    /// A group had no disk space for its segments, and resumes once there is some.
    lacks_space: bool,
    /// Groups whose last write found no room. What is free does not tell of a quota that is full.
    refused_room: BTreeSet<GroupId>,
    /// Nodes whose reserve is reached, as of the last tick.
    full: Vec<NodeId>,
    /// Groups whose start moved, and may have left much below it.
    trimmed: BTreeSet<GroupId>,
    /// One of them has records to erase, so they are examined in every tick.
    is_erasing: bool,
    healing: Healing,
    scrub: Scrub,
    throttle: CatchUpThrottle,
    comparing: Comparing,
}

impl Common {
    fn fail(&mut self, error: HostError) {
        self.failure.get_or_insert(error);
    }

    fn group_dir(&self, group: GroupId, generation: u32) -> PathBuf {
        self.options.groups_dir.join(dir_name(group, generation))
    }
}

impl<S: StateMachine> Host<S> {
    /// A host without groups. `tombstones` has the last generation of each group's replicas that was removed from this
    /// node.
    #[must_use]
    pub fn new(options: HostOptions, disk: Arc<dyn Disk>, tombstones: BTreeMap<GroupId, u32>, log: Logger) -> Host<S> {
        let cap = JournalCap::new(options.journal_cap_bytes, options.unsynced_bytes_max);
        let node = Common {
            options,
            disk,
            log,
            failure: None,
            dirty: Vec::new(),
            awake: BTreeSet::new(),
            quiesced_without_member: BTreeSet::new(),
            conditions: Default::default(),
            commits: GroupCommits::default(),
            tombstones,
            damaged: BTreeMap::new(),
            leftover_ends: Default::default(),
            delayed: Delayed::default(),
            writers: Default::default(),
            roles: Roles::default(),
            cap,
            over_cap_since: 0,
            tick: 0,
            present: Present { time: TimestampMs::ZERO, trust: ClockTrust::Untrusted },
            jumps: JumpNotices::No,
            cluster_level: None,
            connected: BTreeSet::new(),
            retired: false,
            stopping: false,
            cache_bytes: None,
            free_bytes: u64::MAX,
            reserve_reached: false,
            logs_space: true,
            lacks_space: false,
            refused_room: BTreeSet::new(),
            full: Vec::new(),
            trimmed: BTreeSet::new(),
            is_erasing: false,
            healing: Healing::default(),
            scrub: Scrub::default(),
            throttle: CatchUpThrottle::default(),
            comparing: Comparing::default(),
        };
        Host { groups: BTreeMap::new(), node }
    }

    /// Why the host cannot continue. Nothing more may be submitted to the journal.
    pub fn take_failure(&mut self) -> Option<HostError> {
        self.node.failure.take()
    }

    /// A group hosted here.
    #[must_use]
    pub fn get(&self, group: GroupId) -> Option<&Hosted<S>> {
        self.groups.get(&group).map(|hosted| &**hosted)
    }

    /// All groups hosted here, ascending.
    pub fn hosted(&self) -> impl ExactSizeIterator<Item = &Hosted<S>> {
        self.groups.values().map(|hosted| &**hosted)
    }

    /// Whether a group's replica of that generation, or a later one, was removed from this node for good.
    #[must_use]
    pub fn was_removed(&self, group: GroupId, generation: u32) -> bool {
        self.node.tombstones.get(&group).is_some_and(|removed| generation <= *removed)
    }

    /// The directory of a replica's segments.
    #[must_use]
    pub fn group_dir(&self, group: GroupId, generation: u32) -> PathBuf {
        self.node.group_dir(group, generation)
    }

    /// How a group's segments are laid out.
    #[must_use]
    pub fn segments_options(&self, group: GroupId) -> SegmentsOptions {
        SegmentsOptions { group, ..self.node.options.segments }
    }

    /// Does something to a group, which is looked at in this turn. `None` if it isn't hosted here.
    pub fn act<T>(&mut self, group: GroupId, act: impl FnOnce(&mut Hosted<S>) -> T) -> Option<T> {
        let hosted = self.groups.get_mut(&group)?;
        hosted.catch_up(&self.node);
        let done = act(hosted);
        self.node.dirty.push(group);
        Some(done)
    }

    /// Does something to all groups that concerns nothing but their memory.
    pub fn set_cache_bytes(&mut self, entries: usize, frames: usize) {
        self.node.cache_bytes = Some(frames);
        self.groups.values_mut().for_each(|hosted| hosted.set_cache_bytes(entries, frames));
    }

    /// Groups that something happened to, ascending; they are clean from here on.
    pub fn take_dirty(&mut self) -> Vec<GroupId> {
        self.node.cap.admitted_bytes = 0;
        let mut dirty = std::mem::take(&mut self.node.dirty);
        dirty.sort_unstable();
        dirty.dedup();
        dirty
    }

    /// Takes a group's effects until it has no more, and has the shell carry them out.
    pub fn perform(&mut self, group: GroupId, shell: &mut impl Shell<Machine = S>) {
        if let Some(hosted) = self.groups.get_mut(&group) {
            hosted.perform(&mut self.node, shell);
        }
        self.release_catch_up(shell);
    }

    /// What the journal is to write and sync at once, and its number; numbers ascend by one.
    pub fn take_group_commit(&mut self) -> Option<(u64, Vec<GroupWrite>)> {
        let (number, writes) = self.node.commits.take(self.node.tick)?;
        self.node.cap.submitted(number);
        Some((number, writes))
    }

    /// The journal has synced all group commits through `through`.
    pub fn synced(&mut self, through: u64, shell: &mut impl Shell<Machine = S>) {
        self.node.cap.synced(through);
        let synced = self.node.commits.synced(through, self.node.tick);
        for group in synced.groups {
            self.group_synced(group, through, shell);
        }
        for Removal { group, generation, new_owner } in synced.removed {
            let dir = self.node.group_dir(group, generation);
            if new_owner.is_none_or(|new_owner| new_owner.send(dir.clone()).is_err()) {
                shell.run(jobs::remove_dir(&*self.node.disk, &dir));
            }
        }
    }

    /// The same for the writes of one Raft group, which may be synced before others.
    pub(crate) fn group_synced(&mut self, group: GroupId, through: u64, shell: &mut impl Shell<Machine = S>) {
        if let Some(hosted) = self.groups.get_mut(&group) {
            hosted.synced(through, &mut self.node, shell);
        }
    }

    /// The journal wants to let go of what these groups have in it, and says whether it is beyond its cap.
    pub fn want_bases(&mut self, groups: Vec<GroupId>, over_cap: bool, shell: &mut impl Shell<Machine = S>) {
        if over_cap && !self.node.cap.is_passed() {
            self.node.over_cap_since = self.node.tick;
        }
        self.node.cap.reported(over_cap);
        for group in groups {
            self.move_base(group, shell);
        }
    }

    /// Moves a group's base to where it stands, as soon as that can be.
    pub fn move_base(&mut self, group: GroupId, shell: &mut impl Shell<Machine = S>) {
        if let Some(hosted) = self.groups.get_mut(&group) {
            hosted.move_base(&mut self.node, shell);
        }
    }

    /// A message of a replica on another node.
    pub fn step(&mut self, from: NodeId, group: GroupId, mut message: Message, shell: &mut impl Shell<Machine = S>) {
        // No peer message creates a group: only the catalog does.
        let Some(hosted) = self.groups.get_mut(&group) else { return };
        let node = &mut self.node;
        if node.reserve_reached {
            let stuck = !hosted.majority_outside(&node.full);
            // Nothing moves to segments any more: the journal would keep all of it, in one file after the other.
            let is_spared = node.leaves_rest_to_journal() && hosted.can_spare(node);
            if is_spared && is_for_clients(group) && inbound::brings_entries(&message) {
                return;
            }
            if !inbound::goes_by(&mut node.cap, group, stuck, &message) {
                return;
            }
        }
        if inbound::overloads(&node.cap, group, &message) {
            return;
        }
        // Slow segments must not fill the memory. A flush needs no commit, so followers cannot block each other here.
        let is_stuck = node.cap.is_passed()
            && hosted.flushing
            && node.tick - node.over_cap_since >= node.options.replica.election_ticks as u64;
        if is_stuck && is_for_clients(group) && inbound::exceeds_share(&mut node.cap, group, &message) {
            return;
        }
        if inbound::brings_entries(&message) && is_for_clients(group) && hosted.votes() {
            node.note_appended(message.entries.iter().map(|entry| entry.data.len() as u64).sum());
        }
        if inbound::lacks_room(&message, node.free_bytes, node.options.snapshot_overhead_bytes) {
            return;
        }
        if quiescence::asks_to_quiesce(&message) && !node.connected.contains(&from) {
            quiescence::take_quiesce(&mut message); // nobody would wake this replica if that node were gone
        }
        let Some(message) = hosted.restores_first(from, message, node, shell) else { return };
        shell.observe(group, Observed::Received { from, message: &message });
        hosted.step(from, message, node);
        if hosted.has_work() {
            node.dirty.push(group);
        }
        self.release_catch_up(shell);
    }

    /// The [delayed](super::delayed) messages have waited long enough.
    pub fn send_delayed(&mut self) {
        let due = self.node.delayed.take();
        for (group, told) in due.commit_notices {
            self.act(group, |hosted| hosted.replica.send_commit_notices(told));
        }
        for group in due.spares {
            self.act(group, |hosted| hosted.spares.is_due = true);
        }
    }

    /// What the time is taken for changed by more than what has passed since the last tick.
    pub(crate) fn set_present(&mut self, present: Present) {
        self.node.present = present;
        self.groups.values_mut().for_each(|hosted| hosted.replica.check_clock(present.time, present.trust));
    }

    /// Whether states can be told that the log's time jumps.
    pub fn set_jumps(&mut self, jumps: JumpNotices) {
        if std::mem::replace(&mut self.node.jumps, jumps) != jumps {
            self.groups.values_mut().for_each(|hosted| hosted.replica.set_jumps(jumps));
        }
    }

    /// A tick has passed, see [`Host::tick_groups`]. Says how the journal's disk does.
    pub fn tick(&mut self) -> SyncState {
        self.node.tick += 1;
        self.node.writers.tick();
        self.node.roles.tell(&self.node.log);
        self.node.measure_writes();
        let options = &self.node.options;
        match self.node.commits.sync_state(self.node.tick, options.sync_slow_ticks, options.sync_hung_ticks) {
            // Once it has stepped down, only a finished sync lets it lead again.
            SyncState::Slow if !self.node.retired && self.node.is_nobody_better() => SyncState::Well,
            state => state,
        }
    }

    /// Ticks so far.
    #[must_use]
    pub fn ticks(&self) -> u64 {
        self.node.tick
    }

    /// The groups that are awake hear of the tick. Those that are quiescent cost nothing, however many there are.
    /// `full` are the nodes whose reserve is reached.
    pub fn tick_groups(&mut self, present: Present, full: Vec<NodeId>) {
        (self.node.present, self.node.full) = (present, full);
        let mut awake = std::mem::take(&mut self.node.awake);
        awake.retain(|group| self.groups.get_mut(group).is_some_and(|hosted| hosted.tick(&mut self.node)));
        self.node.awake.append(&mut awake);
        self.leave_full_leadership();
    }

    /// A job came back.
    pub fn job_done(&mut self, done: JobDone, shell: &mut impl Shell<Machine = S>) {
        self.repair_finished(&done);
        let done = match done {
            JobDone::Restored { owner, restored } => return self.restored(owner, *restored, shell),
            JobDone::Scrubbed { group, first, done } => return self.scrubbed(group, first, done),
            JobDone::VerdictsListed { verdicts } => return self.verdicts_listed(&verdicts),
            JobDone::Unreadable { group, file, waiting } => return self.suspect(group, &file, waiting),
            JobDone::Answered { group, unreadable } => {
                return unreadable.map_or((), |file| self.suspect(group, &file, None));
            }
            JobDone::DirRemoved { result: Err(error) } => {
                return warn!(self.node.log, "cannot delete the files of a removed replica"; "reason" => %error,
                    "advice" => "check the permissions and the disk; the node retries at its next start");
            }
            done => done,
        };
        let (Some(owner), node) = (done.owner(), &mut self.node) else { return };
        let generation = owner.replica.generation();
        if let Some(hosted) = self.groups.get_mut(&owner.group).filter(|hosted| hosted.id == owner.replica) {
            match done {
                JobDone::Transferred { transferred, .. } => self.transferred(owner, transferred, shell),
                done => hosted.job_done(done, node, shell),
            }
        } else if done.may_make_files() && !node.commits.is_removing(owner.group, generation) {
            // The group was removed before its job finished, and the job may have recreated the directory. The files
            // stay until the tombstone is durable, because the group would need them after a crash.
            shell.run(jobs::remove_dir(&*node.disk, &node.group_dir(owner.group, generation)));
        }
    }
}

#[cfg(test)]
mod tests;
