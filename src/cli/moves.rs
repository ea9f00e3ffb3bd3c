//! What commands that move partitions have in common: they print what moves, and show how far it is.
//!
//! The cluster moves by itself. Whoever waits here only looks on, and can stop that at any time.

use super::exit::Failure;
use super::output::{counted, stderr_is_terminal, Table};
use super::{signals, Common};
use crate::client::{Client, ClientError, Partition, PlannedMove, PlannedMoves};
use crate::common::ids::NodeId;
use serde_json::json;
use std::future::Future;
use std::time::Duration;

const LOOK: Duration = Duration::from_millis(300);

/// Prints what moves, or would: a line each.
pub(super) fn print(common: &Common, planned: &PlannedMoves) -> Result<(), Failure> {
    let (mut table, mut lines) = (Table::new(&["TOPIC", "PARTITION", "FROM", "TO"]), Vec::new());
    for PlannedMove { topic, partition, from, to } in &planned.moves {
        table.row(&[topic, partition, &nodes_text(from), &nodes_text(to)]);
        lines.push(json!({"topic": topic, "partition": partition, "from": numbers(from), "to": numbers(to)}));
    }
    let untold = planned.moving as usize - planned.moves.len();
    if untold > 0 {
        eprintln!("... and {}", counted(untold as u64, "other partition"));
    }
    match lines.is_empty() {
        true => Ok(()),
        false => common.print_list(lines, &table),
    }
}

/// Looks on until `left` finds nothing left to do, and says whether it came to that. Ctrl-C ends the looking, not the
/// work.
pub(super) async fn wait<F>(undo: &str, left: impl Fn() -> F) -> bool
where
    F: Future<Output = Result<usize, ClientError>>,
{
    let watching = async {
        let (mut most, mut shown) = (0, None);
        loop {
            // A server that is away for a moment is no reason to give up: the cluster goes on without it.
            if let Ok(left) = left().await {
                most = most.max(left);
                if left == 0 {
                    return most;
                }
                if stderr_is_terminal() && shown != Some(left) {
                    eprint!("\r{} of {most} moved ", most - left);
                    shown = Some(left);
                }
            }
            tokio::time::sleep(LOOK).await;
        }
    };
    let Some(moved) = signals::unless_stopped(watching).await else {
        eprintln!("\nit goes on without this command; `balsa node list` shows how far it is, and {undo}");
        return false;
    };
    if stderr_is_terminal() && moved > 0 {
        eprintln!("\r{moved} of {moved} moved ");
    }
    true
}

/// Looks on until each partition of a topic that `is_done` has its replicas where they are to be.
pub(super) async fn wait_for_topic(
    client: &Client,
    topic: &str,
    undo: &str,
    is_done: impl Fn(&Partition) -> bool + Copy,
) -> bool {
    wait(undo, || async move {
        let topic = client.describe_topic(topic).await?;
        Ok(topic.partitions.iter().filter(|partition| !is_done(partition)).count())
    })
    .await
}

/// Nodes, for JSON.
pub(super) fn numbers(nodes: &[NodeId]) -> Vec<u32> {
    nodes.iter().map(|node| node.0).collect()
}

pub(super) fn nodes_text(nodes: &[NodeId]) -> String {
    let nodes: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    nodes.join(",")
}
