//! `balsa backup`: takes, lists and verifies backups.

use super::backup_location::{backup_folder, StoreArgs};
use balsa_backup::copying::{copy_failed, shown, with_bar};
use balsa_backup::{Backup, List};
use balsa_client::{Client, ClientOptions};
use balsa_common::clock::utc_text;
use balsa_common::ids::TimestampMs;
use balsa_node::log_copy::{Copier, RecoveryError};
use balsa_s3::BUFFERED_SEGMENT_BYTES;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{bytes_text, cell, counted, Table};
use balsa_terminal::signals::unless_stopped;
use balsa_terminal::{values, Common};
use clap::{Args, Subcommand};
use serde_json::{json, Value};
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// A node may need so long for one piece: a large state, or a cold disk.
const PIECE_TIMEOUT: Duration = Duration::from_secs(5);
/// Words that somebody may take for a subcommand. As a folder's name each needs `./`, unless the folder exists.
const COMMAND_WORDS: &str = "add all cat check clean create del delete describe dump export full get import info init \
    inspect list ls make new now prune purge put remove restore rm run save show snapshot start stat stats status take test \
    validate verify";

/// Take an incremental backup of a running cluster
#[derive(Debug, Args)]
#[command(arg_required_else_help = true, args_conflicts_with_subcommands = true)]
#[command(after_help = "\
A backup contains records, topics, keys, committed offsets, users and settings.
Its files are immutable, so any tool can copy the directory elsewhere. `balsa
restore` creates a new cluster from it. Each run copies only what is new, and
then reads the whole backup back, so exit code 0 means that it can be restored.

For S3, set AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, and AWS_REGION or
AWS_ENDPOINT_URL. BALSA_S3_ADDRESSING, BALSA_S3_ENCRYPTION and
BALSA_S3_STORAGE_CLASS are optional. --keep frees nothing in a versioned bucket.

Examples:
  balsa backup /mnt/backups --keep 30d
  balsa backup s3://my-bucket/balsa
  balsa backup list /mnt/backups
  balsa backup verify /mnt/backups")]
pub(super) struct BackupArgs {
    #[command(subcommand)]
    verb: Option<Verb>,
    /// The backup directory, created if needed, or s3://bucket/path
    #[arg(value_name = "DIR", value_parser = backup_folder(), required = true)]
    folder: Option<PathBuf>,
    /// Delete backups that are not needed to restore to any time in this period: 36h, 30d [default: keep all]
    #[arg(long, value_name = "TIME", value_parser = values::duration)]
    keep: Option<Duration>,
    /// Do not read the backup back; a damaged file then goes unnoticed, and later backups build on it
    #[arg(long)]
    no_verify: bool,
    #[command(flatten)]
    store: StoreArgs,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List the backups in a directory and the time range of each
    #[command(after_help = "Example:\n  balsa backup list /mnt/backups")]
    List {
        /// The backup directory, or s3://bucket/path
        #[arg(value_name = "DIR", value_parser = backup_folder())]
        folder: PathBuf,
        #[command(flatten)]
        store: StoreArgs,
    },
    /// Check the integrity of all backups in a directory, offline
    #[command(after_help = "Example:\n  balsa backup verify /mnt/backups")]
    Verify {
        /// The backup directory, or s3://bucket/path
        #[arg(value_name = "DIR", value_parser = backup_folder())]
        folder: PathBuf,
        #[command(flatten)]
        store: StoreArgs,
    },
}

pub(super) async fn run(common: &Common, args: BackupArgs) -> Result<(), Failure> {
    match (args.verb, args.folder) {
        (Some(Verb::List { folder, store }), _) => list(common, store.copier(&folder)?, &folder).await,
        (Some(Verb::Verify { folder, store }), _) => verify(common, store.copier(&folder)?, &folder).await,
        (None, Some(folder)) => lock_and_take(common, &args.store, &folder, args.keep, !args.no_verify).await,
        (None, None) => Err(Failure::usage("specify the backup directory")),
    }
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

/// A bucket stays locked from its first listing to the end of pruning. A directory is locked by each step.
async fn lock_and_take(
    common: &Common,
    store: &StoreArgs,
    folder: &Path,
    keep: Option<Duration>,
    verifies: bool,
) -> Result<(), Failure> {
    let (mut copier, bucket) = store.open(folder)?;
    let Some(bucket) = bucket else { return Box::pin(take(common, copier, folder, keep, verifies)).await };
    copier.sizes.segment_bytes = BUFFERED_SEGMENT_BYTES;
    let taken = unless_stopped(async {
        bucket.acquire(folder).await.map_err(|error| match error.kind() {
            ErrorKind::WouldBlock => {
                Failure::precondition(format!("another backup is writing to {}", folder.display()))
            }
            _ => Failure::failed(format!("{} cannot be written: {error}", folder.display())),
        })?;
        if keep.is_some() && !bucket.may_prune() {
            eprintln!(
                "--keep is paused for up to a day, because a failed backup's last request may still take effect; to \
                 resume sooner, delete the objects in locks/ while no backup runs"
            );
        }
        Box::pin(take(common, copier, folder, keep.filter(|_| bucket.may_prune()), verifies)).await?;
        if keep.is_some() && bucket.is_versioned() {
            eprintln!(
                "the bucket is versioned, so --keep frees no space unless a lifecycle rule expires noncurrent versions"
            );
        }
        Ok(())
    })
    .await;
    bucket.release().await;
    taken.unwrap_or_else(|| Err(Failure::failed("interrupted; the next run reuses the data copied so far")))
}

async fn take(
    common: &Common,
    copier: Copier,
    folder: &Path,
    keep: Option<Duration>,
    verifies: bool,
) -> Result<(), Failure> {
    if looks_like_command(folder) && !folder.is_dir() {
        let word = folder.display();
        return Err(Failure::usage(format!(
            "`balsa backup` has the subcommands list and verify; to back up into a directory named {word}, write \
             ./{word}"
        )));
    }
    let options = ClientOptions { timeout: common.timeout, attempt_timeout: PIECE_TIMEOUT, ..ClientOptions::default() };
    let (client, began) = (common.client_with(options)?, Instant::now());
    let take = || {
        let taking = balsa_backup::take_with(&client, &copier, folder, verifies);
        with_bar(&copier, "copied", estimate_bytes(&client, &copier, folder), taking)
    };
    let mut taken = take().await;
    if let (Some(keep), true) = (keep, taken.as_ref().is_err_and(RecoveryError::is_no_room)) {
        let cluster = client.status(true).await?.cluster_id;
        if verifies {
            check_newest(&copier, folder, &cluster).await.map_err(advised)?;
        }
        if thin_out((&client, &copier), (folder, &cluster), keep).await? {
            taken = take().await;
        }
    }
    if let (Err(_), Some(error)) = (&taken, copier.disk.failure()) {
        let failure = Failure::failed(format!("{} cannot be written: {error}", folder.display()));
        return Err(failure.advised("the next run reuses the data copied so far"));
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
    if !list.gaps.is_empty() {
        let gaps = String::from_iter(list.gaps.iter().map(|gap| format!("\n{gap}")));
        return Err(Failure::corruption(format!("the backup has everything else, but{gaps}"))
            .advised("older backups were kept; see `balsa manual archive/damage`"));
    }
    if let Some(keep) = keep {
        let thinned = thin_out((&client, &copier), (folder, &backup.cluster), keep).await;
        thinned.map_err(|failure| failure.advised("the new backup is complete, but older backups were not removed"))?;
    }
    Ok(())
}

/// Older backups may go only if a later one can be restored.
async fn check_newest(copier: &Copier, folder: &Path, cluster: &str) -> Result<(), RecoveryError> {
    let backups = balsa_backup::backups_in(&*copier.disk, folder).await?;
    let Some(newest) = backups.iter().rfind(|backup| backup.cluster == cluster) else { return Ok(()) };
    balsa_backup::check_restorable(copier, newest, &newest.list(&*copier.disk).await?).await
}

/// Estimates the size of the next backup: the records that the previous one lacks, at their topic's average size.
async fn estimate_bytes(client: &Client, copier: &Copier, folder: &Path) -> Option<u64> {
    let (status, sizes) = futures::future::try_join(client.status(false), client.topic_sizes()).await.ok()?;
    if sizes.is_empty() {
        return None; // the permission for backups does not show the sizes of topics
    }
    let backups = balsa_backup::backups_in(&*copier.disk, folder).await.ok()?;
    let previous = match backups.iter().rfind(|backup| backup.cluster == status.cluster_id) {
        Some(backup) => backup.list(&*copier.disk).await.ok()?.logs,
        None => Vec::new(),
    };
    let copied_ends = BTreeMap::from_iter(previous.into_iter().map(|log| (log.name, log.ends.offset)));
    let estimates = status.partitions.iter().filter_map(|partition| {
        let size = sizes.get(&partition.topic)?;
        let copied_end = copied_ends.get(&format!("{}/{}", partition.topic, partition.partition));
        let records = new_records(partition.start.0..partition.tail?.0, copied_end.copied());
        (u128::from(records) * u128::from(size.bytes)).checked_div(size.records.into())
    });
    estimates.sum::<u128>().try_into().ok()
}

/// An end outside `offsets` means that the copied records were trimmed, or that the topic was recreated.
fn new_records(offsets: Range<u64>, copied_end: Option<u64>) -> u64 {
    let first = copied_end.filter(|end| (offsets.start..=offsets.end).contains(end));
    offsets.end.saturating_sub(first.unwrap_or(offsets.start))
}

fn advised(error: RecoveryError) -> Failure {
    let advice = match &error {
        RecoveryError::Damaged { .. } => "delete the damaged files and run the backup again to replace them",
        RecoveryError::OtherHistory { .. } => {
            "no backup was taken. Were the nodes rolled back to older copies of their data directories? Keep \
             this directory, which may contain records that they lost, and back up into another one"
        }
        error if error.is_no_room() => "no backup was taken; free some disk space, or shorten --keep",
        _ => "no backup was taken; the next run reuses the data copied so far",
    };
    copy_failed(error).advised(advice)
}

/// Removes the backups that `keep` does not need, by the cluster's time, and the files of runs that failed. Returns
/// whether anything was removed.
async fn thin_out(
    (client, copier): (&Client, &Copier),
    (folder, cluster): (&Path, &str),
    keep: Duration,
) -> Result<bool, Failure> {
    let served = client.time_served().await?;
    let backups = balsa_backup::backups_in(&*copier.disk, folder).await.map_err(copy_failed)?;
    let times = Vec::from_iter(backups.iter().filter(|it| it.cluster == cluster).map(|it| it.time));
    let from = balsa_backup::window_start(&times, served, keep.as_millis() as u64);
    let balsa_backup::Thinned { backups, files } =
        balsa_backup::thin_out(&*copier.disk, folder, cluster, from).await.map_err(copy_failed)?;
    if backups > 0 {
        eprintln!("removed {} and {}", counted(backups as u64, "older backup"), counted(files as u64, "file"));
    }
    Ok(backups + files > 0)
}

async fn list(common: &Common, copier: Copier, folder: &Path) -> Result<(), Failure> {
    let (disk, mut lines) = (copier.disk, Vec::new());
    let (mut table, mut damage) =
        (Table::new(&["TAKEN", "CLUSTER", "PARTITIONS", "RECORDS", "SIZE", "RECORDS FROM", "NAME"]), None);
    let backups = balsa_backup::backups_in(&*disk, folder).await.map_err(copy_failed)?;
    for backup in &backups {
        let list = match backup.list(&*disk).await {
            Ok(list) => list,
            Err(error) if disk.failure().is_some() => return Err(copy_failed(error)),
            Err(error) => {
                damage.get_or_insert(error);
                continue;
            }
        };
        list.gaps.iter().for_each(|gap| eprintln!("in the backup of {}, {gap}", backup.taken()));
        lines.push(backup_json(backup, &list));
        let (size, from) = (bytes_text(list.bytes()), cell(oldest(&list).map(utc_text), "-"));
        let count = partitions(&list).count();
        table.row(&[&backup.taken(), &backup.cluster, &count, &records(&list), &size, &from, &backup.time.0]);
    }
    match backups.is_empty() {
        true => eprintln!("{}", balsa_backup::holds_none(folder)),
        false => common.print_list(lines, &table)?,
    }
    damage.map_or(Ok(()), |error| Err(copy_failed(error)))
}

async fn verify(common: &Common, copier: Copier, folder: &Path) -> Result<(), Failure> {
    let mut out = common.out();
    let checked = shown(&copier, "read", balsa_backup::check(&copier, folder)).await.map_err(copy_failed)?;
    for one in &checked {
        let (Backup { time, cluster, .. }, name) = (&one.backup, format!("the backup of {}", one.backup.taken()));
        let damage: Vec<String> = one.damage.iter().map(|what| format!("! {name}: {what}")).collect();
        let text = if damage.is_empty() { format!("{name} is intact") } else { damage.join("\n") };
        out.print(json!({"time_ms": time.0, "cluster": cluster, "damage": one.damage}), &text)?;
    }
    out.flush()?;
    match (checked.len(), checked.iter().filter(|one| !one.damage.is_empty()).count()) {
        (0, _) => Err(Failure::not_found(balsa_backup::holds_none(folder))),
        (_, 0) => Ok(()),
        (all, damaged) => {
            Err(Failure::corruption(format!("{damaged} of {} cannot be restored", counted(all as u64, "backup")))
                .advised(
                    "replace these files from a copy of the directory, or delete them and take a new backup. \
                     `balsa restore --force` restores the intact data",
                ))
        }
    }
}

/// The logs that hold records.
fn partitions(list: &List) -> impl Iterator<Item = &balsa_backup::ListedLog> {
    list.logs.iter().filter(|log| log.name.contains('/'))
}

fn records(list: &List) -> u64 {
    partitions(list).map(balsa_backup::ListedLog::records).sum()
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
        "records_from_ms": oldest(list).map(|time| time.0), "gaps": list.gaps,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_counts_only_records_that_the_previous_backup_lacks() {
        let copied_ends = [None, Some(5), Some(25), Some(30), Some(99)];
        assert_eq!(copied_ends.map(|end| new_records(10..30, end)), [20, 20, 5, 0, 20]);
    }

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
