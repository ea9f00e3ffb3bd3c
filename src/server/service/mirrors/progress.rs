//! The lag of the mirrored partitions that this node leads.
//!
//! A mirror reports every few seconds. Storing each report would make idle partitions grow, so the leader keeps most in
//! memory. A new leader starts from the stored one, and overestimates the lag until the next report.

use super::Mirrors;
use crate::service::Target;
use balsa_common::ids::{GroupId, Offset, TimestampMs};
use balsa_common::telemetry::listed_up_to;
use balsa_monitoring::problem::{Problem, ProblemKind};
use balsa_state::catalog::{Catalog, CatalogPartition};
use balsa_state::partition::{Mirror, MirrorReport};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;

/// How often a report is stored while the source grows, and while it does not.
const BUSY_INTERVAL_MS: u64 = 5_000;
const IDLE_INTERVAL_MS: u64 = 600_000;
const WARNING_LAG_MS: u64 = 60_000;
const NAMED_MAX: usize = 3;

#[derive(Default)]
pub(in crate::service) struct MirrorsState(Mutex<BTreeMap<GroupId, Progress>>);

struct Progress {
    source_end: Offset,
    complete_at: TimestampMs,
}

/// Of the read-only partitions that this node leads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MirrorFigures {
    pub partitions: u64,
    pub stopped: u64,
    pub lag_offsets: u64,
    pub lag_ms_max: u64,
    pub missed_offsets: u64,
    /// In the reports of the whole cluster.
    pub missing_items: u64,
}

impl<'a> Mirrors<'a> {
    fn progress(self) -> MutexGuard<'a, BTreeMap<GroupId, Progress>> {
        self.state.0.lock()
    }

    pub(super) fn remember(self, group: GroupId, report: &MirrorReport) {
        let complete_at = TimestampMs(self.service.clock().now().0.saturating_sub(report.lag_ms));
        let mut progress = self.progress();
        let is_new = progress.insert(group, Progress { source_end: report.source_end, complete_at }).is_none();
        if is_new && progress.len().is_power_of_two() {
            let catalog = self.router.catalog();
            progress.retain(|group, _| catalog.partition(*group).is_some());
        }
    }

    pub(super) fn must_store(self, target: &Target, stored: &Mirror, report: &MirrorReport) -> bool {
        if stored.problem != report.problem || report.has_diverged {
            return true;
        }
        // A restarted mirror compares the stored lag with the retention of tombstones.
        let idle_ms = self.router.catalog().cleanup(target.topic_id()).delete_retention_ms / 4;
        let interval_ms = match stored.source_end == report.source_end {
            true => idle_ms.clamp(BUSY_INTERVAL_MS, IDLE_INTERVAL_MS),
            false if stored.source_end == Offset::ZERO => 0,
            false => BUSY_INTERVAL_MS,
        };
        let complete_at = self.service.clock().now().0.saturating_sub(report.lag_ms);
        report.problem.is_empty() && complete_at.abs_diff(stored.complete_at.0) >= interval_ms
    }

    pub(super) fn with_progress(self, group: GroupId, stored: &Mirror) -> Mirror {
        let mut mirror = Mirror { source_end: stored.source_end.max(stored.end), ..stored.clone() };
        if let Some(progress) = self.progress().get(&group) {
            mirror.source_end = mirror.source_end.max(progress.source_end);
            let distance = |time: &TimestampMs| self.service.clock().now().0.abs_diff(time.0);
            mirror.complete_at = std::cmp::min_by_key(mirror.complete_at, progress.complete_at, distance);
        }
        mirror
    }

    /// A clock that was set back must not hide the lag.
    pub(super) fn lag_ms(self, mirror: &Mirror) -> u64 {
        self.service.clock().now().0.abs_diff(mirror.complete_at.0)
    }

    fn led(self, catalog: &Catalog) -> Vec<(&CatalogPartition, Mirror)> {
        let topics = catalog.topics().filter(|topic| catalog.mirror_stage(topic.id).is_some());
        let partitions = topics.flat_map(|topic| catalog.partitions_of(topic)).filter_map(|partition| {
            let group = self.router.leadership(partition.group)?.group;
            let stored = self.router.partition(group)?.mirror.filter(|mirror| mirror.is_read_only())?;
            Some((&**partition, self.with_progress(group, &stored)))
        });
        partitions.collect()
    }

    pub(in crate::service) fn figures(self, catalog: &Catalog) -> MirrorFigures {
        let mut figures =
            MirrorFigures { missing_items: catalog.missing_in_mirrors().count() as u64, ..MirrorFigures::default() };
        for (_, mirror) in self.led(catalog) {
            figures.partitions += 1;
            figures.stopped += u64::from(!mirror.problem.is_empty());
            figures.lag_offsets = figures.lag_offsets.saturating_add(mirror.source_end.0 - mirror.end.0);
            figures.lag_ms_max = figures.lag_ms_max.max(self.lag_ms(&mirror));
            figures.missed_offsets = figures.missed_offsets.saturating_add(mirror.missed_offsets);
        }
        figures
    }

    /// Names the mirrored topics, the partitions that are stopped, and the one that lags most.
    pub(in crate::service) fn problems(self, catalog: &Catalog) -> Vec<Problem> {
        let (running, stopped): (Vec<_>, Vec<_>) =
            self.led(catalog).into_iter().partition(|it| it.1.problem.is_empty());
        let mut problems = Vec::from_iter(stopped.into_iter().map(|(partition, mirror)| Problem {
            detail: mirror.problem.to_string(),
            ..Problem::of_partition(ProblemKind::MirrorStopped, partition)
        }));
        let lags = running.iter().map(|(partition, mirror)| (partition, self.lag_ms(mirror)));
        if let Some((partition, lag_ms @ WARNING_LAG_MS..)) = lags.max_by_key(|(_, lag_ms)| *lag_ms) {
            problems
                .push(Problem { age_ms: Some(lag_ms), ..Problem::of_partition(ProblemKind::MirrorLagging, partition) });
        }
        // The partitions speak for their own records.
        for item in catalog.missing_in_mirrors().filter(|item| item.area != "records").take(NAMED_MAX) {
            problems.push(Problem { detail: item.text, ..Problem::new(ProblemKind::MirrorIncomplete) });
        }
        let names = Vec::from_iter(catalog.topics().filter(|it| catalog.is_mirrored(it.id)).map(|it| &it.name));
        if !names.is_empty() {
            problems.push(Problem {
                detail: listed_up_to(NAMED_MAX, names.iter()),
                ..Problem::new(ProblemKind::TopicsMirrored)
            });
        }
        problems
    }
}
