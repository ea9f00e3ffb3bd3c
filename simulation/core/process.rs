//! One process of a node: its host, journal and disk tasks. It replaces the driver in this world.
//!
//! Operations that the real driver awaits block at gates here (`disk`), so that a crash can interrupt any of them. A
//! turn handles one event and submits its writes as one group commit. Group commits queue while one is being synced.

use super::disk::{Gate, GatedDisk, Seen as SeenOnDisk, GROUPS_DIR, JOURNAL_DIR};
use super::operator::NOBODY;
use super::shared::{End, Event, Reply, Shared};
use super::shell::{Done, Seen, Tasks, WorldShell};
use crate::faults::Trigger;
use crate::rule;
use balsa_common::ids::{GroupId, Incarnation, NodeId, Offset, ReplicaId};
use balsa_common::level::Level;
use balsa_group::driver::open_segments;
use balsa_group::effects::Token;
use balsa_group::entry::Commands;
use balsa_group::host::{Host, HostError, HostOptions, Present, SyncState};
use balsa_group::jobs::JobDone;
use balsa_group::machine::StateMachine;
use balsa_group::replica::{Replica, ReplicaOptions};
use balsa_state::keys::LeaseTimer;
use balsa_state::{Machine, MachineView};
use balsa_storage::disk::sim::{SimDisk, Survival};
use balsa_storage::disk::Disk;
use balsa_storage::journal::base::Base;
use balsa_storage::journal::{GroupWrite, IdleProgress, Journal, JournalError, JournalIdentity, Recovered};
use balsa_storage::segments::{make_groups_dir, Located, ReadBatch, SegmentsError};
use futures::future::BoxFuture;
use futures::FutureExt;
use raft::eraftpb::Message;
use slog::{o, Discard, Logger};
use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

/// The journal's task; others count up from there.
const JOURNAL_TASK: u64 = 0;
/// How long nothing comes before the journal counts as idle.
const IDLE_US: u64 = 20_000;
/// Ticks between two looks at the room of trimmed records.
const RECLAIM_TICKS: u64 = 8;
/// What is read in the background: a piece of a segment in each tick, all of them several times in a run.
const SCRUB_TICK_BYTES: u64 = 4 << 10;
const SCRUB_ROUND_TICKS: u64 = 100;
/// What is read in a tick for replicas that come, while clients append.
const FEED_TICK_BYTES: u64 = 64 << 10;
/// Room that a snapshot needs beside its own bytes.
const SNAPSHOT_OVERHEAD_BYTES: u64 = 4 << 10;
/// Free bytes below which a disk counts as full.
pub const RESERVE_BYTES: u64 = 768 << 10;

type JournalWork<T> = BoxFuture<'static, (Box<Journal>, Result<T, JournalError>)>;

/// What the journal is doing.
enum Writing {
    Nothing,
    GroupCommit(u64, JournalWork<()>),
    IdleStep(JournalWork<IdleProgress>),
}

/// Why a process ended by itself.
#[derive(Debug)]
pub enum Failure {
    Journal(JournalError),
    Host(HostError),
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Failure::Journal(error) => write!(f, "journal: {}", balsa_common::telemetry::chain(error)),
            Failure::Host(error) => write!(f, "{}", balsa_common::telemetry::chain(error)),
        }
    }
}

impl Failure {
    /// Whether stored data is damaged or gone.
    pub fn is_corruption(&self) -> bool {
        match self {
            Failure::Journal(error) => error.is_corruption(),
            Failure::Host(error) => error.is_corruption(),
        }
    }
}

/// See the module's text.
pub struct Process {
    pub node: u32,
    pub life: u64,
    pub gate: Gate,
    disk: Arc<dyn Disk>,
    /// The same without gates, unless an entry in place was damaged when it started.
    intact_disk: Option<SimDisk>,
    pub host: Host<Machine>,
    tasks: Tasks,
    seen: BTreeMap<GroupId, Seen>,
    answered: Option<Token>,
    /// In a box: it is handed over and back with every group commit.
    journal: Option<Box<Journal>>,
    writing: Writing,
    submitted: VecDeque<(u64, Vec<GroupWrite>)>,
    /// A preparation of the journal goes on by itself.
    background: bool,
    /// Nothing was written since the journal had nothing more to do.
    pub is_marked: bool,
    idle_since: u64,
    pub failure: Option<Failure>,
    /// Segments that were found damaged.
    pub rotten: bool,
    /// Of the last term in which it led the keys.
    lease_timer: Option<LeaseTimer>,
}

/// What a node is, through all its lives.
#[derive(Clone)]
pub struct Home {
    pub node: u32,
    pub disk: SimDisk,
    /// Counts the wipes.
    pub generation: u32,
    /// Which replica it hosts of a group.
    pub ids: BTreeMap<GroupId, ReplicaId>,
    /// Its journal was founded: from here on it must be there.
    pub is_founded: bool,
}

impl Home {
    fn owner(&self) -> JournalIdentity {
        let mut incarnation = [0; 16];
        incarnation[..4].copy_from_slice(&self.node.to_le_bytes());
        incarnation[4..8].copy_from_slice(&self.generation.to_le_bytes());
        JournalIdentity { node_id: NodeId(self.node), incarnation: Incarnation(incarnation) }
    }
}

/// A future that has to be done at once: all gates are open.
fn now<T>(future: impl Future<Output = T>) -> T {
    future.now_or_never().expect("no operation waits while a node starts")
}

impl Process {
    /// Starts a node from its disk. `found` is what the world gives groups to begin with.
    pub fn start(
        home: &Home,
        life: u64,
        shared: &mut Shared,
        found: &BTreeMap<GroupId, Base>,
    ) -> Result<(Process, bool), Failure> {
        let gate = Gate::new(shared.chance.fork(u64::from(home.node)), shared.options.sync_us);
        let disk: Arc<dyn Disk> = Arc::new(GatedDisk { disk: home.disk.clone(), gate: gate.clone() });
        let dir = PathBuf::from(JOURNAL_DIR);
        let exists = now(Journal::exists(&*disk, &dir)).map_err(Failure::Journal)?;
        let options = shared.options.journal;
        let (journal, recovered) = if exists || home.is_founded {
            now(Journal::open(disk.clone(), dir, options)).map_err(Failure::Journal)?
        } else {
            let journal = now(Journal::create(disk.clone(), dir, options, home.owner())).map_err(Failure::Journal)?;
            (journal, Recovered::default())
        };
        let cut = recovered.cut.is_some();
        let log = Logger::root(Discard, o!());
        let mut process = Process {
            node: home.node,
            life,
            host: Host::new(host_options(home.node, life, shared, &journal), disk.clone(), recovered.removed, log),
            tasks: Tasks::new(gate.clone(), JOURNAL_TASK + 1),
            gate,
            disk,
            intact_disk: recovered.damaged.is_empty().then(|| home.disk.clone()),
            seen: BTreeMap::new(),
            answered: None,
            journal: Some(Box::new(journal)),
            writing: Writing::Nothing,
            submitted: VecDeque::new(),
            background: false,
            is_marked: false,
            idle_since: 0,
            failure: None,
            rotten: false,
            lease_timer: None,
        };
        let broken = |group| move |source| Failure::Host(HostError::Segments { group, source });
        now(make_groups_dir(&*process.disk, &PathBuf::from(GROUPS_DIR))).map_err(broken(GroupId::CATALOG))?;
        process.check_space(shared);
        process.host.set_cluster_level(Some(Level::NEWEST));
        for (group, state) in recovered.groups {
            let Some(id) = home.ids.get(&group).copied().filter(|id| id.generation() == state.generation) else {
                // Its tombstone was not durable: the catalog has dropped it all the same, so it goes again.
                process.remove(group, state.generation, shared);
                continue;
            };
            if let Some(damage) = recovered.damaged.get(&group) {
                return Err(Failure::Journal(damage.clone().into()));
            }
            let (dir, options) =
                (process.host.group_dir(group, state.generation), process.host.segments_options(group));
            let segments = now(open_segments::<Machine>(process.disk.clone(), dir, options, &state.base));
            let segments = segments.map_err(Failure::Host)?;
            if let Some(reason) = segments.segments.open_report().damaged.first().cloned() {
                // Nobody mends anything here: a node with damaged files is given up, see `operator`.
                return Err(Failure::Host(HostError::Recovery { group, reason }));
            }
            let (host, mut shell) = process.parts(shared);
            host.recover(group, id, state, segments, &mut shell).map_err(Failure::Host)?;
        }
        process.gate.set_open(false);
        for (group, id) in &home.ids {
            process.host(*group, *id, found[group].clone(), shared);
        }
        process.turn(shared);
        Ok((process, cut))
    }

    /// The host, and what carries out what it wants done.
    fn parts<'a>(&'a mut self, shared: &'a mut Shared) -> (&'a mut Host<Machine>, WorldShell<'a>) {
        let (tasks, seen, answered) = (&mut self.tasks, &mut self.seen, &mut self.answered);
        (&mut self.host, WorldShell { node: self.node, life: self.life, tasks, seen, answered, shared })
    }

    /// Starts hosting a group, unless it is hosted.
    pub fn host(&mut self, group: GroupId, id: ReplicaId, base: Base, shared: &mut Shared) {
        let (host, mut shell) = self.parts(shared);
        host.host(group, id, base, None, &mut shell);
    }

    /// Stops hosting a group for good.
    pub fn remove(&mut self, group: GroupId, generation: u32, shared: &mut Shared) {
        let (host, mut shell) = self.parts(shared);
        host.remove(group, generation, &mut shell);
        self.seen.remove(&group);
    }

    pub fn move_base(&mut self, group: GroupId, shared: &mut Shared) {
        let (host, mut shell) = self.parts(shared);
        host.move_base(group, &mut shell);
    }

    fn fail(&mut self, failure: Failure) {
        self.failure.get_or_insert(failure);
    }

    /// The request of a client is refused; nothing happened.
    pub fn refuse(&mut self, token: Token, shared: &mut Shared) {
        self.parts(shared).1.reply(token, Reply::Refused);
    }

    // What happens to it.

    /// `others_full` are the other nodes whose disks are full.
    pub fn on_tick(&mut self, present: Present, others_full: Vec<NodeId>, shared: &mut Shared) {
        let state = self.host.tick();
        if state == SyncState::Hung {
            let waited_ms = shared.options.sync_hung_ticks * shared.options.tick_us / 1_000;
            return self.fail(Failure::Host(HostError::SyncHung { waited_ms }));
        }
        self.host.set_retired(state == SyncState::Slow);
        // Caches shrink when groups join a node and grow when they leave.
        let options = &shared.options;
        match self.host.ticks() % 16 {
            _ if options.is_scripted => {}
            0 => self.host.set_cache_bytes(options.log_cache_bytes_max, options.segments.tail_cache_bytes),
            8 => self.host.set_cache_bytes(0, 0),
            _ => {}
        }
        let me = self.host.reserve_reached().then_some(NodeId(self.node));
        self.host.tick_groups(present, others_full.into_iter().chain(me).collect());
        if self.host.wants_space() {
            self.check_space(shared);
        }
        let (host, mut shell) = self.parts(shared);
        if host.wants_reclaim() {
            host.reclaim_trimmed(true, &mut shell);
        }
        host.feed(&mut shell);
        host.heal(&mut shell);
        host.scrub(&mut shell);
        self.expire_leases(shared);
        self.turn(shared);
    }

    /// Replaces the node's background task, on the leader of the keys.
    fn expire_leases(&mut self, shared: &Shared) {
        let Some(hosted) = shared.options.keys.and_then(|group| self.host.get(group)) else { return };
        let Some(term) = hosted.replica.serving_term() else { return };
        let MachineView::Keys(keys) = hosted.replica.machine().view() else { return };
        let group = hosted.group;
        self.lease_timer.take_if(|timer| timer.term() != term);
        let timer = self.lease_timer.get_or_insert_with(|| LeaseTimer::new(term, shared.options.tick_us / 1_000));
        for command in timer.due(&keys) {
            self.host.act(group, |hosted| hosted.replica.propose(command.encode(), NOBODY));
        }
    }

    fn check_space(&mut self, shared: &mut Shared) {
        if let Some(Ok(free_bytes)) = self.disk.free_bytes(&PathBuf::from(GROUPS_DIR)).now_or_never() {
            let (host, mut shell) = self.parts(shared);
            host.space(free_bytes, &mut shell);
        }
    }

    pub fn on_delay_over(&mut self, shared: &mut Shared) {
        self.host.send_delayed();
        self.turn(shared);
    }

    pub fn on_message(&mut self, from: u32, group: GroupId, message: Message, shared: &mut Shared) {
        let (host, mut shell) = self.parts(shared);
        host.step(NodeId(from), group, message, &mut shell);
        if shared.chance.ratio(3, 4) || shared.options.is_scripted {
            self.turn(shared); // else with what comes next: a turn has several messages at times
        }
    }

    /// A link stands, or was made anew.
    pub fn on_connected(&mut self, peer: u32, shared: &mut Shared) {
        self.host.peer_up(NodeId(peer));
        self.turn(shared);
    }

    pub fn on_lost(&mut self, peer: u32, shared: &mut Shared) {
        self.host.peer_lost(NodeId(peer));
        self.turn(shared);
    }

    /// Commands of a client. False if they were refused.
    pub fn on_append(&mut self, group: GroupId, commands: Commands, token: Token, shared: &mut Shared) -> bool {
        self.host.admit(group, &commands).is_ok() && self.act(group, shared, |replica| replica.propose(commands, token))
    }

    /// Does something to a replica, and what follows. False if there is none.
    pub fn act(&mut self, group: GroupId, shared: &mut Shared, act: impl FnOnce(&mut Replica<Machine>)) -> bool {
        let acted = self.host.act(group, |hosted| act(&mut hosted.replica)).is_some();
        self.turn(shared);
        acted
    }

    /// Performs all that there is to do, and hands the turn's writes to the journal.
    pub fn turn(&mut self, shared: &mut Shared) {
        loop {
            if let Some(failure) = self.host.take_failure() {
                self.fail(Failure::Host(failure));
            }
            if self.failure.is_some() {
                break;
            }
            let dirty = self.host.take_dirty();
            if !dirty.is_empty() {
                let (host, mut shell) = self.parts(shared);
                dirty.into_iter().for_each(|group| host.perform(group, &mut shell));
            } else if let Some(done) = self.tasks.done.pop_front() {
                self.on_done(done, shared);
            } else if let Some((number, writes)) = self.host.take_group_commit() {
                self.submit(number, writes, shared);
            } else {
                break;
            }
        }
        self.look_at_gates(shared);
    }

    fn on_done(&mut self, done: Done, shared: &mut Shared) {
        match done {
            Done::Job(done) => {
                let error = match &done {
                    JobDone::FetchedEntries { entries, .. } => entries.as_ref().err(),
                    JobDone::FetchedBase { base, .. } => base.as_ref().err(),
                    JobDone::Shortened { done, .. } => done.as_ref().err(),
                    JobDone::Scrubbed { done, .. } => done.as_ref().err(),
                    _ => None,
                };
                self.rotten |= error.is_some_and(SegmentsError::is_corruption);
                let (host, mut shell) = self.parts(shared);
                host.job_done(done, &mut shell);
            }
            Done::Read { group, from, read } => self.was_read(group, from, read, shared),
        }
    }

    /// Reads records, as a client would; held against the ledger when they are there.
    pub fn read(&mut self, group: GroupId, from: u64, bytes_max: usize, shared: &mut Shared) {
        let Some(hosted) = self.host.get(group).filter(|hosted| Offset(from) >= hosted.start()) else { return };
        match hosted.segments.locate(Offset(from), bytes_max) {
            Located::Cached(batches) => self.was_read(group, from, Ok(batches), shared),
            Located::AtTail | Located::Trimmed { .. } => {}
            Located::Cold(read) => {
                self.tasks.spawn(Box::pin(async move { Done::Read { group, from, read: read.run().await } }));
                self.turn(shared);
            }
        }
    }

    fn was_read(
        &mut self,
        group: GroupId,
        from: u64,
        read: Result<Vec<ReadBatch>, SegmentsError>,
        shared: &mut Shared,
    ) {
        match read {
            Ok(batches) => {
                if let Err((rule, what)) = shared.ledgers.entry(group).or_default().read(from, &batches) {
                    shared.broke(rule, &[self.node], format!("group {group} on node {}: {what}", self.node));
                }
            }
            Err(error) => self.rotten |= error.is_corruption(),
        }
    }

    // The journal.

    fn submit(&mut self, number: u64, writes: Vec<GroupWrite>, shared: &mut Shared) {
        self.submitted.push_back((number, writes));
        self.is_marked = false;
        if matches!(self.writing, Writing::Nothing) {
            self.begin_group_commit(shared);
        }
    }

    /// All that was submitted goes out as one group commit.
    fn begin_group_commit(&mut self, shared: &mut Shared) {
        let Some(mut journal) = self.journal.take() else { return };
        self.background = false;
        let (mut through, mut writes) = (0, Vec::new());
        for (number, more) in self.submitted.drain(..) {
            through = number;
            writes.extend(more);
        }
        shared.event(self.node, "round", &[through, writes.len() as u64], || {
            format!("{through}: {} writes", writes.len())
        });
        let work = async move {
            let result = journal.write_group_commit(writes).await;
            (journal, result)
        };
        self.writing = Writing::GroupCommit(through, Box::pin(work));
        self.poll_journal(shared);
    }

    fn poll_journal(&mut self, shared: &mut Shared) {
        self.gate.set_task(JOURNAL_TASK);
        let mut context = Context::from_waker(Waker::noop());
        match std::mem::replace(&mut self.writing, Writing::Nothing) {
            Writing::Nothing if self.background => self.poll_background(shared),
            Writing::Nothing => {}
            Writing::GroupCommit(through, mut work) => match work.as_mut().poll(&mut context) {
                Poll::Pending => self.writing = Writing::GroupCommit(through, work),
                Poll::Ready((journal, result)) => {
                    self.journal = Some(journal);
                    match result {
                        Ok(()) => self.on_written(through, shared),
                        Err(error) => self.fail(Failure::Journal(error)),
                    }
                }
            },
            Writing::IdleStep(mut work) => match work.as_mut().poll(&mut context) {
                Poll::Pending => self.writing = Writing::IdleStep(work),
                Poll::Ready((journal, result)) => {
                    self.journal = Some(journal);
                    match result {
                        Ok(progress) => self.on_idle_progress(progress, shared),
                        Err(error) => self.fail(Failure::Journal(error)),
                    }
                }
            },
        }
    }

    fn on_written(&mut self, through: u64, shared: &mut Shared) {
        shared.moment(Trigger::AfterSyncBeforeAnswer, self.node);
        let delay_us = 5 + shared.chance.below(40);
        shared.after(delay_us, Event::Synced { node: self.node, life: self.life, through });
        if !self.submitted.is_empty() {
            return self.begin_group_commit(shared);
        }
        self.idle_since = shared.now;
        shared.after(IDLE_US, Event::Idle { node: self.node, life: self.life, since: shared.now });
    }

    pub fn on_idle(&mut self, since: u64, shared: &mut Shared) {
        if since == self.idle_since && matches!(self.writing, Writing::Nothing) && self.submitted.is_empty() {
            self.begin_idle_step(shared);
            self.turn(shared);
        }
    }

    /// Bytes in the journal that wait for bases to move; unknown while it writes.
    pub fn journal_bytes(&self) -> Option<u64> {
        self.journal.as_ref().map(|journal| journal.pressure().bytes)
    }

    fn begin_idle_step(&mut self, shared: &mut Shared) {
        let Some(mut journal) = self.journal.take() else { return };
        let work = async move {
            let result = journal.idle_step().await;
            (journal, result)
        };
        self.writing = Writing::IdleStep(Box::pin(work));
        self.poll_journal(shared);
    }

    fn on_idle_progress(&mut self, progress: IdleProgress, shared: &mut Shared) {
        if !self.submitted.is_empty() {
            return self.begin_group_commit(shared);
        }
        match progress {
            IdleProgress::More => self.begin_idle_step(shared),
            IdleProgress::Background => {
                self.background = true;
                self.poll_background(shared);
            }
            IdleProgress::Done => {
                self.is_marked = true;
                shared.moment(Trigger::JournalIdle, self.node);
            }
        }
    }

    fn poll_background(&mut self, shared: &mut Shared) {
        let Some(journal) = &mut self.journal else { return };
        match journal.background().now_or_never() {
            None => {}
            Some(Ok(())) => {
                self.background = false;
                self.begin_idle_step(shared);
            }
            Some(Err(error)) => self.fail(Failure::Journal(error)),
        }
    }

    pub fn on_synced(&mut self, through: u64, shared: &mut Shared) {
        shared.event(self.node, "synced", &[through], || format!("through {through}"));
        let wanted = self.journal.as_mut().and_then(|journal| journal.wanted_bases());
        let (host, mut shell) = self.parts(shared);
        host.synced(through, &mut shell);
        if let Some((groups, over_cap)) = wanted {
            host.want_bases(groups, over_cap, &mut shell);
        }
        self.turn(shared);
    }

    // The disk.

    /// An operation has passed its gate.
    pub fn on_gate(&mut self, task: u64, ticket: u64, shared: &mut Shared) {
        if !self.gate.open(ticket) {
            // The disk hangs.
            return shared.after(50_000, Event::Gate { node: self.node, life: self.life, task, ticket });
        }
        match task {
            JOURNAL_TASK => self.poll_journal(shared),
            task => self.tasks.go_on(task),
        }
        self.turn(shared);
    }

    fn look_at_gates(&mut self, shared: &mut Shared) {
        for waiting in self.gate.take_waiting() {
            let event = Event::Gate { node: self.node, life: self.life, task: waiting.task, ticket: waiting.ticket };
            shared.after(waiting.delay_us, event);
        }
        for seen in self.gate.take_seen() {
            shared.event(self.node, "disk", &[seen as u64], || format!("{seen:?}"));
            let trigger = match seen {
                SeenOnDisk::GroupCommitWritten => Trigger::BetweenWriteAndSync,
                SeenOnDisk::JournalFiles => Trigger::FileRecycling,
                SeenOnDisk::Seal => Trigger::SegmentSeal,
                SeenOnDisk::Rename => Trigger::Rename,
            };
            // Reading the journal at every group commit would take too long.
            if seen == SeenOnDisk::Rename || self.life % 32 == 3 {
                self.check_references(shared);
            }
            shared.moment(trigger, self.node);
        }
    }

    /// A power failure would leave every entry in place intact. The moments in which it might not are too short to wait for one.
    fn check_references(&self, shared: &mut Shared) {
        let Some(disk) = &self.intact_disk else { return };
        let disk = disk.fork().crash_with(&mut |_| Survival::Lost);
        let recovered = now(Journal::look(&disk, &PathBuf::from(JOURNAL_DIR), &mut Vec::new())).unwrap_or_default();
        if let Some(damage) = recovered.damaged.values().next() {
            shared.broke(rule::REFUSED_UNHARMED, &[self.node], format!("after a power failure, {damage}"));
        }
    }

    /// Ends the process; what is under way is dropped where it is.
    pub fn end(self, how: End, disk: &SimDisk, seed: u64) -> SimDisk {
        match how {
            End::Kill => disk.restart(),
            End::PowerLoss => disk.crash(seed),
        }
    }
}

fn host_options(node: u32, life: u64, shared: &mut Shared, journal: &Journal) -> HostOptions {
    let drawn = &shared.options;
    let mut replica = ReplicaOptions::new(GroupId::CATALOG, ReplicaId::founding(NodeId(node)), life);
    replica.tick_ms = drawn.tick_us / 1_000;
    replica.election_ticks = drawn.election_ticks;
    replica.heartbeat_ticks = drawn.heartbeat_ticks;
    replica.log_cache_bytes_max = drawn.log_cache_bytes_max;
    replica.message_bytes_max = drawn.message_bytes_max;
    replica.inflight_messages_max = drawn.inflight_messages_max;
    replica.inflight_bytes = drawn.inflight_bytes;
    replica.pipeline_bytes = drawn.pipeline_bytes;
    replica.uncommitted_bytes_max = drawn.uncommitted_bytes_max;
    replica.seed = shared.chance.next();
    HostOptions {
        node: NodeId(node),
        replica,
        segments: drawn.segments,
        groups_dir: PathBuf::from(GROUPS_DIR),
        keeps_previous_logs: false,
        base_move_bytes: drawn.base_move_bytes,
        states: journal.state_writer(),
        reserve_bytes: RESERVE_BYTES,
        snapshot_overhead_bytes: SNAPSHOT_OVERHEAD_BYTES,
        sync_slow_ticks: drawn.sync_slow_ticks,
        sync_hung_ticks: drawn.sync_hung_ticks,
        reclaim_ticks: RECLAIM_TICKS,
        scrub_tick_bytes: SCRUB_TICK_BYTES,
        catch_up_tick_bytes: FEED_TICK_BYTES,
        catch_up_spare_bytes: FEED_TICK_BYTES,
        scrub_round_ticks: SCRUB_ROUND_TICKS,
        journal_cap_bytes: drawn.journal.restated_bytes_max,
        unsynced_bytes_max: drawn.unsynced_bytes_max,
    }
}
