//! How long history is kept, and the proof that a watch has missed nothing in the history that Balsa compacted by itself.
//!
//! etcd compacts only on request, so its clients expect to resume a quiet watch however old its revision is. A compaction
//! keeps each key's last put, which shows when the key changed, but drops its deletion. So an automatic compaction notes the
//! deleted keys, in a bounded set of prefixes. A prefix may cover keys that were never deleted: that cancels a watch
//! needlessly, but hides no change.
//!
//! A client's compaction and a new history cancel all earlier watches, as in etcd.

use super::range::KeyRange;
use super::store::Keys;
use super::version::Version;
use crate::codec::{ensure, put_numbers, DecodeError, Reader};
use crate::sections::{items, Items, HEAD_LEN};
use balsa_common::limits::{KEYS_DELETED_MAX, KEYS_INLINE_VISITS_MAX};
use balsa_common::shared_map::SharedMap;
use bytes::{BufMut, Bytes, BytesMut};

/// How long history is kept until an operator chooses.
pub const RETENTION_MS_DEFAULT: u64 = 60 * 60 * 1_000;

/// Beyond this number, the most similar prefixes are merged.
pub(super) const PREFIXES_MAX: usize = if cfg!(madsim) { 4 } else { 1_024 };
/// A longer key is cut.
const PREFIX_BYTES_MAX: usize = 128;
/// What all prefixes take in a snapshot.
pub(super) const PREFIXES_LEN_MAX: usize = PREFIXES_MAX * (HEAD_LEN + 8 + PREFIX_BYTES_MAX);

/// The state of automatic compaction, from its first command of feature level 7 on.
#[derive(Clone, Debug)]
pub(super) struct Retention {
    /// Zero: history is compacted only to stay within the quota.
    ms: u64,
    /// No watch resumes from an earlier revision.
    since: i64,
    /// Invariant: for each deletion from `since` on and below the compacted revision, a prefix of its key is here, with that
    /// revision or a later one.
    pub deleted: SharedMap<Bytes, i64>,
}

/// A prefix, and the newest deletion that it stands for.
type Deleted<'a> = (&'a [u8], i64);

impl Keys {
    /// How long history is kept, or zero for as long as the quota allows. `None` until one is set.
    #[must_use]
    pub fn retention_ms(&self) -> Option<u64> {
        self.retention.as_ref().map(|retention| retention.ms)
    }

    /// Whether it is certain that no key of a range has changed from a revision on, up to and including the compacted one.
    #[must_use]
    pub fn is_unchanged(&self, range: &KeyRange, from: i64) -> bool {
        let Some(retention) = self.retention_from(from) else { return false };
        let is_compacted = |version: &&Version| version.mod_revision() <= self.compacted;
        let mut has_key = false;
        for version in self.known_in(range).filter_map(|newest| self.older(newest).find(is_compacted)) {
            if version.mod_revision() >= from {
                return false;
            }
            has_key = true;
        }
        // A key that existed throughout was not deleted, so a lock's waiter never depends on the prefixes.
        if has_key && range.single().is_some() {
            return true;
        }
        let overlaps = |prefix: &[u8]| range.start.starts_with(prefix) || range.contains(prefix);
        !retention.deleted.iter().any(|(prefix, revision)| *revision >= from && overlaps(&prefix[..]))
    }

    /// About how many versions [`Keys::is_unchanged`] visits at most.
    #[must_use]
    pub fn proof_cost(&self, range: &KeyRange, from: i64) -> usize {
        if self.retention_from(from).is_none() {
            return 0;
        }
        let keys = range.select(&self.live).len() + range.select(&self.deleted).len();
        if keys <= KEYS_INLINE_VISITS_MAX && self.known_in(range).all(|it| it.mod_revision() <= self.compacted) {
            return keys;
        }
        keys + self.changes.len()
    }

    fn retention_from(&self, revision: i64) -> Option<&Retention> {
        self.retention.as_ref().filter(|retention| revision >= retention.since)
    }

    pub(super) fn set_retention(&mut self, ms: u64, is_default: bool) {
        match &mut self.retention {
            Some(_) if is_default => {}
            Some(retention) => retention.ms = ms,
            None => self.retention = Some(Retention { ms, since: self.compacted, deleted: SharedMap::default() }),
        }
    }

    /// From now on, no watch resumes from below the compacted revision.
    pub(super) fn forget_deletions(&mut self) {
        if let Some(retention) = &mut self.retention {
            retention.since = self.compacted;
            retention.deleted = SharedMap::default();
        }
    }

    /// Notes the deletions from a revision on that were just compacted. No replica has swept them yet.
    pub(super) fn note_deletions(&mut self, from: i64) {
        let Some(retention) = &mut self.retention else { return };
        let tombstones = self.tombstones.from(&(from, 0));
        let count = tombstones.len() - self.tombstones.from(&(self.compacted, 0)).len();
        if count == 0 {
            return;
        }
        // Going through more would stall the replica, so they count as a deletion of every key.
        if count > KEYS_DELETED_MAX {
            retention.deleted = SharedMap::from_iter([(Bytes::new(), self.compacted - 1)]);
            return;
        }
        let earlier = std::mem::take(&mut retention.deleted);
        let mut deleted: Vec<Deleted<'_>> = earlier.iter().map(|(prefix, revision)| (&prefix[..], *revision)).collect();
        for ((revision, _), tombstone) in tombstones.take(count) {
            let key = tombstone.key();
            deleted.push((&key[..key.len().min(PREFIX_BYTES_MAX)], *revision));
            if deleted.len() == 2 * PREFIXES_MAX {
                merge(&mut deleted);
            }
        }
        merge(&mut deleted);
        let owned = deleted.into_iter().map(|(prefix, revision)| (Bytes::copy_from_slice(prefix), revision));
        retention.deleted = owned.collect();
    }
}

/// Sorts the prefixes and leaves at most [`PREFIXES_MAX`]. The neighbours that share the most bytes become their common prefix,
/// so many deletions in one place leave the other places precise.
fn merge(deleted: &mut Vec<Deleted<'_>>) {
    deleted.sort_unstable_by(|one, other| one.0.cmp(other.0).then(other.1.cmp(&one.1)));
    deleted.dedup_by(|older, newest| older.0 == newest.0);
    if deleted.len() <= PREFIXES_MAX {
        return;
    }
    let mut lengths = Vec::from_iter(deleted.windows(2).map(|pair| common_len(pair[0].0, pair[1].0)));
    lengths.sort_unstable();
    let common_min = lengths[PREFIXES_MAX - 1];
    deleted.dedup_by(|next, kept| {
        let (prefix, revision) = *kept;
        let common = common_len(prefix, next.0);
        if common >= common_min {
            *kept = (&prefix[..common], revision.max(next.1));
        }
        common >= common_min
    });
}

fn common_len(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}

/// The sections of the snapshot.
impl Keys {
    pub(super) fn encode_retention(&self, into: &mut BytesMut) {
        if let Some(retention) = &self.retention {
            put_numbers(into, [retention.ms, retention.since as u64]);
        }
    }

    pub(super) fn decode_retention(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        let ms = reader.u64("retention")?;
        let since = reader.i64("first revision of the deleted prefixes")?;
        ensure((-1..=self.compacted).contains(&since), || format!("revision {since} was never compacted"))?;
        self.retention = Some(Retention { ms, since, deleted: SharedMap::default() });
        Ok(())
    }

    pub(super) fn deleted_prefix_items(&self) -> Items<'_> {
        let deleted = self.retention.iter().flat_map(|retention| retention.deleted.iter());
        items(deleted, |into, (prefix, revision)| {
            into.put_i64_le(*revision);
            into.put_slice(prefix);
        })
    }

    /// Reads to the end.
    pub(super) fn decode_deleted_prefix(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        let revision = reader.i64("revision of a deleted prefix")?;
        let len = reader.unread().len();
        let prefix = Bytes::copy_from_slice(reader.take("deleted prefix", len)?);
        let Some(Retention { since, deleted, .. }) = &mut self.retention else {
            return Err(DecodeError::Contradiction("there are deleted prefixes, but no retention".into()));
        };
        let fits = len <= PREFIX_BYTES_MAX && deleted.len() < PREFIXES_MAX;
        let in_order = deleted.last().is_none_or(|(last, _)| *last < prefix);
        ensure(fits && in_order && (*since..self.compacted).contains(&revision), || {
            format!("the deleted prefix of revision {revision} is out of place")
        })?;
        deleted.insert(prefix, revision);
        Ok(())
    }
}
