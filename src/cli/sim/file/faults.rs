//! Reads a scenario's faults.

use super::{bounded_us, ensure, number, one_or_more, only_if, optional_us, raft_group, time_us};
use super::{Mistake, Setting, DURATION_US_MAX, ROLES};
use balsa_common::telemetry::listed;
use balsa_simulation::core::scenario::{Fault, Kind, Scenario, Target};
use balsa_simulation::story::PARTITION;
use serde::Deserialize;
use std::collections::BTreeSet;
use toml::{Spanned, Value};

/// A link keeps its order, so the cluster must wait for the delayed messages after the run.
const DELAY_US_MAX: u64 = 10_000_000;
const FLAP_US_MIN: u64 = 20_000;
/// Bounds the faults that `stagger` makes of one section.
const TARGETS_MAX: usize = 64;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FaultSection {
    pub kind: Spanned<Kind>,
    on: Setting,
    between: Setting,
    pub at: Spanned<Value>,
    #[serde(rename = "for")]
    lasts: Setting,
    by: Setting,
    percent: Setting,
    every: Setting,
    stagger: Setting,
}

/// One fault, or with `stagger` one for each of its targets.
pub(super) fn faults(section: &FaultSection, scenario: &Scenario, line: usize) -> Result<Vec<Fault>, Mistake> {
    use Kind::*;
    let kind = *section.kind.get_ref();
    let is_everywhere = matches!(kind, Reorder | Double);
    only_if(!is_everywhere, &section.on, "on")?;
    only_if(kind.is_of_links(), &section.between, "between")?;
    only_if(!matches!(kind, SyncFails | ClockStep | Transfer), &section.lasts, "for")?;
    only_if(matches!(kind, DiskSlow | ClockStep | Delay), &section.by, "by")?;
    only_if(kind == Loss, &section.percent, "percent")?;
    only_if(kind == Flap, &section.every, "every")?;
    only_if(!is_everywhere && !kind.is_of_links() && kind != Transfer, &section.stagger, "stagger")?;
    let on = sides(section, scenario)?;
    let has_targets = is_everywhere || matches!(kind, Loss | Delay) || !on.concat().is_empty();
    ensure(has_targets, &section.kind, "this fault needs `on`, as in on = \"leader\"")?;
    let has_size = kind != Delay || on.is_empty() || section.by.is_some();
    ensure(has_size, &section.kind, "the delay of a link needs `by`, as in by = \"40ms\"")?;
    if let Some(at) = section.on.as_ref().or(section.between.as_ref()) {
        check_targets(kind, &on, at, scenario)?;
    }
    let (by_us, is_backward) = size(section)?;
    let fault = Fault {
        line,
        kind,
        on,
        at_us: time_us(&section.at)?,
        for_us: optional_us(&section.lasts)?,
        by_us,
        is_backward,
        every_us: bounded_us(&section.every, FLAP_US_MIN..=DURATION_US_MAX)?.unwrap_or(1_000_000),
        percent: number(&section.percent, 100, 10)?.into(),
    };
    let Some(stagger_us) = bounded_us(&section.stagger, 1_000..=DURATION_US_MAX)? else { return Ok(vec![fault]) };
    let targets = fault.on.concat();
    ensure(targets.len() <= TARGETS_MAX, &section.kind, &format!("`stagger` takes at most {TARGETS_MAX} targets"))?;
    let staggered = |(turn, target): (u64, Target)| Fault {
        on: vec![vec![target]],
        at_us: fault.at_us + turn * stagger_us,
        ..fault.clone()
    };
    Ok((0..).zip(targets).map(staggered).collect())
}

/// The setting `by`, and whether it is negative.
fn size(section: &FaultSection) -> Result<(u64, bool), Mistake> {
    match section.kind.get_ref() {
        Kind::Delay => Ok((bounded_us(&section.by, 1_000..=DELAY_US_MAX)?.unwrap_or(0), false)),
        Kind::ClockStep => {
            let Some(by) = &section.by else { return Ok((60_000_000, false)) };
            match by.get_ref().as_str().and_then(|text| text.trim().strip_prefix('-')) {
                Some(text) => Ok((time_us(&Spanned::new(by.span(), Value::from(text)))?, true)),
                None => Ok((time_us(by)?, false)),
            }
        }
        _ => Ok((optional_us(&section.by)?.unwrap_or(500_000), false)),
    }
}

/// See [`Fault::on`].
fn sides(section: &FaultSection, scenario: &Scenario) -> Result<Vec<Vec<Target>>, Mistake> {
    use Kind::*;
    let kind = *section.kind.get_ref();
    if let Some(between) = &section.between {
        ensure(section.on.is_none(), between, "a fault takes either `on` or `between`")?;
        let sites = one_or_more(between.get_ref()).iter().map(|site| targets(site, between, scenario));
        let sites = sites.collect::<Result<Vec<_>, _>>()?;
        let has_sites = sites.len() > 1 && sites.iter().all(|site| !site.is_empty());
        ensure(has_sites, between, "name at least two sites, as in [[1, 2], [3]]")?;
        let named = sites.concat();
        let is_repeated = |at: usize| named[at] != Target::Follower && named[..at].contains(&named[at]);
        ensure(!(0..named.len()).any(is_repeated), between, "a node or client can be at only one site")?;
        return Ok(sites);
    }
    let each_node = Vec::from_iter((1..=scenario.nodes).map(|node| vec![Target::Node(node)]));
    let Some(on) = &section.on else {
        return Ok(if kind == Delay && section.by.is_some() { each_node } else { Vec::new() });
    };
    let named = targets(on.get_ref(), on, scenario)?;
    ensure(!named.is_empty(), on, "name at least one target, as in on = \"leader\"")?;
    let needs_ends = matches!(kind, PartialPartition | OneWayCut | SlowLink);
    ensure(!needs_ends || named.len() > 1, on, "name both ends of the link, as in [\"leader\", \"follower\"]")?;
    Ok(match kind {
        Flap | Loss | Delay if on.get_ref().as_str() == Some("all") => each_node,
        _ if kind.is_of_links() && kind != SplitBrain && named.len() > 1 => {
            vec![named[..1].to_vec(), named[1..].to_vec()]
        }
        _ => vec![named],
    })
}

fn check_targets(kind: Kind, sides: &[Vec<Target>], at: &Spanned<Value>, scenario: &Scenario) -> Result<(), Mistake> {
    use Kind::*;
    let named = sides.concat();
    let clients = named.iter().filter(|it| matches!(it, Target::Client(_) | Target::Holder(_))).count();
    let takes_clients = matches!(kind, SplitBrain | PartialPartition | Flap | Loss | Delay | Pause | Kill);
    ensure(clients == 0 || takes_clients, at, "this fault affects only nodes")?;
    ensure(sides.len() == 1 || clients < named.len(), at, "clients have links only to nodes; name a node too")?;
    ensure(kind != Transfer || named.len() == 1, at, "name one node, the next leader")?;
    let followers = named.iter().filter(|it| **it == Target::Follower).count();
    ensure(followers < scenario.nodes as usize, at, "the cluster does not have that many followers")
}

/// A client's name goes first, because one may be called `holder`.
fn targets(values: &Value, at: &Spanned<Value>, scenario: &Scenario) -> Result<Vec<Target>, Mistake> {
    let mut targets = Vec::new();
    for value in one_or_more(values) {
        let text = value.as_str().unwrap_or_default();
        let node = value.as_integer().or_else(|| text.parse().ok());
        let node = node.filter(|it| (1..=i64::from(scenario.nodes)).contains(it));
        let client = scenario.clients.iter().position(|client| client.name == text);
        match (node, client, text.split_once(" of ")) {
            (Some(node), ..) => targets.push(Target::Node(node as u32)),
            (_, Some(client), _) => targets.push(Target::Client(client)),
            (.., Some(("leader", name))) => targets.push(Target::Leader(raft_group(name, at, scenario)?)),
            (.., Some(("holder", name))) => targets.push(holder(Some(name), at, scenario)?),
            _ if text == "leader" => targets.push(Target::Leader(PARTITION)),
            _ if text == "follower" => targets.push(Target::Follower),
            _ if text == "holder" => targets.push(holder(None, at, scenario)?),
            _ if text == "all" => targets.extend((1..=scenario.nodes).map(Target::Node)),
            _ => {
                let mut names = Vec::from_iter(ROLES.map(str::to_owned));
                names.push(format!("leader of {}", scenario.partitions[0]));
                names.extend(scenario.has_locks().then(|| "holder".to_owned()));
                names.extend(scenario.clients.iter().map(|client| client.name.clone()));
                let (nodes, names) = (scenario.nodes, listed(names));
                return Err((at.span(), format!("expected a node from 1 to {nodes}, or one of: {names}")));
            }
        }
    }
    Ok(targets)
}

/// Without a name, of the first lock or election.
fn holder(name: Option<&str>, at: &Spanned<Value>, scenario: &Scenario) -> Result<Target, Mistake> {
    let locks = Vec::from_iter(scenario.clients.iter().filter_map(|client| Some(client.lock.as_ref()?.name.as_str())));
    ensure(!locks.is_empty(), at, "there is no holder without a [[client]] of kind \"lock-holder\" or \"candidate\"")?;
    let found = scenario.lock_named(name.unwrap_or(locks[0])).map(Target::Holder);
    let names = listed(BTreeSet::from_iter(locks));
    found.ok_or_else(|| (at.span(), format!("expected one of the locks and elections: {names}")))
}
