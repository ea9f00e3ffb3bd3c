//! Checks every copy and every response against a *model*: a machine that never stops, and receives each command when
//! the first copy applies it.
//!
//! Log order is the witness of linearizability: each response matches the model's, and each command follows all
//! commands that completed before it was invoked. A second machine, restored from the last snapshot, also applies every
//! command.

use super::Condition;
use balsa_client::machine::snapshot::{difference, null_hint, short, sorted};
use balsa_client::machine::{At, BoxError, ErrorKind, StateMachine};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Broken {
    /// With the condition's name.
    Always(String),
    InTheEnd(String),
    /// Two machines with the same commands differ.
    Differs,
    Stopped(ErrorKind),
    Panic,
    Endless,
    /// A promise of Balsa's own.
    Balsa,
}

pub struct Finding {
    pub broken: Broken,
    pub what: String,
}

/// A command, or the beginning of a version, as one machine took it.
#[derive(Clone)]
pub struct Step {
    /// How many came before.
    position: u64,
    at: At,
    /// The tag of its call, and the command.
    command: Option<(u64, String)>,
    /// `None` if it panicked.
    result: Option<Effect>,
    /// Lines of the story up to its own.
    line: usize,
}

#[derive(Clone, PartialEq)]
struct Effect {
    reply: Value,
    state: Vec<u8>,
}

thread_local! {
    /// What copies did since the judge last looked.
    static SEEN: RefCell<Vec<Step>> = const { RefCell::new(Vec::new()) };
}

pub fn take_seen() -> Vec<Step> {
    SEEN.take()
}

/// The user's machine, which tells the judge of each step. Its commands carry the tag of their call.
#[derive(Default, Serialize, Deserialize)]
pub struct Watched<M> {
    pub applied: u64,
    pub machine: M,
}

impl<M: StateMachine> Watched<M> {
    fn watch<T: Serialize>(&mut self, at: &At, command: Option<(u64, String)>, step: impl FnOnce(&mut M) -> T) -> T {
        SEEN.with_borrow_mut(|seen| {
            seen.push(Step { position: self.applied, at: *at, command, result: None, line: 0 })
        });
        self.applied += 1;
        let reply = step(&mut self.machine);
        let result = Some(Effect::of(&self.machine, &reply));
        SEEN.with_borrow_mut(|seen| seen.last_mut().expect("it was pushed").result = result);
        reply
    }
}

impl<M: StateMachine> StateMachine for Watched<M> {
    type Command = (u64, M::Command);
    type Reply = M::Reply;
    const VERSION: u32 = M::VERSION;
    const OLDEST_VERSION: u32 = M::OLDEST_VERSION;

    fn apply(&mut self, at: &At, (tag, command): Self::Command) -> M::Reply {
        let json = serde_json::to_string(&command).expect("the command was JSON");
        self.watch(at, Some((tag, json)), |machine| machine.apply(at, command))
    }

    fn version_of((_, command): &Self::Command) -> u32 {
        M::version_of(command)
    }

    fn begin_version(&mut self, at: &At) {
        self.watch(at, None, |machine| machine.begin_version(at));
    }

    fn snapshot(&self) -> Result<Vec<u8>, BoxError> {
        Ok([&self.applied.to_le_bytes()[..], &self.machine.snapshot()?].concat())
    }

    fn restore(snapshot: &[u8], version: u32) -> Result<Self, BoxError> {
        let (applied, rest) = snapshot.split_first_chunk().ok_or("too short")?;
        Ok(Watched { applied: u64::from_le_bytes(*applied), machine: M::restore(rest, version)? })
    }
}

impl Effect {
    fn of(machine: &impl StateMachine, reply: &impl Serialize) -> Effect {
        let state = machine.snapshot().unwrap_or_else(|cause| panic!("cannot serialize the state: {cause}"));
        Effect { reply: sorted(reply).unwrap_or_default(), state }
    }

    fn difference(&self, other: &Effect, who: [&str; 2]) -> Option<String> {
        if self.reply != other.reply {
            let (one, other) = (short(&self.reply.to_string()), short(&other.reply.to_string()));
            return Some(format!("the reply is {one} {} and {other} {}", who[0], who[1]));
        }
        (self.state != other.state).then(|| difference(&self.state, &other.state, who))
    }
}

impl Step {
    fn take_in<M: StateMachine>(&self, machine: &mut M) -> Effect {
        let Some((_, json)) = &self.command else {
            machine.begin_version(&self.at);
            return Effect::of(machine, &());
        };
        let command =
            serde_json::from_str(json).unwrap_or_else(|cause| panic!("{json} cannot be deserialized: {cause}"));
        let reply = machine.apply(&self.at, command);
        Effect::of(machine, &reply)
    }
}

/// Gives a run's steps to a new machine. If it comes to something else: the lines of the story up to there, and how.
pub fn again<M: StateMachine>(steps: &[Step]) -> Option<(usize, String)> {
    let mut machine = M::default();
    steps.iter().find_map(|step| {
        let how = step.result.as_ref()?.difference(&step.take_in(&mut machine), ["the first time", "the second"])?;
        Some((step.line, how))
    })
}

#[derive(Default)]
pub struct Judge<M> {
    pub model: M,
    /// With the model's results.
    pub steps: Vec<Step>,
    /// The client of each call, by its tag.
    callers: Vec<usize>,
    positions: BTreeMap<u64, u64>,
    denied: BTreeSet<u64>,
    /// Somebody was told of so many steps.
    pub floor: u64,
}

fn of_balsa(what: String) -> Finding {
    Finding { broken: Broken::Balsa, what: format!("{what}. This is a bug in Balsa: please report it") }
}

pub fn holds<M>(machine: &M, conditions: &[Condition<M>]) -> Result<(), String> {
    conditions.iter().find(|(_, holds)| !holds(machine)).map_or(Ok(()), |(name, _)| Err(name.clone()))
}

/// A state as a report shows it.
pub fn shown(machine: &impl StateMachine) -> String {
    short(&String::from_utf8_lossy(&machine.snapshot().unwrap_or_default()))
}

pub fn always<M: StateMachine>(machine: &M, conditions: &[Condition<M>]) -> Result<(), Finding> {
    holds(machine, conditions).map_err(|name| Finding {
        what: format!("`{name}` does not hold in {}", shown(machine)),
        broken: Broken::Always(name),
    })
}

impl<M: StateMachine> Judge<M> {
    /// The call's tag, and the steps that must come before its own.
    pub fn begin_call(&mut self, client: usize) -> (u64, u64) {
        self.callers.push(client);
        (self.callers.len() as u64 - 1, self.floor)
    }

    /// The story's line for a step that no copy took before.
    pub fn line_of(&self, step: &Step) -> Option<String> {
        let line = || match (&step.command, &step.result) {
            (None, _) => format!("version {} begins", step.at.version),
            (Some((tag, json)), Some(Effect { reply: Value::Null, .. })) => {
                format!("client {} calls {}", self.callers[*tag as usize], short(json))
            }
            (Some((tag, json)), result) => {
                let reply = result.as_ref().map_or("panics".into(), |result| short(&result.reply.to_string()));
                format!("client {} calls {} -> {reply}", self.callers[*tag as usize], short(json))
            }
        };
        (step.position == self.steps.len() as u64).then(line)
    }

    /// A copy took a step.
    pub fn saw(&mut self, step: &Step, line: usize, conditions: &[Condition<M>]) -> Result<(), Finding> {
        let Some(result) = &step.result else { return Ok(()) }; // the copy is about to stop
        if step.position == self.steps.len() as u64 {
            self.advance(Step { line, ..step.clone() }, conditions)?;
        }
        let tag = |step: &Step| step.command.as_ref().map(|(tag, _)| *tag);
        let known =
            self.steps.get(step.position as usize).filter(|known| (known.at, tag(known)) == (step.at, tag(step)));
        let Some(expected) = known.and_then(|known| known.result.as_ref()) else {
            return Err(of_balsa(format!("copies apply different commands around offset {}", step.at.offset)));
        };
        differs(expected.difference(result, ["in the machine that never stopped", "in a copy"]))
    }

    fn advance(&mut self, step: Step, conditions: &[Condition<M>]) -> Result<(), Finding> {
        if let Some((tag, json)) = &step.command {
            if self.positions.insert(*tag, step.position).is_some() || self.denied.contains(tag) {
                return Err(of_balsa(format!(
                    "{json} is applied twice, or after its caller was told that it did not happen"
                )));
            }
        }
        let before = self.steps.last().and_then(|last| Some((&last.result.as_ref()?.state, last.at.version)));
        let restored = before.map(|(state, version)| M::restore(state, version));
        let expected = step.take_in(&mut self.model);
        self.steps.push(Step { result: Some(expected.clone()), ..step.clone() });
        always(&self.model, conditions)?;
        let mut restored = match restored {
            None => return Ok(()),
            Some(Ok(restored)) => restored,
            Some(Err(cause)) => {
                let what = format!("a snapshot cannot be deserialized: {cause}{}", null_hint(&cause.to_string()));
                return Err(Finding { broken: Broken::Stopped(ErrorKind::Snapshot), what });
            }
        };
        let who = ["in the machine that never stopped", "in the restored one"];
        differs(expected.difference(&step.take_in(&mut restored), who))?;
        differs(holds(&restored, conditions).err().map(|name| format!("`{name}` does not hold in the restored one")))
    }

    pub fn answered(&mut self, tag: u64, floor: u64, reply: &Value) -> Result<(), Finding> {
        let step = self.positions.get(&tag).map(|position| &self.steps[*position as usize]);
        let Some(step) = step.filter(|step| step.position >= floor) else {
            return Err(of_balsa(
                "a completed call is not ordered after the calls that completed before it began".into(),
            ));
        };
        self.floor = self.floor.max(step.position + 1);
        let Some(expected) = step.result.as_ref().filter(|expected| expected.reply != *reply) else { return Ok(()) };
        let what = format!(
            "the reply {} reaches its caller as {reply}: it does not survive a round trip through JSON",
            expected.reply
        );
        Err(Finding { broken: Broken::Stopped(ErrorKind::NotUnderstood), what })
    }

    pub fn denied(&mut self, tag: u64) -> Result<(), Finding> {
        self.denied.insert(tag);
        match self.positions.contains_key(&tag) {
            true => Err(of_balsa("a call was applied, and its caller is told that it did not happen".into())),
            false => Ok(()),
        }
    }

    /// A query saw the state after `applied` steps.
    pub fn queried(&mut self, floor: u64, applied: u64) -> Result<(), Finding> {
        self.floor = self.floor.max(applied);
        match applied < floor {
            true => {
                Err(of_balsa(format!("a query sees {applied} commands, but {floor} had completed before it began")))
            }
            false => Ok(()),
        }
    }
}

fn differs(how: Option<String>) -> Result<(), Finding> {
    how.map_or(Ok(()), |what| Err(Finding { broken: Broken::Differs, what }))
}
