//! The life of a call: the copy retries the append until it is committed, then waits until it has applied the command.
//!
//! Invariant: a call gets a new number only when it is certain that the old one will never be applied.

use super::error::{ErrorKind, MachineError};
use super::handle::{lock, Shared};
use super::record::{session_of, Call, CallId, Note, Unsent};
use super::sessions::{Answer, Sessions};
use super::snapshot::null_hint;
use super::StateMachine;
use crate::Outcome;
use balsa_common::backoff::Backoff;
use bytes::Bytes;
use parking_lot::Mutex;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use tokio::sync::oneshot;

/// A caller who numbers its own calls may ask again for so many of the last ones.
const NUMBERED_WINDOW: u64 = 64;

/// The calls that wait at this copy.
#[derive(Default)]
pub(super) struct Waiting {
    /// With a ticket each, since a caller may ask twice at once.
    calls: BTreeMap<(CallId, u64), oneshot::Sender<Answer>>,
    tickets: u64,
}

impl Waiting {
    pub fn answer(&mut self, id: CallId, answer: &Answer) {
        while let Some(key) = self.calls.range((id, 0)..=(id, u64::MAX)).next().map(|(key, _)| *key) {
            let _ = self.calls.remove(&key).map(|caller| caller.send(answer.clone()));
            // it may be gone
        }
    }

    /// After a jump to a snapshot: some records of these calls were never seen here.
    pub fn answer_from(&mut self, sessions: &Sessions) {
        let ids: Vec<CallId> = self.calls.keys().map(|(id, _)| *id).collect();
        for id in ids {
            sessions.known(id).into_iter().for_each(|answer| self.answer(id, answer));
        }
    }
}

/// A waiter's registration, removed on drop.
struct Place<'a> {
    waiting: &'a Mutex<Waiting>,
    key: (CallId, u64),
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        lock(self.waiting).calls.remove(&self.key);
    }
}

impl<M: StateMachine> Shared<M> {
    /// Calls in this copy's own session, or with the id that the caller has chosen. Gives the command's offset and reply.
    pub(super) async fn call(&self, json: Bytes, chosen: Option<CallId>) -> Result<(u64, Value), MachineError> {
        let bytes_max = self.world.setting().command_bytes_max;
        if json.len() > bytes_max {
            let message = format!("the command is {} bytes of JSON; its topic allows {bytes_max}", json.len());
            return Err(MachineError::new(ErrorKind::TooLarge, message));
        }
        // In the log it would stop every copy.
        let version = serde_json::from_slice(&json).map(|command| M::version_of(&command)).map_err(|cause| {
            let message = format!(
                "the command cannot be deserialized from its own JSON: {cause}{}",
                null_hint(&cause.to_string())
            );
            MachineError::new(ErrorKind::NotUnderstood, message)
        })?;
        // A caller who chooses the id may have sent it before.
        let in_doubt = AtomicBool::new(chosen.is_some());
        let called = self.in_time(async {
            loop {
                // Only the log knows whether a chosen number was answered before.
                self.undisputed().await.or_else(|error| chosen.map(drop).ok_or(error))?;
                let session = match chosen {
                    Some(id) => id.session,
                    None => self.own_session().await?,
                };
                let jumps = self.progress.borrow().jumps;
                let answer = self.attempt((&json, version), session, chosen, &in_doubt).await?;
                let saw_all = chosen.is_none() && self.progress.borrow().jumps == jumps;
                let is_settled = saw_all || !matches!(answer, Answer::NoSession | Answer::TooOld);
                in_doubt.store(!is_settled, Relaxed);
                match answer {
                    Answer::Reply { offset, reply } => return Ok((offset, reply)),
                    Answer::NotUnderstood => return Err(self.not_understood()),
                    Answer::Disputed if chosen.is_some() => return Err(self.disputed()),
                    _ if !is_settled => return Err(forgotten(session)),
                    Answer::NoSession => drop(self.session.lock().await.take_if(|own| *own == session)),
                    Answer::Disputed | Answer::TooOld => {}
                }
            }
        });
        called.await.map_err(|error| error.doubted(in_doubt.load(Relaxed)))
    }

    /// One number of a session, through all its retries.
    async fn attempt(
        &self,
        (json, version): (&Bytes, u32),
        session: u64,
        chosen: Option<CallId>,
        in_doubt: &AtomicBool,
    ) -> Result<Answer, MachineError> {
        let (sender, mut answer) = oneshot::channel();
        let (call, _place) = self.take_place(session, chosen, version, sender);
        let appended = async {
            let mut backoff = Backoff::REQUEST;
            loop {
                let was_in_doubt = in_doubt.swap(true, Relaxed);
                let Err(error) = self.writer.append(Unsent::command(call, json.clone())).await else { return Ok(()) };
                if error.outcome() == Outcome::DidNotHappen {
                    in_doubt.store(was_in_doubt, Relaxed);
                }
                if !error.is_passing() || !in_doubt.load(Relaxed) {
                    return Err(error);
                }
                self.world.sleep(backoff.next_fixed()).await;
            }
        };
        let answer = tokio::select! {
            biased;
            answer = &mut answer => answer,
            appended = appended => {
                appended?;
                answer.await
            }
        };
        Ok(answer.expect("a place is left only by its answer or by its caller"))
    }

    fn take_place(
        &self,
        session: u64,
        chosen: Option<CallId>,
        version: u32,
        sender: oneshot::Sender<Answer>,
    ) -> (Call, Place<'_>) {
        let mut waiting = lock(&self.waiting);
        waiting.tickets += 1;
        let key = (chosen.unwrap_or(CallId { session, number: waiting.tickets }), waiting.tickets);
        waiting.calls.insert(key, sender);
        let done_below = match chosen {
            Some(id) => id.number.saturating_sub(NUMBERED_WINDOW - 1),
            None => waiting.calls.range((CallId { session, number: 0 }, 0)..).next().map_or(0, |(key, _)| key.0.number),
        };
        (Call { id: key.0, done_below, version: Some(version) }, Place { waiting: &self.waiting, key })
    }

    async fn own_session(&self) -> Result<u64, MachineError> {
        let mut own = self.session.lock().await;
        match *own {
            Some(session) => Ok(session),
            None => Ok(*own.insert(self.open_session().await?)),
        }
    }

    pub(super) async fn open_session(&self) -> Result<u64, MachineError> {
        let salt = self.world.time_of_day().0 as u16;
        Ok(session_of(self.note(&Note::Open { version: M::VERSION, salt }).await?, salt))
    }

    /// Appends a note at least once, and returns one of its offsets.
    pub(super) async fn note(&self, note: &Note) -> Result<u64, MachineError> {
        let mut backoff = Backoff::REQUEST;
        loop {
            match self.writer.append(Unsent::note(note)).await {
                Ok(offset) => return Ok(offset.0),
                Err(error) if error.outcome() == Outcome::MayHaveHappened && error.is_passing() => {}
                Err(error) => return Err(error.into()),
            }
            self.world.sleep(backoff.next_fixed()).await;
        }
    }

    fn not_understood(&self) -> MachineError {
        let version = self.progress.borrow().version;
        let message = format!("the state machine does not support this command in the active version {version}");
        MachineError::new(ErrorKind::NotUnderstood, message)
    }
}

fn forgotten(session: u64) -> MachineError {
    let message =
        format!("the state machine does not know session {session}, or no longer has the result of this call");
    MachineError::new(ErrorKind::Forgotten, message)
}
