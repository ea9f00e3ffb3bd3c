//! `balsa node`: lists, adds, demotes, drains, removes and replaces nodes.

use super::moves::{self, Standing};
use super::{node_tls, start};
use balsa_client::{Client, ClientError, Layout, NodeEntry, NodeMark, NodeState};
use balsa_common::ids::NodeId;
use balsa_common::telemetry::listed_up_to;
use balsa_node::config::ConfigFile;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{counted, Table};
use balsa_terminal::Common;
use clap::{Args, Subcommand};
use serde_json::{json, Value};
use std::net::SocketAddr;
use std::path::PathBuf;

/// Partitions that a message names.
const NAMED_MAX: usize = 3;

/// List, add, drain, remove and replace nodes
#[derive(Debug, Args)]
#[command(arg_required_else_help = true)]
#[command(after_help = "\
The cluster performs these changes in the background. The command only shows
progress, and you can interrupt it safely.

Examples:
  balsa node list
  balsa node replace 3")]
pub(super) struct NodeArgs {
    #[command(subcommand)]
    verb: Verb,
}

impl NodeArgs {
    pub(super) fn is_list(&self) -> bool {
        matches!(self.verb, Verb::List)
    }
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List nodes with their state, partitions and leaderships
    #[command(after_help = "Examples:\n  balsa node list\n  balsa node list -o json")]
    List,
    /// Print a configuration file for a new node
    #[command(after_help = "\
Run `balsa start --config node.toml` on the new machine. To join without a file,
run `balsa start --join HOST:PORT`. With TLS, put ca.pem and the files from
`balsa certificate node IP` next to the configuration file.

Example:
  balsa node add --client 10.0.0.9:7400 --peer 10.0.0.9:7401 > /etc/balsa/node9.toml")]
    Add {
        /// Where the new node listens for clients
        #[arg(long, value_name = "IP:PORT")]
        client: SocketAddr,
        /// Where it listens for the other nodes
        #[arg(long, value_name = "IP:PORT")]
        peer: SocketAddr,
        /// Its data directory [default: /var/lib/balsa/node-PORT, which the systemd unit can write]
        #[arg(long, value_name = "DIR")]
        data_dir: Option<PathBuf>,
        /// Its availability zone or rack
        #[arg(long, value_name = "NAME", value_parser = start::zone)]
        zone: Option<String>,
    },
    /// Declare a node's data lost, so that an empty node can take its id
    #[command(after_help = "\
Use this for a stopped node whose data directory is lost. Then start the node
with an empty directory, on any machine. It keeps its id, and its replicas are
rebuilt.

Examples:
  balsa node replace 3
  balsa node replace 3 --undo        the directory was found again")]
    Replace {
        /// The node id
        node: u32,
        /// Proceed even if partitions lose their majority permanently
        #[arg(long, conflicts_with = "undo")]
        force: bool,
        /// Show the consequences without changing anything
        #[arg(long)]
        dry_run: bool,
        /// Cancel the replacement, unless a new node has already joined
        #[arg(long)]
        undo: bool,
    },
    /// Move all leaders off a node, which keeps its replicas and votes
    #[command(after_help = "\
The node stays demoted across restarts, and leads only where no other node can.

Examples:
  balsa node demote 2
  balsa node demote 2 --undo")]
    Demote {
        /// The node id
        node: u32,
        /// Let its leaders return
        #[arg(long)]
        undo: bool,
    },
    /// Check that everything keeps a majority without a node
    #[command(after_help = "\
The exit code is 8 if it is not safe. Unlike `balsa status --check`, this permits
stopping the node that has the problem.

Example:
  balsa node can-stop 2 && ssh root@db2.example.org systemctl restart balsa@node")]
    CanStop {
        /// The node id
        node: u32,
    },
    /// Move all replicas off a node, but keep it in the cluster
    #[command(after_help = "Examples:\n  balsa node drain 2\n  balsa node drain 2 --undo")]
    Drain {
        /// The node id
        node: u32,
        /// Show the planned moves without making them
        #[arg(long)]
        dry_run: bool,
        /// Allow replicas on the node again
        #[arg(long)]
        undo: bool,
    },
    /// Move all replicas off a node, then remove it from the cluster
    #[command(after_help = "Examples:\n  balsa node remove 2 --dry-run\n  balsa node remove 2")]
    Remove {
        /// The node id
        node: u32,
        /// Show the planned moves without making them
        #[arg(long)]
        dry_run: bool,
    },
}

pub(super) async fn run(common: &Common, args: NodeArgs) -> Result<(), Failure> {
    let client = common.client()?;
    match args.verb {
        Verb::List => list(common, &client.layout().await?)?,
        Verb::Add { client: at, peer, data_dir, zone } => {
            let servers = client.layout().await?.nodes.into_iter().map(|node| node.address).collect();
            let data_dir = data_dir.unwrap_or_else(|| format!("/var/lib/balsa/node-{}", at.port()).into());
            let data_dir = data_dir.display().to_string();
            let tls = node_tls::like_others(&client, at.ip()).await?;
            let text = ConfigFile { data_dir, zone, ..ConfigFile::joining(servers, at, peer) }.with_tls(tls).to_toml();
            let mut out = common.out();
            out.bytes(text.map_err(|error| Failure::failed(error.to_string()))?.as_bytes())?;
            out.flush()?;
        }
        Verb::Replace { node, force, dry_run, undo } => {
            let mark = if undo { NodeMark::None } else { NodeMark::Lost };
            client.mark_node(NodeId(node), mark, dry_run, force).await?;
            match (dry_run, undo) {
                (true, _) => eprintln!("node {node} could be replaced; nothing was changed"),
                (false, true) => {
                    eprintln!("replacement cancelled; node {node} can rejoin with its original data directory")
                }
                (false, false) => eprintln!("{}", after_replace(&client, NodeId(node), force).await),
            }
        }
        Verb::Demote { node, undo } => demote(&client, node, undo).await?,
        Verb::CanStop { node } => can_stop(common, &client, node).await?,
        Verb::Drain { node, dry_run, undo } => {
            let mark = if undo { NodeMark::None } else { NodeMark::Draining };
            empty(common, &client, NodeId(node), mark, dry_run).await?;
        }
        Verb::Remove { node, dry_run } => {
            empty(common, &client, NodeId(node), NodeMark::Leaving, dry_run).await?;
        }
    }
    Ok(())
}

async fn demote(client: &Client, node: u32, undo: bool) -> Result<(), Failure> {
    client.demote_node(node, undo).await?;
    if undo {
        eprintln!("node {node} may lead again; its leaders begin to return in about 10 s");
        return Ok(());
    }
    let left = || async { Ok(Standing::Left(client.check_node(node).await?.movable_leaders as usize)) };
    if moves::wait(client, &format!("`balsa node demote {node} --undo` cancels it"), left).await? {
        match client.check_node(node).await?.fixed_leaders {
            0 => eprintln!("node {node} leads nothing"),
            count => eprintln!(
                "node {node} still leads {}, for lack of a better replica",
                counted(count.into(), "partition")
            ),
        }
    }
    Ok(())
}

async fn can_stop(common: &Common, client: &Client, node: u32) -> Result<(), Failure> {
    // The first check makes the nodes write. This long after it, a disk that hangs is in their reports.
    const PROBE_TIME: std::time::Duration = std::time::Duration::from_millis(2_500);
    let (mut objections, mut out) = (client.check_node(node).await?.objections, common.out());
    if objections.is_empty() {
        tokio::time::sleep(PROBE_TIME).await;
        objections = client.check_node(node).await?.objections;
    }
    if out.is_json() {
        out.json(&json!({"node": node, "can_stop": objections.is_empty(), "reasons": objections}))?;
    } else if objections.is_empty() {
        out.line(&format!("it is safe to stop node {node}"))?;
    }
    out.flush()?;
    match objections.is_empty() {
        true => Ok(()),
        false => Err(Failure::not_well(format!("it is not safe to stop node {node}: {}", objections.join("; ")))),
    }
}

/// What the operator does next with a node that is now declared lost.
async fn after_replace(client: &Client, node: NodeId, force: bool) -> String {
    let start = format!(
        "start node {node} with an empty directory: it rejoins, and its replicas are rebuilt\n  if its [[nodes]] lists no \
         other node, first replace that with join = [\"HOST:PORT\"]"
    );
    let (true, Ok(status)) = (force, client.status(false).await) else { return start };
    let is_up = |id: &&NodeId| status.nodes.iter().any(|known| known.id == **id && known.state == NodeState::Up);
    let lost = status
        .partitions
        .iter()
        .filter(|it| it.replicas.contains(&node) && it.replicas.iter().filter(is_up).count() <= it.replicas.len() / 2);
    let lost: Vec<String> = lost.map(|it| format!("{}/{}", it.topic, it.partition)).collect();
    if lost.is_empty() {
        return start;
    }
    format!(
        "the majority of {} is lost, and a new node cannot restore it. Declare their other missing nodes lost, \
         and run `balsa partition recover`\nthen {start}",
        listed_up_to(NAMED_MAX, lost.iter())
    )
}

async fn empty(common: &Common, client: &Client, node: NodeId, mark: NodeMark, dry_run: bool) -> Result<(), Failure> {
    let planned = client.mark_node(node, mark, dry_run, false).await?;
    moves::warn(&planned);
    if dry_run {
        moves::print(common, &planned)?;
        eprintln!("{} would move; nothing was changed", counted(planned.moving.into(), "partition"));
        return Ok(());
    }
    if mark == NodeMark::None {
        eprintln!("node {node} accepts partitions again");
        return Ok(());
    }
    let undo = format!("`balsa node drain {node} --undo` cancels it");
    if moves::wait(client, &undo, || standing(client, node, mark)).await? {
        match mark {
            NodeMark::Leaving => {
                eprintln!("node {node} has left the cluster and shuts down; you can delete its data directory")
            }
            _ => eprintln!("node {node} holds no partitions"),
        }
    }
    Ok(())
}

/// How far a node is that was marked as draining or leaving.
async fn standing(client: &Client, node: NodeId, mark: NodeMark) -> Result<Standing, ClientError> {
    let layout = client.layout().await?;
    let Some(entry) = layout.nodes.iter().find(|entry| entry.id == node) else { return Ok(Standing::Left(0)) };
    // A node that leaves is there until it was forgotten.
    let left = entry.replicas as usize + usize::from(mark == NodeMark::Leaving);
    // One that leaves drains too.
    Ok(match left == 0 || entry.mark == mark || entry.mark == NodeMark::Leaving {
        true => Standing::Left(left),
        false => Standing::Replaced(format!("node {node} is not {} any more", mark_text(mark))),
    })
}

fn list(common: &Common, layout: &Layout) -> Result<(), Failure> {
    let mut table =
        Table::new(&["NODE", "ADDRESS", "STATE", "PARTITIONS", "LEADS", "COMING", "GOING", "CATALOG", "DOING"]);
    for node @ NodeEntry { id, address, state, replicas, leads, coming, going, .. } in &layout.nodes {
        let catalog = if node.votes { "votes" } else { "learns" };
        table.row(&[id, address, &state.name(), replicas, leads, coming, going, &catalog, &doing(node)]);
    }
    table.optional_column(2, "ZONE", layout.nodes.iter().map(|node| node.zone.clone()).collect());
    common.print_list(layout.nodes.iter().map(node_json).collect(), &table)
}

#[deny(clippy::wildcard_enum_match_arm)]
fn mark_text(mark: NodeMark) -> &'static str {
    match mark {
        NodeMark::None => "none",
        NodeMark::Draining => "draining",
        NodeMark::Leaving => "leaving",
        NodeMark::Lost => "lost",
        _ => unreachable!("the client is built with this program"),
    }
}

/// What is under way with a node, in words.
#[deny(clippy::wildcard_enum_match_arm)]
fn doing(node: &NodeEntry) -> String {
    match node.mark {
        NodeMark::Lost => format!("waits to be replaced: start node {} with an empty directory", node.id),
        NodeMark::Draining if node.replicas == 0 => "drained".to_string(),
        NodeMark::Draining => "drains".to_string(),
        NodeMark::Leaving => "leaves".to_string(),
        NodeMark::None if node.coming > 0 => "is receiving partitions".to_string(),
        NodeMark::None if node.going > 0 => "is moving partitions away".to_string(),
        NodeMark::None => "-".to_string(),
        _ => unreachable!("the client is built with this program"),
    }
}

fn node_json(node: &NodeEntry) -> Value {
    let mut json = json!({
        "id": node.id.0, "address": node.address, "peer_address": node.peer_address, "state": node.state.name(),
        "mark": mark_text(node.mark), "partitions": node.replicas, "leads": node.leads, "coming": node.coming,
        "going": node.going, "votes": node.votes,
    });
    if let Some(zone) = &node.zone {
        json["zone"] = json!(zone);
    }
    json
}
