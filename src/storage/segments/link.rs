//! Checks that an entry continues the log, given a summary of the log before it (a base without the state). Pure.
//!
//! It compares the entry's index, term, time and offsets with the preceding ones, and recomputes the hash chain from
//! its contents. Checksums show only that bytes are unchanged; this check shows that they belong at this place.

use super::frame::FrameView;
use crate::journal::base::Base;
use balsa_common::ids::{Digest, GroupId, LogIndex, Offset, Term, TimestampMs};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Link {
    group: GroupId,
    pub index: LogIndex,
    term: Term,
    tail: Offset,
    timestamp: TimestampMs,
    chain: Digest,
}

impl Link {
    /// The end of what a base covers.
    pub fn behind(group: GroupId, base: &Base) -> Link {
        let Base { index, term, tail, timestamp, chain, .. } = *base;
        Link { group, index, term, tail, timestamp, chain }
    }

    /// Moves on behind the next entry.
    ///
    /// # Errors
    /// If it is not the next one; says why, and does not move.
    pub fn follow(&mut self, frame: &FrameView) -> Result<(), &'static str> {
        self.check(frame)?;
        let FrameView { index, term, timestamp, .. } = *frame;
        let tail = frame.stated_tail(self.group).unwrap_or(self.tail);
        *self = Link { index, term, timestamp, tail, chain: frame.chain(), ..*self };
        Ok(())
    }

    fn check(&self, frame: &FrameView) -> Result<(), &'static str> {
        if frame.index != self.index.next() {
            return Err("the frame's index is out of sequence");
        }
        if frame.term < self.term || frame.timestamp < self.timestamp {
            return Err("the frame's term or time is lower than the previous frame's");
        }
        match frame.is_linked(self.tail, self.chain) {
            true => Ok(()),
            false => Err("the entry does not match the hash chain"),
        }
    }
}
