//! The outcomes that a partition keeps for retries.
//!
//! Millions of them do not fit into a snapshot. So only the newest are in the state, and older ones are in *pages*: entries
//! of the log, which the state lists. `apply` never reads a page. A node looks there first, and puts what it finds into the
//! request. Nothing is forgotten before its time: at the limit, new requests are refused.

use super::command::{Outcome, SavePage, OUTCOME_LEN};
use crate::codec::{ensure, put_numbers, DecodeError, Reader};
use crate::partition::bound::Bound;
use crate::partition::{IdempotencyKey, PartitionCommand};
use balsa_common::ids::{LogIndex, Offset, TimestampMs};
use balsa_common::limits::{OUTCOMES_IN_STATE_MAX, OUTCOME_PAGES_MAX, OUTCOME_PAGE_LEN};
use balsa_common::results::{Rejection, RuleRejection};
use balsa_group::entry;
use balsa_storage::segments::Needed;
use bytes::{BufMut, Bytes, BytesMut};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const PAGE_LEN: usize = 4 * 8 + 4;
pub(in crate::partition) const LEN_MAX: usize =
    8 + 4 + OUTCOME_PAGES_MAX * PAGE_LEN + 4 + OUTCOMES_IN_STATE_MAX * (8 + OUTCOME_LEN);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OutcomePage {
    pub number: u64,
    pub index: LogIndex,
    /// The end offset at its entry.
    tail: Offset,
    /// When its newest outcome was added.
    newest: TimestampMs,
    /// Identifies its command among those of the entry, which may have a rejected one with the same number.
    checksum: u32,
}

/// What a node sees of a partition's outcomes. Cheap to clone.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct OutcomePages {
    /// Including those that have expired.
    pub saved: u64,
    /// Invariant: ascending by number.
    pub pages: Arc<[OutcomePage]>,
    /// The state has so many outcomes that the oldest should move into a page.
    pub is_page_due: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(in crate::partition) struct Outcomes {
    /// Each with the log time at which it was added.
    newest: BTreeMap<IdempotencyKey, (Outcome, TimestampMs)>,
    /// Invariant: has exactly the keys and times of `newest`.
    by_age: BTreeSet<(TimestampMs, IdempotencyKey)>,
    saved: u64,
    pages: Arc<[OutcomePage]>,
}

impl OutcomePage {
    /// Finds its outcomes in the data of its entry.
    #[must_use]
    pub fn outcomes(&self, entry_data: &Bytes) -> Option<Vec<Outcome>> {
        entry::decode(entry_data)?.commands.into_iter().find_map(|command| {
            match PartitionCommand::decode(&command.bytes) {
                Ok(PartitionCommand::SavePage(page) | PartitionCommand::MovePage(page)) => {
                    (page.checksum() == self.checksum).then_some(page.outcomes)
                }
                _ => None,
            }
        })
    }

    /// Whether only this page keeps older entries on the disks.
    #[must_use]
    pub fn holds_back(&self, records: Needed) -> bool {
        // Entries without records of their own, such as replaced pieces, share an end offset with those that follow.
        let follows_unneeded = records.index < LogIndex(u64::MAX) || self.index <= records.erasure.through;
        self.index < records.index && (self.tail < records.offset || self.tail == records.offset && follows_unneeded)
    }
}

impl OutcomePages {
    /// Adds the pages to what a partition's records need.
    pub(in crate::partition) fn keep(pages: &[OutcomePage], needed: Needed) -> Needed {
        Needed { index: pages.iter().map(|page| page.index).fold(needed.index, LogIndex::min), ..needed }
    }
}

impl Outcomes {
    pub fn get(&self, key: IdempotencyKey) -> Option<Outcome> {
        self.newest.get(&key).map(|(outcome, _)| *outcome)
    }

    /// Those in the state, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = Outcome> + '_ {
        self.by_age.iter().map(|(_, key)| self.newest[key].0)
    }

    pub fn saved(&self) -> u64 {
        self.saved
    }

    pub fn pages(&self) -> &[OutcomePage] {
        &self.pages
    }

    pub fn view(&self) -> OutcomePages {
        let is_page_due = self.newest.len() >= 2 * OUTCOME_PAGE_LEN && self.pages.len() < OUTCOME_PAGES_MAX;
        OutcomePages { saved: self.saved, pages: self.pages.clone(), is_page_due }
    }

    pub fn check_room_for(&self, keys: impl Iterator<Item = IdempotencyKey>) -> Result<(), Rejection> {
        let added = keys.filter(|key| !self.newest.contains_key(key)).count();
        if self.newest.len() + added <= OUTCOMES_IN_STATE_MAX {
            Ok(())
        } else if self.pages.len() < OUTCOME_PAGES_MAX {
            Err(RuleRejection::Outdated.into())
        } else {
            Err(Bound::Outcomes.reached((OUTCOME_PAGES_MAX * OUTCOME_PAGE_LEN) as u64))
        }
    }

    /// It replaces that of an earlier request in its session.
    pub fn add(&mut self, outcome: Outcome, now: TimestampMs) {
        self.remove(outcome.id.key);
        self.newest.insert(outcome.id.key, (outcome, now));
        self.by_age.insert((now, outcome.id.key));
    }

    fn remove(&mut self, key: IdempotencyKey) -> Option<TimestampMs> {
        let (_, added) = self.newest.remove(&key)?;
        self.by_age.remove(&(added, key));
        Some(added)
    }

    pub fn expire(&mut self, now: TimestampMs, period_ms: u64) {
        let is_expired = |added: TimestampMs| now.0 - added.0 > period_ms;
        while let Some(&(_, key)) = self.by_age.first().filter(|(added, _)| is_expired(*added)) {
            self.remove(key);
        }
        // In order, or an older page could show a session's earlier request as its last.
        let expired = self.pages.iter().take_while(|page| is_expired(page.newest)).count();
        if expired > 0 {
            self.pages = self.pages[expired..].into();
        }
    }

    /// After a clock jump, so that it expires nothing.
    pub fn postpone(&mut self, later: impl Fn(TimestampMs) -> TimestampMs) {
        self.newest.values_mut().for_each(|(_, added)| *added = later(*added));
        self.by_age = self.newest.iter().map(|(key, (_, added))| (*added, *key)).collect();
        self.pages = self.pages.iter().map(|page| OutcomePage { newest: later(page.newest), ..*page }).collect();
    }

    /// The oldest outcomes, if a page is due.
    pub fn next_page(&self) -> Option<SavePage> {
        let outcomes = || self.iter().take(OUTCOME_PAGE_LEN).collect();
        self.view().is_page_due.then(|| SavePage { number: self.saved, outcomes: outcomes() })
    }

    /// An outcome that was replaced since the page was made stays in the state, where lookups begin.
    pub fn save(&mut self, page: &SavePage, index: LogIndex, tail: Offset) -> Result<(), Rejection> {
        if page.number != self.saved || self.pages.len() >= OUTCOME_PAGES_MAX {
            return Err(Rejection::Conflict { wanted: page.number, actual: self.saved });
        }
        let mut newest = TimestampMs::ZERO;
        for outcome in &page.outcomes {
            if self.get(outcome.id.key) == Some(*outcome) {
                newest = newest.max(self.remove(outcome.id.key).unwrap_or_default());
            }
        }
        let added = OutcomePage { number: page.number, index, tail, newest, checksum: page.checksum() };
        self.pages = self.pages.iter().copied().chain([added]).collect();
        self.saved += 1;
        Ok(())
    }

    pub fn move_page(&mut self, moved: &SavePage, index: LogIndex, tail: Offset) -> Result<(), Rejection> {
        let wanted = (moved.number, moved.checksum());
        let at =
            self.pages.iter().position(|page| (page.number, page.checksum) == wanted).ok_or(Rejection::NotFound)?;
        let page = &mut Arc::make_mut(&mut self.pages)[at];
        *page = OutcomePage { index, tail, ..*page };
        Ok(())
    }

    pub fn snapshot_bytes(&self) -> usize {
        self.pages.len() * PAGE_LEN + self.newest.len() * (8 + OUTCOME_LEN)
    }

    pub fn encode(&self, into: &mut BytesMut) {
        if self.saved == 0 && self.newest.is_empty() {
            return;
        }
        into.put_u64_le(self.saved);
        into.put_u32_le(self.pages.len() as u32);
        for page in &*self.pages {
            put_numbers(into, [page.number, page.index.0, page.tail.0, page.newest.0]);
            into.put_u32_le(page.checksum);
        }
        into.put_u32_le(self.newest.len() as u32);
        for (outcome, added) in self.newest.values() {
            into.put_u64_le(added.0);
            outcome.encode(into);
        }
    }

    pub fn decode(reader: &mut Reader<'_>, now: TimestampMs, tail: Offset) -> Result<Outcomes, DecodeError> {
        let mut outcomes = Outcomes { saved: reader.u64("saved pages")?, ..Outcomes::default() };
        let mut pages = Vec::<OutcomePage>::new();
        for _ in 0..reader.count("pages of outcomes", OUTCOME_PAGES_MAX, PAGE_LEN)? {
            let page = OutcomePage {
                number: reader.u64("page")?,
                index: LogIndex(reader.u64("index")?),
                tail: Offset(reader.u64("tail")?),
                newest: TimestampMs(reader.u64("log time")?),
                checksum: reader.u32("checksum")?,
            };
            let follows = pages.last().is_none_or(|last| last.number < page.number);
            ensure(follows && page.number < outcomes.saved && page.tail <= tail && page.newest <= now, || {
                format!("page {} of outcomes is out of order or beyond the log", page.number)
            })?;
            pages.push(page);
        }
        outcomes.pages = pages.into();
        for _ in 0..reader.count("outcomes", OUTCOMES_IN_STATE_MAX, 8 + OUTCOME_LEN)? {
            let (added, outcome) = (TimestampMs(reader.u64("log time")?), Outcome::decode(reader)?);
            let follows = outcomes.newest.last_key_value().is_none_or(|(last, _)| *last < outcome.id.key);
            ensure(follows && added <= now && outcome.end() <= tail, || {
                "an outcome is out of order or beyond the log".into()
            })?;
            outcomes.add(outcome, added);
        }
        Ok(outcomes)
    }
}
