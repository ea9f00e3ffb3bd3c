//! Finds the aborted transactions that overlap a range of offsets.

use super::{TransactionCommand, Transactions};
use crate::partition::PartitionCommand;
use balsa_batch as batch;
use balsa_common::ids::{LogIndex, Offset, ProducerId};
use balsa_common::limits::{ABORT_PAGES_MAX, ABORT_PAGE_LEN};
use balsa_group::entry;
use balsa_storage::segments::ReadBatch;
use bytes::Bytes;
use std::ops::Range;

/// The producer's transactional batches between `first` and `marker` are aborted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Abort {
    pub producer: ProducerId,
    pub first: Offset,
    pub marker: Offset,
}

/// An entry that contains aborts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AbortPage {
    pub index: LogIndex,
    /// The lowest `first` among them.
    pub(super) first: Offset,
    pub(super) last_marker: Offset,
}

impl Abort {
    #[must_use]
    pub fn overlaps(&self, offsets: &Range<Offset>) -> bool {
        self.first < offsets.end && self.marker >= offsets.start
    }

    #[must_use]
    pub fn covers(&self, read: &ReadBatch) -> bool {
        (self.first..self.marker).contains(&read.base_offset)
            && batch::is_transactional(&read.batch)
            && batch::peek(&read.batch).is_some_and(|summary| summary.producer_id == self.producer.0 as i64)
    }
}

impl AbortPage {
    pub(super) fn of(index: LogIndex, aborts: &[Abort]) -> Option<AbortPage> {
        Some(AbortPage {
            index,
            first: aborts.iter().map(|abort| abort.first).min()?,
            last_marker: aborts.last()?.marker,
        })
    }

    /// Finds its aborts in the data of its entry.
    #[must_use]
    pub fn aborts(&self, entry_data: &Bytes) -> Option<Vec<Abort>> {
        entry::decode(entry_data)?.commands.into_iter().find_map(|command| {
            match PartitionCommand::decode(&command.bytes) {
                Ok(PartitionCommand::Transaction(TransactionCommand::StoreAborts(aborts))) => {
                    (AbortPage::of(self.index, &aborts) == Some(*self)).then_some(aborts)
                }
                _ => None,
            }
        })
    }
}

impl Transactions {
    /// The aborts in the state that overlap the offsets, and the pages that may contain more.
    #[must_use]
    pub fn aborts_in(&self, offsets: &Range<Offset>) -> (Vec<Abort>, Vec<AbortPage>) {
        let aborts = self.aborts.from(&offsets.start).map(|(_, abort)| *abort).filter(|abort| abort.overlaps(offsets));
        let pages = self.pages.from(&offsets.start).map(|(_, page)| *page).filter(|page| page.first < offsets.end);
        (aborts.collect(), pages.collect())
    }

    /// The aborts that should move into pages, oldest first. The newest stay, so readers near the end read no page.
    #[must_use]
    pub fn pages_due(&self) -> Vec<Vec<Abort>> {
        let count = (self.aborts.len() / ABORT_PAGE_LEN).saturating_sub(1).min(ABORT_PAGES_MAX - self.pages.len());
        let mut aborts = self.aborts.values().copied();
        (0..count).map(|_| aborts.by_ref().take(ABORT_PAGE_LEN).collect()).collect()
    }
}
