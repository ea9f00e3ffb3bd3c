//! The public API of `balsa::simulation`: users describe a simulation, then run it for each seed.
//!
//! ```text
//!   mod ─> shrink ─> run ─┬─ client, copies    the user's programs and the production `balsa::machine`, in `tasks`
//!                         ├─ post              their environment: requests to the core world, and its time
//!                         └─ judge             checks every command that a copy applies
//! ```

mod client;
mod copies;
mod judge;
mod plan;
mod post;
mod run;
mod shrink;
mod tasks;

pub use client::Client;

use super::panics;
use balsa_client::machine::StateMachine;
use futures::future::LocalBoxFuture;
use futures::FutureExt;
use judge::{Broken, Finding};
use plan::Plan;
use std::fmt;
use std::future::Future;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// Names one run, as a failure prints it.
const REPLAY: &str = "BALSA_REPLAY";
/// The first seed, for sweeps that are to differ from night to night.
const FIRST_SEED: &str = "BALSA_SEED";
/// A log is applied again so much later, by the real clock: a machine that reads even whole seconds then differs.
const LATER: Duration = Duration::from_millis(1_100);
/// Lines of a story that are printed.
const STORY_LINES_MAX: usize = 40;

type Program<M> = Rc<dyn Fn(Client<M>) -> LocalBoxFuture<'static, ()>>;
type Condition<M> = (String, Box<dyn Fn(&M) -> bool>);

/// Begins to describe a simulation of the machine `M`: three copies of it, on a cluster under every fault.
#[must_use]
pub fn of<M: StateMachine>() -> Simulation<M> {
    Simulation { programs: Vec::new(), always: Rc::default(), finally: Vec::new(), seeds: 100 }
}

/// Clients, conditions, and how many seeds. Without any condition it checks that answers are linearizable, that copies are
/// equal, and that a restored snapshot goes on like a machine that never stopped.
pub struct Simulation<M> {
    programs: Vec<Program<M>>,
    always: Rc<Vec<Condition<M>>>,
    finally: Vec<Condition<M>>,
    seeds: u64,
}

/// What a sweep without a failure has done.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Sweep {
    /// Runs.
    pub seeds: u64,
    /// Commands that were applied.
    pub commands: u64,
    /// Faults that struck nodes, links, disks and copies.
    pub faults: u64,
    /// Real time.
    pub took: Duration,
}

/// A run in which something did not hold. It prints as a report for people.
#[derive(Clone)]
#[non_exhaustive]
pub struct Failure {
    /// The seed that failed first.
    pub seed: u64,
    /// What did not hold, in the shortest run that was found.
    pub what: String,
    /// What happened in that run.
    pub story: Vec<String>,
    /// Lines of the first seed's story.
    pub first_story_lines: usize,
    /// The value of `BALSA_REPLAY` that runs it again.
    pub replay: String,
}

impl<M: StateMachine> Simulation<M> {
    /// Adds `count` clients that each run `program` once.
    ///
    /// # Panics
    /// Beyond 64 clients in all.
    #[must_use]
    pub fn clients<F>(mut self, count: usize, program: impl Fn(Client<M>) -> F + 'static) -> Simulation<M>
    where
        F: Future<Output = ()> + 'static,
    {
        assert!(self.programs.len() + count <= 64, "a simulation has 64 clients at most");
        let program: Program<M> = Rc::new(move |client| program(client).boxed_local());
        self.programs.extend(std::iter::repeat_n(program, count));
        self
    }

    /// A condition that holds at the beginning and after every command.
    #[must_use]
    pub fn always(mut self, name: &str, holds: impl Fn(&M) -> bool + 'static) -> Simulation<M> {
        Rc::get_mut(&mut self.always).expect("no run is under way").push((name.to_owned(), Box::new(holds)));
        self
    }

    /// A condition that holds once the faults are over and all clients have ended.
    #[must_use]
    pub fn in_the_end(mut self, name: &str, holds: impl Fn(&M) -> bool + 'static) -> Simulation<M> {
        self.finally.push((name.to_owned(), Box::new(holds)));
        self
    }

    /// How many runs; by default 100. The first seed is 0, or `BALSA_SEED`.
    #[must_use]
    pub fn seeds(self, seeds: u64) -> Simulation<M> {
        Simulation { seeds, ..self }
    }

    /// Runs all seeds, or the one run that `BALSA_REPLAY` names.
    ///
    /// # Panics
    /// With the report of the first failure.
    #[track_caller]
    pub fn run(&self) -> Sweep {
        let sweep = match self.try_run() {
            Ok(sweep) => sweep,
            Err(failure) => panic!("{failure}"),
        };
        let Sweep { seeds, commands, faults, took } = sweep;
        let hourly = seeds as f64 * 3_600.0 / took.as_secs_f64();
        println!("{seeds} seeds passed: {commands} commands, {faults} faults, {took:.1?} ({hourly:.0} seeds per hour)");
        sweep
    }

    /// The same, for tests that expect a failure.
    ///
    /// # Errors
    /// The first failure, made as short as a search of some seconds can.
    ///
    /// # Panics
    /// If there is no client, or a variable of the environment can't be read.
    pub fn try_run(&self) -> Result<Sweep, Failure> {
        assert!(!self.programs.is_empty(), "a simulation needs clients");
        match variable(REPLAY) {
            Some(line) => self.replay(&line),
            None => {
                let first = variable(FIRST_SEED).map(|seed| seed.parse().expect("BALSA_SEED is a number")).unwrap_or(0);
                let seeds =
                    (0..self.seeds).map(|number| Plan::whole(u64::wrapping_add(first, number), self.programs.len()));
                self.sweep(seeds, true)
            }
        }
    }

    /// Runs what [`Failure::replay`] names: a way to keep a bug that was found as a test of its own.
    ///
    /// # Errors
    /// Its failure.
    ///
    /// # Panics
    /// If the line is none that a failure printed.
    pub fn replay(&self, line: &str) -> Result<Sweep, Failure> {
        let plan = Plan::parse(line).unwrap_or_else(|| {
            panic!("{line:?} is not a valid run; use the SEED:CLIENTS:FAULTS that a failure prints")
        });
        self.sweep(std::iter::once(plan), false)
    }

    fn sweep(&self, plans: impl Iterator<Item = Plan>, shrinks: bool) -> Result<Sweep, Failure> {
        let _kept = panics::keep_for_now();
        let (began, mut sweep, mut longest) = (Instant::now(), Sweep::default(), None);
        for plan in plans {
            let mut run = run::once(self, plan, usize::MAX);
            if let Some(finding) = run.finding.take() {
                let first = (plan.seed, run.story.len());
                let (run, finding) = if shrinks { shrink::shortest(self, run, finding) } else { (run, finding) };
                return Err(report::<M>(first, run, finding));
            }
            sweep.seeds += 1;
            sweep.commands += run.steps.len() as u64;
            sweep.faults += run.faults;
            if longest
                .as_ref()
                .is_none_or(|longest: &run::Run| began.elapsed() < LATER && run.steps.len() > longest.steps.len())
            {
                longest = Some(run);
            }
        }
        sweep.took = began.elapsed();
        let Some(run) = longest else { return Ok(sweep) };
        std::thread::sleep(LATER.saturating_sub(run.ended.elapsed()));
        let Some((_, what)) = judge::again::<M>(&run.steps) else { return Ok(sweep) };
        Err(report::<M>((run.plan.seed, run.story.len()), run, Finding { broken: Broken::Differs, what }))
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().map(|value| value.trim().to_owned()).filter(|value| !value.is_empty())
}

/// Tells a machine that is not deterministic from one whose snapshot is not whole.
fn report<M: StateMachine>((seed, first_story_lines): (u64, usize), mut run: run::Run, finding: Finding) -> Failure {
    let mut what = finding.what;
    if finding.broken == Broken::Differs {
        std::thread::sleep(LATER.saturating_sub(run.ended.elapsed()));
        let again = (0..32).filter_map(|_| judge::again::<M>(&run.steps)).min();
        run.story.truncate(again.as_ref().map_or(usize::MAX, |(line, _)| *line));
        what = match again {
            Some((_, how)) => format!(
                "the machine is not deterministic: the same commands give different results; {how}. Look for a clock, \
                 randomness, or the order of a HashMap or HashSet"
            ),
            None => format!(
                "a restored snapshot behaves differently from a machine that never stopped: {what}. Look for a field \
                 that the snapshot leaves out, or an Option of a NaN or an infinity, which JSON turns into None"
            ),
        };
    }
    Failure { seed, what, story: run.story, first_story_lines, replay: run.plan.to_string() }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "seed {}: {}\n", self.seed, self.what)?;
        if self.story.len() < self.first_story_lines {
            writeln!(f, "The original trace had {} lines. The shortest failing trace:", self.first_story_lines)?;
        }
        let skipped = self.story.len().saturating_sub(STORY_LINES_MAX);
        if skipped > 0 {
            writeln!(f, "  ({skipped} earlier lines omitted)")?;
        }
        self.story[skipped..].iter().try_for_each(|line| writeln!(f, "{line}"))?;
        let test = std::thread::current().name().filter(|name| *name != "main").unwrap_or_default().to_owned();
        write!(f, "\nRun it again: {REPLAY}={} cargo test {test}", self.replay)
    }
}

/// As it prints, so that `unwrap` shows the story.
impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for Failure {}
