//! `balsa fault`: kills, freezes, isolates and restores the nodes of a running `balsa up`.
//!
//! `balsa up` applies the fault (`local::control`). This command finds the node, and waits for the cluster's reaction.

mod observer;

use super::exit::Failure;
use super::local::control::{Request, State};
use super::local::{folder, ClusterDir};
use super::output::{cell, Table};
use super::Common;
use balsa_common::telemetry::listed;
use clap::{Args, Subcommand};
use observer::Observer;
use serde_json::json;
use std::path::PathBuf;

pub(super) const DIR_ENV: &str = "BALSA_CLUSTER_DIR";

/// Kill, freeze, isolate or restore a node of `balsa up`
#[derive(Debug, Args)]
#[command(arg_required_else_help = true)]
#[command(after_help = "\
Each command returns once the other nodes have noticed the change, and every
partition that still has a majority has a leader. A fault lasts until the node
is restored. Only the user who runs `balsa up` can request one.

Examples:
  balsa fault kill --leader orders
  balsa fault isolate 2
  balsa fault restore")]
pub(super) struct FaultArgs {
    #[command(subcommand)]
    verb: Verb,
    /// The cluster's directory
    #[arg(long, global = true, env = DIR_ENV, hide_env_values = true, value_name = "DIR")]
    #[arg(default_value = "./balsa-data", value_parser = folder())]
    dir: PathBuf,
    /// Do not wait for the other nodes to notice
    #[arg(long, global = true)]
    no_wait: bool,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Kill a node with SIGKILL, as in a crash
    #[command(after_help = "Example:\n  balsa fault kill --leader orders --partition 2")]
    Kill(Target),
    /// Suspend a node with SIGSTOP; its connections stay open
    #[command(alias = "pause", after_help = "Example:\n  balsa fault freeze 2")]
    Freeze(Target),
    /// Cut a node off from the other nodes; clients still reach it
    #[command(after_help = "Example:\n  balsa fault isolate --leader :keys")]
    Isolate(Target),
    /// Restart, resume or reconnect a node
    #[command(aliases = ["heal", "unfreeze", "unpause"], after_help = "Example:\n  balsa fault restore")]
    Restore {
        /// The node's id [default: all nodes]
        node: Option<u32>,
    },
    /// Show the state of all nodes, or of one
    #[command(alias = "status", after_help = "Example:\n  balsa fault list --leader orders")]
    List(Target),
}

#[derive(Debug, Args)]
struct Target {
    /// The node's id
    node: Option<u32>,
    /// The leader of this topic, or of :keys, :consumers or :schemas
    #[arg(long, value_name = "TOPIC", conflicts_with = "node", value_parser = super::recover::partition_named)]
    leader: Option<(String, u32)>,
    /// The topic's partition [default: 0]
    #[arg(long, short, value_name = "N", requires = "leader", conflicts_with = "node")]
    partition: Option<u32>,
}

pub(super) async fn run(common: &Common, args: FaultArgs) -> Result<(), Failure> {
    let (request, wanted, target) = match args.verb {
        Verb::Kill(target) => (Request::Kill, Some(State::Down), target),
        Verb::Freeze(target) => (Request::Freeze, Some(State::Frozen), target),
        Verb::Isolate(target) => (Request::Isolate, Some(State::Isolated), target),
        Verb::Restore { node } => (Request::Restore, None, Target { node, leader: None, partition: None }),
        Verb::List(target) => (Request::Describe, None, target),
    };
    if wanted.is_some() && target.node.is_none() && target.leader.is_none() {
        return Err(Failure::usage("name the node by its id, or with --leader TOPIC"));
    }
    let cluster = ClusterDir::existing(&args.dir)?;
    let observer = Observer::connect(&cluster, common).await?;
    let ids = select(&cluster, &observer, target).await?;
    let (mut lines, mut table) = (Vec::new(), Table::new(&["NODE", "ADDRESS", "STATE", "PID"]));
    for &id in &ids {
        let (process, address) = (observer.request(id, request).await?, cluster.client_address(id));
        if wanted.is_some_and(|wanted| wanted != process.state) {
            return Err(refusal(id, process.state));
        }
        table.row(&[&id, &address, &process.state, &cell(process.pid, "-")]);
        lines.push(json!({"node": id, "address": address, "state": process.state, "pid": process.pid}));
    }
    if request != Request::Describe && !args.no_wait {
        observer.wait_until_settled(if request == Request::Restore { &ids } else { &[] }).await?;
    }
    common.print_list(lines, &table)
}

async fn select(cluster: &ClusterDir, observer: &Observer<'_>, target: Target) -> Result<Vec<u32>, Failure> {
    let (id, role) = match (target.node, target.leader) {
        (Some(id), _) => (id, ""),
        (None, Some((topic, partition))) => {
            (observer.leader(&topic, target.partition.unwrap_or(partition)).await?, ", the leader,")
        }
        (None, None) => return Ok(cluster.ids().collect()),
    };
    if !cluster.ids().contains(&id) {
        let (dir, ids) = (cluster.dir().display(), listed(cluster.ids()));
        return Err(Failure::not_found(format!("node {id}{role} is not in {dir}, which has the nodes {ids}")));
    }
    Ok(vec![id])
}

fn refusal(id: u32, state: State) -> Failure {
    Failure::precondition(match state {
        State::Unmanaged => format!("node {id} was not started by `balsa up`; nothing was done"),
        _ => format!("node {id} is {state}; nothing was done\n  run `balsa fault restore {id}` first"),
    })
}
