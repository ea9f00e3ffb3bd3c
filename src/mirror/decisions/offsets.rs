//! Decides which committed offsets the target may have, so that no consumer skips work after a promotion.
//!
//! A consumer writes its results before it commits. So a *checkpoint* reads the committed offsets first and the high watermarks
//! afterwards, and counts once all copies have reached those. A lower offset is always safe, and counts at once.

use crate::supervisor::Key;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::{Duration, Instant};

const PENDING_MAX: usize = 8;
/// The longest transaction. After that, disk space matters more.
const TRIMS_WAIT: Duration = Duration::from_secs(900);

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Committed {
    pub offset: u64,
    pub metadata: String,
}

pub(crate) type Offsets = BTreeMap<Key, Committed>;
pub(crate) type Groups = BTreeMap<String, Offsets>;

pub(crate) struct Checkpoint {
    pub at: Instant,
    pub groups: Groups,
    /// Kafka Streams trims the input that it has processed, so trims wait for the results too.
    pub starts: BTreeMap<Key, u64>,
    pub ends: BTreeMap<Key, u64>,
}

impl Checkpoint {
    /// It is reached from the beginning.
    pub(crate) fn empty(at: Instant) -> Checkpoint {
        Checkpoint { at, groups: Groups::new(), starts: BTreeMap::new(), ends: BTreeMap::new() }
    }

    fn first_behind(&self, end_of: impl Fn(&Key) -> Option<u64>) -> Option<&Key> {
        self.ends.iter().find(|(key, end)| end_of(key).unwrap_or(0) < **end).map(|(key, _)| key)
    }
}

pub(crate) struct Checkpoints {
    reached: Checkpoint,
    /// Oldest first.
    pending: VecDeque<Checkpoint>,
    /// The results for the target's offsets are there.
    trusts_target: bool,
}

impl Checkpoints {
    pub(crate) fn new(now: Instant) -> Checkpoints {
        Checkpoints { reached: Checkpoint::empty(now), pending: VecDeque::new(), trusts_target: true }
    }

    /// A copy begins again, so no offset is safe before the next checkpoint.
    pub(crate) fn after_reset(now: Instant) -> Checkpoints {
        Checkpoints { trusts_target: false, ..Checkpoints::new(now) }
    }

    /// The same, but the pending checkpoints stay.
    pub(crate) fn distrust(&mut self) {
        (self.reached, self.trusts_target) = (Checkpoint::empty(self.reached.at), false);
    }

    /// A group that was reset or deleted does its work again, so its earlier progress no longer counts.
    pub(crate) fn lower_to(&mut self, latest: &Groups) {
        for (name, offsets) in self.pending.iter_mut().chain([&mut self.reached]).flat_map(|it| &mut it.groups) {
            offsets.retain(|key, committed| {
                let now = latest.get(name).and_then(|offsets| offsets.get(key));
                now.filter(|now| now.offset < committed.offset).into_iter().for_each(|now| committed.clone_from(now));
                now.is_some()
            });
        }
    }

    /// The oldest always stays, or a copy that lags would never reach any.
    pub(crate) fn add(&mut self, checkpoint: Checkpoint) {
        let gap = |at: &usize| self.pending[at + 1].at - self.pending[at - 1].at;
        if self.pending.len() == PENDING_MAX {
            let closest = (1..PENDING_MAX - 1).min_by_key(gap);
            self.pending.remove(closest.unwrap_or(1));
        }
        self.pending.push_back(checkpoint);
    }

    /// Takes the newest checkpoint that the copies have reached. Returns a partition that holds back the next one.
    pub(crate) fn advance(&mut self, end_of: impl Fn(&Key) -> Option<u64>) -> Option<Key> {
        let count = self.pending.iter().rposition(|it| it.first_behind(&end_of).is_none()).map_or(0, |at| at + 1);
        if let Some(newest) = self.pending.drain(..count).next_back() {
            (self.reached, self.trusts_target) = (newest, true);
        }
        self.pending.front()?.first_behind(end_of).cloned()
    }

    pub(crate) fn age(&self, now: Instant) -> Duration {
        now - self.reached.at
    }

    /// How far a copy may follow its source's start.
    pub(crate) fn trim_limit(&self, key: &Key, now: Instant) -> u64 {
        match self.age(now) < TRIMS_WAIT {
            true => self.reached.starts.get(key).copied().unwrap_or(0),
            false => u64::MAX,
        }
    }

    /// The offset for the target, which has the copy `present`. It is within the `log`, if that is known: out of range, a
    /// consumer would jump to the end.
    pub(crate) fn wanted(
        &self,
        (group, key): (&str, &Key),
        latest: &Committed,
        present: Option<&Committed>,
        log: Option<&Range<u64>>,
    ) -> Committed {
        let reached = self.reached.groups.get(group).and_then(|offsets| offsets.get(key));
        let safe = present
            .filter(|_| self.trusts_target)
            .into_iter()
            .chain(reached)
            .max_by_key(|it| it.offset)
            .cloned()
            .unwrap_or_default();
        let Committed { offset, metadata } = if safe.offset < latest.offset { safe } else { latest.clone() };
        Committed { offset: log.map_or(offset, |log| offset.max(log.start).min(log.end)), metadata }
    }
}
