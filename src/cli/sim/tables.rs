//! Sums up a scenario's run by client and by Raft group, as tables and as JSON.

use balsa_common::ids::GroupId;
use balsa_common::telemetry::listed_up_to;
use balsa_simulation::core::scenario::{Claim, Client, ClientKind, Kind, Scenario};
use balsa_simulation::timeline::{milliseconds, percentile, seconds, Outcome, Rejected, Timeline};
use balsa_terminal::output::Table;
use serde::Serialize;
use serde_json::{json, Value};

const LEADERS_MAX: usize = 4;

/// One client's appends or reads. Those that were fenced or conflicted are among the refused ones.
#[derive(Serialize)]
struct Tally<'a> {
    name: &'a str,
    kind: &'static str,
    acknowledged: usize,
    refused: usize,
    unknown: usize,
    fenced: usize,
    conflicts: usize,
    /// Of the requests that a partition answered.
    p50_us: Option<u64>,
    p99_us: Option<u64>,
    max_us: Option<u64>,
}

fn tally<'a>(client: &'a Client, timeline: &Timeline) -> Tally<'a> {
    let own = Vec::from_iter(timeline.appends.iter().chain(&timeline.reads).filter(|it| it.client == client.name));
    let ended = |outcome: Outcome| own.iter().filter(|it| it.outcome == outcome).count();
    let rejected = |why: Rejected| own.iter().filter(|it| it.rejection == Some(why)).count();
    let mut latencies = Vec::from_iter(own.iter().filter_map(|it| it.latency_us()));
    latencies.sort_unstable();
    Tally {
        name: &client.name,
        kind: client.kind.name(),
        acknowledged: ended(Outcome::Acknowledged),
        refused: ended(Outcome::Refused),
        unknown: ended(Outcome::Unknown),
        fenced: rejected(Rejected::Fenced),
        conflicts: rejected(Rejected::Conflict),
        p50_us: percentile(&latencies, 50),
        p99_us: percentile(&latencies, 99),
        max_us: percentile(&latencies, 100),
    }
}

fn clients_table(tallies: &[Tally<'_>]) -> Table {
    let mut table = Table::new(&["CLIENT", "KIND", "ACKNOWLEDGED", "REFUSED", "UNKNOWN", "P50", "P99", "MAX"]);
    for it in tallies {
        let [p50, p99, max] = [it.p50_us, it.p99_us, it.max_us].map(|us| us.map_or("-".to_owned(), milliseconds));
        table.row(&[&it.name, &it.kind, &it.acknowledged, &it.refused, &it.unknown, &p50, &p99, &max]);
    }
    let unless_zero = |count: usize| (count > 0).then(|| count.to_string());
    table.optional_column(4, "CONFLICTS", tallies.iter().map(|it| unless_zero(it.conflicts)).collect());
    table.optional_column(4, "FENCED", tallies.iter().map(|it| unless_zero(it.fenced)).collect());
    table
}

fn leaders_table(timeline: &Timeline) -> Table {
    let mut table = Table::new(&["RAFT GROUP", "NAME", "LEADERS"]);
    for (group, name) in &timeline.group_names {
        let elections = timeline.elections(GroupId(*group));
        let leaders = elections.iter().map(|(at_us, node, _)| format!("node {node} from {}", seconds(*at_us)));
        table.row(&[group, name, &listed_up_to(LEADERS_MAX, leaders)]);
    }
    table
}

/// The rows of appends already tell enough about writers on one partition, unless their latency matters.
fn needs_tables(scenario: &Scenario) -> bool {
    scenario.partitions.len() > 1
        || scenario.clients.iter().any(|client| client.kind != ClientKind::Writer)
        || scenario.faults.iter().any(|fault| fault.kind == Kind::Delay && !fault.on.is_empty())
        || scenario.expectations.iter().any(|expectation| expectation.that == Claim::Latency)
}

/// Adds to a story's summary and text.
pub(super) fn add(scenario: &Scenario, timeline: &Timeline, json: &mut Value, text: &mut String) {
    let tallies = Vec::from_iter(scenario.clients.iter().map(|client| tally(client, timeline)));
    let mut leaders = Vec::new();
    for (group, name) in &timeline.group_names {
        for (at_us, node, term) in timeline.elections(GroupId(*group)) {
            leaders.push(json!({"of": name, "time_ms": at_us / 1_000, "node": node, "term": term}));
        }
    }
    json["clients"] = json!(tallies);
    json["leaders"] = json!(leaders);
    json["holds"] = json!(timeline.holds);
    // The checks stay the last paragraph.
    text.insert_str(text.rfind("\n\n").unwrap_or(text.len()), &paragraphs(scenario, timeline));
}

/// Each table follows an empty line.
pub(super) fn paragraphs(scenario: &Scenario, timeline: &Timeline) -> String {
    if !needs_tables(scenario) {
        return String::new();
    }
    let tallies = Vec::from_iter(scenario.clients.iter().map(|client| tally(client, timeline)));
    let mut tables = format!("\n\n{}", clients_table(&tallies).text());
    if timeline.group_names.len() > 1 {
        tables += &format!("\n\n{}", leaders_table(timeline).text());
    }
    tables
}
