//! Surroundings for whole copies: two topics in memory, folders, and a clock that the test moves.
//!
//! Nothing here waits for a socket or a timer. On a runtime of one thread each test takes the same course every time.

use crate::machine::record::{Entry, Note};
use crate::machine::surroundings::{Setting, Surroundings, Topic};
use crate::machine::{At, Machine, MachineOptions, StateMachine};
use crate::{Chunk, ClientError, Outcome, Reason};
use balsa_batch::{self as batch, BatchBuilder};
use balsa_common::ids::{Offset, Term, TimestampMs};
use bytes::Bytes;
use futures::future::{ready, BoxFuture};
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::Future;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

pub const TOPIC_ID: &str = "the log's id";
pub const BATCH_BYTES: usize = 200;
pub const TIMEOUT: Duration = Duration::from_secs(30);
/// The clock moves by so much at a time.
const STEP: Duration = Duration::from_millis(250);
/// More turns than any chain of tasks and answers takes here.
const TURNS: usize = 100;

/// Adds numbers, and so much more each time. It panics at 13.
#[derive(Default, Serialize, Deserialize)]
pub struct Biased<const MORE: u64>(pub u64);

pub type Plain = Biased<0>;

impl<const MORE: u64> StateMachine for Biased<MORE> {
    type Command = u64;
    type Reply = u64;

    fn apply(&mut self, _: &At, number: u64) -> u64 {
        assert!(number != 13, "bad luck");
        self.0 += number + MORE;
        self.0
    }
}

#[derive(Clone, Default)]
pub struct Stage(Arc<watch::Sender<World>>);

#[derive(Default)]
pub struct World {
    now: Duration,
    lives: u32,
    /// By how much the copies' time of day is ahead of the log's. Without it, it stands still.
    pub clock_ahead_ms: Option<u64>,
    /// Six, unless this says otherwise.
    command_bytes_max: Option<usize>,
    /// By [`Topic`].
    pub logs: [Log; 2],
    /// The next appends fail so. One that may have happened is in the log.
    pub failures: VecDeque<ClientError>,
    /// Nobody is told where a log ends.
    pub is_down: bool,
    /// The next read fails so.
    pub read_failure: Option<ClientError>,
    /// These copies get no records.
    pub deaf: BTreeSet<String>,
    /// These copies can neither read nor remove their files.
    pub locked_out: BTreeSet<String>,
    /// These copies can't write their files.
    pub full: BTreeSet<String>,
    /// By folder.
    pub files: BTreeMap<PathBuf, Bytes>,
    /// What copies have set aside, by offset.
    pub evidence: BTreeMap<u64, Bytes>,
}

#[derive(Default)]
pub struct Log {
    pub start: Offset,
    pub chunks: Vec<Chunk>,
}

struct Seat {
    stage: Stage,
    setting: Setting,
    folder: Option<PathBuf>,
}

pub fn refusal(reason: Reason, outcome: Outcome) -> ClientError {
    ClientError::Refused { reason, outcome, message: "refused".into(), leader: None, wanted: 0, limit: 0 }
}

async fn settle() {
    for _ in 0..TURNS {
        tokio::task::yield_now().await;
    }
}

impl Log {
    fn span(&self) -> Range<Offset> {
        self.start..self.chunks.last().map_or(Offset::ZERO, |last| last.first.plus(last.count))
    }

    fn read(&self, from: Offset) -> Result<Chunk, ClientError> {
        if from < self.start {
            return Err(refusal(Reason::OffsetTrimmed, Outcome::DidNotHappen));
        }
        let chunk = self.chunks.iter().rfind(|chunk| chunk.first <= from).unwrap();
        Ok(Chunk { first: from, count: chunk.first.0 + chunk.count - from.0, ..chunk.clone() })
    }
}

impl World {
    fn append(&mut self, topic: Topic, batch: &Bytes) -> Offset {
        let (log, mut stamped) = (&mut self.logs[topic as usize], batch.to_vec());
        let (first, count) = (log.span().end, batch::records(batch).count() as u64);
        batch::stamp(&mut stamped, first, Term(1));
        let timestamp = TimestampMs(self.now.as_millis() as u64);
        log.chunks.push(Chunk { partition: 0, first, count, timestamp, batch: stamped.into() });
        first
    }
}

impl Stage {
    /// Its copies take commands of so many bytes.
    pub fn taking(command_bytes_max: usize) -> Stage {
        Stage(Arc::new(watch::Sender::new(World { command_bytes_max: Some(command_bytes_max), ..World::default() })))
    }

    /// Starts a copy.
    pub fn copy<M: StateMachine>(&self, name: &str, options: MachineOptions) -> Machine<M> {
        self.change(|world| world.lives += 1);
        let setting = Setting {
            copy: name.into(),
            life: self.world().lives,
            topic_id: TOPIC_ID.into(),
            batch_bytes: BATCH_BYTES,
            command_bytes_max: self.world().command_bytes_max.unwrap_or(6),
            timeout: TIMEOUT,
        };
        let seat = Seat { stage: self.clone(), setting, folder: options.folder.clone() };
        let (machine, life) = Machine::start(Box::new(seat), options);
        tokio::spawn(life);
        machine
    }

    pub fn world(&self) -> watch::Ref<'_, World> {
        self.0.borrow()
    }

    pub fn change<T>(&self, change: impl FnOnce(&mut World) -> T) -> T {
        let mut result = None;
        self.0.send_modify(|world| result = Some(change(world)));
        result.unwrap()
    }

    /// As any producer may.
    pub fn produce(&self, batch: BatchBuilder) {
        self.change(|world| world.append(Topic::Log, &batch.build()));
    }

    pub fn span(&self, topic: Topic) -> Range<u64> {
        let span = self.world().logs[topic as usize].span();
        span.start.0..span.end.0
    }

    /// All that was ever appended to the log.
    pub fn entries(&self) -> Vec<Entry> {
        self.world().logs[0].chunks.iter().flat_map(Chunk::records).map(|record| Entry::from(&record)).collect()
    }

    /// For each snapshot that was shared, where it begins in the topic of snapshots.
    pub fn shared(&self) -> Vec<u64> {
        let from = |entry| match entry {
            Entry::Note(Note::Shared { from, .. }) => Some(from),
            _ => None,
        };
        self.entries().into_iter().filter_map(from).collect()
    }

    pub async fn pass(&self, seconds: u32) {
        for _ in 0..(Duration::from_secs(seconds.into()).as_millis() / STEP.as_millis()) {
            settle().await;
            self.change(|world| world.now += STEP);
        }
        settle().await;
    }

    /// Lets time pass until `work` is done, and tells how much did.
    pub async fn timed<T>(&self, work: impl Future<Output = T>) -> (T, Duration) {
        let began = self.world().now;
        tokio::select! {
            biased;
            done = work => (done, self.world().now - began),
            () = self.pass(60) => panic!("it never ends"),
        }
    }

    /// The result of what must not wait for time.
    pub async fn at_once<T>(&self, work: impl Future<Output = T>) -> T {
        let (done, took) = self.timed(work).await;
        assert_eq!(took, Duration::ZERO);
        done
    }

    async fn until(&self, holds: impl FnMut(&World) -> bool) {
        self.0.subscribe().wait_for(holds).await.map(drop).unwrap();
    }
}

impl Seat {
    fn may_use_files(&self) -> io::Result<()> {
        match self.stage.world().locked_out.contains(&self.setting.copy) {
            true => Err(io::Error::other("no permission")),
            false => Ok(()),
        }
    }
}

impl Surroundings for Seat {
    fn setting(&self) -> &Setting {
        &self.setting
    }

    fn append(&self, topic: Topic, batch: Bytes) -> BoxFuture<'_, Result<Offset, ClientError>> {
        let appended = self.stage.change(|world| match world.failures.pop_front() {
            None => Ok(world.append(topic, &batch)),
            Some(failure) => {
                if failure.outcome() == Outcome::MayHaveHappened {
                    world.append(topic, &batch);
                }
                Err(failure)
            }
        });
        ready(appended).boxed()
    }

    fn span(&self, topic: Topic) -> BoxFuture<'_, Result<Range<Offset>, ClientError>> {
        let world = self.stage.world();
        let span = (!world.is_down).then(|| world.logs[topic as usize].span());
        ready(span.ok_or(refusal(Reason::NoQuorum, Outcome::DidNotHappen))).boxed()
    }

    fn follow(&self, topic: Topic, from: Offset) -> BoxStream<'_, Result<Chunk, ClientError>> {
        let read = move |next: Offset| async move {
            let hears = |world: &World| !world.deaf.contains(&self.setting.copy);
            self.stage.until(|world| hears(world) && next < world.logs[topic as usize].span().end).await;
            let read = match self.stage.change(|world| world.read_failure.take()) {
                Some(failure) => Err(failure),
                None => self.stage.world().logs[topic as usize].read(next),
            };
            let count = read.as_ref().map_or(0, |chunk| chunk.count);
            Some((read, next.plus(count)))
        };
        stream::unfold(from, read).boxed()
    }

    fn trim(&self, topic: Topic, offset: Offset) -> BoxFuture<'_, Result<(), ClientError>> {
        self.stage.change(|world| world.logs[topic as usize].start = world.logs[topic as usize].start.max(offset));
        ready(Ok(())).boxed()
    }

    fn load(&self) -> BoxFuture<'_, io::Result<Option<Bytes>>> {
        let file = self.folder.as_ref().and_then(|folder| self.stage.world().files.get(folder).cloned());
        ready(self.may_use_files().map(|()| file)).boxed()
    }

    fn store(&self, file: Vec<u8>) -> BoxFuture<'_, io::Result<bool>> {
        let stored = self.stage.change(|world| match self.folder.clone() {
            None => Ok(false),
            Some(_) if world.full.contains(&self.setting.copy) => Err(io::Error::other("the disk is full")),
            Some(folder) => {
                world.files.insert(folder, file.into());
                Ok(true)
            }
        });
        ready(stored).boxed()
    }

    fn set_aside(&self, offset: u64, evidence: Vec<u8>) -> BoxFuture<'_, io::Result<()>> {
        let set_aside = |world: &mut World| {
            world.evidence.insert(offset, evidence.into());
            world.files.retain(|folder, _| Some(folder) != self.folder.as_ref());
        };
        ready(self.may_use_files().map(|()| self.stage.change(set_aside))).boxed()
    }

    fn aside(&self, work: Box<dyn FnOnce() + Send>) {
        work();
    }

    fn now(&self) -> Duration {
        self.stage.world().now
    }

    fn time_of_day(&self) -> TimestampMs {
        let world = self.stage.world();
        TimestampMs(world.clock_ahead_ms.map_or(3, |ahead| world.now.as_millis() as u64 + ahead))
    }

    fn sleep(&self, time: Duration) -> BoxFuture<'_, ()> {
        let end = self.now() + time;
        self.stage.until(move |world| world.now >= end).boxed()
    }
}
