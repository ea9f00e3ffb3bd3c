//! Executes the effects of a loop's host: sends messages to the links, spawns jobs as tasks, responds to waiting
//! callers, and publishes the groups' views to the rest of the node.

use super::handle::{outcome_of, Directory, GroupView, Leadership, TailPoint, Waiter};
use super::reads::ColdReads;
use super::CommandError;
use crate::delayed::SEND_DELAY;
use crate::digests::StateDigest;
use crate::effects::{Answer, Token};
use crate::host::{Hosted, Shell};
use crate::jobs::{Job, JobDone};
use crate::machine::StateMachine;
use crate::observe::{Observed, Observer};
use crate::repair::Ask;
use balsa_common::background;
use balsa_common::ids::{GroupId, NodeId, ReplicaId, Term};
use balsa_common::watch;
use balsa_peers::wire::GroupMessage;
use balsa_peers::Peers;
use balsa_storage::disk::Disk;
use raft::eraftpb::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// How long a reader waits for a damaged segment to be repaired.
const MENDED_TIMEOUT: Duration = Duration::from_secs(5);

/// What comes back to the loop from tasks that it started.
pub(super) enum Finished {
    /// A job of the host.
    Job(JobDone),
    /// Free space was looked at.
    Space(io::Result<u64>),
    /// The delayed messages have waited long enough.
    DelayOver,
}

/// Who waits for a token.
enum Waiting {
    /// For so many more commands.
    Proposal {
        waiter: Waiter,
        left: u32,
    },
    Tail {
        group: GroupId,
        reply: oneshot::Sender<Result<TailPoint, CommandError>>,
    },
}

/// What the rest of the node sees of a group.
struct Published<V> {
    view: watch::Sender<GroupView<V>>,
    /// The last term in which it was told that this node leads and serves.
    led: Term,
    is_fenced: bool,
}

/// See the module's text.
pub(super) struct LoopShell<S: StateMachine> {
    outboxes: BTreeMap<NodeId, Vec<GroupMessage>>,
    /// Who waits for which token.
    waiters: slab::Slab<Waiting>,
    published: BTreeMap<GroupId, Published<S::View>>,
    /// The groups whose replica here the catalog omits.
    omitted: BTreeSet<GroupId>,
    directory: Directory<S::View>,
    /// A group came or went since the directory was last taken.
    directory_changed: bool,
    pub cold_reads: ColdReads,
    finished: mpsc::UnboundedSender<Finished>,
    led: mpsc::UnboundedSender<Leadership>,
    observer: Option<Observer>,
    peers: Peers,
}

/// Tells the loop of files that readers could not read.
#[derive(Clone)]
pub(super) struct DamageReports(mpsc::UnboundedSender<Finished>);

impl DamageReports {
    /// Requests a check of a file. Returns whether a retry can succeed: the file was repaired, or is intact.
    pub(crate) async fn is_mended(&self, group: GroupId, file: &Path) -> bool {
        let (waiting, repaired) = futures::channel::oneshot::channel();
        let unreadable = JobDone::Unreadable { group, file: file.to_path_buf(), waiting: Some(waiting) };
        let told = self.0.send(Finished::Job(unreadable));
        told.is_ok() && matches!(tokio::time::timeout(MENDED_TIMEOUT, repaired).await, Ok(Ok(())))
    }
}

impl<S: StateMachine> LoopShell<S> {
    pub fn new(
        finished: mpsc::UnboundedSender<Finished>,
        led: mpsc::UnboundedSender<Leadership>,
        observer: Option<Observer>,
        peers: Peers,
    ) -> LoopShell<S> {
        LoopShell {
            outboxes: BTreeMap::new(),
            waiters: slab::Slab::new(),
            published: BTreeMap::new(),
            omitted: BTreeSet::new(),
            directory: Directory::default(),
            directory_changed: true,
            cold_reads: ColdReads::default(),
            finished,
            led,
            observer,
            peers,
        }
    }

    /// Where readers tell of what they can't read.
    pub(crate) fn damage_reports(&self) -> DamageReports {
        DamageReports(self.finished.clone())
    }

    /// A token for so many commands that are proposed together.
    pub(crate) fn wait_for_commands(&mut self, waiter: Waiter, commands: u32) -> Token {
        self.waiters.insert(Waiting::Proposal { waiter, left: commands }) as Token
    }

    /// A token for a tail.
    pub(crate) fn wait_for_tail(
        &mut self,
        group: GroupId,
        reply: oneshot::Sender<Result<TailPoint, CommandError>>,
    ) -> Token {
        self.waiters.insert(Waiting::Tail { group, reply }) as Token
    }

    /// Hands the messages of this turn to the links.
    pub(crate) fn send_out(&mut self, peers: &Peers) {
        for (node, messages) in std::mem::take(&mut self.outboxes) {
            peers.send(node, messages);
        }
    }

    /// The groups hosted here, if one came or went since the last call.
    pub(crate) fn changed_directory(&mut self) -> Option<Directory<S::View>> {
        std::mem::take(&mut self.directory_changed).then(|| self.directory.clone())
    }

    /// A group is hosted no more.
    pub fn forget(&mut self, group: GroupId) {
        self.published.remove(&group);
        self.omitted.remove(&group);
        self.directory.remove(&group);
        self.directory_changed = true;
    }

    pub fn set_omitted(&mut self, hosted: &Hosted<S>, is_omitted: bool) {
        self.omitted.remove(&hosted.group);
        self.omitted.extend(is_omitted.then_some(hosted.group));
        self.changed(hosted);
    }

    /// Looks at free space.
    pub fn check_space(&self, disk: &dyn Disk, dir: &Path) {
        let free_bytes = disk.free_bytes(dir);
        self.spawn(async move { Finished::Space(free_bytes.await) });
    }

    fn spawn(&self, task: impl Future<Output = Finished> + Send + 'static) {
        let finished = self.finished.clone();
        tokio::spawn(async move {
            let _ = finished.send(task.await);
        });
    }
}

impl<S: StateMachine> Shell for LoopShell<S> {
    type Machine = S;

    fn observe(&mut self, group: GroupId, what: Observed<'_>) {
        if let Some(observer) = &self.observer {
            observer(group, what);
        }
    }

    fn send(&mut self, group: GroupId, message: Message) {
        let node = ReplicaId(message.to).node();
        let message = GroupMessage { group: group.0, message: Some(Box::new(message)), digest: None };
        self.outboxes.entry(node).or_default().push(message);
    }

    fn send_digest(&mut self, group: GroupId, digest: StateDigest) {
        let message = GroupMessage { group: group.0, message: None, digest: Some(Box::new(digest.to_wire())) };
        self.outboxes.entry(digest.to.node()).or_default().push(message);
    }

    fn run(&mut self, job: Job) {
        self.spawn(async move { Finished::Job(job.await) });
    }

    fn run_aside(&mut self, job: Job) {
        let finished = self.finished.clone();
        background::spawn(async move {
            let _ = finished.send(Finished::Job(job.await));
        });
    }

    fn answer(&mut self, token: Token, answer: Answer, hosted: Option<&Hosted<S>>) {
        if let (Some(Waiting::Proposal { waiter, left }), Answer::Applied { commands, .. }) =
            (self.waiters.get_mut(token as usize), &answer)
        {
            if *commands < *left {
                *left -= commands;
                return waiter.answer_part(*commands, outcome_of(answer));
            }
        }
        match self.waiters.remove(token as usize) {
            Waiting::Proposal { waiter, left } => waiter.answer(left, outcome_of(answer)),
            Waiting::Tail { group, reply } => {
                let point = match (answer, hosted) {
                    (Answer::ReadAt { .. }, Some(hosted)) => Ok(TailPoint {
                        start: hosted.start(),
                        tail: hosted.segments.tail(),
                        chain: hosted.replica.chain(),
                        applied: hosted.replica.applied_index(),
                    }),
                    (Answer::Failed(error), _) => Err(error.into()),
                    (_, _) => Err(CommandError::NotHosted(group)),
                };
                let _ = reply.send(point);
            }
        }
    }

    fn changed(&mut self, hosted: &Hosted<S>) {
        let (group, replica) = (hosted.group, &hosted.replica);
        // A leader keeps its view: its duties tell the catalog who the members are.
        let is_out = self.omitted.contains(&group) && !replica.is_leader();
        // A node always needs a view of the catalog. It exits if its catalog replica has diverged.
        let is_fenced = (hosted.is_fenced() || is_out) && group != GroupId::CATALOG;
        let view = GroupView {
            is_fenced,
            is_paused: hosted.is_paused,
            role: replica.role(),
            id: hosted.id,
            leader: replica.leader(),
            term: replica.term(),
            applied: replica.applied_index(),
            durable_commit: balsa_common::ids::LogIndex(replica.durable_commit()),
            start: hosted.start(),
            // Segments count only records, so the tail of another log would advance only with each new segment.
            tail: if replica.machine().has_readers() { hosted.segments.tail() } else { replica.machine().tail() },
            chain: replica.chain(),
            machine: replica.machine().view(),
        };
        // Those who watch a replica that is fenced now lose its view, as if it had gone.
        match self.published.get_mut(&group).filter(|published| published.is_fenced == is_fenced) {
            Some(published) => {
                published.view.send_replace(view);
                if let Some(term) = replica.serving_term().filter(|term| published.led < *term) {
                    published.led = term;
                    let _ = self.led.send(Leadership { group, term });
                }
            }
            None => {
                let view = watch::Sender::new(view);
                self.directory.insert(group, view.subscribe());
                self.directory_changed = true;
                self.published.insert(group, Published { view, led: Term::ZERO, is_fenced });
            }
        }
    }

    fn ask(&self) -> Ask {
        let peers = self.peers.clone();
        Arc::new(move |node, group, piece| Box::pin(peers.fetch(node, group, piece)))
    }

    fn send_delayed_soon(&mut self) {
        self.spawn(async {
            tokio::time::sleep(SEND_DELAY).await;
            Finished::DelayOver
        });
    }
}
