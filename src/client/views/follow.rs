//! Keeps a view up to date. One task per partition reads records, and a single thread applies and writes them.

use super::folders::Folders;
use super::store::{State, Store};
use super::table::Table;
use super::{newest, tails, Change, Fold, View, ViewError};
use crate::subscription::{Mode, Received};
use crate::{Bookmark, Client, ClientError, Reason, Subscription, SubscriptionOptions, Topic};
use balsa_common::backoff::Backoff;
use balsa_common::ids::Offset;
use balsa_common::watch;
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::{broadcast, mpsc, oneshot};
use tokio::task::JoinSet;

/// Answers of each partition read ahead: a topic may have many.
const ANSWERS_AHEAD: usize = 1;
/// Chunks that wait for the thread before readers wait.
const CHUNKS_AHEAD: usize = 4;
/// Writes that a slow reader of changes may be behind.
const WRITES_BEHIND_MAX: usize = 256;

/// Records with the bookmark after them, or why a partition is read no further.
type Read = Result<Received, ViewError>;

/// Where a view stands, as its thread tells.
#[derive(Clone, Default)]
pub(super) struct Progress {
    pub state: State,
    /// How many gaps of compaction it has passed since it was opened.
    pub gaps: u64,
    /// The reason why it stopped.
    pub failure: Option<Arc<ViewError>>,
}

impl Progress {
    pub fn has_reached(&self, wanted: &[(u32, Offset)]) -> bool {
        let next = |partition| self.state.partitions.get(partition).map_or(Offset::ZERO, |span| span.next);
        wanted.iter().all(|(partition, tail)| next(partition) >= *tail)
    }
}

/// What keeps a view up to date; it ends with the view.
pub(super) struct Follower {
    client: Client,
    topic: String,
    /// Invariant: one for each partition from 0 on, so their number says which are read.
    readers: Mutex<JoinSet<()>>,
    /// Where they put what they read. The thread ends once nobody can put anything there.
    chunks: mpsc::Sender<Read>,
    /// Answered when the thread has written all, and ended.
    ended: oneshot::Receiver<()>,
}

impl Follower {
    /// Reads partitions from where the view stands. One that was added to the topic has no span before its first record.
    fn start(&self, state: &State) {
        let mut readers = self.readers.lock();
        for partition in 0..state.partitions.keys().last().map_or(0, |last| last + 1) {
            readers.spawn(self.read(partition, state.bookmark(partition)));
        }
    }

    /// Reads all of `count` partitions; those that are new from their beginning.
    pub fn follow(&self, count: u32) {
        let mut readers = self.readers.lock();
        for partition in readers.len() as u32..count {
            readers.spawn(self.read(partition, Bookmark::default()));
        }
    }

    fn read(&self, partition: u32, from: Bookmark) -> impl Future<Output = ()> + use<> {
        read(self.client.clone(), self.topic.clone(), partition, from, self.chunks.clone())
    }

    /// Writes what has come, and ends.
    pub async fn end(self) {
        let Follower { readers, chunks, ended, .. } = self;
        drop((readers, chunks));
        let _ = ended.await; // a thread that is gone has ended
    }
}

/// Where a view is stored, and whether to rebuild it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ViewOptions {
    /// The directory of all views; each topic has a folder in it.
    pub dir: PathBuf,
    /// Rebuild the view. The old database is kept until the new one has reached the end of the log.
    pub anew: bool,
    /// Only this key will be read, so opening verifies only the entries near it.
    #[doc(hidden)]
    pub only_key: Option<Vec<u8>>,
}

impl ViewOptions {
    /// Views in `dir`.
    pub fn new(dir: impl Into<PathBuf>) -> ViewOptions {
        ViewOptions { dir: dir.into(), anew: false, only_key: None }
    }
}

impl View {
    /// Opens the view that `fold` makes of a topic, and follows the topic from where it stood.
    ///
    /// # Errors
    /// If the topic can't be read, another process has the view, or its files can't be had.
    pub async fn open(client: &Client, topic: &str, fold: impl Fold, options: ViewOptions) -> Result<View, ViewError> {
        let topic = newest(client, topic).await?;
        let (described, name, definition) = (topic.clone(), fold.name().to_owned(), fold.definition());
        let take = move || Folders::take(&options.dir, &described.name, &described.id, &name, &definition);
        let folders = Arc::new(blocking(take).await?);
        let (store, built_anew) = match open_store(client, &topic, &folders, options.anew, options.only_key).await {
            Err(error @ (ViewError::OtherHistory { .. } | ViewError::MissedDeletions { .. })) => {
                (open_store(client, &topic, &folders, true, None).await?.0, Some(error.to_string()))
            }
            opened => opened?,
        };
        let (reader, state) = (store.reader.clone(), store.state.clone());
        let (chunks, chunks_end) = mpsc::channel(CHUNKS_AHEAD);
        let (end, ended) = oneshot::channel();
        let client = client.clone();
        let readers = Mutex::default();
        let follower = Follower { client: client.clone(), topic: topic.name.clone(), readers, chunks, ended };
        follower.start(&state);
        let (told, progress) = watch::channel(Progress { state, gaps: 0, failure: None });
        let (to_readers, _) = broadcast::channel(WRITES_BEHIND_MAX);
        let changes = to_readers.downgrade();
        let moment = Arc::<RwLock<()>>::default();
        let table = Table::new(store, fold);
        let writer = Writer { topic: topic.name.clone(), table, told, changes: to_readers, moment: moment.clone() };
        let held = folders.clone(); // as long as anything is written there
        std::thread::Builder::new()
            .name("view".into())
            .spawn(move || {
                writer.run(chunks_end);
                drop(held);
                let _ = end.send(()); // nobody may wait
            })
            .map_err(|error| ViewError::Database(error.to_string()))?;
        Ok(View { client, topic, reader, progress, changes, moment, folders, built_anew, follower })
    }
}

/// Opens a view's database, and has the server check its bookmarks. Also returns why a new database was necessary.
async fn open_store(
    client: &Client,
    topic: &Topic,
    folders: &Arc<Folders>,
    rebuild: bool,
    only_key: Option<Vec<u8>>,
) -> Result<(Store, Option<String>), ViewError> {
    let ends = tails(client, topic, &State::default()).await?;
    let starts: BTreeMap<u32, Offset> = (0..).zip(ends.iter().map(|end| end.start)).collect();
    let folders = folders.clone();
    let (mut store, reason) = blocking(move || folders.open(&starts, rebuild, only_key.as_deref())).await?;
    let mut state = store.state.clone();
    for (partition, end) in (0..).zip(tails(client, topic, &store.state).await?) {
        state.check_deletions(&topic.name, partition, end.tombstone_horizon)?;
        state.advance(partition, end.bookmark.offset, end.bookmark);
    }
    if state == store.state {
        return Ok((store, reason));
    }
    blocking(move || store.write(std::iter::empty(), state).map(|()| (store, reason))).await
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ViewError> + Send + 'static,
) -> Result<T, ViewError> {
    tokio::task::spawn_blocking(work).await.map_err(|error| ViewError::Database(error.to_string()))?
}

/// Reads one partition for as long as somebody listens, whatever breaks meanwhile.
async fn read(client: Client, topic: String, partition: u32, from: Bookmark, to: mpsc::Sender<Read>) {
    let mut next = from;
    let mut backoff = Backoff::BACKGROUND;
    loop {
        let before = next.offset;
        let error = match read_on(&client, &topic, partition, &mut next, &to).await {
            Ok(()) => return,
            Err(error) => error,
        };
        // A node that is behind does not know a new partition yet.
        if !error.is_passing() && !matches!(error, ClientError::NoSuchPartition { .. }) {
            let failure = match error.reason() {
                Some(Reason::OffsetTrimmed) => ViewError::Trimmed { topic, partition, next: next.offset },
                Some(Reason::OffsetPastTail) => ViewError::OtherHistory { topic, partition },
                _ => ViewError::Client(error),
            };
            let _ = to.send(Err(failure)).await; // if nobody listens, the view is gone
            return;
        }
        if next.offset != before {
            backoff.reset();
        }
        backoff.wait().await;
    }
}

async fn read_on(
    client: &Client,
    topic: &str,
    partition: u32,
    next: &mut Bookmark,
    to: &mpsc::Sender<Read>,
) -> Result<(), ClientError> {
    let options =
        SubscriptionOptions { partitions: Some(vec![partition]), follow: true, ..SubscriptionOptions::default() };
    let mode = Mode { answers_ahead: ANSWERS_AHEAD, reports_gaps: true, is_sparse: false };
    let mut records = Subscription::start(client, (topic, None), (options, [(partition, *next)].into()), mode).await?;
    while let Some(received) = records.receive().await.transpose()? {
        *next = received.bookmark;
        if to.send(Ok(received)).await.is_err() {
            break;
        }
    }
    Ok(())
}

/// The thread that alone writes a view.
struct Writer<F> {
    topic: String,
    table: Table<F>,
    told: watch::Sender<Progress>,
    changes: broadcast::Sender<Arc<Vec<Change>>>,
    moment: Arc<RwLock<()>>,
}

impl<F: Fold> Writer<F> {
    fn run(mut self, mut chunks: mpsc::Receiver<Read>) {
        while let Some(first) = chunks.blocking_recv() {
            if let Err(failure) = self.take(first, &mut chunks) {
                self.told.send_modify(|progress| progress.failure = Some(Arc::new(failure)));
                return;
            }
        }
    }

    /// Applies what has come, and writes it.
    fn take(&mut self, first: Read, chunks: &mut mpsc::Receiver<Read>) -> Result<(), ViewError> {
        let mut next = Some(first);
        let mut failure = None;
        while let Some(chunk) = next {
            match chunk.and_then(|received| self.table.skip_gap(&self.topic, &received).map(|()| received)) {
                Ok(Received { chunk, bookmark, .. }) => self.table.apply(&chunk, bookmark)?,
                Err(error) => {
                    failure = Some(error);
                    break;
                }
            }
            next = if self.table.is_full(self.changes.receiver_count() > 0) { None } else { chunks.try_recv().ok() };
        }
        let _moment = self.moment.write();
        let (state, changes) = self.table.write(self.changes.receiver_count() > 0)?;
        if !changes.is_empty() {
            let _ = self.changes.send(Arc::new(changes)); // a reader that just went is fine
        }
        self.told.send_replace(Progress { state, gaps: self.table.gaps, failure: None });
        failure.map_or(Ok(()), Err)
    }
}
