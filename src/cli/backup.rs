//! `balsa backup`: takes a backup, lists those of a folder, and verifies them.

use super::copying::{copier, shown};
use super::exit::Failure;
use super::local::folder;
use super::output::{bytes_text, cell, counted, Table};
use super::{moment, Common};
use crate::client::ClientOptions;
use crate::common::clock::{utc_text, Clock};
use crate::common::ids::TimestampMs;
use crate::node::backup::{self, Backup, List};
use clap::{Args, Subcommand};
use serde_json::{json, Value};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// A node may need so long for one piece: a large state, or a cold disk.
const PIECE_TIMEOUT: Duration = Duration::from_secs(5);

/// Copy the whole cluster into a folder, while it serves; only what is new is written
#[derive(Debug, Args)]
#[command(arg_required_else_help = true, args_conflicts_with_subcommands = true)]
#[command(after_help = "\
A backup has the records, topics, keys, committed offsets, users and settings. Its files never change, so any tool
can copy the folder elsewhere. `balsa restore` founds a new cluster from it.

Examples:
  balsa backup /mnt/backups --keep 30d
  balsa backup list /mnt/backups
  balsa backup verify /mnt/backups")]
pub(super) struct BackupArgs {
    #[command(subcommand)]
    verb: Option<Verb>,
    /// Where the backups lie; it is made if it is not there
    #[arg(value_name = "FOLDER", value_parser = folder(), required = true)]
    folder: Option<PathBuf>,
    /// Afterwards remove this cluster's backups that are older than this: 36h, 30d [default: keep all]
    #[arg(long, value_name = "TIME", value_parser = moment::duration)]
    keep: Option<Duration>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Show the backups in a folder, and from when to when they have records
    #[command(after_help = "Example:\n  balsa backup list /mnt/backups")]
    List {
        /// Where the backups lie
        #[arg(value_parser = folder())]
        folder: PathBuf,
    },
    /// Read all backups in a folder and follow their hash chains; needs no cluster
    #[command(after_help = "Example:\n  balsa backup verify /mnt/backups")]
    Verify {
        /// Where the backups lie
        #[arg(value_parser = folder())]
        folder: PathBuf,
    },
}

pub(super) async fn run(common: &Common, args: BackupArgs) -> Result<(), Failure> {
    match (args.verb, args.folder) {
        (Some(Verb::List { folder }), _) => list(common, &folder).await,
        (Some(Verb::Verify { folder }), _) => verify(common, &folder).await,
        (None, Some(folder)) => take(common, &folder, args.keep).await,
        (None, None) => Err(Failure::usage("name the folder for the backups")),
    }
}

async fn take(common: &Common, folder: &Path, keep: Option<Duration>) -> Result<(), Failure> {
    let options = ClientOptions { timeout: common.timeout, attempt_timeout: PIECE_TIMEOUT, ..ClientOptions::default() };
    let (client, copier, clock, began) = (common.client_with(options)?, copier()?, Clock::default(), Instant::now());
    let taken = shown(&copier, "copied", backup::take(&client, &copier, folder, &clock)).await;
    let (backup, list) = taken.map_err(|error| {
        let is_damage = matches!(error, crate::node::recovery::RecoveryError::Damaged { .. });
        let advice = match is_damage {
            true => "remove what is damaged, and take the backup again: it is copied anew",
            false => "there is no new backup; the next one goes on with what was copied",
        };
        Failure::from(error).advised(advice)
    })?;
    let mut json = backup_json(&backup, &list);
    json["copied_bytes"] = json!(copier.bytes());
    let text = format!(
        "backup of {}: {}, {}; {} copied in {:.1} s",
        backup.taken(),
        counted(partitions(&list).count() as u64, "partition"),
        bytes_text(list.bytes()),
        bytes_text(copier.bytes()),
        began.elapsed().as_secs_f64()
    );
    common.print(json, &text)?;
    if let Some(keep) = keep {
        let before = TimestampMs(backup.time.0.saturating_sub(keep.as_millis() as u64));
        let thinned = backup::thin_out(&*copier.disk, folder, &backup.cluster, before).await;
        let thinned =
            thinned.map_err(|error| Failure::from(error).advised("the new backup stands; older ones stay"))?;
        if thinned.backups > 0 {
            eprintln!(
                "removed {} and {}",
                counted(thinned.backups as u64, "older backup"),
                counted(thinned.files as u64, "file")
            );
        }
    }
    Ok(())
}

async fn list(common: &Common, folder: &Path) -> Result<(), Failure> {
    let (disk, mut lines) = (copier()?.disk, Vec::new());
    let (mut table, mut damage) =
        (Table::new(&["TAKEN", "CLUSTER", "PARTITIONS", "RECORDS", "SIZE", "RECORDS FROM"]), None);
    let backups = backup::backups_in(&*disk, folder).await?;
    for backup in &backups {
        let list = match backup.list(&*disk).await {
            Ok(list) => list,
            Err(error) => {
                damage.get_or_insert(error);
                continue;
            }
        };
        lines.push(backup_json(backup, &list));
        let (size, from) = (bytes_text(list.bytes()), cell(oldest(&list).map(utc_text), "-"));
        table.row(&[&backup.taken(), &backup.cluster, &partitions(&list).count(), &records(&list), &size, &from]);
    }
    match backups.is_empty() {
        true => eprintln!("{}", backup::holds_none(folder)),
        false => common.print_list(lines, &table)?,
    }
    damage.map_or(Ok(()), |error| Err(error.into()))
}

async fn verify(common: &Common, folder: &Path) -> Result<(), Failure> {
    let (copier, mut out) = (copier()?, common.out());
    let checked = shown(&copier, "read", backup::check(&copier, folder)).await?;
    for one in &checked {
        let (Backup { time, cluster, .. }, name) = (&one.backup, format!("the backup of {}", one.backup.taken()));
        let damage: Vec<String> = one.damage.iter().map(|what| format!("! {name}: {what}")).collect();
        let text = if damage.is_empty() { format!("{name} is whole") } else { damage.join("\n") };
        out.print(json!({"time_ms": time.0, "cluster": cluster, "damage": one.damage}), &text)?;
    }
    out.flush()?;
    match (checked.len(), checked.iter().filter(|one| !one.damage.is_empty()).count()) {
        (0, _) => Err(Failure::not_found(backup::holds_none(folder))),
        (_, 0) => Ok(()),
        (all, damaged) => {
            Err(Failure::corruption(format!("{damaged} of {} can't be restored", counted(all as u64, "backup")))
                .advised(
                    "fetch these files from a copy of the folder; or remove them and take a new backup, which does without them",
                ))
        }
    }
}

/// The logs that hold records.
fn partitions(list: &List) -> impl Iterator<Item = &backup::ListedLog> {
    list.logs.iter().filter(|log| log.name.contains('/'))
}

fn records(list: &List) -> u64 {
    partitions(list).map(|log| log.ends.offset - log.start.max(log.begins.offset).min(log.ends.offset)).sum()
}

/// The log's time at the oldest record.
fn oldest(list: &List) -> Option<TimestampMs> {
    partitions(list).filter_map(|log| log.since_ms).min().map(TimestampMs)
}

/// Programs rely on the names: add fields, change none.
fn backup_json(backup: &Backup, list: &List) -> Value {
    json!({
        "time_ms": backup.time.0, "cluster": backup.cluster, "list": backup.path.display().to_string(),
        "partitions": partitions(list).count(), "records": records(list), "bytes": list.bytes(),
        "records_from_ms": oldest(list).map(|time| time.0),
    })
}
