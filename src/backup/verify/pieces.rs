//! Checks that the segments of a compacted log contain each piece that its state lists. Pure.

use balsa_common::ids::{LogIndex, Offset};
use balsa_group::machine::StateMachine;
use balsa_state::Machine;
use balsa_storage::inspect::FileDamage;
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;

pub(super) struct PieceCheck {
    /// The entry and the offsets of each piece, ascending by offset.
    pieces: Vec<(LogIndex, Range<Offset>)>,
    /// The entries that are needed and have not been read.
    unseen: BTreeSet<LogIndex>,
}

impl PieceCheck {
    /// Pieces after the entry `through` are not checked: the journal has them.
    pub fn new(state: Option<&Machine>, through: LogIndex) -> PieceCheck {
        let compaction = state.and_then(|state| state.view().partition()?.compaction.clone());
        let pieces = compaction.iter().flat_map(|compaction| compaction.pieces());
        let pieces = Vec::from_iter(pieces.map(|piece| (piece.index, piece.first..piece.end)));
        let unseen = pieces.iter().map(|(index, _)| *index).filter(|index| *index <= through).collect();
        PieceCheck { pieces, unseen }
    }

    pub fn saw(&mut self, index: LogIndex) {
        self.unseen.remove(&index);
    }

    /// Earlier segments are leftovers and do not count. Only a replica that is catching up may lack their pieces.
    pub(crate) fn log_starts_after(&mut self, base: LogIndex, must_be_complete: bool) {
        match must_be_complete {
            true => self.unseen.extend(self.pieces.iter().map(|(index, _)| *index).filter(|index| *index <= base)),
            false => self.unseen.retain(|index| *index > base),
        }
    }

    /// One finding for each run of missing pieces, with its offsets.
    pub fn missing(&self, dir: &Path) -> Vec<(FileDamage, Range<Offset>)> {
        let runs = self.pieces.split(|(index, _)| !self.unseen.contains(index));
        runs.filter_map(|run| {
            let ((index, first), (_, last)) = (run.first()?, run.last()?);
            let what = format!("compacted records are missing or unreadable, starting with entry {index}");
            Some((FileDamage { file: dir.to_owned(), position: 0, what }, first.start..last.end))
        })
        .collect()
    }
}
