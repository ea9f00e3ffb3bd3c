//! `balsa topic fence`: raises a fence in every partition of a topic.

use balsa_client::Client;
use balsa_terminal::exit::Failure;
use balsa_terminal::fence::{parse, Fence};
use balsa_terminal::output::counted;
use clap::Args;
use futures::{stream, StreamExt};
use std::ops::Range;

const PARTITIONS_AT_ONCE: usize = 64;

/// Reject further appends from previous holders of a lock
#[derive(Debug, Args)]
#[command(after_help = "\
Run this after acquiring the lock and before reading, so that you see everything
that previous holders appended. Then use `append --fence` with the same name.
It waits for open transactions, and also holds in partitions added later.

Example, inside of `balsa lock nightly -- ...`:
  balsa topic fence jobs nightly")]
pub(super) struct FenceArgs {
    /// The topic
    topic: String,
    /// The fence's name, and optionally the fencing token
    #[arg(value_name = "NAME[=TOKEN]", value_parser = parse)]
    fence: Fence,
}

pub(super) async fn raise(client: &Client, args: &FenceArgs) -> Result<(), Failure> {
    let (name, token) = &args.fence;
    let known = client.describe_topic(&args.topic).await?.partitions.len() as u32;
    raise_in(client, args, 0..known).await?;
    // A partition that was added meanwhile may have taken the old token from the first. Only a listing is sure to show it.
    let listed = client.list_topics().await.map_err(|error| Failure::from(error).turned_unknown())?;
    let count = listed.iter().find(|it| it.name == args.topic).map_or(known, |it| it.partitions.len() as u32);
    raise_in(client, args, known..count).await?;
    let partitions = counted(count.into(), "partition");
    eprintln!(
        "fenced {partitions} of {}: appends under {name} with a token below {token} are now rejected",
        args.topic
    );
    Ok(())
}

async fn raise_in(client: &Client, args: &FenceArgs, partitions: Range<u32>) -> Result<(), Failure> {
    let (name, token) = &args.fence;
    // A partition that waits for a transaction must not leave the others open.
    let raised = partitions.map(|partition| client.raise_fence(&args.topic, partition, name, *token));
    let raised: Vec<_> = stream::iter(raised).buffer_unordered(PARTITIONS_AT_ONCE).collect().await;
    Ok(raised.into_iter().collect::<Result<(), _>>()?)
}
