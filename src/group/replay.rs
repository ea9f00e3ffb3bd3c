//! Recomputes a past state from an earlier snapshot and the entries in between.
//!
//! State machines are deterministic, so the outcome is the state that the replica had at that index. The original
//! results are stored with the entries and compared with the new ones. If they differ, the state is not used.

use super::entry;
use super::machine::{EntryStamp, StateMachine};
use super::membership;
use balsa_storage::journal::base::Base;
use balsa_storage::segments::{EntryKind, Frame};
use raft::eraftpb::ConfState;

/// A state on its way.
pub struct Replay<S> {
    pub(super) machine: S,
    pub(super) conf_state: ConfState,
}

impl<S: StateMachine> Replay<S> {
    /// Begins with what a segment begins with.
    ///
    /// # Errors
    /// If its state can't be read.
    pub fn begin(base: &Base) -> Result<Replay<S>, String> {
        Ok(Replay { machine: S::restore(&base.state)?, conf_state: base.conf_state.clone() })
    }

    /// Applies what was committed next once more.
    ///
    /// # Errors
    /// If a command has another result now.
    pub fn apply(&mut self, frame: &Frame) -> Result<(), String> {
        match frame.kind {
            EntryKind::Empty => return Ok(()),
            EntryKind::ConfChange => {
                self.conf_state = membership::behind_change(&self.conf_state, &frame.data);
                return Ok(());
            }
            EntryKind::Commands => {}
        }
        let Frame { index, term, timestamp, .. } = *frame;
        let place = EntryStamp { index, term, timestamp };
        let commands = entry::decode(&frame.data).map(|payload| payload.commands).unwrap_or_default();
        let results = commands.iter().map(|command| self.machine.apply(place, &command.bytes).result);
        match results.eq(frame.items.iter().map(|item| item.result)) {
            true => Ok(()),
            false => Err(format!("a command of entry {index} gave a different result on replay")),
        }
    }

    /// What the log amounts to now. `at` has the numbers of the last entry that was applied.
    pub fn end(self, at: &Base) -> Base {
        let Replay { machine, conf_state } = self;
        Base { state: machine.base_state(), tail: machine.tail(), conf_state, ..at.clone() }
    }
}
