//! A topic as a table: a [`Fold`] over its records, materialized in a local embedded database.
//!
//! A view is derived from the log, so it is rebuilt if it is damaged or its definition changes. A record's effect and
//! its offset are written atomically, so each record is applied exactly once, even across crashes.
//!
//! In a compacted topic, a fold sees only the records that remain when the view reads them. A view that may have missed a
//! tombstone stops, and is rebuilt when it is opened again.
//!
//! | file | what it does |
//! |---|---|
//! | `store` | the database: checksummed entries, and a digest over all of them |
//! | `ranges` | digests of key ranges, so that a lookup need not verify everything |
//! | `lookups` | answers lookups of other processes |
//! | `table` | applies records to entries, and buffers the changes |
//! | `follow` | reads the topic, and writes the changes |
//! | `folders` | directory layout and locking |

mod folders;
mod follow;
#[cfg(all(unix, not(madsim)))]
mod lookups;
mod ranges;
mod store;
mod table;

pub use follow::ViewOptions;
#[cfg(all(unix, not(madsim)))]
pub use lookups::ask_owner;
pub use store::{Entry, Span};

use super::{Bookmark, Client, ClientError, Reason, Topic};
use crate::Tail;
use balsa_batch::Record;
use balsa_common::ids::Offset;
use balsa_common::watch;
use bytes::Bytes;
use folders::Folders;
use follow::Progress;
use parking_lot::RwLock;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use store::{Reader, State};
use tokio::sync::broadcast;

/// What a view makes of each record.
pub trait Fold: Send + 'static {
    /// Names the view among those of its topic.
    fn name(&self) -> &str;

    /// A free-form description of the fold. If it changes, the view is rebuilt beside the old one and then replaces it.
    fn definition(&self) -> String;

    /// The entry that a record is about; `None` if it is about none.
    fn key(&self, record: &Record) -> Option<Bytes>;

    /// The entry's value after the record; `None` deletes it.
    fn value(&self, before: Option<&[u8]>, record: &Record) -> Option<Bytes>;

    /// Whether of two records about one entry the one with the higher log time counts, in whichever order they come.
    /// They come in another order only from different partitions. At equal times, the higher partition counts.
    fn newest_wins(&self) -> bool {
        false
    }
}

/// The newest value of each key. A record without a value deletes its key; one without a key is passed over.
#[derive(Clone, Copy, Debug, Default)]
pub struct Newest;

impl Fold for Newest {
    fn name(&self) -> &str {
        "newest"
    }

    fn definition(&self) -> String {
        "newest value of each key".into()
    }

    fn key(&self, record: &Record) -> Option<Bytes> {
        record.key.clone()
    }

    fn value(&self, _: Option<&[u8]>, record: &Record) -> Option<Bytes> {
        record.value.clone()
    }

    fn newest_wins(&self) -> bool {
        true
    }
}

/// Why a view can't be had.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ViewError {
    /// Another process has it open.
    #[error("the view in {} is in use by another process", .0.display())]
    InUse(PathBuf),
    /// Its files can't be read or written.
    #[error("cannot read or write the view in {}", .0.display())]
    Files(PathBuf, #[source] io::Error),
    /// The database failed.
    #[error("the view's database failed: {0}")]
    Database(String),
    /// The topic can't be read.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// It stopped following its topic.
    #[error(transparent)]
    Stopped(Arc<ViewError>),
    /// The topic was deleted, and another one has its name.
    #[error("topic {0} was deleted and recreated: open the view again")]
    Replaced(String),
    /// Records that the view has not seen yet were trimmed.
    #[error(
        "partition {partition} of {topic} was trimmed while the view was reading at offset {next}: rebuild the view"
    )]
    Trimmed {
        /// The topic.
        topic: String,
        /// The partition.
        partition: u32,
        /// The first record that is missing.
        next: Offset,
    },
    /// The partition no longer has records that the view has counted. The view is rebuilt when it is opened again.
    #[error("{topic}/{partition} was restored or recovered, and no longer has records that the view has applied")]
    OtherHistory {
        /// The topic.
        topic: String,
        /// The partition.
        partition: u32,
    },
    /// Compaction may have removed tombstones that the view has not seen. The view is rebuilt when it is opened again.
    #[error("{topic}/{partition} was compacted past the view's offset {next}, so the view may have missed deletions")]
    MissedDeletions {
        /// The topic.
        topic: String,
        /// The partition.
        partition: u32,
        /// The first offset that the view has not seen.
        next: Offset,
    },
}

/// One change of an entry; `None` if it was deleted.
pub type Change = (Bytes, Option<Entry>);

/// A view that follows its topic for as long as it lives.
pub struct View {
    client: Client,
    topic: Topic,
    reader: Reader,
    progress: watch::Receiver<Progress>,
    changes: broadcast::WeakSender<Arc<Vec<Change>>>,
    /// Held for reading where all entries have to be of one moment, and for writing while a batch is written.
    moment: Arc<RwLock<()>>,
    folders: Arc<Folders>,
    built_anew: Option<String>,
    follower: follow::Follower,
}

/// Where a view stands.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Standing {
    /// Entries.
    pub entries: u64,
    /// What it has seen of each partition.
    pub partitions: Vec<(u32, Span)>,
}

impl View {
    /// Waits until the view has seen all that was in the topic when this was called. Partitions that the topic has got
    /// since are followed from here on.
    ///
    /// # Errors
    /// If no majority answers, or the topic can't be followed.
    pub async fn reach_end(&self) -> Result<(), ViewError> {
        let topic = newest(&self.client, &self.topic.name).await?;
        if topic.id != self.topic.id {
            return Err(ViewError::Replaced(topic.name));
        }
        self.follower.follow(topic.partitions.len() as u32);
        // The record that replaced a compacted one may be newer than the end that was asked for. Until the view has
        // reached that record, the key would look deleted.
        loop {
            let Progress { state, gaps, .. } = self.progress.borrow().clone();
            if self.reach(&tails(&self.client, &topic, &state).await?).await? == gaps {
                break;
            }
        }
        self.folders.settle(self.standing().partitions.iter().any(|(_, span)| span.from > Offset::ZERO))
    }

    /// Waits until the view has reached these ends. Returns how many gaps it has passed by then.
    async fn reach(&self, ends: &[Extent]) -> Result<u64, ViewError> {
        let wanted: Vec<(u32, Offset)> = (0..).zip(ends.iter().map(|end| end.stable)).collect();
        let mut progress = self.progress.clone();
        let reached = match progress.wait_for(|now| now.failure.is_some() || now.has_reached(&wanted)).await {
            Ok(now) => now.failure.clone().map_or(Ok(now.gaps), Err),
            Err(_) => Err(Arc::new(ViewError::Database("the view's writer exited unexpectedly".into()))),
        };
        reached.map_err(ViewError::Stopped)
    }

    /// Writes what it has seen, and lets go of the view's files.
    pub async fn close(self) {
        self.follower.end().await;
    }

    /// Where it stands now.
    #[must_use]
    pub fn standing(&self) -> Standing {
        let State { entries, partitions, .. } = self.progress.borrow().state.clone();
        Standing { entries, partitions: partitions.into_iter().collect() }
    }

    /// Why an existing view was unusable and had to be rebuilt when it was opened.
    #[must_use]
    pub fn built_anew(&self) -> Option<&str> {
        self.built_anew.as_deref()
    }

    /// An entry, as of now.
    ///
    /// # Errors
    /// If the database fails, or the entry is damaged.
    pub fn get(&self, key: &[u8]) -> Result<Option<Entry>, ViewError> {
        self.reader.get(key)
    }

    /// The entries whose keys begin with `prefix`, ascending by key and all as of one moment, and every change from then
    /// on. `each` ends the list by returning false. Nothing is written meanwhile.
    ///
    /// # Errors
    /// If the database fails, or an entry is damaged.
    pub fn list(&self, prefix: &[u8], mut each: impl FnMut(Bytes, Entry) -> bool) -> Result<Changes, ViewError> {
        let _moment = self.moment.read();
        // The sender goes with the thread that writes: then there are no changes any more.
        let batches = self.changes.upgrade().map_or_else(|| broadcast::channel(1).1, |changes| changes.subscribe());
        let changes = Changes { batches, prefix: prefix.to_vec() };
        for entry in self.reader.scan(prefix) {
            let (key, entry) = entry?;
            if !each(key, entry) {
                break;
            }
        }
        Ok(changes)
    }
}

/// A topic as a majority has it, and not as some node had it a moment ago.
async fn newest(client: &Client, name: &str) -> Result<Topic, ClientError> {
    match client.list_topics().await?.into_iter().find(|topic| topic.name == name) {
        Some(topic) => Ok(topic),
        None => client.describe_topic(name).await, // which says what is wrong
    }
}

/// A partition as the server has it.
struct Extent {
    start: Offset,
    stable: Offset,
    tombstone_horizon: Offset,
    /// The view's bookmark, as the server has checked it.
    bookmark: Bookmark,
}

async fn tails(client: &Client, topic: &Topic, state: &State) -> Result<Vec<Extent>, ViewError> {
    let checked = |partition: u32| async move {
        let given = state.bookmark(partition);
        let other_history = || ViewError::OtherHistory { topic: topic.name.clone(), partition };
        match client.ask_tail((&topic.name, partition), false, Some(given)).await {
            Ok(answer) => Ok(Extent {
                start: Offset(answer.start),
                stable: Tail::from(&answer).stable,
                tombstone_horizon: Offset(answer.tombstone_horizon),
                bookmark: answer.bookmark.map_or(given, Bookmark::from),
            }),
            Err(error) if error.reason() == Some(Reason::OffsetPastTail) => Err(other_history()),
            Err(error) => Err(error.into()),
        }
    };
    futures::future::try_join_all(topic.partitions.iter().map(|one| checked(one.partition))).await
}

/// What changes in a view, behind a list of it.
pub struct Changes {
    batches: broadcast::Receiver<Arc<Vec<Change>>>,
    prefix: Vec<u8>,
}

impl Changes {
    /// The next changes: of each key the newest since the last call. `None` if the view is written no more, which
    /// [`View::reach_end`] explains, or if this reader is too far behind: then the list has to be read again.
    pub async fn next(&mut self) -> Option<Vec<Change>> {
        loop {
            let batch = self.batches.recv().await.ok()?;
            let ours: Vec<Change> = batch.iter().filter(|(key, _)| key.starts_with(&self.prefix)).cloned().collect();
            if !ours.is_empty() {
                return Some(ours);
            }
        }
    }
}

#[cfg(test)]
mod tests;
