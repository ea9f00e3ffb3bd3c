//! Searches for a shorter run that violates the same rule, using fewer faults, fewer clients and other seeds.
//!
//! Any change alters the run that a seed produces, so events cannot be removed from the original. Each attempt is a
//! separate run, which is abandoned once it is longer than the best so far.

use super::judge::{Broken, Finding};
use super::plan::{Plan, FAULTS_OF_COPIES};
use super::run::{once, Run};
use super::Simulation;
use crate::core::Chance;
use balsa_client::machine::StateMachine;
use std::time::{Duration, Instant};

const ATTEMPTS: u64 = 600;
const TIME_MAX: Duration = Duration::from_secs(20);

pub fn shortest<M: StateMachine>(simulation: &Simulation<M>, mut best: Run, mut finding: Finding) -> (Run, Finding) {
    let (began, mut chance) = (Instant::now(), Chance::new(best.plan.seed));
    // What is to hold in the end may count on every client.
    let keeps_clients = matches!(finding.broken, Broken::InTheEnd(_) | Broken::Endless);
    let size = |run: &Run| (run.story.len(), run.plan.clients.count_ones(), run.plan.faults.count_ones());
    for attempt in 0..ATTEMPTS {
        if began.elapsed() > TIME_MAX || size(&best) <= (1, 1, 0) {
            break;
        }
        let Plan { clients, faults, .. } = best.plan;
        let faults = [0, faults & FAULTS_OF_COPIES, faults & chance.next(), faults][attempt as usize % 4];
        let fewer = clients & (chance.next() | chance.next());
        let clients = if keeps_clients || fewer == 0 { clients } else { fewer };
        let mut run = once(simulation, Plan { seed: chance.below(1_000_000), clients, faults }, best.story.len());
        if let Some(found) =
            run.finding.take().filter(|found| found.broken == finding.broken && size(&run) < size(&best))
        {
            (best, finding) = (run, found);
        }
    }
    (best, finding)
}
