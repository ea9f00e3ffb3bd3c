//! `cargo sim checker`: tests the history checker on histories from a model and from real runs, and prints the results.

use crate::command_line::{BROKEN, HELD};
use crate::faults::FaultSet;
use crate::history::proof::{self, Proven};
use crate::history::{model, History};
use crate::print;
use crate::rule::{self, Rule};
use crate::run::Request;
use crate::trace::Detail;
use crate::whole;
use std::collections::BTreeSet;
use std::thread;

/// Rules that no change of a recorded history breaks alone: what is out of order there is refused by another one first.
const SHADOWED: &[Rule] = &[];

/// So many seeds may follow those that were asked for.
const RUNS_MORE_MAX: u64 = 50;

/// Accepts `histories` good histories of a model and of as many seeds of the whole world as `runs` says, refuses them
/// mutated, and tells each way of being wrong with the rules that refused it.
pub fn run(histories: u64, runs: u64) -> u8 {
    let good: Vec<(u64, History)> = (0..histories).map(|seed| (seed, model::good_history(seed))).collect();
    let mut code = tell("of the model", &good).0;
    let real = real_histories(runs);
    if !real.is_empty() {
        let (told, refused) = tell("of real runs", &real);
        code = code.max(told);
        for rule in untried(&refused) {
            code = BROKEN;
            print::line(&format!("MISSED          no mutated history of a real run was refused by {rule}"));
        }
    }
    code
}

fn untried(refused: &BTreeSet<Rule>) -> impl Iterator<Item = &'static Rule> + '_ {
    rule::ON_HISTORY.iter().filter(|rule| !refused.contains(*rule) && !SHADOWED.contains(*rule))
}

/// The histories of the first `runs` seeds. What a run holds is chance, so more seeds follow while some rule has refused
/// no mutation.
fn real_histories(runs: u64) -> Vec<(u64, History)> {
    let (mut real, mut refused) = (Vec::new(), BTreeSet::new());
    for seed in 1..=runs + RUNS_MORE_MAX {
        if seed > runs && (runs == 0 || untried(&refused).next().is_none()) {
            break;
        }
        let Some(history) = history_of(seed) else { continue };
        let one = [(seed, history)];
        refused.extend(proof::prove_on(&one).into_iter().flat_map(|proven| proven.rules));
        real.extend(one);
    }
    real
}

/// What clients saw of a run that keeps all rules.
fn history_of(seed: u64) -> Option<History> {
    let request = Request {
        seed,
        allowed: FaultSet::all(),
        over_budget: false,
        restless: false,
        disasters: false,
        focus: None,
        detail: Detail::Hash,
    };
    // On a thread of its own, like every run.
    let ran = thread::spawn(move || whole::run_and_keep(&request)).join();
    let (report, history) = ran.ok()?;
    report.violation.is_none().then_some(history)
}

/// Which rules refused something.
fn tell(whose: &str, good: &[(u64, History)]) -> (u8, BTreeSet<Rule>) {
    let mut code = HELD;
    let mut accepted = 0;
    for (seed, history) in good {
        match history.check() {
            Ok(()) => accepted += 1,
            Err(broken) => {
                code = BROKEN;
                print::line(&format!("WRONG: good history {seed} refused by {}: {}", broken.rule, broken.what));
            }
        }
    }
    let proven = proof::prove_on(good);
    for one in &proven {
        let rules: Vec<&str> = one.rules.iter().map(|rule| rule.name).collect();
        match &one.missed {
            None => print::line(&format!("refused {:>6}  {}: {}", one.tried, one.name, rules.join(", "))),
            Some(missed) => {
                code = BROKEN;
                print::line(&format!("MISSED          {}: {missed}", one.name));
            }
        }
    }
    let held = |one: &&Proven| one.missed.is_none() && one.tried > 0;
    let refused: u64 = proven.iter().filter(held).map(|one| one.tried).sum();
    print::line(&format!(
        "{accepted} of {} good histories {whose} accepted; {} mutated ones refused, in {} of {} ways",
        good.len(),
        print::grouped(refused),
        proven.iter().filter(held).count(),
        proven.len()
    ));
    (code, proven.into_iter().flat_map(|one| one.rules).collect())
}
