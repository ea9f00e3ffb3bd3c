//! State machine errors, and what each says about the outcome of the command.

use crate::{ClientError, Outcome};
use std::fmt;

/// Why a call or a query failed, or why a copy stopped.
#[derive(Clone, Debug)]
pub struct MachineError {
    kind: ErrorKind,
    outcome: Outcome,
    message: String,
}

/// The kinds of [`MachineError`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum ErrorKind {
    /// The cluster refused, or could not be reached.
    Cluster,
    /// The time was over.
    TimedOut,
    /// The command or its reply is no JSON of its type, or the command belongs to a later version.
    NotUnderstood,
    /// The command does not fit into a batch of its topic.
    TooLarge,
    /// The machine has forgotten the session, or this call of it.
    Forgotten,
    /// No two copies have the same state, so the machine takes no commands.
    Disputed,
    /// Two other copies agree on a state that this one does not have. It has stopped.
    Differs,
    /// The machine's own code panicked. The copy has stopped.
    Panicked,
    /// The log holds a version, or an accepted command, that this program does not know. The copy has stopped.
    Version,
    /// A snapshot can't be made, kept, found or read. The copy has stopped.
    Snapshot,
    /// The topic or the folder does not fit a machine.
    Unfit,
    /// The copy was dropped, or its runtime has ended.
    Closed,
}

impl MachineError {
    #[doc(hidden)]
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> MachineError {
        MachineError { kind, outcome: Outcome::DidNotHappen, message: message.into() }
    }

    /// The same, of a command that may be in the log if `in_doubt`.
    #[doc(hidden)]
    pub fn doubted(self, in_doubt: bool) -> MachineError {
        MachineError { outcome: if in_doubt { Outcome::MayHaveHappened } else { self.outcome }, ..self }
    }

    /// What went wrong, for programs.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Whether the command did not happen, or may have. A new call after *may have happened* is a second command.
    #[must_use]
    pub fn outcome(&self) -> Outcome {
        self.outcome
    }
}

impl fmt::Display for MachineError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        match self.outcome {
            Outcome::DidNotHappen => Ok(()),
            Outcome::MayHaveHappened => f.write_str("; the command may have happened"),
        }
    }
}

impl std::error::Error for MachineError {}

/// Has no outcome yet; the code that sent a command adds it.
impl From<ClientError> for MachineError {
    fn from(error: ClientError) -> MachineError {
        MachineError::new(ErrorKind::Cluster, error.to_string())
    }
}
