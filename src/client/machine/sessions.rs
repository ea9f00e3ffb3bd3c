//! Each session's most recent replies. They are part of the state, so a retry gets the same reply from every copy.
//! Pure.
//!
//! A session must be opened before its first call, and its id is never reused. A call in an evicted session is
//! therefore refused instead of being treated as new (Ongaro 2014, 6.3).

use super::record::{Call, CallId};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// Beyond so many, the session that was used longest ago is forgotten.
pub(super) const SESSIONS_MAX: usize = 4_096;
/// Answers of one session.
pub(super) const ANSWERS_MAX: usize = 1_024;

/// What a call is told.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Answer {
    Reply {
        offset: u64,
        reply: Value,
    },
    /// It has no cause, since programs of different versions would word it differently.
    NotUnderstood,
    Disputed,
    /// The session is forgotten. Never stored.
    NoSession,
    /// The answer to this number is forgotten, if there was one. Never stored.
    TooOld,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Sessions(BTreeMap<u64, Session>);

#[derive(Default, Serialize, Deserialize)]
struct Session {
    used_at: u64,
    /// Invariant: no lower number is applied from here on.
    floor: u64,
    answers: BTreeMap<u64, Answer>,
}

impl Sessions {
    pub fn open(&mut self, session: u64, offset: u64) {
        if self.0.len() >= SESSIONS_MAX {
            let idlest = self.0.iter().min_by_key(|(_, session)| session.used_at).map(|(id, _)| *id);
            self.0.remove(&idlest.expect("there are many"));
        }
        self.0.insert(session, Session { used_at: offset, ..Session::default() });
    }

    /// The answer to the call at `offset`. `first_time` runs only if the call is new.
    pub fn answer<E>(
        &mut self,
        offset: u64,
        call: Call,
        first_time: impl FnOnce() -> Result<Answer, E>,
    ) -> Result<Answer, E> {
        let Some(session) = self.0.get_mut(&call.id.session) else { return Ok(Answer::NoSession) };
        session.used_at = offset;
        if call.id.number < session.floor {
            return Ok(Answer::TooOld);
        }
        if let Some(answer) = session.answers.get(&call.id.number) {
            return Ok(answer.clone());
        }
        let answer = first_time()?;
        session.answers.insert(call.id.number, answer.clone());
        session.forget_below(call.done_below.min(call.id.number));
        Ok(answer)
    }

    pub fn known(&self, id: CallId) -> Option<&Answer> {
        self.0.get(&id.session)?.answers.get(&id.number)
    }
}

impl Session {
    fn forget_below(&mut self, number: u64) {
        self.floor = self.floor.max(number);
        while let Some((&oldest, _)) = self.answers.first_key_value() {
            if oldest >= self.floor && self.answers.len() <= ANSWERS_MAX {
                break;
            }
            self.answers.remove(&oldest);
            self.floor = self.floor.max(oldest.saturating_add(1));
        }
    }
}
