//! `balsa status`: nodes, partitions, leaders, lag, and problems.

use super::kv;
use super::moves::{nodes_text, numbers};
use balsa_client::{Client, ClientError, ClusterStatus, NodeState, NodeStatus, PartitionStatus};
use balsa_common::level::{Level, Program};
use balsa_common::wire;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{cell, counted, stdout_is_terminal, Out, Table};
use balsa_terminal::{signals, Common};
use clap::Args;
use serde::Serialize;
use serde_json::{json, Value};
use std::collections::BTreeMap;
use std::time::Duration;

const REDRAW: Duration = Duration::from_millis(500);

/// Show nodes, partitions, leaders, lag and problems
#[derive(Debug, Args)]
#[command(after_long_help = "\
Any node can answer; --watch switches to another node if one fails.
The exit code is 5 if no node answers, and with --check 8 if there is a problem.

Examples:
  balsa status
  balsa status --watch
  balsa status --check > /dev/null || send-alert
  balsa status -o json --servers 127.0.0.1:7410")]
pub(super) struct StatusArgs {
    /// Refresh every half second until Ctrl-C
    #[arg(long, short)]
    watch: bool,
    /// Exit with code 8 if there is a problem
    #[arg(long, conflicts_with = "watch")]
    check: bool,
    /// Show one node's view, without asking the others
    #[arg(long)]
    local: bool,
}

pub(super) async fn run(common: &Common, args: StatusArgs) -> Result<(), Failure> {
    let client = common.client()?;
    if !args.watch {
        let report = fetch(&client, args.local).await?;
        let mut out = common.out();
        print(&mut out, &report, usize::MAX)?;
        out.flush()?;
        let problems = &report.status.problems;
        if args.check && !problems.is_empty() {
            return Err(Failure::not_well(format!("not all is well: {}", problems.join("; "))));
        }
        return Ok(());
    }
    signals::while_wanted(watch(common, &client, args.local)).await
}

async fn watch(common: &Common, client: &Client, local: bool) -> Result<(), Failure> {
    let mut out = common.out();
    let redraw = stdout_is_terminal() && !out.is_json();
    loop {
        let answer = fetch(client, local).await;
        if redraw {
            // Home, then clear what is below: no flicker, and no rest of longer lines.
            out.bytes(b"\x1b[H\x1b[J")?;
        }
        match answer {
            Ok(report) => print(&mut out, &report, if redraw { rows() } else { usize::MAX })?,
            Err(error) if redraw => out.line(&format!("{error}"))?,
            Err(error) => eprintln!("balsa: {error}"),
        }
        if !redraw && !out.is_json() {
            out.line("")?;
        }
        out.flush()?;
        tokio::time::sleep(REDRAW).await;
    }
}

fn rows() -> usize {
    #[cfg(unix)]
    if let Ok(size) = rustix::termios::tcgetwinsize(std::io::stdout()) {
        return usize::from(size.ws_row).max(10);
    }
    24
}

/// A status, with the parts that the public `ClusterStatus` lacks.
struct Report {
    status: ClusterStatus,
    notes: Vec<String>,
    details: Vec<wire::Problem>,
    keys: Option<wire::KeysUsage>,
    tolerance: Option<wire::FailureTolerance>,
    /// By node id.
    zones: BTreeMap<u32, String>,
}

async fn fetch(client: &Client, local_only: bool) -> Result<Report, ClientError> {
    let response = client.ask_status(wire::StatusRequest { local_only, ..Default::default() }).await?;
    let (notes, details) = (response.notes.clone(), response.problem_details.clone());
    let zones = response.nodes.iter().filter_map(|node| Some((node.id, node.zone.clone()?))).collect();
    Ok(Report {
        notes,
        details,
        zones,
        keys: response.keys,
        tolerance: response.tolerance.clone(),
        status: response.into(),
    })
}

fn print(out: &mut Out, report: &Report, rows: usize) -> Result<(), Failure> {
    if out.is_json() {
        return Ok(out.json(&status_json(report))?);
    }
    Ok(draw(report, rows).iter().try_for_each(|line| out.line(line))?)
}

fn draw(Report { status, notes, details, keys, tolerance, zones }: &Report, rows: usize) -> Vec<String> {
    let up = status.nodes.iter().filter(|node| node.state == NodeState::Up).count();
    let mut lines = vec![format!(
        "cluster {}: {} of {} up, {}, level {}; as node {} sees it",
        status.cluster_id,
        up,
        counted(status.nodes.len() as u64, "node"),
        counted(status.partitions.len() as u64, "partition"),
        level(status),
        status.answered_by,
    )];
    let problems = &status.problems;
    if problems.is_empty() {
        lines.push("all is well".to_string());
    }
    lines.extend(problems.iter().map(|problem| format!("! {problem}")));
    let minority = details.iter().find(|problem| problem.kind == "node_in_minority");
    lines.extend(minority.map(|problem| problem.advice.clone()));
    lines.extend(notes.iter().map(|note| format!("note: {note}")));
    lines.extend(tolerance.as_ref().map(tolerance_text));
    lines.extend(keys.map(kv::usage_text));
    lines.push(String::new());
    lines.extend(nodes_table(status, zones).lines());
    lines.push(String::new());
    if status.partitions.is_empty() {
        lines.push("no topics yet: `balsa topic create NAME` creates one".to_string());
        return lines;
    }
    let partitions = partitions_table(status).lines();
    let room = rows.saturating_sub(lines.len() + 2).max(2);
    let hidden = partitions.len().saturating_sub(room);
    lines.extend(partitions.into_iter().take(room));
    if hidden > 0 {
        lines.push(format!("... and {} more; without --watch all are shown", counted(hidden as u64, "partition")));
    }
    lines
}

fn tolerance_text(tolerance: &wire::FailureTolerance) -> String {
    let limits = Vec::from_iter(tolerance.limits.iter().map(|limit| &*limit.text)).join(", and by ");
    format!("tolerates {}, limited by {limits}", counted(tolerance.node_failures.into(), "node failure"))
}

fn tolerance_json(tolerance: &wire::FailureTolerance) -> Value {
    let limits = tolerance.limits.iter().map(|it| json!({"kind": it.kind, "text": it.text, "topics": it.topics}));
    json!({"node_failures": tolerance.node_failures, "limits": Vec::from_iter(limits)})
}

fn nodes_table(status: &ClusterStatus, zones: &BTreeMap<u32, String>) -> Table {
    let mut table = Table::new(&["NODE", "ADDRESS", "STATE", "LEADS", "VERSION", "LEVEL"]);
    for node @ NodeStatus { id, address, state, leads, .. } in &status.nodes {
        table.row(&[id, address, &state.name(), leads, &cell(version(node), "-"), &levels_text(node)]);
    }
    table.optional_column(2, "ZONE", status.nodes.iter().map(|node| zones.get(&node.id.0).cloned()).collect());
    table
}

fn partitions_table(status: &ClusterStatus) -> Table {
    let mut table = Table::new(&["TOPIC", "PARTITION", "LEADER", "TERM", "REPLICAS", "START", "END-OFFSET", "LAG"]);
    for one @ PartitionStatus { topic, partition, leader, replicas, start, tail, .. } in &status.partitions {
        let node = cell(leader.as_ref().map(|leader| format!("node {}", leader.node)), "none");
        let term = cell(leader.as_ref().map(|leader| leader.term), "-");
        let (start, tail) = (cell(tail.map(|_| start), "?"), cell(*tail, "?"));
        table.row(&[topic, partition, &node, &term, &nodes_text(replicas), &start, &tail, &lag_text(one)]);
    }
    table
}

/// The version that a node runs, if it is known.
fn version(node: &NodeStatus) -> Option<&str> {
    Some(program(node).version).filter(|version| !version.is_empty())
}

fn program(node: &NodeStatus) -> Program<'_> {
    Program::registered(&node.version)
}

/// The cluster's level: the lowest that a node has reached.
fn level(status: &ClusterStatus) -> Level {
    status.nodes.iter().map(|node| program(node).written).min().unwrap_or(Level::FIRST)
}

/// The level that a node has reached, and the one that it waits for with the others.
fn levels_text(node: &NodeStatus) -> String {
    match program(node) {
        Program { written, known, .. } if known > written => format!("{written}, knows {known}"),
        Program { written, .. } => written.to_string(),
    }
}

/// Followers that lack entries, and how many. Only the leader knows that.
fn lag_text(partition: &PartitionStatus) -> String {
    let behind = partition.lag.iter().filter(|(_, entries)| *entries > 0);
    let texts: Vec<String> = behind.map(|(node, entries)| format!("node {node} by {entries}")).collect();
    if partition.lag.is_empty() {
        "?".to_string()
    } else if texts.is_empty() {
        "-".to_string()
    } else {
        texts.join(", ")
    }
}

/// The status as JSON: all that the tables show. Programs rely on the names: add fields, change none.
#[derive(Serialize)]
struct StatusJson<'a> {
    nodes: Vec<NodeJson<'a>>,
    partitions: Vec<PartitionJson<'a>>,
    problems: &'a [String],
    problem_details: Vec<Value>,
    notes: &'a [String],
    #[serde(skip_serializing_if = "Option::is_none")]
    keys: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tolerance: Option<Value>,
    cluster_id: &'a str,
    level: u32,
    answered_by: u32,
}

#[derive(Serialize)]
struct NodeJson<'a> {
    id: u32,
    address: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    zone: Option<&'a String>,
    state: &'static str,
    leads: u32,
    version: Option<&'a str>,
    level: u32,
    level_known: u32,
}

#[derive(Serialize)]
struct PartitionJson<'a> {
    topic: &'a str,
    partition: u32,
    leader: Option<u32>,
    term: Option<u64>,
    replicas: Vec<u32>,
    start: u64,
    tail: Option<u64>,
    lag: Vec<LagJson>,
}

/// How many log entries a replica lacks, as the leader knows it.
#[derive(Serialize)]
struct LagJson {
    node: u32,
    entries: u64,
}

fn status_json(Report { status, notes, details, keys, tolerance, zones }: &Report) -> StatusJson<'_> {
    let nodes = status.nodes.iter().map(|node| NodeJson {
        id: node.id.0,
        address: &node.address,
        zone: zones.get(&node.id.0),
        state: node.state.name(),
        leads: node.leads,
        version: version(node),
        level: program(node).written.0,
        level_known: program(node).known.0,
    });
    let partitions = status.partitions.iter().map(|partition| PartitionJson {
        topic: &partition.topic,
        partition: partition.partition,
        leader: partition.leader.as_ref().map(|leader| leader.node.0),
        term: partition.leader.as_ref().map(|leader| leader.term.0),
        replicas: numbers(&partition.replicas),
        start: partition.start.0,
        tail: partition.tail.map(|tail| tail.0),
        lag: partition.lag.iter().map(|(node, entries)| LagJson { node: node.0, entries: *entries }).collect(),
    });
    StatusJson {
        nodes: nodes.collect(),
        partitions: partitions.collect(),
        problems: &status.problems,
        problem_details: details.iter().map(problem_json).collect(),
        notes,
        keys: keys.map(kv::usage_json),
        tolerance: tolerance.as_ref().map(tolerance_json),
        cluster_id: &status.cluster_id,
        level: level(status).0,
        answered_by: status.answered_by.0,
    }
}

/// Omits the fields that the problem's kind does not use.
fn problem_json(problem: &wire::Problem) -> Value {
    let fields = [
        ("kind", json!(problem.kind)),
        ("severity", json!(problem.severity)),
        ("text", json!(problem.text)),
        ("advice", json!(problem.advice)),
        ("node", json!(problem.node)),
        ("peer", json!(problem.peer)),
        ("nodes", json!(problem.nodes)),
        ("zone", json!(problem.zone)),
        ("topic", json!(problem.topic)),
        ("partition", json!(problem.partition)),
        ("is_metadata", json!(problem.is_metadata)),
        ("count", json!(problem.count)),
        ("total", json!(problem.total)),
        ("bytes", json!(problem.bytes)),
        ("start_offset", json!(problem.start_offset)),
        ("end_offset", json!(problem.end_offset)),
        ("index", json!(problem.index)),
        ("age_ms", json!(problem.age_ms)),
        ("detail", json!(problem.detail)),
    ];
    let unset = [Value::Null, json!(""), json!([]), json!(false)];
    fields.into_iter().filter(|(_, value)| !unset.contains(value)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_common::ids::{NodeId, Revision};

    fn report(status: &ClusterStatus) -> Report {
        Report {
            status: status.clone(),
            notes: Vec::new(),
            details: Vec::new(),
            keys: None,
            tolerance: None,
            zones: BTreeMap::new(),
        }
    }

    #[test]
    fn a_cluster_that_is_being_upgraded_shows_versions_and_levels() {
        let node = |id: u32, version: &str| {
            NodeStatus::new(NodeId(id), format!("127.0.0.1:{id}"), NodeState::Up, version.to_owned(), None)
        };
        let nodes = vec![node(1, "0.7.0 level 6/7"), node(2, "0.6.0 level 6/6")];
        let status = ClusterStatus::new("f6c2".to_owned(), nodes, Vec::new(), Revision(7), NodeId(1));
        let lines = draw(&report(&status), usize::MAX).join("\n");
        assert!(lines.contains("0 partitions, level 6;"), "{lines}");
        assert!(lines.contains("0.7.0  6, knows 7") && lines.contains("0.6.0  6"), "{lines}");
        let json = serde_json::to_value(status_json(&report(&status))).expect("plain data");
        assert_eq!((&json["level"], &json["nodes"][0]["version"]), (&6.into(), &"0.7.0".into()));
        assert_eq!((&json["nodes"][0]["level"], &json["nodes"][0]["level_known"]), (&6.into(), &7.into()));
    }

    #[test]
    fn a_watch_fits_its_terminal_and_counts_the_partitions_that_do_not() {
        let partitions = vec![balsa_common::wire::PartitionStatus::default(); 30];
        let problem_details = vec![wire::Problem { text: "one".to_owned(), ..Default::default() }];
        let status = balsa_common::wire::StatusResponse { partitions, problem_details, ..Default::default() }.into();
        // Five lines and the heads stand above the partitions, and the cursor needs a line below them.
        for (rows, lines, hidden) in [(20, 19, "18 partitions"), (5, 8, "29 partitions"), (37, 36, "1 partition")] {
            let drawn = draw(&report(&status), rows);
            assert_eq!((drawn.len(), drawn[lines - 1].starts_with(&format!("... and {hidden} more"))), (lines, true));
        }
        assert!(!draw(&report(&status), 38).concat().contains("more"));
    }
}
