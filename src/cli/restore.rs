//! `balsa restore`: creates a new cluster from a backup.

use super::backup::backup_folder;
use super::copying::{copier, shown};
use super::exit::Failure;
use super::new_cluster::NewClusterArgs;
use super::{moment, Common};
use crate::common::clock::Clock;
use crate::node::backup::{remnant_of, Choice};
use clap::Args;
use std::path::PathBuf;

/// Create a new cluster from a backup
#[derive(Debug, Args)]
#[command(after_help = "\
Works offline, leaves the backups unchanged, and reports where each partition
ends. With --at, records are restored up to exactly that time. Topics, keys,
committed offsets and users come from the last backup before it. So do
transactions: a partition ends before its first commit after that backup.

Examples:
  balsa restore /mnt/backups --dir new && balsa up --dir new
  balsa restore /mnt/backups --at '2026-12-21 14:00' --dir new --config node1.toml node2.toml node3.toml")]
pub(super) struct RestoreArgs {
    /// The backup directory
    #[arg(value_name = "BACKUPS", value_parser = backup_folder())]
    folder: PathBuf,
    /// Restore to this time: '2026-12-21 14:00', 2h, @1797861600 [default: the newest backup]
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    at: Option<String>,
    /// Restore this backup from `balsa backup list`
    ///
    /// With --at, records from later backups are added.
    #[arg(long, value_name = "NAME")]
    backup: Option<String>,
    /// Truncate damaged partitions instead of failing
    #[arg(long)]
    force: bool,
    /// Keep later commits, even if only in part
    ///
    /// Partitions end at the time of --at, or where their copies end. A transaction may then be restored in some
    /// partitions only, or without its committed offsets.
    #[arg(long)]
    tear_transactions: bool,
    /// Cluster id or prefix, if several share the directory
    #[arg(long, value_name = "ID")]
    cluster: Option<String>,
    #[command(flatten)]
    new: NewClusterArgs,
}

pub(super) async fn run(common: &Common, args: RestoreArgs) -> Result<(), Failure> {
    let at = args.at.map(|at| moment::moment(&at, &Clock::default())).transpose();
    let at = at.map_err(|reason| Failure::usage(format!("--at: {reason}")))?;
    args.new.check_dir()?;
    let copier = copier()?;
    let choice = Choice {
        cluster: args.cluster.unwrap_or_default(),
        backup: args.backup,
        at,
        force: args.force,
        tears_transactions: args.tear_transactions,
    };
    let advised = |failure: Failure| {
        failure.advised_if_corruption(match choice.force {
            true => {
                "nothing was restored; `balsa backup verify` shows which backups are intact, and --backup names one"
            }
            false => {
                "nothing was restored; --force restores what is intact. `balsa backup verify` checks all backups, and \
                 --backup names one"
            }
        })
    };
    let surviving_data = shown(&copier, "read", remnant_of(&copier, &args.folder, &choice)).await;
    let surviving_data = surviving_data.map_err(|error| advised(error.into()))?;
    let founded = args.new.found(&super::copying::copier()?, &surviving_data).await.map_err(advised)?;
    args.new.tell(common, &surviving_data.head, &founded)
}
