//! Small records that lookups have found lately. To read one again would take its whole batch, perhaps from the disk.
//!
//! A committed record never changes, but it can be removed. So it counts only while its partition has removed no others.

use balsa_common::ids::Offset;
use balsa_state::partition::PartitionView;
use balsa_storage::segments::Needed;
use balsa_storage::segments::ReadBatch;
use parking_lot::{Mutex, MutexGuard};

/// A key has one slot, and displaces whatever is there. Together they take under 20 MB.
const SLOTS: usize = if cfg!(madsim) { 4 } else { 8 << 10 };
const BATCH_BYTES_MAX: usize = 1 << 10;

/// It changes whenever a trim or a compaction pass removes records.
pub(super) type Removals = (Offset, Needed, Option<Offset>);

pub(super) fn removals(view: &PartitionView) -> Removals {
    (view.start, view.needed(), view.compaction.as_ref().map(|it| it.clean))
}

/// Which record is meant.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Place {
    /// Of the replica's index.
    pub owner: u64,
    pub removals: Removals,
    pub hash: u64,
    pub offset: Offset,
}

/// A committed record, as a batch of its own.
#[derive(Clone)]
pub(super) struct Committed {
    pub read: ReadBatch,
    pub is_tombstone: bool,
}

struct Slot {
    place: Place,
    key: Box<[u8]>,
    record: Committed,
}

#[derive(Default)]
pub(super) struct RecentRecords(Mutex<Vec<Option<Box<Slot>>>>);

impl RecentRecords {
    fn slots(&self) -> MutexGuard<'_, Vec<Option<Box<Slot>>>> {
        self.0.lock()
    }

    pub fn get(&self, place: Place, key: &[u8]) -> Option<Committed> {
        let slots = self.slots();
        let slot = slots.get(place.slot())?.as_ref()?;
        (slot.place == place && *slot.key == *key).then(|| slot.record.clone())
    }

    pub fn put(&self, place: Place, key: &[u8], record: &Committed) {
        if record.read.batch.len() > BATCH_BYTES_MAX {
            return;
        }
        let slot = Slot { place, key: key.into(), record: record.clone() };
        let mut slots = self.slots();
        slots.resize_with(SLOTS, || None);
        slots[place.slot()] = Some(Box::new(slot));
    }
}

impl Place {
    fn slot(&self) -> usize {
        (self.hash ^ self.owner) as usize % SLOTS
    }
}
