//! The environment of a simulated copy. It queues the copy's requests, and the run submits them to the core world.
//!
//! Failures are handled as in the real client: a request that did not happen is retried for a while, and one that may
//! have happened is reported.

use crate::core::guests::{Heard, What, Wish};
use crate::core::Chance;
use balsa_client::machine::surroundings::{Setting, Surroundings, Topic};
use balsa_client::{Chunk, ClientError, Outcome, Reason};
use balsa_common::ids::{GroupId, Offset, TimestampMs};
use balsa_common::results::CommandResult;
use balsa_group::effects::{Answer, ProposeError};
use balsa_state::partition::command::{AppendCommand, PartitionCommand};
use bytes::Bytes;
use futures::channel::oneshot;
use futures::future::{self, BoxFuture, Either};
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, TryStreamExt};
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const ATTEMPTS: u32 = 30;
const SILENCE: Duration = Duration::from_secs(1);
/// A reader that finds nothing new asks again after so many microseconds.
const READ_AGAIN_US: Range<u64> = 2_000..30_000;

pub struct Papers {
    pub now_us: u64,
    pub wishes: Vec<Wish>,
    pub chance: Chance,
    nodes: u32,
    /// Who was last seen to lead, by [`Topic`].
    leaders: [u32; 2],
}

#[derive(Clone)]
pub struct Desk(Arc<Mutex<Papers>>);

impl Desk {
    pub fn new(chance: Chance, nodes: u32) -> Desk {
        Desk(Arc::new(Mutex::new(Papers { now_us: 0, wishes: Vec::new(), chance, nodes, leaders: [1; 2] })))
    }

    pub fn papers(&self) -> MutexGuard<'_, Papers> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn within(&self, range: Range<u64>) -> u64 {
        self.papers().chance.within(range)
    }

    pub fn one_in(&self, count: u64) -> bool {
        self.within(0..count) == 0
    }

    pub async fn sleep(&self, time: Duration) {
        let (over, woken) = oneshot::channel();
        self.papers().wishes.push(Wish::Sleep { time_us: time.as_micros() as u64, over });
        let _ = woken.await; // the world is dropped last
    }

    /// For a number of microseconds in this range.
    pub async fn pause(&self, time_us: Range<u64>) {
        self.sleep(Duration::from_micros(self.within(time_us))).await;
    }

    fn any_node(&self) -> u32 {
        let nodes = self.papers().nodes;
        1 + self.within(0..nodes.into()) as u32
    }

    fn post(&self, node: u32, topic: Topic, what: What) -> oneshot::Receiver<Heard> {
        let (heard, answer) = oneshot::channel();
        self.papers().wishes.push(Wish::Ask { node, group: GroupId(1 + topic as u64), what, heard });
        answer
    }

    /// `None` if nothing is heard.
    async fn ask(&self, node: u32, topic: Topic, what: What) -> Option<Heard> {
        match future::select(self.post(node, topic, what), self.sleep(SILENCE).boxed()).await {
            Either::Left((heard, _)) => heard.ok(),
            Either::Right(_) => None,
        }
    }

    /// Asks the leader. What is harmless is asked again even if it may have happened.
    async fn agree(
        &self,
        topic: Topic,
        harmless: bool,
        what: impl Fn() -> What,
    ) -> Result<(Answer, Offset), ClientError> {
        for _ in 0..ATTEMPTS {
            let node = self.papers().leaders[topic as usize];
            let (in_doubt, hint) = match self.ask(node, topic, what()).await {
                Some(Heard::Told(Answer::Failed(ProposeError::NotLeader { leader, .. }), _)) => (false, leader),
                Some(Heard::Told(Answer::Failed(error), _)) => (error.may_have_happened(), None),
                Some(Heard::Told(answer, start)) => return Ok((answer, start)),
                Some(_) => (false, None),
                None => (true, None),
            };
            let next = hint.map_or_else(|| self.any_node(), |leader| leader.node().0);
            self.papers().leaders[topic as usize] = next;
            if in_doubt && !harmless {
                return Err(refused(Reason::TimedOut, Outcome::MayHaveHappened, "the response was lost"));
            }
            self.pause(if hint.is_some() { 1_000..20_000 } else { 20_000..200_000 }).await;
        }
        Err(refused(Reason::NoLeader, Outcome::DidNotHappen, "no leader was found"))
    }

    async fn read(&self, topic: Topic, from: Offset) -> Result<Vec<Chunk>, ClientError> {
        loop {
            // A node that stands still keeps the request, and its reader goes elsewhere.
            let mut answer = self.post(self.any_node(), topic, What::Read(from));
            self.pause(READ_AGAIN_US).await;
            let batches = match answer.try_recv() {
                Ok(Some(Heard::Read(batches))) => batches,
                Ok(Some(Heard::Trimmed)) => {
                    return Err(refused(Reason::OffsetTrimmed, Outcome::DidNotHappen, "trimmed"))
                }
                _ => continue,
            };
            let chunks = batches.into_iter().map(|read| {
                let (first, end) = (read.base_offset.max(from), read.base_offset.plus(read.count.into()));
                Chunk { partition: 0, first, count: end.0 - first.0, timestamp: read.timestamp, batch: read.batch }
            });
            return Ok(chunks.collect());
        }
    }
}

fn refused(reason: Reason, outcome: Outcome, message: &str) -> ClientError {
    ClientError::Refused { reason, outcome, message: message.into(), leader: None, wanted: 0, limit: 0 }
}

/// A copy's folder, which outlives it.
pub type File = Arc<Mutex<Option<Bytes>>>;

pub struct Post {
    pub desk: Desk,
    pub setting: Setting,
    pub file: File,
}

impl Post {
    fn file(&self) -> MutexGuard<'_, Option<Bytes>> {
        self.file.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Surroundings for Post {
    fn setting(&self) -> &Setting {
        &self.setting
    }

    fn append(&self, topic: Topic, batch: Bytes) -> BoxFuture<'_, Result<Offset, ClientError>> {
        Box::pin(async move {
            let append = PartitionCommand::Append(AppendCommand { expected_offset: None, fence: None, batch }).encode();
            match self.desk.agree(topic, false, || What::Command(append.clone())).await? {
                (Answer::Applied { result: CommandResult::Appended { offset, .. }, .. }, _) => Ok(offset),
                (other, _) => unreachable!("an unconditional append returned {other:?}"),
            }
        })
    }

    fn span(&self, topic: Topic) -> BoxFuture<'_, Result<Range<Offset>, ClientError>> {
        Box::pin(async move {
            match self.desk.agree(topic, true, || What::Tail).await? {
                (Answer::ReadAt { tail, .. }, start) => Ok(start.min(tail)..tail),
                (other, _) => unreachable!("a request for the end offset returned {other:?}"),
            }
        })
    }

    fn follow(&self, topic: Topic, from: Offset) -> BoxStream<'_, Result<Chunk, ClientError>> {
        let reads = stream::try_unfold(from, move |from| async move {
            let chunks = self.desk.read(topic, from).await?;
            let next = chunks.last().map_or(from, |last| last.first.plus(last.count));
            Ok::<_, ClientError>(Some((stream::iter(chunks).map(Ok), next)))
        });
        reads.try_flatten().boxed()
    }

    fn trim(&self, topic: Topic, offset: Offset) -> BoxFuture<'_, Result<(), ClientError>> {
        let trim = move || What::Command(PartitionCommand::TrimTo { offset }.encode());
        self.desk.agree(topic, true, trim).map(|trimmed| trimmed.map(drop)).boxed()
    }

    fn load(&self) -> BoxFuture<'_, io::Result<Option<Bytes>>> {
        future::ok(self.file().clone()).boxed()
    }

    fn store(&self, file: Vec<u8>) -> BoxFuture<'_, io::Result<bool>> {
        Box::pin(async move {
            self.desk.pause(100..30_000).await;
            *self.file() = Some(file.into());
            Ok(true)
        })
    }

    fn set_aside(&self, _: u64, _: Vec<u8>) -> BoxFuture<'_, io::Result<()>> {
        *self.file() = None;
        future::ok(()).boxed()
    }

    fn aside(&self, work: Box<dyn FnOnce() + Send>) {
        work();
    }

    fn now(&self) -> Duration {
        Duration::from_micros(self.desk.papers().now_us)
    }

    fn time_of_day(&self) -> TimestampMs {
        TimestampMs(self.now().as_millis() as u64)
    }

    fn sleep(&self, time: Duration) -> BoxFuture<'_, ()> {
        self.desk.sleep(time).boxed()
    }
}
