//! `balsa consumers`: shows consumer groups and share groups with their members and lag, and resets their offsets.

use super::requeue::{self, RequeueArgs};
use super::settings;
use balsa_client::{Client, ConsumerGroup, GroupPosition, QueueStatus, Tail};
use balsa_common::ids::Offset;
use balsa_state::catalog::GroupSettings;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{cell, counted, Format, Table};
use balsa_terminal::place::{self, offset_at};
use balsa_terminal::Common;
use clap::{ArgGroup, Args, Subcommand};
use futures::future::join_all;
use serde_json::{json, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

/// Manage consumer groups and show their lag
#[derive(Debug, Args)]
#[command(arg_required_else_help = true)]
#[command(after_help = "\
Kafka consumers and `balsa read TOPIC --as NAME` use the same consumer groups
and committed offsets. These commands also manage the share groups of
`balsa work` and of Kafka's share consumers.

Examples:
  balsa consumers list
  balsa consumers describe billing
  balsa consumers reset billing access --to 2h")]
pub(super) struct ConsumersArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List all groups
    #[command(after_help = "Examples:\n  balsa consumers list\n  balsa consumers list -o json")]
    #[command(alias = "ls")]
    List,
    /// Show a group's committed offsets, lag, assignments and settings
    #[command(after_help = "Example:\n  balsa consumers describe billing")]
    Describe {
        /// The group
        group: String,
    },
    /// Reset the committed offsets of a group without active members
    #[command(after_help = "\
--to accepts the same values as `balsa read --from`. A share group receives
all records from there on again, including those that it has finished.

Examples:
  balsa consumers reset billing access --to earliest
  balsa consumers reset billing access --partition 2 --to 1000")]
    Reset(ResetArgs),
    /// Set what becomes of a share group's failed jobs
    #[command(after_help = "\
Without a dead-letter topic, failed jobs stay in their queue. With one, they are
copied as long as you may read their topic and write the dead-letter topic.

Example:
  balsa consumers alter crawlers --dead-letters failed")]
    #[command(group = ArgGroup::new("change").required(true).multiple(true))]
    #[command(override_usage = "balsa consumers alter [OPTIONS] <GROUP>")]
    Alter {
        /// The group
        group: String,
        /// The topic for failed records, or '' for none
        #[arg(long, value_name = "TOPIC", group = "change")]
        dead_letters: Option<String>,
        /// Without that topic, drop failed records instead of keeping them
        #[arg(long, value_name = "BOOL", group = "change")]
        drop_failed: Option<bool>,
    },
    /// Run a share group's failed jobs again
    #[command(after_help = "\
Only this group gets them: those in its queues, and those with a dead letter.
If a letter's original is gone, its copy is appended to the topic. That needs
--append if other groups read the topic.

The letters remain. The consumer group GROUP.requeue records which were sent,
so repeating the command sends only new ones.

Examples:
  balsa consumers requeue crawlers --dry-run
  balsa consumers requeue crawlers")]
    Requeue(RequeueArgs),
    /// Drop the failed jobs in a share group's queues
    #[command(after_help = "Example:\n  balsa consumers discard crawlers")]
    Discard {
        /// The group
        group: String,
    },
    /// Delete a group without active members, and its committed offsets
    #[command(after_help = "Example:\n  balsa consumers delete billing")]
    Delete {
        /// The group
        group: String,
    },
}

#[derive(Debug, Args)]
struct ResetArgs {
    /// The group
    group: String,
    /// The topic
    topic: String,
    /// The next record to be read: earliest, latest, an offset, or a time
    #[arg(long, value_name = "WHERE", allow_hyphen_values = true)]
    to: String,
    /// Only this partition
    #[arg(long, short, value_name = "N")]
    partition: Option<u32>,
    /// Create a share group, not a consumer group, if the group does not exist
    #[arg(long)]
    share_group: bool,
    /// Only show the current and the new offsets
    ///
    /// This does not check that you have permission to make the change.
    #[arg(long)]
    dry_run: bool,
}

pub(super) async fn run(common: &Common, args: ConsumersArgs) -> Result<(), Failure> {
    let client = common.client()?;
    match args.verb {
        Verb::List => list(common, &client).await?,
        Verb::Describe { group } => describe(common, &client, &group).await?,
        Verb::Reset(args) => reset(common, &client, &args).await?,
        Verb::Alter { group, dead_letters, drop_failed } => {
            alter(&client, &group, dead_letters.as_deref(), drop_failed).await?;
        }
        Verb::Requeue(args) => requeue::run(common, &client, args).await?,
        Verb::Discard { group } => requeue::discard(common, &client, group).await?,
        Verb::Delete { group } => {
            existing(&client, &group).await?;
            client.delete_consumer_group(&group).await?;
            eprintln!("deleted group {group}");
        }
    }
    Ok(())
}

async fn reset(common: &Common, client: &Client, args: &ResetArgs) -> Result<(), Failure> {
    let ResetArgs { group, topic, to, .. } = args;
    let is_share_group = args.share_group;
    let (to, known) = (place::OffsetArgument::parse("--to", to)?, client.consumer_group(group).await?);
    if let Some(members) = known.as_ref().map(|known| known.members.len() as u64).filter(|members| *members > 0) {
        return Err(Failure::failed(format!(
            "cannot reset the offsets: {} still active in consumer group {group}; stop them first",
            counted(members, "member")
        )));
    }
    let mut positions = Vec::new();
    for partition in to.partitions(client, topic, args.partition).await? {
        let offset = offset_at(client, topic, partition, to.at).await?;
        positions.push(GroupPosition { topic: topic.to_owned(), partition, offset });
    }
    if args.dry_run {
        return preview_reset(common, args, known.as_ref(), &positions);
    }
    client.set_positions_of_type(group, is_share_group.then_some(true), &positions).await?;
    if known.is_none() && !is_share_group {
        eprintln!("created consumer group {group}; if it is meant for `balsa work`, delete it and repeat this with --share-group");
    }
    for GroupPosition { topic, partition, offset } in positions {
        eprintln!("{topic}/{partition}: {group} resumes at offset {offset}");
    }
    Ok(())
}

fn preview_reset(
    common: &Common,
    args: &ResetArgs,
    known: Option<&ConsumerGroup>,
    new: &[GroupPosition],
) -> Result<(), Failure> {
    let group = &args.group;
    if args.share_group && known.is_some_and(|known| !known.is_share_group) {
        return Err(Failure::usage(format!("{group} is a consumer group, not a share group")));
    }
    let (mut table, mut lines) = (Table::new(&["TOPIC", "PARTITION", "COMMITTED-OFFSET", "NEW-OFFSET"]), Vec::new());
    for GroupPosition { topic, partition, offset } in new {
        let mut committed = known.iter().flat_map(|known| &known.positions);
        let old = committed.find(|old| old.topic == *topic && old.partition == *partition).map(|old| old.offset.0);
        table.row(&[topic, partition, &cell(old, "-"), offset]);
        lines.push(json!({"topic": topic, "partition": partition, "position": old, "new_position": offset.0}));
    }
    common.print_list(lines, &table)?;
    if known.is_none() {
        eprintln!("there is no group {group}; the reset would create it");
    }
    eprintln!("nothing was changed");
    Ok(())
}

async fn alter(
    client: &Client,
    group: &str,
    dead_letters: Option<&str>,
    drop_failed: Option<bool>,
) -> Result<(), Failure> {
    let topic = dead_letters.filter(|topic| !topic.is_empty());
    if let Some(topic) = topic {
        client.describe_topic(topic).await?;
    }
    match client.consumer_group(group).await? {
        None => eprintln!("there is no group {group} yet; the setting applies once a worker creates it"),
        Some(known) if !known.is_share_group => {
            return Err(Failure::usage(format!(
                "{group} is a consumer group, and only share groups have dead letters or failed jobs"
            )));
        }
        Some(known) if known.queues.iter().any(|queue| Some(&*queue.topic) == topic) => {
            return Err(Failure::usage(format!(
                "{group} works on that topic; choose another one for its dead letters"
            )));
        }
        Some(_) => {}
    }
    let mut changes = Vec::new();
    if dead_letters.is_some() {
        changes.extend([(GroupSettings::DEAD_LETTERS, topic), (GroupSettings::COPY_RECORDS, topic.map(|_| "true"))]);
    }
    changes.extend(drop_failed.map(|drops| (GroupSettings::DROP_FAILED, drops.then_some("true"))));
    client.configure_group(group, &changes).await?;
    match (topic, drop_failed) {
        (Some(topic), _) => eprintln!("the failed records of {group} are copied to {topic}"),
        (None, Some(true)) => eprintln!("the failed records of {group} are dropped unless they get dead letters"),
        (None, Some(false)) => eprintln!("the failed records of {group} are not dropped"),
        (None, None) => eprintln!("the failed records of {group} get no dead letters"),
    }
    Ok(())
}

async fn existing(client: &Client, name: &str) -> Result<ConsumerGroup, Failure> {
    let missing =
        || Failure::not_found(format!("there is no group {name}; `balsa consumers list` lists the consumer groups"));
    client.consumer_group(name).await?.ok_or_else(missing)
}

/// A partition that a group reads, or has a position in.
struct PartitionLag {
    topic: String,
    partition: u32,
    /// Of the next record to be read; `None` if nothing was committed yet.
    position: Option<Offset>,
    /// Where the log starts and ends, if that can be told now.
    ends: Option<Tail>,
}

impl PartitionLag {
    /// The records that are there and were not read.
    fn behind(&self) -> Option<u64> {
        let Tail { start, tail, .. } = self.ends.as_ref()?;
        Some(tail.0.saturating_sub(self.position.map_or(start.0, |position| position.0.max(start.0))))
    }
}

/// The ends of the partitions that have been asked for. Many groups may read the same ones.
type KnownEnds = BTreeMap<(String, u32), Option<Tail>>;

async fn places(client: &Client, group: &ConsumerGroup, known: &mut KnownEnds) -> Vec<PartitionLag> {
    let read = group.members.iter().flat_map(|member| &member.partitions);
    let mut places: BTreeMap<(&String, u32), Option<Offset>> =
        read.map(|(topic, partition)| ((topic, *partition), None)).collect();
    places.extend(group.positions.iter().map(|one| ((&one.topic, one.partition), Some(one.offset))));
    learn_ends(client, std::slice::from_ref(group), known).await;
    let found = places.into_iter().map(|((topic, partition), position)| {
        let (topic, ends) = (topic.clone(), known[&(topic.clone(), partition)].clone());
        PartitionLag { topic, partition, position, ends }
    });
    found.collect()
}

/// Asks for the offsets of all partitions that these groups read, unless they are known.
async fn learn_ends(client: &Client, groups: &[ConsumerGroup], known: &mut KnownEnds) {
    let read = groups.iter().flat_map(|group| &group.members).flat_map(|member| member.partitions.iter().cloned());
    let committed = groups.iter().flat_map(|group| &group.positions).map(|one| (one.topic.clone(), one.partition));
    let unknown = BTreeSet::from_iter(read.chain(committed).filter(|place| !known.contains_key(place)));
    let ends = join_all(unknown.iter().map(|(topic, partition)| client.tail(topic, *partition, false))).await;
    known.extend(unknown.into_iter().zip(ends.into_iter().map(Result::ok)));
}

async fn list(common: &Common, client: &Client) -> Result<(), Failure> {
    let groups = client.consumer_groups().await?;
    if groups.is_empty() && common.output != Format::Json {
        eprintln!("there are no consumer groups");
        return Ok(());
    }
    let columns = if groups.iter().any(|group| group.is_share_group) { 6 } else { 5 };
    let head: &[&str] = &["GROUP", "STATE", "MEMBERS", "PARTITIONS", "LAG", "TYPE"];
    let (mut table, mut lines) = (Table::new(&head[..columns]), Vec::new());
    let mut known = KnownEnds::new();
    learn_ends(client, &Vec::from_iter(groups.iter().filter(|group| !group.is_share_group).cloned()), &mut known).await;
    for group @ ConsumerGroup { name, state, .. } in &groups {
        let (kind, partitions, lag) = if group.is_share_group {
            let is_known = !group.queues.is_empty() && group.unreachable_topics.is_empty();
            ("share", group.queues.len(), is_known.then(|| group.queues.iter().map(|queue| queue.lag()).sum::<u64>()))
        } else {
            let places = places(client, group, &mut known).await;
            ("consumer", places.len(), places.iter().map(PartitionLag::behind).sum::<Option<u64>>())
        };
        let members = group.members.len();
        let row: [&dyn Display; 6] = [name, state, &members, &partitions, &cell(lag, "?"), &kind];
        table.row(&row[..columns]);
        let line = json!({"group": name, "state": state, "members": members, "partitions": partitions, "behind": lag});
        lines.push(with_queue_totals(line, group));
    }
    common.print_list(lines, &table)
}

/// Adds the fields that only a share group has.
fn with_queue_totals(mut json: Value, group: &ConsumerGroup) -> Value {
    if group.is_share_group {
        json["type"] = "share".into();
        json["waiting"] = group.queues.iter().map(|queue| queue.waiting).sum::<u64>().into();
        json["locked"] = group.queues.iter().map(|queue| queue.locked).sum::<u64>().into();
        json["failed"] = group.queues.iter().map(|queue| queue.failed).sum::<u64>().into();
        for (key, _, count) in CAUSES {
            json[key] = group.queues.iter().map(count).sum::<u64>().into();
        }
        json["unreachable_topics"] = json!(group.unreachable_topics);
    }
    json
}

/// Why records left a queue without being accepted: the JSON key, the words, and the count.
type Cause = (&'static str, &'static str, fn(&QueueStatus) -> u64);
const CAUSES: [Cause; 5] = [
    ("rejected", "rejected", |queue| queue.rejected),
    ("out_of_deliveries", "out of deliveries", |queue| queue.out_of_deliveries),
    ("trimmed", "trimmed", |queue| queue.trimmed),
    ("compacted", "compacted", |queue| queue.compacted),
    ("skipped", "skipped by a reset", |queue| queue.skipped),
];

/// The lines below a share group's table.
fn queue_remarks(group: &ConsumerGroup) -> String {
    let pending: Cause = ("failed", "failed and still in the queue", |queue| queue.failed);
    let totals =
        CAUSES.into_iter().chain([pending]).map(|(_, words, count)| (group.queues.iter().map(count).sum(), words));
    let causes = Vec::from_iter(
        totals.filter(|(total, _): &(u64, _)| *total > 0).map(|(total, words)| format!("{total} {words}")),
    );
    let lines = [("not accepted", &causes), ("more jobs may wait in unreachable topics", &group.unreachable_topics)];
    lines
        .iter()
        .filter(|(_, list)| !list.is_empty())
        .map(|(what, list)| format!("\n{what}: {}", list.join(", ")))
        .collect()
}

fn queue_rows(group: &ConsumerGroup, ends: &KnownEnds) -> (Table, Vec<Value>) {
    let mut table =
        Table::new(&["TOPIC", "PARTITION", "START", "END-OFFSET", "WAITING", "LOCKED", "FAILED", "DROPPED"]);
    let mut positions = Vec::new();
    for queue in &group.queues {
        let (topic, partition, start) = (&queue.topic, queue.partition, queue.start.0);
        let tail = ends.get(&(topic.clone(), partition)).and_then(Option::as_ref).map(|ends| ends.tail.0);
        let failed = queue.failed + queue.rejected + queue.out_of_deliveries;
        let dropped = queue.trimmed + queue.compacted + queue.skipped;
        table.row(&[topic, &partition, &start, &cell(tail, "?"), &queue.waiting, &queue.locked, &failed, &dropped]);
        let mut position = json!({
            "topic": topic, "partition": partition, "position": start, "tail": tail, "behind": queue.lag(),
            "member": null, "waiting": queue.waiting, "locked": queue.locked, "failed": queue.failed,
        });
        CAUSES.into_iter().for_each(|(key, _, count)| position[key] = count(queue).into());
        positions.push(position);
    }
    (table, positions)
}

fn offset_rows(group: &ConsumerGroup, places: &[PartitionLag]) -> (Table, Vec<Value>) {
    let mut table = Table::new(&["TOPIC", "PARTITION", "COMMITTED-OFFSET", "END-OFFSET", "LAG", "CLIENT", "HOST"]);
    let mut positions = Vec::new();
    for place @ PartitionLag { topic, partition, position, ends } in places {
        let reader = group.members.iter().find(|member| member.partitions.contains(&(topic.clone(), *partition)));
        let (client, host) = reader.map_or(("-", "-"), |member| (member.client.as_str(), member.host.as_str()));
        let (position, tail, behind) = (position.map(|at| at.0), ends.as_ref().map(|ends| ends.tail.0), place.behind());
        table.row(&[topic, partition, &cell(position, "-"), &cell(tail, "?"), &cell(behind, "?"), &client, &host]);
        positions.push(json!({
            "topic": topic, "partition": partition, "position": position, "tail": tail, "behind": behind,
            "member": reader.map(|member| &member.id),
        }));
    }
    (table, positions)
}

async fn describe(common: &Common, client: &Client, name: &str) -> Result<(), Failure> {
    let (group, mut ends) = (existing(client, name).await?, KnownEnds::new());
    let places = places(client, &group, &mut ends).await;
    let (kind, (table, positions)) = match group.is_share_group {
        true => ("share group", queue_rows(&group, &ends)),
        false => ("group", offset_rows(&group, &places)),
    };
    let members: Vec<Value> =
        group.members.iter().map(|one| json!({"id": one.id, "client": one.client, "host": one.host})).collect();
    let head = format!("{kind} {}, {}, {}", group.name, group.state, counted(members.len() as u64, "member"));
    let mut json = json!({"group": group.name, "state": group.state, "members": members, "positions": positions});
    settings::add_to(&mut json, group.settings.as_ref());
    let text = format!("{head}\n{}{}{}", table.text(), queue_remarks(&group), settings::text(group.settings.as_ref()));
    common.print(with_queue_totals(json, &group), &text)
}
