//! Reads the keys of locks and elections again and again, for commands that act on their present state.
//!
//! Every state comes from a linearizable read, which an isolated or frozen node cannot answer, so the client leaves such a
//! node. A watch only says when to read early. Its events are never used, because they may be old.

use balsa_client::{ClientError, KeyEntry, KeyEvent, KeyRange, Keys};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::JoinHandle;

/// The longest time between two reads of few keys.
const READ_INTERVAL: Duration = Duration::from_secs(1);
/// The interval grows by [`READ_INTERVAL`] for this many keys, to limit the load.
const KEYS_PER_INTERVAL: usize = 10_000;

pub(super) struct Observer {
    keys: Keys,
    range: KeyRange,
    /// How many keys the last read found.
    count: usize,
    changed: Arc<Notify>,
    watching: JoinHandle<()>,
}

impl Observer {
    pub fn start(keys: Keys, prefix: &str) -> Observer {
        let range = KeyRange::prefix(prefix.to_owned());
        let changed = Arc::new(Notify::new());
        let watching = tokio::spawn(watch(keys.clone(), range.clone(), changed.clone()));
        Observer { keys, range, count: 0, changed, watching }
    }

    /// See [`read_all`].
    pub async fn read(&mut self) -> Result<Vec<KeyEntry>, ClientError> {
        let entries = read_all(&self.keys, self.range.clone()).await?;
        self.count = entries.len();
        Ok(entries)
    }

    pub fn interval(&self) -> Duration {
        READ_INTERVAL * (1 + self.count / KEYS_PER_INTERVAL) as u32
    }

    /// Waits until it is time to read again.
    pub async fn due(&self) {
        let pause = self.interval() / 20;
        tokio::time::sleep(pause).await;
        let _ = tokio::time::timeout(self.interval() - pause, self.changed.notified()).await;
    }
}

impl Drop for Observer {
    fn drop(&mut self) {
        self.watching.abort();
    }
}

/// All keys of a range at one revision, in order.
pub(super) async fn read_all(keys: &Keys, range: KeyRange) -> Result<Vec<KeyEntry>, ClientError> {
    let mut pages = keys.pages(range, None, None);
    let mut entries = Vec::new();
    while let Some(page) = pages.next().await? {
        entries.extend(page);
    }
    Ok(entries)
}

async fn watch(keys: Keys, range: KeyRange, changed: Arc<Notify>) {
    loop {
        let mut watch = keys.watch(range.clone(), None);
        while let Ok(events) = watch.next().await {
            if events.iter().any(may_be_of_contender) {
                changed.notify_one();
            }
        }
        // The reads report an error that lasts.
        tokio::time::sleep(READ_INTERVAL).await;
    }
}

fn may_be_of_contender(event: &KeyEvent) -> bool {
    match event {
        KeyEvent::Put { key, .. } => key.lease != 0,
        KeyEvent::Deleted { previous: Some(previous), .. } => previous.lease != 0,
        _ => true,
    }
}

/// Those of the ordered `entries` that are below `NAME/`.
pub(super) fn below<'a>(entries: &'a [KeyEntry], name: &[u8]) -> &'a [KeyEntry] {
    let prefix = [name, b"/"].concat();
    let rest = &entries[entries.partition_point(|entry| entry.key[..] < prefix[..])..];
    &rest[..rest.partition_point(|entry| entry.key.starts_with(&prefix))]
}
