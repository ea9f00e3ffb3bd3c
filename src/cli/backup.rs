//! `balsa backup`: takes a backup, lists those of a folder, and verifies them.

use super::copying::{copier, shown};
use super::exit::Failure;
use super::local::folder;
use super::output::{bytes_text, cell, counted, Table};
use super::{moment, Common};
use crate::client::{Client, ClientOptions};
use crate::common::clock::{utc_text, Clock};
use crate::common::ids::TimestampMs;
use crate::node::backup::{self, Backup, List};
use crate::node::recovery::{Copier, RecoveryError};
use clap::builder::TypedValueParser;
use clap::{Args, Subcommand};
use serde_json::{json, Value};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// A node may need so long for one piece: a large state, or a cold disk.
const PIECE_TIMEOUT: Duration = Duration::from_secs(5);
/// Words that somebody may take for a subcommand. As a folder's name each needs `./`, unless the folder exists.
const COMMAND_WORDS: &str = "add all cat check clean create del delete describe dump export full get import info init \
    inspect list ls make new now prune purge put remove restore rm run save show snapshot start stat stats status take test \
    validate verify";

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
    #[arg(value_name = "FOLDER", value_parser = backup_folder(), required = true)]
    folder: Option<PathBuf>,
    /// Keep what a restore to any moment of this last period needs, and remove older backups: 36h, 30d [default: keep all]
    #[arg(long, value_name = "TIME", value_parser = moment::duration)]
    keep: Option<Duration>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Show the backups in a folder, and from when to when they have records
    #[command(after_help = "Example:\n  balsa backup list /mnt/backups")]
    List {
        /// Where the backups lie
        #[arg(value_parser = backup_folder())]
        folder: PathBuf,
    },
    /// Read all backups in a folder and follow their hash chains; needs no cluster
    #[command(after_help = "Example:\n  balsa backup verify /mnt/backups")]
    Verify {
        /// Where the backups lie
        #[arg(value_parser = backup_folder())]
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

/// Reads the name of a folder of backups.
pub(super) fn backup_folder() -> impl TypedValueParser<Value = PathBuf> {
    folder().try_map(|path| {
        let is_scheme = |text: &str| !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "+-".contains(c));
        match path.to_str().and_then(|text| text.split_once(":/")) {
            Some((scheme, _)) if is_scheme(scheme) => Err(
                "backups can't be stored at a URL yet; name a local folder, and copy it (docs/backup.md#to-another-store)",
            ),
            _ => Ok(path),
        }
    })
}

/// Whether a folder's name is more likely a subcommand, or a typing error in one.
fn looks_like_command(folder: &Path) -> bool {
    let Some(word) = folder.to_str().map(str::to_ascii_lowercase) else { return false };
    let sorted = |word: &str| {
        let mut letters: Vec<char> = word.chars().collect();
        letters.sort_unstable();
        letters.dedup();
        letters
    };
    let is_mistyped = |verb: &&str| {
        let lacks_one = (0..verb.len()).any(|at| word == [&verb[..at], &verb[at + 1..]].concat());
        lacks_one || sorted(&word) == sorted(verb)
    };
    COMMAND_WORDS.split(' ').any(|known| known == word) || ["list", "verify"].iter().any(is_mistyped)
}

async fn take(common: &Common, folder: &Path, keep: Option<Duration>) -> Result<(), Failure> {
    if looks_like_command(folder) && !folder.is_dir() {
        let word = folder.display();
        return Err(Failure::usage(format!(
            "`balsa backup` has the subcommands list and verify; to back up into a folder named {word}, write ./{word}"
        )));
    }
    let options = ClientOptions { timeout: common.timeout, attempt_timeout: PIECE_TIMEOUT, ..ClientOptions::default() };
    let (client, copier, clock, began) = (common.client_with(options)?, copier()?, Clock::default(), Instant::now());
    let take = || shown(&copier, "copied", backup::take(&client, &copier, folder, &clock));
    let mut taken = take().await;
    if let (Some(keep), true) = (keep, taken.as_ref().is_err_and(RecoveryError::is_no_room)) {
        let cluster = client.status(true).await?.cluster_id;
        if thin_out((&client, &copier), (folder, &cluster), keep, None).await? {
            taken = take().await;
        }
    }
    let (backup, list) = taken.map_err(advised)?;
    let (mut json, full_path) = (backup_json(&backup, &list), folder.canonicalize().unwrap_or(folder.to_owned()));
    (json["copied_bytes"], json["folder"]) = (json!(copier.bytes()), json!(full_path.display().to_string()));
    let text = format!(
        "backup of {}: {}, {}; {} copied in {:.1} s to {}",
        backup.taken(),
        counted(partitions(&list).count() as u64, "partition"),
        bytes_text(list.bytes()),
        bytes_text(copier.bytes()),
        began.elapsed().as_secs_f64(),
        full_path.display()
    );
    common.print(json, &text)?;
    if let Some(keep) = keep {
        let thinned = thin_out((&client, &copier), (folder, &backup.cluster), keep, Some(&list)).await;
        thinned.map_err(|failure| failure.advised("the new backup stands; older ones stay"))?;
    }
    Ok(())
}

fn advised(error: RecoveryError) -> Failure {
    let advice = match &error {
        RecoveryError::Damaged { .. } => "remove what is damaged, and take the backup again: it is copied anew",
        RecoveryError::OtherHistory { .. } => {
            "there is no new backup. Did the nodes go back to older copies of their directories? Keep this folder, which may \
             have records that they lost, and back up into another one"
        }
        error if error.is_no_room() => "there is no new backup; free some disk space, or give --keep a shorter time",
        _ => "there is no new backup; the next one goes on with what was copied",
    };
    Failure::from(error).advised(advice)
}

/// Removes the backups that `keep` does not need, by the cluster's time, and the files of runs that failed. Returns
/// whether anything was removed.
async fn thin_out(
    (client, copier): (&Client, &Copier),
    (folder, cluster): (&Path, &str),
    keep: Duration,
    newest: Option<&List>,
) -> Result<bool, Failure> {
    // Nodes before 0.4.0 don't say the time. It is no earlier than their last entry.
    let logged = newest.and_then(|list| list.logs.iter().map(|log| TimestampMs(log.ends.time_ms)).max());
    let logged = logged.unwrap_or_default();
    let served = client.time_served().await?.unwrap_or(logged..logged);
    let backups = backup::backups_in(&*copier.disk, folder).await?;
    let times = Vec::from_iter(backups.iter().filter(|it| it.cluster == cluster).map(|it| it.time));
    let from = backup::window_start(&times, served, keep.as_millis() as u64);
    let backup::Thinned { backups, files } = backup::thin_out(&*copier.disk, folder, cluster, from).await?;
    if backups > 0 {
        eprintln!("removed {} and {}", counted(backups as u64, "older backup"), counted(files as u64, "file"));
    }
    Ok(backups + files > 0)
}

async fn list(common: &Common, folder: &Path) -> Result<(), Failure> {
    let (disk, mut lines) = (copier()?.disk, Vec::new());
    let (mut table, mut damage) =
        (Table::new(&["TAKEN", "CLUSTER", "PARTITIONS", "RECORDS", "SIZE", "RECORDS FROM", "NAME"]), None);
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
        let count = partitions(&list).count();
        table.row(&[&backup.taken(), &backup.cluster, &count, &records(&list), &size, &from, &backup.time.0]);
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
                    "fetch these files from a copy of the folder; or remove them and take a new backup, which does without them. \
                     `balsa restore --force` restores what is intact",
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_that_looks_like_a_subcommand_is_no_folder_unless_it_is_written_as_a_path() {
        for word in ["ls", "status", "restore", "LIST", "lsit", "lst", "lists", "verfy", "veriffy", "verfiy"] {
            assert!(looks_like_command(Path::new(word)), "{word}");
        }
        for folder in ["./ls", "ls/", "/ls", "b", "backups", "nightly", "last"] {
            assert!(!looks_like_command(Path::new(folder)), "{folder}");
        }
    }
}
