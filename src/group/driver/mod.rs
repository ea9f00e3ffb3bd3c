//! The event loop that runs this node's replicas. It passes events to the [`Host`] and executes the resulting effects
//! on the disk, the journal, the peer links and the clients.
//!
//! Groups are divided among loops. Each loop is a task that owns a host; a machine with few cores has only one. Loops
//! share the disk, the journal and the links, but no group state. In one iteration (a *turn*) a loop takes the pending
//! events (client commands, peer messages, sync reports, finished jobs, a tick), lets the host process the affected
//! groups, and sends the effects in bulk: one group commit for the journal, one batch of messages per peer. A turn
//! never waits for IO, but it yields between batches when many groups have effects.
//!
//! Invariant: a failed group commit stops the loop, and therefore the node.

mod backlog;
mod copies;
mod error;
mod followers;
pub mod forwarded;
mod handle;
mod health;
mod opening;
mod reads;
mod request;
mod shell;
mod siblings;
mod stalls;
mod startup;
mod status;
#[cfg(any(test, feature = "test-util"))]
pub mod stub;

pub use super::host::CommandError;
pub use copies::Frames;
pub use error::DriverError;
pub use followers::Followers;
pub use handle::{
    loop_of, Append, CommitResult, Committed, Directory, DriverHandle, GroupView, Leadership, ReadOutcome, Settled,
    TailPoint, Waiter,
};
pub use opening::{lacking, open, open_segments, Opened};
pub use request::DriverRequest;
pub use startup::{start, Connections, Ended, LoopConnections};
pub use status::{DiskSpace, DriverStatus};

use crate::digests::StateDigest;
use crate::host::{Host, HostError, HostOptions, SyncState};
use crate::jobs::JobDone;
use crate::log_time::JumpNotices;
use crate::machine::StateMachine;
use crate::timing::LEADER_TRANSFER_TICKS;
use balsa_common::clock::Clock;
use balsa_common::ids::{GroupId, Term};
use balsa_common::limits::TAIL_CACHES_BYTES;
use balsa_peers::{PeerEvent, Peers};
use balsa_storage::disk::Disk;
use balsa_storage::journal::{JournalHandle, JournalReport};
use handle::{LoopHandle, Queues};
use health::Health;
use shell::{Finished, LoopShell};
use siblings::Siblings;
use slog::{debug, info, warn, Logger};
use stalls::StallDetector;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// The maximum number of events of one kind per turn, so that no kind starves the others.
const EVENTS_PER_TURN: usize = 1_024;
/// The number of groups whose effects are sent together. Smaller batches split the responses, so clients send their next
/// records in smaller bursts, and fewer records share an entry. It is lower in the simulator, whose nodes have few groups.
const GROUPS_PER_BATCH: usize = if cfg!(madsim) { 2 } else { 128 };
/// The ticks between two updates of a loop's part in the node's health report.
const REPORT_TICKS: u64 = 4;

/// One loop and the replicas that it owns. See the module documentation.
struct Driver<S: StateMachine> {
    options: HostOptions,
    siblings: Siblings,
    host: Host<S>,
    shell: LoopShell<S>,
    health: Health,
    disk: Arc<dyn Disk>,
    clock: Clock,
    log: Logger,
    peers: Peers,
    journal: JournalHandle,
    queues: Queues<S::View>,
    backlog: backlog::Backlog,
    cache_bytes: usize,
    /// In bytes per second, for the whole node.
    copy_limit: Option<u64>,
    /// During shutdown: the deadline, in ticks, for the leadership transfers, and the callers that wait for them.
    transferring_leadership: Option<(u64, Vec<oneshot::Sender<()>>)>,
    stalls: StallDetector,
    failure: Option<DriverError>,
}

/// The event sources of a loop.
struct Sources {
    reports: mpsc::UnboundedReceiver<JournalReport>,
    peer_events: mpsc::Receiver<PeerEvent>,
    finished: mpsc::UnboundedReceiver<Finished>,
}

/// A loop that has not started yet, with its event sources and its handle.
type Unstarted<S> = (Driver<S>, Sources, LoopHandle<S>);

impl<S: StateMachine> Driver<S> {
    /// Starts the loop. If the loop fails, the receiver gets the error.
    fn spawn((mut driver, sources, loop_handle): Unstarted<S>) -> (LoopHandle<S>, oneshot::Receiver<DriverError>) {
        let (ended, reason) = oneshot::channel();
        tokio::spawn(async move {
            if let Some(error) = driver.run(sources).await {
                // The node exits, and its last log line gives the reason.
                debug!(driver.log, "the Raft event loop exited"; "reason" => balsa_common::telemetry::chain(&error));
                let _ = ended.send(error);
            }
        });
        (loop_handle, reason)
    }

    async fn run(&mut self, mut sources: Sources) -> Option<DriverError> {
        let mut ticks = tokio::time::interval(Duration::from_millis(self.options.replica.tick_ms));
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            if let Some(failure) = self.finish_turn().await {
                return Some(failure);
            }
            tokio::select! {
                biased;
                // Ticks come first; otherwise a node that is never idle would not notice a lost quorum or a hung disk.
                _ = ticks.tick() => self.on_tick(),
                report = sources.reports.recv() => match report {
                    Some(report) => self.on_report(report),
                    None => return Some(DriverError::JournalGone),
                },
                Some(event) = sources.peer_events.recv() => self.on_peer_event(event),
                Some(finished) = sources.finished.recv() => self.on_finished(finished),
                request = self.queues.commands.recv() => match request {
                    Some(request) => self.on_request(request),
                    None => return None,
                },
                Some(append) = self.queues.appends.recv() => self.on_append(append),
            }
            self.drain_events(&mut sources);
        }
    }

    /// Takes the other pending events, so that their effects are sent together in this turn.
    fn drain_events(&mut self, sources: &mut Sources) {
        for _ in 0..EVENTS_PER_TURN {
            let Ok(report) = sources.reports.try_recv() else { break };
            self.on_report(report);
        }
        for _ in 0..EVENTS_PER_TURN {
            let Ok(event) = sources.peer_events.try_recv() else { break };
            self.on_peer_event(event);
        }
        for _ in 0..EVENTS_PER_TURN {
            let Ok(finished) = sources.finished.try_recv() else { break };
            self.on_finished(finished);
        }
        for _ in 0..EVENTS_PER_TURN {
            let Ok(request) = self.queues.commands.try_recv() else { break };
            self.on_request(request);
        }
        for _ in 0..EVENTS_PER_TURN {
            let Ok(append) = self.queues.appends.try_recv() else { break };
            self.on_append(append);
        }
    }

    /// Collects the effects of all groups that had events, and sends them in bulk. Many groups are split into several
    /// batches, so that other tasks can start before the last group is done. After a failure nothing is sent.
    async fn finish_turn(&mut self) -> Option<DriverError> {
        self.host.set_congested(self.peers.congested());
        loop {
            if let Some(failure) = self.failure() {
                return Some(failure);
            }
            self.release_backlog();
            let dirty = self.host.take_dirty();
            if dirty.is_empty() {
                break;
            }
            for (at, group) in dirty.into_iter().enumerate() {
                if at > 0 && at % GROUPS_PER_BATCH == 0 {
                    if let Some(failure) = self.failure() {
                        return Some(failure);
                    }
                    self.flush_effects();
                    tokio::task::yield_now().await;
                }
                let Driver { host, shell, stalls, .. } = self;
                stalls.watch(group, || host.perform(group, shell));
            }
        }
        self.flush_effects();
        None
    }

    /// After a failed flush nothing is pending, which looks as if everything were synced. That state must not reach the
    /// journal.
    fn failure(&mut self) -> Option<DriverError> {
        self.failure.take().or_else(|| self.host.take_failure().map(DriverError::Host))
    }

    /// Publishes added and removed groups, sends messages to the links, and submits writes to the journal.
    fn flush_effects(&mut self) {
        self.publish_directory();
        // Send messages first: the leader's own write is durable before its followers' responses arrive.
        self.shell.send_out(&self.peers);
        if let Some((number, writes)) = self.host.take_group_commit() {
            self.journal.submit(number, writes);
        }
    }

    /// If groups were added or removed, publishes the change and redistributes the node's log cache. Each loop gets an
    /// equal share: half for Raft entries, and half for the frames that readers fetch.
    fn publish_directory(&mut self) {
        let Some(directory) = self.shell.changed_directory() else { return };
        self.queues.directory.send_replace(directory);
        let ours = TAIL_CACHES_BYTES / 2 / self.siblings.count();
        let share = self.options.segments.tail_cache_bytes.min(ours / shares(self.host.hosted().len()));
        if std::mem::replace(&mut self.cache_bytes, share) != share {
            self.host.set_cache_bytes(share, share);
        }
    }

    fn on_report(&mut self, report: JournalReport) {
        match report {
            JournalReport::Synced { through } => self.host.synced(through, &mut self.shell),
            JournalReport::SyncedAhead { groups } => {
                groups.into_iter().for_each(|(group, through)| self.host.group_synced(group, through, &mut self.shell));
            }
            JournalReport::WantBases { groups, over_cap } => {
                self.host.want_bases(groups, over_cap, &mut self.shell);
            }
            JournalReport::Failed(error) => self.failure = Some(DriverError::Journal(error)),
        }
    }

    fn on_finished(&mut self, finished: Finished) {
        match finished {
            Finished::Job(done) => {
                if matches!(done, JobDone::Shortened { .. }) {
                    self.siblings.copied();
                }
                self.host.job_done(done, &mut self.shell);
            }
            Finished::Space(Ok(free_bytes)) => self.host.space(free_bytes, &mut self.shell),
            Finished::Space(Err(_)) => {}
            Finished::DelayOver => self.host.send_delayed(),
        }
    }

    fn on_peer_event(&mut self, event: PeerEvent) {
        match event {
            PeerEvent::Messages { from, messages, clock, free_bytes, reserve_reached } => {
                self.health.heard(from, clock, reserve_reached);
                self.health.record_free_space(from, free_bytes);
                self.check_clock();
                for message in messages {
                    let group = GroupId(message.group);
                    if let Some(message) = message.message {
                        self.host.step(from, group, *message, &mut self.shell);
                    } else if let Some(told) = message.digest.as_deref().and_then(StateDigest::from_wire) {
                        self.host.hear_digest(group, told, &mut self.shell);
                    }
                }
            }
            PeerEvent::Up(node) => self.host.peer_up(node),
            PeerEvent::Lost(node) => self.host.peer_lost(node),
            PeerEvent::Forwarded(commands) => {
                for forwarded in commands {
                    let waiter = Waiter::Forwarded(forwarded.respond);
                    let (group, commands) = (forwarded.group, forwarded.command.into());
                    self.on_append(Append { group, term: None, commands, waiter });
                }
            }
            PeerEvent::Asked(asked) => self.host.help(asked, &mut self.shell),
        }
    }

    /// Updates the replicas' time if the clock has jumped since the last tick.
    fn check_clock(&mut self) -> crate::host::Present {
        let (present, changed) = self.health.check_clock(self.clock.now(), || self.peers.status().len() + 1);
        if changed {
            self.host.set_present(present);
        }
        present
    }

    fn on_tick(&mut self) {
        self.stalls.ticked(&self.log);
        self.health.tick();
        let health = self.peers.health();
        self.shell.cold_reads.set_shedding(health.sheds_readers(self.options.node));
        self.host.set_health(health);
        let state = self.host.tick();
        if state == SyncState::Hung {
            let waited_ms = self.options.sync_hung_ticks * self.options.replica.tick_ms;
            self.failure = Some(HostError::SyncHung { waited_ms }.into());
            return;
        }
        // The loops share the journal, so a slow sync makes the leaders of all loops step down.
        let retired = self.siblings.any_slow(state == SyncState::Slow);
        if self.host.set_retired(retired) && self.siblings.is_first() {
            match retired {
                true => {
                    warn!(self.log, "a WAL sync is taking too long; other nodes lead where they can";
                    "advice" => "check this node's disk; see `balsa manual troubleshooting/a-slow-or-hanging-disk`")
                }
                false => info!(self.log, "WAL syncs have resumed; this node can be a leader again"),
            }
        }
        let now = self.clock.now();
        let present = self.health.check_clock(now, || self.peers.status().len() + 1).0;
        let full = self.health.full_nodes(self.host.reserve_reached().then_some(self.options.node));
        if self.siblings.is_first() {
            self.peers.set_local_report(now, self.host.free_bytes(), self.host.reserve_reached());
        }
        let level = self.peers.cluster_level().filter(|level| *level >= self.peers.own_level().floor());
        self.host.set_jumps(level.map_or(JumpNotices::Unclear, JumpNotices::Yes));
        self.host.set_cluster_level(level);
        self.host.set_coordination_groups(&self.peers.coordination_groups());
        self.host.tick_groups(present, full);
        if self.siblings.is_first() {
            self.peers.beat();
        }
        if self.host.ticks().is_multiple_of(REPORT_TICKS) {
            self.peers.set_loop_report(self.siblings.place, self.host.health_report(REPORT_TICKS));
        }
        if self.host.wants_space() {
            self.shell.check_space(&*self.disk, &self.options.groups_dir);
        }
        if self.host.wants_reclaim() {
            let may_copy = self.siblings.may_copy();
            if !self.host.reclaim_trimmed(may_copy, &mut self.shell) && may_copy {
                self.siblings.copied();
            }
        }
        let sharing = self.siblings.sharing_copy_limit(self.host.is_copying());
        self.host.set_copy_limit(self.copy_limit.map(|limit| limit / sharing));
        self.host.feed(&mut self.shell);
        self.host.heal(&mut self.shell);
        self.host.scrub(&mut self.shell);
        self.host.compare(&mut self.shell);
        self.check_leader_transfers();
    }

    fn propose(&mut self, append: Append) {
        let Append { group, term, commands, waiter } = append;
        let count = commands.count();
        if let Err(error) = self.check_term(group, term).and_then(|()| self.host.admit(group, &commands)) {
            return waiter.answer(count, Err(error));
        }
        let token = self.shell.wait_for_commands(waiter, count);
        // The last tick's time would be earlier than the request, so a lookup by time could miss its records.
        let crate::host::Present { time, trust } = self.check_clock();
        self.host.act(group, |hosted| {
            hosted.replica.check_clock(time, trust);
            hosted.replica.propose(commands, token);
        });
    }

    /// A leader's decision is invalid once the term has changed, even if this node is leader again: another node may
    /// have led in between.
    fn check_term(&self, group: GroupId, decided_in: Option<Term>) -> Result<(), CommandError> {
        let Some(decided_in) = decided_in else { return Ok(()) };
        let replica = &self.host.get(group).ok_or(CommandError::NotHosted(group))?.replica;
        if replica.term() != decided_in {
            return Err(replica.not_leader().into());
        }
        Ok(())
    }

    fn on_request(&mut self, request: DriverRequest) {
        match request {
            DriverRequest::Tail { group, reply } => {
                if self.host.serving(group).is_none() {
                    return drop(reply.send(Err(CommandError::NotHosted(group))));
                }
                let token = self.shell.wait_for_tail(group, reply);
                self.host.act(group, |hosted| hosted.replica.read_index(token));
            }
            DriverRequest::Read { group, from, bytes_max, reply } => match self.host.serving(group) {
                Some(hosted) => {
                    reads::read(hosted, from, bytes_max, &self.shell.cold_reads, self.shell.damage_reports(), reply)
                }
                None => drop(reply.send(Err(CommandError::NotHosted(group)))),
            },
            DriverRequest::Entries { group, indexes, bytes, reply } => match self.host.serving(group) {
                Some(hosted) => {
                    reads::entries(hosted, indexes, bytes, &self.shell.cold_reads, self.shell.damage_reports(), reply)
                }
                None => drop(reply.send(Err(CommandError::NotHosted(group)))),
            },
            DriverRequest::HoldFiles { group } => self.host.hold_files(group),
            DriverRequest::OffsetForTime { group, time, made_from, reply } => match self.host.serving(group) {
                Some(hosted) => reads::offset_for_time(hosted, time, made_from, self.shell.damage_reports(), reply),
                None => drop(reply.send(Err(CommandError::NotHosted(group)))),
            },
            DriverRequest::Segments { group, look } => look(self.host.get(group).map(|hosted| &hosted.segments)),
            DriverRequest::Copy { group, wanted } => {
                match wanted {
                    copies::CopyRequest::Oldest(_) => self.host.hold_snapshot(group, None),
                    copies::CopyRequest::Snapshot { index, .. } => self.host.hold_snapshot(group, Some(index)),
                    _ => {}
                }
                if let Some(hosted) = self.host.get(group).filter(|hosted| !hosted.is_diverged()) {
                    copies::answer(hosted, wanted, self.shell.damage_reports());
                }
            }
            DriverRequest::Host { group, id, base, segments } => {
                self.host.host(group, id, base, segments.map(|segments| *segments), &mut self.shell);
            }
            DriverRequest::Remove { group, new_owner, keeps_all } => {
                if self.host.drop_replica(group, new_owner.map(|new_owner| (new_owner, keeps_all)), &mut self.shell) {
                    self.shell.forget(group);
                }
            }
            DriverRequest::Leftover { group, reply } => {
                let end = self.host.leftover_end(group);
                balsa_common::background::spawn(async move { drop(reply.send(end.await)) });
            }
            DriverRequest::Previous { group, reply } => {
                let end = self.host.previous_end(group);
                balsa_common::background::spawn(async move { drop(reply.send(end.await)) });
            }
            DriverRequest::SetOmitted { group, is_omitted } => {
                if let Some(hosted) = self.host.get(group) {
                    self.shell.set_omitted(hosted, is_omitted);
                }
            }
            DriverRequest::SetCopyLimit { bytes_per_second } => self.copy_limit = bytes_per_second,
            DriverRequest::Transfer { group, term, to, reply } => {
                let _ = reply.send(self.check_term(group, term).and_then(|()| self.host.transfer(group, to)));
            }
            DriverRequest::Followers { group, reply } => {
                let followers = self.host.serving(group).map(|hosted| Followers::of(&hosted.replica, self.host.full()));
                let _ = reply.send(followers.unwrap_or_default());
            }
            DriverRequest::Membership { group, reply } => {
                let _ = reply.send(self.host.serving(group).and_then(|hosted| hosted.replica.membership()));
            }
            DriverRequest::ChangeMembers { group, term, changes, reply } => {
                let waiter = Waiter::Once(reply);
                if let Err(error) = self.check_term(group, Some(term)) {
                    return waiter.answer(1, Err(error));
                }
                let token = self.shell.wait_for_commands(waiter, 1);
                self.host.change_members(group, &changes, token);
            }
            DriverRequest::Status { reply } => drop(reply.send(self.status())),
            DriverRequest::Figures { reply } => drop(reply.send(self.host.hosted().map(|it| it.figures()).collect())),
            DriverRequest::HandOver { reply } => {
                let until = self.host.ticks() + LEADER_TRANSFER_TICKS;
                self.transferring_leadership.get_or_insert((until, Vec::new())).1.push(reply);
                self.host.stop_leading();
            }
        }
    }

    fn status(&self) -> DriverStatus {
        let disk = DiskSpace {
            free_bytes: self.host.free_bytes(),
            reserve_bytes: self.options.reserve_bytes,
            reserve_reached: self.host.reserve_reached(),
        };
        let (lags, full, retired) = (self.host.lags(), self.host.full().to_vec(), self.host.is_retired());
        let (lost, healing) = (self.host.lost(), self.host.healing_counts());
        let (fed, free) = (self.host.fed(), self.health.free());
        let (differing, doubts, agreed) = (self.host.differing(), self.host.doubts(), self.host.agreed());
        let (damaged, time) =
            (self.host.damaged(), self.health.time(self.clock.now(), || self.peers.status().len() + 1).0);
        let forks = self.host.forks();
        DriverStatus {
            backlog: self.backlog.sizes(),
            lags,
            fed,
            full,
            free,
            disk,
            retired,
            lost,
            healing,
            differing,
            doubts,
            forks,
            agreed,
            damaged,
            time,
        }
    }

    fn check_leader_transfers(&mut self) {
        let Some((until, _)) = &self.transferring_leadership else { return };
        let leads = self.host.led();
        if leads > 0 && self.host.ticks() < *until {
            return;
        }
        if leads > 0 {
            warn!(self.log, "stopping although this node still leads partitions"; "count" => leads,
                "advice" => "the other nodes elect new leaders if they have a majority; check with `balsa status`");
        }
        for reply in self.transferring_leadership.take().into_iter().flat_map(|(_, replies)| replies) {
            let _ = reply.send(());
        }
    }
}

/// The number of shares into which the cache is divided. It rounds `groups` up by at most a quarter, so that adding a
/// group rarely resizes the caches of all others.
fn shares(groups: usize) -> usize {
    groups.max(1).next_multiple_of((groups / 8).next_power_of_two())
}

#[cfg(all(test, not(madsim)))]
mod tests;
