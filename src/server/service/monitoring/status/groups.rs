//! Finds the groups that have left records unprocessed: share groups with failed jobs, and consumer groups whose committed
//! offset was trimmed.

use crate::service::monitoring::Monitoring;
use balsa_common::telemetry::listed_up_to;
use balsa_monitoring::figures::ConsumerLag;
use balsa_monitoring::problem::{Problem, ProblemKind};
use balsa_state::catalog::Catalog;

/// The most groups that a problem names.
const NAMED_MAX: usize = 8;

impl Monitoring<'_> {
    pub(super) async fn group_problems(self, catalog: &Catalog) -> Vec<Problem> {
        let lags = self.cluster_figures().await.lags;
        // Any other failed record is about to leave its queue, or shows as a stuck dead letter.
        let kept = |lag: &ConsumerLag| match lag.queue {
            Some(queue) if catalog.group_settings(&lag.group).keeps_failed() => queue.failed,
            _ => 0,
        };
        let problems = [
            problem_of(ProblemKind::JobsFailed, &lags, kept),
            problem_of(ProblemKind::OffsetsTrimmed, &lags, |lag| lag.trimmed),
        ];
        problems.into_iter().flatten().collect()
    }
}

/// Names the groups with the highest counts, unless all are zero.
fn problem_of(kind: ProblemKind, lags: &[ConsumerLag], count: impl Fn(&ConsumerLag) -> u64) -> Option<Problem> {
    let mut counted = Vec::from_iter(lags.iter().map(|lag| (count(lag), lag)).filter(|(count, _)| *count > 0));
    counted.sort_by_key(|(count, _)| std::cmp::Reverse(*count));
    let total = counted.iter().map(|(count, _)| count).sum();
    let names =
        Vec::from_iter(counted.iter().map(|(count, lag)| format!("{:?} in {} ({count})", lag.group, lag.topic)));
    let detail = listed_up_to(NAMED_MAX, names.iter());
    (total > 0).then(|| Problem { count: Some(total), detail, ..Problem::new(kind) })
}
