//! `balsa topic`: list, describe and alter. The other subcommands have files of their own.

mod create;
mod delete;
mod rules;

use super::archive::{tiers::TopicTiers, LocalRetention};
use super::compaction::{self, CompactionArgs, Description};
use super::moves::{self, Standing};
use super::settings::{self, Setting};
use super::{defaults, fence, trim};
use balsa_client::{Client, ClientError, CompactionSettings, Partition, Retention, Topic, TopicChange};
use balsa_common::wire::TopicSize;
use balsa_notation::moment::duration_text;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{bytes_text, cell, counted, Format, Out, Table};
use balsa_terminal::values::{self, age, bytes, Limit};
use balsa_terminal::Common;
use clap::{Args, Subcommand};
use serde_json::{json, Value};

/// Create, list, describe, alter, compact, trim and delete topics
#[derive(Debug, Args)]
#[command(arg_required_else_help = true)]
#[command(after_help = "Examples:\n  balsa topic create access --partitions 4\n  balsa topic list")]
pub(super) struct TopicArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Create(create::CreateArgs),
    /// List topics with their sizes and retention
    #[command(after_help = "\
SIZE counts one replica of each partition; ON-DISK counts all reachable
replicas. ? means that a partition has no reachable replica.

Examples:
  balsa topic list
  balsa topic list -o json")]
    #[command(alias = "ls")]
    List,
    /// Show a topic's settings, leaders, replicas, offsets and compaction
    #[command(after_help = "Example:\n  balsa topic describe access")]
    Describe {
        /// The topic
        topic: String,
    },
    /// Add partitions, or change replication, retention or other settings
    #[command(
        after_help = "Examples:\n  balsa topic alter access --partitions 8\n  balsa topic alter access --replication 3"
    )]
    Alter {
        /// The topic
        topic: String,
        /// Increase the partitions to N; keys then map to other partitions
        #[arg(long, short, value_name = "N", value_parser = values::partition_count())]
        partitions: Option<u32>,
        /// Maximum batch size; at most 16MiB is in effect
        #[arg(long, value_name = "BYTES", value_parser = values::batch_limit())]
        batch_bytes_max: Option<u32>,
        /// Replication factor
        #[arg(long, short, alias = "replication-factor", value_name = "N", value_parser = values::replication())]
        replication: Option<u32>,
        #[command(flatten)]
        kept: Kept,
        #[command(flatten)]
        local: LocalRetention,
        #[command(flatten)]
        compaction: CompactionArgs,
        /// Stop compacting; removed records do not come back
        #[arg(long, conflicts_with = "compact")]
        no_compact: bool,
        #[command(flatten)]
        rules: rules::RuleArgs,
        /// Delete the key index
        #[arg(long, conflicts_with = "index", hide_short_help = true)]
        no_index: bool,
        /// Set a Kafka topic setting; repeatable
        ///
        /// Durations and sizes may have units, as in retention.ms=7d and retention.bytes=10GB. cleanup.policy and
        /// retention.* cannot be combined with the options for retention and compaction.
        #[arg(long, short, alias = "add-config", value_name = "KEY=VALUE", value_parser = settings::assignment)]
        config: Vec<Setting>,
        /// Remove a Kafka topic setting; repeatable
        ///
        /// The setting returns to its default.
        #[arg(long, value_name = "KEY", value_delimiter = ',', hide_short_help = true)]
        delete_config: Vec<String>,
        /// Only show the moves that --replication would cause
        #[arg(long, requires = "replication")]
        dry_run: bool,
        /// Add partitions to a compacted topic
        ///
        /// Keys that move to another partition leave their old values behind.
        #[arg(long, requires = "partitions", hide_short_help = true)]
        force: bool,
    },
    /// Compact a topic now, and wait until that has finished
    #[command(after_help = "\
The topic must have been created or altered with --compact. After Ctrl-C,
compaction continues in the background.

Example:
  balsa topic compact users")]
    Compact {
        /// The topic
        topic: String,
    },
    Defaults(defaults::DefaultsArgs),
    Trim(trim::TrimArgs),
    Purge(trim::PurgeArgs),
    Fence(fence::FenceArgs),
    Fences(rules::FencesArgs),
    Delete(delete::DeleteArgs),
}

/// How long records are kept.
#[derive(Clone, Copy, Debug, Args)]
struct Kept {
    /// Delete records older than this: 12h, 7d; none or -1 for no limit
    #[arg(long, value_name = "TIME", value_parser = age, allow_negative_numbers = true)]
    retention: Option<Limit>,
    /// Delete a partition's oldest records beyond this: 10GB, none or -1
    #[arg(long, value_name = "BYTES", value_parser = bytes, allow_negative_numbers = true)]
    retention_bytes: Option<Limit>,
}

impl Kept {
    /// The retention of a topic that had `before`; `None` if nothing is to be changed.
    fn with(self, before: Retention) -> Option<Retention> {
        let mut retention = before;
        retention.age_ms = self.retention.map_or(before.age_ms, |limit| limit.0);
        retention.bytes = self.retention_bytes.map_or(before.bytes, |limit| limit.0);
        self.retention.or(self.retention_bytes).map(|_| retention)
    }
}

pub(super) async fn run(common: &Common, args: TopicArgs) -> Result<(), Failure> {
    let client = common.client()?;
    let mut out = common.out();
    match args.verb {
        Verb::Create(args) => create::run(&mut out, &client, &args).await?,
        Verb::List => list(common, &client).await?,
        Verb::Describe { topic } => describe(common, &client, &topic).await?,
        Verb::Alter {
            topic,
            partitions,
            batch_bytes_max,
            replication,
            kept,
            local,
            compaction,
            no_compact,
            rules,
            no_index,
            mut config,
            delete_config,
            dry_run,
            force,
        } => {
            config.extend(delete_config.into_iter().map(|name| (name, None)));
            let compaction = compaction.change(no_compact);
            // A topic can opt in only once it is no longer compacted.
            let (afterwards, at_once): (Vec<_>, Vec<_>) = local.settings().partition(|_| no_compact);
            config.extend(at_once);
            config.extend(no_index.then(|| (balsa_state::catalog::KEY_INDEX.into(), Some("none".into()))));
            let present = if rules.has_index() { client.describe_topic(&topic).await?.index } else { None };
            // An index needs the retention to be gone, and the partitions to be there.
            let (last, first): (Vec<_>, Vec<_>) = rules.settings(present).partition(|_| rules.has_index());
            config.extend(first);
            let limits = partitions.is_some() || batch_bytes_max.is_some();
            let keeps = kept.retention.or(kept.retention_bytes).is_some() || compaction.is_some();
            if !limits && !keeps && replication.is_none() && config.is_empty() && last.is_empty() {
                return Err(Failure::usage(
                    "nothing to alter: give --partitions, --replication, --retention, --retention-bytes, --compact, \
                     --no-compact, --index, --local-retention, --batch-bytes-max, --config or --delete-config",
                ));
            }
            if keeps {
                settings::refuse_cleanup(&config)?;
            }
            if let Some(partitions) = partitions.filter(|_| !force) {
                check_keys_stay(&client, &topic, partitions, compaction.and_then(|it| it.enabled)).await?;
            }
            // First, so that an invalid setting changes nothing.
            if !config.is_empty() && !dry_run {
                client.alter_topic(&topic, &TopicChange { settings: config.clone(), ..TopicChange::default() }).await?;
                settings::note_ignored(&config);
            }
            if keeps && !dry_run {
                alter_cleanup(&client, &topic, kept, compaction).await?;
            }
            if !afterwards.is_empty() && !dry_run {
                client.alter_topic(&topic, &TopicChange { settings: afterwards, ..TopicChange::default() }).await?;
            }
            if local.opts_in() && !dry_run {
                eprintln!("{topic} is archived; `balsa archive status {topic}` shows its uploads");
                warn_of_retention(&client, &topic).await; // it deletes archived records too
            }
            if let Some(replication) = replication {
                let planned = client.set_replication(&topic, replication, dry_run).await?;
                moves::warn(&planned);
                if dry_run {
                    moves::print(common, &planned)?;
                    eprintln!("nothing was changed");
                    return Ok(());
                }
            }
            // Before the wait, which Ctrl-C may end.
            let altered = match limits {
                true => {
                    let change = TopicChange { partitions, batch_bytes_max, ..TopicChange::default() };
                    Some(client.alter_topic(&topic, &change).await?)
                }
                false => None,
            };
            if !last.is_empty() {
                client.alter_topic(&topic, &TopicChange { settings: last, ..TopicChange::default() }).await?;
            }
            rules.await_index(&client, &topic).await?;
            if let Some(replication) = replication {
                let undo = "setting the previous --replication reverts it";
                if !moves::wait(&client, undo, || standing(&client, &topic, replication)).await? {
                    return Ok(());
                }
            }
            let topic = match altered.filter(|_| replication.is_none() && !rules.has_index()) {
                Some(topic) => topic,
                None => client.describe_topic(&topic).await?,
            };
            done(&mut out, "altered", &topic)?;
            settings::note_batch_limit(batch_bytes_max, &config);
        }
        Verb::Compact { topic } => compaction::compact(&mut out, &client, &topic).await?,
        Verb::Defaults(args) => defaults::run(common, &client, args).await?,
        Verb::Trim(args) => trim::run(&mut out, &client, &args).await?,
        Verb::Purge(args) => trim::run(&mut out, &client, &args.into()).await?,
        Verb::Fence(args) => fence::raise(&client, &args).await?,
        Verb::Fences(args) => rules::fences(common, &client, &args).await?,
        Verb::Delete(args) => delete::run(&mut out, &client, &args).await?,
    }
    Ok(out.flush()?)
}

/// For a topic whose retention the user may not expect.
pub(crate) async fn warn_of_retention(client: &Client, topic: &str) {
    let retention = client.describe_topic(topic).await.map(|described| described.retention);
    if let Some(retention) = retention.ok().filter(|it| *it != Retention::default()) {
        eprintln!(
            "warning: {topic} deletes records beyond its retention ({}); to keep them, run: balsa topic alter {topic} \
             --retention none --retention-bytes none",
            retention_cell(retention, false)
        );
    }
}

/// Refuses to add partitions to a compacted topic that has records. `compacts` is what the same command sets.
async fn check_keys_stay(client: &Client, name: &str, partitions: u32, compacts: Option<bool>) -> Result<(), Failure> {
    let topic = client.describe_topic(name).await?;
    if !compacts.unwrap_or(topic.is_compacted()) || partitions as usize <= topic.partitions.len() {
        return Ok(());
    }
    let tails = topic.partitions.iter().map(|partition| client.tail(name, partition.partition, false));
    if futures::future::try_join_all(tails).await?.iter().all(|ends| ends.start == ends.tail) {
        return Ok(());
    }
    let why = format!("{name} is compacted, and a key that maps to another partition would leave its old value behind");
    Err(Failure::precondition(why).advised("copy it to a new topic with more partitions, or accept that with --force"))
}

/// Changes retention and compaction.
async fn alter_cleanup(
    client: &Client,
    topic: &str,
    kept: Kept,
    compaction: Option<CompactionSettings>,
) -> Result<(), ClientError> {
    let compaction = compaction.unwrap_or_default();
    let change = |retention| TopicChange { retention, compaction, ..TopicChange::default() };
    // The server then removes a time that was only inherited, so a new size must follow in a request of its own.
    let leaves_time_open = compaction.enabled == Some(true) && kept.retention.is_none();
    let mut altered = match leaves_time_open {
        true => client.alter_topic(topic, &change(None)).await?,
        false => client.describe_topic(topic).await?,
    };
    if kept.retention_bytes.is_some() || !leaves_time_open {
        altered = client.alter_topic(topic, &change(kept.with(altered.retention))).await?;
    }
    if leaves_time_open && altered.retention != Retention::default() {
        eprintln!(
            "the retention that was set ({}) still applies, also to the newest record of a key; to remove it, use \
             --retention none --retention-bytes none",
            retention_cell(altered.retention, false)
        );
    }
    Ok(())
}

/// How far a topic's partitions are from having so many replicas.
async fn standing(client: &Client, name: &str, replication: u32) -> Result<Standing, ClientError> {
    let topic = client.describe_topic(name).await?;
    let left = topic.partitions.iter().filter(|partition| partition.replicas.len() != replication as usize);
    Ok(match topic.replication == replication {
        true => Standing::Left(left.count()),
        false => Standing::Replaced(format!("{name} is now set to {}", counted(topic.replication.into(), "replica"))),
    })
}

fn done(out: &mut Out, what: &str, topic: &Topic) -> Result<(), Failure> {
    if out.is_json() {
        out.json(&topic_json(topic))?;
    }
    let (partitions, replicas) = (counted(topic.partitions.len() as u64, "partition"), topic.replication);
    eprintln!("{what} topic {}: {partitions}, {} each", topic.name, counted(u64::from(replicas), "replica"));
    Ok(())
}

async fn list(common: &Common, client: &Client) -> Result<(), Failure> {
    let (topics, sizes) = (client.list_topics().await?, client.topic_sizes().await?);
    if topics.is_empty() && common.output != Format::Json {
        eprintln!("there are no topics; `balsa topic create NAME` creates one");
        return Ok(());
    }
    let heads = ["TOPIC", "PARTITIONS", "REPLICAS", "SIZE", "ON-DISK", "RETENTION", "BATCH-BYTES-MAX", "ID"];
    let (mut table, mut lines) = (Table::new(&heads), Vec::new());
    for topic @ Topic { name, id, partitions, batch_bytes_max, replication, .. } in &topics {
        let compacts = topic.is_compacted();
        let (size, kept) = (sizes.get(name), retention_cell(topic.retention, compacts));
        let mut line = listed_json(topic, size);
        if compacts {
            line["compaction"] = compaction::settings_json(topic.compaction);
        }
        lines.push(line);
        let [size, on_disk] = size.map_or(["?", "?"].map(String::from), |it| [it.bytes, it.disk_bytes].map(bytes_text));
        table.row(&[name, &partitions.len(), replication, &size, &on_disk, &kept, batch_bytes_max, id]);
    }
    common.print_list(lines, &table)
}

fn retention_cell(retention: Retention, compacts: bool) -> String {
    let compacted = compacts.then(|| "compacted".to_owned());
    let bytes = retention.bytes.map(|bytes| format!("{} a partition", bytes_text(bytes)));
    let limits: Vec<String> = [compacted, retention.age_ms.map(duration_text), bytes].into_iter().flatten().collect();
    if limits.is_empty() {
        return "for ever".to_owned();
    }
    limits.join(", ")
}

fn listed_json(topic: &Topic, size: Option<&TopicSize>) -> Value {
    let mut line = topic_json(topic);
    line["records"] = json!(size.map(|size| size.records));
    line["bytes"] = json!(size.map(|size| size.bytes));
    line["archived_bytes"] = json!(size.map(|size| size.archived_bytes));
    line["disk_bytes"] = json!(size.map(|size| size.disk_bytes));
    line["retention_ms"] = json!(topic.retention.age_ms);
    line["retention_bytes"] = json!(topic.retention.bytes);
    line
}

async fn describe(common: &Common, client: &Client, name: &str) -> Result<(), Failure> {
    let topic = client.describe_topic(name).await?;
    let mut out = common.out();
    if out.is_json() {
        let mut line = topic_json(&topic);
        settings::add_to(&mut line, topic.settings.as_ref());
        if let Some(compaction) = Description::of(client, &topic).await {
            compaction.add_to(&mut line);
        }
        if let Some(tiers) = TopicTiers::of(client, name).await {
            line["archive"] = tiers.json();
        }
        out.json(&line)?;
        return Ok(out.flush()?);
    }
    let mut table = Table::new(&["PARTITION", "LEADER", "TERM", "REPLICAS", "START", "END-OFFSET"]);
    let tails = topic.partitions.iter().map(|partition| client.tail(name, partition.partition, false));
    let (tails, compaction, tiers) =
        futures::join!(futures::future::join_all(tails), Description::of(client, &topic), TopicTiers::of(client, name));
    let mut failure = None;
    for (partition, tail) in topic.partitions.iter().zip(tails) {
        let (start, tail) = match tail {
            Ok(tail) => (tail.start.to_string(), tail.tail.to_string()),
            Err(error) => {
                failure.get_or_insert(error);
                ("?".to_string(), "?".to_string())
            }
        };
        let leader = partition.leader.as_ref();
        let (node, term) = (cell(leader.map(|leader| leader.node), "-"), cell(leader.map(|leader| leader.term), "-"));
        table.row(&[&partition.partition, &node, &term, &moves::nodes_text(&partition.replicas), &start, &tail]);
    }
    let kept = retention_text(topic.retention);
    out.line(&format!("topic {}, id {}, batches up to {} bytes{kept}", topic.name, topic.id, topic.batch_bytes_max))?;
    out.line(&(table.text() + &settings::text(topic.settings.as_ref())))?;
    if let Some(tiers) = tiers {
        out.line(&format!("\n{}", tiers.text()))?;
    }
    if let Some(compaction) = compaction {
        out.line(&format!("\n{}", compaction.text()))?;
        failure = failure.or(compaction.into_error());
    }
    out.flush()?;
    failure.map_or(Ok(()), |error| Err(error.into()))
}

/// What is said of a topic that does not keep everything.
fn retention_text(retention: Retention) -> String {
    let age = retention.age_ms.map(|age| format!(", kept for {}", duration_text(age)));
    let bytes = retention.bytes.map(|bytes| format!(", {bytes} bytes of each partition kept"));
    [age, bytes].into_iter().flatten().collect()
}

fn topic_json(topic: &Topic) -> Value {
    let partitions: Vec<Value> = topic.partitions.iter().map(partition_json).collect();
    json!({
        "topic": topic.name,
        "id": topic.id,
        "replication": topic.replication,
        "batch_bytes_max": topic.batch_bytes_max,
        "created": topic.created.0,
        "partitions": partitions,
    })
}

fn partition_json(partition: &Partition) -> Value {
    json!({
        "partition": partition.partition,
        "leader": partition.leader.as_ref().map(|leader| leader.node.0),
        "term": partition.leader.as_ref().map(|leader| leader.term.0),
        "replicas": moves::numbers(&partition.replicas),
    })
}
