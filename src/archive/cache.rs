//! Downloads that readers share, by the hash of their contents.
//!
//! A download continues if its reader stops waiting, and stays until it has been read or [`RESERVED_FOR`] has passed. Otherwise
//! a Fetch of many partitions would evict its own blocks before it came back for them.

use super::bucket::Fault;
use super::locked;
use balsa_common::background;
use balsa_state::partition::Extent;
use bytes::Bytes;
use futures::channel::oneshot;
use futures::future::{FutureExt, Shared};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const RESERVED_FOR: Duration = Duration::from_secs(3);
/// For this long, an unread block leaves only if no other can. A slow consumer takes seconds to come back.
const EXPECTED_FOR: Duration = Duration::from_secs(30);
/// A reader that needs longer for a block gains nothing from reading ahead.
const JUST_READ: Duration = Duration::from_secs(2);
/// Readers get the same failure for this long, so that they do not flood a failing store.
const FAILURE_KEPT_FOR: Duration = Duration::from_secs(1);
const IDLE_MAX: Duration = Duration::from_secs(60);
const SLOT_BYTES: u64 = 512;
const DOWNLOADS_AT_ONCE: usize = 64;

type Hash = [u8; 32];
/// The outcome, and when it arrived.
pub(super) type Download = Shared<oneshot::Receiver<(Result<Bytes, Fault>, Instant)>>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    Now,
    /// A reader will come back for it.
    Soon,
    /// A reader will probably get there. Such blocks take at most half of the cache, and of the downloads.
    Ahead,
}

pub(super) struct Cache {
    capacity: u64,
    slots: Mutex<Slots>,
    /// Each running download has a clone.
    running: Arc<()>,
}

#[derive(Default)]
struct Slots {
    by_hash: BTreeMap<Hash, Slot>,
    /// Least recently used first.
    order: BTreeMap<u64, Hash>,
    uses: u64,
    bytes: u64,
}

struct Slot {
    download: Download,
    bytes: u64,
    last_use: u64,
    used_at: Instant,
    read_at: Option<Instant>,
}

impl Slot {
    fn outcome(&self) -> Option<(Result<Bytes, Fault>, Instant)> {
        self.download.clone().now_or_never()?.ok()
    }

    fn is_awaited(&self, patience: Duration) -> bool {
        self.outcome().is_none_or(|(result, at)| result.is_ok() && self.read_at.is_none() && at.elapsed() < patience)
    }

    fn has_expired(&self) -> bool {
        self.outcome().is_some_and(|(result, at)| result.is_err() && at.elapsed() >= FAILURE_KEPT_FOR)
    }
}

impl Slots {
    fn remove(&mut self, hash: &Hash) -> Option<Slot> {
        let slot = self.by_hash.remove(hash)?;
        self.order.remove(&slot.last_use);
        self.bytes -= slot.bytes;
        Some(slot)
    }

    fn insert(&mut self, hash: Hash, slot: Slot) {
        (self.uses, self.bytes) = (self.uses + 1, self.bytes + slot.bytes);
        self.order.insert(self.uses, hash);
        self.by_hash.insert(hash, Slot { last_use: self.uses, used_at: Instant::now(), ..slot });
    }

    /// `None` if too much is reserved.
    fn shrink_to(&mut self, bytes: u64) -> Option<()> {
        while self.bytes > bytes {
            let oldest = |patience| self.order.values().find(|hash| !self.by_hash[*hash].is_awaited(patience));
            let oldest = *oldest(EXPECTED_FOR).or_else(|| oldest(RESERVED_FOR))?;
            self.remove(&oldest);
        }
        Some(())
    }

    fn reserved_bytes(&self) -> u64 {
        self.by_hash
            .values()
            .filter(|slot| slot.read_at.is_none() && slot.is_awaited(EXPECTED_FOR))
            .map(|slot| slot.bytes)
            .sum()
    }
}

impl Cache {
    pub fn new(capacity: u64) -> Cache {
        Cache { capacity, slots: Mutex::default(), running: Arc::default() }
    }

    pub fn was_just_read(&self, extent: Extent) -> bool {
        locked(&self.slots)
            .by_hash
            .get(&extent.hash.0)
            .and_then(|slot| slot.read_at)
            .is_some_and(|at| at.elapsed() < JUST_READ)
    }

    /// Frees what no reader has asked for lately.
    pub fn drop_idle(&self) {
        let mut slots = locked(&self.slots);
        let old = slots.order.values().take_while(|hash| slots.by_hash[*hash].used_at.elapsed() >= IDLE_MAX);
        let idle = Vec::from_iter(old.filter(|hash| !slots.by_hash[*hash].is_awaited(EXPECTED_FOR)).copied());
        idle.iter().for_each(|hash| drop(slots.remove(hash)));
    }

    /// Joins or starts a download. `None` if there is no space for it now.
    pub fn load<F>(&self, extent: Extent, need: Need, download: impl FnOnce() -> F) -> Option<Download>
    where
        F: Future<Output = Result<Bytes, Fault>> + Send + 'static,
    {
        let (mut slots, bytes) = (locked(&self.slots), extent.len + SLOT_BYTES);
        let mut slot = match slots.remove(&extent.hash.0).filter(|slot| !slot.has_expired()) {
            Some(slot) => slot,
            None if Arc::strong_count(&self.running) > DOWNLOADS_AT_ONCE >> u8::from(need == Need::Ahead) => {
                return None
            }
            None if need == Need::Ahead && slots.reserved_bytes() + bytes > self.capacity / 2 => return None,
            None => {
                slots.shrink_to(self.capacity.saturating_sub(bytes))?;
                let ((done, outcome), download, running) = (oneshot::channel(), download(), self.running.clone());
                background::spawn(async move {
                    let _ = done.send((download.await, Instant::now()));
                    drop(running);
                });
                Slot { download: outcome.shared(), bytes, last_use: 0, used_at: Instant::now(), read_at: None }
            }
        };
        slot.read_at = (need == Need::Now).then(Instant::now).or(slot.read_at);
        let download = slot.download.clone();
        slots.insert(extent.hash.0, slot);
        Some(download)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a download starts, and `None` if it is refused. It completes only if the block is needed now.
    async fn starts(cache: &Cache, block: u8, need: Need) -> Option<bool> {
        let mut has_started = false;
        let download = cache.load(Extent::of(0, &[block; SLOT_BYTES as usize]), need, || {
            has_started = true;
            async move {
                if need == Need::Now {
                    Ok(Bytes::new())
                } else {
                    std::future::pending().await
                }
            }
        })?;
        if need == Need::Now {
            assert!(download.await.unwrap().0.is_ok());
        }
        Some(has_started)
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_block_leaves_unless_it_is_still_being_downloaded() {
        let cache = Cache::new(100 * SLOT_BYTES);
        for (block, need) in [(1, Need::Soon), (2, Need::Now), (3, Need::Now)] {
            starts(&cache, block, need).await;
        }
        tokio::time::sleep(IDLE_MAX).await;
        starts(&cache, 2, Need::Now).await;
        cache.drop_idle();
        for (block, is_new) in [(1, false), (2, false), (3, true)] {
            assert_eq!(starts(&cache, block, Need::Soon).await, Some(is_new), "{block}");
        }
    }

    #[tokio::test]
    async fn the_least_recently_read_block_leaves_but_none_that_a_reader_awaits() {
        let cache = Cache::new(4 * SLOT_BYTES);
        for (block, is_new) in [(1, true), (2, true), (1, false), (3, true), (1, false), (2, true)] {
            assert_eq!(starts(&cache, block, Need::Now).await, Some(is_new), "{block}");
        }
        assert_eq!(starts(&cache, 4, Need::Ahead).await, Some(true));
        assert_eq!(starts(&cache, 5, Need::Ahead).await, None, "half is left for readers that wait");
        assert_eq!(starts(&cache, 5, Need::Soon).await, Some(true));
        assert_eq!(starts(&cache, 6, Need::Now).await, None);
        assert_eq!(starts(&cache, 4, Need::Soon).await, Some(false));
    }
}
