//! The interface between a group and its state machine, and the framing of commands inside a Raft entry.
//!
//! A state machine is pure: its next state depends only on its current state, the command, and the command's place in
//! the log. It uses no clock, no randomness and no hash map order, so that all replicas stay identical.

use balsa_common::ids::{Digest, LogIndex, Offset, Term, TimestampMs};
use balsa_common::level::Level;
use balsa_common::limits::COMMAND_BYTES_MAX;
use balsa_common::results::CommandResult;
use balsa_storage::journal::base::WITHOUT_STATE;
use balsa_storage::segments::Needed;
use bytes::Bytes;

/// A command's place in the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EntryStamp {
    /// Index of the entry that holds the command.
    pub index: LogIndex,
    /// The entry's term.
    pub term: Term,
    /// The log's time at the entry: stamped by the leader, never smaller than at any entry before.
    pub timestamp: TimestampMs,
}

/// What became of one command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Applied {
    /// The result, stored in the segment and sent to the waiting caller.
    pub result: CommandResult,
    /// Where in the command a record batch starts, if it holds one. The segment stamps it there when the result is
    /// `Appended`.
    pub batch_at: Option<u32>,
    /// Additional output for the command's sender. It is not stored.
    pub answer: Bytes,
}

impl From<CommandResult> for Applied {
    fn from(result: CommandResult) -> Applied {
        Applied { result, batch_at: None, answer: Bytes::new() }
    }
}

/// What is known of an encoded command before it is applied.
pub trait Command {
    /// Since which level there is such a command; `None` if this program knows none of its kind. A replica that meets
    /// one stops: it must not pass over what others apply.
    fn level_of(command: &Bytes) -> Option<Level>;

    /// How large a command may be, in bytes.
    fn bytes_max(_command: &Bytes) -> usize {
        COMMAND_BYTES_MAX
    }

    /// What [`Applied::batch_at`] will be if the command appends a batch. The batch then fills the rest of the command.
    fn batch_at(_command: &Bytes) -> Option<u32> {
        None
    }

    /// Whether the command adds data, and is therefore rejected while the disks are full. Deletes and trims are still
    /// allowed.
    fn adds_data(command: &Bytes) -> bool;

    /// Whether the command goes even into a journal that is beyond its cap: it makes room, or the catalog can't do
    /// without it.
    fn is_vital(command: &Bytes) -> bool;
}

/// The parts of a snapshot, in order.
pub type Chunks<'a> = Box<dyn Iterator<Item = Bytes> + Send + 'a>;

/// Builds a state from the chunks of its snapshot. It keeps no reference to a chunk.
pub trait Loader<S>: Send {
    /// Takes the next chunk.
    ///
    /// # Errors
    /// What is wrong with it.
    fn feed(&mut self, chunk: &Bytes) -> Result<(), String>;

    /// # Errors
    /// If chunks are missing, or the state is inconsistent.
    fn finish(self: Box<Self>) -> Result<S, String>;
}

/// A deterministic state machine, replicated by a group.
///
/// Clones are cheap where the state can be large: its snapshot is made from one, aside.
pub trait StateMachine: Clone + Sized + Send + Sync + 'static {
    /// What others on this node may see of the state; published after each turn in which something was applied. Cheap
    /// to clone.
    type View: Clone + Send + Sync + 'static;

    type Command: Command;

    /// Applies one command of a kind that is known. Never panics, whatever the bytes: what can't be decoded is refused
    /// as `Malformed`.
    fn apply(&mut self, place: EntryStamp, command: &Bytes) -> Applied;

    /// Since which level there is such a form of snapshot.
    fn level_of_snapshot(snapshot: &Bytes) -> Level;

    /// The first absent offset (a partition), or the revision (the catalog).
    fn tail(&self) -> Offset;

    /// The first offset whose original entry must be kept, as agreed through the log. Never goes back.
    fn log_start(&self) -> Offset;

    /// The span of the offsets that a log with this state lacks if its files begin after this entry and tail.
    fn lacking(&self, _index: LogIndex, tail: Offset) -> std::ops::Range<Offset> {
        self.log_start().min(tail)..tail
    }

    /// The first offset of a transaction that is still open, if there is one.
    fn unstable_from(&self) -> Option<Offset> {
        None
    }

    /// The entries that a replica must keep: also those with compacted records, but not those that the archive serves.
    fn needed(&self) -> Needed {
        self.log_start().into()
    }

    /// The start offset that readers see on a replica whose original entries begin at `stored`.
    fn readable_from(&self, stored: Offset) -> Offset {
        stored
    }

    /// The whole state in bytes; equal states give equal bytes. At most `SNAPSHOT_BYTES_MAX` unless it is large.
    fn snapshot(&self) -> Bytes;

    /// Whether the state is stored in [snapshot files](super::snapshot_file) instead of bases. Never reverts.
    fn is_large(&self) -> bool {
        false
    }

    /// What a base contains of the state.
    fn base_state(&self) -> Bytes {
        match self.is_large() {
            true => Bytes::from_static(WITHOUT_STATE),
            false => self.snapshot(),
        }
    }

    /// The bytes of [`StateMachine::snapshot`], produced one chunk at a time.
    fn chunks(&self) -> Chunks<'_> {
        Box::new(std::iter::once(self.snapshot()))
    }

    /// Reads the chunks of a large state, which may share memory with an `older` one. `None` if there are no large states.
    fn loader(_older: Option<&Self>) -> Option<Box<dyn Loader<Self>>> {
        None
    }

    /// How many bytes that will be, about.
    fn snapshot_bytes(&self) -> usize;

    /// Whether somebody reads the log itself. Otherwise its entries are there for replicas that lag, and a snapshot does
    /// as well.
    fn has_readers(&self) -> bool;

    /// Whether a restart must find this state again without the other replicas. Each commit is written then.
    fn must_not_go_back(&self) -> bool {
        false
    }

    /// The command that tells it that the log's time jumps ahead with this entry; by the leader's ticks it would be `from`.
    /// `None` if nothing here ages.
    fn jumped(&self, _from: TimestampMs) -> Option<Bytes> {
        None
    }

    /// The command that moves this state to the newest form of snapshot; `None` if it has that form. A leader proposes it
    /// ahead of other commands once all nodes support its level. Applying it again changes nothing.
    fn upgrade(&self) -> Option<Bytes> {
        None
    }

    /// The state that `snapshot` had.
    ///
    /// # Errors
    /// If the bytes are not a snapshot of a version this code knows; the text says what is wrong with them.
    fn restore(snapshot: &Bytes) -> Result<Self, String>;

    /// A digest of the state; equal on all replicas at equal index, whichever version of the program they run.
    fn digest(&self) -> Digest {
        let mut hasher = blake3::Hasher::new();
        self.chunks().for_each(|chunk| _ = hasher.update(&chunk));
        Digest(*hasher.finalize().as_bytes())
    }

    /// What others may see now.
    fn view(&self) -> Self::View;
}
