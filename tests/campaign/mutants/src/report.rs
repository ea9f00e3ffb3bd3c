//! Prints what survived, by file, and the share that was found, by module.

use crate::hunt::{Hunt, Verdict};
use crate::modules::module_of;
use crate::plant::Mutant;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
struct Counts {
    found: usize,
    listed: usize,
    survived: usize,
    not_run: usize,
}

/// Returns how many survived that are not listed. With `names_not_run` those stand among them that were not judged.
pub fn print(hunt: &Hunt, mutants: &[&Mutant], accepted: &BTreeSet<String>, names_not_run: bool) -> usize {
    let (mut modules, mut all, mut file) = (BTreeMap::<&str, Counts>::new(), Counts::default(), "");
    for mutant in mutants {
        let (count, remark): (fn(&mut Counts), _) = match (hunt.verdict(mutant), accepted.contains(&mutant.key())) {
            (Verdict::Found, is_listed) => (|counts| counts.found += 1, is_listed.then_some("listed, but found")),
            (_, true) => (|counts| counts.listed += 1, None),
            (Verdict::NotRun, _) => (|counts| counts.not_run += 1, names_not_run.then_some("not run")),
            (Verdict::Survived { is_reached }, _) => {
                (|counts| counts.survived += 1, Some(if is_reached { "survived" } else { "not reached" }))
            }
        };
        count(modules.entry(module_of(&mutant.file).map_or("", |module| module.name)).or_default());
        count(&mut all);
        if let Some(remark) = remark {
            if std::mem::replace(&mut file, &mutant.file) != mutant.file {
                println!("\n{file}");
            }
            println!("    {}    (line {}, number {}, {remark})", mutant.name, mutant.lines.start(), mutant.number);
        }
    }
    println!("\nmodule           mutants   found  listed  survived  not run  found or listed");
    for (name, Counts { found, listed, survived, not_run }) in modules.iter().chain([(&"all", &all)]) {
        let count = found + listed + survived + not_run;
        let share = (100 * (found + listed)).checked_div(count).unwrap_or(100);
        println!("{name:<16} {count:>7} {found:>7} {listed:>7} {survived:>9} {not_run:>8} {share:>14} %");
    }
    all.survived
}
