//! Fences: a log refuses appends of whoever holds a lock no more.

use super::exit::Failure;
use super::lock::{OUTER_TOKEN_ENV, TOKEN_ENV};
use super::output::counted;
use crate::client::Client;
use clap::Args;

/// A fence's name with a token.
pub(super) type Fence = (String, u64);

/// Reads `NAME=TOKEN`, or a name alone inside of `balsa lock`.
pub(super) fn parse(text: &str) -> Result<Fence, String> {
    let number = |token: &str| token.parse().map_err(|_| format!("{token:?} is no token: a whole number"));
    let (name, token) = match text.rsplit_once('=') {
        Some((name, token)) => (name, number(token)?),
        None if std::env::var_os(OUTER_TOKEN_ENV).is_some() => {
            return Err(format!("two locks are held here: write {text}=TOKEN"));
        }
        None => {
            let token = std::env::var(TOKEN_ENV)
                .map_err(|_| format!("there is no token: write {text}=TOKEN, or run this inside of `balsa lock`"))?;
            (text, number(&token)?)
        }
    };
    Ok((name.to_owned(), token))
}

/// Shut out earlier holders of a lock: their appends are refused from here on
#[derive(Debug, Args)]
#[command(after_help = "\
The new holder does this before it reads anything: what it reads then is all that earlier
holders ever appended. It appends with `append --fence` under the same name. Partitions that
are added later have to be fenced as well.

Example, inside of `balsa lock nightly -- ...`:
  balsa topic fence jobs nightly")]
pub(super) struct FenceArgs {
    /// The topic
    topic: String,
    /// The fence: a name for the role that one holder has at a time
    #[arg(value_name = "NAME[=TOKEN]", value_parser = parse)]
    fence: Fence,
}

pub(super) async fn raise(client: &Client, args: &FenceArgs) -> Result<(), Failure> {
    let partitions = client.describe_topic(&args.topic).await?.partitions;
    let (name, token) = &args.fence;
    for partition in &partitions {
        client.raise_fence(&args.topic, partition.partition, name, *token).await?;
    }
    let partitions = counted(partitions.len() as u64, "partition");
    eprintln!("appends to {partitions} of {} under {name} and a token below {token} are refused now", args.topic);
    Ok(())
}
