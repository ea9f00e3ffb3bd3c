//! `balsa inspect`: prints the contents of a stopped node's files without changing them.

use balsa_storage::inspect::Kind;
use balsa_terminal::exit::Failure;
use balsa_terminal::Common;
use clap::{Args, Subcommand};
use std::path::{Path, PathBuf};

/// Dump journal and segment files, offline and read-only
#[derive(Debug, Args)]
#[command(arg_required_else_help = true)]
#[command(after_help = "\
Exits with 7 if it finds corruption, and prints the file and byte position.

Examples:
  balsa inspect journal balsa-data/node1/data/journal
  balsa inspect segment balsa-data/node1/data/groups/1 -o json")]
pub(super) struct InspectArgs {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, Subcommand)]
enum What {
    /// Dump the write-ahead log: group commits, snapshots, sync position
    #[command(after_help = "Example:\n  balsa inspect journal balsa-data/node1/data/journal")]
    Journal {
        /// The journal directory, or one of its files
        path: PathBuf,
    },
    /// Dump a partition's committed log: frames, offsets, hash chain
    #[command(after_help = "Example:\n  balsa inspect segment balsa-data/node1/data/groups/1")]
    Segment {
        /// A Raft group's directory, or a segment or snapshot file
        path: PathBuf,
    },
}

pub(super) async fn run(common: &Common, args: InspectArgs) -> Result<(), Failure> {
    let (kind, path) = match &args.what {
        What::Journal { path } => (Kind::Journal, path),
        What::Segment { path } => (Kind::Segment, path),
    };
    check(kind, path)?;
    let mut out = common.out();
    let mut printed = Ok(());
    let mut on_line = |line: balsa_storage::inspect::Line| {
        if printed.is_ok() {
            printed = out.print(line.json, &line.text);
        }
    };
    let damage =
        balsa_storage::inspect::report(&super::disk()?, kind, path, &mut on_line).await.map_err(Failure::failed)?;
    printed.and_then(|()| out.flush())?;
    damage.map_or(Ok(()), |damage| Err(Failure::corruption(damage)))
}

fn check(kind: Kind, path: &Path) -> Result<(), Failure> {
    if path.exists() {
        return Ok(());
    }
    let groups_dir = path.parent().filter(|dir| dir.ends_with("groups") && dir.is_dir());
    let hint = match (kind, groups_dir) {
        (Kind::Segment, Some(dir)) => format!(
            " yet: a partition gets segment files after a few MiB; until then inspect {}",
            dir.with_file_name("journal").display()
        ),
        _ => String::new(),
    };
    Err(Failure::not_found(format!("there is no {}{hint}", path.display())))
}
