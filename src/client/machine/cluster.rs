//! A copy's production environment: the topics of a cluster, a local directory, and tokio.

use super::error::{ErrorKind, MachineError};
use super::folder::Folder;
use super::handle::{lock, Machine, MachineOptions};
use super::surroundings::{Setting, Surroundings, Topic};
use super::StateMachine;
use crate::Tail;
use crate::{
    self as client, AppendConditions, Bookmark, Chunk, Client, ClientError, NewTopic, Outcome, ReadFrom, Reason,
    Retention, Subscription, SubscriptionOptions,
};
use balsa_common::clock::Clock;
use balsa_common::ids::{Offset, TimestampMs};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, TryFutureExt};
use parking_lot::Mutex;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A stalled node delays its readers' calls for this long.
const SILENCE: Duration = Duration::from_secs(2);
/// What a batch takes beside its one command, at most.
const FRAMING_BYTES: usize = 256;

impl<M: StateMachine> Machine<M> {
    /// Starts a copy of the machine whose log is `topic`, and waits until it has reached the log's end. The topic and
    /// `topic.snapshots` are created if they are missing. The copy runs until its last handle is dropped.
    ///
    /// # Errors
    /// If the cluster refuses or can't be reached, a topic has a retention, compaction or several partitions, another
    /// copy has the folder, or the copy stops on its way: see [`Machine::stopped`].
    pub async fn open(client: &Client, topic: &str, options: MachineOptions) -> Result<Machine<M>, MachineError> {
        let log = fitting(client, topic).await?;
        let snapshots = fitting(client, &snapshots_of(topic)).await?;
        let mut cluster = Cluster::new(client, &log);
        cluster.setting.batch_bytes = cluster.setting.batch_bytes.min(half_a_batch(&snapshots));
        if let Some(path) = options.folder.clone() {
            let (fresh, shown) = (cluster.setting.copy.clone(), path.display().to_string());
            let taken = blocking(move || Folder::take(&path, fresh)).await;
            let folder =
                taken.map_err(|cause| MachineError::new(ErrorKind::Unfit, format!("directory {shown}: {cause}")))?;
            cluster.setting.copy.clone_from(&folder.name);
            cluster.folder = Some(Arc::new(folder));
        }
        let (machine, life) = Machine::start(Box::new(cluster), options);
        tokio::spawn(life);
        machine.catch_up().await?;
        Ok(machine)
    }
}

impl Client {
    /// A copy of the machine `M`, without a folder: [`Machine::open`] with the default options.
    ///
    /// # Errors
    /// As [`Machine::open`].
    pub async fn machine<M: StateMachine>(&self, topic: &str) -> Result<Machine<M>, MachineError> {
        Machine::open(self, topic, MachineOptions::default()).await
    }
}

fn snapshots_of(topic: &str) -> String {
    format!("{topic}.snapshots")
}

/// A topic that allows large batches does not raise the limit on commands.
fn half_a_batch(topic: &client::Topic) -> usize {
    topic.batch_bytes_allowed().min(balsa_common::limits::BATCH_BYTES_DEFAULT) / 2
}

/// The topic, created if need be. Copies that start together all try that.
async fn fitting(client: &Client, name: &str) -> Result<client::Topic, MachineError> {
    let deadline = Instant::now() + client.options().timeout;
    let topic = loop {
        // Unlike one node's description, the list is never behind.
        if let Some(topic) = client.list_topics().await?.into_iter().find(|topic| topic.name == name) {
            break topic;
        }
        match client.create_topic(name, &NewTopic::default()).await {
            Ok(topic) => return Ok(topic),
            Err(error) if Instant::now() > deadline => return Err(error.into()),
            Err(error) if error.reason() == Some(Reason::TopicExists) => break client.describe_topic(name).await?,
            Err(error) if error.outcome() == Outcome::MayHaveHappened => {}
            Err(error) => return Err(error.into()),
        }
    };
    let unfit = |message: String| Err(MachineError::new(ErrorKind::Unfit, message));
    if topic.partitions.len() != 1 {
        return unfit(format!(
            "topic {name} has {} partitions; a state machine needs exactly one",
            topic.partitions.len()
        ));
    }
    if topic.retention != Retention::default() {
        return unfit(format!(
            "topic {name} has a retention limit, which could delete commands that are in no snapshot yet; remove the \
             limit"
        ));
    }
    if topic.is_compacted() {
        return unfit(format!(
            "topic {name} is compacted, but a state machine needs every record; turn compaction off"
        ));
    }
    Ok(topic)
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}

pub struct Cluster {
    client: Client,
    /// By [`Topic`].
    names: [String; 2],
    setting: Setting,
    folder: Option<Arc<Folder>>,
    began: Instant,
    /// The first offset of the chunk that was last read from the log, and the bookmark after it.
    last_read: Mutex<Option<(Offset, Bookmark)>>,
    gap: Mutex<Option<Range<Offset>>>,
}

impl Cluster {
    pub fn new(client: &Client, log: &client::Topic) -> Cluster {
        let setting = Setting {
            copy: format!("{:012x}", rand::random::<u64>() >> 16),
            topic_id: log.id.clone(),
            life: rand::random(),
            batch_bytes: half_a_batch(log),
            command_bytes_max: (2 * half_a_batch(log)).saturating_sub(FRAMING_BYTES),
            timeout: client.options().timeout,
        };
        let names = [log.name.clone(), snapshots_of(&log.name)];
        Cluster {
            client: client.clone(),
            names,
            setting,
            folder: None,
            began: Instant::now(),
            last_read: Mutex::default(),
            gap: Mutex::default(),
        }
    }

    fn name(&self, topic: Topic) -> &str {
        &self.names[topic as usize]
    }

    /// Refuses a chunk of the log that follows a gap of compaction: copies that applied the missing commands have another state.
    fn check_continues(&self, expected: Offset, chunk: &Chunk, cleaned_up_to: Offset) -> Result<(), ClientError> {
        if chunk.first == expected || expected >= cleaned_up_to {
            return Ok(());
        }
        *lock(&self.gap) = Some(expected..chunk.first);
        let (name, wanted, limit) = (self.name(Topic::Log), expected.0, chunk.first.0);
        let message = format!("compaction removed offset {wanted} of {name}; a state machine needs every command");
        let (reason, outcome) = (Reason::OffsetTrimmed, Outcome::DidNotHappen);
        Err(ClientError::Refused { reason, outcome, message, leader: None, wanted, limit })
    }

    /// `None` without a folder.
    async fn in_folder<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Folder) -> io::Result<T> + Send + 'static,
    ) -> io::Result<Option<T>> {
        let Some(folder) = self.folder.clone() else { return Ok(None) };
        let named =
            |folder: &Folder, error: io::Error| io::Error::other(format!("{}: {error}", folder.path().display()));
        blocking(move || work(&folder).map(Some).map_err(|error| named(&folder, error))).await
    }
}

impl Surroundings for Cluster {
    fn setting(&self) -> &Setting {
        &self.setting
    }

    fn append(&self, topic: Topic, batch: Bytes) -> BoxFuture<'_, Result<Offset, ClientError>> {
        async move { Ok(self.client.append(self.name(topic), 0, batch, &AppendConditions::default()).await?.offset) }
            .boxed()
    }

    fn span(&self, topic: Topic) -> BoxFuture<'_, Result<Range<Offset>, ClientError>> {
        // A query must not be answered from a state that the log no longer leads to.
        let bookmark = lock(&self.last_read).filter(|_| topic == Topic::Log).map(|(_, bookmark)| bookmark);
        let dense_from = self.gap().filter(|_| topic == Topic::Log).map_or(Offset::ZERO, |gap| gap.end);
        let tail = self.client.ask_tail((self.name(topic), 0), false, bookmark);
        tail.map_ok(move |ends| Offset(ends.start).max(dense_from)..Tail::from(&ends).stable).boxed()
    }

    fn gap(&self) -> Option<Range<Offset>> {
        lock(&self.gap).clone()
    }

    fn follow(&self, topic: Topic, from: Offset) -> BoxStream<'_, Result<Chunk, ClientError>> {
        let known = lock(&self.last_read)
            .filter(|(first, after)| from == after.offset || (*first < from && from < after.offset));
        let bookmarks = known.map(|(_, after)| (0, after.moved(from, after.hash))).into_iter().collect();
        let (partitions, first, from) = (Some(vec![0]), from, ReadFrom::Offset(from));
        let options =
            SubscriptionOptions { partitions, from, follow: true, silence: SILENCE, ..SubscriptionOptions::default() };
        let next = move |(mut records, expected): (Subscription, Offset)| async move {
            let Some(received) = records.receive().await.transpose()? else { return Ok(None) };
            let chunk = received.chunk;
            if topic == Topic::Log {
                self.check_continues(expected, &chunk, received.cleaned_up_to)?;
                *lock(&self.last_read) = records.bookmark(0).map(|after| (chunk.first, after));
            }
            let end = chunk.first.plus(chunk.count);
            Ok::<_, ClientError>(Some((chunk, (records, end))))
        };
        // A snapshot names its log by itself.
        let opened = match topic {
            Topic::Log => {
                Subscription::open_pinned(&self.client, self.name(topic), &self.setting.topic_id, options, bookmarks)
                    .boxed()
            }
            Topic::Snapshots => Subscription::open_reporting_gaps(&self.client, self.name(topic), options).boxed(),
        };
        opened.map_ok(move |records| stream::try_unfold((records, first), next)).try_flatten_stream().boxed()
    }

    fn trim(&self, topic: Topic, offset: Offset) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            self.client.check_topic_is(self.name(Topic::Log), &self.setting.topic_id).await?;
            self.client.trim(self.name(topic), 0, offset).await.map(drop)
        })
    }

    fn load(&self) -> BoxFuture<'_, io::Result<Option<Bytes>>> {
        self.in_folder(Folder::load).map_ok(|file| file.flatten().map(Bytes::from)).boxed()
    }

    fn store(&self, file: Vec<u8>) -> BoxFuture<'_, io::Result<bool>> {
        self.in_folder(move |folder| folder.store(&file)).map_ok(|stored| stored.is_some()).boxed()
    }

    fn set_aside(&self, offset: u64, evidence: Vec<u8>) -> BoxFuture<'_, io::Result<()>> {
        self.in_folder(move |folder| folder.set_aside(offset, &evidence)).map_ok(drop).boxed()
    }

    fn aside(&self, work: Box<dyn FnOnce() + Send>) {
        tokio::task::spawn_blocking(work);
    }

    fn now(&self) -> Duration {
        self.began.elapsed()
    }

    fn time_of_day(&self) -> TimestampMs {
        Clock::default().now()
    }

    fn sleep(&self, time: Duration) -> BoxFuture<'_, ()> {
        tokio::time::sleep(time).boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ClientOptions;

    #[tokio::test]
    async fn a_copy_has_a_name_of_its_own_the_clients_timeout_and_files_only_in_a_folder() {
        let unasked = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let options = ClientOptions { timeout: Duration::from_secs(77), ..ClientOptions::default() };
        let client = Client::connect(vec![unasked.local_addr().unwrap().to_string()], options).unwrap();
        let (name, id, partitions, created) = ("log".into(), "its id".into(), Vec::new(), TimestampMs::ZERO);
        let log = client::Topic::new(name, id, partitions, 4_096, created, 1);
        let [mut one, other] = [(); 2].map(|()| Cluster::new(&client, &log));
        assert_ne!(one.setting.copy, other.setting.copy);
        let Setting { topic_id, batch_bytes, command_bytes_max, timeout, .. } = one.setting();
        assert_eq!((&**topic_id, *batch_bytes, *command_bytes_max, timeout.as_secs()), ("its id", 2_048, 3_840, 77));
        assert_eq!((one.store(b"state".into()).await.unwrap(), one.load().await.unwrap()), (false, None));

        let path = std::env::temp_dir().join(format!("balsa-cluster-folder-{}", std::process::id()));
        one.folder = Some(Arc::new(Folder::take(&path, "one".into()).unwrap()));
        assert_eq!(
            (one.store(b"state".into()).await.unwrap(), one.load().await.unwrap()),
            (true, Some("state".into()))
        );
        one.set_aside(7, b"wrong".into()).await.unwrap();
        assert_eq!(
            (one.load().await.unwrap(), std::fs::read(path.join("differed-at-7")).unwrap()),
            (None, b"wrong".into())
        );
        std::fs::remove_dir_all(&path).unwrap();
        let failed = one.store(b"state".into()).await.unwrap_err().to_string();
        assert!(failed.starts_with(&format!("{}: ", path.display())), "{failed}");
    }
}
