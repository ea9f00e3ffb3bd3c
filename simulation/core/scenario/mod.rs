//! Runs the core world by a script: named clients append to one partition, faults begin at given times, and expectations are
//! checked. Timeouts are production's, and the seed decides only latencies and election timers.
//!
//! `balsa sim` reads scenarios from files; `docs/simulation.md` describes them.

mod clients;
mod expectations;
mod faults;

pub use expectations::{Claim, Expectation};
pub use faults::{Fault, Kind, Target};

use super::chance::Chance;
use super::ending::at_once;
use super::ledger::payload_of;
use super::options::Options;
use super::shared::Event;
use super::world::World;
use crate::run::Violation;
use crate::shrink::minimize;
use crate::story::{Check, Story, PARTITION};
use crate::timeline::{seconds, Outcome, Timeline};
use crate::trace::{Detail, Trace};
use crate::{panics, rule};
use balsa_common::ids::Offset;
use balsa_common::telemetry::listed;
use balsa_group::effects::Token;
use balsa_storage::segments::Located;
use clients::Client;
use faults::Active;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{catch_unwind, AssertUnwindSafe};

/// The name and the file of each scenario that comes with Balsa.
pub const BUILT_IN: [(&str, &str); 6] = [
    ("leader-crash", include_str!("../../scenarios/leader-crash.toml")),
    ("split-brain", include_str!("../../scenarios/split-brain.toml")),
    ("partial-partition", include_str!("../../scenarios/partial-partition.toml")),
    ("power-failure", include_str!("../../scenarios/power-failure.toml")),
    ("corrupt-disk", include_str!("../../scenarios/corrupt-disk.toml")),
    ("lying-disks", include_str!("../../scenarios/lying-disks.toml")),
];

/// How long a cluster that has broken a rule may settle before its log is read.
const SETTLING_US: u64 = 5_000_000;
const NAMED_RECORDS_MAX: usize = 5;

#[derive(Clone, Debug)]
pub struct Scenario {
    pub name: String,
    pub description: String,
    pub nodes: u32,
    pub clients: Vec<String>,
    pub duration_us: u64,
    pub faults: Vec<Fault>,
    pub expectations: Vec<Expectation>,
}

enum Action {
    BeginFault(usize),
    EndFault(usize),
    Append { client: usize },
    Arrive { client: usize, attempt: Token },
    TimeOut { client: usize, attempt: Token },
}

struct Run<'a> {
    scenario: &'a Scenario,
    world: World,
    chance: Chance,
    agenda: BTreeMap<Token, Action>,
    token: Token,
    clients: Vec<Client>,
    /// By their index in the scenario.
    active: BTreeMap<usize, Active>,
    began_us: BTreeMap<usize, u64>,
    timeline: Option<Timeline>,
}

impl Scenario {
    pub fn run(&self, seed: u64) -> Story {
        let _kept = panics::keep_for_now();
        let mut run = Run::new(self, seed);
        let panic = catch_unwind(AssertUnwindSafe(|| run.play())).err().map(|_| panics::take().unwrap_or_default());
        let broken = run.world.shared.violation().map(|broken| (broken.rule, broken.what.clone()));
        let broken = broken.or(panic.clone().map(|what| (rule::PANIC, what)));
        let violation = broken.map(|(rule, what)| Violation { rule, what, events: Vec::new() });
        let mut timeline = run.timeline.take().unwrap_or_else(|| run.world.shared.take_timeline());
        let mut checks = run.check_faults();
        checks.extend(self.expectations.iter().map(|expectation| expectation.check(&run, &timeline)));
        if panic.is_none() {
            checks.push(run.check_records(&mut timeline));
        }
        checks.push(Check::of_invariants(violation.as_ref()));
        Story {
            title: format!(
                "{}, seed {seed}{}{}",
                self.name,
                if self.description.is_empty() { "" } else { ": " },
                self.description
            ),
            setup: format!(
                "{} nodes for {}; clients: {}",
                self.nodes,
                seconds(self.duration_us),
                listed(&self.clients)
            ),
            checks,
            timeline,
            trace_hash: run.world.shared.trace.hash(),
        }
    }

    /// The faults without which the same checks would not fail.
    pub fn shrink(&self, seed: u64, failed: &Story, mut progress: impl FnMut()) -> Vec<Fault> {
        let failures =
            |story: &Story| Vec::from_iter(story.checks.iter().filter(|it| !it.passed).map(|it| it.name.clone()));
        minimize(self.faults.clone(), |faults| {
            progress();
            let fewer = Scenario { faults, ..self.clone() };
            (failures(&fewer.run(seed)) == failures(failed)).then_some(fewer.faults)
        })
    }
}

impl Run<'_> {
    fn new(scenario: &Scenario, seed: u64) -> Run<'_> {
        let mut chance = Chance::new(seed);
        let mut world = World::new(Options::of_scenario(scenario.nodes), chance.fork(1), Trace::new(Detail::Timeline));
        world.clients.closing = true;
        let clients = scenario.clients.iter().map(|_| Client::default()).collect();
        let (agenda, active, began_us) = Default::default();
        Run { scenario, world, chance, agenda, token: 0, clients, active, began_us, timeline: None }
    }

    fn now_us(&self) -> u64 {
        self.world.shared.now
    }

    fn next_token(&mut self) -> Token {
        self.token += 1;
        self.token
    }

    fn after(&mut self, delay_us: u64, action: Action) {
        let token = self.next_token();
        self.agenda.insert(token, action);
        self.world.shared.after(delay_us, Event::Alarm { token });
    }

    fn play(&mut self) {
        for (index, fault) in self.scenario.faults.iter().enumerate() {
            self.after(fault.at_us, Action::BeginFault(index));
        }
        self.start_clients();
        // It continues after a broken rule, to show the consequences, and until each append has its outcome.
        while self.now_us() < self.scenario.duration_us || self.clients.iter().any(Client::is_waiting) {
            self.world.step();
            self.note_majorities();
            match self.world.for_guests.take() {
                Some((token, Some(reply))) => self.on_reply(token, &reply),
                Some((token, None)) => self.agenda.remove(&token).into_iter().for_each(|action| self.act(action)),
                None => {}
            }
        }
        self.timeline = Some(self.world.shared.take_timeline());
        Vec::from_iter(self.active.keys().copied()).into_iter().for_each(|index| self.end_fault(index));
        if self.world.shared.violation().is_none() {
            return self.world.finish();
        }
        self.world.heal();
        let settled_us = self.now_us() + SETTLING_US;
        while self.now_us() < settled_us {
            self.world.step();
        }
    }

    fn act(&mut self, action: Action) {
        match action {
            Action::BeginFault(_) | Action::Append { .. } if self.now_us() >= self.scenario.duration_us => {}
            Action::BeginFault(index) => self.begin_fault(index),
            Action::EndFault(index) => self.end_fault(index),
            Action::Append { client } => self.begin_append(client),
            Action::Arrive { client, attempt } => self.arrive(client, attempt),
            Action::TimeOut { client, attempt } => self.time_out(client, attempt),
        }
    }

    fn check_faults(&self) -> Vec<Check> {
        let missed = self.scenario.faults.iter().enumerate().filter(|(index, _)| !self.began_us.contains_key(index));
        let check = |(_, fault): (usize, &Fault)| Check {
            name: format!("the fault on line {} begins", fault.line),
            passed: false,
            detail: format!("from {} on, there was never a node that it could affect", seconds(fault.at_us)),
        };
        missed.map(check).collect()
    }

    /// The payloads in the log of the partition's leader.
    fn final_log(&self) -> Option<BTreeSet<u64>> {
        let process = self.world.nodes[self.world.leader_of(PARTITION)? as usize].process.as_ref()?;
        let (segments, mut payloads, mut next) =
            (&process.host.get(PARTITION)?.segments, BTreeSet::new(), Offset::ZERO);
        loop {
            let batches = match segments.locate(next, 1 << 20) {
                Located::Cached(batches) => batches,
                Located::Cold(read) => at_once(Some(process), read.run()).ok()?,
                Located::AtTail | Located::Trimmed { .. } => return Some(payloads),
            };
            for record in batches.iter().flat_map(|read| balsa_batch::records(&read.batch)) {
                payloads.insert(payload_of(record.value.as_ref()));
                next = Offset(record.offset.0 + 1);
            }
        }
    }

    fn check_records(&self, timeline: &mut Timeline) -> Check {
        let name = "acknowledged records survive".to_owned();
        let Some(log) = self.final_log() else {
            let detail = "after all faults have ended, no leader can serve the log".to_owned();
            return Check { name, passed: false, detail };
        };
        let (mut acknowledged, mut lost) = (0, Vec::new());
        for append in &mut timeline.appends {
            let client = self.scenario.clients.iter().position(|name| *name == append.client).unwrap_or_default();
            append.is_stored = Some(log.contains(&clients::payload(client, append.number)));
            acknowledged += usize::from(append.outcome == Outcome::Acknowledged);
            if append.outcome == Outcome::Acknowledged && append.is_stored == Some(false) {
                lost.push(format!(
                    "\"{} {}\" (acknowledged at {})",
                    append.client,
                    append.number,
                    seconds(append.ended_us)
                ));
            }
        }
        let detail = match lost.len() {
            0 => format!("all {acknowledged} are in the final log"),
            count => {
                let more = if count > NAMED_RECORDS_MAX { "\n..." } else { "" };
                format!(
                    "the final log lacks {count} of {acknowledged}:\n{}{more}",
                    lost[..count.min(NAMED_RECORDS_MAX)].join("\n")
                )
            }
        };
        Check { name, passed: lost.is_empty(), detail }
    }
}
