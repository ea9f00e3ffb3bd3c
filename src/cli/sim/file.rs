//! Reads a scenario from TOML. Every mistake is reported with its line.
//!
//! This file has the top level and the kinds of values. Each kind of section has its own file.

mod clients;
mod expectations;
mod faults;

use balsa_common::ids::GroupId;
use balsa_common::telemetry::listed;
use balsa_notation::moment::duration_text;
use balsa_simulation::core::scenario::Scenario;
use balsa_terminal::values::parse_ms;
use clients::{ClientSection, TopicSection};
use expectations::ExpectSection;
use faults::FaultSection;
use serde::Deserialize;
use std::ops::{Range, RangeInclusive};
use toml::{Spanned, Value};

pub(super) const NODES_MAX: u32 = 7;
const DURATION_US_MAX: u64 = 600_000_000;
/// Without a `duration`, the run lasts so long after its last fault or expectation.
const AFTERMATH_US: u64 = 5_000_000;
const ROLES: [&str; 3] = ["leader", "follower", "all"];

type Setting = Option<Spanned<Value>>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default)]
    description: String,
    nodes: Setting,
    clients: Setting,
    duration: Setting,
    #[serde(default)]
    topic: Vec<TopicSection>,
    #[serde(default)]
    client: Vec<ClientSection>,
    #[serde(default)]
    fault: Vec<FaultSection>,
    #[serde(default)]
    expect: Vec<ExpectSection>,
}

/// The bytes of the text that are wrong, and why.
type Mistake = (Range<usize>, String);

fn ensure<T>(holds: bool, at: &Spanned<T>, otherwise: &str) -> Result<(), Mistake> {
    holds.then_some(()).ok_or_else(|| (at.span(), otherwise.to_owned()))
}

/// A setting without effect is a mistake.
fn only_if(applies: bool, setting: &Setting, name: &str) -> Result<(), Mistake> {
    setting.iter().try_for_each(|it| ensure(applies, it, &format!("`{name}` does not apply here")))
}

fn time_us(setting: &Spanned<Value>) -> Result<u64, Mistake> {
    let ms = parse_ms(setting.get_ref().as_str().unwrap_or_default().trim());
    let ms = ms.map_err(|_| (setting.span(), "expected a time in quotes, as in \"2s\" or \"500ms\"".to_owned()))?;
    Ok(ms * 1_000)
}

fn optional_us(setting: &Setting) -> Result<Option<u64>, Mistake> {
    setting.as_ref().map(time_us).transpose()
}

fn bounded_us(setting: &Setting, allowed_us: RangeInclusive<u64>) -> Result<Option<u64>, Mistake> {
    let Some(setting) = setting else { return Ok(None) };
    let found_us = time_us(setting)?;
    let [min, max] = [allowed_us.start(), allowed_us.end()].map(|us| duration_text(us / 1_000));
    ensure(allowed_us.contains(&found_us), setting, &format!("expected a time from {min} to {max}"))?;
    Ok(Some(found_us))
}

fn number(setting: &Setting, max: u32, default: u32) -> Result<u32, Mistake> {
    let Some(setting) = setting else { return Ok(default) };
    let number = setting.get_ref().as_integer().filter(|it| (1..=i64::from(max)).contains(it));
    number.map(|it| it as u32).ok_or_else(|| (setting.span(), format!("expected a number from 1 to {max}")))
}

fn one_or_more(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

fn raft_group(name: &str, at: &Spanned<Value>, scenario: &Scenario) -> Result<GroupId, Mistake> {
    let found = scenario.raft_groups().find(|(_, it)| *it == name).map(|(group, _)| group);
    let names = listed(scenario.raft_groups().map(|(_, name)| name));
    found.ok_or_else(|| (at.span(), format!("expected one of these Raft groups: {names}")))
}

fn scenario(name: &str, text: &str, nodes: Option<u32>) -> Result<Scenario, Mistake> {
    let file: File =
        toml::from_str(text).map_err(|it| (it.span().unwrap_or_default(), it.message().trim().to_owned()))?;
    let partitions = clients::partitions(&file.topic)?;
    let mut scenario = Scenario {
        name: name.to_owned(),
        description: file.description.replace(char::is_control, " ").trim().to_owned(),
        nodes: number(&file.nodes, NODES_MAX, 3).map(|own| nodes.unwrap_or(own))?,
        clients: clients::clients(&file.clients, &file.client, &partitions)?,
        partitions,
        duration_us: 0,
        faults: Vec::new(),
        expectations: Vec::new(),
    };
    // The time that each section needs the run to reach.
    let (mut needed, mut last_us) = (Vec::new(), 0);
    for section in &file.fault {
        for fault in faults::faults(section, &scenario, line_of(text, section.kind.span().start))? {
            needed.push((section.at.span(), fault.at_us + 1));
            last_us = last_us.max(fault.at_us + fault.for_us.unwrap_or(0));
            scenario.faults.push(fault);
        }
    }
    for section in &file.expect {
        let expectation = expectations::expectation(section, &scenario)?;
        needed.push((section.that.span(), expectation.to_us.max(expectation.from_us + 1)));
        last_us = last_us.max(expectation.to_us).max(expectation.from_us);
        scenario.expectations.push(expectation);
    }
    scenario.duration_us = optional_us(&file.duration)?.unwrap_or((last_us + AFTERMATH_US).min(DURATION_US_MAX));
    if let Some(duration) = &file.duration {
        ensure((1..=DURATION_US_MAX).contains(&scenario.duration_us), duration, "a run lasts from 1ms to 10m")?;
    }
    if let Some((span, _)) = needed.into_iter().find(|(_, time_us)| *time_us > scenario.duration_us) {
        let end = duration_text(scenario.duration_us / 1_000);
        return Err((span, format!("this reaches beyond the end of the run, which lasts {end}")));
    }
    scenario.expectations.iter_mut().filter(|it| it.to_us == 0).for_each(|it| it.to_us = scenario.duration_us);
    Ok(scenario)
}

fn line_of(text: &str, position: usize) -> usize {
    1 + text.bytes().take(position).filter(|byte| *byte == b'\n').count()
}

/// `nodes` overrides the file's number of nodes.
pub(super) fn parse(name: &str, text: &str, nodes: Option<u32>) -> Result<Scenario, String> {
    let text = text.trim_start_matches('\u{feff}');
    let scenario = scenario(name, text, nodes).map_err(|(span, why)| {
        let line = line_of(text, span.start);
        let shown = text.lines().nth(line - 1).unwrap_or_default().chars().filter(|c| !c.is_control()).take(100);
        format!("{name}, line {line}: {why}\n  {}", String::from_iter(shown).trim())
    })?;
    match scenario.faults.is_empty() && scenario.expectations.is_empty() {
        true => Err(format!("{name}, line 1: there is no [[fault]] and no [[expect]]\n  `balsa sim split-brain --print` shows an example")),
        false => Ok(scenario),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_simulation::core::scenario::BUILT_IN;
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    #[test]
    fn a_mistake_names_its_line() {
        let good = "nodes = 3\nduration = '9s'\n[[fault]]\nkind = 'kill'\non = 2\nat = '1s'\n\n[[expect]]\nthat = 'no-election'\n";
        assert!(parse("f", &format!("\u{feff}{}", good.replace('\n', "\r\n")), None).is_ok());
        for (right, wrong, line) in [
            ("nodes = 3", "nodes = 30", 1),
            ("'9s'", "9", 2),
            ("'kill'", "'kil'", 4),
            ("'kill'", "'one-way-cut'", 5),
            ("on = 2", "on = 4", 5),
            ("on = 2", "on = 'nobody'", 5),
            ("'1s'", "'9s'", 6),
            ("\n\n", "\npercent = 5\n", 7),
            ("\n\n", "\nuntil = '2s'\n", 7),
            ("'no-election'", "'writes-resume'", 9),
        ] {
            let error = parse("f", &good.replace(right, wrong), None).unwrap_err();
            assert!(error.starts_with(&format!("f, line {line}: ")), "{wrong}: {error}");
        }
    }

    #[test]
    fn a_damaged_file_gives_a_scenario_within_its_limits_or_names_a_line() {
        for seed in 0..300 {
            let mut rng = StdRng::seed_from_u64(seed);
            let mut text = Vec::from_iter(BUILT_IN[rng.gen_range(0..BUILT_IN.len())].1.chars());
            let at = rng.gen_range(0..text.len());
            text.splice(
                at..at + rng.gen_range(0..2),
                ["", "9", "0", "é", "\"", "\n", "99999999999"][rng.gen_range(0..7)].chars(),
            );
            match parse("f", &String::from_iter(text), None) {
                Ok(it) => {
                    assert!(it.nodes <= NODES_MAX && it.duration_us <= DURATION_US_MAX, "seed {seed}");
                    assert!(
                        it.expectations.iter().all(|one| one.from_us < one.to_us && one.to_us <= it.duration_us),
                        "seed {seed}"
                    );
                }
                Err(error) => assert!(error.starts_with("f, line "), "seed {seed}: {error}"),
            }
        }
    }
}
