//! Key ranges and range reads: revision, filters and sort order.

use super::budget::Budget;
use super::store::Keys;
use super::version::Version;
use balsa_common::results::KeysRejection;
use balsa_common::shared_map::SharedMap;
use balsa_common::wire::etcd::etcdserverpb::{
    range_request::{SortOrder, SortTarget},
    RangeRequest, RangeResponse, ResponseHeader,
};
use balsa_common::wire::etcd::mvccpb::KeyValue;
use bytes::Bytes;

/// Keys from one on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyRange {
    pub start: Bytes,
    end: End,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum End {
    /// The first one alone.
    Only,
    /// All below this one.
    Before(Bytes),
    /// All there are.
    Open,
}

impl KeyRange {
    /// As requests write it: no end stands for one key, an end of one zero byte for all keys from the start on.
    #[must_use]
    pub fn new(start: &Bytes, end: &Bytes) -> KeyRange {
        let end = match &end[..] {
            [] => End::Only,
            [0] => End::Open,
            _ => End::Before(end.clone()),
        };
        KeyRange { start: start.clone(), end }
    }

    pub(super) fn all() -> KeyRange {
        KeyRange { start: Bytes::new(), end: End::Open }
    }

    /// Whether the range can contain no key.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        matches!(&self.end, End::Before(end) if *end <= self.start)
    }

    /// Its key, if it is for one alone.
    #[must_use]
    pub fn single(&self) -> Option<&Bytes> {
        Some(&self.start).filter(|_| self.end == End::Only)
    }

    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        key >= &self.start[..] && !self.is_behind(key)
    }

    /// Whether a key at or above the start is past the end of the range.
    fn is_behind(&self, key: &[u8]) -> bool {
        match &self.end {
            End::Only => key != &self.start[..],
            End::Before(end) => key >= &end[..],
            End::Open => false,
        }
    }

    /// The versions of a map that are in this range. Their number is known without a scan.
    pub(super) fn select<'a>(
        &self,
        map: &'a SharedMap<Version, ()>,
    ) -> impl ExactSizeIterator<Item = &'a Version> + use<'a> {
        let from_start = map.from(&self.start[..]);
        let len = match &self.end {
            End::Only => usize::from(map.get(&self.start[..]).is_some()),
            End::Before(end) => from_start.len().saturating_sub(map.from(&end[..]).len()),
            End::Open => from_start.len(),
        };
        from_start.take(len).map(|(version, ())| version)
    }
}

impl Keys {
    /// Reads a range as a request says. Header and answer have the revision of the whole; the rest of the header is
    /// another's.
    ///
    /// # Errors
    /// `Compacted` or `FutureRevision` if it is asked for at a revision that can't be read.
    pub fn range(&self, request: &RangeRequest) -> Result<RangeResponse, KeysRejection> {
        self.range_within(request, &mut Budget::of_read(self))
    }

    /// About how many versions [`Keys::range`] visits at most.
    #[must_use]
    pub fn read_cost(&self, request: &RangeRequest) -> usize {
        let Ok(at) = self.readable(request.revision) else { return 0 };
        let range = KeyRange::new(&request.key, &request.range_end);
        let history = at.map_or(0, |at| self.changes_from(at + 1).len() + range.select(&self.deleted).len());
        match range.single() {
            _ if request.count_only => history,
            Some(_) => history + 1,
            None => history + self.count(&range, None).min(scanned_max(request)),
        }
    }

    pub(super) fn range_within(
        &self,
        request: &RangeRequest,
        budget: &mut Budget,
    ) -> Result<RangeResponse, KeysRejection> {
        let at = self.readable(request.revision)?;
        let range = KeyRange::new(&request.key, &request.range_end);
        let header = Some(ResponseHeader { revision: self.revision(), ..ResponseHeader::default() });
        if let Some(revision) = at {
            budget.visit_history(self, &range, revision)?;
        }
        let count = self.count(&range, at) as i64;
        if request.count_only {
            return Ok(RangeResponse { header, count, ..RangeResponse::default() });
        }
        let (limit, most) = (limit_of(request), scanned_max(request));
        let (target, order) = (request.sort_target(), request.sort_order());
        budget.visit(most.min(count as usize))?;
        let mut found = Vec::new();
        for version in self.at(&range, at).take(most).filter(|version| passes(request, version)) {
            found.push(version);
            // This keeps the memory proportional to the limit.
            if let Some(limit) = limit.filter(|limit| found.len() / 4 > *limit) {
                sort(&mut found, target, order);
                found.truncate(limit + 1);
            }
        }
        sort(&mut found, target, order);
        let more = limit.is_some_and(|limit| found.len() > limit);
        found.truncate(limit.unwrap_or(usize::MAX));
        let mut kvs = Vec::with_capacity(found.len());
        for key in &found {
            let answered = to_answer(key, request.keys_only);
            budget.answer(&answered)?;
            kvs.push(answered);
        }
        Ok(RangeResponse { header, kvs, more, count })
    }

    /// The revision at which is read: `None` stands for the newest.
    ///
    /// # Errors
    /// `Compacted` or `FutureRevision`.
    pub fn readable(&self, revision: i64) -> Result<Option<i64>, KeysRejection> {
        match revision {
            ..=0 => Ok(None),
            revision if revision > self.revision() => Err(KeysRejection::FutureRevision),
            revision if revision < self.compacted() => Err(KeysRejection::Compacted),
            revision => Ok(Some(revision).filter(|revision| *revision < self.revision())),
        }
    }
}

fn limit_of(request: &RangeRequest) -> Option<usize> {
    usize::try_from(request.limit).ok().filter(|limit| *limit > 0)
}

/// Without an order, as many keys as are wanted are taken first, and sorted then: as in etcd.
fn scanned_max(request: &RangeRequest) -> usize {
    let needs_all = request.sort_order() == SortOrder::Descend
        || request.sort_order() == SortOrder::Ascend && request.sort_target() != SortTarget::Key
        || has_filters(request);
    limit_of(request).filter(|_| !needs_all).map_or(usize::MAX, |limit| limit.saturating_add(1))
}

fn has_filters(request: &RangeRequest) -> bool {
    let RangeRequest { min_mod_revision, max_mod_revision, min_create_revision, max_create_revision, .. } = request;
    [min_mod_revision, max_mod_revision, min_create_revision, max_create_revision].iter().any(|bound| **bound != 0)
}

fn passes(request: &RangeRequest, key: &Version) -> bool {
    let within = |value: i64, min: i64, max: i64| (min == 0 || value >= min) && (max == 0 || value <= max);
    within(key.mod_revision(), request.min_mod_revision, request.max_mod_revision)
        && within(key.create_revision(), request.min_create_revision, request.max_create_revision)
}

/// Equal ones stay in the order of their keys.
fn sort(found: &mut [&Version], target: SortTarget, order: SortOrder) {
    if order != SortOrder::Descend && target == SortTarget::Key {
        return;
    }
    found.sort_by(|a, b| {
        let ascending = match target {
            SortTarget::Key => a.key().cmp(b.key()),
            SortTarget::Version => a.number().cmp(&b.number()),
            SortTarget::Create => a.create_revision().cmp(&b.create_revision()),
            SortTarget::Mod => a.mod_revision().cmp(&b.mod_revision()),
            SortTarget::Value => a.value().cmp(b.value()),
        };
        if order == SortOrder::Descend {
            ascending.reverse()
        } else {
            ascending
        }
    });
}

/// A key as returned to the client. A keys-only request omits only the value; that etcd 3.7 omits the lease too is its bug #22209.
fn to_answer(key: &Version, key_only: bool) -> KeyValue {
    let mut answered = key.to_wire();
    if key_only {
        answered.value = Bytes::new();
    }
    answered
}
