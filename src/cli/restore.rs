//! `balsa restore`: creates a new cluster from a backup, or restores one topic into a running cluster.

pub(super) mod report;
mod topic;

use super::backup_location::{backup_folder, StoreArgs};
use super::new_cluster::NewClusterArgs;
use balsa_backup::copying::{copy_failed, shown};
use balsa_backup::topic_restore::Offsets;
use balsa_backup::{remnant_of, Choice};
use balsa_common::clock::Clock;
use balsa_import::inventory::{parse_accepted, SourceKind};
use balsa_node::log_copy::Copier;
use balsa_notation::moment;
use balsa_terminal::exit::Failure;
use balsa_terminal::Common;
use clap::Args;
use std::path::PathBuf;

const NEW_CLUSTER: [&str; 4] = ["dir", "config", "nodes", "port"];

/// Restore a cluster or one topic from a backup
#[derive(Debug, Args)]
#[command(mut_arg("dir", |dir| dir.required(false).required_unless_present("old_name")))]
#[command(after_help = "\
--dir creates a new cluster offline. --topic adds a topic to a running cluster.
Both leave the backups unchanged, and report where each partition ends.

With --at, records are restored up to exactly that time. Topics, keys,
committed offsets and users come from the last backup before it. So do
transactions: a partition ends before its first commit after that backup.

Examples:
  balsa restore /mnt/backups --dir new && balsa up --dir new
  balsa restore s3://my-bucket/balsa --topic orders --at 2h
  balsa restore /mnt/backups --at '2026-12-21 14:00 UTC' --dir new --config node*.toml --old-nodes-gone")]
pub(super) struct RestoreArgs {
    /// The backup directory, or s3://bucket/path
    #[arg(value_name = "BACKUPS", value_parser = backup_folder())]
    folder: PathBuf,
    /// Restore one topic into a running cluster
    ///
    /// Uses the newest backup that has the topic. Retention is off, and offsets start at 0 without --keep-offsets.
    /// Repeat the command to resume an interrupted run.
    #[arg(long = "topic", value_name = "NAME", conflicts_with_all = NEW_CLUSTER)]
    old_name: Option<String>,
    /// The new topic [default: NAME-restored]
    #[arg(long = "as", value_name = "NEW", requires = "old_name", conflicts_with_all = NEW_CLUSTER)]
    new_name: Option<String>,
    /// With --topic: keep each record's offset
    #[arg(long, requires = "old_name", conflicts_with_all = NEW_CLUSTER)]
    keep_offsets: bool,
    /// With --keep-offsets: restore committed offsets
    #[arg(long, requires = "keep_offsets", conflicts_with_all = NEW_CLUSTER)]
    with_groups: bool,
    /// With --topic: do without acls, sessions or fences
    ///
    /// A refusal names the one that it needs. You can repeat this option.
    #[arg(long, value_name = "AREA", requires = "old_name", conflicts_with_all = NEW_CLUSTER)]
    #[arg(value_parser = |text: &str| parse_accepted(text, SourceKind::Backup))]
    accept: Vec<String>,
    /// The old nodes will never run again, so the new ones may take their addresses
    #[arg(long, conflicts_with = "old_name")]
    old_nodes_gone: bool,
    /// Restore to this time: '2026-12-21 14:00 UTC', 2h, @1797861600 [default: the newest backup]
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    at: Option<String>,
    /// Restore this backup from `balsa backup list`
    ///
    /// With --at, records from later backups are added.
    #[arg(long, value_name = "NAME")]
    backup: Option<String>,
    /// Truncate damaged partitions instead of failing
    ///
    /// With --topic, also accept schema ids that conflict or cannot be protected, and a state machine's log.
    #[arg(long)]
    force: bool,
    /// Keep later commits, even if only in part
    ///
    /// Partitions end at the time of --at, or where their copies end. A transaction may then be restored in some
    /// partitions only, or without its committed offsets.
    #[arg(long)]
    tear_transactions: bool,
    /// Restore archived topics into this bucket, not onto the disks
    ///
    /// It becomes the new cluster's archive. It may be the old cluster's location, because each cluster has its own folder.
    #[arg(long, value_name = "S3_URL", conflicts_with = "old_name", hide_short_help = true)]
    archive: Option<String>,
    /// Cluster id or prefix, if several share the directory
    #[arg(long, value_name = "ID")]
    cluster: Option<String>,
    #[command(flatten)]
    new: Option<NewClusterArgs>,
    #[command(flatten)]
    store: StoreArgs,
}

pub(super) async fn run(common: &Common, args: RestoreArgs) -> Result<(), Failure> {
    let at = args.at.map(|at| moment::typed_moment(&at, &Clock::default())).transpose();
    let at = at.map_err(|reason| Failure::usage(format!("--at: {reason}")))?;
    let copier = args.store.copier(&args.folder)?;
    let choice = Choice {
        cluster: args.cluster.unwrap_or_default(),
        backup: args.backup,
        at,
        force: args.force,
        tears_transactions: args.tear_transactions,
        topic: None,
    };
    if let Some(name) = &args.old_name {
        let new = args.new_name.unwrap_or_else(|| format!("{name}-restored"));
        let offsets = match (args.keep_offsets, args.with_groups) {
            (false, _) => Offsets::Renumbered,
            (true, false) => Offsets::Kept,
            (true, true) => Offsets::KeptWithGroups,
        };
        return Box::pin(topic::run(
            common,
            (&copier, args.folder.as_path()),
            (name.as_str(), new.as_str()),
            &choice,
            offsets,
            &args.accept,
        ))
        .await;
    }
    let new = args.new.ok_or_else(|| Failure::usage("specify --dir or --topic"))?;
    new.check_dir()?;
    let archive = args.archive.map(|location| args.store.archive(&location)).transpose()?;
    let surviving_data = shown(&copier, "read", remnant_of(&copier, &args.folder, &choice)).await;
    let surviving_data = surviving_data.map_err(|error| advised(&choice, copy_failed(error)))?;
    if !args.old_nodes_gone {
        new.refuse_old_addresses(&surviving_data.catalog)?;
    }
    let mut copier = Copier::new(copier.disk, copier.sizes); // the next bar starts at zero
    if archive.is_none() && surviving_data.catalog.opted_in().next().is_some() {
        eprintln!(
            "archived topics are restored onto the local disks; with --archive s3://BUCKET/PATH, they need not fit"
        );
    }
    copier.archive = archive.map(Into::into);
    let founded = new.found(&copier, &surviving_data).await.map_err(|failure| advised(&choice, failure))?;
    if let Some(bucket) = &copier.archive {
        eprintln!("archived topics are in {}; the new nodes need the AWS_* variables to read them", bucket.location());
    }
    new.tell(common, &surviving_data, &founded)
}

fn advised(choice: &Choice, failure: Failure) -> Failure {
    failure.advised_if_corruption(match choice.force {
        true => "nothing was restored; `balsa backup verify` shows which backups are intact, and --backup names one",
        false => {
            "nothing was restored; --force restores what is intact. `balsa backup verify` checks all backups, and \
             --backup names one"
        }
    })
}
