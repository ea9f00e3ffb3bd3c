//! `balsa partition`: moves a partition, transfers its leadership, or recovers it.

use super::moves::{self, Standing};
use super::recover;
use balsa_client::{Client, ClientError, TopicDefaults};
use balsa_common::ids::NodeId;
use balsa_terminal::exit::Failure;
use balsa_terminal::values::Limit;
use balsa_terminal::Common;
use clap::{Args, Subcommand};

/// Move a partition, transfer its leadership, or recover it
#[derive(Debug, Args)]
#[command(arg_required_else_help = true)]
#[command(after_help = "Example:\n  balsa partition move access --partition 2 --to 1,3,4")]
pub(super) struct PartitionArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Move a partition's replicas to other nodes
    #[command(after_help = "\
The new replicas catch up as learners, then replace the old ones atomically.

Example:
  balsa partition move access --partition 2 --to 1,3,4")]
    Move {
        /// The topic
        topic: String,
        /// The partition
        #[arg(long, short, value_name = "N", default_value_t = 0)]
        partition: u32,
        /// One node per replica; the first is the preferred leader
        #[arg(long, value_name = "NODES", value_delimiter = ',', required = true)]
        to: Vec<u32>,
        /// Show the planned moves without making them
        #[arg(long)]
        dry_run: bool,
    },
    /// Show or limit the rate at which each node copies partitions to new replicas
    #[command(after_help = "\
The limit applies at once, to all moves, drains and replacements. A copy never
finishes if clients append to its partition faster than the limit. Without a
limit, copies take up to half of the spare capacity while clients append.

Examples:
  balsa partition throttle 50MB
  balsa partition throttle none")]
    Throttle {
        /// Bytes per second, as in 50MB, or none
        #[arg(value_name = "RATE", value_parser = super::quota::rate)]
        rate: Option<Limit>,
    },
    /// Transfer leadership to another replica
    #[command(after_help = "Example:\n  balsa partition transfer-leader access --partition 2 --to 3")]
    TransferLeader {
        /// The topic
        topic: String,
        /// The partition
        #[arg(long, short, value_name = "N", default_value_t = 0)]
        partition: u32,
        /// The new leader's node id
        #[arg(long, value_name = "NODE")]
        to: u32,
    },
    /// Recover partitions that permanently lost their majority; acknowledged records may be lost
    #[command(after_help = "\
First declare the missing nodes lost with `balsa node replace N --force`. Their
data directories can never rejoin. Without --force, this command only reports
which data may be lost.

Examples:
  balsa partition recover orders/3
  balsa partition recover --force")]
    Recover {
        /// The partitions, or :keys, :consumers or :schemas [default: all lost partitions]
        #[arg(value_name = "TOPIC/N", value_parser = recover::partition_named)]
        partitions: Vec<(String, u32)>,
        /// Perform the unsafe recovery
        #[arg(long)]
        force: bool,
    },
}

pub(super) async fn run(common: &Common, args: PartitionArgs) -> Result<(), Failure> {
    let client = common.client()?;
    match args.verb {
        Verb::Move { topic, partition, to, dry_run } => {
            let to: Vec<NodeId> = to.into_iter().map(NodeId).collect();
            let planned = client.move_partition(&topic, partition, &to, dry_run).await?;
            moves::print(common, &planned)?;
            moves::warn(&planned);
            if dry_run {
                eprintln!("nothing was changed");
                return Ok(());
            }
            let undo = "another `balsa partition move` overrides it";
            if moves::wait(&client, undo, || standing(&client, &topic, partition, &to)).await? {
                eprintln!("{topic}/{partition} is on nodes {}", moves::nodes_text(&to));
            }
        }
        Verb::Throttle { rate } => throttle(common, &client, rate).await?,
        Verb::Recover { partitions, force } => recover::partitions(common, partitions, force).await?,
        Verb::TransferLeader { topic, partition, to } => {
            client.transfer_leader(&topic, partition, to).await?;
            eprintln!("{topic}/{partition}: requested a leadership transfer to node {to}");
        }
    }
    Ok(())
}

async fn throttle(common: &Common, client: &Client, rate: Option<Limit>) -> Result<(), Failure> {
    let mut change = TopicDefaults::default();
    change.copy_bytes_per_second = rate.map(|limit| limit.0.unwrap_or(0));
    let limit = client.topic_defaults(change).await?.copy_bytes_per_second.filter(|limit| *limit > 0);
    let text = limit.map_or("none".to_owned(), super::quota::rate_text);
    common.print(serde_json::json!({ "bytes_per_second": limit }), &text)
}

/// How far a partition is on its way to these nodes.
async fn standing(client: &Client, topic: &str, partition: u32, to: &[NodeId]) -> Result<Standing, ClientError> {
    let are_wanted = |nodes: &[NodeId]| nodes.len() == to.len() && nodes.iter().all(|node| to.contains(node));
    // The plans first: a move that ends between the two answers must not seem to be without one.
    let layout = client.layout().await;
    let described = client.describe_topic(topic).await?;
    let replicas = described.partitions.get(partition as usize).map_or(&[][..], |one| &one.replicas[..]);
    if are_wanted(replicas) {
        return Ok(Standing::Left(0));
    }
    let Ok(layout) = layout else { return Ok(Standing::Left(1)) };
    let replaced = |nodes| {
        Standing::Replaced(format!("{topic}/{partition} is now assigned to nodes {}", moves::nodes_text(nodes)))
    };
    Ok(match layout.moves.iter().find(|planned| planned.topic == topic && planned.partition == partition) {
        Some(planned) if are_wanted(&planned.to) => Standing::Left(1),
        Some(planned) => replaced(&planned.to[..]),
        None if layout.moves.len() < layout.moving as usize => Standing::Left(1), // not all moves are told
        None => replaced(replicas),
    })
}
