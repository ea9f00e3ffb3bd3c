//! `balsa fault`: injects faults into the cluster of a running `balsa up`, and ends them.
//!
//! `balsa up` applies the fault (`local::control`). This command finds the node, and waits for the cluster's reaction.

mod observer;
mod sessions;

use super::local::control::{Process, Request, State};
use super::local::{folder, ClusterDir, LostResponses};
use balsa_common::telemetry::listed;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{cell, counted, Table};
use balsa_terminal::{values, Common};
use clap::{Args, Subcommand};
use observer::Observer;
use serde_json::json;
use std::path::PathBuf;
use std::time::Duration;

pub(super) const DIR_ENV: &str = "BALSA_CLUSTER_DIR";

/// Inject a fault into the cluster of `balsa up`
#[derive(Debug, Args)]
#[command(arg_required_else_help = true)]
#[command(after_help = "\
Each command returns once the other nodes have noticed the change, and every
partition that still has a majority has a leader. A fault lasts until the node
is restored. Only the user who runs `balsa up` can request one.

Examples:
  balsa fault kill --leader orders
  balsa fault lose-responses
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
    /// Cut the link between two nodes
    #[command(after_help = "Example:\n  balsa fault cut 1 2")]
    Cut {
        /// The id of one node
        node: u32,
        /// The id of the other
        peer: u32,
    },
    /// Delay each sync of a node's disk
    #[command(after_help = "Example:\n  balsa fault slow-disk --leader orders --delay 2s")]
    SlowDisk {
        #[command(flatten)]
        target: Target,
        /// What each sync takes longer; after 30s the node exits
        #[arg(long, value_name = "TIME", default_value = "500ms", value_parser = values::duration)]
        delay: Duration,
    },
    /// Commit the next writes, and lose their responses
    #[command(after_help = "\
A write is an append, or a put, delete or transaction of keys, by any client
through any node. The node closes the connection instead of responding.

Example:
  balsa fault lose-responses 3")]
    LoseResponses {
        /// The number of writes; 0 ends the fault
        #[arg(default_value = "1", value_parser = values::between::<u32>(0, 1_000))]
        count: u32,
    },
    /// Expire the lease of a key, a lock or an election
    #[command(after_help = "Example:\n  balsa fault expire-lease nightly-report")]
    ExpireLease {
        /// The key, or the name of the lock or election
        name: String,
    },
    /// Make a consumer group rebalance
    #[command(after_help = "\
All members lose their partitions and must join again, as if their sessions
had timed out. They notice at their next heartbeat.

Example:
  balsa fault rebalance billing")]
    Rebalance {
        /// The group
        group: String,
    },
    /// End the faults of one node, or all faults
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

impl Target {
    fn of(node: Option<u32>) -> Target {
        Target { node, leader: None, partition: None }
    }
}

pub(super) async fn run(common: &Common, args: FaultArgs) -> Result<(), Failure> {
    match &args.verb {
        Verb::Kill(it) | Verb::Freeze(it) | Verb::Isolate(it) | Verb::SlowDisk { target: it, .. }
            if it.node.is_none() && it.leader.is_none() =>
        {
            return Err(Failure::usage("name the node by its id, or with --leader TOPIC"));
        }
        Verb::Cut { node, peer } if node == peer => return Err(Failure::usage("name two different nodes")),
        _ => {}
    }
    let cluster = ClusterDir::existing(&args.dir)?;
    let (observer, lost) = (Observer::connect(&cluster, common).await?, LostResponses::of(cluster.dir()));
    let (request, target) = match args.verb {
        Verb::Kill(target) => (Request::Kill, target),
        Verb::Freeze(target) => (Request::Freeze, target),
        Verb::Isolate(target) => (Request::Isolate, target),
        Verb::SlowDisk { target, delay } => (Request::SlowDisk { delay_ms: delay.as_millis() as u64 }, target),
        Verb::Cut { node, peer } => (Request::Cut(peer), Target::of(Some(node))),
        Verb::Restore { node } => (Request::Restore, Target::of(node)),
        Verb::List(target) => (Request::Describe, target),
        Verb::ExpireLease { name } => return sessions::expire_lease(&cluster, common, &name).await,
        Verb::Rebalance { group } => return sessions::rebalance(&cluster, &observer, common, &group).await,
        Verb::LoseResponses { count } => {
            lost.set(count)?;
            for id in cluster.ids() {
                observer.request(id, Request::LoseResponses).await?;
            }
            let text = format!("the cluster will lose the responses to the next {}", counted(count.into(), "write"));
            return common.print(json!({ "responses_to_lose": count }), &text);
        }
    };
    if request == Request::Restore && target.node.is_none() {
        lost.clear();
    }
    let mut requests = Vec::from_iter(select(&cluster, &observer, target).await?.into_iter().map(|id| (id, request)));
    if let (node, Request::Cut(peer)) = requests[0] {
        select(&cluster, &observer, Target::of(Some(peer))).await?;
        requests.push((peer, Request::Cut(node)));
    }
    let mut processes = Vec::new();
    for (id, request) in requests {
        let process = observer.request(id, request).await?;
        if let (Err(_), Request::Cut(other)) = (check(id, request, &process), request) {
            observer.request(other, Request::Repair(id)).await?; // half a cut must not remain
        }
        check(id, request, &process)?;
        processes.push((id, process));
        for other in cluster.ids().filter(|other| request == Request::Restore && *other != id) {
            observer.request(other, Request::Repair(id)).await?;
        }
    }
    if request != Request::Describe && !args.no_wait {
        let restored = processes.iter().map(|(id, _)| *id).filter(|_| request == Request::Restore);
        observer.wait_until_settled(&Vec::from_iter(restored)).await?;
    }
    print(common, &cluster, &processes, lost.left())
}

/// Fails if the node's state rules the request out.
fn check(id: u32, request: Request, process: &Process) -> Result<(), Failure> {
    let is_possible = match request {
        Request::Kill => process.state == State::Down,
        Request::Freeze => process.state == State::Frozen,
        Request::Isolate | Request::Cut(_) | Request::SlowDisk { .. } => {
            matches!(process.state, State::Running | State::Isolated)
        }
        Request::Describe | Request::Restore | Request::Repair(_) | Request::LoseResponses => true,
    };
    is_possible.then_some(()).ok_or_else(|| refusal(id, process.state))
}

fn print(common: &Common, cluster: &ClusterDir, processes: &[(u32, Process)], to_lose: usize) -> Result<(), Failure> {
    let (mut lines, mut table, mut others) = (Vec::new(), Table::new(&["NODE", "ADDRESS", "STATE", "PID"]), Vec::new());
    for (id, Process { state, pid, faults, .. }) in processes {
        let address = cluster.client_address(*id);
        table.row(&[id, &address, state, &cell(*pid, "-")]);
        let mut line = json!({"node": id, "address": address, "state": state, "pid": pid});
        let mut texts = Vec::new();
        for (applies, key, value, text) in [
            (
                !faults.cut_from.is_empty(),
                "cut_from",
                json!(faults.cut_from),
                format!("cut from {}", listed(&faults.cut_from)),
            ),
            (
                faults.sync_delay_ms > 0,
                "sync_delay_ms",
                json!(faults.sync_delay_ms),
                format!("syncs delayed by {} ms", faults.sync_delay_ms),
            ),
            (
                to_lose > 0,
                "responses_to_lose",
                json!(to_lose),
                format!("{} to lose", counted(to_lose as u64, "response")),
            ),
        ] {
            if applies {
                line[key] = value;
                texts.push(text);
            }
        }
        lines.push(line);
        others.push((!texts.is_empty()).then(|| texts.join("; ")));
    }
    table.optional_column(4, "OTHER FAULTS", others);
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
