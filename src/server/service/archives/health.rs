//! Turns the reports of this node's archive tasks into metrics and problems.

use super::Archives;
use balsa_archive::Damage;
use balsa_common::ids::GroupId;
use balsa_monitoring::problem::{Problem, ProblemKind};
use balsa_peers::health::ArchiveReach;
use balsa_state::catalog::Catalog;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use tokio::time::Instant;

const WARNING_LAG_MS: u64 = 60_000;

/// The catalog's group stands for the removal of deleted topics.
#[derive(Default)]
pub(in crate::service) struct ArchivesState(Mutex<BTreeMap<GroupId, UploadReport>>);

/// Of one partition, from its leader.
#[derive(Clone, Default)]
pub struct UploadReport {
    /// A lower bound for the size of the entries that are not uploaded.
    pub pending_bytes: u64,
    /// Since when an upload has been due.
    pub due_since: Option<Instant>,
    pub failure: Option<String>,
    /// Objects from before a recovery that no list has.
    pub unreleased: u64,
    /// Its folder has objects from another history.
    pub is_forked: bool,
}

/// Of the partitions that this node leads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ArchiveFigures {
    pub bytes: u64,
    pub objects: u64,
    pub pending_bytes: u64,
    pub lag_ms_max: u64,
    pub failing: u64,
    /// Found by this node, in any partition.
    pub damaged_objects: u64,
}

impl UploadReport {
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        const FORKED: &str =
            "its folder has objects from another history of the log, so nothing is deleted; stop any cluster \
                              that runs on a copy of this one's disks, and see `balsa archive release --help`";
        self.failure.clone().or_else(|| self.is_forked.then(|| FORKED.to_owned()))
    }

    fn lag_ms(&self) -> u64 {
        self.due_since.map_or(0, |since| since.elapsed().as_millis() as u64)
    }
}

impl<'a> Archives<'a> {
    fn reports(self) -> MutexGuard<'a, BTreeMap<GroupId, UploadReport>> {
        self.state.0.lock()
    }

    pub fn report(self, group: GroupId, change: impl FnOnce(&mut UploadReport)) {
        change(self.reports().entry(group).or_default());
    }

    pub fn forget_report(self, group: GroupId) {
        self.reports().remove(&group);
    }

    pub(super) fn report_of(self, group: GroupId) -> UploadReport {
        self.reports().get(&group).cloned().unwrap_or_default()
    }

    /// Of the local replica of a partition.
    pub(in crate::service) fn archived_bytes(self, group: GroupId) -> Option<u64> {
        Some(self.router.partition(group)?.archive?.bytes())
    }

    /// The damaged objects that have untrimmed records.
    fn damage(self) -> Vec<Damage> {
        let known = self.router.bucket().map(|bucket| bucket.damage()).unwrap_or_default();
        let matters = |it: &Damage| self.router.partition(it.group).is_some_and(|view| view.start < it.row.to.offset);
        known.into_values().filter(matters).collect()
    }

    pub(in crate::service) fn figures(self) -> ArchiveFigures {
        let mut figures = ArchiveFigures { damaged_objects: self.damage().len() as u64, ..ArchiveFigures::default() };
        for (group, report) in self.reports().iter() {
            if let Some(list) = self.router.partition(*group).and_then(|view| view.archive) {
                figures.bytes += list.bytes();
                figures.objects += list.objects();
            }
            figures.pending_bytes += report.pending_bytes;
            figures.lag_ms_max = figures.lag_ms_max.max(report.lag_ms());
            figures.failing += u64::from(report.problem().is_some());
        }
        figures
    }

    /// Those with the most pending bytes come first.
    pub(in crate::service) fn problems(self, catalog: &Catalog) -> Vec<Problem> {
        let (mut reports, node) = (Vec::from_iter(self.reports().clone()), Some(self.service.node()));
        reports.sort_by_key(|(_, report)| std::cmp::Reverse(report.pending_bytes));
        let of = |kind, group| Some(Problem { node, ..Problem::of_partition(kind, catalog.partition(group)?) });
        let failing = reports.iter().filter_map(|(group, report)| {
            let problem = match *group {
                GroupId::CATALOG => Problem { node, ..Problem::new(ProblemKind::ArchiveCleanupFailing) },
                group => Problem { bytes: Some(report.pending_bytes), ..of(ProblemKind::ArchiveFailing, group)? },
            };
            Some(Problem { detail: report.problem()?, ..problem })
        });
        let lagging = reports.iter().find(|(_, report)| report.failure.is_none() && report.lag_ms() >= WARNING_LAG_MS);
        let lagging = lagging.and_then(|(group, report)| {
            let (bytes, age_ms) = (Some(report.pending_bytes), Some(report.lag_ms()));
            Some(Problem { bytes, age_ms, ..of(ProblemKind::ArchiveLagging, *group)? })
        });
        let damaged = self.damage().into_iter().filter_map(|Damage { group, row, reason }| {
            let (start, end) = (Some(row.from.offset), Some(row.to.offset));
            Some(Problem { start, end, detail: reason, node: None, ..of(ProblemKind::ArchiveDamaged, group)? })
        });
        let unreleased = reports.iter().filter(|(_, report)| report.unreleased > 0).filter_map(|(group, report)| {
            Some(Problem { count: Some(report.unreleased), ..of(ProblemKind::ArchiveUnreleased, *group)? })
        });
        let outage = catalog
            .archive()
            .and_then(|_| self.router.bucket().map_or_else(|error| Some(error.to_string()), |it| it.outage()));
        let reach = self.service.health().reports.get(&self.service.node()).map(|report| report.archive());
        let outage = outage.or((reach == Some(ArchiveReach::Failing)).then(|| "it cannot use the store".into()));
        let unreadable = outage.map(|detail| Problem { node, detail, ..Problem::new(ProblemKind::ArchiveUnreachable) });
        // Only a restore leaves topics in this state.
        let is_waiting = catalog.archive().is_none() && catalog.opted_in().next().is_some();
        let absent = is_waiting.then(|| Problem::new(ProblemKind::ArchiveAbsent));
        failing.chain(lagging).chain(unreadable).chain(damaged).chain(unreleased).chain(absent).collect()
    }
}
