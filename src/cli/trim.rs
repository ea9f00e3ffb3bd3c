//! `balsa topic trim` and `purge`: move the start of a topic's partitions forward, and print what was dropped.

use balsa_client::{Client, ReadFrom};
use balsa_common::clock::Clock;
use balsa_common::ids::Offset;
use balsa_common::results::RuleRejection;
use balsa_state::catalog::FORGETS_KEYS;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{counted, Out};
use balsa_terminal::place::{self, OffsetArgument};
use clap::Args;
use serde_json::json;
use std::collections::BTreeMap;

/// Permanently delete a topic's oldest records
#[derive(Debug, Args)]
#[command(after_help = "\
--before accepts the same values as `balsa read --from`. An offset applies to
one partition. A time or latest applies to all, unless you give --partition. -o
json prints one line per partition:
{\"topic\",\"partition\",\"start\",\"trimmed\"}.

Examples:
  balsa topic trim access --before 7d --dry-run
  balsa topic trim access --before \"2026-12-21 19:35:43 UTC\"
  balsa topic trim access --partition 2 --before 1000")]
pub(super) struct TrimArgs {
    /// The topic
    topic: String,
    /// The first records to keep: an offset, a time (7d is seven days ago), or latest to keep none
    ///
    /// latest stops before an open transaction.
    #[arg(long, value_name = "WHERE", allow_hyphen_values = true)]
    before: String,
    /// Only this partition
    #[arg(long, short, value_name = "N")]
    partition: Option<u32>,
    /// Only show which records would be deleted
    ///
    /// This does not check that you have permission to make the change.
    #[arg(long)]
    dry_run: bool,
    /// Also delete records if that frees no space on a full disk
    #[arg(long)]
    force: bool,
    #[arg(skip)]
    is_purge: bool,
}

/// Permanently delete all of a topic's records, without asking
#[derive(Debug, Args)]
#[command(after_help = "\
Like `balsa topic trim --before latest`. It also closes the named sessions whose
records it deletes: a running `append --session` fails, and the next one starts
over. The topic keeps its settings, and its offsets continue. Records from an
open transaction on are kept.

Examples:
  balsa topic purge access --dry-run
  balsa topic purge access")]
pub(super) struct PurgeArgs {
    /// The topic
    topic: String,
    /// Only this partition
    #[arg(long, short, value_name = "N")]
    partition: Option<u32>,
    /// Only show which records would be deleted
    ///
    /// This does not check that you have permission to make the change.
    #[arg(long)]
    dry_run: bool,
}

impl From<PurgeArgs> for TrimArgs {
    fn from(PurgeArgs { topic, partition, dry_run }: PurgeArgs) -> TrimArgs {
        TrimArgs { topic, before: "latest".to_owned(), partition, dry_run, force: false, is_purge: true }
    }
}

pub(super) async fn run(out: &mut Out, client: &Client, args: &TrimArgs) -> Result<(), Failure> {
    let before = OffsetArgument::parse("--before", &args.before)?;
    if matches!(before.at, ReadFrom::Time(time) if time > Clock::default().now()) {
        let why = format!("--before {} is in the future, so all records would be deleted", args.before);
        return Err(Failure::usage(why).advised("if that is meant, use --before latest"));
    }
    for partition in before.partitions(client, &args.topic, args.partition).await? {
        let (from, start) = trim(client, args, &before, partition).await?;
        let place = format!("{}/{partition}", args.topic);
        let trimmed = start.0 - from.0;
        if out.is_json() {
            out.json(&json!({"topic": args.topic, "partition": partition, "start": start.0, "trimmed": trimmed}))?;
        }
        let goes = if args.dry_run { "would be trimmed" } else { "trimmed" };
        match trimmed {
            0 => eprintln!("{place}: nothing to trim, it starts at offset {start}"),
            _ => eprintln!("{place}: {} {goes}, offsets {from} to {}", counted(trimmed, "record"), start.0 - 1),
        }
    }
    Ok(())
}

/// Where the partition started, and where it starts now, or would.
async fn trim(
    client: &Client,
    args: &TrimArgs,
    before: &OffsetArgument,
    partition: u32,
) -> Result<(Offset, Offset), Failure> {
    let topic = &args.topic;
    let (keep, point) = place::find(client, topic, partition, before.at).await?;
    if matches!(before.at, ReadFrom::Offset(_)) && keep > point.tail {
        let tail = point.tail;
        let failure = Failure::not_found(format!("{topic}/{partition} ends at offset {tail}; nothing was trimmed"));
        return Err(before.explain(failure));
    }
    if args.is_purge && !args.dry_run {
        // Also if no record is left, because its sessions may be.
        return Ok((point.start, client.purge(topic, partition, keep).await?));
    }
    if args.dry_run && keep > point.start && keeps_keys(client, topic).await? {
        return Err(Failure::precondition(format!("{topic}/{partition}: {}", RuleRejection::KeepsKeys)));
    }
    if args.dry_run || keep <= point.start {
        return Ok((point.start, keep.max(point.start)));
    }
    let start = match args.force {
        true => client.trim(topic, partition, keep).await?,
        false => client.trim_unless_futile(topic, partition, keep).await?,
    };
    Ok((point.start, start))
}

/// False if the caller may not see the topic's settings.
async fn keeps_keys(client: &Client, topic: &str) -> Result<bool, Failure> {
    let topic = client.describe_topic(topic).await?;
    let keeps = |settings: BTreeMap<String, String>| settings.get(FORGETS_KEYS).is_none_or(|value| value != "true");
    Ok(topic.index.is_some() && topic.settings.is_some_and(keeps))
}
