//! One run: ten simulated seconds of faults and calls, after which all faults end, the clients finish, and all copies
//! catch up.

use super::client::Client;
use super::copies::{self, COPIES};
use super::judge::{self, Broken, Finding, Judge, Step, Watched};
use super::plan::{Plan, FAULTS_OF_COPIES};
use super::post::Desk;
use super::tasks::Tasks;
use super::{Condition, Simulation};
use crate::core::guests::Guests;
use crate::core::Chance;
use crate::panics;
use balsa_client::machine::{Machine, StateMachine};
use futures::FutureExt;
use std::cell::{Cell, RefCell};
use std::panic::{catch_unwind, AssertUnwindSafe};
use std::rc::Rc;
use std::time::Instant;

/// The first election takes the first second or two.
const HEALS_AT_US: u64 = 12_000_000;
const ENDS_WITHIN_US: u64 = 120_000_000;

pub struct Run {
    pub plan: Plan,
    pub finding: Option<Finding>,
    pub story: Vec<String>,
    pub steps: Vec<Step>,
    pub faults: u64,
    /// By the real clock.
    pub ended: Instant,
}

/// What the tasks of a run share.
pub struct Stage<M> {
    pub desk: Desk,
    pub judge: RefCell<Judge<M>>,
    always: Rc<Vec<Condition<M>>>,
    pub copies: RefCell<Vec<Option<Machine<Watched<M>>>>>,
    /// The log has its first version.
    pub has_begun: Cell<bool>,
    pub is_healed: Cell<bool>,
    has_faults_of_copies: bool,
    think_us: u64,
    story: RefCell<Vec<String>>,
    faults: Cell<u64>,
    finding: RefCell<Option<Finding>>,
}

impl<M: StateMachine> Stage<M> {
    /// The story ends with the first finding.
    pub fn tell(&self, line: String) {
        let now_ms = self.desk.papers().now_us / 1_000;
        if self.finding.borrow().is_none() {
            self.story.borrow_mut().push(format!("{:>4}.{:03} s  {line}", now_ms / 1_000, now_ms % 1_000));
        }
    }

    pub fn struck(&self, line: String) {
        self.faults.set(self.faults.get() + 1);
        self.tell(line);
    }

    pub fn fail(&self, broken: Broken, what: String) {
        self.review();
        self.finding.borrow_mut().get_or_insert(Finding { broken, what });
    }

    pub fn judged(&self, check: impl FnOnce(&mut Judge<M>) -> Result<(), Finding>) {
        if self.finding.borrow().is_none() {
            let finding = check(&mut self.judge.borrow_mut()).err();
            *self.finding.borrow_mut() = finding;
        }
    }

    /// Shows the judge what the copies have done.
    pub fn review(&self) {
        for step in judge::take_seen() {
            let line = self.judge.borrow().line_of(&step);
            line.into_iter().for_each(|line| self.tell(line));
            self.judged(|judge| judge.saw(&step, self.story.borrow().len(), &self.always));
        }
    }

    pub fn strikes_copies(&self) -> bool {
        self.has_faults_of_copies && !self.is_healed.get()
    }

    /// The pause before a client's operation.
    pub async fn think(&self) {
        self.desk.pause(1..self.think_us).await;
        while !self.has_begun.get() {
            self.desk.pause(1..self.think_us).await;
        }
    }

    pub async fn any_copy(&self) -> Machine<Watched<M>> {
        loop {
            let copy = self.copies.borrow()[self.desk.within(0..COPIES as u64) as usize].clone();
            match copy {
                Some(copy) => return copy,
                None => self.desk.pause(1_000..20_000).await,
            }
        }
    }

    /// Every copy has all that any has applied.
    async fn converge(self: Rc<Self>) {
        for number in 0..COPIES {
            loop {
                let (floor, copy) = (self.judge.borrow().steps.len() as u64, self.copies.borrow()[number].clone());
                if let Some(Ok(applied)) = async { Some(copy?.query(|watched| watched.applied).await) }.await {
                    break self.judged(|judge| judge.queried(floor, applied));
                }
                self.desk.pause(10_000..100_000).await;
            }
        }
    }
}

struct Running<M> {
    // Dropped before the world, on whose time they wait.
    tasks: Tasks,
    stage: Rc<Stage<M>>,
    world: Guests,
    lines_max: usize,
    /// The task that is being polled.
    polled: Option<usize>,
}

/// Gives up without a finding once the story has more than `lines_max` lines.
pub fn once<M: StateMachine>(simulation: &Simulation<M>, plan: Plan, lines_max: usize) -> Run {
    let (world, mut chance) = (Guests::new(plan.seed, plan.faults_of_nodes()), Chance::new(!plan.seed));
    let stage = Rc::new(Stage {
        judge: RefCell::default(),
        always: simulation.always.clone(),
        copies: RefCell::new(vec![None; COPIES]),
        has_begun: Cell::new(false),
        is_healed: Cell::new(false),
        has_faults_of_copies: chance.ratio(3, 4) && plan.faults & FAULTS_OF_COPIES != 0,
        think_us: chance.within(50_000..600_000),
        story: RefCell::default(),
        faults: Cell::new(0),
        finding: RefCell::default(),
        desk: Desk::new(chance, world.nodes()),
    });
    let mut running = Running { tasks: Tasks::default(), stage: stage.clone(), world, lines_max, polled: None };
    let mut clients = Vec::new();
    let played = catch_unwind(AssertUnwindSafe(|| {
        (0..COPIES).for_each(|number| _ = running.tasks.spawn(copies::live(stage.clone(), number).boxed_local()));
        running.tasks.spawn(copies::upgrade(stage.clone()).boxed_local());
        for (bit, program) in simulation.programs.iter().enumerate().filter(|(bit, _)| plan.clients >> bit & 1 == 1) {
            clients.push((bit + 1, running.tasks.spawn(program(Client::new(stage.clone(), bit + 1)))));
        }
        running.play(simulation, &clients);
    }));
    let said = panics::take().unwrap_or_default();
    if played.is_err() {
        let client = clients.iter().find(|(_, task)| Some(*task) == running.polled);
        let what = client.map_or(format!("a panic: {said}"), |(number, _)| format!("client {number} panics: {said}"));
        stage.finding.borrow_mut().get_or_insert(Finding { broken: Broken::Panic, what });
    }
    drop(running);
    stage.copies.take();
    judge::take_seen();
    let (finding, story, steps) = (stage.finding.take(), stage.story.take(), stage.judge.take().steps);
    Run { plan, finding, story, steps, faults: stage.faults.get(), ended: Instant::now() }
}

impl<M: StateMachine> Running<M> {
    fn play(&mut self, simulation: &Simulation<M>, clients: &[(usize, usize)]) -> Option<()> {
        let stage = self.stage.clone();
        stage.judged(|judge| judge::always(&judge.model, &simulation.always));
        let waiting =
            |tasks: &Tasks| clients.iter().find(|(_, task)| !tasks.has_ended(*task)).map(|(number, _)| *number);
        self.until(HEALS_AT_US, |tasks| waiting(tasks).is_none())?;
        self.world.heal();
        stage.is_healed.set(true);
        self.until(self.world.now_us() + ENDS_WITHIN_US, |tasks| waiting(tasks).is_none())?;
        if let Some(number) = waiting(&self.tasks) {
            let what = format!(
                "client {number} is still running two minutes after the last fault; loop `while client.goes_on()`"
            );
            stage.fail(Broken::Endless, what);
        }
        let converges = self.tasks.spawn(stage.clone().converge().boxed_local());
        self.until(self.world.now_us() + ENDS_WITHIN_US, |tasks| tasks.has_ended(converges))?;
        if !self.tasks.has_ended(converges) {
            stage.fail(Broken::Balsa, "a copy has not caught up two minutes after the last fault".into());
        }
        stage.judged(|judge| {
            judge::holds(&judge.model, &simulation.finally).map_err(|name| Finding {
                what: format!("`{name}` does not hold in the end, in {}", judge::shown(&judge.model)),
                broken: Broken::InTheEnd(name),
            })
        });
        Some(())
    }

    /// `None` if the run is over.
    fn until(&mut self, time_us: u64, is_done: impl Fn(&Tasks) -> bool) -> Option<()> {
        let stage = &self.stage;
        loop {
            while let Some(task) = self.tasks.next_woken() {
                self.polled = Some(task);
                self.tasks.poll(task);
                self.polled = None;
                stage.review();
            }
            if stage.finding.borrow().is_some() || stage.story.borrow().len() > self.lines_max {
                return None;
            }
            if is_done(&self.tasks) || self.world.now_us() >= time_us {
                return Some(());
            }
            let wishes = std::mem::take(&mut stage.desk.papers().wishes);
            wishes.into_iter().for_each(|wish| self.world.submit(wish));
            if let Err(what) = self.world.step() {
                stage.fail(Broken::Balsa, format!("{what}. This is a bug in Balsa: please report it"));
            }
            stage.desk.papers().now_us = self.world.now_us();
            self.world
                .take_faults()
                .into_iter()
                .for_each(|(class, node)| stage.struck(format!("fault {class} at node {node}")));
        }
    }
}
