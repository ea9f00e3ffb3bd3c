//! Whether a partition fits in a node's free disk space, as far as that is known.

use balsa_common::ids::{GroupId, NodeId};
use std::collections::BTreeMap;

/// For the journal, and for the partitions that a node has already.
const HEADROOM_BYTES: u64 = 1 << 30;

/// What fits where.
#[derive(Clone, Debug, Default)]
pub struct DiskSpace {
    /// Bytes that may still come to each node's disk. One that is not named has not told, and counts as large.
    pub free: BTreeMap<NodeId, u64>,
    /// Bytes that each partition takes, of those that were asked.
    pub sizes: BTreeMap<GroupId, u64>,
}

impl DiskSpace {
    /// Whether a node has room for a partition.
    #[must_use]
    pub fn fits(&self, group: GroupId, node: NodeId) -> bool {
        let size = self.sizes.get(&group).copied().unwrap_or_default();
        self.free.get(&node).is_none_or(|free| size <= *free)
    }

    /// Whether a move that only evens out the load leaves its target room to grow, or half of what its source has.
    #[must_use]
    pub fn fits_amply(&self, group: GroupId, from: NodeId, to: NodeId) -> bool {
        let size = self.sizes.get(&group).copied().unwrap_or_default();
        let headroom =
            self.free.get(&from).map_or(0, |free| (free / 2).min(HEADROOM_BYTES.max(size.saturating_mul(4))));
        self.free.get(&to).is_none_or(|free| size.saturating_add(headroom) <= *free)
    }

    /// A partition is on its way to a node.
    pub(super) fn take(&mut self, group: GroupId, node: NodeId) {
        let size = self.sizes.get(&group).copied().unwrap_or_default();
        if let Some(free) = self.free.get_mut(&node) {
            *free = free.saturating_sub(size);
        }
    }
}
