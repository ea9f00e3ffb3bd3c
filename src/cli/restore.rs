//! `balsa restore`: founds a new cluster from a backup.

use super::copying::copier;
use super::exit::Failure;
use super::local::folder;
use super::new_cluster::NewClusterArgs;
use super::{moment, Common};
use crate::common::clock::Clock;
use crate::node::backup::remnant_of;
use clap::Args;
use std::path::PathBuf;

/// Found a new cluster from a backup; says for each partition how far it got
#[derive(Debug, Args)]
#[command(after_help = "\
It needs no running cluster, and changes nothing in the backups. With --at the records end exactly at that time;
topics, keys, committed offsets and users are those of the last backup before it.

Examples:
  balsa restore /mnt/backups --dir new && balsa up --dir new
  balsa restore /mnt/backups --at '2026-12-21 14:00' --dir new --config node1.toml node2.toml node3.toml")]
pub(super) struct RestoreArgs {
    /// Where the backups lie
    #[arg(value_parser = folder())]
    folder: PathBuf,
    /// Go back to this time: '2026-12-21 14:00', 2h, @1797861600 [default: the newest backup]
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    at: Option<String>,
    /// The cluster's id, or its beginning, if the folder has backups of several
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
    let remnant = remnant_of(&*copier.disk, &args.folder, &args.cluster.unwrap_or_default(), at).await?;
    let advice = "nothing was restored; `balsa backup verify` tells which backups are whole, --at chooses one";
    let founded = args.new.found(&copier, &remnant).await.map_err(|failure| failure.advised_if_corruption(advice))?;
    args.new.tell(common, &remnant.head, &founded)
}
