//! Computes the period that `--keep` covers. Pure.
//!
//! Backups must not age while the cluster is down. A node only knows that the cluster has been serving since the node
//! started. So an earlier gap between two backups counts for at most twice their usual interval.

use balsa_common::ids::TimestampMs;
use std::ops::Range;

/// The beginning of the last `keep_ms` in which the cluster served. `times` are those of its backups, ascending.
#[must_use]
pub fn window_start(times: &[TimestampMs], served: Range<TimestampMs>, keep_ms: u64) -> TimestampMs {
    let mut pauses = Vec::from_iter(times.windows(2).map(|pair| pair[1].0 - pair[0].0));
    pauses.sort_unstable();
    let usual = pauses.get(pauses.len().saturating_sub(1) / 2).copied().unwrap_or_default();
    let (mut end, mut left) = (served.end.0, keep_ms);
    for TimestampMs(start) in times.iter().rev().filter(|time| **time <= served.end) {
        let counted = (end - start).min(2 * usual).max(end.saturating_sub(served.start.0.max(*start)));
        if left <= counted {
            return TimestampMs(end - left);
        }
        (end, left) = (*start, left - counted);
    }
    TimestampMs::ZERO
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(times: &[u64], served: Range<u64>, keep: u64) -> u64 {
        let times = Vec::from_iter(times.iter().copied().map(TimestampMs));
        window_start(&times, TimestampMs(served.start)..TimestampMs(served.end), keep).0
    }

    #[test]
    fn regular_backups_age_with_time_whenever_the_node_started() {
        for started in [0, 125, 141] {
            assert_eq!(start(&[100, 110, 121, 130, 140], started..141, 25), 116);
        }
        assert_eq!(start(&[100, 110], 0..110, 25), 0, "all of them are within it");
    }

    #[test]
    fn a_long_pause_counts_only_as_far_as_the_cluster_is_known_to_have_served() {
        let times = [100, 110, 120, 130, 1_000];
        assert_eq!(start(&times, 0..1_000, 35), 965);
        assert_eq!(start(&times, 999..1_000, 35), 115);
        assert_eq!(start(&times, 970..1_000, 35), 125);
        assert_eq!(start(&times[..4], 999..1_000, 35), 115, "the newest backup has failed");
    }

    #[test]
    fn a_backup_from_the_future_ages_no_other() {
        assert_eq!(start(&[100, 110, 120, 9_000], 0..125, 10), 115);
    }
}
