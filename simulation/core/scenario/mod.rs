//! Runs the core world by a script: named clients use its partitions and locks, faults begin at given times, and expectations
//! are checked. Timeouts are production's, and the seed decides only latencies and election timers.
//!
//! `balsa sim` reads scenarios from files; `docs/scenarios.md` describes them.

mod calls;
mod clients;
mod design;
mod expectations;
mod faults;
mod holder_checks;
mod links;
mod workers;

pub use design::{Client, ClientKind, Lock, KEYS_NAME};
pub use expectations::{Claim, Expectation};
pub use faults::{Fault, Kind, Target};

use super::chance::Chance;
use super::ending::at_once;
use super::ledger::payload_of;
use super::options::Options;
use super::shared::{Event, Reply};
use super::world::World;
use crate::holders::Held;
use crate::run::Violation;
use crate::shrink::minimize;
use crate::story::{Check, Story};
use crate::timeline::{seconds, Append, Outcome, Timeline};
use crate::trace::{Detail, Trace};
use crate::{panics, rule};
use balsa_common::ids::{GroupId, Offset};
use balsa_common::telemetry::listed;
use balsa_group::effects::Token;
use balsa_storage::segments::Located;
use calls::Call;
use clients::ClientState;
use faults::Active;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{catch_unwind, AssertUnwindSafe};

/// The name and the file of each scenario that comes with Balsa.
pub const BUILT_IN: [(&str, &str); 10] = [
    ("leader-crash", include_str!("../../scenarios/leader-crash.toml")),
    ("split-brain", include_str!("../../scenarios/split-brain.toml")),
    ("partial-partition", include_str!("../../scenarios/partial-partition.toml")),
    ("power-failure", include_str!("../../scenarios/power-failure.toml")),
    ("corrupt-disk", include_str!("../../scenarios/corrupt-disk.toml")),
    ("lying-disks", include_str!("../../scenarios/lying-disks.toml")),
    ("paused-lock-holder", include_str!("../../scenarios/paused-lock-holder.toml")),
    ("fenced-lock-holder", include_str!("../../scenarios/fenced-lock-holder.toml")),
    ("rolling-restart", include_str!("../../scenarios/rolling-restart.toml")),
    ("three-sites", include_str!("../../scenarios/three-sites.toml")),
];

/// How long a cluster that has broken a rule may settle before its log is read.
const SETTLING_US: u64 = 5_000_000;
const NAMED_RECORDS_MAX: usize = 5;

#[derive(Clone, Debug)]
pub struct Scenario {
    pub name: String,
    pub description: String,
    pub nodes: u32,
    /// The names of the Raft groups from 1 on, as in `orders/2`.
    pub partitions: Vec<String>,
    pub clients: Vec<Client>,
    pub duration_us: u64,
    pub faults: Vec<Fault>,
    pub expectations: Vec<Expectation>,
}

enum Action {
    BeginFault(usize),
    EndFault(usize),
    Flap(usize),
    Exit { node: u32, deadline_us: u64 },
    Work { client: usize },
    Renew { client: usize, lease: i64 },
    Arrive(Token),
    Deliver(Token, Box<Reply>),
    TimeOut(Token),
    Retry(Token),
}

struct Run<'a> {
    scenario: &'a Scenario,
    world: World,
    chance: Chance,
    agenda: BTreeMap<Token, Action>,
    token: Token,
    clients: Vec<ClientState>,
    /// By the token of their current attempt.
    calls: BTreeMap<Token, Call>,
    /// What paused clients will do once they resume.
    postponed: Vec<Action>,
    reads: Vec<Append>,
    held: Vec<Held>,
    /// The nodes in a graceful stop.
    stopping: BTreeSet<u32>,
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
        timeline.group_names = self.raft_groups().map(|(group, name)| (group.0, name.to_owned())).collect();
        timeline.reads = std::mem::take(&mut run.reads);
        timeline.holds = run.holds();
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
                listed(self.clients.iter().map(|client| &client.name))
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
        let options = Options {
            groups: scenario.raft_groups().count() as u64,
            keys: scenario.has_locks().then_some(scenario.keys_group()),
            ..Options::of_scenario(scenario.nodes)
        };
        let mut world = World::new(options, chance.fork(1), Trace::new(Detail::Timeline));
        world.clients.closing = true;
        Run {
            scenario,
            world,
            chance,
            agenda: BTreeMap::new(),
            token: 0,
            clients: scenario.clients.iter().map(|_| ClientState::default()).collect(),
            calls: BTreeMap::new(),
            postponed: Vec::new(),
            reads: Vec::new(),
            held: Vec::new(),
            stopping: BTreeSet::new(),
            active: BTreeMap::new(),
            began_us: BTreeMap::new(),
            timeline: None,
        }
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
        (0..self.clients.len()).for_each(|client| self.rest(client));
        // It continues after a broken rule, to show the consequences, and until each request has its outcome.
        while self.now_us() < self.scenario.duration_us || !self.calls.is_empty() || !self.stopping.is_empty() {
            self.world.step();
            self.note_majorities();
            match self.world.for_guests.take() {
                Some((token, Some(reply))) => self.on_reply(token, reply),
                Some((token, None)) => self.agenda.remove(&token).into_iter().for_each(|action| self.act(action)),
                None => {}
            }
        }
        self.check_locks();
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
        let is_over = self.now_us() >= self.scenario.duration_us;
        match action {
            Action::BeginFault(_) | Action::Work { .. } | Action::Renew { .. } if is_over => {}
            Action::Work { client } | Action::Renew { client, .. } if self.is_halted(client) => {
                self.postponed.push(action);
            }
            Action::BeginFault(index) => self.begin_fault(index),
            Action::EndFault(index) => self.end_fault(index),
            Action::Flap(index) => self.flap(index),
            Action::Exit { node, deadline_us } => self.exit_when_idle(node, deadline_us),
            Action::Work { client } => self.work(client),
            Action::Renew { client, lease } => self.renew(client, lease),
            Action::Arrive(attempt) => self.arrive(attempt),
            Action::Deliver(attempt, reply) => self.deliver(attempt, *reply),
            Action::TimeOut(attempt) => self.give_up(attempt),
            Action::Retry(attempt) => self.try_next_node(attempt, None),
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

    /// The payloads in the log of a partition's leader.
    fn final_log(&self, group: GroupId) -> Option<BTreeSet<u64>> {
        let process = self.world.nodes[self.world.leader_of(group)? as usize].process.as_ref()?;
        let (segments, mut payloads, mut next) = (&process.host.get(group)?.segments, BTreeSet::new(), Offset::ZERO);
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
        let logs = self.scenario.partition_groups().map(|group| Some((group.0, self.final_log(group)?)));
        let Some(logs) = logs.collect::<Option<BTreeMap<_, _>>>() else {
            let detail = "after all faults have ended, no leader can serve the log".to_owned();
            return Check { name, passed: false, detail };
        };
        let (mut acknowledged, mut lost) = (0, Vec::new());
        for append in &mut timeline.appends {
            let payload = clients::payload(self.scenario.sender(append), append.number);
            append.is_stored = Some(logs[&append.group].contains(&payload));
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
