//! Chooses where the bulk of large entries is written *in place*, before they commit. `journal::in_place` writes it. Pure.
//!
//! An entry determines the length of its frame, so the frame's position follows from the entries before it. Applying the entry
//! decides only the frame's header and the stamps in its batches. The whole pages between those can be written at once; a flush
//! later writes the other pages. The finished segment is the same either way.
//!
//! Invariant: while the journal refers to bytes here, nothing overwrites, truncates or replaces them. So the caller may
//! [give up places](Segments::give_up_places) at any time, but must neither choose new ones nor roll until the journal has synced
//! the entries that replace those references.

use super::flush::allocation_for;
use super::frame::{self, FrameView};
use super::Segments;
use crate::journal::{InPlace, Place};
use balsa_common::ids::LogIndex;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

/// Direct writes cover whole pages.
const PAGE_BYTES: u64 = 4_096;

/// What is known of an entry's frame before the entry is applied.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FrameShape {
    pub index: LogIndex,
    pub commands: usize,
    pub data_len: usize,
    /// The parts of the data that may be written in place, ascending. Applying must stamp none of them.
    pub records: Vec<Range<usize>>,
}

/// The entries after the journal's base that have a place, ascending.
pub(super) type Places = VecDeque<Placed>;

pub(super) struct Placed {
    place: Arc<Place>,
    /// The position after the entry's frame.
    end: u64,
}

impl Placed {
    pub fn index(&self) -> LogIndex {
        LogIndex(self.place.index)
    }
}

impl Segments {
    /// The fewest bytes of one batch that are written in place.
    #[must_use]
    pub fn in_place_bytes_min(&self) -> usize {
        self.options.in_place_bytes_min
    }

    /// Whether a restart would find the active segment's file. Otherwise the base must move before entries get places.
    #[must_use]
    pub fn has_durable_file(&self) -> bool {
        let active = self.active();
        self.recorded_base > super::open::FOUNDING_INDEX_MAX
            && active.header.is_none()
            && active.summary.first_index() <= self.named_through
    }

    /// The last entry that has a place or is appended. [`Segments::choose_places`] continues after it.
    #[must_use]
    pub fn laid_out_through(&self) -> LogIndex {
        self.laid_out().0
    }

    fn laid_out(&self) -> (LogIndex, u64) {
        let appended = &self.active().summary;
        match self.places.back().filter(|last| last.index() > appended.last_index) {
            Some(last) => (last.index(), last.end),
            None => (appended.last_index, appended.end),
        }
    }

    /// Gives places to the next entries. Those that begin after the segment is full get none, because they may end up in the next.
    ///
    /// # Panics
    /// If the entries do not follow [`Segments::laid_out_through`].
    pub fn choose_places(&mut self, shapes: impl IntoIterator<Item = FrameShape>) -> Option<InPlace> {
        if !self.has_durable_file() || self.resetting.is_some() || self.failed || self.active().is_damaged {
            return None;
        }
        let (mut last, mut end) = self.laid_out();
        let mut places = Vec::new();
        for shape in shapes {
            assert_eq!(shape.index, last.next(), "frames are laid out without gaps");
            if end >= self.options.segment_bytes {
                break;
            }
            let position = end + frame::data_at(shape.commands) as u64;
            last = shape.index;
            end = position + shape.data_len as u64;
            let ranges = Vec::from_iter(shape.records.iter().filter_map(|range| self.whole_pages(position, range)));
            if !ranges.is_empty() {
                let place = Arc::new(Place { index: last.0, position, ranges, synced: Default::default() });
                self.places.push_back(Placed { place: place.clone(), end });
                places.push(place);
            }
        }
        let path = self.active().path.clone();
        (!places.is_empty()).then(|| InPlace { path, allocate_to: allocation_for(end), places })
    }

    /// The part of a range of data at `position` that fills whole pages. Tests with tiny entries get smaller pages.
    fn whole_pages(&self, position: u64, range: &Range<usize>) -> Option<Range<usize>> {
        let page = PAGE_BYTES.min(self.options.in_place_bytes_min as u64 / 2).max(1);
        let start = (position + range.start as u64).next_multiple_of(page);
        let end = (position + range.end as u64) / page * page;
        (start < end).then(|| (start - position) as usize..(end - position) as usize)
    }

    /// The last entry after the journal's base that has a place.
    #[must_use]
    pub fn last_placed(&self) -> Option<LogIndex> {
        self.places.back().map(Placed::index)
    }

    /// Forgets the places of the entries from this index on, which are not appended yet. Returns those entries' indexes.
    pub fn give_up_places(&mut self, from: LogIndex) -> Vec<LogIndex> {
        let kept = self.places.partition_point(|placed| placed.index() < from);
        self.places.drain(kept..).map(|placed| placed.index()).collect()
    }

    /// Checks that a frame, which is about to be appended, is where its place is, and has those bytes unchanged.
    pub(super) fn check_place(&self, view: &FrameView) {
        let Ok(at) = self.places.binary_search_by_key(&view.index, Placed::index) else { return };
        let Placed { place, end } = &self.places[at];
        let frame_end = self.active().summary.end + view.len() as u64;
        let data_at = frame_end - view.data().len() as u64;
        assert_eq!((data_at, frame_end), (place.position, *end), "entry {} is not at its place", view.index);
        for stamp in view.stamps() {
            let is_apart = |range: &Range<usize>| range.end <= stamp.start || stamp.end <= range.start;
            assert!(place.ranges.iter().all(is_apart), "entry {} is stamped in its place", view.index);
        }
    }

    /// The positions that are already synced of the entries in `(after, through]`, ascending.
    pub(super) fn synced_in_place(&self, after: LogIndex, through: LogIndex) -> Vec<Range<u64>> {
        let places = self.places.iter().filter(|placed| after < placed.index() && placed.index() <= through);
        let synced = places.map(|placed| &placed.place).filter(|place| place.synced.get().is_some());
        let positions = synced.flat_map(|place| {
            place.ranges.iter().map(|range| place.position + range.start as u64..place.position + range.end as u64)
        });
        positions.collect()
    }
}
