//! Scrubs cold data in the background, so that damage is found while other nodes still have a good copy.
//!
//! Each tick reads one chunk of one sealed segment, or nothing while the disk has a backlog. A round covers all
//! segments, and rounds start a long interval apart. Progress is kept only in memory, so after a restart scrubbing
//! starts at an arbitrary group.

use super::{Host, Shell};
use crate::machine::StateMachine;
use crate::repair;
use balsa_common::ids::{GroupId, LogIndex};
use balsa_storage::segments::{Scrubbing, SegmentsError};
use slog::warn;

#[derive(Default)]
pub(super) struct Scrub {
    /// The segment that is being read, and the next piece of it unless that is under way.
    at: Option<(GroupId, LogIndex, Option<Scrubbing>)>,
    /// From where on the next segment is looked for; `None` before the first round.
    next: Option<(GroupId, LogIndex)>,
    /// The tick at which the present round began, if it began with the first group.
    begun: Option<u64>,
    /// No round begins before.
    pause_until: u64,
    /// Bytes that were read since the start.
    pub bytes: u64,
}

impl<S: StateMachine> Host<S> {
    /// Reads the next piece, if it is time. To be called in each tick.
    pub fn scrub(&mut self, shell: &mut impl Shell<Machine = S>) {
        let bytes = self.node.options.scrub_tick_bytes;
        let is_behind = self.node.retired || self.node.cap.is_passed() || self.node.cap.is_behind_with_led();
        if bytes == 0 || is_behind || self.node.tick < self.node.scrub.pause_until {
            return;
        }
        if self.node.scrub.at.is_none() {
            self.node.scrub.at = self.next_scrubbed();
        }
        let Some((group, first, piece)) = &mut self.node.scrub.at else { return };
        if let Some(piece) = piece.take() {
            self.node.scrub.bytes += bytes;
            shell.run(repair::scrub(*group, *first, piece, bytes as usize));
        }
    }

    /// The next sealed segment of all groups; `None` at the end of a round.
    fn next_scrubbed(&mut self) -> Option<(GroupId, LogIndex, Option<Scrubbing>)> {
        let scrub = &mut self.node.scrub;
        let any = || {
            let place = self.node.options.replica.seed as usize % self.groups.len().max(1);
            self.groups.keys().nth(place).map(|group| (*group, LogIndex::ZERO))
        };
        let (from_group, from) = scrub.next.or_else(any)?;
        for (group, hosted) in self.groups.range(from_group..) {
            let from = if *group == from_group { from } else { LogIndex::ZERO };
            if let Some((first, piece)) = hosted.segments.scrub(from) {
                scrub.next = Some((*group, first.next()));
                return Some((*group, first, Some(piece)));
            }
        }
        scrub.next = Some((GroupId::CATALOG, LogIndex::ZERO));
        // The first round may have begun anywhere, and is followed by a whole one.
        scrub.pause_until = scrub.begun.map_or(0, |begun| begun + self.node.options.scrub_round_ticks);
        scrub.begun = Some(self.node.tick.max(scrub.pause_until));
        scrub.pause_until = scrub.pause_until.max(self.node.tick + 1);
        None
    }

    /// A piece was read.
    pub(super) fn scrubbed(&mut self, group: GroupId, first: LogIndex, done: Result<Option<Scrubbing>, SegmentsError>) {
        let is_of = |at: &(GroupId, LogIndex, Option<Scrubbing>)| (at.0, at.1) == (group, first);
        if !self.node.scrub.at.as_ref().is_some_and(is_of) {
            return;
        }
        self.node.scrub.at = match done {
            Ok(piece) => piece.map(|piece| (group, first, Some(piece))),
            Err(error) => {
                if let Some(hosted) = self.groups.get_mut(&group) {
                    if hosted.suspect(error.file(), None, &mut self.node) {
                        warn!(self.node.log, "the background scrub found a damaged segment"; "group" => %group, "reason" => %error,
                            "advice" => "it will be repaired automatically; check the disk, and see \
                             `balsa manual troubleshooting/damage`");
                    }
                }
                None
            }
        };
    }
}
