//! Prints planned partition moves and their progress.
//!
//! The cluster performs the moves. The command only watches them, and can be interrupted at any time.

use balsa_client::{Client, ClientError, PlannedMove, PlannedMoves, Reason};
use balsa_common::ids::NodeId;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{counted, stderr_is_terminal, Table};
use balsa_terminal::{signals, Common};
use serde_json::json;
use std::future::Future;
use std::time::Duration;

const LOOK: Duration = Duration::from_millis(300);

/// Prints what moves, or would: a line each.
pub(super) fn print(common: &Common, planned: &PlannedMoves) -> Result<(), Failure> {
    let (mut table, mut lines) = (Table::new(&["TOPIC", "PARTITION", "FROM", "TO"]), Vec::new());
    for PlannedMove { topic, partition, from, to, .. } in &planned.moves {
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

/// Prints how the moves worsen the spread over zones.
pub(super) fn warn(planned: &PlannedMoves) {
    planned.warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
}

/// How far a change has come.
pub(super) enum Standing {
    /// So many things have yet to move.
    Left(usize),
    /// Another change has taken its place; says which.
    Replaced(String),
}

/// Looks on until `look` finds nothing left to do, and says whether it came to that. Ctrl-C ends the looking, not the
/// work.
///
/// # Errors
/// If another change has replaced this one, its topic is deleted, or the caller may look no more.
pub(super) async fn wait<F>(client: &Client, undo: &str, look: impl Fn() -> F) -> Result<bool, Failure>
where
    F: Future<Output = Result<Standing, ClientError>>,
{
    client.keep_discovering(); // the node that responds may be the one that leaves
    let watching = async {
        let (mut most, mut shown) = (0, None);
        loop {
            match confirmed(client, &look).await {
                Ok(Standing::Left(0)) => return Ok(most),
                Ok(Standing::Left(left)) => {
                    most = most.max(left);
                    if stderr_is_terminal() && shown != Some(left) {
                        eprint!("\r{} of {most} moved ", most - left);
                        shown = Some(left);
                    }
                }
                Ok(Standing::Replaced(how)) => {
                    return Err(Failure::precondition(format!("another change has replaced this one: {how}")));
                }
                Err(error) if error.reason() == Some(Reason::UnknownTopic) => return Err(error.into()),
                Err(error) if error.is_denied() || error.is_unauthenticated() => {
                    return Err(Failure::from(error).about("the move continues, but its progress is unavailable"));
                }
                // A server that is away for a moment is no reason to give up: the move continues without it.
                Err(_) => {}
            }
            tokio::time::sleep(LOOK).await;
        }
    };
    let Some(moved) = signals::unless_stopped(watching).await.transpose()? else {
        eprintln!("\nthe move continues in the background; `balsa node list` shows its progress, and {undo}");
        return Ok(false);
    };
    if stderr_is_terminal() && moved > 0 {
        eprintln!("\r{moved} of {moved} moved ");
    }
    Ok(true)
}

/// One look. To a server that has not heard of the change yet it seems replaced. So that counts only at a second look,
/// behind a list of the topics, for which the server catches up with a majority.
async fn confirmed<F>(client: &Client, look: &impl Fn() -> F) -> Result<Standing, ClientError>
where
    F: Future<Output = Result<Standing, ClientError>>,
{
    if let left @ Standing::Left(_) = look().await? {
        return Ok(left);
    }
    client.list_topics().await?;
    look().await
}

/// Nodes, for JSON.
pub(super) fn numbers(nodes: &[NodeId]) -> Vec<u32> {
    nodes.iter().map(|node| node.0).collect()
}

pub(super) fn nodes_text(nodes: &[NodeId]) -> String {
    let nodes: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    nodes.join(",")
}
