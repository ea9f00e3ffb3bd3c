//! Which of its two forms a state's snapshot has, and the command that changes it.
//!
//! Replicas compare hashes of their snapshots, so all must change the form at the same entry. The form is therefore part
//! of the state, and only the log changes it: **a state is written as sections from its first command of level 7 or
//! later**. No such command is proposed while a node may run an older program. It also follows that the versioned form
//! never has to hold a newer piece of state; an older command that fills one at level 7 changes the form itself.
//! `docs/decisions/0055-snapshots-have-sections.md` gives the reasons.

use balsa_common::ids::Offset;
use balsa_common::level::Level;
use balsa_common::results::CommandResult;
use balsa_group::machine::{Applied, Command};
use bytes::Bytes;

/// Since when snapshots can have sections.
pub(crate) const LEVEL: Level = Level(7);

/// The command that changes the form and nothing else. All machines take it.
pub(crate) const USE_SECTIONS: &[u8] = &[254];

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Form {
    /// That of levels 1 to 6. Every Raft group begins with it, because its replicas create their first base on their
    /// own, and some may not have heard of the cluster's level yet.
    #[default]
    Versioned,
    /// See `sections`.
    Sections,
}

impl Form {
    /// Sees each command before its machine does. Returns the outcome if the machine has nothing left to do.
    ///
    /// The result names the machine's `tail`, because segments take the catalog's revision from its results.
    pub fn follow<C: Command>(&mut self, command: &Bytes, tail: Offset) -> Option<Applied> {
        if command == USE_SECTIONS {
            *self = Form::Sections;
            return Some(CommandResult::Done { value: tail.0, extra: 0 }.into());
        }
        if *self == Form::Versioned && C::level_of(command) >= Some(LEVEL) {
            *self = Form::Sections;
        }
        None
    }

    /// See `StateMachine::upgrade`.
    pub fn upgrade(self) -> Option<Bytes> {
        (self == Form::Versioned).then(|| Bytes::from_static(USE_SECTIONS))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Its commands are their own level.
    struct Levels;

    impl Command for Levels {
        fn level_of(command: &Bytes) -> Option<Level> {
            command.first().map(|level| Level((*level).into()))
        }

        fn adds_data(_: &Bytes) -> bool {
            false
        }

        fn is_vital(_: &Bytes) -> bool {
            false
        }
    }

    #[test]
    fn the_first_command_of_level_7_or_later_changes_the_form_for_good() {
        for level in [7, 8] {
            let mut form = Form::default();
            let mut form_after = |command: &[u8]| {
                assert_eq!(form.follow::<Levels>(&command.to_vec().into(), Offset::ZERO), None);
                form
            };
            assert_eq!(form_after(&[]), Form::Versioned);
            assert_eq!(form_after(&[6]), Form::Versioned);
            assert_eq!(form_after(&[level]), Form::Sections);
            assert_eq!(form_after(&[1]), Form::Sections);
        }
    }
}
