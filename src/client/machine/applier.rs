//! Applies a machine's log, record by record: sessions, versions, checkpoints, and the user's own code. Pure.
//!
//! Invariant: after an error the state is unusable, and nothing more is applied to it.

use super::checkpoints::Checkpoints;
use super::error::{ErrorKind, MachineError};
use super::foreign::Foreign;
use super::record::{session_of, Call, Entry, Note};
use super::sessions::{Answer, Sessions};
use super::snapshot::{canonical, null_hint, short, sorted, Head, Snapshot};
use super::{At, StateMachine};
use balsa_common::ids::{Offset, TimestampMs};
use serde::{Deserialize, Serialize};
use std::panic::{catch_unwind, AssertUnwindSafe};

#[derive(Default)]
pub(super) struct Applier<M> {
    pub state: M,
    pub books: Books,
    /// Zero until the first record.
    pub version: u32,
    /// The first offset that is not applied.
    pub next: Offset,
    /// Neither of these is in a snapshot. They decide only whether this copy stops.
    pub foreign: Foreign,
    /// The newest version of a program that has opened a session.
    newest_program: u32,
}

/// What is kept beside the user's state.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Books {
    pub sessions: Sessions,
    pub checkpoints: Checkpoints,
}

/// What a record came to.
#[derive(PartialEq, Debug)]
pub(super) enum Step {
    Answered(Option<Call>, Answer),
    /// A snapshot is to be taken before the next record.
    Checkpoint,
    /// A copy has told its digest.
    Reported,
    Nothing,
}

impl<M: StateMachine> Applier<M> {
    pub fn step(&mut self, offset: Offset, time: TimestampMs, entry: Entry) -> Result<Step, MachineError> {
        if self.version == 0 {
            self.version = match entry {
                Entry::Note(Note::Open { version, .. } | Note::Version(version)) => version.max(1),
                _ => 1,
            };
            knows::<M>(self.version, offset)?;
        }
        let at = At { offset, time, version: self.version };
        let step = match entry {
            Entry::Command { call, json } => Step::Answered(call, self.command(&at, call, &json)?),
            Entry::Note(note) => self.note(at, note)?,
            Entry::Junk => Step::Nothing,
        };
        self.next = offset.next();
        Ok(step)
    }

    fn command(&mut self, at: &At, call: Option<Call>, json: &[u8]) -> Result<Answer, MachineError> {
        let Books { sessions, checkpoints } = &mut self.books;
        let mut first_time = || {
            if checkpoints.disputed().is_some() {
                return Ok(Answer::Disputed);
            }
            checkpoints.changed();
            let sent_in = call.and_then(|call| call.version);
            if sent_in > Some(at.version) {
                return Ok(Answer::NotUnderstood);
            }
            match (guarded(at.offset, || read::<M>(json, at.version))?, call) {
                (Ok(command), _) => {
                    if call.is_none() {
                        self.foreign.applied(at.offset.0);
                    }
                    guarded(at.offset, || apply(&mut self.state, at, command))?
                }
                (Err(cause), None) => {
                    self.foreign.skipped(at.offset.0, cause);
                    Ok(Answer::NotUnderstood)
                }
                (Err(cause), Some(_)) => {
                    let reports = checkpoints.newest().into_iter().flat_map(|newest| &newest.reports);
                    let newest_program =
                        reports.map(|report| report.knows).fold(self.newest_program.max(M::VERSION), u32::max);
                    match sent_in.is_none() && (newest_program > at.version || may_be_refused_by_all(json)) {
                        true => Ok(Answer::NotUnderstood),
                        false => Err(unreadable(at.offset.0, &cause)),
                    }
                }
            }
        };
        match call {
            Some(call) => sessions.answer(at.offset.0, call, first_time),
            None => first_time(),
        }
    }

    fn note(&mut self, at: At, note: Note) -> Result<Step, MachineError> {
        let checkpoints = &mut self.books.checkpoints;
        match note {
            Note::Open { salt, version } => {
                self.newest_program = self.newest_program.max(version);
                self.books.sessions.open(session_of(at.offset.0, salt), at.offset.0);
            }
            Note::Applied(ranges) => {
                if let Some((offset, cause)) = self.foreign.noted(&ranges) {
                    return Err(unreadable(offset, cause));
                }
            }
            Note::Version(to) if to > self.version && checkpoints.disputed().is_none() => {
                knows::<M>(to, at.offset)?;
                for version in self.version + 1..=to {
                    guarded(at.offset, || self.state.begin_version(&At { version, ..at }))?;
                }
                self.version = to;
                checkpoints.changed();
            }
            Note::Version(_) => {}
            Note::Checkpoint { after } => {
                let begins = checkpoints.begin(at.offset.0, self.version, after);
                return Ok(if begins { Step::Checkpoint } else { Step::Nothing });
            }
            Note::Digest { checkpoint, report } => {
                checkpoints.report(checkpoint, report);
                return Ok(Step::Reported);
            }
            Note::Shared { checkpoint, digest, from } => checkpoints.share(checkpoint, &digest, from),
        }
        Ok(Step::Nothing)
    }

    /// The user's state alone.
    pub fn state_bytes(&self) -> Result<Vec<u8>, MachineError> {
        let last = Offset(self.next.0.saturating_sub(1));
        guarded(last, || self.state.snapshot())?.map_err(|cause| {
            MachineError::new(ErrorKind::Snapshot, format!("cannot serialize the state at offset {last}: {cause}"))
        })
    }

    /// Right after [`Step::Checkpoint`], whose record has the time `time`.
    pub fn snapshot(&self, topic: &str, time: TimestampMs) -> Result<Snapshot, MachineError> {
        let books = canonical(&self.books).expect("the books are numbers, text and JSON");
        Ok(Snapshot::of(Head::new(topic, self.next.0 - 1, time.0, self.version), &books, &self.state_bytes()?))
    }

    pub fn restore(snapshot: &Snapshot) -> Result<Applier<M>, MachineError> {
        let (offset, version) = (Offset(snapshot.head.offset), snapshot.head.version);
        knows::<M>(version, offset)?;
        let unreadable = |cause: String| {
            let message = format!("the snapshot at offset {offset} cannot be read: {cause}{}", null_hint(&cause));
            MachineError::new(ErrorKind::Snapshot, message)
        };
        let (books, state) = snapshot.parts();
        Ok(Applier {
            books: serde_json::from_slice(books).map_err(|cause| unreadable(cause.to_string()))?,
            state: guarded(offset, || M::restore(state, version))?.map_err(|cause| unreadable(cause.to_string()))?,
            version,
            next: offset.next(),
            foreign: Foreign::default(),
            newest_program: 0,
        })
    }
}

/// A command, or why this program can't apply it in a version.
fn read<M: StateMachine>(json: &[u8], version: u32) -> Result<M::Command, String> {
    let command = serde_json::from_slice(json).map_err(|cause| short(&cause.to_string()))?;
    match M::version_of(&command) {
        later if later > version => {
            Err(format!("version_of returns {later}, but version {version} is active at that offset"))
        }
        _ => Ok(command),
    }
}

/// Libraries before 0.4.0 sent commands that no program reads back, such as one with a NaN, which JSON writes as null.
fn may_be_refused_by_all(json: &[u8]) -> bool {
    json.windows(4).any(|word| word == b"null") || serde_json::from_slice::<serde::de::IgnoredAny>(json).is_err()
}

fn unreadable(offset: u64, cause: &str) -> MachineError {
    let message = format!(
        "another program accepted the command at offset {offset}, and this one cannot read it: {cause}. Keep old \
         names readable, as with #[serde(alias = \"...\")], and raise VERSION for a new command"
    );
    MachineError::new(ErrorKind::Version, message)
}

fn apply<M: StateMachine>(state: &mut M, at: &At, command: M::Command) -> Result<Answer, MachineError> {
    let reply = sorted(&state.apply(at, command)).map_err(|cause| {
        let message = format!("the reply to the command at offset {} cannot be written as JSON: {cause}", at.offset);
        MachineError::new(ErrorKind::Snapshot, message)
    })?;
    Ok(Answer::Reply { offset: at.offset.0, reply })
}

fn knows<M: StateMachine>(version: u32, offset: Offset) -> Result<(), MachineError> {
    if (M::OLDEST_VERSION..=M::VERSION).contains(&version) {
        return Ok(());
    }
    let advice =
        if version > M::VERSION { "upgrade the program" } else { "it needs a snapshot from one of these versions" };
    let (oldest, newest) = (M::OLDEST_VERSION, M::VERSION);
    let message =
        format!("version {version} is active at offset {offset}; this program supports {oldest} to {newest}: {advice}");
    Err(MachineError::new(ErrorKind::Version, message))
}

/// Runs the user's code.
fn guarded<T>(offset: Offset, code: impl FnOnce() -> T) -> Result<T, MachineError> {
    catch_unwind(AssertUnwindSafe(code)).map_err(|panic| {
        let said = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
        let message = format!("the state machine panicked at offset {offset}: {}", said.unwrap_or("no message"));
        MachineError::new(ErrorKind::Panicked, message)
    })
}
