//! `balsa elect --shards`: a worker that runs one command for each shard that it holds, and shares the shards evenly with
//! the other workers.
//!
//! A shard's key is deleted only after its command has exited, and a command starts only after a read has shown its key.
//! Reads and writes take turns, so no read shows a key that the worker has released since.

mod command;
mod layout;
mod notes;

pub(super) use layout::Shards;

use super::child;
use super::lock::{interrupted, lost};
use super::locks::printable;
use super::observer::{below, Observer};
use balsa_client::{ClientError, KeyEntry, KeyRange, Keys, Lease};
use balsa_terminal::exit::Failure;
use balsa_terminal::output::counted;
use balsa_terminal::{signals, Common};
use bytes::Bytes;
use command::{Cause, Ended, Template, Tenure};
use layout::key;
use notes::Notes;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// What the command line says of a worker.
pub(super) struct Candidate {
    pub shards: Shards,
    /// Published as the leader of each of its shards.
    pub value: String,
    pub lease: Duration,
    pub grace: Duration,
    pub command: Vec<String>,
}

pub(super) async fn run(common: &Common, candidate: Candidate) -> Result<(), Failure> {
    let Candidate { shards, value, lease, grace, command } = candidate;
    let client = common.client()?;
    client.keep_discovering();
    let keys = client.keys();
    let leaving = CancellationToken::new();
    let on_signal = leaving.clone();
    tokio::spawn(async move {
        signals::stop_asked().await;
        on_signal.cancel();
    });
    let registered = leaving.run_until_cancelled(register(&keys, &shards, lease)).await;
    let lease = registered.ok_or_else(|| interrupted(&shards.name))?.map_err(|failure| explained(&shards, failure))?;
    let notes = Notes::start().map_err(|error| Failure::failed(format!("cannot start a thread: {error}")))?;
    notes.say(format!("{value:?} is now a worker of {:?}, which has {}", shards.name, shards_text(&shards)));
    child::adopt_orphans();
    tokio::spawn(child::reap_children());
    let worker = Worker {
        observer: Observer::start(keys.clone(), &shards.prefix()),
        keys,
        value: value.into(),
        template: Arc::new(Template { shards, command, grace, lease, leaving }),
        held: BTreeMap::new(),
        commands: JoinSet::new(),
        stopped: Vec::new(),
        result: None,
        is_abandoned: false,
        notes,
    };
    worker.work().await
}

fn shards_text(shards: &Shards) -> String {
    counted(shards.count.into(), "shard")
}

fn explained(shards: &Shards, failure: Failure) -> Failure {
    match failure.is_transient() {
        // No command has run, and a key that was written expires with its lease.
        true => failure.turned_unavailable(),
        false => failure.about_if_denied(&format!("cannot use the keys with prefix {:?}", shards.prefix())),
    }
}

async fn register(keys: &Keys, shards: &Shards, time: Duration) -> Result<Lease, Failure> {
    // Even a short registration would make the other workers give up shards.
    check_count(keys, shards, None).await?;
    let lease = keys.lease(time).await?;
    let own = key(&shards.registry(), lease.id());
    keys.put_if_empty(KeyRange::one(own.clone()), own.clone(), shards.count.to_string().into(), lease.id()).await?;
    if let Err(failure) = check_count(keys, shards, Some(&own)).await {
        let _ = lease.revoke().await; // else it expires
        return Err(failure);
    }
    Ok(lease)
}

/// Fails if a worker that registered before `own` has another number of shards.
async fn check_count(keys: &Keys, shards: &Shards, own: Option<&Bytes>) -> Result<(), Failure> {
    let entries = keys.read(&KeyRange::prefix(format!("{}/", shards.registry())), None, None).await?.keys;
    let mut older = shards.workers(&entries).into_iter().take_while(|entry| Some(&entry.key) != own);
    let Some(other) = older.find(|entry| entry.value != shards.count.to_string()) else { return Ok(()) };
    let theirs = printable(&other.value);
    let message = format!("the workers of {:?} have --shards {theirs}, not {}", shards.name, shards.count);
    Err(Failure::precondition(message).advised("to change the number, stop all of them first"))
}

struct Worker {
    keys: Keys,
    observer: Observer,
    value: Bytes,
    template: Arc<Template>,
    /// Each shard from the start of its command until its key is deleted.
    held: BTreeMap<u32, Tenure>,
    commands: JoinSet<Ended>,
    /// The held shards whose commands have stopped.
    stopped: Vec<u32>,
    /// The first reason to exit, other than a signal.
    result: Option<Result<(), Failure>>,
    /// See [`Cause::Abandoned`].
    is_abandoned: bool,
    notes: Notes,
}

impl Worker {
    async fn work(mut self) -> Result<(), Failure> {
        let template = self.template.clone();
        tokio::select! {
            biased;
            () = template.lease.lost() => self.leave(Err(lost(&template.shards.name))),
            () = self.balance_until_left() => {}
        }
        while let Some(ended) = self.commands.join_next().await {
            self.note_end(ended.expect("a command's task does not panic"));
        }
        // The registration goes last, so that no worker with another number of shards starts beside a command.
        if !self.is_abandoned && !template.lease.is_lost() {
            let revoked = self.keys.revoke_lease(template.lease.id());
            let _ = tokio::time::timeout(template.lease.ttl(), revoked).await; // else it expires
        }
        self.notes.finish();
        self.result.unwrap_or(Ok(()))
    }

    /// Returns once the worker is leaving, and its commands have exited.
    async fn balance_until_left(&mut self) {
        let leaving = self.template.leaving.clone();
        let mut is_failing = false;
        while !(leaving.is_cancelled() && self.commands.is_empty()) {
            match self.balance().await {
                Ok(()) => is_failing = false,
                Err(error) if error.is_denied() || error.is_unauthenticated() => {
                    self.leave(Err(explained(&self.template.shards, error.into())));
                }
                Err(_) if is_failing => {}
                Err(error) => {
                    is_failing = true;
                    self.notes.say(format!("balsa: cannot balance the shards; retrying: {error}"));
                }
            }
            tokio::select! {
                biased;
                Some(ended) = self.commands.join_next() => self.note_end(ended.expect("a command's task does not panic")),
                () = leaving.cancelled(), if self.commands.is_empty() => {}
                () = self.observer.due() => {}
            }
            while let Some(ended) = self.commands.try_join_next() {
                self.note_end(ended.expect("a command's task does not panic"));
            }
        }
    }

    fn note_end(&mut self, Ended { shard, cause }: Ended) {
        match cause {
            Cause::Stopped => self.stopped.push(shard),
            Cause::Exited(result) => {
                self.notes.say(format!("balsa: the command of shard {shard} has ended; giving up all shards"));
                self.leave(result);
            }
            Cause::Abandoned(failure) => {
                self.is_abandoned = true;
                self.leave(Err(failure));
            }
        }
    }

    fn leave(&mut self, result: Result<(), Failure>) {
        self.result.get_or_insert(result);
        self.template.leaving.cancel();
    }

    /// One step towards the quota.
    async fn balance(&mut self) -> Result<(), ClientError> {
        self.release_stopped().await?;
        let entries = self.observer.read().await?;
        for tenure in self.held.values().filter(|tenure| self.token(&entries, tenure.shard) != Some(tenure.token)) {
            tenure.deleted.cancel();
        }
        let Some(quota) = self.template.shards.quota(&entries, self.template.lease.id()) else {
            self.leave(Err(lost(&self.template.shards.name)));
            return Ok(());
        };
        if self.template.leaving.is_cancelled() {
            return Ok(());
        }
        self.adopt(&entries);
        let kept = self.held.values().filter(|tenure| !tenure.stop.is_cancelled());
        kept.skip(quota).for_each(|tenure| tenure.stop.cancel());
        self.claim(&entries, quota.saturating_sub(self.held.len())).await
    }

    async fn release_stopped(&mut self) -> Result<(), ClientError> {
        while let Some(&shard) = self.stopped.last() {
            self.keys.delete_if_created_at(self.key_of(shard), self.held[&shard].token).await?;
            self.stopped.pop();
            self.held.remove(&shard);
            self.notes.say(format!("gave up shard {shard}"));
        }
        Ok(())
    }

    /// Starts the commands of the shards that have become this worker's.
    fn adopt(&mut self, entries: &[KeyEntry]) {
        for shard in 0..self.template.shards.count {
            let Some(token) = self.token(entries, shard).filter(|_| !self.held.contains_key(&shard)) else { continue };
            let stop = self.template.leaving.child_token();
            let tenure = Tenure { shard, token, stop, deleted: CancellationToken::new() };
            self.held.insert(shard, tenure.clone());
            self.notes.say(format!("took shard {shard}; its fencing token is {token}"));
            let template = self.template.clone();
            self.commands.spawn(async move { template.run(tenure).await });
        }
    }

    /// Tries to take so many free shards. The next read shows which it got.
    async fn claim(&self, entries: &[KeyEntry], wanted: usize) -> Result<(), ClientError> {
        let shards = &self.template.shards;
        let is_free = |shard: &u32| below(entries, shards.election(*shard).as_bytes()).is_empty();
        for shard in (0..shards.count).filter(is_free).take(wanted) {
            let election = KeyRange::prefix(format!("{}/", shards.election(shard)));
            self.keys.put_if_empty(election, self.key_of(shard), self.value.clone(), self.template.lease.id()).await?;
        }
        Ok(())
    }

    fn key_of(&self, shard: u32) -> Bytes {
        key(&self.template.shards.election(shard), self.template.lease.id())
    }

    /// `None` unless this worker leads the shard.
    fn token(&self, entries: &[KeyEntry], shard: u32) -> Option<i64> {
        let contenders = below(entries, self.template.shards.election(shard).as_bytes());
        let leader = contenders.iter().min_by_key(|entry| entry.created)?;
        (leader.key == self.key_of(shard)).then_some(leader.created)
    }
}
