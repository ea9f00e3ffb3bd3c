//! `balsa verify`: compares the replicas of a running cluster. `dir` checks the files of a stopped node.

mod dir;

use super::moves::numbers;
use balsa_client::{Finding, VerifiedPartition, VerifiedReplica, VerifyFinding, VerifyProgress, VerifyStep};
use balsa_common::ids::{NodeId, Offset};
use balsa_common::telemetry::nodes_text;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{bytes_text, clear, counted, show, Format};
use balsa_terminal::{signals, Common};
use clap::Args;
use serde_json::{json, Value};
use std::ops::Range;
use std::path::PathBuf;

/// Compare replicas and scan them for corruption
#[derive(Debug, Args)]
#[command(after_help = "\
Each node reads its own files at a limited rate while it keeps serving. By
default, all topics, snapshot files and the cluster metadata are checked.

Exits with 7 if a replica is damaged or has diverged, and prints the first
affected offset. Exits with 5 if nothing is wrong but a replica could not be
compared.

--dir checks the files of one stopped node, and lists damaged files and the
records lost in them.

Examples:
  balsa verify
  balsa verify access -o json
  balsa verify --dir balsa-data/node1/data")]
pub(super) struct VerifyArgs {
    /// Only this topic
    topic: Option<String>,
    /// Check this data directory of a stopped node, offline
    #[arg(long, value_name = "DIR", conflicts_with = "topic")]
    dir: Option<PathBuf>,
    /// Read all archived objects instead of the replicas
    #[arg(long, conflicts_with = "dir")]
    archive: bool,
}

pub(super) async fn run(common: &Common, args: VerifyArgs) -> Result<(), Failure> {
    let verifying = async {
        match &args.dir {
            Some(dir) => dir::verify(common, dir).await,
            None if args.archive => super::archive::verify::run(common, args.topic.as_deref(), None).await,
            None => verify(common, args.topic.as_deref()).await,
        }
    };
    signals::unless_stopped(verifying).await.ok_or_else(|| Failure::failed("interrupted: the check is incomplete"))?
}

async fn verify(common: &Common, topic: Option<&str>) -> Result<(), Failure> {
    let mut verification = common.client()?.verify(topic).await?;
    let (mut out, mut outcome, mut shown) = (common.out(), Totals::default(), None);
    while let Some(step) = verification.next().await {
        if let Some(denial) = verification.denial() {
            return Err(denial.into());
        }
        #[deny(clippy::wildcard_enum_match_arm)]
        match step {
            VerifyStep::Progress(progress) => {
                outcome.bytes = progress.bytes;
                show(&mut shown, || progress_text(&progress));
            }
            VerifyStep::Partition(partition) => {
                clear(&mut shown);
                match common.output {
                    Format::Json => out.json(&partition_json(&partition))?,
                    Format::Table => lines(&partition).iter().try_for_each(|line| out.line(line))?,
                }
                out.flush()?;
                outcome.add(&partition);
            }
            _ => unreachable!("the client is built with this program"),
        }
    }
    let archived = common.client()?.archive(true).await.unwrap_or_default().topics;
    if archived.iter().any(|it| topic.is_none_or(|name| name == it.name)) {
        eprintln!("archived records were not read; `balsa verify --archive` checks them");
    }
    outcome.conclude()
}

/// What came of all partitions.
#[derive(Default)]
struct Totals {
    partitions: u64,
    bytes: u64,
    /// For each partition with a finding the first one, in words.
    bad: Vec<String>,
    /// For each partition that was not compared on all its nodes, why not.
    partly: Vec<String>,
}

impl Totals {
    fn add(&mut self, partition: &VerifiedPartition) {
        self.partitions += 1;
        self.bad.extend(findings(partition).next());
        self.partly.extend(skipped(partition).next());
    }

    fn conclude(self) -> Result<(), Failure> {
        let Totals { partitions, bytes, bad, partly } = self;
        let of = format!("of {}", counted(partitions, "partition"));
        if let (bad, Some(first)) = (bad.len(), bad.first()) {
            return Err(Failure::corruption(format!("{bad} {of} damaged or diverged on some replica; {first}")));
        }
        if let (partly, Some(why)) = (partly.len(), partly.first()) {
            return Err(Failure::unavailable(format!("{partly} {of} not compared on all replicas; {why}")));
        }
        eprintln!("all replicas match: {}, {} read", counted(partitions, "partition"), bytes_text(bytes));
        Ok(())
    }
}

fn progress_text(progress: &VerifyProgress) -> String {
    let VerifyProgress { topic, partition, offset, done, partitions, bytes, .. } = progress;
    let (name, read) = (name(topic, *partition), bytes_text(*bytes));
    format!("{done} of {} done, {read} read; {name} at offset {offset}", counted(*partitions as u64, "partition"))
}

fn name(topic: &str, partition: u32) -> String {
    if topic.is_empty() {
        "the cluster metadata".to_owned()
    } else {
        format!("{topic}/{partition}")
    }
}

fn lines(partition: &VerifiedPartition) -> Vec<String> {
    let equal = partition.replicas.iter().filter(|replica| replica.findings.is_empty() && replica.offsets.is_some());
    let nodes: Vec<NodeId> = equal.clone().map(|replica| replica.node).collect();
    let offsets = equal.filter_map(|replica| replica.offsets.clone());
    let offsets = offsets.reduce(|all, one| all.start.min(one.start)..all.end.max(one.end));
    let summary = match (&nodes[..], offsets) {
        ([], _) | (_, None) => None,
        (nodes, Some(Range { start, end })) => {
            let verb = if nodes.len() == 1 { "intact" } else { "equal" };
            let what = match partition.replicas.iter().any(|replica| replica.is_compacted) {
                true if end.0 > 0 => format!("compacted, through offset {}", end.0 - 1),
                _ if matches!(&*partition.topic, ":keys" | ":consumers") => "snapshot and log".to_owned(),
                _ if start == end => "no records".to_owned(),
                _ => format!("offsets {start} to {}", end.0 - 1),
            };
            Some(format!("{}: {verb} on {}, {what}", name(&partition.topic, partition.partition), nodes_text(nodes)))
        }
    };
    let bad = findings(partition).map(|text| format!("! {text}"));
    summary.into_iter().chain(bad).chain(skipped(partition).map(|text| format!("? {text}"))).collect()
}

#[deny(clippy::wildcard_enum_match_arm)]
fn findings(partition: &VerifiedPartition) -> impl Iterator<Item = String> + '_ {
    let name = name(&partition.topic, partition.partition);
    let all = partition.replicas.iter().flat_map(|replica| replica.findings.iter().map(|found| (replica.node, found)));
    all.map(move |(node, VerifyFinding { offset, index, what, .. })| match what {
        Finding::Damaged { reason } if name.starts_with(':') => format!("{name}: node {node} is damaged: {reason}"),
        Finding::Damaged { reason } => format!("{name}: node {node} is damaged from offset {offset} on: {reason}"),
        Finding::Differs { others } => {
            format!("{name}: node {node} differs from {} from offset {offset} on", nodes_text(others))
        }
        Finding::Missing { end } => format!("{name}: node {node} lacks offsets {offset} to {}", end.0 - 1),
        Finding::MissingCompacted { end } => {
            format!("{name}: node {node} lacks the compacted records in entries {index} to {}", end.0 - 1)
        }
        Finding::StateDiffers => format!(
            "{name}: the state of node {node} diverged from the other replicas at entry {index}; see `balsa \
             status`"
        ),
        _ => unreachable!("the client is built with this program"),
    })
}

fn skipped(partition: &VerifiedPartition) -> impl Iterator<Item = String> + '_ {
    let name = name(&partition.topic, partition.partition);
    partition.replicas.iter().filter_map(move |VerifiedReplica { node, skipped, .. }| {
        Some(format!("{name}: node {node} was not compared: {}", skipped.as_ref()?))
    })
}

/// Programs rely on the names: add fields, change none.
fn partition_json(partition: &VerifiedPartition) -> Value {
    let replicas = partition.replicas.iter().map(|replica| {
        let (start, tail) = replica.offsets.as_ref().map(|offsets| (offsets.start.0, offsets.end.0)).unzip();
        let findings: Vec<Value> = replica.findings.iter().map(finding_json).collect();
        json!({
            "node": replica.node.0, "start": start, "tail": tail, "findings": findings, "skipped": replica.skipped,
        })
    });
    let replicas: Vec<Value> = replicas.collect();
    let equal = partition.replicas.iter().all(|replica| replica.findings.is_empty());
    json!({"topic": partition.topic, "partition": partition.partition, "equal": equal, "replicas": replicas})
}

#[deny(clippy::wildcard_enum_match_arm)]
fn finding_json(VerifyFinding { offset: Offset(offset), what, .. }: &VerifyFinding) -> Value {
    match what {
        Finding::Damaged { reason } => json!({"what": "damage", "offset": offset, "reason": reason}),
        Finding::Differs { others } => json!({"what": "difference", "offset": offset, "others": numbers(others)}),
        Finding::Missing { end } => json!({"what": "missing", "offset": offset, "end": end.0}),
        Finding::MissingCompacted { end } => json!({"what": "missing_compacted", "offset": offset, "end_index": end.0}),
        Finding::StateDiffers => json!({"what": "state", "offset": offset}),
        _ => unreachable!("the client is built with this program"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_common::ids::LogIndex;

    fn partition(replicas: Vec<(Range<u64>, Vec<Finding>)>) -> VerifiedPartition {
        let replica = |(node, (offsets, found)): (u32, (Range<u64>, Vec<Finding>))| {
            let found = found.into_iter().map(|what| VerifyFinding::new(Offset(6), LogIndex(1), what));
            VerifiedReplica::new(NodeId(node), Offset(offsets.start)..Offset(offsets.end), found.collect())
        };
        VerifiedPartition::new("t".into(), 2, (1..).zip(replicas).map(replica).collect())
    }

    #[test]
    fn equal_replicas_are_told_together_each_finding_by_itself_and_a_partition_counts_once() {
        let found =
            vec![Finding::Differs { others: vec![NodeId(1), NodeId(2)] }, Finding::Damaged { reason: "rot".into() }];
        let bad = partition(vec![(4..9, vec![]), (2..8, vec![]), (0..12, found)]);
        let expected = [
            "t/2: equal on nodes 1, 2, offsets 2 to 8",
            "! t/2: node 3 differs from nodes 1, 2 from offset 6 on",
            "! t/2: node 3 is damaged from offset 6 on: rot",
        ];
        assert_eq!(lines(&bad), expected);
        let difference = json!({"what": "difference", "offset": 6, "others": [1, 2]});
        assert_eq!(partition_json(&bad)["replicas"][2]["findings"][0], difference);

        let mut totals = Totals::default();
        [bad, partition(vec![(0..1, vec![])])].iter().for_each(|partition| totals.add(partition));
        assert!(totals.conclude().unwrap_err().message().starts_with("1 of 2 partitions damaged"));
    }
}
