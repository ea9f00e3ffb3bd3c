//! One node of these tests: a host, its journal and disk, and a shell that keeps what the host wants done.

use crate::digests::StateDigest;
use crate::driver;
use crate::effects::{Answer, Token};
use crate::host::{Host, HostError, HostOptions, Hosted, Present, Shell, SyncState};
use crate::jobs::Job;
use crate::observe::Observed;
use crate::quarantine::Quarantine;
use crate::repair::Ask;
use crate::replica::ReplicaOptions;
use crate::tests::lines::Lines;
use crate::tests::notes::Notes;
use balsa_common::ids::{GroupId, Incarnation, LogIndex, NodeId, Offset, ReplicaId, Term};
use balsa_peers::Asked;
use balsa_storage::disk::sim::{Fault, FaultEffect, OperationKind, SimDisk};
use balsa_storage::disk::Disk;
use balsa_storage::journal::{GroupWrite, Journal, JournalIdentity, JournalOptions, Recovered};
use balsa_storage::segments::SegmentsOptions;
use futures::FutureExt;
use parking_lot::Mutex;
use raft::eraftpb::Message;
use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::Semaphore;

pub const GROUP: GroupId = GroupId(7);
pub const SEGMENT_BYTES: u64 = 8 << 10;
pub const RESERVE_BYTES: u64 = 1 << 20;
pub const SLOW_TICKS: u64 = 20;

const JOURNAL_DIR: &str = "/data/journal";
const JOURNAL: JournalOptions = JournalOptions {
    file_bytes: 256 << 10,
    first_file_bytes: 64 << 10,
    restated_bytes_max: 1 << 20,
    base_move_bytes: 1 << 20,
    base_inline_bytes_max: 1 << 10,
    group_commit_bytes_max: 1 << 20,
    portion_bytes_min: 1 << 10,
    step_bytes: 64 << 10,
    files_max: 4,
};

/// Changes the options that all tests begin with.
pub type Tune = fn(&mut HostOptions);

pub fn now<T>(future: impl Future<Output = T>) -> T {
    future.now_or_never().expect("the simulated disk answers at once")
}

/// What the rest of a node gets to see of a group.
type View = (Option<ReplicaId>, Term, LogIndex, Offset, bool);

fn view(hosted: &Hosted<Notes>) -> View {
    let replica = &hosted.replica;
    (replica.leader(), replica.term(), replica.applied_index(), hosted.start(), hosted.is_fenced())
}

/// What a host wanted done.
#[derive(Default)]
pub struct Wanted {
    pub messages: Vec<(GroupId, Message)>,
    pub digests: Vec<(GroupId, StateDigest)>,
    pub jobs: VecDeque<Job>,
    /// How many jobs were begun, and how many of them aside.
    pub begun: (usize, usize),
    pub answers: BTreeMap<Token, Answer>,
    pub asked: Arc<Mutex<Vec<(NodeId, Asked)>>>,
    pub has_delayed: bool,
    pub observed: Vec<&'static str>,
    pub views: BTreeMap<GroupId, View>,
}

impl Shell for Wanted {
    type Machine = Notes;

    fn observe(&mut self, _: GroupId, what: Observed<'_>) {
        self.observed.push(match what {
            Observed::Opened { .. } => "opened",
            Observed::Taken { .. } => "taken",
            Observed::Persisted { .. } => "persisted",
            Observed::Sent { .. } => "sent",
            Observed::Received { .. } => "received",
            Observed::BaseMoved { .. } => "base",
            Observed::Fenced { .. } => "fenced",
            Observed::Removed => "removed",
        });
    }

    fn send(&mut self, group: GroupId, message: Message) {
        self.messages.push((group, message));
    }

    fn send_digest(&mut self, group: GroupId, digest: StateDigest) {
        self.digests.push((group, digest));
    }

    fn run(&mut self, job: Job) {
        self.begun.0 += 1;
        self.jobs.push_back(job);
    }

    fn run_aside(&mut self, job: Job) {
        self.begun.1 += 1;
        self.run(job);
    }

    fn answer(&mut self, token: Token, answer: Answer, _: Option<&Hosted<Notes>>) {
        assert!(self.answers.insert(token, answer).is_none(), "request {token} is answered twice");
    }

    fn changed(&mut self, hosted: &Hosted<Notes>) {
        self.views.insert(hosted.group, view(hosted));
    }

    fn ask(&self) -> Ask {
        let asked = self.asked.clone();
        Arc::new(move |node, group, piece| {
            let (question, answer) = question(group, piece);
            asked.lock().push((node, question));
            Box::pin(answer.map(Result::ok))
        })
    }

    fn send_delayed_soon(&mut self) {
        self.has_delayed = true;
    }
}

pub fn question(group: GroupId, piece: balsa_peers::Piece) -> (Asked, tokio::sync::oneshot::Receiver<bytes::Bytes>) {
    Asked::new(group, piece, Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap())
}

pub struct Node {
    pub host: Host<Notes>,
    pub wanted: Wanted,
    pub disk: SimDisk,
    /// What the file system says is free.
    pub free_bytes: u64,
    /// Group commits wait until this is false again.
    pub is_slow: bool,
    /// The same for jobs.
    pub holds_jobs: bool,
    /// Why the host has ended.
    pub failure: Option<HostError>,
    journal: Journal,
    unsynced: VecDeque<(u64, Vec<GroupWrite>)>,
    pub lines: Lines,
}

impl Node {
    /// Starts on an empty disk, or on what an earlier life left.
    pub fn start(number: u32, disk: SimDisk, tune: Tune) -> Result<Node, HostError> {
        let (node, shared): (_, Arc<dyn Disk>) = (NodeId(number), Arc::new(disk.clone()));
        let (journal, recovered) = if disk.files().is_empty() {
            let owner = JournalIdentity { node_id: node, incarnation: Incarnation([7; 16]) };
            (now(Journal::create(shared.clone(), JOURNAL_DIR.into(), JOURNAL, owner)).unwrap(), Recovered::default())
        } else {
            now(Journal::open(shared.clone(), JOURNAL_DIR.into(), JOURNAL)).unwrap()
        };
        let mut options = options(node, &journal, disk.operations());
        tune(&mut options);
        let (lines, mut wanted) = (Lines::default(), Wanted::default());
        let log = lines.logger();
        let mut segments = now(driver::open::<Notes>(&shared, &options, &recovered, &log)).unwrap().intact;
        let verdicts = now(Quarantine::beside(&shared, &options.groups_dir).verdicts());
        let mut host = Host::new(options, shared, recovered.removed, log);
        host.recall(verdicts);
        for (group, state) in recovered.groups {
            let id = ReplicaId::new(node, state.generation);
            host.recover(group, id, state, segments.remove(&group).unwrap(), &mut wanted)?;
        }
        let (is_slow, holds_jobs, failure, unsynced) = Default::default();
        Ok(Node { host, wanted, disk, free_bytes: 1 << 40, is_slow, holds_jobs, failure, journal, unsynced, lines })
    }

    /// Does what the driver does in a tick.
    pub fn tick(&mut self, present: Present, full: Vec<NodeId>, compares: bool) {
        let (host, shell) = (&mut self.host, &mut self.wanted);
        let state = host.tick();
        host.set_retired(state != SyncState::Well);
        host.tick_groups(present, full);
        if host.wants_space() {
            host.space(self.free_bytes, shell);
        }
        if host.wants_reclaim() {
            host.reclaim_trimmed(true, shell);
        }
        host.feed(shell);
        host.heal(shell);
        host.scrub(shell);
        if compares {
            host.compare(shell);
        }
    }

    /// Performs all effects, and syncs them unless it is slow. Whether anything happened.
    pub fn turn(&mut self) -> bool {
        self.failure = self.failure.take().or_else(|| self.host.take_failure());
        if self.failure.is_some() {
            return false;
        }
        let dirty = self.host.take_dirty();
        dirty.iter().for_each(|group| self.host.perform(*group, &mut self.wanted));
        self.unsynced.extend(self.host.take_group_commit());
        let synced = self.unsynced.pop_front_if(|_| !self.is_slow).map(|(number, writes)| {
            now(self.journal.write_group_commit(writes)).unwrap();
            self.host.synced(number, &mut self.wanted);
        });
        !dirty.is_empty() || synced.is_some()
    }

    /// Runs the jobs that are there now, and not those that follow from them. Whether one ended.
    pub fn run_jobs(&mut self) -> bool {
        let mut has_ended = false;
        for mut job in std::mem::take(&mut self.wanted.jobs) {
            match (&mut job).now_or_never() {
                Some(done) => {
                    self.host.job_done(done, &mut self.wanted);
                    has_ended = true;
                }
                None => self.wanted.jobs.push_back(job),
            }
        }
        has_ended
    }

    /// What must hold whenever a host has nothing more to do.
    pub fn check_at_rest(&self) {
        for hosted in self.host.hosted().filter(|hosted| !hosted.is_held() && self.failure.is_none()) {
            let waiting = hosted.replica.held();
            let (id, group) = (hosted.id, hosted.group);
            assert!(waiting.proposals + waiting.reads > 0 || !hosted.has_work(), "{id} of {group} is forgotten");
            assert_eq!(self.wanted.views.get(&group), Some(&view(hosted)), "the view of {id} of {group} is stale");
        }
    }

    pub fn hosted(&self) -> &Hosted<Notes> {
        self.host.get(GROUP).expect("the group is hosted")
    }

    pub fn notes(&self) -> &Notes {
        self.hosted().replica.machine()
    }

    pub fn applied(&self) -> LogIndex {
        self.hosted().replica.applied_index()
    }

    pub fn is_leader(&self) -> bool {
        self.hosted().replica.is_leader()
    }

    /// The index of the base that a restart would find.
    pub fn base(&self) -> LogIndex {
        now(Journal::look(&self.disk, Path::new(JOURNAL_DIR), &mut Vec::new())).unwrap().groups[&GROUP].base.index
    }

    pub fn move_base(&mut self) {
        self.host.move_base(GROUP, &mut self.wanted);
    }

    /// Its files whose paths contain this, ascending.
    pub fn files(&self, part: &str) -> Vec<PathBuf> {
        self.disk.files().into_iter().filter(|path| path.to_string_lossy().contains(part)).collect()
    }

    /// The next such operation on a path that contains `part` fails.
    pub fn fail_next(&self, kind: OperationKind, part: &str, error: ErrorKind) {
        self.disk.inject(Fault { kind, path_contains: part.into(), skip: 0, effect: FaultEffect::Fail(error) });
    }

    /// How often an onlooker saw such a step.
    pub fn observed(&self, step: &str) -> usize {
        self.wanted.observed.iter().filter(|seen| **seen == step).count()
    }

    /// How many lines of its log contain this.
    pub fn logged(&self, part: &str) -> usize {
        self.lines.with(part).len()
    }
}

fn options(node: NodeId, journal: &Journal, boot: u64) -> HostOptions {
    let segments = SegmentsOptions::of(GroupId::CATALOG);
    HostOptions {
        node,
        replica: ReplicaOptions { seed: 0, ..ReplicaOptions::new(GroupId::CATALOG, ReplicaId::founding(node), boot) },
        segments: SegmentsOptions { segment_bytes: SEGMENT_BYTES, index_stride_bytes: 1 << 10, ..segments },
        groups_dir: "/data/groups".into(),
        keeps_previous_logs: false,
        base_move_bytes: 1 << 20,
        reserve_bytes: RESERVE_BYTES,
        snapshot_overhead_bytes: 1 << 10,
        sync_slow_ticks: SLOW_TICKS,
        sync_hung_ticks: 3 * SLOW_TICKS,
        reclaim_ticks: 1 << 20,
        journal_cap_bytes: 64 << 10,
        scrub_tick_bytes: 0,
        scrub_round_ticks: 100,
        states: journal.state_writer(),
        catch_up_tick_bytes: 1 << 20,
        catch_up_spare_bytes: 0,
        unsynced_bytes_max: 1 << 20,
    }
}
