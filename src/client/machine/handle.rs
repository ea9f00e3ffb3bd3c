//! The application's handle to a copy of a state machine: calls, queries and status.

use super::applier::Applier;
use super::calls::Waiting;
use super::error::{ErrorKind, MachineError};
use super::follow::Own;
use super::record::{CallId, Note};
use super::surroundings::{Setting, Surroundings, Topic};
use super::writer::{self, Writer};
use super::StateMachine;
use balsa_common::ids::Offset;
use balsa_common::watch;
use futures::FutureExt;
use parking_lot::{Mutex, MutexGuard};
use serde::Deserialize;
use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, Notify};

/// How long a call or a query waits for a dispute to end.
const DISPUTE_PATIENCE: Duration = Duration::from_secs(3);

/// How a copy behaves.
#[derive(Clone, Debug)]
pub struct MachineOptions {
    pub(super) folder: Option<PathBuf>,
    pub(super) checkpoint_every: Duration,
    pub(super) shares_snapshots: bool,
    pub(super) keeps_log: Option<Duration>,
}

impl Default for MachineOptions {
    fn default() -> MachineOptions {
        let checkpoint_every = Duration::from_secs(10);
        MachineOptions { folder: None, checkpoint_every, shares_snapshots: true, keeps_log: None }
    }
}

impl MachineOptions {
    /// Keeps the newest snapshot in this folder, which belongs to one copy. By default a copy keeps no files.
    #[must_use]
    pub fn folder(self, folder: impl Into<PathBuf>) -> MachineOptions {
        MachineOptions { folder: Some(folder.into()), ..self }
    }

    /// Asks all copies for a snapshot and its digest so often while the state changes; by default every 10 s. A copy
    /// applies nothing while it writes its state down, so take more for a large one.
    #[must_use]
    pub fn checkpoint_every(self, time: Duration) -> MachineOptions {
        MachineOptions { checkpoint_every: time, ..self }
    }

    /// Whether this copy puts snapshots that two copies agree on into `TOPIC.snapshots`; by default it does.
    #[must_use]
    pub fn share_snapshots(self, shares: bool) -> MachineOptions {
        MachineOptions { shares_snapshots: shares, ..self }
    }

    /// Trims the log below a shared snapshot once two copies have stored it and it is `after` old. By default the log
    /// is never trimmed. Give all copies the same duration, longer than the interval between backups. Snapshots are
    /// then shared twice per duration.
    #[must_use]
    pub fn trim_log(self, after: Duration) -> MachineOptions {
        MachineOptions { keeps_log: Some(after), ..self }
    }
}

/// The answer to a query that did not ask the cluster.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Aged<T> {
    /// What the query gave.
    pub value: T,
    /// The first offset that the state does not have.
    pub offset: Offset,
    /// The state has every command that was answered longer ago than this.
    pub age: Duration,
}

/// How a copy and its machine stand.
#[derive(Clone, Debug, serde::Serialize)]
#[non_exhaustive]
pub struct Status {
    /// The name under which this copy reports.
    pub copy: String,
    /// The first offset that it has not applied.
    pub offset: u64,
    /// The version that holds; 0 before the first record.
    pub version: u32,
    /// A program must know this version to start without files of its own. It is that of the newest shared snapshot;
    /// `None` while there is none, and a new copy reads the whole log.
    pub oldest_version_needed: Option<u32>,
    /// The copies that reported at the newest checkpoint, each with the newest version that its program knows.
    pub copies: Vec<(String, u32)>,
    /// The newest checkpoint at which two copies were equal.
    pub agreed_at: Option<u64>,
    /// The checkpoint at which no two copies are equal: the machine takes no commands.
    pub disputed_at: Option<u64>,
    /// Why this copy last failed to keep, share or trim a snapshot. It tries again by itself.
    pub trouble: Option<String>,
}

/// A copy of the machine `M` in this program. Clones share it, and it ends with the last of them.
pub struct Machine<M> {
    pub(super) shared: Arc<Shared<M>>,
    _keeps_it_running: Arc<oneshot::Sender<()>>,
}

impl<M> Clone for Machine<M> {
    fn clone(&self) -> Machine<M> {
        Machine { shared: self.shared.clone(), _keeps_it_running: self._keeps_it_running.clone() }
    }
}

pub(super) struct Shared<M> {
    pub world: Box<dyn Surroundings>,
    pub options: MachineOptions,
    pub applier: Arc<tokio::sync::Mutex<Applier<M>>>,
    pub progress: watch::Sender<Progress>,
    /// Apart from `progress`, which changes with every batch: each call waits for this.
    stopped: watch::Sender<Option<MachineError>>,
    pub writer: Writer,
    pub waiting: Mutex<Waiting>,
    pub session: tokio::sync::Mutex<Option<u64>>,
    pub own: Mutex<Own>,
    /// A checkpoint was passed, or judged.
    pub upkeep_due: Notify,
}

#[derive(Default)]
pub(super) struct Progress {
    /// `None` until the copy has found where to begin.
    pub next: Option<Offset>,
    pub version: u32,
    pub disputed: Option<u64>,
    /// How often the state was replaced by a snapshot.
    pub jumps: u64,
    /// The copy has all that the log had at this time.
    pub whole_at: Duration,
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

/// Tells those who wait that the copy's life has ended, however it does.
struct Life<M: StateMachine>(Arc<Shared<M>>);

impl<M: StateMachine> Drop for Life<M> {
    fn drop(&mut self) {
        self.0.stop(MachineError::new(ErrorKind::Closed, "this copy of the state machine has stopped"));
    }
}

impl<M: StateMachine> Machine<M> {
    /// A copy, and the future that is its life.
    #[doc(hidden)]
    pub fn start(
        world: Box<dyn Surroundings>,
        options: MachineOptions,
    ) -> (Machine<M>, impl Future<Output = ()> + Send) {
        let ((writer, queue), (keeps_it_running, dropped)) = (writer::channel(), oneshot::channel());
        let shared = Arc::new(Shared {
            world,
            options,
            applier: Arc::default(),
            progress: watch::Sender::new(Progress::default()),
            stopped: watch::Sender::new(None),
            writer,
            waiting: Mutex::default(),
            session: tokio::sync::Mutex::default(),
            own: Mutex::default(),
            upkeep_due: Notify::new(),
        });
        let life = Life(shared.clone());
        let life = async move {
            let shared = &life.0;
            tokio::select! {
                biased;
                _ = dropped => {}
                error = shared.follow() => shared.stop(error),
                () = queue.run(&*shared.world) => {}
                () = shared.keep_up() => {}
            }
        };
        (Machine { shared, _keeps_it_running: Arc::new(keeps_it_running) }, life)
    }

    /// Waits for the log's end as it is now, however long the way is.
    pub(crate) async fn catch_up(&self) -> Result<(), MachineError> {
        self.shared.unless_stopped(self.shared.reach_end()).await
    }

    /// Applies a command once, however often it has to be sent, and gives its reply. It ends with the client's timeout.
    ///
    /// # Errors
    /// [`MachineError::outcome`] says whether the command may have happened.
    pub fn call(&self, command: M::Command) -> impl Future<Output = Result<M::Reply, MachineError>> + Send + '_ {
        self.call_numbered(&command, None)
    }

    /// With a session and a number, if the caller chooses them.
    #[doc(hidden)]
    pub fn call_numbered<'a>(
        &'a self,
        command: &M::Command,
        chosen: Option<(u64, u64)>,
    ) -> impl Future<Output = Result<M::Reply, MachineError>> + Send + 'a {
        let not_json = |what: &str, cause: serde_json::Error| {
            MachineError::new(ErrorKind::NotUnderstood, format!("cannot convert the {what} to or from JSON: {cause}"))
        };
        let json = serde_json::to_vec(command).map_err(|cause| not_json("command", cause));
        async move {
            let chosen = chosen.map(|(session, number)| CallId { session, number });
            let (_, reply) = self.shared.call(json?.into(), chosen).await?;
            M::Reply::deserialize(reply).map_err(|cause| not_json("reply", cause).doubted(true))
        }
    }

    /// A session for a caller who numbers its calls.
    #[doc(hidden)]
    pub async fn open_session(&self) -> Result<u64, MachineError> {
        self.shared.in_time(self.shared.open_session()).await
    }

    /// Looks at the state once it has every command that was answered before, by any copy. The copy waits for `look`.
    ///
    /// # Errors
    /// If no majority tells the log's end in time, the machine is disputed, or the copy has stopped.
    pub async fn query<T>(&self, look: impl FnOnce(&M) -> T) -> Result<T, MachineError> {
        let ready = async {
            self.shared.undisputed().await?;
            self.shared.reach_end().await
        };
        self.shared.in_time(ready).await?;
        Ok(self.query_stale(look).await?.value)
    }

    /// Looks at the state as it is, without asking the cluster, and says how old it may be.
    ///
    /// # Errors
    /// If the machine is disputed, or the copy has stopped.
    pub async fn query_stale<T>(&self, look: impl FnOnce(&M) -> T) -> Result<Aged<T>, MachineError> {
        let applier = self.shared.applier.lock().await;
        self.shared.check_runs()?;
        if applier.books.checkpoints.disputed().is_some() {
            return Err(self.shared.disputed());
        }
        let age = self.shared.world.now().saturating_sub(self.shared.progress.borrow().whole_at);
        Ok(Aged { value: look(&applier.state), offset: applier.next, age })
    }

    /// Writes into the log that [`StateMachine::VERSION`] holds from here on, and waits until it does. Copies whose program
    /// does not know it stop there, so replace them first: [`Status::copies`] names them. Asking twice does no harm.
    ///
    /// # Errors
    /// As [`Machine::call`].
    pub async fn upgrade(&self) -> Result<(), MachineError> {
        self.begin_version(M::VERSION).await
    }

    #[doc(hidden)]
    pub async fn begin_version(&self, version: u32) -> Result<(), MachineError> {
        let shared = &self.shared;
        let begun = shared.in_time(async {
            while shared.progress.borrow().version < version {
                shared.undisputed().await?;
                shared.note(&Note::Version(version)).await?;
                shared.reach_end().await?;
            }
            Ok(())
        });
        begun.await.map_err(|error| error.doubted(true))
    }

    /// How this copy and its machine stand, as far as it has read.
    pub async fn status(&self) -> Status {
        let applier = self.shared.applier.lock().await;
        let checkpoints = &applier.books.checkpoints;
        let reports = checkpoints.newest().into_iter().flat_map(|newest| &newest.reports);
        let trouble = lock(&self.shared.own).trouble.clone();
        Status {
            copy: self.shared.name(),
            offset: applier.next.0,
            version: applier.version,
            oldest_version_needed: checkpoints.shared.map(|shared| shared.version),
            copies: reports.map(|report| (report.copy.clone(), report.knows)).collect(),
            agreed_at: checkpoints.newest_agreed().map(|agreed| agreed.offset),
            disputed_at: checkpoints.disputed(),
            trouble,
        }
    }

    /// Waits until the copy stops for good, and says why: it differs from two others, its code panicked, its program is
    /// too old or can't read a command, or its log is gone. A cluster that can't be reached stops no copy.
    pub async fn stopped(&self) -> MachineError {
        self.shared.stopped().await
    }
}

impl<M: StateMachine> Shared<M> {
    /// The name under which it reports.
    pub fn name(&self) -> String {
        let Setting { copy, life, .. } = self.world.setting();
        if lock(&self.own).has_twin {
            format!("{copy}-{life:x}")
        } else {
            copy.clone()
        }
    }

    /// The first cause counts.
    pub fn stop(&self, cause: MachineError) {
        self.stopped.send_modify(|stopped| _ = stopped.get_or_insert(cause));
    }

    pub fn check_runs(&self) -> Result<(), MachineError> {
        self.stopped.borrow().clone().map_or(Ok(()), Err)
    }

    /// Waits until the state is no longer the one before this offset.
    pub async fn changed_since(&self, offset: Offset) -> Result<(), MachineError> {
        let changed = self.until(|progress| progress.next.is_some_and(|next| next != offset));
        self.unless_stopped(changed.map(Ok)).await
    }

    async fn stopped(&self) -> MachineError {
        let mut stopped = self.stopped.subscribe();
        let cause = stopped.wait_for(Option::is_some).await.ok().and_then(|cause| cause.clone());
        cause.expect("the sender is ours")
    }

    async fn unless_stopped<T>(&self, work: impl Future<Output = Result<T, MachineError>>) -> Result<T, MachineError> {
        tokio::select! {
            biased;
            cause = self.stopped() => Err(cause),
            done = work => done,
        }
    }

    /// Gives `work` up when the copy stops, or the client's timeout is over.
    pub async fn in_time<T>(&self, work: impl Future<Output = Result<T, MachineError>>) -> Result<T, MachineError> {
        let timeout = self.world.setting().timeout;
        tokio::select! {
            biased;
            done = self.unless_stopped(work) => done,
            () = self.world.sleep(timeout) => {
                let is_disputed = self.progress.borrow().disputed.is_some();
                let timed_out = || MachineError::new(ErrorKind::TimedOut, format!("no answer within {timeout:?}"));
                Err(if is_disputed { self.disputed() } else { timed_out() })
            }
        }
    }

    async fn until(&self, holds: impl FnMut(&Progress) -> bool) {
        let _ = self.progress.subscribe().wait_for(holds).await; // the sender is ours
    }

    /// Waits a moment, in which a third copy settles most disputes.
    pub async fn undisputed(&self) -> Result<(), MachineError> {
        if self.progress.borrow().disputed.is_none() {
            return Ok(());
        }
        tokio::select! {
            biased;
            () = self.until(|progress| progress.disputed.is_none()) => Ok(()),
            () = self.world.sleep(DISPUTE_PATIENCE) => Err(self.disputed()),
        }
    }

    pub fn disputed(&self) -> MachineError {
        let at = self.progress.borrow().disputed.map(|offset| format!(" at offset {offset}")).unwrap_or_default();
        let message = format!(
            "no two copies had the same state{at}, so the state machine has stopped; compare their snapshots, fix \
             the program, and start two copies with new directories"
        );
        MachineError::new(ErrorKind::Disputed, message)
    }

    pub async fn reach_end(&self) -> Result<(), MachineError> {
        let asked_at = self.world.now();
        let end = self.world.span(Topic::Log).await?.end;
        self.until(|progress| progress.next >= Some(end)).await;
        self.progress.send_if_modified(|progress| {
            progress.whole_at = progress.whole_at.max(asked_at);
            false
        });
        Ok(())
    }
}
