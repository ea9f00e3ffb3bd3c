//! Opens the segments of all groups that the journal recovered, before any of the groups runs.

use super::DriverError;
use crate::host::{dir_name, HostError, HostOptions};
use crate::machine::StateMachine;
use crate::quarantine::{DivergenceKind, Quarantine};
use crate::snapshot_file::OpenedLog;
use balsa_common::ids::GroupId;
use balsa_common::telemetry;
use balsa_storage::disk::Disk;
use balsa_storage::journal::base::Base;
use balsa_storage::journal::Recovered;
use balsa_storage::segments::{make_groups_dir, Segments, SegmentsOptions};
use futures::StreamExt;
use slog::{info, warn, Logger};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

/// Groups whose segments are opened side by side: most of the time is the disk's.
const OPENED_AT_ONCE: usize = 16;

/// The segments of all groups that a journal recovered.
#[derive(Default)]
pub struct Opened {
    pub intact: BTreeMap<GroupId, OpenedLog>,
    /// The replicas that can't continue with what is there, each with the reason.
    pub damaged: BTreeMap<GroupId, String>,
}

/// Opens the segments. A damaged partition replica is not an error: the cluster replaces it.
///
/// # Errors
/// If any other group cannot resume from its files. This includes a diverged catalog, whose node has to rejoin.
pub async fn open<S: StateMachine>(
    disk: &Arc<dyn Disk>,
    options: &HostOptions,
    recovered: &Recovered,
    log: &Logger,
) -> Result<Opened, DriverError> {
    make_groups_dir(&**disk, &options.groups_dir).await.map_err(DriverError::GroupsDir)?;
    let (group, verdicts) = (GroupId::CATALOG, Quarantine::beside(disk, &options.groups_dir).verdicts().await);
    let on_catalog = recovered.groups.get(&group).and_then(|catalog| verdicts.get(&(group, catalog.generation)));
    if let Some(verdict) = on_catalog.filter(|verdict| verdict.kind == DivergenceKind::Condemned) {
        let reason = format!("this node's cluster metadata diverged from the majority at entry {}", verdict.index);
        return Err(HostError::Recovery { group, reason }.into());
    }
    let opening = recovered.groups.iter().map(|(group, state)| {
        let dir = options.groups_dir.join(dir_name(*group, state.generation));
        if !state.base.has_state() {
            info!(log, "loading a snapshot file"; "group" => %group);
        }
        let options = SegmentsOptions { group: *group, ..options.segments };
        async move {
            match recovered.damaged.get(group) {
                Some(damage) => (*group, Err(HostError::Recovery { group: *group, reason: damage.to_string() })),
                None => (*group, open_segments::<S>(disk.clone(), dir, options, &state.base).await),
            }
        }
    });
    let (mut opening, mut opened) =
        (futures::stream::iter(Vec::from_iter(opening)).buffered(OPENED_AT_ONCE), Opened::default());
    while let Some((group, segments)) = opening.next().await {
        match segments {
            Ok(segments) => {
                log_report(group, &segments.segments, log);
                opened.intact.insert(group, segments);
            }
            Err(error) if error.is_corruption() && group != GroupId::CATALOG => {
                let reason = telemetry::chain(&error);
                warn!(log, "a replica is damaged and cannot start"; "group" => %group, "reason" => &reason,
                    "advice" => "the cluster rebuilds it if the other replicas have a majority; see \
                     `balsa manual troubleshooting/damage`");
                opened.damaged.insert(group, reason);
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(opened)
}

fn log_report(group: GroupId, segments: &Segments, log: &Logger) {
    let report = segments.open_report();
    if !report.damaged.is_empty() {
        warn!(log, "segments opened: {}", report; "group" => %group,
            "advice" => "damaged data is repaired from other nodes automatically; \
                         see `balsa manual troubleshooting/damage`");
    } else if !report.removed.is_empty() || report.cut.is_some() || !report.rebuilt.is_empty() {
        info!(log, "segments opened: {}", report; "group" => %group);
    }
}

/// Opens the segments of a replica that the journal knows. Damaged segments are marked, and repaired while the replica
/// runs.
///
/// # Errors
/// Disk errors, and damage that cannot be repaired in place.
pub async fn open_segments<S: StateMachine>(
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    options: SegmentsOptions,
    base: &Base,
) -> Result<OpenedLog, HostError> {
    let group = options.group;
    let opened = Segments::open(disk.clone(), dir.clone(), options, base).await;
    let segments = opened.map_err(|source| HostError::Segments { group, source })?;
    match lacking::<S>(&segments, base) {
        Some(reason) => Err(HostError::Recovery { group, reason }),
        None => {
            let loaded = OpenedLog::load::<S>(&*disk, &dir, group, base, segments).await;
            loaded.map_err(|source| HostError::Segments { group, source })
        }
    }
}

/// Says so if the log's beginning is not there. A file that is gone looks like a trim; but what was not agreed on was not
/// trimmed.
pub fn lacking<S: StateMachine>(segments: &Segments, base: &Base) -> Option<String> {
    if segments.starts_log() {
        return None;
    }
    let needed = S::restore(&base.state).ok()?.needed();
    if needed.index < segments.first_index() {
        return Some(format!(
            "its segments start at entry {}, but entry {} has compacted records or is not archived: older segment files are missing; \
             restore them",
            segments.first_index(),
            needed.index
        ));
    }
    let (start, agreed) = (segments.start_offset(), needed.offset);
    (start > agreed).then(|| {
        format!(
            "its segments start at offset {start}, but the log starts at {agreed} as of index {}: older segment \
             files are missing; restore them",
            base.index
        )
    })
}
