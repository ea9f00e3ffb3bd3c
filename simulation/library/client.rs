//! The client through which the user's program calls the simulated machine. It checks each response against what
//! `judge` recorded.

use super::judge::Watched;
use super::run::Stage;
use balsa_client::machine::snapshot::{short, sorted};
use balsa_client::machine::{ErrorKind, MachineError, StateMachine};
use balsa_client::Outcome;
use std::cell::Cell;
use std::fmt::Debug;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

/// One answer in so many is lost on its way from a copy, while faults strike copies.
const LOST_ANSWERS: u64 = 25;

/// What a client's program calls and queries with. Each operation goes to any copy, after a pause that the seed draws.
///
/// Take all chance from it, and no time from the real clock: then a seed gives the same run each time. A failed `assert!` in
/// the program is a failure of the run.
pub struct Client<M> {
    stage: Rc<Stage<M>>,
    number: usize,
    /// Some clients number their calls and ask another copy again, as programs do over HTTP.
    session: Cell<Option<u64>>,
    calls: Cell<u64>,
}

impl<M: StateMachine> Client<M> {
    pub(super) fn new(stage: Rc<Stage<M>>, number: usize) -> Client<M> {
        Client { stage, number, session: Cell::new(None), calls: Cell::new(0) }
    }

    /// Counts from 1 over all clients of the simulation.
    #[must_use]
    pub fn number(&self) -> usize {
        self.number
    }

    /// True while faults strike, which is for ten simulated seconds. A program must end within two minutes after that.
    #[must_use]
    pub fn goes_on(&self) -> bool {
        !self.stage.is_healed.get()
    }

    /// A number in the range.
    #[must_use]
    pub fn random(&self, range: Range<u64>) -> u64 {
        self.stage.desk.within(range)
    }

    /// One of these.
    ///
    /// # Panics
    /// If there is none.
    #[must_use]
    pub fn pick<'a, T>(&self, choices: &'a [T]) -> &'a T {
        &choices[self.random(0..choices.len() as u64) as usize]
    }

    /// Waits, in simulated time.
    pub async fn sleep(&self, time: Duration) {
        self.stage.desk.sleep(time).await;
    }

    /// As [`Machine::call`](balsa_client::machine::Machine::call).
    ///
    /// # Errors
    /// Under faults some calls fail, and some of those have happened.
    pub async fn call(&self, command: M::Command) -> Result<M::Reply, MachineError> {
        let stage = &self.stage;
        stage.think().await;
        let (tag, floor) = stage.judge.borrow_mut().begin_call(self.number);
        let mut answer = self.send((tag, command)).await;
        stage.review();
        match &answer {
            Ok(reply) => stage.judged(|judge| judge.answered(tag, floor, &sorted(reply).unwrap_or_default())),
            Err(error) if error.outcome() == Outcome::DidNotHappen => stage.judged(|judge| judge.denied(tag)),
            Err(_) => {}
        }
        if answer.is_ok() && stage.strikes_copies() && stage.desk.one_in(LOST_ANSWERS) {
            answer = Err(MachineError::new(ErrorKind::TimedOut, "the response was lost").doubted(true));
        }
        answer.inspect_err(|error| stage.tell(format!("client {} gets an error: {error}", self.number)))
    }

    async fn send(&self, command: <Watched<M> as StateMachine>::Command) -> Result<M::Reply, MachineError> {
        let mut copy = self.stage.any_copy().await;
        if !self.number.is_multiple_of(2) {
            return copy.call(command).await;
        }
        let session = match self.session.get() {
            Some(session) => session,
            None => copy.open_session().await?,
        };
        self.session.set(Some(session));
        let number = self.calls.replace(self.calls.get() + 1);
        let mut attempts = 0;
        loop {
            attempts += 1;
            match copy.call_numbered(&command, Some((session, number))).await {
                Err(error) if error.outcome() == Outcome::MayHaveHappened && attempts < 3 => {}
                Ok(_) if self.stage.strikes_copies() && self.stage.desk.one_in(10) => {}
                answer => return answer,
            }
            copy = self.stage.any_copy().await;
        }
    }

    /// As [`Machine::query`](balsa_client::machine::Machine::query). The story shows what `look` gives.
    ///
    /// # Errors
    /// Under faults some queries fail.
    pub async fn query<T: Debug>(&self, look: impl FnOnce(&M) -> T) -> Result<T, MachineError> {
        let stage = &self.stage;
        stage.think().await;
        let floor = stage.judge.borrow().floor;
        let (applied, seen) = stage.any_copy().await.query(|watched| (watched.applied, look(&watched.machine))).await?;
        stage.review();
        stage.tell(format!("client {} sees {}", self.number, short(&format!("{seen:?}"))));
        stage.judged(|judge| judge.queried(floor, applied));
        Ok(seen)
    }
}
