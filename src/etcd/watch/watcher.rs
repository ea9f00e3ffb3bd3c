//! One watch, and the events of its next response.

use balsa_budget::Reservation;
use balsa_common::limits::{KEYS_HELD_BYTES_MAX, KEYS_INLINE_VISITS_MAX};
use balsa_common::wire::etcd::mvccpb::{event::EventType, Event};
use balsa_server::service::ResponseSize;
use balsa_state::keys::{Change, KeyRange, Keys};
use bytes::Bytes;
use prost::Message;
use std::sync::Arc;

/// Bytes of events in one response, unless those of one revision are more: they are sent together.
const ANSWER_BYTES: usize = 64 << 10;

/// One watch.
#[derive(Clone)]
pub(super) struct Watcher {
    pub range: KeyRange,
    /// As the request had it.
    pub range_end: Bytes,
    /// The first revision that it may not have been told; those that are news it will be.
    pub next: i64,
    pub without_puts: bool,
    pub without_deletions: bool,
    pub with_previous: bool,
    pub in_fragments: bool,
    pub wants_progress: bool,
    /// It was told of something since the last time for progress.
    pub is_told: bool,
    pub _memory: Arc<Reservation>,
}

/// The events of whole revisions.
pub(super) struct Collected {
    /// `None` if they are too large for one response.
    pub events: Option<Vec<Event>>,
    /// Their size when encoded.
    pub bytes: usize,
    /// The last revision that was visited.
    pub through: i64,
}

impl ResponseSize for Collected {
    /// Small events take more memory before they are encoded than afterwards.
    fn encoded_bytes(&self) -> usize {
        self.events.as_ref().map_or(0, |events| self.bytes + events.capacity() * size_of::<Event>())
    }
}

impl Watcher {
    /// Whether reading on leads through a revision with too many changes for a network thread.
    pub fn meets_wide_revision(&self, keys: &Keys) -> bool {
        let mut changes = keys.changes_from(self.next);
        let mut skip = || changes.nth(KEYS_INLINE_VISITS_MAX).map(|change| change.mod_revision());
        skip().is_some_and(|revision| skip() == Some(revision))
    }

    /// The next events: of `news`, or else of the history in `keys`.
    pub fn collect(&self, keys: &Keys, news: Option<&[&Change]>) -> Collected {
        let (mut events, mut bytes) = (Vec::with_capacity(1), 0);
        let (mut through, mut revision) = (keys.revision(), self.next);
        let read = news.is_none().then(|| keys.changes_from(self.next));
        let news = news.into_iter().flatten().copied().filter(|change| change.mod_revision() >= self.next);
        for (visits, change) in read.into_iter().flatten().chain(news).enumerate() {
            let is_next_revision = std::mem::replace(&mut revision, change.mod_revision()) < change.mod_revision();
            if is_next_revision && (bytes >= ANSWER_BYTES || visits >= KEYS_INLINE_VISITS_MAX) {
                through = change.mod_revision() - 1;
                break;
            }
            if let Some(event) = self.event(change, keys) {
                bytes += event.encoded_len();
                events.push(event);
            }
        }
        // A deletion with its previous values can be as large as all keys.
        Collected { events: (bytes <= KEYS_HELD_BYTES_MAX || self.in_fragments).then_some(events), bytes, through }
    }

    /// A change as this watch is told of it, if it is.
    fn event(&self, change: &Change, keys: &Keys) -> Option<Event> {
        let deleted = change.is_deletion();
        let is_filtered = if deleted { self.without_deletions } else { self.without_puts };
        if is_filtered || !self.range.contains(change.key()) {
            return None;
        }
        let kind = if deleted { EventType::Delete } else { EventType::Put };
        let prev_kv = if self.with_previous { keys.before(change) } else { None };
        Some(Event { r#type: kind as i32, kv: Some(change.to_wire()), prev_kv })
    }
}
