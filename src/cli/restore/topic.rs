//! `balsa restore --topic`: checks a topic in the backups, has `balsa_backup::topic_restore` copy it, and reports.

use super::report::report;
use balsa_backup::copying::{copy_failed, shown};
use balsa_backup::topic_restore::{machine_warning, schemas, Destination, Offsets};
use balsa_backup::{BackedUpTopic, Choice};
use balsa_common::clock::utc_text;
use balsa_import::plan::BACKUP;
use balsa_node::log_copy::Copier;
use balsa_state::catalog::TopicKind;
use balsa_terminal::exit::Failure;
use balsa_terminal::Common;
use std::path::Path;

/// Until 0.6.0, a topic with this in its name stood beside a partly restored one. Backups may have those.
const MARKER: &str = ".incomplete-";

pub(super) async fn run(
    common: &Common,
    (copier, folder): (&Copier, &Path),
    (name, new): (&str, &str),
    choice: &Choice,
    offsets: Offsets,
    accepted: &[String],
) -> Result<(), Failure> {
    if TopicKind::of(name) != TopicKind::Records {
        return Err(Failure::usage(format!("{name} can only be restored into a new cluster, with --dir")));
    }
    let destination = Destination::check(common, new, offsets, accepted).await?;
    let source = shown(copier, "verified", BackedUpTopic::open(copier, folder, name, choice)).await;
    let source = source.map_err(|error| super::advised(choice, copy_failed(error)))?;
    let has_marker = source.topic_names.iter().any(|it| it.starts_with(&format!("{name}{MARKER}")));
    if has_marker || source.partitions.iter().any(|it| it.unfinished_copy_of() == Some(BACKUP)) {
        let cause = format!("{name} was only partly restored when this backup was taken");
        if !choice.force {
            return Err(Failure::precondition(format!("{cause}; choose an earlier --backup, or add --force")));
        }
        eprintln!("{cause}");
    }
    destination.check_resumes(&source).await?;
    if offsets == Offsets::KeptWithGroups && source.consumer_groups.is_none() {
        return Err(Failure::corruption("the backup's consumer groups cannot be read; run `balsa backup verify`"));
    }
    let machine = if offsets == Offsets::Renumbered { None } else { machine_warning(copier, &source).await };
    if let Some(why) = machine.as_ref().filter(|_| !choice.force) {
        return Err(Failure::precondition(why).advised("--force restores its records all the same"));
    }
    let mut warnings = Box::pin(schemas::check(&destination.client, (copier, folder), &source, choice)).await?;
    warnings.extend(machine);
    let at = choice.at.map(|at| format!(" --at @{}", at.0)).unwrap_or_default();
    let point = format!("--backup {}{at}", source.backup.time.0);
    let verb = if destination.existing.is_some() { "resuming the restore of" } else { "restoring" };
    eprintln!("{verb} {name} as {new} from the backup of {} ({point})", source.backup.taken());
    if let Some(earlier) = &source.namesake {
        let created = utc_text(source.topic.created);
        eprintln!("{name} was created again at {created}; for the earlier topic, use --backup {}", earlier.time.0);
    }

    report(common, destination.fill(copier, &source, warnings, &point).await?)
}
