//! Remembers which partitions this node has recently appended to for producers with `acks=0`. Those never learn that a
//! batch was refused, so they lose records whenever the leader changes. The balancer avoids that.

use balsa_common::ids::GroupId;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// By default, Kafka's clients close an idle connection sooner, and then look up the leader again.
const RECENT: Duration = Duration::from_secs(600);

/// The time of each partition's last such append.
#[derive(Default)]
pub(super) struct UnacknowledgedAppends(BTreeMap<GroupId, Instant>);

impl UnacknowledgedAppends {
    pub fn record(&mut self, group: GroupId, now: Instant) {
        self.0.insert(group, now);
    }

    /// The partitions with a recent one. It forgets the others.
    pub fn recent(&mut self, now: Instant) -> Vec<GroupId> {
        self.0.retain(|_, at| now.saturating_duration_since(*at) < RECENT);
        self.0.keys().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_is_forgotten_ten_minutes_after_its_last_append() {
        let (mut appends, began) = (UnacknowledgedAppends::default(), Instant::now());
        let at = |second| began + Duration::from_secs(second);
        for (group, second) in [(1, 0), (2, 0), (1, 1)] {
            appends.record(GroupId(group), at(second));
        }
        assert_eq!([599, 600, 601].map(|second| appends.recent(at(second)).len()), [2, 1, 0]);
    }
}
