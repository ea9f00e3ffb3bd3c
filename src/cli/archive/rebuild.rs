//! `balsa archive rebuild`: lists the topics in a bucket, or copies one from there into a running cluster.

use crate::backup_location::{copier, StoreArgs};
use crate::restore::report::report;
use balsa_backup::copying::copy_failed;
use balsa_backup::topic_restore::{machine_warning, Destination, Offsets};
use balsa_backup::ArchivedTopic;
use balsa_common::clock::utc_text;
use balsa_common::ids::TimestampMs;
use balsa_import::inventory::{parse_accepted, SourceKind};
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{bytes_text, cell, Table};
use balsa_terminal::Common;
use clap::Args;
use serde_json::json;
use std::sync::Arc;

#[derive(Debug, Args)]
#[command(after_help = "\
The old cluster need not exist, and its objects stay unchanged. Records keep
their offsets. This command needs the AWS_* variables itself. Repeat it to
resume an interrupted run.

Examples:
  balsa archive rebuild s3://my-bucket/balsa
  balsa archive rebuild s3://my-bucket/balsa events")]
pub(super) struct RebuildArgs {
    /// The old cluster's archive: s3://bucket/path
    location: String,
    /// The topic's name or id [default: only list the topics]
    topic: Option<String>,
    /// The new topic [default: the same name]
    #[arg(long = "as", value_name = "NEW", requires = "topic")]
    new_name: Option<String>,
    /// Cluster id or prefix, if several share the location
    #[arg(long, value_name = "ID")]
    cluster: Option<String>,
    /// Skip lost and damaged objects, and take the longer of two histories
    #[arg(long, requires = "topic")]
    force: bool,
    /// Do without acls, sessions or fences; a refusal names the one that it needs
    #[arg(long, value_name = "AREA", requires = "topic")]
    #[arg(value_parser = |text: &str| parse_accepted(text, SourceKind::Archive))]
    accept: Vec<String>,
    #[command(flatten)]
    store: StoreArgs,
}

pub(super) async fn run(common: &Common, args: RebuildArgs) -> Result<(), Failure> {
    let bucket = Arc::new(args.store.archive(&args.location)?);
    eprintln!("listing {}", bucket.location());
    let mut topics = ArchivedTopic::all_in(&bucket).await.map_err(copy_failed)?;
    topics.retain(|it| {
        args.cluster.as_ref().map_or(!it.is_continued, |id| it.cluster.to_string().starts_with(&id.replace('-', "")))
    });
    let Some(name) = &args.topic else { return list(common, topics) };
    topics.retain(|it| it.manifest.name == *name || it.id.to_string() == name.replace('-', ""));
    let listing = format!("`balsa archive rebuild {}` lists them", bucket.location());
    let topic = match &*topics {
        [] => return Err(Failure::not_found(format!("{name} is not among the archived topics; {listing}"))),
        [topic] => topic,
        _ => return Err(Failure::usage(format!("several topics match {name}, so give an id or --cluster; {listing}"))),
    };
    let new = args.new_name.as_deref().unwrap_or(&topic.manifest.name);
    let destination = Destination::check(common, new, Offsets::Kept, &args.accept).await?;
    eprintln!("rebuilding {name} as {new} from {}", bytes_text(topic.bytes));
    let source = topic.open(&bucket, args.force).await.map_err(copy_failed)?;
    let lost = source.partitions.iter().map(|it| &it.ending);
    let mut doubts =
        Vec::from_iter(lost.filter_map(|it| Some(format!("{name}/{}: {}", it.partition, it.damage.as_ref()?))));
    doubts.extend(topic.is_forked.then(|| "a cluster and a copy of its disks have both written here".to_owned()));
    doubts.extend(machine_warning(&copier()?, &source).await);
    if !doubts.is_empty() && !args.force {
        return Err(
            Failure::corruption(doubts.join("\n")).advised("nothing was changed; --force rebuilds what is there")
        );
    }
    let changed =
        || format!("{new} was begun from other objects than the archive has now; choose another name with --as");
    let resumes = destination.check_resumes(&source).await;
    resumes.map_err(|failure| if failure.is_precondition() { Failure::precondition(changed()) } else { failure })?;
    if topic.manifest.created_ms == 0 {
        doubts.push(
            "warning: without a manifest, the settings are unknown, and the topic may have had more partitions".into(),
        );
    }
    doubts.push("schemas, consumer groups and keys are not in the archive; restore them from a backup".to_owned());
    let filled = Box::pin(destination.fill(&copier()?, &source, doubts, "the same arguments")).await;
    report(common, filled.map_err(|failure| failure.advised_if_corruption("--force skips damaged objects"))?)
}

fn list(common: &Common, mut topics: Vec<ArchivedTopic>) -> Result<(), Failure> {
    topics.sort_by_key(|it| (it.manifest.name.clone(), it.manifest.created_ms));
    let (mut table, mut lines) = (Table::new(&["TOPIC", "PARTITIONS", "SIZE", "CREATED", "ID", "CLUSTER"]), Vec::new());
    for ArchivedTopic { cluster, id, manifest, bytes, .. } in &topics {
        let created = Some(manifest.created_ms).filter(|ms| *ms > 0);
        let time = cell(created.map(|ms| utc_text(TimestampMs(ms))), "-");
        table.row(&[&manifest.name.escape_debug(), &manifest.partitions, &bytes_text(*bytes), &time, id, cluster]);
        lines.push(json!({
            "topic": manifest.name, "partitions": manifest.partitions, "bytes": bytes, "created_ms": created,
            "id": id.to_string(), "cluster": cluster.to_string(),
        }));
    }
    match topics.is_empty() {
        true => Err(Failure::not_found("no archived topic is there; use the location that `archive enable` was given")),
        false => common.print_list(lines, &table),
    }
}
