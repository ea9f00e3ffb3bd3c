//! Shared code for the state machines whose log only lagging replicas read: the keys and the consumer groups.
//!
//! It defines how commands advance the offset and how much log is retained, and ensures that a rejected command has no
//! effect.
//!
//! The offsets of such a log are *steps*. An accepted command takes one step, plus one per [`STEP_BYTES`] of its size.
//! The log therefore retains about the same number of bytes regardless of command size.

use super::codec::DecodeError;
use super::form::Form;
use super::loading::describe;
use balsa_common::ids::Offset;
use balsa_common::level::Level;
use balsa_common::limits::SNAPSHOT_CHUNK_BYTES;
use balsa_common::results::{CommandResult, Rejection};
use balsa_group::machine::{Applied, Chunks, Command, EntryStamp, Loader, StateMachine};
use bytes::{Bytes, BytesMut};
use std::sync::Arc;

/// Steps behind the newest one that the log keeps, some 10 MiB. Replicas that lag more are sent a snapshot.
const STEPS_KEPT: u64 = if cfg!(madsim) { 50 } else { 10_000 };
/// So much of a command takes another step.
const STEP_BYTES: usize = 1 << 10;

/// A command's result value, and the response for its sender.
pub(crate) type Decided = Result<(u64, Bytes), Rejection>;

/// How the state of such a machine is written down.
pub trait SteppedSnapshot: Sized {
    /// How the state is called in errors.
    const NAME: &'static str;

    /// Appends the snapshot: equal states give equal bytes.
    fn encode(&self, into: &mut BytesMut);

    /// How many bytes that takes, about.
    fn bytes(&self) -> usize;

    /// Reads a snapshot.
    ///
    /// # Errors
    /// If the bytes are none: see [`DecodeError`].
    fn decode(snapshot: &Bytes) -> Result<Self, DecodeError>;

    /// See [`StateMachine::is_large`].
    fn is_large(&self) -> bool;

    /// The bytes that `encode` appends, in chunks that end with the first item that reaches `chunk_bytes`.
    fn chunks(&self, chunk_bytes: usize) -> Chunks<'_>;

    /// Reads those chunks. The new state may share equal parts with an `older` one.
    fn loader(older: Option<Arc<Self>>) -> Box<dyn Loader<Self>>;

    /// Since which level there is such a form of snapshot.
    fn level_of(snapshot: &Bytes) -> Level;
}

/// The state of such a machine, as an immutable snapshot. Clones share all unchanged parts.
pub trait SteppedState: SteppedSnapshot + Clone + Default + Send + Sync + 'static {
    type Command: Command;

    fn decode_command(command: &Bytes) -> Result<Self::Command, DecodeError>;

    /// Takes note of the log's time and term. These count even if the command is refused.
    fn advance(&mut self, place: EntryStamp);

    /// Whether [`SteppedState::decide`] may refuse this command of so many bytes after it has changed something.
    fn may_end_half_way(&self, _command: &Self::Command, _bytes: usize) -> bool {
        false
    }

    /// Carries out a command, at the step that it takes.
    ///
    /// # Errors
    /// If it is refused.
    fn decide(&mut self, place: EntryStamp, command: Self::Command) -> Decided;

    /// A command was refused, and what it changed is undone.
    fn refused(&mut self, _rejection: Rejection) {}

    fn steps(&self) -> u64;

    fn set_steps(&mut self, steps: u64);

    fn form(&self) -> Form;

    fn form_mut(&mut self) -> &mut Form;
}

/// The machine that applies commands to such a state.
#[derive(Clone, Debug, Default)]
pub struct SteppedMachine<S>(Arc<S>);

impl<S> From<S> for SteppedMachine<S> {
    fn from(state: S) -> SteppedMachine<S> {
        SteppedMachine(Arc::new(state))
    }
}

impl<S: SteppedState> StateMachine for SteppedMachine<S> {
    type Command = S::Command;
    type View = Arc<S>;

    fn apply(&mut self, place: EntryStamp, command: &Bytes) -> Applied {
        let state = Arc::make_mut(&mut self.0);
        let steps = state.steps();
        if let Some(applied) = state.form_mut().follow::<S::Command>(command, Offset(steps)) {
            return applied;
        }
        state.advance(place);
        let bytes = command.len();
        let Ok(command) = S::decode_command(command) else {
            return CommandResult::Rejected(Rejection::Malformed).into();
        };
        state.set_steps(steps + 1 + (bytes / STEP_BYTES) as u64);
        let before = state.may_end_half_way(&command, bytes).then(|| state.clone());
        match state.decide(place, command) {
            Ok((value, answer)) => {
                Applied { answer, ..CommandResult::Stepped { value, tail: Offset(state.steps()) }.into() }
            }
            Err(rejection) => {
                before.into_iter().for_each(|before| *state = before);
                state.set_steps(steps);
                state.refused(rejection);
                CommandResult::Rejected(rejection).into()
            }
        }
    }

    fn level_of_snapshot(snapshot: &Bytes) -> Level {
        S::level_of(snapshot)
    }

    fn log_start(&self) -> Offset {
        Offset(self.0.steps().saturating_sub(STEPS_KEPT))
    }

    fn tail(&self) -> Offset {
        Offset(self.0.steps())
    }

    fn snapshot(&self) -> Bytes {
        let mut into = BytesMut::new();
        self.0.encode(&mut into);
        into.freeze()
    }

    fn snapshot_bytes(&self) -> usize {
        self.0.bytes()
    }

    fn is_large(&self) -> bool {
        self.0.is_large()
    }

    fn chunks(&self) -> Chunks<'_> {
        self.0.chunks(SNAPSHOT_CHUNK_BYTES)
    }

    fn has_readers(&self) -> bool {
        false
    }

    fn upgrade(&self) -> Option<Bytes> {
        self.0.form().upgrade()
    }

    fn restore(snapshot: &Bytes) -> Result<SteppedMachine<S>, String> {
        S::decode(snapshot).map(SteppedMachine::from).map_err(describe::<S>)
    }

    fn view(&self) -> Arc<S> {
        self.0.clone()
    }
}
