//! `balsa topic delete`. It never asks, because scripts rely on that, but it reports what the topic contained.

use super::topic_json;
use balsa_client::{Client, ClientError, Reason, Topic};
use balsa_common::wire::TopicSize;
use balsa_state::catalog::TopicKind;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{bytes_text, counted, Out};
use clap::Args;
use serde_json::json;
use std::time::Duration;

/// How long the report may delay a deletion, which may be what a struggling cluster needs.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(10);

/// Permanently delete a topic and its records, without asking
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  balsa topic delete access --dry-run\n  balsa topic delete access")]
pub(super) struct DeleteArgs {
    /// The topic
    topic: String,
    /// Only show what would be deleted
    ///
    /// This does not check that you have permission to make the change.
    #[arg(long)]
    dry_run: bool,
    /// Succeed if there is no such topic
    #[arg(long)]
    if_exists: bool,
    /// Allow deleting an internal topic: `:keys` stores all keys, leases and locks, `:consumers` all committed
    /// offsets
    #[arg(long)]
    force: bool,
}

struct Contents {
    topic: Topic,
    /// `None` if a partition has no reachable replica.
    size: Option<TopicSize>,
    is_archived: bool,
}

impl Contents {
    async fn of(client: &Client, name: &str) -> Result<Contents, ClientError> {
        let topic = client.describe_topic(name).await?;
        let is_archived = client.archive(true).await.is_ok_and(|it| it.topics.iter().any(|topic| topic.name == name));
        Ok(Contents {
            topic,
            is_archived,
            size: client.topic_sizes().await.ok().and_then(|mut sizes| sizes.remove(name)),
        })
    }

    fn text(&self) -> String {
        let partitions = counted(self.topic.partitions.len() as u64, "partition");
        let archived = match self.size.as_ref().map(|size| size.archived_bytes) {
            Some(bytes @ 1..) => format!(", and {} in the archive", bytes_text(bytes)),
            _ if self.is_archived => ", and its objects in the archive".to_owned(),
            _ => String::new(),
        };
        match &self.size {
            None => format!("{partitions} of unknown size{archived}"),
            Some(size) => {
                format!("{partitions}, {}, {}{archived}", counted(size.records, "record"), bytes_text(size.bytes))
            }
        }
    }
}

/// Nodes do not describe internal topics.
fn internal_contents(name: &str) -> Option<&'static str> {
    match TopicKind::of(name) {
        TopicKind::Keys => Some("all keys, leases and locks"),
        TopicKind::Consumers => Some("all consumer groups and their committed offsets"),
        TopicKind::Schemas => Some("all schemas"),
        TopicKind::Records => None,
    }
}

pub(super) async fn run(out: &mut Out, client: &Client, args: &DeleteArgs) -> Result<(), Failure> {
    let (name, internal) = (&args.topic, internal_contents(&args.topic));
    if let Some(contents) = internal.filter(|_| args.dry_run) {
        if out.is_json() {
            out.json(&json!({"topic": name, "records": null, "bytes": null}))?;
        }
        eprintln!("with --force, would delete topic {name}: {contents}; nothing was changed");
        return Ok(());
    }
    let result = if args.dry_run { Contents::of(client, name).await.map(Some) } else { delete(client, args).await };
    match result {
        Ok(Some(contents)) if args.dry_run => {
            if out.is_json() {
                let mut line = topic_json(&contents.topic);
                line["records"] = json!(contents.size.as_ref().map(|size| size.records));
                line["bytes"] = json!(contents.size.as_ref().map(|size| size.bytes));
                line["archived_bytes"] = json!(contents.size.as_ref().map(|size| size.archived_bytes));
                out.json(&line)?;
            }
            eprintln!("would delete topic {name}: {}; nothing was changed", contents.text());
        }
        Ok(Some(contents)) => eprintln!("deleted topic {name}: {}", contents.text()),
        Ok(None) => eprintln!("deleted topic {name}{}", internal.map(|it| format!(": {it}")).unwrap_or_default()),
        Err(error) if error.reason() != Some(Reason::UnknownTopic) => return Err(error.into()),
        Err(_) if args.if_exists => eprintln!("there is no topic {name:?}; nothing was changed"),
        // The server's message says how to create it.
        Err(_) => {
            let missing = Failure::not_found(format!("there is no topic {name:?}"));
            return Err(missing.advised("`balsa topic list` shows the existing topics"));
        }
    }
    Ok(())
}

async fn delete(client: &Client, args: &DeleteArgs) -> Result<Option<Contents>, ClientError> {
    let contents = match tokio::time::timeout(MEASURE_TIMEOUT, Contents::of(client, &args.topic)).await {
        Ok(Err(error @ ClientError::Unreachable { .. })) => return Err(error),
        measured => measured.ok().and_then(Result::ok),
    };
    match args.force {
        true => client.force_delete_topic(&args.topic).await?,
        false => client.delete_topic(&args.topic).await?,
    }
    Ok(contents)
}
