//! `balsa archive`: enables the archive, and pauses topics. `tiers` shows where records are, and `verify` reads them.

mod rebuild;
mod release;
pub(super) mod tiers;
pub(super) mod verify;

use super::backup_location::{backup_folder, StoreArgs};
use super::settings::Setting;
use balsa_client::{Client, ClientOptions, TopicChange};
use balsa_common::wire::internal::change_archive_request::Change;
use balsa_common::wire::internal::ArchiveState;
use balsa_state::catalog::{Tiering, LOCATION_BYTES_MAX};
use balsa_terminal::exit::Failure;
use balsa_terminal::values::{age, bytes, duration, Limit};
use balsa_terminal::Common;
use clap::{Args, Subcommand};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Keep old records in an S3 bucket
#[derive(Debug, Args)]
#[command(arg_required_else_help = true)]
#[command(after_help = "\
Examples:
  balsa archive enable s3://my-bucket/balsa
  balsa topic alter events --local-retention 1d")]
pub(super) struct ArchiveArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Check a bucket from every node, and make it the cluster's archive
    #[command(after_help = "\
Each node needs AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY in its environment,
or BALSA_S3_CREDENTIALS=cloud; also AWS_REGION or AWS_ENDPOINT_URL. Repeat the
command to check the nodes again.

Example:
  balsa archive enable s3://my-bucket/balsa")]
    Enable {
        /// s3://bucket/path
        location: String,
        /// Keep the objects of trimmed records and deleted topics this long [default: 1d, or unchanged]
        #[arg(long, value_name = "TIME", value_parser = duration)]
        deletion_delay: Option<Duration>,
    },
    /// Show how much of each partition is local, archived and pending
    #[command(after_help = "Example:\n  balsa archive status events")]
    Status {
        /// Only this topic
        topic: Option<String>,
    },
    /// Stop uploading a topic; its archived records stay readable
    #[command(after_help = "Example:\n  balsa archive pause events")]
    Pause {
        /// The topic
        topic: String,
    },
    /// Upload a paused topic again
    #[command(after_help = "Example:\n  balsa archive resume events")]
    Resume {
        /// The topic
        topic: String,
    },
    /// Verify the archive, and rebuild damaged objects from backups
    #[command(after_help = "\
This command writes to the bucket, so it needs the AWS_* variables itself.

Example:
  balsa archive repair events --from /mnt/backups")]
    Repair {
        /// Only this topic
        topic: Option<String>,
        /// The backup directory, or s3://bucket/path
        #[arg(long, value_name = "BACKUPS", value_parser = backup_folder())]
        from: PathBuf,
        #[command(flatten)]
        store: StoreArgs,
    },
    /// Copy a topic from a bucket, without the cluster that wrote it
    Rebuild(rebuild::RebuildArgs),
    /// Delete the objects that no partition lists
    #[command(after_help = "\
They are from failed uploads, from before an unsafe recovery, or from a cluster
on a copy of the disks. They may contain lost records, and the lost nodes or
that cluster need them. Afterwards, retention also deletes listed objects from
before a recovery.

Examples:
  balsa archive release --dry-run
  balsa archive release events --force")]
    Release {
        /// Only this topic
        topic: Option<String>,
        /// Show what would be deleted
        #[arg(long)]
        dry_run: bool,
        /// Confirm that nothing else needs them
        #[arg(long, required_unless_present = "dry_run")]
        force: bool,
    },
    /// Forget a bucket that no topic uses
    #[command(after_help = "Example:\n  balsa archive disable")]
    Disable,
}

/// Printed with the report of an unsafe recovery.
pub(super) const AFTER_RECOVERY: &str =
    "archived records stay in the bucket. After the recovery, repeat any recent trim, and run `balsa verify --archive`. \
    `balsa archive release --dry-run` shows objects with records that the cluster lacks";

// Flattened into `topic create` and `topic alter`.
#[derive(Clone, Copy, Debug, Args)]
pub(super) struct LocalRetention {
    /// Archive the topic, and keep only this on disk: 12h, 1d
    ///
    /// Older records are read from the bucket of `balsa archive enable`. The topic cannot be compacted
    /// afterwards. `none` only removes the limit.
    #[arg(long, value_name = "TIME", value_parser = age, allow_negative_numbers = true)]
    local_retention: Option<Limit>,
    /// Archive the topic, and keep this much of each partition on disk: 10GB
    #[arg(long, value_name = "BYTES", value_parser = bytes, allow_negative_numbers = true, hide_short_help = true)]
    local_retention_bytes: Option<Limit>,
}

fn setting(name: &str, value: Option<impl ToString>) -> Setting {
    (name.to_owned(), value.map(|value| value.to_string()))
}

impl LocalRetention {
    pub(super) fn opts_in(self) -> bool {
        [self.local_retention, self.local_retention_bytes].into_iter().flatten().any(|limit| limit.0.is_some())
    }

    pub(super) fn settings(self) -> impl Iterator<Item = Setting> {
        let limits = [(Tiering::LOCAL_MS, self.local_retention), (Tiering::LOCAL_BYTES, self.local_retention_bytes)];

        let limits = limits.into_iter().filter_map(|(name, limit)| Some(setting(name, limit?.0)));
        limits.chain(self.opts_in().then(|| setting(Tiering::ENABLE, Some(true))))
    }
}

pub(super) async fn run(common: &Common, args: ArchiveArgs) -> Result<(), Failure> {
    let client = common.client()?;
    match args.verb {
        Verb::Enable { location, deletion_delay } => {
            let state = client.change_archive(Change::Enable(checked_location(&location)?.to_owned())).await?;
            eprintln!("every node can use the archive at {}", checked_location(&location)?);
            if let Some(delay) = deletion_delay {
                client.change_archive(Change::DeletionDelayMs(delay.as_millis() as u64)).await?;
            }
            if state.topics.is_empty() {
                eprintln!("to archive a topic, run: balsa topic alter TOPIC --local-retention 1d");
            }
        }
        Verb::Status { topic } => tiers::status(common, &client, topic.as_deref()).await?,
        Verb::Pause { topic } => {
            archived(&client, Some(&topic)).await?;
            let settings = vec![setting(Tiering::PAUSE, Some(true))];
            client.alter_topic(&topic, &TopicChange { settings, ..TopicChange::default() }).await?;
            eprintln!("paused the uploads of {topic}; its new records stay on the local disks");
        }
        Verb::Resume { topic } => {
            archived(&client, Some(&topic)).await?;
            let settings = vec![setting(Tiering::PAUSE, None::<bool>), setting(Tiering::ENABLE, Some(true))];
            client.alter_topic(&topic, &TopicChange { settings, ..TopicChange::default() }).await?;
            eprintln!("resumed the uploads of {topic}");
        }
        Verb::Repair { topic, from, store } => verify::run(common, topic.as_deref(), Some((&store, &from))).await?,
        Verb::Rebuild(args) => rebuild::run(common, args).await?,
        Verb::Release { topic, dry_run, .. } => release::run(common, topic.as_deref(), dry_run).await?,
        Verb::Disable => {
            client.change_archive(Change::Disable(true)).await?;
            eprintln!("the cluster has no archive now");
        }
    }
    Ok(())
}

/// Its requests wait for the store. A second attempt would only start their downloads again.
fn patient_client(common: &Common) -> Result<Client, Failure> {
    common.client_with(ClientOptions {
        timeout: common.timeout,
        attempt_timeout: common.timeout,
        ..ClientOptions::default()
    })
}

/// The location as it is stored. The error does not repeat it, because it may contain a password.
pub(super) fn checked_location(location: &str) -> Result<&str, Failure> {
    let location = location.trim().trim_end_matches('/');
    match balsa_s3::bucket_of(Path::new(location)) {
        Ok(Some(_)) if location.len() > LOCATION_BYTES_MAX => {
            Err(Failure::usage(format!("the location is longer than {LOCATION_BYTES_MAX} bytes")))
        }
        Ok(Some(_)) => Ok(location),
        Err(why) if location.starts_with("s3://") => Err(Failure::usage(why)),
        _ => Err(Failure::usage("the archive must be in a bucket; write s3://bucket/path")),
    }
}

/// The archive, with only this topic if one is named.
async fn archived(client: &Client, topic: Option<&str>) -> Result<ArchiveState, Failure> {
    let mut state = client.archive(false).await?;
    if !state.is_enabled {
        return Err(Failure::not_found("the cluster has no archive; `balsa archive enable s3://BUCKET/PATH` sets one"));
    }
    let Some(name) = topic else { return Ok(state) };
    state.topics.retain(|topic| topic.name == name);
    if state.topics.is_empty() {
        client.describe_topic(name).await?;
        return Err(Failure::not_found(format!(
            "{name} is not archived; run: balsa topic alter {name} --local-retention 1d"
        )));
    }
    Ok(state)
}
