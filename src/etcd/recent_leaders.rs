//! Who led an election at a revision. Finding out scans its whole queue, so the observers on a node share the results.

use super::queue::Queue;
use balsa_common::wire::etcd::mvccpb::KeyValue;
use balsa_state::keys::Keys;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;

const KEPT_MAX: usize = 1_024;
/// A larger result is not kept.
const RESULT_BYTES_MAX: usize = 16 << 10;

/// By revision and the queue's prefix.
#[derive(Default)]
pub(super) struct RecentLeaders(Mutex<BTreeMap<(i64, Bytes), Option<KeyValue>>>);

impl RecentLeaders {
    /// `revision` must be readable in `keys`.
    pub fn at(&self, queue: &Queue, keys: &Keys, revision: i64) -> Option<KeyValue> {
        let (kept, id) = (|| self.0.lock(), (revision, queue.prefix().clone()));
        if let Some(known) = kept().get(&id) {
            return known.clone();
        }
        let first = queue.first(keys, Some(revision));
        if id.1.len() + first.as_ref().map_or(0, |it| it.key.len() + it.value.len()) <= RESULT_BYTES_MAX {
            let mut kept = kept();
            if kept.len() >= KEPT_MAX {
                kept.pop_first();
            }
            kept.insert(id, first.clone());
        }
        first
    }
}
