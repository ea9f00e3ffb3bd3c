//! How much disk space a pass needs, and whether a majority of the partition's voters has it.
//!
//! A replica without the space falls behind, and later takes the new table from the leader.

use super::Stop;
use balsa_common::ids::{GroupId, LogIndex, NodeId, Offset};
use balsa_common::limits::SEGMENT_BYTES;
use balsa_server::router::Router;
use balsa_state::partition::Compaction;
use balsa_storage::segments::{Needed, Segments};
use std::collections::BTreeMap;

/// The free bytes of the nodes that are up.
pub(super) struct Disks {
    /// A node that has not reported lately counts as having enough.
    free: BTreeMap<NodeId, u64>,
    /// This node's, which is taken to be everybody's.
    reserve: u64,
}

/// The disk of the fullest node that a majority needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Room {
    node: NodeId,
    free: u64,
    reserve: u64,
}

impl Disks {
    pub async fn now(router: &Router) -> Result<Disks, Stop> {
        let mut status = router.driver().status().await?;
        status.free.insert(router.node(), status.disk.free_bytes.saturating_add(router.peers().spare_bytes()));
        let free = router.up().into_iter().map(|node| (node, status.free.get(&node).copied().unwrap_or(u64::MAX)));
        Ok(Disks { free: free.collect(), reserve: status.disk.reserve_bytes })
    }

    /// Fails if no majority is up.
    pub fn room_for(&self, router: &Router, group: GroupId) -> Result<Room, Stop> {
        let catalog = router.catalog();
        let voters = &catalog.partition(group).ok_or(Stop::Interrupted)?.members.voters;
        self.room_among(&Vec::from_iter(voters.iter().map(|voter| voter.node()))).ok_or(Stop::Interrupted)
    }

    fn room_among(&self, voters: &[NodeId]) -> Option<Room> {
        let mut up = Vec::from_iter(voters.iter().filter_map(|node| Some((*self.free.get(node)?, *node))));
        up.sort_unstable_by(|one, other| other.cmp(one));
        up.get(voters.len() / 2).map(|&(free, node)| Room { node, free, reserve: self.reserve })
    }
}

impl Room {
    /// A pass may borrow from the reserve what it will give back. It stays clear of the lower half, where replicas pause.
    pub fn usable(self, gives_back: u64) -> u64 {
        self.free.saturating_add(gives_back.min(self.reserve / 8 * 3)).saturating_sub(self.reserve)
    }

    pub fn check(self, needed: u64, gives_back: u64) -> Result<(), Stop> {
        match needed <= self.usable(gives_back) {
            true => Ok(()),
            false => Err(Stop::NoSpace(format!("the pass needs {}", self.compare(needed, gives_back)))),
        }
    }

    fn compare(self, needed: u64, gives_back: u64) -> String {
        let (needed, usable) = (needed.div_ceil(1 << 20), self.usable(gives_back) >> 20);
        format!(
            "{needed} MiB of disk space for a copy of the surviving records, and node {} has {usable} MiB",
            self.node
        )
    }
}

/// Follows the disk use of a pass that is not written. Old segments are deleted on the way, as the leader's would be.
pub(super) struct Forecast {
    clean: Offset,
    /// The end of each old piece, with the lowest index of it and all later ones. Descending.
    pieces: Vec<(Offset, LogIndex)>,
    /// The last index, end offset and size of each sealed segment, newest first.
    segments: Vec<(LogIndex, Offset, u64)>,
    pub written: u64,
    freed: u64,
    /// The most that the partition grows at any moment.
    pub peak: u64,
}

impl Forecast {
    pub async fn of(router: &Router, group: GroupId, state: &Compaction, clean: Offset) -> Result<Forecast, Stop> {
        let segments = router.driver().look_at_segments(group, Segments::sealed_sizes).await?;
        Ok(Forecast::new(clean, state.pieces().iter().map(|piece| (piece.end, piece.index)), segments))
    }

    fn new(
        clean: Offset,
        pieces: impl DoubleEndedIterator<Item = (Offset, LogIndex)>,
        mut segments: Vec<(LogIndex, Offset, u64)>,
    ) -> Forecast {
        let lowest = |oldest: &mut LogIndex, (end, index): (Offset, LogIndex)| {
            *oldest = index.min(*oldest);
            Some((end, *oldest))
        };
        let pieces = pieces.rev().scan(LogIndex(u64::MAX), lowest).collect();
        segments.reverse();
        let mut forecast = Forecast { clean, pieces, segments, written: 0, freed: 0, peak: 0 };
        // Segments that could be deleted already may be held for a backup.
        forecast.write(0, Offset::ZERO);
        Forecast { freed: 0, ..forecast }
    }

    /// The pass writes these bytes, which replace the offsets below `to`.
    pub fn write(&mut self, bytes: u64, to: Offset) {
        self.written += bytes;
        self.peak = self.peak.max(self.written.saturating_sub(self.freed));
        while self.pieces.pop_if(|(end, _)| *end <= to).is_some() {}
        let index = self.pieces.last().map_or(LogIndex(u64::MAX), |(_, oldest)| *oldest);
        let needed = Needed { index, ..self.clean.max(to).into() };
        while let Some((.., size)) = self.segments.pop_if(|(index, tail, _)| needed.is_after(*index, *tail)) {
            self.freed += size;
        }
    }
}

/// What the disks mean for a partition's next pass.
pub(super) struct Outlook {
    pub stored_bytes: u64,
    /// A pass should run before it is too late.
    pub is_low: bool,
    /// Appends are refused.
    pub is_full: bool,
    /// Set if the next pass may need more than half of the space that is left.
    pub warning: Option<String>,
}

impl Outlook {
    pub async fn of(router: &Router, group: GroupId, disks: &Disks) -> Result<Outlook, Stop> {
        let (room, stored_bytes) = (disks.room_for(router, group)?, router.driver().stored_bytes(group).await?);
        let (usable, mut warning) = (room.usable(0), None);
        if usable / 2 < stored_bytes {
            let view = router.partition(group).ok_or(Stop::Interrupted)?;
            let (clean, state) = (view.needed().offset, view.compaction.unwrap_or_default());
            let mut forecast = Forecast::of(router, group, &state, clean).await?;
            state.pieces().iter().for_each(|piece| forecast.write(piece.bytes.into(), piece.end));
            // If all uncompacted records survive, the pass is a segment ahead of its deletions.
            let dirty = if clean < view.tail { stored_bytes.saturating_sub(state.bytes()) } else { 0 };
            let needed = forecast.peak + dirty.min(SEGMENT_BYTES);
            warning = (usable / 2 < needed).then(|| format!("the next pass needs up to {}", room.compare(needed, 0)));
        }
        Ok(Outlook { stored_bytes, is_low: warning.is_some() || usable < room.reserve, is_full: usable == 0, warning })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fullest_disk_of_the_best_majority_decides() {
        let disks =
            Disks { free: [(1, 900), (2, 100), (3, 500)].map(|(id, free)| (NodeId(id), free)).into(), reserve: 80 };
        let deciding = |voters: &[u32]| disks.room_among(&Vec::from_iter(voters.iter().copied().map(NodeId)));
        assert_eq!(deciding(&[1, 2, 3]).map(|room| room.node), Some(NodeId(3)));
        assert_eq!(deciding(&[1, 2, 4]).map(|room| room.node), Some(NodeId(2)), "node 4 is down");
        assert_eq!(deciding(&[1, 4, 5]), None);
    }

    #[test]
    fn a_pass_borrows_from_the_reserve_only_what_it_gives_back_and_less_than_half() {
        let room = Room { node: NodeId(1), free: 75, reserve: 80 };
        assert_eq!([0, 5, 20, 1_000].map(|gives_back| room.usable(gives_back)), [0, 0, 15, 25]);
        assert!(room.check(25, 1_000).is_ok() && room.check(26, 1_000).is_err());
    }

    #[test]
    fn old_pieces_are_freed_on_the_way_unless_an_uncompacted_record_precedes_them() {
        for (tail_before_pieces, peak) in [(40, 100), (41, 400)] {
            let pieces = (1..=4).map(|number| (Offset(10 * number), LogIndex(number)));
            let segments = pieces.clone().map(|(_, index)| (index, Offset(tail_before_pieces), 100)).collect();
            let mut forecast = Forecast::new(Offset(40), pieces.clone(), segments);
            pieces.for_each(|(end, _)| forecast.write(100, end));
            assert_eq!(forecast.peak, peak);
        }
    }
}
