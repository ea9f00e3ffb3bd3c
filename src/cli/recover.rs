//! `balsa recover`: unsafe recovery of a cluster from its surviving nodes, and the data-loss reports. `partition
//! recover` recovers single partitions.

use super::backup_location::{copier, StoreArgs};
use super::local::folder;
use super::new_cluster::{tell_endings, NewClusterArgs};
use balsa_backup::copying::copy_failed;
use balsa_backup::recovery::Survivors;
use balsa_client::{Client, PartitionStatus, Reason};
use balsa_common::clock::utc_text;
use balsa_common::ids::{NodeId, TimestampMs};
use balsa_common::wire::Account;
use balsa_node::log_copy::Copier;
use balsa_state::catalog::TopicKind;
use balsa_terminal::exit::Failure;
use balsa_terminal::{signals, Common};
use clap::{Args, Subcommand};
use serde_json::json;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

const LOOK: Duration = Duration::from_millis(200);
const HAS_MAJORITY: &str =
    "these nodes still form a majority for the cluster metadata: start them, and use `balsa partition recover` \
     for partitions without a majority";

/// Recover from the loss of most nodes; may lose acknowledged data
#[derive(Debug, Args)]
#[command(arg_required_else_help = true)]
#[command(after_help = "\
Stop the surviving nodes and move their data directories to one machine. If
`balsa status` shows that the cluster metadata still has a leader, use `balsa
partition recover` instead.

Examples:
  balsa recover plan node1/data
  balsa recover apply node1/data --dir new --config node1.toml node2.toml node3.toml
  balsa recover show")]
pub(super) struct RecoverArgs {
    #[command(subcommand)]
    verb: Verb,
}

impl RecoverArgs {
    pub(super) fn is_show(&self) -> bool {
        matches!(self.verb, Verb::Show)
    }
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Show the surviving data, possible losses and nodes to be retired
    #[command(after_help = "Example:\n  balsa recover plan node1/data node4/data")]
    Plan {
        /// The data directories of all surviving nodes
        #[arg(value_name = "DATA", value_parser = folder(), required = true)]
        dirs: Vec<PathBuf>,
    },
    /// Create a new cluster from the best replica of each partition
    #[command(after_help = "\
Give a new node the addresses of an old one: a lost node that comes back then
learns from it that its cluster was replaced, and shuts down.

Example:
  balsa recover apply node1/data --dir new --config node1.toml node2.toml node3.toml")]
    Apply {
        /// The data directories of all surviving nodes; no node can start from them afterwards
        #[arg(value_name = "DATA", value_parser = folder(), required = true)]
        dirs: Vec<PathBuf>,
        #[command(flatten)]
        new: NewClusterArgs,
        /// Proceed even if these nodes form a majority and could simply be started
        #[arg(long)]
        force: bool,
        /// Also keep the records that only the archive has; needs the AWS_* variables
        #[arg(long)]
        with_archive: bool,
        /// Give up the records that only the archive has; their offsets are used again
        #[arg(long, conflicts_with = "with_archive")]
        without_archive: bool,
        #[command(flatten)]
        store: StoreArgs,
    },
    /// Show the data-loss reports of past restores and recoveries, and mark them as read
    #[command(after_help = "Example:\n  balsa recover show")]
    Show,
}

pub(super) async fn run(common: &Common, args: RecoverArgs) -> Result<(), Failure> {
    match args.verb {
        Verb::Plan { dirs } => {
            let (survivors, mut out) = (read(&copier()?, &dirs).await?, common.out());
            tell_endings(&mut out, &survivors.surviving_data, &survivors.endings)?;
            out.flush()?;
            let next = match survivors.surviving_data.catalog.archive() {
                _ if survivors.has_majority => HAS_MAJORITY,
                Some(_) => "run `balsa recover apply` with --dir to recover, and --with-archive to keep what only the archive has",
                None => "run `balsa recover apply` with --dir to recover",
            };
            eprintln!("nothing was changed; {next}");
            Ok(())
        }
        Verb::Apply { dirs, new, force, with_archive, without_archive, store } => {
            apply(common, &dirs, &new, force, with_archive.then_some(&store), without_archive).await
        }
        Verb::Show => show(common).await,
    }
}

async fn read(copier: &Copier, dirs: &[PathBuf]) -> Result<Survivors, Failure> {
    Survivors::read(&*copier.disk, dirs).await.map_err(|error| advised(copy_failed(error)))
}

fn advised(failure: Failure) -> Failure {
    failure.advised_if_corruption(
        "omit that directory; or, if a segment is damaged, move it and all older segments out of their \
         directory, and the plan will list the missing records",
    )
}

async fn apply(
    common: &Common,
    dirs: &[PathBuf],
    new: &NewClusterArgs,
    force: bool,
    store: Option<&StoreArgs>,
    without_archive: bool,
) -> Result<(), Failure> {
    new.check_dir()?;
    let mut copier = copier()?;
    let survivors = read(&copier, dirs).await?;
    if survivors.has_majority && !force {
        return Err(Failure::precondition(format!("{HAS_MAJORITY}; --force creates a new cluster anyway")));
    }
    if let Some((store, archive)) = store.zip(survivors.surviving_data.catalog.archive()) {
        copier.archive = Some(store.archive(&archive.location)?.into());
    }
    if store.is_none() && !without_archive && survivors.surviving_data.catalog.archive().is_some() {
        let advice = "nothing was changed; --with-archive keeps them, and --without-archive gives them up";
        return Err(Failure::precondition("the archive may have newer records than these nodes").advised(advice));
    }
    let founded = new.found(&copier, &survivors.surviving_data).await.map_err(advised)?;
    for (dir, error) in survivors.give_up(&*copier.disk, founded.0.cluster).await {
        eprintln!("cannot mark {} as retired ({error}): never start a node with it", dir.display());
    }
    new.tell(common, &survivors.surviving_data, &founded)
}

async fn show(common: &Common) -> Result<(), Failure> {
    let (client, mut out) = (common.client()?, common.out());
    let accounts = client.accounts(0).await?;
    for Account { number, time_ms, text, read } in &accounts {
        let json = json!({"number": number, "time_ms": time_ms, "text": text, "read": read});
        out.print(json, &format!("{}: {}", utc_text(TimestampMs(*time_ms)), indented(text)))?;
    }
    out.flush()?;
    match accounts.iter().rfind(|account| !account.read) {
        Some(last) => match client.accounts(last.number).await {
            Err(error) if error.is_denied() => {
                eprintln!("the report stays unread until a user with permission to alter the cluster views it")
            }
            marked => drop(marked?),
        },
        None if accounts.is_empty() => eprintln!("this cluster was never restored or recovered"),
        None => {}
    }
    Ok(())
}

fn indented(account: &str) -> String {
    account.replace('\n', "\n  ")
}

/// `balsa partition recover`: of these partitions, or of all that are lost.
pub(super) async fn partitions(common: &Common, mut named: Vec<(String, u32)>, force: bool) -> Result<(), Failure> {
    let (client, mut out, is_all) = (common.client()?, common.out(), named.is_empty());
    let mut has_leader = BTreeSet::new();
    if is_all {
        let status = client.status(false).await?;
        // The last leader of the committed offsets may have survived, and not have noticed yet that it is alone.
        let is_candidate =
            |it: &PartitionStatus| it.leader.is_none() || TopicKind::of(&it.topic) == TopicKind::Consumers;
        let led = status.partitions.iter().filter(|it| it.leader.is_some());
        has_leader = led.map(|it| (it.topic.clone(), it.partition)).collect();
        named = status.partitions.into_iter().filter(is_candidate).map(|it| (it.topic, it.partition)).collect();
    }
    // The others set back committed offsets, and need them for that.
    named.sort_by_key(|(topic, _)| TopicKind::of(topic) != TopicKind::Consumers);
    let mut plans = Vec::new();
    for (topic, partition) in named {
        match client.recover_partition((&topic, partition), 0).await {
            Ok(plan) => plans.push((topic, partition, plan)),
            Err(error) if is_all && error.reason() == Some(Reason::InvalidArgument) => {
                if !has_leader.contains(&(topic, partition)) {
                    eprintln!("skipped: {error}");
                }
            }
            Err(error) => return Err(error.into()),
        }
    }
    if plans.is_empty() {
        return Err(Failure::not_found("no partition can be recovered now"));
    }
    for (topic, partition, plan) in &plans {
        if plan.survivor != 0 && TopicKind::of(topic).has_records() {
            check_survivor(&client, (topic, *partition), NodeId(plan.survivor)).await?;
        }
    }
    let mut recovered = BTreeSet::new();
    for (topic, partition, mut plan) in plans {
        if force {
            plan = client.recover_partition((&topic, partition), plan.group).await?;
        }
        let json = json!({"topic": topic, "partition": partition, "account": plan.account, "done": force});
        out.print(json, &indented(&plan.account))?;
        out.flush()?;
        let is_awaited = force && TopicKind::of(&topic) == TopicKind::Consumers;
        recovered.insert((topic, partition));
        if is_awaited && !have_leaders(&client, &recovered).await {
            return Err(Failure::failed("interrupted; run it again for the other partitions"));
        }
    }
    let archived = client.archive(true).await.unwrap_or_default().topics;
    if archived.iter().any(|topic| recovered.iter().any(|(name, _)| *name == topic.name)) {
        eprintln!("{}", super::archive::AFTER_RECOVERY);
    }
    if !force {
        return Err(Failure::precondition(
            "nothing was changed; --force performs the recovery, which cannot be undone",
        ));
    }
    if have_leaders(&client, &recovered).await {
        eprintln!("available again, with one replica each until the others are rebuilt");
    }
    Ok(())
}

/// A damaged log can't be recovered, and that must be known before any node is retired.
async fn check_survivor(client: &Client, (topic, partition): (&str, u32), node: NodeId) -> Result<(), Failure> {
    eprintln!("checking node {node}'s replica of {topic}/{partition}");
    match client.verify(Some(topic)).await?.damage_in(partition, node).await {
        Some(damage) => {
            Err(Failure::corruption(format!("the surviving replica of {topic}/{partition} is damaged: {damage}"))
                .advised(
                    "nothing was changed; restore a backup, or stop all nodes: `balsa recover` can recover the \
                 records after the damage",
                ))
        }
        None => Ok(()),
    }
}

/// Waits until these partitions have leaders. Returns false on Ctrl-C.
async fn have_leaders(client: &Client, partitions: &BTreeSet<(String, u32)>) -> bool {
    let led = async {
        loop {
            let is_awaited =
                |it: &PartitionStatus| it.leader.is_none() && partitions.contains(&(it.topic.clone(), it.partition));
            if client.status(false).await.is_ok_and(|status| !status.partitions.iter().any(is_awaited)) {
                return;
            }
            tokio::time::sleep(LOOK).await;
        }
    };
    let are_led = signals::unless_stopped(led).await.is_some();
    if !are_led {
        eprintln!("\nthe log is still being copied in the background; `balsa status` shows when it is done");
    }
    are_led
}

/// Reads `orders/3`. A topic alone is its partition 0.
pub(super) fn partition_named(text: &str) -> Result<(String, u32), String> {
    let (topic, number) = text.split_once('/').unwrap_or((text, "0"));
    Ok((topic.to_owned(), number.parse().map_err(|_| "write it as TOPIC/NUMBER, such as orders/3")?))
}
