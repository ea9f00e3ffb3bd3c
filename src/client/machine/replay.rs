//! The application's side of `balsa machine check`. It applies the batches that it receives and reports the results,
//! without contacting the cluster. The protocol is JSON lines.

use super::applier::{Applier, Step};
use super::error::{ErrorKind, MachineError};
use super::record::Entry;
use super::snapshot::{digest, Snapshot};
use super::StateMachine;
use crate::Chunk;
use balsa_common::ids::{Offset, TimestampMs};
use base64::prelude::{Engine, BASE64_STANDARD};
use serde::{Deserialize, Serialize};
use std::io::{self, BufRead, Write};

#[cfg(feature = "server")]
pub use super::{follow::first_fitting, follow::no_beginning, snapshot_topic::all as shared_snapshots};

/// Begins our lines, so that what the program prints itself does no harm.
pub const MARK: &str = "balsa-replay ";

#[derive(Serialize, Deserialize)]
pub enum Ask {
    /// A snapshot's file, in base64.
    Restore(String),
    /// So many records of a batch, which is in base64.
    Apply { batch: String, first: u64, count: u64, time: u64 },
    /// Only this is answered. `whole`: with the state itself.
    Tell { whole: bool },
}

#[derive(Default, Serialize, Deserialize)]
pub struct Told {
    /// Of the state, and of all replies so far.
    pub digest: String,
    /// How many were applied.
    pub commands: u64,
    pub stopped: Option<(ErrorKind, String)>,
    /// What the last record was answered.
    pub answer: String,
    /// In base64.
    pub state: String,
}

impl Ask {
    pub fn restore(snapshot: &Snapshot) -> Ask {
        Ask::Restore(BASE64_STANDARD.encode(snapshot.to_file()))
    }

    pub fn apply(chunk: &Chunk) -> Ask {
        let batch = BASE64_STANDARD.encode(&chunk.batch);
        Ask::Apply { batch, first: chunk.first.0, count: chunk.count, time: chunk.timestamp.0 }
    }
}

/// Lets `balsa machine check` replay a log in this program, through standard input and output. Give it a command of its own
/// in your program's `main`.
///
/// # Errors
/// If the input is not what `balsa machine check` sends.
pub fn replay<M: StateMachine>() -> io::Result<()> {
    let mut replay = Replay::<M>::default();
    for line in io::stdin().lock().lines() {
        let unexpected =
            |_| io::Error::other("this command is run by `balsa machine check`, and accepts no other input");
        if let Some(told) = replay.take(serde_json::from_str(&line?).map_err(unexpected)?)? {
            let mut out = io::stdout().lock();
            writeln!(out, "\n{MARK}{}", serde_json::to_string(&told)?)?;
            out.flush()?;
        }
    }
    Ok(())
}

#[derive(Default)]
struct Replay<M> {
    applier: Applier<M>,
    answers: blake3::Hasher,
    commands: u64,
    answer: String,
    stopped: Option<MachineError>,
}

impl<M: StateMachine> Replay<M> {
    fn take(&mut self, ask: Ask) -> io::Result<Option<Told>> {
        let bytes = |text: String| BASE64_STANDARD.decode(text).map(bytes::Bytes::from).map_err(io::Error::other);
        match ask {
            Ask::Tell { whole } => return Ok(Some(self.tell(whole))),
            _ if self.stopped.is_some() => {}
            Ask::Restore(file) => {
                let snapshot = Snapshot::from_file(&bytes(file)?).ok_or(io::Error::other("invalid snapshot"))?;
                self.stopped = Applier::restore(&snapshot).map(|applier| self.applier = applier).err();
            }
            Ask::Apply { batch, first, count, time } => {
                let (first, timestamp) = (Offset(first), TimestampMs(time));
                self.stopped = self.apply(&Chunk { partition: 0, first, count, timestamp, batch: bytes(batch)? }).err();
            }
        }
        Ok(None)
    }

    fn apply(&mut self, chunk: &Chunk) -> Result<(), MachineError> {
        for record in chunk.records() {
            self.answer = match self.applier.step(record.offset, chunk.timestamp, Entry::from(&record))? {
                Step::Answered(_, super::sessions::Answer::Reply { reply, .. }) => {
                    self.commands += 1;
                    reply.to_string()
                }
                Step::Answered(..) => "a refusal".into(),
                _ => String::new(),
            };
            self.answers.update(self.answer.as_bytes());
        }
        Ok(())
    }

    fn tell(&mut self, whole: bool) -> Told {
        let state = self.stopped.clone().map_or_else(|| self.applier.state_bytes(), Err);
        match state {
            Err(error) => {
                Told { commands: self.commands, stopped: Some((error.kind(), error.to_string())), ..Told::default() }
            }
            Ok(state) => Told {
                digest: digest(&state) + &self.answers.finalize().to_hex(),
                commands: self.commands,
                stopped: None,
                answer: self.answer.clone(),
                state: if whole { BASE64_STANDARD.encode(state) } else { String::new() },
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::applier::Books;
    use super::super::snapshot::{canonical, Head};
    use super::super::At;
    use super::*;
    use balsa_batch::{BatchBuilder, RecordRef};

    /// Adds numbers, and replies with the log's time and so much more.
    #[derive(Default, Serialize, Deserialize)]
    struct Sum<const MORE: u64>(u64);

    impl<const MORE: u64> StateMachine for Sum<MORE> {
        type Command = u64;
        type Reply = u64;

        fn apply(&mut self, at: &At, number: u64) -> u64 {
            assert_ne!(number, 13);
            self.0 += number;
            at.time.0 + MORE
        }
    }

    /// All commands but the first and the last one, at the time 7.
    fn inner(commands: &[&str]) -> Ask {
        let mut batch = BatchBuilder::new();
        for command in commands {
            batch.push(RecordRef { value: Some(command.as_bytes()), ..RecordRef::default() }).unwrap();
        }
        let (count, timestamp) = (commands.len() as u64 - 2, TimestampMs(7));
        Ask::apply(&Chunk { partition: 0, first: Offset(1), count, timestamp, batch: batch.build() })
    }

    fn after<M: StateMachine>(asks: impl IntoIterator<Item = Ask>) -> Told {
        let mut replay = Replay::<M>::default();
        asks.into_iter().for_each(|ask| assert!(replay.take(ask).unwrap().is_none()));
        replay.take(Ask::Tell { whole: true }).unwrap().unwrap()
    }

    #[test]
    fn a_replay_goes_on_from_a_snapshot_and_counts_the_commands_that_were_applied() {
        let snapshot = Snapshot::of(Head::new("t", 0, 0, 1), &canonical(&Books::default()).unwrap(), b"40");
        let end = after::<Sum<0>>([Ask::restore(&snapshot), inner(&["100", "1", "junk", "2", "100"])]);
        assert_eq!((end.commands, &*end.answer, end.stopped), (2, "7", None));
        assert_eq!(BASE64_STANDARD.decode(end.state).unwrap(), b"43");
    }

    #[test]
    fn programs_differ_by_a_reply_or_by_their_state() {
        let adding = |number| [inner(&["0", number, "0"])];
        let digest = after::<Sum<0>>(adding("1")).digest;
        assert_eq!(after::<Sum<0>>(adding("1")).digest, digest);
        assert_ne!(after::<Sum<1>>(adding("1")).digest, digest);
        assert_ne!(after::<Sum<0>>(adding("2")).digest, digest);
    }

    #[test]
    fn nothing_is_applied_after_a_panic() {
        let end = after::<Sum<0>>([inner(&["0", "1", "13", "1", "0"]), inner(&["0", "1", "0"])]);
        assert_eq!((end.commands, end.stopped.map(|(kind, _)| kind)), (1, Some(ErrorKind::Panicked)));
    }

    #[test]
    fn a_refusal_is_told_and_counts_and_the_state_is_sent_only_when_it_is_asked_for() {
        let mut replay = Replay::<Sum<0>>::default();
        replay.take(inner(&["0", "junk", "0"])).unwrap();
        let end = replay.take(Ask::Tell { whole: false }).unwrap().unwrap();
        assert_eq!((end.commands, &*end.answer, &*end.state), (0, "a refusal", ""));
        assert_ne!(end.digest, after::<Sum<0>>([]).digest);
    }

    #[test]
    fn a_snapshot_of_a_version_that_the_program_does_not_know_stops_the_replay() {
        let snapshot = Snapshot::of(Head::new("t", 0, 0, 2), &canonical(&Books::default()).unwrap(), b"40");
        let end = after::<Sum<0>>([Ask::restore(&snapshot), inner(&["0", "1", "0"])]);
        assert_eq!((end.commands, end.stopped.map(|(kind, _)| kind)), (0, Some(ErrorKind::Version)));
    }
}
