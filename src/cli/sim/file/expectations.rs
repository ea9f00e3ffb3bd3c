//! Reads a scenario's expectations.

use super::{bounded_us, ensure, number, only_if, optional_us, raft_group, Mistake, Setting, DURATION_US_MAX};
use balsa_common::telemetry::listed;
use balsa_simulation::core::scenario::{Claim, Expectation, Scenario};
use serde::Deserialize;
use toml::{Spanned, Value};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ExpectSection {
    pub that: Spanned<Claim>,
    client: Setting,
    of: Setting,
    from: Setting,
    to: Setting,
    within: Setting,
    below: Setting,
    percentile: Setting,
}

/// `to_us` is zero where it is the end of the run.
pub(super) fn expectation(section: &ExpectSection, scenario: &Scenario) -> Result<Expectation, Mistake> {
    use Claim::*;
    let that = *section.that.get_ref();
    let is_deadline = matches!(that, WritesResume | ReadsResume | NewLeader);
    let is_of_elections = matches!(that, NewLeader | NoElection);
    let is_of_whole_run = matches!(that, MinorityAcknowledgesNothing | OneLeaderAtATime | NoStaleAppend);
    only_if(!is_of_elections && !is_of_whole_run, &section.client, "client")?;
    only_if(is_of_elections, &section.of, "of")?;
    only_if(!is_of_whole_run, &section.from, "from")?;
    only_if(!is_of_whole_run && !is_deadline, &section.to, "to")?;
    only_if(is_deadline, &section.within, "within")?;
    only_if(that == Latency, &section.below, "below")?;
    only_if(that == Latency, &section.percentile, "percentile")?;
    ensure(!is_deadline || section.within.is_some(), &section.that, "this needs `within`, as in within = \"3s\"")?;
    ensure(that != Latency || section.below.is_some(), &section.that, "this needs `below`, as in below = \"100ms\"")?;
    let first_fault_us = scenario.faults.iter().map(|fault| fault.at_us).min();
    let from_us = optional_us(&section.from)?.or(first_fault_us).unwrap_or(0);
    let to_us = optional_us(&section.to)?.or(optional_us(&section.within)?.map(|within| from_us + within));
    if let Some(end) = section.to.as_ref().or(section.within.as_ref()) {
        let rule = "this must end after `from`, which defaults to the time of the first fault";
        ensure(to_us > Some(from_us), end, rule)?;
    }
    let group = |name: &Spanned<Value>| raft_group(name.get_ref().as_str().unwrap_or_default(), name, scenario);
    Ok(Expectation {
        that,
        client: client(section, scenario)?,
        of: section.of.as_ref().map(group).transpose()?,
        from_us,
        to_us: to_us.unwrap_or(0),
        below_us: bounded_us(&section.below, 1_000..=DURATION_US_MAX)?.unwrap_or(0),
        percentile: number(&section.percentile, 100, 100)? as usize,
    })
}

/// Also checks that the scenario has the kind of client that the expectation is about.
fn client(section: &ExpectSection, scenario: &Scenario) -> Result<Option<usize>, Mistake> {
    let mut clients = &scenario.clients[..];
    let mut named = None;
    if let Some(name) = &section.client {
        let found = clients.iter().position(|it| Some(it.name.as_str()) == name.get_ref().as_str());
        let names = listed(clients.iter().map(|it| &it.name));
        let client = found.ok_or_else(|| (name.span(), format!("expected one of the clients: {names}")))?;
        clients = &clients[client..=client];
        named = Some(client);
    }
    let (is_there, needed) = match section.that.get_ref() {
        Claim::WritesResume => {
            (clients.iter().any(|it| !it.is_reader()), "that appends; readers have \"reads-resume\"")
        }
        Claim::ReadsResume => (clients.iter().any(|it| it.is_reader()), "of kind \"reader\""),
        Claim::OneLeaderAtATime | Claim::NoStaleAppend => {
            (scenario.has_locks(), "of kind \"lock-holder\" or \"candidate\"")
        }
        _ => return Ok(named),
    };
    ensure(is_there, &section.that, &format!("this needs a client {needed}"))?;
    Ok(named)
}
