//! Reads a scenario from TOML. Every mistake is reported with its line.

use crate::values::parse_ms;
use balsa_common::telemetry::listed;
use balsa_simulation::core::scenario::{Claim, Expectation, Fault, Kind, Scenario, Target};
use serde::Deserialize;
use std::ops::Range;
use toml::{Spanned, Value};

pub(super) const NODES_MAX: u32 = 7;
const CLIENTS_MAX: usize = 16;
const NAME_CHARS_MAX: usize = 24;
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
    fault: Vec<FaultSection>,
    #[serde(default)]
    expect: Vec<ExpectSection>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FaultSection {
    kind: Spanned<Kind>,
    on: Setting,
    at: Spanned<Value>,
    #[serde(rename = "for")]
    lasts: Setting,
    by: Setting,
    percent: Setting,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ExpectSection {
    that: Spanned<Claim>,
    client: Setting,
    from: Setting,
    to: Setting,
    within: Setting,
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

fn number(setting: &Setting, max: u32, default: u32) -> Result<u32, Mistake> {
    let Some(setting) = setting else { return Ok(default) };
    let number = setting.get_ref().as_integer().filter(|it| (1..=i64::from(max)).contains(it));
    number.map(|it| it as u32).ok_or_else(|| (setting.span(), format!("expected a number from 1 to {max}")))
}

fn one_or_more(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

fn client_names(setting: &Setting) -> Result<Vec<String>, Mistake> {
    let Some(setting) = setting else { return Ok(vec!["client".to_owned()]) };
    let names = match setting.get_ref() {
        Value::Integer(_) => {
            let count = number(&Some(setting.clone()), CLIENTS_MAX as u32, 1)?;
            Vec::from_iter((1..=count).map(|number| format!("client{number}")))
        }
        names => one_or_more(names).iter().map(|name| name.as_str().unwrap_or_default().to_owned()).collect(),
    };
    ensure((1..=CLIENTS_MAX).contains(&names.len()), setting, &format!("expected 1 to {CLIENTS_MAX} clients"))?;
    for (at, name) in names.iter().enumerate() {
        let is_word =
            name.starts_with(char::is_alphabetic) && name.chars().all(|c| c.is_alphanumeric() || "-_".contains(c));
        let rule =
            format!("a client's name begins with a letter, and has up to {NAME_CHARS_MAX} letters, digits, - and _");
        ensure(is_word && name.chars().count() <= NAME_CHARS_MAX, setting, &rule)?;
        ensure(
            !ROLES.contains(&&**name) && !names[..at].contains(name),
            setting,
            &format!("the name {name} is taken"),
        )?;
    }
    Ok(names)
}

fn targets(on: &Spanned<Value>, scenario: &Scenario) -> Result<Vec<Target>, Mistake> {
    let mut targets = Vec::new();
    for value in one_or_more(on.get_ref()) {
        let node = value.as_integer().or_else(|| value.as_str()?.parse().ok());
        let client = scenario.clients.iter().position(|name| Some(&**name) == value.as_str());
        match (value.as_str(), node.filter(|it| (1..=i64::from(scenario.nodes)).contains(it)), client) {
            (Some("leader"), ..) => targets.push(Target::Leader),
            (Some("follower"), ..) => targets.push(Target::Follower),
            (Some("all"), ..) => targets.extend((1..=scenario.nodes).map(Target::Node)),
            (_, Some(node), _) => targets.push(Target::Node(node as u32)),
            (.., Some(client)) => targets.push(Target::Client(client)),
            _ => {
                let (nodes, names) =
                    (scenario.nodes, listed(ROLES.into_iter().chain(scenario.clients.iter().map(|it| &**it))));
                return Err((on.span(), format!("expected a node from 1 to {nodes}, or one of: {names}")));
            }
        }
    }
    let followers = targets.iter().filter(|it| **it == Target::Follower).count();
    ensure(followers < scenario.nodes as usize, on, "the cluster does not have that many followers")?;
    Ok(targets)
}

fn fault(section: &FaultSection, scenario: &Scenario, line: usize) -> Result<Fault, Mistake> {
    use Kind::*;
    let kind = *section.kind.get_ref();
    let is_everywhere = matches!(kind, Loss | Delay | Reorder | Double);
    only_if(!is_everywhere, &section.on, "on")?;
    only_if(!matches!(kind, SyncFails | ClockStep | Transfer), &section.lasts, "for")?;
    only_if(matches!(kind, DiskSlow | ClockStep), &section.by, "by")?;
    only_if(kind == Loss, &section.percent, "percent")?;
    let on = section.on.as_ref().map(|on| targets(on, scenario)).transpose()?.unwrap_or_default();
    ensure(is_everywhere || !on.is_empty(), &section.kind, "this fault needs `on`, as in on = \"leader\"")?;
    if let Some(at) = &section.on {
        let clients = on.iter().filter(|it| matches!(it, Target::Client(_))).count();
        ensure(clients == 0 || matches!(kind, SplitBrain | PartialPartition), at, "this fault affects only nodes")?;
        let is_link = matches!(kind, PartialPartition | OneWayCut | SlowLink);
        let has_ends = on.len() > 1 && clients < on.len();
        ensure(!is_link || has_ends, at, "name both ends of the link, as in [\"leader\", \"follower\"]")?;
        ensure(kind != Transfer || on.len() == 1, at, "name one node, the next leader")?;
    }
    Ok(Fault {
        line,
        kind,
        on,
        at_us: time_us(&section.at)?,
        for_us: optional_us(&section.lasts)?,
        by_us: optional_us(&section.by)?.unwrap_or(if kind == ClockStep { 60_000_000 } else { 500_000 }),
        percent: number(&section.percent, 100, 10)?.into(),
    })
}

/// `to_us` is zero where it is the end of the run.
fn expectation(section: &ExpectSection, scenario: &Scenario) -> Result<Expectation, Mistake> {
    use Claim::*;
    let that = *section.that.get_ref();
    let is_deadline = matches!(that, WritesResume | NewLeader);
    only_if(matches!(that, WritesResume | NothingAcknowledged | AllAcknowledged), &section.client, "client")?;
    only_if(that != MinorityAcknowledgesNothing, &section.from, "from")?;
    only_if(that != MinorityAcknowledgesNothing && !is_deadline, &section.to, "to")?;
    only_if(is_deadline, &section.within, "within")?;
    ensure(!is_deadline || section.within.is_some(), &section.that, "this needs `within`, as in within = \"3s\"")?;
    let client = |name: &Spanned<Value>| {
        let found = scenario.clients.iter().position(|it| Some(&**it) == name.get_ref().as_str());
        found.ok_or_else(|| (name.span(), format!("expected one of the clients: {}", listed(&scenario.clients))))
    };
    let first_fault_us = scenario.faults.iter().map(|fault| fault.at_us).min();
    let from_us = optional_us(&section.from)?.or(first_fault_us).unwrap_or(0);
    let to_us = optional_us(&section.to)?.or(optional_us(&section.within)?.map(|within| from_us + within));
    if let Some(end) = section.to.as_ref().or(section.within.as_ref()) {
        ensure(
            to_us > Some(from_us),
            end,
            "this must end after `from`, which defaults to the time of the first fault",
        )?;
    }
    Ok(Expectation {
        that,
        client: section.client.as_ref().map(client).transpose()?,
        from_us,
        to_us: to_us.unwrap_or(0),
    })
}

fn scenario(name: &str, text: &str, nodes: Option<u32>) -> Result<Scenario, Mistake> {
    let file: File =
        toml::from_str(text).map_err(|it| (it.span().unwrap_or_default(), it.message().trim().to_owned()))?;
    let mut scenario = Scenario {
        name: name.to_owned(),
        description: file.description.replace(char::is_control, " ").trim().to_owned(),
        nodes: number(&file.nodes, NODES_MAX, 3).map(|own| nodes.unwrap_or(own))?,
        clients: client_names(&file.clients)?,
        duration_us: 0,
        faults: Vec::new(),
        expectations: Vec::new(),
    };
    // The time that each section needs the run to reach.
    let (mut needed, mut last_us) = (Vec::new(), 0);
    for section in &file.fault {
        let fault = fault(section, &scenario, line_of(text, section.kind.span().start))?;
        needed.push((section.at.span(), fault.at_us + 1));
        last_us = last_us.max(fault.at_us + fault.for_us.unwrap_or(0));
        scenario.faults.push(fault);
    }
    for section in &file.expect {
        let expectation = expectation(section, &scenario)?;
        needed.push((section.that.span(), expectation.to_us.max(expectation.from_us + 1)));
        last_us = last_us.max(expectation.to_us).max(expectation.from_us);
        scenario.expectations.push(expectation);
    }
    scenario.duration_us = optional_us(&file.duration)?.unwrap_or((last_us + AFTERMATH_US).min(DURATION_US_MAX));
    if let Some(duration) = &file.duration {
        ensure((1..=DURATION_US_MAX).contains(&scenario.duration_us), duration, "a run lasts from 1ms to 10m")?;
    }
    if let Some((span, _)) = needed.into_iter().find(|(_, time_us)| *time_us > scenario.duration_us) {
        let end = balsa_common::moment::duration_text(scenario.duration_us / 1_000);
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
            ("on = 2", "on = 'client'", 5),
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
