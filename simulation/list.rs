//! `cargo sim list`: prints the names and descriptions of faults, triggers, rules and planted bugs.
//!
//! Piped output has one line per item; on a terminal, descriptions are wrapped.

use crate::faults::{FaultClass, Meeting, Moment, Trigger};
use crate::plants::PLANTS;
use crate::rule::{self, Rule};
use crate::run::{Registered, World};
use crate::{print, worlds};
use clap::ValueEnum;
use std::io::{self, IsTerminal};

/// What there are names of.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Names {
    /// Classes of faults, for `--faults`
    Faults,
    /// Events that faults wait for
    Triggers,
    /// Rules that every run must satisfy
    Rules,
    /// Planted bugs, for `--plant`, and which real ones they are modelled on
    Planted,
}

/// Beside a column of names a sentence has this much room at least; or it begins on a line of its own.
const ROOM_MIN: usize = 50;

type Row = (&'static str, String);

/// Prints these, or all.
pub fn run(wanted: &[Names]) {
    let wanted = if wanted.is_empty() { Names::value_variants() } else { wanted };
    let width = io::stdout().is_terminal().then(|| rustix::termios::tcgetwinsize(io::stdout()).ok()).flatten();
    let width = width.map(|size| usize::from(size.ws_col)).filter(|width| *width > 0);
    let sections = wanted.iter().flat_map(|names| sections(*names));
    for (number, (title, rows)) in sections.enumerate() {
        let apart = if number > 0 { "\n" } else { "" };
        print::line(&format!("{apart}{title}:"));
        let column = rows.iter().map(|(name, _)| name.len()).max().unwrap_or_default();
        rows.iter().for_each(|(name, what)| print::line(&entry(name, what, column, width)));
    }
}

fn sections(names: Names) -> Vec<(&'static str, Vec<Row>)> {
    let rules = |rules: &[Rule]| rules.iter().map(|rule| (rule.name, rule.what.to_owned())).collect();
    match names {
        Names::Faults => {
            let row = |class: &FaultClass| (class.name(), known(class.what(), |world| world.faults.contains(class)));
            vec![("Classes of faults", FaultClass::ALL.iter().map(row).collect())]
        }
        Names::Triggers => {
            let row = |one: &Trigger| (one.name(), known(one.what(), |world| world.triggers.contains(one)));
            let moment = |one: &Moment| (one.name(), one.what().to_owned());
            let meeting = |one: &Meeting| (one.name(), one.what().to_owned());
            vec![
                ("Events that faults wait for", Trigger::ALL.iter().map(row).collect()),
                ("Events that trigger operator actions under --restless", Moment::ALL.iter().map(moment).collect()),
                ("Rare coincidences that the whole world provokes", Meeting::ALL.iter().map(meeting).collect()),
            ]
        }
        Names::Rules => vec![
            ("Rules checked at every step of every replica", rules(rule::EVERY_STEP)),
            ("Rules checked on the client history after a run", rules(rule::ON_HISTORY)),
            ("Rules checked by the worlds and the test harness", rules(rule::ON_THE_RUN)),
        ],
        Names::Planted => {
            let rows = PLANTS.iter().map(|plant| {
                let what = known(plant.what, |world| plant.worlds.contains(&world.world));
                (plant.name, format!("{what}. Found by {}. Modelled on: {}", plant.found_by, plant.incident))
            });
            vec![("Planted bugs", rows.collect())]
        }
    }
}

/// The sentence, and the world if only one of them knows it.
fn known(what: &str, knows: impl Fn(&Registered) -> bool) -> String {
    let worlds: Vec<World> = worlds::registered().iter().filter(|world| knows(world)).map(|one| one.world).collect();
    match worlds[..] {
        [world] => format!("{what}; {world} world only"),
        _ => what.to_owned(),
    }
}

fn entry(name: &str, what: &str, column: usize, width: Option<usize>) -> String {
    let indent = column + 4;
    let Some(width) = width else { return format!("  {name:<column$}  {what}") };
    let (mut text, indent) = if width >= indent + ROOM_MIN {
        (format!("  {name:<column$}  "), indent)
    } else {
        (format!("  {name}\n      "), 6)
    };
    let mut at = indent;
    for word in what.split(' ') {
        let length = word.chars().count();
        if at > indent && at + 1 + length > width {
            text.push_str(&format!("\n{:indent$}", ""));
            at = indent;
        } else if at > indent {
            text.push(' ');
            at += 1;
        }
        text.push_str(word);
        at += length;
    }
    text
}
